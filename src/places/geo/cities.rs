//! Finds cities by name, by airport code, or within the name of a data centre.

use super::cities_table::{HUBS, OTHERS};
use super::place::{Country, Point};
use super::subdivisions::folded;

/// The shortest name of a city that is found within a longer word.
const JOINED_MIN: usize = 6;

/// A city with data centres.
#[derive(Debug, PartialEq)]
pub struct City {
    /// The English name; a comma precedes the state, where people name that, too.
    pub name: &'static str,
    /// The name in simplified Chinese.
    pub chinese: &'static str,
    country: &'static str,
    lat: f64,
    lon: f64,
    /// Other words for the city, in lower case and separated by blanks. The first is the code of its airport (IATA).
    words: &'static str,
}

/// Shorthand for the table.
pub(super) const fn city(
    name: &'static str,
    country: &'static str,
    lat: f64,
    lon: f64,
    chinese: &'static str,
    words: &'static str,
) -> City {
    City { name, chinese, country, lat, lon, words }
}

impl City {
    /// The centre of the city.
    pub fn point(&self) -> Point {
        Point::new(self.lat, self.lon).expect("a test tries each row")
    }

    /// The country of the city, as GeoIP databases name it.
    pub fn country(&self) -> Country {
        Country::parse(self.country).expect("a test tries each row")
    }

    /// The code of the city's main airport (IATA), in lower case.
    pub fn code(&self) -> &'static str {
        self.words().next().unwrap_or_default()
    }

    fn words(&self) -> impl Iterator<Item = &'static str> {
        self.words.split(' ')
    }

    /// Whether `text` is a name or a code of this city. `plain` is the folded `text`.
    fn is_called(&self, text: &str, plain: &str) -> bool {
        let is_it = |name: &str| match name.is_ascii() {
            // Folds an ASCII name without an allocation, since a load compares each name with the whole table.
            true => name
                .bytes()
                .filter(u8::is_ascii_alphanumeric)
                .map(|octet| octet.to_ascii_lowercase())
                .eq(plain.bytes()),
            false => folded(name, &[]) == plain,
        };
        let short = self.name.split(',').take(1);
        let mut names = self.words().chain([self.name]).chain(short);
        text == self.chinese || text.strip_suffix('市') == Some(self.chinese) || names.any(is_it)
    }
}

/// All cities.
pub fn all() -> impl Iterator<Item = &'static City> {
    HUBS.iter().chain(OTHERS)
}

/// The cities that `text` may mean: `Mumbai`, `BOM`, `ap-south-1`, `孟买`, `San José, CR`. Case, accents and blanks do not count.
pub fn called(text: &str) -> Vec<&'static City> {
    let qualified = text.rsplit_once(',').and_then(|(name, code)| Some((name, Country::parse(code.trim())?)));
    let of = |name: &str| {
        let plain = folded(name, &[]);
        all().filter(|city| city.is_called(name.trim(), &plain)).collect::<Vec<_>>()
    };
    match (of(text), qualified) {
        (none, Some((name, country))) if none.is_empty() => {
            of(name).into_iter().filter(|city| city.country() == country).collect()
        }
        (found, _) => found,
    }
}

/// The city after which a cluster is named: any city for `can`, `can2` or `guangzhou-b`, and a hub also for `edge-ams-2`.
pub fn of_key(key: &str) -> Option<&'static City> {
    let only = |name: &str| <[_; 1]>::try_from(called(name)).ok().map(|[city]| city);
    let first = key.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    let bare = key.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
    only(key).or_else(|| only(bare)).or_else(|| within(key)).or_else(|| only(first))
}

/// The hub in the name of a data centre: `fra1`, `edge-ams-2`, `us-east-1`, `eqiad` (some operators put two letters before the airport
/// code).
pub fn within(name: &str) -> Option<&'static City> {
    let name = name.to_ascii_lowercase();
    let words = |name: &str| {
        let words = name.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| word.len() >= 3);
        words.filter_map(|word| hub(|code| code == word)).next()
    };
    let region = || {
        let mut codes = HUBS.iter().flat_map(|city| city.words().map(move |code| (city, code)));
        let (city, code) = codes.find(|(_, code)| code.contains('-') && name.contains(code))?;
        // A local zone is elsewhere than its region: `us-west-2-lax-1`.
        words(&name.replacen(code, "", 1)).or(Some(city))
    };
    // `los-angeles`, of which `los` alone is Lagos.
    let joined = || {
        let joined: String = name.chars().filter(char::is_ascii_alphabetic).collect();
        hub(|code| code.len() >= JOINED_MIN && joined.contains(code))
    };
    let airport = || {
        let airport = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let airport = airport.get(2..).filter(|_| airport.len() == 5)?;
        hub(|code| code == airport)
    };
    region().or_else(joined).or_else(|| words(&name)).or_else(airport)
}

fn hub(is: impl Fn(&str) -> bool) -> Option<&'static City> {
    HUBS.iter().find(|city| city.words().any(&is))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::countries;

    #[test]
    fn a_data_centre_is_found_by_its_name() {
        for (name, city) in [
            ("us-east-1", "Ashburn, Virginia"),
            ("fra1", "Frankfurt"),
            ("edge-ams-02", "Amsterdam"),
            ("eqiad", "Ashburn, Virginia"),
            ("Tokyo", "Tokyo"),
            ("ap-southeast-2a", "Sydney"),
            ("us-west-2-lax-1", "Los Angeles"),
            ("los-angeles", "Los Angeles"),
            ("los1", "Lagos"),
        ] {
            assert_eq!(within(name).map(|city| city.name), Some(city), "{name}");
            assert_eq!(of_key(name).map(|city| city.name), Some(city), "{name}");
        }
        for unknown in ["dc-01", "europe", "www", "é", "pool", "", "pool-for-tests"] {
            assert!(within(unknown).or(of_key(unknown)).is_none(), "{unknown}");
        }
        for (key, city) in [("can", "Guangzhou"), ("szx2", "Shenzhen"), ("las-vegas-1", "Las Vegas")] {
            assert_eq!(of_key(key).map(|city| city.name), Some(city), "{key}");
        }
    }

    #[test]
    fn a_city_is_found_however_it_is_typed() {
        let names = |text| called(text).iter().map(|city| city.name).collect::<Vec<_>>();
        for text in ["Mumbai", " MUMBAI ", "BOM", "bombay", "ap-south-1", "孟买", "Mumbai, IN", "mumbai,in"]
        {
            assert_eq!(names(text), ["Mumbai"], "{text}");
        }
        assert_eq!(names("sao paulo"), ["São Paulo"]);
        assert_eq!(names("上海市"), ["Shanghai"]);
        assert_eq!(names("San Jose"), ["San Francisco", "San José"]);
        assert_eq!(names("San Jose, CR"), ["San José"]);
        for unknown in ["", ",", "Paris, US", "火星"] {
            assert!(names(unknown).is_empty(), "{unknown}");
        }
    }

    #[test]
    fn every_city_is_on_the_globe_and_no_code_means_two() {
        let mut codes: Vec<&str> = all().flat_map(City::words).collect();
        let count = codes.len();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), count);
        for city in all() {
            assert!(countries::exists(&city.country()) && city.point().lat() == city.lat, "{city:?}");
            assert_eq!((called(city.code()), called(city.chinese)), (vec![city], vec![city]));
        }
    }
}

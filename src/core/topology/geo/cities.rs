//! Looks up cities by name, by airport code, or from a data center name.

use super::cities_table::{HUBS, OTHER_CITIES};
use super::location::{Country, GeoPoint};
use super::subdivisions::normalize_name;

/// Minimum length of a city name that is matched as a substring of a longer word.
const SUBSTRING_LEN_MIN: usize = 6;

/// A city that has data centers.
#[derive(Debug, PartialEq)]
pub struct DataCenterCity {
    /// The English name, followed by a comma and the state where that is customary.
    pub name: &'static str,
    /// The name in simplified Chinese.
    pub chinese_name: &'static str,
    country: &'static str,
    lat: f64,
    lon: f64,
    /// Lowercase aliases, separated by spaces. The first is the IATA airport code.
    aliases: &'static str,
}

/// Creates a row of the built-in table of data center cities. `country` is an ISO code, and `aliases` holds
/// alternative names, such as airport codes, separated by spaces.
pub(super) const fn city(
    name: &'static str,
    country: &'static str,
    lat: f64,
    lon: f64,
    chinese_name: &'static str,
    aliases: &'static str,
) -> DataCenterCity {
    DataCenterCity { name, chinese_name, country, lat, lon, aliases }
}

impl DataCenterCity {
    /// Returns the coordinates of the city center.
    pub fn point(&self) -> GeoPoint {
        GeoPoint::new(self.lat, self.lon).expect("built-in cities have valid coordinates")
    }

    /// Returns the city's country, as GeoIP databases assign it.
    pub fn country(&self) -> Country {
        Country::parse(self.country).expect("built-in cities have valid country codes")
    }

    /// Returns the lowercase IATA code of the city's main airport.
    pub fn airport_code(&self) -> &'static str {
        self.aliases().next().unwrap_or_default()
    }

    /// Iterates over the city's alternative names, which are stored separated by spaces.
    fn aliases(&self) -> impl Iterator<Item = &'static str> {
        self.aliases.split(' ')
    }

    /// Returns whether `text` is a name or alias of this city. `normalized` is `text` after normalization.
    fn matches_name(&self, text: &str, normalized: &str) -> bool {
        let is_match = |name: &str| match name.is_ascii() {
            // Normalize ASCII names without allocating: a configuration load compares each name with the
            // whole table.
            true => name
                .bytes()
                .filter(u8::is_ascii_alphanumeric)
                .map(|byte| byte.to_ascii_lowercase())
                .eq(normalized.bytes()),
            false => normalize_name(name, &[]) == normalized,
        };
        let short_name = self.name.split(',').take(1);
        let mut names = self.aliases().chain([self.name]).chain(short_name);
        text == self.chinese_name || text.strip_suffix('市') == Some(self.chinese_name) || names.any(is_match)
    }
}

/// Iterates over all known cities.
pub fn all_cities() -> impl Iterator<Item = &'static DataCenterCity> {
    HUBS.iter().chain(OTHER_CITIES)
}

/// Returns the cities that match `text`, such as `Mumbai`, `BOM`, `ap-south-1`, `孟买` or `San José, CR`.
/// Ignores case, accents and spaces.
pub fn find_by_name(text: &str) -> Vec<&'static DataCenterCity> {
    let qualified = text.rsplit_once(',').and_then(|(name, code)| Some((name, Country::parse(code.trim())?)));
    let search = |name: &str| {
        let normalized = normalize_name(name, &[]);
        all_cities().filter(|city| city.matches_name(name.trim(), &normalized)).collect::<Vec<_>>()
    };
    match (search(text), qualified) {
        (found, Some((name, country))) if found.is_empty() => {
            search(name).into_iter().filter(|city| city.country() == country).collect()
        }
        (found, _) => found,
    }
}

/// Infers a city from a cluster's name in the configuration. Matches any known city for keys like `can`,
/// `can2` or `guangzhou-b`, and major data center cities also for keys like `edge-ams-2`.
pub fn find_by_cluster_key(key: &str) -> Option<&'static DataCenterCity> {
    let unique_match = |name: &str| <[_; 1]>::try_from(find_by_name(name)).ok().map(|[city]| city);
    let first_word = key.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    let stem = key.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
    unique_match(key)
        .or_else(|| unique_match(stem))
        .or_else(|| find_hub_in_name(key))
        .or_else(|| unique_match(first_word))
}

/// Finds the major data center city that a name refers to: `fra1`, `edge-ams-2`, `us-east-1`, or `eqiad`
/// (some operators prefix the airport code with two letters).
pub fn find_hub_in_name(name: &str) -> Option<&'static DataCenterCity> {
    let name = name.to_ascii_lowercase();
    let by_word = |name: &str| {
        let words = name.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| word.len() >= 3);
        words.filter_map(|word| find_hub(|code| code == word)).next()
    };
    let by_region = || {
        let mut codes = HUBS.iter().flat_map(|city| city.aliases().map(move |code| (city, code)));
        let (city, code) = codes.find(|(_, code)| code.contains('-') && name.contains(code))?;
        // A local zone is in a different city from its region: `us-west-2-lax-1`.
        by_word(&name.replacen(code, "", 1)).or(Some(city))
    };
    // Matches `los-angeles`, where `los` alone would be Lagos.
    let by_substring = || {
        let letters: String = name.chars().filter(char::is_ascii_alphabetic).collect();
        find_hub(|code| code.len() >= SUBSTRING_LEN_MIN && letters.contains(code))
    };
    let by_airport = || {
        let airport = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let airport = airport.get(2..).filter(|_| airport.len() == 5)?;
        find_hub(|code| code == airport)
    };
    by_region().or_else(by_substring).or_else(|| by_word(&name)).or_else(by_airport)
}

/// Returns the first major data center city with an alias, such as an airport code, that satisfies
/// `predicate`.
fn find_hub(predicate: impl Fn(&str) -> bool) -> Option<&'static DataCenterCity> {
    HUBS.iter().find(|city| city.aliases().any(&predicate))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::geo::countries;

    #[test]
    fn finds_city_from_data_center_name() {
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
            assert_eq!(find_hub_in_name(name).map(|city| city.name), Some(city), "{name}");
            assert_eq!(find_by_cluster_key(name).map(|city| city.name), Some(city), "{name}");
        }
        for unknown in ["dc-01", "europe", "www", "é", "pool", "", "pool-for-tests"] {
            assert!(find_hub_in_name(unknown).or(find_by_cluster_key(unknown)).is_none(), "{unknown}");
        }
        for (key, city) in [("can", "Guangzhou"), ("szx2", "Shenzhen"), ("las-vegas-1", "Las Vegas")] {
            assert_eq!(find_by_cluster_key(key).map(|city| city.name), Some(city), "{key}");
        }
    }

    #[test]
    fn finds_city_by_any_spelling() {
        let names = |text| find_by_name(text).iter().map(|city| city.name).collect::<Vec<_>>();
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
    fn cities_are_valid_and_aliases_are_unique() {
        let mut codes: Vec<&str> = all_cities().flat_map(DataCenterCity::aliases).collect();
        let count = codes.len();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), count);
        for city in all_cities() {
            assert!(
                countries::is_known_country(&city.country()) && city.point().lat() == city.lat,
                "{city:?}"
            );
            assert_eq!(
                (find_by_name(city.airport_code()), find_by_name(city.chinese_name)),
                (vec![city], vec![city])
            );
        }
    }
}

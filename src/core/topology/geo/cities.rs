//! The main cities that have data centers. [`places`] finds them in what operators write.

use std::hash::{Hash, Hasher};

use super::cities_table::{HUBS, OTHER_CITIES};
use super::location::{Country, GeoPoint};
use super::places::{self, cloud_regions::CloudProvider};
use super::subdivisions::normalize_name;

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

/// The coordinates are never NaN.
impl Eq for DataCenterCity {}

impl Hash for DataCenterCity {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.name.hash(hasher);
    }
}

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

    pub(super) fn aliases(&self) -> impl Iterator<Item = &'static str> {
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

/// Iterates over the built-in table of the main data center cities. [`places::known_cities`] has a few more.
pub fn all_cities() -> impl Iterator<Item = &'static DataCenterCity> {
    HUBS.iter().chain(OTHER_CITIES)
}

/// Returns the cities that match `text`, such as `Mumbai`, `BOM`, `ap-south-1`, `孟买` or `San José, CR`.
/// Ignores case, common accents, spaces and hyphens, so it takes Google's `us-west1` for AWS's `us-west-1`.
/// Existing configurations depend on these results; use [`places::find_place`] for new input.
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

/// Finds the city of an AWS region, availability zone or local zone, such as `us-east-1` or
/// `us-west-2-lax-1`.
pub fn find_hub_in_name(name: &str) -> Option<&'static DataCenterCity> {
    places::find_provider_region(CloudProvider::Aws, name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::geo::countries;

    #[test]
    fn finds_city_of_aws_region() {
        for (name, city) in [
            ("us-east-1", Some("Ashburn, Virginia")),
            ("ap-southeast-3", Some("Jakarta")),
            ("ap-southeast-2a", Some("Sydney")),
            ("us-west-2-lax-1", Some("Los Angeles")),
            ("us-west1", None),
            ("", None),
        ] {
            assert_eq!(find_hub_in_name(name).map(|city| city.name), city, "{name}");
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

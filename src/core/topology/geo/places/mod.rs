//! Finds the city that a location or a cluster's name refers to, such as `San Jose, CA`, `us-west1-b` or
//! `edge-ams-2`. Every word of the text must be accounted for, so that `los-gatos` is not taken for Lagos
//! (`los`), nor `paris-tx` for Paris.
//!
//! ```text
//! words          text -> lowercase words without accents
//! cloud_regions  the regions of AWS, Google Cloud, Azure, Alibaba Cloud and Tencent Cloud
//! city_names     city names, and the countries, states and neutral words that may accompany them
//! tables         the data for city_names
//! ```

mod city_names;
pub mod cloud_regions;
mod tables;
mod words;

use self::cloud_regions::CloudProvider;
use super::cities::{self, DataCenterCity};

pub use self::city_names::find_city_in;
pub(super) use self::city_names::subdivisions_of;
pub use self::words::{fold_text, split_into_words};

/// Longer text is not searched, because the search takes quadratic time.
const WORDS_MAX: usize = 12;
/// Locations this close together give most clients the same nearest cluster.
const NEARBY_KM: f64 = 500.0;

#[derive(Clone, Debug, PartialEq)]
pub enum PlaceMatch {
    /// The text identifies this city.
    Found(&'static DataCenterCity),
    /// The text is a region of both AWS and another cloud provider, and the two are close together.
    Assumed {
        /// The city of the AWS region.
        city: &'static DataCenterCity,
        /// The city of the other provider's region.
        other: &'static DataCenterCity,
    },
    /// The text is a name of each of these cities.
    Ambiguous(Vec<&'static DataCenterCity>),
    /// The text identifies no city. It resembles these cities, or mentions them among other words.
    Unknown(Vec<&'static DataCenterCity>),
}

impl PlaceMatch {
    /// Returns `None` if the name is ambiguous or unknown, so that the operator must be asked.
    pub fn city(&self) -> Option<&'static DataCenterCity> {
        match *self {
            PlaceMatch::Found(city) | PlaceMatch::Assumed { city, .. } => Some(city),
            PlaceMatch::Ambiguous(_) | PlaceMatch::Unknown(_) => None,
        }
    }

    /// Returns the match, the alternatives if the name is ambiguous, or the near matches if it is unknown.
    pub fn candidates(&self) -> Vec<&'static DataCenterCity> {
        match self {
            PlaceMatch::Found(city) => vec![*city],
            PlaceMatch::Assumed { city, other } => vec![*city, *other],
            PlaceMatch::Ambiguous(cities) | PlaceMatch::Unknown(cities) => cities.clone(),
        }
    }
}

/// Iterates over all cities that [`find_place`] can return.
pub fn known_cities() -> impl Iterator<Item = &'static DataCenterCity> {
    cities::all_cities().chain(tables::MORE_CITIES)
}

/// Finds the city that `text` refers to by name, airport code or cloud region. Ignores case and accents.
pub fn find_place(text: &str) -> PlaceMatch {
    let words = split_into_words(text);
    if words.len() > WORDS_MAX {
        return PlaceMatch::Unknown(Vec::new());
    }
    // An airport code alone is exact, even if it has another meaning in a longer name, as `aus` does.
    if let [code] = &words[..]
        && let Some(city) = known_cities().find(|city| city.airport_code() == code.as_str())
    {
        return PlaceMatch::Found(city);
    }
    // In `Miami, AZ`, the last word is a state and not short for availability zone.
    if text.contains([',', '，']) {
        return city_names::match_qualified_city(&words);
    }
    match_region(&words, None).unwrap_or_else(|| city_names::match_city_in_label(&words))
}

/// Finds the city of `region`, which is known to be a region, availability zone or local zone of `provider`.
pub fn find_provider_region(provider: CloudProvider, region: &str) -> Option<&'static DataCenterCity> {
    let words = split_into_words(region);
    (words.len() <= WORDS_MAX).then(|| match_region(&words, Some(provider))?.city())?
}

/// Returns `None` if `words` contain no cloud region. Only the regions of `provider` count, or else those of
/// the provider that one of the words names.
fn match_region(words: &[String], provider: Option<CloudProvider>) -> Option<PlaceMatch> {
    let provider = provider.or_else(|| words.iter().find_map(|word| CloudProvider::from_word(word)));
    let found = words::spans_longest_first(words.len()).find_map(|span| {
        let cities = cloud_regions::find_exact(&words[span.clone()], provider);
        (!cities.is_empty()).then_some((span, cities))
    });
    let Some((span, mut cities)) = found else {
        let similar = cloud_regions::find_similar(words);
        return (!similar.is_empty()).then_some(PlaceMatch::Unknown(similar));
    };

    let rest = [&words[..span.start], &words[span.end..]].concat();
    if words::split_at_digits(&rest).iter().all(|word| city_names::is_neutral_word(word)) {
        // `australia-southeast-1` is Azure's region with a number, or Google's with an extra hyphen.
        if provider.is_none() && !words[span.end - 1].contains(|c: char| c.is_ascii_digit()) {
            extend_unique(&mut cities, cloud_regions::find_similar(words));
        }
        return Some(match cities[..] {
            [city] => PlaceMatch::Found(city),
            [city, other] if is_nearby(city, other) => PlaceMatch::Assumed { city, other },
            _ => PlaceMatch::Ambiguous(cities),
        });
    }

    let named = city_names::match_city_in_label(&rest);
    // An AWS local zone, such as `us-east-1-bue-1`, can be far from its region.
    let is_local_zone = matches!(
        &words[span.end..],
        [code, number, ..] if !city_names::is_ordinary_word(code) && number.starts_with(|c: char| c.is_ascii_digit())
    );
    match named.city() {
        Some(city) if is_local_zone || cities.iter().any(|region| is_nearby(region, city)) => Some(named),
        _ => {
            extend_unique(&mut cities, named.candidates());
            Some(PlaceMatch::Unknown(cities))
        }
    }
}

/// Returns whether two cities are so close together that most clients would not notice a mix-up.
fn is_nearby(a: &DataCenterCity, b: &DataCenterCity) -> bool {
    a.point().distance_km(b.point()) <= NEARBY_KM
}

/// Returns the city whose main airport has the lowercase `code`. Panics if there is none, so `code` must come
/// from a built-in table.
fn city_by_code(code: &str) -> &'static DataCenterCity {
    known_cities().find(|city| city.airport_code() == code).expect("built-in tables refer to known cities")
}

fn extend_unique(
    cities: &mut Vec<&'static DataCenterCity>,
    more: impl IntoIterator<Item = &'static DataCenterCity>,
) {
    for city in more {
        if !cities.contains(&city) {
            cities.push(city);
        }
    }
}

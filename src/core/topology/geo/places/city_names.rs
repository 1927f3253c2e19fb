//! Matches the name of a city, together with the words around it.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::cloud_regions::CloudProvider;
use super::words::{spans_longest_first, split_at_digits, to_single_word};
use super::{PlaceMatch, city_by_code, extend_unique, known_cities, tables};
use crate::topology::geo::cities::DataCenterCity;
use crate::topology::geo::location::{Continent, Country, Subdivision};
use crate::topology::geo::{countries, subdivisions};

/// The length of an airport code.
const CODE_LEN: usize = 3;

/// The cities that have each name or airport code, which is written as a single word.
static CITIES_BY_NAME: LazyLock<HashMap<String, Vec<&'static DataCenterCity>>> = LazyLock::new(|| {
    let own_names = known_cities().flat_map(|city| {
        let short_name = city.name.split(',').take(1);
        // Aliases with a hyphen are AWS regions, which must match exactly.
        let aliases = city.aliases().filter(|alias| !alias.contains('-'));
        short_name.chain([city.chinese_name]).chain(aliases).map(move |name| (name, city))
    });
    let other_names = tables::OTHER_NAMES.iter().flat_map(|(code, names)| {
        let city = city_by_code(code);
        names.split(';').map(move |name| (name, city))
    });
    let mut index = HashMap::new();
    for (name, city) in own_names.chain(other_names) {
        extend_unique(index.entry(to_single_word(name)).or_default(), [city]);
    }
    index
});

/// Finds the city with exactly this name in `country`. If `subdivision` has known coordinates, the city must be there
/// too, so that Portland, Maine, is not taken for Portland, Oregon. Such a shared name requires the subdivision.
pub fn find_city_in(
    name: &str,
    country: Country,
    subdivision: Option<Subdivision>,
) -> Option<&'static DataCenterCity> {
    let name = to_single_word(name);
    let named = CITIES_BY_NAME.get(&name)?;
    // A subdivision can have several codes, so its point identifies it.
    let point = subdivision.and_then(subdivisions::find_point);
    if point.is_none() && is_listed(tables::SHARED_NAMES, &name) {
        return None;
    }
    named.iter().copied().filter(|city| city.country() == country).find(|city| {
        point.is_none() || subdivisions_of(city).any(|own| subdivisions::find_point(own) == point)
    })
}

/// A city on a border has two. Empty outside the countries with [`subdivisions`].
pub(in crate::topology::geo) fn subdivisions_of(city: &DataCenterCity) -> impl Iterator<Item = Subdivision> {
    let country = city.country();
    let code = city.airport_code();
    let states = tables::STATES
        .iter()
        .filter(move |(state, codes)| state.starts_with(country.code()) && is_listed(codes, code));
    states.filter_map(|(state, _)| Subdivision::parse(state))
}

/// Finds the city in the `words` of a location name that has nothing but its state or country before or after
/// it, as in `San Jose, CA`.
pub(super) fn match_qualified_city(words: &[String]) -> PlaceMatch {
    match_city(words, |_| false)
}

/// Finds the city in a name such as `edge-ams-2`, ignoring numbers, roles, compass directions and hosting
/// providers.
pub(super) fn match_city_in_label(words: &[String]) -> PlaceMatch {
    match_city(words, |word| is_neutral_word(word) || is_listed(tables::CITY_COMPANION_WORDS, word))
}

/// Returns whether `word` says nothing about a location: a number, a single letter, a role such as `edge`, or
/// the name of a cloud provider.
pub(super) fn is_neutral_word(word: &str) -> bool {
    is_numbering(word) || is_listed(tables::ROLE_WORDS, word) || CloudProvider::from_word(word).is_some()
}

/// Returns whether the airport code `code` is also a common word or abbreviation, such as `for`.
pub(super) fn is_ordinary_word(code: &str) -> bool {
    is_listed(tables::WORDLIKE_CODES, code)
}

/// Finds the cities whose name or airport code occurs in `words`, such that each other word describes the
/// city (its state or country, for example) or satisfies `is_ignorable`. The longest such name wins.
fn match_city(words: &[String], is_ignorable: fn(&str) -> bool) -> PlaceMatch {
    let words: Vec<String> = split_at_digits(words).into_iter().flat_map(split_country_prefix).collect();
    let mut mentioned = Vec::new();
    for span in spans_longest_first(words.len()) {
        let name = words[span.clone()].concat();
        // `fr-a` is not `fra`.
        let is_split_code = span.len() > 1 && name.len() <= CODE_LEN;
        if is_split_code {
            continue;
        }
        let Some(named) = CITIES_BY_NAME.get(&name) else { continue };
        let is_ignorable = if is_ordinary_word(&name) { is_numbering } else { is_ignorable };
        let fits = |city: &&'static DataCenterCity| {
            [&words[..span.start], &words[span.end..]]
                .iter()
                .all(|rest| describes_city(rest, city, is_ignorable))
        };
        let cities: Vec<_> = named.iter().copied().filter(fits).collect();
        match cities[..] {
            [] => extend_unique(&mut mentioned, named.iter().copied()),
            [city] => return PlaceMatch::Found(city),
            _ => return PlaceMatch::Ambiguous(cities),
        }
    }
    PlaceMatch::Unknown(mentioned)
}

/// Splits a word that joins a country and one of its cities, such as `defra` or `美国圣何塞`. Returns any other
/// word unchanged.
fn split_country_prefix(word: String) -> Vec<String> {
    let is_country_and_city = |(country, name): &(&str, &str)| {
        let has_valid_form = !word.is_ascii() || (country.len() == 2 && name.len() == CODE_LEN);
        let is_in_country = |city: &&DataCenterCity| country_names(city).iter().any(|own| own == country);
        has_valid_form && CITIES_BY_NAME.get(*name).is_some_and(|cities| cities.iter().any(is_in_country))
    };
    let split = word.char_indices().map(|(offset, _)| word.split_at(offset)).find(is_country_and_city);
    let parts = split.map(|(country, name)| vec![country.to_owned(), name.to_owned()]);
    match parts {
        Some(parts) if !CITIES_BY_NAME.contains_key(&word) => parts,
        _ => vec![word],
    }
}

/// Returns whether `words` consist only of names of `city`, names of its state, country or continent, and
/// words that satisfy `is_ignorable`. A name can have several words.
fn describes_city(words: &[String], city: &'static DataCenterCity, is_ignorable: fn(&str) -> bool) -> bool {
    if words.iter().all(|word| is_ignorable(word)) {
        return true;
    }
    let areas = area_names(city);
    let is_description = |name: String| {
        areas.contains(&name) || CITIES_BY_NAME.get(&name).is_some_and(|cities| cities.contains(&city))
    };
    // Whether the first `n` words are accounted for, for each `n`.
    let mut is_covered = vec![true];
    for (last, word) in words.iter().enumerate() {
        let ends_name =
            (0..=last).any(|first| is_covered[first] && is_description(words[first..=last].concat()));
        is_covered.push(ends_name || (is_covered[last] && is_ignorable(word)));
    }
    is_covered[words.len()]
}

/// Returns the names and codes of the city's state, country and continent, in lowercase and without spaces or
/// accents.
fn area_names(city: &DataCenterCity) -> Vec<String> {
    let mut names = country_names(city);
    for (state, _) in tables::STATES.iter().filter(|(_, codes)| is_listed(codes, city.airport_code())) {
        let code = state.rsplit('-').take(1);
        names.extend(code.chain(subdivisions::find_names(state)).map(to_single_word));
    }
    let continent = match countries::continent(city.country()) {
        _ if is_listed(tables::MIDDLE_EAST, city.country().code()) => "me middleeast asia emea",
        Some(Continent::Africa) => "af africa emea",
        Some(Continent::Asia) => "ap apac asia asiapacific",
        Some(Continent::Europe) => "eu europe emea",
        Some(Continent::NorthAmerica) => "na northamerica",
        Some(Continent::Oceania) => "ap apac asiapacific oc oceania",
        Some(Continent::SouthAmerica) => "sa southamerica latam",
        Some(Continent::Antarctica) | None => "",
    };
    names.extend(continent.split_whitespace().chain(["city"]).map(String::from));
    names
}

/// Returns the ISO code and the names of the city's country, in lowercase and without spaces or accents.
fn country_names(city: &DataCenterCity) -> Vec<String> {
    let country = city.country();
    let row = tables::COUNTRY_NAMES.split('|').find(|row| row.split(';').next() == Some(country.code()));
    row.unwrap_or(country.code()).split(';').map(to_single_word).collect()
}

/// Returns whether `word` is a number or a single letter, which only distinguishes data centers in one city:
/// `fra-2`, `fra-b`.
fn is_numbering(word: &str) -> bool {
    word.len() == 1 || word.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `word` is in `list`, whose entries are separated by whitespace.
fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|entry| entry == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_refer_to_known_cities_and_states() {
        for (state, codes) in tables::STATES {
            for city in codes.split(' ').map(city_by_code) {
                if let Some((country, _)) = state.split_once('-') {
                    assert_eq!(city.country().code(), country, "{state}");
                    assert!(subdivisions::find_names(state).next().is_some(), "{state}");
                }
            }
        }
        for city in known_cities() {
            assert!(country_names(city).len() > 1, "{city:?}");
            let has_states = subdivisions::COVERED_COUNTRIES.contains(&city.country().code());
            let has_state = tables::STATES.iter().any(|(_, codes)| is_listed(codes, city.airport_code()));
            assert!(has_state || !has_states, "{city:?}");
        }
    }

    #[test]
    fn no_city_name_is_ignored_as_a_neutral_word() {
        for word in [tables::ROLE_WORDS, tables::CITY_COMPANION_WORDS].join(" ").split_whitespace() {
            assert!(!CITIES_BY_NAME.contains_key(word), "{word}");
        }
    }
}

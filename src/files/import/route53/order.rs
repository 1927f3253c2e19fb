//! The places that Route 53 routes by, and the order in which it looks for a client's place.

use crate::files::import::choice::Choice;
use crate::files::import::draft::Rule;
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::geo::cities;
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, GeoPoint, Subdivision};
use crate::steering::rules::ClientMatch;

/// Sorts rules as Route 53 looks for them: networks, then places from the narrowest to the widest. The rule of a place
/// gets the sites of the wider ones as fallbacks.
pub(super) fn fall_back(choice: &mut Choice) {
    let rank = |from: &ClientMatch| {
        let is = [
            !from.prefixes.is_empty(),
            !from.subdivisions.is_empty(),
            !from.countries.is_empty(),
            !from.continents.is_empty(),
        ];
        is.iter().position(|is| *is).unwrap_or(is.len())
    };
    choice.rules.sort_by_key(|rule| rank(&rule.from));
    let wider = |from: &ClientMatch| -> Vec<usize> {
        let country = from.subdivisions.first().map(Subdivision::country).or(from.countries.first().copied());
        let continent = country.and_then(countries::continent);
        let holds = |other: &ClientMatch| {
            let is_wider = rank(other) > rank(from) && from.prefixes.is_empty();
            is_wider
                && (*other == ClientMatch::default()
                    || country.is_some_and(|country| other.countries.contains(&country))
                    || continent.is_some_and(|continent| other.continents.contains(&continent)))
        };
        choice.rules.iter().filter(|rule| holds(&rule.from)).flat_map(Rule::all).collect()
    };
    let with: Vec<Vec<usize>> = choice.rules.iter().map(|rule| wider(&rule.from)).collect();
    for (rule, wider) in choice.rules.iter_mut().zip(with) {
        wider.into_iter().for_each(|site| rule.then(site));
    }
}

/// The place of a geoproximity record.
pub(super) fn proximity(place: &Value, remarks: &mut Vec<Issue>) -> Option<GeoPoint> {
    if place.number_of::<i32>("Bias").is_some_and(|bias| bias != 0) {
        let what = "a bias that makes its region larger or smaller";
        remarks.push(
            place.remark(what, "clusters get who is nearest: write a rule for those who are to go elsewhere"),
        );
    }
    let coordinates = place.get("Coordinates");
    let degrees = |key: &str| coordinates?.number_of::<f64>(key);
    let point = degrees("Latitude").zip(degrees("Longitude")).and_then(|(lat, lon)| GeoPoint::new(lat, lon));
    let named = || {
        cities::find_hub_in_name(place.text_of("AWSRegion").or_else(|| place.text_of("LocalZoneGroup"))?)
            .map(cities::DataCenterCity::point)
    };
    point.or_else(named)
}

/// The clients of a location; `*` is everybody. `None`, with a remark: there is no such place.
pub(super) fn location(place: &Value, remarks: &mut Vec<Issue>) -> Option<ClientMatch> {
    let mut from = ClientMatch::default();
    let code = place.text_of("CountryCode").unwrap_or("*");
    let continent = place.text_of("ContinentCode");
    if let Some(continent) = continent {
        from.continents.extend(Continent::parse(continent));
    } else if code != "*" {
        let country = Country::parse(code).filter(countries::is_known_country);
        match place.text_of("SubdivisionCode") {
            Some(part) => {
                from.subdivisions.extend(country.and_then(|country| Subdivision::new(country, part)))
            }
            None => from.countries.extend(country),
        }
    }
    if from == ClientMatch::default() && (continent.is_some() || code != "*") {
        let what = format!("`{}` is no place", shown(continent.unwrap_or(code)));
        remarks.push(place.remark(what, "left out: no client is there"));
        return None;
    }
    Some(from)
}

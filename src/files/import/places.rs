//! Guesses the places of clusters whose source gives no coordinates.

use super::draft::{Rule, Service};
use super::outside::provider;
use crate::places::geo::location::{Continent, GeoPoint};
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::{cities, countries};

/// Where a cluster stands, and why it is thought to.
pub(super) struct Guess {
    /// The location. `None`: clients reach the cluster by name, and the source does not say where it is.
    pub(super) place: Option<GeoPoint>,
    /// A comment behind the place.
    pub(super) about: String,
    /// What to call the cluster where its source does not.
    pub(super) word: String,
    pub(super) is_guessed: bool,
}

/// Guesses the location of a site's cluster by the first of these that is known: the source's own coordinates, the city
/// in the site's name, the first country or subdivision whose rule begins with the site, the country where its
/// addresses are registered, the middle of the first continent whose rule begins with the site. If clients reach the
/// cluster by name, only the source's coordinates count.
pub(super) fn guess(service: &Service, at: usize, places: &LocationTable) -> Guess {
    let site = &service.sites[at];
    if let Some(target) = site.target() {
        let city = cities::find_hub_in_name(&site.name).filter(|_| site.place.is_some());
        let about = city.map(|city| city.name.to_owned()).unwrap_or_default();
        return Guess { place: site.place, about, word: provider(target), is_guessed: false };
    }
    let is_first = |rule: &&Rule| rule.sites.first().is_some_and(|group| group[..] == [at]);
    let froms = || service.rules.iter().filter(is_first).map(|rule| &rule.from);
    let within = froms().find_map(|from| match (from.subdivisions.first(), from.countries.first()) {
        (Some(subdivision), _) => {
            let point = countries::subdivision_point(*subdivision)
                .or_else(|| countries::country_point(subdivision.country()));
            Some((subdivision.to_string(), point?))
        }
        (None, Some(country)) => Some((country.to_string(), countries::country_point(*country)?)),
        _ => None,
    });
    let continent = froms().find_map(|from| from.continents.first().copied());
    let registered = site
        .nodes
        .iter()
        .flat_map(|node| &node.addresses)
        .find_map(|address| places.lookup(*address).country);
    let code = within.as_ref().map(|(code, _)| code.clone()).or_else(|| Some(registered?.to_string()));
    let code = code.or_else(|| Some(continent?.code().to_owned()));
    let word = code.unwrap_or_else(|| service.owner.to_string().split('.').next().unwrap_or_default().into());
    let guess =
        |(place, about), is_guessed| Guess { place: Some(place), about, word: word.clone(), is_guessed };
    if let Some(place) = site.place {
        let about = cities::find_hub_in_name(&site.name).map(|city| city.name.to_owned()).unwrap_or_default();
        return guess((place, about), false);
    }
    if let Some(city) = cities::find_hub_in_name(&site.name) {
        return guess((city.point(), format!("{}, by its name", city.name)), true);
    }
    let found =
        within.map(|(code, point)| (point, format!("a guess: {code}, whose clients it is the first for")));
    let found = found.or_else(|| {
        let country = registered?;
        Some((
            countries::country_point(country)?,
            format!("a guess: {country}, where its addresses are registered"),
        ))
    });
    let found = found.or_else(|| {
        let continent = continent?;
        Some((middle(continent), format!("a guess: the middle of {}", continent.code())))
    });
    guess(found.unwrap_or_else(|| (point(0.0, 0.0), "UNKNOWN: write where it stands".into())), true)
}

/// A point that is near to most people of a continent.
fn middle(continent: Continent) -> GeoPoint {
    match continent {
        Continent::Africa => point(2.0, 21.0),
        Continent::Antarctica => point(-80.0, 0.0),
        Continent::Asia => point(25.0, 95.0),
        Continent::Europe => point(50.1, 10.0),
        Continent::NorthAmerica => point(39.0, -95.0),
        Continent::Oceania => point(-30.0, 145.0),
        Continent::SouthAmerica => point(-18.0, -55.0),
    }
}

fn point(lat: f64, lon: f64) -> GeoPoint {
    GeoPoint::new(lat, lon).expect("on the globe")
}

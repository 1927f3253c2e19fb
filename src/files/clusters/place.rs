//! `place` of clusters and vantages: latitude and longitude, or a city.

use crate::files::document::Value;
use crate::files::issue::Issue;
use crate::files::text::words::{listed, nearest, shown};
use crate::places::geo::cities::{self, DataCenterCity};
use crate::places::geo::location::GeoPoint;

/// Reads `[latitude, longitude]`, or the name or airport code of a city.
pub(in crate::files) fn place_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<GeoPoint> {
    if let Some(text) = value.as_text() {
        let (what, remedy) = match (city(text), numbers(text)) {
            (Ok(city), _) => return Some(city.point()),
            (_, Some((lat, lon))) => {
                ("coordinates are a list, not a string".into(), format!("write `place = [{lat}, {lon}]`"))
            }
            (Err(fault), None) => fault,
        };
        issues.push(Issue::error(value.at.clone(), what).remedy(remedy));
        return None;
    }
    let elements = value.list(issues);
    let [lat, lon] = &elements[..] else {
        if value.is_list() {
            issues.push(value.unfit("latitude and longitude").remedy("e.g. `place = [1.35, 103.82]`"));
        }
        return None;
    };
    let (lat, lon) = lat.number(issues).zip(lon.number(issues))?;
    let report =
        |(what, remedy): (String, String)| issues.push(Issue::error(value.at.clone(), what).remedy(remedy));
    point(lat, lon).map_err(report).ok()
}

/// The point with these coordinates; the error is a sentence and its remedy.
pub(in crate::files) fn point(lat: f64, lon: f64) -> Result<GeoPoint, (String, String)> {
    GeoPoint::new(lat, lon).ok_or_else(|| {
        let remedy = match GeoPoint::new(lon, lat) {
            Some(_) => format!("latitude comes first: `[{lon}, {lat}]`"),
            None => "latitude is -90 to 90, longitude -180 to 180".into(),
        };
        (format!("latitude {lat}, longitude {lon} is not on the globe"), remedy)
    })
}

/// The one city that `text` means; the error is a sentence and its remedy.
pub(in crate::files) fn city(text: &str) -> Result<&'static DataCenterCity, (String, String)> {
    match &cities::find_by_name(text)[..] {
        [city] => Ok(city),
        [] => {
            let remedy = match similar(text) {
                Some(name) => format!("there is `{name}`; any other place needs its latitude and longitude"),
                None => "name a large city nearby, or write latitude and longitude".into(),
            };
            Err((format!("steerdns knows no city or airport `{}`", shown(text)), remedy))
        }
        several => {
            let each = several.iter().map(|city| format!("{}, {}", text.trim(), city.country()));
            let remedy = format!("write {}", listed(&each.collect::<Vec<_>>(), "or"));
            Err((format!("several cities are called `{}`", shown(text)), remedy))
        }
    }
}

/// The name of the city that `text` may be a slip for. Among three letters, nearly every word has a neighbour, so codes get none.
pub(in crate::files) fn similar(text: &str) -> Option<&'static str> {
    let names = cities::all_cities().filter_map(|city| city.name.split(',').next());
    nearest(text, names).filter(|_| text.chars().count() > 3)
}

/// The two numbers of `19.08, 72.88`, as maps copy them, also in brackets.
pub(in crate::files) fn numbers(text: &str) -> Option<(f64, f64)> {
    let (lat, lon) = text.trim().trim_matches(['[', ']']).split_once([',', '，'])?;
    lat.trim().parse().ok().zip(lon.trim().parse().ok())
}

/// A point as operators write it.
pub fn written(point: GeoPoint) -> String {
    format!("[{}, {}]", point.lat(), point.lon())
}

/// A city as operators write it, with its country where the name alone would mean several.
pub(in crate::files) fn written_city(city: &DataCenterCity) -> String {
    match cities::find_by_name(city.name).len() {
        1 => format!("\"{}\"", city.name),
        _ => format!("\"{}, {}\"", city.name, city.country()),
    }
}

//! Parses and formats the `place` of clusters and vantage points: coordinates or a city.

use crate::diagnostic::Diagnostic;
use crate::document::ConfigValue;
use crate::text::wording::{closest_match, format_list, format_value};
use steerdns_core::topology::geo::cities::{self, DataCenterCity};
use steerdns_core::topology::geo::location::GeoPoint;

/// Parses `[latitude, longitude]`, a city name or an airport code.
pub(crate) fn parse_location(value: &ConfigValue<'_>, diagnostics: &mut Vec<Diagnostic>) -> Option<GeoPoint> {
    if let Some(text) = value.as_str() {
        let (message, hint) = match (resolve_city(text), parse_coordinates(text)) {
            (Ok(city), _) => return Some(city.point()),
            (_, Some((lat, lon))) => {
                ("coordinates must be a list, not a string".into(), format!("use `place = [{lat}, {lon}]`"))
            }
            (Err(error), None) => error,
        };
        diagnostics.push(Diagnostic::error(value.span.clone(), message).with_hint(hint));
        return None;
    }
    let elements = value.parse_list(diagnostics);
    let [lat, lon] = &elements[..] else {
        if value.is_list() {
            diagnostics.push(
                value
                    .invalid_value_error("a `[latitude, longitude]` pair")
                    .with_hint("for example, `place = [1.35, 103.82]`"),
            );
        }
        return None;
    };
    let (lat, lon) = lat.parse_number(diagnostics).zip(lon.parse_number(diagnostics))?;
    let report = |(message, hint): (String, String)| {
        diagnostics.push(Diagnostic::error(value.span.clone(), message).with_hint(hint))
    };
    validate_coordinates(lat, lon, format_point).map_err(report).ok()
}

/// Returns the point at these coordinates, or an error message and a hint if they are out of range.
/// `format_example` formats a point for the hint, in the syntax that the caller accepts.
pub(crate) fn validate_coordinates(
    lat: f64,
    lon: f64,
    format_example: fn(GeoPoint) -> String,
) -> Result<GeoPoint, (String, String)> {
    GeoPoint::new(lat, lon).ok_or_else(|| {
        let hint = match GeoPoint::new(lon, lat) {
            Some(swapped) => format!("put the latitude first, as in `{}`", format_example(swapped)),
            None => "latitude must be from -90 to 90, and longitude from -180 to 180".into(),
        };
        (format!("coordinates out of range: latitude {lat}, longitude {lon}"), hint)
    })
}

/// Looks up a city name or airport code in the built-in city list. Returns an error message and a hint if it
/// is unknown or ambiguous.
pub(crate) fn resolve_city(text: &str) -> Result<&'static DataCenterCity, (String, String)> {
    match &cities::find_by_name(text)[..] {
        [city] => Ok(city),
        [] => {
            let hint = match suggest_city(text) {
                Some(name) => format!("did you mean `{name}`? If not, specify the latitude and longitude"),
                None => "use the name of a large city nearby, or specify the latitude and longitude".into(),
            };
            Err((format!("unknown city or airport code `{}`", format_value(text)), hint))
        }
        matches => {
            let candidates = matches.iter().map(|city| format!("{}, {}", text.trim(), city.country()));
            let hint = format!("use {}", format_list(&candidates.collect::<Vec<_>>(), "or"));
            Err((format!("ambiguous city name `{}`", format_value(text)), hint))
        }
    }
}

/// Returns the city name that `text` may be a typo of. Airport codes get no suggestion, because almost any
/// three letters have a close match.
pub(crate) fn suggest_city(text: &str) -> Option<&'static str> {
    let names = cities::all_cities().filter_map(|city| city.name.split(',').next());
    closest_match(text, names).filter(|_| text.chars().count() > 3)
}

/// Parses coordinates as copied from a map, such as `19.08, 72.88`, with or without brackets.
pub(crate) fn parse_coordinates(text: &str) -> Option<(f64, f64)> {
    let (lat, lon) = text.trim().trim_matches(['[', ']']).split_once([',', '，'])?;
    lat.trim().parse().ok().zip(lon.trim().parse().ok())
}

/// Formats a point as `[latitude, longitude]`, the TOML value of a cluster's `place` (location) key.
pub fn format_point(point: GeoPoint) -> String {
    format!("[{}, {}]", point.lat(), point.lon())
}

/// Formats a city as a quoted TOML string for a cluster's `place` (location) key. Adds the country if the
/// name is ambiguous.
pub(crate) fn format_city(city: &DataCenterCity) -> String {
    match cities::find_by_name(city.name).len() {
        1 => format!("\"{}\"", city.name),
        _ => format!("\"{}, {}\"", city.name, city.country()),
    }
}

//! Parses and formats the `place` of clusters and vantage points: coordinates or a city.

use crate::diagnostic::Diagnostic;
use crate::document::ConfigValue;
use crate::text::wording::{closest_match, format_value};
use steerdns_core::base::text::format_list;
use steerdns_core::topology::geo::cities::{self, DataCenterCity};
use steerdns_core::topology::geo::location::GeoPoint;
use steerdns_core::topology::geo::places::{self, PlaceMatch};

/// A `place` is reported if it is located farther than this from the city that it names exactly.
const MISREAD_KM: f64 = 100.0;

/// Parses `[latitude, longitude]`, a city name, an airport code or a cloud region.
pub(crate) fn parse_location(value: &ConfigValue<'_>) -> Option<GeoPoint> {
    if let Some(text) = value.as_str() {
        // A value that earlier releases accept must keep its location, even where that is wrong.
        if let [city] = cities::find_by_name(text)[..] {
            value.diagnostics().extend(lint_misread_city(value, text, city));
            return Some(city.point());
        }
        let (message, hint) = match (resolve_city(text), parse_coordinates(text)) {
            (Ok(city), _) => return Some(city.point()),
            (_, Some((lat, lon))) => {
                ("coordinates must be a list, not a string".into(), format!("use `place = [{lat}, {lon}]`"))
            }
            (Err(error), None) => error,
        };
        value.report(Diagnostic::error(value.span.clone(), message).with_hint(hint));
        return None;
    }

    let elements = value.parse_list();
    let [lat, lon] = &elements[..] else {
        if value.is_list() {
            value.report(
                value
                    .invalid_value_error("a `[latitude, longitude]` pair")
                    .with_hint("for example, `place = [1.35, 103.82]`"),
            );
        }
        return None;
    };

    let (lat, lon) = lat.parse_number().zip(lon.parse_number())?;
    let report = |(message, hint): (String, String)| {
        value.report(Diagnostic::error(value.span.clone(), message).with_hint(hint))
    };
    validate_coordinates(lat, lon, format_point).map_err(report).ok()
}

/// Returns a note if `text` names a place far from `city`, but is read as `city` for compatibility with
/// earlier releases.
fn lint_misread_city(value: &ConfigValue<'_>, text: &str, city: &DataCenterCity) -> Option<Diagnostic> {
    let named = places::find_place(text).city()?;
    (named.point().distance_km(city.point()) > MISREAD_KM).then(|| {
        let message = format!(
            "`{}` is in {}, but is read as {} for compatibility with earlier releases",
            format_value(text),
            named.name,
            city.name
        );
        let hint = format!(
            "use `place = {}`, or `place = {}` to keep the location",
            format_city(named),
            format_city(city)
        );
        Diagnostic::note(value.span.clone(), message).with_hint(hint)
    })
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

/// Looks up a city name, airport code or cloud region in the built-in tables. Returns an error message and a
/// hint if it is unknown or ambiguous.
pub(crate) fn resolve_city(text: &str) -> Result<&'static DataCenterCity, (String, String)> {
    match places::find_place(text) {
        PlaceMatch::Found(city) | PlaceMatch::Assumed { city, .. } => Ok(city),
        PlaceMatch::Unknown(similar) => {
            let hint = match format_suggestions(text, &similar) {
                Some(names) => format!("did you mean {names}? If not, specify the latitude and longitude"),
                None => "use the name of a large city nearby, or specify the latitude and longitude".into(),
            };
            Err((format!("unknown city or airport code `{}`", format_value(text)), hint))
        }
        PlaceMatch::Ambiguous(candidates) => {
            let hint = format!("use {}", format_candidates(text, &candidates));
            Err((format!("ambiguous city name `{}`", format_value(text)), hint))
        }
    }
}

/// Lists the `candidates` for the ambiguous name `text`, each in a spelling that identifies it, such as
/// `` `San Jose, US` or `San Jose, CR` ``.
pub(crate) fn format_candidates(text: &str, candidates: &[&'static DataCenterCity]) -> String {
    let spelling = |city: &&'static DataCenterCity| {
        let qualified = format!("{}, {}", text.trim(), city.country());
        if places::find_place(&qualified).city() == Some(*city) { qualified } else { unambiguous_name(city) }
    };
    format_list(&candidates.iter().map(spelling).collect::<Vec<_>>(), "or")
}

/// Lists what the unknown location `text` may mean: the city that it may be a typo of, or else the `similar`
/// cities that it mentions. Returns `None` if there are none.
pub(crate) fn format_suggestions(text: &str, similar: &[&'static DataCenterCity]) -> Option<String> {
    let names: Vec<String> = match suggest_city(text) {
        Some(name) => vec![name.into()],
        None => similar.iter().map(|city| unambiguous_name(city)).collect(),
    };
    (!names.is_empty()).then(|| format_list(&names, "or"))
}

/// Returns the city name that `text` may be a typo of. Airport codes get no suggestion, because almost any
/// three letters have a close match.
fn suggest_city(text: &str) -> Option<&'static str> {
    let names = places::known_cities().filter_map(|city| city.name.split(',').next());
    if text.chars().count() > 3 { closest_match(text, names) } else { None }
}

/// Parses coordinates as copied from a map, such as `19.08, 72.88`, with or without brackets.
pub(crate) fn parse_coordinates(text: &str) -> Option<(f64, f64)> {
    let (lat, lon) = text.trim().trim_matches(['[', ']']).split_once([',', '，'])?;
    lat.trim().parse().ok().zip(lon.trim().parse().ok())
}

/// Formats a point as `[latitude, longitude]`.
pub fn format_point(point: GeoPoint) -> String {
    format!("[{}, {}]", point.lat(), point.lon())
}

/// Formats a city as a quoted TOML string, with its country if the name is ambiguous.
pub(crate) fn format_city(city: &DataCenterCity) -> String {
    format!("\"{}\"", unambiguous_name(city))
}

/// Returns the name of `city`, followed by its country if another city has the same name.
fn unambiguous_name(city: &DataCenterCity) -> String {
    match places::find_place(city.name) {
        PlaceMatch::Ambiguous(_) => format!("{}, {}", city.name, city.country()),
        _ => city.name.into(),
    }
}

//! Deserializes a GeoIP database record in any of the known vendor schemas.
//!
//! A field that is missing, empty or of an unexpected type is treated as unknown. It never invalidates the
//! record.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::countries;
use super::location::{Continent, Country, GeoLocation, GeoPoint, Subdivision};
use super::subdivisions::SubdivisionNames;

/// The union of the fields of all schemas: nested (GeoIP2, GeoLite2, DB-IP, IP2Location) and flat (IPinfo,
/// ip-location-db).
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct GeoRecord<'a> {
    /// A map with `code`, or the name.
    #[serde(borrow)]
    continent: RecordField<'a>,
    #[serde(borrow)]
    continent_code: RecordField<'a>,
    /// A map with `iso_code`, the code itself, or the name if `country_code` has the code.
    #[serde(borrow)]
    country: RecordField<'a>,
    #[serde(borrow)]
    country_code: RecordField<'a>,
    /// A list of maps with `iso_code`, the widest subdivision first.
    #[serde(borrow)]
    subdivisions: RecordField<'a>,
    #[serde(borrow)]
    region_code: RecordField<'a>,
    /// The name of the subdivision.
    #[serde(borrow)]
    region: RecordField<'a>,
    #[serde(borrow)]
    state1: RecordField<'a>,
    /// A map with `latitude` and `longitude`.
    #[serde(borrow)]
    location: RecordField<'a>,
    #[serde(borrow, alias = "lat")]
    latitude: RecordField<'a>,
    #[serde(borrow, alias = "lng", alias = "lon")]
    longitude: RecordField<'a>,
    #[serde(borrow)]
    autonomous_system_number: RecordField<'a>,
    /// A number, or `AS174`.
    #[serde(borrow)]
    asn: RecordField<'a>,
    /// A map with `autonomous_system_number`, in GeoIP2 Enterprise.
    #[serde(borrow)]
    traits: RecordField<'a>,
}

impl GeoRecord<'_> {
    /// `names` resolves subdivisions that are given by name rather than by code.
    pub(super) fn to_location(&self, names: &SubdivisionNames) -> GeoLocation {
        let country = [self.country.code, self.country_code.value, self.country.value];
        let country = country
            .into_iter()
            .find_map(|code| Country::parse(code.string_value()?))
            .filter(countries::is_known_country);
        let continent = [self.continent.code, self.continent_code.value, self.continent.value];
        let continent = continent.into_iter().find_map(|code| Continent::parse(code.string_value()?));
        let subdivision = country.and_then(|country| self.resolve_subdivision(country, names));
        let asn = [self.autonomous_system_number.value, self.asn.value, self.traits.asn];
        let asn = asn.into_iter().find_map(ScalarValue::parse_asn);
        let point = parse_point(self.location.latitude, self.location.longitude)
            .or_else(|| parse_point(self.latitude.value, self.longitude.value));
        GeoLocation { continent, country, subdivision, point, asn }
    }

    /// Tries the subdivision's code, and then its name.
    fn resolve_subdivision(&self, country: Country, subdivisions: &SubdivisionNames) -> Option<Subdivision> {
        let codes = [self.subdivisions.code, self.region_code.value];
        let names = [self.state1.value, self.region.value];
        let by_code = codes.into_iter().find_map(|code| Subdivision::new(country, code.string_value()?));
        by_code
            .or_else(|| names.into_iter().find_map(|name| subdivisions.find(country, name.string_value()?)))
    }
}

/// Parses coordinates. Returns `None` if one is missing or both are 0, which databases use for an unknown
/// point.
fn parse_point(lat: ScalarValue, lon: ScalarValue) -> Option<GeoPoint> {
    let (lat, lon) = (lat.number_value()?, lon.number_value()?);
    if lat == 0.0 && lon == 0.0 { None } else { GeoPoint::new(lat, lon) }
}

/// A value that is neither a map nor a list.
#[derive(Clone, Copy, Default)]
enum ScalarValue<'a> {
    /// Absent, or of an unexpected type.
    #[default]
    Unknown,
    Text(&'a str),
    Number(f64),
}

impl<'a> ScalarValue<'a> {
    /// Returns the value if it is text. Numbers are not converted.
    fn string_value(self) -> Option<&'a str> {
        if let ScalarValue::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the value if it is a number, or text that parses as one.
    fn number_value(self) -> Option<f64> {
        match self {
            ScalarValue::Number(number) => Some(number),
            ScalarValue::Text(text) => text.parse().ok(),
            ScalarValue::Unknown => None,
        }
    }

    /// Parses an AS number, given as a number or as a string with an optional `AS` prefix. 0 is treated as
    /// unknown (RFC 7607).
    fn parse_asn(self) -> Option<u32> {
        let number = match self {
            ScalarValue::Text(text) => text.strip_prefix("AS").unwrap_or(text).parse().ok()?,
            ScalarValue::Number(number)
                if number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number) =>
            {
                number as u32
            }
            _ => return None,
        };
        Some(number).filter(|number| *number != 0)
    }
}

/// A record field: its scalar value, or the entries that we read from a map or from the first element of a
/// list.
#[derive(Clone, Copy, Default)]
struct RecordField<'a> {
    value: ScalarValue<'a>,
    /// `code` or `iso_code`.
    code: ScalarValue<'a>,
    latitude: ScalarValue<'a>,
    longitude: ScalarValue<'a>,
    /// `autonomous_system_number`.
    asn: ScalarValue<'a>,
}

struct RecordFieldVisitor;

impl<'a> RecordField<'a> {
    /// Wraps a scalar as a field with no nested values. Never fails; the `Result` is for serde visitors.
    fn from_scalar<E>(value: ScalarValue<'a>) -> Result<RecordField<'a>, E> {
        Ok(RecordField { value, ..RecordField::default() })
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for RecordField<'a> {
    /// Accepts any type, because the layout differs between databases.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RecordField<'a>, D::Error> {
        deserializer.deserialize_any(RecordFieldVisitor)
    }
}

impl<'de> Visitor<'de> for RecordFieldVisitor {
    type Value = RecordField<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Text(text))
    }

    fn visit_f64<E>(self, number: f64) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Number(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Number(number as f64))
    }

    fn visit_i64<E>(self, number: i64) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Number(number as f64))
    }

    fn visit_u128<E>(self, _: u128) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_bool<E>(self, _: bool) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_bytes<E>(self, _: &[u8]) -> Result<RecordField<'de>, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<RecordField<'de>, M::Error> {
        let mut field = RecordField::default();
        while let Some(key) = map.next_key()? {
            let part = match key {
                "code" | "iso_code" => &mut field.code,
                "latitude" => &mut field.latitude,
                "longitude" => &mut field.longitude,
                "autonomous_system_number" => &mut field.asn,
                _ => {
                    map.next_value::<IgnoredAny>()?;
                    continue;
                }
            };
            *part = map.next_value::<RecordField>()?.value;
        }
        Ok(field)
    }

    /// Keeps the map entries of the first element, and skips the other elements.
    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<RecordField<'de>, S::Error> {
        let first: RecordField = list.next_element()?.unwrap_or_default();
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(RecordField { value: ScalarValue::Unknown, ..first })
    }
}

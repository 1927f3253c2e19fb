//! Deserializes a GeoIP database record in any of the known vendor schemas.
//!
//! A field that is missing, empty or of an unexpected type is treated as unknown. It never invalidates the
//! record.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::countries;
use super::location::{Continent, Country, GeoLocation, GeoPoint, Precision, Subdivision};
use super::subdivisions::SubdivisionNames;

/// The accuracy radius from which a record's city says little. Mobile carriers typically have this one.
const WIDE_AREA_KM: f64 = 1000.0;
/// The largest accuracy radius with which coordinates without a city are more than the center of a country.
const LOCAL_AREA_KM: f64 = 100.0;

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
    /// A map with `iso_code`: the country of the address block's holder.
    #[serde(borrow)]
    registered_country: RecordField<'a>,
    /// A list of maps with `iso_code` or `names`, the widest subdivision first.
    #[serde(borrow)]
    subdivisions: NamedField<'a>,
    #[serde(borrow)]
    region_code: RecordField<'a>,
    /// The name of the subdivision, or its code if `region_name` has the name.
    #[serde(borrow)]
    region: RecordField<'a>,
    #[serde(borrow)]
    region_name: RecordField<'a>,
    #[serde(borrow)]
    state1: RecordField<'a>,
    /// A map with `names`, or the name.
    #[serde(borrow)]
    city: NamedField<'a>,
    /// A map with `latitude`, `longitude` and `accuracy_radius`.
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
    /// The name of the AS, in databases whose records describe autonomous systems. Location databases call it
    /// `as_name`.
    name: Option<IgnoredAny>,
}

impl GeoRecord<'_> {
    /// `names` resolves subdivisions that are given by name rather than by code.
    pub(super) fn to_location(&self, names: &SubdivisionNames) -> GeoLocation {
        let asn = [self.autonomous_system_number.value, self.asn.value, self.traits.asn];
        let asn = asn.into_iter().find_map(ScalarValue::parse_asn);
        let continent = [self.continent.code, self.continent_code.value, self.continent.value];
        let continent = continent.into_iter().find_map(|code| Continent::parse(code.string_value()?));
        let point = parse_point(self.location.latitude, self.location.longitude)
            .or_else(|| parse_point(self.latitude.value, self.longitude.value));

        // The country of an AS is where its operator is registered, and says nothing about a client.
        let is_about_as = asn.is_some() && self.name.is_some();
        if is_about_as && continent.is_none() && point.is_none() && !self.has_city_or_subdivision() {
            return GeoLocation { asn, ..GeoLocation::default() };
        }

        let country = [self.country.code, self.country_code.value, self.country.value];
        let country = country
            .into_iter()
            .find_map(|code| Country::parse(code.string_value()?))
            .filter(countries::is_known_country);
        let subdivision = country.and_then(|country| self.resolve_subdivision(country, names));

        let location = GeoLocation { continent, country, subdivision, point, asn, ..GeoLocation::default() };
        if !location.is_located() {
            return location;
        }
        GeoLocation { precision: self.precision(&location), ..location }
    }

    /// Tries the subdivision's code, and then its name.
    fn resolve_subdivision(&self, country: Country, subdivisions: &SubdivisionNames) -> Option<Subdivision> {
        // Without `region_name`, `region` can be a name as short as a code, such as Goa.
        let region_code = match self.region_name.value {
            ScalarValue::Text(_) => self.region.value,
            _ => ScalarValue::Unknown,
        };
        let codes = [self.subdivisions.code, self.region_code.value, region_code];
        let by_code = codes.into_iter().find_map(|code| Subdivision::new(country, code.string_value()?));

        let mut names = self.subdivision_names().into_iter();
        by_code.or_else(|| names.find_map(|name| subdivisions.find(country, name.string_value()?)))
    }

    fn subdivision_names(&self) -> [ScalarValue<'_>; 4] {
        [self.subdivisions.name, self.state1.value, self.region_name.value, self.region.value]
    }

    fn has_city_or_subdivision(&self) -> bool {
        let others = [self.city.name, self.city.value, self.subdivisions.code, self.region_code.value];
        let mut texts =
            others.into_iter().chain(self.subdivision_names()).filter_map(ScalarValue::string_value);
        texts.any(|text| !matches!(text, "" | "-"))
    }

    /// `location` has the record's other fields.
    fn precision(&self, location: &GeoLocation) -> Precision {
        let radius_km = self.location.radius.number_value();
        let registered_country = self.registered_country.code.string_value().and_then(Country::parse);
        let has_point = location.point.is_some();

        if self.has_city_or_subdivision() && (has_point || location.subdivision.is_some()) {
            let is_wide = radius_km.is_some_and(|km| km >= WIDE_AREA_KM);
            return if is_wide { Precision::WideArea } else { Precision::Local };
        }

        // An operator's own database may have nothing but coordinates, which are then meant literally.
        let has_city_field = self.city.name.string_value().or(self.city.value.string_value()).is_some();
        let is_narrow = radius_km.is_none_or(|km| km <= LOCAL_AREA_KM);
        if has_point && !has_city_field && is_narrow && registered_country.is_none() {
            return Precision::Local;
        }

        match location.country {
            None => Precision::Continent,
            // A Country database has no coordinates, and its users want its countries.
            country if country == registered_country && has_point => Precision::RegisteredCountry,
            Some(_) => Precision::Country,
        }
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
            ScalarValue::Text(text) => text.trim_prefix("AS").parse().ok()?,
            ScalarValue::Number(number)
                if number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number) =>
            {
                number as u32
            }
            _ => return None,
        };
        (number != 0).then_some(number)
    }
}

/// A record field: its scalar value, or the entries that we read from a map or from the first element of a
/// list. Skips `names` unless `READS_NAMES` is set, because they make up most of a record.
#[derive(Clone, Copy, Default)]
struct RecordField<'a, const READS_NAMES: bool = false> {
    value: ScalarValue<'a>,
    /// `code` or `iso_code`.
    code: ScalarValue<'a>,
    /// `en` in `names`.
    name: ScalarValue<'a>,
    latitude: ScalarValue<'a>,
    longitude: ScalarValue<'a>,
    /// `accuracy_radius`, in km.
    radius: ScalarValue<'a>,
    /// `autonomous_system_number`.
    asn: ScalarValue<'a>,
}

type NamedField<'a> = RecordField<'a, true>;

struct RecordFieldVisitor<const READS_NAMES: bool>;

impl<'a, const READS_NAMES: bool> RecordField<'a, READS_NAMES> {
    /// Wraps a scalar as a field with no nested values. Never fails; the `Result` is for serde visitors.
    fn from_scalar<E>(value: ScalarValue<'a>) -> Result<Self, E> {
        Ok(RecordField { value, ..RecordField::default() })
    }
}

impl<'de: 'a, 'a, const READS_NAMES: bool> Deserialize<'de> for RecordField<'a, READS_NAMES> {
    /// Accepts any type, because the layout differs between databases.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RecordFieldVisitor)
    }
}

impl<'de, const READS_NAMES: bool> Visitor<'de> for RecordFieldVisitor<READS_NAMES> {
    type Value = RecordField<'de, READS_NAMES>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Text(text))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Number(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Number(number as f64))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Number(number as f64))
    }

    fn visit_u128<E>(self, _: u128) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_bytes<E>(self, _: &[u8]) -> Result<Self::Value, E> {
        RecordField::from_scalar(ScalarValue::Unknown)
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let mut field = RecordField::default();
        while let Some(key) = map.next_key()? {
            let part = match key {
                "code" | "iso_code" => &mut field.code,
                "names" if READS_NAMES => {
                    field.name = map.next_value::<RecordField>()?.name;
                    continue;
                }
                "en" => &mut field.name,
                "accuracy_radius" => &mut field.radius,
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
    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<Self::Value, S::Error> {
        let first: Self::Value = list.next_element()?.unwrap_or_default();
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(RecordField { value: ScalarValue::Unknown, ..first })
    }
}

//! Basic geolocation types: coordinates, country, subdivision, continent, location and IP prefix.

use std::fmt;
use std::net::IpAddr;

/// Mean radius of the Earth in km (IUGG).
pub const EARTH_RADIUS_KM: f64 = 6371.0088;

/// Geographic coordinates in degrees: `lat` -90..=90, `lon` -180..=180.
#[derive(Clone, Copy, PartialEq, derive_more::Display)]
#[display("{lat:.2};{lon:.2}")]
pub struct GeoPoint {
    lat: f64,
    lon: f64,
}

/// Fleet members hash this output to compare their configurations, so it must not change.
impl std::fmt::Debug for GeoPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Point").field("lat", &self.lat).field("lon", &self.lon).finish()
    }
}

impl GeoPoint {
    /// Returns `None` if a coordinate is out of range.
    pub fn new(lat: f64, lon: f64) -> Option<GeoPoint> {
        let in_range = lat.abs() <= 90.0 && lon.abs() <= 180.0;
        in_range.then_some(GeoPoint { lat, lon })
    }

    /// Returns the latitude in degrees. South is negative.
    pub fn lat(self) -> f64 {
        self.lat
    }

    /// Returns the longitude in degrees. West is negative.
    pub fn lon(self) -> f64 {
        self.lon
    }

    /// Returns the great-circle distance (haversine formula).
    pub fn distance_km(self, other: GeoPoint) -> f64 {
        let lat_a = self.lat.to_radians();
        let lat_b = other.lat.to_radians();
        let half_lat = ((lat_b - lat_a) / 2.0).sin();
        let half_lon = ((other.lon - self.lon).to_radians() / 2.0).sin();
        let chord = half_lat * half_lat + lat_a.cos() * lat_b.cos() * half_lon * half_lon;
        2.0 * EARTH_RADIUS_KM * chord.sqrt().min(1.0).asin()
    }
}

/// An ISO 3166-1 alpha-2 country code, such as `MY`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display, derive_more::Debug)]
#[display("{}", self.code())]
#[debug("{self}")]
pub struct Country([u8; 2]);

impl Country {
    /// Parses a two-letter code, ignoring case.
    pub fn parse(code: &str) -> Option<Country> {
        let &[a, b] = code.as_bytes() else { return None };
        let letters = a.is_ascii_alphabetic() && b.is_ascii_alphabetic();
        letters.then(|| Country([a.to_ascii_uppercase(), b.to_ascii_uppercase()]))
    }

    /// Returns the uppercase code.
    pub fn code(&self) -> &str {
        std::str::from_utf8(&self.0).expect("a country code consists of two ASCII letters")
    }

    pub(super) fn to_bytes(self) -> [u8; 2] {
        self.0
    }

    /// Returns `None` unless both bytes are uppercase ASCII letters.
    pub(super) fn from_bytes(bytes: [u8; 2]) -> Option<Country> {
        bytes.iter().all(u8::is_ascii_uppercase).then_some(Country(bytes))
    }
}

/// An ISO 3166-2 subdivision code, such as `US-CA`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Debug)]
#[debug("{self}")]
pub struct Subdivision {
    country: Country,
    /// One to three letters or digits, padded with zeros.
    part: [u8; 3],
}

impl Subdivision {
    /// Parses a code of the form `CC-X`, `CC-XX` or `CC-XXX`, ignoring case.
    pub fn parse(code: &str) -> Option<Subdivision> {
        let (country, part) = code.split_once('-')?;
        Subdivision::new(Country::parse(country)?, part)
    }

    /// Creates the subdivision `part` of `country`. Returns `None` unless `part` is one to three letters or
    /// digits. A former code of an Indian state becomes the present one, because sources and rules use both.
    pub fn new(country: Country, part: &str) -> Option<Subdivision> {
        let is_valid = (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_valid.then(|| {
            let mut bytes = [0; 3];
            bytes[..part.len()].copy_from_slice(part.to_ascii_uppercase().as_bytes());
            let part = match (&country.0, &bytes) {
                (b"IN", b"CT\0") => *b"CG\0",
                (b"IN", b"DD\0" | b"DN\0") => *b"DH\0",
                (b"IN", b"OR\0") => *b"OD\0",
                (b"IN", b"TG\0") => *b"TS\0",
                (b"IN", b"UT\0") => *b"UK\0",
                _ => bytes,
            };
            Subdivision { country, part }
        })
    }

    pub fn country(&self) -> Country {
        self.country
    }

    /// Returns the code without the hyphen, padded with zeros.
    pub(super) fn to_bytes(self) -> [u8; 5] {
        let ([a, b], [c, d, e]) = (self.country.0, self.part);
        [a, b, c, d, e]
    }

    pub(super) fn from_bytes([a, b, part @ ..]: [u8; 5]) -> Option<Subdivision> {
        let len = part.iter().position(|byte| *byte == 0).unwrap_or(part.len());
        let text = std::str::from_utf8(&part[..len]).ok()?;
        Subdivision::new(Country::from_bytes([a, b])?, text)
    }
}

/// A continent, with the codes that GeoIP databases use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Continent {
    Africa,
    Antarctica,
    Asia,
    Europe,
    /// Includes Central America and the Caribbean.
    NorthAmerica,
    Oceania,
    SouthAmerica,
}

impl Continent {
    pub const ALL: [Continent; 7] = [
        Continent::Africa,
        Continent::Antarctica,
        Continent::Asia,
        Continent::Europe,
        Continent::NorthAmerica,
        Continent::Oceania,
        Continent::SouthAmerica,
    ];

    /// Parses a two-letter code, ignoring case.
    pub fn parse(code: &str) -> Option<Continent> {
        Continent::ALL.into_iter().find(|continent| continent.code().eq_ignore_ascii_case(code))
    }

    pub fn code(self) -> &'static str {
        match self {
            Continent::Africa => "AF",
            Continent::Antarctica => "AN",
            Continent::Asia => "AS",
            Continent::Europe => "EU",
            Continent::NorthAmerica => "NA",
            Continent::Oceania => "OC",
            Continent::SouthAmerica => "SA",
        }
    }
}

/// Geolocation data for an address. Unknown fields are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GeoLocation {
    pub continent: Option<Continent>,
    pub country: Option<Country>,
    pub subdivision: Option<Subdivision>,
    pub point: Option<GeoPoint>,
    pub asn: Option<u32>,
    /// Has the default value once all sources are merged.
    pub precision: Precision,
}

impl GeoLocation {
    /// Returns whether anything other than the AS number is known.
    pub fn is_located(&self) -> bool {
        self.continent.is_some() || self.country.is_some() || self.point.is_some()
    }
}

/// How much a source knows about a network, from least to most. Coordinates do not show it, because City
/// databases give a network that they cannot locate the center of its country.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Precision {
    Continent,
    /// Only the country of the address block's holder, whose networks can be anywhere.
    RegisteredCountry,
    Country,
    /// A city or subdivision that can be far off, as for mobile carriers.
    WideArea,
    /// A city, a subdivision or specific coordinates.
    #[default]
    Local,
}

/// An IP prefix: an address whose host bits are zero, and a prefix length.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display, derive_more::Debug)]
#[display("{address}/{prefix_len}")]
#[debug("{self}")]
pub struct Prefix {
    address: IpAddr,
    prefix_len: u8,
}

impl Prefix {
    /// Creates a prefix. Returns `None` if `prefix_len` is too long for the family or a host bit is set.
    pub(crate) fn new(address: IpAddr, prefix_len: u8) -> Option<Prefix> {
        let fits = match address {
            IpAddr::V4(v4) => prefix_len <= 32 && u64::from(u32::from(v4)) << prefix_len & 0xffff_ffff == 0,
            IpAddr::V6(v6) => prefix_len <= 128 && (prefix_len == 128 || u128::from(v6) << prefix_len == 0),
        };
        fits.then_some(Prefix { address, prefix_len })
    }

    /// Creates the prefix that contains `address` by clearing its host bits. `prefix_len` is clamped to the
    /// family's maximum.
    pub fn new_masked(address: IpAddr, prefix_len: u8) -> Prefix {
        match address {
            IpAddr::V4(v4) => {
                let prefix_len = prefix_len.min(32);
                let mask = u32::MAX.checked_shl(32 - u32::from(prefix_len)).unwrap_or(0);
                Prefix { address: IpAddr::V4((u32::from(v4) & mask).into()), prefix_len }
            }
            IpAddr::V6(v6) => {
                let prefix_len = prefix_len.min(128);
                let mask = u128::MAX.checked_shl(128 - u32::from(prefix_len)).unwrap_or(0);
                Prefix { address: IpAddr::V6((u128::from(v6) & mask).into()), prefix_len }
            }
        }
    }

    /// Parses CIDR notation such as `192.0.2.0/24`. An address without a length becomes a single-host prefix.
    pub fn parse(text: &str) -> Option<Prefix> {
        let Some((address, prefix_len)) = text.split_once('/') else {
            let address: IpAddr = text.parse().ok()?;
            return Some(Prefix::new_masked(address, u8::MAX));
        };
        let is_digits = !prefix_len.is_empty() && prefix_len.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits {
            return None;
        }
        Prefix::new(address.parse().ok()?, prefix_len.parse().ok()?)
    }

    pub fn address(&self) -> IpAddr {
        self.address
    }

    pub fn prefix_len(&self) -> u8 {
        self.prefix_len
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4() && Prefix::new_masked(address, self.prefix_len) == *self
    }
}

impl fmt::Display for Subdivision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part: &[u8] = &self.part;
        let end = part.iter().position(|&byte| byte == 0).unwrap_or(part.len());
        write!(f, "{}-{}", self.country, part[..end].escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn singapore_is_16000_km_from_sao_paulo() {
        let singapore = GeoPoint::new(1.35, 103.82).unwrap();
        let sao_paulo = GeoPoint::new(-23.55, -46.63).unwrap();
        assert!((singapore.distance_km(sao_paulo) - 15_989.0).abs() < 20.0);
        assert_eq!(singapore.distance_km(singapore), 0.0);
        assert!(GeoPoint::new(90.1, 0.0).is_none() && GeoPoint::new(f64::NAN, 0.0).is_none());
    }

    #[test]
    fn prefix_parsing_rejects_host_bits_and_invalid_lengths() {
        assert!(Prefix::parse("192.0.2.0/24").is_some());
        assert!(Prefix::parse("0.0.0.0/0").is_some() && Prefix::parse("::/0").is_some());
        for bad in
            ["192.0.2.1/24", "192.0.2.0/33", "2001:db8::1/64", "::/129", "192.0.2.0/", "192.0.2.0/+8", "x"]
        {
            assert_eq!(Prefix::parse(bad), None, "{bad}");
        }
        assert_eq!(Prefix::parse("192.0.2.7").unwrap().to_string(), "192.0.2.7/32");
        assert!(Prefix::parse("192.0.2.0/24").unwrap().contains("192.0.2.9".parse().unwrap()));
        assert!(!Prefix::parse("::/0").unwrap().contains("192.0.2.9".parse().unwrap()));
    }

    #[test]
    fn codes_parse_in_any_case_and_display_in_uppercase() {
        assert_eq!(Subdivision::parse("us-ca").unwrap().to_string(), "US-CA");
        assert_eq!(Subdivision::parse("FR-IDF").unwrap().country(), Country::parse("fr").unwrap());
        assert!(Subdivision::parse("US-").is_none() && Subdivision::parse("US-ABCD").is_none());
        assert!(Country::parse("U1").is_none());
        assert_eq!(Continent::parse("sa"), Some(Continent::SouthAmerica));
    }
}

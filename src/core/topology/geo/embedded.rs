//! The built-in GeoIP tables, which are compiled into the binary. `geoip/tools` generates them.

use std::net::IpAddr;

use super::database::{self, GeoDatabase};
use super::location_table::LocationTable;
use super::subnet_locations::enclosing_subnet;
use super::table_file::{ALL_ADDRESSES, AddressWindows, decompress_frames, split_header};
use super::{country_table, region_table};

static COUNTRIES: &[u8] = include_bytes!("../../data/countries.table");
static REGIONS: &[u8] = include_bytes!("../../data/regions.table");

/// A built-in GeoIP table: the value of `[geoip] builtin`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BuiltinTable {
    /// The country in which each address is registered. Used only for an address family that no database locates.
    Countries,
    /// The region in which each address is used, derived from a City database. Fills in what configured
    /// databases lack.
    #[default]
    Regions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{source} as of {date}, {license} ({copyright})")]
pub struct BuiltinTableInfo {
    /// The data that the table was generated from.
    pub source: &'static str,
    /// The date of the source data, such as `2026-06-17`.
    pub date: &'static str,
    /// The date of the source data, in seconds since the Unix epoch.
    pub build_epoch: u64,
    /// The license of the source data.
    pub license: &'static str,
    pub copyright: &'static str,
    /// The text and URL of the link that the license requires on web pages, if any.
    pub link: Option<(&'static str, &'static str)>,
}

impl BuiltinTable {
    /// Both tables, with their values in steerdns.toml.
    pub const ALL: [(&str, BuiltinTable); 2] =
        [("countries", BuiltinTable::Countries), ("regions", BuiltinTable::Regions)];

    pub fn name(self) -> &'static str {
        match self {
            BuiltinTable::Countries => "built-in country table",
            BuiltinTable::Regions => "built-in region table",
        }
    }

    /// Returns the compressed size of the table, in bytes.
    pub fn size(self) -> usize {
        self.bytes().len()
    }

    /// Identifies the table and its version by the source date and the compressed size.
    pub fn fingerprint(self) -> u64 {
        self.info().build_epoch << 24 ^ self.size() as u64
    }

    pub fn info(self) -> BuiltinTableInfo {
        parse_header(self.bytes()).expect("the built-in table has a valid header")
    }

    /// Returns the location of every address, about 5 to 10 MB. Decompresses the table on every call.
    pub fn load_locations(self) -> LocationTable {
        self.decode(self.bytes()).expect("the built-in table is valid")
    }

    /// Decompresses the table on every call.
    pub fn load_database(self) -> GeoDatabase {
        self.wrap_locations(self.load_locations())
    }

    /// Decompresses the table, for lookups of single subnets.
    pub fn decompress(self) -> DecompressedTable {
        let frames = decompress_frames(self.bytes()).expect("the built-in table is valid");
        DecompressedTable { table: self, frames }
    }

    fn wrap_locations(self, locations: LocationTable) -> GeoDatabase {
        let info = database::DatabaseInfo {
            kind: self.name().into(),
            build_epoch: self.info().build_epoch,
            size_bytes: self.size(),
            network_count: (locations.v4.len() + locations.v6.len()) as u64,
            record_count: locations.locations.len() - 1,
            has_ipv4: true,
            has_ipv6: true,
        };
        GeoDatabase::from_locations(self.name(), info, locations)
    }

    fn bytes(self) -> &'static [u8] {
        match self {
            BuiltinTable::Countries => COUNTRIES,
            BuiltinTable::Regions => REGIONS,
        }
    }

    fn decode(self, bytes: &[u8]) -> Option<LocationTable> {
        self.decode_frames(&decompress_frames(bytes)?, ALL_ADDRESSES)
    }

    fn decode_frames(self, frames: &[Vec<u8>], windows: AddressWindows) -> Option<LocationTable> {
        match self {
            BuiltinTable::Countries => country_table::decode_frames(frames, windows),
            BuiltinTable::Regions => region_table::decode_frames(frames, windows),
        }
    }
}

/// A built-in table that is decompressed but not decoded, which takes about three bytes per range.
#[derive(Debug)]
pub struct DecompressedTable {
    table: BuiltinTable,
    frames: Vec<Vec<u8>>,
}

impl DecompressedTable {
    /// Returns a database with only the ranges that overlap the /24 or /56 of `address`.
    pub fn read_subnet(&self, address: IpAddr) -> GeoDatabase {
        let subnet = |first: u64| first..=first | 0xff;
        let windows = match enclosing_subnet(address).address() {
            IpAddr::V4(first) => [subnet(u32::from(first).into()), 0..=0],
            IpAddr::V6(first) => [0..=0, subnet((u128::from(first) >> 64) as u64)],
        };
        let locations = self.table.decode_frames(&self.frames, windows);
        self.table.wrap_locations(locations.expect("the built-in table is valid"))
    }
}

fn parse_header(table: &'static [u8]) -> Option<BuiltinTableInfo> {
    let (header, _) = split_header(table)?;
    let value = |key: &str| header.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
    Some(BuiltinTableInfo {
        source: value("source")?,
        date: value("date")?,
        build_epoch: value("build-epoch")?.parse().ok()?,
        license: value("licence")?,
        copyright: value("copyright")?,
        link: value("link-text").zip(value("link-url")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup_country(locations: &LocationTable, address: &str) -> String {
        let location = locations.lookup(address.parse::<IpAddr>().unwrap());
        location.country.map_or_else(|| "-".into(), |country| country.to_string())
    }

    #[test]
    fn country_table_reports_its_provenance() {
        let info = BuiltinTable::Countries.info();
        assert!(info.source.contains("registr") && info.copyright.contains("nro.net"));
        assert_eq!(info.license, "CC BY 4.0");
        assert_eq!(info.date.len(), 10);
    }

    #[test]
    fn country_table_covers_every_continent() {
        let database = BuiltinTable::Countries.load_database();
        for (address, code) in [
            ("193.0.6.139", "NL"),
            ("200.160.2.3", "BR"),
            ("196.216.2.1", "ZA"),
            ("133.1.2.3", "JP"),
            ("8.8.8.8", "US"),
            ("1.0.0.1", "AU"),
            ("2001:67c:2e8::1", "NL"),
            ("2804:14d::1", "BR"),
            ("192.168.1.1", "-"),
        ] {
            assert_eq!(lookup_country(database.locations(), address), code, "{address}");
        }
    }

    #[test]
    fn both_tables_cover_90_percent_of_routable_space() {
        for (_, table) in BuiltinTable::ALL {
            let locations = table.load_locations();
            // Excludes 0/8, 10/8, 127/8 and 224/3, which are never routed.
            let routable = |address: u32| ![0, 10, 127].contains(&(address >> 24)) && address >> 29 != 7;
            let sample = (0..1 << 16).map(|n: u32| n << 16 | 1).filter(|address| routable(*address));
            let (mut located, mut total) = (0, 0);
            for address in sample {
                total += 1;
                located += u32::from(locations.lookup(IpAddr::from(address.to_be_bytes())).country.is_some());
            }
            assert!(f64::from(located) / f64::from(total) > 0.9, "{table:?}: {located} of {total}");
        }
    }

    #[test]
    fn the_region_table_fits_its_budget_and_has_an_attribution_link() {
        assert!(
            BuiltinTable::Regions.size() < 1450 << 10,
            "the table and its decoder must stay below 1.5 MiB"
        );
        assert!(BuiltinTable::Regions.info().link.is_some_and(|(_, url)| url.starts_with("https://")));
    }

    #[test]
    fn the_region_table_has_subdivisions_in_both_families_and_no_special_purpose_blocks() {
        let locations = BuiltinTable::Regions.load_locations();
        let lookup = |address: &str| *locations.lookup(address.parse().unwrap());
        // Universities, whose addresses do not move.
        for (address, code) in [
            ("128.32.0.9", "US-CA"),
            ("128.59.0.9", "US-NY"),
            ("2607:f140::1", "US-CA"),
            ("142.103.0.9", "CA-BC"),
            ("130.95.0.9", "AU-WA"),
            ("143.107.0.9", "BR-SP"),
        ] {
            assert_eq!(lookup(address).subdivision.unwrap().to_string(), code, "{address}");
        }
        for address in ["10.1.2.3", "100.64.0.1", "127.0.0.1", "192.0.2.1", "::1", "2001:db8::1", "fd00::1"] {
            assert_eq!(lookup(address), Default::default(), "{address}");
        }
    }

    #[test]
    fn the_region_table_does_not_count_unallocated_ipv6_space_as_clients() {
        let [countries, regions] = BuiltinTable::ALL.map(|(_, table)| {
            let ranges = table.load_locations().v6;
            let located = ranges.windows(2).filter(|pair| pair[0].location_id != 0);
            located.map(|pair| pair[1].start - pair[0].start).sum::<u64>()
        });
        assert!(
            regions < countries + countries / 10,
            "{regions} /64s located, but only {countries} allocated"
        );
    }

    #[test]
    fn a_subnet_has_the_same_locations_and_prefixes_as_in_the_whole_table() {
        for (_, table) in BuiltinTable::ALL {
            let whole = table.load_database();
            let decompressed = table.decompress();
            for address in ["0.0.0.0", "1.0.0.1", "128.32.0.9", "255.255.255.255", "2607:f140::1", "ffff::"] {
                let address = address.parse().unwrap();
                let subnet = decompressed.read_subnet(address);
                assert_eq!(subnet.lookup(address), whole.lookup(address), "{table:?}: {address}");
                assert!(subnet.info().network_count < 10, "{table:?}: {address}");
            }
        }
    }

    #[test]
    fn a_truncated_table_is_rejected() {
        for (_, table) in BuiltinTable::ALL {
            for len in [0, 30, 1000, table.size() / 2, table.size() - 1] {
                assert!(table.decode(&table.bytes()[..len]).is_none(), "{table:?}: {len}");
            }
        }
    }
}

//! The GeoIP tables that are compiled into the program. `geoip/tools` generates them.

use std::fmt;

use super::database::{self, Database};
use super::places::Places;
use super::table_file::split;
use super::{country_table, region_table};

static COUNTRIES: &[u8] = include_bytes!("../../../geoip/countries.table");
static REGIONS: &[u8] = include_bytes!("../../../geoip/regions.table");

/// A built-in GeoIP table: the value of `[geoip] builtin`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BuiltinTable {
    /// The country in which each address is registered. Used only if no database is configured.
    #[default]
    Countries,
    /// The region in which each address is used, derived from a City database. Fills in what configured databases lack.
    Regions,
}

/// The origin of a built-in table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct About {
    /// The data from which the table was made.
    pub source: &'static str,
    /// The date of the source data, such as `2026-06-17`.
    pub date: &'static str,
    /// The date of the source data, in seconds since 1970.
    pub build_epoch: u64,
    /// The licence of the source data.
    pub licence: &'static str,
    /// The copyright holder.
    pub copyright: &'static str,
    /// The text and URL of the link that the license requires on web pages, if any.
    pub link: Option<(&'static str, &'static str)>,
}

impl fmt::Display for About {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}, {} ({})", self.source, self.date, self.licence, self.copyright)
    }
}

impl BuiltinTable {
    /// Both tables, with their values in steerdns.toml.
    pub const ALL: [(&str, BuiltinTable); 2] =
        [("countries", BuiltinTable::Countries), ("regions", BuiltinTable::Regions)];

    /// The table, if it is used together with this many configured databases.
    pub fn used_with(self, database_count: usize) -> Option<BuiltinTable> {
        (self == BuiltinTable::Regions || database_count == 0).then_some(self)
    }

    /// The name of the table in explanations and in the output of `check`.
    pub fn name(self) -> &'static str {
        match self {
            BuiltinTable::Countries => "embedded country table",
            BuiltinTable::Regions => "built-in region table",
        }
    }

    /// The size of the table in the program, in bytes.
    pub fn size(self) -> usize {
        self.bytes().len()
    }

    /// Distinguishes the tables, and the versions of one, by the date of the source and the compressed size.
    pub fn fingerprint(self) -> u64 {
        self.about().build_epoch << 24 ^ self.size() as u64
    }

    /// The origin of the table.
    pub fn about(self) -> About {
        parse_header(self.bytes()).expect("the table is compiled in, and a test reads it")
    }

    /// The location of every address, some 5 to 10 MB. Each call decompresses the table again.
    pub fn places(self) -> Places {
        self.decode(self.bytes()).expect("the table is compiled in, and a test reads it")
    }

    /// The table as a database. Each call decompresses it again.
    pub fn database(self) -> Database {
        let places = self.places();
        let about = database::About {
            kind: self.name().into(),
            build_epoch: self.about().build_epoch,
            octets: self.size(),
            networks: (places.v4.len() + places.v6.len()) as u64,
            records: places.known.len() - 1,
            ipv4: true,
            ipv6: true,
        };
        Database::made(self.name(), about, places)
    }

    fn bytes(self) -> &'static [u8] {
        match self {
            BuiltinTable::Countries => COUNTRIES,
            BuiltinTable::Regions => REGIONS,
        }
    }

    fn decode(self, bytes: &[u8]) -> Option<Places> {
        match self {
            BuiltinTable::Countries => country_table::decode(bytes),
            BuiltinTable::Regions => region_table::decode(bytes),
        }
    }
}

fn parse_header(table: &'static [u8]) -> Option<About> {
    let (header, _) = split(table)?;
    let value = |key: &str| header.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
    Some(About {
        source: value("source")?,
        date: value("date")?,
        build_epoch: value("build-epoch")?.parse().ok()?,
        licence: value("licence")?,
        copyright: value("copyright")?,
        link: value("link-text").zip(value("link-url")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    fn country(places: &Places, address: &str) -> String {
        let place = places.at(address.parse::<IpAddr>().unwrap());
        place.country.map_or_else(|| "-".into(), |country| country.to_string())
    }

    #[test]
    fn it_says_whence_it_comes() {
        let about = BuiltinTable::Countries.about();
        assert!(about.source.contains("registr") && about.copyright.contains("nro.net"));
        assert_eq!(about.licence, "CC BY 4.0");
        assert_eq!(about.date.len(), 10);
    }

    #[test]
    fn it_knows_addresses_of_every_continent() {
        let database = BuiltinTable::Countries.database();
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
            assert_eq!(country(database.places(), address), code, "{address}");
        }
    }

    #[test]
    fn both_tables_cover_nine_tenths_of_what_can_be_routed() {
        for (_, table) in BuiltinTable::ALL {
            let places = table.places();
            // Without 0/8, 10/8, 127/8 and 224/3, which are never routed.
            let routable = |address: u32| ![0, 10, 127].contains(&(address >> 24)) && address >> 29 != 7;
            let sample = (0..1 << 16).map(|n: u32| n << 16 | 1).filter(|address| routable(*address));
            let (mut known, mut all) = (0, 0);
            for address in sample {
                all += 1;
                known += u32::from(places.at(IpAddr::from(address.to_be_bytes())).country.is_some());
            }
            assert!(f64::from(known) / f64::from(all) > 0.9, "{table:?}: {known} of {all}");
        }
    }

    #[test]
    fn the_region_table_fits_its_budget_and_has_an_attribution_link() {
        assert!(BuiltinTable::Regions.size() < 1450 << 10, "with its decoder, it must stay below 1.5 MiB");
        assert!(BuiltinTable::Regions.about().link.is_some_and(|(_, url)| url.starts_with("https://")));
    }

    #[test]
    fn the_region_table_has_subdivisions_in_both_families_and_no_special_purpose_blocks() {
        let places = BuiltinTable::Regions.places();
        let at = |address: &str| *places.at(address.parse().unwrap());
        // Universities, whose addresses do not move.
        for (address, code) in [
            ("128.32.0.9", "US-CA"),
            ("128.59.0.9", "US-NY"),
            ("2607:f140::1", "US-CA"),
            ("142.103.0.9", "CA-BC"),
            ("130.95.0.9", "AU-WA"),
            ("143.107.0.9", "BR-SP"),
        ] {
            assert_eq!(at(address).subdivision.unwrap().to_string(), code, "{address}");
        }
        for address in ["10.1.2.3", "100.64.0.1", "127.0.0.1", "192.0.2.1", "::1", "2001:db8::1", "fd00::1"] {
            assert_eq!(at(address), Default::default(), "{address}");
        }
    }

    #[test]
    fn the_region_table_does_not_count_unallocated_ipv6_space_as_clients() {
        let [countries, regions] = BuiltinTable::ALL.map(|(_, table)| {
            let stretches = table.places().v6;
            let located = stretches.windows(2).filter(|pair| pair[0].place != 0);
            located.map(|pair| pair[1].start - pair[0].start).sum::<u64>()
        });
        assert!(regions < countries + countries / 10, "{regions} /64s, of {countries} that are allocated");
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

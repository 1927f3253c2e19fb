//! Loads a GeoIP database in MaxMind DB format (.mmdb) into memory.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use hashbrown::HashMap;

use super::location::{GeoLocation, Prefix};
use super::location_table::{LocationInterner, LocationRange, LocationTable};
use super::mmdb_file::RandomAccessFile;
use super::mmdb_records::{ValueSection, read_metadata};
use super::mmdb_tree::{SearchTree, TreeLayout};
use super::range_builder::RangeBuilder;
use super::record_table::{encode_record_table, find_record};
use super::subdivisions::SubdivisionNames;
use super::subnet_locations::enclosing_subnet;

/// How many runs of networks with the same record are converted together. Their new records are decoded in one
/// step, and the cache misses of looking up the others overlap.
const BATCH_LEN: usize = 1024;

/// The location of every address according to one database.
///
/// An IPv4-only file has no IPv6 locations. A dual-stack file stores IPv4 at ::/96, but the record of a wider
/// IPv6 network that contains ::/96 does not apply to IPv4.
///
/// The file is decoded completely at load time, which finds every error up front. Its bytes are not retained.
#[derive(Clone, Debug)]
pub struct GeoDatabase {
    name: String,
    info: DatabaseInfo,
    locations: LocationTable,
    /// See [`record_table`](super::record_table). Empty unless a complete file was read.
    record_table: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseInfo {
    /// The database type from the file's metadata, such as `GeoLite2-City`.
    pub kind: String,
    /// Build time, in seconds since the Unix epoch.
    pub build_epoch: u64,
    pub size_bytes: usize,
    /// Number of networks that have a record, over both families.
    pub network_count: u64,
    /// Number of distinct records.
    pub record_count: usize,
    /// Whether the database locates any IPv4 addresses.
    pub has_ipv4: bool,
    /// Whether the database locates any IPv6 addresses.
    pub has_ipv6: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DatabaseError {
    /// The file is corrupt or not a MaxMind database.
    #[display("invalid GeoIP database `{name}`: {cause}")]
    Corrupt { name: String, cause: String },
    /// No record has any of the fields that we read.
    #[display(
        "GeoIP database `{name}` (type `{kind}`) contains no country, subdivision, coordinate or ASN data"
    )]
    NoUsableFields {
        name: String,
        /// The database type from the file's metadata.
        kind: String,
    },
}

impl DatabaseError {
    fn from_io(name: &str, error: &io::Error) -> DatabaseError {
        DatabaseError::Corrupt { name: name.into(), cause: error.to_string() }
    }
}

impl std::error::Error for DatabaseError {}

impl GeoDatabase {
    /// Parses a complete .mmdb file that is in memory. `name` identifies it in messages.
    pub fn parse(name: &str, bytes: Vec<u8>) -> Result<GeoDatabase, DatabaseError> {
        GeoDatabase::read(name, &bytes)
    }

    /// Reads a complete .mmdb file, in one pass over its search tree. Only its data section is held in memory.
    pub fn read(name: &str, file: &dyn RandomAccessFile) -> Result<GeoDatabase, DatabaseError> {
        let read = || -> io::Result<GeoDatabase> {
            let mut reader = DatabaseReader::open(file)?;
            let mut section = ValueSection::read(file, reader.data_range.clone())?;
            let names = SubdivisionNames::new();
            for first in [IpAddr::from([0; 4]), IpAddr::from([0; 16])] {
                let decode = &mut |offsets: &[u32]| section.decode_locations(offsets, &names);
                reader.read_prefix(Prefix::new_masked(first, 0), decode)?;
            }
            drop(section);
            let (database, records) = reader.finish(name);
            let record_table = encode_record_table(records, &database.locations.locations);
            Ok(GeoDatabase { record_table, ..database })
        };
        let database = read().map_err(|error| DatabaseError::from_io(name, &error))?;
        let DatabaseInfo { kind, has_ipv4, has_ipv6, .. } = database.info();
        match has_ipv4 | has_ipv6 {
            true => Ok(database),
            false => Err(DatabaseError::NoUsableFields { name: name.into(), kind: kind.clone() }),
        }
    }

    /// Reads only the metadata and the path to the /24 or /56 of `address`. `record_table` must come from a
    /// complete read of the same file.
    pub fn read_subnet(
        name: &str,
        file: &dyn RandomAccessFile,
        record_table: &dyn RandomAccessFile,
        address: IpAddr,
    ) -> Result<GeoDatabase, DatabaseError> {
        let read = || -> io::Result<GeoDatabase> {
            let mut reader = DatabaseReader::open(file)?;
            reader.read_prefix(enclosing_subnet(address), &mut |offsets| {
                offsets.iter().map(|offset| find_record(record_table, *offset)).collect()
            })?;
            Ok(reader.finish(name).0)
        };
        read().map_err(|error| DatabaseError::from_io(name, &error))
    }

    /// Creates a database from already decoded locations, for a built-in table.
    pub(super) fn from_locations(name: &str, info: DatabaseInfo, locations: LocationTable) -> GeoDatabase {
        GeoDatabase { name: name.into(), info, locations, record_table: Vec::new() }
    }

    /// Returns, for IPv4 and IPv6, whether any address has more than an AS number.
    pub fn located_families(&self) -> [bool; 2] {
        let LocationTable { locations, v4, v6 } = &self.locations;
        let is_located = |id: u32| locations[id as usize].is_located();
        [
            v4.iter().any(|range| is_located(range.location_id)),
            v6.iter().any(|range| is_located(range.location_id)),
        ]
    }

    /// Discards the locations of IPv4 and IPv6, unless they are to be kept.
    pub fn retain_families(mut self, [keeps_v4, keeps_v6]: [bool; 2]) -> GeoDatabase {
        let empty = LocationTable::new_empty();
        if !keeps_v4 {
            self.locations.v4 = empty.v4;
        }
        if !keeps_v6 {
            self.locations.v6 = empty.v6;
        }
        self
    }

    /// Moves out the table that [`GeoDatabase::read_subnet`] needs.
    pub fn take_record_table(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.record_table)
    }

    /// Moves the locations out, after which every address is unknown.
    pub fn take_locations(&mut self) -> LocationTable {
        std::mem::replace(&mut self.locations, LocationTable::new_empty())
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn info(&self) -> &DatabaseInfo {
        &self.info
    }

    pub fn locations(&self) -> &LocationTable {
        &self.locations
    }

    /// Returns the location of `address` and the widest prefix around it that has this location, or `None` if
    /// the location is unknown.
    pub fn lookup(&self, address: IpAddr) -> Option<(GeoLocation, Prefix)> {
        let location = *self.locations.lookup(address);
        (location != GeoLocation::default()).then(|| (location, self.locations.uniform_prefix(address)))
    }
}

/// Returns the locations of the records at some offsets of the data section.
type ResolveRecordsFn<'a> = &'a mut dyn FnMut(&[u32]) -> io::Result<Vec<GeoLocation>>;

/// Converts the networks of a file to address ranges. Resolves each record only once.
struct DatabaseReader<'f> {
    tree: SearchTree<'f>,
    /// The position of the data section in the file.
    data_range: Range<u64>,
    /// The location ID of each resolved record, by its offset.
    location_ids: HashMap<u32, u32>,
    interner: LocationInterner,
    /// The ranges so far. Their locations are in `interner`.
    table: LocationTable,
    info: DatabaseInfo,
}

impl<'f> DatabaseReader<'f> {
    fn open(file: &'f dyn RandomAccessFile) -> io::Result<DatabaseReader<'f>> {
        let (metadata, data_end) = read_metadata(file)?;
        let layout = TreeLayout::from_metadata(&metadata)?;
        Ok(DatabaseReader {
            tree: SearchTree::new(file, layout, data_end)?,
            data_range: layout.data_start()..data_end,
            location_ids: HashMap::default(),
            interner: LocationInterner::default(),
            table: LocationTable::new_empty(),
            info: DatabaseInfo {
                kind: metadata.database_type,
                build_epoch: metadata.build_epoch,
                size_bytes: file.size_bytes() as usize,
                network_count: 0,
                record_count: 0,
                has_ipv4: false,
                has_ipv6: false,
            },
        })
    }

    /// Reads the networks that overlap `prefix`. The other addresses of its family are unknown.
    fn read_prefix(&mut self, prefix: Prefix, resolve: ResolveRecordsFn<'_>) -> io::Result<()> {
        match prefix.address() {
            IpAddr::V4(_) => {
                self.table.v4 = self.read_ranges(prefix, RangeBuilder::new_v4(), resolve)?.into()
            }
            IpAddr::V6(_) => {
                self.table.v6 = self.read_ranges(prefix, RangeBuilder::new_v6(), resolve)?.into()
            }
        }
        Ok(())
    }

    fn read_ranges<A: TryFrom<u128>>(
        &mut self,
        prefix: Prefix,
        mut builder: RangeBuilder<A>,
        resolve: ResolveRecordsFn<'_>,
    ) -> io::Result<Vec<LocationRange<A>>> {
        let DatabaseReader { tree, location_ids, interner, info, .. } = self;
        let has_locations = if prefix.address().is_ipv4() { &mut info.has_ipv4 } else { &mut info.has_ipv6 };

        let mut run_start = 0;
        let mut run_id = 0;
        let mut convert_runs = |runs: &mut Vec<(u128, Option<u32>)>| -> io::Result<()> {
            let offsets = runs.iter().filter_map(|run| run.1);
            let mut new: Vec<u32> = offsets.filter(|offset| !location_ids.contains_key(offset)).collect();
            new.sort_unstable();
            new.dedup();
            let ids = resolve(&new)?.into_iter().map(|location| interner.intern(location));
            location_ids.extend(new.into_iter().zip(ids));

            for (first, offset) in runs.drain(..) {
                if first > 0 {
                    builder.assign_range(run_start, first - 1, run_id);
                }
                run_start = first;
                run_id = offset.map_or(0, |offset| location_ids[&offset]);
                *has_locations |= run_id != 0;
            }
            Ok(())
        };

        let mut runs = Vec::with_capacity(BATCH_LEN);
        let mut last_offset = None;
        tree.walk(prefix, |first, offset| {
            info.network_count += u64::from(offset.is_some());
            if offset != last_offset {
                runs.push((first, offset));
                last_offset = offset;
            }
            if runs.len() == BATCH_LEN { convert_runs(&mut runs) } else { Ok(()) }
        })?;

        convert_runs(&mut runs)?;
        builder.assign_range(run_start, u128::MAX, run_id);
        Ok(builder.finish())
    }

    /// Returns the database, and the offset and location ID of each record.
    fn finish(self, name: &str) -> (GeoDatabase, Vec<(u32, u32)>) {
        let info = DatabaseInfo { record_count: self.location_ids.len(), ..self.info };
        let table = LocationTable { locations: self.interner.locations, ..self.table };
        (GeoDatabase::from_locations(name, info, table), self.location_ids.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::geo::location::{Continent, Country, GeoPoint, Subdivision};
    use crate::topology::geo::test_databases::build_mmdb;
    use maxminddb_writer::metadata::IpVersion;
    use serde::Serialize;

    fn build_database(version: IpVersion, networks: &[(&str, serde_json::Value)]) -> GeoDatabase {
        GeoDatabase::parse("test.mmdb", build_mmdb(version, networks)).unwrap()
    }

    fn lookup(database: &GeoDatabase, address: &str) -> Option<(GeoLocation, String)> {
        let (location, prefix) = database.lookup(address.parse().unwrap())?;
        Some((location, prefix.to_string()))
    }

    fn sao_paulo() -> GeoLocation {
        GeoLocation {
            continent: Some(Continent::SouthAmerica),
            country: Country::parse("BR"),
            subdivision: Subdivision::parse("BR-SP"),
            point: GeoPoint::new(-23.5, -46.625),
            asn: Some(64500),
            ..GeoLocation::default()
        }
    }

    #[test]
    fn every_schema_yields_the_same_location() {
        let schemas = [
            // GeoIP2 Enterprise; City and IP2Location lack the traits.
            serde_json::json!({
                "continent": {"code": "SA", "names": {"en": "South America"}},
                "country": {"iso_code": "BR", "names": {"en": "Brazil"}},
                "subdivisions": [{"iso_code": "SP", "names": {"en": "Bahia"}}, {"iso_code": "X"}],
                "location": {"latitude": -23.5, "longitude": -46.625, "time_zone": "America/Sao_Paulo"},
                "traits": {"autonomous_system_number": 64500},
            }),
            // IPinfo.
            serde_json::json!({
                "continent": "South America", "continent_code": "SA", "country": "Brazil", "country_code": "BR",
                "region": "São Paulo", "lat": "-23.5", "lng": "-46.625", "asn": "AS64500", "as_name": "Example",
            }),
            // Older IPinfo: the country code is in `country`.
            serde_json::json!({
                "continent": "SA", "country": "BR", "region_code": "SP", "latitude": -23.5, "longitude": -46.625, "asn": "64500",
            }),
            // IPinfo's extended database.
            serde_json::json!({
                "continent": "SA", "country": "BR", "region": "SP", "region_name": "Unlisted Spelling", "city": "Campinas",
                "latitude": "-23.5", "longitude": "-46.625", "asn": "AS64500",
            }),
            // DB-IP City Lite, which has no codes for subdivisions.
            serde_json::json!({
                "continent": {"code": "SA"}, "country": {"iso_code": "BR", "names": {"en": "Brazil"}},
                "city": {"names": {"en": "Rio de Janeiro"}}, "subdivisions": [{"names": {"de": "Bahia", "en": "Sao Paulo"}}],
                "location": {"latitude": -23.5, "longitude": -46.625}, "asn": 64500,
            }),
            // ip-location-db.
            serde_json::json!({
                "continent_code": "SA", "country_code": "BR", "state1": "Sao Paulo", "state2": "", "city": "Campinas",
                "latitude": -23.5, "longitude": -46.625, "autonomous_system_number": 64500,
            }),
        ];
        for schema in schemas {
            let database = build_database(IpVersion::V4, &[("192.0.2.0/24", schema.clone())]);
            assert_eq!(
                lookup(&database, "192.0.2.9"),
                Some((sao_paulo(), "192.0.2.0/24".into())),
                "{schema}"
            );
            assert_eq!(lookup(&database, "192.0.3.9"), None);
        }
    }

    #[test]
    fn reads_single_precision_coordinates() {
        #[derive(Serialize)]
        struct FlatRecord {
            latitude: f32,
            longitude: f32,
        }
        let bytes =
            build_mmdb(IpVersion::V4, &[("192.0.2.0/24", FlatRecord { latitude: 1.5, longitude: 103.75 })]);
        let database = GeoDatabase::parse("test.mmdb", bytes).unwrap();
        assert_eq!(lookup(&database, "192.0.2.1").unwrap().0.point, GeoPoint::new(1.5, 103.75));
    }

    #[test]
    fn placeholder_and_invalid_values_count_as_unknown() {
        let records = [
            serde_json::json!({"country_code": "-", "latitude": 0.0, "longitude": 0.0, "asn": ""}),
            serde_json::json!({"country": {"iso_code": "ZZ"}, "location": {"latitude": 91.0, "longitude": 0.0}}),
            serde_json::json!({"country": 7, "asn": "AS0", "latitude": "north", "subdivisions": [], "location": [1, 2]}),
            serde_json::json!({"country": [[["DE"]]], "continent": true, "asn": 4294967296_u64}),
            serde_json::json!({"latitude": 10.0}),
        ];
        for record in records {
            let bytes = build_mmdb(IpVersion::V4, &[("192.0.2.0/24", record.clone())]);
            let expected = DatabaseError::NoUsableFields { name: "x".into(), kind: "Test".into() };
            assert_eq!(GeoDatabase::parse("x", bytes).map(|_| ()), Err(expected), "{record}");
        }
    }

    #[test]
    fn both_families_are_read_from_one_file() {
        let country = |code: &str| serde_json::json!({"country_code": code});
        let networks = [
            ("192.0.2.0/24", country("FR")),
            ("198.51.100.128/25", country("JP")),
            ("2001:db8::/32", country("BR")),
        ];
        let database = build_database(IpVersion::V6, &networks);
        let code = |address: &str| {
            lookup(&database, address)
                .map(|(location, prefix)| (location.country.unwrap().to_string(), prefix))
        };
        assert_eq!(code("192.0.2.1"), Some(("FR".into(), "192.0.2.0/24".into())));
        assert_eq!(code("198.51.100.200"), Some(("JP".into(), "198.51.100.128/25".into())));
        assert_eq!(code("198.51.100.1"), None);
        assert_eq!(code("2001:db8::1"), Some(("BR".into(), "2001:db8::/32".into())));
        assert_eq!(code("::c000:201"), None, "an IPv4-compatible IPv6 address does not match IPv4 data");
        let info = database.info();
        assert!(info.has_ipv4 && info.has_ipv6);
        assert_eq!((info.network_count, info.record_count), (3, 3));
    }

    #[test]
    fn single_family_file_has_no_data_for_the_other_family() {
        let country = serde_json::json!({"country_code": "FR"});
        let v4 = build_database(IpVersion::V4, &[("0.0.0.0/0", country.clone())]);
        assert!(v4.info().has_ipv4 && !v4.info().has_ipv6);
        assert_eq!(lookup(&v4, "2001:db8::1"), None);
        assert_eq!(lookup(&v4, "255.255.255.255").unwrap().1, "0.0.0.0/0");
        // Neither network contains ::/96, where a dual-stack file stores IPv4.
        let v6 = build_database(IpVersion::V6, &[("2000::/3", country.clone()), ("8000::/1", country)]);
        assert!(!v6.info().has_ipv4 && v6.info().has_ipv6);
        assert_eq!(lookup(&v6, "192.0.2.1"), None);
        assert_eq!(lookup(&v6, "ffff::1").unwrap().1, "8000::/1");
    }

    #[test]
    fn slash_64_gets_its_majority_location() {
        let country = |code: &str| serde_json::json!({"country_code": code});
        let networks = [
            ("2001:db8::/66", country("FR")),
            ("2001:db8:0:0:4000::/66", country("JP")),
            ("2001:db8:0:0:8000::/65", country("JP")),
            ("2001:db8:0:1::/65", country("FR")),
            ("2001:db8:0:2::7/128", country("FR")),
        ];
        let database = build_database(IpVersion::V6, &networks);
        let code = |address: &str| {
            lookup(&database, address).map(|(location, _)| location.country.unwrap().to_string())
        };
        assert_eq!(code("2001:db8::1").as_deref(), Some("JP"));
        assert_eq!(code("2001:db8:0:1:ffff::").as_deref(), Some("FR"), "a known location wins a tie");
        assert_eq!(code("2001:db8:0:2::7"), None);
    }

    #[test]
    fn rejects_tree_with_exponential_node_sharing_quickly() {
        // Both records of every node lead to the next node: 2^128 networks with one record.
        let nodes: u32 = 128;
        let mut bytes = Vec::new();
        for node in 1..=nodes {
            let record = if node == nodes { nodes + 16 } else { node };
            bytes.extend([record, record].iter().flat_map(|record| record.to_be_bytes()[1..].to_vec()));
        }
        let donor = build_mmdb(IpVersion::V6, &[("::/0", serde_json::json!({"country_code": "FR"}))]);
        let marker = donor.windows(14).position(|window| window == b"\xab\xcd\xefMaxMind.com").unwrap();
        bytes.extend(&donor[6..marker]);
        let mut metadata = donor[marker..].to_vec();
        let key = metadata.windows(10).position(|window| window == b"node_count").unwrap();
        // The count is a 32-bit integer, encoded in as few bytes as possible.
        assert_eq!(metadata[key + 10..key + 12], [0xc1, 1]);
        metadata[key + 11] = nodes as u8;
        bytes.extend(metadata);
        let error = GeoDatabase::parse("shared.mmdb", bytes).unwrap_err();
        assert!(error.to_string().contains("too many networks for its size"), "{error}");
    }
}

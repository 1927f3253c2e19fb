//! Loads a GeoIP database in MaxMind DB format (.mmdb) into memory.

use std::fmt;
use std::net::IpAddr;

use maxminddb::{MaxMindDbError, Reader};

use super::location::{GeoLocation, Prefix};
use super::location_table::{LocationInterner, LocationRange, LocationTable, push_range};
use super::mmdb_tree::{self, SearchTree, TreeLeaf, TreeWalk};
use super::range_builder::majority_location;
use super::record::GeoRecord;
use super::subdivisions::SubdivisionNames;
use crate::base::parallel::join;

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
}

/// Metadata and statistics of a GeoIP database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseInfo {
    /// The database type from the file's metadata, such as `GeoLite2-City`.
    pub kind: String,
    /// Build time, in seconds since the Unix epoch.
    pub build_epoch: u64,
    /// The file size.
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

/// Why a file cannot be used as a GeoIP database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseError {
    /// The file is corrupt or not a MaxMind database.
    Corrupt {
        /// The file name.
        name: String,
        /// What is wrong with the file.
        cause: String,
    },
    /// No record has any of the fields that we read.
    NoUsableFields {
        /// The file name.
        name: String,
        /// The database type from the file's metadata.
        kind: String,
    },
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DatabaseError::Corrupt { name, cause } => {
                write!(f, "invalid GeoIP database `{name}`: {cause}")
            }
            DatabaseError::NoUsableFields { name, kind } => write!(
                f,
                "GeoIP database `{name}` (type `{kind}`) contains no country, subdivision, coordinate or \
                 ASN data"
            ),
        }
    }
}

impl std::error::Error for DatabaseError {}

impl GeoDatabase {
    /// Parses a complete .mmdb file. `name` identifies it in messages.
    pub fn parse(name: &str, bytes: Vec<u8>) -> Result<GeoDatabase, DatabaseError> {
        let database = GeoDatabase::from_walk(name, &bytes, |tree| {
            let (v4, v6) = join(|| tree.walk_v4(), || tree.walk_v6());
            Ok([v4?, v6?])
        })?;
        let DatabaseInfo { kind, has_ipv4, has_ipv6, .. } = database.info();
        match has_ipv4 | has_ipv6 {
            true => Ok(database),
            false => Err(DatabaseError::NoUsableFields { name: name.into(), kind: kind.clone() }),
        }
    }

    /// Parses only the data for the /24 or /56 of `address`. Follows a single path of the search tree,
    /// whereas [`GeoDatabase::parse`] walks all of it.
    pub fn parse_subnet(address: IpAddr, name: &str, bytes: &[u8]) -> Result<GeoDatabase, DatabaseError> {
        GeoDatabase::from_walk(name, bytes, |tree| {
            let (subnet, other) = (tree.walk_subnet(address)?, TreeWalk::new_empty());
            Ok(if address.is_ipv4() { [subnet, other] } else { [other, subnet] })
        })
    }

    /// Builds a database from the parts of the .mmdb file `bytes` that `walk` visits. `walk` traverses the
    /// file's search tree and returns the IPv4 and the IPv6 result. `name` identifies the file in messages.
    fn from_walk(
        name: &str,
        bytes: &[u8],
        walk: impl FnOnce(&SearchTree<'_>) -> Result<[TreeWalk; 2], mmdb_tree::SearchTreeError>,
    ) -> Result<GeoDatabase, DatabaseError> {
        let reader_error =
            |error: MaxMindDbError| DatabaseError::Corrupt { name: name.into(), cause: error.to_string() };
        let reader = Reader::from_source(bytes).map_err(reader_error)?;
        let metadata = reader.metadata();
        let (node_count, record_bits) = (metadata.node_count, metadata.record_size);
        let tree_error = |error: mmdb_tree::SearchTreeError| DatabaseError::Corrupt {
            name: name.into(),
            cause: error.to_string(),
        };
        let tree =
            SearchTree::new(bytes, node_count, record_bits, metadata.ip_version == 6).map_err(tree_error)?;
        let [v4, v6] = walk(&tree).map_err(tree_error)?;

        let record_index = RecordIndex::new([&v4, &v6]);
        let locations = decode_records(&reader, &record_index.addresses).map_err(reader_error)?;
        let mut interner = LocationInterner::with_capacity(locations.len() + 1);
        let ids: Vec<u32> = locations.into_iter().map(|location| interner.intern(location)).collect();
        let id = |leaf: TreeLeaf| match leaf {
            TreeLeaf::Record(offset) => ids[record_index.index_at_offset(offset)],
            TreeLeaf::Empty | TreeLeaf::Split(_) => 0,
        };
        let location_id = |walk: &TreeWalk, leaf: TreeLeaf| match leaf {
            TreeLeaf::Split(index) => {
                let parts = walk.split_units[index as usize].iter();
                majority_location(&parts.map(|&(leaf, addresses)| (id(leaf), addresses)).collect::<Vec<_>>())
            }
            leaf => id(leaf),
        };
        let build_v4 = || build_ranges(&v4, location_id, |key| (key >> 32) as u32);
        let (ranges_v4, ranges_v6) = join(build_v4, || build_ranges(&v6, location_id, |key| key));
        let has_locations =
            |walk: &TreeWalk| walk.records.iter().any(|record| id(TreeLeaf::Record(record.0)) != 0);
        let (has_ipv4, has_ipv6) = (has_locations(&v4), has_locations(&v6));
        let kind = metadata.database_type.clone();
        let (size_bytes, record_count, network_count) =
            (bytes.len(), ids.len(), v4.network_count + v6.network_count);
        let info = DatabaseInfo {
            kind,
            build_epoch: metadata.build_epoch,
            size_bytes,
            network_count,
            record_count,
            has_ipv4,
            has_ipv6,
        };
        let locations =
            LocationTable { locations: interner.locations, v4: ranges_v4.into(), v6: ranges_v6.into() };
        Ok(GeoDatabase { name: name.into(), info, locations })
    }

    /// Creates a database from already decoded locations, for a built-in table.
    pub(super) fn from_locations(name: &str, info: DatabaseInfo, locations: LocationTable) -> GeoDatabase {
        GeoDatabase { name: name.into(), info, locations }
    }

    /// Discards all data outside the /24 or /56 of `address`.
    pub fn restrict_to_subnet(self, address: IpAddr) -> GeoDatabase {
        GeoDatabase { locations: self.locations.extract_subnet(address), ..self }
    }

    /// Returns the name that identifies the database in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the database's metadata and statistics.
    pub fn info(&self) -> &DatabaseInfo {
        &self.info
    }

    /// Returns the location of every address.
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

/// Converts the networks found by a walk of an .mmdb search tree to the address ranges of one family, each
/// with a location ID. `location_id` resolves a leaf of the tree, and `start` converts the leading 64 bits of
/// an address to the family's address type.
fn build_ranges<A>(
    walk: &TreeWalk,
    location_id: impl Fn(&TreeWalk, TreeLeaf) -> u32,
    start: impl Fn(u64) -> A,
) -> Vec<LocationRange<A>> {
    let mut ranges = Vec::with_capacity(walk.runs.len());
    for &(key, leaf) in &walk.runs {
        push_range(&mut ranges, start(key), location_id(walk, leaf));
    }
    ranges.shrink_to_fit();
    ranges
}

/// Decodes the data records of an .mmdb file into locations, in parallel. Each entry of `records` is an IP
/// address whose lookup leads to one record.
fn decode_records(reader: &Reader<&[u8]>, records: &[IpAddr]) -> Result<Vec<GeoLocation>, MaxMindDbError> {
    let names = SubdivisionNames::new();
    let decode_one = |&address: &IpAddr| -> Result<GeoLocation, MaxMindDbError> {
        let record: Option<GeoRecord> = reader.lookup(address)?.decode()?;
        Ok(record.unwrap_or_default().to_location(&names))
    };
    let decode_all = |records: &[IpAddr]| records.iter().map(decode_one).collect::<Result<Vec<_>, _>>();
    let (first, second) = records.split_at(records.len() / 2);
    let (first, second) = join(|| decode_all(first), || decode_all(second));
    let mut first = first?;
    first.extend(second?);
    Ok(first)
}

/// Maps record offsets to consecutive indexes, in offset order.
///
/// Uses bitmap rank instead of hashing because every network needs a lookup: real files have 15 million
/// networks that share half a million records.
struct RecordIndex {
    /// One bit per offset of the data section, set if a record starts there.
    bitmap: Vec<u64>,
    /// Number of records that start before each word of the bitmap.
    ranks: Vec<u32>,
    /// For each record, an address that resolves to it.
    addresses: Vec<IpAddr>,
}

impl RecordIndex {
    /// Numbers the distinct .mmdb data records that the IPv4 and IPv6 search tree walks found, in file order,
    /// and keeps for each an IP address that leads to it.
    fn new(walks: [&TreeWalk; 2]) -> RecordIndex {
        let records = || walks.iter().flat_map(|walk| &walk.records);
        let last = records().map(|record| record.0).max().unwrap_or(0);
        let mut bitmap = vec![0_u64; last as usize / 64 + 1];
        for (offset, _) in records() {
            bitmap[*offset as usize / 64] |= 1 << (offset % 64);
        }
        let mut ranks = Vec::with_capacity(bitmap.len());
        let mut sum = 0;
        for word in &bitmap {
            ranks.push(sum);
            sum += word.count_ones();
        }
        let addresses = vec![IpAddr::from([0; 4]); sum as usize];
        let mut record_index = RecordIndex { bitmap, ranks, addresses };
        for (offset, address) in records() {
            let index = record_index.index_at_offset(*offset);
            record_index.addresses[index] = *address;
        }
        record_index
    }

    /// Returns the sequence number, in file order, of the .mmdb data record at byte `offset` of the data
    /// section. `offset` must be the start of an indexed record.
    #[inline]
    fn index_at_offset(&self, offset: u32) -> usize {
        let (word, bit) = (offset as usize / 64, offset % 64);
        let lower_bits = self.bitmap[word] & ((1 << bit) - 1);
        (self.ranks[word] + lower_bits.count_ones()) as usize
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
        }
    }

    #[test]
    fn every_schema_yields_the_same_location() {
        let schemas = [
            // GeoIP2 Enterprise; City, DB-IP and IP2Location lack the traits.
            serde_json::json!({
                "continent": {"code": "SA", "names": {"en": "South America"}},
                "country": {"iso_code": "BR", "names": {"en": "Brazil"}},
                "subdivisions": [{"iso_code": "SP"}, {"iso_code": "X"}],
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

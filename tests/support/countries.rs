//! Builds a small GeoIP country database, which loads ten times faster than the built-in table of all
//! countries.

use std::net::Ipv4Addr;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use maxminddb_writer::Database;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;

/// The file name of the database in test configurations.
pub const DATABASE_FILE: &str = "countries.mmdb";

/// Real networks with their actual countries, for tests of configurations that mention them.
const REAL_NETWORKS: [([u8; 4], u8, &str); 15] = [
    ([1, 0, 16, 0], 24, "JP"),
    ([1, 128, 0, 0], 16, "AU"),
    ([2, 136, 0, 0], 16, "ES"),
    ([5, 149, 176, 0], 24, "FR"),
    ([5, 160, 0, 0], 16, "IR"),
    ([8, 8, 8, 0], 24, "US"),
    ([14, 160, 0, 0], 16, "VN"),
    ([49, 32, 0, 0], 16, "IN"),
    ([78, 160, 0, 0], 16, "TR"),
    ([81, 2, 69, 0], 24, "GB"),
    ([91, 0, 0, 0], 8, "DE"),
    ([175, 139, 0, 0], 16, "MY"),
    ([177, 32, 0, 0], 16, "BR"),
    ([196, 25, 0, 0], 16, "ZA"),
    ([196, 216, 2, 0], 24, "ZA"),
];

/// Builds the database in MMDB format. Each of 13 countries gets a /12: 11.0.0.0/12 is Singapore, and
/// 11.64.0.0/12 is Germany. The build time is now, to avoid warnings about an outdated database.
pub fn build_database() -> Vec<u8> {
    let countries = ["SG", "ID", "TH", "VN", "DE", "FR", "GB", "US", "BR", "JP", "AU", "ZA", "IN"];
    let synthetic = (0..).zip(countries).map(|(number, code)| ([11, number << 4, 0, 0], 12, code));
    build_from_networks(synthetic.chain(REAL_NETWORKS))
}

/// Builds a database that locates no client, but still replaces the built-in country table.
pub fn build_nowhere_database() -> Vec<u8> {
    let antarctica = json!({ "continent": { "code": "AN" } });
    build_from_records([([240, 0, 0, 0], 24, antarctica)])
}

pub fn build_from_networks(networks: impl IntoIterator<Item = ([u8; 4], u8, &'static str)>) -> Vec<u8> {
    let country = |code| json!({ "country": { "iso_code": code } });
    build_from_records(
        networks.into_iter().map(|(address, prefix_len, code)| (address, prefix_len, country(code))),
    )
}

/// Recent, so that no database is reported as outdated, and fixed, so that the same records always give the same file.
static BUILD_EPOCH: LazyLock<u64> =
    LazyLock::new(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs());

fn build_from_records(networks: impl IntoIterator<Item = ([u8; 4], u8, serde_json::Value)>) -> Vec<u8> {
    let mut database = Database::default();
    database.metadata.binary_format_major_version = 2;
    database.metadata.database_type = "Test".into();
    database.metadata.ip_version = maxminddb_writer::metadata::IpVersion::V6;
    database.metadata.build_epoch = *BUILD_EPOCH;
    for (address, prefix_len, record) in networks {
        let record = database.insert_value(record).unwrap();
        let address = Ipv4Addr::from(address).to_ipv6_compatible();
        database.insert_node(IpAddrWithMask::new(address.into(), 96 + prefix_len), record);
    }

    // Without an IPv6 network, the built-in country table would locate that family.
    let record = database.insert_value(json!({ "continent": { "code": "AN" } })).unwrap();
    database.insert_node("2001:db8:ffff:ffff::/64".parse::<IpAddrWithMask>().unwrap(), record);
    database.write_to(Vec::new()).unwrap()
}

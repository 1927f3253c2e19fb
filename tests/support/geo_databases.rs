//! GeoIP databases with invented records in the vendors' layouts, for the tests and the fuzzer.
//!
//! The encoder follows the MaxMind DB File Format Specification 2.0. `maxminddb_writer` cannot produce what real
//! files have: pointers to repeated values, aliases of the IPv4 subtree, and 28-bit records in a small tree.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};

const BUILD_EPOCH: u64 = 1_770_000_000;
/// IPv4-mapped addresses, Teredo and 6to4.
const IPV4_ALIASES: [&str; 3] = ["::ffff:0:0/96", "2001::/32", "2002::/16"];
const SEPARATOR: [u8; 16] = [0; 16];

/// Builds the file with this name, if it is one of the test databases.
pub fn build_file(name: &str) -> Option<Vec<u8>> {
    let database = match name {
        "test-city.mmdb" => city(),
        "test-country.mmdb" => country(),
        "test-asn.mmdb" => asn(),
        _ => return None,
    };
    Some(database.encode())
}

pub fn city() -> TestDatabase {
    let country_center = json!({
        "country": { "iso_code": "CZ" },
        "registered_country": { "iso_code": "CZ" },
        "location": { "latitude": 49.5, "longitude": 15.5, "accuracy_radius": 500 },
    });
    let networks = [
        ("31.2.7.8/29", city_record("GB", "ENG", 52.5, -1.5)),
        ("31.160.20.0/25", city_record("SE", "M", 55.75, 13.25)),
        ("31.160.20.128/26", city_record("SE", "M", 55.75, 13.25)),
        ("2a0f:100::/32", country_center),
    ];
    TestDatabase::new("Test-City", &networks)
}

pub fn country() -> TestDatabase {
    let networks = [
        ("31.2.0.0/16", country_record("EU", "GB")),
        ("131.7.0.0/16", country_record("NA", "US")),
        ("2a0f:100::/32", country_record("EU", "CZ")),
    ];
    TestDatabase::new("Test-Country", &networks)
}

pub fn asn() -> TestDatabase {
    TestDatabase::new(
        "Test-ASN",
        &[("1.128.0.0/11", asn_record(64496)), ("2a0f:100::/32", asn_record(65540))],
    )
}

pub fn enterprise() -> TestDatabase {
    let mut record = city_record("GB", "ENG", 52.5, -1.5);
    record["country"]["confidence"] = json!(90);
    record["traits"] = asn_record(64497);
    record["traits"]["is_anycast"] = json!(true);
    TestDatabase::new("Test-Enterprise", &[("31.2.0.0/16", record.clone()), ("2a0f:100::/32", record)])
}

fn country_record(continent: &str, code: &str) -> Value {
    let country = json!({ "iso_code": code, "geoname_id": 1, "names": { "en": "Example", "zh-CN": "示例" } });
    json!({ "continent": { "code": continent }, "country": country, "registered_country": country })
}

fn city_record(country: &str, subdivision: &str, latitude: f64, longitude: f64) -> Value {
    let mut record = country_record("EU", country);
    record["city"] = json!({ "names": { "en": "Exampleton" } });
    record["subdivisions"] = json!([{ "iso_code": subdivision }, { "iso_code": "XX" }]);
    record["location"] = json!({ "latitude": latitude, "longitude": longitude, "accuracy_radius": 20 });
    record
}

fn asn_record(number: u32) -> Value {
    json!({ "autonomous_system_number": number, "autonomous_system_organization": "Example" })
}

/// The sections of a dual-stack database, which a test can damage before it encodes them.
pub struct TestDatabase {
    pub nodes: Vec<[TreeRecord; 2]>,
    pub data: Vec<u8>,
    /// The encoded value of each key.
    pub metadata: BTreeMap<&'static str, Vec<u8>>,
    /// The position in `data` of each value, by its JSON text.
    offsets: BTreeMap<String, usize>,
}

#[derive(Clone, Copy)]
pub enum TreeRecord {
    Empty,
    Node(usize),
    /// An offset into the data section.
    Data(usize),
}

#[derive(Clone, Copy)]
pub enum DataType {
    Text = 2,
    Double = 3,
    Uint16 = 5,
    Uint32 = 6,
    Map = 7,
    Uint64 = 9,
    Array = 11,
    Boolean = 14,
}

impl TestDatabase {
    /// The networks must not overlap.
    pub fn new(kind: &str, networks: &[(&str, Value)]) -> TestDatabase {
        let mut database = TestDatabase {
            nodes: vec![[TreeRecord::Empty; 2]],
            data: Vec::new(),
            metadata: BTreeMap::new(),
            offsets: BTreeMap::new(),
        };
        for (network, record) in networks {
            let offset = database.append_value(record);
            *database.tree_record(network) = TreeRecord::Data(offset);
        }

        let ipv4_root = *database.tree_record("::/96");
        for alias in IPV4_ALIASES {
            *database.tree_record(alias) = ipv4_root;
        }

        database.metadata = BTreeMap::from([
            ("binary_format_major_version", encode_field(DataType::Uint16, &[2])),
            ("binary_format_minor_version", encode_field(DataType::Uint16, &[])),
            ("build_epoch", encode_field(DataType::Uint64, &BUILD_EPOCH.to_be_bytes())),
            ("database_type", encode_text(kind)),
            ("description", encode_control(DataType::Map, 0)),
            ("ip_version", encode_field(DataType::Uint16, &[6])),
            ("languages", encode_control(DataType::Array, 0)),
            ("node_count", encode_u32(database.nodes.len() as u32)),
            ("record_size", encode_field(DataType::Uint16, &[28])),
        ]);
        database
    }

    /// Returns the record for `network`, and adds any missing nodes above it.
    pub fn tree_record(&mut self, network: &str) -> &mut TreeRecord {
        let (address, prefix_len) = network.split_once('/').unwrap();
        let prefix_len: u32 = prefix_len.parse().unwrap();
        let (path, depth) = match address.parse::<IpAddr>().unwrap() {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()), 96 + prefix_len),
            IpAddr::V6(v6) => (v6.to_bits(), prefix_len),
        };
        let bit = |level: u32| ((path >> (127 - level)) & 1) as usize;

        let mut node = 0_usize;
        for level in 0..depth - 1 {
            if let TreeRecord::Node(child) = self.nodes[node][bit(level)] {
                node = child;
            } else {
                let child = self.nodes.len();
                self.nodes.push([TreeRecord::Empty; 2]);
                self.nodes[node][bit(level)] = TreeRecord::Node(child);
                node = child;
            }
        }
        &mut self.nodes[node][bit(depth - 1)]
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut file: Vec<u8> = Vec::new();
        for [left, right] in &self.nodes {
            let left = self.encode_tree_record(*left);
            let right = self.encode_tree_record(*right);
            file.extend(&left[1..]);
            file.push((left[0] << 4) | right[0]);
            file.extend(&right[1..]);
        }

        file.extend(SEPARATOR);
        file.extend(&self.data);

        file.extend(b"\xab\xcd\xefMaxMind.com");
        file.extend(encode_control(DataType::Map, self.metadata.len()));
        for (key, value) in &self.metadata {
            file.extend(encode_text(key));
            file.extend(value);
        }
        file
    }

    fn encode_tree_record(&self, record: TreeRecord) -> [u8; 4] {
        let number = match record {
            TreeRecord::Empty => self.nodes.len(),
            TreeRecord::Node(index) => index,
            TreeRecord::Data(offset) => self.nodes.len() + SEPARATOR.len() + offset,
        };
        (number as u32).to_be_bytes()
    }

    /// Appends `value`, or a pointer if it is a repetition. Returns the offset of its first occurrence.
    fn append_value(&mut self, value: &Value) -> usize {
        let offset = *self.offsets.entry(value.to_string()).or_insert(self.data.len());
        if offset < self.data.len() {
            self.data.extend(encode_pointer(offset));
            return offset;
        }

        match value {
            Value::Null => panic!("the format has no null"),
            Value::Bool(flag) => self.data.extend(encode_control(DataType::Boolean, usize::from(*flag))),
            Value::String(text) => self.data.extend(encode_text(text)),
            Value::Number(number) => self.data.extend(match number.as_u64() {
                Some(integer) => encode_u32(integer as u32),
                None => encode_field(DataType::Double, &number.as_f64().unwrap().to_be_bytes()),
            }),
            Value::Array(items) => {
                self.data.extend(encode_control(DataType::Array, items.len()));
                for item in items {
                    self.append_value(item);
                }
            }
            Value::Object(entries) => {
                self.data.extend(encode_control(DataType::Map, entries.len()));
                for (key, item) in entries {
                    self.append_value(&json!(key));
                    self.append_value(item);
                }
            }
        }
        offset
    }
}

/// Encodes the start of a field. `size` counts bytes, or the entries of a map or an array.
pub fn encode_control(data_type: DataType, size: usize) -> Vec<u8> {
    let (size_bits, excess, excess_len): (u8, usize, usize) = match size {
        0..29 => (size as u8, 0, 0),
        29..285 => (29, size - 29, 1),
        285..65_821 => (30, size - 285, 2),
        _ => (31, size - 65_821, 3),
    };
    let number = data_type as u8;
    let mut bytes = if number <= 7 { vec![(number << 5) | size_bits] } else { vec![size_bits, number - 7] };
    bytes.extend(&(excess as u32).to_be_bytes()[4 - excess_len..]);
    bytes
}

pub fn encode_field(data_type: DataType, payload: &[u8]) -> Vec<u8> {
    [encode_control(data_type, payload.len()), payload.to_vec()].concat()
}

pub fn encode_text(text: &str) -> Vec<u8> {
    encode_field(DataType::Text, text.as_bytes())
}

pub fn encode_u32(number: u32) -> Vec<u8> {
    encode_field(DataType::Uint32, &number.to_be_bytes())
}

/// Uses the 11-bit form if `offset` fits, and the 32-bit form otherwise.
pub fn encode_pointer(offset: usize) -> Vec<u8> {
    match (offset as u32).to_be_bytes() {
        [0, 0, high @ 0..8, low] => vec![0x20 | high, low],
        [a, b, c, d] => vec![0x38, a, b, c, d],
    }
}

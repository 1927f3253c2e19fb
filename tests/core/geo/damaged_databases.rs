//! Damages each section of a valid GeoIP database. The reader must reject the file, and name it.

use proptest::prelude::*;
use steerdns_core::topology::geo::database::{DatabaseError, GeoDatabase};

use crate::support::geo_databases::DataType::{Array, Double, Map, Text, Uint16, Uint32, Uint64};
use crate::support::geo_databases::{
    TreeRecord, city, encode_control, encode_field, encode_pointer, encode_text, encode_u32,
};

/// A network of the City database.
const NETWORK: &str = "31.2.7.8/29";
/// Far more bytes or entries than the database has.
const OVERSIZED: usize = 10_000_000;
/// Enough levels to overflow the stack of a decoder that has no limit.
const DEEP_NESTING: usize = 30_000;

/// `cause` is a part of the message, which shows that the intended check has rejected the file.
#[track_caller]
fn assert_rejected(file: Vec<u8>, cause: &str) {
    let error = GeoDatabase::parse("damaged.mmdb", file).expect_err(cause);
    let message = error.to_string();
    assert!(matches!(error, DatabaseError::Corrupt { .. }), "{message}");
    assert!(message.contains("`damaged.mmdb`") && message.contains(cause), "{message}");
}

fn with_metadata(key: &'static str, value: Vec<u8>) -> Vec<u8> {
    let mut database = city();
    database.metadata.insert(key, value);
    database.encode()
}

fn with_tree_record(record: TreeRecord) -> Vec<u8> {
    let mut database = city();
    *database.tree_record(NETWORK) = record;
    database.encode()
}

/// Appends `record` to the data section, as the record of [`NETWORK`].
fn with_record(record: Vec<u8>) -> Vec<u8> {
    let mut database = city();
    let offset = database.data.len();
    *database.tree_record(NETWORK) = TreeRecord::Data(offset);
    database.data.extend(record);
    database.encode()
}

fn with_field(key: &str, value: Vec<u8>) -> Vec<u8> {
    with_record([encode_control(Map, 1), encode_text(key), value].concat())
}

#[test]
fn harmless_edits_are_accepted() {
    for file in [
        with_metadata("database_type", encode_text("Other")),
        with_tree_record(TreeRecord::Empty),
        with_record(encode_pointer(0)),
        with_field("country", encode_text("DE")),
    ] {
        GeoDatabase::parse("edited.mmdb", file).unwrap();
    }
}

#[test]
fn a_file_truncated_anywhere_is_rejected() {
    let file = city().encode();
    for len in 0..file.len() {
        assert_rejected(file[..len].to_vec(), "metadata");
    }
}

#[test]
fn a_truncated_data_section_is_rejected() {
    let mut database = city();
    database.data.pop();
    assert_rejected(database.encode(), "cannot decode the record");

    database.data.clear();
    assert_rejected(database.encode(), "outside the data section");
}

#[test]
fn a_wrong_node_count_is_rejected() {
    let count = city().nodes.len() as u32;
    assert_rejected(with_metadata("node_count", encode_u32(0)), "node count");
    assert_rejected(with_metadata("node_count", encode_u32(count - 1)), "outside the data section");
    assert_rejected(with_metadata("node_count", encode_u32(count + 1)), "search tree");
    assert_rejected(with_metadata("node_count", encode_u32(u32::MAX)), "past the end of the file");
}

#[test]
fn invalid_metadata_is_rejected() {
    for (key, value, cause) in [
        ("binary_format_major_version", encode_field(Uint16, &[3]), "format version"),
        ("ip_version", encode_field(Uint16, &[5]), "IP version"),
        ("record_size", encode_field(Uint16, &[30]), "record size"),
        ("build_epoch", encode_field(Uint64, &[0xff; 8]), "build time"),
        ("node_count", encode_text("many"), "cannot decode the metadata"),
    ] {
        assert_rejected(with_metadata(key, value), cause);
    }

    let mut database = city();
    database.metadata.remove("node_count");
    assert_rejected(database.encode(), "cannot decode the metadata");
}

#[test]
fn pointers_out_of_their_section_are_rejected() {
    let into_separator = TreeRecord::Node(city().nodes.len() + 1);
    let past_the_data = TreeRecord::Data(city().data.len());
    assert_rejected(with_tree_record(into_separator), "outside the data section");
    assert_rejected(with_tree_record(past_the_data), "outside the data section");

    assert_rejected(with_field("country", encode_pointer(OVERSIZED)), "cannot decode the record");
    assert_rejected(with_metadata("database_type", encode_pointer(OVERSIZED)), "cannot decode the metadata");
}

#[test]
fn circular_pointers_are_rejected() {
    assert_rejected(with_tree_record(TreeRecord::Node(0)), "more levels");

    let record_offset = city().data.len();
    assert_rejected(with_record(encode_pointer(record_offset)), "cannot decode the record");

    let value_offset = record_offset + encode_control(Map, 1).len() + encode_text("subdivisions").len();
    let list_of_itself = [encode_control(Array, 1), encode_pointer(value_offset)].concat();
    assert_rejected(with_field("subdivisions", list_of_itself), "cannot decode the record");
}

#[test]
fn a_tree_that_doubles_its_networks_at_every_level_is_rejected() {
    let mut database = city();
    for node in &mut database.nodes {
        node[1] = node[0];
    }
    assert_rejected(database.encode(), "too many networks");
}

#[test]
fn deep_nesting_is_rejected() {
    let list_level = encode_control(Array, 1);
    let map_level = [encode_control(Map, 1), encode_text("a")].concat();
    for level in [list_level, map_level] {
        let nested = [level.repeat(DEEP_NESTING), encode_text("end")].concat();
        assert_rejected(with_field("subdivisions", nested.clone()), "cannot decode the record");
        assert_rejected(with_field("unused", nested.clone()), "cannot decode the record");
        assert_rejected(with_metadata("unused", nested), "cannot decode the metadata");
    }
}

#[test]
fn oversized_lengths_are_rejected() {
    for value in [
        encode_control(Text, OVERSIZED),
        encode_control(Array, OVERSIZED),
        encode_control(Map, OVERSIZED),
        encode_field(Double, &[1; 9]),
        encode_field(Uint32, &[1; 5]),
    ] {
        assert_rejected(with_field("location", value.clone()), "cannot decode the record");
        assert_rejected(with_field("unused", value.clone()), "cannot decode the record");
        assert_rejected(with_metadata("languages", value), "cannot decode the metadata");
    }
}

#[test]
fn invalid_utf8_is_rejected() {
    let latin1 = encode_field(Text, b"\xd6sterreich");
    assert_rejected(with_field("country", latin1.clone()), "UTF-8");
    assert_rejected(with_metadata("database_type", latin1), "UTF-8");
}

#[test]
fn unknown_and_misplaced_types_are_rejected() {
    let unknown_type = vec![0, 99];
    assert_rejected(with_field("country", unknown_type), "cannot decode the record");
    assert_rejected(with_record(encode_text("not a map")), "cannot decode the record");
}

proptest! {
    /// A database with changed or missing bytes is either read or rejected, and never causes a panic.
    #[test]
    fn damaged_database_never_causes_a_panic(changes in prop::collection::vec((0.0..1.0_f64, any::<u8>()), 1..8), truncate_by in 0..3_usize) {
        let mut bytes = city().encode();
        bytes.truncate(bytes.len() - truncate_by);
        for (fraction, byte) in changes {
            let offset = (fraction * bytes.len() as f64) as usize;
            bytes[offset] = byte;
        }
        let _ = GeoDatabase::parse("damaged.mmdb", bytes);
    }
}

//! The schema of `zones/<origin>.expect.toml`.

use super::key::ValueType::{AnyOf, Enum, List, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::CLIENT_MATCH;

pub(super) static ROOT: TableSchema = TableSchema::new(&[optional_key(
    "expect",
    List(&ValueType::Table(&EXPECT)),
    "[]",
    "An expected answer; written `[[expect]]`.",
)]);

const CLIENT: ValueType =
    AnyOf(&[Text("address or network", "198.51.100.0/24"), ValueType::Table(&CLIENT_MATCH)]);

static EXPECT: TableSchema = TableSchema::new(&[
    required_key("name", Text("name", "play"), "The name that is queried, as in the zone's file."),
    optional_key("type", Enum(&["A", "AAAA"]), "A", "The type that is queried."),
    required_key_unless(
        "client",
        &["resolver"],
        CLIENT,
        "The client: one network, or all clients of a place.",
    ),
    required_key_unless(
        "resolver",
        &["client"],
        CLIENT,
        "The client's resolver, where that sends no client subnet.",
    ),
    optional_key(
        "down",
        NonEmptyList(&Text("cluster, node or region", "jkt")),
        "",
        "What is down meanwhile. Everything else is up.",
    ),
    required_key_unless(
        "gets",
        &["addresses"],
        NonEmptyList(&Text("cluster or region", "sin")),
        "The answer has nodes of one of these, which are up.",
    ),
    required_key_unless(
        "addresses",
        &["gets"],
        NonEmptyList(&Text("address", "192.0.2.11")),
        "The answer has all of these, and no others.",
    ),
    optional_key(
        "share",
        Number(0.0, 1.0, &[0.0]),
        "1",
        "The least share of the clients that must get it; beside `gets`.",
    ),
]);

//! The schema of `zones/<origin>.expect.toml`.

use super::key::ValueType::{AnyOf, Enum, List, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::CLIENT_MATCH;

pub(super) static ROOT: TableSchema = TableSchema::new(&[optional_key(
    "expect",
    List(&ValueType::Table(&EXPECT)),
    "[]",
    "Expected answers, one `[[expect]]` table each.",
)]);

const CLIENT: ValueType =
    AnyOf(&[Text("address or network", "198.51.100.0/24"), ValueType::Table(&CLIENT_MATCH)]);

static EXPECT: TableSchema = TableSchema::new(&[
    required_key("name", Text("name", "play"), "Name to query, relative to the zone."),
    optional_key("type", Enum(&["A", "AAAA"]), "A", "Record type to query."),
    required_key_unless(
        "client",
        &["resolver"],
        CLIENT,
        "Client address or network, or a table that selects all matching clients.",
    ),
    required_key_unless("resolver", &["client"], CLIENT, "Resolver address, for a query without ECS."),
    optional_key(
        "down",
        NonEmptyList(&Text("cluster, node or region", "jkt")),
        "",
        "Outages to simulate. Everything else is up.",
    ),
    required_key_unless(
        "gets",
        &["addresses"],
        NonEmptyList(&Text("cluster or region", "sin")),
        "The answer must contain healthy nodes from one of these.",
    ),
    required_key_unless(
        "addresses",
        &["gets"],
        NonEmptyList(&Text("address", "192.0.2.11")),
        "The answer must contain exactly these addresses.",
    ),
    optional_key(
        "share",
        Number(0.0, 1.0, &[0.0]),
        "1",
        "Minimum fraction of clients that must satisfy `gets`. Decrease this to tolerate GeoIP errors.",
    ),
]);

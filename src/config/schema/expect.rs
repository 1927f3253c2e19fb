//! The schema of `zones/<origin>.expect.toml`.

use super::key::ValueType::{AnyOf, Enum, List, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::CLIENT_MATCH;

pub(super) static ROOT: TableSchema = TableSchema::new(&[optional_key(
    "expect",
    List(&ValueType::Table(&EXPECT)),
    "[]",
    "List of expectations (routing tests). Define each one in its own `[[expect]]` table.",
)]);

const CLIENT_FORMS: &[ValueType] =
    &[Text("address or network", "198.51.100.0/24"), ValueType::Table(&CLIENT_MATCH)];
const CLIENT: ValueType = AnyOf(CLIENT_FORMS);

static EXPECT: TableSchema = TableSchema::new(&[
    required_key("name", Text("name", "play"), "Name to query, relative to the zone."),
    optional_key("type", Enum(&["A", "AAAA"]), "A", "Record type to query."),
    required_key_unless(
        "client",
        &["resolver"],
        CLIENT,
        "Clients to test. Specify an address, a network, or a table of criteria such as `country`.",
    ),
    required_key_unless(
        "resolver",
        &["client"],
        CLIENT,
        "Resolver to test. The query is simulated without EDNS Client Subnet (ECS).",
    ),
    optional_key(
        "down",
        NonEmptyList(&Text("cluster, node or region", "jkt")),
        "",
        "Clusters, nodes or regions to treat as down during the test. All other nodes are assumed to be \
         up.",
    ),
    required_key_unless(
        "gets",
        &["addresses"],
        NonEmptyList(&Text("cluster or region", "sin")),
        "Clusters or regions that are expected to serve the client. The answer must contain healthy nodes \
         from one of the listed clusters or regions.",
    ),
    required_key_unless(
        "addresses",
        &["gets"],
        NonEmptyList(&Text("address", "192.0.2.11")),
        "Exact set of addresses that the answer must contain.",
    ),
    optional_key(
        "share",
        Number(0.0, 1.0, &[0.0]),
        "1",
        "Minimum fraction of the tested clients that must be routed to one of the clusters or regions \
         listed in `gets`. Decrease this to tolerate GeoIP errors.",
    ),
]);

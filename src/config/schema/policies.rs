//! The schema of steering policies.

use super::key::ValueType::{AnyOf, Boolean, Duration, Integer, List, NonEmptyList, Number, Text};
use super::key::{KeySchema, TableSchema, ValueType, optional_key, required_key_unless};

pub(super) const CLUSTER: ValueType = Text("cluster", "sin");

/// The keys of a policy, which are also allowed inline in a service.
pub(crate) static POLICY: TableSchema = TableSchema::new(&[
    optional_key(
        "clusters",
        NonEmptyList(&CLUSTER),
        "",
        "The clusters that it may choose; without it, all. Beside a service's `policy`: only these clusters of that policy.",
    ),
    optional_key(
        "rule",
        List(&ValueType::Table(&RULE)),
        "[]",
        "Which clients get which clusters first, or alone; written `[[policy.everywhere.rule]]`. The first rule that matches decides.",
    ),
    optional_key(
        "share",
        SHARE,
        "",
        "The percentage of clients that gets each cluster first, whichever is nearest; `own` is all clusters with nodes. The others take over \
         while it is down: \"Shares\" in [steering](steering.md).",
    )
    .with_example("{ own = 90, cdn-a = 10 }"),
    optional_key("spread", ValueType::Table(&SPREAD), "{}", "How clients of one place are spread over nodes and clusters."),
    optional_key(
        "ecs",
        Boolean,
        "true",
        "Whether the client subnet of a query (RFC 7871) locates the viewer; else the resolver's address does.",
    ),
    optional_key(
        "rtt",
        Text("path", "../geoip/rtt.csv"),
        "",
        "A table of measured round-trip times: \"Measured round-trip times\" in [steering](steering.md).",
    ),
    optional_key(
        "rtt_margin",
        Duration("0s", "1s"),
        "20ms",
        "Another cluster counts as nearer by that table only if it is so much faster. Turn it up where viewers are sent far for a \
         few milliseconds.",
    ),
    optional_key(
        "quality",
        ValueType::Table(&QUALITY),
        "",
        "Counts clusters as farther away while the path to them is worse than usual; `{}` takes the defaults. Without it, path quality does not matter.",
    ),
]);

/// Clusters in order of preference. A nested list is ranked by distance.
const ORDER: ValueType = NonEmptyList(&AnyOf(&[CLUSTER_OR_REGION, NonEmptyList(&CLUSTER_OR_REGION)]));
const CLUSTER_OR_REGION: ValueType = Text("cluster or region", "sin");
/// Percentages of clients, by cluster, region or `own`.
const SHARE: ValueType = ValueType::Map("own", &Number(0.0, 100.0, &[]));

static RULE: TableSchema = TableSchema::new(&[
    optional_key(
        "from",
        ValueType::Table(&FROM),
        "",
        "The clients that it matches: all keys must match, each by any of its values. Without it: all.",
    ),
    required_key_unless("prefer", &["only", "share"], ORDER, "These clusters first, the others by distance."),
    required_key_unless(
        "only",
        &["prefer", "share"],
        ORDER,
        "Only these clusters. Of a list within the list the nearest comes first.",
    ),
    required_key_unless(
        "share",
        &["only", "prefer"],
        SHARE,
        "The percentage of its clients that gets each cluster first, instead of the policy's `share`.",
    )
    .with_example("{ own = 50, cdn-a = 50 }"),
]);

static FROM: TableSchema = TableSchema::new(&[CONTINENT, COUNTRY, SUBDIVISION, ASN, PREFIX, PREFIX_FILE]);
/// The keys that match clients in an expectation.
pub(super) static CLIENT_MATCH: TableSchema =
    TableSchema::new(&[CONTINENT, COUNTRY, SUBDIVISION, ASN, PREFIX]);

const CONTINENT: KeySchema = optional_key(
    "continent",
    NonEmptyList(&Text("code", "AS")),
    "",
    "Two letters: `AF`, `AN`, `AS`, `EU`, `NA`, `OC`, `SA`.",
);
const COUNTRY: KeySchema =
    optional_key("country", NonEmptyList(&Text("code", "ID")), "", "Two letters (ISO 3166-1).");
const SUBDIVISION: KeySchema = optional_key(
    "subdivision",
    NonEmptyList(&Text("code", "US-CA")),
    "",
    "A state or province (ISO 3166-2).",
);
const ASN: KeySchema = optional_key(
    "asn",
    NonEmptyList(&Integer(1, 4_294_967_295)),
    "",
    "Autonomous systems: the viewer's network operator.",
);
const PREFIX: KeySchema = optional_key(
    "prefix",
    NonEmptyList(&Text("network", "192.0.2.0/24")),
    "",
    "Networks. Those longer than /24 or /56 match resolvers alone.",
);
const PREFIX_FILE: KeySchema =
    optional_key("prefix_file", Text("path", "telco.csv"), "", "A file of networks, one a line.");

static SPREAD: TableSchema = TableSchema::new(&[
    optional_key(
        "ipv4",
        Integer(1, 24),
        "16",
        "All clients of an IPv4 network of this prefix length get the same nodes. Turn it up where a large network fills a node while \
         others are idle.",
    ),
    optional_key(
        "ipv6",
        Integer(1, 56),
        "40",
        "Clients of one IPv6 network of this prefix length get the same nodes.",
    ),
]);

static QUALITY: TableSchema = TableSchema::new(&[
    optional_key(
        "weight",
        Number(0.01, 10.0, &[]),
        "1",
        "The penalty in ms for each ms by which a path is slower than usual.",
    ),
    optional_key(
        "tolerate_ms",
        Number(0.0, 1000.0, &[]),
        "10",
        "A path that is slower by fewer milliseconds counts as usual. Turn it up where viewers move because of noise.",
    ),
]);

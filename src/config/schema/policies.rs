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
        "Eligible clusters. Default: all clusters with nodes, and CDNs named in rules or `share`. Together \
         with a service's `policy`, restricts that policy.",
    ),
    optional_key(
        "rule",
        List(&ValueType::Table(&RULE)),
        "[]",
        "Routing rules, one `[[policy.NAME.rule]]` table each. The first match applies.",
    ),
    optional_key(
        "share",
        SHARE,
        "",
        "Percentage of clients sent to each cluster or region regardless of distance, with failover to the \
         others. `own` means all clusters with nodes.",
    )
    .with_example("{ own = 90, cdn-a = 10 }"),
    optional_key(
        "spread",
        ValueType::Table(&SPREAD),
        "{}",
        "Granularity for distributing clients over nodes and clusters.",
    ),
    optional_key(
        "ecs",
        Boolean,
        "true",
        "Locate clients by EDNS Client Subnet (RFC 7871). If `false`, use the resolver's address.",
    ),
    optional_key(
        "rtt",
        Text("path", "../geoip/rtt.csv"),
        "",
        "CSV table of measured RTTs, for networks where distance is misleading. See [Routing](routing.md).",
    ),
    optional_key(
        "rtt_margin",
        Duration("0s", "1s"),
        "20ms",
        "RTT advantage a cluster needs over the nearest one for `rtt` to apply. Increase this if clients are \
         sent far for little gain.",
    ),
    optional_key(
        "quality",
        ValueType::Table(&QUALITY),
        "",
        "Penalize clusters whose network path is worse than usual. Off unless set; `{}` enables the \
         defaults.",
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
        "Clients to match. Every key must match one of its values. Default: all clients.",
    ),
    required_key_unless(
        "prefer",
        &["only", "share"],
        ORDER,
        "Clusters to rank first, in order. The rest follow by distance.",
    ),
    required_key_unless(
        "only",
        &["prefer", "share"],
        ORDER,
        "The only clusters allowed, in order. A nested list is ranked by distance.",
    ),
    required_key_unless(
        "share",
        &["only", "prefer"],
        SHARE,
        "Replaces the policy's `share` for matching clients.",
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
    "Continent codes: `AF`, `AN`, `AS`, `EU`, `NA`, `OC`, `SA`.",
);
const COUNTRY: KeySchema =
    optional_key("country", NonEmptyList(&Text("code", "ID")), "", "Two-letter ISO 3166-1 codes.");
const SUBDIVISION: KeySchema = optional_key(
    "subdivision",
    NonEmptyList(&Text("code", "US-CA")),
    "",
    "ISO 3166-2 state or province codes.",
);
const ASN: KeySchema =
    optional_key("asn", NonEmptyList(&Integer(1, 4_294_967_295)), "", "Autonomous system numbers.");
const PREFIX: KeySchema = optional_key(
    "prefix",
    NonEmptyList(&Text("network", "192.0.2.0/24")),
    "",
    "Client networks. Prefixes longer than /24 or /56 match exactly only for queries without ECS.",
);
const PREFIX_FILE: KeySchema =
    optional_key("prefix_file", Text("path", "telco.csv"), "", "File with one prefix per line.");

static SPREAD: TableSchema = TableSchema::new(&[
    optional_key(
        "ipv4",
        Integer(1, 24),
        "16",
        "Prefix length of IPv4 networks whose clients get the same nodes. Increase this if one large network \
         overloads a node.",
    ),
    optional_key(
        "ipv6",
        Integer(1, 56),
        "40",
        "Prefix length of IPv6 networks whose clients get the same nodes.",
    ),
]);

static QUALITY: TableSchema = TableSchema::new(&[
    optional_key(
        "weight",
        Number(0.01, 10.0, &[]),
        "1",
        "Penalty, in ms, per ms of latency above the path's baseline.",
    ),
    optional_key(
        "tolerate_ms",
        Number(0.0, 1000.0, &[]),
        "10",
        "Latency increase to ignore. Increase this if jitter moves clients.",
    ),
]);

//! The schema of clusters.toml.

use super::checks;
use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::POLICY;
use steerdns_core::topology::cluster::{FAMILY_ADDRESSES_MAX, WEIGHT_MAX};

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    optional_key("check", Map("ingest", &ValueType::Table(&checks::CHECK)), "", "Health checks, by name."),
    optional_key(
        "cluster",
        Map("sin", &ValueType::Table(&CLUSTER)),
        "",
        "Clusters (sites with nodes, or CDNs), by name.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Policies that select and rank clusters for each client, by name. See [Routing](routing.md).",
    ),
    optional_key(
        "balance",
        ValueType::Table(&BALANCE),
        "",
        "Capacity-based load balancing between clusters.",
    ),
    optional_key(
        "vantage",
        Map("eu", &ValueType::Table(&VANTAGE)),
        "",
        "Probe regions of a fleet. Each client belongs to the nearest one. See [Fleet](fleet.md).",
    ),
]);

/// A location: coordinates, or a city from the built-in table.
const LOCATION: ValueType = AnyOf(&[ValueType::Coordinates, Text("city or airport code", "Mumbai")]);

static VANTAGE: TableSchema =
    TableSchema::new(&[required_key("place", LOCATION, "Location of this region's nameservers.")]);

/// A fraction of a cluster's capacity.
const CAPACITY_FRACTION: ValueType = Number(0.0, 1.0, &[0.0]);

static CLUSTER: TableSchema = TableSchema::new(&[
    required_key_unless(
        "place",
        &["target"],
        LOCATION,
        "Cluster location. A `target` cluster without a location ranks last. See [GeoIP](geoip.md).",
    ),
    optional_key(
        "target",
        Text("hostname", "play.cdn-a.example.net"),
        "",
        "CDN hostname to use instead of nodes. Services that can select this cluster return a CNAME. See \
         [CDNs](routing.md).",
    ),
    optional_key(
        "region",
        Text("DNS label", "southeast-asia"),
        "",
        "Group name for use in alerts, drills, rules and overrides.",
    ),
    optional_key(
        "capacity",
        Integer(1, 1_000_000_000_000_000),
        "",
        "Capacity, in any unit common to all clusters. Load balancing requires it on every cluster.",
    ),
    optional_key(
        "check",
        Text("check", "ingest"),
        "",
        "Health check for services that do not set their own.",
    ),
    optional_key(
        "min_nodes",
        Integer(1, FAMILY_ADDRESSES_MAX as i64),
        "1",
        "Minimum healthy nodes, below which clients fail over. Increase this if the remaining nodes get \
         overloaded.",
    ),
    optional_key(
        "ramp",
        Duration("0s", "1h"),
        "0s",
        "Slow start time for recovered nodes. Increase this if cold caches make a recovered cluster fail \
         again.",
    ),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "With `manual`, clients return after a cluster failure only when you run `steerdns clear`. Use it \
         for unstable sites.",
    ),
    optional_key(
        "override",
        ValueType::Table(&OVERRIDE),
        "",
        "Override for all nodes of the cluster. See [Overrides](maintenance.md).",
    ),
    optional_key(
        "node",
        Map("sin-1", &AnyOf(&[NonEmptyList(&ADDRESS), ValueType::Table(&NODE)])),
        "",
        "Nodes, by name. Required unless the cluster has a `target` or updates a dynamic zone.",
    ),
]);

const ADDRESS: ValueType = Text("address", "192.0.2.11");

/// An address that is probed instead of a node's address.
const PROBE_ADDRESS: ValueType = Text("address[:port]", "10.0.0.11");

static NODE: TableSchema = TableSchema::new(&[
    required_key("addresses", NonEmptyList(&ADDRESS), "Addresses to return in DNS responses.")
        .with_example(r#"["192.0.2.12"]"#),
    optional_key(
        "weight",
        Integer(1, WEIGHT_MAX as i64),
        "1",
        "Share of the cluster's clients, relative to the other nodes.",
    ),
    optional_key(
        "probe",
        AnyOf(&[
            NonEmptyList(&PROBE_ADDRESS),
            Map("ingest", &AnyOf(&[PROBE_ADDRESS, NonEmptyList(&PROBE_ADDRESS)])),
        ]),
        "",
        "Addresses to probe instead of `addresses`, one for each, in order. A port applies to every health \
         check; for different ports, use `{ web = \"10.0.0.11:8080\", ingest = \"10.0.0.11:1936\" }`.",
    ),
    optional_key("override", ValueType::Table(&OVERRIDE), "", "Override for this node."),
]);

static OVERRIDE: TableSchema = TableSchema::new(&[
    required_key(
        "verdict",
        Enum(&["drain", "down", "up"]),
        "`drain` removes nodes from rotation; `down` and `up` force their health status.",
    ),
    required_key("why", Text("text", "disk replaced on Friday"), "Reason, shown to other operators."),
]);

static BALANCE: TableSchema = TableSchema::new(&[
    optional_key("enabled", Boolean, "true", "Balance load if every cluster has a `capacity`."),
    optional_key(
        "low",
        CAPACITY_FRACTION,
        "0.8",
        "Utilization below which a cluster regains the clients it shed.",
    ),
    optional_key(
        "high",
        CAPACITY_FRACTION,
        "0.95",
        "Utilization at which a cluster sheds clients. Decrease `low` and `high` if load rises faster than \
         clients move.",
    ),
    optional_key(
        "assumed",
        CAPACITY_FRACTION,
        "0.6",
        "Assumed utilization of a cluster without load reports. Limits how much overflow it accepts.",
    ),
    optional_key(
        "hold",
        Duration("1s", "1d"),
        "60s",
        "Minimum time between load-related moves of a slot (at least `follow`). Increase this if traffic \
         oscillates.",
    ),
    optional_key(
        "follow",
        Duration("1s", "1d"),
        "30s",
        "Time clients take to follow a change (TTL plus connection lifetime). Increase this if clusters drop \
         below `low` right after shedding.",
    ),
    optional_key("damping", Duration("1s", "1d"), "30s", "Time constant for smoothing reported load."),
    optional_key(
        "expiry",
        Duration("1s", "10m"),
        "30s",
        "Maximum age of a load report. Use at least twice the reporting interval.",
    ),
    optional_key(
        "memory",
        Duration("1s", "1d"),
        "10m",
        "Time the last reported load is used after reports stop, before `assumed` applies.",
    ),
]);

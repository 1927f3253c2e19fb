//! The schema of clusters.toml.

use super::checks;
use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::POLICY;
use steerdns_core::topology::cluster::{FAMILY_ADDRESSES_MAX, WEIGHT_MAX};

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    optional_key(
        "check",
        Map("ingest", &ValueType::Table(&checks::CHECK)),
        "",
        "How nodes are probed, by a name of your own: [health](health.md).",
    ),
    optional_key(
        "cluster",
        Map("sin", &ValueType::Table(&CLUSTER)),
        "",
        "A location with nodes, by a name of your own.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Which clusters a client gets, in which order, by a name of your own: [steering](steering.md).",
    ),
    optional_key(
        "balance",
        ValueType::Table(&BALANCE),
        "",
        "Balancing load by the capacity of clusters: \"Load\" in [steering](steering.md).",
    ),
    optional_key(
        "vantage",
        Map("eu", &ValueType::Table(&VANTAGE)),
        "",
        "Where the nameservers of a fleet are, by region. Each client belongs to the nearest: [fleet](fleet.md).",
    ),
]);

/// A location: coordinates, or a city from the built-in table.
const LOCATION: ValueType = AnyOf(&[ValueType::Coordinates, Text("a city or airport code", "Mumbai")]);

static VANTAGE: TableSchema =
    TableSchema::new(&[required_key("place", LOCATION, "The location of the nameservers of this region.")]);

/// A fraction of a cluster's capacity.
const CAPACITY_FRACTION: ValueType = Number(0.0, 1.0, &[0.0]);

static CLUSTER: TableSchema = TableSchema::new(&[
    required_key_unless(
        "place",
        &["target"],
        LOCATION,
        "Its location, in degrees or as a [city](geoip.md#where-clusters-are). A cluster that is reached by `target` ranks behind all others without it.",
    ),
    optional_key(
        "target",
        Text("host name", "play.cdn-a.example.net"),
        "",
        "The host name by which clients reach it, instead of nodes: a CDN's. Services that may choose it answer CNAME: [CDNs](cdn.md).",
    ),
    optional_key(
        "region",
        Text("one label", "southeast-asia"),
        "",
        "A group of your own, for alerts, drills, rules and overrides.",
    ),
    optional_key(
        "capacity",
        Integer(1, 1_000_000_000_000_000),
        "",
        "Its capacity, in any unit that is the same for all. Load is balanced where all clusters have one.",
    ),
    optional_key("check", Text("check", "ingest"), "", "The check for services that name none."),
    optional_key(
        "min_nodes",
        Integer(1, FAMILY_ADDRESSES_MAX as i64),
        "1",
        "It is up while at least so many of its nodes are. Turn it up where the last nodes fail under the load of all.",
    ),
    optional_key(
        "ramp",
        Duration("0s", "1h"),
        "0s",
        "How long it takes to return to its full share of clients. Turn it up where a recovered cluster fails again at once.",
    ),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "How its clients return after all of it failed: `auto`, or `manual` for once an operator runs `steerdns clear`. Write `manual` \
         where a site comes back half-repaired, or comes and goes.",
    ),
    optional_key(
        "override",
        ValueType::Table(&OVERRIDE),
        "",
        "An override for all its nodes: [overrides](overrides.md).",
    ),
    optional_key(
        "node",
        Map("sin-1", &AnyOf(&[NonEmptyList(&ADDRESS), ValueType::Table(&NODE)])),
        "",
        "Its nodes, by a name of your own: the addresses of each, or a table. A cluster needs some, unless it has a `target` or writes a \
         [dynamic zone](dynamic.md).",
    ),
]);

const ADDRESS: ValueType = Text("address", "192.0.2.11");

/// An address that is probed instead of a node's address.
const PROBE_ADDRESS: ValueType = Text("address, or address and port", "10.0.0.11");

static NODE: TableSchema = TableSchema::new(&[
    required_key("addresses", NonEmptyList(&ADDRESS), "The addresses in answers.")
        .with_example(r#"["192.0.2.12"]"#),
    optional_key(
        "weight",
        Integer(1, WEIGHT_MAX as i64),
        "1",
        "Its share of the cluster's clients, relative to the other nodes: 2 gets twice as many as 1.",
    ),
    optional_key(
        "probe",
        AnyOf(&[
            NonEmptyList(&PROBE_ADDRESS),
            Map("ingest", &AnyOf(&[PROBE_ADDRESS, NonEmptyList(&PROBE_ADDRESS)])),
        ]),
        "",
        "The addresses that are probed instead: one for each of `addresses`, in the same order. A port here is that of every check; where \
         they have different ones, name the checks: `{ web = \"10.0.0.11:8080\", ingest = \"10.0.0.11:1936\" }`.",
    ),
    optional_key(
        "override",
        ValueType::Table(&OVERRIDE),
        "",
        "An override for this node: [overrides](overrides.md).",
    ),
]);

static OVERRIDE: TableSchema = TableSchema::new(&[
    required_key(
        "verdict",
        Enum(&["drain", "down", "up"]),
        "`drain` takes it out of new answers; `down` and `up` replace the verdict of its probes.",
    ),
    required_key("why", Text("text", "disk replaced on Friday"), "The reason, for the operators after you."),
]);

static BALANCE: TableSchema = TableSchema::new(&[
    optional_key(
        "enabled",
        Boolean,
        "true",
        "Whether load is balanced where all clusters have a `capacity`.",
    ),
    optional_key(
        "low",
        CAPACITY_FRACTION,
        "0.8",
        "Below this share of its capacity a cluster takes back the clients that it shed.",
    ),
    optional_key(
        "high",
        CAPACITY_FRACTION,
        "0.95",
        "At this share of its capacity a cluster sheds clients. Turn both down where load rises faster than clients follow.",
    ),
    optional_key(
        "assumed",
        CAPACITY_FRACTION,
        "0.6",
        "The share of its capacity that counts as used in a cluster that reports no load: it limits how many clients of full clusters it takes.",
    ),
    optional_key(
        "hold",
        Duration("1s", "1d"),
        "60s",
        "A slot moves because of load at most once in this time; at least `follow`. Turn it up where clients move to and fro.",
    ),
    optional_key(
        "follow",
        Duration("1s", "1d"),
        "30s",
        "How long clients take to follow a change: the TTL, and how long they stay connected. Turn it up where clusters fall below `low` right after they shed.",
    ),
    optional_key(
        "damping",
        Duration("1s", "1d"),
        "30s",
        "The time constant of the moving average of reported load.",
    ),
    optional_key(
        "expiry",
        Duration("1s", "10m"),
        "30s",
        "A report of load is ignored once it is older; at least twice the interval of the reports.",
    ),
    optional_key(
        "memory",
        Duration("1s", "1d"),
        "10m",
        "How long the last reported load counts once reports end; `assumed` holds from then on.",
    ),
]);

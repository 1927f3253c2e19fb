//! The schema of clusters.toml.

use super::checks;
use super::inventory::INVENTORY;
use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key, required_key_unless};
use super::policies::POLICY;
use steerdns_core::topology::cluster::{FAMILY_ADDRESSES_MAX, WEIGHT_MAX};

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    optional_key(
        "check",
        Map("ingest", &ValueType::Table(&checks::CHECK)),
        "",
        "Health check definitions, keyed by name.",
    ),
    optional_key(
        "cluster",
        Map("sin", &ValueType::Table(&CLUSTER)),
        "",
        "Cluster definitions, keyed by name. A cluster is either a CDN or a group of nodes at one site.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Routing policies, keyed by name. A policy selects and ranks the clusters for each client. See \
         [Routing](routing.md).",
    ),
    optional_key(
        "balance",
        ValueType::Table(&BALANCE),
        "{}",
        "Settings for capacity-based load balancing between clusters.",
    ),
    optional_key(
        "vantage",
        Map("eu", &ValueType::Table(&VANTAGE)),
        "",
        "Probe regions of a fleet, keyed by name. Each client is assigned to the nearest probe region. \
         See [Fleet](fleet.md).",
    ),
]);

/// A location: coordinates, or a city from the built-in table.
const LOCATION: ValueType = AnyOf(&[ValueType::Coordinates, Text("city or airport code", "Mumbai")]);

static VANTAGE: TableSchema =
    TableSchema::new(&[required_key("place", LOCATION, "Location of the nameservers in this probe region.")]);

/// A fraction of a cluster's capacity.
const CAPACITY_FRACTION: ValueType = Number(0.0, 1.0, &[0.0]);

pub(crate) static CLUSTER: TableSchema = TableSchema::new(&[
    required_key_unless(
        "place",
        &["target"],
        LOCATION,
        "Location of the cluster. A CDN cluster (one that sets `target`) is ranked last if it has no \
         location. See [GeoIP](geoip.md).",
    ),
    optional_key(
        "country",
        Text("code", "SG"),
        "",
        "Two-letter country code, for a cluster near a border. Defaults to the country of `place`.",
    ),
    optional_key(
        "target",
        Text("hostname", "play.cdn-a.example.net"),
        "",
        "Hostname of a CDN. Set this instead of defining nodes. If a service can select this cluster, the \
         service answers queries with a CNAME record. See [CDNs](routing.md).",
    ),
    optional_key(
        "region",
        Text("DNS label", "southeast-asia"),
        "",
        "Name of the region that the cluster belongs to. Alerts, drills, rules and overrides can use this \
         name to refer to all clusters in the region.",
    ),
    optional_key(
        "capacity",
        Integer(1, 1_000_000_000_000_000),
        "",
        "Capacity of the cluster. You can use any unit, as long as all clusters use the same one. Load \
         balancing requires a capacity on every cluster that has nodes.",
    ),
    optional_key(
        "capacity_per_node",
        Integer(1, 1_000_000_000_000),
        "",
        "Capacity of each node, in the same unit as `capacity`. Set this instead of `capacity` if the number \
         of nodes changes. The cluster's capacity then follows the number of nodes that are up.",
    ),
    optional_key(
        "check",
        Text("check", "ingest"),
        "",
        "Default health check for the cluster's nodes. A service can override it with its own `check`.",
    ),
    optional_key(
        "min_nodes",
        Integer(1, FAMILY_ADDRESSES_MAX as i64),
        "1",
        "Minimum number of healthy nodes that the cluster needs. With fewer healthy nodes, clients fail over \
         to another cluster. Increase the minimum if partial outages overload the remaining nodes.",
    ),
    optional_key(
        "ramp",
        Duration("0s", "1h"),
        "30s",
        "Length of the slow-start period, during which traffic gradually returns to recovered nodes. \
         Increase this if cold caches cause a recovered cluster to fail again.",
    ),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "How clients return to the cluster after it recovers from a failure. With `auto`, they return \
         automatically. With `manual`, they return only after you run `steerdns clear`. Use `manual` for \
         unstable sites.",
    ),
    optional_key(
        "override",
        ValueType::Table(&OVERRIDE),
        "",
        "Override that drains all nodes in the cluster or forces their health status. See \
         [Overrides](maintenance.md).",
    ),
    optional_key(
        "node",
        Map("sin-1", &AnyOf(&[NonEmptyList(&ADDRESS), ValueType::Table(&NODE)])),
        "",
        "Nodes in the cluster, keyed by name. Nodes are required unless the cluster has a `target` or an \
         `inventory`, or registers its addresses in a dynamic zone.",
    ),
    optional_key(
        "inventory",
        ValueType::Table(&INVENTORY),
        "",
        "External list of the cluster's nodes, which each nameserver fetches periodically. The listed nodes \
         are added to those in `node`. See [Autoscaling](autoscaling.md).",
    ),
]);

const ADDRESS: ValueType = Text("address", "192.0.2.11");

/// An address that is probed instead of a node's address.
const PROBE_ADDRESS: ValueType = Text("address[:port]", "10.0.0.11");

static NODE: TableSchema = TableSchema::new(&[
    required_key(
        "addresses",
        NonEmptyList(&ADDRESS),
        "IP addresses of the node, which are returned in DNS responses.",
    )
    .with_example(r#"["192.0.2.12"]"#),
    optional_key(
        "weight",
        Integer(1, WEIGHT_MAX as i64),
        "1",
        "Relative weight of the node. Each node receives a share of the cluster's clients in proportion to \
         its weight.",
    ),
    optional_key(
        "probe",
        AnyOf(&[
            NonEmptyList(&PROBE_ADDRESS),
            Map("ingest", &AnyOf(&[PROBE_ADDRESS, NonEmptyList(&PROBE_ADDRESS)])),
        ]),
        "",
        "Addresses to probe instead of the node's `addresses`. List one probe address for each node \
         address, in the same order. If a probe address includes a port, all health checks use that port. \
         To use a different port for each health check, specify a table keyed by health check name, for \
         example `{ web = \"10.0.0.11:8080\", ingest = \"10.0.0.11:1936\" }`.",
    ),
    optional_key(
        "override",
        ValueType::Table(&OVERRIDE),
        "",
        "Override that drains this node or forces its health status.",
    ),
]);

static OVERRIDE: TableSchema = TableSchema::new(&[
    required_key(
        "verdict",
        Enum(&["drain", "down", "up"]),
        "Type of override. `drain` removes the affected nodes from rotation. `down` and `up` force the nodes \
         down or up, regardless of health check results.",
    ),
    required_key(
        "why",
        Text("text", "disk replaced on Friday"),
        "Reason for the override. The reason is shown to other operators.",
    ),
]);

static BALANCE: TableSchema = TableSchema::new(&[
    optional_key(
        "enabled",
        Boolean,
        "true",
        "Whether to balance load between clusters. Load balancing also requires a `capacity` on every \
         cluster that has nodes.",
    ),
    optional_key(
        "low",
        CAPACITY_FRACTION,
        "0.8",
        "Lower utilization threshold, as a fraction of capacity. When a cluster's utilization falls below \
         this threshold, the clients that it shed are moved back to it.",
    ),
    optional_key(
        "high",
        CAPACITY_FRACTION,
        "0.95",
        "Upper utilization threshold, as a fraction of capacity. A cluster that reaches this threshold sheds \
         clients to other clusters. Decrease both `low` and `high` if load rises faster than clients can \
         be moved.",
    ),
    optional_key(
        "assumed",
        CAPACITY_FRACTION,
        "0.6",
        "Utilization to assume for a cluster that does not report its load. This value limits how much \
         overflow traffic the cluster receives.",
    ),
    optional_key(
        "hold",
        Duration("1s", "1d"),
        "60s",
        "Minimum time before load balancing can move the same group of clients again. It does not keep \
         clients on a full cluster, or delay their return after an overload or an outage. Increase this \
         if traffic oscillates between clusters. The value must be greater than or equal to `follow`.",
    ),
    optional_key(
        "follow",
        Duration("1s", "1d"),
        "30s",
        "Expected time for clients to follow a DNS change. The default also suits connections of several \
         minutes. It must not exceed `hold`.",
    ),
    optional_key(
        "damping",
        Duration("1s", "1d"),
        "30s",
        "Time constant of the moving average that smooths the reported load.",
    ),
    optional_key(
        "expiry",
        Duration("1s", "10m"),
        "30s",
        "Time after which a load report expires. Set this to at least twice the reporting interval.",
    ),
    optional_key(
        "memory",
        Duration("1s", "1d"),
        "10m",
        "How long to keep the estimate of a cluster's demand after it stops reporting. After this time, \
         the `assumed` utilization is used instead.",
    ),
]);

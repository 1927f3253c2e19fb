//! The schema of `zones/<origin>.toml`.

use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Text};
use super::key::{TableSchema, ValueType, optional_key, required_key};
use super::policies::{CLUSTER, POLICY};
use super::server::{NETWORK, TRANSFER, TSIG_KEY_NAME};

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    optional_key(
        "service",
        Map("play", &ValueType::Table(&SERVICE)),
        "",
        "Steered services, keyed by DNS name relative to the zone. Use `\"@\"` for the zone apex, or a \
         name such as `\"*.play\"` for a wildcard.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Routing policies that are available only in this zone, keyed by name. The names must differ from \
         those of the policies in clusters.toml.",
    ),
    optional_key(
        "expose",
        AnyOf(&[EXPOSED_NAMES, ValueType::Table(&EXPOSE)]),
        "",
        "Publishes a hostname for each cluster and, optionally, for each node. See [Zones](zones.md).",
    ),
    optional_key(
        "export",
        Enum(&["plan", "health"]),
        "plan",
        "How steered records are exported in zone transfers. `plan` exports the records as if all \
             nodes were up. `health` exports the records based on the current health status of the \
             nodes.",
    ),
    optional_key(
        "dnssec",
        ValueType::Table(&DNSSEC),
        "",
        "Settings for signing the zone. See [DNSSEC](dnssec.md).",
    ),
    optional_key(
        "challenge",
        Map("play", &ValueType::Table(&CHALLENGE)),
        "",
        "Names for which ACME clients can publish DNS-01 challenges. See [Dynamic updates](dynamic.md).",
    ),
    optional_key(
        "transfer",
        ValueType::Table(&TRANSFER),
        "",
        "Zone transfer settings for this zone. They replace the `[transfer]` settings in steerdns.toml.",
    ),
    optional_key(
        "dynamic",
        ValueType::Table(&DYNAMIC),
        "",
        "Settings for accepting dynamic updates (RFC 2136) in this zone. See [Dynamic \
         updates](dynamic.md).",
    ),
]);

static DYNAMIC: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "TSIG keys that can update ordinary (non-steered) records. Any of these keys can modify \
             records that were added with another key in this list.",
    ),
    optional_key(
        "from",
        Map("sin", &AnyOf(&[TSIG_KEY_NAME, NonEmptyList(&TSIG_KEY_NAME)])),
        "",
        "TSIG key that each cluster uses to register its addresses for steering. To rotate a cluster's \
         key, list both the old key and the new key.",
    ),
    optional_key(
        "networks",
        NonEmptyList(&NETWORK),
        "",
        "Networks that contain the addresses that clusters are allowed to register. A load balancer's \
         private addresses are probed only if they are in these networks. If `from` is set, either \
         `networks` or `load_balancers` is required.",
    ),
    optional_key(
        "load_balancers",
        NonEmptyList(&Text("domain", "elb.amazonaws.com")),
        "",
        "Domains of cloud load balancers. If a cluster registers a CNAME that points into one of these \
         domains, steerdns resolves and probes the load balancer and steers clients to it.",
    ),
    optional_key(
        "max_records",
        Integer(1, 1_000_000),
        "200000",
        "Maximum number of records that each cluster can register. Records added with the TSIG \
             keys in `keys` are counted together and have the same limit.",
    ),
    optional_key(
        "service",
        ValueType::Table(&DYNAMIC_SERVICE),
        "",
        "Steering settings for the names that clusters register.",
    ),
    optional_key(
        "name",
        Map("app", &ValueType::Table(&NAME_PATTERN)),
        "",
        "Settings for individual names or for patterns such as `\"*.apps\"`. Names are relative to the \
         zone. If several entries match a name, the most specific entry applies.",
    ),
]);

static NAME_PATTERN: TableSchema = TableSchema::new(&[
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "Health check used to probe each matching name separately. The name is sent in the HTTP `Host` \
         header and in TLS SNI. By default, all names share the probes configured in `[dynamic.service]`.",
    ),
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Routing policy for the matching names. Defaults to the `policy` in `[dynamic.service]`.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&CLUSTER),
        "",
        "Clusters that can serve the matching names. Defaults to all clusters listed in the `from` \
         setting of `[dynamic]`.",
    ),
    optional_key(
        "ttl",
        TTL,
        "",
        "TTL of steered answers for the matching names. Defaults to the `ttl` in `[dynamic.service]`.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Maximum acceptable time to detect a failure for the matching names. Defaults to the \
         `detect_within` setting in `[dynamic.service]`.",
    ),
    optional_key(
        "ipv6",
        Enum(&["far", "off"]),
        "",
        "How to answer AAAA queries for the matching names. Defaults to the `ipv6` setting in \
         `[dynamic.service]`.",
    ),
]);

static DYNAMIC_SERVICE: TableSchema = TableSchema::new(&[
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Routing policy for the registered names. The policy can select only the clusters listed in \
         `from`. By default, clusters are ranked by distance.",
    ),
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "Health check used to probe the registered addresses. Defaults to each cluster's own `check`.",
    ),
    optional_key(
        "ttl",
        TTL,
        "20s",
        "TTL of steered answers. This value overrides the TTL sent in dynamic updates. Health checks must \
         be able to detect a failure within this time.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Maximum acceptable time to detect a failure. Set this if health checks need longer than `ttl` to \
         detect a failed node.",
    ),
    optional_key("answers", Integer(1, 64), "8", "Maximum number of addresses in an answer."),
    optional_key(
        "all_down",
        Enum(&["serve-all", "servfail"]),
        "serve-all",
        "How to respond when all IPv4 and IPv6 addresses of a name are down. `serve-all` returns the \
         addresses of the nearest cluster (fail open), and `servfail` returns SERVFAIL.",
    ),
    optional_key(
        "ipv6",
        Enum(&["far", "off"]),
        "",
        "How to answer AAAA queries. `far` answers from the nearest cluster that has an IPv6 \
             address. `off` accepts AAAA records in updates but does not serve them. Defaults to \
             `far`. If this key is omitted, `steerdns status` also lists the names that have IPv6 \
             addresses in some clusters but not in others.",
    ),
    optional_key(
        "sticky",
        Boolean,
        "false",
        "Whether a resolver that does not send EDNS Client Subnet always receives the same addresses.",
    ),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "How clients return to a cluster after it recovers from a failure. With `auto`, the cluster's own \
         `failback` setting applies. With `manual`, clients return only after you run `steerdns clear`.",
    ),
]);

static DNSSEC: TableSchema = TableSchema::new(&[
    optional_key(
        "sign",
        Boolean,
        "false",
        "Whether to sign the zone with DNSSEC. If the zone has no signing key, one is generated \
         automatically.",
    ),
    optional_key(
        "algorithm",
        Enum(&["ecdsa-p256", "ed25519"]),
        "ecdsa-p256",
        "Signing algorithm for newly generated keys. Some older validating resolvers do not support \
         Ed25519.",
    ),
    optional_key(
        "keys",
        Enum(&["one", "two"]),
        "one",
        "Number of signing keys to generate. `one` generates a combined signing key (CSK). `two` \
         generates a key-signing key (KSK) and a zone-signing key (ZSK).",
    ),
    optional_key(
        "proof",
        Enum(&["nsec", "nsec3"]),
        "nsec",
        "Record type used for authenticated denial of existence. Use `nsec3` to make zone enumeration \
         more difficult.",
    ),
    optional_key(
        "parent",
        NonEmptyList(&Text("address", "192.0.2.1")),
        "",
        "Addresses of the parent zone's nameservers, which are queried for DS records during key \
         rollovers. By default, the queries go to the `resolvers` in `[health]`, or to the system \
         resolvers if none are configured.",
    ),
    optional_key(
        "withdraw",
        Boolean,
        "false",
        "Whether to request that the parent zone remove this zone's DS records (RFC 8078). Wait until the \
         DS records have been removed before you disable signing.",
    ),
]);

static CHALLENGE: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "TSIG keys that can publish ACME challenges through dynamic updates. If this is not set, \
         challenges can be published only through the CLI or the API.",
    ),
    optional_key(
        "lasts",
        Duration("1m", "7d"),
        "6h",
        "Time after which an ACME challenge is deleted automatically if the client has not removed it.",
    ),
]);

const EXPOSED_NAMES: ValueType = Enum(&["clusters", "nodes"]);
const TTL: ValueType = Duration("1s", "1d");
const PORT: ValueType = Integer(1, 65_535);
/// How many clusters are listed after the first.
const NEXT_CLUSTERS: ValueType = Integer(0, 8);
const OWNER_PREFIX: ValueType = Text("name relative to the service", "_rtmp._tcp");

static SERVICE: TableSchema = TableSchema {
    keys: &[
        optional_key(
            "policy",
            Text("policy", "everywhere"),
            "",
            "Name of the routing policy for this service. By default, clusters are ranked by distance.",
        ),
        optional_key(
            "check",
            Text("check", "edge"),
            "",
            "Health check used to probe the nodes for this service. Defaults to each cluster's own \
             `check`.",
        ),
        optional_key(
            "ttl",
            TTL,
            "20s",
            "TTL of the service's answers, in whole seconds. Health checks must be able to detect a \
             failure within this time. Decrease this for faster failover, or increase it to reduce the \
             number of queries.",
        ),
        optional_key(
            "detect_within",
            TTL,
            "",
            "Maximum acceptable time to detect a failure. Set this if health checks need longer than \
             `ttl` to detect a failed node.",
        ),
        optional_key("answers", Integer(1, 64), "8", "Maximum number of addresses in an answer."),
        optional_key(
            "spread_answers",
            Integer(1, 8),
            "1",
            "Number of clusters to include in each answer. If this is greater than 1, the answer \
             contains the best node from each of the nearest clusters, and the `answers` setting is \
             ignored. The nearest cluster is listed first, but only clients that query steerdns \
             directly (HTTPDNS) can rely on this order. Resolvers shuffle records, so a value of 2 \
             sends up to half of their clients to the second cluster.",
        ),
        optional_key(
            "all_down",
            AnyOf(&[Enum(&["serve-all", "servfail"]), ValueType::Table(&FALLBACK)]),
            "serve-all",
            "How to respond when all nodes are down for both IPv4 and IPv6. `serve-all` returns the \
             addresses of the nearest cluster (fail open). `servfail` returns SERVFAIL. To send \
             clients to a specific cluster instead, use a table with a `fallback` key.",
        ),
        optional_key(
            "ipv6",
            Enum(&["far", "off"]),
            "",
            "How to answer AAAA queries. `far` answers from the clusters that have IPv6 addresses, even \
             if they are farther away. `off` returns no AAAA records. This setting is required if only \
             some of the clusters have IPv6 addresses.",
        ),
        optional_key(
            "sticky",
            Boolean,
            "false",
            "Whether a resolver that does not send EDNS Client Subnet always receives the same \
             addresses. Enable this if sessions break when players resolve the name again. The order \
             of the records still rotates, so also set `answers = 1` to keep each player on the same \
             node.",
        ),
        optional_key(
            "failback",
            Enum(&["auto", "manual"]),
            "auto",
            "How clients return to a cluster after it recovers from a failure. With `auto`, the cluster's \
             own `failback` setting applies. With `manual`, clients return only after you run `steerdns \
             clear`.",
        ),
        optional_key(
            "demand",
            Number(0.0, 1_000_000.0, &[0.0]),
            "1",
            "Load that one client of this service generates, relative to clients of other services. This \
             value is used for load balancing.",
        ),
        optional_key(
            "https",
            AnyOf(&[Boolean, BINDING]),
            "false",
            "Whether to serve steered HTTPS records (RFC 9460). To customize the records, use a table \
             instead of `true`. HTTPS records cause browsers to upgrade `http://` URLs to `https://`.",
        ),
        optional_key(
            "svcb",
            AnyOf(&[Boolean, BINDING]),
            "false",
            "Whether to serve steered SVCB records (RFC 9460). To customize the records, use a table \
             instead of `true`.",
        ),
        optional_key(
            "srv",
            AnyOf(&[OWNER_PREFIX, NonEmptyList(&OWNER_PREFIX), ValueType::Table(&SRV)]),
            "",
            "Names at which to serve steered SRV records (RFC 2782). To customize the records, use a \
             table instead. This setting requires `expose = \"nodes\"`.",
        ),
    ],
    extends: Some(&POLICY),
};

static FALLBACK: TableSchema = TableSchema::new(&[required_key(
    "fallback",
    CLUSTER,
    "Cluster to send clients to when all other clusters of the service are down.",
)]);

static EXPOSE: TableSchema = TableSchema::new(&[
    required_key(
        "names",
        EXPOSED_NAMES,
        "Hostnames to publish. `clusters` publishes `<cluster>.<zone>` for each cluster. `nodes` also \
         publishes `<node>.<cluster>.<zone>` for each node.",
    ),
    optional_key(
        "clusters",
        Enum(&["steered", "plain"]),
        "steered",
        "Which nodes a cluster's hostname resolves to. `steered` returns only healthy nodes, and `plain` \
         returns all nodes.",
    ),
    optional_key(
        "check",
        Text("check", "edge"),
        "",
        "Health check that determines which nodes a cluster's hostname resolves to. This setting \
             applies to a cluster only if a service already probes that cluster with the same health \
             check. All other clusters use their own `check`.",
    ),
    optional_key("ttl", TTL, "20s", "TTL of the records for cluster and node hostnames."),
]);

const BINDING: ValueType = ValueType::Table(&HTTPS);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "name",
        Text("name relative to the service", "_8443._https"),
        "",
        "Owner name of the HTTPS or SVCB record, relative to the service name. Defaults to the service \
         name itself.",
    ),
    optional_key(
        "alpn",
        NonEmptyList(&Text("protocol", "h2")),
        "",
        "ALPN protocols to advertise in the record.",
    ),
    optional_key(
        "port",
        PORT,
        "",
        "Port to advertise in the record. Set this if the service does not use the default port for its \
         URL scheme.",
    ),
    optional_key(
        "next",
        NEXT_CLUSTERS,
        "",
        "Number of backup clusters to list after the preferred cluster. Defaults to 1 if `expose` is set.",
    ),
]);

static SRV: TableSchema = TableSchema::new(&[
    required_key(
        "names",
        NonEmptyList(&OWNER_PREFIX),
        "Owner names of the SRV records, relative to the service name.",
    ),
    optional_key(
        "port",
        PORT,
        "",
        "Port to advertise in the SRV records. Defaults to the port of the health check.",
    ),
    optional_key(
        "next",
        NEXT_CLUSTERS,
        "",
        "Number of backup clusters to list after the preferred cluster. Defaults to 1.",
    ),
]);

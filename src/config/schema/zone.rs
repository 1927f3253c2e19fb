//! The schema of `zones/<origin>.toml`.

use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Text};
use super::key::{FleetComparison, TableSchema, ValueType, optional_key, required_key};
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
        "Routing policies that are available only in this zone, keyed by name. A name must not already be \
         used by a policy in clusters.toml.",
    ),
    optional_key(
        "expose",
        AnyOf(&[EXPOSED_NAMES, ValueType::Table(&EXPOSE)]),
        "",
        "Whether to publish hostnames for clusters only, or for both clusters and nodes. By default, no \
         such hostnames are published. See [Zones](zones.md).",
    ),
    optional_key(
        "export",
        Enum(&["plan", "health"]),
        "plan",
        "How steered records are exported in zone transfers. With `plan`, the records are exported as if \
         all nodes were up. With `health`, they reflect the current health status of the nodes.",
    ),
    optional_key(
        "dnssec",
        ValueType::Table(&DNSSEC),
        "{}",
        "Settings for signing the zone. See [DNSSEC](dnssec.md).",
    ),
    optional_key(
        "challenge",
        Map("play", &ValueType::Table(&CHALLENGE)),
        "",
        "Names for which ACME clients can publish DNS-01 challenges. See [Dynamic updates](dynamic-updates.md).",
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
         updates](dynamic-updates.md).",
    ),
]);

static DYNAMIC: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "TSIG keys that can update ordinary (non-steered) records. A record added with one of these keys \
         can be modified with any of the others.",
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
        "Networks in which clusters are allowed to register addresses. This list also restricts which \
         private load balancer addresses are probed. If `from` is set, either `networks` or \
         `load_balancers` is required.",
    ),
    optional_key(
        "load_balancers",
        NonEmptyList(&Text("domain", "elb.amazonaws.com")),
        "",
        "Domains of cloud load balancers. If a cluster registers a CNAME whose target is in one of these \
         domains, steerdns resolves the target, probes its addresses and steers clients to them.",
    ),
    optional_key(
        "max_records",
        Integer(1, 1_000_000),
        "200000",
        "Maximum number of records that each cluster can register. The same limit applies to the total \
         number of records added with the TSIG keys listed in `keys`.",
    ),
    optional_key(
        "service",
        ValueType::Table(&DYNAMIC_SERVICE),
        "{}",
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
        "Health check to run separately for each name that matches this entry. Each probe sends the name \
         in the HTTP `Host` header and in TLS SNI. By default, all names share the health check \
         configured in `[dynamic.service]`.",
    ),
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Routing policy for names that match this entry. Defaults to the `policy` in `[dynamic.service]`.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&CLUSTER),
        "",
        "Clusters allowed to serve names that match this entry. Defaults to all clusters listed in \
         `dynamic.from`.",
    ),
    optional_key(
        "ttl",
        TTL,
        "",
        "TTL of steered answers for names that match this entry. Defaults to the `ttl` in \
         `[dynamic.service]` if that is set, and otherwise to what this entry's health checks need.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Maximum acceptable failure detection time for names that match this entry. Defaults to the \
         `detect_within` setting in `[dynamic.service]`.",
    ),
    optional_key(
        "ipv6",
        Enum(&["far", "off"]),
        "",
        "How to answer AAAA queries for names that match this entry. Defaults to the `ipv6` setting in \
         `[dynamic.service]`.",
    ),
]);

pub(crate) const DEFAULT_TTL: &str = "5s";
/// [`DEFAULT_TTL`] as a number.
pub(crate) const DEFAULT_TTL_SECS: u32 = 5;

const ANSWERS_DESCRIPTION: &str = "Maximum number of addresses in an answer. If this key is not \
    set, a cluster whose nodes have unequal weights returns only as many as keep the split. See \
    [Node weights](routing.md#node-weights-and-round-robin).";

static DYNAMIC_SERVICE: TableSchema = TableSchema::new(&[
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Routing policy for the names that clusters register. The policy can select only clusters listed in \
         `dynamic.from`. By default, clusters are ranked by distance.",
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
        DEFAULT_TTL,
        "TTL of steered answers. This value overrides the TTL sent in dynamic updates. Health checks must \
         be able to detect a failure within this time. The default [grows](health.md#default-timing) to what they need.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Maximum acceptable time to detect a failure. Set this if health checks need longer than `ttl` to \
         detect a failed node.",
    ),
    optional_key("answers", Integer(1, 64), "8", ANSWERS_DESCRIPTION),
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
        "How to answer AAAA queries. With `far` (the default), the answer comes from the nearest cluster \
         that has an IPv6 address. With `off`, AAAA records are accepted in updates but are not served. \
         Unless you set this key explicitly, `steerdns status` reports names that have IPv6 addresses in \
         only some of their clusters.",
    ),
    optional_key(
        "sticky",
        Boolean,
        "false",
        "Whether to return a consistent set of addresses to each resolver that does not send EDNS Client \
         Subnet.",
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
         rollovers. By default, they are found through the `resolvers` in `[health]` or the system \
         resolvers. If none of the nameservers responds, the resolver's answer is used.",
    )
    .compared_in_fleet(FleetComparison::Never),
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
            DEFAULT_TTL,
            "TTL of the service's answers, in whole seconds. Health checks must be able to detect a \
             failure within this time, and the default [grows](health.md#default-timing) to what they need. Decrease this \
             for faster failover, or increase it to reduce the number of queries.",
        ),
        optional_key(
            "detect_within",
            TTL,
            "",
            "Maximum acceptable time to detect a failure. Set this if health checks need longer than \
             `ttl` to detect a failed node.",
        ),
        optional_key(
            "backup",
            Text("name in this zone", "play-backup"),
            "",
            "A second hostname for clients that take a backup URL. It skips the client's first-choice cluster, and \
             returns the next one that is up, or a healthy fallback. If there is none, or the first choice is out of \
             rotation, it returns the service's own answer. \
             It has the service's settings, but no HTTPS, SVCB or SRV records. It must be a wildcard if the \
             service is one, and cannot be combined with `spread_answers`.",
        ),
        optional_key("answers", Integer(1, 64), "8", ANSWERS_DESCRIPTION),
        optional_key(
            "spread_answers",
            Integer(1, 8),
            "1",
            "Number of clusters to include in each answer. With a value greater than 1, the answer contains \
         the best node from each of the nearest clusters, and the `answers` setting is ignored. The \
         nearest cluster is listed first, but only HTTPDNS clients can rely on the order, because \
         resolvers shuffle records. For example, with a value of 2, up to half of a resolver's clients \
         connect to the second-nearest cluster. For IPv6, see [Routing](routing.md#node-weights-and-round-robin).",
        ),
        optional_key(
            "all_down",
            AnyOf(&[Enum(&["serve-all", "servfail"]), ValueType::Table(&FALLBACK)]),
            "serve-all",
            "How to respond when none of the service's IPv4 or IPv6 addresses are healthy. `serve-all` returns \
         the addresses of the nearest cluster (fail open). `servfail` returns SERVFAIL. To send clients \
         to a specific cluster instead, use a table with a `fallback` key.",
        ),
        optional_key(
            "ipv6",
            Enum(&["far", "off"]),
            "",
            "How to answer AAAA queries. With `far`, answers come from clusters that have IPv6 addresses, even \
         if an IPv4-only cluster is closer. With `off`, no AAAA records are returned. This setting is \
         required if only some of the clusters have IPv6 addresses.",
        ),
        optional_key(
            "sticky",
            Boolean,
            "false",
            "Whether to return a consistent set of addresses to each resolver that does not send EDNS Client \
         Subnet. Load balancing then does not divide an answer among clusters. With `answers = 1`, all clients of \
         a resolver get the same node, which a large resolver can overload. A resolver that queries from several \
         networks, or over IPv4 and IPv6, still gets several nodes.",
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
            "Load that one client of this service generates, relative to a client of other services. Load \
         balancing uses this value to weight the service's traffic.",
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
            "Names at which to serve steered SRV records (RFC 2782). To customize the records, use a table \
         instead of a list of names. This setting requires `expose = \"nodes\"`.",
        ),
    ],
    extends: Some(&POLICY),
};

static FALLBACK: TableSchema = TableSchema::new(&[required_key(
    "fallback",
    CLUSTER,
    "Cluster to send clients to when all other clusters of the service are down. To use it only then, \
     set `clusters` for every service, and omit this cluster.",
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
        "Which nodes to return for a cluster's hostname. `steered` returns only healthy nodes, and `plain` \
         returns all nodes.",
    ),
    optional_key(
        "check",
        Text("check", "edge"),
        "",
        "Health check that determines which nodes are returned for a cluster's hostname. By default, or if no service \
         runs it on a cluster, the cluster's own `check` applies, or else that of a service that uses the cluster, \
         preferably one over HTTP.",
    ),
    optional_key("ttl", TTL, DEFAULT_TTL, "TTL of the records for cluster and node hostnames."),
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

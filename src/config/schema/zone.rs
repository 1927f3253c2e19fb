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
        "Steered names, relative to the zone. `\"@\"` is the apex; `\"*.play\"` is a wildcard.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Policies local to this zone. Names must differ from those in clusters.toml.",
    ),
    optional_key(
        "expose",
        AnyOf(&[EXPOSED_NAMES, ValueType::Table(&EXPOSE)]),
        "",
        "Publish DNS names for clusters, or for clusters and nodes. See [Zones](zones.md).",
    ),
    optional_key(
        "export",
        Enum(&["plan", "health"]),
        "plan",
        "Steered answers in zone transfers. `plan` assumes that all nodes are up; `health` follows their \
         current status.",
    ),
    optional_key("dnssec", ValueType::Table(&DNSSEC), "", "Zone signing. See [DNSSEC](dnssec.md)."),
    optional_key(
        "challenge",
        Map("play", &ValueType::Table(&CHALLENGE)),
        "",
        "Names that accept ACME DNS-01 challenges. See [Dynamic updates](dynamic.md).",
    ),
    optional_key(
        "transfer",
        ValueType::Table(&TRANSFER),
        "",
        "Replaces `[transfer]` in steerdns.toml for this zone.",
    ),
    optional_key(
        "dynamic",
        ValueType::Table(&DYNAMIC),
        "",
        "Accept RFC 2136 updates. See [Dynamic updates](dynamic.md).",
    ),
]);

static DYNAMIC: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "Keys that can update ordinary (unsteered) records. They share ownership.",
    ),
    optional_key(
        "from",
        Map("sin", &AnyOf(&[TSIG_KEY_NAME, NonEmptyList(&TSIG_KEY_NAME)])),
        "",
        "Update key of each cluster whose addresses are steered. List several keys during a rotation.",
    ),
    optional_key(
        "networks",
        NonEmptyList(&NETWORK),
        "",
        "Networks that clusters can register addresses in, which also restricts probes. `from` requires this \
         or `load_balancers`.",
    ),
    optional_key(
        "load_balancers",
        NonEmptyList(&Text("domain", "elb.amazonaws.com")),
        "",
        "Domains of cloud load balancers. A cluster's CNAMEs into these are resolved, probed and steered.",
    ),
    optional_key(
        "max_records",
        Integer(1, 1_000_000),
        "200000",
        "Maximum records per cluster, and for all `keys` together.",
    ),
    optional_key(
        "service",
        ValueType::Table(&DYNAMIC_SERVICE),
        "",
        "Steering settings for names that clusters register.",
    ),
    optional_key(
        "name",
        Map("app", &ValueType::Table(&NAME_PATTERN)),
        "",
        "Settings for one name (relative to the zone) or a pattern such as `\"*.apps\"`. The most specific \
         match applies.",
    ),
]);

static NAME_PATTERN: TableSchema = TableSchema::new(&[
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "Health check that probes each name separately, with the name as HTTP Host and TLS SNI. Default: the \
         shared probes of `[dynamic.service]`.",
    ),
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Steering policy. Default: as in `[dynamic.service]`.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&CLUSTER),
        "",
        "Clusters that can serve these names. Default: all in `from`.",
    ),
    optional_key("ttl", TTL, "", "TTL of steered answers. Default: as in `[dynamic.service]`."),
    optional_key("detect_within", TTL, "", "See `[dynamic.service]`."),
    optional_key("ipv6", Enum(&["far", "off"]), "", "See `[dynamic.service]`."),
]);

static DYNAMIC_SERVICE: TableSchema = TableSchema::new(&[
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "Steering policy, limited to the clusters in `from`. Default: nearest first.",
    ),
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "Health check for the addresses. Default: the cluster's `check`.",
    ),
    optional_key(
        "ttl",
        TTL,
        "20s",
        "TTL of steered answers, regardless of the TTL in updates. Failures must be detected within this \
         time.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Allowed failure detection time. Set this if health checks need longer than `ttl`.",
    ),
    optional_key("answers", Integer(1, 64), "8", "Maximum addresses per answer."),
    optional_key(
        "all_down",
        Enum(&["serve-all", "servfail"]),
        "serve-all",
        "Response if all of a name's addresses are down in both families: the nearest cluster's addresses, \
         or SERVFAIL.",
    ),
    optional_key(
        "ipv6",
        Enum(&["far", "off"]),
        "",
        "`far` serves AAAA from the nearest cluster that has one; `off` accepts AAAA records but does not \
         serve them. Default: `far`, and `status` lists names with partial IPv6 coverage.",
    ),
    optional_key("sticky", Boolean, "false", "Always return the same addresses to a resolver without ECS."),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "`manual` requires `steerdns clear` before clients return to a failed cluster; `auto` uses the \
         cluster's setting.",
    ),
]);

static DNSSEC: TableSchema = TableSchema::new(&[
    optional_key("sign", Boolean, "false", "Sign the zone, generating a key if needed."),
    optional_key(
        "algorithm",
        Enum(&["ecdsa-p256", "ed25519"]),
        "ecdsa-p256",
        "Algorithm for new keys. Some old validators do not support Ed25519.",
    ),
    optional_key(
        "keys",
        Enum(&["one", "two"]),
        "one",
        "Keys to generate: `one` combined signing key, or `two` (KSK and ZSK).",
    ),
    optional_key(
        "proof",
        Enum(&["nsec", "nsec3"]),
        "nsec",
        "Denial-of-existence method. Use `nsec3` to hinder zone enumeration.",
    ),
    optional_key(
        "parent",
        NonEmptyList(&Text("address", "192.0.2.1")),
        "",
        "Parent nameservers to query for DS records during rollovers. Default: `[health] resolvers`, or the \
         system resolvers.",
    ),
    optional_key(
        "withdraw",
        Boolean,
        "false",
        "Request removal of the parent's DS records (RFC 8078). They must be gone before you disable \
         signing.",
    ),
]);

static CHALLENGE: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "Keys that can publish challenges by UPDATE. If unset, only the CLI and API can.",
    ),
    optional_key("lasts", Duration("1m", "7d"), "6h", "Time after which a leftover challenge is deleted."),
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
            "Steering policy. Default: nearest cluster first.",
        ),
        optional_key(
            "check",
            Text("check", "edge"),
            "",
            "Health check for the nodes. Default: the cluster's `check`.",
        ),
        optional_key(
            "ttl",
            TTL,
            "20s",
            "Answer TTL, in whole seconds. Failures must be detected within this time. Decrease this for \
             faster failover; increase it for fewer queries.",
        ),
        optional_key(
            "detect_within",
            TTL,
            "",
            "Allowed failure detection time. Set this if health checks need longer than `ttl`.",
        ),
        optional_key("answers", Integer(1, 64), "8", "Maximum addresses per answer."),
        optional_key(
            "spread_answers",
            Integer(1, 8),
            "1",
            "Return the best node from this many of the nearest clusters, for players that try the next \
             address. Values above 1 override `answers`.",
        ),
        optional_key(
            "all_down",
            AnyOf(&[Enum(&["serve-all", "servfail"]), ValueType::Table(&FALLBACK)]),
            "serve-all",
            "Response if all nodes are down in both address families: the nearest cluster's addresses (fail \
             open), SERVFAIL, or a fallback cluster.",
        ),
        optional_key(
            "ipv6",
            Enum(&["far", "off"]),
            "",
            "Required if only some clusters have IPv6. `far` serves AAAA from those clusters; `off` serves \
             no AAAA records.",
        ),
        optional_key(
            "sticky",
            Boolean,
            "false",
            "Always return the same addresses to a resolver without ECS. Enable this if sessions break when \
             players query again, and set `answers = 1` because record order rotates.",
        ),
        optional_key(
            "failback",
            Enum(&["auto", "manual"]),
            "auto",
            "`manual` requires `steerdns clear` before clients return to a failed cluster; `auto` uses the \
             cluster's setting.",
        ),
        optional_key(
            "demand",
            Number(0.0, 1_000_000.0, &[0.0]),
            "1",
            "Load per client relative to other services, for load balancing.",
        ),
        optional_key(
            "https",
            AnyOf(&[Boolean, BINDING]),
            "false",
            "Serve steered HTTPS records (RFC 9460). Browsers then upgrade `http://` to `https://`.",
        ),
        optional_key("svcb", AnyOf(&[Boolean, BINDING]), "false", "Serve steered SVCB records (RFC 9460)."),
        optional_key(
            "srv",
            AnyOf(&[OWNER_PREFIX, NonEmptyList(&OWNER_PREFIX), ValueType::Table(&SRV)]),
            "",
            "Serve steered SRV records (RFC 2782). Requires `expose = \"nodes\"`.",
        ),
    ],
    extends: Some(&POLICY),
};

static FALLBACK: TableSchema =
    TableSchema::new(&[required_key("fallback", CLUSTER, "Cluster to serve instead.")]);

static EXPOSE: TableSchema = TableSchema::new(&[
    required_key(
        "names",
        EXPOSED_NAMES,
        "`clusters` publishes `<cluster>.<zone>`; `nodes` also publishes `<node>.<cluster>.<zone>`.",
    ),
    optional_key(
        "clusters",
        Enum(&["steered", "plain"]),
        "steered",
        "Nodes returned for a cluster name: healthy ones (`steered`) or all (`plain`).",
    ),
    optional_key(
        "check",
        Text("check", "edge"),
        "",
        "Health check for cluster names, if a service uses it on that cluster. Other clusters use their own.",
    ),
    optional_key("ttl", TTL, "20s", "TTL of these names."),
]);

const BINDING: ValueType = ValueType::Table(&HTTPS);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "name",
        Text("name relative to the service", "_8443._https"),
        "",
        "Owner name of the record. Default: the service name.",
    ),
    optional_key("alpn", NonEmptyList(&Text("protocol", "h2")), "", "ALPN protocols to advertise."),
    optional_key("port", PORT, "", "Port, if not the scheme's default."),
    optional_key(
        "next",
        NEXT_CLUSTERS,
        "",
        "Number of backup clusters to list. Default: 1 if `expose` is set.",
    ),
]);

static SRV: TableSchema = TableSchema::new(&[
    required_key("names", NonEmptyList(&OWNER_PREFIX), "Owner names of the records."),
    optional_key("port", PORT, "", "Port. Default: the health check's port."),
    optional_key("next", NEXT_CLUSTERS, "", "Number of backup clusters to list. Default: 1."),
]);

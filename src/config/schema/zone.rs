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
        "A name whose addresses are steered, relative to the zone: `\"@\"` is the apex, `\"*.play\"` a wildcard.",
    ),
    optional_key(
        "policy",
        Map("everywhere", &ValueType::Table(&POLICY)),
        "",
        "Policies of this zone alone; their names differ from those in clusters.toml.",
    ),
    optional_key(
        "expose",
        AnyOf(&[EXPOSED_NAMES, ValueType::Table(&EXPOSE)]),
        "",
        "Names for clusters, and with `nodes` for nodes: [names](names.md).",
    ),
    optional_key(
        "export",
        Enum(&["plan", "health"]),
        "plan",
        "What transfers contain: `plan`, the answers while all nodes are up, or `health`, the current ones: [secondaries](secondaries.md).",
    ),
    optional_key(
        "dnssec",
        ValueType::Table(&DNSSEC),
        "",
        "Whether and how the zone is signed: [DNSSEC](dnssec.md).",
    ),
    optional_key(
        "challenge",
        Map("play", &ValueType::Table(&CHALLENGE)),
        "",
        "A name that ACME clients prove control of, so that its certificate renews: [certificates](certificates.md).",
    ),
    optional_key(
        "transfer",
        ValueType::Table(&TRANSFER),
        "",
        "The secondaries of this zone, instead of those in steerdns.toml.",
    ),
    optional_key(
        "dynamic",
        ValueType::Table(&DYNAMIC),
        "",
        "Lets machines write the zone's records by UPDATE: [dynamic zones](dynamic.md).",
    ),
]);

static DYNAMIC: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "The keys that write ordinary records. They share them.",
    ),
    optional_key(
        "from",
        Map("sin", &AnyOf(&[TSIG_KEY_NAME, NonEmptyList(&TSIG_KEY_NAME)])),
        "",
        "The clusters whose addresses are steered, each with the key by which it writes, or with several while one replaces another.",
    ),
    optional_key(
        "networks",
        NonEmptyList(&NETWORK),
        "",
        "The networks of the addresses that clusters may write, and so of their probes. `from` needs it, or `load_balancers`.",
    ),
    optional_key(
        "load_balancers",
        NonEmptyList(&Text("domain", "elb.amazonaws.com")),
        "",
        "A cluster's CNAME to a name in one of these domains is a load balancer: it is resolved, probed and steered.",
    ),
    optional_key(
        "max_records",
        Integer(1, 1_000_000),
        "200000",
        "The most records of each cluster, and of `keys`.",
    ),
    optional_key(
        "service",
        ValueType::Table(&DYNAMIC_SERVICE),
        "",
        "How the names that clusters write are steered.",
    ),
    optional_key(
        "name",
        Map("app", &ValueType::Table(&NAME_PATTERN)),
        "",
        "Other settings for one name, relative to the zone, or with `\"*.apps\"` for all names below one. The most specific pattern applies.",
    ),
]);

static NAME_PATTERN: TableSchema = TableSchema::new(&[
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "The check of these names. Each name is probed separately, with the name as HTTP Host and TLS SNI. Without it, they share the \
         probes of `[dynamic.service]`.",
    ),
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "The policy; without it, that of `[dynamic.service]`.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&CLUSTER),
        "",
        "The clusters that may serve these names; without it, all of `from`.",
    ),
    optional_key("ttl", TTL, "", "The TTL of steered answers; without it, that of `[dynamic.service]`."),
    optional_key("detect_within", TTL, "", "As in `[dynamic.service]`."),
    optional_key("ipv6", Enum(&["far", "off"]), "", "As in `[dynamic.service]`."),
]);

static DYNAMIC_SERVICE: TableSchema = TableSchema::new(&[
    optional_key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "The policy, of which only clusters that write count. Without it, the nearest comes first.",
    ),
    optional_key(
        "check",
        Text("check", "ingress"),
        "",
        "The check that decides which addresses are up; without it, that of the cluster.",
    ),
    optional_key(
        "ttl",
        TTL,
        "20s",
        "The TTL of steered answers, whatever TTL clusters write. Probes must find a dead address within it.",
    ),
    optional_key(
        "detect_within",
        TTL,
        "",
        "Accepts that probes take so long to find a dead address, though that is longer than `ttl`.",
    ),
    optional_key("answers", Integer(1, 64), "8", "The most addresses in an answer."),
    optional_key(
        "all_down",
        Enum(&["serve-all", "servfail"]),
        "serve-all",
        "The answer while no address of a name is up in any family: those of the nearest cluster that wrote it, or SERVFAIL.",
    ),
    optional_key(
        "ipv6",
        Enum(&["far", "off"]),
        "",
        "`far` answers AAAA with the nearest cluster that wrote one; `off` accepts AAAA records but does not serve them. Without it, as \
         `far`, and `status` lists names that have IPv6 in only some clusters.",
    ),
    optional_key(
        "sticky",
        Boolean,
        "false",
        "Whether a resolver that sends no client subnet always gets the same addresses.",
    ),
    optional_key(
        "failback",
        Enum(&["auto", "manual"]),
        "auto",
        "How clients return to a cluster all of whose addresses failed: `auto` as the cluster says, or `manual`.",
    ),
]);

static DNSSEC: TableSchema = TableSchema::new(&[
    optional_key(
        "sign",
        Boolean,
        "false",
        "Whether steerdns signs the zone. It makes a key if there is none.",
    ),
    optional_key(
        "algorithm",
        Enum(&["ecdsa-p256", "ed25519"]),
        "ecdsa-p256",
        "The algorithm of the key that it makes. Some old validators do not know Ed25519.",
    ),
    optional_key(
        "keys",
        Enum(&["one", "two"]),
        "one",
        "How many keys it makes: `one` that signs everything, or `two`, of which the parent knows the one that signs the other.",
    ),
    optional_key(
        "proof",
        Enum(&["nsec", "nsec3"]),
        "nsec",
        "The records that prove what does not exist. `nsec3` hides the names of the zone from whoever would list them.",
    ),
    optional_key(
        "parent",
        NonEmptyList(&Text("address", "192.0.2.1")),
        "",
        "Nameservers of the parent zone, which rollovers ask for its DS records; without them the system's resolvers.",
    ),
    optional_key(
        "withdraw",
        Boolean,
        "false",
        "Asks the parent to remove its DS records (RFC 8078). Only once they are gone may the zone go unsigned.",
    ),
]);

static CHALLENGE: TableSchema = TableSchema::new(&[
    optional_key(
        "keys",
        NonEmptyList(&TSIG_KEY_NAME),
        "",
        "The keys that may change it by UPDATE; without any, only commands and the API may.",
    ),
    optional_key(
        "lasts",
        Duration("1m", "7d"),
        "6h",
        "A proof that no client removes is removed after this long.",
    ),
]);

const EXPOSED_NAMES: ValueType = Enum(&["clusters", "nodes"]);
const TTL: ValueType = Duration("1s", "1d");
const PORT: ValueType = Integer(1, 65_535);
/// How many clusters are listed after the first.
const NEXT_CLUSTERS: ValueType = Integer(0, 8);
const OWNER_PREFIX: ValueType = Text("name below the service's", "_rtmp._tcp");

static SERVICE: TableSchema = TableSchema {
    keys: &[
        optional_key(
            "policy",
            Text("policy", "everywhere"),
            "",
            "The policy. Without it, the nearest cluster comes first.",
        ),
        optional_key(
            "check",
            Text("check", "edge"),
            "",
            "The check that decides which nodes are up; without it, that of the cluster.",
        ),
        optional_key(
            "ttl",
            TTL,
            "20s",
            "The TTL of answers, in whole seconds. Probes must find a dead node within it. Turn it down where viewers stay too long \
             on a dead node, up where resolvers ask too much.",
        ),
        optional_key(
            "detect_within",
            TTL,
            "",
            "Accepts that probes take so long to find a dead node, though that is longer than `ttl`.",
        ),
        optional_key("answers", Integer(1, 64), "8", "The most addresses in an answer."),
        optional_key(
            "spread_answers",
            Integer(1, 8),
            "1",
            "How many of the nearest clusters are in an answer, each with its best node, for players that try the next address. With more \
             than 1, `answers` does not count.",
        ),
        optional_key(
            "all_down",
            AnyOf(&[Enum(&["serve-all", "servfail"]), ValueType::Table(&FALLBACK)]),
            "serve-all",
            "The answer while no node is up in any address family: all addresses of the nearest cluster, SERVFAIL, or another cluster.",
        ),
        optional_key(
            "ipv6",
            Enum(&["far", "off"]),
            "",
            "Where some clusters lack IPv6: `far` answers AAAA with those that have it, `off` with no records.",
        ),
        optional_key(
            "sticky",
            Boolean,
            "false",
            "Whether a resolver that sends no client subnet always gets the same addresses. Turn it on where sessions break when \
             players query again, with `answers = 1`, since players take the first address and the order changes.",
        ),
        optional_key(
            "failback",
            Enum(&["auto", "manual"]),
            "auto",
            "How its clients return to a cluster that failed as a whole: `auto` as the cluster says, or `manual` for once an operator \
             runs `steerdns clear`.",
        ),
        optional_key(
            "demand",
            Number(0.0, 1_000_000.0, &[0.0]),
            "1",
            "The load of one of its clients where load is balanced, relative to other services.",
        ),
        optional_key(
            "https",
            AnyOf(&[Boolean, BINDING]),
            "false",
            "HTTPS records (RFC 9460) with the same clusters: [names](names.md).",
        ),
        optional_key(
            "svcb",
            AnyOf(&[Boolean, BINDING]),
            "false",
            "SVCB records (RFC 9460) with the same clusters.",
        ),
        optional_key(
            "srv",
            AnyOf(&[OWNER_PREFIX, NonEmptyList(&OWNER_PREFIX), ValueType::Table(&SRV)]),
            "",
            "SRV records (RFC 2782) with the same nodes, which must have names (`expose`).",
        ),
    ],
    extends: Some(&POLICY),
};

static FALLBACK: TableSchema =
    TableSchema::new(&[required_key("fallback", CLUSTER, "The cluster whose nodes are answered instead.")]);

static EXPOSE: TableSchema = TableSchema::new(&[
    required_key(
        "names",
        EXPOSED_NAMES,
        "What gets names: `<cluster>.<zone>`, and with `nodes` `<node>.<cluster>.<zone>`.",
    ),
    optional_key(
        "clusters",
        Enum(&["steered", "plain"]),
        "steered",
        "The answer for a cluster's name: its nodes that are up, or all.",
    ),
    optional_key(
        "check",
        Text("check", "edge"),
        "",
        "The check of a service, for the names of the clusters to which that leads; others have their own.",
    ),
    optional_key("ttl", TTL, "20s", "The TTL of these answers."),
]);

const BINDING: ValueType = ValueType::Table(&HTTPS);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "name",
        Text("name below the service's", "_8443._https"),
        "",
        "The owner of the record; without it the service itself.",
    ),
    optional_key("alpn", NonEmptyList(&Text("protocol", "h2")), "", "The protocols of the service."),
    optional_key("port", PORT, "", "The port, where it is not the default of the scheme."),
    optional_key(
        "next",
        NEXT_CLUSTERS,
        "",
        "How many clusters are named behind the first; without it one, where clusters have names.",
    ),
]);

static SRV: TableSchema = TableSchema::new(&[
    required_key("names", NonEmptyList(&OWNER_PREFIX), "The owners of the records."),
    optional_key("port", PORT, "", "The port; without it that of the check."),
    optional_key("next", NEXT_CLUSTERS, "", "How many clusters are named behind the first; without it one."),
]);

//! The keys of `zones/<origin>.toml`.

use super::key::Form::{Duration, Either, Filled, Flag, Named, Number, Text, Whole, Word};
use super::key::{Form, Table, key, need};
use super::policies::{CLUSTER, POLICY};
use super::server::{NETWORK, SIGNER, TRANSFER};

pub(super) static ROOT: Table = Table::of(&[
    key(
        "service",
        Named("play", &Form::Table(&SERVICE)),
        "",
        "A name whose addresses are steered, relative to the zone: `\"@\"` is the apex, `\"*.play\"` a wildcard.",
    ),
    key(
        "policy",
        Named("everywhere", &Form::Table(&POLICY)),
        "",
        "Policies of this zone alone; their names differ from those in clusters.toml.",
    ),
    key(
        "expose",
        Either(&[NAMES, Form::Table(&EXPOSE)]),
        "",
        "Names for clusters, and with `nodes` for nodes: [names](names.md).",
    ),
    key(
        "export",
        Word(&["plan", "health"]),
        "plan",
        "What transfers contain: `plan`, the answers while all nodes are up, or `health`, the current ones: [secondaries](secondaries.md).",
    ),
    key("dnssec", Form::Table(&DNSSEC), "", "Whether and how the zone is signed: [DNSSEC](dnssec.md)."),
    key(
        "challenge",
        Named("play", &Form::Table(&CHALLENGE)),
        "",
        "A name that ACME clients prove control of, so that its certificate renews: [certificates](certificates.md).",
    ),
    key(
        "transfer",
        Form::Table(&TRANSFER),
        "",
        "The secondaries of this zone, instead of those in steerdns.toml.",
    ),
    key(
        "dynamic",
        Form::Table(&DYNAMIC),
        "",
        "Lets machines write the zone's records by UPDATE: [dynamic zones](dynamic.md).",
    ),
]);

static DYNAMIC: Table = Table::of(&[
    key("keys", Filled(&SIGNER), "", "The keys that write ordinary records. They share them."),
    key(
        "from",
        Named("sin", &Either(&[SIGNER, Filled(&SIGNER)])),
        "",
        "The clusters whose addresses are steered, each with the key by which it writes, or with several while one replaces another.",
    ),
    key(
        "networks",
        Filled(&NETWORK),
        "",
        "The networks of the addresses that clusters may write, and so of their probes. `from` needs it, or `load_balancers`.",
    ),
    key(
        "load_balancers",
        Filled(&Text("domain", "elb.amazonaws.com")),
        "",
        "A cluster's CNAME to a name in one of these domains is a load balancer: it is resolved, probed and steered.",
    ),
    key("max_records", Whole(1, 1_000_000), "200000", "The most records of each cluster, and of `keys`."),
    key("service", Form::Table(&WRITTEN), "", "How the names that clusters write are steered."),
    key(
        "name",
        Named("app", &Form::Table(&PATTERN)),
        "",
        "Other settings for one name, relative to the zone, or with `\"*.apps\"` for all names below one. The most specific pattern applies.",
    ),
]);

static PATTERN: Table = Table::of(&[
    key(
        "check",
        Text("check", "ingress"),
        "",
        "The check of these names. Each name is probed separately, with the name as HTTP Host and TLS SNI. Without it, they share the \
         probes of `[dynamic.service]`.",
    ),
    key("policy", Text("policy", "everywhere"), "", "The policy; without it, that of `[dynamic.service]`."),
    key(
        "clusters",
        Filled(&CLUSTER),
        "",
        "The clusters that may serve these names; without it, all of `from`.",
    ),
    key("ttl", TTL, "", "The TTL of steered answers; without it, that of `[dynamic.service]`."),
    key("detect_within", TTL, "", "As in `[dynamic.service]`."),
    key("ipv6", Word(&["far", "off"]), "", "As in `[dynamic.service]`."),
]);

static WRITTEN: Table = Table::of(&[
    key(
        "policy",
        Text("policy", "everywhere"),
        "",
        "The policy, of which only clusters that write count. Without it, the nearest comes first.",
    ),
    key(
        "check",
        Text("check", "ingress"),
        "",
        "The check that decides which addresses are up; without it, that of the cluster.",
    ),
    key(
        "ttl",
        TTL,
        "20s",
        "The TTL of steered answers, whatever TTL clusters write. Probes must find a dead address within it.",
    ),
    key(
        "detect_within",
        TTL,
        "",
        "Accepts that probes take so long to find a dead address, though that is longer than `ttl`.",
    ),
    key("answers", Whole(1, 64), "8", "The most addresses in an answer."),
    key(
        "all_down",
        Word(&["serve-all", "servfail"]),
        "serve-all",
        "The answer while no address of a name is up in any family: those of the nearest cluster that wrote it, or SERVFAIL.",
    ),
    key(
        "ipv6",
        Word(&["far", "off"]),
        "",
        "`far` answers AAAA with the nearest cluster that wrote one; `off` accepts AAAA records but does not serve them. Without it, as \
         `far`, and `status` lists names that have IPv6 in only some clusters.",
    ),
    key(
        "sticky",
        Flag,
        "false",
        "Whether a resolver that sends no client subnet always gets the same addresses.",
    ),
    key(
        "failback",
        Word(&["auto", "manual"]),
        "auto",
        "How clients return to a cluster all of whose addresses failed: `auto` as the cluster says, or `manual`.",
    ),
]);

static DNSSEC: Table = Table::of(&[
    key("sign", Flag, "false", "Whether steerdns signs the zone. It makes a key if there is none."),
    key(
        "algorithm",
        Word(&["ecdsa-p256", "ed25519"]),
        "ecdsa-p256",
        "The algorithm of the key that it makes. Some old validators do not know Ed25519.",
    ),
    key(
        "keys",
        Word(&["one", "two"]),
        "one",
        "How many keys it makes: `one` that signs everything, or `two`, of which the parent knows the one that signs the other.",
    ),
    key(
        "proof",
        Word(&["nsec", "nsec3"]),
        "nsec",
        "The records that prove what does not exist. `nsec3` hides the names of the zone from whoever would list them.",
    ),
    key(
        "parent",
        Filled(&Text("address", "192.0.2.1")),
        "",
        "Nameservers of the parent zone, which rollovers ask for its DS records; without them the system's resolvers.",
    ),
    key(
        "withdraw",
        Flag,
        "false",
        "Asks the parent to remove its DS records (RFC 8078). Only once they are gone may the zone go unsigned.",
    ),
]);

static CHALLENGE: Table = Table::of(&[
    key(
        "keys",
        Filled(&SIGNER),
        "",
        "The keys that may change it by UPDATE; without any, only commands and the API may.",
    ),
    key("lasts", Duration("1m", "7d"), "6h", "A proof that no client removes is removed after this long."),
]);

const NAMES: Form = Word(&["clusters", "nodes"]);
const TTL: Form = Duration("1s", "1d");
const PORT: Form = Whole(1, 65_535);
/// How many further clusters are named.
const NEXT: Form = Whole(0, 8);
const BELOW: Form = Text("name below the service's", "_rtmp._tcp");

static SERVICE: Table = Table {
    keys: &[
        key(
            "policy",
            Text("policy", "everywhere"),
            "",
            "The policy. Without it, the nearest cluster comes first.",
        ),
        key(
            "check",
            Text("check", "edge"),
            "",
            "The check that decides which nodes are up; without it, that of the cluster.",
        ),
        key(
            "ttl",
            TTL,
            "20s",
            "The TTL of answers, in whole seconds. Probes must find a dead node within it. Turn it down where viewers stay too long \
             on a dead node, up where resolvers ask too much.",
        ),
        key(
            "detect_within",
            TTL,
            "",
            "Accepts that probes take so long to find a dead node, though that is longer than `ttl`.",
        ),
        key("answers", Whole(1, 64), "8", "The most addresses in an answer."),
        key(
            "spread_answers",
            Whole(1, 8),
            "1",
            "How many of the nearest clusters are in an answer, each with its best node, for players that try the next address. With more \
             than 1, `answers` does not count.",
        ),
        key(
            "all_down",
            Either(&[Word(&["serve-all", "servfail"]), Form::Table(&FALLBACK)]),
            "serve-all",
            "The answer while no node is up in any address family: all addresses of the nearest cluster, SERVFAIL, or another cluster.",
        ),
        key(
            "ipv6",
            Word(&["far", "off"]),
            "",
            "Where some clusters lack IPv6: `far` answers AAAA with those that have it, `off` with no records.",
        ),
        key(
            "sticky",
            Flag,
            "false",
            "Whether a resolver that sends no client subnet always gets the same addresses. Turn it on where sessions break when \
             players query again, with `answers = 1`, since players take the first address and the order changes.",
        ),
        key(
            "failback",
            Word(&["auto", "manual"]),
            "auto",
            "How its clients return to a cluster that failed as a whole: `auto` as the cluster says, or `manual` for once an operator \
             runs `steerdns clear`.",
        ),
        key(
            "demand",
            Number(0.0, 1_000_000.0, &[0.0]),
            "1",
            "The load of one of its clients where load is balanced, relative to other services.",
        ),
        key(
            "https",
            Either(&[Flag, BINDING]),
            "false",
            "HTTPS records (RFC 9460) with the same clusters: [names](names.md).",
        ),
        key("svcb", Either(&[Flag, BINDING]), "false", "SVCB records (RFC 9460) with the same clusters."),
        key(
            "srv",
            Either(&[BELOW, Filled(&BELOW), Form::Table(&SRV)]),
            "",
            "SRV records (RFC 2782) with the same nodes, which must have names (`expose`).",
        ),
    ],
    also: Some(&POLICY),
};

static FALLBACK: Table =
    Table::of(&[need("fallback", CLUSTER, "The cluster whose nodes are answered instead.")]);

static EXPOSE: Table = Table::of(&[
    need("names", NAMES, "What gets names: `<cluster>.<zone>`, and with `nodes` `<node>.<cluster>.<zone>`."),
    key(
        "clusters",
        Word(&["steered", "plain"]),
        "steered",
        "The answer for a cluster's name: its nodes that are up, or all.",
    ),
    key(
        "check",
        Text("check", "edge"),
        "",
        "The check of a service, for the names of the clusters to which that leads; others have their own.",
    ),
    key("ttl", TTL, "20s", "The TTL of these answers."),
]);

const BINDING: Form = Form::Table(&HTTPS);

static HTTPS: Table = Table::of(&[
    key(
        "name",
        Text("name below the service's", "_8443._https"),
        "",
        "The owner of the record; without it the service itself.",
    ),
    key("alpn", Filled(&Text("protocol", "h2")), "", "The protocols of the service."),
    key("port", PORT, "", "The port, where it is not the default of the scheme."),
    key(
        "next",
        NEXT,
        "",
        "How many clusters are named behind the first; without it one, where clusters have names.",
    ),
]);

static SRV: Table = Table::of(&[
    need("names", Filled(&BELOW), "The owners of the records."),
    key("port", PORT, "", "The port; without it that of the check."),
    key("next", NEXT, "", "How many clusters are named behind the first; without it one."),
]);

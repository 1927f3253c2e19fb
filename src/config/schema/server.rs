//! The schema of steerdns.toml.

use super::alerts;
use super::key::ValueType::{
    AnyOf, Boolean, Duration, Enum, Integer, List, Map, NonEmptyList, Number, Secret, Text,
};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key, required_key_unless};
use crate::server::RemovalPolicy;
use crate::server::https::ClientHeader;
use steerdns_core::dns::wire::tsig::TsigAlgorithm;
use steerdns_core::topology::geo::embedded::BuiltinTable;

/// An address to listen on.
const SOCKET: ValueType = Text("address and port", "127.0.0.1:5300");
pub(super) const NETWORK: ValueType = Text("network", "192.0.2.0/24");
/// The name of a TSIG key.
pub(super) const TSIG_KEY_NAME: ValueType = Text("name of a key", "standby.example.com");

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    required_key("listen", NonEmptyList(&SOCKET), "The addresses that answer queries, over UDP and TCP.")
        .with_example(r#"["127.0.0.1:5300", "[::1]:5300"]"#),
    optional_key(
        "zones",
        Text("path", "zones"),
        "zones",
        "The directory of the zones' files; with `[git]`, within the repository.",
    ),
    optional_key(
        "state",
        Text("path", "state"),
        "state",
        "The directory of what survives a restart; it holds nothing else.",
    ),
    optional_key(
        "nsid",
        Text("text, at most 64 octets", "sin-ns1"),
        "",
        "The name of this server: in alerts, and for `dig +nsid`, `id.server` and `hostname.bind`.",
    ),
    optional_key(
        "user",
        Text("user, or user:group", "steerdns"),
        "",
        "The user that the program becomes once its ports are open.",
    ),
    optional_key(
        "log",
        AnyOf(&[LEVEL, ValueType::Table(&LOG)]),
        "info",
        "The least severe messages that are logged, or a table: [logs](logs.md).",
    ),
    optional_key(
        "dnstap",
        ValueType::Table(&DNSTAP),
        "",
        "The program that receives whole queries and answers: [logs](logs.md).",
    ),
    optional_key(
        "minimal_responses",
        Boolean,
        "false",
        "Whether answers leave out all records that a client can do without. Turn it on where amplification matters more than round trips.",
    ),
    optional_key("udp", ValueType::Table(&UDP), "", "Answering over UDP."),
    optional_key("tcp", ValueType::Table(&TCP), "", "Answering over TCP (RFC 7766): [limits](limits.md)."),
    optional_key(
        "https",
        ValueType::Table(&HTTPS),
        "",
        "DNS over HTTPS, TLS and QUIC, HTTPDNS, and Content Steering for players: [https](https.md).",
    ),
    optional_key("edns", ValueType::Table(&EDNS), "", "The size of answers over UDP."),
    optional_key(
        "ecs",
        ValueType::Table(&ECS),
        "",
        "Client subnets (RFC 7871): \"Tiles and scopes\" in [steering](steering.md).",
    ),
    optional_key("geoip", ValueType::Table(&GEOIP), "", "The location of addresses: [geoip](geoip.md)."),
    optional_key("explain", ValueType::Table(&EXPLAIN), "", "Access to `dig TXT _why.<service>`."),
    optional_key("rrl", ValueType::Table(&RRL), "", "Response rate limiting: [limits](limits.md)."),
    optional_key("cookies", ValueType::Table(&COOKIES), "", "DNS cookies (RFC 7873): [limits](limits.md)."),
    optional_key(
        "key",
        Map("standby.example.com", &ValueType::Table(&KEY)),
        "",
        "TSIG keys (RFC 8945), by name.",
    ),
    optional_key(
        "transfer",
        ValueType::Table(&TRANSFER),
        "",
        "The secondaries of all zones: [secondaries](secondaries.md).",
    ),
    optional_key(
        "admin",
        ValueType::Table(&ADMIN),
        "",
        "The HTTP listener for operators and their tools; without it there is none.",
    ),
    optional_key(
        "health",
        ValueType::Table(&HEALTH),
        "",
        "When the server distrusts its own probes: \"Self-doubt\" in [health](health.md).",
    ),
    optional_key(
        "reload",
        ValueType::Table(&RELOAD),
        "",
        "Reloading changed files without a command: [changes](changes.md).",
    ),
    optional_key(
        "git",
        ValueType::Table(&GIT),
        "",
        "The repository that the zones come from: [changes](changes.md).",
    ),
    optional_key(
        "fleet",
        ValueType::Table(&FLEET),
        "",
        "The other nameservers of the same zones, which share overrides, verdicts and alerts: [fleet](fleet.md).",
    ),
    optional_key(
        "alert",
        ValueType::Table(&alerts::ALERT),
        "",
        "Alerts: when they are sent, and to whom: [alerts](alerts.md).",
    ),
]);

const LEVEL: ValueType = Enum(&["error", "warn", "info", "debug", "trace"]);
const PROBABILITY: ValueType = Number(0.0, 1.0, &[0.0]);

static LOG: TableSchema = TableSchema::new(&[
    optional_key(
        "level",
        LEVEL,
        "info",
        "The least severe messages that are logged. `debug` includes every probe.",
    ),
    optional_key(
        "format",
        Enum(&["auto", "text", "json", "journald"]),
        "auto",
        "`auto`: text on a terminal, fields for journald, else JSON.",
    ),
    optional_key(
        "queries",
        ValueType::Table(&QUERIES),
        "",
        "Logs a sample of the queries, with the reason of each answer.",
    ),
]);

static QUERIES: TableSchema = TableSchema::new(&[
    optional_key("per_second", Integer(1, 100_000), "10", "The most queries that are logged in a second."),
    optional_key("sample", PROBABILITY, "1", "The probability of each query to be logged."),
    optional_key(
        "addresses",
        Enum(&["cut", "whole"]),
        "cut",
        "`cut`: addresses are logged as their /24 or /56.",
    ),
]);

static DNSTAP: TableSchema = TableSchema::new(&[
    required_key_unless(
        "socket",
        &["address"],
        Text("path", "/run/dnstap.sock"),
        "The Unix socket of the receiver.",
    ),
    required_key_unless(
        "address",
        &["socket"],
        Text("address and port", "192.0.2.9:6000"),
        "The TCP address of the receiver.",
    ),
    optional_key("sample", PROBABILITY, "1", "The probability of each query to be sent, with its answer."),
]);

static UDP: TableSchema = TableSchema::new(&[
    optional_key(
        "threads",
        Integer(0, 1024),
        "0",
        "Answering threads for each address; 0: one per core. `xdp` adds one for each receive queue.",
    ),
    optional_key(
        "engine",
        Enum(&["auto", "mmsg", "portable", "hickory", "xdp"]),
        "auto",
        "How datagrams are received and sent: `mmsg` in batches (Linux alone), `portable` one a system call, `hickory` by \
         hickory-server. `auto` takes `mmsg` where it can. `xdp` answers [in front of the kernel's sockets](install.md#xdp) on `interface` \
         (Linux alone), and by `auto` whatever is left.",
    ),
    optional_key(
        "interface",
        Text("name of an interface", "eth0"),
        "",
        "For `xdp`: the Ethernet interface on which queries arrive.",
    ),
    optional_key(
        "zero_copy",
        Boolean,
        "true",
        "For `xdp`: the card reads and writes the server's memory, if its driver can. Turn it off if that driver loses packets.",
    ),
]);

static TCP: TableSchema = TableSchema::new(&[
    optional_key(
        "idle",
        Duration("1s", "1h"),
        "10s",
        "A connection without a query is closed after this long.",
    ),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "32",
        "The most connections of one client; at most `connections`.",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "1024",
        "The most connections in all; each may hold 148 KiB. One more closes the one that has been idle for the longest.",
    ),
]);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "listen",
        List(&Text("address and port", "0.0.0.0:443")),
        "[]",
        "The addresses that answer HTTPS; HTTP for a proxy, where there is no `certificate`.",
    ),
    optional_key(
        "dot_listen",
        List(&Text("address and port", "0.0.0.0:853")),
        "[]",
        "The addresses that answer DNS over TLS (RFC 7858).",
    ),
    optional_key(
        "doq_listen",
        List(&Text("address and port", "0.0.0.0:853")),
        "[]",
        "The addresses that answer DNS over QUIC (RFC 9250).",
    ),
    optional_key(
        "certificate",
        Text("path", "fullchain.pem"),
        "",
        "The certificate and its chain, as PEM. Changed files are read within seconds.",
    ),
    optional_key("key", Text("path", "privkey.pem"), "", "The private key of the certificate, as PEM."),
    optional_key(
        "proxies",
        List(&NETWORK),
        "[]",
        "The addresses or networks of proxies that name the client, by the PROXY protocol or the header `Forwarded` or `X-Forwarded-For`. Not over QUIC.",
    ),
    optional_key(
        "client_header",
        Enum(&enum_keywords(&ClientHeader::ALL)),
        "",
        "The header by which those proxies name the client. Without it either counts, and a client for whom both came and differ has no rights by \
         its address: a proxy that writes the one passes on what clients write into the other.",
    ),
    optional_key(
        "idle",
        Duration("1s", "1h"),
        "60s",
        "A connection without a question is closed after this long.",
    ),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "256",
        "The most connections of one client; at most `connections`. Many viewers may share the address of a carrier.",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "4096",
        "The most connections over TLS, and as many to each address of `doq`; one more over TLS closes the one that has been idle the longest, and one more over QUIC is refused.",
    ),
    optional_key(
        "ttl",
        Duration("1s", "1d"),
        "20s",
        "Players ask again after this time at the latest, and earlier where the `ttl` of the service is lower.",
    ),
    optional_key(
        "drain",
        Duration("0s", "1d"),
        "5m",
        "How long players take to leave a drained cluster, or to go back to a better one that was out: a part of them at a time.",
    ),
]);

static EDNS: TableSchema = TableSchema::new(&[optional_key(
    "size",
    Integer(512, 4096),
    "1232",
    "The largest answer over UDP, in octets. Turn it down where large answers get lost; up only where all clients are on networks \
     of your own.",
)]);

static ECS: TableSchema = TableSchema::new(&[optional_key(
    "distrust",
    List(&NETWORK),
    "[]",
    "Networks of resolvers that send wrong client subnets: such a resolver is answered by its own address, with scope 0.",
)]);

static GEOIP: TableSchema = TableSchema::new(&[
    optional_key(
        "builtin",
        Enum(&enum_keywords(&BuiltinTable::ALL)),
        "countries",
        "The built-in table. `regions` (recommended) resolves regions within countries, and fills in what `databases` lack. `countries` has one location per country, and is used only without `databases`.",
    ),
    optional_key(
        "databases",
        List(&Text("path", "geoip/City.mmdb")),
        "[]",
        "GeoIP databases: each field comes from the first that has it.",
    ),
    optional_key(
        "geofeeds",
        List(&Text("path", "geoip/own.csv")),
        "[]",
        "Geofeeds (RFC 8805), which override the databases.",
    ),
]);

static EXPLAIN: TableSchema =
    TableSchema::new(&[optional_key("allow", List(&NETWORK), LOOPBACK, "The networks that may ask.")]);

const LOOPBACK: &str = r#"["127.0.0.0/8", "::1/128"]"#;

static RRL: TableSchema = TableSchema::new(&[
    optional_key(
        "rate",
        Integer(0, 10_000_000),
        "500",
        "The most answers of one kind that a network gets in a second; 0: no limit. Turn it up where \
         `steerdns_rate_limited_total` grows without an attack.",
    ),
    optional_key(
        "slip",
        Integer(0, 100),
        "2",
        "Beyond that, one answer in so many is sent empty, with TC, so that clients ask again over TCP; 0: none, 1: all.",
    ),
    optional_key("ipv4", Integer(1, 32), "24", "The prefix length of an IPv4 network."),
    optional_key("ipv6", Integer(1, 64), "56", "The prefix length of an IPv6 network."),
    optional_key(
        "allow",
        List(&NETWORK),
        LOOPBACK,
        "Networks without a limit. Add resolvers that serve very many viewers.",
    ),
]);

static COOKIES: TableSchema = TableSchema::new(&[
    optional_key("enabled", Boolean, "true", "Whether the server sends and checks cookies."),
    optional_key(
        "secret_file",
        Text("path", "cookies"),
        "",
        "32 hexadecimal digits a line: the first secret makes cookies, all are accepted. Without it, the server makes its own; \
         servers behind one address must share one.",
    ),
]);

static KEY: TableSchema = TableSchema::new(&[
    optional_key(
        "algorithm",
        Enum(&enum_keywords(&TsigAlgorithm::ALL)),
        "hmac-sha256",
        "The algorithm of the signatures. Without this key, the one that `secret_file` names comes before the default.",
    ),
    required_key_unless(
        "secret_file",
        &["secret"],
        Text("path", "sin.key"),
        "The file of the secret: base64, or the output of `tsig-keygen` or `keymgr -t`.",
    ),
    required_key_unless(
        "secret",
        &["secret_file"],
        Secret("base64", "c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy"),
        "The secret itself.",
    ),
]);

pub(super) static TRANSFER: TableSchema = TableSchema::new(&[
    optional_key(
        "allow",
        List(&AnyOf(&[NETWORK, ValueType::Table(&GRANT)])),
        "[]",
        "The clients that may transfer zones: a network, or a table whose keys must all match.",
    ),
    optional_key(
        "notify",
        List(&AnyOf(&[SECONDARY, ValueType::Table(&NOTIFY_TARGET)])),
        "[]",
        "The secondaries that get NOTIFY: an address, or a table with the key that signs it.",
    ),
    optional_key(
        "strict_tls",
        Boolean,
        "false",
        "Whether a transfer over TLS takes TLS 1.3 and the ALPN `dot` (RFC 9103); else the alert `SecondaryOldTls` names those that lack \
         them. Transfers over TCP stay as they are.",
    ),
]);

const SECONDARY: ValueType = Text("address, or address and port", "192.0.2.7");

static GRANT: TableSchema = TableSchema::new(&[
    required_key_unless("from", &["key"], NETWORK, "The network of the client."),
    required_key_unless("key", &["from"], TSIG_KEY_NAME, "The key that signs the request."),
]);

static NOTIFY_TARGET: TableSchema = TableSchema::new(&[
    required_key("address", SECONDARY, "The address of the secondary; port 53 where none is written."),
    optional_key("key", TSIG_KEY_NAME, "", "The key that signs NOTIFY."),
]);

static ADMIN: TableSchema = TableSchema::new(&[
    required_key(
        "listen",
        Text("address and port", "127.0.0.1:9353"),
        "The address of `/metrics`, `/status` and the API.",
    ),
    optional_key(
        "names",
        List(&Text("host name", "ns1.example.com")),
        "[]",
        "Host names that requests may be sent to, beside addresses, `localhost` and the NSID.",
    ),
    optional_key("read", Enum(&["anyone", "token"]), "anyone", "`token`: reading takes a token, too."),
    optional_key(
        "token",
        Map("ana", &ValueType::Table(&TOKEN)),
        "",
        "Tokens of the API, by the name that the audit log shows: [the API](api.md).",
    ),
    optional_key(
        "push_token_file",
        Text("path", "push.token"),
        "",
        "The file of the token by which nodes report their load: \"Load\" in [steering](steering.md).",
    ),
]);

static TOKEN: TableSchema = TableSchema::new(&[
    required_key("file", Text("path", "ana.token"), "The file of the token."),
    required_key(
        "role",
        Enum(&["read", "operate", "push"]),
        "`read` may read, `operate` may do everything, `push` may report the load of nodes.",
    ),
]);

static HEALTH: TableSchema = TableSchema::new(&[
    optional_key(
        "canaries",
        NonEmptyList(&Text("address and port", "9.9.9.9:53")),
        "",
        "Servers that always answer, at most 16, on several networks, none of your own.",
    ),
    optional_key(
        "distrust",
        Number(0.0, 1.0, &[1.0]),
        "0.5",
        "The share of all targets that must fail at once, and most canaries with them, for the server to distrust its probes.",
    ),
    optional_key(
        "resolvers",
        NonEmptyList(&Text("address and port", "127.0.0.1:53")),
        "",
        "The resolvers that find the addresses of clusters with a `target`; without it, those of the system.",
    ),
]);

static RELOAD: TableSchema = TableSchema::new(&[
    optional_key(
        "watch",
        Boolean,
        "false",
        "Whether changed files are reloaded without SIGHUP or `steerdns reload`.",
    ),
    optional_key(
        "settle",
        Duration("100ms", "5m"),
        "2s",
        "How long files must stay unchanged before they are reloaded. Turn it up where reloads fail while files are being copied.",
    ),
    optional_key(
        "losses",
        Enum(&enum_keywords(&RemovalPolicy::ALL)),
        "tell",
        "`hold`: files that take services, most clusters or most addresses away wait for `steerdns reload --accept-losses`.",
    ),
]);

static GIT: TableSchema = TableSchema::new(&[
    required_key(
        "repository",
        Secret("URL, user@host:path, or path", "git@example.com:dns/zones.git"),
        "The repository.",
    ),
    optional_key("branch", Text("name of a branch", "main"), "main", "The branch that the server follows."),
    optional_key("interval", Duration("1s", "1d"), "1m", "How often new commits are fetched."),
    optional_key("signed", Boolean, "false", "Whether a commit needs the signature of a trusted signer."),
    optional_key(
        "allowed_signers",
        Text("path", "signers"),
        "",
        "The trusted signers, in the ALLOWED SIGNERS format of ssh-keygen; beside `signed = true`. Without it, the GPG keyring of \
         the server's user.",
    ),
    optional_key(
        "directory",
        Text("path", "state/git"),
        "",
        "The directory of the working copies; without it `git` in the state directory.",
    ),
]);

static FLEET: TableSchema = TableSchema::new(&[
    required_key(
        "name",
        Text("one label", "ns1"),
        "The name of this server, which its certificate has, too.",
    ),
    optional_key(
        "region",
        Text("vantage", "eu"),
        "",
        "Where it is: a `[vantage]` of clusters.toml. Servers of one region have one vote on each node.",
    ),
    optional_key(
        "listen",
        Text("address and port", "[::]:7946"),
        "",
        "The address where the others connect, over TLS. Without it, this server only connects to them.",
    ),
    optional_key(
        "peers",
        List(&Text("host name or address, and port", "ns2.example.com:7946")),
        "[]",
        "Other servers to connect to; one that lives is enough to find all of them.",
    ),
]);

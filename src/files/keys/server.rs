//! The keys of steerdns.toml.

use super::alerts;
use super::key::Form::{Duration, Either, Filled, Flag, List, Named, Number, Secret, Text, Whole, Word};
use super::key::{Form, Table, key, need, unless, words};
use crate::dns::wire::tsig::TsigAlgorithm;
use crate::files::server::Losing;
use crate::files::server::https::ClientHeader;
use crate::places::geo::embedded::BuiltinTable;

/// An address to listen on.
const SOCKET: Form = Text("address and port", "127.0.0.1:5300");
pub(super) const NETWORK: Form = Text("network", "192.0.2.0/24");
/// The name of a TSIG key.
pub(super) const SIGNER: Form = Text("name of a key", "standby.example.com");

pub(super) static ROOT: Table = Table::of(&[
    need("listen", Filled(&SOCKET), "The addresses that answer queries, over UDP and TCP.")
        .eg(r#"["127.0.0.1:5300", "[::1]:5300"]"#),
    key(
        "zones",
        Text("path", "zones"),
        "zones",
        "The directory of the zones' files; with `[git]`, within the repository.",
    ),
    key(
        "state",
        Text("path", "state"),
        "state",
        "The directory of what survives a restart; it holds nothing else.",
    ),
    key(
        "nsid",
        Text("text, at most 64 octets", "sin-ns1"),
        "",
        "The name of this server: in alerts, and for `dig +nsid`, `id.server` and `hostname.bind`.",
    ),
    key(
        "user",
        Text("user, or user:group", "steerdns"),
        "",
        "The user that the program becomes once its ports are open.",
    ),
    key(
        "log",
        Either(&[LEVEL, Form::Table(&LOG)]),
        "info",
        "The least severe messages that are logged, or a table: [logs](logs.md).",
    ),
    key(
        "dnstap",
        Form::Table(&DNSTAP),
        "",
        "The program that receives whole queries and answers: [logs](logs.md).",
    ),
    key(
        "minimal_responses",
        Flag,
        "false",
        "Whether answers leave out all records that a client can do without. Turn it on where amplification matters more than round trips.",
    ),
    key("udp", Form::Table(&UDP), "", "Answering over UDP."),
    key("tcp", Form::Table(&TCP), "", "Answering over TCP (RFC 7766): [limits](limits.md)."),
    key(
        "https",
        Form::Table(&HTTPS),
        "",
        "DNS over HTTPS, TLS and QUIC, HTTPDNS, and Content Steering for players: [https](https.md).",
    ),
    key("edns", Form::Table(&EDNS), "", "The size of answers over UDP."),
    key(
        "ecs",
        Form::Table(&ECS),
        "",
        "Client subnets (RFC 7871): \"Tiles and scopes\" in [steering](steering.md).",
    ),
    key("geoip", Form::Table(&GEOIP), "", "The location of addresses: [geoip](geoip.md)."),
    key("explain", Form::Table(&EXPLAIN), "", "Access to `dig TXT _why.<service>`."),
    key("rrl", Form::Table(&RRL), "", "Response rate limiting: [limits](limits.md)."),
    key("cookies", Form::Table(&COOKIES), "", "DNS cookies (RFC 7873): [limits](limits.md)."),
    key("key", Named("standby.example.com", &Form::Table(&KEY)), "", "TSIG keys (RFC 8945), by name."),
    key(
        "transfer",
        Form::Table(&TRANSFER),
        "",
        "The secondaries of all zones: [secondaries](secondaries.md).",
    ),
    key(
        "admin",
        Form::Table(&ADMIN),
        "",
        "The HTTP listener for operators and their tools; without it there is none.",
    ),
    key(
        "health",
        Form::Table(&HEALTH),
        "",
        "When the server distrusts its own probes: \"Self-doubt\" in [health](health.md).",
    ),
    key(
        "reload",
        Form::Table(&RELOAD),
        "",
        "Reloading changed files without a command: [changes](changes.md).",
    ),
    key("git", Form::Table(&GIT), "", "The repository that the zones come from: [changes](changes.md)."),
    key(
        "fleet",
        Form::Table(&FLEET),
        "",
        "The other nameservers of the same zones, which share overrides, verdicts and alerts: [fleet](fleet.md).",
    ),
    key(
        "alert",
        Form::Table(&alerts::ALERT),
        "",
        "Alerts: when they are sent, and to whom: [alerts](alerts.md).",
    ),
]);

const LEVEL: Form = Word(&["error", "warn", "info", "debug", "trace"]);
const PROBABILITY: Form = Number(0.0, 1.0, &[0.0]);

static LOG: Table = Table::of(&[
    key("level", LEVEL, "info", "The least severe messages that are logged. `debug` includes every probe."),
    key(
        "format",
        Word(&["auto", "text", "json", "journald"]),
        "auto",
        "`auto`: text on a terminal, fields for journald, else JSON.",
    ),
    key(
        "queries",
        Form::Table(&QUERIES),
        "",
        "Logs a sample of the queries, with the reason of each answer.",
    ),
]);

static QUERIES: Table = Table::of(&[
    key("per_second", Whole(1, 100_000), "10", "The most queries that are logged in a second."),
    key("sample", PROBABILITY, "1", "The probability of each query to be logged."),
    key("addresses", Word(&["cut", "whole"]), "cut", "`cut`: addresses are logged as their /24 or /56."),
]);

static DNSTAP: Table = Table::of(&[
    unless("socket", &["address"], Text("path", "/run/dnstap.sock"), "The Unix socket of the receiver."),
    unless(
        "address",
        &["socket"],
        Text("address and port", "192.0.2.9:6000"),
        "The TCP address of the receiver.",
    ),
    key("sample", PROBABILITY, "1", "The probability of each query to be sent, with its answer."),
]);

static UDP: Table = Table::of(&[
    key(
        "threads",
        Whole(0, 1024),
        "0",
        "Answering threads for each address; 0: one per core. `xdp` adds one for each receive queue.",
    ),
    key(
        "engine",
        Word(&["auto", "mmsg", "portable", "hickory", "xdp"]),
        "auto",
        "How datagrams are received and sent: `mmsg` in batches (Linux alone), `portable` one a system call, `hickory` by \
         hickory-server. `auto` takes `mmsg` where it can. `xdp` answers [in front of the kernel's sockets](install.md#xdp) on `interface` \
         (Linux alone), and by `auto` whatever is left.",
    ),
    key(
        "interface",
        Text("name of an interface", "eth0"),
        "",
        "For `xdp`: the Ethernet interface on which queries arrive.",
    ),
    key(
        "zero_copy",
        Flag,
        "true",
        "For `xdp`: the card reads and writes the server's memory, if its driver can. Turn it off if that driver loses packets.",
    ),
]);

static TCP: Table = Table::of(&[
    key("idle", Duration("1s", "1h"), "10s", "A connection without a query is closed after this long."),
    key("per_client", Whole(1, 65_535), "32", "The most connections of one client; at most `connections`."),
    key(
        "connections",
        Whole(1, 1_000_000),
        "1024",
        "The most connections in all; each may hold 148 KiB. One more closes the one that has been idle for the longest.",
    ),
]);

static HTTPS: Table = Table::of(&[
    key(
        "listen",
        List(&Text("address and port", "0.0.0.0:443")),
        "[]",
        "The addresses that answer HTTPS; HTTP for a proxy, where there is no `certificate`.",
    ),
    key(
        "dot_listen",
        List(&Text("address and port", "0.0.0.0:853")),
        "[]",
        "The addresses that answer DNS over TLS (RFC 7858).",
    ),
    key(
        "doq_listen",
        List(&Text("address and port", "0.0.0.0:853")),
        "[]",
        "The addresses that answer DNS over QUIC (RFC 9250).",
    ),
    key(
        "certificate",
        Text("path", "fullchain.pem"),
        "",
        "The certificate and its chain, as PEM. Changed files are read within seconds.",
    ),
    key("key", Text("path", "privkey.pem"), "", "The private key of the certificate, as PEM."),
    key(
        "proxies",
        List(&NETWORK),
        "[]",
        "The addresses or networks of proxies that name the client, by the PROXY protocol or the header `Forwarded` or `X-Forwarded-For`. Not over QUIC.",
    ),
    key(
        "client_header",
        Word(&words(&ClientHeader::ALL)),
        "",
        "The header by which those proxies name the client. Without it either counts, and a client for whom both came and differ has no rights by \
         its address: a proxy that writes the one passes on what clients write into the other.",
    ),
    key("idle", Duration("1s", "1h"), "60s", "A connection without a question is closed after this long."),
    key(
        "per_client",
        Whole(1, 65_535),
        "256",
        "The most connections of one client; at most `connections`. Many viewers may share the address of a carrier.",
    ),
    key(
        "connections",
        Whole(1, 1_000_000),
        "4096",
        "The most connections over TLS, and as many to each address of `doq`; one more over TLS closes the one that has been idle the longest, and one more over QUIC is refused.",
    ),
    key(
        "ttl",
        Duration("1s", "1d"),
        "20s",
        "Players ask again after this time at the latest, and earlier where the `ttl` of the service is lower.",
    ),
    key(
        "drain",
        Duration("0s", "1d"),
        "5m",
        "How long players take to leave a drained cluster, or to go back to a better one that was out: a part of them at a time.",
    ),
]);

static EDNS: Table = Table::of(&[key(
    "size",
    Whole(512, 4096),
    "1232",
    "The largest answer over UDP, in octets. Turn it down where large answers get lost; up only where all clients are on networks \
     of your own.",
)]);

static ECS: Table = Table::of(&[key(
    "distrust",
    List(&NETWORK),
    "[]",
    "Networks of resolvers that send wrong client subnets: such a resolver is answered by its own address, with scope 0.",
)]);

static GEOIP: Table = Table::of(&[
    key(
        "builtin",
        Word(&words(&BuiltinTable::ALL)),
        "countries",
        "The built-in table. `regions` (recommended) resolves regions within countries, and fills in what `databases` lack. `countries` has one location per country, and is used only without `databases`.",
    ),
    key(
        "databases",
        List(&Text("path", "geoip/City.mmdb")),
        "[]",
        "GeoIP databases: each field comes from the first that has it.",
    ),
    key(
        "geofeeds",
        List(&Text("path", "geoip/own.csv")),
        "[]",
        "Geofeeds (RFC 8805), which override the databases.",
    ),
]);

static EXPLAIN: Table = Table::of(&[key("allow", List(&NETWORK), LOOPBACK, "The networks that may ask.")]);

const LOOPBACK: &str = r#"["127.0.0.0/8", "::1/128"]"#;

static RRL: Table = Table::of(&[
    key(
        "rate",
        Whole(0, 10_000_000),
        "500",
        "The most answers of one kind that a network gets in a second; 0: no limit. Turn it up where \
         `steerdns_rate_limited_total` grows without an attack.",
    ),
    key(
        "slip",
        Whole(0, 100),
        "2",
        "Beyond that, one answer in so many is sent empty, with TC, so that clients ask again over TCP; 0: none, 1: all.",
    ),
    key("ipv4", Whole(1, 32), "24", "The prefix length of an IPv4 network."),
    key("ipv6", Whole(1, 64), "56", "The prefix length of an IPv6 network."),
    key(
        "allow",
        List(&NETWORK),
        LOOPBACK,
        "Networks without a limit. Add resolvers that serve very many viewers.",
    ),
]);

static COOKIES: Table = Table::of(&[
    key("enabled", Flag, "true", "Whether the server sends and checks cookies."),
    key(
        "secret_file",
        Text("path", "cookies"),
        "",
        "32 hexadecimal digits a line: the first secret makes cookies, all are accepted. Without it, the server makes its own; \
         servers behind one address must share one.",
    ),
]);

static KEY: Table = Table::of(&[
    key(
        "algorithm",
        Word(&words(&TsigAlgorithm::ALL)),
        "hmac-sha256",
        "The algorithm of the signatures. Without this key, the one that `secret_file` names comes before the default.",
    ),
    unless(
        "secret_file",
        &["secret"],
        Text("path", "sin.key"),
        "The file of the secret: base64, or the output of `tsig-keygen` or `keymgr -t`.",
    ),
    unless(
        "secret",
        &["secret_file"],
        Secret("base64", "c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy"),
        "The secret itself.",
    ),
]);

pub(super) static TRANSFER: Table = Table::of(&[
    key(
        "allow",
        List(&Either(&[NETWORK, Form::Table(&GRANT)])),
        "[]",
        "The clients that may transfer zones: a network, or a table whose keys must all match.",
    ),
    key(
        "notify",
        List(&Either(&[SECONDARY, Form::Table(&NOTIFIED)])),
        "[]",
        "The secondaries that get NOTIFY: an address, or a table with the key that signs it.",
    ),
    key(
        "strict_tls",
        Flag,
        "false",
        "Whether a transfer over TLS takes TLS 1.3 and the ALPN `dot` (RFC 9103); else the alert `SecondaryOldTls` names those that lack \
         them. Transfers over TCP stay as they are.",
    ),
]);

const SECONDARY: Form = Text("address, or address and port", "192.0.2.7");

static GRANT: Table = Table::of(&[
    unless("from", &["key"], NETWORK, "The network of the client."),
    unless("key", &["from"], SIGNER, "The key that signs the request."),
]);

static NOTIFIED: Table = Table::of(&[
    need("address", SECONDARY, "The address of the secondary; port 53 where none is written."),
    key("key", SIGNER, "", "The key that signs NOTIFY."),
]);

static ADMIN: Table = Table::of(&[
    need(
        "listen",
        Text("address and port", "127.0.0.1:9353"),
        "The address of `/metrics`, `/status` and the API.",
    ),
    key(
        "names",
        List(&Text("host name", "ns1.example.com")),
        "[]",
        "Host names that requests may be sent to, beside addresses, `localhost` and the NSID.",
    ),
    key("read", Word(&["anyone", "token"]), "anyone", "`token`: reading takes a token, too."),
    key(
        "token",
        Named("ana", &Form::Table(&TOKEN)),
        "",
        "Tokens of the API, by the name that the audit log shows: [the API](api.md).",
    ),
    key(
        "push_token_file",
        Text("path", "push.token"),
        "",
        "The file of the token by which nodes report their load: \"Load\" in [steering](steering.md).",
    ),
]);

static TOKEN: Table = Table::of(&[
    need("file", Text("path", "ana.token"), "The file of the token."),
    need(
        "role",
        Word(&["read", "operate", "push"]),
        "`read` may read, `operate` may do everything, `push` may report the load of nodes.",
    ),
]);

static HEALTH: Table = Table::of(&[
    key(
        "canaries",
        Filled(&Text("address and port", "9.9.9.9:53")),
        "",
        "Servers that always answer, at most 16, on several networks, none of your own.",
    ),
    key(
        "distrust",
        Number(0.0, 1.0, &[1.0]),
        "0.5",
        "The share of all targets that must fail at once, and most canaries with them, for the server to distrust its probes.",
    ),
    key(
        "resolvers",
        Filled(&Text("address and port", "127.0.0.1:53")),
        "",
        "The resolvers that find the addresses of clusters with a `target`; without it, those of the system.",
    ),
]);

static RELOAD: Table = Table::of(&[
    key("watch", Flag, "false", "Whether changed files are reloaded without SIGHUP or `steerdns reload`."),
    key(
        "settle",
        Duration("100ms", "5m"),
        "2s",
        "How long files must stay unchanged before they are reloaded. Turn it up where reloads fail while files are being copied.",
    ),
    key(
        "losses",
        Word(&words(&Losing::ALL)),
        "tell",
        "`hold`: files that take services, most clusters or most addresses away wait for `steerdns reload --accept-losses`.",
    ),
]);

static GIT: Table = Table::of(&[
    need(
        "repository",
        Secret("URL, user@host:path, or path", "git@example.com:dns/zones.git"),
        "The repository.",
    ),
    key("branch", Text("name of a branch", "main"), "main", "The branch that the server follows."),
    key("interval", Duration("1s", "1d"), "1m", "How often new commits are fetched."),
    key("signed", Flag, "false", "Whether a commit needs the signature of a trusted signer."),
    key(
        "allowed_signers",
        Text("path", "signers"),
        "",
        "The trusted signers, in the ALLOWED SIGNERS format of ssh-keygen; beside `signed = true`. Without it, the GPG keyring of \
         the server's user.",
    ),
    key(
        "directory",
        Text("path", "state/git"),
        "",
        "The directory of the working copies; without it `git` in the state directory.",
    ),
]);

static FLEET: Table = Table::of(&[
    need("name", Text("one label", "ns1"), "The name of this server, which its certificate has, too."),
    key(
        "region",
        Text("vantage", "eu"),
        "",
        "Where it is: a `[vantage]` of clusters.toml. Servers of one region have one vote on each node.",
    ),
    key(
        "listen",
        Text("address and port", "[::]:7946"),
        "",
        "The address where the others connect, over TLS. Without it, this server only connects to them.",
    ),
    key(
        "peers",
        List(&Text("host name or address, and port", "ns2.example.com:7946")),
        "[]",
        "Other servers to connect to; one that lives is enough to find all of them.",
    ),
]);

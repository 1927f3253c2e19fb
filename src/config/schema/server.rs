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
const SOCKET: ValueType = Text("address:port", "127.0.0.1:5300");
pub(super) const NETWORK: ValueType = Text("network", "192.0.2.0/24");
/// The name of a TSIG key.
pub(super) const TSIG_KEY_NAME: ValueType = Text("TSIG key name", "standby.example.com");

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    required_key("listen", NonEmptyList(&SOCKET), "Addresses for DNS over UDP and TCP.")
        .with_example(r#"["127.0.0.1:5300", "[::1]:5300"]"#),
    optional_key(
        "zones",
        Text("path", "zones"),
        "zones",
        "Zone directory. With `[git]`, a path within the repository.",
    ),
    optional_key(
        "state",
        Text("path", "state"),
        "state",
        "Dedicated directory for state that survives restarts.",
    ),
    optional_key(
        "nsid",
        Text("text, at most 64 bytes", "sin-ns1"),
        "",
        "Server name for alerts, NSID, `id.server` and `hostname.bind`.",
    ),
    optional_key(
        "user",
        Text("user[:group]", "steerdns"),
        "",
        "Unprivileged user to switch to after binding ports.",
    ),
    optional_key(
        "log",
        AnyOf(&[LEVEL, ValueType::Table(&LOG)]),
        "info",
        "Log level, or a table of log settings. See [Logs](monitoring.md).",
    ),
    optional_key(
        "dnstap",
        ValueType::Table(&DNSTAP),
        "",
        "Export of full queries and responses over dnstap.",
    ),
    optional_key(
        "minimal_responses",
        Boolean,
        "false",
        "Omit optional records from responses. Enable this to reduce amplification at the cost of extra \
         round trips.",
    ),
    optional_key("udp", ValueType::Table(&UDP), "", "DNS over UDP."),
    optional_key("tcp", ValueType::Table(&TCP), "", "DNS over TCP (RFC 7766)."),
    optional_key(
        "https",
        ValueType::Table(&HTTPS),
        "",
        "DNS over HTTPS, TLS and QUIC, HTTPDNS, and Content Steering. See [HTTPS](https.md).",
    ),
    optional_key("edns", ValueType::Table(&EDNS), "", "UDP response size."),
    optional_key("ecs", ValueType::Table(&ECS), "", "EDNS Client Subnet (RFC 7871)."),
    optional_key("geoip", ValueType::Table(&GEOIP), "", "Client geolocation. See [GeoIP](geoip.md)."),
    optional_key("explain", ValueType::Table(&EXPLAIN), "", "Access control for `dig TXT _why.<service>`."),
    optional_key("rrl", ValueType::Table(&RRL), "", "Response rate limiting. See [Security](security.md)."),
    optional_key("cookies", ValueType::Table(&COOKIES), "", "DNS cookies (RFC 7873)."),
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
        "Default transfer settings for all zones. See [Secondaries](zones.md).",
    ),
    optional_key(
        "admin",
        ValueType::Table(&ADMIN),
        "",
        "HTTP listener for the dashboard, metrics and API. Off unless set.",
    ),
    optional_key(
        "health",
        ValueType::Table(&HEALTH),
        "",
        "Network isolation detection and probe resolvers. See [Health checks](health.md).",
    ),
    optional_key(
        "reload",
        ValueType::Table(&RELOAD),
        "",
        "Automatic reloads and removal protection. See [Reloads](reloads.md).",
    ),
    optional_key("git", ValueType::Table(&GIT), "", "Git repository to load zones from."),
    optional_key(
        "fleet",
        ValueType::Table(&FLEET),
        "",
        "Sharing of overrides, health status and alerts between nameservers. See [Fleet](fleet.md).",
    ),
    optional_key(
        "alert",
        ValueType::Table(&alerts::ALERT),
        "",
        "Alert timing and receivers. See [Alerts](alerts.md).",
    ),
]);

const LEVEL: ValueType = Enum(&["error", "warn", "info", "debug", "trace"]);
const PROBABILITY: ValueType = Number(0.0, 1.0, &[0.0]);

static LOG: TableSchema = TableSchema::new(&[
    optional_key("level", LEVEL, "info", "Minimum level to log. `debug` includes every probe."),
    optional_key(
        "format",
        Enum(&["auto", "text", "json", "journald"]),
        "auto",
        "`auto` selects `text` on a terminal, `journald` under journald, and otherwise `json`.",
    ),
    optional_key(
        "queries",
        ValueType::Table(&QUERIES),
        "",
        "Sampled query log, with the reason for each answer. Off unless set.",
    ),
]);

static QUERIES: TableSchema = TableSchema::new(&[
    optional_key("per_second", Integer(1, 100_000), "10", "Maximum queries logged per second."),
    optional_key("sample", PROBABILITY, "1", "Fraction of queries to log."),
    optional_key(
        "addresses",
        Enum(&["cut", "whole"]),
        "cut",
        "`cut` truncates addresses to /24 or /56 for privacy; `whole` logs them in full.",
    ),
]);

static DNSTAP: TableSchema = TableSchema::new(&[
    required_key_unless(
        "socket",
        &["address"],
        Text("path", "/run/dnstap.sock"),
        "Unix socket of the collector.",
    ),
    required_key_unless(
        "address",
        &["socket"],
        Text("address:port", "192.0.2.9:6000"),
        "TCP address of the collector.",
    ),
    optional_key("sample", PROBABILITY, "1", "Fraction of queries to export with their responses."),
]);

static UDP: TableSchema = TableSchema::new(&[
    optional_key(
        "threads",
        Integer(0, 1024),
        "0",
        "Worker threads per address; 0 means one per core. `xdp` adds one per receive queue.",
    ),
    optional_key(
        "engine",
        Enum(&["auto", "mmsg", "portable", "hickory", "xdp"]),
        "auto",
        "UDP I/O engine. `mmsg` batches system calls (Linux only), `portable` makes one per datagram, and \
         `hickory` uses hickory-server. `auto` prefers `mmsg`. `xdp` bypasses kernel sockets on `interface` \
         (Linux only) and uses `auto` for the remaining traffic. See [Sizing](sizing.md).",
    ),
    optional_key(
        "interface",
        Text("interface name", "eth0"),
        "",
        "Ethernet interface that receives queries (`xdp` only).",
    ),
    optional_key(
        "zero_copy",
        Boolean,
        "true",
        "Use zero-copy mode if the driver supports it (`xdp` only). Disable this if the driver drops \
         packets.",
    ),
]);

static TCP: TableSchema = TableSchema::new(&[
    optional_key("idle", Duration("1s", "1h"), "10s", "Idle connection timeout."),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "32",
        "Maximum connections per client (at most `connections`).",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "1024",
        "Maximum connections, each using up to 148 KiB. At the limit, the longest-idle connection is closed.",
    ),
]);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "listen",
        List(&Text("address:port", "0.0.0.0:443")),
        "[]",
        "Addresses for HTTPS. Without `certificate`, they serve plain HTTP for use behind a proxy.",
    ),
    optional_key(
        "dot_listen",
        List(&Text("address:port", "0.0.0.0:853")),
        "[]",
        "Addresses for DNS over TLS (RFC 7858).",
    ),
    optional_key(
        "doq_listen",
        List(&Text("address:port", "0.0.0.0:853")),
        "[]",
        "Addresses for DNS over QUIC (RFC 9250).",
    ),
    optional_key(
        "certificate",
        Text("path", "fullchain.pem"),
        "",
        "PEM certificate and chain. Changes are picked up within seconds.",
    ),
    optional_key("key", Text("path", "privkey.pem"), "", "PEM private key for `certificate`."),
    optional_key(
        "proxies",
        List(&NETWORK),
        "[]",
        "Proxies trusted to pass the client address by PROXY protocol, `Forwarded` or `X-Forwarded-For`. \
         Does not apply to QUIC.",
    ),
    optional_key(
        "client_header",
        Enum(&enum_keywords(&ClientHeader::ALL)),
        "",
        "Header that your proxy sets; clients can forge the other one. If unset, either is accepted, but \
         requests with conflicting headers lose address-based permissions.",
    ),
    optional_key("idle", Duration("1s", "1h"), "60s", "Idle connection timeout."),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "256",
        "Maximum connections per client (at most `connections`). Increase this for clients behind carrier \
         NAT.",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "4096",
        "Maximum TLS connections, and maximum per `doq_listen` address. At the limit, TLS closes the \
         longest-idle connection and QUIC rejects new ones. Allow one per player.",
    ),
    optional_key(
        "ttl",
        Duration("1s", "1d"),
        "20s",
        "Maximum Content Steering manifest TTL. A lower service `ttl` takes precedence.",
    ),
    optional_key(
        "drain",
        Duration("0s", "1d"),
        "5m",
        "Time over which active players leave a drained cluster or return to a recovered one.",
    ),
]);

static EDNS: TableSchema = TableSchema::new(&[optional_key(
    "size",
    Integer(512, 4096),
    "1232",
    "Maximum UDP response size in bytes. Decrease this if large responses are lost. Increase it only on \
     networks you control.",
)]);

static ECS: TableSchema = TableSchema::new(&[optional_key(
    "distrust",
    List(&NETWORK),
    "[]",
    "Resolvers that send incorrect client subnets. They are located by their own address and get scope 0.",
)]);

static GEOIP: TableSchema = TableSchema::new(&[
    optional_key(
        "builtin",
        Enum(&enum_keywords(&BuiltinTable::ALL)),
        "countries",
        "Built-in table. `regions` (recommended) resolves regions within countries and fills gaps in \
         `databases`. `countries` has one location per country and is used only without `databases`.",
    ),
    optional_key(
        "databases",
        List(&Text("path", "geoip/City.mmdb")),
        "[]",
        "GeoIP databases. Each field comes from the first database that has it.",
    ),
    optional_key(
        "geofeeds",
        List(&Text("path", "geoip/own.csv")),
        "[]",
        "Geofeeds (RFC 8805), which override the databases.",
    ),
]);

static EXPLAIN: TableSchema =
    TableSchema::new(&[optional_key("allow", List(&NETWORK), LOOPBACK, "Networks allowed to query `_why`.")]);

const LOOPBACK: &str = r#"["127.0.0.0/8", "::1/128"]"#;

static RRL: TableSchema = TableSchema::new(&[
    optional_key(
        "rate",
        Integer(0, 10_000_000),
        "500",
        "Maximum responses per second for each network and response type; 0 disables the limit. Increase \
         this if `steerdns_rate_limited_total` grows without an attack.",
    ),
    optional_key(
        "slip",
        Integer(0, 100),
        "2",
        "Send every Nth rate-limited response truncated, so that clients retry over TCP, and drop the rest. \
         0 drops all.",
    ),
    optional_key("ipv4", Integer(1, 32), "24", "Prefix length for grouping IPv4 clients."),
    optional_key("ipv6", Integer(1, 64), "56", "Prefix length for grouping IPv6 clients."),
    optional_key(
        "allow",
        List(&NETWORK),
        LOOPBACK,
        "Networks exempt from the limit. Add very busy resolvers here.",
    ),
]);

static COOKIES: TableSchema = TableSchema::new(&[
    optional_key("enabled", Boolean, "true", "Send and validate DNS cookies."),
    optional_key(
        "secret_file",
        Text("path", "cookies"),
        "",
        "File with one secret (32 hex digits) per line. The first generates cookies; all are accepted. \
         Default: a generated secret. Servers behind one address must share it.",
    ),
]);

static KEY: TableSchema = TableSchema::new(&[
    optional_key(
        "algorithm",
        Enum(&enum_keywords(&TsigAlgorithm::ALL)),
        "hmac-sha256",
        "Signature algorithm. If unset, an algorithm named in `secret_file` overrides the default.",
    ),
    required_key_unless(
        "secret_file",
        &["secret"],
        Text("path", "sin.key"),
        "File with the secret, as base64 or as output of `tsig-keygen` or `keymgr -t`.",
    ),
    required_key_unless(
        "secret",
        &["secret_file"],
        Secret("base64", "c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy"),
        "Inline secret.",
    ),
]);

pub(super) static TRANSFER: TableSchema = TableSchema::new(&[
    optional_key(
        "allow",
        List(&AnyOf(&[NETWORK, ValueType::Table(&GRANT)])),
        "[]",
        "Clients allowed to transfer zones. In a table, every key must match.",
    ),
    optional_key(
        "notify",
        List(&AnyOf(&[SECONDARY, ValueType::Table(&NOTIFY_TARGET)])),
        "[]",
        "Secondaries to send NOTIFY to. Use a table to sign it.",
    ),
    optional_key(
        "strict_tls",
        Boolean,
        "false",
        "Require TLS 1.3 and ALPN `dot` for transfers over TLS (RFC 9103), instead of only raising \
         `SecondaryOldTls`. Does not affect plain TCP.",
    ),
]);

const SECONDARY: ValueType = Text("address[:port]", "192.0.2.7");

static GRANT: TableSchema = TableSchema::new(&[
    required_key_unless("from", &["key"], NETWORK, "Client network."),
    required_key_unless("key", &["from"], TSIG_KEY_NAME, "Key that must sign the request."),
]);

static NOTIFY_TARGET: TableSchema = TableSchema::new(&[
    required_key("address", SECONDARY, "Address of the secondary. The default port is 53."),
    optional_key("key", TSIG_KEY_NAME, "", "Key that signs NOTIFY messages."),
]);

static ADMIN: TableSchema = TableSchema::new(&[
    required_key(
        "listen",
        Text("address:port", "127.0.0.1:9353"),
        "Address for `/metrics`, `/status` and the API. Keep it private.",
    ),
    optional_key(
        "names",
        List(&Text("hostname", "ns1.example.com")),
        "[]",
        "Accepted `Host` values, in addition to IP addresses, `localhost` and the NSID.",
    ),
    optional_key(
        "read",
        Enum(&["anyone", "token"]),
        "anyone",
        "Set to `token` to require a token for read access.",
    ),
    optional_key(
        "token",
        Map("ana", &ValueType::Table(&TOKEN)),
        "",
        "API tokens, by the name shown in the audit log. See [API](api.md).",
    ),
    optional_key(
        "push_token_file",
        Text("path", "push.token"),
        "",
        "File with the token that nodes use to report load.",
    ),
]);

static TOKEN: TableSchema = TableSchema::new(&[
    required_key("file", Text("path", "ana.token"), "File with the token."),
    required_key(
        "role",
        Enum(&["read", "operate", "push"]),
        "`read` is read-only, `operate` has full access, and `push` can only report load.",
    ),
]);

static HEALTH: TableSchema = TableSchema::new(&[
    optional_key(
        "canaries",
        NonEmptyList(&Text("address:port", "9.9.9.9:53")),
        "",
        "Reliable third-party TCP endpoints (at most 16, on several networks), used to detect that this \
         nameserver is isolated.",
    ),
    optional_key(
        "distrust",
        Number(0.0, 1.0, &[1.0]),
        "0.5",
        "If more than this fraction of probe targets and most canaries fail together, assume network \
         isolation and keep the previous health status.",
    ),
    optional_key(
        "resolvers",
        NonEmptyList(&Text("address:port", "127.0.0.1:53")),
        "",
        "Resolvers for cluster `target` hostnames. Default: the system resolvers.",
    ),
]);

static RELOAD: TableSchema = TableSchema::new(&[
    optional_key("watch", Boolean, "false", "Reload automatically when files change."),
    optional_key(
        "settle",
        Duration("100ms", "5m"),
        "2s",
        "Time files must be unchanged before an automatic reload. Increase this if reloads fail during \
         deployments.",
    ),
    optional_key(
        "losses",
        Enum(&enum_keywords(&RemovalPolicy::ALL)),
        "tell",
        "Handling of reloads that remove many services, clusters or addresses. `tell` applies them and \
         alerts; `hold` waits for `steerdns reload --accept-losses`.",
    ),
]);

static GIT: TableSchema = TableSchema::new(&[
    required_key(
        "repository",
        Secret("URL, user@host:path, or path", "git@example.com:dns/zones.git"),
        "Repository to fetch.",
    ),
    optional_key("branch", Text("branch name", "main"), "main", "Branch to follow."),
    optional_key("interval", Duration("1s", "1d"), "1m", "Time between fetches."),
    optional_key("signed", Boolean, "false", "Accept only commits signed by a trusted signer."),
    optional_key(
        "allowed_signers",
        Text("path", "signers"),
        "",
        "Trusted signers for `signed`, in ssh-keygen's ALLOWED SIGNERS format. Default: the server user's \
         GPG keyring.",
    ),
    optional_key(
        "directory",
        Text("path", "state/git"),
        "",
        "Directory for working copies. Default: `git` in the state directory.",
    ),
]);

static FLEET: TableSchema = TableSchema::new(&[
    required_key(
        "name",
        Text("DNS label", "ns1"),
        "Name of this nameserver. Must match its fleet certificate.",
    ),
    optional_key(
        "region",
        Text("probe region", "eu"),
        "",
        "This nameserver's `[vantage]` in clusters.toml. Each region has one vote on a node's health.",
    ),
    optional_key(
        "listen",
        Text("address:port", "[::]:7946"),
        "",
        "Address for TLS connections from peers. If unset, this nameserver only connects out.",
    ),
    optional_key(
        "peers",
        List(&Text("host:port", "ns2.example.com:7946")),
        "[]",
        "Nameservers to connect to. One reachable peer is enough to discover the rest.",
    ),
]);

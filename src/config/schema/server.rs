//! The schema of steerdns.toml.

use super::key::ValueType::{
    AnyOf, Boolean, Duration, Enum, Integer, List, Map, NonEmptyList, Number, Secret, Text,
};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key, required_key_unless};
use super::{alerts, eviction};
use crate::server::RemovalPolicy;
use crate::server::https::ClientHeader;
use steerdns_core::authority::content_steering::PathwayMode;
use steerdns_core::dns::wire::tsig::TsigAlgorithm;
use steerdns_core::topology::geo::embedded::BuiltinTable;

/// An address to listen on.
const SOCKET: ValueType = Text("address:port", "127.0.0.1:5300");
pub(super) const NETWORK: ValueType = Text("network", "192.0.2.0/24");
pub(super) const TSIG_KEY_NAME: ValueType = Text("TSIG key name", "standby.example.com");

pub(super) static ROOT: TableSchema = TableSchema::new(&[
    optional_key(
        "edition",
        Integer(1, 2),
        "",
        "Has no effect. Existing files and backups may contain this key.",
    )
    .with_example("2"),
    required_key("listen", NonEmptyList(&SOCKET), "Addresses to listen on for DNS queries over UDP and TCP.")
        .with_example(r#"["127.0.0.1:5300", "[::1]:5300"]"#),
    optional_key(
        "zones",
        Text("path", "zones"),
        "zones",
        "Directory that contains the zone files. If `[git]` is configured, the path is relative to the \
         root of the repository.",
    ),
    optional_key(
        "state",
        Text("path", "state"),
        "state",
        "Directory for state that persists across restarts. Do not store other files in this directory.",
    ),
    optional_key(
        "nsid",
        Text("text, at most 64 bytes", "sin-ns1"),
        "",
        "Name that identifies this server in alerts, in the EDNS NSID option, and in responses to \
         `id.server` and `hostname.bind` queries.",
    ),
    optional_key(
        "user",
        Text("user[:group]", "steerdns"),
        "",
        "Unprivileged user that the server switches to after binding its ports.",
    ),
    optional_key(
        "shutdown_delay",
        Duration("0s", "10m"),
        "0s",
        "Time for which the server keeps answering queries after SIGTERM or SIGINT while `/readyz` fails, \
         so that routers and load balancers can stop sending it traffic. See \
         [Anycast and load balancers](anycast.md).",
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
        "Settings for exporting complete queries and responses to a dnstap collector.",
    ),
    optional_key(
        "minimal_responses",
        Boolean,
        "false",
        "Whether to omit optional records from responses. Omitting them reduces the potential for \
         amplification attacks, but resolvers may need to send additional queries.",
    ),
    optional_key("udp", ValueType::Table(&UDP), "", "Settings for DNS over UDP."),
    optional_key("tcp", ValueType::Table(&TCP), "", "Settings for DNS over TCP (RFC 7766)."),
    optional_key(
        "proxy_protocol",
        ValueType::Table(&PROXY_PROTOCOL),
        "",
        "Settings for load balancers that forward DNS over UDP and TCP with the PROXY protocol. See \
         [Load balancers](anycast.md#load-balancers-and-the-proxy-protocol).",
    ),
    optional_key(
        "https",
        ValueType::Table(&HTTPS),
        "",
        "Settings for encrypted DNS (over HTTPS, TLS and QUIC), HTTPDNS and Content Steering. See \
         [Streaming](streaming.md).",
    ),
    optional_key(
        "edns",
        ValueType::Table(&EDNS),
        "",
        "EDNS settings, which control the maximum size of UDP responses.",
    ),
    optional_key("ecs", ValueType::Table(&ECS), "", "Settings for EDNS Client Subnet (RFC 7871)."),
    optional_key(
        "geoip",
        ValueType::Table(&GEOIP),
        "",
        "Data sources used to determine the location of clients. See [GeoIP](geoip.md).",
    ),
    optional_key(
        "explain",
        ValueType::Table(&EXPLAIN),
        "",
        "Access control for diagnostic queries (`dig TXT _why.<service>`), which explain routing \
         decisions.",
    ),
    optional_key(
        "rrl",
        ValueType::Table(&RRL),
        "",
        "Settings for response rate limiting (RRL). See [Security](security.md).",
    ),
    optional_key("cookies", ValueType::Table(&COOKIES), "", "Settings for DNS cookies (RFC 7873)."),
    optional_key(
        "key",
        Map("standby.example.com", &ValueType::Table(&KEY)),
        "",
        "TSIG key definitions (RFC 8945), indexed by key name.",
    ),
    optional_key(
        "transfer",
        ValueType::Table(&TRANSFER),
        "",
        "Default zone transfer settings for all zones. See [Secondaries](zones.md).",
    ),
    optional_key(
        "admin",
        ValueType::Table(&ADMIN),
        "",
        "Settings for the HTTP listener that serves the dashboard, metrics and API. The listener is \
         disabled unless this table is present.",
    ),
    optional_key(
        "health",
        ValueType::Table(&HEALTH),
        "",
        "Settings for network isolation detection and for the DNS resolution of probe targets. See \
         [Health checks](health.md).",
    ),
    optional_key(
        "reload",
        ValueType::Table(&RELOAD),
        "",
        "Settings for automatic reloads and for protection against destructive changes. See \
         [Reloads](reloads.md).",
    ),
    optional_key("git", ValueType::Table(&GIT), "", "Settings for loading zones from a Git repository."),
    optional_key(
        "fleet",
        ValueType::Table(&FLEET),
        "",
        "Settings for sharing overrides, health status and alerts with other nameservers. See \
         [Fleet](fleet.md).",
    ),
    optional_key(
        "alert",
        ValueType::Table(&alerts::ALERT),
        "",
        "Settings that control when alerts are sent and which receivers get them. See \
         [Alerts](alerts.md).",
    ),
    optional_key(
        "evict",
        Map("edges", &ValueType::Table(&eviction::HOOK)),
        "",
        "Named hooks that disconnect clients from drained or failed nodes. You can define up to 64 hooks. \
         See [Maintenance](maintenance.md).",
    ),
]);

const LEVEL: ValueType = Enum(&["error", "warn", "info", "debug", "trace"]);
const PROBABILITY: ValueType = Number(0.0, 1.0, &[0.0]);

static LOG: TableSchema = TableSchema::new(&[
    optional_key(
        "level",
        LEVEL,
        "info",
        "Minimum severity of the messages to log. At the `debug` level, every probe is logged.",
    ),
    optional_key(
        "format",
        Enum(&["auto", "text", "json", "journald"]),
        "auto",
        "Log output format. `auto` selects `text` on a terminal, `journald` when running under journald, \
         and `json` in all other cases.",
    ),
    optional_key(
        "queries",
        ValueType::Table(&QUERIES),
        "",
        "Settings for the query log, which records a sample of queries and the reason for each answer. \
         The query log is disabled unless this table is present.",
    ),
]);

static QUERIES: TableSchema = TableSchema::new(&[
    optional_key("per_second", Integer(1, 100_000), "10", "Maximum number of queries to log per second."),
    optional_key("sample", PROBABILITY, "1", "Fraction of queries to log."),
    optional_key(
        "addresses",
        Enum(&["cut", "whole"]),
        "cut",
        "How client addresses appear in the query log. `cut` truncates them to /24 (IPv4) or /56 (IPv6) \
         for privacy, and `whole` logs them in full.",
    ),
]);

static DNSTAP: TableSchema = TableSchema::new(&[
    required_key_unless(
        "socket",
        &["address"],
        Text("path", "/run/dnstap.sock"),
        "Path to the Unix socket of the dnstap collector.",
    ),
    required_key_unless(
        "address",
        &["socket"],
        Text("address:port", "192.0.2.9:6000"),
        "TCP address of the dnstap collector.",
    ),
    optional_key(
        "sample",
        PROBABILITY,
        "1",
        "Fraction of queries to export. Each query is exported together with its response.",
    ),
]);

static UDP: TableSchema = TableSchema::new(&[
    optional_key(
        "threads",
        Integer(0, 1024),
        "0",
        "Number of worker threads for each listen address. Set this to 0 to use one thread per CPU core. \
         The `xdp` engine also starts one thread for each receive queue of the network interface.",
    ),
    optional_key(
        "engine",
        Enum(&["auto", "mmsg", "portable", "hickory", "xdp"]),
        "auto",
        "I/O engine for UDP. `auto` selects `mmsg`, which processes \
         datagrams in batches. `portable` makes one system call per datagram. `hickory` uses the \
         hickory-server library. `xdp` bypasses kernel sockets for queries that arrive on \
         `interface`, and behaves like `auto` for all other traffic. See [XDP](xdp.md).",
    ),
    optional_key(
        "interface",
        Text("interface name", "eth0"),
        "",
        "Ethernet interface on which the `xdp` engine receives queries.",
    ),
    optional_key(
        "zero_copy",
        Boolean,
        "true",
        "Whether the `xdp` engine uses zero-copy mode when the network driver supports it. Disable this \
         if the driver drops packets.",
    ),
    optional_key(
        "route_check",
        Boolean,
        "true",
        "Whether the `xdp` engine sends responses according to the routing table. If this is disabled, each \
         response goes to the MAC address that sent the query, which fails with direct server return and \
         asymmetric routes. See [Routing](xdp.md#routing).",
    ),
]);

static TCP: TableSchema = TableSchema::new(&[
    optional_key("idle", Duration("1s", "1h"), "10s", "Time after which an idle TCP connection is closed."),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "32",
        "Maximum number of TCP connections per client. The value must not exceed `connections`.",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "1024",
        "Maximum total number of TCP connections. Each connection uses up to 148 KiB of memory. When the \
         limit is reached, the connection that has been idle the longest is closed.",
    ),
]);

static PROXY_PROTOCOL: TableSchema = TableSchema::new(&[optional_key(
    "allow",
    List(&NETWORK),
    "[]",
    "Addresses or networks of load balancers that can pass on the client's address to the `listen` \
     addresses, using the PROXY protocol (version 1 or 2 over TCP, version 2 over UDP). Over UDP, the \
     client's address is used for routing but grants no permissions.",
)]);

static HTTPS: TableSchema = TableSchema::new(&[
    optional_key(
        "listen",
        List(&Text("address:port", "0.0.0.0:443")),
        "[]",
        "Addresses to listen on for HTTPS. If `certificate` is not set, the server accepts plain HTTP on \
         these addresses and should run behind a TLS-terminating proxy.",
    ),
    optional_key(
        "dot_listen",
        List(&Text("address:port", "0.0.0.0:853")),
        "[]",
        "Addresses to listen on for DNS over TLS (RFC 7858).",
    ),
    optional_key(
        "doq_listen",
        List(&Text("address:port", "0.0.0.0:853")),
        "[]",
        "Addresses to listen on for DNS over QUIC (RFC 9250).",
    ),
    optional_key(
        "certificate",
        Text("path", "fullchain.pem"),
        "",
        "Path to a PEM file that contains the TLS certificate and its chain. Changes to the file take \
         effect within seconds.",
    ),
    optional_key(
        "key",
        Text("path", "privkey.pem"),
        "",
        "Path to a PEM file that contains the certificate's private key.",
    ),
    optional_key(
        "proxies",
        List(&NETWORK),
        "[]",
        "Addresses or networks of trusted proxies. These proxies can pass on the client's address using \
         the PROXY protocol, the `Forwarded` header or the `X-Forwarded-For` header. This setting does \
         not apply to QUIC.",
    ),
    optional_key(
        "client_header",
        Enum(&enum_keywords(&ClientHeader::ALL)),
        "",
        "HTTP header that contains the client's address, either `Forwarded` or `X-Forwarded-For`. Choose the \
         header that your proxy sets, because clients can forge the other one. By default, both headers are \
         accepted. If they disagree, the request is not granted access based on the client's address.",
    ),
    optional_key("idle", Duration("1s", "1h"), "60s", "Time after which an idle connection is closed."),
    optional_key(
        "per_client",
        Integer(1, 65_535),
        "256",
        "Maximum number of connections per client. The value must not exceed `connections`. Increase this \
         limit if many clients share one address, as they do behind carrier-grade NAT.",
    ),
    optional_key(
        "connections",
        Integer(1, 1_000_000),
        "4096",
        "Maximum number of TLS connections. At the limit, a new connection replaces the one that has been \
         idle the longest. This value also limits the number of QUIC connections on each `doq_listen` \
         address, where excess connections are rejected. Allow one connection per video player.",
    ),
    optional_key(
        "ttl",
        Duration("1s", "1d"),
        "20s",
        "Maximum TTL of Content Steering manifests. If a service has a lower `ttl`, its manifests use the \
         lower value. As an exception, the first manifest sent to an HLS player has a TTL of at least 10 \
         seconds.",
    ),
    optional_key(
        "drain",
        Duration("0s", "1d"),
        "5m",
        "Period over which Content Steering gradually moves active players away from a drained cluster or \
         node, or back to a recovered cluster.",
    ),
    optional_key(
        "pathways",
        Enum(&enum_keywords(&PathwayMode::ALL)),
        "clusters",
        "Whether Content Steering manifests list clusters or individual nodes. With `nodes`, players are \
         also moved away from individual nodes that are down or drained. The `nodes` mode requires \
         `expose = \"nodes\"` in the zone configuration.",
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
    "Networks of resolvers that send incorrect client subnets. Queries from these resolvers are routed by \
     the resolver's address, and the responses have an ECS scope of 0.",
)]);

static GEOIP: TableSchema = TableSchema::new(&[
    optional_key(
        "builtin",
        Enum(&enum_keywords(&BuiltinTable::ALL)),
        "regions",
        "Built-in geolocation table to use. The `regions` table distinguishes regions within \
         a country and supplies any data that your GeoIP databases lack. The `countries` table has one \
         location per country, and is used only for an address family that no GeoIP database locates.",
    ),
    optional_key(
        "databases",
        List(&Text("path", "geoip/City.mmdb")),
        "[]",
        "Paths to GeoIP databases, in order of precedence. A vague record yields to a later \
         source that knows more.",
    ),
    optional_key(
        "geofeeds",
        List(&Text("path", "geoip/own.csv")),
        "[]",
        "Paths to geofeed files (RFC 8805). Geofeeds take precedence over GeoIP databases.",
    ),
]);

static EXPLAIN: TableSchema = TableSchema::new(&[optional_key(
    "allow",
    List(&NETWORK),
    LOOPBACK,
    "Networks that are allowed to send diagnostic `_why` queries.",
)]);

const LOOPBACK: &str = r#"["127.0.0.0/8", "::1/128"]"#;

static RRL: TableSchema = TableSchema::new(&[
    optional_key(
        "rate",
        Integer(0, 10_000_000),
        "500",
        "Maximum number of responses per second for each combination of client network and response type. \
         Set this to 0 to disable rate limiting. Increase this if legitimate traffic causes \
         `steerdns_rate_limited_total` to rise.",
    ),
    optional_key(
        "slip",
        Integer(0, 100),
        "1",
        "How often a rate-limited response is truncated instead of dropped. Truncation lets legitimate \
         clients retry over TCP. For example, a value of 2 truncates every second rate-limited response, \
         and 0 drops them all.",
    ),
    optional_key("ipv4", Integer(1, 32), "24", "Prefix length used to group IPv4 clients for rate limiting."),
    optional_key("ipv6", Integer(1, 64), "56", "Prefix length used to group IPv6 clients for rate limiting."),
    optional_key(
        "allow",
        List(&NETWORK),
        LOOPBACK,
        "Networks that are exempt from rate limiting. Add high-volume resolvers to this list.",
    ),
    optional_key(
        "proxy_rate",
        Integer(0, 10_000_000),
        "50000",
        "Maximum number of responses per second that each UDP thread sends to the load balancers in \
         `[proxy_protocol]`, for all their clients together. This limits the effect of forged PROXY \
         protocol headers. Set this to 0 to disable this limit.",
    ),
]);

static COOKIES: TableSchema = TableSchema::new(&[
    optional_key("enabled", Boolean, "true", "Whether to send and validate DNS cookies."),
    optional_key(
        "secret_file",
        Text("path", "cookies"),
        "",
        "Path to a file that contains the DNS cookie secrets, one per line. Each secret consists of 32 \
         hexadecimal digits. Cookies are generated with the first secret and validated against all of \
         them. By default, the server generates its own secret. Servers that share an IP address must use \
         the same secret.",
    ),
]);

static KEY: TableSchema = TableSchema::new(&[
    optional_key(
        "algorithm",
        Enum(&enum_keywords(&TsigAlgorithm::ALL)),
        "hmac-sha256",
        "HMAC algorithm of the TSIG key. If the file in `secret_file` specifies an algorithm, it overrides \
         the default.",
    ),
    required_key_unless(
        "secret_file",
        &["secret"],
        Text("path", "sin.key"),
        "Path to a file that contains the TSIG secret, either as a base64 string or in the output format \
         of `tsig-keygen` or `keymgr -t`.",
    ),
    required_key_unless(
        "secret",
        &["secret_file"],
        Secret("base64", "c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy"),
        "TSIG secret, encoded in base64.",
    ),
]);

pub(super) static TRANSFER: TableSchema = TableSchema::new(&[
    optional_key(
        "allow",
        List(&AnyOf(&[NETWORK, ValueType::Table(&GRANT)])),
        "[]",
        "Clients that are allowed to transfer zones. Each entry is either a network or a table of \
         conditions that must all be met.",
    ),
    optional_key(
        "notify",
        List(&AnyOf(&[SECONDARY, ValueType::Table(&NOTIFY_TARGET)])),
        "[]",
        "Secondaries to send a NOTIFY message to when a zone changes. To sign the messages with TSIG, \
         specify the secondary as a table with `address` and `key`.",
    ),
    optional_key(
        "strict_tls",
        Boolean,
        "false",
        "Whether to require TLS 1.3 and the ALPN protocol `dot` for zone transfers over TLS (RFC 9103). \
         If `false`, noncompliant transfers are allowed but trigger the `SecondaryOldTls` alert. \
         Transfers over plain TCP are not affected.",
    ),
]);

const SECONDARY: ValueType = Text("address[:port]", "192.0.2.7");

static GRANT: TableSchema = TableSchema::new(&[
    required_key_unless("from", &["key"], NETWORK, "Network that the transfer request must come from."),
    required_key_unless(
        "key",
        &["from"],
        TSIG_KEY_NAME,
        "TSIG key that the transfer request must be signed with.",
    ),
]);

static NOTIFY_TARGET: TableSchema = TableSchema::new(&[
    required_key("address", SECONDARY, "Address of the secondary. The default port is 53."),
    optional_key("key", TSIG_KEY_NAME, "", "TSIG key used to sign NOTIFY messages to this secondary."),
]);

static ADMIN: TableSchema = TableSchema::new(&[
    required_key(
        "listen",
        Text("address:port", "127.0.0.1:9353"),
        "Address on which to serve `/metrics`, `/status` and the API. Do not expose this address to the \
         internet.",
    ),
    optional_key(
        "names",
        List(&Text("hostname", "ns1.example.com")),
        "[]",
        "Additional hostnames to accept in the HTTP `Host` header. IP addresses, `localhost` and the \
         server's `nsid` are always accepted.",
    ),
    optional_key(
        "read",
        Enum(&["anyone", "token"]),
        "",
        "Access control for read-only requests. `anyone` allows them without authentication, and `token` \
         requires an API token. By default, only clients with a public address need one, except for `/metrics`.",
    ),
    optional_key(
        "token",
        Map("ana", &ValueType::Table(&TOKEN)),
        "",
        "API tokens, keyed by name. The name identifies the token in the audit log. See [API](api.md).",
    ),
    optional_key(
        "push_token_file",
        Text("path", "push.token"),
        "",
        "Path to a file containing the token that nodes use to authenticate their load reports.",
    ),
]);

static TOKEN: TableSchema = TableSchema::new(&[
    required_key("file", Text("path", "ana.token"), "Path to a file that contains the API token."),
    required_key(
        "role",
        Enum(&["read", "operate", "push"]),
        "Role of the token. `read` grants read-only access, `operate` grants full access, and `push` \
         allows only load reporting.",
    ),
]);

static HEALTH: TableSchema = TableSchema::new(&[
    optional_key(
        "canaries",
        NonEmptyList(&Text("address:port", "9.9.9.9:53")),
        "",
        "Reliable third-party TCP endpoints that this nameserver probes to detect network isolation. List \
         up to 16 endpoints, spread across several networks.",
    ),
    optional_key(
        "distrust",
        Number(0.0, 1.0, &[1.0]),
        "0.5",
        "Threshold for detecting network isolation. If more than this fraction of probe targets is failing \
         and most canaries are also unreachable, the nameserver considers itself isolated and stops \
         updating the health status of nodes.",
    ),
    optional_key(
        "resolvers",
        NonEmptyList(&Text("address:port", "127.0.0.1:53")),
        "",
        "DNS resolvers used to look up the hostname in a cluster's `target` setting, and the `dns` name of \
         an `inventory` that sets no `resolvers`. Defaults to the system resolvers.",
    ),
]);

static RELOAD: TableSchema = TableSchema::new(&[
    optional_key(
        "watch",
        Boolean,
        "false",
        "Whether to reload the configuration automatically when its files change.",
    ),
    optional_key(
        "settle",
        Duration("100ms", "5m"),
        "2s",
        "How long the configuration files must remain unchanged before an automatic reload starts. \
         Increase this if reloads fail during deployments.",
    ),
    optional_key(
        "losses",
        Enum(&enum_keywords(&RemovalPolicy::ALL)),
        "hold",
        "How to handle a reload that removes many services, clusters or addresses. `tell` applies the \
         change and raises an alert. `hold` postpones the change until you run `steerdns reload \
         --accept-losses`.",
    ),
]);

static GIT: TableSchema = TableSchema::new(&[
    required_key(
        "repository",
        Secret("URL, user@host:path, or path", "git@example.com:dns/zones.git"),
        "URL or path of the Git repository to load zones from.",
    ),
    optional_key("branch", Text("branch name", "main"), "main", "Git branch to load zones from."),
    optional_key(
        "interval",
        Duration("1s", "1d"),
        "1m",
        "How often to fetch new commits from the repository.",
    ),
    optional_key("signed", Boolean, "false", "Whether to accept only commits that have a trusted signature."),
    optional_key(
        "allowed_signers",
        Text("path", "signers"),
        "",
        "Path to a file that lists the trusted commit signers, in the allowed signers format of \
         `ssh-keygen`. Requires `signed = true`. By default, signatures are verified against the GPG \
         keyring of the user that runs the server.",
    ),
    optional_key(
        "directory",
        Text("path", "state/git"),
        "",
        "Directory in which to store working copies of the repository. Defaults to the `git` subdirectory \
         of the state directory.",
    ),
]);

static FLEET: TableSchema = TableSchema::new(&[
    required_key(
        "name",
        Text("DNS label", "ns1"),
        "Name of this nameserver in the fleet. The name must match the one in its fleet certificate. With \
         `ca_key_file`, `{hostname}` stands for the first label of the hostname.",
    ),
    optional_key(
        "ca_key_file",
        Text("path", "fleet-ca.pem"),
        "",
        "File that contains a CA key shared by all fleet members, as an ECDSA P-256 key in PKCS #8 PEM \
         format. Each member issues its own certificate, so no join tokens are needed. `listen` must be \
         set, and `peers` must list every member once.",
    ),
    optional_key(
        "region",
        Text("probe region", "eu"),
        "",
        "Probe region of this nameserver, as defined under `[vantage]` in clusters.toml. Each probe \
         region has one vote on a node's health status.",
    ),
    optional_key(
        "listen",
        Text("address:port", "[::]:7946"),
        "",
        "Address to listen on for TLS connections from other fleet members. If this is not set, the \
         nameserver makes only outgoing connections.",
    ),
    optional_key(
        "peers",
        List(&Text("host:port", "ns2.example.com:7946")),
        "[]",
        "Addresses of other fleet members to connect to. One reachable peer is enough to discover the \
         rest of the fleet.",
    ),
]);

//! The schema of `[check.…]`, for each check kind.

use super::check_kind::{CheckKindTag, KeyGroup, KindList};
use super::key::ValueType::{
    AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Secret, Text,
};
use super::key::{
    FleetComparison, TableSchema, ValueType, enum_keywords, optional_key, required_key, required_key_unless,
};
use steerdns_core::health::check::RCODES;

const PROBE_KINDS: &[&str] = KindList::with_keys(KeyGroup::Probe).as_slice();
const COMPOSITE_KINDS: &[&str] = KindList::with_keys(KeyGroup::Composite).as_slice();
const TLS_KINDS: &[&str] = KindList::with_keys(KeyGroup::Tls).as_slice();
const TCP_KINDS: &[&str] = KindList::with_keys(KeyGroup::Tcp).as_slice();
const HTTP_KINDS: &[&str] = KindList::with_keys(KeyGroup::Http).as_slice();
const RTMP_KINDS: &[&str] = KindList::with_keys(KeyGroup::Rtmp).as_slice();
const HTTP_RESOURCE_KINDS: &[&str] = KindList::with_keys(KeyGroup::HttpResource).as_slice();

const PORT: ValueType = Integer(1, 65_535);
const TEXT: ValueType = Text("text", "live");
const HEADERS: ValueType = Map("X-Probe", &Secret("text", "live"));
/// A stream name, which may contain a key or a password.
const STREAM: ValueType = Secret("text", "live");

pub(super) static CHECK: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&enum_keywords(&CheckKindTag::ALL)),
        "Health check type. See [Health checks](health.md).",
    ),
    required_key("port", PORT, "Port to probe.").for_kinds(&["tcp", "srt", "agent"]).with_example("1935"),
    required_key("port", PORT, "Port to probe.").for_kinds(&["grpc"]).with_example("50051"),
    optional_key("port", PORT, "80", "Port to probe.").for_kinds(&["http"]),
    optional_key("port", PORT, "443", "Port to probe.").for_kinds(&["https", "tls", "rtmps"]),
    optional_key("port", PORT, "1935", "Port to probe.").for_kinds(&["rtmp"]),
    optional_key("port", PORT, "3478", "Port to probe.").for_kinds(&["stun"]),
    optional_key("port", PORT, "53", "Port to probe.").for_kinds(&["dns"]),
    optional_key(
        "port",
        PORT,
        "",
        "Port to probe. Defaults to 443 if `tls` is enabled, and to 80 otherwise.",
    )
    .for_kinds(&["hls", "flv", "whip"]),
    optional_key("port", PORT, "", "Port number that replaces `${PORT}` in `command`.").for_kinds(&["exec"]),
    optional_key(
        "port",
        PORT,
        "",
        "Port to publish in SRV records. Defaults to the port of the last health check in `of`.",
    )
    .for_kinds(COMPOSITE_KINDS),
    optional_key(
        "interval",
        Duration("100ms", "1h"),
        "1s",
        "Time between regular probes. The [default is shortened](health.md#default-timing) to meet the \
         TTL, to `500ms` for a TTL of 5 seconds. If the health check sets `publish`, the default is `10s`.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "timeout",
        Duration("50ms", "1m"),
        "2.5s",
        "Time that a probe may take, including the time to connect, which adapts to each address. It starts again \
         when a [playback probe](media-servers.md#playback-checks) requests its stream. Increase this if busy or \
         distant nodes are marked down. If the health check sets `publish`, the default \
         is `3.5s`. The default of other checks is shortened to `2.2s` if the TTL requires it.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "fall",
        Integer(1, 100),
        "5",
        "Number of consecutive failed probes before a node is marked down. With values below 3, packet \
         loss can cause false positives.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "rise",
        Integer(1, 100),
        "5",
        "Number of consecutive successful probes before a node is marked up. If the health check sets \
         `publish`, the default is 2. If the default `interval` is shortened, this default increases in proportion.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "hold_down",
        Duration("0s", "1d"),
        "30s",
        "How long a node stays down after a flap (a failure soon after a recovery). The time doubles with \
         each additional flap. Increase this if nodes flap under load. `0s` disables hold-down.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "hold_down_max",
        Duration("0s", "1d"),
        "10m",
        "Maximum time that a flapping node stays down because of `hold_down`. This value is also the flap \
         detection window: a failure within this time after a recovery counts as a flap.",
    )
    .for_kinds(PROBE_KINDS),
    required_key(
        "of",
        NonEmptyList(&Text("check", "ping")),
        "Names of up to 16 health checks to combine, ordered from the lowest network layer to the highest.",
    )
    .for_kinds(COMPOSITE_KINDS)
    .with_example(r#"["ping", "rtmp"]"#),
    required_key("least", Integer(1, 16), "Number of checks in `of` that must pass.")
        .for_kinds(&["at-least"])
        .with_example("2"),
    optional_key(
        "proxy_protocol",
        Enum(&["v1", "v2"]),
        "",
        "Version of the PROXY protocol header to send. Set this if the probed listener requires the \
         header.",
    )
    .for_kinds(TCP_KINDS),
    optional_key("method", Enum(&["GET", "HEAD"]), "GET", "Request method.").for_kinds(HTTP_KINDS),
    optional_key("path", PATH, "/", "Request path. Spaces and non-ASCII characters are percent-encoded.")
        .for_kinds(HTTP_KINDS),
    required_key("path", PATH, "Request path. Spaces and non-ASCII characters are percent-encoded.")
        .for_kinds(&["hls", "flv", "whip"])
        .with_example(r#""/live/stream.m3u8""#),
    optional_key("host", HOST, "", "Hostname to send in the request. Defaults to the node's address.")
        .for_kinds(&["http", "https", "rtmp", "rtmps", "hls", "flv", "whip", "grpc"]),
    optional_key("headers", HEADERS, "{}", "Request headers.")
        .for_kinds(&["http", "https", "hls", "flv", "whip", "grpc"]),
    optional_key("http", Enum(&["1.1", "2"]), "1.1", "HTTP version.").for_kinds(&["http"]),
    optional_key("http", Enum(&["1.1", "2", "any"]), "1.1", "HTTP version. `any` lets the server choose.")
        .for_kinds(&["https"]),
    optional_key("expect", ValueType::Table(&EXPECT), "{}", "Expected response.").for_kinds(HTTP_KINDS),
    optional_key("load", ValueType::Table(&LOAD), "", "How to read the node's load from the response.")
        .for_kinds(HTTP_KINDS),
    optional_key("tls", Boolean, "false", "Connect over TLS.").for_kinds(HTTP_RESOURCE_KINDS),
    optional_key(
        "sni",
        HOST,
        "",
        "Server name to send in the TLS handshake (SNI). The server's certificate must match this name. \
         Defaults to `host`, or to the node's address if `host` is not set.",
    )
    .for_kinds(TLS_KINDS),
    optional_key("verify", Boolean, "true", "Require a valid server certificate.").for_kinds(TLS_KINDS),
    optional_key(
        "roots",
        Text("path", "ca.pem"),
        "",
        "PEM file with the certificates to trust instead of the built-in roots. The file may contain root \
         certificates or self-signed node certificates.",
    )
    .for_kinds(TLS_KINDS),
    optional_key(
        "expires_within",
        Duration("0s", "365d"),
        "14d",
        "Alert if the certificate, or an intermediate that links it to a trusted root, expires within this time. The \
         default is capped at a sixth of the certificate's lifetime. `0s` disables the alert.",
    )
    .for_kinds(TLS_KINDS),
    optional_key(
        "client_certificate",
        Text("path", "probe.pem"),
        "",
        "PEM file containing the client certificate, followed by its chain.",
    )
    .for_kinds(TLS_KINDS),
    optional_key(
        "client_key",
        Secret("path", "probe.key"),
        "",
        "PEM file containing the unencrypted private key for the client certificate. By default, the key is \
         read from the `client_certificate` file.",
    )
    .for_kinds(TLS_KINDS),
    optional_key(
        "alpn",
        NonEmptyList(&Text("protocol", "h2")),
        "",
        "ALPN protocols to offer. The probe fails unless the server selects one of them.",
    )
    .for_kinds(&["tls"]),
    optional_key(
        "connect",
        Boolean,
        "true",
        "Whether to connect to the application specified in `app`. If `false`, the probe ends after the \
         RTMP handshake.",
    )
    .for_kinds(RTMP_KINDS),
    optional_key(
        "app",
        TEXT,
        "live",
        "Name of the RTMP application to connect to. The server must accept the connection.",
    )
    .for_kinds(RTMP_KINDS),
    optional_key(
        "play",
        STREAM,
        "",
        "Name of the stream to play. The probe passes only if the stream delivers audio or video.",
    ).compared_in_fleet(FleetComparison::LeadingName)
    .for_kinds(RTMP_KINDS),
    optional_key(
        "publish",
        Secret("stream name", "probe"),
        "",
        "Name of the stream to which the probe publishes a test frame. Set this to detect servers that \
         accept connections but reject streams. A unique suffix is added to the name, before any query \
         string.",
    ).compared_in_fleet(FleetComparison::LeadingName)
    .for_kinds(&["rtmp", "rtmps", "srt"]),
    optional_key(
        "key_file",
        SECRET_FILE,
        "",
        "File containing the secret that replaces `${KEY}` in `publish`, `play` and `app`.",
    )
    .for_kinds(RTMP_KINDS),
    optional_key(
        "key_file",
        SECRET_FILE,
        "",
        "File containing the secret that replaces `${KEY}` in `publish` and `streamid`.",
    )
    .for_kinds(&["srt"]),
    optional_key(
        "key_file",
        SECRET_FILE,
        "",
        "File containing the secret that replaces `${KEY}` in `path` and in header values.",
    )
    .for_kinds(&["http", "https", "hls", "flv", "whip"]),
    optional_key(
        "live",
        Boolean,
        "true",
        "Whether the probe fails if the playlist stops receiving new segments.",
    )
    .for_kinds(&["hls"]),
    optional_key(
        "max_age",
        Duration("1s", "1h"),
        "",
        "Maximum time that the playlist can go without a new segment. The default \
         [follows the segments](streaming.md#checking-an-edge). A value below 1.5 times their median duration, or that of a \
         part, is raised to that, up to 15 seconds.",
    )
    .for_kinds(&["hls"]),
    optional_key(
        "segments",
        Boolean,
        "true",
        "Whether each probe also requests the first bytes of the next segment. A timeout counts once the \
         segment has been listed for one target duration. The check does not notice corrupt media, a missing \
         AES key, or a failed audio rendition or second variant. Segments on other hosts, or with `IMPORT` or \
         `QUERYPARAM` variables, are skipped with a warning. Unless you set this key, so are those of a node that has \
         answered only 401 or 403 for them.",
    )
    .for_kinds(&["hls"]),
    optional_key(
        "tags",
        Integer(1, 1000),
        "1",
        "Number of FLV audio or video tags that the probe must receive. Increase this if the server sends \
         cached tags before live data.",
    )
    .for_kinds(&["flv"]),
    optional_key(
        "post",
        Boolean,
        "false",
        "Whether the probe opens and closes a session. If `false`, the probe sends only an `OPTIONS` \
         request. Put `${STREAM}` in `path` to give each probe its own stream name.",
    )
    .for_kinds(&["whip"]),
    optional_key(
        "token",
        Secret("bearer token", "probe"),
        "",
        "Bearer token to send when opening a session.",
    )
    .for_kinds(&["whip"]),
    optional_key(
        "service",
        TEXT,
        "",
        "gRPC service that must report `SERVING`. By default, the server's overall health is checked.",
    )
    .for_kinds(&["grpc"]),
    optional_key(
        "streamid",
        STREAM,
        "",
        "Stream ID to send to the server. If `publish` is set, `${STREAM}` in the ID expands to the name of \
         the published test stream.",
    ).compared_in_fleet(FleetComparison::LeadingName)
    .for_kinds(&["srt"]),
    optional_key("passphrase_file", SECRET_FILE, "", "File containing the stream encryption passphrase.")
        .for_kinds(&["srt"]),
    optional_key(
        "rejected",
        Enum(&["succeeds", "fails"]),
        "fails",
        "Result of the probe when the server rejects the stream ID. A rejection because of a full listener backlog \
         always fails.",
    )
    .for_kinds(&["srt"]),
    required_key("name", Text("name", "www.example.com"), "Name to query.").for_kinds(&["dns"]),
    optional_key("type", Text("record type", "A"), "A", "Record type to query.").for_kinds(&["dns"]),
    optional_key("tcp", Boolean, "false", "Query over TCP.").for_kinds(&["dns"]),
    optional_key("rcode", Enum(&enum_keywords(&RCODES)), "NOERROR", "Expected RCODE.").for_kinds(&["dns"]),
    optional_key(
        "answers",
        Integer(0, 1000),
        "1",
        "Minimum number of answer records of the queried type. If `rcode` is not `NOERROR`, the default is \
         0.",
    )
    .for_kinds(&["dns"]),
    optional_key("aa", Boolean, "false", "Require an authoritative answer.").for_kinds(&["dns"]),
    optional_key(
        "loss_max",
        Number(0.0, 1.0, &[0.0, 1.0]),
        "",
        "Packet loss ratio above which the check fails.",
    )
    .for_kinds(&["icmp"]),
    optional_key(
        "window",
        Integer(5, 1000),
        "20",
        "Number of recent probes used to measure packet loss for `loss_max`.",
    )
    .for_kinds(&["icmp"]),
    required_key(
        "command",
        NonEmptyList(&Secret("argument", "/usr/local/bin/probe")),
        "Absolute path of a program, followed by its arguments. `${TARGET}` expands to the probed address.",
    ).compared_in_fleet(FleetComparison::LeadingName)
    .for_kinds(&["exec"])
    .with_example(r#"["/usr/lib/nagios/plugins/check_tcp", "-H", "${TARGET}"]"#),
    optional_key(
        "expect",
        ValueType::Table(&EXEC_EXPECT),
        "",
        "Expected result. Without this key, status 0 passes, and so does the [WARNING of a Nagios-style plugin](formats.md#scripts).",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "load",
        Text("label", "load"),
        "load",
        "Label that identifies the node's load in the plugin's performance data.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "unknown",
        Enum(&["stands", "fails"]),
        "stands",
        "How to handle exit code 3 (UNKNOWN). `stands` keeps the current health status; `fails` counts the \
         probe as failed.",
    )
    .for_kinds(&["exec"]),
]);

const PATH: ValueType = Text("URL path", "/healthz");
const HOST: ValueType = Text("hostname", "play.example.com");

const SECRET_FILE: ValueType = Text("path", "/etc/steerdns/push.key");

const STATUS: ValueType = Integer(100, 599);
const STATUS_RANGE: ValueType = Text("range", "200-299");
pub(super) const STATUS_CODES: ValueType =
    AnyOf(&[STATUS_RANGE, STATUS, NonEmptyList(&AnyOf(&[STATUS_RANGE, STATUS]))]);
pub(super) const JSON_VALUES: ValueType =
    Map("/status", &AnyOf(&[TEXT, Number(f64::MIN, f64::MAX, &[]), Boolean]));

static EXPECT: TableSchema = TableSchema::new(&[
    optional_key("status", STATUS_CODES, "200-299", "Accepted HTTP status codes, or `\"any\"`."),
    optional_key(
        "body",
        Text("text", "alive"),
        "",
        "Text that must appear in the first 64 KiB of the response body.",
    ),
    optional_key(
        "header",
        Map("Server", &TEXT),
        "{}",
        "Text that each listed response header must contain, keyed by header name.",
    ),
    optional_key(
        "json",
        JSON_VALUES,
        "{}",
        "Values that the response body must contain, keyed by JSON pointer (RFC 6901).",
    ),
]);

const EXIT_STATUS: ValueType = Integer(0, 255);

static EXEC_EXPECT: TableSchema = TableSchema::new(&[required_key(
    "status",
    AnyOf(&[EXIT_STATUS, NonEmptyList(&EXIT_STATUS)]),
    "Exit statuses that pass.",
)]);

static LOAD: TableSchema = TableSchema::new(&[
    required_key_unless(
        "json",
        &["prometheus"],
        Text("JSON pointer", "/network/outBps"),
        "JSON pointer to the load value in the response body. Use `*` as a path segment to match every \
         element at that level. The matching values are added up with `clients`, and averaged otherwise.",
    ),
    required_key_unless(
        "prometheus",
        &["json"],
        Text("metric", "node_load1"),
        "Time series that reports the node's load. The response must be in the Prometheus text format.",
    ),
    required_key(
        "max",
        Number(0.0, f64::MAX, &[0.0]),
        "Load value at which a node is considered fully loaded.",
    )
    .with_example("9e9"),
    optional_key("rate", Boolean, "false", "Treat the load value as a counter and use its per-second rate."),
    optional_key(
        "clients",
        Boolean,
        "false",
        "Whether the load value is the number of connected clients. If `true`, `steerdns status` shows \
         this number, and `steerdns drain --wait` waits until the clients have disconnected.",
    ),
    optional_key(
        "baseline",
        Integer(0, 1_000_000),
        "0",
        "Client count that a node reports when it is idle. Set this to 1 if the node counts the health \
         check's connection as a client. This key applies only if `clients` is `true`.",
    ),
]);

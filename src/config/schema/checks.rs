//! The schema of `[check.…]`, for each check kind.

use super::key::ValueType::{
    AnyOf, Boolean, Duration, Enum, Integer, Map, NonEmptyList, Number, Secret, Text,
};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key, required_key_unless};
use steerdns_core::health::check::RCODES;

/// The kinds that send probes.
const PROBE_KINDS: &[&str] = &[
    "tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "srt", "whip", "stun", "dns", "grpc",
    "icmp", "exec", "agent",
];
/// The kinds that combine other checks.
const COMPOSITE_KINDS: &[&str] = &["all", "any", "at-least"];
/// The kinds that may use TLS.
const TLS_KINDS: &[&str] = &["https", "tls", "rtmps", "hls", "flv", "whip", "grpc"];
/// The kinds that may use TCP.
const TCP_KINDS: &[&str] =
    &["tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "whip", "dns", "grpc", "agent"];
const HTTP_KINDS: &[&str] = &["http", "https"];
const RTMP_KINDS: &[&str] = &["rtmp", "rtmps"];
const HTTP_RESOURCE_KINDS: &[&str] = &["hls", "flv", "whip", "grpc"];

const PORT: ValueType = Integer(1, 65_535);
const TEXT: ValueType = Text("text", "live");
const HEADERS: ValueType = Map("X-Probe", &Secret("text", "live"));
/// A stream name, which may contain a key or a password.
const STREAM: ValueType = Secret("text", "live");

pub(super) static CHECK: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&[
            "tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "srt", "whip", "stun", "dns", "grpc", "icmp",
            "exec", "agent", "all", "any", "at-least",
        ]),
        "What a probe does, and when it succeeds: [health](health.md).",
    ),
    required_key("port", PORT, "The probed port.").for_kinds(&["tcp", "srt", "agent"]).with_example("1935"),
    required_key("port", PORT, "The probed port.").for_kinds(&["grpc"]).with_example("50051"),
    optional_key("port", PORT, "80", "The probed port.").for_kinds(&["http"]),
    optional_key("port", PORT, "443", "The probed port.").for_kinds(&["https", "tls", "rtmps"]),
    optional_key("port", PORT, "1935", "The probed port.").for_kinds(&["rtmp"]),
    optional_key("port", PORT, "3478", "The probed port.").for_kinds(&["stun"]),
    optional_key("port", PORT, "53", "The probed port.").for_kinds(&["dns"]),
    optional_key("port", PORT, "", "The probed port; without it 80, or 443 with `tls`.").for_kinds(&["hls", "flv", "whip"]),
    optional_key("port", PORT, "", "The value of `${PORT}` in the command.").for_kinds(&["exec"]),
    optional_key("port", PORT, "", "The port in SRV records; without it that of the last layer.").for_kinds(COMPOSITE_KINDS),
    optional_key(
        "interval",
        Duration("100ms", "1h"),
        "1s",
        "The time between probes while the verdict is clear; with `publish` the default is `10s`. Turn it down where dead nodes are found too late.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key(
        "timeout",
        Duration("50ms", "1m"),
        "2.5s",
        "The longest that a probe may take; with `publish` the default is `3.5s`. The deadline follows the usual time of each \
         address, up to this. Turn it up where nodes that are up are suspected.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key("fall", Integer(1, 100), "5", "Failures in a row after which a node is down.").for_kinds(PROBE_KINDS),
    optional_key("rise", Integer(1, 100), "5", "Successes in a row after which a node is up; with `publish` the default is 2.").for_kinds(PROBE_KINDS),
    optional_key(
        "hold_down",
        Duration("0s", "1d"),
        "30s",
        "A node that fails again soon after it recovered stays down this long, twice as long each time. Turn it up where a node \
         keeps failing under viewers.",
    )
    .for_kinds(PROBE_KINDS),
    optional_key("hold_down_max", Duration("0s", "1d"), "10m", "The longest that a node is held down.").for_kinds(PROBE_KINDS),
    required_key("of", NonEmptyList(&Text("check", "ping")), "The checks that it is made of, from the lowest layer up; at most 16.").for_kinds(COMPOSITE_KINDS).with_example(r#"["ping", "rtmp"]"#),
    required_key("least", Integer(1, 16), "How many of them must succeed.").for_kinds(&["at-least"]).with_example("2"),
    optional_key("proxy_protocol", Enum(&["v1", "v2"]), "", "The version of the PROXY protocol header that starts each connection.").for_kinds(TCP_KINDS),
    optional_key("method", Enum(&["GET", "HEAD"]), "GET", "The request's method.").for_kinds(HTTP_KINDS),
    optional_key("path", PATH, "/", "The path of the request. Spaces and non-ASCII characters are percent-encoded.").for_kinds(HTTP_KINDS),
    required_key("path", PATH, "The path of the request. Spaces and non-ASCII characters are percent-encoded.").for_kinds(&["hls", "flv", "whip"]).with_example(r#""/live/stream.m3u8""#),
    optional_key("host", HOST, "", "The Host of the request; without it the node's address.")
        .for_kinds(&["http", "https", "rtmp", "rtmps", "hls", "flv", "whip", "grpc"]),
    optional_key("headers", HEADERS, "{}", "Headers of the request.").for_kinds(&["http", "https", "hls", "flv", "whip", "grpc"]),
    optional_key("http", Enum(&["1.1", "2"]), "1.1", "The version of HTTP.").for_kinds(&["http"]),
    optional_key("http", Enum(&["1.1", "2", "any"]), "1.1", "The version of HTTP; `any`: the server chooses.").for_kinds(&["https"]),
    optional_key("expect", ValueType::Table(&EXPECT), "{}", "The expected answer.").for_kinds(HTTP_KINDS),
    optional_key("load", ValueType::Table(&LOAD), "", "Where the answer reports the load of the node.").for_kinds(HTTP_KINDS),
    optional_key("tls", Boolean, "false", "Whether the probe uses TLS.").for_kinds(HTTP_RESOURCE_KINDS),
    optional_key("sni", HOST, "", "The name that its certificate must have; without it `host`, or the node's address.").for_kinds(TLS_KINDS),
    optional_key("verify", Boolean, "true", "Whether its certificate must be valid.").for_kinds(TLS_KINDS),
    optional_key("roots", Text("path", "ca.pem"), "", "Root certificates, or the nodes' own certificates (PEM), that are trusted instead of the built-in roots.")
        .for_kinds(TLS_KINDS),
    optional_key(
        "expires_within",
        Duration("0s", "365d"),
        "14d",
        "A certificate that expires within this time is an alert; `0s`: never.",
    )
    .for_kinds(TLS_KINDS),
    optional_key("client_certificate", Text("path", "probe.pem"), "", "The client certificate that the probe presents (PEM), followed by its chain.")
        .for_kinds(TLS_KINDS),
    optional_key("client_key", Secret("path", "probe.key"), "", "The file of its private key (PEM, unencrypted); default: the `client_certificate` file.")
        .for_kinds(TLS_KINDS),
    optional_key("alpn", NonEmptyList(&Text("protocol", "h2")), "", "The protocols of ALPN, one of which the server must choose.").for_kinds(&["tls"]),
    optional_key("connect", Boolean, "true", "Whether the probe connects to `app`. If false, it ends after the RTMP handshake.").for_kinds(RTMP_KINDS),
    optional_key("app", TEXT, "live", "The application that must accept the connection.").for_kinds(RTMP_KINDS),
    optional_key("play", STREAM, "", "A stream that must deliver audio or video.").for_kinds(RTMP_KINDS),
    optional_key(
        "publish",
        Secret("stream name", "probe"),
        "",
        "Each probe publishes a picture under this name, with a suffix of its own before a `?`: [pushes](health.md#pushes).",
    )
    .for_kinds(&["rtmp", "rtmps", "srt"]),
    optional_key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `publish`, `play` and `app`.").for_kinds(RTMP_KINDS),
    optional_key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `publish` and `streamid`.").for_kinds(&["srt"]),
    optional_key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `path` and in the values of `headers`.").for_kinds(HTTP_KINDS),
    optional_key("live", Boolean, "true", "Whether the playlist must advance.").for_kinds(&["hls"]),
    optional_key("max_age", Duration("1s", "1h"), "", "How long the playlist may stand still; without it three target durations.").for_kinds(&["hls"]),
    optional_key("tags", Integer(1, 1000), "1", "How many tags of audio or video must arrive. Turn it up where the server first sends tags that it cached.")
        .for_kinds(&["flv"]),
    optional_key("post", Boolean, "false", "Whether the probe also opens a session, and ends it.").for_kinds(&["whip"]),
    optional_key("token", Secret("bearer token", "probe"), "", "The bearer token of the session.").for_kinds(&["whip"]),
    optional_key("service", TEXT, "", "The service that must be SERVING; without it the whole server.").for_kinds(&["grpc"]),
    optional_key("streamid", STREAM, "", "The stream that is requested; with `publish`, `${STREAM}` stands for the probe's stream name.").for_kinds(&["srt"]),
    optional_key("passphrase_file", SECRET_FILE, "", "The file of the passphrase that encrypts the stream.").for_kinds(&["srt"]),
    optional_key("rejected", Enum(&["succeeds", "fails"]), "succeeds", "The outcome where the server rejects `streamid`; with `publish` or `passphrase_file` the default is `fails`.").for_kinds(&["srt"]),
    required_key("name", Text("name", "www.example.com"), "The name that is queried.").for_kinds(&["dns"]),
    optional_key("type", Text("type of records", "A"), "A", "The type that is queried.").for_kinds(&["dns"]),
    optional_key("tcp", Boolean, "false", "Whether the query uses TCP.").for_kinds(&["dns"]),
    optional_key(
        "rcode",
        Enum(&enum_keywords(&RCODES)),
        "NOERROR",
        "The expected RCODE.",
    )
    .for_kinds(&["dns"]),
    optional_key("answers", Integer(0, 1000), "1", "The least number of records of the type; without it 0 where `rcode` is not NOERROR.")
        .for_kinds(&["dns"]),
    optional_key("aa", Boolean, "false", "Whether the answer must be authoritative.").for_kinds(&["dns"]),
    optional_key("loss_max", Number(0.0, 1.0, &[0.0, 1.0]), "", "The share of lost echoes that is a failure.").for_kinds(&["icmp"]),
    optional_key("window", Integer(5, 1000), "20", "The number of last echoes that `loss_max` counts.").for_kinds(&["icmp"]),
    required_key("command", NonEmptyList(&Secret("word", "/usr/local/bin/probe")), "The program by its absolute path, and its arguments.")
        .for_kinds(&["exec"])
        .with_example(r#"["/usr/lib/nagios/plugins/check_tcp", "-H", "${TARGET}"]"#),
    optional_key("load", Text("label", "load"), "load", "The value in its performance data that is the load of the node.").for_kinds(&["exec"]),
    optional_key("unknown", Enum(&["stands", "fails"]), "stands", "The outcome where it exits with 3 (UNKNOWN): the last verdict stands, or a failure.").for_kinds(&["exec"]),
]);

const PATH: ValueType = Text("path of a URL", "/healthz");
const HOST: ValueType = Text("host name", "play.example.com");

const SECRET_FILE: ValueType = Text("path", "/etc/steerdns/push.key");

const STATUS: ValueType = Integer(100, 599);
const STATUS_RANGE: ValueType = Text("range", "200-299");
pub(super) const STATUS_CODES: ValueType =
    AnyOf(&[STATUS_RANGE, STATUS, NonEmptyList(&AnyOf(&[STATUS_RANGE, STATUS]))]);
pub(super) const JSON_VALUES: ValueType =
    Map("/status", &AnyOf(&[TEXT, Number(f64::MIN, f64::MAX, &[]), Boolean]));

static EXPECT: TableSchema = TableSchema::new(&[
    optional_key(
        "status",
        STATUS_CODES,
        "200-299",
        "The status: one, a range, a list of both, or `\"any\"`.",
    ),
    optional_key("body", Text("text", "alive"), "", "A text that the first 64 KiB of the body must contain."),
    optional_key("header", Map("Server", &TEXT), "{}", "Headers, and the text that each must contain."),
    optional_key("json", JSON_VALUES, "{}", "JSON pointers (RFC 6901), and the value that each must have."),
]);

static LOAD: TableSchema = TableSchema::new(&[
    required_key_unless(
        "json",
        &["prometheus"],
        Text("JSON pointer", "/network/outBps"),
        "The load in a body of JSON; with a step `*`, the mean over all elements.",
    ),
    required_key_unless(
        "prometheus",
        &["json"],
        Text("metric", "node_load1"),
        "The series with the load, in a body in the text format of Prometheus.",
    ),
    required_key("max", Number(0.0, f64::MAX, &[0.0]), "The load of a full node.").with_example("9e9"),
    optional_key("rate", Boolean, "false", "Whether the load is the increase of that number in a second."),
]);

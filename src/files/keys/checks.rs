//! The keys of `[check.…]`, kind by kind.

use super::key::Form::{Duration, Either, Filled, Flag, Named, Number, Secret, Text, Whole, Word};
use super::key::{Form, Table, key, need, unless, words};
use crate::health::check::RCODES;

/// The kinds that probe.
const PROBES: &[&str] = &[
    "tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "srt", "whip", "stun", "dns", "grpc",
    "icmp", "exec", "agent",
];
/// The kinds that are made of other checks.
const LAYERED: &[&str] = &["all", "any", "at-least"];
/// The kinds that may use TLS.
const ENCRYPTED: &[&str] = &["https", "tls", "rtmps", "hls", "flv", "whip", "grpc"];
/// The kinds that may use TCP.
const OVER_TCP: &[&str] =
    &["tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "whip", "dns", "grpc", "agent"];
const HTTP: &[&str] = &["http", "https"];
const RTMP: &[&str] = &["rtmp", "rtmps"];
const MEDIA: &[&str] = &["hls", "flv", "whip", "grpc"];

const PORT: Form = Whole(1, 65_535);
const TEXT: Form = Text("text", "live");
const HEADERS: Form = Named("X-Probe", &Secret("text", "live"));
/// Names of streams, which may hold a key or a password.
const STREAM: Form = Secret("text", "live");

pub(super) static CHECK: Table = Table::of(&[
    need(
        "kind",
        Word(&[
            "tcp", "tls", "http", "https", "hls", "flv", "rtmp", "rtmps", "srt", "whip", "stun", "dns", "grpc", "icmp",
            "exec", "agent", "all", "any", "at-least",
        ]),
        "What a probe does, and when it succeeds: [health](health.md).",
    ),
    need("port", PORT, "The probed port.").of(&["tcp", "srt", "agent"]).eg("1935"),
    need("port", PORT, "The probed port.").of(&["grpc"]).eg("50051"),
    key("port", PORT, "80", "The probed port.").of(&["http"]),
    key("port", PORT, "443", "The probed port.").of(&["https", "tls", "rtmps"]),
    key("port", PORT, "1935", "The probed port.").of(&["rtmp"]),
    key("port", PORT, "3478", "The probed port.").of(&["stun"]),
    key("port", PORT, "53", "The probed port.").of(&["dns"]),
    key("port", PORT, "", "The probed port; without it 80, or 443 with `tls`.").of(&["hls", "flv", "whip"]),
    key("port", PORT, "", "The value of `${PORT}` in the command.").of(&["exec"]),
    key("port", PORT, "", "The port in SRV records; without it that of the last layer.").of(LAYERED),
    key(
        "interval",
        Duration("100ms", "1h"),
        "1s",
        "The time between probes while the verdict is clear; with `publish` the default is `10s`. Turn it down where dead nodes are found too late.",
    )
    .of(PROBES),
    key(
        "timeout",
        Duration("50ms", "1m"),
        "2.5s",
        "The longest that a probe may take; with `publish` the default is `3.5s`. The deadline follows the usual time of each \
         address, up to this. Turn it up where nodes that are up are suspected.",
    )
    .of(PROBES),
    key("fall", Whole(1, 100), "5", "Failures in a row after which a node is down.").of(PROBES),
    key("rise", Whole(1, 100), "5", "Successes in a row after which a node is up; with `publish` the default is 2.").of(PROBES),
    key(
        "hold_down",
        Duration("0s", "1d"),
        "30s",
        "A node that fails again soon after it recovered stays down this long, twice as long each time. Turn it up where a node \
         keeps failing under viewers.",
    )
    .of(PROBES),
    key("hold_down_max", Duration("0s", "1d"), "10m", "The longest that a node is held down.").of(PROBES),
    need("of", Filled(&Text("check", "ping")), "The checks that it is made of, from the lowest layer up; at most 16.").of(LAYERED).eg(r#"["ping", "rtmp"]"#),
    need("least", Whole(1, 16), "How many of them must succeed.").of(&["at-least"]).eg("2"),
    key("proxy_protocol", Word(&["v1", "v2"]), "", "The version of the PROXY protocol header that starts each connection.").of(OVER_TCP),
    key("method", Word(&["GET", "HEAD"]), "GET", "The request's method.").of(HTTP),
    key("path", PATH, "/", "The path of the request. Spaces and non-ASCII characters are percent-encoded.").of(HTTP),
    need("path", PATH, "The path of the request. Spaces and non-ASCII characters are percent-encoded.").of(&["hls", "flv", "whip"]).eg(r#""/live/stream.m3u8""#),
    key("host", HOST, "", "The Host of the request; without it the node's address.")
        .of(&["http", "https", "rtmp", "rtmps", "hls", "flv", "whip", "grpc"]),
    key("headers", HEADERS, "{}", "Headers of the request.").of(&["http", "https", "hls", "flv", "whip", "grpc"]),
    key("http", Word(&["1.1", "2"]), "1.1", "The version of HTTP.").of(&["http"]),
    key("http", Word(&["1.1", "2", "any"]), "1.1", "The version of HTTP; `any`: the server chooses.").of(&["https"]),
    key("expect", Form::Table(&EXPECT), "{}", "The expected answer.").of(HTTP),
    key("load", Form::Table(&LOAD), "", "Where the answer reports the load of the node.").of(HTTP),
    key("tls", Flag, "false", "Whether the probe uses TLS.").of(MEDIA),
    key("sni", HOST, "", "The name that its certificate must have; without it `host`, or the node's address.").of(ENCRYPTED),
    key("verify", Flag, "true", "Whether its certificate must be valid.").of(ENCRYPTED),
    key("roots", Text("path", "ca.pem"), "", "Root certificates, or the nodes' own certificates (PEM), that are trusted instead of the built-in roots.")
        .of(ENCRYPTED),
    key(
        "expires_within",
        Duration("0s", "365d"),
        "14d",
        "A certificate that expires within this time is an alert; `0s`: never.",
    )
    .of(ENCRYPTED),
    key("client_certificate", Text("path", "probe.pem"), "", "The client certificate that the probe presents (PEM), followed by its chain.")
        .of(ENCRYPTED),
    key("client_key", Secret("path", "probe.key"), "", "The file of its private key (PEM, unencrypted); default: the `client_certificate` file.")
        .of(ENCRYPTED),
    key("alpn", Filled(&Text("protocol", "h2")), "", "The protocols of ALPN, one of which the server must choose.").of(&["tls"]),
    key("connect", Flag, "true", "Whether the probe connects to `app`. If false, it ends after the RTMP handshake.").of(RTMP),
    key("app", TEXT, "live", "The application that must accept the connection.").of(RTMP),
    key("play", STREAM, "", "A stream that must deliver audio or video.").of(RTMP),
    key(
        "publish",
        Secret("stream name", "probe"),
        "",
        "Each probe publishes a picture under this name, with a suffix of its own before a `?`: [pushes](health.md#pushes).",
    )
    .of(&["rtmp", "rtmps", "srt"]),
    key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `publish`, `play` and `app`.").of(RTMP),
    key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `publish` and `streamid`.").of(&["srt"]),
    key("key_file", SECRET_FILE, "", "The file of the secret that `${KEY}` stands for in `path` and in the values of `headers`.").of(HTTP),
    key("live", Flag, "true", "Whether the playlist must advance.").of(&["hls"]),
    key("max_age", Duration("1s", "1h"), "", "How long the playlist may stand still; without it three target durations.").of(&["hls"]),
    key("tags", Whole(1, 1000), "1", "How many tags of audio or video must arrive. Turn it up where the server first sends tags that it cached.")
        .of(&["flv"]),
    key("post", Flag, "false", "Whether the probe also opens a session, and ends it.").of(&["whip"]),
    key("token", Secret("bearer token", "probe"), "", "The bearer token of the session.").of(&["whip"]),
    key("service", TEXT, "", "The service that must be SERVING; without it the whole server.").of(&["grpc"]),
    key("streamid", STREAM, "", "The stream that is requested; with `publish`, `${STREAM}` stands for the probe's stream name.").of(&["srt"]),
    key("passphrase_file", SECRET_FILE, "", "The file of the passphrase that encrypts the stream.").of(&["srt"]),
    key("rejected", Word(&["succeeds", "fails"]), "succeeds", "The outcome where the server rejects `streamid`; with `publish` or `passphrase_file` the default is `fails`.").of(&["srt"]),
    need("name", Text("name", "www.example.com"), "The name that is queried.").of(&["dns"]),
    key("type", Text("type of records", "A"), "A", "The type that is queried.").of(&["dns"]),
    key("tcp", Flag, "false", "Whether the query uses TCP.").of(&["dns"]),
    key(
        "rcode",
        Word(&words(&RCODES)),
        "NOERROR",
        "The expected RCODE.",
    )
    .of(&["dns"]),
    key("answers", Whole(0, 1000), "1", "The least number of records of the type; without it 0 where `rcode` is not NOERROR.")
        .of(&["dns"]),
    key("aa", Flag, "false", "Whether the answer must be authoritative.").of(&["dns"]),
    key("loss_max", Number(0.0, 1.0, &[0.0, 1.0]), "", "The share of lost echoes that is a failure.").of(&["icmp"]),
    key("window", Whole(5, 1000), "20", "The number of last echoes that `loss_max` counts.").of(&["icmp"]),
    need("command", Filled(&Secret("word", "/usr/local/bin/probe")), "The program by its absolute path, and its arguments.")
        .of(&["exec"])
        .eg(r#"["/usr/lib/nagios/plugins/check_tcp", "-H", "${TARGET}"]"#),
    key("load", Text("label", "load"), "load", "The value in its performance data that is the load of the node.").of(&["exec"]),
    key("unknown", Word(&["stands", "fails"]), "stands", "The outcome where it exits with 3 (UNKNOWN): the last verdict stands, or a failure.").of(&["exec"]),
]);

const PATH: Form = Text("path of a URL", "/healthz");
const HOST: Form = Text("host name", "play.example.com");

const SECRET_FILE: Form = Text("path", "/etc/steerdns/push.key");

const STATUS: Form = Whole(100, 599);
const STATUSES: Form = Text("range", "200-299");
pub(super) const STATUS_CODES: Form = Either(&[STATUSES, STATUS, Filled(&Either(&[STATUSES, STATUS]))]);
pub(super) const JSON_VALUES: Form =
    Named("/status", &Either(&[TEXT, Number(f64::MIN, f64::MAX, &[]), Flag]));

static EXPECT: Table = Table::of(&[
    key("status", STATUS_CODES, "200-299", "The status: one, a range, a list of both, or `\"any\"`."),
    key("body", Text("text", "alive"), "", "A text that the first 64 KiB of the body must contain."),
    key("header", Named("Server", &TEXT), "{}", "Headers, and the text that each must contain."),
    key("json", JSON_VALUES, "{}", "JSON pointers (RFC 6901), and the value that each must have."),
]);

static LOAD: Table = Table::of(&[
    unless(
        "json",
        &["prometheus"],
        Text("JSON pointer", "/network/outBps"),
        "The load in a body of JSON; with a step `*`, the mean over all elements.",
    ),
    unless(
        "prometheus",
        &["json"],
        Text("metric", "node_load1"),
        "The series with the load, in a body in the text format of Prometheus.",
    ),
    need("max", Number(0.0, f64::MAX, &[0.0]), "The load of a full node.").eg("9e9"),
    key("rate", Flag, "false", "Whether the load is the increase of that number in a second."),
]);

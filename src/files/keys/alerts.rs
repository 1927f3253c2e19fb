//! The keys of `[alert]`.

use super::key::Form::{Duration, Filled, Named, Secret, Text, Word};
use super::key::{Form, Table, key, need, words};
use crate::insight::alert::condition::Severity;
use crate::insight::alert::receiver::MailTls;

pub(super) static ALERT: Table = Table::of(&[
    key(
        "hold",
        Duration("0s", "1h"),
        "30s",
        "A condition is reported once it has lasted this long. Turn it up where alerts end before anybody has read them.",
    ),
    key(
        "resolve_after",
        Duration("0s", "1d"),
        "60s",
        "Its end is reported once it has been gone this long. Turn it up where a flapping condition sends many alerts.",
    ),
    key(
        "group_wait",
        Duration("0s", "10m"),
        "10s",
        "Related alerts that begin within this time are one notification.",
    ),
    key("repeat", Duration("1m", "30d"), "4h", "An alert that still fires is sent again after this long."),
    key("database_age", Duration("1d", "3650d"), "180d", "An older GeoIP database is an alert."),
    key(
        "measurements_age",
        Duration("1h", "3650d"),
        "3d",
        "A table of round-trip times whose newest measurement is older is an alert, if the table has its date.",
    ),
    key(
        "to",
        Named("oncall", &Form::Table(&RECEIVER)),
        "",
        "The receivers, by a name of your own; at most 64.",
    ),
]);

/// The receivers of HTTP requests.
const HOOKS: &[&str] = &["alertmanager", "webhook", "slack", "pagerduty"];
const SECRET_FILE: Form = Text("path", "oncall.token");

static RECEIVER: Table = Table::of(&[
    need("kind", Word(&["alertmanager", "webhook", "slack", "pagerduty", "email"]), "The kind of the receiver."),
    key("severity", Word(&words(&Severity::ALL)), "info", "The least severe alerts that it gets."),
    key("roots", Text("path", "ca.pem"), "", "Root certificates (PEM) that are trusted instead of those built in."),
    need("url", URL, "The URL. A secret in its path is written `{{token}}`.").of(&["alertmanager", "webhook", "slack"]),
    key("url", URL, "https://events.pagerduty.com/v2/enqueue", "The URL.").of(&["pagerduty"]),
    key(
        "headers",
        Named("X-Api-Key", &Secret("text", "of ours")),
        "{}",
        "Headers of the request; `{{token}}` stands for the secret.",
    )
    .of(HOOKS),
    key(
        "token_file",
        SECRET_FILE,
        "",
        "The file of the secret; where `{{token}}` is written nowhere, it is sent as `Authorization: Bearer …`.",
    )
    .of(&["alertmanager", "webhook", "slack"]),
    need("token_file", SECRET_FILE, "The file of the routing key.").of(&["pagerduty"]),
    key(
        "body",
        Secret("JSON with placeholders", "{\"text\": \"{{summary}}\"}"),
        "",
        "The body of the request, instead of the default: \"webhook\" in [alerts](alerts.md) has the placeholders.",
    )
    .of(&["webhook"]),
    need("server", Text("host, or host and port", "smtp.example.com"), "The mail server.").of(&["email"]),
    key(
        "tls",
        Word(&words(&MailTls::ALL)),
        "starttls",
        "How the connection is encrypted; the port is 587, 465 or 25 where none is written.",
    )
    .of(&["email"]),
    key("user", Text("text", "alerts@example.com"), "", "The user for the login; with `password_file`.").of(&["email"]),
    key("password_file", Text("path", "smtp.password"), "", "The file of the password; with `user`.").of(&["email"]),
    need("from", Text("mail address", "steerdns@example.com"), "The sender.").of(&["email"]),
    need("to", Filled(&Text("mail address", "oncall@example.com")), "The recipients; at most 64.").of(&["email"]),
]);

const URL: Form = Secret("URL of http or https", "http://127.0.0.1:9093");

//! The keys of `[alert]`.

use super::checks::{JSON_VALUES, STATUS_CODES};
use super::key::Form::{Duration, Filled, Flag, List, Named, Secret, Text, Word};
use super::key::{Form, Table, key, need, words};
use crate::insight::alert::condition::AlertSeverity;
use crate::insight::alert::receiver::MailTls;
use crate::insight::alert::runbook::DEFAULT_RUNBOOK_PATH;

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
        "runbook",
        Text("URL", "https://wiki.example.com/steerdns/runbook.html"),
        DEFAULT_RUNBOOK_PATH,
        "Where your people read the runbook. Alerts link it with `#` and their name in lower case, or with their name in place of `{{alert}}`.",
    ),
    key(
        "to",
        Named("oncall", &Form::Table(&RECEIVER)),
        "",
        "The receivers, by a name of your own; at most 64.",
    ),
]);

/// The receivers of HTTP requests.
const HOOKS: &[&str] = &["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom"];
const ROBOTS: &[&str] = &["dingtalk", "feishu", "wecom"];
const SECRET_FILE: Form = Text("path", "oncall.token");
const BODY: Form = Secret("JSON with placeholders", "{\"text\": \"{{summary}}\"}");

static RECEIVER: Table = Table::of(&[
    need(
        "kind",
        Word(&["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "exec", "email"]),
        "The kind of the receiver: [receivers](receivers.md).",
    ),
    key("severity", Word(&words(&AlertSeverity::ALL)), "info", "The least severe alerts that it gets."),
    key("alerts", Filled(&Text("name of an alert", "ClusterDown")), "", "The only [alerts](alerts.md#all-alerts) that it gets."),
    key(
        "regions",
        Filled(&Text("region", "southeast-asia")),
        "",
        "It gets alerts about the clusters of these regions alone, and those about no cluster, such as `AllDown`.",
    ),
    key("send_resolved", Flag, "true", "Whether it gets the ends of alerts. Turn it off where a phone rings.")
        .of(&["webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "exec", "email"]),
    key("roots", Text("path", "ca.pem"), "", "Root certificates (PEM) that are trusted instead of those built in.")
        .of(&["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "email"]),
    need("url", URL, "The URL. A secret in its path is written `{{token}}`.").of(&["alertmanager", "webhook", "slack"]),
    key("url", URL, "https://events.pagerduty.com/v2/enqueue", "The URL; that of another service with the same API, such as Flashduty.")
        .of(&["pagerduty"]),
    need("url", URL, "The URL of the robot, with `{{token}}` in place of its token or key.")
        .of(ROBOTS)
        .eg("\"https://oapi.dingtalk.com/robot/send?access_token={{token}}\""),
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
    key("token_file", SECRET_FILE, "", "The file of the secret that replaces `{{token}}` in `url`.").of(ROBOTS),
    key("secret_file", Text("path", "robot.secret"), "", "The file of the secret with which requests are signed. WeCom has none.")
        .of(ROBOTS),
    key(
        "mobiles",
        List(&Text("phone number", "13800000000")),
        "",
        "The members of the group whom each message mentions, or `@all`; at most 64. Feishu has `open_ids` instead.",
    )
    .of(ROBOTS),
    key("open_ids", List(&Text("ID of a user", "ou_7d8a6e6d")), "", "The members of the group whom each message mentions, or `all`; at most 64.")
        .of(&["feishu"]),
    need("command", Filled(&Secret("word", "/usr/local/bin/call")), "The program by its absolute path, and its arguments.").of(&["exec"]),
    key("env_file", Text("path", "call.env"), "", "A file of lines `NAME=value`: variables for the program, such as credentials.").of(&["exec"]),
    key("timeout", Duration("1s", "10m"), "30s", "The program is killed after this long, and the notification is retried.").of(&["exec"]),
    key(
        "body",
        BODY,
        "",
        "The body of the request, instead of the default; a form if `headers` has that `Content-Type`: [placeholders](receivers.md#webhook).",
    )
    .of(&["webhook"]),
    key("body", BODY, "", "The standard input of the program, instead of the default body of webhooks.").of(&["exec"]),
    key("expect", Form::Table(&EXPECT), "", "The response that means \"delivered\". Write it for a service that refuses with status 200.")
        .of(HOOKS),
    key("expect", Form::Table(&EXPECT), "", "The output that means \"delivered\". Write it for a program that exits with 0 after a refusal.")
        .of(&["exec"]),
    need("server", Text("host, or host and port", "smtp.example.com"), "The mail server.").of(&["email"]),
    key(
        "tls",
        Word(&words(&MailTls::ALL)),
        "starttls",
        "How the connection is encrypted; the port is 587, 465 or 25 where none is written.",
    )
    .of(&["email"]),
    key("user", Text("text", "AC0123456789abcdef"), "", "The user for Basic authentication, whose password is in `token_file`.")
        .of(&["webhook"]),
    key("user", Text("text", "alerts@example.com"), "", "The user for the login; with `password_file`.").of(&["email"]),
    key("password_file", Text("path", "smtp.password"), "", "The file of the password; with `user`.").of(&["email"]),
    need("from", Text("mail address", "steerdns@example.com"), "The sender.").of(&["email"]),
    need("to", Filled(&Text("mail address", "oncall@example.com")), "The recipients; at most 64.").of(&["email"]),
]);

static EXPECT: Table = Table::of(&[
    key(
        "status",
        STATUS_CODES,
        "200-299",
        "The status of the response: one, a range, or a list of both. Not for a program.",
    ),
    key(
        "body",
        Text("text", "queued"),
        "",
        "A text that the first 64 KiB of the body, or of a program's output, must contain.",
    ),
    key(
        "json",
        JSON_VALUES,
        "{}",
        "JSON pointers (RFC 6901) into the body or the output, and the value that each must have.",
    ),
]);

const URL: Form = Secret("URL of http or https", "http://127.0.0.1:9093");

//! The schema of `[alert]`.

use super::checks::{JSON_VALUES, STATUS_CODES};
use super::key::ValueType::{Boolean, Duration, Enum, List, Map, NonEmptyList, Secret, Text};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key};
use steerdns_core::observability::alert::condition::AlertSeverity;
use steerdns_core::observability::alert::receiver::MailTls;
use steerdns_core::observability::alert::runbook::DEFAULT_RUNBOOK_PATH;

pub(super) static ALERT: TableSchema = TableSchema::new(&[
    optional_key(
        "hold",
        Duration("0s", "1h"),
        "30s",
        "A condition is reported once it has lasted this long. Turn it up where alerts end before anybody has read them.",
    ),
    optional_key(
        "resolve_after",
        Duration("0s", "1d"),
        "60s",
        "Its end is reported once it has been gone this long. Turn it up where a flapping condition sends many alerts.",
    ),
    optional_key(
        "group_wait",
        Duration("0s", "10m"),
        "10s",
        "Related alerts that begin within this time are one notification.",
    ),
    optional_key(
        "repeat",
        Duration("1m", "30d"),
        "4h",
        "An alert that still fires is sent again after this long.",
    ),
    optional_key("database_age", Duration("1d", "3650d"), "180d", "An older GeoIP database is an alert."),
    optional_key(
        "measurements_age",
        Duration("1h", "3650d"),
        "3d",
        "A table of round-trip times whose newest measurement is older is an alert, if the table has its date.",
    ),
    optional_key(
        "runbook",
        Text("URL", "https://wiki.example.com/steerdns/runbook.html"),
        DEFAULT_RUNBOOK_PATH,
        "Where your people read the runbook. Alerts link it with `#` and their name in lower case, or with their name in place of `{{alert}}`.",
    ),
    optional_key(
        "to",
        Map("oncall", &ValueType::Table(&RECEIVER)),
        "",
        "The receivers, by a name of your own; at most 64.",
    ),
]);

/// The receiver kinds that use HTTP.
const HTTP_KINDS: &[&str] = &["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom"];
const CHAT_BOT_KINDS: &[&str] = &["dingtalk", "feishu", "wecom"];
const SECRET_FILE: ValueType = Text("path", "oncall.token");
const BODY: ValueType = Secret("JSON with placeholders", "{\"text\": \"{{summary}}\"}");

static RECEIVER: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "exec", "email"]),
        "The kind of the receiver: [receivers](receivers.md).",
    ),
    optional_key("severity", Enum(&enum_keywords(&AlertSeverity::ALL)), "info", "The least severe alerts that it gets."),
    optional_key("alerts", NonEmptyList(&Text("name of an alert", "ClusterDown")), "", "The only [alerts](alerts.md#all-alerts) that it gets."),
    optional_key(
        "regions",
        NonEmptyList(&Text("region", "southeast-asia")),
        "",
        "It gets alerts about the clusters of these regions alone, and those about no cluster, such as `AllDown`.",
    ),
    optional_key("send_resolved", Boolean, "true", "Whether it gets the ends of alerts. Turn it off where a phone rings.")
        .for_kinds(&["webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "exec", "email"]),
    optional_key("roots", Text("path", "ca.pem"), "", "Root certificates (PEM) that are trusted instead of those built in.")
        .for_kinds(&["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "email"]),
    required_key("url", URL, "The URL. A secret in its path is written `{{token}}`.").for_kinds(&["alertmanager", "webhook", "slack"]),
    optional_key("url", URL, "https://events.pagerduty.com/v2/enqueue", "The URL; that of another service with the same API, such as Flashduty.")
        .for_kinds(&["pagerduty"]),
    required_key("url", URL, "The URL of the robot, with `{{token}}` in place of its token or key.")
        .for_kinds(CHAT_BOT_KINDS)
        .with_example("\"https://oapi.dingtalk.com/robot/send?access_token={{token}}\""),
    optional_key(
        "headers",
        Map("X-Api-Key", &Secret("text", "of ours")),
        "{}",
        "Headers of the request; `{{token}}` stands for the secret.",
    )
    .for_kinds(HTTP_KINDS),
    optional_key(
        "token_file",
        SECRET_FILE,
        "",
        "The file of the secret; where `{{token}}` is written nowhere, it is sent as `Authorization: Bearer …`.",
    )
    .for_kinds(&["alertmanager", "webhook", "slack"]),
    required_key("token_file", SECRET_FILE, "The file of the routing key.").for_kinds(&["pagerduty"]),
    optional_key("token_file", SECRET_FILE, "", "The file of the secret that replaces `{{token}}` in `url`.").for_kinds(CHAT_BOT_KINDS),
    optional_key("secret_file", Text("path", "robot.secret"), "", "The file of the secret with which requests are signed. WeCom has none.")
        .for_kinds(CHAT_BOT_KINDS),
    optional_key(
        "mobiles",
        List(&Text("phone number", "13800000000")),
        "",
        "The members of the group whom each message mentions, or `@all`; at most 64. Feishu has `open_ids` instead.",
    )
    .for_kinds(CHAT_BOT_KINDS),
    optional_key("open_ids", List(&Text("ID of a user", "ou_7d8a6e6d")), "", "The members of the group whom each message mentions, or `all`; at most 64.")
        .for_kinds(&["feishu"]),
    required_key("command", NonEmptyList(&Secret("word", "/usr/local/bin/call")), "The program by its absolute path, and its arguments.").for_kinds(&["exec"]),
    optional_key("env_file", Text("path", "call.env"), "", "A file of lines `NAME=value`: variables for the program, such as credentials.").for_kinds(&["exec"]),
    optional_key("timeout", Duration("1s", "10m"), "30s", "The program is killed after this long, and the notification is retried.").for_kinds(&["exec"]),
    optional_key(
        "body",
        BODY,
        "",
        "The body of the request, instead of the default; a form if `headers` has that `Content-Type`: [placeholders](receivers.md#webhook).",
    )
    .for_kinds(&["webhook"]),
    optional_key("body", BODY, "", "The standard input of the program, instead of the default body of webhooks.").for_kinds(&["exec"]),
    optional_key("expect", ValueType::Table(&EXPECT), "", "The response that means \"delivered\". Write it for a service that refuses with status 200.")
        .for_kinds(HTTP_KINDS),
    optional_key("expect", ValueType::Table(&EXPECT), "", "The output that means \"delivered\". Write it for a program that exits with 0 after a refusal.")
        .for_kinds(&["exec"]),
    required_key("server", Text("host, or host and port", "smtp.example.com"), "The mail server.").for_kinds(&["email"]),
    optional_key(
        "tls",
        Enum(&enum_keywords(&MailTls::ALL)),
        "starttls",
        "How the connection is encrypted; the port is 587, 465 or 25 where none is written.",
    )
    .for_kinds(&["email"]),
    optional_key("user", Text("text", "AC0123456789abcdef"), "", "The user for Basic authentication, whose password is in `token_file`.")
        .for_kinds(&["webhook"]),
    optional_key("user", Text("text", "alerts@example.com"), "", "The user for the login; with `password_file`.").for_kinds(&["email"]),
    optional_key("password_file", Text("path", "smtp.password"), "", "The file of the password; with `user`.").for_kinds(&["email"]),
    required_key("from", Text("mail address", "steerdns@example.com"), "The sender.").for_kinds(&["email"]),
    required_key("to", NonEmptyList(&Text("mail address", "oncall@example.com")), "The recipients; at most 64.").for_kinds(&["email"]),
]);

static EXPECT: TableSchema = TableSchema::new(&[
    optional_key(
        "status",
        STATUS_CODES,
        "200-299",
        "The status of the response: one, a range, or a list of both. Not for a program.",
    ),
    optional_key(
        "body",
        Text("text", "queued"),
        "",
        "A text that the first 64 KiB of the body, or of a program's output, must contain.",
    ),
    optional_key(
        "json",
        JSON_VALUES,
        "{}",
        "JSON pointers (RFC 6901) into the body or the output, and the value that each must have.",
    ),
]);

const URL: ValueType = Secret("URL of http or https", "http://127.0.0.1:9093");

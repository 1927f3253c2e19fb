//! The schema of `[alert]`.

use super::checks::{JSON_VALUES, STATUS_CODES};
use super::key::ValueType::{AnyOf, Boolean, Duration, Enum, List, Map, NonEmptyList, Secret, Text};
use super::key::{KeySchema, TableSchema, ValueType, enum_keywords, optional_key, required_key};
use steerdns_core::observability::alert::condition::AlertSeverity;
use steerdns_core::observability::alert::delivery::receiver::MailTls;
use steerdns_core::observability::alert::text::runbook::DEFAULT_RUNBOOK_PATH;

pub(super) static ALERT: TableSchema = TableSchema::new(&[
    optional_key(
        "hold",
        Duration("0s", "1h"),
        "30s",
        "How long a condition must persist before its alert fires. Increase this if brief problems cause too \
         many alerts.",
    ),
    optional_key(
        "resolve_after",
        Duration("0s", "1d"),
        "60s",
        "How long a condition must be absent before its alert resolves. Increase this if alerts flap.",
    ),
    optional_key(
        "group_wait",
        Duration("0s", "10m"),
        "10s",
        "Window for grouping related alerts into one notification.",
    ),
    optional_key(
        "repeat",
        Duration("1m", "30d"),
        "4h",
        "Interval for resending an alert that is still firing.",
    ),
    optional_key(
        "database_age",
        Duration("1d", "3650d"),
        "180d",
        "Alert if a GeoIP database is older than this.",
    ),
    optional_key(
        "measurements_age",
        Duration("1h", "3650d"),
        "3d",
        "Alert if the newest measurement in an RTT table is older than this. Tables without timestamps are \
         not checked.",
    ),
    optional_key(
        "runbook",
        Text("URL", "https://wiki.example.com/steerdns/runbook.html"),
        DEFAULT_RUNBOOK_PATH,
        "Runbook URL to include in alerts. `{{alert}}` expands to the alert name. If the URL has no \
         placeholder, the lowercase alert name is appended as a URL fragment.",
    ),
    optional_key(
        "proxy",
        PROXY,
        "",
        "HTTP proxy for all receivers that use HTTP, except those on a loopback address. Environment \
         variables such as `HTTPS_PROXY` are ignored.",
    ),
    PROXY_USER,
    PROXY_PASSWORD_FILE,
    optional_key(
        "to",
        Map("oncall", &ValueType::Table(&RECEIVER)),
        "",
        "Alert receivers, keyed by name. You can define up to 64 receivers.",
    ),
]);

/// The receiver kinds that use HTTP.
const HTTP_KINDS: &[&str] = &["alertmanager", "webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom"];
const CHAT_BOT_KINDS: &[&str] = &["dingtalk", "feishu", "wecom"];
const SECRET_FILE: ValueType = Text("path", "oncall.token");
const PROXY: ValueType = AnyOf(&[Secret("HTTP URL", "http://proxy.example.com:3128"), Boolean]);
const PROXY_USER: KeySchema = optional_key(
    "proxy_user",
    Secret("text", "steerdns"),
    "",
    "Username for basic authentication with `proxy`. Requires `proxy_password_file`.",
);
const PROXY_PASSWORD_FILE: KeySchema = optional_key(
    "proxy_password_file",
    Text("path", "proxy.password"),
    "",
    "File containing the password for `proxy`. Requires `proxy_user`.",
);
const BODY: ValueType = Secret("JSON with placeholders", "{\"text\": \"{{summary}}\"}");

static RECEIVER: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&[
            "alertmanager",
            "webhook",
            "slack",
            "pagerduty",
            "dingtalk",
            "feishu",
            "wecom",
            "exec",
            "email",
        ]),
        "Receiver type. See [Receivers](alerts.md).",
    ),
    optional_key("severity", Enum(&enum_keywords(&AlertSeverity::ALL)), "info", "Minimum severity to send."),
    optional_key(
        "alerts",
        NonEmptyList(&Text("alert name", "ClusterDown")),
        "",
        "Names of the alerts to send to this receiver. It also gets those that suppress them. By default, all alerts \
         are sent. The [runbook](runbook.md) lists \
         the alert names.",
    ),
    optional_key(
        "regions",
        NonEmptyList(&Text("region", "southeast-asia")),
        "",
        "Regions whose cluster alerts are sent to this receiver. Global alerts, such as `AllDown`, are sent \
         regardless of this setting.",
    ),
    optional_key(
        "send_resolved",
        Boolean,
        "true",
        "Send a notification when an alert resolves. Disable this for receivers that make phone calls.",
    )
    .for_kinds(&["webhook", "slack", "pagerduty", "dingtalk", "feishu", "wecom", "exec", "email"]),
    optional_key(
        "roots",
        Text("path", "ca.pem"),
        "",
        "PEM root certificates to trust instead of the built-in roots.",
    )
    .for_kinds(&[
        "alertmanager",
        "webhook",
        "slack",
        "pagerduty",
        "dingtalk",
        "feishu",
        "wecom",
        "email",
    ]),
    required_key(
        "url",
        URL,
        "Endpoint URL. If the URL contains a secret, store the secret in `token_file` and use `{{token}}` in \
         its place.",
    )
    .for_kinds(&["alertmanager", "webhook", "slack"]),
    optional_key(
        "url",
        URL,
        "https://events.pagerduty.com/v2/enqueue",
        "URL of the PagerDuty Events API. Change this to use a compatible service, such as Flashduty.",
    )
    .for_kinds(&["pagerduty"]),
    required_key(
        "url",
        URL,
        "Webhook URL of the chat bot. Store the bot's token or key in `token_file`, and use `{{token}}` in \
         its place in the URL.",
    )
    .for_kinds(CHAT_BOT_KINDS)
    .with_example("\"https://oapi.dingtalk.com/robot/send?access_token={{token}}\""),
    optional_key(
        "headers",
        Map("X-Api-Key", &Secret("text", "value")),
        "{}",
        "Request headers. `{{token}}` expands to the secret in `token_file`.",
    )
    .for_kinds(HTTP_KINDS),
    optional_key(
        "proxy",
        PROXY,
        "",
        "HTTP proxy for this receiver, or `false` to connect directly. Replaces the proxy in `[alert]`, \
         including its credentials. The value `true` is not valid.",
    )
    .for_kinds(HTTP_KINDS),
    PROXY_USER.for_kinds(HTTP_KINDS),
    PROXY_PASSWORD_FILE.for_kinds(HTTP_KINDS),
    optional_key(
        "token_file",
        SECRET_FILE,
        "",
        "File containing the secret that replaces `{{token}}`. If the placeholder is not used, the secret \
         is sent as a bearer token.",
    )
    .for_kinds(&["alertmanager", "webhook", "slack"]),
    required_key("token_file", SECRET_FILE, "File containing the PagerDuty routing key.")
        .for_kinds(&["pagerduty"]),
    optional_key(
        "token_file",
        SECRET_FILE,
        "",
        "File containing the secret that replaces `{{token}}` in `url`.",
    )
    .for_kinds(CHAT_BOT_KINDS),
    optional_key(
        "secret_file",
        Text("path", "bot.secret"),
        "",
        "File containing the secret used to sign requests. WeCom does not support signing.",
    )
    .for_kinds(CHAT_BOT_KINDS),
    optional_key(
        "mobiles",
        List(&Text("phone number", "13800000000")),
        "",
        "Phone numbers of the chat group members to mention in notifications (at most 64). Use `@all` to \
         mention everyone. For Feishu, set `open_ids` instead.",
    )
    .for_kinds(CHAT_BOT_KINDS),
    optional_key(
        "open_ids",
        List(&Text("user ID", "ou_7d8a6e6d")),
        "",
        "IDs of the chat group members to mention in notifications (at most 64). Use `all` to mention \
         everyone.",
    )
    .for_kinds(&["feishu"]),
    required_key(
        "command",
        NonEmptyList(&Secret("argument", "/usr/local/bin/call")),
        "Absolute path of the program, followed by its arguments.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "env_file",
        Text("path", "call.env"),
        "",
        "File containing environment variables for the program, one `NAME=value` per line. Use this for \
         credentials.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "timeout",
        Duration("1s", "10m"),
        "30s",
        "Maximum time that the program can run. If the program runs longer, it is killed and the \
         notification is retried.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "body",
        BODY,
        "",
        "Request body template. The body is form-encoded if `headers` sets `Content-Type` to \
         `application/x-www-form-urlencoded`. See [Receivers](alerts.md).",
    )
    .for_kinds(&["webhook"]),
    optional_key(
        "body",
        BODY,
        "",
        "Template for the program's standard input. Defaults to the JSON body that a `webhook` receiver \
         sends.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "expect",
        ValueType::Table(&EXPECT),
        "",
        "Conditions that the response must meet for a notification to count as delivered. Set this if the \
         endpoint returns HTTP status 200 even when delivery fails.",
    )
    .for_kinds(HTTP_KINDS),
    optional_key(
        "expect",
        ValueType::Table(&EXPECT),
        "",
        "Conditions that the program's output must meet for a notification to count as delivered. Set \
         this if the program exits with status 0 even when it fails.",
    )
    .for_kinds(&["exec"]),
    required_key("server", Text("host[:port]", "smtp.example.com"), "SMTP server.").for_kinds(&["email"]),
    optional_key(
        "tls",
        Enum(&enum_keywords(&MailTls::ALL)),
        "starttls",
        "Encryption mode. The default port is 587 for `starttls`, 465 for `tls`, and 25 for `none`.",
    )
    .for_kinds(&["email"]),
    optional_key(
        "user",
        Text("text", "AC0123456789abcdef"),
        "",
        "Username for HTTP basic authentication. The password is read from `token_file`.",
    )
    .for_kinds(&["webhook"]),
    optional_key("user", Text("text", "alerts@example.com"), "", "SMTP username. Requires `password_file`.")
        .for_kinds(&["email"]),
    optional_key(
        "password_file",
        Text("path", "smtp.password"),
        "",
        "File containing the SMTP password. Requires `user`.",
    )
    .for_kinds(&["email"]),
    required_key("from", Text("email address", "steerdns@example.com"), "Sender.").for_kinds(&["email"]),
    required_key(
        "to",
        NonEmptyList(&Text("email address", "oncall@example.com")),
        "Email addresses of up to 64 recipients.",
    )
    .for_kinds(&["email"]),
]);

pub(super) static EXPECT: TableSchema = TableSchema::new(&[
    optional_key(
        "status",
        STATUS_CODES,
        "200-299",
        "Accepted HTTP status codes. This key is not valid for `exec` receivers.",
    ),
    optional_key(
        "body",
        Text("text", "queued"),
        "",
        "Text that must appear in the first 64 KiB of the response body or program output.",
    ),
    optional_key(
        "json",
        JSON_VALUES,
        "{}",
        "Values that the response body or program output must contain, keyed by JSON pointer (RFC 6901).",
    ),
]);

pub(super) const URL: ValueType = Secret("HTTP(S) URL", "http://127.0.0.1:9093");

//! Mocks of notification services. Each rejects what its documentation says it rejects, in its own format.
//! The first path segment names the service's host.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::support::mock_webhook::RecordedRequest;

/// The token that all mocks accept, and the secret for their signatures.
pub(super) const TOKEN: &str = "right-t0ken";
pub(super) const SECRET: &str = "SECright+0";

/// Parses a query string or URL-encoded form.
pub(super) fn parse_form(text: &str) -> HashMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

/// Returns the path of a request, including its query string.
pub(super) fn request_target(request: &RecordedRequest) -> &str {
    request.head.split(' ').nth(1).unwrap()
}

/// Returns the status code and body that the addressed service would respond with.
pub(super) fn mock_response(request: &RecordedRequest) -> (u16, String) {
    let (path, query) = request_target(request).split_once('?').unwrap_or((request_target(request), ""));
    let (host, path) = path[1..].split_once('/').unwrap();
    let (query, body) = (parse_form(query), &request.body);
    let (status, response) = match host {
        "oapi.dingtalk.com" => (200, dingtalk_response(&query, body)),
        "open.feishu.cn" => (200, feishu_response(path, body)),
        "qyapi.weixin.qq.com" => (200, wecom_response(&query, body)),
        "events.pagerduty.com" | "api.flashcat.cloud" => pagerduty_response(body),
        "api.twilio.com" => twilio_response(path, request),
        "discord.com" => discord_response(path, body),
        "api.telegram.org" if path != format!("bot{TOKEN}/sendMessage") => (401, json!({ "ok": false })),
        "api.telegram.org" => (200, json!({ "ok": (1..=4096).contains(&char_count(&body["text"])) })),
        "hooks.slack.com" if path == format!("services/{TOKEN}") => return (200, "ok".into()),
        // The Express framework responds like this.
        _ => return (404, format!("Cannot POST {}", request_target(request))),
    };
    (status, if response.is_null() { String::new() } else { response.to_string() })
}

fn char_count(text: &Value) -> usize {
    text.as_str().map_or(0, |text| text.chars().count())
}

fn hmac_sha256_base64(key: &str, message: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).unwrap().chain_update(message);
    STANDARD.encode(mac.finalize().into_bytes())
}

/// Returns whether a Unix timestamp is within an hour of the current time.
fn is_recent(timestamp: &str, units_per_second: u64) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    timestamp.parse().is_ok_and(|timestamp: u64| (timestamp / units_per_second).abs_diff(now) < 3600)
}

fn dingtalk_response(query: &HashMap<String, String>, body: &Value) -> Value {
    let [token, timestamp, sign] =
        ["access_token", "timestamp", "sign"].map(|key| query.get(key).map_or("", |value| value));
    let text = body["text"]["content"].as_str().unwrap_or_default();
    let (code, message) = match () {
        () if token == "flooded" => (130101, "send too fast, exceed 20 times per minute"),
        () if token != TOKEN => (300005, "token is not exist"),
        () if !is_recent(timestamp, 1000)
            || sign != hmac_sha256_base64(SECRET, &format!("{timestamp}\n{SECRET}")) =>
        {
            (310000, "sign not match")
        }
        () if body["msgtype"] != "text" || text.is_empty() => (40035, "param error"),
        () if !text.contains("steerdns") => (310000, "keywords not in content"),
        () => (0, "ok"),
    };
    json!({ "errcode": code, "errmsg": message })
}

fn feishu_response(path: &str, body: &Value) -> Value {
    let timestamp = body["timestamp"].as_str().unwrap_or_default();
    let (code, message) = match () {
        () if path != format!("open-apis/bot/v2/hook/{TOKEN}") => {
            (19001, "incoming webhook access token invalid")
        }
        () if !is_recent(timestamp, 1)
            || body["sign"] != hmac_sha256_base64(&format!("{timestamp}\n{SECRET}"), "") =>
        {
            (19021, "sign match fail")
        }
        () if body["msg_type"] != "text" || char_count(&body["content"]["text"]) == 0 => {
            (9499, "Bad Request")
        }
        () => (0, "success"),
    };
    json!({ "code": code, "msg": message })
}

fn wecom_response(query: &HashMap<String, String>, body: &Value) -> Value {
    let (code, message) = match body["text"]["content"].as_str() {
        _ if query.get("key").is_none_or(|key| key != TOKEN) => (93000, "invalid webhook url"),
        Some(text) if text.len() > 2048 => (40058, "text.content exceed max length"),
        Some(_) if body["msgtype"] == "text" => (0, "ok"),
        _ => (40008, "invalid message type"),
    };
    json!({ "errcode": code, "errmsg": message })
}

fn pagerduty_response(body: &Value) -> (u16, Value) {
    let payload = &body["payload"];
    let is_event = ["trigger", "resolve"].iter().any(|action| body["event_action"] == *action)
        && (1..=255).contains(&char_count(&body["dedup_key"]))
        && ["critical", "error", "warning", "info"].iter().any(|severity| payload["severity"] == *severity)
        && (1..=1024).contains(&char_count(&payload["summary"]))
        && char_count(&payload["source"]) > 0;
    match is_event && body["routing_key"] == TOKEN {
        true => (202, json!({ "status": "success", "dedup_key": body["dedup_key"] })),
        false => (400, json!({ "status": "invalid event" })),
    }
}

fn twilio_response(path: &str, request: &RecordedRequest) -> (u16, Value) {
    let account = path.split('/').nth(2).unwrap();
    let auth_header = format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{account}:{TOKEN}")));
    let is_form = request.head.contains("content-type: application/x-www-form-urlencoded\r\n");
    let form = parse_form(request.body.as_str().filter(|_| is_form).unwrap_or_default());
    let [to, from, text, twiml] =
        ["To", "From", "Body", "Twiml"].map(|key| form.get(key).map_or("", |value| value));
    let is_number = |text: &str| text.strip_prefix('+').is_some_and(|digits| digits.parse::<u64>().is_ok());
    let spoken = twiml
        .strip_prefix("<Response><Say loop=\"3\">")
        .and_then(|rest| rest.strip_suffix("</Say></Response>"));
    let (status, code) = match path.rsplit('/').next().unwrap() {
        _ if !request.head.contains(&auth_header) => (401, 20003),
        _ if !is_number(to) || !is_number(from) => (400, 21211),
        "Messages.json" if !(1..=1600).contains(&text.chars().count()) => (400, 21617),
        "Calls.json" if spoken.is_none_or(|spoken| spoken.contains(['<', '&'])) => (400, 12100),
        _ => return (201, json!({ "status": "queued", "error_code": null })),
    };
    (status, json!({ "code": code, "status": status }))
}

fn discord_response(path: &str, body: &Value) -> (u16, Value) {
    match char_count(&body["content"]) {
        _ if path != format!("api/webhooks/{TOKEN}") => {
            (401, json!({ "message": "Invalid Webhook Token", "code": 50027 }))
        }
        1..=2000 => (204, Value::Null),
        _ => (400, json!({ "content": ["Must be 2000 or fewer in length."] })),
    }
}

//! Mocks of the services that take alerts: each refuses what its documents refuse, in its own way. The first step of a path names the
//! service's host.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::support::hook::Heard;

/// The token that all services know, and the secret of their signatures.
pub(super) const TOKEN: &str = "right-t0ken";
pub(super) const SECRET: &str = "SECright+0";

/// The fields of a query or a form.
pub(super) fn fields(text: &str) -> HashMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

/// The path of a request, with its query.
pub(super) fn target(heard: &Heard) -> &str {
    heard.head.split(' ').nth(1).unwrap()
}

/// The answer of the service that a request is for.
pub(super) fn answer(heard: &Heard) -> (u16, String) {
    let (path, query) = target(heard).split_once('?').unwrap_or((target(heard), ""));
    let (host, path) = path[1..].split_once('/').unwrap();
    let (query, body) = (fields(query), &heard.body);
    let (status, said) = match host {
        "oapi.dingtalk.com" => (200, dingtalk(&query, body)),
        "open.feishu.cn" => (200, feishu(path, body)),
        "qyapi.weixin.qq.com" => (200, wecom(&query, body)),
        "events.pagerduty.com" | "api.flashcat.cloud" => pagerduty(body),
        "api.twilio.com" => twilio(path, heard),
        "discord.com" => discord(path, body),
        "api.telegram.org" if path != format!("bot{TOKEN}/sendMessage") => (401, json!({ "ok": false })),
        "api.telegram.org" => (200, json!({ "ok": (1..=4096).contains(&chars(&body["text"])) })),
        "hooks.slack.com" if path == format!("services/{TOKEN}") => return (200, "ok".into()),
        // As the framework Express does.
        _ => return (404, format!("Cannot POST {}", target(heard))),
    };
    (status, if said.is_null() { String::new() } else { said.to_string() })
}

fn chars(text: &Value) -> usize {
    text.as_str().map_or(0, |text| text.chars().count())
}

fn signature(key: &str, message: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).unwrap().chain_update(message);
    STANDARD.encode(mac.finalize().into_bytes())
}

/// Whether a time, in these units of a second, is within an hour of now.
fn is_fresh(time: &str, in_a_second: u64) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    time.parse().is_ok_and(|time: u64| (time / in_a_second).abs_diff(now) < 3600)
}

fn dingtalk(query: &HashMap<String, String>, body: &Value) -> Value {
    let [token, time, sign] =
        ["access_token", "timestamp", "sign"].map(|key| query.get(key).map_or("", |own| own));
    let text = body["text"]["content"].as_str().unwrap_or_default();
    let (code, words) = match () {
        () if token == "flooded" => (130101, "send too fast, exceed 20 times per minute"),
        () if token != TOKEN => (300005, "token is not exist"),
        () if !is_fresh(time, 1000) || sign != signature(SECRET, &format!("{time}\n{SECRET}")) => {
            (310000, "sign not match")
        }
        () if body["msgtype"] != "text" || text.is_empty() => (40035, "param error"),
        () if !text.contains("steerdns") => (310000, "keywords not in content"),
        () => (0, "ok"),
    };
    json!({ "errcode": code, "errmsg": words })
}

fn feishu(path: &str, body: &Value) -> Value {
    let time = body["timestamp"].as_str().unwrap_or_default();
    let (code, words) = match () {
        () if path != format!("open-apis/bot/v2/hook/{TOKEN}") => {
            (19001, "incoming webhook access token invalid")
        }
        () if !is_fresh(time, 1) || body["sign"] != signature(&format!("{time}\n{SECRET}"), "") => {
            (19021, "sign match fail")
        }
        () if body["msg_type"] != "text" || chars(&body["content"]["text"]) == 0 => (9499, "Bad Request"),
        () => (0, "success"),
    };
    json!({ "code": code, "msg": words })
}

fn wecom(query: &HashMap<String, String>, body: &Value) -> Value {
    let (code, words) = match body["text"]["content"].as_str() {
        _ if query.get("key").is_none_or(|key| key != TOKEN) => (93000, "invalid webhook url"),
        Some(text) if text.len() > 2048 => (40058, "text.content exceed max length"),
        Some(_) if body["msgtype"] == "text" => (0, "ok"),
        _ => (40008, "invalid message type"),
    };
    json!({ "errcode": code, "errmsg": words })
}

fn pagerduty(body: &Value) -> (u16, Value) {
    let payload = &body["payload"];
    let is_event = ["trigger", "resolve"].iter().any(|action| body["event_action"] == *action)
        && (1..=255).contains(&chars(&body["dedup_key"]))
        && ["critical", "error", "warning", "info"].iter().any(|word| payload["severity"] == *word)
        && (1..=1024).contains(&chars(&payload["summary"]))
        && chars(&payload["source"]) > 0;
    match is_event && body["routing_key"] == TOKEN {
        true => (202, json!({ "status": "success", "dedup_key": body["dedup_key"] })),
        false => (400, json!({ "status": "invalid event" })),
    }
}

fn twilio(path: &str, heard: &Heard) -> (u16, Value) {
    let account = path.split('/').nth(2).unwrap();
    let login = format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{account}:{TOKEN}")));
    let is_form = heard.head.contains("content-type: application/x-www-form-urlencoded\r\n");
    let form = fields(heard.body.as_str().filter(|_| is_form).unwrap_or_default());
    let [to, from, text, twiml] =
        ["To", "From", "Body", "Twiml"].map(|key| form.get(key).map_or("", |own| own));
    let is_number = |text: &str| text.strip_prefix('+').is_some_and(|digits| digits.parse::<u64>().is_ok());
    let spoken = twiml
        .strip_prefix("<Response><Say loop=\"3\">")
        .and_then(|rest| rest.strip_suffix("</Say></Response>"));
    let (status, code) = match path.rsplit('/').next().unwrap() {
        _ if !heard.head.contains(&login) => (401, 20003),
        _ if !is_number(to) || !is_number(from) => (400, 21211),
        "Messages.json" if !(1..=1600).contains(&text.chars().count()) => (400, 21617),
        "Calls.json" if spoken.is_none_or(|spoken| spoken.contains(['<', '&'])) => (400, 12100),
        _ => return (201, json!({ "status": "queued", "error_code": null })),
    };
    (status, json!({ "code": code, "status": status }))
}

fn discord(path: &str, body: &Value) -> (u16, Value) {
    match chars(&body["content"]) {
        _ if path != format!("api/webhooks/{TOKEN}") => {
            (401, json!({ "message": "Invalid Webhook Token", "code": 50027 }))
        }
        1..=2000 => (204, Value::Null),
        _ => (400, json!({ "content": ["Must be 2000 or fewer in length."] })),
    }
}

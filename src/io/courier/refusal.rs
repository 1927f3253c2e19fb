//! Judges a receiver's response: whether it accepted the notification, and if not, what to do next.
//!
//! The status alone does not tell: DingTalk, Feishu, WeCom and Slack's Web API refuse with 200 and an error in the body.

use std::time::Duration;

use serde_json::Value;

use super::Failure;
use super::secrets::Secrets;
use crate::insight::alert::receiver::{ChatPlatform, DeliveryCriteria};

/// The longest pause that a receiver can ask for; DingTalk's silence is as long.
pub(super) const AFTER_MAX: Duration = Duration::from_secs(600);
/// The period of the rates of Feishu and WeCom.
const MINUTE: Duration = Duration::from_secs(60);

/// A response to a POST.
pub(super) struct Response {
    pub(super) status: u16,
    /// The beginning of the body.
    pub(super) body: Vec<u8>,
    /// The pause that `Retry-After` asks for.
    pub(super) after: Option<Duration>,
}

/// What an error code in a body means.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    /// Too many messages: the service takes the next one after this time.
    Rate(Duration),
    /// The length or the content of this message.
    Message,
    /// A token, a signature, a list of addresses, or the service itself: somebody can correct it while the message waits.
    Settings,
}

/// Judges a response. A robot's `messenger` must confirm the message; `expect` is what the operator requires.
pub(super) fn judge(
    response: &Response,
    messenger: Option<ChatPlatform>,
    expect: Option<&DeliveryCriteria>,
    secrets: &Secrets,
) -> Result<(), Failure> {
    let Response { status, body, after } = response;
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches('\u{feff}');
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let has_status = match expect {
        Some(expect) => expect.status.iter().any(|(from, to)| (from..=to).contains(&status)),
        None => (200..300).contains(status),
    };
    let but = match (has_status, messenger, expect) {
        (false, ..) => String::new(),
        (_, Some(messenger), _) if !confirms(messenger, &json) => ", but the robot refused it".into(),
        (.., Some(expect)) => match unmet(expect, body, &json) {
            Some(what) => format!(", but {what}"),
            None => return Ok(()),
        },
        (_, None, None) if is_refusal(&json) => ", but the body is a refusal".into(),
        _ => return Ok(()),
    };
    let said = secrets.hidden_in(body);
    let words = format!("status {status}{but}{}{said}", if said.is_empty() { "" } else { ": " });
    // These statuses concern the message itself. Other errors can be corrected while it waits.
    let is_of_message = matches!(status, 400 | 413 | 422);
    Err(match (cause(&json), after.or_else(|| retry_after(&json))) {
        (Some(Cause::Rate(pause)), after) => Failure::Later(words, after.unwrap_or(pause)),
        (Some(Cause::Settings), None) => Failure::Passing(words),
        (Some(Cause::Message), _) => Failure::Lasting(words),
        (None, _) if is_of_message => Failure::Lasting(words),
        (_, Some(after)) => Failure::Later(words, after),
        (None, None) if (200..300).contains(status) => Failure::Unexplained(words),
        (None, None) => Failure::Passing(words),
    })
}

/// The first requirement of `expect` that a body does not meet; `json` is the body, or null if it is no JSON.
pub(super) fn unmet(expect: &DeliveryCriteria, body: &str, json: &Value) -> Option<String> {
    if let Some(text) = expect.body.as_ref().filter(|text| !body.contains(*text)) {
        return Some(format!("`{text}` is missing"));
    }
    let mut all = expect.json.iter();
    let unmet =
        all.find(|(pointer, wanted)| !json.pointer(pointer).is_some_and(|value| wanted.matches(value)));
    unmet.map(|(pointer, wanted)| format!("`{pointer}` is not {wanted}"))
}

/// Whether a body is a robot's confirmation. A page of a proxy or a captive portal is none.
fn confirms(messenger: ChatPlatform, json: &Value) -> bool {
    match messenger {
        ChatPlatform::DingTalk | ChatPlatform::WeCom => number(&json["errcode"]) == Some(0),
        // `StatusCode` is the older name.
        ChatPlatform::Feishu => number(&json["code"]).or_else(|| number(&json["StatusCode"])) == Some(0),
    }
}

/// Whether a body of an unknown service is a refusal beyond doubt. `code` alone is none: 0, 1, 200 and 1000 each mean success somewhere.
fn is_refusal(json: &Value) -> bool {
    let is_among = |key: &str, words: &[&str]| {
        json[key].as_str().is_some_and(|text| words.iter().any(|word| text.eq_ignore_ascii_case(word)))
    };
    let has_errcode = number(&json["errcode"]).is_some_and(|code| code != 0 && !(200..300).contains(&code));
    has_errcode && !is_among("errmsg", &["ok", "success"])
        || cause(json).is_some()
        || ["ok", "success"].iter().any(|key| json[key] == false)
        || ["status", "result"].iter().any(|key| is_among(key, &["error", "fail", "failed", "failure"]))
}

/// The meaning of a documented error code of DingTalk or WeCom (`errcode`), or of Feishu (`code`).
fn cause(json: &Value) -> Option<Cause> {
    let says =
        |key: &str, part: &str| json[key].as_str().is_some_and(|text| text.to_lowercase().contains(part));
    if let Some(code) = number(&json["errcode"]) {
        return match code {
            // DingTalk. One code stands for a missing keyword and for a wrong signature.
            130101 | 410100 => Some(Cause::Rate(AFTER_MAX)),
            310000 if says("errmsg", "keyword") || says("errmsg", "关键词") => Some(Cause::Message),
            40035 | 400105 | 430101..=430104 | 460101 => Some(Cause::Message),
            -1 | 300001 | 300005 | 310000 | 400013 | 400101 | 400102 | 400106 => Some(Cause::Settings),
            // WeCom.
            45009 => Some(Cause::Rate(MINUTE)),
            40008 | 40058 | 44004 | 45002 => Some(Cause::Message),
            93000 => Some(Cause::Settings),
            _ => None,
        };
    }
    match number(&json["code"]).filter(|_| json["msg"].is_string())? {
        11232 | 99991400 => Some(Cause::Rate(MINUTE)),
        9499 if says("msg", "too many") => Some(Cause::Rate(MINUTE)),
        9499 | 19002 | 19024 => Some(Cause::Message),
        19001 | 19007 | 19021 | 19022 => Some(Cause::Settings),
        _ => None,
    }
}

/// The pause that Discord and Telegram ask for in the body, in seconds.
fn retry_after(json: &Value) -> Option<Duration> {
    pause(json["retry_after"].as_f64().or_else(|| json["parameters"]["retry_after"].as_f64())?)
}

/// A pause of these seconds, at most [`AFTER_MAX`].
pub(super) fn pause(seconds: f64) -> Option<Duration> {
    (seconds >= 0.0).then(|| Duration::from_secs_f64(seconds.min(AFTER_MAX.as_secs_f64())))
}

/// An error code, which some services write as a string.
fn number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::ExpectedJsonValue;
    use crate::insight::alert::receiver::WebhookEndpoint;

    fn judged(
        status: u16,
        body: &str,
        messenger: Option<ChatPlatform>,
        expect: Option<&DeliveryCriteria>,
    ) -> String {
        let hook = WebhookEndpoint::localhost();
        let response = Response { status, body: body.into(), after: None };
        match judge(&response, messenger, expect, &Secrets::of_request(&hook, &hook.path)) {
            Ok(()) => "accepted".into(),
            Err(Failure::Passing(_)) => "retried".into(),
            Err(Failure::Later(_, pause)) => format!("{pause:?}"),
            Err(Failure::Lasting(_)) => "dropped".into(),
            Err(Failure::Unexplained(_)) => "unexplained".into(),
        }
    }

    #[test]
    fn a_refusal_with_status_200_is_not_a_delivery() {
        for (status, body, expected) in [
            (200, r#"{"errcode": 310000, "errmsg": "sign not match"}"#, "retried"),
            (200, r#"{"errcode": 310000, "errmsg": "keywords not in content"}"#, "dropped"),
            (200, r#"{"errcode": 130101, "errmsg": "send too fast"}"#, "600s"),
            (200, r#"{"errcode": "45009", "errmsg": "api freq out of limit"}"#, "60s"),
            (200, r#"{"errcode": 40058, "errmsg": "exceed max length"}"#, "dropped"),
            (200, r#"{"errcode": 7, "errmsg": "no"}"#, "unexplained"),
            (200, r#"{"code": 19021, "msg": "sign match fail"}"#, "retried"),
            (400, r#"{"code": 9499, "msg": "too many request"}"#, "60s"),
            (200, r#"{"code": 9499, "msg": "Bad Request"}"#, "dropped"),
            (200, r#"{"ok": false, "error": "channel_not_found"}"#, "unexplained"),
            (200, r#"{"result": "error"}"#, "unexplained"),
            (429, r#"{"ok": false, "parameters": {"retry_after": 35}}"#, "35s"),
            (429, r#"{"retry_after": 1.5}"#, "1.5s"),
            (429, r#"{"retry_after": 1e300}"#, "600s"),
            (429, r#"{"retry_after": -1}"#, "retried"),
            (413, "", "dropped"),
        ] {
            assert_eq!(judged(status, body, None, None), expected, "{body}");
        }
    }

    #[test]
    fn what_other_services_call_success_is_no_refusal() {
        for body in [
            "",
            "ok",
            "[1]",
            r#"{"code": 200, "message": "success"}"#,
            r#"{"code": 1000, "msg": "处理成功", "success": true}"#,
            r#"{"errcode": 200}"#,
            r#"{"errcode": 1, "errmsg": "OK"}"#,
            r#"{"status": "queued", "error_code": null}"#,
            r#"{"status": "firing", "data": {"ok": false}}"#,
        ] {
            assert_eq!(judged(200, body, None, None), "accepted", "{body}");
        }
    }

    #[test]
    fn a_robot_must_confirm() {
        assert_eq!(judged(200, "<html>", Some(ChatPlatform::WeCom), None), "unexplained");
        assert_eq!(judged(200, r#"{"code": 5}"#, Some(ChatPlatform::Feishu), None), "unexplained");
        assert_eq!(judged(200, r#"{"StatusCode": 0}"#, Some(ChatPlatform::Feishu), None), "accepted");
    }

    #[test]
    fn expect_alone_says_what_success_is() {
        let any = DeliveryCriteria { status: vec![(200, 299), (409, 409)], body: None, json: Vec::new() };
        let code =
            DeliveryCriteria { json: vec![("/code".into(), ExpectedJsonValue::Number(1.0))], ..any.clone() };
        let text = DeliveryCriteria { body: Some("sent".into()), ..any.clone() };
        for (expect, status, body, expected) in [
            (&any, 409, r#"{"ok": false}"#, "accepted"),
            (&code, 200, r#"{"code": 1}"#, "accepted"),
            (&code, 200, r#"{"code": 0}"#, "unexplained"),
            (&code, 200, "", "unexplained"),
            (&code, 503, r#"{"code": 1}"#, "retried"),
            (&code, 200, r#"{"errcode": 130101}"#, "600s"),
            (&text, 200, "it is sent", "accepted"),
            (&text, 200, "no", "unexplained"),
        ] {
            assert_eq!(judged(status, body, None, Some(expect)), expected, "{body}");
        }
    }
}

//! Classifies a receiver's response: whether it accepted the notification and, if not, whether to retry.
//!
//! The HTTP status is not enough: DingTalk, Feishu, WeCom and Slack's Web API reject with status 200 and an
//! error in the body.

use std::time::Duration;

use serde_json::Value;

use super::DeliveryError;
use super::redact::SecretRedactor;
use steerdns_core::observability::alert::delivery::receiver::{ChatPlatform, DeliveryCriteria};

/// Maximum retry delay that a receiver can request. It matches DingTalk's rate-limit penalty.
pub(super) const MAX_RETRY_AFTER: Duration = Duration::from_mins(10);
/// The rate-limit window of Feishu and WeCom.
const RATE_LIMIT_WINDOW: Duration = Duration::from_secs(60);

pub(super) struct WebhookResponse {
    pub(super) status: u16,
    /// The first bytes of the body.
    pub(super) body: Vec<u8>,
    /// The delay requested by the `Retry-After` header.
    pub(super) retry_after: Option<Duration>,
}

/// The meaning of an error code in a response body.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RejectionCause {
    /// Too many messages. The service accepts the next one after this delay.
    RateLimited(Duration),
    /// The length or content of this message is unacceptable.
    Message,
    /// A problem with a token, signature, IP allowlist or the service itself. It can be fixed while the
    /// message stays queued.
    Settings,
}

/// A chat bot's response must hold the confirmation of its `platform`. `expect` holds the operator's own
/// success criteria.
pub(super) fn classify_response(
    response: &WebhookResponse,
    platform: Option<ChatPlatform>,
    expect: Option<&DeliveryCriteria>,
    redactor: &SecretRedactor,
) -> Result<(), DeliveryError> {
    let WebhookResponse { status, body, retry_after } = response;
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches('\u{feff}');
    let json: Value = serde_json::from_str(body).unwrap_or_default();

    let is_status_ok = match expect {
        Some(expect) => expect.status.iter().any(|(from, to)| (from..=to).contains(&status)),
        None => (200..300).contains(status),
    };
    let objection = match (is_status_ok, platform, expect) {
        (false, ..) => String::new(),
        (_, Some(platform), _) if !is_bot_confirmation(platform, &json) => {
            ", but the bot did not accept the message".into()
        }
        (.., Some(expect)) => match find_unmet_expectation(expect, body, &json) {
            Some(unmet) => format!(", but {unmet}"),
            None => return Ok(()),
        },
        (_, None, None) if is_error_body(&json) => ", but the response body reports an error".into(),
        _ => return Ok(()),
    };

    let body_text = redactor.redact(body);
    let reason =
        format!("status {status}{objection}{}{body_text}", if body_text.is_empty() { "" } else { ": " });
    // These statuses concern the message itself. Other errors can be fixed while the message stays queued.
    let is_message_error = matches!(status, 400 | 413 | 422);
    Err(match (classify_error_code(&json), retry_after.or_else(|| parse_body_retry_after(&json))) {
        (Some(RejectionCause::RateLimited(delay)), retry_after) => {
            DeliveryError::RetryAfter(reason, retry_after.unwrap_or(delay))
        }
        (Some(RejectionCause::Settings), None) => DeliveryError::Transient(reason),
        (Some(RejectionCause::Message), _) => DeliveryError::Permanent(reason),
        (None, _) if is_message_error => DeliveryError::Permanent(reason),
        (_, Some(retry_after)) => DeliveryError::RetryAfter(reason, retry_after),
        (None, None) if (200..300).contains(status) => DeliveryError::Ambiguous(reason),
        (None, None) => DeliveryError::Transient(reason),
    })
}

/// Describes the first criterion that the response does not meet. `json` is the parsed `body`, or null if it
/// is not JSON.
pub(super) fn find_unmet_expectation(expect: &DeliveryCriteria, body: &str, json: &Value) -> Option<String> {
    if let Some(text) = expect.body.as_ref().filter(|text| !body.contains(*text)) {
        return Some(format!("the response does not contain `{text}`"));
    }
    let mut requirements = expect.json.iter();
    let unmet = requirements
        .find(|(pointer, expected)| !json.pointer(pointer).is_some_and(|value| expected.matches(value)));
    unmet.map(|(pointer, expected)| format!("`{pointer}` in the response is not {expected}"))
}

/// Returns whether the body is the chat platform's success response, as opposed to an error or a page from a
/// proxy or captive portal.
fn is_bot_confirmation(platform: ChatPlatform, json: &Value) -> bool {
    match platform {
        ChatPlatform::DingTalk | ChatPlatform::WeCom => parse_error_code(&json["errcode"]) == Some(0),
        // `StatusCode` is the older name.
        ChatPlatform::Feishu => {
            parse_error_code(&json["code"]).or_else(|| parse_error_code(&json["StatusCode"])) == Some(0)
        }
    }
}

/// Returns whether a webhook's JSON response body clearly reports an error, such as `"ok": false`, when the
/// service behind it is unknown. A `code` field alone is not enough: 0, 1, 200 and 1000 each mean success for
/// some service.
fn is_error_body(json: &Value) -> bool {
    let is_one_of = |key: &str, values: &[&str]| {
        json[key].as_str().is_some_and(|text| values.iter().any(|value| text.eq_ignore_ascii_case(value)))
    };
    let has_errcode =
        parse_error_code(&json["errcode"]).is_some_and(|code| code != 0 && !(200..300).contains(&code));
    has_errcode && !is_one_of("errmsg", &["ok", "success"])
        || classify_error_code(json).is_some()
        || ["ok", "success"].iter().any(|key| json[key] == false)
        || ["status", "result"].iter().any(|key| is_one_of(key, &["error", "fail", "failed", "failure"]))
}

/// Reads `errcode` for DingTalk and WeCom, and `code` for Feishu. Returns `None` if there is no known error
/// code.
fn classify_error_code(json: &Value) -> Option<RejectionCause> {
    let field_contains =
        |key: &str, part: &str| json[key].as_str().is_some_and(|text| text.to_lowercase().contains(part));
    if let Some(code) = parse_error_code(&json["errcode"]) {
        return match code {
            // DingTalk. The same code is used for a missing keyword and a wrong signature.
            130101 | 410100 | 660026 => Some(RejectionCause::RateLimited(MAX_RETRY_AFTER)),
            310000 if field_contains("errmsg", "keyword") || field_contains("errmsg", "关键词") => {
                Some(RejectionCause::Message)
            }
            40035 | 400105 | 430101..=430104 | 460101 => Some(RejectionCause::Message),
            -1 | 300001 | 300005 | 310000 | 400013 | 400101 | 400102 | 400106 => {
                Some(RejectionCause::Settings)
            }
            // WeCom.
            45009 => Some(RejectionCause::RateLimited(RATE_LIMIT_WINDOW)),
            40008 | 40058 | 44004 | 45002 => Some(RejectionCause::Message),
            93000 => Some(RejectionCause::Settings),
            _ => None,
        };
    }
    match parse_error_code(&json["code"]).filter(|_| json["msg"].is_string())? {
        11232 | 99991400 => Some(RejectionCause::RateLimited(RATE_LIMIT_WINDOW)),
        9499 if field_contains("msg", "too many") => Some(RejectionCause::RateLimited(RATE_LIMIT_WINDOW)),
        9499 | 19002 | 19024 => Some(RejectionCause::Message),
        19001 | 19007 | 19021 | 19022 => Some(RejectionCause::Settings),
        _ => None,
    }
}

/// Reads the `retry_after` field (in seconds) of Discord and Telegram, capped at a maximum.
fn parse_body_retry_after(json: &Value) -> Option<Duration> {
    capped_retry_delay(json["retry_after"].as_f64().or_else(|| json["parameters"]["retry_after"].as_f64())?)
}

/// Converts seconds to a delay of at most [`MAX_RETRY_AFTER`]. Returns `None` for a negative value or NaN.
pub(super) fn capped_retry_delay(seconds: f64) -> Option<Duration> {
    (seconds >= 0.0).then(|| Duration::from_secs_f64(seconds.min(MAX_RETRY_AFTER.as_secs_f64())))
}

/// Parses the error code in a webhook's JSON response, which may be a number or a string of digits.
fn parse_error_code(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::health::check::ExpectedJsonValue;
    use steerdns_core::observability::alert::delivery::receiver::WebhookEndpoint;

    fn classify_to_string(
        status: u16,
        body: &str,
        platform: Option<ChatPlatform>,
        expect: Option<&DeliveryCriteria>,
    ) -> String {
        let endpoint = WebhookEndpoint::localhost();
        let response = WebhookResponse { status, body: body.into(), retry_after: None };
        match classify_response(
            &response,
            platform,
            expect,
            &SecretRedactor::for_request(&endpoint, &endpoint.path),
        ) {
            Ok(()) => "accepted".into(),
            Err(DeliveryError::Transient(_)) => "retried".into(),
            Err(DeliveryError::RetryAfter(_, delay)) => format!("{delay:?}"),
            Err(DeliveryError::Permanent(_)) => "dropped".into(),
            Err(DeliveryError::Ambiguous(_)) => "unexplained".into(),
        }
    }

    #[test]
    fn error_body_with_status_200_is_not_a_delivery() {
        for (status, body, expected) in [
            (200, r#"{"errcode": 310000, "errmsg": "sign not match"}"#, "retried"),
            (200, r#"{"errcode": 310000, "errmsg": "keywords not in content"}"#, "dropped"),
            (200, r#"{"errcode": 130101, "errmsg": "send too fast"}"#, "600s"),
            (200, r#"{"errcode": 660026, "errmsg": "sending too many messages per minute"}"#, "600s"),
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
            assert_eq!(classify_to_string(status, body, None, None), expected, "{body}");
        }
    }

    #[test]
    fn success_bodies_of_other_services_are_accepted() {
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
            assert_eq!(classify_to_string(200, body, None, None), "accepted", "{body}");
        }
    }

    #[test]
    fn chat_bot_must_confirm_delivery() {
        assert_eq!(classify_to_string(200, "<html>", Some(ChatPlatform::WeCom), None), "unexplained");
        assert_eq!(
            classify_to_string(200, r#"{"code": 5}"#, Some(ChatPlatform::Feishu), None),
            "unexplained"
        );
        assert_eq!(
            classify_to_string(200, r#"{"StatusCode": 0}"#, Some(ChatPlatform::Feishu), None),
            "accepted"
        );
    }

    #[test]
    fn expect_replaces_the_default_success_criteria() {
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
            assert_eq!(classify_to_string(status, body, None, Some(expect)), expected, "{body}");
        }
    }
}

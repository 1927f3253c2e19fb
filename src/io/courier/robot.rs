//! Requests to the group robots of DingTalk, Feishu and WeCom: their text, mentions and signatures.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::json;

use crate::insight::alert::message::{self, MessageContext};
use crate::insight::alert::notification::Notification;
use crate::insight::alert::receiver::{ChatBotConfig, ChatPlatform, SecretString};

/// The longest text that WeCom accepts, in octets.
const WECOM_OCTETS_MAX: usize = 2048;
/// The longest text for the others, in octets. They accept requests of 20,000, of which escapes and mentions take a part.
const OCTETS_MAX: usize = 8192;

/// The path and the body of a request at the time `now`, since 1970. A signature holds for an hour, so each attempt gets a new one.
pub(super) fn request(
    robot: &ChatBotConfig,
    path: &SecretString,
    notification: &Notification,
    letterhead: MessageContext<'_>,
    now: Duration,
) -> (SecretString, String) {
    let text = |octets_max| message::format_bot_message(notification, letterhead, octets_max);
    let mut path = path.clone();
    let body = match robot.platform {
        ChatPlatform::DingTalk => {
            if let Some(SecretString(secret)) = &robot.secret {
                let ms = now.as_millis();
                let sign = signature(secret, &format!("{ms}\n{secret}"));
                let sign: String = form_urlencoded::byte_serialize(sign.as_bytes()).collect();
                let mark = if path.0.contains('?') { '&' } else { '?' };
                path.0 += &format!("{mark}timestamp={ms}&sign={sign}");
            }
            let (all, mobiles): (Vec<&String>, Vec<&String>) =
                robot.mentions.iter().partition(|who| *who == "@all");
            let mut at = json!({ "atMobiles": mobiles });
            if !all.is_empty() {
                at["isAtAll"] = true.into();
            }
            // DingTalk notifies only those whose number stands in the text, too.
            let content = with_line(text(OCTETS_MAX), mobiles.iter().map(|mobile| format!("@{mobile}")));
            json!({ "msgtype": "text", "text": { "content": content }, "at": at })
        }
        ChatPlatform::Feishu => {
            let tags = robot.mentions.iter().map(|id| format!("<at user_id=\"{id}\"></at>"));
            let mut body =
                json!({ "msg_type": "text", "content": { "text": with_line(text(OCTETS_MAX), tags) } });
            if let Some(SecretString(secret)) = &robot.secret {
                // Feishu signs the empty message, with time and secret as the key.
                body["sign"] = signature(&format!("{}\n{secret}", now.as_secs()), "").into();
                body["timestamp"] = now.as_secs().to_string().into();
            }
            body
        }
        ChatPlatform::WeCom => {
            let text = json!({ "content": text(WECOM_OCTETS_MAX), "mentioned_mobile_list": robot.mentions });
            json!({ "msgtype": "text", "text": text })
        }
    };
    (path, body.to_string())
}

/// HMAC-SHA256 in base64.
fn signature(key: &str, message: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), message.as_bytes()))
}

/// A text, and a last line of these words if there are any.
fn with_line(text: String, words: impl Iterator<Item = String>) -> String {
    let line = words.collect::<Vec<_>>().join(" ");
    if line.is_empty() { text } else { format!("{text}\n{line}") }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::insight::alert::runbook::RunbookLink;

    const NOW: Duration = Duration::from_secs(1_795_000_000);
    const TEXT: &str =
        "steerdns ns1: info: a test by 'steerdns alert test': nothing is wrong\nwhat to do: docs/runbook.md";

    fn sent(messenger: ChatPlatform, secret: Option<&str>, mentions: &[&str]) -> (String, Value) {
        let robot = ChatBotConfig {
            platform: messenger,
            secret: secret.map(|secret| SecretString(secret.into())),
            mentions: mentions.iter().map(|who| (*who).to_owned()).collect(),
        };
        let letterhead = MessageContext { server: "ns1", runbook: &RunbookLink::default() };
        let (path, body) = request(
            &robot,
            &SecretString("/send?t=T".into()),
            &message::test_notifications(NOW)[0],
            letterhead,
            NOW,
        );
        (path.0, serde_json::from_str(&body).unwrap())
    }

    #[test]
    fn dingtalk_has_its_signature_in_the_query_and_the_numbers_in_the_text() {
        let (path, body) = sent(ChatPlatform::DingTalk, Some("SECtest"), &["13800000000"]);
        assert_eq!(
            path,
            "/send?t=T&timestamp=1795000000000&sign=qiQLkEQ8DJleQM01GCnWqDdzXxBSiV7fIW4Og5Iyqsk%3D"
        );
        let text = json!({ "content": format!("{TEXT}\n@13800000000") });
        assert_eq!(body, json!({ "msgtype": "text", "text": text, "at": { "atMobiles": ["13800000000"] } }));
        let (path, body) = sent(ChatPlatform::DingTalk, None, &["@all"]);
        assert_eq!((&*path, &body["at"]), ("/send?t=T", &json!({ "atMobiles": [], "isAtAll": true })));
    }

    #[test]
    fn feishu_has_its_signature_in_the_body() {
        let expected = json!({
            "timestamp": "1795000000", "sign": "npRlOeO18itKaJ5aDok2KA5cHB0l14NHOCu7ioLshqA=", "msg_type": "text",
            "content": { "text": format!("{TEXT}\n<at user_id=\"ou_1\"></at>") },
        });
        assert_eq!(sent(ChatPlatform::Feishu, Some("test"), &["ou_1"]), ("/send?t=T".into(), expected));
    }

    #[test]
    fn wecom_has_the_numbers_beside_the_text() {
        let text = json!({ "content": TEXT, "mentioned_mobile_list": ["13800000000"] });
        assert_eq!(
            sent(ChatPlatform::WeCom, None, &["13800000000"]).1,
            json!({ "msgtype": "text", "text": text })
        );
    }
}

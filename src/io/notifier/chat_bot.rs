//! Builds requests for the group chat bots of DingTalk, Feishu and WeCom: text, mentions and signatures.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use steerdns_core::observability::alert::delivery::receiver::{ChatBotConfig, ChatPlatform, SecretString};
use steerdns_core::observability::alert::notification::Notification;
use steerdns_core::observability::alert::text::message::{self, MessageContext};

/// Maximum text length that WeCom accepts.
const WECOM_MAX_TEXT_BYTES: usize = 2048;
/// Maximum text length for DingTalk and Feishu. They accept requests of 20,000 bytes, including escapes and
/// mentions.
const MAX_TEXT_BYTES: usize = 8192;

/// Returns the request path and JSON body, signed for the Unix time `now` if the bot has a secret. A
/// signature is valid for an hour, so each attempt gets a new one.
pub(super) fn build_request(
    bot: &ChatBotConfig,
    path: &SecretString,
    notification: &Notification,
    context: MessageContext<'_>,
    now: Duration,
) -> (SecretString, String) {
    let text = |max_bytes| message::format_bot_message(notification, context, max_bytes);
    let mut path = path.clone();

    let body = match bot.platform {
        ChatPlatform::DingTalk => {
            if let Some(SecretString(secret)) = &bot.secret {
                let now_ms = now.as_millis();
                let sign = hmac_sha256_base64(secret, &format!("{now_ms}\n{secret}"));
                let sign: String = form_urlencoded::byte_serialize(sign.as_bytes()).collect();
                let separator = if path.0.contains('?') { '&' } else { '?' };
                path.0 += &format!("{separator}timestamp={now_ms}&sign={sign}");
            }
            let (all, mobiles): (Vec<&String>, Vec<&String>) =
                bot.mentions.iter().partition(|mention| *mention == "@all");
            let mut at_field = json!({ "atMobiles": mobiles });
            if !all.is_empty() {
                at_field["isAtAll"] = true.into();
            }
            // DingTalk only notifies people whose number also appears in the text.
            let content =
                append_line(text(MAX_TEXT_BYTES), mobiles.iter().map(|mobile| format!("@{mobile}")));
            json!({ "msgtype": "text", "text": { "content": content }, "at": at_field })
        }
        ChatPlatform::Feishu => {
            let tags = bot.mentions.iter().map(|id| format!("<at user_id=\"{id}\"></at>"));
            let mut body =
                json!({ "msg_type": "text", "content": { "text": append_line(text(MAX_TEXT_BYTES), tags) } });
            if let Some(SecretString(secret)) = &bot.secret {
                // Feishu signs an empty message, using the timestamp and secret as the key.
                body["sign"] = hmac_sha256_base64(&format!("{}\n{secret}", now.as_secs()), "").into();
                body["timestamp"] = now.as_secs().to_string().into();
            }
            body
        }
        ChatPlatform::WeCom => {
            let text =
                json!({ "content": text(WECOM_MAX_TEXT_BYTES), "mentioned_mobile_list": bot.mentions });
            json!({ "msgtype": "text", "text": text })
        }
    };
    (path, body.to_string())
}

fn hmac_sha256_base64(key: &str, message: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), message.as_bytes()))
}

/// Appends `items` to `text` as a final space-separated line, if there are any.
fn append_line(text: String, items: impl Iterator<Item = String>) -> String {
    let line = items.collect::<Vec<_>>().join(" ");
    if line.is_empty() { text } else { format!("{text}\n{line}") }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use steerdns_core::observability::alert::text::runbook::RunbookLink;

    const NOW: Duration = Duration::from_secs(1_795_000_000);
    const TEXT: &str = "steerdns ns1: info: test alert from 'steerdns alert test'; no action is required\n\
         Runbook: docs/runbook.md";

    fn build_test_request(
        platform: ChatPlatform,
        secret: Option<&str>,
        mentions: &[&str],
    ) -> (String, Value) {
        let bot = ChatBotConfig {
            platform,
            secret: secret.map(|secret| SecretString(secret.into())),
            mentions: mentions.iter().map(|mention| (*mention).to_owned()).collect(),
        };
        let context = MessageContext { server: "ns1", key_prefix: "ns1", runbook: &RunbookLink::default() };
        let (path, body) = build_request(
            &bot,
            &SecretString("/send?t=T".into()),
            &message::test_notifications(NOW)[0],
            context,
            NOW,
        );
        (path.0, serde_json::from_str(&body).unwrap())
    }

    #[test]
    fn dingtalk_has_its_signature_in_the_query_and_the_numbers_in_the_text() {
        let (path, body) = build_test_request(ChatPlatform::DingTalk, Some("SECtest"), &["13800000000"]);
        assert_eq!(
            path,
            "/send?t=T&timestamp=1795000000000&sign=qiQLkEQ8DJleQM01GCnWqDdzXxBSiV7fIW4Og5Iyqsk%3D"
        );
        let text = json!({ "content": format!("{TEXT}\n@13800000000") });
        assert_eq!(body, json!({ "msgtype": "text", "text": text, "at": { "atMobiles": ["13800000000"] } }));
        let (path, body) = build_test_request(ChatPlatform::DingTalk, None, &["@all"]);
        assert_eq!((&*path, &body["at"]), ("/send?t=T", &json!({ "atMobiles": [], "isAtAll": true })));
    }

    #[test]
    fn feishu_has_its_signature_in_the_body() {
        let expected = json!({
            "timestamp": "1795000000", "sign": "npRlOeO18itKaJ5aDok2KA5cHB0l14NHOCu7ioLshqA=", "msg_type": "text",
            "content": { "text": format!("{TEXT}\n<at user_id=\"ou_1\"></at>") },
        });
        assert_eq!(
            build_test_request(ChatPlatform::Feishu, Some("test"), &["ou_1"]),
            ("/send?t=T".into(), expected)
        );
    }

    #[test]
    fn wecom_lists_mentions_separately_from_the_text() {
        let text = json!({ "content": TEXT, "mentioned_mobile_list": ["13800000000"] });
        assert_eq!(
            build_test_request(ChatPlatform::WeCom, None, &["13800000000"]).1,
            json!({ "msgtype": "text", "text": text })
        );
    }
}

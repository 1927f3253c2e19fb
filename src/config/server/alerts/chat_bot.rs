//! Parses DingTalk, Feishu and WeCom chat bot receivers: the signing secret and the users to mention.

use std::path::PathBuf;

use super::raw::RECEIVERS_MAX;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader, enforce_max_count, reject_duplicates};
use steerdns_core::observability::alert::delivery::receiver::{ChatBotConfig, ChatPlatform};

/// Maximum length of a phone number or user ID, in bytes.
const MENTION_BYTES_MAX: usize = 64;

/// Returns the bot without its signing secret, and the path of the secret file.
pub(super) fn parse_chat_bot(
    table: &mut TableReader<'_>,
    platform: ChatPlatform,
) -> (ChatBotConfig, Option<SpannedValue<PathBuf>>) {
    let mut secret = table.take("secret_file");
    let mut raw_mentions = table.take("mobiles");
    if let Some(value) = secret.take_if(|_| platform == ChatPlatform::WeCom) {
        let diagnostic = Diagnostic::warning(
            value.key_span,
            "`secret_file` is ignored: WeCom does not support signatures",
        );
        table.report(diagnostic.with_hint("put the key in `token_file`, and use `key={{token}}` in `url`"));
    }
    if platform == ChatPlatform::Feishu {
        if let Some(value) = raw_mentions {
            let message = "`mobiles` is ignored: Feishu bots cannot mention users by phone number";
            table.report(
                Diagnostic::warning(value.key_span, message).with_hint("list the users in `open_ids`"),
            );
        }
        raw_mentions = table.take("open_ids");
    }
    let mentions = raw_mentions.map(|value| parse_mentions(&value, platform)).unwrap_or_default();
    (ChatBotConfig { platform, secret: None, mentions }, secret.and_then(|value| value.parse_path()))
}

fn parse_mentions(value: &ConfigValue<'_>, platform: ChatPlatform) -> Vec<String> {
    let diagnostics = value.diagnostics();
    let elements = value.parse_list();
    enforce_max_count(elements.len(), RECEIVERS_MAX, "mentions", &value.span, diagnostics);
    let elements = elements
        .iter()
        .filter_map(|element| Some(element.with_span(parse_mention(element, platform)?)))
        .collect();
    reject_duplicates(elements, diagnostics).into_iter().map(|element| element.value).collect()
}

/// Parses an open ID for Feishu, otherwise a phone number.
fn parse_mention(value: &ConfigValue<'_>, platform: ChatPlatform) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    let (is_valid, expected) = match platform {
        ChatPlatform::Feishu => (
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)),
            "an ID such as `ou_7d8a6e6d`, or `all`",
        ),
        ChatPlatform::DingTalk | ChatPlatform::WeCom => (
            text == "@all" || text.bytes().all(|byte| byte.is_ascii_digit() || b"+-".contains(&byte)),
            "a phone number without spaces, or `@all`",
        ),
    };
    if !is_valid || text.len() > MENTION_BYTES_MAX {
        value.report(value.invalid_value_error(expected));
        return None;
    }
    Some(text.to_owned())
}

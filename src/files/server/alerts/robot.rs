//! Group robots of DingTalk, Feishu and WeCom: the secret of their signatures, and whom they mention.

use std::path::PathBuf;

use super::written::RECEIVERS_MAX;
use crate::files::document::{Table, Value, Written, at_most, each_once};
use crate::files::issue::Issue;
use crate::insight::alert::receiver::{ChatBotConfig, ChatPlatform};

/// The longest phone number or ID of a user, in octets.
const MENTION_OCTETS_MAX: usize = 64;

/// A robot without its secret, and the file of the secret.
pub(super) fn robot(
    table: &mut Table<'_>,
    messenger: ChatPlatform,
    issues: &mut Vec<Issue>,
) -> (ChatBotConfig, Option<Written<PathBuf>>) {
    let (mut secret, mut who) = (table.take("secret_file"), table.take("mobiles"));
    if let Some(value) = secret.take_if(|_| messenger == ChatPlatform::WeCom) {
        let issue = Issue::warning(value.key_at, "`secret_file` does nothing: WeCom has no signatures");
        issues.push(issue.remedy("its key stands in `token_file`, with `key={{token}}` in `url`"));
    }
    if messenger == ChatPlatform::Feishu {
        if let Some(value) = who {
            let what = "`mobiles` do nothing: a robot of Feishu cannot mention a phone number";
            issues.push(Issue::warning(value.key_at, what).remedy("name people in `open_ids`"));
        }
        who = table.take("open_ids");
    }
    let mentions = who.map(|value| mentions(&value, messenger, issues)).unwrap_or_default();
    (
        ChatBotConfig { platform: messenger, secret: None, mentions },
        secret.and_then(|value| value.path(issues)),
    )
}

fn mentions(value: &Value<'_>, messenger: ChatPlatform, issues: &mut Vec<Issue>) -> Vec<String> {
    let all = value.list(issues);
    at_most(all.len(), RECEIVERS_MAX, "people", &value.at, issues);
    let all = all.iter().filter_map(|each| Some(each.written(mention(each, messenger, issues)?))).collect();
    each_once(all, issues).into_iter().map(|each| each.value).collect()
}

fn mention(value: &Value<'_>, messenger: ChatPlatform, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    let (fits, must) = match messenger {
        ChatPlatform::Feishu => (
            text.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"_-".contains(&octet)),
            "an ID such as `ou_7d8a6e6d`, or `all`",
        ),
        ChatPlatform::DingTalk | ChatPlatform::WeCom => (
            text == "@all" || text.bytes().all(|octet| octet.is_ascii_digit() || b"+-".contains(&octet)),
            "a phone number without blanks, or `@all`",
        ),
    };
    if !fits || text.len() > MENTION_OCTETS_MAX {
        issues.push(value.unfit(must));
        return None;
    }
    Some(text.to_owned())
}

//! `[alert]` of steerdns.toml: when alerts are sent, and to whom.

mod body;
mod exec;
mod hook;
mod mail;
mod robot;
mod selection;
mod settle;
mod written;

use self::body::wrong_template;
use self::exec::exec;
use self::hook::hook;
use self::mail::mail;
use self::selection::selection;
pub use self::settle::settle;
pub use self::written::WrittenAlerts;
use self::written::{RECEIVERS_MAX, Word, WrittenReceiver, WrittenWay};
use crate::files::document::{Table, Value};
use crate::files::issue::{self, Issue};
use crate::insight::alert::receiver::{ChatPlatform, MailTls};
use crate::insight::alert::runbook::{ALERT_PLACEHOLDER, RunbookLink};
use crate::insight::alert::template::MessageTemplate;
use crate::insight::alert::timing::AlertTiming;

/// The longest address of a runbook, in octets: each message has it, and WeCom takes 2048 in all.
const RUNBOOK_OCTETS_MAX: usize = 512;
/// The words of `kind`.
const KINDS: [(&str, Word); 9] = [
    ("alertmanager", Word::Alertmanager),
    ("webhook", Word::Webhook),
    ("slack", Word::Slack),
    ("pagerduty", Word::PagerDuty),
    ("dingtalk", Word::Robot(ChatPlatform::DingTalk)),
    ("feishu", Word::Robot(ChatPlatform::Feishu)),
    ("wecom", Word::Robot(ChatPlatform::WeCom)),
    ("exec", Word::Exec),
    ("email", Word::Email),
];

/// Reads `[alert]`.
pub fn alerts(mut table: Table<'_>, issues: &mut Vec<Issue>) -> WrittenAlerts {
    let timing = AlertTiming {
        hold: table.duration("hold", issues),
        resolve_after: table.duration("resolve_after", issues),
        group_wait: table.duration("group_wait", issues),
        repeat: table.duration("repeat", issues),
    };
    let database_age = table.duration("database_age", issues);
    let measurements_age = table.duration("measurements_age", issues);
    let runbook = table.take("runbook").and_then(|value| runbook(&value, issues)).unwrap_or_default();
    if let Some(to) = table.peek("to") {
        let count = to.entries(&mut Vec::new()).len();
        if count > RECEIVERS_MAX {
            let what = format!("{count} receivers are more than {RECEIVERS_MAX}");
            issues.push(Issue::error(to.key_at, what));
        }
    }
    let receivers = table.named("to", issues, receiver);
    table.finish(issues);
    WrittenAlerts { timing, database_age, measurements_age, runbook, receivers }
}

fn runbook(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<RunbookLink> {
    let text = value.filled(issues)?;
    if text.len() > RUNBOOK_OCTETS_MAX {
        issues.push(Issue::error(
            value.at.clone(),
            format!("`runbook` is longer than {RUNBOOK_OCTETS_MAX} octets"),
        ));
        return None;
    }
    let parsed =
        MessageTemplate::parse(text, &[ALERT_PLACEHOLDER]).map(|template| RunbookLink(template.into()));
    parsed.map_err(|wrong| issues.push(wrong_template(value, &wrong, &[ALERT_PLACEHOLDER]))).ok()
}

fn receiver(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenReceiver> {
    let name = value.label("receiver", issues).value;
    let mut table = value.named("receiver", issues)?;
    let kind = table.kind(&KINDS, issues);
    let (selection, regions) = selection(&mut table, issues);
    // Alertmanager decides that for each of its own receivers.
    let gets_ends = kind == Some(Word::Alertmanager) || table.flag("send_resolved", issues);
    let told = issues.len();
    let roots_value = (kind != Some(Word::Exec)).then(|| table.take("roots")).flatten();
    let roots = roots_value.as_ref().and_then(|value| value.path(issues));
    let (token, way) = match kind {
        Some(Word::Email) => {
            let password = table.take("password_file").and_then(|value| value.path(issues));
            let way = mail(&mut table, password.is_some(), issues);
            (password, way)
        }
        Some(Word::Exec) => (None, exec(&mut table, issues)),
        Some(word) => {
            table.refuse(
                "password_file",
                "`password_file` is not a key of this kind of receiver",
                "its secret stands in `token_file`",
                issues,
            );
            let file = table.take("token_file");
            let token = file.as_ref().and_then(|value| value.path(issues));
            (token, hook(&mut table, word, file.as_ref(), issues))
        }
        None => (None, None),
    };
    table.finish(issues);
    let is_whole = issues[told..].iter().all(|issue| issue.severity != issue::Severity::Error);
    let way = way.filter(|_| is_whole)?;
    let without = match &way {
        WrittenWay::Hook { url, .. } if !url.is_tls => Some("where `url` is `http://`"),
        WrittenWay::Mail { mail, .. } if mail.tls == MailTls::None => Some("with `tls = \"none\"`"),
        _ => None,
    };
    if let (Some(value), Some(without)) = (roots_value, without) {
        let what = format!("`roots` do nothing {without}: nothing is encrypted");
        issues.push(Issue::warning(value.key_at, what));
    }
    Some(WrittenReceiver { name, selection, regions, gets_ends, token, roots, way })
}

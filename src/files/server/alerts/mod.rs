//! `[alert]` of steerdns.toml: when alerts are sent, and to whom.

mod hook;
mod mail;
mod settle;
mod written;

use self::hook::hook;
use self::mail::mail;
pub use self::settle::settle;
pub use self::written::WrittenAlerts;
use self::written::{RECEIVERS_MAX, Word, WrittenReceiver, WrittenWay};
use crate::files::document::{Table, Value};
use crate::files::issue::{self, Issue};
use crate::insight::alert::condition::Severity;
use crate::insight::alert::receiver::MailTls;
use crate::insight::alert::timing::Timing;

/// The words of `kind`.
const KINDS: [(&str, Word); 5] = [
    ("alertmanager", Word::Alertmanager),
    ("webhook", Word::Webhook),
    ("slack", Word::Slack),
    ("pagerduty", Word::PagerDuty),
    ("email", Word::Email),
];

/// Reads `[alert]`.
pub fn alerts(mut table: Table<'_>, issues: &mut Vec<Issue>) -> WrittenAlerts {
    let timing = Timing {
        hold: table.duration("hold", issues),
        resolve_after: table.duration("resolve_after", issues),
        group_wait: table.duration("group_wait", issues),
        repeat: table.duration("repeat", issues),
    };
    let database_age = table.duration("database_age", issues);
    let measurements_age = table.duration("measurements_age", issues);
    if let Some(to) = table.peek("to") {
        let count = to.entries(&mut Vec::new()).len();
        if count > RECEIVERS_MAX {
            let what = format!("{count} receivers are more than {RECEIVERS_MAX}");
            issues.push(Issue::error(to.key_at, what));
        }
    }
    let receivers = table.named("to", issues, receiver);
    table.finish(issues);
    WrittenAlerts { timing, database_age, measurements_age, receivers }
}

fn receiver(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenReceiver> {
    let name = value.label("receiver", issues).value;
    let mut table = value.named("receiver", issues)?;
    let kind = table.kind(&KINDS, issues);
    let least = table.word("severity", &Severity::ALL, issues);
    let told = issues.len();
    let roots_value = table.take("roots");
    let roots = roots_value.as_ref().and_then(|value| value.path(issues));
    let (token, way) = match kind {
        Some(Word::Email) => {
            let password = table.take("password_file").and_then(|value| value.path(issues));
            let way = mail(&mut table, password.is_some(), issues);
            (password, way)
        }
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
    Some(WrittenReceiver { name, least, token, roots, way })
}

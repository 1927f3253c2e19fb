//! The keys of rtmp and rtmps checks.

use super::push::publish;
use super::request::host;
use crate::files::document::Table;
use crate::files::issue::Issue;
use crate::health::check::RtmpCheck;

pub(super) fn rtmp(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> RtmpCheck {
    let connects = table.flag("connect", issues);
    if !connects {
        for key in ["app", "play", "publish"] {
            let what = format!("`{key}` has no effect with `connect = false`");
            table.refuse(key, &what, "remove one of them", issues);
        }
    }
    let app = table.text("app", issues).value;
    let app = if connects { app.into() } else { String::new() };
    let host = table.take("host").and_then(|value| host(&value, issues));
    let play = table.take("play").and_then(|value| value.filled(issues)).map(String::from);
    let written = table.take("publish");
    if let Some(value) = written.as_ref().filter(|_| play.is_some()) {
        let issue = Issue::error(value.key_at.clone(), "a probe plays or publishes, not both");
        issues.push(issue.remedy("write two checks, and a third with `kind = \"all\"` that is made of them"));
    }
    RtmpCheck { app, host, play, publish: written.and_then(|value| publish(&value, issues)) }
}

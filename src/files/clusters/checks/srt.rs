//! The keys of srt checks.

use super::push::publish;
use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::health::check::{MAX_STREAMID_LEN, STREAM_PLACEHOLDER, SrtCheck, SrtRejectPolicy};

pub(super) fn srt(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> SrtCheck {
    let (written, published) = (table.take("streamid"), table.take("publish"));
    let streamid = written.as_ref().and_then(|value| streamid(value, published.is_some(), issues));
    let (rejection, passphrase) = (table.peek("rejected"), table.peek("passphrase_file"));
    if written.is_none() && published.is_none() {
        if let Some(value) = &rejection {
            let issue = Issue::error(value.key_at.clone(), "without a `streamid` nothing is rejected");
            issues.push(issue.remedy("write the `streamid` that is asked for, or leave `rejected` out"));
        }
        if let Some(value) = &passphrase {
            let issue = Issue::error(value.key_at.clone(), "without a stream no passphrase is tried");
            issues.push(issue.remedy("write `publish` or `streamid`, or leave `passphrase_file` out"));
        }
    }
    let words = [("succeeds", SrtRejectPolicy::Pass), ("fails", SrtRejectPolicy::Fail)];
    let mut rejected = table.word("rejected", &words, issues);
    match rejection {
        None if published.is_some() || passphrase.is_some() => rejected = SrtRejectPolicy::Fail,
        Some(value) if published.is_some() && value.as_text() == Some("succeeds") => {
            let issue = Issue::error(value.at, "a push that is rejected has failed");
            issues.push(issue.remedy("leave `rejected` out"));
        }
        _ => {}
    }
    SrtCheck { streamid, on_reject: rejected, publish: published.and_then(|value| publish(&value, issues)) }
}

fn streamid(value: &Value<'_>, has_publish: bool, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    if text.len() > MAX_STREAMID_LEN {
        issues.push(value.unfit("at most 512 octets long"));
        return None;
    }
    if has_publish && !text.contains(STREAM_PLACEHOLDER) {
        let issue =
            Issue::error(value.at.clone(), "`streamid` has no place for the name of the probe's stream");
        issues.push(issue.remedy(format!("write `{STREAM_PLACEHOLDER}` where the name stands")));
    }
    if !has_publish
        && (text.contains("m=publish") || text.starts_with("publish:") || text.contains(STREAM_PLACEHOLDER))
    {
        let what = "without `publish`, all probes ask for one stream and send nothing: a server refuses a name that is in use";
        let remedy = format!("write `publish = \"probe\"`, and `{STREAM_PLACEHOLDER}` where the name stands");
        issues.push(Issue::note(value.at.clone(), what).remedy(remedy));
    }
    Some(text.into())
}

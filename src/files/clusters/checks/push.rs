//! `publish` of rtmp, rtmps and srt checks, and the defaults that it changes.

use crate::files::document::{Table, Value};
use crate::files::issue::Issue;

/// The longest value of `publish`, in octets.
const PUBLISH_MAX: usize = 400;

/// The beginning of the names of the probes' streams, with a query if the server wants one.
pub(super) fn publish(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    let name = text.split('?').next().unwrap_or_default();
    let must = if name.is_empty() || name.contains("://") || text.contains(char::is_whitespace) {
        "the name of a stream, without scheme, host and spaces"
    } else if text.len() > PUBLISH_MAX {
        "at most 400 octets long"
    } else {
        return Some(text.into());
    };
    issues.push(value.unfit(must).remedy("e.g. `\"probe\"` or `\"probe?key=${KEY}\"`"));
    None
}

/// Reads a key of the pace. If it is not written, a check that publishes has `of_push` instead of the usual default.
pub(super) fn paced<'d, T>(
    table: &mut Table<'d>,
    name: &'static str,
    of_push: Option<T>,
    read: impl FnOnce(&mut Table<'d>, &'static str) -> T,
) -> T {
    let of_push = of_push.filter(|_| table.peek(name).is_none());
    let usual = read(table, name);
    of_push.unwrap_or(usual)
}

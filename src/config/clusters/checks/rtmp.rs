//! Parses the settings of `rtmp` and `rtmps` checks.

use super::publish::parse_publish_name;
use super::request::parse_request_host;
use crate::diagnostic::Diagnostic;
use crate::document::TableReader;
use steerdns_core::health::check::RtmpCheck;

pub(super) fn parse_rtmp_check(table: &mut TableReader<'_>) -> RtmpCheck {
    let connects = table.take_bool("connect");
    if !connects {
        for key in ["app", "play", "publish"] {
            let message = format!("`{key}` has no effect with `connect = false`");
            table.reject_key(key, &message, "remove this key, or set `connect = true`");
        }
    }
    let app = table.take_string("app").value;
    let app = if connects { app.into() } else { String::new() };
    let host = table.take("host").and_then(|value| parse_request_host(&value));
    let play = table.take("play").and_then(|value| value.parse_non_empty_string()).map(String::from);
    let raw_publish = table.take("publish");
    if let Some(value) = raw_publish.as_ref()
        && play.is_some()
    {
        let diagnostic =
            Diagnostic::error(value.key_span.clone(), "a check cannot have both `play` and `publish`");
        table.report(
            diagnostic.with_hint("define two separate checks, and combine them with a check of kind `all`"),
        );
    }
    RtmpCheck { app, host, play, publish: raw_publish.and_then(|value| parse_publish_name(&value)) }
}

//! Parses the settings of `srt` checks.

use super::publish::parse_publish_name;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use crate::schema::keywords;
use steerdns_core::health::check::{MAX_STREAMID_LEN, STREAM_PLACEHOLDER, SrtCheck, SrtRejectPolicy};

/// A rejected connection fails the check by default, unless it requests no stream.
pub(super) fn parse_srt_check(table: &mut TableReader<'_>) -> SrtCheck {
    let raw_streamid = table.take("streamid");
    let raw_publish = table.take("publish");
    let streamid = raw_streamid.as_ref().and_then(|value| parse_stream_id(value, raw_publish.is_some()));
    let raw_rejected = table.peek("rejected");
    let passphrase = table.peek("passphrase_file");

    if raw_streamid.is_none() && raw_publish.is_none() {
        if let Some(value) = &raw_rejected {
            let diagnostic =
                Diagnostic::error(value.key_span.clone(), "`rejected` requires `streamid` or `publish`");
            table.report(
                diagnostic.with_hint("set `streamid` to the stream to request, or remove `rejected`"),
            );
        }
        if let Some(value) = &passphrase {
            let diagnostic = Diagnostic::error(
                value.key_span.clone(),
                "`passphrase_file` requires `publish` or `streamid`",
            );
            table.report(diagnostic.with_hint("set `publish` or `streamid`, or remove `passphrase_file`"));
        }
    }

    let mut rejected = table.take_enum("rejected", &keywords::SRT_REJECTIONS);
    match raw_rejected {
        None if raw_streamid.is_none() && raw_publish.is_none() => rejected = SrtRejectPolicy::Pass,
        Some(value) if raw_publish.is_some() && value.as_str() == Some("succeeds") => {
            let diagnostic =
                Diagnostic::error(value.span, "`rejected = \"succeeds\"` cannot be used with `publish`");
            table.report(diagnostic.with_hint(
                "remove `rejected`; with `publish`, a rejected stream always counts as a failure",
            ));
        }
        _ => {}
    }

    SrtCheck {
        streamid,
        on_reject: rejected,
        publish: raw_publish.and_then(|value| parse_publish_name(&value)),
    }
}

/// With `has_publish`, the ID must contain `${STREAM}`.
fn parse_stream_id(value: &ConfigValue<'_>, has_publish: bool) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    if text.len() > MAX_STREAMID_LEN {
        value.report(value.invalid_value_error("at most 512 bytes long"));
        return None;
    }
    if has_publish && !text.contains(STREAM_PLACEHOLDER) {
        let diagnostic = Diagnostic::error(
            value.span.clone(),
            "`streamid` must contain the stream name placeholder when `publish` is set",
        );
        value.report(diagnostic.with_hint(format!("use `{STREAM_PLACEHOLDER}` in place of the stream name")));
    }
    if !has_publish
        && (text.contains("m=publish") || text.starts_with("publish:") || text.contains(STREAM_PLACEHOLDER))
    {
        let message = "probes send no data and always use the same stream name because `publish` is not \
                       set; the server may reject that name as already in use";
        let hint =
            format!("add `publish = \"probe\"`, and use `{STREAM_PLACEHOLDER}` in place of the stream name");
        value.report(Diagnostic::note(value.span.clone(), message).with_hint(hint));
    }
    Some(text.into())
}

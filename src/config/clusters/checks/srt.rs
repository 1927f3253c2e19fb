//! Parses the settings of `srt` checks.

use super::publish::parse_publish_name;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use steerdns_core::health::check::{MAX_STREAMID_LEN, STREAM_PLACEHOLDER, SrtCheck, SrtRejectPolicy};

/// Parses the keys specific to an SRT check. With `publish` or `passphrase_file`, a rejected connection fails
/// the check by default.
pub(super) fn parse_srt_check(table: &mut TableReader<'_>, diagnostics: &mut Vec<Diagnostic>) -> SrtCheck {
    let (raw_streamid, raw_publish) = (table.take("streamid"), table.take("publish"));
    let streamid =
        raw_streamid.as_ref().and_then(|value| parse_stream_id(value, raw_publish.is_some(), diagnostics));
    let (raw_rejected, passphrase) = (table.peek("rejected"), table.peek("passphrase_file"));
    if raw_streamid.is_none() && raw_publish.is_none() {
        if let Some(value) = &raw_rejected {
            let diagnostic =
                Diagnostic::error(value.key_span.clone(), "without a `streamid` nothing is rejected");
            diagnostics.push(
                diagnostic.with_hint("write the `streamid` that is asked for, or leave `rejected` out"),
            );
        }
        if let Some(value) = &passphrase {
            let diagnostic =
                Diagnostic::error(value.key_span.clone(), "without a stream no passphrase is tried");
            diagnostics
                .push(diagnostic.with_hint("write `publish` or `streamid`, or leave `passphrase_file` out"));
        }
    }
    let variants = [("succeeds", SrtRejectPolicy::Pass), ("fails", SrtRejectPolicy::Fail)];
    let mut rejected = table.take_enum("rejected", &variants, diagnostics);
    match raw_rejected {
        None if raw_publish.is_some() || passphrase.is_some() => rejected = SrtRejectPolicy::Fail,
        Some(value) if raw_publish.is_some() && value.as_str() == Some("succeeds") => {
            let diagnostic = Diagnostic::error(value.span, "a push that is rejected has failed");
            diagnostics.push(diagnostic.with_hint("leave `rejected` out"));
        }
        _ => {}
    }
    SrtCheck {
        streamid,
        on_reject: rejected,
        publish: raw_publish.and_then(|value| parse_publish_name(&value, diagnostics)),
    }
}

/// Parses an SRT health check's `streamid`. If the check publishes a test stream (`has_publish`), the ID must
/// contain `${STREAM}`, the placeholder for that stream's name.
fn parse_stream_id(
    value: &ConfigValue<'_>,
    has_publish: bool,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<String> {
    let text = value.parse_non_empty_string(diagnostics)?;
    if text.len() > MAX_STREAMID_LEN {
        diagnostics.push(value.invalid_value_error("at most 512 octets long"));
        return None;
    }
    if has_publish && !text.contains(STREAM_PLACEHOLDER) {
        let diagnostic = Diagnostic::error(
            value.span.clone(),
            "`streamid` has no place for the name of the probe's stream",
        );
        diagnostics.push(diagnostic.with_hint(format!("write `{STREAM_PLACEHOLDER}` where the name stands")));
    }
    if !has_publish
        && (text.contains("m=publish") || text.starts_with("publish:") || text.contains(STREAM_PLACEHOLDER))
    {
        let message = "without `publish`, all probes ask for one stream and send nothing: a server refuses a name that is in use";
        let hint = format!("write `publish = \"probe\"`, and `{STREAM_PLACEHOLDER}` where the name stands");
        diagnostics.push(Diagnostic::note(value.span.clone(), message).with_hint(hint));
    }
    Some(text.into())
}

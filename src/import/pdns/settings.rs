//! Parses pdns.conf and the files in its `include-dir`.

use std::path::Path;
use std::sync::Arc;

use crate::ledger::LedgerRules;
use crate::loader::{ImportFileLoader, resolve_relative_to};
use crate::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;

/// The settings of pdns.conf that need no equivalent.
const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/local-* /non-local-bind /reuseport /daemon /guardian /chroot /setuid /setgid /socket-dir /write-pid \
             /config-* /module-dir /load-modules /*-threads /tcp-fast-open /tcp-idle-timeout /max-tcp-* \
             /*queue-l* /*cache-* /security-poll-suffix /query-local-address",
            "listen addresses and process settings",
        ),
        (
            "/log* /query-logging /disable-syslog /carbon-* /webserver* /api-key /tcp-control-* /control-console",
            "logging and administration settings",
        ),
        ("/bind-check-interval /bind-ignore-broken-records /default-soa-content", "zone storage settings"),
        ("/resolver /expand-alias", "resolver settings"),
    ],
    unset_values: &["", "no", "off"],
};

/// Returns the final value of each setting, after the files in `include-dir`.
pub(super) fn load_settings(
    source: &Arc<SourceFile>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> SourceValue {
    let mut entries = Vec::new();
    apply_file(source, &mut entries);
    let include = entries.iter().find(|entry| entry.key == "include-dir").map(|entry| entry.value.clone());
    if let Some(include) = &include
        && let Some(directory) = include.as_str().filter(|directory| !directory.is_empty())
    {
        let directory = resolve_relative_to(Path::new(&*source.path), directory);
        let mut warn = |reason: String| {
            diagnostics.push(include.reject(reason, "the included settings are not imported"))
        };
        if !loader.is_directory(&directory) {
            warn(format!("cannot read directory `{}`", format_value(&directory.to_string_lossy())));
        }
        for name in loader.file_names(&directory).iter().filter(|name| name.ends_with(".conf")) {
            match loader.read_text(&directory.join(name)) {
                Ok(included) => apply_file(&included, &mut entries),
                Err(reason) => warn(reason),
            }
        }
    }
    let span = SourceSpan { source: source.clone(), range: 0..0 };
    let settings = SourceValue::new(span, SourceContent::Table(entries));
    loader.ledger.track(&settings, &LEDGER_RULES);
    settings
}

/// `key=value` replaces an earlier value, `key+=value` extends it, and `key` means `key=yes`. A trailing
/// backslash continues the line.
fn apply_file(source: &Arc<SourceFile>, entries: &mut Vec<SourceEntry>) {
    let mut joined = String::new();
    for (line, span) in zonefile::lines_with_spans(source) {
        if let Some(start) = line.strip_suffix('\\') {
            joined += start;
            continue;
        }
        let line = std::mem::take(&mut joined) + line;
        // A `#` inside a word, as in a password, does not start a comment.
        let comment = line
            .match_indices('#')
            .map(|(offset, _)| offset)
            .find(|offset| line[..*offset].chars().next_back().is_none_or(char::is_whitespace));
        let line = line[..comment.unwrap_or(line.len())].trim();
        if line.is_empty() {
            continue;
        }
        let (written_key, text) = line.split_once('=').unwrap_or((line, "yes"));
        let key = written_key.trim_end_matches('+').trim();
        let earlier = entries.iter().position(|entry| entry.key == key).map(|index| entries.remove(index));
        let earlier_text = earlier.as_ref().and_then(|entry| entry.value.peek_text());
        let text = match earlier_text.filter(|earlier| written_key.ends_with('+') && !earlier.is_empty()) {
            Some(earlier) => format!("{earlier},{}", text.trim()),
            None => text.trim().to_owned(),
        };
        let value = SourceValue::new(span.clone(), SourceContent::Scalar(text));
        entries.push(SourceEntry { key: key.into(), key_span: span, value });
    }
}

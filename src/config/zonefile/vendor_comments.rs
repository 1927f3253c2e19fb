//! Detects comments in which export tools record features that zone files cannot express, such as Route 53
//! routing. Nameservers ignore these comments.

use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};

/// For each kind of comment: its marker, a message about what is lost, and a hint.
const VENDOR_MARKERS: [(&str, &str, &str); 4] = [
    (
        "; AWS routing=",
        "Route 53 routing policies are ignored because cli53 exported them as comments; every client \
         receives all of these records",
        "run `steerdns import route53` to import this file with its routing policies",
    ),
    (" IN R53_ALIAS ", ALIAS_MESSAGE, ALIAS_HINT),
    (" IN AZURE_ALIAS ", ALIAS_MESSAGE, ALIAS_HINT),
    (" IN ALIAS ", ALIAS_MESSAGE, ALIAS_HINT),
];
const ALIAS_MESSAGE: &str = "alias record is not served because DNSControl exported it as a comment";
const ALIAS_HINT: &str = "run `steerdns import dnscontrol` to import this file with its aliases";

/// Reports only the first comment of each kind.
pub(super) fn lint_vendor_comments(source: &Arc<SourceFile>) -> impl Iterator<Item = Diagnostic> {
    VENDOR_MARKERS.into_iter().filter_map(|(marker, message, hint)| {
        let text = &source.text;
        let line_prefix = |offset: usize| &text[text[..offset].rfind('\n').map_or(0, |end| end + 1)..offset];
        // cli53 appends a comment to a record. DNSControl puts `;` directly before a record, whereas people
        // and importers leave a space.
        let is_exported = |before: &str| match before.strip_prefix(';') {
            Some(record) => !marker.starts_with(';') && !record.starts_with([' ', '\t', ';']),
            None => marker.starts_with(';') && !before.trim().is_empty(),
        };
        let (offset, _) = text.match_indices(marker).find(|(offset, _)| is_exported(line_prefix(*offset)))?;
        Some(
            Diagnostic::note(
                SourceSpan { source: source.clone(), range: offset..offset + marker.len() },
                message,
            )
            .with_hint(hint),
        )
    })
}

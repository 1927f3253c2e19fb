//! Comments in which tools export what a master file cannot say, such as the routing of Route 53. No nameserver reads them.

use std::sync::Arc;

use crate::files::issue::{At, Issue, Source};

/// What marks such a comment, what is lost, and the remedy.
const MARKS: [(&str, &str, &str); 4] = [
    (
        "; AWS routing=",
        "cli53 exported the routing of Route 53 as comments, which are not read: all clients get all of these records",
        "`steerdns import route53` reads this file with its routing",
    ),
    (" IN R53_ALIAS ", ALIAS, ALIAS_REMEDY),
    (" IN AZURE_ALIAS ", ALIAS, ALIAS_REMEDY),
    (" IN ALIAS ", ALIAS, ALIAS_REMEDY),
];
const ALIAS: &str = "an alias stands in a comment, as DNSControl exports it: no client gets it";
const ALIAS_REMEDY: &str = "`steerdns import dnscontrol` reads this file with its aliases";

/// A note at the first comment of each kind.
pub(super) fn notes(source: &Arc<Source>) -> impl Iterator<Item = Issue> {
    MARKS.into_iter().filter_map(|(mark, what, remedy)| {
        let text = &source.text;
        let line = |at: usize| &text[text[..at].rfind('\n').map_or(0, |end| end + 1)..at];
        // cli53 comments on a record. DNSControl writes `;` directly before one, where people and imports leave a blank.
        let is_exported = |before: &str| match before.strip_prefix(';') {
            Some(record) => !mark.starts_with(';') && !record.starts_with([' ', '\t', ';']),
            None => mark.starts_with(';') && !before.trim().is_empty(),
        };
        let (at, _) = text.match_indices(mark).find(|(at, _)| is_exported(line(*at)))?;
        Some(Issue::note(At { source: source.clone(), span: at..at + mark.len() }, what).remedy(remedy))
    })
}

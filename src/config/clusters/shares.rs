//! Parses `share` of a policy or rule: the percentage of clients for which each cluster ranks first.

use std::ops::Range;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::{ConfigValue, SpannedValue};
use crate::text::wording::format_value;
use steerdns_core::steering::slots::SHARE_BUCKETS;

/// The group name for a policy's clusters that have their own nodes, and that no other group names.
pub(crate) const OWN_GROUP: &str = "own";

/// A parsed `share` table.
#[derive(Clone, Debug)]
pub struct RawShare {
    pub span: SourceSpan,
    /// The name of each group (a cluster, a region or `own`), and its range among the 1000 client buckets.
    pub groups: Vec<(SpannedValue<Arc<str>>, Range<u16>)>,
}

/// Parses a table such as `share = { own = 90, cdn-a = 10 }`. The percentages must add up to 100.
pub(crate) fn parse_share(value: &ConfigValue<'_>) -> Option<RawShare> {
    let diagnostics = value.diagnostics();
    let start_index = diagnostics.len();
    let mut groups = Vec::new();
    let mut end = 0;

    for entry in value.parse_entries() {
        let Some(percent) = entry.parse_number() else { continue };
        let buckets = percent * 10.0;
        if (buckets - buckets.round()).abs() > 1e-6 {
            let diagnostic = entry.invalid_value_error("a multiple of 0.1");
            diagnostics.push(diagnostic.with_hint("clients are divided into 1000 buckets of 0.1% each"));
            continue;
        }

        // Each entry is at most 100. The total is checked below.
        let start = end;
        end = start + buckets.round() as u32;
        let name: Arc<str> = entry.key.into();
        groups.push((SpannedValue { value: name, span: entry.key_span.clone() }, start..end));
    }

    if diagnostics.len() > start_index {
        return None;
    }
    if end != u32::from(SHARE_BUCKETS) {
        let message = format!("shares must add up to 100%, but the total is {}%", f64::from(end) / 10.0);
        let hint = suggest_total(&groups);
        diagnostics.push(Diagnostic::error(value.span.clone(), message).with_hint(hint));
        return None;
    }

    let to_bucket = |offset: u32| u16::try_from(offset).unwrap_or(SHARE_BUCKETS);
    let groups =
        groups.into_iter().map(|(name, buckets)| (name, to_bucket(buckets.start)..to_bucket(buckets.end)));
    Some(RawShare { span: value.span.clone(), groups: groups.collect() })
}

/// Returns a hint for `groups` whose total is not 100%.
fn suggest_total(groups: &[(SpannedValue<Arc<str>>, Range<u32>)]) -> String {
    let Some(last) = groups.last() else { return "for example, `share = { own = 90, cdn-a = 10 }`".into() };
    let total = last.1.end;
    let full = u32::from(SHARE_BUCKETS);

    // Adjusting a canary or a CDN instead would send it more clients than intended.
    let own = groups.iter().find(|(name, _)| &*name.value == OWN_GROUP);
    if own.is_none() && total < full {
        let rest = f64::from(full - total) / 10.0;
        return format!(
            "add `own = {rest}` to send the remaining clients to the nearest of your other clusters"
        );
    }

    let (name, buckets) = own.unwrap_or(last);
    match full.checked_sub(total - (buckets.end - buckets.start)) {
        Some(rest) => format!(
            "set `{}` to {} so that the total is 100%",
            format_value(&name.value),
            f64::from(rest) / 10.0
        ),
        None => "each share is a percentage of all clients".into(),
    }
}

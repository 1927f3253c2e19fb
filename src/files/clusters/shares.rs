//! `share` of a policy or a rule: the percentage of clients that gets each cluster first.

use std::ops::Range;
use std::sync::Arc;

use crate::files::document::{Value, Written};
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::steering::slots::SHARE_BUCKETS;

/// The word for all clusters of a policy that have nodes of their own.
pub const OWN: &str = "own";

/// A share as it is written.
#[derive(Clone, Debug)]
pub struct WrittenShare {
    /// Where the share is written.
    pub at: At,
    /// The name of each group (a cluster, a region or `own`), and its range of the 1000 parts of all clients.
    pub groups: Vec<(Written<Arc<str>>, Range<u16>)>,
}

/// Reads `share = { own = 90, cdn-a = 10 }`.
pub fn share(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenShare> {
    let told = issues.len();
    let mut groups = Vec::new();
    let mut end = 0;
    for entry in value.entries(issues) {
        let Some(percent) = entry.number(issues) else { continue };
        let parts = percent * 10.0;
        if (parts - parts.round()).abs() > 1e-6 {
            let issue = entry.unfit("a multiple of 0.1");
            issues.push(issue.remedy("clients are divided into 1000 parts"));
            continue;
        }
        // At most 100 each; too many in all are reported below.
        let start = end;
        end = start + parts.round() as u32;
        let name: Arc<str> = entry.key.into();
        groups.push((Written { value: name, at: entry.key_at.clone() }, start..end));
    }
    if issues.len() > told {
        return None;
    }
    if end != u32::from(SHARE_BUCKETS) {
        let what = format!("the shares add up to {} %, not to 100", f64::from(end) / 10.0);
        let remedy = match groups.last() {
            None => "e.g. `share = { own = 90, cdn-a = 10 }`".to_owned(),
            Some((last, parts)) => {
                let others = f64::from(parts.start) / 10.0;
                match others <= 100.0 {
                    true => format!("`{}` gets the rest with {}", shown(&last.value), 100.0 - others),
                    false => "they are percentages of all clients".into(),
                }
            }
        };
        issues.push(Issue::error(value.at.clone(), what).remedy(remedy));
        return None;
    }
    let part = |at: u32| u16::try_from(at).unwrap_or(SHARE_BUCKETS);
    let groups = groups.into_iter().map(|(name, parts)| (name, part(parts.start)..part(parts.end)));
    Some(WrittenShare { at: value.at.clone(), groups: groups.collect() })
}

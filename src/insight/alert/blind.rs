//! Finds checks that this server cannot probe everywhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, one_line};
use crate::health::verdict::Verdict;
use crate::serving::snapshot::{Snapshot, TargetState};

/// A target that stays unknown for longer than this plus the interval of its check cannot be probed.
const UNKNOWN_MAX: Duration = Duration::from_secs(60);

/// Checks that have unknown targets, though there was enough time to probe them. A target that this server leaves to others of its fleet
/// counts only if these find nothing either.
pub(super) fn blind(snapshot: &Snapshot, now: Instant, unix: Duration) -> Vec<Condition> {
    let mut checks: BTreeMap<&Arc<str>, Blind<'_>> = BTreeMap::new();
    for held in snapshot.pools.iter().flat_map(|pools| &pools.targets) {
        let key = &held.target.spec.key;
        let blind =
            checks.entry(&key.check).or_insert(Blind { unknown: 0, all: 0, since: unix, first: None });
        blind.all += 1;
        let stood = now.saturating_duration_since(held.local_verdict.since);
        let is_unknown = match held.is_probed_by_peers {
            true => held.effective_verdict == Verdict::Unknown,
            false => held.local_verdict.verdict == Verdict::Unknown,
        };
        if is_unknown && stood >= held.target.spec.check.interval + UNKNOWN_MAX {
            blind.unknown += 1;
            blind.since = blind.since.min(unix.saturating_sub(stood));
            blind.first = blind.first.or(Some(held));
        }
    }
    let condition = |(check, blind): (&Arc<str>, Blind<'_>)| {
        let first = blind.first?;
        let key = &first.target.spec.key;
        let (unknown, all) = (blind.unknown, blind.all);
        let summary = format!(
            "check {check}: this server cannot probe {unknown} of {all} targets; the first is {}/{} at {}{}",
            key.cluster,
            key.node,
            first.target.spec.format_address(),
            first
                .local_verdict
                .current_cause()
                .map(|cause| format!(": {}", cause.message))
                .unwrap_or_default()
        );
        Some(Condition {
            identity: Identity { kind: Kind::CheckBlind, labels: vec![(Label::Check, Arc::clone(check))] },
            summary: one_line(&summary),
            since: blind.since,
            place: None,
            is_inhibited: false,
        })
    };
    checks.into_iter().filter_map(condition).collect()
}

/// The unknown targets of a check.
struct Blind<'s> {
    unknown: usize,
    all: usize,
    since: Duration,
    first: Option<&'s TargetState>,
}

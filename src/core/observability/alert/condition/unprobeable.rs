//! Detects health checks with targets that this server cannot probe, and canaries that it cannot reach.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::health::isolation_detector::CANARY_KEY;
use crate::health::verdict::Verdict;

/// A target is reported if its verdict stays unknown for this long plus its check interval.
const UNKNOWN_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The same for a target that has only local errors, which keeps its last verdict for much longer.
const LOCAL_ERRORS_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// Canaries belong to third parties, whose brief outages need no attention.
const CANARY_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Returns an alert condition for each health check with addresses that have had no probe result for too long.
/// Nodes that are drained or forced down do not count.
pub(super) fn unprobeable_check_conditions(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut checks: BTreeMap<&Arc<str>, UnknownTargets<'_>> = BTreeMap::new();
    for state in snapshot.pools.iter().flat_map(|pools| targets_not_withdrawn(pools)) {
        let key = &state.target.spec.key;
        let counts = checks.entry(&key.check).or_insert(UnknownTargets {
            unknown: 0,
            total: 0,
            since: unix_time,
            first: None,
        });
        counts.total += 1;
        let missing = find_local_errors(snapshot, state, now)
            .or_else(|| find_stale_lookup(snapshot, state, now))
            .or_else(|| find_missing_result(state, now));
        if let Some((age, cause)) = missing {
            counts.unknown += 1;
            counts.since = counts.since.min(unix_time.saturating_sub(age));
            counts.first = counts.first.or(Some((state, cause)));
        }
    }

    let condition = |(check, counts): (&Arc<str>, UnknownTargets<'_>)| {
        let (first, cause) = counts.first?;
        let key = &first.target.spec.key;
        let unknown = counts.unknown;
        let total = counts.total;
        let summary = format!(
            "this nameserver cannot run health check \"{check}\" on {unknown} of {total} targets, \
    including {}/{} at {}{}{}",
            key.cluster,
            key.node,
            first.target.spec.format_address(),
            cause.map(|cause| format!(": {cause}")).unwrap_or_default(),
            first.other_family_notice().map(|notice| format!("; this address {notice}")).unwrap_or_default()
        );
        Some(AlertCondition::new(
            AlertKey::with_label(AlertKind::CheckBlind, AlertLabel::Check, Arc::clone(check)),
            sanitize_line(&summary),
            counts.since,
        ))
    };
    checks.into_iter().filter_map(condition).collect()
}

pub(super) fn blocked_canaries_condition(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Option<AlertCondition> {
    let was_isolated =
        snapshot.last_isolation.as_ref().is_some_and(|last| now < last.end + CANARY_GRACE_PERIOD);
    if was_isolated || snapshot.isolated_since.is_some() {
        return None;
    }

    let canaries = snapshot.blocked_canaries.iter();
    let blocked: Vec<_> =
        canaries.filter(|canary| now >= canary.failing_since + CANARY_GRACE_PERIOD).collect();
    let first = blocked.iter().min_by_key(|canary| canary.failing_since)?;

    let addresses: Vec<String> = blocked.iter().map(|canary| canary.address.to_string()).collect();
    let summary = format!(
        "this nameserver reaches its nodes, but not {} of {} canaries, which isolation detection therefore \
         ignores: {}{}",
        blocked.len(),
        snapshot.plan.isolation.canaries.len(),
        addresses.join(", "),
        first.cause.as_ref().map(|cause| format!(" ({})", cause.message)).unwrap_or_default()
    );

    let identity = AlertKey::with_label(AlertKind::CheckBlind, AlertLabel::Check, CANARY_KEY.into());
    let since = unix_time.saturating_sub(now.saturating_duration_since(first.failing_since));
    Some(AlertCondition::new(identity, sanitize_line(&summary), since))
}

fn targets_not_withdrawn(pools: &ClusterPools) -> impl Iterator<Item = &TargetState> {
    pools.targets.iter().filter(move |state| {
        let active = pools.overrides.get(usize::from(state.target.node)).and_then(Option::as_ref);
        !active.is_some_and(|active| active.kind.is_withdrawal())
    })
}

/// Returns for how long probes have had only local errors, and the last one. An isolated server has another alert, so the
/// time of its isolation does not count.
fn find_local_errors<'s>(
    snapshot: &Snapshot,
    state: &'s TargetState,
    now: Instant,
) -> Option<(Duration, Option<&'s str>)> {
    if snapshot.isolated_since.is_some() || state.is_probed_by_peers || state.is_starting {
        return None;
    }

    let errors = state.local.uncovered_errors.as_ref()?;
    let isolated_for = match &snapshot.last_isolation {
        Some(last) => last.end.saturating_duration_since(last.start.max(errors.since)),
        None => Duration::ZERO,
    };

    let age = now.saturating_duration_since(errors.since + isolated_for);
    (age >= state.target.spec.check.interval + LOCAL_ERRORS_GRACE_PERIOD)
        .then_some((age, Some(&errors.cause.message)))
}

/// Returns for how long the target's hostname has not resolved, unless that makes its probes fail, and why.
fn find_stale_lookup<'s>(
    snapshot: &Snapshot,
    state: &'s TargetState,
    now: Instant,
) -> Option<(Duration, Option<&'s str>)> {
    let error = state.health.self_report.stale_lookup.as_ref()?;
    let age = now.saturating_duration_since(error.since);
    (snapshot.isolated_since.is_none() && age >= LOCAL_ERRORS_GRACE_PERIOD)
        .then_some((age, Some(&error.message)))
}

/// Returns for how long the health has been unknown, and why. An address that other nameservers probe counts only if
/// they have no result either.
fn find_missing_result(state: &TargetState, now: Instant) -> Option<(Duration, Option<&str>)> {
    let (since, cause) = state.local.missing_result()?;
    let (since, cause) = match state.is_probed_by_peers {
        true if state.follows_other_family() => (since, None),
        // The nameservers that probe a booting node do not vote on it.
        true if state.effective_verdict != Verdict::Unknown || state.is_starting => return None,
        true => (since.max(state.health.status.since), state.health.cause()),
        false => (since, cause),
    };

    let age = now.saturating_duration_since(since);
    (age >= state.target.spec.check.interval + UNKNOWN_GRACE_PERIOD)
        .then_some((age, cause.map(|cause| &*cause.message)))
}

struct UnknownTargets<'s> {
    unknown: usize,
    total: usize,
    since: Duration,
    first: Option<(&'s TargetState, Option<&'s str>)>,
}

//! Detects that this server's own network has failed, or may have failed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKind, sanitize_line};
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::health::isolation_detector::FAILURE_WINDOW;
use crate::health::quorum::VoteStatus;
use crate::health::verdict::Verdict;
use crate::topology::cluster::IpFamily;

/// `now` and `unix_time` must be the same moment.
pub(super) fn isolation_condition(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Option<AlertCondition> {
    let (summary, since) = match snapshot.isolated_since {
        Some(since) => (describe_isolation(snapshot), since),
        None => detect_ambiguous_outage(snapshot).or_else(|| detect_isolated_family(snapshot))?,
    };
    let since = unix_time.saturating_sub(now.saturating_duration_since(since));
    Some(AlertCondition::server_wide(AlertKind::VantageInDoubt, sanitize_line(&summary), since))
}

pub(crate) fn may_be_isolated(snapshot: &Snapshot) -> bool {
    snapshot.isolated_since.is_some()
        || detect_ambiguous_outage(snapshot).is_some()
        || detect_isolated_family(snapshot).is_some()
}

/// Returns whether there are addresses that this server cannot probe, and all of them follow the other family.
pub(super) fn is_covered_by_other_family(snapshot: &Snapshot) -> bool {
    let mut unprobeable = all_targets(snapshot).filter(|state| state.local.is_unprobeable()).peekable();
    unprobeable.peek().is_some() && unprobeable.all(|state| state.follows_other_family())
}

fn describe_isolation(snapshot: &Snapshot) -> String {
    let effect = if is_covered_by_other_family(snapshot) {
        "these addresses follow their nodes' results in the other address family"
    } else if all_targets(snapshot).any(|state| state.follows_other_family()) {
        "some addresses follow their nodes' results in the other address family, and the rest keep their last \
         known health status"
    } else {
        "DNS responses use the last known health status"
    };
    if let Some(reason) = &snapshot.connectivity_loss {
        return format!("{reason}; {effect}");
    }
    if snapshot.plan.isolation.canaries.is_empty() {
        return format!("this nameserver may be isolated from the network; {effect}");
    }

    let results = || all_targets(snapshot).filter_map(|state| state.local.is_failing());
    let failing = results().filter(|is_failing| *is_failing).count();
    let total = results().count();
    format!(
        "this nameserver may be isolated from the network: {failing} of {total} targets are failing, as are \
    most canaries; {effect}"
    )
}

/// Returns a summary and start time if no node is reachable, most failed at once, and no canary or other
/// nameserver shows whether the nodes or the local network failed. The failed nodes still count as down.
fn detect_ambiguous_outage(snapshot: &Snapshot) -> Option<(String, Instant)> {
    if !snapshot.plan.isolation.canaries.is_empty() || !snapshot.quorum.peers.is_empty() {
        return None;
    }

    let known = || all_targets(snapshot).filter(|state| state.health.status.verdict != Verdict::Unknown);
    let is_reachable = |state: &TargetState| match state.vote.status {
        VoteStatus::Down => false,
        VoteStatus::Up => state.health.status.verdict == Verdict::Up,
        // The target passes its checks and is held down, or is in a drill.
        VoteStatus::HeldDown | VoteStatus::Abstain => true,
    };
    if known().any(is_reachable) {
        return None;
    }

    let down = || known().filter(|state| state.vote.status == VoteStatus::Down);
    let last = down().map(|state| state.health.status.since).max()?;
    let failed_together = |state: &&TargetState| {
        let check = &state.target.spec.check;
        last.saturating_duration_since(state.health.status.since)
            <= FAILURE_WINDOW + check.interval * check.fall
    };
    let failed: Vec<&TargetState> = down().filter(failed_together).collect();

    let clusters = failed.iter().map(|state| state.target.spec.site_key()).collect::<BTreeSet<_>>().len();
    let total = known().map(|state| state.target.spec.site_key()).collect::<BTreeSet<_>>().len();
    // The last targets are still suspect when most are down, and some clusters may have been down already.
    if clusters < 2 || 2 * clusters <= total || 2 * failed.len() <= known().count() {
        return None;
    }

    let first = failed.iter().map(|state| state.health.status.since).min()?;
    let within_secs = last.saturating_duration_since(first).as_secs() + 1;
    let summary = format!(
        "all nodes are failing ({clusters} clusters failed within {within_secs}s); without canaries, this \
    nameserver cannot distinguish a local network fault from a global outage, such as one caused by a \
    bad release"
    );
    Some((summary, last))
}

/// Returns a summary and start time if no node responds over one address family, and the fault may be local.
fn detect_isolated_family(snapshot: &Snapshot) -> Option<(String, Instant)> {
    let family = IpFamily::ALL.into_iter().find(|family| snapshot.isolated[*family as usize])?;
    let targets = all_targets(snapshot).filter(|state| state.target.family() == family);
    let since = targets.filter_map(|state| state.local.down_since()).max()?;
    let name = family.name();
    let has_canaries =
        snapshot.plan.isolation.canaries.iter().any(|canary| IpFamily::from_address(canary.ip()) == family);
    let evidence = if has_canaries {
        "the canaries are also failing".into()
    } else {
        format!("add an {name} canary to check this nameserver's connectivity")
    };
    let summary = format!(
        "no node is reachable over {name}, so this nameserver may have lost {name} connectivity; {evidence}"
    );
    Some((summary, since))
}

/// Skips nodes from an inventory that are still booting, because their failures say nothing about the
/// network.
fn all_targets(snapshot: &Snapshot) -> impl Iterator<Item = &TargetState> {
    snapshot.pools.iter().flat_map(|pools| &pools.targets).filter(|state| !state.is_starting)
}

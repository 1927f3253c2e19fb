//! Finds out that this server's own network has failed, or may have.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::condition::{Condition, Kind, one_line};
use crate::health::isolation_detector::FAILURE_WINDOW;
use crate::health::quorum::VoteStatus;
use crate::health::verdict::Verdict;
use crate::places::cluster::IpFamily;
use crate::serving::snapshot::{Snapshot, TargetState};

/// The condition of a server that doubts its own network, or cannot tell whether its network or all nodes failed. `now`
/// and `unix` are the same moment.
pub(super) fn doubted(snapshot: &Snapshot, now: Instant, unix: Duration) -> Option<Condition> {
    let (summary, since) = match snapshot.isolated_since {
        Some(since) => (in_doubt(snapshot), since),
        None => undecided(snapshot).or_else(|| isolated_family(snapshot))?,
    };
    let since = unix.saturating_sub(now.saturating_duration_since(since));
    Some(Condition::of_server(Kind::VantageInDoubt, one_line(&summary), since))
}

/// The reason for a doubt, which freezes the verdicts.
fn in_doubt(snapshot: &Snapshot) -> String {
    let kept = "answers keep using the verdicts from before";
    if let Some(no_way) = &snapshot.connectivity_loss {
        return format!("{no_way}; {kept}");
    }
    let (mut failing, mut all) = (0, 0);
    for held in targets(snapshot) {
        failing += usize::from(matches!(held.local_verdict.verdict, Verdict::Down | Verdict::Suspect { .. }));
        all += usize::from(held.local_verdict.verdict != Verdict::Unknown);
    }
    format!(
        "this server doubts its own network: {failing} of {all} targets fail from here, and so do most canaries; {kept}"
    )
}

/// The summary, and since when, if this server reaches no node and most failed at once, while neither canaries nor
/// other nameservers could tell whether the nodes or its network failed. Verdicts count then.
fn undecided(snapshot: &Snapshot) -> Option<(String, Instant)> {
    if !snapshot.plan.isolation.canaries.is_empty() || !snapshot.quorum.peers.is_empty() {
        return None;
    }
    let known = || targets(snapshot).filter(|held| held.local_verdict.verdict != Verdict::Unknown);
    let is_reached = |held: &TargetState| match held.vote.status {
        VoteStatus::Down => false,
        VoteStatus::Up => held.local_verdict.verdict == Verdict::Up,
        // The target passes its checks and is held down, or is in a drill.
        VoteStatus::HeldDown | VoteStatus::Abstain => true,
    };
    if known().any(is_reached) {
        return None;
    }
    let down = || known().filter(|held| held.vote.status == VoteStatus::Down);
    let last = down().map(|held| held.local_verdict.since).max()?;
    let fell_with_it = |held: &&TargetState| {
        let check = &held.target.spec.check;
        last.saturating_duration_since(held.local_verdict.since)
            <= FAILURE_WINDOW + check.interval * check.fall
    };
    let fallen: Vec<&TargetState> = down().filter(fell_with_it).collect();
    let clusters = fallen.iter().map(|held| held.target.cluster).collect::<BTreeSet<_>>().len();
    let all = known().map(|held| held.target.cluster).collect::<BTreeSet<_>>().len();
    // The last targets are still suspect when most are down, and some clusters may have been down before.
    if clusters < 2 || 2 * clusters <= all || 2 * fallen.len() <= known().count() {
        return None;
    }
    let first = fallen.iter().map(|held| held.local_verdict.since).min()?;
    let within = last.saturating_duration_since(first).as_secs() + 1;
    let summary = format!(
        "this nameserver cannot reach anything, or something such as a release broke all nodes: those of {clusters} clusters \
         failed within {within} s, and there are no canaries to tell which"
    );
    Some((summary, last))
}

/// The summary, and since when, if nothing responds over an address family and the fault may be this server's.
fn isolated_family(snapshot: &Snapshot) -> Option<(String, Instant)> {
    let family = IpFamily::ALL.into_iter().find(|family| snapshot.isolated[*family as usize])?;
    let down = targets(snapshot)
        .filter(|state| state.target.family() == family && state.effective_verdict == Verdict::Down);
    let since = down.map(|state| state.local_verdict.since).max()?;
    let name = family.name();
    let has_canaries =
        snapshot.plan.isolation.canaries.iter().any(|canary| IpFamily::from_address(canary.ip()) == family);
    let evidence = if has_canaries {
        "the canaries fail too".into()
    } else {
        format!("add an {name} canary to find out")
    };
    let summary = format!(
        "no node responds over {name}: this nameserver may have lost its own {name} connectivity ({evidence})"
    );
    Some((summary, since))
}

fn targets(snapshot: &Snapshot) -> impl Iterator<Item = &TargetState> {
    snapshot.pools.iter().flat_map(|pools| &pools.targets)
}

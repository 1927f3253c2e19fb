//! Follows the targets from Snapshot to Snapshot, and tells each change of an [`Outage`].

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::entry::Outage;
use super::period::{BothClocks, whole_ms};
use crate::health::check::leaf_checks;
use crate::health::target::{ProbeSpec, TargetKey, carry_over_state};
use crate::health::verdict::{FailureTimeline, Verdict};
use crate::insight::alert::condition::one_line;
use crate::places::cluster::{ClusterId, OverrideKind};
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::choose::PoolStatus;

/// How long a death waits for the Snapshot that shows it. A verdict that changes no answer is published up to a second later.
const DEATH_KEPT: Duration = Duration::from_secs(10);

/// Pools whose dead nodes are answered, by cluster and kind of pool.
pub type AnsweredDead = BTreeSet<(ClusterId, u16)>;

/// The outages of all targets.
#[derive(Debug, Default)]
pub struct Outages {
    last: Option<Arc<Snapshot>>,
    answered_dead: AnsweredDead,
    /// For each cluster, a watch for each of its targets.
    clusters: Vec<Vec<Watch>>,
    promises: HashMap<Arc<str>, Duration>,
    deaths: HashMap<TargetKey, FailureTimeline>,
}

/// What the last Snapshots told of a target.
#[derive(Debug, Default)]
struct Watch {
    /// Whether clients could get the target's address.
    was_in: bool,
    /// When this server's own verdict began.
    own_since: Option<Instant>,
    /// When the target became suspect.
    doubted_ms: Option<u64>,
    outage: Option<Outage>,
}

impl Outages {
    /// Takes how the deaths of targets were detected, for the Snapshots that show them.
    pub fn hear(&mut self, deaths: Vec<(Arc<ProbeSpec>, FailureTimeline)>, now: Instant) {
        self.deaths.retain(|_, death| now.saturating_duration_since(death.detected_at) < DEATH_KEPT);
        self.deaths.extend(deaths.into_iter().map(|(aim, death)| (aim.key.clone(), death)));
    }

    /// The outages that began, changed or ended with a Snapshot. Looks only at clusters that changed.
    pub fn see(
        &mut self,
        snapshot: &Arc<Snapshot>,
        answered_dead: &AnsweredDead,
        at: BothClocks,
    ) -> Vec<Outage> {
        let last = self.last.replace(Arc::clone(snapshot));
        let is_same_plan = last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        let mut changed = if is_same_plan { Vec::new() } else { self.reload(last.as_deref(), snapshot, at) };
        let last = last.filter(|_| is_same_plan && self.answered_dead == *answered_dead);
        self.answered_dead.clone_from(answered_dead);
        for (number, (pools, watches)) in snapshot.pools.iter().zip(&mut self.clusters).enumerate() {
            if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.pools[number], pools)) {
                continue;
            }
            for (state, watch) in pools.targets.iter().zip(watches) {
                let sight = Sighting { snapshot, pools, state, answered_dead, at };
                changed.extend(watch.see(&sight, &mut self.deaths, &self.promises));
            }
        }
        changed
    }

    /// The outages that go on.
    pub fn open(&self) -> impl Iterator<Item = &Outage> {
        self.clusters.iter().flatten().filter_map(|watch| watch.outage.as_ref())
    }

    /// Gives the watches to the targets of a new Plan, renamed ones too. Returns the outages of targets that are gone.
    fn reload(&mut self, last: Option<&Snapshot>, snapshot: &Snapshot, at: BothClocks) -> Vec<Outage> {
        fn aims(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<ProbeSpec>> + Clone {
            snapshot.pools.iter().flat_map(|pools| &pools.targets).map(|state| &state.target.spec)
        }
        let mut old: Vec<Watch> = self.clusters.drain(..).flatten().collect();
        let numbered = last.into_iter().flat_map(aims).cloned().zip(0_usize..);
        let mut heirs = carry_over_state(numbered, aims(snapshot)).into_iter();
        for pools in &snapshot.pools {
            let heirs = heirs.by_ref().take(pools.targets.len());
            let watches = heirs.map(|heir| heir.map(|at| std::mem::take(&mut old[at])).unwrap_or_default());
            self.clusters.push(watches.collect());
        }
        self.promises = snapshot.plan.detection_deadlines();
        let gone = old.into_iter().filter_map(|watch| watch.outage).map(|mut outage| {
            outage.notes.push("ended by a reload that removed the node or changed its check".into());
            Outage { up_ms: Some(at.ms), ..outage }
        });
        gone.collect()
    }
}

impl Watch {
    /// The target's outage, if it began, changed or ended.
    fn see(
        &mut self,
        sight: &Sighting<'_>,
        deaths: &mut HashMap<TargetKey, FailureTimeline>,
        promises: &HashMap<Arc<str>, Duration>,
    ) -> Option<Outage> {
        let Sighting { state, at, .. } = *sight;
        let is_same_verdict =
            self.own_since.replace(state.local_verdict.since) == Some(state.local_verdict.since);
        if state.effective_verdict != Verdict::Down
            && (state.local_verdict.verdict != Verdict::Down || state.is_needed)
        {
            self.was_in = state.effective_verdict != Verdict::Unknown && !sight.is_taken_out();
            self.doubted_ms = match (state.local_verdict.verdict, state.effective_verdict) {
                (Verdict::Suspect { .. }, _) => Some(at.of(state.local_verdict.since)),
                (_, Verdict::Suspect { .. }) => self.doubted_ms.or(Some(at.ms)),
                _ => None,
            };
            return self.outage.take().map(|outage| Outage { up_ms: Some(at.ms), ..outage });
        }
        let before = self.outage.clone();
        let mut outage = self.outage.take().unwrap_or_else(|| self.begin(sight, is_same_verdict));
        let key = &state.target.spec.key;
        outage.promise_ms = outage.promise_ms.or(promises.get(&key.check).copied().map(whole_ms));
        if let Some(death) = deaths.remove(key).filter(|_| outage.out_ms.is_none()) {
            outage.alive_ms = death.last_success.map(|alive| at.of(alive));
            outage.failed_ms = Some(at.of(death.first_failure));
        }
        let has_left = outage.out_ms.is_some() || outage.was_out;
        let note = match sight.why_answered() {
            Some(why) if !has_left => Some(format!("stayed in the answers{why}")),
            // Otherwise the fleet has found the target up a moment before this server.
            Some(why) if state.effective_verdict == Verdict::Down => Some(format!("was answered again{why}")),
            Some(_) => None,
            None => {
                outage.out_ms = outage.out_ms.or((!has_left).then_some(at.ms));
                None
            }
        };
        outage.notes.extend(note.filter(|note| !outage.notes.contains(note)));
        self.outage = Some(outage);
        self.outage.clone().filter(|_| self.outage != before)
    }

    /// The outage of a target that is down now. `is_same_verdict`: this server's own verdict is that of the last Snapshot.
    fn begin(&mut self, sight: &Sighting<'_>, is_same_verdict: bool) -> Outage {
        let Sighting { state, at, .. } = *sight;
        let (aim, own) = (&state.target.spec, &state.local_verdict);
        let cause = own.current_cause().map(|cause| one_line(&cause.to_string()));
        let is_own = own.verdict == Verdict::Down;
        // The target answered in spite of its hold-down, and other nodes of its cluster are back now.
        let is_released = is_own && is_same_verdict;
        let note = match (is_released, state.hold_down_until) {
            (true, _) => Some("left the answers again once its cluster no longer needed it"),
            (false, Some(_)) => Some("held down after a relapse"),
            (false, None) => None,
        };
        Outage {
            cluster: aim.key.cluster.to_string(),
            node: aim.key.node.to_string(),
            address: aim.format_address(),
            check: aim.key.check.to_string(),
            cause: cause.unwrap_or_else(|| "down by the votes of the fleet".into()),
            failed_ms: self.doubted_ms.take().filter(|_| !own.is_partially_failing() && !is_released),
            // A verdict from before a restart keeps its age.
            down_ms: if is_own && !self.was_in && !is_released { at.of(own.since) } else { at.ms },
            was_out: !self.was_in,
            notes: note.into_iter().map(String::from).collect(),
            ..Outage::default()
        }
    }
}

/// A target in a Snapshot.
#[derive(Clone, Copy)]
struct Sighting<'s> {
    snapshot: &'s Snapshot,
    pools: &'s ClusterPools,
    state: &'s TargetState,
    answered_dead: &'s AnsweredDead,
    at: BothClocks,
}

impl Sighting<'_> {
    fn overridden(&self) -> Option<OverrideKind> {
        self.pools.overrides.get(usize::from(self.state.target.node))?.as_ref().map(|own| own.kind)
    }

    fn is_taken_out(&self) -> bool {
        matches!(self.overridden(), Some(OverrideKind::Drain | OverrideKind::Down))
    }

    /// Why answers that rest on the target's check have its address, although it is down, as the end of a sentence; `None`: none has it.
    fn why_answered(&self) -> Option<&'static str> {
        let (plan, target) = (&self.snapshot.plan, &self.state.target);
        let cluster = plan.inventory.cluster(target.cluster);
        let kinds = plan.pool_kinds.iter().zip(&self.pools.pools).zip(0..).filter(|((kind, _), _)| {
            let rests_on = |check| leaf_checks(&plan.checks, check).contains(&target.check);
            kind.family == target.family() && kind.effective_check(cluster).is_some_and(rests_on)
        });
        let (mut is_chosen, mut is_last_resort) = (false, false);
        for ((_, live), kind) in kinds {
            is_chosen |= !matches!(live.pool.status, PoolStatus::Down | PoolStatus::Withdrawn)
                && match &live.health {
                    // Several nodes may have this address, one for each dynamic name.
                    Some(health) => {
                        (health.state_for_all_members().working
                            | health.overrides.drained & health.check_results.up)
                            >> target.member
                            & 1
                            == 1
                    }
                    None => target.spec.named_host.is_some() || live.sets.contains(target.spec.key.address),
                };
            is_last_resort |= self.answered_dead.contains(&(target.cluster, kind)) && !self.is_taken_out();
        }
        Some(match (is_chosen, is_last_resort) {
            (false, false) => return None,
            (false, true) => ", since its clients had no other cluster",
            _ if self.overridden() == Some(OverrideKind::Up) => ", since an override held it up",
            _ if self.state.effective_verdict == Verdict::Down => ", since other checks decided",
            _ if self.snapshot.isolated_since.is_some() => " while the server doubted its own network",
            _ => " while the fleet did not agree",
        })
    }
}

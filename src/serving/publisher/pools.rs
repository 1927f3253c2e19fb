//! Computes the pools of one cluster at one instant from verdicts and overrides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::failback::by_hand;
use super::relief::Relief;
use crate::health::check::leaf_checks;
use crate::health::failback::{FailbackTracker, PoolName, PoolSufficiency};
use crate::health::overrides::{EffectiveOverride, OverrideStore};
use crate::health::quorum::ProbeAssignment;
use crate::health::state_table::{HealthTable, MemberVerdict};
use crate::health::target::{ProbeTarget, TargetId};
use crate::health::verdict::Verdict;
use crate::places::cluster::{Cluster, ClusterId, FAMILY_ADDRESSES_MAX, IpFamily, OverrideMasks};
use crate::serving::plan::{Plan, PoolKind};
use crate::serving::snapshot::{ClusterPools, LivePool, TargetState};
use crate::steering::address_sets::SlotAddressSets;
use crate::steering::choose::{PoolAvailability, PoolStatus};
use crate::steering::pool::{MemberMasks, PoolHealth};
use crate::steering::slow_start::SlowStart;

/// The inputs for pools.
pub(super) struct World<'w> {
    pub(super) plan: &'w Plan,
    pub(super) board: &'w HealthTable,
    pub(super) overrides: &'w OverrideStore,
    pub(super) failbacks: &'w FailbackTracker,
    /// Which targets this nameserver probes.
    pub(super) shares: &'w ProbeAssignment,
    /// What other clusters can take.
    pub(super) relief: Relief<'w>,
    /// The vantage region whose clients the pools are for; `None`: for the clients of all regions that find the same
    /// nodes up as most do.
    pub(super) region: Option<u8>,
    pub(super) now: Instant,
}

/// The pools of a cluster, and what follows from making them.
pub(super) struct Made {
    pub(super) pools: ClusterPools,
    /// When the next step of a slow start changes the pools; `None` without a slow start.
    pub(super) step: Option<Instant>,
    /// The strengths of the pools with manual failback.
    pub(super) strengths: Vec<(PoolName, PoolSufficiency)>,
}

/// Makes the pools of a cluster.
pub(super) fn pools_of(world: &World<'_>, id: ClusterId, targets: impl Iterator<Item = TargetId>) -> Made {
    let World { plan, board, overrides, now, .. } = *world;
    let cluster = plan.inventory.cluster(id);
    let effective: Vec<Option<EffectiveOverride>> =
        cluster.nodes.iter().map(|node| overrides.effective_override(cluster, node)).collect();
    let members = IpFamily::ALL.map(|family| Members::of(cluster, family, &effective));
    let (mut next, mut strengths) = (None, Vec::new());
    let pools = plan.kinds.iter().enumerate().map(|(number, kind)| {
        let members = &members[kind.family as usize];
        let (pool, step, strength) = pool_of(world, id, number, kind, members);
        next = [next, step].into_iter().flatten().min();
        strengths.extend(strength);
        pool
    });
    let pools: Vec<LivePool> = pools.collect();
    let states = targets.map(|id| {
        let (target, known) = (board.target(id), board.status(id));
        let (relapses, held_until) = known.tracker.flap_state();
        let judged = board.target_verdict(id);
        // A node in hold-down that answers because its cluster needs it is not shown as down.
        let is_needed = judged.verdict == Verdict::Down
            && judged.without_hold_down != Verdict::Down
            && is_answered(plan, cluster, &pools, target);
        TargetState {
            target: target.clone(),
            own: known.tracker.dated_verdict(),
            standing: if is_needed { judged.without_hold_down } else { judged.verdict },
            is_needed,
            vote: board.local_vote(id),
            is_left: !world.shares.should_probe(&target.spec.key),
            relapses,
            held_until: held_until.filter(|until| *until > now),
            certificate: board.certificate(id),
            says: board.self_report(id).clone(),
        }
    });
    let targets = states.collect();
    Made { pools: ClusterPools { pools, targets, overrides: effective }, step: next, strengths }
}

/// Whether a target's node is in any answer for which the target's check decides.
fn is_answered(plan: &Plan, cluster: &Cluster, pools: &[LivePool], target: &ProbeTarget) -> bool {
    plan.kinds.iter().zip(pools).any(|(kind, live)| {
        kind.family == target.family()
            && live.slots.get(usize::from(target.node)).is_some_and(|slots| *slots > 0)
            && kind
                .check_in(cluster)
                .is_some_and(|check| leaf_checks(&plan.checks, check).contains(&target.check))
    })
}

/// The members of a cluster's pools of one family, with their overrides.
struct Members {
    /// The index in the cluster of each member's node.
    nodes: Vec<u16>,
    overrides: OverrideMasks,
}

impl Members {
    fn of(cluster: &Cluster, family: IpFamily, overrides: &[Option<EffectiveOverride>]) -> Members {
        let mut members = Members { nodes: Vec::new(), overrides: OverrideMasks::default() };
        for ((node, own), at) in cluster.nodes.iter().zip(overrides).zip(0u16..) {
            for _ in node.addresses.iter().filter(|address| IpFamily::from_address(address.ip) == family) {
                if members.nodes.len() == FAMILY_ADDRESSES_MAX {
                    return members;
                }
                members.overrides.push(own.as_ref().map(|own| own.kind));
                members.nodes.push(at);
            }
        }
        members
    }
}

fn pool_of(
    world: &World<'_>,
    id: ClusterId,
    number: usize,
    kind: &PoolKind,
    members: &Members,
) -> (LivePool, Option<Instant>, Option<(PoolName, PoolSufficiency)>) {
    let World { plan, board, failbacks, region, now, .. } = *world;
    let cluster = plan.inventory.cluster(id);
    let deal = &plan.deals[usize::from(id.0)][kind.family as usize];
    // What slots answer when all nodes are down, where overrides at run time make it differ from the files.
    let resort = (members.overrides.eligible_members() != deal.overrides.eligible_members()).then(|| {
        let table = deal.dealt.build_slot_table(kind.answers, |_| members.overrides.eligible_members());
        Arc::new(SlotAddressSets::new(&table, &deal.addresses, |_| None))
    });
    let of_files = || plan.serve_all[usize::from(id.0)][number].clone();
    let Some(check) = kind.check_in(cluster) else {
        let pool = PoolAvailability { open_slots: 0, status: PoolStatus::Withdrawn };
        let slots = vec![0; cluster.nodes.len()].into();
        let (held_back, is_mostly_failing, is_forced_up) = (None, false, false);
        return (
            LivePool {
                pool,
                sets: of_files(),
                resort,
                slots,
                held_back,
                is_mostly_failing,
                is_forced_up,
                health: None,
            },
            None,
            None,
        );
    };
    let judged = board.pool_verdicts(&plan.checks, id, check, kind.family);
    let (checked, overrides) = (member_masks(&judged, region), members.overrides);
    let name = by_hand(plan, cluster, kind);
    let back = name.as_ref().and_then(|name| failbacks.cleared_at(name));
    let may_start = (checked.up | checked.held_down) & overrides.eligible_members() & !overrides.forced_up;
    let (slow_starts, next_step) = slow_starts(&judged, may_start, cluster.slow_start, back, now);
    let suspects = with_bits(&judged).filter_map(|(judged, bit)| match judged.without_hold_down {
        Verdict::Suspect { until } if overrides.forced_up & bit == 0 => Some((bit, until)),
        _ => None,
    });
    let health = PoolHealth {
        nodes: members.nodes.clone(),
        check_results: checked,
        overrides,
        slow_starts,
        suspects: suspects.collect(),
        min_nodes: cluster.min_nodes,
        failed_at: name.as_ref().and_then(|name| failbacks.failed_at(name)),
    };
    let mut state = health.state_for_all_members();
    if state.is_mostly_failing && world.relief.is_there(id, number) {
        state.close();
    }
    let strength = name.map(|name| (name, strength(&health, state.working)));
    let table = deal.dealt.build_slot_table(kind.answers, |slot| health.eligible_members(&state, slot));
    let pool = LivePool {
        pool: state.availability,
        sets: SlotAddressSets::new(&table, &deal.addresses, |member| {
            health.earliest_verdict_due(1 << member)
        }),
        resort,
        slots: LivePool::slots_of(cluster, kind.family, |member| health.slot_count(&state, member)),
        held_back: state.awaiting_failback,
        is_mostly_failing: state.is_mostly_failing,
        is_forced_up: state.is_forced_up,
        health: cluster.writer.is_some().then(|| Arc::new(health)),
    };
    (pool, next_step, strength)
}

/// Whether a pool whose `working` members count as up has failed, for manual failback.
fn strength(health: &PoolHealth, working: u128) -> PoolSufficiency {
    let (admitted, checked) = (health.overrides.eligible_members(), &health.check_results);
    let is_enough = |set: u128| health.count_nodes(set) >= usize::from(health.min_nodes).max(1);
    match working | checked.drilled & admitted {
        works if is_enough(works) => PoolSufficiency::Enough,
        _ if !is_enough(admitted) => PoolSufficiency::Withdrawn,
        works if is_enough(works | checked.unknown & admitted) => PoolSufficiency::Unknown,
        _ => PoolSufficiency::TooFew,
    }
}

/// The verdict on each member of a pool, with the member's bit.
fn with_bits(judged: &[MemberVerdict]) -> impl Iterator<Item = (&MemberVerdict, u128)> {
    judged.iter().zip((0..FAMILY_ADDRESSES_MAX).map(|member| 1 << member))
}

/// The verdicts on a pool's members, as the clients of a region get them.
fn member_masks(judged: &[MemberVerdict], region: Option<u8>) -> MemberMasks {
    let mut masks = MemberMasks::default();
    for (judged, bit) in with_bits(judged) {
        masks.draining |= if judged.is_draining { bit } else { 0 };
        masks.drilled |= if judged.is_drilled { bit } else { 0 };
        if region.is_some_and(|region| judged.dissenting_regions >> region & 1 == 1) {
            let seen = if judged.without_hold_down == Verdict::Down {
                &mut masks.regionally_up
            } else {
                &mut masks.regionally_down
            };
            *seen |= bit;
            continue;
        }
        match judged.verdict {
            Verdict::Up | Verdict::Suspect { .. } => masks.up |= bit,
            Verdict::Unknown => masks.unknown |= bit,
            Verdict::Down if matches!(judged.without_hold_down, Verdict::Up | Verdict::Suspect { .. }) => {
                masks.held_down |= bit;
                masks.mostly_failing |= if judged.is_mostly_failing { bit } else { 0 };
            }
            Verdict::Down => {}
        }
    }
    masks
}

/// The [slow starts](PoolHealth::slow_starts) of the members in `up`, and when the next one regains a slot. `back`: when an operator let
/// the clients of all of them back.
fn slow_starts(
    judged: &[MemberVerdict],
    up: u128,
    length: Duration,
    back: Option<Instant>,
    now: Instant,
) -> (Vec<(u128, u8)>, Option<Instant>) {
    let (mut under_way, mut first) = (Vec::new(), None);
    for (judged, bit) in with_bits(judged).filter(|(_, bit)| !length.is_zero() && up & bit != 0) {
        let Some(since) = judged.recovered_at.max(back) else { continue };
        let ramp = SlowStart { started_at: since, duration: length };
        if let Some(next) = ramp.next_step_at(now) {
            under_way.push((bit, ramp.slots_at(now)));
            first = Some(first.map_or(next, |first: Instant| first.min(next)));
        }
    }
    (under_way, first)
}

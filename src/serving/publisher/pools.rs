//! Computes the pools of one cluster at one instant from verdicts and overrides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::failback::by_hand;
use super::relief::Relief;
use crate::health::board::{Board, MemberVerdict};
use crate::health::check::probing;
use crate::health::council::Shares;
use crate::health::failback::{Failbacks, PoolName, Strength};
use crate::health::overrides::{EffectiveOverride, LiveOverrides};
use crate::health::target::{Target, TargetId};
use crate::health::verdict::Verdict;
use crate::places::cluster::{Cluster, ClusterId, FAMILY_ADDRESSES_MAX, Family, OverrideMasks};
use crate::serving::plan::{Plan, PoolKind};
use crate::serving::snapshot::{ClusterPools, LivePool, TargetState};
use crate::steering::choose::{Pool, Standing};
use crate::steering::grades::Grades;
use crate::steering::ramp::{Ramp, SLOTS_FIRST};
use crate::steering::sets::SlotSets;
use crate::steering::slots::SLOTS;

/// The inputs for pools.
pub(super) struct World<'w> {
    pub(super) plan: &'w Plan,
    pub(super) board: &'w Board,
    pub(super) overrides: &'w LiveOverrides,
    pub(super) failbacks: &'w Failbacks,
    /// Which targets this nameserver probes.
    pub(super) shares: &'w Shares,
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
    pub(super) strengths: Vec<(PoolName, Strength)>,
}

/// Makes the pools of a cluster.
pub(super) fn pools_of(world: &World<'_>, id: ClusterId, targets: impl Iterator<Item = TargetId>) -> Made {
    let World { plan, board, overrides, now, .. } = *world;
    let cluster = plan.inventory.cluster(id);
    let effective: Vec<Option<EffectiveOverride>> =
        cluster.nodes.iter().map(|node| overrides.effective(cluster, node)).collect();
    let members = Family::ALL.map(|family| Members::of(cluster, family, &effective));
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
        let (target, known) = (board.target(id), board.known(id));
        let (relapses, held_until) = known.tracker.relapses();
        let judged = board.judged_alone(id);
        // A node in hold-down that answers because its cluster needs it is not shown as down.
        let is_needed = judged.verdict == Verdict::Down
            && judged.unheld != Verdict::Down
            && is_answered(plan, cluster, &pools, target);
        TargetState {
            target: target.clone(),
            own: known.tracker.dated(),
            standing: if is_needed { judged.unheld } else { judged.verdict },
            is_needed,
            vote: board.vote(id),
            is_left: !world.shares.probes(&target.aim.key),
            relapses,
            held_until: held_until.filter(|until| *until > now),
            certificate: board.certificate(id),
            says: board.reported(id).clone(),
        }
    });
    let targets = states.collect();
    Made { pools: ClusterPools { pools, targets, overrides: effective }, step: next, strengths }
}

/// Whether a target's node is in any answer for which the target's check decides.
fn is_answered(plan: &Plan, cluster: &Cluster, pools: &[LivePool], target: &Target) -> bool {
    plan.kinds.iter().zip(pools).any(|(kind, live)| {
        kind.family == target.family()
            && live.slots.get(usize::from(target.node)).is_some_and(|slots| *slots > 0)
            && kind
                .check_in(cluster)
                .is_some_and(|check| probing(&plan.checks, check).contains(&target.check))
    })
}

/// The members of a cluster's pools of one family, with their overrides.
struct Members {
    /// The index in the cluster of each member's node.
    nodes: Vec<u16>,
    overrides: OverrideMasks,
}

impl Members {
    fn of(cluster: &Cluster, family: Family, overrides: &[Option<EffectiveOverride>]) -> Members {
        let mut members = Members { nodes: Vec::new(), overrides: OverrideMasks::default() };
        for ((node, own), at) in cluster.nodes.iter().zip(overrides).zip(0u16..) {
            for _ in node.addresses.iter().filter(|address| Family::of(address.ip) == family) {
                if members.nodes.len() == FAMILY_ADDRESSES_MAX {
                    return members;
                }
                members.overrides.push(own.as_ref().map(|own| own.kind));
                members.nodes.push(at);
            }
        }
        members
    }

    /// How many nodes have a member in `set`.
    fn count(&self, set: u128) -> usize {
        let bit = |at: usize| set >> at & 1 == 1;
        // The addresses of a node are consecutive.
        let mut nodes: Vec<u16> =
            self.nodes.iter().enumerate().filter(|(at, _)| bit(*at)).map(|(_, node)| *node).collect();
        nodes.dedup();
        nodes.len()
    }
}

fn pool_of(
    world: &World<'_>,
    id: ClusterId,
    number: usize,
    kind: &PoolKind,
    members: &Members,
) -> (LivePool, Option<Instant>, Option<(PoolName, Strength)>) {
    let World { plan, board, failbacks, region, now, .. } = *world;
    let cluster = plan.inventory.cluster(id);
    let deal = &plan.deals[usize::from(id.0)][kind.family as usize];
    // What slots answer when all nodes are down, where overrides at run time make it differ from the files.
    let resort = (members.overrides.admitted() != deal.overrides.admitted()).then(|| {
        let table = deal.dealt.table(kind.answers, |_| members.overrides.admitted());
        Arc::new(SlotSets::new(&table, &deal.addresses, |_| None))
    });
    let of_files = || plan.serve_all[usize::from(id.0)][number].clone();
    let Some(check) = kind.check_in(cluster) else {
        let pool = Pool { open: 0, standing: Standing::Withdrawn };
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
                grades: None,
            },
            None,
            None,
        );
    };
    let judged = board.judged(&plan.checks, id, check, kind.family);
    let masks = Masks::of(&judged, region);
    let steady = (masks.up | members.overrides.forced) & members.overrides.admitted();
    let unknown = masks.unknown & members.overrides.admitted();
    // Nodes that report themselves as draining get new clients only where the cluster has no others.
    let willing = |up: u128| up & !(masks.draining & !members.overrides.forced);
    // Hold-down yields to capacity: where fewer than half of the cluster's nodes, or than `min_nodes`, would be left,
    // those in hold-down answer too.
    let needed = members.count(members.overrides.admitted()).div_ceil(2).max(usize::from(cluster.min_nodes));
    let all_up = match members.count(willing(steady)) < needed {
        true => steady | masks.held & members.overrides.admitted(),
        false => steady,
    };
    let willing = willing(all_up);
    let up = if willing == 0 { all_up } else { willing };
    let drained =
        (masks.up | masks.held) & members.overrides.drained | masks.away & members.overrides.admitted();
    let near = masks.near & members.overrides.admitted();
    let standing = match (members.overrides.admitted(), up, unknown) {
        (_, 0, _) if near != 0 => Standing::Short,
        (_, 0, 0) if drained != 0 => Standing::Drained,
        (0, _, _) => Standing::Withdrawn,
        (_, 0, 0) => Standing::Dead,
        (_, 0, _) => Standing::Unknown,
        _ if members.count(willing) < usize::from(cluster.min_nodes).max(1) => Standing::Short,
        _ => Standing::Up,
    };
    let name = by_hand(plan, cluster, kind);
    let least = usize::from(cluster.min_nodes).max(1);
    let strength = match all_up | masks.drilled & members.overrides.admitted() {
        works if members.count(works) >= least => Strength::Enough,
        _ if members.count(members.overrides.admitted()) < least => Strength::Withdrawn,
        works if members.count(works | unknown) >= least => Strength::Unknown,
        _ => Strength::TooFew,
    };
    // Nodes that an operator holds up get their clients at once.
    let is_by_probes = standing == Standing::Up && up & members.overrides.forced == 0;
    let held_back = name.as_ref().and_then(|name| failbacks.failed(name)).filter(|_| is_by_probes);
    let back = name.as_ref().and_then(|name| failbacks.back(name));
    let ramps = Ramps::of(&judged, up & !members.overrides.forced, cluster.ramp, back, now);
    // Nodes in a slow start do not count in slots that they have not regained. Where too few others are left, the slot stays
    // closed.
    let is_enough = |slot: &u8| members.count(ramps.members(up, *slot)) >= usize::from(cluster.min_nodes);
    let enough = match ramps.under_way.is_empty() || cluster.min_nodes <= 1 {
        true => u64::MAX,
        false => (0..SLOTS).filter(is_enough).fold(0, |enough, slot| enough | 1 << slot),
    };
    let is_mostly_failing = willing != 0 && willing & !(masks.failing & !members.overrides.forced) == 0;
    let is_forced_up = up != 0 && up & (masks.up | masks.held) == 0;
    let is_relieved = is_mostly_failing && world.relief.is_there(id, number);
    let is_shut = held_back.is_some() || is_relieved;
    let open = if standing == Standing::Up && !is_shut { ramps.open(up) & enough } else { 0 };
    let chosen = |slot| match standing {
        Standing::Unknown => unknown,
        Standing::Drained => drained,
        Standing::Short if up == 0 => near,
        _ => ramps.members(up, slot),
    };
    let doubt = |member: usize| match judged.get(member)?.unheld {
        Verdict::Suspect { until } if members.overrides.forced >> member & 1 == 0 => Some(until),
        _ => None,
    };
    let table = deal.dealt.table(kind.answers, chosen);
    let sets = SlotSets::new(&table, &deal.addresses, doubt);
    let grades = cluster.writer.as_ref().map(|_| {
        let (admitted, all) = (members.overrides.admitted(), 0..deal.addresses.len());
        Box::new(Grades {
            admitted,
            up: willing,
            short: all_up | near | masks.held & admitted,
            unknown,
            drained,
            min_nodes: cluster.min_nodes,
            open: all.clone().map(|member| if is_shut { 0 } else { ramps.open(1 << member) }).collect(),
            decided: all.map(doubt).collect(),
        })
    });
    let willing = if is_shut { 0 } else { willing };
    let slots = LivePool::slots_of(cluster, kind.family, |member| ramps.slots(willing, member));
    let pool = LivePool {
        pool: Pool { open, standing },
        sets,
        resort,
        slots,
        held_back,
        is_mostly_failing,
        is_forced_up,
        grades,
    };
    (pool, ramps.next, name.map(|name| (name, strength)))
}

/// The verdicts of a pool's members, as masks: bit n is member n.
struct Masks {
    /// Up or suspect.
    up: u128,
    /// Down only because of hold-down after repeated failures, or because they fail partly.
    held: u128,
    /// The members of `held` that fail most of their probes.
    failing: u128,
    unknown: u128,
    /// Nodes that report themselves as draining.
    draining: u128,
    /// Down because of a drill.
    drilled: u128,
    /// Up, but not for the region in question: its clients get these members only if no other is up.
    away: u128,
    /// Down, but not for the region in question: its clients get these members before those in `away`.
    near: u128,
}

impl Masks {
    fn of(judged: &[MemberVerdict], region: Option<u8>) -> Masks {
        let mut masks =
            Masks { up: 0, held: 0, failing: 0, unknown: 0, draining: 0, drilled: 0, away: 0, near: 0 };
        for (judged, member) in judged.iter().zip(0u32..) {
            let bit = 1u128.checked_shl(member).unwrap_or(0);
            masks.draining |= if judged.drains { bit } else { 0 };
            masks.drilled |= if judged.is_drilled { bit } else { 0 };
            if region.is_some_and(|region| judged.apart >> region & 1 == 1) {
                let seen = if judged.unheld == Verdict::Down { &mut masks.near } else { &mut masks.away };
                *seen |= bit;
                continue;
            }
            match judged.verdict {
                Verdict::Up | Verdict::Suspect { .. } => masks.up |= bit,
                Verdict::Unknown => masks.unknown |= bit,
                Verdict::Down if matches!(judged.unheld, Verdict::Up | Verdict::Suspect { .. }) => {
                    masks.held |= bit;
                    masks.failing |= if judged.mostly_fails { bit } else { 0 };
                }
                Verdict::Down => {}
            }
        }
        masks
    }
}

/// The slow starts that are under way among a pool's members.
struct Ramps {
    /// Members as single-bit masks, with the number of slots that each has regained.
    under_way: Vec<(u128, u8)>,
    /// When the next member regains a slot.
    next: Option<Instant>,
}

impl Ramps {
    /// The slow starts of the members in `up`. `back`: when an operator let the clients of all of them back.
    fn of(
        judged: &[MemberVerdict],
        up: u128,
        length: Duration,
        back: Option<Instant>,
        now: Instant,
    ) -> Ramps {
        let mut ramps = Ramps { under_way: Vec::new(), next: None };
        if length.is_zero() {
            return ramps;
        }
        for (judged, member) in judged.iter().zip(0u32..) {
            let bit = 1u128.checked_shl(member).unwrap_or(0);
            let Some(since) = judged.returned.max(back).filter(|_| up & bit != 0) else { continue };
            let ramp = Ramp { since, length };
            if let Some(next) = ramp.next(now) {
                ramps.under_way.push((bit, ramp.slots(now)));
                ramps.next = Some(ramps.next.map_or(next, |first| first.min(next)));
            }
        }
        ramps
    }

    /// In how many of the 64 slots a member answers.
    fn slots(&self, up: u128, member: usize) -> u8 {
        let bit = up & (1 << member);
        let under_way = self.under_way.iter().find(|(started, _)| *started == bit);
        if bit == 0 { 0 } else { under_way.map_or(SLOTS, |(_, slots)| *slots) }
    }

    /// The members of `up` that answer in a slot; all of them where there would be none.
    fn members(&self, up: u128, slot: u8) -> u128 {
        let closed = |(bit, slots): &(u128, u8)| if Ramp::holds(slot, *slots) { 0 } else { *bit };
        match up & !self.under_way.iter().map(closed).fold(0, |all, bit| all | bit) {
            0 => up,
            some => some,
        }
    }

    /// The slots that are open: those in which a member answers that has regained them, or has no slow start.
    fn open(&self, up: u128) -> u64 {
        let under_way = self.under_way.iter().fold(0, |all, (bit, _)| all | bit);
        if up & !under_way != 0 {
            return u64::MAX;
        }
        let own = self.under_way.iter().filter(|(bit, _)| up & bit != 0);
        let most = own.map(|(_, slots)| *slots).max().unwrap_or(SLOTS_FIRST);
        (0..SLOTS).filter(|slot| Ramp::holds(*slot, most)).fold(0, |open, slot| open | 1 << slot)
    }
}

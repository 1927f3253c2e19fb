//! Divides the clients of closed clusters among the nearest spare capacity.
//!
//! A cluster's demand is attributed to its lists by address space and to its pools by configuration, but its audience may
//! be in any one list of any one pool. So each list is divided as if it had all of that demand, and any mix of lists then
//! fits, in whichever order the pools close. Clusters that close in the same step share the spare capacity that both need,
//! and do not affect each other elsewhere.
//!
//! A CNAME sends all clients of a resolver to one cluster. So while a CDN can take the rest, a neighbor that cannot take everyone
//! keeps spare capacity for one large resolver. It [fills later](super::move_back), with new connections.
//!
//! The [auction](super::auction) places the slots that do not fit, and those whose demand no report has confirmed.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_view::ClusterView;
use super::input::BalanceInput;
use super::relief::Headroom;
use super::settings::{BalanceConfig, PRICE_MAX_MS};
use super::slot_state::count_fitting_slots;
use super::working_state::{MoveConstraint, SlotGroup, StepState};

/// The part of a cluster's clients that may be behind one resolver.
const LARGE_RESOLVER_SHARE: f64 = 0.25;

/// The clients that must leave one cluster.
#[derive(Default)]
struct Failover {
    /// With their indexes in the [`StepState`].
    groups: Vec<(u32, SlotGroup)>,
    /// Without those of minor services.
    pool_kinds: BTreeSet<usize>,
    /// The slots of all groups, as a bit mask.
    slots: u64,
    /// Their demand if these pools have the cluster's whole audience.
    demand: f64,
}

/// A cluster's pools, without those of minor services, and those that closed more than a `hold` ago. Reports
/// have shown where their clients are.
#[derive(Clone, Default)]
struct HomePools {
    /// By pool kind, the estimated demand of the cluster's home clients.
    demands: BTreeMap<usize, f64>,
    /// The kinds whose clients left in an earlier step.
    closed_kinds: BTreeSet<usize>,
}

impl HomePools {
    fn demand_of(&self, kinds: &BTreeSet<usize>) -> f64 {
        kinds.iter().filter_map(|kind| self.demands.get(kind)).sum()
    }

    fn total_demand(&self) -> f64 {
        self.demands.values().sum()
    }

    fn open_fraction(&self) -> f64 {
        let closed = self.demand_of(&self.closed_kinds);
        if closed > 0.0 { 1.0 - closed / self.total_demand() } else { 1.0 }
    }

    /// Returns the factor from the demand of the pools of `kinds` to that of all pools.
    fn scale_to_whole(&self, kinds: &BTreeSet<usize>) -> f64 {
        let part = self.demand_of(kinds);
        if part > 0.0 { self.total_demand() / part } else { 1.0 }
    }
}

pub(super) fn divide_failover(input: &BalanceInput<'_>, config: &BalanceConfig, state: &mut StepState) {
    if state.groups.iter().all(|group| group.constraint != MoveConstraint::Forced) {
        return;
    }

    let homes = collect_home_pools(input, state);
    let failovers = collect_failovers(input, state, &homes);

    let loads = compute_other_loads(input, state, &failovers, &homes);
    let kind = Headroom::Planned(config.watermarks.middle());
    let mut spare = Vec::new();
    for (index, (cluster, home)) in input.clusters().iter().zip(&homes).enumerate() {
        // A cluster that has just lost some pools may be about to lose the others.
        let cluster = cluster.scaled_by(home.open_fraction());
        let view = ClusterView { planned_load: loads[index], ..state.clusters[index] };
        spare.push(kind.measure(&cluster, &view).max(0.0));
    }

    let arrivals: Vec<Vec<f64>> =
        failovers.values().map(|failover| estimate_arrivals(input, config, failover, &spare)).collect();
    let totals: Vec<f64> =
        (0..spare.len()).map(|cluster| arrivals.iter().map(|demands| demands[cluster]).sum()).collect();

    for (failover, own) in failovers.values().zip(arrivals) {
        let competing: Vec<f64> = totals.iter().zip(own).map(|(total, own)| total - own).collect();
        for (index, group) in &failover.groups {
            // The highest slots go farthest, as when they are shed.
            for (rank, count) in
                divide_group(input, config, group, failover.demand, &spare, &competing).into_iter().rev()
            {
                let moved_index = state.move_slots(input, *index, count, rank);
                state.groups[moved_index as usize].constraint = MoveConstraint::Divided;
            }
        }
    }
}

/// The result is indexed by cluster.
fn collect_home_pools(input: &BalanceInput<'_>, state: &StepState) -> Vec<HomePools> {
    let mut homes = vec![HomePools::default(); input.clusters().len()];
    for group in &state.groups {
        let list = &input.lists()[group.list as usize];
        let is_at_home = group.initial_rank == 0 || group.first_open_rank == 0;
        if list.is_minor() || !is_at_home && !has_left_recently(group) {
            continue;
        }

        let home = &mut homes[list.cluster_at(0)];
        *home.demands.entry(list.pool_kind()).or_default() += group.demand();
        if has_left_recently(group) {
            home.closed_kinds.insert(list.pool_kind());
        }
    }
    homes
}

/// The result is keyed by the closed cluster.
fn collect_failovers(
    input: &BalanceInput<'_>,
    state: &StepState,
    homes: &[HomePools],
) -> BTreeMap<usize, Failover> {
    let mut failovers: BTreeMap<usize, Failover> = BTreeMap::new();
    for (index, group) in (0..).zip(&state.groups) {
        let list = &input.lists()[group.list as usize];
        // A list without IPv6 networks has no weight in that family, but its resolvers still send AAAA queries.
        let may_have_audience = list.weight() == 0.0 && !list.is_minor();
        if group.constraint == MoveConstraint::Forced && (group.slot_demand > 0.0 || may_have_audience) {
            let failover = failovers.entry(list.cluster_at(group.initial_rank)).or_default();
            failover.groups.push((index, *group));
            if !list.is_minor() {
                failover.pool_kinds.insert(list.pool_kind());
            }
            failover.slots |= group.slots;
        }
    }

    for (cluster, failover) in &mut failovers {
        for (_, group) in &failover.groups {
            let home = &homes[input.lists()[group.list as usize].cluster_at(0)];
            failover.demand += group.demand() * home.scale_to_whole(&failover.pool_kinds);
        }

        let closed = &homes[*cluster];
        if !failover.pool_kinds.is_empty() && closed.demand_of(&failover.pool_kinds) == 0.0 {
            failover.demand += closed.total_demand();
        }
    }
    failovers.retain(|_, failover| failover.demand > 0.0);
    failovers
}

fn has_left_recently(group: &SlotGroup) -> bool {
    group.constraint == MoveConstraint::FailbackOnly && group.first_open_rank != 0
}

/// Returns each cluster's load without the demand of `failovers`. A cluster whose pools close one by one counts
/// exactly once: as a part of its failover if it has one, and otherwise in full from its first pool on.
fn compute_other_loads(
    input: &BalanceInput<'_>,
    state: &StepState,
    failovers: &BTreeMap<usize, Failover>,
    homes: &[HomePools],
) -> Vec<f64> {
    let mut loads = state.planned_loads();
    for group in &state.groups {
        let list = &input.lists()[group.list as usize];
        let load = &mut loads[list.cluster_at(group.rank)];
        if group.constraint == MoveConstraint::Forced {
            *load -= group.demand();
        } else if has_left_recently(group)
            && homes[list.cluster_at(0)].closed_kinds.contains(&list.pool_kind())
        {
            let home = list.cluster_at(0);
            let other_slots = match failovers.get(&home) {
                Some(failover) if !failover.pool_kinds.contains(&list.pool_kind()) => {
                    group.slots & !failover.slots
                }
                _ => group.slots,
            };
            let scale = homes[home].scale_to_whole(&homes[home].closed_kinds);
            *load += scale * group.slot_demand * f64::from(other_slots.count_ones()) - group.demand();
        }
    }
    loads
}

/// Returns the demand that each cluster would get if `failover` were the only one. This goes by address space, because
/// the worst case would let one small list reserve another continent.
fn estimate_arrivals(
    input: &BalanceInput<'_>,
    config: &BalanceConfig,
    failover: &Failover,
    spare: &[f64],
) -> Vec<f64> {
    let competing = vec![0.0; spare.len()];
    let estimate: f64 = failover.groups.iter().map(|(_, group)| group.demand()).sum();
    let scale = if estimate > 0.0 { failover.demand / estimate } else { 0.0 };

    let mut arrivals = vec![0.0; spare.len()];
    for (_, group) in &failover.groups {
        for (rank, count) in divide_group(input, config, group, failover.demand, spare, &competing) {
            arrivals[input.lists()[group.list as usize].cluster_at(rank)] +=
                f64::from(count) * group.slot_demand * scale;
        }
    }
    arrivals
}

/// Returns how many slots each rank gets if the group has `demand`, cheapest first. `spare`, and the `competing` demand
/// of other failovers, are indexed by cluster.
fn divide_group(
    input: &BalanceInput<'_>,
    config: &BalanceConfig,
    group: &SlotGroup,
    demand: f64,
    spare: &[f64],
    competing: &[f64],
) -> Vec<(u8, u32)> {
    let list = &input.lists()[group.list as usize];
    let slot_count = group.slots.count_ones();
    let has_overflow = input.has_unlimited_overflow(group.list, group.slots);

    let mut parts = Vec::new();
    let mut total_spare = 0.0;
    let mut total_competing = 0.0;
    let mut placed = 0;
    for rank in list.ranks_by_cost() {
        if placed == slot_count || list.cost_at(rank) - list.cost_at(group.rank) > PRICE_MAX_MS {
            break;
        }
        let cluster = list.cluster_at(rank);
        let capacity = &input.clusters()[cluster];
        let mut usable = spare[cluster];
        if has_overflow && usable < demand + competing[cluster] {
            let above_watermark = (1.0 - config.watermarks.middle()) * capacity.capacity();
            usable -= (LARGE_RESOLVER_SHARE * demand - above_watermark).max(0.0);
        }
        if usable <= 0.0 || capacity.open_slots(list.pool_kind()) & group.slots == 0 {
            continue;
        }

        total_spare += usable;
        total_competing += competing[cluster];
        let needed = demand.min(total_spare);
        let share = needed / (needed + total_competing);
        let fitting = count_fitting_slots(slot_count, share * total_spare, demand / f64::from(slot_count));
        if fitting > placed {
            parts.push((rank, fitting - placed));
            placed = fitting;
        }
    }
    parts
}

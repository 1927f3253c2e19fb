//! Matches the lists and clusters of a new plan with those of the previous one. Matching is by name, because
//! every load assigns new IDs.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use super::{group_lists, group_policy};
use crate::authority::plan::{Plan, ServiceGroup};
use crate::steering::balance::output::{BalanceRole, ClusterBalance, StartRanks, share_if_modified};
use crate::steering::client_classes::RankedList;
use crate::steering::node_assignment::AnswerSize;
use crate::steering::rerank::{
    RankAdjustments, RerankedGroup, RerankedList, SecondChoicesByList, rerank, sort_slots_by_rank,
};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, IpFamily};

/// Maximum number of lists with the same clusters that are compared by cost to find the closest match.
const CANDIDATES_MAX: usize = 16;

/// Maps the groups, lists and clusters of a new plan to their counterparts in the previous plan.
pub(super) struct PlanRemap {
    /// The old ID of each new cluster.
    pub(super) clusters: Vec<Option<ClusterId>>,
    /// For each new group, the old group with the same policy, check, answer count and family.
    pub(super) groups: Vec<Option<usize>>,
    /// For each new group, the old group whose penalties it inherits: any with the same policy and family.
    penalty_groups: Vec<Option<usize>>,
    /// The old list index, by new group and list. Empty for groups without an old counterpart.
    pub(super) lists: Vec<Rc<Vec<Option<usize>>>>,
}

impl PlanRemap {
    pub(super) fn new(old: &Plan, new: &Plan) -> PlanRemap {
        let by_key =
            old.inventory.clusters.iter().zip(0u16..).map(|(cluster, id)| (&cluster.key, ClusterId(id)));
        let by_key: HashMap<_, _> = by_key.collect();
        let clusters: Vec<Option<ClusterId>> =
            new.inventory.clusters.iter().map(|cluster| by_key.get(&cluster.key).copied()).collect();

        let old_groups: HashMap<_, _> = old
            .steering_groups()
            .iter()
            .enumerate()
            .map(|(index, group)| (ServiceGroupKey::new(old, group), index))
            .collect();
        let groups: Vec<Option<usize>> = new
            .steering_groups()
            .iter()
            .map(|group| old_groups.get(&ServiceGroupKey::new(new, group)).copied())
            .collect();

        let penalty_groups = new.steering_groups().iter().zip(&groups).map(|(group, old_group)| {
            let key = ServiceGroupKey::new(new, group);
            let has_same_policy =
                |other: &ServiceGroupKey<'_>| other.policy == key.policy && other.family == key.family;
            let others =
                old_groups.iter().filter(|(other, _)| has_same_policy(other)).map(|(_, index)| *index);
            old_group.or_else(|| others.min())
        });
        let penalty_groups = penalty_groups.collect();

        let mut list_cache: HashMap<(u16, u16), Rc<Vec<Option<usize>>>> = HashMap::new();
        let lists = new.steering_groups().iter().zip(&groups).map(|(group, old_group)| {
            let Some(old_group) = old_group.map(|index| &old.groups[index]) else { return Rc::default() };
            let lists =
                || Rc::new(match_lists(group_lists(old, old_group), group_lists(new, group), &clusters));
            Rc::clone(list_cache.entry((old_group.map, group.map)).or_insert_with(lists))
        });
        let lists = lists.collect();
        PlanRemap { clusters, groups, penalty_groups, lists }
    }

    /// Reindexes per-cluster values from old to new cluster IDs. New clusters get the default value.
    fn remap_cluster_values<T: Copy + Default>(&self, values: &[T]) -> Vec<T> {
        let old_value =
            |old_id: &Option<ClusterId>| old_id.and_then(|id| values.get(usize::from(id.0)).copied());
        self.clusters.iter().map(|old_id| old_value(old_id).unwrap_or_default()).collect()
    }

    /// Translates penalties, indexed by group and cluster, to the new plan. A group starts with none if no
    /// old group has the same policy and family.
    pub(super) fn remap_penalties<T: Copy + Default>(&self, values: &[Vec<T>]) -> Vec<Vec<T>> {
        let old_values = |old_index: &Option<usize>| {
            old_index.and_then(|index| values.get(index)).map_or(&[][..], Vec::as_slice)
        };
        self.penalty_groups.iter().map(|old_index| self.remap_cluster_values(old_values(old_index))).collect()
    }
}

/// Identifies a group across reloads.
#[derive(PartialEq, Eq, Hash)]
struct ServiceGroupKey<'p> {
    policy: &'p str,
    check: Option<&'p str>,
    answers: AnswerSize,
    family: IpFamily,
    is_minor: bool,
}

impl<'p> ServiceGroupKey<'p> {
    fn new(plan: &'p Plan, group: &ServiceGroup) -> ServiceGroupKey<'p> {
        let kind = &plan.pool_kinds[usize::from(group.kind)];
        let check = kind.check.map(|id| &*plan.check(id).key);
        ServiceGroupKey {
            policy: &group_policy(plan, group).key,
            check,
            answers: kind.answers,
            family: kind.family,
            is_minor: group.is_minor,
        }
    }
}

/// Returns the matching `old` list for each `new` one. Prefers the same order of the clusters that both plans
/// have, then the same first three, then the same first cluster. `clusters` maps new cluster IDs to old ones.
fn match_lists(old: &[RankedList], new: &[RankedList], clusters: &[Option<ClusterId>]) -> Vec<Option<usize>> {
    let mut is_retained = Vec::new();
    for id in clusters.iter().flatten() {
        is_retained.resize(is_retained.len().max(usize::from(id.0) + 1), false);
        is_retained[usize::from(id.0)] = true;
    }
    let survives = |id: &ClusterId| is_retained.get(usize::from(id.0)).copied().unwrap_or(false);
    let match_keys =
        |order: &[ClusterId]| [order.len(), 3, 1].map(|len| order[..len.min(order.len())].to_vec());
    let mut by_key: [HashMap<Vec<ClusterId>, Vec<usize>>; 3] = Default::default();
    for (index, list) in old.iter().enumerate() {
        let order: Vec<ClusterId> = list.clusters.iter().copied().filter(survives).collect();
        for (by_key, key) in by_key.iter_mut().zip(match_keys(&order)) {
            let candidates = by_key.entry(key).or_default();
            if candidates.len() < CANDIDATES_MAX {
                candidates.push(index);
            }
        }
    }
    let find_match = |list: &RankedList| {
        let order: Vec<ClusterId> =
            list.clusters.iter().filter_map(|id| clusters[usize::from(id.0)]).collect();
        let candidates = by_key.iter().zip(match_keys(&order)).find_map(|(by_key, key)| by_key.get(&key))?;
        let cost_distance = |index: &usize| {
            let costs = list.costs_ms.iter().zip(&old[*index].costs_ms).take(3);
            costs.map(|(cost, other)| f64::from((cost - other).abs())).sum::<f64>()
        };
        candidates.iter().copied().min_by(|a, b| cost_distance(a).total_cmp(&cost_distance(b)))
    };
    new.iter().map(find_match).collect()
}

/// The result applies until the balancer's first step after the reload, so clients keep their cluster if it
/// still exists and is reachable.
pub(crate) fn remap_reranking(reranking: &RankAdjustments, old: &Plan, new: &Plan) -> RankAdjustments {
    let remap = PlanRemap::new(old, new);
    let remap_penalties = |penalties: &Vec<Vec<f32>>| match penalties.is_empty() {
        true => Vec::new(),
        false => remap.remap_penalties(penalties),
    };
    let penalties = remap_penalties(&reranking.penalties);
    let regional = reranking.vantage_penalties.iter().map(remap_penalties).collect();
    let remapped = RankAdjustments { penalties, vantage_penalties: regional, ..RankAdjustments::default() };

    let group = |(index, group): (usize, &ServiceGroup)| {
        let policy_map = &new.map(group.map).policy_map;
        let previous = remap.groups[index]
            .and_then(|previous| Some((&old.groups[previous], reranking.groups.get(previous)?)));
        let lists = policy_map.lists.iter().enumerate().map(|(list_index, list)| {
            let penalties = remapped.penalties_for(policy_map.vantage_for_list(list_index as u32)).get(index);
            let penalties = penalties.filter(|penalties| penalties.iter().any(|ms| *ms != 0.0));
            let previous = previous.and_then(|(group, reranked)| {
                let previous = remap.lists[index].get(list_index).copied().flatten()?;
                Some((&group_lists(old, group)[previous], reranked.lists.get(previous)?.as_ref()?))
            });
            if penalties.is_none() && previous.is_none() {
                return None;
            }
            let (order, costs_ms) = rerank(list, |id| penalties.map_or(0.0, |ms| ms[usize::from(id.0)]));
            let current_order = order.as_deref().unwrap_or(&list.clusters);
            let first = previous.filter(|_| new.balance.is_some()).and_then(|(previous, reranked)| {
                share_if_modified(&remap.remap_row(reranked, previous, list, current_order))
            });
            let was_divided = previous.is_some_and(|(_, reranked)| reranked.divided_slots.is_some());
            let divided_slots =
                if was_divided { first.as_deref().and_then(sort_slots_by_rank) } else { None };
            (order.is_some() || first.is_some()).then_some(RerankedList {
                divided_slots,
                clusters: order,
                costs_ms,
                start_ranks: first,
            })
        });
        let lists: Vec<_> = lists.collect();
        RerankedGroup { lists: if lists.iter().all(Option::is_none) { Vec::new() } else { lists } }
    };
    let groups: Vec<_> = new.steering_groups().iter().enumerate().map(group).collect();
    let groups = if groups.iter().all(|group| group.lists.is_empty()) { Vec::new() } else { groups };

    let (shares, short) = match new.balance {
        Some(_) if !reranking.cluster_balances.is_empty() => {
            (remap.remap_shares(&reranking.cluster_balances, new), reranking.shortage)
        }
        _ => (Vec::new(), 0.0),
    };
    RankAdjustments {
        groups,
        cluster_balances: shares,
        shortage: short,
        open_reserves: reranking.open_reserves.clone(),
        second_choices: remap.remap_second_choices(reranking, new),
        spread_limits: remap.remap_spread_limits(&reranking.spread_limits),
        shed_shares: reranking.shed_shares.clone(),
        overloads: reranking.overloads.clone(),
        full_nodes: reranking.full_nodes.clone(),
        omitted_nodes: reranking.omitted_nodes.clone(),
        cut_slow_starts: reranking.cut_slow_starts.clone(),
        implausible_loads: reranking.implausible_loads.clone(),
        missing_loads: reranking.missing_loads.clone(),
        ..remapped
    }
}

impl PlanRemap {
    /// Returns, for each slot, the position in `current_order` of the cluster that the slot tried first
    /// before the reload. `old_list` and `new_list` are the static lists, and `reranked` holds the old
    /// adjustments.
    fn remap_row(
        &self,
        reranked: &RerankedList,
        old_list: &RankedList,
        new_list: &RankedList,
        current_order: &[ClusterId],
    ) -> StartRanks {
        let order = reranked.clusters.as_deref().unwrap_or(&old_list.clusters);
        let rank = |id: ClusterId| {
            current_order.iter().position(|other| *other == id).and_then(|index| u8::try_from(index).ok())
        };
        let slot = |slot: usize| {
            let cluster =
                *order.get(reranked.start_ranks.as_ref().map_or(0, |first| usize::from(first[slot])))?;
            if old_list.clusters.first() == Some(&cluster) {
                return rank(*new_list.clusters.first()?);
            }
            let reachable = &new_list.clusters[..new_list.reachable_len()];
            rank(*reachable.iter().find(|id| self.clusters[usize::from(id.0)] == Some(cluster))?)
        };
        let home = new_list.clusters.first().and_then(|home| rank(*home)).unwrap_or(0);
        let mut row: StartRanks = [home; SLOTS as usize];
        row.iter_mut().enumerate().for_each(|(index, rank)| *rank = slot(index).unwrap_or(home));
        row
    }

    /// A list loses its second choices if it no longer has all of those clusters.
    fn remap_second_choices(&self, old: &RankAdjustments, new: &Plan) -> SecondChoicesByList {
        if old.second_choices.is_empty() {
            return Vec::new();
        }

        let mut groups = Vec::new();
        for (index, group) in new.steering_groups().iter().enumerate() {
            let old_rows = self.groups[index].and_then(|old_index| old.second_choices.get(old_index));
            let rows = group_lists(new, group).iter().zip(&*self.lists[index]).map(|(list, old_index)| {
                let mut choices = **old_rows?.get((*old_index)?)?.as_ref()?;
                let reachable = &list.clusters[..list.reachable_len()];
                for choice in &mut choices {
                    *choice =
                        *reachable.iter().find(|id| self.clusters[usize::from(id.0)] == Some(*choice))?;
                }
                Some(Arc::new(choices))
            });
            groups.push(rows.collect());
        }
        groups
    }

    fn remap_spread_limits(&self, limits: &[u8]) -> Vec<u8> {
        if limits.is_empty() {
            return Vec::new();
        }
        self.clusters.iter().map(|old| old.map_or(SLOTS, |id| limits[usize::from(id.0)])).collect()
    }

    /// New clusters start with no demand.
    fn remap_shares(&self, shares: &[ClusterBalance], new: &Plan) -> Vec<ClusterBalance> {
        let clusters = new.inventory.clusters.iter().zip(&self.clusters);
        let remapped = clusters.map(|(cluster, previous)| {
            let previous = previous.and_then(|id| shares.get(usize::from(id.0)).copied());
            previous.unwrap_or(ClusterBalance {
                home_demand: 0.0,
                confirmed_demand: 0.0,
                assigned: 0.0,
                reported: 0.0,
                capacity: cluster.total_capacity().unwrap_or_default() as f64,
                price_ms: 0.0,
                shed_slots: 0,
                taken_slots: 0,
                is_load_known: false,
                has_shed_recently: false,
                role: BalanceRole::HomeOnly,
            })
        });
        remapped.collect()
    }
}

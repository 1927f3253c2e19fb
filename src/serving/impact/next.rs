//! Estimates where clients go right after nodes leave the answers. Uses ranked lists only, since a running server keeps no
//! places in memory and must be fast.

use std::collections::BTreeMap;

use super::away::Audience;
use super::ground::Share;
use super::seats::{Chooser, Seat};
use crate::places::cluster::{Cluster, ClusterId, IpFamily};
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::slots::SLOTS;

/// Where the clients of failing nodes go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Next {
    /// Other clusters that take over clients, the one with most of them first.
    pub elsewhere: Vec<Gets>,
    /// Clusters that continue to answer, with fewer nodes.
    pub here: Vec<Gets>,
}

/// A cluster that answers the clients of failing nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Gets {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's share of the clients who move to another cluster; 0..=1.
    pub share: f64,
    /// The cluster's load before load is balanced again, relative to its capacity: 1 is full. `None` where it is
    /// unknown: load is not balanced, or this cluster or one that loses clients to it does not report its load.
    pub full: Option<f64>,
}

/// Where clients go when `before` becomes `after`, which must have the same Plan and fewer nodes in answers.
pub fn next(before: &Snapshot, after: &Snapshot) -> Next {
    let plan = &*before.plan;
    let audiences = [Audience::all(plan), Audience::of_names(&[before, after])].concat();
    let mut there = vec![0.0; plan.inventory.clusters.len()];
    let mut moves: BTreeMap<(ClusterId, ClusterId), f64> = BTreeMap::new();
    for audience in &audiences {
        let mapped = &plan.maps[usize::from(audience.route.map)].mapped;
        let (was, is) = (Chooser::of(audience.view(before)), Chooser::of(audience.view(after)));
        for (number, list) in (0..).zip(&mapped.lists) {
            let part = |family: IpFamily| {
                mapped.list_weights[family as usize].get(number as usize).copied().unwrap_or(0.0)
            };
            let share = Share { v4: part(IpFamily::V4), v6: part(IpFamily::V6) }.of_all([true, true]);
            let of_slot = share * audience.demand / f64::from(SLOTS);
            let mut from = [Seat::Nothing; SLOTS as usize];
            was.each((list, number), u64::MAX, |slot, seat, _| from[usize::from(slot)] = seat);
            is.each((list, number), u64::MAX, |slot, to, _| {
                let Seat::At(from) = from[usize::from(slot)] else { return };
                there[usize::from(from.0)] += of_slot;
                if let Some(to) = to.cluster().filter(|to| *to != from) {
                    *moves.entry((from, to)).or_default() += of_slot;
                }
            });
        }
    }
    let load = |id: ClusterId| {
        before.bends.cluster_balances.get(usize::from(id.0)).filter(|load| load.is_load_known)
    };
    let mut came: BTreeMap<ClusterId, (f64, Option<f64>)> = BTreeMap::new();
    for ((from, to), clients) in &moves {
        let (all, asked) = came.entry(*to).or_insert((0.0, Some(0.0)));
        *all += clients;
        let more = load(*from).map(|load| load.assigned * clients / there[usize::from(from.0)]);
        *asked = asked.zip(more).map(|(asked, more)| asked + more);
    }
    let all: f64 = moves.values().sum();
    let gets = |(cluster, (clients, asked)): (ClusterId, (f64, Option<f64>))| {
        let full = load(cluster).zip(asked).map(|(load, asked)| (load.assigned + asked) / load.capacity);
        Gets { cluster, share: clients / all, full }
    };
    let mut elsewhere: Vec<Gets> = came.into_iter().filter(|(_, came)| came.0 > 0.0).map(gets).collect();
    elsewhere.sort_by(|a, b| b.share.total_cmp(&a.share));
    let here = plan.inventory.ids().filter_map(|id| {
        let at = usize::from(id.0);
        let (cluster, [was, is]) = (plan.inventory.cluster(id), [before, after].map(|of| &*of.pools[at]));
        let [was, is] = [was, is].map(|pools| answering(cluster, pools));
        let full = load(id).map(|load| load.assigned / load.capacity * f64::from(was) / f64::from(is));
        (there[at] > 0.0 && 0 < is && is < was).then_some(Gets { cluster: id, share: 0.0, full })
    });
    Next { here: here.collect(), elsewhere }
}

/// The total weight of a cluster's nodes that are in answers.
fn answering(cluster: &Cluster, pools: &ClusterPools) -> u32 {
    let nodes = cluster.nodes.iter().enumerate();
    let is_in = |at: usize| pools.pools.iter().any(|pool| pool.slots.get(at).is_some_and(|slots| *slots > 0));
    nodes.filter(|(at, _)| is_in(*at)).map(|(_, node)| node.weight).sum()
}

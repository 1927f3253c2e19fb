//! Splits traffic by percentage: which clients get which clusters first, regardless of distance.
//!
//! A fixed hash of a client's network assigns it to one of 1000 buckets ([`super::slots::share_bucket`]). A
//! share gives each group of clusters a range of buckets, in file order. A client therefore stays with its
//! cluster, and changing 90/10 to 80/20 moves only the 10% in between. The other clusters follow in the
//! client's list, in case the whole group is down.

use std::ops::Range;
use std::sync::Arc;

use super::client_classes::RankedList;
use super::compile::PolicyMap;
use super::rules::TrafficShare;
use super::slots::SHARE_BUCKETS;
use crate::topology::cluster::ClusterId;

/// How the clients of one original list are split: bucket ranges and the list index for each.
type BucketLists = Box<[(Range<u16>, u32)]>;

/// The additional ranked lists of a map whose clients are split by shares.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareSplit {
    /// For each list of the original map, how its clients are split; empty if they are not.
    lists: Box<[BucketLists]>,
    /// [`PolicyMap::list_weights`] and [`PolicyMap::vantages`] of the original map.
    list_weights: [Arc<[f64]>; 2],
    vantages: Arc<[u8]>,
}

impl PolicyMap {
    /// Gives each affected ranked list one copy per share group, with that group first. The original lists
    /// remain, without clients, so that [`PolicyMap::without_share_split`] can restore them.
    pub(super) fn split_by_shares(mut self, shares: &[TrafficShare]) -> PolicyMap {
        if shares.is_empty() {
            return self;
        }

        let original_len = self.lists.len();
        let mut weights = self.list_weights.each_ref().map(|weights| weights.to_vec());
        let mut vantages = self.vantages.to_vec();
        let split_list = |index: usize| {
            // `NO_SHARE` is out of range for `shares`.
            let share = self.shares.get(index).and_then(|id| shares.get(usize::from(*id)));
            let Some(share) = share else { return Box::default() };
            let original_weights =
                self.list_weights.each_ref().map(|weights| weights.get(index).copied().unwrap_or(0.0));

            let lists = share.groups.iter().map(|group| {
                let list = promote_clusters(&self.lists[index], &group.clusters);
                self.lists.push(list);
                for (weights, original) in weights.iter_mut().zip(original_weights) {
                    weights.push(original * bucket_fraction(&group.buckets));
                }
                vantages.extend(self.vantages.get(index));
                (group.buckets.clone(), (self.lists.len() - 1) as u32)
            });
            let lists: Box<[_]> = lists.collect();
            weights.iter_mut().for_each(|weights| weights[index] = 0.0);
            lists
        };

        let lists = (0..original_len).map(split_list).collect();
        let list_weights = std::mem::replace(&mut self.list_weights, weights.map(Into::into));
        let vantages = std::mem::replace(&mut self.vantages, vantages.into());
        self.split = Some(Arc::new(ShareSplit { lists, list_weights, vantages }));
        self
    }

    /// Returns `false` for an original list that a share has split.
    pub(crate) fn is_list_in_use(&self, index: u32) -> bool {
        let splits = self.split.as_ref().map_or(&[][..], |split| &split.lists);
        splits.get(index as usize).is_none_or(|parts| parts.is_empty())
    }

    /// Returns the [`list_weights`](PolicyMap::list_weights) of the lists in the prefix maps, before any split.
    pub(crate) fn unsplit_list_weights(&self) -> &[Arc<[f64]>; 2] {
        self.split.as_ref().map_or(&self.list_weights, |split| &split.list_weights)
    }

    pub(super) fn without_share_split(&self) -> PolicyMap {
        let mut map = self.clone();
        if let Some(split) = map.split.take() {
            map.lists.truncate(split.lists.len());
            map.list_weights = split.list_weights.clone();
            map.vantages = Arc::clone(&split.vantages);
        }
        map
    }

    /// Returns a client's list index after traffic splits. `bucket` returns 0..1000, and is called only if
    /// the map has splits.
    #[inline]
    pub(crate) fn list_for_bucket(&self, list: u32, bucket: impl FnOnce() -> u16) -> u32 {
        match &self.split {
            None => list,
            Some(split) => {
                let lists = &split.lists[list as usize];
                let bucket = bucket();
                lists
                    .iter()
                    .find(|(buckets, _)| buckets.contains(&bucket))
                    .map_or(list, |(_, bucket_list)| *bucket_list)
            }
        }
    }

    /// Returns each range of buckets of `list`'s clients, with the index of the list that it gets. Without a
    /// split, there is one range.
    pub(crate) fn bucket_lists(&self, list: u32) -> impl Iterator<Item = (Range<u16>, u32)> {
        let split = self.split.as_ref().map_or(&[][..], |split| &split.lists[list as usize]);
        let unsplit = split.is_empty().then_some((0..SHARE_BUCKETS, list));
        split.iter().cloned().chain(unsplit)
    }

    /// Returns the [bucket lists](PolicyMap::bucket_lists) of each original list, which are empty unless it is split.
    pub(crate) fn split_lists(&self) -> impl Iterator<Item = &[(Range<u16>, u32)]> {
        self.split.iter().flat_map(|split| split.lists.iter().map(|lists| &**lists))
    }
}

pub(crate) fn bucket_fraction(buckets: &Range<u16>) -> f64 {
    f64::from(buckets.end - buckets.start) / f64::from(SHARE_BUCKETS)
}

/// Moves the reachable ones of `clusters` to the front; both parts keep their order. A cluster that now precedes one with a lower
/// cost or tier gets that value, so that sorting the list again does not undo the split.
fn promote_clusters(list: &RankedList, clusters: &[ClusterId]) -> RankedList {
    let mut ranks: Vec<usize> = (0..list.clusters.len()).collect();
    ranks[..list.reachable_len()].sort_by_key(|rank| !clusters.contains(&list.clusters[*rank]));
    let reorder = |values: &[f32]| -> Box<[f32]> { ranks.iter().map(|rank| values[*rank]).collect() };
    let mut costs_ms = reorder(&list.costs_ms);
    for rank in (1..costs_ms.len()).rev() {
        costs_ms[rank - 1] = costs_ms[rank - 1].min(costs_ms[rank]);
    }
    let mut tiers: Box<[u8]> = ranks.iter().filter_map(|rank| list.tiers.get(*rank).copied()).collect();
    for rank in (1..tiers.len()).rev() {
        tiers[rank - 1] = tiers[rank - 1].min(tiers[rank]);
    }

    RankedList {
        tiers,
        clusters: ranks.iter().map(|rank| list.clusters[*rank]).collect(),
        costs_ms,
        path_ms: reorder(&list.path_ms),
        ..*list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steering::rules::ShareGroup;
    use crate::steering::rules::SpreadPrefixLen;
    use crate::topology::geo::prefix_map::PrefixMap;

    fn cluster_ids(ids: &[u16]) -> Vec<ClusterId> {
        ids.iter().copied().map(ClusterId).collect()
    }

    fn traffic_share(groups: &[(&[u16], Range<u16>)]) -> TrafficShare {
        let group = |(clusters, buckets): &(&[u16], Range<u16>)| ShareGroup {
            name: "group".into(),
            clusters: cluster_ids(clusters),
            buckets: buckets.clone(),
        };
        TrafficShare { groups: groups.iter().map(group).collect() }
    }

    /// Builds a map with one list, `0 1 2 3` at 10, 20, 30 and 40 ms, whose clients use the first share.
    fn test_map() -> PolicyMap {
        let list = RankedList {
            clusters: cluster_ids(&[0, 1, 2, 3]).into(),
            costs_ms: [10.0, 20.0, 30.0, 40.0].into(),
            path_ms: [10.0, 20.0, 30.0, 40.0].into(),
            ..RankedList::default()
        };
        let base =
            PolicyMap::single_cluster(ClusterId(0), SpreadPrefixLen::default(), &PrefixMap::new_zeroed());
        PolicyMap { lists: vec![list], shares: [0].into(), ..base }
    }

    #[test]
    fn each_bucket_gets_its_group_first_and_other_clusters_after() {
        let split = test_map().split_by_shares(&[traffic_share(&[(&[0, 1], 0..900), (&[3, 2], 900..1000)])]);
        let list_for = |bucket| &split.lists[split.list_for_bucket(0, || bucket) as usize];
        assert_eq!(
            (&*list_for(899).clusters, &*list_for(900).clusters),
            (&cluster_ids(&[0, 1, 2, 3])[..], &cluster_ids(&[2, 3, 0, 1])[..])
        );
        assert_eq!(*list_for(900).costs_ms, [10.0, 10.0, 10.0, 20.0], "costs must not decrease");
        assert_eq!(*list_for(900).path_ms, [30.0, 40.0, 10.0, 20.0]);
        let all: Vec<_> = split
            .bucket_lists(0)
            .map(|(buckets, list)| (bucket_fraction(&buckets), split.list_weights[0][list as usize]))
            .collect();
        assert_eq!(all, [(0.9, 0.9), (0.1, 0.1)]);
        let restored = split.without_share_split();
        assert_eq!(
            (restored.lists.len(), &*restored.list_weights[0], restored.split.is_none()),
            (1, &[1.0][..], true)
        );
    }

    #[test]
    fn raising_share_from_10_to_20_percent_moves_only_the_difference() {
        let first_cluster = |boundary: u16, bucket: u16| {
            let split = test_map()
                .split_by_shares(&[traffic_share(&[(&[0, 1, 2], 0..boundary), (&[3], boundary..1000)])]);
            split.lists[split.list_for_bucket(0, || bucket) as usize].clusters[0]
        };
        let moved: Vec<u16> =
            (0..1000).filter(|bucket| first_cluster(900, *bucket) != first_cluster(800, *bucket)).collect();
        assert_eq!((moved.len(), moved[0]), (100, 800));
    }
}

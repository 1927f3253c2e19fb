//! Counts how much of each list's demand is connected to each cluster.
//!
//! Each step first [moves](ClientCounts::follow) some clients toward the table, at a guessed pace. It then
//! [corrects](ClientCounts::correct) the counts at each cluster, so that they add up to its reported load. Most of a
//! correction goes to the clients that are moving, which undoes a wrong guess at both ends. So the sum of a list's counts
//! is its demand, whether its clients follow a move in seconds or in minutes.
//!
//! Nothing corrects the counts at a cluster without reports, such as a CDN. There, the guess remains.

use std::time::Duration;

use super::cluster_view::ClusterView;
use super::input::WeightedList;
use super::settings::BalanceConfig;
use super::slot_state::SlotPlacement;
use crate::steering::slots::SLOTS;

// The volatilities and the values for slow clients were chosen in a model of viewers.

/// The uncertainty of a count, relative to its size, for a list that [relief](super::relief) has moved, and for others.
const SURGE_VOLATILITY: f64 = 0.5;
const CALM_VOLATILITY: f64 = 0.05;
/// A home that stays busy with this multiple of its share of a list has clients who are slow to leave.
const SLOW_CLIENTS_RATIO: f64 = 2.0;
/// Their pace, relative to the one that `follow` gives.
const SLOW_CLIENTS_PACE: f64 = 0.1;
/// A smaller fraction of a list's clients is dropped once its cluster has no slots. This is far less than one slot's share.
const MIN_FRACTION: f64 = 0.001;

/// The clients of one list at one cluster.
#[derive(Clone, Copy, Debug)]
struct Count {
    cluster: usize,
    demand: f64,
    /// The fraction of the list's slots that the table sends here.
    share: f64,
    /// How far `demand` may be off, which decides its part of a correction.
    uncertainty: f64,
}

/// The counts of one list, starting with its home.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientCounts(Vec<Count>);

/// A cluster's newly reported load, and the sums of all lists' counts there.
#[derive(Clone, Copy)]
pub(super) struct ClusterTotal {
    reported: f64,
    counted: f64,
    uncertainty: f64,
}

impl ClusterTotal {
    pub(super) fn new(reported: f64) -> ClusterTotal {
        ClusterTotal { reported, counted: 0.0, uncertainty: 0.0 }
    }
}

impl ClientCounts {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn total(&self) -> f64 {
        self.0.iter().map(|count| count.demand).sum()
    }

    /// Returns each cluster with its fraction of the clients.
    pub(super) fn fractions(&self) -> impl Iterator<Item = (usize, f64)> {
        let total = self.total();
        self.0
            .iter()
            .map(move |count| (count.cluster, if total > 0.0 { count.demand / total } else { count.share }))
    }

    /// Translates the counts after a reload, and scales them to `demand`. Returns `None` if the list has another home
    /// now, or one of its clusters is gone.
    pub(super) fn migrate(
        &self,
        list: &WeightedList<'_>,
        demand: f64,
        old_clusters: &[Option<usize>],
    ) -> Option<ClientCounts> {
        let mut counts = Vec::new();
        for (count, (_, fraction)) in self.0.iter().zip(self.fractions()) {
            let cluster = old_clusters.iter().position(|old| *old == Some(count.cluster))?;
            counts.push(Count { cluster, demand: fraction * demand, ..*count });
        }
        (counts.first()?.cluster == usize::from(list.clusters().first()?.0)).then_some(ClientCounts(counts))
    }

    /// Moves the clients toward `placement`. If none are counted yet, the `estimate` of their demand is already there.
    pub(super) fn follow(
        &mut self,
        views: &[ClusterView],
        config: &BalanceConfig,
        list: &WeightedList<'_>,
        placement: Option<&SlotPlacement>,
        estimate: f64,
        elapsed: Duration,
    ) {
        let is_new = self.0.is_empty();
        let total = if is_new { estimate } else { self.total() };
        self.set_shares(list, placement);

        let was_relieved = placement.is_some_and(SlotPlacement::was_relieved);
        let home = self.0[0];
        let are_clients_slow = was_relieved
            && elapsed < config.follow_time
            && home.demand > SLOW_CLIENTS_RATIO * home.share * total
            && views[home.cluster].has_node_load_of(config.watermarks.low());
        let pace = if are_clients_slow { SLOW_CLIENTS_PACE } else { 1.0 };
        let mean_delay = config.follow_time / 2;
        let progress = if is_new { 1.0 } else { (pace * elapsed.div_duration_f64(mean_delay)).min(1.0) };

        let volatility = if was_relieved { SURGE_VOLATILITY } else { CALM_VOLATILITY };
        for count in &mut self.0 {
            let target = count.share * total;
            count.demand += progress * (target - count.demand);
            count.uncertainty =
                (target - count.demand).abs() + volatility * count.demand.max(count.share * estimate);
        }
        self.0.retain(|count| {
            count.cluster == home.cluster || count.share > 0.0 || count.demand > MIN_FRACTION * total
        });
    }

    /// `totals` is indexed by cluster, with `None` where there is no new report.
    pub(super) fn add_to(&self, totals: &mut [Option<ClusterTotal>]) {
        for count in &self.0 {
            if let Some(total) = &mut totals[count.cluster] {
                total.counted += count.demand;
                total.uncertainty += count.uncertainty;
            }
        }
    }

    /// Takes this list's part of each cluster's error. All lists must have been [added](Self::add_to) to `totals`.
    pub(super) fn correct(&mut self, totals: &[Option<ClusterTotal>]) {
        for count in self.0.iter_mut().filter(|count| count.uncertainty > 0.0) {
            if let Some(total) = totals[count.cluster] {
                let part = count.uncertainty / total.uncertainty;
                count.demand = (count.demand + part * (total.reported - total.counted)).max(0.0);
            }
        }
    }

    fn set_shares(&mut self, list: &WeightedList<'_>, placement: Option<&SlotPlacement>) {
        self.0.iter_mut().for_each(|count| count.share = 0.0);
        self.set_share(list.cluster_at(0), if placement.is_none() { 1.0 } else { 0.0 });
        for (rank, slots) in placement.iter().flat_map(|placement| placement.group_by_rank(u64::MAX)) {
            self.set_share(list.cluster_at(rank), f64::from(slots.count_ones()) / f64::from(SLOTS));
        }
    }

    fn set_share(&mut self, cluster: usize, share: f64) {
        match self.0.iter_mut().find(|count| count.cluster == cluster) {
            Some(count) => count.share = share,
            None => self.0.push(Count { cluster, demand: 0.0, share, uncertainty: 0.0 }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::cluster::ClusterId;

    fn ranked_list(clusters: &[ClusterId; 2]) -> WeightedList<'_> {
        WeightedList::new(clusters, &[1.0, 2.0], 1.0, 0).unwrap()
    }

    /// Runs one second with two lists, whose estimates are 100 and 20. `placement` is that of the first.
    fn step(counts: &mut [ClientCounts; 2], placement: Option<&SlotPlacement>, loads: [f64; 2]) {
        let lists = [ranked_list(&[ClusterId(0), ClusterId(1)]), ranked_list(&[ClusterId(1), ClusterId(0)])];
        let views = [ClusterView::default(); 2];
        let config = BalanceConfig::default();
        counts[0].follow(&views, &config, &lists[0], placement, 100.0, Duration::from_secs(1));
        counts[1].follow(&views, &config, &lists[1], None, 20.0, Duration::from_secs(1));

        let mut totals = loads.map(|load| Some(ClusterTotal::new(load)));
        counts.iter().for_each(|counts| counts.add_to(&mut totals));
        counts.iter_mut().for_each(|counts| counts.correct(&totals));
    }

    /// Returns the counts 30 seconds after relief has moved half of the first list.
    fn count_after_move(connection_secs: f64) -> [ClientCounts; 2] {
        let mut counts = Default::default();
        step(&mut counts, None, [100.0, 20.0]);
        let mut placement = SlotPlacement::new();
        placement.move_slots(u32::MAX.into(), 1, 0);
        placement.relieved_ms = Some(0);

        let mut moved = 0.0;
        for _ in 0..30 {
            moved += (50.0 - moved) / connection_secs;
            step(&mut counts, Some(&placement), [100.0 - moved, 20.0 + moved]);
        }
        counts
    }

    #[test]
    fn moving_clients_are_neither_lost_nor_counted_twice_at_any_pace() {
        for connection_secs in [1.0, 15.0, 600.0] {
            let [moving, staying] = count_after_move(connection_secs).map(|counts| counts.total());
            assert!(
                (moving + staying - 120.0).abs() < 1e-9 && (moving - 100.0).abs() < 2.0,
                "{moving}, {staying}"
            );
        }
    }

    #[test]
    fn counts_recover_from_an_idle_time() {
        let mut counts = Default::default();
        for load in [0.0, 0.0, 70.0] {
            step(&mut counts, None, [load, 20.0]);
            assert_eq!(counts[0].total(), load);
            assert!(counts[0].fractions().eq([(0, 1.0)]));
        }
    }

    #[test]
    fn counts_follow_renumbered_clusters_unless_one_is_gone_or_the_home_has_changed() {
        let [counts, _] = count_after_move(600.0);
        let list = ranked_list(&[ClusterId(1), ClusterId(0)]);
        let migrated = counts.migrate(&list, 50.0, &[Some(1), Some(0)]).unwrap();
        assert!(
            matches!(migrated.fractions().next(), Some((1, 0.9..))) && (migrated.total() - 50.0).abs() < 1e-9
        );

        assert!(counts.migrate(&list, 50.0, &[None, Some(0)]).is_none());
        assert!(counts.migrate(&list, 50.0, &[Some(0), Some(1)]).is_none());
    }
}

//! Bends ranked lists to current conditions: moves clusters with a degraded path down, and lets slots of full clusters begin
//! further down the list.
//!
//! Changes whole lists, never tiles, so that scopes stay as they are.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::balance::table::{Row, Share};
use super::kinds::RankedList;
use super::rules::QualityWeight;
use crate::places::cluster::ClusterId;

/// How long a path must be worse before its penalty rises. When all paths degrade together, some are measured sooner than
/// others, and this avoids moving clients meanwhile.
pub const PENALTY_HOLD: Duration = Duration::from_secs(30);
/// The least change of a penalty, in ms. [`PENALTY_STEP`] counts instead if that is more.
pub const PENALTY_STEP_MS: f32 = 5.0;
/// The least change of a penalty, as a share of its current value. [`PENALTY_STEP_MS`] counts instead if that is more.
pub const PENALTY_STEP: f32 = 0.25;
/// The highest penalty, in ms. A cluster that far away is as good as unreachable.
pub const PENALTY_MAX_MS: f32 = 10_000.0;
/// How long a path must be better before its penalty falls. A cluster without clients responds fast, so a short time
/// would bring clients back too early.
pub const PENALTY_RELEASE: Duration = Duration::from_secs(300);
/// The longest release time. From [`PENALTY_RELEASE`] on, it doubles each time that a penalty returns within this time
/// of its fall.
pub const PENALTY_RELEASE_MAX: Duration = Duration::from_secs(3600);

/// A cluster's penalty under one policy: how much worse its path is than usual, damped. Rises soon and falls late.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Penalty {
    /// Whole milliseconds.
    pub ms: f32,
    worse: Option<Asked>,
    better: Option<Asked>,
    /// When the penalty last fell; cleared when it rises again.
    fell: Option<Instant>,
    /// How many times in a row the penalty rose soon after it had fallen.
    relapses: u32,
}

/// A pending change of the penalty.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Asked {
    since: Instant,
    /// The value since then that is nearest to the current penalty, in ms.
    nearest_ms: f32,
}

impl Penalty {
    /// Updates the penalty from the rise of the path's latency over its usual value, in ms. `None` where it is unknown, which
    /// counts as no rise.
    pub fn follow(&mut self, rise_ms: Option<f32>, quality: QualityWeight, now: Instant) {
        let fresh = wanted_ms(rise_ms.unwrap_or(0.0), quality);
        let step = (self.ms * PENALTY_STEP).max(PENALTY_STEP_MS);
        self.worse = self.worse.filter(|_| fresh >= self.ms + step);
        self.better = self.better.filter(|_| fresh <= self.ms - step);
        if fresh >= self.ms + step {
            let worse = self.worse.get_or_insert(Asked { since: now, nearest_ms: fresh });
            worse.nearest_ms = worse.nearest_ms.min(fresh);
            let Asked { since, nearest_ms } = *worse;
            if now.saturating_duration_since(since) >= PENALTY_HOLD {
                self.rise(nearest_ms, now);
            }
        } else if fresh <= self.ms - step {
            let release = self.release();
            let better = self.better.get_or_insert(Asked { since: now, nearest_ms: fresh });
            better.nearest_ms = better.nearest_ms.max(fresh);
            if now.saturating_duration_since(better.since) >= release {
                (self.ms, self.better, self.fell) = (better.nearest_ms, None, Some(now));
            }
        }
    }

    /// Keeps the penalty while the path cannot be measured, and restarts the time that a change needs.
    pub fn stay(&mut self) {
        (self.worse, self.better) = (None, None);
    }

    fn rise(&mut self, ms: f32, now: Instant) {
        let soon = |fell: Instant| now.saturating_duration_since(fell) < PENALTY_RELEASE_MAX;
        match self.fell.take() {
            Some(fell) if soon(fell) => self.relapses += 1,
            Some(_) => self.relapses = 0,
            None => {}
        }
        (self.ms, self.worse) = (ms, None);
    }

    /// How long the path must be better before the penalty falls.
    fn release(&self) -> Duration {
        PENALTY_RELEASE.saturating_mul(1 << self.relapses.min(8)).min(PENALTY_RELEASE_MAX)
    }
}

/// The penalty for a rise over the usual latency, in whole ms, before [`Penalty::follow`] damps it.
pub fn wanted_ms(rise_ms: f32, quality: QualityWeight) -> f32 {
    let beyond = (rise_ms - quality.tolerate_ms).max(0.0);
    (beyond * quality.weight).min(PENALTY_MAX_MS).round()
}

/// The current state of one bent list.
#[derive(Clone, Debug, PartialEq)]
pub struct BentList {
    /// The clusters by current cost, best first; `None`: the order is unchanged.
    pub clusters: Option<Box<[ClusterId]>>,
    /// The clusters' costs with current penalties, in ms, in the order of the clusters.
    pub costs_ms: Box<[f32]>,
    /// The rank at which each slot begins; `None`: all begin at the first.
    pub first: Option<Arc<Row>>,
}

/// The current lists of one group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BentGroup {
    /// The bent lists by index; `None` for an unchanged list. Empty: all are unchanged.
    pub lists: Vec<Option<BentList>>,
}

/// All current changes to ranked lists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bends {
    /// The Plan's groups by index.
    pub groups: Vec<BentGroup>,
    /// Penalties in ms, by group and cluster. Empty: there are none.
    pub penalties: Vec<Vec<f32>>,
    /// In a fleet, the penalties for the clients of each vantage region, by region, group and cluster. Empty: all get the same.
    pub apart: Vec<Vec<Vec<f32>>>,
    /// Each cluster's part in load balancing, by index. Empty: load is not balanced.
    pub shares: Vec<Share>,
    /// The demand that no cluster can carry, in the unit of the clusters' capacities.
    pub short: f64,
}

impl Bends {
    /// The current state of a group's list; `None`: it is unchanged.
    #[inline]
    pub fn list(&self, group: u16, list: u32) -> Option<&BentList> {
        self.groups.get(usize::from(group))?.lists.get(list as usize)?.as_ref()
    }

    /// A cluster's penalty in a group, in ms, for the clients of a vantage region; `None`: of no region.
    pub fn penalty_for(&self, vantage: Option<u8>, group: u16, cluster: ClusterId) -> f32 {
        let of_group = self.penalties_for(vantage).get(usize::from(group));
        of_group.and_then(|penalties| penalties.get(usize::from(cluster.0))).copied().unwrap_or(0.0)
    }

    /// The penalties for the clients of a vantage region, by group and cluster.
    pub fn penalties_for(&self, vantage: Option<u8>) -> &[Vec<f32>] {
        vantage.and_then(|vantage| self.apart.get(usize::from(vantage))).unwrap_or(&self.penalties)
    }
}

/// Adds penalties to a list's costs and sorts it again. The order is `None` where it stays the same.
pub fn bend(
    list: &RankedList,
    penalty_ms: impl Fn(ClusterId) -> f32,
) -> (Option<Box<[ClusterId]>>, Box<[f32]>) {
    let costs = list.clusters.iter().zip(&list.costs_ms).map(|(id, cost)| (cost + penalty_ms(*id), *id));
    let mut costs: Vec<(f32, ClusterId)> = costs.collect();
    let is_sorted = costs.is_sorted_by(|a, b| a.0 <= b.0);
    if !is_sorted {
        // A stable sort: clusters with equal costs keep their order.
        costs.sort_by(|a, b| a.0.total_cmp(&b.0));
    }
    let order = (!is_sorted).then(|| costs.iter().map(|(_, id)| *id).collect());
    (order, costs.iter().map(|(cost, _)| *cost).collect())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;

    const QUALITY: QualityWeight = QualityWeight { weight: 1.0, tolerate_ms: 10.0 };

    fn list(costs: &[f32]) -> RankedList {
        let clusters = (0..costs.len() as u16).map(ClusterId).collect();
        RankedList { clusters, costs_ms: costs.into(), ..RankedList::default() }
    }

    #[test]
    fn a_cluster_falls_behind_those_that_are_better_today_and_no_further() {
        let near = list(&[10.0, 30.0, 60.0]);
        let order = |penalty: f32| {
            let (order, costs) = bend(&near, |id| if id.0 == 0 { penalty } else { 0.0 });
            (order.map(|order| order.iter().map(|id| id.0).collect::<Vec<_>>()), costs)
        };
        assert_eq!(order(0.0), (None, [10.0, 30.0, 60.0].into()));
        assert_eq!(order(20.0), (None, [30.0, 30.0, 60.0].into()), "what costs the same stays");
        assert_eq!(order(21.0), (Some(vec![1, 0, 2]), [30.0, 31.0, 60.0].into()));
        assert_eq!(order(200.0).0, Some(vec![1, 2, 0]));
    }

    #[test]
    fn a_penalty_is_what_a_rise_is_beyond_what_is_tolerated_times_its_weight() {
        let start = Instant::now();
        let of = |rise, quality| {
            let mut penalty = Penalty::default();
            penalty.follow(rise, quality, start);
            penalty.follow(rise, quality, start + PENALTY_HOLD);
            penalty.ms
        };
        assert_eq!(of(Some(10.0), QUALITY), 0.0);
        assert_eq!(of(Some(14.0), QUALITY), 0.0, "too little to move anybody for");
        assert_eq!(of(Some(50.0), QUALITY), 40.0);
        assert_eq!(of(Some(50.0), QualityWeight { weight: 0.5, ..QUALITY }), 20.0);
        assert_eq!(of(Some(f32::MAX), QUALITY), PENALTY_MAX_MS);
        assert_eq!(of(None, QUALITY), 0.0);
    }

    /// Applies one rise a second; returns each new value of the penalty with its time.
    fn followed(
        penalty: &mut Penalty,
        start: Instant,
        seconds: std::ops::Range<u64>,
        rise: impl Fn(u64) -> f32,
    ) -> Vec<(u64, f32)> {
        let mut changes = Vec::new();
        for second in seconds {
            let before = penalty.ms;
            penalty.follow(Some(rise(second)), QUALITY, start + Duration::from_secs(second));
            if before != penalty.ms {
                changes.push((second, penalty.ms));
            }
        }
        changes
    }

    #[test]
    fn whatever_a_way_does_its_penalty_changes_at_most_once_per_hold() {
        let rise = |second: u64| if second % 397 < 350 { 10.0 + (second / 40 % 13 * 20) as f32 } else { 0.0 };
        let changes = followed(&mut Penalty::default(), Instant::now(), 0..86_400, rise);
        assert!(
            changes.windows(2).all(|pair| pair[1].0 - pair[0].0 >= PENALTY_HOLD.as_secs()),
            "{changes:?}"
        );
    }

    #[test]
    fn a_way_that_rises_and_stays_is_held_against_it_once_and_for_five_minutes_more() {
        let rise = |second| match second {
            60..300 => 40.0 + (second % 5) as f32,
            _ => 0.0,
        };
        let changes = followed(&mut Penalty::default(), Instant::now(), 0..3600, rise);
        assert_eq!(changes, [(90, 30.0), (600, 0.0)]);
    }

    #[test]
    fn a_penalty_that_grows_does_so_once_per_hold() {
        let rise = |second| if second < 10 { 30.0 } else { 130.0 };
        let changes = followed(&mut Penalty::default(), Instant::now(), 0..120, rise);
        assert_eq!(changes, [(30, 20.0), (61, 120.0)]);
    }

    #[test]
    fn it_falls_to_the_most_that_was_asked_for_meanwhile() {
        let rise = |second| match second {
            0..60 => 110.0,
            60..200 => 10.0,
            200..210 => 40.0,
            _ => 10.0,
        };
        let changes = followed(&mut Penalty::default(), Instant::now(), 0..1200, rise);
        assert_eq!(changes, [(30, 100.0), (360, 30.0), (661, 0.0)]);
    }

    #[test]
    fn a_way_that_is_worse_whenever_clients_come_back_is_tried_ever_more_seldom() {
        // Probes are slow because of the clients themselves: from 30 s after these arrive, and not while they stay away.
        let (mut penalty, start) = (Penalty::default(), Instant::now());
        let (mut came, mut changes) = (0, Vec::new());
        for second in 0..8 * 3600u64 {
            let before = penalty.ms;
            let rise = if penalty.ms == 0.0 && second - came >= 30 { 50.0 } else { 0.0 };
            penalty.follow(Some(rise), QUALITY, start + Duration::from_secs(second));
            if before > 0.0 && penalty.ms == 0.0 {
                came = second;
            }
            if before != penalty.ms {
                changes.push(second);
            }
        }
        let away: Vec<u64> = changes.chunks_exact(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(away[..5], [301, 601, 1201, 2401, 3601], "5, 10, 20, 40 minutes, and then an hour");
        assert!(away[5..].iter().all(|seconds| *seconds == 3601), "{away:?}");
    }

    #[test]
    fn an_hour_without_a_relapse_forgives_all() {
        let rise = |second| if second % 6000 < 60 { 50.0 } else { 0.0 };
        let changes = followed(&mut Penalty::default(), Instant::now(), 0..18_000, rise);
        assert_eq!(changes.chunks_exact(2).map(|pair| pair[1].0 - pair[0].0).collect::<Vec<_>>(), [330; 3]);
    }

    #[test]
    fn while_nothing_can_be_told_a_penalty_stays() {
        let (mut penalty, start) = (Penalty::default(), Instant::now());
        followed(&mut penalty, start, 0..60, |_| 50.0);
        followed(&mut penalty, start, 60..200, |_| 0.0);
        penalty.stay();
        assert_eq!(followed(&mut penalty, start, 2000..2600, |_| 0.0), [(2300, 0.0)]);
    }
}

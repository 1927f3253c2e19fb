//! Tests that client limits do not harm healthy clusters during routine work. Every cluster could carry all
//! viewers, but its health page is slow under any real load.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::steering::choose::{PoolAvailability, PoolStatus, choose_cluster};
use steerdns_core::topology::cluster::ClusterId;

use super::deployment::{ClusterSize, SITES, files_with_private_viewers_and_lab, init_files};
use super::node::NodeModel;
use super::seed_count;
use super::simulation::OverloadSimulation;
use crate::support::seeded_rng::SeededRng;

const MAX_LIMIT_SECS: u64 = 300;
/// The default `hold_down_max`.
const MAX_STEP_SECS: u64 = 600;

/// What one nameserver's answers have shown of one cluster.
#[derive(Clone, Default)]
struct LimitHistory {
    slots: u32,
    /// How long the limit has kept its value.
    unchanged_secs: u64,
    /// How long the cluster has been in rotation without a failover.
    calm_secs: u64,
}

struct OrdinaryDay {
    sim: OverloadSimulation,
    seed: u64,
    rng: SeededRng,
    clusters: Vec<ClusterSize>,
    histories: Vec<Vec<LimitHistory>>,
    /// The longest time for which any limit kept its value.
    longest_step_secs: u64,
}

impl OrdinaryDay {
    fn new(seed: u64) -> OrdinaryDay {
        let mut rng = SeededRng::new(seed);
        let clusters = (0..3 + rng.next_below(SITES.len() - 2)).map(|_| {
            let nodes = 2 + rng.next_below(2);
            ClusterSize { nodes, capacity: 240 / nodes, viewers: 25 + rng.next_below(10) }
        });
        let clusters: Vec<ClusterSize> = clusters.collect();
        let nameservers = if seed % 3 == 2 { 3 } else { 1 };
        let has_lab = seed.is_multiple_of(2);
        let files =
            if has_lab { files_with_private_viewers_and_lab(&clusters) } else { init_files(&clusters) };
        let plan = Arc::new(files.load().unwrap().plan);
        let mut sim = OverloadSimulation::new(&plan, &clusters, nameservers, seed);
        sim.model = NodeModel::SlowPage;
        if has_lab {
            sim.drain("lab", Duration::from_secs(86_400));
        }
        let histories = vec![vec![LimitHistory::default(); plan.inventory.clusters.len()]; nameservers];
        OrdinaryDay { sim, seed, rng, clusters, histories, longest_step_secs: 0 }
    }

    fn restart(&mut self, cluster: usize, node: Option<usize>) {
        let (downtime, pause) = (5 + self.rng.next_u64_below(20), 15 + self.rng.next_u64_below(40));
        self.sim.stop(cluster, node);
        self.run_for(downtime);
        self.sim.start(cluster, node);
        self.run_for(pause);
    }

    /// Checks the limits of every cluster on every nameserver once a second.
    fn run_for(&mut self, secs: u64) {
        for _ in 0..secs {
            self.sim.run_for(1.0);
            for (snapshot, histories) in self.sim.snapshots().zip(&mut self.histories) {
                for (id, history) in (0..).map(ClusterId).zip(histories) {
                    let (is_limited, slots) =
                        (pool(snapshot, id).is_limited, pool(snapshot, id).open_slots.count_ones());
                    let is_unchanged = std::mem::replace(&mut history.slots, slots) == slots && is_limited;
                    let is_calm = slots > 0 && !(is_limited && receives_failover(snapshot, id));
                    history.unchanged_secs = if is_unchanged { history.unchanged_secs + 1 } else { 0 };
                    history.calm_secs = if is_calm { history.calm_secs + 1 } else { 0 };
                    self.longest_step_secs = self.longest_step_secs.max(history.unchanged_secs);
                    let seed = self.seed;
                    assert!(
                        !is_limited || history.calm_secs <= MAX_LIMIT_SECS,
                        "seed {seed}: {id:?} stays limited"
                    );
                    assert!(
                        history.unchanged_secs <= MAX_STEP_SECS,
                        "seed {seed}: the limit of {id:?} is stuck"
                    );
                }
            }
        }
    }

    /// Checks that all viewers return, and returns `longest_step_secs`.
    fn finish(mut self) -> u64 {
        self.run_for(MAX_LIMIT_SECS);
        for cluster in 0..self.clusters.len() {
            assert_eq!(self.sim.share_at_home(cluster), 1.0, "seed {}, cluster {cluster}", self.seed);
        }
        assert_eq!(self.sim.outcome.overloads, 0);
        self.longest_step_secs
    }
}

fn pool(snapshot: &Snapshot, id: ClusterId) -> PoolAvailability {
    snapshot.pools[usize::from(id.0)].pools[0].pool
}

fn receives_failover(snapshot: &Snapshot, id: ClusterId) -> bool {
    let lab = snapshot.plan.inventory.find_id("lab");
    snapshot.plan.maps[0].policy_map.lists.iter().filter(|list| Some(list.clusters[0]) != lab).any(|list| {
        let first = pool(snapshot, list.clusters[0]);
        let is_chosen =
            |slot| choose_cluster(&list.clusters, 0, slot, |id| pool(snapshot, id)).unwrap().cluster == id;
        (first.status != PoolStatus::Up || !first.is_limited && first.open_slots != u64::MAX)
            && (0..64).any(is_chosen)
    })
}

#[test]
fn restarted_clusters_regain_their_viewers() {
    let steps = (0..seed_count(3)).map(|seed| {
        let mut day = OrdinaryDay::new(seed);
        for _ in 0..3 {
            let cluster = day.rng.next_below(day.clusters.len());
            day.restart(cluster, None);
        }
        day.finish()
    });
    assert!(steps.max() > Some(60), "slowness kept no limit, so nothing was tested");
}

#[test]
fn drained_cluster_without_clients_prolongs_no_limit() {
    let mut day = OrdinaryDay::new(0);
    day.restart(0, None);
    assert!(day.finish() > 60, "slowness kept no limit, so nothing was tested");
}

#[test]
fn rolling_upgrade_sets_no_limit() {
    for seed in 0..seed_count(3) {
        let mut day = OrdinaryDay::new(seed);
        for cluster in 0..day.clusters.len() {
            (0..day.clusters[cluster].nodes).for_each(|node| day.restart(cluster, Some(node)));
        }
        assert_eq!(day.finish(), 0);
    }
}

#[test]
fn limits_end_or_keep_rising_during_a_long_drain() {
    let steps = (0..seed_count(3)).map(|seed| {
        let mut day = OrdinaryDay::new(seed);
        let (drained, duration) = (day.rng.next_below(day.clusters.len()), Duration::from_secs(1800));
        let end = day.sim.now + duration;
        day.sim.drain(SITES[drained].0, duration);
        (0..day.clusters.len()).for_each(|cluster| day.restart(cluster, None));
        day.run_for((end - day.sim.now).as_secs());
        day.finish()
    });
    assert!(steps.max() > Some(MAX_LIMIT_SECS), "the drain prolonged no limit, so nothing was tested");
}

//! Steers the [viewers](crate::steering::viewers) with a whole server.

use super::*;
use crate::steering::viewers::{Event, Steering};

pub(super) type Platform = Event<Nameserver>;

pub(super) struct Nameserver {
    pub(super) sim: SimServer,
    pub(super) reranker: Reranker,
    /// The first byte of each audience's addresses.
    first_bytes: Vec<u8>,
    networks: u32,
    now_secs: u32,
    reports: BTreeMap<Arc<str>, ReportedLoad>,
    /// What some nodes report instead of their load.
    pub(super) false_loads: BTreeMap<String, f64>,
    /// The share of an audience whose answer changed, summed over audiences and time.
    pub(super) moved: f64,
}

impl Nameserver {
    pub(super) fn start(files: &MemoryFiles, first_bytes: Vec<u8>, networks: u32) -> Nameserver {
        let sim = start_all_up(files);
        let (reranker, reports, false_loads) = Default::default();
        Nameserver { sim, reranker, first_bytes, networks, now_secs: 0, reports, false_loads, moved: 0.0 }
    }
}

impl Steering for Nameserver {
    fn step(event: &mut Platform) {
        event.steering.now_secs += 1;
        if event.steering.now_secs.is_multiple_of(300) {
            event.steering.sim.bring_all_up(); // The health status would otherwise expire.
        }
        event.move_viewers();
        event.report();

        let Nameserver { sim, reranker, reports, .. } = &mut event.steering;
        let before = Arc::clone(&sim.snapshot.rank_adjustments);
        let loads = reports.values().cloned().collect();
        rerank_once(sim, reranker, &RerankMeasurements { loads, ..Default::default() });
        if before.groups != sim.snapshot.rank_adjustments.groups {
            event.resolve();
        }
    }
}

impl Platform {
    fn report(&mut self) {
        let reported_at = self.steering.sim.now + Duration::from_millis(500);
        for (index, cluster) in self.steering.sim.snapshot.plan.inventory.clusters.iter().enumerate() {
            for (number, node) in (1..).zip(&cluster.nodes) {
                let node_secs = self.steering.now_secs + number * self.conditions.stagger_secs;
                if node_secs.is_multiple_of(self.conditions.report_secs) {
                    let false_load = self.steering.false_loads.get(&*node.key).copied();
                    let used = false_load.unwrap_or(self.measured_load(index));
                    let (cluster, node) = (Arc::clone(&cluster.key), Arc::clone(&node.key));
                    let report = ReportedLoad { cluster, node, check: None, used, reported_at };
                    self.steering.reports.insert(Arc::clone(&report.node), report);
                }
            }
        }
    }

    pub(super) fn resolve(&mut self) {
        let Nameserver { sim, first_bytes, networks, moved, .. } = &mut self.steering;
        for (shares, first_byte) in self.answers.iter_mut().zip(first_bytes) {
            let counts = count_networks(sim, *first_byte, *networks);
            for (share, cluster) in shares.iter_mut().zip(&sim.snapshot.plan.inventory.clusters) {
                let new = f64::from(counts.get(&*cluster.key).copied().unwrap_or(0)) / f64::from(*networks);
                *moved += (new - *share).max(0.0);
                *share = new;
            }
        }
    }
}

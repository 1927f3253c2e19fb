//! Finds the counters that read almost nothing although their node shares the clients of busy nodes, because they are
//! frozen or count the wrong interface. Such a node would hide that its cluster is full.
//!
//! Other kinds of load are believed, because they also change while a node gets no new clients.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::reports::NodeReports;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::rerank::NodeLoadSource;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::Cluster;

/// The load from which the typical node of a cluster counts as busy.
const BUSY_LOAD: f64 = 0.25;
/// The fraction of the typical node's load below which a load is implausible.
pub(super) const PLAUSIBLE_FRACTION: f64 = 0.01;
/// By how much a load must exceed its last peak to show that the node gains clients.
const RISE_FACTOR: f64 = 1.5;
/// How long a node may take to get its first clients.
const FILL_TIME: Duration = Duration::from_secs(60);
/// A cluster that sheds more of its clients than this may leave a node without any.
const MAX_SHED_FRACTION: f64 = 0.5;

#[derive(Clone, Debug, Default)]
pub(super) struct ImplausibleLoadTracker(HashMap<NodeLoadSource, CounterHistory>);

#[derive(Clone, Copy, Debug, Default)]
struct CounterHistory {
    has_been_plausible: bool,
    /// Whether the counter has been plausible since its node last got its full share of the clients.
    has_had_clients: bool,
    /// The highest load since it became implausible.
    peak_load: f64,
    implausible_time: Duration,
}

struct CounterReading {
    load: f64,
    weight: f64,
    is_refilling: bool,
}

impl ImplausibleLoadTracker {
    pub(super) fn update(
        &mut self,
        snapshot: &Snapshot,
        reports: &NodeReports<'_>,
        elapsed: Duration,
        now: Instant,
    ) -> BTreeSet<NodeLoadSource> {
        let mut previous = std::mem::take(&mut self.0);
        let mut implausible = BTreeSet::new();
        for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
            let shed_share = snapshot.rank_adjustments.shed_shares.get(&cluster.key);
            let gets_clients = shed_share.is_none_or(|share| share.fraction <= MAX_SHED_FRACTION);

            for (check, readings) in collect_readings(cluster, pools, reports, now) {
                let mut by_load: Vec<&CounterReading> = readings.values().flatten().collect();
                by_load.sort_by(|a, b| a.load.total_cmp(&b.load));
                let Some(&typical) = by_load.get(by_load.len() / 2) else { continue };

                for (node, reading) in &readings {
                    let source = (Arc::clone(&cluster.key), Arc::clone(node), Arc::clone(check));
                    let mut history = previous.remove(&source).unwrap_or_default();
                    if typical.load >= BUSY_LOAD {
                        let gets_clients =
                            gets_clients && !snapshot.rank_adjustments.is_node_omitted(&cluster.key, node);
                        match reading {
                            Some(reading) => history.update(reading, typical, gets_clients, elapsed),
                            None => history.await_first_rate(gets_clients, elapsed),
                        }
                        if reading.is_some() && history.implausible_time >= FILL_TIME {
                            implausible.insert(source.clone());
                        }
                    }
                    self.0.insert(source, history);
                }
            }
        }

        // A node that returns is idle at first, but its counter is still the right one.
        for (source, history) in previous.into_iter().filter(|(_, history)| history.has_been_plausible) {
            let (cluster, node, _) = &source;
            let inventory = &snapshot.plan.inventory;
            if inventory
                .find_id(cluster)
                .is_some_and(|id| inventory.cluster(id).nodes.iter().any(|own| own.key == *node))
            {
                self.0.insert(
                    source,
                    CounterHistory {
                        has_been_plausible: history.has_been_plausible,
                        ..CounterHistory::default()
                    },
                );
            }
        }
        implausible
    }
}

impl CounterHistory {
    /// A counter that has never moved has no rate for a while. Its node fills in that time too.
    fn await_first_rate(&mut self, gets_clients: bool, elapsed: Duration) {
        if self.has_been_plausible {
            *self = CounterHistory { has_been_plausible: true, ..CounterHistory::default() };
        } else if gets_clients {
            self.implausible_time += elapsed;
        }
    }

    fn update(
        &mut self,
        own: &CounterReading,
        typical: &CounterReading,
        gets_clients: bool,
        elapsed: Duration,
    ) {
        // A load above 100% may have the wrong unit.
        let expected = typical.load.min(1.0) * (own.weight / typical.weight).min(1.0);
        if own.load >= PLAUSIBLE_FRACTION * expected {
            *self = CounterHistory {
                has_been_plausible: true,
                has_had_clients: true,
                ..CounterHistory::default()
            };
        } else if own.load > 0.0 && own.is_refilling && self.has_been_plausible {
            // With long sessions, a restarted node takes many minutes to fill.
            self.implausible_time = Duration::ZERO;
        } else if self.has_had_clients {
            if gets_clients {
                self.has_had_clients = false;
                self.peak_load = own.load;
                self.implausible_time = FILL_TIME;
            }
        } else if own.load > RISE_FACTOR * self.peak_load {
            self.peak_load = own.load;
            self.implausible_time = Duration::ZERO;
        } else if gets_clients {
            self.implausible_time += elapsed;
        }
    }
}

/// Returns the rates, if any, of the nodes that get their full share of the clients, by check and node key.
fn collect_readings<'p>(
    cluster: &Cluster,
    pools: &'p ClusterPools,
    reports: &NodeReports<'_>,
    now: Instant,
) -> BTreeMap<&'p Arc<str>, BTreeMap<&'p Arc<str>, Option<CounterReading>>> {
    let mut readings: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for target in pools.targets.iter().map(|state| &state.target) {
        let key = &target.spec.key;
        let node = usize::from(target.node);
        if target.spec.check.kind.reads_counter() && pools.pools.iter().any(|pool| pool.slots[node] == SLOTS)
        {
            let weight = cluster.nodes[node].weight.into();
            let is_refilling = pools.is_node_refilling(node, now);
            let reading = reports.check_load(key).map(|load| CounterReading { load, weight, is_refilling });
            readings.entry(&key.check).or_default().insert(&key.node, reading);
        }
    }
    readings
}

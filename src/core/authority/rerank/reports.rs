//! Combines load reports into the load of each node and cluster, for the balancer, the alerts and all views.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};

use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::health::check::CheckKind;
use crate::health::quality::{MAX_LOAD_AGE, ReportedLoad};
use crate::health::target::TargetKey;
use crate::health::verdict::Verdict;
use crate::steering::balance::input::{UTILIZATION_MAX, UtilizationReport};
use crate::steering::balance::settings::{BalanceConfig, LoadWatermarks};
use crate::steering::rerank::NodeLoadSource;
use crate::topology::cluster::Cluster;

/// The current reports of all nodes, by cluster and node key. A node's load is the highest among the latest reports
/// of its [sources](ReportedLoad).
#[derive(Default)]
pub struct NodeReports<'a>(HashMap<(&'a str, &'a str), NodeReport<'a>>);

struct NodeReport<'a> {
    /// The latest report of each source, even if it is out of range.
    sources: Vec<&'a ReportedLoad>,
    /// `None` if all reports are out of range or implausible.
    highest: Option<UtilizationReport>,
}

/// The reports of a cluster's available nodes, at least one. Nodes without a report are assumed to be as busy.
pub(super) struct ClusterReports(Vec<WeightedReport>);

struct WeightedReport {
    node: Arc<str>,
    report: UtilizationReport,
    weight: f64,
    /// The part of `weight` that is in rotation; above 0.
    available_weight: f64,
}

impl<'a> NodeReports<'a> {
    /// Omits reports that have expired, or whose check has since gone down.
    pub fn new(snapshot: &Snapshot, loads: &'a [ReportedLoad], now: Instant) -> NodeReports<'a> {
        if loads.is_empty() {
            return NodeReports::default();
        }
        let expiry = report_expiry(&snapshot.plan);
        let down_checks = find_down_checks(snapshot);

        let mut nodes: HashMap<(&'a str, &'a str), NodeReport<'a>> = HashMap::with_capacity(loads.len());
        for load in loads {
            let check = load.check.as_deref().unwrap_or_default();
            let down_since = down_checks.get(&(&*load.cluster, &*load.node, check));
            let is_withdrawn = down_since.is_some_and(|since| load.reported_at <= *since);
            if is_withdrawn || now.saturating_duration_since(load.reported_at) > expiry {
                continue;
            }
            let node = nodes.entry((&*load.cluster, &*load.node));
            node.or_insert(NodeReport { sources: Vec::new(), highest: None }).add_report(load);
        }
        let mut reports = NodeReports(nodes);
        reports.discard_constant_agents(snapshot);

        let high = snapshot.plan.balance.unwrap_or_default().watermarks.high();
        for node in reports.0.values_mut() {
            node.highest = node.find_highest(high, &snapshot.rank_adjustments.implausible_loads, now);
        }
        reports
    }

    /// Many agents always send a weight of 100%, and their cluster must not look empty. That weight therefore counts as a
    /// load of 0 only while another of the cluster's nodes in rotation sends less.
    fn discard_constant_agents(&mut self, snapshot: &Snapshot) {
        let mut constant = HashSet::new();
        for pools in &snapshot.pools {
            let targets = pools.targets.iter().map(|state| &state.target);
            let agents = targets.filter(|target| matches!(target.spec.check.kind, CheckKind::Agent));
            let mut serving = agents.clone().filter(|target| pools.is_node_in_rotation(target.node.into()));
            if !serving.any(|target| self.check_load(&target.spec.key) > Some(0.0)) {
                constant
                    .extend(agents.map(|target| (&target.spec.key.cluster, Some(&target.spec.key.check))));
            }
        }

        for node in self.0.values_mut() {
            node.sources
                .retain(|load| load.used > 0.0 || !constant.contains(&(&load.cluster, load.check.as_ref())));
        }
    }

    pub fn get(&self, cluster: &str, node: &str) -> Option<UtilizationReport> {
        self.0.get(&(cluster, node))?.highest
    }

    /// Returns whether `check`, or a push if that is `None`, has reported a valid load for the node.
    pub(super) fn has_source(&self, cluster: &str, node: &str, check: Option<&str>) -> bool {
        let mut sources = self.0.get(&(cluster, node)).into_iter().flat_map(|node| &node.sources);
        sources.any(|load| load.check.as_deref() == check && (0.0..=UTILIZATION_MAX).contains(&load.used))
    }

    /// Returns the load that the target's check has read, or the node's load if a pushed report is the highest.
    pub fn target_load(&self, target: &TargetKey) -> Option<f64> {
        let sources = &self.0.get(&(&*target.cluster, &*target.node))?.sources;
        let highest = sources.iter().max_by(|a, b| a.used.total_cmp(&b.used))?;
        if highest.check.is_none() {
            return Some(highest.used);
        }
        self.check_load(target)
    }

    pub(super) fn check_load(&self, target: &TargetKey) -> Option<f64> {
        let sources = &self.0.get(&(&*target.cluster, &*target.node))?.sources;
        sources.iter().find(|load| load.check.as_ref() == Some(&target.check)).map(|load| load.used)
    }

    /// Returns the weighted mean of the nodes in rotation, or of all nodes if none is in rotation.
    pub fn cluster_load(&self, cluster: &Cluster, pools: &ClusterPools) -> Option<f64> {
        let is_serving = pools.has_node_in_rotation();
        let reports =
            self.for_cluster(cluster, |node| f64::from(!is_serving || pools.is_node_in_rotation(node)))?;
        Some(reports.total_load().utilization)
    }

    /// `availability` maps the index of a node to the fraction of its capacity that is in rotation.
    pub(super) fn for_cluster(
        &self,
        cluster: &Cluster,
        availability: impl Fn(usize) -> f64,
    ) -> Option<ClusterReports> {
        let mut reports = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let Some(report) = self.get(&cluster.key, &node.key) else { continue };
            let weight = f64::from(node.weight);
            let available_weight = weight * availability(index);
            if available_weight > 0.0 {
                reports.push(WeightedReport {
                    node: Arc::clone(&node.key),
                    report,
                    weight,
                    available_weight,
                });
            }
        }
        (!reports.is_empty()).then_some(ClusterReports(reports))
    }
}

impl<'a> NodeReport<'a> {
    /// A check reads the load at each of the node's addresses, and peers relay what it read for them.
    fn add_report(&mut self, load: &'a ReportedLoad) {
        let Some(latest) = self.sources.iter_mut().find(|latest| latest.check == load.check) else {
            self.sources.push(load);
            return;
        };
        // A later copy must not look like a new report.
        let is_preferred = match load.is_copy_of(latest) {
            true => load.reported_at < latest.reported_at,
            false => load.reported_at > latest.reported_at,
        };
        if is_preferred {
            *latest = load;
        }
    }

    /// The result has the age of the highest report, or of a newer one that is also at or above `high`. A frequent
    /// source with a low load must not make an old report look new.
    fn find_highest(
        &self,
        high: f64,
        implausible: &BTreeSet<NodeLoadSource>,
        now: Instant,
    ) -> Option<UtilizationReport> {
        let valid = self.sources.iter().filter(|load| (0.0..=UTILIZATION_MAX).contains(&load.used));
        let valid = valid.filter(|load| implausible.is_empty() || !is_implausible(load, implausible));
        let utilization = valid.clone().map(|load| load.used).reduce(f64::max)?;

        let confirming = valid.filter(|load| load.used >= utilization.min(high));
        let reported_at = confirming.map(|load| load.reported_at).max()?;
        Some(UtilizationReport { utilization, age: now.saturating_duration_since(reported_at) })
    }
}

impl ClusterReports {
    /// Returns the load of all nodes, as a fraction of the available capacity.
    pub(super) fn total_load(&self) -> UtilizationReport {
        let used: f64 = self.0.iter().map(|node| node.report.utilization * node.weight).sum();
        UtilizationReport {
            utilization: (used / self.available_weight()).min(UTILIZATION_MAX),
            age: self.0.iter().map(|node| node.report.age).max().unwrap_or_default(),
        }
    }

    /// Returns the load of the node that a new client can expect to get.
    ///
    /// A load above 100% counts only as far as a second node confirms it, because one node may use a wrong unit. The
    /// age ignores the oldest quarter of the reports, because a saturated link loses some.
    pub(super) fn node_load(
        &self,
        watermarks: LoadWatermarks,
        omitted: Option<&BTreeSet<Arc<str>>>,
    ) -> UtilizationReport {
        let mut loads: Vec<f64> = self.0.iter().map(|node| node.report.utilization).collect();
        loads.sort_by(|a, b| b.total_cmp(a));
        let ceiling = loads.get(1).map_or(UTILIZATION_MAX, |second| second.max(1.0));
        let used: f64 =
            self.0.iter().map(|node| node.report.utilization.min(ceiling) * node.available_weight).sum();
        // Rounding must not put the mean of equal loads below a watermark that they reach.
        let lowest = loads[loads.len() - 1];
        let mut utilization = (used / self.available_weight()).clamp(lowest, ceiling);

        // Only other clusters can relieve an overloaded node that is not omitted. A second busy node must confirm that.
        let mut overloaded = self.0.iter().filter(|node| node.report.utilization > 1.0);
        let is_unrelieved =
            overloaded.any(|node| omitted.is_none_or(|omitted| !omitted.contains(&node.node)));
        if is_unrelieved
            && let Some(second) = loads.get(1)
            && *second >= watermarks.middle()
        {
            utilization = utilization.max(second.clamp(watermarks.high(), 1.0));
        }

        let mut ages: Vec<Duration> = self.0.iter().map(|node| node.report.age).collect();
        ages.sort_by(|a, b| b.cmp(a));
        UtilizationReport { utilization, age: ages[ages.len() / 4] }
    }

    fn available_weight(&self) -> f64 {
        self.0.iter().map(|node| node.available_weight).sum()
    }
}

fn is_implausible(load: &ReportedLoad, implausible: &BTreeSet<NodeLoadSource>) -> bool {
    let source = load.check.clone().map(|check| (Arc::clone(&load.cluster), Arc::clone(&load.node), check));
    source.is_some_and(|source| implausible.contains(&source))
}

/// Without load balancing, there is no `expiry` setting, so a report lasts for two probes of the slowest check.
fn report_expiry(plan: &Plan) -> Duration {
    if let Some(balance) = plan.balance {
        return balance.report_expiry;
    }
    let longest_interval = plan.targets.iter().map(|target| target.spec.check.interval).max();
    (2 * longest_interval.unwrap_or_default()).clamp(BalanceConfig::default().report_expiry, MAX_LOAD_AGE)
}

/// Returns since when a check has been down at all addresses of a node, by cluster, node and check key.
fn find_down_checks(snapshot: &Snapshot) -> HashMap<(&str, &str, &str), Instant> {
    let mut down_checks = HashMap::new();
    for pools in &snapshot.pools {
        let (down, others): (Vec<_>, Vec<_>) =
            pools.targets.iter().partition(|state| state.health.status.verdict == Verdict::Down);
        if down.is_empty() {
            continue;
        }

        for state in down {
            let key = &state.target.spec.key;
            let since = state.health.status.since;
            let latest = down_checks.entry((&*key.cluster, &*key.node, &*key.check)).or_insert(since);
            *latest = since.max(*latest);
        }
        for state in others {
            let key = &state.target.spec.key;
            down_checks.remove(&(&*key.cluster, &*key.node, &*key.check));
        }
    }
    down_checks
}

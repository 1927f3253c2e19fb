//! Determines whether the clients of drained nodes have left: by a client count, or else by the nodes' traffic.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use super::drain::MAX_IDLE_TRAFFIC_PERCENT;
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::health::check::HealthCheck;
use crate::health::load_source::LoadSource;
use crate::health::quality::ReportedLoad;
use crate::health::verdict::Verdict;
use crate::topology::cluster::{CheckId, ClusterId};
use crate::topology::machines::MachineId;

/// The longest time that a client count takes from its probe into a snapshot.
const COUNT_PUBLISH_DELAY: Duration = Duration::from_secs(1);
/// How late a traffic reading may be. A counter that is rarely updated gives one every 20 seconds.
const MAX_TRAFFIC_DELAY: Duration = Duration::from_secs(25);
/// How long a node without a reading must be down before its clients are assumed to be gone. A busy node
/// can fail its health check for a few seconds and keep all of them.
const DOWN_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The latest load that each check has read, by cluster, node and check.
pub(super) struct CheckReadings<'l>(HashMap<(&'l str, &'l str, &'l str), &'l ReportedLoad>);

/// A cluster, and the index of one of its nodes.
pub(super) type NodeIndex = (ClusterId, usize);

/// What the checks of some nodes say about their clients.
#[derive(Default)]
pub(super) struct RemainingClients {
    /// All addresses, checks and roles of a machine may count the same clients, so it has the highest count.
    counts: HashMap<MachineId, u32>,
    /// Caches [`checks_without_client_count`](crate::authority::plan::Plan::checks_without_client_count).
    checks_without_count: HashMap<ClusterId, BTreeSet<CheckId>>,
    /// That of the busiest node that has a service without a client count.
    pub(super) traffic_percent: Option<u32>,
    /// The time of the oldest reading.
    read_at: Option<Instant>,
    /// The nodes whose reading is missing.
    pub(super) uncounted: Vec<String>,
    /// The nodes for which no reading is expected.
    pub(super) unmeasured: Vec<String>,
}

impl<'l> CheckReadings<'l> {
    pub(super) fn new(loads: &'l [ReportedLoad]) -> CheckReadings<'l> {
        let mut latest: HashMap<_, &ReportedLoad> = HashMap::new();
        for load in loads {
            let Some(check) = &load.check else { continue };
            let entry = latest.entry((&*load.cluster, &*load.node, &**check)).or_insert(load);
            if load.reported_at > entry.reported_at {
                *entry = load;
            }
        }
        CheckReadings(latest)
    }

    pub(super) fn find_current(&self, state: &TargetState, now: Instant) -> Option<&ReportedLoad> {
        let spec = &state.target.spec;
        let load = *self.0.get(&(&*spec.key.cluster, &*spec.key.node, &*spec.key.check))?;
        (now <= load.reported_at + spec.check.interval + spec.check.timeout + MAX_TRAFFIC_DELAY)
            .then_some(load)
    }
}

impl RemainingClients {
    /// `other_roles` are the machine's nodes that are still in rotation. The machine's traffic includes theirs, and so
    /// does the count of a check that they share. Returns whether counts show that the node has no client at all.
    pub(super) fn add_node(
        &mut self,
        snapshot: &Snapshot,
        readings: &CheckReadings<'_>,
        (id, index): NodeIndex,
        other_roles: &[NodeIndex],
        now: Instant,
    ) -> bool {
        let cluster = snapshot.plan.inventory.cluster(id);
        let node = &cluster.nodes[index];
        let checks = group_by_check(snapshot, (id, index));
        let is_shared =
            |check| other_roles.iter().any(|role| group_by_check(snapshot, *role).contains_key(check));

        let without_count = self
            .checks_without_count
            .entry(id)
            .or_insert_with(|| snapshot.plan.checks_without_client_count(id));
        let needs_traffic = |check: &&CheckId| {
            without_count.contains(check) && other_roles.is_empty() && !cluster.is_external()
        };
        let traffic_checks: Vec<CheckId> = checks.keys().filter(needs_traffic).copied().collect();

        let mut is_counted = false;
        let mut is_measured = false;
        let mut is_missing = false;
        for (check_id, states) in &checks {
            let check = &*states[0].target.spec.check;
            let read_at = if check.kind.counts_clients() && !is_shared(check_id) {
                is_counted = true;
                self.add_count(MachineId::new(cluster, node), states, now)
            } else if traffic_checks.contains(check_id) && measures_traffic(check) {
                readings.find_current(states[0], now).map(|load| self.add_traffic(load))
            } else {
                continue;
            };

            is_measured |= read_at.is_some();
            is_missing |= read_at.is_none() && !is_dead(snapshot, id, &checks, *check_id, now);
            self.read_at = self.read_at.into_iter().chain(read_at).min();
        }

        let name = format!("{}/{}", cluster.key, node.key);
        if is_missing {
            self.uncounted.push(name);
        } else if !is_measured {
            self.unmeasured.push(name);
        }
        is_counted && traffic_checks.is_empty() && self.counts.get(&MachineId::new(cluster, node)) == Some(&0)
    }

    /// Returns the earliest time at which the count may have been read.
    fn add_count(&mut self, machine: MachineId, states: &[&TargetState], now: Instant) -> Option<Instant> {
        let count = states.iter().filter_map(|state| state.health.self_report.clients).max()?;
        let highest = self.counts.entry(machine).or_default();
        *highest = count.max(*highest);

        let check = &states[0].target.spec.check;
        now.checked_sub(check.interval + check.timeout + COUNT_PUBLISH_DELAY)
    }

    /// Returns the time of the reading.
    fn add_traffic(&mut self, load: &ReportedLoad) -> Instant {
        self.traffic_percent = self.traffic_percent.max(Some((100.0 * load.used).ceil() as u32));
        load.reported_at
    }

    pub(super) fn count(&self) -> Option<u64> {
        self.counts.values().map(|count| u64::from(*count)).reduce(|sum, count| sum + count)
    }

    /// Clients can connect until `cache_expiry`, so an earlier reading proves nothing.
    pub(super) fn have_left_after(&self, cache_expiry: Instant) -> bool {
        self.count().unwrap_or(0) == 0
            && self.traffic_percent.unwrap_or(0) <= MAX_IDLE_TRAFFIC_PERCENT
            && self.uncounted.is_empty()
            && self.read_at.is_none_or(|read_at| read_at >= cache_expiry)
    }
}

fn measures_traffic(check: &HealthCheck) -> bool {
    check.kind.load_source().is_some_and(LoadSource::measures_traffic)
}

fn group_by_check(snapshot: &Snapshot, (id, index): NodeIndex) -> BTreeMap<CheckId, Vec<&TargetState>> {
    let mut checks: BTreeMap<CheckId, Vec<&TargetState>> = BTreeMap::new();
    for state in snapshot.pools[id].targets.iter().filter(|state| usize::from(state.target.node) == index) {
        checks.entry(state.target.check).or_default().push(state);
    }
    checks
}

/// Returns whether a node with these `checks` has been down for so long that `source` may never have a reading again.
/// A failed exporter does not show that.
fn is_dead(
    snapshot: &Snapshot,
    id: ClusterId,
    checks: &BTreeMap<CheckId, Vec<&TargetState>>,
    source: CheckId,
    now: Instant,
) -> bool {
    let plan = &*snapshot.plan;
    let is_exporter = |check: CheckId| {
        checks[&check][0].target.spec.check.kind.has_load_source()
            && plan
                .pool_kinds
                .iter()
                .all(|kind| kind.effective_check(plan.inventory.cluster(id)) != Some(check))
    };
    let has_stayed_down = |check: CheckId| {
        checks[&check].iter().all(|state| {
            state.effective_verdict == Verdict::Down && now >= state.health.status.since + DOWN_GRACE_PERIOD
        })
    };

    let mut health_checks = checks.keys().copied().filter(|check| !is_exporter(*check)).peekable();
    if is_exporter(source) && health_checks.peek().is_some() {
        health_checks.all(has_stayed_down)
    } else {
        has_stayed_down(source)
    }
}

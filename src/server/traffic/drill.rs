//! Runs a drill: makes the probes of selected nodes fail, and records when health status and DNS responses
//! react.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;

use super::drill_targets::{DrilledAddresses, resolve_selectors};
use crate::process::random_u64;
use crate::stats::ServerStats;
use steerdns_config::text::duration;
use steerdns_core::authority::impact::clients::{describe_names_losing_answers, find_routes_losing_answers};
use steerdns_core::authority::plan::{RouteRole, ServiceRoute};
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::authority::snapshot::{PoolSnapshot, Snapshot};
use steerdns_core::health::drill::NodeKeys;
use steerdns_core::health::drill::{DRILL_POLL_TIMEOUT, DrilledNodes, MAX_DRILL_DURATION};
use steerdns_core::health::overrides::MAX_TEXT_CHARS;
use steerdns_core::health::target::TargetKey;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::event::EventPayload;
use steerdns_core::steering::choose::PoolStatus;
use steerdns_core::topology::cluster::{IpFamily, format_address};
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::DrillRequest;
use steerdns_io::admin::responses::{
    DrillAddressTimes, DrillDescription, DrillService, DrillState, DrillStatus, DrillTargetTimes,
};
use steerdns_io::clock::unix_now;
use steerdns_io::probe::runner::DrillReceiver;

/// Maximum number of targets, and of addresses, listed in a report.
const MAX_REPORT_ENTRIES: usize = 1000;

/// Tracks the running drill, or the most recent one.
pub(crate) struct DrillRunner {
    stats: Arc<ServerStats>,
    /// Publishes to the prober the nodes whose probes must fail.
    drilled_nodes: watch::Sender<Option<Arc<DrilledNodes>>>,
    latest: Option<DrillRun>,
}

/// One drill and its measurements.
struct DrillRun {
    /// A random ID, known only to the client that started the drill.
    id: u64,
    kill: Vec<String>,
    operator: String,
    started_at: Instant,
    /// When the requested duration runs out.
    expires_at: Instant,
    /// When the drill command last requested a report.
    last_polled: Instant,
    /// When the drill ended, and why.
    ended: Option<(Instant, &'static str)>,
    targets: BTreeMap<TargetKey, TargetTimeline>,
    /// The addresses that were in rotation when the drill started.
    addresses: BTreeMap<IpAddr, AddressTimeline>,
}

/// When a probe target's verdict changed during a drill.
#[derive(Default)]
struct TargetTimeline {
    suspect: Option<Instant>,
    down: Option<Instant>,
    /// When the target recovered after the drill ended.
    up: Option<Instant>,
}

/// When an address was removed from its clusters' DNS responses, and when it returned after the drill.
struct AddressTimeline {
    clusters: Vec<Arc<str>>,
    removed: Option<Instant>,
    restored: Option<Instant>,
}

impl DrillRunner {
    /// Also returns the receiver from which the prober learns whose probes to fail.
    pub(crate) fn new(stats: Arc<ServerStats>) -> (DrillRunner, DrillReceiver) {
        let (nodes, drill) = watch::channel(None);
        (DrillRunner { stats, drilled_nodes: nodes, latest: None }, drill)
    }

    /// If `id` is given, it must be the latest drill's, and the poll keeps the drill alive: one that nobody
    /// polls ends early.
    pub(crate) fn poll_drill(&mut self, id: Option<u64>, now: Instant) -> Result<DrillStatus, AdminError> {
        id.map_or(Ok(()), |id| self.check_id(id))?;
        if id.is_some()
            && let Some(run) = self.active_drill()
        {
            run.last_polled = now;
            let deadline = run.deadline();
            let extend_deadline = |nodes: &mut Option<Arc<DrilledNodes>>| {
                *nodes = nodes.as_ref().map(|nodes| Arc::new(nodes.with_end_time(deadline)));
            };
            self.drilled_nodes.send_modify(extend_deadline);
        }
        self.build_status(now)
    }

    pub(crate) fn cancel_drill(&mut self, id: u64, now: Instant) -> Result<DrillStatus, AdminError> {
        self.check_id(id)?;
        self.stop_drill("stopped by an operator", now);
        self.build_status(now)
    }

    /// Fails unless the latest drill has this ID.
    fn check_id(&self, id: u64) -> Result<(), AdminError> {
        let is_latest = self.latest.as_ref().is_some_and(|run| run.id == id);
        is_latest
            .then_some(())
            .ok_or_else(|| AdminError::not_found("no such drill; it may have already ended"))
    }

    /// Returns the latest drill, unless it has ended.
    fn active_drill(&mut self) -> Option<&mut DrillRun> {
        self.latest.as_mut().filter(|run| run.ended.is_none())
    }

    /// Validates the request, and starts the drill unless it is a dry run. Returns its expected impact.
    /// `before` is the current snapshot.
    pub(crate) fn start_drill(
        &mut self,
        request: &DrillRequest,
        publisher: &Publisher,
        before: &Snapshot,
        now: Instant,
    ) -> Result<DrillDescription, AdminError> {
        let plan = publisher.plan();
        let kill = resolve_selectors(&request.kill, &plan.inventory)?;
        let drill_duration = duration::parse_duration(&request.length)
            .filter(|drill_duration| !drill_duration.is_zero() && *drill_duration <= MAX_DRILL_DURATION);
        let drill_duration = drill_duration.ok_or_else(|| {
            AdminError::invalid(format!(
                "invalid drill duration `{}`: expected a value such as `60s` (the maximum is `10m`)",
                request.length
            ))
        })?;

        if let Some(run) = self.active_drill() {
            let kill = run.kill.join(", ");
            let remaining_secs = run.expires_at.saturating_duration_since(now).as_secs();
            return Err(AdminError::conflict(format!(
                "a drill started by {} is already running on {kill} ({remaining_secs}s remaining)",
                run.operator
            )));
        }
        if before.isolated_since.is_some() {
            return Err(AdminError::conflict(
                "cannot run a drill while this nameserver may be isolated from the network",
            ));
        }

        let failing = DrilledAddresses::find(&plan.inventory, &kill);
        // A drill cannot measure addresses that are not in rotation, because the node is drained or down, or
        // its address family is not served.
        let is_served = |address: &IpAddr| {
            let clusters = failing.cluster_keys(&plan.inventory, *address);
            clusters.iter().any(|cluster| is_in_rotation(before, cluster, *address))
        };
        let (in_rotation, not_in_rotation): (Vec<IpAddr>, Vec<IpAddr>) =
            failing.0.keys().copied().partition(is_served);
        if in_rotation.is_empty() {
            return Err(AdminError::conflict(
                "cannot run a drill: none of the selected nodes is in rotation",
            ));
        }

        let is_drilled =
            |target: &_| kill.iter().any(|selector| selector.matches_target(&plan.inventory, target));
        let after = publisher.simulate_failure(is_drilled, now);
        // Just after a total outage, `before` still fails open, so no client would seem to lose its answer.
        let settled = publisher.simulate_no_change(now);
        let unserved_routes = find_routes_losing_answers(&settled, &after);
        let format_route = |route: &&ServiceRoute| {
            let owner = &plan.service(route.service).owner;
            format!("{owner} {}", route.rtype_name())
        };
        let unserved: Vec<String> = unserved_routes
            .iter()
            .map(format_route)
            .chain(describe_names_losing_answers(&settled, &after))
            .collect();
        if !unserved.is_empty() && !request.force {
            return Err(AdminError::conflict(format!(
                "queries for {} would get no usable answer; select fewer nodes, or pass `--force`",
                unserved.join(", ")
            )));
        }

        let affected_routes =
            plan.routes.iter().filter(|route| route.role != RouteRole::Backup).filter(|route| {
                let policy = plan.service(route.service).policy;
                let clusters = &plan.policy(policy).clusters;
                failing.0.iter().any(|(ip, nodes)| {
                    IpFamily::from_address(*ip) == route.family
                        && nodes.iter().any(|(id, _)| clusters.contains(id))
                })
            });
        let services = affected_routes
            .map(|route| DrillService { service: format_route(&route), ttl_secs: route.ttl_secs })
            .collect();

        let nodes = failing.0.values().flatten();
        let nodes: NodeKeys = nodes
            .map(|(id, node)| (Arc::clone(&plan.inventory.cluster(*id).key), Arc::clone(&node.key)))
            .collect();
        let format_machine = |address: &IpAddr| failing.format_machine(&plan.inventory, *address);
        let machines: BTreeSet<String> = failing.0.keys().map(format_machine).collect();
        let selector_names: Vec<String> = kill.iter().map(ToString::to_string).collect();
        let preview = DrillDescription {
            state: DrillState::Dry,
            id: None,
            kill: selector_names.clone(),
            nodes: machines.into_iter().collect(),
            addresses: in_rotation.iter().copied().map(format_address).collect(),
            not_in_rotation: not_in_rotation
                .iter()
                .map(|address| format!("{} {}", format_machine(address), format_address(*address)))
                .collect(),
            duration_secs: drill_duration.as_secs_f64(),
            services,
            unserved,
            queries: Vec::new(),
            query_addr: None,
        };
        if request.dry {
            return Ok(preview);
        }

        let who: String = request.who.chars().filter(|c| !c.is_control()).take(MAX_TEXT_CHARS).collect();
        let new_timeline = |ip: &IpAddr| {
            let clusters = failing.cluster_keys(&plan.inventory, *ip);
            (*ip, AddressTimeline { clusters, removed: None, restored: None })
        };
        let targets = before.pools.iter().flat_map(|pools| &pools.targets);
        let expected_to_fail = targets.filter(|status| {
            let key = &status.target.spec.key;
            is_drilled(&status.target)
                && in_rotation.contains(&key.address)
                && status.health.status.verdict != Verdict::Down
        });
        let run = DrillRun {
            // Use 53 bits so that every JSON parser preserves the number exactly.
            id: random_u64().map_err(|error| AdminError::internal(error.to_string()))? >> 11,
            kill: selector_names,
            started_at: now,
            expires_at: now + drill_duration,
            last_polled: now,
            ended: None,
            targets: expected_to_fail
                .map(|status| (status.target.spec.key.clone(), TargetTimeline::default()))
                .collect(),
            addresses: in_rotation.iter().map(new_timeline).collect(),
            operator: who,
        };

        let kill = run.kill.join(", ");
        let who = &run.operator;
        let drill_duration = duration::format_duration(drill_duration);
        self.log_event(
            &kill,
            who,
            &format!("drill started: all probes of {kill} will fail for {drill_duration}"),
        );

        let description = format!("simulated by {who} for {drill_duration}");
        self.drilled_nodes.send_replace(Some(Arc::new(DrilledNodes::new(
            nodes,
            run.deadline(),
            &description,
        ))));
        let id = Some(run.id);
        self.latest = Some(run);
        Ok(DrillDescription { state: DrillState::Running, id, ..preview })
    }

    /// The result is empty unless a drill is running.
    pub(crate) fn drilled_nodes(&self) -> NodeKeys {
        self.drilled_nodes.borrow().as_ref().map(|drilled| drilled.nodes().clone()).unwrap_or_default()
    }

    fn stop_drill(&mut self, reason: &'static str, now: Instant) {
        let Some(run) = self.active_drill() else { return };
        run.ended = Some((now, reason));
        let kill = run.kill.join(", ");
        let who = run.operator.clone();
        self.drilled_nodes.send_replace(None);
        self.log_event(&kill, &who, &format!("drill on {kill} ended: {reason}"));
    }

    /// Also adds `message` to the event stream. `kill` names the affected nodes, and `who` the operator.
    fn log_event(&self, kill: &str, who: &str, message: &str) {
        let payload = EventPayload::Drill { kill: kill.into(), who: who.into(), description: message.into() };
        self.stats.events().publish(unix_now(), &payload);
    }

    /// Records when the drilled nodes change health, and when their addresses leave and rejoin the rotation.
    /// Stops the drill if it has expired or is no longer polled, or if this server is isolated.
    pub(crate) fn observe_changes(&mut self, snapshot: &Snapshot, changes: &StateChanges, now: Instant) {
        let Some(run) = &mut self.latest else { return };
        let is_over = run.ended.is_some();
        for transition in &changes.verdicts {
            let Some(timeline) = run.targets.get_mut(&transition.spec.key) else { continue };
            let timestamp = match transition.to {
                Verdict::Suspect { .. } => &mut timeline.suspect,
                Verdict::Down => &mut timeline.down,
                Verdict::Up if is_over => &mut timeline.up,
                _ => continue,
            };
            timestamp.get_or_insert(now);
        }

        for (address, timeline) in &mut run.addresses {
            let is_served =
                || timeline.clusters.iter().any(|cluster| is_in_rotation(snapshot, cluster, *address));
            match timeline.removed {
                None if !is_over && !is_served() => timeline.removed = Some(now),
                Some(_) if is_over && timeline.restored.is_none() && is_served() => {
                    timeline.restored = Some(now)
                }
                _ => {}
            }
        }

        let reason = match () {
            () if is_over => return,
            () if now >= run.expires_at => "duration elapsed",
            () if now >= run.deadline() => "the drill command stopped polling",
            () if snapshot.isolated_since.is_some() => "this nameserver may be isolated from the network",
            () => return,
        };
        self.stop_drill(reason, now);
    }

    /// Fails if there has been no drill.
    fn build_status(&self, now: Instant) -> Result<DrillStatus, AdminError> {
        let run = self
            .latest
            .as_ref()
            .ok_or_else(|| AdminError::not_found("no drill has run since the server started"))?;
        let elapsed_secs = |time: Instant| time.saturating_duration_since(run.started_at).as_secs_f64();
        let targets = run.targets.iter().take(MAX_REPORT_ENTRIES).map(|(key, timeline)| DrillTargetTimes {
            cluster: key.cluster.to_string(),
            node: key.node.to_string(),
            address: format_address(key.address),
            check: key.check.to_string(),
            suspect_secs: timeline.suspect.map(elapsed_secs),
            down_secs: timeline.down.map(elapsed_secs),
            up_secs: timeline.up.map(elapsed_secs),
        });
        let addresses =
            run.addresses.iter().take(MAX_REPORT_ENTRIES).map(|(address, timeline)| DrillAddressTimes {
                address: format_address(*address),
                removed_secs: timeline.removed.map(elapsed_secs),
                restored_secs: timeline.restored.map(elapsed_secs),
            });
        Ok(DrillStatus {
            state: if run.ended.is_some() { DrillState::Over } else { DrillState::Running },
            elapsed_secs: elapsed_secs(now),
            ended_secs: run.ended.map(|(time, _)| elapsed_secs(time)),
            end_reason: run.ended.map(|(_, reason)| reason.into()),
            targets: targets.collect(),
            addresses: addresses.collect(),
        })
    }
}

impl DrillRun {
    /// Returns when this drill will end unless it is polled again, which is no later than its expiry.
    fn deadline(&self) -> Instant {
        self.expires_at.min(self.last_polled + DRILL_POLL_TIMEOUT)
    }
}

/// Returns whether responses that select `cluster` can contain `address`.
fn is_in_rotation(snapshot: &Snapshot, cluster: &Arc<str>, address: IpAddr) -> bool {
    let Some(id) = snapshot.plan.inventory.find_id(cluster) else { return false };
    let pools = &snapshot.pools[id];
    // The only node of an external target has a placeholder address that never appears in a response.
    let is_external = snapshot.plan.inventory.cluster(id).is_external();
    let contains_address = |pool: &PoolSnapshot| match is_external {
        true => pool.pool.status == PoolStatus::Up && pool.slots.iter().any(|slots| *slots > 0),
        false => pool.sets_in_rotation().contains(address),
    };
    let kinds = snapshot.plan.pool_kinds.iter().zip(&pools.pools);
    kinds
        .into_iter()
        .any(|(kind, pool)| kind.family == IpFamily::from_address(address) && contains_address(pool))
}

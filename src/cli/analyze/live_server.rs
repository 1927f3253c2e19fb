//! Fetches the state of the running server, and starts simulations from it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use serde_json::Value;

use super::live_notes::{LiveNotes, is_in_slow_start};
use super::simulation::SimulationBaseline;
use super::stored_nodes::{StoredNodes, add_stored_nodes};
use crate::cli::support::control_client::{ControlClient, ControlError, parse_reply};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::live_state::{LiveOverride, LiveState, OmittedState};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::state_table::transfer::{LiveTargetHealth, LiveVerdict};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ServerStatus, TargetStatus};

/// The parts of the compiled configuration's JSON form that routing depends on.
const ROUTING_SECTIONS: [&str; 4] = ["services", "policies", "checks", "clusters"];

/// What the running server has reported about itself.
pub(crate) struct LiveServer {
    state: LiveState,
    /// Whether the server has the `/live-state` route. Otherwise, `state` has only what `/status` shows.
    is_complete: bool,
    /// The server's compiled configuration.
    plan: Value,
}

impl LiveServer {
    /// An older server provides only a part of the state.
    pub(crate) fn fetch(server: &ControlClient) -> Result<LiveServer, String> {
        let (state, is_complete) = match server.get("/live-state") {
            Ok(reply) => (parse_reply(&reply)?, true),
            Err(ControlError::Rejected(_)) => (approximate_state(&server.get_typed("/status")?), false),
            Err(error) => return Err(error.into()),
        };
        Ok(LiveServer { state, is_complete, plan: server.get_json("/plan")? })
    }

    /// Returns `None` if the server is too old to report them.
    pub(crate) fn inventory_nodes(&self) -> Option<StoredNodes> {
        self.is_complete.then(|| StoredNodes::from_memberships(self.state.inventories.clone()))
    }

    /// Falls back to the nodes stored in `state_dir` if the server is too old to report them.
    pub(crate) fn add_inventory_nodes(&self, plan: Plan, state_dir: &Path) -> Arc<Plan> {
        match self.inventory_nodes() {
            Some(nodes) => nodes.apply_to(&Arc::new(plan)),
            None => add_stored_nodes(plan, state_dir),
        }
    }

    /// Starts from the server's state, with the nodes in `down` down as well. Also describes that state and
    /// what it lacks.
    pub(crate) fn start_simulation(
        &self,
        plan: &Arc<Plan>,
        down: &[NodeSelector],
    ) -> (SimulationBaseline, LiveNotes) {
        let now = Instant::now();
        let (publisher, unmatched) = Publisher::from_live_state(Arc::clone(plan), &self.state, now);
        self.build_baseline(publisher, &unmatched, down, now)
    }

    /// Like [`LiveServer::start_simulation`], after a reload from `old` to `new`.
    pub(crate) fn simulate_reload(
        &self,
        old: &Arc<Plan>,
        new: &Arc<Plan>,
    ) -> (SimulationBaseline, LiveNotes) {
        if self.is_running(new) {
            return self.start_simulation(new, &[]);
        }

        let now = Instant::now();
        let (mut publisher, _) = Publisher::from_live_state(Arc::clone(old), &self.state, now);
        let unmatched = publisher.simulate_reload(Arc::clone(new), &self.state, now);
        self.build_baseline(publisher, &unmatched, &[], now)
    }

    fn build_baseline(
        &self,
        mut publisher: Publisher,
        unmatched: &BTreeSet<Arc<str>>,
        down: &[NodeSelector],
        now: Instant,
    ) -> (SimulationBaseline, LiveNotes) {
        let current = publisher.publish(now).0.unwrap_or_default();
        let mut notes = LiveNotes::new(&current, self.state.omitted, unmatched);
        if !self.is_complete {
            notes.add_warning(
                "the running server is an older version, so this prediction ignores manual failback, slow \
                 start, hold-down, probe regions and current load",
            );
        }
        (SimulationBaseline::from_publisher(publisher, down, now), notes)
    }

    /// Returns whether any node was still in slow start.
    pub(crate) fn finish_slow_starts(&mut self, plan: &Arc<Plan>) -> bool {
        let (simulation, _) = self.start_simulation(plan, &[]);
        self.state.targets.iter_mut().for_each(|target| target.recovered_ms_ago = None);
        self.state.failbacks.iter_mut().for_each(|failback| failback.released_ms_ago = None);
        self.state.admissions.clear();
        simulation.snapshot.pools.iter().any(|pools| is_in_slow_start(pools))
    }

    /// Adds a warning if the server is not running the [`ROUTING_SECTIONS`] of `plan`. `subject` names `plan`
    /// in the warning.
    pub(crate) fn check_configuration(&self, plan: &Plan, subject: &str, notes: &mut LiveNotes) {
        if !self.is_running(plan) {
            notes.add_warning(format!(
                "this prediction uses {subject}, which differs from the configuration that the server is running"
            ));
        }
    }

    fn is_running(&self, plan: &Plan) -> bool {
        // Both sides must pass through the parser, which can change the last digit of a number.
        let mut local: Value = serde_json::from_str(&plan.to_json(None).to_string()).unwrap_or_default();
        let mut running = self.plan.clone();
        // Nodes that come and go at runtime are not configuration.
        let clusters = plan.inventory.clusters.iter().enumerate();
        for (index, _) in
            clusters.filter(|(_, cluster)| cluster.discovery.is_some() || cluster.writer.is_some())
        {
            for json in [&mut local, &mut running] {
                if let Some(nodes) = json.pointer_mut(&format!("/clusters/{index}/nodes")) {
                    *nodes = Value::Null;
                }
            }
        }
        ROUTING_SECTIONS.into_iter().all(|section| local[section] == running[section])
    }
}

/// For a server that is too old to report its complete state.
fn approximate_state(status: &ServerStatus) -> LiveState {
    let to_health = |cluster: &Arc<str>, target: &TargetStatus| {
        let verdict = match target.counts_as {
            DisplayState::Up | DisplayState::Suspect | DisplayState::HeldUp => LiveVerdict::Up,
            DisplayState::Unknown => LiveVerdict::Unknown,
            _ => LiveVerdict::Down,
        };
        LiveTargetHealth {
            cluster: Arc::clone(cluster),
            node: Arc::clone(&target.node),
            address: target.address.clone(),
            check: Arc::clone(&target.check),
            status: verdict,
            without_hold_down: verdict,
            draining: target.drain,
            never_up: target.is_starting,
            age_s: target.health().age_s,
            cause: target.health().cause.clone(),
            ..LiveTargetHealth::default()
        }
    };
    let mut targets = Vec::new();
    for cluster in &status.clusters {
        targets.extend(cluster.targets.iter().map(|target| to_health(&cluster.cluster, target)));
    }

    let active = status.overrides.iter().filter(|entry| entry.begins_in_s.is_none());
    let overrides = active.map(|entry| LiveOverride {
        covered_addresses: Default::default(),
        current_targets: None,
        target: entry.target.clone(),
        addresses: entry.addresses.clone(),
        kind: entry.verdict.to_string(),
        who: Arc::clone(&entry.who),
        why: Arc::clone(&entry.why),
        ends_in_ms: None,
    });

    let omitted = OmittedState {
        scheduled_overrides: status.overrides.iter().any(|entry| entry.begins_in_s.is_some()),
        warming_up: status.warming,
        frozen_health: status.doubting_s.is_some(),
        ..OmittedState::default()
    };
    LiveState { targets, overrides: overrides.collect(), omitted, ..LiveState::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_of_an_older_server_provides_health_and_active_overrides() {
        let target =
            json!({ "node": "lhr-1", "address": "192.0.2.12", "verdict": "up", "counts_as": "down" });
        let status = json!({
            "clusters": [{ "cluster": "lhr", "targets": [target] }],
            "overrides": [
                { "target": "fra", "verdict": "drain" },
                { "target": "iad", "verdict": "down", "begins_in_s": 60 },
            ],
        });
        let state = approximate_state(&serde_json::from_value(status).unwrap());
        assert_eq!((&*state.targets[0].cluster, state.targets[0].status), ("lhr", LiveVerdict::Down));
        let overrides: Vec<_> = state.overrides.iter().map(|entry| (&*entry.target, &*entry.kind)).collect();
        assert_eq!(overrides, [("fra", "drain")]);
        assert!(state.omitted.scheduled_overrides);
    }
}

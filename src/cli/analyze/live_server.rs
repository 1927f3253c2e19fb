//! Fetches the state of the running server, and starts simulations from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::live_notes::{LiveNotes, is_in_slow_start};
use super::simulation::SimulationBaseline;
use super::stored_nodes::StoredNodes;
use crate::cli::support::control_client::{ControlClient, ControlError, parse_reply};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::live_state::LiveState;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::geo::location_table::LocationTable;

/// What the running server has reported about itself.
pub(crate) struct LiveServer {
    state: LiveState,
}

impl LiveServer {
    pub(crate) fn fetch(server: &ControlClient) -> Result<LiveServer, String> {
        Ok(LiveServer { state: server.get_typed("/live-state")? })
    }

    /// Returns `None` if no server is running. Fails if one may be running, but does not report its state.
    pub(crate) fn fetch_if_running(server: &ControlClient) -> Result<Option<LiveServer>, String> {
        match server.get("/live-state") {
            Ok(reply) => Ok(Some(LiveServer { state: parse_reply(&reply)? })),
            Err(ControlError::NotRunning(_)) => Ok(None),
            Err(error) => {
                Err(format!("{error}; alternatively, use --offline to assume that all nodes are up"))
            }
        }
    }

    pub(crate) fn inventory_nodes(&self) -> StoredNodes {
        StoredNodes::from_memberships(self.state.inventories.clone())
    }

    /// Returns `plan` with the server's drains for some clients. `geo_fingerprint` identifies `locations`.
    pub(crate) fn apply_market_drains(
        &self,
        plan: Arc<Plan>,
        locations: &LocationTable,
        geo_fingerprint: u64,
    ) -> Arc<Plan> {
        let drains = self.state.market_drains();
        if drains.is_empty() {
            return plan;
        }
        Arc::new(plan.with_market_maps(plan.compile_market_drains(drains, locations, geo_fingerprint)))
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
        if self.is_running(new) == Some(true) {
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
        let notes = LiveNotes::new(&current, self.state.omitted, unmatched);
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

    /// Adds a warning if the server runs other settings than those of `plan`. `subject` names `plan` in the warning.
    pub(crate) fn check_configuration(&self, plan: &Plan, subject: &str, notes: &mut LiveNotes) {
        if self.is_running(plan) == Some(false) {
            notes.add_warning(format!(
                "this prediction uses {subject}, which differs from the configuration that the server is running"
            ));
        }
    }

    /// Returns `None` if the server does not report its settings.
    fn is_running(&self, plan: &Plan) -> Option<bool> {
        self.state.settings.as_ref().map(|running| *running == plan.settings_digest())
    }
}

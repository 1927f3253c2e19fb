//! Follows the progress of `drain` and `down` overrides, for the status and the operator's reply.

use std::time::{Duration, Instant};

use crate::handle::ServerHandle;
use crate::requests::PublisherRequest;
use steerdns_config::text::duration::format_duration;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::time::humanize_rfc3339;
use steerdns_core::health::overrides::{ClearScope, OverrideChange, RuntimeOverride};
use steerdns_core::observability::status::{DrainInputs, DrainProgress, OverrideStatus};
use steerdns_core::topology::machines::count_machines;
use steerdns_io::clock::{read_clocks, unix_now};

/// How often the progress is updated between requests.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the progress periodically, to notice when nodes have left rotation on every nameserver. Runs until
/// the runtime shuts down.
pub(crate) async fn track_drains(handle: ServerHandle) {
    loop {
        tokio::time::sleep(UPDATE_INTERVAL).await;
        let snapshot = arc_swap::Guard::into_inner(handle.context.snapshot_cell.load());
        for ended in &snapshot.inventories.ended_overrides {
            handle.clear_ended_override(ended).await;
        }
        if !snapshot.overrides.is_empty() {
            let handle = handle.clone();
            // This takes a while with thousands of services.
            let _ = tokio::task::spawn_blocking(move || handle.update_drain_progress(&snapshot)).await;
        }
    }
}

impl ServerHandle {
    /// Clears an override that has ended with its machine in the whole fleet.
    async fn clear_ended_override(&self, ended: &RuntimeOverride) {
        let Some(fleet) = self.fleet.get() else { return };
        let commands = fleet.lock_commands().await;
        if !fleet.member().is_superseded(ended, read_clocks()) {
            let scope = ClearScope::Fleet(ended.identity().start_unix_ms);
            let change = OverrideChange::Clear(ended.target.clone(), scope);
            // This only acknowledges the end, and fails only during shutdown.
            let _ = self.context.requests.call(|reply| PublisherRequest::FleetOverride(change, reply)).await;
            commands.clear_ended_override(ended);
        }
    }

    /// `statuses` must list the overrides of `snapshot` in order.
    pub(crate) fn add_drain_progress(&self, snapshot: &Snapshot, statuses: &mut [OverrideStatus]) {
        for (status, progress) in statuses.iter_mut().zip(self.update_drain_progress(snapshot)) {
            status.progress = progress;
        }
    }

    /// Returns a line that says how long cached answers can still send clients to the nodes, or `None` if
    /// `runtime` takes none out of rotation.
    pub(crate) fn describe_cache_time(&self, runtime: &RuntimeOverride) -> Option<String> {
        let snapshot = arc_swap::Guard::into_inner(self.context.snapshot_cell.load());
        let mut overrides = snapshot.overrides.iter().chain(&snapshot.scheduled);
        let index = overrides.position(|other| other.identity() == runtime.identity())?;
        let progress = self.update_drain_progress(&snapshot).swap_remove(index)?;
        let nodes = snapshot.plan.inventory.nodes();
        let node_count = count_machines(nodes.filter(|(cluster, node)| runtime.matches_node(cluster, node)));
        (progress.cache_time_s > 0).then(|| format_cache_time(runtime, node_count, &progress))
    }

    /// Active overrides come first, then scheduled ones. An entry is `None` for an `up` override, or if its
    /// nodes are no longer configured.
    fn update_drain_progress(&self, snapshot: &Snapshot) -> Vec<Option<DrainProgress>> {
        let pending_servers = |runtime: &RuntimeOverride| match self.fleet.get() {
            Some(fleet) => fleet.member().peers_without_override(runtime, read_clocks()),
            // The other nameservers may never have received the override, or may have cleared it.
            None if runtime.stamp.is_some() && self.fleet.is_outside_fleet() => {
                vec!["the rest of the fleet".into()]
            }
            None => Vec::new(),
        };
        let lost_servers =
            self.fleet.get().map(|fleet| fleet.member().lost_peers(Instant::now())).unwrap_or_default();

        let stats = &self.context.stats;
        let mut tracker = stats.state.drain_tracker();
        tracker.update(DrainInputs {
            snapshot,
            steering: stats.state.steering_drain_timing(),
            pending_servers: &pending_servers,
            lost_servers: &lost_servers,
            loads: &stats.state.load_reports(),
            pending_evictions: &stats.metrics.evictions.pending_addresses(),
            now: Instant::now(),
            unix_now: unix_now(),
        })
    }
}

fn format_cache_time(runtime: &RuntimeOverride, node_count: usize, progress: &DrainProgress) -> String {
    if !progress.in_rotation.is_empty() {
        return format!("not safe to stop: {}", progress.describe_rotation());
    }
    let cache_time = Duration::from_secs(progress.cache_time_s);
    let users = match progress.content_steering {
        true => "players with Content Steering may use",
        false => "caches may return",
    };
    let nodes = if node_count == 1 { "the node" } else { "the nodes" };
    let until = humanize_rfc3339(&progress.caches_expire);
    let end = match (progress.pending_servers.is_empty(), runtime.scheduled_start) {
        (true, None) => format!(", until {until}"),
        (true, Some(_)) => format!(" after the override starts, until {until}"),
        (false, _) => " after the override takes effect on all nameservers".to_owned(),
    };
    let expires_first = runtime.until.is_some_and(|expiry| expiry <= runtime.start_time() + cache_time);
    let caveat = if expires_first { ", but the override expires before then" } else { "" };
    format!(
        "{users} {nodes} for {}{end}{caveat}; connected clients stay until they disconnect",
        format_duration(cache_time)
    )
}

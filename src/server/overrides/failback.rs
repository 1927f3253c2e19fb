//! Failback: persists its state, logs client limits, and describes the effect of `clear` on clients.

use std::time::{Instant, SystemTime};

use crate::state_writer::StateWriter;
use steerdns_config::text::duration;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::health::overrides::{ClearScope, NodeSelector};
use steerdns_io::state::{self, FAILBACKS_FILE};

/// Returns a line for each cluster that gets its clients back when `target` is cleared in `scope`.
pub(crate) fn describe_failbacks(
    publisher: &Publisher,
    target: &NodeSelector,
    scope: ClearScope,
) -> Vec<String> {
    let inventory = &publisher.plan().inventory;
    let released = if scope.releases_failback() { publisher.releasable_clusters(target) } else { Vec::new() };
    let describe = |id| {
        let cluster = inventory.cluster(id);
        match publisher.is_held_back(id) {
            // The cluster is down, or an override currently keeps it out of rotation.
            false => format!("{}: clients will fail back as soon as the cluster is up", cluster.key),
            true if cluster.slow_start.is_zero() => format!("{}: clients are failing back", cluster.key),
            true => {
                format!(
                    "{}: clients are failing back gradually over {} (the cluster's `ramp` setting)",
                    cluster.key,
                    duration::format_duration(cluster.slow_start)
                )
            }
        }
    };
    released.into_iter().map(describe).collect()
}

/// Queues a write of the failback state, so that a restart does not return clients early.
pub(crate) fn persist_failbacks(state_writer: &StateWriter, publisher: &Publisher) {
    let stored = publisher.failbacks().to_stored(Instant::now());
    let now = SystemTime::now();
    state_writer.enqueue(FAILBACKS_FILE, move |state_dir| state::write_failbacks(state_dir, &stored, now));
}

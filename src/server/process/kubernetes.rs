//! Adapts to running in a Kubernetes pod, and warns about features that need a fleet there.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::process::threads::delaying_interval;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_io::state;

/// How often to check whether a feature that needs a fleet has come into use.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether this process runs in a Kubernetes pod. The kubelet sets this variable in every container.
pub(crate) fn is_in_pod() -> bool {
    std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}

/// In a Kubernetes pod, makes the DNSSEC keys in the state directory private again. With `fsGroup`, mounting
/// a volume can give the pod's group access to all its files, and such keys would be rejected.
pub(crate) fn restore_key_permissions(state_dir: &Path) {
    if is_in_pod() {
        state::revoke_group_access_to_keys(state_dir);
    }
}

/// Warns whenever this pod, which is not in a fleet, starts to use a feature that needs shared state. Runs
/// until the task is dropped.
pub(crate) async fn warn_about_unshared_state(snapshot_cell: Arc<SnapshotCell>) {
    let mut tick = delaying_interval(CHECK_INTERVAL);
    let mut reported = Vec::new();
    loop {
        tick.tick().await;
        let problems = find_unshared_state(&snapshot_cell.load());
        for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
            tracing::warn!(
                "running on Kubernetes without `[fleet]`, so {problem}; if you run more than one pod or have \
                 no persistent volume, use the StatefulSet manifests"
            );
        }
        reported = problems;
    }
}

/// Returns a warning for each feature in use (DNSSEC, dynamic updates, overrides) that misbehaves across
/// several pods without a fleet.
fn find_unshared_state(snapshot: &Snapshot) -> Vec<&'static str> {
    let problems = [
        (
            snapshot.plan.served_zones.iter().any(|zone| zone.dnssec.is_some()),
            "each pod generates its own DNSSEC keys, which breaks validation",
        ),
        (snapshot.plan.has_dynamic_zone(), "only the pod that receives a dynamic update serves its records"),
        (!snapshot.overrides.is_empty(), "an override applies only to the pod that received it"),
    ];
    problems.into_iter().filter(|(is_used, _)| *is_used).map(|(_, problem)| problem).collect()
}

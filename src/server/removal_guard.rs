//! Guards against destructive reloads: compares a new configuration with what was served before, and either
//! alerts or waits for operator confirmation.
//!
//! ```text
//! baseline (also persisted for the next run) --RemovalCheck: new configuration-->
//!     few removals:  the new configuration becomes the baseline
//!     many removals: the baseline stays, and an alert fires until the services return or an operator accepts the removals
//!                    with `losses = "hold"`: the configuration is rejected until then
//! ```
//!
//! The packaged example has no clients to protect, so it leaves the baseline empty.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::state_writer::StateWriter;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::server::{RemovalPolicy, ServerConfig};
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::authority::impact::drained_nodes::RotationState;
use steerdns_core::authority::impact::removals::{RemovalBaseline, RemovalReport};
use steerdns_core::authority::plan::Plan;
use steerdns_core::health::overrides::OverrideStore;
use steerdns_core::observability::alert::condition::large_removal::{CONFIRM_COMMAND, LargeRemoval};
use steerdns_core::topology::cluster::NodeAddress;
use steerdns_io::load::LoadedConfig;
use steerdns_io::state::{self, REMOVAL_BASELINE_FILE, StoredRemovalBaseline};

/// An operator's decision about a destructive change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OperatorConfirmation {
    #[default]
    Unconfirmed,
    /// The removals are intended.
    Accepted,
    /// Restore the last good configuration, regardless of the files on disk.
    LastGood,
}

/// What a new configuration serves, and what it removes.
#[derive(Debug, Default)]
pub(crate) struct RemovalCheck {
    pub(crate) removals: RemovalReport,
    served: Arc<RemovalBaseline>,
    /// The local port at which all nodes are probed, if they are placeholders.
    placeholder_port: Option<u16>,
    /// The removals that the new configuration would cause, if it is waiting for operator confirmation.
    pub(crate) pending_removals: Option<LargeRemoval>,
}

impl RemovalCheck {
    /// Like [`RemovalCheck::evaluate`], but reads the dynamic records and the overrides from the state
    /// directory.
    pub(crate) fn evaluate_at_startup(
        baseline: &StoredRemovalBaseline,
        loaded: &LoadedConfig,
    ) -> RemovalCheck {
        let state_dir = &loaded.server.state;
        let records = || Arc::new(read_stored_records(state_dir));
        RemovalCheck::evaluate(baseline, &loaded.plan, records, || read_stored_rotation(state_dir))
    }

    /// Finds the services, addresses and records of `baseline` that `plan` would stop serving. Calls
    /// `records` only if `plan` changes which dynamic records a zone serves, and `rotation` only if the
    /// change would otherwise be destructive.
    pub(crate) fn evaluate(
        baseline: &StoredRemovalBaseline,
        plan: &Plan,
        records: impl FnOnce() -> Arc<DynamicZones>,
        rotation: impl FnOnce() -> RotationState,
    ) -> RemovalCheck {
        let served = RemovalBaseline::from_plan(plan);
        let mut removals = baseline.baseline.find_removals(&served, plan);
        if removals.destructive_summary().is_some() {
            removals =
                baseline.baseline.without_drained_nodes(plan, &rotation()).find_removals(&served, plan);
        }
        if baseline.baseline.has_changed_dynamic_filters(&served) {
            baseline.baseline.add_dynamic_removals(&served, plan, &records(), &mut removals);
        }
        // Reuse the `Arc` if nothing changed. The publishing task has no time for a deep comparison, so it
        // compares pointers.
        let is_same = served == *baseline.baseline;
        let served = if is_same { Arc::clone(&baseline.baseline) } else { Arc::new(served) };
        RemovalCheck {
            removals,
            served,
            placeholder_port: find_placeholder_port(plan),
            pending_removals: None,
        }
    }

    /// Rejects a destructive reload if `baseline` or steerdns.toml requires confirmation. The error lists
    /// what would be removed, and the command that confirms it.
    pub(crate) fn require_confirmation(
        &mut self,
        baseline: &StoredRemovalBaseline,
        config: &ServerConfig,
        now: Duration,
    ) -> Result<(), Vec<Diagnostic>> {
        let needs_confirmation =
            baseline.requires_confirmation || config.reload.removal_policy == RemovalPolicy::Hold;
        let Some(summary) = self.removals.destructive_summary().filter(|_| needs_confirmation) else {
            return Ok(());
        };
        self.pending_removals = Some(LargeRemoval {
            since: now,
            description: (&*summary).into(),
            is_from_repository: config.git.is_some(),
            is_noncritical: self.removals.is_noncritical(),
        });
        Err(vec![
            Diagnostic::global_error(format!(
                "destructive change requires confirmation: with this configuration, {summary}"
            ))
            .with_hint(format!("run `{CONFIRM_COMMAND}` to apply it")),
        ])
    }
}

/// Holds the baseline that new configurations are compared with. While the active configuration has
/// unconfirmed destructive changes, the baseline is that of an earlier configuration.
pub(crate) struct RemovalGuard {
    pub(crate) baseline: Arc<StoredRemovalBaseline>,
    state_writer: Arc<StateWriter>,
}

impl RemovalGuard {
    /// Loads the baseline that the previous run saved, if any.
    pub(crate) fn new(state_dir: &Path, state_writer: &Arc<StateWriter>) -> RemovalGuard {
        RemovalGuard { baseline: Arc::new(read_baseline(state_dir)), state_writer: Arc::clone(state_writer) }
    }

    /// Makes a newly activated configuration the baseline. If it is destructive and unconfirmed, keeps the
    /// old one and returns the removals.
    pub(crate) fn update_baseline(
        &mut self,
        check: RemovalCheck,
        confirmation: OperatorConfirmation,
        config: &ServerConfig,
        now: Duration,
    ) -> Option<LargeRemoval> {
        let RemovalCheck { removals, served, placeholder_port, .. } = check;
        // The nodes of the packaged example are healthy only because the server probes its own admin listener.
        let is_example =
            config.admin.as_ref().is_some_and(|admin| placeholder_port == Some(admin.value.listen.port()));
        let served = if is_example { Arc::default() } else { served };

        let must_hold = config.reload.removal_policy == RemovalPolicy::Hold
            || confirmation == OperatorConfirmation::LastGood;
        let is_confirmed = confirmation != OperatorConfirmation::Unconfirmed;
        let unconfirmed = if is_confirmed { None } else { removals.destructive_summary() };
        let since = unconfirmed.as_ref().map(|_| self.baseline.reduced_since.unwrap_or(now));
        let served = if unconfirmed.is_some() { Arc::clone(&self.baseline.baseline) } else { served };

        let StoredRemovalBaseline {
            baseline: previous,
            reduced_since: previous_since,
            requires_confirmation: previous_must_hold,
        } = &*self.baseline;
        if !Arc::ptr_eq(&served, previous) || (since, must_hold) != (*previous_since, *previous_must_hold) {
            self.baseline = Arc::new(StoredRemovalBaseline {
                baseline: served,
                reduced_since: since,
                requires_confirmation: must_hold,
            });
            let baseline = Arc::clone(&self.baseline);
            let write = move |state_dir: &Path| state::write_removal_baseline(state_dir, &baseline);
            self.state_writer.enqueue(REMOVAL_BASELINE_FILE, write);
        }

        Some(LargeRemoval {
            since: since?,
            description: unconfirmed?.into(),
            is_from_repository: config.git.is_some(),
            is_noncritical: removals.is_noncritical(),
        })
    }
}

/// Detects whether the compiled configuration `plan` is still like the packaged example: every node has only
/// documentation addresses (RFC 5737), and all probes go to one loopback port. Returns that port, or `None`
/// if any node could serve a client or nodes can be added by DNS UPDATE.
fn find_placeholder_port(plan: &Plan) -> Option<u16> {
    let placeholder_port = |address: &NodeAddress| {
        let is_documentation = matches!(address.ip, IpAddr::V4(ip) if ip.is_documentation());
        if is_documentation && address.probe_ip.is_loopback() { address.probe_port } else { None }
    };
    let clusters = &plan.inventory.clusters;
    if plan.has_dynamic_zone()
        || clusters.iter().any(|cluster| cluster.is_external() || cluster.nodes.is_empty())
    {
        return None;
    }
    let nodes = clusters.iter().flat_map(|cluster| &cluster.nodes);
    let mut ports = nodes.flat_map(|node| &node.addresses).map(placeholder_port);
    let first = ports.next()??;
    ports.all(|port| port == Some(first)).then_some(first)
}

/// Returns a diagnostic for each cluster to which the dynamic `records` would give more nodes to probe than
/// its limit allows.
pub(crate) fn check_probe_limits(
    loaded: LoadedConfig,
    records: &DynamicZones,
) -> Result<LoadedConfig, Vec<Diagnostic>> {
    let hint = "split the names among several `[dynamic.name]` patterns, each with its own `check`";
    let to_diagnostic = |message| Diagnostic::global_error(message).with_hint(hint);
    let diagnostics: Vec<Diagnostic> =
        records.describe_pool_overflows(&loaded.plan).into_iter().map(to_diagnostic).collect();
    if diagnostics.is_empty() { Ok(loaded) } else { Err(diagnostics) }
}

/// Reads the dynamic records from the state directory, independent of any configuration.
pub(crate) fn read_stored_records(state_dir: &Path) -> DynamicZones {
    DynamicZones::from_journal(&state::read_journal(state_dir).journal, &Plan::default())
}

/// Errors are ignored here, because they are reported when the overrides are restored.
fn read_stored_rotation(state_dir: &Path) -> RotationState {
    let now = Instant::now();
    let mut overrides = OverrideStore::default();
    overrides.restore(state::read_overrides(state_dir, SystemTime::now(), now).0, now);
    overrides.advance_time(now, &mut Vec::new());
    RotationState::from_overrides(overrides.active_overrides().cloned().collect())
}

/// Returns an empty baseline if the previous run saved none.
pub(crate) fn read_baseline(state_dir: &Path) -> StoredRemovalBaseline {
    let baseline = state::read_removal_baseline(state_dir).inspect_err(|error| tracing::warn!("{error}"));
    baseline.ok().flatten().unwrap_or_default()
}

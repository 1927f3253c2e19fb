//! Decides whether `/readyz` succeeds, which tells routers and load balancers to send queries here.
//!
//! Every cause must be specific to this server. One that all nameservers share, such as failed nodes, a
//! rejected configuration or an unreachable repository, would withdraw all of them at once.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::observability::alert::withdrawal::Withdrawal;
use steerdns_io::state;

/// The causes for which `/readyz` fails after startup.
#[derive(Debug, Default)]
pub(crate) struct ReadinessState {
    withdrawal: Mutex<Option<Withdrawal>>,
    is_shutting_down: AtomicBool,
    /// What this server is waiting for, if it is a new fleet member that lacks the fleet's state.
    first_sync_cause: Mutex<Option<String>>,
    is_warmup_ignored: AtomicBool,
}

impl ReadinessState {
    /// Loads the operator's request to fail `/readyz` that an earlier run saved in `state_dir`, if any.
    pub(crate) fn restore(&self, state_dir: &Path) {
        let withdrawal = state::read_withdrawal(state_dir).unwrap_or_else(|error| {
            tracing::error!(target: "steerdns::server::start", "{error}");
            None
        });
        if let Some(Withdrawal { since, who, why }) = &withdrawal {
            tracing::warn!(
                target: "steerdns::server::start",
                "this nameserver was withdrawn by {who} at {since} ({why}); `/readyz` fails until you run \
                 `steerdns announce`"
            );
        }
        self.replace_withdrawal(withdrawal);
    }

    /// Returns the operator's request that makes `/readyz` fail, if any.
    pub(crate) fn withdrawal(&self) -> Option<Withdrawal> {
        lock_ignore_poison(&self.withdrawal).clone()
    }

    /// Sets or clears the operator's request that makes `/readyz` fail, and returns the previous one.
    pub(crate) fn replace_withdrawal(&self, withdrawal: Option<Withdrawal>) -> Option<Withdrawal> {
        std::mem::replace(&mut *lock_ignore_poison(&self.withdrawal), withdrawal)
    }

    /// Makes `/readyz` fail with `cause` because this server is a new fleet member that lacks the state of the
    /// other nameservers, or ends that if `cause` is `None`.
    pub(crate) fn set_first_sync_cause(&self, cause: Option<String>) {
        *lock_ignore_poison(&self.first_sync_cause) = cause;
    }

    /// Lets `/readyz` succeed before the first health checks have finished. Use this when taking over from an
    /// old server process, which answers queries until then.
    pub(crate) fn ignore_warmup(&self) {
        self.is_warmup_ignored.store(true, Ordering::Relaxed);
    }

    /// Makes `/readyz` fail until the process exits.
    pub(crate) fn mark_shutting_down(&self) {
        self.is_shutting_down.store(true, Ordering::Relaxed);
    }

    /// Returns whether the server has received a signal to stop and is waiting for `shutdown_delay` to pass.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }

    /// Returns why `/readyz` fails, or `None` if the server is ready. `snapshot` is the state from which
    /// queries are answered. The text omits the operator's name and reason, because anyone may read it.
    pub(crate) fn failure_cause(&self, snapshot: &Snapshot) -> Option<String> {
        if self.is_shutting_down() {
            Some("shutting down".into())
        } else if self.withdrawal().is_some() {
            Some("withdrawn by an operator".into())
        } else if let Some(cause) = &*lock_ignore_poison(&self.first_sync_cause) {
            Some(cause.clone())
        } else {
            // This ends at most a second after startup, whatever the health checks report.
            (snapshot.is_warming_up && !self.is_warmup_ignored.load(Ordering::Relaxed))
                .then(|| "waiting for the initial health checks".into())
        }
    }

    /// Writes the metrics that say whether `/readyz` succeeds and whether an operator has made it fail.
    /// `snapshot` is the state from which queries are answered.
    pub(super) fn write_metrics(&self, text: &mut Exposition, snapshot: &Snapshot) {
        let help = "Whether `/readyz` succeeds (1) or not (0).";
        let is_ready = u64::from(self.failure_cause(snapshot).is_none());
        text.family("steerdns_ready", MetricKind::Gauge, help).add_sample(&[], is_ready);
        let help = "Whether this nameserver is withdrawn by `steerdns withdraw` (1) or not (0).";
        let is_withdrawn = u64::from(self.withdrawal().is_some());
        text.family("steerdns_withdrawn", MetricKind::Gauge, help).add_sample(&[], is_withdrawn);
    }
}

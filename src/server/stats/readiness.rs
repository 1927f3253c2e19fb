//! Shares the server's [`Lifecycle`] between tasks, and logs its transitions.

use std::path::Path;

use tokio::sync::watch;

use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::fleet::join_state::FleetFault;
use steerdns_core::fleet::lifecycle::{FirstSyncStage, Lifecycle};
use steerdns_core::observability::alert::condition::withdrawal::Withdrawal;
use steerdns_io::clock::unix_now;
use steerdns_io::state;

#[derive(Clone, Debug, Default)]
pub(crate) struct ReadinessState(watch::Sender<Lifecycle>);

impl ReadinessState {
    /// Loads the operator's request to fail `/readyz` that an earlier run saved in `state_dir`, if any.
    pub(crate) fn restore(&self, state_dir: &Path) {
        let withdrawal = state::read_withdrawal(state_dir)
            .inspect_err(|error| tracing::error!("{error}"))
            .unwrap_or_default();
        if let Some(Withdrawal { since, who, why }) = &withdrawal {
            tracing::warn!(
                "this nameserver was withdrawn by {who} at {since} ({why}); `/readyz` fails until you run \
                 `steerdns announce`"
            );
        }
        self.replace_withdrawal(withdrawal);
    }

    /// Blocks updates until the result is dropped.
    pub(crate) fn lifecycle(&self) -> watch::Ref<'_, Lifecycle> {
        self.0.borrow()
    }

    pub(crate) fn update<T: Default>(&self, event: impl FnOnce(&mut Lifecycle) -> T) -> T {
        let mut result = T::default();
        self.0.send_modify(|lifecycle| result = event(lifecycle));
        result
    }

    pub(crate) async fn wait_until(&self, condition: impl FnMut(&Lifecycle) -> bool) {
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    pub(crate) fn withdrawal(&self) -> Option<Withdrawal> {
        self.lifecycle().withdrawal.clone()
    }

    /// Returns the previous withdrawal.
    pub(crate) fn replace_withdrawal(&self, withdrawal: Option<Withdrawal>) -> Option<Withdrawal> {
        self.update(|lifecycle| std::mem::replace(&mut lifecycle.withdrawal, withdrawal))
    }

    pub(crate) fn set_first_sync(&self, stage: FirstSyncStage) {
        if self.update(|lifecycle| std::mem::replace(&mut lifecycle.first_sync, stage.clone())) == stage {
            return;
        }
        match stage.cause() {
            Some(cause) => tracing::info!("not ready: {cause}"),
            None => {
                tracing::info!("finished the first sync with the fleet")
            }
        }
    }

    pub(crate) fn raise_fault(&self, fault: FleetFault, reason: &str) {
        if let Some(message) = self.update(|lifecycle| lifecycle.join.raise(fault, reason, unix_now())) {
            tracing::error!("{message}");
        }
    }

    pub(crate) fn clear_fault(&self, fault: FleetFault) {
        if let Some(message) = self.update(|lifecycle| lifecycle.join.clear(fault)) {
            tracing::info!("{message}");
        }
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.lifecycle().is_shutting_down()
    }

    /// Returns why `/readyz` fails.
    pub(crate) fn failure_cause(&self, snapshot: &Snapshot) -> Option<String> {
        self.lifecycle().unready_cause(snapshot).map(str::to_owned)
    }

    pub(super) fn write_metrics(&self, text: &mut Exposition, snapshot: &Snapshot) {
        let help = "Whether `/readyz` succeeds (1) or not (0).";
        let is_ready = u64::from(self.failure_cause(snapshot).is_none());
        text.family("steerdns_ready", MetricKind::Gauge, help).add_sample(&[], is_ready);
        let help = "Whether this nameserver is withdrawn by `steerdns withdraw` (1) or not (0).";
        let is_withdrawn = u64::from(self.withdrawal().is_some());
        text.family("steerdns_withdrawn", MetricKind::Gauge, help).add_sample(&[], is_withdrawn);
    }
}

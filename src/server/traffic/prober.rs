//! The publishing task's handle to the prober: sends it the target list and receives its reports.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use steerdns_core::health::scheduler::ProbeList;
use steerdns_io::probe::runner::{self, DrillReceiver, ProberMessage};

/// Maximum number of reports queued for the publishing task. If the queue is full, the prober continues and
/// reports the latest state later.
const REPORT_QUEUE_CAPACITY: usize = 16_384;

/// A handle to the prober task. Dropping it aborts the task.
pub(crate) struct ProberHandle {
    /// A dedicated runtime, so that no other work delays probes.
    runtime: Handle,
    targets: watch::Sender<Arc<ProbeList>>,
    drill: DrillReceiver,
    /// The maximum number of concurrent probes. Each holds a file descriptor.
    max_in_flight: usize,
    task: JoinHandle<()>,
    reports: mpsc::Receiver<ProberMessage>,
}

impl ProberHandle {
    /// Starts the background task that runs the health checks in `list`. `drill` names the nodes whose
    /// failure is being simulated, so that their checks fail regardless of their response. At most
    /// `max_in_flight` probes run concurrently.
    pub(crate) fn start(
        runtime: Handle,
        list: ProbeList,
        drill: DrillReceiver,
        max_in_flight: usize,
    ) -> ProberHandle {
        let targets = watch::Sender::new(Arc::new(list));
        let (task, reports) = spawn_prober(&runtime, &targets, &drill, max_in_flight);
        ProberHandle { runtime, targets, drill, max_in_flight, task, reports }
    }

    /// Replaces the list of health checks that the background prober task runs.
    pub(crate) fn set_targets(&self, list: ProbeList) {
        self.targets.send_replace(Arc::new(list));
    }

    /// Waits for reports from the task that runs the health checks, and appends all available ones to
    /// `batch`. Returns `false` if the task has exited, which is a bug; call [`ProberHandle::restart`] in
    /// that case.
    pub(crate) async fn recv_reports(&mut self, batch: &mut Vec<ProberMessage>) -> bool {
        self.reports.recv_many(batch, REPORT_QUEUE_CAPACITY).await > 0
    }

    /// Aborts the task that runs the health checks, and starts a new one that runs those in `list`.
    pub(crate) fn restart(&mut self, list: ProbeList) {
        self.task.abort();
        self.set_targets(list);
        (self.task, self.reports) =
            spawn_prober(&self.runtime, &self.targets, &self.drill, self.max_in_flight);
    }
}

impl Drop for ProberHandle {
    /// Aborts the task that runs the health checks.
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Spawns on `runtime` the task that runs the health checks in `targets`, and returns it with the channel of
/// its reports. `drill` names the nodes whose failure is being simulated. At most `max_in_flight` probes run
/// concurrently.
fn spawn_prober(
    runtime: &Handle,
    targets: &watch::Sender<Arc<ProbeList>>,
    drill: &DrillReceiver,
    max_in_flight: usize,
) -> (JoinHandle<()>, mpsc::Receiver<ProberMessage>) {
    let (reports_tx, reports) = mpsc::channel(REPORT_QUEUE_CAPACITY);
    (
        runtime.spawn(runner::run_prober(targets.subscribe(), drill.clone(), reports_tx, max_in_flight)),
        reports,
    )
}

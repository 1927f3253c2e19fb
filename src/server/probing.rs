//! The prober, as the publishing task sees it: the list of targets goes out, reports come back.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::health::scheduler::ProbeList;
use crate::io::probe::runner::{self, DrillReceiver, ProberMessage};

/// Reports that may wait for the publishing task. A prober that finds the queue full goes on, and reports later what holds by then.
const REPORTS: usize = 16_384;
/// How many probes may run at once: each holds a file descriptor.
pub(super) const PROBES: usize = runner::DEFAULT_MAX_IN_FLIGHT;

/// The prober's task.
pub(super) struct Probing {
    /// Probes run on threads of their own, which nothing else keeps busy.
    runtime: Handle,
    targets: watch::Sender<Arc<ProbeList>>,
    drill: DrillReceiver,
    task: JoinHandle<()>,
    reports: mpsc::Receiver<ProberMessage>,
}

impl Probing {
    /// Starts probing these targets; `drill` names those that fail whatever they answer.
    pub(super) fn start(runtime: Handle, list: ProbeList, drill: DrillReceiver) -> Probing {
        let targets = watch::Sender::new(Arc::new(list));
        let (task, reports) = spawn(&runtime, &targets, &drill);
        Probing { runtime, targets, drill, task, reports }
    }

    /// Replaces the targets.
    pub(super) fn relist(&self, list: ProbeList) {
        self.targets.send_replace(Arc::new(list));
    }

    /// Waits for reports, and appends all that are there. `false`: the task ended, which is a bug: [`Probing::restart`] it.
    pub(super) async fn reports(&mut self, batch: &mut Vec<ProberMessage>) -> bool {
        self.reports.recv_many(batch, REPORTS).await > 0
    }

    /// Starts the task again.
    pub(super) fn restart(&mut self, list: ProbeList) {
        self.task.abort();
        self.relist(list);
        (self.task, self.reports) = spawn(&self.runtime, &self.targets, &self.drill);
    }
}

impl Drop for Probing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn spawn(
    runtime: &Handle,
    targets: &watch::Sender<Arc<ProbeList>>,
    drill: &DrillReceiver,
) -> (JoinHandle<()>, mpsc::Receiver<ProberMessage>) {
    let (told, reports) = mpsc::channel(REPORTS);
    (runtime.spawn(runner::run_prober(targets.subscribe(), drill.clone(), told, PROBES)), reports)
}

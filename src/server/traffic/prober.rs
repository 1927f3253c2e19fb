//! The publishing task's handle to the prober: sends it the target list and receives its reports.
//!
//! The prober and its probes share one thread, or two if they need them. They always share the same threads,
//! so that the prober notices when probes have to wait for the CPU, and does not blame the nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::process::memory::release_free_memory;
use crate::process::threads::spawn_dedicated_task;
use steerdns_core::health::scheduler::ProbeList;
use steerdns_io::probe::runner::{self, DrillReceiver, ProberMessage};

/// Maximum number of reports queued for the publishing task. If the queue is full, the prober continues and
/// reports the latest state later.
const REPORT_QUEUE_CAPACITY: usize = 16_384;

/// How often the prober's tasks are counted. Probes of an unresponsive node wait for longer than this.
const TASK_COUNT_INTERVAL: Duration = Duration::from_millis(500);
/// The number of finished tasks from which their memory, about a megabyte, is worth returning to the OS.
const MIN_BURST_TASKS: usize = 128;
/// How long a blocked prober can delay a shutdown or a handover.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the prober task. Dropping it ends the task.
pub(crate) struct ProberHandle {
    /// The runtime for probes that need two threads. It runs no other work.
    runtime: Handle,
    targets: watch::Sender<Arc<ProbeList>>,
    drill: DrillReceiver,
    /// The maximum number of concurrent probes. Each holds a file descriptor.
    max_in_flight: usize,
    reports: mpsc::Receiver<ProberMessage>,
}

impl ProberHandle {
    /// `drill` names the nodes whose probes must fail regardless of their response.
    pub(crate) fn start(
        runtime: Handle,
        list: ProbeList,
        drill: DrillReceiver,
        max_in_flight: usize,
    ) -> ProberHandle {
        let targets = watch::Sender::new(Arc::new(list));
        let reports = spawn_prober(&runtime, &targets, &drill, max_in_flight);
        ProberHandle { runtime, targets, drill, max_in_flight, reports }
    }

    pub(crate) fn set_targets(&self, list: ProbeList) {
        self.targets.send_replace(Arc::new(list));
    }

    /// Waits for reports, and appends all available ones to `batch`. Returns `false` if the prober has
    /// exited, which is a bug; call [`ProberHandle::restart`] in that case.
    pub(crate) async fn recv_reports(&mut self, batch: &mut Vec<ProberMessage>) -> bool {
        self.reports.recv_many(batch, REPORT_QUEUE_CAPACITY).await > 0
    }

    /// Ends the task that runs the health checks, and starts a new one that runs those in `list`.
    pub(crate) fn restart(&mut self, list: ProbeList) {
        *self = ProberHandle::start(self.runtime.clone(), list, self.drill.clone(), self.max_in_flight);
    }

    /// Waits until the probes are canceled, so that no command of an `exec` check outlives the server.
    pub(crate) async fn stop(mut self) {
        drop(self.targets);
        let until_closed = async { while self.reports.recv().await.is_some() {} };
        let _ = tokio::time::timeout(STOP_TIMEOUT, until_closed).await;
    }
}

/// Starts the prober for `targets` on a thread of its own, and returns the channel of its reports.
fn spawn_prober(
    two_threads: &Handle,
    targets: &watch::Sender<Arc<ProbeList>>,
    drill: &DrillReceiver,
    max_in_flight: usize,
) -> mpsc::Receiver<ProberMessage> {
    let (reports_tx, reports) = mpsc::channel(REPORT_QUEUE_CAPACITY);
    let prober = || {
        let prober =
            runner::run_prober(targets.subscribe(), drill.clone(), reports_tx.clone(), max_in_flight);
        let lists = targets.subscribe();
        let two_threads = two_threads.clone();
        async move {
            tokio::select! {
                () = run_on_enough_threads(prober, lists, &two_threads) => {}
                () = release_memory_after_bursts(&two_threads) => {}
            }
        }
    };
    // Without the file descriptors for another runtime, the existing one will do.
    if spawn_dedicated_task("probes", prober()).is_err() {
        two_threads.spawn(prober());
    }
    reports
}

/// Runs `prober` as a task of the current runtime, and moves it to `two_threads` while the list needs them.
/// Probes in flight finish where they started.
async fn run_on_enough_threads(
    prober: impl Future<Output = ()> + Send + 'static,
    lists: watch::Receiver<Arc<ProbeList>>,
    two_threads: &Handle,
) {
    let mut running = Some(Box::pin(prober));
    while let Some(mut prober) = running {
        let mut lists = lists.clone();
        let needs_two = lists.borrow().needs_two_threads();
        let runtime = if needs_two { two_threads.clone() } else { Handle::current() };
        let task = runtime.spawn(async move {
            let must_move =
                async { lists.wait_for(|list| list.needs_two_threads() != needs_two).await.is_ok() };
            tokio::select! {
                () = &mut prober => None,
                true = must_move => Some(prober),
            }
        });
        running = task.await.ok().flatten();
    }
}

/// Returns memory to the OS whenever the number of probe tasks has fallen to half of its peak, as it does
/// after an outage. Never returns.
async fn release_memory_after_bursts(two_threads: &Handle) {
    let mut peak = 0;
    loop {
        tokio::time::sleep(TASK_COUNT_INTERVAL).await;
        let tasks = Handle::current().metrics().num_alive_tasks() + two_threads.metrics().num_alive_tasks();
        peak = tasks.max(peak);
        if peak - tasks >= tasks.max(MIN_BURST_TASKS) {
            // This can take tens of milliseconds, which would stall the probes on this thread.
            two_threads.spawn_blocking(release_free_memory);
            peak = tasks;
        }
    }
}

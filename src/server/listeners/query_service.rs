//! The part of a running server that answers queries. In a handover, it outlives all other parts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::query_log::QueryLoggerHandle;

/// How long the slow path may take at shutdown to answer the queries in its queue.
const SLOW_PATH_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The DNS threads, the slow path that answers the queries that they defer, and the query logger.
#[derive(Debug)]
pub(crate) struct QueryService {
    /// Set to stop the DNS threads.
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) threads: Vec<JoinHandle<()>>,
    /// Runs only the slow path.
    pub(crate) slow_path_runtime: Runtime,
    /// Ends once the DNS threads have exited and their deferred queries are answered.
    pub(crate) slow_path_task: tokio::task::JoinHandle<()>,
    pub(crate) query_logger: QueryLoggerHandle,
}

impl QueryService {
    /// Stops reading queries, and blocks until those already read are answered. Call this only once.
    pub(crate) fn stop_answering(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        let task = &mut self.slow_path_task;
        let _ = self
            .slow_path_runtime
            .block_on(async { tokio::time::timeout(SLOW_PATH_DRAIN_TIMEOUT, task).await });
    }

    /// Cancels any deferred queries that are still unanswered, and flushes dnstap and the query log.
    pub(crate) fn shut_down(self) {
        self.slow_path_runtime.shutdown_background();
        self.query_logger.shutdown();
    }
}

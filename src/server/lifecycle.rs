//! The running server: access to its state, liveness checks, and orderly shutdown.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc as std_mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::handle::ServerHandle;
use crate::history::recorder::RecorderHandle;
use crate::listeners::query_service::QueryService;
use crate::process::status_line::format_status_line;
use crate::requests::git_sync::GitSyncCommand;
use crate::state_writer::StateWriter;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_core::fleet::lifecycle::Lifecycle;
use steerdns_io::state::StateDirLock;
use steerdns_net::socket_pool::SocketPool;

/// A timeout that never expires in practice, but can be added to the current time without overflow.
const WITHOUT_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

#[derive(Debug)]
pub struct Server {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) admin_address: Option<SocketAddr>,
    pub(crate) handle: ServerHandle,
    pub(crate) queries: QueryService,
    /// Signals the tasks to stop.
    pub(crate) shutdown_tx: watch::Sender<bool>,
    pub(crate) runtime: Runtime,
    /// Runs only probes.
    pub(crate) probe_runtime: Runtime,
    pub(crate) publisher_thread: JoinHandle<()>,
    /// Tasks awaited on shutdown: alerting, balancing and the time series, which persist their state, and the
    /// admin listener and control socket, which send their last responses.
    pub(crate) tasks: Vec<tokio::task::JoinHandle<()>>,
    /// Closed once the git sync thread has exited.
    pub(crate) git_sync_done: std_mpsc::Receiver<()>,
    /// Signaled by the publishing task on every tick, and closed when it exits.
    pub(crate) heartbeat: watch::Receiver<()>,
    pub(crate) config_rx: watch::Receiver<Arc<ServerConfig>>,
    pub(crate) recorder: Arc<RecorderHandle>,
    /// The threads that write the state directory. They stop after the tasks that queue writes.
    pub(crate) state_writers: [Arc<StateWriter>; 2],
    /// Keeps `steerdns restore` out of the state directory until the last write has finished.
    pub(crate) state_lock: StateDirLock,
}

impl Server {
    /// Returns the plain DNS addresses, including any ports that the OS chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub fn admin_url(&self) -> Option<String> {
        let has_tls =
            self.config_rx.borrow().admin.as_ref().is_some_and(|admin| admin.value.identity.is_some());
        Some(format!("{}://{}", if has_tls { "https" } else { "http" }, self.admin_address?))
    }

    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    pub fn https_addresses(&self) -> &[SocketAddr] {
        self.handle.context.stats.state.https_addresses()
    }

    pub fn sockets(&self) -> &Arc<SocketPool> {
        &self.handle.context.sockets
    }

    pub fn snapshot_cell(&self) -> &Arc<SnapshotCell> {
        &self.handle.context.snapshot_cell
    }

    pub fn config_receiver(&self) -> &watch::Receiver<Arc<ServerConfig>> {
        &self.config_rx
    }

    pub fn handle(&self) -> &ServerHandle {
        &self.handle
    }

    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Waits until the publishing task has exited because of a bug, after which health changes no longer
    /// reach DNS responses.
    pub async fn wait_for_failure(&self) {
        let mut heartbeat = self.heartbeat.clone();
        while heartbeat.changed().await.is_ok() {}
    }

    /// Waits for the next tick of the publishing task (ten per second). Never returns if the task hangs or
    /// has exited.
    pub async fn wait_for_heartbeat(&self) {
        let mut heartbeat = self.heartbeat.clone();
        heartbeat.mark_unchanged();
        if heartbeat.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Makes `/readyz` fail until the process exits, so that routers and load balancers stop sending queries
    /// here. The server keeps answering.
    pub fn mark_shutting_down(&self) {
        self.handle.context.stats.state.readiness.update(Lifecycle::start_shutdown);
    }

    /// Returns a one-line summary for systemd's status display: how many zones are served, how many health
    /// checks are up, and any problems.
    pub fn status_line(&self) -> String {
        format_status_line(&self.snapshot_cell().load(), &self.handle.context.stats)
    }

    /// Stops the server gracefully: stops accepting connections, sends in-flight responses, and saves the
    /// nodes' health status for the next run. Unread queries stay queued in any socket that another process
    /// holds.
    pub fn stop(mut self) {
        self.sockets().close_all();
        // Deferred queries need the other tasks, so those stop afterward.
        self.queries.stop_answering();
        // The git sync thread interrupts any running git process, which can take a moment.
        let (queries, _state_lock) = self.stop_tasks(Duration::from_secs(1), Duration::from_secs(2));
        queries.shut_down();
    }

    /// Stops everything but answering queries, and blocks until nothing in this process writes the state
    /// directory anymore, except for the audit log, which processes can share. Returns the part that still
    /// answers, from the last snapshot, and the lock that keeps `steerdns restore` out of the directory. This
    /// waits for every blocking task of the runtime, so reads that can hang must run elsewhere
    /// (`detach_blocking` in `steerdns_io`).
    ///
    /// `before_stopping` runs after the background writes, which can take long, and while all tasks still run.
    pub(crate) fn release_state_dir(
        self,
        before_stopping: impl FnOnce(&Server),
    ) -> (QueryService, StateDirLock) {
        self.state_writers.iter().for_each(|writer| writer.permit.revoke());
        before_stopping(&self);
        self.stop_tasks(WITHOUT_TIMEOUT, WITHOUT_TIMEOUT)
    }

    /// Stops all tasks and threads except those that answer queries, and saves the state. Waits up to
    /// `git_timeout` for the git sync thread, and `blocking_timeout` for blocking tasks. Returns the part that
    /// answers queries, and the lock on the state directory.
    fn stop_tasks(self, git_timeout: Duration, blocking_timeout: Duration) -> (QueryService, StateDirLock) {
        let _ = self.shutdown_tx.send(true);
        let _ = self.publisher_thread.join();
        self.probe_runtime.shutdown_background();
        for task in self.tasks {
            let _ = self.runtime.block_on(task);
        }
        if let Some(git_sync) = &self.handle.context.git_sync {
            git_sync.send(GitSyncCommand::Shutdown);
        }
        let _ = self.git_sync_done.recv_timeout(git_timeout);
        self.runtime.shutdown_timeout(blocking_timeout);
        self.state_writers.iter().for_each(|writer| writer.shutdown());
        self.recorder.shutdown();
        (self.queries, self.state_lock)
    }
}

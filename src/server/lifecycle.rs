//! The running server: access to its state, liveness checks, and orderly shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as std_mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::config::git_sync::GitSyncCommand;
use super::history::recorder::RecorderHandle;
use super::listeners::query_log::QueryLoggerHandle;
use super::process::status_line::format_status_line;
use super::publishing::handle::ServerHandle;
use super::state_writer::StateWriter;
use crate::authority::snapshot::SnapshotCell;
use crate::config::server::ServerConfig;

/// A running server.
#[derive(Debug)]
pub struct Server {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) admin_address: Option<SocketAddr>,
    pub(super) handle: ServerHandle,
    /// Set to stop the DNS threads.
    pub(super) stop: Arc<AtomicBool>,
    /// Signals the tasks to stop.
    pub(super) shutdown_tx: watch::Sender<bool>,
    pub(super) threads: Vec<JoinHandle<()>>,
    pub(super) runtime: Runtime,
    /// Runs only probes.
    pub(super) probe_runtime: Runtime,
    pub(super) publisher_thread: JoinHandle<()>,
    /// Tasks awaited on shutdown: alerting and balancing, which persist their state, and the admin listener
    /// and control socket, which send their last responses.
    pub(super) tasks: Vec<tokio::task::JoinHandle<()>>,
    /// Closed once the git sync thread has exited.
    pub(super) git_sync_done: std_mpsc::Receiver<()>,
    /// Signaled by the publishing task on every tick, and closed when it exits.
    pub(super) heartbeat: watch::Receiver<()>,
    pub(super) config_rx: watch::Receiver<Arc<ServerConfig>>,
    pub(super) query_logger: QueryLoggerHandle,
    pub(super) recorder: Arc<RecorderHandle>,
    /// The threads that write the state directory. They stop after the tasks that queue writes.
    pub(super) state_writers: [Arc<StateWriter>; 2],
}

impl Server {
    /// Returns the plain DNS addresses, including any ports that the OS chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the address of the admin listener, if there is one.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Returns the addresses of the HTTPS listener.
    pub fn https_addresses(&self) -> &[SocketAddr] {
        self.handle.context.stats.https_addresses()
    }

    /// Returns the cell that holds the current snapshot.
    pub fn snapshot_cell(&self) -> &Arc<SnapshotCell> {
        &self.handle.context.snapshot_cell
    }

    /// Returns a receiver that tracks the active steerdns.toml.
    pub fn config_receiver(&self) -> &watch::Receiver<Arc<ServerConfig>> {
        &self.config_rx
    }

    /// Returns a handle for sending requests to the server.
    pub fn handle(&self) -> &ServerHandle {
        &self.handle
    }

    /// Runs a future to completion on the server's runtime.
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

    /// Returns a one-line summary of the server's state.
    pub fn status_line(&self) -> String {
        format_status_line(&self.snapshot_cell().load(), &self.handle.context.stats)
    }

    /// Stops the server gracefully: stops accepting connections, sends in-flight responses, and persists
    /// verdicts.
    pub fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.shutdown_tx.send(true);
        for thread in self.threads {
            let _ = thread.join();
        }
        let _ = self.publisher_thread.join();
        self.probe_runtime.shutdown_background();
        for task in self.tasks {
            let _ = self.runtime.block_on(task);
        }
        if let Some(git_sync) = &self.handle.context.git_sync {
            git_sync.send(GitSyncCommand::Shutdown);
        }
        // The thread interrupts any running git process, which can take a moment.
        let _ = self.git_sync_done.recv_timeout(Duration::from_secs(1));
        self.runtime.shutdown_timeout(Duration::from_secs(2));
        self.state_writers.iter().for_each(|writer| writer.shutdown());
        self.recorder.shutdown();
        self.query_logger.shutdown();
    }
}

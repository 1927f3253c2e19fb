//! A server that answers, until it is stopped.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as std_mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::following::Errand;
use super::handle::Handle;
use super::history::recording::Recording;
use super::in_short::in_short;
use super::keeping::Keeper;
use super::showing::Shower;
use crate::files::server::ServerConfig;
use crate::serving::snapshot::SnapshotCell;

/// A server that answers.
#[derive(Debug)]
pub struct Server {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) admin: Option<SocketAddr>,
    pub(super) handle: Handle,
    /// Ends the answering threads.
    pub(super) stop: Arc<AtomicBool>,
    /// Ends the tasks.
    pub(super) ending: watch::Sender<bool>,
    pub(super) threads: Vec<JoinHandle<()>>,
    pub(super) runtime: Runtime,
    /// Runs probes, and nothing else.
    pub(super) probes: Runtime,
    pub(super) publishing: JoinHandle<()>,
    /// Alerting and balancing, which write their state when they end; the admin listener and the control socket, whose last responses go out.
    pub(super) tasks: Vec<tokio::task::JoinHandle<()>>,
    /// Closed once the thread that follows the repository has ended.
    pub(super) followed: std_mpsc::Receiver<()>,
    /// Written by the publishing task with each tick, and closed with it.
    pub(super) alive: watch::Receiver<()>,
    pub(super) settings: watch::Receiver<Arc<ServerConfig>>,
    pub(super) shower: Shower,
    pub(super) recording: Arc<Recording>,
    /// The threads that write the state directory. They end after the tasks that hand them files.
    pub(super) keepers: [Arc<Keeper>; 2],
}

impl Server {
    /// The addresses for plain DNS, with the ports that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The address of the admin listener.
    pub fn admin(&self) -> Option<SocketAddr> {
        self.admin
    }

    /// The addresses of the HTTPS listener.
    pub fn https(&self) -> &[SocketAddr] {
        self.handle.shared.stats.https()
    }

    /// The Snapshot in force.
    pub fn live(&self) -> &Arc<SnapshotCell> {
        &self.handle.shared.live
    }

    /// The steerdns.toml in force.
    pub fn settings(&self) -> &watch::Receiver<Arc<ServerConfig>> {
        &self.settings
    }

    /// Sends requests to the server.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs a future in the server's runtime, and waits for it.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Waits until the publishing task has ended by a bug: no verdict reaches the answers any more.
    pub async fn failed(&self) {
        let mut alive = self.alive.clone();
        while alive.changed().await.is_ok() {}
    }

    /// Waits for the next tick of the publishing task, of which there are ten a second. Waits for ever if the task hangs or has ended.
    pub async fn lives(&self) {
        let mut alive = self.alive.clone();
        alive.mark_unchanged();
        if alive.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The server's state in a line.
    pub fn in_short(&self) -> String {
        in_short(&self.live().load(), &self.handle.shared.stats)
    }

    /// Stops the server: no new connections, answers under way go out, verdicts are written.
    pub fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.ending.send(true);
        for thread in self.threads {
            let _ = thread.join();
        }
        let _ = self.publishing.join();
        self.probes.shutdown_background();
        for task in self.tasks {
            let _ = self.runtime.block_on(task);
        }
        if let Some(follower) = &self.handle.shared.follower {
            follower.ask(Errand::End);
        }
        // The thread interrupts a git that runs, which may take a moment.
        let _ = self.followed.recv_timeout(Duration::from_secs(1));
        self.runtime.shutdown_timeout(Duration::from_secs(2));
        self.keepers.iter().for_each(|keeper| keeper.end());
        self.recording.end();
        self.shower.end();
    }
}

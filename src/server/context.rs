//! The shared handles that most server tasks need.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use crate::audit_log::AuditLog;
use crate::history::HistoryWriter;
use crate::journal::committer::UpdateCommitter;
use crate::requests::PublisherSender;
use crate::requests::git_sync::GitSyncHandle;
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::quality::QualityMonitor;
use steerdns_net::socket_pool::SocketPool;

/// Handles that most server tasks need. Each is cheap to clone, and none owns a task. A task that needs only
/// one or two of them takes just those.
#[derive(Clone, Debug)]
pub(crate) struct ServerContext {
    pub(crate) snapshot_cell: Arc<SnapshotCell>,
    pub(crate) stats: Arc<ServerStats>,
    /// Latency and load, as measured by probes or reported by nodes.
    pub(crate) quality: SharedQuality,
    pub(crate) requests: PublisherSender,
    pub(crate) audit_log: Arc<AuditLog>,
    pub(crate) committer: UpdateCommitter,
    pub(crate) history_writer: Arc<HistoryWriter>,
    /// Sends commands to the git sync thread, if there is one.
    pub(crate) git_sync: Option<GitSyncHandle>,
    pub(crate) sockets: Arc<SocketPool>,
    pub(crate) state_dir: PathBuf,
    pub(crate) state_writer: Arc<StateWriter>,
    /// Becomes `true` when the server shuts down.
    pub(crate) shutdown: watch::Receiver<bool>,
}

/// Latencies and loads measured by probes or reported by nodes. The balancer reads them once per second.
pub(crate) type SharedQuality = Arc<Mutex<QualityMonitor>>;

pub(crate) fn lock_quality(quality: &SharedQuality) -> std::sync::MutexGuard<'_, QualityMonitor> {
    lock_ignore_poison(quality)
}

//! The shared handles that most server tasks need.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use super::admin::audit_log::AuditLog;
use super::config::git_sync::GitSyncHandle;
use super::dynamic_update::committer::UpdateCommitter;
use super::history::HistoryWriter;
use super::publishing::requests::PublisherSender;
use super::state_writer::StateWriter;
use super::traffic::balancer::SharedQuality;
use crate::authority::snapshot::SnapshotCell;
use crate::server::stats::ServerStats;

/// Handles that most server tasks need. Each is cheap to clone, and none owns a task. A task that needs only
/// one or two of them takes just those.
#[derive(Clone, Debug)]
pub(crate) struct ServerContext {
    /// Holds the current snapshot.
    pub(super) snapshot_cell: Arc<SnapshotCell>,
    pub(super) stats: Arc<ServerStats>,
    /// Latency and load, as measured by probes or reported by nodes.
    pub(super) quality: SharedQuality,
    /// Sends requests to the publishing task.
    pub(super) requests: PublisherSender,
    pub(super) audit_log: Arc<AuditLog>,
    /// Commits changes to dynamic records.
    pub(super) committer: UpdateCommitter,
    /// Writes the history that reports are built from.
    pub(super) history_writer: Arc<HistoryWriter>,
    /// Sends commands to the git sync thread, if there is one.
    pub(super) git_sync: Option<GitSyncHandle>,
    pub(super) state_dir: PathBuf,
    /// Writes the files in the state directory.
    pub(super) state_writer: Arc<StateWriter>,
    /// Becomes `true` when the server shuts down.
    pub(super) shutdown: watch::Receiver<bool>,
}

//! The handles that most tasks of a server need.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use super::balancing::Senses;
use super::clerk::Clerk;
use super::following::Asking;
use super::history::Historian;
use super::keeping::Keeper;
use super::requests::Requests;
use super::writing::scribe::Scribe;
use crate::server::stats::Stats;
use crate::serving::snapshot::SnapshotCell;

/// Handles that most tasks of a server need: each is cheap to clone, and none owns a task. A task that needs only one
/// or two of them gets just these.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    /// The Snapshot in force.
    pub(super) live: Arc<SnapshotCell>,
    pub(super) stats: Arc<Stats>,
    /// The latency and the load that probes measured or nodes reported.
    pub(super) senses: Senses,
    /// Sends requests to the publishing task.
    pub(super) requests: Requests,
    /// Writes the audit log.
    pub(super) clerk: Arc<Clerk>,
    /// Makes changes of records.
    pub(super) scribe: Scribe,
    /// Writes the history, for reports.
    pub(super) historian: Arc<Historian>,
    /// Sends requests to the thread that follows the repository, if there is one.
    pub(super) follower: Option<Asking>,
    /// The state directory.
    pub(super) state: PathBuf,
    /// Writes the files of the state directory.
    pub(super) keeper: Arc<Keeper>,
    /// Becomes `true` when the server ends.
    pub(super) ended: watch::Receiver<bool>,
}

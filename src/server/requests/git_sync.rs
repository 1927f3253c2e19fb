//! Commands for the git sync thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Instant;

use crate::error::ReplySender;
use crate::removal_guard::OperatorConfirmation;
use steerdns_core::fleet::commit_history::FleetCommits;
use steerdns_io::admin::requests::RollbackRequest;

#[derive(Debug)]
pub(crate) enum GitSyncCommand {
    /// Fetch the repository soon.
    Poll,
    /// Fetch the repository, and reply with which commit is active and why. Without an operator confirmation,
    /// any fetch that started at or after the given time is sufficient.
    Fetch(Instant, OperatorConfirmation, ReplySender<FetchReport>),
    /// Pin a commit, or resume following the branch.
    Rollback(RollbackRequest, FleetCommits, ReplySender),
    /// Resume following the branch because another member has, even if the newest commit is rejected here. Only the
    /// `confirmed` commit may be destructive.
    FollowFleet { who: String, confirmed: Option<String>, rolled_back: Vec<Arc<str>>, reply: ReplySender },
    /// Stop the thread, because the server is shutting down.
    Shutdown,
}

#[derive(Debug)]
pub(crate) struct FetchReport {
    /// Which commit is active, and the notices of its reload.
    pub(crate) status: String,
    /// The warnings about that commit, each after a line break. `None` if it was active before the request.
    pub(crate) new_commit_warnings: Option<String>,
}

/// Sends commands to the git sync thread.
#[derive(Clone, Debug)]
pub(crate) struct GitSyncHandle {
    pub(crate) commands: std_mpsc::Sender<GitSyncCommand>,
    pub(crate) interrupt: Arc<AtomicBool>,
    /// Whether an [`GitSyncCommand::Poll`] is already queued. A second one would be redundant.
    pub(crate) poll_pending: Arc<AtomicBool>,
}

impl GitSyncHandle {
    /// A rollback or shutdown interrupts a running git process.
    pub(crate) fn send(&self, command: GitSyncCommand) {
        match command {
            GitSyncCommand::Poll if self.poll_pending.swap(true, Ordering::Relaxed) => return,
            GitSyncCommand::Poll | GitSyncCommand::Fetch(..) => {}
            GitSyncCommand::Rollback(..) | GitSyncCommand::FollowFleet { .. } | GitSyncCommand::Shutdown => {
                self.interrupt.store(true, Ordering::Relaxed)
            }
        }
        // If the thread has exited, the command is dropped along with its reply channel.
        let _ = self.commands.send(command);
    }
}

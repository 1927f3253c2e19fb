//! Requests to the publishing task: one channel, served in the order in which they come.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use super::drill_requests::DrillCommand;
use super::offering::Weighed;
use super::overrides::Effect;
use crate::dns::dnssec::signer::SigningState;
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::zone::version::ZoneVersion;
use crate::files::server::ServerConfig;
use crate::health::overrides::OverrideChange;
use crate::health::quorum::Quorum;
use crate::io::load::TrackedLoad;
use crate::serving::plan::Plan;
use crate::serving::plan::input::GitCommit;

use crate::steering::rerank::RankAdjustments;

/// Requests that may wait; beyond that, whoever sends one waits. Each takes microseconds, so a longer queue would hide a bug.
const WAITING_MAX: usize = 64;

/// Why a request got no reply.
pub(super) const ENDING: &str = "the server is ending";

/// Where the outcome of a request goes: the result, or the reason for its refusal in a sentence.
pub(super) type Reply<T = String> = oneshot::Sender<Result<T, String>>;

/// A request to the publishing task.
pub(super) enum Request {
    /// Reload the files. The reply comes once they are in force or rejected.
    Reload(Reload),
    /// The files of a reload have been read, and weighed against those in force.
    Loaded(Box<TrackedLoad>, Box<Weighed>, Reload),
    /// Set or clear an override. The reply comes once it is in force and on the disk. The word is about one that takes the last node of a
    /// service away.
    Override(OverrideChange, Word, Reply<Effect>),
    /// Set or clear an override as another nameserver of the fleet did. The reply comes as for [`Request::Override`].
    FleetOverride(OverrideChange, Reply<Effect>),
    /// Count these votes of the other nameservers.
    Council(Arc<Quorum>),
    /// Put these writes in force, with which the journal has this head. The reply comes once they are.
    Write(Vec<Arc<RrsetWrite>>, u64, Reply<()>),
    /// The server starts or stops waiting for the records of its fleet.
    CatchingUp(bool),
    /// Begin, watch or end a drill.
    Drill(DrillCommand, Reply<Value>),
    /// Serve this edition of a zone with serials of its own to its secondaries.
    Edition(Arc<ZoneVersion>),
    /// Sign the zones of this Plan by these keys.
    Keyed(Arc<Plan>, Arc<SigningState>),
    /// Bend the ranked lists of this Plan.
    Bend(Arc<Plan>, Arc<RankAdjustments>),
    /// The files in force, which this steerdns.toml names, now belong to this commit.
    Commit(Arc<ServerConfig>, Option<GitCommit>),
}

/// A reload, and who waits for it.
#[derive(Debug)]
pub(super) struct Reload {
    /// The working copy of the repository to read, which stays in force if its files are good; `None`: the one in force, or no repository.
    pub(super) tree: Option<PathBuf>,
    /// What to do with files that break an expectation.
    pub(super) broken: Broken,
    /// What an operator says of files that take much away.
    pub(super) word: Word,
    pub(super) reply: Reply,
}

/// An operator's word about files that take much away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Word {
    /// No word was given.
    #[default]
    Unsaid,
    /// What the files take away is meant.
    Accepted,
    /// The last good files are wanted back, whatever is on the disk.
    LastGood,
}

/// What to do with files that break an expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Broken {
    /// Reject the files.
    Rejected,
    /// Serve the files and report the expectation: they served before, and an operator wants them back.
    Reported,
}

impl Request {
    /// A reload of the files that are in force, as they are on the disk now.
    pub(super) fn reload(word: Word, reply: Reply) -> Request {
        Request::Reload(Reload { tree: None, broken: Broken::Rejected, word, reply })
    }
}

/// Sends requests to the publishing task.
#[derive(Clone, Debug)]
pub(super) struct Requests(mpsc::Sender<Request>);

impl Requests {
    /// A sender, and the receiver for the publishing task.
    pub(super) fn channel() -> (Requests, mpsc::Receiver<Request>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Requests(sender), receiver)
    }

    /// Sends a request that has no reply. `false`: the server is ending.
    pub(super) async fn send(&self, request: Request) -> bool {
        self.0.send(request).await.is_ok()
    }

    /// [`Requests::send`] for a thread.
    pub(super) fn send_blocking(&self, request: Request) -> bool {
        self.0.blocking_send(request).is_ok()
    }

    /// Sends a request, and waits for its reply. `None`: the server is ending.
    pub(super) async fn reply<T>(
        &self,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Option<Result<T, String>> {
        let (reply, outcome) = oneshot::channel();
        self.0.send(request(reply)).await.ok()?;
        outcome.await.ok()
    }

    /// [`Requests::reply`] for a thread.
    pub(super) fn reply_blocking<T>(
        &self,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Option<Result<T, String>> {
        let (reply, outcome) = oneshot::channel();
        self.0.blocking_send(request(reply)).ok()?;
        outcome.blocking_recv().ok()
    }

    /// [`Requests::reply`] for an operator, who reads that the server is ending.
    pub(super) async fn ask<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T, String> {
        self.reply(request).await.unwrap_or_else(|| Err(ENDING.into()))
    }
}

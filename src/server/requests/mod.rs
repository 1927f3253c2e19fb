//! Requests to the publishing task, which are processed in order. Only the fleet's quorum bypasses their queue.

pub(crate) mod git_sync;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{ReplySender, shutting_down};
use crate::overrides::OverrideEffect;
use crate::overrides::preview::SimulatedOverride;
use crate::removal_guard::{OperatorConfirmation, RemovalCheck};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::authority::plan::market_drains::MarketMaps;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::publisher::live_state::LiveState;
use steerdns_core::dns::dynamic::rrset_write::RrsetWrite;
use steerdns_core::health::overrides::OverrideChange;
use steerdns_core::health::quorum::Quorum;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::DrillRequest;
use steerdns_io::admin::responses::{DrillDescription, DrillStatus};
use steerdns_io::load::TrackedLoad;
use steerdns_io::load::file_stamps::FileStamps;

/// Maximum number of queued requests before senders block. A longer queue would only hide a bug.
const QUEUE_CAPACITY: usize = 64;

pub(crate) type ReloadReplySender = ReplySender<ReloadReport, ReloadError>;

pub(crate) enum PublisherRequest {
    /// Pass an event to the publisher, without a reply.
    Event(PublisherEvent),
    /// A background thread has compiled the drains for some clients.
    MarketsCompiled(Result<Box<MarketMaps>, String>),
    /// Reload the configuration. The reply is sent once it is active or rejected.
    Reload(ReloadJob),
    /// A reload has finished loading the configuration and checking it for removals. The diagnostics
    /// warn about zones that changed without a serial increase.
    LoadFinished(Box<TrackedLoad>, Box<RemovalCheck>, Vec<Diagnostic>, ReloadJob),
    /// Set or clear an override. The reply is sent once it is active, before it is saved. The confirmation applies
    /// to an override that removes the last node of a service.
    Override(OverrideChange, OperatorConfirmation, ReplySender<OverrideEffect>),
    /// Set or clear an override replicated from another nameserver in the fleet. Replies like
    /// [`PublisherRequest::Override`].
    FleetOverride(OverrideChange, ReplySender<OverrideEffect>),
    /// Simulate setting or clearing an override, without applying the change.
    PreviewOverride(OverrideChange, ReplySender<SimulatedOverride>),
    /// Apply these dynamic writes, which advance the journal to the given head. The reply is sent once they
    /// are active.
    ApplyWrites(Vec<Arc<RrsetWrite>>, u64, ReplySender<()>),
    /// Start a drill, or only describe it in a dry run.
    StartDrill(DrillRequest, ReplySender<DrillDescription>),
    /// Report on the drill with this ID and keep it alive. A drill that is not polled ends after
    /// [`DRILL_POLL_TIMEOUT`](steerdns_core::health::drill::DRILL_POLL_TIMEOUT). Without an ID, report on the latest
    /// drill.
    PollDrill(Option<u64>, ReplySender<DrillStatus>),
    /// Stop the drill with this ID.
    StopDrill(u64, ReplySender<DrillStatus>),
    /// Report the health, overrides and inventory nodes that answers are based on.
    ExportLiveState(ReplySender<LiveState>),
    /// The active configuration, identified by its steerdns.toml, now belongs to this commit.
    CommitChanged(Arc<ServerConfig>, Option<GitCommit>),
}

#[derive(Debug)]
pub(crate) struct ReloadJob {
    /// The git working copy to load, which stays active if it is valid. `None` means the active working copy,
    /// or no repository.
    pub(crate) working_copy: Option<PathBuf>,
    pub(crate) kind: ReloadKind,
    /// The operator's decision about destructive changes.
    pub(crate) confirmation: OperatorConfirmation,
    /// The RTT table whose change started this reload, if no other kind of file has changed.
    pub(crate) table: Option<String>,
    pub(crate) reply: ReloadReplySender,
}

/// The result of a successful reload.
#[derive(Debug)]
pub(crate) struct ReloadReport {
    /// The full reply for the operator.
    pub(crate) message: String,
    /// The part of `message` that still applies after another commit has become active.
    pub(crate) summary: String,
    /// The lines that every reload of this configuration repeats.
    pub(crate) warnings: Vec<String>,
    /// What the reload added, removed, renamed or ended, new notes, serials that did not increase, and how many nodes
    /// failed a changed health check.
    pub(crate) notices: Vec<String>,
    /// The files that the load read or tried to read, and those of inventories.
    pub(crate) loaded_files: FileStamps,
}

#[derive(Debug)]
pub(crate) struct ReloadError {
    /// The full reply for the operator.
    pub(crate) error: AdminError,
    /// The first error, on one line.
    pub(crate) first_error: String,
    /// The number of further errors in the reply.
    pub(crate) other_errors: usize,
}

impl From<AdminError> for ReloadError {
    fn from(error: AdminError) -> ReloadError {
        let first_error = error.message.lines().next().unwrap_or_default().to_owned();
        ReloadError { error, first_error, other_errors: 0 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReloadKind {
    Normal,
    /// An operator has chosen the commit, so the reload:
    ///
    /// - reports a failed expectation instead of rejecting the configuration,
    /// - needs no confirmation for removals, although an emptied file still does, and
    /// - replaces the baseline that later removals are measured against.
    Rollback,
}

impl PublisherRequest {
    pub(crate) fn reload_from_disk(
        confirmation: OperatorConfirmation,
        table: Option<String>,
        reply: ReloadReplySender,
    ) -> PublisherRequest {
        PublisherRequest::Reload(ReloadJob {
            working_copy: None,
            kind: ReloadKind::Normal,
            confirmation,
            table,
            reply,
        })
    }
}

/// Sends requests to the publishing task.
#[derive(Clone, Debug)]
pub(crate) struct PublisherSender {
    queue: mpsc::Sender<PublisherRequest>,
    quorum: watch::Sender<Arc<Quorum>>,
}

pub(crate) struct PublisherReceiver {
    queue: mpsc::Receiver<PublisherRequest>,
    quorum: watch::Receiver<Arc<Quorum>>,
}

impl PublisherSender {
    pub(crate) fn channel() -> (PublisherSender, PublisherReceiver) {
        let (queue_tx, queue_rx) = mpsc::channel(QUEUE_CAPACITY);
        let (quorum_tx, quorum_rx) = watch::channel(Arc::default());
        (
            PublisherSender { queue: queue_tx, quorum: quorum_tx },
            PublisherReceiver { queue: queue_rx, quorum: quorum_rx },
        )
    }

    /// Replaces any quorum that is still pending. Each one costs a snapshot, so during an outage, queued quorums
    /// would delay commands and the latest votes. Returns `false` if the server is shutting down.
    pub(crate) fn send_quorum(&self, quorum: Arc<Quorum>) -> bool {
        self.quorum.send(quorum).is_ok()
    }

    /// Returns `false` if the server is shutting down.
    pub(crate) async fn send_event(&self, event: PublisherEvent) -> bool {
        self.queue.send(PublisherRequest::Event(event)).await.is_ok()
    }

    /// Sends a request to the task that publishes the serving state to the DNS threads, without waiting for a
    /// reply. Returns `false` if the server is shutting down.
    pub(crate) fn send_blocking(&self, request: PublisherRequest) -> bool {
        self.queue.blocking_send(request).is_ok()
    }

    /// `request` builds the request from the reply channel. Returns the reply, or `None` if the server is
    /// shutting down.
    pub(crate) async fn try_call<T, E>(
        &self,
        request: impl FnOnce(ReplySender<T, E>) -> PublisherRequest,
    ) -> Option<Result<T, E>> {
        let (reply, reply_rx) = oneshot::channel();
        self.queue.send(request(reply)).await.ok()?;
        reply_rx.await.ok()
    }

    /// The blocking version of [`PublisherSender::try_call`].
    pub(crate) fn try_call_blocking<T, E>(
        &self,
        request: impl FnOnce(ReplySender<T, E>) -> PublisherRequest,
    ) -> Option<Result<T, E>> {
        let (reply, reply_rx) = oneshot::channel();
        self.queue.blocking_send(request(reply)).ok()?;
        reply_rx.blocking_recv().ok()
    }

    /// Like [`PublisherSender::try_call`], but reports shutdown as an error.
    pub(crate) async fn call<T, E: From<AdminError>>(
        &self,
        request: impl FnOnce(ReplySender<T, E>) -> PublisherRequest,
    ) -> Result<T, E> {
        self.try_call(request).await.unwrap_or_else(|| Err(shutting_down().into()))
    }
}

impl PublisherReceiver {
    /// Returns `None` once all senders are gone. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<PublisherRequest> {
        tokio::select! {
            request = self.queue.recv() => request,
            Ok(()) = self.quorum.changed() => {
                let quorum = Arc::clone(&self.quorum.borrow_and_update());
                Some(PublisherRequest::Event(PublisherEvent::QuorumChanged(quorum)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pending_quorums_are_replaced_and_do_not_block_requests() {
        let (sender, mut receiver) = PublisherSender::channel();
        for number in 1..=1000 {
            let quorum = Quorum { name: number.to_string().into(), ..Quorum::default() };
            assert!(sender.send_quorum(Arc::new(quorum)));
        }
        assert!(sender.send_event(PublisherEvent::Tick).await);

        let mut received = Vec::new();
        for _ in 0..2 {
            received.push(match receiver.recv().await {
                Some(PublisherRequest::Event(PublisherEvent::QuorumChanged(quorum))) => {
                    quorum.name.to_string()
                }
                Some(PublisherRequest::Event(PublisherEvent::Tick)) => "tick".into(),
                _ => panic!("expected a quorum or a tick"),
            });
        }
        received.sort();
        assert_eq!(received, ["1000", "tick"]);

        drop(sender);
        assert!(receiver.recv().await.is_none());
    }
}

//! Replicates dynamic records across the fleet by running the protocol of [`steerdns_core::dns::dynamic::sync`] over
//! remote calls (`io/fleet/rpc`). Gossip suits a few small values, but a zone can have 100,000 records.
//!
//! ```text
//! request = "sync" JSON of SyncRequest "\n" body          reply = JSON of SyncReply "\n" body
//! ```
//!
//! Each peer has two tasks: one pushes the changes that clients are waiting for, and the other pulls what
//! this server is missing.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::{Fleet, POLL_INTERVAL};
use crate::journal::committer::CommittedChange;
use steerdns_core::authority::update::acme_journal::is_acme_challenge;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::catch_up::PeerProgress;
use steerdns_core::dns::dynamic::confirmation::{ConfirmationStatus, PendingConfirmation};
use steerdns_core::dns::dynamic::rrset_write::ChangeAuthor;
use steerdns_core::dns::dynamic::sync::{
    DeltaTransfer, PAGE_BYTES, ReceivedTransfer, SyncReply, SyncRequest, SyncSession, TransferProgress,
};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::clock::read_clocks;
use steerdns_io::clock::unix_now;

/// The first bytes of a request.
pub(super) const REQUEST_PREFIX: &str = "sync";
/// The maximum number of changes in one push.
const MAX_PUSH_CHANGES: usize = 256;
/// How often to pull from each peer while the journal is non-empty or there is a dynamic zone.
const PULL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to pull otherwise.
const IDLE_PULL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the transfers of a disconnected peer are retained.
const TRANSFER_RETENTION: Duration = Duration::from_mins(2);

/// A change that a client is waiting for, and a channel for the names of the peers that are done with it.
type PendingPush = (CommittedChange, mpsc::UnboundedSender<Arc<str>>);

#[derive(Default)]
pub(super) struct ReplicationState {
    peers: Mutex<HashMap<Arc<str>, Arc<ReplicationPeer>>>,
}

/// A server that has been connected to this one, and the replication state for it.
pub(super) struct ReplicationPeer {
    name: Arc<str>,
    pushes: mpsc::UnboundedSender<PendingPush>,
    state: Mutex<PeerSyncState>,
}

struct PeerSyncState {
    session: SyncSession,
    /// The last digest of the peer's journal on the current connection.
    digest: Option<u64>,
    /// When the peer last sent records, or was last seen disconnected.
    last_progress: Instant,
}

impl ReplicationPeer {
    /// Resets the idle time. Call this when the peer sends records, and while it is disconnected, so that
    /// idle time counts from the connection.
    fn record_progress(&self) {
        lock_ignore_poison(&self.state).last_progress = Instant::now();
    }

    fn record_digest(&self, digest: u64) {
        lock_ignore_poison(&self.state).digest = Some(digest);
    }

    /// Interrupts any transfer with this peer, and discards its digest.
    fn reset_connection(&self) {
        let mut state = lock_ignore_poison(&self.state);
        state.session.mark_interrupted();
        state.digest = None;
    }
}

impl Fleet {
    /// On first use, starts the push and pull tasks for `name`, which run until the server shuts down.
    pub(super) fn get_or_start_peer(self: &Arc<Fleet>, name: &Arc<str>) -> Arc<ReplicationPeer> {
        let mut peers = lock_ignore_poison(&self.replication.peers);
        Arc::clone(peers.entry(Arc::clone(name)).or_insert_with(|| {
            let (pushes, pending) = mpsc::unbounded_channel();
            let state = Mutex::new(PeerSyncState {
                session: SyncSession::new(PAGE_BYTES),
                digest: None,
                last_progress: Instant::now(),
            });
            let peer = Arc::new(ReplicationPeer { name: Arc::clone(name), pushes, state });
            tokio::spawn(Arc::clone(self).run_push_loop(Arc::clone(&peer), pending));
            tokio::spawn(Arc::clone(self).run_pull_loop(Arc::clone(&peer)));
            peer
        }))
    }

    /// Starts replication with any connected peer that is new.
    pub(super) fn connected_peers(self: &Arc<Fleet>) -> Vec<Arc<ReplicationPeer>> {
        self.mesh.connected_peers().iter().map(|(name, _)| self.get_or_start_peer(name)).collect()
    }

    /// Returns, for every connected or known peer, how far this server is in receiving that peer's dynamic
    /// records.
    pub(crate) fn replication_progress(self: &Arc<Fleet>) -> Vec<PeerProgress> {
        let connected = self.connected_peers();
        let peer_progress = |peer: &Arc<ReplicationPeer>| {
            let state = lock_ignore_poison(&peer.state);
            PeerProgress {
                is_connected: true,
                is_synced: state.session.is_synced(),
                has_backlog: state.session.has_backlog(),
                idle: state.last_progress.elapsed(),
            }
        };
        let is_disconnected = |name: &Arc<str>| connected.iter().all(|peer| peer.name != *name);
        let disconnected = self.member().peers().iter().filter(|(name, _)| is_disconnected(name)).count();
        connected
            .iter()
            .map(peer_progress)
            .chain(std::iter::repeat_n(PeerProgress::default(), disconnected))
            .collect()
    }

    /// Returns how many other servers the `peers` setting lists. An address that has not answered yet counts
    /// as one.
    pub(crate) fn configured_peer_count(&self) -> usize {
        let server = |address: &Arc<str>| self.mesh.server_at(address).unwrap_or_else(|| Arc::clone(address));
        let servers: BTreeSet<Arc<str>> = self.settings.peers.iter().map(server).collect();
        servers.iter().filter(|name| **name != self.name()).count()
    }

    /// Tells the journal whether it has received everything from all peers.
    pub(crate) fn report_sync_progress(self: &Arc<Fleet>) {
        let progress = self.replication_progress();
        let has_all_dots = !progress.is_empty() && progress.iter().all(|peer| peer.is_synced);
        self.shared.committer.has_all_dots.store(has_all_dots, Ordering::Relaxed);
    }

    pub(super) fn records_digest(&self) -> u64 {
        lock_ignore_poison(&self.shared.committer.journal).digest()
    }

    /// Returns the digest of each connected peer's dynamic records.
    /// These come directly from replication, so they are more recent than the gossiped ones.
    pub(super) fn peer_digests(&self) -> HashMap<Arc<str>, u64> {
        let peers = lock_ignore_poison(&self.replication.peers);
        peers
            .iter()
            .filter_map(|(name, peer)| Some((Arc::clone(name), lock_ignore_poison(&peer.state).digest?)))
            .collect()
    }

    /// Pushes a change to all connected peers, and waits a limited time. Returns the peers that are reachable
    /// but did not confirm it.
    pub(crate) async fn replicate(
        self: &Arc<Fleet>,
        committed: &CommittedChange,
        who: &str,
    ) -> Vec<Arc<str>> {
        if committed.delta.is_empty() {
            return Vec::new();
        }

        let pushed_at = Instant::now();
        let peers = self.connected_peers();
        let (applied_tx, mut applied_rx) = mpsc::unbounded_channel();
        peers.iter().for_each(|peer| _ = peer.pushes.send((committed.clone(), applied_tx.clone())));

        let challenge_names: BTreeSet<&Name> = committed
            .writes
            .iter()
            .filter(|write| is_acme_challenge(write))
            .map(|write| &write.key.owner)
            .collect();
        let mut unconfirmed = Vec::new();
        if !challenge_names.is_empty() && self.needs_challenge_gossip(&peers) {
            unconfirmed = self.lock_commands().await.propagate_challenges(&challenge_names, who).await;
        }

        let mut pending = PendingConfirmation::new(peers.iter().map(|peer| Arc::clone(&peer.name)));
        loop {
            while let Ok(name) = applied_rx.try_recv() {
                pending.record_applied(&name);
            }
            pending.set_peers_in_handover(self.member().peers_in_handover(read_clocks()));
            match pending
                .poll(pushed_at.elapsed(), |name| self.member().may_be_answering(name, Instant::now()))
            {
                ConfirmationStatus::Waiting => {}
                ConfirmationStatus::Confirmed => return unconfirmed,
                ConfirmationStatus::TimedOut(late) => {
                    unconfirmed.retain(|name| !late.contains(name));
                    return [unconfirmed, late].concat();
                }
            }
            if let Ok(Some(name)) = tokio::time::timeout(POLL_INTERVAL, applied_rx.recv()).await {
                pending.record_applied(&name);
            }
        }
    }

    /// Returns whether replication cannot reach every server, because one is reachable but not in `peers`.
    fn needs_challenge_gossip(&self, peers: &[Arc<ReplicationPeer>]) -> bool {
        let local = self.member();
        let now = Instant::now();
        local.peers().iter().any(|(name, member)| {
            local.is_reachable(name, member, now) && peers.iter().all(|peer| peer.name != *name)
        })
    }

    /// Pushes the record changes from `pending` to a peer, retrying for as long as the clients that made them
    /// are waiting.
    async fn run_push_loop(
        self: Arc<Fleet>,
        peer: Arc<ReplicationPeer>,
        mut pending: mpsc::UnboundedReceiver<PendingPush>,
    ) {
        let mut changes = Vec::<PendingPush>::new();
        loop {
            let pause = if changes.is_empty() { PULL_INTERVAL } else { POLL_INTERVAL };
            let _ = tokio::time::timeout(pause, pending.recv_many(&mut changes, MAX_PUSH_CHANGES)).await;

            if changes.is_empty() || self.push_batch(&peer, &changes).await {
                changes.drain(..).for_each(|(_, reply)| _ = reply.send(Arc::clone(&peer.name)));
            } else {
                // Replacing a connection fails its calls, so retry for the clients that are still waiting.
                changes.retain(|(_, reply)| !reply.is_closed());
            }
        }
    }

    /// Returns whether `peer` has applied the changes.
    async fn push_batch(&self, peer: &ReplicationPeer, changes: &[PendingPush]) -> bool {
        let deltas = changes.iter().map(|(committed, _)| &*committed.delta);
        let transfer = DeltaTransfer::new(deltas, self.records_digest(), duration_to_millis(unix_now()));
        for (page, body) in transfer.pages(PAGE_BYTES) {
            match self.send_sync_request(peer, &SyncRequest::Push(page), body).await {
                Some((SyncReply::Continue, _)) => {}
                reply => {
                    let digest = reply.and_then(|(reply, _)| reply.applied_digest());
                    return digest.inspect(|digest| peer.record_digest(*digest)).is_some();
                }
            }
        }
        false
    }

    /// Periodically fetches from a peer the changes to dynamic records that this server is missing.
    async fn run_pull_loop(self: Arc<Fleet>, peer: Arc<ReplicationPeer>) {
        let mut due = Instant::now();
        let mut last_connected = Instant::now();
        loop {
            if self.mesh.connected_peers().iter().all(|(name, _)| *name != peer.name) {
                peer.reset_connection();
                peer.record_progress();
                if last_connected.elapsed() >= TRANSFER_RETENTION {
                    lock_ignore_poison(&peer.state).session = SyncSession::new(PAGE_BYTES);
                }
                due = Instant::now();
            } else if Instant::now() >= due {
                let pause = self.pull_once(&peer).await.unwrap_or(PULL_INTERVAL);
                due = Instant::now() + pause;
                last_connected = Instant::now();
                continue;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Applies the changes when the transfer is complete. Returns the pause before the next request, or
    /// `None` on failure.
    async fn pull_once(&self, peer: &ReplicationPeer) -> Option<Duration> {
        let request = {
            let journal = lock_ignore_poison(&self.shared.committer.journal);
            lock_ignore_poison(&peer.state).session.next_pull_request(&journal)
        };
        let (reply, body) = self.send_sync_request(peer, &request, &[]).await?;
        if let SyncReply::Page(page) = reply {
            peer.record_digest(page.digest);
            peer.record_progress();
        }
        let progress = lock_ignore_poison(&peer.state).session.receive_pulled(reply, &body);
        let received = match progress {
            TransferProgress::Incomplete => return Some(Duration::ZERO),
            TransferProgress::Failed => return Some(POLL_INTERVAL),
            TransferProgress::Complete(received) => received,
        };
        let has_changes = !received.is_empty() && !self.apply_transfer(received).await?.writes.is_empty();
        let is_idle = !self.shared.snapshot_cell.load().plan.has_dynamic_zone()
            && lock_ignore_poison(&self.shared.committer.journal).entry_count() == 0;
        let mut state = lock_ignore_poison(&peer.state);
        state.session.finish_pull();
        Some(match (state.session.is_synced(), has_changes, is_idle) {
            (false, ..) => Duration::ZERO,
            // The next pull shows the peer that both sides now agree.
            (true, true, _) => 2 * POLL_INTERVAL,
            (true, false, false) => PULL_INTERVAL,
            (true, false, true) => IDLE_PULL_INTERVAL,
        })
    }

    /// Returns the reply's header and body, or `None` if the peer is unreachable.
    async fn send_sync_request(
        &self,
        peer: &ReplicationPeer,
        request: &SyncRequest,
        body: &[u8],
    ) -> Option<(SyncReply, Vec<u8>)> {
        match self.mesh.call_peer(&peer.name, &encode_message(REQUEST_PREFIX, request, body)).await {
            Ok(reply) => return decode_message(&reply).map(|(reply, body)| (reply, body.to_vec())),
            Err(_) => peer.reset_connection(),
        }
        None
    }

    /// Returns the encoded reply, or `None` if the request is malformed or this server is shutting down.
    pub(super) async fn serve_sync(&self, peer: &ReplicationPeer, request: &[u8]) -> Option<Vec<u8>> {
        let (request, body) = decode_message(request)?;
        let (reply, body) = match request {
            SyncRequest::Pull { context, digest } => {
                peer.record_digest(digest);
                let context = context.decode()?;
                let journal = Arc::clone(&self.shared.committer.journal);
                let authorship = Arc::new(ChangeAuthor {
                    server: self.name(),
                    who: "replication".into(),
                    ..ChangeAuthor::default()
                });

                let transfer = spawn_blocking(move || {
                    let journal = lock_ignore_poison(&journal);
                    let mut delta = journal.delta_for_peer(&context, digest);
                    let own_digest = journal.digest();
                    drop(journal);
                    delta.author = authorship;
                    DeltaTransfer::new([&delta], own_digest, duration_to_millis(unix_now()))
                });
                let transfer = transfer.await.ok()?;
                lock_ignore_poison(&peer.state).session.start_pull_reply(transfer)
            }
            SyncRequest::Fetch { transfer, offset } => {
                lock_ignore_poison(&peer.state).session.handle_fetch(transfer, offset)
            }
            SyncRequest::Push(page) => {
                peer.record_digest(page.digest);
                let progress = lock_ignore_poison(&peer.state).session.receive_pushed(page, body);
                let reply = match progress {
                    TransferProgress::Incomplete => SyncReply::Continue,
                    TransferProgress::Failed => SyncReply::Restart,
                    TransferProgress::Complete(received) => {
                        self.apply_transfer(received).await?;
                        SyncReply::Stored { digest: self.records_digest() }
                    }
                };
                (reply, Vec::new())
            }
        };

        Some(encode_message("", &reply, &body))
    }

    /// Decodes, commits and audits the changes. Returns `None` if they are malformed or the server is
    /// shutting down.
    async fn apply_transfer(&self, received: ReceivedTransfer) -> Option<CommittedChange> {
        let deltas = spawn_blocking(move || received.decode(duration_to_millis(unix_now()))).await.ok()??;
        let mut committed = self.shared.committer.commit_remote(deltas).await?;
        tokio::spawn(
            self.shared.committer.clone().audit_remote_changes(std::mem::take(&mut committed.changed)),
        );
        Some(committed)
    }
}

/// Encodes `prefix`, the JSON of `header`, a newline, and `body`.
fn encode_message(prefix: &str, header: &impl Serialize, body: &[u8]) -> Vec<u8> {
    [prefix.as_bytes(), &serde_json::to_vec(header).unwrap_or_default(), b"\n", body].concat()
}

/// Splits a message into its parsed JSON header (the first line) and its body. Returns `None` if it is
/// malformed.
fn decode_message<Head: DeserializeOwned>(message: &[u8]) -> Option<(Head, &[u8])> {
    let (header, body) = message.split_at(message.iter().position(|byte| *byte == b'\n')? + 1);
    Some((serde_json::from_slice(header).ok()?, body))
}

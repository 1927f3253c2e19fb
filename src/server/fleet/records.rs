//! Replicates written records to the fleet's other servers: drives the protocol of
//! [`crate::dns::dynamic::sync`] over [calls](crate::io::fleet::rpc). Gossip is made for few small values,
//! and a zone may have a hundred thousand.
//!
//! ```text
//! request = "sync" JSON of SyncRequest "\n" body          reply = JSON of SyncReply "\n" body
//! ```
//!
//! Each peer has two tasks: one pushes the changes that clients wait for, the other pulls what this server
//! lacks.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::legacy_records::LegacyStream;
use super::{Fleet, LOOK};
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::catch_up::PeerProgress;
use crate::dns::dynamic::draft::MergeRules;
use crate::dns::dynamic::rrset_write::ChangeAuthor;
use crate::dns::dynamic::sync::{
    DeltaTransfer, PAGE_BYTES, ReceivedTransfer, SyncReply, SyncRequest, SyncSession, TransferProgress,
};
use crate::dns::wire::name::Name;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::members::FleetMember;
use crate::server::writing::scribe::Made;
use crate::server::writing::store::ReplicationPolicy;
use crate::serving::update::acme_journal::is_acme_challenge;

/// The first bytes of a request.
pub(super) const REQUEST: &str = "sync";
/// The gossip key under which a server announces its version of the protocol.
pub(super) const PROTOCOL_KEY: &str = "records";
/// This release's version of the protocol.
pub(super) const PROTOCOL_VERSION: &str = "2";
/// How the reply of a legacy release to an unknown request begins.
const UNKNOWN_REQUEST: &[u8] = br#"{"Err""#;
/// The most changes that share a push.
const PUSHED_MAX: usize = 256;
/// How long a client waits for the other servers: a resolver or a CA asks any of them.
pub(super) const SPREAD_WITHIN: Duration = Duration::from_secs(8);
/// How often a server pulls from each peer while the journal has anything, or there is a dynamic zone.
const PULL_EVERY: Duration = Duration::from_secs(1);
/// How often a server pulls otherwise.
const IDLE_PULL_EVERY: Duration = Duration::from_secs(5);
/// How long the transfers of a peer without a link are kept.
const TRANSFERS_KEPT: Duration = Duration::from_secs(120);

/// A change that a client waits for, and where to report whether the peer's disk has it.
type Unconfirmed = (Made, oneshot::Sender<bool>);

/// The state of replication with the other servers.
#[derive(Default)]
pub(super) struct Replication {
    peers: Mutex<HashMap<Arc<str>, Arc<Peer>>>,
    /// The members that were last known to run the current protocol.
    pub(super) upgraded: Mutex<BTreeSet<Arc<str>>>,
}

/// Another server that has had a link to this one.
pub(super) struct Peer {
    pub(super) name: Arc<str>,
    pushes: mpsc::UnboundedSender<Unconfirmed>,
    state: Mutex<PeerState>,
}

struct PeerState {
    session: SyncSession,
    /// The rules of the peer's release; `None` until it has replied on the current link.
    rules: Option<MergeRules>,
    /// The last digest of the peer's journal on the current link, by its rules.
    digest: Option<u64>,
    /// Whether this server has all records of a legacy peer.
    has_legacy_records: bool,
    /// When the peer last sent records, or was last seen without a link.
    progressed: Instant,
}

impl Peer {
    /// Notes that the peer is sending records.
    pub(super) fn note_progress(&self) {
        lock_ignore_poison(&self.state).progressed = Instant::now();
    }

    /// Notes a message in the legacy protocol.
    pub(super) fn note_legacy(&self, digest: u64, has_all_records: bool) {
        let mut state = lock_ignore_poison(&self.state);
        (state.rules, state.digest) = (Some(MergeRules::Legacy), Some(digest));
        state.has_legacy_records |= has_all_records;
    }

    fn note_digest(&self, digest: u64) {
        let mut state = lock_ignore_poison(&self.state);
        (state.rules, state.digest) = (Some(MergeRules::ObservedRemove), Some(digest));
    }

    fn is_legacy(&self) -> bool {
        lock_ignore_poison(&self.state).rules == Some(MergeRules::Legacy)
    }

    fn interrupt(&self) {
        let mut state = lock_ignore_poison(&self.state);
        state.session.mark_interrupted();
        (state.rules, state.digest, state.has_legacy_records) = (None, None, false);
    }
}

impl Fleet {
    /// The peer with this name. Its tasks start on first use, and run until the server ends.
    pub(super) fn peer(self: &Arc<Fleet>, name: &Arc<str>) -> Arc<Peer> {
        let mut peers = lock_ignore_poison(&self.replication.peers);
        Arc::clone(peers.entry(Arc::clone(name)).or_insert_with(|| {
            let (pushes, unconfirmed) = mpsc::unbounded_channel();
            let state = Mutex::new(PeerState {
                session: SyncSession::new(PAGE_BYTES),
                rules: None,
                digest: None,
                has_legacy_records: false,
                progressed: Instant::now(),
            });
            let peer = Arc::new(Peer { name: Arc::clone(name), pushes, state });
            tokio::spawn(Arc::clone(self).push_changes(Arc::clone(&peer), unconfirmed));
            tokio::spawn(Arc::clone(self).pull_changes(Arc::clone(&peer)));
            peer
        }))
    }

    /// The peers that have a link now.
    pub(super) fn linked_peers(self: &Arc<Fleet>) -> Vec<Arc<Peer>> {
        self.mesh.connected_peers().iter().map(|(name, _)| self.peer(name)).collect()
    }

    /// How far replication is from each server that is linked or known.
    pub(in crate::server) fn progress(self: &Arc<Fleet>) -> Vec<PeerProgress> {
        let linked = self.linked_peers();
        let of_linked = |peer: &Arc<Peer>| {
            let state = lock_ignore_poison(&peer.state);
            PeerProgress {
                is_connected: true,
                is_synced: state.session.is_synced() || state.has_legacy_records,
                has_backlog: state.session.has_backlog(),
                idle: state.progressed.elapsed(),
            }
        };
        let is_unlinked = |name: &Arc<str>| linked.iter().all(|peer| peer.name != *name);
        let unlinked =
            lock_ignore_poison(&self.known).members.iter().filter(|(name, _)| is_unlinked(name)).count();
        linked.iter().map(of_linked).chain(std::iter::repeat_n(PeerProgress::default(), unlinked)).collect()
    }

    /// Sets the rules for local changes: legacy ones as long as any server of the fleet may need them, even one that is down.
    pub(in crate::server) fn update_policy(self: &Arc<Fleet>) {
        let announced = |(name, member): (&Arc<str>, &FleetMember)| {
            (Arc::clone(name), member.raw_value(PROTOCOL_KEY).map(|version| &**version != "1"))
        };
        let mut servers: HashMap<Arc<str>, Option<bool>> =
            lock_ignore_poison(&self.known).members.iter().map(announced).collect();
        for peer in self.linked_peers() {
            if let Some(rules) = lock_ignore_poison(&peer.state).rules {
                servers.insert(Arc::clone(&peer.name), Some(rules == MergeRules::ObservedRemove));
            }
        }
        let progress = self.progress();
        let has_all_dots = !progress.is_empty() && progress.iter().all(|peer| peer.is_synced);
        let mut last = lock_ignore_poison(&self.replication.upgraded);
        let upgraded =
            servers.iter().filter(|(name, is_upgraded)| is_upgraded.unwrap_or_else(|| last.contains(*name)));
        let upgraded: BTreeSet<Arc<str>> = upgraded.map(|(name, _)| Arc::clone(name)).collect();
        let rules =
            if upgraded.len() == servers.len() { MergeRules::ObservedRemove } else { MergeRules::Legacy };
        *last = upgraded;
        *lock_ignore_poison(&self.shared.scribe.policy) = ReplicationPolicy { rules, has_all_dots };
    }

    /// The digest of this server's records.
    pub(super) fn records_digest(&self) -> u64 {
        lock_ignore_poison(&self.shared.scribe.journal).digest()
    }

    /// The digests of the linked peers' records, comparable to [`Fleet::records_digest`]. They are more recent than those from gossip.
    pub(super) fn peer_digests(&self) -> HashMap<Arc<str>, u64> {
        let peers: Vec<Arc<Peer>> = lock_ignore_poison(&self.replication.peers).values().cloned().collect();
        let comparable = |peer: &Arc<Peer>| {
            let (is_legacy, digest) = (peer.is_legacy(), lock_ignore_poison(&peer.state).digest?);
            let mut journal = lock_ignore_poison(&self.shared.scribe.journal);
            let is_same = is_legacy && digest == journal.legacy_digest();
            Some((Arc::clone(&peer.name), if is_same { journal.digest() } else { digest }))
        };
        peers.iter().filter_map(comparable).collect()
    }

    /// Sends a change to the other servers. Returns those that are reachable but did not confirm it.
    pub(in crate::server) async fn replicate(self: &Arc<Fleet>, made: &Made, who: &str) -> Vec<Arc<str>> {
        if made.delta.is_empty() {
            return Vec::new();
        }
        let (end, peers) = (Instant::now() + SPREAD_WITHIN, self.linked_peers());
        let send = |peer: &Arc<Peer>| {
            let (reply, is_kept) = oneshot::channel();
            let _ = peer.pushes.send((made.clone(), reply));
            (Arc::clone(&peer.name), is_kept)
        };
        let awaited: Vec<_> = peers.iter().map(send).collect();
        let proven: BTreeSet<&Name> = made
            .writes
            .iter()
            .filter(|write| is_acme_challenge(write))
            .map(|write| &write.key.owner)
            .collect();
        let mut lacking = Vec::new();
        if !proven.is_empty() && self.needs_words(&peers) {
            lacking = self.turn().await.proven(&proven, who).await;
        }
        for (name, mut is_kept) in awaited {
            let lacks = loop {
                match tokio::time::timeout(LOOK, &mut is_kept).await {
                    // A proof that is in force serves its purpose: a full disk elsewhere must not cost a certificate.
                    Ok(is_kept) => break is_kept == Ok(false) && proven.is_empty(),
                    // A server that has just died keeps its link for longer than it is heard.
                    Err(_) if !self.is_heard(&name) => break false,
                    Err(_) if Instant::now() >= end => break true,
                    Err(_) => {}
                }
            };
            lacking.extend((lacks && !lacking.contains(&name)).then_some(name));
        }
        lacking
    }

    fn is_heard(&self, name: &Arc<str>) -> bool {
        let is_heard = self.hearing();
        lock_ignore_poison(&self.known).members.get(name).is_none_or(|member| is_heard(name, member))
    }

    /// Whether proofs must go by gossip, too: a server runs a release without a journal, or is heard only through others.
    fn needs_words(&self, peers: &[Arc<Peer>]) -> bool {
        let (is_heard, known) = (self.hearing(), lock_ignore_poison(&self.known));
        known.members.iter().any(|(name, member)| {
            member.raw_value(PROTOCOL_KEY).is_none()
                || is_heard(name, member) && peers.iter().all(|peer| peer.name != *name)
        })
    }

    /// Pushes changes to a peer for as long as their clients wait. A legacy peer also gets the journal this way.
    async fn push_changes(
        self: Arc<Fleet>,
        peer: Arc<Peer>,
        mut waiting: mpsc::UnboundedReceiver<Unconfirmed>,
    ) {
        let (mut changes, mut legacy, mut pause) = (Vec::<Unconfirmed>::new(), LegacyStream::default(), LOOK);
        loop {
            let _ = tokio::time::timeout(pause, waiting.recv_many(&mut changes, PUSHED_MAX)).await;
            let is_kept = if peer.is_legacy() {
                let writes = changes.iter().flat_map(|(made, _)| &made.writes).cloned().collect();
                self.send_legacy(&peer, &mut legacy, writes).await
            } else if changes.is_empty() {
                Some(true)
            } else {
                self.push(&peer, &changes).await
            };
            if let Some(is_kept) = is_kept {
                changes.drain(..).for_each(|(_, reply)| _ = reply.send(is_kept));
            } else {
                // A link that is replaced fails its calls. A client that still waits must not take that for a confirmation.
                let has_no_journal = lock_ignore_poison(&self.known)
                    .members
                    .get(&peer.name)
                    .is_some_and(|member| member.raw_value(PROTOCOL_KEY).is_none());
                let is_pointless = has_no_journal && lock_ignore_poison(&peer.state).digest.is_none();
                changes.retain(|(_, reply)| !is_pointless && !reply.is_closed());
            }
            pause = match (std::mem::take(&mut legacy.has_more), changes.is_empty()) {
                (true, _) => Duration::ZERO,
                (false, true) => PULL_EVERY,
                (false, false) => LOOK,
            };
        }
    }

    /// Returns whether the peer's disk has the changes; `None` if the push failed.
    async fn push(&self, peer: &Peer, changes: &[Unconfirmed]) -> Option<bool> {
        let deltas = changes.iter().map(|(made, _)| &*made.delta);
        let transfer = DeltaTransfer::new(deltas, self.records_digest(), duration_to_millis(unix_now()));
        for (page, body) in transfer.pages(PAGE_BYTES) {
            match self.call(peer, &SyncRequest::Push(page), body).await?.0 {
                SyncReply::Continue => {}
                SyncReply::Stored { is_durable, digest } => {
                    peer.note_digest(digest);
                    return Some(is_durable);
                }
                SyncReply::Page(_) | SyncReply::Restart => break,
            }
        }
        None
    }

    /// Pulls from a peer regularly. This also detects when a legacy peer is upgraded.
    async fn pull_changes(self: Arc<Fleet>, peer: Arc<Peer>) {
        let (mut due, mut linked) = (Instant::now(), Instant::now());
        loop {
            if self.mesh.connected_peers().iter().all(|(name, _)| *name != peer.name) {
                peer.interrupt();
                peer.note_progress();
                if linked.elapsed() >= TRANSFERS_KEPT {
                    lock_ignore_poison(&peer.state).session = SyncSession::new(PAGE_BYTES);
                }
                due = Instant::now();
            } else if Instant::now() >= due {
                let pause = self.pull(&peer).await.unwrap_or(PULL_EVERY);
                (due, linked) = (Instant::now() + pause, Instant::now());
                continue;
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Makes one request of a pull. Returns the pause before the next one; `None` if it failed.
    async fn pull(&self, peer: &Peer) -> Option<Duration> {
        let request = {
            let journal = lock_ignore_poison(&self.shared.scribe.journal);
            lock_ignore_poison(&peer.state).session.next_pull_request(&journal)
        };
        let (reply, body) = self.call(peer, &request, &[]).await?;
        if let SyncReply::Page(page) = reply {
            peer.note_digest(page.digest);
            peer.note_progress();
        }
        let progress = lock_ignore_poison(&peer.state).session.receive_pulled(reply, &body);
        let received = match progress {
            TransferProgress::Incomplete => return Some(Duration::ZERO),
            TransferProgress::Failed => return Some(LOOK),
            TransferProgress::Complete(received) => received,
        };
        let has_changes = !received.is_empty() && !self.apply_transfer(received).await?.writes.is_empty();
        let is_idle = !self.shared.live.load().plan.has_dynamic_zone()
            && lock_ignore_poison(&self.shared.scribe.journal).entry_count() == 0;
        let mut state = lock_ignore_poison(&peer.state);
        state.session.finish_pull();
        Some(match (state.session.is_synced(), has_changes, is_idle) {
            (false, ..) => Duration::ZERO,
            // The next pull shows the peer that both agree now.
            (true, true, _) => 2 * LOOK,
            (true, false, false) => PULL_EVERY,
            (true, false, true) => IDLE_PULL_EVERY,
        })
    }

    /// Sends a request; `None` if the peer is unreachable or runs a legacy release.
    async fn call(&self, peer: &Peer, request: &SyncRequest, body: &[u8]) -> Option<(SyncReply, Vec<u8>)> {
        match self.mesh.call_peer(&peer.name, &encode(REQUEST, request, body)).await {
            Ok(reply) if reply.starts_with(UNKNOWN_REQUEST) => {
                lock_ignore_poison(&peer.state).rules = Some(MergeRules::Legacy)
            }
            Ok(reply) => return decode(&reply).map(|(reply, body)| (reply, body.to_vec())),
            Err(_) => peer.interrupt(),
        }
        None
    }

    /// The reply to a peer's request; `None` if that is malformed, or this server is shutting down.
    pub(super) async fn serve_sync(&self, peer: &Peer, request: &[u8]) -> Option<Vec<u8>> {
        let (request, body) = decode(request)?;
        let (reply, body) = match request {
            SyncRequest::Pull { context, digest } => {
                peer.note_digest(digest);
                let (context, journal) = (context.decode()?, Arc::clone(&self.shared.scribe.journal));
                let by = Arc::new(ChangeAuthor {
                    server: self.name(),
                    who: "replication".into(),
                    ..ChangeAuthor::default()
                });
                let transfer = spawn_blocking(move || {
                    let journal = lock_ignore_poison(&journal);
                    let (mut delta, own_digest) =
                        (journal.delta_for_peer(&context, digest), journal.digest());
                    drop(journal);
                    delta.author = by;
                    DeltaTransfer::new([&delta], own_digest, duration_to_millis(unix_now()))
                });
                let transfer = transfer.await.ok()?;
                lock_ignore_poison(&peer.state).session.start_pull_reply(transfer)
            }
            SyncRequest::Fetch { transfer, offset } => {
                lock_ignore_poison(&peer.state).session.handle_fetch(transfer, offset)
            }
            SyncRequest::Push(page) => {
                peer.note_digest(page.digest);
                let progress = lock_ignore_poison(&peer.state).session.receive_pushed(page, body);
                let reply = match progress {
                    TransferProgress::Incomplete => SyncReply::Continue,
                    TransferProgress::Failed => SyncReply::Restart,
                    TransferProgress::Complete(received) => {
                        let is_durable = self.apply_transfer(received).await?.is_kept;
                        SyncReply::Stored { is_durable, digest: self.records_digest() }
                    }
                };
                (reply, Vec::new())
            }
        };
        Some(encode("", &reply, &body))
    }

    /// Applies a transfer, and logs its changes.
    async fn apply_transfer(&self, received: ReceivedTransfer) -> Option<Made> {
        let deltas = spawn_blocking(move || received.decode(duration_to_millis(unix_now()))).await.ok()??;
        let mut made = self.shared.scribe.apply(deltas).await?;
        tokio::spawn(self.shared.scribe.clone().tell_heard(std::mem::take(&mut made.changed)));
        Some(made)
    }
}

fn encode(prefix: &str, head: &impl Serialize, body: &[u8]) -> Vec<u8> {
    [prefix.as_bytes(), &serde_json::to_vec(head).unwrap_or_default(), b"\n", body].concat()
}

fn decode<Head: DeserializeOwned>(message: &[u8]) -> Option<(Head, &[u8])> {
    let (head, body) = message.split_at(message.iter().position(|byte| *byte == b'\n')? + 1);
    Some((serde_json::from_slice(head).ok()?, body))
}

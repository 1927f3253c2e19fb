//! Replicates dynamic records with servers that run a legacy release, using their protocol: whole RRsets,
//! last writer wins.
//!
//! This file can be deleted once no fleet has such servers.
//!
//! ```text
//! request = "records" JSON of LegacyRequestHeader "\n" legacy lines          reply = JSON of LegacyReply
//! ```
//!
//! New writes are sent immediately, because a client is waiting. A server that has restarted, or whose digest
//! stays different, is sent all RRsets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::Fleet;
use super::records::ReplicationPeer;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::journal_entry::{encode_legacy, parse_legacy};
use steerdns_core::dns::dynamic::rrset_write::RrsetWrite;
use steerdns_core::dns::dynamic::sync::PAGE_BYTES;
use steerdns_io::clock::unix_now;

/// The first bytes of a request.
pub(super) const REQUEST_PREFIX: &str = "records";
/// The maximum number of writes that a stream reads from the journal at a time.
const MAX_PAGE_WRITES: usize = 256;
/// The initial and maximum time that two journals may differ without changing before ours is resent. The
/// delay doubles after each attempt.
const RESYNC_BACKOFF: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(3600)];

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LegacyRequestHeader {
    /// The sender's clock, in Unix milliseconds. Its ACME challenges expire relative to this.
    now_ms: u64,
    /// The digest of the sender's journal.
    digest: u64,
    /// The receiver's run ID, if it has received the sender's entire journal during that run.
    #[serde(rename = "whole_in")]
    synced_run_id: Option<u64>,
    /// Whether the sender supports the current protocol, but has not noticed that the receiver was upgraded.
    #[serde(default)]
    is_upgraded: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LegacyReply {
    /// Changes each time the server starts.
    #[serde(rename = "life")]
    run_id: u64,
    /// The digest of the server's journal.
    digest: u64,
    /// A legacy release fails the update if this is `false`, so this release always sends `true`.
    #[serde(rename = "is_kept")]
    is_durable: bool,
}

/// How much of this server's journal a legacy peer has.
#[derive(Debug, Default)]
struct LegacyProgress {
    /// The peer's run ID, or `None` if it has not replied yet.
    run_id: Option<u64>,
    /// The sequence number of the last write that the peer received in that run.
    last_sequence: u64,
    /// Both digests, if they differ even though everything was sent, and since when.
    divergence: Option<([u64; 2], Instant)>,
    /// How many times the journal has been resent since the digests last matched.
    attempts: u32,
}

impl LegacyProgress {
    /// `reply` is to the writes up to sequence number `sent`. Starts over if the digests differ and the peer
    /// has restarted or stayed different too long. `head` and `digest` are those of the local journal.
    fn record_reply(
        &mut self,
        reply: &LegacyReply,
        sent: Option<u64>,
        (head, digest): (u64, u64),
        now: Instant,
    ) {
        let has_restarted = self.run_id.replace(reply.run_id) != Some(reply.run_id);
        let digests = [digest, reply.digest];
        let since =
            self.divergence.take().filter(|(last, _)| *last == digests).map_or(now, |(_, since)| since);
        let backoff = RESYNC_BACKOFF[0].saturating_mul(1 << self.attempts.min(16)).min(RESYNC_BACKOFF[1]);
        match sent {
            _ if reply.digest == digest => (self.last_sequence, self.attempts) = (head, 0),
            _ if has_restarted => self.last_sequence = 0,
            Some(sent) => self.last_sequence = sent,
            None if now >= since + backoff => (self.last_sequence, self.attempts) = (0, self.attempts + 1),
            None => self.divergence = Some((digests, since)),
        }
    }
}

/// The state of the replication stream to one legacy peer.
#[derive(Debug, Default)]
pub(super) struct LegacyStream {
    progress: LegacyProgress,
    synced_run_id: Option<u64>,
    is_behind: bool,
    /// Whether the next request should follow without a pause.
    pub(super) has_more: bool,
}

impl Fleet {
    /// Sends `new_writes`, along with the next page of the journal if the peer is behind. Returns `None` if
    /// the request failed.
    pub(super) async fn send_legacy(
        &self,
        peer: &ReplicationPeer,
        stream: &mut LegacyStream,
        new_writes: Vec<Arc<RrsetWrite>>,
    ) -> Option<()> {
        let was_behind = std::mem::take(&mut stream.is_behind);
        stream.has_more = false;
        let (revision, digest, page) = {
            let mut journal = lock_ignore_poison(&self.shared.committer.journal);
            let page = if was_behind {
                next_page(journal.changed_since(stream.progress.last_sequence))
            } else {
                Vec::new()
            };
            (journal.revision(), journal.legacy_digest(), page)
        };
        let writes: Vec<Arc<RrsetWrite>> =
            page.iter().map(|(_, write)| Arc::clone(write)).chain(new_writes).collect();
        let header =
            LegacyRequestHeader { now_ms: 0, digest, synced_run_id: stream.synced_run_id, is_upgraded: true };
        let reply = self.send_writes(&peer.name, header, &writes).await?;
        peer.record_legacy_digest(reply.digest, reply.digest == digest);
        let progress = &mut stream.progress;
        progress.record_reply(&reply, page.last().map(|(last, _)| *last), (revision, digest), Instant::now());
        let next = lock_ignore_poison(&self.shared.committer.journal)
            .changed_since(progress.last_sequence)
            .next()
            .map(|(next, _)| next);
        stream.is_behind = next.is_some_and(|next| next <= revision);
        stream.has_more = stream.is_behind || stream.synced_run_id != progress.run_id;
        if !stream.is_behind {
            stream.synced_run_id = progress.run_id;
        }
        Some(())
    }

    /// Uses as few requests as possible, and returns the last reply, or `None` if the peer is unreachable or
    /// runs an even older release.
    async fn send_writes(
        &self,
        peer_name: &str,
        header: LegacyRequestHeader,
        writes: &[Arc<RrsetWrite>],
    ) -> Option<LegacyReply> {
        let mut pages = vec![String::new()];
        for line in encode_legacy(writes, PAGE_BYTES) {
            match pages.last_mut() {
                Some(page) if page.len() + line.len() <= PAGE_BYTES => *page += &line,
                _ => pages.push(line),
            }
        }
        let mut last: Option<LegacyReply> = None;
        for page in pages {
            let header = serde_json::to_string(&LegacyRequestHeader {
                now_ms: duration_to_millis(unix_now()),
                ..header
            })
            .ok()?;
            let reply = self
                .mesh
                .call_peer(peer_name, format!("{REQUEST_PREFIX}{header}\n{page}").as_bytes())
                .await
                .ok()?;
            last = Some(serde_json::from_slice(&reply).ok()?);
        }
        last
    }

    /// Commits the RRsets in `request`, and returns the encoded reply, or `None` if it is rejected or this
    /// server is shutting down.
    pub(super) async fn serve_legacy(&self, peer: &ReplicationPeer, request: &[u8]) -> Option<Vec<u8>> {
        let mut lines = request.split_inclusive(|byte| *byte == b'\n');
        let header = serde_json::from_slice(lines.next()?)
            .ok()
            .filter(|header: &LegacyRequestHeader| !header.is_upgraded)?;
        let mut writes: Vec<RrsetWrite> = lines.filter_map(parse_legacy).flatten().collect();
        writes
            .iter_mut()
            .for_each(|write| write.convert_lease(header.now_ms, duration_to_millis(unix_now())));
        let committer = &self.shared.committer;
        if !writes.is_empty() {
            peer.record_progress();
            let committed = committer.commit_legacy(writes).await?;
            tokio::spawn(committer.clone().audit_remote_changes(committed.changed));
        }
        let digest = lock_ignore_poison(&committer.journal).legacy_digest();
        peer.record_legacy_digest(
            header.digest,
            header.digest == digest || header.synced_run_id == Some(self.run_id),
        );
        serde_json::to_vec(&LegacyReply { run_id: self.run_id, digest, is_durable: true }).ok()
    }
}

/// Takes about `MAX_PAGE_WRITES` writes. A page never splits the writes of one change, so that the peer
/// applies each change atomically.
fn next_page<'j>(remaining: impl Iterator<Item = (u64, &'j Arc<RrsetWrite>)>) -> Vec<(u64, Arc<RrsetWrite>)> {
    let mut page: Vec<(u64, Arc<RrsetWrite>)> = Vec::new();
    for (sequence, write) in remaining {
        if page.len() >= MAX_PAGE_WRITES && page.last().is_some_and(|(_, last)| last.author != write.author) {
            break;
        }
        page.push((sequence, Arc::clone(write)));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diverged_journal_is_resent_with_exponential_backoff() {
        let start = Instant::now();
        let mut progress = LegacyProgress::default();
        let reply = LegacyReply { run_id: 1, digest: 7, is_durable: true };
        let mut resent_at = Vec::new();
        for second in 0..100 {
            let sent = (progress.run_id.is_some() && progress.last_sequence == 0).then_some(5);
            progress.record_reply(&reply, sent, (5, 8), start + Duration::from_secs(second));
            resent_at.extend((progress.last_sequence == 0).then_some(second));
        }
        assert_eq!(resent_at, [0, 12, 34, 76]);
        progress.record_reply(
            &LegacyReply { digest: 8, ..reply },
            None,
            (9, 8),
            start + Duration::from_secs(100),
        );
        assert_eq!((progress.last_sequence, progress.attempts), (9, 0));
    }
}

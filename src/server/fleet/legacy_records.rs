//! Exchanges written records with servers that run a legacy release, by their protocol: whole RRsets, where the last writer wins. Once no
//! fleet has such servers, this file can go.
//!
//! ```text
//! request = "records" JSON of Head "\n" legacy lines          reply = JSON of Taken
//! ```
//!
//! New writes go at once, since a client waits for them. A server that has restarted, or whose digest stays different, gets all RRsets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::Fleet;
use super::records::Peer;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::journal_entry::{encode_legacy, parse_legacy};
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::dynamic::sync::PAGE_BYTES;
use crate::io::clock::{duration_to_millis, unix_now};

/// The first bytes of a request.
pub(super) const REQUEST: &str = "records";
/// The most writes that a stream takes from the journal at a time.
const WRITES_MAX: usize = 256;
/// How long two journals may differ without a change before one is sent again; twice as long after each attempt, up to the second.
const MEND_AFTER: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(3600)];

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Head {
    /// The sender's clock, in milliseconds since 1970, by which its proofs expire.
    now_ms: u64,
    /// The digest of the sender's journal.
    digest: u64,
    /// The life of the receiver in which it has got all of the sender's journal, if it has.
    whole_in: Option<u64>,
    /// Whether the sender knows the current protocol, and has missed that the receiver was upgraded.
    #[serde(default)]
    is_upgraded: bool,
}

/// The reply to writes.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Taken {
    /// Another number after each start of the server.
    life: u64,
    /// The digest of the server's journal.
    digest: u64,
    /// Whether the writes are on the server's disk. They are in effect either way.
    is_kept: bool,
}

/// How much of this server's journal another server has.
#[derive(Debug, Default)]
struct Progress {
    /// The other server's life; `None`: it has not replied yet.
    life: Option<u64>,
    /// The number of the last write that it has in that life.
    number: u64,
    /// The two digests while they differ although all is sent, and since when.
    apart: Option<([u64; 2], Instant)>,
    /// How often the journal was sent again since the digests were last the same.
    attempts: u32,
}

impl Progress {
    /// Takes the reply to the writes up to the number `sent`, of a journal with this head and digest.
    fn note(&mut self, taken: &Taken, sent: Option<u64>, (head, digest): (u64, u64), now: Instant) {
        let is_anew = self.life.replace(taken.life) != Some(taken.life);
        let digests = [digest, taken.digest];
        let since = self.apart.take().filter(|(last, _)| *last == digests).map_or(now, |(_, since)| since);
        let patience = MEND_AFTER[0].saturating_mul(1 << self.attempts.min(16)).min(MEND_AFTER[1]);
        match sent {
            _ if taken.digest == digest => (self.number, self.attempts) = (head, 0),
            _ if is_anew => self.number = 0,
            Some(sent) => self.number = sent,
            None if now >= since + patience => (self.number, self.attempts) = (0, self.attempts + 1),
            None => self.apart = Some((digests, since)),
        }
    }
}

/// The state of the stream to one server.
#[derive(Debug, Default)]
pub(super) struct LegacyStream {
    progress: Progress,
    whole_in: Option<u64>,
    is_behind: bool,
    /// Whether the next request should follow without a pause.
    pub(super) has_more: bool,
}

impl Fleet {
    /// Sends new writes and the next page of the journal. Returns whether the peer's disk has them; `None` if the request failed.
    pub(super) async fn send_legacy(
        &self,
        peer: &Peer,
        stream: &mut LegacyStream,
        fresh: Vec<Arc<RrsetWrite>>,
    ) -> Option<bool> {
        let was_behind = std::mem::take(&mut stream.is_behind);
        stream.has_more = false;
        let (revision, digest, page) = {
            let mut journal = lock_ignore_poison(&self.shared.scribe.journal);
            let page = if was_behind {
                whole_changes(journal.changed_since(stream.progress.number))
            } else {
                Vec::new()
            };
            (journal.revision(), journal.legacy_digest(), page)
        };
        let writes: Vec<Arc<RrsetWrite>> =
            page.iter().map(|(_, write)| Arc::clone(write)).chain(fresh).collect();
        let head = Head { now_ms: 0, digest, whole_in: stream.whole_in, is_upgraded: true };
        let taken = self.send_writes(&peer.name, head, &writes).await?;
        peer.note_legacy(taken.digest, taken.digest == digest);
        let progress = &mut stream.progress;
        progress.note(&taken, page.last().map(|(last, _)| *last), (revision, digest), Instant::now());
        let next = lock_ignore_poison(&self.shared.scribe.journal)
            .changed_since(progress.number)
            .next()
            .map(|(next, _)| next);
        stream.is_behind = next.is_some_and(|next| next <= revision);
        stream.has_more = stream.is_behind || stream.whole_in != progress.life;
        if !stream.is_behind {
            stream.whole_in = progress.life;
        }
        Some(taken.is_kept)
    }

    /// Sends writes to a server in as few requests as they need, and returns its last reply. `None`: it cannot be reached, or runs an
    /// earlier release.
    async fn send_writes(&self, to: &str, head: Head, writes: &[Arc<RrsetWrite>]) -> Option<Taken> {
        let mut pages = vec![String::new()];
        for line in encode_legacy(writes, PAGE_BYTES) {
            match pages.last_mut() {
                Some(page) if page.len() + line.len() <= PAGE_BYTES => *page += &line,
                _ => pages.push(line),
            }
        }
        let mut last: Option<Taken> = None;
        for page in pages {
            let head =
                serde_json::to_string(&Head { now_ms: duration_to_millis(unix_now()), ..head }).ok()?;
            let reply = self.mesh.call_peer(to, format!("{REQUEST}{head}\n{page}").as_bytes()).await.ok()?;
            let taken: Taken = serde_json::from_slice(&reply).ok()?;
            last = Some(Taken { is_kept: taken.is_kept && last.is_none_or(|last| last.is_kept), ..taken });
        }
        last
    }

    /// Imports the writes of a request, and returns the reply; `None` if the request is rejected, or this server is shutting down.
    pub(super) async fn serve_legacy(&self, peer: &Peer, request: &[u8]) -> Option<Vec<u8>> {
        let mut lines = request.split_inclusive(|byte| *byte == b'\n');
        let head = serde_json::from_slice(lines.next()?).ok().filter(|head: &Head| !head.is_upgraded)?;
        let mut writes: Vec<RrsetWrite> = lines.filter_map(parse_legacy).flatten().collect();
        writes.iter_mut().for_each(|write| write.convert_lease(head.now_ms, duration_to_millis(unix_now())));
        let scribe = &self.shared.scribe;
        let mut is_kept = true;
        if !writes.is_empty() {
            peer.note_progress();
            let made = scribe.import(writes).await?;
            is_kept = made.is_kept;
            tokio::spawn(scribe.clone().tell_heard(made.changed));
        }
        let digest = lock_ignore_poison(&scribe.journal).legacy_digest();
        peer.note_legacy(head.digest, head.digest == digest || head.whole_in == Some(self.life));
        serde_json::to_vec(&Taken { life: self.life, digest, is_kept }).ok()
    }
}

/// The first writes of the journal's rest, up to the end of a change, so that the other server takes each change at once.
fn whole_changes<'j>(rest: impl Iterator<Item = (u64, &'j Arc<RrsetWrite>)>) -> Vec<(u64, Arc<RrsetWrite>)> {
    let mut page: Vec<(u64, Arc<RrsetWrite>)> = Vec::new();
    for (number, write) in rest {
        if page.len() >= WRITES_MAX && page.last().is_some_and(|(_, last)| last.author != write.author) {
            break;
        }
        page.push((number, Arc::clone(write)));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_that_stays_another_one_gets_all_again_ever_more_seldom() {
        let (start, mut progress) = (Instant::now(), Progress::default());
        let taken = Taken { life: 1, digest: 7, is_kept: true };
        let mut again = Vec::new();
        for second in 0..100 {
            let sent = (progress.life.is_some() && progress.number == 0).then_some(5);
            progress.note(&taken, sent, (5, 8), start + Duration::from_secs(second));
            again.extend((progress.number == 0).then_some(second));
        }
        assert_eq!(again, [0, 12, 34, 76]);
        progress.note(&Taken { digest: 8, ..taken }, None, (9, 8), start + Duration::from_secs(100));
        assert_eq!((progress.number, progress.attempts), (9, 0));
    }
}

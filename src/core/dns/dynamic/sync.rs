//! The replication protocol between two servers, without I/O.
//!
//! ```text
//! Push    sends new changes immediately, because a client is waiting       -> Stored
//! Pull    sends this server's context, periodically and on connect         -> the first Page of what it is missing
//! Fetch   requests the next page                                           -> Page
//! ```
//!
//! Pulls alone make servers converge, even via third servers. A transfer is applied only when complete, so no
//! answer reflects half an UPDATE. No server needs to track what another one has.

use std::hash::Hasher;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::delta::JournalDelta;
use super::dots::EncodedDots;
use super::journal::RecordJournal;
use super::journal_entry::{DeltaDecoder, encode_delta};
use super::rrset_write::RrsetWriter;

/// The maximum size of a message body, so that it fits in a frame between servers together with its header.
pub const PAGE_BYTES: usize = 60 << 10;
/// The maximum number of context ranges that a server sends, so that they fit in a frame. Records in omitted
/// ranges are sent to it again.
const CONTEXT_RANGES_MAX: usize = 1000;

/// The header of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncRequest {
    /// Requests what the sender is missing.
    Pull {
        /// The sender's causal context.
        context: EncodedDots,
        /// The digest of the sender's journal.
        digest: u64,
    },
    /// Requests the rest of the reply to a pull.
    Fetch {
        /// The ID of the transfer.
        transfer: u64,
        /// The number of bytes that the sender has received.
        offset: usize,
    },
    /// The body is a page of new changes.
    Push(SyncPage),
}

/// The header of a reply.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncReply {
    /// The body is a page of what the requester is missing.
    Page(SyncPage),
    /// The pushed page was accepted, and the next one may follow.
    Continue,
    /// The pushed changes are in effect, whether or not they could be written to disk.
    Stored {
        /// The digest of the journal after applying them.
        digest: u64,
    },
    /// The transfer is unknown or invalid, and must be restarted.
    Restart,
}

impl SyncReply {
    /// Returns the digest of the peer's journal if this reply says that the pushed changes are in effect.
    pub fn applied_digest(self) -> Option<u64> {
        match self {
            SyncReply::Stored { digest } => Some(digest),
            SyncReply::Page(_) | SyncReply::Continue | SyncReply::Restart => None,
        }
    }
}

/// Describes a page and its transfer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SyncPage {
    transfer: u64,
    offset: usize,
    total: usize,
    /// The sender's clock as Unix time in milliseconds, for converting the leases of ACME challenges.
    now_ms: u64,
    /// Whether the transfer contains names that the receiver may currently be denying.
    has_records: bool,
    /// The digest of the sender's journal when the transfer started.
    pub digest: u64,
}

/// Encoded deltas in transit to a peer.
#[derive(Clone, Debug)]
pub struct DeltaTransfer {
    first_page: SyncPage,
    bytes: Vec<u8>,
}

impl DeltaTransfer {
    /// `digest` is that of the sending journal, and `now_ms` is the sender's Unix time.
    pub fn new<'d>(
        deltas: impl IntoIterator<Item = &'d JournalDelta>,
        digest: u64,
        now_ms: u64,
    ) -> DeltaTransfer {
        let mut bytes = Vec::new();
        let mut has_records = false;
        for delta in deltas {
            encode_delta(delta).for_each(|line| bytes.extend(line.as_bytes()));
            // After an upgrade, servers exchange legacy entries that both already have.
            has_records |= delta.added.iter().any(|(_, entry)| {
                entry.legacy_origin().is_none()
                    && !matches!(entry.write.key.writer, RrsetWriter::AcmeChallenge(_))
            });
        }
        let mut hasher = SipHasher13::new();
        hasher.write(&bytes);
        let first_page = SyncPage {
            transfer: hasher.finish(),
            offset: 0,
            total: bytes.len(),
            now_ms,
            has_records,
            digest,
        };
        DeltaTransfer { first_page, bytes }
    }

    pub fn pages(&self, page_bytes: usize) -> impl Iterator<Item = (SyncPage, &[u8])> {
        (0..self.bytes.len().max(1))
            .step_by(page_bytes)
            .filter_map(move |offset| self.page_at(offset, page_bytes))
    }

    /// Returns `None` if `offset` is past the end.
    fn page_at(&self, offset: usize, page_bytes: usize) -> Option<(SyncPage, &[u8])> {
        let rest = self.bytes.get(offset..)?;
        Some((SyncPage { offset, ..self.first_page }, &rest[..rest.len().min(page_bytes)]))
    }
}

/// A transfer that has been received completely.
#[derive(Clone, Debug)]
pub struct ReceivedTransfer(DeltaTransfer);

impl ReceivedTransfer {
    /// Converts ACME leases to the local clock, which reads `now_ms`. Returns `None` if any line is invalid.
    pub fn decode(&self, now_ms: u64) -> Option<Vec<JournalDelta>> {
        let mut decoder = DeltaDecoder::default();
        let mut deltas = Vec::<JournalDelta>::new();
        for line in self.0.bytes.split_inclusive(|byte| *byte == b'\n') {
            deltas.extend(decoder.decode_line(line).ok()?);
        }
        let entries = deltas.iter_mut().flat_map(|delta| &mut delta.added);
        for (_, entry) in entries.filter(|(_, entry)| entry.write.lease.is_some()) {
            Arc::make_mut(&mut entry.write).convert_lease(self.0.first_page.now_ms, now_ms);
        }
        Some(deltas)
    }

    pub fn is_empty(&self) -> bool {
        self.0.bytes.is_empty()
    }
}

/// The result of receiving a page.
#[derive(Debug)]
pub enum TransferProgress {
    /// More pages must follow.
    Incomplete,
    /// This was the last page.
    Complete(ReceivedTransfer),
    /// The page does not continue the transfer, which is dropped.
    Failed,
}

/// The transfers between this server and one peer.
#[derive(Clone, Debug)]
pub struct SyncSession {
    page_bytes: usize,
    /// The reply to the peer's last pull, until its last page is fetched.
    outgoing: Option<DeltaTransfer>,
    pulled: Option<DeltaTransfer>,
    pushed: Option<DeltaTransfer>,
    /// Whether the connection failed since the current pull started, so the peer may have changes that the
    /// pull does not include.
    is_interrupted: bool,
    is_synced: bool,
}

impl SyncSession {
    pub fn new(page_bytes: usize) -> SyncSession {
        SyncSession {
            page_bytes,
            outgoing: None,
            pulled: None,
            pushed: None,
            is_interrupted: false,
            is_synced: false,
        }
    }

    /// Returns whether this server has caught up with the peer at least once since the connection last
    /// failed.
    pub fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Returns whether the first pull since the connection last failed is still downloading missed records.
    pub fn has_backlog(&self) -> bool {
        !self.is_synced && self.pulled.as_ref().is_some_and(|transfer| transfer.first_page.has_records)
    }

    /// Returns a pull, or a fetch of the next page if one is in progress.
    pub fn next_pull_request(&mut self, journal: &RecordJournal) -> SyncRequest {
        if let Some(DeltaTransfer { first_page, bytes }) = &self.pulled {
            return SyncRequest::Fetch { transfer: first_page.transfer, offset: bytes.len() };
        }
        self.is_interrupted = false;
        SyncRequest::Pull {
            context: EncodedDots::from_longest_ranges(journal.context(), CONTEXT_RANGES_MAX),
            digest: journal.digest(),
        }
    }

    /// If the result is a complete transfer, the caller must apply it and then call
    /// [`SyncSession::finish_pull`].
    pub fn receive_pulled(&mut self, reply: SyncReply, body: &[u8]) -> TransferProgress {
        let SyncReply::Page(page) = reply else {
            self.pulled = None;
            return TransferProgress::Failed;
        };
        receive_page(&mut self.pulled, page, body)
    }

    /// Records that the pulled changes were applied. The session is now synced, unless a request failed
    /// during the pull.
    pub fn finish_pull(&mut self) {
        self.is_synced = !self.is_interrupted;
    }

    /// Records that a request failed, so the session is no longer synced. A pull resumes where it stopped.
    pub fn mark_interrupted(&mut self) {
        self.is_interrupted = true;
        self.is_synced = false;
    }

    /// Returns the first page, and keeps `transfer` so that the peer can fetch the others.
    pub fn start_pull_reply(&mut self, transfer: DeltaTransfer) -> (SyncReply, Vec<u8>) {
        let id = transfer.first_page.transfer;
        self.outgoing = Some(transfer);
        self.handle_fetch(id, 0)
    }

    /// Returns the page at byte `offset`, or `Restart` if it is not available.
    pub fn handle_fetch(&mut self, transfer: u64, offset: usize) -> (SyncReply, Vec<u8>) {
        let outgoing = self.outgoing.as_ref().filter(|outgoing| outgoing.first_page.transfer == transfer);
        let Some((page, body)) = outgoing.and_then(|outgoing| outgoing.page_at(offset, self.page_bytes))
        else {
            return (SyncReply::Restart, Vec::new());
        };
        let body = body.to_vec();
        self.outgoing.take_if(|_| offset + body.len() == page.total);
        (SyncReply::Page(page), body)
    }

    pub fn receive_pushed(&mut self, page: SyncPage, body: &[u8]) -> TransferProgress {
        receive_page(&mut self.pushed, page, body)
    }
}

/// A page at offset 0 starts a new transfer; any other page that is out of sequence fails it.
fn receive_page(partial: &mut Option<DeltaTransfer>, page: SyncPage, body: &[u8]) -> TransferProgress {
    let mut transfer = match partial.take() {
        _ if page.offset == 0 => DeltaTransfer { first_page: page, bytes: Vec::new() },
        Some(transfer)
            if (transfer.first_page.transfer, transfer.bytes.len()) == (page.transfer, page.offset) =>
        {
            transfer
        }
        _ => return TransferProgress::Failed,
    };
    transfer.bytes.extend(body);
    if transfer.bytes.len() >= transfer.first_page.total {
        return TransferProgress::Complete(ReceivedTransfer(transfer));
    }
    *partial = Some(transfer);
    TransferProgress::Incomplete
}

//! The replication protocol between two servers, without I/O.
//!
//! ```text
//! Push    sends new changes at once, because a client waits for them                 -> Stored
//! Pull    sends this server's context, regularly and as soon as there is a link      -> the first Page of what it lacks
//! Fetch   asks for the next page                                                     -> Page
//! ```
//!
//! Pulls alone make servers converge, also through third servers. A transfer is applied only once it is complete, so no answer shows half
//! an UPDATE. No server needs to remember what another one has.

use std::hash::Hasher;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::delta::Delta;
use super::dots::EncodedDots;
use super::journal::Journal;
use super::line::{DeltaDecoder, encode};
use super::write::Writer;

/// The most bytes in the body of a message: with its head, it fits into a frame between servers.
pub const PAGE_BYTES: usize = 60 << 10;
/// The most ranges of its context that a server sends, so that they fit into a frame. For omitted ones, it gets records again.
const CONTEXT_RANGES_MAX: usize = 1000;

/// The head of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncRequest {
    /// Asks for what the sender lacks.
    Pull {
        /// The sender's causal context.
        context: EncodedDots,
        /// The digest of the sender's journal.
        digest: u64,
    },
    /// Asks for the rest of the reply to a pull.
    Fetch {
        /// The ID of the transfer.
        transfer: u64,
        /// The number of bytes that the sender has.
        offset: usize,
    },
    /// The body is a page of new changes.
    Push(SyncPage),
}

/// The head of a reply.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncReply {
    /// The body is a page of what the requester lacks.
    Page(SyncPage),
    /// The pushed page was accepted, and the next one may follow.
    Continue,
    /// The pushed changes are in effect.
    Stored {
        /// Whether they are on the disk, too.
        is_durable: bool,
        /// The digest of the journal with them.
        digest: u64,
    },
    /// The transfer is unknown or invalid, and must start again.
    Restart,
}

/// Describes a page and its transfer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SyncPage {
    transfer: u64,
    offset: usize,
    total: usize,
    /// The sender's clock in milliseconds since 1970, to convert the leases of ACME challenges.
    now_ms: u64,
    /// Whether the transfer has names that the receiver may be denying.
    has_records: bool,
    /// The digest of the sender's journal when the transfer began.
    pub digest: u64,
}

/// Encoded deltas on their way to a peer.
#[derive(Clone, Debug)]
pub struct DeltaTransfer {
    first: SyncPage,
    bytes: Vec<u8>,
}

impl DeltaTransfer {
    /// Encodes deltas of a journal with this digest.
    pub fn new<'d>(deltas: impl IntoIterator<Item = &'d Delta>, digest: u64, now_ms: u64) -> DeltaTransfer {
        let (mut bytes, mut has_records) = (Vec::new(), false);
        for delta in deltas {
            encode(delta).for_each(|line| bytes.extend(line.as_bytes()));
            // After an upgrade, servers exchange legacy entries that both have.
            has_records |= delta.added.iter().any(|(_, entry)| {
                entry.origin().is_none() && !matches!(entry.write.subject.writer, Writer::Proof(_))
            });
        }
        let mut hasher = SipHasher13::new();
        hasher.write(&bytes);
        let first = SyncPage {
            transfer: hasher.finish(),
            offset: 0,
            total: bytes.len(),
            now_ms,
            has_records,
            digest,
        };
        DeltaTransfer { first, bytes }
    }

    /// All pages, in order.
    pub fn pages(&self, page_bytes: usize) -> impl Iterator<Item = (SyncPage, &[u8])> {
        (0..self.bytes.len().max(1))
            .step_by(page_bytes)
            .filter_map(move |offset| self.page(offset, page_bytes))
    }

    fn page(&self, offset: usize, page_bytes: usize) -> Option<(SyncPage, &[u8])> {
        let rest = self.bytes.get(offset..)?;
        Some((SyncPage { offset, ..self.first }, &rest[..rest.len().min(page_bytes)]))
    }
}

/// A transfer that has been received completely.
#[derive(Clone, Debug)]
pub struct ReceivedTransfer(DeltaTransfer);

impl ReceivedTransfer {
    /// Decodes the deltas, with leases by the clock that shows `now_ms`; `None` if any line is invalid.
    pub fn decode(&self, now_ms: u64) -> Option<Vec<Delta>> {
        let (mut decoder, mut deltas) = (DeltaDecoder::default(), Vec::<Delta>::new());
        for line in self.0.bytes.split_inclusive(|byte| *byte == b'\n') {
            deltas.extend(decoder.read(line).ok()?);
        }
        let entries = deltas.iter_mut().flat_map(|delta| &mut delta.added);
        for (_, entry) in entries.filter(|(_, entry)| entry.write.lease.is_some()) {
            Arc::make_mut(&mut entry.write).convert_lease(self.0.first.now_ms, now_ms);
        }
        Some(deltas)
    }

    /// Whether the transfer has no deltas.
    pub fn is_empty(&self) -> bool {
        self.0.bytes.is_empty()
    }
}

/// The outcome of receiving a page.
#[derive(Debug)]
pub enum TransferProgress {
    /// More pages must follow.
    Incomplete,
    /// That was the last page.
    Complete(ReceivedTransfer),
    /// The page does not continue the transfer, which is dropped.
    Failed,
}

/// The transfers between this server and one peer.
#[derive(Clone, Debug)]
pub struct SyncSession {
    page_bytes: usize,
    /// The reply to the peer's last pull, until its last page is fetched.
    offered: Option<DeltaTransfer>,
    pulled: Option<DeltaTransfer>,
    pushed: Option<DeltaTransfer>,
    /// Whether the link failed since the current pull began, so that the peer may have newer changes than the pull brings.
    is_interrupted: bool,
    is_synced: bool,
}

impl SyncSession {
    /// A session without transfers, whose pages have at most `page_bytes`.
    pub fn new(page_bytes: usize) -> SyncSession {
        SyncSession {
            page_bytes,
            offered: None,
            pulled: None,
            pushed: None,
            is_interrupted: false,
            is_synced: false,
        }
    }

    /// Whether this server has applied everything that the peer had at some time since the link last failed.
    pub fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Whether the first pull since the link last failed is still bringing records.
    pub fn is_behind(&self) -> bool {
        !self.is_synced && self.pulled.as_ref().is_some_and(|transfer| transfer.first.has_records)
    }

    /// The next request of a pull.
    pub fn pull(&mut self, journal: &Journal) -> SyncRequest {
        if let Some(DeltaTransfer { first, bytes }) = &self.pulled {
            return SyncRequest::Fetch { transfer: first.transfer, offset: bytes.len() };
        }
        self.is_interrupted = false;
        SyncRequest::Pull {
            context: EncodedDots::longest(journal.context(), CONTEXT_RANGES_MAX),
            digest: journal.digest(),
        }
    }

    /// Handles the reply to [`SyncSession::pull`]. Apply a complete transfer, then call [`SyncSession::finish_pull`].
    pub fn receive_pulled(&mut self, reply: SyncReply, body: &[u8]) -> TransferProgress {
        let SyncReply::Page(page) = reply else {
            self.pulled = None;
            return TransferProgress::Failed;
        };
        receive(&mut self.pulled, page, body)
    }

    /// Notes that a pulled transfer has been applied.
    pub fn finish_pull(&mut self) {
        self.is_synced = !self.is_interrupted;
    }

    /// Notes that a request failed. A pull continues where it stopped.
    pub fn interrupt(&mut self) {
        (self.is_interrupted, self.is_synced) = (true, false);
    }

    /// Starts the reply to the peer's pull, and returns its first page.
    pub fn offer(&mut self, transfer: DeltaTransfer) -> (SyncReply, Vec<u8>) {
        let id = transfer.first.transfer;
        self.offered = Some(transfer);
        self.fetch(id, 0)
    }

    /// The reply to [`SyncRequest::Fetch`].
    pub fn fetch(&mut self, transfer: u64, offset: usize) -> (SyncReply, Vec<u8>) {
        let offered = self.offered.as_ref().filter(|offered| offered.first.transfer == transfer);
        let Some((page, body)) = offered.and_then(|offered| offered.page(offset, self.page_bytes)) else {
            return (SyncReply::Restart, Vec::new());
        };
        let body = body.to_vec();
        self.offered.take_if(|_| offset + body.len() == page.total);
        (SyncReply::Page(page), body)
    }

    /// Handles [`SyncRequest::Push`].
    pub fn receive_pushed(&mut self, page: SyncPage, body: &[u8]) -> TransferProgress {
        receive(&mut self.pushed, page, body)
    }
}

fn receive(partial: &mut Option<DeltaTransfer>, page: SyncPage, body: &[u8]) -> TransferProgress {
    let mut transfer = match partial.take() {
        _ if page.offset == 0 => DeltaTransfer { first: page, bytes: Vec::new() },
        Some(transfer) if (transfer.first.transfer, transfer.bytes.len()) == (page.transfer, page.offset) => {
            transfer
        }
        _ => return TransferProgress::Failed,
    };
    transfer.bytes.extend(body);
    if transfer.bytes.len() >= transfer.first.total {
        return TransferProgress::Complete(ReceivedTransfer(transfer));
    }
    *partial = Some(transfer);
    TransferProgress::Incomplete
}

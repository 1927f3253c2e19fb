//! The queue of frames waiting for the dnstap reader. It is bounded, so a stalled reader only causes dropped
//! messages.

use std::mem;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::Counter;

/// The maximum number of queued bytes. At 100,000 queries per second, a reader can pause for 100 ms without
/// losing messages.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// Counters of dnstap messages. Only the thread that writes to the reader updates them.
#[derive(Debug, Default)]
pub struct DnstapCounters {
    /// Messages written to the reader's socket.
    pub sent: Counter,
    /// Messages dropped because the reader was absent or too slow.
    pub dropped: Counter,
}

#[derive(Debug, Default)]
pub struct FrameQueue {
    pending: Mutex<FrameBatch>,
    wakeup: Notify,
}

/// A batch of encoded frames, concatenated.
#[derive(Debug, Default)]
pub(super) struct FrameBatch {
    pub(super) bytes: Vec<u8>,
    pub(super) count: u64,
    /// Whether this is the last batch of the stream.
    pub(super) is_last: bool,
}

impl FrameQueue {
    /// Calls `write` to append one frame. Returns `false`, without calling it, if the queue is full.
    pub(super) fn try_push(&self, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut pending = self.lock_pending();
        let has_capacity = pending.bytes.len() < MAX_QUEUED_BYTES;
        if has_capacity {
            write(&mut pending.bytes);
            pending.count += 1;
        }
        has_capacity
    }

    /// Wakes the writer task, if any frames are queued. Call it once per batch of frames.
    pub fn flush(&self) {
        if !self.lock_pending().bytes.is_empty() {
            self.wakeup.notify_one();
        }
    }

    /// The stream ends after the queued frames are written.
    pub fn close(&self) {
        self.lock_pending().is_last = true;
        self.wakeup.notify_one();
    }

    /// Waits until frames are queued or the queue is closed, then takes all. `spare_buf` is reused as the
    /// queue's next buffer.
    pub(super) async fn take_batch(&self, mut spare_buf: Vec<u8>) -> FrameBatch {
        loop {
            {
                let mut pending = self.lock_pending();
                if pending.is_last || !pending.bytes.is_empty() {
                    spare_buf.clear();
                    let bytes = mem::replace(&mut pending.bytes, spare_buf);
                    let count = mem::take(&mut pending.count);
                    return FrameBatch { bytes, count, is_last: pending.is_last };
                }
            }
            self.wakeup.notified().await;
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock_pending().is_last
    }

    fn lock_pending(&self) -> MutexGuard<'_, FrameBatch> {
        lock_ignore_poison(&self.pending)
    }
}

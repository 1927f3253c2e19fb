//! The frames that wait for the reader: bounded, so that a hanging reader costs messages and nothing else.

use std::mem;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::Counter;

/// The most octets that wait. A reader that pauses for a tenth of a second misses nothing at 100,000 queries a second.
const ROOM: usize = 8 << 20;

/// Counts of messages. Only the thread that writes to the reader updates them.
#[derive(Debug, Default)]
pub struct Counts {
    /// Messages written to the reader's socket.
    pub sent: Counter,
    /// Messages dropped: there was no reader, or it was too slow.
    pub dropped: Counter,
}

/// Frames that wait for their reader.
#[derive(Debug, Default)]
pub struct Outbox {
    waiting: Mutex<Frames>,
    more: Notify,
}

/// Frames, one after the other.
#[derive(Debug, Default)]
pub(super) struct Frames {
    pub(super) octets: Vec<u8>,
    pub(super) count: u64,
    /// Whether these are the last frames.
    pub(super) is_last: bool,
}

impl Outbox {
    /// Lets `write` append a frame; `false` if there is no room.
    pub(super) fn put(&self, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut waiting = self.lock();
        let has_room = waiting.octets.len() < ROOM;
        if has_room {
            write(&mut waiting.octets);
            waiting.count += 1;
        }
        has_room
    }

    /// Wakes the task that writes to the reader, once for many frames.
    pub fn flush(&self) {
        if !self.lock().octets.is_empty() {
            self.more.notify_one();
        }
    }

    /// Ends the stream after the waiting frames.
    pub fn end(&self) {
        self.lock().is_last = true;
        self.more.notify_one();
    }

    /// Waits for frames and takes all of them; `spent` is a buffer to reuse.
    pub(super) async fn take(&self, mut spent: Vec<u8>) -> Frames {
        loop {
            {
                let mut waiting = self.lock();
                if waiting.is_last || !waiting.octets.is_empty() {
                    spent.clear();
                    let (octets, count) =
                        (mem::replace(&mut waiting.octets, spent), mem::take(&mut waiting.count));
                    return Frames { octets, count, is_last: waiting.is_last };
                }
            }
            self.more.notified().await;
        }
    }

    /// Whether the stream has ended.
    pub(super) fn is_ended(&self) -> bool {
        self.lock().is_last
    }

    fn lock(&self) -> MutexGuard<'_, Frames> {
        lock_ignore_poison(&self.waiting)
    }
}

//! Questions to one linked server, and its replies. They travel beside gossip, and no third server gets or keeps them.
//!
//! ```text
//! frame = ("call" | "back") number (u64) octets
//! ```

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::{mpsc, oneshot};

use crate::base::lock::lock_ignore_poison;

/// The first octets of a question. chitchat's messages begin with others.
const CALL: &[u8] = b"call";
/// The first octets of a reply.
const BACK: &[u8] = b"back";
/// Questions that wait for a reply of this server; the next one is dropped.
const WAITING_MAX: usize = 256;

/// A question of another server.
#[derive(Debug)]
pub struct Call {
    /// The server that asks.
    pub from: Arc<str>,
    /// The question.
    pub question: Vec<u8>,
    number: u64,
}

impl Call {
    /// The frame with a reply to this question.
    pub fn reply(&self, octets: &[u8]) -> Vec<u8> {
        [BACK, &self.number.to_be_bytes(), octets].concat()
    }
}

/// Where the reply to a question goes, by the server that was asked and the question's number.
type Awaited = HashMap<(Arc<str>, u64), oneshot::Sender<Vec<u8>>>;

/// The questions of this server that await replies, and the way for those of others.
#[derive(Debug, Default)]
pub struct Calls {
    next: AtomicU64,
    awaited: Mutex<Awaited>,
    asked: OnceLock<mpsc::Sender<Call>>,
}

impl Calls {
    /// The questions of other servers. Only the first caller gets any.
    pub fn listen(&self) -> mpsc::Receiver<Call> {
        let (asked, questions) = mpsc::channel(WAITING_MAX);
        let _ = self.asked.set(asked);
        questions
    }

    /// The frame with a question to a server, and its future reply.
    pub(super) fn ask(&self, to: &str, question: &[u8]) -> (Vec<u8>, oneshot::Receiver<Vec<u8>>) {
        let (number, (sender, reply)) = (self.next.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let mut awaited = lock_ignore_poison(&self.awaited);
        awaited.retain(|_, sender| !sender.is_closed());
        awaited.insert((to.into(), number), sender);
        ([CALL, &number.to_be_bytes(), question].concat(), reply)
    }

    /// Takes a frame of a server if it is a question or a reply, and returns whether it is.
    pub(super) fn take(&self, from: &Arc<str>, frame: &[u8]) -> bool {
        let after = |kind| {
            let (number, octets) = frame.strip_prefix(kind)?.split_first_chunk()?;
            Some((u64::from_be_bytes(*number), octets.to_vec()))
        };
        if let Some((number, question)) = after(CALL) {
            let _ = self
                .asked
                .get()
                .map(|asked| asked.try_send(Call { from: Arc::clone(from), question, number }));
        } else if let Some((number, reply)) = after(BACK) {
            let _ = lock_ignore_poison(&self.awaited)
                .remove(&(Arc::clone(from), number))
                .map(|sender| sender.send(reply));
        } else {
            return false;
        }
        true
    }
}

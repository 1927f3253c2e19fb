//! Request/reply calls to a single connected server. They share the connection with gossip, but no third
//! server receives or stores them.
//!
//! ```text
//! frame = ("call" | "back") id (u64) payload
//! ```

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::{mpsc, oneshot};

use steerdns_core::base::lock::lock_ignore_poison;

/// The prefix of a request frame. chitchat's messages start with different bytes.
const REQUEST_MAGIC: &[u8] = b"call";
/// The prefix of a reply frame.
const REPLY_MAGIC: &[u8] = b"back";
/// The maximum number of incoming requests waiting to be handled. Further ones are dropped.
const MAX_QUEUED_REQUESTS: usize = 256;

/// A request from another server.
#[derive(Debug)]
pub struct RpcRequest {
    pub from: Arc<str>,
    pub payload: Vec<u8>,
    id: u64,
}

impl RpcRequest {
    pub fn encode_reply(&self, payload: &[u8]) -> Vec<u8> {
        [REPLY_MAGIC, &self.id.to_be_bytes(), payload].concat()
    }
}

/// The reply channel of each outstanding request, by destination server and request ID.
type PendingReplies = HashMap<(Arc<str>, u64), oneshot::Sender<Vec<u8>>>;

/// Matches replies to this server's outstanding requests, and queues incoming requests.
#[derive(Debug, Default)]
pub struct RpcDispatcher {
    next_id: AtomicU64,
    pending: Mutex<PendingReplies>,
    incoming: OnceLock<mpsc::Sender<RpcRequest>>,
}

impl RpcDispatcher {
    /// Only the channel of the first call receives any requests.
    pub fn subscribe_requests(&self) -> mpsc::Receiver<RpcRequest> {
        let (incoming, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let _ = self.incoming.set(incoming);
        requests
    }

    /// Registers a request to server `to`. Returns the frame to send and a channel for the reply.
    pub(super) fn start_request(&self, to: &str, payload: &[u8]) -> (Vec<u8>, oneshot::Receiver<Vec<u8>>) {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        let mut pending = lock_ignore_poison(&self.pending);
        pending.retain(|_, sender| !sender.is_closed());
        pending.insert((to.into(), id), sender);
        ([REQUEST_MAGIC, &id.to_be_bytes(), payload].concat(), reply)
    }

    /// Dispatches `frame` from server `from` if it is an RPC request or reply. Returns `false` for any other
    /// frame.
    pub(super) fn try_handle_frame(&self, from: &Arc<str>, frame: &[u8]) -> bool {
        let strip_header = |magic| {
            let (id, payload) = frame.strip_prefix(magic)?.split_first_chunk()?;
            Some((u64::from_be_bytes(*id), payload.to_vec()))
        };
        if let Some((id, payload)) = strip_header(REQUEST_MAGIC) {
            let _ = self
                .incoming
                .get()
                .map(|incoming| incoming.try_send(RpcRequest { from: Arc::clone(from), payload, id }));
        } else if let Some((id, reply)) = strip_header(REPLY_MAGIC) {
            let _ = lock_ignore_poison(&self.pending)
                .remove(&(Arc::clone(from), id))
                .map(|sender| sender.send(reply));
        } else {
            return false;
        }
        true
    }
}

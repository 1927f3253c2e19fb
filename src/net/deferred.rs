//! The slow path: a queue for queries that must wait for the first probes, need a signature, or need the disk
//! or the publisher. Each query carries a callback that sends its response.

use std::fmt;
use std::pin::Pin;

use tokio::sync::mpsc;

use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::DeferredQuery;

/// The sending end of the bounded slow path queue. A full queue rejects datagrams, and makes streams wait.
#[derive(Clone, Debug)]
pub struct SlowPathSender(mpsc::Sender<SlowPathJob>);

/// A deferred query, with the callback that sends its response to the client.
pub struct SlowPathJob {
    pub query: DeferredQuery,
    pub endpoints: ExchangeEndpoints,
    send_response: ResponseCallback,
}

/// Completes once its job is in the queue.
pub(crate) type BlockedJob = Pin<Box<dyn Future<Output = ()>>>;

/// Sends a response to the client.
type ResponseCallback = Box<dyn FnOnce(&[u8]) + Send>;

/// The queue holds `capacity` queries (at least 1).
pub fn slow_path_channel(capacity: usize) -> (SlowPathSender, mpsc::Receiver<SlowPathJob>) {
    let (sender, receiver) = mpsc::channel(capacity.max(1));
    (SlowPathSender(sender), receiver)
}

impl SlowPathSender {
    /// Never blocks. Returns `false` if the queue is full or closed.
    pub(crate) fn try_enqueue(&self, job: SlowPathJob) -> bool {
        self.0.try_send(job).is_ok()
    }

    /// Queues `job` at once if there is space. Otherwise returns a future that does so later.
    pub(crate) fn enqueue(&self, job: SlowPathJob) -> Option<BlockedJob> {
        let Err(mpsc::error::TrySendError::Full(job)) = self.0.try_send(job) else { return None };
        let sender = self.0.clone();
        Some(Box::pin(async move { drop(sender.send(job).await) }))
    }
}

impl SlowPathJob {
    pub(crate) fn new(
        query: DeferredQuery,
        endpoints: ExchangeEndpoints,
        send_response: impl FnOnce(&[u8]) + Send + 'static,
    ) -> SlowPathJob {
        SlowPathJob { query, endpoints, send_response: Box::new(send_response) }
    }

    /// Responds from the socket on which the query arrived. Never blocks: over UDP, the response is lost if
    /// the send buffer is full. If the job is dropped instead, the client gets no response.
    pub fn respond(self, message: &[u8]) {
        (self.send_response)(message);
    }
}

impl fmt::Debug for SlowPathJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SlowPathJob { query, endpoints, send_response: _ } = self;
        f.debug_struct("Errand").field("query", query).field("endpoints", endpoints).finish()
    }
}

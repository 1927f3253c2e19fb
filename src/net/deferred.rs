//! The slow path: a queue for queries that must wait for the first probes, need a signature, or need the disk
//! or the publisher. Each query carries a callback that sends its response.

use std::pin::Pin;

use tokio::sync::mpsc;

use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::DeferredQuery;

/// The sending end of the slow path. Datagrams and streams have separate bounded queues, so neither can starve the other.
/// A full queue rejects a datagram, and makes a stream wait.
#[derive(Clone, Debug)]
pub struct SlowPathSender {
    datagrams: mpsc::Sender<SlowPathJob>,
    streams: mpsc::Sender<SlowPathJob>,
}

#[derive(Debug)]
pub struct SlowPathReceiver {
    pub datagrams: mpsc::Receiver<SlowPathJob>,
    pub streams: mpsc::Receiver<SlowPathJob>,
}

/// A deferred query, with the callback that sends its response to the client.
#[derive(derive_more::Debug)]
pub struct SlowPathJob {
    pub query: DeferredQuery,
    pub endpoints: ExchangeEndpoints,
    #[debug(skip)]
    send_response: ResponseCallback,
}

/// Completes once its job is in the queue.
pub(crate) type BlockedJob = Pin<Box<dyn Future<Output = ()>>>;

/// Sends a response to the client.
type ResponseCallback = Box<dyn FnOnce(&[u8]) + Send>;

/// Each queue holds `capacity` queries (at least 1).
pub fn slow_path_channel(capacity: usize) -> (SlowPathSender, SlowPathReceiver) {
    let [datagrams, streams] = [(); 2].map(|()| mpsc::channel(capacity.max(1)));
    let sender = SlowPathSender { datagrams: datagrams.0, streams: streams.0 };
    (sender, SlowPathReceiver { datagrams: datagrams.1, streams: streams.1 })
}

impl SlowPathSender {
    /// For datagrams. Never blocks, and returns `false` if the queue is full or closed.
    pub(crate) fn try_enqueue(&self, job: SlowPathJob) -> bool {
        self.datagrams.try_send(job).is_ok()
    }

    /// For streams. Queues `job` at once if there is space. Otherwise returns a future that does so later.
    pub(crate) fn enqueue(&self, job: SlowPathJob) -> Option<BlockedJob> {
        let Err(mpsc::error::TrySendError::Full(job)) = self.streams.try_send(job) else { return None };
        let sender = self.streams.clone();
        Some(Box::pin(async move { drop(sender.send(job).await) }))
    }
}

impl SlowPathReceiver {
    /// Serves both queues equally often. Returns `None` once both are closed and empty.
    pub async fn recv(&mut self) -> Option<SlowPathJob> {
        tokio::select! {
            Some(job) = self.datagrams.recv() => Some(job),
            Some(job) = self.streams.recv() => Some(job),
            else => None,
        }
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

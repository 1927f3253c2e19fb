//! Answers messages one at a time for all connections of a thread.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::sync::oneshot;

use super::connection::{FLUSH_THRESHOLD, MAX_MESSAGE_LEN, PREFIX_LEN, READ_CHUNK_LEN};
use crate::deferred::{BlockedJob, SlowPathJob};
use crate::handler::{CachedClock, HandlerContext, QueryAction};
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::Worker;

/// The query-handling state and buffers that the connections of one thread take turns using.
pub(crate) struct ThreadResponder {
    pub(super) handler: HandlerContext,
    pub(super) worker: Worker,
    pub(super) clock: CachedClock,
    pub(super) input: Box<[u8]>,
    pub(super) output: Box<[u8]>,
    /// Each running or queued transfer on this thread holds a clone, so the reference count enforces the
    /// transfer limit.
    pub(super) transfer_permits: Rc<()>,
}

/// The result of handling one query.
enum ResponderOutcome {
    /// The response, or `None` if the query gets none.
    Ready(Option<Vec<u8>>),
    /// The slow path will send the response, or close the channel if there is none.
    Deferred(Option<BlockedJob>, oneshot::Receiver<Vec<u8>>),
}

impl ThreadResponder {
    pub(crate) fn new(handler: HandlerContext, worker: Worker) -> ThreadResponder {
        let input = vec![0; PREFIX_LEN + MAX_MESSAGE_LEN + READ_CHUNK_LEN].into();
        let output = vec![0; FLUSH_THRESHOLD + PREFIX_LEN + MAX_MESSAGE_LEN].into();
        ThreadResponder {
            handler,
            worker,
            clock: CachedClock::start(),
            input,
            output,
            transfer_permits: Rc::default(),
        }
    }

    pub(crate) fn handler_context(&self) -> &HandlerContext {
        &self.handler
    }
}

impl ThreadResponder {
    /// Answers `query` immediately, or queues it for the slow path.
    fn handle_query(
        &mut self,
        counters: &QueryCounters,
        query: &[u8],
        endpoints: ExchangeEndpoints,
    ) -> ResponderOutcome {
        let ThreadResponder { handler, worker, clock, output, .. } = self;
        let buf = &mut output[..MAX_MESSAGE_LEN];
        let Some(query_buf) = buf.get_mut(..query.len()) else { return ResponderOutcome::Ready(None) };
        query_buf.copy_from_slice(query);
        let snapshot = handler.snapshot_cell.load();
        match handler.handle_query(&snapshot, worker, counters, clock.now(), buf, query.len(), endpoints) {
            QueryAction::Respond(len) => ResponderOutcome::Ready(Some(buf[..len].to_vec())),
            QueryAction::Defer(deferred) => {
                let (tx, rx) = oneshot::channel();
                let send_response = |message: &[u8]| _ = tx.send(message.to_vec());
                counters.counts[QueryEvent::Deferred].increment();
                ResponderOutcome::Deferred(
                    handler.slow_path.enqueue(SlowPathJob::new(deferred, endpoints, send_response)),
                    rx,
                )
            }
            // The transports that use this function do not support zone transfers.
            QueryAction::Discard | QueryAction::Transfer(_) => ResponderOutcome::Ready(None),
        }
    }
}

/// For a transport that does its own framing. Waits if the query is deferred. Returns `None` if it gets no
/// response.
pub(crate) async fn answer_single_query(
    responder: &RefCell<ThreadResponder>,
    counters: &QueryCounters,
    query: &[u8],
    endpoints: ExchangeEndpoints,
) -> Option<Vec<u8>> {
    let outcome = responder.borrow_mut().handle_query(counters, query, endpoints);
    match outcome {
        ResponderOutcome::Ready(response) => response,
        ResponderOutcome::Deferred(blocked, response) => {
            if let Some(blocked) = blocked {
                blocked.await;
            }
            response.await.ok()
        }
    }
}

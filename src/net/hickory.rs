//! Serves UDP through hickory-server, with the same query handler. `net::stream` serves TCP, as it does for
//! the other engines.
//!
//! This is an alternative to our own UDP engines, and a baseline for benchmarking them. For well-formed
//! queries whose responses fit, the decoded responses equal those of the other engines. hickory-server
//! decodes and re-encodes each response, without compressing against the question, and itself returns FORMERR
//! for queries that it cannot parse. On a wildcard address, it cannot choose the source address of a response.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hickory_proto::op::{Header, HeaderCounts, Message, MessageType, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::Record;
use hickory_server::Server;
use hickory_server::net::runtime::Time;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::deferred::SlowPathJob;
use crate::handler::{CachedClock, HandlerContext, QueryAction};
use crate::udp::batch::LARGE_BUFFER_LEN;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::base::lock::lock_ignore_poison;

/// How long a query waits for a response from the slow path.
const SLOW_PATH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long hickory-server may take to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers UDP queries on `socket` through hickory-server until shutdown. Blocks, so run it on its own
/// thread.
pub fn serve(
    socket: &UdpSocket,
    handler: &HandlerContext,
    worker: Worker,
    counters: &Arc<QueryCounters>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let state = Mutex::new((worker, CachedClock::start(), [0; LARGE_BUFFER_LEN]));
    let local = socket.local_addr()?;
    let adapter = HickoryAdapter { handler: handler.clone(), state, local, counters: Arc::clone(counters) };
    // hickory-server owns and closes its socket, so it gets a second descriptor.
    let socket = socket.try_clone()?;
    socket.set_nonblocking(true)?;
    runtime.block_on(async {
        let mut server = Server::new(adapter);
        server.register_socket(tokio::net::UdpSocket::from_std(socket)?);
        handler.wait_for_stop().await;
        match timeout(SHUTDOWN_TIMEOUT, server.shutdown_gracefully()).await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Ok(()),
        }
    })
}

/// Adapts the query handler to hickory-server's request handler trait.
struct HickoryAdapter {
    handler: HandlerContext,
    /// Everything runs on one thread, so this lock is never contended. hickory's trait requires it.
    state: Mutex<(Worker, CachedClock, [u8; LARGE_BUFFER_LEN])>,
    local: SocketAddr,
    counters: Arc<QueryCounters>,
}

// RequestHandler requires Unpin; nothing here is ever pinned.
impl Unpin for HickoryAdapter {}

impl HickoryAdapter {
    /// Returns the response to `query` in wire format, or `None` if none should be sent.
    async fn answer_query(&self, query: &[u8], peer: SocketAddr) -> Option<Vec<u8>> {
        let endpoints = ExchangeEndpoints { peer, local: self.local, transport: Transport::Udp };
        let deferred = {
            let mut state = lock_ignore_poison(&self.state);
            let (worker, clock, buf) = &mut *state;
            buf.get_mut(..query.len())?.copy_from_slice(query);
            let now = clock.now();
            let snapshot = self.handler.snapshot_cell.load();
            match self.handler.handle_query(
                &snapshot,
                worker,
                &self.counters,
                now,
                buf,
                query.len(),
                endpoints,
            ) {
                QueryAction::Discard | QueryAction::Transfer(_) => return None, // UDP carries no zone transfers
                QueryAction::Respond(len) => return Some(buf[..len].to_vec()),
                QueryAction::Defer(deferred) => deferred,
            }
        };

        let (sender, receiver) = oneshot::channel();
        let send_response = move |message: &[u8]| {
            // An error means that the response came too late.
            let _ = sender.send(message.to_vec());
        };
        if self.handler.slow_path.try_enqueue(SlowPathJob::new(deferred, endpoints, send_response)) {
            self.counters.counts[QueryEvent::Deferred].increment();
            timeout(SLOW_PATH_TIMEOUT, receiver).await.ok()?.ok()
        } else {
            self.counters.record_slow_path_full();
            None
        }
    }
}

#[async_trait::async_trait]
impl RequestHandler for HickoryAdapter {
    async fn handle_request<H: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        mut handle: H,
    ) -> ResponseInfo {
        let id = request.metadata.id;
        let Some(answer) = self.answer_query(request.as_slice(), request.src()).await else {
            return unsent_response_info(id, ResponseCode::NoError);
        };
        let Ok(message) = Message::from_vec(&answer) else {
            return unsent_response_info(id, ResponseCode::ServFail);
        };
        let mut response = MessageResponseBuilder::new(&request.queries, message.edns.as_ref()).build(
            message.metadata,
            message.answers.iter(),
            message.authorities.iter(),
            std::iter::empty::<&Record>(),
            message.additionals.iter(),
        );
        if let Some(signature) = message.signature.clone() {
            response.set_signature(signature);
        }
        handle
            .send_response(response)
            .await
            .unwrap_or_else(|_| unsent_response_info(id, ResponseCode::ServFail))
    }
}

/// Builds the values that hickory-server logs when no response was sent.
fn unsent_response_info(id: u16, rcode: ResponseCode) -> ResponseInfo {
    let mut metadata = Metadata::new(id, MessageType::Response, OpCode::Query);
    metadata.response_code = rcode;
    ResponseInfo::from(Header { metadata, counts: HeaderCounts::default() })
}

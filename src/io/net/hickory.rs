//! UDP through hickory-server, over the same `respond`. `net::stream` serves TCP, as it does beside the other engines.
//!
//! An alternative to our own UDP engines, and a baseline for comparing them. For well-formed queries whose answers fit, its
//! answers equal those of the other engines after decoding. It decodes and encodes them again, without compressing against the
//! question, and itself answers what it cannot parse (FORMERR).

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

use super::answering::{Action, Answering, Clocks, Respond};
use super::errand::Errand;
use super::portable::BUFFER;
use crate::base::lock::lock_ignore_poison;
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{Transport, Worker};

/// How long a query waits for an answer of the cold lane.
const LATE: Duration = Duration::from_secs(5);
/// How long hickory-server may take to stop.
const DRAIN: Duration = Duration::from_secs(2);

/// Answers on `socket` until it must stop. Blocks, so give it a thread.
pub fn serve<R: Respond>(
    socket: &UdpSocket,
    answering: &Answering<R>,
    worker: Worker,
    tally: &Arc<QueryCounters>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let desk = Mutex::new((worker, Clocks::looked_at(), [0; BUFFER]));
    let local = socket.local_addr()?;
    let bridge = Bridge { answering: answering.clone(), desk, local, tally: Arc::clone(tally) };
    // hickory-server owns and closes its socket, so it gets a second descriptor.
    let socket = socket.try_clone()?;
    socket.set_nonblocking(true)?;
    runtime.block_on(async {
        let mut server = Server::new(bridge);
        server.register_socket(tokio::net::UdpSocket::from_std(socket)?);
        answering.until_stopped().await;
        match timeout(DRAIN, server.shutdown_gracefully()).await {
            Ok(ended) => ended.map_err(io::Error::other),
            Err(_) => Ok(()),
        }
    })
}

/// Answers the requests that hickory-server has received.
struct Bridge<R> {
    answering: Answering<R>,
    /// A single thread runs everything, so this lock is never contended; hickory's trait requires it.
    desk: Mutex<(Worker, Clocks, [u8; BUFFER])>,
    /// The server's address.
    local: SocketAddr,
    tally: Arc<QueryCounters>,
}

// RequestHandler requires Unpin; nothing here is ever pinned.
impl<R> Unpin for Bridge<R> {}

impl<R: Respond> Bridge<R> {
    /// The answer in wire format; `None`: none is sent.
    async fn answer(&self, query: &[u8], peer: SocketAddr) -> Option<Vec<u8>> {
        let ends = ExchangeEndpoints { peer, local: self.local, transport: Transport::Udp };
        let ask = {
            let mut desk = lock_ignore_poison(&self.desk);
            let (worker, clocks, buf) = &mut *desk;
            buf.get_mut(..query.len())?.copy_from_slice(query);
            let now = clocks.now();
            let snapshot = self.answering.live.load();
            match self.answering.answer(&snapshot, worker, &self.tally, now, buf, query.len(), ends) {
                Action::Nothing | Action::Transfer(_) => return None, // there is no transfer over UDP
                Action::Answer(len) => return Some(buf[..len].to_vec()),
                Action::Later(ask) => ask,
            }
        };
        let (sender, answer) = oneshot::channel();
        let way = move |message: &[u8]| {
            // An error means that the answer came too late.
            let _ = sender.send(message.to_vec());
        };
        if self.answering.lane.put(Errand::new(ask, ends, way)) {
            self.tally.counts[QueryEvent::Deferred].increment();
            timeout(LATE, answer).await.ok()?.ok()
        } else {
            self.tally.record_slow_path_full();
            None
        }
    }
}

#[async_trait::async_trait]
impl<R: Respond> RequestHandler for Bridge<R> {
    async fn handle_request<H: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        mut handle: H,
    ) -> ResponseInfo {
        let id = request.metadata.id;
        let Some(answer) = self.answer(request.as_slice(), request.src()).await else {
            return response_info(id, ResponseCode::NoError);
        };
        let Ok(message) = Message::from_vec(&answer) else {
            return response_info(id, ResponseCode::ServFail);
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
        handle.send_response(response).await.unwrap_or_else(|_| response_info(id, ResponseCode::ServFail))
    }
}

/// The values that hickory-server logs where no answer was sent.
fn response_info(id: u16, rcode: ResponseCode) -> ResponseInfo {
    let mut metadata = Metadata::new(id, MessageType::Response, OpCode::Query);
    metadata.response_code = rcode;
    ResponseInfo::from(Header { metadata, counts: HeaderCounts::default() })
}

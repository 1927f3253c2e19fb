//! A TCP listener that limits the number and lifetime of connections, so that no client can exhaust the
//! nameserver's file descriptors or memory. When all slots are in use, a new connection evicts the oldest one
//! that is not streaming events, so idle connections cannot lock other clients out.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, Sleep, sleep};

use super::authorization::{AdminPeer, StreamingFlag};
use super::token_auth::HttpClient;

/// A TCP listener with a fixed number of connection slots.
pub(super) struct LimitedListener {
    listener: TcpListener,
    free_slots: Arc<Semaphore>,
    /// Oldest first.
    connections: Vec<ConnectionHandle>,
    lifetime: Duration,
}

/// The listener's handle to an open connection.
struct ConnectionHandle {
    /// Requests that the connection close. The channel closes when the connection does.
    evict: oneshot::Sender<()>,
    streaming: StreamingFlag,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, max_connections: usize, lifetime: Duration) -> LimitedListener {
        LimitedListener {
            listener,
            free_slots: Arc::new(Semaphore::new(max_connections)),
            connections: Vec::new(),
            lifetime,
        }
    }

    /// Closes the oldest connection that is not streaming events, if the connection limit has been reached.
    fn evict_oldest_if_full(&mut self) {
        self.connections.retain(|handle| !handle.evict.is_closed());
        let oldest = self.connections.iter().position(|handle| !handle.streaming.is_set());
        if let Some(oldest) = oldest
            && self.free_slots.available_permits() == 0
        {
            let _ = self.connections.remove(oldest).evict.send(());
        }
    }
}

impl Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    /// At the connection limit, closes the oldest connection that is not streaming events and waits until
    /// there is room.
    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        let (stream, peer) = Listener::accept(&mut self.listener).await;
        _ = stream.set_nodelay(true);
        self.evict_oldest_if_full();
        let permit = Arc::clone(&self.free_slots)
            .acquire_owned()
            .await
            .expect("the connection limit semaphore is never closed");
        let deadline = Box::pin(sleep(self.lifetime));
        let streaming = StreamingFlag::default();
        let (evict, eviction) = oneshot::channel();
        self.connections.push(ConnectionHandle { evict, streaming: streaming.clone() });
        (
            LimitedStream {
                stream,
                deadline,
                eviction: Some(eviction),
                is_evicted: false,
                lifetime: self.lifetime,
                streaming,
                _permit: permit,
            },
            peer,
        )
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A TCP connection that holds a slot. Once it has expired or been evicted, reads return end of file and
/// writes fail.
pub(super) struct LimitedStream {
    stream: TcpStream,
    deadline: Pin<Box<Sleep>>,
    /// Receives the request to close. `None` once it has arrived or the listener has been dropped.
    eviction: Option<oneshot::Receiver<()>>,
    is_evicted: bool,
    lifetime: Duration,
    streaming: StreamingFlag,
    _permit: OwnedSemaphorePermit,
}

impl LimitedStream {
    pub(super) fn to_peer(&self, address: SocketAddr) -> AdminPeer {
        AdminPeer::Http(HttpClient::direct(address.ip()), self.streaming.clone())
    }

    /// Returns whether the connection has expired or was evicted, and registers the waker otherwise.
    /// Streaming extends the deadline.
    fn should_close(&mut self, cx: &mut Context) -> bool {
        if let Some(eviction) = &mut self.eviction
            && let Poll::Ready(signal) = Pin::new(eviction).poll(cx)
        {
            // If the listener was dropped instead, the connection keeps its deadline.
            self.eviction = None;
            self.is_evicted = signal.is_ok();
        }
        if self.is_evicted {
            return true;
        }
        while self.deadline.as_mut().poll(cx).is_ready() {
            if !self.streaming.is_set() {
                return true;
            }
            let next_deadline = Instant::now() + self.lifetime;
            self.deadline.as_mut().reset(next_deadline);
        }
        false
    }
}

impl Connected<IncomingStream<'_, LimitedListener>> for AdminPeer {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> AdminPeer {
        stream.io().to_peer(*stream.remote_addr())
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, buf: &mut ReadBuf) -> Poll<io::Result<()>> {
        if self.should_close(cx) {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.should_close(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

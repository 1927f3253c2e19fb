//! Adds TLS to the admin listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use rustls::ServerConfig;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::authorization::AdminPeer;
use super::connection_limit::{LimitedListener, LimitedStream};

type Accepted = (TlsStream<LimitedStream>, SocketAddr);

/// Handshakes run concurrently, within the limits of the [`LimitedListener`], so a stalled one delays no other client.
pub(super) struct TlsListener {
    address: SocketAddr,
    accepted: mpsc::Receiver<Accepted>,
    /// Closes the socket when it is dropped.
    _acceptor: JoinSet<()>,
}

impl TlsListener {
    pub(super) fn new(listener: LimitedListener, config: ServerConfig) -> io::Result<TlsListener> {
        let address = listener.local_addr()?;
        let (sender, accepted) = mpsc::channel(1);

        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept_connections(listener, TlsAcceptor::from(Arc::new(config)), sender));
        Ok(TlsListener { address, accepted, _acceptor: acceptor })
    }
}

async fn accept_connections(mut listener: LimitedListener, tls: TlsAcceptor, sender: mpsc::Sender<Accepted>) {
    loop {
        let (stream, peer) = listener.accept().await;
        let handshake = tls.accept(stream);
        let sender = sender.clone();

        tokio::spawn(async move {
            if let Ok(stream) = handshake.await {
                _ = sender.send((stream, peer)).await;
            }
        });
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<LimitedStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Accepted {
        match self.accepted.recv().await {
            Some(accepted) => accepted,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Connected<IncomingStream<'_, TlsListener>> for AdminPeer {
    fn connect_info(stream: IncomingStream<'_, TlsListener>) -> AdminPeer {
        stream.io().get_ref().0.to_peer(*stream.remote_addr())
    }
}

//! Scriptable mock UDP servers for probe tests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::UdpSocket;

/// A running mock UDP server.
pub(crate) struct MockUdpServer {
    pub(crate) addr: SocketAddr,
    /// The number of datagrams received.
    pub(crate) received: Arc<AtomicUsize>,
}

/// Starts a UDP server. For each datagram, it calls `respond` with the index (from 0) and the content, and
/// sends back the returned datagrams.
pub(crate) async fn spawn_udp_server(
    respond: impl Fn(usize, &[u8]) -> Vec<Vec<u8>> + Send + 'static,
) -> MockUdpServer {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let addr = socket.local_addr().unwrap();
    let received = Arc::new(AtomicUsize::new(0));
    let count = received.clone();
    tokio::spawn(async move {
        let mut buf = [0; 2048];
        loop {
            // A peer that has closed its socket causes an error here.
            let Ok((len, from)) = socket.recv_from(&mut buf).await else { continue };
            let number = count.fetch_add(1, Ordering::SeqCst);
            for datagram in respond(number, &buf[..len]) {
                let _ = socket.send_to(&datagram, from).await;
            }
        }
    });
    MockUdpServer { addr, received }
}

/// Returns an address without a UDP listener: its socket was just closed.
pub(crate) async fn closed_udp_addr() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}

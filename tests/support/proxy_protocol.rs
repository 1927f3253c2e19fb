//! Plays the part of a load balancer that speaks the PROXY protocol, and of its clients.

use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};

use socket2::{Domain, Socket, Type};

use super::dns_client::{TestQuery, TestResponse};
use super::retry_interrupted;
use super::server_process::TEST_TIMEOUT;

/// The source port of the client in every header.
pub(crate) const CLIENT_PORT: u16 = 1000;

/// Encodes a PROXY protocol v2 header for a UDP query from the address `client`.
pub(crate) fn encode_v2_header(client: &str) -> Vec<u8> {
    let (family, addresses) = match client.parse().unwrap() {
        IpAddr::V4(v4) => (0x12, [v4.octets(), [0; 4]].concat()),
        IpAddr::V6(v6) => (0x22, [v6.octets(), [0; 16]].concat()),
    };
    let fixed = [0x21, family, 0, addresses.len() as u8 + 4];
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &fixed, &addresses, &CLIENT_PORT.to_be_bytes(), &[0, 53]].concat()
}

/// Sends `query` on the connected `socket` with a header that names `client`, and returns the response.
pub(crate) fn query_with_header(socket: &UdpSocket, client: &str, query: &TestQuery) -> TestResponse {
    socket.send(&[encode_v2_header(client), query.to_bytes()].concat()).unwrap();
    let mut buf = [0; 4096];
    let len = retry_interrupted(|| socket.recv(&mut buf)).unwrap();
    TestResponse::parse(&buf[..len], None)
}

/// Returns a UDP socket at the loopback address `source` that is connected to `server`.
pub(crate) fn connect_udp_from(source: [u8; 4], server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind(SocketAddr::from((source, 0))).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket
}

/// Opens a TCP connection from the loopback address `source` to `server`.
pub(crate) fn connect_tcp_from(source: [u8; 4], server: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    socket.connect(&server.into()).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.into()
}

//! DNS transports: they move messages between sockets and a single query handler. `hickory`, `http` and
//! `quic` also decode messages. The others read only the header, the length prefix on streams, a load
//! balancer's PROXY protocol header, and the question of a client whose address is unknown (`acl`).
//!
//! ```text
//! SocketPool::bind(address, …) -> sockets, inherited or new (`listen`), each read by one worker thread
//!   udp           recvmmsg, sendmmsg; one Snapshot and one clock reading per batch
//!   xdp           AF_XDP in front of the sockets, with the batch loop of `udp`
//!   hickory       UDP through hickory-server
//!   stream        TCP (RFC 7766), with TLS and HTTP on top, on tokio; a connection stays on the thread that accepted it
//!   http          request handlers: DNS over HTTPS, HTTPDNS, Content Steering
//!   quic          DNS over QUIC (RFC 9250)
//! ```

mod acl;
pub mod deferred;
pub mod handler;
pub mod hickory;
pub mod http;
pub mod listen;
pub mod panics;
mod proxy_protocol;
pub mod quic;
pub mod socket_pool;
pub mod stream;
pub mod tls_cert;
pub mod udp;
pub mod xdp;

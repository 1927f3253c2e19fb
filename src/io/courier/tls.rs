//! TLS connections to receivers.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Failure;
use crate::base::io_error;
use crate::base::tls_client::{ServerTrust, client_config};

/// Starts TLS on a connection; the certificate must be valid now and for `host`. `protocols` are offered by ALPN. The
/// configuration is built each time, since messages are rare.
pub(super) async fn handshake(
    stream: TcpStream,
    host: &str,
    roots: Option<&[u8]>,
    protocols: &[&str],
) -> Result<TlsStream<TcpStream>, Failure> {
    let mut config = client_config(ServerTrust::from_roots(roots), None).map_err(Failure::Passing)?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| Failure::Passing(format!("`{host}` is not a valid server name for TLS")))?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    connected.map_err(|error| Failure::Passing(format!("tls: {}", io_error::describe_error(&error))))
}

//! Opens TLS connections to notification receivers and inventories.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::DeliveryError;
use steerdns_core::base::io_error;
use steerdns_core::base::tls_client::{ServerTrust, client_config};

/// Performs the TLS handshake on `stream`, offering `protocols` through ALPN. The certificate must be
/// currently valid for `host`. The TLS configuration is rebuilt on each call, since connections are rare.
pub(crate) async fn handshake(
    stream: TcpStream,
    host: &str,
    roots: Option<&[u8]>,
    protocols: &[&str],
) -> Result<TlsStream<TcpStream>, DeliveryError> {
    let mut config = client_config(ServerTrust::from_roots(roots), None).map_err(DeliveryError::Transient)?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| DeliveryError::Transient(format!("invalid TLS server name `{host}`")))?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    connected.map_err(|error| {
        DeliveryError::Transient(format!("TLS handshake failed: {}", io_error::describe_error(&error)))
    })
}

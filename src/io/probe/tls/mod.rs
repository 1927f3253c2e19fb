//! TLS configuration and handshakes for probes.

pub(super) mod eof;
mod expiry;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, Error, InvalidMessage, ProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use self::expiry::most_urgent_certificate;
use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::base::io_error;
use steerdns_core::base::tls_client::{ChainVerifier, ClientIdentity, ServerTrust, client_config};
use steerdns_core::health::certificate::CertificateValidity;
use steerdns_core::health::check::CheckTlsConfig;
use steerdns_core::health::probe_details::ProbeDetail;

/// Minimum time to wait for a server to reject the client certificate.
const MIN_REJECTION_WAIT: Duration = Duration::from_millis(200);

/// The TLS configuration shared by all probes of a check, or an error message for the operator.
pub(super) type TlsConfigResult = Result<SharedTlsConfig, Arc<str>>;
pub(super) type SharedTlsConfig = Arc<ProbeTlsConfig>;

#[derive(Debug)]
pub(super) struct ProbeTlsConfig {
    client: Arc<ClientConfig>,
    /// Also used with `verify = false`, because viewers verify the certificate.
    chains: ChainVerifier,
    expires_within: Option<Duration>,
}

/// Offers `protocols` through ALPN (RFC 7301). `identity` is the client certificate to present, if any.
pub(super) fn build_config(
    tls_check: &CheckTlsConfig,
    identity: Option<&ClientIdentity>,
    protocols: Vec<Vec<u8>>,
) -> TlsConfigResult {
    let trust =
        if tls_check.verify { ServerTrust::from_roots(tls_check.roots.as_deref()) } else { ServerTrust::Any };
    let mut config = client_config(trust, identity)?;
    config.alpn_protocols = protocols;
    // Disable resumption, because a resumed session presents no certificate.
    config.resumption = Resumption::disabled();
    let roots = if tls_check.verify { tls_check.roots.as_deref() } else { None };
    let chains = ChainVerifier::new(roots)?;
    Ok(Arc::new(ProbeTlsConfig {
        client: Arc::new(config),
        chains,
        expires_within: tls_check.expires_within,
    }))
}

/// Returns the name to send and verify: the check's `sni`, or else `host` (its Host header), or else the
/// probed `address`.
pub(super) fn choose_server_name(
    tls_check: &CheckTlsConfig,
    host: Option<&str>,
    address: IpAddr,
) -> Result<ServerName<'static>, ProbeError> {
    let Some(name) = tls_check.sni.as_deref().or(host).map(strip_port) else {
        return Ok(ServerName::from(address));
    };
    let to_error = |_| ProbeError::Local(format!("invalid TLS server name `{name}`").into());
    ServerName::try_from(name.to_owned()).map_err(to_error)
}

/// Strips the port: `host:port` -> `host`, `[v6]:port` -> `v6`.
fn strip_port(host: &str) -> &str {
    if let Some((v6, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return v6;
    }
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

/// Runs a TLS probe, which is only the handshake. If `protocols` is not empty, the server must select one of
/// them through ALPN.
pub(super) async fn probe_tls(
    probe: &ProbeContext<'_>,
    tls_check: &CheckTlsConfig,
    protocols: &[String],
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let ProbeContext { spec, deadline, .. } = probe;
    let config = probe.check_state.tls_config()?;
    let name = choose_server_name(tls_check, None, spec.probe_addr.ip())?;
    let stream = probe.connect().await?;
    let mut stream = handshake(stream, config, name, deadline, details).await?;
    let has_alpn = stream.get_ref().1.alpn_protocol().is_some();
    // A clean shutdown keeps errors out of the server's log. It does not affect the result.
    let shutdown =
        async { stream.shutdown().await.map_err(|error| ProbeError::from_target_io("tls", &error)) };
    let _ = deadline.run_step("tls", shutdown).await;
    let is_tls13 = stream.get_ref().1.protocol_version() == Some(ProtocolVersion::TLSv1_3);
    if is_tls13 && spec.check.secrets.client_identity.is_some() {
        wait_for_rejection(&mut stream, deadline).await?;
    }
    match has_alpn || protocols.is_empty() {
        true => Ok(()),
        false => Err(ProbeError::at_layer(
            "tls",
            format!("server did not select an ALPN protocol (offered {})", protocols.join(", ")),
        )),
    }
}

/// Waits briefly after a probe's TLS handshake, and fails if the server sends a TLS alert. In TLS 1.3, the
/// client finishes its handshake before the server sees the client certificate, so a rejection arrives one
/// round trip later. The wait is based on the probe's elapsed time, which covers at least two round trips.
async fn wait_for_rejection(
    stream: &mut TlsStream<TcpStream>,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let wait = deadline.elapsed().max(MIN_REJECTION_WAIT).min(deadline.remaining() / 2);
    match tokio::time::timeout(wait, stream.read(&mut [0])).await {
        Ok(Err(error)) if matches!(downcast_rustls_error(&error), Some(Error::AlertReceived(_))) => {
            Err(ProbeError::from_target_io("tls", &error))
        }
        _ => Ok(()),
    }
}

/// Performs the TLS handshake on `stream`, and adds the remaining validity of the server's certificate to
/// `details`.
pub(super) async fn handshake(
    stream: TcpStream,
    config: &SharedTlsConfig,
    name: ServerName<'static>,
    deadline: &ProbeDeadline,
    details: &mut Vec<ProbeDetail>,
) -> Result<TlsStream<TcpStream>, ProbeError> {
    let handshake = async {
        let connected = TlsConnector::from(Arc::clone(&config.client)).connect(name, stream).await;
        connected.map_err(|error| {
            if is_certificate_expired(&error) {
                details.push(ProbeDetail::Certificate(CertificateValidity::expiring_in(Duration::ZERO)));
            }
            ProbeError::at_layer("tls", describe_handshake_error(&error)).caused_by(&error)
        })
    };
    let stream = deadline.run_step("tls", handshake).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let validity = most_urgent_certificate(chain, &config.chains, config.expires_within, SystemTime::now());
    details.extend(validity.map(ProbeDetail::Certificate));
    Ok(stream)
}

/// Describes a probe's failed TLS handshake, and adds a hint where the rustls message does not suggest a fix.
fn describe_handshake_error(error: &io::Error) -> String {
    let hint = match downcast_rustls_error(error) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            return "the port does not speak TLS; correct `port`, or use a check without TLS".into();
        }
        Some(Error::InvalidCertificate(CertificateError::Other(_))) => {
            "; add the node's certificate to `roots`, or set `verify = false`"
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "; the node may not send its intermediate certificate; for a private CA, set `roots`"
        }
        _ => "",
    };
    format!("{}{hint}", io_error::describe_error(error))
}

fn is_certificate_expired(error: &io::Error) -> bool {
    let Some(Error::InvalidCertificate(cert_error)) = downcast_rustls_error(error) else { return false };
    matches!(cert_error, CertificateError::Expired | CertificateError::ExpiredContext { .. })
}

fn downcast_rustls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_stripped_from_the_server_name() {
        let hosts = [
            ("play.example.com", "play.example.com"),
            ("play.example.com:8443", "play.example.com"),
            ("[2001:db8::1]:8443", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("2001:db8::1", "2001:db8::1"),
        ];
        for (host, name) in hosts {
            assert_eq!(strip_port(host), name);
        }
    }
}

//! TLS for probes.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, Error, ProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Probe;
use super::deadline::Deadline;
use super::fault::Fault;
use crate::base::cert_expiry;
use crate::base::io_error;
use crate::base::tls_client::{ClientIdentity, ServerTrust, client_config};
use crate::health::check::CheckTlsConfig;
use crate::health::probe_details::ProbeDetail;

/// The shortest wait for a server to reject the client certificate.
const REJECTION_WAIT_MIN: Duration = Duration::from_millis(200);

/// The TLS configuration that all probes of a check share; an error is one sentence for the operator.
pub(super) type Config = Result<Usable, Arc<str>>;
/// A valid TLS configuration.
pub(super) type Usable = Arc<ClientConfig>;

/// Builds the TLS configuration of a check that offers these protocols (ALPN, RFC 7301).
pub(super) fn config(
    tls: &CheckTlsConfig,
    identity: Option<&ClientIdentity>,
    protocols: Vec<Vec<u8>>,
) -> Config {
    let trust = if tls.verify { ServerTrust::from_roots(tls.roots.as_deref()) } else { ServerTrust::Any };
    let mut config = client_config(trust, identity)?;
    config.alpn_protocols = protocols;
    // No resumption: a resumed session shows no certificate.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The server name (SNI) that is sent and verified: `sni`, else the Host header, else the address.
pub(super) fn server_name(
    tls: &CheckTlsConfig,
    host: Option<&str>,
    address: IpAddr,
) -> Result<ServerName<'static>, Fault> {
    let Some(name) = tls.sni.as_deref().or(host).map(without_port) else {
        return Ok(ServerName::from(address));
    };
    let wrong = |_| Fault::Local(format!("`{name}` is not a valid server name for TLS").into());
    ServerName::try_from(name.to_owned()).map_err(wrong)
}

/// Strips the port: `host:port` -> `host`, `[v6]:port` -> `v6`.
fn without_port(host: &str) -> &str {
    if let Some((v6, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return v6;
    }
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

/// TLS probes: the handshake alone. The server must choose one of `protocols`, if there are any.
pub(super) async fn shake(
    probe: &Probe<'_>,
    tls: &CheckTlsConfig,
    protocols: &[String],
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let Probe { aim, deadline, .. } = probe;
    let config = probe.prepared.tls()?;
    let name = server_name(tls, None, aim.probe_addr.ip())?;
    let stream = probe.connect().await?;
    let mut stream = handshake(stream, config, name, deadline, notes).await?;
    let chosen = stream.get_ref().1.alpn_protocol().is_some();
    // A proper close keeps the server's log free of errors. The outcome does not depend on it.
    let farewell =
        async { stream.shutdown().await.map_err(|error| Fault::at("tls", io_error::describe_error(&error))) };
    let _ = deadline.step("tls", farewell).await;
    let is_tls13 = stream.get_ref().1.protocol_version() == Some(ProtocolVersion::TLSv1_3);
    if is_tls13 && aim.check.secrets.client_identity.is_some() {
        wait_for_rejection(&mut stream, deadline).await?;
    }
    match chosen || protocols.is_empty() {
        true => Ok(()),
        false => Err(Fault::at("tls", format!("the server chooses none of {}", protocols.join(", ")))),
    }
}

/// Fails if the server sends an alert before it closes. In TLS 1.3 the client's handshake ends before the server has seen the client
/// certificate, so a rejection arrives one round trip later; the probe's time so far is at least two.
async fn wait_for_rejection(stream: &mut TlsStream<TcpStream>, deadline: &Deadline) -> Result<(), Fault> {
    let wait = deadline.passed().max(REJECTION_WAIT_MIN).min(deadline.left() / 2);
    match tokio::time::timeout(wait, stream.read(&mut [0])).await {
        Ok(Err(error)) if matches!(tls_error(&error), Some(Error::AlertReceived(_))) => {
            Err(Fault::at("tls", io_error::describe_error(&error)))
        }
        _ => Ok(()),
    }
}

/// Starts TLS on a connection, and notes how long the server's certificate is still valid.
pub(super) async fn handshake(
    stream: TcpStream,
    config: &Usable,
    name: ServerName<'static>,
    deadline: &Deadline,
    notes: &mut Vec<ProbeDetail>,
) -> Result<TlsStream<TcpStream>, Fault> {
    let handshake = async {
        let connected = TlsConnector::from(config.clone()).connect(name, stream).await;
        connected.map_err(|error| {
            if has_ended(&error) {
                notes.push(ProbeDetail::Certificate { remaining: Duration::ZERO });
            }
            Fault::at("tls", describe(&error))
        })
    };
    let stream = deadline.step("tls", handshake).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    if let Some(left) = shown.and_then(|leaf| cert_expiry::remaining_validity(leaf, SystemTime::now())) {
        notes.push(ProbeDetail::Certificate { remaining: left });
    }
    Ok(stream)
}

/// Describes a failed handshake, with a hint where rustls's message leaves open what to do.
fn describe(error: &io::Error) -> String {
    let hint = match tls_error(error) {
        Some(Error::InvalidCertificate(CertificateError::Other(_))) => {
            "; add the node's certificate to `roots`, or set `verify = false`"
        }
        _ => "",
    };
    format!("{}{hint}", io_error::describe_error(error))
}

/// Whether a handshake failed because the certificate has expired.
fn has_ended(error: &io::Error) -> bool {
    let Some(Error::InvalidCertificate(fault)) = tls_error(error) else { return false };
    matches!(fault, CertificateError::Expired | CertificateError::ExpiredContext { .. })
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_names_the_server_without_its_port() {
        let hosts = [
            ("play.example.com", "play.example.com"),
            ("play.example.com:8443", "play.example.com"),
            ("[2001:db8::1]:8443", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("2001:db8::1", "2001:db8::1"),
        ];
        for (host, name) in hosts {
            assert_eq!(without_port(host), name);
        }
    }
}

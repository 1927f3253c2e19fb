//! State shared by all probes of a check.

use std::sync::OnceLock;

use super::error::ProbeError;
use super::graceful_close::GracefulCloser;
use super::icmp::IcmpSockets;
use super::resolve::TargetResolver;
use super::srt_crypto::{StreamKey, WrappingKey};
use super::{exec, http_client, tls};
use steerdns_core::health::check::{CheckKind, HealthCheck, HttpVersion};

/// State shared by all probes of a check. It is built when the check is added, and rebuilt when a reload
/// changes the check's probe settings or secrets.
#[derive(Debug, Default)]
pub struct SharedCheckState {
    tls: Option<tls::TlsConfigResult>,
    icmp_sockets: IcmpSockets,
    command_slots: exec::CommandSlots,
    resolver: TargetResolver,
    closer: GracefulCloser,
    wrapping_key: OnceLock<WrappingKey>,
}

impl SharedCheckState {
    /// Builds the state that all probes of a health check share, such as the TLS configuration. If the TLS
    /// setup fails, each probe reports the reason as an error of this server, not of the probed node.
    pub fn new(check: &HealthCheck) -> SharedCheckState {
        let protocols = match &check.kind {
            CheckKind::Tls(_, protocols) => {
                protocols.iter().map(|protocol| protocol.clone().into_bytes()).collect()
            }
            CheckKind::Https(http, _) => http_client::alpn_protocols(http.version),
            CheckKind::Grpc(_) => http_client::alpn_protocols(HttpVersion::Http2),
            CheckKind::Rtmps(..) => Vec::new(),
            _ => http_client::alpn_protocols(HttpVersion::Http1),
        };
        let identity = check.secrets.client_identity.as_ref();
        let tls = check.kind.tls().map(|tls| tls::build_config(tls, identity, protocols));
        SharedCheckState { tls, ..SharedCheckState::default() }
    }

    /// Returns the TLS client configuration for the health check's probes. If it is invalid or missing,
    /// returns an error that blames this server rather than the probed node.
    pub(super) fn tls_config(&self) -> Result<&tls::SharedTlsConfig, ProbeError> {
        match &self.tls {
            Some(Ok(config)) => Ok(config),
            Some(Err(message)) => Err(ProbeError::Local(message.clone())),
            None => Err(ProbeError::Local("TLS is not configured for this health check".into())),
        }
    }

    /// Generates a random encryption key for an SRT test stream, wrapped (encrypted) with the health check's
    /// passphrase.
    pub(super) fn generate_stream_key(&self, passphrase: &str) -> Result<StreamKey, ProbeError> {
        let salt = super::random_bytes()?;
        self.wrapping_key.get_or_init(|| WrappingKey::new(passphrase, salt)).generate_stream_key()
    }

    /// Returns the helper that closes the connections of `tcp` probes gracefully in the background, up to a
    /// rate limit.
    pub(super) fn closer(&self) -> &GracefulCloser {
        &self.closer
    }

    /// Returns the DNS resolver for probed nodes that are configured by hostname.
    pub(super) fn resolver(&self) -> &TargetResolver {
        &self.resolver
    }

    /// Returns the ICMP sockets, one per address family, that all ping probes of this health check share.
    pub(super) fn icmp_sockets(&self) -> &IcmpSockets {
        &self.icmp_sockets
    }

    /// Returns the limits on how many commands of this `exec` health check may run concurrently.
    pub(super) fn command_slots(&self) -> &exec::CommandSlots {
        &self.command_slots
    }
}

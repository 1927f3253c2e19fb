//! State shared by all probes of a check.

use std::sync::{Mutex, MutexGuard, OnceLock};

use super::error::ProbeError;
use super::graceful_close::GracefulCloser;
use super::http::client::alpn_protocols;
use super::icmp::IcmpSockets;
use super::resolve::TargetResolver;
use super::srt::crypto::{StreamKey, WrappingKey};
use super::{exec, tls};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::{CheckKind, HealthCheck, HttpVersion};
use steerdns_core::health::stream::StreamMonitor;

/// State shared by all probes of a check. It is built when the check is added, and rebuilt when a reload
/// changes the check's probe settings or secrets.
#[derive(Debug, Default)]
pub struct SharedCheckState {
    tls: Option<tls::TlsConfigResult>,
    pub(super) icmp_sockets: IcmpSockets,
    pub(super) exec_state: exec::ExecState,
    pub(super) resolver: TargetResolver,
    pub(super) closer: GracefulCloser,
    wrapping_key: OnceLock<WrappingKey>,
    stream_monitor: Mutex<StreamMonitor>,
}

impl SharedCheckState {
    /// If the TLS setup fails, each probe reports the reason as a local error, not one of the probed node.
    pub fn new(check: &HealthCheck) -> SharedCheckState {
        let protocols = match &check.kind {
            CheckKind::Tls(_, protocols) => {
                protocols.iter().map(|protocol| protocol.clone().into_bytes()).collect()
            }
            CheckKind::Https(http, _) => alpn_protocols(http.version),
            CheckKind::Grpc(_) => alpn_protocols(HttpVersion::Http2),
            CheckKind::Hls(_) | CheckKind::Flv(_) | CheckKind::Whip(_) => alpn_protocols(HttpVersion::Http1),
            CheckKind::Tcp
            | CheckKind::Http(_)
            | CheckKind::Rtmp(_)
            | CheckKind::Rtmps(..)
            | CheckKind::Srt(_)
            | CheckKind::Stun
            | CheckKind::Dns(_)
            | CheckKind::Icmp(_)
            | CheckKind::Exec(_)
            | CheckKind::Agent
            | CheckKind::Composite(_) => Vec::new(),
        };
        let identity = check.secrets.client_identity.as_ref();
        let tls = check.kind.tls().map(|tls| tls::build_config(tls, identity, protocols));
        SharedCheckState { tls, ..SharedCheckState::default() }
    }

    /// Returns a local error if the configuration is invalid or missing.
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

    /// Lock this before any state of a target.
    pub(super) fn lock_stream_monitor(&self) -> MutexGuard<'_, StreamMonitor> {
        lock_ignore_poison(&self.stream_monitor)
    }
}

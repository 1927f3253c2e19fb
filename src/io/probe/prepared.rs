//! State that all probes of a check share.

use std::sync::OnceLock;

use super::closing::Closings;
use super::fault::Fault;
use super::icmp::Echoes;
use super::keying::{StreamKey, WrappingKey};
use super::resolve::Resolving;
use super::{conversation, exec, tls};
use crate::health::check::{CheckKind, HealthCheck, HttpVersion};

/// State that all probes of a check share. It is built when the check is new, and again when a reload changes what the check probes
/// or its secrets.
#[derive(Debug, Default)]
pub struct Prepared {
    tls: Option<tls::Config>,
    echoes: Echoes,
    slots: exec::Slots,
    resolving: Resolving,
    closings: Closings,
    wrapping: OnceLock<WrappingKey>,
}

impl Prepared {
    /// Prepares a check. If that fails, each of its probes is a local failure with the reason.
    pub fn new(check: &HealthCheck) -> Prepared {
        let protocols = match &check.kind {
            CheckKind::Tls(_, protocols) => protocols.iter().map(|word| word.clone().into_bytes()).collect(),
            CheckKind::Https(http, _) => conversation::protocols(http.version),
            CheckKind::Grpc(_) => conversation::protocols(HttpVersion::Http2),
            CheckKind::Rtmps(..) => Vec::new(),
            _ => conversation::protocols(HttpVersion::Http1),
        };
        let identity = check.secrets.client_identity.as_ref();
        let tls = check.kind.tls().map(|tls| tls::config(tls, identity, protocols));
        Prepared { tls, ..Prepared::default() }
    }

    /// The check's TLS configuration.
    pub(super) fn tls(&self) -> Result<&tls::Usable, Fault> {
        match &self.tls {
            Some(Ok(config)) => Ok(config),
            Some(Err(what)) => Err(Fault::Local(what.clone())),
            None => Err(Fault::Local("the check's TLS is not set up".into())),
        }
    }

    /// A new key for an SRT stream, wrapped by the check's passphrase.
    pub(super) fn stream_key(&self, passphrase: &str) -> Result<StreamKey, Fault> {
        let salt = super::random()?;
        self.wrapping.get_or_init(|| WrappingKey::new(passphrase, salt)).stream_key()
    }

    /// Ends the connections of `tcp` probes.
    pub(super) fn closings(&self) -> &Closings {
        &self.closings
    }

    /// The resolvers of names.
    pub(super) fn resolving(&self) -> &Resolving {
        &self.resolving
    }

    /// The sockets for echoes.
    pub(super) fn echoes(&self) -> &Echoes {
        &self.echoes
    }

    /// The slots for the check's commands.
    pub(super) fn slots(&self) -> &exec::Slots {
        &self.slots
    }
}

//! What the rest of steerdns needs to know about each kind of health check. Other modules read these properties
//! instead of listing kinds, so a new kind does not compile until it is described here.

use super::{CheckKind, DnsCheckTransport};
use crate::health::load_source::LoadSource;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckProperties {
    pub transport: CheckTransport,
    /// Whether a probe waits for the application after it has reached the host.
    pub continues_after_connecting: bool,
    /// Without TLS, which makes every probe expensive.
    pub cpu_cost: ProbeCost,
    /// Whether a probe takes only a few round trips, so that it can run often and time out early.
    pub is_quick: bool,
    /// Whether a probe's duration measures the network path. It does not if the probe runs a command, or waits for
    /// media or for a server's hooks.
    pub measures_path: bool,
    pub publishes_stream: bool,
    /// Whether a probe plays a stream, which may start only at its next keyframe. The timeout of such a probe starts
    /// again when it requests the stream.
    pub plays_stream: bool,
    /// Whether the check takes TLS settings, even if its current ones do not enable TLS.
    pub supports_tls: bool,
    pub load: LoadSupport,
    pub clients: ServedClients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckTransport {
    /// A TCP connection that ends at once.
    Connection,
    /// A TCP connection that stays open until the application has responded.
    Session,
    /// UDP or ICMP.
    Datagram,
    /// A short DNS exchange over TCP. Isolation detection and the conntrack estimate treat it like DNS over UDP.
    DnsOverTcp,
    /// steerdns itself sends nothing.
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeCost {
    Low,
    High,
}

/// What a check is configured to read. Nodes may also send their load unprompted in an HTTP header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadSupport {
    None,
    Load,
    LoadAndClients,
}

/// What a check reveals about the clients of the service that it checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedClients {
    /// Browsers fetch pages or media over HTTP.
    HttpClients,
    /// Browsers may use the service in another way.
    MaybeBrowsers,
    NoBrowsers,
    /// Only the port is a hint.
    DependsOnPort,
    Unknown,
}

impl CheckKind {
    pub fn properties(&self) -> CheckProperties {
        let session = CheckProperties {
            transport: CheckTransport::Session,
            continues_after_connecting: true,
            cpu_cost: ProbeCost::Low,
            is_quick: true,
            measures_path: true,
            publishes_stream: false,
            plays_stream: false,
            supports_tls: false,
            load: LoadSupport::None,
            clients: ServedClients::MaybeBrowsers,
        };
        let web = CheckProperties { supports_tls: true, clients: ServedClients::HttpClients, ..session };
        let datagram = CheckProperties {
            transport: CheckTransport::Datagram,
            continues_after_connecting: false,
            ..session
        };
        let no_probe = CheckProperties { transport: CheckTransport::None, measures_path: false, ..datagram };

        match self {
            CheckKind::Tcp => CheckProperties {
                transport: CheckTransport::Connection,
                continues_after_connecting: false,
                clients: ServedClients::DependsOnPort,
                ..session
            },
            CheckKind::Tls(..) | CheckKind::Grpc(_) => CheckProperties { supports_tls: true, ..session },
            CheckKind::Http(http) | CheckKind::Https(http, _) => {
                let load = match &http.load {
                    Some(source) if source.client_baseline.is_some() => LoadSupport::LoadAndClients,
                    Some(_) => LoadSupport::Load,
                    None => LoadSupport::None,
                };
                CheckProperties { load, supports_tls: self.tls().is_some(), ..web }
            }
            CheckKind::Hls(_) => CheckProperties { cpu_cost: ProbeCost::High, is_quick: false, ..web },
            CheckKind::Flv(_) => CheckProperties {
                cpu_cost: ProbeCost::High,
                is_quick: false,
                measures_path: false,
                plays_stream: true,
                ..web
            },
            CheckKind::Whip(_) => web,
            CheckKind::Rtmp(rtmp) | CheckKind::Rtmps(rtmp, _) => {
                let is_handshake_only = rtmp.play.is_none() && rtmp.publish.is_none();
                CheckProperties {
                    cpu_cost: ProbeCost::High,
                    is_quick: is_handshake_only,
                    measures_path: is_handshake_only,
                    publishes_stream: rtmp.publish.is_some(),
                    plays_stream: rtmp.play.is_some(),
                    supports_tls: self.tls().is_some(),
                    clients: ServedClients::NoBrowsers,
                    ..session
                }
            }
            CheckKind::Srt(srt) => CheckProperties {
                continues_after_connecting: srt.publish.is_some() || srt.streamid.is_some(),
                cpu_cost: ProbeCost::High,
                is_quick: srt.publish.is_none(),
                measures_path: srt.publish.is_none(),
                publishes_stream: srt.publish.is_some(),
                clients: ServedClients::NoBrowsers,
                ..datagram
            },
            CheckKind::Stun => datagram,
            CheckKind::Dns(dns) if dns.transport == DnsCheckTransport::Tcp => CheckProperties {
                transport: CheckTransport::DnsOverTcp,
                clients: ServedClients::NoBrowsers,
                ..session
            },
            CheckKind::Dns(_) => CheckProperties { clients: ServedClients::NoBrowsers, ..datagram },
            CheckKind::Icmp(_) => CheckProperties { clients: ServedClients::Unknown, ..datagram },
            CheckKind::Agent => {
                CheckProperties { load: LoadSupport::Load, clients: ServedClients::Unknown, ..session }
            }
            CheckKind::Exec(exec) => CheckProperties {
                cpu_cost: ProbeCost::High,
                is_quick: false,
                load: if exec.has_load_key { LoadSupport::Load } else { LoadSupport::None },
                clients: ServedClients::Unknown,
                ..no_probe
            },
            CheckKind::Composite(_) => no_probe,
        }
    }

    /// Returns whether every successful probe should read a load. Scripts and agents need not report one.
    pub fn has_load_source(&self) -> bool {
        self.load_source().is_some()
    }

    pub fn may_report_load(&self) -> bool {
        self.has_load_source() || matches!(self, CheckKind::Exec(_) | CheckKind::Agent)
    }

    pub fn load_source(&self) -> Option<&LoadSource> {
        let (CheckKind::Http(http) | CheckKind::Https(http, _)) = self else { return None };
        http.load.as_ref()
    }

    pub(crate) fn reads_counter(&self) -> bool {
        self.load_source().is_some_and(|source| source.is_rate)
    }

    pub fn counts_clients(&self) -> bool {
        self.properties().load == LoadSupport::LoadAndClients
    }

    pub fn publishes_stream(&self) -> bool {
        self.properties().publishes_stream
    }

    pub fn plays_stream(&self) -> bool {
        self.properties().plays_stream
    }

    /// Returns whether the check depends on a source that keeps publishing a stream.
    pub(crate) fn checks_stream(&self) -> bool {
        self.plays_stream() || matches!(self, CheckKind::Hls(hls) if hls.live)
    }

    pub(crate) fn is_session_based(&self) -> bool {
        self.properties().transport == CheckTransport::Session
    }

    pub fn uses_tcp(&self) -> bool {
        match self.properties().transport {
            CheckTransport::Connection | CheckTransport::Session | CheckTransport::DnsOverTcp => true,
            CheckTransport::Datagram | CheckTransport::None => false,
        }
    }

    /// Returns whether probes count as connectionless. See [`CheckTransport::DnsOverTcp`].
    pub fn is_datagram_protocol(&self) -> bool {
        match self.properties().transport {
            CheckTransport::Datagram | CheckTransport::DnsOverTcp => true,
            CheckTransport::Connection | CheckTransport::Session | CheckTransport::None => false,
        }
    }
}

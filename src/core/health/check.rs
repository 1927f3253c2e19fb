//! Health check definitions: how nodes are probed.

mod kinds;
mod properties;
mod publish;
mod secrets;

use std::sync::Arc;
use std::time::Duration;

pub use self::kinds::{
    CheckTlsConfig, DnsCheck, DnsCheckTransport, EXEC_VARIABLES, ExecCheck, ExpectedJsonValue, HttpCheck,
    HttpMethod, HttpVersion, IcmpCheck, IcmpLossLimit, ProxyProtocol, RCODES, RtmpCheck, SrtCheck,
    SrtRejectPolicy,
};
pub use self::properties::{CheckProperties, CheckTransport, LoadSupport, ProbeCost, ServedClients};
pub use self::publish::{
    MAX_STREAMID_LEN, PUBLISH_INTERVAL, PUBLISH_RISE, PUBLISH_TIMEOUT, STREAM_PLACEHOLDER, StreamSuffix,
};
pub use self::secrets::{CheckSecrets, KEY_PLACEHOLDER};
use super::http_resource::{FlvCheck, GrpcCheck, HlsCheck, WhipCheck};
use crate::topology::cluster::CheckId;

/// The maximum number of probes in flight for one target, unless `fall` is larger.
pub(crate) const MAX_IN_FLIGHT: u32 = 16;
/// `MAX_IN_FLIGHT` for check kinds that connect and then send a request, since each of their probes holds a
/// connection.
const MAX_SESSIONS_IN_FLIGHT: u32 = 5;

/// A health check: what a probe does, on which port, how often, and how many results it takes to change a
/// verdict.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthCheck {
    /// The check's key: one LDH label, stable across reloads.
    pub key: Arc<str>,
    /// What a probe does.
    pub kind: CheckKind,
    /// The probed port, unless the address specifies its own; 1..=65535, or 0 for kinds without ports.
    pub port: u16,
    /// The time between probes of a target that is not suspect; 100 ms ..= 1 h, default 1 s, or
    /// [`PUBLISH_INTERVAL`].
    pub interval: Duration,
    /// The maximum timeout of a probe; 50 ms ..= 60 s, default 2.5 s, or [`PUBLISH_TIMEOUT`]. A target that
    /// usually responds quickly gets less time to connect
    /// ([`AdaptiveTimeout`](super::adaptive_timeout::AdaptiveTimeout)).
    pub timeout: Duration,
    /// The number of consecutive failures that mark a target down; 1..=100, default 5.
    pub fall: u32,
    /// The number of consecutive successes that mark a target up; 1..=100, default 5, or [`PUBLISH_RISE`].
    pub rise: u32,
    /// The minimum time that a flapping target stays down.
    pub hold_down: HoldDown,
    /// The PROXY protocol header that starts each TCP connection; default: none.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The key, passphrase and client certificate. They are not part of `kind`, so that a target keeps its
    /// verdict when they change.
    pub secrets: CheckSecrets,
    /// A digest of what a probe requests and expects, without secrets and local paths.
    pub request_digest: u64,
    /// The zones, without a final dot, in which `expose` gives each node the hostname `<node>.<cluster>.<zone>`.
    pub node_zones: Vec<String>,
}

impl HealthCheck {
    /// Returns the longest time that probes need to mark a working address up.
    pub(crate) fn max_rise_time(&self) -> Duration {
        self.interval * (self.rise + 1) + self.timeout
    }

    /// Uses the default timing and thresholds.
    pub fn new(key: &str, kind: CheckKind, port: u16) -> HealthCheck {
        HealthCheck {
            key: key.into(),
            kind,
            port,
            interval: Duration::from_secs(1),
            timeout: Duration::from_millis(2500),
            fall: 5,
            rise: 5,
            hold_down: HoldDown::default(),
            proxy_protocol: None,
            secrets: CheckSecrets::default(),
            request_digest: 0,
            node_zones: Vec::new(),
        }
    }

    /// Returns the total timeout of a probe that connected within `base_timeout`. A node that accepts a
    /// connection gets the check's full timeout, because removing a busy node would overload the next ones.
    pub fn extended_timeout(&self, base_timeout: Duration) -> Duration {
        let continues_after_connecting = self.kind.properties().continues_after_connecting;
        if continues_after_connecting { self.timeout.max(base_timeout) } else { base_timeout }
    }

    /// The limit is at least `fall`, so that it never delays a down verdict.
    pub(crate) fn max_in_flight(&self) -> usize {
        let limit = if self.kind.is_session_based() { MAX_SESSIONS_IN_FLIGHT } else { MAX_IN_FLIGHT };
        self.fall.max(limit) as usize
    }
}

/// Hold-down settings: the minimum time that a flapping target stays down, even if its probes succeed.
///
/// A target flaps if it goes down within `max` of its last recovery. It is then held down for `initial`, and
/// twice as long after each further flap, up to `max`. If it stays up for longer, the count is reset.
/// `HoldDown::default()` disables hold-down; the defaults given for the fields are those of the
/// configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HoldDown {
    /// The hold-down after the first flap; 0 disables hold-down. At most `max`; default 30 s.
    pub initial: Duration,
    /// The maximum hold-down; up to 24 h, default 10 min.
    pub max: Duration,
}

impl HoldDown {
    /// `flaps` counts from 1. The duration doubles with each flap, up to the maximum.
    pub(crate) fn duration_after_flaps(&self, flaps: u32) -> Duration {
        let multiplier = 1u32.checked_shl(flaps.saturating_sub(1)).filter(|factor| *factor != 0);
        multiplier.and_then(|factor| self.initial.checked_mul(factor)).unwrap_or(self.max).min(self.max)
    }
}

/// What a probe does.
#[derive(Clone, Debug, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum CheckKind {
    /// A TCP connection.
    Tcp,
    /// One HTTP exchange.
    Http(HttpCheck),
    /// One HTTP exchange over TLS.
    Https(HttpCheck, CheckTlsConfig),
    /// The RTMP handshake and a `connect` that is answered by `_result`. Then plays or publishes a stream, if
    /// one is configured.
    Rtmp(RtmpCheck),
    /// `RtmpCheck` over TLS.
    Rtmps(RtmpCheck, CheckTlsConfig),
    /// The SRT handshake: induction, and conclusion if a stream is configured. Then sends a video frame, if
    /// the check publishes.
    Srt(SrtCheck),
    /// A STUN binding request.
    Stun,
    /// A DNS query.
    Dns(DnsCheck),
    /// An ICMP echo.
    Icmp(IcmpCheck),
    /// A command that follows the conventions of Nagios plugins.
    Exec(ExecCheck),
    /// The status line of an HAProxy agent.
    Agent,
    /// The TLS handshake. If protocols are listed, the server must choose one of them (ALPN, RFC 7301).
    Tls(CheckTlsConfig, Vec<String>),
    /// An HLS playlist that advances.
    Hls(HlsCheck),
    /// An HTTP-FLV stream that sends media.
    Flv(FlvCheck),
    /// A WHIP endpoint that responds to `OPTIONS`, or accepts a session.
    Whip(WhipCheck),
    /// A gRPC health service that reports SERVING.
    Grpc(GrpcCheck),
    /// A combination of other checks, without a probe of its own.
    #[strum(serialize = "several")]
    Composite(CompositeCheck),
}

/// A check that combines the verdicts of others.
#[derive(Clone, Debug, PartialEq)]
pub struct CompositeCheck {
    /// How many of the component checks must be up.
    pub min_up: u8,
    /// The component checks, lowest layer first. Each occurs once, and none is this check itself.
    pub components: Vec<CheckId>,
    /// Whether this is generated for a cluster's hostname from the checks of several services. It then ignores a component
    /// that fails on every node, because the hostname still serves the other services. Those checks raise the alerts.
    pub is_for_hostname: bool,
}

impl CheckKind {
    /// See [`CompositeCheck::is_for_hostname`].
    pub(crate) fn is_for_hostname(&self) -> bool {
        matches!(self, CheckKind::Composite(composite) if composite.is_for_hostname)
    }

    /// Returns the kind's name in the configuration, alerts and the state directory. A composite check is
    /// called `several`, which the configuration writes as `all`, `any` or `at-least`.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }

    /// Returns the TLS settings, or `None` for kinds without TLS.
    pub fn tls(&self) -> Option<&CheckTlsConfig> {
        match self {
            CheckKind::Https(_, tls) | CheckKind::Tls(tls, _) | CheckKind::Rtmps(_, tls) => Some(tls),
            CheckKind::Hls(HlsCheck { resource, .. })
            | CheckKind::Flv(FlvCheck { resource, .. })
            | CheckKind::Whip(WhipCheck { resource, .. })
            | CheckKind::Grpc(GrpcCheck { resource, .. }) => resource.tls.as_ref(),
            CheckKind::Tcp
            | CheckKind::Http(_)
            | CheckKind::Rtmp(_)
            | CheckKind::Srt(_)
            | CheckKind::Stun
            | CheckKind::Dns(_)
            | CheckKind::Icmp(_)
            | CheckKind::Exec(_)
            | CheckKind::Agent
            | CheckKind::Composite(_) => None,
        }
    }

    /// Sets the host name that probes send in the Host header, SNI or URL, unless the check already has one.
    pub fn set_default_host(&mut self, name: &str) {
        let host = match self {
            CheckKind::Http(http) | CheckKind::Https(http, _) => &mut http.host,
            CheckKind::Rtmp(rtmp) | CheckKind::Rtmps(rtmp, _) => &mut rtmp.host,
            CheckKind::Tls(tls, _) => &mut tls.sni,
            CheckKind::Hls(HlsCheck { resource, .. })
            | CheckKind::Flv(FlvCheck { resource, .. })
            | CheckKind::Whip(WhipCheck { resource, .. })
            | CheckKind::Grpc(GrpcCheck { resource, .. }) => &mut resource.host,
            CheckKind::Srt(_) | CheckKind::Stun | CheckKind::Dns(_) | CheckKind::Icmp(_) | CheckKind::Tcp => {
                return;
            }
            CheckKind::Exec(_) | CheckKind::Agent | CheckKind::Composite(_) => return,
        };
        host.get_or_insert_with(|| name.into());
    }

    /// Returns whether [`CheckKind::set_default_host`] would change the probe.
    pub fn uses_default_host(&self) -> bool {
        let mut changed = self.clone();
        changed.set_default_host("");
        changed != *self
    }

    /// Returns the TLS settings mutably, so that the configuration loader can set the root certificates.
    pub fn tls_mut(&mut self) -> Option<&mut CheckTlsConfig> {
        match self {
            CheckKind::Https(_, tls) | CheckKind::Tls(tls, _) | CheckKind::Rtmps(_, tls) => Some(tls),
            CheckKind::Hls(HlsCheck { resource, .. })
            | CheckKind::Flv(FlvCheck { resource, .. })
            | CheckKind::Whip(WhipCheck { resource, .. })
            | CheckKind::Grpc(GrpcCheck { resource, .. }) => resource.tls.as_mut(),
            CheckKind::Tcp
            | CheckKind::Http(_)
            | CheckKind::Rtmp(_)
            | CheckKind::Srt(_)
            | CheckKind::Stun
            | CheckKind::Dns(_)
            | CheckKind::Icmp(_)
            | CheckKind::Exec(_)
            | CheckKind::Agent
            | CheckKind::Composite(_) => None,
        }
    }
}

/// Returns `false` only if the check shows which protocols a service uses, and browsers support none.
pub fn may_serve_browsers(checks: &[Arc<HealthCheck>], check: CheckId) -> bool {
    const RTMP_PORT: u16 = 1935;

    // An exporter that only supplies the load says nothing about the service's clients.
    let mut leaves = leaf_checks(checks, check);
    if leaves.iter().any(|id| !checks[usize::from(id.0)].kind.has_load_source()) {
        leaves.retain(|id| {
            !checks[usize::from(id.0)].kind.has_load_source() || fails_without(checks, check, *id)
        });
    }

    let supported = leaves.into_iter().filter_map(|id| {
        let check = &checks[usize::from(id.0)];
        match check.kind.properties().clients {
            ServedClients::HttpClients | ServedClients::MaybeBrowsers => Some(true),
            ServedClients::NoBrowsers => Some(false),
            ServedClients::DependsOnPort => Some(check.port != RTMP_PORT),
            ServedClients::Unknown => None,
        }
    });
    supported.reduce(|a, b| a || b).unwrap_or(true)
}

/// Returns the key of a health check that 0.8.0 may have stored. It appended a service's `load`, as in `play:traffic`.
pub(crate) fn migrate_check_key(key: &str) -> &str {
    key.split_once(':').map_or(key, |(check, _)| check)
}

/// Returns whether `check` is down if only `leaf` fails.
fn fails_without(checks: &[Arc<HealthCheck>], check: CheckId, leaf: CheckId) -> bool {
    let CheckKind::Composite(composite) = &checks[usize::from(check.0)].kind else { return check == leaf };
    let up = composite.components.iter().filter(|component| !fails_without(checks, **component, leaf));
    up.count() < composite.min_up.into()
}

/// Returns the checks that send probes for `check`, without duplicates: the check itself or, for a composite
/// check, its components at all levels.
pub fn leaf_checks(checks: &[Arc<HealthCheck>], check: CheckId) -> Vec<CheckId> {
    let mut found = Vec::new();
    let mut stack = vec![check];
    let mut visited = vec![false; checks.len()];
    while let Some(id) = stack.pop() {
        if std::mem::replace(&mut visited[usize::from(id.0)], true) {
            continue;
        }
        match &checks[usize::from(id.0)].kind {
            CheckKind::Composite(composite) => stack.extend(composite.components.iter().rev()),
            _ => found.push(id),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_down_doubles_with_each_flap_up_to_the_maximum() {
        let hold = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
        let held: Vec<u64> = (1..=7).map(|flaps| hold.duration_after_flaps(flaps).as_secs()).collect();
        assert_eq!(held, [30, 60, 120, 240, 480, 600, 600]);
        assert_eq!(hold.duration_after_flaps(1000).as_secs(), 600);
        assert_eq!(HoldDown::default().duration_after_flaps(5), Duration::ZERO);
    }
}

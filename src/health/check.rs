//! Checks: how nodes are probed.

mod kinds;
mod push;
mod secrets;

use std::sync::Arc;
use std::time::Duration;

pub use self::kinds::{
    Dns, DnsOver, Exec, Http, HttpMethod, HttpVersion, Icmp, Loss, ProxyProtocol, RCODES, Rejected, Rtmp,
    Srt, Tls, VARIABLES, Wanted,
};
pub use self::push::{PUSH_INTERVAL, PUSH_RISE, PUSH_TIMEOUT, STREAM, STREAMID_MAX, StreamSuffix};
pub use self::secrets::{CheckSecrets, KEY};
use super::resource::{Flv, Grpc, Hls, Whip};
use crate::places::cluster::CheckId;

/// The most probes of one target in flight at once, unless `fall` is more.
pub const OUT_MAX: u32 = 16;
/// `OUT_MAX` for kinds that connect before they ask: each of their probes holds a connection.
const TALKING_MAX: u32 = 5;

/// A check: what a probe does, where, how often, and how many outcomes turn a verdict.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// The check's key, one LDH label; outlives a reload.
    pub key: Arc<str>,
    /// What a probe does.
    pub kind: Kind,
    /// The probed port, unless the address names its own; 1..=65535, or 0 for kinds without ports.
    pub port: u16,
    /// The time between probes of an undoubted target; 100 ms ..= 1 h, default 1 s, or [`PUSH_INTERVAL`].
    pub interval: Duration,
    /// The longest deadline of a probe; 50 ms ..= 60 s, default 2.5 s, or [`PUSH_TIMEOUT`]. A target that usually answers fast gets a
    /// shorter one ([`Usual`](super::usual::Usual)).
    pub timeout: Duration,
    /// Consecutive failures that turn up into down; 1..=100, default 5.
    pub fall: u32,
    /// Consecutive successes that turn down into up; 1..=100, default 5, or [`PUSH_RISE`].
    pub rise: u32,
    /// The least time that a flapping target stays down.
    pub hold_down: HoldDown,
    /// The PROXY protocol header that starts each TCP connection; default: none.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The key, the passphrase and the client certificate. They are no part of `kind`, so a target keeps its verdict when they change.
    pub secrets: CheckSecrets,
}

impl Check {
    /// A check with the default timing and thresholds.
    pub fn new(key: &str, kind: Kind, port: u16) -> Check {
        Check {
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
        }
    }

    /// The deadline of a probe that has connected within `allowed`: 1.6 times `allowed` for kinds that then send a request, but at most the
    /// timeout. The extra time keeps busy nodes up in a traffic spike: if they went down, their viewers would overload the next nodes. With
    /// a larger factor, a hung process would stay in DNS answers for over 3 s.
    pub fn longest(&self, allowed: Duration) -> Duration {
        if self.kind.is_conversation() { (allowed * 8 / 5).min(self.timeout).max(allowed) } else { allowed }
    }

    /// The most probes of one target in flight at once. At least `fall`, so that this limit never delays a verdict.
    pub fn out_max(&self) -> usize {
        let most = if self.kind.is_conversation() { TALKING_MAX } else { OUT_MAX };
        self.fall.max(most) as usize
    }
}

/// Hold-down: the least time that a flapping target stays down, however well it answers.
///
/// A target that goes down within `most` of its last recovery has relapsed: it is held down for `first`, and twice as long at each further
/// relapse, up to `most`. After a longer time up, counting begins anew. `HoldDown::default()` holds no target down; the defaults of the
/// fields below are those of files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HoldDown {
    /// The hold at the first relapse; 0 disables hold-down. At most `most`; default 30 s.
    pub first: Duration,
    /// The longest hold; up to 24 h, default 10 min.
    pub most: Duration,
}

impl HoldDown {
    /// The hold at the n-th consecutive relapse, n from 1.
    pub fn of(&self, relapses: u32) -> Duration {
        let doubled = 1u32.checked_shl(relapses.saturating_sub(1)).filter(|times| *times != 0);
        doubled.and_then(|times| self.first.checked_mul(times)).unwrap_or(self.most).min(self.most)
    }
}

/// What a probe does.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// A TCP connection.
    Tcp,
    /// One HTTP exchange.
    Http(Http),
    /// One HTTP exchange over TLS.
    Https(Http, Tls),
    /// The RTMP handshake and `connect`, answered by `_result`; then a stream is played or published, if one is named.
    Rtmp(Rtmp),
    /// `Rtmp` over TLS.
    Rtmps(Rtmp, Tls),
    /// The SRT handshake: induction, and a conclusion if a stream is named; then a picture, if the check publishes.
    Srt(Srt),
    /// A STUN binding request.
    Stun,
    /// A DNS query.
    Dns(Dns),
    /// An ICMP echo.
    Icmp(Icmp),
    /// A command that follows the conventions of Nagios plugins.
    Exec(Exec),
    /// The status line of an HAProxy agent.
    Agent,
    /// The TLS handshake. If protocols are listed, the server must choose one of them (ALPN, RFC 7301).
    Tls(Tls, Vec<String>),
    /// An HLS playlist that advances.
    Hls(Hls),
    /// An HTTP-FLV stream that sends media.
    Flv(Flv),
    /// A WHIP endpoint that answers `OPTIONS`, or accepts a session.
    Whip(Whip),
    /// A gRPC health service that reports SERVING.
    Grpc(Grpc),
    /// A combination of other checks, without a probe of its own.
    Several(Several),
}

/// A check that combines the verdicts of others.
#[derive(Clone, Debug, PartialEq)]
pub struct Several {
    /// How many of the combined checks must be up.
    pub least: u8,
    /// The combined checks, lowest layer first. Each occurs once; none of them is this check.
    pub of: Vec<CheckId>,
}

impl Kind {
    /// The kind's name in files, alerts and the state directory. In files, a `several` is an `all`, `any` or
    /// `at-least`.
    pub fn word(&self) -> &'static str {
        match self {
            Kind::Tcp => "tcp",
            Kind::Http(_) => "http",
            Kind::Https(..) => "https",
            Kind::Rtmp(_) => "rtmp",
            Kind::Rtmps(..) => "rtmps",
            Kind::Srt(_) => "srt",
            Kind::Stun => "stun",
            Kind::Dns(_) => "dns",
            Kind::Icmp(_) => "icmp",
            Kind::Exec(_) => "exec",
            Kind::Agent => "agent",
            Kind::Tls(..) => "tls",
            Kind::Hls(_) => "hls",
            Kind::Flv(_) => "flv",
            Kind::Whip(_) => "whip",
            Kind::Grpc(_) => "grpc",
            Kind::Several(_) => "several",
        }
    }

    /// Whether a probe connects first and then waits for an answer.
    pub(super) fn is_conversation(&self) -> bool {
        match self {
            Kind::Http(_) | Kind::Https(..) | Kind::Rtmp(_) | Kind::Rtmps(..) | Kind::Agent => true,
            Kind::Tls(..) | Kind::Hls(_) | Kind::Flv(_) | Kind::Whip(_) | Kind::Grpc(_) => true,
            Kind::Tcp | Kind::Srt(_) | Kind::Stun | Kind::Dns(_) | Kind::Icmp(_) => false,
            Kind::Exec(_) | Kind::Several(_) => false,
        }
    }

    /// Whether a probe opens a TCP connection.
    pub fn uses_tcp(&self) -> bool {
        self.is_conversation() || matches!(self, Kind::Tcp | Kind::Dns(Dns { over: DnsOver::Tcp, .. }))
    }

    /// Whether a probe publishes a stream.
    pub fn publishes(&self) -> bool {
        match self {
            Kind::Rtmp(rtmp) | Kind::Rtmps(rtmp, _) => rtmp.publish.is_some(),
            Kind::Srt(srt) => srt.publish.is_some(),
            _ => false,
        }
    }

    /// Whether a probe's duration measures the network path: not if it runs a command, or waits for media or for a server's hooks.
    pub fn measures_way(&self) -> bool {
        match self {
            _ if self.publishes() => false,
            Kind::Rtmp(rtmp) | Kind::Rtmps(rtmp, _) => rtmp.play.is_none(),
            Kind::Exec(_) | Kind::Flv(_) | Kind::Several(_) => false,
            _ => true,
        }
    }

    /// The TLS settings; `None` for kinds without TLS.
    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Kind::Https(_, tls) | Kind::Tls(tls, _) | Kind::Rtmps(_, tls) => Some(tls),
            Kind::Hls(Hls { at, .. })
            | Kind::Flv(Flv { at, .. })
            | Kind::Whip(Whip { at, .. })
            | Kind::Grpc(Grpc { at, .. }) => at.tls.as_ref(),
            _ => None,
        }
    }

    /// Lets probes name this host in the Host header, SNI or URL, unless the check names one.
    pub fn name_host(&mut self, name: &str) {
        let host = match self {
            Kind::Http(http) | Kind::Https(http, _) => &mut http.host,
            Kind::Rtmp(rtmp) | Kind::Rtmps(rtmp, _) => &mut rtmp.host,
            Kind::Tls(tls, _) => &mut tls.sni,
            Kind::Hls(Hls { at, .. })
            | Kind::Flv(Flv { at, .. })
            | Kind::Whip(Whip { at, .. })
            | Kind::Grpc(Grpc { at, .. }) => &mut at.host,
            Kind::Srt(_) | Kind::Stun | Kind::Dns(_) | Kind::Icmp(_) | Kind::Tcp => return,
            Kind::Exec(_) | Kind::Agent | Kind::Several(_) => return,
        };
        host.get_or_insert_with(|| name.into());
    }

    /// The TLS settings, in which the reader of the files sets the roots.
    pub fn tls_mut(&mut self) -> Option<&mut Tls> {
        match self {
            Kind::Https(_, tls) | Kind::Tls(tls, _) | Kind::Rtmps(_, tls) => Some(tls),
            Kind::Hls(Hls { at, .. })
            | Kind::Flv(Flv { at, .. })
            | Kind::Whip(Whip { at, .. })
            | Kind::Grpc(Grpc { at, .. }) => at.tls.as_mut(),
            _ => None,
        }
    }
}

/// The checks that send probes for this one: itself, or those that it combines, each once.
pub fn probing(checks: &[Arc<Check>], check: CheckId) -> Vec<CheckId> {
    let mut found = Vec::new();
    let (mut next, mut seen) = (vec![check], vec![false; checks.len()]);
    while let Some(id) = next.pop() {
        if std::mem::replace(&mut seen[usize::from(id.0)], true) {
            continue;
        }
        match &checks[usize::from(id.0)].kind {
            Kind::Several(several) => next.extend(several.of.iter().rev()),
            _ => found.push(id),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_relapse_is_held_for_twice_as_long_up_to_a_limit() {
        let hold = HoldDown { first: Duration::from_secs(30), most: Duration::from_secs(600) };
        let held: Vec<u64> = (1..=7).map(|relapses| hold.of(relapses).as_secs()).collect();
        assert_eq!(held, [30, 60, 120, 240, 480, 600, 600]);
        assert_eq!(hold.of(1000).as_secs(), 600);
        assert_eq!(HoldDown::default().of(5), Duration::ZERO);
    }
}

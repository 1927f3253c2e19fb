//! Defines the injected faults and the probes that must detect them.

use std::net::SocketAddr;
use std::time::Duration;

use steerdns_core::health::check::{CheckKind, RtmpCheck, SrtCheck, SrtRejectPolicy};
use steerdns_core::health::http_resource::{FlvCheck, HlsCheck};

use super::backends::{ListenAddrs, MediaProcess};
use super::relay::RelayTransport;
use crate::support::probing::http_resource;
use crate::support::web::alive_http_check;

/// The check's `max_age`.
const MAX_AGE: Duration = Duration::from_secs(4);
/// How long a stall can hide behind cached frames, which node-media-server sends even without a publisher.
const CACHED_FRAMES_DELAY: Duration = Duration::from_secs(17);

/// A fault that the test injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// kill -9: the kernel refuses connections.
    Killed,
    /// kill -STOP: the kernel accepts connections, but nothing responds.
    Frozen,
    /// A firewall drops every packet.
    Dropped,
    /// A relay in front of the server accepts connections but never responds.
    Hung,
    /// Like `Hung`, after a period with 40 to 80 ms of latency.
    HungWithLatency,
    /// A relay in front of the server sends error responses.
    ErrorResponse,
    /// The publisher is frozen; the server keeps serving the media that it has.
    PublisherFrozen,
    /// The publisher is killed.
    PublisherKilled,
}

impl FaultKind {
    /// All faults. The third requires a network namespace.
    pub(crate) const ALL: [FaultKind; 8] = [
        FaultKind::Killed,
        FaultKind::Frozen,
        FaultKind::Dropped,
        FaultKind::Hung,
        FaultKind::ErrorResponse,
        FaultKind::PublisherFrozen,
        FaultKind::PublisherKilled,
        FaultKind::HungWithLatency,
    ];

    /// Returns the label used in tables.
    pub(crate) fn label(self) -> &'static str {
        match self {
            FaultKind::Killed => "killed (SIGKILL)",
            FaultKind::Frozen => "frozen (SIGSTOP)",
            FaultKind::Dropped => "all packets dropped",
            FaultKind::Hung => "accepts but never responds",
            FaultKind::HungWithLatency => "never responds, RTT 40 to 80 ms",
            FaultKind::ErrorResponse => "returns an error",
            FaultKind::PublisherFrozen => "publisher frozen (SIGSTOP)",
            FaultKind::PublisherKilled => "publisher killed (SIGKILL)",
        }
    }

    /// Returns whether the fault is injected into the relays.
    pub(crate) fn affects_relays(self) -> bool {
        matches!(self, FaultKind::Hung | FaultKind::HungWithLatency | FaultKind::ErrorResponse)
    }

    /// Returns whether the fault is injected into the publishers.
    pub(crate) fn affects_publishers(self) -> bool {
        matches!(self, FaultKind::PublisherFrozen | FaultKind::PublisherKilled)
    }
}

/// A kind of probe and the server that it probes.
#[derive(Debug)]
pub(crate) struct ProbeCase {
    /// The label used in tables.
    pub(crate) label: &'static str,
    pub(crate) kind: CheckKind,
    pub(crate) addr: SocketAddr,
    pub(crate) server: MediaProcess,
    /// Whether the probe checks a live stream.
    pub(crate) checks_stream: bool,
    pub(crate) transport: RelayTransport,
    /// Builds this protocol's error response to a request.
    pub(crate) error_response: fn(&[u8]) -> Vec<u8>,
    /// The extra time that this kind of probe needs by design.
    pub(crate) extra_delay: Duration,
}

/// Returns one case for each kind of probe.
pub(crate) fn probe_cases(addrs: &ListenAddrs) -> Vec<ProbeCase> {
    let rtmp = |play: Option<&str>| {
        CheckKind::Rtmp(RtmpCheck {
            app: "live".into(),
            host: None,
            play: play.map(String::from),
            publish: None,
        })
    };
    let hls = HlsCheck {
        resource: http_resource("/hls/show.m3u8"),
        live: true,
        max_age: Some(MAX_AGE),
        segments: Some(false),
    };
    let flv = FlvCheck { resource: http_resource("/live/show.flv") };
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Pass, publish: None };
    let case = |label, kind, addr, server, checks_stream, transport, error_response: fn(&[u8]) -> Vec<u8>| {
        let extra_delay = match label {
            "hls" => MAX_AGE,
            "flv" => CACHED_FRAMES_DELAY,
            _ => Duration::ZERO,
        };
        ProbeCase { label, kind, addr, server, checks_stream, transport, error_response, extra_delay }
    };
    vec![
        case(
            "http",
            CheckKind::Http(alive_http_check("/alive")),
            addrs.http,
            MediaProcess::Nginx,
            false,
            RelayTransport::Tcp,
            http_503_response,
        ),
        case(
            "rtmp",
            rtmp(None),
            addrs.rtmp,
            MediaProcess::Nginx,
            false,
            RelayTransport::Tcp,
            rtmp_wrong_version_response,
        ),
        case(
            "rtmp, play",
            rtmp(Some("show")),
            addrs.rtmp,
            MediaProcess::Nginx,
            true,
            RelayTransport::Tcp,
            rtmp_wrong_version_response,
        ),
        case(
            "hls",
            CheckKind::Hls(hls),
            addrs.http,
            MediaProcess::Nginx,
            true,
            RelayTransport::Tcp,
            http_503_response,
        ),
        case(
            "flv",
            CheckKind::Flv(flv),
            addrs.node_http,
            MediaProcess::NodeMediaServer,
            true,
            RelayTransport::Tcp,
            http_503_response,
        ),
        case(
            "srt",
            CheckKind::Srt(srt),
            addrs.srt,
            MediaProcess::Srt,
            false,
            RelayTransport::Udp,
            srt_v4_response,
        ),
        case(
            "stun",
            CheckKind::Stun,
            addrs.stun,
            MediaProcess::Turn,
            false,
            RelayTransport::Udp,
            stun_401_response,
        ),
    ]
}

/// Returns an HTTP response with status 503.
fn http_503_response(_: &[u8]) -> Vec<u8> {
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".to_vec()
}

/// Returns the handshake messages S0, S1 and S2 of a different RTMP version.
fn rtmp_wrong_version_response(_: &[u8]) -> Vec<u8> {
    let mut handshake = vec![0; 1 + 2 * 1536];
    handshake[0] = 6;
    handshake
}

/// Returns an SRT version 4 induction response to `request`.
fn srt_v4_response(request: &[u8]) -> Vec<u8> {
    let mut response = request.to_vec();
    response.resize(64, 0);
    response.copy_within(40..44, 12);
    response[16..20].copy_from_slice(&4u32.to_be_bytes());
    response
}

/// Returns error 401 in response to a STUN binding request (RFC 8489 §14.8).
fn stun_401_response(request: &[u8]) -> Vec<u8> {
    let mut response = request.to_vec();
    response.resize(20, 0);
    response[..4].copy_from_slice(&[0x01, 0x11, 0, 8]);
    response.extend([0, 9, 0, 4, 0, 0, 4, 1]);
    response
}

//! Faults, and the probes that see them.

use std::net::SocketAddr;
use std::time::Duration;

use steerdns::health::check::{
    CheckKind, HttpCheck, HttpMethod, HttpVersion, RtmpCheck, SrtCheck, SrtRejectPolicy,
};
use steerdns::health::http_resource::{FlvCheck, HlsCheck, HttpResource};

use super::farm::{Ports, Role};
use super::relay::Over;

/// The check's `max_age`.
const MAX_AGE: Duration = Duration::from_secs(4);
/// node-media-server caches a second of a stream, some fifty tags, and sends it without a publisher: the check requires more.
const TAGS: u32 = 80;

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// kill -9: the kernel refuses connections.
    Killed,
    /// kill -STOP: the kernel accepts connections, but nothing answers.
    Held,
    /// A firewall drops every packet.
    Dropped,
    /// A relay in front of the server accepts connections, but never answers.
    Hung,
    /// `Hung`, with a latency of 40 to 80 ms before.
    HungFar,
    /// A relay in front of the server gives wrong answers.
    Wrong,
    /// The publisher is stopped: the server goes on with what it has.
    PublisherHeld,
    /// Its publisher is gone.
    PublisherGone,
}

impl Fault {
    /// All faults, with the one that needs a cable third.
    pub(crate) const ALL: [Fault; 8] = [
        Fault::Killed,
        Fault::Held,
        Fault::Dropped,
        Fault::Hung,
        Fault::Wrong,
        Fault::PublisherHeld,
        Fault::PublisherGone,
        Fault::HungFar,
    ];

    /// What it is called in tables.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Fault::Killed => "killed with -9",
            Fault::Held => "held with -STOP",
            Fault::Dropped => "all packets dropped",
            Fault::Hung => "accepts and says nothing",
            Fault::HungFar => "says nothing, 40 to 80 ms away",
            Fault::Wrong => "answers an error",
            Fault::PublisherHeld => "publisher held with -STOP",
            Fault::PublisherGone => "publisher killed with -9",
        }
    }

    /// Whether it is a fault of relays.
    pub(crate) fn in_relays(self) -> bool {
        matches!(self, Fault::Hung | Fault::HungFar | Fault::Wrong)
    }

    /// Whether it is a fault of publishers.
    pub(crate) fn of_publishers(self) -> bool {
        matches!(self, Fault::PublisherHeld | Fault::PublisherGone)
    }
}

/// What is probed.
#[derive(Debug)]
pub(crate) struct Subject {
    /// What it is called in tables.
    pub(crate) word: &'static str,
    pub(crate) kind: CheckKind,
    pub(crate) at: SocketAddr,
    pub(crate) server: Role,
    /// Whether the probe judges a stream.
    pub(crate) of_stream: bool,
    pub(crate) over: Over,
    /// A wrong answer for this protocol.
    pub(crate) wrong: fn(&[u8]) -> Vec<u8>,
    /// The extra time that this kind of probe needs by design.
    pub(crate) rule: Duration,
}

/// All probed subjects.
pub(crate) fn subjects(at: &Ports) -> Vec<Subject> {
    let rtmp = |play: Option<&str>| {
        CheckKind::Rtmp(RtmpCheck {
            app: "live".into(),
            host: None,
            play: play.map(String::from),
            publish: None,
        })
    };
    let hls = HlsCheck { resource: resource("/hls/show.m3u8"), live: true, max_age: Some(MAX_AGE) };
    let flv = FlvCheck { resource: resource("/live/show.flv"), min_tags: TAGS };
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Pass, publish: None };
    let subject = |word, kind, at, server, of_stream, over, wrong: fn(&[u8]) -> Vec<u8>| {
        let rule = if word == "hls" { MAX_AGE } else { Duration::ZERO };
        Subject { word, kind, at, server, of_stream, over, wrong, rule }
    };
    vec![
        subject("http", CheckKind::Http(alive()), at.http, Role::Nginx, false, Over::Tcp, unavailable),
        subject("rtmp", rtmp(None), at.rtmp, Role::Nginx, false, Over::Tcp, other_version),
        subject("rtmp, play", rtmp(Some("show")), at.rtmp, Role::Nginx, true, Over::Tcp, other_version),
        subject("hls", CheckKind::Hls(hls), at.http, Role::Nginx, true, Over::Tcp, unavailable),
        subject("flv", CheckKind::Flv(flv), at.node_http, Role::Node, true, Over::Tcp, unavailable),
        subject("srt", CheckKind::Srt(srt), at.srt, Role::Srt, false, Over::Udp, old_srt),
        subject("stun", CheckKind::Stun, at.stun, Role::Turn, false, Over::Udp, unauthorized),
    ]
}

/// A request for a file that contains `alive`.
fn alive() -> HttpCheck {
    HttpCheck {
        version: HttpVersion::Http1,
        method: HttpMethod::Get,
        path: "/alive".into(),
        host: None,
        headers: Vec::new(),
        status: vec![(200, 299)],
        body: Some("alive".into()),
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    }
}

fn resource(path: &str) -> HttpResource {
    HttpResource { path: path.into(), host: None, headers: Vec::new(), tls: None }
}

/// An HTTP response with status 503.
fn unavailable(_: &[u8]) -> Vec<u8> {
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".to_vec()
}

/// S0, S1 and S2 of another RTMP version.
fn other_version(_: &[u8]) -> Vec<u8> {
    let mut handshake = vec![0; 1 + 2 * 1536];
    handshake[0] = 6;
    handshake
}

/// An induction response of SRT version 4.
fn old_srt(heard: &[u8]) -> Vec<u8> {
    let mut answer = heard.to_vec();
    answer.resize(64, 0);
    answer.copy_within(40..44, 12);
    answer[16..20].copy_from_slice(&4u32.to_be_bytes());
    answer
}

/// Error 401 to a STUN binding request (RFC 8489 §14.8).
fn unauthorized(heard: &[u8]) -> Vec<u8> {
    let mut answer = heard.to_vec();
    answer.resize(20, 0);
    answer[..4].copy_from_slice(&[0x01, 0x11, 0, 8]);
    answer.extend([0, 9, 0, 4, 0, 0, 4, 1]);
    answer
}

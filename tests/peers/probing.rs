//! Probes of real servers: NSD, nginx, ffmpeg, srt-live-transmit, coturn, and Debian's monitoring plugins.

mod icmp;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rcgen::generate_simple_self_signed;
use steerdns::dns::wire::name::Name;
use steerdns::health::check::{
    CheckKind, CheckTlsConfig, DnsCheck, DnsCheckTransport, ExecCheck, HttpCheck, RtmpCheck, SrtCheck,
    SrtRejectPolicy,
};
use steerdns::health::probe_details::ProbeDetail;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto::ring};

use crate::support::nginx;
use crate::support::peers::{Peer, Program as Server, ZoneText};
use crate::support::ports::free_port;
use crate::support::probing::{LONG, SHORT, learned, probe};
use crate::support::programs::{Program, found};
use crate::support::web::http;

const ZONE: &str = "$TTL 60\n@ SOA ns1 host 1 3600 600 86400 60\n NS ns1\nns1 A 192.0.2.1\nwww A 192.0.2.1\n\
                    www A 192.0.2.2\nalias CNAME www\n";

const FFMPEG: &str = "/usr/bin/ffmpeg";
const SRT: &str = "/usr/bin/srt-live-transmit";
const TURNSERVER: &str = "/usr/bin/turnserver";

fn dns(name: &str) -> DnsCheck {
    let name = Name::parse(name, Some(&Name::root())).unwrap();
    DnsCheck {
        name,
        rtype: 1,
        transport: DnsCheckTransport::Udp,
        rcode: 0,
        min_answers: 1,
        authoritative: true,
    }
}

#[tokio::test]
async fn nsd_is_understood_in_all_its_answers() {
    let zone = ZoneText { origin: "example.com.".into(), text: ZONE.into() };
    let Some(nsd) = Peer::start(Server::Nsd, &[zone]) else { return };
    for over in [DnsCheckTransport::Udp, DnsCheckTransport::Tcp] {
        let cases = [
            (dns("www.example.com"), "succeeded"),
            (DnsCheck { min_answers: 2, ..dns("www.example.com") }, "succeeded"),
            (DnsCheck { min_answers: 3, ..dns("www.example.com") }, "answer: 2 of 3 records"),
            (dns("alias.example.com"), "succeeded"),
            (dns("nope.example.com"), "answer: NXDOMAIN, not NOERROR"),
            (DnsCheck { rcode: 3, min_answers: 0, ..dns("nope.example.com") }, "succeeded"),
            (DnsCheck { rtype: 28, ..dns("www.example.com") }, "answer: 0 of 1 records"),
            (dns("www.example.org"), "answer: REFUSED, not NOERROR"),
        ];
        for (how, told) in cases {
            assert_eq!(
                probe(CheckKind::Dns(DnsCheck { transport: over, ..how }), nsd.address, LONG).await,
                told,
                "{over:?}"
            );
        }
    }
    let at = nsd.address;
    drop(nsd);
    assert_eq!(probe(CheckKind::Dns(dns("www.example.com")), at, LONG).await, "connect: refused");
}

#[tokio::test]
async fn nginx_is_understood_in_all_its_answers() {
    let Some(nginx) = nginx::start().await else { return };
    let verifying = |verify| {
        let roots = Some(nginx.roots.clone());
        CheckTlsConfig { sni: None, verify, roots, expires_within: Duration::ZERO }
    };
    let at = |path: &str, status| HttpCheck { path: path.into(), status: vec![status], ..http() };
    let body = |text: &str| HttpCheck { body: Some(text.into()), ..http() };
    let app = |app: &str| {
        CheckKind::Rtmp(RtmpCheck {
            app: app.into(),
            host: Some("ingest.example.com".into()),
            play: None,
            publish: None,
        })
    };
    let cases = [
        (CheckKind::Tcp, nginx.http, "succeeded"),
        (CheckKind::Http(body("alive")), nginx.http, "succeeded"),
        (CheckKind::Http(body("dead")), nginx.http, "body: does not contain `dead`"),
        (CheckKind::Http(at("/broken", (200, 299))), nginx.http, "status: 503 for `/broken`, not 200-299"),
        (CheckKind::Http(at("/broken", (503, 503))), nginx.http, "succeeded"),
        (CheckKind::Https(body("alive"), verifying(true)), nginx.https, "succeeded"),
        (CheckKind::Https(http(), verifying(false)), nginx.https, "succeeded"),
        (CheckKind::Http(http()), nginx.https, "status: 400 for `/`, not 200-299"),
        (app("live"), nginx.rtmp, "succeeded"),
        (app("nope"), nginx.rtmp, "application: closed after `connect`: is there such an application?"),
    ];
    for (kind, to, told) in cases {
        assert_eq!(probe(kind, to, LONG).await, told);
    }
}

fn playing(stream: &str) -> RtmpCheck {
    RtmpCheck { app: "live".into(), host: None, play: Some(stream.into()), publish: None }
}

/// A TLS proxy in front of a plain server, and its root as PEM.
pub(crate) async fn encrypted(behind: SocketAddr) -> (SocketAddr, Arc<[u8]>) {
    let certificate = generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let mut behind = TcpStream::connect(behind).await.unwrap();
                let _ = copy_bidirectional(&mut stream, &mut behind).await;
            });
        }
    });
    (at, certificate.cert.pem().into_bytes().into())
}

#[tokio::test]
async fn nginx_starts_to_play_what_nobody_publishes_and_we_are_not_deceived() {
    let Some(nginx) = nginx::start().await else { return };
    let told = probe(CheckKind::Rtmp(playing("show")), nginx.rtmp, SHORT).await;
    assert_eq!(told, "media: no answer within 400 ms");
}

#[tokio::test]
async fn nginx_plays_what_ffmpeg_publishes_over_rtmp_and_rtmps_until_it_stops() {
    if !found(&[FFMPEG]) {
        return;
    }
    let Some(nginx) = nginx::start().await else { return };
    let (tls_at, roots) = encrypted(nginx.rtmp).await;
    let tls = CheckTlsConfig {
        sni: None,
        verify: true,
        roots: Some(roots),
        expires_within: std::time::Duration::ZERO,
    };
    let url = format!("rtmp://{}/live/show", nginx.rtmp);
    let (pictures, sound) = ("testsrc2=size=128x72:rate=10", "sine");
    let words = [
        &["-nostdin", "-v", "quiet", "-re", "-f", "lavfi", "-i", pictures, "-f", "lavfi", "-i", sound][..],
        &["-c:v", "flv1", "-g", "5", "-c:a", "aac", "-f", "flv", &url],
    ]
    .concat();
    let mut publisher = Program::start(FFMPEG, &words);
    let begun = Instant::now();
    let plain = || probe(CheckKind::Rtmp(playing("show")), nginx.rtmp, LONG);
    while plain().await != "succeeded" {
        assert!(!publisher.ended() && begun.elapsed() < 2 * LONG, "it is not played");
    }
    assert_eq!(probe(CheckKind::Rtmps(playing("show"), tls.clone()), tls_at, LONG).await, "succeeded");
    let other = probe(CheckKind::Rtmps(playing("other"), tls.clone()), tls_at, SHORT).await;
    assert_eq!(other, "media: no answer within 400 ms");
    let stranger = CheckTlsConfig { roots: None, ..tls };
    let told = probe(CheckKind::Rtmps(playing("show"), stranger), tls_at, LONG).await;
    assert!(told.starts_with("tls: invalid peer certificate"), "{told}");

    drop(publisher);
    let gone = Instant::now();
    while probe(CheckKind::Rtmp(playing("show")), nginx.rtmp, SHORT).await == "succeeded" {
        assert!(gone.elapsed() < LONG, "it is played, and nobody publishes");
    }
}

fn srt(streamid: Option<&str>, rejected: SrtRejectPolicy) -> CheckKind {
    CheckKind::Srt(SrtCheck { streamid: streamid.map(Into::into), on_reject: rejected, publish: None })
}

/// Starts srt-live-transmit as a listener with these options; `None` if it is not installed.
async fn listener(options: &str) -> Option<(Program, SocketAddr)> {
    if !found(&[SRT]) {
        return None;
    }
    for _ in 0..5 {
        let at = free_port();
        let url = format!("srt://{at}?mode=listener{options}");
        let mut server = Program::start(SRT, &[&url, "file://con"]);
        let begun = Instant::now();
        while !server.ended() && begun.elapsed() < LONG {
            if probe(srt(None, SrtRejectPolicy::Pass), at, SHORT).await == "succeeded" {
                return Some((server, at));
            }
        }
    }
    panic!("srt-live-transmit does not listen");
}

#[tokio::test]
async fn srt_live_transmit_takes_us_and_is_left_in_good_order() {
    let Some((_server, at)) = listener("").await else { return };
    assert_eq!(probe(srt(Some("live/a"), SrtRejectPolicy::Fail), at, LONG).await, "succeeded");
    // It accepts one caller at a time, and would keep the probe's connection for five seconds without a shutdown.
    let begun = Instant::now();
    while probe(srt(Some("live/a"), SrtRejectPolicy::Fail), at, SHORT).await != "succeeded" {
        assert!(begun.elapsed().as_secs() < 4, "it was not told that we go");
    }
}

#[tokio::test]
async fn srt_live_transmit_with_a_passphrase_rejects_us_and_so_lives() {
    let Some((_server, at)) = listener("&passphrase=0123456789").await else { return };
    assert_eq!(probe(srt(Some("live/a"), SrtRejectPolicy::Pass), at, LONG).await, "succeeded");
    let told = probe(srt(Some("live/a"), SrtRejectPolicy::Fail), at, LONG).await;
    assert_eq!(told, "stream: rejected: 1011 (a passphrase on one side alone)");
}

#[tokio::test]
async fn srt_live_transmit_that_has_gone_is_refused() {
    let Some((server, at)) = listener("").await else { return };
    drop(server);
    assert_eq!(probe(srt(None, SrtRejectPolicy::Pass), at, LONG).await, "connect: refused");
}

#[tokio::test]
async fn coturn_tells_us_our_address_until_it_goes() {
    if !found(&[TURNSERVER]) {
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let at = free_port();
    let file = |name: &str| scratch.path().join(name).display().to_string();
    let words = [
        format!("--listening-port={}", at.port()),
        "--listening-ip=127.0.0.1".into(),
        format!("--pidfile={}", file("pid")),
        format!("--userdb={}", file("db")),
    ];
    let more =
        ["-n", "--stun-only", "--no-cli", "--no-tls", "--no-dtls", "--log-file=stdout"].map(String::from);
    let mut server = Program::start(TURNSERVER, &[&words[..], &more].concat());
    let begun = Instant::now();
    while probe(CheckKind::Stun, at, SHORT).await != "succeeded" {
        assert!(!server.ended() && begun.elapsed() < LONG, "coturn does not answer");
    }
    drop(server);
    assert_eq!(probe(CheckKind::Stun, at, LONG).await, "connect: refused");
}

fn exec(words: &[&str]) -> CheckKind {
    CheckKind::Exec(ExecCheck {
        command: words.iter().map(|word| (*word).to_owned()).collect(),
        load_label: "load".into(),
        unknown_is_failure: false,
    })
}

#[tokio::test]
async fn check_tcp_of_the_monitoring_plugins_is_understood() {
    const PLUGIN: &str = "/usr/lib/nagios/plugins/check_tcp";
    if !found(&[PLUGIN]) {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = listener.local_addr().unwrap();
    let check = |more: &[&str]| exec(&[&[PLUGIN, "-H", "${TARGET}", "-p", "${PORT}"], more].concat());
    let (told, notes) = learned(check(&[]), open, LONG).await;
    assert_eq!((told.as_str(), &notes[..]), ("succeeded", &[ProbeDetail::Warning(None)][..]));
    // Its performance data has the time with a maximum, which `load = "time"` reads.
    let timed = CheckKind::Exec(ExecCheck {
        command: [PLUGIN, "-H", "${TARGET}", "-p", "${PORT}"].map(String::from).into(),
        load_label: "time".into(),
        unknown_is_failure: false,
    });
    let (_, notes) = learned(timed, open, LONG).await;
    assert!(matches!(notes[..], [_, ProbeDetail::Load { used }] if (0.0..0.5).contains(&used)), "{notes:?}");
    let (told, notes) = learned(check(&["-w", "0.0000001"]), open, LONG).await;
    assert_eq!(told, "succeeded");
    assert!(
        matches!(&notes[..], [ProbeDetail::Warning(Some(words))] if words.starts_with("TCP WARNING")),
        "{notes:?}"
    );
    drop(listener);
    let (told, _) = learned(check(&[]), open, LONG).await;
    assert!(told.starts_with("command: ") && told.contains("refused"), "{told}");
    assert_eq!(learned(check(&["--nonsense"]), open, LONG).await.0.get(..6), Some("Local("));
    // A port without a handshake: the plugin's timeout exceeds the probe's.
    let (told, _) = learned(check(&["-s", "x", "-e", "y", "-t", "30"]), stuck(), SHORT).await;
    assert_eq!(told, "command: no answer within 400 ms");
}

/// A port that accepts connections but never answers.
fn stuck() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap();
    std::mem::forget(listener);
    at
}

//! Tests probes against real servers: NSD, nginx, ffmpeg, srt-live-transmit, coturn, and Debian's monitoring
//! plugins.

mod icmp;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rcgen::generate_simple_self_signed;
use steerdns_core::base::tls_client::crypto_provider;
use steerdns_core::health::check::{
    CheckKind, CheckTlsConfig, DnsCheck, DnsCheckTransport, ExecCheck, HttpCheck, RtmpCheck, SrtRejectPolicy,
};
use steerdns_core::health::probe_details::ProbeDetail;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::support::nginx;
use crate::support::peers::{PeerKind, PeerServer, ZoneText};
use crate::support::ports::free_port;
use crate::support::probing::{
    LONG_TIMEOUT, SHORT_TIMEOUT, dns_check, exec_check, probe_once, probe_with_details, rtmp_play_check,
    srt_check,
};
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::web::default_http_check;

const MEDIA_TIMEOUT: &str =
    "media: no response within 400 ms; the stream has stopped, or its keyframes are over 10 s apart";

const ZONE: &str = "$TTL 60\n@ SOA ns1 host 1 3600 600 86400 60\n NS ns1\nns1 A 192.0.2.1\nwww A 192.0.2.1\n\
                    www A 192.0.2.2\nalias CNAME www\n";

const FFMPEG: &str = "/usr/bin/ffmpeg";
const SRT_LIVE_TRANSMIT: &str = "/usr/bin/srt-live-transmit";
const TURNSERVER: &str = "/usr/bin/turnserver";

#[tokio::test]
async fn dns_probe_classifies_all_nsd_responses() {
    let zone = ZoneText { origin: "example.com.".into(), text: ZONE.into() };
    let Some(nsd) = PeerServer::start(PeerKind::Nsd, &[zone]) else { return };
    for over in [DnsCheckTransport::Udp, DnsCheckTransport::Tcp] {
        let cases = [
            (dns_check("www.example.com"), "succeeded"),
            (DnsCheck { min_answers: 2, ..dns_check("www.example.com") }, "succeeded"),
            (
                DnsCheck { min_answers: 3, ..dns_check("www.example.com") },
                "answer: too few records (expected at least 3, got 2)",
            ),
            (dns_check("alias.example.com"), "succeeded"),
            (dns_check("nope.example.com"), "answer: expected NOERROR, got NXDOMAIN"),
            (DnsCheck { rcode: 3, min_answers: 0, ..dns_check("nope.example.com") }, "succeeded"),
            (
                DnsCheck { rtype: 28, ..dns_check("www.example.com") },
                "answer: too few records (expected at least 1, got 0)",
            ),
            (dns_check("www.example.org"), "answer: expected NOERROR, got REFUSED"),
        ];
        for (check, expected) in cases {
            assert_eq!(
                probe_once(CheckKind::Dns(DnsCheck { transport: over, ..check }), nsd.address, LONG_TIMEOUT)
                    .await,
                expected,
                "{over:?}"
            );
        }
    }
    let addr = nsd.address;
    drop(nsd);
    assert_eq!(
        probe_once(CheckKind::Dns(dns_check("www.example.com")), addr, LONG_TIMEOUT).await,
        "connect: refused"
    );
}

#[tokio::test]
async fn probes_classify_all_nginx_responses() {
    let Some(nginx) = nginx::start_nginx().await else { return };
    let tls = |verify| {
        let roots = Some(nginx.root_pem.clone());
        CheckTlsConfig { sni: None, verify, roots, expires_within: Some(Duration::ZERO) }
    };
    let get =
        |path: &str, status| HttpCheck { path: path.into(), status: vec![status], ..default_http_check() };
    let body = |text: &str| HttpCheck { body: Some(text.into()), ..default_http_check() };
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
        (
            CheckKind::Http(get("/broken", (200, 299))),
            nginx.http,
            "status: 503 for `/broken` (expected 200-299)",
        ),
        (CheckKind::Http(get("/broken", (503, 503))), nginx.http, "succeeded"),
        (CheckKind::Https(body("alive"), tls(true)), nginx.https, "succeeded"),
        (CheckKind::Https(default_http_check(), tls(false)), nginx.https, "succeeded"),
        (CheckKind::Http(default_http_check()), nginx.https, "status: 400 for `/` (expected 200-299)"),
        (app("live"), nginx.rtmp, "succeeded"),
        (
            app("nope"),
            nginx.rtmp,
            "application: connection closed after `connect`; check that the application exists",
        ),
    ];
    for (kind, addr, expected) in cases {
        assert_eq!(probe_once(kind, addr, LONG_TIMEOUT).await, expected);
    }
}

/// Starts a TLS proxy in front of the plaintext server `upstream`. Returns its address and its root
/// certificate in PEM format.
pub(crate) async fn start_tls_proxy(upstream: SocketAddr) -> (SocketAddr, Arc<[u8]>) {
    let certificate = generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let mut upstream = TcpStream::connect(upstream).await.unwrap();
                let _ = copy_bidirectional(&mut stream, &mut upstream).await;
            });
        }
    });
    (addr, certificate.cert.pem().into_bytes().into())
}

#[tokio::test]
async fn rtmp_probe_fails_when_nginx_plays_an_unpublished_stream() {
    let Some(nginx) = nginx::start_nginx().await else { return };
    let result = probe_once(CheckKind::Rtmp(rtmp_play_check("show")), nginx.rtmp, SHORT_TIMEOUT).await;
    assert_eq!(result, MEDIA_TIMEOUT);
}

#[tokio::test]
async fn nginx_plays_what_ffmpeg_publishes_over_rtmp_and_rtmps_until_it_stops() {
    if !are_installed(&[FFMPEG]) {
        return;
    }
    let Some(nginx) = nginx::start_nginx().await else { return };
    let (tls_addr, roots) = start_tls_proxy(nginx.rtmp).await;
    let tls = CheckTlsConfig {
        sni: None,
        verify: true,
        roots: Some(roots),
        expires_within: Some(std::time::Duration::ZERO),
    };
    let url = format!("rtmp://{}/live/show", nginx.rtmp);
    let (video, audio) = ("testsrc2=size=128x72:rate=10", "sine");
    let args = [
        &["-nostdin", "-v", "quiet", "-re", "-f", "lavfi", "-i", video, "-f", "lavfi", "-i", audio][..],
        &["-c:v", "flv1", "-g", "5", "-c:a", "aac", "-f", "flv", &url],
    ]
    .concat();
    let mut publisher = ChildProcess::start(FFMPEG, &args);
    let start = Instant::now();
    let plain = || probe_once(CheckKind::Rtmp(rtmp_play_check("show")), nginx.rtmp, LONG_TIMEOUT);
    while plain().await != "succeeded" {
        assert!(
            !publisher.has_exited() && start.elapsed() < 2 * LONG_TIMEOUT,
            "the published stream cannot be played"
        );
    }
    assert_eq!(
        probe_once(CheckKind::Rtmps(rtmp_play_check("show"), tls.clone()), tls_addr, LONG_TIMEOUT).await,
        "succeeded"
    );
    let other =
        probe_once(CheckKind::Rtmps(rtmp_play_check("other"), tls.clone()), tls_addr, SHORT_TIMEOUT).await;
    assert_eq!(other, MEDIA_TIMEOUT);
    let untrusted = CheckTlsConfig { roots: None, ..tls };
    let result =
        probe_once(CheckKind::Rtmps(rtmp_play_check("show"), untrusted), tls_addr, LONG_TIMEOUT).await;
    assert!(result.starts_with("tls: invalid peer certificate"), "{result}");

    drop(publisher);
    let stopped_at = Instant::now();
    while probe_once(CheckKind::Rtmp(rtmp_play_check("show")), nginx.rtmp, SHORT_TIMEOUT).await == "succeeded"
    {
        assert!(stopped_at.elapsed() < LONG_TIMEOUT, "the stream still plays without a publisher");
    }
}

/// Starts srt-live-transmit as a listener with the URL parameters in `options`. Returns `None` if it is not
/// installed.
async fn start_srt_listener(options: &str) -> Option<(ChildProcess, SocketAddr)> {
    if !are_installed(&[SRT_LIVE_TRANSMIT]) {
        return None;
    }
    for _ in 0..5 {
        let addr = free_port();
        let url = format!("srt://{addr}?mode=listener{options}");
        let mut server = ChildProcess::start(SRT_LIVE_TRANSMIT, &[url.as_str(), "file://con"]);
        let start = Instant::now();
        while !server.has_exited() && start.elapsed() < LONG_TIMEOUT {
            if probe_once(srt_check(None, SrtRejectPolicy::Pass), addr, SHORT_TIMEOUT).await == "succeeded" {
                return Some((server, addr));
            }
        }
    }
    panic!("srt-live-transmit does not listen");
}

#[tokio::test]
async fn srt_probe_connects_to_srt_live_transmit_and_shuts_down_cleanly() {
    let Some((_server, addr)) = start_srt_listener("").await else { return };
    assert_eq!(
        probe_once(srt_check(Some("live/a"), SrtRejectPolicy::Fail), addr, LONG_TIMEOUT).await,
        "succeeded"
    );
    // It accepts one caller at a time, and would keep the probe's connection for five seconds without a
    // shutdown.
    let start = Instant::now();
    while probe_once(srt_check(Some("live/a"), SrtRejectPolicy::Fail), addr, SHORT_TIMEOUT).await
        != "succeeded"
    {
        assert!(start.elapsed().as_secs() < 4, "the previous probe did not shut down its connection");
    }
}

#[tokio::test]
async fn srt_rejection_for_a_missing_passphrase_can_count_as_success() {
    let Some((_server, addr)) = start_srt_listener("&passphrase=0123456789").await else { return };
    assert_eq!(
        probe_once(srt_check(Some("live/a"), SrtRejectPolicy::Pass), addr, LONG_TIMEOUT).await,
        "succeeded"
    );
    let result = probe_once(srt_check(Some("live/a"), SrtRejectPolicy::Fail), addr, LONG_TIMEOUT).await;
    assert_eq!(result, "stream: rejected with code 1011 (passphrase set on only one side)");
}

#[tokio::test]
async fn srt_probe_is_refused_after_the_listener_exits() {
    let Some((server, addr)) = start_srt_listener("").await else { return };
    drop(server);
    assert_eq!(
        probe_once(srt_check(None, SrtRejectPolicy::Pass), addr, LONG_TIMEOUT).await,
        "connect: refused"
    );
}

#[tokio::test]
async fn stun_probe_succeeds_until_coturn_exits() {
    if !are_installed(&[TURNSERVER]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let addr = free_port();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let args = [
        format!("--listening-port={}", addr.port()),
        "--listening-ip=127.0.0.1".into(),
        format!("--pidfile={}", file("pid")),
        format!("--userdb={}", file("db")),
    ];
    let extra_args =
        ["-n", "--stun-only", "--no-cli", "--no-tls", "--no-dtls", "--log-file=stdout"].map(String::from);
    let mut server = ChildProcess::start(TURNSERVER, &[&args[..], &extra_args].concat());
    let start = Instant::now();
    while probe_once(CheckKind::Stun, addr, SHORT_TIMEOUT).await != "succeeded" {
        assert!(!server.has_exited() && start.elapsed() < LONG_TIMEOUT, "coturn does not answer");
    }
    drop(server);
    assert_eq!(probe_once(CheckKind::Stun, addr, LONG_TIMEOUT).await, "connect: refused");
}

#[tokio::test]
async fn exec_probe_parses_output_of_the_check_tcp_plugin() {
    const PLUGIN: &str = "/usr/lib/nagios/plugins/check_tcp";
    if !are_installed(&[PLUGIN]) {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = listener.local_addr().unwrap();
    let check = |extra_args: &[&str]| {
        exec_check(&[&[PLUGIN, "-H", "${TARGET}", "-p", "${PORT}"], extra_args].concat())
    };
    let (result, details) = probe_with_details(check(&[]), open, LONG_TIMEOUT).await;
    assert_eq!((result.as_str(), &details[..]), ("succeeded", &[ProbeDetail::Warning(None)][..]));
    // The plugin's performance data has the time and a maximum, which `load = "time"` reads.
    let timed = CheckKind::Exec(ExecCheck {
        command: [PLUGIN, "-H", "${TARGET}", "-p", "${PORT}"].map(String::from).into(),
        load_label: "time".into(),
        has_load_key: false,
        unknown_is_failure: false,
        expected_statuses: Vec::new(),
    });
    let (_, details) = probe_with_details(timed, open, LONG_TIMEOUT).await;
    assert!(
        matches!(details[..], [_, ProbeDetail::Load { used }] if (0.0..0.5).contains(&used)),
        "{details:?}"
    );
    let (result, details) = probe_with_details(check(&["-w", "0.0000001"]), open, LONG_TIMEOUT).await;
    assert_eq!(result, "succeeded");
    assert!(
        matches!(&details[..], [ProbeDetail::Warning(Some(message))] if message.starts_with("TCP WARNING")),
        "{details:?}"
    );
    drop(listener);
    let (result, _) = probe_with_details(check(&[]), open, LONG_TIMEOUT).await;
    assert!(result.starts_with("command: ") && result.contains("refused"), "{result}");
    assert_eq!(
        probe_with_details(check(&["--nonsense"]), open, LONG_TIMEOUT).await.0.get(..6),
        Some("Local(")
    );
    // A port that never responds: the plugin's timeout exceeds the probe's.
    let (result, _) =
        probe_with_details(check(&["-s", "x", "-e", "y", "-t", "30"]), open_silent_port(), SHORT_TIMEOUT)
            .await;
    assert_eq!(result, "command: no response within 400 ms");
}

/// Opens a port that accepts connections but never responds, and returns its address.
fn open_silent_port() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    std::mem::forget(listener);
    addr
}

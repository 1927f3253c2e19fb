//! Tests TCP, HTTP, HTTPS and RTMP probes and the probe scheduler, against faulty mock servers and nginx.

use crate::support::nginx;
use crate::support::ports::{free_port, shut_down_listener};
use crate::support::probing::{EXPIRING_TIMEOUT, LONG_TIMEOUT, TIMEOUT_SLACK, timeout_for_result};
use crate::support::server_process::TEST_TIMEOUT;
use crate::support::stall_detector::Deadline;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::web::spawn_tcp_server;
use rcgen::{CertificateParams, CertifiedKey, KeyPair, date_time_ymd, generate_simple_self_signed};
use steerdns_core::base::tls_client::crypto_provider;
use steerdns_core::health::check::{
    CheckKind, CheckTlsConfig, HealthCheck, HttpCheck, HttpMethod, HttpVersion, RtmpCheck,
};
use steerdns_core::health::detection_bound::DetectionBound;
use steerdns_core::health::load_source::{LoadMetric, LoadSource};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::ProbeList;
use steerdns_core::health::state_table::HealthTable;
use steerdns_core::health::target::{ProbeSpec, ProbeTarget, TargetId, TargetKey};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};
use steerdns_core::topology::cluster::{CheckId, ClusterId};
use steerdns_io::probe::check_state::SharedCheckState;
use steerdns_io::probe::runner::{self, ProberMessage};
use steerdns_io::probe::{TargetProbeState, run_probe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// The `timeout` of the health checks.
const CHECK_TIMEOUT: Duration = Duration::from_millis(400);

fn probe_spec(kind: CheckKind, addr: SocketAddr) -> ProbeSpec {
    let key = TargetKey { cluster: "sin".into(), node: "n".into(), address: addr.ip(), check: "c".into() };
    ProbeSpec {
        key,
        probe_addr: addr,
        check: Arc::new(health_check(kind, addr.port())),
        named_host: None,
        site: None,
        full_load: None,
    }
}

/// Returns a health check with the defaults of clusters.toml and a short timeout.
fn health_check(kind: CheckKind, port: u16) -> HealthCheck {
    HealthCheck { timeout: CHECK_TIMEOUT, ..HealthCheck::new("c", kind, port) }
}

fn default_http() -> HttpCheck {
    let (path, status) = ("/".into(), vec![(200, 299)]);
    let (headers, expect_headers) = (Vec::new(), Vec::new());
    let version = HttpVersion::Http1;
    HttpCheck {
        version,
        method: HttpMethod::Get,
        path,
        host: None,
        headers,
        status,
        body: None,
        expect_headers,
        json: Vec::new(),
        load: None,
    }
}

fn tls_config(sni: Option<&str>, verify: bool, roots: Option<Arc<[u8]>>) -> CheckTlsConfig {
    CheckTlsConfig { sni: sni.map(Into::into), verify, roots, expires_within: Some(Duration::ZERO) }
}

fn unverified_tls() -> CheckTlsConfig {
    tls_config(None, false, None)
}

fn rtmp_kind() -> CheckKind {
    CheckKind::Rtmp(RtmpCheck { app: "live".into(), host: None, play: None, publish: None })
}

async fn probe_to_result(kind: CheckKind, addr: SocketAddr) -> ProbeResult {
    probe_to_result_within(kind, addr, LONG_TIMEOUT).await
}

/// Runs one probe. Panics if the probe overruns `timeout`.
async fn probe_to_result_within(kind: CheckKind, addr: SocketAddr, timeout: Duration) -> ProbeResult {
    let spec = probe_spec(kind, addr);
    let prepared = SharedCheckState::new(&spec.check);
    let started = Instant::now();
    let (result, _) = run_probe(&spec, &prepared, &TargetProbeState::default(), timeout).await;
    assert!(started.elapsed() < timeout + TIMEOUT_SLACK, "outlived its deadline");
    if let ProbeResult::Succeeded(elapsed) = result {
        assert!(elapsed <= started.elapsed());
    }
    result
}

/// Runs one probe, and returns `succeeded` or a description of the failure.
async fn probe_to_text(kind: CheckKind, addr: SocketAddr) -> String {
    probe_to_text_within(kind, addr, LONG_TIMEOUT).await
}

async fn probe_to_text_within(kind: CheckKind, addr: SocketAddr, timeout: Duration) -> String {
    match probe_to_result_within(kind, addr, timeout).await {
        ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => "succeeded".into(),
        ProbeResult::Failed(cause) => cause.to_string(),
        other => format!("{other:?}"),
    }
}

/// Starts a server that sends `bytes` and closes its half of the connection.
async fn spawn_replying_server(bytes: impl Into<Vec<u8>>) -> SocketAddr {
    let bytes = bytes.into();
    spawn_tcp_server(move |mut stream| {
        let bytes = bytes.clone();
        async move {
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown().await;
            discard_input(stream).await;
        }
    })
    .await
}

/// Starts a server that sends `head`, then repeats `rest` as fast as the client reads.
async fn spawn_flooding_server(head: impl Into<Vec<u8>>, rest: impl Into<Vec<u8>>) -> SocketAddr {
    let (head, rest) = (head.into(), rest.into());
    spawn_tcp_server(move |mut stream| {
        let (head, rest) = (head.clone(), rest.clone());
        async move {
            let _ = stream.write_all(&head).await;
            while stream.write_all(&rest).await.is_ok() {}
        }
    })
    .await
}

/// Starts a server that sends one byte every 20 ms.
async fn spawn_slow_server(bytes: impl Into<Vec<u8>>) -> SocketAddr {
    let bytes = bytes.into();
    spawn_tcp_server(move |mut stream| {
        let bytes = bytes.clone();
        async move {
            for byte in bytes {
                if stream.write_all(&[byte]).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    })
    .await
}

async fn discard_input(mut stream: TcpStream) {
    let mut bytes = [0; 4096];
    while matches!(stream.read(&mut bytes).await, Ok(1..)) {}
}

/// Starts a server that reads everything and sends nothing.
async fn spawn_silent_server() -> SocketAddr {
    spawn_tcp_server(discard_input).await
}

/// Returns an address without a listener. A leaked socket reserves it until the tests end.
async fn closed_addr() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = socket.local_addr().unwrap();
    std::mem::forget(socket);
    addr
}

#[tokio::test]
async fn tcp_probe_needs_only_an_open_port() {
    assert_eq!(probe_to_text(CheckKind::Tcp, spawn_silent_server().await).await, "succeeded");
}

#[tokio::test]
async fn every_probe_kind_reports_a_closed_port_as_refused() {
    let tls = unverified_tls();
    for kind in
        [CheckKind::Tcp, CheckKind::Http(default_http()), CheckKind::Https(default_http(), tls), rtmp_kind()]
    {
        let result = probe_to_result(kind, closed_addr().await).await;
        assert_eq!(result, ProbeResult::Failed(FailureCause::refused("connect")));
    }
}

#[tokio::test]
async fn silent_server_fails_at_the_deadline_and_the_layer_is_reported() {
    let tls = unverified_tls();
    let addr = spawn_silent_server().await;
    for (kind, layer) in [
        (CheckKind::Http(default_http()), "request"),
        (CheckKind::Https(default_http(), tls), "tls"),
        (rtmp_kind(), "handshake"),
    ] {
        let message = probe_to_text_within(kind, addr, EXPIRING_TIMEOUT).await;
        assert_eq!(message, format!("{layer}: no response within 2000 ms"));
    }
}

/// A server that is slow under load is not down.
#[tokio::test]
async fn connected_probe_may_outlast_the_connect_deadline() {
    /// Long enough that a brief machine stall does not exceed it.
    const CONNECT_DEADLINE: Duration = Duration::from_secs(4);
    let slow = spawn_tcp_server(|mut stream| async move {
        tokio::time::sleep(CONNECT_DEADLINE * 2).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        discard_input(stream).await;
    });
    let (spec, kind) = (probe_spec(CheckKind::Tcp, slow.await), CheckKind::Http(default_http()));
    let spec = ProbeSpec {
        check: Arc::new(HealthCheck {
            timeout: 4 * CONNECT_DEADLINE,
            ..health_check(kind, spec.probe_addr.port())
        }),
        ..spec
    };
    let (result, _) =
        run_probe(&spec, &SharedCheckState::new(&spec.check), &TargetProbeState::default(), CONNECT_DEADLINE)
            .await;
    assert!(matches!(result, ProbeResult::Succeeded(elapsed) if elapsed > CONNECT_DEADLINE), "{result:?}");
}

#[tokio::test]
async fn http_status_headers_and_body_are_compared() {
    let addr =
        spawn_replying_server("HTTP/1.1 206 Partial\r\nX-Role: edge, live\r\nContent-Length: 5\r\n\r\nalive")
            .await;
    let expect = |name: &str, value: &str| HttpCheck {
        expect_headers: vec![(name.into(), value.into())],
        ..default_http()
    };
    let cases = [
        (default_http(), "succeeded"),
        (
            HttpCheck { status: vec![(200, 200), (301, 302)], ..default_http() },
            "status: 206 for `/` (expected 200, 301-302)",
        ),
        (HttpCheck { body: Some("liv".into()), ..default_http() }, "succeeded"),
        (HttpCheck { body: Some("dead".into()), ..default_http() }, "body: does not contain `dead`"),
        (HttpCheck { method: HttpMethod::Head, ..default_http() }, "succeeded"),
        (expect("x-role", "live"), "succeeded"),
        (expect("x-role", ""), "succeeded"),
        (expect("x-role", "ingest"), "header: `x-role` does not contain `ingest`"),
        (expect("x-load", ""), "header: missing `x-load`"),
    ];
    for (config, expected) in cases {
        assert_eq!(probe_to_text(CheckKind::Http(config), addr).await, expected);
    }
}

#[tokio::test]
async fn http_probe_requests_the_configured_path_and_host() {
    let (request_tx, mut request_rx) = mpsc::channel(1);
    let addr = spawn_tcp_server(move |mut stream| {
        let request_tx = request_tx.clone();
        async move {
            let mut bytes = vec![0; 4096];
            let n = stream.read(&mut bytes).await.unwrap();
            request_tx.send(String::from_utf8_lossy(&bytes[..n]).into_owned()).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        }
    })
    .await;
    let headers = vec![("X-Token".into(), "t".into())];
    let config = HttpCheck {
        path: "/live?a=b".into(),
        host: Some("play.example.com".into()),
        headers,
        ..default_http()
    };
    assert_eq!(probe_to_text(CheckKind::Http(config), addr).await, "succeeded");
    let request = request_rx.recv().await.unwrap().to_lowercase();
    for line in ["get /live?a=b http/1.1", "host: play.example.com", "x-token: t", "connection: close"] {
        assert!(request.lines().any(|sent| sent == line), "{line} is not in {request}");
    }
    assert_eq!(probe_to_text(CheckKind::Http(default_http()), addr).await, "succeeded");
    assert!(request_rx.recv().await.unwrap().contains(&format!("host: {addr}\r\n")));
}

#[tokio::test]
async fn probes_with_and_without_hyper_agree() {
    let padding = |count: usize, len: usize| format!("x: {}\r\n", "p".repeat(len)).repeat(count);
    let with_headers = |headers: &str| format!("HTTP/1.1 200 OK\r\n{headers}\r\n");
    let mut responses: Vec<(String, bool)> = [
        ("HTTP/1.0 200 OK\r\n\r\n", true),
        ("HTTP/1.1 200\r\n\r\n", true),
        ("HTTP/1.1 200 OK\nx: y\n\n", true),
        ("HTTP/1.1 204 Empty\r\ncontent-length: x\r\n\r\n", true),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nx: y\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", true),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n\r\n", false),
        ("HTTP/1.1 100 Continue\r\n\r\n", false),
        ("HTTP/1.1 101 Switching\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", false),
        ("HTTP/1.1 099 Low\r\n\r\n", false),
        ("HTTP/1.1 2000 OK\r\n\r\n", false),
        ("HTTP/2.0 200 OK\r\n\r\n", false),
        ("HTTP/1.0 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", false),
        ("HTTP/1.1 200 OK\r\nx: y\r\n", false),
        ("", false),
    ]
    .map(|(response, is_valid)| (response.to_owned(), is_valid))
    .into();
    for (headers, is_valid) in [
        ("content-length: 0, 0\r\ncontent-length: 0\r\n", true),
        ("transfer-encoding: chunked\r\ncontent-length: x\r\n\r\n0\r\n", true),
        ("transfer-encoding: chunked\r\n", false),
        ("content-length: 1\r\n", false),
        ("content-length: 0\r\ncontent-length: 1\r\n", false),
        ("content-length: +1\r\n", false),
        ("content-length:\r\n", false),
        ("x : y\r\n", false),
        ("x: y\r\n z\r\n", true),
        ("x: \n\ty;\n   z;\n  \r\n", true),
        ("x: \0\r\n", false),
        (&padding(100, 1), true),
        (&padding(101, 1), false),
        (&padding(1, 60_000), true),
        (&padding(1, 200_000), false),
    ] {
        responses.push((with_headers(headers), is_valid));
    }

    for (response, is_valid) in responses {
        for split_at in [0, response.len() / 2, response.len().saturating_sub(1)] {
            let bytes = Arc::new(response.clone().into_bytes());
            let addr = spawn_tcp_server(move |mut stream| {
                let bytes = Arc::clone(&bytes);
                async move {
                    let _ = stream.read(&mut [0; 4096]).await;
                    stream.set_nodelay(true).unwrap();
                    for part in [&bytes[..split_at], &bytes[split_at..]] {
                        let _ = stream.write_all(part).await;
                        tokio::time::sleep(Duration::from_millis(2)).await;
                    }
                }
            })
            .await;

            // Only hyper speaks `Any`, which without TLS is HTTP/1.1.
            let mut outcomes = Vec::new();
            for version in [HttpVersion::Http1, HttpVersion::Any] {
                let text =
                    probe_to_text(CheckKind::Http(HttpCheck { version, ..default_http() }), addr).await;
                outcomes.push(text.split(':').take(2).collect::<String>());
            }
            let shown = &response[..response.len().min(80)];
            assert_eq!((&outcomes[0], outcomes[0] == "succeeded"), (&outcomes[1], is_valid), "{shown:?}");
        }
    }
}

#[tokio::test]
async fn folded_header_is_matched_as_one_line() {
    let addr = spawn_replying_server("HTTP/1.1 200 OK\r\nx: a; \n\t  b\r\ncontent-length: 0\r\n\r\n").await;
    for version in [HttpVersion::Http1, HttpVersion::Any] {
        let check =
            HttpCheck { version, expect_headers: vec![("x".into(), "a; b".into())], ..default_http() };
        assert_eq!(probe_to_text(CheckKind::Http(check), addr).await, "succeeded");
    }
}

#[tokio::test]
async fn http_failures_are_reported() {
    let head = "HTTP/1.1 200 OK\r\n";
    let closed = "request: connection closed before the response was complete";
    let wants_body = || HttpCheck { body: Some("alive".into()), ..default_http() };
    let cases = [
        (spawn_replying_server("").await, default_http(), closed),
        (spawn_replying_server(head).await, default_http(), closed),
        (spawn_replying_server("SSH-2.0-OpenSSH_9.9\r\n").await, default_http(), "request: invalid HTTP/1.1"),
        (spawn_replying_server(vec![0; 10_000]).await, default_http(), "request: invalid HTTP/1.1"),
        (
            spawn_flooding_server(head, "x-padding: ".to_owned() + &"p".repeat(1000) + "\r\n").await,
            default_http(),
            "request: invalid HTTP/1.1",
        ),
        (
            spawn_flooding_server(head.to_owned() + "x: ", "p".repeat(1000)).await,
            default_http(),
            "request: invalid HTTP/1.1",
        ),
        (
            spawn_slow_server(head.to_owned() + &"x: y\r\n".repeat(30)).await,
            default_http(),
            "request: no response within 2000 ms",
        ),
        (
            spawn_replying_server("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nali").await,
            wants_body(),
            "body: ",
        ),
        (
            spawn_flooding_server("HTTP/1.1 200 OK\r\n\r\n", "no".repeat(1000)).await,
            wants_body(),
            "body: does not contain `alive`",
        ),
        (
            spawn_flooding_server("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\na\r\n")
                .await,
            wants_body(),
            "body: ",
        ),
    ];
    for (index, (addr, config, expected)) in cases.into_iter().enumerate() {
        let message = probe_to_text_within(CheckKind::Http(config), addr, timeout_for_result(expected)).await;
        assert!(message.starts_with(expected), "{index}: {message} is not {expected}");
    }

    let endless = spawn_flooding_server("", "HTTP/1.1 100 Continue\r\n\r\n").await;
    let message = probe_to_text_within(CheckKind::Http(default_http()), endless, EXPIRING_TIMEOUT).await;
    assert!(message.starts_with("request: "), "{message}");
}

/// Starts an RTMP server that completes the handshake and then sends `bytes`, endlessly if `repeats` is set.
async fn spawn_rtmp_server(bytes: Vec<u8>, repeats: bool) -> SocketAddr {
    spawn_tcp_server(move |mut stream| {
        let bytes = bytes.clone();
        async move {
            let mut c0_c1 = [0; 1537];
            stream.read_exact(&mut c0_c1).await.unwrap();
            let mut handshake = vec![0; 1 + 2 * 1536];
            handshake[0] = 3;
            let _ = stream.write_all(&handshake).await;
            let mut c2 = [0; 1536];
            if stream.read_exact(&mut c2).await.is_err() {
                return;
            }
            let _ = stream.write_all(&bytes).await;
            while repeats && stream.write_all(&bytes).await.is_ok() {}
            let _ = stream.shutdown().await;
            discard_input(stream).await;
        }
    })
    .await
}

/// Encodes a short AMF0 command as one chunk on chunk stream 3.
fn encode_amf0_command(name: &str, transaction: f64) -> Vec<u8> {
    let body = [&[2, 0, name.len() as u8], name.as_bytes(), &[0], &transaction.to_be_bytes(), &[5]].concat();
    [&[3, 0, 0, 0, 0, 0, body.len() as u8, 20, 0, 0, 0, 0], &body[..]].concat()
}

#[tokio::test]
async fn rtmp_probe_succeeds_if_connect_is_answered() {
    let before =
        [&[2, 0, 0, 0, 0, 0, 4, 5, 0, 0, 0, 0, 0, 0, 0, 16][..], &encode_amf0_command("onBWDone", 0.0)]
            .concat();
    let addr = spawn_rtmp_server([&before[..], &encode_amf0_command("_result", 1.0)].concat(), false).await;
    assert_eq!(probe_to_text(rtmp_kind(), addr).await, "succeeded");
}

#[tokio::test]
async fn rtmp_failures_are_reported() {
    let oversized = vec![3, 0, 0, 0, 0xFF, 0xFF, 0xFF, 20, 0, 0, 0, 0];
    let zero_chunk_size = vec![2, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let cases = [
        (spawn_replying_server("").await, "handshake: closed"),
        (spawn_replying_server([6; 4000]).await, "handshake: unsupported RTMP version 6 in S0 (expected 3)"),
        (
            spawn_replying_server("HTTP/1.1 400 Bad Request\r\n\r\n").await,
            "handshake: unsupported RTMP version 72 in S0 (expected 3)",
        ),
        (spawn_replying_server([3; 1000]).await, "handshake: closed"),
        (spawn_slow_server([3; 1000]).await, "handshake: no response within 2000 ms"),
        (
            spawn_rtmp_server(vec![], false).await,
            "application: connection closed after `connect`; check that the application exists",
        ),
        (
            spawn_rtmp_server(encode_amf0_command("_error", 1.0), false).await,
            "application: `connect` rejected:",
        ),
        (
            spawn_rtmp_server(encode_amf0_command("onBWDone", 0.0), true).await,
            "application: no response to `connect` after reading 64 KiB",
        ),
        (spawn_rtmp_server(oversized, true).await, "application: RTMP message exceeds 64 KiB"),
        (
            spawn_rtmp_server(zero_chunk_size, true).await,
            "application: invalid chunk size (expected 1 to 2147483647)",
        ),
        (
            spawn_rtmp_server(vec![0xC7], true).await,
            "application: continuation chunk for an unknown chunk stream",
        ),
    ];
    for (index, (addr, expected)) in cases.into_iter().enumerate() {
        let message = probe_to_text_within(rtmp_kind(), addr, timeout_for_result(expected)).await;
        assert_eq!(message, expected, "{index}");
    }
}

/// Starts an HTTPS server with `certificate`. Returns its address, and the certificate as PEM for use as a
/// trust root.
async fn spawn_https_server(certificate: CertifiedKey<KeyPair>) -> (SocketAddr, Arc<[u8]>) {
    let roots = certificate.cert.pem().into_bytes().into();
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let addr = spawn_tcp_server(move |stream| {
        let acceptor = acceptor.clone();
        async move {
            let Ok(mut stream) = acceptor.accept(stream).await else { return };
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nalive").await;
            let _ = stream.shutdown().await;
        }
    })
    .await;
    (addr, roots)
}

#[tokio::test]
async fn https_probe_requires_an_unexpired_certificate_for_the_name() {
    let named = generate_simple_self_signed(["play.example.com".into(), "127.0.0.1".into()]).unwrap();
    let (addr, roots) = spawn_https_server(named).await;
    let trusting = |sni: Option<&str>| tls_config(sni, true, Some(roots.clone()));
    let https = |http, tls| CheckKind::Https(http, tls);
    let hosted = HttpCheck { host: Some("play.example.com:443".into()), ..default_http() };
    assert_eq!(
        probe_to_text(https(default_http(), trusting(Some("play.example.com"))), addr).await,
        "succeeded"
    );
    assert_eq!(probe_to_text(https(hosted, trusting(None)), addr).await, "succeeded");
    assert_eq!(
        probe_to_text(https(default_http(), trusting(None)), addr).await,
        "succeeded",
        "without a hostname, the IP address is verified"
    );
    let other = probe_to_text(https(default_http(), trusting(Some("other.example.com"))), addr).await;
    assert!(other.starts_with("tls: invalid peer certificate"), "{other}");
    let untrusted = probe_to_text(https(default_http(), tls_config(None, true, None)), addr).await;
    assert!(untrusted.starts_with("tls: invalid peer certificate"), "{untrusted}");
    let any = unverified_tls();
    assert_eq!(
        probe_to_text(https(HttpCheck { body: Some("alive".into()), ..default_http() }, any), addr).await,
        "succeeded"
    );
}

#[tokio::test]
async fn certificate_outside_its_validity_period_has_a_constant_cause() {
    let ca_key = KeyPair::generate().unwrap();
    let mut ca_params = CertificateParams::default();
    ca_params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    ca_params.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
    let ca = ca_params.self_signed(&ca_key).unwrap();
    let issuer = rcgen::Issuer::new(ca_params, ca_key);

    for (year, cause) in
        [(2020, "tls: the certificate has expired"), (2999, "tls: the certificate is not valid yet")]
    {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        params.not_before = date_time_ymd(year, 1, 1);
        params.not_after = date_time_ymd(year + 1, 1, 1);
        let cert = params.signed_by(&key, &issuer).unwrap();
        let (addr, own_roots) = spawn_https_server(CertifiedKey { cert, signing_key: key }).await;

        // A certificate that is itself listed in `roots` is verified by other code.
        for roots in [ca.pem().into_bytes().into(), own_roots] {
            let check = CheckKind::Https(default_http(), tls_config(None, true, Some(roots)));
            assert_eq!(probe_to_text(check, addr).await, cause);
        }
    }
}

#[tokio::test]
async fn https_probe_of_a_non_tls_server_reports_a_tls_error() {
    let any = || unverified_tls();
    for addr in [
        spawn_replying_server("HTTP/1.1 400 Bad Request\r\n\r\n").await,
        spawn_replying_server("").await,
        spawn_flooding_server("", [0x16; 1000]).await,
    ] {
        let message = probe_to_text(CheckKind::Https(default_http(), any()), addr).await;
        assert!(message.starts_with("tls: "), "{message}");
    }
}

#[tokio::test]
async fn invalid_check_is_a_local_error_not_a_target_failure() {
    let bad = HttpCheck { path: "not a path".into(), ..default_http() };
    let result = probe_to_result(CheckKind::Http(bad), spawn_silent_server().await).await;
    assert!(matches!(&result, ProbeResult::Local(reason) if reason.contains("HTTP request")), "{result:?}");
    let roots = tls_config(None, true, Some(Arc::from(&b"?"[..])));
    let result = probe_to_result(CheckKind::Https(default_http(), roots), spawn_silent_server().await).await;
    assert!(matches!(&result, ProbeResult::Local(reason) if reason.starts_with("roots: ")), "{result:?}");
}

#[tokio::test]
async fn missing_source_address_is_not_a_target_failure() {
    // A link-local address without an interface: the kernel has no source address for it.
    let addr: SocketAddr = "[fe80::1]:80".parse().unwrap();
    let result = probe_to_result(CheckKind::Tcp, addr).await;
    assert!(matches!(result, ProbeResult::NoRoute(_)), "{result:?}");
}

/// A running probe scheduler, and the health table built from its reports.
struct ProberHarness {
    table: HealthTable,
    list_tx: watch::Sender<Arc<ProbeList>>,
    message_rx: mpsc::Receiver<ProberMessage>,
}

fn probe_list(table: &HealthTable) -> Arc<ProbeList> {
    Arc::new(ProbeList { targets: table.probe_list_entries(|_| false).collect(), ..ProbeList::default() })
}

impl ProberHarness {
    /// Starts a scheduler with one target for each (kind, address), and at most `max_in_flight` concurrent
    /// probes.
    fn new(kinds: &[(CheckKind, SocketAddr)], max_in_flight: usize) -> ProberHarness {
        let table = HealthTable::default().rebuild_for_targets(build_targets(kinds), Instant::now());
        let (list_tx, list_rx) = watch::channel(probe_list(&table));
        let (message_tx, message_rx) = mpsc::channel(64);
        tokio::spawn(runner::run_prober(list_rx, watch::channel(None).1, message_tx, max_in_flight));
        ProberHarness { table, list_tx, message_rx }
    }

    fn reload(&mut self, kinds: &[(CheckKind, SocketAddr)]) {
        self.table = self.table.rebuild_for_targets(build_targets(kinds), Instant::now());
        self.list_tx.send(probe_list(&self.table)).unwrap();
    }

    /// Receives the next message and applies any health updates. Returns the probe result if the message
    /// carries one.
    async fn receive_message(&mut self) -> Option<ProbeResult> {
        match self.message_rx.recv().await.unwrap() {
            ProberMessage::StateReport(report) => {
                for (spec, state) in &report.statuses {
                    self.table.matching_targets(spec).for_each(|id| _ = self.table.update_status(id, state));
                }
                None
            }
            ProberMessage::Observation(observation) => Some(observation.timed.result),
            ProberMessage::Detail(..) | ProberMessage::Heartbeat { .. } => None,
        }
    }

    /// Waits until all targets in `ids` are down. Asserts that this happens within the detection bound, plus
    /// slack for machine stalls.
    async fn assert_down_within_bound(&mut self, ids: &[u32]) {
        let bound =
            DetectionBound::worst_case(&health_check(CheckKind::Tcp, 1)).total() + Duration::from_secs(1);
        let deadline = Deadline::start(bound);
        self.wait_for_verdict(ids, Verdict::Down).await;
        deadline.assert_met("detecting the failure");
    }

    /// Waits until all targets in `ids` have `verdict`.
    async fn wait_for_verdict(&mut self, ids: &[u32], verdict: Verdict) {
        let started = Instant::now();
        while ids.iter().any(|id| self.table.record(TargetId(*id)).status.verdict != verdict) {
            let remaining = TEST_TIMEOUT.saturating_sub(started.elapsed());
            let next = tokio::time::timeout(remaining, self.receive_message());
            next.await.unwrap_or_else(|_| panic!("targets {ids:?} did not become {}", verdict.as_str()));
        }
    }
}

fn build_targets(kinds: &[(CheckKind, SocketAddr)]) -> Vec<ProbeTarget> {
    let target = |(index, (kind, addr)): (usize, &(CheckKind, SocketAddr))| {
        let address = IpAddr::from([192, 0, 2, index as u8]);
        let check = HealthCheck { key: kind.as_str().into(), ..health_check(kind.clone(), addr.port()) };
        let key = TargetKey { cluster: "sin".into(), node: "n".into(), address, check: check.key.clone() };
        let spec = Arc::new(ProbeSpec {
            key,
            probe_addr: *addr,
            check: Arc::new(check),
            named_host: None,
            site: None,
            full_load: None,
        });
        ProbeTarget {
            cluster: ClusterId(0),
            node: 0,
            member: index as u8,
            check: CheckId(0),
            is_discovered: false,
            spec,
        }
    };
    kinds.iter().enumerate().map(target).collect()
}

#[tokio::test]
async fn first_probe_result_sets_the_verdict() {
    for (addr, verdict) in [(spawn_silent_server().await, Verdict::Up), (closed_addr().await, Verdict::Down)]
    {
        let (mut prober, mut result_count) = (ProberHarness::new(&[(CheckKind::Tcp, addr)], 100), 0);
        while prober.table.record(TargetId(0)).status.verdict == Verdict::Unknown {
            result_count += usize::from(prober.receive_message().await.is_some());
        }
        assert_eq!((result_count, prober.table.record(TargetId(0)).status.verdict), (1, verdict));
    }
}

#[tokio::test]
async fn reload_keeps_verdicts_and_probes_new_targets() {
    let (existing, new) =
        ((CheckKind::Tcp, spawn_silent_server().await), (CheckKind::Tcp, closed_addr().await));
    let mut prober = ProberHarness::new(std::slice::from_ref(&existing), 100);
    prober.wait_for_verdict(&[0], Verdict::Up).await;
    prober.reload(&[existing, new]);
    assert_eq!(prober.table.record(TargetId(0)).status.verdict, Verdict::Up);
    prober.wait_for_verdict(&[1], Verdict::Down).await;
    assert_eq!(prober.table.record(TargetId(0)).status.verdict, Verdict::Up);
}

/// If probes waited for the body, every one would be late.
#[tokio::test]
async fn slow_body_yields_its_load_without_delaying_the_probe() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let load = LoadSource {
        metric: LoadMetric::Json("/x".into()),
        max: Some(4.0),
        is_rate: false,
        client_baseline: None,
    };
    let kind = CheckKind::Http(HttpCheck { load: Some(load), ..crate::support::web::default_http_check() });
    let mut targets = build_targets(&[(kind, listener.local_addr().unwrap())]);
    Arc::make_mut(&mut Arc::make_mut(&mut targets[0].spec).check).timeout = 2 * TEST_TIMEOUT;
    let (release, released) = watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut released = released.clone();
            tokio::spawn(async move {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{").await;
                let _ = released.changed().await;
                tokio::time::sleep(Duration::from_millis(500)).await;
                let _ = stream.write_all(b"\"x\":3}").await;
            });
        }
    });

    let mut prober = ProberHarness::new(&[], 100);
    prober.table = prober.table.rebuild_for_targets(targets, Instant::now());
    prober.list_tx.send(probe_list(&prober.table)).unwrap();
    prober.wait_for_verdict(&[0], Verdict::Up).await;

    release.send(true).unwrap();
    loop {
        match prober.message_rx.recv().await.unwrap() {
            ProberMessage::Detail(_, ProbeDetail::Load { used }) => break assert_eq!(used, 0.75),
            ProberMessage::Detail(_, ProbeDetail::Warning(warning)) => assert_eq!(warning, None),
            _ => {}
        }
    }
}

#[tokio::test]
async fn probe_over_the_concurrency_limit_is_not_a_target_failure() {
    let mut prober = ProberHarness::new(&[(CheckKind::Tcp, spawn_silent_server().await)], 0);
    let result = loop {
        if let Some(result) = prober.receive_message().await {
            break result;
        }
    };
    assert_eq!(result, ProbeResult::Local("limit of 0 concurrent probes reached".into()));
    assert_eq!(prober.table.record(TargetId(0)).status.verdict, Verdict::Unknown);
}

#[tokio::test]
async fn stalled_publisher_does_not_block_probes_and_receives_the_latest_state() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let table =
        HealthTable::default().rebuild_for_targets(build_targets(&[(CheckKind::Tcp, addr)]), Instant::now());
    let (_list_tx, list_rx) = watch::channel(probe_list(&table));
    // A channel of capacity 1 that is not read until three probes have run.
    let (message_tx, message_rx) = mpsc::channel(1);
    tokio::spawn(runner::run_prober(list_rx, watch::channel(None).1, message_tx, 100));
    let mut accepted = 0;
    while accepted < 3 {
        listener.accept().await.unwrap();
        accepted += 1;
    }
    let mut prober = ProberHarness { table, list_tx: watch::channel(Arc::default()).0, message_rx };
    prober.wait_for_verdict(&[0], Verdict::Up).await;
}

#[tokio::test]
async fn scheduler_exits_when_the_list_sender_is_dropped() {
    let (list_tx, list_rx) = watch::channel(Arc::<ProbeList>::default());
    let (message_tx, _message_rx) = mpsc::channel(1);
    let running = tokio::spawn(runner::run_prober(list_rx, watch::channel(None).1, message_tx, 1));
    drop(list_tx);
    running.await.unwrap();
}

#[tokio::test]
async fn closed_port_is_down_within_the_bound_and_up_when_it_reopens() {
    let listener = TcpListener::bind(free_port()).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let mut prober = ProberHarness::new(&[(CheckKind::Tcp, addr)], 100);
    prober.wait_for_verdict(&[0], Verdict::Up).await;
    shut_down_listener(&listener);
    drop(listener);
    prober.assert_down_within_bound(&[0]).await;
    let _listener = TcpListener::bind(addr).await.unwrap();
    prober.wait_for_verdict(&[0], Verdict::Up).await;
}

#[tokio::test]
async fn killed_or_stopped_nginx_is_down_within_the_bound() {
    let Some(mut nginx) = nginx::start_nginx().await else { return };
    let tls = tls_config(None, true, Some(nginx.root_pem.clone()));
    let kinds = [
        (CheckKind::Http(default_http()), nginx.http),
        (CheckKind::Https(default_http(), tls), nginx.https),
        (rtmp_kind(), nginx.rtmp),
    ];
    let mut prober = ProberHarness::new(&kinds, 100);
    prober.wait_for_verdict(&[0, 1, 2], Verdict::Up).await;

    nginx.send_signal("STOP");
    prober.assert_down_within_bound(&[0, 1, 2]).await;
    nginx.send_signal("CONT");
    prober.wait_for_verdict(&[0, 1, 2], Verdict::Up).await;

    nginx.kill();
    prober.assert_down_within_bound(&[0, 1, 2]).await;
    let cause = prober.table.record(TargetId(2)).status.cause.clone().unwrap();
    assert_eq!(cause, FailureCause::refused("connect"));
}

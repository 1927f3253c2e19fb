//! Tests probes over HTTP/1.1 and HTTP/2.

use hyper::{Response, Version};
use steerdns_core::health::check::{CheckKind, HttpCheck, HttpVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::probing::EXPIRING_TIMEOUT;
use crate::support::web::{
    BufferedRequest, TestProber, default_http_check, generate_certificate, ok_response, probe_once, root_pem,
    spawn_tcp_server, start_web_server, status_response, tls_acceptor, tls_settings,
};

/// Responds with the HTTP version of the request: `one` or `two`.
async fn echo_version(request: BufferedRequest) -> Response<http_body_util::Full<bytes::Bytes>> {
    match request.version() {
        Version::HTTP_2 => ok_response("two"),
        _ => ok_response("one"),
    }
}

/// Returns HTTP check settings that use `version` and expect `body`.
fn http_with_version(version: HttpVersion, body: &str) -> HttpCheck {
    HttpCheck { version, body: Some(body.into()), ..default_http_check() }
}

#[tokio::test]
async fn version_is_negotiated_over_tls() {
    let cert = generate_certificate(30);
    let https = |http| CheckKind::Https(http, tls_settings(Some(&root_pem(&cert))));
    let both = start_web_server(Some(tls_acceptor(&cert, &["h2", "http/1.1"])), echo_version).await;
    let http1_only = start_web_server(Some(tls_acceptor(&cert, &["http/1.1"])), echo_version).await;
    let no_alpn = start_web_server(Some(tls_acceptor(&cert, &[])), echo_version).await;
    for (version, body, addr) in [
        (HttpVersion::Http1, "one", both),
        (HttpVersion::Http2, "two", both),
        (HttpVersion::Any, "two", both),
        (HttpVersion::Any, "one", http1_only),
        (HttpVersion::Any, "one", no_alpn),
    ] {
        assert_eq!(
            probe_once(https(http_with_version(version, body)), addr).await,
            "succeeded",
            "{version:?}"
        );
    }
    let http2 = || https(http_with_version(HttpVersion::Http2, "two"));
    let rejected = probe_once(http2(), http1_only).await;
    assert!(rejected.starts_with("tls: received fatal alert"), "{rejected}");
    assert_eq!(probe_once(http2(), no_alpn).await, "tls: server did not negotiate HTTP/2");
}

#[tokio::test]
async fn cleartext_http2_uses_prior_knowledge() {
    let addr = start_web_server(None, echo_version).await;
    assert_eq!(
        probe_once(CheckKind::Http(http_with_version(HttpVersion::Http2, "two")), addr).await,
        "succeeded"
    );
    assert_eq!(
        probe_once(CheckKind::Http(http_with_version(HttpVersion::Http1, "one")), addr).await,
        "succeeded"
    );
}

#[tokio::test]
async fn http2_probe_sends_the_configured_host_path_and_headers() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        let uri = request.uri();
        let host_matches = uri.authority().map(|authority| authority.as_str()) == Some("play.example.com");
        let is_expected = host_matches
            && uri.path_and_query().unwrap() == "/live?a=b"
            && request.headers()["x-token"] == "t";
        status_response(if is_expected { 200 } else { 400 }, "")
    })
    .await;
    let config = HttpCheck {
        version: HttpVersion::Http2,
        host: Some("play.example.com".into()),
        path: "/live?a=b".into(),
        headers: vec![("X-Token".into(), "t".into())],
        ..default_http_check()
    };
    assert_eq!(probe_once(CheckKind::Http(config), addr).await, "succeeded");
}

#[tokio::test]
async fn http2_failures_are_reported() {
    let http2 = || HttpCheck { version: HttpVersion::Http2, ..default_http_check() };
    let broken = start_web_server(None, |_| async { status_response(503, "") }).await;
    assert_eq!(probe_once(CheckKind::Http(http2()), broken).await, "status: 503 for `/` (expected 200-299)");
    let silent = spawn_tcp_server(|mut stream| async move {
        let mut buf = [0; 4096];
        while matches!(stream.read(&mut buf).await, Ok(1..)) {}
    })
    .await;
    let prober = TestProber::new(CheckKind::Http(http2()), silent).with_timeout(EXPIRING_TIMEOUT);
    assert_eq!(prober.probe_result().await, "request: no response within 2000 ms");
    let http1_only = spawn_tcp_server(|mut stream| async move {
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        let mut buf = [0; 4096];
        while matches!(stream.read(&mut buf).await, Ok(1..)) {}
    })
    .await;
    let result = probe_once(CheckKind::Http(http2()), http1_only).await;
    assert!(result.starts_with("request: http2 error"), "{result}");
    let closing = spawn_tcp_server(|_| async {}).await;
    let result = probe_once(CheckKind::Http(http2()), closing).await;
    assert!(result.starts_with("request: "), "{result}");
}

/// The server sends endless PING frames (RFC 9113 §6.7), each of which requires a reply. The probe ends at
/// its deadline and closes the connection.
#[tokio::test]
async fn ping_flood_does_not_block_the_probe() {
    let (closed_tx, mut closed_rx) = tokio::sync::mpsc::channel(1);
    let addr = spawn_tcp_server(move |mut stream| {
        let closed_tx = closed_tx.clone();
        async move {
            let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
            let ping = [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
            let _ = stream.write_all(&settings).await;
            while stream.write_all(&ping.repeat(100)).await.is_ok() {}
            let _ = closed_tx.send(()).await;
        }
    })
    .await;
    let kind = CheckKind::Http(HttpCheck { version: HttpVersion::Http2, ..default_http_check() });
    let result = TestProber::new(kind, addr).with_timeout(EXPIRING_TIMEOUT).probe_result().await;
    assert!(result.starts_with("request: "), "{result}");
    closed_rx.recv().await.unwrap();
}

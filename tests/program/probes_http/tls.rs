//! Tests TLS probes and their reports of certificate expiry.

use std::time::Duration;

use steerdns_core::health::check::{CheckKind, CheckTlsConfig, HttpCheck};
use steerdns_core::health::probe_details::ProbeDetail;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::probing::{EXPIRING_TIMEOUT, LONG_TIMEOUT};
use crate::support::web::{
    TestProber, default_http_check, generate_certificate, ok_response, probe_once, root_pem,
    start_web_server, tls_acceptor, tls_settings,
};

const DAY: Duration = Duration::from_secs(86_400);

/// Returns the remaining validity of the certificate. Panics unless that is the only entry of `details`.
fn remaining_validity(details: &[ProbeDetail]) -> Duration {
    match details {
        [ProbeDetail::Certificate(validity)] => validity.remaining,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn tls_probe_needs_only_a_handshake_with_a_valid_certificate() {
    let cert = generate_certificate(30);
    let addr = start_web_server(Some(tls_acceptor(&cert, &[])), |_| async { ok_response("") }).await;
    assert_eq!(
        probe_once(CheckKind::Tls(tls_settings(Some(&root_pem(&cert))), vec![]), addr).await,
        "succeeded"
    );
    let named = CheckTlsConfig { sni: Some("other.example".into()), ..tls_settings(Some(&root_pem(&cert))) };
    let other = probe_once(CheckKind::Tls(named, vec![]), addr).await;
    assert!(other.starts_with("tls: invalid peer certificate"), "{other}");
}

#[tokio::test]
async fn plain_port_is_reported_as_not_speaking_tls() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let result = probe_once(CheckKind::Https(default_http_check(), tls_settings(None)), addr).await;
    assert!(result.starts_with("tls: the port does not speak TLS"), "{result}");
}

#[tokio::test]
async fn server_must_select_an_offered_alpn_protocol() {
    let cert = generate_certificate(30);
    let serve =
        |protocols| start_web_server(Some(tls_acceptor(&cert, protocols)), |_| async { ok_response("") });
    let offer = |protocol: &str| CheckKind::Tls(tls_settings(Some(&root_pem(&cert))), vec![protocol.into()]);
    assert_eq!(probe_once(offer("h2"), serve(&["http/1.1", "h2"]).await).await, "succeeded");
    assert_eq!(
        probe_once(offer("h2"), serve(&[]).await).await,
        "tls: server did not select an ALPN protocol (offered h2)"
    );
    let rejected = probe_once(offer("h2"), serve(&["http/1.1"]).await).await;
    assert!(rejected.starts_with("tls: received fatal alert"), "{rejected}");
}

#[tokio::test]
async fn every_tls_probe_reports_the_remaining_certificate_validity() {
    let cert = generate_certificate(30);
    let addr = start_web_server(Some(tls_acceptor(&cert, &[])), |_| async { ok_response("alive") }).await;
    let tls_config = tls_settings(Some(&root_pem(&cert)));
    let expects_503 = HttpCheck { status: vec![(503, 503)], ..default_http_check() };
    let kinds = [
        (CheckKind::Tls(tls_config.clone(), vec![]), "succeeded"),
        (CheckKind::Https(default_http_check(), tls_config.clone()), "succeeded"),
        (CheckKind::Https(default_http_check(), tls_settings(None)), "succeeded"),
        (CheckKind::Https(expects_503, tls_config), "status: 200 for `/` (expected 503)"),
    ];
    for (kind, expected) in kinds {
        let (result, details) = TestProber::new(kind, addr).probe().await;
        assert_eq!(result, expected);
        assert!((DAY * 28..=DAY * 29).contains(&remaining_validity(&details)), "{details:?}");
    }
}

#[tokio::test]
async fn expired_certificate_fails_only_if_verified_and_is_always_reported() {
    let expired = generate_certificate(1);
    let addr = start_web_server(Some(tls_acceptor(&expired, &[])), |_| async { ok_response("") }).await;
    let (result, details) =
        TestProber::new(CheckKind::Tls(tls_settings(Some(&root_pem(&expired))), vec![]), addr).probe().await;
    assert!(result.to_lowercase().contains("expired"), "{result}");
    assert_eq!(remaining_validity(&details), Duration::ZERO);
    let (result, details) = TestProber::new(CheckKind::Tls(tls_settings(None), vec![]), addr).probe().await;
    assert_eq!((result.as_str(), remaining_validity(&details)), ("succeeded", Duration::ZERO));
}

#[tokio::test]
async fn response_may_end_without_close_notify_unless_it_is_truncated() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let cert = generate_certificate(30);
    for (head, is_complete) in [("", true), ("Content-Length: 99\r\n", false)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, acceptor) = (listener.local_addr().unwrap(), tls_acceptor(&cert, &[]));
        tokio::spawn(async move {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream
                .write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n{{\"ok\": true}}").as_bytes())
                .await
                .unwrap();
            stream.flush().await.unwrap();
        });
        let json = vec![("/ok".into(), steerdns_core::health::check::ExpectedJsonValue::Boolean(true))];
        let kind = CheckKind::Https(
            HttpCheck { json, ..default_http_check() },
            tls_settings(Some(&root_pem(&cert))),
        );
        let result = probe_once(kind, addr).await;
        assert_eq!(result == "succeeded", is_complete, "{result}");
    }
}

#[tokio::test]
async fn expired_certificate_counts_as_a_response_but_a_silent_listener_does_not() {
    let expired = generate_certificate(1);
    let responding = start_web_server(Some(tls_acceptor(&expired, &[])), |_| async { ok_response("") }).await;
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (addr, expected) in [(responding, true), (frozen.local_addr().unwrap(), false)] {
        let cause = TestProber::new(CheckKind::Tls(tls_settings(Some(&root_pem(&expired))), vec![]), addr)
            .with_timeout(if expected { LONG_TIMEOUT } else { EXPIRING_TIMEOUT })
            .failure()
            .await;
        assert_eq!((cause.layer, cause.has_response), ("tls", expected));
    }
}

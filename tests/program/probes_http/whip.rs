//! Tests WHIP probes, which create a session, check ICE connectivity, and delete the session.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http_body_util::Full;
use hyper::{Method, Response};
use sha1::Sha1;
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::{HttpResource, WhipCheck};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use crate::support::probing::timeout_for_result;
use crate::support::server_process::TEST_TIMEOUT;
use crate::support::web::{BufferedRequest, TestProber, probe_once, start_web_server, status_response};

const ICE_PASSWORD: &str = "the-password-of-the-server";

/// How the server handles ICE connectivity checks.
#[derive(Clone, Copy, PartialEq)]
enum IceBehavior {
    Respond,
    Ignore,
    WrongPassword,
}

/// A mock WHIP server that records its requests in order.
struct MockWhipServer {
    addr: SocketAddr,
    requests: mpsc::UnboundedReceiver<BufferedRequest>,
}

impl MockWhipServer {
    /// Starts a server whose SDP answer contains `candidate`, with `{port}` replaced by the port of its UDP
    /// socket.
    async fn start(ice: IceBehavior, candidate: &'static str) -> MockWhipServer {
        MockWhipServer::start_with_notifier(ice, candidate, mpsc::unbounded_channel().0).await
    }

    /// Starts a server that also signals each received datagram on `datagram_tx`.
    async fn start_with_notifier(
        ice: IceBehavior,
        candidate: &'static str,
        datagram_tx: mpsc::UnboundedSender<()>,
    ) -> MockWhipServer {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = udp.local_addr().unwrap().port();
        tokio::spawn(serve_stun_bindings(udp, ice, datagram_tx));
        let (request_tx, requests) = mpsc::unbounded_channel();
        let addr = start_web_server(None, move |request: BufferedRequest| {
            let answer = match *request.method() {
                Method::POST => {
                    let text = format!(
                        "v=0\r\na=ice-ufrag:srvr\r\na=ice-pwd:{ICE_PASSWORD}\r\na=candidate:{}\r\n",
                        candidate.replace("{port}", &port.to_string())
                    );
                    let body = Full::new(Bytes::from(text));
                    Response::builder()
                        .status(201)
                        .header("location", "/séance 1".as_bytes())
                        .body(body)
                        .unwrap()
                }
                _ => status_response(204, ""),
            };
            request_tx.send(request).unwrap();
            async move { answer }
        })
        .await;
        MockWhipServer { addr, requests }
    }

    /// Waits for the next HTTP request.
    async fn next_request(&mut self) -> BufferedRequest {
        let next = tokio::time::timeout(TEST_TIMEOUT, self.requests.recv());
        next.await.expect("timed out waiting for a request").unwrap()
    }

    /// Asserts that the next requests are an offer and the DELETE of its session.
    async fn assert_session_deleted(&mut self) {
        let offer = self.next_request().await;
        assert_eq!((offer.method(), offer.uri().path()), (&Method::POST, "/whip"));
        assert_eq!(offer.headers()["content-type"], "application/sdp");
        assert_eq!(offer.headers()["authorization"], "Bearer t0ken");
        let text = String::from_utf8(offer.body().to_vec()).unwrap();
        assert!(text.contains("m=audio ") && text.contains("a=setup:actpass\r\n"), "{text}");
        let delete = self.next_request().await;
        assert_eq!((delete.method(), delete.uri().path()), (&Method::DELETE, "/s%C3%A9ance%201"));
        assert_eq!(delete.headers()["authorization"], "Bearer t0ken");
    }
}

/// Handles STUN Binding requests according to `ice`, and asserts that they use the right password
/// (RFC 8445 §7.3).
async fn serve_stun_bindings(udp: UdpSocket, ice: IceBehavior, datagram_tx: mpsc::UnboundedSender<()>) {
    let mut buf = [0; 2048];
    let mut first = true;
    while let Ok((length, from)) = udp.recv_from(&mut buf).await {
        let _ = datagram_tx.send(());
        let request = &buf[..length];
        assert_eq!(request[..2], [0, 1]);
        let name = String::from_utf8_lossy(&request[24..24 + usize::from(request[23])]).into_owned();
        assert!(name.starts_with("srvr:"), "{name}");
        // MESSAGE-INTEGRITY and FINGERPRINT are the last 32 bytes.
        let (before, rest) = request.split_at(length - 32);
        assert_eq!(message_integrity(before, ICE_PASSWORD), rest[4..24]);
        // Drop the first request to simulate packet loss.
        if ice == IceBehavior::Ignore || std::mem::take(&mut first) {
            continue;
        }
        let password = if ice == IceBehavior::Respond { ICE_PASSWORD } else { "another" };
        let head = [&[1, 1, 0, 0][..], &request[4..20]].concat();
        let integrity = message_integrity(&head, password);
        let answer = [&head[..2], &[0, 24], &head[4..], &[0, 8, 0, 20], &integrity[..]].concat();
        udp.send_to(&answer, from).await.unwrap();
    }
}

/// Computes MESSAGE-INTEGRITY over `preceding`, with the length field set to include that attribute and
/// nothing after it.
fn message_integrity(preceding: &[u8], password: &str) -> Vec<u8> {
    let mut message = preceding.to_vec();
    let length = (message.len() as u16 - 20 + 24).to_be_bytes();
    message[2..4].copy_from_slice(&length);
    let mut mac = <Hmac<Sha1> as KeyInit>::new_from_slice(password.as_bytes()).unwrap();
    mac.update(&message);
    mac.finalize().into_bytes().to_vec()
}

fn whip_check(post: bool) -> CheckKind {
    let resource = HttpResource { path: "/whip".into(), host: None, headers: Vec::new(), tls: None };
    CheckKind::Whip(WhipCheck { resource, post, token: Some("t0ken".into()) })
}

const LOCAL_CANDIDATE: &str = "1 1 udp 1 127.0.0.1 {port} typ host";

#[tokio::test]
async fn probe_sends_options_by_default() {
    let mut server = MockWhipServer::start(IceBehavior::Ignore, LOCAL_CANDIDATE).await;
    assert_eq!(probe_once(whip_check(false), server.addr).await, "succeeded");
    let request = server.next_request().await;
    assert_eq!((request.method(), request.uri().path()), (&Method::OPTIONS, "/whip"));
    let unauthorized = start_web_server(None, |_| async { status_response(401, "") }).await;
    assert_eq!(probe_once(whip_check(false), unauthorized).await, "status: 401 for `/whip`");
}

#[tokio::test]
async fn session_passes_ice_despite_packet_loss_and_is_deleted() {
    let mut server = MockWhipServer::start(IceBehavior::Respond, LOCAL_CANDIDATE).await;
    let prober = TestProber::new(whip_check(true), server.addr);
    assert_eq!(prober.probe_result().await, "succeeded");
    server.assert_session_deleted().await;
}

#[tokio::test]
async fn every_probe_of_every_nameserver_has_its_own_stream_name() {
    let queries = Arc::new(Mutex::new(BTreeSet::new()));
    let received = Arc::clone(&queries);
    let addr = start_web_server(None, move |request: BufferedRequest| {
        received.lock().unwrap().insert(request.uri().query().unwrap().to_owned());
        async { status_response(403, "") }
    })
    .await;
    let path = "/whip?stream=${STREAM}";
    for _nameserver in 0..2 {
        let resource = HttpResource { path: path.into(), host: None, headers: Vec::new(), tls: None };
        let prober = TestProber::new(CheckKind::Whip(WhipCheck { resource, post: true, token: None }), addr);
        for _probe in 0..2 {
            assert_eq!(prober.probe_result().await, "status: 403 for `/whip?…` (expected 201)");
        }
    }
    let queries = queries.lock().unwrap();
    assert_eq!(queries.len(), 4, "{queries:?}");
    assert!(queries.iter().all(|query| query.starts_with("stream=probe-")), "{queries:?}");
}

#[tokio::test]
async fn failed_session_is_deleted() {
    let silent = MockWhipServer::start(IceBehavior::Ignore, LOCAL_CANDIDATE).await;
    let wrong_password = MockWhipServer::start(IceBehavior::WrongPassword, LOCAL_CANDIDATE).await;
    let other_address =
        MockWhipServer::start(IceBehavior::Respond, "1 1 udp 1 192.0.2.7 {port} typ host").await;
    let over_tcp = MockWhipServer::start(IceBehavior::Respond, "1 1 tcp 1 127.0.0.1 {port} typ host").await;
    let cases = [
        (silent, "ice: no response within 2000 ms"),
        (wrong_password, "ice: invalid MESSAGE-INTEGRITY"),
        (other_address, "ice: SDP answer has no UDP candidate for 127.0.0.1 (candidates: 192.0.2.7:"),
        (over_tcp, "ice: SDP answer has no UDP candidate for 127.0.0.1 (candidates: none)"),
    ];
    for (mut server, expected) in cases {
        let prober =
            TestProber::new(whip_check(true), server.addr).with_timeout(timeout_for_result(expected));
        let result = prober.probe_result().await;
        assert!(result.contains(expected), "{result}");
        server.assert_session_deleted().await;
    }
}

#[tokio::test]
async fn session_of_a_canceled_probe_is_deleted() {
    let (datagram_tx, mut datagram_rx) = mpsc::unbounded_channel();
    let mut server =
        MockWhipServer::start_with_notifier(IceBehavior::Ignore, LOCAL_CANDIDATE, datagram_tx).await;
    let prober = TestProber::new(whip_check(true), server.addr).with_timeout(Duration::from_secs(60));
    tokio::select! {
        result = prober.probe_result() => panic!("{result}"),
        _ = datagram_rx.recv() => {}
    }
    server.assert_session_deleted().await;
}

#[tokio::test]
async fn responses_that_create_no_session_are_reported() {
    let build_response = |code: u16, location: Option<&'static str>, body: &'static str| {
        let mut response = Response::builder().status(code);
        if let Some(location) = location {
            response = response.header("location", location);
        }
        response.body(Full::new(Bytes::from(body))).unwrap()
    };
    let cases: [(Response<Full<Bytes>>, &str); 5] = [
        (build_response(403, None, ""), "status: 403 for `/whip` (expected 201)"),
        (build_response(200, Some("/s"), ""), "status: 200 for `/whip` (expected 201)"),
        (build_response(201, None, ""), "header: missing `Location`, which is required to end the session"),
        (
            build_response(201, Some("https://other.example/s"), ""),
            "header: cannot use `Location` value `https://other.example/s`: URI uses a different scheme",
        ),
        (build_response(201, Some("/s"), "v=0\r\n"), "body: SDP answer has no valid ice-ufrag"),
    ];
    for (response, expected) in cases {
        let response = Arc::new(Mutex::new(response));
        let addr = start_web_server(None, move |_| {
            let response = response.lock().unwrap().clone();
            async move { response }
        })
        .await;
        assert_eq!(probe_once(whip_check(true), addr).await, expected);
    }
}

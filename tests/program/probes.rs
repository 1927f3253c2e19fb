//! Probes of servers that fail in every way we could think of, and of nginx.

use crate::support::nginx;
use crate::support::ports::{close, free_port};
use crate::support::probing::BUSY;
use crate::support::pulse::Pulse;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rcgen::{CertificateParams, CertifiedKey, KeyPair, date_time_ymd, generate_simple_self_signed};
use steerdns::health::check::{
    CheckKind, CheckTlsConfig, HealthCheck, HttpCheck, HttpMethod, HttpVersion, RtmpCheck,
};
use steerdns::health::detection_bound::DetectionBound;
use steerdns::health::scheduler::ProbeList;
use steerdns::health::state_table::HealthTable;
use steerdns::health::target::{ProbeSpec, ProbeTarget, TargetId, TargetKey};
use steerdns::health::verdict::{ProbeResult, Verdict};
use steerdns::io::probe::check_state::SharedCheckState;
use steerdns::io::probe::runner::{self, ProberMessage};
use steerdns::io::probe::{TargetProbeState, run_probe};
use steerdns::places::cluster::{CheckId, ClusterId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto::ring};

/// The deadline of single probes: machines stall.
const DEADLINE: Duration = Duration::from_secs(2);
/// The timeout of checks.
const TIMEOUT: Duration = Duration::from_millis(400);

fn aim(kind: CheckKind, to: SocketAddr) -> ProbeSpec {
    let key = TargetKey { cluster: "sin".into(), node: "n".into(), address: to.ip(), check: "c".into() };
    ProbeSpec { key, probe_addr: to, check: Arc::new(check(kind, to.port())), named_host: None }
}

/// A check with the defaults of clusters.toml.
fn check(kind: CheckKind, port: u16) -> HealthCheck {
    HealthCheck { timeout: TIMEOUT, ..HealthCheck::new("c", kind, port) }
}

fn http() -> HttpCheck {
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

fn tls(sni: Option<&str>, verify: bool, roots: Option<Arc<[u8]>>) -> CheckTlsConfig {
    CheckTlsConfig { sni: sni.map(Into::into), verify, roots, expires_within: Duration::ZERO }
}

fn unverified() -> CheckTlsConfig {
    tls(None, false, None)
}

fn rtmp() -> CheckKind {
    CheckKind::Rtmp(RtmpCheck { app: "live".into(), host: None, play: None, publish: None })
}

/// Probes once, and returns the outcome in words. Panics if the probe exceeds its deadline.
async fn probe(kind: CheckKind, to: SocketAddr) -> String {
    let aim = aim(kind, to);
    let prepared = SharedCheckState::new(&aim.check);
    let started = Instant::now();
    let (outcome, _) = run_probe(&aim, &prepared, &TargetProbeState::default(), DEADLINE).await;
    assert!(started.elapsed() < DEADLINE + BUSY, "outlived its deadline");
    match outcome {
        ProbeResult::Succeeded(took) => {
            assert!(took <= started.elapsed());
            "succeeded".into()
        }
        ProbeResult::SucceededUntimed => "succeeded".into(),
        ProbeResult::Failed(cause) => cause.to_string(),
        other => format!("{other:?}"),
    }
}

/// A server that passes each connection to `serve`.
async fn server<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    at
}

/// A server that sends these octets and closes its half of the connection.
async fn says(octets: impl Into<Vec<u8>>) -> SocketAddr {
    let octets = octets.into();
    server(move |mut stream| {
        let octets = octets.clone();
        async move {
            let _ = stream.write_all(&octets).await;
            let _ = stream.shutdown().await;
            drain(stream).await;
        }
    })
    .await
}

/// A server that sends `head`, then `rest` again and again, as fast as it is read.
async fn repeats(head: impl Into<Vec<u8>>, rest: impl Into<Vec<u8>>) -> SocketAddr {
    let (head, rest) = (head.into(), rest.into());
    server(move |mut stream| {
        let (head, rest) = (head.clone(), rest.clone());
        async move {
            let _ = stream.write_all(&head).await;
            while stream.write_all(&rest).await.is_ok() {}
        }
    })
    .await
}

/// A server that sends one octet every 20 ms.
async fn drips(octets: impl Into<Vec<u8>>) -> SocketAddr {
    let octets = octets.into();
    server(move |mut stream| {
        let octets = octets.clone();
        async move {
            for octet in octets {
                if stream.write_all(&[octet]).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    })
    .await
}

async fn drain(mut stream: TcpStream) {
    let mut octets = [0; 4096];
    while matches!(stream.read(&mut octets).await, Ok(1..)) {}
}

/// A server that reads everything and sends nothing.
async fn mute() -> SocketAddr {
    server(drain).await
}

/// An address without a listener; a socket reserves it until the tests end.
async fn nobody() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let at = socket.local_addr().unwrap();
    std::mem::forget(socket);
    at
}

#[tokio::test]
async fn an_open_port_is_all_that_tcp_asks() {
    assert_eq!(probe(CheckKind::Tcp, mute().await).await, "succeeded");
}

#[tokio::test]
async fn a_closed_port_is_refused_by_every_kind_of_probe() {
    let tls = unverified();
    for kind in [CheckKind::Tcp, CheckKind::Http(http()), CheckKind::Https(http(), tls), rtmp()] {
        assert_eq!(probe(kind, nobody().await).await, "connect: refused");
    }
}

#[tokio::test]
async fn a_mute_server_fails_at_the_deadline_and_the_layer_is_told() {
    let tls = unverified();
    let to = mute().await;
    assert_eq!(probe(CheckKind::Http(http()), to).await, "request: no answer within 2000 ms");
    assert_eq!(probe(CheckKind::Https(http(), tls), to).await, "tls: no answer within 2000 ms");
    assert_eq!(probe(rtmp(), to).await, "handshake: no answer within 2000 ms");
}

/// A loaded server is not a dead one.
#[tokio::test]
async fn who_connects_may_take_longer_than_who_does_not() {
    /// So long that a machine which stands still for a moment is in time.
    const LONGER: Duration = Duration::from_secs(8);
    let slow = server(|mut stream| async move {
        tokio::time::sleep(LONGER * 9 / 8).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        drain(stream).await;
    });
    let (aim, kind) = (aim(CheckKind::Tcp, slow.await), CheckKind::Http(http()));
    let aim = ProbeSpec {
        check: Arc::new(HealthCheck { timeout: 2 * LONGER, ..check(kind, aim.probe_addr.port()) }),
        ..aim
    };
    let (outcome, _) =
        run_probe(&aim, &SharedCheckState::new(&aim.check), &TargetProbeState::default(), LONGER).await;
    assert!(matches!(outcome, ProbeResult::Succeeded(took) if took > LONGER), "{outcome:?}");
}

#[tokio::test]
async fn http_status_headers_and_body_are_compared() {
    let to = says("HTTP/1.1 206 Partial\r\nX-Role: edge, live\r\nContent-Length: 5\r\n\r\nalive").await;
    let expect =
        |name: &str, value: &str| HttpCheck { expect_headers: vec![(name.into(), value.into())], ..http() };
    let cases = [
        (http(), "succeeded"),
        (
            HttpCheck { status: vec![(200, 200), (301, 302)], ..http() },
            "status: 206 for `/`, not 200, 301-302",
        ),
        (HttpCheck { body: Some("liv".into()), ..http() }, "succeeded"),
        (HttpCheck { body: Some("dead".into()), ..http() }, "body: does not contain `dead`"),
        (HttpCheck { method: HttpMethod::Head, ..http() }, "succeeded"),
        (expect("x-role", "live"), "succeeded"),
        (expect("x-role", ""), "succeeded"),
        (expect("x-role", "ingest"), "header: `x-role` does not contain `ingest`"),
        (expect("x-load", ""), "header: no `x-load`"),
    ];
    for (how, told) in cases {
        assert_eq!(probe(CheckKind::Http(how), to).await, told);
    }
}

#[tokio::test]
async fn http_asks_for_the_path_and_host_that_it_was_told() {
    let (asked, mut heard) = mpsc::channel(1);
    let to = server(move |mut stream| {
        let asked = asked.clone();
        async move {
            let mut octets = vec![0; 4096];
            let n = stream.read(&mut octets).await.unwrap();
            asked.send(String::from_utf8_lossy(&octets[..n]).into_owned()).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        }
    })
    .await;
    let headers = vec![("X-Token".into(), "t".into())];
    let how =
        HttpCheck { path: "/live?a=b".into(), host: Some("play.example.com".into()), headers, ..http() };
    assert_eq!(probe(CheckKind::Http(how), to).await, "succeeded");
    let request = heard.recv().await.unwrap().to_lowercase();
    for line in ["get /live?a=b http/1.1", "host: play.example.com", "x-token: t", "connection: close"] {
        assert!(request.lines().any(|said| said == line), "{line} is not in {request}");
    }
    assert_eq!(probe(CheckKind::Http(http()), to).await, "succeeded");
    assert!(heard.recv().await.unwrap().contains(&format!("host: {to}\r\n")));
}

#[tokio::test]
async fn http_failures_are_told() {
    let head = "HTTP/1.1 200 OK\r\n";
    let closed = "request: closed before the end of the answer";
    let wants_body = || HttpCheck { body: Some("alive".into()), ..http() };
    let cases = [
        (says("").await, http(), closed),
        (says(head).await, http(), closed),
        (says("SSH-2.0-OpenSSH_9.9\r\n").await, http(), "request: not HTTP/1.1"),
        (says(vec![0; 10_000]).await, http(), "request: not HTTP/1.1"),
        (
            repeats(head, "x-padding: ".to_owned() + &"p".repeat(1000) + "\r\n").await,
            http(),
            "request: not HTTP/1.1",
        ),
        (repeats(head.to_owned() + "x: ", "p".repeat(1000)).await, http(), "request: not HTTP/1.1"),
        (drips(head.repeat(10)).await, http(), "request: no answer within 2000 ms"),
        (repeats("", "HTTP/1.1 100 Continue\r\n\r\n").await, http(), "request: "),
        (says("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nali").await, wants_body(), "body: "),
        (
            repeats("HTTP/1.1 200 OK\r\n\r\n", "no".repeat(1000)).await,
            wants_body(),
            "body: does not contain `alive`",
        ),
        (
            repeats("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\na\r\n").await,
            wants_body(),
            "body: ",
        ),
    ];
    for (at, (to, how, told)) in cases.into_iter().enumerate() {
        let what = probe(CheckKind::Http(how), to).await;
        assert!(what.starts_with(told), "{at}: {what} is not {told}");
    }
}

/// An RTMP server that reads C0 and C1 and then sends these octets, again and again if it `repeats`.
async fn rtmp_server(octets: Vec<u8>, repeats: bool) -> SocketAddr {
    server(move |mut stream| {
        let octets = octets.clone();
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
            let _ = stream.write_all(&octets).await;
            while repeats && stream.write_all(&octets).await.is_ok() {}
            let _ = stream.shutdown().await;
            drain(stream).await;
        }
    })
    .await
}

/// A short AMF0 command as one chunk on chunk stream 3.
fn command(name: &str, transaction: f64) -> Vec<u8> {
    let body = [&[2, 0, name.len() as u8], name.as_bytes(), &[0], &transaction.to_be_bytes(), &[5]].concat();
    [&[3, 0, 0, 0, 0, 0, body.len() as u8, 20, 0, 0, 0, 0], &body[..]].concat()
}

#[tokio::test]
async fn rtmp_succeeds_where_connect_is_answered() {
    let before = [&[2, 0, 0, 0, 0, 0, 4, 5, 0, 0, 0, 0, 0, 0, 0, 16][..], &command("onBWDone", 0.0)].concat();
    let to = rtmp_server([&before[..], &command("_result", 1.0)].concat(), false).await;
    assert_eq!(probe(rtmp(), to).await, "succeeded");
}

#[tokio::test]
async fn rtmp_failures_are_told() {
    let bomb = vec![3, 0, 0, 0, 0xFF, 0xFF, 0xFF, 20, 0, 0, 0, 0];
    let no_chunk_size = vec![2, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let cases = [
        (says("").await, "handshake: closed"),
        (says([6; 4000]).await, "handshake: S0 says version 6, not 3"),
        (says("HTTP/1.1 400 Bad Request\r\n\r\n").await, "handshake: S0 says version 72, not 3"),
        (says([3; 1000]).await, "handshake: closed"),
        (drips([3; 1000]).await, "handshake: no answer within 2000 ms"),
        (
            rtmp_server(vec![], false).await,
            "application: closed after `connect`: is there such an application?",
        ),
        (rtmp_server(command("_error", 1.0), false).await, "application: `connect` refused:"),
        (
            rtmp_server(command("onBWDone", 0.0), true).await,
            "application: 64 KiB received, and no answer to `connect`",
        ),
        (rtmp_server(bomb, true).await, "application: a message longer than 64 KiB"),
        (rtmp_server(no_chunk_size, true).await, "application: a chunk size of zero, or over 31 bits"),
        (rtmp_server(vec![0xC7], true).await, "application: a chunk that continues nothing"),
    ];
    for (at, (to, told)) in cases.into_iter().enumerate() {
        assert_eq!(probe(rtmp(), to).await, told, "{at}");
    }
}

/// An https server with this certificate, and its roots as PEM.
async fn https_server(certificate: CertifiedKey<KeyPair>) -> (SocketAddr, Arc<[u8]>) {
    let roots = certificate.cert.pem().into_bytes().into();
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let to = server(move |stream| {
        let acceptor = acceptor.clone();
        async move {
            let Ok(mut stream) = acceptor.accept(stream).await else { return };
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nalive").await;
            let _ = stream.shutdown().await;
        }
    })
    .await;
    (to, roots)
}

#[tokio::test]
async fn https_demands_a_certificate_for_that_name_that_is_valid_now() {
    let named = generate_simple_self_signed(["play.example.com".into(), "127.0.0.1".into()]).unwrap();
    let (to, roots) = https_server(named).await;
    let trusting = |sni: Option<&str>| tls(sni, true, Some(roots.clone()));
    let https = |http, tls| CheckKind::Https(http, tls);
    let hosted = HttpCheck { host: Some("play.example.com:443".into()), ..http() };
    assert_eq!(probe(https(http(), trusting(Some("play.example.com"))), to).await, "succeeded");
    assert_eq!(probe(https(hosted, trusting(None)), to).await, "succeeded");
    assert_eq!(probe(https(http(), trusting(None)), to).await, "succeeded", "the address itself");
    let other = probe(https(http(), trusting(Some("other.example.com"))), to).await;
    assert!(other.starts_with("tls: invalid peer certificate"), "{other}");
    let strange = probe(https(http(), tls(None, true, None)), to).await;
    assert!(strange.starts_with("tls: invalid peer certificate"), "{strange}");
    let any = unverified();
    assert_eq!(probe(https(HttpCheck { body: Some("alive".into()), ..http() }, any), to).await, "succeeded");

    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
    let cert = params.self_signed(&key).unwrap();
    let (to, roots) = https_server(CertifiedKey { cert, signing_key: key }).await;
    let expired = probe(https(http(), tls(None, true, Some(roots))), to).await;
    assert!(expired.to_lowercase().contains("expired"), "{expired}");
}

#[tokio::test]
async fn https_to_a_server_that_speaks_something_else_fails_in_words() {
    let any = || unverified();
    for to in
        [says("HTTP/1.1 400 Bad Request\r\n\r\n").await, says("").await, repeats("", [0x16; 1000]).await]
    {
        let what = probe(CheckKind::Https(http(), any()), to).await;
        assert!(what.starts_with("tls: "), "{what}");
    }
}

#[tokio::test]
async fn what_is_wrong_with_the_check_itself_says_nothing_of_the_target() {
    let bad = HttpCheck { path: "not a path".into(), ..http() };
    assert!(
        probe(CheckKind::Http(bad), mute().await).await.starts_with("Local(\"the request cannot be made")
    );
    let roots = tls(None, true, Some(Arc::from(&b"?"[..])));
    assert!(probe(CheckKind::Https(http(), roots), mute().await).await.starts_with("Local(\"roots: "));
}

#[tokio::test]
async fn without_a_source_address_nothing_is_said_of_the_target() {
    // A link-local address without an interface: the kernel has no source address for it.
    let to: SocketAddr = "[fe80::1]:80".parse().unwrap();
    assert!(probe(CheckKind::Tcp, to).await.starts_with("Unsent("));
}

/// A running prober, and what it reports.
struct Watch {
    board: HealthTable,
    lists: watch::Sender<Arc<ProbeList>>,
    told: mpsc::Receiver<ProberMessage>,
}

fn list(board: &HealthTable) -> Arc<ProbeList> {
    Arc::new(ProbeList { targets: board.probe_list_entries(|_| false).collect(), ..ProbeList::default() })
}

impl Watch {
    fn new(kinds: &[(CheckKind, SocketAddr)], at_once: usize) -> Watch {
        let board = HealthTable::default().rebuild_for_targets(targets(kinds), Instant::now());
        let (lists, listed) = watch::channel(list(&board));
        let (tell, told) = mpsc::channel(64);
        tokio::spawn(runner::run_prober(listed, watch::channel(None).1, tell, at_once));
        Watch { board, lists, told }
    }

    fn reload(&mut self, kinds: &[(CheckKind, SocketAddr)]) {
        self.board = self.board.rebuild_for_targets(targets(kinds), Instant::now());
        self.lists.send(list(&self.board)).unwrap();
    }

    /// Takes the next message; the outcome, if it is one.
    async fn next(&mut self) -> Option<ProbeResult> {
        match self.told.recv().await.unwrap() {
            ProberMessage::StateReport(report) => {
                for (aim, known) in &report.statuses {
                    self.board.matching_targets(aim).for_each(|id| _ = self.board.update_status(id, known));
                }
                None
            }
            ProberMessage::Observation(observation) => Some(observation.timed.result),
            ProberMessage::Detail(..) | ProberMessage::Heartbeat { .. } => None,
        }
    }

    /// Waits until all these targets are down, which may take as long as is promised, and what this machine needs beside other tests.
    async fn until_down(&mut self, ids: &[u32]) {
        let promised = DetectionBound::worst_case(&check(CheckKind::Tcp, 1)).total() + Duration::from_secs(1);
        let (pulse, since) = (Pulse::start(), Instant::now());
        let took = self.until(ids, Verdict::Down).await;
        let stalled = pulse.stalled(since, Instant::now());
        assert!(took <= promised + stalled, "{took:?}, of which the machine stood still {stalled:?}");
    }

    /// Waits until all these targets have `verdict`, and returns the time that took.
    async fn until(&mut self, ids: &[u32], verdict: Verdict) -> Duration {
        let started = Instant::now();
        while ids.iter().any(|id| self.board.dated_verdict(TargetId(*id)).verdict != verdict) {
            let left = Duration::from_secs(30).saturating_sub(started.elapsed());
            let next = tokio::time::timeout(left, self.next());
            next.await.unwrap_or_else(|_| panic!("{ids:?} do not become {}", verdict.as_str()));
        }
        started.elapsed()
    }
}

fn targets(kinds: &[(CheckKind, SocketAddr)]) -> Vec<ProbeTarget> {
    let target = |(at, (kind, to)): (usize, &(CheckKind, SocketAddr))| {
        let address = IpAddr::from([192, 0, 2, at as u8]);
        let how = HealthCheck { key: kind.as_str().into(), ..check(kind.clone(), to.port()) };
        let key = TargetKey { cluster: "sin".into(), node: "n".into(), address, check: how.key.clone() };
        let aim = Arc::new(ProbeSpec { key, probe_addr: *to, check: Arc::new(how), named_host: None });
        ProbeTarget { cluster: ClusterId(0), node: 0, member: at as u8, check: CheckId(0), spec: aim }
    };
    kinds.iter().enumerate().map(target).collect()
}

#[tokio::test]
async fn a_first_outcome_is_a_verdict() {
    for (to, verdict) in [(mute().await, Verdict::Up), (nobody().await, Verdict::Down)] {
        let (mut watch, mut outcomes) = (Watch::new(&[(CheckKind::Tcp, to)], 100), 0);
        while watch.board.dated_verdict(TargetId(0)).verdict == Verdict::Unknown {
            outcomes += usize::from(watch.next().await.is_some());
        }
        assert_eq!((outcomes, watch.board.dated_verdict(TargetId(0)).verdict), (1, verdict));
    }
}

#[tokio::test]
async fn a_reload_keeps_verdicts_and_probes_what_is_new() {
    let (stays, new) = ((CheckKind::Tcp, mute().await), (CheckKind::Tcp, nobody().await));
    let mut watch = Watch::new(std::slice::from_ref(&stays), 100);
    watch.until(&[0], Verdict::Up).await;
    watch.reload(&[stays, new]);
    assert_eq!(watch.board.dated_verdict(TargetId(0)).verdict, Verdict::Up);
    watch.until(&[1], Verdict::Down).await;
    assert_eq!(watch.board.dated_verdict(TargetId(0)).verdict, Verdict::Up);
}

#[tokio::test]
async fn beyond_the_limit_of_probes_nothing_is_said_of_the_target() {
    let mut watch = Watch::new(&[(CheckKind::Tcp, mute().await)], 0);
    let outcome = loop {
        if let Some(outcome) = watch.next().await {
            break outcome;
        }
    };
    assert_eq!(outcome, ProbeResult::LocalError("0 probes are already in flight".into()));
    assert_eq!(watch.board.dated_verdict(TargetId(0)).verdict, Verdict::Unknown);
}

#[tokio::test]
async fn a_publisher_that_hears_nothing_for_a_while_holds_up_no_probe_and_hears_the_last_word() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = listener.local_addr().unwrap();
    let board = HealthTable::default().rebuild_for_targets(targets(&[(CheckKind::Tcp, to)]), Instant::now());
    let (_lists, listed) = watch::channel(list(&board));
    // A channel with room for one message, which is never read.
    let (tell, told) = mpsc::channel(1);
    tokio::spawn(runner::run_prober(listed, watch::channel(None).1, tell, 100));
    let mut accepted = 0;
    while accepted < 3 {
        listener.accept().await.unwrap();
        accepted += 1;
    }
    let mut watch = Watch { board, lists: watch::channel(Arc::default()).0, told };
    watch.until(&[0], Verdict::Up).await;
}

#[tokio::test]
async fn it_ends_when_nobody_listens_any_more() {
    let (lists, listed) = watch::channel(Arc::<ProbeList>::default());
    let (tell, _seen) = mpsc::channel(1);
    let running = tokio::spawn(runner::run_prober(listed, watch::channel(None).1, tell, 1));
    drop(lists);
    running.await.unwrap();
}

#[tokio::test]
async fn a_port_that_closes_is_down_as_promised_and_up_when_it_opens_again() {
    let listener = TcpListener::bind(free_port()).await.unwrap();
    let to = listener.local_addr().unwrap();
    let mut watch = Watch::new(&[(CheckKind::Tcp, to)], 100);
    watch.until(&[0], Verdict::Up).await;
    close(&listener);
    drop(listener);
    watch.until_down(&[0]).await;
    let _listener = TcpListener::bind(to).await.unwrap();
    watch.until(&[0], Verdict::Up).await;
}

#[tokio::test]
async fn nginx_that_is_killed_or_held_is_down_as_promised() {
    let Some(mut nginx) = nginx::start().await else { return };
    let tls = tls(None, true, Some(nginx.roots.clone()));
    let kinds = [
        (CheckKind::Http(http()), nginx.http),
        (CheckKind::Https(http(), tls), nginx.https),
        (rtmp(), nginx.rtmp),
    ];
    let mut watch = Watch::new(&kinds, 100);
    watch.until(&[0, 1, 2], Verdict::Up).await;

    nginx.signal("STOP");
    watch.until_down(&[0, 1, 2]).await;
    nginx.signal("CONT");
    watch.until(&[0, 1, 2], Verdict::Up).await;

    nginx.kill();
    watch.until_down(&[0, 1, 2]).await;
    let cause = watch.board.dated_verdict(TargetId(2)).cause.clone().unwrap();
    assert_eq!(cause.to_string(), "connect: refused");
}

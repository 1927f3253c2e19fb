//! Push checks with the right key, a wrong key and a frozen server: direct, encrypted and behind a proxy.
//!
//! SRT has no TLS, and HAProxy forwards no UDP: a passphrase and a UDP relay take their places.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns::health::check::{CheckKind, PUBLISH_TIMEOUT, SrtCheck, SrtRejectPolicy};
use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::nginx::Nginx;
use super::{FFMPEG, KEY, PASSPHRASE, SRT, check, listens, rtmp, shown, srt};
use crate::support::ports::free_port;
use crate::support::probing::LONG;
use crate::support::programs::{Program, found, found_from_conda, python_module};
use crate::support::web::{Prober, certificate, tls};

const HAPROXY: &str = "/usr/sbin/haproxy";

/// One way to reach a server.
#[derive(Clone)]
struct Route {
    name: &'static str,
    kind: CheckKind,
    at: SocketAddr,
    passphrase: Option<&'static str>,
}

/// Pushes over all routes at once, and requires that each outcome contains `expected`.
async fn expect(case: &str, routes: &[Route], key: &str, allowed: Duration, expected: &str) {
    let probe = |route: &Route| {
        let prober = Prober::new(route.kind.clone(), route.at).knowing(Some(key), route.passphrase);
        let name = route.name;
        async move { (name, prober.within(allowed).outcome().await) }
    };
    for (route, outcome) in routes.iter().map(probe).collect::<JoinSet<_>>().join_all().await {
        println!("{case}, {route}: {outcome}");
        assert!(outcome.contains(expected), "{case}, {route}: {outcome}");
    }
}

/// Tries the right key, a wrong key, which must fail with `refusal`, and the server stopped by SIGSTOP.
async fn run_matrix(name: &str, server: &Program, routes: &[Route], refusal: &str) {
    expect(&format!("{name}, right key"), routes, KEY, LONG, "succeeded").await;
    expect(&format!("{name}, wrong key"), routes, "wrong", LONG, refusal).await;
    server.signal("STOP");
    expect(&format!("{name}, frozen"), routes, KEY, PUBLISH_TIMEOUT, "no answer within").await;
    server.signal("CONT");
    expect(&format!("{name}, resumed"), routes, KEY, LONG, "succeeded").await;
}

/// A directory with a certificate and its key in `tls.pem`.
fn home_with_certificate() -> TempDir {
    let (home, certificate) = (tempfile::tempdir().unwrap(), certificate(30));
    fs::write(home.path().join("tls.pem"), certificate.cert.pem() + &certificate.signing_key.serialize_pem())
        .unwrap();
    home
}

/// The routes to an RTMP server, directly and through HAProxy, which runs until it is dropped.
async fn rtmp_routes(plain: CheckKind, server: SocketAddr) -> (Vec<Route>, Program) {
    let (home, [tcp, encrypted, impatient]) = (home_with_certificate(), [(); 3].map(|()| free_port()));
    let config = format!(
        "global\n maxconn 100\ndefaults\n mode tcp\n timeout connect 20s\n timeout client 60s\n timeout server 60s\n\
         listen plain\n bind {tcp}\n bind {encrypted} ssl crt tls.pem\n server one {server}\n\
         listen impatient\n bind {impatient}\n timeout client-fin 1ms\n timeout server-fin 1ms\n server one {server}\n"
    );
    fs::write(home.path().join("haproxy.cfg"), config).unwrap();
    let haproxy = Program::start_in(HAPROXY, &["-db", "-q", "-f", "haproxy.cfg"], home.path());
    listens(CheckKind::Rtmp(rtmp("live", None)), impatient).await;
    let route = |name, kind: &CheckKind, at| Route { name, kind: kind.clone(), at, passphrase: None };
    let routes = vec![
        route("direct", &plain, server),
        route("HAProxy", &plain, tcp),
        route("TLS by HAProxy", &over_tls(&plain), encrypted),
        route("HAProxy that closes when the client does", &plain, impatient),
    ];
    (routes, haproxy)
}

fn over_tls(plain: &CheckKind) -> CheckKind {
    let CheckKind::Rtmp(rtmp) = plain else { panic!("not RTMP: {plain:?}") };
    CheckKind::Rtmps(rtmp.clone(), tls(None))
}

/// The routes to an SRT listener, directly and through a relay.
async fn srt_routes(kind: CheckKind, server: SocketAddr, passphrase: Option<&'static str>) -> [Route; 2] {
    listens(srt(None), server).await;
    let routes = [("direct", server), ("UDP relay", udp_relay(server).await)];
    routes.map(|(name, at)| Route { name, kind: kind.clone(), at, passphrase })
}

/// Forwards datagrams to `server` and back, with a socket for each client, as a UDP load balancer does.
async fn udp_relay(server: SocketAddr) -> SocketAddr {
    let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let at = front.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut backs, mut datagram) = (HashMap::new(), [0; 2048]);
        while let Ok((length, client)) = front.recv_from(&mut datagram).await {
            let back = backs.entry(client).or_insert_with(|| relay_replies(front.clone(), client));
            back.send_to(&datagram[..length], server).await.unwrap();
        }
    });
    at
}

/// A socket whose received datagrams go to `client`.
fn relay_replies(front: Arc<UdpSocket>, client: SocketAddr) -> Arc<UdpSocket> {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    let back = Arc::new(UdpSocket::from_std(socket).unwrap());
    let receiver = back.clone();
    tokio::spawn(async move {
        let mut datagram = [0; 2048];
        while let Ok(length) = receiver.recv(&mut datagram).await {
            front.send_to(&datagram[..length], client).await.unwrap();
        }
    });
    back
}

/// MediaMTX with a user `probe` that may publish and read.
struct MediaMtx {
    rtmp: SocketAddr,
    rtmps: SocketAddr,
    srt: SocketAddr,
    program: Program,
    _home: TempDir,
}

impl MediaMtx {
    async fn start(passphrase: Option<&str>) -> Option<MediaMtx> {
        let [mediamtx] = found_from_conda(["mediamtx"])?;
        let (home, [rtmp, rtmps, over_srt]) = (home_with_certificate(), [(); 3].map(|()| free_port()));
        let settings = format!(
            "rtsp: no\nhls: no\nwebrtc: no\nrtmpAddress: {rtmp}\nrtmpsAddress: {rtmps}\nsrtAddress: {over_srt}\n\
             rtmpEncryption: optional\nrtmpServerKey: tls.pem\nrtmpServerCert: tls.pem\n\
             authInternalUsers: [{{ user: probe, pass: {KEY}, permissions: [{{ action: publish }}, {{ action: read }}] }}]\n\
             paths: {{ all_others: {{ srtPublishPassphrase: '{}' }} }}\n",
            passphrase.unwrap_or_default()
        );
        fs::write(home.path().join("mediamtx.yml"), settings).unwrap();
        let program = Program::start_in(&mediamtx, &["mediamtx.yml"], home.path());
        listens(srt(None), over_srt).await;
        Some(MediaMtx { rtmp, rtmps, srt: over_srt, program, _home: home })
    }
}

/// Starts libsrt_listener.py, and returns the routes to it.
async fn libsrt(
    mode: &str,
    latency_ms: u32,
    passphrase: Option<&'static str>,
) -> Option<([Route; 2], Program)> {
    let (python, at) = (python_module("ctypes").filter(|_| found(&[SRT]))?, free_port());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/pushes/libsrt_listener.py");
    let (port, latency_ms) = (at.port().to_string(), latency_ms.to_string());
    let words: Vec<_> = [script, &port, mode, KEY, &latency_ms].into_iter().chain(passphrase).collect();
    let listener = Program::start(python, &words);
    let push = SrtCheck {
        streamid: None,
        on_reject: SrtRejectPolicy::Fail,
        publish: Some("probe?key=${KEY}".into()),
    };
    Some((srt_routes(CheckKind::Srt(push), at, passphrase).await, listener))
}

async fn mediamtx_over_rtmp() {
    let Some(server) = MediaMtx::start(None).await else { return };
    let push = check("MediaMTX", "push");
    let (mut routes, _haproxy) = rtmp_routes(push.clone(), server.rtmp).await;
    routes.push(Route { name: "TLS", kind: over_tls(&push), at: server.rtmps, passphrase: None });
    run_matrix("MediaMTX, RTMP", &server.program, &routes, "publish: ").await;
}

async fn mediamtx_over_srt(name: &str, passphrase: Option<&'static str>) {
    let Some(server) = MediaMtx::start(passphrase).await else { return };
    let routes = srt_routes(check("MediaMTX", "push-srt"), server.srt, passphrase).await;
    run_matrix(name, &server.program, &routes, "stream: rejected").await;
}

async fn nginx_over_rtmp() {
    let Some(server) = Nginx::start().await else { return };
    let (routes, _haproxy) = rtmp_routes(check("nginx-rtmp", "push"), server.rtmp).await;
    run_matrix("nginx-rtmp", &server.program, &routes, "publish: closed after `publish`").await;
}

async fn libsrt_over_srt(name: &str, passphrase: Option<&'static str>) {
    let Some((routes, listener)) = libsrt("reads", 120, passphrase).await else { return };
    run_matrix(name, &listener, &routes, "stream: rejected").await;
}

/// Pushes once over each route to a libsrt listener.
async fn push_to_libsrt(mode: &str, latency_ms: u32, passphrase: Option<&'static str>, expected: &str) {
    let Some((routes, _listener)) = libsrt(mode, latency_ms, passphrase).await else { return };
    let case = format!("libsrt that {mode}, latency {latency_ms} ms, passphrase {}", passphrase.is_some());
    expect(&case, &routes, KEY, PUBLISH_TIMEOUT, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_succeeds_only_with_the_right_key_and_a_running_server_on_every_route() {
    if !found(&[HAPROXY]) {
        return;
    }
    tokio::join!(
        mediamtx_over_rtmp(),
        mediamtx_over_srt("MediaMTX, SRT", None),
        mediamtx_over_srt("MediaMTX, encrypted SRT", Some(PASSPHRASE)),
        nginx_over_rtmp(),
        libsrt_over_srt("libsrt", None),
        libsrt_over_srt("libsrt, encrypted", Some(PASSPHRASE)),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_srt_push_fails_if_libsrt_acknowledges_for_a_program_that_hangs() {
    let unread = "publish: the stream was accepted, and the server did not read it";
    tokio::join!(
        push_to_libsrt("never-accepts", 120, None, unread),
        push_to_libsrt("never-accepts", 120, Some(PASSPHRASE), unread),
        push_to_libsrt("never-reads", 120, None, unread),
        push_to_libsrt("never-reads", 1500, None, unread),
        // A program that reads late only because of its latency works, even if that exceeds the timeout.
        push_to_libsrt("reads", 1500, None, "succeeded"),
        push_to_libsrt("reads", 8000, None, "succeeded"),
    );
}

/// The outcome of a check in the section "Publish, then play back", after a replacement in its URLs.
async fn play_back(
    name: &str,
    at: SocketAddr,
    key: &str,
    (from, to): (&str, &str),
    allowed: Duration,
) -> String {
    const SECTION: &str = "Publish, then play back";
    let home = tempfile::tempdir().unwrap();
    let [script, key_file] = ["script", "key"].map(|file| home.path().join(file).display().to_string());
    fs::write(&script, shown(SECTION, "sh").remove(0)).unwrap();
    fs::write(&key_file, format!("{key}\n")).unwrap();
    let CheckKind::Exec(mut exec) = check(SECTION, name) else { panic!("`{name}` is not an exec check") };
    let urls = exec.command[2..].iter().map(|url| url.replace(from, to));
    exec.command = ["/bin/bash".into(), script, key_file].into_iter().chain(urls).collect();
    Prober::new(CheckKind::Exec(exec), at).within(allowed).outcome().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_play_back_recipe_succeeds_only_if_the_stream_comes_back() {
    let (Some(mediamtx), Some(nginx)) = (MediaMtx::start(None).await, Nginx::start().await) else { return };
    if !found(&[FFMPEG]) {
        return;
    }
    let (unchanged, for_nginx) = (("%key%", "%key%"), ("user=probe&pass=", "key="));
    let all = async |key| {
        <[String; 3]>::from(tokio::join!(
            play_back("play-back", mediamtx.rtmp, key, unchanged, LONG),
            play_back("play-back-srt", mediamtx.srt, key, unchanged, LONG),
            play_back("play-back", nginx.rtmp, key, for_nginx, LONG),
        ))
    };
    assert_eq!(all(KEY).await, ["succeeded"; 3]);
    let (over_rtmp, over_srt, undelivered) = tokio::join!(
        play_back("play-back", mediamtx.rtmp, "wrong", unchanged, LONG),
        play_back("play-back-srt", mediamtx.srt, "wrong", unchanged, LONG),
        // This application accepts streams, and lets nobody play them.
        play_back("play-back", nginx.rtmp, KEY, ("/live/", "/probe/"), Duration::from_secs(6)),
    );
    assert_eq!([over_rtmp, over_srt], ["command: the server did not accept the stream"; 2]);
    assert_eq!(undelivered, "command: no answer within 6000 ms");
}

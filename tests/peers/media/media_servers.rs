//! Probes real media servers and their real failure modes: nginx with its RTMP module (HLS),
//! node-media-server (HTTP-FLV), aiortc (ICE behind WHIP) and the reference gRPC server.

use crate::support::media;
use crate::support::probing::http_resource;
use crate::support::web;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, find_node_module, find_python_with_module};
use crate::support::web::TestProber;
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::{FlvCheck, GrpcCheck, HlsCheck, WhipCheck};
use tempfile::TempDir;

/// The time that a server may take to start and produce its first segment.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Probes until `is_expected` accepts the result, and returns that result.
async fn probe_until(prober: &TestProber, is_expected: impl Fn(&str) -> bool) -> String {
    let start = Instant::now();
    loop {
        let result = prober.probe_result().await;
        if is_expected(&result) {
            return result;
        }
        assert!(start.elapsed() < STARTUP_TIMEOUT, "timed out; last result: {result}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn is_success(result: &str) -> bool {
    result == "succeeded"
}

fn start_publisher(addr: SocketAddr, stream: &str) -> ChildProcess {
    ChildProcess::from_argv(media::ffmpeg_publish_command(addr, stream))
}

/// Starts an nginx that ingests RTMP and serves HLS, for tests that publish with ffmpeg. Returns its guards
/// and its RTMP and HTTP addresses, or `None` if a program is missing.
async fn start_hls_nginx() -> Option<((ChildProcess, TempDir), SocketAddr, SocketAddr)> {
    if !are_installed(&[media::NGINX_BINARY, media::RTMP_MODULE, "/usr/bin/ffmpeg"]) {
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let [rtmp, http] = [(); 2].map(|()| free_port());
    let nginx = ChildProcess::from_argv(media::nginx_command(dir.path(), rtmp, http));
    wait_for_rtmp(rtmp).await;
    Some(((nginx, dir), rtmp, http))
}

/// The example in docs/streaming.md: the address comes from HTTPDNS, and the server still receives the
/// host name.
#[tokio::test]
async fn encoder_publishes_to_an_address_from_httpdns() {
    let Some((_nginx, rtmp, http)) = start_hls_nginx().await else { return };
    let example =
        include_str!("../../../docs/streaming.md").lines().find(|line| line.starts_with("ffmpeg -")).unwrap();
    let (_, tail) = example.split_once(" -f flv ").unwrap();
    let tail = tail.replace("192.0.2.11", &rtmp.to_string()).replace('"', "");
    assert!(tail.starts_with("-rtmp_tcurl rtmp://ingest.live.example.com/"), "{tail}");
    let mut args = media::ffmpeg_publish_command(rtmp, "");
    args.pop();
    args.extend(tail.split_whitespace().map(String::from));
    let _encoder = ChildProcess::from_argv(args);
    let stream = HlsCheck {
        resource: http_resource("/hls/KEY.m3u8"),
        live: true,
        max_age: None,
        segments: Some(false),
    };
    probe_until(
        &TestProber::new(CheckKind::Hls(stream), http).with_timeout(Duration::from_secs(2)),
        is_success,
    )
    .await;
}

#[tokio::test]
async fn hls_probe_of_nginx_succeeds_only_while_a_publisher_is_active() {
    let Some((_nginx, rtmp, http)) = start_hls_nginx().await else { return };
    let hls = |live| HlsCheck {
        segments: Some(true),
        resource: http_resource("/hls/show.m3u8"),
        live,
        max_age: Some(Duration::from_secs(8)),
    };
    let prober = TestProber::new(CheckKind::Hls(hls(true)), http).with_timeout(Duration::from_secs(2));
    assert_eq!(prober.probe_result().await, "status: 404 for `/hls/show.m3u8`");

    let publisher = start_publisher(rtmp, "show");
    probe_until(&prober, is_success).await;
    // The probe keeps succeeding for longer than `max_age`.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(10) {
        assert_eq!(prober.probe_result().await, "succeeded");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    // A frozen publisher keeps its connection open, but sends nothing.
    publisher.send_signal("STOP");
    let result = probe_until(&prober, |result| !is_success(result)).await;
    assert!(result.starts_with("playlist: has not advanced for "), "{result}");
    publisher.send_signal("CONT");
    probe_until(&prober, is_success).await;

    // After the publisher is killed, nginx keeps serving the last playlist with status 200.
    drop(publisher);
    let result = probe_until(&prober, |result| !is_success(result)).await;
    assert!(result.starts_with("playlist: "), "{result}");
    let recorded = TestProber::new(CheckKind::Hls(hls(false)), http).with_timeout(Duration::from_secs(2));
    assert_eq!(recorded.probe_result().await, "succeeded");
}

async fn wait_for_rtmp(addr: SocketAddr) {
    let rtmp =
        steerdns_core::health::check::RtmpCheck { app: "live".into(), host: None, play: None, publish: None };
    probe_until(&TestProber::new(CheckKind::Rtmp(rtmp), addr), is_success).await;
}

/// For a stream without a publisher, node-media-server responds 200 and sends nothing. An `http` check would
/// accept that.
#[tokio::test]
async fn flv_probe_fails_when_node_media_server_returns_200_without_a_stream() {
    let Some(modules) = find_node_module("node-media-server") else { return };
    if !are_installed(&["/usr/bin/ffmpeg"]) {
        return;
    }
    let [rtmp, http] = [(); 2].map(|()| free_port());
    let args = media::node_media_server_command(rtmp, http);
    let _server = ChildProcess::start_in(&args[0], &args[1..], &modules);
    wait_for_rtmp(rtmp).await;
    let kind = CheckKind::Flv(FlvCheck { resource: http_resource("/live/show.flv") });
    let prober = TestProber::new(kind, http).with_timeout(Duration::from_secs(1));
    let result = probe_until(&prober, |result| !result.starts_with("connect: ")).await;
    assert!(
        result.starts_with("media: ") && result.contains(" within 1000 ms; the stream has stopped"),
        "{result}"
    );
    println!("node-media-server without a stream: {result}");

    let publisher = start_publisher(rtmp, "show");
    probe_until(&prober, is_success).await;
    // The server sends its cached frames even for a frozen stream.
    publisher.send_signal("STOP");
    let result = probe_until(&prober, |result| !is_success(result)).await;
    assert!(result.starts_with("media: received no new frame"), "{result}");
    println!("node-media-server with a stalled stream: {result}");
    publisher.send_signal("CONT");
    probe_until(&prober, is_success).await;

    drop(publisher);
    probe_until(&prober, |result| result.starts_with("media: ")).await;
}

/// The gRPC project's own server (C core), with a health service that knows two services.
const GRPC_SERVER_SCRIPT: &str = r#"
import sys, grpc
from concurrent import futures
known = {b'': 1, b'up': 1, b'down': 2}
def check(request, context):
    service = request[2:]
    if service not in known:
        context.abort(grpc.StatusCode.NOT_FOUND, 'unknown service')
    return bytes([8, known[service]])
health = grpc.method_handlers_generic_handler('grpc.health.v1.Health', {'Check': grpc.unary_unary_rpc_method_handler(check)})
server = grpc.server(futures.ThreadPoolExecutor(2))
if sys.argv[2] == 'health':
    server.add_generic_rpc_handlers((health,))
assert server.add_insecure_port(sys.argv[1])
server.start()
server.wait_for_termination()
"#;

#[tokio::test]
async fn grpc_probe_works_with_the_reference_server() {
    let Some(python) = find_python_with_module("grpc") else { return };
    let [healthy, bare] = [(); 2].map(|()| free_port());
    let _one = ChildProcess::start(python, &["-c", GRPC_SERVER_SCRIPT, &healthy.to_string(), "health"]);
    let _two = ChildProcess::start(python, &["-c", GRPC_SERVER_SCRIPT, &bare.to_string(), "none"]);
    let grpc = |service: &str| {
        let resource = http_resource("/grpc.health.v1.Health/Check");
        CheckKind::Grpc(GrpcCheck { resource, service: service.into() })
    };
    let prober =
        |service: &str, addr| TestProber::new(grpc(service), addr).with_timeout(Duration::from_secs(2));
    probe_until(&prober("", healthy), is_success).await;
    let cases = [
        ("up", "succeeded"),
        ("down", "application: service `down` reported NOT_SERVING"),
        ("other", "application: service `other` is not registered with the health service (NOT_FOUND)"),
    ];
    for (service, expected) in cases {
        assert_eq!(prober(service, healthy).probe_result().await, expected);
    }
    let result = probe_until(&prober("", bare), |result| !result.starts_with("connect: ")).await;
    assert_eq!(result, "application: the server does not implement grpc.health.v1 (UNIMPLEMENTED)");
}

/// A WHIP server with aiortc's ICE. It answers offers, reports its session count at `/count`, and ends
/// sessions on DELETE.
const WHIP_SERVER_SCRIPT: &str = r#"
import sys
from aiohttp import web
from aiortc import RTCPeerConnection, RTCSessionDescription
sessions = {}
async def begin(request):
    peer = RTCPeerConnection()
    await peer.setRemoteDescription(RTCSessionDescription(sdp=await request.text(), type='offer'))
    await peer.setLocalDescription(await peer.createAnswer())
    number = str(len(sessions) + 1)
    sessions[number] = peer
    return web.Response(status=201, headers={'Location': 'session/' + number}, content_type='application/sdp', text=peer.localDescription.sdp)
async def end(request):
    peer = sessions.pop(request.match_info['number'])
    await peer.close()
    return web.Response()
async def options(request):
    return web.Response(status=204, headers={'Accept-Post': 'application/sdp'})
async def count(request):
    return web.json_response({'sessions': len(sessions)})
app = web.Application()
app.add_routes([web.post('/whip', begin), web.options('/whip', options), web.delete('/session/{number}', end), web.get('/count', count)])
web.run_app(app, host='127.0.0.1', port=int(sys.argv[1]), print=None)
"#;

#[tokio::test]
async fn whip_probe_completes_ice_with_aiortc_and_leaves_no_session() {
    let Some(python) = find_python_with_module("aiortc") else { return };
    if find_python_with_module("aiohttp").is_none() {
        return;
    }
    let addr = free_port();
    let _server = ChildProcess::start(python, &["-c", WHIP_SERVER_SCRIPT, &addr.port().to_string()]);
    let whip = |post| CheckKind::Whip(WhipCheck { resource: http_resource("/whip"), post, token: None });
    let options = TestProber::new(whip(false), addr).with_timeout(Duration::from_secs(2));
    probe_until(&options, is_success).await;
    let sessions = |expected: f64| {
        let json =
            vec![("/sessions".to_owned(), steerdns_core::health::check::ExpectedJsonValue::Number(expected))];
        let http = steerdns_core::health::check::HttpCheck {
            path: "/count".into(),
            json,
            ..web::default_http_check()
        };
        TestProber::new(CheckKind::Http(http), addr)
    };
    // aiortc offers only this machine's non-loopback addresses, so the probe fails with that reason and ends
    // the session.
    let at_loopback = TestProber::new(whip(true), addr).with_timeout(Duration::from_secs(10));
    let result = at_loopback.probe_result().await;
    assert!(
        result.starts_with("ice: SDP answer has no UDP candidate for 127.0.0.1 (candidates: "),
        "{result}"
    );
    probe_until(&sessions(0.0), is_success).await;
    // If the node's published address is such an address but the node is probed on loopback, ICE reaches it
    // at the published address.
    let candidate = result.rsplit_once(": ").unwrap().1.split([',', ')']).next().unwrap().to_owned();
    let Ok(candidate) = candidate.parse::<SocketAddr>() else {
        println!("skipping ICE because this machine has only loopback addresses");
        return;
    };
    let at_candidate = TestProber::new(whip(true), addr)
        .with_timeout(Duration::from_secs(10))
        .with_node_address(candidate.ip());
    assert_eq!(at_candidate.probe_result().await, "succeeded");
    probe_until(&sessions(0.0), is_success).await;
}

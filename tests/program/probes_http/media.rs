//! Tests HLS and FLV probes against streams with and without media.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Response;
use steerdns_core::health::check::{CheckKind, HttpCheck};
use steerdns_core::health::http_resource::{FlvCheck, HlsCheck, HttpResource};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::support::checks::{CheckCase, wait_for_cases, write_cases};
use crate::support::fixture::ServerFixture;
use crate::support::probing::{EXPIRING_TIMEOUT, http_resource, timeout_for_result};
use crate::support::server_process::TEST_TIMEOUT;
use crate::support::web::{
    BufferedRequest, TestProber, default_http_check, generate_certificate, ok_response, probe_once, root_pem,
    start_web_server, status_response, tls_acceptor, tls_settings,
};

fn live_hls(path: &str) -> HlsCheck {
    HlsCheck { resource: http_resource(path), live: true, max_age: None, segments: Some(false) }
}

/// Returns a media playlist of three one-second segments, starting at `sequence`.
fn media_playlist(sequence: u64) -> String {
    let segments: String = (sequence..sequence + 3).map(|n| format!("#EXTINF:1.0,\nlive-{n}.ts\n")).collect();
    format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXT-X-MEDIA-SEQUENCE:{sequence}\n{segments}")
}

/// Starts a server that responds with the current value of `text`.
async fn spawn_text_server(text: &Arc<Mutex<String>>) -> SocketAddr {
    let text = text.clone();
    start_web_server(None, move |_| {
        let text = text.lock().unwrap().clone();
        async move { ok_response(text) }
    })
    .await
}

#[tokio::test]
async fn stalled_playlist_fails_after_max_age_and_recovers_with_the_next_segment() {
    // `max_age` would be raised for longer segments.
    let media_playlist = |sequence| media_playlist(sequence).replace("1.0,", "0.1,");
    let text = Arc::new(Mutex::new(media_playlist(7)));
    let addr = spawn_text_server(&text).await;
    let config = HlsCheck { max_age: Some(Duration::from_millis(300)), ..live_hls("/live.m3u8") };
    let prober = TestProber::new(CheckKind::Hls(config), addr);
    let started = std::time::Instant::now();
    assert_eq!(prober.probe_result().await, "succeeded", "the first probe");
    // The probe fails, but not before `max_age`.
    let result = loop {
        let result = prober.probe_result().await;
        if result != "succeeded" {
            break result;
        }
        assert!(started.elapsed() < TEST_TIMEOUT, "the stalled playlist never failed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(started.elapsed() >= Duration::from_millis(300));
    assert_eq!(result, "playlist: has not advanced for over 0.3 s; still waiting for segment 10");
    *text.lock().unwrap() = media_playlist(8);
    assert_eq!(prober.probe_result().await, "succeeded");
    *text.lock().unwrap() = media_playlist(0);
    assert_eq!(prober.probe_result().await, "succeeded", "a restarted stream counts as advancing");
}

#[tokio::test]
async fn ended_empty_and_invalid_playlists_are_reported() {
    let cases = [
        (media_playlist(1) + "#EXT-X-ENDLIST\n", "playlist: stream ended (EXT-X-ENDLIST) before segment 4"),
        ("#EXTM3U\n#EXT-X-TARGETDURATION:1\n".into(), "playlist: no segments (media sequence 0)"),
        ("<html>".into(), "playlist: not an HLS playlist (first line is not #EXTM3U)"),
        ("#EXTM3U\n".repeat(200_000), "body: exceeds the size limit of 1024 KiB"),
    ];
    for (text, expected) in cases {
        let addr = spawn_text_server(&Arc::new(Mutex::new(text))).await;
        let prober = TestProber::new(CheckKind::Hls(live_hls("/")), addr);
        assert_eq!(prober.probe_result().await, expected);
    }
    let recorded = HlsCheck { live: false, ..live_hls("/") };
    let addr = spawn_text_server(&Arc::new(Mutex::new(media_playlist(1) + "#EXT-X-ENDLIST\n"))).await;
    assert_eq!(probe_once(CheckKind::Hls(recorded), addr).await, "succeeded");
    let gone = start_web_server(None, |_| async { status_response(404, "") }).await;
    assert_eq!(probe_once(CheckKind::Hls(live_hls("/a.m3u8")), gone).await, "status: 404 for `/a.m3u8`");
}

/// Starts a server whose master playlist lists `variant`. The media playlist is at `/live/low/a.m3u8?t=1`.
async fn spawn_master_playlist_server(variant: &str) -> SocketAddr {
    let variant = variant.to_owned();
    start_web_server(None, move |request: BufferedRequest| {
        let text = match request.uri().to_string().as_str() {
            "/live/all.m3u8" => format!("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n{variant}\n"),
            "/live/low/a.m3u8?t=1" => media_playlist(3),
            _ => String::new(),
        };
        async move { if text.is_empty() { status_response(404, "") } else { ok_response(text) } }
    })
    .await
}

#[tokio::test]
async fn first_variant_of_a_master_playlist_is_followed_only_on_the_same_host() {
    let kind = || CheckKind::Hls(live_hls("/live/all.m3u8"));
    for variant in ["low/a.m3u8?t=1", "./low/../low/a.m3u8?t=1", "/live/low/a.m3u8?t=1"] {
        assert_eq!(
            probe_once(kind(), spawn_master_playlist_server(variant).await).await,
            "succeeded",
            "{variant}"
        );
    }
    assert_eq!(
        probe_once(kind(), spawn_master_playlist_server("https://cdn.example.com/a.m3u8").await).await,
        "playlist: cannot fetch the first variant `https://cdn.example.com/a.m3u8`: \
         URI uses a different scheme"
    );
    assert_eq!(
        probe_once(kind(), spawn_master_playlist_server("//cdn.example.com/a.m3u8").await).await,
        "playlist: cannot fetch the first variant `//cdn.example.com/a.m3u8`: \
         URI points to a different host or port"
    );
    assert_eq!(
        probe_once(kind(), spawn_master_playlist_server("gone.m3u8").await).await,
        "status: 404 for `/live/gone.m3u8`"
    );
    assert_eq!(
        probe_once(kind(), spawn_master_playlist_server("all.m3u8").await).await,
        "playlist: the first variant is itself a master playlist"
    );
}

/// Returns a 302 redirect to `location`.
fn redirect_response(location: &str) -> Response<Full<Bytes>> {
    Response::builder().status(302).header("location", location.as_bytes()).body(Full::default()).unwrap()
}

#[tokio::test]
async fn variants_and_redirects_may_have_spaces_and_non_ascii_names() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        match request.uri().to_string().as_str() {
            "/index.m3u8" => redirect_response("/直播 1/index.m3u8"),
            "/%E7%9B%B4%E6%92%AD%201/index.m3u8" => {
                ok_response("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n高清 a.m3u8\n")
            }
            "/%E7%9B%B4%E6%92%AD%201/%E9%AB%98%E6%B8%85%20a.m3u8" => {
                ok_response(media_playlist(1).replace("live-", "片段 "))
            }
            _ => status_response(404, ""),
        }
    })
    .await;
    assert_eq!(probe_once(CheckKind::Hls(live_hls("/index.m3u8")), addr).await, "succeeded");
    let missing =
        probe_once(CheckKind::Hls(live_hls("/live/all.m3u8")), spawn_master_playlist_server("é.m3u8").await)
            .await;
    assert_eq!(missing, "status: 404 for `/live/%C3%A9.m3u8`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_path_is_percent_encoded() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        if request.uri() == "/%C3%A9%20a%20b?c=%22d%22" {
            ok_response(media_playlist(1))
        } else {
            status_response(404, "")
        }
    })
    .await;
    let path = "path = '/é a%20b?c=\"d\"'";
    let cases = [("http", ""), ("whip", ""), ("hls", "live = false\nsegments = false")]
        .map(|(kind, keys)| CheckCase::expect_up(kind, &format!("{path}\n{keys}"), addr));
    let fixture = ServerFixture::new();
    write_cases(&fixture, &cases);
    wait_for_cases(&fixture.start_server(), &cases);
}

/// Since 1.18, MediaMTX redirects the first playlist request, and serves the other playlists only for URIs
/// with the session that it started.
#[tokio::test]
async fn mediamtx_stream_is_fetched_with_its_session() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        match request.uri().to_string().as_str() {
            "/live/index.m3u8" => redirect_response("/live/index.m3u8?cookieCheck=1"),
            "/live/index.m3u8?cookieCheck=1" => {
                ok_response("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nvideo1_stream.m3u8?session=5f\n")
            }
            "/live/video1_stream.m3u8?session=5f" => ok_response(media_playlist(3)),
            _ => status_response(401, ""),
        }
    })
    .await;
    assert_eq!(probe_once(CheckKind::Hls(live_hls("/live/index.m3u8")), addr).await, "succeeded");
    assert_eq!(
        probe_once(CheckKind::Hls(live_hls("/live/video1_stream.m3u8")), addr).await,
        "status: 401 for `/live/video1_stream.m3u8`"
    );
}

#[tokio::test]
async fn cross_host_and_endless_redirects_are_reported() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        match request.uri().path() {
            "/away.m3u8" => redirect_response("http://cdn.example.com/a.m3u8"),
            _ => redirect_response("/again.m3u8"),
        }
    })
    .await;
    assert_eq!(
        probe_once(CheckKind::Hls(live_hls("/away.m3u8")), addr).await,
        "status: cannot follow 302 redirect from `/away.m3u8` to `http://cdn.example.com/a.m3u8`: \
         URI points to a different host or port"
    );
    assert_eq!(
        probe_once(CheckKind::Hls(live_hls("/live.m3u8")), addr).await,
        "status: more than 5 redirects (last target: `/again.m3u8`)"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_is_followed_to_the_hostname_of_the_same_node() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        match request.headers()["host"].to_str().unwrap() {
            "a.sin.live.example.com" => ok_response(media_playlist(1)),
            _ => redirect_response("http://a.sin.live.example.com/live.m3u8"),
        }
    })
    .await;
    let clusters = format!(
        "check.edge = {{ kind = 'hls', path = '/live.m3u8', host = 'play.live.example.com' }}\n\
         [cluster.sin]\nplace = 'sin'\ncheck = 'edge'\n\
         node.a = {{ addresses = ['192.0.2.11'], probe = ['{addr}'] }}\n\
         node.b = {{ addresses = ['192.0.2.12'], probe = ['{addr}'] }}\n"
    );
    let fixture = ServerFixture::new();
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", "expose = 'nodes'\n[service.play]\n");

    let nodes = fixture.start_warm_server().cli_stdout(&["nodes"]);
    let refused: Vec<&str> = nodes.lines().filter(|line| line.contains("cannot follow 302")).collect();
    assert!(matches!(refused[..], [line] if line.contains("192.0.2.12")), "{nodes}");
}

#[tokio::test]
async fn playlist_over_tls_is_followed_with_its_host_and_headers() {
    let cert = generate_certificate(30);
    let fetched = Arc::new(AtomicU64::new(0));
    let count = fetched.clone();
    let addr = start_web_server(Some(tls_acceptor(&cert, &["http/1.1"])), move |request: BufferedRequest| {
        let is_authorized =
            request.headers()["host"] == "play.example.com" && request.headers()["x-token"] == "t";
        let text = match count.fetch_add(1, Ordering::Relaxed) {
            0 => "#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nhttps://play.example.com/low.m3u8\n".to_owned(),
            _ => media_playlist(1),
        };
        async move { if is_authorized { ok_response(text) } else { status_response(403, "") } }
    })
    .await;
    let mut config = tls_settings(Some(&root_pem(&cert)));
    config.sni = Some("127.0.0.1".into());
    let (host, headers) = (Some("play.example.com".into()), vec![("X-Token".into(), "t".into())]);
    let resource = HttpResource { host, headers, tls: Some(config), ..http_resource("/all.m3u8") };
    assert_eq!(probe_once(CheckKind::Hls(HlsCheck { resource, ..live_hls("/") }), addr).await, "succeeded");
    assert_eq!(fetched.load(Ordering::Relaxed), 2);
}

fn flv_check() -> CheckKind {
    CheckKind::Flv(FlvCheck { resource: http_resource("/live/a.flv") })
}

/// Starts a server that responds with 200 and `bytes` as a chunked body. It terminates the body if `ends` is
/// set, and otherwise stalls.
async fn spawn_streaming_server(bytes: &[u8], ends: bool) -> SocketAddr {
    let chunk = format!("{:x}\r\n", bytes.len());
    let chunk = if bytes.is_empty() { Vec::new() } else { [chunk.as_bytes(), bytes, b"\r\n"].concat() };
    let end: &[u8] = if ends { b"0\r\n\r\n" } else { b"" };
    let answer = [&b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"[..], &chunk, end].concat();
    spawn_raw_server(answer, false).await
}

async fn spawn_raw_server(answer: Vec<u8>, closes: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
                let _ = stream.write_all(&answer).await;
                while !closes && matches!(stream.read(&mut request).await, Ok(1..)) {}
            });
        }
    });
    addr
}

#[tokio::test]
async fn http_probe_fails_only_if_the_body_is_cut_off() {
    let cases = [
        ("Content-Length: 4\r\n\r\nok", true, false),
        ("Content-Length: 4\r\n\r\nok", false, false),
        ("Content-Length: 1000000\r\n\r\nok", true, false),
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n", true, false),
        ("Content-Length: 2\r\n\r\nok", true, true),
        ("Content-Length: 1000000\r\n\r\nok", false, true),
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", true, true),
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n", false, true),
        ("\r\nok", true, true),
    ];
    let probes = cases.map(|(rest, closes, passes)| {
        tokio::spawn(async move {
            let addr = spawn_raw_server(format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes(), closes).await;
            // A probe that looks for a text uses another HTTP client.
            for body in [None, Some("ok".into())] {
                let check = CheckKind::Http(HttpCheck { body, ..default_http_check() });
                let result = TestProber::new(check, addr).with_timeout(EXPIRING_TIMEOUT).probe_result().await;
                assert!(
                    result.starts_with(if passes { "succeeded" } else { "body: " }),
                    "{rest:?}, {closes}: {result}"
                );
            }
        })
    });
    for probe in probes {
        probe.await.unwrap();
    }
}

const FLV_HEADER: &[u8] = b"FLV\x01\x05\0\0\0\x09\0\0\0\0";
/// FLV tags for an H.264 configuration and a key frame, each followed by its length.
const AVC_CONFIG_TAG: &[u8] = &[9, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0x17, 0, 0, 0, 0, 0, 0, 0, 16];
const KEY_FRAME_TAG: &[u8] = &[9, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0x17, 1, 0, 0, 0, 0, 0, 0, 16];

#[tokio::test]
async fn flv_probe_requires_media_and_reports_what_is_missing() {
    let one_frame = [FLV_HEADER, AVC_CONFIG_TAG, KEY_FRAME_TAG].concat();
    let cases = [
        (spawn_streaming_server(&one_frame, false).await, "succeeded"),
        (
            spawn_streaming_server(&[], false).await,
            "media: received status 200 but no body within 2000 ms; the stream has stopped, or its \
             keyframes are over 10 s apart",
        ),
        (
            spawn_streaming_server(&[], true).await,
            "media: received status 200 but no body before the stream ended",
        ),
        (
            spawn_streaming_server(&FLV_HEADER[..5], false).await,
            "media: received only part of the FLV header within 2000 ms; the stream has stopped, or its \
             keyframes are over 10 s apart",
        ),
        (
            spawn_streaming_server(&[FLV_HEADER, AVC_CONFIG_TAG].concat(), false).await,
            "media: received an FLV header but no audio or video within 2000 ms; the stream has stopped, or its \
             keyframes are over 10 s apart",
        ),
        (
            spawn_streaming_server(&[FLV_HEADER, KEY_FRAME_TAG].concat(), true).await,
            "media: received frames without their decoder configuration (sequence header)",
        ),
        (spawn_streaming_server(b"<html>", true).await, "media: not an FLV stream (missing `FLV` signature)"),
        (
            start_web_server(None, |_| async { status_response(404, "") }).await,
            "status: 404 for `/live/a.flv`",
        ),
    ];
    for (addr, expected) in cases {
        let prober = TestProber::new(flv_check(), addr).with_timeout(timeout_for_result(expected));
        assert_eq!(prober.probe_result().await, expected);
    }
}

#[tokio::test]
async fn flv_probe_leaves_an_endless_stream_after_the_first_frame() {
    let addr = start_web_server(None, |_| async {
        let endless: Vec<u8> = [FLV_HEADER, AVC_CONFIG_TAG, &KEY_FRAME_TAG.repeat(100_000)].concat();
        Response::new(Full::new(Bytes::from(endless)))
    })
    .await;
    assert_eq!(probe_once(flv_check(), addr).await, "succeeded");
}

#[tokio::test]
async fn repeated_frame_brings_back_only_the_server_of_a_file() {
    const NO_NEW_FRAME: &str = "media: received no new frame; the stream may have stopped";
    let one_frame = [FLV_HEADER, AVC_CONFIG_TAG, KEY_FRAME_TAG].concat();

    let stalled = TestProber::new(flv_check(), spawn_streaming_server(&one_frame, false).await);
    assert_eq!(stalled.probe_result().await, "succeeded", "the first frame counts toward `rise`");
    for _ in 0..3 {
        assert_eq!(stalled.probe_result().await, NO_NEW_FRAME);
    }

    let addr = start_web_server(None, move |_| std::future::ready(ok_response(one_frame.clone()))).await;
    let file = TestProber::new(flv_check(), addr);
    assert_eq!(file.probe_result().await, "succeeded");
    assert_eq!(file.probe_result().await, NO_NEW_FRAME);
    let started = std::time::Instant::now();
    while file.probe_result().await != "succeeded" {
        assert!(started.elapsed() < TEST_TIMEOUT, "the file never passed");
    }
}

#[tokio::test]
async fn held_response_is_a_missing_stream_only_if_the_server_responds_otherwise() {
    const HANG: &str = "request: no response within 2000 ms";
    const MISSING: &str = "media: no response within 2000 ms for `/live/a.flv`, although the server responds; \
                           the stream may be missing";

    let mut probes = Vec::new();
    for (root_status, expected) in [(Some(404), MISSING), (Some(503), HANG), (Some(429), HANG), (None, HANG)]
    {
        let addr = start_web_server(None, move |request: BufferedRequest| async move {
            match root_status {
                Some(code) if request.uri().path() == "/" => status_response(code, ""),
                _ => std::future::pending().await,
            }
        })
        .await;
        for kind in [flv_check(), CheckKind::Hls(live_hls("/live/a.flv"))] {
            let prober = TestProber::new(kind, addr).with_timeout(EXPIRING_TIMEOUT);
            probes.push((tokio::spawn(async move { prober.probe_result().await }), expected));
        }
    }
    for (probe, expected) in probes {
        assert_eq!(probe.await.unwrap(), expected);
    }
}

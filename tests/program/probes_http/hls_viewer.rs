//! Tests that an HLS probe behaves like one viewer: it keeps its session and connection, and requests segments.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::{HlsCheck, HttpResource};
use steerdns_core::health::probe_details::ProbeDetail;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::support::web::{BufferedRequest, TestProber, ok_response, start_web_server, status_response};

fn hls_check(segments: bool) -> CheckKind {
    check_with_segments(Some(segments))
}

fn check_with_segments(segments: Option<bool>) -> CheckKind {
    let resource = HttpResource { path: "/a.m3u8".into(), host: None, headers: Vec::new(), tls: None };
    CheckKind::Hls(HlsCheck { resource, live: true, max_age: None, segments })
}

fn playlist(segments: &[&str]) -> String {
    let segments: String = segments.iter().map(|segment| format!("#EXTINF:60,\n{segment}\n")).collect();
    format!("#EXTM3U\n#EXT-X-TARGETDURATION:60\n{segments}")
}

fn master_playlist(variant: &str) -> String {
    format!("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n{variant}\n")
}

/// Returns the server's address and the text that it serves at `/a.m3u8`.
async fn start_segment_server() -> (SocketAddr, Arc<Mutex<String>>) {
    let listed = Arc::new(Mutex::new(String::new()));
    let text = Arc::clone(&listed);
    let addr = start_web_server(None, move |request: BufferedRequest| {
        let text = text.lock().unwrap().clone();
        async move {
            match request.uri().path() {
                "/a.m3u8" => ok_response(text),
                "/ok.m3u8" => ok_response(playlist(&["ok.ts"])),
                "/ok.ts" => ok_response(vec![0x47; 100_000]),
                "/empty.ts" => ok_response(""),
                "/page.ts" => ok_response("<!DOCTYPE html>"),
                "/private.ts" => status_response(403, ""),
                "/short.mp4" if request.headers()["range"] == "bytes=0-63" => ok_response(vec![0; 64]),
                "/hung.ts" => std::future::pending().await,
                _ => status_response(404, ""),
            }
        }
    })
    .await;
    (addr, listed)
}

#[tokio::test]
async fn each_new_segment_must_arrive_after_one_has_been_excused() {
    let (addr, listed) = start_segment_server().await;
    let (prober, unchecked) =
        (TestProber::new(hls_check(true), addr), TestProber::new(hls_check(false), addr));
    let missing = "status: 404 for `/gone.ts`";
    let steps: [(&[&str], &str); 12] = [
        (&["gone.ts", "ok.ts"], "succeeded"),
        (&["ok.ts"], "succeeded"),
        (&["gone.ts", "ok.ts"], "succeeded"),
        (&["gone.ts", "ok.ts"], missing),
        (&[], missing),
        (&["ok.ts", "ok.ts", "#EXT-X-GAP\ngone.ts"], "succeeded"),
        (&[], "succeeded"),
        (&["empty.ts", "ok.ts"], "media: segment `/empty.ts` is empty"),
        (&["ok.ts", "ok.ts", "page.ts"], "succeeded"),
        (&[], "succeeded"),
        // The newest segment may still be on its way.
        (&[], "succeeded"),
        (&["ok.ts"], "media: segment `/page.ts` is an HTML page"),
    ];
    let mut segments = Vec::new();
    for (added, expected) in steps {
        segments.extend(added);
        *listed.lock().unwrap() = playlist(&segments);
        assert_eq!(prober.probe_result().await, expected, "{segments:?}");
        assert_eq!(unchecked.probe_result().await, "succeeded");
    }
    *listed.lock().unwrap() = playlist(&["#EXT-X-MAP:BYTERANGE=\"9@0\",URI=\"gone.ts\"\nok.ts"]);
    assert_eq!(prober.probe_result().await, missing);
    *listed.lock().unwrap() = playlist(&["http://cdn.example.com/1.ts"]);
    let (result, details) = prober.probe().await;
    assert_eq!(result, "succeeded");
    assert!(details.iter().any(|detail| matches!(detail, ProbeDetail::Warning(Some(_)))), "{details:?}");
}

#[tokio::test]
async fn segments_are_checked_by_default_unless_they_have_always_needed_a_token() {
    let (addr, listed) = start_segment_server().await;
    let denied = "status: 403 for `/private.ts`";
    let cases: [(_, &[&str], _); 5] = [
        (None, &["gone.ts"], "status: 404 for `/gone.ts`"),
        (None, &["#EXT-X-MAP:URI=\"short.mp4\"\nok.ts"], "succeeded"),
        (None, &["private.ts"], "succeeded"),
        (None, &["ok.ts", "private.ts"], denied),
        (Some(true), &["private.ts"], denied),
    ];
    for (segments, successive_names, expected) in cases {
        let prober = TestProber::new(check_with_segments(segments), addr);
        let mut result = String::new();
        for name in successive_names {
            *listed.lock().unwrap() = playlist(&[name]);
            result = prober.probe_result().await;
        }
        assert_eq!(result, expected, "{segments:?}, {successive_names:?}");
    }
}

#[tokio::test]
async fn session_is_kept_until_the_server_ends_it() {
    // A session in the URL is recognized only by the second probe.
    for (variant, extra_sessions) in [(Some("/v.m3u8?id="), 1), (Some("/v.m3u8/"), 1), (None, 0)] {
        let sessions = Arc::new(Mutex::new((0, BTreeSet::new())));
        let shared = Arc::clone(&sessions);
        let addr = start_web_server(None, move |request: BufferedRequest| {
            let (started, open) = &mut *shared.lock().unwrap();
            let id = match variant {
                Some(prefix) => request.uri().to_string().strip_prefix(prefix).map(str::to_owned),
                None => {
                    request.headers().get("cookie").map(|cookie| cookie.to_str().unwrap().replace("id=", ""))
                }
            };
            let response = match id {
                Some(id) if open.contains(&id) => ok_response(playlist(&["1.ts"])),
                Some(_) => status_response(404, ""),
                None => {
                    *started += 1;
                    open.insert(started.to_string());
                    let master = variant
                        .map(|prefix| format!("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n{prefix}{started}\n"));
                    let mut response = ok_response(master.unwrap_or_else(|| playlist(&["1.ts"])));
                    if variant.is_none() {
                        response
                            .headers_mut()
                            .insert("set-cookie", format!("id={started}; Path=/").parse().unwrap());
                    }
                    response
                }
            };
            async move { response }
        })
        .await;
        let prober = TestProber::new(hls_check(false), addr);
        for round in 1..=2 {
            for _ in 0..10 {
                assert_eq!(prober.probe_result().await, "succeeded", "{variant:?}");
            }
            let (started, open) = &mut *sessions.lock().unwrap();
            assert_eq!(*started, round + extra_sessions, "{variant:?}");
            open.clear();
        }
    }
}

#[tokio::test]
async fn master_playlist_without_sessions_is_requested_by_every_probe() {
    let statuses = Arc::new(Mutex::new(vec![503, 200, 200, 200]));
    let addr = start_web_server(None, move |request: BufferedRequest| {
        let response = match request.uri().path() {
            "/a.m3u8" => status_response(
                statuses.lock().unwrap().pop().unwrap(),
                "#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nv.m3u8?q=720\n",
            ),
            _ => ok_response(playlist(&["1.ts"])),
        };
        async move { response }
    })
    .await;
    let prober = TestProber::new(hls_check(false), addr);
    for expected in ["succeeded", "succeeded", "succeeded", "status: 503 for `/a.m3u8`"] {
        assert_eq!(prober.probe_result().await, expected);
    }
}

#[tokio::test]
async fn session_in_a_cookie_is_kept_and_its_end_reveals_that_new_viewers_are_rejected() {
    // The server admits two viewers in total, and serves only the session with the ID in `open`.
    let sessions = Arc::new(Mutex::new((0, 0)));
    let shared = Arc::clone(&sessions);
    let addr = start_web_server(None, move |request: BufferedRequest| {
        let (started, open) = &mut *shared.lock().unwrap();
        let cookie = request.headers().get("cookie").map(|cookie| cookie.to_str().unwrap().to_owned());
        let response = match request.uri().path() {
            "/a.m3u8" if *started < 2 => {
                *started += 1;
                *open = *started;
                let mut response = ok_response(master_playlist("v.m3u8"));
                response.headers_mut().insert("set-cookie", format!("id={open}").parse().unwrap());
                response
            }
            "/v.m3u8" if cookie == Some(format!("id={open}")) => ok_response(playlist(&["1.ts"])),
            _ => status_response(401, ""),
        };
        async move { response }
    })
    .await;
    let prober = TestProber::new(hls_check(false), addr);
    for expected in ["succeeded", "succeeded", "status: 401 for `/a.m3u8`"] {
        for _ in 0..5 {
            assert_eq!(prober.probe_result().await, expected);
        }
        sessions.lock().unwrap().1 = 0;
    }
}

#[tokio::test]
async fn new_segment_may_time_out_once_the_node_has_delivered_one() {
    let (addr, listed) = start_segment_server().await;
    let prober = TestProber::new(hls_check(true), addr).with_timeout(Duration::from_secs(1));
    let steps: [(&[&str], &str); 5] = [
        (&["hung.ts"], "Local("),
        (&["ok.ts"], "succeeded"),
        (&["ok.ts", "hung.ts"], "succeeded"),
        (&["ok.ts", "gone.ts", "gone.ts", "ok.ts"], "status: 404"),
        (&["ok.ts", "ok.ts", "hung.ts"], "Local("),
    ];
    for (segments, expected) in steps {
        *listed.lock().unwrap() = playlist(segments);
        let result = prober.probe_result().await;
        assert!(result.starts_with(expected), "{segments:?}: {result}");
    }
}

#[tokio::test]
async fn timeouts_count_after_one_target_duration_although_new_segments_keep_appearing() {
    let (addr, listed) = start_segment_server().await;
    let prober = TestProber::new(hls_check(true), addr).with_timeout(Duration::from_secs(1));
    let (mut segments, mut results) = (vec!["ok.ts"], Vec::new());
    for _ in 0..5 {
        *listed.lock().unwrap() = playlist(&segments).replace(":60", ":2");
        results.push(prober.probe_result().await);
        segments.extend(["hung.ts"; 3]);
    }
    assert_eq!(results[0], "succeeded");
    assert_eq!(results[3..], ["request: no response within 1000 ms"; 2]);
}

#[tokio::test]
async fn uri_with_a_variable_is_checked_or_else_skipped_with_a_warning() {
    let (addr, listed) = start_segment_server().await;
    let playlists = [
        (playlist(&["{$v}.ts"]), "status: 404 for `/gone.ts`"),
        (playlist(&["#EXT-X-MAP:URI=\"{$v}.ts\"\nok.ts"]), "status: 404 for `/gone.ts`"),
        (master_playlist("{$v}.m3u8"), "status: 404 for `/gone.m3u8`"),
    ];
    for (text, missing) in playlists {
        for (definition, expected) in [
            ("NAME=\"v\",VALUE=\"ok\"", ("succeeded", false)),
            ("NAME=\"v\",VALUE=\"gone\"", (missing, false)),
            ("QUERYPARAM=\"v\"", ("succeeded", true)),
        ] {
            *listed.lock().unwrap() =
                text.replace("#EXTM3U", &format!("#EXTM3U\n#EXT-X-DEFINE:{definition}"));
            let (result, details) = TestProber::new(hls_check(true), addr).probe().await;
            let has_warning = details.iter().any(|detail| matches!(detail, ProbeDetail::Warning(Some(_))));
            assert_eq!((result.as_str(), has_warning), expected, "{definition} in {text}");
        }
    }
}

/// Serves a stream that takes five requests, and counts connections. After `max_responses`, the next request closes
/// its connection without notice. Every response includes `header`.
async fn start_closing_server(max_responses: usize, header: &'static str) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, connections) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, SeqCst);
            let (mut lines, mut responses) = (BufReader::new(stream).lines(), 0);
            while let Ok(Some(line)) = lines.next_line().await {
                let (status, body) = match line.split(' ').collect::<Vec<_>>()[..] {
                    ["GET", ..] if responses == max_responses => break,
                    ["GET", "/a.m3u8", _] => ("302 Found\r\nLocation: b.m3u8", "moved".to_owned()),
                    ["GET", "/b.m3u8", _] => ("200 OK", master_playlist("v.m3u8")),
                    ["GET", "/v.m3u8", _] => ("200 OK", playlist(&["#EXT-X-MAP:URI=\"init.mp4\"\n1.mp4"])),
                    ["GET", ..] => ("200 OK", "G".repeat(2000)),
                    ["connection:", "close"] => break,
                    _ => continue,
                };
                let response =
                    format!("HTTP/1.1 {status}\r\n{header}Content-Length: {}\r\n\r\n{body}", body.len());
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
                responses += 1;
            }
        }
    });
    (addr, connections)
}

#[tokio::test]
async fn requests_of_one_probe_share_a_connection_unless_the_server_closes_it() {
    for (max_responses, header, per_probe) in
        [(99, "", 1), (2, "", 3), (1, "Connection: close\r\n", 5), (0, "", 1)]
    {
        let (addr, connections) = start_closing_server(max_responses, header).await;
        let prober = TestProber::new(hls_check(true), addr);
        for probes in 1..=2 {
            let result = prober.probe_result().await;
            assert_eq!(result == "succeeded", max_responses > 0, "{result}");
            assert_eq!(connections.load(SeqCst), probes * per_probe, "{max_responses} responses");
        }
    }
}

fn gzip(text: &str) -> Vec<u8> {
    let mut compressed = Vec::new();
    flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::fast())
        .read_to_end(&mut compressed)
        .unwrap();
    compressed
}

#[tokio::test]
async fn compressed_playlist_is_read_within_the_size_limit_but_not_requested() {
    let text = playlist(&["ok.ts"]);
    let compressed = gzip(&text);
    for (encoding, body, expected) in [
        ("gzip", compressed.clone(), "succeeded"),
        ("X-Gzip", compressed.clone(), "succeeded"),
        ("identity", text.clone().into(), "succeeded"),
        ("identity", compressed.clone(), "playlist: not an HLS playlist"),
        ("gzip", compressed[..compressed.len() - 4].to_vec(), "body: invalid gzip data"),
        ("gzip", gzip(&(text + &"\n".repeat(1 << 20))), "body: exceeds the size limit"),
    ] {
        let addr = start_web_server(None, move |request: BufferedRequest| {
            assert!(!request.headers().contains_key("accept-encoding"));
            let mut response = ok_response(body.clone());
            response.headers_mut().insert("content-encoding", encoding.parse().unwrap());
            async move { response }
        })
        .await;
        let result = TestProber::new(hls_check(false), addr).probe_result().await;
        assert!(result.starts_with(expected), "{encoding}: {result}");
    }
}

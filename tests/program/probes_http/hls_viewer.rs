//! Tests that an HLS probe behaves like one viewer: it keeps its session, and requests segments.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::{HlsCheck, HttpResource};
use steerdns_core::health::probe_details::ProbeDetail;

use crate::support::web::{BufferedRequest, TestProber, ok_response, start_web_server, status_response};

fn hls_check(segments: bool) -> CheckKind {
    let resource = HttpResource { path: "/a.m3u8".into(), host: None, headers: Vec::new(), tls: None };
    CheckKind::Hls(HlsCheck { resource, live: true, max_age: None, segments })
}

fn playlist(segments: &[&str]) -> String {
    let segments: String = segments.iter().map(|segment| format!("#EXTINF:60,\n{segment}\n")).collect();
    format!("#EXTM3U\n#EXT-X-TARGETDURATION:60\n{segments}")
}

#[tokio::test]
async fn each_new_segment_must_arrive() {
    let listed = Arc::new(Mutex::new(String::new()));
    let text = Arc::clone(&listed);
    let addr = start_web_server(None, move |request: BufferedRequest| {
        let response = match request.uri().path() {
            "/a.m3u8" => ok_response(text.lock().unwrap().clone()),
            "/ok.ts" => ok_response(vec![0x47; 100_000]),
            "/empty.ts" => ok_response(""),
            "/page.ts" => ok_response("<!DOCTYPE html>"),
            _ => status_response(404, ""),
        };
        async move { response }
    })
    .await;
    let (prober, unchecked) =
        (TestProber::new(hls_check(true), addr), TestProber::new(hls_check(false), addr));
    let missing = "status: 404 for `/gone.ts`";
    let steps: [(&[&str], &str); 7] = [
        (&["gone.ts", "ok.ts"], "succeeded"),
        (&["ok.ts"], "succeeded"),
        (&["gone.ts", "ok.ts"], missing),
        (&[], missing),
        (&["ok.ts", "ok.ts", "#EXT-X-GAP\ngone.ts"], "succeeded"),
        (&["empty.ts"], "media: segment `/empty.ts` is empty"),
        (&["ok.ts", "ok.ts", "page.ts"], "media: segment `/page.ts` is an HTML page"),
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

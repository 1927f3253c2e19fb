//! Tests probes that evaluate response bodies: expected JSON values and load reports.

use std::time::Duration;

use http_body_util::Full;
use hyper::Response;
use steerdns_core::health::check::{CheckKind, ExpectedJsonValue, HttpCheck, HttpVersion};
use steerdns_core::health::load_source::{LoadMetric, LoadSource, PrometheusSeries};
use steerdns_core::health::probe_details::ProbeDetail;

use crate::support::server_process::TEST_TIMEOUT;
use crate::support::web::{
    BufferedRequest, TestProber, default_http_check, ok_response, probe_once, start_web_server,
    status_response,
};

/// Returns an HTTP check that expects `expected_value` at the JSON pointer `pointer`.
fn json_check(pointer: &str, expected_value: ExpectedJsonValue) -> CheckKind {
    CheckKind::Http(HttpCheck { json: vec![(pointer.into(), expected_value)], ..default_http_check() })
}

#[tokio::test]
async fn json_value_must_match_the_expected_value() {
    let text = r#"{"status":"ok","ready":true,"streams":[{"viewers":12}],"a/b":1.5}"#;
    let addr = start_web_server(None, move |_| async move { ok_response(text) }).await;
    let cases = [
        ("/status", ExpectedJsonValue::String("ok".into()), "succeeded"),
        ("/ready", ExpectedJsonValue::Boolean(true), "succeeded"),
        ("/streams/0/viewers", ExpectedJsonValue::Number(12.0), "succeeded"),
        ("/a~1b", ExpectedJsonValue::Number(1.5), "succeeded"),
        ("/status", ExpectedJsonValue::String("down".into()), r#"body: `/status` is "ok" (expected "down")"#),
        ("/ready", ExpectedJsonValue::Boolean(false), "body: `/ready` is true (expected false)"),
        ("/status", ExpectedJsonValue::Boolean(true), r#"body: `/status` is "ok" (expected true)"#),
        (
            "/streams/1/viewers",
            ExpectedJsonValue::Number(1.0),
            "body: `/streams/1/viewers` not found in the JSON response",
        ),
    ];
    for (pointer, expected_value, expected) in cases {
        assert_eq!(probe_once(json_check(pointer, expected_value), addr).await, expected);
    }
    let both = HttpCheck {
        body: Some("viewers".into()),
        json: vec![("/ready".into(), ExpectedJsonValue::Boolean(true))],
        ..default_http_check()
    };
    assert_eq!(probe_once(CheckKind::Http(both), addr).await, "succeeded");
}

#[tokio::test]
async fn invalid_or_oversized_json_is_reported() {
    let not_json = start_web_server(None, |_| async { ok_response("<html>") }).await;
    let result = probe_once(json_check("/ready", ExpectedJsonValue::Boolean(true)), not_json).await;
    assert!(result.starts_with("body: invalid JSON: "), "{result}");
    let serve_sized = |len: usize| {
        let text = format!(r#"{{"ready":true,"padding":"{}"}}"#, "p".repeat(len - 27));
        assert_eq!(text.len(), len);
        start_web_server(None, move |_| {
            let text = text.clone();
            async move { ok_response(text) }
        })
    };
    let kind = || json_check("/ready", ExpectedJsonValue::Boolean(true));
    assert_eq!(probe_once(kind(), serve_sized(65_536).await).await, "succeeded");
    assert_eq!(probe_once(kind(), serve_sized(65_537).await).await, "body: exceeds the size limit of 64 KiB");
    let http2 = HttpCheck {
        version: HttpVersion::Http2,
        json: vec![("/ready".into(), ExpectedJsonValue::Boolean(true))],
        ..default_http_check()
    };
    assert_eq!(probe_once(CheckKind::Http(http2), serve_sized(65_536).await).await, "succeeded");
    // JSON with absurdly deep nesting.
    let deep = start_web_server(None, |_| async { ok_response("[".repeat(60_000)) }).await;
    let result = probe_once(kind(), deep).await;
    assert!(result.starts_with("body: invalid JSON: "), "{result}");
}

fn response_with_load_header(header: &str, code: u16) -> Response<Full<bytes::Bytes>> {
    Response::builder().status(code).header("endpoint-load-metrics", header).body(Full::default()).unwrap()
}

#[tokio::test]
async fn load_header_is_reported_regardless_of_the_probe_result() {
    for (code, expected) in [(200, "succeeded"), (503, "status: 503 for `/` (expected 200-299)")] {
        let addr = start_web_server(None, move |_| async move {
            response_with_load_header(r#"JSON {"application_utilization":0.8}"#, code)
        })
        .await;
        let result = TestProber::new(CheckKind::Http(default_http_check()), addr).probe().await;
        assert_eq!(result, (expected.into(), vec![ProbeDetail::Load { used: 0.8 }]));
    }
    let addr = start_web_server(None, |_| async { response_with_load_header("JSON {", 200) }).await;
    assert_eq!(
        TestProber::new(CheckKind::Http(default_http_check()), addr).probe().await,
        ("succeeded".into(), vec![])
    );
}

/// Returns a successful probe result that reports the load `used` and no warning.
fn result_with_load(used: f64) -> (String, Vec<ProbeDetail>) {
    ("succeeded".into(), vec![ProbeDetail::Warning(None), ProbeDetail::Load { used }])
}

/// Returns a successful probe result with a warning that the load is missing for `reason`.
fn result_without_load(reason: &str) -> (String, Vec<ProbeDetail>) {
    (
        "succeeded".into(),
        vec![ProbeDetail::Warning(Some(format!("cannot read the node's load: {reason}").into()))],
    )
}

/// Returns an HTTP check that reads the load from the response body.
fn load_check(metric: LoadMetric, max: f64, rate: bool) -> CheckKind {
    CheckKind::Http(HttpCheck {
        load: Some(LoadSource { metric, max: Some(max), is_rate: rate, client_baseline: None }),
        ..default_http_check()
    })
}

#[tokio::test]
async fn higher_of_the_loads_in_header_and_body_counts() {
    for (body, expected) in [(r#"{"load":0.2}"#, 0.8), (r#"{"load":0.9}"#, 0.9), ("{}", 0.8)] {
        let addr = start_web_server(None, move |_| async move {
            response_with_load_header("TEXT cpu_utilization=0.8", 200)
                .map(|_| Full::new(bytes::Bytes::from(body)))
        })
        .await;
        let check = load_check(LoadMetric::Json("/load".into()), 1.0, false);
        let (_, mut details) = TestProber::new(check, addr).probe().await;
        details.retain(|detail| matches!(detail, ProbeDetail::Load { .. }));
        assert_eq!(details, [ProbeDetail::Load { used: expected }], "{body}");
    }
}

#[tokio::test]
async fn body_load_is_reported_and_a_missing_load_does_not_fail_the_probe() {
    let json = || load_check(LoadMetric::Json("/network/outBps".into()), 9e9, false);
    let addr =
        start_web_server(None, |_| async { ok_response(r#"{"network":{"outBps":4500000000}}"#) }).await;
    assert_eq!(TestProber::new(json(), addr).probe().await, result_with_load(0.5));
    let bodies = [
        ("", "the response body is not valid JSON"),
        ("{}", "`/network/outBps` matches nothing in the response body"),
        (r#"{"network":{"outBps":-1}}"#, "invalid value -1"),
    ];
    for (body, reason) in bodies {
        let addr = start_web_server(None, move |_| async move { ok_response(body) }).await;
        assert_eq!(TestProber::new(json(), addr).probe().await, result_without_load(reason), "{body}");
    }
    let series = PrometheusSeries::parse(r#"sent_bps{device="eth0"}"#).unwrap();
    let addr = start_web_server(None, |_| async {
        ok_response("sent_bps{device=\"eth0\"} 3\nsent_bps{device=\"lo\"} 5\n")
    })
    .await;
    let result = TestProber::new(load_check(LoadMetric::Prometheus(series), 4.0, false), addr).probe().await;
    assert_eq!(result, result_with_load(0.75));
    // A body as large as the output of Debian's node exporter on a machine with many disks and interfaces is
    // accepted, but there is a limit.
    let series = || LoadMetric::Prometheus(PrometheusSeries::parse("x").unwrap());
    let long = |lines: usize| format!("{}x 1\n", "node_cpu_seconds_total{cpu=\"0\"} 1\n".repeat(lines));
    let addr = start_web_server(None, move |_| async move { ok_response(long(10_000)) }).await;
    assert_eq!(TestProber::new(load_check(series(), 2.0, false), addr).probe().await, result_with_load(0.5));
    let addr = start_web_server(None, move |_| async move { ok_response(long(40_000)) }).await;
    let result = TestProber::new(load_check(series(), 2.0, false), addr).probe().await;
    assert_eq!(result, result_without_load("body: exceeds the size limit of 1024 KiB"));
}

#[tokio::test]
async fn client_count_is_reported_and_withdrawn_if_it_cannot_be_read() {
    let cases = [
        (200, r#"{"workers":[{"open":3},{"open":0},{"open":15}]}"#, Some(17)),
        (200, r#"{"workers":[{"open":1}]}"#, Some(0)),
        (200, "{}", None),
        (503, r#"{"workers":[{"open":1}]}"#, None),
    ];
    for (status, body, expected) in cases {
        let metric = LoadMetric::Json("/workers/*/open".into());
        let load = Some(LoadSource { metric, max: Some(100.0), is_rate: false, client_baseline: Some(1) });
        let check = CheckKind::Http(HttpCheck { load, ..default_http_check() });
        let addr = start_web_server(None, move |_| async move { status_response(status, body) }).await;
        let (_, mut details) = TestProber::new(check, addr).probe().await;
        details.retain(|detail| matches!(detail, ProbeDetail::Clients(_)));
        assert_eq!(details, [ProbeDetail::Clients(expected)], "{status} {body}");
    }
}

#[tokio::test]
async fn wildcard_in_the_pointer_gives_the_mean_over_threads() {
    let cases = [
        (r#"{"data":[{"load":10},{"load":40},{"name":"idle"},{"load":25}]}"#, result_with_load(0.25)),
        (r#"{"data":{"a":{"load":100},"b":{"load":0}}}"#, result_with_load(0.5)),
        (r#"{"data":{"*":{"load":75},"b":{"load":0}}}"#, result_with_load(0.75)),
        (r#"{"data":[]}"#, result_with_load(0.0)),
        (r#"{"data":7}"#, result_without_load("`/data/*/load` matches nothing in the response body")),
    ];
    for (body, expected) in cases {
        let addr = start_web_server(None, move |_| async move { ok_response(body) }).await;
        let mean = load_check(LoadMetric::Json("/data/*/load".into()), 100.0, false);
        assert_eq!(TestProber::new(mean, addr).probe().await, expected, "{body}");
    }
}

#[tokio::test]
async fn key_reaches_the_server_intact_and_is_redacted_in_errors() {
    let addr = start_web_server(None, |request: BufferedRequest| async move {
        let is_right =
            request.uri().query() == Some("secret=a%26b%3D") && request.headers()["x-key"] == "Basic a&b=";
        crate::support::web::status_response(if is_right { 200 } else { 401 }, "")
    })
    .await;
    let headers = || vec![("X-Key".into(), "Basic ${KEY}".into())];
    let prober_for = |path: &str| {
        TestProber::new(
            CheckKind::Http(HttpCheck { path: path.into(), headers: headers(), ..default_http_check() }),
            addr,
        )
    };
    assert_eq!(
        prober_for("/api?secret=${KEY}").with_secrets(Some("a&b="), None).probe_result().await,
        "succeeded"
    );
    assert_eq!(
        prober_for("/${KEY}").with_secrets(Some("wrong"), None).probe_result().await,
        "status: 401 for `/${KEY}` (expected 200-299)"
    );
    assert_eq!(
        prober_for("/api?secret=written").probe_result().await,
        "status: 401 for `/api?…` (expected 200-299)"
    );
}

#[tokio::test]
async fn counter_reports_its_rate_once_the_window_is_covered() {
    let started = std::time::Instant::now();
    let addr = start_web_server(None, move |_: BufferedRequest| {
        let sent = started.elapsed().as_micros();
        async move { ok_response(format!("sent_bytes_total {sent}\n")) }
    })
    .await;
    let series = LoadMetric::Prometheus(PrometheusSeries::parse("sent_bytes_total").unwrap());
    let prober = TestProber::new(load_check(series, 1_000_000.0, true), addr);
    assert_eq!(prober.probe().await, ("succeeded".into(), vec![]));
    let used = loop {
        let (result, details) = prober.probe().await;
        assert_eq!(result, "succeeded");
        if let [_, ProbeDetail::Load { used }] = details[..] {
            break used;
        }
        assert!(started.elapsed() < TEST_TIMEOUT, "no load was reported");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert!((0.7..=1.3).contains(&used), "{used}");
    assert!(started.elapsed() >= Duration::from_secs(6));
}

#[tokio::test]
async fn unfinished_body_does_not_fail_a_load_probe() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{").await;
        let _ = stream.read(&mut [0; 4096]).await;
    });
    let kind = load_check(LoadMetric::Json("/x".into()), 1.0, false);
    let prober = TestProber::new(kind, addr).with_timeout(Duration::from_secs(3));
    assert_eq!(prober.probe().await, result_without_load("timed out reading the response body"));
}

#[tokio::test]
async fn clients_of_all_streams_add_up_to_the_load_and_an_excessive_one_blames_max() {
    for (body, clients) in [("[1150,30,20,0]", 1200), ("[]", 0), ("[20000]", 20_000)] {
        let metric = LoadMetric::Json("/*".into());
        let load = Some(LoadSource { metric, max: Some(1000.0), is_rate: false, client_baseline: Some(0) });
        let check = CheckKind::Http(HttpCheck { load, ..default_http_check() });
        let addr = start_web_server(None, move |_| async move { ok_response(body) }).await;

        let (_, details) = TestProber::new(check, addr).probe().await;
        let [ProbeDetail::Clients(count), ProbeDetail::Warning(warning), ProbeDetail::Load { used }] =
            &details[..]
        else {
            panic!("{details:?}")
        };
        assert_eq!((*count, *used), (Some(clients), f64::from(clients) / 1000.0));
        assert_eq!(warning.as_ref().map(|text| text.contains("`max`")), (*used > 10.0).then_some(true));
    }
}

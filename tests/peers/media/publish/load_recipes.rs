//! Tests the documented `load` checks against mocks of the servers that the tests cannot install.

use std::time::Instant;

use serde_json::{Value, json};
use steerdns_core::health::probe_details::ProbeDetail;

use super::{KEY, documented_check, probe_until};
use crate::support::web::{TestProber, start_web_server, status_response};

/// Serves `page` until the `load` check of `section` passes and reads a load that `is_expected` accepts.
async fn wait_for_load(
    section: &str,
    page: impl Fn() -> Value + Clone + Send + Sync + 'static,
    is_expected: fn(f64) -> bool,
) {
    let address =
        start_web_server(None, move |_| std::future::ready(status_response(200, page().to_string()))).await;
    let prober = TestProber::new(documented_check(section, "load"), address).with_secrets(Some(KEY), None);

    let result = probe_until(&prober, |_, details| {
        details.iter().any(|detail| matches!(detail, ProbeDetail::Load { used } if is_expected(*used)))
    })
    .await;
    assert_eq!(result, "succeeded");
}

fn srs_page(cpu_percent: f64) -> Value {
    json!({ "code": 0, "data": { "self": { "cpu_percent": cpu_percent / 100.0 } } })
}

fn zlmediakit_page(cpu_percent: f64) -> Value {
    json!({ "code": 0, "data": [{ "load": cpu_percent }, { "load": cpu_percent }] })
}

/// The gauge is frozen at the speed of a full link.
fn ovenmediaengine_page(total_bytes: f64) -> Value {
    json!({ "response": { "avgThroughputOut": 9.4e8, "totalBytesOut": total_bytes } })
}

#[tokio::test]
async fn saturated_cpu_reads_as_an_overload() {
    wait_for_load("SRS", || srs_page(98.0), |load| load > 1.1).await;
    wait_for_load("ZLMediaKit", || zlmediakit_page(98.0), |load| load > 1.1).await;
}

#[tokio::test]
async fn moderately_busy_cpu_reads_below_low() {
    wait_for_load("SRS", || srs_page(60.0), |load| load < 0.8).await;
    wait_for_load("ZLMediaKit", || zlmediakit_page(60.0), |load| load < 0.8).await;
}

#[tokio::test]
async fn ovenmediaengine_reads_full_during_a_show_and_idle_after_it() {
    let start = Instant::now();
    let during_show = move || ovenmediaengine_page(start.elapsed().as_secs_f64() * 9.4e8 / 8.0);
    tokio::join!(
        wait_for_load("OvenMediaEngine", during_show, |load| (1.0..1.1).contains(&load)),
        wait_for_load("OvenMediaEngine", || ovenmediaengine_page(1e12), |load| load < 0.01),
    );
}

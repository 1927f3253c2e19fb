//! Tests that a running server records time series and query shares from its real counters.

use serde_json::{Value, json};

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{GERMANY, SINGAPORE, ServerFixture, fetch_status, play_query};
use crate::support::server_process::{ServerProcess, wait_until};

/// Returns whether the time series at the JSON `pointer` in the response to `GET path` has a positive value.
pub(super) fn has_recorded(server: &ServerProcess, path: &str, pointer: &str) -> bool {
    let series: Value = serde_json::from_str(&server.admin_get(path)).unwrap();
    let points = series.pointer(pointer).and_then(Value::as_array);
    points.into_iter().flatten().filter_map(Value::as_f64).any(|value| value > 0.0)
}

/// Returns the entry of the cluster `sin` in `/status`.
fn fetch_sin(server: &ServerProcess) -> Value {
    let status = fetch_status(server);
    status["clusters"].as_array().unwrap().iter().find(|cluster| cluster["cluster"] == "sin").unwrap().clone()
}

/// Sends `count` queries for the service from a client in `network`.
fn send_queries(server: &ServerProcess, network: &str, count: usize) {
    for _ in 0..count {
        server.query(&play_query(network));
    }
}

#[test]
fn series_are_recorded_and_survive_a_restart() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    send_queries(&server, SINGAPORE, 20);
    for _ in 0..20 {
        server.query(&TestQuery::new("missing.live.example.com.", "A"));
    }
    let has_everything = |server: &ServerProcess, range: &str| {
        let pointers = ["/clusters/0/answers_per_s", "/responses/1/per_s", "/healthy_nodes", "/probe_ms"];
        let path = format!("/series?range={range}&cluster=sin");
        pointers.into_iter().all(|pointer| has_recorded(server, &path, pointer))
    };
    wait_until("the queries are recorded", || has_everything(&server, "hour"));
    assert!(!has_recorded(&server, "/series?cluster=fra", "/clusters/0/answers_per_s"));
    assert!(server.stop().success());
    let server = fixture.start_warm_server();
    wait_until("the series are loaded", || {
        has_everything(&server, "hour") && has_everything(&server, "week")
    });
}

#[test]
fn status_shows_shares_of_queries_and_where_drained_traffic_went() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    wait_until("the first sample is taken", || fetch_sin(&server)["share"]["of"] == "address-space");
    send_queries(&server, SINGAPORE, 75);
    send_queries(&server, GERMANY, 25);
    let share = json!({ "fraction": 0.75, "of": "queries" });
    wait_until("the queries are counted", || fetch_sin(&server)["share"] == share);
    assert!(server.cli_stdout(&["status", "--format", "text"]).contains("75.0% of queries"));
    server.cli_stdout(&["drain", "sin", "--why", "test"]);
    wait_until("the drain is noticed", || fetch_sin(&server)["failover"]["before"] == share);
    send_queries(&server, SINGAPORE, 100);
    wait_until("the moved queries are counted", || fetch_sin(&server)["failover"]["to_of"] == "queries");
    let text = server.cli_stdout(&["status", "--format", "text"]);
    assert!(
        text.contains("sin  had 75.0% of this nameserver's queries; its queries now go to fra (100%)"),
        "{text}"
    );
}

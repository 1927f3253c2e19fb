//! Tests the alert for clients with no known location, as when the server sees only a proxy's address.

use serde_json::Value;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SINGAPORE, ServerFixture, play_query};
use crate::support::server_process::{ServerProcess, wait_until};

fn has_unlocated_alert(server: &ServerProcess) -> bool {
    let status: Value = serde_json::from_str(&server.admin_get("/status")).unwrap();
    status["wrong"].as_array().unwrap().iter().any(|problem| problem["alert"] == "ClientsUnlocated")
}

#[test]
fn status_reports_that_most_queries_have_no_known_location() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    for _ in 0..100 {
        server.query(&TestQuery::new("play.live.example.com.", "A"));
    }
    wait_until("the alert is listed", || has_unlocated_alert(&server));
    for _ in 0..300 {
        server.query(&play_query(SINGAPORE));
    }
    wait_until("the alert resolves", || !has_unlocated_alert(&server));
    assert_eq!(server.metric_sum("steerdns_unlocated_answers_total"), 100.0);
}

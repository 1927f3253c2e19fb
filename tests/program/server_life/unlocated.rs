//! A server that sees only the address of a proxy says so.

use serde_json::Value;

use crate::support::ask::Question;
use crate::support::served::{Served, until};
use crate::support::site::{SINGAPORE, World, play};

fn has_alert(served: &Served) -> bool {
    let status: Value = serde_json::from_str(&served.get("/status")).unwrap();
    status["wrong"].as_array().unwrap().iter().any(|wrong| wrong["alert"] == "ClientsUnlocated")
}

#[test]
fn status_reports_that_most_queries_have_no_known_location() {
    let world = World::new();
    let served = world.serve_warm();
    for _ in 0..100 {
        served.ask(&Question::new("play.live.example.com.", "A"));
    }
    until("the alert is listed", || has_alert(&served));
    for _ in 0..300 {
        served.ask(&play(SINGAPORE));
    }
    until("the alert has ended", || !has_alert(&served));
    assert_eq!(served.total("steerdns_unlocated_answers_total"), 100.0);
}

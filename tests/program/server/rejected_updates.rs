//! Tests that operators can see failed UPDATEs and masked wildcards on a running server.

use std::time::SystemTime;

use serde_json::Value;

use crate::support::fixture::{SERVER_TOML, ServerFixture, fetch_status};
use crate::support::packet_server::RawResponse;
use crate::support::server_process::{ServerProcess, connect_udp, udp_exchange, wait_until};
use crate::support::updates::{K8S_ZONE, encode_update, keys_toml, sign_message};

fn dynamic_zone_fixture() -> ServerFixture {
    let fixture = ServerFixture::new();
    add_dynamic_zone(&fixture, SERVER_TOML);
    fixture
}

/// Adds a dynamic zone to `fixture`, and writes `server_toml` with the zone's TSIG keys to steerdns.toml.
fn add_dynamic_zone(fixture: &ServerFixture, server_toml: &str) {
    let check = format!("[check.ingress]\nkind = \"tcp\"\nport = {}\n", fixture.backends[0].address.port());
    fixture.write_file("steerdns.toml", &format!("{server_toml}{}", keys_toml(&["ci", "sin"])));
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &check));
    fixture.write_file("zones/k8s.example.com.zone", K8S_ZONE);
    fixture.write_file(
        "zones/k8s.example.com.toml",
        "[dynamic]\nkeys = [\"ci\"]\nnetworks = [\"127.0.0.0/8\"]\nfrom = { sin = \"sin\" }\nservice = { check = \"ingress\" }\n",
    );
}

/// Sends an UPDATE signed with `key` and returns the RCODE.
fn send_update(server: &ServerProcess, key: &str, lines: &[&str]) -> u16 {
    let packet =
        sign_message(key, &encode_update(lines), SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    RawResponse::parse(&udp_exchange(&connect_udp(server.addresses[0]), &packet).unwrap()).message.rcode
}

/// Returns the entry for `alert` among the problems in `/status`, if any.
fn find_problem(server: &ServerProcess, alert: &str) -> Option<Value> {
    fetch_status(server)["wrong"].as_array().unwrap().iter().find(|entry| entry["alert"] == alert).cloned()
}

#[test]
fn a_batch_that_is_rejected_repeatedly_is_listed_and_counted() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    for _ in 0..3 {
        assert_eq!(send_update(&server, "ci", &["yx missing"]), 3);
        assert_eq!(send_update(&server, "sin", &["add shop 60 TXT a", "add admin 60 A 10.0.0.7"]), 5);
    }
    wait_until("status lists the rejections", || find_problem(&server, "UpdatesRejected").is_some());
    let entry = find_problem(&server, "UpdatesRejected").unwrap();
    assert_eq!([&entry["labels"]["zone"], &entry["labels"]["key"]], ["k8s.example.com.", "sin."]);
    let summary = entry["summary"].as_str().unwrap();
    assert!(
        ["cluster sin", "admin.k8s.example.com. A", "`networks`"].iter().all(|part| summary.contains(part)),
        "{summary}"
    );
    assert_eq!(send_update(&server, "sin", &["add shop 60 TXT a"]), 0);
    wait_until("the problem clears", || find_problem(&server, "UpdatesRejected").is_none());
    let count = |by: &str, result: &str| {
        server.metric(&format!(
            "steerdns_updates_total{{zone=\"k8s.example.com.\",by=\"{by}\",result=\"{result}\"}}"
        ))
    };
    assert_eq!(
        [count("sin", "rejected"), count("sin", "accepted"), count("keys", "prerequisite_failed")],
        [3.0, 1.0, 3.0]
    );
}

#[test]
fn a_tsig_failure_is_logged_and_counted() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    assert_eq!(send_update(&server, "typo", &["add a 60 TXT a"]), 9);
    server.wait_for_log(0, "UPDATE from 127.0.0.1 rejected: unknown TSIG key `typo`");
    assert_eq!(server.metric("steerdns_tsig_failures_total{cause=\"unknown_key\"}"), 1.0);
}

#[test]
fn a_challenge_that_masks_a_wildcard_is_listed_until_it_is_deleted() {
    let fixture = dynamic_zone_fixture();
    let server = fixture.start_server();
    assert_eq!(
        send_update(
            &server,
            "ci",
            &["add *.apps 60 A 192.0.2.1", "add _acme-challenge.shop.apps 60 TXT token"]
        ),
        0
    );
    wait_until("status names the host", || {
        find_problem(&server, "WildcardMasked")
            .is_some_and(|entry| entry["labels"]["name"] == "shop.apps.k8s.example.com.")
    });
    assert_eq!(send_update(&server, "ci", &["delete _acme-challenge.shop.apps"]), 0);
    wait_until("the problem clears", || find_problem(&server, "WildcardMasked").is_none());
}

#[test]
fn a_large_udp_update_needs_no_restart_after_a_reload_adds_the_first_key() {
    let fixture = ServerFixture::new();
    let server_toml = format!("{SERVER_TOML}[udp]\nthreads = 1\n");
    fixture.write_file("steerdns.toml", &server_toml);
    let server = fixture.start_server();
    add_dynamic_zone(&fixture, &server_toml);
    server.cli_stdout(&["reload"]);
    // After this exchange, the only UDP thread has seen the keys.
    assert_eq!(send_update(&server, "ci", &["add small 60 TXT a"]), 0);
    let lines: Vec<String> =
        (0..10).map(|index| format!("add t{index} 60 TXT {}", "x".repeat(200))).collect();
    assert_eq!(send_update(&server, "ci", &lines.iter().map(String::as_str).collect::<Vec<_>>()), 0);
}

//! Operators can see failed UPDATEs and masked names of a running server.

use std::time::SystemTime;

use serde_json::Value;

use crate::support::desk::Told;
use crate::support::served::{Served, client, exchange, until};
use crate::support::site::{SERVER, World, status};
use crate::support::updates::{K8S_ZONE, keys, signed, update};

fn world() -> World {
    let world = World::new();
    let check = format!("[check.ingress]\nkind = \"tcp\"\nport = {}\n", world.backends[0].at.port());
    world.write("steerdns.toml", &format!("{SERVER}{}", keys(&["ci", "sin"])));
    world.write("zones/clusters.toml", &world.clusters(&["sin-1", "sin-2"], &check));
    world.write("zones/k8s.example.com.zone", K8S_ZONE);
    world.write(
        "zones/k8s.example.com.toml",
        "[dynamic]\nkeys = [\"ci\"]\nnetworks = [\"127.0.0.0/8\"]\nfrom = { sin = \"sin\" }\nservice = { check = \"ingress\" }\n",
    );
    world
}

/// The RCODE of an UPDATE.
fn send(served: &Served, key: &str, lines: &[&str]) -> u16 {
    let packet = signed(key, &update(lines), SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    Told::read(&exchange(&client(served.addresses[0]), &packet).unwrap()).said.rcode
}

/// The entry of an alert among the problems in `status`.
fn problem(served: &Served, alert: &str) -> Option<Value> {
    status(served)["wrong"].as_array().unwrap().iter().find(|entry| entry["alert"] == alert).cloned()
}

#[test]
fn a_batch_that_is_rejected_repeatedly_is_listed_and_counted() {
    let world = world();
    let served = world.serve();
    for _ in 0..3 {
        assert_eq!(send(&served, "ci", &["yx missing"]), 3);
        assert_eq!(send(&served, "sin", &["add shop 60 TXT a", "add admin 60 A 10.0.0.7"]), 5);
    }
    until("status lists the rejections", || problem(&served, "UpdatesRejected").is_some());
    let entry = problem(&served, "UpdatesRejected").unwrap();
    assert_eq!([&entry["labels"]["zone"], &entry["labels"]["key"]], ["k8s.example.com.", "sin."]);
    let summary = entry["summary"].as_str().unwrap();
    assert!(
        ["cluster sin", "admin.k8s.example.com. A", "`networks`"].iter().all(|part| summary.contains(part)),
        "{summary}"
    );
    assert_eq!(send(&served, "sin", &["add shop 60 TXT a"]), 0);
    until("the problem ends", || problem(&served, "UpdatesRejected").is_none());
    let count = |by: &str, result: &str| {
        served.metric(&format!(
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
    let world = world();
    let served = world.serve();
    assert_eq!(send(&served, "typo", &["add a 60 TXT a"]), 9);
    served.until_logged(0, "UPDATE from 127.0.0.1 rejected: unknown TSIG key `typo`");
    assert_eq!(served.metric("steerdns_tsig_failures_total{cause=\"unknown_key\"}"), 1.0);
}

#[test]
fn a_challenge_that_masks_a_wildcard_is_listed_until_it_is_deleted() {
    let world = world();
    let served = world.serve();
    assert_eq!(
        send(&served, "ci", &["add *.apps 60 A 192.0.2.1", "add _acme-challenge.shop.apps 60 TXT token"]),
        0
    );
    until("status names the host", || {
        problem(&served, "WildcardMasked")
            .is_some_and(|entry| entry["labels"]["name"] == "shop.apps.k8s.example.com.")
    });
    assert_eq!(send(&served, "ci", &["delete _acme-challenge.shop.apps"]), 0);
    until("the problem ends", || problem(&served, "WildcardMasked").is_none());
}

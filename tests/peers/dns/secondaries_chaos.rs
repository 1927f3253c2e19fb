//! Kills and restarts a secondary while nodes fail and the zone changes. In the end it must give the same
//! answers as its primary.

use std::thread;
use std::time::{Duration, Instant};

use crate::dns::secondaries::{
    ORIGIN, assert_same_answers, installed_secondaries, query_primary, query_secondary, soa_query,
    soa_serial, start_with_secondary, zone_file,
};
use crate::support::fixture::{SERVICES_TOML, fetch_status, wait_for_verdict};
use crate::support::peers::{PeerKind, PeerServer};
use crate::support::server_process::{ServerProcess, wait_until, wait_until_with_details};

/// How long a secondary may lag before it gets another NOTIFY or an alert names it. It is allowed two minutes
/// to fetch a change, and is polled twice per minute.
const LAG_DETECTION_BOUND: Duration = Duration::from_secs(270);
/// The fixture's nodes and the indexes of their backends.
const NODES: [(&str, usize); 2] = [("fra-1", 2), ("sin-1", 0)];

#[test]
fn secondary_killed_during_outages_triggers_an_alert_and_catches_up() {
    thread::scope(|scope| {
        for (key_index, program) in installed_secondaries() {
            scope.spawn(move || run_scenario(key_index, program));
        }
    });
}

/// Returns the summary of the `SecondaryBehind` problem in `/status`, if there is one.
fn secondary_behind_summary(server: &ServerProcess) -> Option<String> {
    let status = fetch_status(server);
    let problems = status["wrong"].as_array()?;
    let entry = problems.iter().find(|problem| problem["alert"] == "SecondaryBehind")?;
    Some(entry["summary"].as_str()?.to_owned())
}

/// Waits until the secondary has the primary's serial, and compares all answers.
fn assert_catches_up(server: &ServerProcess, peer: &PeerServer) {
    let serials = || {
        [query_primary(server, &soa_query()), query_secondary(peer, &soa_query())]
            .map(|response| soa_serial(&response))
    };
    let describe = || {
        let ours: String = server.log_messages().iter().map(|message| format!("{message}\n")).collect();
        format!("{:?}: {:?}\n{ours}\n{}", peer.kind, serials(), peer.read_log())
    };
    let start = Instant::now();
    while serials()[0] != serials()[1] {
        assert!(start.elapsed() < LAG_DETECTION_BOUND, "the secondary does not catch up: {}", describe());
        thread::sleep(Duration::from_millis(100));
    }
    assert_same_answers(server, peer);
}

/// Kills and restarts a secondary that runs `program`: first briefly, then long enough to trigger an alert.
fn run_scenario(key_index: usize, program: PeerKind) {
    let (mut fixture, server, mut peer, _) =
        start_with_secondary(program, key_index, SERVICES_TOML, "export = \"health\"\n");
    let change_zone = |fixture: &crate::support::fixture::ServerFixture, extra: &str| {
        fixture.write_file("zones/live.example.com.zone", &zone_file(1, extra));
        server.cli_stdout(&["reload"]);
    };
    for (node, backend) in NODES {
        peer.kill();
        fixture.backends[backend].close();
        wait_for_verdict(&server, node, "down");
        change_zone(&fixture, &format!("added TXT \"{node}\"\n"));
        peer.restart();
        assert_catches_up(&server, &peer);
        peer.kill();
        fixture.backends[backend].open();
        wait_for_verdict(&server, node, "up");
        peer.restart();
        assert_catches_up(&server, &peer);
        assert_eq!(secondary_behind_summary(&server), None, "{program:?} was down only briefly");
    }

    peer.kill();
    change_zone(&fixture, "added TXT \"long after\"\n");
    let start = Instant::now();
    let summary = loop {
        match secondary_behind_summary(&server) {
            Some(summary) => break summary,
            None => assert!(start.elapsed() < LAG_DETECTION_BOUND, "{program:?} is down, but no alert fired"),
        }
        thread::sleep(Duration::from_millis(500));
    };
    assert!(start.elapsed() > Duration::from_secs(120), "{summary}");
    assert!(summary.starts_with(&format!("secondary {} has serial ", peer.address)), "{summary}");
    assert!(summary.contains(ORIGIN), "{summary}");
    peer.restart();
    let log = || format!("{program:?}\n{}", peer.read_log());
    wait_until_with_details("the alert resolves", || secondary_behind_summary(&server).is_none(), log);
    assert_catches_up(&server, &peer);
    wait_until("the alert stays resolved", || secondary_behind_summary(&server).is_none());
}

//! Tests `failback = "manual"`: the clients of a failed cluster stay on other clusters until
//! `steerdns clear`.

use serde_json::json;

use crate::support::fixture::{
    SERVICES_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::server_process::wait_until;

const SINGAPORE_ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

#[test]
fn manual_failback_waits_for_the_operator_even_after_a_crash() {
    let mut fixture = ServerFixture::new();
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    fixture.write_file(
        "zones/clusters.toml",
        &clusters.replace("[cluster.sin]\n", "[cluster.sin]\nfailback = \"manual\"\nramp = \"0s\"\n"),
    );
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
    wait_until("sin has failed", || resolve_play(&server, SINGAPORE) == ["203.0.113.11"]);
    fixture.backends[..2].iter_mut().for_each(|backend| backend.open());
    let (message, command) =
        ("cluster sin has recovered and is awaiting manual failback", "`steerdns clear sin`");
    let advice = server.wait_for_log(0, message);
    assert!(advice.contains(command), "{advice}");
    wait_for_verdict(&server, "sin-1", "up");
    wait_for_verdict(&server, "sin-2", "up");
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    wait_until("status shows the pending failback", || {
        let status = server.cli_stdout(&["status", "--format", "text"]);
        status.contains(message) && status.contains(command)
    });
    let explanation = server.cli_stdout(&["explain", "play.live.example.com", "--client", SINGAPORE]);
    assert!(explanation.contains("awaiting manual failback (run `steerdns clear sin`)"), "{explanation}");
    assert_eq!(server.metric("steerdns_cluster_held_back{cluster=\"sin\"}"), 1.0);

    // The pending failback survives a kill.
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    assert!(fetch_status(&server)["clusters"][1]["held_back_s"].is_u64());
    assert_eq!(server.cli_stdout(&["clear", "sin"]), "sin: clients are failing back\n");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(fetch_status(&server)["clusters"][1]["held_back_s"], json!(null));
    // The completed failback is persisted too.
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
}

#[test]
fn nodes_are_in_rotation_unless_every_service_awaits_failback() {
    for (failback, expected) in [("auto", "2/2 in rotation"), ("manual", "0/2 in rotation")] {
        let mut fixture = ServerFixture::new();
        let ingest = SERVICES_TOML.replace("play", "ingest");
        let services = format!("{SERVICES_TOML}failback = '{failback}'\n{ingest}failback = 'manual'\n");
        fixture.write_file("zones/live.example.com.toml", &services);
        let server = fixture.start_warm_server();
        fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
        wait_for_verdict(&server, "sin-1", "down");
        wait_for_verdict(&server, "sin-2", "down");

        fixture.backends[..2].iter_mut().for_each(|backend| backend.open());
        wait_for_verdict(&server, "sin-1", "up");
        wait_for_verdict(&server, "sin-2", "up");
        wait_until(expected, || {
            let status = server.cli_stdout(&["status", "--format", "text"]);
            status.contains("awaiting manual failback") && status.contains(expected)
        });
    }
}

#[test]
fn idle_standby_is_in_rotation_unless_it_awaits_failback() {
    let mut fixture = ServerFixture::new();
    let services = SERVICES_TOML.replace("policy = \"everywhere\"", "rule = [{ only = ['fra', 'sin'] }]");
    fixture.write_file("zones/live.example.com.toml", &format!("{services}failback = 'manual'\n"));
    let server = fixture.start_warm_server();
    let status = || server.cli_stdout(&["status", "--format", "text"]);

    fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
    wait_for_verdict(&server, "sin-1", "down");
    wait_for_verdict(&server, "sin-2", "down");
    fixture.backends[..2].iter_mut().for_each(|backend| backend.open());
    wait_for_verdict(&server, "sin-1", "up");
    wait_for_verdict(&server, "sin-2", "up");
    wait_until("the standby is out of rotation", || status().contains("0/2 in rotation"));

    server.cli_stdout(&["clear", "sin"]);
    wait_until("the standby is in rotation", || status().contains("2/2 in rotation"));
}

//! Tests reloading and starting with a configuration that violates an expectation.

use crate::support::fixture::{GERMANY, SINGAPORE, ServerFixture, resolve_play};
use crate::support::server_process::wait_until;

/// Expects clients in Singapore to get the Singapore cluster.
const EXPECTATION: &str = "[[expect]]\nname = \"play\"\nclient = { country = [\"SG\"] }\ngets = [\"sin\"]\n";
/// A rule that violates the expectation.
const VIOLATING_RULE: &str =
    "[[policy.everywhere.rule]]\nfrom = { country = [\"SG\"] }\nprefer = [\"fra\"]\n";

#[test]
fn violated_expectation_rejects_a_reload_and_a_restart_unless_nothing_better_is_saved() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.expect.toml", EXPECTATION);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], VIOLATING_RULE));
    let reload = server.run_cli(&["reload"]);
    let message = String::from_utf8(reload.stderr).unwrap();
    assert_eq!(reload.status.code(), Some(1));
    assert!(
        message.contains("live.example.com.expect.toml:4:8: error: `play.live.example.com.` A: "),
        "{message}"
    );
    assert!(message.contains("expected `sin`, but ") && message.contains(" gets `fra`\n"), "{message}");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    let last_good = fixture.path("state/last-good.tar");
    wait_until("the configuration is saved", || last_good.exists());
    drop(server);

    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    wait_until("an alert is raised", || server.admin_get("/status").contains("ReloadRefused"));
    drop(server);

    std::fs::remove_file(last_good).unwrap();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    assert!(server.log_messages().iter().any(|line| line.contains("fails its expectations")));
    wait_until("an alert is raised", || server.admin_get("/status").contains("ExpectationBroken"));
    fixture.write_file("zones/live.example.com.expect.toml", &EXPECTATION.replace("sin", "fra"));
    assert!(server.run_cli(&["reload"]).status.success());
}

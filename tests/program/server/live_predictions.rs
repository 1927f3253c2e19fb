//! Tests that the commands that predict a running server's answers start from its current state.

use serde_json::{Value, json};

use crate::support::fixture::{GERMANY, MockBackend, ServerFixture, resolve_play, wait_for_verdict};
use crate::support::server_process::{ServerProcess, run_steerdns};

/// Starts a server with a third cluster, lhr, whose only node is down.
fn start_without_london() -> (ServerFixture, ServerProcess) {
    let (fixture, mut london) = (ServerFixture::new(), MockBackend::start());
    london.close();
    let cluster = format!(
        "[cluster.lhr]\nplace = [51.51, -0.13]\n\
         node.lhr-1 = {{ addresses = [\"198.51.100.11\"], probe = [\"{}\"] }}\n",
        london.address
    );
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &cluster));
    let server = fixture.start_warm_server();
    wait_for_verdict(&server, "lhr-1", "down");
    (fixture, server)
}

/// Runs a command that must succeed, and parses its JSON output.
fn run_json(server: &ServerProcess, args: &[&str]) -> Value {
    serde_json::from_str(&server.cli_stdout(&[args, &["--format", "json"]].concat())).unwrap()
}

/// Returns the clusters to which the clients of fra go, according to the first of `groups` of services.
fn destinations_of_frankfurt(groups: &Value) -> Vec<&str> {
    let moves = groups[0]["moves"].as_array().unwrap().iter();
    moves.filter(|entry| entry["from"] == "fra").map(|entry| entry["to"].as_str().unwrap()).collect()
}

/// Returns whether a prediction has a warning that contains `text`.
fn has_warning(prediction: &Value, text: &str) -> bool {
    prediction["live"]["warnings"]
        .as_array()
        .unwrap()
        .iter()
        .any(|line| line.as_str().unwrap().contains(text))
}

#[test]
fn live_drill_does_not_fail_over_to_a_cluster_that_is_down() {
    let (fixture, server) = start_without_london();
    let offline = run_json(&server, &["drill", "--kill", "fra", "--offline"]);
    assert!(destinations_of_frankfurt(&offline["services"]).contains(&"lhr") && offline["live"].is_null());
    let live = run_json(&server, &["drill", "--kill", "fra", "--live"]);
    assert_eq!(destinations_of_frankfurt(&live["services"]), ["sin"]);
    assert!(live["queries"].is_null() && has_warning(&live, "address space"), "{live:#}");
    assert!(!has_warning(&live, "differs"), "{live:#}");
    let conditions = live["live"]["conditions"].as_array().unwrap();
    assert!(conditions.contains(&json!("cluster lhr: 1/1 nodes down")), "{live:#}");

    resolve_play(&server, GERMANY);
    server.cli_stdout(&["down", "sin", "--why", "a test"]);
    let live = run_json(&server, &["drill", "--kill", "fra", "--live"]);
    assert!(live["unanswered"].as_f64().unwrap() > 0.99, "{live:#}");
    let gate = ["drill", "--kill", "fra", "--fail-if-unanswered"];
    assert_eq!(server.run_cli(&gate).status.code(), Some(1), "the server's state applies by default");
    server.cli_stdout(&[&gate[..], &["--offline"]].concat());
    assert!(run_json(&server, &gate[..3])["queries"].is_null(), "only --live weights by queries");

    let report = fixture.path("drill.md");
    let text = server.cli_stdout(&["drill", "--kill", "fra", "--live", "--report", report.to_str().unwrap()]);
    for text in [text, std::fs::read_to_string(report).unwrap()] {
        assert!(text.contains("current state of cluster sin: 2/2 nodes forced down"), "{text}");
    }
}

#[test]
fn drill_fails_if_clients_already_get_no_healthy_node() {
    let (_fixture, server) = start_without_london();
    let gate = ["drill", "--kill", "lhr", "--fail-if-unanswered"];
    server.cli_stdout(&gate);

    let failed = server.run_cli(&[&gate[..], &["--down", "sin", "--down", "fra"]].concat());
    let stderr = String::from_utf8(failed.stderr).unwrap();
    assert!(failed.status.code() == Some(1) && stderr.contains("already get no healthy node"), "{stderr}");
}

#[test]
fn live_diff_and_explain_do_not_fail_over_to_a_cluster_that_is_down() {
    let (fixture, server) = start_without_london();
    let explain = ["explain", "play.live.example.com", "--client", GERMANY, "--down", "fra"];
    assert_eq!(run_json(&server, &explain)["cluster"], "sin");
    assert_eq!(run_json(&server, &[&explain[..], &["--offline"]].concat())["cluster"], "lhr");

    // The new version drains fra.
    let (changed, old_path) = (ServerFixture::new(), fixture.config_path());
    let clusters = std::fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    let drained = "[cluster.fra]\noverride = { verdict = \"drain\", why = \"a test\" }\n";
    changed.write_file("zones/clusters.toml", &clusters.replace("[cluster.fra]\n", drained));
    let new_path = changed.config_path();
    let [old, new] = [&old_path, &new_path].map(|path| path.to_str().unwrap());
    let diff = run_json(&server, &["diff", old, new, "--live"]);
    assert_eq!(destinations_of_frankfurt(&diff["moves"]), ["sin"]);
    let reversed = run_json(&server, &["diff", new, old, "--live"]);
    assert!(
        has_warning(&reversed, "differs from the configuration that the server is running"),
        "{reversed:#}"
    );
}

#[test]
fn explain_warns_if_it_cannot_get_the_state_of_a_server() {
    let fixture = ServerFixture::new();
    let output = run_steerdns(&["explain", "play.live.example.com", "--down", "fra"], &fixture.config_path());
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains("WARNING: this prediction ignores"), "{stderr}");
}

#[test]
fn live_drill_warns_about_a_share_that_is_not_applied_but_not_about_a_comment() {
    let fixture = ServerFixture::new();
    let write_share = |comment: &str, sin: u8| {
        let policy = format!("{comment}\n[policy.split]\nshare = {{ sin = {sin}, fra = {} }}\n", 100 - sin);
        fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &policy));
    };
    write_share("", 90);
    let server = fixture.start_warm_server();
    let warns = || {
        let drill = run_json(&server, &["drill", "--kill", "fra", "--live"]);
        has_warning(&drill, "differs from the configuration that the server is running")
    };

    write_share("# a comment", 90);
    assert!(!warns());
    write_share("", 10);
    assert!(warns());
}

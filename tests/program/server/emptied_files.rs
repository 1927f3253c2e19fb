//! Tests configuration files that lose their contents. A full disk, an interrupted copy or a failed template
//! can leave valid files that serve nothing.

use std::fs;
use std::process::Output;

use super::git_sync;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, alerts_json, fetch_status, resolve_play,
};
use crate::support::server_process::{ServerProcess, combined_output, wait_until, wait_until_with_details};

const SINGAPORE_ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

/// Waits until an alert of this kind is active and returns its summary.
fn wait_for_alert(server: &ServerProcess, kind: &str) -> String {
    let summary = || {
        let alerts = fetch_status(server)["alerts"].as_array().unwrap().clone();
        let is_active = |alert: &&serde_json::Value| alert["alert"] == kind && alert["stage"] != "ending";
        alerts.iter().find(is_active).map(|alert| alert["summary"].as_str().unwrap().to_owned())
    };
    wait_until_with_details(kind, || summary().is_some(), || format!("{:#?}", server.log_messages()));
    summary().unwrap_or_default()
}

/// Runs the backtick-quoted `steerdns` command in `message` that contains `keyword`.
fn run_suggested_command(server: &ServerProcess, message: &str, keyword: &str) -> Output {
    let command = message.split('`').find(|part| part.starts_with("steerdns ") && part.contains(keyword));
    let command = command.unwrap_or_else(|| panic!("no command with {keyword} found in: {message}"));
    let quoted: Vec<&str> = command.split('"').collect();
    let unquoted = quoted[0].split(' ').filter(|arg| !arg.is_empty()).skip(1);
    server.run_cli(&unquoted.chain(quoted.get(1).copied()).collect::<Vec<_>>())
}

#[test]
fn an_emptied_file_is_rejected_and_its_services_are_still_served() {
    let fixture = ServerFixture::new();
    let include = format!("{ZONE_TEXT}$INCLUDE hosts.inc\n");
    fixture.write_file("zones/live.example.com.zone", &include);
    fixture.write_file("zones/hosts.inc", "more A 192.0.2.60\n");
    let server = fixture.start_warm_server();
    let files = [
        ("zones/live.example.com.toml", SERVICES_TOML, "\u{feff}\r\n\n"),
        ("zones/live.example.com.toml", SERVICES_TOML, ""),
        ("zones/live.example.com.zone", &include, ""),
        ("zones/hosts.inc", "more A 192.0.2.60\n", ""),
        ("steerdns.toml", SERVER_TOML, " \n"),
    ];
    for (name, original, emptied) in files {
        fixture.write_file(name, emptied);
        let rejected = server.run_cli(&["reload"]);
        assert_eq!(rejected.status.code(), Some(1), "{name}: {}", combined_output(&rejected));
        assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES, "{name}");
        wait_until("an alert is raised", || alerts_json(&server).contains("ReloadRefused"));
        fixture.write_file(name, original);
        let applied = server.run_cli(&["reload"]);
        assert!(applied.status.success(), "{name}: {}", combined_output(&applied));
    }
}

#[test]
fn an_emptied_file_is_rejected_at_startup_until_an_operator_accepts_it() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    server.stop();
    fixture.write_file("zones/live.example.com.toml", "");
    let server = fixture.start_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    let rejected = server.run_cli(&["reload"]);
    assert!(
        combined_output(&rejected).contains("steerdns reload --accept-losses"),
        "{}",
        combined_output(&rejected)
    );
    assert!(server.run_cli(&["reload", "--accept-losses"]).status.success());
    assert_eq!(resolve_play(&server, SINGAPORE), [""; 0]);
}

#[test]
fn a_zone_that_never_had_services_may_have_an_empty_file() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/plain.test.zone", ZONE_TEXT);
    fixture.write_file("zones/plain.test.toml", "");
    let server = fixture.start_warm_server();
    fixture.write_file("zones/new.test.zone", ZONE_TEXT);
    fixture.write_file("zones/new.test.toml", "# later\n");
    let applied = server.run_cli(&["reload"]);
    assert!(applied.status.success(), "{}", combined_output(&applied));
}

const TWO_SERVICES: &str = "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nipv6 = \"off\"\n\
                            [service.ingest]\npolicy = \"everywhere\"\ncheck = \"edge\"\nipv6 = \"off\"\n";

#[test]
fn services_lost_by_truncation_are_reported_and_the_suggested_command_restores_them() {
    let fixture = ServerFixture::new();
    fixture.allow_destructive_reloads();
    fixture.write_file("zones/live.example.com.toml", TWO_SERVICES);
    let server = fixture.start_warm_server();
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    let count_ingest_answers = || {
        server.query(&TestQuery::new("ingest.live.example.com.", "A").with_subnet(SINGAPORE)).answers().len()
    };
    assert_eq!(count_ingest_answers(), 2);

    // Simulate a copy that was interrupted after the first service.
    let truncated = &TWO_SERVICES[..TWO_SERVICES.find("[service.ingest]").unwrap()];
    fixture.write_file("zones/live.example.com.toml", truncated);
    let applied = server.run_cli(&["reload"]);
    assert!(applied.status.success(), "{}", combined_output(&applied));
    assert!(
        combined_output(&applied).contains("ingest.live.example.com. is no longer served"),
        "{}",
        combined_output(&applied)
    );
    assert_eq!(count_ingest_answers(), 0);
    let summary = wait_for_alert(&server, "AnswersRemoved");
    assert!(summary.contains("ingest.live.example.com."), "{summary}");

    let reverted = run_suggested_command(&server, &summary, "last-good");
    assert!(reverted.status.success(), "{}", combined_output(&reverted));
    assert_eq!(count_ingest_answers(), 2);
    // The configuration on disk is unchanged and stays on hold, even after a restart.
    wait_for_alert(&server, "ReloadHeld");
    server.stop();
    let server = fixture.start_server();
    let summary = wait_for_alert(&server, "ReloadHeld");
    let accepted = run_suggested_command(&server, &summary, "accept-losses");
    assert!(accepted.status.success(), "{}", combined_output(&accepted));
    wait_until("all alerts are resolving", || {
        fetch_status(&server)["alerts"].as_array().unwrap().iter().all(|alert| alert["stage"] == "ending")
    });
}

#[test]
fn with_hold_a_truncated_cluster_list_and_an_override_of_all_nodes_need_confirmation() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let original = fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    fixture.write_file("zones/clusters.toml", &original[..original.find("[cluster.sin]").unwrap()]);
    let rejected = server.run_cli(&["reload"]);
    assert_eq!(rejected.status.code(), Some(1), "{}", combined_output(&rejected));
    assert!(
        combined_output(&rejected).contains("1 of 2 clusters is no longer used (sin)"),
        "{}",
        combined_output(&rejected)
    );
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    wait_for_alert(&server, "ReloadHeld");

    let down_all = ["down", "*", "--why", "a slip"];
    let rejected = server.run_cli(&down_all);
    assert_eq!(rejected.status.code(), Some(1), "{}", combined_output(&rejected));
    assert!(combined_output(&rejected).contains("--yes"), "{}", combined_output(&rejected));
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert!(server.run_cli(&["drain", "sin", "--why", "others are up"]).status.success());
    assert!(server.run_cli(&[&down_all[..], &["--yes"]].concat()).status.success());
    assert_eq!(resolve_play(&server, SINGAPORE), [""; 0]);
}

#[test]
fn with_hold_drained_nodes_are_removed_without_confirmation_by_a_reload_and_by_a_restart() {
    let all_nodes = ["sin-1", "sin-2", "sin-3", "sin-4"];
    let fixture = ServerFixture::new();
    let write_nodes =
        |nodes: &[&str]| fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(nodes, ""));
    write_nodes(&all_nodes);
    let server = fixture.start_warm_server();
    write_nodes(&all_nodes[..1]);
    assert_eq!(server.run_cli(&["reload"]).status.code(), Some(1), "the nodes are in service");
    for node in &all_nodes[1..] {
        assert!(server.run_cli(&["drain", node, "--why", "the event is over"]).status.success());
    }
    for nodes in [&all_nodes[..1], &all_nodes[..]] {
        write_nodes(nodes);
        let reload = server.run_cli(&["reload"]);
        assert!(reload.status.success(), "{}", combined_output(&reload));
    }
    wait_until("the nodes are saved", || {
        fs::read_to_string(fixture.path("state/offer.json")).is_ok_and(|text| text.contains("sin-4"))
    });
    server.stop();
    write_nodes(&all_nodes[..1]);
    let status = fetch_status(&fixture.start_server());
    let sin = status["clusters"].as_array().unwrap().iter().find(|cluster| cluster["cluster"] == "sin");
    assert_eq!(sin.unwrap()["nodes"].as_array().unwrap().len(), 1, "{status}");
}

#[test]
fn a_commit_that_empties_a_file_is_rejected_and_one_that_removes_it_can_be_rolled_back() {
    let (fixture, repository) = git_sync::git_fixture();
    fixture.allow_destructive_reloads();
    let first = git_sync::commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    let services = "upstream/zones/live.example.com.toml";
    fixture.write_file(services, "");
    repository.commit_all("emptied");
    let summary = wait_for_alert(&server, "CommitRefused");
    assert!(summary.contains("zones/live.example.com.toml` has become empty"), "{summary}");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);

    fs::remove_file(fixture.path(services)).unwrap();
    repository.commit_all("removed");
    let summary = wait_for_alert(&server, "AnswersRemoved");
    assert_eq!(resolve_play(&server, SINGAPORE), [""; 0]);
    let reverted = run_suggested_command(&server, &summary, "rollback");
    assert!(
        reverted.status.success() && combined_output(&reverted).contains(&first[..12]),
        "{}",
        combined_output(&reverted)
    );
    wait_until("all nodes are back in rotation", || resolve_play(&server, SINGAPORE) == SINGAPORE_ADDRESSES);
}

#[test]
fn only_the_loss_of_the_last_nameserver_address_is_held() {
    let fixture = ServerFixture::new();
    let write_zone = |records: &str| {
        fixture.write_file("zones/live.example.com.zone", &ZONE_TEXT.replace("ns1 A 192.0.2.53\n", records));
    };
    write_zone("");
    let server = fixture.start_warm_server();
    for (records, is_applied) in [
        ("other TXT \"there was no address before either\"\n", true),
        ("* A 192.0.2.53\n", true),
        ("", false),
        ("ns1 A 192.0.2.53\n", true),
        ("@ NS ns2\nns2 AAAA 2001:db8::53\n", true),
        ("* A 192.0.2.80\n", false),
        ("* CNAME play\n", false),
        ("@ NS play\n", true),
        ("@ NS ns.example.net.\n", true),
        ("", false),
    ] {
        write_zone(records);
        let output = server.run_cli(&["reload"]);
        assert_eq!(output.status.success(), is_applied, "{records}{}", combined_output(&output));
    }
    wait_for_alert(&server, "ReloadHeld");
    server.cli_stdout(&["reload", "--accept-losses"]);
}

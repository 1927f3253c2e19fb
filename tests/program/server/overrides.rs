//! Tests overrides on a running server: `drain`, `down`, `up`, `clear` and `overrides`.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use steerdns_core::base::time::{format_display_time, format_rfc3339};
use steerdns_io::clock::unix_now;

use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, play_query, resolve_play,
    wait_for_verdict,
};
use crate::support::mock_webhook::MockWebhook;
use crate::support::server_process::{
    ServerProcess, run_steerdns, stderr_text, wait_until, wait_until_with_details,
};

const SINGAPORE_ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

/// Returns the reply to `drain` or `down` without its last line, which must report the fixture's TTL.
fn without_cache_time(reply: &str) -> &str {
    let (rest, cache_time) = reply.split_once("caches may return the node").unwrap();
    assert!(cache_time.contains(" for 5s") && cache_time.lines().count() == 1, "{reply}");
    rest
}

const BY_ANA: [&str; 4] = ["--why", "disk replaced", "--who", "ana"];

#[test]
fn drain_applies_before_the_command_returns_and_survives_a_crash_until_cleared() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    let reply = server.cli_stdout(&[&["drain", "sin/sin-1", "--for", "2h"], &BY_ANA[..]].concat());
    assert_eq!(
        without_cache_time(&reply),
        "sin/sin-1 (1 node): drain for 2h\nclients move to the remaining nodes of sin\n"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[1..]);
    let first_override = |server: &ServerProcess| {
        let mut entry = fetch_status(server)["overrides"][0].clone();
        let remaining_secs = entry["ends_in_s"].as_u64().unwrap();
        assert!((7000..=7200).contains(&remaining_secs), "{remaining_secs}");
        entry["ends_in_s"] = Value::Null;
        entry["age_s"] = Value::Null;
        assert_eq!(entry["progress"].take()["cache_time_s"], 5);
        entry
    };
    let entry = json!({
        "target": "sin/sin-1", "verdict": "drain", "why": "disk replaced", "who": "ana",
        "age_s": null, "begins": null, "begins_in_s": null, "ends_in_s": null, "nodes": ["sin/sin-1"], "fleet": false, "in_files": [], "kept": true,
        "progress": null,
    });
    assert_eq!(first_override(&server), entry);
    // The server is killed, but a confirmed override is already on disk.
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[1..]);
    assert_eq!(first_override(&server), entry);
    let listing = server.cli_stdout(&["overrides"]);
    assert!(
        listing.starts_with("sin/sin-1  drain  expires in ") && listing.lines().count() == 1,
        "{listing}"
    );
    assert!(listing.contains(", 1 node, set by ana: disk replaced ("), "{listing}");
    let explanation = server.cli_stdout(&["explain", "play.live.example.com", "--client", SINGAPORE]);
    assert!(explanation.contains("drain by ana: disk replaced"), "{explanation}");
    assert_eq!(
        server.cli_stdout(&["clear", "sin/sin-1"]),
        "sin/sin-1: override cleared; health checks apply again\n"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(server.cli_stdout(&["overrides"]), "no overrides\n");
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES, "a cleared override is not restored");
}

#[test]
fn down_reports_where_clients_go_and_clear_accepts_the_same_flags() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let message = server.cli_stdout(&[&["down", "sin"], &BY_ANA[..]].concat());
    assert!(message.contains("\nclients move to fra\n"), "{message}");
    let cleared = server.cli_stdout(&[&["clear", "sin", "--format", "json"], &BY_ANA[..]].concat());
    let cleared: Value = serde_json::from_str(&cleared).unwrap();
    assert_eq!(cleared["outcome"], "sin: override cleared; health checks apply again");
    server.cli_stdout(&[&["reload"], &BY_ANA[..]].concat());
    let audit_log = server.cli_stdout(&["audit", "--format", "json"]);
    let audit_log: Vec<Value> = audit_log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let who_and_reason = |entry: &Value| (entry["who"].clone(), entry["asked"]["why"].clone());
    assert_eq!(
        audit_log.iter().map(who_and_reason).collect::<Vec<_>>(),
        vec![(json!("ana"), json!("disk replaced")); 3]
    );
}

/// Returns the targets of the server's overrides, sorted.
fn override_targets(server: &ServerProcess) -> Vec<String> {
    let status = fetch_status(server);
    let overrides = status["overrides"].as_array().unwrap().iter();
    let mut targets: Vec<String> = overrides.map(|entry| entry["target"].as_str().unwrap().into()).collect();
    targets.sort();
    targets
}

#[test]
fn nodes_can_be_selected_by_address() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let nodes: Value =
        serde_json::from_str(&server.cli_stdout(&["nodes", "192.0.2.12", "--format", "json"])).unwrap();
    assert_eq!(nodes[0]["node"], "sin-2");
    assert!(nodes.as_array().unwrap().iter().all(|target| target["node"] == "sin-2"), "{nodes}");
    server.cli_stdout(&["drain", "192.0.2.11", "--reason", "new disk"]);
    assert_eq!(override_targets(&server), ["sin/sin-1"]);
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[1..]);
    server.cli_stdout(&["clear", "192.0.2.11"]);
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(server.run_cli(&["drain", "192.0.2.250", "--reason", "typo"]).status.code(), Some(1));
    assert!(override_targets(&server).is_empty());
}

#[test]
fn several_targets_are_drained_only_if_all_exist() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let options = ["--reason", "upgrade", "--user", "ana", "--duration", "1h"];
    let with_typo = server.run_cli(&[&["drain", "sin-1", "sin-22"], &options[..]].concat());
    assert_eq!(with_typo.status.code(), Some(1));
    assert!(override_targets(&server).is_empty());
    server.cli_stdout(&[&["drain", "sin-1", "192.0.2.12"], &options[..]].concat());
    assert_eq!(override_targets(&server), ["sin/sin-1", "sin/sin-2"]);
    let first = &fetch_status(&server)["overrides"][0];
    assert_eq!((&first["why"], &first["who"]), (&json!("upgrade"), &json!("ana")));
    assert!(first["ends_in_s"].is_u64(), "{first}");
    // `fra` has no override, which does not keep the others from being cleared.
    assert_eq!(server.run_cli(&["clear", "sin-1", "fra", "sin-2"]).status.code(), Some(1));
    assert!(override_targets(&server).is_empty());
}

#[test]
fn a_reload_that_replaces_a_drained_node_reports_the_lost_drain() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    server.cli_stdout(&[&["drain", "sin/sin-1"], &BY_ANA[..]].concat());
    let clusters = fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    let replaced = clusters.replace("sin-1", "sin-one").replace("192.0.2.11", "192.0.2.19");
    fixture.write_file("zones/clusters.toml", &replaced);
    let reloaded = server.cli_stdout(&["reload"]);
    assert!(reloaded.contains("sin/sin-1 is no longer overridden"), "{reloaded}");
    assert!(!server.cli_stdout(&["reload"]).contains("overridden"), "it is reported only once");
}

/// Overriding the last nodes prints a warning. Drained nodes then stay in rotation.
#[test]
fn an_override_of_all_nodes_prints_a_warning() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let message = server.cli_stdout(&[&["drain", "*", "--yes"], &BY_ANA[..]].concat());
    assert!(
        message.contains("no healthy node is left to answer queries for play.live.example.com. A"),
        "{message}"
    );
    assert!(message.contains("stay in rotation"), "{message}");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    let message = server.cli_stdout(&[&["down", "*", "--yes"], &BY_ANA[..]].concat());
    assert!(message.contains("`all_down`"), "{message}");
}

#[test]
fn down_on_the_only_cluster_of_a_rule_warns_that_its_clients_get_no_answer() {
    let fixture = ServerFixture::new();
    let rule = "[[service.play.rule]]\nfrom.prefix = [\"11.16.1.0/24\"]\nonly = [\"fra\"]\n";
    let service = SERVICES_TOML.replace("policy = \"everywhere\"\n", "");
    fixture.write_file("zones/live.example.com.toml", &(service + rule));
    let server = fixture.start_warm_server();
    let warning = "some clients of play.live.example.com. get no usable answer";
    let message = server.cli_stdout(&[&["down", "sin"], &BY_ANA[..]].concat());
    assert!(!message.contains(warning), "{message}");
    server.cli_stdout(&["clear", "sin"]);
    let message = server.cli_stdout(&[&["down", "fra"], &BY_ANA[..]].concat());
    assert!(message.contains(warning) && !message.contains("\nclients move to"), "{message}");
    assert_eq!(resolve_play(&server, "11.16.1.0/24"), [""; 0]);
    wait_until("an alert is raised", || fetch_status(&server)["alerts"].to_string().contains("NamesDown"));
}

#[test]
fn draining_the_last_undrained_cluster_succeeds_with_a_warning() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let drain = |cluster: &str| server.cli_stdout(&[&["drain", cluster], &BY_ANA[..]].concat());
    let message = drain("fra");
    assert!(!message.contains("although it is drained"), "{message}");
    let message = drain("sin");
    assert!(message.contains("sin will serve clients although it is drained"), "{message}");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
}

/// An operator can remove a broken node from rotation even if the configuration is invalid.
#[test]
fn overrides_are_accepted_while_the_configuration_is_invalid() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.write_file("steerdns.toml", &format!("nsidd = \"a\"\n{SERVER_TOML}"));
    let output = server.run_cli(&[&["drain", "sin/sin-1"], &BY_ANA[..]].concat());
    assert!(
        output.status.success() && resolve_play(&server, SINGAPORE).len() == 1,
        "{}",
        stderr_text(&output)
    );
    assert!(stderr_text(&output).contains("unknown key `nsidd`"), "{}", stderr_text(&output));
    // The cluster name is optional, including in `clear`.
    let run_for_stdout = |args: &[&str]| String::from_utf8(server.run_cli(args).stdout).unwrap();
    assert_eq!(
        without_cache_time(&run_for_stdout(&[&["drain", "sin-2"], &BY_ANA[..]].concat())),
        "sin/sin-2 (1 node): drain until cleared\nclients move to fra\n"
    );
    assert_eq!(
        run_for_stdout(&["undrain", "sin-2"]),
        "sin/sin-2: override cleared; health checks apply again\n"
    );
}

#[test]
fn an_operator_without_a_user_name_is_identified_by_uid() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let mut drain = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    drain.args(["drain", "sin/sin-1", "--why", "a test", "--config"]).arg(&server.config);
    for name in ["SUDO_USER", "USER", "LOGNAME"] {
        drain.env_remove(name);
    }
    assert!(drain.output().unwrap().status.success());
    assert_eq!(fetch_status(&server)["overrides"][0]["who"], format!("uid {}", nix::unistd::getuid()));
}

#[test]
fn an_override_expires_and_is_reported_once() {
    let hook = MockWebhook::start(&[]);
    let fixture = ServerFixture::new();
    let alerts = format!("[alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{}/alert\"\n", hook.address);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{alerts}"));
    let server = fixture.start_warm_server();
    let started = Instant::now();
    server.cli_stdout(&[&["drain", "sin/sin-1", "--for", "2s"], &BY_ANA[..]].concat());
    wait_until("the node is back in rotation", || resolve_play(&server, SINGAPORE) == SINGAPORE_ADDRESSES);
    assert!(started.elapsed() >= Duration::from_secs(2), "the override expired early");
    assert_eq!(fetch_status(&server)["overrides"], json!([]));
    server.wait_for_log(0, "override expired: ");
    let messages = server.log_messages();
    let log_message = |kind: &str| format!("override {kind}: sin/sin-1 drain");
    let entries: Vec<&String> = messages.iter().filter(|message| message.starts_with("override ")).collect();
    assert_eq!(entries, [&log_message("applied"), &log_message("expired")]);
    let notification = hook.wait_for_requests(1).remove(0).body;
    assert_eq!(
        notification["summary"],
        "the `drain` override for sin/sin-1 has expired (set by ana: disk replaced)"
    );
    assert_eq!([&notification["alert"], &notification["severity"]], ["OverrideExpired", "info"]);
    assert_eq!(notification["alerts"][0]["labels"], json!({ "target": "sin/sin-1", "verdict": "drain" }));
    let firing = "steerdns_alerts_firing{alert=\"OverrideExpired\",severity=\"info\"}";
    assert_eq!(server.metric(firing), 1.0);
    // A restart neither reports it again nor restores the override.
    let read_alert_state = || std::fs::read_to_string(fixture.path("state/alerts.json")).unwrap_or_default();
    wait_until_with_details(
        "the alert is saved as delivered",
        || {
            read_alert_state().contains("OverrideExpired")
                && read_alert_state().contains("\"undelivered\":{}")
        },
        read_alert_state,
    );
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(hook.wait_for_requests(2).remove(1).body["event"], "resolved");
    wait_until("the alert resolves", || fetch_status(&server)["alerts"] == json!([]));
    assert_eq!(hook.wait_for_requests(2).len(), 2);
}

#[test]
fn answers_expire_when_a_scheduled_drain_starts_unless_it_is_canceled() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "1h"));
    let server = fixture.start_warm_server();
    let ttl_secs = || server.query(&play_query(SINGAPORE)).message.answers[0].ttl;
    let start_time = format_rfc3339(unix_now() + Duration::from_secs(1800));
    server.cli_stdout(&[&["drain", "sin-1", "--at", &start_time], &BY_ANA[..]].concat());
    // On a busy machine, a node can be suspect for a moment, which lowers the TTL further.
    wait_until("the TTL ends at the drain", || (1500..=1800).contains(&ttl_secs()));
    wait_until("`explain` gives the reason", || {
        let explanation = server.cli_stdout(&["explain", "play.live.example.com", "--client", SINGAPORE]);
        explanation.contains("a scheduled `drain` override starts in")
    });
    server.cli_stdout(&["clear", "sin-1"]);
    wait_until("the TTL is restored", || ttl_secs() == 3600);
}

#[test]
fn a_scheduled_override_is_listed_starts_on_time_and_can_be_canceled() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let from_now = |seconds| unix_now() + Duration::from_secs(seconds);
    let drain = |target: &str, start_time: Duration| {
        server.cli_stdout(
            &[&["drain", target, "--at", &format_rfc3339(start_time), "--for", "1h"], &BY_ANA[..]].concat(),
        )
    };
    let later = from_now(86_400 + 5400);
    let formatted = format_display_time(later);
    assert_eq!(
        without_cache_time(&drain("sin", later)),
        format!(
            "sin (2 nodes): drain at {formatted} (in 1 day 1 h) for 1h\n\
             expected effect, based on current node health:\nclients move to fra\n"
        )
    );
    let soon = from_now(4);
    drain("sin-1", soon);
    wait_until("the override starts", || resolve_play(&server, SINGAPORE) == SINGAPORE_ADDRESSES[1..]);
    assert!(unix_now() >= soon, "the override started early");
    server.wait_for_log(0, "override applied: sin/sin-1 drain");
    let messages = server.log_messages();
    let override_messages: Vec<_> =
        messages.iter().filter(|message| message.starts_with("override ")).collect();
    let scheduled = |target: &str, start_time| {
        format!("override scheduled: {target} drain at {}", format_display_time(start_time))
    };
    let expected =
        [scheduled("sin", later), scheduled("sin/sin-1", soon), "override applied: sin/sin-1 drain".into()];
    assert_eq!(override_messages, expected.iter().collect::<Vec<_>>());
    // The server is killed.
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[1..]);
    let listing = server.cli_stdout(&["overrides"]);
    let lines: Vec<&str> = listing.lines().collect();
    assert!(lines[0].starts_with("sin/sin-1  drain  expires in 59m"), "{listing}");
    let scheduled_line = format!(
        "sin  drain  starts at {formatted} (in 1 day 1 h), for 1h, 2 nodes, set by ana: disk replaced \
         (caches expire within 1d1h, by "
    );
    assert!(lines.len() == 2 && lines[1].starts_with(&scheduled_line), "{listing}");
    let exported = server.cli_stdout(&["overrides", "--format", "toml"]);
    assert!(
        exported.starts_with(&format!("# skipped `drain sin`, which starts at {formatted}: ")),
        "{exported}"
    );
    assert_eq!(
        server.cli_stdout(&["clear", "sin"]),
        format!("sin: canceled the `drain` override scheduled for {formatted}\n")
    );
    assert_eq!(
        server.cli_stdout(&["clear", "sin-1"]),
        "sin/sin-1: override cleared; health checks apply again\n"
    );
    assert_eq!(
        (resolve_play(&server, SINGAPORE), &*server.cli_stdout(&["overrides"])),
        (SINGAPORE_ADDRESSES.map(String::from).into(), "no overrides\n")
    );
    let invalid = server.run_cli(&["drain", "sin", "--at", "tomorrow", "--why", "a test"]);
    assert!(
        stderr_text(&invalid).contains("invalid time `tomorrow`: use a time such as `20"),
        "{}",
        stderr_text(&invalid)
    );
}

#[test]
fn an_override_that_expires_during_downtime_is_reported_only_at_the_next_start() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    server.cli_stdout(&[&["drain", "sin/sin-1", "--for", "1h"], &BY_ANA[..]].concat());
    server.cli_stdout(&[&["drain", "sin/sin-2"], &BY_ANA[..]].concat());
    server.stop();
    // Simulate an hour passing.
    let state_path = fixture.path("state/overrides.json");
    let mut entries: Value = serde_json::from_str(&std::fs::read_to_string(&state_path).unwrap()).unwrap();
    for time in ["since_unix_ms", "until_unix_ms"] {
        entries[0][time] = (entries[0][time].as_u64().unwrap() - 3_600_001).into();
    }
    fixture.write_file("state/overrides.json", &entries.to_string());
    let server = fixture.start_warm_server();
    server.wait_for_log(0, "override expired: sin/sin-1 drain");
    // Expired overrides are marked but stay in the file, in case the clock was ahead.
    let count_active = || {
        let rows: Value = serde_json::from_str(&std::fs::read_to_string(&state_path).unwrap()).unwrap();
        rows.as_array().unwrap().iter().filter(|row| row["over"] != true).count()
    };
    wait_until("only the other override is active", || count_active() == 1);
    server.stop();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[..1]);
    server.cli_stdout(&[&["up", "fra"], &BY_ANA[..]].concat());
    server.wait_for_log(0, "override applied: ");
    let messages = server.log_messages();
    let override_messages: Vec<_> =
        messages.iter().filter(|message| message.starts_with("override ")).collect();
    assert_eq!(override_messages, ["override applied: fra up"], "the expiry is not logged again");
}

#[test]
fn up_names_the_drained_nodes_that_it_returns_to_rotation() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    server.cli_stdout(&[&["drain", "sin-2"], &BY_ANA[..]].concat());
    assert_eq!(
        server.cli_stdout(&["up", "sin-1", "--why", "repaired"]),
        "sin/sin-1 (1 node): up until cleared\n"
    );
    assert_eq!(
        server.cli_stdout(&["up", "sin", "--why", "repaired"]),
        "sin (2 nodes): up until cleared\nclients get nodes that were drained: sin/sin-2\n"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
}

#[test]
fn a_failed_node_can_be_forced_up_and_a_healthy_cluster_forced_down() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    wait_until("the node is out of rotation", || {
        resolve_play(&server, SINGAPORE) == SINGAPORE_ADDRESSES[1..]
    });
    let reply = server.cli_stdout(&["up", "sin/sin-1", "--why", "the check is wrong"]);
    assert_eq!(
        reply,
        "sin/sin-1 (1 node): up until cleared\nclients get nodes that are marked down by a health check: sin/sin-1\n"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(
        without_cache_time(&server.cli_stdout(&["down", "sin", "--why", "moving"])),
        "sin (2 nodes): down until cleared\nclients move to fra\n"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"], "the newer override takes precedence");

    server.cli_stdout(&[&["up", "sin-1"], &BY_ANA[..]].concat());
    let reply = server.cli_stdout(&["down", "sin-1", "--why", "moving"]);
    assert_eq!(reply.lines().nth(1), Some("this replaces the `up` override set by ana: disk replaced"));
    server.cli_stdout(&["up", "sin/sin-1", "--why", "the check is wrong"]);
    server.cli_stdout(&["down", "sin", "--why", "moving"]);
    server.cli_stdout(&["clear", "sin"]);
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    server.cli_stdout(&["clear", "sin/sin-1"]);
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES[1..], "health checks apply again");
}

/// Returns the override kind and reason for each node in Singapore.
fn singapore_overrides(server: &ServerProcess) -> Vec<(String, String)> {
    let status = fetch_status(server);
    let sin =
        status["clusters"].as_array().unwrap().iter().find(|cluster| cluster["cluster"] == "sin").unwrap();
    let field = |target: &Value, key: &str| target["override"][key].as_str().unwrap_or("nothing").to_owned();
    let targets = sin["targets"].as_array().unwrap().iter();
    targets.map(|target| (field(target, "verdict"), field(target, "why"))).collect()
}

/// Returns `clusters` with each exported line inserted where its comment says.
fn apply_export(clusters: &str, exported: &str) -> String {
    let mut lines: Vec<String> = clusters.lines().map(str::to_owned).collect();
    let mut index = None;
    for line in exported.lines() {
        let find_line = |prefix: &str| lines.iter().position(|line| line.starts_with(prefix)).unwrap();
        match line.strip_prefix("# in [cluster.sin") {
            Some("]:") => index = Some((find_line("[cluster.sin]"), false)),
            Some(node) => {
                let node = node.strip_prefix(".node], add this key to node `").unwrap();
                let (node, _) = node.split_once("`:").unwrap();
                index = Some((find_line(&format!("{node} = {{ ")), true));
            }
            None if line.starts_with('#') => {}
            None => match index.take().unwrap() {
                (index, false) => lines[index] = format!("{}\n{line}", lines[index]),
                (index, true) => {
                    // Replaces an existing override.
                    let node_line =
                        lines[index].split(", override").next().unwrap().trim_end_matches(" }").to_owned();
                    lines[index] = format!("{node_line}, {line} }}");
                }
            },
        }
    }
    lines.join("\n")
}

/// Runs the override `commands`, exports the overrides into the configuration, clears them, and asserts that
/// both Singapore nodes still have the `expected` override. Returns the exported text.
fn assert_export_round_trips(
    clusters: impl Fn(&ServerFixture) -> String,
    commands: &[&[&str]],
    expected: [&str; 2],
) -> String {
    let fixture = ServerFixture::new();
    let before = clusters(&fixture);
    fixture.write_file("zones/clusters.toml", &before);
    let server = fixture.start_warm_server();
    for command in commands {
        server.cli_stdout(&[command, &["--who", "ana", "--why", command[0]][..]].concat());
    }
    let kinds =
        |overrides: Vec<(String, String)>| overrides.into_iter().map(|(kind, _)| kind).collect::<Vec<_>>();
    let before_export = kinds(singapore_overrides(&server));
    assert_eq!(before_export, expected);
    let exported = server.cli_stdout(&["overrides", "--format", "toml"]);
    fixture.write_file("zones/clusters.toml", &apply_export(&before, &exported));
    server.cli_stdout(&["reload"]);
    for command in commands {
        server.cli_stdout(&["clear", command[1]]);
    }
    assert_eq!(kinds(singapore_overrides(&server)), before_export, "{exported}");
    exported
}

fn default_clusters(fixture: &ServerFixture) -> String {
    fixture.clusters_toml(&["sin-1", "sin-2"], "")
}

#[test]
fn exported_overrides_have_the_same_effect_in_the_configuration() {
    // The newest override applies, even if an older one names the node itself: the export has no line for
    // sin-1.
    let exported = assert_export_round_trips(
        default_clusters,
        &[&["up", "sin/sin-1"], &["drain", "sin"]],
        ["drain", "drain"],
    );
    let drain = "override = { verdict = \"drain\", why = \"drain (ana)\" }\n";
    assert_eq!(exported, format!("# in [cluster.sin]:\n{drain}"));
    let exported = assert_export_round_trips(
        default_clusters,
        &[&["drain", "sin"], &["up", "sin/sin-1"]],
        ["up", "drain"],
    );
    assert_eq!(
        exported,
        format!(
            "# in [cluster.sin.node], add this key to node `sin-1`:\n\
             override = {{ verdict = \"up\", why = \"up (ana)\" }}\n# in [cluster.sin]:\n{drain}"
        )
    );
    // A node that two patterns match gets one override.
    let exported = assert_export_round_trips(
        default_clusters,
        &[&["down", "*/sin-*"], &["up", "s*/*-2", "--for", "2h"]],
        ["down", "up"],
    );
    assert_eq!(exported.matches("override = ").count(), 2, "{exported}");
    assert!(exported.starts_with("# this override expires in "), "{exported}");
    assert!(exported.contains(", but will be permanent if you add it to the configuration\n"), "{exported}");
    // The configuration forces sin-2 up, but the override on its cluster takes precedence.
    let pinned = |fixture: &ServerFixture| {
        let clusters = default_clusters(fixture);
        let line = clusters.lines().find(|line| line.starts_with("sin-2")).unwrap();
        let with_override =
            format!("{}, override = {{ verdict = \"up\", why = \"x\" }} }}", line.trim_end_matches(" }"));
        clusters.replace(line, &with_override)
    };
    assert_export_round_trips(pinned, &[&["drain", "sin"]], ["drain", "drain"]);
}

#[test]
fn the_reason_is_exported_verbatim() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin", "--why", "a \"quoted\" \\ reason", "--who", "ana"]);
    let exported = server.cli_stdout(&["overrides", "--format", "toml"]);
    fixture.write_file("zones/clusters.toml", &apply_export(&default_clusters(&fixture), &exported));
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["clear", "sin"]);
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"], "the configured override applies");
    assert_eq!(singapore_overrides(&server)[0], ("drain".into(), "a \"quoted\" \\ reason (ana)".into()));
}

#[test]
fn invalid_commands_are_reported_and_change_nothing() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let reason_args = ["--why", "a test"];
    let run_failing = |args: &[&str]| {
        let output = server.run_cli(args);
        assert!(output.stdout.is_empty(), "{args:?}");
        (output.status.code(), stderr_text(&output))
    };
    let assert_error = |args: &[&str], error: &str| {
        let expected = (Some(1), format!("steerdns: {error}\n"));
        assert_eq!(run_failing(args), expected, "{args:?}");
    };
    assert_error(&["drain", "sni", "--why", "a test"], "no node matches `sni`; did you mean `sin`?");
    assert_error(
        &["drain", "sin/sin-9", "--why", "a test"],
        "no node matches `sin/sin-9`; did you mean `sin/sin-1`?",
    );
    assert_error(&["down", "region:asia", "--why", "a test"], "no node matches `region:asia`");
    assert_error(
        &["up", "sin sin-1", "--why", "a test"],
        "invalid node selector `sin sin-1`: expected `cluster`, `cluster/node`, `region:name` or an IP \
         address; names can contain the wildcard `*`",
    );
    assert_error(
        &["drain", "sin", "--why", " "],
        "a reason is required (for example, `--reason \"disk replaced\"`)",
    );
    let duration_error = |text: &str| {
        format!(
            "invalid duration `{text}`: expected a value such as `30m`, `2h` or `7d` (the maximum is one year)"
        )
    };
    for text in ["2", "0s", "400d", "soon"] {
        assert_error(&[&["drain", "sin", "--for", text], &reason_args[..]].concat(), &duration_error(text));
    }
    assert_error(&["clear", "sin"], "no overrides are set");
    let (code, usage) = run_failing(&["drain", "sin"]);
    assert_eq!(code, Some(2));
    assert!(usage.contains("--reason <REASON>"), "{usage}");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    server.cli_stdout(&["drain", "sin/sin-1", "--why", "a test"]);
    assert_error(&["clear", "sin"], "no override found for `sin`; overrides exist for `sin/sin-1`");
    assert_eq!(fetch_status(&server)["overrides"].as_array().unwrap().len(), 1);
    server.stop();
    let offline = run_steerdns(&["drain", "sin", "--why", "a test"], &fixture.config_path());
    assert_eq!(offline.status.code(), Some(1));
    assert!(stderr_text(&offline).contains("cannot connect to"), "{}", stderr_text(&offline));
}

#[test]
fn clear_ends_one_override_of_a_target_in_any_letter_case() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let tonight = format_rfc3339(unix_now() + Duration::from_secs(36_000));
    for scope in [&[][..], &["--local"]] {
        let run = |args: &[&str]| server.cli_stdout(&[args, scope, &BY_ANA].concat());
        run(&["drain", "sin", "--at", &tonight]);
        run(&["drain", "SIN"]);
        run(&["drain", "Sin"]);
        assert_eq!(server.cli_stdout(&["overrides"]).lines().count(), 2);

        let reply = run(&["clear", "sIN"]);
        assert!(reply.contains("health checks apply again\nsin: kept the `drain` override"), "{reply}");
        assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
        assert!(run(&["clear", "sin"]).starts_with("sin: canceled"));
    }

    server.cli_stdout(&[&["drain", "sin", "--at", &tonight], &BY_ANA[..]].concat());
    server.cli_stdout(&["clear", "sin", "--wait"]);
    assert!(server.cli_stdout(&["overrides"]).contains("starts at"));
}

#[test]
fn reply_names_the_other_nameservers_if_there_is_no_fleet() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}@ NS ns2.example.net.\n"));
    let server = fixture.start_warm_server();
    for command in ["drain", "clear"] {
        let reply = server.cli_stdout(&[&[command, "sin-1"], &BY_ANA[..]].concat());
        let last = reply.lines().last().unwrap();
        assert!(
            last.starts_with("applied only on this nameserver") && last.contains("ns2.example.net"),
            "{reply}"
        );
    }
}

#[test]
fn restart_remembers_the_answers_of_the_previous_configuration() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("ttl = \"5s\"", "ttl = '200s'"));
    let server = fixture.start_warm_server();
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    drop(server);

    fixture.write_file("zones/live.example.com.toml", SERVICES_TOML);
    let server = fixture.start_warm_server();
    server.cli_stdout(&[&["drain", "sin-1"], &BY_ANA[..]].concat());
    assert!(fetch_status(&server)["overrides"][0]["progress"]["cache_time_s"].as_u64().unwrap() > 100);
}

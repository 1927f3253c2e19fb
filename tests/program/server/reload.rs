//! Tests reloading a changed configuration.

use std::fs;

use super::query_loop::{with_query_load, write_config_variant};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    GERMANY, MockBackend, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_verdicts, resolve_play, wait_for_verdict,
};
use crate::support::quick_or_full;
use crate::support::server_process::{ServerProcess, combined_output, wait_until, wait_until_with_details};

fn query_txt(server: &ServerProcess, name: &str) -> Vec<String> {
    server.query(&TestQuery::new(&format!("{name}.live.example.com."), "TXT")).answers()
}

#[test]
fn a_valid_configuration_is_applied_and_unchanged_addresses_retain_their_verdicts() {
    let mut fixture = ServerFixture::new();
    fixture.backends[1].close();
    let server = fixture.start_warm_server();
    wait_for_verdict(&server, "sin-2", "down");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
    assert_eq!(query_txt(&server, "new"), [""; 0]);

    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2", "sin-3"], ""));
    fixture.write_file(
        "zones/live.example.com.zone",
        &(ZONE_TEXT.replace(" 1 1h", " 2 1h") + "new TXT \"here\"\n"),
    );
    let log_start = server.log_line_count();
    let reload = server.run_cli(&["reload"]);
    assert!(
        reload.status.success() && combined_output(&reload).starts_with("reloaded"),
        "{}",
        combined_output(&reload)
    );
    // The new configuration is active by the time the command returns.
    assert_eq!(query_txt(&server, "new"), ["new.live.example.com. 3600 TXT here"]);
    assert_eq!(server.metric("steerdns_zone_serial{zone=\"live.example.com.\"}"), 2.0);
    wait_for_verdict(&server, "sin-3", "up");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.13"]);
    // sin-3 is probed at the same address as sin-1, so it inherits the verdict.
    let new_lines = server.log_entries().split_off(log_start);
    let is_first_result = |message: &str| message.ends_with(": unknown -> up");
    assert!(
        !new_lines.iter().any(|line| line["message"].as_str().is_some_and(is_first_result)),
        "{new_lines:?}"
    );
    let sin_2 = fetch_verdicts(&server).into_iter().find(|(node, ..)| node == "sin-2").unwrap();
    assert_eq!(sin_2.1, "down");
}

#[test]
fn a_reload_does_not_log_an_ongoing_outage_again() {
    let mut fixture = ServerFixture::new();
    fixture.backends.iter_mut().for_each(MockBackend::close);
    let server = fixture.start_warm_server();
    server.wait_for_log(0, "all IPv4 nodes of service `play.live.example.com.` are down");
    for line in ["one", "two"] {
        fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}{line} TXT \"here\"\n"));
        assert!(server.run_cli(&["reload"]).status.success());
    }
    // The service regains a node and loses it again, which is a new event.
    fixture.backends[0].open();
    server.wait_for_log(0, "IPv4 nodes are available again for service `play.live.example.com.`");
    fixture.backends[0].close();
    let all_down_messages = || -> Vec<String> {
        let log = server.log_entries();
        let messages = log.iter().filter_map(|line| line["message"].as_str().map(str::to_owned));
        messages.filter(|message| message.starts_with("all IPv")).collect()
    };
    wait_until("the second outage is logged", || all_down_messages().len() > 1);
    assert_eq!(all_down_messages(), ["all IPv4 nodes of service `play.live.example.com.` are down"; 2]);
}

#[test]
fn sighup_reloads_even_right_after_startup() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    fixture.write_file("zones/live.example.com.zone", &(ZONE_TEXT.to_owned() + "new TXT \"here\"\n"));
    let log_start = server.log_line_count();
    server.send_signal("HUP");
    server.wait_for_log(log_start, "reloaded");
    wait_until("the new name resolves", || query_txt(&server, "new").len() == 1);
    assert_eq!(server.metric("steerdns_reloads_total{outcome=\"taken\"}"), 1.0);
}

#[test]
fn an_invalid_configuration_is_rejected_with_all_errors_and_the_old_one_stays_active() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.write_file(
        "zones/live.example.com.zone",
        &(ZONE_TEXT.to_owned() + "new TXT \"here\"\nbad A 192.0.2.999\nbad MX x\n"),
    );
    fixture.write_file(
        "zones/clusters.toml",
        &fixture.clusters_toml(&["sin-1"], "[policy.other]\nclusters = [\"sni\"]\n"),
    );
    let log_start = server.log_line_count();
    let reload = server.run_cli(&["reload"]);
    assert_eq!(reload.status.code(), Some(1));
    server.wait_for_log(log_start, "reload failed");
    let message = String::from_utf8(reload.stderr).unwrap();
    for expected in ["clusters.toml:", "`sni`", "live.example.com.zone:11:", "live.example.com.zone:12:"] {
        assert!(message.contains(expected), "{expected} is not in {message}");
    }
    assert!(
        message.ends_with("reload failed; the server is still running the last known good configuration\n"),
        "{message}"
    );
    let log_start = server.log_line_count();
    server.send_signal("HUP");
    let logged = server.wait_for_log(log_start, "reload failed");
    assert!(logged.contains("live.example.com.zone:12:"), "{logged}");

    assert_eq!(query_txt(&server, "new"), [""; 0]);
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    assert_eq!(server.metric("steerdns_reloads_total{outcome=\"refused\"}"), 2.0);
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1"], ""));
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
}

#[test]
fn reload_without_a_server_prints_one_line_and_exits_with_1() {
    let fixture = ServerFixture::new();
    let output = crate::support::server_process::run_steerdns(&["reload"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(1));
    let message = combined_output(&output);
    assert!(
        message.starts_with("steerdns: cannot connect to `") && message.lines().count() == 1,
        "{message}"
    );
}

/// Number of reloads under continuous query load, by default and with `STEERDNS_LONG`.
const RELOADS: usize = 300;
const RELOADS_LONG: usize = 10_000;
/// Maximum factor by which memory may grow after the first tenth of the reloads. Free memory fluctuates, and
/// a leak would exceed this many times over.
const MAX_MEMORY_GROWTH: f64 = 1.5;
/// Allowance for recorded events, which every reload adds to: 2 MiB of text plus overhead.
const EVENTS_MB: f64 = 3.0;

#[test]
fn many_good_and_bad_reloads_lose_no_query_and_never_mix_configurations() {
    const CLUSTERS: &str = "zones/clusters.toml";
    let is_long = std::env::var_os("STEERDNS_LONG").is_some();
    let reloads = if is_long { RELOADS_LONG } else { quick_or_full(RELOADS / 5, RELOADS) };
    let fixture = ServerFixture::new();
    fixture.allow_destructive_reloads();
    write_config_variant(&fixture, 'a');
    let server = fixture.start_warm_server();
    let (mut accepted, mut baseline_mb) = (0, 0.0);
    let changes = with_query_load(&server, |wait| {
        for number in 0..reloads {
            let good = match number % 6 {
                0 | 3 => {
                    accepted += 1;
                    let next = if accepted % 2 == 1 { 'b' } else { 'a' };
                    write_config_variant(&fixture, next);
                    Some(next)
                }
                // The bad cases: a half-written file, a missing file, a syntax error, and a mix of both
                // variants.
                1 => {
                    let intact = fs::read_to_string(fixture.path(CLUSTERS)).unwrap();
                    fs::write(fixture.path(CLUSTERS), &intact[..intact.len() / 2]).unwrap();
                    None
                }
                2 => {
                    fs::remove_file(fixture.path(CLUSTERS)).unwrap();
                    None
                }
                4 => {
                    fixture.write_file(
                        "zones/live.example.com.zone",
                        "@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2\n",
                    );
                    None
                }
                _ => {
                    fixture
                        .write_file("zones/live.example.com.toml", "[service.other]\npolicy = \"nobody\"\n");
                    None
                }
            };
            let output = server.run_cli(&["reload"]);
            assert_eq!(output.status.success(), good.is_some(), "{number}: {}", combined_output(&output));
            if let Some(next) = good {
                wait(next);
            }
            if number == reloads / 10 {
                baseline_mb = anon_rss_mb(&server);
            }
        }
    });
    assert_eq!(changes, accepted, "each successful reload changes the responses exactly once");
    let count = |outcome| server.metric(&format!("steerdns_reloads_total{{outcome=\"{outcome}\"}}"));
    assert_eq!((count("taken"), count("refused")), (accepted as f64, (reloads - accepted) as f64));
    // The memory used by the last reload is released shortly afterward.
    wait_until_with_details(
        "memory use returns to the baseline",
        || anon_rss_mb(&server) <= baseline_mb * MAX_MEMORY_GROWTH + EVENTS_MB,
        || format!("{baseline_mb} -> {} MB", anon_rss_mb(&server)),
    );
    println!("{baseline_mb} MB after a tenth of {reloads} reloads, {} MB at the end", anon_rss_mb(&server));
}

/// Returns the server's anonymous resident memory, or 0 if the system does not report it. This excludes
/// mapped program files, which are paged in and out.
fn anon_rss_mb(server: &ServerProcess) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<f64>().ok()).map_or(0.0, |kb| kb / 1024.0)
}

#[test]
fn a_reload_moves_all_clients_of_a_cluster_removed_from_the_policy() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    let without_fra: String =
        clusters.replace("[policy.everywhere]", "[policy.everywhere]\nclusters = [\"sin\"]");
    fixture.write_file("zones/clusters.toml", &without_fra);
    assert!(
        server.run_cli(&["reload", "--accept-losses"]).status.success(),
        "an unused cluster is only a warning"
    );
    assert_eq!(resolve_play(&server, GERMANY), ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn a_reload_reports_added_and_removed_zones() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    let other = "zones/other.example.com.zone";
    fixture.write_file(other, &ZONE_TEXT.replace("hostmaster.example.com.", "hostmaster"));
    let message = combined_output(&server.run_cli(&["reload"]));
    assert!(message.starts_with("reloaded; added zone other.example.com."), "{message}");
    fs::remove_file(fixture.path(other)).unwrap();
    let expected = "removed zone other.example.com.";
    let (log_start, message) = (server.log_line_count(), combined_output(&server.run_cli(&["reload"])));
    assert!(message.contains(expected), "{message}");
    server.wait_for_log(log_start, &format!("reloaded; {expected}"));
    let log = server.log_entries().split_off(log_start);
    let line = log.iter().find(|line| line["message"].as_str().unwrap().contains(expected)).unwrap();
    assert_eq!(line["level"], "WARN");
    assert!(combined_output(&server.run_cli(&["events"])).contains(expected));
}

/// Reading a pipe would block until there is a writer, and reading the device would never finish.
#[test]
fn pipes_and_devices_are_rejected_without_blocking_the_reload() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    nix::unistd::mkfifo(&fixture.path("zones/pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}$INCLUDE pipe\n"));
    let clusters = fixture.clusters_toml(&["sin-1"], "");
    fixture.write_file(
        "zones/clusters.toml",
        &clusters.replace("[policy.everywhere]", "[policy.everywhere]\nrtt = \"/dev/zero\""),
    );
    let message = combined_output(&server.run_cli(&["reload"]));
    for path in ["zones/pipe", "/dev/zero"] {
        assert!(message.contains(&format!("{path}`: not a regular file")), "{path}: {message}");
    }
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    fixture.write_file("zones/clusters.toml", &clusters);
    assert!(server.run_cli(&["reload"]).status.success());
}

#[test]
fn a_reload_reports_only_new_notes() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let digest = "0".repeat(96);
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}@ ZONEMD 1 1 1 {digest}\n"));
    let log_start = server.log_line_count();
    assert!(server.cli_stdout(&["reload"]).contains("note: "));
    let logged = server.wait_for_log(log_start, "reloaded");
    assert!(logged.contains("note: "), "{logged}");
    assert!(!server.cli_stdout(&["reload"]).contains("note: "));
    for records in ["a TXT v=spf1 -all\n", "b TXT v=spf1 -all\na TXT v=spf1 -all\n"] {
        fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}{records}"));
        assert_eq!(server.cli_stdout(&["reload"]).matches("note: ").count(), 1);
    }
    drop(server);
    assert!(!fixture.start_warm_server().cli_stdout(&["reload"]).contains("note: "));
}

#[test]
fn reload_reports_the_healthy_nodes_that_do_not_pass_a_changed_check() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    // The backends close each connection without a response.
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("\"tcp\"", "\"http\"");
    fixture.write_file("zones/clusters.toml", &clusters);

    let reply = server.cli_stdout(&["reload"]);
    assert!(reply.contains("previously healthy node") && reply.contains("check `edge`"), "{reply}");
    server.wait_for_log(0, "after the reload, ");
    assert!(!server.cli_stdout(&["reload"]).contains("previously healthy"));
}

//! Tests a fleet of nameservers on loopback: command replication, shared health status, and membership.

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;
use steerdns_io::state::FLEET_STATE_FILE;

use crate::dashboard_actions::{OPERATE_TOKEN, submit_form};
use crate::server::handover::replace;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVICES_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play};
use crate::support::fleet_setup::{init_fleet, join_fleet};
use crate::support::inventory::{FRANKFURT_NODE, MockNodes, node_addresses, write_inventory_clusters};
use crate::support::mock_webhook::MockWebhook;
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until, wait_until_with_details};
use crate::support::signed_zone::UNREACHABLE_PARENT;
use crate::support::skip_without_ipv6;

/// Several nameservers that share one fixture.
struct TestFleet {
    fixture: ServerFixture,
    fleet_addrs: Vec<SocketAddr>,
    servers: Vec<ServerProcess>,
}

impl TestFleet {
    /// Creates a fleet of `count` servers with the `fleet` commands, and waits until it has converged.
    /// `extra_config` is appended to each steerdns.toml.
    fn start(count: usize, extra_config: &str) -> TestFleet {
        let fixture = ServerFixture::new();
        fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}[challenge.play]\n"));
        let fleet_addrs: Vec<SocketAddr> = (0..count).map(|_| free_port()).collect();
        for (number, port) in (1..).zip(&fleet_addrs) {
            std::fs::create_dir(fixture.path(&format!("ns{number}"))).unwrap();
            let peers =
                if number == 1 { String::new() } else { format!("peers = [\"{}\"]\n", fleet_addrs[0]) };
            let config = format!(
                "listen = [\"127.0.0.1:0\"]\nnsid = \"ns{number}\"\nzones = \"../zones\"\n\
                 [geoip]\nbuiltin = 'countries'\ndatabases = [\"../countries.mmdb\"]\ngeofeeds = [\"../own.csv\"]\n\
                 [admin]\nlisten = \"127.0.0.1:0\"\n\
                 [fleet]\nname = \"ns{number}\"\nlisten = \"{port}\"\n{peers}{extra_config}"
            );
            fixture.write_file(&format!("ns{number}/steerdns.toml"), &config);
        }
        let mut fleet = TestFleet { fixture, fleet_addrs, servers: Vec::new() };
        let ca = fleet.config_path(1);
        init_fleet(&ca);
        for number in 2..=count {
            join_fleet(&ca, &format!("ns{number}"), &fleet.config_path(number));
        }
        fleet.servers = (1..=count).map(|number| start_member(&fleet.config_path(number))).collect();
        fleet.wait_until_converged();
        fleet
    }

    /// Returns the path of the steerdns.toml of server `number`, counted from 1.
    fn config_path(&self, number: usize) -> std::path::PathBuf {
        self.fixture.path(&format!("ns{number}/steerdns.toml"))
    }

    /// Waits until every server is in contact with all others and lacks none of their commands.
    fn wait_until_converged(&self) {
        let is_converged = |server: &ServerProcess| {
            let status = fetch_status(server);
            let servers = status["fleet"]["servers"].as_array().cloned().unwrap_or_default();
            let is_in_sync = |peer: &Value| peer["heard"] == true && peer["lacks"] == 0;
            servers.len() == self.servers.len() && servers.iter().all(is_in_sync)
        };
        let describe =
            || self.servers.iter().map(|server| fetch_status(server)["fleet"].to_string() + "\n").collect();
        wait_until_with_details("the fleet converges", || self.servers.iter().all(is_converged), describe);
    }

    /// Returns the addresses that each server gives a client in Singapore.
    fn singapore_answers(&self) -> Vec<Vec<String>> {
        self.servers.iter().map(|server| resolve_play(server, SINGAPORE)).collect()
    }

    /// Waits until every server gives `addresses` to a client in Singapore.
    fn wait_for_answers(&self, addresses: &[&str]) {
        let all_match = || self.singapore_answers().iter().all(|answer| answer.iter().eq(addresses));
        wait_until_with_details(&format!("all nameservers return {addresses:?}"), all_match, || {
            format!("{:?}", self.singapore_answers())
        });
    }
}

/// Starts a server whose commands wait for the peers' confirmation even on a slow machine.
fn start_member(config: &std::path::Path) -> ServerProcess {
    ServerProcess::start_with_env(config, &[("STEERDNS_TEST_PROPAGATION_SECS", "30")])
}

#[test]
fn drain_from_the_dashboard_replicates_to_all_nameservers() {
    let token_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token_file.path(), OPERATE_TOKEN).unwrap();
    let token =
        format!("[admin.token.ana]\nfile = \"{}\"\nrole = \"operate\"\n", token_file.path().display());
    let fleet = TestFleet::start(2, &token);
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    let form = fleet.servers[0].admin_get("/action?action=drain&target=sin-1");
    assert!(form.contains("all nameservers in the fleet"), "{form}");
    let result = submit_form(&fleet.servers[0], "action=drain&target=sin-1&why=disk").body;
    assert!(result.contains("drain until cleared"), "{result}");
    fleet.wait_for_answers(&["192.0.2.12"]);
    assert_eq!(fetch_status(&fleet.servers[1])["overrides"][0]["who"], "ana");
}

#[test]
fn commands_replicate_to_all_nameservers_including_one_that_was_offline() {
    let mut fleet = TestFleet::start(3, "");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    let output = fleet.servers[1].cli_stdout(&["drain", "sin-1", "--why", "disk", "--who", "ana"]);
    assert!(output.ends_with("all 3 nameservers in the fleet\n"), "{output}");
    assert_eq!(fleet.singapore_answers(), [["192.0.2.12"]; 3]);
    fleet.servers[2].cli_stdout(&["drain", "sin", "--why", "a look", "--here"]);
    assert_eq!(fleet.singapore_answers(), [["192.0.2.12"], ["192.0.2.12"], ["203.0.113.11"]]);
    wait_until("the other members report the local override", || {
        let status = fleet.servers[0].cli_stdout(&["status", "--fleet"]);
        status.contains("1 local override") && !status.contains("the fleet is in sync")
    });
    fleet.servers[2].cli_stdout(&["clear", "sin", "--here"]);

    // One nameserver is offline while the others receive more commands.
    fleet.servers.remove(0).stop();
    let output = fleet.servers[0].cli_stdout(&["clear", "sin/sin-1"]);
    assert!(output.contains("propagated to "), "{output}");
    fleet.servers[1].cli_stdout(&["drain", "sin-2", "--why", "disk", "--for", "2h"]);
    fleet.servers.insert(0, start_member(&fleet.config_path(1)));
    fleet.wait_for_answers(&["192.0.2.11"]);
    fleet.wait_until_converged();
    let audit = fleet.servers[0].cli_stdout(&["audit"]);
    assert!(audit.contains("server ns3") && audit.contains("verdict=clear"), "{audit}");
    // The overrides survive a restart of the whole fleet.
    let count = fleet.servers.len();
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    fleet.servers = (1..=count).map(|number| start_member(&fleet.config_path(number))).collect();
    fleet.wait_for_answers(&["192.0.2.11"]);
    let overrides = fleet.servers[0].cli_stdout(&["overrides"]);
    assert!(overrides.starts_with("sin/sin-2  drain  expires in 1h59m"), "{overrides}");
}

#[test]
fn drains_that_are_confirmed_during_a_handover_reach_the_fleet() {
    let mut fleet = TestFleet::start(2, "");
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    let nodes: Vec<String> = (1..=40).map(|number| format!("sin-{number}")).collect();
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let clusters = fleet.fixture.clusters_toml(&nodes, "").replace("192.0.2.1", "192.0.2.");
    fleet.fixture.write_file("zones/clusters.toml", &clusters.replace("100ms", "1s"));
    // A handover requires a fixed port.
    let config = std::fs::read_to_string(fleet.config_path(2)).unwrap();
    fleet
        .fixture
        .write_file("ns2/steerdns.toml", &config.replacen("127.0.0.1:0", &free_port().to_string(), 1));
    fleet.servers = (1..=2).map(|number| start_member(&fleet.config_path(number))).collect();
    fleet.wait_until_converged();
    let (ns1, ns2) = (&fleet.servers[0], &fleet.servers[1]);
    let drain = |node: &str| ns2.run_cli(&["drain", node, "--reason", "disk"]).status.success();
    // Requests queue up while neither process accepts them, and the new one finds them before it has joined.
    let (_new_process, confirmed) = thread::scope(|scope| {
        let (handover, mut drains) = (scope.spawn(|| replace(ns2)), Vec::new());
        for node in nodes.iter().take_while(|_| !handover.is_finished()) {
            drains.push(scope.spawn(move || drain(node).then_some(*node)));
            thread::sleep(Duration::from_millis(30));
        }
        let confirmed: Vec<&str> = drains.into_iter().filter_map(|drain| drain.join().unwrap()).collect();
        (handover.join().unwrap(), confirmed)
    });
    assert!(!confirmed.is_empty());
    let overrides = || fetch_status(ns1)["overrides"].to_string();
    let has_all = || {
        let overrides = overrides();
        confirmed.iter().all(|node| overrides.contains(&format!("\"sin/{node}\"")))
    };
    wait_until_with_details(&format!("ns1 has the drains of {confirmed:?}"), has_all, overrides);
}

/// Only Linux has more than one IPv4 loopback address by default.
#[test]
fn member_that_is_listed_in_its_own_peers_logs_no_warning() {
    let mut fleet = TestFleet::start(1, "");
    assert!(fleet.servers.pop().unwrap().stop().success());
    // The kernel dials this address from 127.0.0.1.
    let address = format!("\"127.0.0.2:{}\"", fleet.fleet_addrs[0].port());
    let config = std::fs::read_to_string(fleet.config_path(1)).unwrap();
    let listen = format!("\"{}\"", fleet.fleet_addrs[0]);
    let config = config.replace(&listen, &format!("{address}\npeers = [{address}]"));
    fleet.fixture.write_file("ns1/steerdns.toml", &config);
    let sync_path = fleet.fixture.path("ns1/state/fleet-sync.json");
    let _ = std::fs::remove_file(&sync_path);
    let server = start_member(&fleet.config_path(1));
    wait_until("the server has dialed itself", || {
        let sync = serde_json::from_slice::<Value>(&std::fs::read(&sync_path).unwrap_or_default());
        sync.is_ok_and(|sync| sync["has_reached_all_peers"] == true)
    });
    let messages = server.log_messages();
    assert!(
        !messages.iter().any(|message| message.starts_with("closed a fleet connection")),
        "{messages:#?}"
    );
}

fn list_unreachable(server: &ServerProcess) -> Vec<String> {
    let servers = fetch_status(server)["fleet"]["servers"].as_array().cloned().unwrap_or_default();
    let unreachable = servers.iter().filter(|peer| peer["heard"] == false);
    unreachable.map(|peer| peer["server"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn peer_that_was_never_reached_is_listed_and_delays_a_drain() {
    let (mut fleet, closed) = (TestFleet::start(2, ""), free_port().to_string());
    assert!(fleet.servers.pop().unwrap().stop().success());
    let config = std::fs::read_to_string(fleet.config_path(2)).unwrap();
    let config = config.replace("peers = [", &format!("peers = [\"{closed}\", "));
    fleet.fixture.write_file("ns2/steerdns.toml", &config);
    let ns2 = start_member(&fleet.config_path(2));
    // Between its first values from ns1 and the report of their link, ns2 assumes that the address is its own.
    wait_until("ns2 lists ns1", || {
        let servers = fetch_status(&ns2)["fleet"]["servers"].as_array().cloned().unwrap_or_default();
        servers.iter().any(|peer| peer["server"] == "ns1")
    });
    wait_until("only the closed address is unreachable", || list_unreachable(&ns2) == [closed.as_str()]);

    let output = ns2.cli_stdout(&["drain", "sin-1", "--reason", "disk"]);
    assert!(output.contains(&closed), "{output}");
    wait_until("the drain waits for the closed address", || {
        fetch_status(&ns2)["overrides"][0]["progress"]["pending_servers"] == json!([closed])
    });
}

/// ns2 listens on 127.0.0.2, but its connections come from 127.0.0.1, where it cannot reach itself.
#[test]
fn own_address_behind_nat_is_not_missing() {
    let mut fleet = TestFleet::start(2, "");
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    let public = fleet.fleet_addrs[1];
    let config = std::fs::read_to_string(fleet.config_path(2))
        .unwrap()
        .replace(&public.to_string(), &format!("127.0.0.2:{}", public.port()))
        .replace("peers = [", &format!("peers = [\"{public}\", "));
    fleet.fixture.write_file("ns2/steerdns.toml", &config);
    fleet.servers = (1..=2).map(|number| start_member(&fleet.config_path(number))).collect();
    fleet.wait_until_converged();
}

#[test]
fn check_notes_a_name_that_differs_from_the_certificate() {
    let fleet = TestFleet::start(1, "");
    let has_note = || {
        let output = run_steerdns(&["check", "--format", "short"], &fleet.config_path(1));
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().any(|line| line.contains("note: ") && line.contains("issued to `ns1`"))
    };
    assert!(!has_note());
    let config = std::fs::read_to_string(fleet.config_path(1)).unwrap();
    fleet.fixture.write_file("ns1/steerdns.toml", &config.replace("name = \"ns1\"", "name = \"ns2\""));
    assert!(has_note());
}

#[test]
fn withdrawal_is_not_replicated() {
    let fleet = TestFleet::start(2, "");
    fleet.servers[0].cli_stdout(&["withdraw", "--why", "kernel upgrade"]);
    // A later change has reached the other nameserver when this command returns.
    let output = fleet.servers[0].cli_stdout(&["drain", "sin-1", "--why", "disk"]);
    assert!(output.ends_with("both nameservers in the fleet\n"), "{output}");
    let withdrawn: Vec<f64> =
        fleet.servers.iter().map(|server| server.metric("steerdns_withdrawn")).collect();
    assert_eq!(withdrawn, [1.0, 0.0]);
}

#[test]
fn nameserver_that_restarts_behind_its_earlier_clock_is_accepted_again() {
    let mut fleet = TestFleet::start(2, "");
    assert!(fleet.servers.pop().unwrap().stop().success());
    let path = fleet.fixture.path("ns2/state/fleet-life.json");
    let saved = std::fs::read_to_string(&path).unwrap();
    let mut ahead: Value = serde_json::from_str(&saved).unwrap();
    ahead["clock"] = json!((unix_now().as_secs() + 5 * 3600) * 1_000_000);
    std::fs::write(&path, ahead.to_string()).unwrap();
    // A drain that reaches ns1 proves that ns1 accepts the values of this run of ns2.
    let drain_on_ns2 = |fleet: &TestFleet, target: &str, addresses: &[&str]| {
        wait_until("ns2 has joined", || !fetch_status(&fleet.servers[1])["fleet"].is_null());
        fleet.servers[1].cli_stdout(&["drain", target, "--why", "disk"]);
        fleet.wait_for_answers(addresses);
    };
    fleet.servers.push(start_member(&fleet.config_path(2)));
    drain_on_ns2(&fleet, "sin-1", &["192.0.2.12"]);

    // ns2 crashes, and the later clock is lost from its state file.
    drop(fleet.servers.pop());
    std::fs::write(&path, saved).unwrap();
    fleet.servers.push(start_member(&fleet.config_path(2)));
    drain_on_ns2(&fleet, "sin-2", &["203.0.113.11"]);
    fleet.servers[1].wait_for_log(0, "advanced this nameserver's logical clock");
    fleet.wait_until_converged();
}

#[test]
fn drain_waits_for_a_nameserver_that_lacks_the_override() {
    let mut fleet = TestFleet::start(2, "");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    assert!(fleet.servers.pop().unwrap().stop().success());
    let drain =
        |timeout| ["drain", "sin-1", "--why", "disk", "--wait", "--ignore-browsers", "--timeout", timeout];
    let output = fleet.servers[0].run_cli(&drain("0s"));
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.code() == Some(1) && message.contains("the override to take effect on ns2"),
        "{message}"
    );
    let restarted_at = unix_now();
    fleet.servers.push(start_member(&fleet.config_path(2)));
    fleet.servers[0].cli_stdout(&drain("2m"));
    assert!(unix_now() >= restarted_at + Duration::from_secs(5), "the TTL counts from the last nameserver");
    assert_eq!(fleet.singapore_answers(), [["192.0.2.12"]; 2]);
}

#[test]
fn returning_nameserver_applies_drains_to_the_machines_that_they_cover_by_then() {
    let mut fleet = TestFleet::start(2, "");
    fleet.servers.pop().unwrap().stop();
    fleet.servers[0].cli_stdout(&["drain", "sin-1", "--why", "disk"]);

    let edit = |from: &str, to: &str| {
        let text = std::fs::read_to_string(fleet.fixture.path("zones/clusters.toml")).unwrap();
        fleet.fixture.write_file("zones/clusters.toml", &text.replace(from, to));
        fleet.servers[0].cli_stdout(&["reload"])
    };
    let reply = edit("sin-1", "edge-1");
    assert!(reply.contains("the override on `sin/sin-1` now applies to sin/edge-1"), "{reply}");
    // The drained node gets another address, and its neighbor reuses the old one.
    edit("192.0.2.11", "192.0.2.13");
    edit("192.0.2.12", "192.0.2.11");
    fleet.servers.pop().unwrap().stop();

    fleet.servers = (1..=2).map(|number| ServerProcess::start(&fleet.config_path(number))).collect();
    fleet.wait_until_converged();
    fleet.wait_for_answers(&["192.0.2.11"]);
    assert!(fleet.servers[1].cli_stdout(&["overrides"]).contains("now sin/edge-1"));

    let pending = || fetch_status(&fleet.servers[0])["overrides"][0]["progress"]["pending_servers"].clone();
    fleet.servers[1].cli_stdout(&["up", "edge-1", "--why", "test", "--here"]);
    wait_until("the drain waits for the member that returns the node", || pending() == json!(["ns2"]));
    fleet.servers[1].cli_stdout(&["clear", "sin/edge-1", "--here"]);
    wait_until("the drain continues", || pending() == json!([]));
}

#[test]
fn drain_does_not_finish_on_a_nameserver_that_cannot_join_its_fleet() {
    let mut fleet = TestFleet::start(2, "");
    fleet.servers[0].cli_stdout(&["drain", "sin-1", "--why", "disk"]);
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    std::fs::remove_file(fleet.fixture.path("ns1/state/fleet.json")).unwrap();
    let server = start_member(&fleet.config_path(1));
    wait_until("the drain waits for the fleet", || {
        let status = fetch_status(&server);
        status["overrides"][0]["progress"]["pending_servers"] == json!(["the rest of the fleet"])
    });
}

#[test]
fn signed_zone_has_the_same_keys_on_all_nameservers() {
    let fleet = TestFleet::start(2, "");
    let signed = format!("{SERVICES_TOML}[dnssec]\n{UNREACHABLE_PARENT}sign = true\n");
    fleet.fixture.write_file("zones/live.example.com.toml", &signed);
    fleet.servers.iter().for_each(|server| _ = server.cli_stdout(&["reload"]));
    let question =
        |rtype| TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new("live.example.com.", rtype) };
    let keys =
        || fleet.servers.iter().map(|server| server.query(&question("DNSKEY")).answers()).collect::<Vec<_>>();
    let ds = fleet.servers[0].cli_stdout(&["key", "generate"]);
    wait_until("both nameservers sign the zone", || keys().iter().all(|keys| keys.len() == 2));
    let [one, other] = &keys()[..] else { panic!() };
    assert_eq!(one[0], other[0]);
    fleet.servers.iter().for_each(|server| assert!(server.metric("steerdns_signatures_total") >= 1.0));
    assert_eq!(fleet.servers[1].cli_stdout(&["key", "ds"]).lines().next(), ds.lines().last());
    // A rollover started on one server proceeds on both.
    fleet.servers[1].cli_stdout(&["key", "roll"]);
    wait_until("both have the new key", || keys().iter().all(|keys| keys.len() == 4));
}

#[test]
fn scheduled_override_is_replicated_and_can_be_cleared_on_any_nameserver() {
    let mut fleet = TestFleet::start(2, "");
    let start_time = format_rfc3339(unix_now() + Duration::from_secs(3 * 86_400));
    let output = fleet.servers[0].cli_stdout(&["drain", "sin", "--at", &start_time, "--why", "kernel"]);
    assert!(output.ends_with("both nameservers in the fleet\n"), "{output}");
    fleet.servers[0].cli_stdout(&["up", "sin", "--why", "the check is wrong"]);
    let list_overrides = |server: &ServerProcess| {
        let status = fetch_status(server);
        let all = status["overrides"].as_array().unwrap().iter();
        all.map(|entry| (entry["verdict"].clone(), entry["begins"].clone())).collect::<Vec<_>>()
    };
    let both = vec![(json!("up"), Value::Null), (json!("drain"), json!(start_time))];
    assert_eq!(list_overrides(&fleet.servers[1]), both);
    assert!(fleet.servers.pop().unwrap().stop().success());
    fleet.servers.push(start_member(&fleet.config_path(2)));
    fleet.wait_until_converged();
    assert_eq!(list_overrides(&fleet.servers[1]), both, "after a restart");
    let output = fleet.servers[1].cli_stdout(&["clear", "sin"]);
    assert!(output.contains("sin: kept the `drain` override"), "{output}");
    assert_eq!(list_overrides(&fleet.servers[0]), both[1..]);

    let output = fleet.servers[1].cli_stdout(&["clear", "sin"]);
    assert!(
        output.contains("sin: canceled the `drain` override")
            && output.ends_with("both nameservers in the fleet\n"),
        "{output}"
    );
    assert_eq!(fleet.servers.iter().map(list_overrides).collect::<Vec<_>>(), [[], []]);
}

#[test]
fn corrupt_key_is_replaced_with_a_peers_copy() {
    let mut fleet = TestFleet::start(2, "");
    let signed = format!("{SERVICES_TOML}[dnssec]\n{UNREACHABLE_PARENT}sign = true\n");
    fleet.fixture.write_file("zones/live.example.com.toml", &signed);
    fleet.servers.iter().for_each(|server| _ = server.cli_stdout(&["reload"]));
    fleet.servers[0].cli_stdout(&["key", "generate"]);
    let question =
        TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new("live.example.com.", "DNSKEY") };
    let keys = |server: &ServerProcess| server.query(&question).answers();
    wait_until("both nameservers sign the zone", || {
        fleet.servers.iter().all(|server| keys(server).len() == 2)
    });
    let before = keys(&fleet.servers[0])[0].clone();
    assert!(fleet.servers.pop().unwrap().stop().success());
    let directory = fleet.fixture.path("ns2/state/keys");
    let files = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let private =
        files.into_iter().find(|path| path.extension().is_some_and(|end| end == "private")).unwrap();
    let original = std::fs::read_to_string(&private).unwrap();
    std::fs::write(&private, &original[..original.len() / 2]).unwrap();
    fleet.servers.push(start_member(&fleet.config_path(2)));
    wait_until("ns2 signs with the fleet's key", || keys(&fleet.servers[1]).first() == Some(&before));
    assert_eq!(std::fs::read_to_string(&private).unwrap(), original);
    let quarantined =
        private.with_file_name(format!("{}.unusable", private.file_name().unwrap().to_string_lossy()));
    assert_eq!(std::fs::read_to_string(quarantined).unwrap(), &original[..original.len() / 2]);
}

#[test]
fn nameserver_that_lost_its_certificate_alerts_until_it_rejoins() {
    let mut fleet = TestFleet::start(2, "[alert]\nhold = \"100ms\"\n");
    assert!(fleet.servers.pop().unwrap().stop().success());
    std::fs::write(fleet.fixture.path("ns2/state/fleet.json"), "{ \"name\": \"ns").unwrap();
    fleet.servers.push(start_member(&fleet.config_path(2)));
    let detached = &fleet.servers[1];
    let is_alone = || fetch_status(detached)["alerts"].to_string().contains("is running standalone");
    wait_until("the alert is raised", is_alone);
    assert!(detached.cli_stdout(&["status", "--fleet"]).starts_with("ns2 has been running standalone"));
    let output = detached.cli_stdout(&["drain", "sin-1", "--why", "disk"]);
    assert!(output.contains("\napplied only on this nameserver, which is not connected"), "{output}");
    let output = detached.cli_stdout(&["clear", "sin-1", "--here"]);
    assert!(!output.contains("not connected"), "{output}");

    join_fleet(&fleet.config_path(1), "ns2", &fleet.config_path(2));
    fleet.wait_until_converged();
    wait_until("the alert resolves", || !is_alone());
}

#[test]
fn acme_challenge_reaches_all_nameservers_before_the_command_returns() {
    let fleet = TestFleet::start(2, "");
    let question = TestQuery::new("_acme-challenge.play.live.example.com.", "TXT");
    let texts = |server: &ServerProcess| server.query(&question).answers().join(" ");
    for round in 0..5 {
        let (one, other) = (&fleet.servers[round % 2], &fleet.servers[(round + 1) % 2]);
        let text = format!("proof-{round}");
        one.cli_stdout(&["challenge", "play.live.example.com", &text]);
        assert!(texts(other).contains(&text), "{}", texts(other));
        other.cli_stdout(&["challenge", "play.live.example.com", &text, "--remove"]);
        assert!(!texts(one).contains(&text), "{}", texts(one));
    }
}

#[test]
fn fleet_sends_each_notification_once_even_if_the_sender_fails() {
    let hook = MockWebhook::start(&[]);
    let timing = "[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n";
    let receiver = format!(
        "[alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{}/alert\"\nseverity = \"warning\"\n",
        hook.address
    );
    let mut fleet = TestFleet::start(3, &format!("{timing}{receiver}"));
    fleet.fixture.backends[0].close();
    fleet.wait_for_answers(&["192.0.2.12"]);
    let fired = hook.wait_for_requests(1).remove(0).body;
    assert_eq!(
        [&fired["alert"], &fired["status"], &fired["server"]],
        [&json!("NodeDown"), &json!("firing"), &json!("ns1")]
    );
    let count_suppressed = |servers: &[ServerProcess], status: &str| {
        let prefix = format!("skipped a notification that another nameserver already sent: {status}");
        servers
            .iter()
            .filter(|server| server.log_messages().iter().any(|message| message.starts_with(&prefix)))
            .count()
    };
    wait_until("ns2 and ns3 skip the notification", || count_suppressed(&fleet.servers[1..], "") == 2);
    // Kill the server that sent the alert. Another one sends the resolution, with the same incident key.
    fleet.servers.remove(0).send_signal("KILL");
    fleet.fixture.backends[0].open();
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    let resolved = hook.wait_for_requests(2).remove(1).body;
    assert_eq!([&resolved["status"], &resolved["key"]], [&json!("resolved"), &fired["key"]]);
    // The remaining server learns of it in time and sends no duplicate.
    wait_until("one nameserver skips the resolution", || count_suppressed(&fleet.servers, "resolved") == 1);
    assert_eq!(hook.wait_for_requests(2).len(), 2, "{:#?}", hook.wait_for_requests(2));
}

#[test]
fn slow_receiver_gets_an_alert_from_only_one_nameserver() {
    let calls = tempfile::tempdir().unwrap();
    // The program takes longer than the 5 s that a server's turn lasts.
    let script = format!("cat >{}/$$; sleep 7", calls.path().display());
    let config = format!(
        "[alert]\nhold = \"300ms\"\ngroup_wait = \"500ms\"\n[alert.to.phone]\nkind = \"exec\"\n\
         alerts = [\"NodeDown\"]\ncommand = [\"/bin/sh\", \"-c\", '{script}']\n"
    );
    let mut fleet = TestFleet::start(2, &config);
    fleet.fixture.backends[0].close();
    let call_count = || std::fs::read_dir(calls.path()).unwrap().count();
    let has_skipped = || {
        let mut messages = fleet.servers.iter().flat_map(ServerProcess::log_messages);
        messages.any(|message| message.starts_with("skipped a notification that another nameserver"))
    };
    wait_until("the other nameserver skips or repeats the alert", || has_skipped() || call_count() > 1);
    assert_eq!(call_count(), 1);
}

#[test]
fn fleet_evicts_the_clients_of_a_drained_node_once() {
    let hook = MockWebhook::start(&[]);
    let config = format!(
        "[evict.edges]\nkind = \"webhook\"\nurl = \"http://{}/\"\ncauses = [\"drain\"]\ndelay = \"1s\"\n",
        hook.address
    );
    let fleet = TestFleet::start(2, &config);
    fleet.servers[1].cli_stdout(&["drain", "sin-1", "--reason", "disk"]);
    let has_logged = |prefix: &str| {
        let mut messages = fleet.servers.iter().flat_map(ServerProcess::log_messages);
        messages.any(|message| message.starts_with(prefix))
    };
    wait_until("one nameserver evicts", || has_logged("evicted the clients of sin/sin-1"));
    wait_until("the other one skips the eviction", || {
        has_logged("skipped evicting the clients of sin/sin-1")
    });
    assert_eq!(hook.wait_for_requests(1).len(), 1);
}

#[test]
fn report_merges_all_histories_and_names_an_unreachable_nameserver() {
    let mut fleet = TestFleet::start(3, "");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    let since = format_rfc3339(unix_now());
    fleet.fixture.backends[0].close();
    fleet.wait_for_answers(&["192.0.2.12"]);
    fleet.servers[0].cli_stdout(&["drain", "fra", "--why", "disk", "--who", "ana"]);
    // Make the history long enough to need several pages.
    let line = format!(
        "{}\n",
        json!({ "ms": unix_now().as_millis() as u64, "kind": "event", "of": "drill", "what": "x".repeat(300) })
    );
    let history_path = fleet.fixture.path("ns1/state/history/00000000.jsonl");
    std::fs::write(
        history_path,
        format!("{}\n{}", json!({ "ms": 0, "kind": "server", "name": "ns1" }), line.repeat(600)),
    )
    .unwrap();
    let (config, other) = (fleet.config_path(2), fleet.config_path(3));
    let run_report = |extra_args: &[&str]| -> Value {
        let args = [&["report", "--since", &since, "--format", "json"], extra_args].concat();
        serde_json::from_slice(&run_steerdns(&args, &config).stdout).unwrap()
    };
    let all = json!(["ns1", "ns2", "ns3"]);
    let is_complete = |report: Value| {
        report["failures"][0]["servers"] == all && report["changes"][0]["servers"] == json!(["ns1"])
    };
    wait_until_with_details(
        "the report merges all histories",
        || is_complete(run_report(&[])),
        || run_report(&[])["gaps"].to_string(),
    );
    let report = run_report(&[]);
    let count = |key: &str| report[key].as_array().unwrap().len();
    let drill_count =
        report["events"].as_array().unwrap().iter().filter(|event| event["kind"] == "drill").count();
    assert_eq!([count("failures"), count("changes"), drill_count], [1, 1, 600]);
    assert_eq!(run_report(&["--here"])["changes"][0]["from"], "server ns1");

    drop(fleet.servers.remove(2));
    let is_ns3_gap = |gap: &Value| gap["server"] == "ns3" && gap["why"].to_string().contains("--with");
    wait_until("the report lists a gap for ns3", || {
        run_report(&[])["gaps"].as_array().unwrap().iter().any(is_ns3_gap)
    });
    let log = run_steerdns(&["report", "--since", &since, "--here", "--format", "log"], &other).stdout;
    fleet.fixture.write_file("ns3.jsonl", &String::from_utf8(log).unwrap());
    let report = run_report(&["--with", fleet.fixture.path("ns3.jsonl").to_str().unwrap()]);
    assert!(!report["gaps"].as_array().unwrap().iter().any(is_ns3_gap) && is_complete(report));
}

#[test]
fn fleet_stays_connected_while_hundreds_of_nodes_alert_to_three_receivers() {
    let hook = MockWebhook::start(&[]);
    let mut extra_config = String::from(
        "[health]\ndistrust = 0.99\n[alert]\nhold = \"1s\"\ngroup_wait = \"2s\"\nresolve_after = \"1m\"\n",
    );
    for receiver in ["chat", "mail", "pager"] {
        let url = format!("http://{}/{receiver}", hook.address);
        write!(
            extra_config,
            "[alert.to.{receiver}]\nkind = \"webhook\"\nurl = \"{url}\"\nseverity = \"warning\"\n"
        )
        .unwrap();
    }
    let fleet = TestFleet::start(2, &extra_config);
    let (closed_addr, mut clusters) = (free_port(), String::new());
    for cluster in 1..15 {
        write!(clusters, "[cluster.c{cluster}]\nplace = [{cluster}, 0]\n[cluster.c{cluster}.node]\n")
            .unwrap();
        let up = fleet.fixture.backends[2].address;
        writeln!(clusters, "up = {{ addresses = [\"198.18.{cluster}.1\"], probe = [\"{up}\"] }}").unwrap();
        for node in 2..31 {
            let address = format!("198.18.{cluster}.{node}");
            writeln!(clusters, "n{node} = {{ addresses = [\"{address}\"], probe = [\"{closed_addr}\"] }}")
                .unwrap();
        }
    }
    let clusters = fleet.fixture.clusters_toml(&["sin-1", "sin-2"], &clusters);
    let clusters = clusters.replace("interval = \"100ms\"", "interval = \"400ms\"");
    fleet.fixture.write_file("zones/clusters.toml", &clusters);
    fleet.servers.iter().for_each(|server| _ = server.cli_stdout(&["reload"]));
    hook.wait_for_requests(3 * 14);

    // benches/outage.py limits how long these commands take.
    for (issuer, peer, cluster) in [(0, 1, "c1"), (1, 0, "c2")] {
        let output = fleet.servers[issuer].cli_stdout(&["drain", cluster, "--reason", "it is one of many"]);
        assert!(output.contains("\npropagated to ") && !output.contains("cannot be reached"), "{output}");
        fleet.servers[peer].wait_for_log(0, &format!("override applied: {cluster} drain"));
    }
    fleet.wait_until_converged();
}

#[test]
fn outbound_only_nameservers_form_a_fleet_over_ipv6_through_one_listener() {
    if skip_without_ipv6() {
        return;
    }
    let mut fleet = TestFleet::start(3, "");
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    let first = fleet.fleet_addrs[0];
    for (number, port) in (1..).zip(&fleet.fleet_addrs) {
        let path = format!("ns{number}/steerdns.toml");
        let config = std::fs::read_to_string(fleet.fixture.path(&path)).unwrap();
        let listen_line =
            if number == 1 { format!("listen = \"[::1]:{}\"\n", port.port()) } else { String::new() };
        let config = config.replace(&format!("listen = \"{port}\"\n"), &listen_line);
        fleet.fixture.write_file(
            &path,
            &config.replace(&format!("\"{first}\""), &format!("\"[::1]:{}\"", first.port())),
        );
    }
    fleet.servers = (1..=3).map(|number| start_member(&fleet.config_path(number))).collect();
    fleet.wait_until_converged();
    let output = fleet.servers[1].cli_stdout(&["drain", "sin-1", "--why", "disk"]);
    assert!(output.ends_with("all 3 nameservers in the fleet\n"), "{output}");
    assert_eq!(fleet.singapore_answers(), [["192.0.2.12"]; 3]);
}

#[test]
fn manual_failback_applies_on_all_nameservers_including_one_that_was_offline() {
    let mut fleet = TestFleet::start(3, "");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    let clusters = std::fs::read_to_string(fleet.fixture.path("zones/clusters.toml")).unwrap();
    let manual = clusters.replace("[cluster.sin]\n", "[cluster.sin]\nfailback = \"manual\"\nramp = \"0s\"\n");
    fleet.fixture.write_file("zones/clusters.toml", &manual);
    fleet.servers.iter().for_each(|server| _ = server.cli_stdout(&["reload"]));
    // One nameserver is offline while the cluster fails and recovers.
    fleet.servers.remove(0).stop();
    fleet.fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
    fleet.wait_for_answers(&["203.0.113.11"]);
    fleet.fixture.backends[..2].iter_mut().for_each(|backend| backend.open());
    let message = "cluster sin has recovered and is awaiting manual failback";
    fleet.servers.iter().for_each(|server| _ = server.wait_for_log(0, message));
    fleet.servers.insert(0, start_member(&fleet.config_path(1)));
    fleet.servers[0].wait_for_log(0, message);
    assert_eq!(fleet.singapore_answers(), [["203.0.113.11"]; 3]);
    let output = fleet.servers[0].cli_stdout(&["clear", "sin"]);
    assert_eq!(output, "sin: clients are failing back\npropagated to all 3 nameservers in the fleet\n");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn removed_nameserver_is_excluded_until_it_is_added_again() {
    let mut fleet = TestFleet::start(3, "");
    let rejected = fleet.servers[0].run_cli(&["fleet", "remove", "ns9", "--why", "gone"]);
    let rejected = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(rejected.contains("`ns9`; expected `ns2` or `ns3`"), "{rejected}");
    let output = fleet.servers[0].cli_stdout(&["fleet", "remove", "ns3", "--why", "stolen"]);
    assert!(output.ends_with("both nameservers in the fleet\n"), "{output}");
    let removed = fleet.servers.pop().unwrap();
    fleet.wait_until_converged();
    // The fleet ignores commands from the removed server, even after a restart.
    wait_until("ns3 reports it", || fetch_status(&removed)["fleet"]["outside"].is_string());
    assert_eq!([&removed, &fleet.servers[0]].map(|server| server.metric("steerdns_ready")), [0.0, 1.0]);
    assert!(!removed.run_cli(&["fleet", "remove", "ns1", "--why", "theft"]).status.success());
    removed.cli_stdout(&["drain", "sin", "--why", "theft"]);
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));
    fleet.servers = (1..=2).map(|number| start_member(&fleet.config_path(number))).collect();
    fleet.servers[0].wait_for_log(0, "closed a fleet connection");
    fleet.wait_until_converged();
    assert_eq!(fleet.singapore_answers(), [["192.0.2.11", "192.0.2.12"]; 2]);
    let outside = fetch_status(&removed)["fleet"]["outside"].to_string();
    assert!(outside.contains("was removed") && outside.contains("fleet add ns3"), "{outside}");
    removed.stop();
    // With a new certificate, the same name can join again.
    join_fleet(&fleet.config_path(1), "ns3", &fleet.config_path(3));
    fleet.servers.push(start_member(&fleet.config_path(3)));
    fleet.wait_until_converged();
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn rebuilt_fleet_does_not_list_a_lost_member() {
    let mut fleet = TestFleet::start(2, "");
    let stored = fleet.fixture.path("ns1/state").join(FLEET_STATE_FILE);
    wait_until("ns1 saves its peer", || {
        std::fs::read_to_string(&stored).is_ok_and(|text| text.contains("\"ns2\":"))
    });
    fleet.servers.drain(..).for_each(|server| assert!(server.stop().success()));

    std::fs::remove_file(fleet.fixture.path("ns1/state/fleet.json")).unwrap();
    assert!(run_steerdns(&["fleet", "init"], &fleet.config_path(1)).status.success());
    fleet.servers.push(ServerProcess::start(&fleet.config_path(1)));
    fleet.wait_until_converged();
}

#[test]
fn member_whose_disk_hangs_still_fails_over_and_exchanges_drains() {
    let mut fleet = TestFleet::start(2, "");
    fleet.wait_for_answers(&["192.0.2.11", "192.0.2.12"]);
    // Opening a pipe blocks until it has a reader.
    let pipe = fleet.fixture.path("ns1/state/overrides.json.new");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();

    fleet.servers[1].cli_stdout(&["drain", "sin-2", "--why", "disk"]);
    fleet.wait_for_answers(&["192.0.2.11"]);
    fleet.servers[1].cli_stdout(&["clear", "sin-2"]);
    fleet.fixture.backends[0].close();
    fleet.wait_for_answers(&["192.0.2.12"]);

    let sick = &fleet.servers[0];
    for command in [&["drain", "sin-2", "--why", "unsaved"][..], &["replace"]] {
        let output = sick.run_cli(command);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("the disk is not responding"), "{output:?}");
    }
    fleet.wait_for_answers(&["203.0.113.11"]);
    let has_alert = || fetch_status(sick)["wrong"].to_string().contains("StateUnwritten");
    wait_until("the member reports its disk", has_alert);

    let moved = fleet.fixture.path("pipe");
    std::fs::rename(&pipe, &moved).unwrap();
    std::fs::read(&moved).unwrap();
    wait_until("the alert ends", || !has_alert());
    assert!(std::fs::read_to_string(pipe.with_extension("")).unwrap().contains("unsaved"));
}

#[test]
fn removed_ca_nameserver_readmits_itself_with_one_command() {
    let mut fleet = TestFleet::start(2, "");
    let output = fleet.servers[1].cli_stdout(&["fleet", "remove", "ns1", "--why", "moved"]);
    assert!(output.contains("has the fleet's CA key"), "{output}");
    wait_until("ns1 reports it", || fetch_status(&fleet.servers[0])["fleet"]["outside"].is_string());

    fleet.servers.remove(0).stop();
    assert!(run_steerdns(&["fleet", "add", "ns1"], &fleet.config_path(1)).status.success());
    fleet.servers.insert(0, start_member(&fleet.config_path(1)));
    fleet.wait_until_converged();
    assert!(run_steerdns(&["fleet", "add", "ns3"], &fleet.config_path(1)).status.success());
}

#[test]
fn untrusted_connections_are_rejected_with_one_log_line() {
    let fleet = TestFleet::start(2, "");
    let log_offset = fleet.servers[0].log_line_count();
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 300], &[0xff; 9]] {
        let mut stream = TcpStream::connect(fleet.fleet_addrs[0]).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
        stream.write_all(garbage).unwrap();
        let _ = stream.shutdown(std::net::Shutdown::Write);
        // A TLS alert may come first; then the connection is closed.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    fleet.servers[0].wait_for_log(log_offset, "closed a fleet connection");
    let count_logged = |server: &ServerProcess| {
        let messages = server.log_messages();
        messages.iter().filter(|message| message.starts_with("closed a fleet connection")).count()
    };
    assert_eq!(count_logged(&fleet.servers[0]), 1);

    // A server of another fleet is rejected too, even with the same names.
    let other = TestFleet::start(1, "");
    drop(other.servers);
    let config = std::fs::read_to_string(other.fixture.path("ns1/steerdns.toml")).unwrap();
    let config = config.replace("[fleet]\n", &format!("[fleet]\npeers = [\"{}\"]\n", fleet.fleet_addrs[0]));
    other.fixture.write_file("ns1/steerdns.toml", &config);
    let foreign = ServerProcess::start(&other.fixture.path("ns1/steerdns.toml"));
    foreign.wait_for_log(0, &format!("cannot connect to fleet peer {}: ", fleet.fleet_addrs[0]));
    assert_eq!(list_unreachable(&foreign), [fleet.fleet_addrs[0].to_string()]);
    wait_until("the fleet is still connected", || fetch_status(&fleet.servers[0])["fleet"]["alone"] == false);
}

#[test]
fn override_stays_with_its_machine_and_ends_with_it_even_on_a_stopped_nameserver() {
    let (hook, nodes) = (MockWebhook::start(&[]), MockNodes::reserve());
    let mut fleet = TestFleet::start(
        2,
        &format!("[evict.edges]\nkind = \"webhook\"\nurl = \"http://{}/\"\n", hook.address),
    );
    let list_edge = |fixture: &ServerFixture, address: &str| {
        let list = json!([{ "targets": [address], "labels": { "steerdns_node": "edge" } }]);
        fixture.write_file("sin.json", &list.to_string());
    };
    nodes.boot(&node_addresses(1..=2));
    list_edge(&fleet.fixture, "127.0.1.1");
    write_inventory_clusters(&fleet.fixture, "file = \"../sin.json\", drain = \"1s\"", nodes.port);
    fleet.servers.iter().for_each(|server| _ = server.cli_stdout(&["reload", "--accept-losses"]));
    fleet.wait_for_answers(&["127.0.1.1"]);
    fleet.servers[0].cli_stdout(&["down", "127.0.1.1", "--reason", "corrupt video"]);
    fleet.wait_for_answers(&[FRANKFURT_NODE]);
    assert_eq!(hook.wait_for_requests(1)[0].body["address"], "127.0.1.1");
    assert_eq!(fetch_status(&fleet.servers[1])["overrides"][0]["addresses"], json!(["127.0.1.1"]));

    assert!(fleet.servers.pop().unwrap().stop().success());
    list_edge(&fleet.fixture, "127.0.1.2");
    fleet.wait_for_answers(&["127.0.1.2"]);
    wait_until("the override ends", || fetch_status(&fleet.servers[0])["overrides"] == json!([]));
    // The stopped nameserver never sees a list without the address.
    list_edge(&fleet.fixture, "127.0.1.1");
    fleet.servers.push(start_member(&fleet.config_path(2)));
    fleet.wait_for_answers(&["127.0.1.1"]);
}

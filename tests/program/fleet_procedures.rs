//! Performs the procedures of docs/fleet.md on one fleet, which must be healthy after each. Every member lists
//! all members in `peers`, as in the production checklist.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::support::fixture::{
    SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, resolve_play,
};
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until, wait_until_with_details};

const MANUAL: &str = include_str!("../../docs/fleet.md");
/// The member that has the CA key.
const CA: &str = "ns1";

#[test]
fn fleet_is_healthy_after_each_documented_procedure() {
    let mut fleet = OperatedFleet::create(&[CA, "ns2", "ns3"]);
    // The backup will be older than all other changes.
    let backup = fleet.fixture.path("ca.tar").display().to_string();
    fleet.run(CA, &["backup", &backup]);

    fleet.install_at_new_address("ns4");
    fleet.start("ns4");
    fleet.join("ns4");
    fleet.update_peers();
    fleet.assert_healthy("adding a member", "ns4");

    fleet.stop("ns4");
    fs::remove_dir_all(fleet.fixture.path("ns4/state")).unwrap();
    fleet.join("ns4");
    fleet.start("ns4");
    fleet.assert_healthy("losing a state directory", "ns4");

    fleet.lose_machine("ns4");
    fleet.install_at_new_address("ns4");
    fleet.join("ns4");
    fleet.update_peers();
    fleet.start("ns4");
    fleet.assert_healthy("replacing a member at a new address", "ns2");

    fleet.lose_machine(CA);
    fleet.install(CA);
    fleet.run(CA, &["restore", "--replace", &backup]);
    fleet.start(CA);
    fleet.assert_healthy("restoring the CA", CA);

    fleet.lose_machine("ns4");
    fleet.decommission("ns4");
    fleet.assert_healthy("decommissioning a stopped member", "ns3");

    fleet.decommission("ns3");
    fleet.stop("ns3");
    fleet.assert_healthy("decommissioning a running member", CA);

    fleet.install_at_new_address("ns3");
    fleet.join("ns3");
    fleet.start("ns3");
    fleet.assert_healthy("adding a removed member with the restored CA", "ns3");
}

struct OperatedFleet {
    running: BTreeMap<&'static str, ServerProcess>,
    /// The fleet address of each current member.
    members: BTreeMap<&'static str, SocketAddr>,
    fixture: ServerFixture,
}

impl OperatedFleet {
    fn create(names: &[&'static str]) -> OperatedFleet {
        let members = names.iter().map(|name| (*name, free_port())).collect();
        let mut fleet = OperatedFleet { running: BTreeMap::new(), members, fixture: ServerFixture::new() };
        for &name in names {
            fleet.install(name);
            if name == CA {
                fleet.run(CA, &["fleet", "init"]);
            } else {
                fleet.join(name);
            }
            fleet.start(name);
        }
        fleet.assert_healthy("creating the fleet", CA);
        fleet
    }

    fn config_path(&self, name: &str) -> PathBuf {
        self.fixture.path(&format!("{name}/steerdns.toml"))
    }

    fn run(&self, name: &str, args: &[&str]) -> Vec<u8> {
        let output = run_steerdns(args, &self.config_path(name));
        assert!(output.status.success(), "{args:?} on {name}: {output:?}");
        output.stdout
    }

    /// Writes the member's configuration.
    fn install(&self, name: &str) {
        fs::create_dir_all(self.fixture.path(&format!("{name}/zones"))).unwrap();
        let write = |file: &str, text: &str| self.fixture.write_file(&format!("{name}/{file}"), text);
        // No node fails in this test, however busy the machine is.
        let clusters = self.fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("\"1s\"", "\"30s\"");
        write("zones/clusters.toml", &clusters.replace("100ms", "500ms"));
        let services = SERVICES_TOML.replace("policy = \"everywhere\"", "clusters = [\"sin\"]");
        write("zones/live.example.com.toml", &(services.replace("5s", "1s") + "detect_within = \"1m\"\n"));
        write("zones/live.example.com.zone", ZONE_TEXT);
        let listen = self.members[name];
        let peers = json!(Vec::from_iter(self.members.values()));
        let settings = format!(
            "listen = [\"127.0.0.1:0\"]\nnsid = \"{name}\"\n[admin]\nlisten = \"127.0.0.1:0\"\n\
             [alert]\nhold = \"100ms\"\n[fleet]\nname = \"{name}\"\nlisten = \"{listen}\"\npeers = {peers}\n"
        );
        write("steerdns.toml", &settings);
    }

    fn install_at_new_address(&mut self, name: &'static str) {
        self.members.insert(name, free_port());
        self.install(name);
    }

    /// Restarts the members one at a time, because a reload does not apply `peers`.
    fn update_peers(&mut self) {
        for name in self.members.clone().into_keys() {
            if self.running.contains_key(name) {
                self.install(name);
                self.stop(name);
                self.start(name);
                wait_until(&format!("{name} has joined"), || {
                    !fetch_status(&self.running[name])["fleet"].is_null()
                });
            }
        }
    }

    fn join(&self, name: &str) {
        let token = self.run(CA, &documented_args("fleet add", name));
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(documented_args("fleet join", name)).arg("--config").arg(self.config_path(name));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(&token).unwrap();
        assert!(child.wait().unwrap().success(), "{name} did not join");
    }

    fn decommission(&mut self, name: &str) {
        self.members.remove(name);
        self.update_peers();
        self.run("ns2", &documented_args("fleet remove", name));
    }

    fn start(&mut self, name: &'static str) {
        let server = ServerProcess::start(&self.config_path(name));
        self.running.insert(name, server);
    }

    fn stop(&mut self, name: &str) {
        assert!(self.running.remove(name).unwrap().stop().success());
    }

    /// Returns once the others report the member as unreachable.
    fn lose_machine(&mut self, name: &str) {
        drop(self.running.remove(name));
        fs::remove_dir_all(self.fixture.path(name)).unwrap();
        for server in self.running.values() {
            wait_until(&format!("{name} is reported"), || {
                let status = fetch_status(server);
                let rows = status["fleet"]["servers"].as_array().unwrap();
                rows.iter().any(|row| row["server"] == name && row["heard"] == false)
            });
        }
    }

    /// Drains a node through the member `via`.
    fn assert_healthy(&self, procedure: &str, via: &str) {
        self.wait_until_settled(procedure);
        self.run(
            via,
            &["drain", "sin-1", "--reason", procedure, "--wait", "--ignore-browsers", "--timeout", "2m"],
        );
        for (name, server) in &self.running {
            assert_eq!(resolve_play(server, SINGAPORE), ["192.0.2.12"], "{name} after {procedure}");
        }
        self.run(via, &["clear", "sin-1"]);
        self.wait_until_settled(procedure);
    }

    fn wait_until_settled(&self, procedure: &str) {
        for (name, server) in &self.running {
            let is_settled = || {
                let status = fetch_status(server);
                let Some(rows) = status["fleet"]["servers"].as_array() else { return false };
                rows.len() == self.members.len()
                    && rows.iter().all(|row| row["heard"] == true && row["lacks"] == 0)
                    && status["fleet"]["differ"] == json!([])
                    && status["alerts"] == json!([])
                    && resolve_play(server, SINGAPORE).len() == 2
            };
            let describe =
                || server.cli_stdout(&["status", "--fleet"]) + &fetch_status(server)["alerts"].to_string();
            wait_until_with_details(&format!("{name} is healthy after {procedure}"), is_settled, describe);
        }
    }
}

/// Returns the arguments of the manual's first example of `subcommand`, with `member` as the member's name.
fn documented_args<'a>(subcommand: &str, member: &'a str) -> Vec<&'a str> {
    let commands = MANUAL.lines().filter(|line| !line.contains('`')).flat_map(|line| line.split(" | "));
    let mut examples = commands.filter_map(|command| Some(command.split_once("steerdns ")?.1));
    let args = examples.find(|args| args.starts_with(subcommand)).unwrap().split(' ');
    args.map(|arg| if arg.starts_with("ns") { member } else { arg.trim_matches('"') }).collect()
}

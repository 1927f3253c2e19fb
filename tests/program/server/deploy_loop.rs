//! Runs the deployment loop of docs/maintenance.md against a fleet of two, with shell functions in place of `ssh` and `sleep`.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;
use tokio::runtime::Runtime;

use crate::support::fixture::{SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, resolve_play};
use crate::support::fleet_setup::{init_fleet, join_fleet};
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, run_steerdns, stdout_text, wait_until};
use crate::support::web::{start_web_server, status_response};

const MANUAL: &str = include_str!("../../../docs/maintenance.md");
/// Node n has the address 192.0.2.n, and responds with the HTTP status in the file of its name.
const NODES: [&str; 3] = ["sin-1", "sin-2", "sin-3"];

struct Site {
    servers: Vec<ServerProcess>,
    fixture: ServerFixture,
    _runtime: Runtime,
}

impl Site {
    fn start() -> Site {
        let fixture = ServerFixture::new();
        let runtime = Runtime::new().unwrap();
        let mut clusters = String::from(
            "[check.edge]\nkind = 'http'\ninterval = '500ms'\ntimeout = '30s'\n[cluster.sin]\nplace = 'sin'\nramp = '0s'\n",
        );
        for (node, number) in NODES.iter().zip(1..) {
            fixture.write_file(node, "200");
            let path = fixture.path(node);
            let address = runtime.block_on(start_web_server(None, move |_| {
                std::future::ready(status_response(fs::read_to_string(&path).unwrap().parse().unwrap(), ""))
            }));
            clusters +=
                &format!("node.{node} = {{ addresses = ['192.0.2.{number}'], probe = ['{address}'] }}\n");
        }
        clusters += "[cluster.spare]\nplace = 'fra'\nnode.spare-1 = ['192.0.2.99']\n";

        let addresses = [free_port(), free_port()];
        for (name, address) in ["ns1", "ns2"].into_iter().zip(addresses) {
            fs::create_dir_all(fixture.path(&format!("{name}/zones"))).unwrap();
            let fleet =
                format!("[fleet]\nname = '{name}'\nlisten = '{address}'\npeers = ['{}']\n", addresses[0]);
            fixture.write_file(
                &format!("{name}/steerdns.toml"),
                &format!("listen = ['127.0.0.1:0']\n[admin]\nlisten = '127.0.0.1:0'\n{fleet}"),
            );
            fixture.write_file(&format!("{name}/zones/clusters.toml"), &clusters);
            fixture.write_file(&format!("{name}/zones/live.example.com.zone"), ZONE_TEXT);
            fixture.write_file(
                &format!("{name}/zones/live.example.com.toml"),
                "[service.play]\nclusters = ['sin']\ncheck = 'edge'\nttl = '1s'\ndetect_within = '5m'\n",
            );
        }

        let [first, second] = ["ns1", "ns2"].map(|name| fixture.path(&format!("{name}/steerdns.toml")));
        init_fleet(&first);
        join_fleet(&first, "ns2", &second);
        let servers = vec![ServerProcess::start(&first), ServerProcess::start(&second)];

        for server in &servers {
            wait_until("the fleet is connected, and all nodes are up", || {
                let members =
                    fetch_status(server)["fleet"]["servers"].as_array().cloned().unwrap_or_default();
                members.iter().filter(|member| member["heard"] == true).count() == 2
                    && resolve_play(server, SINGAPORE).len() == 3
            });
        }
        Site { servers, fixture, _runtime: runtime }
    }

    /// A node responds with `status` after its restart, and with `later_status` after the pause. Also returns the nodes that
    /// were restarted.
    fn deploy(&self, status: u16, later_status: u16) -> (Output, String) {
        let section = MANUAL.split("## Restarting every node").nth(1).unwrap();
        let mut script = section.split("```sh\n").nth(1).unwrap().split("```").next().unwrap().to_owned();
        for (printed, status) in [("--timeout 2m", status), ("--timeout 10s", later_status)] {
            assert!(script.contains(printed), "{script}");
            script = script.replace(printed, if status == 200 { "--timeout 1m" } else { "--timeout 2s" });
        }
        script = script.replace("--wait --timeout 30m", "--wait --ignore-browsers --timeout 30m");
        let functions = format!(
            "steerdns() {{ \"$BINARY\" \"$@\" --config ns1/steerdns.toml; }}\n\
             ssh() {{ printf {status} >next && mv next \"$1\" && echo \"$1\" >>restarted; }}\n\
             sleep() {{ printf {later_status} >next && mv next \"$node\"; }}\n"
        );

        self.fixture.write_file("restarted", "");
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(functions + &script);
        let output = shell
            .env("BINARY", env!("CARGO_BIN_EXE_steerdns"))
            .current_dir(self.fixture.path(""))
            .output()
            .unwrap();
        (output, fs::read_to_string(self.fixture.path("restarted")).unwrap())
    }

    /// Runs only the loop's guard, with `format` as the default output format.
    fn has_override(&self, node: &str, format: &str) -> bool {
        let guard = MANUAL.lines().find(|line| line.starts_with("has_override()")).unwrap();
        let script = format!(
            "steerdns() {{ \"$BINARY\" \"$@\" --config ns1/steerdns.toml; }}\n{guard}\nhas_override {node}"
        );
        let output = Command::new("sh")
            .args(["-c", script.as_str()])
            .env("BINARY", env!("CARGO_BIN_EXE_steerdns"))
            .env("STEERDNS_FORMAT", format)
            .current_dir(self.fixture.path(""))
            .output()
            .unwrap();
        output.status.success()
    }

    fn assert_answers(&self, expected: &[&str]) {
        for server in &self.servers {
            assert_eq!(resolve_play(server, SINGAPORE), expected);
        }
    }
}

#[test]
fn loop_restarts_every_node_and_stops_at_the_first_broken_one() {
    let site = Site::start();
    let (output, restarted) = site.deploy(200, 200);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(restarted, "sin-1\nsin-2\nsin-3\n");
    site.assert_answers(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);

    let (output, restarted) = site.deploy(503, 503);
    assert_eq!((output.status.code(), &*restarted), (Some(1), "sin-1\n"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("\nsin/sin-1 "), "{output:?}");

    // The failed wait has cleared the override, and the command can be repeated without one.
    let server = &site.servers[0];
    assert_eq!(server.cli_stdout(&["overrides"]), "no overrides\n");
    wait_until("the cause is named", || {
        let output = server.run_cli(&["clear", "sin-1", "--wait", "--timeout", "0s"]);
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains("503")
    });
    site.assert_answers(&["192.0.2.2", "192.0.2.3"]);

    server.cli_stdout(&["drain", "sin-1", "--reason", "repair"]);
    assert!(server.cli_stdout(&["clear", "sin-1"]).contains("sin/sin-1 is down"));

    // A node that is still starting keeps its drain.
    server.cli_stdout(&["drain", "sin-1", "--reason", "repair"]);
    let failures = || server.metric_sum_with_label("steerdns_probes_total", "outcome=\"failure\"");
    let before = failures();
    let config = server.config.clone();
    std::thread::scope(|scope| {
        let clear = scope.spawn(|| run_steerdns(&["clear", "sin-1", "--wait"], &config));
        wait_until("more probes have failed", || failures() >= before + 4.0);
        let overrides = server.cli_stdout(&["overrides"]);
        site.fixture.write_file("sin-1", "200");
        assert!(clear.join().unwrap().status.success());
        assert!(overrides.contains("repair"), "{overrides}");
    });
    site.assert_answers(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
}

#[test]
fn loop_stops_at_a_colleagues_override_and_at_a_release_that_fails_late() {
    let site = Site::start();
    let server = &site.servers[0];
    server.cli_stdout(&["down", "sin-1", "--reason", "corrupt video"]);
    let (output, restarted) = site.deploy(200, 200);
    assert_eq!((output.status.code(), &*restarted), (Some(1), ""), "{output:?}");
    assert!(stdout_text(&output).contains("corrupt video"), "{output:?}");
    assert!(server.cli_stdout(&["overrides"]).contains("corrupt video"));
    for format in ["text", "json"] {
        for node in ["sin-1", "sin/sin-1", "192.0.2.1"] {
            assert!(site.has_override(node, format), "{node}, {format}");
        }
        assert!(!site.has_override("192.0.2.2", format), "{format}");
    }
    server.cli_stdout(&["clear", "sin-1"]);

    assert!(!site.has_override("spare-1", "text"));
    server.cli_stdout(&["down", "spare-1", "--reason", "not launched"]);
    assert!(site.has_override("192.0.2.99", "text"), "no service uses this node");
    server.cli_stdout(&["clear", "spare-1"]);

    let tomorrow = format_rfc3339(Duration::from_secs(unix_now().as_secs() + 86_400));
    server.cli_stdout(&["drain", "sin-1", "--at", &tomorrow, "--reason", "power work"]);
    let (output, restarted) = site.deploy(200, 503);
    assert_eq!((output.status.code(), &*restarted), (Some(1), "sin-1\n"), "{output:?}");
    assert!(stdout_text(&output).contains("sin-1: in rotation"), "{output:?}");
    assert!(stdout_text(&output).contains("kept the `drain` override"), "{output:?}");
    assert!(server.cli_stdout(&["overrides"]).contains("power work"));
}

#[test]
fn wait_fails_at_once_under_another_override_and_names_a_peers_local_one() {
    let site = Site::start();
    site.servers[1].cli_stdout(&["drain", "sin-1", "--local", "--reason", "test"]);
    wait_until("the peer is named", || {
        let output = site.servers[0].run_cli(&["clear", "sin-1", "--wait", "--timeout", "2s"]);
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).contains("out of rotation on ns2")
    });

    for target in ["sin-2", "*/*-2"] {
        site.servers[0].cli_stdout(&["drain", target, "--reason", "test"]);
    }
    let output = site.servers[0].run_cli(&["clear", "sin-2", "--wait", "--timeout", "1h"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("another override applies"), "{output:?}");

    for (args, code) in [
        (&["sin-9", "--wait"][..], 1),
        (&["sin-1", "--timeout", "1m"], 2),
        (&["sin-1", "--wait", "--local"], 2),
    ] {
        assert_eq!(
            site.servers[0].run_cli(&[&["clear"], args].concat()).status.code(),
            Some(code),
            "{args:?}"
        );
    }
}

//! `clear` for nodes whose inventory omits them while they are stopped, as Consul and Kubernetes do.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::support::fixture::{MockBackend, ServerFixture, wait_for_verdict};
use crate::support::server_process::{ServerProcess, stderr_text, wait_until};

const CLUSTER: &str = "[cluster.nrt]\nplace = 'Tokyo'\n[cluster.nrt.inventory]\nfile = '../nrt.json'\n\
                       networks = ['127.0.0.0/8']\nmax = 5\ninterval = '1s'\nprobe_port = 'list'\n";
const NOT_LISTED: &str = "nrt/nrt-1 is not listed";

/// Node `nrt-n` has the address 127.0.0.n.
struct Site {
    server: ServerProcess,
    fixture: ServerFixture,
    backends: [MockBackend; 2],
}

impl Site {
    fn start() -> Site {
        let mut backends = [MockBackend::start(), MockBackend::start()];
        backends[1].close();
        backends[1].address.set_ip([127, 0, 0, 2].into());
        backends[1].open();

        let fixture = ServerFixture::new();
        fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1"], CLUSTER));
        fixture.write_file("nrt.json", "[]");
        let site = Site { server: fixture.start_server(), fixture, backends };
        site.list_nodes(&[1, 2]);
        wait_for_verdict(&site.server, "nrt-1", "up");
        wait_for_verdict(&site.server, "nrt-2", "up");
        site
    }

    fn list_nodes(&self, numbers: &[usize]) {
        let mut groups: Vec<Value> = Vec::new();
        for number in numbers {
            let target = self.backends[number - 1].address.to_string();
            groups
                .push(json!({ "targets": [target], "labels": { "steerdns_node": format!("nrt-{number}") } }));
        }
        self.fixture.write_file("nrt.json", &Value::from(groups).to_string());
    }

    fn drain(&self, target: &str) {
        self.server.cli_stdout(&["drain", target, "--reason", "deploy"]);
    }

    fn has_overrides(&self) -> bool {
        self.server.cli_stdout(&["overrides"]) != "no overrides\n"
    }

    fn wait_for_cause(&self, target: &str, cause: &str) {
        let path = format!("/nodes/pending?target={target}&within_ms=0");
        wait_until(cause, || self.server.admin_get(&path).contains(cause));
    }

    /// Asserts that the wait fails with `cause`, and still clears the override.
    fn assert_timeout(&self, target: &str, cause: &str) {
        let output = self.server.run_cli(&["clear", target, "--wait", "--timeout", "500ms"]);
        let error = stderr_text(&output);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(error.contains("timed out") && error.contains(cause), "{error}");
        assert!(!self.has_overrides());
    }
}

/// A running `clear nrt-1 --wait`.
struct WaitingClear {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl WaitingClear {
    fn start(site: &Site) -> WaitingClear {
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(["clear", "nrt-1", "--wait", "--timeout", "1m", "--config"]).arg(&site.server.config);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        WaitingClear { child, lines }
    }

    fn wait_for_line(&mut self, text: &str) {
        assert!(self.lines.any(|line| line.unwrap().contains(text)), "no line has `{text}`");
    }

    /// Starts and lists the node, which must end the wait and the override.
    fn finish(mut self, site: &mut Site) {
        assert!(site.has_overrides());
        site.backends[0].open();
        site.list_nodes(&[1, 2]);

        self.wait_for_line("nrt-1: in rotation");
        assert!(self.child.wait().unwrap().success());
        assert!(!site.has_overrides());
    }
}

#[test]
fn wait_outlasts_a_node_that_is_delisted_before_or_during_the_command() {
    let mut site = Site::start();
    site.drain("nrt-1");
    site.backends[0].close();
    site.list_nodes(&[2]);
    wait_until("the node is removed", || !site.server.run_cli(&["nodes", "nrt-1"]).status.success());

    let mistyped = site.server.run_cli(&["clear", "nrt-9", "--wait"]);
    assert!(stderr_text(&mistyped).contains("nothing was cleared"), "{mistyped:?}");

    let mut clear = WaitingClear::start(&site);
    clear.wait_for_line(NOT_LISTED);
    clear.finish(&mut site);

    site.drain("nrt-1");
    site.backends[0].close();
    let mut clear = WaitingClear::start(&site);
    clear.wait_for_line("nrt/nrt-1 is down");
    site.list_nodes(&[2]);
    clear.wait_for_line(NOT_LISTED);
    clear.finish(&mut site);
}

#[test]
fn wait_times_out_for_nodes_that_are_delisted_for_good() {
    let mut site = Site::start();
    site.drain("nrt-1");
    site.list_nodes(&[2]);
    site.wait_for_cause("nrt-1", "is not listed");
    site.assert_timeout("nrt-1", NOT_LISTED);

    // The cluster has only scaled down.
    site.server.cli_stdout(&["clear", "nrt", "--wait"]);

    site.drain("nrt");
    site.drain("nrt-2");
    site.backends.iter_mut().for_each(MockBackend::close);
    site.list_nodes(&[]);
    wait_until("the node is removed", || !site.server.run_cli(&["nodes", "nrt-2"]).status.success());
    site.server.cli_stdout(&["clear", "nrt-2"]);
    site.wait_for_cause("nrt", "has no nodes");
    site.assert_timeout("nrt", "nrt has no nodes");
}

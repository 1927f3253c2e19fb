//! Tests `dns` inventories against a real Consul agent.

use std::net::{IpAddr, SocketAddr};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::fixture::{SINGAPORE, fetch_status, resolve_play};
use crate::support::inventory::{
    MockNodes, RehearsedInventory, alerting_fixture, fetch_events, node_addresses, rehearse_event,
    wait_for_members, wait_for_nodes_up, write_inventory_clusters,
};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, find_conda_programs};
use crate::support::server_process::wait_until;

/// A Consul agent in development mode, with default DNS settings and only loopback listeners.
struct ConsulAgent {
    dns: SocketAddr,
    http: SocketAddr,
    _process: ChildProcess,
    _directory: TempDir,
}

impl ConsulAgent {
    /// Starts an agent and waits until it accepts changes. Reports a skip if Consul is not installed.
    fn start() -> Option<ConsulAgent> {
        let [consul] = find_conda_programs(["consul"])?;
        let (directory, dns, http) = (tempfile::tempdir().unwrap(), free_port(), free_port());
        let config = json!({
            "node_name": "agent", "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1",
            "disable_update_check": true, "connect": { "enabled": false },
            "ports": {
                "dns": dns.port(), "http": http.port(), "server": free_port().port(),
                "serf_lan": free_port().port(), "serf_wan": -1, "grpc": -1,
            },
        });
        std::fs::write(directory.path().join("consul.json"), config.to_string()).unwrap();
        let args = ["agent", "-dev", "-config-file", "consul.json"];
        let process = ChildProcess::start_in(&consul, &args, directory.path());
        let agent = ConsulAgent { dns, http, _process: process, _directory: directory };
        wait_until("Consul is ready", || agent.try_put("/v1/kv/ready", &json!(true)));
        Some(agent)
    }

    /// Sends a PUT request to Consul's HTTP API, and returns whether it succeeded.
    fn try_put(&self, path: &str, body: &Value) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--request", "PUT", "--data", &body.to_string()]);
        curl.arg(format!("http://{}{path}", self.http)).stdout(Stdio::null()).status().unwrap().success()
    }

    /// Registers an instance of the service `edge` at each of `addresses`. All belong to one Consul node, so
    /// that they can be deregistered in one step.
    fn register_instances(&self, addresses: &[IpAddr]) {
        assert!(self.try_put("/v1/catalog/register", &json!({ "Node": "pool", "Address": "127.0.0.1" })));
        let operation = |address: &IpAddr| {
            let service = json!({ "ID": address, "Service": "edge", "Address": address, "Port": 80 });
            json!({ "Service": { "Verb": "set", "Node": "pool", "Service": service } })
        };
        // A transaction has at most 64 operations.
        for batch in addresses.chunks(64) {
            assert!(self.try_put("/v1/txn", &batch.iter().map(operation).collect::<Value>()));
        }
    }

    /// Registers an instance of the service `edge` at `address`, which Consul lists while it accepts connections.
    fn register_checked_instance(&self, address: IpAddr, port: u16) {
        let check =
            json!({ "TCP": SocketAddr::new(address, port), "Interval": "1s", "FailuresBeforeCritical": 5 });
        let service =
            json!({ "ID": address, "Name": "edge", "Address": address, "Port": port, "Check": check });
        assert!(self.try_put("/v1/agent/service/register", &service));
    }

    /// Returns the keys of an `inventory` table that looks up `name` at this agent.
    fn inventory_keys(&self, name: &str) -> String {
        format!("dns = \"{name}\", resolvers = [\"{}\"]", self.dns)
    }
}

impl RehearsedInventory for ConsulAgent {
    fn list(&self, addresses: &[IpAddr]) {
        if addresses.is_empty() {
            assert!(self.try_put("/v1/catalog/deregister", &json!({ "Node": "pool" })));
        } else {
            self.register_instances(addresses);
        }
    }

    /// Consul cannot serve a malformed list, so this exceeds the cluster's `max`.
    fn corrupt(&self) {
        self.register_instances(&node_addresses(101..=101));
    }
}

/// Over UDP, Consul returns only 74 of the 100 addresses, and does not set the TC flag.
#[test]
fn event_rehearsal_with_consul() {
    let Some(consul) = ConsulAgent::start() else { return };
    rehearse_event(&consul, &consul.inventory_keys("edge.service.consul"));
}

#[test]
fn srv_records_give_nodes_their_consul_names_and_ports() {
    let Some(consul) = ConsulAgent::start() else { return };
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    let addresses = node_addresses(1..=3);
    nodes.boot(&addresses);
    for (number, address) in (1..).zip(&addresses) {
        let service = json!({ "Service": "edge", "Port": nodes.port });
        let node = json!({ "Node": format!("edge-{number}"), "Address": address, "Service": service });
        assert!(consul.try_put("/v1/catalog/register", &node));
    }
    // Nothing listens on the health check's own port.
    let source = format!("{}, probe_port = \"list\"", consul.inventory_keys("_edge._tcp.service.consul"));
    write_inventory_clusters(&fixture, &source, free_port().port());
    let server = fixture.start_warm_server();
    wait_for_members(&server, [3, 0, 0]);
    wait_for_nodes_up(&server, 3);
    server.cli_stdout(&["drain", "sin/edge-2", "--reason", "kernel"]);
    wait_for_nodes_up(&server, 2);
}

#[test]
fn blue_green_switch_ends_with_the_new_nodes_and_their_outage_pages() {
    let Some(consul) = ConsulAgent::start() else { return };
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    let (blue, green) = (node_addresses(1..=2), node_addresses(3..=4));
    nodes.boot(&node_addresses(1..=4));
    consul.list(&blue);
    let source = format!("{}, drain = \"1s\"", consul.inventory_keys("edge.service.consul"));
    write_inventory_clusters(&fixture, &source, nodes.port);
    let server = fixture.start_warm_server();
    wait_for_nodes_up(&server, 2);

    consul.list(&[]);
    green.iter().for_each(|address| consul.register_checked_instance(*address, nodes.port));
    wait_until("only the new nodes are returned", || {
        resolve_play(&server, SINGAPORE) == ["127.0.1.3", "127.0.1.4"]
    });
    wait_for_members(&server, [2, 0, 0]);
    let has_paged = || fetch_events(&server, "alert").iter().any(|event| event["severity"] == "critical");
    assert!(!has_paged());

    drop(nodes);
    wait_for_members(&server, [0, 0, 0]);
    wait_until("the outage pages", has_paged);
    assert_eq!(fetch_status(&server)["wrong"][0]["alert"], "ClusterDown");
}

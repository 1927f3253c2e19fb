//! Helpers for clusters whose nodes come from an inventory: a mock `http_sd` endpoint, nodes on loopback
//! addresses, and a rehearsal of scaling for an event.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use super::fixture::{
    GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, play_query, resolve_play,
};
use super::ports::free_port;
use super::server_process::{POLL_INTERVAL, ServerProcess, wait_until, wait_until_with_details};

/// The address of the only node of the cluster `fra`.
pub const FRANKFURT_NODE: &str = "203.0.113.11";

/// Returns the addresses of the inventory nodes with these numbers.
pub fn node_addresses(numbers: RangeInclusive<u8>) -> Vec<IpAddr> {
    numbers.map(|number| Ipv4Addr::new(127, 0, 1, number).into()).collect()
}

/// Formats `addresses` as a list of Prometheus target groups in JSON.
pub fn target_groups(addresses: &[IpAddr]) -> String {
    json!([{ "targets": addresses, "labels": { "job": "edge" } }]).to_string()
}

/// A mock `http_sd` endpoint on loopback, which sends the same response to every request.
pub struct ListServer {
    pub address: SocketAddr,
    response: Arc<Mutex<Vec<u8>>>,
    last_request: Arc<Mutex<String>>,
}

impl ListServer {
    /// Starts an endpoint that serves an empty list.
    pub fn start() -> ListServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = ListServer { address, response: Arc::default(), last_request: Arc::default() };
        server.serve("[]");
        let (response, last_request) = (Arc::clone(&server.response), Arc::clone(&server.last_request));
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                *last_request.lock().unwrap() = head.join("\n");
                let response = response.lock().unwrap().clone();
                let _ = stream.write_all(&response);
            }
        });
        server
    }

    /// Responds with status 200 and `body` from now on.
    pub fn serve(&self, body: &str) {
        self.serve_raw(&format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()));
    }

    /// Sends `response`, which includes the status line and headers, from now on.
    pub fn serve_raw(&self, response: &str) {
        *self.response.lock().unwrap() = response.into();
    }

    /// Returns the request line and headers of the last request.
    pub fn last_request(&self) -> String {
        self.last_request.lock().unwrap().clone()
    }
}

/// Mock nodes that accept TCP connections, each on its own loopback address. Dropping this stops all of them.
pub struct MockNodes {
    /// The port of every node, which is reserved for this process.
    pub port: u16,
    runtime: Runtime,
}

impl MockNodes {
    /// Reserves a port, and starts no node yet.
    pub fn reserve() -> MockNodes {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build().unwrap();
        MockNodes { port: free_port().port(), runtime }
    }

    /// Starts a node on each of `addresses`.
    pub fn boot(&self, addresses: &[IpAddr]) {
        for address in addresses {
            let listener =
                self.runtime.block_on(tokio::net::TcpListener::bind((*address, self.port))).unwrap();
            self.runtime.spawn(async move {
                loop {
                    drop(listener.accept().await);
                }
            });
        }
    }
}

/// Creates a fixture whose alerts fire without delay, with `server_toml` appended to steerdns.toml.
pub fn alerting_fixture(server_toml: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    let alerts = "[alert]\nhold = \"0s\"\ngroup_wait = \"0s\"\nresolve_after = \"0s\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{alerts}{server_toml}"));
    fixture
}

/// Replaces the fixture's clusters: `fra` has one configured node, and `sin` has an inventory whose nodes are
/// probed on `port`. `source` is the inventory's `url`, `file` or `dns` key with its value.
pub fn write_inventory_clusters(fixture: &ServerFixture, source: &str, port: u16) {
    let probe = fixture.backends[2].address;
    let text = format!(
        "[check.edge]\nkind = \"tcp\"\nport = {port}\ninterval = \"500ms\"\ntimeout = \"1s\"\n\
         fall = 3\nrise = 2\n[policy.everywhere]\n\
         [cluster.fra]\nplace = [50.11, 8.68]\n\
         [cluster.fra.node]\nfra-1 = {{ addresses = [\"{FRANKFURT_NODE}\"], probe = [\"{probe}\"] }}\n\
         [cluster.sin]\nplace = [1.35, 103.82]\n\
         inventory = {{ {source}, networks = [\"127.0.1.0/24\"], max = 100, interval = \"1s\" }}\n"
    );
    fixture.write_file("zones/clusters.toml", &text);
}

/// Waits until the cluster `sin` has this many listed, retained and draining nodes.
pub fn wait_for_members(server: &ServerProcess, counts: [u64; 3]) {
    let inventory = || fetch_status(server)["inventories"][0].clone();
    let has_counts = || {
        let inventory = inventory();
        ["listed", "retained", "draining"].map(|state| inventory[state].as_u64()) == counts.map(Some)
    };
    wait_until_with_details(&format!("sin has {counts:?} nodes"), has_counts, || inventory().to_string());
}

/// Waits until exactly `count` nodes of the cluster `sin` are up.
pub fn wait_for_nodes_up(server: &ServerProcess, count: usize) {
    wait_until(&format!("{count} nodes of sin are up"), || {
        let status = fetch_status(server);
        let clusters = status["clusters"].as_array().unwrap();
        let sin = clusters.iter().find(|cluster| cluster["cluster"] == "sin").unwrap();
        sin["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == "up").count() == count
    });
}

/// Waits until the server has a warning about its inventory, or has none.
pub fn wait_for_inventory_alert(server: &ServerProcess, is_firing: bool) {
    let series = "steerdns_alerts_firing{alert=\"InventoryUnusable\",severity=\"warning\"}";
    wait_until(&format!("InventoryUnusable is firing: {is_firing}"), || {
        (server.metric(series) > 0.0) == is_firing
    });
}

/// Returns the server's recent events of one kind.
pub fn fetch_events(server: &ServerProcess, kind: &str) -> Vec<Value> {
    let lines = server.cli_stdout(&["events", "--last", "10000", "--format", "json"]);
    let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.filter(|event| event["kind"] == kind).collect()
}

/// An inventory whose contents a rehearsal controls.
pub trait RehearsedInventory {
    /// Lists `addresses`, which are either a superset of the current list or empty.
    fn list(&self, addresses: &[IpAddr]);

    /// Makes the list unusable until the next call of `list`.
    fn corrupt(&self);
}

/// Continuous queries from Singapore and Germany, and the responses that were wrong.
#[derive(Default)]
struct QueryLoad {
    /// The addresses that clients in Singapore may get.
    allowed: Mutex<BTreeSet<IpAddr>>,
    rounds: AtomicUsize,
    violations: Mutex<BTreeSet<String>>,
    is_stopped: AtomicBool,
}

impl QueryLoad {
    /// Queries `server` until the load is stopped.
    fn run(&self, server: &ServerProcess) {
        while !self.is_stopped.load(Ordering::SeqCst) {
            let mut allowed = self.allowed.lock().unwrap().clone();
            let singapore = server.query(&play_query(SINGAPORE)).addresses();
            allowed.extend(self.allowed.lock().unwrap().iter());
            if singapore.is_empty() || singapore.iter().any(|address| !allowed.contains(address)) {
                self.violations.lock().unwrap().insert(format!("Singapore got {singapore:?}"));
            }
            let germany = resolve_play(server, GERMANY);
            if germany != [FRANKFURT_NODE] {
                self.violations.lock().unwrap().insert(format!("Germany got {germany:?}"));
            }
            self.rounds.fetch_add(1, Ordering::SeqCst);
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits for more queries, and asserts that every response so far was right.
    fn assert_served(&self, stage: &str) {
        let target = self.rounds.load(Ordering::SeqCst) + 20;
        wait_until("more queries are answered", || self.rounds.load(Ordering::SeqCst) >= target);
        let violations = self.violations.lock().unwrap().clone();
        assert!(violations.is_empty(), "{stage}: {violations:#?}");
    }
}

/// Stops a query load when dropped, so that a failed assertion ends the test.
struct StopOnDrop<'l>(&'l QueryLoad);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
    }
}

/// Scales the cluster `sin` from 10 to 100 to 0 nodes under query load, with a corrupt and an empty list.
/// Asserts that no booting or removed node is returned, that the other cluster's clients stay where they are,
/// and that no reload happens and no critical alert fires.
///
/// `source` has the keys of the cluster's `inventory` table that say where its nodes are listed.
pub fn rehearse_event(inventory: &impl RehearsedInventory, source: &str) {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    write_inventory_clusters(&fixture, source, nodes.port);
    let (regular, extra) = (node_addresses(1..=10), node_addresses(11..=100));
    nodes.boot(&regular);
    inventory.list(&regular);
    let server = fixture.start_warm_server();
    wait_for_nodes_up(&server, 10);
    let load = QueryLoad { allowed: Mutex::new(regular.iter().copied().collect()), ..QueryLoad::default() };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        scope.spawn(|| load.run(&server));
        load.assert_served("10 nodes");

        inventory.list(&node_addresses(1..=100));
        wait_for_members(&server, [100, 0, 0]);
        wait_until("the booting nodes have failed their probes", || {
            server.metric_sum_with_label("steerdns_probes_total", "outcome=\"failure\"") >= 3.0 * 90.0
        });
        load.assert_served("90 booting nodes");

        load.allowed.lock().unwrap().extend(&extra);
        nodes.boot(&extra);
        wait_for_nodes_up(&server, 100);
        wait_until("a new node is returned", || {
            server.query(&play_query(SINGAPORE)).addresses().iter().any(|address| extra.contains(address))
        });
        load.assert_served("100 nodes");

        inventory.corrupt();
        wait_for_inventory_alert(&server, true);
        wait_for_members(&server, [100, 0, 0]);
        load.assert_served("corrupt list");

        inventory.list(&[]);
        wait_for_members(&server, [0, 100, 0]);
        wait_for_inventory_alert(&server, false);
        load.assert_served("empty list");

        let frankfurt: IpAddr = FRANKFURT_NODE.parse().unwrap();
        load.allowed.lock().unwrap().insert(frankfurt);
        drop(nodes);
        wait_for_members(&server, [0, 0, 0]);
        *load.allowed.lock().unwrap() = BTreeSet::from([frankfurt]);
        load.assert_served("no nodes");
    });
    // This alert shows that the alerts have been evaluated since the last node was removed.
    fixture.write_file("zones/clusters.toml", "[");
    assert_eq!(server.metric_sum("steerdns_reloads_total"), 0.0);
    assert!(!server.run_cli(&["reload"]).status.success());
    wait_until("the rejected reload is reported", || {
        fetch_events(&server, "alert").iter().any(|event| event["alert"] == "ReloadRefused")
    });
    let mut alerts = fetch_events(&server, "alert");
    alerts.retain(|event| event["severity"] == "critical" || event["alert"] == "NodeDown");
    assert!(alerts.is_empty(), "{alerts:#?}");
}

//! A fixture for tests with a real server: a configuration with two clusters, whose nodes are TCP listeners
//! in the test process.

use std::fmt::Write;
use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use nix::unistd::Uid;
use serde_json::Value;
use steerdns_io::admin::control;
use tempfile::TempDir;

use super::countries;
use super::dns_client::TestQuery;
use super::ports::{free_port, shut_down_listener};
use super::report_skipped;
use super::server_process::{ServerProcess, wait_until};

/// Client subnets that the fixture's geofeed locates in Singapore and Germany.
pub(crate) const SINGAPORE: &str = "11.0.1.0/24";
pub(crate) const GERMANY: &str = "11.16.1.0/24";

pub(crate) const SERVER_TOML: &str = "listen = [\"127.0.0.1:0\"]\nnsid = \"test\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n\
                                 geofeeds = [\"own.csv\"]\n\
                                 [admin]\nlisten = \"127.0.0.1:0\"\n";
pub(crate) const ZONE_TEXT: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n\
                               www CNAME play\n*.docs TXT \"any\"\nlong TXT \"word\"\nsub NS ns.sub\nns.sub A 192.0.2.54\n";
pub(crate) const SERVICES_TOML: &str =
    "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"5s\"\nipv6 = \"off\"\n";

/// A mock node: a TCP listener that can be closed and reopened on the same port.
#[derive(Debug)]
pub(crate) struct MockBackend {
    pub(crate) address: SocketAddr,
    acceptor: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

/// A configuration in a temporary directory, and the backends of its nodes `sin-1`, `sin-2` and `fra-1`.
#[derive(Debug)]
pub(crate) struct ServerFixture {
    pub(crate) backends: Vec<MockBackend>,
    temp_dir: TempDir,
}

impl MockBackend {
    /// Starts a backend on a reserved port, which no other test can take while it is closed.
    pub(crate) fn start() -> MockBackend {
        let mut backend = MockBackend { address: free_port(), acceptor: None };
        backend.open();
        backend
    }

    /// Starts listening. Connections are accepted and closed immediately.
    pub(crate) fn open(&mut self) {
        let listener = TcpListener::bind(self.address).unwrap();
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            for stream in listener.incoming() {
                drop(stream);
                if stopped.load(Ordering::SeqCst) {
                    shut_down_listener(&listener);
                    return;
                }
            }
        });
        self.acceptor = Some((stop, thread));
    }

    /// Stops listening, so that connections are refused.
    pub(crate) fn close(&mut self) {
        let Some((stop, thread)) = self.acceptor.take() else { return };
        stop.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
        thread.join().unwrap();
    }
}

impl Drop for MockBackend {
    fn drop(&mut self) {
        self.close();
    }
}

impl ServerFixture {
    /// Creates a fixture with all nodes up, whose health check detects a failure within one second.
    pub(crate) fn new() -> ServerFixture {
        let backends = (0..3).map(|_| MockBackend::start()).collect();
        let fixture = ServerFixture { backends, temp_dir: tempfile::tempdir().unwrap() };
        fs::create_dir(fixture.path("zones")).unwrap();
        fixture.write_file("steerdns.toml", SERVER_TOML);
        fs::write(fixture.path(countries::DATABASE_FILE), countries::build_database()).unwrap();
        fixture.write_file("own.csv", "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n");
        fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], ""));
        fixture.write_file("zones/live.example.com.toml", SERVICES_TOML);
        fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
        fixture
    }

    /// Creates a fixture whose server switches to the user `nobody`. Reports a skip and returns `None` unless
    /// the test runs as root.
    pub(crate) fn with_user_nobody() -> Option<ServerFixture> {
        if !Uid::effective().is_root() {
            report_skipped("switching to another user requires root");
            return None;
        }
        let fixture = ServerFixture::new();
        fs::set_permissions(fixture.path(""), Permissions::from_mode(0o755)).unwrap();
        fixture.write_file("steerdns.toml", &SERVER_TOML.replace("nsid", "user = \"nobody\"\nnsid"));
        Some(fixture)
    }

    /// Returns the text of clusters.toml with these nodes in the cluster `sin`, and `extra_lines` appended.
    pub(crate) fn clusters_toml(&self, singapore_nodes: &[&str], extra_lines: &str) -> String {
        let mut text = String::from(
            "[check.edge]\nkind = \"tcp\"\nport = 1\ninterval = \"100ms\"\ntimeout = \"1s\"\nfall = 3\nrise = 3\n\
             [policy.everywhere]\n[cluster.fra]\nplace = [50.11, 8.68]\n[cluster.fra.node]\n",
        );
        let node = |key: &str, address: &str, backend: usize| {
            let probe_addr = self.backends[backend].address;
            format!("{key} = {{ addresses = [\"{address}\"], probe = [\"{probe_addr}\"] }}\n")
        };
        text += &node("fra-1", "203.0.113.11", 2);
        text += "[cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\n";
        for key in singapore_nodes {
            let number: usize = key.trim_start_matches("sin-").parse().unwrap();
            text += &node(key, &format!("192.0.2.1{number}"), (number - 1) % 2);
        }
        write!(text, "{extra_lines}").unwrap();
        text
    }

    /// Returns the absolute path of a file in the fixture's directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.temp_dir.path().join(name)
    }

    /// Atomically creates or replaces a file in the fixture's directory.
    pub(crate) fn write_file(&self, name: &str, text: &str) {
        // Rename a complete file into place, because the server may read it at any time.
        fs::write(self.path("fresh"), text).unwrap();
        fs::rename(self.path("fresh"), self.path(name)).unwrap();
    }

    /// Lets the server apply destructive reloads without confirmation.
    pub(crate) fn allow_destructive_reloads(&self) {
        let config = fs::read_to_string(self.config_path()).unwrap();
        self.write_file("steerdns.toml", &format!("{config}[reload]\nlosses = 'tell'\n"));
    }

    /// Returns the path of steerdns.toml.
    pub(crate) fn config_path(&self) -> PathBuf {
        self.path("steerdns.toml")
    }

    /// Starts a server with this configuration.
    pub(crate) fn start_server(&self) -> ServerProcess {
        // If a killed server had just forked, its child holds the control socket until it execs.
        wait_until("the previous server has exited", || !control::is_server_reachable(&self.path("state")));
        ServerProcess::start(&self.config_path())
    }

    /// Starts a server, and waits until every node has been probed.
    pub(crate) fn start_warm_server(&self) -> ServerProcess {
        let server = self.start_server();
        wait_until("every node has been probed", || {
            fetch_verdicts(&server).iter().all(|(_, verdict, _)| verdict != "unknown")
        });
        server
    }
}

/// Builds an A query for the `play` service, with `network` as the client subnet.
pub(crate) fn play_query(network: &str) -> TestQuery {
    TestQuery::new("play.live.example.com.", "A").with_subnet(network)
}

/// Returns the sorted addresses of the `play` service for a client in `network`.
pub(crate) fn resolve_play(server: &ServerProcess, network: &str) -> Vec<String> {
    let mut addresses: Vec<_> =
        server.query(&play_query(network)).addresses().iter().map(ToString::to_string).collect();
    addresses.sort_unstable();
    addresses
}

/// Fetches and parses /status.
pub(crate) fn fetch_status(server: &ServerProcess) -> Value {
    serde_json::from_str(&server.admin_get("/status")).unwrap()
}

/// Returns each target's node name, verdict and `age_s` from /status.
pub(crate) fn fetch_verdicts(server: &ServerProcess) -> Vec<(String, String, u64)> {
    let status = fetch_status(server);
    let clusters = status["clusters"].as_array().unwrap();
    let targets = clusters.iter().flat_map(|cluster| cluster["targets"].as_array().unwrap());
    let verdict = |target: &Value| {
        let string_field = |key: &str| target[key].as_str().unwrap().to_owned();
        (string_field("node"), string_field("verdict"), target["age_s"].as_u64().unwrap())
    };
    targets.map(verdict).collect()
}

/// Waits until a node has this verdict.
pub(crate) fn wait_for_verdict(server: &ServerProcess, node: &str, verdict: &str) {
    wait_until(&format!("{node} is {verdict}"), || {
        fetch_verdicts(server).iter().any(|(key, actual, _)| key == node && actual == verdict)
    });
}

/// Returns the `alerts` of the server's status as JSON text.
pub fn alerts_json(server: &ServerProcess) -> String {
    fetch_status(server)["alerts"].to_string()
}

//! Runs the fleet's nameservers, each in its own network namespace and with a typical configuration.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::model::{CLUSTERS, NODES, REGIONS, SERVERS};
use super::network::{self, FleetNetwork, node_address, server_address};
use crate::support::countries;
use crate::support::netns::command_in;
use crate::support::programs::ChildProcess;

/// A nameserver of the fleet.
pub(crate) struct FleetServer {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    directory: PathBuf,
    /// The steerdns binary, used for both the server and commands.
    binary: PathBuf,
    process: Option<ChildProcess>,
}

impl FleetServer {
    /// Starts the nameserver in the network namespace with index `server`.
    pub(crate) fn start(&mut self, network: &FleetNetwork, server: usize) {
        let log = File::options().create(true).append(true).open(self.directory.join("log")).unwrap();
        let config = self.config_path();
        let args = [self.binary.to_str().unwrap(), "serve", "--config", config.to_str().unwrap()];
        let mut command = command_in(Some(&network.namespaces[server]), &args);
        command.env_remove("RUST_LOG").stderr(log);
        self.process = Some(ChildProcess::spawn(command));
    }

    /// Sends the signal `name` to the nameserver.
    pub(crate) fn send_signal(&self, name: &str) {
        self.process.as_ref().expect("the nameserver is running").send_signal(name);
    }

    /// Kills the nameserver.
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Runs a steerdns command for this server, asserts that it succeeds, and returns its output.
    pub(crate) fn run_command(&self, args: &[&str]) -> String {
        let mut command = Command::new(&self.binary);
        command
            .args(args)
            .arg("--config")
            .arg(self.config_path())
            .env_remove("RUST_LOG")
            .stdin(Stdio::null());
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{} {args:?}: {errors}", self.name);
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the ranked list of clusters for a client in `network`.
    pub(crate) fn ranked_clusters(&self, network: &str) -> Vec<usize> {
        let explained =
            self.run_command(&["explain", "play.live.example.com", "--client", network, "--json"]);
        let explained: Value = serde_json::from_str(&explained).unwrap();
        let cluster_index =
            |cluster: &Value| CLUSTERS.iter().position(|(key, ..)| cluster["cluster"] == *key).unwrap();
        explained["list"].as_array().unwrap().iter().map(cluster_index).collect()
    }

    fn config_path(&self) -> PathBuf {
        self.directory.join("steerdns.toml")
    }
}

/// Writes the configuration, creates the fleet and starts its nameservers. `older` is the index of a server
/// that runs a different binary, and the path of that binary.
pub(crate) fn start_fleet(
    directory: &Path,
    network: &FleetNetwork,
    older: Option<(usize, PathBuf)>,
) -> Vec<FleetServer> {
    write_zones(directory);
    let mut servers: Vec<FleetServer> =
        (0..SERVERS.len()).map(|server| write_server_config(directory, server)).collect();
    if let Some((server, binary)) = older {
        // 0.6.0 has today's defaults only with this key.
        let path = servers[server].config_path();
        fs::write(&path, format!("edition = 2\n{}", fs::read_to_string(&path).unwrap())).unwrap();
        servers[server].binary = binary;
    }
    servers[0].run_command(&["fleet", "init"]);
    for server in &servers[1..] {
        let invitation = servers[0].run_command(&["fleet", "add", &server.name]);
        server.run_command(&["fleet", "join", invitation.trim()]);
    }
    servers.iter_mut().enumerate().for_each(|(index, server)| server.start(network, index));
    servers
}

/// Returns the network address of a client, as listed in the geofeed.
pub(crate) fn client_network(client: usize) -> String {
    format!("11.{}.0.0", client * 16)
}

fn write_zones(directory: &Path) {
    let write_file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    fs::write(directory.join(countries::DATABASE_FILE), countries::build_database()).unwrap();
    let feed = CLUSTERS
        .iter()
        .enumerate()
        .map(|(index, (_, country, _))| format!("{}/12,{country},,,\n", client_network(index)));
    write_file("own.csv", &feed.collect::<String>());
    let mut clusters = format!(
        "[check.port]\nkind = \"tcp\"\nport = {}\nhold_down = \"0s\"\n[policy.near]\n",
        network::NODE_PORT
    );
    for (region, key) in REGIONS.iter().enumerate() {
        writeln!(clusters, "[vantage.{key}]\nplace = {:?}", CLUSTERS[region * 4].2).unwrap();
    }
    for (cluster, (key, _, location)) in CLUSTERS.iter().enumerate() {
        // The clients expect a recovered cluster at once.
        writeln!(
            clusters,
            "[cluster.{key}]\nplace = {location:?}\ncheck = \"port\"\nramp = \"0s\"\n[cluster.{key}.node]"
        )
        .unwrap();
        for node in 0..NODES {
            writeln!(clusters, "{key}-{node} = [\"{}\"]", node_address(cluster, node)).unwrap();
        }
    }
    write_file("zones/clusters.toml", &clusters);
    write_file("zones/live.example.com.toml", "[service.play]\npolicy = \"near\"\n");
    write_file(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
}

fn write_server_config(directory: &Path, server: usize) -> FleetServer {
    let (name, ip) = (format!("ns{}", server + 1), server_address(server));
    let server_dir = directory.join(&name);
    fs::create_dir(&server_dir).unwrap();
    let peers =
        if server == 0 { String::new() } else { format!("peers = [\"{}:7946\"]\n", server_address(0)) };
    let text = format!(
        "listen = [\"{ip}:53\"]\nzones = \"../zones\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"../{}\"]\ngeofeeds = [\"../own.csv\"]\n\
         [fleet]\nname = \"{name}\"\nregion = \"{}\"\nlisten = \"{ip}:7946\"\n{peers}",
        countries::DATABASE_FILE,
        REGIONS[SERVERS[server]],
    );
    fs::write(server_dir.join("steerdns.toml"), text).unwrap();
    let binary = env!("CARGO_BIN_EXE_steerdns").into();
    FleetServer { name, address: (ip, 53).into(), directory: server_dir, binary, process: None }
}

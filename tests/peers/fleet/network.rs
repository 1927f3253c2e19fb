//! Builds the test network, with one namespace per nameserver. This process's namespace is the router between
//! them and holds the nodes' addresses.
//!
//! ```text
//! region 1  10.1.0.0/16     nameservers 10.1.0.1, …      nodes 10.1.1.1, 10.1.1.2 (first cluster), 10.1.2.1, …
//! region 2  10.2.0.0/16     …
//! ```

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Stdio};
use std::thread;

use super::model::{CLUSTERS, FleetFault, FleetState, NODES, NetworkEndpoint, SERVERS, cluster_region};
use super::wan;
use crate::support::netns::{NetNamespace, run_checked};
use crate::support::seeded_rng::SeededRng;

/// The port on which nodes listen.
pub(crate) const NODE_PORT: u16 = 8080;

/// The router's nftables rules, with sets for the address pairs whose packets are dropped and for the nodes
/// that refuse connections.
const ROUTER_RULES: &str = "table ip regions {
    set lost { type ipv4_addr . ipv4_addr; flags interval; }
    set dead { type ipv4_addr; }
    chain arriving { type filter hook prerouting priority -300; ip saddr . ip daddr @lost drop; }
    chain leaving { type filter hook postrouting priority 300; ip saddr . ip daddr @lost drop; }
    chain nodes { type filter hook input priority 0; ip daddr @dead reject with tcp reset; }
}";

/// The network namespaces of the test.
#[derive(Debug)]
pub(crate) struct FleetNetwork {
    /// The namespaces of the nameservers.
    pub(crate) namespaces: Vec<NetNamespace>,
    _gateway: Option<NetNamespace>,
}

/// Returns the IP prefix of a region.
pub(crate) fn region_prefix(region: usize) -> String {
    format!("10.{}.0.0/16", region + 1)
}

/// Returns the IP address of a nameserver.
pub(crate) fn server_address(server: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, SERVERS[server] as u8 + 1, 0, server as u8 + 1)
}

/// Returns the IP address of a node.
pub(crate) fn node_address(cluster: usize, node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, cluster_region(cluster) as u8 + 1, cluster as u8 % 4 + 1, node as u8 + 1)
}

/// Returns the cluster index and node index of the node with `address`.
pub(crate) fn find_node(address: Ipv4Addr) -> Option<(usize, usize)> {
    let all = (0..CLUSTERS.len()).flat_map(|cluster| (0..NODES).map(move |node| (cluster, node)));
    all.into_iter().find(|(cluster, node)| node_address(*cluster, *node) == address)
}

impl FleetNetwork {
    /// Connects all namespaces, and starts the nodes.
    pub(crate) fn new(rng: SeededRng) -> FleetNetwork {
        let sysctls =
            ["ip_forward=1", "conf.all.rp_filter=0", "conf.default.rp_filter=0", "conf.all.send_redirects=0"];
        for setting in sysctls {
            run_checked(&["sysctl", "-qw", &format!("net.ipv4.{setting}")]);
        }
        let create_netns = |server: usize| {
            let (netns, address) = (NetNamespace::new(server as u8), server_address(server).to_string());
            let [near, far] = [1, 2].map(|end| format!("10.99.{server}.{end}"));
            // Disable segmentation offload, so that each packet is lost independently.
            run_checked(&["ip", "link", "set", &format!("n{server}"), "gso_max_segs", "1"]);
            netns.run_command(&["ip", "link", "set", "eth0", "gso_max_segs", "1"]);
            netns.run_command(&["ip", "address", "add", &address, "dev", "lo"]);
            netns.run_command(&["ip", "route", "add", "default", "via", &near, "src", &address]);
            run_checked(&["ip", "route", "add", &address, "via", &far]);
            netns
        };
        let namespaces = (0..SERVERS.len()).map(create_netns).collect();
        for (cluster, node) in
            (0..CLUSTERS.len()).flat_map(|cluster| (0..NODES).map(move |node| (cluster, node)))
        {
            run_checked(&["ip", "address", "add", &node_address(cluster, node).to_string(), "dev", "lo"]);
        }
        run_checked(&["nft", ROUTER_RULES]);
        let nodes = TcpListener::bind((Ipv4Addr::UNSPECIFIED, NODE_PORT)).unwrap();
        thread::spawn(move || nodes.incoming().for_each(drop));
        FleetNetwork { namespaces, _gateway: wan::start_wan_emulation(rng) }
    }

    /// Updates the firewall to apply the faults in `state` and end all others.
    pub(crate) fn apply_faults(&self, state: FleetState<'_>) {
        let servers = (0..SERVERS.len())
            .map(|server| (NetworkEndpoint::Server(server), server_address(server).to_string()));
        let nodes = |cluster| format!("{}-{}", node_address(cluster, 0), node_address(cluster, NODES - 1));
        let clusters = (0..CLUSTERS.len()).map(|cluster| (NetworkEndpoint::Cluster(cluster), nodes(cluster)));
        let endpoints: Vec<_> = servers.chain(clusters).collect();
        let mut rules = String::from("flush set ip regions lost\nflush set ip regions dead\n");
        for (from, sender) in &endpoints {
            for (_, receiver) in endpoints.iter().filter(|(to, _)| !state.can_deliver(*from, *to)) {
                writeln!(rules, "add element ip regions lost {{ {sender} . {receiver} }}").unwrap();
            }
        }
        for fault in state.faults {
            if let FleetFault::NodeDown(cluster, node) = fault {
                writeln!(rules, "add element ip regions dead {{ {} }}", node_address(*cluster, *node))
                    .unwrap();
            }
        }
        let status = Command::new("nft").arg(&rules).stderr(Stdio::inherit()).status();
        assert!(status.unwrap().success(), "{rules}");
    }
}

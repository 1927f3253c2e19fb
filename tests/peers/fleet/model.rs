//! An independent model of the fleet's rules: the active faults, and the expected answer under them.

use std::time::{Duration, Instant};

/// The regions, each with its own nameservers, clusters and clients.
pub(crate) const REGIONS: [&str; 3] = ["eu", "us", "as"];
/// The region of each nameserver.
pub(crate) const SERVERS: [usize; 5] = [0, 0, 1, 1, 2];
/// The clusters, four per region, each with the country whose clients are nearest to it and its location.
/// Client n is in the country of cluster n.
pub(crate) const CLUSTERS: [(&str, &str, [f64; 2]); 12] = [
    ("fra", "DE", [50.11, 8.68]),
    ("lon", "GB", [51.51, -0.13]),
    ("mad", "ES", [40.42, -3.7]),
    ("ist", "TR", [41.01, 28.98]),
    ("iad", "US", [39.04, -77.49]),
    ("yul", "CA", [45.5, -73.57]),
    ("mex", "MX", [19.43, -99.13]),
    ("gru", "BR", [-23.55, -46.63]),
    ("sin", "SG", [1.35, 103.82]),
    ("hnd", "JP", [35.68, 139.69]),
    ("bom", "IN", [19.08, 72.88]),
    ("syd", "AU", [-33.87, 151.21]),
];
/// The number of nodes per cluster.
pub(crate) const NODES: usize = 2;
/// The TTL of the service. Answers must reflect every fault within this time.
pub(crate) const TTL: Duration = Duration::from_secs(20);
/// The time within which every reachable nameserver must apply an override.
pub(crate) const PROPAGATION_DEADLINE: Duration = Duration::from_secs(2);

/// Returns the region of a cluster, which is also the region of its client.
pub(crate) fn cluster_region(cluster: usize) -> usize {
    cluster / 4
}

/// An injected fault. Regions, clusters, nodes and nameservers are given by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FleetFault {
    /// A node, given by cluster and index, refuses connections.
    NodeDown(usize, usize),
    /// No packets pass between a region's nameservers and clients on one side and a cluster on the other.
    LinkCut(usize, usize),
    /// Packets from the first region's nameservers to the second's are lost, but not in the reverse
    /// direction.
    AsymmetricLoss(usize, usize),
    /// Europe and the other regions cannot reach each other.
    Partition,
    /// A nameserver cannot reach anything.
    ServerIsolated(usize),
    /// A nameserver is not running, or is frozen.
    ServerDown(usize),
}

/// A sender or receiver of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkEndpoint {
    Server(usize),
    /// The clients of a region.
    Clients(usize),
    Cluster(usize),
}

impl NetworkEndpoint {
    fn region(self) -> usize {
        match self {
            NetworkEndpoint::Server(server) => SERVERS[server],
            NetworkEndpoint::Clients(region) => region,
            NetworkEndpoint::Cluster(cluster) => cluster_region(cluster),
        }
    }
}

/// How usable a cluster is for a client, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClusterUsability {
    /// Up for most regions, including the client's.
    Up,
    /// Up for only a minority of regions, which includes the client's.
    UpLocally,
    /// Drained, or up for most regions but not for the client's.
    LastResort,
    /// Down for most regions, including the client's.
    Down,
}

/// The expected answer for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpectedAnswer {
    pub(crate) cluster: usize,
    pub(crate) usability: ClusterUsability,
    pub(crate) nodes: Vec<usize>,
}

/// The active faults and, for each nameserver, a bitmask of the clusters that it knows are drained.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FleetState<'t> {
    pub(crate) faults: &'t [FleetFault],
    pub(crate) drained: &'t [u16; SERVERS.len()],
}

impl FleetState<'_> {
    /// Returns whether packets from `from` reach `to`.
    pub(crate) fn can_deliver(self, from: NetworkEndpoint, to: NetworkEndpoint) -> bool {
        let is_lost = |fault: &FleetFault| match *fault {
            FleetFault::NodeDown(..) | FleetFault::ServerDown(_) => false,
            FleetFault::LinkCut(region, cluster) => {
                let is_between = |one: NetworkEndpoint, other: NetworkEndpoint| {
                    one == NetworkEndpoint::Cluster(cluster) && other.region() == region
                };
                is_between(from, to) || is_between(to, from)
            }
            FleetFault::AsymmetricLoss(region, other) => {
                matches!((from, to), (NetworkEndpoint::Server(_), NetworkEndpoint::Server(_)))
                    && (from.region(), to.region()) == (region, other)
            }
            FleetFault::Partition => (from.region() == 0) != (to.region() == 0),
            FleetFault::ServerIsolated(server) => {
                from == NetworkEndpoint::Server(server) || to == NetworkEndpoint::Server(server)
            }
        };
        !self.faults.iter().any(is_lost)
    }

    /// Returns whether packets pass in both directions between two endpoints.
    fn can_connect(self, one: NetworkEndpoint, other: NetworkEndpoint) -> bool {
        self.can_deliver(one, other) && self.can_deliver(other, one)
    }

    /// Returns whether a nameserver is running.
    pub(crate) fn is_running(self, server: usize) -> bool {
        !self.faults.contains(&FleetFault::ServerDown(server))
    }

    /// Returns whether the clients of `region` can query `server`.
    pub(crate) fn can_query(self, region: usize, server: usize) -> bool {
        self.is_running(server)
            && self.can_connect(NetworkEndpoint::Clients(region), NetworkEndpoint::Server(server))
    }

    /// Returns whether a node responds to requests from `from`.
    pub(crate) fn is_node_reachable(self, from: NetworkEndpoint, cluster: usize, node: usize) -> bool {
        self.can_connect(from, NetworkEndpoint::Cluster(cluster))
            && !self.faults.contains(&FleetFault::NodeDown(cluster, node))
    }

    /// Returns the nameservers that `server` can reach, directly or through others, including itself.
    pub(crate) fn reachable_servers(self, server: usize) -> Vec<usize> {
        let mut reachable = vec![server];
        let mut index = 0;
        while let Some(&next) = reachable.get(index) {
            let more = (0..SERVERS.len()).filter(|&other| {
                self.is_running(other)
                    && !reachable.contains(&other)
                    && self.can_connect(NetworkEndpoint::Server(next), NetworkEndpoint::Server(other))
            });
            let more: Vec<_> = more.collect();
            reachable.extend(more);
            index += 1;
        }
        reachable
    }

    /// Returns the answer that `server` must give to `client`, whose ranked list of clusters is `ranked`.
    pub(crate) fn expected_answer(self, server: usize, client: usize, ranked: &[usize]) -> ExpectedAnswer {
        let reachable = self.reachable_servers(server);
        // Each region has one vote. A tie means up.
        let region_vote = |region: usize, cluster, node| {
            let voters = reachable.iter().filter(|server| SERVERS[**server] == region);
            let votes: Vec<bool> = voters
                .map(|server| self.is_node_reachable(NetworkEndpoint::Server(*server), cluster, node))
                .collect();
            let up = votes.iter().filter(|is_up| **is_up).count();
            (!votes.is_empty()).then_some(2 * up >= votes.len())
        };
        let node_usability = |cluster: usize, node| {
            let region_votes: Vec<bool> =
                (0..REGIONS.len()).filter_map(|region| region_vote(region, cluster, node)).collect();
            let is_up = 2 * region_votes.iter().filter(|is_up| **is_up).count() >= region_votes.len();
            let is_drained = self.drained[server] >> cluster & 1 == 1;
            match (is_up, region_vote(cluster_region(client), cluster, node).unwrap_or(is_up)) {
                (true, true) if is_drained => ClusterUsability::LastResort,
                (true, true) => ClusterUsability::Up,
                (false, true) => ClusterUsability::UpLocally,
                (true, false) => ClusterUsability::LastResort,
                (false, false) => ClusterUsability::Down,
            }
        };
        let best = |cluster: usize| {
            let all: Vec<_> = (0..NODES).map(|node| node_usability(cluster, node)).collect();
            let usability = *all.iter().min().expect("a cluster has nodes");
            let nodes = (0..NODES).filter(|node| all[*node] == usability).collect();
            ExpectedAnswer { cluster, usability, nodes }
        };
        // On a tie, the first cluster wins.
        ranked
            .iter()
            .map(|cluster| best(*cluster))
            .min_by_key(|expected| expected.usability)
            .expect("there are clusters")
    }
}

/// A value and its recent previous values.
#[derive(Debug)]
struct RecentValues<T> {
    current: T,
    /// Each previous value, with the time until which answers may still reflect it.
    past: Vec<(Instant, T)>,
}

impl<T: Clone + PartialEq> RecentValues<T> {
    /// Replaces the current value. The previous value stays valid for `grace`.
    fn set(&mut self, to: T, grace: Duration) {
        let now = Instant::now();
        self.past.retain(|(until, _)| *until > now);
        if self.current != to {
            self.past.push((now + grace, std::mem::replace(&mut self.current, to)));
        }
    }

    /// Iterates over the values that answers may reflect at `time`.
    fn valid_at(&self, time: Instant) -> impl Iterator<Item = &T> + Clone {
        let past = self.past.iter().filter(move |(until, _)| *until > time).map(|(_, value)| value);
        past.chain([&self.current])
    }
}

/// The fleet's current state and its states within the last TTL.
#[derive(Debug)]
pub(crate) struct StateHistory {
    faults: RecentValues<Vec<FleetFault>>,
    drained: RecentValues<[u16; SERVERS.len()]>,
}

impl StateHistory {
    /// Creates a history without faults or drains.
    pub(crate) fn new() -> StateHistory {
        StateHistory {
            faults: RecentValues { current: Vec::new(), past: Vec::new() },
            drained: RecentValues { current: [0; SERVERS.len()], past: Vec::new() },
        }
    }

    pub(crate) fn current(&self) -> FleetState<'_> {
        FleetState { faults: &self.faults.current, drained: &self.drained.current }
    }

    /// Returns all states that an answer may reflect at `time`.
    pub(crate) fn recent_states(&self, time: Instant) -> Vec<FleetState<'_>> {
        let drained = self.drained.valid_at(time);
        self.faults
            .valid_at(time)
            .flat_map(|faults| drained.clone().map(move |drained| FleetState { faults, drained }))
            .collect()
    }

    /// Replaces the active faults.
    pub(crate) fn set_faults(&mut self, faults: Vec<FleetFault>) {
        self.faults.set(faults, TTL);
    }

    /// Records that `servers` learn that `cluster` is drained, or no longer drained. Answers may reflect the
    /// previous state for `grace`.
    pub(crate) fn set_drained(
        &mut self,
        servers: &[usize],
        cluster: usize,
        is_drained: bool,
        grace: Duration,
    ) {
        let mut drained = self.drained.current;
        for server in servers {
            drained[*server] = drained[*server] & !(1 << cluster) | u16::from(is_drained) << cluster;
        }
        self.drained.set(drained, grace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANKED: [usize; 12] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];

    fn expected_cluster(faults: &[FleetFault], server: usize, client: usize) -> (usize, ClusterUsability) {
        let mut ranked = RANKED;
        ranked.rotate_left(client);
        let expected = FleetState { faults, drained: &[0; 5] }.expected_answer(server, client, &ranked);
        (expected.cluster, expected.usability)
    }

    #[test]
    fn only_the_region_that_cannot_reach_a_cluster_fails_over() {
        let cut = [FleetFault::LinkCut(0, 0)];
        assert_eq!(expected_cluster(&cut, 4, 0), (1, ClusterUsability::Up));
        let ranked: Vec<_> = RANKED.to_vec();
        assert_eq!(FleetState { faults: &cut, drained: &[0; 5] }.expected_answer(0, 8, &ranked).cluster, 0);
        // Only the cluster's own region reaches it, and that region reaches no other region's clusters.
        let others = (0..8).map(|cluster| FleetFault::LinkCut(2, cluster));
        let island: Vec<_> = (8..12)
            .flat_map(|cluster| [FleetFault::LinkCut(0, cluster), FleetFault::LinkCut(1, cluster)])
            .chain(others)
            .collect();
        assert_eq!(expected_cluster(&island, 0, 9), (9, ClusterUsability::UpLocally));
        assert_eq!(expected_cluster(&island, 0, 3), (3, ClusterUsability::Up));
    }

    #[test]
    fn each_side_of_a_partition_has_its_own_view() {
        assert_eq!(expected_cluster(&[FleetFault::Partition], 1, 0), (0, ClusterUsability::Up));
        assert_eq!(
            expected_cluster(&[FleetFault::Partition], 1, 9).0,
            0,
            "Japan gets its highest-ranked cluster in Europe"
        );
        let state = FleetState { faults: &[FleetFault::AsymmetricLoss(1, 0)], drained: &[0; 5] };
        assert_eq!(state.reachable_servers(0).len(), 5, "all servers are reachable through Asia");
        assert_eq!(
            FleetState { faults: &[FleetFault::ServerIsolated(4)], drained: &[0; 5] }.reachable_servers(4),
            [4]
        );
    }
}

//! Clusters, their nodes, and the nodes' addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::digest::stable_digest;
use crate::dns::wire::name::Name;
use crate::places::geo::place::Point;

/// The most clusters of an inventory, so that ids stay small.
pub const CLUSTERS_MAX: usize = 1024;
/// The most addresses of one family in one cluster, since a pool keeps its members in a `u128` mask.
pub const FAMILY_ADDRESSES_MAX: usize = 128;
/// The largest weight of a node.
pub const WEIGHT_MAX: u32 = 1000;
/// The key of the only node of a cluster that is reached by name.
const TARGET_NODE: &str = "target";
/// In the key of a node that is probed for one dynamic name, this separates the machine from that name.
pub const HOST_SEPARATOR: char = '_';

/// An index into [`Inventory::clusters`]. Each load assigns new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(pub u16);

/// The index of a counter for a service and a cluster. Stays the same for their names while the program runs, across reloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CountId(pub u16);

/// An index into the Plan's checks. Each load assigns new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CheckId(pub u16);

/// An address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Family {
    /// A records.
    V4,
    /// AAAA records.
    V6,
}

impl Family {
    /// Both families.
    pub const ALL: [Family; 2] = [Family::V4, Family::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Family {
        match address {
            IpAddr::V4(_) => Family::V4,
            IpAddr::V6(_) => Family::V6,
        }
    }

    /// The family's name in sentences.
    pub fn name(self) -> &'static str {
        ["IPv4", "IPv6"][self as usize]
    }

    /// The type of the family's records.
    pub fn rtype(self) -> &'static str {
        ["A", "AAAA"][self as usize]
    }

    /// The family's value in the metrics' label `family`.
    pub fn label(self) -> &'static str {
        ["ipv4", "ipv6"][self as usize]
    }

    /// The family with this [`label`](Family::label).
    pub fn labelled(label: &str) -> Option<Family> {
        Family::ALL.into_iter().find(|family| family.label() == label)
    }
}

/// All clusters of the files, in the order in which they are written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inventory {
    /// The clusters, indexed by [`ClusterId`].
    pub clusters: Vec<Cluster>,
}

/// One place with nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// The cluster's key, one LDH label; identifies the cluster across reloads.
    pub key: Arc<str>,
    /// The cluster's location. Only a cluster that is reached by name may have none; it then ranks behind those that
    /// have one.
    pub place: Option<Point>,
    /// The host name outside our zones by which clients reach it, such as a CDN's; `None`: they reach it by its nodes' addresses.
    pub target: Option<Name>,
    /// A grouping that the operator chose.
    pub region: Option<Arc<str>>,
    /// The load that the cluster can carry, in any unit that all clusters share; at least 1.
    pub capacity: Option<u64>,
    /// The check of services that have none of their own.
    pub check: Option<CheckId>,
    /// How many of its nodes must be up for the cluster to be up, counted per family; at least 1, the default.
    pub min_nodes: u16,
    /// How long the cluster, and each of its nodes, takes to regain its full share after an outage. At most 1 h; default 0: at
    /// once.
    pub ramp: Duration,
    /// How clients return after an outage of the whole cluster.
    pub failback: Failback,
    /// An override from the files, for all nodes of the cluster without one of their own.
    pub pinned: Option<Override>,
    /// The cluster's nodes, in the order in which they are written.
    pub nodes: Vec<Node>,
    /// Where the nodes are addresses that a cluster wrote into a dynamic zone: that cluster's key in clusters.toml. It differs from `key`
    /// where that cluster has nodes of its own, too.
    pub writer: Option<Arc<str>>,
}

/// How clients return to a cluster that failed as a whole and is up again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Failback {
    /// At once, or gradually where the cluster has a `ramp`.
    #[default]
    Auto,
    /// Once an operator clears the cluster.
    Manual,
}

impl Failback {
    /// Both kinds, with their names in files.
    pub const ALL: [(&str, Failback); 2] = [("auto", Failback::Auto), ("manual", Failback::Manual)];

    /// The name in files.
    pub fn word(self) -> &'static str {
        Failback::ALL[self as usize].0
    }
}

/// One machine of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The node's key, one LDH label, unique in the cluster; identifies the node across reloads.
    pub key: Arc<str>,
    /// The node's addresses.
    pub addresses: Vec<Address>,
    /// The node's share among those of the cluster, 1..=1000; default 1.
    pub weight: u32,
    /// An override from the files.
    pub pinned: Option<Override>,
}

/// One address of a node, and where to probe it.
#[derive(Clone, Debug, PartialEq)]
pub struct Address {
    /// The address in answers.
    pub ip: IpAddr,
    /// The address to probe: usually `ip`.
    pub probe: IpAddr,
    /// The port to probe; `None`: the check's port.
    pub probe_port: Option<u16>,
    /// Where single checks probe instead, by their keys: an address, and a port unless it is the check's.
    pub by_check: Vec<(Arc<str>, IpAddr, Option<u16>)>,
    /// For a node that arrived at run time: the host name by which clients reach it. Then `ip` is a [`placeholder_address`].
    pub target: Option<Name>,
    /// For a node that arrived at run time: the name that probes send as HTTP Host and TLS SNI, unless the check has its own.
    pub host: Option<Name>,
}

impl Address {
    /// An address that all checks probe itself, at their own ports.
    pub fn bare(ip: IpAddr) -> Address {
        Address { ip, probe: ip, probe_port: None, by_check: Vec::new(), target: None, host: None }
    }

    /// Where the check with this key and port probes.
    pub fn probed_by(&self, check: &str, port: u16) -> SocketAddr {
        let own = self.by_check.iter().find(|(key, ..)| **key == *check);
        let (ip, own_port) = own.map_or((self.probe, self.probe_port), |(_, ip, port)| (*ip, *port));
        SocketAddr::new(ip, own_port.unwrap_or(port))
    }
}

/// An operator's override of a node's verdict, from the files.
#[derive(Clone, Debug, PartialEq)]
pub struct Override {
    /// What the override forces.
    pub kind: OverrideKind,
    /// The operator's reason.
    pub why: String,
}

/// What an override makes of a node, whatever probes find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverrideKind {
    /// No new clients; still probed. If no other node on a client's list is up or unknown, a drained one that is up answers.
    Drain,
    /// Not in answers. Not chosen even when all nodes are down.
    Down,
    /// In answers, even if probes fail.
    Up,
}

impl OverrideKind {
    /// All kinds.
    pub const ALL: [OverrideKind; 3] = [OverrideKind::Drain, OverrideKind::Down, OverrideKind::Up];

    /// The kind with this name; `None` for any other word.
    pub fn of(word: &str) -> Option<OverrideKind> {
        OverrideKind::ALL.into_iter().find(|kind| kind.word() == word)
    }

    /// The kind's name in files, commands and the API.
    pub fn word(self) -> &'static str {
        match self {
            OverrideKind::Drain => "drain",
            OverrideKind::Down => "down",
            OverrideKind::Up => "up",
        }
    }
}

/// Which members of a pool have overrides, as masks: bit n is member n, in the order of [`Cluster::members`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverrideMasks {
    /// How many members there are.
    members: u32,
    /// Excluded from answers by `drain` or `down`.
    pub withdrawn: u128,
    /// Excluded by `drain`: those that are up answer if no other node on a client's list is up or unknown.
    pub drained: u128,
    /// Counted as up, whatever probes find.
    pub forced: u128,
}

impl OverrideMasks {
    /// Adds the next member, with its override if it has one. There may be up to [`FAMILY_ADDRESSES_MAX`].
    pub fn push(&mut self, kind: Option<OverrideKind>) {
        let bit = 1 << self.members;
        self.members += 1;
        match kind {
            Some(OverrideKind::Drain) => {
                self.withdrawn |= bit;
                self.drained |= bit;
            }
            Some(OverrideKind::Down) => self.withdrawn |= bit,
            Some(OverrideKind::Up) => self.forced |= bit,
            None => {}
        }
    }

    /// The members that no override excludes.
    pub fn admitted(&self) -> u128 {
        u128::MAX.checked_shr(128 - self.members).unwrap_or(0) & !self.withdrawn
    }
}

impl Node {
    /// The only node of a cluster that is reached by `target`.
    pub fn reached_by(target: &Name) -> Node {
        let addresses = vec![Address::bare(placeholder_address(target))];
        Node { key: TARGET_NODE.into(), addresses, weight: 1, pinned: None }
    }
}

/// The address of a node that is reached by name. It is in no answer: it identifies the node's probe targets, and lies in 0.0.0.0/8, where
/// no host is.
pub fn placeholder_address(target: &Name) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from((stable_digest([target.as_wire()]) >> 40) as u32))
}

/// An address as people read it: `by name` instead of the made-up address of a cluster that is reached by name.
pub fn address_text(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(v4) if v4.octets()[0] == 0 => "by name".into(),
        ip => ip.to_string(),
    }
}

impl Inventory {
    /// The cluster of an id.
    pub fn cluster(&self, id: ClusterId) -> &Cluster {
        &self.clusters[usize::from(id.0)]
    }

    /// The ids of all clusters.
    pub fn ids(&self) -> impl Iterator<Item = ClusterId> + use<> {
        (0..self.clusters.len()).map(|at| ClusterId(u16::try_from(at).expect("at most CLUSTERS_MAX")))
    }

    /// The id of the cluster with this key.
    pub fn id(&self, key: &str) -> Option<ClusterId> {
        self.ids().find(|id| &*self.cluster(*id).key == key)
    }
}

impl Cluster {
    /// A cluster with a location and nodes, and defaults for everything else.
    pub fn bare(key: &str, place: Point, nodes: Vec<Node>) -> Cluster {
        let (region, capacity, check, pinned) = (None, None, None, None);
        let (place, target) = (Some(place), None);
        let (ramp, failback) = (Duration::ZERO, Failback::Auto);
        Cluster {
            key: key.into(),
            place,
            target,
            region,
            capacity,
            check,
            min_nodes: 1,
            ramp,
            failback,
            pinned,
            nodes,
            writer: None,
        }
    }

    /// Whether any node has an address of `family`.
    pub fn has(&self, family: Family) -> bool {
        self.members(family).next().is_some()
    }

    /// The addresses of one family with their nodes, in file order: the members of the cluster's pools.
    pub fn members(&self, family: Family) -> impl Iterator<Item = (&Node, &Address)> {
        let nodes = self.nodes.iter();
        let all = nodes.flat_map(|node| node.addresses.iter().map(move |address| (node, address)));
        all.filter(move |(_, address)| Family::of(address.ip) == family)
    }
}

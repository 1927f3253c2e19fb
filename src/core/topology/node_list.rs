//! Validates the addresses that an inventory lists for a cluster, and groups them into nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::topology::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily, WEIGHT_MAX, key_for_address};

/// The label that names a node. Addresses with the same name form one node.
pub const NAME_LABEL: &str = "steerdns_node";
/// The label that sets a node's weight.
pub const WEIGHT_LABEL: &str = "steerdns_weight";
/// The maximum length of a node's name, which is a DNS label.
const NAME_LEN_MAX: usize = 63;

/// One address as an inventory lists it, before validation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InventoryEntry {
    pub ip: IpAddr,
    pub port: Option<u16>,
    /// The value of [`NAME_LABEL`].
    pub name: Option<String>,
    /// The value of [`WEIGHT_LABEL`].
    pub weight: Option<String>,
}

/// A node that an inventory lists, or listed earlier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedNode {
    /// The node's key, which is unique in its cluster.
    pub key: String,
    /// The node's addresses, each with the port that was listed for it.
    pub addresses: BTreeMap<IpAddr, Option<u16>>,
    pub weight: u32,
}

/// A valid list of a cluster's nodes. It does not depend on the order in which they were listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeList {
    nodes: Vec<ListedNode>,
    /// Every listed port of every address.
    ports: BTreeSet<(IpAddr, u16)>,
    rejected: Vec<IpAddr>,
    skipped: Vec<NodeListError>,
}

/// Why a list of nodes is rejected, or one of its entries is skipped.
/// The messages do not repeat invalid labels, which may be long or contain control characters.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum NodeListError {
    #[display("the cluster has no `inventory`")]
    NoInventory,
    #[display("the list has {count} nodes, but `max` is {max}")]
    TooManyNodes { count: usize, max: usize },
    /// The listed and the configured nodes together have more addresses in this family than a cluster can.
    #[display("the cluster would have more than {FAMILY_ADDRESSES_MAX} {} addresses", _0.name())]
    TooManyAddresses(IpFamily),
    /// The list is not empty, but all of its addresses are outside `networks`. Contains the first one.
    #[display("all listed addresses, such as {_0}, are outside `networks`")]
    OutsideNetworks(IpAddr),
    #[display(
        "invalid `{NAME_LABEL}` label for {_0}: expected a DNS label of up to {NAME_LEN_MAX} letters, \
         digits and hyphens"
    )]
    InvalidName(IpAddr),
    #[display("invalid `{WEIGHT_LABEL}` label for {_0}: expected an integer from 1 to {WEIGHT_MAX}")]
    InvalidWeight(IpAddr),
    #[display("node `{_0}` is listed with different `{WEIGHT_LABEL}` labels")]
    ConflictingWeights(String),
    #[display("{_0} is listed with different `{NAME_LABEL}` labels")]
    ConflictingNames(IpAddr),
    #[display("node `{_0}` is already defined in clusters.toml with other addresses")]
    NameInUse(String),
}

impl InventoryEntry {
    pub fn new(ip: IpAddr, port: Option<u16>) -> InventoryEntry {
        InventoryEntry { ip, port, name: None, weight: None }
    }

    /// Returns the name label in lowercase, or else a name derived from the address. An empty label counts as
    /// absent, as in Prometheus. Fails if the name is not a valid hostname label.
    fn node_key(&self) -> Result<String, NodeListError> {
        let Some(name) = self.name.as_deref().filter(|name| !name.is_empty()) else {
            return Ok(key_for_address(self.ip.to_canonical()));
        };
        let is_label = name.len() <= NAME_LEN_MAX
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !name.starts_with('-')
            && !name.ends_with('-');
        if is_label { Ok(name.to_ascii_lowercase()) } else { Err(NodeListError::InvalidName(self.ip)) }
    }

    /// Returns the weight label's value, or 1 if there is none. Fails if it is not an integer in the
    /// permitted range.
    fn node_weight(&self) -> Result<u32, NodeListError> {
        let Some(text) = self.weight.as_deref().filter(|text| !text.is_empty()) else { return Ok(1) };
        let weight = text.parse::<u32>().ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight));
        weight.ok_or(NodeListError::InvalidWeight(self.ip))
    }
}

impl ListedNode {
    /// Nodes that have an address in common are the same machine.
    pub(crate) fn shares_address_with(&self, other: &ListedNode) -> bool {
        self.addresses.keys().any(|ip| other.addresses.contains_key(ip))
    }
}

impl NodeList {
    /// Validates `entries`, the addresses that service discovery lists for `cluster`, and groups them into
    /// nodes by name.
    ///
    /// Skips addresses outside the permitted `networks` and entries with unusable labels, unless no node would
    /// remain. Of two entries that conflict, the one with the lower address or port applies. An address with
    /// several ports gets the lowest. The list may repeat configured nodes, which then take precedence.
    pub fn from_entries(cluster: &Cluster, entries: &[InventoryEntry]) -> Result<NodeList, NodeListError> {
        let discovery = cluster.discovery.as_deref().ok_or(NodeListError::NoInventory)?;
        let configured: BTreeSet<IpAddr> =
            cluster.configured_nodes().flat_map(|node| &node.addresses).map(|address| address.ip).collect();

        let mut nodes: BTreeMap<String, ListedNode> = BTreeMap::new();
        let mut keys: BTreeMap<IpAddr, String> = BTreeMap::new();
        let mut ports = BTreeSet::new();
        let mut rejected = BTreeSet::new();
        let mut skipped = Vec::new();

        let mut add_entry = |entry: &InventoryEntry, ip: IpAddr| {
            let key = entry.node_key()?;
            let weight = entry.node_weight()?;
            if keys.get(&ip).is_some_and(|other| *other != key) {
                return Err(NodeListError::ConflictingNames(ip));
            }
            if !configured.contains(&ip)
                && cluster.configured_nodes().any(|node| node.key.eq_ignore_ascii_case(&key))
            {
                return Err(NodeListError::NameInUse(key));
            }

            let empty = ListedNode { key: key.clone(), addresses: BTreeMap::new(), weight };
            let node = nodes.entry(key.clone()).or_insert(empty);
            if node.weight != weight {
                return Err(NodeListError::ConflictingWeights(key));
            }

            keys.insert(ip, key);
            let port = entry.port.filter(|port| *port != 0);
            ports.extend(port.map(|port| (ip, port)));
            let lowest = node.addresses.entry(ip).or_default();
            *lowest = [*lowest, port].into_iter().flatten().min();
            Ok(())
        };

        for entry in BTreeSet::from_iter(entries) {
            let ip = entry.ip.to_canonical();
            if discovery.is_address_allowed(ip) {
                skipped.extend(add_entry(entry, ip).err());
            } else {
                rejected.insert(ip);
            }
        }

        if nodes.is_empty()
            && let Some(first) = skipped.first()
        {
            return Err(first.clone());
        }
        if nodes.is_empty()
            && let Some(first) = rejected.first()
        {
            return Err(NodeListError::OutsideNetworks(*first));
        }
        if nodes.len() > discovery.nodes_max {
            return Err(NodeListError::TooManyNodes { count: nodes.len(), max: discovery.nodes_max });
        }
        for family in IpFamily::ALL {
            let addresses = keys.keys().filter(|ip| !configured.contains(*ip)).chain(&configured);
            if addresses.filter(|ip| IpFamily::from_address(**ip) == family).count() > FAMILY_ADDRESSES_MAX {
                return Err(NodeListError::TooManyAddresses(family));
            }
        }

        let nodes = nodes.into_values().collect();
        let rejected = rejected.into_iter().collect();
        Ok(NodeList { nodes, ports, rejected, skipped })
    }

    /// Sorted by name.
    pub fn nodes(&self) -> &[ListedNode] {
        &self.nodes
    }

    /// Returns the addresses that were skipped because they are outside `networks` or are not host addresses,
    /// in ascending order.
    pub fn rejected_addresses(&self) -> &[IpAddr] {
        &self.rejected
    }

    /// Returns what was wrong with each entry that was skipped because of its labels.
    pub fn skipped_entries(&self) -> &[NodeListError] {
        &self.skipped
    }

    pub(super) fn has_port(&self, ip: IpAddr, port: u16) -> bool {
        self.ports.contains(&(ip, port))
    }
}

impl std::error::Error for NodeListError {}

//! Identifies and counts machines and [sites](Cluster::part_of) as operators do: once, however many roles they have.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::topology::cluster::{Cluster, Node, NodeOrigin};

/// Nodes with the same name and the same addresses are one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MachineId {
    name: Arc<str>,
    /// In ascending order.
    addresses: Vec<IpAddr>,
    /// Set if the node may have a stand-in name and address, which do not identify it outside its site.
    site: Option<Arc<str>>,
}

impl MachineId {
    pub fn new(cluster: &Cluster, node: &Node) -> MachineId {
        let may_be_stand_in = node.origin == NodeOrigin::Placeholder
            || node.addresses.is_empty()
            || cluster.is_external()
            || cluster.writer.is_some();
        let site = may_be_stand_in.then(|| Arc::clone(cluster.site_key()));
        MachineId { site, ..MachineId::from_configured(node) }
    }

    /// `node` must be written in clusters.toml, with its addresses.
    pub fn from_configured(node: &Node) -> MachineId {
        let mut addresses: Vec<IpAddr> = node.addresses.iter().map(|address| address.ip).collect();
        addresses.sort_unstable();
        MachineId { name: Arc::clone(&node.key), addresses, site: None }
    }
}

pub fn count_machines<'i>(nodes: impl Iterator<Item = (&'i Cluster, &'i Node)>) -> usize {
    nodes.map(|(cluster, node)| MachineId::new(cluster, node)).collect::<HashSet<_>>().len()
}

pub fn count_sites<'i>(clusters: impl Iterator<Item = &'i Cluster>) -> usize {
    clusters.map(Cluster::site_key).collect::<HashSet<_>>().len()
}

//! The servers of the demo's nodes: one on loopback for each address.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::runtime::Runtime;

use super::demo_node::{Life, Node};
use crate::base::lock::lock_ignore_poison;
use crate::places::cluster::{Inventory, NodeAddress};

/// The keys of a cluster and of its node.
pub(super) type Key = (Arc<str>, Arc<str>);

/// The servers of all nodes, and the runtime that they run in.
pub(super) struct Nodes {
    runtime: Runtime,
    has_ipv6: bool,
    all: Mutex<BTreeMap<Key, Node>>,
}

impl Nodes {
    /// Starts the runtime; [`Nodes::place`] starts the servers.
    ///
    /// # Errors
    /// The runtime cannot start its thread.
    pub(super) fn new(has_ipv6: bool) -> io::Result<Nodes> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Nodes { runtime, has_ipv6, all: Mutex::default() })
    }

    /// Points the probes of each address at its own server, whatever port the check names. Starts servers for new nodes.
    ///
    /// # Errors
    /// No port is free.
    pub(super) fn place(&self, inventory: &mut Inventory) -> io::Result<()> {
        let mut all = self.all();
        for cluster in &mut inventory.clusters {
            for node in &mut cluster.nodes {
                let key = (Arc::clone(&cluster.key), Arc::clone(&node.key));
                if all.get(&key).is_none_or(|own| own.addresses.len() != node.addresses.len()) {
                    let hosts = node.addresses.iter().map(|address| self.host(address));
                    all.insert(key.clone(), self.runtime.block_on(Node::start(hosts))?);
                }
                for (address, server) in node.addresses.iter_mut().zip(&all[&key].addresses) {
                    (address.probe_ip, address.probe_port) = (server.ip(), Some(server.port()));
                }
            }
        }
        Ok(())
    }

    fn host(&self, address: &NodeAddress) -> IpAddr {
        match address.ip {
            IpAddr::V6(_) if self.has_ipv6 => Ipv6Addr::LOCALHOST.into(),
            _ => Ipv4Addr::LOCALHOST.into(),
        }
    }

    /// Kills, freezes or revives the nodes with these keys.
    pub(super) fn turn(&self, keys: &[Key], life: Life) {
        let all = self.all();
        keys.iter().filter_map(|key| all.get(key)).for_each(|node| node.turn(life));
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, Node>> {
        lock_ignore_poison(&self.all)
    }
}

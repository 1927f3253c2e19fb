//! Manages the demo's mock nodes, which have one loopback server for each address.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::runtime::Runtime;

use super::mock_node::{MockNode, MockNodeState};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::topology::cluster::{Inventory, NodeAddress};

/// A cluster key and a node key.
pub(crate) type MockNodeKey = (Arc<str>, Arc<str>);

/// All mock nodes, and the runtime that they run on.
pub(crate) struct MockNodeSet {
    runtime: Runtime,
    has_ipv6: bool,
    nodes: Mutex<BTreeMap<MockNodeKey, MockNode>>,
}

impl MockNodeSet {
    /// Creates an empty set of mock nodes with its own Tokio runtime. `has_ipv6` says whether IPv6 loopback
    /// is available. [`MockNodeSet::redirect_probes`] starts the servers.
    ///
    /// # Errors
    /// The runtime cannot start its thread.
    pub(crate) fn new(has_ipv6: bool) -> io::Result<MockNodeSet> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(MockNodeSet { runtime, has_ipv6, nodes: Mutex::default() })
    }

    /// Starts a local mock server for each node in `inventory` that has none yet, and points the health
    /// checks of each node address at its own mock, whatever port the check specifies.
    ///
    /// # Errors
    /// No port is free.
    pub(crate) fn redirect_probes(&self, inventory: &mut Inventory) -> io::Result<()> {
        let mut mocks = self.lock_nodes();
        for cluster in &mut inventory.clusters {
            for node in &mut cluster.nodes {
                let key = (Arc::clone(&cluster.key), Arc::clone(&node.key));
                if mocks.get(&key).is_none_or(|mock| mock.addresses.len() != node.addresses.len()) {
                    let hosts = node.addresses.iter().map(|address| self.loopback_host(address));
                    mocks.insert(key.clone(), self.runtime.block_on(MockNode::start(hosts))?);
                }
                for (address, server) in node.addresses.iter_mut().zip(&mocks[&key].addresses) {
                    (address.probe_ip, address.probe_port) = (server.ip(), Some(server.port()));
                }
            }
        }
        Ok(())
    }

    /// Returns the loopback address on which the demo's mock server for a node's `address` listens: `::1` for
    /// an IPv6 address if IPv6 is available, and `127.0.0.1` otherwise.
    fn loopback_host(&self, address: &NodeAddress) -> IpAddr {
        match address.ip {
            IpAddr::V6(_) if self.has_ipv6 => Ipv6Addr::LOCALHOST.into(),
            _ => Ipv4Addr::LOCALHOST.into(),
        }
    }

    /// Sets whether the demo's mock nodes with these `keys` respond normally (alive), refuse connections
    /// (killed), or never respond (frozen).
    pub(crate) fn set_state(&self, keys: &[MockNodeKey], state: MockNodeState) {
        let mocks = self.lock_nodes();
        keys.iter().filter_map(|key| mocks.get(key)).for_each(|node| node.set_state(state));
    }

    /// Locks the map of the demo's mock nodes, even if the mutex is poisoned.
    fn lock_nodes(&self) -> MutexGuard<'_, BTreeMap<MockNodeKey, MockNode>> {
        lock_ignore_poison(&self.nodes)
    }
}

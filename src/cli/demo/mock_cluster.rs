//! Manages the demo's mock nodes, which have one loopback server for each address.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::runtime::Runtime;

use super::mock_node::{MockNode, MockNodeState};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::topology::cluster::{Inventory, NodeAddress};

pub(crate) type MockNodeKey = (Arc<str>, Arc<str>);

/// All mock nodes, and the runtime that they run on.
pub(crate) struct MockNodeSet {
    runtime: Runtime,
    has_ipv6: bool,
    nodes: Mutex<BTreeMap<MockNodeKey, MockNode>>,
}

impl MockNodeSet {
    /// [`MockNodeSet::redirect_probes`] starts the servers.
    pub(crate) fn new(has_ipv6: bool) -> io::Result<MockNodeSet> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(MockNodeSet { runtime, has_ipv6, nodes: Mutex::default() })
    }

    /// Starts a mock for each node that has none yet, and points each address's checks at its mock, whatever
    /// port they specify.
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
                    address.probe_ip = server.ip();
                    address.probe_port = Some(server.port());
                }
            }
        }
        Ok(())
    }

    fn loopback_host(&self, address: &NodeAddress) -> IpAddr {
        match address.ip {
            IpAddr::V6(_) if self.has_ipv6 => Ipv6Addr::LOCALHOST.into(),
            _ => Ipv4Addr::LOCALHOST.into(),
        }
    }

    pub(crate) fn set_state(&self, keys: &[MockNodeKey], state: MockNodeState) {
        let mocks = self.lock_nodes();
        keys.iter().filter_map(|key| mocks.get(key)).for_each(|node| node.set_state(state));
    }

    /// `load` is the fraction of the cluster's capacity that is in use.
    pub(crate) fn set_load(&self, cluster: &str, load: f64) {
        let mocks = self.lock_nodes();
        mocks.iter().filter(|((key, _), _)| **key == *cluster).for_each(|(_, node)| node.set_load(load));
    }

    fn lock_nodes(&self) -> MutexGuard<'_, BTreeMap<MockNodeKey, MockNode>> {
        lock_ignore_poison(&self.nodes)
    }
}

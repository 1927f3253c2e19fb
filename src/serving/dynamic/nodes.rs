//! The nodes that clusters wrote for a name.

use std::net::IpAddr;
use std::sync::Arc;

use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::digest::stable_digest;
use crate::dns::wire::name::Name;
use crate::places::cluster::{Cluster, HOST_SEPARATOR, IpFamily, Node, NodeAddress, placeholder_address};
use crate::serving::plan::dynamic::{Dynamic, cname_target};

/// The longest key of a node: what a selector of an override can name.
const KEY_MAX: usize = 63;

/// What identifies a written node within its cluster. Names with equal endpoints share the node and its probes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The address; a placeholder if there is a `target`.
    pub ip: IpAddr,
    /// The host name of a load balancer.
    pub target: Option<Name>,
    /// The name that probes request, if each name has its own probes.
    pub host: Option<Name>,
}

impl Endpoint {
    /// The address family of the pool that has this endpoint.
    pub fn family(&self) -> IpFamily {
        IpFamily::from_address(self.ip)
    }

    /// The endpoint of a written node.
    pub fn of_node(node: &Node) -> Option<Endpoint> {
        let NodeAddress { ip, target, host, .. } = node.addresses.first()?;
        Some(Endpoint { ip: *ip, target: target.clone(), host: host.clone() })
    }

    /// The number of this endpoint among the members of its family, in a cluster whose nodes are sorted endpoints.
    pub fn member_in(&self, cluster: &Cluster) -> Option<usize> {
        let find = |node: &Node| {
            let address = node.addresses.first().map(|address| (address.ip, &address.target, &address.host));
            address.cmp(&Some((self.ip, &self.target, &self.host)))
        };
        let at = cluster.nodes.binary_search_by(find).ok()?;
        let is_earlier =
            |node: &Node| node.addresses.iter().all(|own| IpFamily::from_address(own.ip) < self.family());
        at.checked_sub(cluster.nodes.partition_point(is_earlier))
    }

    /// The node: `203-0-113-10`, or `203-0-113-10_app` with probes for the name `app` of the zone `origin`.
    pub(super) fn to_node(&self, origin: &Name) -> Node {
        let mut key = match &self.target {
            // Clouds begin the host name with that of the load balancer.
            Some(target) => {
                let label = key_part(target.labels().take(1), 24);
                format!("{label}-{:06x}", stable_digest([target.as_wire()]) >> 40)
            }
            None => self.ip.to_string().replace(['.', ':'], "-"),
        };
        if let Some(host) = &self.host {
            let room = KEY_MAX - key.len() - 1;
            let labels = || host.labels().take(host.label_count().saturating_sub(origin.label_count()));
            let is_plain =
                |label: &[u8]| label.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
            let name = key_part(labels(), room);
            key.push(HOST_SEPARATOR);
            if labels().all(is_plain) && name.len() < room {
                key += &name;
            } else {
                key += &format!(
                    "{}-{:06x}",
                    key_part(labels(), room - 7),
                    stable_digest([host.as_wire()]) >> 40
                );
            }
        }
        let address =
            NodeAddress { target: self.target.clone(), host: self.host.clone(), ..NodeAddress::new(self.ip) };
        Node { key: key.into(), addresses: vec![address], weight: 1, static_override: None }
    }
}

/// Labels as part of a node's key, of at most `len_max` characters.
fn key_part<'l>(labels: impl Iterator<Item = &'l [u8]>, len_max: usize) -> String {
    let letter = |byte: &u8| if byte.is_ascii_alphanumeric() { char::from(*byte) } else { '-' };
    let labels: Vec<String> = labels.map(|label| label.iter().map(letter).collect()).collect();
    labels.join("_").chars().take(len_max).collect()
}

/// The service and the nodes of a dynamic name. Names with equal sets get the same answers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeSet {
    /// The service, as an index into [`Dynamic::services`].
    pub service: usize,
    /// The endpoints, each with the key of the cluster that wrote it; sorted.
    pub endpoints: Box<[(Arc<str>, Endpoint)]>,
}

impl NodeSet {
    /// The nodes of a name with these steered RRsets; `None` if there are none.
    pub(super) fn new(name: &Name, steered: &[Arc<RrsetWrite>], dynamic: &Dynamic) -> Option<NodeSet> {
        let service = dynamic.service_of(name);
        let host = dynamic.services.get(service)?.has_probes_per_name.then_some(name);
        let mut endpoints = Vec::new();
        for write in steered {
            let Some(cluster) = write.key.writer.cluster() else { continue };
            let by_name = cname_target(write).map(|target| (placeholder_address(&target), Some(target)));
            for (ip, target) in write.addresses().map(|ip| (ip, None)).chain(by_name) {
                endpoints.push((Arc::clone(cluster), Endpoint { ip, target, host: host.cloned() }));
            }
        }
        (!endpoints.is_empty()).then(|| NodeSet::sorted(service, endpoints))
    }

    /// This set with further endpoints.
    pub(super) fn with(&self, more: &[(Arc<str>, Endpoint)]) -> NodeSet {
        NodeSet::sorted(self.service, [&self.endpoints[..], more].concat())
    }

    fn sorted(service: usize, mut endpoints: Vec<(Arc<str>, Endpoint)>) -> NodeSet {
        endpoints.sort_unstable();
        endpoints.dedup();
        NodeSet { service, endpoints: endpoints.into() }
    }

    /// Whether the name is a CNAME to load balancers.
    pub fn is_alias(&self) -> bool {
        self.endpoints.iter().any(|(_, endpoint)| endpoint.target.is_some())
    }

    /// Whether the name has a node in this family.
    pub fn has(&self, family: IpFamily) -> bool {
        self.endpoints.iter().any(|(_, endpoint)| endpoint.family() == family)
    }

    /// The name's endpoints in one pool of a cluster.
    pub fn in_pool<'s>(
        &'s self,
        cluster: &'s Cluster,
        family: IpFamily,
    ) -> impl Iterator<Item = &'s Endpoint> {
        let all = self.endpoints.iter();
        let own =
            all.filter(move |(key, own)| own.family() == family && Some(key) == cluster.writer.as_ref());
        own.map(|(_, endpoint)| endpoint)
    }

    /// The members of a cluster's pool that the name uses: bit n is member n.
    pub fn members(&self, cluster: &Cluster, family: IpFamily) -> u128 {
        let members = self.in_pool(cluster, family).filter_map(|endpoint| endpoint.member_in(cluster));
        members.fold(0, |all, member| all | 1 << member)
    }

    /// The set without its addresses.
    pub fn footprint(&self) -> Footprint {
        let pools = self.endpoints.iter().map(|(key, endpoint)| (Arc::clone(key), endpoint.family()));
        let mut pools: Vec<_> = pools.collect();
        pools.dedup();
        Footprint { service: self.service, is_alias: self.is_alias(), pools }
    }
}

/// Which clusters have a name, and in which families. While their nodes are healthy, names with equal footprints send each client to the
/// same cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Footprint {
    /// The service, as an index into [`Dynamic::services`].
    pub service: usize,
    /// Whether the names are CNAMEs to load balancers.
    pub is_alias: bool,
    /// The key of each cluster, once for each family; sorted.
    pub pools: Vec<(Arc<str>, IpFamily)>,
}

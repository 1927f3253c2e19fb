//! Dynamic zones in a Plan: who writes them, and the services that steer their names.
//!
//! The files give each writing cluster one placeholder node with an address of each family. So maps, lists and scopes depend on no update,
//! and `drill`, `diff` and expectations see a name that every cluster wrote. A server replaces the placeholders: [`Plan::with_nodes`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Plan, Route};
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::tree::RouteId;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location::Prefix;
use crate::steering::service::Ipv6Mode;

/// `[dynamic]` of a zone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dynamic {
    /// The TSIG keys that write ordinary records.
    pub keys: Vec<Name>,
    /// The clusters that write steered names.
    pub clusters: Vec<WritingCluster>,
    /// The networks of the addresses that clusters may write.
    pub networks: Vec<Prefix>,
    /// The most records of one writer.
    pub records_max: usize,
    /// The SOA and NS records of the master file.
    pub of_file: Vec<Record>,
    /// The domains below which the target of a cluster's CNAME is a load balancer, which is probed and steered.
    pub load_balancers: Vec<Name>,
    /// The services that steer what clusters write: first the default, then those of name patterns. Empty if no cluster writes.
    pub services: Vec<DynamicService>,
}

/// How the names that match a pattern are steered.
#[derive(Clone, Debug, PartialEq)]
pub struct DynamicService {
    /// One name, or with a first label `*` all names below the rest.
    pub pattern: Name,
    /// `ipv6` as the operator set it.
    pub ipv6: Option<Ipv6Mode>,
    /// Whether the pattern sets `check`. Otherwise it shares the nodes and probes of the default service.
    pub has_own_check: bool,
    /// Whether each name is probed separately, with the name as HTTP Host and TLS SNI.
    pub has_probes_per_name: bool,
    /// For each writer that the service may choose, its key and the cluster of the inventory that has its nodes.
    pub clusters: Vec<(Arc<str>, ClusterId)>,
    /// The routes of A and AAAA answers; `None` for a family that is not served. The compiler of the Plan sets them.
    pub routes: [Option<RouteId>; 2],
}

impl DynamicService {
    /// The cluster of the inventory that has the nodes of a writer.
    pub fn cluster(&self, writer: &str) -> Option<ClusterId> {
        self.clusters.iter().find(|(key, _)| **key == *writer).map(|(_, id)| *id)
    }

    fn matches(&self, name: &Name) -> bool {
        let Some(suffix) = self.pattern.as_wire().strip_prefix(b"\x01*") else {
            return *name == self.pattern;
        };
        let mut rest = name.as_wire();
        while rest.len() > suffix.len() {
            rest = &rest[1 + usize::from(rest[0])..];
        }
        rest == suffix && rest.len() < name.as_wire().len()
    }
}

/// A cluster that writes into a dynamic zone.
#[derive(Clone, Debug, PartialEq)]
pub struct WritingCluster {
    /// The cluster's key in clusters.toml.
    pub key: Arc<str>,
    /// The TSIG keys with which the cluster writes.
    pub keys: Vec<Name>,
}

impl Dynamic {
    /// Whose records a TSIG key writes and sees; `None`: the key does not write here.
    pub fn writer(&self, key: &Name) -> Option<RrsetWriter> {
        let cluster = self.clusters.iter().find(|cluster| cluster.keys.contains(key));
        let cluster = cluster.map(|cluster| RrsetWriter::Cluster(Arc::clone(&cluster.key)));
        cluster.or_else(|| self.keys.contains(key).then_some(RrsetWriter::ZoneKeys))
    }

    /// Who may write what, in a line each.
    pub fn terms(&self) -> Vec<String> {
        let of_clusters = self
            .clusters
            .iter()
            .flat_map(|of| of.keys.iter().map(|key| format!("key {key} writes for {}", of.key)));
        let ordinary = self.keys.iter().map(|key| format!("key {key} writes ordinary records"));
        let networks = self.networks.iter().map(|network| format!("network {network}"));
        ordinary
            .chain(of_clusters)
            .chain(networks)
            .chain(self.load_balancers.iter().map(|suffix| format!("load balancers below {suffix}")))
            .chain([format!("max_records {}", self.records_max)])
            .collect()
    }

    /// The service of a name, as an index into [`Dynamic::services`]: that of the name itself, else of the longest pattern.
    pub fn service_of(&self, name: &Name) -> usize {
        let matching = self.services.iter().enumerate().skip(1).filter(|(_, service)| service.matches(name));
        let best = matching.max_by_key(|(_, of)| (!of.pattern.is_wildcard(), of.pattern.as_wire().len()));
        best.map_or(0, |(number, _)| number)
    }

    /// The clusters of the inventory whose nodes are written into this zone, each with the key of its writer.
    pub fn inventory_clusters(&self) -> BTreeMap<ClusterId, &Arc<str>> {
        self.services.iter().flat_map(|service| &service.clusters).map(|(key, id)| (*id, key)).collect()
    }

    /// Whether a write is a cluster's CNAME to a load balancer.
    pub fn is_load_balancer(&self, write: &RrsetWrite) -> bool {
        let is_listed = |target: Name| self.load_balancers.iter().any(|suffix| target.is_within(suffix));
        write.key.writer.cluster().is_some() && cname_target(write).is_some_and(is_listed)
    }

    /// Whether name patterns or load balancers can make records need more nodes than they had when they were accepted.
    pub fn may_multiply_nodes(&self) -> bool {
        !self.load_balancers.is_empty() || self.services.iter().any(|service| service.has_probes_per_name)
    }

    /// Whether both serve the same records, with the same nodes for each name.
    pub fn serves_like(&self, other: &Dynamic) -> bool {
        let inputs = |of: &Dynamic| {
            let writers: Vec<_> = of.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
            let services = of.services.iter().map(|service| {
                let is_off = service.ipv6 == Some(Ipv6Mode::Off);
                (service.pattern.clone(), is_off, service.has_own_check, service.has_probes_per_name)
            });
            (writers, services.collect::<Vec<_>>(), of.networks.clone(), of.load_balancers.clone())
        };
        inputs(self) == inputs(other)
    }

    /// Whether a cluster may write an address: it is in `networks`, and a host can have it.
    pub fn admits(&self, address: IpAddr) -> bool {
        let is_of_no_host = match address {
            IpAddr::V4(v4) => v4.octets()[0] == 0 || v4.is_broadcast(),
            IpAddr::V6(v6) => v6.is_unspecified() || v6.to_ipv4_mapped().is_some(),
        };
        !is_of_no_host
            && !address.is_multicast()
            && self.networks.iter().any(|network| network.contains(address))
    }
}

/// The target of a CNAME; `None` for other types.
pub fn cname_target(write: &RrsetWrite) -> Option<Name> {
    Name::from_wire(write.rdatas.first().filter(|_| write.key.rtype == rtype::CNAME)?)
}

impl Plan {
    /// `[dynamic]` of a zone, given as an index into [`Plan::served`]; `None` for other zones.
    #[inline]
    pub fn dynamic(&self, zone: u32) -> Option<&Dynamic> {
        self.served.get(zone as usize)?.dynamic.as_deref()
    }

    /// Whether machines write any zone.
    pub fn has_dynamic_zone(&self) -> bool {
        self.served.iter().any(|zone| zone.dynamic.is_some())
    }

    /// Whether two Plans differ in nothing but written addresses.
    pub fn is_of_same_load(&self, other: &Plan) -> bool {
        Arc::ptr_eq(&self.zones, &other.zones)
    }

    /// The route in a family of one of the [services](Dynamic::services) of a dynamic zone.
    pub fn dynamic_route(&self, zone: u32, service: usize, family: IpFamily) -> Option<&Route> {
        Some(self.route(self.dynamic(zone)?.services.get(service)?.routes[family as usize]?))
    }

    /// The dynamic zone whose records answer a name; `None`: the files do.
    pub fn dynamic_zone_at(&self, name: &Name) -> Option<u32> {
        self.dynamic_zone(self.zones.lookup(
            &QueryName::from_wire(name.as_wire()),
            &mut QueryName::default(),
            rtype::A,
        ))
    }
}

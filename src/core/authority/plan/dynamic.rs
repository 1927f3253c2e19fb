//! The configuration of dynamic zones in a Plan: who may write them, and the services that steer their names.
//!
//! The configuration gives each writing cluster one placeholder node with an address in each family. Maps,
//! ranked lists and scopes therefore do not depend on updates, and `drill`, `diff` and expectations see a
//! name that every cluster wrote. A running server replaces the placeholders with [`Plan::with_nodes`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Plan, ServiceRoute};
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::tree::RouteId;
use crate::steering::service::Ipv6Mode;
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::discovery::is_host_address;
use crate::topology::geo::location::Prefix;

/// The `[dynamic]` table of a zone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DynamicZoneConfig {
    /// The TSIG keys that write ordinary records.
    pub keys: Vec<Name>,
    /// The clusters that write steered names.
    pub clusters: Vec<WritingCluster>,
    /// The networks of the addresses that clusters may write.
    pub networks: Vec<Prefix>,
    /// The maximum number of records per writer.
    pub records_max: usize,
    /// The SOA and NS records of the master file.
    pub apex_records: Vec<Record>,
    /// Domains of load balancers. A cluster's CNAME to a target below one of them is probed and steered.
    pub load_balancers: Vec<Name>,
    /// The services that steer what clusters write: first the default, then those of name patterns. Empty if
    /// no cluster writes.
    pub services: Vec<DynamicService>,
}

/// How the names that match a pattern are steered.
#[derive(Clone, Debug, PartialEq)]
pub struct DynamicService {
    /// A single name, or `*.<suffix>` for all names below the suffix.
    pub pattern: Name,
    /// The `ipv6` setting, if the operator set it.
    pub ipv6: Option<Ipv6Mode>,
    /// Whether the pattern sets `check`. Otherwise it shares the nodes and probes of the default service.
    pub has_own_check: bool,
    /// Whether each name is probed separately, with the name as HTTP Host and TLS SNI.
    pub has_probes_per_name: bool,
    /// For each writer that the service may choose: its key, and the inventory cluster that holds its nodes.
    pub clusters: Vec<(Arc<str>, ClusterId)>,
    /// The routes of A and AAAA answers; `None` for a family that is not served. Set when the Plan is
    /// compiled.
    pub routes: [Option<RouteId>; 2],
}

impl DynamicService {
    /// Returns the cluster that holds the addresses of the cluster named `writer`, or `None` if this service
    /// does not use it.
    pub(crate) fn cluster_for_writer(&self, writer: &str) -> Option<ClusterId> {
        self.clusters.iter().find(|(key, _)| **key == *writer).map(|(_, id)| *id)
    }

    fn matches_name(&self, name: &Name) -> bool {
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

impl DynamicZoneConfig {
    /// Each cluster owns the records written with its own keys, and the zone's general `keys` share one set.
    /// Returns `None` if `key` cannot write to this zone.
    pub fn writer_for_key(&self, key: &Name) -> Option<RrsetWriter> {
        let cluster = self.clusters.iter().find(|cluster| cluster.keys.contains(key));
        let cluster = cluster.map(|cluster| RrsetWriter::Cluster(Arc::clone(&cluster.key)));
        cluster.or_else(|| self.keys.contains(key).then_some(RrsetWriter::ZoneKeys))
    }

    /// Describes who may write what, one rule per line.
    ///
    /// Do not reword: these lines are part of the configuration digest that fleet members compare.
    pub(crate) fn describe_permissions(&self) -> Vec<String> {
        let cluster_keys = self.clusters.iter().flat_map(|cluster| {
            cluster.keys.iter().map(|key| format!("key {key} writes for {}", cluster.key))
        });
        let ordinary_keys = self.keys.iter().map(|key| format!("key {key} writes ordinary records"));
        let networks = self.networks.iter().map(|network| format!("network {network}"));
        ordinary_keys
            .chain(cluster_keys)
            .chain(networks)
            .chain(self.load_balancers.iter().map(|suffix| format!("load balancers below {suffix}")))
            .chain([format!("max_records {}", self.records_max)])
            .collect()
    }

    /// Returns an index into [`DynamicZoneConfig::services`]: an exact match, else the longest matching
    /// wildcard, else the default.
    pub(crate) fn find_service_index(&self, name: &Name) -> usize {
        let matching =
            self.services.iter().enumerate().skip(1).filter(|(_, service)| service.matches_name(name));
        let best = matching
            .max_by_key(|(_, service)| (!service.pattern.is_wildcard(), service.pattern.as_wire().len()));
        best.map_or(0, |(index, _)| index)
    }

    /// Returns the clusters that hold this zone's addresses, each with its writer's key. A writer can have
    /// several, because services may keep its addresses apart.
    pub(crate) fn inventory_clusters(&self) -> BTreeMap<ClusterId, &Arc<str>> {
        self.services.iter().flat_map(|service| &service.clusters).map(|(key, id)| (*id, key)).collect()
    }

    /// Returns whether `write` is a cluster's CNAME to a name within one of `load_balancers`.
    pub fn is_load_balancer(&self, write: &RrsetWrite) -> bool {
        let is_listed = |target: Name| self.load_balancers.iter().any(|suffix| target.is_within(suffix));
        write.key.writer.cluster().is_some() && cname_target(write).is_some_and(is_listed)
    }

    /// Returns whether stored records may turn into more nodes than when they were accepted, and so exceed
    /// the limit. That is possible with load balancers, or with a pattern that probes each name separately.
    pub fn may_multiply_nodes(&self) -> bool {
        !self.load_balancers.is_empty() || self.services.iter().any(|service| service.has_probes_per_name)
    }

    /// Returns whether both serve the same stored records with the same nodes, so that a reload need not
    /// rebuild the zone.
    pub(crate) fn serves_same_records(&self, other: &DynamicZoneConfig) -> bool {
        let inputs = |config: &DynamicZoneConfig| {
            let writers: Vec<_> = config.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
            let services = config.services.iter().map(|service| {
                let clusters: Vec<_> = service.clusters.iter().map(|(key, _)| Arc::clone(key)).collect();
                (
                    service.pattern.clone(),
                    service.ipv6,
                    clusters,
                    service.has_own_check,
                    service.has_probes_per_name,
                )
            });
            (writers, services.collect::<Vec<_>>(), config.networks.clone(), config.load_balancers.clone())
        };
        inputs(self) == inputs(other)
    }

    /// Returns whether `address` is in `networks` and is a valid host address.
    pub(crate) fn is_address_allowed(&self, address: IpAddr) -> bool {
        is_host_address(address) && self.networks.iter().any(|network| network.contains(address))
    }
}

/// Returns the target of a CNAME write, or `None` for other types.
pub(crate) fn cname_target(write: &RrsetWrite) -> Option<Name> {
    if write.key.rtype == rtype::CNAME { Name::from_wire(write.rdatas.first()?) } else { None }
}

impl Plan {
    /// Returns the `[dynamic]` settings of a zone, given as an index into [`Plan::served_zones`], or `None`
    /// if the zone is not dynamic.
    #[inline]
    pub fn dynamic_config(&self, zone: u32) -> Option<&DynamicZoneConfig> {
        self.served_zones.get(zone as usize)?.dynamic.as_deref()
    }

    pub fn has_dynamic_zone(&self) -> bool {
        self.served_zones.iter().any(|zone| zone.dynamic.is_some())
    }

    /// Returns whether both plans come from the same load, so that they differ at most in their runtime
    /// nodes.
    pub fn is_from_same_load(&self, other: &Plan) -> bool {
        Arc::ptr_eq(&self.zones, &other.zones)
    }

    /// `service` is an index into the zone's [services](DynamicZoneConfig::services).
    pub(crate) fn dynamic_route(&self, zone: u32, service: usize, family: IpFamily) -> Option<&ServiceRoute> {
        Some(self.route(self.dynamic_config(zone)?.services.get(service)?.routes[family as usize]?))
    }

    /// Returns the index of the dynamic zone that answers `name`, or `None` if no dynamic zone does.
    pub(crate) fn find_dynamic_zone(&self, name: &Name) -> Option<u32> {
        self.dynamic_zone_for_lookup(self.zones.lookup(
            &QueryName::from_wire(name.as_wire()),
            &mut QueryName::default(),
            rtype::A,
        ))
    }
}

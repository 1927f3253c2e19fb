//! Lets a nameserver find out whether its peers still return a node that it is about to evict.
//!
//! Peers fetch inventories at other times, and may have other overrides, hooks or configurations. Each nameserver
//! therefore publishes queries for its own evictions, and answers everybody's. Reports are empty while no node is
//! out of rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::assessment::find_returned_addresses;
use super::request::EvictionRequest;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;

/// The maximum number of addresses that a nameserver queries at a time. Further evictions wait for a place.
const QUERIES_MAX: usize = 512;

/// The name of a hook, the key of a cluster, and an address of one of its nodes.
type AddressQuery = (Arc<str>, Arc<str>, IpAddr);

/// The addresses for which nameservers need to know whether their peers return them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct RotationQueries {
    /// The services that each hook selects; empty means all. A peer may not have the hook.
    services: BTreeMap<Arc<str>, Vec<String>>,
    addresses: BTreeSet<AddressQuery>,
}

/// What a nameserver publishes about the nodes that the fleet is about to evict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RotationReport {
    queries: RotationQueries,
    /// The addresses that any nameserver has queried, and that this one does not return.
    withdrawn: BTreeSet<AddressQuery>,
}

/// Keeps this nameserver's [`RotationReport`] up to date.
#[derive(Debug, Default)]
pub(super) struct RotationReporter {
    pub(super) report: RotationReport,
    /// The snapshot and the fleet's queries that the report answers.
    answered: Option<(Arc<Snapshot>, RotationQueries)>,
}

impl RotationReport {
    /// Returns whether the nameserver is waiting for answers.
    pub fn has_queries(&self) -> bool {
        !self.queries.addresses.is_empty()
    }

    /// Returns whether the nameserver has confirmed that it returns no address of the node in `request`.
    pub(super) fn has_withdrawn(&self, request: &EvictionRequest) -> bool {
        address_queries(request).all(|query| self.withdrawn.contains(&query))
    }
}

impl RotationReporter {
    /// Queries the nodes of `requests`, most urgent first, and answers those queries and the ones in `peers`.
    pub(super) fn update<'r>(
        &mut self,
        snapshot: &Arc<Snapshot>,
        requests: impl Iterator<Item = &'r EvictionRequest>,
        peers: impl Iterator<Item = &'r RotationReport>,
    ) {
        let mut queries = RotationQueries::default();
        for request in requests {
            if queries.addresses.len() >= QUERIES_MAX {
                break;
            }
            let services = || request.hook.filter.services.iter().map(Name::to_string).collect();
            queries.services.entry(Arc::clone(&request.key.hook)).or_insert_with(services);
            queries.addresses.extend(address_queries(request));
        }
        self.report.queries = queries.clone();

        for peer in peers {
            for (hook, services) in &peer.queries.services {
                queries.services.entry(Arc::clone(hook)).or_insert_with(|| services.clone());
            }
            queries.addresses.extend(peer.queries.addresses.iter().cloned());
        }

        if self
            .answered
            .as_ref()
            .is_some_and(|(last, answered)| Arc::ptr_eq(last, snapshot) && *answered == queries)
        {
            return;
        }

        self.report.withdrawn.clear();
        for (hook, services) in &queries.services {
            let names: Vec<Name> = services.iter().filter_map(|name| Name::parse(name, None).ok()).collect();
            let of_hook = || queries.addresses.iter().filter(|(other, ..)| other == hook);
            let clusters = of_hook().map(|(_, cluster, _)| &**cluster).collect();
            let returned = find_returned_addresses(snapshot, &names, &clusters);
            let withdrawn =
                of_hook().filter(|(_, cluster, ip)| !returned.contains(&(Arc::clone(cluster), *ip)));
            self.report.withdrawn.extend(withdrawn.cloned());
        }
        self.answered = Some((Arc::clone(snapshot), queries));
    }
}

fn address_queries(request: &EvictionRequest) -> impl Iterator<Item = AddressQuery> {
    request.addresses.iter().map(|ip| (Arc::clone(&request.key.hook), Arc::clone(&request.key.cluster), *ip))
}

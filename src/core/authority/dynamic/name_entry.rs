//! One name of a dynamic zone: what each writer wrote there, and what clients get.
//!
//! A nameserver rejects an update that conflicts with another writer's records. Partitioned nameservers may
//! have accepted both, so `NameEntry::new` resolves each conflict in the same way on all of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::nodes::NodeSet;
use super::screening::screen_record;
use crate::authority::plan::dynamic::{DynamicService, DynamicZoneConfig};
use crate::dns::dynamic::rrset_write::{RRSET_BYTES_MAX, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::rdata::is_same_rdata;
use crate::dns::wire::rdata_rules::is_singleton;
use crate::dns::zone::compile::DYNAMIC_TTL_S_MAX;
use crate::dns::zone::record::rtype;
use crate::steering::service::Ipv6Mode;
use crate::topology::cluster::ClusterId;

/// Maximum size in bytes of an RRset merged from all writers, including record headers. It fits in one
/// message with its signatures.
pub(crate) const MERGED_RRSET_BYTES_MAX: usize = 2 * RRSET_BYTES_MAX;

/// The records at one name of a dynamic zone.
#[derive(Clone, Debug, Default)]
pub struct NameEntry {
    /// The RRsets of all writers as written, sorted by type and writer.
    pub writes: Vec<Arc<RrsetWrite>>,
    /// The RRsets that are the same for all clients, one per type.
    pub unsteered: Vec<Arc<RrsetWrite>>,
    /// The RRsets that each client gets one of: the A and AAAA RRsets of clusters, or their CNAMEs to load
    /// balancers.
    pub steered: Vec<Arc<RrsetWrite>>,
    /// The nodes of `steered`, and briefly also those that an update has just replaced.
    pub nodes: Option<Arc<NodeSet>>,
    /// Why the AAAA RRsets of clusters are hidden, if they are. The name still exists.
    pub(crate) hidden_ipv6: Option<UnservedReason>,
    /// The number of existing names directly below this one.
    pub(super) child_count: u32,
}

/// Why a dynamic RRset is not served, or only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnservedReason {
    /// The configuration has no such zone, or the zone has no `[dynamic]`.
    UnknownZone,
    /// The cluster is not in `[dynamic.from]`.
    UnknownCluster,
    /// An address is outside `networks`.
    OutsideNetworks,
    /// The RRset conflicts with another writer's records.
    Conflict,
    /// A record is invalid for its type, and would stop transfers to secondaries.
    Malformed,
    /// The name's service has `ipv6 = "off"`.
    Ipv6Off,
    /// The name's service does not set `ipv6`, and another cluster has only IPv4.
    Ipv6Partial,
}

impl UnservedReason {
    /// Returns why the configuration prevents serving an RRset, if it does. `config` is `None` if the zone is
    /// no longer dynamic.
    pub(crate) fn from_config(
        write: &RrsetWrite,
        config: Option<&DynamicZoneConfig>,
    ) -> Option<UnservedReason> {
        let Some(config) = config else { return Some(UnservedReason::UnknownZone) };
        let key = write.key.writer.cluster();
        if key.is_some_and(|key| config.clusters.iter().all(|cluster| cluster.key != *key)) {
            return Some(UnservedReason::UnknownCluster);
        }
        write.rdatas.iter().find_map(|rdata| screen_record(&write.key, rdata, config))
    }

    /// Returns a clause for messages, such as "a record is malformed".
    pub fn description(self) -> &'static str {
        match self {
            UnservedReason::UnknownZone => "the zone is not configured as a dynamic zone",
            UnservedReason::UnknownCluster => "the cluster is not listed in `[dynamic.from]`",
            UnservedReason::OutsideNetworks => "an address is outside the ranges allowed by `networks`",
            UnservedReason::Conflict => "the RRset conflicts with records written by another key",
            UnservedReason::Malformed => "a record is malformed",
            UnservedReason::Ipv6Off => "`ipv6` is set to \"off\"",
            UnservedReason::Ipv6Partial => {
                "another cluster has no IPv6 address for this name, and `ipv6` is not set"
            }
        }
    }
}

impl NameEntry {
    /// Selects the `writes` that `config` allows to be served. The caller sets `nodes`.
    ///
    /// In a conflict, other records take precedence over a CNAME, and a later CNAME over an earlier one.
    /// Steered records take precedence over ordinary ones because they are health-checked.
    pub(super) fn new(
        name: &Name,
        writes: Vec<Arc<RrsetWrite>>,
        child_count: u32,
        config: Option<&DynamicZoneConfig>,
    ) -> NameEntry {
        let served = writes.iter().filter_map(|write| match UnservedReason::from_config(write, config) {
            None => Some(Arc::clone(write)),
            Some(UnservedReason::OutsideNetworks | UnservedReason::Malformed) => {
                filter_served_records(write, config?)
            }
            Some(_) => None,
        });
        let (cnames, others): (Vec<_>, Vec<_>) = served.partition(|write| write.key.rtype == rtype::CNAME);
        let cnames = cnames.into_iter().filter(|_| others.is_empty());
        let (load_balancers, cnames): (Vec<_>, Vec<_>) =
            cnames.partition(|write| config.is_some_and(|config| config.is_load_balancer(write)));
        let latest_cname = cnames.iter().max_by(|a, b| a.rank().cmp(&b.rank()));
        let (mut steered, mut unsteered): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|write| write.is_steered());
        steered.extend(load_balancers);
        // Identical CNAMEs from several writers are merged like other records.
        let is_identical = |b: &&Arc<RrsetWrite>| {
            let targets =
                latest_cname.and_then(|latest_cname| latest_cname.rdatas.first()).zip(b.rdatas.first());
            targets.is_some_and(|(a, b)| is_same_rdata(rtype::CNAME, a, b))
        };
        unsteered.extend(cnames.iter().filter(is_identical).cloned());
        unsteered.retain(|write| steered.iter().all(|other| other.key.rtype != write.key.rtype));
        let hidden_ipv6 = config
            .and_then(|config| config.services.get(config.find_service_index(name)))
            .and_then(|service| find_reason_to_hide_ipv6(&steered, service));
        steered.retain(|write| hidden_ipv6.is_none() || write.key.rtype != rtype::AAAA);
        let unsteered = unsteered.chunk_by(|a, b| a.key.rtype == b.key.rtype).map(merge_rrsets).collect();
        NameEntry { writes, unsteered, steered, nodes: None, hidden_ipv6, child_count }
    }

    /// A hidden AAAA RRset also counts.
    pub(crate) fn has_records(&self) -> bool {
        !self.unsteered.is_empty() || !self.steered.is_empty() || self.hidden_ipv6.is_some()
    }

    /// Returns whether the name exists for clients, possibly as an empty non-terminal (RFC 4592 §2.2.2).
    pub(crate) fn exists(&self) -> bool {
        self.has_records() || self.child_count > 0
    }

    /// Returns `None` if there is no such RRset, or if that type is steered.
    pub(crate) fn unsteered_rrset(&self, rtype: u16) -> Option<&RrsetWrite> {
        self.unsteered.iter().find(|write| write.key.rtype == rtype).map(|write| &**write)
    }

    pub(crate) fn is_steered(&self, rtype: u16) -> bool {
        self.steered.iter().any(|write| write.key.rtype == rtype)
    }

    pub(crate) fn writes_by<'h>(&'h self, writer: &RrsetWriter) -> impl Iterator<Item = &'h Arc<RrsetWrite>> {
        self.writes.iter().filter(move |write| write.key.writer == *writer)
    }

    /// Returns why `write` is not fully served, or `None` if it is.
    pub fn unserved_reason(
        &self,
        write: &RrsetWrite,
        config: Option<&DynamicZoneConfig>,
    ) -> Option<UnservedReason> {
        let rtype = write.key.rtype;
        let contains_all = |merged: &RrsetWrite| {
            write
                .rdatas
                .iter()
                .all(|rdata| merged.rdatas.iter().any(|other| is_same_rdata(rtype, rdata, other)))
        };
        let is_steered = self.steered.iter().any(|steered| steered.key == write.key);
        let is_served =
            is_steered || self.unsteered_rrset(rtype).is_some_and(contains_all) && !write.is_steered();
        let cause = match self.hidden_ipv6 {
            Some(reason) if write.is_steered() => reason,
            _ => UnservedReason::Conflict,
        };
        UnservedReason::from_config(write, config).or((!is_served).then_some(cause))
    }
}

/// Clients prefer IPv6, so partial IPv6 would draw them away from a nearer cluster. By default it is served only if a
/// cluster could not be reached otherwise.
fn find_reason_to_hide_ipv6(steered: &[Arc<RrsetWrite>], service: &DynamicService) -> Option<UnservedReason> {
    if steered.iter().all(|write| write.key.rtype != rtype::AAAA) {
        return None;
    }

    match service.ipv6 {
        Some(Ipv6Mode::Off) => Some(UnservedReason::Ipv6Off),
        Some(Ipv6Mode::Far) => None,
        None => {
            let with_ipv4 = collect_clusters(steered, rtype::A, service);
            let with_ipv6 = collect_clusters(steered, rtype::AAAA, service);
            (with_ipv6 != with_ipv4 && with_ipv6.is_subset(&with_ipv4)).then_some(UnservedReason::Ipv6Partial)
        }
    }
}

/// Returns the clusters that wrote this type, and that `service` may choose.
fn collect_clusters(
    steered: &[Arc<RrsetWrite>],
    rtype: u16,
    service: &DynamicService,
) -> BTreeSet<ClusterId> {
    let writes = steered.iter().filter(|write| write.key.rtype == rtype);
    writes.filter_map(|write| service.cluster_for_writer(write.key.writer.cluster()?)).collect()
}

/// Drops records that are malformed or outside `networks`. Returns `None` if none remain.
fn filter_served_records(write: &RrsetWrite, config: &DynamicZoneConfig) -> Option<Arc<RrsetWrite>> {
    let mut filtered = write.clone();
    filtered.rdatas.retain(|rdata| screen_record(&write.key, rdata, config).is_none());
    (!filtered.rdatas.is_empty()).then(|| Arc::new(filtered))
}

/// Returns the size in bytes of an RRset in a message, counting each owner name as a compression pointer.
pub(crate) fn rrset_wire_len(write: &RrsetWrite) -> usize {
    write.rdata_bytes() + 12 * write.rdatas.len()
}

/// Merges the RRsets of one name and type that different UPDATE clients wrote, without duplicates and with
/// the lowest TTL (RFC 2181 §5.2).
fn merge_rrsets(writes: &[Arc<RrsetWrite>]) -> Arc<RrsetWrite> {
    let has_one_record = is_singleton(writes[0].key.rtype);
    if writes.len() == 1 && writes[0].ttl_secs <= DYNAMIC_TTL_S_MAX && !has_one_record {
        return Arc::clone(&writes[0]);
    }
    let mut merged =
        RrsetWrite { ttl_secs: DYNAMIC_TTL_S_MAX, rdatas: Vec::new(), ..RrsetWrite::clone(&writes[0]) };
    for write in writes {
        if rrset_wire_len(&merged) + rrset_wire_len(write) > MERGED_RRSET_BYTES_MAX {
            continue;
        }
        merged.ttl_secs = merged.ttl_secs.min(write.ttl_secs);
        for rdata in &write.rdatas {
            if !merged.rdatas.iter().any(|existing| is_same_rdata(write.key.rtype, existing, rdata)) {
                merged.rdatas.push(rdata.clone());
            }
        }
    }
    if has_one_record {
        merged.rdatas.truncate(1);
    }
    Arc::new(merged)
}

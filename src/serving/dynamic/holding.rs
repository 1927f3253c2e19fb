//! One name of a dynamic zone: what each writer wrote there, and what everybody else gets.
//!
//! A nameserver refuses an update that contradicts another writer's records. Nameservers that were apart may have accepted both, so
//! `Holding::of` settles each contradiction, alike at all of them.

use std::sync::Arc;

use super::nodes::NodeSet;
use super::screening::screen_record;
use crate::dns::dynamic::rrset_write::{RRSET_BYTES_MAX, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::rdata::is_same_rdata;
use crate::dns::wire::rdata_rules::is_singleton;
use crate::dns::zone::compile::DYNAMIC_TTL_S_MAX;
use crate::dns::zone::record::rtype;
use crate::serving::plan::dynamic::Dynamic;
use crate::steering::service::Ipv6Mode;

/// The most octets of the RRset that joins those of all writers, with the fixed part of each record: it fits a message with its
/// signatures.
pub const JOINED_OCTETS_MAX: usize = 2 * RRSET_BYTES_MAX;

/// The records at one name.
#[derive(Clone, Debug, Default)]
pub struct Holding {
    /// The RRsets of all writers as they wrote them, sorted by type and writer.
    pub written: Vec<Arc<RrsetWrite>>,
    /// The RRsets that all clients get alike, one for each type.
    pub plain: Vec<Arc<RrsetWrite>>,
    /// The RRsets of which each client gets one: the A and AAAA of clusters, or their CNAMEs to load balancers.
    pub steered: Vec<Arc<RrsetWrite>>,
    /// The nodes of `steered`, and for a moment those that an update has just replaced.
    pub nodes: Option<Arc<NodeSet>>,
    /// Whether `ipv6 = "off"` hides an AAAA RRset. The name exists nevertheless.
    pub(super) has_hidden_ipv6: bool,
    /// How many names directly below this one exist.
    pub(super) below: u32,
}

/// Why clients do not get a written RRset, or not all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unserved {
    /// The files have no such zone, or it has no `[dynamic]`.
    Zone,
    /// `[dynamic.from]` lacks the cluster.
    Cluster,
    /// `networks` lacks an address.
    Network,
    /// Another writer's records contradict the RRset.
    Contradicted,
    /// A record is invalid for its type, and would stop transfers to secondaries.
    Malformed,
    /// The name's service has `ipv6 = "off"`.
    Ipv6Off,
}

impl Unserved {
    /// Why the files keep clients from getting a write; `None`: they do not.
    pub fn by_files(write: &RrsetWrite, dynamic: Option<&Dynamic>) -> Option<Unserved> {
        let Some(dynamic) = dynamic else { return Some(Unserved::Zone) };
        let key = write.key.writer.cluster();
        if key.is_some_and(|key| dynamic.clusters.iter().all(|cluster| cluster.key != *key)) {
            return Some(Unserved::Cluster);
        }
        write.rdatas.iter().find_map(|rdata| screen_record(&write.key, rdata, dynamic))
    }

    /// The reason as a clause.
    pub fn words(self) -> &'static str {
        match self {
            Unserved::Zone => "the files have no such dynamic zone",
            Unserved::Cluster => "`[dynamic.from]` lacks the cluster",
            Unserved::Network => "`networks` lacks an address",
            Unserved::Contradicted => "another writer's records contradict it",
            Unserved::Malformed => "a record is malformed",
            Unserved::Ipv6Off => "`ipv6` is \"off\"",
        }
    }
}

impl Holding {
    /// The name with these RRsets, as `dynamic` serves them. Other records outrank a CNAME, the later CNAME outranks the earlier one, and
    /// steered records outrank ordinary ones, since probes vouch for them. The caller sets `nodes`.
    pub(super) fn of(
        name: &Name,
        written: Vec<Arc<RrsetWrite>>,
        below: u32,
        dynamic: Option<&Dynamic>,
    ) -> Holding {
        let served = written.iter().filter_map(|write| match Unserved::by_files(write, dynamic) {
            None => Some(Arc::clone(write)),
            Some(Unserved::Network | Unserved::Malformed) => within(write, dynamic?),
            Some(_) => None,
        });
        let (aliases, others): (Vec<_>, Vec<_>) = served.partition(|write| write.key.rtype == rtype::CNAME);
        let aliases = aliases.into_iter().filter(|_| others.is_empty());
        let (balancers, aliases): (Vec<_>, Vec<_>) =
            aliases.partition(|write| dynamic.is_some_and(|dynamic| dynamic.is_load_balancer(write)));
        let alias = aliases.iter().max_by(|one, other| one.rank().cmp(&other.rank()));
        let (mut steered, mut plain): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|write| write.is_steered());
        steered.extend(balancers);
        // Identical CNAMEs of several writers are joined like other records.
        let is_identical = |other: &&Arc<RrsetWrite>| {
            let targets = alias.and_then(|alias| alias.rdatas.first()).zip(other.rdatas.first());
            targets.is_some_and(|(one, other)| is_same_rdata(rtype::CNAME, one, other))
        };
        plain.extend(aliases.iter().filter(is_identical).cloned());
        plain.retain(|write| steered.iter().all(|of| of.key.rtype != write.key.rtype));
        let has_hidden_ipv6 = steered.iter().any(|write| write.key.rtype == rtype::AAAA)
            && dynamic.and_then(|dynamic| dynamic.services.get(dynamic.service_of(name))?.ipv6)
                == Some(Ipv6Mode::Off);
        steered.retain(|write| !has_hidden_ipv6 || write.key.rtype != rtype::AAAA);
        let plain = plain.chunk_by(|one, other| one.key.rtype == other.key.rtype).map(joined).collect();
        Holding { written, plain, steered, nodes: None, has_hidden_ipv6, below }
    }

    /// Whether clients get any record here.
    pub fn has_records(&self) -> bool {
        !self.plain.is_empty() || !self.steered.is_empty() || self.has_hidden_ipv6
    }

    /// Whether the name exists for clients, if only because of names below it (RFC 4592 §2.2.2).
    pub fn exists(&self) -> bool {
        self.has_records() || self.below > 0
    }

    /// The RRset of a type that all clients get.
    pub fn plain(&self, rtype: u16) -> Option<&RrsetWrite> {
        self.plain.iter().find(|write| write.key.rtype == rtype).map(|write| &**write)
    }

    /// Whether the records of this type are steered.
    pub fn is_steered(&self, rtype: u16) -> bool {
        self.steered.iter().any(|write| write.key.rtype == rtype)
    }

    /// The RRsets of one writer.
    pub fn of_writer<'h>(&'h self, writer: &RrsetWriter) -> impl Iterator<Item = &'h Arc<RrsetWrite>> {
        self.written.iter().filter(move |write| write.key.writer == *writer)
    }

    /// Why clients do not get all of one of the written RRsets; `None`: they do.
    pub fn unserved(&self, write: &RrsetWrite, dynamic: Option<&Dynamic>) -> Option<Unserved> {
        let rtype = write.key.rtype;
        let has = |all: &RrsetWrite| {
            write.rdatas.iter().all(|own| all.rdatas.iter().any(|of| is_same_rdata(rtype, own, of)))
        };
        let is_steered = self.steered.iter().any(|steered| steered.key == write.key);
        let is_served = is_steered || self.plain(rtype).is_some_and(has) && !write.is_steered();
        let cause = if write.is_steered() { Unserved::Ipv6Off } else { Unserved::Contradicted };
        Unserved::by_files(write, dynamic).or((!is_served).then_some(cause))
    }
}

/// An RRset without the records that are not served; `None`: none is left.
fn within(write: &RrsetWrite, dynamic: &Dynamic) -> Option<Arc<RrsetWrite>> {
    let mut within = write.clone();
    within.rdatas.retain(|rdata| screen_record(&write.key, rdata, dynamic).is_none());
    (!within.rdatas.is_empty()).then(|| Arc::new(within))
}

/// The octets that records take in a message, without their owners' names.
pub fn octets_in_message(write: &RrsetWrite) -> usize {
    write.rdata_bytes() + 12 * write.rdatas.len()
}

/// The records of all writers of one type, each once, with their least TTL (RFC 2181 §5.2).
fn joined(writes: &[Arc<RrsetWrite>]) -> Arc<RrsetWrite> {
    let has_one_record = is_singleton(writes[0].key.rtype);
    if writes.len() == 1 && writes[0].ttl_secs <= DYNAMIC_TTL_S_MAX && !has_one_record {
        return Arc::clone(&writes[0]);
    }
    let mut all =
        RrsetWrite { ttl_secs: DYNAMIC_TTL_S_MAX, rdatas: Vec::new(), ..RrsetWrite::clone(&writes[0]) };
    for write in writes {
        if octets_in_message(&all) + octets_in_message(write) > JOINED_OCTETS_MAX {
            continue;
        }
        all.ttl_secs = all.ttl_secs.min(write.ttl_secs);
        for rdata in &write.rdatas {
            if !all.rdatas.iter().any(|known| is_same_rdata(write.key.rtype, known, rdata)) {
                all.rdatas.push(rdata.clone());
            }
        }
    }
    if has_one_record {
        all.rdatas.truncate(1);
    }
    Arc::new(all)
}

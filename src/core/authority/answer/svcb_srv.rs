//! Answers HTTPS, SVCB and SRV queries for services. HTTPS and SVCB carry the addresses that A and AAAA
//! queries would get; SRV carries the names of those nodes. The next clusters in the client's ranked list
//! follow.
//!
//! Browsers make little use of the records for the next clusters. These notes come from the cited sources,
//! not from browser tests:
//!
//! - Chromium skips HTTPS records with another target or port, and ignores address hints
//!   (`ExtractHttpsResults` in `net/dns/dns_response_result_extractor.cc`).
//! - Firefox tries the next record only if all records have ECH (`PrepareSVCBRecordsForRetry` in
//!   `nsHttpTransaction.cpp`).
//! - Safari follows them (<https://blog.apnic.net/2023/12/18/use-of-https-resource-records/>).

use std::net::IpAddr;

use super::body::{AnswerCursor, RecordHeader, RecordWriter, ResponseBody};
use super::context::QueryContext;
use super::exchange::SteeringDecision;
use super::outage::all_down_response;
use super::steered::extended_error_for;
use crate::authority::plan::services::{BindingAnswer, OwnerKind};
use crate::authority::plan::{ClientMapping, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::AddressBuffer;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::steering::address_sets::AddressSet;
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::client::AddressSource;
use crate::steering::svcb_srv::BindingRecords;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily, NodeAddress};

/// SvcParamKeys (RFC 9460 §14.3.2).
const IPV4_HINT: u16 = 4;
const IPV6_HINT: u16 = 6;
/// Maximum number of nodes in an SRV response; further nodes are omitted.
const SRV_NODES_MAX: usize = 64;
/// Maximum number of clusters in a response: those chosen for A and for AAAA, plus the next ones.
const CLUSTERS_MAX: usize = 10;

/// The client's mapping and chosen cluster in one address family.
struct FamilySteering<'s> {
    route: &'s ServiceRoute,
    mapping: ClientMapping<'s>,
    address_source: AddressSource,
    choice: Option<ClusterChoice>,
    /// The hints of the first record, if they are from several clusters.
    divided: Option<AddressSet<'s>>,
}

impl<'s> FamilySteering<'s> {
    fn new(
        ctx: &QueryContext<'s>,
        route: &'s ServiceRoute,
        answer: &BindingAnswer,
        rotation: u32,
        buffer: &'s mut AddressBuffer,
    ) -> FamilySteering<'s> {
        let (client, mapping) = ctx.map_client(route);
        let pools = ctx.snapshot.pools_for_client(route, &mapping);

        let has_hints = matches!(answer.binding.records, BindingRecords::Svcb { .. });
        let divided = match ctx.snapshot.service_view(route).find_division(&mapping, client.source) {
            Some(division) if has_hints && answer.owner_kind == OwnerKind::Service => {
                division.compose_answer(rotation, ctx.now.instant, buffer)
            }
            _ => None,
        };
        let choice = match &divided {
            Some(divided) => Some(divided.choice),
            None => ctx.snapshot.choose_cluster_for_owner(answer.owner_kind, pools, route, &mapping).ok(),
        };
        let divided = divided.map(|divided| divided.addresses);
        FamilySteering { route, mapping, address_source: client.source, choice, divided }
    }

    /// Returns the address hints of the record for cluster `id`. Those of the first record equal the A or AAAA answer, even
    /// if that is from another cluster.
    fn hints(
        &self,
        snapshot: &'s Snapshot,
        rank: usize,
        id: ClusterId,
        rotation: u32,
    ) -> Option<AddressSet<'s>> {
        match rank {
            0 => self.divided.or_else(|| self.cluster_addresses(snapshot, self.choice?.cluster, rotation)),
            _ => self.cluster_addresses(snapshot, id, rotation),
        }
    }

    /// For the chosen cluster, returns the A or AAAA answer. For another, returns what the client would get
    /// if it were chosen, or `None` if it does not accept the client.
    fn cluster_addresses(
        &self,
        snapshot: &'s Snapshot,
        id: ClusterId,
        rotation: u32,
    ) -> Option<AddressSet<'s>> {
        let choice = match self.choice {
            Some(choice) if choice.cluster == id => choice,
            _ if self.is_cluster_open(snapshot, id) => {
                ClusterChoice { cluster: id, reason: ChoiceReason::Next }
            }
            _ => return None,
        };
        Some(snapshot.addresses_for_client(self.route, &choice, &self.mapping, self.address_source, rotation))
    }

    /// Returns the lowest TTL of the client's addresses in its chosen cluster and the `listed` ones, or
    /// `None` if they have none in this family.
    fn lowest_ttl_secs(&self, ctx: &QueryContext<'s>, listed: &[ClusterId], rotation: u32) -> Option<u32> {
        let chosen = self.choice.map(|choice| choice.cluster);
        let others = listed.iter().copied().filter(|id| Some(*id) != chosen);
        let sets = others.chain(chosen).filter_map(|id| self.cluster_addresses(ctx.snapshot, id, rotation));
        let sets = sets.chain(self.divided);
        sets.map(|set| set.effective_ttl_secs(self.route.ttl_secs, ctx.now.instant)).min()
    }

    /// Returns whether the node is in rotation, or its cluster is served because no healthy one is left.
    fn is_node_served(&self, snapshot: &Snapshot, id: ClusterId, node: usize) -> bool {
        let pool = &snapshot.pools_for_client(self.route, &self.mapping)[usize::from(id.0)].pools
            [usize::from(self.route.kind)];
        let is_chosen = self.choice.is_some_and(|choice| choice.cluster == id);
        pool.slots[node] > 0 || is_chosen && pool.slots.iter().all(|slots| *slots == 0)
    }

    /// Returns whether the cluster is in the client's ranked list, is up, and accepts the client's slot.
    fn is_cluster_open(&self, snapshot: &Snapshot, id: ClusterId) -> bool {
        let pools = snapshot.pools_for_client(self.route, &self.mapping);
        self.mapping.list.clusters.contains(&id)
            && snapshot.accepts_client(pools, self.route, &self.mapping, id)
    }
}

/// The clusters to list in the response, best first.
struct ResponseClusters {
    ids: [ClusterId; CLUSTERS_MAX],
    len: usize,
}

impl ResponseClusters {
    /// Appends `id`, unless it is already listed or the list is full.
    fn push_unique(&mut self, id: ClusterId) {
        if self.len < CLUSTERS_MAX && !self.ids[..self.len].contains(&id) {
            self.ids[self.len] = id;
            self.len += 1;
        }
    }
}

pub(super) fn answer_binding(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    binding_answer: &BindingAnswer,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    let QueryContext { snapshot, query, size_limit, .. } = *ctx;
    let plan = &*snapshot.plan;
    let rotation = rotations[2];
    rotations[2] = rotation.wrapping_add(1);
    let mut ipv4_buffer = None;
    let mut ipv6_buffer = None;
    let [ipv4, ipv6] = binding_answer.routes;
    let families = [(ipv4, &mut ipv4_buffer), (ipv6, &mut ipv6_buffer)].map(|(route, buffer)| {
        Some(FamilySteering::new(ctx, plan.route(route?), binding_answer, rotation, buffer))
    });
    let each_family = || families.iter().flatten();
    let scope_len = each_family().map(|steering| steering.mapping.scope_len).max().unwrap_or(0);
    let Some(choice) = each_family().find_map(|steering| steering.choice) else {
        return ResponseBody { scope_len, zone: binding_answer.zone, ..all_down_response(query) };
    };
    let mut ranked = ResponseClusters { ids: [choice.cluster; CLUSTERS_MAX], len: 1 };
    // SRV also lists the cluster chosen for AAAA, if it differs from the one for A.
    let is_srv = matches!(binding_answer.binding.records, BindingRecords::Srv { .. });
    if is_srv {
        each_family()
            .filter_map(|steering| steering.choice)
            .for_each(|choice| ranked.push_unique(choice.cluster));
    }
    let chosen_count = ranked.len;
    if let Some(steering) = each_family().find(|steering| steering.choice.is_some()) {
        let second = snapshot.second_choice(steering.route, &steering.mapping);
        for &next in second.iter().chain(snapshot.current_ranking(steering.route, &steering.mapping).0) {
            if ranked.len < chosen_count + usize::from(binding_answer.binding.extra_clusters)
                && steering.is_cluster_open(snapshot, next)
            {
                ranked.push_unique(next);
            }
        }
    }
    let listed = &ranked.ids[..ranked.len];
    let ttl_secs = each_family().filter_map(|steering| steering.lowest_ttl_secs(ctx, listed, rotation));
    let rr_header = RecordHeader {
        owner: cursor.owner,
        rtype: query.qtype,
        ttl_secs: ttl_secs.min().unwrap_or(1),
        rdata_len: 0,
    };
    let mut out = RecordWriter { buf, offset: cursor.offset, limit: size_limit.records_end };
    let counts = match &binding_answer.binding.records {
        BindingRecords::Svcb { target, params } => write_svcb_records(
            &mut out,
            rr_header,
            binding_answer,
            &families,
            &ranked,
            snapshot,
            rotation,
            target,
            params,
        ),
        BindingRecords::Srv { port } => write_srv_records(
            &mut out,
            rr_header,
            binding_answer,
            &families,
            &ranked,
            snapshot,
            rotation,
            *port,
        ),
    };
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (end, header) = match counts {
        Some((answers, additionals)) => {
            (out.offset, header.with_counts(cursor.answer_count + answers, 0, additionals))
        }
        None => (query.question_end, header.with_truncated()),
    };
    let decision = each_family()
        .next()
        .map(|steering| SteeringDecision::new(plan, steering.route, &steering.mapping, choice));
    let error = extended_error_for(choice.reason);
    ResponseBody { end, header, extended_rcode: 0, scope_len, decision, zone: binding_answer.zone, error }
}

impl RecordWriter<'_> {
    /// Writes a record header, calls `write_rdata`, and fills in RDLENGTH. Returns `None` if the record does
    /// not fit.
    fn write_record(
        &mut self,
        rr_header: RecordHeader,
        write_rdata: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.write_bytes(&rr_header.to_bytes())?;
        let start = self.offset;
        write_rdata(self)?;
        let len = (self.offset - start) as u16;
        self.buf[start - 2..start].copy_from_slice(&len.to_be_bytes());
        Some(())
    }

    /// Writes `<cluster>.<origin>`, with `origin` in wire format. Returns `None` if it does not fit.
    fn write_cluster_name(&mut self, cluster: &Cluster, origin: &[u8]) -> Option<()> {
        self.write_label(&cluster.key)?;
        self.write_bytes(origin)
    }

    /// Writes `label` with its length byte. Returns `None` if it does not fit.
    fn write_label(&mut self, label: &str) -> Option<()> {
        self.write_bytes(&[label.len() as u8])?;
        self.write_bytes(label.as_bytes())
    }
}

/// Writes one record for each of the `ranked` clusters, with its addresses as hints. Returns the numbers of
/// answer and additional records, or `None` if they do not fit.
///
/// The first record points to `target`, and the others to `<cluster>.<zone>`. `params` holds the encoded
/// SvcParams that precede the hints.
#[expect(clippy::too_many_arguments, reason = "each argument is a separate input to the answer")]
fn write_svcb_records(
    out: &mut RecordWriter<'_>,
    rr_header: RecordHeader,
    binding_answer: &BindingAnswer,
    families: &[Option<FamilySteering<'_>>; 2],
    ranked: &ResponseClusters,
    snapshot: &Snapshot,
    rotation: u32,
    target: &[u8],
    params: &[u8],
) -> Option<(u16, u16)> {
    for (rank, &id) in ranked.ids[..ranked.len].iter().enumerate() {
        let cluster = snapshot.plan.inventory.cluster(id);
        out.write_record(rr_header, |out| {
            out.write_bytes(&(rank as u16 + 1).to_be_bytes())?;
            if rank == 0 {
                out.write_bytes(target)
            } else {
                out.write_cluster_name(cluster, &binding_answer.origin)
            }?;
            out.write_bytes(params)?;
            for (steering, key) in families.iter().zip([IPV4_HINT, IPV6_HINT]) {
                let hints =
                    steering.as_ref().and_then(|steering| steering.hints(snapshot, rank, id, rotation));
                if let Some(hints) = hints.filter(|hints| hints.len() > 0) {
                    out.write_bytes(&key.to_be_bytes())?;
                    out.write_bytes(&(hints.len() as u16).to_be_bytes())?;
                    out.write_bytes(hints.as_bytes())?;
                }
            }
            Some(())
        })?;
    }
    Some((ranked.len as u16, 0))
}

/// Writes one record per node of the `ranked` clusters, followed by the nodes' addresses if they all fit.
/// `port` defaults to that of the cluster's check. Returns the numbers of answer and additional records, or
/// `None` if the SRV records do not fit or no port is known.
#[expect(clippy::too_many_arguments, reason = "each argument is a separate input to the answer")]
fn write_srv_records(
    out: &mut RecordWriter<'_>,
    rr_header: RecordHeader,
    binding_answer: &BindingAnswer,
    families: &[Option<FamilySteering<'_>>; 2],
    ranked: &ResponseClusters,
    snapshot: &Snapshot,
    rotation: u32,
    port: Option<u16>,
) -> Option<(u16, u16)> {
    let plan = &*snapshot.plan;
    let mut srv_targets = [(0, ClusterId(0), 0); SRV_NODES_MAX];
    let mut answers = 0;
    for (rank, &id) in ranked.ids[..ranked.len].iter().enumerate() {
        let cluster = plan.inventory.cluster(id);
        let check = families
            .iter()
            .flatten()
            .find_map(|steering| plan.pool_kind(steering.route).effective_check(cluster));
        let port = port.or_else(|| check.map(|check| plan.check(check).port))?;
        for (node_index, node) in cluster.nodes.iter().enumerate() {
            let is_in_answer = families.iter().flatten().any(|steering| {
                let is_same_family =
                    |address: &&NodeAddress| IpFamily::from_address(address.ip) == steering.route.family;
                let mut node_addresses = node.addresses.iter().filter(is_same_family);
                let address_set = steering.cluster_addresses(snapshot, id, rotation);
                address_set
                    .is_some_and(|address_set| node_addresses.any(|address| address_set.contains(address.ip)))
            });
            if !is_in_answer || answers == SRV_NODES_MAX {
                continue;
            }
            out.write_record(rr_header, |out| {
                out.write_bytes(&(rank as u16 + 1).to_be_bytes())?;
                out.write_bytes(&(node.weight as u16).to_be_bytes())?;
                out.write_bytes(&port.to_be_bytes())?;
                srv_targets[answers] = (out.offset, id, node_index);
                out.write_label(&node.key)?;
                out.write_cluster_name(cluster, &binding_answer.origin)
            })?;
            answers += 1;
        }
    }
    let end = out.offset;
    let mut additionals = 0;
    for &(target_offset, id, node) in &srv_targets[..answers] {
        // Like the hints of HTTPS records, these omit a family in which the node is down.
        let is_served = |address: &&NodeAddress| {
            families[IpFamily::from_address(address.ip) as usize]
                .as_ref()
                .is_none_or(|steering| steering.is_node_served(snapshot, id, node))
        };
        for address in plan.inventory.cluster(id).nodes[node].addresses.iter().filter(is_served) {
            let owner = (0xc000 | target_offset as u16).to_be_bytes();
            let rr_header = match IpFamily::from_address(address.ip) {
                IpFamily::V4 => RecordHeader { owner, rtype: rtype::A, ..rr_header },
                IpFamily::V6 => RecordHeader { owner, rtype: rtype::AAAA, ..rr_header },
            };
            let result = out.write_record(rr_header, |out| match address.ip {
                IpAddr::V4(v4) => out.write_bytes(&v4.octets()),
                IpAddr::V6(v6) => out.write_bytes(&v6.octets()),
            });
            if result.is_none() || target_offset > 0x3fff {
                out.offset = end; // all addresses or none: clients can query for them
                return Some((answers as u16, 0));
            }
            additionals += 1;
        }
    }
    Some((answers as u16, additionals))
}

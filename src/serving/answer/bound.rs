//! Answers HTTPS, SVCB and SRV queries for services: HTTPS and SVCB with the addresses that A and AAAA queries would get, SRV
//! with the names of those nodes. The next clusters of the client's list follow.

use std::net::IpAddr;

use super::asking::Asking;
use super::body::{Body, Fixed, Head, Page};
use super::dnskey::dnskey;
use super::outage::all_down;
use super::proven::proven;
use super::steered::trouble_of;
use super::worker::Steered;
use super::{alias, dynamic, gathered};
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::BindingId;
use crate::places::cluster::{Cluster, ClusterId, IpFamily, NodeAddress};
use crate::serving::plan::steered::BoundName;
use crate::serving::plan::{Bound, Placed, Route};
use crate::serving::snapshot::Snapshot;
use crate::steering::address_sets::AddressSet;
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::client::AddressSource;
use crate::steering::svcb_srv::BindingRecords;

/// SvcParamKeys (RFC 9460 §14.3.2).
const IPV4_HINT: u16 = 4;
const IPV6_HINT: u16 = 6;
/// The most nodes in an SRV answer; further ones are left out.
const NODES_MAX: usize = 64;
/// The most clusters in an answer: those chosen for A and for AAAA, and the next ones.
const CLUSTERS_MAX: usize = 10;

/// One family's side of the answer.
struct Side<'s> {
    route: &'s Route,
    placed: Placed<'s>,
    whose: AddressSource,
    choice: Option<ClusterChoice>,
}

impl<'s> Side<'s> {
    fn of(asking: &Asking<'s>, route: &'s Route, home: Option<ClusterId>) -> Side<'s> {
        let (client, placed) = asking.place(route);
        let pools = asking.snapshot.pools_for(route, &placed);
        let choice = asking.snapshot.choose_at(home, pools, route, &placed).ok();
        Side { route, placed, whose: client.source, choice }
    }

    /// The addresses of a cluster for this client: for the chosen one, those in the A or AAAA answer; for another, those that the client
    /// would get if it were chosen, or `None` where it is not open.
    fn addresses(&self, snapshot: &'s Snapshot, id: ClusterId, turn: u32) -> Option<AddressSet<'s>> {
        let choice = match self.choice {
            Some(choice) if choice.cluster == id => choice,
            _ if self.is_open(snapshot, id) => ClusterChoice { cluster: id, reason: ChoiceReason::Next },
            _ => return None,
        };
        Some(snapshot.addresses_for(self.route, &choice, &self.placed, self.whose, turn))
    }

    /// Whether a node may be in answers of this family: it is in rotation, or its cluster answers for lack of a healthy one.
    fn offers(&self, snapshot: &Snapshot, id: ClusterId, node: usize) -> bool {
        let live = &snapshot.pools_for(self.route, &self.placed)[usize::from(id.0)].pools
            [usize::from(self.route.kind)];
        let is_chosen = self.choice.is_some_and(|choice| choice.cluster == id);
        live.slots[node] > 0 || is_chosen && live.slots.iter().all(|slots| *slots == 0)
    }

    /// Whether a cluster is on the list, up, and open for the client's slot.
    fn is_open(&self, snapshot: &Snapshot, id: ClusterId) -> bool {
        let pools = snapshot.pools_for(self.route, &self.placed);
        self.placed.list.clusters.contains(&id) && snapshot.takes(pools, self.route, &self.placed, id)
    }
}

/// The clusters to name, best first.
struct Ranks {
    ids: [ClusterId; CLUSTERS_MAX],
    len: usize,
}

impl Ranks {
    fn push(&mut self, id: ClusterId) {
        if self.len < CLUSTERS_MAX && !self.ids[..self.len].contains(&id) {
            self.ids[self.len] = id;
            self.len += 1;
        }
    }
}

/// Writes the records of a binding behind the head of the answer.
#[cold]
pub(super) fn answer(
    asking: &Asking<'_>,
    buf: &mut [u8],
    id: BindingId,
    head: Head,
    turns: &mut [u32; 3],
) -> Body {
    let Asking { snapshot, query, room, .. } = *asking;
    let plan = &*snapshot.plan;
    let bound = match plan.bound(id) {
        Bound::Service(bound) => bound,
        Bound::Alias(service) => return alias::answer(asking, buf, service, head, turns),
        Bound::Gathered(gathered) => return gathered::answer(asking, buf, *gathered, head, turns),
        Bound::Challenge(challenge, zone) => {
            return Body { zone: *zone, ..proven(asking, buf, challenge, head) };
        }
        Bound::Keys(zone) => return dnskey(asking, buf, *zone, head),
        Bound::Dynamic(zone) => return dynamic::answer(asking, buf, *zone, head, turns),
    };
    let turn = turns[2];
    turns[2] = turn.wrapping_add(1);
    let sides = bound.routes.map(|route| Some(Side::of(asking, plan.route(route?), bound.home)));
    let each = || sides.iter().flatten();
    let scope = each().map(|side| side.placed.scope).max().unwrap_or(0);
    let Some(choice) = each().find_map(|side| side.choice) else {
        return Body { scope, zone: bound.zone, ..all_down(query) };
    };
    let mut ranks = Ranks { ids: [choice.cluster; CLUSTERS_MAX], len: 1 };
    // SRV names the cluster chosen for AAAA too, where it differs from that for A.
    let by_name = matches!(bound.binding.records, BindingRecords::Srv { .. });
    each().filter_map(|side| side.choice).filter(|_| by_name).for_each(|choice| ranks.push(choice.cluster));
    let chosen = ranks.len;
    if let Some(side) = each().find(|side| side.choice.is_some()) {
        for &next in snapshot.list(side.route, &side.placed).0 {
            if ranks.len < chosen + usize::from(bound.binding.extra_clusters) && side.is_open(snapshot, next)
            {
                ranks.push(next);
            }
        }
    }
    let ttl_s = each().filter_map(|side| {
        let set = side.addresses(snapshot, side.choice?.cluster, turn)?;
        Some(set.effective_ttl_secs(side.route.ttl_s, asking.now.instant))
    });
    let fixed =
        Fixed { owner: head.owner, rtype: query.qtype, ttl_s: ttl_s.min().unwrap_or(1), rdata_len: 0 };
    let mut page = Page { buf, at: head.at, limit: room.records };
    let laid = match &bound.binding.records {
        BindingRecords::Svcb { target, params } => {
            put_services(&mut page, fixed, bound, &sides, &ranks, snapshot, turn, target, params)
        }
        BindingRecords::Srv { port } => {
            put_nodes(&mut page, fixed, bound, &sides, &ranks, snapshot, turn, *port)
        }
    };
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (end, header) = match laid {
        Some((answers, additionals)) => (page.at, header.with_counts(head.answers + answers, 0, additionals)),
        None => (query.question_end, header.with_truncated()),
    };
    let steered = each().next().map(|side| Steered::of(plan, side.route, &side.placed, choice));
    let error = trouble_of(choice.reason);
    Body { end, header, extended: 0, scope, steered, zone: bound.zone, error }
}

impl Page<'_> {
    /// Writes a record: its fixed part, then RDATA by `put`.
    fn record(&mut self, fixed: Fixed, put: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        self.put(&fixed.octets())?;
        let start = self.at;
        put(self)?;
        let len = (self.at - start) as u16;
        self.buf[start - 2..start].copy_from_slice(&len.to_be_bytes());
        Some(())
    }

    /// Writes the name of a cluster, `<cluster>.<zone>`.
    fn cluster(&mut self, cluster: &Cluster, origin: &[u8]) -> Option<()> {
        self.label(&cluster.key)?;
        self.put(origin)
    }

    fn label(&mut self, label: &str) -> Option<()> {
        self.put(&[label.len() as u8])?;
        self.put(label.as_bytes())
    }
}

/// HTTPS and SVCB: a record for each cluster, with the addresses of its nodes as hints.
#[expect(clippy::too_many_arguments, reason = "what an answer is made of")]
fn put_services(
    page: &mut Page<'_>,
    fixed: Fixed,
    bound: &BoundName,
    sides: &[Option<Side<'_>>; 2],
    ranks: &Ranks,
    snapshot: &Snapshot,
    turn: u32,
    target: &[u8],
    params: &[u8],
) -> Option<(u16, u16)> {
    for (rank, &id) in ranks.ids[..ranks.len].iter().enumerate() {
        let cluster = snapshot.plan.inventory.cluster(id);
        page.record(fixed, |page| {
            page.put(&(rank as u16 + 1).to_be_bytes())?;
            if rank == 0 { page.put(target) } else { page.cluster(cluster, &bound.origin) }?;
            page.put(params)?;
            for (side, key) in sides.iter().zip([IPV4_HINT, IPV6_HINT]) {
                // The first record's hints equal the A and AAAA answers, even if those come from two clusters.
                let set = side.as_ref().and_then(|side| {
                    let id = if rank == 0 { side.choice?.cluster } else { id };
                    side.addresses(snapshot, id, turn)
                });
                if let Some(set) = set.filter(|set| set.len() > 0) {
                    page.put(&key.to_be_bytes())?;
                    page.put(&(set.len() as u16).to_be_bytes())?;
                    page.put(set.as_bytes())?;
                }
            }
            Some(())
        })?;
    }
    Some((ranks.len as u16, 0))
}

/// SRV: a record for each node, and its addresses behind them where there is room.
#[expect(clippy::too_many_arguments, reason = "what an answer is made of")]
fn put_nodes(
    page: &mut Page<'_>,
    fixed: Fixed,
    bound: &BoundName,
    sides: &[Option<Side<'_>>; 2],
    ranks: &Ranks,
    snapshot: &Snapshot,
    turn: u32,
    port: Option<u16>,
) -> Option<(u16, u16)> {
    let plan = &*snapshot.plan;
    let mut named = [(0, ClusterId(0), 0); NODES_MAX];
    let mut answers = 0;
    for (rank, &id) in ranks.ids[..ranks.len].iter().enumerate() {
        let cluster = plan.inventory.cluster(id);
        let check = sides.iter().flatten().find_map(|side| plan.kind(side.route).check_in(cluster));
        let port = port.or_else(|| check.map(|check| plan.checks[usize::from(check.0)].port))?;
        for (at, node) in cluster.nodes.iter().enumerate() {
            let is_answered = sides.iter().flatten().any(|side| {
                let of_family =
                    |address: &&NodeAddress| IpFamily::from_address(address.ip) == side.route.family;
                let mut own = node.addresses.iter().filter(of_family);
                let set = side.addresses(snapshot, id, turn);
                set.is_some_and(|set| own.any(|address| set.contains(address.ip)))
            });
            if !is_answered || answers == NODES_MAX {
                continue;
            }
            page.record(fixed, |page| {
                page.put(&(rank as u16 + 1).to_be_bytes())?;
                page.put(&(node.weight as u16).to_be_bytes())?;
                page.put(&port.to_be_bytes())?;
                named[answers] = (page.at, id, at);
                page.label(&node.key)?;
                page.cluster(cluster, &bound.origin)
            })?;
            answers += 1;
        }
    }
    let (end, mut additionals) = (page.at, 0);
    for &(target, id, node) in &named[..answers] {
        // Like the hints of HTTPS records, these leave out a family in which the node is down.
        let is_offered = |address: &&NodeAddress| {
            sides[IpFamily::from_address(address.ip) as usize]
                .as_ref()
                .is_none_or(|side| side.offers(snapshot, id, node))
        };
        for address in plan.inventory.cluster(id).nodes[node].addresses.iter().filter(is_offered) {
            let owner = (0xc000 | target as u16).to_be_bytes();
            let fixed = match IpFamily::from_address(address.ip) {
                IpFamily::V4 => Fixed { owner, rtype: rtype::A, ..fixed },
                IpFamily::V6 => Fixed { owner, rtype: rtype::AAAA, ..fixed },
            };
            let laid = page.record(fixed, |page| match address.ip {
                IpAddr::V4(v4) => page.put(&v4.octets()),
                IpAddr::V6(v6) => page.put(&v6.octets()),
            });
            if laid.is_none() || target > 0x3fff {
                page.at = end; // all addresses or none: clients can ask for them
                return Some((answers as u16, 0));
            }
            additionals += 1;
        }
    }
    Some((answers as u16, additionals))
}

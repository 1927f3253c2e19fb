//! Content Steering: which clusters a player of a service should use, best first, while it plays.
//!
//! The order is that of DNS: first the cluster that answers the client, then the others of its ranked list that have nodes up. Players know
//! clusters as *pathways*, by their keys, and reach them by the names that `expose` gives them.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::rtype;
use crate::places::cluster::{ClusterId, OverrideKind};
use crate::serving::answer::worker::Now;
use crate::serving::plan::{Plan, Route};
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::choose::{ChoiceReason, ClusterChoice, PoolStatus};
use crate::steering::slots::SLOTS;

/// The most pathways of a player: it goes on to the next one when one fails, and asks again within a TTL.
const PATHWAYS_MAX: usize = 8;

/// The clusters for one player. Without any, the player stays with the pathway of its playlist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pathways {
    /// The clusters, best first, each with the host name that its viewers use.
    pub clusters: Vec<(ClusterId, Name)>,
    /// The other clusters of the client's list, to which nobody is sent now.
    pub out: Vec<(ClusterId, Name)>,
    /// For how long the order holds, in seconds: as long as the client's answer in DNS.
    pub ttl_s: u32,
    /// Whether all clusters are down, so that the service answers with dead nodes, or not at all.
    pub is_last_resort: bool,
}

/// A player that asks where to go.
#[derive(Clone, Copy, Debug)]
pub struct Player {
    /// The player's address.
    pub address: IpAddr,
    /// The network that counts as the query's client subnet; `None`: the player's address counts, like a resolver's.
    pub network: Option<ClientSubnet>,
    /// The cluster that the player uses now, and when it last asked, in seconds since 1970; `None`: it begins, or uses
    /// none of the clusters.
    pub at: Option<(ClusterId, u64)>,
}

/// Why a player gets no pathways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsteered {
    /// No service has this name.
    Unknown,
    /// The service's clusters have no names by which players could reach them (`expose`).
    Unnamed,
}

/// The clusters for a player of `service`. Players leave a drained cluster over the time `drain`, a part of them at a time, and go back to a better
/// one at the same pace; all others go where DNS sends them.
///
/// # Errors
/// See [`Unsteered`].
pub fn pathways(
    snapshot: &Snapshot,
    service: &Name,
    player: Player,
    drain: Duration,
    now: Now,
) -> Result<Pathways, Unsteered> {
    let plan = &*snapshot.plan;
    let name = QueryName::from_wire(service.as_wire());
    let types = if player.address.is_ipv4() { [rtype::A, rtype::AAAA] } else { [rtype::AAAA, rtype::A] };
    let routes = types.map(|rtype| plan.route_of(plan.zones.lookup(&name, &mut QueryName::default(), rtype)));
    let mut found =
        routes.into_iter().flatten().map(|route| along(snapshot, plan.route(route), player, drain, now));
    let first = found.next().unwrap_or(Err(Unsteered::Unknown));
    // Where no cluster is up for one family, players may still reach them by the other.
    match (&first, found.next()) {
        (Ok(own), Some(Ok(other))) if own.is_last_resort && !other.is_last_resort => Ok(other),
        _ => first,
    }
}

/// The clusters in the order of one family's answers.
fn along(
    snapshot: &Snapshot,
    route: &Route,
    player: Player,
    drain: Duration,
    now: Now,
) -> Result<Pathways, Unsteered> {
    let plan = &*snapshot.plan;
    let client = plan.client(route, player.network.as_ref(), player.address);
    let placed = plan.place(route, &client);
    let pools = snapshot.pools_for(route, &placed);
    let chosen = snapshot.choose_among(pools, route, &placed).ok();
    let (list, first) = snapshot.list(route, &placed);
    // Load or quality decides for this client now.
    let is_bent = first > 0 || !std::ptr::eq(list, &*placed.list.clusters);
    let turn = Turn { slot: placed.slot & (SLOTS - 1), drain };
    let stays = player.at.filter(|&(at, since)| {
        let pools = &pools[usize::from(at.0)];
        let pool = pools.pools[usize::from(route.kind)].pool;
        let is_kept = match pool.status {
            PoolStatus::Drained => !turn.is_over(pools, now.instant),
            // DNS sends this client to a better cluster, which was out: it would get everybody back at once, with empty caches.
            PoolStatus::Up => pool.accepts_slot(placed.slot) && !is_bent && !turn.comes(since, now.unix_s),
            _ => false,
        };
        list.contains(&at) && is_kept
    });
    let stays = stays.map(|(at, _)| at);
    // The order holds as long as the answers for the cluster that the player uses, and for the one that DNS answers.
    let used = stays.map(|cluster| ClusterChoice { cluster, reason: ChoiceReason::Next });
    let ttl_s = chosen.into_iter().chain(used).fold(route.ttl_s, |least, choice| {
        let addresses = snapshot.addresses_for(route, &choice, &placed, client.source, 0);
        least.min(addresses.effective_ttl_secs(route.ttl_s, now.instant))
    });
    let mut order: Vec<ClusterId> = stays.into_iter().chain(chosen.map(|choice| choice.cluster)).collect();
    let standing = |id: ClusterId| pools[usize::from(id.0)].pools[usize::from(route.kind)].pool;
    let mut others: Vec<ClusterId> =
        list.iter().copied().filter(|&id| standing(id).status == PoolStatus::Up).collect();
    // Open ones first; the sort keeps the order of the list otherwise.
    others.sort_by_key(|&id| !standing(id).accepts_slot(placed.slot));
    order.extend(others);
    let is_in = order.len();
    order.extend(list);
    let (mut clusters, mut out): (Vec<(ClusterId, Name)>, _) = (Vec::new(), Vec::new());
    for (at, id) in order.into_iter().enumerate() {
        if clusters.len() + out.len() < PATHWAYS_MAX
            && clusters.iter().chain(&out).all(|(known, _)| *known != id)
            && let Some(host) = host(plan, route, id)
        {
            if at < is_in { &mut clusters } else { &mut out }.push((id, host));
        }
    }
    if clusters.is_empty() && out.is_empty() {
        return Err(Unsteered::Unnamed);
    }
    let is_last_resort =
        clusters.is_empty() || chosen.is_some_and(|choice| choice.reason == ChoiceReason::ServeAll);
    Ok(Pathways { clusters, out, ttl_s, is_last_resort })
}

/// The name by which viewers reach a cluster, as `expose` makes it: `<cluster>.<zone>`. For a CDN, that name is a
/// CNAME: a CDN knows its customers by their own names, and not by the one that it gave them. `None` where the zone
/// lacks the name; the answer of a wildcard does not count.
fn host(plan: &Plan, route: &Route, id: ClusterId) -> Option<Name> {
    let name =
        plan.served[route.zone as usize].origin.prepend_label(plan.inventory.cluster(id).key.as_bytes())?;
    let lowered = QueryName::from_wire(name.as_wire());
    if !plan.zones.has_exact_name(&lowered) {
        return None;
    }
    let exists = |rtype| match plan.zones.lookup(&lowered, &mut QueryName::default(), rtype) {
        LookupResult::Template(template) => plan.zones.template(template).header().answer_count() > 0,
        LookupResult::Dname(_) | LookupResult::OutOfZone => false,
        LookupResult::Steered(_) | LookupResult::Binding(_) | LookupResult::Alias(_) => true,
    };
    [rtype::A, rtype::AAAA].into_iter().any(exists).then_some(name)
}

/// When the players of a slot change over, while all players do so over the time `drain`.
struct Turn {
    slot: u8,
    drain: Duration,
}

impl Turn {
    /// How many seconds after the first slot's players those of this slot change over.
    fn after_s(&self) -> f64 {
        self.drain.as_secs_f64() * f64::from(self.slot) / f64::from(SLOTS)
    }

    /// Whether the slot's players have left a drained cluster.
    fn is_over(&self, pools: &ClusterPools, now: Instant) -> bool {
        let drained = pools.overrides.iter().flatten().filter(|own| own.kind == OverrideKind::Drain);
        // Of an override in the files nobody knows when it began.
        let since = drained.filter_map(|own| own.runtime.as_ref()).map(|live| live.start_time()).max();
        since.is_none_or(|since| now.saturating_duration_since(since).as_secs_f64() > self.after_s())
    }

    /// Whether the slot's turn comes between two moments: once in each `drain`, since nobody keeps when a cluster came
    /// back.
    fn comes(&self, from_s: u64, to_s: u64) -> bool {
        let round = |at_s: u64| ((at_s as f64 - self.after_s()) / self.drain.as_secs_f64()).floor();
        self.drain.is_zero() || round(from_s) < round(to_s)
    }
}

//! One service in one Snapshot: a route, and the members of its clusters' pools that the service uses.
//!
//! Answers, explanations, alerts, the history and predictions all go through [`ServiceView`], so they treat a service from the files and a
//! dynamic name alike.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::{ClusterPools, Snapshot};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::dynamic::holding::Holding;
use crate::serving::dynamic::nodes::NodeSet;
use crate::serving::plan::{Placed, Route};
use crate::steering::address_sets::AddressSet;
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason, PoolAvailability, PoolStatus};
use crate::steering::client::AddressSource;
use crate::steering::node_assignment::member_indices;
use crate::steering::pool::PoolHealth;

/// The most addresses in an answer: the greatest `answers`.
const ANSWERS_MAX: usize = 64;

/// Room for the addresses of an answer that the Snapshot has not laid out in advance. Begins as `None`.
pub type AddressBuffer = Option<[u8; 16 * ANSWERS_MAX]>;

/// A service in one address family.
#[derive(Clone, Copy, Debug)]
pub struct ServiceView<'s> {
    /// The Snapshot.
    pub snapshot: &'s Snapshot,
    /// The route.
    pub route: &'s Route,
    /// The nodes of a dynamic name; `None`: all nodes of the route's clusters.
    pub nodes: Option<&'s NodeSet>,
}

/// The state of a cluster for a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterState {
    /// The slots that the cluster accepts, and how usable it is.
    pub pool: PoolAvailability,
    /// See [`LivePool::held_back`](super::LivePool::held_back).
    pub held_back: Option<Instant>,
    /// See [`LivePool::is_mostly_failing`](super::LivePool::is_mostly_failing).
    pub is_mostly_failing: bool,
    /// See [`LivePool::is_forced_up`](super::LivePool::is_forced_up).
    pub is_forced_up: bool,
}

impl Snapshot {
    /// The service of a route, with all nodes of its clusters.
    #[inline(always)]
    pub fn service<'s>(&'s self, route: &'s Route) -> ServiceView<'s> {
        ServiceView { snapshot: self, route, nodes: None }
    }

    /// The service that answers a query type at a name of a dynamic zone; `None`: that answer is not steered.
    pub fn dynamic_service<'s>(
        &'s self,
        zone: u32,
        holding: &'s Holding,
        qtype: u16,
    ) -> Option<ServiceView<'s>> {
        let nodes = holding.nodes.as_deref()?;
        let family = match qtype {
            // RFC 4035 §2.5: RRSIG and NSEC coexist with a CNAME.
            rtype::RRSIG | rtype::NSEC => return None,
            _ if holding.is_steered(rtype::CNAME) => IpFamily::V4,
            rtype::A if holding.is_steered(qtype) => IpFamily::V4,
            rtype::AAAA if holding.is_steered(qtype) => IpFamily::V6,
            _ => return None,
        };
        let route = self.plan.dynamic_route(zone, nodes.service, family)?;
        Some(ServiceView { snapshot: self, route, nodes: Some(nodes) })
    }

    /// The service that answers a name in a family. In a dynamic zone, a name pattern stands for all names that it matches, unless a
    /// cluster wrote that very name.
    ///
    /// # Errors
    /// A sentence that explains why the name is not steered.
    pub fn find_service(&self, name: &Name, family: IpFamily) -> Result<ServiceView<'_>, String> {
        let route = self.plan.steered(name, family);
        let zone = self.plan.dynamic_zone_at(name).and_then(|zone| Some((zone, self.written(zone)?)));
        let Some((number, zone)) = zone else { return Ok(self.service(route?)) };
        let qtype = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let holding = zone.find(name.as_wire()).holding;
        if let Some(view) = holding.and_then(|holding| self.dynamic_service(number, holding, qtype)) {
            return Ok(view);
        }
        let (route, word) = (route?, family.rtype());
        Err(match holding {
            _ if name.is_wildcard() && *name == self.plan.services[route.service.0 as usize].owner => {
                return Ok(self.service(route));
            }
            Some(holding) if holding.plain(rtype::CNAME).is_some() => {
                format!("`{name}` is not steered: it has a CNAME, which all clients get")
            }
            Some(holding) if holding.plain(qtype).is_some() => {
                format!("`{name}` is not steered: an ordinary key wrote its {word}")
            }
            Some(_) => format!("no cluster wrote an {word} at `{name}`"),
            None => format!("`{name}` does not exist: `steerdns records` lists what was written"),
        })
    }
}

impl<'s> ServiceView<'s> {
    /// The type of the records that the service chooses.
    pub fn rtype(&self) -> &'static str {
        if self.nodes.is_some_and(NodeSet::is_alias) { "CNAME" } else { self.route.rtype() }
    }

    /// Whether a cluster of the service's ranked lists has nodes for it. A cluster whose nodes arrive at run time is on these lists even
    /// while it has none.
    pub fn has_nodes(&self, id: ClusterId) -> bool {
        let (cluster, family) = (self.snapshot.plan.inventory.cluster(id), self.route.family);
        match self.nodes {
            Some(nodes) => nodes.in_pool(cluster, family).next().is_some(),
            None => cluster.writer.is_none() || cluster.has_family(family),
        }
    }

    /// The members of a cluster's pool that the service uses: bit n is member n.
    pub fn members(&self, id: ClusterId) -> u128 {
        let cluster = self.snapshot.plan.inventory.cluster(id);
        self.nodes.map_or(u128::MAX, |nodes| nodes.members(cluster, self.route.family))
    }

    /// The state of a cluster among a client's pools: see [`Snapshot::pools_for`].
    pub fn state(&self, pools: &[Arc<ClusterPools>], id: ClusterId) -> ClusterState {
        let live = &pools[usize::from(id.0)].pools[usize::from(self.route.kind)];
        let (pool, held_back, is_mostly_failing, is_forced_up) = match (self.nodes, &live.health) {
            (None, _) => (live.pool, live.held_back, live.is_mostly_failing, live.is_forced_up),
            (Some(_), None) => {
                (PoolAvailability { open_slots: 0, status: PoolStatus::Withdrawn }, None, false, false)
            }
            (Some(_), Some(health)) => {
                let state = health.state_for_members(self.members(id));
                (state.availability, state.awaiting_failback, state.is_mostly_failing, state.is_forced_up)
            }
        };
        ClusterState { pool, held_back, is_mostly_failing, is_forced_up }
    }

    /// Chooses the cluster that answers a client.
    ///
    /// # Errors
    /// The client gets no address.
    pub fn choose(&self, placed: &Placed<'_>) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_among(self.snapshot.pools_for(self.route, placed), placed)
    }

    /// [`ServiceView::choose`] where the client's pools are known.
    ///
    /// # Errors
    /// The client gets no address.
    #[inline(always)]
    pub fn choose_among(
        self,
        pools: &[Arc<ClusterPools>],
        placed: &Placed<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let ServiceView { snapshot, route, nodes } = self;
        if nodes.is_none() {
            return snapshot.choose_among(pools, route, placed);
        }
        snapshot.choose_from(route, nodes, placed, |route, id| {
            ServiceView { snapshot, route, nodes }.state(pools, id).pool
        })
    }

    /// The addresses to answer for a choice: see [`Snapshot::addresses_among`].
    #[inline(always)]
    pub fn addresses<'b>(
        self,
        pools: &'b [Arc<ClusterPools>],
        choice: &ClusterChoice,
        client: (u8, AddressSource, u32),
        buffer: &'b mut AddressBuffer,
    ) -> AddressSet<'b>
    where
        's: 'b,
    {
        match self.nodes {
            None => self.snapshot.addresses_among(pools, self.route, choice, client),
            Some(_) => self.lay_out(pools, choice, client, buffer.insert([0; _])),
        }
    }

    /// The name to which the service's CNAME leads for a choice; `None`: the service answers with addresses.
    pub fn target(&self, pools: &[Arc<ClusterPools>], choice: &ClusterChoice, slot: u8) -> Option<&'s Name> {
        let plan = &*self.snapshot.plan;
        if self.nodes.is_none() {
            return plan.alias_of(self.route.service)?.target(choice.cluster);
        }
        let member = member_indices(self.answering(pools, choice, slot)?.0).next()?;
        let mut all = plan.inventory.cluster(choice.cluster).members(self.route.family);
        all.nth(member.into())?.1.target.as_ref()
    }

    /// Writes the addresses for a choice into `octets`.
    fn lay_out<'b>(
        &self,
        pools: &[Arc<ClusterPools>],
        choice: &ClusterChoice,
        (slot, whose, turn): (u8, AddressSource, u32),
        octets: &'b mut [u8; 16 * ANSWERS_MAX],
    ) -> AddressSet<'b> {
        let slot = super::rotated(self.route, slot, whose, turn);
        let Some((set, health)) = self.answering(pools, choice, slot) else {
            return AddressSet::new(&[], None);
        };
        let deal = &self.snapshot.plan.deals[usize::from(choice.cluster.0)][self.route.family as usize];
        let mut len = 0;
        let mut add = |address: &[u8]| {
            octets[len..len + address.len()].copy_from_slice(address);
            len += address.len();
        };
        // The address of a node that is reached by name is only a placeholder.
        let count = if self.nodes.is_some_and(NodeSet::is_alias) { 0 } else { ANSWERS_MAX };
        for address in
            member_indices(set).take(count).filter_map(|member| deal.addresses.get(usize::from(member)))
        {
            match address {
                IpAddr::V4(v4) => add(&v4.octets()),
                IpAddr::V6(v6) => add(&v6.octets()),
            }
        }
        AddressSet::new(
            &octets[..len],
            health.earliest_verdict_due(set).filter(|_| choice.reason != ChoiceReason::ServeAll),
        )
    }

    /// The members that answer a slot of a dynamic name, and the health of their pool.
    fn answering<'p>(
        &self,
        pools: &'p [Arc<ClusterPools>],
        choice: &ClusterChoice,
        slot: u8,
    ) -> Option<(u128, &'p PoolHealth)> {
        let (plan, at) = (&self.snapshot.plan, usize::from(choice.cluster.0));
        let health = pools[at].pools[usize::from(self.route.kind)].health.as_deref()?;
        let selected = self.members(choice.cluster);
        let usable = match choice.reason {
            ChoiceReason::ServeAll => health.overrides.eligible_members() & selected,
            _ => health.eligible_members(&health.state_for_members(selected), slot & 63),
        };
        let dealt = &plan.deals[at][self.route.family as usize].dealt;
        Some((dealt.select_members(slot, plan.kind(self.route).answers, usable), health))
    }
}

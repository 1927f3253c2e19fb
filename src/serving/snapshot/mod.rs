//! The Snapshot: a Plan with the health of one instant.

pub mod names;
mod outage;
pub mod view;

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;

use self::outage::Outage;
use crate::dns::dnssec::signer::SigningState;
use crate::dns::zone::acme_challenge::ChallengeStore;
use crate::dns::zone::version::ZoneVersion;
use crate::health::certificate::CertificateExpiry;
use crate::health::failback::FailbackRecords;
use crate::health::isolation_detector::ConnectivityLoss;
use crate::health::overrides::{EffectiveOverride, RuntimeOverride};
use crate::health::probe_details::SelfReport;
use crate::health::quorum::{Quorum, TargetVote};
use crate::health::target::ProbeTarget;
use crate::health::verdict::{DatedVerdict, Verdict};
use crate::places::cluster::{Cluster, ClusterId, FAMILY_ADDRESSES_MAX, IpFamily, Node};
use crate::serving::dynamic::DynamicZones;
use crate::serving::dynamic::nodes::NodeSet;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::plan::parts::Commit;
use crate::serving::plan::{Placed, Plan, Role, Route};
use crate::steering::address_sets::{AddressSet, SlotAddressSets};
use crate::steering::choose::{
    self, ChoiceReason, ClusterChoice, NoClusterReason, PoolAvailability, PoolStatus,
};
use crate::steering::client::AddressSource;
use crate::steering::client_classes::RankedList;
use crate::steering::pool::PoolHealth;
use crate::steering::rerank::RankAdjustments;
use crate::steering::slots::SLOTS;

/// The pools of one cluster at one instant, by kind.
#[derive(Clone, Debug, Default)]
pub struct ClusterPools {
    /// The pools, indexed like [`Plan::kinds`].
    pub pools: Vec<LivePool>,
    /// The state of each of the cluster's targets.
    pub targets: Vec<TargetState>,
    /// For each node, the override in force; `None` where its verdict counts.
    pub overrides: Vec<Option<EffectiveOverride>>,
}

/// One pool at one instant.
#[derive(Clone, Debug)]
pub struct LivePool {
    /// The slots that the pool accepts, and how usable it is.
    pub pool: PoolAvailability,
    /// The addresses that each slot answers: those that are up; if none is, those never observed; else drained ones.
    pub sets: SlotAddressSets,
    /// What slots answer when all nodes are down, where overrides make it differ from [`Plan::serve_all`].
    pub resort: Option<Arc<SlotAddressSets>>,
    /// For each node, in how many of the 64 slots it may answer: fewer during a slow start; 0 while it is down,
    /// draining or excluded, or while other clusters take over the pool's clients.
    pub slots: Box<[u8]>,
    /// When the pool failed, if it is up again and its clients wait for an operator to let them back. Then it answers
    /// only if no other cluster is up.
    pub held_back: Option<Instant>,
    /// Whether all nodes that could answer fail most of their probes: then the pool answers only if no other cluster
    /// can take its clients.
    pub is_mostly_failing: bool,
    /// Whether the pool is up only because of an override `up`: none of its addresses in rotation passes its check.
    pub is_forced_up: bool,
    /// The health of each member, where the cluster's nodes are written addresses: each name uses only some of them.
    pub health: Option<Arc<PoolHealth>>,
}

impl ClusterPools {
    /// The members of a family that have a target which `is_meant` accepts: bit n is member n.
    pub fn members_where(&self, family: IpFamily, is_meant: impl Fn(&TargetState) -> bool) -> u128 {
        let meant = self.targets.iter().filter(|state| state.target.family() == family && is_meant(state));
        meant.fold(0, |all, state| all | 1u128.checked_shl(state.target.member.into()).unwrap_or(0))
    }

    /// When the first of the cluster's [held back](LivePool::held_back) pools failed; `None`: no pool is held back.
    pub fn held_back(&self) -> Option<Instant> {
        self.pools.iter().filter_map(|pool| pool.held_back).min()
    }
}

impl LivePool {
    /// For each node of a cluster, the greatest value of `of_member` among its addresses of a family.
    pub fn slots_of(cluster: &Cluster, family: IpFamily, of_member: impl Fn(usize) -> u8) -> Box<[u8]> {
        let mut members = 0..FAMILY_ADDRESSES_MAX;
        let of_node = |node: &Node| {
            let own = node.addresses.iter().filter(|address| IpFamily::from_address(address.ip) == family);
            own.zip(members.by_ref()).map(|(_, member)| of_member(member)).max().unwrap_or(0)
        };
        cluster.nodes.iter().map(of_node).collect()
    }
}

/// The state of one target, in terms that stay valid after this Snapshot.
#[derive(Clone, Debug)]
pub struct TargetState {
    /// The target.
    pub target: ProbeTarget,
    /// This nameserver's own verdict on the target, with its age and cause.
    pub own: DatedVerdict,
    /// The verdict that answers use. It differs from `own` where a fleet decides, while verdicts are frozen, until
    /// probes confirm a verdict after a restart or a changed check, and where the cluster needs the target
    /// (`is_needed`).
    pub standing: Verdict,
    /// Whether answers have the target in spite of hold-down or partial failure, since too few other nodes of its
    /// cluster are up.
    pub is_needed: bool,
    /// This nameserver's vote in a fleet.
    pub vote: TargetVote,
    /// Whether other nameservers of the fleet probe the target instead of this one.
    pub is_left: bool,
    /// How many times in a row the target went down soon after it had recovered.
    pub relapses: u32,
    /// When the target's hold-down for such relapses ends; `None`: it is not held down.
    pub held_until: Option<Instant>,
    /// The target's last certificate; `None` where it has shown none.
    pub certificate: Option<CertificateExpiry>,
    /// What the node last reported about itself.
    pub says: SelfReport,
}

impl TargetState {
    /// Whether the target counts as up, regardless of overrides.
    pub fn is_up(&self) -> bool {
        matches!(self.standing, Verdict::Up | Verdict::Suspect { .. })
    }
}

/// What queries are answered from: a Plan with the health of one instant. Immutable.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The compiled files.
    pub plan: Arc<Plan>,
    /// The commit of the files, as known now; `None` if unknown.
    pub commit: Option<Commit>,
    /// The pools of each cluster.
    pub pools: Vec<Arc<ClusterPools>>,
    /// For each vantage region whose clients get other nodes, the pools of all clusters for these clients; an empty
    /// list for any other region. Empty: no region differs.
    pub regional: Vec<Vec<Arc<ClusterPools>>>,
    /// The votes of the other nameservers in a fleet.
    pub council: Arc<Quorum>,
    /// What this nameserver remembers of clusters with manual failback, for the others of its fleet.
    pub failbacks: Arc<FailbackRecords>,
    /// Whether the first probes are still under way. Steered answers wait for them.
    pub warming: bool,
    /// For each group of the Plan, whether all of its clusters are down.
    pub all_down: Vec<bool>,
    /// For each group, whether all of its clusters were down until a moment ago: those that have recovered wait for the
    /// others. Empty: no group waits.
    pub returning: Vec<bool>,
    /// The content that each zone's secondaries get; `None` where nobody may transfer the zone, or its keys cannot be
    /// used.
    pub editions: Vec<Option<Arc<ZoneVersion>>>,
    /// Current changes to ranked lists.
    pub bends: Arc<RankAdjustments>,
    /// The texts of challenge names.
    pub proofs: Arc<ChallengeStore>,
    /// The records of dynamic zones. Empty where the files alone are judged.
    pub dynamic: Arc<DynamicZones>,
    /// Since when the server distrusts its own network; verdicts are frozen meanwhile.
    pub doubting: Option<Instant>,
    /// Why probes cannot leave this server, if it distrusts its network for that reason.
    pub no_way: Option<Arc<ConnectivityLoss>>,
    /// For each address family, whether this server may have lost its own connectivity to the nodes, so that its health checks
    /// prove nothing about them.
    pub isolated: [bool; 2],
    /// Overrides in force, the newest last.
    pub overrides: Vec<Arc<RuntimeOverride>>,
    /// Overrides that begin later, the next one first.
    pub scheduled: Vec<Arc<RuntimeOverride>>,
    /// Overrides that expired recently.
    pub expired: Vec<Arc<RuntimeOverride>>,
    /// What signs answers.
    pub signing: Arc<SigningState>,
}

impl Snapshot {
    /// A Snapshot in which every node is up, except where overrides exclude it.
    pub fn all_up(plan: Arc<Plan>) -> Snapshot {
        let clusters = plan.inventory.clusters.iter().zip(&plan.deals).zip(&plan.serve_all);
        let pools = clusters.map(|((cluster, deals), of_kinds)| {
            let pools = plan.kinds.iter().zip(of_kinds).map(|(kind, sets)| {
                let deal = &deals[kind.family as usize];
                let all = deal.overrides.eligible_members();
                let whole = |member: usize| if all >> member & 1 == 1 { SLOTS } else { 0 };
                let slots = LivePool::slots_of(cluster, kind.family, whole);
                let (standing, sets) = match (all, deal.overrides.drained) {
                    (0, 0) => (PoolStatus::Withdrawn, sets.clone()),
                    (0, drained) => {
                        let table = deal.dealt.build_slot_table(kind.answers, |_| drained);
                        (PoolStatus::Drained, SlotAddressSets::new(&table, &deal.addresses, |_| None))
                    }
                    _ => (PoolStatus::Up, sets.clone()),
                };
                LivePool {
                    pool: PoolAvailability { open_slots: u64::MAX, status: standing },
                    sets,
                    resort: None,
                    slots,
                    held_back: None,
                    is_mostly_failing: false,
                    is_forced_up: false,
                    health: cluster
                        .writer
                        .as_ref()
                        .map(|_| Arc::new(PoolHealth::all_up(deal.addresses.len(), deal.overrides))),
                }
            });
            Arc::new(ClusterPools { pools: pools.collect(), targets: Vec::new(), overrides: Vec::new() })
        });
        let (pools, all_down) = (pools.collect(), vec![false; plan.groups.len()]);
        let (editions, signing) = (plan.editions.clone(), Arc::clone(&plan.signing));
        Snapshot { plan, pools, all_down, editions, signing, ..Snapshot::default() }
    }

    /// The written records of a zone, given as an index into the Plan's; `None`: the zone is not dynamic.
    #[inline]
    pub fn written(&self, zone: u32) -> Option<&DynamicZone> {
        let served = self.plan.served.get(zone as usize).filter(|served| served.dynamic.is_some())?;
        self.dynamic.zone(&served.origin)
    }

    /// The content that a zone's secondaries get.
    pub fn edition(&self, zone: u32) -> Option<&Arc<ZoneVersion>> {
        self.editions.get(zone as usize)?.as_ref()
    }

    /// The serial of a zone: its edition's, else its file's, which rises with each change of a dynamic zone.
    pub fn serial(&self, zone: u32) -> u32 {
        let changes = || self.written(zone).map_or(0, |written| written.head() as u32);
        let served = &self.plan.served[zone as usize];
        let of_file = || served.initial_serial.unwrap_or_else(|| served.serial.wrapping_add(changes()));
        self.edition(zone).map_or_else(of_file, |edition| edition.serial())
    }

    /// Chooses the cluster that answers a client.
    ///
    /// # Errors
    /// The client gets no address.
    #[inline]
    pub fn choose(&self, route: &Route, placed: &Placed<'_>) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_among(self.pools_for(route, placed), route, placed)
    }

    /// [`Snapshot::choose`] where the client's pools are known: see [`Snapshot::pools_for`].
    ///
    /// # Errors
    /// The client gets no address.
    #[inline]
    pub fn choose_among(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &Route,
        placed: &Placed<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_from(route, None, placed, move |route, id| pool_in(pools, route, id))
    }

    /// Chooses a cluster, given the pool of each cluster on this route and on that of the other family. `nodes` are those of a dynamic name.
    #[inline(always)]
    fn choose_from(
        &self,
        route: &Route,
        nodes: Option<&NodeSet>,
        placed: &Placed<'_>,
        pool: impl Fn(&Route, ClusterId) -> PoolAvailability + Copy,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let (list, first) = self.list(route, placed);
        match choose::choose_cluster(list, first, placed.slot, |id| pool(route, id)) {
            Some(choice) if self.returning.is_empty() => Ok(choice),
            choice => self.choose_around_outage(pool, route, nodes, placed.list, list, choice),
        }
    }

    /// Slow path of [`Snapshot::choose_among`]: no cluster of the client is usable, or some service has just recovered.
    #[cold]
    fn choose_around_outage(
        &self,
        pool: impl Fn(&Route, ClusterId) -> PoolAvailability,
        route: &Route,
        nodes: Option<&NodeSet>,
        ranked: &RankedList,
        list: &[ClusterId],
        usual: Option<ClusterChoice>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let outage = Outage { snapshot: self, route, nodes, ranked, list, pool };
        match usual {
            Some(choice) => Ok(outage.choice_during_recovery().unwrap_or(choice)),
            None if route.role == Role::Alias => outage.alias_choice(),
            None => outage.address_choice(),
        }
    }

    /// [`Snapshot::choose_among`] for a name that steerdns made for the cluster `home`: that cluster while it is up,
    /// else the client's next one with nodes of its own, since a CNAME that a cache still has may lead there.
    ///
    /// # Errors
    /// The client gets no address.
    pub fn choose_at(
        &self,
        home: Option<ClusterId>,
        pools: &[Arc<ClusterPools>],
        route: &Route,
        placed: &Placed<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let Some(home) = home else { return self.choose_among(pools, route, placed) };
        let pool = |route: &Route, id: ClusterId| match self.plan.inventory.cluster(id).target {
            Some(_) => PoolAvailability { open_slots: 0, status: PoolStatus::Withdrawn },
            None => pool_in(pools, route, id),
        };
        if pool(route, home).status == PoolStatus::Up {
            return Ok(ClusterChoice { cluster: home, reason: ChoiceReason::First });
        }
        let (list, first) = self.list(route, placed);
        match choose::choose_cluster(list, first, placed.slot, |id| pool(route, id)) {
            Some(choice) => Ok(choice),
            None => Outage { snapshot: self, route, nodes: None, ranked: placed.list, list, pool }
                .address_choice(),
        }
    }

    /// Whether a cluster has nodes of its own, is up, and is open for the client's slot.
    pub fn takes(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &Route,
        placed: &Placed<'_>,
        cluster: ClusterId,
    ) -> bool {
        let pool = pools[usize::from(cluster.0)].pools[usize::from(route.kind)].pool;
        self.plan.inventory.cluster(cluster).target.is_none() && pool.accepts_slot(placed.slot)
    }

    /// The client's clusters in their current order, best first, and the rank at which the choice begins.
    #[inline]
    pub fn list<'s>(&'s self, route: &Route, placed: &Placed<'s>) -> (&'s [ClusterId], u8) {
        match self.bends.reranked_list(route.group, placed.number) {
            None => (&placed.list.clusters, 0),
            Some(bent) => {
                let first = bent.start_ranks.as_ref().map_or(0, |first| first[usize::from(placed.slot & 63)]);
                (bent.clusters.as_deref().unwrap_or(&placed.list.clusters), first)
            }
        }
    }

    /// [`Snapshot::addresses_among`] where the client's pools are not at hand.
    pub fn addresses_for(
        &self,
        route: &Route,
        choice: &ClusterChoice,
        placed: &Placed<'_>,
        whose: AddressSource,
        turn: u32,
    ) -> AddressSet<'_> {
        self.addresses_among(self.pools_for(route, placed), route, choice, (placed.slot, whose, turn))
    }

    /// [`Snapshot::addresses_among`] for a client of no region.
    pub fn addresses(
        &self,
        route: &Route,
        choice: &ClusterChoice,
        slot: u8,
        whose: AddressSource,
        turn: u32,
    ) -> AddressSet<'_> {
        self.addresses_among(&self.pools, route, choice, (slot, whose, turn))
    }

    /// The addresses to answer for a choice among a client's pools: see [`Snapshot::pools_for`]. Without a client
    /// subnet they rotate with each turn, unless the route is sticky.
    #[inline]
    pub fn addresses_among<'s>(
        &'s self,
        pools: &'s [Arc<ClusterPools>],
        route: &Route,
        choice: &ClusterChoice,
        (slot, whose, turn): (u8, AddressSource, u32),
    ) -> AddressSet<'s> {
        let slot = rotated(route, slot, whose, turn);
        let pool = &pools[usize::from(choice.cluster.0)].pools[usize::from(route.kind)];
        match choice.reason {
            ChoiceReason::ServeAll => match &pool.resort {
                Some(resort) => resort.get(slot),
                None => self.plan.serve_all[usize::from(choice.cluster.0)][usize::from(route.kind)].get(slot),
            },
            _ => pool.sets.get(slot),
        }
    }

    /// The pools of all clusters as a client gets them: those of its vantage region where that finds other nodes up.
    #[inline]
    pub fn pools_for(&self, route: &Route, placed: &Placed<'_>) -> &[Arc<ClusterPools>] {
        if self.regional.is_empty() { &self.pools } else { self.pools_of_region(route, placed.number) }
    }

    /// The pools of all clusters for most clients, and then for each vantage region that differs.
    pub fn pools_of_all_regions(&self) -> impl Iterator<Item = &[Arc<ClusterPools>]> {
        let regional = self.regional.iter().filter(|pools| !pools.is_empty());
        std::iter::once(&self.pools).chain(regional).map(Vec::as_slice)
    }

    #[cold]
    fn pools_of_region(&self, route: &Route, list: u32) -> &[Arc<ClusterPools>] {
        let region = self.plan.maps[usize::from(route.map)].mapped.vantage_for_list(list);
        let own = region.and_then(|region| self.regional.get(usize::from(region)));
        own.filter(|pools| !pools.is_empty()).unwrap_or(&self.pools)
    }

    /// The pool of a cluster for a route.
    #[inline]
    pub fn pool(&self, cluster: ClusterId, route: &Route) -> &LivePool {
        &self.pools[usize::from(cluster.0)].pools[usize::from(route.kind)]
    }
}

/// The slot whose addresses a client gets. Without a client subnet it changes with each turn, unless the route is sticky.
#[inline(always)]
fn rotated(route: &Route, slot: u8, whose: AddressSource, turn: u32) -> u8 {
    let moves = !route.sticky && !matches!(whose, AddressSource::Subnet { .. });
    if moves { slot.wrapping_add(turn as u8) } else { slot }
}

/// The pool of a cluster on a route.
#[inline]
fn pool_in(pools: &[Arc<ClusterPools>], route: &Route, cluster: ClusterId) -> PoolAvailability {
    pools[usize::from(cluster.0)].pools[usize::from(route.kind)].pool
}

/// The Snapshot in force. One thread writes it, and readers never wait.
#[derive(Debug, Default)]
pub struct Live(ArcSwap<Snapshot>);

impl Live {
    /// Begins with a first Snapshot.
    pub fn new(snapshot: Snapshot) -> Live {
        Live(ArcSwap::from_pointee(snapshot))
    }

    /// The Snapshot in force. Take it once for each batch, and pass it on.
    pub fn now(&self) -> arc_swap::Guard<Arc<Snapshot>> {
        self.0.load()
    }

    /// Puts the next Snapshot in force and returns the last one, to be dropped off the path of queries.
    pub fn replace(&self, snapshot: Arc<Snapshot>) -> Arc<Snapshot> {
        self.0.swap(snapshot)
    }
}

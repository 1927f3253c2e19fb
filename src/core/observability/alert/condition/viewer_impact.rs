//! Determines how an alert condition affects viewers.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::failover_targets::FailoverTargets;
use super::overridden;
use super::{AlertKey, AlertKind, AlertLabel};
use crate::authority::dynamic::nodes::NodeEndpoint;
use crate::authority::impact::displaced::bypass::{BypassedClusters, find_bypassed_clusters};
use crate::authority::plan::{ServiceGroup, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::after_cname::RouteClients;
use crate::authority::snapshot::name_groups::{NameGroup, NameGroups, NamesLosingCluster};
use crate::authority::snapshot::view::ServiceView;
use crate::health::isolation_detector::CANARY_KEY;
use crate::health::verdict::Verdict;
use crate::steering::choose::{ChoiceReason, NoClusterReason, PoolStatus, choose_cluster};
use crate::steering::rules::RuleOrder;
use crate::topology::cluster::{ClusterId, IpFamily, Node, OverrideKind};

/// The impact of a problem on viewers, ordered from least to most severe.
///
/// The CLI parses the JSON values, also from servers of other releases, so they must not change. People are shown
/// [`ViewerImpact::description`] instead.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::EnumString,
    strum::IntoStaticStr,
)]
#[serde(from = "String", into = "&'static str")]
pub enum ViewerImpact {
    /// Viewers are not affected yet.
    #[default]
    #[strum(serialize = "notice nothing")]
    Unaffected,
    /// Viewers are not affected until a certificate expires.
    #[strum(serialize = "cannot connect once it has expired")]
    CertificateExpiring,
    /// Viewers get different answers from different nameservers.
    #[strum(serialize = "get other answers from other nameservers")]
    InconsistentAnswers,
    /// Failed nodes would be removed from rotation late, so viewers would get them for longer.
    #[strum(serialize = "would get dead addresses for longer")]
    SlowFailover,
    /// Viewers may get nodes that are not the nearest.
    #[strum(serialize = "may be sent farther")]
    MaybeRerouted,
    /// Viewers get nodes that are not the nearest.
    #[strum(serialize = "are sent farther")]
    Rerouted,
    /// Viewers are moved back and forth between clusters.
    #[strum(serialize = "are sent to and fro")]
    Flapping,
    /// Viewers may get nodes that operators had removed from rotation.
    #[strum(serialize = "may get nodes that operators had taken out")]
    MaybeWithdrawnNodes,
    /// Viewers get overloaded nodes.
    #[strum(serialize = "may see streams stall")]
    OverloadedNodes,
    /// Some viewers may get nodes that are down.
    #[strum(serialize = "may get dead addresses")]
    MaybeDownNodes,
    /// Some viewers may get errors from a node that fails intermittently.
    #[strum(serialize = "may get errors")]
    MaybeErrors,
    /// Some viewers may get no answer.
    #[strum(serialize = "may get no answer")]
    MaybeUnanswered,
    /// IPv6 is down: viewers without IPv4 cannot connect.
    #[strum(serialize = "can connect only over IPv4")]
    Ipv4Only,
    /// Some viewers get nodes that are down, because rules allow them no others.
    #[strum(serialize = "of some networks get dead addresses")]
    SomeDownNodes,
    /// Some viewers get no answer, because rules allow them no other nodes.
    #[strum(serialize = "of some networks get no answer")]
    SomeUnanswered,
    /// IPv4 is down: viewers without IPv6 cannot connect.
    #[strum(serialize = "can connect only over IPv6")]
    Ipv6Only,
    /// Viewers behind a validating resolver get no answer.
    #[strum(serialize = "get no answer if their resolvers validate")]
    DnssecBogus,
    /// Viewers get nodes that are down.
    #[strum(serialize = "get dead addresses")]
    DownNodes,
    /// Viewers get no answer.
    #[strum(serialize = "get no answer")]
    Unanswered,
}

impl ViewerImpact {
    /// Returns a phrase that describes the impact, to follow the word "clients".
    pub fn description(self) -> &'static str {
        match self {
            ViewerImpact::Unaffected => "are not affected",
            ViewerImpact::CertificateExpiring => "will be unable to connect when the certificate expires",
            ViewerImpact::InconsistentAnswers => "get different answers from different nameservers",
            ViewerImpact::SlowFailover => "would fail over more slowly during an outage",
            ViewerImpact::MaybeRerouted => "may be routed to a more distant cluster",
            ViewerImpact::Rerouted => "are rerouted",
            ViewerImpact::Flapping => "are flapping between clusters",
            ViewerImpact::MaybeWithdrawnNodes => "may be routed to nodes that were removed from rotation",
            ViewerImpact::OverloadedNodes => "may experience stalled streams",
            ViewerImpact::MaybeDownNodes => "may be routed to unhealthy nodes",
            ViewerImpact::MaybeErrors => "may get errors",
            ViewerImpact::MaybeUnanswered => "may get no answer",
            ViewerImpact::Ipv4Only => "can connect only over IPv4",
            ViewerImpact::SomeDownNodes => "in some networks are routed to unhealthy nodes",
            ViewerImpact::SomeUnanswered => "in some networks get no answer",
            ViewerImpact::Ipv6Only => "can connect only over IPv6",
            ViewerImpact::DnssecBogus => "get no answer from DNSSEC-validating resolvers",
            ViewerImpact::DownNodes => "are routed to unhealthy nodes",
            ViewerImpact::Unanswered => "get no answer",
        }
    }

    /// Returns `Ipv6Only` if IPv4 is down, and vice versa.
    fn for_family_outage(family: IpFamily) -> ViewerImpact {
        match family {
            IpFamily::V4 => ViewerImpact::Ipv6Only,
            IpFamily::V6 => ViewerImpact::Ipv4Only,
        }
    }

    /// Returns whether healthy clusters exist, but a policy rule keeps the affected viewers away from them.
    pub(crate) fn is_caused_by_rule(self) -> bool {
        matches!(self, ViewerImpact::SomeDownNodes | ViewerImpact::SomeUnanswered)
    }

    /// Returns whether all viewers still get answers that point to healthy nodes.
    pub fn are_viewers_served(self) -> bool {
        self < ViewerImpact::MaybeDownNodes
    }
}

impl From<String> for ViewerImpact {
    /// An unknown phrase yields `Unaffected`.
    fn from(description: String) -> ViewerImpact {
        description.parse().unwrap_or_default()
    }
}

/// Computes the impact of conditions on viewers, for one snapshot.
#[derive(Debug)]
pub struct ViewerImpactAnalyzer<'s> {
    pub(crate) snapshot: &'s Snapshot,
    /// The impact on the viewers of each service group; computed on first use.
    group_impacts: OnceCell<Vec<ViewerImpact>>,
    failover_targets: OnceCell<FailoverTargets>,
    bypassed_clusters: OnceCell<BypassedClusters>,
    /// The nodes that an override forces up, as (cluster key, node key).
    forced_up: HashSet<(&'s str, &'s str)>,
    dynamic_names: Arc<NameGroups>,
    /// For each group of `dynamic_names`, the impact if it leaves some viewers without a healthy address.
    name_impacts: Vec<Option<ViewerImpact>>,
}

impl<'s> ViewerImpactAnalyzer<'s> {
    pub fn new(snapshot: &'s Snapshot) -> ViewerImpactAnalyzer<'s> {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
        let nodes = clusters.flat_map(|(cluster, pools)| {
            let nodes = cluster.nodes.iter().zip(&pools.overrides);
            let forced = nodes.filter(|(_, effective)| {
                effective.as_ref().is_some_and(|effective| effective.kind == OverrideKind::Up)
            });
            forced.map(|(node, _)| (&*cluster.key, &*node.key))
        });
        let forced_up = nodes.collect();
        let dynamic_names = snapshot.name_groups();
        let name_impacts =
            dynamic_names.all.iter().map(|group| dynamic_names_impact(snapshot, group)).collect();
        ViewerImpactAnalyzer {
            snapshot,
            group_impacts: OnceCell::new(),
            failover_targets: OnceCell::new(),
            bypassed_clusters: OnceCell::new(),
            forced_up,
            dynamic_names,
            name_impacts,
        }
    }

    fn group_impacts(&self) -> &[ViewerImpact] {
        self.group_impacts.get_or_init(|| compute_group_impacts(self.snapshot))
    }

    pub(crate) fn group_impact(&self, group_index: usize) -> ViewerImpact {
        self.group_impacts()[group_index]
    }

    pub(super) fn failover_targets(&self) -> &FailoverTargets {
        self.failover_targets.get_or_init(|| FailoverTargets::new(self.snapshot))
    }

    /// Returns all steered names in dynamic zones, grouped by the clusters that they use in one address
    /// family.
    pub(super) fn dynamic_names(&self) -> &[NameGroup] {
        &self.dynamic_names.all
    }

    /// Returns the groups of dynamic names that leave some viewers without a healthy address.
    pub(crate) fn names_down(&self) -> impl Iterator<Item = (&NameGroup, ViewerImpact)> {
        let groups = self.dynamic_names.all.iter().zip(&self.name_impacts);
        groups.filter_map(|(group, impact)| Some((group, (*impact)?)))
    }

    /// Returns the routes of configured services that have healthy clusters, none of which a rule allows for
    /// some viewers.
    pub(super) fn services_down_by_rule(&self) -> Vec<(&'s ServiceRoute, ViewerImpact)> {
        let plan = &*self.snapshot.plan;
        let impacts = self.group_impacts();
        if !impacts.iter().any(|impact| impact.is_caused_by_rule()) {
            return Vec::new();
        }
        let routes = plan.routes.iter().filter(|route| route.is_serving());
        let down = routes.filter_map(|route| {
            let index = usize::from(route.group);
            let impact = impacts.get(index).filter(|impact| impact.is_caused_by_rule())?;
            let mut clusters = plan.groups[index].candidates.iter().map(|id| plan.inventory.cluster(*id));
            let is_dynamic = clusters.any(|cluster| cluster.writer.is_some());
            (!is_dynamic && !self.snapshot.all_down[index]).then_some((route, *impact))
        });
        down.collect()
    }

    /// Returns the dynamic names that point to `node` and can no longer rely on its cluster, because their
    /// nodes there are not up or fail most probes.
    pub(super) fn names_losing_cluster(&self, id: ClusterId, node: &Node) -> Option<&NamesLosingCluster> {
        self.dynamic_names.by_failed_node.get(&(id, NodeEndpoint::from_node(node)?))
    }

    /// Returns whether an `AllDown` or `ClusterDown` alert already reports this `impact` for all names of the
    /// service of `names`.
    pub(super) fn is_covered_by_broader_alert(&self, names: &NameGroup, impact: ViewerImpact) -> bool {
        let group_index = usize::from(names.route.group);
        let Some(group) = self.snapshot.plan.groups.get(group_index) else { return false };
        let is_down = |id: &ClusterId| self.snapshot.pool(*id, &names.route).pool.status == PoolStatus::Down;
        self.snapshot.all_down[group_index]
            || self.group_impacts()[group_index] == impact && group.candidates.iter().any(is_down)
    }

    /// Returns the impact of a cluster being down in `families`. Viewers are rerouted, unless a service that uses the
    /// cluster has no healthy node for some of them; then the worst such impact applies. Noncritical services count only
    /// if no other uses the cluster.
    pub(super) fn cluster_down_impact(&self, cluster_key: &str, families: &[IpFamily]) -> ViewerImpact {
        let plan = &self.snapshot.plan;
        let inventory = &plan.inventory;
        let id = inventory.find_id(cluster_key);
        let groups = plan.groups.iter().zip(self.group_impacts());
        let users = groups.filter(|(group, _)| id.is_some_and(|id| group.candidates.contains(&id)));
        let has_critical_user = users.clone().any(|(group, _)| plan.is_critical_group(group));

        let unserved = users.filter(|(group, impact)| {
            !impact.are_viewers_served()
                && families.contains(&plan.pool_kinds[usize::from(group.kind)].family)
                && (!has_critical_user || plan.is_critical_group(group))
        });
        let names = self.names_down().filter(|(group, _)| {
            families.contains(&group.route.family)
                && id.is_some_and(|id| self.has_nodes_in_cluster(group, id))
        });
        let impacts = unserved.map(|(_, impact)| *impact).chain(names.map(|(_, impact)| impact));
        impacts.max().unwrap_or(ViewerImpact::Rerouted)
    }

    fn has_nodes_in_cluster(&self, group: &NameGroup, id: ClusterId) -> bool {
        self.snapshot.plan.map(group.route.map).candidates.contains(&id)
            && group.service_view(self.snapshot).has_nodes(id)
    }

    /// Returns the impact on the dynamic names that point to the node. They are unaffected if they have other
    /// nodes in the same cluster.
    fn node_down_impact(&self, cluster: &str, node: &str) -> ViewerImpact {
        let inventory = &self.snapshot.plan.inventory;
        let Some(id) = inventory.find_id(cluster).filter(|id| inventory.cluster(*id).writer.is_some()) else {
            return ViewerImpact::Unaffected;
        };
        let node = inventory.cluster(id).nodes.iter().filter(|candidate| *candidate.key == *node);
        node.filter_map(|node| self.names_losing_cluster(id, node))
            .flat_map(|names| &names.group_indexes)
            .map(|index| self.name_impacts[*index].unwrap_or(ViewerImpact::Rerouted))
            .max()
            .unwrap_or_default()
    }

    /// Returns whether the cluster is in rotation for all families and checks that it has nodes for.
    fn is_in_rotation(&self, cluster_key: &str) -> bool {
        let Some(id) = self.snapshot.plan.inventory.find_id(cluster_key) else { return false };
        let mut pools = self.snapshot.pools[id].pools.iter();
        pools.all(|live| live.pool.status != PoolStatus::BelowMinNodes)
            && !self.bypassed_clusters().contains_key(&id)
    }

    pub fn bypassed_clusters(&self) -> &BypassedClusters {
        self.bypassed_clusters.get_or_init(|| find_bypassed_clusters(self.snapshot))
    }

    /// Returns `Rerouted` if some of the cluster's viewers get other clusters, for whatever reason.
    fn bypass_impact(&self, cluster_key: &str) -> ViewerImpact {
        match self.snapshot.plan.inventory.find_id(cluster_key) {
            Some(id) if self.bypassed_clusters().contains_key(&id) => ViewerImpact::Rerouted,
            _ => ViewerImpact::Unaffected,
        }
    }

    pub fn condition_impact(&self, key: &AlertKey) -> ViewerImpact {
        let label = |label| key.label(label).map_or("", |value| value);
        match key.kind {
            AlertKind::AllDown => self.service_impact(label(AlertLabel::Service), label(AlertLabel::Family)),
            AlertKind::NamesDown => {
                let names = self.names_down().map(|(group, impact)| (&group.route, impact));
                let down = names.chain(self.services_down_by_rule()).filter(|(route, _)| {
                    route.family.label() == label(AlertLabel::Family)
                        && self.snapshot.plan.served_zones[route.zone as usize].origin.to_string()
                            == label(AlertLabel::Zone)
                });
                down.map(|(_, impact)| impact).max().unwrap_or(ViewerImpact::DownNodes)
            }
            AlertKind::AllOverridden => {
                overridden::override_impact(self, self.snapshot, label(AlertLabel::Verdict))
            }
            AlertKind::NodeDown
                if self.forced_up.contains(&(label(AlertLabel::Cluster), label(AlertLabel::Node))) =>
            {
                ViewerImpact::MaybeDownNodes
            }
            AlertKind::NodeDown => {
                let cluster = label(AlertLabel::Cluster);
                self.node_down_impact(cluster, label(AlertLabel::Node)).max(self.bypass_impact(cluster))
            }
            AlertKind::ClusterShort if self.is_in_rotation(label(AlertLabel::Cluster)) => {
                ViewerImpact::OverloadedNodes
            }
            AlertKind::ClusterDown | AlertKind::ClusterShort => {
                self.cluster_down_impact(label(AlertLabel::Cluster), &IpFamily::ALL)
            }
            AlertKind::NodePartlyFailing | AlertKind::SegmentsDiffer => ViewerImpact::MaybeErrors,
            AlertKind::ClusterHeldBack | AlertKind::ClusterLimited => {
                self.bypass_impact(label(AlertLabel::Cluster))
            }
            AlertKind::ClusterFlapping => ViewerImpact::Flapping,
            AlertKind::CapacityShort | AlertKind::ClusterOverloaded => ViewerImpact::OverloadedNodes,
            AlertKind::VantageInDoubt if super::isolation::is_covered_by_other_family(self.snapshot) => {
                ViewerImpact::SlowFailover
            }
            AlertKind::VantageInDoubt => ViewerImpact::MaybeDownNodes,
            AlertKind::CheckBlind if key.label(AlertLabel::Check).is_none() => ViewerImpact::OverloadedNodes,
            AlertKind::CheckBlind
                if key.label(AlertLabel::Check).is_some_and(|check| **check == *CANARY_KEY) =>
            {
                ViewerImpact::Unaffected
            }
            AlertKind::ProbesBehind | AlertKind::CheckBlind => ViewerImpact::SlowFailover,
            AlertKind::ZoneUntrusted => ViewerImpact::DnssecBogus,
            AlertKind::AddressMissing if key.label(AlertLabel::Address).is_some() => {
                ViewerImpact::MaybeUnanswered
            }
            AlertKind::QuestionsRefused | AlertKind::ListenerClosed | AlertKind::AnswersRemoved => {
                ViewerImpact::MaybeUnanswered
            }
            AlertKind::CertificateLastDays
            | AlertKind::CertificateExpiring
            | AlertKind::ListenerCertificate => ViewerImpact::CertificateExpiring,
            AlertKind::StateLost
                if matches!(label(AlertLabel::File), "overrides.json" | "failbacks.json") =>
            {
                ViewerImpact::MaybeWithdrawnNodes
            }
            AlertKind::ClientsUnlocated
            | AlertKind::DatabaseTooOld
            | AlertKind::MeasurementsTooOld
            | AlertKind::SourceUnusable
            | AlertKind::SettingsIgnored
            | AlertKind::ExpectationBroken => ViewerImpact::MaybeRerouted,
            AlertKind::InventoryUnusable => {
                let inventory = &self.snapshot.plan.inventory;
                let cluster = inventory.find_id(label(AlertLabel::Cluster)).map(|id| inventory.cluster(id));
                let mut unstarted = self.snapshot.inventories.unstarted_pools.keys();
                if cluster.is_some_and(|cluster| cluster.nodes.is_empty()) {
                    ViewerImpact::MaybeRerouted
                } else if unstarted.any(|(key, ..)| **key == *label(AlertLabel::Cluster)) {
                    self.bypass_impact(label(AlertLabel::Cluster))
                } else {
                    ViewerImpact::Unaffected
                }
            }
            // The hook of a dead node normally fails, and DNS responses are not affected.
            AlertKind::EvictionFailed => ViewerImpact::MaybeWithdrawnNodes,
            AlertKind::FleetDiffers => ViewerImpact::InconsistentAnswers,
            AlertKind::UpdatesRejected | AlertKind::WildcardMasked => ViewerImpact::MaybeUnanswered,
            AlertKind::Ipv6Incomplete => ViewerImpact::MaybeRerouted,
            AlertKind::OverrideExpiring
            | AlertKind::OverrideExpired
            | AlertKind::ReloadRefused
            | AlertKind::ReloadHeld
            | AlertKind::RestartRequired
            | AlertKind::AddressMissing
            | AlertKind::CommitRefused
            | AlertKind::CommitPinned
            | AlertKind::RepositoryUnreached
            | AlertKind::StateUnwritten
            | AlertKind::StateLost
            | AlertKind::KeysUnusable
            | AlertKind::NameserverAlone
            | AlertKind::NameserverSilent
            | AlertKind::NameserverWithdrawn
            | AlertKind::FleetCertificate
            | AlertKind::ClockOff
            | AlertKind::SecondaryBehind
            | AlertKind::SecondaryOldTls
            | AlertKind::ReceiverFailing
            | AlertKind::Test => ViewerImpact::Unaffected,
        }
    }

    /// Both arguments are given as they appear in an alert's labels.
    fn service_impact(&self, service: &str, family: &str) -> ViewerImpact {
        let plan = &self.snapshot.plan;
        let groups = plan.groups.iter().zip(self.group_impacts()).filter(|(group, _)| {
            plan.pool_kinds[usize::from(group.kind)].family.label() == family
                && plan.service(group.services[0]).owner.to_string() == service
        });
        groups.map(|(_, impact)| *impact).max().unwrap_or(ViewerImpact::DownNodes)
    }
}

fn compute_group_impacts(snapshot: &Snapshot) -> Vec<ViewerImpact> {
    let plan = &snapshot.plan;
    let mut services: Vec<Vec<ServiceView<'_>>> = vec![Vec::new(); plan.groups.len()];
    for route in plan.distinct_routes().filter(|route| route.is_serving()) {
        if let Some(group_services) = services.get_mut(usize::from(route.group)) {
            group_services.push(snapshot.service_view(route));
        }
    }
    let group_impact = |(group, services): (&ServiceGroup, Vec<ServiceView<'_>>)| {
        if group.cname_group.is_some() && services.iter().all(|service| service.clients().next().is_none()) {
            return ViewerImpact::Unaffected;
        }

        let pool = |id: ClusterId| snapshot.pools[id].pool(group.kind).pool;
        let is_all_up = group.candidates.iter().all(|id| pool(*id).status == PoolStatus::Up);
        let impact = if is_all_up { None } else { outage_impact(&services) };
        impact.unwrap_or_else(|| forced_up_impact(snapshot, group))
    };
    let mut impacts: Vec<ViewerImpact> = plan.groups.iter().zip(services).map(group_impact).collect();

    // If both families are down, the CNAME decides what clients get, unless its fallback lacks IPv6.
    for (index, group) in plan.groups.iter().enumerate() {
        if let Some(cname) = group.cname_group.map(usize::from)
            && snapshot.all_down[cname]
            && snapshot.all_down[index]
            && (!impacts[cname].are_viewers_served() || impacts[index].are_viewers_served())
        {
            impacts[index] = impacts[cname];
        }
    }
    impacts
}

/// Returns `None` if all viewers of the names in `group` have a usable cluster. See [`outage_impact`].
fn dynamic_names_impact(snapshot: &Snapshot, group: &NameGroup) -> Option<ViewerImpact> {
    let plan = &snapshot.plan;
    let service = group.service_view(snapshot);
    let policy = plan.policy(plan.service(group.route.service).policy);
    let is_up = |id: &ClusterId| {
        service.has_nodes(*id)
            && (!group.is_impaired || service.cluster_state(&snapshot.pools, *id).pool.accepts_slot(0))
    };
    // Names that are up in a cluster leave viewers without an address only if the policy excludes it.
    let is_served = policy.rules.iter().all(|rule| matches!(rule.order, RuleOrder::Prefer(_)))
        && policy.clusters.iter().any(is_up);
    if is_served { None } else { outage_impact(&[service]) }
}

/// Returns the worst outcome for viewers who have no usable cluster, or `None` if there are none. All
/// `services` must have the same ranked lists, and the same nodes and health checks in each cluster.
fn outage_impact(services: &[ServiceView<'_>]) -> Option<ViewerImpact> {
    let first = services.first()?;
    let pools = &first.snapshot.pools;
    let pool = |id: ClusterId| first.cluster_state(pools, id).pool;

    let mut worst = None;
    let mut are_some_served = false;
    for clients in services.iter().flat_map(|service| service.clients()) {
        let (list, _) = clients.list;
        let has_usable_cluster = choose_cluster(&list.clusters, 0, 0, pool).is_some()
            || clients.cname_cluster.is_some_and(|id| pool(id).status == PoolStatus::Up);
        are_some_served |= has_usable_cluster;
        if !has_usable_cluster {
            worst = worst.max(unserved_impact(&clients));
        }
    }

    Some(match worst? {
        // Other clusters are up, but rules keep these viewers away from them.
        ViewerImpact::DownNodes if are_some_served => ViewerImpact::SomeDownNodes,
        ViewerImpact::Unanswered if are_some_served => ViewerImpact::SomeUnanswered,
        impact => impact,
    })
}

/// Returns `None` if the `clients`, who have no usable cluster, never had the route's address family.
fn unserved_impact(clients: &RouteClients<'_>) -> Option<ViewerImpact> {
    let RouteClients { service, list: (list, _), .. } = *clients;
    Some(match clients.choose_cluster_in_pools(&service.snapshot.pools, clients.first_slot()) {
        Err(NoClusterReason::FamilyDown) if !list.clusters.iter().any(|id| service.has_nodes(*id)) => {
            return None;
        }
        Err(NoClusterReason::AllDown) => ViewerImpact::Unanswered,
        Ok(choice) if choice.reason == ChoiceReason::Fallback => ViewerImpact::Rerouted,
        Ok(choice) if choice.reason == ChoiceReason::ServeAll => ViewerImpact::DownNodes,
        // The only other case is a CNAME, which points to a cluster where the other family works.
        Ok(_) | Err(NoClusterReason::FamilyDown) => ViewerImpact::for_family_outage(service.route.family),
    })
}

/// Returns whether viewers are, or may be, sent to nodes that are down but have an `up` override.
fn forced_up_impact(snapshot: &Snapshot, group: &ServiceGroup) -> ViewerImpact {
    let family = snapshot.plan.pool_kinds[usize::from(group.kind)].family;
    let mut has_failed = false;
    let mut has_usable = false;
    for pools in group.candidates.iter().map(|id| &snapshot.pools[*id]) {
        for state in pools.targets.iter().filter(|state| state.target.family() == family) {
            let effective = pools.overrides.get(usize::from(state.target.node)).and_then(Option::as_ref);
            match (state.effective_verdict, effective.map(|effective| effective.kind)) {
                (Verdict::Down, Some(OverrideKind::Up)) => has_failed = true,
                (Verdict::Down, _) | (_, Some(OverrideKind::Drain | OverrideKind::Down)) => {}
                _ => has_usable = true,
            }
        }
    }
    match (has_failed, has_usable) {
        (true, false) => ViewerImpact::DownNodes,
        (true, true) => ViewerImpact::MaybeDownNodes,
        (false, _) => ViewerImpact::Unaffected,
    }
}

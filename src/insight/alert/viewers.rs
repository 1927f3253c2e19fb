//! What viewers notice of a condition.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::condition::{Identity, Kind, Label};
use super::overridden;
use crate::health::verdict::Verdict;
use crate::places::cluster::{ClusterId, IpFamily, Node, OverrideKind};
use crate::serving::dynamic::nodes::NodeEndpoint;
use crate::serving::plan::{ChoiceKey, ClientMapping, ServiceGroup, ServiceRoute};
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::name_groups::{NameGroup, collect_name_groups, name_groups_using_node};
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::{ChoiceReason, NoClusterReason, PoolStatus, choose_cluster};
use crate::steering::client_classes::RankedList;
use crate::steering::rules::RuleOrder;

/// What viewers notice, the least first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "&'static str")]
pub enum Viewers {
    /// Viewers notice nothing yet.
    #[default]
    Nothing,
    /// Viewers notice nothing before a certificate expires.
    Expiring,
    /// Viewers get other answers from other nameservers.
    Differently,
    /// Viewers would get dead nodes for longer: these leave the answers late.
    Late,
    /// Viewers may get nodes that are not the nearest.
    PerhapsFarther,
    /// Viewers get nodes that are not the nearest.
    Farther,
    /// Viewers get one cluster, then another, then the first again.
    ToAndFro,
    /// Viewers may get nodes that operators had taken out.
    TakenOut,
    /// Viewers get full nodes.
    Crowded,
    /// Some viewers may get dead nodes.
    PerhapsDead,
    /// Some viewers may get errors, from a node that fails now and then.
    PerhapsErrors,
    /// Some viewers may get no answer.
    PerhapsNothing,
    /// IPv6 is down: viewers without IPv4 cannot connect.
    Ipv4Only,
    /// Some viewers get dead nodes, since rules allow them no others.
    SomeDead,
    /// Some viewers get no answer, since rules allow them no other nodes.
    SomeUnanswered,
    /// IPv4 is down: viewers without IPv6 cannot connect.
    Ipv6Only,
    /// Viewers get no answer by way of a validating resolver.
    Untrusted,
    /// Viewers get dead nodes.
    Dead,
    /// Viewers get no answer.
    Unanswered,
}

impl Viewers {
    const ALL: [(Viewers, &str); 19] = [
        (Viewers::Nothing, "notice nothing"),
        (Viewers::Expiring, "cannot connect once it has expired"),
        (Viewers::Differently, "get other answers from other nameservers"),
        (Viewers::Late, "would get dead addresses for longer"),
        (Viewers::PerhapsFarther, "may be sent farther"),
        (Viewers::Farther, "are sent farther"),
        (Viewers::ToAndFro, "are sent to and fro"),
        (Viewers::TakenOut, "may get nodes that operators had taken out"),
        (Viewers::Crowded, "may see streams stall"),
        (Viewers::PerhapsDead, "may get dead addresses"),
        (Viewers::PerhapsErrors, "may get errors"),
        (Viewers::PerhapsNothing, "may get no answer"),
        (Viewers::Ipv4Only, "can connect only over IPv4"),
        (Viewers::SomeDead, "of some networks get dead addresses"),
        (Viewers::SomeUnanswered, "of some networks get no answer"),
        (Viewers::Ipv6Only, "can connect only over IPv6"),
        (Viewers::Untrusted, "get no answer if their resolvers validate"),
        (Viewers::Dead, "get dead addresses"),
        (Viewers::Unanswered, "get no answer"),
    ];

    /// What viewers notice, in words that follow `viewers`.
    pub fn words(self) -> &'static str {
        Viewers::ALL[self as usize].1
    }

    /// What viewers notice if this address family is down and the other one works.
    fn without_family(family: IpFamily) -> Viewers {
        match family {
            IpFamily::V4 => Viewers::Ipv6Only,
            IpFamily::V6 => Viewers::Ipv4Only,
        }
    }

    /// Whether only those viewers are affected whom a rule keeps from the clusters that are up.
    pub(super) fn is_by_rule(self) -> bool {
        matches!(self, Viewers::SomeDead | Viewers::SomeUnanswered)
    }

    /// Whether all viewers get answers that lead to nodes which are up.
    pub fn are_served(self) -> bool {
        self < Viewers::PerhapsDead
    }
}

impl From<Viewers> for &'static str {
    fn from(viewers: Viewers) -> &'static str {
        viewers.words()
    }
}

impl From<String> for Viewers {
    fn from(words: String) -> Viewers {
        Viewers::ALL.into_iter().find(|(_, own)| *own == words).map_or(Viewers::Nothing, |(own, _)| own)
    }
}

/// What viewers get in a Snapshot.
#[derive(Debug)]
pub struct Served<'s> {
    snapshot: &'s Snapshot,
    /// What viewers of each group of services get; computed on first use.
    groups: OnceCell<Vec<Viewers>>,
    /// Nodes that an override holds up, by the keys of their clusters and their own.
    held_up: HashSet<(&'s str, &'s str)>,
    /// All dynamic names.
    names: Vec<NameGroup>,
    /// The dynamic names that leave some viewers without a healthy address, with what those get.
    names_down: Vec<(NameGroup, Viewers)>,
}

impl<'s> Served<'s> {
    /// Finds out what viewers get in a Snapshot.
    pub fn new(snapshot: &'s Snapshot) -> Served<'s> {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
        let nodes = clusters.flat_map(|(cluster, pools)| {
            let nodes = cluster.nodes.iter().zip(&pools.overrides);
            let forced =
                nodes.filter(|(_, own)| own.as_ref().is_some_and(|own| own.kind == OverrideKind::Up));
            forced.map(|(node, _)| (&*cluster.key, &*node.key))
        });
        let (held_up, names) = (nodes.collect(), collect_name_groups(&[snapshot]));
        let down = |group: &NameGroup| of_names(snapshot, group).map(|viewers| (group.clone(), viewers));
        let names_down = names.iter().filter_map(down).collect();
        Served { snapshot, groups: OnceCell::new(), held_up, names, names_down }
    }

    fn groups(&self) -> &[Viewers] {
        let numbers = 0..self.snapshot.plan.groups.len();
        self.groups.get_or_init(|| numbers.map(|number| of_group(self.snapshot, number)).collect())
    }

    /// What viewers of a group of services get.
    pub(super) fn group(&self, number: usize) -> Viewers {
        self.groups()[number]
    }

    /// All dynamic names.
    pub(super) fn names(&self) -> &[NameGroup] {
        &self.names
    }

    /// The dynamic names that leave some viewers without a healthy address, with what those get.
    pub(super) fn names_down(&self) -> impl Iterator<Item = &(NameGroup, Viewers)> {
        self.names_down.iter()
    }

    /// The dynamic names that use a node, and whose viewers its cluster no longer accepts.
    pub(super) fn names_without_cluster(&self, id: ClusterId, node: &Node) -> Vec<NameGroup> {
        let snapshot = self.snapshot;
        let endpoint =
            snapshot.plan.inventory.cluster(id).writer.as_ref().and_then(|_| NodeEndpoint::from_node(node));
        let mut groups =
            endpoint.map(|endpoint| name_groups_using_node(snapshot, id, &endpoint)).unwrap_or_default();
        groups.retain(|group| {
            let state = group.service_view(snapshot).cluster_state(&snapshot.pools, id);
            state.pool.status != PoolStatus::Up || state.is_mostly_failing
        });
        groups
    }

    /// Whether `AllDown` or `ClusterDown` already reports that these viewers are without an address, for all names of the group's service.
    pub(super) fn is_reported_for_all_names(&self, names: &NameGroup, viewers: Viewers) -> bool {
        let number = usize::from(names.route.group);
        let Some(group) = self.snapshot.plan.groups.get(number) else { return false };
        let is_dead = |id: &ClusterId| self.snapshot.pool(*id, &names.route).pool.status == PoolStatus::Down;
        self.snapshot.all_down[number]
            || self.groups()[number] == viewers && group.candidates.iter().any(is_dead)
    }

    /// What viewers notice if a cluster is down: they are sent farther; or, where a service that may choose it has no
    /// node up for some of them, what these get.
    fn without(&self, key: &str) -> Viewers {
        let inventory = &self.snapshot.plan.inventory;
        let groups = self.snapshot.plan.groups.iter().zip(self.groups());
        let unserved = groups.filter(|(group, viewers)| {
            !viewers.are_served() && group.candidates.iter().any(|id| *inventory.cluster(*id).key == *key)
        });
        let id = inventory.find_id(key);
        let names = self.names_down().filter(|(group, _)| id.is_some_and(|id| self.is_at(group, id)));
        let all = unserved.map(|(_, viewers)| *viewers).chain(names.map(|(_, viewers)| *viewers));
        all.max().unwrap_or(Viewers::Farther)
    }

    /// Whether dynamic names have nodes in a cluster.
    fn is_at(&self, group: &NameGroup, id: ClusterId) -> bool {
        self.snapshot.plan.maps[usize::from(group.route.map)].candidates.contains(&id)
            && group.service_view(self.snapshot).has_nodes(id)
    }

    /// What the viewers of dynamic names notice if a node is down; nothing, if the names have other nodes in its cluster.
    fn without_node(&self, cluster: &str, node: &str) -> Viewers {
        let inventory = &self.snapshot.plan.inventory;
        let Some(id) = inventory.find_id(cluster).filter(|id| inventory.cluster(*id).writer.is_some()) else {
            return Viewers::Nothing;
        };
        let node = inventory.cluster(id).nodes.iter().filter(|own| *own.key == *node);
        let groups = node.flat_map(|node| self.names_without_cluster(id, node));
        groups
            .map(|group| of_names(self.snapshot, &group).unwrap_or(Viewers::Farther))
            .max()
            .unwrap_or_default()
    }

    /// Whether the viewers of a cluster are sent to others, since all of its nodes fail most requests.
    fn is_relieved(&self, key: &str) -> bool {
        let clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.snapshot.pools);
        let pools = clusters.filter(|(cluster, _)| *cluster.key == *key).flat_map(|(_, pools)| &pools.pools);
        pools.into_iter().any(|pool| pool.is_mostly_failing && pool.pool.open_slots == 0)
    }

    /// What viewers notice of a condition.
    pub fn notice(&self, identity: &Identity) -> Viewers {
        let label = |label| identity.label(label).map_or("", |value| value);
        match identity.kind {
            Kind::AllDown => self.service(label(Label::Service), label(Label::Family)),
            Kind::NamesDown => {
                let down = self.names_down().filter(|(NameGroup { route, .. }, _)| {
                    route.family.label() == label(Label::Family)
                        && self.snapshot.plan.served_zones[route.zone as usize].origin.to_string()
                            == label(Label::Zone)
                });
                down.map(|(_, viewers)| *viewers).max().unwrap_or(Viewers::Dead)
            }
            Kind::AllOverridden => overridden::viewers(self, self.snapshot, label(Label::Verdict)),
            Kind::NodeDown if self.held_up.contains(&(label(Label::Cluster), label(Label::Node))) => {
                Viewers::PerhapsDead
            }
            Kind::NodeDown if self.is_relieved(label(Label::Cluster)) => Viewers::Farther,
            Kind::ClusterDown | Kind::ClusterShort => self.without(label(Label::Cluster)),
            Kind::NodePartlyFailing => Viewers::PerhapsErrors,
            Kind::ClusterHeldBack => Viewers::Farther,
            Kind::ClusterFlapping => Viewers::ToAndFro,
            Kind::CapacityShort | Kind::ClusterOverloaded => Viewers::Crowded,
            Kind::VantageInDoubt => Viewers::PerhapsDead,
            Kind::ProbesBehind | Kind::CheckBlind => Viewers::Late,
            Kind::ZoneUntrusted => Viewers::Untrusted,
            Kind::QuestionsRefused | Kind::ListenerClosed | Kind::AnswersRemoved => Viewers::PerhapsNothing,
            Kind::CertificateLastDays | Kind::CertificateExpiring | Kind::ListenerCertificate => {
                Viewers::Expiring
            }
            Kind::StateLost if matches!(label(Label::File), "overrides.json" | "failbacks.json") => {
                Viewers::TakenOut
            }
            Kind::ClientsUnlocated
            | Kind::DatabaseTooOld
            | Kind::MeasurementsTooOld
            | Kind::SourceUnusable
            | Kind::ExpectationBroken => Viewers::PerhapsFarther,
            Kind::FleetDiffers => Viewers::Differently,
            Kind::UpdatesRejected | Kind::WildcardMasked => Viewers::PerhapsNothing,
            Kind::NodeDown => self.without_node(label(Label::Cluster), label(Label::Node)),
            Kind::Ipv6Incomplete => Viewers::PerhapsFarther,
            Kind::OverrideExpiring
            | Kind::OverrideExpired
            | Kind::ReloadRefused
            | Kind::ReloadHeld
            | Kind::CommitRefused
            | Kind::CommitPinned
            | Kind::RepositoryUnreached
            | Kind::StateUnwritten
            | Kind::StateLost
            | Kind::KeysUnusable
            | Kind::NameserverAlone
            | Kind::NameserverSilent
            | Kind::FleetCertificate
            | Kind::ClockOff
            | Kind::SecondaryBehind
            | Kind::SecondaryOldTls
            | Kind::Test => Viewers::Nothing,
        }
    }

    /// What viewers of a service get over a family.
    fn service(&self, service: &str, family: &str) -> Viewers {
        let plan = &self.snapshot.plan;
        let groups = plan.groups.iter().zip(self.groups()).filter(|(group, _)| {
            plan.pool_kinds[usize::from(group.kind)].family.label() == family
                && plan.services[group.services[0].0 as usize].owner.to_string() == service
        });
        groups.map(|(_, viewers)| *viewers).max().unwrap_or(Viewers::Dead)
    }
}

/// What viewers of the services of a group get.
fn of_group(snapshot: &Snapshot, number: usize) -> Viewers {
    let plan = &snapshot.plan;
    let group = &plan.groups[number];
    let pool = |id: ClusterId| snapshot.pools[usize::from(id.0)].pools[usize::from(group.kind)].pool;
    if group.candidates.iter().all(|id| pool(*id).status == PoolStatus::Up) {
        return of_held_up(snapshot, group);
    }
    let routes = plan.routes.iter().filter(|route| usize::from(route.group) == number);
    let routes: HashMap<ChoiceKey, &ServiceRoute> =
        routes.map(|route| (plan.choice_key(route), route)).collect();
    let services: Vec<_> = routes.values().map(|route| snapshot.service_view(route)).collect();
    of_outage(&services).unwrap_or_else(|| of_held_up(snapshot, group))
}

/// [`of_outage`] for dynamic names.
fn of_names(snapshot: &Snapshot, group: &NameGroup) -> Option<Viewers> {
    let (plan, service) = (&snapshot.plan, group.service_view(snapshot));
    let policy = &plan.policies[usize::from(plan.services[group.route.service.0 as usize].policy.0)];
    // Healthy names leave viewers without an address only if the policy excludes their clusters.
    let is_served = !group.is_impaired
        && policy.rules.iter().all(|rule| matches!(rule.order, RuleOrder::Prefer(_)))
        && policy.clusters.iter().any(|id| service.has_nodes(*id));
    if is_served { None } else { of_outage(&[service]) }
}

/// What those viewers get who have no usable cluster, of services with the same ranked lists and pools. `None`: there are no such viewers.
fn of_outage(services: &[ServiceView<'_>]) -> Option<Viewers> {
    let first = services.first()?;
    let snapshot = first.snapshot;
    let pool = |id: ClusterId| first.cluster_state(&snapshot.pools, id).pool;
    let lists = &snapshot.plan.maps[usize::from(first.route.map)].policy_map.lists;
    let of_list = |(list, number): (&RankedList, u32)| {
        let placed = ClientMapping { list, list_index: number, slot: 0, scope_len: 0, prefix_len: 0 };
        let each = services.iter().filter_map(|service| {
            Some(match service.choose_cluster_in_pools(&snapshot.pools, &placed) {
                // These viewers never had this family.
                Err(NoClusterReason::FamilyDown)
                    if !list.clusters.iter().any(|id| service.has_nodes(*id)) =>
                {
                    return None;
                }
                Err(NoClusterReason::AllDown) => Viewers::Unanswered,
                Ok(choice) if choice.reason == ChoiceReason::Fallback => Viewers::Farther,
                Ok(choice) if choice.reason == ChoiceReason::ServeAll => Viewers::Dead,
                // The only other choice is that of a CNAME, which leads to a cluster where the other family works.
                Ok(_) | Err(NoClusterReason::FamilyDown) => Viewers::without_family(service.route.family),
            })
        });
        each.max()
    };
    let unserved =
        || lists.iter().zip(0..).filter(|(list, _)| choose_cluster(&list.clusters, 0, 0, pool).is_none());
    Some(match unserved().filter_map(of_list).max()? {
        // Other clusters are up, but rules keep these viewers from them.
        Viewers::Dead if unserved().count() < lists.len() => Viewers::SomeDead,
        Viewers::Unanswered if unserved().count() < lists.len() => Viewers::SomeUnanswered,
        viewers => viewers,
    })
}

/// What viewers get of nodes that overrides hold up.
fn of_held_up(snapshot: &Snapshot, group: &ServiceGroup) -> Viewers {
    let family = snapshot.plan.pool_kinds[usize::from(group.kind)].family;
    let (mut dead, mut others) = (false, false);
    for pools in group.candidates.iter().map(|id| &snapshot.pools[usize::from(id.0)]) {
        for held in pools.targets.iter().filter(|held| held.target.family() == family) {
            let own = pools.overrides.get(usize::from(held.target.node)).and_then(Option::as_ref);
            match (held.effective_verdict, own.map(|own| own.kind)) {
                (Verdict::Down, Some(OverrideKind::Up)) => dead = true,
                (Verdict::Down, _) | (_, Some(OverrideKind::Drain | OverrideKind::Down)) => {}
                _ => others = true,
            }
        }
    }
    match (dead, others) {
        (true, false) => Viewers::Dead,
        (true, true) => Viewers::PerhapsDead,
        (false, _) => Viewers::Nothing,
    }
}

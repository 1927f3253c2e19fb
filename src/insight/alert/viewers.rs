//! What viewers notice of a condition.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::condition::{Identity, Kind, Label};
use super::overridden;
use crate::health::verdict::Verdict;
use crate::places::cluster::{ClusterId, Family, OverrideKind};
use crate::serving::plan::{ChoiceKey, Group, Placed, Route};
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::written::NamesDown;
use crate::steering::choose::{NoCluster, Reason, Standing, choose};
use crate::steering::kinds::RankedList;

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
    fn without_family(family: Family) -> Viewers {
        match family {
            Family::V4 => Viewers::Ipv6Only,
            Family::V6 => Viewers::Ipv4Only,
        }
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
    /// What viewers of each group of services get.
    groups: Vec<Viewers>,
    /// Nodes that an override holds up, by the keys of their clusters and their own.
    held_up: HashSet<(&'s str, &'s str)>,
    /// The written names that have no address up.
    names_down: Vec<NamesDown<'s>>,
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
        let groups = 0..snapshot.plan.groups.len();
        let (held_up, names_down) = (nodes.collect(), snapshot.names_down().collect());
        Served {
            snapshot,
            groups: groups.map(|number| of_group(snapshot, number)).collect(),
            held_up,
            names_down,
        }
    }

    /// What viewers of a group of services get.
    pub(super) fn group(&self, number: usize) -> Viewers {
        self.groups[number]
    }

    /// The written names of a zone that have no address up in a family.
    pub(super) fn names_down(&self, zone: &str, family: &str) -> Option<&NamesDown<'s>> {
        self.names_down
            .iter()
            .find(|down| down.route.family.label() == family && down.zone.to_string() == zone)
    }

    /// What viewers notice if a cluster is down: they are sent farther; or, where a service that may choose it has no
    /// node up for some of them, what these get.
    fn without(&self, key: &str) -> Viewers {
        let inventory = &self.snapshot.plan.inventory;
        let groups = self.snapshot.plan.groups.iter().zip(&self.groups);
        let unserved = groups.filter(|(group, viewers)| {
            !viewers.are_served() && group.candidates.iter().any(|id| *inventory.cluster(*id).key == *key)
        });
        unserved.map(|(_, viewers)| *viewers).max().unwrap_or(Viewers::Farther)
    }

    /// Whether the viewers of a cluster are sent to others, since all of its nodes fail most requests.
    fn is_relieved(&self, key: &str) -> bool {
        let clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.snapshot.pools);
        let pools = clusters.filter(|(cluster, _)| *cluster.key == *key).flat_map(|(_, pools)| &pools.pools);
        pools.into_iter().any(|pool| pool.is_mostly_failing && pool.pool.open == 0)
    }

    /// What viewers notice of a condition.
    pub fn notice(&self, identity: &Identity) -> Viewers {
        let label = |label| identity.label(label).map_or("", |value| value);
        match identity.kind {
            Kind::AllDown => self.service(label(Label::Service), label(Label::Family)),
            Kind::NamesDown => match self.names_down(label(Label::Zone), label(Label::Family)) {
                Some(down) if down.is_unanswered => Viewers::Unanswered,
                Some(down) if down.has_other_family => Viewers::without_family(down.route.family),
                _ => Viewers::Dead,
            },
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
            Kind::NodeDown
            | Kind::OverrideExpiring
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
        let groups = plan.groups.iter().zip(&self.groups).filter(|(group, _)| {
            plan.kinds[usize::from(group.kind)].family.label() == family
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
    let lists = &plan.maps[usize::from(group.map)].mapped.lists;
    let unserved = || lists.iter().zip(0..).filter(|(list, _)| choose(&list.clusters, 0, 0, pool).is_none());
    let is_up = |id: &ClusterId| pool(*id).standing == Standing::Up;
    if group.candidates.iter().all(is_up) || unserved().next().is_none() {
        return of_held_up(snapshot, group);
    }
    let routes = plan.routes.iter().filter(|route| usize::from(route.group) == number);
    let routes: HashMap<ChoiceKey, &Route> = routes.map(|route| (plan.choice_key(route), route)).collect();
    let of_list = |(list, number): (&RankedList, u32)| {
        let placed = Placed { list, number, slot: 0, scope: 0, tile_bits: 0 };
        let each =
            routes.values().map(|route| match snapshot.choose_among(&snapshot.pools, route, &placed) {
                Err(NoCluster::AllDown) => Viewers::Unanswered,
                Ok(choice) if choice.reason == Reason::Fallback => Viewers::Farther,
                Ok(choice) if choice.reason == Reason::ServeAll => Viewers::Dead,
                // The only other choice is that of a CNAME, which leads to a cluster where the other family works.
                Ok(_) | Err(NoCluster::FamilyDown) => Viewers::without_family(route.family),
            });
        each.max().unwrap_or(Viewers::Dead)
    };
    match unserved().map(of_list).max().unwrap_or_default() {
        // Other clusters are up, but rules keep these viewers from them.
        Viewers::Dead if unserved().count() < lists.len() => Viewers::SomeDead,
        Viewers::Unanswered if unserved().count() < lists.len() => Viewers::SomeUnanswered,
        viewers => viewers,
    }
}

/// What viewers get of nodes that overrides hold up.
fn of_held_up(snapshot: &Snapshot, group: &Group) -> Viewers {
    let family = snapshot.plan.kinds[usize::from(group.kind)].family;
    let (mut dead, mut others) = (false, false);
    for pools in group.candidates.iter().map(|id| &snapshot.pools[usize::from(id.0)]) {
        for held in pools.targets.iter().filter(|held| held.target.family() == family) {
            let own = pools.overrides.get(usize::from(held.target.node)).and_then(Option::as_ref);
            match (held.standing, own.map(|own| own.kind)) {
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

//! What must hold in any combination of features. The oracle knows only the nodes' true health and the operator's rules.

use std::collections::BTreeMap;
use std::time::Duration;

use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::topology::cluster::{ClusterId, IpFamily};

use super::layout::{BANGKOK, FRANKFURT, JAKARTA, SINGAPORE, SITES};
use super::platform::{Audience, Node, Platform, Service};

/// If all viewers can fit within this utilization, no cluster may exceed [`MAX_LOAD`].
const FITTING_LOAD: f64 = 0.85;
const MAX_LOAD: f64 = 1.05;
/// If they fit within this utilization without overruling a rule, none may be overruled.
const EASY_LOAD: f64 = 0.7;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    NoDeadNode,
    NoOverload,
    RulesHold,
    AlertsAgree,
}

pub(super) type Violation = (Invariant, String);

impl Platform {
    /// Checks what holds as soon as the server knows about a change.
    pub(super) fn check_answers(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        for audience in &self.audiences {
            let has_healthy_node =
                self.nodes.iter().any(|node| self.is_allowed(audience, node) && node.serves(audience));
            let answered = self.nodes.iter().zip(&audience.answers).filter(|(_, share)| **share > 0.0);
            for (node, _) in answered {
                let text = format!("{} gets {}", describe(audience), node.key);
                if !self.is_allowed(audience, node) {
                    violations.push((Invariant::RulesHold, text));
                } else if has_healthy_node && !node.serves(audience) {
                    violations.push((Invariant::NoDeadNode, text));
                }
            }
        }
        violations
    }

    /// Checks what holds a minute after the last change.
    pub(super) fn check_settled(&self) -> Vec<Violation> {
        let mut violations = self.check_answers();
        let fits = self.fits_within(FITTING_LOAD, |_, _| true);
        if fits {
            let overloaded = (0..SITES.len()).filter(|site| self.site_load(*site) > MAX_LOAD);
            violations.extend(
                overloaded.map(|site| (Invariant::NoOverload, format!("{} is overloaded", SITES[site].0))),
            );
        }

        let ignored = self.audiences.iter().filter(|audience| self.is_rule_overruled(audience));
        violations.extend(
            ignored.map(|audience| (Invariant::RulesHold, format!("{} has moved", describe(audience)))),
        );

        for alert in health_conditions(&self.sim.snapshot, self.sim.now, Duration::from_secs(9999)).unwrap() {
            let is_wrong = match alert.identity.kind {
                AlertKind::CapacityShort => fits,
                AlertKind::ClusterDown => self.names_idle_destination(&alert.summary),
                _ => false,
            };
            if is_wrong {
                violations.push((Invariant::AlertsAgree, alert.summary.to_string()));
            }
        }
        violations
    }

    /// Returns the load of the site's nodes that can serve viewers, or that still have some.
    pub(super) fn site_load(&self, site: usize) -> f64 {
        let mut viewers = 0.0;
        let mut capacity = 0.0;
        for (index, node) in self.nodes.iter().enumerate() {
            let load = self.viewers_on(index) / node.capacity;
            if node.site == site && load > 0.05 {
                viewers += load * node.capacity;
                capacity += node.capacity;
            }
        }
        if capacity > 0.0 { viewers / capacity } else { 0.0 }
    }

    fn is_allowed(&self, audience: &Audience, node: &Node) -> bool {
        match audience.service {
            Service::Ingest => [SINGAPORE, FRANKFURT].contains(&node.site),
            Service::Play => {
                !self.layout.has_only || audience.home != BANGKOK || [BANGKOK, JAKARTA].contains(&node.site)
            }
        }
    }

    /// Returns whether some assignment of the viewers to healthy, allowed nodes stays within `utilization`. By Hall's
    /// theorem, that is so if each set of audiences fits on the nodes that any of them can use.
    pub(super) fn fits_within(&self, utilization: f64, may_use: impl Fn(&Audience, &Node) -> bool) -> bool {
        let mut demands: BTreeMap<u32, f64> = BTreeMap::new();
        for audience in self.audiences.iter().filter(|audience| audience.service == Service::Play) {
            let mut nodes = 0;
            for (index, node) in self.nodes.iter().enumerate() {
                let is_held_back = self.layout.has_manual_failback && self.has_failed[node.site];
                let is_primary = audience.uses_backup_name && self.has_primary_at(audience, node.site);
                let is_usable = node.serves(audience) && !node.is_drained && !is_held_back && !is_primary;
                nodes |= u32::from(is_usable && self.is_allowed(audience, node) && may_use(audience, node))
                    << index;
            }
            *demands.entry(nodes).or_default() += audience.viewers;
        }

        (1..1 << demands.len()).all(|set: u32| {
            let members = demands.iter().enumerate().filter(|(index, _)| set >> index & 1 == 1);
            let (nodes, demand) =
                members.fold((0, 0.0), |(all, sum), (_, (nodes, demand))| (all | nodes, sum + demand));
            let usable = self.nodes.iter().enumerate().filter(|(index, _)| nodes >> index & 1 == 1);
            demand <= utilization * usable.map(|(_, node)| node.capacity).sum::<f64>()
        })
    }

    fn has_primary_at(&self, audience: &Audience, site: usize) -> bool {
        audience.first_choices.iter().flatten().any(|id| self.site_of(*id) == site)
    }

    /// Returns the site that a rule ranks first for the audience.
    fn preferred_site(&self, audience: &Audience) -> Option<usize> {
        match (audience.service, audience.home) {
            (Service::Ingest, _) => Some(SINGAPORE),
            (Service::Play, JAKARTA) if self.layout.has_prefer => Some(SINGAPORE),
            (Service::Play, BANGKOK) if self.layout.has_only => Some(BANGKOK),
            _ => None,
        }
    }

    /// Considers only preferred sites that have had no fault, and have never been too small for their rule's clients.
    fn is_rule_overruled(&self, audience: &Audience) -> bool {
        let Some(site) = self.preferred_site(audience) else { return false };
        if self.has_failed[site] || self.is_disturbed[site] || audience.uses_backup_name {
            return false;
        }

        let is_preferred = |choice: &Option<ClusterId>| choice.is_some_and(|id| self.site_of(id) == site);
        let choices = audience.first_choices.iter().zip(&audience.choices);
        let moved = choices.filter(|(first, now)| is_preferred(first) && !is_preferred(now)).count();
        moved > 3 && (audience.service == Service::Ingest || self.have_rules_always_fit)
    }

    pub(super) fn do_rules_fit(&self) -> bool {
        self.fits_within(EASY_LOAD, |audience, node| {
            self.preferred_site(audience).is_none_or(|site| site == node.site)
        })
    }

    fn names_idle_destination(&self, summary: &str) -> bool {
        let Some((subject, destinations)) = summary.split_once("failed over to") else { return false };
        let Some(failed) = SITES.iter().position(|(key, _)| subject.contains(&format!(" {key}"))) else {
            return false;
        };
        // The audiences have too few networks in a share, and none of the other IPv6 address space.
        if self.layout.has_share || self.layout.has_ipv6 {
            return false;
        }

        let audiences = self.audiences.iter().filter(|audience| audience.family == IpFamily::V4);
        let moves = audiences.flat_map(|audience| audience.first_choices.iter().zip(&audience.choices));
        let moved = moves.filter(|(first, _)| first.is_some_and(|id| self.site_of(id) == failed));
        let reached: Vec<usize> = moved.filter_map(|(_, now)| now.map(|id| self.site_of(id))).collect();

        let named = destinations.split(|letter: char| !letter.is_alphabetic());
        named
            .filter_map(|word| SITES.iter().position(|(key, _)| *key == word))
            .any(|site| site != failed && !reached.contains(&site))
    }

    fn site_of(&self, id: ClusterId) -> usize {
        let cluster = &self.sim.snapshot.plan.inventory.cluster(id).key;
        SITES.iter().position(|(key, _)| cluster.starts_with(key)).unwrap()
    }
}

fn describe(audience: &Audience) -> String {
    format!("{:?} {:?} in {}", audience.service, audience.family, SITES[audience.home].1)
}

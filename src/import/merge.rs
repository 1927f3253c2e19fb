//! Merges the routing rules of names, records and datacenters that refer to each other.

use super::model::{ImportedRule, ImportedSite};
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::location::Prefix;

/// The maximum number of rules after merging, which multiplies the rule counts of the parts.
pub(super) const MAX_RULES: usize = 1000;

/// Sites, and the rules that assign clients to them. The first matching rule wins. A client that matches no
/// rule gets no answer.
#[derive(Clone, Debug, Default)]
pub(super) struct SiteRouting {
    pub(super) sites: Vec<ImportedSite>,
    pub(super) rules: Vec<ImportedRule>,
}

impl SiteRouting {
    /// Sends every client to the first of `sites` that is up.
    pub(super) fn from_failover_order(sites: Vec<ImportedSite>) -> SiteRouting {
        let rules = if sites.is_empty() {
            Vec::new()
        } else {
            vec![ImportedRule::from_failover_order(ClientMatch::default(), 0..sites.len())]
        };
        SiteRouting { sites, rules }
    }

    /// Sends every client to the nearest site. Each routing must have a single rule for all clients. Fallback
    /// sites are used only when all primary sites are down.
    pub(super) fn from_nearest(routings: Vec<SiteRouting>) -> SiteRouting {
        let mut merged = SiteRouting::default();
        let mut groups = Vec::<Vec<usize>>::new();
        for routing in routings {
            for (tier, group) in
                merged.absorb_sites(routing).into_iter().take(1).flat_map(|rule| rule.tiers).enumerate()
            {
                groups.resize(groups.len().max(tier + 1), Vec::new());
                groups[tier].extend(group);
            }
        }
        merged.rules.extend(
            (!merged.sites.is_empty()).then(|| ImportedRule { tiers: groups, ..ImportedRule::default() }),
        );
        merged
    }

    /// Routes each client by the area with the lowest `rank` that matches it. An area fails over to each area
    /// that `encloses` it, with that area's own routing.
    pub(super) fn from_areas(
        areas: Vec<(ClientMatch, SiteRouting)>,
        rank: fn(&ClientMatch) -> usize,
        encloses: fn(&ClientMatch, &ClientMatch) -> bool,
    ) -> SiteRouting {
        let mut merged = SiteRouting::default();
        let mut areas: Vec<(ClientMatch, Vec<ImportedRule>)> =
            areas.into_iter().map(|(clients, routing)| (clients, merged.absorb_sites(routing))).collect();
        areas.sort_by_key(|(clients, _)| rank(clients));

        for (clients, own_rules) in &areas {
            let whole_area = [ImportedRule { clients: clients.clone(), ..ImportedRule::default() }];
            let mut rules: Vec<ImportedRule> = cross_rules(&whole_area, own_rules).collect();
            for (_, fallback) in areas.iter().filter(|(wider, _)| encloses(wider, clients)) {
                let mut crossed: Vec<ImportedRule> =
                    cross_rules(&rules, fallback).take(MAX_RULES + 1).collect();
                if !has_catch_all(fallback) {
                    crossed.append(&mut rules);
                }
                rules = crossed;
            }
            merged.rules.extend(rules);
            merged.drop_excess_rules();
        }
        merged
    }

    /// Returns whether there is only one rule, and it matches every client.
    pub(super) fn is_client_independent(&self) -> bool {
        self.rules.len() == 1 && self.rules[0].clients == ClientMatch::default()
    }

    /// Appends the sites of `fallback` to each rule's failover order.
    pub(super) fn append_fallback(&mut self, fallback: SiteRouting) {
        let fallback = self.absorb_sites(fallback);
        if self.rules.is_empty() {
            self.rules = fallback;
            return;
        }
        let mut rules: Vec<ImportedRule> = cross_rules(&self.rules, &fallback).take(MAX_RULES + 1).collect();
        if rules.len() > MAX_RULES {
            // If the rule for all clients is among those dropped, it is kept without the fallback.
            rules.truncate(MAX_RULES);
            self.mark_dropped_rules();
            rules.append(&mut self.rules);
            self.rules = rules;
            return self.drop_excess_rules();
        }
        // A client that matches no rule of `fallback` keeps its current sites.
        if !has_catch_all(&fallback) {
            rules.append(&mut self.rules);
        }
        self.rules = rules;
    }

    /// The rules of `other` apply to clients that match none of the existing rules.
    pub(super) fn append_rules(&mut self, other: SiteRouting) {
        let other = self.absorb_sites(other);
        self.rules.extend(other);
        self.drop_excess_rules();
    }

    /// Drops the rules after the first [`MAX_RULES`], except for one catch-all, and records the loss for a
    /// warning.
    fn drop_excess_rules(&mut self) {
        let excess = self.rules.split_off(self.rules.len().min(MAX_RULES));
        let excess_count = excess.len();
        let catch_all = excess.into_iter().find(|rule| rule.clients == ClientMatch::default());
        if excess_count > usize::from(catch_all.is_some()) {
            self.mark_dropped_rules();
        }
        self.rules.extend(catch_all);
    }

    fn mark_dropped_rules(&mut self) {
        if let Some(site) = self.sites.first_mut() {
            site.has_dropped_rules = true;
        }
    }

    /// Clients that match rules in both get the sites of both, and each address family uses its own. Returns
    /// `None` if the result would have too many rules.
    pub(super) fn merge_other_family(mut self, other: SiteRouting) -> Option<SiteRouting> {
        if self.rules.len() * other.rules.len() + self.rules.len() + other.rules.len() > MAX_RULES {
            return None;
        }
        let other_rules = self.absorb_sites(other);
        // For clients that match rules of only one family.
        let unpaired = self.rules.iter().chain(&other_rules).cloned();
        let rules = cross_rules(&self.rules, &other_rules).chain(unpaired).collect();
        Some(SiteRouting { rules, ..self })
    }

    /// Narrows each rule to `clients`, and drops those that then match no one.
    pub(super) fn restrict_to(mut self, clients: &ClientMatch) -> SiteRouting {
        self.rules.retain_mut(|rule| {
            let common = intersect_clients(&rule.clients, clients);
            common.is_some_and(|common| {
                rule.clients = common;
                true
            })
        });
        self
    }

    /// Appends the sites of `other`, and returns its rules with their site indexes adjusted.
    fn absorb_sites(&mut self, other: SiteRouting) -> Vec<ImportedRule> {
        let offset = self.sites.len();
        self.sites.extend(other.sites);
        let mut rules = other.rules;
        rules.iter_mut().flat_map(|rule| &mut rule.tiers).flatten().for_each(|site| *site += offset);
        rules
    }
}

fn has_catch_all(rules: &[ImportedRule]) -> bool {
    rules.iter().any(|rule| rule.clients == ClientMatch::default())
}

/// Returns a rule for each pair that has clients in common. They get the left rule's sites, and fail over to
/// the right rule's.
fn cross_rules(left: &[ImportedRule], right: &[ImportedRule]) -> impl Iterator<Item = ImportedRule> {
    let pairs = left.iter().flat_map(move |first| right.iter().map(move |second| (first, second)));
    pairs.filter_map(|(first, second)| {
        let clients = intersect_clients(&first.clients, &second.clients)?;
        Some(ImportedRule {
            clients,
            tiers: [&first.tiers[..], &second.tiers].concat(),
            ..ImportedRule::default()
        })
    })
}

/// Returns the intersection of two prefix lists, or `None` if they are disjoint.
fn intersect_prefixes(left: &[Prefix], right: &[Prefix]) -> Option<Vec<Prefix>> {
    let mut common: Vec<Prefix> = Vec::new();
    for (first, second) in left.iter().flat_map(|first| right.iter().map(move |second| (first, second))) {
        let (wide, narrow) =
            if first.prefix_len() <= second.prefix_len() { (first, second) } else { (second, first) };
        if wide.contains(narrow.address()) && !common.contains(narrow) {
            common.push(*narrow);
        }
    }
    (!common.is_empty()).then_some(common)
}

/// Returns the clients that match both `first` and `second`, or `None` if there are none.
pub(super) fn intersect_clients(first: &ClientMatch, second: &ClientMatch) -> Option<ClientMatch> {
    /// An empty list matches every value. Returns `None` if no value matches both.
    fn intersect<T: Clone + PartialEq>(first: &[T], second: &[T]) -> Option<Vec<T>> {
        if first.is_empty() || second.is_empty() {
            return Some([first, second].concat());
        }
        let common: Vec<T> = first.iter().filter(|value| second.contains(value)).cloned().collect();
        (!common.is_empty()).then_some(common)
    }
    Some(ClientMatch {
        continents: intersect(&first.continents, &second.continents)?,
        countries: intersect(&first.countries, &second.countries)?,
        subdivisions: intersect(&first.subdivisions, &second.subdivisions)?,
        asns: intersect(&first.asns, &second.asns)?,
        prefixes: match (&first.prefixes, &second.prefixes) {
            (Some(left), Some(right)) => Some(intersect_prefixes(left, right)?),
            (left, right) => left.as_ref().or(right.as_ref()).cloned(),
        },
    })
}

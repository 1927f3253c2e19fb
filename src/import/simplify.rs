//! Simplifies services by removing unreachable rules and unused sites, and merging rules that have the same sites.

use std::collections::BTreeSet;

use super::merge::intersect_clients;
use super::model::{ImportedRule, ImportedService, ImportedSite};
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::{IpFamily, WEIGHT_MAX};
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Subdivision};

/// The reason for draining a node with weight 0. The minimum weight in steerdns is 1.
const ZERO_WEIGHT_REASON: &str = "weight was 0 in the imported configuration";

/// GeoIP databases disagree on the continents of these countries.
const TRANSCONTINENTAL: [&str; 13] =
    ["AM", "AZ", "CC", "CX", "CY", "EG", "GE", "GL", "KZ", "RU", "TL", "TR", "UM"];

/// Removes unreachable rules and unused sites, merges rules, and scales node weights down to the allowed range.
pub(super) fn simplify_service(service: &mut ImportedService) {
    service.rules = remove_unreachable_rules(std::mem::take(&mut service.rules));

    let referenced: BTreeSet<usize> = service.rules.iter().flat_map(ImportedRule::site_indexes).collect();
    let is_used = |index: &usize| {
        let is_reached = service.rules.is_empty() || referenced.contains(index);
        is_reached && !service.sites[*index].nodes.is_empty()
    };
    let retained: Vec<usize> = (0..service.sites.len()).filter(is_used).collect();

    for rule in &mut service.rules {
        for group in &mut rule.tiers {
            *group = group
                .iter()
                .filter_map(|site| retained.iter().position(|retained| retained == site))
                .collect();
        }
        rule.tiers.retain(|group| !group.is_empty());
        for (site, _) in &mut rule.shares {
            *site = retained.partition_point(|retained| *retained < *site);
        }
    }
    service.rules.retain(|rule| !rule.tiers.is_empty());

    let mut index = 0;
    service.sites.retain(|_| {
        index += 1;
        retained.contains(&(index - 1))
    });

    for site in &mut service.sites {
        let max_weight = site.nodes.iter().map(|node| u64::from(node.weight)).max().unwrap_or(0);
        let mut seen = BTreeSet::new();
        for node in &mut site.nodes {
            // An address can belong to only one node.
            node.addresses.retain(|address| seen.insert(*address));
            if node.weight == 0 && max_weight > 0 {
                node.override_state =
                    node.override_state.take().or_else(|| Some(("drain", ZERO_WEIGHT_REASON.into())));
            }
            let scaled = if max_weight > u64::from(WEIGHT_MAX) {
                u64::from(node.weight) * u64::from(WEIGHT_MAX) / max_weight
            } else {
                node.weight.into()
            };
            node.weight = u32::try_from(scaled).unwrap_or(1).max(1);
        }
        site.nodes.retain(|node| !node.addresses.is_empty() || node.target.is_some());
        site.min_nodes = site.min_nodes.min(site.nodes.len());
        if site.max_answers != 1 && !site.keeps_weights {
            weigh_addresses_equally(site);
        }
    }

    service.rules = merge_rules(std::mem::take(&mut service.rules));
}

/// Unequal weights would shorten the answers. A site that has none in the source gets them from an address that it
/// lists twice, or from the names that it points to.
fn weigh_addresses_equally(site: &mut ImportedSite) {
    for node in &mut site.nodes {
        let count = node.address_count(IpFamily::V4).max(node.address_count(IpFamily::V6));
        node.weight = (count as u32).clamp(1, WEIGHT_MAX);
    }
}

/// Removes the rules that match no client, or only those of one earlier rule. Merging nested routing policies
/// produces both kinds, and `steerdns check` warns about them.
fn remove_unreachable_rules(rules: Vec<ImportedRule>) -> Vec<ImportedRule> {
    let mut reachable: Vec<ImportedRule> = Vec::new();
    for rule in rules {
        let Some(clients) = add_implied_conditions(&rule.clients) else { continue };
        if !reachable.iter().any(|earlier| is_superset(&earlier.clients, &clients)) {
            reachable.push(rule);
        }
    }
    reachable
}

/// Adds the countries of the subdivisions, and the continents of the countries. Returns `None` if they contradict the
/// other conditions.
fn add_implied_conditions(clients: &ClientMatch) -> Option<ClientMatch> {
    let countries = clients.subdivisions.iter().map(Subdivision::country).collect();
    let clients = intersect_clients(clients, &ClientMatch { countries, ..ClientMatch::default() })?;

    let continents: Option<Vec<Continent>> =
        clients.countries.iter().copied().map(certain_continent).collect();
    let continents = continents.unwrap_or_default();
    intersect_clients(&clients, &ClientMatch { continents, ..ClientMatch::default() })
}

fn certain_continent(country: Country) -> Option<Continent> {
    if TRANSCONTINENTAL.contains(&country.code()) { None } else { countries::continent(country) }
}

/// Returns whether each condition of `wider` follows from the same condition of `clients`.
fn is_superset(wider: &ClientMatch, clients: &ClientMatch) -> bool {
    /// An empty list matches every value.
    fn includes<T: PartialEq>(wider: &[T], values: &[T]) -> bool {
        wider.is_empty() || !values.is_empty() && values.iter().all(|value| wider.contains(value))
    }
    let ClientMatch { continents, countries, subdivisions, asns, prefixes } = wider;
    includes(continents, &clients.continents)
        && includes(countries, &clients.countries)
        && includes(subdivisions, &clients.subdivisions)
        && includes(asns, &clients.asns)
        && (prefixes.is_none() || *prefixes == clients.prefixes)
}

/// Merges rules with the same sites within each run of rules that match on the same single criterion. A rule
/// never moves ahead of one that matches some of its clients.
fn merge_rules(rules: Vec<ImportedRule>) -> Vec<ImportedRule> {
    let mut merged: Vec<ImportedRule> = Vec::new();
    let mut run_start = 0;
    for rule in rules {
        let dimension = match_dimension(&rule.clients);
        if merged.last().is_none_or(|last| self::match_dimension(&last.clients) != dimension) {
            run_start = merged.len();
        }
        if dimension.is_none() {
            merged.push(rule);
            continue;
        }

        let run = &mut merged[run_start..];
        let overlap =
            run.iter().rposition(|other| intersect_clients(&other.clients, &rule.clients).is_some());
        let mut candidates = run[overlap.unwrap_or(0)..].iter_mut();
        let same = candidates.find(|other| other.tiers == rule.tiers && other.shares == rule.shares);
        match same {
            Some(same) => {
                same.clients.continents.extend(rule.clients.continents);
                same.clients.countries.extend(rule.clients.countries);
                same.clients.subdivisions.extend(rule.clients.subdivisions);
                same.clients.asns.extend(rule.clients.asns);
            }
            None => merged.push(rule),
        }
    }
    merged
}

/// Returns the only criterion that `clients` matches on: 0 for continents, 1 for countries, 2 for
/// subdivisions, or 3 for AS numbers. Returns `None` for several, none, or prefixes, which can overlap.
fn match_dimension(clients: &ClientMatch) -> Option<u8> {
    let is_set = [
        !clients.continents.is_empty(),
        !clients.countries.is_empty(),
        !clients.subdivisions.is_empty(),
        !clients.asns.is_empty(),
        clients.prefixes.is_some(),
    ];
    let mut dimensions = (0..).zip(is_set).filter(|(_, is_set)| *is_set).map(|(dimension, _)| dimension);
    dimensions.next().filter(|dimension| *dimension < 4 && dimensions.next().is_none())
}

//! Shortens services: removes sites that no client gets, and joins rules with the same sites.

use std::collections::BTreeSet;

use super::draft::{Rule, Service};
use crate::places::cluster::WEIGHT_MAX;
use crate::steering::rules::ClientMatch;

/// The reason for draining a node of weight 0: the least weight in steerdns is 1.
const WEIGHTLESS: &str = "its weight was 0";

/// Removes sites without nodes and those that no client gets, joins rules, and scales weights down to the allowed range.
pub(super) fn reduce(service: &mut Service) {
    let everyone = service.rules.iter().position(|rule| rule.from == ClientMatch::default());
    if let Some(last) = everyone {
        service.rules.truncate(last + 1);
    }
    let named: BTreeSet<usize> = service.rules.iter().flat_map(Rule::all).collect();
    let is_kept = |at: &usize| {
        let is_reached = service.rules.is_empty() || named.contains(at);
        is_reached && !service.sites[*at].nodes.is_empty()
    };
    let kept: Vec<usize> = (0..service.sites.len()).filter(is_kept).collect();
    for rule in &mut service.rules {
        for group in &mut rule.sites {
            *group = group.iter().filter_map(|site| kept.iter().position(|kept| kept == site)).collect();
        }
        rule.sites.retain(|group| !group.is_empty());
        for (site, _) in &mut rule.shares {
            *site = kept.partition_point(|kept| *kept < *site);
        }
    }
    service.rules.retain(|rule| !rule.sites.is_empty());
    let mut at = 0;
    service.sites.retain(|_| {
        at += 1;
        kept.contains(&(at - 1))
    });
    for site in &mut service.sites {
        let heaviest = site.nodes.iter().map(|node| u64::from(node.weight)).max().unwrap_or(0);
        let mut seen = BTreeSet::new();
        for node in &mut site.nodes {
            // An address belongs to one node.
            node.addresses.retain(|address| seen.insert(*address));
            if node.weight == 0 && heaviest > 0 {
                node.held = node.held.take().or_else(|| Some(("drain", WEIGHTLESS.into())));
            }
            let scaled = if heaviest > u64::from(WEIGHT_MAX) {
                u64::from(node.weight) * u64::from(WEIGHT_MAX) / heaviest
            } else {
                node.weight.into()
            };
            node.weight = u32::try_from(scaled).unwrap_or(1).max(1);
        }
        site.nodes.retain(|node| !node.addresses.is_empty() || node.target.is_some());
        site.min_nodes = site.min_nodes.min(site.nodes.len());
    }
    service.rules = gathered(std::mem::take(&mut service.rules));
}

/// Joins rules with the same sites, within a run of rules that all ask for countries alone (or for continents, …). Such rules do not
/// overlap, so their order does not matter.
fn gathered(rules: Vec<Rule>) -> Vec<Rule> {
    let mut gathered: Vec<Rule> = Vec::new();
    let mut run = 0;
    for rule in rules {
        let kind = kind(&rule.from);
        if gathered.last().is_none_or(|last| self::kind(&last.from) != kind) {
            run = gathered.len();
        }
        let is_same = |other: &Rule| other.sites == rule.sites && other.shares == rule.shares;
        let same = gathered[run..].iter_mut().find(|other| kind.is_some() && is_same(other));
        match same {
            Some(same) => {
                same.from.continents.extend(rule.from.continents);
                same.from.countries.extend(rule.from.countries);
                same.from.subdivisions.extend(rule.from.subdivisions);
                same.from.asns.extend(rule.from.asns);
            }
            None => gathered.push(rule),
        }
    }
    gathered
}

/// The number of the only key that a rule asks for. `None`: it asks for several or none, or for prefixes, which may overlap.
fn kind(from: &ClientMatch) -> Option<u8> {
    let is = [
        !from.continents.is_empty(),
        !from.countries.is_empty(),
        !from.subdivisions.is_empty(),
        !from.asns.is_empty(),
        !from.prefixes.is_empty(),
    ];
    let mut kinds = (0..).zip(is).filter(|(_, is)| *is).map(|(kind, _)| kind);
    kinds.next().filter(|kind| *kind < 4 && kinds.next().is_none())
}

//! Merges the A and AAAA routing of one name into one service, in which each family keeps its own answers.
//!
//! An IPv4 site and an IPv6 site become one dual-stack cluster only if they clearly match: see [`SiteRole`].
//! All other sites stay separate, and queries skip those that lack their address family.

use super::merge::SiteRouting;
use super::model::{ImportedRule, ImportedService, ImportedSite, add_node};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::location::GeoPoint;

/// What identifies a site across address families. Two sites match if they have the same role, and no other
/// site has it.
#[derive(PartialEq)]
struct SiteRole {
    name: String,
    location: Option<GeoPoint>,
    has_addresses: bool,
    /// The index of each rule that uses the site, and of the site's tier in that rule.
    tiers: Vec<(usize, usize)>,
}

/// Adds `service`, or merges it into the one with the same name for the other address family. Warns and drops
/// it if the merge needs too many rules.
pub(super) fn add_service(
    services: &mut Vec<ImportedService>,
    service: ImportedService,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let Some(existing) = services.iter_mut().find(|existing| existing.owner == service.owner) else {
        return services.push(service);
    };
    existing.ttl_secs = existing.ttl_secs.min(service.ttl_secs);
    existing.part_spans.push(service.span.clone());
    existing.part_spans.extend_from_slice(&service.part_spans);

    let has_same_clients = existing.rules.len() == service.rules.len()
        && existing.rules.iter().zip(&service.rules).all(|(ours, theirs)| ours.clients == theirs.clients);
    if has_same_clients {
        merge_matching_rules(existing, service, diagnostics);
    } else if let Some(merged) = to_routing(existing).merge_other_family(to_routing(&service)) {
        existing.sites = merged.sites;
        existing.rules = merged.rules;
    } else {
        let message = format!(
            "cannot merge the A and AAAA records for `{}`: the result would have too many routing rules",
            service.owner
        );
        let hint =
            "only the record type that appears first is imported; add the records of the other type manually";
        let warning = Diagnostic::warning(service.span, message).with_hint(hint);
        return diagnostics.push(warning.omitting(1).affecting(&service.owner));
    }

    existing.sites.iter_mut().for_each(|site| site.is_routed_by_family = true);
}

/// Without rules, adds the equivalent rule that sends every client to the nearest site.
fn to_routing(service: &ImportedService) -> SiteRouting {
    let rules = match service.rules.is_empty() {
        true => vec![ImportedRule::from_nearest(ClientMatch::default(), 0..service.sites.len())],
        false => service.rules.clone(),
    };
    SiteRouting { sites: service.sites.clone(), rules }
}

/// Merges `other`, whose rules match the same clients, into `service`, tier by tier.
fn merge_matching_rules(
    service: &mut ImportedService,
    other: ImportedService,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let roles = site_roles(service);
    let other_roles = site_roles(&other);

    let mut new_indexes = Vec::new();
    let mut conflicts = Vec::new();
    for (site, role) in other.sites.into_iter().zip(&other_roles) {
        match (find_unique(&roles, role), find_unique(&other_roles, role)) {
            (Some(index), Some(_)) => {
                conflicts.extend(find_conflicts(&service.sites[index], &site));
                merge_site(&mut service.sites[index], site);
                new_indexes.push(index);
            }
            _ => {
                new_indexes.push(service.sites.len());
                service.sites.push(site);
            }
        }
    }

    for (rule, other_rule) in service.rules.iter_mut().zip(other.rules) {
        rule.tiers.resize(rule.tiers.len().max(other_rule.tiers.len()), Vec::new());
        for (tier, other_tier) in rule.tiers.iter_mut().zip(other_rule.tiers) {
            let indexes = other_tier.into_iter().map(|site| new_indexes[site]);
            tier.extend(indexes.filter(|index| *index >= roles.len()));
        }
    }

    conflicts.sort_unstable();
    conflicts.dedup();
    for (difference, hint) in conflicts {
        let message = format!("the A and AAAA records for `{}` {difference}", service.owner);
        let warning = Diagnostic::warning(other.span.clone(), message).with_hint(hint);
        diagnostics.push(warning.affecting(&service.owner));
    }
}

fn site_roles(service: &ImportedService) -> Vec<SiteRole> {
    let mut roles: Vec<SiteRole> = service
        .sites
        .iter()
        .map(|site| SiteRole {
            name: site.name.clone(),
            location: site.location,
            has_addresses: site.nodes.iter().any(|node| !node.addresses.is_empty()),
            tiers: Vec::new(),
        })
        .collect();
    for (rule_index, rule) in service.rules.iter().enumerate() {
        for (tier_index, tier) in rule.tiers.iter().enumerate() {
            tier.iter().for_each(|site| roles[*site].tiers.push((rule_index, tier_index)));
        }
    }
    roles
}

fn find_unique(roles: &[SiteRole], role: &SiteRole) -> Option<usize> {
    let index = roles.iter().position(|other| other == role)?;
    (!roles[index + 1..].contains(role)).then_some(index)
}

/// Returns a description and a hint for each setting of `other` that is lost by merging it into `site`.
fn find_conflicts(site: &ImportedSite, other: &ImportedSite) -> Vec<(&'static str, &'static str)> {
    let mut conflicts = Vec::new();
    if !other.probes.iter().all(|probe| site.probes.iter().any(|kept| kept.check == probe.check)) {
        conflicts.push((
            "have different health checks",
            "all addresses of a cluster share one health check, so only the check of one record type is \
             used; review the health checks in zones/clusters.toml",
        ));
    }
    if site.max_answers != other.max_answers && has_several_addresses(site) && has_several_addresses(other) {
        conflicts.push((
            "return different numbers of addresses",
            "`answers` applies to both record types; review it in the generated service",
        ));
    }
    conflicts
}

fn merge_site(site: &mut ImportedSite, other: ImportedSite) {
    if !has_several_addresses(site) && has_several_addresses(&other) {
        site.max_answers = other.max_answers;
    }
    site.has_dropped_rules |= other.has_dropped_rules;

    for node in other.nodes {
        // Both families point to the same name.
        let is_known =
            node.target.is_some() && site.nodes.iter().any(|existing| existing.target() == node.target());
        if !is_known {
            add_node(&mut site.nodes, node);
        }
    }
}

/// Returns whether the site's `max_answers` can affect its answers.
fn has_several_addresses(site: &ImportedSite) -> bool {
    site.nodes.len() > 1 || site.nodes.iter().any(|node| node.addresses.len() > 1)
}

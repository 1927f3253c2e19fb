//! Merges the A and AAAA routing of one name into one service, in which each family keeps its own answers.
//!
//! An IPv4 site and an IPv6 site become one dual-stack cluster only if they have the same [`SiteRole`], no other
//! site has it, and both families agree on the failover order. All other sites stay separate, and queries skip those
//! that lack their address family.

use std::collections::BTreeSet;

use super::guess_location::locate_addresses;
use super::merge::SiteRouting;
use super::model::{ImportedRule, ImportedService, ImportedSite, add_node};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::location::{Country, GeoLocation, GeoPoint, Subdivision};

/// What identifies a site across address families.
#[derive(PartialEq)]
struct SiteRole {
    name: String,
    location: Option<GeoPoint>,
    has_addresses: bool,
    /// The indexes of the rules that use the site.
    rules: Vec<usize>,
    /// The site's tier in each of these rules. Empty if the other fields identify the site.
    tiers: Vec<usize>,
    /// Where the addresses geolocate. `None` if the earlier fields identify the site.
    country: Option<Country>,
    /// Like `country`. The two addresses of a machine often differ here, so it is only the last resort.
    subdivision: Option<Subdivision>,
}

/// Indexes of sites, in failover tiers.
type Tiers = Vec<Vec<usize>>;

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

/// Merges `other`, whose rules match the same clients, into `service`.
fn merge_matching_rules(
    service: &mut ImportedService,
    other: ImportedService,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let roles = site_roles(service);
    let other_roles = site_roles(&other);
    let mut matches: Vec<Option<usize>> = other_roles
        .iter()
        .map(|role| find_unique(&other_roles, role).and(find_unique(&roles, role)))
        .collect();

    let tiers = loop {
        let rules = service.rules.iter().zip(&other.rules);
        let merged: Result<Vec<Tiers>, usize> = rules
            .map(|(ours, theirs)| merge_tiers(&ours.tiers, &theirs.tiers, &matches, roles.len()))
            .collect();
        match merged {
            Ok(tiers) => break tiers,
            Err(misplaced) => matches[misplaced] = None,
        }
    };
    service.rules.iter_mut().zip(tiers).for_each(|(rule, tiers)| rule.tiers = tiers);

    let mut conflicts = Vec::new();
    for (site, matching) in other.sites.into_iter().zip(matches) {
        let Some(index) = matching else {
            service.sites.push(site);
            continue;
        };
        conflicts.extend(find_conflicts(&service.sites[index], &site));
        merge_site(&mut service.sites[index], site);
    }

    conflicts.sort_unstable();
    conflicts.dedup();
    for (difference, hint) in conflicts {
        let message = format!("the A and AAAA records for `{}` {difference}", service.owner);
        let warning = Diagnostic::warning(other.span.clone(), message).with_hint(hint);
        diagnostics.push(warning.affecting(&service.owner));
    }
}

/// Interleaves the tiers of one rule, so that each family keeps its order. `matches` has our index for each of their
/// sites that is shared. Their other sites are numbered from `site_count`.
///
/// Fails with their index of a shared site that the families order differently.
fn merge_tiers(
    ours: &[Vec<usize>],
    theirs: &[Vec<usize>],
    matches: &[Option<usize>],
    site_count: usize,
) -> Result<Tiers, usize> {
    let mut merged = Vec::new();
    let mut ours = ours.iter().peekable();
    let mut theirs = theirs.iter().peekable();
    while ours.peek().is_some() || theirs.peek().is_some() {
        let our_sites = ours.peek().copied().into_iter().flatten();
        let our_shared: BTreeSet<usize> = our_sites
            .filter_map(|site| matches.iter().position(|matching| *matching == Some(*site)))
            .collect();
        let their_sites = theirs.peek().copied().into_iter().flatten();
        let their_shared: BTreeSet<usize> =
            their_sites.copied().filter(|site| matches[*site].is_some()).collect();

        // A tier with shared sites waits until the other family reaches them.
        let (our_tier, their_tier) = match our_shared.symmetric_difference(&their_shared).next() {
            None => (ours.next(), theirs.next()),
            Some(_) if our_shared.is_empty() && ours.peek().is_some() => (ours.next(), None),
            Some(_) if their_shared.is_empty() && theirs.peek().is_some() => (None, theirs.next()),
            Some(misplaced) => return Err(*misplaced),
        };

        let mut tier = our_tier.cloned().unwrap_or_default();
        for &site in their_tier.into_iter().flatten().filter(|site| matches[**site].is_none()) {
            tier.push(site_count + matches[..site].iter().filter(|matching| matching.is_none()).count());
        }
        merged.push(tier);
    }
    Ok(merged)
}

fn site_roles(service: &ImportedService) -> Vec<SiteRole> {
    let mut roles = Vec::new();
    for site in &service.sites {
        let has_addresses = site.nodes.iter().any(|node| !node.addresses.is_empty());
        let name = site.name.clone();
        roles.push(SiteRole {
            name,
            location: site.location,
            has_addresses,
            rules: Vec::new(),
            tiers: Vec::new(),
            country: None,
            subdivision: None,
        });
    }
    for (index, rule) in service.rules.iter().enumerate() {
        rule.site_indexes().for_each(|site| roles[site].rules.push(index));
    }

    let is_ambiguous: Vec<bool> =
        roles.iter().map(|role| role.name.is_empty() || find_unique(&roles, role).is_none()).collect();
    for (index, tier) in service.rules.iter().flat_map(|rule| rule.tiers.iter().enumerate()) {
        tier.iter().filter(|site| is_ambiguous[**site]).for_each(|site| roles[*site].tiers.push(index));
    }

    // The sites of `pickclosest` share a tier. A site in an unknown country could be any of them.
    let alike: Vec<usize> =
        (0..roles.len()).filter(|site| find_unique(&roles, &roles[*site]).is_none()).collect();
    let locations: Option<Vec<GeoLocation>> =
        alike.iter().map(|site| locate_addresses(&service.sites[*site])).collect();
    let locations = locations.unwrap_or_default();
    for (site, location) in alike.into_iter().zip(&locations) {
        roles[site].country = location.country;
        if locations.iter().filter(|other| other.country == location.country).count() > 1 {
            roles[site].subdivision = location.subdivision;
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
    site.keeps_weights |= other.keeps_weights || other.max_answers == 1 && has_several_addresses(&other);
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

//! Handles external targets: names without addresses in the imported zones, such as a CDN's.
//!
//! A service that points to one answers with a CNAME. Each name becomes a cluster with `target`, and weights
//! between names become shares.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::model::{CommentReason, ImportedNode, ImportedRule, ImportedService, ImportedSite, ImportedZone};
use super::zonefile::remove_record;
use steerdns_config::diagnostic::render;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;
use steerdns_core::dns::zone::tree::non_alias_target;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::steering::service::GENERATED_LABEL;
use steerdns_core::steering::slots::SHARE_BUCKETS;
use steerdns_core::topology::cluster::IpFamily;

/// Returns whether `service` sends some clients to a host name, and therefore answers all clients with a
/// CNAME.
fn has_external_target(service: &ImportedService) -> bool {
    service.sites.iter().any(|site| site.target().is_some())
}

/// Returns the second-level label, such as `cloudfront` for `d111111abcdef8.cloudfront.net`.
pub(super) fn provider_name(name: &Name) -> String {
    let label = name.labels().nth(name.label_count().saturating_sub(2));
    label.map(|label| String::from_utf8_lossy(label).into_owned()).unwrap_or_default()
}

/// Removes what cannot coexist with a service that answers with a CNAME, with a warning for each.
pub(super) fn drop_cname_conflicts(zones: &mut [ImportedZone], diagnostics: &mut Vec<Diagnostic>) {
    let mut aliases: HashMap<Name, SourceSpan> = HashMap::new();
    for service in
        zones.iter_mut().flat_map(|zone| &mut zone.services).filter(|service| has_external_target(service))
    {
        drop_ipv6_only_sites(service, diagnostics);
        aliases.insert(service.owner.clone(), service.span.clone());
    }
    for zone in zones {
        let first_alias = aliases.iter().find(|(owner, _)| owner.is_within(&zone.origin));
        let generated = first_alias
            .and_then(|(_, span)| Some((zone.origin.prepend_label(GENERATED_LABEL.as_bytes())?, span)));
        let mut warnings = Vec::new();
        for index in (0..zone.records.len()).rev() {
            let Some((message, hint, service_span)) =
                find_cname_conflict(&zone.records[index], &aliases, generated.as_ref())
            else {
                continue;
            };
            let span =
                remove_record(zone, index, CommentReason::Skipped).unwrap_or_else(|| service_span.clone());
            warnings.push(Diagnostic::warning(span, message).with_hint(hint).omitting(1));
        }
        diagnostics.extend(warnings.into_iter().rev());
    }
}

/// A CNAME applies to both families, and steerdns selects it by the IPv4 addresses. Warns about each dropped
/// site.
fn drop_ipv6_only_sites(service: &mut ImportedService, diagnostics: &mut Vec<Diagnostic>) {
    for site in &mut service.sites {
        let first = site.nodes.iter().flat_map(|node| &node.addresses).next();
        let Some(first) = first else { continue };
        if site.has_family(IpFamily::V4) {
            continue;
        }
        let message = format!(
            "`{}` returns a CNAME to some clients, but sends other clients to the IPv6-only site \
             at `{first}`",
            service.owner
        );
        let hint = "the IPv6-only site is not imported, because a CNAME applies to both IPv4 and IPv6 \
             queries; replace the site with a dual-stack cluster";
        diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint).omitting(1));
        site.nodes.retain(|node| node.target.is_some());
    }
}

/// Returns a message, a hint and the service's span if `record` conflicts with one of `aliases`, the services
/// that answer with a CNAME. Records at or below `generated`, the subdomain reserved for per-cluster CNAME
/// targets, conflict too.
fn find_cname_conflict<'a>(
    record: &Record,
    aliases: &'a HashMap<Name, SourceSpan>,
    generated: Option<&(Name, &'a SourceSpan)>,
) -> Option<(String, &'static str, &'a SourceSpan)> {
    let owner = &record.owner;
    let (record_type, data) = render::format_record(record);
    if let Some(service) = aliases.get(owner) {
        let message = format!(
            "`{owner}` is served as a CNAME, which cannot coexist with its {record_type} record `{}` (RFC \
             2181 §10.1)",
            format_value(&data)
        );
        return Some((message, "not imported; move the record to another name", service));
    }
    if let Some((target, service)) =
        non_alias_target(record).and_then(|target| aliases.get_key_value(&target))
    {
        let message = format!(
            "the {record_type} record for `{owner}` points to `{target}`, which is served as a CNAME (RFC \
             2181 §10.3)"
        );
        return Some((message, "not imported; point the record to a name that has address records", service));
    }
    let (generated, service) = generated.filter(|(generated, _)| owner.is_within(generated))?;
    let message = format!(
        "the {record_type} record for `{owner}` is under `{generated}`, which is reserved for generated \
         cluster names"
    );
    Some((message, "not imported; move the record to another name", service))
}

/// Gives every external host name a site of its own, because a cluster has either nodes or one `target`.
/// Weights become shares of the original site's traffic.
pub(super) fn split_sites_by_target(service: &mut ImportedService, diagnostics: &mut Vec<Diagnostic>) {
    if !has_external_target(service) {
        return;
    }
    if service.rules.is_empty() {
        service.rules.push(ImportedRule::from_nearest(ClientMatch::default(), 0..service.sites.len()));
    }

    // The parts of each site with their weights, highest weight first.
    let mut parts: Vec<Vec<(usize, u32)>> = Vec::new();
    for site in std::mem::take(&mut service.sites) {
        let (sites, weights): (Vec<ImportedSite>, Vec<u32>) = split_site(site).into_iter().unzip();
        parts.push((service.sites.len()..).zip(weights).collect());
        service.sites.extend(sites);
    }

    let mut has_lost_weights = false;
    let mut has_raised_shares = false;
    for rule in &mut service.rules {
        for group in std::mem::take(&mut rule.tiers) {
            let tier_parts: Vec<&[(usize, u32)]> =
                group.iter().map(|site| &parts[*site][..]).filter(|parts| !parts.is_empty()).collect();
            match tier_parts[..] {
                [] => continue,
                [parts] if parts.len() > 1 && rule.tiers.is_empty() => {
                    let weights: Vec<u32> = parts.iter().map(|(_, weight)| *weight).collect();
                    has_raised_shares |= has_negligible_weight(&weights);
                    rule.shares =
                        parts.iter().map(|(site, _)| *site).zip(weights_to_shares(&weights)).collect();
                }
                _ => has_lost_weights |= tier_parts.iter().any(|parts| parts.len() > 1),
            }
            // If the part with the highest weight is down, the next one takes over.
            let mut fallbacks: Vec<(usize, u32)> =
                tier_parts.iter().flat_map(|parts| &parts[1..]).copied().collect();
            fallbacks.sort_by_key(|(_, weight)| Reverse(*weight));
            rule.tiers.push(tier_parts.iter().map(|parts| parts[0].0).collect());
            rule.tiers.extend(fallbacks.into_iter().map(|(site, _)| vec![site]));
        }
    }

    let mut warn = |problem: &str, hint| {
        let message = format!("`{}` {problem}", service.owner);
        diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
    };
    if has_raised_shares {
        warn(
            "has targets with a traffic share of less than 0.1%",
            "each of these targets is imported with the minimum share of 0.1%",
        );
    }
    if has_lost_weights {
        warn(
            "has weights that cannot be imported, because steerdns selects its targets by \
             failover order or distance",
            "the targets are imported in failover order, starting with the highest weight; to \
             split traffic between the targets, add a rule with `share`",
        );
    }
}

/// Returns one site for the nodes with addresses and one for each host name, with their weights, highest
/// first.
fn split_site(mut site: ImportedSite) -> Vec<(ImportedSite, u32)> {
    let (target_nodes, address_nodes): (Vec<ImportedNode>, Vec<ImportedNode>) =
        std::mem::take(&mut site.nodes).into_iter().partition(|node| node.target.is_some());
    let is_only_node = target_nodes.len() == 1 && address_nodes.is_empty();

    let mut parts: Vec<(ImportedSite, u32)> = Vec::new();
    if !address_nodes.is_empty() {
        // The IPv6 address of the same machine may be a separate node.
        let weights =
            address_nodes.iter().filter(|node| node.address_count(IpFamily::V4) > 0).map(|node| node.weight);
        let weight = weights.fold(0, u32::saturating_add);
        parts.push((ImportedSite { nodes: address_nodes, ..site.clone() }, weight));
    }

    for node in target_nodes {
        let Some(target) = &node.target else { continue };
        let same = parts.iter_mut().find(|(part, _)| part.target() == Some(&target.name));
        if let Some((_, weight)) = same {
            *weight = weight.saturating_add(node.weight);
            continue;
        }

        let has_letters = |name: &&String| name.bytes().any(|byte| byte.is_ascii_alphabetic());
        let name = std::iter::once(&node.name).chain(is_only_node.then_some(&site.name)).find(has_letters);
        let name = name.cloned().unwrap_or_else(|| provider_name(&target.name));
        let probes = target.probes.clone().unwrap_or_else(|| site.probes.clone());
        let location = site.location;
        let weight = node.weight;
        parts.push((
            ImportedSite { name, location, probes, nodes: vec![node], ..ImportedSite::default() },
            weight,
        ));
    }

    parts.sort_by_key(|(_, weight)| Reverse(*weight));
    parts
}

/// Returns whether the share of any nonzero weight, in steps of 0.1%, would round to zero.
fn has_negligible_weight(weights: &[u32]) -> bool {
    let sum: u64 = weights.iter().copied().map(u64::from).sum();
    weights.iter().any(|weight| *weight > 0 && u64::from(*weight) * u64::from(SHARE_BUCKETS) * 2 < sum)
}

/// Returns shares in tenths of a percent that add up to 100%. Every nonzero weight gets at least 0.1%. A
/// weight of 0 gets nothing, unless all are 0, which splits evenly.
fn weights_to_shares(weights: &[u32]) -> Vec<u16> {
    let all_zero = weights.iter().all(|weight| *weight == 0);
    let weights: Vec<f64> =
        weights.iter().map(|weight| if all_zero { 1.0 } else { f64::from(*weight) }).collect();
    let scale = f64::from(SHARE_BUCKETS) / weights.iter().sum::<f64>();
    let exact: Vec<f64> = weights.iter().map(|weight| weight * scale).collect();
    let min_share = |exact: f64| if exact > 0.0 { 1.0 } else { 0.0 };
    let mut shares: Vec<f64> = exact.iter().map(|exact| exact.round().max(min_share(*exact))).collect();
    loop {
        let missing = f64::from(SHARE_BUCKETS) - shares.iter().sum::<f64>();
        if missing == 0.0 {
            return shares.into_iter().map(|share| share as u16).collect();
        }
        let step = missing.signum();
        // How much closer the step moves a share to its exact value.
        let gain = |index: &usize| match shares[*index] + step < min_share(exact[*index]) {
            true => f64::NEG_INFINITY,
            false => (exact[*index] - shares[*index]) * step,
        };
        let Some(index) = (0..shares.len()).max_by(|a, b| gain(a).total_cmp(&gain(b))) else {
            return Vec::new();
        };
        shares[index] += step;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_tenths_of_a_percent_that_add_up_to_all_clients() {
        for (weights, tenths) in [
            (&[90, 10][..], &[900, 100][..]),
            (&[1, 1, 1], &[333, 333, 334]),
            (&[2, 0], &[1000, 0]),
            (&[0, 0], &[500, 500]),
            (&[1_000_000, 1, 1], &[998, 1, 1]),
            (&[7; 6], &[167, 167, 167, 167, 166, 166]),
        ] {
            assert_eq!(weights_to_shares(weights), tenths, "{weights:?}");
        }
        assert!(has_negligible_weight(&[10_000, 1]) && !has_negligible_weight(&[999, 1]));
    }

    #[test]
    fn share_rounding_terminates_with_more_than_1000_weights() {
        assert_eq!(weights_to_shares(&[1; 1001]).iter().map(|share| u32::from(*share)).sum::<u32>(), 1000);
    }
}

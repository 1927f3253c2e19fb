//! Handles the ways in which steerdns answers differently from the source.
//!
//! All clients get addresses, and all clusters of a service have the same limit on their number. If only some
//! sites have IPv6, either all clients get it or none.

use std::net::IpAddr;

use super::model::{ImportedNode, ImportedRule, ImportedService, ImportedSite};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::IpFamily;

const MAX_LISTED: usize = 6;

/// Makes every client get addresses, and warns about those that got none from the source. Whether a name has
/// addresses must not depend on the client (RFC 7871 §7.4).
pub(super) fn ensure_all_clients_answered(service: &mut ImportedService, diagnostics: &mut Vec<Diagnostic>) {
    let is_answered =
        |rule: &ImportedRule| rule.site_indexes().any(|index| !service.sites[index].nodes.is_empty());
    let is_catch_all = |rule: &ImportedRule| rule.clients == ClientMatch::default();
    let has_catch_all =
        service.rules.is_empty() || service.rules.iter().any(|rule| is_catch_all(rule) && is_answered(rule));
    let mut unanswered: Vec<String> = service
        .rules
        .iter()
        .filter(|rule| !is_answered(rule) && (has_catch_all || !is_catch_all(rule)))
        .map(|rule| describe_clients(&rule.clients))
        .collect();
    if !has_catch_all {
        unanswered.push(ELSEWHERE.into());
    }
    if unanswered.is_empty() {
        return;
    }

    let mut rules = std::mem::take(&mut service.rules);
    rules.retain(is_answered);
    if !has_catch_all {
        rules.push(ImportedRule::from_nearest(ClientMatch::default(), catch_all_sites(service, &rules)));
    }
    let last = rules
        .last()
        .map(ImportedRule::site_indexes)
        .into_iter()
        .flatten()
        .map(|index| describe_site(&service.sites[index]));
    let last: Vec<String> = last.collect();
    service.rules = rules;

    let outcome = match &last[..last.len().min(MAX_LISTED)] {
        _ if has_catch_all => "the answer from the next matching rule".into(),
        [only] => only.clone(),
        several => format!("the nearest of {}", join_with_and(several)),
    };
    let owner = &service.owner;
    let clients = join_with_and(&unanswered);
    let message = match service.has_omitted_fallback {
        true => format!("no answer of `{owner}` is imported for clients {clients}"),
        false => format!("in the source configuration, `{owner}` returns no addresses to clients {clients}"),
    };
    let hint = format!("steerdns returns addresses to every client, so the affected clients get {outcome}");
    diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
}

/// Returns the sites for clients that match none of `rules`. Avoids sites with private addresses or meant for
/// specific networks, because they may be usable only there.
fn catch_all_sites(service: &ImportedService, rules: &[ImportedRule]) -> Vec<usize> {
    let geo_sites =
        rules.iter().filter(|rule| rule.clients.prefixes.is_none()).flat_map(ImportedRule::site_indexes);
    let all_sites = || 0..service.sites.len();
    let is_public = |index: &usize| {
        let addresses = || service.sites[*index].nodes.iter().flat_map(|node| &node.addresses);
        service.sites[*index].target().is_some()
            || addresses().next().is_some() && !addresses().any(is_private)
    };
    let mut candidates: Vec<usize> = geo_sites.filter(is_public).collect();
    if candidates.is_empty() {
        candidates = all_sites().filter(is_public).collect();
    }
    if candidates.is_empty() {
        candidates = all_sites().collect();
    }
    candidates.sort_unstable();
    candidates.dedup();
    candidates
}

/// Returns whether `address` is private (RFC 1918), unique local, loopback or link-local.
pub(super) fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_private() || v4.is_loopback() || v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local(),
    }
}

fn join_with_and(parts: &[String]) -> String {
    match parts {
        [rest @ .., last] if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        parts => parts.concat(),
    }
}

/// Describes a site by its first address, or else its target, or else its name.
fn describe_site(site: &ImportedSite) -> String {
    let first = site.nodes.iter().flat_map(|node| &node.addresses).next().map(ToString::to_string);
    let first = first.or_else(|| site.target().map(ToString::to_string));
    first.map_or_else(|| site.name.clone(), |first| format!("`{first}`"))
}

const ELSEWHERE: &str = "outside the configured locations";

/// Returns a phrase that follows the word "clients", such as "in `DE` and `FR`".
fn describe_clients(clients: &ClientMatch) -> String {
    let format_values = |values: Vec<String>| {
        let more = values.len().saturating_sub(MAX_LISTED);
        let listed = values.into_iter().take(MAX_LISTED).map(|value| format!("`{value}`"));
        let rest = (more > 0).then(|| format!("{more} more"));
        let listed: Vec<String> = listed.chain(rest).collect();
        (!listed.is_empty()).then(|| format!("in {}", join_with_and(&listed)))
    };
    let parts = [
        format_values(clients.listed_prefixes().iter().map(ToString::to_string).collect()),
        format_values(clients.asns.iter().map(|asn| format!("AS{asn}")).collect()),
        format_values(clients.subdivisions.iter().map(ToString::to_string).collect()),
        format_values(clients.countries.iter().map(ToString::to_string).collect()),
        format_values(clients.continents.iter().map(|continent| continent.code().to_owned()).collect()),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { ELSEWHERE.into() } else { parts.join(" ") }
}

/// Returns the lowest answer limit of any site. But if another site returns all its addresses and has more than
/// that, the size of the largest site is used.
pub(super) fn choose_answer_count(service: &ImportedService, diagnostics: &mut Vec<Diagnostic>) -> usize {
    let size = |site: &ImportedSite| {
        IpFamily::ALL.map(|family| site.address_count(family)).into_iter().max().unwrap_or(0)
    };
    let largest = service.sites.iter().map(size).max().unwrap_or(1);
    let (limited, unlimited): (Vec<&ImportedSite>, Vec<&ImportedSite>) =
        service.sites.iter().partition(|site| (1..size(site)).contains(&site.max_answers));
    let Some(min_limit) = limited.iter().map(|site| site.max_answers).min() else { return largest };
    let limit = if unlimited.iter().any(|site| size(site) > min_limit) { largest } else { min_limit };

    let mut warn = |message: String, hint: String| {
        diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
    };
    if limited
        .iter()
        .any(|site| site.max_answers > limit || longest_answer(site).min(limit) > site.max_answers)
    {
        let message = format!("`{}` returns more addresses at some sites than at others", service.owner);
        let hint = format!("imported as `answers = {limit}`, which applies to all clusters of the service");
        warn(message, hint);
    }

    let is_several = |site: &ImportedSite| {
        if site.max_answers != 1 {
            return false;
        }
        let nodes = site.nodes.iter();
        let mut counts = nodes.map(|node| IpFamily::ALL.map(|family| node.address_count(family)));
        counts.any(|counts| counts.into_iter().any(|count| count > 1))
    };
    if service.sites.iter().any(is_several) {
        let message =
            format!("`{}` has a weighted group that returns multiple addresses in one answer", service.owner);
        warn(message, "steerdns selects each address separately, by weight".into());
    }
    limit
}

/// Returns how many addresses the weights of a healthy site allow in one answer.
fn longest_answer(site: &ImportedSite) -> usize {
    let mut longest = 1;
    for family in IpFamily::ALL {
        let nodes = site.nodes.iter().filter(|node| node.is_in_rotation() && node.address_count(family) > 0);
        let total: usize = nodes.clone().map(|node| node.weight as usize).sum();
        // The addresses of a node share its weight.
        let lengths = nodes.map(|node| total * node.address_count(family) / node.weight.max(1) as usize);
        longest = longest.max(lengths.min().unwrap_or(0));
    }
    longest
}

/// `far` answers AAAA queries from the sites with IPv6, and `off` serves no AAAA records. Returns `None` if
/// all sites or none have IPv6.
pub(super) fn choose_ipv6_setting(
    service: &ImportedService,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<&'static str> {
    let address_sites = || service.sites.iter().filter(|site| site.target().is_none());
    let ipv6_count = address_sites().filter(|site| site.has_family(IpFamily::V6)).count();
    if ipv6_count == 0 || ipv6_count == address_sites().count() {
        return None;
    }

    let nearest = [ImportedRule::from_nearest(ClientMatch::default(), 0..service.sites.len())];
    let rules = if service.rules.is_empty() { &nearest[..] } else { &service.rules[..] };
    let has_ipv6 = |index: usize| {
        service.sites[index].target().is_some() || service.sites[index].has_family(IpFamily::V6)
    };
    let always_gets_ipv6 = |rule: &ImportedRule| {
        rule.site_indexes().all(has_ipv6)
            || rule.site_indexes().any(|index| has_ipv6(index) && service.sites[index].is_routed_by_family)
    };
    if rules.iter().all(always_gets_ipv6) {
        return Some("far");
    }

    // Without failures, clients get the first tier that is in rotation.
    let normally_gets_ipv6 = |rule: &ImportedRule| {
        let first =
            rule.tiers.iter().find(|tier| tier.iter().any(|index| is_in_rotation(&service.sites[*index])));
        always_gets_ipv6(rule) || first.is_some_and(|tier| tier.iter().copied().all(has_ipv6))
    };
    let keeps_ipv6 = rules.iter().all(normally_gets_ipv6)
        || (0..service.sites.len()).any(|index| is_ipv6_only(service, index));

    let message = format!("`{}` has IPv6 addresses at only some sites", service.owner);
    let hint = if keeps_ipv6 {
        "imported as `ipv6 = \"far\"`, so the clients of a site without IPv6 get another site's AAAA records; \
         set `ipv6 = \"off\"` to disable AAAA records"
    } else {
        "imported as `ipv6 = \"off\"` so that IPv6 clients are not sent to a distant cluster; to serve \
         AAAA records, add IPv6 addresses to all clusters or set `ipv6 = \"far\"`"
    };
    diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
    Some(if keeps_ipv6 { "far" } else { "off" })
}

fn is_in_rotation(site: &ImportedSite) -> bool {
    site.nodes.iter().any(ImportedNode::is_in_rotation)
}

/// Returns whether the source gives the clients of this site only AAAA records.
fn is_ipv6_only(service: &ImportedService, site_index: usize) -> bool {
    let site = &service.sites[site_index];
    let has_ipv4 = |index: usize| service.sites[index].has_family(IpFamily::V4);
    // The rule for all clients proves nothing, because the import may have added it.
    let pairs_with_ipv4 = |rule: &ImportedRule| {
        rule.clients != ClientMatch::default()
            && rule.site_indexes().any(|index| index == site_index)
            && rule.site_indexes().any(has_ipv4)
    };
    let gets_ipv4 =
        has_ipv4(site_index) || site.is_routed_by_family && service.rules.iter().any(pairs_with_ipv4);
    site.has_family(IpFamily::V6) && !gets_ipv4
}

//! Names without addresses in the imported zones, such as a CDN's. A service that leads to one answers CNAME. Each name becomes a cluster
//! with `target`, and weights between names become shares.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::draft::{Fate, Node, Rule, Service, Site, Zone};
use super::master::remove;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::dns::zone::tree::non_alias_target;
use crate::files::issue::show;
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::places::cluster::IpFamily;
use crate::steering::rules::ClientMatch;
use crate::steering::service::GENERATED_LABEL;
use crate::steering::slots::SHARE_BUCKETS;

/// Whether a service leads some clients to a name, and so answers all of them with a CNAME.
fn leads_out(service: &Service) -> bool {
    service.sites.iter().any(|site| site.target().is_some())
}

/// What a cluster that is reached by a name is called if the source has no word for it: the domain of its operator, such as `cloudfront`
/// for `d111111abcdef8.cloudfront.net`.
pub(super) fn provider(name: &Name) -> String {
    let label = name.labels().nth(name.label_count().saturating_sub(2));
    label.map(|label| String::from_utf8_lossy(label).into_owned()).unwrap_or_default()
}

/// Leaves out what cannot be in the same zones as a service that answers CNAME, with a remark for each.
pub(super) fn make_room(zones: &mut [Zone], remarks: &mut Vec<Issue>) {
    let mut aliases: HashMap<Name, At> = HashMap::new();
    for service in zones.iter_mut().flat_map(|zone| &mut zone.services).filter(|service| leads_out(service)) {
        without_ipv4(service, remarks);
        aliases.insert(service.owner.clone(), service.at.clone());
    }
    for zone in zones {
        let makes = aliases.iter().find(|(owner, _)| owner.is_within(&zone.origin));
        let made =
            makes.and_then(|(_, at)| Some((zone.origin.prepend_label(GENERATED_LABEL.as_bytes())?, at)));
        let mut found = Vec::new();
        for at in (0..zone.records.len()).rev() {
            let Some((what, remedy, service)) = fault(&zone.records[at], &aliases, made.as_ref()) else {
                continue;
            };
            let place = remove(zone, at, Fate::LeftOut).unwrap_or_else(|| service.clone());
            found.push(Issue::warning(place, what).remedy(remedy));
        }
        remarks.extend(found.into_iter().rev());
    }
}

/// Leaves out sites whose addresses are all IPv6: a CNAME holds for both families, and steerdns chooses it by the IPv4 addresses.
fn without_ipv4(service: &mut Service, remarks: &mut Vec<Issue>) {
    for site in &mut service.sites {
        let first = site.nodes.iter().flat_map(|node| &node.addresses).next();
        let Some(first) = first.filter(|_| !site.has(IpFamily::V4)) else { continue };
        let what =
            format!("`{}` leads some clients to names, and others to `{first}`, without IPv4", service.owner);
        let remedy = "left out: one CNAME holds for both families; add a cluster with both";
        remarks.push(Issue::warning(service.at.clone(), what).remedy(remedy));
        site.nodes.retain(|node| node.target.is_some());
    }
}

/// Why a record cannot be in a zone, what to do, and the service that is the reason. `made` is the name below which
/// steerdns makes names for clusters.
fn fault<'a>(
    record: &Record,
    aliases: &'a HashMap<Name, At>,
    made: Option<&(Name, &'a At)>,
) -> Option<(String, &'static str, &'a At)> {
    let owner = &record.owner;
    let (kind, data) = show::record(record);
    if let Some(service) = aliases.get(owner) {
        let what = format!(
            "`{owner}` leads clients to names by a CNAME, beside which its {kind} `{}` cannot stand (RFC 2181 §10.1)",
            shown(&data)
        );
        return Some((what, "left out: move the record to another name", service));
    }
    if let Some((to, service)) = non_alias_target(record).and_then(|to| aliases.get_key_value(&to)) {
        let what = format!("the {kind} of `{owner}` leads to `{to}`, which answers CNAME (RFC 2181 §10.3)");
        return Some((what, "left out: name a host with addresses", service));
    }
    let (made, service) = made.filter(|(made, _)| owner.is_within(made))?;
    let what = format!("the {kind} of `{owner}` is below `{made}`, where steerdns makes names for clusters");
    Some((what, "left out: move the record to another name", service))
}

/// Makes a site of each name, since a cluster has either nodes or one `target`.
pub(super) fn divide(service: &mut Service, remarks: &mut Vec<Issue>) {
    if !leads_out(service) {
        return;
    }
    if service.rules.is_empty() {
        service.rules.push(Rule::nearest(ClientMatch::default(), 0..service.sites.len()));
    }
    // The parts of each site with their weights, the heaviest first.
    let mut parts: Vec<Vec<(usize, u32)>> = Vec::new();
    for site in std::mem::take(&mut service.sites) {
        let (sites, weights): (Vec<Site>, Vec<u32>) = parts_of(site).into_iter().unzip();
        parts.push((service.sites.len()..).zip(weights).collect());
        service.sites.extend(sites);
    }
    let (mut is_lost, mut is_raised) = (false, false);
    for rule in &mut service.rules {
        for group in std::mem::take(&mut rule.sites) {
            let own: Vec<&[(usize, u32)]> =
                group.iter().map(|site| &parts[*site][..]).filter(|parts| !parts.is_empty()).collect();
            match own[..] {
                [] => continue,
                [parts] if parts.len() > 1 && rule.sites.is_empty() => {
                    let weights: Vec<u32> = parts.iter().map(|(_, weight)| *weight).collect();
                    is_raised |= is_below_a_part(&weights);
                    rule.shares = parts.iter().map(|(site, _)| *site).zip(shares(&weights)).collect();
                }
                _ => is_lost |= own.iter().any(|parts| parts.len() > 1),
            }
            // If the heaviest is down, the next one takes over.
            let mut others: Vec<(usize, u32)> = own.iter().flat_map(|parts| &parts[1..]).copied().collect();
            others.sort_by_key(|(_, weight)| Reverse(*weight));
            rule.sites.push(own.iter().map(|parts| parts[0].0).collect());
            rule.sites.extend(others.into_iter().map(|(site, _)| vec![site]));
        }
    }
    let mut remark = |what: &str, remedy| {
        let what = format!("`{}` {what}", service.owner);
        remarks.push(Issue::warning(service.at.clone(), what).remedy(remedy));
    };
    if is_raised {
        remark(
            "has names that get less than 0.1 % of its clients",
            "here they get 0.1 %, the smallest share",
        );
    }
    if is_lost {
        remark(
            "has weights between names that only take over, or that are chosen by distance",
            "here the heaviest of them comes first: where the others matter, give them a `share` in a rule of their own",
        );
    }
}

/// The nodes with addresses as one site, and each name as another, with their weights; the heaviest first.
fn parts_of(mut site: Site) -> Vec<(Site, u32)> {
    let (named, own): (Vec<Node>, Vec<Node>) =
        std::mem::take(&mut site.nodes).into_iter().partition(|node| node.target.is_some());
    let is_alone = named.len() == 1 && own.is_empty();
    let mut parts: Vec<(Site, u32)> = Vec::new();
    if !own.is_empty() {
        // An IPv6 address of the same machine may be a node of its own.
        let weights = own.iter().filter(|node| node.count(IpFamily::V4) > 0).map(|node| node.weight);
        let weight = weights.fold(0, u32::saturating_add);
        parts.push((Site { nodes: own, ..site.clone() }, weight));
    }
    for node in named {
        let Some(target) = &node.target else { continue };
        let same = parts.iter_mut().find(|(part, _)| part.target() == Some(&target.name));
        if let Some((_, weight)) = same {
            *weight = weight.saturating_add(node.weight);
            continue;
        }
        let is_word = |name: &&String| name.bytes().any(|octet| octet.is_ascii_alphabetic());
        let name = std::iter::once(&node.name).chain(is_alone.then_some(&site.name)).find(is_word);
        let name = name.cloned().unwrap_or_else(|| provider(&target.name));
        let probes = target.probes.clone().unwrap_or_else(|| site.probes.clone());
        let (place, weight) = (site.place, node.weight);
        parts.push((Site { name, place, probes, nodes: vec![node], ..Site::default() }, weight));
    }
    parts.sort_by_key(|(_, weight)| Reverse(*weight));
    parts
}

/// Whether a weight stands for so few clients that its share would be rounded to nothing.
fn is_below_a_part(weights: &[u32]) -> bool {
    let sum: u64 = weights.iter().copied().map(u64::from).sum();
    weights.iter().any(|weight| *weight > 0 && u64::from(*weight) * u64::from(SHARE_BUCKETS) * 2 < sum)
}

/// Weights as tenths of a percent, which add up to 100 %. Only a weight of 0 gets none, unless all have 0.
fn shares(weights: &[u32]) -> Vec<u16> {
    let are_idle = weights.iter().all(|weight| *weight == 0);
    let weights: Vec<f64> =
        weights.iter().map(|weight| if are_idle { 1.0 } else { f64::from(*weight) }).collect();
    let part = f64::from(SHARE_BUCKETS) / weights.iter().sum::<f64>();
    let exact: Vec<f64> = weights.iter().map(|weight| weight * part).collect();
    let least = |exact: f64| if exact > 0.0 { 1.0 } else { 0.0 };
    let mut shares: Vec<f64> = exact.iter().map(|exact| exact.round().max(least(*exact))).collect();
    loop {
        let missing = f64::from(SHARE_BUCKETS) - shares.iter().sum::<f64>();
        if missing == 0.0 {
            return shares.into_iter().map(|share| share as u16).collect();
        }
        let step = missing.signum();
        // How much nearer to its weight the step brings a share.
        let gain = |at: &usize| match shares[*at] + step < least(exact[*at]) {
            true => f64::NEG_INFINITY,
            false => (exact[*at] - shares[*at]) * step,
        };
        let Some(at) = (0..shares.len()).max_by(|one, other| gain(one).total_cmp(&gain(other))) else {
            return Vec::new();
        };
        shares[at] += step;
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
            assert_eq!(shares(weights), tenths, "{weights:?}");
        }
        assert!(is_below_a_part(&[10_000, 1]) && !is_below_a_part(&[999, 1]));
    }

    #[test]
    fn more_names_than_parts_end_the_division_all_the_same() {
        assert_eq!(shares(&[1; 1001]).iter().map(|share| u32::from(*share)).sum::<u32>(), 1000);
    }
}

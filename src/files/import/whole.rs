//! Ways in which answers differ from the source's: all clients get addresses, all clusters of a service answer with the same number of
//! them, and where only some places have IPv6, all clients get it or none.

use std::net::IpAddr;

use super::draft::{Rule, Service, Site};
use crate::files::issue::Issue;
use crate::places::cluster::IpFamily;
use crate::steering::rules::ClientMatch;

/// The most values that a remark names.
const NAMED_MAX: usize = 6;

/// Gives everyone an answer, since the existence of addresses never depends on the client (RFC 7871 §7.4), and tells who had none.
pub(super) fn answer_everyone(service: &mut Service, remarks: &mut Vec<Issue>) {
    let is_answered = |rule: &Rule| rule.all().any(|at| !service.sites[at].nodes.is_empty());
    let mut without: Vec<String> =
        service.rules.iter().filter(|rule| !is_answered(rule)).map(|rule| whom(&rule.from)).collect();
    let is_whole = service.rules.is_empty()
        || service.rules.iter().any(|rule| rule.from == ClientMatch::default() && is_answered(rule));
    if !is_whole {
        without.retain(|whom| whom != ELSEWHERE);
        without.push(ELSEWHERE.into());
    }
    if without.is_empty() {
        return;
    }
    let mut rules = std::mem::take(&mut service.rules);
    rules.retain(is_answered);
    if !is_whole {
        rules.push(Rule::nearest(ClientMatch::default(), others(service, &rules)));
    }
    let last = rules.last().map(Rule::all).into_iter().flatten().map(|at| named(&service.sites[at]));
    let last: Vec<String> = last.collect();
    service.rules = rules;
    let fate = match &last[..last.len().min(NAMED_MAX)] {
        _ if is_whole => "what clients around them get".into(),
        [one] => one.clone(),
        several => format!("the nearest of {}", joined(several)),
    };
    let what = format!("`{}` has no addresses there for clients {}", service.owner, joined(&without));
    let remedy = format!("whether a name has addresses never depends on the client: they get {fate}");
    remarks.push(Issue::warning(service.at.clone(), what).remedy(remedy));
}

/// The sites for clients that had none: without those for single networks, whose addresses may be of use there alone.
fn others(service: &Service, rules: &[Rule]) -> Vec<usize> {
    let for_places = rules.iter().filter(|rule| rule.from.prefixes.is_empty()).flat_map(Rule::all);
    let all = || 0..service.sites.len();
    let is_public = |at: &usize| {
        let addresses = || service.sites[*at].nodes.iter().flat_map(|node| &node.addresses);
        service.sites[*at].target().is_some() || addresses().next().is_some() && !addresses().any(is_private)
    };
    let mut found: Vec<usize> = for_places.filter(is_public).collect();
    if found.is_empty() {
        found = all().filter(is_public).collect();
    }
    if found.is_empty() {
        found = all().collect();
    }
    found.sort_unstable();
    found.dedup();
    found
}

fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_private() || v4.is_loopback() || v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local(),
    }
}

/// `a, b and c`, of parts that have their backticks.
fn joined(parts: &[String]) -> String {
    match parts {
        [rest @ .., last] if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        parts => parts.concat(),
    }
}

/// The address or the name that stands for a site in a sentence.
fn named(site: &Site) -> String {
    let first = site.nodes.iter().flat_map(|node| &node.addresses).next().map(ToString::to_string);
    let first = first.or_else(|| site.target().map(ToString::to_string));
    first.map_or_else(|| site.name.clone(), |first| format!("`{first}`"))
}

const ELSEWHERE: &str = "elsewhere";

/// The clients of a rule, in words that follow "clients".
fn whom(from: &ClientMatch) -> String {
    let shown = |values: Vec<String>| {
        let more = values.len().saturating_sub(NAMED_MAX);
        let named = values.into_iter().take(NAMED_MAX).map(|value| format!("`{value}`"));
        let rest = (more > 0).then(|| format!("{more} more"));
        let named: Vec<String> = named.chain(rest).collect();
        (!named.is_empty()).then(|| format!("in {}", joined(&named)))
    };
    let parts = [
        shown(from.prefixes.iter().map(ToString::to_string).collect()),
        shown(from.asns.iter().map(|asn| format!("AS{asn}")).collect()),
        shown(from.subdivisions.iter().map(ToString::to_string).collect()),
        shown(from.countries.iter().map(ToString::to_string).collect()),
        shown(from.continents.iter().map(|continent| continent.code().to_owned()).collect()),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { ELSEWHERE.into() } else { parts.join(" ") }
}

/// How many addresses an answer has: the lowest limit of a site, since weights share out clients only if an answer lacks some addresses.
/// But if another site answers with all of its addresses, and has more than that, the answer has room for the largest site.
pub(super) fn answers(service: &Service, remarks: &mut Vec<Issue>) -> usize {
    let size = |site: &Site| IpFamily::ALL.map(|family| site.count(family)).into_iter().max().unwrap_or(0);
    let largest = service.sites.iter().map(size).max().unwrap_or(1);
    let limited = service.sites.iter().filter(|site| (1..size(site)).contains(&site.answers));
    let Some(least) = limited.map(|site| site.answers).min() else { return largest };
    let mut remark = |what: String, remedy: String| {
        remarks.push(Issue::warning(service.at.clone(), what).remedy(remedy));
    };
    let is_larger = |site: &Site| site.answers == 0 && size(site) > least;
    if service.sites.iter().any(is_larger) {
        let what = format!(
            "some sites of `{}` answer with all of their addresses, others with fewer",
            service.owner
        );
        let remedy = format!(
            "here each answer has up to {largest}: `answers` holds for all clusters of a service, turn it down where weights matter"
        );
        remark(what, remedy);
        return largest;
    }
    let is_several = |site: &Site| {
        let nodes = site.nodes.iter().filter(|_| site.answers == 1);
        let mut counts = nodes.map(|node| IpFamily::ALL.map(|family| node.count(family)));
        counts.any(|counts| counts.into_iter().any(|count| count > 1))
    };
    if service.sites.iter().any(is_several) {
        let what = format!("`{}` answers several addresses that share one weight together", service.owner);
        remark(what, "here a client gets one of them: each answer has one address, by weight".into());
    }
    least
}

/// The setting `ipv6` of a service, if only some of its sites have IPv6.
pub(super) fn ipv6(service: &Service, remarks: &mut Vec<Issue>) -> Option<&'static str> {
    let own = || service.sites.iter().filter(|site| site.target().is_none());
    let without = |family| own().filter(|site| !site.has(family)).count();
    let count = own().count();
    if without(IpFamily::V6) == 0 || without(IpFamily::V6) == count {
        return None;
    }
    let has_ipv6 = |rule: &Rule| {
        let mut sites = rule.all().map(|at| &service.sites[at]);
        sites.any(|site| site.target().is_some() || site.has(IpFamily::V6))
    };
    // Whether the source itself names a site with IPv6 for every client.
    let is_said = service.rules.iter().any(|rule| rule.from == ClientMatch::default())
        && service.rules.iter().all(has_ipv6);
    if is_said {
        return Some("far");
    }
    let what = format!("`{}` has IPv6 addresses in some places alone", service.owner);
    let (word, remedy) = match without(IpFamily::V4) {
        0 => (
            "off",
            "AAAA is left out, so that nobody is sent far away for it; give all clusters IPv6, or write `ipv6 = \"far\"`",
        ),
        // Some sites have only IPv6.
        _ => ("far", "who had none gets them, too; `ipv6 = \"off\"` answers nobody an AAAA"),
    };
    remarks.push(Issue::warning(service.at.clone(), what).remedy(remedy));
    Some(word)
}

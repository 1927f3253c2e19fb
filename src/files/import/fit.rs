//! Leaves out what a source accepts and steerdns refuses, with a remark for each, so that the new files load.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use super::draft::{Probe, Service, Zone};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::CheckKind;

/// Makes the services of all zones fit.
pub(super) fn fit(zones: &mut [Zone], remarks: &mut Vec<Issue>) {
    let origins: HashSet<Name> = zones.iter().map(|zone| zone.origin.clone()).collect();
    for zone in zones {
        let origin = zone.origin.clone();
        let cuts = zone.records.iter().filter(|record| match record.rtype {
            rtype::NS => record.owner != origin,
            other => other == rtype::DNAME,
        });
        let cuts: HashMap<Name, u16> = cuts.map(|record| (record.owner.clone(), record.rtype)).collect();
        let mut owners = HashSet::new();
        zone.retain_services(|service| {
            let twice = (!owners.insert(service.owner.clone())).then(|| "is steered twice".into());
            if let Some(why) = twice.or_else(|| hidden(&service.owner, &origin, &origins, &cuts)) {
                let what = format!("`{}` {why}", service.owner);
                remarks.push(Issue::warning(service.at.clone(), what).remedy("this service is left out"));
                return false;
            }
            addresses(service, remarks);
            service.sites.iter_mut().flat_map(|site| &mut site.probes).for_each(|own| request(own, remarks));
            let targets =
                service.sites.iter_mut().flat_map(|site| &mut site.nodes).flat_map(|node| &mut node.target);
            targets.flat_map(|target| &mut target.probes).flatten().for_each(|own| request(own, remarks));
            service.sites.iter().any(|site| !site.nodes.is_empty())
        });
    }
}

/// Why the zone `origin` does not answer for a name. `cuts` has the owners of its delegations and DNAMEs, with that type.
fn hidden(owner: &Name, origin: &Name, origins: &HashSet<Name>, cuts: &HashMap<Name, u16>) -> Option<String> {
    if !owner.is_within(origin) {
        return Some(format!("lies outside the zone `{origin}`"));
    }
    let mut above =
        std::iter::successors(Some(owner.clone()), Name::parent).take_while(|name| name.is_within(origin));
    above.find_map(|name| match cuts.get(&name) {
        _ if name != *origin && origins.contains(&name) => Some(format!("belongs to the zone `{name}`")),
        Some(&rtype::NS) => Some(format!("is below the delegation of `{name}`")),
        Some(_) if name != *owner => Some(format!("is below the DNAME of `{name}`")),
        _ => None,
    })
}

/// Leaves out addresses that no node can have, such as the `0.0.0.0` with which some sources turn clients away.
fn addresses(service: &mut Service, remarks: &mut Vec<Issue>) {
    let is_of_node = |address: &IpAddr| match address {
        IpAddr::V4(v4) => !v4.is_unspecified() && !v4.is_multicast() && !v4.is_broadcast(),
        IpAddr::V6(v6) => !v6.is_unspecified() && !v6.is_multicast() && v6.to_ipv4_mapped().is_none(),
    };
    for site in &mut service.sites {
        for node in &mut site.nodes {
            for address in node.addresses.extract_if(.., |address| !is_of_node(address)) {
                let what = format!("`{}` answers `{address}`, which no node can have", service.owner);
                remarks.push(
                    Issue::warning(service.at.clone(), what)
                        .remedy("left out: its clients get other addresses"),
                );
            }
        }
        site.nodes.retain(|node| !node.addresses.is_empty() || node.target.is_some());
    }
}

/// Leaves out the parts of a check's request that HTTP or the file of clusters cannot hold.
fn request(probe: &mut Probe, remarks: &mut Vec<Issue>) {
    let (CheckKind::Http(http) | CheckKind::Https(http, _)) = &mut probe.check.kind else { return };
    let mut lost = |what: String| {
        remarks.push(Issue::warning(probe.at.clone(), what).remedy("the check is imported without it"))
    };
    let is_of = |text: &str, more: &[u8]| {
        !text.is_empty() && text.bytes().all(|octet| octet.is_ascii_alphanumeric() || more.contains(&octet))
    };
    if let Some(host) = http.host.take_if(|host| !is_of(host, b"-._:[]")) {
        lost(format!("`{}` is no host name", shown(&host)));
    }
    if http.body.take_if(|body| body.contains(char::is_control)).is_some() {
        lost("the text that this check expects has control characters".into());
    }
    // A header may be a secret, so the remark does not show it.
    let count = http.headers.len();
    http.headers.retain(|(name, value)| is_of(name, b"!#$%&'*+-.^_`|~") && !value.contains(char::is_control));
    if http.headers.len() < count {
        lost("a header of this check has characters that HTTP does not allow".into());
    }
}

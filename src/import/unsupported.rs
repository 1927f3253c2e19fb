//! Drops what the source accepts but steerdns rejects, so that the generated files load. Warns about each
//! item.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use super::model::{ImportedProbe, ImportedService, ImportedZone};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::health::check::CheckKind;

/// Drops duplicate and unreachable services, invalid node addresses, and invalid parts of HTTP checks.
pub(super) fn drop_unsupported(zones: &mut [ImportedZone], diagnostics: &mut Vec<Diagnostic>) {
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
            let duplicate = (!owners.insert(service.owner.clone()))
                .then(|| "has more than one steering configuration".into());
            if let Some(reason) =
                duplicate.or_else(|| not_served_reason(&service.owner, &origin, &origins, &cuts))
            {
                let message = format!("`{}` {reason}", service.owner);
                diagnostics.push(
                    Diagnostic::warning(service.span.clone(), message)
                        .with_hint("this service is not imported")
                        .omitting(1),
                );
                return false;
            }
            drop_invalid_addresses(service, diagnostics);
            service
                .sites
                .iter_mut()
                .flat_map(|site| &mut site.probes)
                .for_each(|probe| sanitize_http_request(probe, diagnostics));
            let targets =
                service.sites.iter_mut().flat_map(|site| &mut site.nodes).flat_map(|node| &mut node.target);
            targets
                .flat_map(|target| &mut target.probes)
                .flatten()
                .for_each(|probe| sanitize_http_request(probe, diagnostics));
            service.sites.iter().any(|site| !site.nodes.is_empty())
        });
    }
}

/// Returns why the zone `origin` does not answer for `owner`, or `None` if it does.
///
/// `origins` holds all imported zones. `cuts` maps the owners of the zone's delegations and DNAMEs to that
/// record type.
fn not_served_reason(
    owner: &Name,
    origin: &Name,
    origins: &HashSet<Name>,
    cuts: &HashMap<Name, u16>,
) -> Option<String> {
    if !owner.is_within(origin) {
        return Some(format!("is outside zone `{origin}`"));
    }
    let mut ancestors =
        std::iter::successors(Some(owner.clone()), Name::parent).take_while(|name| name.is_within(origin));
    ancestors.find_map(|name| match cuts.get(&name) {
        _ if name != *origin && origins.contains(&name) => Some(format!("belongs to zone `{name}`")),
        Some(&rtype::NS) => Some(format!("is hidden by the delegation at `{name}`")),
        Some(_) if name != *owner => Some(format!("is hidden by the DNAME record at `{name}`")),
        _ => None,
    })
}

/// Removes unspecified, multicast, broadcast and IPv4-mapped addresses. Some DNS products use `0.0.0.0` to
/// block clients.
fn drop_invalid_addresses(service: &mut ImportedService, diagnostics: &mut Vec<Diagnostic>) {
    let is_usable = |address: &IpAddr| match address {
        IpAddr::V4(v4) => !v4.is_unspecified() && !v4.is_multicast() && !v4.is_broadcast(),
        IpAddr::V6(v6) => !v6.is_unspecified() && !v6.is_multicast() && v6.to_ipv4_mapped().is_none(),
    };
    for site in &mut service.sites {
        for node in &mut site.nodes {
            for address in node.addresses.extract_if(.., |address| !is_usable(address)) {
                let message =
                    format!("`{}` returns `{address}`, which is not a valid node address", service.owner);
                diagnostics.push(
                    Diagnostic::warning(service.span.clone(), message)
                        .with_hint(
                            "the address is not imported; clients receive only the remaining addresses",
                        )
                        .omitting(1),
                );
            }
        }
        site.nodes.retain(|node| !node.addresses.is_empty() || node.target.is_some());
    }
}

/// Removes the host name, expected body and headers where they contain characters that are invalid in HTTP or
/// in clusters.toml.
fn sanitize_http_request(probe: &mut ImportedProbe, diagnostics: &mut Vec<Diagnostic>) {
    let (CheckKind::Http(http) | CheckKind::Https(http, _)) = &mut probe.check.kind else { return };
    let mut warn = |message: String| {
        diagnostics.push(
            Diagnostic::warning(probe.span.clone(), message)
                .with_hint("the health check is imported without this setting")
                .omitting(1),
        )
    };
    let is_valid = |text: &str, extra_chars: &[u8]| {
        !text.is_empty()
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || extra_chars.contains(&byte))
    };
    if let Some(host) = http.host.take_if(|host| !is_valid(host, b"-._:[]")) {
        warn(format!("invalid hostname `{}` in health check", format_value(&host)));
    }
    if http.body.take_if(|body| body.contains(char::is_control)).is_some() {
        warn("the health check's expected response body contains control characters".into());
    }
    // A header may contain a secret, so the warning does not quote it.
    let count = http.headers.len();
    http.headers
        .retain(|(name, value)| is_valid(name, b"!#$%&'*+-.^_`|~") && !value.contains(char::is_control));
    if http.headers.len() < count {
        warn("a health check header contains characters that are not allowed in HTTP".into());
    }
}

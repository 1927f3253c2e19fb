//! Converts the Traffic Manager routing methods that depend on the client's location or network.

use std::net::IpAddr;

use crate::merge::SiteRouting;
use crate::model::ImportedRule;
use crate::terraform::regions;
use crate::terraform::state::{TerraformState, consume_attrs, nested_blocks, string_attr, string_list_attr};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Prefix, Subdivision};

/// The most specific location wins, and its clients get no other endpoint.
pub(super) fn convert_geographic_routing(
    endpoints: Vec<(&SourceValue, SiteRouting)>,
    diagnostics: &mut Vec<Diagnostic>,
) -> SiteRouting {
    let mut ranked: Vec<(usize, SiteRouting)> = Vec::new();
    for (endpoint, routing) in endpoints {
        // Subdivisions, countries, the Middle East, continents, all clients.
        let mut ranks: [Option<ClientMatch>; 5] = Default::default();
        if string_list_attr(endpoint, "geo_mappings").is_empty() {
            diagnostics.push(endpoint.reject(
                "the endpoint has no `geo_mappings`",
                "the endpoint is not imported; Traffic Manager does not serve it either",
            ));
        }
        for code in string_list_attr(endpoint, "geo_mappings") {
            let continent = code
                .strip_prefix("GEO-")
                .and_then(|suffix| Continent::parse(if suffix == "AP" { "OC" } else { suffix }));
            if let Some(continent) = continent {
                ranks[3].get_or_insert_default().continents.push(continent);
            } else if code == "GEO-ME" {
                ranks[2] = Some(regions::parse_area_codes(regions::MIDDLE_EAST));
            } else if code == "WORLD" {
                ranks[4] = Some(ClientMatch::default());
            } else if let Some(country) = Country::parse(code).filter(countries::is_known_country) {
                ranks[1].get_or_insert_default().countries.push(country);
            } else if let Some(subdivision) = Subdivision::parse(code) {
                ranks[0].get_or_insert_default().subdivisions.push(subdivision);
            } else {
                diagnostics.push(
                    endpoint
                        .warning(
                            format!("unknown location `{}`", format_value(code)),
                            "the location is not imported because it matches no clients",
                        )
                        .omitting(1),
                );
            }
        }

        let client_matches =
            ranks.into_iter().enumerate().filter_map(|(rank, clients)| Some((rank, clients?)));
        ranked.extend(client_matches.map(|(rank, clients)| (rank, routing.clone().restrict_to(&clients))));
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    let mut combined = SiteRouting::default();
    ranked.into_iter().for_each(|(_, routing)| combined.append_rules(routing));
    combined
}

/// Sends each client to the nearest endpoint. `state` has the regions of the resources that endpoints point
/// to.
pub(super) fn convert_performance_routing(
    endpoints: Vec<(&SourceValue, SiteRouting)>,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> SiteRouting {
    let has_choice = endpoints.len() > 1;
    let mut routings = Vec::new();
    let mut locations = Vec::new();
    for (endpoint, mut routing) in endpoints {
        if !routing.is_client_independent() {
            diagnostics.push(endpoint.reject(
                "cannot convert the endpoint's nested profile, because both the nested profile and its parent \
                 route by client location or network",
                "the endpoint is not imported; add rules for it manually",
            ));
            continue;
        }

        let target = string_attr(endpoint, "target_resource_id").and_then(|id| state.find_by_id(id));
        let region =
            string_attr(endpoint, "endpoint_location").or_else(|| string_attr(&target?.value, "location"));
        let location = region.and_then(regions::region_location);
        if let [site] = &mut routing.sites[..] {
            site.location = location.or(site.location);
        } else {
            routing.sites.iter_mut().for_each(|site| site.location = site.location.or(location));
        }

        if has_choice && routing.sites.len() > 1 {
            diagnostics.push(endpoint.warning(
                "Traffic Manager fails over within the endpoint's nested profile first, but steerdns may fail \
                 over to another endpoint first",
                "to keep clients within the nested profile's clusters, add a rule for their locations",
            ));
        }
        if location.is_some() && locations.contains(&location) {
            diagnostics.push(endpoint.warning(
                "Traffic Manager splits traffic between the endpoints in one region, but steerdns routes \
                 each client to the nearest cluster",
                "to split the traffic, move the nodes of that region into one cluster",
            ));
        }
        locations.push(location);
        routings.push(routing);
    }

    SiteRouting::from_nearest(routings)
}

/// An endpoint without subnets serves all other clients, and is the fallback for endpoints that are down.
pub(super) fn convert_subnet_routing(
    endpoints: Vec<(&SourceValue, SiteRouting)>,
    diagnostics: &mut Vec<Diagnostic>,
) -> SiteRouting {
    let mut combined = SiteRouting::default();
    let mut fallback = SiteRouting::default();
    for (endpoint, routing) in endpoints {
        let networks = nested_blocks(endpoint, "subnet");
        let parsed: Option<Vec<Vec<Prefix>>> = networks.iter().map(subnet_to_prefixes).collect();
        match parsed {
            _ if networks.is_empty() => fallback.append_fallback(routing),
            Some(parsed) => {
                combined.append_rules(routing.restrict_to(&ClientMatch::from_prefixes(parsed.concat())))
            }
            None => diagnostics.push(endpoint.reject(
                "the endpoint has a `subnet` that is not a valid address range",
                "the endpoint is not imported",
            )),
        }
    }
    if !fallback.sites.is_empty() {
        combined.rules.push(ImportedRule::default());
        combined.append_fallback(fallback);
    }
    combined
}

/// Covers the range from `first` to `last`, or `first` with the prefix length `scope`.
fn subnet_to_prefixes(subnet: &SourceValue) -> Option<Vec<Prefix>> {
    let first: IpAddr = string_attr(subnet, "first")?.parse().ok()?;
    let address_bits: u8 = if first.is_ipv4() { 32 } else { 128 };
    let Some(last) = string_attr(subnet, "last") else {
        let is_valid_scope = |bits: &u8| *bits > 0 || first.is_unspecified();
        return Some(vec![Prefix::new_masked(
            first,
            subnet.get_number("scope").filter(is_valid_scope).unwrap_or(address_bits).min(address_bits),
        )]);
    };
    consume_attrs(subnet, "scope");
    let number = |address: IpAddr| match address {
        IpAddr::V4(v4) => u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    };
    let last =
        last.parse().ok().filter(|last: &IpAddr| last.is_ipv4() == first.is_ipv4() && *last >= first)?;
    let mut next = Some(number(first));
    let last = number(last);
    let mut prefixes = Vec::new();
    while let Some(start) = next.filter(|start| *start <= last) {
        // The largest prefix that starts here and ends within the range.
        let host_bits = start.trailing_zeros().min((last - start).saturating_add(1).ilog2());
        let address =
            if address_bits == 32 { IpAddr::V4((start as u32).into()) } else { IpAddr::V6(start.into()) };
        prefixes.push(Prefix::new_masked(address, address_bits - host_bits as u8));
        next = start.checked_add(1 << host_bits);
    }
    Some(prefixes)
}

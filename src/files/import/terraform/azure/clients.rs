//! Routing methods of Traffic Manager that look at the client: its place, or its network.

use std::net::IpAddr;

use crate::files::import::choice::Choice;
use crate::files::import::draft::Rule;
use crate::files::import::terraform::regions;
use crate::files::import::terraform::state::{blocks, text, texts};
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, Prefix, Subdivision};
use crate::steering::rules::ClientMatch;

/// Geographic routing: the narrowest place decides, and its clients get no other endpoint.
pub(super) fn by_place(parts: Vec<(&Value, Choice)>, remarks: &mut Vec<Issue>) -> Choice {
    let mut ranked: Vec<(usize, Choice)> = Vec::new();
    for (endpoint, choice) in parts {
        // Subdivisions, countries, the Middle East, continents, everybody.
        let mut ranks: [Option<ClientMatch>; 5] = Default::default();
        if texts(endpoint, "geo_mappings").is_empty() {
            remarks.push(
                endpoint
                    .remark("the endpoint has no `geo_mappings`", "left out: nobody gets it there, either"),
            );
        }
        for code in texts(endpoint, "geo_mappings") {
            let continent = code
                .strip_prefix("GEO-")
                .and_then(|own| Continent::parse(if own == "AP" { "OC" } else { own }));
            if let Some(continent) = continent {
                ranks[3].get_or_insert_default().continents.push(continent);
            } else if code == "GEO-ME" {
                ranks[2] = Some(regions::within(regions::MIDDLE_EAST));
            } else if code == "WORLD" {
                ranks[4] = Some(ClientMatch::default());
            } else if let Some(country) = Country::parse(code).filter(countries::is_known_country) {
                ranks[1].get_or_insert_default().countries.push(country);
            } else if let Some(subdivision) = Subdivision::parse(code) {
                ranks[0].get_or_insert_default().subdivisions.push(subdivision);
            } else {
                remarks.push(
                    endpoint.remark(format!("`{}` is no place", shown(code)), "left out: no client is there"),
                );
            }
        }
        let froms = ranks.into_iter().enumerate().filter_map(|(rank, from)| Some((rank, from?)));
        ranked.extend(froms.map(|(rank, from)| (rank, choice.clone().within(&from))));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut all = Choice::default();
    ranked.into_iter().for_each(|(_, choice)| all.otherwise(choice));
    all
}

/// Subnet routing. An endpoint without networks has all other clients, and takes over from those that are down.
pub(super) fn by_network(parts: Vec<(&Value, Choice)>, remarks: &mut Vec<Issue>) -> Choice {
    let (mut all, mut others) = (Choice::default(), Choice::default());
    for (endpoint, choice) in parts {
        let networks = blocks(endpoint, "subnet");
        let read: Option<Vec<Vec<Prefix>>> = networks.iter().map(prefixes).collect();
        match read {
            _ if networks.is_empty() => others.then(choice),
            Some(read) => all
                .otherwise(choice.within(&ClientMatch { prefixes: read.concat(), ..ClientMatch::default() })),
            None => {
                remarks.push(endpoint.remark(
                    "a `subnet` of this endpoint is no range of addresses",
                    "the endpoint is left out",
                ))
            }
        }
    }
    if !others.sites.is_empty() {
        all.rules.push(Rule::default());
        all.then(others);
    }
    all
}

/// The networks from `first` to `last`, or of the length `scope`.
fn prefixes(subnet: &Value) -> Option<Vec<Prefix>> {
    let first: IpAddr = text(subnet, "first")?.parse().ok()?;
    let width: u8 = if first.is_ipv4() { 32 } else { 128 };
    let Some(last) = text(subnet, "last") else {
        let is_all = |bits: &u8| *bits > 0 || first.is_unspecified();
        return Some(vec![Prefix::new_masked(
            first,
            subnet.number_of("scope").filter(is_all).unwrap_or(width).min(width),
        )]);
    };
    let number = |address: IpAddr| match address {
        IpAddr::V4(v4) => u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    };
    let last =
        last.parse().ok().filter(|last: &IpAddr| last.is_ipv4() == first.is_ipv4() && *last >= first)?;
    let (mut next, last, mut found) = (Some(number(first)), number(last), Vec::new());
    while let Some(at) = next.filter(|at| *at <= last) {
        // The largest network that begins here and ends within the range.
        let free = at.trailing_zeros().min((last - at).saturating_add(1).ilog2());
        let address = if width == 32 { IpAddr::V4((at as u32).into()) } else { IpAddr::V6(at.into()) };
        found.push(Prefix::new_masked(address, width - free as u8));
        next = at.checked_add(1 << free);
    }
    Some(found)
}

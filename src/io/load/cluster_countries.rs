//! Determines the country of clusters near a border, and reports those whose country is ambiguous.
//!
//! Only the `country` key or a geofeed changes the country. GeoIP databases often place a hosting provider's block
//! in its home country, so they only confirm or question what the coordinates suggest.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::geo_data::GeoData;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::validate::DefinitionSpans;
use steerdns_core::authority::plan::Plan;
use steerdns_core::steering::distance::DistanceModel;
use steerdns_core::topology::cluster::{Cluster, Inventory};
use steerdns_core::topology::geo::backbone::border_detour_km;
use steerdns_core::topology::geo::location::Country;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::site_country::{
    is_near, likely_country, neighboring_countries, plausible_countries, possible_countries,
};

/// A wrong country is worth a note if it adds about 20 ms.
const MIN_DETOUR_KM: f64 = 1600.0;

pub(super) fn assign_countries(inventory: &mut Inventory, geo_data: &GeoData) {
    let lookup = |address: IpAddr| geofeed_country(geo_data, address);
    let has_geofeeds = !geo_data.geofeeds.is_empty();
    for cluster in inventory.clusters.iter_mut().filter(|cluster| has_geofeeds && cluster.country.is_none()) {
        let Some(possible) = cluster.location.map(possible_countries).filter(|possible| possible.len() > 1)
        else {
            continue;
        };
        let stated = &node_countries(cluster, lookup) & &possible;
        cluster.country = if stated.len() == 1 { stated.first().copied() } else { None };
    }
}

pub(super) fn lint_countries(
    plan: &Plan,
    spans: &DefinitionSpans,
    geo_data: &GeoData,
    locations: &LocationTable,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let policies = plan
        .policies
        .iter()
        .filter(|policy| policy.distance == DistanceModel::Backbone && policy.clusters.len() > 1);
    for id in policies.flat_map(|policy| &policy.clusters).collect::<BTreeSet<_>>() {
        let cluster = plan.inventory.cluster(*id);
        let (Some(point), Some(Some(span))) = (cluster.location, spans.locations.get(usize::from(id.0)))
        else {
            continue;
        };
        if let Some(stated) = cluster.country {
            if !is_near(point, stated) {
                let message = format!(
                    "the `country` of cluster `{}` is {stated}, which is far from its `place`",
                    cluster.key
                );
                let hint = format!("`place` is in {}", likely_country(point));
                diagnostics.push(Diagnostic::note(span.clone(), message).with_hint(hint));
            }
            continue;
        }

        let assumed = likely_country(point);
        let locate = |address: IpAddr| locations.lookup(address).country;
        // Geofeeds take precedence in `locations`, which is much faster to search.
        let ignored = node_countries(cluster, |address| {
            locate(address).filter(|country| *country != assumed && !geo_data.geofeeds.is_empty())?;
            geofeed_country(geo_data, address).filter(|country| *country != assumed)
        });
        let (finding, others) = if ignored.is_empty() {
            let located = &node_countries(cluster, locate) & &possible_countries(point);
            let mut others = if located.is_empty() { plausible_countries(point) } else { located };
            others.extend(neighboring_countries(point));
            others.retain(|other| {
                *other != assumed && border_detour_km(point, *other, assumed) >= MIN_DETOUR_KM
            });
            ("but may be in", others)
        } else {
            ("ignoring a geofeed that places its nodes in", ignored)
        };

        if !others.is_empty() {
            let others = others.iter().map(Country::code).collect::<Vec<_>>().join(" or ");
            let message =
                format!("cluster `{}` is assumed to be in {assumed}, {finding} {others}", cluster.key);
            let hint = "set `country` on the cluster, because a wrong country sends nearby clients elsewhere";
            diagnostics.push(Diagnostic::note(span.clone(), message).with_hint(hint));
        }
    }
}

fn geofeed_country(geo_data: &GeoData, address: IpAddr) -> Option<Country> {
    let geofeeds: Vec<_> = geo_data.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
    LocationTable::from_sources([], &geofeeds).lookup(address).country
}

/// Each of an inventory's `networks` counts with its first address.
fn node_countries(cluster: &Cluster, lookup: impl Fn(IpAddr) -> Option<Country>) -> BTreeSet<Country> {
    if cluster.is_external() {
        return BTreeSet::new();
    }

    let configured = cluster.configured_nodes().flat_map(|node| &node.addresses).map(|address| address.ip);
    let networks =
        cluster.discovery.iter().flat_map(|discovery| &discovery.networks).map(|network| network.address());
    configured.chain(networks).filter_map(lookup).collect()
}

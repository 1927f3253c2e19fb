//! Reports clusters whose addresses geolocate far from their configured `place`.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use steerdns_config::clusters::location::format_point;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::validate::DefinitionSpans;
use steerdns_core::steering::client::overlaps_unroutable;
use steerdns_core::topology::cluster::{Cluster, Inventory};
use steerdns_core::topology::geo::location::{Country, GeoPoint, Prefix};
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::plausibility::{LandPoints, typo_corrections};

/// How far a cluster may be from the country of its addresses. Hosting providers use one block on both sides
/// of a border.
const MAX_DISTANCE_FROM_COUNTRY_KM: f64 = 1500.0;
/// A corrected location this close to a country's land counts as inside that country.
const IN_COUNTRY_TOLERANCE_KM: f64 = 150.0;

/// The kind of data that addresses are geolocated with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GeolocationBasis {
    /// The built-in country table, which gives the country where a block is registered.
    Registries,
    /// GeoIP databases or the built-in region table, which give the country where a block is used.
    Databases,
}

/// Adds a note for each cluster whose configured location is far from every country in which GeoIP places its
/// public addresses, unless that location already has a diagnostic.
pub(super) fn lint_cluster_locations(
    inventory: &Inventory,
    spans: &DefinitionSpans,
    (locations, basis): (&LocationTable, GeolocationBasis),
    diagnostics: &mut Vec<Diagnostic>,
) {
    let land = LazyCell::new(LandPoints::from_builtin_data);
    // With a single cluster, its location has no effect.
    let clusters = inventory.clusters.iter().zip(&spans.locations).filter(|_| inventory.clusters.len() > 1);
    for (cluster, span) in clusters {
        let (Some(location), Some(span)) = (cluster.location, span) else { continue };
        let countries = address_countries(cluster, locations);
        let is_near =
            |point: GeoPoint, km| land.countries_near(point, km).any(|near| countries.contains(&near));
        if countries.is_empty()
            || is_near(location, MAX_DISTANCE_FROM_COUNTRY_KM)
            || is_already_reported(location, span, diagnostics)
        {
            continue;
        }

        let codes = countries.iter().map(Country::code).collect::<Vec<_>>().join(", ");
        let hint =
            match typo_corrections(location).find(|(point, _)| is_near(*point, IN_COUNTRY_TOLERANCE_KM)) {
                Some((point, correction)) => format!("{correction}; did you mean `{}`?", format_point(point)),
                // Cloud providers register blocks in the United States and use them worldwide.
                None if basis == GeolocationBasis::Registries && codes == "US" => continue,
                None => "check the cluster's `place`; if the value is correct, add a geofeed for the \
                         cluster's addresses (see docs/geoip.md)"
                    .into(),
            };
        let message = format!(
            "cluster `{}` has a configured location that is far from the GeoIP location of its addresses \
             (country: {codes})",
            cluster.key
        );
        diagnostics.push(Diagnostic::note(span.clone(), message).with_hint(hint));
    }
}

fn address_countries(cluster: &Cluster, locations: &LocationTable) -> BTreeSet<Country> {
    let addresses = cluster.configured_nodes().flat_map(|node| &node.addresses).map(|address| address.ip);
    let public =
        addresses.filter(|ip| !cluster.is_external() && !overlaps_unroutable(&Prefix::new_masked(*ip, 32)));
    public.filter_map(|ip| locations.lookup(ip).country).collect()
}

/// Returns whether validation has already complained about `location`: it is [0, 0], or one of `diagnostics`
/// points at `span`.
fn is_already_reported(location: GeoPoint, span: &SourceSpan, diagnostics: &[Diagnostic]) -> bool {
    let is_same_span =
        |other: &SourceSpan| other.range == span.range && other.source.path == span.source.path;
    (location.lat(), location.lon()) == (0.0, 0.0)
        || diagnostics.iter().any(|diagnostic| diagnostic.span.as_ref().is_some_and(is_same_span))
}

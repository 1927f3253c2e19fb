//! Notes clusters whose addresses the GeoIP sources locate far from the cluster's `place`.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use crate::files::clusters::location::format_point;
use crate::files::diagnostic::{Diagnostic, SourceSpan};
use crate::files::validate::DefinitionSpans;
use crate::places::cluster::{Cluster, Inventory};
use crate::places::geo::location::{Country, GeoPoint, Prefix};
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::plausibility::{LandPoints, typo_corrections};
use crate::steering::client::overlaps_unroutable;

/// A cluster may be this far from the country of its addresses: hosters use one block on both sides of a border.
const ABROAD_KM: f64 = 1500.0;
/// A corrected place this close to land of a country lies in it.
const INLAND_KM: f64 = 150.0;

/// What locates addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocatedBy {
    /// The built-in country table, which has the country in which a block is registered.
    Registries,
    /// GeoIP databases or the built-in region table, which have the country in which a block is used.
    Databases,
}

/// Notes each cluster that is far from all countries of its public addresses, unless its place has an issue already.
pub(super) fn note(
    inventory: &Inventory,
    at: &DefinitionSpans,
    (places, by): (&LocationTable, LocatedBy),
    issues: &mut Vec<Diagnostic>,
) {
    let land = LazyCell::new(LandPoints::from_builtin_data);
    // The place of the only cluster decides nothing.
    let clusters = inventory.clusters.iter().zip(&at.locations).filter(|_| inventory.clusters.len() > 1);
    for (cluster, at) in clusters {
        let (Some(place), Some(at)) = (cluster.location, at) else { continue };
        let countries = countries(cluster, places);
        let is_near =
            |point: GeoPoint, km| land.countries_near(point, km).any(|near| countries.contains(&near));
        if countries.is_empty() || is_near(place, ABROAD_KM) || is_reported(place, at, issues) {
            continue;
        }
        let codes = countries.iter().map(Country::code).collect::<Vec<_>>().join(", ");
        let remedy = match typo_corrections(place).find(|(point, _)| is_near(*point, INLAND_KM)) {
            Some((point, slip)) => format!("{slip}: `{}` is there", format_point(point)),
            // Clouds register blocks in the United States, and use them all over the world.
            None if by == LocatedBy::Registries && codes == "US" => continue,
            None => {
                "correct the place; if it is right, locate the addresses by a geofeed: docs/geoip.md".into()
            }
        };
        let what =
            format!("cluster `{}` stands far from {codes}, where GeoIP locates its addresses", cluster.key);
        issues.push(Diagnostic::note(at.clone(), what).with_hint(remedy));
    }
}

/// The countries of a cluster's public addresses.
fn countries(cluster: &Cluster, places: &LocationTable) -> BTreeSet<Country> {
    let addresses = cluster.nodes.iter().flat_map(|node| &node.addresses).map(|address| address.ip);
    let public =
        addresses.filter(|ip| cluster.target.is_none() && !overlaps_unroutable(&Prefix::new_masked(*ip, 32)));
    public.filter_map(|ip| places.lookup(ip).country).collect()
}

/// Whether linking has reported the place: as [0, 0], or with a note at the same spot.
fn is_reported(place: GeoPoint, at: &SourceSpan, issues: &[Diagnostic]) -> bool {
    let is_here = |other: &SourceSpan| other.range == at.range && other.source.path == at.source.path;
    (place.lat(), place.lon()) == (0.0, 0.0)
        || issues.iter().any(|issue| issue.span.as_ref().is_some_and(is_here))
}

//! Builds the rows of a learned RTT table from distance estimates and corrections.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::baseline::RttBaseline;
use super::regions::{ClientGrid, NetworkRegion, RttCorrection, RttCorrections};
use super::unreachable::UnreachablePaths;
use crate::steering::distance::{PathEnd, SiteDistances, speed_of_light_rtt_ms};
use crate::steering::rules::{PathTrouble, RttRow, RttSource};
use crate::topology::cluster::{ClusterId, Inventory};
use crate::topology::geo::location::GeoPoint;
use crate::topology::geo::vector::UnitVector;

/// A longer delay is taken for a detour, which other clusters need not share.
const LAST_MILE_MAX_MS: f32 = 50.0;

/// Each usual RTT is the distance-based estimate plus a long-term correction from `baseline`.
pub(super) struct RowBuilder<'b> {
    pub(super) baseline: &'b RttBaseline,
    pub(super) delays: &'b RttCorrections,
    pub(super) unreachable: &'b UnreachablePaths,
    pub(super) inventory: &'b Inventory,
    pub(super) sites: &'b SiteDistances,
}

/// What the rows of one grid cell have in common.
struct CellOrigin {
    centroid: GeoPoint,
    origin: PathEnd,
    /// The correction for a cluster that no network in the country has measured.
    unmeasured: RttCorrection,
}

impl RowBuilder<'_> {
    /// Returns a row for each cluster with coordinates and each populated grid cell of every country with usable
    /// samples. Rows for individual carriers follow: those with trouble, and then those measured from the most networks.
    pub(super) fn build_rows(&self, grid: &ClientGrid) -> Vec<RttRow> {
        let mut rows = Vec::new();
        let mut carrier_rows = Vec::new();
        for &country in &self.baseline.countries {
            for cell in grid.populated_cells(country) {
                let region = NetworkRegion { country, cell: cell.cell, carrier: None };
                let from = CellOrigin {
                    centroid: cell.centroid,
                    origin: self.sites.model.origin(cell.centroid, Some(country)),
                    unmeasured: self.estimate_last_mile(region),
                };
                rows.extend(
                    self.inventory.ids().filter_map(|cluster| self.build_row(&from, region, cluster)),
                );

                for &asn in cell.carriers {
                    let region = NetworkRegion { carrier: Some(asn), ..region };
                    let clusters = self.find_carrier_paths(region).into_iter();
                    carrier_rows
                        .extend(clusters.filter_map(|cluster| self.build_row(&from, region, cluster)));
                }
            }
        }

        carrier_rows.sort_by_key(|row| Reverse((row.trouble.is_some(), row.networks)));
        rows.append(&mut carrier_rows);
        rows
    }

    /// Takes the correction of the region's most used cluster, since the last mile is the same for all.
    fn estimate_last_mile(&self, region: NetworkRegion) -> RttCorrection {
        let corrections = &self.baseline.corrections;
        let measured = self.inventory.ids().filter_map(|id| corrections.regional_correction(region, id));
        let most_used = measured.max_by_key(|correction| correction.networks);
        let ms = most_used.unwrap_or(self.baseline.default_correction).ms.min(LAST_MILE_MAX_MS);
        RttCorrection { ms, networks: 0 }
    }

    /// Returns the clusters for which the region's carrier differs from its neighbors.
    fn find_carrier_paths(&self, region: NetworkRegion) -> BTreeSet<ClusterId> {
        let carrier = region.carrier_group();
        let corrected = self.baseline.corrections.iter_group(carrier).chain(self.delays.iter_group(carrier));
        let unreachable = self.unreachable.range((carrier, ClusterId(0))..=(carrier, ClusterId(u16::MAX)));
        corrected.map(|(cluster, _)| cluster).chain(unreachable.map(|((_, cluster), _)| *cluster)).collect()
    }

    /// Builds the row for the region's carrier, or for all carriers if it has none.
    fn build_row(&self, from: &CellOrigin, region: NetworkRegion, cluster: ClusterId) -> Option<RttRow> {
        let site = UnitVector::from_point(self.inventory.cluster(cluster).location?);
        let km = UnitVector::from_point(from.centroid).distance_km(site);
        let estimate_ms = self.sites.estimate_rtt_ms(&from.origin, cluster.0.into())?;

        let corrections = &self.baseline.corrections;
        let regional = corrections.regional_correction(region, cluster).unwrap_or(from.unmeasured);
        let carrier = corrections.carrier_correction(region, cluster);
        let corrected_ms = estimate_ms + f64::from(regional.ms + carrier.unwrap_or_default().ms);
        let ms = (corrected_ms.max(speed_of_light_rtt_ms(km)) * 10.0).round() / 10.0;

        let (trouble, troubled_networks) = self.find_trouble(region, cluster).unzip();
        let source = match region.carrier {
            Some(asn) => RttSource::Carrier(asn.get(), from.centroid),
            None => RttSource::Point(from.centroid),
        };
        let networks = Some(troubled_networks.unwrap_or(carrier.unwrap_or(regional).networks));
        Some(RttRow {
            source,
            cluster,
            ms,
            trouble,
            networks,
            country_filter: Some(region.country),
            is_temporary: false,
        })
    }

    /// Also returns the number of networks whose samples show the trouble.
    fn find_trouble(&self, region: NetworkRegion, cluster: ClusterId) -> Option<(PathTrouble, u32)> {
        let groups = [region.carrier_group(), region.country_group()];
        if let Some(networks) = groups.into_iter().find_map(|group| self.unreachable.get(&(group, cluster))) {
            return Some((PathTrouble::Blocked, *networks));
        }

        let regional = self.delays.regional_correction(region, cluster).unwrap_or_default();
        let carrier = self.delays.carrier_correction(region, cluster);
        let added_ms = (regional.ms + carrier.unwrap_or_default().ms).round() as u32;

        let country = self.delays.0.get(&(region.country_group(), cluster)).copied();
        let networks = carrier.or(country).unwrap_or(regional).networks;
        (added_ms > 0).then_some((PathTrouble::Slow { added_ms }, networks))
    }
}

//! Computes the usual RTTs, as corrections to the distance estimate for countries, grid cells and carriers.
//!
//! The input is each network's minimum RTT. Most networks of a large carrier are measured only once, so their minimums
//! include any detour at that time. Each hour of the day therefore has one vote, however many networks it has.

use std::collections::BTreeSet;

use super::medians::{carrier_weighted_median, median};
use super::regions::{NetworkGroup, NetworkRegion, RttCorrection, RttCorrections};
use super::residuals::{MIN_NETWORKS, RttResidual, RttResiduals};
use crate::steering::path_trouble::PATH_CHANGE_MS;
use crate::topology::cluster::ClusterId;
use crate::topology::geo::location::Country;

/// A carrier gets its own row if its path to a cluster differs from its neighbors' by at least this much.
/// Smaller differences rarely change a choice.
const MIN_CARRIER_OFFSET_MS: f32 = 5.0;

/// The baseline corrections derived from the residuals.
#[derive(Debug)]
pub(super) struct RttBaseline {
    pub(super) corrections: RttCorrections,
    /// The countries that have residuals.
    pub(super) countries: BTreeSet<Country>,
    /// The correction for a region without any measured path: the last-mile delay.
    pub(super) default_correction: RttCorrection,
    /// What each carrier's median network adds to the regional correction. Unlike `corrections`, this includes the last mile.
    carrier_medians: RttCorrections,
    slow_hours: SlowHours,
}

/// The hours of the day in which a carrier's path to a cluster was slower than in most hours.
type SlowHours = BTreeSet<(ClusterId, NetworkGroup, u8)>;

impl RttBaseline {
    /// Returns the residual of a typical network of the region's carrier and grid cell.
    pub(super) fn usual_residual_ms(&self, region: NetworkRegion, cluster: ClusterId) -> f32 {
        let regional = self.corrections.regional_correction(region, cluster).unwrap_or_default();
        let carrier = self.carrier_medians.carrier_correction(region, cluster).unwrap_or_default();
        regional.ms + carrier.ms
    }

    pub(super) fn is_slow_hour(&self, region: NetworkRegion, cluster: ClusterId, hour: u8) -> bool {
        self.slow_hours.contains(&(cluster, region.carrier_group(), hour))
    }
}

/// Computes how many ms to add to the distance estimate for each cluster, for every measured country, grid
/// cell and carrier. Frees `residuals.residuals`.
pub(super) fn compute_baseline(residuals: &mut RttResiduals) -> RttBaseline {
    let mut all = std::mem::take(&mut residuals.residuals);
    let slow_hours = subtract_slow_hours(&mut all, residuals);

    let region = |residual: &RttResidual| residuals.region(residual.network);
    let correction_for = |group: &[RttResidual], prior: f32| RttCorrection {
        ms: carrier_weighted_median(
            group.iter().map(|residual| (region(residual).carrier, residual.ms)),
            prior,
        ),
        networks: group.len() as u32,
    };

    let mut corrections = RttCorrections::default();
    all.sort_unstable_by_key(|residual| (residual.cluster, region(residual)));
    for country_residuals in
        all.chunk_by_mut(|a, b| a.cluster == b.cluster && region(a).country == region(b).country)
    {
        let cluster = country_residuals[0].cluster;
        let country_correction = correction_for(country_residuals, residuals.last_mile_ms);
        corrections.0.insert((region(&country_residuals[0]).country_group(), cluster), country_correction);
        for cell_residuals in country_residuals.chunk_by_mut(|a, b| region(a).cell == region(b).cell) {
            let cell_correction = correction_for(cell_residuals, country_correction.ms);
            corrections.0.insert((region(&cell_residuals[0]).cell_group(), cluster), cell_correction);
            cell_residuals.iter_mut().for_each(|residual| residual.ms -= cell_correction.ms);
        }
    }

    all.retain(|residual| region(residual).carrier.is_some());
    all.sort_unstable_by_key(|residual| {
        (region(residual).country, region(residual).carrier, residual.cluster)
    });
    let mut carrier_medians = RttCorrections::default();
    for carrier_residuals in all.chunk_by(|a, b| region(a).carrier_group() == region(b).carrier_group()) {
        let carrier = region(&carrier_residuals[0]).carrier_group();
        for path in carrier_residuals.chunk_by(|a, b| a.cluster == b.cluster) {
            let correction = RttCorrection { ms: median_ms(path), networks: path.len() as u32 };
            carrier_medians.0.insert((carrier, path[0].cluster), correction);
        }
        add_carrier_corrections(
            carrier,
            carrier_residuals,
            residuals.min_networks(carrier),
            &mut corrections,
        );
    }

    let countries = residuals.regions.iter().map(|NetworkRegion { country, .. }| *country).collect();
    RttBaseline {
        corrections,
        countries,
        default_correction: RttCorrection { ms: residuals.last_mile_ms, networks: 0 },
        carrier_medians,
        slow_hours,
    }
}

/// Finds the slow hours, and lowers their residuals to those of the other hours.
fn subtract_slow_hours(all: &mut [RttResidual], residuals: &RttResiduals) -> SlowHours {
    let path_of =
        |residual: &RttResidual| (residual.cluster, residuals.region(residual.network).carrier_group());
    all.sort_unstable_by_key(|residual| (path_of(residual), residual.hour));

    let mut slow_hours = SlowHours::new();
    for path in all.chunk_by_mut(|a, b| path_of(a) == path_of(b)) {
        let hour_medians: Vec<f32> = path.chunk_by(|a, b| a.hour == b.hour).map(median_ms).collect();
        let usual_ms = median(hour_medians.iter().copied());

        for (hour, hour_ms) in path.chunk_by_mut(|a, b| a.hour == b.hour).zip(hour_medians) {
            let delay_ms = hour_ms - usual_ms;
            if hour.len() >= MIN_NETWORKS && delay_ms >= PATH_CHANGE_MS {
                hour.iter_mut().for_each(|residual| residual.ms -= delay_ms);
                let (cluster, carrier) = path_of(&hour[0]);
                slow_hours.insert((cluster, carrier, hour[0].hour));
            }
        }
    }
    slow_hours
}

fn median_ms(residuals: &[RttResidual]) -> f32 {
    median(residuals.iter().map(|residual| residual.ms))
}

/// Adds an offset for each cluster that `carrier` reaches faster or slower than other networks in the same
/// locations, if at least `quorum` networks have measured it. `differences`, sorted by cluster, are its
/// networks' deviations from the estimate as corrected for their grid cells.
fn add_carrier_corrections(
    carrier: NetworkGroup,
    differences: &[RttResidual],
    quorum: usize,
    corrections: &mut RttCorrections,
) {
    let paths = || differences.chunk_by(|a, b| a.cluster == b.cluster).filter(|path| path.len() >= quorum);
    // Delay common to the paths to all clusters is the carrier's last mile, which does not favor any
    // cluster.
    let last_mile = median(paths().map(median_ms));
    for path in paths() {
        // Add "no difference" as a prior, so that a single network counts half.
        let ms = median(path.iter().map(|residual| residual.ms - last_mile).chain([0.0]));
        if ms.abs() >= MIN_CARRIER_OFFSET_MS {
            corrections
                .0
                .insert((carrier, path[0].cluster), RttCorrection { ms, networks: path.len() as u32 });
        }
    }
}

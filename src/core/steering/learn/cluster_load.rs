//! Separates the delay that a cluster's load causes from that of the paths to it.
//!
//! Load slows most carriers of a cluster at the same time. So does a cable cut if one country has most of them, but it
//! leaves the other countries fast. Unlike congestion within the country, it also leaves its other paths fast.

use std::collections::BTreeMap;

use super::medians::{WeightedMs, weighted_quantile};
use super::regions::NetworkGroup;
use super::residuals::{ExcessDelay, RttResiduals};
use crate::steering::path_trouble::PATH_CHANGE_MS;
use crate::topology::geo::location::Country;

/// The length of a time slice, in seconds, within which a cluster's load counts as constant.
const TIME_SLICE_SECS: u32 = 300;
/// A delay counts as cluster load if at most this fraction of the carriers is unaffected. It is above one
/// half, because load varies within a time slice.
const MAX_UNAFFECTED_FRACTION: f64 = 2.0 / 3.0;
/// A prior for "no load", so that the only carrier at a cluster does not form a majority.
const NO_LOAD_PRIOR: WeightedMs = (0.0, 2.0);
/// Distant countries send few samples, so the loaded slices up to this many before and after a slice also count.
const NEARBY_SLICES: u32 = 6;
/// The minimum number of samples that can show that other countries, or a country's other paths, are fast.
const OTHER_SAMPLES_MIN: usize = 5;

/// One time slice of one cluster.
struct SliceLoad {
    /// Unix time divided by [`TIME_SLICE_SECS`].
    number: u32,
    ms: f32,
    /// Empty unless `ms` is high enough to change a path.
    countries: BTreeMap<Country, CountryCounts>,
}

#[derive(Clone, Copy, Default)]
struct CountryCounts {
    this_cluster: SampleCounts,
    all_clusters: SampleCounts,
}

/// The samples of all clusters, by slice number and country.
type SliceTotals = BTreeMap<(u32, Country), SampleCounts>;

#[derive(Clone, Copy, Default)]
struct SampleCounts {
    all: usize,
    fast: usize,
}

impl CountryCounts {
    fn is_fast_to_other_clusters(self) -> bool {
        let all = self.all_clusters.all - self.this_cluster.all;
        let fast = self.all_clusters.fast - self.this_cluster.fast;
        all >= OTHER_SAMPLES_MIN && 2 * fast > all
    }
}

impl SampleCounts {
    fn count(&mut self, excess: &ExcessDelay) {
        self.all += 1;
        self.fast += usize::from(excess.ms < PATH_CHANGE_MS);
    }

    fn add(&mut self, other: SampleCounts) {
        self.all += other.all;
        self.fast += other.fast;
    }

    fn fast_fraction(self) -> f64 {
        self.fast as f64 / self.all as f64
    }
}

/// Each carrier has equal weight; if the carrier is unknown, each grid cell does.
pub(super) fn subtract_cluster_load(recent: &mut [ExcessDelay], residuals: &RttResiduals) {
    recent.sort_unstable_by_key(|excess| (excess.cluster, slice_number(excess), observer(excess, residuals)));

    let mut totals = SliceTotals::new();
    for excess in recent.iter() {
        totals
            .entry((slice_number(excess), residuals.region(excess.network).country))
            .or_default()
            .count(excess);
    }

    for samples in recent.chunk_by_mut(|a, b| a.cluster == b.cluster) {
        let slices: Vec<SliceLoad> = samples
            .chunk_by(is_same_slice)
            .map(|samples| estimate_load(samples, &totals, residuals))
            .collect();

        for (samples, slice) in samples.chunk_by_mut(is_same_slice).zip(&slices) {
            let cut_off = find_cut_off_countries(slice, &slices);
            for excess in samples {
                if cut_off.binary_search(&residuals.region(excess.network).country).is_err() {
                    excess.ms -= slice.ms;
                }
            }
        }
    }
}

fn slice_number(excess: &ExcessDelay) -> u32 {
    excess.timestamp / TIME_SLICE_SECS
}

fn is_same_slice(a: &ExcessDelay, b: &ExcessDelay) -> bool {
    slice_number(a) == slice_number(b)
}

fn observer(excess: &ExcessDelay, residuals: &RttResiduals) -> NetworkGroup {
    let region = residuals.region(excess.network);
    if region.carrier.is_some() { region.carrier_group() } else { region.cell_group() }
}

/// `samples` are those of one slice, sorted by observer.
fn estimate_load(samples: &[ExcessDelay], totals: &SliceTotals, residuals: &RttResiduals) -> SliceLoad {
    let mut weighted = vec![NO_LOAD_PRIOR];
    for observed in samples.chunk_by(|a, b| observer(a, residuals) == observer(b, residuals)) {
        weighted.extend(observed.iter().map(|excess| (excess.ms, 1.0 / observed.len() as f32)));
    }
    // Subtract an epsilon, so that exactly a third of the carriers is too few.
    let ms = weighted_quantile(&mut weighted, MAX_UNAFFECTED_FRACTION - 1e-4);

    let number = slice_number(&samples[0]);
    let mut countries: BTreeMap<Country, CountryCounts> = BTreeMap::new();
    if ms >= PATH_CHANGE_MS {
        for excess in samples {
            let country = residuals.region(excess.network).country;
            let counts = countries.entry(country).or_default();
            counts.this_cluster.count(excess);
            counts.all_clusters = totals[&(number, country)];
        }
    }
    SliceLoad { number, ms, countries }
}

/// Returns the countries, in ascending order, whose delay in `slice` is due to their path.
fn find_cut_off_countries(slice: &SliceLoad, slices: &[SliceLoad]) -> Vec<Country> {
    if slice.countries.is_empty() {
        return Vec::new();
    }

    let mut countries: BTreeMap<Country, CountryCounts> = BTreeMap::new();
    for nearby in slices.iter().filter(|other| other.number.abs_diff(slice.number) <= NEARBY_SLICES) {
        for (country, counts) in &nearby.countries {
            let total = countries.entry(*country).or_default();
            total.this_cluster.add(counts.this_cluster);
            total.all_clusters.add(counts.all_clusters);
        }
    }

    // Each country has equal weight.
    let sample_count: usize = countries.values().map(|counts| counts.this_cluster.all).sum();
    let fast_weight: f64 = countries.values().map(|counts| counts.this_cluster.fast_fraction()).sum();
    let other_count = (countries.len() - 1) as f64;
    countries.retain(|_, own| {
        sample_count - own.this_cluster.all >= OTHER_SAMPLES_MIN
            && fast_weight - own.this_cluster.fast_fraction() > MAX_UNAFFECTED_FRACTION * other_count
            && own.is_fast_to_other_clusters()
    });
    countries.into_keys().collect()
}

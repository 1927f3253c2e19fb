//! Finds the clusters whose logs have stopped. Their timeouts do not count, so no block of such a cluster is found.
//!
//! This needs the player script, which measures every cluster. With access logs alone, a standby has no samples for days.

use super::samples::{CollectedSamples, SampleResult, TimedSample};
use crate::topology::cluster::ClusterId;

/// A log counts as stopped if its newest sample is this many `--recent` windows older than that of another.
const SILENT_WINDOWS: u32 = 3;
/// The other clusters must also have logged this many samples in that time, multiplied by the number of clusters. The
/// script would then have sent about ten to this one.
const MISSED_SAMPLES_MIN: usize = 20;
/// With the script, at least a quarter of the samples are the second of such a [pair](uses_player_script) while all logs work.
const PAIRED_FRACTION_MIN: f64 = 0.1;

/// Returns each such cluster with the Unix time of its newest sample.
pub(super) fn find_stale_clusters(samples: &CollectedSamples) -> Vec<(ClusterId, u32)> {
    let measured = (0..).map(ClusterId).zip(samples.newest_by_cluster.iter().copied());
    let mut clusters: Vec<(ClusterId, u32)> = measured.filter(|(_, newest)| *newest > 0).collect();
    let missed_min = MISSED_SAMPLES_MIN * clusters.len();

    let end = clusters.iter().map(|(_, newest)| *newest).max().unwrap_or(0).min(samples.latest_valid_time);
    clusters.retain(|(_, newest)| {
        let later = samples
            .recent
            .iter()
            .filter(|sample| (newest.saturating_add(1)..=end).contains(&sample.timestamp));
        end.saturating_sub(*newest) > SILENT_WINDOWS * samples.window_secs && later.count() >= missed_min
    });

    if !clusters.is_empty() && uses_player_script(&samples.recent) { clusters } else { Vec::new() }
}

/// Only the script reports timeouts. It also makes a network measure two clusters in the same minute, which is rare otherwise.
fn uses_player_script(recent: &[TimedSample]) -> bool {
    if recent.iter().any(|sample| sample.result == SampleResult::Timeout) {
        return true;
    }

    // A path has one sample in each minute.
    let mut minutes: Vec<_> =
        recent.iter().map(|sample| (sample.path.network(), sample.timestamp / 60)).collect();
    minutes.sort_unstable();
    let pair_count = minutes.array_windows().filter(|[a, b]| a == b).count();
    pair_count as f64 > PAIRED_FRACTION_MIN * minutes.len() as f64
}

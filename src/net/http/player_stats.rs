//! Statistics that players report when they request a steering manifest: which cluster they use, and their
//! throughput.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::Country;
use steerdns_core::topology::geo::location_table::LocationTable;

/// The length of one window of [`PlayerStats::recent_totals`].
const WINDOW_SECS: u64 = 300;
/// The highest plausible throughput. Reports are unauthenticated, so higher values are ignored.
const MAX_BITS_PER_SEC: f64 = 1e10;
/// The maximum number of (cluster, country) pairs. Further countries are counted as unknown.
const MAX_SERIES: usize = 4096;

/// Player reports, aggregated by cluster and country.
#[derive(Debug, Default)]
pub struct PlayerStats {
    /// The built-in country table, unpacked on the first report.
    countries: OnceLock<LocationTable>,
    series: Mutex<BTreeMap<ClusterCountry, PlayerSeries>>,
}

/// A cluster key and a country (`None` if unknown).
type ClusterCountry = (Arc<str>, Option<Country>);

/// The reports from one cluster's players in one country.
#[derive(Clone, Copy, Debug, Default)]
struct PlayerSeries {
    total: PlayerTotals,
    /// The latest even-numbered and odd-numbered windows, each with its number: the Unix time divided by
    /// [`WINDOW_SECS`].
    windows: [(u64, PlayerTotals); 2],
}

/// Totals over a set of player reports.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PlayerTotals {
    pub reports: u64,
    /// The number of reports that include a throughput.
    pub measured: u64,
    /// The sum of all reported throughputs, in bit/s.
    pub bits_per_sec: f64,
}

impl PlayerTotals {
    fn accumulate(&mut self, other: PlayerTotals) {
        self.reports += other.reports;
        self.measured += other.measured;
        self.bits_per_sec += other.bits_per_sec;
    }

    /// Returns the mean throughput in bit/s, or `None` if no player reported one.
    pub fn mean_bits_per_sec(&self) -> Option<f64> {
        (self.measured > 0).then(|| self.bits_per_sec / self.measured as f64)
    }
}

impl PlayerStats {
    /// Counts the report by cluster and by the country of `player`. An implausible throughput is ignored.
    pub(super) fn record_report(
        &self,
        cluster: &Arc<str>,
        player: IpAddr,
        bits_per_sec: Option<f64>,
        unix_secs: u64,
    ) {
        let country = self
            .countries
            .get_or_init(|| BuiltinTable::Countries.load_locations())
            .lookup(player.to_canonical())
            .country;
        let bits_per_sec = bits_per_sec.filter(|speed| (0.0..=MAX_BITS_PER_SEC).contains(speed));
        let sample = PlayerTotals {
            reports: 1,
            measured: bits_per_sec.is_some().into(),
            bits_per_sec: bits_per_sec.unwrap_or(0.0),
        };
        let mut series = lock_ignore_poison(&self.series);
        let mut key = (Arc::clone(cluster), country);
        if series.len() >= MAX_SERIES && !series.contains_key(&key) {
            key.1 = None;
        }
        let series = series.entry(key).or_default();
        series.total.accumulate(sample);
        let window_number = unix_secs / WINDOW_SECS;
        let window = &mut series.windows[window_number as usize % 2];
        if window.0 != window_number {
            *window = (window_number, PlayerTotals::default());
        }
        window.1.accumulate(sample);
    }

    /// Returns the totals of the last 5 to 10 minutes before `unix_secs`, by cluster and country.
    pub fn recent_totals(&self, unix_secs: u64) -> Vec<(Arc<str>, Option<Country>, PlayerTotals)> {
        let current_window = unix_secs / WINDOW_SECS;
        let series = lock_ignore_poison(&self.series);
        let recent = series.iter().filter_map(|((cluster, country), series)| {
            let mut sum = PlayerTotals::default();
            series
                .windows
                .iter()
                .filter(|(window_number, _)| window_number + 1 >= current_window)
                .for_each(|(_, totals)| sum.accumulate(*totals));
            (sum.reports > 0).then(|| (Arc::clone(cluster), *country, sum))
        });
        recent.collect()
    }

    /// Writes the all-time totals.
    pub fn write_metrics(&self, text: &mut Exposition) {
        let series = lock_ignore_poison(&self.series).clone();
        let mut write = |name: &str, help: &str, value: &dyn Fn(&PlayerTotals) -> f64| {
            let mut family = text.family(name, MetricKind::Counter, help);
            for ((cluster, country), series) in &series {
                let country = country.as_ref().map_or("unknown", Country::code);
                family.add_sample(&[("cluster", cluster), ("country", country)], value(&series.total));
            }
        };
        let help =
            "Reports received from video players, labeled by the player's current cluster and country.";
        write("steerdns_player_reports_total", help, &|sum| sum.reports as f64);
        let help = "Player reports that include a throughput measurement.";
        write("steerdns_player_measurements_total", help, &|sum| sum.measured as f64);
        let help = "Sum of the throughputs reported by players, in bytes per second. Divide by \
                    steerdns_player_measurements_total to get the mean.";
        write("steerdns_player_throughput_bytes_total", help, &|sum| sum.bits_per_sec / 8.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_grouped_by_cluster_and_country_and_expire_after_ten_minutes() {
        let stats = PlayerStats::default();
        let (sin, fra): (Arc<str>, Arc<str>) = ("sin".into(), "fra".into());
        let malaysian = "175.139.142.7".parse().unwrap();
        stats.record_report(&sin, malaysian, Some(4e6), 3000);
        stats.record_report(&sin, malaysian, Some(8e6), 3300);
        stats.record_report(&sin, malaysian, None, 3300);
        stats.record_report(&fra, "::ffff:175.139.142.7".parse().unwrap(), Some(f64::NAN), 3000);
        let recent = |unix_secs| -> Vec<(String, Option<String>, u64, Option<f64>)> {
            let rows = stats.recent_totals(unix_secs).into_iter();
            let country = |country: Option<Country>| country.map(|country| country.code().to_owned());
            rows.map(|(cluster, code, sum)| {
                (cluster.to_string(), country(code), sum.reports, sum.mean_bits_per_sec())
            })
            .collect()
        };
        let my = Some("MY".to_owned());
        assert_eq!(
            recent(3301),
            [("fra".into(), my.clone(), 1, None), ("sin".into(), my.clone(), 3, Some(6e6))]
        );
        assert_eq!(recent(3600), [("sin".into(), my, 2, Some(8e6))]);
        assert_eq!(recent(4000), []);
        let mut text = Exposition::default();
        stats.write_metrics(&mut text);
        let text = text.into_text();
        let line = "steerdns_player_throughput_bytes_total{cluster=\"sin\",country=\"MY\"} 1500000\n";
        assert!(text.contains(line), "{text}");
    }
}

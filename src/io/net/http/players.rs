//! What players report when they ask for a manifest: from which cluster they play, and how fast it comes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};

use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Exposition, MetricKind};
use crate::places::geo::embedded::BuiltinTable;
use crate::places::geo::location::Country;
use crate::places::geo::location_table::LocationTable;

/// How long a window of [`Players::lately`] lasts.
const WINDOW_S: u64 = 300;
/// The highest throughput that is believed, in bit/s: anybody may report one.
const BITS_MAX: f64 = 1e10;
/// The most pairs of cluster and country. Countries beyond count as unknown.
const PAIRS_MAX: usize = 4096;

/// Reports by cluster and country.
#[derive(Debug, Default)]
pub struct Players {
    /// The embedded country table, unpacked when the first player reports.
    countries: OnceLock<LocationTable>,
    seen: Mutex<BTreeMap<Pair, Seen>>,
}

/// The key of a cluster, and a country; `None`: unknown.
type Pair = (Arc<str>, Option<Country>);

/// The reports of one cluster's players in one country.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    all: Sum,
    /// The last window with an even number and the last one with an odd number, each after its number: the Unix time
    /// divided by [`WINDOW_S`].
    windows: [(u64, Sum); 2],
}

/// Reports that were added up.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sum {
    /// The number of reports.
    pub reports: u64,
    /// How many reports have a throughput.
    pub measured: u64,
    /// The sum of all reported throughputs, in bit/s.
    pub bits_per_s: f64,
}

impl Sum {
    fn add(&mut self, other: Sum) {
        self.reports += other.reports;
        self.measured += other.measured;
        self.bits_per_s += other.bits_per_s;
    }

    /// The mean throughput in bit/s; `None`: no player reported one.
    pub fn mean(&self) -> Option<f64> {
        (self.measured > 0).then(|| self.bits_per_s / self.measured as f64)
    }
}

impl Players {
    /// Counts the report of a player that uses `cluster`.
    pub(super) fn report(&self, cluster: &Arc<str>, player: IpAddr, bits_per_s: Option<f64>, unix_s: u64) {
        let country = self
            .countries
            .get_or_init(|| BuiltinTable::Countries.load_locations())
            .lookup(player.to_canonical())
            .country;
        let bits_per_s = bits_per_s.filter(|speed| (0.0..=BITS_MAX).contains(speed));
        let one =
            Sum { reports: 1, measured: bits_per_s.is_some().into(), bits_per_s: bits_per_s.unwrap_or(0.0) };
        let mut seen = lock_ignore_poison(&self.seen);
        let mut key = (Arc::clone(cluster), country);
        if seen.len() >= PAIRS_MAX && !seen.contains_key(&key) {
            key.1 = None;
        }
        let seen = seen.entry(key).or_default();
        seen.all.add(one);
        let number = unix_s / WINDOW_S;
        let window = &mut seen.windows[number as usize % 2];
        if window.0 != number {
            *window = (number, Sum::default());
        }
        window.1.add(one);
    }

    /// The reports of the last 5 to 10 minutes, by cluster and country.
    pub fn lately(&self, unix_s: u64) -> Vec<(Arc<str>, Option<Country>, Sum)> {
        let now = unix_s / WINDOW_S;
        let seen = lock_ignore_poison(&self.seen);
        let lately = seen.iter().filter_map(|((cluster, country), seen)| {
            let mut sum = Sum::default();
            seen.windows.iter().filter(|(number, _)| number + 1 >= now).for_each(|(_, own)| sum.add(*own));
            (sum.reports > 0).then(|| (Arc::clone(cluster), *country, sum))
        });
        lately.collect()
    }

    /// Writes all reports as metrics.
    pub fn write(&self, text: &mut Exposition) {
        let seen = lock_ignore_poison(&self.seen).clone();
        let mut write = |name: &str, help: &str, value: &dyn Fn(&Sum) -> f64| {
            let mut family = text.family(name, MetricKind::Counter, help);
            for ((cluster, country), seen) in &seen {
                let country = country.as_ref().map_or("unknown", Country::code);
                family.add_sample(&[("cluster", cluster), ("country", country)], value(&seen.all));
            }
        };
        let help = "Reports of players, by the cluster that they play from.";
        write("steerdns_player_reports_total", help, &|sum| sum.reports as f64);
        let help = "Reports with a throughput.";
        write("steerdns_player_measurements_total", help, &|sum| sum.measured as f64);
        let help = "Sum of these throughputs, in bytes per second: divided by their number, the mean.";
        write("steerdns_player_throughput_bytes_total", help, &|sum| sum.bits_per_s / 8.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_count_by_cluster_and_country_and_leave_after_ten_minutes() {
        let players = Players::default();
        let (sin, fra): (Arc<str>, Arc<str>) = ("sin".into(), "fra".into());
        let malaysian = "175.139.142.7".parse().unwrap();
        players.report(&sin, malaysian, Some(4e6), 3000);
        players.report(&sin, malaysian, Some(8e6), 3300);
        players.report(&sin, malaysian, None, 3300);
        players.report(&fra, "::ffff:175.139.142.7".parse().unwrap(), Some(f64::NAN), 3000);
        let lately = |at| -> Vec<(String, Option<String>, u64, Option<f64>)> {
            let shown = players.lately(at).into_iter();
            let country = |country: Option<Country>| country.map(|country| country.code().to_owned());
            shown
                .map(|(cluster, of, sum)| (cluster.to_string(), country(of), sum.reports, sum.mean()))
                .collect()
        };
        let my = Some("MY".to_owned());
        assert_eq!(
            lately(3301),
            [("fra".into(), my.clone(), 1, None), ("sin".into(), my.clone(), 3, Some(6e6))]
        );
        assert_eq!(lately(3600), [("sin".into(), my, 2, Some(8e6))]);
        assert_eq!(lately(4000), []);
        let mut text = Exposition::default();
        players.write(&mut text);
        let text = text.into_text();
        let line = "steerdns_player_throughput_bytes_total{cluster=\"sin\",country=\"MY\"} 1500000\n";
        assert!(text.contains(line), "{text}");
    }
}

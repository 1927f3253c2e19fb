//! Counters, histograms and the Prometheus text exposition format.
//!
//! A counter has **a single writer**, which increments it with a plain load and store, as cheap as
//! incrementing a local integer. Any number of threads may read it concurrently. When several threads count
//! the same event, each has its own counter and the reader sums them. For rare events, they can instead all
//! use [`Counter::increment_shared`].

use std::collections::HashSet;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A counter with many readers and either a single writer or several writers that all use
/// [`Counter::increment_shared`].
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one. Only the owning thread may call this: concurrent writers would lose counts.
    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `n`. Only the owning thread may call this: concurrent writers would lose counts.
    #[inline]
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(n), Ordering::Relaxed);
    }

    /// Atomically adds one from any thread. All writers of the counter must use this method.
    pub fn increment_shared(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Sums each counter across all threads. `counters` returns the counters of one thread.
pub fn sum_counters<T, const N: usize>(
    threads: &[Arc<T>],
    counters: impl Fn(&T) -> &[Counter; N],
) -> [u64; N] {
    std::array::from_fn(|index| threads.iter().map(|thread| counters(thread)[index].count()).sum())
}

/// Declares counters and their metrics in one table. Generates an enum that indexes arrays of `LEN` counters,
/// and a `write` function that exports their sums.
///
/// Each row lists the counters of one metric (each with its own label if there are several), then the
/// metric's name and help text. To add a counter, add a row and call `counts[Enum::Counter].increment()`
/// where the event occurs.
#[macro_export]
macro_rules! counters {
    ($(#[$doc:meta])* $vis:vis enum $Counts:ident {
        $($($Counter:ident $({$label:ident = $value:literal})?),+: $name:literal, $help:literal;)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        $vis enum $Counts {
            $($(#[doc = $help] $Counter,)+)+
        }

        impl $Counts {
            $vis const LEN: usize = [$($($Counts::$Counter),+),+].len();

            /// Writes the sums of all `sets`, each with its own labels. `prefix` is prepended to the metric
            /// names.
            $vis fn write<const N: usize>(
                text: &mut $crate::base::metrics::Exposition,
                prefix: &str,
                sets: &[([(&str, &str); N], [u64; $Counts::LEN])],
            ) {
                $(
                    let name = [prefix, $name].concat();
                    let mut family = text.family(&name, $crate::base::metrics::MetricKind::Counter, $help);
                    for (labels, sums) in sets {
                        $(
                            let own: &[(&str, &str)] = &[$((stringify!($label), $value))?];
                            family.add_sample(&[labels, own].concat(), sums[$Counts::$Counter]);
                        )+
                    }
                )+
            }
        }

        impl<T> std::ops::Index<$Counts> for [T; $Counts::LEN] {
            type Output = T;

            #[inline]
            fn index(&self, counter: $Counts) -> &T {
                &self[counter as usize]
            }
        }
    };
}
pub use counters;

pub(crate) const DEFAULT_BOUND_COUNT: usize = 29;

/// A histogram of durations, with a single writer and many readers.
#[derive(Debug)]
pub(crate) struct Histogram {
    /// Upper bounds of the buckets, ascending.
    bounds: &'static [Duration],
    /// The count in each bucket. The last bucket is unbounded.
    buckets: Box<[Counter]>,
    sum_ns: Counter,
}

/// The default bucket bounds, which double at each step: 1 µs, 2 µs, 4 µs … 268 s.
pub(crate) static DEFAULT_BOUNDS: [Duration; DEFAULT_BOUND_COUNT] = {
    let mut bounds = [Duration::ZERO; DEFAULT_BOUND_COUNT];
    let mut index = 0;
    while index < DEFAULT_BOUND_COUNT {
        bounds[index] = Duration::from_micros(1 << index);
        index += 1;
    }
    bounds
};

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram::new(&DEFAULT_BOUNDS)
    }
}

impl Histogram {
    /// Creates a histogram with the given upper bounds, which must be ascending.
    pub(crate) fn new(bounds: &'static [Duration]) -> Histogram {
        let buckets = (0..=bounds.len()).map(|_| Counter::default()).collect();
        Histogram { bounds, buckets, sum_ns: Counter::default() }
    }

    /// Records one duration. Only the owning thread may call this.
    pub(crate) fn observe(&self, duration: Duration) {
        self.buckets[self.bounds.partition_point(|bound| *bound < duration)].increment();
        self.sum_ns.add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    }

    pub(crate) fn observation_count(&self) -> u64 {
        self.buckets.iter().map(Counter::count).sum()
    }

    pub(crate) fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_ns.count())
    }
}

/// The Prometheus type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A total that only increases over the lifetime of the process.
    Counter,
    /// A value that can go up and down.
    Gauge,
}

/// The value of a sample. Integers keep their full precision.
#[derive(Clone, Copy, Debug, PartialEq, derive_more::From)]
pub enum MetricValue {
    Integer(u64),
    /// A measurement; NaN if unknown.
    Float(f64),
}

impl From<usize> for MetricValue {
    fn from(value: usize) -> MetricValue {
        MetricValue::Integer(value as u64)
    }
}

/// Metrics in the Prometheus text format 0.0.4: the body of `/metrics`.
///
/// Callers may add to a family from several places as long as its samples stay contiguous, as the format
/// requires. [`Exposition::family`] writes each family's header only once.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
    declared_families: HashSet<String>,
}

impl Exposition {
    pub const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

    /// Starts a family of counters or gauges. `name` may contain only letters, digits and underscores.
    pub fn family<'a>(&'a mut self, name: &'a str, kind: MetricKind, help: &str) -> MetricFamily<'a> {
        let type_name = match kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
        };
        self.write_header(name, type_name, help);
        MetricFamily { text: &mut self.text, name }
    }

    /// Writes a histogram of durations, in seconds.
    pub(crate) fn write_histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: &[(&str, &str)],
        histogram: &Histogram,
    ) {
        let Histogram { bounds, buckets, .. } = histogram;
        let finite_buckets =
            bounds.iter().zip(buckets).map(|(bound, count)| (bound.as_secs_f64(), count.count()));
        let overflow_count = buckets.last().map_or(0, Counter::count);
        self.write_buckets(name, help, labels, finite_buckets, overflow_count, histogram.sum().as_secs_f64());
    }

    /// Writes a histogram of any unit. `finite_buckets` yields each bucket's upper bound, in ascending order,
    /// and its non-cumulative count. `overflow_count` is the number of values above all bounds, and `sum` is
    /// the sum of all values.
    pub(crate) fn write_buckets(
        &mut self,
        name: &str,
        help: &str,
        labels: &[(&str, &str)],
        finite_buckets: impl IntoIterator<Item = (f64, u64)>,
        overflow_count: u64,
        sum: f64,
    ) {
        self.write_header(name, "histogram", help);
        let bucket_name = format!("{name}_bucket");
        let mut cumulative = 0;
        for (bound, count) in finite_buckets.into_iter().chain([(f64::INFINITY, overflow_count)]) {
            cumulative += count;
            let le = if bound.is_infinite() { "+Inf".to_owned() } else { bound.to_string() };
            let labels: Vec<_> = labels.iter().copied().chain([("le", le.as_str())]).collect();
            write_sample(&mut self.text, &bucket_name, &labels, cumulative.into());
        }
        write_sample(&mut self.text, &format!("{name}_sum"), labels, sum.into());
        write_sample(&mut self.text, &format!("{name}_count"), labels, cumulative.into());
    }

    pub fn into_text(self) -> String {
        self.text
    }

    /// Writes the `HELP` and `TYPE` lines of a family, unless they were already written.
    fn write_header(&mut self, name: &str, kind: &str, help: &str) {
        if self.declared_families.insert(name.to_owned()) {
            let help = help.replace('\\', "\\\\").replace('\n', "\\n");
            append_formatted(&mut self.text, format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
    }
}

/// Writes the samples of one metric name.
#[derive(Debug)]
pub struct MetricFamily<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl MetricFamily<'_> {
    /// Adds one sample. Label values may contain any text.
    pub fn add_sample(&mut self, labels: &[(&str, &str)], value: impl Into<MetricValue>) -> &mut Self {
        write_sample(self.text, self.name, labels, value.into());
        self
    }
}

/// Appends one sample line to `text`, escaping the label values.
fn write_sample(text: &mut String, name: &str, labels: &[(&str, &str)], value: MetricValue) {
    text.push_str(name);
    for (i, (label, value)) in labels.iter().enumerate() {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        append_formatted(text, format_args!("{}{label}=\"{value}\"", if i == 0 { '{' } else { ',' }));
    }
    if !labels.is_empty() {
        text.push('}');
    }
    match value {
        MetricValue::Integer(value) => append_formatted(text, format_args!(" {value}\n")),
        MetricValue::Float(value) if value.is_infinite() => {
            text.push_str(if value > 0.0 { " +Inf\n" } else { " -Inf\n" });
        }
        MetricValue::Float(value) => append_formatted(text, format_args!(" {value}\n")),
    }
}

fn append_formatted(text: &mut String, args: std::fmt::Arguments) {
    text.write_fmt(args).expect("writing to a String cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn family_header_is_written_once_before_its_samples() {
        let mut text = Exposition::default();
        text.family("steerdns_dns_requests_total", MetricKind::Counter, "Queries.")
            .add_sample(&[("proto", "udp")], 3_u64);
        text.family("steerdns_dns_requests_total", MetricKind::Counter, "Queries.")
            .add_sample(&[("proto", "tcp")], 1_u64);
        text.family("steerdns_up", MetricKind::Gauge, "One.")
            .add_sample(&[], 1.5)
            .add_sample(&[("x", "y")], f64::NAN);
        assert_eq!(
            text.into_text(),
            "# HELP steerdns_dns_requests_total Queries.\n\
             # TYPE steerdns_dns_requests_total counter\n\
             steerdns_dns_requests_total{proto=\"udp\"} 3\n\
             steerdns_dns_requests_total{proto=\"tcp\"} 1\n\
             # HELP steerdns_up One.\n\
             # TYPE steerdns_up gauge\n\
             steerdns_up 1.5\n\
             steerdns_up{x=\"y\"} NaN\n"
        );
    }

    #[test]
    fn histogram_is_cumulative_and_ends_with_inf_bucket() {
        let histogram = Histogram::default();
        for micros in [0, 1, 2, 3, 1_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        histogram.observe(Duration::from_secs(1000));
        let mut text = Exposition::default();
        text.write_histogram("h", "H.", &[("a", "b")], &histogram);
        let text = text.into_text();
        for line in [
            "# TYPE h histogram",
            "h_bucket{a=\"b\",le=\"0.000001\"} 2",
            "h_bucket{a=\"b\",le=\"0.000002\"} 3",
            "h_bucket{a=\"b\",le=\"0.000004\"} 4",
            "h_bucket{a=\"b\",le=\"0.524288\"} 4",
            "h_bucket{a=\"b\",le=\"1.048576\"} 5",
            "h_bucket{a=\"b\",le=\"268.435456\"} 5",
            "h_bucket{a=\"b\",le=\"+Inf\"} 6",
            "h_sum{a=\"b\"} 1001.000006",
            "h_count{a=\"b\"} 6",
        ] {
            assert!(text.lines().any(|l| l == line), "no `{line}` in\n{text}");
        }
    }

    #[test]
    fn infinities_use_prometheus_spelling() {
        let mut text = Exposition::default();
        text.family("g", MetricKind::Gauge, "\\ and\nline")
            .add_sample(&[], f64::INFINITY)
            .add_sample(&[], f64::NEG_INFINITY);
        assert_eq!(text.into_text(), "# HELP g \\\\ and\\nline\n# TYPE g gauge\ng +Inf\ng -Inf\n");
    }

    /// Reverses the escaping of a label value.
    fn unescape_label(value: &str) -> String {
        let mut out = String::new();
        let mut chars = value.chars();
        while let Some(c) = chars.next() {
            match c {
                '\\' => match chars.next() {
                    Some('n') => out.push('\n'),
                    Some(c) => out.push(c),
                    None => panic!("trailing backslash"),
                },
                c => out.push(c),
            }
        }
        out
    }

    proptest! {
        // A label value round-trips and stays on one line.
        #[test]
        fn any_label_value_round_trips(value in any::<String>()) {
            let mut text = Exposition::default();
            text.family("g", MetricKind::Gauge, "G.").add_sample(&[("l", &value)], 1_u64);
            let text = text.into_text();
            let line = text.split('\n').nth(2).expect("the third line is the sample");
            let inner = line.strip_prefix("g{l=\"").and_then(|l| l.strip_suffix("\"} 1")).expect("the sample is well-formed");
            prop_assert_eq!(unescape_label(inner), value);
        }

        // A duration is counted in the first bucket whose bound is large enough.
        #[test]
        fn duration_lands_in_first_bucket_that_fits(ns in any::<u64>()) {
            let duration = Duration::from_nanos(ns);
            let histogram = Histogram::default();
            histogram.observe(duration);
            let i = histogram.buckets.iter().position(|bucket| bucket.count() == 1).unwrap();
            prop_assert!(i == DEFAULT_BOUND_COUNT || duration <= DEFAULT_BOUNDS[i]);
            prop_assert!(i == 0 || duration > DEFAULT_BOUNDS[i - 1]);
        }
    }
}

//! The axes of the dashboard's graphs: round ticks, and the formats of times and values.

use std::ops::Range;

use jiff::Timestamp;

use crate::admin::dashboard::format::format_number;
use steerdns_core::observability::series::store::SeriesRange;
use steerdns_core::observability::series::view::SeriesView;

/// The maximum number of intervals between the ticks of a value axis.
const MAX_VALUE_INTERVALS: f64 = 4.0;

/// The horizontal axis that all graphs and timelines share: a number of equal steps of time.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeAxis {
    range: SeriesRange,
    /// The start of the first step, as Unix time.
    pub(super) start_secs: i64,
    /// The length of a step.
    pub(super) step_secs: i64,
    /// The number of steps.
    pub(super) steps: usize,
}

pub(super) struct TimeTick {
    /// The distance from the left edge, such as `12.50%`.
    pub(super) x: String,
    pub(super) label: String,
    /// Whether a narrow graph omits the label. This is true for every second tick.
    pub(super) is_minor: bool,
}

impl TimeAxis {
    pub(super) fn from_view(view: &SeriesView) -> TimeAxis {
        let range = view.range;
        let start_secs = view.start_unix_s;
        TimeAxis { range, start_secs, step_secs: view.step_s as i64, steps: view.answers_per_s.len() }
    }

    /// Returns the Unix time at which `step` starts.
    pub(super) fn secs_at(self, step: usize) -> i64 {
        self.start_secs + step as i64 * self.step_secs
    }

    /// Returns the period that `steps` cover, in Unix milliseconds.
    pub(super) fn period_ms(self, steps: Range<usize>) -> Range<u64> {
        let ms_at = |step| self.secs_at(step).max(0) as u64 * 1000;
        ms_at(steps.start)..ms_at(steps.end)
    }

    /// Returns the step that contains the Unix time `ms`, or the nearest one if it is outside the axis.
    pub(super) fn step_at(self, ms: u64) -> usize {
        (((ms / 1000) as i64 - self.start_secs) / self.step_secs).clamp(0, self.steps as i64 - 1) as usize
    }

    /// Formats a position or width in steps as a percentage of the axis.
    pub(super) fn format_position(self, steps: f64) -> String {
        format!("{:.2}%", 100.0 * steps / self.steps as f64)
    }

    /// Returns the ticks at round times in UTC: at least three, and at most eight.
    pub(super) fn ticks(self) -> Vec<TimeTick> {
        let interval_secs = match self.range {
            SeriesRange::Hour => match self.steps as i64 * self.step_secs / 60 {
                0..=2 => 30,
                3..=7 => 60,
                8..=15 => 120,
                16..=39 => 300,
                _ => 600,
            },
            SeriesRange::Day => 3 * 3600,
            SeriesRange::Week => 86_400,
        };
        let time_pattern = if interval_secs < 60 { "%H:%M:%S" } else { "%H:%M" };
        let tick = |step: usize| {
            let secs = self.secs_at(step);
            let is_date = self.range != SeriesRange::Hour && secs % 86_400 == 0;
            TimeTick {
                x: self.format_position(step as f64),
                label: format_utc(secs, if is_date { "%b %-d" } else { time_pattern }),
                is_minor: secs / interval_secs % 2 != 0,
            }
        };
        (0..self.steps).filter(|step| self.secs_at(*step) % interval_secs == 0).map(tick).collect()
    }

    /// Formats the Unix time `secs` as precisely as this axis needs: `03:12:10`, or `Dec 17 03:10`.
    pub(super) fn format_time(self, secs: i64) -> String {
        format_utc(secs, if self.range == SeriesRange::Hour { "%H:%M:%S" } else { "%b %-d %H:%M" })
    }

    /// Formats a period such as `03:12:10 to 03:14:00`.
    pub(super) fn format_period(self, steps: &Range<usize>) -> String {
        let end =
            if steps.end < self.steps { self.format_time(self.secs_at(steps.end)) } else { "now".into() };
        format!("{} to {end}", self.format_time(self.secs_at(steps.start)))
    }
}

fn format_utc(secs: i64, pattern: &str) -> String {
    Timestamp::from_second(secs).map(|time| time.strftime(pattern).to_string()).unwrap_or_default()
}

/// Returns the ticks of a value axis, from zero to the first one that is at least `max`. They are 1, 2 or 5
/// times a power of ten apart, and at least `min_interval`. There are always two or more.
pub(super) fn value_ticks(max: f64, min_interval: f64) -> Vec<f64> {
    let max = if max.is_finite() && max > 0.0 { max } else { 1.0 };
    let needed = (max / MAX_VALUE_INTERVALS).max(min_interval);
    let magnitude = 10_f64.powf(needed.log10().floor());
    let candidates = [1.0_f64, 2.0, 5.0].map(|factor| factor * magnitude);
    let interval = candidates.into_iter().find(|interval| *interval >= needed).unwrap_or(10.0 * magnitude);
    (0..=(max / interval).ceil() as usize).map(|index| index as f64 * interval).collect()
}

/// Formats a value without separators, rounded to what a reader needs: `0.033`, `4.25`, `12.5`, `4998`.
pub(super) fn format_plain(value: f64) -> String {
    let decimals = [1.0, 10.0, 100.0].into_iter().filter(|limit| value < *limit).count();
    let text = format!("{value:.decimals$}");
    if decimals == 0 { text } else { text.trim_end_matches('0').trim_end_matches('.').into() }
}

/// Formats a value for a legend or table, such as `12.5` or `4,998`. A missing value is a dash.
pub(super) fn format_value(value: Option<f64>) -> String {
    match value {
        None => "–".into(),
        Some(value) if value >= 100.0 => format_number(value.round() as u64),
        Some(value) => format_plain(value),
    }
}

/// Formats the label of a tick on a value axis, such as `0.5`, `200`, `1.5k` or `2M`.
pub(super) fn format_tick(value: f64) -> String {
    match [(1e6, "M"), (1e3, "k")].into_iter().find(|(unit, _)| value >= *unit) {
        Some((unit, suffix)) => format!("{}{suffix}", format_plain(value / unit)),
        None => format_plain(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_ticks_are_round_and_include_the_maximum() {
        let labels = |max, min_interval| -> String {
            value_ticks(max, min_interval).into_iter().map(format_tick).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels(0.0, 0.001), "0 0.5 1");
        assert_eq!(labels(0.27, 0.001), "0 0.1 0.2 0.3");
        assert_eq!(labels(1.0, 1.0), "0 1");
        assert_eq!(labels(24.0, 1.0), "0 10 20 30");
        assert_eq!(labels(1700.0, 0.001), "0 500 1k 1.5k 2k");
        assert_eq!(labels(2.1e6, 0.001), "0 1M 2M 3M");
        assert_eq!(labels(f64::INFINITY, 1.0), "0 1");
    }

    #[test]
    fn every_period_up_to_an_hour_has_a_readable_number_of_ticks() {
        let ticks = |steps: usize| {
            TimeAxis { range: SeriesRange::Hour, start_secs: 1_800_000_010, step_secs: 10, steps }.ticks()
        };
        for steps in 12..=360 {
            assert!((3..=8).contains(&ticks(steps).len()), "{steps} steps");
        }
        let labels: Vec<String> = ticks(12).into_iter().map(|tick| tick.label).collect();
        assert_eq!(labels, ["08:00:30", "08:01:00", "08:01:30", "08:02:00"]);
    }

    #[test]
    fn time_ticks_are_round_times_and_midnight_shows_the_date() {
        // The axis starts on 2027-01-15 at 08:05 UTC.
        let axis =
            TimeAxis { range: SeriesRange::Day, start_secs: 1_800_000_300, step_secs: 300, steps: 288 };
        let labels: Vec<String> = axis.ticks().into_iter().map(|tick| tick.label).collect();
        assert_eq!(labels, ["09:00", "12:00", "15:00", "18:00", "21:00", "Jan 16", "03:00", "06:00"]);
        assert_eq!(axis.format_period(&(1..3)), "Jan 15 08:10 to Jan 15 08:20");
        assert_eq!([0, 1_800_000_600_000, u64::MAX].map(|ms| axis.step_at(ms)), [0, 1, 287]);
    }
}

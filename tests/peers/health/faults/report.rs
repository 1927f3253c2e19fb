//! Formats the detection times as tables, and checks them against the detection bounds.

use std::fmt;
use std::time::Duration;

use steerdns_core::health::detection_bound::DetectionBound;

use super::fault::FaultKind;
use super::observer::default_check;

/// The tolerance in addition to machine stalls: the time of a fault is taken before the command that causes
/// it runs.
const TOLERANCE: Duration = Duration::from_millis(250);
/// The time that a server and its publisher need to start and produce the first segment.
const STARTUP_TIME: Duration = Duration::from_secs(10);

/// The timing of one target's failure and recovery.
#[derive(Clone, Debug)]
pub(crate) struct FaultMeasurement {
    pub(crate) fault: FaultKind,
    pub(crate) probe: &'static str,
    /// The extra time that this kind of probe needs by design.
    pub(crate) extra_delay: Duration,
    /// The time from the fault to the verdict *down*.
    pub(crate) removal: Duration,
    /// The time from just before the repair to the verdict *up*.
    pub(crate) recovery: Duration,
    /// How long the machine stalled before the removal, and after the repair.
    pub(crate) stalled: [Duration; 2],
    /// The cause reported with the verdict.
    pub(crate) cause: String,
}

/// All measurements of a run.
#[derive(Debug, Default)]
pub(crate) struct DetectionReport {
    pub(crate) probes: Vec<&'static str>,
    pub(crate) measurements: Vec<FaultMeasurement>,
    pub(crate) notes: Vec<String>,
}

impl FaultMeasurement {
    /// Returns the time limits for removal and recovery, based on the check's settings and the probe's extra
    /// delay.
    fn time_limits(&self) -> [Duration; 2] {
        let check = default_check(self.probe, steerdns_core::health::check::CheckKind::Tcp);
        let recovery_time = check.interval * (check.rise + 1) + check.timeout + STARTUP_TIME;
        let [before, after] = self.stalled;
        [
            DetectionBound::worst_case(&check).total() + self.extra_delay + TOLERANCE + before,
            recovery_time + self.extra_delay + TOLERANCE + after,
        ]
    }

    fn is_in_time(&self) -> bool {
        let [removal, recovery] = self.time_limits();
        self.removal <= removal && self.recovery <= recovery
    }
}

impl DetectionReport {
    /// Panics if the removal or recovery of any target took too long.
    pub(crate) fn assert_in_time(&self) {
        let late: Vec<_> = self.measurements.iter().filter(|measurement| !measurement.is_in_time()).collect();
        assert!(late.is_empty(), "too late: {late:#?}");
    }

    /// Formats a table cell: the median of `metric` in seconds, and the worst value if there are several.
    fn format_cell(
        &self,
        fault: FaultKind,
        probe: &str,
        metric: impl Fn(&FaultMeasurement) -> Duration,
    ) -> String {
        let is_in_cell =
            |measurement: &&FaultMeasurement| measurement.fault == fault && measurement.probe == probe;
        let mut values: Vec<_> = self.measurements.iter().filter(is_in_cell).map(metric).collect();
        values.sort_unstable();
        let seconds = |index: usize| values[index].as_secs_f64();
        match values.len() {
            0 => "–".into(),
            1 => format!("{:.1}", seconds(0)),
            len => format!("{:.1} ({:.1})", seconds(len / 2), seconds(len - 1)),
        }
    }

    /// Writes a Markdown table of `metric`, with one row per fault and one column per probe.
    fn write_table(
        &self,
        f: &mut fmt::Formatter<'_>,
        title: &str,
        metric: impl Fn(&FaultMeasurement) -> Duration,
    ) -> fmt::Result {
        writeln!(
            f,
            "| {title} | {} |\n| --- |{}",
            self.probes.join(" | "),
            " --- |".repeat(self.probes.len())
        )?;
        for fault in FaultKind::ALL {
            let cells = self.probes.iter().map(|probe| self.format_cell(fault, probe, &metric));
            let cells: Vec<_> = cells.collect();
            if cells.iter().any(|cell| cell != "–") {
                writeln!(f, "| {} | {} |", fault.label(), cells.join(" | "))?;
            }
        }
        writeln!(f)
    }
}

impl fmt::Display for DetectionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_table(f, "time to removal (s)", |measurement| measurement.removal)?;
        self.write_table(f, "time to recovery (s)", |measurement| measurement.recovery)?;
        let stalls = self.measurements.iter().flat_map(|measurement| measurement.stalled);
        writeln!(
            f,
            "longest machine stall during a measurement: {:.2} s",
            stalls.max().unwrap_or_default().as_secs_f64()
        )?;
        let mut causes: Vec<_> = self
            .measurements
            .iter()
            .map(|measurement| {
                format!("{}, {}: {}", measurement.fault.label(), measurement.probe, measurement.cause)
            })
            .collect();
        causes.sort_unstable();
        causes.dedup();
        causes.iter().chain(&self.notes).try_for_each(|line| writeln!(f, "{line}"))
    }
}

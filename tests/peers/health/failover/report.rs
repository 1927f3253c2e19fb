//! Formats the failover measurements as a table, and checks them against the detection bounds.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use super::client::TTL_SECS;
use super::nodes::FailureMode;

/// The removal goals for nearby targets (benches/README.md): for a refused connection, and for a timeout.
const REFUSED_GOAL: Duration = Duration::from_secs(2);
const TIMEOUT_GOAL: Duration = Duration::from_secs(3);
/// A frozen node accepts connections, so its probes get the full timeout.
const FROZEN_GOAL: Duration = Duration::from_secs(5);
/// The tolerance in addition to machine stalls. The failure time is taken before the command that causes it
/// runs (tens of milliseconds, more for a firewall), and the timers of tokio and the prober add up (1 ms plus
/// one scheduler pass, five times in a row).
const TOLERANCE: Duration = Duration::from_millis(250);

/// The timing of one address failure under one check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemovalMeasurement {
    pub(crate) failure: FailureMode,
    pub(crate) check: &'static str,
    pub(crate) address: IpAddr,
    /// The time from the failure to the last answer that contained the address.
    pub(crate) removal: Duration,
    /// The time from the failure until the last such answer expires from a cache that respects TTLs.
    pub(crate) cache_expiry: Duration,
    /// How long the machine stalled between failure and removal.
    pub(crate) stalled: Duration,
}

/// All measurements of a run.
#[derive(Debug, Default)]
pub(crate) struct FailoverReport {
    pub(crate) measurements: Vec<RemovalMeasurement>,
    pub(crate) notes: Vec<String>,
}

impl RemovalMeasurement {
    fn removal_goal(&self) -> Duration {
        match self.failure {
            FailureMode::Killed => REFUSED_GOAL,
            FailureMode::Frozen => FROZEN_GOAL,
            FailureMode::Dropped | FailureMode::Unplugged => TIMEOUT_GOAL,
        }
    }

    /// Returns whether the removal met its goal, allowing for machine stalls, and took at most one TTL
    /// regardless of them.
    fn is_in_time(&self) -> bool {
        let ttl = Duration::from_secs(TTL_SECS.into());
        self.removal <= self.removal_goal() + TOLERANCE + self.stalled && self.removal <= ttl
    }
}

impl FailoverReport {
    /// Panics if any address was removed too late, or if there are fewer than 20 measurements.
    pub(crate) fn assert_in_time(&self) {
        let late = self.measurements.iter().filter(|measurement| !measurement.is_in_time());
        let late: Vec<_> = late.map(ToString::to_string).collect();
        assert!(late.is_empty(), "removed too late:\n{}", late.join("\n"));
        assert!(self.measurements.len() >= 20, "only {} failures were measured", self.measurements.len());
    }
}

impl fmt::Display for RemovalMeasurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RemovalMeasurement { failure, check, address, removal, stalled, .. } = self;
        write!(f, "{address}, {check}, {}: {removal:.2?}; the machine stalled {stalled:.2?}", failure.label())
    }
}

impl fmt::Display for FailoverReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows: BTreeMap<(FailureMode, &str), Vec<&RemovalMeasurement>> = BTreeMap::new();
        for measurement in &self.measurements {
            rows.entry((measurement.failure, measurement.check)).or_default().push(measurement);
        }
        writeln!(
            f,
            "| failure | check | samples | time to removal (median) | maximum | time to cache expiry (maximum) |\n\
             | --- | --- | --- | --- | --- | --- |"
        )?;
        for ((failure, check), mut row) in rows {
            row.sort_by_key(|measurement| measurement.removal);
            let (median, worst) = (row[row.len() / 2].removal, row[row.len() - 1].removal);
            let cached = row.iter().map(|measurement| measurement.cache_expiry).max().unwrap_or_default();
            writeln!(
                f,
                "| {} | {check} | {} | {:.2} s | {:.2} s | {:.2} s |",
                failure.label(),
                row.len(),
                median.as_secs_f64(),
                worst.as_secs_f64(),
                cached.as_secs_f64(),
            )?;
        }
        let stalled =
            self.measurements.iter().map(|measurement| measurement.stalled).max().unwrap_or_default();
        writeln!(f, "longest machine stall during a failure: {:.2} s", stalled.as_secs_f64())?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

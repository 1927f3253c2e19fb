//! A one-line summary of the server's state, for `systemctl status`.

use std::sync::Arc;
use std::time::Instant;

use crate::stats::ServerStats;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::format_count;
use steerdns_core::health::verdict::Verdict;

/// Formats a line such as `serving 2 zones; 35 of 36 targets up`, followed by a summary of any problems.
pub(crate) fn format_status_line(snapshot: &Arc<Snapshot>, stats: &ServerStats) -> String {
    let all_targets =
        || snapshot.pools.iter().flat_map(|pools| &pools.targets).filter(|target| !target.is_starting);
    let is_up = |verdict: Verdict| matches!(verdict, Verdict::Up | Verdict::Suspect { .. });
    let up_count = all_targets().filter(|target| is_up(target.effective_verdict)).count();
    let zones = format_count(snapshot.plan.served_zones.len(), "zone");
    let targets = all_targets().count();
    let mut line = format!("serving {zones}");
    if targets > 0 {
        line += &format!("; {up_count} of {} up", format_count(targets, "target"));
    }
    if !snapshot.is_warming_up
        && let Some(cause) = stats.state.readiness.failure_cause(snapshot)
    {
        line += &format!("; not ready ({cause})");
    }
    let now = Instant::now();
    if let Some(problems) = stats.state.alerts.problem_line(snapshot, now, stats.to_unix_time(now)) {
        line += &format!("; {problems}");
    }
    line
}

//! The state of a server in a line, for `systemctl status`.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::time::Instant;

use crate::files::text::wording::format_count;
use crate::health::verdict::Verdict;
use crate::server::stats::Stats;
use crate::serving::snapshot::Snapshot;

/// The state in a line: `answers for 2 zones; 35 of 36 targets up; Viewers are served. sin/sin-1 is down`
pub(super) fn in_short(snapshot: &Snapshot, stats: &Stats) -> String {
    let held = || snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let is_up = |verdict: Verdict| matches!(verdict, Verdict::Up | Verdict::Suspect { .. });
    let up = held().filter(|held| is_up(held.effective_verdict)).count();
    let (zones, targets) = (format_count(snapshot.plan.served_zones.len(), "zone"), held().count());
    let mut words = format!("answers for {zones}");
    if targets > 0 {
        words += &format!("; {up} of {} up", format_count(targets, "target"));
    }
    let now = Instant::now();
    let account = stats.alerts().summarize_problems(snapshot, now, stats.unix(now));
    if account.problem_count() > 0 {
        words += &format!("; {}", account.one_line_summary());
    }
    words
}

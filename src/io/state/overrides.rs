//! The overrides that operators gave at run time, with the times at which they end.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{age, ms, preserve, read_json, write_json};
use crate::health::clock_step::WallClock;
use crate::health::overrides::{
    FleetStamp, NodeSelector, OverrideEntry, OverrideStage, RuntimeOverride, ScheduledStart,
};
use crate::places::cluster::OverrideKind as Override;

/// The greatest age of an override. A clock that was set back far would otherwise yield nonsense.
const AGE_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);
/// The file of overrides.
pub const OVERRIDES: &str = "overrides.json";

/// An override. Times are milliseconds since 1970-01-01 UTC.
#[derive(Serialize, Deserialize)]
struct Row {
    target: String,
    verdict: RowVerdict,
    why: String,
    who: String,
    since_unix_ms: u64,
    /// When the override begins, if it was given for a later time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at_unix_ms: Option<u64>,
    /// Whether an override that was given for a later time has begun.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    begun: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until_unix_ms: Option<u64>,
    /// Whether the end of the override was reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    over: bool,
    /// In a fleet, the logical clock and the name of the nameserver to which the override was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fleet: Option<(u64, Arc<str>)>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RowVerdict {
    Drain,
    Down,
    Up,
}

/// The wall clock, which shows `now` at the moment `at`.
fn wall_clock(now: SystemTime, at: Instant) -> WallClock {
    WallClock::new(at, now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Writes the overrides. `now` and `at` are the same moment.
pub fn write_overrides(
    directory: &Path,
    overrides: &[OverrideEntry],
    now: SystemTime,
    at: Instant,
) -> io::Result<()> {
    let clock = wall_clock(now, at);
    let unix_ms = |moment: Instant| ms(clock.unix_time_at(moment));
    let rows = overrides.iter().map(
        |OverrideEntry { runtime: live, stage, is_expiry_reported: is_over, .. }| Row {
            target: live.target.to_string(),
            verdict: match live.kind {
                Override::Drain => RowVerdict::Drain,
                Override::Down => RowVerdict::Down,
                Override::Up => RowVerdict::Up,
            },
            why: live.reason.to_string(),
            who: live.operator.to_string(),
            since_unix_ms: unix_ms(live.since),
            at_unix_ms: live.scheduled_start.map(|begins| begins.unix_ms),
            begun: live.scheduled_start.is_some() && *stage != OverrideStage::Scheduled,
            until_unix_ms: live.until.map(unix_ms),
            over: *is_over,
            fleet: live.stamp.as_ref().map(|stamp| (stamp.clock, Arc::clone(&stamp.author))),
        },
    );
    write_json(directory, OVERRIDES, &rows.collect::<Vec<_>>())
}

/// Reads the overrides: the usable ones, and a sentence for each problem; without a file, neither. A file with problems is preserved under
/// another name, since it is soon overwritten. `now` and `at` are the same moment.
pub fn read_overrides(directory: &Path, now: SystemTime, at: Instant) -> (Vec<OverrideEntry>, Vec<String>) {
    let path = directory.join(OVERRIDES);
    let (mut overrides, mut errors) = (Vec::new(), Vec::new());
    let loss = "all overrides given at run time are lost";
    let rows: Vec<Value> = read_json(directory, OVERRIDES, loss, Ok).unwrap_or_else(|error| {
        errors.push(error);
        Vec::new()
    });
    for row in rows {
        match parse(row, now, at) {
            Ok(kept) => overrides.push(kept),
            Err(what) => errors.push(format!("{}: an override is lost: {what}", path.display())),
        }
    }
    if !errors.is_empty() {
        let (Ok(place) | Err(place)) = preserve(&path);
        errors.push(place);
    }
    (overrides, errors)
}

fn parse(row: Value, now: SystemTime, at: Instant) -> Result<OverrideEntry, String> {
    let row: Row = serde_json::from_value(row).map_err(|error| error.to_string())?;
    let clock = wall_clock(now, at);
    // The wall clock may have been set back since: the end of the override then moves back, too. An override that was
    // given for a set time follows the wall clock instead.
    let behind = match row.at_unix_ms {
        None => Duration::from_millis(row.since_unix_ms).saturating_sub(clock.unix_time_at(at)),
        Some(_) => Duration::ZERO,
    };
    let live = RuntimeOverride {
        target: NodeSelector::parse(&row.target)?,
        kind: match row.verdict {
            RowVerdict::Drain => Override::Drain,
            RowVerdict::Down => Override::Down,
            RowVerdict::Up => Override::Up,
        },
        reason: row.why.into(),
        operator: row.who.into(),
        since: at.checked_sub(age(row.since_unix_ms, now).min(AGE_MAX)).unwrap_or(at),
        scheduled_start: row
            .at_unix_ms
            .map(|unix_ms| ScheduledStart::new(unix_ms, clock.unix_time_at(at), at)),
        until: row
            .until_unix_ms
            .map(|until| clock.instant_at(Duration::from_millis(until).saturating_sub(behind))),
        stamp: row.fleet.map(|(clock, author)| FleetStamp { clock, author }),
    };
    let is_scheduled = live.scheduled_start.is_some() && !row.begun;
    let stage = if is_scheduled { OverrideStage::Scheduled } else { OverrideStage::Active };
    Ok(OverrideEntry {
        runtime: Arc::new(live),
        stage,
        is_expiry_reported: row.over,
        clock_lag: Some(behind),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    fn one(
        target: &str,
        kind: Override,
        since: Instant,
        until: Option<Instant>,
        stamp: Option<FleetStamp>,
    ) -> OverrideEntry {
        let (target, why, who) = (NodeSelector::parse(target).unwrap(), "disk \"0\"".into(), "ana".into());
        let live = RuntimeOverride {
            target,
            kind,
            reason: why,
            operator: who,
            since,
            scheduled_start: None,
            until,
            stamp,
        };
        let (stage, behind) = (OverrideStage::Active, Some(Duration::ZERO));
        OverrideEntry { runtime: Arc::new(live), stage, is_expiry_reported: false, clock_lag: behind }
    }

    #[test]
    fn overrides_are_kept_with_their_ends() {
        let (directory, start) = (tempfile::tempdir().unwrap(), Instant::now());
        assert_eq!(read_overrides(directory.path(), at(0), start), (vec![], vec![]));
        let second = |second| start + Duration::from_secs(second);
        let stamp = Some(FleetStamp { clock: 7, author: "ns1".into() });
        let overrides = [
            one("sin/*-1", Override::Drain, start - Duration::from_secs(5), Some(second(100)), stamp.clone()),
            one("region:eu", Override::Down, start, None, stamp.clone()),
            one("fra", Override::Up, start, Some(start), stamp),
        ];
        write_overrides(directory.path(), &overrides, at(0), start).unwrap();
        assert_eq!(read_overrides(directory.path(), at(30), second(30)), (overrides.into(), vec![]));
        fs::write(directory.path().join(OVERRIDES), "[").unwrap();
        let (kept, problems) = read_overrides(directory.path(), at(0), start);
        assert!(
            kept.is_empty() && problems[0].ends_with("all overrides given at run time are lost"),
            "{problems:?}"
        );
    }

    #[test]
    fn an_unusable_override_does_not_affect_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(OVERRIDES);
        let good = r#"{ "target": "sin", "verdict": "drain", "why": "disk", "who": "ana", "since_unix_ms": 1800000000000 }"#;
        let text = format!("[{good}, {}, {{}}]", good.replace("sin", "a//b"));
        fs::write(&path, &text).unwrap();
        let (kept, problems) = read_overrides(directory.path(), at(5), Instant::now());
        assert_eq!(kept.iter().map(|one| one.runtime.target.to_string()).collect::<Vec<_>>(), ["sin"]);
        assert!(problems.len() == 3 && problems[2].ends_with("overrides.json.unusable"), "{problems:?}");
        assert_eq!(fs::read_to_string(directory.path().join("overrides.json.unusable")).unwrap(), text);
    }

    #[test]
    fn a_clock_that_was_set_back_makes_no_override_last_longer() {
        let (directory, now) = (tempfile::tempdir().unwrap(), Instant::now());
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        let one = one("sin", Override::Drain, now - hours(1), Some(now + hours(1)), None);
        write_overrides(directory.path(), &[one], at(0), now).unwrap();
        let (kept, _) = read_overrides(directory.path(), UNIX_EPOCH, now);
        assert_eq!(kept[0].runtime.until, Some(now + hours(2)));
    }
}

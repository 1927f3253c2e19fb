//! Persists the overrides that operators set at run time, with their expiry times.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{duration_to_millis, preserve_corrupt_file, read_json, time_since, write_json};
use steerdns_core::health::clock_step::WallClock;
use steerdns_core::health::overrides::{
    Coverage, FleetStamp, MARKET_SEPARATOR, NodeSelector, OverrideEntry, OverrideStage, RuntimeOverride,
    ScheduledStart,
};
use steerdns_core::topology::cluster::OverrideKind;

/// The maximum age of an override. Without it, a clock that was set back far would produce absurd ages.
const MAX_AGE: Duration = Duration::from_secs(10 * 365 * 86_400);
pub const OVERRIDES_FILE: &str = "overrides.json";
/// The drains for some clients, in the same format. In the other file, 0.8.0 would report them as corruption.
pub(super) const MARKETS_FILE: &str = "markets.json";

/// One override. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct OverrideRow {
    target: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<IpAddr>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    covered_addresses: BTreeSet<IpAddr>,
    /// See [`Coverage::names`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current_targets: Option<Vec<String>>,
    verdict: OverrideKind,
    why: String,
    who: String,
    since_unix_ms: u64,
    /// When the override starts, if it was scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at_unix_ms: Option<u64>,
    /// Whether a scheduled override has started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "begun")]
    has_started: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until_unix_ms: Option<u64>,
    /// Whether the override's expiry has been reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "over")]
    is_expired: bool,
    /// In a fleet, the logical clock and the name of the nameserver on which the override was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fleet: Option<(u64, Arc<str>)>,
}

/// Returns a converter between monotonic instants and Unix time, given that `now` and `instant` are the same
/// point in time.
fn wall_clock(now: SystemTime, instant: Instant) -> WallClock {
    WallClock::new(instant, now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// `now` and `instant` must be the same point in time.
pub fn write_overrides(
    directory: &Path,
    overrides: &[OverrideEntry],
    now: SystemTime,
    instant: Instant,
) -> io::Result<()> {
    let clock = wall_clock(now, instant);
    let to_unix_ms = |time: Instant| duration_to_millis(clock.unix_time_at(time));
    let rows = overrides.iter().map(
        |OverrideEntry { runtime: entry, stage, is_expiry_reported: is_expired, .. }| OverrideRow {
            target: entry.target.to_string(),
            addresses: entry.addresses.clone(),
            covered_addresses: entry.coverage.addresses.clone(),
            current_targets: entry.coverage.format_names(),
            verdict: entry.kind,
            why: entry.reason.to_string(),
            who: entry.operator.to_string(),
            since_unix_ms: to_unix_ms(entry.since),
            at_unix_ms: entry.scheduled_start.map(|start| start.unix_ms),
            has_started: entry.scheduled_start.is_some() && *stage != OverrideStage::Scheduled,
            until_unix_ms: entry.until.map(to_unix_ms),
            is_expired: *is_expired,
            fleet: entry.stamp.as_ref().map(|stamp| (stamp.clock, Arc::clone(&stamp.author))),
        },
    );

    let (markets, others): (Vec<_>, Vec<_>) = rows.partition(|row| row.target.contains(MARKET_SEPARATOR));
    write_json(directory, OVERRIDES_FILE, &others)?;
    if markets.is_empty() && !directory.join(MARKETS_FILE).exists() {
        return Ok(());
    }
    write_json(directory, MARKETS_FILE, &markets)
}

/// Returns the valid overrides and a message for each error; both are empty if the file does not exist. A
/// file with errors is preserved under another name, because it will soon be overwritten. `now` and `instant`
/// must be the same point in time.
pub fn read_overrides(
    directory: &Path,
    now: SystemTime,
    instant: Instant,
) -> (Vec<OverrideEntry>, Vec<String>) {
    let (mut overrides, mut errors) = read_file(directory, OVERRIDES_FILE, now, instant);
    let (markets, market_errors) = read_file(directory, MARKETS_FILE, now, instant);

    overrides.extend(markets);
    errors.extend(market_errors);
    (overrides, errors)
}

fn read_file(
    directory: &Path,
    name: &str,
    now: SystemTime,
    instant: Instant,
) -> (Vec<OverrideEntry>, Vec<String>) {
    let path = directory.join(name);
    let mut overrides = Vec::new();
    let mut errors = Vec::new();
    let consequence = if name == MARKETS_FILE {
        "the drains for some clients are lost"
    } else {
        "all runtime overrides are lost"
    };
    let rows: Vec<Value> = read_json(directory, name, consequence, Ok).unwrap_or_else(|error| {
        errors.push(error);
        Vec::new()
    });
    for row in rows {
        match parse_override(row, now, instant) {
            Ok(stored) => overrides.push(stored),
            Err(reason) => {
                errors.push(format!("discarded an invalid override in {}: {reason}", path.display()))
            }
        }
    }
    if !errors.is_empty() {
        let (Ok(outcome) | Err(outcome)) = preserve_corrupt_file(&path);
        errors.push(outcome);
    }
    (overrides, errors)
}

/// `now` and `instant` must be the same point in time.
fn parse_override(row: Value, now: SystemTime, instant: Instant) -> Result<OverrideEntry, String> {
    let row: OverrideRow = serde_json::from_value(row).map_err(|error| error.to_string())?;
    let clock = wall_clock(now, instant);
    // If the wall clock has been set back since the override was set, its expiry moves back too. A scheduled
    // override follows the wall clock instead.
    let clock_rollback = match row.at_unix_ms {
        None => Duration::from_millis(row.since_unix_ms).saturating_sub(clock.unix_time_at(instant)),
        Some(_) => Duration::ZERO,
    };

    let entry = RuntimeOverride {
        target: NodeSelector::parse(&row.target)?,
        addresses: row.addresses,
        coverage: Coverage::parse(row.covered_addresses, row.current_targets.as_deref()),
        kind: row.verdict,
        reason: row.why.into(),
        operator: row.who.into(),
        since: instant.checked_sub(time_since(row.since_unix_ms, now).min(MAX_AGE)).unwrap_or(instant),
        scheduled_start: row
            .at_unix_ms
            .map(|unix_ms| ScheduledStart::new(unix_ms, clock.unix_time_at(instant), instant)),
        until: row
            .until_unix_ms
            .map(|until| clock.instant_at(Duration::from_millis(until).saturating_sub(clock_rollback))),
        stamp: row.fleet.map(|(clock, author)| FleetStamp { clock, author }),
    };
    let is_scheduled = entry.scheduled_start.is_some() && !row.has_started;
    let stage = if is_scheduled { OverrideStage::Scheduled } else { OverrideStage::Active };
    Ok(OverrideEntry {
        runtime: Arc::new(entry),
        stage,
        is_expiry_reported: row.is_expired,
        clock_lag: Some(clock_rollback),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn time_at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    fn sample_override(
        target: &str,
        kind: OverrideKind,
        since: Instant,
        until: Option<Instant>,
        stamp: Option<FleetStamp>,
    ) -> OverrideEntry {
        let target = NodeSelector::parse(target).unwrap();
        let why = "disk \"0\"".into();
        let who = "ana".into();
        let entry = RuntimeOverride {
            target,
            addresses: vec![IpAddr::from([192, 0, 2, 11])],
            coverage: Default::default(),
            kind,
            reason: why,
            operator: who,
            since,
            scheduled_start: None,
            until,
            stamp,
        };
        let stage = OverrideStage::Active;
        let clock_rollback = Some(Duration::ZERO);
        OverrideEntry {
            runtime: Arc::new(entry),
            stage,
            is_expiry_reported: false,
            clock_lag: clock_rollback,
        }
    }

    #[test]
    fn overrides_round_trip_with_their_expiry() {
        let directory = tempfile::tempdir().unwrap();
        let start = Instant::now();
        assert_eq!(read_overrides(directory.path(), time_at(0), start), (vec![], vec![]));
        let second = |second| start + Duration::from_secs(second);
        let stamp = Some(FleetStamp { clock: 7, author: "ns1".into() });
        let overrides = [
            sample_override(
                "sin/*-1",
                OverrideKind::Drain,
                start - Duration::from_secs(5),
                Some(second(100)),
                stamp.clone(),
            ),
            sample_override("region:eu", OverrideKind::Down, start, None, stamp.clone()),
            sample_override("fra", OverrideKind::Up, start, Some(start), stamp),
        ];
        write_overrides(directory.path(), &overrides, time_at(0), start).unwrap();
        assert_eq!(read_overrides(directory.path(), time_at(30), second(30)), (overrides.into(), vec![]));
        fs::write(directory.path().join(OVERRIDES_FILE), "[").unwrap();
        let (stored, problems) = read_overrides(directory.path(), time_at(0), start);
        assert!(stored.is_empty() && problems[0].ends_with("all runtime overrides are lost"), "{problems:?}");
    }

    #[test]
    fn an_unusable_override_does_not_affect_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(OVERRIDES_FILE);
        let good = r#"{ "target": "sin", "verdict": "drain", "why": "disk", "who": "ana", "since_unix_ms": 1800000000000 }"#;
        let text = format!("[{good}, {}, {{}}]", good.replace("sin", "a//b"));
        fs::write(&path, &text).unwrap();
        let (stored, problems) = read_overrides(directory.path(), time_at(5), Instant::now());
        assert_eq!(
            stored.iter().map(|stored| stored.runtime.target.to_string()).collect::<Vec<_>>(),
            ["sin"]
        );
        assert!(problems.len() == 3 && problems[2].ends_with("overrides.json.unusable"), "{problems:?}");
        assert_eq!(fs::read_to_string(directory.path().join("overrides.json.unusable")).unwrap(), text);
    }

    #[test]
    fn setting_the_clock_back_does_not_extend_an_override() {
        let directory = tempfile::tempdir().unwrap();
        let now = Instant::now();
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        let stored = sample_override("sin", OverrideKind::Drain, now - hours(1), Some(now + hours(1)), None);
        write_overrides(directory.path(), &[stored], time_at(0), now).unwrap();
        let (stored, _) = read_overrides(directory.path(), UNIX_EPOCH, now);
        assert_eq!(stored[0].runtime.until, Some(now + hours(2)));
    }
}

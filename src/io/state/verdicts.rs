//! Persists the verdicts of probe targets. A restarted server uses them until its own probes have results.
//!
//! While no verdict changes, only the small [`CONFIRMATION_FILE`] is written. Releases that do not read it
//! still find current times in [`VERDICTS_FILE`], which is always written at shutdown.
//!
//! The file is written when a status changes, at shutdown, and once an hour. In between,
//! `verdicts-confirmed.json` records every minute that probes still confirm the saved status. That file is
//! not backed up, and is safe to delete.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{
    FORMAT_VERSION, StoredTarget, check_version, read_json, read_text, time_since, time_until, unix_ms_after,
    unix_ms_before, write_json,
};
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::health::target_status::StoredVerdict;

pub const VERDICTS_FILE: &str = "verdicts.json";

/// The file that stores a [`Confirmation`].
const CONFIRMATION_FILE: &str = "verdicts-confirmed.json";
/// A verdict is recent if its last probe result is at most this old. Only recent verdicts are confirmed.
const MAX_RECENT_AGE: Duration = Duration::from_mins(2);
/// How often unchanged verdicts are written in full, which updates the stored probe durations.
const REWRITE_INTERVAL: Duration = Duration::from_hours(1);

/// Decides how to save the verdicts. The default has saved nothing yet.
#[derive(Debug, Default)]
pub struct VerdictsSaver {
    /// The time and content of the last full write.
    written: Option<(SystemTime, Vec<StoredVerdict>)>,
}

/// A prepared write of the verdicts or of their confirmation.
#[derive(Debug)]
pub struct VerdictsWrite(WriteContent);

#[derive(Debug)]
enum WriteContent {
    Verdicts(Vec<StoredVerdict>, SystemTime),
    Confirmation(Confirmation),
}

/// States that probes have confirmed all verdicts that were recent when [`VERDICTS_FILE`] was written.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Confirmation {
    /// The [`VerdictsFile::written_unix_ms`] of the file that this applies to.
    written_unix_ms: u64,
    /// Each of those verdicts has a probe result from this time or later.
    observed_unix_ms: u64,
}

impl VerdictsSaver {
    /// Prepares to write all verdicts, whose ages are relative to `now`.
    pub fn save_all(&mut self, stored: Vec<StoredVerdict>, now: SystemTime) -> VerdictsWrite {
        self.written = Some((now, stored.clone()));
        VerdictsWrite(WriteContent::Verdicts(stored, now))
    }

    /// Like [`VerdictsSaver::save_all`], but only confirms the verdicts if they are unchanged.
    pub fn refresh(&mut self, stored: Vec<StoredVerdict>, now: SystemTime) -> VerdictsWrite {
        let is_same = |(old, new): (&StoredVerdict, &StoredVerdict)| {
            old.has_same_state(new) && is_recent(old) == is_recent(new)
        };
        let unchanged = self.written.as_ref().filter(|(written_at, written)| {
            now.duration_since(*written_at).is_ok_and(|age| age < REWRITE_INTERVAL)
                && written.len() == stored.len()
                && written.iter().zip(&stored).all(is_same)
        });
        let Some((written_at, _)) = unchanged else { return self.save_all(stored, now) };
        let ages = stored.iter().filter(|verdict| is_recent(verdict)).map(|verdict| verdict.last_result_age);
        VerdictsWrite(WriteContent::Confirmation(Confirmation {
            written_unix_ms: unix_ms_before(*written_at, Duration::ZERO),
            observed_unix_ms: unix_ms_before(now, ages.max().unwrap_or(Duration::MAX)),
        }))
    }
}

fn is_recent(verdict: &StoredVerdict) -> bool {
    verdict.last_result_age <= MAX_RECENT_AGE
}

impl VerdictsWrite {
    /// Returns the name of the file that [`VerdictsWrite::write`] replaces.
    pub fn file_name(&self) -> &'static str {
        match self.0 {
            WriteContent::Verdicts(..) => VERDICTS_FILE,
            WriteContent::Confirmation(_) => CONFIRMATION_FILE,
        }
    }

    /// Writes the file, creating the directory if necessary. After a power failure the file has either the
    /// old or the new contents.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        match &self.0 {
            WriteContent::Verdicts(stored, now) => write_verdicts(directory, stored, *now),
            WriteContent::Confirmation(confirmation) => {
                write_json(directory, CONFIRMATION_FILE, confirmation)
            }
        }
    }
}

fn write_verdicts(directory: &Path, stored: &[StoredVerdict], now: SystemTime) -> io::Result<()> {
    write_json(directory, VERDICTS_FILE, &build_verdicts_file(stored, now))
}

/// Ages are relative to `now`. The list is empty if the file does not exist.
pub fn read_verdicts(directory: &Path, now: SystemTime) -> Result<Vec<StoredVerdict>, String> {
    let path = directory.join(VERDICTS_FILE);
    // Without a confirmation, the verdicts only expire sooner.
    let confirmation =
        read_json(directory, CONFIRMATION_FILE, "", Ok::<Confirmation, String>).unwrap_or_default();
    let parse = |text: String| parse_verdicts(&text, &confirmation, now);
    let result = read_text(&path).and_then(|text| text.map(parse).transpose());
    result.map(Option::unwrap_or_default).map_err(|message| {
        let path = path.display();
        format!("cannot load {path}: {message}; all nodes will start with an unknown health status")
    })
}

#[derive(Serialize, Deserialize)]
struct VerdictsFile {
    steerdns_state: u32,
    /// Earlier releases omit this.
    #[serde(default)]
    written_unix_ms: Option<u64>,
    verdicts: Vec<VerdictRow>,
}

/// One verdict. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct VerdictRow {
    #[serde(flatten)]
    target: StoredTarget,
    verdict: StoredUpOrDown,
    since_unix_ms: u64,
    observed_unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<(String, String)>,
    #[serde(default)]
    recovered: bool,
    #[serde(default)]
    #[serde(rename = "relapses")]
    flaps: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_until_unix_ms: Option<u64>,
    #[serde(default)]
    passes: bool,
    /// How long the last successful probe took. Absent if the status is not this nameserver's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    took_ms: Option<u64>,
    /// When the target's partial failure started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    partly_since_unix_ms: Option<u64>,
    /// Whether the target has not been up since it was added.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    never_up: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    followed: bool,
    /// Present if the target is down, except in the files of 0.6.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed_alone: Option<bool>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StoredUpOrDown {
    Up,
    Down,
}

fn build_verdicts_file(stored: &[StoredVerdict], now: SystemTime) -> VerdictsFile {
    let rows = stored.iter().map(|stored| VerdictRow {
        target: StoredTarget::new(&stored.key, &stored.kind, stored.probe_addr),
        verdict: if stored.is_up { StoredUpOrDown::Up } else { StoredUpOrDown::Down },
        since_unix_ms: unix_ms_before(now, stored.verdict_age),
        observed_unix_ms: unix_ms_before(now, stored.last_result_age),
        cause: stored.cause.clone(),
        recovered: stored.recovered,
        flaps: stored.flaps,
        held_until_unix_ms: stored.hold_down_remaining.map(|remaining| unix_ms_after(now, remaining)),
        passes: stored.is_passing,
        took_ms: stored.last_latency.map(duration_to_millis),
        partly_since_unix_ms: stored.partial_failure_age.map(|age| unix_ms_before(now, age)),
        never_up: !stored.has_been_up,
        followed: stored.is_followed,
        failed_alone: (!stored.is_up).then_some(stored.has_failed_alone),
    });
    let written_unix_ms = Some(unix_ms_before(now, Duration::ZERO));
    VerdictsFile { steerdns_state: FORMAT_VERSION, written_unix_ms, verdicts: rows.collect() }
}

/// Ages are relative to `now`. The error is a one-line message.
fn parse_verdicts(
    text: &str,
    confirmation: &Confirmation,
    now: SystemTime,
) -> Result<Vec<StoredVerdict>, String> {
    let mut file: VerdictsFile =
        serde_json::from_str(text).map_err(|error| format!("not a valid steerdns state file: {error}"))?;
    check_version("health status", file.steerdns_state)?;
    infer_lone_failures(&mut file.verdicts);

    let confirmed_at = file.written_unix_ms.filter(|written| *written == confirmation.written_unix_ms);
    let last_observed = |observed: u64| match confirmed_at {
        // Strictly less, because the times are rounded.
        Some(written) if written.saturating_sub(observed) < duration_to_millis(MAX_RECENT_AGE) => {
            observed.max(confirmation.observed_unix_ms)
        }
        _ => observed,
    };
    let stored = file.verdicts.into_iter().map(|row| StoredVerdict {
        key: row.target.to_key(),
        probe_addr: row.target.probe,
        kind: row.target.kind,
        is_up: matches!(row.verdict, StoredUpOrDown::Up),
        verdict_age: time_since(row.since_unix_ms, now),
        last_result_age: time_since(last_observed(row.observed_unix_ms), now),
        cause: row.cause,
        recovered: row.recovered,
        flaps: row.flaps,
        hold_down_remaining: row.held_until_unix_ms.map(|until| time_until(until, now)),
        is_passing: row.passes,
        last_latency: row.took_ms.map(Duration::from_millis),
        partial_failure_age: row.partly_since_unix_ms.map(|since| time_since(since, now)),
        has_been_up: !row.never_up,
        is_followed: row.followed,
        has_failed_alone: row.failed_alone.unwrap_or_default(),
    });
    Ok(stored.collect())
}

/// Migrates the rows without `failed_alone`. If a whole family was down, the cause may be this nameserver's network.
fn infer_lone_failures(rows: &mut [VerdictRow]) {
    let is_up = |row: &VerdictRow| matches!(row.verdict, StoredUpOrDown::Up);
    let node_key =
        |target: &StoredTarget| (target.cluster.clone(), target.node.clone(), target.check.clone());
    let working: HashSet<_> = rows
        .iter()
        .filter(|row| is_up(row))
        .map(|row| (node_key(&row.target), row.target.address.is_ipv6()))
        .collect();
    let working_families: HashSet<bool> = working.iter().map(|(_, is_ipv6)| *is_ipv6).collect();

    for row in rows.iter_mut().filter(|row| !is_up(row)) {
        let is_ipv6 = row.target.address.is_ipv6();
        let is_node_up = working.contains(&(node_key(&row.target), !is_ipv6));
        row.failed_alone.get_or_insert(is_node_up && working_families.contains(&is_ipv6));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::{IpAddr, SocketAddr};
    use std::time::UNIX_EPOCH;

    use proptest::prelude::{any, proptest};

    use super::*;
    use steerdns_core::health::target::TargetKey;
    use steerdns_core::health::target_status::MAX_VERDICT_AGE;

    fn sample_verdict(node: &str, observed_secs: u64) -> StoredVerdict {
        let address: IpAddr = "2001:db8::1".parse().unwrap();
        StoredVerdict {
            key: TargetKey { cluster: "sin".into(), node: node.into(), address, check: "ingest".into() },
            probe_addr: SocketAddr::new(address, 1935),
            kind: "rtmp".into(),
            is_up: node == "sin-1",
            verdict_age: Duration::from_secs(observed_secs + 60),
            last_result_age: Duration::from_secs(observed_secs),
            cause: (node != "sin-1").then(|| ("connect".into(), "refused".into())),
            recovered: node == "sin-1",
            flaps: 2,
            hold_down_remaining: (node != "sin-1").then(|| Duration::from_secs(100 - observed_secs)),
            is_passing: node == "sin-1",
            last_latency: Some(Duration::from_millis(34)),
            partial_failure_age: Some(Duration::from_secs(observed_secs + 9)),
            has_been_up: node == "sin-1",
            is_followed: node == "sin-1",
            has_failed_alone: node != "sin-1",
        }
    }

    fn time_at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn verdicts_round_trip_with_updated_ages() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path().join("state");
        assert_eq!(read_verdicts(&state_dir, time_at(0)).unwrap(), []);
        write_verdicts(&state_dir, &[sample_verdict("sin-1", 1), sample_verdict("sin-2", 2)], time_at(0))
            .unwrap();
        assert_eq!(
            read_verdicts(&state_dir, time_at(30)).unwrap(),
            [sample_verdict("sin-1", 31), sample_verdict("sin-2", 32)]
        );
    }

    #[test]
    fn old_file_has_a_lone_failure_only_next_to_an_address_that_is_up() {
        for (is_ipv4_up, is_ipv6_up_elsewhere) in [(true, true), (false, true), (true, false)] {
            let mut ipv4 =
                StoredVerdict { is_up: is_ipv4_up, is_passing: true, ..sample_verdict("sin-2", 1) };
            ipv4.key.address = IpAddr::from([192, 0, 2, 1]);
            let elsewhere = StoredVerdict { is_up: is_ipv6_up_elsewhere, ..sample_verdict("sin-1", 1) };
            let file = build_verdicts_file(&[sample_verdict("sin-2", 1), ipv4, elsewhere], time_at(0));

            let old_text = serde_json::to_string(&file).unwrap().replace("failed_alone", "unknown");
            let stored = parse_verdicts(&old_text, &Confirmation::default(), time_at(0)).unwrap();
            assert_eq!(stored[0].has_failed_alone, is_ipv4_up && is_ipv6_up_elsewhere);
        }
    }

    #[test]
    fn write_replaces_the_file_and_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        write_verdicts(directory.path(), &[sample_verdict("sin-1", 1)], time_at(0)).unwrap();
        write_verdicts(directory.path(), &[], time_at(1)).unwrap();
        assert_eq!(read_verdicts(directory.path(), time_at(1)).unwrap(), []);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn corrupt_or_foreign_file_is_an_error() {
        let json =
            serde_json::to_string_pretty(&build_verdicts_file(&[sample_verdict("sin-1", 1)], time_at(0)))
                .unwrap();
        for corrupt in ["", "{}", "[1,2]", "\0\0\0\0", &json[..json.len() / 2]] {
            let message = parse_verdicts(corrupt, &Confirmation::default(), time_at(0)).unwrap_err();
            assert!(message.starts_with("not a valid steerdns state file: "), "{message}");
        }
        let newer = json.replace("\"steerdns_state\": 1", "\"steerdns_state\": 2");
        assert_eq!(
            parse_verdicts(&newer, &Confirmation::default(), time_at(0)).unwrap_err(),
            "unsupported health status format version 2 (expected 1)"
        );
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(VERDICTS_FILE), [0xFF; 10]).unwrap();
        assert!(read_verdicts(directory.path(), time_at(0)).is_err());
    }

    #[test]
    fn small_clock_rollback_gives_age_zero_and_large_rollback_expires_the_verdict() {
        let text = serde_json::to_string(&build_verdicts_file(&[sample_verdict("sin-1", 0)], time_at(1000)))
            .unwrap();
        let observed = |now| parse_verdicts(&text, &Confirmation::default(), now).unwrap()[0].last_result_age;
        assert_eq!(observed(time_at(990)), Duration::ZERO);
        assert!(observed(UNIX_EPOCH) > MAX_VERDICT_AGE);
    }

    proptest! {
        // Parsing never panics, regardless of the stored times and the clock.
        #[test]
        fn parses_arbitrary_timestamps(since in any::<u64>(), observed in any::<u64>(), seconds in 0u64..1 << 40) {
            let text = serde_json::to_string(&build_verdicts_file(&[sample_verdict("sin-1", 1)], time_at(0)))
                .unwrap()
                .replace("1799999939000", &since.to_string())
                .replace("1799999999000", &observed.to_string());
            parse_verdicts(&text, &Confirmation::default(), UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
    }
}

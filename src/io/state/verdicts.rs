//! The verdicts on targets: a server that starts answers by them until its own probes have outcomes.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{Target, VERSION, age, bounded, check_version, left, unix_ms, unix_ms_in, write_json};
use crate::health::target_status::StoredVerdict;
use crate::io::clock::ms;

/// The file of verdicts.
pub const FILE: &str = "verdicts.json";

/// Writes the verdicts as of `now`, and creates the directory if necessary. After a power failure the file has the old or the new
/// content.
pub fn write_verdicts(directory: &Path, kept: &[StoredVerdict], now: SystemTime) -> io::Result<()> {
    write_json(directory, FILE, &written(kept, now))
}

/// Reads the verdicts, aged up to `now`; none if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_verdicts(directory: &Path, now: SystemTime) -> Result<Vec<StoredVerdict>, String> {
    let path = directory.join(FILE);
    let read = bounded(&path).and_then(|text| text.map(|text| parse(&text, now)).transpose());
    read.map(Option::unwrap_or_default).map_err(|what| {
        let path = path.display();
        format!("verdicts of an earlier life are not known: {path}: {what}; all verdicts begin as unknown")
    })
}

#[derive(Serialize, Deserialize)]
struct Written {
    steerdns_state: u32,
    verdicts: Vec<Row>,
}

/// A verdict. Times are milliseconds since 1970-01-01 UTC.
#[derive(Serialize, Deserialize)]
struct Row {
    #[serde(flatten)]
    target: Target,
    verdict: UpOrDown,
    since_unix_ms: u64,
    observed_unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<(String, String)>,
    #[serde(default)]
    recovered: bool,
    #[serde(default)]
    relapses: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_until_unix_ms: Option<u64>,
    #[serde(default)]
    passes: bool,
    /// How long the last success took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    took_ms: Option<u64>,
    /// Since when the target has failed partly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    partly_since_unix_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum UpOrDown {
    Up,
    Down,
}

/// The content of the file of verdicts as of `now`.
fn written(kept: &[StoredVerdict], now: SystemTime) -> Written {
    let rows = kept.iter().map(|kept| Row {
        target: Target::of(&kept.key, &kept.kind, kept.probe_addr),
        verdict: if kept.is_up { UpOrDown::Up } else { UpOrDown::Down },
        since_unix_ms: unix_ms(now, kept.verdict_age),
        observed_unix_ms: unix_ms(now, kept.last_result_age),
        cause: kept.cause.clone(),
        recovered: kept.recovered,
        relapses: kept.flaps,
        held_until_unix_ms: kept.hold_down_remaining.map(|left| unix_ms_in(now, left)),
        passes: kept.is_passing,
        took_ms: kept.last_latency.map(ms),
        partly_since_unix_ms: kept.partial_failure_age.map(|stood| unix_ms(now, stood)),
    });
    Written { steerdns_state: VERSION, verdicts: rows.collect() }
}

/// Parses the file of verdicts; an error is one sentence.
fn parse(text: &str, now: SystemTime) -> Result<Vec<StoredVerdict>, String> {
    let written: Written =
        serde_json::from_str(text).map_err(|error| format!("not a state file of steerdns: {error}"))?;
    check_version("state", written.steerdns_state)?;
    let kept = written.verdicts.into_iter().map(|row| StoredVerdict {
        key: row.target.key(),
        probe_addr: row.target.probe,
        kind: row.target.kind,
        is_up: matches!(row.verdict, UpOrDown::Up),
        verdict_age: age(row.since_unix_ms, now),
        last_result_age: age(row.observed_unix_ms, now),
        cause: row.cause,
        recovered: row.recovered,
        flaps: row.relapses,
        hold_down_remaining: row.held_until_unix_ms.map(|until| left(until, now)),
        is_passing: row.passes,
        last_latency: row.took_ms.map(Duration::from_millis),
        partial_failure_age: row.partly_since_unix_ms.map(|since| age(since, now)),
    });
    Ok(kept.collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::{IpAddr, SocketAddr};
    use std::time::UNIX_EPOCH;

    use proptest::prelude::{any, proptest};

    use super::*;
    use crate::health::target::TargetKey;
    use crate::health::target_status::MAX_VERDICT_AGE;

    fn kept(node: &str, observed_s: u64) -> StoredVerdict {
        let address: IpAddr = "2001:db8::1".parse().unwrap();
        StoredVerdict {
            key: TargetKey { cluster: "sin".into(), node: node.into(), address, check: "ingest".into() },
            probe_addr: SocketAddr::new(address, 1935),
            kind: "rtmp".into(),
            is_up: node == "sin-1",
            verdict_age: Duration::from_secs(observed_s + 60),
            last_result_age: Duration::from_secs(observed_s),
            cause: (node != "sin-1").then(|| ("connect".into(), "refused".into())),
            recovered: node == "sin-1",
            flaps: 2,
            hold_down_remaining: (node != "sin-1").then(|| Duration::from_secs(100 - observed_s)),
            is_passing: node == "sin-1",
            last_latency: Some(Duration::from_millis(34)),
            partial_failure_age: Some(Duration::from_secs(observed_s + 9)),
        }
    }

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn what_is_written_is_read_and_has_aged() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        assert_eq!(read_verdicts(&state, at(0)).unwrap(), []);
        write_verdicts(&state, &[kept("sin-1", 1), kept("sin-2", 2)], at(0)).unwrap();
        assert_eq!(read_verdicts(&state, at(30)).unwrap(), [kept("sin-1", 31), kept("sin-2", 32)]);
    }

    #[test]
    fn a_new_file_replaces_the_old_one_and_leaves_nothing_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        write_verdicts(directory.path(), &[kept("sin-1", 1)], at(0)).unwrap();
        write_verdicts(directory.path(), &[], at(1)).unwrap();
        assert_eq!(read_verdicts(directory.path(), at(1)).unwrap(), []);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_broken_or_foreign_file_is_an_error_in_one_sentence() {
        let whole = serde_json::to_string_pretty(&written(&[kept("sin-1", 1)], at(0))).unwrap();
        for broken in ["", "{}", "[1,2]", "\0\0\0\0", &whole[..whole.len() / 2]] {
            let what = parse(broken, at(0)).unwrap_err();
            assert!(what.starts_with("not a state file of steerdns: "), "{what}");
        }
        let newer = whole.replace("\"steerdns_state\": 1", "\"steerdns_state\": 2");
        assert_eq!(parse(&newer, at(0)).unwrap_err(), "state of version 2, not 1");
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), [0xFF; 10]).unwrap();
        assert!(read_verdicts(directory.path(), at(0)).is_err());
    }

    #[test]
    fn a_clock_that_was_set_back_a_little_makes_it_just_now_and_far_makes_it_too_old() {
        let text = serde_json::to_string(&written(&[kept("sin-1", 0)], at(1000))).unwrap();
        let observed = |now| parse(&text, now).unwrap()[0].last_result_age;
        assert_eq!(observed(at(990)), Duration::ZERO);
        assert!(observed(UNIX_EPOCH) > MAX_VERDICT_AGE);
    }

    proptest! {
        // Reading never panics, whatever the file contains and the clock shows.
        #[test]
        fn any_times_are_read(since in any::<u64>(), observed in any::<u64>(), seconds in 0u64..1 << 40) {
            let text = serde_json::to_string(&written(&[kept("sin-1", 1)], at(0)))
                .unwrap()
                .replace("1799999939000", &since.to_string())
                .replace("1799999999000", &observed.to_string());
            parse(&text, UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
    }
}

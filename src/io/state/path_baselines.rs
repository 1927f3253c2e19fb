//! Persists the baselines of network paths: the normal latency and loss of each target. Without them, a
//! server that starts while a path is slow would treat that latency as normal.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, StoredTarget, check_version, read_json, time_since, unix_ms_before, write_json};
use steerdns_core::health::baseline::{BaselineStats, MAX_BUCKETS};
use steerdns_core::health::quality::StoredBaseline;

pub const FILE: &str = "ways.json";

#[derive(Serialize, Deserialize)]
struct PathBaselinesFile {
    steerdns_ways: u32,
    ways: Vec<PathBaselineRow>,
}

/// The baseline of one target. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct PathBaselineRow {
    #[serde(flatten)]
    target: StoredTarget,
    usual_ms: f32,
    usual_loss: f32,
    medians: usize,
    measured_unix_ms: u64,
}

pub fn write_path_baselines(directory: &Path, stored: &[StoredBaseline], now: SystemTime) -> io::Result<()> {
    let mut rows: Vec<PathBaselineRow> =
        stored.iter().map(|stored| PathBaselineRow::from_baseline(stored, now)).collect();
    rows.sort_unstable_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    write_json(directory, FILE, &PathBaselinesFile { steerdns_ways: FORMAT_VERSION, ways: rows })
}

/// Ages are relative to `now`. The list is empty if the file does not exist.
pub fn read_path_baselines(directory: &Path, now: SystemTime) -> Result<Vec<StoredBaseline>, String> {
    read_json(directory, FILE, "latency and loss baselines will be relearned", |file: PathBaselinesFile| {
        check_version("path baseline", file.steerdns_ways)?;
        Ok(file.ways.into_iter().filter_map(|row| row.into_baseline(now)).collect())
    })
}

impl PathBaselineRow {
    fn from_baseline(stored: &StoredBaseline, now: SystemTime) -> PathBaselineRow {
        PathBaselineRow {
            target: StoredTarget::new(&stored.key, &stored.kind, stored.probe_addr),
            usual_ms: stored.stats.latency_ms,
            usual_loss: stored.stats.loss,
            medians: stored.buckets,
            measured_unix_ms: unix_ms_before(now, stored.age),
        }
    }

    fn sort_key(&self) -> (&str, &str, IpAddr, &str) {
        let StoredTarget { cluster, node, address, check, .. } = &self.target;
        (cluster, node, *address, check)
    }

    /// Returns `None` if a value is out of range.
    fn into_baseline(self, now: SystemTime) -> Option<StoredBaseline> {
        let is_valid = self.usual_ms.is_finite()
            && self.usual_ms >= 0.0
            && (0.0..=1.0).contains(&self.usual_loss)
            && (1..=MAX_BUCKETS).contains(&self.medians);
        is_valid.then(|| StoredBaseline {
            key: self.target.to_key(),
            probe_addr: self.target.probe,
            kind: self.target.kind,
            stats: BaselineStats { latency_ms: self.usual_ms, loss: self.usual_loss },
            buckets: self.medians,
            age: time_since(self.measured_unix_ms, now),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::SocketAddr;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use steerdns_core::health::target::TargetKey;

    fn sample_baseline(node: &str, age_secs: u64) -> StoredBaseline {
        let address: IpAddr = "2001:db8::1".parse().unwrap();
        StoredBaseline {
            key: TargetKey { cluster: "sin".into(), node: node.into(), address, check: "ingest".into() },
            probe_addr: SocketAddr::new(address, 1935),
            kind: "rtmp".into(),
            stats: BaselineStats { latency_ms: 34.567, loss: 0.012 },
            buckets: 288,
            age: Duration::from_secs(age_secs),
        }
    }

    fn time_at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn baselines_round_trip_with_updated_ages() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path().join("state");
        assert_eq!(read_path_baselines(&state_dir, time_at(0)), Ok(vec![]));
        write_path_baselines(
            &state_dir,
            &[sample_baseline("sin-2", 2), sample_baseline("sin-1", 1)],
            time_at(0),
        )
        .unwrap();
        assert_eq!(
            read_path_baselines(&state_dir, time_at(30)),
            Ok(vec![sample_baseline("sin-1", 31), sample_baseline("sin-2", 32)])
        );
    }

    #[test]
    fn corrupt_file_is_an_error_and_invalid_rows_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        write_path_baselines(directory.path(), &[sample_baseline("sin-1", 1)], time_at(0)).unwrap();
        let path = directory.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        for corrupt in ["", "{}", &text[..text.len() / 2], &text.replace("_ways\": 1", "_ways\": 2")] {
            fs::write(&path, corrupt).unwrap();
            let message = read_path_baselines(directory.path(), time_at(0)).unwrap_err();
            assert!(message.ends_with("latency and loss baselines will be relearned"), "{message}");
        }
        for invalid in ["\"usual_ms\": -1", "\"usual_ms\": 1e39", "\"usual_loss\": 2", "\"medians\": 0"] {
            let key = invalid.split(':').next().unwrap();
            let lines = text.lines().map(|line| match line.contains(key) {
                true => format!("{invalid},"),
                false => line.to_owned(),
            });
            fs::write(&path, lines.collect::<Vec<_>>().join("\n")).unwrap();
            assert_eq!(read_path_baselines(directory.path(), time_at(0)), Ok(vec![]), "{invalid}");
        }
    }
}

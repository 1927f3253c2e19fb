//! Persists which clusters with manual failback have failed, so that a restart does not send their clients
//! back.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{read_json, time_since, unix_ms_before, write_json};
use steerdns_core::health::failback::{PoolName, StoredFailback};
use steerdns_core::topology::cluster::IpFamily;

pub const FAILBACKS_FILE: &str = "failbacks.json";

/// The failback state of one pool. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct FailbackRow {
    cluster: String,
    check: String,
    family: String,
    /// How many times operators have failed the pool's clients back.
    round: u32,
    /// When the pool failed. Absent if it has not failed, or if its clients have been failed back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed_unix_ms: Option<u64>,
    /// When the pool's clients were last failed back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    back_unix_ms: Option<u64>,
}

pub fn write_failbacks(directory: &Path, stored: &[StoredFailback], now: SystemTime) -> io::Result<()> {
    let to_unix_ms = |age: Duration| unix_ms_before(now, age);
    let rows = stored.iter().map(|stored| FailbackRow {
        cluster: stored.pool.cluster.to_string(),
        check: stored.pool.check.to_string(),
        family: stored.pool.family.label().into(),
        round: stored.round,
        failed_unix_ms: stored.failed_ago.map(to_unix_ms),
        back_unix_ms: stored.cleared_ago.map(to_unix_ms),
    });
    write_json(directory, FAILBACKS_FILE, &rows.collect::<Vec<_>>())
}

/// The list is empty if the file does not exist.
pub fn read_failbacks(directory: &Path, now: SystemTime) -> Result<Vec<StoredFailback>, String> {
    let consequence = "clients will return to all healthy clusters, even those awaiting manual failback";
    let rows: Vec<FailbackRow> = read_json(directory, FAILBACKS_FILE, consequence, Ok)?;
    let stored = rows.into_iter().filter_map(|row| {
        let family = IpFamily::from_label(&row.family)?;
        Some(StoredFailback {
            pool: PoolName::from_stored(&row.cluster, &row.check, family),
            round: row.round,
            failed_ago: row.failed_unix_ms.map(|unix_ms| time_since(unix_ms, now)),
            cleared_ago: row.back_unix_ms.map(|unix_ms| time_since(unix_ms, now)),
        })
    });
    Ok(stored.collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn failbacks_round_trip_with_updated_ages() {
        let directory = tempfile::tempdir().unwrap();
        let time_at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        let stored = |family, seconds: u64| StoredFailback {
            pool: PoolName { cluster: "sin".into(), check: "edge".into(), family },
            round: 3,
            failed_ago: (family == IpFamily::V4).then(|| Duration::from_secs(seconds)),
            cleared_ago: Some(Duration::from_secs(1000 + seconds)),
        };
        assert_eq!(read_failbacks(directory.path(), time_at(0)), Ok(Vec::new()));
        let all = |seconds| IpFamily::ALL.map(|family| stored(family, seconds)).to_vec();
        write_failbacks(directory.path(), &all(5), time_at(0)).unwrap();
        assert_eq!(read_failbacks(directory.path(), time_at(60)), Ok(all(65)));

        let path = directory.path().join(FAILBACKS_FILE);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("edge", "edge:traffic")).unwrap();
        assert_eq!(read_failbacks(directory.path(), time_at(60)), Ok(all(65)));

        fs::write(directory.path().join(FAILBACKS_FILE), "{").unwrap();
        assert!(read_failbacks(directory.path(), time_at(0)).unwrap_err().contains("clients will return"));
    }
}

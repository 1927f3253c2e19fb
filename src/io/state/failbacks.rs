//! Which clusters with manual failback have failed: a restart must not send their clients back.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{age, read_json, unix_ms, write_json};
use crate::health::failback::{PoolName, StoredFailback};
use crate::places::cluster::IpFamily;

/// The file of failed clusters.
pub const FAILBACKS: &str = "failbacks.json";

/// A pool. Times are milliseconds since 1970-01-01 UTC.
#[derive(Serialize, Deserialize)]
struct Row {
    cluster: String,
    check: String,
    family: String,
    /// How many times operators have let the pool's clients back.
    round: u32,
    /// When the pool failed; absent: it has not, or its clients were let back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed_unix_ms: Option<u64>,
    /// When the pool's clients were last let back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    back_unix_ms: Option<u64>,
}

/// Writes which pools with manual failback have failed, as of `now`.
pub fn write_failbacks(directory: &Path, kept: &[StoredFailback], now: SystemTime) -> io::Result<()> {
    let at = |age: Duration| unix_ms(now, age);
    let rows = kept.iter().map(|kept| Row {
        cluster: kept.pool.cluster.to_string(),
        check: kept.pool.check.to_string(),
        family: kept.pool.family.label().into(),
        round: kept.round,
        failed_unix_ms: kept.failed_ago.map(at),
        back_unix_ms: kept.cleared_ago.map(at),
    });
    write_json(directory, FAILBACKS, &rows.collect::<Vec<_>>())
}

/// Reads which pools with manual failback have failed; none if there is no file.
///
/// # Errors
/// The file is unusable: a sentence.
pub fn read_failbacks(directory: &Path, now: SystemTime) -> Result<Vec<StoredFailback>, String> {
    let loss = "clients return to all clusters that are up, also to those that failed";
    let rows: Vec<Row> = read_json(directory, FAILBACKS, loss, Ok)?;
    let kept = rows.into_iter().filter_map(|row| {
        let family = IpFamily::from_label(&row.family)?;
        Some(StoredFailback {
            pool: PoolName { cluster: row.cluster.into(), check: row.check.into(), family },
            round: row.round,
            failed_ago: row.failed_unix_ms.map(|at| age(at, now)),
            cleared_ago: row.back_unix_ms.map(|at| age(at, now)),
        })
    });
    Ok(kept.collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn what_is_written_is_read_and_has_aged() {
        let directory = tempfile::tempdir().unwrap();
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        let kept = |family, seconds: u64| StoredFailback {
            pool: PoolName { cluster: "sin".into(), check: "edge".into(), family },
            round: 3,
            failed_ago: (family == IpFamily::V4).then(|| Duration::from_secs(seconds)),
            cleared_ago: Some(Duration::from_secs(1000 + seconds)),
        };
        assert_eq!(read_failbacks(directory.path(), at(0)), Ok(Vec::new()));
        let all = |seconds| IpFamily::ALL.map(|family| kept(family, seconds)).to_vec();
        write_failbacks(directory.path(), &all(5), at(0)).unwrap();
        assert_eq!(read_failbacks(directory.path(), at(60)), Ok(all(65)));
        fs::write(directory.path().join(FAILBACKS), "{").unwrap();
        assert!(read_failbacks(directory.path(), at(0)).unwrap_err().contains("clients return"));
    }
}

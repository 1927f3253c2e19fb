//! The learned demand of clusters. Without it, a server that starts would send every client to the first cluster of its ranked list, and
//! overload full clusters for minutes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{VERSION, age, check_version, read_json, unix_ms, write_json};
use crate::steering::balance::balancer::LearnedDemand;

/// The file of learned demand.
pub const FILE: &str = "load.json";

#[derive(Serialize, Deserialize)]
struct Written {
    steerdns_load: u32,
    clusters: Vec<Row>,
}

/// The demand of a cluster. Times are milliseconds since 1970-01-01 UTC.
#[derive(Serialize, Deserialize)]
struct Row {
    cluster: Arc<str>,
    /// The demand of the cluster's own clients, as a share of its capacity.
    demand: f64,
    learnt_unix_ms: u64,
}

/// Writes the learned demand as of `now`.
pub fn write(directory: &Path, learnt: &[(Arc<str>, LearnedDemand)], now: SystemTime) -> io::Result<()> {
    let row = |(cluster, learnt): &(Arc<str>, LearnedDemand)| Row {
        cluster: Arc::clone(cluster),
        demand: learnt.demand,
        learnt_unix_ms: unix_ms(now, learnt.age),
    };
    let clusters = learnt.iter().map(row).collect();
    write_json(directory, FILE, &Written { steerdns_load: VERSION, clusters })
}

/// Reads the learned demand, aged up to `now`; none if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read(directory: &Path, now: SystemTime) -> Result<Vec<(Arc<str>, LearnedDemand)>, String> {
    let learnt =
        |row: Row| (row.cluster, LearnedDemand { demand: row.demand, age: age(row.learnt_unix_ms, now) });
    read_json(directory, FILE, "the load of clusters is learnt anew", |read: Written| {
        check_version("loads", read.steerdns_load)?;
        let sound = read.clusters.into_iter().filter(|row| row.demand.is_finite() && row.demand > 0.0);
        Ok(sound.map(learnt).collect())
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn what_is_written_is_read_and_has_aged() {
        let directory = tempfile::tempdir().unwrap();
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        let learnt = |age_s| LearnedDemand { demand: 1.25, age: Duration::from_secs(age_s) };
        assert_eq!(read(directory.path(), at(0)), Ok(vec![]));
        write(directory.path(), &[("sin".into(), learnt(0))], at(0)).unwrap();
        assert_eq!(read(directory.path(), at(30)), Ok(vec![("sin".into(), learnt(30))]));
        std::fs::write(directory.path().join(FILE), "{}").unwrap();
        assert!(read(directory.path(), at(0)).unwrap_err().ends_with("is learnt anew"));
    }
}

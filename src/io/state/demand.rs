//! Persists the learned demand of clusters. Without it, a restarted server would send every client to the
//! first cluster in its ranked list, and overload full clusters for minutes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, check_version, read_json, time_since, unix_ms_before, write_json};
use steerdns_core::steering::balance::demand::LearnedDemand;

pub const FILE: &str = "load.json";

#[derive(Serialize, Deserialize)]
struct DemandFile {
    steerdns_load: u32,
    clusters: Vec<DemandRow>,
}

/// The demand of one cluster. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct DemandRow {
    cluster: Arc<str>,
    /// The demand from the cluster's own clients, as a fraction of its capacity.
    demand: f64,
    learnt_unix_ms: u64,
}

pub fn write_demand(
    directory: &Path,
    learned: &[(Arc<str>, LearnedDemand)],
    now: SystemTime,
) -> io::Result<()> {
    let row = |(cluster, learned): &(Arc<str>, LearnedDemand)| DemandRow {
        cluster: Arc::clone(cluster),
        demand: learned.demand,
        learnt_unix_ms: unix_ms_before(now, learned.age),
    };
    let clusters = learned.iter().map(row).collect();
    write_json(directory, FILE, &DemandFile { steerdns_load: FORMAT_VERSION, clusters })
}

/// Ages are relative to `now`. The list is empty if the file does not exist.
pub fn read_demand(directory: &Path, now: SystemTime) -> Result<Vec<(Arc<str>, LearnedDemand)>, String> {
    let learned = |row: DemandRow| {
        (row.cluster, LearnedDemand { demand: row.demand, age: time_since(row.learnt_unix_ms, now) })
    };
    read_json(directory, FILE, "per-cluster demand estimates will be relearned", |file: DemandFile| {
        check_version("cluster demand", file.steerdns_load)?;
        let valid = file.clusters.into_iter().filter(|row| row.demand.is_finite() && row.demand > 0.0);
        Ok(valid.map(learned).collect())
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn demand_round_trips_with_updated_age() {
        let directory = tempfile::tempdir().unwrap();
        let time_at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        let learned = |age_secs| LearnedDemand { demand: 1.25, age: Duration::from_secs(age_secs) };
        assert_eq!(read_demand(directory.path(), time_at(0)), Ok(vec![]));
        write_demand(directory.path(), &[("sin".into(), learned(0))], time_at(0)).unwrap();
        assert_eq!(read_demand(directory.path(), time_at(30)), Ok(vec![("sin".into(), learned(30))]));
        std::fs::write(directory.path().join(FILE), "{}").unwrap();
        assert!(read_demand(directory.path(), time_at(0)).unwrap_err().ends_with("will be relearned"));
    }
}

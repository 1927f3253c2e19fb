//! Persists the removal baseline: the services and clusters that a new configuration is compared with, so
//! that removals are also detected at startup. The baseline comes from the last configuration that was not
//! destructive or whose removals an operator accepted.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, check_version, read_json, write_atomically};
use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::base::time::duration_to_millis;

pub const REMOVAL_BASELINE_FILE: &str = "offer.json";

/// The persisted baseline that later configurations are compared with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredRemovalBaseline {
    /// The services and clusters in the baseline.
    pub baseline: Arc<RemovalBaseline>,
    /// The Unix time since which the active configuration has served much less than the baseline, or `None`
    /// if it does not.
    pub reduced_since: Option<Duration>,
    /// Whether a destructive change must wait for an operator's confirmation.
    pub requires_confirmation: bool,
}

#[derive(Serialize, Deserialize)]
struct RemovalBaselineFile {
    steerdns_offer: u32,
    #[serde(flatten)]
    offer: Arc<RemovalBaseline>,
    less_since_unix_ms: Option<u64>,
    hold: bool,
}

pub fn write_removal_baseline(directory: &Path, stored: &StoredRemovalBaseline) -> io::Result<()> {
    let StoredRemovalBaseline { baseline, reduced_since, requires_confirmation } = stored.clone();
    let file = RemovalBaselineFile {
        steerdns_offer: FORMAT_VERSION,
        offer: baseline,
        less_since_unix_ms: reduced_since.map(duration_to_millis),
        hold: requires_confirmation,
    };
    write_atomically(directory, REMOVAL_BASELINE_FILE, (serde_json::to_string(&file)? + "\n").as_bytes())
}

/// Returns `None` if the file does not exist.
pub fn read_removal_baseline(directory: &Path) -> Result<Option<StoredRemovalBaseline>, String> {
    read_json(
        directory,
        REMOVAL_BASELINE_FILE,
        "the configuration will be loaded without being checked for destructive changes",
        |file: RemovalBaselineFile| {
            check_version("removal baseline", file.steerdns_offer)?;
            let reduced_since = file.less_since_unix_ms.map(Duration::from_millis);
            Ok(Some(StoredRemovalBaseline {
                baseline: file.offer,
                reduced_since,
                requires_confirmation: file.hold,
            }))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn baseline_round_trips_and_a_corrupt_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_removal_baseline(directory.path()).unwrap(), None);
        let mut baseline = RemovalBaseline::default();
        baseline.services.entry("x.test.".into()).or_default().insert("a.x.test.".into());
        baseline.clusters.insert("fra".into(), [2, 1]);
        let baseline = Arc::new(baseline);
        let stored = StoredRemovalBaseline {
            baseline,
            reduced_since: Some(Duration::from_millis(1_795_000_000_123)),
            requires_confirmation: true,
        };
        write_removal_baseline(directory.path(), &stored).unwrap();
        assert_eq!(read_removal_baseline(directory.path()).unwrap(), Some(stored));
        fs::write(directory.path().join(REMOVAL_BASELINE_FILE), "{").unwrap();
        assert!(read_removal_baseline(directory.path()).is_err());
    }
}

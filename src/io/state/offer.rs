//! The offer (services and clusters) that new files are compared with, kept so that a start notices losses, too. It is
//! that of the last files that took little away from viewers, or whose loss an operator accepted.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{VERSION, check_version, read_json, replace};
use crate::io::clock::ms;
use crate::serving::impact::removals::RemovalBaseline;

/// The file of the offer.
pub const OFFER: &str = "offer.json";

/// An offer that later files are compared with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptOffer {
    /// The offer.
    pub offer: Arc<RemovalBaseline>,
    /// When the files in force began to offer much less, as the time since 1970; `None`: they do not.
    pub since: Option<Duration>,
    /// Whether new files that take much away must wait for an operator's word.
    pub is_held: bool,
}

#[derive(Serialize, Deserialize)]
struct Written {
    steerdns_offer: u32,
    #[serde(flatten)]
    offer: Arc<RemovalBaseline>,
    less_since_unix_ms: Option<u64>,
    hold: bool,
}

/// Writes the offer.
///
/// # Errors
/// An error of the disk.
pub fn write_offer(directory: &Path, kept: &KeptOffer) -> io::Result<()> {
    let KeptOffer { offer, since, is_held } = kept.clone();
    let written =
        Written { steerdns_offer: VERSION, offer, less_since_unix_ms: since.map(ms), hold: is_held };
    replace(directory, OFFER, (serde_json::to_string(&written)? + "\n").as_bytes())
}

/// Reads the offer; `None` if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_offer(directory: &Path) -> Result<Option<KeptOffer>, String> {
    read_json(directory, OFFER, "what new files take away goes unsaid once", |read: Written| {
        check_version("offer", read.steerdns_offer)?;
        let since = read.less_since_unix_ms.map(Duration::from_millis);
        Ok(Some(KeptOffer { offer: read.offer, since, is_held: read.hold }))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_offer_is_kept_and_a_broken_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_offer(directory.path()).unwrap(), None);
        let mut offer = RemovalBaseline::default();
        offer.services.entry("x.test.".into()).or_default().insert("a.x.test.".into());
        offer.clusters.insert("fra".into(), [2, 1]);
        let offer = Arc::new(offer);
        let kept = KeptOffer { offer, since: Some(Duration::from_millis(1_795_000_000_123)), is_held: true };
        write_offer(directory.path(), &kept).unwrap();
        assert_eq!(read_offer(directory.path()).unwrap(), Some(kept));
        fs::write(directory.path().join(OFFER), "{").unwrap();
        assert!(read_offer(directory.path()).is_err());
    }
}

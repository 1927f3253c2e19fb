//! What a server tells of itself: each value is parsed once, when it arrives.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::delivered::{DELIVERED, Delivered, NOTICE, Notice};
use crate::health::failback::{FailbackRecord, FailbackRecords, PoolName};
use crate::health::quorum::{ClusterVotes, VotesByCluster};
use crate::places::cluster::IpFamily;

/// The key of [`Facts`].
pub const FACTS: &str = "facts";
/// The key of the addresses at which a server reaches others.
pub const LINKS: &str = "links";
/// The prefix of the keys of votes, before a cluster's key.
pub const VOTES: &str = "votes/";
/// The prefix of the keys under which a server tells whether clusters have failed.
pub const FAILBACKS: &str = "failback/";
/// The prefix of the keys of rises of latency, before a cluster's key.
pub const WAYS: &str = "ways/";

/// What a server serves.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The release.
    pub version: String,
    /// The commit that the files are from.
    pub commit: Option<String>,
    /// A digest of all that the files say, the zones' records aside: for these, their serials stand.
    pub files: String,
    /// A digest of the GeoIP databases and geofeeds.
    pub geoip: String,
    /// The databases with their dates.
    pub databases: Vec<String>,
    /// The serials of the first zones. Zones that follow health or are signed for secondaries are left out: their
    /// serials differ from server to server.
    pub serials: BTreeMap<String, u32>,
    /// A digest of the verdicts in force.
    pub verdicts: String,
    /// A digest of the dynamic records and ACME challenges; empty in legacy releases.
    pub records: String,
}

/// What a server last told of itself. A value that cannot be read counts as none.
#[derive(Clone, Debug, Default)]
pub struct MemberState {
    /// What the server serves.
    pub facts: Facts,
    /// The other servers to which the server has links, and their addresses.
    pub links: HashMap<String, SocketAddr>,
    /// The server's votes.
    pub ballots: Arc<VotesByCluster>,
    /// Which clusters have failed, as far as the server remembers.
    pub failbacks: Arc<FailbackRecords>,
    /// By cluster and family, how many milliseconds longer than usual the path from the server takes.
    pub rises: HashMap<String, [Option<f32>; 2]>,
    /// How far the server is with its notices; `None`: it runs an earlier release, or has not told yet.
    pub delivered: Option<Delivered>,
    /// The server's notices, by the part of their keys after [`NOTICE`].
    pub notices: BTreeMap<String, Arc<Notice>>,
}

/// What a server remembers of its pools, as a value for each cluster.
pub fn failback_values(memories: &FailbackRecords) -> BTreeMap<Arc<str>, String> {
    let mut values: BTreeMap<Arc<str>, Vec<Value>> = BTreeMap::new();
    for (PoolName { cluster, check, family }, FailbackRecord { round, has_failed, is_unsynced: is_new }) in
        memories
    {
        let memory = json!([check, family.label(), round, has_failed, is_new]);
        values.entry(Arc::clone(cluster)).or_default().push(memory);
    }
    values.into_iter().map(|(cluster, memories)| (cluster, Value::from(memories).to_string())).collect()
}

/// A key's kind, with its slash if it has one, and the subject behind that.
pub fn kind_and_subject(key: &str) -> (&str, &str) {
    key.split_at(key.find('/').map_or(key.len(), |slash| slash + 1))
}

fn read<T: DeserializeOwned + Default>(text: &str) -> T {
    serde_json::from_str(text).unwrap_or_default()
}

impl MemberState {
    /// Parses a value, and puts it in the place of the last one. Ignores other kinds, such as those of later releases.
    pub(super) fn take(&mut self, key: &str, text: &str) {
        match kind_and_subject(key) {
            (FACTS, _) => self.facts = read(text),
            (LINKS, _) => self.links = read(text),
            (DELIVERED, _) => self.delivered = Some(read(text)),
            (NOTICE, number) => match serde_json::from_str(text) {
                Ok(notice) => _ = self.notices.insert(number.into(), Arc::new(notice)),
                Err(_) => _ = self.notices.remove(number),
            },
            (VOTES, cluster) => match (Arc::make_mut(&mut self.ballots), ClusterVotes::parse(text)) {
                (ballots, Some(ballot)) => _ = ballots.insert(cluster.into(), Arc::new(ballot)),
                (ballots, None) => _ = ballots.remove(cluster),
            },
            (FAILBACKS, cluster) => {
                let memories = Arc::make_mut(&mut self.failbacks);
                memories.retain(|pool, _| *pool.cluster != *cluster);
                let told: Vec<(Arc<str>, String, u32, bool, bool)> = read(text);
                for (check, family, round, has_failed, is_new) in told {
                    if let Some(family) = IpFamily::from_label(&family) {
                        let pool = PoolName { cluster: cluster.into(), check, family };
                        memories.insert(pool, FailbackRecord { round, has_failed, is_unsynced: is_new });
                    }
                }
            }
            (WAYS, cluster) => {
                let mut rises = text.split(' ').map(|ms| ms.parse().ok().filter(|ms: &f32| ms.is_finite()));
                self.rises.insert(cluster.into(), [(); 2].map(|()| rises.next().flatten()));
            }
            _ => {}
        }
    }
}

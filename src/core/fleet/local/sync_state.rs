//! Decides whether this server is synced with its fleet, and its votes on who generates the first DNSSEC keys of
//! a zone. See [`FirstSyncStage`] and [`KeyElection`] for the rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{DNSSEC_KEY_PREFIX, LocalMember, to_json};
use crate::authority::snapshot::Snapshot;
use crate::base::text::format_list;
use crate::base::time::CurrentTime;
use crate::dns::wire::name::Name;
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::key_election::{
    ElectionPeer, KeyElection, KeyElectionResult, KeyVotes, zone_id, zone_id_of_key,
};
use crate::fleet::lifecycle::FirstSyncStage;
use crate::fleet::member_state::{MemberSyncState, SYNC_KEY};

/// How long a server waits for unknown peers to connect before it offers to generate keys. With a shared CA
/// key there is no such wait, because `peers` lists the whole fleet.
const KEY_GENERATION_DELAY: Duration = Duration::from_secs(15);

/// What must be on disk before it is published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredFleetSync {
    /// Whether the [first sync](FirstSyncStage) is complete.
    pub is_synced: bool,
    /// Whether this server has ever had the state of all configured peers at the same time. Until then, a
    /// server with a shared CA key does not vote: an unreachable peer may have the keys that it has lost.
    has_reached_all_peers: bool,
    /// This server's votes.
    key_votes: KeyVotes,
}

/// What the sync state depends on.
#[derive(Clone, Copy, Debug)]
pub struct SyncInputs<'a> {
    pub snapshot: &'a Snapshot,
    /// The DNSSEC keys on disk, which must have been published already.
    pub key_names: &'a [String],
    /// See [`LocalMember::unreached_peers`].
    pub unreached: &'a [Arc<str>],
    /// The progress of the first sync.
    pub stage: &'a FirstSyncStage,
    /// Whether a destructive reload is awaiting confirmation, which new peers must know.
    pub is_holding_reload: bool,
}

/// The owned parts of a [`KeyElection`].
struct ElectionSurvey {
    peers: Vec<ElectionPeer>,
    wanted_zones: BTreeSet<String>,
    zones_with_keys: BTreeSet<String>,
}

impl ElectionSurvey {
    fn election<'a>(&'a self, name: &'a Arc<str>) -> KeyElection<'a> {
        let ElectionSurvey { peers, wanted_zones, zones_with_keys } = self;
        KeyElection { name, peers, wanted_zones, zones_with_keys }
    }
}

impl LocalMember {
    /// Returns the stage that follows `inputs.stage`.
    pub fn next_sync_stage(&self, inputs: &SyncInputs<'_>, now: Instant) -> FirstSyncStage {
        if !matches!(inputs.stage, FirstSyncStage::AwaitingPeers(_)) {
            return inputs.stage.clone();
        }
        let mut has_synced_peer = false;
        for (name, peer) in self.peers.iter().filter(|(_, peer)| peer.is_current(now)) {
            // The new server has no earlier configuration, so it has loaded the change that its peer holds back.
            if peer.state().sync.as_ref().is_some_and(|sync| sync.is_holding_reload) {
                return FirstSyncStage::AwaitingPeers(format!(
                    "a destructive configuration change is awaiting confirmation on {name}; confirm or \
                     revert the change"
                ));
            }
            has_synced_peer |= peer.state().sync.as_ref().is_none_or(|sync| sync.is_synced);
        }
        if !has_synced_peer && !inputs.unreached.is_empty() {
            let peers = format_list(inputs.unreached, "and");
            FirstSyncStage::AwaitingPeers(format!("waiting for the fleet's state from {peers}"))
        } else if self.is_importing() || inputs.snapshot.dynamic.is_catching_up {
            FirstSyncStage::AwaitingPeers("applying the fleet's state".into())
        } else {
            FirstSyncStage::AwaitingKeys
        }
    }

    /// Returns the next sync state if it differs from the saved one. It takes effect once it has been saved and
    /// passed to [`LocalMember::publish_sync_state`].
    pub fn propose_sync_state(
        &mut self,
        inputs: &SyncInputs<'_>,
        time: CurrentTime,
    ) -> Option<StoredFleetSync> {
        let survey = self.survey_election(inputs, time.instant);
        let claim = self.next_stamp(time);
        let mut updated = StoredFleetSync {
            is_synced: *inputs.stage == FirstSyncStage::Done,
            has_reached_all_peers: self.stored_sync.has_reached_all_peers || inputs.unreached.is_empty(),
            key_votes: self.stored_sync.key_votes.clone(),
        };
        if !self.settings.has_shared_ca || updated.has_reached_all_peers {
            survey.election(&self.settings.name).update_votes(&mut updated.key_votes, claim);
        }
        (updated != self.stored_sync).then_some(updated)
    }

    /// Adopts `saved`, if there is a new state on disk, counts the votes, and publishes the sync state.
    pub fn publish_sync_state(
        &mut self,
        saved: Option<StoredFleetSync>,
        inputs: &SyncInputs<'_>,
        time: CurrentTime,
    ) {
        let survey = self.survey_election(inputs, time.instant);
        if let Some(saved) = saved {
            self.stored_sync = saved;
        }
        let election = survey.election(&self.settings.name);
        let key_votes = self.stored_sync.key_votes.clone();
        let result = |zone: &String| Some((zone.clone(), election.result(zone, &key_votes)?));
        self.key_elections = survey.wanted_zones.iter().filter_map(result).collect();
        let is_synced = !matches!(inputs.stage, FirstSyncStage::AwaitingPeers(_));
        let sync = MemberSyncState { is_synced, is_holding_reload: inputs.is_holding_reload, key_votes };
        self.publish_if_changed(SYNC_KEY, &to_json(&sync), GossipPriority::High, time);
    }

    /// Returns whether the fleet has elected this server to generate the first DNSSEC keys of `origin`.
    pub fn may_generate_keys(&self, origin: &Name) -> bool {
        self.key_elections.get(&zone_id(origin)) == Some(&KeyElectionResult::Won)
    }

    /// Explains, for an alert, why `origin` has no DNSSEC keys yet, and what the operator can do.
    pub fn explain_missing_keys(&self, origin: &Name, unreached: &[Arc<str>]) -> String {
        let awaited = match self.key_elections.get(&zone_id(origin)) {
            Some(KeyElectionResult::AwaitingGenerator(name)) => {
                format!(
                    "{name} to generate them; start {name} and check its alerts, or run \
                     `steerdns fleet remove {name}`"
                )
            }
            Some(KeyElectionResult::AwaitingVotes(names)) => format!(
                "a majority of the fleet; start {}, or run `steerdns key generate` if no nameserver has keys",
                format_list(names, "or")
            ),
            None if self.settings.has_shared_ca && !unreached.is_empty() => format!(
                "{}, which may have them; start all peers, or run `steerdns key generate` if none has keys",
                format_list(unreached, "and")
            ),
            Some(KeyElectionResult::Won) | None => "the keys to be stored; check the log for errors".into(),
        };
        format!("waiting for {awaited}")
    }

    fn survey_election(&self, inputs: &SyncInputs<'_>, now: Instant) -> ElectionSurvey {
        let StoredFleetSync { key_votes, .. } = &self.stored_sync;
        let peers = self.peers.iter().map(|(name, peer)| ElectionPeer {
            name: Arc::clone(name),
            is_current: peer.is_current(now),
            votes: peer.state().sync.as_ref().map(|sync| sync.key_votes.clone()).unwrap_or_default(),
        });
        let alive = self.peers.iter().filter(|(_, peer)| peer.is_alive(now));
        let peer_keys = alive.flat_map(|(_, peer)| peer.published_subjects(DNSSEC_KEY_PREFIX));
        let zones_with_keys: BTreeSet<String> =
            inputs.key_names.iter().map(String::as_str).chain(peer_keys).filter_map(zone_id_of_key).collect();
        let may_claim = self.settings.has_shared_ca
            || now.saturating_duration_since(self.started_at) > KEY_GENERATION_DELAY;
        let wanted_zones = (0..)
            .zip(&inputs.snapshot.plan.served_zones)
            .filter(|(index, zone)| zone.dnssec.is_some() && inputs.snapshot.signing.signer(*index).is_none())
            .map(|(_, zone)| zone_id(&zone.origin))
            // A claim from the previous run remains, because this server may have won with it.
            .filter(|zone| !zones_with_keys.contains(zone) && (may_claim || key_votes.contains_key(zone)))
            .collect();
        ElectionSurvey { peers: peers.collect(), wanted_zones, zones_with_keys }
    }
}

//! Saves and gossips whether this server is synced with its fleet, and its votes on who generates the first
//! DNSSEC keys of a zone. See [`KeyElection`] for the rules.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::first_sync::{FirstSync, FirstSyncStage};
use super::keys::DNSSEC_KEY_PREFIX;
use super::{Fleet, FleetHandle};
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::text::wording::format_list;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::wire::name::Name;
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::key_election::{
    ElectionPeer, KeyElection, KeyElectionResult, KeyVotes, zone_id, zone_id_of_key,
};
use steerdns_io::fleet::member_state::{MemberSyncState, SYNC_KEY};
use steerdns_io::fleet::members::FleetMember;
use steerdns_io::state::{self, FLEET_SYNC_FILE};

/// How long a server waits for unknown peers to connect before it offers to generate keys. With a shared CA
/// key there is no such wait, because `peers` lists the whole fleet.
const KEY_GENERATION_DELAY: Duration = Duration::from_secs(15);

/// The contents of [`FLEET_SYNC_FILE`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredFleetSync {
    /// Whether the [first sync](super::first_sync) is complete.
    is_synced: bool,
    /// Whether this server has ever had the state of all configured peers at the same time. Until then, a
    /// server with a shared CA key does not vote: an unreachable peer may have the keys that it has lost.
    has_reached_all_peers: bool,
    /// The members that are known to run a release with key elections.
    voters: BTreeSet<Arc<str>>,
    /// This server's votes.
    key_votes: KeyVotes,
}

impl StoredFleetSync {
    /// Reads what the previous run saved about its fleet of nameservers: whether it has received their shared
    /// state, and its votes on who generates DNSSEC keys. Logs an error and starts over if the file is
    /// unusable.
    pub(super) fn load(state_dir: &Path) -> StoredFleetSync {
        state::read_fleet_sync(state_dir).unwrap_or_else(|message| {
            tracing::error!(target: "steerdns::server::fleet", "{message}");
            StoredFleetSync::default()
        })
    }
}

impl FleetHandle {
    /// Creates the handle through which this server reaches its fleet (the nameservers that share state) once
    /// it has joined. If the fleet shares a CA key and this server has never received the fleet's state,
    /// `/readyz` fails until it has.
    pub(crate) fn new(config: &ServerConfig, stats: &Arc<ServerStats>) -> FleetHandle {
        let mut handle = FleetHandle::default();
        handle.is_joining.send_replace(config.fleet.is_some());
        if config.fleet.as_ref().is_some_and(|fleet| fleet.value.ca_key_file.is_some())
            && !state::read_fleet_sync::<StoredFleetSync>(&config.state).is_ok_and(|stored| stored.is_synced)
        {
            handle.first_sync = Arc::new(FirstSync::start(stats));
        }
        handle
    }

    /// Returns whether the fleet has elected this server to generate the first DNSSEC keys of the zone
    /// `origin`.
    pub(crate) fn may_generate_keys(&self, origin: &Name) -> bool {
        self.get().and_then(|fleet| fleet.key_election_result(origin)) == Some(KeyElectionResult::Won)
    }

    /// Explains, for an alert, why the fleet has not generated the first DNSSEC keys of the zone `origin`,
    /// and what the operator can do.
    pub(crate) fn explain_missing_keys(&self, origin: &Name) -> String {
        let Some(fleet) = self.get() else {
            return "this nameserver has not joined its fleet; see `steerdns status --fleet`".into();
        };
        let unreached = fleet.unreached_peers();
        let awaited = match fleet.key_election_result(origin) {
            Some(KeyElectionResult::AwaitingGenerator(name)) => {
                format!(
                    "{name} to generate them; start {name} and check its alerts, or run \
                     `steerdns fleet remove {name}`"
                )
            }
            Some(KeyElectionResult::AwaitingVotes(names)) => format!(
                "a majority of the fleet; start {}, or run `steerdns key generate` if no nameserver has keys",
                format_list(&names, "or")
            ),
            None if fleet.settings.ca_key_file.is_some() && !unreached.is_empty() => format!(
                "{}, which may have them; start all peers, or run `steerdns key generate` if none has keys",
                format_list(&unreached, "and")
            ),
            Some(KeyElectionResult::Won) | None => "the keys to be stored; check the log for errors".into(),
        };
        format!("waiting for {awaited}")
    }
}

impl Fleet {
    /// Returns the state of the fleet's vote on who generates the first DNSSEC keys of the zone `origin`, or
    /// `None` if this server is not taking part in one.
    fn key_election_result(&self, origin: &Name) -> Option<KeyElectionResult> {
        lock_ignore_poison(&self.view).key_elections.get(&zone_id(origin)).cloned()
    }

    /// Updates, saves and then gossips whether this server has received the shared state of its fleet of
    /// nameservers, and its votes on which server generates a zone's first DNSSEC keys. `key_names` are the
    /// DNSSEC keys on disk, which must have been gossiped already.
    pub(super) async fn publish_sync_state(&self, key_names: &[String]) {
        let unreached = self.unreached_peers();
        self.advance_first_sync(&unreached);
        let (stage, has_shared_ca) = (self.first_sync.stage(), self.settings.ca_key_file.is_some());
        let mut stored = lock_ignore_poison(&self.view).stored_sync.clone();
        let (peers, zones_with_keys) = self.survey_peers(&stored.voters, key_names);
        let mut updated = StoredFleetSync {
            is_synced: stage == FirstSyncStage::Done,
            has_reached_all_peers: stored.has_reached_all_peers || unreached.is_empty(),
            voters: peers
                .iter()
                .filter(|peer| peer.supports_voting)
                .map(|peer| Arc::clone(&peer.name))
                .collect(),
            key_votes: stored.key_votes.clone(),
        };
        let may_claim = has_shared_ca || self.started_at.elapsed() > KEY_GENERATION_DELAY;
        let mut wanted_zones = self.signed_zones_without_signer();
        // A claim from the previous run remains, because this server may have won with it.
        wanted_zones.retain(|zone| {
            !zones_with_keys.contains(zone) && (may_claim || stored.key_votes.contains_key(zone))
        });
        let election = KeyElection {
            name: &self.signer.name,
            peers: &peers,
            wanted_zones: &wanted_zones,
            zones_with_keys: &zones_with_keys,
        };
        if !has_shared_ca || updated.has_reached_all_peers {
            election.update_votes(&mut updated.key_votes, self.next_timestamp());
        }
        if updated != stored && self.save_sync_state(updated.clone()).await {
            stored = updated;
        }
        let results = wanted_zones
            .iter()
            .filter_map(|zone| Some((zone.clone(), election.result(zone, &stored.key_votes)?)))
            .collect();
        let sync = MemberSyncState {
            is_synced: !matches!(stage, FirstSyncStage::AwaitingPeers(_)),
            is_holding_reload: self.alert_inputs.borrow().pending_removals.is_some(),
            key_votes: stored.key_votes.clone(),
        };
        {
            let mut view = lock_ignore_poison(&self.view);
            (view.stored_sync, view.key_elections) = (stored, results);
        }
        self.publish_if_changed(
            SYNC_KEY,
            &serde_json::to_string(&sync).unwrap_or_default(),
            GossipPriority::High,
        );
    }

    /// Returns the other nameservers in the fleet with their votes on which server generates a zone's first
    /// DNSSEC keys, and the zones for which any member already has keys. `voters` are the members already
    /// known to support such votes, and `key_names` are this server's own keys.
    fn survey_peers(
        &self,
        voters: &BTreeSet<Arc<str>>,
        key_names: &[String],
    ) -> (Vec<ElectionPeer>, BTreeSet<String>) {
        let (view, now) = (lock_ignore_poison(&self.view), Instant::now());
        let to_peer = |(name, member): (&Arc<str>, &FleetMember)| ElectionPeer {
            name: Arc::clone(name),
            is_current: member.is_current(now),
            supports_voting: member.state.sync.is_some() || !member.is_current(now) && voters.contains(name),
            votes: member.state.sync.as_ref().map(|sync| sync.key_votes.clone()).unwrap_or_default(),
        };
        let mut zones: BTreeSet<String> = key_names.iter().filter_map(|name| zone_id_of_key(name)).collect();
        for (_, member) in view.members.iter().filter(|(_, member)| member.is_alive(now)) {
            zones.extend(member.published_subjects(DNSSEC_KEY_PREFIX).filter_map(zone_id_of_key));
        }
        let peers = view.members.iter().map(to_peer).collect();
        (peers, zones)
    }

    /// Returns the zones that are configured for DNSSEC but that this server cannot sign. Each is identified
    /// by its [`zone_id`], the lowercase prefix of its key file names.
    fn signed_zones_without_signer(&self) -> BTreeSet<String> {
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        (0..)
            .zip(&snapshot.plan.served_zones)
            .filter(|(index, zone)| zone.dnssec.is_some() && snapshot.signing.signer(*index).is_none())
            .map(|(_, zone)| zone_id(&zone.origin))
            .collect()
    }

    /// Writes this server's fleet sync state and DNSSEC key votes to disk, and returns whether that
    /// succeeded. The state writer reports a failure.
    async fn save_sync_state(&self, sync: StoredFleetSync) -> bool {
        let (state_dir, state_writer) =
            (self.shared.state_dir.clone(), Arc::clone(&self.shared.state_writer));
        let write = move || state::write_fleet_sync(&state_dir, &sync).map_err(|error| error.to_string());
        let result =
            tokio::task::spawn_blocking(move || state_writer.write_blocking(FLEET_SYNC_FILE, write)).await;
        matches!(result, Ok(Ok(())))
    }
}

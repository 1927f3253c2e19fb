//! Shares DNSSEC keys across the fleet, so that a zone has one chain of trust whichever server answers.
//!
//! Keys are encrypted in transit, like all fleet traffic.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Fleet;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::dnssec::key_file::KeyTiming;
use steerdns_core::dns::dnssec::rollover::is_purgeable;
use steerdns_core::fleet::gossip_entry::GossipPriority;
use steerdns_core::fleet::local::DNSSEC_KEY_PREFIX;
use steerdns_core::fleet::members::FleetMember;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, DnssecKeyBundle};

/// How many times a server tries to store a peer's key. This amounts to one day.
const MAX_STORE_ATTEMPTS: u32 = 1440;
/// The pause between attempts to store a key.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A key on disk, as it was last published.
struct PublishedKey {
    changed_ms: u64,
    digest: u64,
    times: KeyTiming,
}

impl Fleet {
    /// Publishes the stored keys and votes. Then starts the task that updates them after each heartbeat, because that
    /// waits for the disk.
    pub(super) async fn start_key_sharing(self: Arc<Fleet>) {
        let mut published_keys = HashMap::new();
        if let Some(names) = self.publish_dnssec_keys(&mut published_keys).await {
            self.publish_stored_sync_state(&names);
        }

        tokio::spawn(async move {
            loop {
                self.heartbeat_sent.notified().await;
                if let Some(names) = self.publish_dnssec_keys(&mut published_keys).await {
                    self.publish_sync_state(&names).await;
                }
            }
        });
    }

    /// Gossips the DNSSEC keys that have changed on disk, retracts deleted ones, and replaces corrupt ones with a peer's
    /// copy. Returns the names of the keys on disk.
    async fn publish_dnssec_keys(
        &self,
        published_keys: &mut HashMap<String, PublishedKey>,
    ) -> Option<Vec<String>> {
        let state = self.shared.state_dir.clone();
        let stored = tokio::task::spawn_blocking(move || state::read_key_bundles(&state)).await.ok()?;

        let exists = |name: &str| stored.iter().any(|key| key.name == name);
        self.update(|member, time| member.retract_stale(DNSSEC_KEY_PREFIX, exists, time));
        for (_, deleted) in published_keys.extract_if(|name, _| !exists(name)) {
            if is_purgeable(&deleted.times, unix_now().as_secs()) {
                self.member().retire_key(deleted.digest);
            }
        }

        for key in &stored {
            let published =
                published_keys.get(&key.name).filter(|published| published.changed_ms == key.changed_ms);
            let Some((digest, times)) =
                published.map(|published| (published.digest, published.times)).or_else(|| key.identify())
            else {
                self.repair_key(&key.name).await;
                continue;
            };

            if self.member().is_key_retired(digest) {
                self.delete_retired_key(key.clone()).await;
            } else if published.is_none() {
                let value = serde_json::to_string(key).unwrap_or_default();
                let gossip_key = format!("{DNSSEC_KEY_PREFIX}{}", key.name);
                self.update(|member, time| {
                    member.publish_if_changed(&gossip_key, &value, GossipPriority::Normal, time)
                });
                published_keys
                    .insert(key.name.clone(), PublishedKey { changed_ms: key.changed_ms, digest, times });
            }
        }

        Some(stored.into_iter().map(|key| key.name).collect())
    }

    /// A failure is retried with the next heartbeat.
    async fn delete_retired_key(&self, key: DnssecKeyBundle) {
        let state = self.shared.state_dir.clone();
        let name = key.name.clone();
        if let Ok(Ok(())) = tokio::task::spawn_blocking(move || key.remove(&state)).await {
            tracing::info!("deleted DNSSEC key {name}, which the fleet has retired");
        }
    }

    /// Replaces the corrupt DNSSEC key `name` with a peer's copy, if any peer has published one.
    async fn repair_key(&self, name: &str) {
        let copies: Vec<(Arc<str>, DnssecKeyBundle)> = {
            let key = format!("{DNSSEC_KEY_PREFIX}{name}");
            let parse_copy = |(owner, member): (&Arc<str>, &FleetMember)| {
                Some((Arc::clone(owner), serde_json::from_str(member.raw_value(&key)?).ok()?))
            };
            self.member().peers().iter().filter_map(parse_copy).collect()
        };
        for (owner, copy) in copies {
            let state = self.shared.state_dir.clone();
            let corrupt_name = name.to_owned();
            let _guard = self.key_write_lock.lock().await;
            let repair = move || state::repair_key(&state, &corrupt_name, &copy);
            // On failure, this is retried in a second, and the `KeysUnusable` alert stays active.
            if let Ok(Ok(())) = tokio::task::spawn_blocking(repair).await {
                let message = format!(
                    "replaced corrupt DNSSEC key {name} with the copy from {owner}; saved the corrupt \
                     files as {name}.*.unusable"
                );
                tracing::error!("{message}");
                return self.shared.stats.state.record_corrupt_file(
                    &format!("{DNSSEC_KEY_PREFIX}{name}"),
                    &message,
                    unix_now(),
                );
            }
        }
    }

    /// Saves the key that `owner` gossiped as the JSON `value`, unless the stored one is at least as new.
    /// Retries a failed write in the background.
    pub(super) fn store_peer_key(&self, owner: Arc<str>, value: Arc<str>) {
        let state = self.shared.state_dir.clone();
        let write_lock = Arc::clone(&self.key_write_lock);
        let member = Arc::clone(&self.member);
        tokio::spawn(async move {
            let finish_import = || lock_ignore_poison(&member).finish_key_import();
            let Ok(key) = serde_json::from_str::<DnssecKeyBundle>(&value) else { return finish_import() };
            if key.identify().is_some_and(|(digest, _)| lock_ignore_poison(&member).is_key_retired(digest)) {
                return finish_import();
            }

            let key = Arc::new(key);
            // Peers publish a key only once, so retry in case the disk was full. A newer version that arrives
            // in the meantime is preserved.
            for attempt in 0..MAX_STORE_ATTEMPTS {
                let state = state.clone();
                let key = Arc::clone(&key);
                let name = key.name.clone();
                let owner = &owner;

                // Of two versions of a key, the newer one must be written last.
                let guard = write_lock.lock().await;
                let result =
                    tokio::task::spawn_blocking(move || state::import_key_if_newer(&state, &key)).await;
                drop(guard);

                if attempt == 0 {
                    finish_import();
                }
                match result {
                    Ok(Err(message)) if attempt == 0 => {
                        tracing::error!("failed to save DNSSEC key {name} received from {owner}: {message}")
                    }
                    Ok(Err(_)) => {}
                    Ok(Ok(true)) => {
                        return tracing::info!("received DNSSEC key {name} from {owner}");
                    }
                    Ok(Ok(false)) | Err(_) => return,
                }
                tokio::time::sleep(STORE_RETRY_INTERVAL).await;
            }
        });
    }
}

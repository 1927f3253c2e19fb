//! The keys of signed zones, which all servers of a fleet share, so that a zone has one chain of trust whichever of them answers. They travel
//! encrypted, as all that servers tell one another.

use std::sync::Arc;
use std::time::Duration;

use super::Fleet;
use super::views::Own;
use crate::base::lock::lock_ignore_poison;
use crate::io::clock::unix_now;
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::members::FleetMember;
use crate::io::state::{self, DnssecKeyBundle};

/// The prefix of the keys of values that hold a zone's key.
pub(super) const KEYS: &str = "keys/";
/// How long a server waits for the keys of the others before it makes one.
const ALONE: Duration = Duration::from_secs(15);
/// How often a server tries to keep a key of another one: for a day.
const TRIES: u32 = 1440;
/// The pause between two tries to keep a key.
const AGAIN: Duration = Duration::from_secs(60);

impl Fleet {
    /// Tells the others the keys that changed. Mends damaged ones.
    pub(super) async fn tell_keys(&self, own: &mut Own) {
        let state = self.shared.state.clone();
        let Ok(kept) = tokio::task::spawn_blocking(move || state::read_key_bundles(&state)).await else {
            return;
        };
        self.take_back(KEYS, |name| kept.iter().any(|key| key.name == name));
        own.keys.retain(|name, _| kept.iter().any(|key| key.name == *name));
        for key in kept {
            if own.keys.get(&key.name) == Some(&key.changed_ms) {
                continue;
            }
            if key.is_valid() {
                let value = serde_json::to_string(&key).unwrap_or_default();
                self.update(&format!("{KEYS}{}", key.name), &value, GossipPriority::Normal);
                own.keys.insert(key.name.clone(), key.changed_ms);
            } else {
                self.mend_key(&key.name).await;
            }
        }
    }

    /// Replaces a damaged key by that of another server, if any has told one.
    async fn mend_key(&self, name: &str) {
        let told: Vec<(Arc<str>, DnssecKeyBundle)> = {
            let known = lock_ignore_poison(&self.known);
            let key = format!("{KEYS}{name}");
            let of = |(owner, member): (&Arc<str>, &FleetMember)| {
                Some((Arc::clone(owner), serde_json::from_str(member.raw_value(&key)?).ok()?))
            };
            known.members.iter().filter_map(of).collect()
        };
        for (owner, whole) in told {
            let (state, damaged, writing) =
                (self.shared.state.clone(), name.to_owned(), Arc::clone(&self.writing_keys));
            let mend = move || {
                let _writing = lock_ignore_poison(&writing);
                state::repair_key(&state, &damaged, &whole)
            };
            // Otherwise it is tried again in a second, and the alert `KeysUnusable` stands.
            if let Ok(Ok(())) = tokio::task::spawn_blocking(mend).await {
                let what = format!(
                    "key {name} was damaged: that of {owner} serves in its place, and the damaged files are kept as {name}.*.unusable"
                );
                tracing::error!("{what}");
                return self.shared.stats.lose(&format!("{KEYS}{name}"), &what, unix_now());
            }
        }
    }

    /// Takes a key of another server.
    pub(super) fn take_key(&self, owner: &Arc<str>, value: &str) {
        let (state, owner) = (self.shared.state.clone(), Arc::clone(owner));
        let Ok(key) = serde_json::from_str::<DnssecKeyBundle>(value) else { return };
        let writing = Arc::clone(&self.writing_keys);
        tokio::spawn(async move {
            let key = Arc::new(key);
            // The others tell a key once. A disk that was full takes it later; a newer version that came since stays.
            for attempt in 0..TRIES {
                let (state, writing, key) = (state.clone(), Arc::clone(&writing), Arc::clone(&key));
                let (name, owner) = (key.name.clone(), &owner);
                let take = move || {
                    // Of two versions of a key the newer one must be written last.
                    let _writing = lock_ignore_poison(&writing);
                    state::import_key_if_newer(&state, &key)
                };
                match tokio::task::spawn_blocking(take).await {
                    Ok(Err(what)) if attempt == 0 => {
                        tracing::error!("key {name} of {owner} is not kept: {what}")
                    }
                    Ok(Err(_)) => {}
                    Ok(Ok(true)) => return tracing::info!("key {name} comes from {owner}"),
                    Ok(Ok(false)) | Err(_) => return,
                }
                tokio::time::sleep(AGAIN).await;
            }
        });
    }

    /// Whether this server may make the first key of a zone: it must be the first by name of all servers that it knows,
    /// silent ones included, and the others must have had [`ALONE`] to tell their keys.
    pub(in crate::server) fn makes_keys(&self) -> bool {
        let known = lock_ignore_poison(&self.known);
        let is_first = known.members.iter().all(|(name, _)| *self.signer.name < **name);
        is_first && self.began.elapsed() > ALONE
    }
}

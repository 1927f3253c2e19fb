//! Manages the DNSSEC keys of signed zones: loads them from the state directory and generates missing ones.
//! Keys are rechecked periodically, because commands change them, their timing expires, and rollovers wait on
//! the parent zone.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::parent_ds::ParentDsTracker;
use crate::context::ServerContext;
use crate::fleet::FleetHandle;
use crate::process::threads::delaying_interval;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ServedZone;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::dnssec::key::{DnssecKey, DsDigest, KSK, ZSK};
use steerdns_core::dns::dnssec::key_file::{KeyTiming, format_ds_record};
use steerdns_core::dns::dnssec::rollover::{self, ParentDs};
use steerdns_core::dns::dnssec::signature_cache::SignatureCache;
use steerdns_core::dns::dnssec::signer::{SigningPolicy, SigningState, ZoneKey, ZoneSigner};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::signing::SigningFault;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{
    ChangeTime, KEYS_DIR, PrivateKeyFile, list_key_files, read_listed_zone_keys, remove_key,
    update_key_timing, write_key,
};

/// How often the state directory is checked for changed keys and rollovers are advanced.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a key must have been expired, by the monotonic clock, before its files are deleted.
const KEY_DELETION_DELAY: Duration = Duration::from_hours(24);
/// How long a signed zone may wait for its fleet to generate keys before that is reported.
const KEY_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// After a longer time between two responses of a parent, this server may have missed a step of its fleet.
const MAX_RESPONSE_GAP: Duration = Duration::from_mins(10);

/// Loads and rolls DNSSEC keys, and retains signatures and parent DS responses across reloads.
#[derive(Clone, Debug)]
pub(crate) struct KeyManager {
    state_dir: PathBuf,
    signatures: Arc<SignatureCache>,
    parent_ds: Arc<ParentDsTracker>,
    /// Whether other servers may have the keys. If so, only the server that the fleet elects generates any.
    is_in_fleet: bool,
    cache: Arc<Mutex<KeyFileCache>>,
    /// When each key was first found to be expired, by zone and key tag.
    expired_since: Arc<Mutex<HashMap<(Name, u16), Instant>>>,
    /// The query time of the last parent response that was applied to each zone's keys.
    applied_responses: Arc<Mutex<HashMap<Name, Instant>>>,
}

/// The keys as last read from disk.
#[derive(Debug, Default)]
struct KeyFileCache {
    files: Vec<PrivateKeyFile>,
    /// The keys loaded from these files so far.
    keys_by_zone: HashMap<Name, Vec<ZoneKey>>,
}

impl KeyManager {
    /// Loads the stored status of the parents' DS records. Keys are read on first use.
    pub(crate) fn new(config: &ServerConfig) -> KeyManager {
        let state_dir = config.state.clone();
        let is_in_fleet = config.fleet.is_some();
        KeyManager {
            parent_ds: Arc::new(ParentDsTracker::new(state_dir.clone())),
            state_dir,
            signatures: Arc::default(),
            is_in_fleet,
            cache: Arc::default(),
            expired_since: Arc::default(),
            applied_responses: Arc::default(),
        }
    }

    /// `previous` is the snapshot being served, if any. Generates keys for each newly signed zone that has
    /// none; in a fleet, `run_key_maintenance` does that later.
    ///
    /// Returns an error for each newly signed zone whose keys are unusable, and for each zone that must not
    /// go unsigned yet. All other zones are still signed.
    pub(crate) fn attach_signers(
        &self,
        plan: &mut Plan,
        previous: Option<&Snapshot>,
    ) -> Result<(), Vec<String>> {
        let (signing, errors) = self.build_signers(plan, &|_| !self.is_in_fleet, previous);
        plan.signing = signing.into();
        // Keys that have become unusable are no reason to reject other changes. The `KeysUnusable` alert
        // reports them.
        let was_signed = |zone: &Name| {
            previous.is_some_and(|previous| {
                let zone_index = previous.plan.apexes.get(zone);
                let had_keys =
                    |zone_index: &u32| previous.plan.served_zones[*zone_index as usize].dnssec.is_some();
                *zone == Name::root() || zone_index.is_some_and(had_keys)
            })
        };
        let format_error = |(zone, message): (Name, String)| format!("cannot sign {zone}: {message}");
        let (existing_errors, errors): (Vec<_>, Vec<_>) =
            errors.into_iter().partition(|(zone, _)| was_signed(zone));
        existing_errors.into_iter().map(format_error).for_each(|message| tracing::error!("{message}"));
        let mut errors: Vec<String> = errors.into_iter().map(format_error).collect();
        errors
            .extend(previous.into_iter().flat_map(|previous| self.parent_ds.check_unsigning(plan, previous)));
        let active_plan = match previous {
            Some(previous) if !errors.is_empty() => &*previous.plan,
            _ => &*plan,
        };
        self.parent_ds.prune_unsigned_zones(active_plan);
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Clears the cache if any key file has changed.
    fn refresh_cache(&self) -> Result<(), String> {
        let files = list_key_files(&self.state_dir)?;
        let mut cache = lock_ignore_poison(&self.cache);
        if cache.files != files {
            *cache = KeyFileCache { files, keys_by_zone: HashMap::new() };
        }
        Ok(())
    }

    fn zone_keys(&self, origin: &Name) -> Result<Vec<ZoneKey>, String> {
        let mut cache = lock_ignore_poison(&self.cache);
        if let Some(keys) = cache.keys_by_zone.get(origin) {
            return Ok(keys.clone());
        }
        // Errors are not cached, because their cause can disappear without a change to the `.private` files,
        // which are the only ones listed.
        let keys = read_listed_zone_keys(&self.state_dir, origin, &cache.files)?;
        cache.keys_by_zone.insert(origin.clone(), keys.clone());
        Ok(keys)
    }

    /// Returns the signers and any key errors by zone. `may_generate` says which zones may get their first
    /// keys. A zone that is signed in `previous` never gets new keys, because that would break the chain of
    /// trust, and it keeps its previous signer while its keys are unusable.
    fn build_signers(
        &self,
        plan: &Plan,
        may_generate: &dyn Fn(&Name) -> bool,
        previous: Option<&Snapshot>,
    ) -> (SigningState, Vec<(Name, String)>) {
        let mut errors = Vec::new();
        if let Err(message) = self.refresh_cache() {
            errors.push((Name::root(), message));
        }

        let previous_signer =
            |zone: &ServedZone| previous?.signing.signer(*previous?.plan.apexes.get(&zone.origin)?);
        let signed = || plan.served_zones.iter().filter(|zone| zone.dnssec.is_some());
        // Decide once, so that no zone gets keys without the query to its parent.
        let new_zones: HashSet<&Name> = signed()
            .filter(|zone| previous_signer(zone).is_none() && may_generate(&zone.origin))
            .map(|zone| &zone.origin)
            .collect();

        let lacks_keys = |origin: &Name| self.zone_keys(origin).is_ok_and(|keys| keys.is_empty());
        // The parent may have a DS record for a key that was lost or is stored elsewhere.
        let unchecked = signed().filter(|zone| {
            new_zones.contains(&zone.origin)
                && self.parent_ds.is_ds_status_unknown(&zone.origin)
                && lacks_keys(&zone.origin)
        });
        self.parent_ds.query_parents_blocking(&unchecked.collect::<Vec<_>>(), &plan.settings.resolvers);

        let zones = (0..).zip(&plan.served_zones).map(|(zone_index, zone)| {
            let old_signer = previous_signer(zone);
            let message = match self.build_signer(
                &zone.origin,
                zone.dnssec.as_ref()?,
                plan.zones.denial_chain(zone_index).map_or(0, |chain| chain.max_ttl_secs),
                new_zones.contains(&zone.origin),
            ) {
                Ok(None) if old_signer.is_some() => {
                    format!(
                        "the zone's key files are missing from `{}`",
                        self.state_dir.join(KEYS_DIR).display()
                    )
                }
                Ok(signer) => return signer.map(Arc::new),
                Err(message) => message,
            };
            errors.push((zone.origin.clone(), message));
            old_signer.cloned()
        });

        let mut zones: Vec<_> = zones.collect();
        if plan.served_zones.iter().all(|zone| zone.dnssec.is_none()) {
            zones.clear();
        }
        (SigningState { zones, cache: Arc::clone(&self.signatures) }, errors)
    }

    /// Generates the zone's first keys if it has none and `may_generate` is set. Returns `None` if it still
    /// has no keys.
    fn build_signer(
        &self,
        origin: &Name,
        policy: &SigningPolicy,
        max_ttl_secs: u32,
        may_generate: bool,
    ) -> Result<Option<ZoneSigner>, String> {
        let now = unix_now().as_secs();
        let mut keys = self.zone_keys(origin)?;
        if keys.is_empty() && may_generate && self.parent_ds.may_have_ds(origin) {
            return Err(format!(
                "no keys found in `{}`, but the parent zone has a DS record; import the matching key, \
                 copy it from another nameserver, or restore it from a backup. If the key is permanently \
                 lost, run `steerdns key generate` and replace the DS record",
                self.state_dir.join(KEYS_DIR).display()
            ));
        }

        if keys.is_empty() && may_generate {
            keys = generate_zone_keys(&self.state_dir, origin, policy, now)?;
            lock_ignore_poison(&self.cache).keys_by_zone.insert(origin.clone(), keys.clone());
            let ksk = keys.iter().find(|keys| keys.key.public_key().is_ksk());
            if let Some(ds) =
                ksk.map(|keys| format_ds_record(origin, keys.key.public_key(), DsDigest::Sha256))
            {
                tracing::info!(zone = %origin, "generated a DNSSEC key for {origin}; once all nameservers have signed the zone for its longest TTL ({max_ttl_secs}s), add this record to the parent zone: {ds}");
            }
        }
        if keys.is_empty() {
            return Ok(None);
        }

        let parent = self.parent_ds.last_response(origin);
        rollover::delay_first_cds(&mut keys, parent.as_deref(), max_ttl_secs);
        if let Some(parent) = &parent {
            // The disk may be full, or a peer may have replaced the stored timing since this response.
            rollover::keep_trusted_keys(&mut keys, origin, parent, now);
        }

        let behind_secs = self.signatures.clock_lag_secs();
        if behind_secs > 0 {
            keys.iter_mut().for_each(|keys| keys.times = keys.times.with_early_start(now + behind_secs));
        }
        ZoneSigner::new(origin, &keys, policy, now)
            .map(Some)
            .ok_or_else(|| "no key is currently active".into())
    }

    /// Records how far the system clock is behind the timestamps of files that previous runs wrote, so that
    /// new DNSSEC signatures stay valid for that much longer.
    pub(crate) fn update_clock_skew(&self, stats: &ServerStats) {
        self.signatures
            .set_clock_lag(stats.state.clock_monitor().lag_behind_files(Instant::now(), unix_now()));
    }

    /// Returns an error message if a key of the zone was created more than a day in the future. The system
    /// clock must then be behind, and validators may see new signatures as expired. Returns `None` if the
    /// signature lifetime already compensates for that.
    fn check_future_keys(&self, origin: &Name, stats: &ServerStats) -> Option<String> {
        let now = unix_now().as_secs();
        let keys = self.zone_keys(origin).ok()?;
        let created_at = keys.iter().filter_map(|keys| keys.times.created).max()?;
        let is_plausible = || {
            stats.state.clock_monitor().is_plausible_time(
                Duration::from_secs(created_at),
                Instant::now(),
                unix_now(),
            )
        };
        (created_at > now + self.signatures.clock_lag_secs() + 86_400 && is_plausible()).then(|| {
            let days = format_count(((created_at - now) / 86_400) as usize, "day");
            format!(
                "a key's creation time is {days} in the future, so validating resolvers may reject all \
                 signatures; check the system clock"
            )
        })
    }

    /// Returns whether a DNSSEC key of the zone `origin` can be deleted: `is_expired` has been true in all
    /// calls for a day, and, for a key-signing key, the parent confirms that it has no DS record for it. The
    /// delay keeps a clock that briefly jumps months ahead from destroying a key.
    fn can_delete_key(&self, origin: &Name, key: &DnssecKey, is_expired: bool) -> bool {
        let mut expired_since = lock_ignore_poison(&self.expired_since);
        if !is_expired {
            if !expired_since.is_empty() {
                expired_since.remove(&(origin.clone(), key.key_tag()));
            }
            return false;
        }
        let lacks_ds = |parent: Arc<ParentDs>| !parent.has_ds_on_any_server(origin, key.public_key());
        let since = *expired_since.entry((origin.clone(), key.key_tag())).or_insert_with(Instant::now);
        // Only key-signing keys have DS records.
        since.elapsed() >= KEY_DELETION_DELAY
            && (!key.public_key().is_ksk() || self.parent_ds.last_response(origin).is_some_and(lacks_ds))
    }

    /// Advances the key rollovers of a zone, persists changed key timing, and deletes retired keys.
    fn advance_rollovers(&self, origin: &Name) -> Result<(), String> {
        let now = unix_now().as_secs();
        let mut keys = self.zone_keys(origin)?;
        let before: Vec<KeyTiming> = keys.iter().map(|keys| keys.times).collect();

        // A response is applied only once, because repeating it would undo what a peer did with a newer one.
        let applied_at = lock_ignore_poison(&self.applied_responses).get(origin).copied();
        let response = self.parent_ds.response_after(origin, applied_at);
        if let Some((_, parent)) = &response {
            let mut cached = self.parent_ds.cached_ds(origin);
            rollover::advance_rollovers(&mut keys, origin, parent, &mut cached, now);
            if let Some(cached) = cached {
                self.parent_ds.set_cached_ds(origin, cached);
            }
        }

        let was_watching = applied_at.is_some_and(|time| time.elapsed() < MAX_RESPONSE_GAP);
        for (entry, before) in keys.iter().zip(before) {
            let ZoneKey { key, times } = entry;
            let is_kept = before.delete.is_some() && times.delete.is_none();
            let result = match self.can_delete_key(origin, key, rollover::is_purgeable(times, now)) {
                true => remove_key(&self.state_dir, origin, key.public_key()),
                false if *times == before => continue,
                false if is_kept => {
                    tracing::warn!(zone = %origin, key = key.key_tag(), "canceled the removal of key {} of {origin}, because the parent zone has no DS record for a newer key", key.key_tag());
                    update_key_timing(&self.state_dir, origin, entry, before, ChangeTime::Now)
                }
                false => {
                    tracing::info!(zone = %origin, key = key.key_tag(), "key {} of {origin} advanced to the next rollover stage", key.key_tag());
                    let change_time = if was_watching { ChangeTime::Now } else { ChangeTime::Unknown };
                    update_key_timing(&self.state_dir, origin, entry, before, change_time)
                }
            };
            result.map_err(|error| format!("cannot update the files for key {}: {error}", key.key_tag()))?;
        }

        if let Some((queried_at, _)) = response {
            lock_ignore_poison(&self.applied_responses).insert(origin.clone(), queried_at);
        }
        Ok(())
    }
}

/// Generates the first keys of a zone and writes them to the state directory. `now` is in Unix seconds.
pub fn generate_zone_keys(
    state_dir: &std::path::Path,
    origin: &Name,
    policy: &SigningPolicy,
    now: u64,
) -> Result<Vec<ZoneKey>, String> {
    let roles = if policy.has_separate_zsk { &[KSK, ZSK][..] } else { &[KSK] };
    let mut keys: Vec<ZoneKey> = Vec::new();
    for flags in roles {
        let key = DnssecKey::generate(policy.algorithm, *flags, &keys).map_err(|error| error.to_string())?;
        let times = KeyTiming { created: Some(now), ..KeyTiming::default() };
        let result = write_key(state_dir, origin, &key, &times);
        result.map_err(|error| format!("cannot save the new key in `{}`: {error}", state_dir.display()))?;
        keys.push(ZoneKey { key: key.into(), times });
    }
    Ok(keys)
}

/// Returns a fault for each zone that has waited too long for the fleet to generate its DNSSEC keys.
/// `awaited` are the zones that are waiting at `now`, and `since` tracks across calls when each started to.
fn report_overdue_keys<'p>(
    awaited: impl Iterator<Item = &'p Name>,
    since: &mut HashMap<Name, Instant>,
    fleet: &FleetHandle,
    now: Instant,
) -> Vec<SigningFault> {
    let previous = std::mem::take(since);
    let mut faults = Vec::new();
    for zone in awaited {
        let start = previous.get(zone).copied().unwrap_or(now);
        since.insert(zone.clone(), start);
        if now.saturating_duration_since(start) >= KEY_ELECTION_TIMEOUT {
            faults.push(SigningFault {
                kind: AlertKind::KeysUnusable,
                since: unix_now(),
                description: format!("zone {zone} has no DNSSEC keys: {}", fleet.explain_missing_keys(zone))
                    .into(),
                zone: zone.to_string().into(),
            });
        }
    }
    faults
}

/// Once per second, advances the DNSSEC key rollovers of the signed zones and puts changed keys into use.
/// Also queries the parent zones for DS records when that is due.
pub(crate) async fn run_key_maintenance(manager: KeyManager, context: ServerContext, fleet: FleetHandle) {
    let ServerContext { snapshot_cell, stats, requests, .. } = context;
    let mut tick = delaying_interval(KEY_CHECK_INTERVAL);
    let mut last_queried = HashMap::new();
    let mut keyless_since = HashMap::new();

    loop {
        tick.tick().await;
        manager.update_clock_skew(&stats);
        // Read this before the keys, so that they include all that the fleet has sent.
        let is_awaiting_keys = fleet.is_awaiting_keys();
        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        if snapshot.plan.served_zones.iter().all(|zone| zone.dnssec.is_none()) {
            stats.state.set_zone_faults(Vec::new());
            keyless_since.clear();
            if is_awaiting_keys {
                fleet.complete_first_sync();
            }
            continue;
        }

        manager.parent_ds.spawn_due_queries(&snapshot, &mut last_queried);
        let job_manager = manager.clone();
        let job_snapshot = Arc::clone(&snapshot);
        let job_stats = Arc::clone(&stats);
        let job_fleet = fleet.clone();
        let check_keys = move || {
            job_manager.parent_ds.persist_if_changed();
            // `build_signers` reports a failure.
            let _ = job_manager.refresh_cache();
            let plan = &job_snapshot.plan;
            let signed =
                || plan.served_zones.iter().filter(|zone| zone.dnssec.is_some()).map(|zone| &zone.origin);
            let roll = |origin: &Name| Some((origin.clone(), job_manager.advance_rollovers(origin).err()?));
            let rollover_errors = signed().filter_map(roll).collect::<Vec<_>>();
            let may_generate =
                |origin: &Name| !job_manager.is_in_fleet || job_fleet.may_generate_keys(origin);
            let (signing, errors) = job_manager.build_signers(plan, &may_generate, Some(&job_snapshot));
            let clock_errors = signed().filter_map(|origin| {
                Some((origin.clone(), job_manager.check_future_keys(origin, &job_stats)?))
            });
            let errors = [rollover_errors, errors, clock_errors.collect()].concat();
            (signing, errors)
        };
        let Ok((signing, errors)) = tokio::task::spawn_blocking(check_keys).await else { continue };

        let keyless: HashSet<&Name> = (0..)
            .zip(&snapshot.plan.served_zones)
            .filter(|(index, zone)| zone.dnssec.is_some() && signing.signer(*index).is_none())
            .map(|(_, zone)| &zone.origin)
            .collect();
        if is_awaiting_keys && keyless.is_empty() && signing.zones == snapshot.signing.zones {
            fleet.complete_first_sync();
        }

        let awaited = keyless.into_iter().filter(|origin| errors.iter().all(|(zone, _)| zone != *origin));
        let overdue = report_overdue_keys(awaited, &mut keyless_since, &fleet, Instant::now());
        let unusable = errors.into_iter().map(|(zone, message)| SigningFault {
            kind: AlertKind::KeysUnusable,
            since: unix_now(),
            description: format!("DNSSEC keys for {zone} are unusable: {message}").into(),
            zone: zone.to_string().into(),
        });
        stats.state.set_zone_faults(
            unusable
                .chain(overdue)
                .chain(manager.parent_ds.find_untrusted_zones(&signing, &snapshot.plan))
                .collect(),
        );

        if signing.zones != snapshot.signing.zones {
            requests
                .send_event(PublisherEvent::KeysChanged(Arc::clone(&snapshot.plan), Arc::new(signing)))
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_that_waits_too_long_for_keys_is_reported_with_the_cause() {
        let zone = Name::parse("example.com.", None).unwrap();
        let start = Instant::now();
        let fleet = FleetHandle::default();
        let mut since = HashMap::new();
        let mut report = |zones: &[&Name], secs| {
            report_overdue_keys(zones.iter().copied(), &mut since, &fleet, start + Duration::from_secs(secs))
        };
        assert_eq!([report(&[&zone], 0), report(&[&zone], 29)], [[], []]);
        let fault = report(&[&zone], 30).remove(0);
        assert_eq!((fault.kind, &*fault.zone), (AlertKind::KeysUnusable, "example.com."));
        assert!(fault.description.contains("has not joined its fleet"), "{}", fault.description);
        assert_eq!([report(&[], 31), report(&[&zone], 32)], [[], []], "a later wait is timed separately");
    }

    #[test]
    fn zone_is_signed_after_a_restart_that_follows_the_deletion_of_a_retired_key() {
        let directory = tempfile::tempdir().unwrap();
        let zone = Name::parse("example.com.", None).unwrap();
        let policy = SigningPolicy { has_separate_zsk: true, ..SigningPolicy::default() };
        let mut keys = generate_zone_keys(directory.path(), &zone, &policy, 1).unwrap();
        for flags in [KSK, ZSK] {
            let key = DnssecKey::generate(policy.algorithm, flags, &keys).unwrap();
            let times = KeyTiming { inactive: Some(1000), delete: Some(2000), ..KeyTiming::default() };
            write_key(directory.path(), &zone, &key, &times).unwrap();
            keys.push(ZoneKey { key: key.into(), times });
        }
        let counts = [KEY_DELETION_DELAY / 2, KEY_DELETION_DELAY, KEY_DELETION_DELAY].map(|uptime| {
            let manager = KeyManager {
                state_dir: directory.path().into(),
                signatures: Arc::default(),
                parent_ds: Arc::new(ParentDsTracker::new(directory.path().into())),
                is_in_fleet: false,
                cache: Arc::default(),
                expired_since: Arc::default(),
                applied_responses: Arc::default(),
            };
            manager.refresh_cache().unwrap();
            assert!(manager.build_signer(&zone, &policy, 3600, false).unwrap().is_some());
            manager.advance_rollovers(&zone).unwrap();
            lock_ignore_poison(&manager.expired_since).values_mut().for_each(|since| *since -= uptime);
            manager.advance_rollovers(&zone).unwrap();
            list_key_files(directory.path()).unwrap().len()
        });
        assert_eq!(counts, [4, 3, 3], "the KSK stays until the parent confirms that it has no DS record");
    }
}

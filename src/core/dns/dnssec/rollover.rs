//! Key rollovers: replaces a zone's keys without ever breaking the chain of trust (RFC 6781 §4.1, RFC 7583).
//!
//! ```text
//! single key (CSK)        double signature   both sign -> the parent changes its DS -> the old key is removed
//! key-signing key (KSK)   double RRset       both sign, and the parent gets both DS -> the old key is removed -> so is its DS
//!   with a new algorithm                     same as a single key
//! zone-signing key (ZSK)  pre-publication    both are published -> the new key signs -> the old key is removed
//! ```
//!
//! Before each step, the records of the previous step must have expired from all caches. The keys'
//! [`KeyTiming`] hold the schedule, so a rollover continues across restarts and on every server that has the keys.
//! Whatever those times say, a key [stays](keep_trusted_keys) while the parent trusts no newer one, or while
//! [older DS records](CachedDs) may be cached.

use serde::{Deserialize, Serialize};

use super::key::{DnssecKey, PublicKey};
use super::key_file::KeyTiming;
use super::signer::{DNSKEY_TTL_SECS, ZoneKey};
use crate::dns::wire::name::Name;

/// The assumed TTL of DS records when the real one is unknown.
pub const DEFAULT_DS_TTL_SECS: u32 = 86_400;

/// How much longer than the TTL each step waits, to allow for servers that lag and for clock skew.
const SAFETY_MARGIN_SECS: u64 = 3600;
/// The start time (2100-01-01) that earlier releases store for a new KSK until the parent has its DS record.
const AWAITING_DS: u64 = 4_102_444_800;
/// How long a key's files are retained after it is removed from the zone.
const FILE_RETENTION_SECS: u64 = 90 * 86_400;

/// How long an imported ZSK stays published after it stops signing, unless its files specify a time. This is
/// longer than caches keep its signatures.
const IMPORTED_ZSK_RETIRE_SECS: u64 = 2 * 86_400;

const ROLLOVER_IN_PROGRESS: &str =
    "a key rollover is already in progress; run `steerdns key list` to see its status";

/// The DS records that the parent zone publishes for a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParentDs {
    /// The RDATA of the DS records that all of the parent's nameservers serve.
    pub on_all_servers: Vec<Box<[u8]>>,
    /// The RDATA of the DS records that at least one of the parent's nameservers serves.
    pub on_any_server: Vec<Box<[u8]>>,
    /// The TTL of the DS records.
    pub ttl_secs: u32,
}

impl ParentDs {
    pub fn has_ds_on_all_servers(&self, origin: &Name, key: &PublicKey) -> bool {
        self.on_all_servers.iter().any(|ds| key.matches_ds(origin, ds))
    }

    pub fn has_ds_on_any_server(&self, origin: &Name, key: &PublicKey) -> bool {
        self.on_any_server.iter().any(|ds| key.matches_ds(origin, ds))
    }
}

/// How long resolvers may cache the DS RRsets that need a zone's current keys. The parent's latest TTL does not show
/// that, because parents often shorten it when the records change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedDs {
    /// The TTL in the parent's last response, or 0 if that response already allowed the old keys to retire.
    ttl_secs: u32,
    /// When the RRsets that had a longer TTL expire, in Unix seconds.
    expires_at: u64,
}

impl CachedDs {
    /// Returns the Unix time at which all of these RRsets have expired, if the parent stops serving them at `now`.
    pub fn expiry(self, now: u64) -> u64 {
        self.expires_at.max(now + u64::from(self.ttl_secs))
    }

    fn record_ttl(&mut self, ttl_secs: u32, now: u64) {
        if ttl_secs < self.ttl_secs {
            self.expires_at = self.expiry(now);
        }
        self.ttl_secs = ttl_secs;
    }
}

/// Returns how long it takes all of a zone's records, including DNSKEY, to expire from caches. `ttl_secs` is
/// the zone's maximum TTL.
fn cache_expiry_wait_secs(ttl_secs: u32) -> u64 {
    u64::from(ttl_secs.max(DNSKEY_TTL_SECS)) + SAFETY_MARGIN_SECS
}

fn is_deleted(times: &KeyTiming, now: u64) -> bool {
    times.delete.is_some_and(|delete| delete <= now)
}

/// Returns whether the key is being introduced into the zone or retired from it.
fn is_in_transition(times: &KeyTiming, now: u64) -> bool {
    let KeyTiming { activate, inactive, delete, sync_publish, sync_delete, .. } = *times;
    let is_incoming = [activate, sync_publish].into_iter().flatten().any(|time| time > now);
    !is_deleted(times, now) && (is_incoming || [inactive, delete, sync_delete].iter().any(Option::is_some))
}

/// Returns whether [`start_rollover`] created the key with the double-RRset method. Until the parent has its DS record,
/// no other time shows that rollover.
fn is_double_rrset_key(times: &KeyTiming) -> bool {
    times.created.is_some() && [times.publish, times.activate, times.sync_publish] == [times.created; 3]
}

/// Returns the KSKs (if `is_ksk`) or the ZSKs that have not been deleted. Fails if one of them is in a
/// rollover.
fn stable_keys_for_role(
    zone_keys: &mut [ZoneKey],
    is_ksk: bool,
    now: u64,
) -> Result<Vec<&mut ZoneKey>, String> {
    let with_role = zone_keys.iter_mut().filter(|entry| entry.key.public_key().is_ksk() == is_ksk);
    let stable: Vec<&mut ZoneKey> = with_role.filter(|entry| !is_deleted(&entry.times, now)).collect();
    let has_successor = stable.len() > 1 && stable.iter().any(|entry| is_double_rrset_key(&entry.times));
    match has_successor || stable.iter().any(|entry| is_in_transition(&entry.times, now)) {
        true => Err(ROLLOVER_IN_PROGRESS.into()),
        false => Ok(stable),
    }
}

/// Adjusts the timing of a ZSK that is added to a signed zone, so that it signs only once all caches have its
/// DNSKEY record. The other keys sign until then.
pub fn schedule_new_zsk(times: KeyTiming, now: u64) -> KeyTiming {
    let propagated_at = now + u64::from(DNSKEY_TTL_SECS) + SAFETY_MARGIN_SECS;
    KeyTiming { publish: Some(now), activate: times.activate.max(Some(propagated_at)), ..times }
}

/// Adjusts the timing of a KSK that is added to a signed zone, so that its DS record is requested only once
/// all caches hold data that it signed. That is immediately if it has already signed elsewhere for long
/// enough. `ttl_secs` is the zone's maximum TTL.
pub fn schedule_new_ksk(times: KeyTiming, ttl_secs: u32, now: u64) -> KeyTiming {
    let propagated_at = times.activate.or(times.publish).or(times.created).unwrap_or_default()
        + cache_expiry_wait_secs(ttl_secs);
    if propagated_at <= now {
        times
    } else {
        KeyTiming { sync_publish: times.sync_publish.max(Some(propagated_at)), ..times }
    }
}

/// Returns the timing of `new_key` and updates that of the keys it replaces. In a zone with a single key, a
/// new ZSK takes over signing the data. `ttl_secs` is the zone's maximum TTL. Fails if a rollover is in
/// progress or the zone has no keys.
pub fn start_rollover(
    zone_keys: &mut [ZoneKey],
    new_key: &DnssecKey,
    ttl_secs: u32,
    now: u64,
) -> Result<KeyTiming, String> {
    let is_ksk = new_key.public_key().is_ksk();
    let algorithm = new_key.public_key().algorithm;
    let wait_secs = cache_expiry_wait_secs(ttl_secs);
    // The double-RRset method requires data signed by a ZSK. While caches still hold data signed by the KSK, it
    // is replaced as if it were the only key.
    let is_split = zone_keys.iter().any(|entry| {
        let key = entry.key.public_key();
        let times = &entry.times;
        let signs = times.is_active(now) && times.is_active(now.saturating_sub(wait_secs));
        signs && !key.is_ksk() && key.algorithm == algorithm
    });

    let new_times = KeyTiming { created: Some(now), ..KeyTiming::default() };
    let mut old_keys = stable_keys_for_role(zone_keys, is_ksk, now)?;
    if !is_ksk {
        let times = schedule_new_zsk(new_times, now);
        for ZoneKey { times: old, .. } in &mut old_keys {
            old.inactive = times.activate;
            old.delete = times.activate.map(|active| active + wait_secs);
        }
        if old_keys.is_empty() && stable_keys_for_role(zone_keys, true, now)?.is_empty() {
            return Err("the zone has no keys".into());
        }
        return Ok(times);
    }

    if old_keys.is_empty() {
        return Err("the zone has no key-signing key".into());
    }
    // RFC 6781 §4.1.4: a DS record for a new algorithm may appear only after everything is also signed with
    // that algorithm.
    if is_split && old_keys.iter().all(|old| old.key.public_key().algorithm == algorithm) {
        return Ok(KeyTiming {
            sync_publish: Some(now),
            publish: Some(now),
            activate: Some(now),
            ..new_times
        });
    }

    old_keys.iter_mut().for_each(|old| old.times.sync_delete = Some(now + wait_secs));
    Ok(KeyTiming {
        publish: Some(now),
        activate: Some(now),
        sync_publish: Some(now + wait_secs),
        ..new_times
    })
}

/// Switches to a single key: the KSK takes over signing the data. `ttl_secs` is the zone's maximum TTL. Fails
/// if a rollover is in progress or the zone has no ZSK.
pub fn retire_zsks(zone_keys: &mut [ZoneKey], ttl_secs: u32, now: u64) -> Result<(), String> {
    stable_keys_for_role(zone_keys, true, now)?;
    // Cached DNSKEY RRsets may lack the newest KSK, so data that it signed now would not validate.
    let is_retiring_ksk = |entry: &ZoneKey| {
        entry.key.public_key().is_ksk() && entry.times.sync_delete.is_some_and(|end| end > now)
    };
    if zone_keys.iter().any(is_retiring_ksk) {
        return Err(ROLLOVER_IN_PROGRESS.into());
    }
    let zsks = stable_keys_for_role(zone_keys, false, now)?;
    if zsks.is_empty() {
        return Err(
            "the zone has no separate zone-signing key; to use separate keys, set `keys = \"two\"` in \
    the zone's `[dnssec]` table"
                .into(),
        );
    }
    for ZoneKey { times, .. } in zsks {
        times.inactive = Some(now);
        times.delete = Some(now + cache_expiry_wait_secs(ttl_secs));
    }
    Ok(())
}

/// Adapts the timing of keys imported from another signer to steerdns, where an operator starts each
/// rollover:
///
/// - A ZSK keeps its end time only if it has a successor. BIND schedules the end at creation and would
///   generate the successor in time.
/// - A KSK stays until the parent trusts a newer one. BIND writes the end time when a rollover starts, but
///   ignores it while the parent has only the old DS record.
///
/// Deleted keys stay deleted, unless the parent of the zone `origin` still has their DS records.
pub fn adopt_imported_keys(zone_keys: &mut [ZoneKey], origin: &Name, parent: Option<&ParentDs>, now: u64) {
    for ZoneKey { key, times } in zone_keys.iter_mut() {
        if parent.is_some_and(|parent| parent.has_ds_on_any_server(origin, key.public_key())) {
            times.inactive = None;
            times.delete = None;
        }
    }

    let end_time = |times: &KeyTiming| [times.inactive, times.delete].into_iter().flatten().min();
    let zsks = zone_keys.iter().filter(|entry| !entry.key.public_key().is_ksk());
    let zsk_periods: Vec<(Option<u64>, Option<u64>)> =
        zsks.map(|entry| (entry.times.activate, end_time(&entry.times))).collect();
    for ZoneKey { key, times } in zone_keys.iter_mut().filter(|entry| !is_deleted(&entry.times, now)) {
        if key.public_key().is_ksk() {
            times.inactive = None;
            times.delete = None;
            times.sync_delete = times.sync_delete.filter(|end| *end <= now);
            times.sync_publish.get_or_insert(times.activate.unwrap_or_default().max(now));
            continue;
        }

        if let Some(end) = end_time(times).filter(|end| *end > now) {
            let is_successor = |(from, to): &(Option<u64>, Option<u64>)| {
                from.is_none_or(|from| from <= end) && to.is_none_or(|to| to > end)
            };
            if !zsk_periods.iter().any(is_successor) {
                times.inactive = None;
                times.delete = None;
            }
        }
        // Without `Delete`, the key would stay published after it stops signing, and would block every
        // rollover.
        if let Some(inactive) = times.inactive {
            times.delete.get_or_insert(inactive.max(now) + IMPORTED_ZSK_RETIRE_SECS);
        }
    }

    let mut ksks = zone_keys.iter().filter(|entry| entry.key.public_key().is_ksk());
    if !ksks.any(|entry| entry.times.sync_delete.is_none())
        && let Some(last) = zone_keys.iter_mut().rfind(|entry| entry.key.public_key().is_ksk())
    {
        last.times.sync_delete = None;
    }

    // BIND requests a new key's DS record from the parent a day late.
    let has_cds = |entry: &ZoneKey| entry.key.public_key().is_ksk() && entry.times.is_cds_published(now);
    if !zone_keys.iter().any(has_cds)
        && let Some(first) =
            zone_keys.iter_mut().find(|entry| entry.key.public_key().is_ksk() && entry.times.is_active(now))
    {
        first.times.sync_publish = Some(now);
    }
}

/// Withholds the CDS records of a newly signed zone until its unsigned records have expired from caches. `ttl_secs` is
/// the zone's maximum TTL. The result must not be stored, because `sync_publish` marks a key as a successor.
pub fn delay_first_cds(zone_keys: &mut [ZoneKey], parent: Option<&ParentDs>, ttl_secs: u32) {
    let Some(KeyTiming { created: Some(created), activate: None, sync_publish: None, .. }) =
        zone_keys.first().map(|first| first.times)
    else {
        return;
    };
    if parent.is_some_and(|parent| !parent.on_any_server.is_empty()) {
        return;
    }

    let start = created + cache_expiry_wait_secs(ttl_secs);
    for ZoneKey { times, .. } in zone_keys.iter_mut().filter(|entry| entry.key.public_key().is_ksk()) {
        times.sync_publish = times.sync_publish.or(times.activate).max(Some(start));
    }
}

/// Returns the indexes of the keys that validators need: the newest that all of the parent's nameservers trust, or
/// else each that any of them trusts.
fn find_trusted_keys(zone_keys: &[ZoneKey], origin: &Name, parent: &ParentDs) -> Vec<usize> {
    match zone_keys.iter().rposition(|entry| parent.has_ds_on_all_servers(origin, entry.key.public_key())) {
        Some(newest) => vec![newest],
        None => (0..zone_keys.len())
            .filter(|index| parent.has_ds_on_any_server(origin, zone_keys[*index].key.public_key()))
            .collect(),
    }
}

/// Makes the keys that validators need sign now, and cancels their removal. This also brings back a removed key, because
/// its time may have passed while no server was running.
pub fn keep_trusted_keys(zone_keys: &mut [ZoneKey], origin: &Name, parent: &ParentDs, now: u64) {
    // With the whole margin, a server that sees a new DS record late would cancel the step that its peer just scheduled.
    let needed_until = now + u64::from(parent.ttl_secs) + SAFETY_MARGIN_SECS / 2;
    for index in find_trusted_keys(zone_keys, origin, parent) {
        let times = &mut zone_keys[index].times;
        times.publish = times.publish.min(Some(now));
        times.activate = times.activate.min(Some(now));

        if times.inactive.or(times.delete).is_some_and(|end| end < needed_until) {
            times.inactive = None;
            times.delete = None;
            times.sync_delete = times.sync_delete.filter(|end| *end <= now);
        }
    }
}

/// Adapts KSK rollovers to the parent's DS records. Returns whether any timing changed. The caller keeps `cached` for
/// the next response; it is `None` before the first.
pub fn advance_rollovers(
    zone_keys: &mut [ZoneKey],
    origin: &Name,
    parent: &ParentDs,
    cached: &mut Option<CachedDs>,
    now: u64,
) -> bool {
    let before: Vec<KeyTiming> = zone_keys.iter().map(|entry| entry.times).collect();
    keep_trusted_keys(zone_keys, origin, parent, now);
    let replaced = collect_replaced_keys(zone_keys, origin, parent, now);

    // If the first response already has the DS record of a newer key, the TTL of the earlier RRset is unknown.
    let mut ksks =
        zone_keys.iter().filter(|entry| entry.key.public_key().is_ksk() && !is_deleted(&entry.times, now));
    let has_newer_ds = ksks.next().is_some()
        && ksks.any(|entry| parent.has_ds_on_any_server(origin, entry.key.public_key()));
    let assumed_ttl_secs = if has_newer_ds || !replaced.is_empty() { DEFAULT_DS_TTL_SECS } else { 0 };
    let cached = cached.get_or_insert(CachedDs { ttl_secs: assumed_ttl_secs, expires_at: 0 });

    if replaced.is_empty() {
        cached.record_ttl(parent.ttl_secs, now);
    } else {
        cached.record_ttl(0, now);
        for index in replaced {
            schedule_removal(&mut zone_keys[index].times, parent, cached.expires_at, now);
        }
    }
    zone_keys.iter().map(|entry| entry.times).ne(before)
}

/// Returns the indexes of the KSKs that are still in the zone, although the parent's current DS records do not need them.
/// Schedules the withdrawal of the DS records of an old algorithm.
fn collect_replaced_keys(
    zone_keys: &mut [ZoneKey],
    origin: &Name,
    parent: &ParentDs,
    now: u64,
) -> Vec<usize> {
    let Some(new) = zone_keys.iter().rposition(|entry| {
        entry.key.public_key().is_ksk()
            && entry.times.sync_publish.is_some_and(|start| start <= now)
            && parent.has_ds_on_all_servers(origin, entry.key.public_key())
    }) else {
        return Vec::new();
    };
    let new_algorithm = zone_keys[new].key.public_key().algorithm;

    let mut replaced = Vec::new();
    for (index, ZoneKey { key, times }) in zone_keys[..new].iter_mut().enumerate() {
        let key = key.public_key();
        if !key.is_ksk() {
            continue;
        }

        // Some validators support only one of the algorithms, so the old key is needed as long as it has a DS
        // record.
        if key.algorithm != new_algorithm && parent.has_ds_on_any_server(origin, key) {
            times.sync_delete.get_or_insert(now + u64::from(parent.ttl_secs) + SAFETY_MARGIN_SECS);
        } else if !is_deleted(times, now) {
            replaced.push(index);
        }
    }
    replaced
}

/// Also postpones a removal that would precede `old_ds_expiry`, because a peer or an earlier release may have
/// scheduled it without knowing the old TTL.
fn schedule_removal(times: &mut KeyTiming, parent: &ParentDs, old_ds_expiry: u64, now: u64) {
    // With the whole margin, each server that sees the new DS record a moment later would rewrite the key.
    if times.delete.is_some_and(|delete| delete >= old_ds_expiry + SAFETY_MARGIN_SECS / 2) {
        return;
    }

    let removal = old_ds_expiry.max(now + u64::from(parent.ttl_secs)) + SAFETY_MARGIN_SECS;
    times.inactive = Some(removal);
    times.delete = Some(removal);
    // Other servers may see the new DS record up to the parent's TTL later.
    times.sync_delete.get_or_insert(removal + cache_expiry_wait_secs(parent.ttl_secs));
}

/// Returns whether the key has been out of the zone long enough for its files to be deleted.
pub fn is_purgeable(times: &KeyTiming, now: u64) -> bool {
    let last = [times.delete, times.sync_delete].into_iter().flatten().max();
    times.delete.is_some() && last.is_some_and(|last| last + FILE_RETENTION_SECS <= now)
}

/// Returns `None` if no step is scheduled or the key is waiting for the parent's DS records to change.
pub fn secs_until_next_step(times: &KeyTiming, now: u64) -> Option<u64> {
    let KeyTiming { publish, activate, inactive, delete, sync_publish, sync_delete, .. } = *times;
    let steps = [publish, activate, inactive, delete, sync_publish, sync_delete].into_iter().flatten();
    steps.filter(|step| (now + 1..AWAITING_DS).contains(step)).min().map(|step| step - now)
}

/// Returns text such as `published; not yet active` for the key at `index`. `parent` is `None` if it has not responded.
/// `is_withdrawing_ds` means that it is being asked to remove its DS records.
pub fn describe_key_state(
    origin: &Name,
    zone_keys: &[ZoneKey],
    index: usize,
    parent: Option<&ParentDs>,
    is_withdrawing_ds: bool,
    now: u64,
) -> &'static str {
    let key = zone_keys[index].key.public_key();
    let times = &zone_keys[index].times;
    let has_successor = zone_keys[index + 1..]
        .iter()
        .any(|entry| entry.key.public_key().is_ksk() && entry.times.is_cds_published(now));
    let is_needed =
        parent.is_some_and(|parent| find_trusted_keys(zone_keys, origin, parent).contains(&index));
    let is_trusted = parent.is_some_and(|parent| parent.has_ds_on_all_servers(origin, key));
    // Unsigning the zone is unsafe while even one of the parent's nameservers still serves the DS record.
    let is_ds_served = parent.is_some_and(|parent| parent.has_ds_on_any_server(origin, key));

    match (times.is_published(now), times.is_active(now)) {
        _ if times.publish == Some(AWAITING_DS) => "waiting for the parent to publish the DS record",
        _ if is_deleted(times, now) && is_needed => {
            "removed, but the parent trusts no newer key; correct the DS record or restart steerdns"
        }
        _ if is_deleted(times, now) => "removed",
        (true, true) if is_withdrawing_ds && is_ds_served => "active until the parent removes the DS record",
        (true, true) if is_withdrawing_ds && key.is_ksk() && parent.is_some() => {
            "active; DS record removed from the parent"
        }
        (true, true) if is_needed && has_successor => {
            "active; kept because the parent does not trust the new key"
        }
        (true, true) if times.inactive.is_some() => "active; scheduled for replacement",
        (true, true) if is_trusted && times.sync_delete.is_some_and(|end| end <= now) => {
            "active until the parent switches to the new key's DS record"
        }
        (true, true) if !key.is_ksk() || is_trusted => "active",
        (true, true) if parent.is_none() => "active; no response from the parent",
        (true, true) if !times.is_cds_published(now) => {
            "active; do not submit the DS record to the parent yet"
        }
        (true, true) if is_double_rrset_key(times) => {
            "active; waiting for the parent to publish the DS record"
        }
        (true, true) => "active; no DS record at the parent",
        (true, false) if times.activate.is_some_and(|activate| now < activate) => "published; not yet active",
        (true, false) => "retired; awaiting removal",
        (false, _) => "not yet published",
    }
}

#[cfg(test)]
mod tests;

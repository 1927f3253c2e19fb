//! Key rollovers: replaces a zone's keys without ever breaking the chain of trust (RFC 6781 §4.1, RFC 7583).
//!
//! ```text
//! single key (CSK)        double signature   both sign -> the parent changes its DS -> the old key is removed
//! key-signing key (KSK)   double DS          the parent has both DS -> only the new key signs -> the old DS is removed
//!   with a new algorithm                     same as a single key
//! zone-signing key (ZSK)  pre-publication    both are published -> the new key signs -> the old key is removed
//! ```
//!
//! Before each step, the records of the previous step must have expired from all caches. The keys'
//! [`KeyTiming`] hold the entire rollover state, so a rollover continues across restarts and on every server
//! that has the keys.

use super::key::{DnssecKey, PublicKey};
use super::key_file::KeyTiming;
use super::signer::{DNSKEY_TTL_SECS, ZoneKey};
use crate::dns::wire::name::Name;

/// How much longer than the TTL each step waits, to allow for servers that lag and for clock skew.
const SAFETY_MARGIN_SECS: u64 = 3600;
/// Placeholder time (2100-01-01) for a step that waits for the parent's DS record.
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

/// Returns the KSKs (if `is_ksk`) or the ZSKs that have not been deleted. Fails if one of them is in a
/// rollover.
fn stable_keys_for_role(
    zone_keys: &mut [ZoneKey],
    is_ksk: bool,
    now: u64,
) -> Result<Vec<&mut ZoneKey>, String> {
    let with_role = zone_keys.iter_mut().filter(|entry| entry.key.public_key().is_ksk() == is_ksk);
    let stable: Vec<&mut ZoneKey> = with_role.filter(|entry| !is_deleted(&entry.times, now)).collect();
    match stable.iter().any(|entry| is_in_transition(&entry.times, now)) {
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
    // The double-DS method requires data signed by a ZSK. While caches still hold data signed by the KSK, it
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
            publish: Some(AWAITING_DS),
            activate: Some(AWAITING_DS),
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

/// Schedules the next steps of KSK rollovers that were waiting for the parent's DS records. Returns whether
/// any timing changed.
pub fn advance_rollovers(zone_keys: &mut [ZoneKey], origin: &Name, parent: &ParentDs, now: u64) -> bool {
    let Some(new) = zone_keys.iter().rposition(|entry| {
        let times = &entry.times;
        let is_awaiting_ds =
            times.publish == Some(AWAITING_DS) || times.sync_publish.is_some_and(|start| start <= now);
        entry.key.public_key().is_ksk()
            && is_awaiting_ds
            && parent.has_ds_on_all_servers(origin, entry.key.public_key())
    }) else {
        return false;
    };
    let (old_keys, [new, ..]) = zone_keys.split_at_mut(new) else { return false };

    let next_step = now + u64::from(parent.ttl_secs) + SAFETY_MARGIN_SECS;
    let mut changed = false;
    for ZoneKey { key, times } in old_keys.iter_mut().filter(|old| old.key.public_key().is_ksk()) {
        // Some validators support only one of the algorithms, so the old key is needed as long as it has a DS
        // record.
        let is_needed = key.public_key().algorithm != new.key.public_key().algorithm
            && parent.has_ds_on_any_server(origin, key.public_key());
        if is_needed && times.sync_delete.is_none() {
            times.sync_delete = Some(next_step);
            changed = true;
        }
        if times.delete.is_none() && !is_needed {
            times.inactive = Some(next_step);
            times.delete = Some(next_step);
            changed = true;
            // Other servers may see the new DS record up to the parent's TTL later.
            times.sync_delete.get_or_insert(
                next_step + u64::from(parent.ttl_secs.max(DNSKEY_TTL_SECS)) + SAFETY_MARGIN_SECS,
            );
        }
    }

    if new.times.publish == Some(AWAITING_DS) {
        // The parent may have replaced the old DS record instead of adding one. In that case the new key is
        // needed immediately.
        let mut old_ksks = old_keys.iter().map(|old| old.key.public_key()).filter(|key| key.is_ksk());
        let start =
            if old_ksks.any(|key| parent.has_ds_on_any_server(origin, key)) { next_step } else { now };
        new.times.publish = Some(start);
        new.times.activate = Some(start);
        changed = true;
    }
    changed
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

/// Returns text such as `published; not yet active`. `parent` is `None` if it has not responded.
/// `is_withdrawing_ds` means that it is being asked to remove its DS records.
pub fn describe_key_state(
    origin: &Name,
    key: &PublicKey,
    times: &KeyTiming,
    parent: Option<&ParentDs>,
    is_withdrawing_ds: bool,
    now: u64,
) -> &'static str {
    let is_trusted = parent.is_some_and(|parent| parent.has_ds_on_all_servers(origin, key));
    // Unsigning the zone is unsafe while even one of the parent's nameservers still serves the DS record.
    let is_ds_served = parent.is_some_and(|parent| parent.has_ds_on_any_server(origin, key));
    match (times.is_published(now), times.is_active(now)) {
        _ if times.publish == Some(AWAITING_DS) => "waiting for the parent to publish the DS record",
        _ if is_deleted(times, now) => "removed",
        (true, true) if is_withdrawing_ds && is_ds_served => "active until the parent removes the DS record",
        (true, true) if is_withdrawing_ds && key.is_ksk() && parent.is_some() => {
            "active; DS record removed from the parent"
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
        (true, true) => "active; no DS record at the parent",
        (true, false) if times.activate.is_some_and(|activate| now < activate) => "published; not yet active",
        (true, false) => "retired; awaiting removal",
        (false, _) => "not yet published",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::dns::dnssec::key::{DnssecAlgorithm, DsDigest, KSK, ZSK};
    use crate::dns::dnssec::signer::{SigningPolicy, ZoneSigner};
    use crate::dns::zone::record::rtype;

    const DAY: u64 = 86_400;
    const TTL_SECS: u32 = 7200;

    /// The records at one point in time, as a validator may have cached them.
    #[derive(Clone)]
    struct CachedRecords {
        ds: Vec<Box<[u8]>>,
        dnskeys: Vec<Box<[u8]>>,
        /// The keys that signed the DNSKEY RRset, and the keys that signed the data.
        signers: [Vec<Box<[u8]>>; 2],
    }

    fn generate_key(algorithm: DnssecAlgorithm, flags: u16) -> Arc<DnssecKey> {
        Arc::new(DnssecKey::generate(algorithm, flags, &[]).unwrap())
    }

    /// Simulates each kind of rollover in ten-minute steps, with a parent that picks up CDS records a day
    /// late. Every mix of old and new cached records must give a chain of trust from a DS record to the data,
    /// even for validators that support only one of the DS algorithms.
    #[test]
    fn every_mix_of_cached_records_validates_during_rollover() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let split = &[KSK, ZSK][..];
        let p256 = DnssecAlgorithm::EcdsaP256;
        let ed = DnssecAlgorithm::Ed25519;
        // The initial keys, the new key, and how many keys remain and are purged at the end.
        let changes = [
            (&[KSK][..], Some((KSK, p256)), 1, 1),
            (&[KSK], Some((KSK, ed)), 1, 1),
            (split, Some((KSK, p256)), 2, 1),
            (split, Some((KSK, ed)), 2, 1),
            (split, Some((ZSK, p256)), 2, 1),
            (&[KSK], Some((ZSK, p256)), 2, 1),
            (split, None, 1, 1),
        ];
        // Some registrars accept only one DS record, but the double-DS method needs two.
        let cases = changes.into_iter().flat_map(|change| [(change, 1), (change, 9)]);
        let needs_two = |flags: &[u16], new| flags.len() == 2 && new == Some((KSK, p256));
        for ((flags, new, remaining, purged), ds_limit) in
            cases.filter(|((flags, new, ..), ds_limit)| *ds_limit > 1 || !needs_two(flags, *new))
        {
            let new_zone_key = |flags: &u16| ZoneKey {
                key: generate_key(p256, *flags),
                times: KeyTiming { created: Some(1), ..KeyTiming::default() },
            };
            let mut zone_keys: Vec<ZoneKey> = flags.iter().map(new_zone_key).collect();
            let mut parent = ParentDs { ttl_secs: 3600, ..ParentDs::default() };
            let mut cds_history = Vec::new();
            let mut history = Vec::<CachedRecords>::new();
            let step = 600;
            for now in (DAY..30 * DAY).step_by(step as usize) {
                if now == 3 * DAY {
                    match new {
                        Some((role, algorithm)) => {
                            let new = generate_key(algorithm, role);
                            let times = start_rollover(&mut zone_keys, &new, TTL_SECS, now).unwrap();
                            zone_keys.push(ZoneKey { key: new, times });
                            assert!(
                                start_rollover(&mut zone_keys, &generate_key(p256, role), TTL_SECS, now)
                                    .is_err()
                            );
                        }
                        None => retire_zsks(&mut zone_keys, TTL_SECS, now).unwrap(),
                    }
                    assert!(retire_zsks(&mut zone_keys, TTL_SECS, now).is_err());
                }
                // Roll the KSK next, while caches still hold data that it signed.
                if new.is_some_and(|(role, _)| role == ZSK) && flags.len() == 1 && now == 3 * DAY + 7800 {
                    let new = generate_key(p256, KSK);
                    let times = start_rollover(&mut zone_keys, &new, TTL_SECS, now).unwrap();
                    zone_keys.push(ZoneKey { key: new, times });
                }
                advance_rollovers(&mut zone_keys, &origin, &parent, now);
                let signer = ZoneSigner::new(&origin, &zone_keys, &SigningPolicy::default(), now).unwrap();
                cds_history.push((now, signer.apex_rdatas(rtype::CDS)));
                if let Some((_, cds)) =
                    cds_history.iter().rev().find(|(time, _)| time + DAY <= now || *time == DAY)
                {
                    let cds = cds[cds.len().saturating_sub(ds_limit)..].to_vec();
                    (parent.on_all_servers, parent.on_any_server) = (cds.clone(), cds);
                }
                let signers_for = |rtype| {
                    signer
                        .keys_for_type(rtype)
                        .iter()
                        .map(|signing_key| signing_key.public_key().to_rdata())
                        .collect()
                };
                let signers = [signers_for(rtype::DNSKEY), signers_for(rtype::A)];
                history.push(CachedRecords {
                    ds: parent.on_all_servers.clone(),
                    dnskeys: signer.apex_rdatas(rtype::DNSKEY),
                    signers,
                });
                let oldest_and_newest = |ttl_secs: u32| {
                    let oldest = history.len().saturating_sub(1 + ttl_secs as usize / step as usize);
                    [history[oldest].clone(), history[history.len() - 1].clone()]
                };
                for ds in oldest_and_newest(3600) {
                    for keys in oldest_and_newest(DNSKEY_TTL_SECS) {
                        for data in oldest_and_newest(TTL_SECS) {
                            let has_ds = |key: &[u8]| {
                                let public = PublicKey::from_rdata(key).unwrap();
                                ds.ds.contains(&public.ds_rdata(&origin, DsDigest::Sha256))
                            };
                            for algorithm in ds.ds.iter().map(|ds| ds[2]) {
                                let is_usable = |key: &[u8]| {
                                    key[3] == algorithm && keys.dnskeys.iter().any(|dnskey| **dnskey == *key)
                                };
                                let is_valid =
                                    keys.signers[0].iter().any(|key| has_ds(key) && is_usable(key));
                                let when =
                                    format!("{flags:?} {new:?} {ds_limit} {algorithm} on day {}", now / DAY);
                                assert!(is_valid, "{when}: no key is trusted");
                                assert!(
                                    data.signers[1].iter().any(|key| is_usable(key)),
                                    "{when}: no signature is valid"
                                );
                            }
                        }
                    }
                }
            }
            let now = 30 * DAY;
            let live_keys: Vec<_> = zone_keys.iter().filter(|entry| !is_deleted(&entry.times, now)).collect();
            assert_eq!(live_keys.len(), remaining, "{flags:?} {new:?}");
            assert!(live_keys.iter().all(|entry| entry.times.is_active(now)));
            assert!(!zone_keys.iter().any(|entry| is_purgeable(&entry.times, now)));
            assert_eq!(
                zone_keys.iter().filter(|entry| is_purgeable(&entry.times, 150 * DAY)).count(),
                purged
            );
        }
    }

    #[test]
    fn old_key_stays_until_parent_has_new_ds_and_none_for_old_algorithm() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let new_zone_key =
            |algorithm| ZoneKey { key: generate_key(algorithm, KSK), times: KeyTiming::default() };
        let mut keys = vec![new_zone_key(DnssecAlgorithm::EcdsaP256)];
        let new = generate_key(DnssecAlgorithm::Ed25519, KSK);
        let times = start_rollover(&mut keys, &new, TTL_SECS, DAY).unwrap();
        keys.push(ZoneKey { key: new, times });
        let [old, new] =
            [0, 1].map(|index: usize| keys[index].key.public_key().ds_rdata(&origin, DsDigest::Sha256));
        let mut mistyped = new.clone();
        mistyped[7] ^= 1;
        let mut advance_with = |ds: &[&[u8]]| {
            let ds: Vec<Box<[u8]>> = ds.iter().map(|ds| (*ds).into()).collect();
            advance_rollovers(
                &mut keys,
                &origin,
                &ParentDs { on_all_servers: ds.clone(), on_any_server: ds, ttl_secs: 60 },
                5 * DAY,
            )
        };
        assert_eq!(
            [advance_with(&[&mistyped]), advance_with(&[&old, &new]), advance_with(&[&new])],
            [false, false, true]
        );
    }

    #[test]
    fn withdrawn_ds_counts_as_removed_only_when_no_parent_server_has_it() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let key = generate_key(DnssecAlgorithm::EcdsaP256, KSK);
        let state = |on_any_server| {
            let parent = ParentDs { on_any_server, ..ParentDs::default() };
            describe_key_state(&origin, key.public_key(), &KeyTiming::default(), Some(&parent), true, DAY)
        };
        let ds = key.public_key().ds_rdata(&origin, DsDigest::Sha256);
        assert_eq!(state(vec![ds[..].into()]), "active until the parent removes the DS record");
        assert_eq!(state(Vec::new()), "active; DS record removed from the parent");
    }

    /// Validators cannot use the old key once the parent has replaced its DS record.
    #[test]
    fn new_key_signs_immediately_if_parent_has_only_its_ds() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        for (ds_limit, signs) in [(1, true), (2, false)] {
            let new_zone_key = |flags| ZoneKey {
                key: generate_key(DnssecAlgorithm::EcdsaP256, flags),
                times: KeyTiming::default(),
            };
            let mut keys = vec![new_zone_key(KSK), new_zone_key(ZSK)];
            let new = generate_key(DnssecAlgorithm::EcdsaP256, KSK);
            let times = start_rollover(&mut keys, &new, TTL_SECS, DAY).unwrap();
            keys.push(ZoneKey { key: new, times });
            let ds = [2, 0]
                .map(|index: usize| keys[index].key.public_key().ds_rdata(&origin, DsDigest::Sha256))
                [..ds_limit]
                .to_vec();
            assert!(advance_rollovers(
                &mut keys,
                &origin,
                &ParentDs { on_all_servers: ds.clone(), on_any_server: ds, ttl_secs: 60 },
                5 * DAY
            ));
            assert_eq!(keys[2].times.is_active(5 * DAY), signs);
            assert!(keys[0].times.is_active(5 * DAY));
        }
    }

    #[test]
    fn imported_key_retires_only_if_it_has_a_successor() {
        let new_zone_key = |flags, activate, end: Option<u64>| {
            let times =
                KeyTiming { activate: Some(activate), inactive: end, delete: end, ..KeyTiming::default() };
            ZoneKey { key: generate_key(DnssecAlgorithm::EcdsaP256, flags), times }
        };
        // Two consecutive ZSKs. BIND is replacing the KSK, and signs with the old one until the DS changes.
        let ksks = [new_zone_key(KSK, 1, Some(15)), new_zone_key(KSK, 2, None)];
        let mut keys = [new_zone_key(ZSK, 1, Some(10)), new_zone_key(ZSK, 9, Some(20))]
            .into_iter()
            .chain(ksks)
            .collect::<Vec<_>>();
        let origin = Name::parse("live.example.com.", None).unwrap();
        let adopt = |keys_to_adopt: &mut [ZoneKey], now| {
            super::adopt_imported_keys(keys_to_adopt, &origin, None, now)
        };
        adopt(&mut keys, 20);
        assert_eq!(keys[1].times.inactive, Some(20), "a key that is already inactive keeps its end time");
        adopt(&mut keys, 12);
        let ends: Vec<_> = keys.iter().map(|entry| (entry.times.inactive, entry.times.delete)).collect();
        assert_eq!(ends, [(Some(10), Some(10)), (None, None), (None, None), (None, None)]);
        // The only KSK stays, although its scheduled end passed before the import.
        let mut late = [new_zone_key(KSK, 1, Some(15))];
        late[0].times = KeyTiming { delete: None, sync_delete: Some(3), ..late[0].times };
        adopt(&mut late, 16);
        assert!(late[0].times.is_active(16) && late[0].times.is_cds_published(16));
        // BIND marked the old key as deleted but still signs with it, since the parent has only its DS
        // record.
        let mut ksk_pair = [new_zone_key(KSK, 1, Some(10)), new_zone_key(KSK, 9, None)];
        let ds = vec![ksk_pair[0].key.public_key().ds_rdata(&origin, DsDigest::Sha256)];
        let parent = ParentDs { on_all_servers: ds.clone(), on_any_server: ds, ttl_secs: 60 };
        super::adopt_imported_keys(&mut ksk_pair, &origin, Some(&parent), 30);
        assert!(ksk_pair[0].times.is_active(30) && ksk_pair[1].times.is_active(30));
        // The only key, created an hour ago.
        let mut new = [new_zone_key(KSK, 1, None)];
        new[0].times.sync_publish = Some(90);
        adopt(&mut new, 16);
        assert!(new[0].times.is_cds_published(16));
    }

    #[test]
    fn next_step_is_the_earliest_future_one() {
        let times =
            KeyTiming { publish: Some(5), activate: Some(20), delete: Some(90), ..KeyTiming::default() };
        assert_eq!(
            [4, 5, 20, 90].map(|now| secs_until_next_step(&times, now)),
            [Some(1), Some(15), Some(70), None]
        );
        assert_eq!(
            secs_until_next_step(&KeyTiming { publish: Some(AWAITING_DS), ..KeyTiming::default() }, 4),
            None
        );
    }
}

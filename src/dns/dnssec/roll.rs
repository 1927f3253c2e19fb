//! Rollovers: a zone changes its key without a moment in which a
//! validator finds no valid path (RFC 6781 §4.1, RFC 7583).
//!
//! ```text
//! the only key (CSK)   double signature   both sign -> the parent changes its DS -> the old one is gone
//! key-signing (KSK)    double DS          the parent has both DS -> the new one signs alone -> the old DS is gone
//!   of another algorithm                  as the only key
//! zone-signing (ZSK)   pre-publication    both are published -> the new one signs -> the old one is gone
//! ```
//!
//! Between two steps, the records of the step before must have left all caches. The keys' [`Times`] hold the whole
//! state of a rollover, so it goes on over restarts, and on every server that has the keys.

use super::key::{DnssecKey, PublicKey};
use super::key_file::Times;
use super::signer::{HeldKey, KEYS_TTL_S};
use crate::dns::wire::name::Name;

/// How much longer than the TTL a step waits: for servers that answer late, and for clocks that differ.
const SAFETY_S: u64 = 3600;
/// Stands for the time of a step that waits for the parent's DS record: 2100-01-01.
const WAITS: u64 = 4_102_444_800;
/// How long the files of a key are kept once it is gone from the zone.
const KEPT_S: u64 = 90 * 86_400;

/// How long an imported zone-signing key stays in the zone when it signs no more, if its files do not say: longer than
/// caches have its signatures.
const LEFT_BEHIND_S: u64 = 2 * 86_400;

const UNDER_WAY: &str = "a rollover is under way: `steerdns key list` shows how far it is";

/// What the parent zone says of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parent {
    /// The RDATA of the DS records that all of its nameservers have.
    pub common: Vec<Box<[u8]>>,
    /// The RDATA of the DS records that any of the parent's nameservers has.
    pub any: Vec<Box<[u8]>>,
    /// How long caches keep the DS records.
    pub ttl_s: u32,
}

impl Parent {
    /// Whether all of its nameservers have a DS record for a key of the zone `origin`.
    pub fn trusts(&self, origin: &Name, key: &PublicKey) -> bool {
        self.common.iter().any(|ds| key.is_meant_by(origin, ds))
    }

    /// Whether any of its nameservers has a DS record for a key of the zone `origin`.
    pub fn has_ds(&self, origin: &Name, key: &PublicKey) -> bool {
        self.any.iter().any(|ds| key.is_meant_by(origin, ds))
    }
}

/// How long a step waits until caches have lost all records, DNSKEY included, of a zone whose greatest TTL is
/// `ttl_secs`.
fn longest(ttl_s: u32) -> u64 {
    u64::from(ttl_s.max(KEYS_TTL_S)) + SAFETY_S
}

fn is_gone(times: &Times, now: u64) -> bool {
    times.delete.is_some_and(|delete| delete <= now)
}

/// Whether a key is on its way into the zone or out of it.
fn moves(times: &Times, now: u64) -> bool {
    let Times { activate, inactive, delete, sync_publish, sync_delete, .. } = *times;
    let comes = [activate, sync_publish].into_iter().flatten().any(|at| at > now);
    !is_gone(times, now) && (comes || [inactive, delete, sync_delete].iter().any(Option::is_some))
}

/// The keys of a role that are not gone.
///
/// # Errors
/// A sentence: one of them is on its way.
fn settled(held: &mut [HeldKey], is_entry: bool, now: u64) -> Result<Vec<&mut HeldKey>, String> {
    let of_role = held.iter_mut().filter(|held| held.key.public().is_entry() == is_entry);
    let settled: Vec<&mut HeldKey> = of_role.filter(|held| !is_gone(&held.times, now)).collect();
    match settled.iter().any(|held| moves(&held.times, now)) {
        true => Err(UNDER_WAY.into()),
        false => Ok(settled),
    }
}

/// The times of a zone-signing key that comes into a signed zone: it signs once all caches have its DNSKEY record.
/// Until then the other keys do.
pub fn after_publication(times: Times, now: u64) -> Times {
    let seen = now + u64::from(KEYS_TTL_S) + SAFETY_S;
    Times { publish: Some(now), activate: times.activate.max(Some(seen)), ..times }
}

/// The times of a key-signing key that comes into a signed zone: the parent is asked for its DS record once all caches
/// have data that it signed, so at once if it has signed elsewhere for that long.
pub fn after_signing(times: Times, ttl_s: u32, now: u64) -> Times {
    let known = times.activate.or(times.publish).or(times.created).unwrap_or_default() + longest(ttl_s);
    if known <= now { times } else { Times { sync_publish: times.sync_publish.max(Some(known)), ..times } }
}

/// Begins a rollover: gives the times of the new key, and changes those of the keys that it replaces. In a
/// zone where one key signs everything, a new zone-signing key takes over the data. `ttl_secs` is the
/// greatest TTL of the zone.
///
/// # Errors
/// A sentence: a rollover is under way, or the zone has no keys.
pub fn begin(held: &mut [HeldKey], new: &DnssecKey, ttl_s: u32, now: u64) -> Result<Times, String> {
    let (is_entry, algorithm) = (new.public().is_entry(), new.public().algorithm);
    let longest = longest(ttl_s);
    // Double DS needs data that zone-signing keys signed. While caches have data of the key-signing key, that one is
    // replaced as if it were the only key.
    let is_split = held.iter().any(|held| {
        let (key, times) = (held.key.public(), &held.times);
        let signs = times.is_active(now) && times.is_active(now.saturating_sub(longest));
        signs && !key.is_entry() && key.algorithm == algorithm
    });
    let fresh = Times { created: Some(now), ..Times::default() };
    let mut olds = settled(held, is_entry, now)?;
    if !is_entry {
        let times = after_publication(fresh, now);
        for HeldKey { times: old, .. } in &mut olds {
            (old.inactive, old.delete) = (times.activate, times.activate.map(|active| active + longest));
        }
        if olds.is_empty() && settled(held, true, now)?.is_empty() {
            return Err("it has no keys".into());
        }
        return Ok(times);
    }
    if olds.is_empty() {
        return Err("it has no key of this role".into());
    }
    // RFC 6781 §4.1.4: a DS record of another algorithm may come only when everything is signed with it, too.
    if is_split && olds.iter().all(|old| old.key.public().algorithm == algorithm) {
        return Ok(Times { sync_publish: Some(now), publish: Some(WAITS), activate: Some(WAITS), ..fresh });
    }
    olds.iter_mut().for_each(|old| old.times.sync_delete = Some(now + longest));
    Ok(Times { publish: Some(now), activate: Some(now), sync_publish: Some(now + longest), ..fresh })
}

/// Lets the key-signing key sign the data too, in place of the zone-signing keys, which leave the zone.
/// `ttl_secs` is the greatest TTL of the zone.
///
/// # Errors
/// A sentence: a rollover is under way, or the zone has no zone-signing key.
pub fn join(held: &mut [HeldKey], ttl_s: u32, now: u64) -> Result<(), String> {
    settled(held, true, now)?;
    // DNSKEY sets in caches may lack the newest key-signing key. Data that it signed now would not validate.
    let leaves =
        |held: &HeldKey| held.key.public().is_entry() && held.times.sync_delete.is_some_and(|end| end > now);
    if held.iter().any(leaves) {
        return Err(UNDER_WAY.into());
    }
    let data = settled(held, false, now)?;
    if data.is_empty() {
        return Err(
            "one key signs everything; write `keys = \"two\"` into its `[dnssec]` for another one".into()
        );
    }
    for HeldKey { times, .. } in data {
        (times.inactive, times.delete) = (Some(now), Some(now + longest(ttl_s)));
    }
    Ok(())
}

/// Fits the times of keys from another signer to rollovers as they are made here, where an operator begins each:
///
/// - Zone-signing keys end only where another one follows. BIND plans the
///   end when it makes a key, and would make the next one in time.
/// - Key-signing keys stay until the parent trusts a newer one. BIND writes the end when a rollover begins, and does
///   not keep to it while the parent has the old DS record alone.
///
/// Keys that are gone already stay so, but for those whose DS records the parent of the zone `origin` has.
pub fn adopt(held: &mut [HeldKey], origin: &Name, parent: Option<&Parent>, now: u64) {
    for HeldKey { key, times } in held.iter_mut() {
        if parent.is_some_and(|parent| parent.has_ds(origin, key.public())) {
            (times.inactive, times.delete) = (None, None);
        }
    }
    let ends = |times: &Times| [times.inactive, times.delete].into_iter().flatten().min();
    let data = held.iter().filter(|held| !held.key.public().is_entry());
    let all: Vec<(Option<u64>, Option<u64>)> =
        data.map(|held| (held.times.activate, ends(&held.times))).collect();
    for HeldKey { key, times } in held.iter_mut().filter(|held| !is_gone(&held.times, now)) {
        if key.public().is_entry() {
            (times.inactive, times.delete) = (None, None);
            times.sync_delete = times.sync_delete.filter(|end| *end <= now);
            times.sync_publish.get_or_insert(times.activate.unwrap_or_default().max(now));
            continue;
        }
        if let Some(end) = ends(times).filter(|end| *end > now) {
            let follows = |(from, to): &(Option<u64>, Option<u64>)| {
                from.is_none_or(|from| from <= end) && to.is_none_or(|to| to > end)
            };
            if !all.iter().any(follows) {
                (times.inactive, times.delete) = (None, None);
            }
        }
        // Without `Delete` it would stay published when it signs no more, and every rollover would wait for it.
        if let Some(inactive) = times.inactive {
            times.delete.get_or_insert(inactive.max(now) + LEFT_BEHIND_S);
        }
    }
    let mut entries = held.iter().filter(|held| held.key.public().is_entry());
    if !entries.any(|held| held.times.sync_delete.is_none())
        && let Some(last) = held.iter_mut().rfind(|held| held.key.public().is_entry())
    {
        last.times.sync_delete = None;
    }
    // BIND has the parent asked for a new key's DS record a day late.
    let is_synced = |held: &HeldKey| held.key.public().is_entry() && held.times.is_synced(now);
    if !held.iter().any(is_synced)
        && let Some(first) =
            held.iter_mut().find(|held| held.key.public().is_entry() && held.times.is_active(now))
    {
        first.times.sync_publish = Some(now);
    }
}

/// Goes on with rollovers that waited for the parent of the zone `origin`. Returns whether any times changed.
pub fn go_on(held: &mut [HeldKey], origin: &Name, parent: &Parent, now: u64) -> bool {
    let Some(new) = held.iter().rposition(|held| {
        let times = &held.times;
        let waits = times.publish == Some(WAITS) || times.sync_publish.is_some_and(|from| from <= now);
        held.key.public().is_entry() && waits && parent.trusts(origin, held.key.public())
    }) else {
        return false;
    };
    let (olds, [new, ..]) = held.split_at_mut(new) else { return false };
    let next = now + u64::from(parent.ttl_s) + SAFETY_S;
    let mut changed = false;
    for HeldKey { key, times } in olds.iter_mut().filter(|old| old.key.public().is_entry()) {
        // Some validators know only one of the algorithms: they need a key as long as there is a DS record of it.
        let is_needed =
            key.public().algorithm != new.key.public().algorithm && parent.has_ds(origin, key.public());
        if is_needed && times.sync_delete.is_none() {
            (times.sync_delete, changed) = (Some(next), true);
        }
        if times.delete.is_none() && !is_needed {
            (times.inactive, times.delete, changed) = (Some(next), Some(next), true);
            // Other servers may learn of the new DS record as much later as the parent's TTL.
            times.sync_delete.get_or_insert(next + u64::from(parent.ttl_s.max(KEYS_TTL_S)) + SAFETY_S);
        }
    }
    if new.times.publish == Some(WAITS) {
        // The parent may have one DS record alone, in place of the old one: then the new key is needed at once.
        let mut entries = olds.iter().map(|old| old.key.public()).filter(|key| key.is_entry());
        let from = if entries.any(|key| parent.has_ds(origin, key)) { next } else { now };
        (new.times.publish, new.times.activate, changed) = (Some(from), Some(from), true);
    }
    changed
}

/// Whether a key's files may go: it has been out of the zone for long.
pub fn is_over(times: &Times, now: u64) -> bool {
    let last = [times.delete, times.sync_delete].into_iter().flatten().max();
    times.delete.is_some() && last.is_some_and(|last| last + KEPT_S <= now)
}

/// In how many seconds a key takes its next step; `None`: none is planned, or it waits for the parent.
pub fn next_s(times: &Times, now: u64) -> Option<u64> {
    let Times { publish, activate, inactive, delete, sync_publish, sync_delete, .. } = *times;
    let steps = [publish, activate, inactive, delete, sync_publish, sync_delete].into_iter().flatten();
    steps.filter(|step| (now + 1..WAITS).contains(step)).min().map(|step| step - now)
}

/// What a key does now, for operators. `withdraws`: the parent is asked to remove its DS records.
pub fn state(
    origin: &Name,
    key: &PublicKey,
    times: &Times,
    parent: Option<&Parent>,
    withdraws: bool,
    now: u64,
) -> &'static str {
    let is_trusted = parent.is_some_and(|parent| parent.trusts(origin, key));
    match (times.is_published(now), times.is_active(now)) {
        _ if times.publish == Some(WAITS) => "waits for the parent's DS",
        _ if is_gone(times, now) => "gone",
        (true, true) if withdraws && is_trusted => "signs, until the parent has removed its DS",
        (true, true) if withdraws && key.is_entry() && parent.is_some() => {
            "signs; the parent has no DS for it any more"
        }
        (true, true) if times.inactive.is_some() => "signs, and will be replaced",
        (true, true) if is_trusted && times.sync_delete.is_some_and(|end| end <= now) => {
            "signs, until the parent has the DS of the new key in its place"
        }
        (true, true) if !key.is_entry() || is_trusted => "signs",
        (true, true) if parent.is_none() => "signs; the parent does not answer",
        (true, true) if !times.is_synced(now) => "signs; give the parent no DS for it yet",
        (true, true) => "signs; the parent has no DS for it",
        (true, false) if times.activate.is_some_and(|activate| now < activate) => "will sign",
        (true, false) => "signed, and will go",
        (false, _) => "will be published",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::dns::dnssec::key::{Algorithm, DsDigest, KSK, ZSK};
    use crate::dns::dnssec::signer::{SigningPolicy, ZoneSigner};
    use crate::dns::zone::record::rtype;

    const DAY: u64 = 86_400;
    const TTL_S: u32 = 7200;

    /// The records of one moment, as a validator may have them in its cache.
    #[derive(Clone)]
    struct Cached {
        ds: Vec<Box<[u8]>>,
        dnskeys: Vec<Box<[u8]>>,
        /// The keys that signed the DNSKEY records, and those that signed data.
        signed: [Vec<Box<[u8]>>; 2],
    }

    fn key(algorithm: Algorithm, flags: u16) -> Arc<DnssecKey> {
        Arc::new(DnssecKey::generate(algorithm, flags, &[]).unwrap())
    }

    /// A parent that takes over CDS records a day late, and a change of each kind, by steps of ten minutes: whatever
    /// mixture of old and new records a cache has, there is a path from a DS record to the data, also for those that
    /// know one algorithm of the DS records alone.
    #[test]
    fn no_mixture_of_cached_records_is_without_a_valid_path() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let (both, p256, ed) = (&[KSK, ZSK][..], Algorithm::EcdsaP256, Algorithm::Ed25519);
        // The keys at first, the new one, and how many are left and gone in the end.
        let changes = [
            (&[KSK][..], Some((KSK, p256)), 1, 1),
            (&[KSK], Some((KSK, ed)), 1, 1),
            (both, Some((KSK, p256)), 2, 1),
            (both, Some((KSK, ed)), 2, 1),
            (both, Some((ZSK, p256)), 2, 1),
            (&[KSK], Some((ZSK, p256)), 2, 1),
            (both, None, 1, 1),
        ];
        // Some registrars' forms have room for one DS record. Double DS needs two.
        let rooms = changes.into_iter().flat_map(|change| [(change, 1), (change, 9)]);
        let needs_two = |flags: &[u16], new| flags.len() == 2 && new == Some((KSK, p256));
        for ((flags, new, left, gone), room) in
            rooms.filter(|((flags, new, ..), room)| *room > 1 || !needs_two(flags, *new))
        {
            let held = |flags: &u16| HeldKey {
                key: key(p256, *flags),
                times: Times { created: Some(1), ..Times::default() },
            };
            let mut held: Vec<HeldKey> = flags.iter().map(held).collect();
            let mut parent = Parent { ttl_s: 3600, ..Parent::default() };
            let (mut wanted, mut history) = (Vec::new(), Vec::<Cached>::new());
            let step = 600;
            for now in (DAY..30 * DAY).step_by(step as usize) {
                if now == 3 * DAY {
                    match new {
                        Some((role, algorithm)) => {
                            let new = key(algorithm, role);
                            let times = begin(&mut held, &new, TTL_S, now).unwrap();
                            held.push(HeldKey { key: new, times });
                            assert!(begin(&mut held, &key(p256, role), TTL_S, now).is_err());
                        }
                        None => join(&mut held, TTL_S, now).unwrap(),
                    }
                    assert!(join(&mut held, TTL_S, now).is_err());
                }
                // The key-signing key is replaced next, while caches still have data that it signed.
                if new.is_some_and(|(role, _)| role == ZSK) && flags.len() == 1 && now == 3 * DAY + 7800 {
                    let new = key(p256, KSK);
                    let times = begin(&mut held, &new, TTL_S, now).unwrap();
                    held.push(HeldKey { key: new, times });
                }
                go_on(&mut held, &origin, &parent, now);
                let signer = ZoneSigner::new(&origin, &held, &SigningPolicy::default(), now).unwrap();
                wanted.push((now, signer.records(rtype::CDS)));
                if let Some((_, cds)) = wanted.iter().rev().find(|(at, _)| at + DAY <= now || *at == DAY) {
                    let cds = cds[cds.len().saturating_sub(room)..].to_vec();
                    (parent.common, parent.any) = (cds.clone(), cds);
                }
                let by = |rtype| signer.of_type(rtype).iter().map(|signs| signs.public().rdata()).collect();
                let signed = [by(rtype::DNSKEY), by(rtype::A)];
                history.push(Cached {
                    ds: parent.common.clone(),
                    dnskeys: signer.records(rtype::DNSKEY),
                    signed,
                });
                let back = |ttl_s: u32| {
                    let kept = history.len().saturating_sub(1 + ttl_s as usize / step as usize);
                    [history[kept].clone(), history[history.len() - 1].clone()]
                };
                for ds in back(3600) {
                    for keys in back(KEYS_TTL_S) {
                        for data in back(TTL_S) {
                            let is_entry = |key: &[u8]| {
                                let public = PublicKey::of_rdata(key).unwrap();
                                ds.ds.contains(&public.ds(&origin, DsDigest::Sha256))
                            };
                            for known in ds.ds.iter().map(|ds| ds[2]) {
                                let counts = |key: &[u8]| {
                                    key[3] == known && keys.dnskeys.iter().any(|own| **own == *key)
                                };
                                let is_valid = keys.signed[0].iter().any(|key| is_entry(key) && counts(key));
                                let when = format!("{flags:?} {new:?} {room} {known} on day {}", now / DAY);
                                assert!(is_valid, "{when}: no key is trusted");
                                assert!(
                                    data.signed[1].iter().any(|key| counts(key)),
                                    "{when}: no signature is valid"
                                );
                            }
                        }
                    }
                }
            }
            let now = 30 * DAY;
            let stay: Vec<_> = held.iter().filter(|held| !is_gone(&held.times, now)).collect();
            assert_eq!(stay.len(), left, "{flags:?} {new:?}");
            assert!(stay.iter().all(|held| held.times.is_active(now)));
            assert!(!held.iter().any(|held| is_over(&held.times, now)));
            assert_eq!(held.iter().filter(|held| is_over(&held.times, 150 * DAY)).count(), gone);
        }
    }

    #[test]
    fn an_old_key_stays_until_the_parent_has_the_digest_of_the_new_one_and_no_ds_of_its_algorithm() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let held = |algorithm| HeldKey { key: key(algorithm, KSK), times: Times::default() };
        let mut keys = vec![held(Algorithm::EcdsaP256)];
        let new = key(Algorithm::Ed25519, KSK);
        let times = begin(&mut keys, &new, TTL_S, DAY).unwrap();
        keys.push(HeldKey { key: new, times });
        let [old, new] = [0, 1].map(|at: usize| keys[at].key.public().ds(&origin, DsDigest::Sha256));
        let mut mistyped = new.clone();
        mistyped[7] ^= 1;
        let mut with = |ds: &[&[u8]]| {
            let ds: Vec<Box<[u8]>> = ds.iter().map(|ds| (*ds).into()).collect();
            go_on(&mut keys, &origin, &Parent { common: ds.clone(), any: ds, ttl_s: 60 }, 5 * DAY)
        };
        assert_eq!([with(&[&mistyped]), with(&[&old, &new]), with(&[&new])], [false, false, true]);
    }

    /// Validators have no use for the old key once the parent has replaced its DS record.
    #[test]
    fn a_new_key_signs_at_once_if_the_parent_has_its_ds_record_alone() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        for (room, signs) in [(1, true), (2, false)] {
            let held = |flags| HeldKey { key: key(Algorithm::EcdsaP256, flags), times: Times::default() };
            let mut keys = vec![held(KSK), held(ZSK)];
            let new = key(Algorithm::EcdsaP256, KSK);
            let times = begin(&mut keys, &new, TTL_S, DAY).unwrap();
            keys.push(HeldKey { key: new, times });
            let ds =
                [2, 0].map(|at: usize| keys[at].key.public().ds(&origin, DsDigest::Sha256))[..room].to_vec();
            assert!(go_on(&mut keys, &origin, &Parent { common: ds.clone(), any: ds, ttl_s: 60 }, 5 * DAY));
            assert_eq!(keys[2].times.is_active(5 * DAY), signs);
            assert!(keys[0].times.is_active(5 * DAY));
        }
    }

    #[test]
    fn a_key_from_elsewhere_ends_only_where_another_one_follows() {
        let held = |flags, activate, end: Option<u64>| {
            let times = Times { activate: Some(activate), inactive: end, delete: end, ..Times::default() };
            HeldKey { key: key(Algorithm::EcdsaP256, flags), times }
        };
        // Two zone-signing keys that follow each other. BIND replaces the key-signing key, and signs with the old one
        // until the DS has changed.
        let entries = [held(KSK, 1, Some(15)), held(KSK, 2, None)];
        let mut keys =
            [held(ZSK, 1, Some(10)), held(ZSK, 9, Some(20))].into_iter().chain(entries).collect::<Vec<_>>();
        let origin = Name::parse("live.example.com.", None).unwrap();
        let adopt = |held: &mut [HeldKey], now| super::adopt(held, &origin, None, now);
        adopt(&mut keys, 20);
        assert_eq!(keys[1].times.inactive, Some(20), "it has ended already");
        adopt(&mut keys, 12);
        let ends: Vec<_> = keys.iter().map(|held| (held.times.inactive, held.times.delete)).collect();
        assert_eq!(ends, [(Some(10), Some(10)), (None, None), (None, None), (None, None)]);
        // The only key-signing key stays, though its planned end came before it was imported.
        let mut late = [held(KSK, 1, Some(15))];
        late[0].times = Times { delete: None, sync_delete: Some(3), ..late[0].times };
        adopt(&mut late, 16);
        assert!(late[0].times.is_active(16) && late[0].times.is_synced(16));
        // BIND has written that the old one is gone, and signs with it, since the parent still has its DS record alone.
        let mut kept = [held(KSK, 1, Some(10)), held(KSK, 9, None)];
        let ds = vec![kept[0].key.public().ds(&origin, DsDigest::Sha256)];
        let parent = Parent { common: ds.clone(), any: ds, ttl_s: 60 };
        super::adopt(&mut kept, &origin, Some(&parent), 30);
        assert!(kept[0].times.is_active(30) && kept[1].times.is_active(30));
        // The only key, made an hour ago.
        let mut new = [held(KSK, 1, None)];
        new[0].times.sync_publish = Some(90);
        adopt(&mut new, 16);
        assert!(new[0].times.is_synced(16));
    }

    #[test]
    fn the_next_step_is_the_first_one_to_come() {
        let times = Times { publish: Some(5), activate: Some(20), delete: Some(90), ..Times::default() };
        assert_eq!([4, 5, 20, 90].map(|now| next_s(&times, now)), [Some(1), Some(15), Some(70), None]);
        assert_eq!(next_s(&Times { publish: Some(WAITS), ..Times::default() }, 4), None);
    }
}

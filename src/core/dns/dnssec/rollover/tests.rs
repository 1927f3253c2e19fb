use std::sync::Arc;

use super::*;
use crate::dns::dnssec::key::{DnssecAlgorithm, DsDigest, KSK, ZSK, is_ds_of_key};
use crate::dns::dnssec::signer::{SigningPolicy, ZoneSigner};
use crate::dns::zone::record::rtype;

const DAY: u64 = 86_400;
const TTL_SECS: u32 = 7200;
const STEP_SECS: usize = 600;
const LAST_DAY: u64 = 9;
const LONG_DS_TTL_SECS: u32 = 6 * 3600;

/// The records at one point in time, as a validator may have cached them.
#[derive(PartialEq)]
struct CachedRecords {
    ds: Vec<Box<[u8]>>,
    ds_ttl_secs: u32,
    dnskeys: Vec<Box<[u8]>>,
    /// The keys that signed the DNSKEY RRset, and the keys that signed the data.
    signers: [Vec<Box<[u8]>>; 2],
}

fn generate_key(algorithm: DnssecAlgorithm, flags: u16) -> Arc<DnssecKey> {
    Arc::new(DnssecKey::generate(algorithm, flags, &[]).unwrap())
}

fn origin() -> Name {
    Name::parse("live.example.com.", None).unwrap()
}

fn first_keys(flags: &[u16]) -> Vec<ZoneKey> {
    let times = KeyTiming { created: Some(1), ..KeyTiming::default() };
    flags
        .iter()
        .map(|flags| ZoneKey { key: generate_key(DnssecAlgorithm::EcdsaP256, *flags), times })
        .collect()
}

fn roll(keys: &mut Vec<ZoneKey>, algorithm: DnssecAlgorithm, flags: u16, now: u64) -> Result<(), String> {
    let key = generate_key(algorithm, flags);
    let times = start_rollover(keys, &key, TTL_SECS, now)?;
    keys.push(ZoneKey { key, times });
    Ok(())
}

fn parent_with(ds: &[Box<[u8]>]) -> ParentDs {
    ParentDs { on_all_servers: ds.to_vec(), on_any_server: ds.to_vec(), ttl_secs: 3600 }
}

fn ds_of(entry: &ZoneKey) -> Box<[u8]> {
    entry.key.public_key().ds_rdata(&origin(), DsDigest::Sha256)
}

/// What disturbs a rollover that starts on day 3, and whose CDS records the parent follows a day late.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disturbance {
    None,
    /// The registrar accepts only one DS record.
    SingleDs,
    /// The operator changes nothing until day 6.
    LateOperator,
    /// The parent has the old DS records again for this range of seconds after its first change.
    Reverted(u64, u64),
    /// On day 6, the keys have the times of day 3 again, as on a member that returns and reaches no peer.
    OlderKeyFiles,
    /// The parent goes back for two days. During the second, the keys have the times from just before that.
    OlderKeyFilesWhileReverted,
    /// The first DS RRset has the first TTL, and all later ones have the second.
    TtlChanged(u32, u32),
    /// The TTL is long, except for this many seconds after each change.
    ShortTtlAfterChanges(u64),
    /// The TTL is long until an hour before the parent's first possible change.
    TtlLoweredBeforehand,
}

/// Runs a rollover in ten-minute steps, and returns the final keys. `new` is `None` to retire the ZSK.
fn simulate_rollover(
    flags: &[u16],
    new: Option<(u16, DnssecAlgorithm)>,
    disturbance: Disturbance,
) -> Vec<ZoneKey> {
    let origin = origin();
    let mut keys = first_keys(flags);
    let first_ds = vec![ds_of(&keys[0])];
    let mut first_change = None;
    let mut last_change = 0;
    let mut cached = None;
    let mut backup = Vec::new();
    let mut cds_history = Vec::<Vec<Box<[u8]>>>::new();
    let mut history = Vec::<CachedRecords>::new();

    for now in (2 * DAY..LAST_DAY * DAY).step_by(STEP_SECS) {
        if now == 3 * DAY {
            match new {
                Some((role, algorithm)) => {
                    roll(&mut keys, algorithm, role, now).unwrap();
                    assert!(roll(&mut keys, DnssecAlgorithm::EcdsaP256, role, now).is_err());
                }
                None => retire_zsks(&mut keys, TTL_SECS, now).unwrap(),
            }
            assert!(retire_zsks(&mut keys, TTL_SECS, now).is_err());
        }
        // Roll the KSK next, while caches still hold data that it signed.
        if new.is_some_and(|(role, _)| role == ZSK) && flags.len() == 1 && now == 3 * DAY + 7800 {
            roll(&mut keys, DnssecAlgorithm::EcdsaP256, KSK, now).unwrap();
        }

        let cds = cds_history.iter().nth_back(DAY as usize / STEP_SECS).unwrap_or(&first_ds);
        if *cds != first_ds {
            first_change.get_or_insert(now);
        }
        let since_change = first_change.map_or(0, |time| now - time);
        let mut parent = parent_with(match disturbance {
            Disturbance::SingleDs => &cds[cds.len() - 1..],
            Disturbance::LateOperator if now < 6 * DAY => &first_ds,
            Disturbance::Reverted(from, to) if (from..to).contains(&since_change) => &first_ds,
            Disturbance::OlderKeyFilesWhileReverted if (600..2 * DAY).contains(&since_change) => &first_ds,
            _ => cds,
        });

        if history.last().is_some_and(|last| last.ds != parent.on_all_servers) {
            last_change = now;
        }
        parent.ttl_secs = match disturbance {
            Disturbance::TtlChanged(before, _) if first_change.is_none() => before,
            Disturbance::TtlChanged(_, after) => after,
            Disturbance::ShortTtlAfterChanges(secs) if now < last_change + secs => 300,
            Disturbance::TtlLoweredBeforehand if now >= 4 * DAY - 3600 => 300,
            Disturbance::ShortTtlAfterChanges(_) | Disturbance::TtlLoweredBeforehand => LONG_DS_TTL_SECS,
            _ => parent.ttl_secs,
        };

        match disturbance {
            Disturbance::OlderKeyFiles if now < 4 * DAY => backup.clone_from(&keys),
            Disturbance::OlderKeyFiles if now == 6 * DAY => keys.clone_from(&backup),
            Disturbance::OlderKeyFilesWhileReverted if since_change == 600 => backup.clone_from(&keys),
            Disturbance::OlderKeyFilesWhileReverted if since_change == DAY => keys.clone_from(&backup),
            _ => {}
        }
        advance_rollovers(&mut keys, &origin, &parent, &mut cached, now);

        let signer = ZoneSigner::new(&origin, &keys, &SigningPolicy::default(), now).unwrap();
        cds_history.push(signer.apex_rdatas(rtype::CDS));
        history.push(CachedRecords {
            ds: parent.on_all_servers,
            ds_ttl_secs: parent.ttl_secs,
            dnskeys: signer.apex_rdatas(rtype::DNSKEY),
            signers: [rtype::DNSKEY, rtype::A].map(|rtype| {
                signer.keys_for_type(rtype).iter().map(|key| key.public_key().to_rdata()).collect()
            }),
        });
        assert_every_mix_validates(
            &history,
            &format!("{flags:?} {new:?} {disturbance:?} in hour {}", now / 3600),
        );
    }
    keys
}

/// Returns the distinct states that a cache may hold, given the TTL of each.
fn cached_states(history: &[CachedRecords], ttl_secs: fn(&CachedRecords) -> u32) -> Vec<&CachedRecords> {
    let recent = history.iter().rev().zip((0..=LONG_DS_TTL_SECS).step_by(STEP_SECS));
    let unexpired = recent.filter(|(state, age_secs)| *age_secs <= ttl_secs(state));
    let mut states: Vec<_> = unexpired.map(|(state, _)| state).collect();
    states.dedup();
    states
}

/// There must be a chain of trust from a DS record to the data, even for validators that support only one of the DS
/// algorithms.
fn assert_every_mix_validates(history: &[CachedRecords], context: &str) {
    for parent in cached_states(history, |state| state.ds_ttl_secs) {
        for apex in cached_states(history, |_| DNSKEY_TTL_SECS) {
            for algorithm in parent.ds.iter().map(|ds| ds[2]) {
                let usable: Vec<_> = apex.dnskeys.iter().filter(|key| key[3] == algorithm).collect();
                let mut signers = apex.signers[0].iter().filter(|key| usable.contains(key));
                let is_trusted =
                    signers.any(|key| parent.ds.iter().any(|ds| is_ds_of_key(&origin(), ds, key)));
                assert!(is_trusted, "{context}: no key is trusted");

                for data in cached_states(history, |_| TTL_SECS) {
                    assert!(
                        data.signers[1].iter().any(|key| usable.contains(&key)),
                        "{context}: no signature is valid"
                    );
                }
            }
        }
    }
}

#[test]
fn every_mix_of_cached_records_validates_during_rollover() {
    let split = &[KSK, ZSK][..];
    let p256 = DnssecAlgorithm::EcdsaP256;
    let ed = DnssecAlgorithm::Ed25519;
    // The initial keys, the new key, and how many keys remain at the end.
    for (flags, new, remaining) in [
        (&[KSK][..], Some((KSK, p256)), 1),
        (&[KSK], Some((KSK, ed)), 1),
        (split, Some((KSK, p256)), 2),
        (split, Some((KSK, ed)), 2),
        (split, Some((ZSK, p256)), 2),
        (&[KSK], Some((ZSK, p256)), 2),
        (split, None, 1),
    ] {
        for disturbance in [
            Disturbance::None,
            Disturbance::SingleDs,
            Disturbance::LateOperator,
            Disturbance::Reverted(600, 1800),
            Disturbance::Reverted(600, 6000),
            Disturbance::Reverted(6600, 2 * DAY),
            Disturbance::OlderKeyFiles,
            Disturbance::OlderKeyFilesWhileReverted,
            Disturbance::TtlChanged(LONG_DS_TTL_SECS, 300),
            Disturbance::TtlChanged(300, LONG_DS_TTL_SECS),
            Disturbance::ShortTtlAfterChanges(1800),
            Disturbance::TtlLoweredBeforehand,
        ] {
            let keys = simulate_rollover(flags, new, disturbance);
            let now = LAST_DAY * DAY;
            let live_keys: Vec<_> = keys.iter().filter(|entry| !is_deleted(&entry.times, now)).collect();
            assert_eq!(live_keys.len(), remaining, "{flags:?} {new:?} {disturbance:?}");
            assert!(live_keys.iter().all(|entry| entry.times.is_active(now)));
            assert!(!keys.iter().any(|entry| is_purgeable(&entry.times, now)));
            assert_eq!(keys.iter().filter(|entry| is_purgeable(&entry.times, 150 * DAY)).count(), 1);
        }
    }
}

#[test]
fn old_key_stays_until_parent_has_new_ds_and_none_for_old_algorithm() {
    let origin = Name::parse("live.example.com.", None).unwrap();
    let new_zone_key = |algorithm| ZoneKey { key: generate_key(algorithm, KSK), times: KeyTiming::default() };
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
            &mut None,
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
        let keys = [ZoneKey { key: Arc::clone(&key), times: KeyTiming::default() }];
        describe_key_state(&origin, &keys, 0, Some(&parent), true, DAY)
    };
    let ds = key.public_key().ds_rdata(&origin, DsDigest::Sha256);
    assert_eq!(state(vec![ds[..].into()]), "active until the parent removes the DS record");
    assert_eq!(state(Vec::new()), "active; DS record removed from the parent");
}

#[test]
fn new_ksk_signs_at_once_and_the_rollover_takes_five_hours() {
    let mut keys = first_keys(&[KSK, ZSK]);
    roll(&mut keys, DnssecAlgorithm::EcdsaP256, KSK, DAY).unwrap();
    assert!(keys[2].times.is_active(DAY));

    let ds = [ds_of(&keys[0]), ds_of(&keys[2])];
    let states = [0, 2]
        .map(|index| describe_key_state(&origin(), &keys, index, Some(&parent_with(&ds[..1])), false, DAY));
    assert!(states[0].contains("does not trust the new key") && states[1].contains("waiting"), "{states:?}");

    // The parent keeps both DS records.
    let mut cached = None;
    advance_rollovers(&mut keys, &origin(), &parent_with(&ds[..1]), &mut cached, DAY);
    for hour in 1..=5 {
        advance_rollovers(&mut keys, &origin(), &parent_with(&ds), &mut cached, DAY + hour * 3600);
    }
    let end = DAY + 5 * 3600;
    assert!(!keys[0].times.is_published(end) && !keys[0].times.is_cds_published(end));
    roll(&mut keys, DnssecAlgorithm::EcdsaP256, KSK, end).unwrap();
}

#[test]
fn old_key_waits_for_the_old_ttl_or_for_a_day_if_that_is_unknown() {
    // The old TTL if it was seen, the delay that a peer has already scheduled, and the expected delay.
    for (old_ttl_secs, scheduled_secs, expected_secs) in [
        (Some(300), None, 3900),
        (Some(7200), None, 10_800),
        (Some(7200), Some(3900), 10_800),
        (Some(7200), Some(10_740), 10_740),
        (None, None, DAY + 3600),
        (None, Some(3900), DAY + 3600),
    ] {
        let mut keys = first_keys(&[KSK, ZSK]);
        roll(&mut keys, DnssecAlgorithm::EcdsaP256, KSK, DAY).unwrap();
        let mut cached = None;
        if let Some(ttl_secs) = old_ttl_secs {
            let parent = ParentDs { ttl_secs, ..parent_with(&[ds_of(&keys[0])]) };
            advance_rollovers(&mut keys, &origin(), &parent, &mut cached, DAY);
        }
        keys[0].times.delete = scheduled_secs.map(|secs| 2 * DAY + secs);

        // The TTLs of the new records postpone nothing.
        for (minute, ttl_secs) in [(0, 300), (1, 86_400), (2, 300)] {
            let parent = ParentDs { ttl_secs, ..parent_with(&[ds_of(&keys[2])]) };
            advance_rollovers(&mut keys, &origin(), &parent, &mut cached, 2 * DAY + 60 * minute);
        }
        assert_eq!(
            keys[0].times.delete,
            Some(2 * DAY + expected_secs),
            "{old_ttl_secs:?} {scheduled_secs:?}"
        );
    }
}

#[test]
fn old_algorithm_signs_for_a_day_if_the_first_response_has_both_ds_records() {
    for (has_seen_old_rrset, expected_secs) in [(false, DAY + 3600), (true, 7200 + 3900)] {
        let mut keys = first_keys(&[KSK]);
        roll(&mut keys, DnssecAlgorithm::Ed25519, KSK, DAY).unwrap();
        let ds = [ds_of(&keys[0]), ds_of(&keys[1])];

        let mut cached = None;
        let responses = [(&ds[..1], 0), (&ds[..], 0), (&ds[1..], 7200)];
        for (ds, secs) in responses.into_iter().skip(usize::from(!has_seen_old_rrset)) {
            let parent = ParentDs { ttl_secs: 300, ..parent_with(ds) };
            advance_rollovers(&mut keys, &origin(), &parent, &mut cached, 9 * DAY + secs);
        }
        assert_eq!(keys[0].times.delete, Some(9 * DAY + expected_secs), "{has_seen_old_rrset}");
    }
}

#[test]
fn first_cds_record_waits_for_unsigned_records_unless_the_parent_has_a_ds_record() {
    for (has_ds, now, expected) in [(false, 7200, false), (false, 11_000, true), (true, 2, true)] {
        let mut keys = first_keys(&[KSK]);
        let parent = parent_with(&[ds_of(&keys[0])][..usize::from(has_ds)]);
        delay_first_cds(&mut keys, Some(&parent), TTL_SECS);
        assert_eq!(keys[0].times.is_cds_published(now), expected, "{has_ds} {now}");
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
    let adopt =
        |keys_to_adopt: &mut [ZoneKey], now| super::adopt_imported_keys(keys_to_adopt, &origin, None, now);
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
    let times = KeyTiming { publish: Some(5), activate: Some(20), delete: Some(90), ..KeyTiming::default() };
    assert_eq!(
        [4, 5, 20, 90].map(|now| secs_until_next_step(&times, now)),
        [Some(1), Some(15), Some(70), None]
    );
    assert_eq!(
        secs_until_next_step(&KeyTiming { publish: Some(AWAITING_DS), ..KeyTiming::default() }, 4),
        None
    );
}

#[test]
fn parent_that_goes_back_after_the_removal_is_watched_and_reported() {
    let mut keys = first_keys(&[KSK, ZSK]);
    roll(&mut keys, DnssecAlgorithm::EcdsaP256, KSK, DAY).unwrap();
    let ds = [ds_of(&keys[0]), ds_of(&keys[2])];
    advance_rollovers(&mut keys, &origin(), &parent_with(&ds), &mut Some(CachedDs::default()), DAY);

    let is_watched = [1, 2, 4].map(|day| {
        ZoneSigner::new(&origin(), &keys, &SigningPolicy::default(), day * DAY).unwrap().has_recent_rollover
    });
    assert_eq!(is_watched, [true, true, false]);

    let states = [&ds[..1], &ds[..]]
        .map(|ds| describe_key_state(&origin(), &keys, 0, Some(&parent_with(ds)), false, 2 * DAY));
    assert!(states[0].starts_with("removed, but") && states[1] == "removed", "{states:?}");
}

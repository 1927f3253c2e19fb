//! The keys of signed zones: read from the state directory, made where a zone has none, and looked at again, since
//! commands change them, time does, and rollovers wait for the parent zone.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::alerting::unix_now;
use super::fleet::Joined;
use super::parents::Parents;
use super::requests::Request;
use super::shared::Shared;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dnssec::key::{DnssecKey, DsDigest, KSK, ZSK};
use crate::dns::dnssec::key_file::{KeyTiming, format_ds_record};
use crate::dns::dnssec::rollover::{self, ParentDs};
use crate::dns::dnssec::signature_cache::SignatureCache;
use crate::dns::dnssec::signer::{SigningPolicy, SigningState, ZoneKey, ZoneSigner};
use crate::dns::wire::name::Name;
use crate::files::server::ServerConfig;
use crate::insight::alert::condition::AlertKind;
use crate::insight::alert::signing::SigningFault;
use crate::io::state::{
    KEYS_DIR, PrivateKeyFile, list_key_files, read_listed_zone_keys, remove_key, write_key,
};
use crate::server::stats::Stats;
use crate::serving::plan::Plan;
use crate::serving::plan::zones::ServedZone;
use crate::serving::snapshot::Snapshot;

/// How often the state directory is checked for changed keys, and rollovers go on.
const AGAIN: Duration = Duration::from_secs(1);
/// How long a key's time must be over, by the monotonic clock, before its files are removed.
const SPENT: Duration = Duration::from_secs(86_400);

/// Knows where the keys are, keeps the signatures over reloads, and what the parents last said.
#[derive(Clone, Debug)]
pub(super) struct KeyHolder {
    state: PathBuf,
    signatures: Arc<SignatureCache>,
    parents: Arc<Parents>,
    /// Whether other servers may have the keys, so that none is made before they were heard.
    is_in_fleet: bool,
    known: Arc<Mutex<Known>>,
    /// When the time of a key was first found to be over, by zone and key tag.
    over: Arc<Mutex<HashMap<(Name, u16), Instant>>>,
}

/// The keys as they were last read.
#[derive(Debug, Default)]
struct Known {
    listed: Vec<PrivateKeyFile>,
    /// The keys that were read from these files so far, by zone.
    held: HashMap<Name, Vec<ZoneKey>>,
}

impl KeyHolder {
    pub(super) fn new(server: &ServerConfig) -> KeyHolder {
        let (state, is_in_fleet) = (server.state.clone(), server.fleet.is_some());
        KeyHolder {
            parents: Arc::new(Parents::new(state.clone())),
            state,
            signatures: Arc::default(),
            is_in_fleet,
            known: Arc::default(),
            over: Arc::default(),
        }
    }

    /// Adds to a Plan what signs its zones. Makes keys for each newly
    /// signed zone that has none; in a fleet, `run` does that later.
    ///
    /// # Errors
    /// A sentence for each zone that is new or was unsigned, and whose keys cannot be used, and for each that must not
    /// go unsigned yet. The others are signed.
    pub(super) fn add_to(&self, plan: &mut Plan, last: Option<&Snapshot>) -> Result<(), Vec<String>> {
        let (signing, wrong) = self.signing(plan, !self.is_in_fleet, last);
        plan.signing = signing.into();
        // Keys that cannot be used any more are no reason to refuse other changes. The alert `KeysUnusable` stands.
        let is_old = |zone: &Name| {
            last.is_some_and(|last| {
                let number = last.plan.apexes.get(zone);
                let had_keys = |number: &u32| last.plan.served_zones[*number as usize].dnssec.is_some();
                *zone == Name::root() || number.is_some_and(had_keys)
            })
        };
        let words = |(zone, what): (Name, String)| format!("{zone} cannot be signed: {what}");
        let (old, wrong): (Vec<_>, Vec<_>) = wrong.into_iter().partition(|(zone, _)| is_old(zone));
        old.into_iter().map(words).for_each(|what| tracing::error!("{what}"));
        let mut wrong: Vec<String> = wrong.into_iter().map(words).collect();
        wrong.extend(last.into_iter().flat_map(|last| self.parents.must_stay_signed(plan, last)));
        let in_force = last.filter(|_| !wrong.is_empty()).map_or(&*plan, |last| &last.plan);
        self.parents.settle(in_force);
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }

    /// Forgets the keys that were read if any file has changed since.
    fn look(&self) -> Result<(), String> {
        let (listed, mut known) = (list_key_files(&self.state)?, lock_ignore_poison(&self.known));
        if known.listed != listed {
            *known = Known { listed, held: HashMap::new() };
        }
        Ok(())
    }

    /// The keys of a zone.
    fn keys(&self, origin: &Name) -> Result<Vec<ZoneKey>, String> {
        let mut known = lock_ignore_poison(&self.known);
        if let Some(held) = known.held.get(origin) {
            return Ok(held.clone());
        }
        // Errors are not kept: their cause may go without a change of the `.private` files, which alone are listed.
        let held = read_listed_zone_keys(&self.state, origin, &known.listed)?;
        known.held.insert(origin.clone(), held.clone());
        Ok(held)
    }

    /// What signs the zones of a Plan, and what is wrong with their keys. A zone that is signed in `last` gets no new
    /// keys, which would break the chain of trust: while its own cannot be used, it stays signed as it is.
    fn signing(
        &self,
        plan: &Plan,
        may_make: bool,
        last: Option<&Snapshot>,
    ) -> (SigningState, Vec<(Name, String)>) {
        let mut wrong = Vec::new();
        if let Err(what) = self.look() {
            wrong.push((Name::root(), what));
        }
        let known = |zone: &ServedZone| last?.signing.signer(*last?.plan.apexes.get(&zone.origin)?);
        if may_make {
            let signed = plan.served_zones.iter().filter(|zone| zone.dnssec.is_some());
            let lacks_keys = |origin| self.keys(origin).is_ok_and(|held| held.is_empty());
            // The parent may have a DS record for a key that was lost, or is elsewhere.
            let new = signed.filter(|zone| {
                known(zone).is_none() && self.parents.are_unknown(&zone.origin) && lacks_keys(&zone.origin)
            });
            self.parents.ask_at_once(&new.collect::<Vec<_>>(), &plan.settings.resolvers);
        }
        let zones = plan.served_zones.iter().map(|zone| {
            let known = known(zone);
            let what = match self.signer(&zone.origin, zone.dnssec.as_ref()?, may_make && known.is_none()) {
                Ok(None) if known.is_some() => {
                    format!("its keys are gone from `{}`", self.state.join(KEYS_DIR).display())
                }
                Ok(signer) => return signer.map(Arc::new),
                Err(what) => what,
            };
            wrong.push((zone.origin.clone(), what));
            known.cloned()
        });
        let mut zones: Vec<_> = zones.collect();
        if plan.served_zones.iter().all(|zone| zone.dnssec.is_none()) {
            zones.clear();
        }
        (SigningState { zones, cache: Arc::clone(&self.signatures) }, wrong)
    }

    fn signer(
        &self,
        origin: &Name,
        policy: &SigningPolicy,
        may_make: bool,
    ) -> Result<Option<ZoneSigner>, String> {
        let now = unix_now().as_secs();
        let mut held = self.keys(origin)?;
        if held.is_empty() && may_make && self.parents.have_ds(origin) {
            return Err(format!(
                "it has no keys in `{}`, and its parent has a DS record for another one: import that key, copy it from another server, or restore it; \
                 if it is lost for good, run `steerdns key generate` and replace the DS record",
                self.state.join(KEYS_DIR).display()
            ));
        }
        if held.is_empty() && may_make {
            held = make_keys(&self.state, origin, policy, now)?;
            lock_ignore_poison(&self.known).held.insert(origin.clone(), held.clone());
            let entry = held.iter().find(|held| held.key.public_key().is_ksk());
            if let Some(ds) =
                entry.map(|held| format_ds_record(origin, held.key.public_key(), DsDigest::Sha256))
            {
                tracing::info!(zone = %origin, "{origin} has a new key; validators trust it once its parent zone has this record: {ds}");
            }
        }
        if held.is_empty() {
            return Ok(None);
        }
        let behind_s = self.signatures.clock_lag_secs();
        if behind_s > 0 {
            held.iter_mut().for_each(|held| held.times = held.times.with_early_start(now + behind_s));
        }
        ZoneSigner::new(origin, &held, policy, now)
            .map(Some)
            .ok_or_else(|| "none of its keys is active now".into())
    }

    /// Notes by how much this machine's clock may be behind: new signatures hold for so much longer.
    pub(super) fn look_at_clock(&self, stats: &Stats) {
        self.signatures.set_clock_lag(stats.clocks().lag_behind_files(Instant::now(), unix_now()));
    }

    /// A sentence if a key of the zone was made over a day from now by this machine's clock, which must be behind then:
    /// validators may find new signatures expired. `None` if these already hold for so much longer.
    fn is_behind(&self, origin: &Name, stats: &Stats) -> Option<String> {
        let (now, held) = (unix_now().as_secs(), self.keys(origin).ok()?);
        let made = held.iter().filter_map(|held| held.times.created).max()?;
        let may_be =
            || stats.clocks().is_plausible_time(Duration::from_secs(made), Instant::now(), unix_now());
        (made > now + self.signatures.clock_lag_secs() + 86_400 && may_be()).then(|| {
            let days = (made - now) / 86_400;
            format!("one was made {days} days from now, by this machine's clock: set it, or validators refuse all signatures")
        })
    }

    /// Whether a key may be removed: its time has been over for a day, and the parent says that it has no DS record for
    /// it. A clock that is months ahead for a moment must not cost a key.
    fn is_spent(&self, origin: &Name, key: &DnssecKey, is_over: bool) -> bool {
        let mut over = lock_ignore_poison(&self.over);
        if !is_over {
            if !over.is_empty() {
                over.remove(&(origin.clone(), key.key_tag()));
            }
            return false;
        }
        let lacks_ds = |parent: Arc<ParentDs>| !parent.has_ds_on_any_server(origin, key.public_key());
        let since = *over.entry((origin.clone(), key.key_tag())).or_insert_with(Instant::now);
        // Only key-signing keys have DS records.
        since.elapsed() >= SPENT
            && (!key.public_key().is_ksk() || self.parents.of(origin).is_some_and(lacks_ds))
    }

    /// Goes on with the rollovers of a zone.
    fn roll(&self, origin: &Name) -> Result<(), String> {
        let (now, mut held) = (unix_now().as_secs(), self.keys(origin)?);
        let before: Vec<KeyTiming> = held.iter().map(|held| held.times).collect();
        if let Some(parent) = self.parents.of(origin) {
            rollover::advance_rollovers(&mut held, origin, &parent, now);
        }
        for (ZoneKey { key, times }, before) in held.iter().zip(before) {
            let done = match self.is_spent(origin, key, rollover::is_purgeable(times, now)) {
                true => remove_key(&self.state, origin, key.public_key()),
                false if *times == before => continue,
                false => {
                    tracing::info!(zone = %origin, key = key.key_tag(), "the rollover of {origin} goes on with key {}", key.key_tag());
                    write_key(&self.state, origin, key, times)
                }
            };
            done.map_err(|error| format!("its key {} cannot be kept: {error}", key.key_tag()))?;
        }
        Ok(())
    }
}

/// Makes the first keys of a zone.
///
/// # Errors
/// Why they cannot be made or kept.
pub fn make_keys(
    state: &std::path::Path,
    origin: &Name,
    policy: &SigningPolicy,
    now: u64,
) -> Result<Vec<ZoneKey>, String> {
    let roles = if policy.has_separate_zsk { &[KSK, ZSK][..] } else { &[KSK] };
    let mut held: Vec<ZoneKey> = Vec::new();
    for flags in roles {
        let key = DnssecKey::generate(policy.algorithm, *flags, &held).map_err(|error| error.to_string())?;
        let times = KeyTiming { created: Some(now), ..KeyTiming::default() };
        let written = write_key(state, origin, &key, &times);
        written.map_err(|error| format!("its new key cannot be kept in `{}`: {error}", state.display()))?;
        held.push(ZoneKey { key: key.into(), times });
    }
    Ok(held)
}

/// Once a second, goes on with rollovers and puts changed keys in force.
pub(super) async fn run(holder: KeyHolder, shared: Shared, fleet: Joined) {
    let Shared { live, stats, requests, .. } = shared;
    let mut tick = tokio::time::interval(AGAIN);
    let mut asked = HashMap::new();
    loop {
        tick.tick().await;
        holder.look_at_clock(&stats);
        let snapshot = arc_swap::Guard::into_inner(live.load());
        if snapshot.plan.served_zones.iter().all(|zone| zone.dnssec.is_none()) {
            stats.find_zone_faults(Vec::new());
            continue;
        }
        holder.parents.ask_due(&snapshot, &mut asked);
        let (holding, last, clocks) = (holder.clone(), Arc::clone(&snapshot), Arc::clone(&stats));
        let may_make = !holder.is_in_fleet || fleet.get().is_some_and(|fleet| fleet.makes_keys());
        let look = move || {
            holding.parents.keep();
            let plan = &last.plan;
            let signed =
                || plan.served_zones.iter().filter(|zone| zone.dnssec.is_some()).map(|zone| &zone.origin);
            let roll = |origin: &Name| Some((origin.clone(), holding.roll(origin).err()?));
            let rolled = signed().filter_map(roll).collect::<Vec<_>>();
            let (signing, wrong) = holding.signing(plan, may_make, Some(&last));
            let behind =
                signed().filter_map(|origin| Some((origin.clone(), holding.is_behind(origin, &clocks)?)));
            let wrong = [rolled, wrong, behind.collect()].concat();
            (signing, wrong)
        };
        let Ok((signing, wrong)) = tokio::task::spawn_blocking(look).await else { continue };
        let unusable = wrong.into_iter().map(|(zone, what)| SigningFault {
            kind: AlertKind::KeysUnusable,
            since: unix_now(),
            description: format!("the keys of {zone} cannot be used: {what}").into(),
            zone: zone.to_string().into(),
        });
        stats.find_zone_faults(unusable.chain(holder.parents.untrusted(&signing, &snapshot.plan)).collect());
        if signing.zones != snapshot.signing.zones {
            requests.send(Request::Keyed(Arc::clone(&snapshot.plan), Arc::new(signing))).await;
        }
    }
}

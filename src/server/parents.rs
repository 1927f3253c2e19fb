//! What the parents of signed zones say: their DS records, by which validators trust a zone. A zone that has one must stay signed, and a rollover
//! goes on when it changes.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::alerting::unix_now;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dnssec::rollover::ParentDs;
use crate::dns::dnssec::signer::{SigningPolicy, SigningState, ZoneSigner};
use crate::dns::wire::name::Name;
use crate::insight::alert::condition::AlertKind;
use crate::insight::alert::message::format_rfc3339;
use crate::insight::alert::signing::SigningFault;
use crate::io::probe::parent_ds::{DEFAULT_DS_TTL_SECS, lookup_parent_ds};
use crate::io::state::{ParentDsExpiry, read_parent_ds, write_parent_ds};
use crate::serving::plan::Plan;
use crate::serving::plan::zones::ServedZone;
use crate::serving::snapshot::Snapshot;

/// How often a parent is asked while a rollover waits for it, or while it does not answer.
const ASK_WAITING: Duration = Duration::from_secs(60);
/// How often a parent is asked while nothing waits for it.
const ASK: Duration = Duration::from_secs(3600);
/// How many parents are asked at a time.
const ASKED_AT_ONCE: usize = 8;
/// How long a start or a reload that begins or ends the signing of zones waits for their parents: this time for each
/// hundred zones.
const ASKED_WITHIN: Duration = Duration::from_secs(5);
/// How soon a start or a reload asks a parent again that did not answer.
const ASKED_AGAIN: Duration = Duration::from_millis(500);

/// What the parents said, and which zones validators may trust by their DS records.
#[derive(Debug)]
pub(super) struct Parents {
    state: PathBuf,
    /// What the parent of each zone said, and when it was asked.
    said: Mutex<HashMap<Name, (Instant, Arc<ParentDs>)>>,
    /// The zones whose parents did not answer the last time.
    silent: Mutex<HashSet<Name>>,
    trusted: Mutex<Kept>,
    /// Limits how many parents are asked at a time.
    asking: Semaphore,
}

/// The zones whose DS records validators may have, also those from before a restart.
#[derive(Debug, Default)]
struct Kept {
    zones: ParentDsExpiry,
    /// Whether `zones` has changed since the state directory got it.
    is_new: bool,
}

impl Kept {
    /// Notes whether the parent has DS records for a zone. Those that it had stay in caches for `ttl_secs`.
    fn learn(&mut self, origin: &Name, has_ds: bool, ttl_s: u32, now: u64) {
        let known = self.zones.get(origin).copied();
        let next = match known {
            _ if has_ds => Some(None),
            Some(None) => Some(Some(now + u64::from(ttl_s))),
            Some(Some(until)) if until > now => known,
            _ => None,
        };
        match next {
            Some(until) => _ = self.zones.insert(origin.clone(), until),
            None => _ = self.zones.remove(origin),
        }
        self.is_new |= next != known;
    }
}

impl Parents {
    /// Begins with the zones in the state directory, whose DS records validators may have.
    pub(super) fn new(state: PathBuf) -> Parents {
        let zones = read_parent_ds(&state).unwrap_or_else(|what| {
            tracing::warn!("{what}");
            ParentDsExpiry::new()
        });
        Parents {
            state,
            said: Mutex::default(),
            silent: Mutex::default(),
            trusted: Mutex::new(Kept { zones, is_new: false }),
            asking: Semaphore::new(ASKED_AT_ONCE),
        }
    }

    /// What the parent of a zone last said.
    pub(super) fn of(&self, origin: &Name) -> Option<Arc<ParentDs>> {
        lock_ignore_poison(&self.said).get(origin).map(|(_, parent)| Arc::clone(parent))
    }

    /// Whether validators may have DS records of a zone.
    pub(super) fn have_ds(&self, origin: &Name) -> bool {
        let is_said = lock_ignore_poison(&self.said)
            .get(origin)
            .is_some_and(|(_, parent)| !parent.on_any_server.is_empty());
        is_said || has_ds(lock_ignore_poison(&self.trusted).zones.get(origin), unix_now().as_secs())
    }

    /// Whether nobody knows if the parent of a zone has DS records.
    pub(super) fn are_unknown(&self, origin: &Name) -> bool {
        let is_fresh = |(asked, _): &(Instant, Arc<ParentDs>)| asked.elapsed() < ASK_WAITING;
        !lock_ignore_poison(&self.trusted).zones.contains_key(origin)
            && !lock_ignore_poison(&self.said).get(origin).is_some_and(is_fresh)
    }

    /// Asks the parents of zones that a Plan would serve unsigned and that are signed in `last`. A sentence for each that must stay signed.
    pub(super) fn must_stay_signed(self: &Arc<Parents>, plan: &Plan, last: &Snapshot) -> Vec<String> {
        let signed =
            last.plan.served_zones.iter().zip(&last.signing.zones).filter(|(_, signer)| signer.is_some());
        let ending = signed.map(|(zone, _)| zone).filter(|zone| is_unsigned(plan, &zone.origin));
        let ending: Vec<&ServedZone> = ending.collect();
        self.ask_at_once(&ending, &plan.settings.resolvers);
        let ending: HashSet<&Name> = ending.iter().map(|zone| &zone.origin).collect();
        let mut trusted = lock_ignore_poison(&self.trusted).zones.clone();
        trusted.retain(|origin, _| ending.contains(origin));
        unsigned_too_early(plan, &trusted, unix_now().as_secs())
    }

    /// Forgets the zones that the Plan in force does not sign.
    pub(super) fn settle(&self, in_force: &Plan) {
        let mut trusted = lock_ignore_poison(&self.trusted);
        let before = trusted.zones.len();
        let is_signed =
            |origin: &Name| in_force.apexes.contains_key(origin) && !is_unsigned(in_force, origin);
        trusted.zones.retain(|origin, _| is_signed(origin));
        trusted.is_new |= trusted.zones.len() != before;
        drop(trusted);
        self.keep();
    }

    /// Asks the parents of zones for their DS records, and waits. If a parent does not answer, what was known of it
    /// holds.
    pub(super) fn ask_at_once(self: &Arc<Parents>, zones: &[&ServedZone], resolvers: &Arc<[SocketAddr]>) {
        if zones.is_empty() {
            return;
        }
        let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            let mut asked = JoinSet::new();
            for zone in zones {
                let (parents, resolvers) = (Arc::clone(self), Arc::clone(resolvers));
                let (origin, policy) = (zone.origin.clone(), zone.dnssec.clone().unwrap_or_default());
                asked.spawn(async move {
                    // After a start of the machine, its network and its resolver may need some seconds.
                    while !parents.ask(&origin, &policy, &resolvers).await {
                        tokio::time::sleep(ASKED_AGAIN).await;
                    }
                });
            }
            let within = ASKED_WITHIN * zones.len().div_ceil(100) as u32;
            let _ = tokio::time::timeout(within, asked.join_all()).await;
        });
        // The next start must know it even if it comes at once.
        self.keep();
    }

    /// Asks the parent of a zone for its DS records. Returns whether it answers.
    async fn ask(&self, origin: &Name, policy: &SigningPolicy, resolvers: &[SocketAddr]) -> bool {
        let _seat = self.asking.acquire().await;
        let asked = Instant::now();
        match lookup_parent_ds(origin, &policy.parent_servers, resolvers).await {
            Ok(parent) => {
                if lock_ignore_poison(&self.silent).remove(origin) {
                    tracing::info!(zone = %origin, "the parent zone of {origin} answers again");
                }
                let mut said = lock_ignore_poison(&self.said);
                if said.get(origin).is_some_and(|(later, _)| *later > asked) {
                    return true; // A later question was answered before.
                }
                let has_ds = !parent.on_any_server.is_empty();
                let last = said.insert(origin.clone(), (asked, parent.into())).map(|(_, last)| last);
                let ttl_s = last
                    .filter(|last| !last.on_any_server.is_empty())
                    .map_or(DEFAULT_DS_TTL_SECS, |last| last.ttl_secs);
                lock_ignore_poison(&self.trusted).learn(origin, has_ds, ttl_s, unix_now().as_secs());
                true
            }
            // Logged once, though a rollover waits for the parent and asks for as long as it is silent.
            Err(what) if lock_ignore_poison(&self.silent).insert(origin.clone()) => {
                tracing::warn!(zone = %origin, "{what}");
                false
            }
            Err(_) => false,
        }
    }

    /// Keeps for the next start which zones have DS records, if that has changed.
    pub(super) fn keep(&self) {
        let mut trusted = lock_ignore_poison(&self.trusted);
        if std::mem::take(&mut trusted.is_new)
            && let Err(error) = write_parent_ds(&self.state, &trusted.zones)
        {
            tracing::warn!("`{}`: the zones with DS records cannot be kept: {error}", self.state.display());
        }
    }

    /// Asks the parents of signed zones for their DS records, those often that a rollover waits for.
    pub(super) fn ask_due(self: &Arc<Parents>, snapshot: &Snapshot, asked: &mut HashMap<Name, Duration>) {
        let now = unix_now();
        for (number, zone) in (0..).zip(&snapshot.plan.served_zones) {
            let Some(policy) = &zone.dnssec else { continue };
            // A rollover waits, or a withdrawal.
            let waits = snapshot.signing.signer(number).is_some_and(|signer| {
                let parent = self.of(&zone.origin).filter(|parent| !parent.on_any_server.is_empty());
                let is_new = |parent: &ParentDs| {
                    signer.cds_keys().iter().any(|key| !parent.has_ds_on_all_servers(&zone.origin, key))
                };
                parent.is_some_and(|parent| policy.withdraw_ds || is_new(&parent))
            });
            let is_silent = lock_ignore_poison(&self.silent).contains(&zone.origin);
            let pause = if waits || is_silent { ASK_WAITING } else { ASK };
            if asked.get(&zone.origin).and_then(|at| now.checked_sub(*at)).is_some_and(|since| since < pause)
            {
                continue;
            }
            asked.insert(zone.origin.clone(), now);
            let resolvers = Arc::clone(&snapshot.plan.settings.resolvers);
            let (parents, origin, policy) = (Arc::clone(self), zone.origin.clone(), policy.clone());
            tokio::spawn(async move { parents.ask(&origin, &policy, &resolvers).await });
        }
    }

    /// The zones whose parents have DS records that lead to none of their keys.
    pub(super) fn untrusted(&self, signing: &SigningState, plan: &Plan) -> Vec<SigningFault> {
        let said = lock_ignore_poison(&self.said);
        let zones = plan.served_zones.iter().zip(&signing.zones).filter(|(zone, _)| zone.dnssec.is_some());
        let is_broken = |origin: &Name, signer: &Option<Arc<ZoneSigner>>| {
            let ds = said.get(origin).map(|(_, ds)| ds).filter(|ds| !ds.on_any_server.is_empty());
            ds.is_some_and(|ds| {
                signer.as_ref().is_none_or(|signer| !signer.matches_any_ds(&ds.on_any_server))
            })
        };
        let broken = zones.filter(|(zone, signer)| is_broken(&zone.origin, signer));
        let fault = |zone: &ServedZone| {
            SigningFault {
            zone: zone.origin.to_string().into(),
            kind: AlertKind::ZoneUntrusted,
            since: unix_now(),
            description: format!(
                "validators refuse every answer of {}: its parent zone has DS records, but none for a key that signs here",
                zone.origin
            )
            .into(),
        }
        };
        broken.map(|(zone, _)| fault(zone)).collect()
    }
}

/// Whether a Plan serves a zone without signatures.
fn is_unsigned(plan: &Plan, origin: &Name) -> bool {
    plan.apexes.get(origin).is_some_and(|zone| plan.served_zones[*zone as usize].dnssec.is_none())
}

/// Whether validators may have DS records of a zone, by its entry in [`ParentDsExpiry`].
fn has_ds(until: Option<&Option<u64>>, now: u64) -> bool {
    until.is_some_and(|until| until.is_none_or(|until| until > now))
}

/// A sentence for each zone that a Plan serves unsigned although validators may have its DS records.
pub(super) fn unsigned_too_early(plan: &Plan, trusted: &ParentDsExpiry, now: u64) -> Vec<String> {
    let early =
        trusted.iter().filter(|(origin, until)| is_unsigned(plan, origin) && has_ds(Some(until), now));
    let sentence = |(origin, until): (&Name, &Option<u64>)| match until {
        None => format!(
            "{origin} cannot go unsigned yet: its parent still has a DS record, and validators would refuse every answer; write \
             `withdraw = true` into its `[dnssec]`, and remove that table once the DS record is gone"
        ),
        Some(until) => format!(
            "{origin} cannot go unsigned before {}: until then caches may have its DS record, and validators would refuse every answer",
            format_rfc3339(Duration::from_secs(*until))
        ),
    };
    early.map(sentence).collect()
}

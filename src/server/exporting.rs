//! Editions of zones for secondaries, and NOTIFY.
//!
//! ```text
//! publishing --changed--> run: at most once a second, an edition of each zone with serials of its own
//!    --Request::Edition--> publishing --News.edited--> Noticing: NOTIFY to each secondary;
//!                                                      a newer one for the same zone replaces an older one
//! ```
//!
//! A zone *follows health* if its file has `export = "health"`: its secondaries get the answers of now, not those while
//! all nodes are up. Such a zone has *serials of its own*, as has a signed or dynamic zone that secondaries may transfer: its
//! signatures and records change without a change of the files.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::keeping::Keeper;
use super::requests::{Request, Requests};
use crate::dns::dnssec::signer::SigningState;
use crate::dns::wire::name::Name;
use crate::dns::zone::version::{ZoneCheckpoint, ZoneVersion, is_newer_serial};
use crate::io::clock::unix_now;
use crate::io::dns_notify;
use crate::io::load::LoadedConfig;
use crate::io::state::{self, SERIALS_FILE};
use crate::server::stats::Stats;
use crate::serving::export::dynamic::build_incremental_version;
use crate::serving::export::notify::SecondaryRequest;
use crate::serving::export::{attach_zone_versions, build_first_version, build_next_version, initial_serial};
use crate::serving::plan::Plan;
use crate::serving::plan::zones::NotifyTarget;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// How often a zone with serials of its own may change for its secondaries, which may transfer all of it each time.
const AT_MOST_EACH: Duration = Duration::from_secs(1);
/// How often signatures are renewed while nothing else changes.
const RENEW: Duration = Duration::from_secs(3600);
/// How often [`run`] checks whether signatures are due: [`RENEW`] counts by the wall clock, which may be set.
const LOOK: Duration = Duration::from_secs(1);
/// The end of each warning about a zone that changed without a higher serial. `following` finds these warnings by it.
pub(super) const UNSEEN: &str = "its secondaries do not see it";

/// Seconds since 1970.
pub(super) fn unix_s() -> u64 {
    unix_now().as_secs()
}

/// The serials that secondaries have seen, also before a restart. Each is on the disk before a secondary gets it,
/// unless the disk fails, so that no serial goes back, and none is used twice unnoticed.
#[derive(Debug)]
pub(super) struct Ledger {
    state: PathBuf,
    keeper: Arc<Keeper>,
    marks: Mutex<HashMap<Name, ZoneCheckpoint>>,
}

impl Ledger {
    pub(super) fn open(state: PathBuf, keeper: Arc<Keeper>) -> Ledger {
        let marks = state::read_serials(&state).unwrap_or_else(|error| {
            tracing::warn!("{error}");
            HashMap::new()
        });
        Ledger { state, keeper, marks: Mutex::new(marks) }
    }

    fn mark(&self, origin: &Name) -> Option<ZoneCheckpoint> {
        self.marks.lock().ok()?.get(origin).copied()
    }

    /// Records the serials of editions; of zones with serials of their own (`true`) only newer ones.
    fn keep<'e>(&self, editions: impl Iterator<Item = (&'e ZoneVersion, bool)>) {
        let Ok(mut marks) = self.marks.lock() else { return };
        let mut changed = false;
        for (edition, of_health) in editions {
            let given_unix_s = of_health.then(unix_s);
            let (mark, last) = (
                ZoneCheckpoint { assigned_unix_secs: given_unix_s, ..edition.checkpoint() },
                marks.get(edition.origin()),
            );
            let is_news = last.is_none_or(|last| {
                if of_health { is_newer_serial(mark.serial, last.serial) } else { *last != mark }
            });
            if is_news {
                marks.insert(edition.origin().clone(), mark);
                changed = true;
            }
        }
        if changed {
            let (state, marks) = (self.state.clone(), marks.clone());
            let write = move || state::write_serials(&state, &marks).map_err(|error| error.to_string());
            // If the disk fails, secondaries get the edition all the same, and the write is repeated.
            let _ = self.keeper.wait(SERIALS_FILE, write);
        }
    }
}

/// Makes the editions of loaded zones, which follow those of `last`, or after a start those of `ledger`. Gives a warning for each zone that
/// changed without a higher serial.
pub(super) fn edit(loaded: &mut LoadedConfig, last: Option<&Snapshot>, ledger: &Ledger) -> Vec<String> {
    let of = |origin: &Name| {
        let last = last?;
        last.zone_version(*last.plan.apexes.get(origin)?).cloned()
    };
    let kept = |origin: &Name| ledger.mark(origin);
    let plan = std::mem::take(&mut loaded.plan);
    loaded.plan = attach_zone_versions(plan, &of, &kept, Instant::now(), unix_s());
    // A dynamic zone gets its first edition later, and its serial must not go backwards meanwhile.
    for zone in loaded
        .plan
        .served_zones
        .iter_mut()
        .filter(|zone| zone.dynamic.is_some() && zone.has_generated_serials())
    {
        zone.initial_serial = Some(initial_serial(zone.serial, kept(&zone.origin), unix_s()));
    }
    let mut words = Vec::new();
    let made = loaded.plan.zone_versions.iter().zip(&loaded.plan.served_zones);
    let made = made.filter_map(|(edition, zone)| Some((edition.as_ref()?, zone.has_generated_serials())));
    for (edition, _) in made.clone().filter(|(_, of_health)| !of_health) {
        let before = match of(edition.origin()) {
            Some(before) if Arc::ptr_eq(&before, edition) => continue,
            Some(before) => before.serial(),
            None => match kept(edition.origin()).filter(|mark| edition.conflicts_with(*mark)) {
                Some(mark) => mark.serial,
                None => continue,
            },
        };
        let (zone, serial) = (edition.origin(), edition.serial());
        let what = match edition.shadowing_serial() {
            _ if !is_newer_serial(serial, before) => format!("before {before}"),
            Some(spent) => format!("and up to {spent} they stood for something else"),
            None => continue,
        };
        let what = format!("`{zone}` changed, and its serial is {serial}, {what}: {UNSEEN}");
        tracing::warn!(%zone, serial, "{what}");
        words.push(what);
    }
    ledger.keep(made.map(|(edition, of_health)| (&**edition, of_health)));
    words
}

/// Makes editions of the zones with serials of their own, after each change.
pub(super) async fn run(
    live: Arc<SnapshotCell>,
    changed: Arc<Notify>,
    requests: Requests,
    ledger: Arc<Ledger>,
) {
    // Verdicts of the state directory may be in force already: then no change may follow for long.
    changed.notify_one();
    // After a start, the first edition is made even without a change, since secondaries get their first NOTIFY with it.
    let mut last: Option<(Arc<Plan>, Arc<SigningState>, u64)> = None;
    loop {
        // Signatures are renewed without any change.
        let is_changed = tokio::time::timeout(LOOK, changed.notified()).await.is_ok();
        let snapshot = arc_swap::Guard::into_inner(live.load());
        if snapshot.is_warming_up
            || snapshot.plan.served_zones.iter().all(|zone| !zone.has_generated_serials())
        {
            continue;
        }
        let due = match &last {
            None => Due::Whatever,
            // Health changes nothing in a zone that is signed as it would be with all nodes up. A clock that was set makes signatures old or young.
            Some((plan, signing, at))
                if plan.is_from_same_load(&snapshot.plan)
                    && Arc::ptr_eq(signing, &snapshot.signing)
                    && unix_s().abs_diff(*at) < RENEW.as_secs() =>
            {
                Due::OfHealth
            }
            Some(_) => Due::All,
        };
        if due == Due::OfHealth && !is_changed {
            continue;
        }
        if due != Due::OfHealth {
            last = Some((Arc::clone(&snapshot.plan), Arc::clone(&snapshot.signing), unix_s()));
        }
        let ledger = Arc::clone(&ledger);
        let made = tokio::task::spawn_blocking(move || {
            let made = of_all(&snapshot, due, &ledger);
            ledger.keep(made.iter().map(|edition| (&**edition, true)));
            made
        });
        match made.await {
            Ok(made) => {
                for edition in made {
                    requests.send(Request::Edition(edition)).await;
                }
            }
            Err(error) => tracing::error!("editions for secondaries could not be made: {error}"),
        }
        tokio::time::sleep(AT_MOST_EACH).await;
    }
}

/// Which zones may have another edition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    /// Zones that follow health, and the names that were written into dynamic zones.
    OfHealth,
    /// All zones with serials of their own.
    All,
    /// All zones with serials of their own, even if nothing has changed.
    Whatever,
}

fn of_all(snapshot: &Snapshot, due: Due, ledger: &Ledger) -> Vec<Arc<ZoneVersion>> {
    let (signing, dynamic) = (Arc::clone(&snapshot.signing), Arc::clone(&snapshot.dynamic));
    let all_up = Snapshot { signing, dynamic, ..Snapshot::all_up(Arc::clone(&snapshot.plan)) };
    let zones = (0..).zip(&snapshot.plan.served_zones).filter(|(_, zone)| zone.has_generated_serials());
    zones
        .filter(|(_, zone)| zone.secondaries.follows_health || zone.dynamic.is_some() || due != Due::OfHealth)
        .filter(|(_, zone)| zone.dynamic.is_none() || !snapshot.dynamic.is_catching_up)
        .filter_map(|(number, zone)| {
            let from = if zone.secondaries.follows_health { snapshot } else { &all_up };
            let (now, unix_s) = (Instant::now(), unix_s());
            match snapshot.zone_version(number) {
                Some(last) if due == Due::OfHealth && !zone.secondaries.follows_health => {
                    build_incremental_version(&all_up, number, last, now, unix_s)
                }
                Some(last) => {
                    build_next_version(from, &all_up, number, last, due == Due::Whatever, now, unix_s)
                }
                // The zone has no edition yet, since it is dynamic, or its keys could not be used.
                None => build_first_version(from, &all_up, number, ledger.mark(&zone.origin), now, unix_s),
            }
        })
        .map(Arc::new)
        .collect()
}

/// Sends NOTIFY to secondaries.
pub(super) struct Noticing {
    /// Runs the tasks that send, off the publisher's thread.
    control: Handle,
    /// Source addresses: those that we answer on.
    sources: Vec<IpAddr>,
    under_way: HashMap<(Name, SocketAddr), JoinHandle<()>>,
    /// The secondaries of each zone, and the fingerprints of their keys.
    known: HashMap<(Name, SocketAddr), Option<u64>>,
    stats: Arc<Stats>,
}

/// The addresses from which messages go to secondaries: those on which we answer.
pub(super) fn sources(addresses: &[SocketAddr]) -> Vec<IpAddr> {
    let mut sources: Vec<IpAddr> = Vec::new();
    for ip in addresses.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()) {
        // Several ports of one address are one source.
        if !sources.contains(&ip) {
            sources.push(ip);
        }
    }
    sources
}

/// Those sources from which a message can go to an address. Without any, the system chooses.
pub(super) fn sources_to(to: SocketAddr, sources: &[IpAddr]) -> Vec<Option<IpAddr>> {
    let fit = sources.iter().filter(|source| source.is_ipv4() == to.is_ipv4());
    let fit: Vec<_> = fit.copied().map(Some).collect();
    if fit.is_empty() { vec![None] } else { fit }
}

impl Noticing {
    pub(super) fn new(addresses: &[SocketAddr], control: Handle, stats: Arc<Stats>) -> Noticing {
        let (under_way, known) = Default::default();
        Noticing { control, sources: sources(addresses), under_way, known, stats }
    }

    /// Sends NOTIFY for new editions, in place of any still under way for the same zones.
    pub(super) fn tell(&mut self, editions: &[Arc<ZoneVersion>], snapshot: &Snapshot) {
        self.under_way.retain(|_, task| !task.is_finished());
        for edition in editions {
            let Some(&zone) = snapshot.plan.apexes.get(edition.origin()) else { continue };
            for notified in &snapshot.plan.served_zones[zone as usize].secondaries.notify {
                self.begin(edition, notified);
            }
        }
    }

    fn begin(&mut self, edition: &Arc<ZoneVersion>, notified: &NotifyTarget) {
        let to = notified.address;
        let (edition, notified, stats) = (Arc::clone(edition), notified.clone(), Arc::clone(&self.stats));
        let (zone, sources) = (edition.origin().clone(), sources_to(to, &self.sources));
        let task = self.control.spawn(async move {
            let is_accepted = tell(&edition, &notified, sources).await;
            stats.secondaries().record_notify_result(edition.origin(), to, is_accepted, Instant::now());
        });
        if let Some(last) = self.under_way.insert((zone, to), task) {
            last.abort();
        }
    }

    /// Takes over the secondaries of a plan, and stops sending to those that are gone. Gives those that are new or have another key.
    fn learn(&mut self, plan: &Plan) -> Vec<(Name, NotifyTarget)> {
        let named = plan.served_zones.iter().flat_map(|zone| {
            zone.secondaries.notify.iter().map(|notified| (zone.origin.clone(), notified.clone()))
        });
        let named: Vec<(Name, NotifyTarget)> = named.collect();
        let key = |notified: &NotifyTarget| notified.key.as_ref().map(|key| key.fingerprint());
        let wanted: HashMap<_, _> =
            named.iter().map(|(zone, notified)| ((zone.clone(), notified.address), key(notified))).collect();
        let known = std::mem::replace(&mut self.known, wanted);
        let is_same =
            |whom: &(Name, SocketAddr)| known.contains_key(whom) && known.get(whom) == self.known.get(whom);
        self.under_way.retain(|whom, task| {
            let goes_on = is_same(whom);
            if !goes_on {
                task.abort();
            }
            goes_on
        });
        named.into_iter().filter(|(zone, notified)| !is_same(&(zone.clone(), notified.address))).collect()
    }

    /// At the start, sends NOTIFY for all zones but those with serials of their own: the first edition that [`run`]
    /// makes causes it later.
    pub(super) fn start(&mut self, snapshot: &Snapshot) {
        self.learn(&snapshot.plan);
        let zones = snapshot.zone_versions.iter().zip(&snapshot.plan.served_zones);
        let of_files = zones.filter(|(_, zone)| !zone.has_generated_serials());
        let editions: Vec<_> = of_files.filter_map(|(edition, _)| edition.clone()).collect();
        self.tell(&editions, snapshot);
    }

    /// After a reload, sends NOTIFY to new secondaries.
    pub(super) fn follow(&mut self, snapshot: &Snapshot) {
        for (zone, notified) in self.learn(&snapshot.plan) {
            let number = snapshot.plan.apexes.get(&zone);
            if let Some(edition) = number.and_then(|&number| snapshot.zone_version(number)) {
                self.begin(edition, &notified);
            }
        }
    }
}

/// Sends NOTIFY from the first source address; if the secondary does not take it, from the next one, since secondaries
/// know their primary by an address of their own files. Returns whether the secondary took it.
pub(super) async fn tell(
    edition: &ZoneVersion,
    notified: &NotifyTarget,
    sources: Vec<Option<IpAddr>>,
) -> bool {
    let (zone, serial, to) = (edition.origin(), edition.serial(), notified.address);
    for source in sources {
        let mut id = [0; 2];
        if getrandom::fill(&mut id).is_err() {
            tracing::error!("no random numbers, so {to} gets no NOTIFY for {zone} {serial}");
            return false;
        }
        let notice =
            SecondaryRequest::notify(edition, u16::from_be_bytes(id), notified.key.clone(), unix_s());
        let heard = dns_notify::send_until_answered(
            to,
            source,
            notice.as_bytes(),
            dns_notify::NOTIFY_TIMEOUTS,
            |message| notice.match_response(message, unix_s()),
        );
        let from = source.map(|source| format!(" from {source}")).unwrap_or_default();
        match heard.await {
            Ok(Some(0)) => {
                tracing::info!(%zone, serial, secondary = %to, "{to} knows of {zone} {serial}");
                return true;
            }
            Ok(Some(rcode)) => {
                tracing::warn!(%zone, serial, secondary = %to, rcode, "{to} rejects NOTIFY{from} for {zone}: rcode {rcode}");
            }
            Ok(None) => {
                tracing::warn!(%zone, serial, secondary = %to, "{to} does not answer NOTIFY{from} for {zone} {serial}")
            }
            Err(error) => {
                tracing::warn!(%zone, serial, secondary = %to, "{to} cannot be sent NOTIFY{from} for {zone}: {error}")
            }
        }
    }
    false
}

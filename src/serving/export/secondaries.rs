//! Which secondaries are behind: those that have another serial minutes after a zone has changed.
//!
//! | a secondary | has |
//! | --- | --- |
//! | tells its serial | that one |
//! | does not answer, or refuses to tell | the last one that it told, or fetched here |
//! | has told and fetched nothing | nothing, if it does not answer, or rejects NOTIFY; else it may have everything from another primary |
//!
//! A serial is good if it was in force within the last minutes: zones that follow health may have another one each second.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::notice::Told;
use crate::dns::wire::name::Name;
use crate::dns::zone::version::{ZoneVersion, is_newer_serial};
use crate::serving::plan::served::Notified;
use crate::serving::snapshot::Snapshot;

/// How long a secondary may take to fetch a serial. The second address from which NOTIFY goes out follows after a minute and a half.
const LATE: Duration = Duration::from_secs(120);
/// For how long something must be wrong before it is told: a secondary that starts again may have no zone for a moment.
const STANDS: Duration = Duration::from_secs(45);
/// For how long a secondary may have a newer serial than ours: another primary may have new files first.
const AHEAD_STANDS: Duration = Duration::from_secs(180);
/// How often the pause between NOTIFYs for a secondary that stays behind doubles: to an hour.
const REMINDED_MAX: u32 = 5;
/// After a start, secondaries that are behind are found within this time.
pub const KNOWN_WITHIN: Duration = Duration::from_secs(240);

/// What secondaries have of each zone.
#[derive(Debug, Default)]
pub struct Secondaries {
    zones: HashMap<Name, Zone>,
    known: HashMap<(Name, SocketAddr), Known>,
}

/// The serials of a zone that were in force within the last minutes.
#[derive(Debug)]
struct Zone {
    edition: Arc<ZoneVersion>,
    /// The oldest first.
    given: Vec<Given>,
    /// Whether each primary of the zone has serials of its own.
    has_own_serials: bool,
}

#[derive(Debug)]
struct Given {
    serial: u32,
    since: Instant,
    /// Whether the serial stood for other records before: whoever has it must have fetched it since.
    is_repeated: bool,
}

/// What is known of a secondary.
#[derive(Debug)]
struct Known {
    since: Instant,
    told: Option<Told>,
    /// The last serial that the secondary told, and when.
    has: Option<(u32, Instant)>,
    rejects_notify: bool,
    /// When the secondary last got a NOTIFY because it was behind, and how often that had no effect.
    reminded: Option<(Instant, u32)>,
    /// What is wrong, and since when.
    wrong: Option<(Wrong, Instant)>,
}

/// What is wrong with a secondary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    Behind(u32),
    Ahead(u32),
    /// The secondary has other records under the current serial.
    Changed,
    NoZone,
    Silent,
    RejectsNotify,
}

/// A secondary that does not have what it should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Behind {
    /// The secondary's address in `notify`.
    pub address: SocketAddr,
    /// What is wrong with the first of the secondary's zones: the rest of a sentence that begins with the secondary.
    pub what: String,
    /// The number of further zones with which something is wrong.
    pub others: usize,
    /// Since when something is wrong.
    pub since: Instant,
}

impl Secondaries {
    /// Looks at the zones in force. Forgets secondaries that are no longer notified.
    pub fn follow(&mut self, snapshot: &Snapshot, now: Instant) {
        let plan = &snapshot.plan;
        let zones = (0..).zip(&plan.served).filter(|(_, zone)| !zone.secondaries.notify.is_empty());
        let (mut last, mut known) = (std::mem::take(&mut self.zones), std::mem::take(&mut self.known));
        for (number, served) in zones {
            // Without an edition, transfers fail, and secondaries keep what they have.
            let Some(edition) = snapshot.edition(number) else { continue };
            let mut zone = last.remove(&served.origin).unwrap_or_else(|| Zone {
                edition: Arc::clone(edition),
                given: Vec::new(),
                has_own_serials: false,
            });
            zone.has_own_serials = served.has_own_serials();
            zone.give(edition, now);
            self.zones.insert(served.origin.clone(), zone);
            for Notified { address, .. } in &served.secondaries.notify {
                let whose = (served.origin.clone(), *address);
                let one = known.remove(&whose).unwrap_or_else(|| Known::new(now));
                self.known.insert(whose, one);
            }
        }
    }

    /// Takes the answer of a secondary to the question for a zone's SOA record.
    pub fn tell(&mut self, zone: &Name, secondary: SocketAddr, told: Told, now: Instant) {
        if let Some(known) = self.known.get_mut(&(zone.clone(), secondary)) {
            known.told = Some(told);
            match told {
                Told::Serial(serial) => known.has = Some((serial, now)),
                Told::NoZone => known.has = None,
                Told::Refusal => {}
                // Once the secondary is back, it gets a NOTIFY at once.
                Told::Nothing => known.reminded = None,
            }
        }
    }

    /// Whether a secondary should get another NOTIFY, after it was asked: it answers, but is behind. One that was down when its zone changed may else
    /// not ask for as long as `retry` or `refresh` say.
    pub fn needs_notify(
        &mut self,
        zone: &Name,
        secondary: SocketAddr,
        has_others: bool,
        now: Instant,
    ) -> bool {
        let known = self.known.get_mut(&(zone.clone(), secondary));
        let Some((known, zone)) = known.zip(self.zones.get(zone)) else { return false };
        let wrong = known.judge(zone, secondary, has_others, now);
        if !matches!(wrong, Some(Wrong::Behind(_) | Wrong::NoZone)) || known.told == Some(Told::Nothing) {
            return false;
        }
        let times = match known.reminded {
            Some((at, times)) if now.saturating_duration_since(at) < LATE * (1 << times) => return false,
            Some((_, times)) => times + 1,
            None => 0,
        };
        known.reminded = Some((now, times.min(REMINDED_MAX)));
        true
    }

    /// Takes whether a secondary has accepted a NOTIFY.
    pub fn noticed(&mut self, zone: &Name, secondary: SocketAddr, is_accepted: bool, now: Instant) {
        // The first NOTIFY may come before the first look at the zones.
        let known = self.known.entry((zone.clone(), secondary)).or_insert_with(|| Known::new(now));
        known.rejects_notify = !is_accepted;
    }

    /// The secondaries that are behind. `has_others`: other primaries may serve the same zones, with serials of their own.
    pub fn behind(&mut self, has_others: bool, now: Instant) -> Vec<Behind> {
        let mut found: BTreeMap<SocketAddr, Vec<(&Name, Wrong, Instant)>> = BTreeMap::new();
        for ((name, address), known) in &mut self.known {
            let Some(zone) = self.zones.get(name) else { continue };
            let wrong = known.judge(zone, *address, has_others, now);
            if wrong.is_none() {
                known.reminded = None;
            }
            known.wrong = match (wrong, known.wrong) {
                // What exactly is wrong may change.
                (Some(wrong), Some((_, since))) => Some((wrong, since)),
                (wrong, _) => wrong.map(|wrong| (wrong, now)),
            };
            if let Some((wrong, since)) = known.wrong {
                let stands = if matches!(wrong, Wrong::Ahead(_)) { AHEAD_STANDS } else { STANDS };
                if now.saturating_duration_since(since) >= stands {
                    found.entry(*address).or_default().push((name, wrong, since));
                }
            }
        }
        let behind = |(address, mut zones): (SocketAddr, Vec<(&Name, Wrong, Instant)>)| {
            zones.sort_by_key(|&(name, ..)| name);
            let (name, wrong, _) = zones[0];
            let serial = self.zones[name].edition.serial();
            let since = zones.iter().map(|(.., since)| *since).min().unwrap_or(now);
            Behind { address, what: wrong.words(name, serial), others: zones.len() - 1, since }
        };
        found.into_iter().map(behind).collect()
    }
}

impl Zone {
    /// Takes the edition in force, and forgets those that were replaced long ago.
    fn give(&mut self, edition: &Arc<ZoneVersion>, now: Instant) {
        if self.given.is_empty() || !Arc::ptr_eq(&self.edition, edition) {
            let serial = edition.serial();
            let is_repeated = self.given.last().is_some_and(|last| last.serial == serial);
            self.given.push(Given { serial, since: now, is_repeated });
            self.edition = Arc::clone(edition);
        }
        let replaced = |next: &Given| now.saturating_duration_since(next.since) >= LATE;
        let old = self.given.iter().skip(1).take_while(|next| replaced(next)).count();
        self.given.drain(..old);
    }

    /// Whether a secondary may have this serial. `fetched`: the last one that it fetched here, and when.
    fn is_good(&self, serial: u32, fetched: Option<(u32, Instant)>) -> bool {
        let is_current = |given: &Given| {
            let has_it = || fetched.is_some_and(|(of, at)| of == serial && at >= given.since);
            given.serial == serial && (!given.is_repeated || has_it())
        };
        // `follow` does not see each serial.
        let is_between = || {
            let (first, last) = (self.given.first(), self.given.last());
            first.zip(last).is_some_and(|(first, last)| {
                is_newer_serial(serial, first.serial) && is_newer_serial(last.serial, serial)
            })
        };
        self.given.iter().any(is_current) || is_between()
    }
}

impl Known {
    fn new(now: Instant) -> Known {
        Known { since: now, told: None, has: None, rejects_notify: false, reminded: None, wrong: None }
    }

    /// What is wrong with a secondary now.
    fn judge(&self, zone: &Zone, address: SocketAddr, has_others: bool, now: Instant) -> Option<Wrong> {
        let is_old = |since: Instant| now.saturating_duration_since(since) >= LATE;
        if !is_old(self.since) || !is_old(zone.given.first()?.since) {
            return None;
        }
        let told = self.told?;
        let fetched = zone.edition.transfers().last_transfer(address.ip());
        let last = [self.has, fetched].into_iter().flatten().max_by_key(|(_, at)| *at);
        let Some((serial, _)) = last.filter(|_| told != Told::NoZone) else {
            return match told {
                Told::NoZone => Some(Wrong::NoZone),
                Told::Nothing => Some(Wrong::Silent),
                _ => self.rejects_notify.then_some(Wrong::RejectsNotify),
            };
        };
        // A secondary of another primary has serials that this server never gives.
        let follows_another = zone.has_own_serials && has_others && fetched.is_none();
        if follows_another || zone.is_good(serial, fetched) {
            return None;
        }
        let current = zone.edition.serial();
        Some(match serial {
            _ if serial == current => Wrong::Changed,
            _ if is_newer_serial(serial, current) => Wrong::Ahead(serial),
            _ => Wrong::Behind(serial),
        })
    }
}

impl Wrong {
    /// The rest of a sentence about a secondary, for a zone with this serial.
    fn words(self, zone: &Name, serial: u32) -> String {
        match self {
            Wrong::Behind(has) => format!("has {zone} {has}, and not {serial}"),
            Wrong::Ahead(has) => {
                format!("has {zone} {has}, and takes no change until the serial, now {serial}, is higher")
            }
            Wrong::Changed => {
                format!(
                    "has earlier records of {zone} {serial}, and takes no change until the serial is higher"
                )
            }
            Wrong::NoZone => format!("does not serve {zone}"),
            Wrong::Silent => format!("does not answer, and has not fetched {zone} {serial}"),
            Wrong::RejectsNotify => format!("rejects NOTIFY, and has not fetched {zone} {serial}"),
        }
    }
}

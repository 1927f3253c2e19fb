//! Detects lagging secondaries: those that still have a different serial minutes after a zone changed.
//!
//! | secondary | assumed serial |
//! | --- | --- |
//! | reports its serial | that serial |
//! | does not respond, or refuses the query | the last one that it reported or transferred from here |
//! | has never reported or transferred one | none if it does not respond or rejects NOTIFY; otherwise it may be up to date from another primary |
//!
//! A serial is acceptable if it was current within the last few minutes, because zones that follow health may
//! change every second.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::notify::SoaQueryResult;
use crate::authority::plan::zones::NotifyTarget;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;
use crate::dns::zone::version::{ZoneVersion, is_newer_serial};

/// How long a secondary may take to transfer a serial. NOTIFY is retried from the second source address after
/// 90 seconds.
const TRANSFER_DEADLINE: Duration = Duration::from_mins(2);
/// How long a problem must persist before it is reported: a restarting secondary may briefly have no zone.
const PROBLEM_GRACE_PERIOD: Duration = Duration::from_secs(45);
/// How long a secondary may have a newer serial than ours: another primary may load a new configuration
/// first.
const AHEAD_GRACE_PERIOD: Duration = Duration::from_mins(3);
/// How many times the interval between NOTIFYs to a lagging secondary doubles, which caps it at about an
/// hour.
const NOTIFY_BACKOFF_MAX: u32 = 5;
/// Lagging secondaries are detected within this time after startup.
pub(crate) const LAG_DETECTION_TIME: Duration = Duration::from_mins(4);

/// The zones and secondaries for which this server is the primary, among the zones with generated serials. A secondary
/// joins with a transfer, and leaves when it gets a new serial from elsewhere.
pub type OwnSecondaries = BTreeSet<(Name, SocketAddr)>;

/// Tracks which serial each secondary has for each zone.
#[derive(Debug, Default)]
pub struct SecondaryMonitor {
    zones: HashMap<Name, SerialHistory>,
    secondaries: HashMap<(Name, SocketAddr), SecondaryState>,
    own: OwnSecondaries,
}

/// The serials of a zone that were current within the last few minutes.
#[derive(Debug)]
struct SerialHistory {
    current_version: Arc<ZoneVersion>,
    /// Oldest first.
    published: Vec<PublishedSerial>,
    /// Whether each primary of the zone generates its own serials.
    has_generated_serials: bool,
}

/// A serial, and when it became current.
#[derive(Debug)]
struct PublishedSerial {
    serial: u32,
    since: Instant,
    /// Whether the serial was previously used for different records. If so, a secondary must have transferred
    /// the zone since.
    is_repeated: bool,
}

/// What is known about one secondary for one zone.
#[derive(Debug)]
struct SecondaryState {
    tracked_since: Instant,
    last_result: Option<SoaQueryResult>,
    /// The last serial that the secondary reported, and when.
    reported_serial: Option<(u32, Instant)>,
    /// When the secondary last reported a new serial that it had not transferred from this server.
    foreign_serial_at: Option<Instant>,
    rejects_notify: bool,
    /// When the secondary was last notified because it lagged, and how many such NOTIFYs had no effect.
    last_renotify: Option<(Instant, u32)>,
    /// The current problem, and when it started.
    problem: Option<(SecondaryProblem, Instant)>,
}

/// What is wrong with a secondary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecondaryProblem {
    Behind(u32),
    Ahead(u32),
    /// The secondary has different records under the current serial.
    StaleContent,
    NoZone,
    Unresponsive,
    RejectsNotify,
}

/// A secondary that is out of sync with at least one zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaggingSecondary {
    /// The secondary's address in `notify`.
    pub address: SocketAddr,
    /// The problem with the first affected zone, phrased to follow the secondary's name in a sentence.
    pub description: String,
    /// The number of other affected zones.
    pub other_zone_count: usize,
    /// When the earliest problem started.
    pub since: Instant,
}

impl SecondaryMonitor {
    pub fn own_secondaries(&self) -> &OwnSecondaries {
        &self.own
    }

    /// `own` is from before a restart.
    pub fn restore_own_secondaries(&mut self, own: OwnSecondaries) {
        self.own = own;
    }

    /// Records the current zone versions, and tracks exactly the secondaries that are NOTIFY targets.
    pub fn sync_with_snapshot(&mut self, snapshot: &Snapshot, now: Instant) {
        let plan = &snapshot.plan;
        let zones = (0..).zip(&plan.served_zones).filter(|(_, zone)| !zone.secondaries.notify.is_empty());
        let mut old_zones = std::mem::take(&mut self.zones);
        let mut old_states = std::mem::take(&mut self.secondaries);
        for (zone_index, served) in zones {
            // Without a version, transfers fail and secondaries keep what they have.
            let Some(version) = snapshot.zone_version(zone_index) else { continue };
            let mut zone = old_zones.remove(&served.origin).unwrap_or_else(|| SerialHistory {
                current_version: Arc::clone(version),
                published: Vec::new(),
                has_generated_serials: false,
            });
            zone.has_generated_serials = served.has_generated_serials();
            zone.record_version(version, now);
            self.zones.insert(served.origin.clone(), zone);
            for NotifyTarget { address, .. } in &served.secondaries.notify {
                let key = (served.origin.clone(), *address);
                let secondary_state = old_states.remove(&key).unwrap_or_else(|| SecondaryState::new(now));
                let transferred_at = version.transfers().last_transfer(address.ip()).map(|(_, time)| time);
                if served.has_generated_serials() && transferred_at > secondary_state.foreign_serial_at {
                    self.own.insert(key.clone());
                }
                self.secondaries.insert(key, secondary_state);
            }
        }

        self.own.retain(|(zone, address)| {
            let served = plan.apexes.get(zone).map(|index| &plan.served_zones[*index as usize]);
            served.is_some_and(|served| {
                served.secondaries.notify.iter().any(|target| target.address == *address)
            })
        });
    }

    /// Records a secondary's response to a query for a zone's SOA record.
    pub fn record_soa_result(
        &mut self,
        zone: &Name,
        secondary: SocketAddr,
        result: SoaQueryResult,
        now: Instant,
    ) {
        let key = (zone.clone(), secondary);
        let Some(state) = self.secondaries.get_mut(&key) else { return };
        state.last_result = Some(result);
        match result {
            SoaQueryResult::Serial(serial) => {
                let transfers = self.zones.get(zone).map(|zone| zone.current_version.transfers());
                let fetched = transfers.and_then(|transfers| transfers.last_transfer(secondary.ip()));
                if state.is_foreign_serial(serial, fetched) {
                    state.foreign_serial_at = Some(now);
                    self.own.remove(&key);
                }
                state.reported_serial = Some((serial, now));
            }
            SoaQueryResult::NoZone => state.reported_serial = None,
            SoaQueryResult::Undisclosed => {}
            // Once the secondary is back, it gets a NOTIFY immediately.
            SoaQueryResult::NoResponse => state.last_renotify = None,
        }
    }

    /// Returns whether to send another NOTIFY to a secondary that responds to SOA queries but lags, and if so
    /// records the attempt. Otherwise, one that was down when the zone changed might not check again until
    /// the SOA's `retry` or `refresh` interval expires.
    pub fn needs_notify(
        &mut self,
        zone: &Name,
        secondary: SocketAddr,
        has_other_primaries: bool,
        now: Instant,
    ) -> bool {
        let key = (zone.clone(), secondary);
        let state = self.secondaries.get_mut(&key);
        let Some((state, zone)) = state.zip(self.zones.get(zone)) else { return false };
        let problem = state.diagnose(zone, secondary, has_other_primaries && !self.own.contains(&key), now);
        if !matches!(problem, Some(SecondaryProblem::Behind(_) | SecondaryProblem::NoZone))
            || state.last_result == Some(SoaQueryResult::NoResponse)
        {
            return false;
        }
        let attempts = match state.last_renotify {
            Some((time, attempts))
                if now.saturating_duration_since(time) < TRANSFER_DEADLINE * (1 << attempts) =>
            {
                return false;
            }
            Some((_, attempts)) => attempts + 1,
            None => 0,
        };
        state.last_renotify = Some((now, attempts.min(NOTIFY_BACKOFF_MAX)));
        true
    }

    /// Records whether a secondary accepted a NOTIFY.
    pub fn record_notify_result(
        &mut self,
        zone: &Name,
        secondary: SocketAddr,
        is_accepted: bool,
        now: Instant,
    ) {
        // The first NOTIFY may precede the first call to `sync_with_snapshot`.
        let state =
            self.secondaries.entry((zone.clone(), secondary)).or_insert_with(|| SecondaryState::new(now));
        state.rejects_notify = !is_accepted;
    }

    /// Reevaluates all secondaries and returns those that have been out of sync with a zone for longer than a
    /// grace period. `has_other_primaries` means that other primaries may serve the same zones with their own
    /// serials.
    pub fn collect_lagging(&mut self, has_other_primaries: bool, now: Instant) -> Vec<LaggingSecondary> {
        let mut problems: BTreeMap<SocketAddr, Vec<(&Name, SecondaryProblem, Instant)>> = BTreeMap::new();
        for (key, state) in &mut self.secondaries {
            let (name, address) = key;
            let Some(zone) = self.zones.get(name) else { continue };
            let problem = state.diagnose(zone, *address, has_other_primaries && !self.own.contains(key), now);
            if problem.is_none() {
                state.last_renotify = None;
            }
            state.problem = match (problem, state.problem) {
                // The kind of problem may change without restarting the timer.
                (Some(problem), Some((_, since))) => Some((problem, since)),
                (problem, _) => problem.map(|problem| (problem, now)),
            };
            if let Some((problem, since)) = state.problem {
                let grace_period = if matches!(problem, SecondaryProblem::Ahead(_)) {
                    AHEAD_GRACE_PERIOD
                } else {
                    PROBLEM_GRACE_PERIOD
                };
                if now.saturating_duration_since(since) >= grace_period {
                    problems.entry(*address).or_default().push((name, problem, since));
                }
            }
        }

        let summarize = |(address, mut zones): (SocketAddr, Vec<(&Name, SecondaryProblem, Instant)>)| {
            zones.sort_by_key(|&(name, ..)| name);
            let (name, problem, _) = zones[0];
            let serial = self.zones[name].current_version.serial();
            let since = zones.iter().map(|(.., since)| *since).min().unwrap_or(now);
            LaggingSecondary {
                address,
                description: problem.describe(name, serial),
                other_zone_count: zones.len() - 1,
                since,
            }
        };
        problems.into_iter().map(summarize).collect()
    }
}

impl SerialHistory {
    /// Also discards the serials that were replaced more than `TRANSFER_DEADLINE` ago.
    fn record_version(&mut self, version: &Arc<ZoneVersion>, now: Instant) {
        if self.published.is_empty() || !Arc::ptr_eq(&self.current_version, version) {
            let serial = version.serial();
            let is_repeated = self.published.last().is_some_and(|last| last.serial == serial);
            self.published.push(PublishedSerial { serial, since: now, is_repeated });
            self.current_version = Arc::clone(version);
        }
        let is_expired =
            |next: &PublishedSerial| now.saturating_duration_since(next.since) >= TRANSFER_DEADLINE;
        let old = self.published.iter().skip(1).take_while(|next| is_expired(next)).count();
        self.published.drain(..old);
    }

    /// Returns whether `serial` is current or was replaced only recently. `fetched` is the secondary's last
    /// transfer from this server, which matters if a serial was reused.
    fn is_acceptable_serial(&self, serial: u32, fetched: Option<(u32, Instant)>) -> bool {
        let is_current = |published: &PublishedSerial| {
            let has_fetched = || {
                fetched
                    .is_some_and(|(fetched_serial, time)| fetched_serial == serial && time >= published.since)
            };
            published.serial == serial && (!published.is_repeated || has_fetched())
        };
        // `sync_with_snapshot` does not see every serial.
        let is_between = || {
            let first = self.published.first();
            let last = self.published.last();
            first.zip(last).is_some_and(|(first, last)| {
                is_newer_serial(serial, first.serial) && is_newer_serial(last.serial, serial)
            })
        };
        self.published.iter().any(is_current) || is_between()
    }
}

impl SecondaryState {
    fn new(now: Instant) -> SecondaryState {
        SecondaryState {
            tracked_since: now,
            last_result: None,
            reported_serial: None,
            foreign_serial_at: None,
            rejects_notify: false,
            last_renotify: None,
            problem: None,
        }
    }

    /// Returns whether the secondary has advanced to `serial` without `fetched`, its last transfer from this server.
    fn is_foreign_serial(&self, serial: u32, fetched: Option<(u32, Instant)>) -> bool {
        let Some((previous, reported_at)) = self.reported_serial else { return false };
        is_newer_serial(serial, previous)
            && fetched.is_none_or(|(fetched_serial, time)| {
                is_newer_serial(serial, fetched_serial) && time < reported_at
            })
    }

    /// Returns `None` if the secondary is in sync or it is too early to tell.
    fn diagnose(
        &self,
        zone: &SerialHistory,
        address: SocketAddr,
        may_have_other_primary: bool,
        now: Instant,
    ) -> Option<SecondaryProblem> {
        let is_old = |since: Instant| now.saturating_duration_since(since) >= TRANSFER_DEADLINE;
        if !is_old(self.tracked_since) || !is_old(zone.published.first()?.since) {
            return None;
        }
        let result = self.last_result?;
        let fetched = zone.current_version.transfers().last_transfer(address.ip());
        let last = [self.reported_serial, fetched].into_iter().flatten().max_by_key(|(_, time)| *time);
        let Some((serial, _)) = last.filter(|_| result != SoaQueryResult::NoZone) else {
            return match result {
                SoaQueryResult::NoZone => Some(SecondaryProblem::NoZone),
                SoaQueryResult::NoResponse => Some(SecondaryProblem::Unresponsive),
                _ => self.rejects_notify.then_some(SecondaryProblem::RejectsNotify),
            };
        };
        // A secondary of another primary has serials that this server never issues.
        let follows_another = zone.has_generated_serials && may_have_other_primary;
        if follows_another || zone.is_acceptable_serial(serial, fetched) {
            return None;
        }
        let current = zone.current_version.serial();
        Some(match serial {
            _ if serial == current => SecondaryProblem::StaleContent,
            _ if is_newer_serial(serial, current) => SecondaryProblem::Ahead(serial),
            _ => SecondaryProblem::Behind(serial),
        })
    }
}

impl SecondaryProblem {
    /// Describes the problem for a zone whose current serial is `serial`, phrased to follow the secondary's
    /// name in a sentence.
    fn describe(self, zone: &Name, serial: u32) -> String {
        match self {
            SecondaryProblem::Behind(secondary_serial) => {
                format!("has serial {secondary_serial} for {zone}, but the current serial is {serial}")
            }
            SecondaryProblem::Ahead(secondary_serial) => {
                format!(
                    "has serial {secondary_serial} for {zone}, but the current serial is only {serial}; the \
                     secondary will ignore changes until the zone's serial exceeds {secondary_serial}"
                )
            }
            SecondaryProblem::StaleContent => {
                format!(
                    "has stale records for {zone} despite having the current serial {serial}; the secondary \
                     will ignore changes until the serial is increased"
                )
            }
            SecondaryProblem::NoZone => format!("does not serve {zone}"),
            SecondaryProblem::Unresponsive => {
                format!("is not responding and has not transferred serial {serial} of {zone}")
            }
            SecondaryProblem::RejectsNotify => {
                format!("rejects NOTIFY and has not transferred serial {serial} of {zone}")
            }
        }
    }
}

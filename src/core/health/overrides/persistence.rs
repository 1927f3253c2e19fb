//! Preserves overrides across restarts and wall clock steps. The state file stores expiry times as wall-clock
//! times, and the wall clock may be wrong after boot.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{MAX_OVERRIDES, OverrideEvent, OverrideStage, OverrideStore, RuntimeOverride, ScheduledStart};
use crate::health::clock_step::ClockStep;

/// How long an override that expired by the wall clock stays in the state file, in case that clock was ahead.
const CLOCK_EXPIRED_RETENTION: Duration = Duration::from_hours(24);

/// A runtime override and its lifecycle state.
#[derive(Clone, Debug, PartialEq)]
pub struct OverrideEntry {
    pub runtime: Arc<RuntimeOverride>,
    /// The last stage that the override reached before it ended: scheduled, active or expiring.
    pub stage: OverrideStage,
    /// Whether the override's expiry has been reported. Set only for the state file, which keeps some
    /// overrides for a day after they expire.
    pub is_expiry_reported: bool,
    /// How the override follows the wall clock. If `None`, it does not, and lasts for its requested duration.
    /// If `Some`, it was scheduled or restored, and expires by the wall clock. The value is how far that
    /// clock was behind the override's creation time at startup. The override then expires as if it had been
    /// set at startup, until the clock is set forward by more than that.
    pub clock_lag: Option<Duration>,
}

impl OverrideEntry {
    /// The entry is scheduled if it has a start time, and active otherwise.
    pub(super) fn new(runtime: RuntimeOverride) -> OverrideEntry {
        let (stage, clock_lag) = match runtime.scheduled_start {
            Some(_) => (OverrideStage::Scheduled, Some(Duration::ZERO)),
            None => (OverrideStage::Active, None),
        };
        OverrideEntry { runtime: Arc::new(runtime), stage, is_expiry_reported: false, clock_lag }
    }

    pub(super) fn has_started(&self) -> bool {
        self.stage != OverrideStage::Scheduled
    }

    /// The override that started last wins. The nameservers of a fleet receive overrides in different orders,
    /// but must sort them identically.
    pub(super) fn sorts_before(&self, other: &OverrideEntry) -> bool {
        match (self.has_started(), other.has_started(), self.runtime.fleet_sort_key()) {
            (true, true, Some(sort_key)) => other.runtime.fleet_sort_key() > Some(sort_key),
            (true, true, None) | (false, false, _) => other.runtime.start_time() > self.runtime.start_time(),
            (has_started, ..) => has_started,
        }
    }

    /// Shifts the start and end, if they depend on the wall clock.
    fn apply_clock_step(&mut self, step: ClockStep) {
        let Some(clock_lag) = self.clock_lag else { return };
        let shift = |time: Instant| match step {
            ClockStep::Back(amount) => time.checked_add(amount).unwrap_or(time),
            ClockStep::Ahead(amount) => time.checked_sub(amount.saturating_sub(clock_lag)).unwrap_or(time),
        };
        let runtime = Arc::make_mut(&mut self.runtime);
        runtime.scheduled_start = runtime.scheduled_start.map(|scheduled_start| ScheduledStart {
            instant: shift(scheduled_start.instant),
            ..scheduled_start
        });
        runtime.until = runtime.until.map(shift);
        if let ClockStep::Ahead(amount) = step {
            self.clock_lag = Some(clock_lag.saturating_sub(amount));
        }
    }

    /// Keeps an override that had started before a restart active, although the wall clock may be behind
    /// until the first NTP response.
    fn clamp_start_to(mut self, now: Instant) -> OverrideEntry {
        if self.has_started()
            && let Some(scheduled_start) = &mut Arc::make_mut(&mut self.runtime).scheduled_start
        {
            scheduled_start.instant = scheduled_start.instant.min(now);
        }
        self
    }
}

impl OverrideStore {
    /// Also includes the overrides that expired by the wall clock within the last day, in case that clock was
    /// ahead.
    pub fn to_stored(&self, now: Instant) -> Vec<OverrideEntry> {
        let is_recent = |entry: &&OverrideEntry| {
            entry
                .runtime
                .until
                .is_some_and(|until| now.saturating_duration_since(until) < CLOCK_EXPIRED_RETENTION)
        };
        let with_flag = |is_expiry_reported: bool| {
            move |entry: &OverrideEntry| OverrideEntry { is_expiry_reported, ..entry.clone() }
        };
        let clock_expired = self.clock_expired.iter().filter(is_recent).map(with_flag(true));
        self.current.iter().map(with_flag(false)).chain(clock_expired).collect()
    }

    /// Restored overrides expire by the corrected clock, and scheduled ones start and expire by it. An
    /// override that had expired only because the clock was ahead is reactivated.
    pub fn apply_clock_step(&mut self, step: ClockStep, now: Instant, events: &mut Vec<OverrideEvent>) {
        self.current.iter_mut().chain(&mut self.clock_expired).for_each(|entry| entry.apply_clock_step(step));
        // These started or expired because the clock was ahead.
        let is_early = |entry: &mut OverrideEntry| {
            entry.has_started()
                && entry.runtime.scheduled_start.is_some_and(|scheduled_start| scheduled_start.instant > now)
        };
        let early = self.current.extract_if(.., is_early);
        let revived = self.clock_expired.extract_if(.., |entry| !entry.runtime.is_expired(now));
        let moved: Vec<OverrideEntry> = early.chain(revived.map(|entry| entry.clamp_start_to(now))).collect();
        for entry in moved {
            let is_early = entry.runtime.start_time() > now;
            let stage = if is_early { OverrideStage::Scheduled } else { OverrideStage::Active };
            self.insert_entry(OverrideEntry { stage, ..entry }, events);
        }
        self.save_clock_expired(now);
    }

    /// Overrides that have expired in the meantime are removed and reported by the next
    /// [`advance_time`](OverrideStore::advance_time).
    pub fn restore(&mut self, stored: impl IntoIterator<Item = OverrideEntry>, now: Instant) {
        let stored = stored.into_iter().take(2 * MAX_OVERRIDES).map(|stored| stored.clamp_start_to(now));
        (self.clock_expired, self.current) =
            stored.partition(|stored| stored.is_expiry_reported && stored.runtime.is_expired(now));
        self.current.truncate(MAX_OVERRIDES);
        self.current.sort_by_key(|stored| (!stored.has_started()).then(|| stored.runtime.start_time()));
        self.save_clock_expired(now);
    }

    /// Saves a copy of each operator override that has just expired by the wall clock, so that it can be
    /// reactivated if that clock turns out to be ahead. Sets the original's expiry time to `now`.
    fn save_clock_expired(&mut self, now: Instant) {
        let is_clock_expired =
            |entry: &&mut OverrideEntry| entry.clock_lag.is_some() && entry.runtime.is_expired(now);
        let ended = self.current.iter_mut().filter(is_clock_expired).map(|entry| {
            let ended = entry.clone();
            Arc::make_mut(&mut entry.runtime).until = Some(now);
            ended
        });
        self.clock_expired.splice(..0, ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::overrides::tests::{make_override, set_override};
    use crate::health::overrides::{ClearScope, NodeSelector, OverrideChange};
    use crate::topology::cluster::OverrideKind;

    #[test]
    fn overrides_survive_a_restart_and_those_that_expired_meanwhile_are_reported() {
        let start = Instant::now() + Duration::from_secs(100);
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        overrides.apply_change(set_override("sin", OverrideKind::Drain, start, Some(60)), &mut events);
        overrides.apply_change(set_override("sin/sin-1", OverrideKind::Up, start, None), &mut events);
        let now = start + Duration::from_secs(10);
        let stored = overrides.to_stored(now);
        let age_and_remaining = |runtime: &RuntimeOverride| {
            ((now - runtime.since).as_secs(), runtime.until.map(|until| (until - now).as_secs()))
        };
        let times: Vec<_> = stored.iter().map(|stored| age_and_remaining(&stored.runtime)).collect();
        assert_eq!(times, [(10, Some(50)), (10, None)]);
        let mut restarted = OverrideStore::default();
        let later = start + Duration::from_secs(60);
        restarted.restore(stored, later);
        events.clear();
        restarted.advance_time(later, &mut events);
        assert_eq!(events.iter().map(|event| event.stage).collect::<Vec<_>>(), [OverrideStage::Expired]);
        assert_eq!(
            restarted.active_overrides().map(|runtime| runtime.kind).collect::<Vec<_>>(),
            [OverrideKind::Up]
        );
    }

    #[test]
    fn clock_that_is_ahead_at_startup_does_not_expire_overrides_permanently() {
        let start = Instant::now() + Duration::from_secs(100);
        let minutes = |m: u64| Duration::from_secs(60 * m);
        // As read at startup.
        let stored_entry = |target: &str, expired_ago| OverrideEntry {
            runtime: Arc::new(make_override(
                target,
                OverrideKind::Drain,
                start - minutes(200),
                Some(start - expired_ago),
            )),
            stage: OverrideStage::Active,
            is_expiry_reported: false,
            clock_lag: Some(Duration::ZERO),
        };
        // The first has two hours left, but the clock is three hours ahead. The second really expired an hour
        // ago.
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        overrides.restore([stored_entry("sin", minutes(60)), stored_entry("fra", minutes(240))], start);
        overrides.advance_time(start, &mut events);
        assert_eq!(events.iter().map(|event| event.stage).collect::<Vec<_>>(), [OverrideStage::Expired; 2]);
        // Another restart keeps them, and reports nothing twice.
        let mut restarted = OverrideStore::default();
        restarted.restore(overrides.to_stored(start + minutes(1)), start + minutes(1));
        for overrides in [&mut overrides, &mut restarted] {
            events.clear();
            overrides.advance_time(start + minutes(2), &mut events);
            assert!(events.is_empty(), "{events:?}");
            overrides.apply_clock_step(ClockStep::Back(minutes(180)), start + minutes(2), &mut events);
            assert_eq!(events.iter().map(|event| event.stage).collect::<Vec<_>>(), [OverrideStage::Active]);
            let active: Vec<_> = overrides
                .active_overrides()
                .map(|runtime| (runtime.target.to_string(), runtime.until))
                .collect();
            assert_eq!(active, [("sin".to_owned(), Some(start + minutes(120)))]);
            // An override set since startup is newer, so it wins.
            let mut newer = OverrideStore::default();
            let reported = OverrideEntry { is_expiry_reported: true, ..stored_entry("sin", minutes(60)) };
            newer.restore([reported], start);
            newer.apply_change(set_override("sin/sin-1", OverrideKind::Up, start, None), &mut events);
            newer.apply_clock_step(ClockStep::Back(minutes(180)), start + minutes(2), &mut events);
            assert_eq!(newer.active_overrides().last().unwrap().kind, OverrideKind::Up);
            // A cleared override is dropped.
            overrides.apply_change(
                OverrideChange::Clear(NodeSelector::parse("fra").unwrap(), ClearScope::All),
                &mut events,
            );
            assert_eq!(overrides.to_stored(start + minutes(2)).len(), 1);
        }
    }

    #[test]
    fn daily_restarts_report_an_expiry_once_and_keep_only_the_indefinite_override() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        overrides.apply_change(set_override("sin", OverrideKind::Drain, start, Some(60)), &mut Vec::new());
        overrides.apply_change(set_override("fra", OverrideKind::Down, start, None), &mut Vec::new());
        let mut stored = overrides.to_stored(start);
        let mut events = Vec::new();
        let counts = [1, 2, 3, 4000].map(|days: u32| {
            let now = start + days * CLOCK_EXPIRED_RETENTION;
            let mut restarted = OverrideStore::default();
            restarted.restore(stored.clone(), now);
            restarted.advance_time(now, &mut events);
            assert!(restarted.active_overrides().map(|runtime| runtime.kind).eq([OverrideKind::Down]));
            stored = restarted.to_stored(now);
            stored.len()
        });
        assert_eq!(counts[1..], [1; 3]);
        assert_eq!(events.iter().map(|event| event.stage).collect::<Vec<_>>(), [OverrideStage::Expired]);
    }
}

//! Overrides that begin at a set time, in virtual time: their beginnings and ends, restarts, and a wall clock that is wrong or set.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use steerdns::health::clock_step::ClockStep;
use steerdns::health::overrides::{
    ClearScope, FleetStamp, NodeSelector, OverrideChange, OverrideEvent, OverrideStore, RuntimeOverride,
    ScheduledStart,
};
use steerdns::io::state;
use steerdns::places::cluster::OverrideKind::{self, Drain, Up};
use steerdns::places::cluster::{Cluster, Node};
use steerdns::places::geo::location::GeoPoint;

/// What the wall clock shows at the start.
const SHOWN_S: u64 = 1_800_000_000;

/// Overrides in virtual time, in minutes since the start.
struct Life {
    overrides: OverrideStore,
    start: Instant,
    events: Vec<(u64, String)>,
}

fn minutes(minutes: u64) -> Duration {
    Duration::from_secs(60 * minutes)
}

impl Life {
    fn new() -> Life {
        let start = Instant::now() + minutes(1000);
        Life { overrides: OverrideStore::default(), start, events: Vec::new() }
    }

    /// Gives an override at `now` that begins at `begins`; the clock is right.
    fn give(&mut self, now: u64, kind: OverrideKind, begins: Option<u64>, length: Option<u64>) {
        self.change(now, OverrideChange::Set(self.live(now, kind, begins, length)));
    }

    fn live(
        &self,
        now: u64,
        kind: OverrideKind,
        begins: Option<u64>,
        length: Option<u64>,
    ) -> RuntimeOverride {
        let (since, shown) = (self.start + minutes(now), Duration::from_secs(SHOWN_S) + minutes(now));
        let unix_ms = |at: u64| (SHOWN_S + 60 * at) * 1000;
        let begins = begins.map(|at| ScheduledStart::new(unix_ms(at), shown, since));
        let until = length.map(|length| begins.map_or(since, |begins| begins.instant) + minutes(length));
        let (target, why, who) = (NodeSelector::parse("sin").unwrap(), "kernel".into(), "ana".into());
        RuntimeOverride {
            target,
            kind,
            reason: why,
            operator: who,
            since,
            scheduled_start: begins,
            until,
            stamp: None,
        }
    }

    fn change(&mut self, now: u64, change: OverrideChange) {
        let mut events = Vec::new();
        self.overrides.apply_change(change, &mut events);
        self.overrides.advance_time(self.start + minutes(now), &mut events);
        self.note(now, events);
    }

    fn note(&mut self, now: u64, events: Vec<OverrideEvent>) {
        let word =
            |event: &OverrideEvent| format!("{} {}", event.runtime.kind.keyword(), event.stage.as_str());
        self.events.extend(events.iter().map(|event| (now, word(event))));
    }

    /// What is in force at `now`.
    fn at(&mut self, now: u64) -> Option<OverrideKind> {
        let mut events = Vec::new();
        self.overrides.advance_time(self.start + minutes(now), &mut events);
        self.note(now, events);
        let node = Node { key: "sin-1".into(), addresses: Vec::new(), weight: 1, static_override: None };
        let sin = Cluster::new("sin", GeoPoint::new(1.35, 103.82).unwrap(), vec![node]);
        self.overrides.effective_override(&sin, &sin.nodes[0]).map(|effective| effective.kind)
    }

    fn step(&mut self, now: u64, step: ClockStep) {
        let mut events = Vec::new();
        self.overrides.apply_clock_step(step, self.start + minutes(now), &mut events);
        self.note(now, events);
    }

    /// Stops at one time and starts at another, when the wall clock is `ahead` by so many minutes.
    fn restart(&mut self, stop: u64, start: u64, ahead: i64) {
        let directory = tempfile::tempdir().unwrap();
        let wall = |now: u64, ahead: i64| -> SystemTime {
            UNIX_EPOCH + minutes((SHOWN_S / 60 + now).checked_add_signed(ahead).unwrap())
        };
        let [stopped, started] = [stop, start].map(|now| self.start + minutes(now));
        let kept = self.overrides.to_stored(stopped);
        state::write_overrides(directory.path(), &kept, wall(stop, 0), stopped).unwrap();
        let (kept, problems) = state::read_overrides(directory.path(), wall(start, ahead), started);
        assert!(problems.is_empty(), "{problems:?}");
        self.overrides = OverrideStore::default();
        self.overrides.restore(kept, started);
    }

    fn told(&mut self) -> Vec<(u64, String)> {
        std::mem::take(&mut self.events)
    }
}

fn events<const N: usize>(events: [(u64, &str); N]) -> Vec<(u64, String)> {
    events.map(|(at, what)| (at, what.to_owned())).into()
}

#[test]
fn a_scheduled_override_is_in_force_from_its_beginning_to_its_end() {
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    assert_eq!([99, 100, 159, 160].map(|now| life.at(now)), [None, Some(Drain), Some(Drain), None]);
    let expected =
        [(0, "drain scheduled"), (100, "drain given"), (159, "drain ending"), (160, "drain expired")];
    assert_eq!(life.told(), events(expected));
}

#[test]
fn the_one_that_began_last_counts_and_the_older_one_counts_again_after_its_end() {
    let mut life = Life::new();
    life.give(0, Up, Some(100), Some(60));
    life.give(10, Drain, None, None);
    assert_eq!([10, 100, 160].map(|now| life.at(now)), [Some(Drain), Some(Up), Some(Drain)]);
    // A new one at once counts, too, while a scheduled one stands; that is in force again after the new one.
    life.give(200, Up, Some(300), None);
    assert_eq!(life.at(300), Some(Up));
    life.give(310, Drain, None, Some(20));
    assert_eq!([310, 330].map(|now| life.at(now)), [Some(Drain), Some(Up)]);
}

#[test]
fn the_same_time_replaces_and_clearing_a_target_clears_what_is_scheduled_for_it() {
    let mut life = Life::new();
    life.give(0, Drain, Some(100), None);
    life.give(1, Up, Some(100), None);
    life.give(2, Drain, Some(200), None);
    life.give(3, Drain, None, None);
    let scheduled =
        |life: &Life| life.overrides.scheduled_overrides().map(|live| live.kind).collect::<Vec<_>>();
    assert_eq!((scheduled(&life), life.overrides.active_overrides().count()), (vec![Up, Drain], 1));
    life.told();
    life.change(4, OverrideChange::Clear(NodeSelector::parse("sin").unwrap(), ClearScope::All));
    assert_eq!(life.told(), events([(4, "drain cleared"), (4, "up cleared"), (4, "drain cleared")]));
    assert_eq!([100, 200].map(|now| life.at(now)), [None; 2]);
}

#[test]
fn it_survives_restarts_before_during_and_after_its_beginning() {
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    life.restart(10, 20, 0);
    assert_eq!(life.at(99), None);
    // It begins while the server is away.
    life.told();
    life.restart(99, 110, 0);
    assert_eq!((life.at(110), life.told()), (Some(Drain), events([(110, "drain given")])));
    // What was given since is newer, also after another restart, which reports nothing again.
    life.give(120, Up, None, None);
    life.told();
    life.restart(121, 122, 0);
    assert_eq!((life.at(122), life.told()), (Some(Up), vec![]));
    // Its whole time passes while the server is away.
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    life.told();
    life.restart(10, 200, 0);
    assert_eq!((life.at(200), life.told()), (None, events([(200, "drain expired")])));
}

#[test]
fn it_begins_by_the_wall_clock_however_that_is_set() {
    // Given while the clock was right: the clock is set ahead, and back again.
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    life.step(10, ClockStep::Ahead(minutes(50)));
    assert_eq!([49, 50].map(|now| life.at(now)), [None, Some(Drain)]);
    life.told();
    life.step(51, ClockStep::Back(minutes(50)));
    assert_eq!(life.told(), events([(51, "drain scheduled")]));
    assert_eq!([51, 99, 100, 159, 160].map(|now| life.at(now)), [None, None, Some(Drain), Some(Drain), None]);
    // A clock that is a day ahead for a moment ends nothing for good.
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    life.step(10, ClockStep::Ahead(minutes(1440)));
    assert_eq!(life.at(11), None);
    life.step(12, ClockStep::Back(minutes(1440)));
    assert_eq!([12, 99, 100, 160].map(|now| life.at(now)), [None, None, Some(Drain), None]);
}

#[test]
fn a_clock_that_is_wrong_after_boot_neither_loses_nor_ends_it() {
    for (ahead, step) in [
        (-1_000_000, ClockStep::Ahead(minutes(1_000_000))), // no battery: years behind
        (1440, ClockStep::Back(minutes(1440))),
    ] {
        let mut life = Life::new();
        life.give(0, Drain, Some(100), Some(60));
        life.restart(10, 20, ahead);
        life.at(20);
        life.step(21, step);
        assert_eq!([21, 99, 100, 160].map(|now| life.at(now)), [None, None, Some(Drain), None], "{ahead}");
    }
    // One that had begun stays in force while the clock is behind.
    let mut life = Life::new();
    life.give(0, Drain, Some(100), Some(60));
    life.at(100);
    life.restart(110, 120, -1_000_000);
    assert_eq!(life.at(120), Some(Drain));
    life.step(121, ClockStep::Ahead(minutes(1_000_000)));
    assert_eq!([121, 159, 160].map(|now| life.at(now)), [Some(Drain), Some(Drain), None]);
}

#[test]
fn in_a_fleet_the_order_is_that_of_the_beginnings_in_whatever_order_they_are_heard() {
    for is_reversed in [false, true] {
        let mut life = Life::new();
        let of = |live: RuntimeOverride, minute: u64| {
            let clock = (SHOWN_S + 60 * minute) * 1_000_000;
            OverrideChange::Set(RuntimeOverride {
                stamp: Some(FleetStamp { clock, author: "ns1".into() }),
                ..live
            })
        };
        let mut heard = [of(life.live(0, Up, Some(100), None), 0), of(life.live(0, Drain, None, None), 50)];
        if is_reversed {
            heard.reverse();
        }
        heard.into_iter().for_each(|change| life.change(200, change));
        assert_eq!(life.at(200), Some(Up), "it began last");
        let cleared = SHOWN_S + 60 * 100;
        let clear = |reach| OverrideChange::Clear(NodeSelector::parse("sin").unwrap(), reach);
        life.change(201, clear(ClearScope::Fleet(Some(cleared * 1000))));
        assert_eq!(life.at(201), Some(Drain));
        life.change(202, clear(ClearScope::Fleet(None)));
        assert_eq!(life.at(202), None);
    }
}

#[test]
fn an_override_keeps_its_end_when_the_clock_was_years_behind_after_boot() {
    let mut life = Life::new();
    life.give(0, Drain, None, Some(60));
    life.restart(10, 20, -1_000_000);
    assert_eq!(life.at(20), Some(Drain));
    life.step(21, ClockStep::Ahead(minutes(1_000_000)));
    assert_eq!([21, 59, 60].map(|now| life.at(now)), [Some(Drain), Some(Drain), None]);
    // If the clock stays wrong, it lasts no longer than it was given for.
    let mut life = Life::new();
    life.give(0, Drain, None, Some(60));
    life.restart(10, 20, -1_000_000);
    assert_eq!([79, 80].map(|now| life.at(now)), [Some(Drain), None]);
}

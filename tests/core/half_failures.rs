//! A simulated year of servers that fail some requests and answer the others: is each found, and is nobody else blamed?
//!
//! A day has its bad hour and one that is calm, since more of those would tell nothing new. By default two days; with `STEERDNS_LONG=1` a
//! year. `-- --nocapture` prints the figures.

use std::time::Duration;

use steerdns::health::check::{CheckKind, HealthCheck, HoldDown};

use crate::probing::{Dying, Faulty, HTTP, Loss, Path, World, check};

const HOUR: u64 = 3600;
const DAY: u64 = 2 * HOUR;
/// A server is looked at so often, in seconds: one that leaves the answers stays out for at least as long.
const STEP: u64 = 5;
/// When a server restarts, on its day of the week.
const RESTART: u64 = DAY - 900;
/// What goes wrong for an hour a day with the first servers. The last one has nothing but the noise.
const FAULTS: [(&str, Faulty); 6] = [
    ("one request in four fails", Faulty::Chance(0.25)),
    ("one request in two fails", Faulty::Chance(0.5)),
    ("one worker of two fails", Faulty::Worker(2)),
    ("one worker of four fails", Faulty::Worker(4)),
    ("one worker of two hangs", Faulty::Hanging(2)),
    ("one worker of four hangs", Faulty::Hanging(4)),
];
const SERVERS: u32 = FAULTS.len() as u32 + 1;
/// A server that works again may count as down for so long: the longest hold-down, and probes without a lapse.
const BACK_WITHIN: u64 = 900;

/// What became of a server.
#[derive(Clone, Copy, Debug, Default)]
struct Fate {
    /// Bad hours in which it never left the answers, and all.
    missed: u32,
    hours: u32,
    /// Seconds of these hours in which it was in the answers.
    answered_s: u64,
    /// The longest time until it left them.
    slowest_s: u64,
    /// How many times it left them while it was well.
    false_deaths: u32,
}

/// A server in the answers or out of them, by one way to judge it.
#[derive(Clone, Copy, Debug, Default)]
struct Judged {
    fate: Fate,
    is_out: bool,
    /// Whether it left the answers within this bad hour.
    was_out: bool,
}

impl Judged {
    /// Takes a step. `bad_s`: how long it has failed some requests; `is_excused`: it was, or had just been, at fault or restarting.
    fn see(&mut self, is_out: bool, bad_s: Option<u64>, is_excused: bool) {
        let left = is_out && !std::mem::replace(&mut self.is_out, is_out);
        let Some(bad_s) = bad_s else {
            self.fate.false_deaths += u32::from(left && !is_excused);
            return;
        };
        if bad_s == 0 {
            (self.fate.hours, self.was_out) = (self.fate.hours + 1, false);
        }
        if is_out && !self.was_out {
            (self.was_out, self.fate.slowest_s) = (true, self.fate.slowest_s.max(bad_s));
        }
        self.fate.answered_s += if is_out { 0 } else { STEP };
        self.fate.missed += u32::from(bad_s == HOUR - STEP && !self.was_out);
    }
}

/// Lets days pass. Returns the fates of all servers: by failures in a row alone, and with the share of failures.
fn live(days: u64) -> Vec<[Fate; 2]> {
    let hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
    // An agent connects before it answers, as http does.
    let how = HealthCheck { hold_down, kind: CheckKind::Agent, ..check(1000, 2500, 5, 5) };
    // One probe in a thousand meets a lost packet.
    let path =
        Path { loss: Loss::Even(0.000_25), rtt: Duration::from_millis(20), jitter: 0.3, answers: HTTP };
    let mut world = World::new(SERVERS, how, path, 7);
    world.run(Duration::from_secs(60));
    let mut judged = vec![[Judged::default(); 2]; SERVERS as usize];
    for now_s in (0..days * DAY).step_by(STEP as usize) {
        let (day, second) = (now_s / DAY, now_s % DAY);
        // One server restarts each day.
        let restarts = |server| day % 7 == u64::from(server) % 7 && second >= RESTART;
        for server in 0..SERVERS {
            let fault = FAULTS.get(server as usize).map(|(_, fault)| *fault);
            match second {
                0 => world.fault(server, fault),
                HOUR => world.fault(server, None),
                RESTART if restarts(server) => world.kill(server, Dying::Refusing),
                s if s == RESTART + 2 * STEP => world.revive(server),
                _ => {}
            }
        }
        world.run(Duration::from_secs(STEP));
        for server in 0..SERVERS {
            let is_faulty = (server as usize) < FAULTS.len();
            let bad_s = Some(second).filter(|second| is_faulty && *second < HOUR);
            let is_excused = restarts(server) || is_faulty && second < HOUR + BACK_WITHIN;
            let tracker = world.tracker(server);
            let is_held = tracker.flap_state().1.is_some_and(|until| until > world.now);
            let [in_a_row, with_share] = &mut judged[server as usize];
            in_a_row.see(!tracker.is_passing() || is_held, bad_s, is_excused);
            with_share.see(world.down(server), bad_s, is_excused);
        }
    }
    judged.into_iter().map(|ways| ways.map(|judged| judged.fate)).collect()
}

#[test]
fn a_server_that_fails_some_requests_leaves_the_answers_and_a_well_one_stays() {
    let days = if std::env::var("STEERDNS_LONG").as_deref() == Ok("1") { 365 } else { 2 };
    let fates = live(days);
    println!("{days} days, an hour of each bad; the share of failures counts: before -> now");
    for ((what, _), [before, now]) in FAULTS.iter().zip(&fates) {
        println!(
            "{what:>26}: hours missed {:>3} -> {:>3} of {}, out after {:>4} -> {:>3} s at most, in answers {:>3.0} % -> {:>3.1} % of them",
            before.missed,
            now.missed,
            now.hours,
            before.slowest_s,
            now.slowest_s,
            percent(before),
            percent(now),
        );
    }
    let blamed = |way: usize| fates.iter().map(|ways| ways[way].false_deaths).sum::<u32>();
    println!("{:>26}: {} -> {}", "false deaths", blamed(0), blamed(1));
    for ((what, _), [_, now]) in FAULTS.iter().zip(&fates) {
        assert_eq!((now.missed, u64::from(now.hours)), (0, days), "{what}: {now:?}");
        assert!(percent(now) < 10.0, "{what}: {now:?}");
    }
    assert_eq!(blamed(1), 0, "{fates:?}");
}

/// The share of its bad hours in which a server was in the answers.
fn percent(fate: &Fate) -> f64 {
    100.0 * fate.answered_s as f64 / f64::from(fate.hours.max(1)) / HOUR as f64
}

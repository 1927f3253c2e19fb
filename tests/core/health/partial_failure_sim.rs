//! Simulates a year of servers that fail only some requests. Checks that each one is detected and that there
//! are no false positives.
//!
//! A simulated day has one faulty hour and one quiet hour, since more quiet hours would add nothing. Runs two
//! days by default, or a year with `STEERDNS_LONG=1`. `-- --nocapture` prints the figures.

use std::time::Duration;

use steerdns_core::health::check::{CheckKind, HealthCheck, HoldDown};

use crate::probing::{
    FailureMode, HTTP_SEGMENTS, LossModel, PartialFault, ProbeSimulation, SimPath, tcp_check,
};

const HOUR_SECS: u64 = 3600;
const DAY_SECS: u64 = 2 * HOUR_SECS;
/// The sampling interval. A server that is removed from rotation stays out for at least this long.
const STEP_SECS: u64 = 5;
/// The time of day at which a server restarts, on its day of the week.
const RESTART_AT_SECS: u64 = DAY_SECS - 900;
/// The fault that each of the first servers has for one hour a day. The last server sees only background
/// packet loss.
const FAULTS: [(&str, PartialFault); 6] = [
    ("one request in four fails", PartialFault::RandomErrors(0.25)),
    ("one request in two fails", PartialFault::RandomErrors(0.5)),
    ("one worker of two fails", PartialFault::BrokenWorker(2)),
    ("one worker of four fails", PartialFault::BrokenWorker(4)),
    ("one worker of two hangs", PartialFault::HungWorker(2)),
    ("one worker of four hangs", PartialFault::HungWorker(4)),
];
const SERVER_COUNT: u32 = FAULTS.len() as u32 + 1;
/// How long a recovered server may still count as down: the longest hold-down, plus a run of probes without a
/// failure.
const RECOVERY_SECS: u64 = 900;

/// Detection statistics for one server.
#[derive(Clone, Copy, Debug, Default)]
struct DetectionStats {
    /// Faulty hours during which the server was never removed from rotation.
    missed_hours: u32,
    faulty_hours: u32,
    /// Time in rotation during faulty hours.
    in_rotation_secs: u64,
    /// The longest time from the start of a fault to the removal from rotation.
    max_detection_secs: u64,
    /// How often the server was removed while it was healthy.
    false_positives: u32,
}

/// Tracks whether a server is in rotation under one detection method.
#[derive(Clone, Copy, Debug, Default)]
struct RotationObserver {
    stats: DetectionStats,
    is_out: bool,
    /// Whether the server has been removed during the current faulty hour.
    was_out: bool,
}

impl RotationObserver {
    /// Records one sample. `faulty_secs` is how long the server has been failing some requests, if it is.
    /// `is_excused` means that it is, or recently was, faulty or restarting.
    fn record_sample(&mut self, is_out: bool, faulty_secs: Option<u64>, is_excused: bool) {
        let was_removed = is_out && !std::mem::replace(&mut self.is_out, is_out);
        let Some(faulty_secs) = faulty_secs else {
            self.stats.false_positives += u32::from(was_removed && !is_excused);
            return;
        };
        if faulty_secs == 0 {
            (self.stats.faulty_hours, self.was_out) = (self.stats.faulty_hours + 1, false);
        }
        if is_out && !self.was_out {
            (self.was_out, self.stats.max_detection_secs) =
                (true, self.stats.max_detection_secs.max(faulty_secs));
        }
        self.stats.in_rotation_secs += if is_out { 0 } else { STEP_SECS };
        self.stats.missed_hours += u32::from(faulty_secs == HOUR_SECS - STEP_SECS && !self.was_out);
    }
}

/// Simulates `days` days. Returns two results per server: detection by consecutive failures only, and
/// detection that also uses the failure rate.
fn simulate_days(days: u64) -> Vec<[DetectionStats; 2]> {
    let hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
    // Like an HTTP check, an agent check connects before it gets a response.
    let health_check = HealthCheck { hold_down, kind: CheckKind::Agent, ..tcp_check(1000, 2500, 5, 5) };
    // One probe in a thousand loses a packet.
    let path = SimPath {
        loss: LossModel::Uniform(0.000_25),
        rtt: Duration::from_millis(20),
        jitter: 0.3,
        response_segments: HTTP_SEGMENTS,
    };
    let mut sim = ProbeSimulation::new(SERVER_COUNT, health_check, path, 7);
    sim.run_for(Duration::from_secs(60));
    let mut observers = vec![[RotationObserver::default(); 2]; SERVER_COUNT as usize];
    for now_secs in (0..days * DAY_SECS).step_by(STEP_SECS as usize) {
        let (day, second) = (now_secs / DAY_SECS, now_secs % DAY_SECS);
        // One server restarts each day.
        let restarts = |server| day % 7 == u64::from(server) % 7 && second >= RESTART_AT_SECS;
        for server in 0..SERVER_COUNT {
            let fault = FAULTS.get(server as usize).map(|(_, fault)| *fault);
            match second {
                0 => sim.set_partial_fault(server, fault),
                HOUR_SECS => sim.set_partial_fault(server, None),
                RESTART_AT_SECS if restarts(server) => sim.kill(server, FailureMode::Refusing),
                s if s == RESTART_AT_SECS + 2 * STEP_SECS => sim.revive(server),
                _ => {}
            }
        }
        sim.run_for(Duration::from_secs(STEP_SECS));
        for server in 0..SERVER_COUNT {
            let is_faulty = (server as usize) < FAULTS.len();
            let faulty_secs = Some(second).filter(|second| is_faulty && *second < HOUR_SECS);
            let is_excused = restarts(server) || is_faulty && second < HOUR_SECS + RECOVERY_SECS;
            let tracker = sim.tracker(server);
            let is_held = tracker.flap_state().1.is_some_and(|until| until > sim.now);
            let [consecutive, with_rate] = &mut observers[server as usize];
            consecutive.record_sample(!tracker.is_passing() || is_held, faulty_secs, is_excused);
            with_rate.record_sample(sim.is_down(server), faulty_secs, is_excused);
        }
    }
    observers.into_iter().map(|methods| methods.map(|observer| observer.stats)).collect()
}

#[test]
fn partially_failing_servers_are_removed_and_healthy_ones_stay() {
    let days = if std::env::var("STEERDNS_LONG").as_deref() == Ok("1") { 365 } else { 2 };
    let results = simulate_days(days);
    println!("{days} days with one faulty hour each; consecutive failures only -> with the failure rate");
    for ((description, _), [before, now]) in FAULTS.iter().zip(&results) {
        println!(
            "{description:>26}: hours missed {:>3} -> {:>3} of {}, removed within {:>4} -> {:>3} s, \
             in rotation while faulty {:>3.0}% -> {:>3.1}%",
            before.missed_hours,
            now.missed_hours,
            now.faulty_hours,
            before.max_detection_secs,
            now.max_detection_secs,
            in_rotation_percent(before),
            in_rotation_percent(now),
        );
    }
    let false_positives =
        |method: usize| results.iter().map(|methods| methods[method].false_positives).sum::<u32>();
    println!("{:>26}: {} -> {}", "false positives", false_positives(0), false_positives(1));
    for ((description, _), [_, now]) in FAULTS.iter().zip(&results) {
        assert_eq!((now.missed_hours, u64::from(now.faulty_hours)), (0, days), "{description}: {now:?}");
        assert!(in_rotation_percent(now) < 10.0, "{description}: {now:?}");
    }
    assert_eq!(false_positives(1), 0, "{results:?}");
}

/// Returns the percentage of its faulty hours that a server spent in rotation.
fn in_rotation_percent(stats: &DetectionStats) -> f64 {
    100.0 * stats.in_rotation_secs as f64 / f64::from(stats.faulty_hours.max(1)) / HOUR_SECS as f64
}

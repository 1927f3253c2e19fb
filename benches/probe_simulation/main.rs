//! Produces the simulated figures in benches/README.md: failure detection time and false positive rate of
//! health checks.
//!
//! Run `cargo bench --bench probe_simulation`.

#![allow(clippy::unwrap_used)]

mod simulation;

use std::time::Duration;

use simulation::{
    FailureMode, HTTP_SEGMENTS, LossModel, ProbeSimulation, RTMP_SEGMENTS, SimPath, TCP_SEGMENTS, tcp_check,
};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let hours: u64 = args.first().map_or(1000, |hours| hours.parse().unwrap());
    println!("False deaths, {hours} address-hours each (interval 1 s, timeout 2.5 s, fall 5)");
    println!(
        "{:>6} {:>6} {:>5} {:>8} {:>12} {:>14} {:>12}",
        "check", "rtt", "loss", "deaths", "per hour", "doubts/hour", "overdue"
    );
    for (mode, response_segments) in [("tcp", TCP_SEGMENTS), ("http", HTTP_SEGMENTS), ("rtmp", RTMP_SEGMENTS)]
    {
        for loss in [0.01, 0.05, 0.10] {
            for rtt_ms in [1, 20, 100, 190, 300] {
                report_false_positives(mode, lossy_path(loss, rtt_ms, response_segments), hours);
            }
        }
    }
    println!("The same in bursts, as recorded (tests/data/loss/bursts.bits)");
    for (mode, response_segments) in [("tcp", TCP_SEGMENTS), ("http", HTTP_SEGMENTS), ("rtmp", RTMP_SEGMENTS)]
    {
        for rtt_ms in [1, 20, 100, 190, 300] {
            let bursts = LossModel::Recorded(include_bytes!("../../tests/data/loss/bursts.bits"));
            report_false_positives(
                mode,
                SimPath { loss: bursts, ..lossy_path(0.0, rtt_ms, response_segments) },
                hours,
            );
        }
    }
    println!("\nFrom death to verdict, 2000 deaths each, at random phases");
    println!(
        "{:>6} {:>9} {:>6} {:>5} {:>7} {:>7} {:>7} {:>7}",
        "check", "dying", "rtt", "loss", "median", "p99", "worst", "unseen"
    );
    for (mode, response_segments) in [("tcp", TCP_SEGMENTS), ("rtmp", RTMP_SEGMENTS)] {
        for failure_mode in [FailureMode::Silent, FailureMode::Refusing] {
            for loss in [0.0, 0.05, 0.10] {
                for rtt_ms in [1, 50, 100, 300] {
                    report_detection_times(mode, failure_mode, lossy_path(loss, rtt_ms, response_segments));
                }
            }
        }
    }
    println!("\nA region dies: so many addresses in the same second, 5000 probed, tcp, rtt 20 ms, no loss");
    println!(
        "{:>6} {:>7} {:>7} {:>7} {:>16} {:>9}",
        "dead", "median", "p99", "worst", "probes/s at most", "overdue"
    );
    for failed_count in [10, 100, 285, 500, 1000, 2000, 5000] {
        report_mass_failure(failed_count);
    }
}

/// Returns a path that loses each packet with probability `loss`, with 20% jitter.
fn lossy_path(loss: f64, rtt_ms: u64, response_segments: &'static [u32]) -> SimPath {
    SimPath {
        loss: LossModel::Uniform(loss),
        rtt: Duration::from_millis(rtt_ms),
        jitter: 0.2,
        response_segments,
    }
}

/// Simulates healthy servers for `hours` address-hours, and prints how often they are marked down or suspect.
fn report_false_positives(label: &str, path: SimPath, hours: u64) {
    let servers = 100;
    let mut sim = ProbeSimulation::new(servers, tcp_check(1000, 2500, 5, 5), path, 1);
    sim.run_for(Duration::from_secs(60));
    (sim.failures, sim.suspect_count) = (Vec::new(), 0);
    sim.run_for(Duration::from_secs(3600 * hours / u64::from(servers)));
    let (failures, hours) = (sim.failures.len() as f64, hours as f64);
    println!(
        "{label:>6} {:>6?} {:>5} {:>8} {:>12.5} {:>14.1} {:>12?}",
        path.rtt,
        path.loss,
        sim.failures.len(),
        failures / hours,
        sim.suspect_count as f64 / hours,
        sim.max_overdue
    );
}

/// Simulates 2,000 server failures and prints how long they take to detect.
fn report_detection_times(label: &str, failure_mode: FailureMode, path: SimPath) {
    let mut detection_times = Vec::new();
    let mut undetected = 0;
    for seed in 0..20 {
        let servers = 100;
        let mut sim = ProbeSimulation::new(servers, tcp_check(1000, 2500, 5, 5), path, seed);
        sim.run_for(Duration::from_secs(60));
        for server in 0..servers {
            sim.kill_at_random_time(server, failure_mode);
        }
        sim.run_for(Duration::from_secs(30));
        for server in 0..servers {
            match sim.detection_time(server) {
                Some(delay) => detection_times.push(delay),
                None => undetected += 1,
            }
        }
    }
    detection_times.sort();
    let [median, p99, worst] = median_p99_max(&detection_times);
    println!(
        "{label:>6} {:>9} {:>6?} {:>5} {median:>7.2} {p99:>7.2} {worst:>7.2} {undetected:>7}",
        format!("{failure_mode:?}").to_lowercase(),
        path.rtt,
        path.loss
    );
}

/// Fails `failed_count` of 5,000 servers within one second, and prints detection times and the peak probe
/// rate.
fn report_mass_failure(failed_count: u32) {
    let mut sim =
        ProbeSimulation::new(5000, tcp_check(1000, 2500, 5, 5), lossy_path(0.0, 20, TCP_SEGMENTS), 7);
    sim.run_for(Duration::from_secs(30));
    for server in 0..failed_count {
        sim.kill_at_random_time(server, FailureMode::Silent);
    }
    let mut peak_rate = 0;
    for _ in 0..100 {
        let before = sim.probes_started;
        sim.run_for(Duration::from_millis(100));
        peak_rate = peak_rate.max((sim.probes_started - before) * 10);
    }
    let mut detection_times: Vec<_> =
        (0..failed_count).map(|server| sim.detection_time(server).unwrap()).collect();
    detection_times.sort();
    let [median, p99, worst] = median_p99_max(&detection_times);
    println!(
        "{failed_count:>6} {median:>7.2} {p99:>7.2} {worst:>7.2} {peak_rate:>16} {:>9?}",
        sim.max_overdue
    );
}

/// Returns the median, 99th percentile and maximum of sorted durations, in seconds.
fn median_p99_max(sorted: &[Duration]) -> [f64; 3] {
    let quantile = |fraction: f64| sorted[((sorted.len() - 1) as f64 * fraction) as usize].as_secs_f64();
    [quantile(0.5), quantile(0.99), quantile(1.0)]
}

//! Measures how long each kind of probe takes to detect faults and recoveries of real media servers, and
//! checks that packet loss does not mark nodes down. The results are in benches/README.md.
//!
//! Requires nginx with its RTMP module, node-media-server, srt-live-transmit, coturn and ffmpeg. Packet loss
//! also requires network namespaces (root, or unprivileged user namespaces). `STEERDNS_LONG=1` runs longer;
//! `STEERDNS_SEED=7` changes the timing of the faults.

mod backends;
mod fault;
mod injector;
mod loss;
mod observer;
mod record;
mod relay;
mod report;

use crate::support::nginx;
use std::env;

use crate::support::netns::{NetNamespace, NetworkMode, run_in_namespaces};
use crate::support::seeded_rng::SeededRng;
use backends::MediaBackends;
use fault::FaultKind;
use injector::FaultInjector;

/// Returns whether `STEERDNS_LONG=1` is set.
fn is_long_run() -> bool {
    env::var("STEERDNS_LONG").as_deref() == Ok("1")
}

#[test]
fn every_fault_and_recovery_of_a_real_server_is_detected_in_time() {
    run_in_namespaces(|mode| {
        let netns = (mode == NetworkMode::Namespaces).then(|| NetNamespace::new(0));
        let Some(backends) = MediaBackends::start(netns) else { return };
        let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
        let mut injector = FaultInjector::new(backends, SeededRng::from_state(seed));
        injector.wait_for_baseline();
        for _ in 0..if is_long_run() { 5 } else { 1 } {
            for fault in FaultKind::ALL {
                if fault != FaultKind::Dropped || mode == NetworkMode::Namespaces {
                    injector.run_fault_cycle(fault);
                }
            }
            // Print the results so far, since a round takes two minutes.
            println!("{}", injector.report);
        }
        injector.report.assert_in_time();
    });
}

#[test]
fn packets_lost_at_random_do_not_mark_healthy_addresses_down() {
    run_in_namespaces(|mode| {
        if mode == NetworkMode::Namespaces && nginx::is_installed() {
            loss::measure_false_positives(is_long_run());
        }
    });
}

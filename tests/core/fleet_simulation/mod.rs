//! Runs whole fleets in virtual time, with overlapping faults and operator actions.
//!
//! The members are the production state machines of `core`. Only what surrounds them is simulated: sockets, disks,
//! clocks, probes, signatures, and the gossip engine, which `tests/core/fleet.rs` covers.
//!
//! `STEERDNS_SEEDS=20000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

mod config;
mod faults;
mod gossip;
mod invariants;
mod process;
mod receivers;
mod restarts;
mod simulation;

use self::simulation::Simulation;

/// The error describes the invariant that was violated.
type InvariantResult = Result<(), String>;

#[test]
fn fleets_keep_their_guarantees_under_overlapping_faults() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    let mut failures = Vec::new();
    for seed in first..first + env_number("STEERDNS_SEEDS", 200) {
        let mut simulation = Simulation::new(seed);
        if let Err(error) = simulation.run() {
            if failures.is_empty() {
                println!("{}", simulation.trace.join("\n"));
            }
            failures.push(format!("seed {seed}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{} seeds failed:\n{}", failures.len(), failures.join("\n"));
}

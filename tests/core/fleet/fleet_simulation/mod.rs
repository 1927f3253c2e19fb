//! Runs whole fleets in virtual time, with overlapping faults, operator actions and autoscaling.
//!
//! The members are the production state machines of `core`. Only what surrounds them is simulated: sockets, disks,
//! clocks, probes, an inventory, eviction hooks, signatures, and the gossip engine, which `tests/core/fleet/gossip.rs` covers.
//!
//! `STEERDNS_SEEDS=20000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

mod config;
mod faults;
mod gossip;
mod incidents;
mod invariants;
mod process;
mod receivers;
mod restarts;
mod simulation;
mod site;
mod site_invariants;
mod violation;

use self::simulation::Simulation;
use self::violation::{KNOWN_VIOLATIONS, Violation};

#[test]
fn fleets_keep_their_guarantees_under_overlapping_faults() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    let (count, mut failures) = (env_number("STEERDNS_SEEDS", 180), Vec::new());
    let mut known_count = 0;
    for seed in first..first + count {
        let mut simulation = Simulation::new(seed);
        let Err(Violation { invariant, detail }) = simulation.run() else { continue };
        let is_known = KNOWN_VIOLATIONS.iter().any(|(known, _)| *known == invariant);
        if count == 1 || failures.is_empty() && !is_known {
            println!("{}", simulation.trace.join("\n"));
        }
        println!("seed {seed} violates {invariant:?} at {} s: {detail}", simulation.second);
        failures.extend((!is_known).then_some(seed));
        known_count += u64::from(is_known);
    }
    assert!(failures.is_empty(), "{} seeds failed: {failures:?}", failures.len());
    // About 1.4% of seeds have a known violation. Many more mean that the same invariants fail for a new reason.
    assert!(known_count <= 2 + count / 50, "{known_count} of {count} seeds have known violations");
}

#[test]
fn known_violations_still_occur() {
    for (invariant, seed) in KNOWN_VIOLATIONS {
        let violated = Simulation::new(*seed).run().err().map(|violation| violation.invariant);
        assert_eq!(violated, Some(*invariant), "remove seed {seed} from the list, or find another example");
    }
}

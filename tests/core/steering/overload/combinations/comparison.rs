//! Runs each seed with and without load balancing, on platforms whose reports and nodes cannot be trusted.

use super::layout::{Layout, SINGAPORE, SITES};
use super::platform::{Platform, Service};
use super::{INCIDENTS, Incident, select_seeds};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

const SECS_PER_INCIDENT: u32 = 120;
/// Viewers fare noticeably worse if they lose this many times the seconds, plus [`TOLERATED_SECS`].
const TOLERATED_FACTOR: f64 = 1.1;
const TOLERATED_SECS: f64 = 3.0;
/// The share of the seeds that may fail, rounded up unless there is only one. No rule is right for every combination of false reports.
const TOLERATED_FAILURES: f64 = 0.01;

impl Incident {
    fn random_wide(rng: &mut SeededRng, nodes: usize) -> Incident {
        match rng.next_below(16) {
            0..=1 => Incident::ServeNobody(rng.next_below(nodes)),
            2 => Incident::ReportTooLittle(rng.next_below(nodes)),
            3 => Incident::Job(rng.next_below(nodes)),
            4..=6 => Incident::Kickoff(75 + rng.next_below(100)),
            7 => Incident::RestartNameserver,
            8 => Incident::FailProbes([8, 60][rng.next_below(2)]),
            _ => Incident::random(rng, nodes),
        }
    }
}

/// Returns the seconds that the average viewer has lost by the end of each incident.
fn run_seed(seed: u64, is_balanced: bool, is_verbose: bool) -> Vec<f64> {
    let mut rng = SeededRng::new(seed);
    let layout = Layout { is_balancing_off: !is_balanced, ..Layout::random_wide(&mut rng) };
    let mut platform = Platform::start(layout, &mut rng);
    platform.probe();
    platform.run_for(30);
    platform.is_verbose = is_verbose;

    let mut losses = Vec::new();
    for _ in 0..INCIDENTS {
        let site = rng.next_below(SITES.len());
        let incident = Incident::random_wide(&mut rng, platform.layout.sites[site].nodes);
        if is_verbose {
            println!("{incident:?} at {}", SITES[site].0);
        }

        platform.audiences.iter_mut().for_each(|audience| audience.uses_backup_name = false);
        platform.apply(incident, site);
        platform.run_for(SECS_PER_INCIDENT);
        losses.push(platform.lost_secs);
    }

    if is_verbose {
        println!("{:?}", platform.layout);
    }
    losses
}

#[test]
fn viewers_fare_no_worse_than_without_load_balancing() {
    let seeds = select_seeds(quick_or_full(10, 60));
    let is_verbose = seeds.len() == 1;

    let mut failures = Vec::new();
    let mut total_with = 0.0;
    let mut total_without = 0.0;
    for &seed in &seeds {
        let with = run_seed(seed, true, is_verbose);
        let without = run_seed(seed, false, is_verbose);
        if with
            .iter()
            .zip(&without)
            .any(|(with, without)| *with > TOLERATED_FACTOR * without + TOLERATED_SECS)
        {
            failures.push(format!("seed {seed}: {with:.1?} s instead of {without:.1?} s"));
        }
        total_with += with[INCIDENTS - 1];
        total_without += without[INCIDENTS - 1];
    }

    let count = seeds.len() as f64;
    println!("a viewer loses {:.1} s instead of {:.1} s", total_with / count, total_without / count);
    println!("{} of {count} seeds are worse:\n{}", failures.len(), failures.join("\n"));
    assert!(failures.len() as f64 <= (TOLERATED_FAILURES * (count - 1.0)).ceil());
}

#[test]
fn viewers_move_neither_encoders_nor_their_backup_name() {
    for seed in select_seeds(quick_or_full(6, 30)) {
        let mut rng = SeededRng::new(seed);
        let layout = Layout { has_ingest_backup: true, ..Layout::random_wide(&mut rng) };
        let mut platform = Platform::start(layout, &mut rng);
        let encoders = platform.audiences.iter().position(|audience| audience.service == Service::Ingest);
        let encoders = encoders.unwrap();

        let resolve_both_names = |platform: &mut Platform| {
            [true, false].map(|uses_backup_name| {
                platform.audiences[encoders].uses_backup_name = uses_backup_name;
                platform.resolve();
                platform.audiences[encoders].choices.clone()
            })
        };
        let usual = resolve_both_names(&mut platform);

        platform.run_for(30);
        platform.apply(Incident::Kickoff(130), SINGAPORE);
        for _ in 0..12 {
            platform.run_for(10);
            assert!(resolve_both_names(&mut platform) == usual, "seed {seed}: {}", platform.describe_loads());
        }
    }
}

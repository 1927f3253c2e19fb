//! The opposite errors: no rule, exemption or quiet counter may hide a surge, and a reserve must not overrun a cold cache.

use super::Incident;
use super::layout::{JAKARTA, Layout, SINGAPORE};
use super::platform::{Platform, Service};
use super::reports::{LoadSource, Reporting};
use crate::support::seeded_rng::SeededRng;

/// The viewers that fill a site of [`Layout::uniform`].
const SITE_CAPACITY: f64 = 400.0;

pub(super) fn start(layout: Layout, load: f64) -> Platform {
    let mut platform = Platform::start(layout, &mut SeededRng::new(0));
    for audience in platform.audiences.iter_mut().filter(|audience| audience.service == Service::Play) {
        audience.viewers = load * SITE_CAPACITY;
    }
    platform.probe();
    platform.run_for(120);
    platform
}

/// Returns how many of its 64 networks Singapore has in each of the first 20 seconds after an outage.
fn count_returned_networks(load: f64) -> Vec<usize> {
    let mut platform = start(Layout::uniform(), load);
    let home = platform.audiences[SINGAPORE].choices[0];
    platform.apply(Incident::Crash(4), SINGAPORE);
    platform.run_for(120);
    platform.apply(Incident::Repair, SINGAPORE);

    let mut counts = Vec::new();
    for _ in 0..20 {
        platform.run_for(1);
        platform.resolve();
        counts.push(platform.audiences[SINGAPORE].choices.iter().filter(|choice| **choice == home).count());
    }
    counts
}

#[test]
fn cold_cluster_is_warmed_no_faster_for_a_mild_overload() {
    let usual = count_returned_networks(0.3);
    let mild = count_returned_networks(0.88);
    assert!(mild.iter().zip(&usual).all(|(mild, usual)| *mild <= usual + 2), "{mild:?}\n{usual:?}");

    let severe = count_returned_networks(1.5);
    assert!(severe[9] >= usual[9] + 16, "{severe:?}\n{usual:?}");
}

#[test]
fn rule_yields_to_a_growing_surge_of_its_clients() {
    let mut platform = start(Layout { has_prefer: true, ..Layout::uniform() }, 0.1);
    let mut peak: f64 = 0.0;
    for second in 0..120 {
        if second < 60 {
            platform.audiences[JAKARTA].viewers += 0.03 * SITE_CAPACITY;
        }
        platform.run_for(1);
        peak = peak.max(platform.site_load(SINGAPORE));
    }
    assert!(peak <= 1.15, "{peak}");
}

#[test]
fn service_is_balanced_next_to_any_number_of_names() {
    let mut platform = start(Layout { channels: vec![1.0; 24], ..Layout::uniform() }, 0.2);
    platform.apply(Incident::Kickoff(150), SINGAPORE);
    platform.run_for(60);
    assert!(platform.site_load(SINGAPORE) < 1.0, "{}", platform.describe_loads());
}

#[test]
fn minor_service_moves_if_it_keeps_its_cluster_full() {
    for (source, wait_secs) in [(LoadSource::Gauge, 150), (LoadSource::Counter, 400)] {
        let mut platform =
            start(Layout { reporting: Reporting { source, pause_secs: 0 }, ..Layout::uniform() }, 0.1);
        let encoders = platform.audiences.iter_mut().find(|audience| audience.service == Service::Ingest);
        encoders.unwrap().viewers = 1.3 * SITE_CAPACITY;
        platform.run_for(wait_secs);

        let lost_secs = platform.lost_secs;
        platform.run_for(300);
        assert!(platform.lost_secs < lost_secs + 3.0, "{source:?}: {} after {lost_secs}", platform.lost_secs);
    }
}

#[test]
fn node_that_reads_almost_nothing_hides_no_overload() {
    for source in [LoadSource::Counter, LoadSource::Push] {
        let mut platform =
            start(Layout { reporting: Reporting { source, pause_secs: 0 }, ..Layout::uniform() }, 0.4);
        platform.node_at(SINGAPORE, 0).meter.scale = 0.001;
        platform.apply(Incident::Kickoff(130), SINGAPORE);
        platform.run_for(90);
        assert!(platform.site_load(SINGAPORE) < 1.02, "{source:?}: {}", platform.describe_loads());
    }
}

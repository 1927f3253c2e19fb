//! Neither a restart of the nameserver nor a failure of all probes undoes the work of load balancing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use steerdns_core::authority::answer::worker::Worker;

use super::Incident;
use super::layout::{BANGKOK, FRANKFURT, JAKARTA, Layout, SINGAPORE, SITES};
use super::limits::start;
use super::platform::{Platform, Service};
use super::reports::{LoadSource, Reporting};
use crate::support::dns_client::TestQuery;

fn start_surge(source: LoadSource) -> Platform {
    let mut platform =
        start(Layout { reporting: Reporting { source, pause_secs: 0 }, ..Layout::uniform() }, 0.4);
    platform.apply(Incident::Kickoff(170), SINGAPORE);
    platform.run_for(120);
    platform
}

impl Platform {
    /// Returns the share of the new viewers near `home` that each site gets.
    fn shares(&mut self, home: usize) -> [f64; SITES.len()] {
        self.resolve();
        let mut shares = [0.0; SITES.len()];
        self.nodes
            .iter()
            .zip(&self.audiences[home].answers)
            .for_each(|(node, share)| shares[node.site] += share);
        shares
    }

    /// Returns the highest load of any site.
    fn run_for_peak(&mut self, secs: u32) -> f64 {
        let mut peak: f64 = 0.0;
        for _ in 0..secs {
            self.run_for(1);
            peak = (0..SITES.len()).map(|site| self.site_load(site)).fold(peak, f64::max);
        }
        peak
    }

    fn block_all_probes(&mut self) {
        self.are_probes_blocked = [true; SITES.len()];
        self.probe();
    }
}

#[test]
fn restart_keeps_the_viewers_of_a_closed_site_divided() {
    for (incident, closed_secs) in
        [(Incident::Drain(4), 90), (Incident::Crash(4), 90), (Incident::Crash(4), 900)]
    {
        let mut platform = start(Layout::uniform(), 0.6);
        platform.apply(incident, SINGAPORE);
        platform.run_for(closed_secs);

        for _ in 0..2 {
            let before = platform.shares(SINGAPORE);
            platform.restart_nameserver();
            let after = platform.shares(SINGAPORE);
            let is_kept = before.iter().zip(after).all(|(before, after)| (before - after).abs() < 0.2);
            assert!(is_kept, "{incident:?} for {closed_secs} s: {before:?} became {after:?}");

            let peak = platform.run_for_peak(60);
            assert!(peak < 0.95, "{incident:?} for {closed_secs} s: {peak}");
        }
    }
}

#[test]
fn restart_moves_no_encoder_because_of_an_assumed_load() {
    let mut platform = start(Layout { has_roles: true, ..Layout::uniform() }, 0.3);
    platform.apply(Incident::Drain(2), SINGAPORE);
    platform.run_for(30);

    platform.restart_nameserver();
    platform.resolve();
    let encoders = platform.audiences.iter().find(|audience| audience.service == Service::Ingest).unwrap();
    assert_eq!(encoders.choices, encoders.first_choices);
}

#[test]
fn surge_stays_divided_while_all_probes_fail() {
    for source in [LoadSource::Gauge, LoadSource::Counter, LoadSource::Push] {
        for first_site in [SINGAPORE, BANGKOK] {
            let mut platform = start_surge(source);
            platform.set_probes_blocked(first_site, true);
            platform.run_for(30);
            let during = platform.run_for_peak(200);

            platform.set_probes_blocked(first_site, false);
            let after = platform.run_for_peak(90);
            assert!(during < 1.0 && after < 1.1, "{source:?} from site {first_site}: {during}, {after}");
        }
    }
}

#[test]
fn large_resolver_stays_divided_while_all_probes_fail() {
    let mut platform = start_surge(LoadSource::Gauge);
    platform.block_all_probes();
    platform.run_for(5);

    let mut worker = Worker::default();
    let mut sites = BTreeSet::new();
    for _ in 0..16 {
        let query = TestQuery { peer: [11, 0, 0, 1].into(), ..TestQuery::new("play.x.test.", "A") };
        for address in query.resolve(&platform.sim.snapshot, &mut worker, platform.sim.now).addresses() {
            let IpAddr::V4(address) = address else { panic!("{address}") };
            sites.insert(address.octets()[3] / 10);
        }
    }
    assert!(sites.len() > 1, "{sites:?}");
}

#[test]
fn surge_that_starts_while_all_probes_fail_is_divided() {
    let reporting = Reporting { source: LoadSource::Push, pause_secs: 0 };
    let mut platform = start(Layout { reporting, ..Layout::uniform() }, 0.4);
    platform.block_all_probes();
    platform.apply(Incident::Kickoff(170), SINGAPORE);
    platform.run_for(60);
    assert!(platform.run_for_peak(60) < 1.0);
}

#[test]
fn real_outage_of_all_sites_keeps_the_division_although_their_load_vanishes() {
    let mut platform = start_surge(LoadSource::Push);
    let before = platform.shares(SINGAPORE);

    platform.nodes.iter_mut().for_each(|node| node.is_broken = true);
    platform.block_all_probes();
    platform.run_for(300);
    assert_eq!(platform.shares(SINGAPORE), before);
}

#[test]
fn site_that_failed_earlier_gets_its_viewers_back_only_after_the_memory() {
    let mut platform = start(Layout::uniform(), 0.5);
    platform.apply(Incident::Crash(4), SINGAPORE);
    platform.run_for(90);

    platform.block_all_probes();
    platform.run_for(590);
    assert_eq!(platform.shares(SINGAPORE)[SINGAPORE], 0.0);
    platform.run_for(90);
    assert_eq!(platform.shares(SINGAPORE)[SINGAPORE], 1.0);
}

#[test]
fn check_that_breaks_site_by_site_does_not_leave_everyone_at_the_last() {
    for pause_secs in [2, 60] {
        let mut platform = start(Layout::uniform(), 0.5);
        for site in [SINGAPORE, JAKARTA, BANGKOK, FRANKFURT] {
            platform.are_probes_blocked[site] = true;
            platform.probe();
            platform.run_for(pause_secs);
        }

        platform.run_for(40);
        let peak = platform.run_for_peak(60);
        assert!(peak < 1.0, "{pause_secs} s apart: {peak}");
    }
}

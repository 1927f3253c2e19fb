//! Draws features and incidents at random, and checks that viewers get a cluster with spare capacity whenever one is allowed.
//!
//! `STEERDNS_SEEDS=1000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure. With one seed, `-- --nocapture`
//! shows the loads over time.

mod comparison;
mod continuity;
mod invariants;
mod layout;
mod limits;
mod platform;
mod reports;

use std::collections::BTreeMap;

use self::invariants::{Invariant, Violation};
use self::layout::{Layout, SITES};
use self::platform::{Audience, Node, Platform, Service};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

const INCIDENTS: usize = 3;
/// How long after an incident the invariants start to apply, and how long they are then checked.
const SETTLING_SECS: u32 = 60;
const CHECKED_SECS: u32 = 60;
const CHECK_INTERVAL_SECS: u32 = 6;
/// A rule's clients return to an idle cluster, uneven nodes hide an overload (three times), and busy neighbors
/// relieve a cluster too slowly.
const PAST_FAILURES: [u64; 5] = [166, 196, 198, 256, 920];

#[derive(Clone, Copy, Debug)]
enum Incident {
    /// This many of the site's nodes crash.
    Crash(usize),
    /// This many nodes are down for a few seconds, this many times.
    Restart(usize, usize),
    IngestFailure(usize),
    Ipv6Failure,
    Drain(usize),
    /// The site's viewers grow to this percentage of its capacity.
    Surge(usize),
    Reload,
    /// All nodes work again, and all overrides are cleared.
    Repair,
    /// The node with this index passes its checks, but serves no client.
    ServeNobody(usize),
    /// The node with this index reports half of its load.
    ReportTooLittle(usize),
    /// The node with this index has other work for ten seconds.
    Job(usize),
    /// Like `Surge`, but the new viewers arrive over 40 seconds, and follow the answers.
    Kickoff(usize),
    RestartNameserver,
    /// All probes fail for this many seconds, which viewers do not notice.
    FailProbes(u32),
}

impl Incident {
    fn random(rng: &mut SeededRng, nodes: usize) -> Incident {
        let count = if rng.next_bool(50) { nodes } else { 1 + rng.next_below(nodes) };
        match rng.next_below(12) {
            0..=2 => Incident::Crash(count),
            3..=4 => Incident::Restart(count, 1 + rng.next_below(2)),
            5 => Incident::IngestFailure(count),
            6 => Incident::Ipv6Failure,
            7 => Incident::Drain(count),
            8..=9 => Incident::Surge(100 + rng.next_below(80)),
            10 => Incident::Reload,
            _ => Incident::Repair,
        }
    }
}

impl Platform {
    fn apply(&mut self, incident: Incident, site: usize) {
        match incident {
            Incident::Crash(count) => self.crash(site, count),
            Incident::Restart(count, times) => {
                for pause_secs in [0, 15].into_iter().take(times) {
                    self.run_for(pause_secs);
                    self.crash(site, count);
                    self.run_for(6);
                    self.set_health(site, count, |works| *works = [[true; 2]; 2]);
                }
            }
            Incident::IngestFailure(count) => self.set_health(site, count, |works| works[1] = [false; 2]),
            Incident::Ipv6Failure if self.layout.has_ipv6 => {
                self.set_health(site, usize::MAX, |works| {
                    works.iter_mut().for_each(|families| families[1] = false)
                });
            }
            Incident::Ipv6Failure => {}
            Incident::Drain(count) => {
                for node in self.nodes.iter_mut().filter(|node| node.site == site).take(count) {
                    node.is_drained = true;
                    self.sim
                        .apply_override("drain", &format!("{}/{}", SITES[site].0, node.key), None)
                        .unwrap();
                }
            }
            Incident::Surge(percent) => self.surge(site, percent),
            Incident::Reload => self.sim.reload(&self.layout.to_files()).unwrap(),
            Incident::Repair => self.repair(),
            Incident::ServeNobody(index) => self.node_at(site, index).is_broken = true,
            Incident::ReportTooLittle(index) => self.node_at(site, index).meter.scale = 0.5,
            Incident::Job(index) => {
                self.node_at(site, index).other_load = 0.2;
                self.run_for(10);
                self.node_at(site, index).other_load = 0.0;
            }
            Incident::Kickoff(percent) => self.kick_off(site, percent),
            Incident::RestartNameserver => self.restart_nameserver(),
            Incident::FailProbes(secs) => {
                self.set_probes_blocked(site, true);
                self.run_for(secs);
                self.set_probes_blocked(site, false);
            }
        }
        self.probe();
    }

    fn node_at(&mut self, site: usize, index: usize) -> &mut Node {
        self.nodes.iter_mut().filter(|node| node.site == site).nth(index).unwrap()
    }

    /// The server notices the change at half of the sites first.
    fn set_probes_blocked(&mut self, first_site: usize, is_blocked: bool) {
        for offsets in [[0, 1], [2, 3]] {
            for offset in offsets {
                self.are_probes_blocked[(first_site + offset) % SITES.len()] = is_blocked;
            }
            self.probe();
            self.run_for(1);
        }
    }

    /// If a whole site crashes, its players switch to the backup name before the server notices, and stay there.
    fn crash(&mut self, site: usize, count: usize) {
        if self.layout.has_backup && count == self.layout.sites[site].nodes {
            let players = self.audiences.iter_mut().filter(|audience| audience.service == Service::Play);
            players
                .filter(|audience| audience.home == site)
                .for_each(|audience| audience.uses_backup_name = true);
            self.resolve();
        }
        self.set_health(site, count, |works| *works = [[false; 2]; 2]);
    }

    fn set_health(&mut self, site: usize, count: usize, change: impl Fn(&mut [[bool; 2]; 2])) {
        self.nodes
            .iter_mut()
            .filter(|node| node.site == site)
            .take(count)
            .for_each(|node| change(&mut node.works));
        self.probe();
    }

    fn local_viewers(&mut self, site: usize) -> impl Iterator<Item = &mut Audience> {
        let viewers = self.audiences.iter_mut().filter(|audience| audience.service == Service::Play);
        viewers.filter(move |audience| audience.home == site)
    }

    /// Returns the factor that brings the site's viewers to `percent` of its capacity.
    fn growth_factor(&mut self, site: usize, percent: usize) -> f64 {
        let size = &self.layout.sites[site];
        let viewers = size.capacity * (size.nodes * percent) as f64 / 100.0;
        viewers / self.local_viewers(site).map(|audience| audience.viewers).sum::<f64>()
    }

    fn surge(&mut self, site: usize, percent: usize) {
        let factor = self.growth_factor(site, percent);
        self.local_viewers(site).for_each(|audience| audience.viewers *= factor);
    }

    fn kick_off(&mut self, site: usize, percent: usize) {
        let factor = self.growth_factor(site, percent).max(1.0).powf(1.0 / 40.0);
        for _ in 0..40 {
            for audience in self.local_viewers(site) {
                audience.viewers *= factor;
                audience.connected.iter_mut().for_each(|share| *share /= factor);
            }
            self.run_for(1);
        }
    }

    fn repair(&mut self) {
        for node in &mut self.nodes {
            node.works = [[true; 2]; 2];
            node.is_broken = false;
            if std::mem::take(&mut node.is_drained) {
                self.sim
                    .apply_override("clear", &format!("{}/{}", SITES[node.site].0, node.key), None)
                    .unwrap();
            }
        }
    }

    fn print_details(&self) {
        for audience in &self.audiences {
            let mut counts: BTreeMap<_, usize> = BTreeMap::new();
            audience.choices.iter().flatten().for_each(|id| *counts.entry(id.0).or_default() += 1);
            print!("  {:.0}: {counts:?}", audience.viewers);
        }

        print!("\n  nodes");
        for index in 0..self.nodes.len() {
            print!(" {:.0}%", 100.0 * self.node_load(index));
        }

        let adjustments = &self.sim.snapshot.rank_adjustments;
        let planned = adjustments
            .cluster_balances
            .iter()
            .map(|cluster| (cluster.assigned.round(), cluster.capacity.round()));
        println!(
            "\n  planned {:?}, {:?}, {:?}, omitted {:?}",
            planned.collect::<Vec<_>>(),
            adjustments.open_reserves,
            adjustments.spread_limits,
            adjustments.omitted_nodes
        );
    }

    fn describe_loads(&self) -> String {
        let loads =
            (0..SITES.len()).map(|site| format!("{} {:.0}%", SITES[site].0, 100.0 * self.site_load(site)));
        format!("{} s: {}", self.sim.uptime().as_secs(), loads.collect::<Vec<_>>().join(", "))
    }
}

/// Returns the first violation of each invariant.
fn run_seed(seed: u64, is_verbose: bool) -> BTreeMap<Invariant, String> {
    let mut rng = SeededRng::new(seed);
    let layout = Layout::random(&mut rng);
    let mut platform = Platform::start(layout, &mut rng);
    platform.probe();
    platform.run_for(30);

    let mut history = Vec::new();
    let mut violations = BTreeMap::new();
    for _ in 0..INCIDENTS {
        let site = rng.next_below(SITES.len());
        let incident = Incident::random(&mut rng, platform.layout.sites[site].nodes);
        history.push((SITES[site].0, incident));
        platform.audiences.iter_mut().for_each(|audience| audience.uses_backup_name = false);
        platform.apply(incident, site);

        for secs in (CHECK_INTERVAL_SECS..=SETTLING_SECS + CHECKED_SECS).step_by(CHECK_INTERVAL_SECS as usize)
        {
            platform.run_for(CHECK_INTERVAL_SECS);
            platform.resolve();
            let found: Vec<Violation> =
                if secs > SETTLING_SECS { platform.check_settled() } else { platform.check_answers() };
            if is_verbose {
                println!("{incident:?} at {}, {} {found:?}", SITES[site].0, platform.describe_loads());
                platform.print_details();
            }
            for (invariant, text) in found {
                let describe =
                    || format!("{text}, {secs} s after {history:?}; {}", platform.describe_loads());
                violations.entry(invariant).or_insert_with(describe);
            }
        }
    }

    if is_verbose {
        println!("{:?}", platform.layout);
    }
    violations
}

fn select_seeds(default_count: u64) -> Vec<u64> {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    (first..first + env_number("STEERDNS_SEEDS", default_count)).collect()
}

#[test]
fn viewers_get_spare_capacity_and_rules_hold_in_any_combination() {
    let seeds = select_seeds(quick_or_full(12, 60));
    let is_verbose = seeds.len() == 1;

    let mut failures = Vec::new();
    let past_failures = if is_verbose { &[] } else { &PAST_FAILURES[..] };
    for &seed in seeds.iter().chain(past_failures) {
        let violations = run_seed(seed, is_verbose).into_iter();
        failures.extend(violations.map(|(invariant, text)| format!("seed {seed}: {invariant:?}: {text}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

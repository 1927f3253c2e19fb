//! Simulates three sites that serve one stream, under an `hls` or `rtmp` check with only its required keys, and asserts
//! on the answers.
//!
//! `STEERDNS_SEEDS=2000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

mod nameserver;
mod platform;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use steerdns_core::authority::plan::Plan;

use self::nameserver::{Nameserver, StreamRules};
use self::platform::{Edge, START_MS, Stream};
use crate::alerts::alert_conditions::config_files;
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

const SITES: [&str; 3] = ["sin", "fra", "iad"];
/// Edge `n` is in site `n % 3`, and a reload adds this one.
const NEW_EDGE: usize = 6;
const STEP_MS: u64 = 100;
/// How far a site can be behind the packager.
const MAX_DELAY_MS: u64 = 1000;
/// The check's detection time, to which a stall adds.
const DETECTION_MS: u64 = 7000;
/// How long sites that notice the same stall one after another may exchange clients. The caches add 3 seconds of this.
const MAX_MOVED_MS: u64 = 6000;
/// The same for a still picture from a frame cache, because the sites do not read past their caches at the same time.
const MAX_STILL_MOVED_MS: u64 = 22_000;
/// After this time, a regular playlist has its short stall limit.
const REGULAR_MS: u64 = 300_000;
/// The longest segment, the cache, and `rise` probes.
const RETURN_MS: u64 = 32_000;

/// By `is_hls`, and then without and with [`NEW_EDGE`].
static PLANS: LazyLock<[[Arc<Plan>; 2]; 2]> = LazyLock::new(|| {
    ["kind = 'rtmp', play = 'monitor'", "kind = 'hls', path = '/monitor.m3u8'"]
        .map(|check| [NEW_EDGE, NEW_EDGE + 1].map(|edge_count| compile_plan(check, edge_count)))
});

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Invariant {
    HealthyEdgeStays,
    StalledEdgeStaysOut,
    SharedStallMovesNoClient,
    OnlyFrozenSiteLosesClients,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum StallScope {
    Nowhere,
    Edge,
    Site,
    Everywhere,
    /// The first site freezes, and takes the encoder with it.
    FrozenSource,
}

struct Scenario {
    is_hls: bool,
    stream: Stream,
    edges: Vec<Edge>,
    scope: StallScope,
    stall: Range<u64>,
    /// By when the manual says that the stall is detected.
    detected_by: u64,
    restart_at: Option<u64>,
    new_edge_at: Option<u64>,
}

/// Each site has a service whose clients prefer it. Slow start would hide a returning edge from most clients.
fn compile_plan(check: &str, edge_count: usize) -> Arc<Plan> {
    let mut clusters = format!("check.edge = {{ {check} }}\n");
    let mut services = String::new();
    for (site, name) in SITES.iter().enumerate() {
        clusters += &format!("[cluster.{name}]\nplace = '{name}'\ncheck = 'edge'\nramp = '0s'\n");
        for edge in (site..edge_count).step_by(SITES.len()) {
            clusters += &format!("node.edge-{edge} = ['192.0.2.{}']\n", edge + 1);
        }
        let order = [0, 1, 2].map(|offset| SITES[(site + offset) % SITES.len()]);
        services += &format!("[[service.{name}.rule]]\nonly = {order:?}\n");
    }

    let mut files = config_files(&clusters);
    files.insert("zones/live.example.com.toml", &services);
    SimServer::start(&files).unwrap().snapshot.plan
}

/// Returns a time that is a multiple of [`STEP_MS`].
fn choose_time(rng: &mut SeededRng, from_ms: u64, span_ms: u64) -> u64 {
    (from_ms + rng.next_u64_below(span_ms)).next_multiple_of(STEP_MS)
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        let mut rng = SeededRng::new(seed);
        let is_hls = rng.next_bool(50);
        let stream = Stream::new(&mut rng);
        let scope = [
            StallScope::Nowhere,
            StallScope::Edge,
            StallScope::Site,
            StallScope::Everywhere,
            StallScope::FrozenSource,
        ][rng.next_below(5)];

        let cache_ms = [0, 1000, 3000][rng.next_below(3)];
        let delays_ms = SITES.map(|_| rng.next_u64_below(MAX_DELAY_MS));
        let mut edges = Vec::new();
        for index in 0..=NEW_EDGE {
            let (delay_ms, cache_phase_ms) = (delays_ms[index % SITES.len()], rng.next_u64_below(3000));
            edges.push(Edge { delay_ms, cache_ms, cache_phase_ms, ..Edge::default() });
        }

        if !is_hls && rng.next_bool(40) {
            edges[rng.next_below(NEW_EDGE)].is_watched = true;
        }

        let healthy_ms = if is_hls && rng.next_bool(15) { REGULAR_MS + 20_000 } else { 20_000 };
        let stalled_at = choose_time(&mut rng, START_MS + healthy_ms, 60_000);
        let added_ms =
            edges.iter().map(|edge| added_detection_ms(&stream, edge, is_hls, stalled_at)).max().unwrap();
        let detected_by = stalled_at + MAX_DELAY_MS + added_ms + DETECTION_MS;
        let stall = stalled_at..detected_by + 70_000;
        for (index, edge) in edges.iter_mut().enumerate() {
            let is_stalled = match scope {
                StallScope::Nowhere => false,
                StallScope::Edge => index == 0,
                StallScope::Site => index % SITES.len() == 0,
                StallScope::Everywhere | StallScope::FrozenSource => true,
            };
            edge.freezes = scope == StallScope::FrozenSource && index % SITES.len() == 0;
            if is_stalled {
                edge.stall = stall.start + edge.delay_ms..stall.end + edge.delay_ms;
            }
        }

        let [reboot_at, restart_at, mut new_edge_at] =
            [(); 3].map(|()| rng.next_bool(50).then(|| choose_time(&mut rng, detected_by, 30_000)));
        // The new edge has no symptom until its first probe has timed out.
        if scope == StallScope::FrozenSource {
            new_edge_at = None;
        }
        // A restart before the new edge's first result is a first start for that edge.
        let restart_at =
            restart_at.filter(|at| new_edge_at.is_none_or(|added| !(added..added + 13_000).contains(at)));
        if let Some(reboot_at) = reboot_at {
            edges[0].reboot = reboot_at..choose_time(&mut rng, reboot_at + 3000, 20_000);
        }
        Scenario { is_hls, stream, edges, scope, stall, detected_by, restart_at, new_edge_at }
    }

    fn run(&self, rules: StreamRules) -> Result<(), (Invariant, String)> {
        let epoch = Instant::now() + Duration::from_secs(3600);
        let time = |ms| epoch + Duration::from_millis(ms);
        let [first_plan, second_plan] = &PLANS[usize::from(self.is_hls)];
        let queries = SITES.map(|site| TestQuery::new(&format!("{site}.live.example.com."), "A"));

        let mut server = Nameserver::start(first_plan, rules, time(START_MS));
        let mut plan = first_plan;
        let mut answers = [const { Vec::new() }; 3];
        let mut moved_ms = [0; 3];
        for now_ms in (START_MS..self.stall.end + RETURN_MS + 5000).step_by(STEP_MS as usize) {
            let now = time(now_ms);
            if self.new_edge_at == Some(now_ms) {
                plan = second_plan;
                server.reload(plan, now);
            }
            if self.restart_at == Some(now_ms) {
                server.restart(plan, now);
            }
            if server.step(&self.stream, &self.edges, now_ms, now) || now_ms % 5000 == 0 {
                answers = queries.each_ref().map(|query| server.resolve(query, now));
            }

            if let Some(invariant) = self.find_violation(&answers, &mut moved_ms, now_ms) {
                return Err((invariant, format!("{answers:?} at {now_ms} ms")));
            }
        }
        Ok(())
    }

    /// `moved_ms` accumulates how long each site's clients have been elsewhere during a shared stall.
    fn find_violation(
        &self,
        answers: &[Vec<usize>; 3],
        moved_ms: &mut [u64; 3],
        now_ms: u64,
    ) -> Option<Invariant> {
        if self.scope == StallScope::FrozenSource
            && (self.stall.start..self.stall.end + MAX_DELAY_MS).contains(&now_ms)
        {
            let is_right = is_in_sites(&answers[0], 1..3)
                && is_in_sites(&answers[1], 1..2)
                && is_in_sites(&answers[2], 2..3);
            let is_detected = (self.detected_by..self.stall.end).contains(&now_ms);
            return (is_detected && !is_right).then_some(Invariant::OnlyFrozenSiteLosesClients);
        }

        if self.scope == StallScope::Everywhere
            && (self.stall.start..self.stall.end + MAX_DELAY_MS).contains(&now_ms)
        {
            let settings = &self.stream.settings;
            let is_still = !self.is_hls && settings.has_frame_cache && settings.is_still_picture;
            let max_moved_ms = if is_still { MAX_STILL_MOVED_MS } else { MAX_MOVED_MS };
            for (site, answer) in answers.iter().enumerate() {
                if !is_in_sites(answer, site..site + 1) {
                    moved_ms[site] += STEP_MS;
                    if now_ms > self.detected_by || moved_ms[site] > max_moved_ms {
                        return Some(Invariant::SharedStallMovesNoClient);
                    }
                }
            }
            return None;
        }

        for (index, edge) in self.edges.iter().enumerate() {
            let is_returned = answers.iter().flatten().any(|other| *other == index);
            if is_returned && edge.stall.contains(&now_ms) && now_ms > self.detected_by {
                return Some(Invariant::StalledEdgeStaysOut);
            }
            if !is_returned && self.must_be_returned(index, now_ms) {
                return Some(Invariant::HealthyEdgeStays);
            }
        }
        None
    }

    fn must_be_returned(&self, index: usize, now_ms: u64) -> bool {
        // A new edge passes with its first playlist, or its first keyframe.
        let first_pass_ms = if self.is_hls { 2000 } else { 13_000 };
        let mut up_at = START_MS + first_pass_ms;
        if index == NEW_EDGE {
            let Some(added_at) = self.new_edge_at else { return false };
            // Until a keyframe arrives after a restart, a stored stall applies to the new edge too.
            let follows_restart = self.restart_at.is_some_and(|at| (at..at + 13_000).contains(&added_at));
            up_at = added_at + if follows_restart && !self.is_hls { RETURN_MS } else { first_pass_ms };
        }

        let edge = &self.edges[index];
        let restart_ms = self.restart_at.map_or(0, |_| RETURN_MS);
        // A probe that waits for a response must time out first.
        let held_ms = if edge.freezes || self.stream.settings.holds_responses { 3500 } else { 0 };
        let outages = [(&edge.stall, RETURN_MS + held_ms), (&edge.reboot, RETURN_MS + restart_ms)];
        let is_excused = outages.iter().any(|(outage, margin)| {
            !outage.is_empty() && (outage.start..outage.end + margin).contains(&now_ms)
        });
        now_ms >= up_at && !is_excused
    }
}

fn is_in_sites(answer: &[usize], sites: Range<usize>) -> bool {
    !answer.is_empty() && answer.iter().all(|edge| sites.contains(&(edge % SITES.len())))
}

/// Returns the time in docs/streaming.md, "Checking an edge".
fn added_detection_ms(stream: &Stream, edge: &Edge, is_hls: bool, stalled_at: u64) -> u64 {
    if !is_hls {
        return if stream.has_frame_cache(edge) { 17_000 } else { 8000 };
    }

    let (playlist, _) = stream.playlist(&Edge { cache_ms: 0, ..edge.clone() }, stalled_at + edge.delay_ms);
    let median_ms = playlist.durations[(playlist.durations.len() - 1) / 2].as_millis() as u64;
    edge.cache_ms + (3 * median_ms).max(median_ms + 13_000)
}

#[test]
fn healthy_edges_stay_and_stalled_ones_leave() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);

    let mut failures = Vec::new();
    for seed in first..first + env_number("STEERDNS_SEEDS", quick_or_full(40, 200)) {
        let scenario = Scenario::new(seed);
        if let Err((invariant, detail)) = scenario.run(StreamRules::Production) {
            let Scenario { is_hls, scope, stall, detected_by, restart_at, new_edge_at, stream, edges } =
                scenario;
            failures.push(format!(
                "seed {seed}: {invariant:?}: {detail}; HLS {is_hls}, stall {scope:?} {stall:?}, detected by {detected_by}, \
                 restart {restart_at:?}, new edge {new_edge_at:?}, {:?}, {:?}",
                edges[0], stream.settings
            ));
        }
    }
    assert!(failures.is_empty(), "{} seeds failed:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn naive_rules_violate_each_invariant() {
    let mut violated = BTreeSet::new();
    for seed in 0..500 {
        violated.extend(Scenario::new(seed).run(StreamRules::Naive).err().map(|(invariant, _)| invariant));
        if violated.len() == 4 {
            return;
        }
    }
    panic!("only {violated:?}");
}

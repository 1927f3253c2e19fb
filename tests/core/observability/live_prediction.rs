//! Tests that predictions that start from a running server's state equal what that server then answers, in
//! random scenarios in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::report::FailoverMove;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::live_state::LiveState;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::{NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, TargetVote, VoteStatus, fingerprint_targets,
};
use steerdns_core::health::scheduler::{HealthReport, IsolationLevel};
use steerdns_core::health::state_machine::VerdictTracker;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};
use steerdns_core::topology::cluster::OverrideKind;
use steerdns_core::topology::geo::location_table::{LocationRange, LocationTable};
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};

use crate::support::dns_client::TestQuery;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

const SCENARIOS: u64 = 200;
/// The number of random queries per scenario.
const QUERIES: usize = 12;
/// The clusters. The nodes of the nth one have addresses in 192.0.n.0/24 and 2001:db8:n::/48, starting at 1.
const KEYS: [&str; 4] = ["sin", "fra", "lhr", "hkg"];

const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
rise = 1
fall = 1
[policy.everywhere]
[vantage.asia]
place = [1.35, 103.82]
[vantage.europe]
place = [50.11, 8.68]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
min_nodes = 2
ramp = "10m"
node = { sin-1 = ["192.0.1.1"], sin-2 = ["192.0.1.2"], sin-3 = ["192.0.1.3"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
failback = "manual"
ramp = "10m"
node = { fra-1 = ["192.0.2.1", "2001:db8:2::1"], fra-2 = ["192.0.2.2"] }
[cluster.lhr]
place = [51.51, -0.13]
check = "edge"
node = { lhr-1 = ["192.0.3.1", "2001:db8:3::1"], lhr-2 = ["192.0.3.2"] }
[cluster.hkg]
place = [22.32, 114.17]
check = "edge"
inventory = { file = "hkg.json", networks = ["192.0.4.0/24"], max = 10 }
"#;

const SERVICES: &str = r#"
[service.play]
policy = "everywhere"
ipv6 = "far"
[service.ingest]
policy = "everywhere"
ipv6 = "off"
all_down = "servfail"
"#;

/// Compiles [`SERVICES`] and `clusters`, with 11.0.0.0/12 and 2a00::/16 in Singapore, and 11.16.0.0/12 in Germany.
fn load_plan(clusters: &str) -> Arc<Plan> {
    let mut files = MemoryFiles::default();
    let geoip =
        "[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\ngeofeeds = [\"own.csv\"]\n";
    files.insert("steerdns.toml", &format!("listen = [\"127.0.0.1:5300\"]\n{geoip}"));
    files.insert("own.csv", "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n2a00::/16,SG,,,\n");
    files.insert("zones/clusters.toml", clusters);
    files.insert("zones/x.test.zone", "$TTL 300\n@ SOA ns1 host 1 2 3 4 5\n@ NS ns1\nns1 A 203.0.113.53\n");
    files.insert("zones/x.test.toml", SERVICES);
    Arc::new(files.load().unwrap().plan)
}

/// Returns a location table that covers only 11.0.0.0/11 and 2a00::/16, where the clients are.
fn client_locations() -> LocationTable {
    let v4 = [(0, 0), (11 << 24, 1), (11 << 24 | 32 << 16, 0)]
        .map(|(start, location_id)| LocationRange { start, location_id });
    let v6 = [(0, 0), (0x2a00 << 48, 1), (0x2a01 << 48, 0)]
        .map(|(start, location_id)| LocationRange { start, location_id })
        .to_vec();
    LocationTable { locations: vec![Default::default(); 2], v4: v4.to_vec().into(), v6: v6.into() }
}

/// Returns the probe targets of the nodes that `selector` matches in the server's active configuration.
fn select_targets(sim: &SimServer, selector: &str) -> Vec<ProbeTarget> {
    let (plan, selector) = (&sim.snapshot.plan, NodeSelector::parse(selector).unwrap());
    plan.targets.iter().filter(|target| selector.matches_target(&plan.inventory, target)).cloned().collect()
}

/// Returns the selector of a random cluster, or of one of its nodes.
fn random_selector(sim: &SimServer, rng: &mut SeededRng) -> String {
    let cluster = &sim.snapshot.plan.inventory.clusters[rng.next_below(KEYS.len())];
    let node = &cluster.nodes[rng.next_below(cluster.nodes.len())];
    if rng.next_bool(50) { cluster.key.to_string() } else { format!("{}/{}", cluster.key, node.key) }
}

/// Makes the inventory of hkg list `count` nodes.
fn list_nodes(sim: &mut SimServer, count: u8) {
    let entries: Vec<_> =
        (1..=count).map(|host| InventoryEntry::new(IpAddr::from([192, 0, 4, host]), None)).collect();
    let list = NodeList::from_entries(&sim.snapshot.plan.inventory.clusters[3], &entries).unwrap();
    sim.handle_event(PublisherEvent::NodesListed("hkg".into(), list));
}

/// Makes one probe of each of `targets` succeed, which brings it up.
fn pass_probes(sim: &mut SimServer, targets: &[ProbeTarget]) {
    sim.record_result_for_all(targets, &ProbeResult::Succeeded(Duration::from_millis(10)));
}

/// Makes one probe of each of `targets` fail, which brings it down.
fn fail_probes(sim: &mut SimServer, targets: &[ProbeTarget]) {
    sim.record_result_for_all(targets, &ProbeResult::Failed(FailureCause::refused("connect")));
}

/// A server with a random history.
struct Scenario {
    sim: SimServer,
    /// In a fleet, the addresses that the peers in Europe and America see as down.
    peers: Option<[BTreeSet<IpAddr>; 2]>,
    isolation: [IsolationLevel; 2],
}

impl Scenario {
    /// Starts a server, and subjects it to random failures, recoveries, overrides and inventory changes.
    fn new(plan: &Arc<Plan>, rng: &mut SeededRng) -> Scenario {
        let (mut sim, is_fleet) = (SimServer::from_plan(Arc::clone(plan)), rng.next_bool(35));
        list_nodes(&mut sim, 3);
        // The other nodes stay unknown or starting.
        let mut targets = select_targets(&sim, "*");
        targets.retain(|_| rng.next_bool(90));
        pass_probes(&mut sim, &targets);
        for _ in 0..rng.next_below(7) {
            sim.advance(Duration::from_secs(2 + rng.next_u64_below(40)));
            let selector = random_selector(&sim, rng);
            let targets = select_targets(&sim, &selector);
            match rng.next_below(10) {
                0 | 1 => fail_probes(&mut sim, &targets),
                2..=4 => {
                    fail_probes(&mut sim, &targets);
                    pass_probes(&mut sim, &targets);
                }
                5 => sim.record_detail(&targets[0], ProbeDetail::Drain(true)),
                6 if is_fleet => sim.record_late_probe(&targets[0], Duration::from_secs(600)),
                6 => sim.simulate_partial_failure(&targets[0], 1 + rng.next_below(3) as u32),
                _ => {
                    let action = rng.choose(&["drain", "hold-down", "hold-up", "clear"]);
                    let lifetime = rng.next_bool(30).then_some(Duration::from_secs(90));
                    sim.apply_override(action, &selector, lifetime).unwrap();
                }
            }
        }
        if rng.next_bool(25) {
            list_nodes(&mut sim, 2);
        }
        let addresses: Vec<IpAddr> =
            sim.snapshot.plan.targets.iter().map(|target| target.spec.key.address).collect();
        let peers = is_fleet.then(|| {
            [(); 2].map(|()| addresses.iter().copied().filter(|_| rng.next_bool(25)).collect::<BTreeSet<_>>())
        });
        let isolation = [(); 2]
            .map(|()| if rng.next_bool(10) { IsolationLevel::Confirmed } else { IsolationLevel::None });
        let mut scenario = Scenario { sim, peers, isolation };
        scenario.report_down(&[]);
        // Predictions do not cover the first 30 seconds after a total outage.
        scenario.sim.now += Duration::from_secs(31);
        scenario.sim.handle_event(PublisherEvent::Tick);
        scenario
    }

    /// Makes this server's prober and all of its peers report `targets` as down.
    fn report_down(&mut self, targets: &[ProbeTarget]) {
        let Scenario { sim, peers, isolation } = self;
        let down = TargetVerdict::from_tracker(VerdictTracker::from_verdict(Verdict::Down, sim.now, None));
        let statuses = targets.iter().map(|target| (Arc::clone(&target.spec), down.clone())).collect();
        let report = HealthReport { statuses, isolation: *isolation, ..HealthReport::default() };
        if let Some(peers) = peers {
            peers
                .iter_mut()
                .for_each(|down| down.extend(targets.iter().map(|target| target.spec.key.address)));
            let peers = vec![build_peer(sim, "america", &peers[1]), build_peer(sim, "europe", &peers[0])];
            let quorum = Quorum { name: "asia".into(), region: "asia".into(), peers, ..Quorum::default() };
            sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
        }
        sim.handle_event(PublisherEvent::HealthReport(report));
    }
}

/// Returns a peer in `region` that sees the addresses in `down` as down, and all others as up. It does not
/// vote on the cluster with an inventory.
fn build_peer(sim: &SimServer, region: &str, down: &BTreeSet<IpAddr>) -> QuorumPeer {
    let cluster_votes = KEYS[..3].iter().map(|key| {
        let targets = select_targets(sim, key);
        let votes = targets.iter().map(|target| TargetVote {
            status: if down.contains(&target.spec.key.address) { VoteStatus::Down } else { VoteStatus::Up },
            drain_flag: false,
        });
        let votes = ClusterVotes {
            target_hashes: Default::default(),
            targets_fingerprint: fingerprint_targets(targets.iter()),
            votes: votes.collect(),
        };
        (Arc::<str>::from(*key), Arc::new(votes))
    });
    QuorumPeer {
        cluster_details: Arc::default(),
        name: region.into(),
        region: region.into(),
        cluster_votes: Arc::new(cluster_votes.collect()),
        failbacks: Arc::default(),
    }
}

/// Transfers the server's state as JSON to a simulation of the configuration `plan`, as `drill --live` does.
/// Also returns the simulation's snapshot, and the clusters with nodes that the server does not probe.
fn start_simulation(sim: &SimServer, plan: &Arc<Plan>) -> (Publisher, Snapshot, BTreeSet<Arc<str>>) {
    let json = serde_json::to_string(&sim.publisher().export_live_state(sim.now)).unwrap();
    let state: LiveState = serde_json::from_str(&json).unwrap();
    let (mut publisher, unmatched) =
        Publisher::from_live_state(plan.with_memberships(&state.inventories), &state, sim.now);
    let snapshot = publisher.publish(sim.now).0.unwrap();
    (publisher, snapshot, unmatched)
}

/// The response code and sorted addresses of a response.
type Answer = (String, Vec<IpAddr>);

/// Answers `queries` from `snapshot` at the server's current time.
fn resolve_all(
    sim: &SimServer,
    snapshot: &Snapshot,
    worker: &mut Worker,
    queries: &[TestQuery],
) -> Vec<Answer> {
    let resolve = |query: &TestQuery| {
        let response = query.resolve(snapshot, worker, sim.now);
        let mut addresses = response.addresses();
        addresses.sort_unstable();
        (response.status(), addresses)
    };
    queries.iter().map(resolve).collect()
}

/// Returns the key of the cluster whose addresses are in an answer, if it has any.
fn cluster_of((_, addresses): &Answer) -> Option<&'static str> {
    let number = match addresses.first()? {
        IpAddr::V4(address) => usize::from(address.octets()[2]),
        IpAddr::V6(address) => usize::from(address.segments()[2]),
    };
    Some(KEYS[number - 1])
}

/// Returns the names of the special states that occur in `snapshot`.
fn special_states(snapshot: &Snapshot) -> Vec<&'static str> {
    let targets = || snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let pools = || snapshot.pools.iter().flat_map(|pools| &pools.pools);
    let states = [
        ("down", targets().any(|state| state.effective_verdict == Verdict::Down)),
        ("draining", targets().any(|state| state.health.self_report.drain)),
        ("failback", pools().any(|pool| pool.failback_pending.is_some())),
        ("override", !snapshot.overrides.is_empty()),
        ("regional", !snapshot.regional_pools.is_empty()),
        ("slow start", pools().any(|pool| pool.slots.iter().any(|slots| (1..64).contains(slots)))),
        ("starting", targets().any(|state| state.is_starting)),
    ];
    states.into_iter().filter(|(_, occurs)| *occurs).map(|(name, _)| name).collect()
}

#[test]
fn live_predictions_equal_what_the_server_then_answers() {
    let (plan, locations, mut worker) = (load_plan(CLUSTERS), client_locations(), Worker::default());
    let (mut covered, mut changed_count) = (BTreeSet::new(), 0);
    for seed in 0..SCENARIOS {
        let rng = &mut SeededRng::new(seed);
        let mut scenario = Scenario::new(&plan, rng);
        let random_query = |index: usize| {
            let (name, rtype) = [("play", "A"), ("ingest", "A"), ("play", "AAAA")][index % 3];
            let subnet = format!("11.{}.{}.0/24", rng.next_below(32), rng.next_below(256));
            TestQuery::new(&format!("{name}.x.test."), rtype).with_subnet(&subnet)
        };
        let queries: Vec<TestQuery> = (0..QUERIES).map(random_query).collect();
        let mut resolve =
            |sim: &SimServer, snapshot: &Snapshot| resolve_all(sim, snapshot, &mut worker, &queries);

        // The simulation starts with the server's current answers.
        let sim = &scenario.sim;
        covered.extend(special_states(&sim.snapshot));
        let (simulation, current, unmatched) = start_simulation(sim, &plan);
        assert!(unmatched.is_empty(), "seed {seed}: {unmatched:?}");
        let before = resolve(sim, &sim.snapshot);
        assert_eq!(resolve(sim, &current), before, "seed {seed}");

        // `drill --live` and `explain --down` predict a failure in their own process, `drill --real` in the
        // server.
        let kill = random_selector(sim, rng);
        let killed = select_targets(sim, &kill);
        let is_killed = |target: &ProbeTarget| killed.iter().any(|other| other.spec.key == target.spec.key);
        let predicted = simulation.simulate_failure(is_killed, sim.now);
        let predicted_by_server = sim.publisher().simulate_failure(is_killed, sim.now);
        scenario.report_down(&killed);
        let sim = &mut scenario.sim;
        let after = resolve(sim, &sim.snapshot);
        assert_eq!(resolve(sim, &predicted), after, "seed {seed}: {kill} down");
        assert_eq!(resolve(sim, &predicted_by_server), after, "seed {seed}: {kill} down");
        changed_count += usize::from(before != after);

        // The drill's report lists every move between clusters. Building it is slow, so only some are
        // checked.
        let moves = before.iter().zip(&after).filter_map(|(old, new)| cluster_of(old).zip(cluster_of(new)));
        let moves: BTreeSet<_> = moves.filter(|(from, to)| from != to).collect();
        if seed < SCENARIOS / 2 && !moves.is_empty() {
            let baseline = ImpactBaseline::new(&current, &locations, &DemandModel::ClusterSize, 0.7);
            let impact = baseline.compute_impact(&predicted, None);
            for (from, to) in moves {
                let is_listed = |listed: &FailoverMove| {
                    (listed.from.as_deref(), listed.to.as_deref()) == (Some(from), Some(to))
                };
                let mut listed = impact.services.iter().flat_map(|service| &service.moves);
                assert!(listed.any(is_listed), "seed {seed}: {kill} down moves {from} to {to}: {impact:#?}");
            }
        }

        // `drain` and `down` predict the effect of their override.
        let entry = RuntimeOverride {
            target: NodeSelector::parse(&random_selector(sim, rng)).unwrap(),
            addresses: Vec::new(),
            coverage: Default::default(),
            kind: if rng.next_bool(50) { OverrideKind::Drain } else { OverrideKind::Down },
            reason: "a scenario".into(),
            operator: "nobody".into(),
            since: sim.now,
            scheduled_start: None,
            until: None,
            stamp: None,
        };
        let predicted = sim.publisher().simulate_override(&entry, sim.now);
        sim.handle_event(PublisherEvent::Override(OverrideChange::Set(entry.clone())));
        assert_eq!(resolve(sim, &predicted), resolve(sim, &sim.snapshot), "seed {seed}: {entry:?}");
    }
    assert_eq!(covered.len(), 7, "{covered:?}");
    assert!(changed_count > 30, "only {changed_count} failures changed an answer");
}

/// Starts a server on which lhr is down, and all other nodes are up.
fn start_without_london(plan: &Arc<Plan>) -> SimServer {
    let mut sim = SimServer::from_plan(Arc::clone(plan));
    list_nodes(&mut sim, 1);
    let (all, london) = (select_targets(&sim, "*"), select_targets(&sim, "lhr"));
    pass_probes(&mut sim, &all);
    sim.advance(Duration::from_secs(60));
    fail_probes(&mut sim, &london);
    sim
}

#[test]
fn health_follows_an_address_to_its_new_name_and_new_nodes_are_reported() {
    let sim = start_without_london(&load_plan(CLUSTERS));
    let changed = load_plan(&CLUSTERS.replace("lhr", "lon").replace("192.0.1.3", "192.0.1.4"));
    let (_, snapshot, unmatched) = start_simulation(&sim, &changed);
    assert!(snapshot.pools[2].targets.iter().all(|state| state.effective_verdict == Verdict::Down));
    assert!(snapshot.pools[0].targets.iter().all(|state| state.effective_verdict == Verdict::Up));
    assert_eq!(unmatched, BTreeSet::from([Arc::from("sin")]));
}

#[test]
fn answer_counts_of_an_unavailable_cluster_move_with_its_clients() {
    let plan = load_plan(CLUSTERS);
    let mut sim = start_without_london(&plan);
    sim.apply_override("drain", "sin", None).unwrap();
    let (_, current, _) = start_simulation(&sim, &plan);
    let healthy = Snapshot::all_up(Arc::clone(&current.plan));
    let counts = BTreeMap::from([(Arc::from("sin"), 900), (Arc::from("fra"), 100)]);
    let demand = DemandModel::AnswerCounts(counts.clone());
    let baseline = ImpactBaseline::new(&healthy, &client_locations(), &demand, 0.7);
    let reassigned = baseline.reassign_answer_counts(&counts, &current);
    assert_eq!(KEYS.map(|key| reassigned[key]), [0, 100, 0, 900]);
}

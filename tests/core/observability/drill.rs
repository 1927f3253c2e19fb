//! Tests simulated drills against hand-computed numbers, invariants, and real answers.

mod arithmetic;
mod cluster_size;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::dns_client::TestQuery;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::clients::{find_routes_losing_answers, select_monitored_queries};
use steerdns_core::authority::impact::report::{ImpactReport, ServiceImpact};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::simulate_balance::{describe_load_reporting, simulate_rebalance};
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::topology::cluster::Node;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location_table::{LocationRange, LocationTable};

/// A geofeed with a quarter of the addresses in Singapore and the rest in Germany, for both families.
const FEED: &str = "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n11.32.0.0/11,DE,,,\n\
                    2a00::/18,SG,,,\n2a00:4000::/18,DE,,,\n2a00:8000::/17,DE,,,\n";

const CLUSTERS: &str = "[check.edge]\nkind = \"tcp\"\nport = 1\n[policy.everywhere]\n\
    [cluster.sin]\nplace = [1.35, 103.82]\nregion = \"asia\"\ncapacity = 100\n[cluster.sin.node]\n\
    sin-1 = { addresses = [\"192.0.2.11\"] }\nsin-2 = { addresses = [\"192.0.2.12\"] }\n\
    [cluster.fra]\nplace = [50.11, 8.68]\nregion = \"europe\"\ncapacity = 100\n[cluster.fra.node]\n\
    fra-1 = { addresses = [\"192.0.2.21\"] }\n\
    [cluster.ams]\nplace = [52.37, 4.89]\nregion = \"europe\"\ncapacity = 50\n[cluster.ams.node]\n\
    ams-1 = { addresses = [\"192.0.2.31\"] }\n";

const SERVICES: &str = "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nipv6 = \"off\"\n";

/// Compiles a plan from the given cluster and service TOML, with [`FEED`] as its geofeed.
fn small_plan(clusters: &str, services: &str) -> Arc<Plan> {
    small_plan_with_records(clusters, services, "")
}

fn small_plan_with_records(clusters: &str, services: &str, records: &str) -> Arc<Plan> {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"nowhere.mmdb\"]\ngeofeeds = [\"own.csv\"]\n",
    );
    files.insert("own.csv", FEED);
    files.insert("small/clusters.toml", clusters);
    files.insert("small/live.example.com.toml", services);
    files.insert(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files.append("small/live.example.com.zone", records);
    Arc::new(files.load().unwrap().plan)
}

/// Returns a location table that covers only the geofeed's address space.
fn geofeed_locations() -> LocationTable {
    let v4 = [(0, 0), (11 << 24, 1), (11 << 24 | 64 << 16, 0)]
        .map(|(start, location)| LocationRange { start, location_id: location });
    let v6 = [(0, 0), (0x2a00 << 48, 1), (0x2a01 << 48, 0)]
        .map(|(start, location)| LocationRange { start, location_id: location });
    LocationTable { locations: vec![Default::default(); 2], v4: v4.to_vec().into(), v6: v6.to_vec().into() }
}

fn parse_selectors(patterns: &[&str]) -> Vec<NodeSelector> {
    patterns.iter().map(|pattern| NodeSelector::parse(pattern).unwrap()).collect()
}

/// Returns the impact of `kill` failing while `down` is already down.
fn predict_impact(plan: &Arc<Plan>, kill: &[&str], down: &[&str]) -> ImpactReport {
    let (now, kill, down) = (Instant::now(), parse_selectors(kill), parse_selectors(down));
    let matches_any = |selectors: &[NodeSelector], target: &ProbeTarget| {
        selectors.iter().any(|selector| selector.matches_target(&plan.inventory, target))
    };
    let mut publisher = Publisher::new_simulated(Arc::clone(plan), |target| matches_any(&down, target), now);
    let before = publisher.publish(now).0.unwrap();
    let after = publisher.simulate_failure(|target| matches_any(&kill, target), now);
    ImpactBaseline::new(&before, &geofeed_locations(), &DemandModel::ClusterSize, 0.6)
        .compute_impact(&after, None)
}

/// Returns two snapshots: one with all nodes up, and one with the nodes in `kill` down.
fn snapshots_before_and_after(plan: &Arc<Plan>, kill: &[&str]) -> (Snapshot, Snapshot) {
    let (now, kill) = (Instant::now(), parse_selectors(kill));
    let mut publisher = Publisher::new_simulated(Arc::clone(plan), |_| false, now);
    let before = publisher.publish(now).0.unwrap();
    let is_killed =
        |target: &ProbeTarget| kill.iter().any(|selector| selector.matches_target(&plan.inventory, target));
    let after = publisher.simulate_failure(is_killed, now);
    (before, after)
}

fn assert_near(a: f64, b: f64) {
    assert!((a - b).abs() < 1e-6, "{a} is not {b}");
}

fn utilization_after(impact: &ImpactReport, cluster: &str) -> f64 {
    impact.clusters.iter().find(|entry| entry.cluster == cluster).unwrap().full_after.unwrap()
}

/// Returns the only group of affected services, and asserts that there is exactly one.
fn single_service(impact: &ImpactReport) -> &ServiceImpact {
    assert_eq!(impact.services.len(), 1, "{impact:#?}");
    &impact.services[0]
}

#[test]
fn clients_of_a_failed_cluster_move_to_the_next_one() {
    let clusters = CLUSTERS.replace("[policy.everywhere]", "[policy.everywhere]\ndistance = 'great-circle'");
    let impact = predict_impact(&small_plan(&clusters, SERVICES), &["sin"], &[]);
    let play = single_service(&impact);
    let [movement] = &play.moves[..] else { panic!("{play:#?}") };
    assert_eq!(
        (movement.from.as_deref(), movement.to.as_deref(), movement.outcome),
        (Some("sin"), Some("fra"), "answered")
    );
    for share in [movement.part.share, movement.part.ipv4, movement.part.ipv6, play.moved.share, impact.moved]
    {
        assert_near(share, 0.25);
    }
    assert_near(impact.unanswered, 0.0);
    // Both clusters have the same capacity, and were 60% full.
    assert_near(utilization_after(&impact, "fra"), 1.2);
    assert_near(utilization_after(&impact, "sin"), 0.0);
    assert_eq!(impact.overloaded_clusters().count(), 1);
    // Singapore's clients are up to 10,000 km farther from Frankfurt (costs are averages over all clients of
    // a list). Each 1,000 km adds 21 ms.
    let (ms, km) = (movement.added_ms.unwrap(), movement.added_km.unwrap());
    assert!((5_000.0..11_000.0).contains(&km.median), "{km:?}");
    assert!(
        (ms.median - km.median * 0.021).abs() < 0.01 && (impact.added_ms - ms.median / 4.0).abs() < 0.5,
        "{ms:?}"
    );
}

#[test]
fn shares_and_rules_do_not_hide_the_added_latency() {
    let added_ms = |policy: &str, kill: &str, to: &str| {
        let clusters = CLUSTERS.replace("[policy.everywhere]\n", policy);
        let impact = predict_impact(&small_plan(&clusters, SERVICES), &[kill], &[]);
        let movement = single_service(&impact).moves.iter().find(|entry| entry.to.as_deref() == Some(to));
        movement.unwrap().added_ms.unwrap().median
    };
    let plain = added_ms("[policy.everywhere]\nclusters = [\"sin\", \"fra\"]\n", "fra", "sin");
    assert!(plain > 100.0, "{plain}");
    // Amsterdam is the canary, and follows Singapore in the list of the other clients.
    let canary =
        CLUSTERS.replace("[52.37, 4.89]\nregion = \"europe\"", "[52.37, 4.89]").replace("asia", "europe");
    let canary =
        canary.replace("[policy.everywhere]\n", "[policy.everywhere]\nshare = { europe = 99, ams = 1 }\n");
    let impact = predict_impact(&small_plan(&canary, SERVICES), &["fra"], &[]);
    let with_canary = single_service(&impact).moves[0].added_ms.unwrap().median;
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"DE\"] }\nprefer = [\"fra\", \"sin\"]\n";
    for ms in [with_canary, added_ms(rule, "fra", "sin")] {
        assert!((ms / plain - 1.0).abs() < 0.25, "{ms} ms instead of {plain} ms");
    }
}

#[test]
fn canary_gets_only_its_share_and_other_clients_keep_their_nearest_cluster() {
    // Frankfurt is nearest to the Germans, but `own` excludes it.
    for share in ["own = 90, fra = 10", "fra = 10, own = 90"] {
        let policy = format!("[policy.everywhere]\nshare = {{ {share} }}\n");
        let plan = small_plan(&CLUSTERS.replace("[policy.everywhere]\n", &policy), SERVICES);
        for (cluster, expected) in [("fra", 0.1), ("sin", 0.9 * 0.25), ("ams", 0.9 * 0.75)] {
            assert_near(predict_impact(&plan, &[cluster], &[]).moved, expected);
        }
    }
}

#[test]
fn added_latency_does_not_depend_on_how_a_canary_divides_the_clients() {
    let locations = LocationTable::from_sources([&BuiltinTable::Countries.load_database()], &[]);
    let clusters =
        CLUSTERS.replace("[52.37, 4.89]\nregion = \"europe\"", "[3.15, 101.71]").replace("asia", "europe");
    let [plain, with_canary] =
        ["clusters = [\"sin\", \"fra\"]", "share = { europe = 95, ams = 5 }"].map(|policy| {
            let clusters = clusters.replace(
                "[policy.everywhere]",
                &format!("[policy.everywhere]\ndistance = 'great-circle'\n{policy}"),
            );
            let (before, after) = snapshots_before_and_after(&small_plan(&clusters, SERVICES), &["sin"]);
            let impact = ImpactBaseline::new(&before, &locations, &DemandModel::ClusterSize, 0.6)
                .compute_impact(&after, None);
            let added_ms = single_service(&impact).moves[0].added_ms.unwrap();
            [added_ms.median, added_ms.p95]
        });
    assert!(plain[1] > plain[0] + 20.0, "clients differ: {plain:?}");
    assert!(
        (0..2).all(|index| (plain[index] - with_canary[index]).abs() < 1.0),
        "{plain:?}, {with_canary:?}"
    );
}

#[test]
fn added_distance_follows_the_backbone() {
    let impact = predict_impact(&small_plan(CLUSTERS, SERVICES), &["sin"], &[]);
    let movement = &single_service(&impact).moves[0];
    let (ms, km) = (movement.added_ms.unwrap().median, movement.added_km.unwrap().median);
    assert!((12_000.0..15_000.0).contains(&km) && (ms - km / 80.0).abs() < 0.01, "{ms} ms, {km} km");
}

#[test]
fn failover_cluster_with_half_the_capacity_is_twice_as_full() {
    let impact = predict_impact(&small_plan(CLUSTERS, SERVICES), &["fra"], &[]);
    assert_eq!(single_service(&impact).moves[0].to.as_deref(), Some("ams"));
    assert_near(impact.moved, 0.75);
    assert_near(utilization_after(&impact, "ams"), 1.2);
    assert_eq!(impact.overloaded_clusters().map(|entry| entry.cluster.as_str()).collect::<Vec<_>>(), ["ams"]);
}

#[test]
fn node_failure_moves_no_clients_unless_the_cluster_falls_below_min_nodes() {
    let lost = predict_impact(&small_plan(CLUSTERS, SERVICES), &["sin/sin-1"], &[]);
    let [thinned] = &single_service(&lost).thinned[..] else { panic!("{lost:#?}") };
    assert_eq!((lost.moved, thinned.lost), (0.0, 1.0));
    let nodes: Vec<_> =
        thinned.nodes.iter().map(|node| (node.node.as_str(), node.before, node.after)).collect();
    assert_near(nodes[0].1, 0.125);
    assert_near(nodes[1].1, 0.125);
    assert_near(nodes[0].2, 0.0);
    assert_near(nodes[1].2, 0.25);
    assert_near(thinned.largest_node_increase().unwrap().1, 2.0);

    let min_two =
        small_plan(&CLUSTERS.replace("[cluster.sin.node]", "min_nodes = 2\n[cluster.sin.node]"), SERVICES);
    let short = predict_impact(&min_two, &["sin/sin-1"], &[]);
    assert_eq!(single_service(&short).short, ["sin"]);
    assert_near(short.moved, 0.25);
}

#[test]
fn total_outage_reports_the_all_down_behavior() {
    let all = ["region:*"];
    for (line, gets, expected) in
        [("", "dead nodes", "serve-all"), ("all_down = \"servfail\"\n", "servfail", "servfail")]
    {
        let impact = predict_impact(&small_plan(CLUSTERS, &(SERVICES.to_owned() + line)), &all, &[]);
        let play = single_service(&impact);
        assert!(play.moves.iter().all(|entry| entry.outcome == gets), "{play:#?}");
        assert_eq!(play.all_down, expected);
        assert_near(play.unanswered.share, 1.0);
        assert_near(impact.unanswered, 1.0);
        // No client moves to another cluster, because none gets a working answer.
        assert_eq!((play.moved.share, impact.moved), (0.0, 0.0));
        let summary = impact.summary();
        assert!(summary.contains("no clients move"), "{summary}");
        assert!(summary.contains("100.0% of clients get NO USABLE ANSWER"), "{summary}");
    }
}

#[test]
fn impact_excludes_nodes_that_are_already_down() {
    let plan = small_plan(CLUSTERS, SERVICES);
    let on_top = predict_impact(&plan, &["fra"], &["ams"]);
    assert_near(on_top.moved, 0.75);
    assert_eq!(single_service(&on_top).moves[0].to.as_deref(), Some("sin"));
    assert!(predict_impact(&plan, &["ams"], &["ams"]).is_empty(), "the cluster was already down");
    let nothing = predict_impact(&plan, &["ams"], &[]);
    assert!(nothing.services.iter().all(|entry| entry.moves.is_empty()), "the cluster had no clients");
}

#[test]
fn services_with_identical_answers_are_grouped_but_counted_individually() {
    let service_toml =
        |name: &str, policy: &str| SERVICES.replace("play", name).replace("everywhere", policy);
    let services = SERVICES.to_owned() + &service_toml("ingest", "everywhere") + &service_toml("own", "own");
    let clusters = CLUSTERS.to_owned() + "[policy.own]\nclusters = [\"ams\"]\n";
    let impact = predict_impact(&small_plan(&clusters, &services), &["sin"], &[]);
    assert_eq!(single_service(&impact).services, ["play.live.example.com.", "ingest.live.example.com."]);
    // A quarter of the clients move for two of the three services.
    assert_near(impact.moved, 0.25 * 2.0 / 3.0);
    let summary = impact.summary();
    assert!(summary.contains(": 25.0% of the clients of play.live.example.com A move"), "{summary}");
}

#[test]
fn cluster_load_is_weighted_by_service_demand() {
    let own = SERVICES.replace("play", "own").replace("everywhere", "own") + "demand = 3\n";
    let clusters = CLUSTERS.to_owned() + "[policy.own]\nclusters = [\"sin\"]\n";
    let impact = predict_impact(&small_plan(&clusters, &(SERVICES.to_owned() + &own)), &["sin"], &[]);
    // Singapore has a quarter of the clients of `play`, and all of `own`. Only the former can fail over.
    assert_near(utilization_after(&impact, "fra"), 0.6 + 0.6 * 0.25 / 3.25);
    // An eighth of all clients still move.
    assert_near(impact.moved, 0.125);
}

#[test]
fn query_counts_add_a_query_weighted_impact() {
    let plan = small_plan(CLUSTERS, SERVICES);
    let (before, after) = snapshots_before_and_after(&plan, &["sin"]);
    let counts = BTreeMap::from([("sin".into(), 300), ("fra".into(), 100)]);
    let impact = ImpactBaseline::new(&before, &geofeed_locations(), &DemandModel::AnswerCounts(counts), 0.6)
        .compute_impact(&after, None);
    let (play, queries) = (single_service(&impact), impact.queries.unwrap());
    assert_near(impact.moved, 0.25);
    for share in [queries.moved, play.moved.queries.unwrap(), play.moves[0].part.queries.unwrap()] {
        assert_near(share, 0.75);
    }
    assert_near(queries.added_ms, 3.0 * impact.added_ms);
    assert!(impact.format_text().contains("25.0% of clients (75.0% of queries) move to another cluster"));
    assert!(impact.format_text().contains("25.0% (IPv4 25.0%, IPv6 25.0%; 75.0% of queries)"));
    assert!(impact.format_markdown().contains("| 25.0% | 75.0% |"), "{}", impact.format_markdown());
    let (_, after) = snapshots_before_and_after(&plan, &["region:*"]);
    let impact = ImpactBaseline::new(
        &before,
        &geofeed_locations(),
        &DemandModel::AnswerCounts([("sin".into(), 1)].into()),
        0.6,
    );
    let queries = impact.compute_impact(&after, None).queries.unwrap();
    assert_eq!((queries.moved, queries.unanswered), (0.0, 1.0));
}

/// A drill predicts the loads that a running server's load balancer converges to, with and without load
/// reports.
#[test]
fn predicted_load_matches_the_converged_load_balancer() {
    let agent_clusters = CLUSTERS.replace("kind = \"tcp\"", "kind = \"agent\"");
    for (clusters, reports_load) in [(CLUSTERS, false), (&*agent_clusters, true)] {
        let plan = small_plan(clusters, SERVICES);
        let (before, after) = snapshots_before_and_after(&plan, &["fra"]);
        let locations = geofeed_locations();
        let counts = BTreeMap::from([("sin".into(), 100), ("fra".into(), 300)]);
        let baseline = ImpactBaseline::new(&before, &locations, &DemandModel::AnswerCounts(counts), 0.6);
        let mut now = Instant::now();
        let steady_state = simulate_rebalance(&baseline, &before, &after, now).unwrap();
        let impact = baseline.compute_impact(&after, Some(&steady_state));
        let ams = impact.clusters.iter().find(|entry| entry.cluster == "ams").unwrap();
        assert_near(ams.full_at_once.unwrap(), 1.2);
        // Without load reports, the server cannot detect that Amsterdam is overloaded.
        assert_eq!(ams.full_after.unwrap() < 0.97, reports_load, "{ams:?}");
        assert_eq!(impact.overloaded_clusters().count(), usize::from(!reports_load));
        let expected = if reports_load { "3/3 clusters report load" } else { "no cluster reports load" };
        assert!(describe_load_reporting(&plan).unwrap().contains(expected));

        let mut reranker = Reranker::default();
        // A server balances as soon as a cluster fails, so that step still has the earlier reports.
        let mut carried = baseline.cluster_loads(&before);
        for initial in [&before, &after] {
            let mut snapshot = initial.clone();
            for _ in 0..1200 {
                let nodes = plan.inventory.clusters.iter().zip(&carried).filter(|_| reports_load);
                let loads = nodes.flat_map(|(cluster, carried)| {
                    let used = carried / cluster.capacity.unwrap() as f64;
                    let load = |node: &Node| ReportedLoad {
                        cluster: cluster.key.clone(),
                        node: node.key.clone(),
                        check: None,
                        used,
                        reported_at: now,
                    };
                    cluster.nodes.iter().map(load).collect::<Vec<_>>()
                });
                let measurements = RerankMeasurements {
                    regional_paths: Vec::new(),
                    paths: vec![[None; 2]; 3],
                    loads: loads.collect(),
                };
                snapshot.rank_adjustments = Arc::new(reranker.rerank_lists(&snapshot, &measurements, now));
                carried = baseline.cluster_loads(&snapshot);
                now += Duration::from_secs(1);
            }
        }
        for (cluster, carried) in plan.inventory.clusters.iter().zip(&carried) {
            let (predicted, observed) =
                (utilization_after(&impact, &cluster.key), carried / cluster.capacity.unwrap() as f64);
            assert!(
                (predicted - observed).abs() < 0.05,
                "{}: predicted {predicted}, observed {observed} (load reports: {reports_load})",
                cluster.key
            );
        }
    }
}

#[test]
fn all_services_with_stranded_clients_are_listed() {
    let services = SERVICES.to_owned() + &SERVICES.replace("play", "ingest");
    let (before, after) = snapshots_before_and_after(&small_plan(CLUSTERS, &services), &["region:*"]);
    let owners = find_routes_losing_answers(&before, &after)
        .into_iter()
        .map(|route| &before.plan.services[route.service.0 as usize].owner);
    let owners: Vec<String> = owners.map(ToString::to_string).collect();
    assert_eq!(owners, ["play.live.example.com.", "ingest.live.example.com."]);
}

#[test]
fn clients_of_both_families_are_watched() {
    let (before, _) = snapshots_before_and_after(&small_plan(CLUSTERS, SERVICES), &[]);
    let watched = select_monitored_queries(
        &before,
        &before.plan.inventory.ids().collect(),
        &["192.0.2.11".parse().unwrap()],
        Ipv4Addr::LOCALHOST.into(),
    );
    let clients: Vec<(IpAddr, u8)> = watched.iter().filter_map(|watched| watched.client).collect();
    assert!(
        clients.iter().any(|(address, prefix_len)| address.is_ipv4() && *prefix_len == 24),
        "{clients:?}"
    );
    assert!(
        clients.iter().any(|(address, prefix_len)| address.is_ipv6() && *prefix_len == 56),
        "{clients:?}"
    );
}

#[test]
fn live_drill_does_not_watch_the_dns_name_of_the_killed_cluster() {
    let services = format!("expose = {{ names = \"clusters\", check = \"edge\" }}\n{SERVICES}");
    let (before, _) = snapshots_before_and_after(&small_plan(CLUSTERS, &services), &[]);
    let watched = select_monitored_queries(
        &before,
        &before.plan.inventory.ids().collect(),
        &["192.0.2.11".parse().unwrap()],
        Ipv4Addr::LOCALHOST.into(),
    );
    let is_exposed = |route: &steerdns_core::authority::plan::ServiceRoute| {
        before.plan.services[route.service.0 as usize].is_exposed
    };
    assert!(before.plan.routes.iter().any(is_exposed));
    assert!(!watched.is_empty() && !watched.iter().any(|watched| is_exposed(watched.route)));
}

/// Returns the key of the cluster that has the first of `addresses`.
fn find_owning_cluster(plan: &Plan, addresses: &[IpAddr]) -> Option<String> {
    let has = |ip: &IpAddr| {
        let clusters = plan.inventory.clusters.iter();
        let mut owners = clusters.filter(|cluster| {
            cluster.nodes.iter().any(|node| node.addresses.iter().any(|address| address.ip == *ip))
        });
        owners.next().map(|cluster| cluster.key.to_string())
    };
    addresses.first().and_then(has)
}

/// A drill predicts the answers that a large sample of clients gets after the same nodes actually fail.
#[test]
fn drill_prediction_matches_actual_answers() {
    const CLIENTS: usize = 1000;
    let files = MemoryFiles::example_without_roles();
    let loaded = files.load().unwrap();
    let locations = loaded.geo_data.build_location_table();
    let plan = Arc::new(loaded.plan);
    let now = Instant::now();
    let mut publisher = Publisher::new_simulated(Arc::clone(&plan), |_| false, now);
    let before = publisher.publish(now).0.unwrap();
    let baseline = ImpactBaseline::new(&before, &locations, &DemandModel::ClusterSize, 0.7);
    let mut rng = SeededRng::new(7);
    let clusters: Vec<&str> = plan.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
    for round in 0..5 {
        let mut kill: Vec<String> =
            (0..=rng.next_below(4)).map(|_| (*rng.choose(&clusters)).to_owned()).collect();
        if round % 2 == 0 {
            let cluster = plan.inventory.cluster(plan.inventory.find_id(&kill[0]).unwrap());
            kill[0] = format!("{}/{}", cluster.key, cluster.nodes[0].key);
        }
        let kill: Vec<NodeSelector> = kill.iter().map(|key| NodeSelector::parse(key).unwrap()).collect();
        let is_killed = |target: &ProbeTarget| {
            kill.iter().any(|selector| selector.matches_target(&plan.inventory, target))
        };
        let impact = baseline.compute_impact(&publisher.simulate_failure(is_killed, now), None);
        assert_totals_add_up(&impact);

        let mut sim = SimServer::from_plan(Arc::clone(&plan));
        sim.bring_all_up();
        for target in plan.targets.iter().filter(|target| is_killed(target)) {
            sim.bring_down(target);
        }
        let route =
            plan.routes.iter().find(|route| !plan.services[route.service.0 as usize].is_exposed).unwrap();
        let name = plan.services[route.service.0 as usize].owner.to_string();
        let affected =
            impact.services.iter().find(|entry| entry.services.contains(&name) && entry.family == "A");
        let mut worker = Worker::default();
        let mut resolve = |snapshot: &Snapshot, network: Ipv4Addr| {
            let mut question = TestQuery::new(&name, "A").with_subnet(&format!("{network}/24"));
            question.transport = Transport::Tcp;
            question.resolve(snapshot, &mut worker, sim.now).addresses()
        };
        let mut observed = BTreeMap::<(Option<String>, Option<String>), usize>::new();
        let mut sampled = 0;
        while sampled < CLIENTS {
            let network = Ipv4Addr::from((rng.next_u64() as u32) & 0xffff_ff00);
            let is_public = steerdns_core::steering::client::unroutable_prefix_len(network.into()).is_none();
            if !is_public || *locations.lookup(network.into()) == Default::default() {
                continue;
            }
            sampled += 1;
            let [from, to] = [&before, &sim.snapshot]
                .map(|snapshot| find_owning_cluster(&plan, &resolve(snapshot, network)));
            let survives = |key: &Option<String>| {
                key.as_ref().is_some_and(|key| {
                    !kill.iter().any(|selector| {
                        selector.matches_cluster(plan.inventory.cluster(plan.inventory.find_id(key).unwrap()))
                    })
                })
            };
            assert!(
                from == to || !survives(&from),
                "{network} moves from {from:?} to {to:?}, although its cluster did not fail"
            );
            if from != to {
                *observed.entry((from, to)).or_default() += 1;
            }
        }
        let moves = affected.map(|entry| entry.moves.clone()).unwrap_or_default();
        for ((from, to), count) in &observed {
            let is_predicted = moves.iter().any(|entry| entry.from == *from && entry.to == *to);
            assert!(is_predicted, "{count} clients go from {from:?} to {to:?}: not in {moves:#?}");
        }
        for entry in &moves {
            let count = observed.get(&(entry.from.clone(), entry.to.clone())).copied().unwrap_or(0) as f64;
            let (n, p) = (CLIENTS as f64, entry.part.ipv4);
            let z_score = (count - n * p).abs() / (n * p * (1.0 - p)).sqrt().max(1.0);
            assert!(
                z_score < 4.5,
                "{:?} -> {:?}: {count} of {n} clients, predicted {p}",
                entry.from,
                entry.to
            );
        }
    }
}

/// Asserts that the individual moves add up to the totals, and that the cluster shares add up to all answered
/// clients.
fn assert_totals_add_up(impact: &ImpactReport) {
    for entry in &impact.services {
        let sum =
            |answered: bool, part: fn(&steerdns_core::authority::impact::report::ShareBreakdown) -> f64| {
                let moves = entry.moves.iter().filter(|entry| (entry.outcome == "answered") == answered);
                moves.map(|entry| part(&entry.part)).sum::<f64>()
            };
        assert_near(sum(true, |part| part.share), entry.moved.share);
        assert_near(sum(true, |part| part.ipv4), entry.moved.ipv4);
        assert_near(sum(false, |part| part.share), entry.unanswered.share);
        assert!(entry.moved.share + entry.unanswered.share <= 1.0 + 1e-9);
    }
    assert_near(impact.clusters.iter().map(|entry| entry.share_before).sum(), 1.0);
    let after: f64 = impact.clusters.iter().map(|entry| entry.share_after).sum();
    assert!(after <= 1.0 + 1e-9 && (impact.unanswered > 0.0 || after > 1.0 - 1e-9), "{after}");
}

#[test]
fn markdown_lists_notes_outside_of_the_table_of_moves() {
    let plan = small_plan(CLUSTERS, SERVICES);
    for (kill, has_moves) in [(&["sin/sin-1"][..], false), (&["sin/sin-1", "fra"][..], true)] {
        let markdown = predict_impact(&plan, kill, &[]).format_markdown();
        let note = markdown.lines().find(|line| line.contains("included a failed node")).unwrap();
        assert!(note.starts_with("- ") && !note.contains('|'), "{markdown}");
        assert_eq!(markdown.contains("Added RTT"), has_moves, "{markdown}");
    }
}

//! Tests that predictions judge a market by the size of its cluster. Singapore has only a quarter of the addresses.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{
    CLUSTERS, SERVICES, assert_near, geofeed_locations, predict_impact, small_plan, small_plan_with_records,
    snapshots_before_and_after,
};
use crate::dns::answer_properties::{ecs_query, send_query};
use crate::support::sim_server::SimServer;
use steerdns_config::diagnostic::render;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::impact::route_succession::find_dropped_services;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::quality::ReportedLoad;

const PEAK: f64 = 0.6;
const SIN: usize = 0;
const FRA: usize = 1;
const CDN: &str = "[cluster.cdn]\ntarget = 'cdn.example.net'\n";
const SG_TO_FRA: &str = "rule = [{ from.country = ['SG'], prefer = ['fra'] }]";

/// `capacities` are those of Singapore, which has two nodes, and of Frankfurt, which has one. 0 omits the key.
fn two_sites_toml(capacities: [u32; 2], policy: &str, more_clusters: &str) -> String {
    let [sin, fra] =
        capacities.map(|value| if value == 0 { String::new() } else { format!("capacity = {value}") });
    format!(
        "[check.edge]\nkind = 'agent'\nport = 1\n[policy.everywhere]\n{policy}\n\
         [cluster.sin]\nplace = [1.35, 103.82]\n{sin}\nnode = {{ a = ['192.0.2.11'], b = ['192.0.2.12'] }}\n\
         [cluster.fra]\nplace = [50.11, 8.68]\n{fra}\nnode = {{ a = ['192.0.2.21'] }}\n{more_clusters}"
    )
}

fn two_sites(capacities: [u32; 2], policy: &str, more_clusters: &str) -> Arc<Plan> {
    small_plan(&two_sites_toml(capacities, policy, more_clusters), SERVICES)
}

fn assert_utilization(plan: &Arc<Plan>, kill: &str, down: &[&str], cluster: &str, expected: [f64; 2]) {
    let impact = predict_impact(plan, &[kill], down);
    let load = impact.clusters.iter().find(|load| load.cluster == cluster).unwrap();
    assert_near(load.full_before.unwrap(), expected[0]);
    assert_near(load.full_at_once.unwrap(), expected[1]);
}

#[test]
fn large_cluster_with_few_addresses_overloads_only_a_small_neighbor() {
    assert_utilization(&two_sites([100, 20], "", ""), "sin", &[], "fra", [0.6, 3.6]);
    assert_utilization(&two_sites([100, 400], "", ""), "sin", &[], "fra", [0.6, 0.75]);

    let summary = predict_impact(&two_sites([100, 25], "", ""), &["sin"], &[]).summary();
    assert!(summary.contains("25.0% of clients (by address; 80.0% by cluster size) move"), "{summary}");
}

#[test]
fn cluster_without_a_capacity_is_sized_by_its_nodes() {
    assert_utilization(&two_sites([0, 20], "", ""), "sin", &[], "fra", [0.6, 1.8]);
    assert_eq!(predict_impact(&two_sites([0, 0], "", ""), &["sin"], &[]).fullest, None);
}

#[test]
fn standby_starts_empty_unless_it_has_already_taken_over() {
    let plan = small_plan(CLUSTERS, SERVICES);
    assert_utilization(&plan, "fra", &[], "ams", [0.0, 1.2]);
    assert_utilization(&plan, "sin", &["fra"], "ams", [1.2, 2.4]);
}

#[test]
fn standby_with_an_office_or_a_small_service_is_nearly_empty() {
    let standby = "[[policy.everywhere.rule]]\nonly = ['sin', 'fra']\n";
    let office = "[[policy.everywhere.rule]]\nfrom.prefix = ['2a00::/48']\nonly = ['fra', 'sin']\n";
    let ingest = "[service.ingest]\ncheck = 'edge'\nipv6 = 'off'\ndemand = 0.01\n";
    // The policy, another service, and the standby's utilization.
    for (policy, service, expected) in [
        (format!("{office}{standby}"), String::new(), 0.0),
        (standby.to_owned(), ingest.to_owned(), 0.006),
        ("clusters = ['sin']".to_owned(), format!("{ingest}clusters = ['fra']\n"), 0.006),
        // The own cluster of a service that is not minor is as full as any other.
        (
            "clusters = ['sin']".to_owned(),
            format!("{}clusters = ['fra']\n", ingest.replace("0.01", "0.2")),
            PEAK,
        ),
    ] {
        let plan = small_plan(&two_sites_toml([100, 100], &policy, ""), &format!("{SERVICES}{service}"));
        let loads = predict_impact(&plan, &["sin"], &[]).clusters;
        assert_near(loads[SIN].full_before.unwrap(), PEAK);
        assert!((loads[FRA].full_before.unwrap() - expected).abs() < 1e-3, "{policy}: {loads:?}");
    }
}

#[test]
fn share_divides_the_audience_that_the_clusters_would_have_without_it() {
    for (capacities, share, expected) in [
        ([300, 100], "sin = 75, fra = 25", [PEAK, PEAK]),
        ([100, 100], "own = 80, fra = 20", [0.96, 0.24]),
        ([1000, 100], "sin = 60, fra = 40", [0.396, 2.64]),
        ([970, 30], "own = 40, fra = 60", [240.0 / 970.0, 12.0]),
    ] {
        let plan = two_sites(capacities, &format!("share = {{ {share} }}"), "");
        let loads = predict_impact(&plan, &["sin"], &[]).clusters;
        assert_near(loads[SIN].full_before.unwrap(), expected[SIN]);
        assert_near(loads[FRA].full_before.unwrap(), expected[FRA]);
    }
}

#[test]
fn cdn_starts_with_only_the_load_that_a_share_gives_it() {
    let overflow = two_sites([100, 100], "clusters = ['sin', 'fra', 'cdn']", CDN);
    assert_utilization(&overflow, "sin", &[], "cdn", [0.0, 0.3]);

    let shared = two_sites([100, 100], "share = { own = 50, cdn = 50 }", CDN);
    assert_utilization(&shared, "cdn", &[], "sin", [0.6, 1.2]);

    let mostly_cdn = two_sites([100, 100], "share = { own = 10, cdn = 90 }", CDN);
    assert_eq!(predict_impact(&mostly_cdn, &["sin", "fra"], &[]).overloaded_clusters().count(), 0);
}

#[test]
fn worst_failure_is_that_of_the_largest_cluster_even_without_an_overload() {
    for (capacities, is_sin_worse) in [([100, 10], true), ([10, 100], false)] {
        let plan = two_sites(capacities, "", "");
        let [sin, fra] = ["sin", "fra"].map(|kill| {
            let (before, after) = snapshots_before_and_after(&plan, &[kill]);
            let baseline =
                ImpactBaseline::new(&before, &geofeed_locations(), &DemandModel::ClusterSize, 0.01);
            (baseline.compute_score(&after), baseline.compute_impact(&after, None))
        });
        assert_eq!(sin.0.cmp_severity(&fra.0).is_gt(), is_sin_worse);
        assert_eq!(sin.1.cmp_severity(&fra.1).is_gt(), is_sin_worse);
    }
}

#[test]
fn each_client_keeps_its_demand_in_a_new_version() {
    let locations = geofeed_locations();
    let old = Snapshot::all_up(two_sites([100, 20], "", ""));
    let baseline = ImpactBaseline::new(&old, &locations, &DemandModel::ClusterSize, PEAK);
    for (capacities, policy, expected) in [
        ([100, 20], "", [60.0, 12.0]),
        ([10, 500], "", [60.0, 12.0]),
        ([100, 20], SG_TO_FRA, [0.0, 72.0]),
        ([100, 20], "share = { own = 75, fra = 25 }", [54.0, 18.0]),
    ] {
        let new = Snapshot::all_up(two_sites(capacities, policy, ""));
        let loads = baseline.build_comparable(&new, &mut MapOverlays::new(&locations)).cluster_loads(&new);
        assert_near(loads[SIN], expected[SIN]);
        assert_near(loads[FRA], expected[FRA]);
    }
}

fn compare(old: Arc<Plan>, new: Arc<Plan>) -> ChangeReport {
    let locations = geofeed_locations();
    let snapshots = [old, new].map(Snapshot::all_up);
    let [old, new] = snapshots.each_ref().map(|snapshot| DiffSide {
        snapshot,
        locations: &locations,
        zones: &[],
        format_record: &render::format_record,
    });
    ChangeReport::new(&old, &new, None, &mut MapOverlays::new(new.locations))
}

#[test]
fn review_weights_clients_by_the_size_of_their_old_cluster() {
    // By capacity, by nodes, and by nodes that are scaled like those of Frankfurt.
    for (capacities, expected) in
        [([90, 10], 0.9), ([5, 95], 0.05), ([0, 0], 2.0 / 3.0), ([0, 70], 2.0 / 3.0)]
    {
        let change = compare(two_sites(capacities, "", ""), two_sites([1, 1000], SG_TO_FRA, ""));
        assert!((change.by_size - expected).abs() < 0.01, "{capacities:?}: {}", change.by_size);
        assert_near(change.moved, 0.25);
    }

    let [old, new] = ["share = { own = 50, cdn = 50 }", "share = { own = 70, cdn = 30 }"]
        .map(|policy| two_sites([90, 10], policy, CDN));
    let by_size = compare(old, new).by_size;
    assert!((by_size - 0.2).abs() < 0.01, "{by_size}");
}

#[test]
fn new_aaaa_records_move_the_clients_whose_cluster_has_no_ipv6() {
    let services = SERVICES.replace("off", "far");
    let down = "override = { verdict = 'down', why = 'repair' }\n";
    for (hosts, fra_keys, moved) in
        [(&[11, 12, 21][..], "", 0.0), (&[21][..], "", 0.25), (&[21][..], down, 0.0)]
    {
        let mut clusters = two_sites_toml([100, 100], "", fra_keys);
        for host in hosts {
            clusters = clusters.replace(&format!(".2.{host}'"), &format!(".2.{host}', '2001:db8::{host}'"));
        }

        let change = compare(two_sites([100, 100], "", fra_keys), small_plan(&clusters, &services));
        assert_near(change.moved, moved);
        assert_near(change.unanswered, 0.0);
    }
}

#[test]
fn aaaa_records_behind_the_cname_of_a_cdn_service_move_the_same_clients() {
    let build_plan = |hosts: &[u8], service_keys: &str| {
        let mut clusters = two_sites_toml([100, 100], "clusters = ['sin', 'fra']", CDN);
        for host in hosts {
            clusters = clusters.replace(&format!(".2.{host}'"), &format!(".2.{host}', '2001:db8::{host}'"));
        }
        small_plan(&clusters, &(SERVICES.replace("off", "far") + service_keys))
    };
    let fallback = "all_down = { fallback = 'cdn' }\n";

    assert_near(compare(build_plan(&[], fallback), build_plan(&[21], fallback)).moved, 0.25);
    assert_near(compare(build_plan(&[], fallback), build_plan(&[11, 12, 21], fallback)).moved, 0.0);
    assert_near(compare(build_plan(&[21], fallback), build_plan(&[21], "")).moved, 0.0);
}

#[test]
fn load_of_a_removed_service_follows_the_query_or_a_rename_or_is_reported_as_dropped() {
    let locations = geofeed_locations();
    let clusters = two_sites_toml([100, 100], "", "");
    let play = "service.play.check = 'edge'\n";
    let old = Snapshot::all_up(small_plan(&clusters, &format!("{play}service.watch.check = 'edge'\n")));
    let baseline = ImpactBaseline::new(&old, &locations, &DemandModel::ClusterSize, PEAK);

    let alike = "service.tv.check = 'edge'\n";
    let only_fra = "service.tv = { check = 'edge', clusters = ['fra'] }\n";
    let wildcard = "service.'*' = { check = 'edge', clusters = ['fra'] }\n";
    let both = format!("{only_fra}service.video.check = 'edge'\n");
    // The services and records that replace `watch`, the loads, and whether its load is dropped.
    for (added, records, expected, is_dropped) in [
        ("", "watch CNAME play", [60.0, 60.0], false),
        (only_fra, "watch CNAME tv", [30.0, 90.0], false),
        (wildcard, "", [30.0, 90.0], false),
        (both.as_str(), "watch CNAME tv", [30.0, 90.0], false),
        (alike, "", [60.0, 60.0], false),
        (both.as_str(), "", [60.0, 60.0], false),
        ("", "", [30.0, 30.0], true),
        (only_fra, "", [30.0, 30.0], true),
        ("", "watch CNAME live.cdn.example.net.", [30.0, 30.0], true),
        ("", "watch A 192.0.2.21", [30.0, 30.0], true),
    ] {
        let plan = small_plan_with_records(&clusters, &format!("{play}{added}"), &format!("{records}\n"));
        let new = Snapshot::all_up(plan);

        let loads = baseline.build_comparable(&new, &mut MapOverlays::new(&locations)).cluster_loads(&new);
        assert_near(loads[SIN], expected[SIN]);
        assert_near(loads[FRA], expected[FRA]);

        let dropped = find_dropped_services(&old.plan, &new.plan);
        assert_eq!(dropped.len(), usize::from(is_dropped), "{added}{records}: {dropped:?}");
    }
}

#[test]
fn removed_backup_name_or_address_family_drops_no_load() {
    let clusters = two_sites_toml([100, 100], "", "").replace(".2.21'", ".2.21', '2001:db8::21'");
    let old = small_plan(&clusters, &(SERVICES.replace("off", "far") + "backup = 'play-backup'\n"));
    let new = small_plan(&clusters, SERVICES);
    assert!(find_dropped_services(&old, &new).is_empty());
}

#[test]
fn renamed_services_keep_their_own_loads_in_any_order() {
    let locations = geofeed_locations();
    let clusters = two_sites_toml([100, 100], "", "");
    let ingest = "check = 'edge'\nclusters = ['fra']\ndemand = 0.05";
    let old = format!("[service.ingest]\n{ingest}\n[service.play]\ncheck = 'edge'\n");
    let old = Snapshot::all_up(small_plan(&clusters, &old));
    let baseline = ImpactBaseline::new(&old, &locations, &DemandModel::ClusterSize, PEAK);
    let loads = baseline.cluster_loads(&old);

    for (publish, watch) in [("a", "b"), ("b", "a")] {
        let mut services =
            [format!("[service.{publish}]\n{ingest}\n"), format!("[service.{watch}]\ncheck = 'edge'\n")];
        services.sort();
        let new = Snapshot::all_up(small_plan(&clusters, &services.concat()));

        let new_loads =
            baseline.build_comparable(&new, &mut MapOverlays::new(&locations)).cluster_loads(&new);
        assert_near(new_loads[SIN], loads[SIN]);
        assert_near(new_loads[FRA], loads[FRA]);
    }
}

#[test]
fn share_of_another_market_does_not_shrink_a_clusters_own() {
    let germany = "{ from.country = ['DE'], share = { fra = 90, sin = 10 } }";
    let old = two_sites([100, 100], &format!("rule = [{germany}]"), "");
    assert_utilization(&old, "sin", &[], "fra", [0.9 * PEAK, 2.0 * PEAK]);

    let rules = format!("rule = [{germany}, {{ from.country = ['SG'], prefer = ['fra'] }}]");
    let by_size = compare(old, two_sites([100, 100], &rules, "")).by_size;
    assert!((by_size - 0.5).abs() < 0.01, "{by_size}");
}

#[test]
fn cluster_with_the_smaller_part_of_its_own_market_still_sizes_that_market() {
    let half = "{ from.prefix = ['11.0.0.0/13', '2a00::/19'], share = { sin = 40, fra = 60 } }";
    let old = two_sites([100, 400], &format!("rule = [{half}]"), "");
    let new =
        two_sites([100, 400], &format!("rule = [{half}, {{ from.country = ['SG'], prefer = ['fra'] }}]"), "");

    assert_near(compare(old, new).by_size, 50.0 / (100.0 + 400.0));
}

#[test]
fn reports_show_both_shares_only_if_they_differ_much() {
    for (capacities, is_shown) in [([90, 10], true), ([26, 74], false)] {
        let change = compare(two_sites(capacities, "", ""), two_sites(capacities, SG_TO_FRA, ""));
        for report in [change.format_text(), change.format_markdown()] {
            assert_eq!(report.lines().next().unwrap().contains("by cluster size"), is_shown, "{report}");
            assert_eq!(report.contains("count IP addresses"), is_shown, "{report}");
        }
        assert_eq!(
            change.summary(),
            "25.0% of the clients of play.live.example.com. move to another cluster"
        );
    }
}

/// Returns each cluster's utilization according to the server's answers, if the viewers in each country fill their
/// cluster to [`PEAK`].
fn measure_utilization(sim: &SimServer, capacities: [u32; 2]) -> [f64; 2] {
    let mut utilization = [0.0; 2];
    for (market, first_network) in [(SIN, 0), (FRA, 16)] {
        for network in first_network..first_network + 16 {
            let query = ecs_query("play.live.example.com.", "A", (IpAddr::from([11, network, 0, 0]), 24));
            let is_fra = send_query(sim, &query).addresses() == [IpAddr::from([192, 0, 2, 21])];
            let cluster = if is_fra { FRA } else { SIN };
            utilization[cluster] +=
                PEAK * f64::from(capacities[market]) / 16.0 / f64::from(capacities[cluster]);
        }
    }
    utilization
}

/// Runs the load balancer for 30 seconds on the loads that its own answers cause.
fn run_balancer(sim: &mut SimServer, reranker: &mut Reranker, capacities: [u32; 2]) {
    let plan = Arc::clone(&sim.snapshot.plan);
    for _ in 0..30 {
        sim.advance(Duration::from_secs(1));
        let mut loads = Vec::new();
        for (cluster, used) in plan.inventory.clusters.iter().zip(measure_utilization(sim, capacities)) {
            loads.extend(cluster.nodes.iter().map(|node| ReportedLoad {
                cluster: Arc::clone(&cluster.key),
                node: Arc::clone(&node.key),
                check: None,
                used,
                reported_at: sim.now,
            }));
        }

        let measurements = RerankMeasurements { loads, ..RerankMeasurements::default() };
        let adjustments = reranker.rerank_lists(&sim.snapshot, &measurements, sim.now);
        sim.handle_event(PublisherEvent::Reranked(Arc::clone(&plan), Arc::new(adjustments)));
    }
}

#[test]
fn drill_and_a_server_whose_clusters_report_the_peak_agree_on_who_overflows() {
    for (capacities, kill, survivor, overflows) in [
        ([100, 20], "sin", FRA, true),
        ([100, 20], "fra", SIN, false),
        ([100, 400], "sin", FRA, false),
        ([100, 400], "fra", SIN, true),
    ] {
        let plan = two_sites(capacities, "", "");
        let predicted = predict_impact(&plan, &[kill], &[]).clusters.remove(survivor);

        let mut sim = SimServer::from_plan(plan);
        let mut reranker = Reranker::default();
        sim.bring_all_up();
        run_balancer(&mut sim, &mut reranker, capacities);
        for utilization in measure_utilization(&sim, capacities) {
            assert_near(utilization, PEAK);
        }

        for target in sim.select_targets(kill, None) {
            sim.bring_down(&target);
        }
        run_balancer(&mut sim, &mut reranker, capacities);
        assert_near(measure_utilization(&sim, capacities)[survivor], predicted.full_after.unwrap());

        let balance = &sim.snapshot.rank_adjustments.cluster_balances[survivor];
        assert_eq!(balance.assigned > balance.capacity, overflows, "{capacities:?} {kill}: {balance:?}");
        assert_eq!(predicted.is_overloaded(), overflows, "{capacities:?} {kill}");
    }
}

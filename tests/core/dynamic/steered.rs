//! Tests the steered answers for names that clusters added with dynamic updates.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::impact::clients::describe_names_losing_answers;
use steerdns_core::authority::impact::displaced::{ClientGroup, find_displacements};
use steerdns_core::authority::snapshot::PoolSnapshot;
use steerdns_core::health::target::ProbeTarget;
use steerdns_io::admin::explain_request::ExplainRequest;

use super::{DYNAMIC_TOML, DynamicZoneFixture, NEAR_AMS, NEAR_SIN, ZONE_TOML_PATH, config_files};
use crate::support::dns_client::TestQuery;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::{AlertLabel, AlertSeverity};
use steerdns_core::observability::alert::summary::{ActiveProblem, ProblemSummary};
use steerdns_core::observability::status::{DrainInputs, DrainTracker};

/// Starts a server where both clusters have added `app`, and only `sin` has added `solo`.
fn server_with_dynamic_names() -> DynamicZoneFixture {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe(
        "sin",
        &["add app 300 A 203.0.113.1", "add app 300 A 203.0.113.2", "add solo 0 A 203.0.113.2"],
    );
    zone.update_and_probe("ams", &["add app 300 A 203.0.113.101"]);
    zone
}

const BOTH_SIN_ADDRESSES: &str = "203.0.113.1 203.0.113.2";

#[test]
fn viewers_get_the_nearest_cluster_that_wrote_the_name_and_is_up() {
    let mut zone = server_with_dynamic_names();
    assert_eq!(zone.viewer_answers("app"), [BOTH_SIN_ADDRESSES, "203.0.113.101"]);
    assert_eq!(zone.viewer_answers("solo"), ["203.0.113.2"; 2], "`ams` did not write it");
    zone.set_health("203.0.113.2", false);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.1", "203.0.113.101"]);
    assert_eq!(
        zone.viewer_answers("solo"),
        ["203.0.113.2"; 2],
        "failing open never returns another name's address"
    );
    zone.set_health("203.0.113.1", false);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.101"; 2]);
    zone.set_health("all", true);
    zone.update_and_probe("ams", &["delete app"]);
    assert_eq!(zone.viewer_answers("app"), [BOTH_SIN_ADDRESSES; 2]);
    zone.update_and_probe("sin", &["delete app A"]);
    assert_eq!(zone.viewer_answers("app"), ["NXDOMAIN aa"; 2]);
}

#[test]
fn new_address_is_served_once_probed_or_if_it_is_the_only_one() {
    let mut zone = server_with_dynamic_names();
    assert_eq!(
        zone.send_update("ams", &["add solo 60 A 203.0.113.102", "add new 60 A 203.0.113.102"]),
        "NOERROR"
    );
    assert_eq!(
        (zone.viewer_answers("solo"), zone.viewer_answers("new")),
        (["203.0.113.2"; 2].map(String::from), ["203.0.113.102"; 2].map(String::from))
    );
    zone.set_health("203.0.113.102", true);
    assert_eq!(zone.viewer_answers("solo"), ["203.0.113.2", "203.0.113.102"]);
}

#[test]
fn steered_ttl_follows_the_health_check_and_drops_while_a_node_is_suspect() {
    let mut zone = server_with_dynamic_names();
    let ttl_secs =
        |zone: &mut DynamicZoneFixture| zone.query_from_network("solo", "A", NEAR_SIN).message.answers[0].ttl;
    assert_eq!(ttl_secs(&mut zone), 5, "the cluster wrote 0");
    let targets = zone.server.sim.snapshot.plan.targets.clone();
    let target = targets.iter().find(|target| target.spec.format_address() == "203.0.113.2").unwrap();
    zone.server.sim.record_late_probe(target, Duration::from_secs(3));
    assert_eq!(ttl_secs(&mut zone), 3);
}

#[test]
fn steered_ttl_ends_at_a_scheduled_drain_and_is_short_while_failing_open() {
    let mut zone = server_with_dynamic_names();
    let mut files = config_files();
    files.append(ZONE_TOML_PATH, "ttl = \"20s\"\n");
    zone.server.sim.reload(&files).unwrap();
    let ttls = |zone: &mut DynamicZoneFixture| {
        ["app", "solo"].map(|name| zone.query_from_network(name, "A", NEAR_AMS).message.answers[0].ttl)
    };
    zone.server.sim.schedule_override("drain", "ams", Some(Duration::from_secs(12)), None).unwrap();
    assert_eq!(ttls(&mut zone), [12, 20], "only `app` has an address in `ams`");
    zone.server.sim.apply_override("clear", "ams", None).unwrap();
    assert_eq!(ttls(&mut zone), [20, 20]);
    zone.set_health("203.0.113.2", false);
    assert_eq!(ttls(&mut zone), [20, 5], "`solo` has no other address");
    zone.server.sim.schedule_override("hold-down", "sin", Some(Duration::from_secs(3)), None).unwrap();
    assert_eq!(ttls(&mut zone), [20, 3]);
}

#[test]
fn updates_affect_neither_scopes_nor_other_services_of_the_cluster() {
    let mut zone = DynamicZoneFixture::new();
    let play = |zone: &mut DynamicZoneFixture| {
        zone.query_from_network("play.live.example.com.", "A", NEAR_SIN).addresses().len()
    };
    let maps = zone.server.sim.snapshot.plan.maps.clone();
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    let scopes = |zone: &mut DynamicZoneFixture| {
        [NEAR_SIN, NEAR_AMS].map(|network| zone.query_from_network("app", "A", network).scope_len)
    };
    let single_cluster_scopes = scopes(&mut zone);
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101"]);
    zone.set_health("203.0.113.1", false);
    assert_eq!((scopes(&mut zone), play(&mut zone)), (single_cluster_scopes, 2));
    assert!(single_cluster_scopes.iter().all(|scope| *scope > Some(0)));
    assert!(
        maps.iter()
            .zip(&zone.server.sim.snapshot.plan.maps)
            .all(|(before, after)| Arc::ptr_eq(before, after))
    );
}

#[test]
fn address_is_probed_once_and_more_names_for_it_do_not_rebuild_the_plan() {
    let mut zone = server_with_dynamic_names();
    let plan = Arc::clone(&zone.server.sim.snapshot.plan);
    let lines: Vec<String> = (0..500).map(|number| format!("add n{number} 60 A 203.0.113.2")).collect();
    assert_eq!(zone.send_update("sin", &lines), "NOERROR");
    assert!(Arc::ptr_eq(&plan, &zone.server.sim.snapshot.plan));
    let probed = |zone: &DynamicZoneFixture| {
        let list = zone.server.sim.publisher().build_probe_list().targets;
        let dynamic_targets = list.iter().filter(|entry| entry.spec.format_address().starts_with("203."));
        dynamic_targets
            .map(|entry| format!("{}/{}", entry.spec.key.cluster, entry.spec.key.node))
            .collect::<Vec<_>>()
    };
    assert_eq!(probed(&zone), ["ams/203-0-113-101", "sin-k8s/203-0-113-1", "sin-k8s/203-0-113-2"]);
    zone.update_and_probe("sin", &["delete app"]);
    assert_eq!(probed(&zone), ["ams/203-0-113-101", "sin-k8s/203-0-113-2"]);
}

#[test]
fn empty_zone_or_address_family_is_not_an_outage() {
    let mut zone = DynamicZoneFixture::new();
    assert!(!zone.server.sim.snapshot.all_down.contains(&true));
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    assert!(!zone.server.sim.snapshot.all_down.contains(&true));
    assert_eq!(zone.query_records(None, "app", "AAAA"), (0, Vec::new()));
    zone.update_and_probe("ams", &["add app 60 AAAA 2001:db8:9::1"]);
    assert_eq!(zone.query_from_network("app", "AAAA", NEAR_SIN).addresses()[0].to_string(), "2001:db8:9::1");
    zone.set_health("203.0.113.1", false);
    assert_eq!(zone.server.sim.snapshot.all_down.iter().filter(|down| **down).count(), 1);
}

#[test]
fn cluster_drain_applies_to_addresses_added_later() {
    let mut zone = server_with_dynamic_names();
    zone.server.sim.apply_override("drain", "sin", None).unwrap();
    zone.update_and_probe("sin", &["add app 300 A 203.0.113.3"]);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.101"; 2]);
    assert_eq!(
        zone.viewer_answers("solo"),
        ["203.0.113.2"; 2],
        "a drained cluster serves if no other cluster has the name"
    );
    zone.server.sim.apply_override("hold-down", "sin", None).unwrap();
    assert_eq!(zone.viewer_answers("solo"), ["SERVFAIL"; 2]);
}

#[test]
fn drained_cluster_cannot_be_stopped_while_it_is_the_only_one_for_a_name() {
    for (cluster, is_last_resort) in [("sin", true), ("ams", false)] {
        let mut zone = server_with_dynamic_names();
        let sim = &mut zone.server.sim;
        sim.apply_override("drain", cluster, None).unwrap();
        let inputs = DrainInputs {
            snapshot: &sim.snapshot,
            steering: None,
            pending_servers: &|_| Vec::new(),
            lost_servers: &[],
            loads: &[],
            pending_evictions: &Default::default(),
            now: sim.now,
            unix_now: Duration::ZERO,
        };
        let progress = DrainTracker::new(sim.now).update(inputs).remove(0).unwrap();
        assert!(progress.cache_time_s > 0, "{progress:?}");
        assert_eq!(progress.in_rotation.is_empty(), !is_last_resort, "{progress:?}");
    }
}

#[test]
fn rules_of_a_shared_policy_apply_to_dynamic_names() {
    let mut files = config_files();
    files.append(
        "zones/clusters.toml",
        "[policy.all]\n[[policy.all.rule]]\nfrom = { country = [\"DE\"] }\nprefer = [\"sin\"]\n",
    );
    files.append("zones/live.example.com.toml", "[service.all]\npolicy = \"all\"\ncheck = \"edge\"\n");
    files.append(ZONE_TOML_PATH, "policy = \"all\"\n");
    let mut zone = DynamicZoneFixture::from_files(&files);
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.1"; 2]);
    for address in ["192.0.2.11", "192.0.2.12"] {
        zone.set_health(address, false);
    }
    assert_eq!(
        zone.viewer_answers("all.live.example.com."),
        ["198.51.100.21"; 2],
        "never an address that `ams` wrote"
    );
}

#[test]
fn cname_from_another_zone_does_not_deny_a_dynamic_name() {
    let mut files = config_files();
    files.append(
        "zones/live.example.com.zone",
        "app CNAME app.k8s.example.com.\nall DNAME k8s.example.com.\n",
    );
    let mut zone = DynamicZoneFixture::from_files(&files);
    for (name, records) in [("app.live.example.com.", 1), ("app.all.live.example.com.", 2)] {
        let response = zone.server.send_packet(&TestQuery::new(name, "A").to_bytes()).unwrap();
        assert_eq!(response.rcode_and_counts(), (0, records, 0, 0), "{name}");
    }
}

#[test]
fn records_that_a_reload_stops_serving_come_back_with_a_revert() {
    let (mut zone, mut narrow) = (server_with_dynamic_names(), config_files());
    let before = Arc::clone(&zone.server.sim.snapshot.plan);
    narrow.insert(ZONE_TOML_PATH, &DYNAMIC_TOML.replace("203.0.113.0/24", "203.0.113.64/26"));
    zone.server.sim.reload(&narrow).unwrap();
    assert_eq!(
        (zone.viewer_answers("app"), zone.viewer_answers("solo")),
        (["203.0.113.101"; 2].map(String::from), ["NXDOMAIN aa"; 2].map(String::from))
    );
    let snapshot = &zone.server.sim.snapshot;
    assert!(
        snapshot.plan.targets.iter().all(|target| target.spec.format_address() != "203.0.113.1"),
        "addresses outside `networks` are not probed"
    );
    assert_eq!(
        snapshot.dynamic.describe_lost_records(&before, &snapshot.plan),
        ["2 RRsets written to k8s.example.com. by cluster `sin` are no longer served: an address is \
          outside the ranges allowed by `networks`"]
    );
    zone.server.sim.reload(&config_files()).unwrap();
    zone.server.sim.advance(Duration::from_secs(2));
    zone.set_health("all", true);
    assert_eq!(zone.viewer_answers("app"), [BOTH_SIN_ADDRESSES, "203.0.113.101"]);
}

#[test]
fn explain_shows_the_answer_and_which_cluster_lacks_the_name() {
    let mut zone = server_with_dynamic_names();
    let explain = |zone: &DynamicZoneFixture, name: &str, network: &str| {
        let request =
            ExplainRequest::from_query_string(&format!("name={name}.k8s.example.com&client={network}"))
                .unwrap();
        request.explain(&zone.server.sim.snapshot, |_| Err(String::new()), &[], zone.server.sim.now)
    };
    let solo = explain(&zone, "solo", NEAR_AMS).unwrap();
    let clusters: Vec<_> =
        solo.list.iter().map(|entry| (&*entry.cluster, entry.pool_status, entry.nodes.len())).collect();
    assert_eq!(clusters, [("ams", "absent", 0), ("sin-k8s", "up", 1)]);
    assert!(explain(&zone, "none", NEAR_AMS).unwrap_err().contains("does not exist"));
    for failed in ["none", "203.0.113.2", "203.0.113.1", "203.0.113.101"] {
        zone.set_health(failed, false);
        for (name, network) in [("app", NEAR_SIN), ("app", NEAR_AMS), ("solo", NEAR_AMS)] {
            let mut answered = zone.query_from_network(name, "A", network).addresses();
            answered.sort();
            assert_eq!(explain(&zone, name, network).unwrap().answer, answered, "{name} {network} {failed}");
        }
    }
}

#[test]
fn guards_count_names_served_only_by_the_removed_clusters() {
    let zone = server_with_dynamic_names();
    let sim = &zone.server.sim;
    let stranded_names = |cluster: &str| {
        let after = sim.publisher().simulate_failure(|target| &*target.spec.key.cluster == cluster, sim.now);
        describe_names_losing_answers(&sim.snapshot, &after)
    };
    assert_eq!(stranded_names("sin-k8s"), ["solo.k8s.example.com. A"]);
    assert_eq!(stranded_names("ams"), [""; 0]);
}

/// Returns the summary that `status` shows.
fn problem_summary(zone: &DynamicZoneFixture) -> ProblemSummary {
    let sim = &zone.server.sim;
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    ProblemSummary::new(&sim.snapshot, &conditions, &Default::default())
}

/// Returns the only critical problem, or `None` if there is none. Panics if there are several.
fn critical_problem(zone: &DynamicZoneFixture) -> Option<ActiveProblem> {
    let mut problems = problem_summary(zone).problems;
    problems.retain(|problem| problem.severity == AlertSeverity::Critical);
    assert!(problems.len() <= 1, "{problems:?}");
    problems.pop()
}

#[test]
fn a_name_without_an_address_up_is_an_outage_though_its_cluster_has_others() {
    let mut zone = server_with_dynamic_names();
    zone.update_and_probe("sin", &["add app 60 AAAA 2001:db8:9::1"]);
    zone.update_and_probe("ams", &["add app 60 AAAA 2001:db8:9::2"]);
    assert!(problem_summary(&zone).are_viewers_served());
    assert_eq!(critical_problem(&zone), None, "`solo` has no IPv6 address, which is not an outage");
    zone.set_health("203.0.113.2", false);
    assert_eq!(
        problem_summary(&zone).viewers,
        "Clients of solo.k8s.example.com are routed to unhealthy nodes"
    );
    let names_down = critical_problem(&zone).unwrap();
    assert_eq!(
        (&*names_down.alert, &*names_down.summary),
        ("NamesDown", "solo.k8s.example.com has no healthy IPv4 address in any cluster")
    );
    assert_eq!(
        zone.send_update("sin", &["add also 60 A 203.0.113.2", "add both 60 A 203.0.113.2"]),
        "NOERROR"
    );
    assert_eq!(
        problem_summary(&zone).viewers,
        "Clients of also.k8s.example.com and 2 other names are routed to unhealthy nodes"
    );
    assert_eq!(zone.send_update("ams", &["add also 60 A 203.0.113.101"]), "NOERROR");
    assert_eq!(
        problem_summary(&zone).viewers,
        "Clients of both.k8s.example.com and 1 other name are routed to unhealthy nodes"
    );
    assert_eq!(zone.send_update("sin", &["delete both", "delete solo"]), "NOERROR");
    assert!(problem_summary(&zone).are_viewers_served());
    assert_eq!(critical_problem(&zone), None);

    zone.set_health("203.0.113.1", false);
    zone.set_health("203.0.113.101", false);
    let all_down = critical_problem(&zone).unwrap();
    assert_eq!(
        (&*all_down.alert, all_down.label(AlertLabel::Service), all_down.label(AlertLabel::Family)),
        ("AllDown", "*.k8s.example.com.", "ipv4")
    );
}

#[test]
fn name_whose_only_cluster_is_forced_down_gets_servfail_and_status_reports_it() {
    let mut zone = server_with_dynamic_names();
    zone.server.sim.apply_override("drain", "sin", None).unwrap();
    assert_eq!(zone.viewer_answers("solo")[0], "203.0.113.2");
    assert!(problem_summary(&zone).are_viewers_served());
    zone.server.sim.apply_override("hold-down", "sin", None).unwrap();
    assert_eq!(zone.viewer_answers("solo"), ["SERVFAIL"; 2]);
    assert_eq!(problem_summary(&zone).viewers, "Clients of solo.k8s.example.com get no answer");
}

#[test]
fn cluster_without_records_supports_drains_and_expectations_and_is_not_an_outage() {
    let mut files = config_files();
    let expectation = "[[expect]]\nname = \"*\"\nclient = \"11.16.1.0/24\"\ngets = [\"ams\"]\n";
    files.insert("zones/k8s.example.com.expect.toml", expectation);
    let mut zone = DynamicZoneFixture::from_files(&files);
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    let snapshot = &zone.server.sim.snapshot;
    assert_eq!(find_displacements(snapshot, &ClientGroup::collect_dynamic(&[snapshot])).len(), 0);
    zone.server.sim.apply_override("drain", "ams", None).unwrap();
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.1"; 2]);
}

#[test]
fn dynamic_addresses_do_not_move_service_clients_off_a_mostly_failing_cluster() {
    let mut zone = server_with_dynamic_names();
    zone.set_health("198.51.100.21", false);
    let sim = &mut zone.server.sim;
    let is_sin = |target: &&ProbeTarget| &*target.spec.key.cluster == "sin";
    let failing: Vec<ProbeTarget> = sim.snapshot.plan.targets.iter().filter(is_sin).cloned().collect();
    failing.iter().for_each(|target| sim.simulate_partial_failure(target, 3));
    let pools = &sim.snapshot.pools[usize::from(failing[0].cluster.0)].pools;
    let failing: Vec<_> = pools.iter().filter(|pool| pool.is_mostly_failing).collect();
    let is_open = |pool: &&PoolSnapshot| pool.pool.accepts_slot(0);
    assert!(failing.first().is_some_and(is_open), "the last IPv4 nodes of a service stay in rotation");
}

#[test]
fn a_dynamic_name_whose_ipv6_is_down_gets_nodata_while_its_own_ipv4_works() {
    let mut zone = server_with_dynamic_names();
    zone.update_and_probe("sin", &["add app 60 AAAA 2001:db8:9::1", "add solo 60 AAAA 2001:db8:9::1"]);
    zone.update_and_probe("ams", &["add app 60 AAAA 2001:db8:9::2"]);
    zone.set_health("2001:db8:9::1", false);
    zone.set_health("2001:db8:9::2", false);
    zone.set_health("203.0.113.2", false);
    let answer = zone.query_from_network("app", "AAAA", NEAR_SIN);
    assert_eq!(
        (&*answer.status(), answer.addresses().len(), answer.message.authorities[0].ttl),
        ("NOERROR aa", 0, 5)
    );
    assert_eq!(
        zone.query_from_network("solo", "AAAA", NEAR_SIN).addresses().len(),
        1,
        "nothing of this name is up, so it fails open"
    );
}

//! Tests dynamic names as services: per-name impact, alerts and history, name patterns, and load balancers.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::export;
use steerdns_core::authority::impact::displaced::DisplacementReason;
use steerdns_core::authority::impact::estimate::estimate_failover;
use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::authority::snapshot::name_groups::collect_name_groups;
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpact;
use steerdns_core::observability::alert::summary::{ActiveProblem, ProblemSummary};
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;
use steerdns_io::admin::explain_request::ExplainRequest;

use super::{DYNAMIC_TOML, DynamicZoneFixture, NEAR_AMS, NEAR_SIN, ZONE_TOML_PATH, config_files};
use crate::support::packet_server::NOW_SECS;
use crate::support::sim_server::MemoryFiles;

/// Returns the usual configuration plus the HTTP check `web` and the policy `ruled`, with `extra_toml` after
/// `[dynamic.service]`.
fn config_with(extra_toml: &str) -> MemoryFiles {
    let mut files = config_files();
    files.append(
        "zones/clusters.toml",
        "[check.web]\nkind = \"http\"\n[policy.ruled]\nrule = [{ from = { country = [\"DE\"] }, only = [\"ams\"] }]\n",
    );
    files.append(ZONE_TOML_PATH, extra_toml);
    files
}

/// Starts a server where both clusters have one address for `app` and another for `ingest`.
fn server_with_two_names(extra_toml: &str) -> DynamicZoneFixture {
    let mut zone = DynamicZoneFixture::from_files(&config_with(extra_toml));
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1", "add ingest 60 A 203.0.113.2"]);
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101", "add ingest 60 A 203.0.113.102"]);
    zone
}

/// Returns the problems that `status` lists.
fn active_problems(zone: &DynamicZoneFixture) -> Vec<ActiveProblem> {
    let sim = &zone.server.sim;
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    ProblemSummary::new(&sim.snapshot, &conditions, &Default::default()).problems
}

/// Returns the alert name and viewer impact of each active problem.
fn viewer_impacts(zone: &DynamicZoneFixture) -> Vec<(String, ViewerImpact)> {
    active_problems(zone).into_iter().map(|problem| (problem.alert.into_owned(), problem.viewers)).collect()
}

/// Returns the first target, under any check, whose node name starts with `node`.
fn find_target(zone: &DynamicZoneFixture, node: &str) -> ProbeTarget {
    let targets = &zone.server.sim.snapshot.plan.targets;
    targets.iter().find(|target| target.spec.key.node.starts_with(node)).unwrap().clone()
}

/// Returns one line for each probe of a dynamic node: cluster, node, check and HTTP Host.
fn dynamic_probes(zone: &DynamicZoneFixture) -> Vec<String> {
    let plan = &zone.server.sim.snapshot.plan;
    let dynamic_targets =
        plan.targets.iter().filter(|target| plan.inventory.cluster(target.cluster).writer.is_some());
    let line = |target: &ProbeTarget| {
        let host =
            if let CheckKind::Http(http) = &target.spec.check.kind { http.host.as_deref() } else { None };
        let key = &target.spec.key;
        format!("{}/{} {} {}", key.cluster, key.node, key.check, host.unwrap_or("-"))
    };
    dynamic_targets.map(line).collect()
}

#[test]
fn a_name_that_is_down_for_the_viewers_of_a_rule_is_critical() {
    let mut zone = server_with_two_names("policy = \"ruled\"\nall_down = \"servfail\"\n");
    zone.set_health("203.0.113.101", false);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.1", "SERVFAIL"]);
    let partial_outage = ViewerImpact::SomeUnanswered;
    assert_eq!(
        viewer_impacts(&zone),
        [("NamesDown".into(), partial_outage), ("NodeDown".into(), partial_outage)]
    );
    assert!(active_problems(&zone)[0].summary.starts_with("app.k8s.example.com has no healthy IPv4"));
    zone.update_and_probe("ams", &["delete app"]);
    assert_eq!(
        viewer_impacts(&zone),
        [("NamesDown".into(), partial_outage)],
        "a deleted address has the same impact as a failed one"
    );
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(viewer_impacts(&zone), []);
}

#[test]
fn status_names_a_name_that_fails_over_and_reports_no_impact_for_a_redundant_address() {
    let mut zone = server_with_two_names("");
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.3"]);
    zone.set_health("203.0.113.3", false);
    assert_eq!(viewer_impacts(&zone), [("NodeDown".into(), ViewerImpact::Unaffected)]);
    zone.set_health("203.0.113.2", false);
    assert_eq!(
        viewer_impacts(&zone),
        [("NodeDown".into(), ViewerImpact::Rerouted), ("NodeDown".into(), ViewerImpact::Unaffected)]
    );
    assert!(active_problems(&zone)[0].summary.contains("ingest.k8s.example.com can no longer use"));
}

#[test]
fn the_history_records_the_failover_of_a_single_name_until_the_name_is_deleted() {
    let (mut zone, mut moves) = (server_with_two_names(""), TrafficShiftTracker::default());
    let mut open = |zone: &mut DynamicZoneFixture| {
        let sim = &mut zone.server.sim;
        sim.advance(Duration::from_secs(10));
        let time = ClockReading { instant: sim.now, unix_ms: 0 };
        moves.observe_snapshot(&Arc::new(sim.snapshot.clone()), time);
        moves.poll_changes(time);
        moves.ongoing_shifts().cloned().collect::<Vec<_>>()
    };
    assert_eq!(open(&mut zone), []);
    zone.update_and_probe("sin", &["add spare 60 A 203.0.113.2"]);
    zone.set_health("203.0.113.2", false);
    let all = open(&mut zone);
    let moved = all.iter().find(|state| state.key.gets == "answered").unwrap();
    assert_eq!(moved.key.services, ["ingest.k8s.example.com."]);
    assert_eq!(
        (&*moved.key.from, moved.key.to.as_deref(), moved.key.why),
        ("sin-k8s", Some("ams"), DisplacementReason::Down)
    );
    assert!(moved.added_ms.unwrap() > 0.0);
    assert_eq!(zone.send_update("sin", &["delete ingest"]), "NOERROR");
    assert!(open(&mut zone).iter().all(|state| state.key.services == ["spare.k8s.example.com."]));
}

#[test]
fn a_drain_of_one_address_predicts_the_failover_of_its_name() {
    let zone = server_with_two_names("");
    let sim = &zone.server.sim;
    let after =
        sim.publisher().simulate_failure(|target| target.spec.format_address() == "203.0.113.2", sim.now);
    let elsewhere = estimate_failover(&sim.snapshot, &after).takeovers;
    let keys: Vec<&str> =
        elsewhere.iter().map(|destination| &*after.plan.inventory.cluster(destination.cluster).key).collect();
    assert_eq!(keys, ["ams"]);
}

#[test]
fn names_are_evaluated_in_a_few_groups_however_many_address_sets_they_have() {
    let mut zone = super::name_groups::server_with_all_pairs();

    let groups = |zone: &DynamicZoneFixture| -> Vec<(usize, bool)> {
        collect_name_groups(&[&zone.server.sim.snapshot])
            .iter()
            .map(|group| (group.count, group.is_impaired))
            .collect()
    };
    assert_eq!(groups(&zone), [(190, false)]);
    zone.set_health("203.0.113.1", false);
    zone.set_health("203.0.113.2", false);
    assert_eq!(groups(&zone), [(1, true), (36, true), (153, false)]);
}

#[test]
fn a_replaced_address_serves_until_its_successor_has_been_probed() {
    let replaced = || {
        let mut zone = server_with_two_names("");
        assert_eq!(zone.send_update("sin", &["delete app A", "add app 60 A 203.0.113.9"]), "NOERROR");
        assert_eq!(zone.send_update("sin", &["add app 60 TXT owner"]), "NOERROR");
        assert_eq!(zone.viewer_answers("app"), ["203.0.113.1", "203.0.113.101"]);
        assert_eq!(
            zone.query_records(Some("sin"), "app", "A").1,
            ["app 60 A 203.0.113.9"],
            "the writer reads what it wrote"
        );
        zone
    };
    let (mut healthy, mut failed, mut silent) = (replaced(), replaced(), replaced());
    healthy.set_health("203.0.113.9", true);
    failed.set_health("203.0.113.9", false);
    silent.server.sim.advance(Duration::from_secs(5));
    for (zone, answer) in
        [(&mut healthy, "203.0.113.9"), (&mut failed, "203.0.113.101"), (&mut silent, "203.0.113.101")]
    {
        assert_eq!(zone.viewer_answers("app")[0], answer);
        assert!(!dynamic_probes(zone).iter().any(|probe| probe.contains("/203-0-113-1 ")));
    }
}

#[test]
fn explain_says_why_partial_ipv6_is_not_served() {
    let mut zone = server_with_two_names("");
    zone.update_and_probe("ams", &["add app 60 AAAA 2001:db8:9::1"]);

    let request = ExplainRequest::from_query_string("name=app.k8s.example.com&type=AAAA").unwrap();
    let sim = &zone.server.sim;
    let error = request.explain(&sim.snapshot, |_| Err(String::new()), &[], sim.now).unwrap_err();
    assert!(error.contains("another cluster has no IPv6 address"), "{error}");
}

#[test]
fn ipv6_in_only_some_clusters_is_served_only_on_request_or_for_a_cluster_without_ipv4() {
    // The setting, and the number of AAAA records with partial and with complete IPv6.
    for (setting, partial, complete) in [("", 0, 1), ("ipv6 = \"far\"", 1, 1), ("ipv6 = \"off\"", 0, 0)] {
        let count = |zone: &mut DynamicZoneFixture, name: &str| {
            let answer = zone.query_from_network(name, "AAAA", NEAR_SIN);
            assert_eq!(&*answer.status(), "NOERROR aa", "{setting}");
            answer.addresses().len()
        };
        let mut zone = server_with_two_names(setting);
        zone.update_and_probe("ams", &["add app 60 AAAA 2001:db8:9::1", "add six 60 AAAA 2001:db8:9::1"]);
        assert_eq!([count(&mut zone, "app"), count(&mut zone, "six")], [partial, complete], "{setting}");
        assert_eq!(viewer_impacts(&zone), []);

        zone.update_and_probe("sin", &["add app 60 AAAA 2001:db8:9::2", "add six 60 A 203.0.113.1"]);
        assert_eq!([count(&mut zone, "app"), count(&mut zone, "six")], [complete; 2], "{setting}");
        let listed = setting.is_empty().then(|| ("Ipv6Incomplete".to_owned(), ViewerImpact::MaybeRerouted));
        assert_eq!(viewer_impacts(&zone), Vec::from_iter(listed));
    }
}

#[test]
fn a_setting_that_stops_serving_many_records_is_a_destructive_change() {
    let mut zone = server_with_two_names("");
    zone.update_and_probe(
        "sin",
        &["add solo 60 A 203.0.113.1", "add a-solo 60 TXT owner", "add a-app 60 TXT owner"],
    );
    let destructive_summary = |before: &str, after: &str| {
        let [old, new] = [before, after].map(|text| {
            let mut files = config_with("");
            files.insert(ZONE_TOML_PATH, text);
            files.load().unwrap().plan
        });
        let (old_baseline, new_baseline) =
            (RemovalBaseline::from_plan(&old), RemovalBaseline::from_plan(&new));
        let mut removals = old_baseline.find_removals(&new_baseline, &new);
        old_baseline.add_dynamic_removals(
            &new_baseline,
            &new,
            &zone.server.sim.snapshot.dynamic,
            &mut removals,
        );
        removals.destructive_summary().unwrap_or_default()
    };
    let networks = |list: &str| DYNAMIC_TOML.replace("\"203.0.113.0/24\"", list);
    assert!(
        destructive_summary(DYNAMIC_TOML, &networks("\"203.0.114.0/24\""))
            .contains("solo.k8s.example.com. are no longer served")
    );
    assert_eq!(
        destructive_summary(DYNAMIC_TOML, &networks("\"203.0.113.0/26\"")),
        "cluster ams has 0 of 2 IPv4 addresses left"
    );
    assert_eq!(destructive_summary(DYNAMIC_TOML, &networks("\"203.0.113.0/25\"")), "");
    assert_eq!(
        destructive_summary(&format!("{DYNAMIC_TOML}[dynamic.name.app]\ncheck = \"web\"\n"), DYNAMIC_TOML),
        ""
    );
}

#[test]
fn only_the_failed_application_behind_a_healthy_ingress_fails_over() {
    let mut zone =
        DynamicZoneFixture::from_files(&config_with("[dynamic.name.\"*.apps\"]\ncheck = \"web\"\n"));
    for (key, ip) in [("sin", 1), ("ams", 101)] {
        let lines = ["a.apps", "b.apps", "plain"].map(|name| format!("add {name} 60 A 203.0.113.{ip}"));
        zone.update_and_probe(key, &lines.each_ref().map(String::as_str));
    }
    let sin_probes: Vec<String> =
        dynamic_probes(&zone).into_iter().filter(|probe| probe.starts_with("sin")).collect();
    assert_eq!(
        sin_probes,
        [
            "sin-k8s/203-0-113-1 edge -",
            "sin-apps/203-0-113-1_a_apps web a.apps.k8s.example.com",
            "sin-apps/203-0-113-1_b_apps web b.apps.k8s.example.com"
        ]
    );
    let failing = find_target(&zone, "203-0-113-1_a");
    zone.server.sim.bring_down(&failing);
    let near_sin = |zone: &mut DynamicZoneFixture| {
        ["a.apps", "b.apps", "plain"].map(|name| zone.viewer_answers(name)[0].clone())
    };
    assert_eq!(near_sin(&mut zone), ["203.0.113.101", "203.0.113.1", "203.0.113.1"]);
    assert_eq!(viewer_impacts(&zone), [("NodeDown".into(), ViewerImpact::Rerouted)]);
    zone.server.sim.apply_override("drain", "sin/203-0-113-1", None).unwrap();
    assert_eq!(near_sin(&mut zone), ["203.0.113.101"; 3], "a drain of the address covers all of its names");
}

#[test]
fn the_most_specific_pattern_sets_ttl_policy_and_ipv6_without_more_probes() {
    let mut zone = DynamicZoneFixture::from_files(&config_with(
        "[dynamic.name.\"*\"]\nttl = \"25s\"\n[dynamic.name.\"*.eu\"]\nttl = \"30s\"\nclusters = [\"ams\"]\n\
         [dynamic.name.\"*.x.eu\"]\nipv6 = \"off\"\n[dynamic.name.\"a.eu\"]\nttl = \"40s\"\npolicy = \"ruled\"\n",
    ));
    let names = ["eu", "deep.b.eu", "a.x.eu", "a.eu"];
    for (key, ip) in [("sin", 1), ("ams", 101)] {
        for name in names {
            zone.update_and_probe(
                key,
                &[
                    &format!("add {name} 60 A 203.0.113.{ip}"),
                    &format!("add {name} 60 AAAA 2001:db8:9::{ip}"),
                ],
            );
        }
    }
    assert_eq!(dynamic_probes(&zone).len(), 4);
    let actual = names.map(|name| {
        let (a, aaaa) =
            (zone.query_from_network(name, "A", NEAR_SIN), zone.query_from_network(name, "AAAA", NEAR_SIN));
        format!("{} {} {}", a.addresses()[0], a.message.answers[0].ttl, aaaa.addresses().len())
    });
    assert_eq!(actual, ["203.0.113.1 25 1", "203.0.113.101 30 1", "203.0.113.1 25 0", "203.0.113.1 40 1"]);
    zone.set_health("203.0.113.101", false);
    zone.set_health("2001:db8:9::101", false);
    assert_eq!(
        [zone.viewer_answers("eu"), zone.viewer_answers("a.eu")].map(|[_, de]| de),
        ["203.0.113.1", "203.0.113.101"]
    );
}

#[test]
fn probes_per_name_are_limited_for_updates_and_for_reloads() {
    let per_name = config_with("[dynamic.name.\"*\"]\ncheck = \"web\"\n");
    let lines: Vec<String> = (0..129).map(|number| format!("add n{number} 60 A 203.0.113.1")).collect();
    let mut zone = DynamicZoneFixture::from_files(&per_name);
    assert_eq!(zone.send_update("sin", &lines[..128]), "NOERROR");
    assert!(zone.send_update("sin", &lines[128..]).starts_with("REFUSED"));
    assert_eq!(dynamic_probes(&zone).len(), 128);

    let mut zone = DynamicZoneFixture::from_files(&config_with(""));
    assert_eq!(zone.send_update("sin", &lines), "NOERROR");
    let overflows = |files: &MemoryFiles| {
        zone.server.sim.snapshot.dynamic.describe_pool_overflows(&files.load().unwrap().plan).len()
    };
    let by_tcp = config_with("[dynamic.name.\"*\"]\ncheck = \"edge\"\n");
    assert_eq!([overflows(&per_name), overflows(&by_tcp)], [1, 0]);
}

#[test]
fn invalid_patterns_and_domains_are_errors() {
    let error = |files: MemoryFiles| files.load().err().unwrap();
    assert!(error(config_with("[dynamic.name.\"api-*\"]\n")).contains("entire first label"));
    assert!(
        error(config_with("[dynamic.name.app]\nclusters = [\"fra\"]\n"))
            .contains("`fra` is not allowed to update")
    );
    assert!(error(config_with("[dynamic.name.app]\nttl = \"1s\"\n")).contains("exceeds the TTL"));
    assert!(error(config_with_load_balancers("*.elb.example.net")).contains("a domain name"));
}

fn config_with_load_balancers(domain: &str) -> MemoryFiles {
    let mut files = config_files();
    files.insert(
        ZONE_TOML_PATH,
        &DYNAMIC_TOML.replace("[dynamic.from]", &format!("load_balancers = [\"{domain}\"]\n[dynamic.from]")),
    );
    files
}

#[test]
fn cnames_to_load_balancers_are_probed_and_steered() {
    let mut zone = DynamicZoneFixture::from_files(&config_with_load_balancers("elb.example.net"));
    zone.update_and_probe("sin", &["add app 300 CNAME east.elb.example.net."]);
    zone.update_and_probe("ams", &["add app 300 CNAME west.elb.example.net."]);
    let cnames = |zone: &mut DynamicZoneFixture, rtype| {
        [NEAR_SIN, NEAR_AMS].map(|from| zone.query_from_network("app", rtype, from).answers().join(";"))
    };
    let [east, west] =
        ["east", "west"].map(|lb| format!("app.k8s.example.com. 5 CNAME {lb}.elb.example.net."));
    for rtype in ["A", "AAAA", "TXT", "CNAME"] {
        assert_eq!(cnames(&mut zone, rtype), [&*east, &*west]);
    }
    assert_eq!(zone.query_records(Some("ams"), "app", "A").1, ["app 300 CNAME west.elb.example.net."]);
    let by_name = find_target(&zone, "east-").spec.named_host.clone().unwrap();
    let may_probe = |ip: &str| by_name.may_probe(ip.parse().unwrap());
    assert!(["198.51.100.7", "2001:db8::1"].into_iter().all(may_probe));
    let private = [
        "10.0.0.1",
        "127.0.0.1",
        "169.254.0.1",
        "100.64.0.1",
        "::1",
        "fd00::1",
        "fe80::1",
        "::ffff:10.0.0.1",
    ];
    assert!(!private.into_iter().any(may_probe));

    zone.set_health("east.elb.example.net.", false);
    assert_eq!(cnames(&mut zone, "A"), [&*west; 2]);
    assert_eq!(viewer_impacts(&zone), [("ClusterDown".into(), ViewerImpact::Rerouted)]);
    let (snapshot, now) = (&zone.server.sim.snapshot, zone.server.sim.now);
    let request =
        ExplainRequest::from_query_string(&format!("name=app.k8s.example.com&client={NEAR_SIN}&type=AAAA"))
            .unwrap();
    let explanation = request.explain(snapshot, |_| Err(String::new()), &[], now).unwrap();
    assert_eq!((explanation.family, explanation.target.as_deref()), ("CNAME", Some("west.elb.example.net.")));
    assert!(explanation.answer.is_empty());
    let version = export::build_first_version(snapshot, snapshot, zone.zone_index(), None, now, NOW_SECS);
    assert!(version.is_some(), "secondaries get the zone");
}

#[test]
fn a_load_balancer_shares_its_name_only_with_other_load_balancers() {
    let mut zone = DynamicZoneFixture::from_files(&config_with_load_balancers("elb.example.net"));
    zone.update_and_probe(
        "sin",
        &["add app 60 CNAME east.elb.example.net.", "add www 60 CNAME cdn.example.net."],
    );
    for (key, line) in [
        ("ams", "add app 60 CNAME notelb.example.net."),
        ("ams", "add app 60 A 203.0.113.101"),
        ("ams", "add www 60 CNAME west.elb.example.net."),
        ("ci", "add app 60 CNAME west.elb.example.net."),
    ] {
        assert!(zone.send_update(key, &[line]).starts_with("REFUSED"), "{key}: {line}");
    }
    assert_eq!(dynamic_probes(&zone).len(), 1);
}

#[test]
fn site_with_roles_registers_its_addresses_once() {
    let mut files = config_files();
    let site = "[cluster.jkt]\nplace = 'jkt'\nroles = ['edge', 'ingest']\nnode.jkt-1 = ['192.0.2.91']\n";
    files.append("zones/clusters.toml", site);
    files.insert(ZONE_TOML_PATH, &super::DYNAMIC_TOML.replace("\nsin = ", "\njkt = "));
    let mut zone = DynamicZoneFixture::from_files(&files);
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(zone.viewer_answers("app"), ["203.0.113.1", "203.0.113.101"]);
    assert_eq!(dynamic_probes(&zone).len(), 2);

    zone.server.sim.apply_override("drain", "jkt-edge", None).unwrap();
    assert_eq!(zone.viewer_answers("app")[0], "203.0.113.1");
    zone.server.sim.apply_override("drain", "jkt", None).unwrap();
    assert_eq!(zone.viewer_answers("app")[0], "203.0.113.101");
}

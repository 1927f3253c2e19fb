//! Dynamic names as services: impact, alerts and history for each name, name patterns, and load balancers.

use std::sync::Arc;
use std::time::Duration;

use steerdns::health::check::CheckKind;
use steerdns::health::target::ProbeTarget;
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::insight::alert::summary::{ActiveProblem, ProblemSummary};
use steerdns::insight::alert::viewer_impact::ViewerImpact;
use steerdns::insight::history::period::ClockReading;
use steerdns::insight::history::traffic_shifts::TrafficShiftTracker;
use steerdns::server::admin::explain_request::ExplainRequest;
use steerdns::serving::export;
use steerdns::serving::impact::displaced::DisplacementReason;
use steerdns::serving::impact::estimate::estimate_failover;
use steerdns::serving::impact::removals::RemovalBaseline;
use steerdns::serving::snapshot::name_groups::collect_name_groups;

use super::{DYNAMIC, NEAR_AMS, NEAR_SIN, TOML, Zone, files};
use crate::support::desk::NOW_S;
use crate::support::world::Files;

/// The usual files with more lines after `[dynamic.service]`, the HTTP check `web`, and the policy `ruled`.
fn files_with(more: &str) -> Files {
    let mut files = files();
    files.append(
        "zones/clusters.toml",
        "[check.web]\nkind = \"http\"\n[policy.ruled]\nrule = [{ from = { country = [\"DE\"] }, only = [\"ams\"] }]\n",
    );
    files.append(TOML, more);
    files
}

/// Both clusters have one address for `app` and another for `ingest`.
fn two_names(more: &str) -> Zone {
    let mut zone = Zone::of(&files_with(more));
    zone.write("sin", &["add app 60 A 203.0.113.1", "add ingest 60 A 203.0.113.2"]);
    zone.write("ams", &["add app 60 A 203.0.113.101", "add ingest 60 A 203.0.113.102"]);
    zone
}

/// The entries of `status`.
fn problems(zone: &Zone) -> Vec<ActiveProblem> {
    let world = &zone.desk.world;
    let conditions = health_conditions(&world.snapshot, world.now, Duration::ZERO).unwrap();
    ProblemSummary::new(&world.snapshot, &conditions, &Default::default()).problems
}

fn impacts(zone: &Zone) -> Vec<(String, ViewerImpact)> {
    problems(zone).into_iter().map(|one| (one.alert.into_owned(), one.viewers)).collect()
}

/// The target of a node under any check.
fn target(zone: &Zone, node: &str) -> ProbeTarget {
    let targets = &zone.desk.world.snapshot.plan.targets;
    targets.iter().find(|target| target.spec.key.node.starts_with(node)).unwrap().clone()
}

/// The probes of written nodes: cluster, node, check and HTTP Host.
fn probes(zone: &Zone) -> Vec<String> {
    let plan = &zone.desk.world.snapshot.plan;
    let written =
        plan.targets.iter().filter(|target| plan.inventory.cluster(target.cluster).writer.is_some());
    let line = |target: &ProbeTarget| {
        let host =
            if let CheckKind::Http(http) = &target.spec.check.kind { http.host.as_deref() } else { None };
        let key = &target.spec.key;
        format!("{}/{} {} {}", key.cluster, key.node, key.check, host.unwrap_or("-"))
    };
    written.map(line).collect()
}

#[test]
fn a_name_that_is_down_for_the_viewers_of_a_rule_is_critical() {
    let mut zone = two_names("policy = \"ruled\"\nall_down = \"servfail\"\n");
    zone.probe("203.0.113.101", false);
    assert_eq!(zone.viewers("app"), ["203.0.113.1", "SERVFAIL"]);
    let some = ViewerImpact::SomeUnanswered;
    assert_eq!(impacts(&zone), [("NamesDown".into(), some), ("NodeDown".into(), some)]);
    assert!(problems(&zone)[0].summary.starts_with("app.k8s.example.com has no IPv4 address up"));
    zone.write("ams", &["delete app"]);
    assert_eq!(impacts(&zone), [("NamesDown".into(), some)], "a deleted address serves them no better");
    zone.write("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(impacts(&zone), []);
}

#[test]
fn status_names_a_name_that_fails_over_and_reports_no_impact_for_a_redundant_address() {
    let mut zone = two_names("");
    zone.write("sin", &["add app 60 A 203.0.113.3"]);
    zone.probe("203.0.113.3", false);
    assert_eq!(impacts(&zone), [("NodeDown".into(), ViewerImpact::Unaffected)]);
    zone.probe("203.0.113.2", false);
    assert_eq!(
        impacts(&zone),
        [("NodeDown".into(), ViewerImpact::Rerouted), ("NodeDown".into(), ViewerImpact::Unaffected)]
    );
    assert!(problems(&zone)[0].summary.contains("ingest.k8s.example.com has lost this cluster"));
}

#[test]
fn the_history_records_the_failover_of_a_single_name_until_the_name_is_deleted() {
    let (mut zone, mut moves) = (two_names(""), TrafficShiftTracker::default());
    let mut open = |zone: &mut Zone| {
        let world = &mut zone.desk.world;
        world.after(Duration::from_secs(10));
        let at = ClockReading { instant: world.now, unix_ms: 0 };
        moves.observe_snapshot(&Arc::new(world.snapshot.clone()), at);
        moves.poll_changes(at);
        moves.ongoing_shifts().cloned().collect::<Vec<_>>()
    };
    assert_eq!(open(&mut zone), []);
    zone.write("sin", &["add spare 60 A 203.0.113.2"]);
    zone.probe("203.0.113.2", false);
    let all = open(&mut zone);
    let moved = all.iter().find(|state| state.key.gets == "answered").unwrap();
    assert_eq!(moved.key.services, ["ingest.k8s.example.com."]);
    assert_eq!(
        (&*moved.key.from, moved.key.to.as_deref(), moved.key.why),
        ("sin-k8s", Some("ams"), DisplacementReason::Down)
    );
    assert!(moved.added_ms.unwrap() > 0.0);
    assert_eq!(zone.update("sin", &["delete ingest"]), "NOERROR");
    assert!(open(&mut zone).iter().all(|state| state.key.services == ["spare.k8s.example.com."]));
}

#[test]
fn a_drain_of_one_address_predicts_the_failover_of_its_name() {
    let zone = two_names("");
    let world = &zone.desk.world;
    let after =
        world.publisher().simulate_failure(|target| target.spec.format_address() == "203.0.113.2", world.now);
    let elsewhere = estimate_failover(&world.snapshot, &after).takeovers;
    let keys: Vec<&str> =
        elsewhere.iter().map(|gets| &*after.plan.inventory.cluster(gets.cluster).key).collect();
    assert_eq!(keys, ["ams"]);
}

#[test]
fn names_are_evaluated_in_a_few_groups_however_many_address_sets_they_have() {
    let mut zone = Zone::new();
    let pairs = (1..=20).flat_map(|one| (1..one).map(move |other| (one, other)));
    let lines = pairs
        .flat_map(|(one, other)| [one, other].map(|ip| format!("add n{one}-{other} 60 A 203.0.113.{ip}")));
    assert_eq!(zone.update("sin", &lines.collect::<Vec<_>>()), "NOERROR");
    zone.probe("all", true);
    let groups = |zone: &Zone| -> Vec<(usize, bool)> {
        collect_name_groups(&[&zone.desk.world.snapshot])
            .iter()
            .map(|group| (group.count, group.is_impaired))
            .collect()
    };
    assert_eq!(groups(&zone), [(190, false)]);
    zone.probe("203.0.113.1", false);
    zone.probe("203.0.113.2", false);
    assert_eq!(groups(&zone), [(1, true), (36, true), (153, false)]);
}

#[test]
fn a_replaced_address_serves_until_its_successor_has_been_probed() {
    let replaced = || {
        let mut zone = two_names("");
        assert_eq!(zone.update("sin", &["delete app A", "add app 60 A 203.0.113.9"]), "NOERROR");
        assert_eq!(zone.update("sin", &["add app 60 TXT owner"]), "NOERROR");
        assert_eq!(zone.viewers("app"), ["203.0.113.1", "203.0.113.101"]);
        assert_eq!(
            zone.ask(Some("sin"), "app", "A").1,
            ["app 60 A 203.0.113.9"],
            "the writer reads what it wrote"
        );
        zone
    };
    let (mut healthy, mut dead, mut silent) = (replaced(), replaced(), replaced());
    healthy.probe("203.0.113.9", true);
    dead.probe("203.0.113.9", false);
    silent.desk.world.after(Duration::from_secs(5));
    for (zone, answer) in
        [(&mut healthy, "203.0.113.9"), (&mut dead, "203.0.113.101"), (&mut silent, "203.0.113.101")]
    {
        assert_eq!(zone.viewers("app")[0], answer);
        assert!(!probes(zone).iter().any(|probe| probe.contains("/203-0-113-1 ")));
    }
}

#[test]
fn ipv6_in_only_some_clusters_is_listed_until_ipv6_is_set() {
    for (setting, addresses, is_listed) in
        [("", 1, true), ("ipv6 = \"far\"", 1, false), ("ipv6 = \"off\"", 0, false)]
    {
        let mut zone = two_names(setting);
        zone.write("ams", &["add app 60 AAAA 2001:db8:9::1", "add six 60 AAAA 2001:db8:9::1"]);
        for name in ["app", "six"] {
            let answer = zone.answer(name, "AAAA", NEAR_SIN);
            assert_eq!((&*answer.status(), answer.addresses().len()), ("NOERROR aa", addresses), "{setting}");
        }
        let listed = is_listed.then(|| ("Ipv6Incomplete".to_owned(), ViewerImpact::MaybeRerouted));
        assert_eq!(impacts(&zone), Vec::from_iter(listed));
        zone.write("sin", &["add app 60 AAAA 2001:db8:9::2"]);
        assert_eq!(impacts(&zone), []);
    }
}

#[test]
fn a_setting_that_stops_serving_many_records_is_a_destructive_change() {
    let mut zone = two_names("");
    zone.write("sin", &["add solo 60 A 203.0.113.1", "add a-solo 60 TXT owner", "add a-app 60 TXT owner"]);
    let much = |before: &str, after: &str| {
        let [old, new] = [before, after].map(|text| {
            let mut files = files_with("");
            files.put(TOML, text);
            files.load().unwrap().plan
        });
        let (was, is) = (RemovalBaseline::from_plan(&old), RemovalBaseline::from_plan(&new));
        let mut losses = was.find_removals(&is, &new);
        was.add_dynamic_removals(&is, &new, &zone.desk.world.snapshot.dynamic, &mut losses);
        losses.destructive_summary().unwrap_or_default()
    };
    let networks = |list: &str| DYNAMIC.replace("\"203.0.113.0/24\"", list);
    assert!(
        much(DYNAMIC, &networks("\"203.0.114.0/24\"")).contains("solo.k8s.example.com. are answered no more")
    );
    assert_eq!(much(DYNAMIC, &networks("\"203.0.113.0/26\"")), "ams has 0 of 2 IPv4 addresses left");
    assert_eq!(much(DYNAMIC, &networks("\"203.0.113.0/25\"")), "");
    assert_eq!(much(&format!("{DYNAMIC}[dynamic.name.app]\ncheck = \"web\"\n"), DYNAMIC), "");
}

#[test]
fn an_application_that_dies_behind_a_healthy_ingress_fails_over_alone() {
    let mut zone = Zone::of(&files_with("[dynamic.name.\"*.apps\"]\ncheck = \"web\"\n"));
    for (key, ip) in [("sin", 1), ("ams", 101)] {
        let lines = ["a.apps", "b.apps", "plain"].map(|name| format!("add {name} 60 A 203.0.113.{ip}"));
        zone.write(key, &lines.each_ref().map(String::as_str));
    }
    let of_sin: Vec<String> = probes(&zone).into_iter().filter(|probe| probe.starts_with("sin")).collect();
    assert_eq!(
        of_sin,
        [
            "sin-k8s/203-0-113-1 edge -",
            "sin-apps/203-0-113-1_a_apps web a.apps.k8s.example.com",
            "sin-apps/203-0-113-1_b_apps web b.apps.k8s.example.com"
        ]
    );
    let failing = target(&zone, "203-0-113-1_a");
    zone.desk.world.down(&failing);
    let near_sin = |zone: &mut Zone| ["a.apps", "b.apps", "plain"].map(|name| zone.viewers(name)[0].clone());
    assert_eq!(near_sin(&mut zone), ["203.0.113.101", "203.0.113.1", "203.0.113.1"]);
    assert_eq!(impacts(&zone), [("NodeDown".into(), ViewerImpact::Rerouted)]);
    zone.desk.world.order("drain", "sin/203-0-113-1", None).unwrap();
    assert_eq!(near_sin(&mut zone), ["203.0.113.101"; 3], "a drain of the address covers all of its names");
}

#[test]
fn the_most_specific_pattern_sets_ttl_policy_and_ipv6_without_more_probes() {
    let mut zone = Zone::of(&files_with(
        "[dynamic.name.\"*\"]\nttl = \"25s\"\n[dynamic.name.\"*.eu\"]\nttl = \"30s\"\nclusters = [\"ams\"]\n\
         [dynamic.name.\"*.x.eu\"]\nipv6 = \"off\"\n[dynamic.name.\"a.eu\"]\nttl = \"40s\"\npolicy = \"ruled\"\n",
    ));
    let names = ["eu", "deep.b.eu", "a.x.eu", "a.eu"];
    for (key, ip) in [("sin", 1), ("ams", 101)] {
        for name in names {
            zone.write(
                key,
                &[
                    &format!("add {name} 60 A 203.0.113.{ip}"),
                    &format!("add {name} 60 AAAA 2001:db8:9::{ip}"),
                ],
            );
        }
    }
    assert_eq!(probes(&zone).len(), 4);
    let seen = names.map(|name| {
        let (a, aaaa) = (zone.answer(name, "A", NEAR_SIN), zone.answer(name, "AAAA", NEAR_SIN));
        format!("{} {} {}", a.addresses()[0], a.message.answers[0].ttl, aaaa.addresses().len())
    });
    assert_eq!(seen, ["203.0.113.1 25 1", "203.0.113.101 30 1", "203.0.113.1 25 0", "203.0.113.1 40 1"]);
    zone.probe("203.0.113.101", false);
    zone.probe("2001:db8:9::101", false);
    assert_eq!(
        [zone.viewers("eu"), zone.viewers("a.eu")].map(|[_, de]| de),
        ["203.0.113.1", "203.0.113.101"]
    );
}

#[test]
fn probes_per_name_are_limited_for_updates_and_for_reloads() {
    let per_name = files_with("[dynamic.name.\"*\"]\ncheck = \"web\"\n");
    let lines: Vec<String> = (0..129).map(|number| format!("add n{number} 60 A 203.0.113.1")).collect();
    let mut zone = Zone::of(&per_name);
    assert_eq!(zone.update("sin", &lines[..128]), "NOERROR");
    assert!(zone.update("sin", &lines[128..]).starts_with("REFUSED"));
    assert_eq!(probes(&zone).len(), 128);

    let mut zone = Zone::of(&files_with(""));
    assert_eq!(zone.update("sin", &lines), "NOERROR");
    let overflows = |files: &Files| {
        zone.desk.world.snapshot.dynamic.describe_pool_overflows(&files.load().unwrap().plan).len()
    };
    let by_tcp = files_with("[dynamic.name.\"*\"]\ncheck = \"edge\"\n");
    assert_eq!([overflows(&per_name), overflows(&by_tcp)], [1, 0]);
}

#[test]
fn invalid_patterns_and_domains_are_errors() {
    let error = |files: Files| files.load().err().unwrap();
    assert!(error(files_with("[dynamic.name.\"api-*\"]\n")).contains("`*` must be the whole first label"));
    assert!(
        error(files_with("[dynamic.name.app]\nclusters = [\"fra\"]\n")).contains("does not write this zone")
    );
    assert!(error(files_with("[dynamic.name.app]\nttl = \"1s\"\n")).contains("longer than its TTL"));
    assert!(error(with_load_balancers("*.elb.example.net")).contains("a domain name"));
}

fn with_load_balancers(domain: &str) -> Files {
    let mut files = files();
    files.put(
        TOML,
        &DYNAMIC.replace("[dynamic.from]", &format!("load_balancers = [\"{domain}\"]\n[dynamic.from]")),
    );
    files
}

#[test]
fn cnames_to_load_balancers_are_probed_and_steered() {
    let mut zone = Zone::of(&with_load_balancers("elb.example.net"));
    zone.write("sin", &["add app 300 CNAME east.elb.example.net."]);
    zone.write("ams", &["add app 300 CNAME west.elb.example.net."]);
    let cnames = |zone: &mut Zone, rtype| {
        [NEAR_SIN, NEAR_AMS].map(|from| zone.answer("app", rtype, from).answers().join(";"))
    };
    let [east, west] =
        ["east", "west"].map(|lb| format!("app.k8s.example.com. 20 CNAME {lb}.elb.example.net."));
    for rtype in ["A", "AAAA", "TXT", "CNAME"] {
        assert_eq!(cnames(&mut zone, rtype), [&*east, &*west]);
    }
    assert_eq!(zone.ask(Some("ams"), "app", "A").1, ["app 300 CNAME west.elb.example.net."]);
    let by_name = target(&zone, "east-").spec.named_host.clone().unwrap();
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

    zone.probe("east.elb.example.net.", false);
    assert_eq!(cnames(&mut zone, "A"), [&*west; 2]);
    assert_eq!(impacts(&zone), [("ClusterDown".into(), ViewerImpact::Rerouted)]);
    let (snapshot, now) = (&zone.desk.world.snapshot, zone.desk.world.now);
    let asked =
        ExplainRequest::from_query_string(&format!("name=app.k8s.example.com&client={NEAR_SIN}&type=AAAA"))
            .unwrap();
    let explained = asked.explain(snapshot, |_| Err(String::new()), &[], now).unwrap();
    assert_eq!((explained.family, explained.target.as_deref()), ("CNAME", Some("west.elb.example.net.")));
    assert!(explained.answer.is_empty());
    let edition = export::build_first_version(snapshot, snapshot, zone.number(), None, now, NOW_S);
    assert!(edition.is_some(), "secondaries get the zone");
}

#[test]
fn a_load_balancer_shares_its_name_only_with_other_load_balancers() {
    let mut zone = Zone::of(&with_load_balancers("elb.example.net"));
    zone.write("sin", &["add app 60 CNAME east.elb.example.net.", "add www 60 CNAME cdn.example.net."]);
    for (key, line) in [
        ("ams", "add app 60 CNAME notelb.example.net."),
        ("ams", "add app 60 A 203.0.113.101"),
        ("ams", "add www 60 CNAME west.elb.example.net."),
        ("ci", "add app 60 CNAME west.elb.example.net."),
    ] {
        assert!(zone.update(key, &[line]).starts_with("REFUSED"), "{key}: {line}");
    }
    assert_eq!(probes(&zone).len(), 1);
}

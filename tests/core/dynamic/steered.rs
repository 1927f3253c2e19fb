//! What viewers get for the names that clusters wrote.

use std::sync::Arc;
use std::time::Duration;

use steerdns::health::target::ProbeTarget;
use steerdns::server::admin::explain_request::ExplainRequest;
use steerdns::serving::impact::clients::describe_names_losing_answers;
use steerdns::serving::impact::displaced::{ClientGroup, find_displacements};
use steerdns::serving::snapshot::PoolSnapshot;

use super::{DYNAMIC, NEAR_AMS, NEAR_SIN, TOML, Zone, files};
use crate::support::ask::Question;
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::insight::alert::summary::ProblemSummary;

/// `app` at both clusters, and `solo` at `sin` alone.
fn written() -> Zone {
    let mut zone = Zone::new();
    zone.write(
        "sin",
        &["add app 300 A 203.0.113.1", "add app 300 A 203.0.113.2", "add solo 0 A 203.0.113.2"],
    );
    zone.write("ams", &["add app 300 A 203.0.113.101"]);
    zone
}

const BOTH: &str = "203.0.113.1 203.0.113.2";

#[test]
fn viewers_get_the_nearest_cluster_that_wrote_the_name_and_is_up() {
    let mut zone = written();
    assert_eq!(zone.viewers("app"), [BOTH, "203.0.113.101"]);
    assert_eq!(zone.viewers("solo"), ["203.0.113.2"; 2], "`ams` did not write it");
    zone.probe("203.0.113.2", false);
    assert_eq!(zone.viewers("app"), ["203.0.113.1", "203.0.113.101"]);
    assert_eq!(
        zone.viewers("solo"),
        ["203.0.113.2"; 2],
        "all down: as if it were up, and never another name's address"
    );
    zone.probe("203.0.113.1", false);
    assert_eq!(zone.viewers("app"), ["203.0.113.101"; 2]);
    zone.probe("all", true);
    zone.write("ams", &["delete app"]);
    assert_eq!(zone.viewers("app"), [BOTH; 2]);
    zone.write("sin", &["delete app A"]);
    assert_eq!(zone.viewers("app"), ["NXDOMAIN aa"; 2]);
}

#[test]
fn a_new_address_gets_viewers_once_it_is_probed_or_if_no_other_is_there() {
    let mut zone = written();
    assert_eq!(zone.update("ams", &["add solo 60 A 203.0.113.102", "add new 60 A 203.0.113.102"]), "NOERROR");
    assert_eq!(
        (zone.viewers("solo"), zone.viewers("new")),
        (["203.0.113.2"; 2].map(String::from), ["203.0.113.102"; 2].map(String::from))
    );
    zone.probe("203.0.113.102", true);
    assert_eq!(zone.viewers("solo"), ["203.0.113.2", "203.0.113.102"]);
}

#[test]
fn steered_answers_have_the_ttl_that_probes_keep_and_less_in_doubt() {
    let mut zone = written();
    let ttl_s = |zone: &mut Zone| zone.answer("solo", "A", NEAR_SIN).message.answers[0].ttl;
    assert_eq!(ttl_s(&mut zone), 20, "the cluster wrote 0");
    let targets = zone.desk.world.snapshot.plan.targets.clone();
    let target = targets.iter().find(|target| target.spec.format_address() == "203.0.113.2").unwrap();
    zone.desk.world.suspect(target, Duration::from_secs(3));
    assert_eq!(ttl_s(&mut zone), 3);
}

#[test]
fn updates_change_no_scope_and_no_answer_of_the_clusters_other_services() {
    let mut zone = Zone::new();
    let play = |zone: &mut Zone| zone.answer("play.live.example.com.", "A", NEAR_SIN).addresses().len();
    let maps = zone.desk.world.snapshot.plan.maps.clone();
    zone.write("sin", &["add app 60 A 203.0.113.1"]);
    let scopes = |zone: &mut Zone| [NEAR_SIN, NEAR_AMS].map(|network| zone.answer("app", "A", network).scope);
    let alone = scopes(&mut zone);
    zone.write("ams", &["add app 60 A 203.0.113.101"]);
    zone.probe("203.0.113.1", false);
    assert_eq!((scopes(&mut zone), play(&mut zone)), (alone, 2));
    assert!(alone.iter().all(|scope| *scope > Some(0)));
    assert!(maps.iter().zip(&zone.desk.world.snapshot.plan.maps).all(|(one, other)| Arc::ptr_eq(one, other)));
}

#[test]
fn an_address_is_probed_once_and_further_names_for_it_make_no_plan() {
    let mut zone = written();
    let plan = Arc::clone(&zone.desk.world.snapshot.plan);
    let lines: Vec<String> = (0..500).map(|number| format!("add n{number} 60 A 203.0.113.2")).collect();
    assert_eq!(zone.update("sin", &lines), "NOERROR");
    assert!(Arc::ptr_eq(&plan, &zone.desk.world.snapshot.plan));
    let probed = |zone: &Zone| {
        let list = zone.desk.world.publisher().build_probe_list().targets;
        let written = list.iter().filter(|listed| listed.spec.format_address().starts_with("203."));
        written
            .map(|listed| format!("{}/{}", listed.spec.key.cluster, listed.spec.key.node))
            .collect::<Vec<_>>()
    };
    assert_eq!(probed(&zone), ["ams/203-0-113-101", "sin-k8s/203-0-113-1", "sin-k8s/203-0-113-2"]);
    zone.write("sin", &["delete app"]);
    assert_eq!(probed(&zone), ["ams/203-0-113-101", "sin-k8s/203-0-113-2"]);
}

#[test]
fn a_zone_or_a_family_that_nobody_wrote_yet_is_no_outage() {
    let mut zone = Zone::new();
    assert!(!zone.desk.world.snapshot.all_down.contains(&true));
    zone.write("sin", &["add app 60 A 203.0.113.1"]);
    assert!(!zone.desk.world.snapshot.all_down.contains(&true));
    assert_eq!(zone.ask(None, "app", "AAAA"), (0, Vec::new()));
    zone.write("ams", &["add app 60 AAAA 2001:db8:9::1"]);
    assert_eq!(zone.answer("app", "AAAA", NEAR_SIN).addresses()[0].to_string(), "2001:db8:9::1");
    zone.probe("203.0.113.1", false);
    assert_eq!(zone.desk.world.snapshot.all_down.iter().filter(|down| **down).count(), 1);
}

#[test]
fn a_drain_of_a_cluster_holds_for_the_addresses_that_it_writes_later() {
    let mut zone = written();
    zone.desk.world.order("drain", "sin", None).unwrap();
    zone.write("sin", &["add app 300 A 203.0.113.3"]);
    assert_eq!(zone.viewers("app"), ["203.0.113.101"; 2]);
    assert_eq!(zone.viewers("solo"), ["203.0.113.2"; 2], "drained is better than none");
    zone.desk.world.order("hold-down", "sin", None).unwrap();
    assert_eq!(zone.viewers("solo"), ["SERVFAIL"; 2]);
}

#[test]
fn rules_of_a_policy_that_other_services_share_hold_for_written_names() {
    let mut files = files();
    files.append(
        "zones/clusters.toml",
        "[policy.all]\n[[policy.all.rule]]\nfrom = { country = [\"DE\"] }\nprefer = [\"sin\"]\n",
    );
    files.append("zones/live.example.com.toml", "[service.all]\npolicy = \"all\"\ncheck = \"edge\"\n");
    files.append(TOML, "policy = \"all\"\n");
    let mut zone = Zone::of(&files);
    zone.write("sin", &["add app 60 A 203.0.113.1"]);
    zone.write("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(zone.viewers("app"), ["203.0.113.1"; 2]);
    for address in ["192.0.2.11", "192.0.2.12"] {
        zone.probe(address, false);
    }
    assert_eq!(
        zone.viewers("all.live.example.com."),
        ["198.51.100.21"; 2],
        "never an address that `ams` wrote"
    );
}

#[test]
fn a_cname_of_another_zone_does_not_deny_a_written_name() {
    let mut files = files();
    files.append(
        "zones/live.example.com.zone",
        "app CNAME app.k8s.example.com.\nall DNAME k8s.example.com.\n",
    );
    let mut zone = Zone::of(&files);
    for (name, records) in [("app.live.example.com.", 1), ("app.all.live.example.com.", 2)] {
        let told = zone.desk.tell(&Question::new(name, "A").octets()).unwrap();
        assert_eq!(told.counts(), (0, records, 0, 0), "{name}");
    }
}

#[test]
fn records_that_a_reload_stops_serving_come_back_with_a_revert() {
    let (mut zone, mut narrow) = (written(), files());
    let before = Arc::clone(&zone.desk.world.snapshot.plan);
    narrow.put(TOML, &DYNAMIC.replace("203.0.113.0/24", "203.0.113.64/26"));
    zone.desk.world.reload(&narrow).unwrap();
    assert_eq!(
        (zone.viewers("app"), zone.viewers("solo")),
        (["203.0.113.101"; 2].map(String::from), ["NXDOMAIN aa"; 2].map(String::from))
    );
    let snapshot = &zone.desk.world.snapshot;
    assert!(
        snapshot.plan.targets.iter().all(|target| target.spec.format_address() != "203.0.113.1"),
        "no probe leaves `networks`"
    );
    assert_eq!(
        snapshot.dynamic.describe_lost_records(&before, &snapshot.plan),
        ["2 RRsets that `sin` wrote into k8s.example.com. are answered no more: `networks` lacks an address"]
    );
    zone.desk.world.reload(&files()).unwrap();
    zone.desk.world.after(Duration::from_secs(2));
    zone.probe("all", true);
    assert_eq!(zone.viewers("app"), [BOTH, "203.0.113.101"]);
}

#[test]
fn explain_says_what_is_answered_and_which_cluster_lacks_the_name() {
    let mut zone = written();
    let explained = |zone: &Zone, name: &str, network: &str| {
        let asked =
            ExplainRequest::from_query_string(&format!("name={name}.k8s.example.com&client={network}"))
                .unwrap();
        asked.explain(&zone.desk.world.snapshot, |_| Err(String::new()), &[], zone.desk.world.now)
    };
    let solo = explained(&zone, "solo", NEAR_AMS).unwrap();
    let listed: Vec<_> = solo.list.iter().map(|of| (&*of.cluster, of.pool_status, of.nodes.len())).collect();
    assert_eq!(listed, [("ams", "absent", 0), ("sin-k8s", "up", 1)]);
    assert!(explained(&zone, "none", NEAR_AMS).unwrap_err().contains("does not exist"));
    for dead in ["none", "203.0.113.2", "203.0.113.1", "203.0.113.101"] {
        zone.probe(dead, false);
        for (name, network) in [("app", NEAR_SIN), ("app", NEAR_AMS), ("solo", NEAR_AMS)] {
            let mut answered = zone.answer(name, "A", network).addresses();
            answered.sort();
            assert_eq!(explained(&zone, name, network).unwrap().answer, answered, "{name} {network} {dead}");
        }
    }
}

#[test]
fn guards_count_the_names_that_only_the_clusters_taken_out_wrote() {
    let zone = written();
    let world = &zone.desk.world;
    let left = |cluster: &str| {
        let after =
            world.publisher().simulate_failure(|target| &*target.spec.key.cluster == cluster, world.now);
        describe_names_losing_answers(&world.snapshot, &after)
    };
    assert_eq!(left("sin-k8s"), ["solo.k8s.example.com. A"]);
    assert_eq!(left("ams"), [""; 0]);
}

/// What `status` says of viewers, and the summaries of critical alerts.
fn said(zone: &Zone) -> Vec<String> {
    let world = &zone.desk.world;
    let conditions = health_conditions(&world.snapshot, world.now, Duration::ZERO).unwrap();
    let ProblemSummary { viewers, problems: wrong, .. } =
        ProblemSummary::new(&world.snapshot, &conditions, &Default::default());
    let critical = wrong.into_iter().filter(|one| one.severity.name() == "critical");
    [viewers].into_iter().chain(critical.map(|one| format!("{}: {}", one.alert, one.summary))).collect()
}

#[test]
fn a_name_without_an_address_up_is_an_outage_though_its_cluster_has_others() {
    let mut zone = written();
    zone.write("sin", &["add app 60 AAAA 2001:db8:9::1"]);
    assert_eq!(said(&zone), ["Viewers are served"], "`solo` lacks IPv6, which is no outage");
    zone.probe("203.0.113.2", false);
    assert_eq!(
        said(&zone),
        [
            "Viewers of solo.k8s.example.com get dead addresses",
            "NamesDown: solo.k8s.example.com has no IPv4 address up in any cluster"
        ]
    );
    assert_eq!(zone.update("sin", &["add also 60 A 203.0.113.2", "add both 60 A 203.0.113.2"]), "NOERROR");
    assert_eq!(said(&zone)[0], "Viewers of also.k8s.example.com and 2 more names get dead addresses");
    assert_eq!(zone.update("ams", &["add also 60 A 203.0.113.101"]), "NOERROR");
    assert_eq!(said(&zone)[0], "Viewers of both.k8s.example.com and 1 more name get dead addresses");
    assert_eq!(zone.update("sin", &["delete both", "delete solo"]), "NOERROR");
    assert_eq!(said(&zone), ["Viewers are served"]);

    zone.probe("203.0.113.1", false);
    zone.probe("203.0.113.101", false);
    assert_eq!(said(&zone)[1..], ["AllDown: *.k8s.example.com. has no IPv4 node up in any cluster"]);
}

#[test]
fn a_name_whose_only_cluster_is_taken_out_gets_no_answer_and_status_says_so() {
    let mut zone = written();
    zone.desk.world.order("drain", "sin", None).unwrap();
    assert_eq!((&*zone.viewers("solo")[0], &*said(&zone)[0]), ("203.0.113.2", "Viewers are served"));
    zone.desk.world.order("hold-down", "sin", None).unwrap();
    assert_eq!(zone.viewers("solo"), ["SERVFAIL"; 2]);
    assert_eq!(said(&zone)[0], "Viewers of solo.k8s.example.com get no answer");
}

#[test]
fn a_cluster_that_has_written_nothing_can_be_drained_and_expected_and_is_no_outage() {
    let mut files = files();
    let expectation = "[[expect]]\nname = \"*\"\nclient = \"11.16.1.0/24\"\ngets = [\"ams\"]\n";
    files.put("zones/k8s.example.com.expect.toml", expectation);
    let mut zone = Zone::of(&files);
    zone.write("sin", &["add app 60 A 203.0.113.1"]);
    let snapshot = &zone.desk.world.snapshot;
    assert_eq!(find_displacements(snapshot, &ClientGroup::collect_dynamic(&[snapshot])).len(), 0);
    zone.desk.world.order("drain", "ams", None).unwrap();
    zone.write("ams", &["add app 60 A 203.0.113.101"]);
    assert_eq!(zone.viewers("app"), ["203.0.113.1"; 2]);
}

#[test]
fn written_addresses_take_no_viewers_of_services_from_a_cluster_that_mostly_fails() {
    let mut zone = written();
    zone.probe("198.51.100.21", false);
    let world = &mut zone.desk.world;
    let own = |target: &&ProbeTarget| &*target.spec.key.cluster == "sin";
    let failing: Vec<ProbeTarget> = world.snapshot.plan.targets.iter().filter(own).cloned().collect();
    failing.iter().for_each(|target| world.fail_partly(target, 3));
    let pools = &world.snapshot.pools[usize::from(failing[0].cluster.0)].pools;
    let failing: Vec<_> = pools.iter().filter(|live| live.is_mostly_failing).collect();
    let is_open = |live: &&PoolSnapshot| live.pool.accepts_slot(0);
    assert!(failing.first().is_some_and(is_open), "the last IPv4 nodes of a service stay");
}

#[test]
fn a_dynamic_name_whose_ipv6_is_down_gets_nodata_while_its_own_ipv4_works() {
    let mut zone = written();
    zone.write("sin", &["add app 60 AAAA 2001:db8:9::1", "add solo 60 AAAA 2001:db8:9::1"]);
    zone.probe("2001:db8:9::1", false);
    zone.probe("203.0.113.2", false);
    let answer = zone.answer("app", "AAAA", NEAR_SIN);
    assert_eq!(
        (&*answer.status(), answer.addresses().len(), answer.message.authorities[0].ttl),
        ("NOERROR aa", 0, 5)
    );
    assert_eq!(
        zone.answer("solo", "AAAA", NEAR_SIN).addresses().len(),
        1,
        "nothing of this name is up, so it fails open"
    );
}

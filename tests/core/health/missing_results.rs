//! Tests what clients and operators get from one nameserver whose probes say nothing about some targets.

use std::collections::BTreeSet;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::health::verdict_source::VerdictSource;
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_server::stats::ServerStats;

use crate::alerts::alert_conditions::{active_conditions, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: &str = r#"
check.edge = { kind = "tcp", port = 80, interval = "1s", timeout = "1s", fall = 3, rise = 5 }
[policy.everywhere]
rule = [{ from.prefix = ["18.1.0.0/16"], prefer = ["sin"] }]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
node.sin-1 = ["192.0.2.11", "2001:db8:1::11"]
node.sin-2 = ["192.0.2.12", "2001:db8:1::12"]
node.sin-3 = ["192.0.2.13", "2001:db8:1::13"]
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node.fra-1 = ["192.0.2.21", "2001:db8:2::21"]
node.fra-2 = ["192.0.2.22", "2001:db8:2::22"]
"#;
const CANARIES: &str = "[health]\ncanaries = [\"198.51.100.1:53\", \"198.51.100.2:53\"]\n";
const DUAL_STACK_CANARIES: &str = "[health]\ncanaries = [\"198.51.100.1:53\", \"[2001:db8:c::1]:53\"]\n";
const SINGAPORE: &str = "11 12 13";
const FRANKFURT: &str = "21 22";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Timeout,
    ServerError,
    ScriptFailure,
    ScriptError,
    NoRoute,
}

/// The first selector that matches decides. A selector is `all`, `ipv4`, `ipv6`, `(canary)`, a cluster, a node or an
/// address.
type Faults<'f> = &'f [(&'f str, Fault)];

fn test_files(clusters: &str, health: &str) -> MemoryFiles {
    let mut files = config_files(clusters);
    files.append("steerdns.toml", health);
    files.append("zones/live.example.com.toml", "detect_within = \"20s\"\n");
    files
}

fn start_with(clusters: &str, health: &str) -> SimServer {
    SimServer::start(&test_files(clusters, health)).unwrap()
}

fn script_clusters() -> String {
    CLUSTERS.replace("kind = \"tcp\"", "kind = \"exec\", command = [\"/bin/check\"]")
}

fn start_healthy(health: &str) -> SimServer {
    let mut sim = start_with(CLUSTERS, health);
    run(&mut sim, 20, &[]);
    sim
}

fn probe(target: &ProbeTarget, faults: Faults<'_>) -> ProbeResult {
    let key = &target.spec.key;
    let names = ["all", target.family().label(), &key.cluster, &key.node, &key.address.to_string()];
    match faults.iter().find(|(selector, _)| names.contains(selector)).map(|(_, fault)| fault) {
        None => ProbeResult::Succeeded(Duration::from_millis(10)),
        Some(Fault::Timeout) => ProbeResult::Failed(FailureCause::new("connect", "timed out")),
        Some(Fault::ServerError) => ProbeResult::Failed(FailureCause::http_status(503, "503")),
        Some(Fault::ScriptFailure) => {
            ProbeResult::Failed(FailureCause::new("command", "exited with status 28"))
        }
        Some(Fault::ScriptError) => ProbeResult::Local("command exited with status 22".into()),
        Some(Fault::NoRoute) => ProbeResult::NoRoute("no route".into()),
    }
}

/// Probes each canary and node once a second, and reports each result separately.
fn run(sim: &mut SimServer, seconds: u64, faults: Faults<'_>) {
    run_checking(sim, seconds, faults, |_| {});
}

fn run_checking(sim: &mut SimServer, seconds: u64, faults: Faults<'_>, check: impl Fn(&SimServer)) {
    for _ in 0..seconds {
        for target in [sim.snapshot.plan.isolation.canary_targets(), sim.select_targets("all", None)].concat()
        {
            sim.record_result(&target, probe(&target, faults), sim.now + Duration::from_secs(3));
            check(sim);
        }
        sim.advance(Duration::from_secs(1));
        check(sim);
    }
}

/// Returns the host numbers in the A and the AAAA answers to Singapore's clients.
fn answers(sim: &SimServer) -> [String; 2] {
    ["A", "AAAA"].map(|rtype| {
        let query = TestQuery::new("play.live.example.com.", rtype).with_subnet("18.1.0.0/24");
        let addresses = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses();
        let hosts: BTreeSet<String> =
            addresses.iter().map(|ip| ip.to_string().rsplit(['.', ':']).next().unwrap().to_owned()).collect();
        Vec::from_iter(hosts).join(" ")
    })
}

fn keeps_singapore(sim: &SimServer) {
    assert_eq!(answers(sim), [SINGAPORE; 2], "after {:?}", sim.uptime());
}

fn alerts(sim: &SimServer) -> BTreeSet<AlertKind> {
    active_conditions(sim).iter().map(|condition| condition.identity.kind).collect()
}

fn check_blind_summary(sim: &SimServer) -> Option<String> {
    let mut conditions = active_conditions(sim).into_iter();
    conditions.find(|condition| condition.identity.kind == AlertKind::CheckBlind).map(|alert| alert.summary)
}

fn isolation_summary(sim: &SimServer) -> String {
    let mut conditions = active_conditions(sim).into_iter();
    conditions.find(|condition| condition.identity.kind == AlertKind::VantageInDoubt).unwrap().summary
}

fn node_warnings(sim: &SimServer) -> Vec<String> {
    let status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
    status
        .clusters
        .iter()
        .flat_map(|cluster| &cluster.targets)
        .filter_map(|target| target.warning.clone())
        .collect()
}

#[test]
fn lasting_local_errors_are_reported_until_the_next_result() {
    for fault in [Fault::ScriptError, Fault::NoRoute] {
        for selector in ["sin-1", "192.0.2.11", "2001:db8:1::11"] {
            let mut sim = start_healthy("");
            let faults = &[(selector, fault)];
            run_checking(&mut sim, 15, faults, |sim| assert_eq!(check_blind_summary(sim), None));
            run(&mut sim, 2, faults);
            assert!(node_warnings(&sim)[0].starts_with("cannot be probed: "), "{selector} {fault:?}");

            let is_reported =
                |sim: &SimServer| assert!(check_blind_summary(sim).unwrap().contains("sin/sin-1"));
            run_checking(&mut sim, 570, faults, is_reported);
            keeps_singapore(&sim);

            // The status expires, and the other family's success does not replace it.
            run_checking(&mut sim, 30, faults, is_reported);
            let expected = match selector {
                "192.0.2.11" => ["12 13", SINGAPORE],
                "2001:db8:1::11" => [SINGAPORE, "12 13"],
                _ => ["12 13"; 2],
            };
            assert_eq!(answers(&sim), expected, "{selector} {fault:?}");

            run(&mut sim, 1, &[]);
            assert_eq!((alerts(&sim), node_warnings(&sim)), Default::default());
            keeps_singapore(&sim);
        }
    }
}

#[test]
fn script_that_fails_for_a_whole_family_is_reported() {
    let mut sim = start_with(&script_clusters(), "");
    run(&mut sim, 5, &[]);
    run_checking(&mut sim, 17, &[("ipv6", Fault::ScriptError)], keeps_singapore);
    assert!(check_blind_summary(&sim).unwrap().contains("5 of 10 targets"));
}

#[test]
fn brief_local_errors_change_nothing() {
    let mut sim = start_healthy("");
    for _ in 0..10 {
        run_checking(&mut sim, 4, &[("sin-1", Fault::ScriptError)], |sim| {
            keeps_singapore(sim);
            assert_eq!((alerts(sim), node_warnings(sim)), Default::default());
        });
        run(&mut sim, 1, &[]);
    }
}

#[test]
fn address_keeps_its_status_if_the_other_family_already_differed() {
    let dead = ("2001:db8:1::11", Fault::Timeout);
    for (selector, fault) in [
        ("192.0.2.11", Fault::ScriptError),
        ("192.0.2.11", Fault::NoRoute),
        ("2001:db8:1::11", Fault::ScriptError),
        ("2001:db8:1::11", Fault::NoRoute),
        ("ipv4", Fault::NoRoute),
        ("ipv6", Fault::NoRoute),
        ("ipv6", Fault::Timeout),
    ] {
        let mut sim = start_healthy(DUAL_STACK_CANARIES);
        run(&mut sim, 30, &[dead]);
        run(&mut sim, 60, &[(selector, fault), dead]);
        assert_eq!(answers(&sim), [SINGAPORE, "12 13"], "{selector} {fault:?}");
    }
}

#[test]
fn address_that_failed_alone_does_not_return_with_its_node() {
    let dead = ("2001:db8:1::11", Fault::Timeout);
    let restart = ("192.0.2.11", Fault::Timeout);
    for lost in [("ipv6", Fault::NoRoute), ("ipv6", Fault::Timeout)] {
        let restart_before: [Faults<'_>; 3] = [&[dead, restart], &[dead], &[lost]];
        let restart_during: [Faults<'_>; 3] = [&[dead], &[dead, restart], &[lost, restart]];
        let restart_after: [Faults<'_>; 3] = [&[dead], &[lost], &[lost, restart]];

        for phases in [restart_before, restart_during, restart_after] {
            let mut sim = start_healthy(DUAL_STACK_CANARIES);
            for faults in phases {
                run(&mut sim, 20, faults);
            }
            run(&mut sim, 20, &[lost]);
            assert_eq!(answers(&sim), [SINGAPORE, "12 13"], "{phases:?}");

            run(&mut sim, 40, &[]);
            keeps_singapore(&sim);
        }
    }
}

#[test]
fn address_that_has_failed_alone_since_the_start_stays_down_without_its_family() {
    let mut sim = start_with(CLUSTERS, "");
    run(&mut sim, 20, &[("2001:db8:1::11", Fault::ServerError)]);
    run(&mut sim, 30, &[("ipv6", Fault::NoRoute)]);
    assert_eq!(answers(&sim), [SINGAPORE, "12 13"]);
}

#[test]
fn address_that_failed_alone_stays_down_across_a_restart_without_its_family() {
    for lost in [("ipv6", Fault::NoRoute), ("ipv6", Fault::Timeout)] {
        for first_dead in ["2001:db8:1::11", "sin-1"] {
            let mut sim = start_healthy(DUAL_STACK_CANARIES);
            run(&mut sim, 10, &[(first_dead, Fault::Timeout)]);
            run(&mut sim, 20, &[("2001:db8:1::11", Fault::Timeout)]);
            run(&mut sim, 15, &[lost]);

            let mut sim = sim.restart_after(Duration::from_secs(1));
            run_checking(&mut sim, 30, &[lost], |sim| {
                assert!(!answers(sim)[1].contains("11"), "{first_dead}, {lost:?}")
            });
            run(&mut sim, 20, &[lost, ("sin-1", Fault::Timeout)]);
            run(&mut sim, 7, &[lost]);

            let mut sim = sim.restart_after(Duration::from_secs(1));
            run(&mut sim, 20, &[lost]);
            assert_eq!(answers(&sim), [SINGAPORE, "12 13"], "{first_dead}, {lost:?}");

            run(&mut sim, 40, &[]);
            keeps_singapore(&sim);
        }
    }
}

#[test]
fn restart_without_ipv6_changes_no_answer_and_no_alert() {
    let faults = &[("ipv6", Fault::NoRoute), ("sin-1", Fault::Timeout)];
    let mut sim = start_with(CLUSTERS, "");
    run(&mut sim, 70, faults);
    let before = alerts(&sim);
    assert!(before.contains(&AlertKind::CheckBlind));

    for _ in 0..2 {
        sim = sim.restart_after(Duration::from_secs(1));
        run_checking(&mut sim, 70, faults, |sim| {
            assert_eq!(answers(sim), ["12 13"; 2]);
            assert!(alerts(sim).is_subset(&before), "{:?}", alerts(sim));
        });
        assert_eq!(alerts(&sim), before);
    }
}

#[test]
fn followed_status_in_an_old_state_file_is_no_sign_of_isolation() {
    let without_ipv6 = &[("ipv6", Fault::NoRoute)];
    let mut sim = start_with(CLUSTERS, "");
    run(&mut sim, 20, without_ipv6);

    let mut stored = sim.publisher().health_table().to_stored(sim.now);
    assert_eq!(stored.iter().filter(|verdict| verdict.is_followed).count(), 5);
    stored.iter_mut().for_each(|verdict| verdict.is_followed = false);
    let mut sim = sim.restart_with_verdicts(&stored);
    run(&mut sim, 60, without_ipv6);
    assert!(!alerts(&sim).contains(&AlertKind::VantageInDoubt));
    keeps_singapore(&sim);
}

#[test]
fn restart_without_a_route_that_existed_is_isolation() {
    for lost in ["ipv6", "all"] {
        let mut sim = start_healthy("").restart_after(Duration::from_secs(1));
        run_checking(&mut sim, 30, &[(lost, Fault::NoRoute)], keeps_singapore);
        assert!(alerts(&sim).contains(&AlertKind::VantageInDoubt), "{lost}");
    }
}

#[test]
fn followed_address_returns_with_its_node_after_a_restart_during_hold_down() {
    let without_ipv6 = ("ipv6", Fault::NoRoute);
    let mut sim = start_with(CLUSTERS, "");
    for _ in 0..2 {
        run(&mut sim, 10, &[without_ipv6]);
        run(&mut sim, 5, &[without_ipv6, ("sin-1", Fault::Timeout)]);
    }
    run(&mut sim, 12, &[without_ipv6]);
    assert_eq!(answers(&sim), ["12 13"; 2]);

    let mut sim = sim.restart_after(Duration::from_secs(1));
    run_checking(&mut sim, 60, &[without_ipv6], |sim| assert_eq!(answers(sim)[0], answers(sim)[1]));
    keeps_singapore(&sim);
}

#[test]
fn status_says_whose_result_applies() {
    let sources = |sim: &SimServer| {
        let status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
        let targets = status.clusters.iter().flat_map(|cluster| &cluster.targets);
        Vec::from_iter(targets.filter(|target| &*target.node == "sin-1").map(|target| target.decided_by))
    };
    let sim = start_healthy(CANARIES);
    assert_eq!(sources(&sim), [VerdictSource::Probes; 2]);

    let mut sim = sim.restart_after(Duration::from_secs(1));
    assert_eq!(sources(&sim), [VerdictSource::Restored; 2]);

    run(&mut sim, 5, &[]);
    run(&mut sim, 10, &[("all", Fault::Timeout)]);
    assert_eq!(sources(&sim), [VerdictSource::Frozen; 2]);

    run(&mut sim, 60, &[]);
    run(&mut sim, 10, &[("ipv6", Fault::NoRoute)]);
    assert_eq!(sources(&sim), [VerdictSource::Probes, VerdictSource::OtherFamily]);
}

#[test]
fn only_cluster_stays_when_ipv6_returns_after_a_start_without_it() {
    let lost = ("ipv6", Fault::Timeout);
    let singapore = CLUSTERS.split("[cluster.fra]").next().unwrap();
    let clusters = singapore.replace("\"192.0.2.13\", ", "");
    let keeps_ipv6 = |sim: &SimServer| assert_eq!(answers(sim)[1], SINGAPORE, "after {:?}", sim.uptime());

    for seconds_before_restart in [0, 15] {
        let mut sim = start_with(&clusters, "");
        run(&mut sim, 20, &[]);
        run(&mut sim, seconds_before_restart, &[lost]);

        let mut sim = sim.restart_after(Duration::from_secs(1));
        run(&mut sim, 5, &[lost]);
        run_checking(&mut sim, 30, &[lost], keeps_ipv6);
        run_checking(&mut sim, 20, &[], keeps_ipv6);
    }
}

#[test]
fn restored_failure_ends_with_that_of_the_node_or_family() {
    for lost in [("ipv6", Fault::NoRoute), ("ipv6", Fault::Timeout)] {
        for dead in ["sin-1", "ipv6"] {
            let mut sim = start_healthy(DUAL_STACK_CANARIES);
            run(&mut sim, 20, &[(dead, Fault::ServerError)]);

            let mut sim = sim.restart_after(Duration::from_secs(1));
            run(&mut sim, 40, &[lost]);
            assert_eq!(answers(&sim), [SINGAPORE; 2], "{dead}, {lost:?}");
        }
    }
}

#[test]
fn address_that_failed_with_its_node_returns_with_it() {
    let dead = ("sin-1", Fault::Timeout);
    for lost in [("ipv6", Fault::NoRoute), ("ipv6", Fault::Timeout)] {
        let mut sim = start_healthy(DUAL_STACK_CANARIES);
        run(&mut sim, 20, &[("2001:db8:1::11", Fault::Timeout)]);
        run(&mut sim, 100, &[]);

        run(&mut sim, 20, &[dead]);
        run(&mut sim, 20, &[lost, dead]);
        run(&mut sim, 100, &[lost]);
        keeps_singapore(&sim);
    }
}

#[test]
fn null_routed_address_follows_a_new_failure_of_its_node() {
    let mut sim = start_healthy("");
    let null_route = ("192.0.2.11", Fault::NoRoute);
    run(&mut sim, 5, &[null_route]);
    run(&mut sim, 3, &[null_route, ("sin-1", Fault::Timeout)]);
    assert_eq!(answers(&sim), ["12 13"; 2]);
}

#[test]
fn null_routed_addresses_return_with_their_slow_start() {
    let mut sim = start_with(&CLUSTERS.replace("[cluster.sin]", "[cluster.sin]\nramp = '30s'"), "");
    run(&mut sim, 20, &[]);
    let null_routes = ["2001:db8:1::11", "2001:db8:1::12", "2001:db8:1::13"].map(|ip| (ip, Fault::NoRoute));
    run(&mut sim, 5, &null_routes);
    run(&mut sim, 30, &[&null_routes[..], &[("sin", Fault::Timeout)]].concat());

    let mut returned_after = 0;
    while answers(&sim) == [FRANKFURT; 2] && returned_after < 60 {
        run(&mut sim, 1, &null_routes);
        returned_after += 1;
    }
    assert!(returned_after > 6, "{returned_after} s are no longer than `rise`");
    keeps_singapore(&sim);
}

#[test]
fn null_routed_address_stays_down_across_a_restart() {
    let mut sim = start_healthy("");
    run(&mut sim, 10, &[("192.0.2.11", Fault::Timeout)]);
    let null_route = &[("192.0.2.11", Fault::NoRoute)];
    run(&mut sim, 10, null_route);

    let mut sim = sim.restart_after(Duration::from_secs(1));
    run(&mut sim, 60, null_route);
    assert_eq!(answers(&sim), ["12 13", SINGAPORE]);
}

#[test]
fn broken_script_does_not_empty_the_aaaa_answers() {
    let mut sim = start_with(&script_clusters(), "");
    run(&mut sim, 20, &[]);
    let broken = ("ipv6", Fault::ScriptError);
    run(&mut sim, 10, &[("sin", Fault::Timeout)]);
    run(&mut sim, 60, &[broken]);
    run(&mut sim, 10, &[broken, ("fra", Fault::Timeout)]);
    assert_eq!(answers(&sim), [SINGAPORE, FRANKFURT]);
    assert!(check_blind_summary(&sim).is_some());
}

#[test]
fn script_without_a_route_follows_the_other_family() {
    let mut sim = start_with(&script_clusters(), "");
    run(&mut sim, 20, &[]);
    let lost = ("ipv6", Fault::NoRoute);
    run_checking(&mut sim, 10, &[lost], keeps_singapore);
    assert_eq!(alerts(&sim), [AlertKind::VantageInDoubt].into());

    run(&mut sim, 3, &[lost, ("sin", Fault::Timeout)]);
    assert_eq!(answers(&sim), [FRANKFURT; 2]);
    run(&mut sim, 60, &[lost]);
    keeps_singapore(&sim);

    run_checking(&mut sim, 40, &[], keeps_singapore);
    assert_eq!(alerts(&sim), [].into());
}

#[test]
fn script_keeps_the_aaaa_answers_if_ipv6_is_dropped_upstream() {
    for health in ["", CANARIES] {
        let mut sim = start_with(&script_clusters(), health);
        run(&mut sim, 20, &[]);
        let lost = ("ipv6", Fault::ScriptFailure);
        run(&mut sim, 20, &[lost]);
        keeps_singapore(&sim);
        assert_eq!(alerts(&sim), [AlertKind::VantageInDoubt].into(), "{health}");

        run(&mut sim, 3, &[lost, ("sin", Fault::ScriptFailure)]);
        assert_eq!(answers(&sim), [FRANKFURT; 2], "{health}");

        run(&mut sim, 60, &[lost]);
        run_checking(&mut sim, 40, &[], keeps_singapore);
        assert_eq!(alerts(&sim), [].into(), "{health}");
    }
}

#[test]
fn script_removes_an_ipv6_address_while_others_pass() {
    let mut sim = start_with(&script_clusters(), "");
    run(&mut sim, 20, &[]);
    run(&mut sim, 20, &[("2001:db8:1::11", Fault::ScriptFailure)]);
    assert_eq!(answers(&sim), [SINGAPORE, "12 13"]);
    assert!(!alerts(&sim).contains(&AlertKind::VantageInDoubt));
}

#[test]
fn isolation_alert_says_that_only_some_addresses_follow_the_other_family() {
    let mut sim = start_healthy("");
    run(&mut sim, 30, &[("2001:db8:1::11", Fault::Timeout)]);
    run(&mut sim, 10, &[("ipv6", Fault::NoRoute)]);

    let summary = isolation_summary(&sim);
    assert!(summary.contains("some addresses follow"), "{summary}");
}

#[test]
fn isolation_alert_blames_no_canaries_after_a_reload_removes_them() {
    let mut sim = start_healthy(CANARIES);
    run(&mut sim, 10, &[("all", Fault::Timeout)]);
    assert!(isolation_summary(&sim).contains("most canaries"));

    sim.reload(&test_files(CLUSTERS, "")).unwrap();
    run(&mut sim, 1, &[("all", Fault::Timeout)]);
    let summary = isolation_summary(&sim);
    assert!(summary.contains("may be isolated") && !summary.contains("canaries"), "{summary}");
}

#[test]
fn silence_of_all_ipv4_addresses_is_an_outage() {
    let mut sim = start_healthy("");
    run(&mut sim, 10, &[("ipv4", Fault::Timeout)]);
    assert!(alerts(&sim).contains(&AlertKind::AllDown));
}

#[test]
fn cdn_that_goes_silent_with_all_ipv4_addresses_keeps_its_clients() {
    let clusters = CLUSTERS.replace("prefer = [\"sin\"] }]", "prefer = [\"cdn\"] }]");
    let mut sim =
        start_with(&format!("{clusters}[cluster.cdn]\ntarget = 'cdn.example.net'\ncheck = 'edge'\n"), "");
    run(&mut sim, 20, &[]);
    run(&mut sim, 20, &[("ipv4", Fault::Timeout)]);

    let query = TestQuery::new("play.live.example.com.", "A").with_subnet("18.1.0.0/24");
    let response = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    assert!(response.answers()[0].ends_with("CNAME cdn.example.net."), "{:?}", response.answers());
    assert_eq!(alerts(&sim), [AlertKind::VantageInDoubt].into());
}

#[test]
fn canaries_that_return_after_the_nodes_raise_no_alert() {
    let mut sim = start_healthy(CANARIES);
    let is_quiet = |sim: &SimServer| assert_eq!(check_blind_summary(sim), None);
    run_checking(&mut sim, 60, &[("all", Fault::Timeout)], is_quiet);
    run_checking(&mut sim, 20, &[("(canary)", Fault::Timeout)], is_quiet);
    run_checking(&mut sim, 40, &[], is_quiet);
}

#[test]
fn address_that_never_had_a_result_follows_the_other_family() {
    for fault in [Fault::ScriptError, Fault::NoRoute] {
        let mut sim = start_with(CLUSTERS, "");
        run(&mut sim, 20, &[("2001:db8:1::11", fault)]);
        keeps_singapore(&sim);
        assert!(check_blind_summary(&sim).unwrap().ends_with("follows the node's IPv4 result"));
    }
}

#[test]
fn dead_site_leaves_the_aaaa_answers_while_ipv6_is_lost() {
    for health in ["", CANARIES, DUAL_STACK_CANARIES] {
        for (fault, healthy_secs) in [(Fault::Timeout, 20), (Fault::Timeout, 0), (Fault::NoRoute, 20)] {
            let context = format!("{health:?} {fault:?} {healthy_secs}");
            let mut sim = start_with(CLUSTERS, health);
            run(&mut sim, healthy_secs, &[]);
            let lost = ("ipv6", fault);
            run(&mut sim, 20, &[lost]);
            keeps_singapore(&sim);
            assert_eq!(alerts(&sim), [AlertKind::VantageInDoubt].into(), "{context}");

            run(&mut sim, 3, &[lost, ("sin", Fault::Timeout)]);
            assert_eq!(answers(&sim), [FRANKFURT; 2], "{context}");
            assert!(alerts(&sim).contains(&AlertKind::VantageInDoubt), "{context}");

            run(&mut sim, 60, &[lost]);
            keeps_singapore(&sim);
            run_checking(&mut sim, 40, &[], keeps_singapore);
            assert_eq!(alerts(&sim), [].into(), "{context}");
        }
    }
}

#[test]
fn node_without_ipv4_keeps_its_clients_while_ipv6_is_lost() {
    let mut sim = start_with(&CLUSTERS.replace("\"192.0.2.13\", ", ""), "");
    run(&mut sim, 20, &[]);
    run(&mut sim, 60, &[("ipv6", Fault::Timeout)]);
    assert_eq!(answers(&sim), ["11 12", SINGAPORE]);
}

#[test]
fn frozen_family_does_not_follow_failures_that_the_uplink_caused() {
    // Too few IPv6 addresses fail for a freeze.
    let clusters = CLUSTERS.replace(", \"2001:db8:1::12\"", "").replace(", \"2001:db8:1::13\"", "");
    let mut sim = start_with(&clusters, DUAL_STACK_CANARIES);
    run(&mut sim, 20, &[]);
    let uplink = [("(canary)", Fault::Timeout), ("sin", Fault::Timeout)];
    run_checking(&mut sim, 60, &uplink, |sim| assert_eq!(answers(sim)[0], SINGAPORE));
}

#[test]
fn blocked_canaries_are_reported_and_keep_no_dead_site() {
    for (fault, healthy_secs) in [(Fault::Timeout, 0), (Fault::Timeout, 20), (Fault::NoRoute, 0)] {
        let mut sim = start_with(CLUSTERS, CANARIES);
        run(&mut sim, healthy_secs, &[]);
        let blocked = ("(canary)", fault);
        run(&mut sim, 25, &[blocked]);
        assert_eq!(alerts(&sim), [].into());
        run(&mut sim, 10, &[blocked]);
        assert!(check_blind_summary(&sim).unwrap().contains("198.51.100.1:53, 198.51.100.2:53"));

        run(&mut sim, 3, &[blocked, ("sin", Fault::Timeout)]);
        assert_eq!(answers(&sim), [FRANKFURT; 2]);
        assert!(!alerts(&sim).contains(&AlertKind::VantageInDoubt));

        // Canaries that respond again are evidence again.
        run(&mut sim, 700, &[]);
        assert_eq!(alerts(&sim), [].into());
        run_checking(&mut sim, 60, &[("(canary)", Fault::Timeout), ("sin", Fault::Timeout)], keeps_singapore);
    }
}

#[test]
fn blocked_canaries_count_again_if_no_node_responds() {
    for (fault, is_isolated) in [(Fault::Timeout, true), (Fault::ServerError, false)] {
        let mut sim = start_healthy(CANARIES);
        let blocked = ("(canary)", Fault::Timeout);
        run(&mut sim, 18, &[blocked]);
        run(&mut sim, 60, &[blocked, ("all", fault)]);
        assert_eq!(alerts(&sim).contains(&AlertKind::VantageInDoubt), is_isolated);
        assert_eq!(alerts(&sim).contains(&AlertKind::AllDown), !is_isolated);
    }
}

#[test]
fn freeze_outlasts_a_restart_and_a_brief_return_of_the_uplink() {
    let uplink = [("(canary)", Fault::Timeout), ("sin", Fault::Timeout)];
    for health in [CANARIES.to_owned(), format!("{CANARIES}distrust = 0.3\n")] {
        let mut sim = start_healthy(&health);
        run_checking(&mut sim, 60, &uplink, keeps_singapore);
        run_checking(&mut sim, 1, &[], keeps_singapore);
        run_checking(&mut sim, 60, &uplink, keeps_singapore);

        let mut sim = sim.restart_after(Duration::from_secs(1));
        run(&mut sim, 5, &uplink);
        run_checking(&mut sim, 120, &uplink, keeps_singapore);
        assert_eq!(alerts(&sim), [AlertKind::VantageInDoubt].into());
    }
}

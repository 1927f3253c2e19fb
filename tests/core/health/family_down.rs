//! Tests the outage of one address family: when the fault may be in this server's own network, and what
//! operators see. The responses themselves are tested in `tests/scenarios/family_down.txt`.

use std::time::Duration;

use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpact;
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::observability::explain::{ExplainContext, explain_route};
use steerdns_core::topology::cluster::IpFamily;

use crate::support::dns_client::TestQuery;
use crate::support::scenario::response_lines;
use crate::support::signed_zone::config_files;
use crate::support::sim_server::SimServer;

const PLAY: &str = "play.live.example.com.";
const IPV4_CANARY: &str = "[health]\ncanaries = [\"192.0.2.200:53\"]\n";
const BOTH_CANARIES: &str = "[health]\ncanaries = [\"192.0.2.200:53\", \"[2001:db8:f::1]:53\"]\n";

/// Starts a server with two dual-stack clusters whose IPv4 addresses and canaries are up. `health` is
/// appended to `steerdns.toml`.
fn server_with_ipv4_up(health: &str) -> SimServer {
    let mut files = config_files("");
    files.append("steerdns.toml", health);
    let mut sim = SimServer::start(&files).unwrap();
    for target in node_and_canary_targets(&sim, IpFamily::V4) {
        sim.bring_up(&target);
    }
    sim
}

fn healthy_server(health: &str) -> SimServer {
    let mut sim = server_with_ipv4_up(health);
    for target in node_and_canary_targets(&sim, IpFamily::V6) {
        sim.bring_up(&target);
    }
    sim.advance(Duration::from_secs(1));
    sim
}

fn node_targets(sim: &SimServer, family: IpFamily) -> Vec<ProbeTarget> {
    sim.select_targets("all", None).into_iter().filter(|target| target.family() == family).collect()
}

fn node_and_canary_targets(sim: &SimServer, family: IpFamily) -> Vec<ProbeTarget> {
    let canaries = sim.snapshot.plan.isolation.canary_targets().into_iter();
    canaries.filter(|canary| canary.family() == family).chain(node_targets(sim, family)).collect()
}

fn fail_targets(sim: &mut SimServer, targets: &[ProbeTarget], cause: &FailureCause) {
    for _ in 0..targets.iter().map(|target| target.spec.check.fall).max().unwrap() {
        sim.record_result_for_all(targets, &ProbeResult::Failed(cause.clone()));
        sim.advance(Duration::from_secs(1));
    }
}

fn time_out_targets(sim: &mut SimServer, targets: &[ProbeTarget]) {
    fail_targets(sim, targets, &FailureCause::new("connect", "no answer within 1000 ms"));
}

/// Returns whether the AAAA response has addresses, and whether the server reports that its own network may
/// be at fault.
fn has_aaaa_and_isolation_alert(sim: &SimServer) -> (bool, bool) {
    let lines = response_lines(sim, &TestQuery::new(PLAY, "AAAA"), 0);
    assert_eq!(lines[0], "NOERROR aa");
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    let has_alert = conditions.iter().any(|condition| condition.identity.kind == AlertKind::VantageInDoubt);
    (lines.iter().any(|line| line.contains(" AAAA ")), has_alert)
}

#[test]
fn ipv6_stays_in_dns_while_its_canaries_fail_too() {
    let mut sim = healthy_server(BOTH_CANARIES);
    let targets = node_and_canary_targets(&sim, IpFamily::V6);
    time_out_targets(&mut sim, &targets);
    assert_eq!(has_aaaa_and_isolation_alert(&sim), (true, true));
}

#[test]
fn ipv6_stays_in_dns_if_the_server_starts_without_ipv6_connectivity() {
    for health in ["", IPV4_CANARY, BOTH_CANARIES] {
        let mut sim = server_with_ipv4_up(health);
        let targets = node_and_canary_targets(&sim, IpFamily::V6);
        time_out_targets(&mut sim, &targets);
        sim.advance(Duration::from_secs(60));
        assert_eq!(has_aaaa_and_isolation_alert(&sim), (true, true), "{health}");
    }
}

#[test]
fn ipv6_stays_in_dns_if_all_clusters_go_silent_and_there_is_no_ipv6_canary() {
    for health in ["", IPV4_CANARY] {
        let mut sim = healthy_server(health);
        let targets = node_targets(&sim, IpFamily::V6);
        time_out_targets(&mut sim, &targets);
        assert_eq!(has_aaaa_and_isolation_alert(&sim), (true, true), "{health}");
        // A refused connection proves that the network works.
        fail_targets(&mut sim, &targets[..1], &FailureCause::refused("connect"));
        assert_eq!(has_aaaa_and_isolation_alert(&sim), (false, false), "{health}");
    }
}

#[test]
fn ipv6_leaves_dns_if_its_canary_answers() {
    let mut sim = healthy_server(BOTH_CANARIES);
    let targets = node_targets(&sim, IpFamily::V6);
    time_out_targets(&mut sim, &targets);
    assert_eq!(has_aaaa_and_isolation_alert(&sim), (false, false));
}

#[test]
fn ipv4_fails_open_while_the_health_of_ipv6_is_only_assumed() {
    let mut sim = healthy_server(BOTH_CANARIES);
    let (ipv6, ipv4) = (node_and_canary_targets(&sim, IpFamily::V6), node_targets(&sim, IpFamily::V4));
    time_out_targets(&mut sim, &ipv6);
    fail_targets(&mut sim, &ipv4, &FailureCause::refused("connect"));
    assert!(response_lines(&sim, &TestQuery::new(PLAY, "A"), 0)[1].contains(" A "));
}

#[test]
fn status_and_explain_report_that_only_one_family_works() {
    for (family, impact) in [(IpFamily::V6, ViewerImpact::Ipv4Only), (IpFamily::V4, ViewerImpact::DownNodes)]
    {
        let mut sim = healthy_server("");
        let targets = node_targets(&sim, family);
        fail_targets(&mut sim, &targets, &FailureCause::refused("connect"));
        let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
        let summary = ProblemSummary::new(&sim.snapshot, &conditions, &Default::default());
        let first = &summary.problems[0];
        assert_eq!((&*first.alert, first.viewers, summary.are_viewers_served()), ("AllDown", impact, false));
        let name = Name::parse(PLAY, None).unwrap();
        let route = sim.snapshot.plan.find_route(&name, family).unwrap();
        let explanation = explain_route(
            &sim.snapshot,
            route,
            None,
            [192, 0, 2, 1].into(),
            sim.now,
            &ExplainContext::default(),
        );
        let reason = if family == IpFamily::V4 { "serve-all" } else { "nodata" };
        assert_eq!((explanation.reason, explanation.ttl_s), (reason, 5));
    }
}

#[test]
fn srv_answers_leave_out_the_addresses_of_a_family_that_is_down() {
    let mut sim = healthy_server("");
    let has_types = |sim: &SimServer| {
        let lines = response_lines(
            sim,
            &TestQuery { edns: Some(1232), ..TestQuery::new(&format!("_rtmp._tcp.{PLAY}"), "SRV") },
            0,
        );
        [" A ", " AAAA "].map(|rtype| lines.iter().any(|line| line.contains(rtype)))
    };
    assert_eq!(has_types(&sim), [true, true]);
    let targets = node_targets(&sim, IpFamily::V6);
    fail_targets(&mut sim, &targets, &FailureCause::refused("connect"));
    assert_eq!(has_types(&sim), [true, false]);
}

#[test]
fn address_that_cannot_be_probed_follows_the_other_family() {
    for mut sim in [server_with_ipv4_up(""), healthy_server("")] {
        let aaaa = |sim: &SimServer| response_lines(sim, &TestQuery::new(PLAY, "AAAA"), 0).join("\n");
        let unsent = |sim: &mut SimServer| {
            sim.record_result_for_all(
                &node_targets(sim, IpFamily::V6),
                &ProbeResult::NoRoute("no route".into()),
            );
        };
        unsent(&mut sim);
        let (ipv4, ipv6) = match aaaa(&sim).contains("2001:db8:1::11") {
            true => ("sin/sin-1/192.0.2.11", "2001:db8:1::11"),
            false => ("fra/fra-1/203.0.113.11", "2001:db8:2::11"),
        };
        let target = sim.select_targets(ipv4, None).remove(0);
        sim.bring_down(&target);
        assert!(aaaa(&sim).contains(" AAAA ") && !aaaa(&sim).contains(ipv6), "{}", aaaa(&sim));
        sim.bring_up(&target);
        sim.advance(Duration::from_secs(120));
        assert!(aaaa(&sim).contains(ipv6), "{}", aaaa(&sim));

        let followers = |sim: &SimServer| {
            sim.snapshot
                .pools
                .iter()
                .flat_map(|pools| &pools.targets)
                .filter(|state| state.follows_other_family())
                .count()
        };
        assert_eq!(followers(&sim), 2);
        node_targets(&sim, IpFamily::V6).iter().for_each(|target| sim.bring_up(target));
        assert_eq!(followers(&sim), 0);
    }
}

#[test]
fn address_that_cannot_be_probed_fails_open_like_the_other_family() {
    let causes = [
        FailureCause::http_status(404, "404"),
        FailureCause::http_status(502, "502"),
        FailureCause::new("request", "no response"),
        FailureCause::refused("connect"),
    ];
    for (first, second) in causes.iter().flat_map(|first| causes.iter().map(move |second| (first, second))) {
        let mut sim = server_with_ipv4_up("");
        sim.record_result_for_all(
            &node_targets(&sim, IpFamily::V6),
            &ProbeResult::NoRoute("no route".into()),
        );
        let (singapore, frankfurt): (Vec<_>, Vec<_>) = node_targets(&sim, IpFamily::V4)
            .into_iter()
            .partition(|target| &*target.spec.key.cluster == "sin");
        fail_targets(&mut sim, &singapore, first);
        fail_targets(&mut sim, &frankfurt, second);

        let [a, aaaa] =
            ["A", "AAAA"].map(|rtype| response_lines(&sim, &TestQuery::new(PLAY, rtype), 0).join("\n"));
        let expected = if a.contains("203.0.113.11") { "2001:db8:2::11" } else { "2001:db8:1::11" };
        assert!(aaaa.contains(expected), "{first} and {second}:\n{a}\n{aaaa}");
    }
}

#[test]
fn alert_says_that_an_address_follows_the_other_family() {
    let mut sim = server_with_ipv4_up("");
    sim.record_result_for_all(&node_targets(&sim, IpFamily::V6), &ProbeResult::NoRoute("no route".into()));
    sim.advance(Duration::from_secs(90));
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::from_secs(1000)).unwrap();
    let alert = conditions.iter().find(|condition| condition.identity.kind == AlertKind::CheckBlind).unwrap();
    assert!(
        alert.summary.ends_with("no route; this address follows the node's IPv4 result"),
        "{}",
        alert.summary
    );
}

//! Tests the alerts that a server raises when its own network is down, or may be.

use std::time::Duration;

use crate::alerts::alert_conditions::{CLUSTERS, active_conditions, config_files};
use crate::support::sim_fleet::exchange_votes;
use crate::support::sim_server::SimServer;
use steerdns_core::health::verdict::{ProbeResult, Verdict};
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind};

const NO_ROUTE: &str = "192.0.2.11:80: Network is unreachable (os error 101)";

/// Returns the summaries of the conditions that concern the server's own network.
fn isolation_summaries(conditions: &[AlertCondition]) -> Vec<&str> {
    let isolation =
        conditions.iter().filter(|condition| condition.identity.kind == AlertKind::VantageInDoubt);
    isolation.map(|condition| &*condition.summary).collect()
}

/// Returns the verdict that answers currently use for each target.
fn effective_verdicts(sim: &SimServer) -> Vec<&'static str> {
    let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    states.map(|state| state.effective_verdict.as_str()).collect()
}

/// Makes probes fail with "no route" in the affected address families, then advances 1 s. `is_affected`
/// receives `true` for IPv4.
fn cut_network(sim: &mut SimServer, is_affected: impl Fn(bool) -> bool) {
    for target in sim.select_targets("all", None) {
        if is_affected(target.spec.probe_addr.is_ipv4()) {
            sim.record_result(&target, ProbeResult::NoRoute(NO_ROUTE.into()), sim.now);
        }
    }
    sim.advance(Duration::from_secs(1));
}

#[test]
fn server_with_its_interface_down_reports_isolation() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    let failed = sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
    sim.bring_down(&failed);
    sim.advance(Duration::from_secs(1));
    let before = effective_verdicts(&sim);
    cut_network(&mut sim, |_| true);
    let summary = format!(
        "this nameserver has no connectivity: probes cannot be sent ({NO_ROUTE}); DNS responses use the last \
         known health status"
    );
    assert_eq!(isolation_summaries(&active_conditions(&sim)), [&summary]);
    for _ in 0..20 {
        // Verdicts do not expire during isolation.
        cut_network(&mut sim, |_| true);
        sim.advance(Duration::from_secs(60));
    }
    assert_eq!((isolation_summaries(&active_conditions(&sim)).len(), effective_verdicts(&sim)), (1, before));
    // The first successful probe shows that the network is back.
    let reachable_v4 = sim.select_targets("fra/fra-1/192.0.2.21", None).remove(0);
    sim.record_success(&reachable_v4);
    sim.advance(Duration::from_secs(1));
    let reachable_v6 = sim.select_targets("fra/fra-1/2001:db8:2::21", None).remove(0);
    sim.record_success(&reachable_v6);
    sim.advance(Duration::from_secs(1));
    assert_eq!(isolation_summaries(&active_conditions(&sim)), [""; 0]);
    // A node that failed in the meantime is removed from rotation as quickly as usual.
    let failed = sim.select_targets("sin/sin-2/192.0.2.12", None).remove(0);
    sim.bring_down(&failed);
    let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let mut failed = states.filter(|states| states.target.spec.key.address == failed.spec.key.address);
    assert_eq!(failed.next().unwrap().effective_verdict, Verdict::Down);
}

#[test]
fn isolation_in_one_address_family_names_that_family() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    cut_network(&mut sim, |is_v4| !is_v4);
    let conditions = active_conditions(&sim);
    assert!(isolation_summaries(&conditions)[0].contains("no IPv6 connectivity"), "{conditions:?}");
}

#[test]
fn family_that_never_had_a_route_is_not_isolation() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    for target in sim.select_targets("all", None) {
        if target.spec.probe_addr.is_ipv4() {
            sim.bring_up(&target);
        }
    }
    cut_network(&mut sim, |is_v4| !is_v4);
    assert_eq!(isolation_summaries(&active_conditions(&sim)), [""; 0]);
}

#[test]
fn simultaneous_failure_without_canaries_reports_both_possible_causes() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    sim.advance(Duration::from_secs(100));
    for cluster in ["sin", "fra"] {
        for target in sim.select_targets(cluster, None) {
            sim.bring_down(&target);
        }
        sim.advance(Duration::from_secs(2));
    }
    let conditions = active_conditions(&sim);
    assert_eq!(
        isolation_summaries(&conditions),
        ["all nodes are failing (2 clusters failed within 3s); without canaries, this nameserver cannot \
          distinguish a local network fault from a global outage, such as one caused by a bad release"]
    );
    let down = conditions.iter().filter(|condition| condition.identity.kind == AlertKind::AllDown);
    assert_eq!(down.count(), 2, "health status still applies, so AllDown fires for both families");
    let first = sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
    sim.bring_up(&first);
    sim.advance(Duration::from_secs(1));
    assert_eq!(isolation_summaries(&active_conditions(&sim)), [""; 0], "one node is reachable again");
}

#[test]
fn staggered_cluster_failures_are_not_isolation() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    for cluster in ["sin", "fra"] {
        sim.advance(Duration::from_secs(100));
        for target in sim.select_targets(cluster, None) {
            sim.bring_down(&target);
        }
    }
    assert_eq!(isolation_summaries(&active_conditions(&sim)), [""; 0]);
}

#[test]
fn lost_route_is_reported_soon_unless_something_else_covers_the_nodes() {
    // What the first `blind` of `count` servers cannot reach, and for how many seconds.
    for (selector, blind, count, seconds, is_reported) in [
        ("fra", 1, 1, 30, true),
        ("fra", 1, 1, 10, false),
        ("fra/fra-1/2001:db8:2::21", 1, 1, 30, true),
        ("all", 1, 1, 30, false),
        ("fra", 2, 3, 30, false),
        ("fra", 3, 3, 30, true),
    ] {
        let mut servers: Vec<_> =
            (0..count).map(|_| SimServer::start(&config_files(CLUSTERS)).unwrap()).collect();
        servers.iter_mut().for_each(SimServer::bring_all_up);
        let mut summaries = Vec::new();
        for second in 0..40 {
            for (index, sim) in servers.iter_mut().enumerate() {
                let lost = sim.select_targets(selector, None);
                for target in sim.select_targets("all", None) {
                    if index < blind
                        && second < seconds
                        && lost.iter().any(|lost| lost.spec.key == target.spec.key)
                    {
                        sim.record_result(&target, ProbeResult::NoRoute(NO_ROUTE.into()), sim.now);
                    } else {
                        sim.record_success(&target);
                    }
                }
                sim.advance(Duration::from_secs(1));
            }
            exchange_votes(&mut servers);

            assert!(effective_verdicts(&servers[0]).iter().all(|verdict| *verdict == "up"));
            let mut conditions = active_conditions(&servers[0]);
            conditions.retain(|condition| condition.identity.kind == AlertKind::CheckBlind);
            assert!(second < seconds || conditions.is_empty());
            summaries.extend(conditions.into_iter().map(|condition| condition.summary));
        }
        assert_eq!(!summaries.is_empty(), is_reported, "{selector}, {blind} of {count}, {seconds} s");
        assert!(summaries.iter().all(|summary| summary.contains("fra/fra-1") && summary.contains(NO_ROUTE)));
    }
}

fn is_check_blind(sim: &SimServer) -> bool {
    active_conditions(sim).iter().any(|condition| condition.identity.kind == AlertKind::CheckBlind)
}

#[test]
fn lost_route_is_not_reported_while_the_nodes_are_drained_or_forced_down() {
    for (action, is_reported) in [("drain", false), ("hold-down", false), ("hold-up", true)] {
        let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
        sim.bring_all_up();
        sim.apply_override(action, "fra", None).unwrap();

        // The status becomes unknown after 10 minutes.
        let mut was_reported = false;
        for _ in 0..15 {
            sim.record_result_for_all(&sim.select_targets("sin", None), &ProbeResult::SucceededUntimed);
            sim.record_result_for_all(
                &sim.select_targets("fra", None),
                &ProbeResult::NoRoute(NO_ROUTE.into()),
            );
            sim.advance(Duration::from_secs(60));
            was_reported |= is_check_blind(&sim);
        }
        assert_eq!(was_reported, is_reported, "{action}");

        sim.apply_override("clear", "fra", None).unwrap();
        assert!(is_check_blind(&sim), "{action}");
    }
}

#[test]
fn lost_route_counts_from_the_end_of_an_isolation() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    for _ in 0..60 {
        cut_network(&mut sim, |_| true);
    }

    // Frankfurt's next probes are not due yet.
    sim.record_result_for_all(&sim.select_targets("sin", None), &ProbeResult::SucceededUntimed);
    sim.advance(Duration::from_secs(10));
    assert!(sim.snapshot.isolated_since.is_none() && !is_check_blind(&sim));

    sim.record_result_for_all(&sim.select_targets("fra", None), &ProbeResult::NoRoute(NO_ROUTE.into()));
    sim.advance(Duration::from_secs(20));
    assert!(is_check_blind(&sim));
}

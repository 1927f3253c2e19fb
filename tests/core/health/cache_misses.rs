//! Tests the probe schedule against caches, where probes wait while a response is fetched, and against frozen nodes.

use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::detection_bound::{
    MAX_PUBLICATION_DELAY, ORDINARY_PROBE_DURATION, ORDINARY_VOTE_TRANSIT, SHORT_TTL, VOTE_POLL_INTERVAL,
};
use steerdns_core::health::scheduler::{ProbeScheduler, SchedulerAction};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};

use crate::alerts::alert_conditions::config_files;
use crate::support::sim_server::SimServer;

const CLUSTERS: &str = r#"
check.edge = { kind = "hls", path = "/monitor.m3u8", interval = "500ms", timeout = "2200ms" }
cluster.sin = { place = "sin", check = "edge", node.sin-1 = ["192.0.2.11"] }
[policy.everywhere]
"#;

/// Runs a node that has just recovered for a minute. `latency_ms` takes a probe's start time in milliseconds. Returns
/// the time of each status change, and whether the cluster got a limit.
fn run_node(latency_ms: impl Fn(u64) -> u64) -> (Vec<(u64, Verdict)>, bool) {
    run_check(CLUSTERS, latency_ms)
}

fn run_http_node(latency_ms: impl Fn(u64) -> u64) -> (Vec<(u64, Verdict)>, bool) {
    run_check(&CLUSTERS.replace("\"hls\"", "\"http\""), latency_ms)
}

fn run_check(clusters: &str, latency_ms: impl Fn(u64) -> u64) -> (Vec<(u64, Verdict)>, bool) {
    let files = config_files(clusters);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_down(&sim.select_targets("sin", None)[0]);
    let (mut scheduler, mut actions, mut running, mut changes) =
        (ProbeScheduler::new(sim.now), vec![], vec![], vec![]);
    scheduler.set_targets(&sim.publisher().build_probe_list(), sim.now, &mut actions);
    for ms in (0..60_000).step_by(10) {
        sim.now += Duration::from_millis(10);
        for (_, probe, result) in running.extract_if(.., |(ends_at, _, _)| *ends_at <= sim.now) {
            scheduler.complete_probe(probe, result, sim.now, &mut actions);
        }
        scheduler.tick(sim.now, &mut actions);
        for action in actions.drain(..) {
            let SchedulerAction::Start { probe, spec, .. } = action else { continue };
            let latency = Duration::from_millis(latency_ms(ms)).min(spec.check.timeout);
            let result = match latency < spec.check.timeout {
                true => ProbeResult::Succeeded(latency),
                false => ProbeResult::Failed(FailureCause::new("request", "no response")),
            };
            running.push((sim.now + latency, probe, result));
        }
        if let Some(report) = scheduler.take_report(sim.now) {
            changes.extend(report.verdict_changes.iter().map(|change| (ms, change.to)));
            sim.handle_event(PublisherEvent::HealthReport(report));
        }
    }
    (changes, sim.changes.iter().any(|changes| !changes.client_limits.is_empty()))
}

fn with_misses(ms: u64) -> u64 {
    1600_u64.saturating_sub(ms % 4000).max(10)
}

#[test]
fn cache_misses_cause_no_status_change_and_no_limit() {
    let (changes, is_limited) = run_node(with_misses);
    assert!(matches!(changes[..], [(_, Verdict::Up)]) && !is_limited, "{changes:?}, limited: {is_limited}");
}

#[test]
fn cache_whose_probes_are_all_slow_gets_a_limit() {
    assert!(run_node(|ms| if ms < 15_000 { with_misses(ms) } else { 900 }).1);
}

#[test]
fn cache_that_freezes_goes_down_within_the_ttl() {
    let (changes, _) = run_node(|ms| if ms < 50_000 { with_misses(ms) } else { 60_000 });
    assert!(matches!(changes.last(), Some((50_000..55_000, Verdict::Down))), "{changes:?}");
}

#[test]
fn status_page_gets_a_limit_if_it_is_always_slow_but_not_if_it_is_rebuilt() {
    for rebuild_ms in [600, 950, 1500] {
        assert!(!run_http_node(|ms| u64::saturating_sub(rebuild_ms, ms % 6500).max(10)).1, "{rebuild_ms}");
        assert!(run_http_node(|ms| if ms < 15_000 { 10 } else { rebuild_ms }).1, "{rebuild_ms}");
    }
}

#[test]
fn frozen_node_with_ordinary_probes_leaves_time_for_the_votes() {
    let votes = MAX_PUBLICATION_DELAY + VOTE_POLL_INTERVAL + ORDINARY_VOTE_TRANSIT;
    let limit_ms = (SHORT_TTL - votes).as_millis() as u64;
    for usual_ms in [10, 150, 300, 450, ORDINARY_PROBE_DURATION.as_millis() as u64] {
        for frozen_at in (50_000..50_500).step_by(50) {
            // A probe that is in flight does not complete either.
            let (changes, _) = run_http_node(|ms| if ms + usual_ms < frozen_at { usual_ms } else { 60_000 });
            let &(down_at, verdict) = changes.last().unwrap();
            assert!(
                verdict == Verdict::Down && down_at <= frozen_at + limit_ms,
                "{usual_ms}, {frozen_at}: {changes:?}"
            );
        }
    }
}

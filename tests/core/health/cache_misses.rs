//! Tests the `hls` check's schedule against a cache, where probes wait while each new segment is fetched.

use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::scheduler::{ProbeScheduler, SchedulerAction};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};

use crate::alerts::alert_conditions::config_files;
use crate::support::sim_server::SimServer;

const CLUSTERS: &str = r#"
check.edge = { kind = "hls", path = "/monitor.m3u8", segments = true, interval = "500ms", timeout = "2200ms" }
cluster.sin = { place = "sin", check = "edge", node.sin-1 = ["192.0.2.11"] }
[policy.everywhere]
"#;

/// Runs a node that has just recovered for a minute. `latency_ms` takes a probe's start time in milliseconds. Returns
/// the time of each status change, and whether the cluster got a limit.
fn run_node(latency_ms: impl Fn(u64) -> u64) -> (Vec<(u64, Verdict)>, bool) {
    let mut files = config_files(CLUSTERS);
    files
        .insert("steerdns.toml", &format!("edition = 2\n{}", files.0[std::path::Path::new("steerdns.toml")]));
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

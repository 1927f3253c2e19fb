//! Tests client limits together with reloads, overrides, predictions and the other reasons for a failure.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;

use super::deployment::{ClusterSize, files_with_private_viewers_and_lab, init_files};
use super::{JAKARTA, REFERENCE};
use crate::support::dns_client::TestQuery;
use crate::support::scenario::response_lines;
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS_FILE: &str = "zones/clusters.toml";

fn start_server(files: &MemoryFiles) -> SimServer {
    let mut sim = SimServer::start(files).unwrap();
    sim.bring_all_up();
    sim
}

/// Returns the files from `init` with `line` added to the table that starts with `header`.
fn files_with(clusters: &[ClusterSize], header: &str, line: &str) -> MemoryFiles {
    let mut files = init_files(clusters);
    let text = files.0[std::path::Path::new(CLUSTERS_FILE)].replace(header, &format!("{header}\n{line}"));
    files.insert(CLUSTERS_FILE, &text);
    files
}

fn set_up(sim: &mut SimServer, selector: &str, is_up: bool) {
    for target in sim.select_targets(selector, None) {
        if is_up { sim.bring_up(&target) } else { sim.bring_down(&target) }
    }
}

/// Advances time while Jakarta's nodes respond in `latency_ms`, and the other healthy nodes at once.
fn run_with_latency(sim: &mut SimServer, secs: u64, latency_ms: u64) {
    let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let others = states
        .filter(|state| &*state.target.spec.key.cluster != "jkt" && state.effective_verdict == Verdict::Up);
    let others = others.map(|state| state.target.clone()).collect();
    let results = [(sim.select_targets("jkt", None), latency_ms), (others, 10)]
        .map(|(targets, ms)| (targets, ProbeResult::Succeeded(Duration::from_millis(ms))));
    for _ in 0..secs {
        sim.advance(Duration::from_secs(1));
        results.iter().for_each(|(targets, result)| sim.record_result_for_all(targets, result));
    }
}

/// Fails Jakarta, and runs until its slow start has reached 62 slots.
fn restart_jakarta(sim: &mut SimServer) {
    set_up(sim, "jkt", false);
    set_up(sim, "jkt", true);
    run_with_latency(sim, 29, 10);
}

/// Restarts Jakarta, which slows down 15 seconds into its slow start, and stays slow for `secs`.
fn restart_slow_jakarta(sim: &mut SimServer, secs: u64) {
    set_up(sim, "jkt", false);
    set_up(sim, "jkt", true);
    run_with_latency(sim, 15, 10);
    run_with_latency(sim, secs, 600);
}

fn limit_alerts(sim: &SimServer) -> Vec<String> {
    let conditions = health_conditions(&sim.snapshot, sim.now, sim.uptime()).unwrap().into_iter();
    conditions
        .filter(|alert| alert.identity.kind == AlertKind::ClusterLimited)
        .map(|alert| alert.summary)
        .collect()
}

fn jakarta_slots(snapshot: &Snapshot) -> u32 {
    let index = snapshot.plan.inventory.clusters.iter().position(|cluster| &*cluster.key == "jkt").unwrap();
    snapshot.pools[index].pools[0].pool.open_slots.count_ones()
}

/// Returns a server on which Singapore is down, and Jakarta has failed twice and is limited to 31 slots.
fn limited_server(files: &MemoryFiles) -> SimServer {
    let mut sim = start_server(files);
    set_up(&mut sim, "sin", false);
    restart_jakarta(&mut sim);
    restart_jakarta(&mut sim);
    sim
}

#[test]
fn cluster_that_fails_again_gets_half_and_then_more() {
    let mut sim = limited_server(&init_files(&REFERENCE));
    let mut slots = Vec::new();
    for _ in 0..5 {
        slots.push(jakarta_slots(&sim.snapshot));
        run_with_latency(&mut sim, 30, 10);
    }
    assert_eq!(slots, [31, 38, 47, 58, 64]);
    let events = sim.changes.iter().flat_map(|changes| &changes.client_limits);
    assert_eq!(events.map(|event| event.share).collect::<Vec<_>>(), [Some(31.0 / 64.0), None]);
}

#[test]
fn limit_ends_only_with_the_probes_that_may_have_caused_it() {
    for (edit, is_kept) in [("fall = 3", true), ("headers = { X-Token = 'a' }", false)] {
        let mut sim = limited_server(&init_files(&REFERENCE));
        sim.reload(&files_with(&REFERENCE, "[check.play]", edit)).unwrap();
        set_up(&mut sim, "jkt", true);
        set_up(&mut sim, "sin", false);
        sim.advance(Duration::from_secs(15));

        let pools = sim.snapshot.pools.iter().flat_map(|cluster| &cluster.pools);
        assert_eq!(pools.filter(|state| state.pool.is_limited).count(), usize::from(is_kept), "{edit}");
    }
}

#[test]
fn no_limit_is_logged_if_the_nodes_of_all_clusters_keep_failing_together() {
    let mut sim = start_server(&init_files(&REFERENCE));
    for _ in 0..4 {
        set_up(&mut sim, "all", false);
        sim.advance(Duration::from_secs(8));
        set_up(&mut sim, "all", true);
        run_with_latency(&mut sim, 12, 10);
    }
    assert!(sim.changes.iter().all(|changes| changes.client_limits.is_empty()));
}

#[test]
fn clusters_get_no_limit_if_all_fail_at_once() {
    for (spacing_secs, layer, is_overload) in
        [(1, "connect", false), (6, "playlist", false), (6, "request", true), (6, "status", true)]
    {
        let result = ProbeResult::Failed(match layer {
            "status" => FailureCause::http_status(503, "503"),
            _ => FailureCause::new(layer, "no response"),
        });
        let mut sim = start_server(&init_files(&REFERENCE));
        for gap in 0..3 {
            for cluster in ["sin", "jkt", "bom"] {
                let targets = sim.select_targets(cluster, None);
                (0..targets[0].spec.check.fall).for_each(|_| sim.record_result_for_all(&targets, &result));
                sim.advance(Duration::from_secs(spacing_secs));
            }
            set_up(&mut sim, "all", true);
            run_with_latency(&mut sim, 20, 10);
            let mut limits = sim.snapshot.pools.iter().map(|pools| pools.client_limit());
            assert_eq!(limits.any(|limit| limit.is_some()), is_overload && gap > 0, "gap {gap}, {layer}");
        }
    }
}

#[test]
fn limit_ends_sooner_without_a_failover() {
    let mut sim = start_server(&init_files(&REFERENCE));
    restart_jakarta(&mut sim);
    restart_jakarta(&mut sim);
    run_with_latency(&mut sim, 16, 10);
    assert_eq!(jakarta_slots(&sim.snapshot), 64);
}

#[test]
fn slowness_keeps_a_limit_for_five_minutes_only_if_the_cluster_receives_failover_clients() {
    // Singapore's clients fail over to Jakarta, but Frankfurt's do not.
    let cases = [
        ("clear", "sin", false),
        ("drain", "fra", false),
        ("hold-down", "fra", false),
        ("drain", "sin", true),
        ("hold-down", "sin", true),
    ];
    let files = init_files(&[REFERENCE[JAKARTA]; 5]);
    for (action, cluster, is_failover) in cases {
        let mut sim = start_server(&files);
        sim.apply_override(action, cluster, None).unwrap();
        restart_slow_jakarta(&mut sim, 285);
        assert_eq!(jakarta_slots(&sim.snapshot), if is_failover { 21 } else { 64 }, "{action} {cluster}");
        assert_eq!(limit_alerts(&sim), [""; 0]);
    }
}

#[test]
fn prolonged_limit_is_reported_rises_and_ends_with_the_failover() {
    let mut sim = start_server(&init_files(&REFERENCE));
    sim.apply_override("drain", "sin", None).unwrap();
    restart_slow_jakarta(&mut sim, 305);
    let summary = "cluster jkt is limited to 33% of its clients to prevent an overload, and the rest go to bom; \
                   restore sin, or add capacity to jkt";
    assert_eq!(limit_alerts(&sim), [summary]);
    run_with_latency(&mut sim, 300, 600);
    assert_eq!(jakarta_slots(&sim.snapshot), 26);
    sim.apply_override("clear", "sin", None).unwrap();
    run_with_latency(&mut sim, 30, 600);
    assert_eq!((jakarta_slots(&sim.snapshot), limit_alerts(&sim).len()), (64, 0));
}

#[test]
fn limit_survives_a_reload_and_shows_in_predictions_and_explanations() {
    let files = init_files(&REFERENCE);
    let mut sim = limited_server(&files);
    sim.reload(&files).unwrap();
    assert_eq!(jakarta_slots(&sim.snapshot), 31);
    assert_eq!(jakarta_slots(&sim.publisher().simulate_failure(|_| false, sim.now)), 31);
    let state = sim.publisher().export_live_state(sim.now);
    let (mut copy, _) = Publisher::from_live_state(Arc::clone(&sim.snapshot.plan), &state, sim.now);
    assert_eq!(jakarta_slots(&copy.publish(sim.now).0.unwrap()), 31);
    let query =
        TestQuery { peer: [127, 0, 0, 1].into(), ..TestQuery::new("_why.play.live.example.com.", "TXT") };
    let lines = response_lines(&sim, &query.with_subnet("11.1.0.0/24"), 0).join("\n");
    assert!(lines.contains("(limited, accepts 48%)"), "{lines}");
}

#[test]
fn limited_cluster_gets_every_client_if_no_other_is_up() {
    let mut sim = limited_server(&init_files(&REFERENCE));
    set_up(&mut sim, "bom", false);
    for network in 0..=255 {
        let query =
            TestQuery::new("play.live.example.com.", "A").with_subnet(&format!("13.{network}.0.0/24"));
        assert!(response_lines(&sim, &query, 0)[1].contains(" A 192.0.2.2"));
    }
}

#[test]
fn limit_ends_during_a_long_outage() {
    let mut sim = limited_server(&init_files(&REFERENCE));
    set_up(&mut sim, "jkt", false);
    for _ in 0..3 {
        sim.advance(Duration::from_secs(201));
        set_up(&mut sim, "bom", true);
        set_up(&mut sim, "sin", false);
        set_up(&mut sim, "jkt", false);
    }
    restart_jakarta(&mut sim);
    assert_eq!(jakarta_slots(&sim.snapshot), 62);
}

#[test]
fn up_override_lifts_the_limit() {
    let mut sim = limited_server(&init_files(&REFERENCE));
    sim.apply_override("hold-up", "jkt", None).unwrap();
    assert_eq!(jakarta_slots(&sim.snapshot), 64);
    sim.apply_override("clear", "jkt", None).unwrap();
    run_with_latency(&mut sim, 1, 10);
    assert_eq!(jakarta_slots(&sim.snapshot), 64);
}

#[test]
fn limit_survives_a_short_drain_while_the_failover_lasts() {
    let cases = [
        ("drain", 5, true, [38, 38]),
        ("hold-down", 5, true, [38, 38]),
        ("drain", 5, false, [38, 64]),
        ("drain", 601, true, [64, 64]),
    ];
    for (action, secs, does_failover_last, expected) in cases {
        let mut sim = limited_server(&init_files(&REFERENCE));
        run_with_latency(&mut sim, 5, 10);
        assert_eq!(jakarta_slots(&sim.snapshot), 38);
        sim.apply_override(action, "jkt", None).unwrap();
        if !does_failover_last {
            sim.apply_override("hold-up", "sin", None).unwrap();
        }
        run_with_latency(&mut sim, secs, 10);
        sim.apply_override("clear", "jkt", None).unwrap();
        let slots = [0, 16].map(|secs| {
            run_with_latency(&mut sim, secs, 10);
            jakarta_slots(&sim.snapshot)
        });
        assert_eq!(slots, expected, "{action} for {secs} s");
    }
}

#[test]
fn address_space_decides_without_queries() {
    let files = files_with_private_viewers_and_lab(&REFERENCE);
    let mut sim = limited_server(&files);
    run_with_latency(&mut sim, 16, 10);
    assert!(jakarta_slots(&sim.snapshot) < 48, "the failover of a private network counts");

    let mut files = files;
    let path = std::path::Path::new("zones/live.example.com.toml");
    files.insert(
        "zones/live.example.com.toml",
        &files.0[path].replace("\"lab\", \"sin\"", "\"lab\", \"jkt\""),
    );
    let mut sim = start_server(&files);
    sim.apply_override("drain", "lab", None).unwrap();
    restart_slow_jakarta(&mut sim, 285);
    assert_eq!(jakarta_slots(&sim.snapshot), 64, "one public /24 does not");
}

#[test]
fn there_is_no_limit_without_slow_start_or_hold_down() {
    let no_ramp = files_with(&REFERENCE, "[cluster.jkt]", "ramp = \"0s\"");
    let no_hold_down = files_with(&REFERENCE, "[check.play]", "hold_down = \"0s\"");
    for files in [no_ramp, no_hold_down] {
        assert!(jakarta_slots(&limited_server(&files).snapshot) >= 62);
    }
}

#[test]
fn rolling_restart_below_min_nodes_sets_no_limit() {
    let mut clusters = REFERENCE;
    clusters[JAKARTA].nodes = 3;
    let mut sim = start_server(&files_with(&clusters, "[cluster.jkt]", "min_nodes = 3"));
    for node in ["jkt/jkt-1", "jkt/jkt-2", "jkt/jkt-3"].repeat(2) {
        set_up(&mut sim, node, false);
        set_up(&mut sim, node, true);
        run_with_latency(&mut sim, 20, 10);
    }
    assert!(sim.changes.iter().all(|changes| changes.client_limits.is_empty()));
}

#[test]
fn nodes_that_overload_each_other_in_turn_get_a_limit() {
    let mut sim = start_server(&init_files(&REFERENCE));
    for node in ["jkt/jkt-1", "jkt/jkt-2", "jkt/jkt-1", "jkt/jkt-2", "jkt/jkt-1"] {
        assert_eq!(jakarta_slots(&sim.snapshot), 64);
        set_up(&mut sim, node, false);
        set_up(&mut sim, node, true);
        run_with_latency(&mut sim, 8, 10);
    }
    assert_eq!(jakarta_slots(&sim.snapshot), 32);
}

#[test]
fn slow_start_follows_a_hold_down_only_if_the_node_was_out_of_rotation() {
    for (nodes, expected) in [(3, [0, 7]), (1, [64, 64])] {
        let mut clusters = REFERENCE;
        clusters[JAKARTA].nodes = nodes;
        let mut sim = start_server(&files_with(&clusters, "[check.play]", "hold_down = \"60s\""));
        for is_up in [false, true, false, true] {
            set_up(&mut sim, "jkt/jkt-1", is_up);
        }
        let index = usize::from(sim.snapshot.plan.inventory.find_id("jkt").unwrap().0);
        let slots = [59, 1].map(|secs| {
            run_with_latency(&mut sim, secs, 10);
            sim.snapshot.pools[index].pools[0].slots[0]
        });
        assert_eq!(slots, expected, "{nodes} nodes");
    }
}

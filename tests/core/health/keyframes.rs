//! Tests the probe schedule of playback checks against edges that start each viewer at a keyframe.

use std::time::Duration;

use steerdns_core::health::detection_bound::{DetectionBound, MAX_PUBLICATION_DELAY};
use steerdns_core::health::scheduler::{ProbeScheduler, SchedulerAction};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};

use crate::alerts::alert_conditions::config_files;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

const RTMP: &str = "kind = 'rtmp', play = 'monitor'";
/// Each check, and its round trips before it requests the stream. TLS 1.2 takes two.
const CHECKS: [(&str, u64); 4] = [
    (RTMP, 4),
    ("kind = 'rtmps', play = 'monitor'", 6),
    ("kind = 'flv', path = '/monitor.flv'", 1),
    ("kind = 'flv', path = '/monitor.flv', tls = true", 3),
];
const RTTS_MS: [u64; 4] = [0, 80, 160, 300];
const STEP_MS: u64 = 10;
/// The time in which a check learns how long the wait for a keyframe can be.
const LEARNING_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The stream stops for all viewers.
    NoMedia,
    /// Viewers who have already requested the stream still get it.
    NoMediaForNewViewers,
    /// The edge accepts connections, but does not respond.
    Frozen,
    /// Once, 4 seconds pass between two keyframes.
    Gap,
    /// The probes of 2 seconds each lose their first SYN.
    LostSyns,
}

#[derive(Clone, Copy, Debug)]
struct Edge {
    rtt_ms: u64,
    setup_round_trips: u64,
    keyframe_ms: u64,
    /// In each direction.
    loss_percent: usize,
    seed: u64,
    /// What goes wrong, and when.
    fault: Option<(Fault, u64)>,
}

impl Edge {
    fn new(rtt_ms: u64, setup_round_trips: u64) -> Edge {
        Edge { rtt_ms, setup_round_trips, keyframe_ms: 2000, loss_percent: 0, seed: 0, fault: None }
    }

    /// Returns when a probe that starts at `start_ms` ends, and its result.
    fn probe(&self, start_ms: u64, timeout_ms: u64, rng: &mut SeededRng) -> (u64, ProbeResult) {
        let retransmission_ms = self.rtt_ms + 200;
        let mut sent = start_ms + self.setup_round_trips * self.rtt_ms;
        sent += 1000 * self.count_lost(2, rng);
        sent += retransmission_ms * self.count_lost(2 * (self.setup_round_trips - 1), rng);
        if matches!(self.fault, Some((Fault::LostSyns, since)) if (since..since + 2000).contains(&start_ms)) {
            sent += 1000;
        }
        if sent >= start_ms + timeout_ms {
            return (
                start_ms + timeout_ms,
                ProbeResult::Failed(FailureCause::new("handshake", "no response")),
            );
        }

        let received = sent + self.rtt_ms / 2 + retransmission_ms * self.count_lost(1, rng);
        let keyframe = self.next_keyframe(received);
        let end = keyframe + self.rtt_ms / 2 + retransmission_ms * self.count_lost(2, rng);

        let timed_out = ProbeResult::Failed(FailureCause::new("media", "no response"));
        match self.fault {
            Some((Fault::Frozen, since)) if sent > since => (start_ms + timeout_ms, timed_out),
            Some((Fault::Frozen | Fault::NoMedia, since)) if keyframe > since => {
                (sent + timeout_ms, timed_out)
            }
            Some((Fault::NoMediaForNewViewers, since)) if received > since => (sent + timeout_ms, timed_out),
            _ if end > sent + timeout_ms => (sent + timeout_ms, timed_out),
            _ => (end, ProbeResult::Succeeded(Duration::from_millis(end - start_ms))),
        }
    }

    fn count_lost(&self, packets: u64, rng: &mut SeededRng) -> u64 {
        (0..packets).map(|_| u64::from(rng.next_bool(self.loss_percent))).sum()
    }

    fn next_keyframe(&self, now_ms: u64) -> u64 {
        let phase = self.seed * 1510;
        let usual = (now_ms + phase + 1).next_multiple_of(self.keyframe_ms) - phase;
        let Some((fault, since)) = self.fault else { return usual };

        let last = since - (since + phase) % self.keyframe_ms;
        match fault {
            Fault::Gap if usual > last => usual.max(last + 4000),
            _ => usual,
        }
    }
}

fn start_server(check_keys: &str) -> SimServer {
    let clusters = format!(
        "check.edge = {{ {check_keys} }}\n\
         cluster.sin = {{ place = [1.35, 103.82], check = 'edge', node.sin-1 = ['192.0.2.11'] }}\n[policy.everywhere]\n"
    );
    let mut files = config_files(&clusters);
    files.append("zones/live.example.com.toml", "detect_within = '20s'\n");
    SimServer::start(&files).unwrap()
}

/// Returns the time of each status change.
fn run_edge(server: &SimServer, edge: Edge, duration_ms: u64) -> Vec<(u64, Verdict)> {
    let mut scheduler = ProbeScheduler::new(server.now);
    let mut actions = Vec::new();
    scheduler.set_targets(&server.publisher().build_probe_list(), server.now, &mut actions);

    let mut rng = SeededRng::new(edge.seed);
    let mut running = Vec::new();
    let mut changes = Vec::new();
    for ms in (0..duration_ms).step_by(STEP_MS as usize) {
        let now = server.now + Duration::from_millis(ms);
        for (_, probe, result) in running.extract_if(.., |(end_ms, _, _)| *end_ms <= ms) {
            scheduler.complete_probe(probe, result, now, &mut actions);
        }
        scheduler.tick(now, &mut actions);
        for action in actions.drain(..) {
            let SchedulerAction::Start { probe, spec, .. } = action else { continue };
            // `fall` does not apply to the first probe of a new edge.
            let edge = if changes.is_empty() { Edge { loss_percent: 0, ..edge } } else { edge };
            let (end_ms, result) = edge.probe(ms, spec.check.timeout.as_millis() as u64, &mut rng);
            running.push((end_ms, probe, result));
        }
        if let Some(report) = scheduler.take_report(now) {
            changes.extend(report.verdict_changes.iter().map(|change| (ms, change.to)));
        }
    }
    changes
}

fn find_down_time(changes: &[(u64, Verdict)]) -> Option<u64> {
    changes.iter().find(|(_, verdict)| *verdict == Verdict::Down).map(|(ms, _)| *ms)
}

#[test]
fn only_frozen_edges_leave_rotation_on_any_path() {
    const FAULT_MS: u64 = 30_000;
    // Each condition, and how soon the edge must be down, if at all.
    let conditions = [
        (None, None),
        (Some(Fault::LostSyns), None),
        (Some(Fault::Gap), None),
        (Some(Fault::NoMedia), Some(6800)),
        (Some(Fault::Frozen), Some(6800)),
    ];

    let mut wrong = Vec::new();
    // If a probe loses the last keyframe before a gap, the gap looks longer. That must be rare.
    let mut lengthened_gaps = Vec::new();
    // With five round trips at 300 ms, a lost SYN makes the probe time out before its request.
    for (check_keys, round_trips) in [(RTMP, 5), CHECKS[2]] {
        let server = start_server(check_keys);
        for edge in all_edges(round_trips) {
            for (fault, limit_ms) in conditions {
                let edge = Edge { fault: fault.map(|fault| (fault, FAULT_MS)), ..edge };
                let duration_ms = if fault.is_some() { limit_ms.unwrap_or(30_000) } else { 300_000 };
                let changes = run_edge(&server, edge, FAULT_MS + duration_ms + STEP_MS);

                let down_ms = find_down_time(&changes);
                let is_right = match limit_ms {
                    Some(_) => down_ms > Some(FAULT_MS) && changes.last().unwrap().1 == Verdict::Down,
                    None => down_ms.is_none(),
                };
                if !is_right && matches!((fault, edge.loss_percent), (Some(Fault::Gap), 1)) {
                    lengthened_gaps.push(edge);
                } else if !is_right {
                    wrong.push(format!("{edge:?}: down at {down_ms:?}"));
                }
            }
        }
    }
    assert!(lengthened_gaps.len() <= quick_or_full(0, 1), "{lengthened_gaps:?}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn all_edges(setup_round_trips: u64) -> Vec<Edge> {
    let mut edges = Vec::new();
    for rtt_ms in [2, 80, 200, 300] {
        for (loss_percent, keyframe_ms) in [(0, 1000), (0, 2000), (1, 1000), (1, 2000)] {
            for seed in 0..quick_or_full(2, 12) {
                edges.push(Edge { rtt_ms, setup_round_trips, keyframe_ms, loss_percent, seed, fault: None });
            }
        }
    }
    edges
}

#[test]
fn wait_for_a_keyframe_changes_no_status() {
    for (check_keys, round_trips) in CHECKS {
        let server = start_server(check_keys);
        for rtt_ms in RTTS_MS {
            // At 1980 ms, the probes drift through the whole keyframe cycle.
            for keyframe_ms in [1000, 1980, 2000] {
                let edge = Edge { keyframe_ms, ..Edge::new(rtt_ms, round_trips) };
                let changes = run_edge(&server, edge, 120_000);
                assert!(
                    find_down_time(&changes).is_none()
                        && matches!(changes.last(), Some((0..LEARNING_MS, Verdict::Up))),
                    "{check_keys}, {edge:?}: {changes:?}"
                );
            }
        }
    }
}

#[test]
fn distant_edge_stays_up_with_other_timing() {
    for timing in ["fall = 1", "fall = 3", "interval = '200ms'", "interval = '5s'"] {
        let server = start_server(&format!("{RTMP}, {timing}"));
        let changes = run_edge(&server, Edge { keyframe_ms: 1980, ..Edge::new(300, 4) }, 120_000);
        assert_eq!(find_down_time(&changes), None, "{timing}: {changes:?}");
    }
}

/// Asserts that each of `faults` marks the edge down within the detection bound, at any point of the keyframe cycle.
fn assert_detection_bound(check_keys: &str, round_trips: u64, faults: &[Fault]) {
    let server = start_server(check_keys);
    let check = &server.select_targets("sin", None)[0].spec.check;
    let limit_ms = (DetectionBound::worst_case(check).total() - MAX_PUBLICATION_DELAY).as_millis() as u64;

    for rtt_ms in RTTS_MS {
        for since in (LEARNING_MS..LEARNING_MS + 2000).step_by(250) {
            for fault in faults {
                let edge = Edge { fault: Some((*fault, since)), ..Edge::new(rtt_ms, round_trips) };
                let changes = run_edge(&server, edge, since + limit_ms + STEP_MS);
                assert!(find_down_time(&changes) > Some(since), "{check_keys}, {edge:?}: {changes:?}");
            }
        }
    }
}

#[test]
fn edge_without_media_goes_down_within_the_detection_bound() {
    for (check_keys, round_trips) in CHECKS {
        assert_detection_bound(
            check_keys,
            round_trips,
            &[Fault::NoMedia, Fault::NoMediaForNewViewers, Fault::Frozen],
        );
    }
    for timing in ["fall = 2", "fall = 3", "interval = '500ms'", "interval = '5s'", "timeout = '4s'"] {
        assert_detection_bound(&format!("{RTMP}, {timing}"), 4, &[Fault::NoMedia, Fault::Frozen]);
    }
}

#[test]
fn frozen_edge_whose_stream_starts_at_once_is_suspect_early() {
    // Until then, the check allows for a keyframe that its first probes did not wait for.
    const FAULT_MS: u64 = 125_000;
    let edge = Edge { keyframe_ms: 20, fault: Some((Fault::Frozen, FAULT_MS)), ..Edge::new(0, 4) };
    let changes = run_edge(&start_server(RTMP), edge, FAULT_MS + 1300);
    assert!(matches!(changes[..], [(_, Verdict::Up), (_, Verdict::Suspect { .. })]), "{changes:?}");
}

#[test]
fn keyframe_interval_above_the_timeout_removes_no_established_edge() {
    let server = start_server(RTMP);
    for edge in all_edges(4).into_iter().filter(|edge| (edge.loss_percent, edge.keyframe_ms) == (0, 2000)) {
        // x264's default of 250 frames takes 4.17 seconds at 60 frames per second.
        let intervals_ms: &[u64] = if edge.rtt_ms == 2 { &[3000, 3900, 4170] } else { &[3000] };
        for &keyframe_ms in intervals_ms {
            let edge = Edge { keyframe_ms, ..edge };
            let changes = run_edge(&server, edge, 120_000);
            let first_up =
                changes.iter().position(|(_, verdict)| *verdict == Verdict::Up).unwrap_or(changes.len());
            match find_down_time(&changes[first_up..]) {
                // After a short first wait, re-probes start early, and may time out before the second keyframe.
                Some(0..LEARNING_MS) if keyframe_ms == 4170 && edge.next_keyframe(0) < 1000 => {}
                down_ms => assert_eq!(down_ms, None, "{edge:?}"),
            }
        }
    }
}

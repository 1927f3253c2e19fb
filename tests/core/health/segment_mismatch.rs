//! Tests the report about nodes that list different HLS segments although a client can be sent to both.

use std::time::Duration;

use steerdns_core::health::segments::{SegmentTracker, SegmentWindow};
use steerdns_core::observability::alert::condition::segment_mismatch::SegmentMismatches;
use steerdns_core::observability::alert::condition::{AlertKind, AlertLabel};
use steerdns_core::observability::alert::delivery::filter::AlertFilter;
use steerdns_core::observability::alert::manager::AlertManager;
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::observability::alert::timing::AlertTiming;

use crate::alerts::alert_conditions::{NOW, config_files};
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: &str = "[check.stream]\nkind = \"hls\"\npath = \"/show/index.m3u8\"\n\
    [cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\n\
    sin-1 = [\"192.0.2.11\"]\nsin-2 = [\"192.0.2.12\"]\nsin-3 = [\"192.0.2.13\"]\n\
    [cluster.fra]\nplace = [50.11, 8.68]\n[cluster.fra.node]\nfra-1 = [\"192.0.2.21\"]\n";
const SIN_NODES: [&str; 3] = ["sin-1", "sin-2", "sin-3"];

/// Returns a configuration whose only service has the `hls` check and these settings.
fn hls_config(clusters: &str, settings: &str) -> MemoryFiles {
    let mut files = config_files(clusters);
    files.insert("zones/live.example.com.toml", &format!("[service.play]\ncheck = \"stream\"\n{settings}"));
    files
}

/// Returns a playlist of three two-second segments, starting at `sequence`.
fn playlist(prefix: &str, sequence: u64) -> SegmentWindow {
    let paths: Vec<String> = (sequence..sequence + 3).map(|n| format!("/show/{prefix}_seg{n}.ts")).collect();
    SegmentWindow::new(sequence + 3, &paths, Duration::from_secs(2))
}

/// Returns the playlist of a node that packages the stream itself.
fn own_packager(node: &str, second: u64) -> SegmentWindow {
    playlist(node, second / 2)
}

/// Returns the playlist of a node that serves the segments of a shared packager.
fn shared_packager(_node: &str, second: u64) -> SegmentWindow {
    playlist("origin", second / 2)
}

/// A server whose nodes are all up, and whose playlists the test supplies.
struct StreamSim {
    sim: SimServer,
    tracker: SegmentTracker,
    /// The result of the last comparison.
    mismatches: SegmentMismatches,
}

impl StreamSim {
    fn start(clusters: &str, settings: &str) -> StreamSim {
        let mut sim = SimServer::start(&hls_config(clusters, settings)).unwrap();
        sim.bring_all_up();
        StreamSim { sim, tracker: SegmentTracker::default(), mismatches: SegmentMismatches::default() }
    }

    /// Probes every node once a second, and returns whether a condition was active at any time. `serve`
    /// returns a node's playlist at a given second.
    fn run(&mut self, seconds: u64, serve: impl Fn(&str, u64) -> SegmentWindow) -> bool {
        let mut was_reported = false;
        for _ in 0..seconds {
            self.sim.advance(Duration::from_secs(1));
            for target in self.sim.select_targets("all", Some("stream")) {
                let window = serve(&target.spec.key.node, self.sim.uptime().as_secs());
                self.tracker.record_window(&target.spec, window, self.sim.now);
            }
            let windows = self.tracker.steady_windows(self.sim.now);
            self.mismatches = SegmentMismatches::new(&self.sim.snapshot, &windows);
            was_reported |= !self.mismatches.conditions(NOW).is_empty();
        }
        was_reported
    }

    /// Returns the sorted names of the nodes that have a warning.
    fn warned_nodes(&self) -> Vec<String> {
        let targets = self.sim.select_targets("all", None);
        let warned = targets.iter().filter(|target| self.mismatches.warning_for(&target.spec.key).is_some());
        let mut nodes: Vec<String> = warned.map(|target| target.spec.key.node.to_string()).collect();
        nodes.sort_unstable();
        nodes
    }
}

#[test]
fn nodes_with_their_own_segment_names_are_reported_with_the_fix() {
    let mut stream = StreamSim::start(CLUSTERS, "");
    assert!(stream.run(20, own_packager));
    assert_eq!(stream.warned_nodes(), SIN_NODES, "fra-1 is never returned with another node");
    let conditions = stream.mismatches.conditions(NOW);
    let [condition] = &conditions[..] else { panic!("{conditions:?}") };
    assert_eq!(condition.identity.kind, AlertKind::SegmentsDiffer);
    assert_eq!(condition.identity.label(AlertLabel::Check).map(|check| &**check), Some("stream"));
    assert_eq!(
        ProblemSummary::new(&stream.sim.snapshot, &conditions, &Default::default()).one_line_summary(),
        "Clients may get errors. Nodes sin/sin-1 and sin/sin-2 list different HLS segments, but service \
         play.live.example.com can send a client to both; make the nodes caches of one packager \
         (\"HLS caches\" in docs/media-servers.md)"
    );
}

#[test]
fn no_setting_keeps_a_client_on_one_node() {
    for settings in ["answers = 1\n", "sticky = true\n", "answers = 1\nsticky = true\n"] {
        assert!(StreamSim::start(CLUSTERS, settings).run(20, own_packager), "{settings}");
        assert!(!StreamSim::start(CLUSTERS, settings).run(20, shared_packager), "{settings}");
    }
}

#[test]
fn the_report_clears_when_the_segments_agree_or_each_cluster_has_one_node() {
    let mut stream = StreamSim::start(CLUSTERS, "");
    assert!(stream.run(20, own_packager));
    assert!(!stream.run(60, shared_packager));
    assert!(stream.run(20, own_packager));
    let clusters = CLUSTERS.replace("sin-2", "# sin-2").replace("sin-3", "# sin-3");
    stream.sim.reload(&hls_config(&clusters, "")).unwrap();
    assert!(!stream.run(5, own_packager));
}

#[test]
fn only_the_odd_node_gets_a_warning_and_only_while_it_is_in_rotation() {
    let serve = |node: &str, second: u64| playlist(if node == "sin-3" { node } else { "origin" }, second / 2);
    let mut stream = StreamSim::start(CLUSTERS, "");
    assert!(stream.run(20, serve));
    assert_eq!(stream.warned_nodes(), ["sin-3"]);
    stream.sim.apply_override("drain", "sin/sin-3", None).unwrap();
    assert!(!stream.run(5, serve));
}

#[test]
fn clusters_are_compared_only_if_they_share_an_answer() {
    let per_cluster = |node: &str, second: u64| playlist(&node[..3], second / 2);
    assert!(!StreamSim::start(CLUSTERS, "").run(20, per_cluster));
    let mut stream = StreamSim::start(CLUSTERS, "spread_answers = 2\nsticky = true\n");
    assert!(stream.run(20, per_cluster));
    assert!(stream.mismatches.conditions(NOW)[0].summary.contains("remove `spread_answers`"));
}

#[test]
fn a_recording_is_compared_although_it_does_not_advance() {
    let clusters = CLUSTERS.replace("kind = \"hls\"\n", "kind = \"hls\"\nlive = false\n");
    assert!(StreamSim::start(&clusters, "").run(20, |node, _| playlist(node, 0)));
}

#[test]
fn a_lagging_node_is_not_reported() {
    for lag in [1, 2, 50] {
        let serve = |node: &str, second: u64| {
            playlist("origin", 100 + second / 2 - if node == "sin-2" { lag } else { 0 })
        };
        assert!(!StreamSim::start(CLUSTERS, "").run(60, serve), "{lag} segments behind");
    }
}

#[test]
fn a_restarted_stream_is_not_reported_while_a_node_still_serves_the_old_one() {
    // The stream restarts at second 20 with new names, and soon reuses the old media sequence numbers.
    for (first_sequence, stale_until) in [(0, 24), (0, 60), (10, 24), (10, 60)] {
        let serve = |node: &str, second: u64| {
            if second < 20 || (node == "sin-2" && second < stale_until) {
                playlist("old", second.min(20) / 2)
            } else {
                playlist("new", first_sequence + (second - 20) / 2)
            }
        };
        assert!(!StreamSim::start(CLUSTERS, "").run(90, serve), "{first_sequence}, {stale_until}");
    }
}

#[test]
fn segment_names_that_change_with_every_session_are_not_reported() {
    let per_session = |node: &str, second: u64| playlist(&format!("{node}-session{second}"), second / 2);
    assert!(!StreamSim::start(CLUSTERS, "").run(60, per_session));
}

#[test]
fn playlists_of_nodes_that_are_no_longer_probed_are_discarded() {
    let mut stream = StreamSim::start(CLUSTERS, "");
    stream.run(20, own_packager);
    assert_eq!(stream.tracker.steady_windows(stream.sim.now).len(), 4);
    assert!(stream.tracker.steady_windows(stream.sim.now + Duration::from_secs(10)).is_empty());
}

#[test]
fn the_alert_is_sent_and_repeated_like_any_other() {
    let mut stream = StreamSim::start(CLUSTERS, "");
    stream.run(20, own_packager);
    let (mut manager, mut notifications) = (AlertManager::new(AlertTiming::default()), Vec::new());
    for second in (0..24 * 3600).step_by(30) {
        let now = NOW + Duration::from_secs(second);
        manager.update_conditions(stream.mismatches.conditions(now), now);
        notifications.extend(manager.tick(now));
    }
    assert!(notifications.len() > 1, "{notifications:?}");
    assert!(AlertFilter::default().matches(&notifications[0].alerts[0]));
}

//! Tests that the event list, the timelines and the report show the same outages, in virtual time.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_core::observability::history::entry::{HistoryEntry, HistoryEvent};
use steerdns_core::observability::series::sampler::{CounterReading, SeriesSampler};
use steerdns_core::observability::series::store::{SeriesRange, SeriesStore};
use steerdns_core::observability::series::view::{SeriesRequest, SeriesView};
use steerdns_io::admin::dashboard::{DashboardData, DashboardParams, RecordedData, render_dashboard};

use super::history::{RecordedServer, START_MS, config_files};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

const NODES: [&str; 2] = ["sin-1", "sin-2"];
/// Longer than any hold-down in these tests.
const CALM_SECS: u64 = 700;

struct ObservedServer {
    recorded: RecordedServer,
    sampler: SeriesSampler,
    series: Mutex<SeriesStore>,
    events: Vec<Value>,
    /// For each node, the periods from a failure that removed it until it was next in rotation.
    outages: [Vec<Range<u64>>; 2],
}

impl ObservedServer {
    fn start() -> ObservedServer {
        let mut recorded = RecordedServer::from_sim(SimServer::start(&config_files("")).unwrap());
        recorded.entries.insert(0, HistoryEntry { ms: START_MS, event: HistoryEvent::Start });
        let sampler = SeriesSampler::new(recorded.sim.now);
        let (series, events, outages) = Default::default();
        ObservedServer { recorded, sampler, series, events, outages }
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.recorded.sim.uptime().as_millis() as u64
    }

    /// Probes each node once a second, one after the other.
    fn run(&mut self, is_failing: [bool; 2], seconds: u64) {
        for index in (0..seconds).flat_map(|_| 0..NODES.len()) {
            let sim = &mut self.recorded.sim;
            sim.advance(Duration::from_millis(500));
            let target = sim.select_targets(&format!("sin/{}", NODES[index]), None).remove(0);
            match is_failing[index] {
                true => sim.bring_down(&target),
                false => sim.record_success(&target),
            }
            self.observe(is_failing[index].then_some(index));
        }
    }

    fn observe(&mut self, failed: Option<usize>) {
        let now_ms = self.now_ms();
        let sim = &self.recorded.sim;
        for change in sim.changes.iter().flat_map(|changes| &changes.verdicts) {
            self.events.push(json!({
                "id": now_ms, "kind": "verdict", "cluster": "sin", "node": change.spec.key.node, "address": "", "check": "edge",
                "from": change.from.as_str(), "to": change.to.as_str(), "cause": "",
                "what": format!("sin/{} is {}", change.spec.key.node, change.to.as_str()),
            }));
        }

        let states =
            &sim.snapshot.pools[usize::from(sim.snapshot.plan.inventory.find_id("sin").unwrap().0)].targets;
        for (index, outages) in self.outages.iter_mut().enumerate() {
            let is_down = states[index].effective_verdict == Verdict::Down;
            match outages.last_mut().filter(|outage| outage.end == u64::MAX) {
                Some(outage) if !is_down => outage.end = now_ms,
                None if is_down && failed == Some(index) => outages.push(now_ms..u64::MAX),
                _ => {}
            }
        }

        let snapshot = Arc::new(sim.snapshot.clone());
        let unix_time = Duration::from_millis(now_ms);
        self.sampler.take_sample(
            &self.series,
            &snapshot,
            CounterReading::default(),
            &NodeReports::default(),
            sim.now,
            unix_time,
        );
        self.recorded.record_snapshot();
    }

    fn collect_recorded_data(&self) -> RecordedData {
        let mut activity = ActivityIndex::default();
        activity.add_lines(
            &self.recorded.entries.iter().flat_map(HistoryEntry::to_json_line).collect::<Vec<_>>(),
        );
        let request = SeriesRequest { range: SeriesRange::Hour, cluster: Some("sin".into()) };
        let series =
            SeriesView::new(&self.series.lock().unwrap(), &request, Duration::from_millis(self.now_ms()));
        RecordedData { series, activity: Ok(Arc::new(activity)) }
    }

    /// Returns the rows of "Recent events", oldest first.
    fn list_event_rows(&self) -> Vec<String> {
        let mut rows = Vec::new();
        for page in 1.. {
            let html = render_dashboard(&DashboardData {
                params: DashboardParams::parse(&format!("events={page}")),
                status: Default::default(),
                map: Err(String::new()),
                explanation: None,
                events: self.events.clone(),
                recorded: self.collect_recorded_data(),
                drill: None,
                timestamp: format_rfc3339(Duration::from_millis(self.now_ms())),
                has_operate_token: false,
            });
            let html = html.into_string();
            let (_, list) = html.split_once("<ol class=\"events\">").unwrap();
            rows.extend(list.split_once("</ol>").unwrap().0.split("<li>").skip(1).map(str::to_owned));
            if !list.contains("older-events") {
                break;
            }
        }
        rows.reverse();
        rows
    }

    fn assert_views_agree(&self, context: &str) {
        let RecordedData { series, activity } = self.collect_recorded_data();
        let report = self.recorded.build_report();
        let rows = self.list_event_rows();
        for (node, outages) in NODES.iter().zip(&self.outages) {
            let timeline = activity.as_ref().unwrap().node_outages("sin", node, &(0..u64::MAX));
            assert_eq!(timeline, *outages, "{context}: the timeline of {node}");

            let failures = report.failures.iter().filter(|failure| failure.node == *node);
            let ends: Vec<u64> = failures.map(|failure| failure.until.0).collect();
            let expected: Vec<u64> = outages.iter().map(|outage| outage.end).collect();
            assert_eq!(ends, expected, "{context}: the report on {node}");

            let downs: Vec<bool> =
                rows.iter().filter(|row| row.contains(node)).map(|row| row.contains(" down")).collect();
            assert_eq!(downs, [true, false].repeat(outages.len()), "{context}: {node} in {rows:#?}");
        }

        for (step, state) in (0..).zip(&series.clusters[0].state) {
            let start_ms = (series.start_unix_s as u64 + step * series.step_s) * 1000;
            let overlaps =
                |outage: &Range<u64>| outage.start < start_ms + series.step_s * 1000 && outage.end > start_ms;
            let is_shown = state.is_some_and(|state| state != DisplayState::Up);
            assert_eq!(
                is_shown,
                self.outages.iter().flatten().any(overlaps),
                "{context}: the cluster at {start_ms}"
            );
        }
    }
}

#[test]
fn cluster_that_fails_twice_has_two_outages_that_end_when_its_nodes_return() {
    let mut server = ObservedServer::start();
    for (is_failing, seconds) in [(false, 5), (true, 16), (false, 20), (true, 10), (false, 120)] {
        server.run([is_failing; 2], seconds);
    }

    server.assert_views_agree("two failures");
    assert!(server.outages.iter().all(|outages| outages.len() == 2 && outages[1].end < START_MS + 54_000));
    assert_eq!(server.list_event_rows().len(), 4);
}

#[test]
fn events_timelines_and_report_show_the_same_outages() {
    for seed in 0..quick_or_full(6, 40) {
        let mut rng = SeededRng::new(seed);
        let mut server = ObservedServer::start();
        server.run([false; 2], 5);
        for _ in 0..14 {
            let is_failing =
                [[true; 2], [true, false], [false, true], [false; 2], [false; 2]][rng.next_below(5)];
            server.run(is_failing, 3 + rng.next_u64_below(40));
        }
        server.run([false; 2], CALM_SECS);

        server.assert_views_agree(&format!("seed {seed}"));
    }
}

#[test]
fn failing_open_does_not_count_toward_the_time_to_removal_but_an_override_does() {
    for is_forced_up in [false, true] {
        let mut recorded = RecordedServer::from_sim(SimServer::start(&config_files("")).unwrap());
        for cluster in ["fra", "gru", "sin"] {
            recorded.apply_to_targets(cluster, SimServer::bring_down);
        }
        recorded.advance_secs(60);
        if is_forced_up {
            recorded.sim.apply_override("hold-up", "sin", None).unwrap();
        }
        recorded.apply_to_targets("fra", SimServer::bring_up);
        if is_forced_up {
            recorded.advance_secs(30);
            recorded.sim.apply_override("clear", "sin", None).unwrap();
        }
        recorded.advance_secs(120);

        let report = recorded.build_report();
        let failure = report.failures.iter().find(|failure| failure.node == "sin-2").unwrap();
        let expected = if is_forced_up { 30.0 } else { 0.0 };
        assert_eq!((failure.late, failure.removal_s.map(f64::round)), (is_forced_up, Some(expected)));
    }
}

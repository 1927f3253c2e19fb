//! Tests that the summary of a fleet's report describes one outage, whatever else happens at the same time.
//!
//! `STEERDNS_SEEDS=1000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

use std::collections::BTreeSet;

use steerdns_core::observability::event::EventPayload;
use steerdns_core::observability::history::entry::{HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::server_log::ServerLog;
use steerdns_core::steering::balance::output::ShedShare;

use super::{
    NODES, NodeIndex, ObservedSecond, ObservedServer, SampledDeployment, assert_close, nodes_of, to_unix_ms,
};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

#[derive(Clone, Debug)]
enum Step {
    Fail(Vec<NodeIndex>),
    Recover(Vec<NodeIndex>),
    Drain,
    Clear,
    StartSurge,
    EndSurge,
    /// The first member loses its network, so that all of its probes fail.
    Isolate,
    Reconnect,
}

#[derive(Debug)]
struct Scenario {
    /// Each step, and the seconds after it.
    steps: Vec<(Step, usize)>,
    failed: Vec<NodeIndex>,
    /// The cluster that is drained or sheds load, and has no failure.
    bystander: usize,
}

impl Scenario {
    /// Generates one outage or two that overlap, and around them perhaps a drain or a surge, and an isolation.
    fn generate(rng: &mut SeededRng) -> Scenario {
        let mut clusters = [0, 1, 2];
        rng.shuffle(&mut clusters);

        let mut outages = Vec::new();
        let outage_count = 1 + rng.next_below(2);
        for &cluster in &clusters[..outage_count] {
            outages.push(if rng.next_bool(70) {
                nodes_of(&[cluster])
            } else {
                vec![(cluster, rng.next_below(NODES))]
            });
        }
        let mut steps: Vec<Step> = outages.iter().cloned().map(Step::Fail).collect();
        rng.shuffle(&mut outages);
        steps.extend(outages.iter().cloned().map(Step::Recover));

        match rng.next_below(3) {
            0 => insert_period(&mut steps, Step::Drain, Step::Clear, rng),
            1 => insert_period(&mut steps, Step::StartSurge, Step::EndSurge, rng),
            _ => {}
        }
        if rng.next_bool(60) {
            insert_period(&mut steps, Step::Isolate, Step::Reconnect, rng);
        }

        let steps = steps.into_iter().map(|step| (step, 1 + rng.next_below(6))).collect();
        Scenario { steps, failed: outages.concat(), bystander: clusters[2] }
    }

    fn run_member<'d>(&self, deployment: &'d SampledDeployment, member: usize) -> ObservedServer<'d> {
        let mut server = ObservedServer::start(deployment, None);
        let bystander = format!("c{}", self.bystander);
        let shed_share = ShedShare { fraction: 1.0, is_returning: false };
        let mut broken: Vec<NodeIndex> = Vec::new();
        let mut is_isolated = false;

        for (step, seconds) in &self.steps {
            match step {
                Step::Fail(nodes) => {
                    broken.extend(nodes);
                    server.fail(nodes);
                }
                Step::Recover(nodes) => {
                    broken.retain(|node| !nodes.contains(node));
                    if !is_isolated {
                        server.recover(nodes);
                    }
                }
                Step::Drain => server.apply_override("drain", self.bystander),
                Step::Clear => server.apply_override("clear", self.bystander),
                Step::StartSurge => server.recorded.rebalance(Some(bystander.as_str()), Some(shed_share)),
                Step::EndSurge => server.recorded.rebalance(None, None),
                Step::Isolate if member == 0 => {
                    is_isolated = true;
                    server.fail(&nodes_of(&[0, 1, 2]));
                    log_isolation(&mut server, is_isolated);
                }
                Step::Reconnect if member == 0 => {
                    is_isolated = false;
                    let mut working = nodes_of(&[0, 1, 2]);
                    working.retain(|node| !broken.contains(node));
                    server.recover(&working);
                    log_isolation(&mut server, is_isolated);
                }
                // A failure takes a second.
                Step::Isolate => server.run_secs(1),
                Step::Reconnect => {}
            }
            server.run_secs(*seconds);
        }

        server.run_secs(2);
        server
            .recorded
            .entries
            .push(HistoryEntry { ms: to_unix_ms(server.seconds.len()), event: HistoryEvent::Alive });
        server
    }

    /// Returns the share of address space that prefers a cluster with a failure, and did not get its healthy nodes.
    fn affected_share(&self, second: &ObservedSecond) -> f64 {
        let moves = second.moves.iter().filter(|((home, ..), _)| *home != self.bystander);
        moves.map(|(_, shares)| shares[0]).sum()
    }
}

/// Inserts `start` anywhere, and usually `end` after it.
fn insert_period(steps: &mut Vec<Step>, start: Step, end: Step, rng: &mut SeededRng) {
    let index = rng.next_below(steps.len() + 1);
    steps.insert(index, start);
    if rng.next_bool(70) {
        let end_index = index + 1 + rng.next_below(steps.len() - index);
        steps.insert(end_index, end);
    }
}

fn log_isolation(server: &mut ObservedServer<'_>, is_suspected: bool) {
    let payload = EventPayload::Isolation {
        is_suspected,
        family: "IPv4".into(),
        follows_other_family: false,
        failed_targets: Default::default(),
        failing_canaries: Default::default(),
        network_error: None,
    };
    let event = HistoryEvent::from_payload(&payload).unwrap();
    server.recorded.entries.push(HistoryEntry { ms: to_unix_ms(server.seconds.len()), event });
}

/// `seconds` has the answers of a member that was never isolated.
fn verify_report(report: &IncidentReport, scenario: &Scenario, seconds: &[ObservedSecond], context: &str) {
    let summary = &report.summary;
    let clusters: BTreeSet<String> =
        scenario.failed.iter().map(|(cluster, _)| format!("c{cluster}")).collect();
    assert_eq!((summary.nodes, &summary.clusters), (scenario.failed.len(), &clusters), "{context}");
    assert_eq!(report.failures.len(), scenario.failed.len(), "{context}");
    assert_eq!((summary.detection_s, summary.failover_s), (Some(1.01), Some(1.01)), "{context}");
    assert!(report.failures.iter().all(|failure| !failure.stayed), "{context}");

    let is_ongoing = |second: &ObservedSecond| {
        second.is_down.as_flattened().contains(&true) || scenario.affected_share(second) > 0.0
    };
    // The first failed probe starts 1.01 s before a node is down.
    let since_ms = to_unix_ms(seconds.iter().position(is_ongoing).unwrap()) - 1010;
    let until_ms = to_unix_ms(seconds.iter().rposition(is_ongoing).unwrap() + 1);
    let span = [summary.since, summary.until].map(|time| time.unwrap().0);
    assert_eq!((span, summary.ended), ([since_ms, until_ms], true), "{context}");

    for (index, second) in seconds.iter().enumerate() {
        let point = summary.traffic.timeline.iter().rfind(|point| point.at.0 <= to_unix_ms(index));
        let reported = point.map_or(0.0, |point| point.affected_share);
        assert_close(&[reported], &[scenario.affected_share(second)], || {
            format!("{context}, second {index}")
        });
    }

    let has_bystander_moved =
        seconds.iter().flat_map(|second| second.moves.keys()).any(|(home, ..)| *home == scenario.bystander);
    assert!(!has_bystander_moved || !report.other_incidents.is_empty(), "{context}");
    assert!(report.isolations.iter().all(|period| period.server == "ns0"), "{context}");

    let text = build_report_document(report, 0).summary;
    assert!(!text[0].1.contains(&format!("c{}", scenario.bystander)), "{context}: {text:#?}");
}

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn summary_of_a_fleet_describes_only_the_outage_in_random_scenarios() {
    let deployments = [[[0, 1, 2], [1, 2, 0], [2, 0, 1]], [[0, 2, 1], [1, 0, 2], [2, 0, 1]]]
        .map(|orders| SampledDeployment::new(orders, "", ""));

    let first = env_number("STEERDNS_FIRST_SEED", 0);
    for seed in first..first + env_number("STEERDNS_SEEDS", quick_or_full(40, 200)) {
        let mut rng = SeededRng::new(seed);
        let deployment = &deployments[rng.next_below(deployments.len())];
        let scenario = Scenario::generate(&mut rng);
        let members = [0, 1, 2].map(|member| scenario.run_member(deployment, member));

        let mut lines = Vec::new();
        for (index, member) in members.iter().enumerate() {
            let log = ServerLog { name: format!("ns{index}"), entries: member.recorded.entries.clone() };
            lines.extend(log.to_json_lines());
        }
        let seconds = &members[1].seconds;
        let period = ReportPeriod { since_ms: to_unix_ms(0), until_ms: to_unix_ms(seconds.len()) };
        let report = IncidentReport::from_logs(&ServerLog::parse_all(&lines), &[], period);

        verify_report(&report, &scenario, seconds, &format!("seed {seed}, {scenario:?}"));
    }
}

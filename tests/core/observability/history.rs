//! Tests the history and incident reports in virtual time: what is recorded from snapshots, what the history
//! files retain, and how logs are merged into a report.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use steerdns_core::authority::impact::displaced::DisplacementReason;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::history::entry::{HistoryEntry, HistoryEvent, StoredEvent, TargetOutage};
use steerdns_core::observability::history::outages::OutageTracker;
use steerdns_core::observability::history::period::{ClockReading, ReportPeriod};
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::server_log::ServerLog;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;
use steerdns_core::steering::balance::output::ShedShare;
use steerdns_core::steering::rerank::{RankAdjustments, RerankedGroup, RerankedList};
use steerdns_core::topology::cluster::ClusterId;
use steerdns_io::admin::dashboard::render_report_html;
use steerdns_io::state::{MAX_HISTORY_BYTES, append_history, read_history_page};

use crate::support::sim_server::{MemoryFiles, SimServer};

/// 2027-01-15 08:00 UTC, as Unix time in milliseconds.
pub(crate) const START_MS: u64 = 1_800_000_000_000;
const ALL_TIME: ReportPeriod = ReportPeriod { since_ms: 0, until_ms: u64::MAX };

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the period between two offsets, in seconds, from [`START_MS`].
fn period(since_secs: u64, until_secs: u64) -> ReportPeriod {
    ReportPeriod { since_ms: START_MS + since_secs * 1000, until_ms: START_MS + until_secs * 1000 }
}

/// Returns a configuration in which all clients prefer `sin`, then `fra`, then `gru`. `sin_keys` is added to
/// the `sin` table.
pub(super) fn config_files(sin_keys: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    let geoip = "[geoip]\nbuiltin = 'countries'\ndatabases = [\"nowhere.mmdb\"]\n";
    files.insert("steerdns.toml", &format!("listen = [\"127.0.0.1:5300\"]\n{geoip}"));
    let cluster = |key: &str, nodes: &str| {
        format!("[cluster.{key}]\nplace = [1, 1]\ncheck = \"edge\"\nnode = {{ {nodes} }}\n")
    };
    let clusters = [
        "[check.edge]\nkind = \"tcp\"\nport = 80\nfall = 2\nrise = 2\n[policy.in-order]\n",
        &cluster("sin", "sin-1 = [\"192.0.2.11\"], sin-2 = [\"192.0.2.12\"]"),
        sin_keys,
        &cluster("fra", "fra-1 = [\"198.51.100.21\"]"),
        &cluster("gru", "gru-1 = [\"203.0.113.41\"]"),
    ];
    files.insert("zones/clusters.toml", &clusters.concat());
    files.insert("zones/live.example.com.toml", "[service.play]\npolicy = \"in-order\"\nttl = \"20s\"\n");
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

/// A simulated server whose snapshots are recorded as history entries.
pub(crate) struct RecordedServer {
    pub(crate) sim: SimServer,
    outages: OutageTracker,
    pub(crate) moves: TrafficShiftTracker,
    pub(crate) entries: Vec<HistoryEntry>,
}

impl RecordedServer {
    fn new(files: &MemoryFiles) -> RecordedServer {
        RecordedServer::from_sim(SimServer::start(files).unwrap())
    }

    /// Brings all nodes of a newly started server up, and records its first snapshot.
    pub(crate) fn from_sim(mut sim: SimServer) -> RecordedServer {
        sim.bring_all_up();
        let (outages, moves, entries) = Default::default();
        let mut recorded = RecordedServer { sim, outages, moves, entries };
        recorded.record_snapshot();
        recorded
    }

    /// Appends to the history what has changed since the last call, and a heartbeat.
    pub(crate) fn record_snapshot(&mut self) {
        let now =
            ClockReading { instant: self.sim.now, unix_ms: START_MS + self.sim.uptime().as_millis() as u64 };
        let transitions = self.sim.changes.drain(..).flat_map(|changes| changes.verdicts);
        self.outages.record_failures(
            transitions.filter_map(|transition| Some((transition.spec, transition.failure?))).collect(),
            now.instant,
        );
        let snapshot = Arc::new(self.sim.snapshot.clone());
        self.moves.observe_snapshot(&snapshot, now);
        let outages = self.outages.observe_snapshot(&snapshot, self.moves.fail_open_pools(), now).into_iter();
        let moves =
            self.moves.poll_changes(now).into_iter().map(|change| HistoryEvent::Move(change.state.into()));
        let events = outages
            .map(|outage| HistoryEvent::Outage(outage.into()))
            .chain(moves)
            .chain([HistoryEvent::Alive]);
        self.entries.extend(events.map(|event| HistoryEntry { ms: now.unix_ms, event }));
    }

    /// Advances time by `seconds`, and records a snapshot every second.
    pub(super) fn advance_secs(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.record_snapshot();
            self.sim.advance(secs(1));
        }
        self.record_snapshot();
    }

    pub(super) fn apply_to_targets(
        &mut self,
        selector: &str,
        action: fn(&mut SimServer, &steerdns_core::health::target::ProbeTarget),
    ) {
        self.sim.select_targets(selector, None).iter().for_each(|target| action(&mut self.sim, target));
        self.record_snapshot();
    }

    /// Makes the load balancer send the clients of the cluster `away` to their second choice, and no others.
    /// `shed_share` is what it reports about that cluster.
    pub(super) fn rebalance(&mut self, away: Option<&str>, shed_share: Option<ShedShare>) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        let away_id: Option<ClusterId> = away.and_then(|key| plan.inventory.find_id(key));

        let mut adjustments = RankAdjustments::default();
        for group in &plan.groups {
            let lists = plan.maps[usize::from(group.map)].policy_map.lists.iter().map(|list| {
                (list.clusters.first().copied() == away_id).then(|| RerankedList {
                    clusters: None,
                    costs_ms: list.costs_ms.clone(),
                    start_ranks: Some(Arc::new([1; 64])),
                    divided_slots: None,
                })
            });
            adjustments.groups.push(RerankedGroup { lists: lists.collect() });
        }
        adjustments.shed_shares.extend(away.map(Arc::<str>::from).zip(shed_share));
        self.sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(adjustments)));
    }

    /// Builds the report so far, from the serialized log lines.
    pub(crate) fn build_report(&self) -> IncidentReport {
        let lines = ServerLog { name: "ns1".into(), entries: self.entries.clone() }.to_json_lines();
        IncidentReport::from_logs(&ServerLog::parse_all(&lines), &[], period(0, self.sim.uptime().as_secs()))
    }

    /// Formats each traffic move: time range in seconds, source, reason, destination and skipped cluster.
    fn format_moves(&self) -> Vec<String> {
        let moves = self.build_report().moves.into_iter().map(|traffic_move| {
            let [since, until] =
                [traffic_move.since, traffic_move.until].map(|time| (time.0 - START_MS) / 1000);
            let idle = traffic_move
                .key
                .idle
                .map(|idle| format!(" past {} {:?}", idle.cluster, idle.why))
                .unwrap_or_default();
            format!(
                "{since}-{until} {} {:?} -> {} {}{idle}",
                traffic_move.key.from,
                traffic_move.key.why,
                traffic_move.key.to.unwrap(),
                traffic_move.key.gets
            )
        });
        moves.collect()
    }
}

/// Fails the check `traffic` of sin-1, and `edge` 30 seconds later. The service combines them as `kind` says.
fn fail_checks_in_turn(kind: &str) -> [IncidentReport; 2] {
    let mut files = config_files("");
    let checks = format!(
        "[check.traffic]\nkind = \"tcp\"\nport = 9100\n\
         [check.both]\nkind = \"{kind}\"\nof = [\"traffic\", \"edge\"]\n"
    );
    files.append("zones/clusters.toml", &checks);
    files.append("zones/live.example.com.toml", "check = \"both\"\n");

    let mut recorded = RecordedServer::new(&files);
    ["traffic", "edge"].map(|check| {
        recorded.sim.select_targets("sin/sin-1", Some(check)).iter().for_each(|target| {
            recorded.sim.record_success(target);
            recorded.sim.bring_down(target);
        });
        recorded.advance_secs(30);
        recorded.build_report()
    })
}

#[test]
fn failover_is_timed_from_the_failure_that_removed_the_node() {
    let [before, after] = fail_checks_in_turn("any");
    assert_eq!((before.failures.len(), before.summary.nodes, before.summary.since), (1, 0, None));
    assert!(build_report_document(&before, 0).to_markdown().contains("No nodes were down"));

    let [traffic, edge] = &after.failures[..] else { panic!("{after:#?}") };
    assert_eq!(
        (traffic.optional, traffic.removal_s, traffic.late, traffic.stayed),
        (true, None, false, false)
    );
    assert_eq!((edge.optional, edge.late), (false, false));
    assert_eq!((after.summary.since, after.summary.failover_s), (Some(edge.since), edge.removal_s));
    assert!(edge.removal_s.is_some_and(|seconds| seconds < 2.0), "{edge:#?}");

    let [_, after] = fail_checks_in_turn("all");
    let first = &after.failures[0];
    assert_eq!((&*first.check, first.optional, after.summary.since), ("traffic", false, Some(first.since)));
    assert!(first.removal_s.is_some(), "{first:#?}");
}

#[test]
fn failure_is_timed_from_the_last_good_and_the_first_failed_probe() {
    let mut recorded = RecordedServer::new(&config_files(""));
    recorded.advance_secs(1);
    recorded.apply_to_targets("sin/sin-1", SimServer::record_failure);
    recorded.advance_secs(2);
    recorded.apply_to_targets("sin/sin-1", SimServer::record_failure);
    recorded.advance_secs(7);
    recorded.apply_to_targets("sin/sin-1", SimServer::bring_up);
    // The failure of the second node is detected too late.
    recorded.advance_secs(15);
    recorded.apply_to_targets("sin/sin-2", SimServer::bring_down);
    let report = recorded.build_report();
    let [first, second] = &report.failures[..] else { panic!("{report:#?}") };
    assert_eq!((&*first.node, &*first.cause, first.since.0 - START_MS), ("sin-1", "connect: refused", 990));
    assert_eq!((first.removal_s, first.unseen_s, first.promise_s), (Some(2.01), Some(3.0), Some(20.0)));
    assert_eq!((first.late, first.ended, first.until.0 - START_MS), (false, true, 10_000));
    assert_eq!((second.unseen_s, second.late, second.ended), (Some(25.0), true, false));
    assert!(report.moves.is_empty() && report.gaps.is_empty(), "{report:#?}");
    assert!(build_report_document(&report, 0).to_markdown().contains("| 20 s (exceeded) |"));
}

#[test]
fn rerouting_past_a_held_back_or_drained_cluster_is_reported_as_avoidable() {
    let mut recorded = RecordedServer::new(&config_files("failback = \"manual\"\nramp = \"10s\"\n"));
    recorded.advance_secs(1);
    recorded.apply_to_targets("sin", SimServer::bring_down);
    recorded.advance_secs(9);
    recorded.sim.apply_override("drain", "fra", None).unwrap();
    recorded.advance_secs(5);
    recorded.sim.apply_override("clear", "fra", None).unwrap();
    recorded.advance_secs(5);
    recorded.apply_to_targets("sin", SimServer::bring_up);
    recorded.advance_secs(10);
    recorded.sim.apply_override("clear", "sin", None).unwrap();
    recorded.advance_secs(20);
    let expected = [
        "1-10 sin Down -> fra answered",
        "10-15 sin Down -> gru answered past fra Override",
        "15-20 sin Down -> fra answered",
        "20-30 sin HeldBack -> fra answered past sin HeldBack",
        "30-40 sin SlowStart -> fra answered past sin SlowStart",
    ];
    assert_eq!(recorded.format_moves(), expected);
    let shares: Vec<f64> = recorded
        .build_report()
        .moves
        .iter()
        .map(|traffic_move| (traffic_move.share * 64.0).round())
        .collect();
    assert_eq!(shares, [64.0, 64.0, 64.0, 64.0, 57.0], "slow start uses 7 of 64 slots at first");
    // A report on a later period ignores the earlier shares.
    let log = ServerLog { name: "ns1".into(), entries: recorded.entries.clone() };
    let late = IncidentReport::from_logs(&[log], &[], period(38, 50)).moves;
    assert!(
        late.len() == 1 && late[0].share < 0.35 && late[0].key.why == DisplacementReason::SlowStart,
        "{late:#?}"
    );
    let markdown = build_report_document(&recorded.build_report(), 0).to_markdown();
    assert!(markdown.contains("closer cluster that was operational for a total of 25.0 s"), "{markdown}");
}

#[test]
fn clients_that_wait_for_the_load_balancer_after_a_drain_are_not_reported_as_shed() {
    let shedding = ShedShare { fraction: 1.0, is_returning: false };
    for (shed_share, expected) in
        [(None, "6-7 sin SlowStart -> fra answered"), (Some(shedding), "6-7 sin Load -> fra answered")]
    {
        let mut recorded = RecordedServer::new(&config_files("ramp = \"0s\"\n"));
        recorded.advance_secs(1);
        recorded.sim.apply_override("drain", "sin", None).unwrap();
        recorded.rebalance(Some("sin"), shed_share);
        recorded.advance_secs(5);
        recorded.sim.apply_override("clear", "sin", None).unwrap();
        recorded.advance_secs(1);
        recorded.rebalance(None, None);
        recorded.advance_secs(70);

        assert_eq!(recorded.format_moves()[1..], [expected]);
    }
}

#[test]
fn slow_start_takes_few_entries() {
    let mut recorded = RecordedServer::new(&config_files("ramp = \"60s\"\n"));
    recorded.advance_secs(1);
    recorded.apply_to_targets("sin", SimServer::bring_down);
    recorded.advance_secs(20);
    recorded.apply_to_targets("sin", SimServer::bring_up);
    recorded.advance_secs(70);

    let steps = recorded.entries.iter().filter(|entry| {
        matches!(&entry.event, HistoryEvent::Move(state) if state.key.why == DisplacementReason::SlowStart)
    });
    assert!((4..=10).contains(&steps.count()), "{:?}", recorded.format_moves());
}

#[test]
fn down_node_that_stays_in_rotation_is_not_reported_as_removed() {
    let mut recorded = RecordedServer::new(&config_files(""));
    recorded.sim.apply_override("hold-up", "gru", None).unwrap();
    recorded.sim.apply_override("drain", "sin/sin-2", None).unwrap();
    recorded.advance_secs(1);
    recorded.apply_to_targets("gru", SimServer::bring_down);
    recorded.sim.apply_override("hold-down", "gru", None).unwrap();
    recorded.sim.apply_override("hold-down", "fra", None).unwrap();
    recorded.advance_secs(1);
    recorded.apply_to_targets("sin/sin-2", SimServer::bring_down);
    recorded.apply_to_targets("sin/sin-1", SimServer::bring_down);
    recorded.advance_secs(3);
    let report = recorded.build_report();
    let failure_for =
        |node: &str| report.failures.iter().find(|failure_for| failure_for.node == node).unwrap();
    let notes = |node: &str| failure_for(node).notes.iter().cloned().collect::<Vec<_>>().join("; ");
    assert!(notes("gru-1").contains("forced it up") && failure_for("gru-1").out.is_some(), "{report:#?}");
    assert!(failure_for("sin-1").stayed && notes("sin-1").contains("fail open"), "{report:#?}");
    assert_eq!(
        (failure_for("sin-2").stayed, failure_for("sin-2").removal_s),
        (false, None),
        "a drained node was not in rotation"
    );
    assert_eq!(recorded.format_moves(), ["2-5 sin Down -> sin dead nodes"]);
    let unused = report.moves[0].key.unused.as_ref().unwrap();
    assert_eq!((&*unused.cluster, unused.why), ("fra", DisplacementReason::Override));

    let mut recorded = RecordedServer::new(&config_files(""));
    for cluster in ["sin", "fra", "gru"] {
        recorded.advance_secs(1);
        recorded.apply_to_targets(cluster, SimServer::bring_down);
    }
    let first = &recorded.build_report().failures[0];
    let has_fail_open_note =
        first.notes.iter().any(|note| note.starts_with("returned to rotation") && note.contains("fail open"));
    assert!(first.out.is_some() && has_fail_open_note, "{first:#?}");
}

#[test]
fn outage_continues_when_a_reload_renames_the_node_and_ends_when_it_is_removed() {
    let mut files = config_files("");
    let mut recorded = RecordedServer::new(&files);
    recorded.advance_secs(1);
    recorded.apply_to_targets("sin/sin-1", SimServer::bring_down);
    let clusters = files.0[Path::new("zones/clusters.toml")].clone();
    for text in [clusters.replace("sin-1", "sin-9"), clusters.replace("sin-1 = [\"192.0.2.11\"], ", "")] {
        recorded.advance_secs(4);
        files.insert("zones/clusters.toml", &text);
        recorded.sim.reload(&files).unwrap();
    }
    recorded.advance_secs(1);
    let report = recorded.build_report();
    let [only] = &report.failures[..] else { panic!("{report:#?}") };
    assert_eq!((&*only.node, only.until.0 - START_MS, only.ended), ("sin-1", 9000, true));
}

#[test]
fn ten_thousand_failed_nodes_fit_in_a_tenth_of_the_history_and_a_short_report() {
    let mut files = config_files("");
    let mut clusters = String::new();
    for cluster in 0..100 {
        writeln!(
            clusters,
            "[cluster.c{cluster}]\nplace = [1, 1]\ncheck = \"edge\"\n[cluster.c{cluster}.node]"
        )
        .unwrap();
        (0..100).for_each(|node| writeln!(clusters, "n{node} = [\"11.0.{cluster}.{node}\"]").unwrap());
    }
    files.append("zones/clusters.toml", &clusters);
    let mut sim = SimServer::start(&files).unwrap();
    let targets = sim.select_targets("all", None);
    // Report all targets to the publisher in one batch, as the prober does during an outage.
    let report_all = |sim: &mut SimServer, result: ProbeResult| {
        sim.record_result_for_all(&targets, &result);
        sim.record_result_for_all(&targets, &result);
    };
    report_all(&mut sim, ProbeResult::Succeeded(secs(0)));
    let (outages, moves, entries) = Default::default();
    let mut recorded = RecordedServer { sim, outages, moves, entries };
    recorded.advance_secs(1);
    report_all(
        &mut recorded.sim,
        ProbeResult::Failed(FailureCause::new("connect", "no answer within 750 ms")),
    );
    recorded.advance_secs(20);
    report_all(&mut recorded.sim, ProbeResult::Succeeded(secs(0)));
    recorded.advance_secs(1);
    let total_bytes: usize = recorded.entries.iter().map(|entry| entry.to_json_line().len()).sum();
    assert!((total_bytes as u64) < MAX_HISTORY_BYTES / 10, "{total_bytes}");
    let report = recorded.build_report();
    assert_eq!(report.failures.iter().filter(|failure| failure.ended).count(), 10_004);
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.len() < 40_000 && markdown.contains("10004 nodes in 103 clusters"), "{markdown}");
}

/// Builds a server log from JSON entries, each with its offset in seconds from [`START_MS`].
fn server_log(name: &str, entries: &[(u64, Value)]) -> ServerLog {
    let entries = entries.iter().map(|(offset_secs, event)| HistoryEntry {
        ms: START_MS + offset_secs * 1000,
        event: serde_json::from_value(event.clone()).unwrap(),
    });
    ServerLog { name: name.into(), entries: entries.collect() }
}

fn event_json(kind: &str) -> Value {
    json!({ "kind": kind })
}

/// Returns an outage whose first probe failed at `failed_secs`, and whose node was removed from rotation
/// `removal_secs` later.
fn outage_json(failed_secs: u64, removal_secs: u64, up_secs: Option<u64>) -> Value {
    let to_unix_ms = |seconds: u64| START_MS + seconds * 1000;
    let (failed_ms, down_ms) = (Some(to_unix_ms(failed_secs)), to_unix_ms(failed_secs + removal_secs));
    let (cluster, node) = ("sin".into(), "sin-1".into());
    let outage = TargetOutage {
        cluster,
        node,
        failed_ms,
        down_ms,
        out_ms: Some(down_ms),
        up_ms: up_secs.map(to_unix_ms),
        ..TargetOutage::default()
    };
    json!(HistoryEvent::Outage(outage.into()))
}

#[test]
fn every_gap_in_the_log_is_reported_with_its_cause() {
    let log = server_log(
        "ns1",
        &[
            (10, event_json("start")),
            (20, event_json("stop")),
            (25, event_json("start")),
            (32, outage_json(30, 2, None)),
            (40, event_json("alive")),
            (100, event_json("start")),
            (104, outage_json(102, 2, None)),
            (110, event_json("of-a-later-release")),
            (200, json!({ "kind": "dropped", "since_ms": START_MS + 111_000, "count": 7 })),
            (200, event_json("restating")),
            (300, event_json("alive")),
            (290, event_json("alive")),
        ],
    );
    let report = IncidentReport::from_logs(&[log], &[("ns2".into(), "away".into())], period(0, 400));
    let gaps = report.gaps.iter().map(|gap| {
        let [since, until] = [gap.since, gap.until].map(|time| (time.0 - START_MS) / 1000);
        format!("{} {since}-{until} {}", gap.server, gap.why)
    });
    let expected = [
        "ns1 0-10 no earlier history",
        "ns2 0-400 away",
        "ns1 20-25 the server was stopped",
        "ns1 40-100 the server exited unexpectedly",
        "ns1 111-200 the server could not write its history to disk (entries dropped: 7)",
        "ns1 200-300 nothing was recorded",
        "ns1 290-300 the server's clock was set back",
        "ns1 290-400 the server exited unexpectedly",
    ];
    let gaps: Vec<String> = gaps.collect();
    assert_eq!(gaps.len(), expected.len(), "{gaps:#?}");
    assert!(gaps.iter().zip(expected).all(|(gap, start)| gap.starts_with(start)), "{gaps:#?}");
    let ends: Vec<_> =
        report.failures.iter().map(|failure| ((failure.until.0 - START_MS) / 1000, failure.ended)).collect();
    assert_eq!(ends, [(40, false), (111, false)], "an outage does not extend across a gap");
}

#[test]
fn incident_that_spans_a_restart_ends_only_once_its_recovery_is_logged() {
    // The new process may find the outage again, and move the clients to the same cluster or to another.
    for to in ["fra", "gru"] {
        let entries = [
            (0, event_json("start")),
            (12, outage_json(10, 2, None)),
            (12, move_json(("sin", "fra"), 12, 12, 0.5)),
            (20, event_json("stop")),
            (25, event_json("start")),
            (28, outage_json(26, 2, None)),
            (28, move_json(("sin", to), 28, 28, 0.5)),
            (40, outage_json(26, 2, Some(40))),
            (45, move_json(("sin", to), 28, 45, 0.0)),
        ];
        let build_report = |count: usize, until_secs: u64| {
            IncidentReport::from_logs(&[server_log("ns1", &entries[..count])], &[], period(0, until_secs))
        };

        let report = build_report(entries.len(), 50);
        assert!(report.summary.ended, "{to}");
        assert_eq!(report.summary.until.map(|until| until.0 - START_MS), Some(45_000));
        assert!(report.gaps.iter().any(|gap| gap.since.0 == START_MS + 20_000), "{:?}", report.gaps);

        for count in 2..entries.len() {
            assert!(!build_report(count, 50).summary.ended, "the history stops after {count} entries");
        }
        for until_secs in [15, 22, 30, 42] {
            assert!(
                !build_report(entries.len(), until_secs).summary.ended,
                "the period ends at {until_secs}"
            );
        }
    }
}

#[test]
fn events_from_servers_with_skewed_clocks_are_merged() {
    let change = |from: &str| json!({ "kind": "change", "who": "ana", "from": from, "what": "override", "asked": "", "done": true, "outcome": "" });
    let alert = json!({ "kind": "alert", "alert": "NodeDown", "event": "fired", "summary": "sin-1 is down" });
    let ns1 = server_log(
        "ns1",
        &[
            (0, event_json("start")),
            (13, alert.clone()),
            (15, change("uid 0")),
            (30, outage_json(10, 2, Some(30))),
        ],
    );
    let ns2 = server_log(
        "ns2",
        &[
            (0, event_json("start")),
            (18, alert),
            (20, change("server ns1")),
            (30, event_json("alive")),
            (35, outage_json(15, 3, Some(35))),
        ],
    );
    let report = IncidentReport::from_logs(&[ns1, ns2.clone()], &[], period(0, 35));
    let [failure] = &report.failures[..] else { panic!("{report:#?}") };
    assert_eq!(
        (failure.removal_s, failure.servers.len()),
        (Some(3.0), 2),
        "measured on one clock; mixing the clocks would give 8 s"
    );
    assert_eq!((report.alerts.len(), report.alerts[0].servers.len(), report.changes.len()), (1, 2, 1));
    assert_eq!(report.changes[0].content.from, "uid 0");
    assert_eq!(IncidentReport::from_logs(&[ns2], &[], period(0, 35)).changes[0].content.from, "server ns1");
}

#[test]
fn records_of_an_isolated_server_count_only_if_there_are_no_better_ones() {
    let isolation = |is_isolated: bool| {
        let details = json!({ "kind": "vantage", "doubts": is_isolated, "family": "IPv4" });
        json!({ "kind": "event", "of": "vantage", "what": "", "details": details })
    };
    let alone = json!({ "kind": "alert", "alert": "NameserverAlone", "event": "fired", "summary": "" });
    let log = |name: &str, entries: &[(u64, Value)]| {
        server_log(
            name,
            &[&[(0, event_json("start"))][..], entries, &[(40, event_json("alive"))][..]].concat(),
        )
    };

    let outage = (25, outage_json(10, 2, Some(25)));
    let isolated = log("ns1", &[(13, isolation(true)), outage.clone(), (25, isolation(false))]);
    let cut_off = log("ns1", &[outage.clone(), (30, alone.clone())]);
    let healthy = log("ns2", &[(20, event_json("alive"))]);
    let also_isolated = log("ns2", &[(14, isolation(true))]);
    let also_alone = log("ns2", &[(30, alone)]);
    for (own, other, expected) in [
        (&isolated, Some(&healthy), 0),
        (&isolated, Some(&also_alone), 0),
        (&isolated, Some(&also_isolated), 1),
        (&isolated, Some(&server_log("ns2", &[])), 1),
        (&isolated, None, 1),
        (&cut_off, Some(&healthy), 0),
        (&cut_off, Some(&also_alone), 1),
        (&log("ns1", &[outage]), Some(&healthy), 1),
    ] {
        let logs: Vec<ServerLog> = std::iter::once(own).chain(other).cloned().collect();
        let report = IncidentReport::from_logs(&logs, &[], period(0, 40));
        assert_eq!((report.summary.nodes, report.isolations.len()), (expected, 1 - expected), "{logs:#?}");
    }
}

#[test]
fn total_outage_that_only_one_server_saw_is_its_own_problem() {
    let log = |name: &str, clusters: &[&str]| {
        let mut entries = vec![(0, event_json("start"))];
        for (at_secs, share) in [(12, 0.5), (25, 0.0)] {
            entries.push((at_secs, event_json("alive")));
            entries.extend(clusters.iter().map(|cluster| {
                let mut shift = move_json((cluster, cluster), 12, at_secs, share);
                shift["gets"] = json!("dead nodes");
                (at_secs, shift)
            }));
        }
        entries.extend((!clusters.is_empty()).then(|| (25, outage_json(10, 2, Some(25)))));
        entries.push((40, event_json("alive")));
        server_log(name, &entries)
    };

    let all = ["sin", "fra"];
    for (own, other, failed_nodes) in
        [(&all[..], &[][..], 0), (&all, &all, 1), (&all, &["sin"], 1), (&["sin"], &[], 1)]
    {
        let report = IncidentReport::from_logs(&[log("ns1", own), log("ns2", other)], &[], period(0, 40));
        assert_eq!(
            (report.summary.nodes, report.isolations.len()),
            (failed_nodes, 1 - failed_nodes),
            "{own:?} {other:?}"
        );
    }
}

#[test]
fn summary_counts_repeated_outages_and_omits_the_moves_of_the_first_start() {
    let startup = |at_secs, share| {
        let mut shift = move_json(("sin", "fra"), 0, at_secs, share);
        shift["why"] = json!("slow-start");
        (at_secs, shift)
    };
    let mut entries = vec![(0, event_json("start")), startup(0, 0.88), startup(5, 0.0)];
    for since in [10, 65] {
        entries.push((since, move_json(("sin", "fra"), since, since, 0.03)));
        entries.push((since + 15, outage_json(since, 0, Some(since + 15))));
        entries.push((since + 15, move_json(("sin", "fra"), since, since + 15, 0.0)));
    }

    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 80));
    assert!((report.summary.traffic.peak_share - 0.03).abs() < 1e-6, "{:?}", report.summary);
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.contains("Nodes were down twice, for 30.0 s in all."), "{markdown}");
}

#[test]
fn each_alert_has_one_row_with_its_notifications_and_its_end() {
    let alert = |name: &str, event: &str, summary: &str| json!({ "kind": "alert", "alert": name, "event": event, "summary": summary });
    let notify = |receiver: &str, outcome: &str, alert: &Value| {
        let mut entry = alert.clone();
        (entry["kind"], entry["receiver"]) = (json!("notification"), json!(receiver));
        (entry["outcome"], entry["why"], entry["since_ms"]) = (json!(outcome), json!("404"), json!(START_MS));
        entry
    };
    let down = "cluster sin is down for IPv4: 0/2 nodes healthy";
    let fired = alert("ClusterDown", "fired", down);
    let resolved = alert("ClusterDown", "resolved", &format!("resolved: {down}; sin had 40.0% of queries"));
    let entries = [
        (0, event_json("start")),
        (2, fired.clone()),
        (3, notify("chat", "delivered", &fired)),
        (3, notify("pager", "refused", &fired)),
        (4, alert("NodeDown", "fired", "fra: 2 of 3 nodes down")),
        (5, alert("ClusterDown", "repeated", down)),
        (6, resolved.clone()),
        (7, notify("chat", "delivered", &resolved)),
        (8, alert("NodeDown", "resolved", "resolved: fra: 1 node recovered, 1 of 3 still down")),
        (9, alert("NodeDown", "resolved", "resolved: fra: 1 node recovered")),
        (10, fired),
    ];
    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 10));
    let document = build_report_document(&report, 0);
    let [section] = &document.sections[..] else { panic!("{document:#?}") };
    let rows: Vec<String> = section.rows.iter().map(|row| row.cells.join(" | ")).collect();
    let expected = [
        format!(
            "08:00:02 | ClusterDown | {down} | 08:00:06 | delivered to chat after 3.0 s; pager: rejected (404)"
        ),
        "08:00:04 | NodeDown | fra: 2 of 3 nodes down | 08:00:09 | -".into(),
        "08:00:08 | NodeDown | resolved: fra: 1 node recovered, 1 of 3 still down | 08:00:08 | -".into(),
        format!("08:00:10 | ClusterDown | {down} | - | -"),
    ];
    assert_eq!(rows, expected);
    assert_eq!(document.remarks, ["No changes were made.", "No other events were recorded."]);
}

#[test]
fn alert_rows_end_whether_nodes_recover_together_or_one_by_one() {
    let alert = |event: &str, summary: &str| json!({ "kind": "alert", "alert": "NodeDown", "event": event, "summary": summary });
    let entries = [
        (1, alert("fired", "sin: 2 of 3 nodes down")),
        (2, alert("fired", "node fra-1 (192.0.2.1) in cluster fra is down")),
        (3, alert("fired", "node fra-2 (192.0.2.2) in cluster fra is down; fra: 2 of 3 nodes down")),
        (4, alert("resolved", "resolved: sin: 1 node recovered, 1 of 3 still down")),
        (5, alert("resolved", "resolved: node sin-2 (192.0.2.12) in cluster sin is down")),
        (6, alert("resolved", "resolved: fra: 2 nodes recovered")),
    ];
    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 10));
    let document = build_report_document(&report, 0);
    let section = document.sections.iter().find(|section| section.title == "Alerts").unwrap();
    let resolved: Vec<&str> = section.rows.iter().map(|row| &*row.cells[3]).collect();
    assert_eq!(resolved, ["08:00:05", "08:00:06", "08:00:06", "08:00:04"]);
}

#[test]
fn alert_rows_end_by_their_subjects_whatever_the_summaries_say() {
    let alert = |event: &str, ids: &[u64], is_ongoing: bool| {
        let subject = json!({ "scope": "sin", "ids": ids, "is_ongoing": is_ongoing });
        json!({ "kind": "alert", "alert": "NodeDown", "event": event, "summary": "sin: text", "subject": subject })
    };
    let resolved = |entries: &[_]| -> Vec<String> {
        let report = IncidentReport::from_logs(&[server_log("ns1", entries)], &[], period(0, 10));
        let sections = build_report_document(&report, 0).sections.into_iter();
        let rows = sections.filter(|section| section.title == "Alerts").flat_map(|section| section.rows);
        rows.map(|row| row.cells[3].clone()).collect()
    };
    let entries = [
        (1, alert("fired", &[1, u64::MAX], true)),
        (2, alert("fired", &[3], true)),
        (3, alert("fired", &[], true)),
        (4, alert("resolved", &[1], true)),
        (5, alert("resolved", &[3], true)),
        (6, alert("resolved", &[u64::MAX], true)),
        (7, alert("resolved", &[], false)),
    ];
    assert_eq!(resolved(&entries), ["08:00:06", "08:00:05", "08:00:07", "08:00:04"]);
    let before_upgrade =
        json!({ "kind": "alert", "alert": "NodeDown", "event": "fired", "summary": "sin: text" });
    assert_eq!(resolved(&[(1, before_upgrade), (2, alert("resolved", &[1], false))]), ["08:00:02"]);
}

#[test]
fn alert_row_hides_no_larger_or_real_outage() {
    let log = |server: &str, at, ids: &[u64], is_drill: bool| {
        let subject = json!({ "scope": "sin", "ids": ids, "is_drill": is_drill });
        let alert = json!({ "kind": "alert", "alert": "NodeDown", "event": "fired", "summary": server, "subject": subject });
        server_log(server, &[(at, alert)])
    };
    for (ids, is_drill, rows) in [(&[1][..], true, 1), (&[1, 2], true, 2), (&[1], false, 2)] {
        let logs = [log("ns1", 1, &[1], true), log("ns2", 2, ids, is_drill)];
        let markdown =
            build_report_document(&IncidentReport::from_logs(&logs, &[], period(0, 5)), 0).to_markdown();
        assert_eq!(markdown.matches("NodeDown").count(), rows, "{markdown}");
    }
}

#[test]
fn drill_of_an_earlier_release_hides_no_real_outage() {
    let alert = |event: &str, prefix: &str| json!({ "kind": "alert", "alert": "ClusterDown", "event": event, "summary": format!("{prefix}cluster sin is down") });
    for (prefix, rows) in [("this is a drill: ", 1), ("", 2)] {
        let logs =
            [server_log("ns1", &[(1, alert("fired", "this is a drill: ")), (2, alert("repeated", prefix))])];
        let markdown =
            build_report_document(&IncidentReport::from_logs(&logs, &[], period(0, 5)), 0).to_markdown();
        assert_eq!(markdown.matches("ClusterDown").count(), rows, "{markdown}");
    }
}

#[test]
fn alert_of_a_fleet_has_one_row_that_names_the_servers_on_which_it_still_fires() {
    let alert = |event: &str, summary: &str| json!({ "kind": "alert", "alert": "ClusterDown", "event": event, "summary": summary });
    let ns1 =
        [(1, alert("fired", "sin is down; it had 40%")), (5, alert("resolved", "resolved: sin is down"))];
    let logs = [server_log("ns1", &ns1), server_log("ns2", &[(2, alert("fired", "sin is down; it had 9%"))])];
    let markdown =
        build_report_document(&IncidentReport::from_logs(&logs, &[], period(0, 5)), 0).to_markdown();
    assert_eq!(markdown.matches("ClusterDown").count(), 1, "{markdown}");
    assert!(markdown.contains("| 08:00:05 (not on ns2) | - | ns1, ns2 |"), "{markdown}");
}

#[test]
fn summary_does_not_call_a_cluster_down_if_its_clients_stayed() {
    let log = server_log("ns1", &[(12, outage_json(10, 2, None))]);
    let document = build_report_document(&IncidentReport::from_logs(&[log], &[], period(0, 12)), 0);
    assert!(document.summary[0].1.starts_with("1 node in cluster sin was down"), "{document:#?}");
}

#[test]
fn summary_describes_the_real_outage_and_not_an_earlier_drill() {
    let mut drill = outage_json(10, 2, Some(20));
    drill["cause"] = "drill: simulated by ana".into();
    let real = outage_json(60, 2, Some(90));
    let cause = real["cause"].as_str().unwrap().to_owned();
    let log = server_log("ns1", &[(20, drill), (90, real)]);
    let document = build_report_document(&IncidentReport::from_logs(&[log], &[], period(0, 90)), 0);
    let summary = &document.summary;
    let expected = format!("({cause}). 1 other incident is listed separately.");
    assert!(
        summary[0].1.ends_with(&expected) && summary[1].1.contains(" 08:01:00 to 08:01:30 "),
        "{summary:#?}"
    );

    let expected = ["08:00:10", "10.0 s", "1 node in cluster sin was down (drill: simulated by ana).", "-"];
    assert_eq!(document.sections[0].rows[0].cells, expected);
}

#[test]
fn node_that_has_long_been_down_is_not_part_of_a_later_outage_but_a_flap_is() {
    let mut old = outage_json(10, 2, None);
    old["node"] = "sin-2".into();
    let mut entries = vec![
        (12, old),
        (320, outage_json(300, 2, Some(320))),
        (302, move_json(("sin", "fra"), 302, 302, 0.3)),
        (320, move_json(("sin", "fra"), 302, 320, 0.0)),
        (370, outage_json(360, 2, Some(370))),
    ];
    entries.extend((0..=50).map(|index| (index * 10, event_json("alive"))));
    entries.sort_by_key(|(at_secs, _)| *at_secs);

    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 500));
    let summary = &report.summary;
    let span = [summary.since, summary.until].map(|time| (time.unwrap().0 - START_MS) / 1000);
    assert_eq!((span, summary.nodes, summary.ended), ([300, 370], 1, true));
    assert!(matches!(&report.other_incidents[..], [only] if !only.ended), "{report:#?}");
}

#[test]
fn summary_describes_production_and_not_a_simultaneous_staging_outage() {
    let mut staging = move_json(("stg", "stg"), 10, 10, 1.0);
    staging["services"] = json!(["staging.live.example.com."]);
    staging["gets"] = json!("dead nodes");
    staging["noncritical"] = json!(true);
    let entries = [
        (10, staging),
        (12, move_json(("sin", "fra"), 12, 12, 0.25)),
        (20, move_json(("sin", "fra"), 12, 20, 0.0)),
        (20, outage_json(10, 2, Some(20))),
    ];

    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 20));
    assert!((report.summary.traffic.peak_share - 0.25).abs() < 1e-6 && report.summary.ended, "{report:#?}");
}

#[test]
fn text_from_nodes_and_operators_is_escaped() {
    let hostile = "<script>x</script> | [a](b) \u{1b}[2J\n# c";
    let log = server_log("ns1", &[(1, json!({ "kind": "event", "of": "drill", "what": hostile }))]);
    let document = build_report_document(&IncidentReport::from_logs(&[log], &[], period(0, 1)), 7 * 3600);
    let markdown = document.to_markdown();
    assert!(
        markdown.starts_with("# Incident report (2027-01-15 15:00:00 to 15:00:01 UTC+07:00)\n"),
        "{markdown}"
    );
    assert!(
        markdown.contains(r"| 15:00:01 | drill | \<script>x\</script> \| \[a\](b)  \[2J # c |"),
        "{markdown}"
    );
    let page = render_report_html(&document);
    assert!(page.contains("&lt;script&gt;x") && !page.contains("<script"), "{page}");
}

#[test]
fn html_report_shows_text_between_backticks_as_code() {
    let log = server_log("ns1", &[(1, json!({ "kind": "event", "of": "drill", "what": "503 for `/`" }))]);
    let report = IncidentReport::from_logs(&[log], &[], period(0, 1));
    let page = render_report_html(&build_report_document(&report, 0));
    assert!(page.contains("503 for <code>/</code>"), "{page}");
}

#[test]
fn row_of_brief_moves_has_only_the_main_reasons() {
    let mut entries = Vec::new();
    for (from, until) in [("sin", 10), ("fra", 2), ("lhr", 2)] {
        for (at, share) in [(1, 0.1), (until, 0.0)] {
            let mut state = move_json((from, from), 1, at, share);
            state["gets"] = json!("dead nodes");
            state["unused"] = json!({ "cluster": "gru", "why": "waiting" });
            entries.push((at, state));
        }
    }
    entries.sort_by_key(|(at, _)| *at);
    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 10));
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.contains("| brief moves: fra was down, lhr was down |"), "{markdown}");
    assert!(markdown.contains("| sin was down; gru was operational"), "{markdown}");
}

/// Returns the state of a move of clients from `from` to `to`, as every release writes it. The times are
/// offsets in seconds from [`START_MS`].
fn move_json((from, to): (&str, &str), since_secs: u64, at_secs: u64, share: f64) -> Value {
    json!({
        "kind": "move", "services": ["play.live.example.com."], "other_services": 0, "type": "A", "from": from,
        "why": "down", "to": to, "gets": "answered", "idle": null, "since_ms": START_MS + since_secs * 1000,
        "at_ms": START_MS + at_secs * 1000, "share": share, "added_ms": 100.0 * share,
    })
}

#[test]
fn countries_and_latency_describe_the_same_clients_as_the_share() {
    let state = |at_secs, share| move_json(("lhr", "sjc"), 0, at_secs, share);
    let countries = |country: &str, at_secs: Option<u64>| {
        let mut entry = state(0, 0.0);
        (entry["kind"], entry["countries"]) = (json!("countries"), json!([[country, 1.0]]));
        entry["at_ms"] = json!(at_secs.map(|at_secs| START_MS + at_secs * 1000));
        entry
    };
    let build_move = |countries: &[(u64, Value)]| {
        let states = [(0, state(0, 0.01)), (20, state(20, 0.76)), (25, state(25, 0.0))];
        let log = server_log("ns1", &[&states[..], countries].concat());
        IncidentReport::from_logs(&[log], &[], period(0, 25)).moves.remove(0)
    };
    let shift = build_move(&[(25, countries("IS", Some(0))), (25, countries("GB", Some(20)))]);
    assert_eq!(shift.countries, [("GB".to_owned(), 0.95), ("IS".to_owned(), 0.05)]);
    assert!((shift.added_ms.unwrap() - 72.25).abs() < 1e-6, "{shift:?}");
    // An earlier release recorded no query shares, and only the countries of the first moment.
    let shift = build_move(&[(25, countries("IS", None))]);
    assert!(shift.countries.is_empty() && shift.query_share.is_none(), "{shift:?}");
    assert!((shift.mean_share - 0.16).abs() < 1e-6 && shift.share == 0.76, "{shift:?}");
}

#[test]
fn query_shares_of_a_fleet_are_weighted_by_each_servers_query_rate() {
    let log = |name: &str, queries_per_s: f64, query_share: f64| {
        let mut started = move_json(("lhr", "iad"), 10, 10, 0.04);
        started["query_share"] = json!(query_share);
        let rate = json!({ "kind": "traffic", "queries_per_s": queries_per_s });
        server_log(name, &[(0, rate), (10, started), (20, move_json(("lhr", "iad"), 10, 20, 0.0))])
    };
    let logs = [log("london", 100.0, 0.9), log("tokyo", 300.0, 0.1)];
    let report = IncidentReport::from_logs(&logs, &[], period(0, 20));
    assert!((report.summary.traffic.peak_share - 0.3).abs() < 1e-6, "{:?}", report.summary);
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.contains("| 10.0 s | lhr | iad | 30.0% of queries |"), "{markdown}");
}

#[test]
fn report_has_five_summary_lines_one_chart_and_one_row_for_brief_moves() {
    let mut entries = vec![(0, event_json("start")), (12, outage_json(10, 2, None))];
    entries.push((12, move_json(("sin", "fra"), 12, 12, 0.3)));
    for index in 0..40 {
        let (from, since) = (format!("c{index}"), 20 + 4 * index);
        entries.push((since, move_json((from.as_str(), "gru"), since, since, 0.1)));
        entries.push((since + 2, move_json((from.as_str(), "gru"), since, since + 2, 0.0)));
    }
    entries.extend([(192, move_json(("sin", "fra"), 12, 192, 0.0)), (192, outage_json(10, 2, Some(192)))]);
    entries.extend((22..=360).map(|index| (index * 10, event_json("alive"))));
    let report = IncidentReport::from_logs(&[server_log("ns1", &entries)], &[], period(0, 3600));
    let document = build_report_document(&report, 0);
    let lines: Vec<String> =
        document.summary.iter().map(|(label, text)| format!("{label}: {text}")).collect();
    let expected = [
        "Failure: The whole cluster sin (IPv4) was down: 1 node failed",
        "Time: 2027-01-15 08:00:10 to 08:03:12 UTC (3 min 2 s).",
        "Time to detect: Failed nodes were marked down within 2.0 s",
        "Time to fail over: Removal from rotation took up to 2.0 s",
        "Traffic affected: 34.4% of address space on average for 3 min, with a peak of 40.0% for 1 min 20 s.",
    ];
    assert!(
        lines.len() == 5 && lines.iter().zip(expected).all(|(line, start)| line.starts_with(start)),
        "{lines:#?}"
    );
    let row_count =
        |title: &str| document.sections.iter().find(|section| section.title == title).unwrap().rows.len();
    assert_eq!((report.moves.len(), row_count("Rerouted traffic")), (41, 2));
    let chart = document.chart.as_ref().unwrap();
    let labels: Vec<&str> = chart.ticks.iter().map(|(_, label)| label.as_str()).collect();
    assert_eq!(labels, ["08:01", "08:02", "08:03"], "the axis covers the incident, not the whole hour");
    let page = render_report_html(&document);
    assert_eq!(page.matches("<figure>").count(), 1);
    assert!(page.contains(">08:02</text>") && page.contains(">sin: 1 node down</text>"), "{page}");
}

fn entry_line(ms: u64, message: &str) -> Vec<u8> {
    let event = StoredEvent { kind: "drill".into(), message: message.into(), details: None };
    HistoryEntry { ms, event: HistoryEvent::Event(event.into()) }.to_json_line()
}

/// Appends `lines` to the history in `directory`, as if `days` days from now.
fn append_lines(directory: &Path, mut lines: Vec<u8>, days: u64) {
    let header = HistoryEntry { ms: 0, event: HistoryEvent::Server { name: "ns1".into() } }.to_json_line();
    let now = UNIX_EPOCH.elapsed().unwrap() + secs(days * 86_400);
    append_history(directory, &header, &mut lines, now).unwrap();
    assert!(lines.is_empty());
    let newest = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    File::options().write(true).open(newest).unwrap().set_modified(UNIX_EPOCH + now).unwrap();
}

fn parse_timestamps(lines: &str) -> Vec<u64> {
    ServerLog::parse("ns1", lines.as_bytes()).entries.iter().map(|entry| entry.ms).collect()
}

#[test]
fn history_retains_seven_days() {
    let directory = tempfile::tempdir().unwrap();
    (0..12).for_each(|day| append_lines(directory.path(), entry_line(day, ""), day));
    let timestamps =
        parse_timestamps(&read_history_page(directory.path(), ALL_TIME, 0, usize::MAX).unwrap().lines);
    assert!(
        timestamps == [4, 5, 6, 7, 8, 9, 10, 11] || timestamps == [5, 6, 7, 8, 9, 10, 11],
        "{timestamps:?}"
    );
}

#[test]
fn history_never_exceeds_64_mib_and_a_flood_spares_the_oldest_entries() {
    let directory = tempfile::tempdir().unwrap();
    let (lines, mut max_size) = (entry_line(1, &"x".repeat(1000)).repeat(5000), 0);
    for _ in 0..16 {
        append_lines(directory.path(), lines.clone(), 0);
        let sizes =
            fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
        max_size = max_size.max(sizes.sum());
    }
    assert!((MAX_HISTORY_BYTES * 9 / 10..=64 << 20).contains(&max_size), "{max_size}");
    assert!(directory.path().join("00000001.jsonl").exists(), "the oldest file is kept");
    assert!(!directory.path().join("00000009.jsonl").exists());
}

#[test]
fn deleted_file_in_the_middle_of_the_history_is_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    (0..4).for_each(|day| append_lines(directory.path(), entry_line(day, ""), day));
    fs::remove_file(directory.path().join("00000002.jsonl")).unwrap();

    let lines = read_history_page(directory.path(), ALL_TIME, 0, usize::MAX).unwrap().lines;
    let entries = ServerLog::parse("ns1", lines.as_bytes()).entries;
    let is_gap: Vec<bool> =
        entries.iter().map(|entry| matches!(entry.event, HistoryEvent::Dropped { count: 0, .. })).collect();
    assert_eq!(is_gap, [false, true, false, false]);
}

#[test]
fn line_torn_at_any_byte_does_not_damage_other_lines() {
    let (first, torn) = (entry_line(START_MS, "a"), entry_line(START_MS + 1, "ä"));
    for len in 1..torn.len() - 1 {
        let directory = tempfile::tempdir().unwrap();
        append_lines(directory.path(), [&first, &torn[..len]].concat(), 0);
        let read = || read_history_page(directory.path(), ALL_TIME, 0, usize::MAX).unwrap().lines;
        assert_eq!(parse_timestamps(&read()), [START_MS]);
        append_lines(directory.path(), entry_line(START_MS + 2, "c"), 0);
        let log = ServerLog::parse("ns1", read().as_bytes());
        let timestamps: Vec<_> = log
            .entries
            .iter()
            .filter(|entry| entry.event != HistoryEvent::Damaged)
            .map(|entry| entry.ms)
            .collect();
        assert_eq!(timestamps, [START_MS, START_MS + 2], "{len}");
    }
}

#[test]
fn pagination_returns_each_line_of_a_period_once() {
    let directory = tempfile::tempdir().unwrap();
    for day in 0..3 {
        append_lines(
            directory.path(),
            (0..100).flat_map(|minute| entry_line(START_MS + (100 * day + minute) * 60_000, "")).collect(),
            day,
        );
    }
    let (mut lines, mut next, mut pages) = (String::new(), Some(0), 0);
    while let Some(from) = next {
        let page = read_history_page(directory.path(), period(50 * 60, 250 * 60), from, 1000).unwrap();
        assert!(page.lines.len() <= 1000);
        (lines, next, pages) = (lines + &page.lines, page.next, pages + 1);
    }
    let expected: Vec<u64> = (48..=252).map(|minute| START_MS + minute * 60_000).collect();
    assert!(parse_timestamps(&lines) == expected && pages > 10, "{pages}: {lines}");
}

//! The history and its report, in virtual time: what is recorded of Snapshots, what the files keep, and what a story makes of logs.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use steerdns::health::verdict::{FailureCause, ProbeResult};
use steerdns::insight::history::entry::{HistoryEntry, HistoryEvent, TargetOutage};
use steerdns::insight::history::outages::OutageTracker;
use steerdns::insight::history::period::{ClockReading, ReportPeriod};
use steerdns::insight::history::report::IncidentReport;
use steerdns::insight::history::report_text::build_report_document;
use steerdns::insight::history::server_log::ServerLog;
use steerdns::insight::history::traffic_shifts::TrafficShiftTracker;
use steerdns::io::admin::dashboard::render_report_html;
use steerdns::io::state::{MAX_HISTORY_BYTES, append_history, read_history_page};
use steerdns::serving::impact::displaced::DisplacementReason;

use crate::support::world::{Files, World};

/// 2027-01-15 08:00 UTC, in ms since 1970.
const BEGUN: u64 = 1_800_000_000_000;
const ALWAYS: ReportPeriod = ReportPeriod { since_ms: 0, until_ms: u64::MAX };

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The period between so many seconds after [`BEGUN`].
fn period(since_s: u64, until_s: u64) -> ReportPeriod {
    ReportPeriod { since_ms: BEGUN + since_s * 1000, until_ms: BEGUN + until_s * 1000 }
}

/// The files of a world in which all clients prefer `sin`, then `fra`, then `gru`; `sin` has these further keys.
fn files(sin: &str) -> Files {
    let mut files = Files::default();
    let geoip = "[geoip]\ndatabases = [\"tests/data/maxmind/GeoLite2-ASN-Test.mmdb\"]\n";
    files.put("steerdns.toml", &format!("listen = [\"127.0.0.1:5300\"]\n{geoip}"));
    let cluster = |key: &str, nodes: &str| {
        format!("[cluster.{key}]\nplace = [1, 1]\ncheck = \"edge\"\nnode = {{ {nodes} }}\n")
    };
    let clusters = [
        "[check.edge]\nkind = \"tcp\"\nport = 80\nfall = 2\nrise = 2\n[policy.in-order]\n",
        &cluster("sin", "sin-1 = [\"192.0.2.11\"], sin-2 = [\"192.0.2.12\"]"),
        sin,
        &cluster("fra", "fra-1 = [\"198.51.100.21\"]"),
        &cluster("gru", "gru-1 = [\"203.0.113.41\"]"),
    ];
    files.put("zones/clusters.toml", &clusters.concat());
    files.put("zones/live.example.com.toml", "[service.play]\npolicy = \"in-order\"\nttl = \"20s\"\n");
    files.put(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

/// A world whose Snapshots are recorded.
struct Recorded {
    world: World,
    outages: OutageTracker,
    moves: TrafficShiftTracker,
    entries: Vec<HistoryEntry>,
}

impl Recorded {
    fn new(files: &Files) -> Recorded {
        let mut world = World::start(files).unwrap();
        world.all_up();
        let (outages, moves, entries) = Default::default();
        let mut own = Recorded { world, outages, moves, entries };
        own.record();
        own
    }

    fn record(&mut self) {
        let at =
            ClockReading { instant: self.world.now, unix_ms: BEGUN + self.world.age().as_millis() as u64 };
        let turned = self.world.news.drain(..).flat_map(|news| news.verdicts);
        self.outages.record_failures(
            turned.filter_map(|turned| Some((turned.spec, turned.failure?))).collect(),
            at.instant,
        );
        let snapshot = Arc::new(self.world.snapshot.clone());
        self.moves.observe_snapshot(&snapshot, at);
        let outages = self.outages.observe_snapshot(&snapshot, self.moves.fail_open_pools(), at).into_iter();
        let moves =
            self.moves.poll_changes(at).into_iter().map(|change| HistoryEvent::Move(change.state.into()));
        let all = outages
            .map(|outage| HistoryEvent::Outage(outage.into()))
            .chain(moves)
            .chain([HistoryEvent::Alive]);
        self.entries.extend(all.map(|what| HistoryEntry { ms: at.unix_ms, what }));
    }

    /// Lets so many seconds pass, one by one.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.record();
            self.world.after(s(1));
        }
        self.record();
    }

    fn turn(&mut self, whose: &str, turn: fn(&mut World, &steerdns::health::target::ProbeTarget)) {
        self.world.targets(whose, None).iter().for_each(|target| turn(&mut self.world, target));
        self.record();
    }

    /// The story so far, by way of the lines of the log.
    fn story(&self) -> IncidentReport {
        let lines = ServerLog { name: "ns1".into(), entries: self.entries.clone() }.to_json_lines();
        IncidentReport::from_logs(&ServerLog::parse_all(&lines), &[], period(0, self.world.age().as_secs()))
    }

    /// Each move: from, to, why, the idle cluster, and its seconds.
    fn moved(&self) -> Vec<String> {
        let moves = self.story().moves.into_iter().map(|of| {
            let [since, until] = [of.since, of.until].map(|at| (at.0 - BEGUN) / 1000);
            let idle =
                of.key.idle.map(|idle| format!(" past {} {:?}", idle.cluster, idle.why)).unwrap_or_default();
            format!(
                "{since}-{until} {} {:?} -> {} {}{idle}",
                of.key.from,
                of.key.why,
                of.key.to.unwrap(),
                of.key.gets
            )
        });
        moves.collect()
    }
}

#[test]
fn a_death_is_timed_from_the_last_good_probe_and_the_first_failed_one() {
    let mut own = Recorded::new(&files(""));
    own.wait(1);
    own.turn("sin/sin-1", World::fail);
    own.wait(2);
    own.turn("sin/sin-1", World::fail);
    own.wait(7);
    own.turn("sin/sin-1", World::up);
    // The second node is found out too late.
    own.wait(15);
    own.turn("sin/sin-2", World::down);
    let story = own.story();
    let [first, second] = &story.failures[..] else { panic!("{story:#?}") };
    assert_eq!((&*first.node, &*first.cause, first.since.0 - BEGUN), ("sin-1", "connect: refused", 990));
    assert_eq!((first.removal_s, first.unseen_s, first.promise_s), (Some(2.01), Some(3.0), Some(20.0)));
    assert_eq!((first.late, first.ended, first.until.0 - BEGUN), (false, true, 10_000));
    assert_eq!((second.unseen_s, second.late, second.ended), (Some(25.0), true, false));
    assert!(story.moves.is_empty() && story.gaps.is_empty(), "{story:#?}");
    assert!(build_report_document(&story, 0).to_markdown().contains("| 20 s: BROKEN |"));
}

#[test]
fn viewers_are_far_away_without_need_while_a_working_cluster_waits_or_is_drained() {
    let mut own = Recorded::new(&files("failback = \"manual\"\nramp = \"10s\"\n"));
    own.wait(1);
    own.turn("sin", World::down);
    own.wait(9);
    own.world.order("drain", "fra", None).unwrap();
    own.wait(5);
    own.world.order("clear", "fra", None).unwrap();
    own.wait(5);
    own.turn("sin", World::up);
    own.wait(10);
    own.world.order("clear", "sin", None).unwrap();
    own.wait(20);
    let expected = [
        "1-10 sin Down -> fra answered",
        "10-15 sin Down -> gru answered past fra Override",
        "15-20 sin Down -> fra answered",
        "20-30 sin HeldBack -> fra answered past sin HeldBack",
        "30-40 sin SlowStart -> fra answered past sin SlowStart",
    ];
    assert_eq!(own.moved(), expected);
    let shares: Vec<f64> = own.story().moves.iter().map(|of| (of.share * 64.0).round()).collect();
    assert_eq!(shares, [64.0, 64.0, 64.0, 64.0, 57.0], "a slow start begins with 7 of 64 slots");
    // A later period knows nothing of the shares before it.
    let log = ServerLog { name: "ns1".into(), entries: own.entries.clone() };
    let late = IncidentReport::from_logs(&[log], &[], period(37, 50)).moves;
    assert!(
        late.len() == 1 && late[0].share < 0.35 && late[0].key.why == DisplacementReason::SlowStart,
        "{late:#?}"
    );
    let markdown = build_report_document(&own.story(), 0).to_markdown();
    assert!(
        markdown.contains("were far away although a nearer cluster worked, for 25.0 s in all"),
        "{markdown}"
    );
}

#[test]
fn a_node_that_is_answered_while_down_is_not_said_to_have_left() {
    let mut own = Recorded::new(&files(""));
    own.world.order("hold-up", "gru", None).unwrap();
    own.world.order("drain", "sin/sin-2", None).unwrap();
    own.wait(1);
    own.turn("gru", World::down);
    own.world.order("hold-down", "gru", None).unwrap();
    own.world.order("hold-down", "fra", None).unwrap();
    own.wait(1);
    own.turn("sin/sin-2", World::down);
    own.turn("sin/sin-1", World::down);
    own.wait(3);
    let story = own.story();
    let of = |node: &str| story.failures.iter().find(|of| of.node == node).unwrap();
    let notes = |node: &str| of(node).notes.iter().cloned().collect::<Vec<_>>().join("; ");
    assert!(notes("gru-1").contains("an override held it up") && of("gru-1").out.is_some(), "{story:#?}");
    assert!(of("sin-1").stayed && notes("sin-1").contains("no other cluster"), "{story:#?}");
    assert_eq!((of("sin-2").stayed, of("sin-2").removal_s), (false, None), "a drained node was in no answer");
    assert_eq!(own.moved(), ["2-5 sin Down -> sin dead nodes past fra Override"]);

    let mut own = Recorded::new(&files(""));
    for cluster in ["sin", "fra", "gru"] {
        own.wait(1);
        own.turn(cluster, World::down);
    }
    let first = &own.story().failures[0];
    let again = "was answered again, since its clients had no other cluster";
    assert!(first.out.is_some() && first.notes.contains(again), "{first:#?}");
}

#[test]
fn an_outage_goes_on_when_a_reload_renames_the_node_and_ends_when_one_removes_it() {
    let mut files = files("");
    let mut own = Recorded::new(&files);
    own.wait(1);
    own.turn("sin/sin-1", World::down);
    let clusters = files.0[Path::new("zones/clusters.toml")].clone();
    for text in [clusters.replace("sin-1", "sin-9"), clusters.replace("sin-1 = [\"192.0.2.11\"], ", "")] {
        own.wait(4);
        files.put("zones/clusters.toml", &text);
        own.world.reload(&files).unwrap();
    }
    own.wait(1);
    let story = own.story();
    let [only] = &story.failures[..] else { panic!("{story:#?}") };
    assert_eq!((&*only.node, only.until.0 - BEGUN, only.ended), ("sin-1", 9000, true));
}

#[test]
fn ten_thousand_dead_nodes_take_a_tenth_of_the_history_and_a_page_of_the_report() {
    let mut files = files("");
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
    let mut world = World::start(&files).unwrap();
    let targets = world.targets("all", None);
    // One report to the publisher for all targets, as the prober makes them in an outage.
    let all = |world: &mut World, outcome: ProbeResult| {
        world.observe_all(&targets, &outcome);
        world.observe_all(&targets, &outcome);
    };
    all(&mut world, ProbeResult::Succeeded(s(0)));
    let (outages, moves, entries) = Default::default();
    let mut own = Recorded { world, outages, moves, entries };
    own.wait(1);
    all(
        &mut own.world,
        ProbeResult::Failed(FailureCause { layer: "connect", message: "no answer within 750 ms".into() }),
    );
    own.wait(20);
    all(&mut own.world, ProbeResult::Succeeded(s(0)));
    own.wait(1);
    let octets: usize = own.entries.iter().map(|entry| entry.to_json_line().len()).sum();
    assert!((octets as u64) < MAX_HISTORY_BYTES / 10, "{octets}");
    let story = own.story();
    assert_eq!(story.failures.iter().filter(|of| of.ended).count(), 10_004);
    let markdown = build_report_document(&story, 0).to_markdown();
    assert!(markdown.len() < 40_000 && markdown.contains("Down: 10004 nodes in 103 clusters."), "{markdown}");
}

/// A log of entries as JSON, each at so many seconds after [`BEGUN`].
fn log(name: &str, entries: &[(u64, Value)]) -> ServerLog {
    let entries = entries.iter().map(|(at_s, what)| HistoryEntry {
        ms: BEGUN + at_s * 1000,
        what: serde_json::from_value(what.clone()).unwrap(),
    });
    ServerLog { name: name.into(), entries: entries.collect() }
}

fn kind(kind: &str) -> Value {
    json!({ "kind": kind })
}

/// An outage whose first probe failed at this second, and which left the answers so many seconds later.
fn outage(failed_s: u64, took_s: u64, up_s: Option<u64>) -> Value {
    let at = |seconds: u64| BEGUN + seconds * 1000;
    let (failed_ms, down_ms) = (Some(at(failed_s)), at(failed_s + took_s));
    let (cluster, node) = ("sin".into(), "sin-1".into());
    let outage = TargetOutage {
        cluster,
        node,
        failed_ms,
        down_ms,
        out_ms: Some(down_ms),
        up_ms: up_s.map(at),
        ..TargetOutage::default()
    };
    json!(HistoryEvent::Outage(outage.into()))
}

#[test]
fn each_time_of_which_the_log_tells_nothing_is_a_gap_with_its_cause() {
    let log = log(
        "ns1",
        &[
            (10, kind("start")),
            (20, kind("stop")),
            (25, kind("start")),
            (32, outage(30, 2, None)),
            (40, kind("alive")),
            (100, kind("start")),
            (104, outage(102, 2, None)),
            (110, kind("of-a-later-release")),
            (200, json!({ "kind": "dropped", "since_ms": BEGUN + 111_000, "count": 7 })),
            (200, kind("restating")),
            (300, kind("alive")),
            (290, kind("alive")),
        ],
    );
    let story = IncidentReport::from_logs(&[log], &[("ns2".into(), "away".into())], period(0, 400));
    let gaps = story.gaps.iter().map(|gap| {
        let [since, until] = [gap.since, gap.until].map(|at| (at.0 - BEGUN) / 1000);
        format!("{} {since}-{until} {}", gap.server, gap.why.split([':', ',']).next().unwrap())
    });
    let expected = [
        "ns1 0-10 the history begins later",
        "ns2 0-400 away",
        "ns1 20-25 the server was stopped",
        "ns1 40-100 the server ended without notice",
        "ns1 111-200 7 entries were dropped",
        "ns1 200-300 the server wrote nothing",
        "ns1 290-300 the server's clock was set back",
        "ns1 290-400 the server ended without notice",
    ];
    assert_eq!(gaps.collect::<Vec<_>>(), expected);
    let ends: Vec<_> = story.failures.iter().map(|of| ((of.until.0 - BEGUN) / 1000, of.ended)).collect();
    assert_eq!(ends, [(40, false), (111, false)], "an outage is not said to go on through a gap");
}

#[test]
fn servers_whose_clocks_differ_tell_one_outage_and_one_change() {
    let change = |from: &str| json!({ "kind": "change", "who": "ana", "from": from, "what": "override", "asked": "", "done": true, "outcome": "" });
    let alert = json!({ "kind": "alert", "alert": "NodeDown", "event": "fired", "summary": "sin-1 is down" });
    let ns1 = log(
        "ns1",
        &[(0, kind("start")), (13, alert.clone()), (15, change("uid 0")), (30, outage(10, 2, Some(30)))],
    );
    let ns2 = log(
        "ns2",
        &[
            (0, kind("start")),
            (18, alert),
            (20, change("server ns1")),
            (30, kind("alive")),
            (35, outage(15, 3, Some(35))),
        ],
    );
    let story = IncidentReport::from_logs(&[ns1, ns2.clone()], &[], period(0, 35));
    let [failure] = &story.failures[..] else { panic!("{story:#?}") };
    assert_eq!(
        (failure.removal_s, failure.servers.len()),
        (Some(3.0), 2),
        "not 8 s, from the first clock to the last"
    );
    assert_eq!((story.alerts.len(), story.alerts[0].servers.len(), story.changes.len()), (1, 2, 1));
    assert_eq!(story.changes[0].content.from, "uid 0");
    assert_eq!(IncidentReport::from_logs(&[ns2], &[], period(0, 35)).changes[0].content.from, "server ns1");
}

#[test]
fn what_nodes_and_operators_wrote_stays_text() {
    let evil = "<script>x</script> | [a](b) \u{1b}[2J\n# c";
    let log = log("ns1", &[(1, json!({ "kind": "event", "of": "drill", "what": evil }))]);
    let document = build_report_document(&IncidentReport::from_logs(&[log], &[], period(0, 1)), 7 * 3600);
    let markdown = document.to_markdown();
    assert!(markdown.starts_with("# Report of 2027-01-15 15:00:00 to 15:00:01 UTC+07:00\n"), "{markdown}");
    assert!(
        markdown.contains(r"| 15:00:01 | drill | \<script>x\</script> \| \[a\](b)  \[2J # c |"),
        "{markdown}"
    );
    let page = render_report_html(&document);
    assert!(page.contains("&lt;script&gt;x") && !page.contains("<script"), "{page}");
}

fn entry(ms: u64, what: &str) -> Vec<u8> {
    HistoryEntry { ms, what: HistoryEvent::Event { event_kind: "drill".into(), what: what.into() } }
        .to_json_line()
}

/// Appends lines to a history, so many days from now.
fn add(directory: &Path, mut lines: Vec<u8>, days: u64) {
    let header = HistoryEntry { ms: 0, what: HistoryEvent::Server { name: "ns1".into() } }.to_json_line();
    let now = UNIX_EPOCH.elapsed().unwrap() + s(days * 86_400);
    append_history(directory, &header, &mut lines, now).unwrap();
    assert!(lines.is_empty());
    let newest = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    File::options().write(true).open(newest).unwrap().set_modified(UNIX_EPOCH + now).unwrap();
}

fn times(lines: &str) -> Vec<u64> {
    ServerLog::parse("ns1", lines.as_bytes()).entries.iter().map(|entry| entry.ms).collect()
}

#[test]
fn the_history_keeps_seven_days() {
    let directory = tempfile::tempdir().unwrap();
    (0..12).for_each(|day| add(directory.path(), entry(day, ""), day));
    let kept = times(&read_history_page(directory.path(), ALWAYS, 0, usize::MAX).unwrap().lines);
    assert!(kept == [4, 5, 6, 7, 8, 9, 10, 11] || kept == [5, 6, 7, 8, 9, 10, 11], "{kept:?}");
}

#[test]
fn the_history_never_takes_more_than_64_mib() {
    let directory = tempfile::tempdir().unwrap();
    let (lines, mut greatest) = (entry(1, &"x".repeat(1000)).repeat(5000), 0);
    for _ in 0..16 {
        add(directory.path(), lines.clone(), 0);
        let sizes =
            fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
        greatest = greatest.max(sizes.sum());
    }
    assert!((MAX_HISTORY_BYTES * 9 / 10..=64 << 20).contains(&greatest), "{greatest}");
    assert!(!directory.path().join("00000001.jsonl").exists(), "the oldest gives way");
}

#[test]
fn a_line_that_was_torn_at_any_octet_costs_no_other() {
    let (first, torn) = (entry(BEGUN, "a"), entry(BEGUN + 1, "ä"));
    for cut in 1..torn.len() - 1 {
        let directory = tempfile::tempdir().unwrap();
        add(directory.path(), [&first, &torn[..cut]].concat(), 0);
        let read = || read_history_page(directory.path(), ALWAYS, 0, usize::MAX).unwrap().lines;
        assert_eq!(times(&read()), [BEGUN]);
        add(directory.path(), entry(BEGUN + 2, "c"), 0);
        let log = ServerLog::parse("ns1", read().as_bytes());
        let kept: Vec<_> = log
            .entries
            .iter()
            .filter(|entry| entry.what != HistoryEvent::Damaged)
            .map(|entry| entry.ms)
            .collect();
        assert_eq!(kept, [BEGUN, BEGUN + 2], "{cut}");
    }
}

#[test]
fn pages_have_each_line_that_a_period_needs_once() {
    let directory = tempfile::tempdir().unwrap();
    for day in 0..3 {
        add(
            directory.path(),
            (0..100).flat_map(|minute| entry(BEGUN + (100 * day + minute) * 60_000, "")).collect(),
            day,
        );
    }
    let (mut lines, mut next, mut pages) = (String::new(), Some(0), 0);
    while let Some(from) = next {
        let page = read_history_page(directory.path(), period(50 * 60, 250 * 60), from, 1000).unwrap();
        assert!(page.lines.len() <= 1000);
        (lines, next, pages) = (lines + &page.lines, page.next, pages + 1);
    }
    let expected: Vec<u64> = (48..=252).map(|minute| BEGUN + minute * 60_000).collect();
    assert!(times(&lines) == expected && pages > 10, "{pages}: {lines}");
}

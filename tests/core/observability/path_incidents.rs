//! Tests what the events, the history and the report say about a series of RTT tables.

use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_core::observability::history::entry::{AuditSummary, HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::path_incidents::PathIncidentTracker;
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::server_log::ServerLog;
use steerdns_io::admin::backend::AuditActor;

use super::history::START_MS;
use crate::support::sim_server::{MemoryFiles, SimServer};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const CALM: &str = "3;101,sin,20,50,MY,\n";

fn carrier_row(asn: u32, trouble: &str) -> String {
    format!("AS{asn};3;101,sin,10200,9,MY,{trouble}\n")
}

fn config_files(rows: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"nowhere.mmdb\"]\n",
    );
    files.insert(
        "zones/clusters.toml",
        "[check.edge]\nkind = 'tcp'\nport = 80\n[cluster.sin]\nplace = [1, 103]\nnode.a = ['192.0.2.1']\n",
    );
    files.insert("zones/x.test.toml", "[service.play]\ncheck = 'edge'\nrtt = '../rtt.csv'\n");
    files.insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
    files.insert("rtt.csv", &format!("from,cluster,ms,networks,only_in,recent_delay_ms\n{rows}"));
    files
}

/// A server that gets a table every five minutes.
#[derive(Default)]
struct TableLoader {
    tracker: PathIncidentTracker,
    entries: Vec<HistoryEntry>,
    minute: u64,
}

impl TableLoader {
    fn start(rows: &str) -> TableLoader {
        let mut server = TableLoader::default();
        assert_eq!(server.restart(rows), Vec::<String>::new());
        server
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.minute * MINUTE_MS
    }

    fn record(&mut self, event: HistoryEvent) {
        self.entries.push(HistoryEntry { ms: self.now_ms(), event });
    }

    fn record_change(
        &mut self,
        action: &str,
        actor: &AuditActor,
        request: &Value,
        result: Result<String, String>,
    ) {
        let entry = actor.audit_entry(Duration::ZERO, action, request, &result);
        self.record(HistoryEvent::Change(AuditSummary::from_audit_entry(&entry).unwrap().into()));
    }

    /// Returns the messages of the events.
    fn activate(&mut self, rows: &str) -> Vec<String> {
        let plan = SimServer::start(&config_files(rows)).unwrap().snapshot.plan.clone();
        let changes = self.tracker.observe_plan(&plan, self.now_ms());
        changes.incidents.into_iter().for_each(|incident| self.record(HistoryEvent::Path(incident.into())));
        changes.events.iter().for_each(|event| self.record(HistoryEvent::from_payload(event).unwrap()));
        changes.events.iter().map(|event| event.message()).collect()
    }

    fn restart(&mut self, rows: &str) -> Vec<String> {
        self.tracker = PathIncidentTracker::default();
        self.record(HistoryEvent::Start);
        self.activate(rows)
    }

    fn load(&mut self, rows: &str) -> Vec<String> {
        self.minute += 5;
        self.record(HistoryEvent::Alive);
        let request = json!({ "table": "rtt.csv" });
        self.record_change("reload", &AuditActor::system("files"), &request, Ok("reloaded".into()));
        self.activate(rows)
    }

    /// Covers the last day, and reads only the entries that a server would send.
    fn build_report(&self) -> IncidentReport {
        let period = ReportPeriod { since_ms: self.now_ms() - DAY_MS, until_ms: self.now_ms() };
        let mut entries = self.entries.clone();
        entries.retain(|entry| period.needs_entry(json!(entry)["kind"].as_str().unwrap(), entry.ms));
        let lines = ServerLog { name: "ns1".into(), entries }.to_json_lines();
        IncidentReport::from_logs(&ServerLog::parse_all(&lines), &[], period)
    }

    /// Formats each path of the report with its minutes. `?` marks an unknown start or end.
    fn list_paths(&self) -> Vec<String> {
        let format_time = |ms: u64, is_known: bool| {
            format!("{}{}", (ms - START_MS) / MINUTE_MS, if is_known { "" } else { "?" })
        };
        let mut rows = Vec::new();
        for path in self.build_report().paths {
            let since = format_time(path.since.0, path.started);
            let until = format_time(path.until.0, path.ended);
            rows.push(format!("{} {} {since}-{until}", path.clients, path.key.trouble.name()));
        }
        rows
    }
}

#[test]
fn start_and_end_are_events_but_another_delay_is_not() {
    let mut server = TableLoader::start(CALM);
    let steps: [(&str, &[&str]); 6] = [
        ("80", &["AS64500 in MY needs 80 ms more than usual to reach sin"]),
        ("95", &[]),
        ("timeout", &["AS64500 in MY cannot reach sin"]),
        ("timeout", &[]),
        ("", &["the path from AS64500 in MY to sin is no longer blocked"]),
        ("", &[]),
    ];
    for (trouble, events) in steps {
        assert_eq!(server.load(&(carrier_row(64500, trouble) + CALM)), events);
    }
    assert_eq!(server.list_paths(), ["AS64500 in MY slow 5-15", "AS64500 in MY blocked 15-25"]);
}

#[test]
fn trouble_that_spreads_to_the_country_does_not_end() {
    let mut server = TableLoader::start(CALM);
    let carrier = carrier_row(64500, "timeout");
    server.load(&(carrier.clone() + CALM));

    let part = format!("{carrier}{CALM}5;100,sin,10020,50,MY,timeout\n");
    assert_eq!(server.load(&part), ["part of MY cannot reach sin"]);
    assert_eq!(server.load(&part.replace(CALM, "")), Vec::<String>::new());
    assert_eq!(server.load(&(carrier + CALM)), ["the path from part of MY to sin is no longer blocked"]);
    assert_eq!(server.list_paths(), ["AS64500 in MY blocked 5-20?", "part of MY blocked 10-20"]);
}

#[test]
fn restart_invents_no_start_or_end() {
    let blocked =
        |asns: &[u32]| asns.iter().map(|asn| carrier_row(*asn, "timeout")).collect::<String>() + CALM;
    let mut server = TableLoader::start(CALM);
    server.load(&blocked(&[64500, 64501]));
    server.load(&blocked(&[64500, 64501]));

    server.minute += 10;
    assert_eq!(server.restart(&blocked(&[64500, 64502])), Vec::<String>::new());
    assert_eq!(server.load(CALM).len(), 2);
    assert_eq!(
        server.list_paths(),
        ["AS64500 in MY blocked 5-25", "AS64501 in MY blocked 5-10?", "AS64502 in MY blocked 20?-25"]
    );
}

#[test]
fn table_names_at_most_twenty_paths_and_the_blocked_ones_first() {
    let slow = |delay: &str| (64500..64550).map(|asn| carrier_row(asn, delay)).collect::<String>() + CALM;
    let mut server = TableLoader::start(CALM);

    let events = server.load(&(slow("80") + &carrier_row(65000, "timeout")));
    assert_eq!((events.len(), &*events[0]), (20, "AS65000 in MY cannot reach sin"));
    assert!(events[19].ends_with("; 31 other paths also changed"), "{events:?}");
    assert_eq!(server.load(&(slow("90") + &carrier_row(65000, "timeout"))), Vec::<String>::new());

    // Twenty paths end at the same time.
    let events = server.load(&(carrier_row(65001, "timeout") + CALM));
    assert_eq!((events.len(), &*events[0]), (20, "AS65001 in MY cannot reach sin"));
    assert_eq!(server.list_paths().iter().filter(|path| path.ends_with(" 5-15")).count(), 20);
}

#[test]
fn default_report_has_a_drain_and_a_blocked_path_after_300_tables() {
    let mut server = TableLoader::start(CALM);
    for number in 1..=300 {
        // The first block starts before the day of the report.
        let first = carrier_row(64500, if (2..20).contains(&number) { "timeout" } else { "" });
        let second = carrier_row(64501, if (280..290).contains(&number) { "timeout" } else { "" });
        server.load(&format!("{first}{second}{CALM}"));

        if number == 295 {
            let request = json!({ "target": "sin", "verdict": "drain", "why": "ticket-4711" });
            server.record_change(
                "override",
                &AuditActor::new("ana".into(), "uid 0".into()),
                &request,
                Ok("drained".into()),
            );
            server.record_change("reload", &AuditActor::system("files"), &Value::Null, Ok("reloaded".into()));
            server.record_change(
                "reload",
                &AuditActor::system("files"),
                &Value::Null,
                Err("unknown key".into()),
            );
        }
    }
    assert_eq!(server.list_paths(), ["AS64500 in MY blocked 10-100", "AS64501 in MY blocked 1400-1450"]);

    let report = server.build_report();
    let document = build_report_document(&report, 0);
    let changes = document.sections.iter().find(|section| section.title == "Changes").unwrap();
    let results: Vec<&str> = changes.rows.iter().map(|row| &*row.cells[4]).collect();
    assert!(results[0].starts_with("reloaded (289 times, until "), "{results:?}");
    assert_eq!(results[1..], ["drained", "reloaded", "rejected: unknown key"]);
    assert_eq!(report.changes.len(), 292, "the JSON keeps every entry");

    let text = document.to_markdown();
    assert!(text.contains("ticket-4711") && text.contains("AS64501 in MY"), "{text}");
    assert!(!text.contains("No clients were rerouted") && !text.contains("No incident was"), "{text}");

    let mut activity = ActivityIndex::default();
    activity.add_lines(&server.entries.iter().flat_map(HistoryEntry::to_json_line).collect::<Vec<u8>>());
    assert_eq!(activity.marks().count(), 2, "the graphs mark only the drain and the edit");
}

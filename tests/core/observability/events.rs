//! Tests that the history's readers use the fields of an entry, whatever its wording, and that they still
//! understand the entries of earlier releases, which have only text.

use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::authority::publisher::changes::MembershipEvent;
use steerdns_core::health::overrides::{NodeSelector, OverrideStage};
use steerdns_core::observability::event::EventPayload;
use steerdns_core::observability::history::activity::{ActivityIndex, ActivitySubject};
use steerdns_core::observability::history::entry::{AuditSummary, HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::server_log::ServerLog;
use steerdns_io::admin::backend::AuditActor;

use crate::observability::history::START_MS;

/// Returns the entry as the history stores it, and then replaces all of its prose.
fn store_reworded(seconds: u64, event: HistoryEvent) -> Value {
    let mut entry = json!(HistoryEntry { ms: START_MS + seconds * 1000, event });
    let keys: &[&str] = if entry["kind"] == "event" { &["what"] } else { &["from", "asked", "outcome"] };
    for key in keys {
        entry[*key] = format!("reworded at {seconds}").into();
    }
    entry
}

fn reworded_event(seconds: u64, payload: &EventPayload) -> Value {
    store_reworded(seconds, HistoryEvent::from_payload(payload).unwrap())
}

fn reworded_drain(seconds: u64, actor: &AuditActor) -> Value {
    let request = json!({ "target": "sin-1", "verdict": "drain", "why": "disk yes=true" });
    let mut entry = actor.audit_entry(Duration::ZERO, "override", &request, &Ok("done".into()));
    entry["resolved"] = json!({ "target": "sin/sin-1" });
    store_reworded(seconds, HistoryEvent::Change(AuditSummary::from_audit_entry(&entry).unwrap().into()))
}

fn override_payload(stage: OverrideStage) -> EventPayload {
    let (target, verdict, who, why) = ("sin/sin-1".into(), "drain".into(), "ana".into(), "disk".into());
    EventPayload::Override { target, verdict, stage, who, why, start: None }
}

fn inventory_payload(cluster: &str, added: usize, removed: usize) -> EventPayload {
    EventPayload::Inventory(MembershipEvent {
        cluster: cluster.into(),
        added,
        draining: 0,
        retained: 0,
        removed,
    })
}

fn to_lines(entries: &[Value]) -> Vec<u8> {
    entries.iter().flat_map(|entry| format!("{entry}\n").into_bytes()).collect()
}

/// Returns the message and subject of each event that the dashboard lists, newest first.
fn list_activity(entries: &[Value]) -> Vec<(String, ActivitySubject)> {
    let mut index = ActivityIndex::default();
    index.add_lines(&to_lines(entries));
    index.recent_events(START_MS).map(|event| (event.message.clone(), event.subject.clone())).collect()
}

fn build_report(servers: &[(&str, &[Value])]) -> IncidentReport {
    let parse = |(name, entries): &(&str, &[Value])| {
        let header = json!({ "ms": START_MS, "kind": "server", "name": name });
        ServerLog::parse(name, &[to_lines(&[header]), to_lines(entries)].concat())
    };
    let logs: Vec<_> = servers.iter().map(parse).collect();
    IncidentReport::from_logs(&logs, &[], ReportPeriod { since_ms: START_MS, until_ms: START_MS + 60_000 })
}

#[test]
fn reworded_override_is_listed_once_with_its_nodes_and_reason() {
    let listed = list_activity(&[
        reworded_event(1, &override_payload(OverrideStage::Active)),
        reworded_event(2, &override_payload(OverrideStage::Expired)),
        reworded_drain(3, &AuditActor::new("ana".into(), "uid 0".into())),
    ]);
    let nodes = ActivitySubject::Override(NodeSelector::parse("sin/sin-1").unwrap());
    let expected = ["reworded at 3 (by ana: disk yes=true)", "reworded at 2 (set by ana: disk)"];
    assert_eq!(listed, expected.map(|message| (message.to_owned(), nodes.clone())));
}

#[test]
fn reworded_events_keep_their_cluster() {
    let failback = EventPayload::Failback { cluster: "fra".into(), held_back: true };
    let listed =
        list_activity(&[reworded_event(1, &inventory_payload("sin", 1, 0)), reworded_event(2, &failback)]);
    let subjects: Vec<_> = listed.into_iter().map(|(_, subject)| subject).collect();
    assert_eq!(subjects, ["fra", "sin"].map(|key| ActivitySubject::Cluster(key.into())));
}

#[test]
fn removed_node_is_not_listed_as_recovered_whatever_its_note() {
    let outage = |removed: bool| json!({ "ms": START_MS + 2, "kind": "outage", "down_ms": START_MS, "up_ms": START_MS + 2, "removed": removed, "notes": ["reworded"] });
    assert_eq!([false, true].map(|removed| list_activity(&[outage(removed)]).len()), [1, 0]);
}

#[test]
fn reworded_inventory_changes_add_up_with_those_of_an_earlier_release() {
    let earlier = json!({ "ms": START_MS, "kind": "event", "of": "inventory", "what": "inventory of cluster sin: 2 nodes added" });
    let entries = [
        earlier,
        reworded_event(1, &inventory_payload("sin", 3, 1)),
        reworded_event(2, &inventory_payload("fra", 1, 0)),
    ];
    let text = build_report_document(&build_report(&[("ns1", &entries[..])]), 0).to_markdown();
    assert!(text.contains("sin: 5 nodes added, 1 node removed within "), "{text}");
    assert!(text.contains("reworded at 2"), "{text}");
}

#[test]
fn replicated_change_is_reported_once_whatever_its_origin_says() {
    let author = [reworded_drain(1, &AuditActor::new("ana".into(), "uid 0".into()))];
    let peer = [reworded_drain(2, &AuditActor::on_peer("ana", "ns1"))];
    let report = build_report(&[("ns1", &author[..]), ("ns2", &peer[..])]);
    let [change] = &report.changes[..] else { panic!("{:?}", report.changes) };
    assert!(change.servers.contains("ns1"));
    assert_eq!(build_report(&[("ns2", &peer[..])]).changes.len(), 1);
}

#[test]
fn event_with_the_payload_of_a_later_release_keeps_its_message() {
    let entry = json!({ "ms": START_MS, "kind": "event", "of": "new", "what": "a message", "details": { "kind": "new" } });
    assert_eq!(list_activity(&[entry]), [("a message".to_owned(), ActivitySubject::Server)]);
}

#[test]
fn override_stages_keep_their_released_names() {
    for (stage, name) in [
        (OverrideStage::Scheduled, "scheduled"),
        (OverrideStage::Active, "given"),
        (OverrideStage::Expiring, "ending"),
        (OverrideStage::Expired, "expired"),
        (OverrideStage::Cleared, "cleared"),
    ] {
        let expected = json!({ "kind": "override", "target": "sin/sin-1", "verdict": "drain", "became": name, "who": "ana", "why": "disk" });
        assert_eq!(json!(override_payload(stage)), expected);
    }
}

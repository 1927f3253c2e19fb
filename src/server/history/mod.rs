//! Writes the history, of which `steerdns report` is made.
//!
//! ```text
//! publishing --Snapshots, deaths--> recording --outages, moves--> Historian: a bounded queue --> a Keeper of its own --> history/
//!                                       \--> countries ---------/   ^-- events, the clerk, receipts of couriers
//! ```
//!
//! Nobody waits for the history: each queue is bounded, and the history itself tells what a full one lost.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

mod countries;
pub(super) mod receipts;
pub(super) mod recording;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use serde::Deserialize;
use serde_json::Value;

use super::keeping::Keeper;
use super::threads::{courteous, named};
use crate::base::lock::lock_ignore_poison;
use crate::files::server::ServerConfig;
use crate::insight::alert::condition::sanitize_line;
use crate::insight::alert::message::parse_rfc3339;
use crate::insight::alert::notification::AlertEvent;
use crate::insight::history::entry::{AlertRecord, AuditSummary, HistoryEntry, HistoryEvent};
use crate::io::admin::events::EventKind;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::state::{self, HISTORY_DIR};
use crate::server::stats::Stats;

/// The most octets that wait for the disk, beside as many that are being written: the outages of some 50,000 targets.
const WAITING_MAX: usize = 16 << 20;

/// The name of a server in histories and reports: that in its fleet, else its `nsid`.
pub fn name_in_history(server: &ServerConfig) -> String {
    server.fleet.as_ref().map_or_else(|| server.name(), |fleet| Arc::clone(&fleet.value.name)).to_string()
}

/// Takes the entries of the history, from any thread and without waiting for the disk.
#[derive(Debug, Default)]
pub(super) struct Historian {
    waiting: Arc<Mutex<Waiting>>,
    /// Empty until the server is sure that the state directory is its own.
    writer: OnceLock<Writer>,
}

#[derive(Debug, Default)]
struct Waiting {
    lines: Vec<u8>,
    /// When the first entry was dropped, and how many were. All entries are dropped until the queue is emptied, so that the gap is one.
    dropped: Option<(u64, u64)>,
    written: Written,
}

/// What a [`Historian`] has taken since its start.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    octets: u64,
    /// How many gaps of dropped entries have ended.
    gaps: u64,
}

#[derive(Debug)]
struct Writer {
    keeper: Keeper,
    files: Arc<Files>,
}

#[derive(Debug)]
struct Files {
    directory: PathBuf,
    name: String,
    /// The lines that are being written. Only the Keeper's thread takes this lock.
    writing: Mutex<Vec<u8>>,
}

impl Historian {
    /// Begins the history of this life, and follows the events.
    pub(super) fn new(stats: &Stats) -> Arc<Historian> {
        let historian = Arc::<Historian>::default();
        historian.add(HistoryEvent::Start);
        let own = Arc::downgrade(&historian);
        stats.events().set_tap(move |kind, what, details| {
            if let Some((historian, what)) = own.upgrade().zip(of_event(kind, what, details)) {
                historian.add(what);
            }
        });
        historian
    }

    /// Starts to write. A second server that is refused the state directory must not have written there.
    fn open(&self, server: &ServerConfig, stats: &Arc<Stats>) {
        let keeper = Keeper::start(stats, |body| {
            Some(named("history", || {
                courteous();
                body();
            }))
        });
        let (directory, name) = (server.state.join(HISTORY_DIR), name_in_history(server));
        let _ = self
            .writer
            .set(Writer { keeper, files: Arc::new(Files { directory, name, writing: Mutex::default() }) });
        self.flush();
    }

    /// Adds an entry of now.
    fn add(&self, what: HistoryEvent) {
        self.add_all([what]);
    }

    /// Adds an entry of the audit log, with the time that it has there.
    pub(super) fn changed(&self, change: &Value) {
        let at = change["at"].as_str().and_then(parse_rfc3339);
        if let Some((at, change)) = at.zip(AuditSummary::from_audit_entry(change)) {
            self.push(&HistoryEntry {
                ms: duration_to_millis(at),
                what: HistoryEvent::Change(change.into()),
            });
            self.flush();
        }
    }

    /// Writes the last entry and all that wait, and ends the thread.
    fn end(&self) {
        self.add(HistoryEvent::Stop);
        if let Some(writer) = self.writer.get() {
            writer.keeper.end();
        }
    }

    fn add_all(&self, all: impl IntoIterator<Item = HistoryEvent>) {
        let count = all
            .into_iter()
            .map(|what| self.push(&HistoryEntry { ms: duration_to_millis(unix_now()), what }))
            .count();
        if count > 0 {
            self.flush();
        }
    }

    fn push(&self, entry: &HistoryEntry) {
        let line = entry.to_json_line();
        let mut waiting = lock_ignore_poison(&self.waiting);
        if waiting.dropped.is_some() || waiting.lines.len() + line.len() > WAITING_MAX {
            waiting.dropped.get_or_insert((entry.ms, 0)).1 += 1;
            return;
        }
        waiting.written.octets += line.len() as u64;
        waiting.lines.extend(line);
    }

    fn written(&self) -> Written {
        lock_ignore_poison(&self.waiting).written
    }

    /// Has all entries written that wait.
    fn flush(&self) {
        let Some(Writer { keeper, files }) = self.writer.get() else { return };
        let (files, waiting) = (Arc::clone(files), Arc::clone(&self.waiting));
        keeper.keep(HISTORY_DIR, move || files.write(&waiting).map_err(|error| error.to_string()));
    }
}

impl Files {
    /// Writes what an earlier attempt has left, and then all that waits.
    fn write(&self, waiting: &Mutex<Waiting>) -> std::io::Result<()> {
        let mut writing = lock_ignore_poison(&self.writing);
        loop {
            if writing.is_empty() {
                *writing = lock_ignore_poison(waiting).take();
            }
            if writing.is_empty() {
                return Ok(());
            }
            let now = unix_now();
            let header = HistoryEntry {
                ms: duration_to_millis(now),
                what: HistoryEvent::Server { name: self.name.clone() },
            };
            state::append_history(&self.directory, &header.to_json_line(), &mut writing, now)?;
        }
    }
}

impl Waiting {
    /// Empties the queue; the last line tells of dropped entries, if there were any.
    fn take(&mut self) -> Vec<u8> {
        if let Some((since_ms, count)) = self.dropped.take() {
            self.lines.extend(
                HistoryEntry {
                    ms: duration_to_millis(unix_now()),
                    what: HistoryEvent::Dropped { since_ms, count },
                }
                .to_json_line(),
            );
            self.written.gaps += 1;
        }
        std::mem::take(&mut self.lines)
    }
}

/// The entry for an event; `None` where outages or the audit log tell the same.
fn of_event(kind: EventKind, what: &str, details: &Value) -> Option<HistoryEvent> {
    let event = || Some(HistoryEvent::Event { event_kind: kind.as_str().into(), what: sanitize_line(what) });
    match kind {
        EventKind::Alert => Some(HistoryEvent::Alert(Box::new(AlertRecord {
            alert: details["alert"].as_str()?.into(),
            event: AlertEvent::deserialize(&details["event"]).ok()?,
            summary: sanitize_line(what),
        }))),
        // An override that was given for a set time begins without a command.
        EventKind::Override if details["became"] == "given" || details["became"] == "expired" => event(),
        EventKind::Start
        | EventKind::Service
        | EventKind::Failback
        | EventKind::Rejected
        | EventKind::Commit
        | EventKind::Drill
        | EventKind::Vantage => event(),
        EventKind::Override
        | EventKind::Verdict
        | EventKind::Reload
        | EventKind::Certificate
        | EventKind::Lost => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insight::history::server_log::ServerLog;

    #[test]
    fn entries_that_the_disk_does_not_take_are_bounded_and_then_counted() {
        let historian = Historian::default();
        let long = || HistoryEvent::Event { event_kind: "drill".into(), what: "x".repeat(1 << 20) };
        historian.add_all((0..20).map(|_| long()).chain([HistoryEvent::Alive]));
        assert!(lock_ignore_poison(&historian.waiting).lines.len() <= WAITING_MAX);
        let directory = tempfile::tempdir().unwrap();
        let files =
            Files { directory: directory.path().into(), name: "ns1".into(), writing: Mutex::default() };
        files.write(&historian.waiting).unwrap();
        let always = crate::insight::history::period::ReportPeriod { since_ms: 0, until_ms: u64::MAX };
        let lines = state::read_history_page(directory.path(), always, 0, usize::MAX).unwrap().lines;
        let entries = ServerLog::parse("ns1", lines.as_bytes()).entries;
        assert!(matches!(entries[15..], [HistoryEntry { what: HistoryEvent::Dropped { count: 6, .. }, .. }]));
        assert_eq!(historian.written().gaps, 1, "so that all that goes on is written again");
    }
}

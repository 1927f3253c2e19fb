//! Writes the history from which `steerdns report` is generated.
//!
//! ```text
//! publisher --snapshots, failures--> recorder --outages, moves--> HistoryWriter: bounded queue --> dedicated StateWriter --> history/
//!                                       \--> countries ---------/   ^-- events, audit log, notification deliveries
//! ```
//!
//! Nothing blocks on the history. Every queue is bounded, and the history itself records what a full queue
//! dropped.

mod countries;
pub(crate) mod deliveries;
pub(crate) mod recorder;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use serde_json::Value;

use crate::identity::member_name;
use crate::process::threads::{lower_thread_priority, spawn_named};
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::{duration_to_millis, parse_rfc3339};
use steerdns_core::observability::history::entry::{AuditSummary, HistoryEntry, HistoryEvent};
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, HISTORY_DIR};

/// The maximum number of queued bytes, in addition to as many being written. This holds the outages of about
/// 50,000 targets.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// Returns a server's name in histories and reports: its fleet name, or else its `nsid`.
pub fn history_server_name(server: &ServerConfig) -> String {
    server.fleet.as_ref().map_or_else(|| server.name(), |fleet| member_name(&fleet.value)).to_string()
}

/// Accepts history entries from any thread without blocking on the disk.
#[derive(Debug, Default)]
pub(crate) struct HistoryWriter {
    queue: Arc<Mutex<HistoryQueue>>,
    /// Empty until the server has confirmed that it owns the state directory.
    sink: OnceLock<HistorySink>,
}

#[derive(Debug, Default)]
struct HistoryQueue {
    lines: Vec<u8>,
    /// When the first entry was dropped, and how many were. All entries are dropped until the queue is
    /// drained, so that there is a single gap.
    dropped: Option<(u64, u64)>,
    counters: HistoryCounters,
}

/// What a [`HistoryWriter`] has accepted since it started.
#[derive(Clone, Copy, Debug, Default)]
struct HistoryCounters {
    bytes: u64,
    /// How many gaps of dropped entries have ended.
    gaps: u64,
}

#[derive(Debug)]
struct HistorySink {
    state_writer: StateWriter,
    files: Arc<HistoryFiles>,
}

#[derive(Debug)]
struct HistoryFiles {
    directory: PathBuf,
    server_name: String,
    /// The lines being written. Only the state writer's thread takes this lock.
    buffer: Mutex<Vec<u8>>,
}

impl HistoryWriter {
    /// Queues a start entry, and subscribes to the server's events. Nothing reaches the disk until
    /// `start_writing` is called.
    pub(crate) fn new(stats: &ServerStats) -> Arc<HistoryWriter> {
        let history = Arc::<HistoryWriter>::default();
        history.record(HistoryEvent::Start);
        let weak = Arc::downgrade(&history);
        stats.events().set_tap(move |payload| {
            if let Some((history, event)) = weak.upgrade().zip(HistoryEvent::from_payload(payload)) {
                history.record(event);
            }
        });
        history
    }

    /// This is separate from `new`, because a second server that is denied the state directory must not write
    /// to it.
    fn start_writing(&self, server: &ServerConfig, stats: &Arc<ServerStats>) {
        let state_writer = StateWriter::start(&server.state, stats, |body| {
            Some(spawn_named("history", || {
                lower_thread_priority();
                body();
            }))
        });
        let directory = server.state.join(HISTORY_DIR);
        let server_name = history_server_name(server);
        let _ = self.sink.set(HistorySink {
            state_writer,
            files: Arc::new(HistoryFiles { directory, server_name, buffer: Mutex::default() }),
        });
        self.flush();
    }

    /// Adds `event` with the current time, without waiting for the write.
    fn record(&self, event: HistoryEvent) {
        self.record_all([event]);
    }

    /// Records a summary of `change`, with its original timestamp.
    pub(crate) fn record_audit_entry(&self, change: &Value) {
        let time = change["at"].as_str().and_then(parse_rfc3339);
        if let Some((time, change)) = time.zip(AuditSummary::from_audit_entry(change)) {
            self.enqueue(&HistoryEntry {
                ms: duration_to_millis(time),
                event: HistoryEvent::Change(change.into()),
            });
            self.flush();
        }
    }

    /// Records the stop, writes all queued entries, and stops the writer thread.
    fn shutdown(&self) {
        self.record(HistoryEvent::Stop);
        if let Some(sink) = self.sink.get() {
            sink.state_writer.shutdown();
        }
    }

    /// Adds the events with the current time, without waiting for the write.
    fn record_all(&self, happenings: impl IntoIterator<Item = HistoryEvent>) {
        let count = happenings
            .into_iter()
            .map(|event| self.enqueue(&HistoryEntry { ms: duration_to_millis(unix_now()), event }))
            .count();
        if count > 0 {
            self.flush();
        }
    }

    /// Counts `entry` as dropped if the queue is full.
    fn enqueue(&self, entry: &HistoryEntry) {
        let line = entry.to_json_line();
        let mut queue = lock_ignore_poison(&self.queue);
        if queue.dropped.is_some() || queue.lines.len() + line.len() > MAX_QUEUED_BYTES {
            queue.dropped.get_or_insert((entry.ms, 0)).1 += 1;
            return;
        }
        queue.counters.bytes += line.len() as u64;
        queue.lines.extend(line);
    }

    fn counters(&self) -> HistoryCounters {
        lock_ignore_poison(&self.queue).counters
    }

    /// Schedules a background write of all queued entries.
    fn flush(&self) {
        let Some(HistorySink { state_writer, files }) = self.sink.get() else { return };
        let files = Arc::clone(files);
        let queue = Arc::clone(&self.queue);
        state_writer.enqueue(HISTORY_DIR, move |_| files.write_queued(&queue));
    }
}

impl HistoryFiles {
    /// Appends any lines that a failed write left over, and then everything in `queue`.
    fn write_queued(&self, queue: &Mutex<HistoryQueue>) -> std::io::Result<()> {
        let mut buffer = lock_ignore_poison(&self.buffer);
        loop {
            if buffer.is_empty() {
                *buffer = lock_ignore_poison(queue).drain_lines();
            }
            if buffer.is_empty() {
                return Ok(());
            }
            let now = unix_now();
            let header = HistoryEntry {
                ms: duration_to_millis(now),
                event: HistoryEvent::Server { name: self.server_name.clone() },
            };
            state::append_history(&self.directory, &header.to_json_line(), &mut buffer, now)?;
        }
    }
}

impl HistoryQueue {
    /// If entries were dropped because the queue was full, the last line records how many.
    fn drain_lines(&mut self) -> Vec<u8> {
        if let Some((since_ms, count)) = self.dropped.take() {
            self.lines.extend(
                HistoryEntry {
                    ms: duration_to_millis(unix_now()),
                    event: HistoryEvent::Dropped { since_ms, count },
                }
                .to_json_line(),
            );
            self.counters.gaps += 1;
        }
        std::mem::take(&mut self.lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::history::entry::StoredEvent;
    use steerdns_core::observability::history::server_log::ServerLog;

    #[test]
    fn queue_is_bounded_and_dropped_entries_are_counted() {
        let history = HistoryWriter::default();
        let long = || {
            HistoryEvent::Event(Box::new(StoredEvent {
                kind: "drill".into(),
                message: "x".repeat(1 << 20),
                details: None,
            }))
        };
        history.record_all((0..20).map(|_| long()).chain([HistoryEvent::Alive]));
        assert!(lock_ignore_poison(&history.queue).lines.len() <= MAX_QUEUED_BYTES);
        let directory = tempfile::tempdir().unwrap();
        let files = HistoryFiles {
            directory: directory.path().into(),
            server_name: "ns1".into(),
            buffer: Mutex::default(),
        };
        files.write_queued(&history.queue).unwrap();
        let all_time =
            steerdns_core::observability::history::period::ReportPeriod { since_ms: 0, until_ms: u64::MAX };
        let lines = state::read_history_page(directory.path(), all_time, 0, usize::MAX).unwrap().lines;
        let entries = ServerLog::parse("ns1", lines.as_bytes()).entries;
        assert!(matches!(
            entries[15..],
            [HistoryEntry { event: HistoryEvent::Dropped { count: 6, .. }, .. }]
        ));
        assert_eq!(history.counters().gaps, 1, "a gap must be counted so that ongoing state is rewritten");
    }
}

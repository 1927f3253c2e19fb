//! The log of one server, and what it says of a period: outages and moves with their ends, and where the log has gaps.

use std::collections::BTreeMap;

use serde::Serialize;

use super::entry::{ALIVE_EVERY, Happening, HistoryEntry, MoveKey, MoveState, Outage};
use super::period::{Period, WallTime, whole_ms};

/// So many [`Happening::Alive`] in a row must be missing for a gap: a busy machine writes them late.
const SILENT_BEATS: u64 = 3;
/// The clock was set back if an entry is older than the one before it by more than this, in ms.
const SET_BACK_MS: u64 = 2000;

/// The entries of one server, in the order in which it wrote them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerLog {
    /// The server's name.
    pub name: String,
    /// The entries, without [`Happening::Server`].
    pub entries: Vec<HistoryEntry>,
}

impl ServerLog {
    /// Parses lines that may be of several servers. Lines before the first [`Happening::Server`] are skipped, so a text that is no
    /// history gives no log.
    pub fn all(lines: &[u8]) -> Vec<ServerLog> {
        let mut logs: Vec<ServerLog> = Vec::new();
        for line in lines.split(|octet| *octet == b'\n').filter(|line| !line.trim_ascii().is_empty()) {
            let entry = serde_json::from_slice(line).unwrap_or_else(|_| {
                let last = logs.last().and_then(|log| log.entries.last());
                HistoryEntry { ms: last.map_or(0, |last| last.ms), what: Happening::Damaged }
            });
            match (entry.what, logs.last_mut()) {
                (Happening::Server { name }, Some(log)) if log.name == name => {}
                (Happening::Server { name }, _) => logs.push(ServerLog { name, entries: Vec::new() }),
                (what, Some(log)) => log.entries.push(HistoryEntry { ms: entry.ms, what }),
                (_, None) => {}
            }
        }
        logs
    }

    /// Parses the lines of one server, whichever names it has had.
    pub fn of(name: &str, lines: &[u8]) -> ServerLog {
        let entries = ServerLog::all(lines).into_iter().flat_map(|log| log.entries);
        ServerLog { name: name.into(), entries: entries.collect() }
    }

    /// The log as lines that [`ServerLog::all`] reads.
    pub fn lines(&self) -> Vec<u8> {
        let ms = self.entries.first().map_or(0, |first| first.ms);
        let header = HistoryEntry { ms, what: Happening::Server { name: self.name.clone() } };
        [&header].into_iter().chain(&self.entries).flat_map(HistoryEntry::line).collect()
    }
}

/// A time of which a server's log tells nothing, or not all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The server.
    pub server: String,
    /// When the gap begins.
    pub since: WallTime,
    /// When the gap ends.
    pub until: WallTime,
    /// The cause, as far as it is known.
    pub why: String,
}

/// Something that lasted, and until when the log knows of it.
#[derive(Clone, Debug)]
pub(super) struct Lasting<T> {
    pub(super) what: T,
    /// The end, or else the last time at which it is known to have gone on.
    pub(super) until_ms: u64,
    pub(super) has_ended: bool,
    /// Whether the log tells no more of it: the server ended, or dropped entries.
    is_cut: bool,
}

/// A move from its begin to its end.
#[derive(Clone, Debug)]
pub(super) struct Course {
    /// The last state that began before the end of the period; `share` is the greatest one in the period.
    pub(super) state: MoveState,
    pub(super) countries: Vec<(String, f64)>,
}

/// What the log of one server says of a period.
#[derive(Debug)]
pub(super) struct Testimony<'l> {
    server: &'l str,
    period: Period,
    /// By cluster, node, address, check, and the time of the verdict.
    pub(super) outages: BTreeMap<([&'l str; 4], u64), Lasting<&'l Outage>>,
    /// By move and its begin.
    pub(super) moves: BTreeMap<(&'l MoveKey, u64), Lasting<Course>>,
    pub(super) gaps: Vec<Gap>,
    /// The last entry so far.
    last: Option<&'l HistoryEntry>,
}

impl<'l> Testimony<'l> {
    pub(super) fn of(log: &'l ServerLog, period: Period) -> Testimony<'l> {
        let (outages, moves, gaps) = Default::default();
        let mut own = Testimony { server: &log.name, period, outages, moves, gaps, last: None };
        for entry in &log.entries {
            // These do not show that the server ran: a change may come from the audit log, and countries may be found after the end.
            if matches!(entry.what, Happening::Damaged | Happening::Countries(_) | Happening::Change(_)) {
                own.take(entry);
                continue;
            }
            own.continuity(entry);
            own.take(entry);
            own.last = Some(entry);
        }
        match own.last {
            None => {
                own.gap(period.since_ms, period.until_ms, "the server has no history of this time".into())
            }
            Some(last) => {
                own.cut(last.ms);
                own.gap(last.ms, period.until_ms.max(last.ms), not_running(last).into());
            }
        }
        own.outages.retain(|_, of| period.touches(of.what.failed_ms.unwrap_or(of.what.down_ms), of.until_ms));
        own.moves.retain(|(_, since_ms), of| period.touches(*since_ms, of.until_ms));
        own
    }

    /// Finds the gap between the last entry and this one.
    fn continuity(&mut self, entry: &HistoryEntry) {
        let Some(last) = self.last else {
            let why = "the history begins later: the server did not run, or older entries are deleted";
            return self.gap(self.period.since_ms.min(entry.ms), entry.ms, why.into());
        };
        match entry.what {
            Happening::Dropped { since_ms, count } => {
                self.cut(since_ms);
                self.gap(
                    since_ms,
                    entry.ms,
                    format!("{count} entries were dropped, since the disk did not take them"),
                );
            }
            _ if entry.ms.saturating_add(SET_BACK_MS) < last.ms => {
                self.gap(
                    entry.ms,
                    last.ms,
                    "the server's clock was set back, so that these times occur twice".into(),
                );
            }
            Happening::Start => self.gap(last.ms, entry.ms, not_running(last).into()),
            _ if entry.ms.saturating_sub(last.ms) > SILENT_BEATS * whole_ms(ALIVE_EVERY) => {
                let why =
                    "the server wrote nothing: it stood still, its clock was set, or the disk took nothing";
                self.gap(last.ms, entry.ms, why.into());
            }
            _ => {}
        }
    }

    fn take(&mut self, entry: &'l HistoryEntry) {
        match &entry.what {
            Happening::Start | Happening::Restating => self.cut(self.last.map_or(entry.ms, |last| last.ms)),
            Happening::Skipped { since_ms } => {
                let why = "the server was too busy to record each change: times are late, and short outages may be missing";
                self.gap(*since_ms, entry.ms, why.into());
            }
            Happening::Damaged => {
                self.gap(entry.ms, entry.ms.saturating_add(1), "a line of the history is damaged".into())
            }
            Happening::Outage(outage) => {
                let key = ([&*outage.cluster, &outage.node, &outage.address, &outage.check], outage.down_ms);
                let (until_ms, has_ended) = (outage.up_ms.unwrap_or(entry.ms), outage.up_ms.is_some());
                self.outages.insert(key, Lasting { what: &**outage, until_ms, has_ended, is_cut: false });
            }
            Happening::Move(state) => self.moved(state, entry.ms),
            Happening::Countries(of) => {
                if let Some(known) = self.moves.get_mut(&(&of.key, of.since_ms)) {
                    known.what.countries.clone_from(&of.countries);
                }
            }
            _ => {}
        }
    }

    fn moved(&mut self, state: &'l MoveState, ms: u64) {
        let fresh = || {
            let what = Course { state: state.clone(), countries: Vec::new() };
            Lasting { what, until_ms: ms, has_ended: false, is_cut: false }
        };
        let known = self.moves.entry((&state.key, state.since_ms)).or_insert_with(fresh);
        (known.has_ended, known.is_cut) = (state.share <= 0.0, false);
        known.until_ms = if known.has_ended { state.at_ms } else { ms };
        let course = &mut known.what;
        if state.share > 0.0 && state.at_ms <= self.period.until_ms {
            // A share that gave way before the period does not count.
            let before = if state.at_ms <= self.period.since_ms { 0.0 } else { course.state.share };
            course.state = MoveState { share: state.share.max(before), ..state.clone() };
        }
    }

    /// Notes that the log tells of all that goes on only up to this time, unless a later entry tells of it again.
    fn cut(&mut self, ms: u64) {
        fn cut<T>(lasting: &mut Lasting<T>, ms: u64) {
            if !lasting.has_ended && !std::mem::replace(&mut lasting.is_cut, true) {
                lasting.until_ms = lasting.until_ms.max(ms);
            }
        }
        self.outages.values_mut().for_each(|outage| cut(outage, ms));
        self.moves.values_mut().for_each(|moved| cut(moved, ms));
    }

    /// Adds the part of a gap that is in the period.
    fn gap(&mut self, since_ms: u64, until_ms: u64, why: String) {
        let (since, until) = (since_ms.max(self.period.since_ms), until_ms.min(self.period.until_ms));
        if since < until {
            self.gaps.push(Gap {
                server: self.server.into(),
                since: WallTime(since),
                until: WallTime(until),
                why,
            });
        }
    }
}

/// Why a server wrote nothing after its last entry of a life.
fn not_running(last: &HistoryEntry) -> &'static str {
    match last.what {
        Happening::Stop => "the server was stopped",
        _ => "the server ended without notice: it was killed, crashed, or lost power",
    }
}

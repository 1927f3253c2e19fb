//! What `steerdns drill --real` measured, and whether that is good enough.

use std::time::Duration;

use serde::Serialize;

use super::drill_ask::Question;
use crate::insight::history::document::{ReportRow, ReportSection};

/// How long a drill waits, after its end, for the nodes to come back.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(120);
/// The fault of a drill that a signal ended.
pub(super) const INTERRUPTED: &str = "the drill was interrupted";

/// What a drill measured; all times are in seconds since it began.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The targets of --kill.
    pub(super) kill: Vec<String>,
    /// Nodes that were in no answer when the drill began, so that it cannot measure them.
    pub(super) not_in_answers: Vec<String>,
    /// Whether all nodes left the answers within the TTL and came back after the end, and every question had an answer.
    pub(super) passed: bool,
    /// Why the drill did not pass, as sentences.
    pub(super) faults: Vec<String>,
    /// The lowest TTL of the services that use the nodes.
    pub(super) ttl_s: Option<u64>,
    /// When the last target became suspect.
    pub(super) suspect_s: Option<f64>,
    /// When the last target was down.
    pub(super) down_s: Option<f64>,
    /// When the last address left the answers, by the server's own report.
    pub(super) removed_s: Option<f64>,
    /// When an answer over DNS last held an address of the failed nodes.
    pub(super) last_answer_s: Option<f64>,
    /// When the last answer with such an address expires in caches.
    pub(super) last_cached_s: Option<f64>,
    /// When the drill ended.
    pub(super) ended_s: Option<f64>,
    /// Why the drill ended.
    pub(super) ended: Option<String>,
    /// How long after the end the last address was back in the answers.
    pub(super) recovery_s: Option<f64>,
    /// DNS queries that were sent.
    pub(super) asked: u64,
    /// DNS queries that got no answer.
    pub(super) unanswered: u64,
    /// The measurements of each question.
    pub(super) questions: Vec<Asking>,
}

/// A question, and what its answers held.
#[derive(Debug, Serialize)]
pub(super) struct Asking {
    pub(super) name: String,
    pub(super) r#type: &'static str,
    pub(super) client: Option<String>,
    /// Whether an answer held an address of the failed nodes before the drill began.
    pub(super) seen: bool,
    pub(super) asked: u64,
    pub(super) unanswered: u64,
    pub(super) last_answer_s: Option<f64>,
    pub(super) last_cached_s: Option<f64>,
    #[serde(skip)]
    pub(super) question: Question,
}

impl Report {
    /// Decides whether the drill passed.
    pub(super) fn judge(&mut self, interrupted: bool) {
        let mut faults = Vec::new();
        let ttl_s = self.ttl_s.unwrap_or(0) as f64;
        match self.removed_s {
            None => faults.push("not every address left the answers".to_owned()),
            Some(removed) if removed > ttl_s => {
                faults.push(format!(
                    "the last address left the answers after {removed:.1} s: the TTL is {ttl_s} s"
                ));
            }
            Some(_) => {}
        }
        if let Some(last) = self.last_answer_s.filter(|last| *last > ttl_s) {
            faults.push(format!("an answer held a dead node after {last:.1} s: the TTL is {ttl_s} s"));
        }
        if self.unanswered > 0 {
            faults.push(format!("{} of {} questions had no answer", self.unanswered, self.asked));
        }
        if self.asked == 0 {
            faults.push("no client gets these nodes, so no DNS query could measure them".into());
        } else if self.last_answer_s.is_none() && !self.questions.iter().any(|asking| asking.seen) {
            faults.push("no DNS answer ever held one of these addresses, so nothing was measured".into());
        }
        if interrupted {
            faults.push(INTERRUPTED.into());
        } else if self.recovery_s.is_none() {
            faults.push(format!("not every node came back within {} s", RECOVERY_MAX.as_secs()));
        }
        self.passed = faults.is_empty();
        self.faults = faults;
    }

    /// The measurements, each with its name.
    fn figures(&self) -> [(&'static str, String); 8] {
        let seconds = |of: Option<f64>| of.map_or("-".into(), |of| format!("{of:.2} s"));
        let ttl = self.ttl_s.map_or("-".into(), |ttl| format!("{ttl} s"));
        [
            ("suspect", seconds(self.suspect_s)),
            ("down", seconds(self.down_s)),
            ("out of the answers, by the server", seconds(self.removed_s)),
            ("last DNS answer with one of them", seconds(self.last_answer_s)),
            ("that answer expires in caches", seconds(self.last_cached_s)),
            ("lowest TTL of their services", ttl),
            ("back in the answers after the end", seconds(self.recovery_s)),
            ("DNS queries, and those without an answer", format!("{}, {}", self.asked, self.unanswered)),
        ]
    }

    /// The measurements for the file of --report.
    pub(super) fn section(&self) -> ReportSection {
        let row = |(what, value): (&str, String)| ReportRow {
            cells: vec![what.into(), value],
            ..ReportRow::default()
        };
        ReportSection {
            title: format!("The drill of {}", self.kill.join(", ")),
            columns: vec!["measured", "result"],
            rows: self.figures().map(row).into(),
            remarks: self.not_in_answers.iter().map(|other| format!("Not in answers: {other}")).collect(),
        }
    }

    /// The report for a terminal.
    pub(super) fn text(&self) -> String {
        let mut out = format!("drill of {}\n", self.kill.join(", "));
        for (what, value) in self.figures() {
            out += &format!("  {what:<42} {value}\n");
        }
        for other in &self.not_in_answers {
            out += &format!("not in answers: {other}\n");
        }
        for fault in &self.faults {
            out += &format!("FAILED: {fault}\n");
        }
        out + if self.passed { "passed\n" } else { "" }
    }
}

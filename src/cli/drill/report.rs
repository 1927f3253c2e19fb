//! The measurements of `steerdns drill --real`, and their pass or fail evaluation.

use std::time::Duration;

use serde::Serialize;

use super::dns_client::DrillQuery;
use steerdns_core::observability::history::document::{ReportRow, ReportSection};

/// How long to wait for the nodes to recover after the drill ends.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);

/// The measurements of a drill. All times are in seconds since it started.
#[derive(Debug, Serialize)]
pub(crate) struct LiveDrillReport {
    /// The targets of --kill.
    pub(crate) kill: Vec<String>,
    /// Nodes that were not in rotation when the drill started, and so cannot be measured.
    pub(crate) not_in_answers: Vec<String>,
    /// Whether all nodes were removed from answers within the TTL and recovered afterward, and every query
    /// was answered.
    pub(crate) passed: bool,
    /// The reasons why the drill failed.
    pub(crate) faults: Vec<String>,
    /// Whether a signal stopped the drill.
    #[serde(skip)]
    pub(crate) is_interrupted: bool,
    /// The lowest TTL of the services that use the nodes.
    pub(crate) ttl_s: Option<u64>,
    /// When the last target became suspect.
    pub(crate) suspect_s: Option<f64>,
    /// When the last target went down.
    pub(crate) down_s: Option<f64>,
    /// When the last address was removed from answers, according to the server.
    pub(crate) removed_s: Option<f64>,
    /// When a DNS answer last contained an address of a failed node.
    pub(crate) last_answer_s: Option<f64>,
    /// When the last such answer expires from caches.
    pub(crate) last_cached_s: Option<f64>,
    /// When the drill ended.
    pub(crate) ended_s: Option<f64>,
    /// Why the drill ended.
    pub(crate) ended: Option<String>,
    /// How long after the end the last address was back in rotation.
    pub(crate) recovery_s: Option<f64>,
    #[serde(rename = "asked")]
    pub(crate) queries_sent: u64,
    pub(crate) unanswered: u64,
    pub(crate) questions: Vec<DrillQueryStats>,
}

/// One query, and the measurements of its answers.
#[derive(Debug, Serialize)]
pub(crate) struct DrillQueryStats {
    pub(crate) name: String,
    pub(crate) r#type: &'static str,
    pub(crate) client: Option<String>,
    /// Whether an answer contained an address of a failed node before the drill started.
    pub(crate) seen: bool,
    #[serde(rename = "asked")]
    pub(crate) queries_sent: u64,
    pub(crate) unanswered: u64,
    pub(crate) last_answer_s: Option<f64>,
    pub(crate) last_cached_s: Option<f64>,
    #[serde(skip)]
    pub(crate) query: DrillQuery,
}

impl LiveDrillReport {
    /// Sets `faults` and `passed`. A drill also fails if nothing was measured, or if it was `interrupted`.
    pub(crate) fn evaluate(&mut self, interrupted: bool) {
        let mut faults = Vec::new();
        let ttl_secs = self.ttl_s.unwrap_or(0) as f64;
        match self.removed_s {
            None => faults.push("not all addresses were removed from rotation".to_owned()),
            Some(removed) if removed > ttl_secs => {
                faults.push(format!(
                    "removing all addresses from rotation took {removed:.1}s, which is longer than the TTL \
                     of {ttl_secs}s"
                ));
            }
            Some(_) => {}
        }
        if let Some(last) = self.last_answer_s.filter(|last| *last > ttl_secs) {
            faults.push(format!(
                "the address of a failed node was still being returned after {last:.1}s, which is longer \
                 than the TTL of {ttl_secs}s"
            ));
        }

        if self.unanswered > 0 {
            faults.push(format!("{} of {} queries got no answer", self.unanswered, self.queries_sent));
        }
        if self.queries_sent == 0 {
            faults.push("nothing was measured: no clients are routed to the target nodes".into());
        } else if self.last_answer_s.is_none() && !self.questions.iter().any(|stats| stats.seen) {
            faults.push(
                "nothing was measured: no DNS response contained the address of any target node".into(),
            );
        }
        if interrupted {
            self.is_interrupted = true;
            faults.push("the drill was interrupted".into());
        } else if self.recovery_s.is_none() {
            faults.push(format!("not all nodes recovered within {}s", RECOVERY_TIMEOUT.as_secs()));
        }

        self.passed = faults.is_empty();
        self.faults = faults;
    }

    fn labeled_measurements(&self) -> [(&'static str, String); 8] {
        let seconds = |value: Option<f64>| value.map_or("-".into(), |value| format!("{value:.2}s"));
        let ttl = self.ttl_s.map_or("-".into(), |ttl| format!("{ttl}s"));
        [
            ("time until suspect", seconds(self.suspect_s)),
            ("time until down", seconds(self.down_s)),
            ("time until removed from rotation", seconds(self.removed_s)),
            ("last DNS response that included a failed node", seconds(self.last_answer_s)),
            ("time until cached answers expire", seconds(self.last_cached_s)),
            ("lowest TTL of the affected services", ttl),
            ("recovery time after the drill ended", seconds(self.recovery_s)),
            ("DNS queries (sent, unanswered)", format!("{}, {}", self.queries_sent, self.unanswered)),
        ]
    }

    pub(crate) fn to_section(&self) -> ReportSection {
        let row = |(label, value): (&str, String)| ReportRow {
            cells: vec![label.into(), value],
            ..ReportRow::default()
        };
        ReportSection {
            title: format!("Live drill: {}", self.kill.join(", ")),
            columns: vec!["Measurement", "Result"],
            rows: self.labeled_measurements().map(row).into(),
            remarks: self
                .not_in_answers
                .iter()
                .map(|other| format!("Not measured (not in rotation): {other}"))
                .collect(),
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let mut out = format!("live drill: {}\n", self.kill.join(", "));
        for (label, value) in self.labeled_measurements() {
            out += &format!("  {label:<42} {value}\n");
        }
        for other in &self.not_in_answers {
            out += &format!("not measured (not in rotation): {other}\n");
        }
        for fault in &self.faults {
            out += &format!("FAILED: {fault}\n");
        }
        out + if self.passed { "passed\n" } else { "" }
    }
}

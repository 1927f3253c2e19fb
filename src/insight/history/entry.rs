//! The entries of the history: one JSON object a line. Times are milliseconds since 1970, by the clock of the server that wrote them.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::insight::alert::condition::one_line;
use crate::insight::alert::notification::Event;
use crate::serving::impact::displaced::DisplacementReason;

/// How often a running server writes [`Happening::Alive`]: the log tells that closely when a server was killed.
pub const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// The longest time between two [`Happening::Restating`], so that a reader need not go further back than this.
pub const RESTATED_EVERY: Duration = Duration::from_secs(24 * 3600);

/// One line of the history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// When the entry was made.
    pub ms: u64,
    /// What the entry says.
    #[serde(flatten)]
    pub what: Happening,
}

impl HistoryEntry {
    /// The entry as a line, with its end.
    pub fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }
}

/// What an entry says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Happening {
    /// The first line of each file.
    Server {
        /// The server whose entries follow.
        name: String,
    },
    /// The server began to answer.
    Start,
    /// The server runs.
    Alive,
    /// The server ended in order.
    Stop,
    /// All outages and moves that go on follow. Any other one has ended.
    Restating,
    /// Entries were dropped up to now, since too many waited for the disk.
    Dropped {
        /// When the first entry was dropped.
        since_ms: u64,
        /// How many entries were dropped.
        count: u64,
    },
    /// Snapshots were skipped up to now, since too many waited: outages and moves of that time are dated late, or are missing.
    Skipped {
        /// When the first Snapshot was skipped.
        since_ms: u64,
    },
    /// Stands for a line that a reader could not parse.
    Damaged,
    /// The state of a target's outage.
    Outage(Box<Outage>),
    /// The state of a move of clients.
    Move(Box<MoveState>),
    /// Where the clients of a move live.
    Countries(Box<MoveCountries>),
    /// An entry of the audit log.
    Change(Box<Audited>),
    /// An event that is no operator's change.
    Event {
        /// The event's kind, as `steerdns events` names it.
        of: String,
        /// The event's sentence.
        what: String,
    },
    /// An alert fired, still fires, or ended.
    Alert(Box<Alerted>),
    /// The outcome of a notification to a receiver.
    Notification(Box<Delivery>),
    /// An entry of a later release.
    #[serde(other)]
    Unknown,
}

/// A target that is down, from its first failed probe until it is up again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    /// The cluster's key when the outage began.
    pub cluster: String,
    /// The node's key when the outage began.
    pub node: String,
    /// The address in the answers, or the name by which clients reach the node.
    pub address: String,
    /// The check's key when the outage began.
    pub check: String,
    /// Why the target is down.
    pub cause: String,
    /// The end of the last successful probe, if this server made it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alive_ms: Option<u64>,
    /// The start of the first probe that was late or failed; for a target that others probe, when the doubt began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_ms: Option<u64>,
    /// When the verdict became down. With the names, it identifies the outage.
    pub down_ms: u64,
    /// When the address left the answers that rest on the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub out_ms: Option<u64>,
    /// When the target was up again, or gone from the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_ms: Option<u64>,
    /// How soon after its death the address must have left the answers: see
    /// [`Plan::detection_deadlines`](crate::serving::plan::Plan::detection_deadlines).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promise_ms: Option<u64>,
    /// Whether the address was in no answer before: drained, never up, or down since before the server's start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_out: bool,
    /// What else explains the times, as phrases: why the address stayed in the answers, or came back late.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// What identifies a move: whose clients go from where to where, and why.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MoveKey {
    /// The first of the services, which have the same answers.
    pub services: Vec<String>,
    /// How many further services there are.
    pub other_services: usize,
    /// `A`, `AAAA` or `CNAME`.
    #[serde(rename = "type")]
    pub rtype: String,
    /// The cluster that the clients prefer.
    pub from: String,
    /// Why `from` does not get the clients.
    pub why: DisplacementReason,
    /// The cluster that the clients get; `None`: they get no address.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or `servfail`.
    pub gets: String,
    /// A cluster that the clients prefer to `to` and that could serve them.
    pub idle: Option<IdleCluster>,
}

/// A cluster with working nodes that does not get clients who prefer it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IdleCluster {
    /// The cluster's key.
    pub cluster: String,
    /// Why the cluster does not get the clients.
    pub why: DisplacementReason,
}

/// A move of clients at one instant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MoveState {
    /// The move.
    #[serde(flatten)]
    pub key: MoveKey,
    /// When the move began.
    pub since_ms: u64,
    /// Since when `share` holds.
    pub at_ms: u64,
    /// The share of the services' clients who are moved; 0 ends the move.
    pub share: f64,
    /// The mean increase of the clients' costs, in ms.
    pub added_ms: Option<f64>,
}

/// Where the clients of a move live. Finding that out may take seconds, so it is an entry of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MoveCountries {
    /// The move.
    #[serde(flatten)]
    pub key: MoveKey,
    /// When the move began.
    pub since_ms: u64,
    /// The countries with most of the clients, each with its share of them.
    pub countries: Vec<(String, f64)>,
}

/// An entry of the audit log, in short.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Audited {
    /// The name in the request, or that of the token.
    pub who: String,
    /// The origin of the request.
    pub from: String,
    /// The kind of change.
    pub what: String,
    /// The parameters of the request.
    pub asked: String,
    /// Whether the change was made.
    pub done: bool,
    /// The first line of the outcome.
    pub outcome: String,
}

impl Audited {
    /// An entry of the audit log in short; `None` for a wrong token, which changes nothing and which anybody can send.
    pub fn of(change: &Value) -> Option<Audited> {
        let text =
            |key: &str| one_line(change[key].as_str().unwrap_or_default().lines().next().unwrap_or_default());
        (change["what"] != "token").then(|| Audited {
            who: text("who"),
            from: text("from"),
            what: text("what"),
            asked: one_line(&parameters(change)),
            done: change["done"] == true,
            outcome: text("outcome"),
        })
    }
}

/// The parameters of the request in an entry of the audit log: `target=sin verdict=drain`.
pub fn parameters(change: &Value) -> String {
    let asked = change["asked"].as_object().into_iter().flatten();
    let asked =
        asked.filter(|(key, value)| *key != "who" && !value.is_null() && **value != "" && **value != false);
    let asked = asked.map(|(key, value)| match value {
        Value::String(value) => format!("{key}={value}"),
        other => format!("{key}={other}"),
    });
    asked.collect::<Vec<_>>().join(" ")
}

/// Alerts that fired, still fire, or ended together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerted {
    /// The name of the alerts.
    pub alert: String,
    /// What happened to the alerts.
    pub event: Event,
    /// One line for operators.
    pub summary: String,
}

/// The outcome of a notification to a receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The receiver, for email with its mailbox.
    pub receiver: String,
    /// What the notification says.
    #[serde(flatten)]
    pub about: Alerted,
    /// When the condition of the alerts began.
    pub since_ms: u64,
    /// What became of the notification.
    pub outcome: DeliveryOutcome,
    /// Why the notification was not delivered.
    pub why: Option<String>,
}

/// What became of a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryOutcome {
    /// The receiver accepted the notification.
    Delivered,
    /// The first attempt failed; others follow.
    Failed,
    /// The receiver will never accept the notification.
    Refused,
    /// Too many notifications waited for the receiver.
    Dropped,
}

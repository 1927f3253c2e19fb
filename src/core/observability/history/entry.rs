//! The entries of the history log, one JSON object per line. Times are Unix milliseconds, by the clock of the
//! server that wrote them.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::authority::impact::displaced::DisplacementReason;
use crate::health::overrides::OverrideStage;
use crate::observability::alert::condition::sanitize_line;
use crate::observability::alert::notification::AlertEvent;
use crate::observability::alert::subject::AlertSubject;
use crate::observability::event::EventPayload;
use crate::observability::legacy;
use crate::steering::path_trouble::PathKey;

/// How often a running server writes [`HistoryEvent::Alive`]. This is how precisely the log shows when a
/// server was killed.
pub const HISTORY_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum time between two [`HistoryEvent::Checkpoint`] entries, so a reader never needs to look further
/// back than this.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_hours(24);

/// One page of the history lines that a report needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    pub lines: String,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<u64>,
}

/// One line of the history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub ms: u64,
    #[serde(flatten)]
    pub event: HistoryEvent,
}

impl HistoryEntry {
    /// Serializes the entry as one line of JSON, including the newline.
    pub fn to_json_line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum HistoryEvent {
    /// The first line of each file.
    Server {
        /// The server whose entries follow.
        name: String,
    },
    /// The server started answering queries.
    Start,
    /// A heartbeat: the server is running.
    Alive,
    /// The server shut down cleanly.
    Stop,
    /// All ongoing outages, traffic shifts and path incidents follow this entry. Any other has ended.
    #[serde(rename = "restating")]
    Checkpoint,
    /// Entries were dropped until now, because too many were waiting to be written.
    Dropped {
        /// When the first entry was dropped.
        since_ms: u64,
        /// 0 if the entries were written, and later deleted to limit the size of the history.
        count: u64,
    },
    /// Snapshots were skipped until now, because too many were queued. Outages and traffic shifts in that
    /// time are recorded late or are missing.
    Skipped {
        /// When the first snapshot was skipped.
        since_ms: u64,
    },
    /// A placeholder for a line that the reader could not parse.
    Damaged,
    Outage(Box<TargetOutage>),
    Move(Box<TrafficShiftState>),
    Countries(Box<TrafficShiftCountries>),
    Path(Box<PathIncident>),
    /// The server's recent query rate, by which a report weights its shares of queries against those of other
    /// servers. Written once per minute while there are enough queries to estimate shares.
    Traffic {
        /// The steered queries per second.
        queries_per_s: f64,
    },
    /// An entry of the audit log.
    Change(Box<AuditSummary>),
    /// An event other than an operator's change.
    Event(Box<StoredEvent>),
    /// An alert fired, is still firing, or resolved.
    Alert(Box<AlertRecord>),
    /// The outcome of a notification to a receiver.
    Notification(Box<DeliveryRecord>),
    /// An entry written by a later release.
    #[serde(other)]
    Unknown,
}

impl HistoryEvent {
    /// Returns the entry for a server event, or `None` if the history omits it, as it does with events that
    /// outage entries or the audit log cover.
    pub fn from_payload(payload: &EventPayload) -> Option<HistoryEvent> {
        let message = || sanitize_line(&payload.message());
        match payload {
            EventPayload::Alert { alert, event, subject, .. } => {
                let subject = Some(AlertSubject::clone(subject));
                let record = AlertRecord { alert: alert.clone(), event: *event, summary: message(), subject };
                Some(HistoryEvent::Alert(record.into()))
            }
            // A scheduled override starts without a command.
            EventPayload::Override { stage: OverrideStage::Active | OverrideStage::Expired, .. }
            | EventPayload::Start { .. }
            | EventPayload::Service { .. }
            | EventPayload::Failback { .. }
            | EventPayload::Shedding(_)
            | EventPayload::Limit { .. }
            | EventPayload::Quality(_)
            | EventPayload::Path { .. }
            | EventPayload::Rejected { .. }
            | EventPayload::Commit { .. }
            | EventPayload::Inventory(_)
            | EventPayload::Drill { .. }
            | EventPayload::Isolation { .. } => Some(HistoryEvent::Event(Box::new(StoredEvent {
                kind: payload.kind().into(),
                message: message(),
                details: Some(payload.clone()),
            }))),
            EventPayload::Override { .. }
            | EventPayload::Verdict { .. }
            | EventPayload::Reload { .. }
            | EventPayload::Eviction { .. }
            | EventPayload::Certificate { .. }
            | EventPayload::Lost => None,
        }
    }
}

/// A server event in the history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredEvent {
    /// The event's kind, as `steerdns events` names it.
    #[serde(rename = "of")]
    pub kind: String,
    /// The message in the wording of the release that stored it.
    #[serde(rename = "what")]
    pub message: String,
    /// `None` in entries of earlier releases, and if a later release stored a payload that this one cannot
    /// read.
    #[serde(
        default,
        deserialize_with = "deserialize_known_payload",
        skip_serializing_if = "Option::is_none"
    )]
    pub details: Option<EventPayload>,
}

impl StoredEvent {
    pub(super) fn payload(&self) -> Option<EventPayload> {
        self.details.clone().or_else(|| legacy::parse_event(&self.kind, &self.message))
    }
}

fn deserialize_known_payload<'de, D: Deserializer<'de>>(input: D) -> Result<Option<EventPayload>, D::Error> {
    Ok(EventPayload::deserialize(&Value::deserialize(input)?).ok())
}

/// The outage of a target, from its first failed probe until it is up again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetOutage {
    /// The cluster's key when the outage started.
    pub cluster: String,
    /// See [`Cluster::part_of`](crate::topology::cluster::Cluster::part_of).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The node's key when the outage started.
    pub node: String,
    /// The address in DNS responses, or the name by which clients reach the node.
    pub address: String,
    /// The check's key when the outage started.
    pub check: String,
    pub cause: String,
    /// When the last successful probe finished, if this server ran it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alive_ms: Option<u64>,
    /// When the first late or failed probe started. For a target that other servers probe, when it became
    /// suspect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_ms: Option<u64>,
    /// When the verdict changed to down. Together with the names, this identifies the outage.
    pub down_ms: u64,
    /// When the address was removed from the DNS responses that depend on the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub out_ms: Option<u64>,
    /// For how long before `out_ms` only failing open kept the address in rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fail_open_ms: Option<u64>,
    /// When the target recovered, or was removed from the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_ms: Option<u64>,
    /// The detection bound: how soon after its failure the address must be out of rotation. See
    /// [`Plan::detection_deadlines`](crate::authority::plan::Plan::detection_deadlines).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promise_ms: Option<u64>,
    /// Whether the address was already out of rotation: drained, never up, or down since before the server
    /// started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_out: bool,
    /// Whether all services kept the address because it passed their other checks. Such an outage has no `out_ms`: if
    /// the address leaves rotation later, the check that fails then is the cause.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// Whether the outage ended without a recovery, because the target is no longer configured.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// Phrases that explain the times, such as why the address stayed in rotation or returned late.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Identifies a traffic shift: whose clients move from which cluster to which, and why.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrafficShiftKey {
    /// The first few of the services, which all have the same answers.
    pub services: Vec<String>,
    /// The number of additional services.
    pub other_services: usize,
    /// `A`, `AAAA` or `CNAME`.
    #[serde(rename = "type")]
    pub rtype: String,
    /// The cluster that the clients prefer.
    pub from: String,
    /// Why `from` does not get the clients.
    pub why: DisplacementReason,
    /// Whether `from` is down or drained because its inventory lists no node that has started. This is a
    /// separate field because earlier releases cannot read a new value of `why`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scaled_to_zero: bool,
    /// Whether all of the services have `critical = false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub noncritical: bool,
    /// The cluster that the clients get, or `None` if they get no address.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or
    /// `servfail`.
    pub gets: String,
    /// A cluster that the clients prefer over `to` and that could serve them.
    pub idle: Option<IdleCluster>,
    /// For clients that are not rerouted but get down nodes of `from`, another cluster that could serve them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused: Option<IdleCluster>,
}

impl TrafficShiftKey {
    /// Returns whether the clients get unhealthy nodes or SERVFAIL, rather than another cluster or address
    /// family.
    pub(super) fn is_failure(&self) -> bool {
        !matches!(&*self.gets, "answered" | "nodata")
    }
}

/// A cluster with healthy nodes that does not get the clients who prefer it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IdleCluster {
    pub cluster: String,
    pub why: DisplacementReason,
}

/// The state of a traffic shift at one instant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficShiftState {
    #[serde(flatten)]
    pub key: TrafficShiftKey,
    pub since_ms: u64,
    /// When `share` took effect.
    pub at_ms: u64,
    /// The share of the services' client address space that is moved; 0 ends the shift.
    pub share: f64,
    /// The moved clients' share of all of the server's steered queries, if enough were counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_share: Option<f64>,
    /// The mean increase in the clients' costs, in ms.
    pub added_ms: Option<f64>,
}

/// The countries of the clients in a traffic shift. Computing them may take seconds, so this is a separate
/// entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficShiftCountries {
    #[serde(flatten)]
    pub key: TrafficShiftKey,
    pub since_ms: u64,
    /// When the shift started to consist of these clients. `None` in entries of earlier releases, which
    /// describe only the start of the shift.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<u64>,
    /// The countries with the most clients, each with its share of them.
    pub countries: Vec<(String, f64)>,
}

/// A period in which the RTT tables reported a network path as blocked or slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathIncident {
    #[serde(flatten)]
    pub key: PathKey,
    /// The clients at the start, such as `AS64500 in MY` or `part of MY`.
    pub clients: String,
    pub since_ms: u64,
    /// If not, the server started at `since_ms` with a table that had the trouble.
    #[serde(rename = "started")]
    pub is_start_known: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// The parameter of an automatic reload, if only an RTT table has changed. Its value is the table's path.
pub const TABLE_PARAMETER: &str = "table";

/// A summary of an audit log entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditSummary {
    /// The operator named in the request, or the name of the token.
    pub who: String,
    /// The origin of the request.
    pub from: String,
    /// The kind of change.
    pub what: String,
    #[serde(rename = "asked")]
    pub parameters: String,
    /// Whether the change was applied.
    pub done: bool,
    /// The first line of the outcome.
    pub outcome: String,
    /// `None` in entries of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<ChangeDetails>,
}

/// The parts of an audit log entry that readers of the history act on.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeDetails {
    /// The fleet member from which the change was replicated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The node selector of an override, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// `drain`, `down`, `up` or `clear` for an override, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub verdict: String,
    /// The operator's reason, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
}

/// Returns the fleet member from which the change in an audit log entry was replicated.
pub fn replicating_server(entry: &Value) -> Option<&str> {
    entry["server"].as_str().or_else(|| legacy::parse_origin_server(entry["from"].as_str()?))
}

impl AuditSummary {
    /// Returns `None` for an entry about a request with an invalid token, which changes nothing and which
    /// anyone can cause.
    pub fn from_audit_entry(entry: &Value) -> Option<AuditSummary> {
        let text = |key: &str| {
            sanitize_line(entry[key].as_str().unwrap_or_default().lines().next().unwrap_or_default())
        };
        let parameter = |key: &str| sanitize_line(entry["asked"][key].as_str().unwrap_or_default());
        (entry["what"] != "token").then(|| AuditSummary {
            who: text("who"),
            from: text("from"),
            what: text("what"),
            parameters: sanitize_line(&format_request_parameters(entry)),
            done: entry["done"] == true,
            outcome: text("outcome"),
            details: Some(ChangeDetails {
                server: replicating_server(entry).map(sanitize_line),
                target: entry["resolved"]["target"]
                    .as_str()
                    .map_or_else(|| parameter("target"), sanitize_line),
                verdict: parameter("verdict"),
                why: parameter("why"),
            }),
        })
    }

    /// Returns the summary as earlier releases store it, which is also how reports show it.
    pub fn without_details(&self) -> AuditSummary {
        AuditSummary { details: None, ..self.clone() }
    }

    /// Returns the RTT table whose change was the only cause of this reload.
    pub(super) fn reloaded_table(&self) -> Option<&str> {
        if self.what != "reload" {
            return None;
        }
        self.parameters.strip_prefix(TABLE_PARAMETER)?.strip_prefix('=')
    }

    pub(super) fn details(&self) -> ChangeDetails {
        self.details.clone().unwrap_or_else(|| {
            let [target, verdict, why] = legacy::parse_parameters(&self.parameters).map(str::to_owned);
            ChangeDetails {
                server: legacy::parse_origin_server(&self.from).map(str::to_owned),
                target,
                verdict,
                why,
            }
        })
    }
}

/// Formats the user and the origin of a change: `ana from uid 1000`. A request that names no user is recorded
/// with its origin as the user, which is shown only once.
pub fn format_actor(user: &str, origin: &str) -> String {
    if user == origin { origin.to_owned() } else { format!("{user} from {origin}") }
}

/// Formats the request parameters of an audit log entry: `target=sin verdict=drain`.
pub fn format_request_parameters(entry: &Value) -> String {
    let params = entry["asked"].as_object().into_iter().flatten();
    let params =
        params.filter(|(key, value)| *key != "who" && !value.is_null() && **value != "" && **value != false);
    let params = params.map(|(key, value)| match value {
        Value::String(value) => format!("{key}={value}"),
        other => format!("{key}={other}"),
    });
    params.collect::<Vec<_>>().join(" ")
}

/// Alerts that fired, are still firing, or resolved together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertRecord {
    /// The name of the alerts.
    pub alert: String,
    pub event: AlertEvent,
    /// A one-line description for operators.
    pub summary: String,
    /// `None` in entries of earlier releases.
    pub subject: Option<AlertSubject>,
}

/// The outcome of a notification to a receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRecord {
    /// The receiver's name; for email, with its mailbox.
    pub receiver: String,
    #[serde(flatten)]
    pub about: AlertRecord,
    /// When the condition behind the alerts started.
    pub since_ms: u64,
    pub outcome: DeliveryOutcome,
    pub why: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryOutcome {
    /// The receiver accepted the notification.
    Delivered,
    /// The first attempt failed, and it will be retried.
    Failed,
    /// The receiver rejected the notification permanently.
    Refused,
    /// Too many notifications were queued for the receiver.
    Dropped,
}

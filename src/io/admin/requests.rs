//! The requests of the admin API. Routes deserialize them, and CLI commands serialize them.
//!
//! The audit log records the parameters as they were sent, so a field that is omitted when unset must stay
//! that way.

use serde::de::{Error as _, Unexpected};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use steerdns_core::observability::history::period::ReportPeriod;

/// A change requested by an operator.
#[derive(Clone, Debug)]
pub enum ChangeRequest {
    Reload(ReloadRequest),
    /// Hand over to a new server process.
    Replace(ReplaceRequest),
    Override(OverrideRequest),
    /// Publish or remove an ACME challenge.
    Challenge(ChallengeRequest),
    DeleteRecords(RecordQuery),
    /// Pin an earlier commit, or resume following the branch.
    Rollback(RollbackRequest),
    /// Make `/readyz` fail.
    Withdraw(WithdrawalRequest),
    /// Undo a withdrawal.
    Announce(WithdrawalRequest),
    StartDrill(DrillRequest),
    StopDrill(StopDrillRequest),
    RemoveServer(RemoveServerRequest),
}

/// The body of `POST /reload`. Unknown keys are ignored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReloadRequest {
    /// Whether the operator accepts emptied files and large removals. Takes precedence over `last_good`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_losses: bool,
    /// Whether to restore the last good configuration instead of reading the files on disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_good: bool,
    pub who: String,
    pub why: String,
}

/// The body of `POST /replace`. Unknown keys are ignored, because the command is usually of a later release
/// than the server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceRequest {
    /// How long the new process may take to load the configuration, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    pub who: String,
    pub why: String,
}

/// A request from `steerdns drain`, `down`, `up` or `clear`, or from the API.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OverrideRequest {
    /// The nodes to override. See [`NodeSelector`](steerdns_core::health::overrides::NodeSelector).
    pub target: String,
    /// `drain`, `down`, `up`, or `clear`.
    pub verdict: String,
    /// The operator's reason. Required except for `clear`.
    #[serde(default)]
    pub why: String,
    #[serde(default)]
    pub who: String,
    /// How long the override lasts, in configuration file syntax. If empty, it lasts until cleared.
    #[serde(default, rename = "for")]
    pub length: String,
    /// When the override starts, such as `2027-01-10 02:00`, in UTC unless an offset is given. If empty, it
    /// starts now. With `clear`, it selects only the override with this `begins`, or with none if it is `now`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub at: String,
    /// Whether the override applies only to this nameserver instead of the whole fleet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub here: bool,
    /// Whether the operator confirms the override even if a service loses its last node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub yes: bool,
    /// Whether `clear` keeps the overrides that have not started yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_scheduled: bool,
}

/// The query of `DELETE /overrides`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClearOverrideRequest {
    pub target: String,
    /// Whether to clear only an override that applies to this nameserver alone.
    #[serde(deserialize_with = "query_flag")]
    pub here: bool,
    #[serde(deserialize_with = "query_flag", skip_serializing_if = "std::ops::Not::not")]
    pub keep_scheduled: bool,
    pub who: String,
    pub why: String,
}

/// The body of `POST /challenges`, or the query of `DELETE /challenges`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChallengeRequest {
    /// The certificate's name, with or without `*.`, or the `_acme-challenge` name below it.
    pub name: String,
    /// The challenge text. If empty, the request applies to all challenges of the name.
    #[serde(default)]
    pub text: String,
    /// Whether to publish the challenge (the default) or remove it. Not serialized, because the HTTP method
    /// implies it.
    #[serde(default = "default_publish", rename = "stands", skip_serializing)]
    pub publish: bool,
    #[serde(default)]
    pub who: String,
    #[serde(default)]
    pub why: String,
}

/// The query of `GET /records`, which also selects the records for `DELETE /records`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordQuery {
    /// The owner name.
    pub name: Option<String>,
    /// Whether names below `name` also match.
    #[serde(deserialize_with = "query_flag", skip_serializing_if = "std::ops::Not::not")]
    pub below: bool,
    #[serde(rename = "type")]
    pub rtype: Option<String>,
    /// The writer: a cluster, `keys` or `acme`.
    pub by: Option<String>,
    /// The RDATA in zone file format.
    pub data: Option<String>,
}

/// A request from `steerdns rollback` or the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The commit ID or a prefix of it. If empty, the good commit before the active one.
    #[serde(default)]
    pub commit: String,
    /// Resume following the branch instead of pinning a commit.
    #[serde(default)]
    pub resume: bool,
    #[serde(default)]
    pub why: String,
    #[serde(default)]
    pub who: String,
    /// Whether the rollback applies only to this nameserver instead of the whole fleet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub here: bool,
    /// Whether the operator accepts what the commit removes. Without this, a commit that empties files is
    /// rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_losses: bool,
}

/// The body of `POST /withdrawal`, or the query of `DELETE /withdrawal`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WithdrawalRequest {
    pub who: String,
    /// The operator's reason. Required to withdraw the nameserver.
    pub why: String,
}

/// A request to start a drill, from `steerdns drill --real` or the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// The nodes to fail. See [`NodeSelector`](steerdns_core::health::overrides::NodeSelector).
    pub kill: Vec<String>,
    /// How long the drill lasts, in configuration file syntax. At most
    /// [`MAX_DRILL_DURATION`](steerdns_core::health::drill::MAX_DRILL_DURATION).
    #[serde(rename = "for")]
    pub length: String,
    #[serde(default)]
    pub who: String,
    #[serde(default)]
    pub why: String,
    /// Start even if clients of a service would get no healthy node. Defaults to false.
    #[serde(default)]
    pub force: bool,
    /// Report the effect without starting the drill. Defaults to false.
    #[serde(default)]
    pub dry: bool,
}

/// The query of `DELETE /drill`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StopDrillRequest {
    /// The drill's ID, or `None` if it is missing or not a number.
    #[serde(deserialize_with = "query_number")]
    pub id: Option<u64>,
    pub who: String,
    pub why: String,
}

/// The body of `POST /fleet/remove`. Unknown keys are ignored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveServerRequest {
    pub server: String,
    pub who: String,
    pub why: String,
}

/// Selects the service and record type of a world map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapRequest {
    /// The service. `None` selects the one with the highest demand.
    pub service: Option<String>,
    /// `A` (the default) or `AAAA`.
    pub rtype: Option<String>,
}

/// A request for a page of a server's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRequest {
    /// The name of a fleet member, or `None` for this server.
    pub server: Option<String>,
    pub period: ReportPeriod,
    /// Where the page starts: 0, or the previous page's `next`.
    pub cursor: u64,
}

/// A load report pushed by a node.
#[derive(Clone, Debug, PartialEq)]
pub struct PushedLoad {
    pub reporter: LoadReporter,
    /// The fraction of the node's capacity that is in use.
    pub utilization: f64,
}

/// How a load report identifies its node.
#[derive(Clone, Debug, PartialEq)]
pub enum LoadReporter {
    /// By cluster key and node key.
    Node { cluster: String, node: String },
    /// By the device ID and IP address in an SRS heartbeat. The ID is matched as a node key, with or without
    /// the cluster key; failing that, the address is matched.
    SrsDevice(String, String),
}

/// Encodes a request as a URL query string. Fields that are `None` are omitted.
pub fn to_query_string(request: &impl Serialize) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let params = serde_json::to_value(request).unwrap_or_default();
    for (key, value) in params.as_object().into_iter().flatten() {
        match value {
            Value::Null => continue,
            Value::String(text) => query.append_pair(key, text),
            other => query.append_pair(key, &other.to_string()),
        };
    }
    query.finish()
}

/// Parses a flag in a query string, in any letter case.
pub(super) fn parse_flag(text: &str) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        "true" | "1" => Some(true),
        "false" | "0" | "no" | "off" | "" => Some(false),
        _ => None,
    }
}

fn query_flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_flag(&text).ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &"`true` or `false`"))
}

/// Deserializes a number in a query string. Any other value counts as missing.
fn query_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(String::deserialize(deserializer)?.parse().ok())
}

fn default_publish() -> bool {
    true
}

//! The server functions that admin routes call, from both the admin listener and the control socket.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::events::EventLog;
use super::token_auth::TokenAuthenticator;
use crate::authority::impact::coverage_map::CoverageMap;
use crate::base::metrics::Exposition;
use crate::observability::alert::message::format_rfc3339;
use crate::observability::history::period::ReportPeriod;
use crate::observability::status::{OverrideStatus, ServerStatus, TargetStatus};

/// A future that resolves to a JSON response or an error message.
pub type JsonFuture = Pin<Box<dyn Future<Output = Result<Value, String>> + Send>>;

/// The nodes that match a selector, or an error message if the selector is invalid.
pub type NodesResult = Result<Vec<TargetStatus>, String>;

/// The server functions that admin routes call. `check_ready`, `history`, `drill`, `apply_change` and
/// `report_load` run on the request's task and must not block. The others run on their own threads.
#[derive(Clone)]
pub struct AdminBackend {
    /// Lowercase host names that the listener accepts in addition to IP addresses and `localhost`.
    pub allowed_hosts: Arc<[String]>,
    /// Checks the tokens sent to the admin listener.
    pub authenticator: Arc<TokenAuthenticator>,
    /// Recent events.
    pub events: Arc<EventLog>,
    /// Collects all metrics.
    pub metrics: Arc<dyn Fn() -> Exposition + Send + Sync>,
    /// Checks whether the server is ready. The error says why it is not.
    pub check_ready: Arc<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// Returns the full server state for `/status`.
    pub status: Arc<dyn Fn() -> ServerStatus + Send + Sync>,
    /// Returns the overrides that operators set at run time, as in `/status`.
    pub overrides: Arc<dyn Fn() -> Vec<OverrideStatus> + Send + Sync>,
    /// Returns all nodes, or those that match a selector, as in `/status`.
    pub nodes: Arc<dyn Fn(Option<String>) -> NodesResult + Send + Sync>,
    /// Returns the compiled configuration.
    pub plan: Arc<dyn Fn() -> Value + Send + Sync>,
    /// Explains a DNS answer. The argument is a URL query string, which also selects the format. May be slow,
    /// and reads the disk.
    pub explain: Arc<dyn Fn(String) -> Result<String, String> + Send + Sync>,
    /// Computes the world map of which cluster serves which locations. May be slow, and reads the disk.
    pub routing_map: Arc<dyn Fn(MapRequest) -> Result<CoverageMap, String> + Send + Sync>,
    /// Returns the dynamic records that a URL query string selects, as JSON. There may be hundreds of
    /// thousands.
    pub dynamic_records: Arc<dyn Fn(String) -> Result<Vec<u8>, String> + Send + Sync>,
    /// Returns the given number of most recent audit log entries, oldest first. Reads the disk.
    pub audit_entries: Arc<dyn Fn(usize) -> Result<Value, String> + Send + Sync>,
    /// Returns a page of the history of this server or of another fleet member.
    pub history: Arc<dyn Fn(HistoryRequest) -> JsonFuture + Send + Sync>,
    /// Returns the report of the drill with this ID, or of the latest drill. A drill ends early unless it is
    /// polled by ID.
    pub drill: Arc<dyn Fn(Option<u64>) -> JsonFuture + Send + Sync>,
    /// Applies a change and records it, with its outcome, in the audit log.
    pub apply_change: Arc<dyn Fn(ChangeRequest, AuditActor) -> JsonFuture + Send + Sync>,
    /// Accepts a load report from a node.
    pub report_load: Arc<dyn Fn(PushedLoad) -> Result<(), LoadReportError> + Send + Sync>,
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
    /// The period that the report covers.
    pub period: ReportPeriod,
    /// Where the page starts: 0, or the previous page's `next`.
    pub cursor: u64,
}

/// A change requested by an operator.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangeRequest {
    /// The kind of change.
    pub action: AdminAction,
    /// The request parameters: a JSON object, with the operator's name in `who`.
    pub params: Value,
}

/// The kind of change that an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminAction {
    /// Reload the configuration.
    Reload,
    /// Set an override.
    SetOverride,
    /// Clear an override.
    ClearOverride,
    /// Publish an ACME challenge.
    AddChallenge,
    /// Remove an ACME challenge.
    RemoveChallenge,
    /// Delete dynamic records.
    DeleteRecords,
    /// Pin an earlier commit, or resume following the branch.
    Rollback,
    /// Start a drill.
    StartDrill,
    /// End a drill.
    EndDrill,
    /// Remove a server from the fleet.
    RemoveServer,
}

/// The maximum length of an outcome in the audit log.
const MAX_OUTCOME_CHARS: usize = 2000;

/// Who requested a change, and from where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditActor {
    /// The name in the request, the token's name, or both. Defaults to the origin. On the control socket the
    /// name is not authenticated.
    pub name: String,
    /// Where the request came from, which the sender cannot choose: an IP address, `uid 1000`, `signal`,
    /// `files`, `repository` or `fleet`.
    pub origin: String,
    /// The name of the token that was presented.
    pub token_name: Option<Arc<str>>,
}

impl AuditActor {
    /// Returns the actor for a change that the server makes by itself. `origin` names the trigger.
    pub fn system(origin: &str) -> AuditActor {
        AuditActor { name: "steerdns".into(), origin: origin.into(), token_name: None }
    }

    /// Builds the audit log entry for an `action` that this actor requested with `params` at `unix_time`.
    pub fn audit_entry(
        &self,
        unix_time: Duration,
        action: &str,
        params: &Value,
        outcome: &Result<String, String>,
    ) -> Value {
        let (Ok(message) | Err(message)) = outcome;
        let message: String = message.trim_end().chars().take(MAX_OUTCOME_CHARS).collect();
        json!({
            "at": format_rfc3339(unix_time), "who": self.name, "from": self.origin, "token": self.token_name.as_deref(),
            "what": action, "asked": params, "done": outcome.is_ok(), "outcome": message,
        })
    }
}

/// A load report pushed by a node.
#[derive(Clone, Debug, PartialEq)]
pub struct PushedLoad {
    /// The reporting node.
    pub reporter: LoadReporter,
    /// The fraction of the node's capacity that is in use.
    pub utilization: f64,
}

/// How a load report identifies its node.
#[derive(Clone, Debug, PartialEq)]
pub enum LoadReporter {
    /// By cluster key and node key.
    Node {
        /// The cluster's key.
        cluster: String,
        /// The node's key.
        node: String,
    },
    /// By the device ID and IP address in an SRS heartbeat. The ID is matched as a node key, with or without
    /// the cluster key; failing that, the address is matched.
    SrsDevice(String, String),
}

/// Why a load report was rejected.
#[derive(Clone, Debug, PartialEq)]
pub enum LoadReportError {
    /// No such node.
    UnknownNode(String),
    /// Load balancing is disabled, so the report would have no effect.
    BalancingDisabled(String),
    /// The value is invalid.
    InvalidValue(String),
}

//! The interface between the admin routes and the server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};

use super::error::AdminError;
use super::events::EventLog;
use super::explain_request::ExplainRequest;
use super::override_preview::{OverrideAction, OverridePreview};
use super::requests::{ChangeRequest, HistoryRequest, MapRequest, PushedLoad, RecordQuery};
use super::responses::{ChangeResponse, DrillStatus, ListedRecord, ReplaceStatus};
use super::token_auth::TokenAuthenticator;
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::authority::publisher::live_state::LiveState;
use steerdns_core::base::metrics::Exposition;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::explain::AnswerExplanation;
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_core::observability::history::entry::HistoryPage;
use steerdns_core::observability::series::view::{SeriesRequest, SeriesView};
use steerdns_core::observability::status::node_survey::PendingNode;
use steerdns_core::observability::status::{OverrideStatus, ServerStatus, TargetStatus};

/// The backend that the admin listener and the control socket share.
pub type SharedBackend = Arc<dyn AdminBackend>;

/// The server functions that admin routes call. The accessors, `check_ready`, `report_load`,
/// `log_rejected_heartbeat` and the async methods run on the request's task and must not block. The others run
/// on their own threads.
#[async_trait]
pub trait AdminBackend: Send + Sync {
    /// Returns the lowercase host names that the listener accepts in addition to IP addresses and
    /// `localhost`.
    fn allowed_hosts(&self) -> &[String];

    fn authenticator(&self) -> &TokenAuthenticator;

    fn events(&self) -> &Arc<EventLog>;

    fn metrics(&self) -> Exposition;

    /// Checks whether the server is ready. The error says why it is not.
    fn check_ready(&self) -> Result<(), AdminError>;

    fn status(&self) -> ServerStatus;

    /// Returns the overrides that operators set at run time, as in `/status`.
    fn overrides(&self) -> Vec<OverrideStatus>;

    /// Predicts which clients `action` would move. Changes nothing, and fails if the change itself would be
    /// rejected. May be slow.
    fn preview_override(
        &self,
        action: OverrideAction,
        target: &str,
        at: &str,
    ) -> Result<OverridePreview, AdminError>;

    /// If the node selector `target` is given, includes only the nodes that match it.
    fn nodes(&self, target: Option<&str>) -> Result<Vec<TargetStatus>, AdminError>;

    /// Returns the nodes matching `target` that are out of rotation on any connected member, or have passed no probe that
    /// started within `max_probe_age`.
    async fn pending_nodes(
        &self,
        target: &str,
        max_probe_age: Duration,
    ) -> Result<Vec<PendingNode>, AdminError>;

    /// Returns the active configuration in its compiled form (the plan), as JSON for `GET /plan`.
    fn plan(&self) -> Value;

    /// Explains a DNS answer. May be slow, and reads the disk.
    fn explain(&self, request: &ExplainRequest) -> Result<AnswerExplanation, AdminError>;

    /// Computes the world map of which cluster serves which locations. May be slow, and reads the disk.
    fn routing_map(&self, request: &MapRequest) -> Result<CoverageMap, AdminError>;

    /// Fails if `request` names a cluster that is not configured and has no data.
    fn series(&self, request: &SeriesRequest) -> Result<SeriesView, AdminError>;

    /// Returns the dynamic records that match `query`. There may be hundreds of thousands.
    fn dynamic_records(&self, query: &RecordQuery) -> Result<Vec<ListedRecord>, AdminError>;

    /// Returns the latest `count` audit log entries, oldest first. They are returned as stored, because
    /// another release may have written them. Reads the disk.
    fn audit_entries(&self, count: usize) -> Result<Vec<Value>, AdminError>;

    /// Returns the index of the events and node outages in this server's history. Reads a bounded amount from
    /// the disk: only what was written since the previous call.
    fn activity(&self) -> Result<Arc<ActivityIndex>, AdminError>;

    /// Returns a page of the history of this server or of another fleet member.
    async fn history(&self, request: HistoryRequest) -> Result<HistoryPage, AdminError>;

    /// Returns the status of the drill with this ID, or of the latest drill. A drill ends early unless it is
    /// polled by ID.
    async fn poll_drill(&self, id: Option<u64>) -> Result<DrillStatus, AdminError>;

    /// Returns the state that answers are currently based on, from which commands such as `drill --live`
    /// start their predictions.
    async fn live_state(&self) -> Result<LiveState, AdminError>;

    /// Returns the state of the current or latest handover to a new server process (`steerdns replace`).
    fn replace_status(&self) -> ReplaceStatus;

    /// Applies a change and records it, with its outcome, in the audit log. Completes even if the future is
    /// dropped.
    async fn apply_change(
        self: Arc<Self>,
        request: ChangeRequest,
        audit: AuditContext,
    ) -> Result<ChangeResponse, AdminError>;

    /// Records a change request that could not be deserialized in the audit log, under the name `action`.
    async fn audit_malformed_change(&self, action: &'static str, audit: AuditContext, error: &AdminError);

    /// Accepts a load report from a node.
    fn report_load(&self, report: &PushedLoad) -> Result<(), AdminError>;

    /// Logs why an SRS heartbeat was rejected, with a rate limit. `reason` must not contain the token.
    fn log_rejected_heartbeat(&self, client: IpAddr, reason: &str);
}

/// What the audit log records about a change request, in addition to its outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditContext {
    pub actor: AuditActor,
    /// The parameters as received, including unknown keys. Handlers read the typed request instead.
    pub params: Value,
}

impl AuditContext {
    /// For a change that the server makes by itself. `origin` names what triggered it.
    pub fn system(origin: &str) -> AuditContext {
        AuditContext { actor: AuditActor::system(origin), params: Value::Null }
    }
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
    /// `files`, `repository`, `fleet` or `eviction`.
    pub origin: String,
    /// The name of the token that was presented.
    pub token_name: Option<Arc<str>>,
    /// The fleet member from which the change was replicated.
    pub server: Option<String>,
}

impl AuditActor {
    /// Returns the audit log identity, `steerdns`, for a change that the server makes by itself. `origin`
    /// names what triggered the change.
    pub fn system(origin: &str) -> AuditActor {
        AuditActor::new("steerdns".into(), origin.into())
    }

    /// Returns an actor on this server that presented no token.
    pub fn new(name: String, origin: String) -> AuditActor {
        AuditActor { name, origin, token_name: None, server: None }
    }

    /// Returns the actor for a change that `name` made on the fleet member `server`.
    pub fn on_peer(name: &str, server: &str) -> AuditActor {
        // The origin is a released value, and the reports of earlier releases parse it.
        AuditActor { server: Some(server.into()), ..AuditActor::new(name.into(), format!("server {server}")) }
    }

    /// `outcome` is the success or error message.
    pub fn audit_entry(
        &self,
        unix_time: Duration,
        action: &str,
        params: &Value,
        outcome: &Result<String, String>,
    ) -> Value {
        let (Ok(message) | Err(message)) = outcome;
        let message: String = message.trim_end().chars().take(MAX_OUTCOME_CHARS).collect();
        let mut entry = json!({
            "at": format_rfc3339(unix_time), "who": self.name, "from": self.origin, "token": self.token_name.as_deref(),
            "what": action, "asked": params, "done": outcome.is_ok(), "outcome": message,
        });
        if let Some(server) = &self.server {
            entry["server"] = server.as_str().into();
        }
        entry
    }
}

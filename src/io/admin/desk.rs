//! The functions of the server that the admin's routes call, for both the admin listener and the control socket.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::events::Events;
use super::guard::Guard;
use crate::base::metrics::Exposition;
use crate::insight::alert::message::format_rfc3339;
use crate::insight::history::period::ReportPeriod;
use crate::insight::status::{OverrideStatus, ServerStatus, TargetStatus};
use crate::serving::impact::coverage_map::CoverageMap;

/// The future result of a request, or its error as a sentence.
pub type Awaited = Pin<Box<dyn Future<Output = Result<Value, String>> + Send>>;

/// The nodes that match a target, or why the target is unclear.
pub type Nodes = Result<Vec<TargetStatus>, String>;

/// The functions that routes call. `ready`, `history`, `drill`, `change` and `push` run on the task that answers, and must not block; the others run
/// on threads of their own.
#[derive(Clone)]
pub struct Desk {
    /// Host names that the listener answers for, beside addresses and `localhost`, in lower case.
    pub names: Arc<[String]>,
    /// Checks tokens of the listener.
    pub guard: Arc<Guard>,
    /// The latest events.
    pub events: Arc<Events>,
    /// All metrics.
    pub metrics: Arc<dyn Fn() -> Exposition + Send + Sync>,
    /// Whether the server is ready; else why not, as a sentence.
    pub ready: Arc<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// The whole state: `/status`.
    pub status: Arc<dyn Fn() -> ServerStatus + Send + Sync>,
    /// The overrides that operators set by command, as in `/status`.
    pub overrides: Arc<dyn Fn() -> Vec<OverrideStatus> + Send + Sync>,
    /// All nodes, or those that match a target, as in `/status`.
    pub nodes: Arc<dyn Fn(Option<String>) -> Nodes + Send + Sync>,
    /// The compiled files.
    pub plan: Arc<dyn Fn() -> Value + Send + Sync>,
    /// Explains an answer. The question is a query string, which also names the format. It may take long, and reads the disk.
    pub explain: Arc<dyn Fn(String) -> Result<String, String> + Send + Sync>,
    /// Computes the world map: which cluster serves which places. It may take long, and reads the disk.
    pub map: Arc<dyn Fn(MapOf) -> Result<CoverageMap, String> + Send + Sync>,
    /// The written records that a query string means, as JSON. There may be hundreds of thousands.
    pub records: Arc<dyn Fn(String) -> Result<Vec<u8>, String> + Send + Sync>,
    /// The newest entries of the audit log, as many as asked for, the oldest first. It reads the disk.
    pub audit: Arc<dyn Fn(usize) -> Result<Value, String> + Send + Sync>,
    /// A page of the history of this server, or of another one in its fleet.
    pub history: Arc<dyn Fn(HistoryOf) -> Awaited + Send + Sync>,
    /// The report of the drill with this ID, or of the last one. A drill ends early if nobody asks for it by ID.
    pub drill: Arc<dyn Fn(Option<u64>) -> Awaited + Send + Sync>,
    /// Makes a change, and writes it with its outcome to the audit log.
    pub change: Arc<dyn Fn(Change, By) -> Awaited + Send + Sync>,
    /// Takes the load that a node reports.
    pub push: Arc<dyn Fn(Push) -> Result<(), Refused> + Send + Sync>,
}

/// The subject of a world map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapOf {
    /// The service; `None`: the one with the greatest demand.
    pub service: Option<String>,
    /// `A`, the default, or `AAAA`.
    pub rtype: Option<String>,
}

/// A page of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryOf {
    /// The name of a server in the fleet; `None`: this server.
    pub server: Option<String>,
    /// The period of the report that needs the entries.
    pub period: ReportPeriod,
    /// Where the page begins: 0, or what the page before has as `next`.
    pub from: u64,
}

/// A change that an operator wants.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The kind of change.
    pub deed: Deed,
    /// The parameters of the request: a JSON object, with the operator's name as `who`.
    pub asked: Value,
}

/// Kinds of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deed {
    /// Reload the files.
    Reload,
    /// Set an override.
    Override,
    /// Clear an override.
    Clear,
    /// Publish the proof of an ACME client.
    Prove,
    /// Remove a proof.
    Unprove,
    /// Take written records out.
    Unwrite,
    /// Pin an earlier commit, or follow the branch again.
    Rollback,
    /// Start a drill.
    Drill,
    /// End a drill.
    EndDrill,
    /// Remove a server from the fleet.
    Remove,
}

/// The longest outcome in the audit log, in characters.
const OUTCOME_MAX: usize = 2000;

/// Who wants a change, and from where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct By {
    /// The name in the request, that of the token, or both; without any, the origin. At the control socket nothing
    /// confirms the name.
    pub who: String,
    /// The origin, which the sender cannot choose: an address, `uid 1000`, `signal`, `files`, `repository`, `fleet`.
    pub from: String,
    /// The name of the token that was shown.
    pub token: Option<Arc<str>>,
}

impl By {
    /// The server itself; `from` names the cause.
    pub fn itself(from: &str) -> By {
        By { who: "steerdns".into(), from: from.into(), token: None }
    }

    /// The entry of the audit log for a change that was asked for `at` this time since 1970.
    pub fn entry(&self, at: Duration, what: &str, asked: &Value, outcome: &Result<String, String>) -> Value {
        let (Ok(words) | Err(words)) = outcome;
        let words: String = words.trim_end().chars().take(OUTCOME_MAX).collect();
        json!({
            "at": format_rfc3339(at), "who": self.who, "from": self.from, "token": self.token.as_deref(),
            "what": what, "asked": asked, "done": outcome.is_ok(), "outcome": words,
        })
    }
}

/// The load that a node reports by itself.
#[derive(Clone, Debug, PartialEq)]
pub struct Push {
    /// The node.
    pub whose: Whose,
    /// The used share of what the node can carry.
    pub used: f64,
}

/// How a report names its node.
#[derive(Clone, Debug, PartialEq)]
pub enum Whose {
    /// By the keys of cluster and node.
    Node {
        /// The cluster's key.
        cluster: String,
        /// The node's key.
        node: String,
    },
    /// By what an SRS reports of itself: the node's key, with or without its cluster's, or else one of its addresses.
    Device(String, String),
}

/// Why a report of load is rejected.
#[derive(Clone, Debug, PartialEq)]
pub enum Refused {
    /// No such node.
    Unknown(String),
    /// Load is not balanced, so the report has no use.
    Unused(String),
    /// The value makes no sense.
    Nonsense(String),
}

//! The responses of the admin API. Routes serialize them, and CLI commands deserialize them. Missing keys get
//! defaults where the server may be an older release than the CLI.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The response to a [`ChangeRequest`](super::requests::ChangeRequest).
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum ChangeResponse {
    /// The response to every change except a drill or a handover.
    Outcome(ChangeOutcome),
    /// A drill was started, or described in a dry run.
    DrillStarted(DrillDescription),
    /// A drill was stopped.
    DrillStopped(DrillStatus),
    /// A handover to a new server process was started, or cannot work.
    Replace(ReplaceStatus),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplaceState {
    /// This process has not been part of a handover.
    #[default]
    Idle,
    /// A handover is in progress.
    Running,
    /// This process has taken over, and the old one has stopped answering.
    Succeeded,
    /// The new process failed, and this one is still serving.
    Failed,
    /// The request was rejected because a handover cannot work for this server.
    Unsupported,
}

/// The response to `GET /replace` and `POST /replace`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceStatus {
    pub state: ReplaceState,
    /// The message for the operator. Empty until the handover has ended.
    pub outcome: String,
    /// The ID of the process that responded.
    pub pid: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeOutcome {
    /// The message for the operator.
    pub outcome: String,
    /// Set for overrides and pins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved: Option<ResolvedParameters>,
}

impl From<String> for ChangeOutcome {
    fn from(outcome: String) -> ChangeOutcome {
        ChangeOutcome { outcome, resolved: None }
    }
}

/// What the server resolved the parameters of a change to. The audit log also records this.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvedParameters {
    /// An override's target, as `/overrides` lists it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// A scheduled override's start, as `/overrides` lists it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begins: Option<String>,
    /// The full ID of the commit that a rollback pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// A dynamic record, as `/records` lists it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedRecord {
    /// The owner name.
    pub name: String,
    #[serde(rename = "type")]
    pub rtype: String,
    /// The TTL as the client set it, in seconds. Steered answers use the TTL of `[dynamic.service]`.
    pub ttl_s: u32,
    /// The RDATA in zone file format.
    pub data: String,
    /// The cluster that owns the record, `keys` for an ordinary record, or `acme` for an ACME challenge.
    pub by: String,
    /// Whether the record is steered by client location and health.
    pub steered: bool,
    /// Why the record is not served, or `None` if it is.
    pub unserved: Option<String>,
    /// The TSIG key or the operator that last wrote the RRset.
    pub who: String,
    /// Where the last write to the RRset came from.
    pub from: String,
    /// The nameserver that accepted the last write to the RRset. Empty outside a fleet.
    pub server: String,
    /// When the RRset was last written, in RFC 3339 format.
    pub at: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrillState {
    /// The drill has only been described, not started.
    #[default]
    Dry,
    /// The probes of the drilled nodes are failing.
    Running,
    Over,
}

/// The response to `POST /drill`: what the drill affects, and how to measure it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillDescription {
    pub state: DrillState,
    /// The ID with which to poll and stop the drill. `None` in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The node selectors, resolved against the inventory.
    pub kill: Vec<String>,
    /// The matching nodes, as `cluster/node`.
    pub nodes: Vec<String>,
    /// The addresses of these nodes that are in rotation.
    pub addresses: Vec<String>,
    /// The other addresses, which the drill cannot measure, as `cluster/node address`.
    #[serde(rename = "not_in_answers")]
    pub not_in_rotation: Vec<String>,
    #[serde(rename = "for_s")]
    pub duration_secs: f64,
    /// The services that use these nodes.
    pub services: Vec<DrillService>,
    /// The services whose clients get no healthy node during the drill.
    #[serde(rename = "left")]
    pub unserved: Vec<String>,
    /// Queries whose answers contain the drilled nodes.
    #[serde(rename = "questions")]
    pub queries: Vec<DrillTestQuery>,
    /// Where to send these queries.
    #[serde(rename = "asked_at")]
    pub query_addr: Option<SocketAddr>,
}

/// A service that a drill affects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillService {
    /// The name and record type.
    pub service: String,
    /// The TTL of its answers.
    #[serde(rename = "ttl_s")]
    pub ttl_secs: u32,
}

/// A DNS query with which a client can measure a drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillTestQuery {
    pub name: String,
    /// `A` or `AAAA`.
    #[serde(rename = "type")]
    pub rtype: String,
    /// The TTL of the answer.
    #[serde(rename = "ttl_s")]
    pub ttl_secs: u32,
    /// The client subnet to send, as `address/prefix length`.
    pub client: Option<String>,
}

/// The response to `GET /drill` and `DELETE /drill`. All times count from the start of the drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillStatus {
    pub state: DrillState,
    /// When this status was taken.
    #[serde(rename = "elapsed_s")]
    pub elapsed_secs: f64,
    /// When the drill ended.
    #[serde(rename = "ended_s")]
    pub ended_secs: Option<f64>,
    #[serde(rename = "why")]
    pub end_reason: Option<String>,
    /// The probe targets that are expected to fail.
    pub targets: Vec<DrillTargetTimes>,
    /// The addresses that were in rotation when the drill started.
    pub addresses: Vec<DrillAddressTimes>,
}

/// When a probe target's verdict changed during a drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillTargetTimes {
    pub cluster: String,
    pub node: String,
    pub address: String,
    pub check: String,
    /// When the target became suspect.
    #[serde(rename = "suspect_s")]
    pub suspect_secs: Option<f64>,
    /// When the target went down.
    #[serde(rename = "down_s")]
    pub down_secs: Option<f64>,
    /// When the target recovered after the drill.
    #[serde(rename = "up_s")]
    pub up_secs: Option<f64>,
}

/// When an address left and rejoined the rotation during a drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillAddressTimes {
    pub address: String,
    /// When it was removed from DNS responses.
    #[serde(rename = "removed_s")]
    pub removed_secs: Option<f64>,
    /// When it returned after the drill.
    #[serde(rename = "back_s")]
    pub restored_secs: Option<f64>,
}

//! The server status as returned by `/status`. The server fills in these types; the dashboard, `status`,
//! `nodes` and `top` read them. Missing keys get default values, so that a command can read the response of
//! an older server.

mod cluster;
mod cluster_traffic;
mod drain;
mod drain_clients;
mod drain_tracker;
mod inventory;
pub mod node_survey;
mod readiness;

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::cluster::{
    ClusterLoadStatus, ClusterStatus, NodeOverrideStatus, NodeStateCounts, NodeStatus, TargetStatus,
};
pub use self::cluster_traffic::ClusterTraffic;
pub use self::drain::{DrainProgress, format_client_count};
pub use self::drain_tracker::{DrainInputs, DrainTracker, SteeringDrainTiming};
pub use self::inventory::InventoryStatus;
use super::alert::condition::AlertLabel;
use super::alert::condition::viewer_impact::ViewerImpact;
use super::alert::condition::withdrawal::Withdrawal;
use crate::authority::plan::Plan;
use crate::observability::alert::summary::{ActiveProblem, ProblemSummary};
use crate::observability::shares::QueryShareWindow;

/// A string from a fixed set of values.
pub type StatusKeyword = Cow<'static, str>;

/// The JSON response of `/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerStatus {
    /// Whether viewers are served, and the most severe problem. This is the first key, so that people see it
    /// first in the raw JSON.
    pub summary: String,
    /// The server's name: its NSID.
    pub server: Option<String>,
    pub version: String,
    pub uptime_s: u64,
    /// How many seconds ago the active configuration was loaded.
    pub loaded_s_ago: u64,
    /// The names of the active alert receivers.
    pub receivers: Vec<Arc<str>>,
    pub commit: Option<CommitStatus>,
    pub repository: Option<RepositoryStatus>,
    /// Whether the server is waiting for its first probe results.
    pub warming: bool,
    /// The operator's request that makes `/readyz` fail, if any.
    pub withdrawn: Option<Withdrawal>,
    /// Whether the server is waiting for `shutdown_delay` to pass before it stops.
    pub shutting_down: bool,
    /// For how many seconds the server has considered itself isolated.
    pub doubting_s: Option<u64>,
    /// How many seconds probes and verdicts are delayed, if the delay is significant.
    pub probes_behind_s: Option<f64>,
    pub udp: UdpEngineStatus,
    #[serde(flatten)]
    pub account: ProblemSummary,
    /// All alerts with their stages, including those that are pending, inhibited or ending.
    pub alerts: Vec<ActiveProblem>,
    /// The number of queries answered since startup.
    pub answered: u64,
    /// Steered answers by cluster and reason.
    pub answers_by_cluster: Vec<ClusterAnswerCount>,
    /// The period that the clusters' shares of queries cover; `None` if there are too few queries, so that
    /// their shares are of address space.
    pub share_window: Option<QueryShareWindow>,
    /// The same period, even if it has too few queries.
    pub recent_queries: QueryShareWindow,
    /// Recent reports from players; `None` without `[https]`.
    pub players: Option<Vec<PlayerReportStatus>>,
    pub zones: Vec<ZoneStatus>,
    pub services: Vec<ServiceStatus>,
    /// The clusters, in configuration order.
    pub clusters: Vec<ClusterStatus>,
    /// The demand that exceeds the capacity of all eligible clusters.
    pub capacity_short: f64,
    /// Present only with load balancing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_thresholds: Option<LoadThresholds>,
    /// The overrides that operators set at runtime.
    pub overrides: Vec<OverrideStatus>,
    /// The changed settings of steerdns.toml that take effect only after a restart, such as `listen`.
    pub restart_required: Vec<String>,
    /// State files that cannot be written.
    pub unwritten: Vec<FileFaultStatus>,
    /// The clusters that get their nodes from an inventory.
    pub inventories: Vec<InventoryStatus>,
    /// Third-party files that are unusable.
    pub unusable: Vec<FileFaultStatus>,
    /// The nameservers of the fleet; `null` if the server is not in a fleet.
    pub fleet: Value,
}

/// `low` and `high` in `[balance]`, as fractions of capacity.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LoadThresholds {
    pub low: f64,
    pub high: f64,
}

impl LoadThresholds {
    /// Returns `None` without load balancing.
    pub fn from_plan(plan: &Plan) -> Option<LoadThresholds> {
        let watermarks = plan.balance?.watermarks;
        Some(LoadThresholds { low: watermarks.low(), high: watermarks.high() })
    }
}

/// The engine that answers UDP queries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UdpEngineStatus {
    /// A value of `[udp] engine` other than `auto`.
    pub engine: StatusKeyword,
    /// The XDP interface and mode, while XDP is answering.
    pub xdp: Option<String>,
    /// Why XDP is not in use although it is configured.
    pub why_not_xdp: Option<String>,
    /// While XDP is answering, why some traffic uses regular sockets or a slower mode.
    pub xdp_restrictions: Vec<String>,
}

/// The commit of the active configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CommitStatus {
    pub id: Arc<str>,
    /// Whether the configuration files differ from the commit.
    pub modified: bool,
}

/// The status of the tracked git repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RepositoryStatus {
    pub branch: Arc<str>,
    /// The active commit.
    pub in_force: Arc<str>,
    /// The newest commit of the branch.
    pub newest: Option<Arc<str>>,
    /// When the repository was last fetched (RFC 3339).
    pub fetched: Option<String>,
    /// Why the repository cannot be fetched.
    pub unreached: Option<FetchFailureStatus>,
    /// Why the newest commit was rejected.
    pub refused: Option<RejectedCommitStatus>,
    pub pinned: Option<PinnedCommitStatus>,
    /// Previously active commits.
    pub good: Vec<Arc<str>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FetchFailureStatus {
    /// When fetching started to fail (RFC 3339).
    pub since: String,
    /// How many fetches have failed in a row.
    pub times: u64,
    pub what: Arc<str>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RejectedCommitStatus {
    pub commit: Arc<str>,
    /// When the server started rejecting commits (RFC 3339).
    pub since: String,
    /// The first error.
    pub what: Arc<str>,
    /// The number of additional errors.
    pub others: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PinnedCommitStatus {
    pub commit: Arc<str>,
    /// When the commit was pinned (RFC 3339).
    pub since: String,
    pub who: Arc<str>,
    pub why: Arc<str>,
}

/// The number of answers that pointed to one cluster for one reason.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterAnswerCount {
    pub cluster: String,
    pub reason: StatusKeyword,
    /// The number of such answers since startup.
    pub answers: u64,
}

/// Reports from the players in one country about one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlayerReportStatus {
    pub cluster: Arc<str>,
    /// The country code, if known.
    pub country: Option<String>,
    pub reports: u64,
    /// The mean throughput.
    pub bits_per_s: Option<f64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ZoneStatus {
    /// The zone's apex.
    pub zone: String,
    pub serial: u32,
    /// What secondaries get: `health` or `plan`.
    pub export: Option<StatusKeyword>,
    pub signed: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceStatus {
    pub service: String,
    pub policy: Arc<str>,
    pub ttl_s: u32,
    /// Whether the service has no healthy node in at least one address family.
    pub all_down: bool,
    /// Whether the service steers no AAAA queries. Present only if `true`.
    #[serde(rename = "ipv4_only", skip_serializing_if = "std::ops::Not::not")]
    pub is_ipv4_only: bool,
}

/// An override that an operator set at runtime.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OverrideStatus {
    pub target: String,
    /// The addresses of the machine from an inventory that the override stays with, if any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<std::net::IpAddr>,
    /// `drain`, `down` or `up`.
    pub verdict: StatusKeyword,
    pub why: Arc<str>,
    pub who: Arc<str>,
    /// How many seconds ago the override was set.
    pub age_s: u64,
    /// The scheduled start of the override (RFC 3339), or `None` if it started immediately.
    pub begins: Option<String>,
    /// The seconds until the override starts, or `None` if it is active.
    pub begins_in_s: Option<u64>,
    /// The seconds until the override expires, or `None` if it lasts until it is cleared.
    pub ends_in_s: Option<u64>,
    /// Whether the override applies to all nameservers of the fleet.
    pub fleet: bool,
    /// What applies instead of the target since a rename.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub current_targets: Vec<String>,
    /// The nodes that the target matches, as `cluster/node`.
    pub nodes: Vec<String>,
    /// The number of machines, if some of `nodes` are the same machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machines: Option<usize>,
    /// Which of `nodes` have their own override in the configuration.
    pub in_files: Vec<String>,
    /// Set for a drain of some clients, which matches no node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub market: Option<MarketStatus>,
    #[serde(rename = "kept", default = "assume_persisted")]
    pub is_persisted: bool,
    /// What remains before the nodes can be stopped. `None` for an `up` override, or if its nodes are gone.
    pub progress: Option<DrainProgress>,
}

fn assume_persisted() -> bool {
    true
}

/// A file that cannot be written or used.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FileFaultStatus {
    pub file: Arc<str>,
    /// When the fault started (RFC 3339).
    pub since: String,
    pub what: Arc<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MarketStatus {
    /// In the syntax of `--for-clients`.
    pub clients: String,
    /// The keys of the clusters that these clients avoid.
    pub clusters: Vec<String>,
}

/// The part of the fleet's status that the dashboard and the commands show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct FleetStatus {
    /// This nameserver's name.
    pub server: String,
    /// Whether this nameserver receives nothing from any other.
    pub alone: bool,
    /// Why this nameserver is excluded from its fleet, or `None` if it is a member.
    pub outside: Option<String>,
    /// When it was excluded (RFC 3339), or empty.
    pub outside_since: String,
    /// What differs between the nameservers: `files`, `databases`, `verdicts`.
    pub differ: Vec<String>,
    /// All nameservers of the fleet, this one first.
    pub servers: Vec<NameserverStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NameserverStatus {
    pub server: String,
    /// Whether this server is receiving messages from the nameserver.
    pub heard: bool,
    /// How many seconds ago the nameserver was last seen, or `None` if never.
    pub heard_s_ago: Option<u64>,
    /// How many operator changes the nameserver is missing.
    pub lacks: u64,
    /// The entries of [`FleetStatus::differ`] in which this nameserver is the exception.
    pub differs: Vec<String>,
    /// How many overrides apply only to the nameserver.
    pub local_overrides: usize,
    /// How far the nameserver's clock is ahead of this server's.
    pub clock_ahead_s: f64,
    /// The commit of the nameserver's configuration.
    pub commit: Option<String>,
    /// The digest of the nameserver's zone records and the networks in its rules, or an empty string if it is unknown.
    pub zone_records: String,
    /// The digest of the nameserver's effective settings, or an empty string if it is unknown.
    pub settings: String,
    /// The digest of the nameserver's databases.
    pub geoip: String,
    /// The digest of the nameserver's health status of all nodes.
    pub verdicts: String,
    /// The digest of the nameserver's dynamic records, or an empty string if it is unknown.
    pub records: String,
    /// The nameserver's probe region, or an empty string if it has none.
    pub region: String,
    pub version: String,
}

impl NameserverStatus {
    pub fn has_same_config(&self, other: &NameserverStatus) -> bool {
        let agree = |ours: &str, theirs: &str| ours.is_empty() || theirs.is_empty() || ours == theirs;
        agree(&self.zone_records, &other.zone_records) && agree(&self.settings, &other.settings)
    }
}

impl FleetStatus {
    /// Names what differs between the nameservers: the entries of `differ`, and local overrides.
    pub fn describe_differences(&self) -> Vec<&str> {
        let has_local_overrides =
            self.servers.len() > 1 && self.servers.iter().any(|server| server.local_overrides > 0);
        let labels = self.differ.iter().map(|aspect| FleetStatus::difference_label(aspect));
        labels.chain(has_local_overrides.then_some("local overrides")).collect()
    }

    /// Returns the display name of an entry of `differ`.
    pub fn difference_label(aspect: &str) -> &str {
        match aspect {
            "files" => "configuration",
            "databases" => "GeoIP databases",
            "verdicts" => "health status",
            "records" => "dynamic records",
            other => other,
        }
    }
}

impl ServerStatus {
    /// Returns `None` if the server is not in a fleet.
    pub fn parse_fleet(&self) -> Option<FleetStatus> {
        (!self.fleet.is_null()).then(|| FleetStatus::deserialize(&self.fleet).unwrap_or_default())
    }

    /// Returns the impact of `problem`, to follow the word "clients". Returns `None` instead of "are not affected"
    /// while clients of the problem's cluster are elsewhere, or of any cluster if it has none, because that would read as a
    /// statement about those too.
    pub fn describe_impact(&self, problem: &ActiveProblem) -> Option<&'static str> {
        let subject = problem.labels.get(AlertLabel::Cluster.name());
        let mut clusters =
            self.clusters.iter().filter(|cluster| subject.is_none_or(|key| cluster.has_name(key)));
        let is_misleading =
            problem.viewers == ViewerImpact::Unaffected && clusters.any(|cluster| cluster.bypass.is_some());
        if is_misleading { None } else { Some(problem.viewers.description()) }
    }
}

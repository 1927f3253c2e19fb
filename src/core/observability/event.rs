//! What can happen on a server. An event's message, log line, JSON and history entry all derive from its
//! [`EventPayload`], and readers decide by the payload, never by the message.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::authority::publisher::changes::MembershipEvent;
use crate::authority::rerank::quality_moves::QualityEvent;
use crate::authority::rerank::shedding::SheddingEvent;
use crate::base::time::format_display_time;
use crate::health::isolation_detector::TargetFraction;
use crate::health::overrides::OverrideStage;
use crate::health::target::ProbeSpec;
use crate::observability::alert::condition::git_sync::short_commit_id;
use crate::observability::alert::notification::AlertEvent;
use crate::observability::alert::subject::AlertSubject;
use crate::steering::path_trouble::PathKey;

/// The kind of an event and its details, as `/events` serializes them. Skipped fields only go into the message
/// and the log line, so a deserialized payload cannot reproduce its message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum EventPayload {
    /// The server started answering queries.
    Start {
        #[serde(skip)]
        version: String,
        #[serde(skip)]
        listeners: String,
    },
    /// A target's verdict changed.
    Verdict {
        #[serde(flatten)]
        target: EventTarget,
        from: String,
        to: String,
        /// Empty if there is none.
        cause: String,
        /// Whether the node had not yet passed its health check.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        starting: bool,
        /// `from` and `to` as the message names them.
        #[serde(skip)]
        display_names: [&'static str; 2],
    },
    /// All nodes of a service went down, or one came back up.
    Service {
        service: String,
        /// `A` or `AAAA`.
        family: String,
        /// The number of other services with the same nodes.
        others: usize,
        down: bool,
        /// `IPv4` or `IPv6`.
        #[serde(skip)]
        family_name: &'static str,
    },
    /// An override entered a new stage.
    Override {
        target: String,
        verdict: String,
        #[serde(rename = "became")]
        stage: OverrideStage,
        who: String,
        why: String,
        /// The scheduled start, as Unix time.
        #[serde(skip)]
        start: Option<Duration>,
    },
    /// A cluster recovered and is awaiting manual failback, or its clients failed back.
    Failback {
        cluster: String,
        held_back: bool,
    },
    /// A cluster started or stopped sending new clients elsewhere because of its load.
    Shedding(SheddingEvent),
    /// A cluster's client limit was set or lowered, or was lifted if `percent` is `None`.
    Limit {
        cluster: String,
        percent: Option<u32>,
    },
    Quality(QualityEvent),
    /// An RTT table started or stopped reporting a network path as blocked or slow.
    Path {
        #[serde(flatten)]
        key: PathKey,
        ended: bool,
        #[serde(skip)]
        description: String,
    },
    /// A new configuration became active.
    Reload {
        commit: Option<String>,
        /// Present if the only change on disk was this RTT table.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        table: Option<String>,
        #[serde(rename = "gone")]
        removed_zones: Vec<String>,
        /// The reply to the operator.
        #[serde(skip)]
        report: String,
        #[serde(skip)]
        has_removals: bool,
    },
    /// A new configuration or commit was rejected.
    #[serde(rename = "refused")]
    #[strum(serialize = "refused")]
    Rejected {
        #[serde(skip_serializing_if = "Option::is_none")]
        commit: Option<String>,
        #[serde(skip)]
        occasion: RejectionOccasion,
    },
    /// A repository commit became active, was pinned, or was unpinned.
    Commit {
        commit: String,
        #[serde(skip)]
        action: CommitAction,
    },
    /// A group of alerts fired, is still firing, or resolved.
    Alert {
        alert: String,
        event: AlertEvent,
        severity: String,
        group: String,
        count: usize,
        /// [`AlertSubject::targets`].
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        targets: BTreeSet<String>,
        #[serde(skip)]
        subject: Box<AlertSubject>,
        #[serde(skip)]
        summary: String,
    },
    /// An eviction started, was postponed, or ended.
    Eviction {
        hook: String,
        cluster: String,
        node: String,
        cause: String,
        step: EvictionEventStep,
        #[serde(skip)]
        description: String,
    },
    /// Nodes from an inventory joined or left a cluster.
    Inventory(MembershipEvent),
    /// A drill started or ended.
    Drill {
        /// The node selectors, separated by commas.
        kill: String,
        who: String,
        #[serde(skip)]
        description: String,
    },
    /// The server started or stopped suspecting that its own network has failed.
    #[serde(rename = "vantage")]
    #[strum(serialize = "vantage")]
    Isolation {
        #[serde(rename = "doubts")]
        is_suspected: bool,
        /// `IPv4` or `IPv6`.
        family: String,
        #[serde(skip)]
        follows_other_family: bool,
        #[serde(skip)]
        failed_targets: TargetFraction,
        #[serde(skip)]
        failing_canaries: TargetFraction,
        /// Why probes cannot be sent, if that is the cause.
        #[serde(skip)]
        network_error: Option<String>,
    },
    /// A target's TLS certificate expires soon, or was renewed.
    Certificate {
        #[serde(flatten)]
        target: EventTarget,
        days_left: u64,
        /// The health check's `expires_within`, or `None` if the certificate was renewed.
        #[serde(skip)]
        expires_within: Option<String>,
    },
    /// The reader missed events that are no longer buffered.
    Lost,
}

/// The node address and health check that an event is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{cluster}/{node} {address} (health check \"{check}\")")]
pub struct EventTarget {
    pub cluster: String,
    pub node: String,
    pub address: String,
    pub check: String,
}

/// When a configuration was rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RejectionOccasion {
    #[default]
    Startup,
    Reload {
        diagnostics: String,
    },
    NewCommit {
        active_commit: String,
        error: String,
    },
}

/// What happened to a repository commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommitAction {
    #[default]
    Activated,
    Pinned {
        who: String,
        why: String,
    },
    Unpinned {
        who: String,
    },
}

/// The `step` of an eviction event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EvictionEventStep {
    Started,
    Postponed,
    Retrying,
    Succeeded,
    Failed,
    Canceled,
    Skipped,
}

impl From<&ProbeSpec> for EventTarget {
    fn from(spec: &ProbeSpec) -> EventTarget {
        EventTarget {
            cluster: spec.key.cluster.to_string(),
            node: spec.key.node.to_string(),
            address: spec.format_address(),
            check: spec.key.check.to_string(),
        }
    }
}

impl EventPayload {
    /// Returns the value of the `kind` key in the event's JSON.
    pub fn kind(&self) -> &'static str {
        self.into()
    }

    /// Returns the message for the event stream and the history.
    pub fn message(&self) -> String {
        let summary = self.summary();
        match self {
            EventPayload::Verdict { to, cause, .. } if to != "up" && !cause.is_empty() => {
                format!("{summary}: {cause}")
            }
            EventPayload::Commit { action: CommitAction::Pinned { who, why }, .. } => {
                format!("{summary} by {who}: {why}")
            }
            _ => summary,
        }
    }

    /// Returns the message for the log line, which has a failure's cause and a pin's author as fields.
    pub fn summary(&self) -> String {
        match self {
            EventPayload::Start { version, listeners } => format!("{version} started: {listeners}"),
            EventPayload::Verdict { target, display_names: [from, to], .. } => {
                format!("{target}: {from} -> {to}")
            }
            EventPayload::Service { service, others, down, family_name, .. } => {
                let more = match others {
                    0 => String::new(),
                    1 => " (and 1 other service)".into(),
                    _ => format!(" (and {others} other services)"),
                };
                match down {
                    true => format!("all {family_name} nodes of service `{service}`{more} are down"),
                    false => format!("{family_name} nodes are available again for service `{service}`{more}"),
                }
            }
            EventPayload::Override { target, verdict, stage, start, .. } => {
                // Two of the released stage names read badly in a sentence.
                let action = match stage {
                    OverrideStage::Active => "applied",
                    OverrideStage::Expiring => "expiring soon",
                    OverrideStage::Scheduled | OverrideStage::Expired | OverrideStage::Cleared => {
                        stage.as_str()
                    }
                };
                let start = if *stage == OverrideStage::Scheduled { *start } else { None };
                let start = start.map(|start| format!(" at {}", format_display_time(start)));
                format!("override {action}: {target} {verdict}{}", start.unwrap_or_default())
            }
            EventPayload::Failback { cluster, held_back: true } => format!(
                "cluster {cluster} has recovered and is awaiting manual failback; run `steerdns clear \
                 {cluster}` to move its clients back"
            ),
            EventPayload::Failback { cluster, .. } => {
                format!("clients are failing back to cluster {cluster}")
            }
            EventPayload::Shedding(event) => describe_shedding(event),
            EventPayload::Limit { cluster, percent: Some(percent) } => format!(
                "cluster {cluster} failed or slowed down after taking on clients, and was limited to {percent}% of them"
            ),
            EventPayload::Limit { cluster, .. } => {
                format!("the client limit of cluster {cluster} was lifted")
            }
            EventPayload::Quality(QualityEvent { cluster, penalty_ms: Some(ms) }) => {
                format!(
                    "the path to cluster {cluster} has slowed down; its penalty of {ms} ms moves clients to other clusters"
                )
            }
            EventPayload::Quality(QualityEvent { cluster, .. }) => {
                format!("path quality no longer moves clients away from cluster {cluster}")
            }
            EventPayload::Rejected { commit, occasion } => match occasion {
                RejectionOccasion::Startup => {
                    "the configuration was rejected at startup; running the last known good configuration"
                        .into()
                }
                RejectionOccasion::Reload { diagnostics } => {
                    format!("reload failed; still running the last known good configuration:\n{diagnostics}")
                }
                RejectionOccasion::NewCommit { active_commit, error } => format!(
                    "commit {} was rejected ({} is still active): {error}",
                    short_commit_id(commit.as_deref().unwrap_or_default()),
                    short_commit_id(active_commit)
                ),
            },
            EventPayload::Commit { commit, action } => {
                let id = short_commit_id(commit);
                match action {
                    CommitAction::Activated => format!("activated commit {id}"),
                    CommitAction::Pinned { .. } => format!("commit {id} pinned"),
                    CommitAction::Unpinned { .. } => format!("commit {id} unpinned"),
                }
            }
            EventPayload::Inventory(change) => describe_inventory_change(change),
            EventPayload::Isolation { is_suspected: false, family, .. } => {
                format!(
                    "{family} network isolation is no longer suspected; health checks are in effect again"
                )
            }
            EventPayload::Isolation { network_error: Some(error), .. } => {
                format!("{error}; using the last known health status")
            }
            EventPayload::Isolation { family, follows_other_family: true, .. } => {
                format!(
                    "possible network isolation: no node is reachable over {family}, so these addresses follow \
                     their nodes' results in the other address family"
                )
            }
            EventPayload::Isolation {
                family, failed_targets: targets, failing_canaries: canaries, ..
            } => {
                format!(
                    "possible network isolation: {}/{} {family} probe targets failed at the same time and \
                     {}/{} canaries are failing; using the last known health status",
                    targets.count, targets.total, canaries.count, canaries.total
                )
            }
            EventPayload::Certificate { target, expires_within: Some(period), .. } => {
                format!("{target}: TLS certificate expires within {period}; renew it")
            }
            EventPayload::Certificate { target, .. } => format!("{target}: TLS certificate was renewed"),
            EventPayload::Reload { report: text, .. }
            | EventPayload::Path { description: text, .. }
            | EventPayload::Alert { summary: text, .. }
            | EventPayload::Eviction { description: text, .. }
            | EventPayload::Drill { description: text, .. } => text.clone(),
            EventPayload::Lost => {
                "some events were skipped because they are no longer in the event buffer".into()
            }
        }
    }
}

fn describe_shedding(SheddingEvent { cluster, is_shedding, load_percent }: &SheddingEvent) -> String {
    let change =
        if *is_shedding { "started shedding clients to other clusters" } else { "stopped shedding clients" };
    match load_percent {
        Some(percent) => format!("cluster {cluster} {change} at a reported load of {percent}%"),
        None => format!("cluster {cluster} {change} (no load reports)"),
    }
}

/// Returns a text such as `inventory of cluster sin: 2 nodes added, 1 node draining`.
pub(super) fn describe_inventory_change(change: &MembershipEvent) -> String {
    let counts = [
        (change.added, "added"),
        (change.draining, "draining"),
        (change.retained, "no longer listed but kept in rotation"),
        (change.removed, "removed"),
    ];
    let parts: Vec<String> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, action)| format!("{count} {} {action}", if count == 1 { "node" } else { "nodes" }))
        .collect();
    let changes = if parts.is_empty() { "list updated".to_owned() } else { parts.join(", ") };
    format!("inventory of cluster {}: {changes}", change.cluster)
}

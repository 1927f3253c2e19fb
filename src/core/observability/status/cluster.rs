//! The status of clusters, their nodes, and the nodes' addresses in `/status`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::StatusKeyword;
use crate::authority::impact::displaced::DisplacementReason;
use crate::authority::impact::displaced::bypass::ClusterBypass;
use crate::health::certificate::describe_expiry;
use crate::health::quality::PathQuality;
use crate::health::record::HealthSummary;
use crate::health::verdict_source::VerdictSource;
use crate::observability::alert::display_state::DisplayState;
use crate::observability::full_nodes::describe_full_nodes;
use crate::observability::shares::{ClusterFailover, ClusterShare, FailoverDestination};
use crate::topology::cluster::OverrideKind;
use crate::topology::machines::MachineId;

/// A shedding cluster also shows its expected load if that exceeds the reported one by this much.
const NOTABLE_LOAD_DIFFERENCE: f64 = 0.15;

const SERVING_STATES: [DisplayState; 4] =
    [DisplayState::Up, DisplayState::HeldUp, DisplayState::Suspect, DisplayState::PartlyDown];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterStatus {
    pub cluster: Arc<str>,
    /// The key of the cluster's [site](crate::topology::cluster::Cluster::part_of).
    pub site: Arc<str>,
    pub region: Option<Arc<str>>,
    /// Latitude and longitude.
    pub place: Option<[f64; 2]>,
    /// The name by which viewers reach the cluster instead of addresses.
    pub target: Option<String>,
    /// The configured capacity of the cluster, or that of all its nodes if it sets `capacity_per_node`. A link speed is
    /// in Mbit/s.
    pub capacity: Option<u64>,
    /// How many seconds ago the cluster failed, if it has recovered and is waiting for a manual failback.
    pub held_back_s: Option<u64>,
    /// Whether some services still use the cluster while it waits for that failback. Present only if `true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partly_held_back: bool,
    /// The share of its clients that the cluster accepts, 0 to 1, if it has a client limit.
    pub client_limit: Option<f64>,
    /// Present only if some of the cluster's clients get other clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass: Option<ClusterBypass>,
    /// Names the clients for which an RTT table reports the cluster as unreachable or slower than usual.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_trouble: Option<String>,
    /// The measurements of the network paths to the cluster, by record type.
    #[serde(rename = "ways")]
    pub paths: Option<BTreeMap<StatusKeyword, Option<PathQuality>>>,
    /// The fraction of the cluster's capacity that is in use, or `None` without current reports.
    pub reported_load: Option<f64>,
    /// Present only with link speeds and byte counters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<super::ClusterTraffic>,
    /// Whether there are such reports, but a missing capacity keeps load balancing from moving clients. Present only if `true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub balancing_off: bool,
    /// The load balancer's plan for the cluster, or `None` without load balancing.
    pub load: Option<ClusterLoadStatus>,
    /// The cluster's share of recent queries or of address space. `None` until the first sample after startup
    /// or after the cluster was added.
    pub share: Option<ClusterShare>,
    /// The cluster's earlier share and where its traffic went, while it is out of rotation.
    pub failover: Option<ClusterFailover>,
    pub state: DisplayState,
    /// Whether any service uses the cluster.
    pub used: bool,
    pub nodes: Vec<NodeStatus>,
    /// The addresses of the cluster's nodes, by check.
    pub targets: Vec<TargetStatus>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterLoadStatus {
    /// The demand from viewers whose first choice is this cluster.
    pub demand: f64,
    /// The demand that load balancing assigns to the cluster.
    pub assigned: f64,
    /// The capacity of the nodes that are up.
    pub capacity: f64,
    /// The cost added to the cluster because it is full, in ms.
    pub price_ms: f64,
    /// The slots of viewers whose first choice is this cluster, but who get another.
    pub shed_slots: u32,
    /// The slots of viewers whose first choice is another cluster, but who get this one.
    pub taken_slots: u32,
    /// The fraction of the viewers whose first available cluster is this one who get another because of its load.
    pub shed_share: f64,
    /// The clusters that get those viewers, largest first, with fractions of their address space.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shed_to: Vec<FailoverDestination>,
    /// Whether the cluster is taking those viewers back.
    pub returning: bool,
    /// Whether the demand was learned from load reports, which may have expired since. Otherwise, it is estimated.
    pub known: bool,
    /// Whether the cluster has nodes in rotation, but none of them has a current load report.
    pub reports_missing: bool,
    /// Whether only services with little `demand` use the cluster. They do not fill it, whatever is estimated.
    #[serde(skip)]
    pub is_minor: bool,
    /// The cluster's role in balancing: `own`, `takes`, `sheds`, `short` or `down`.
    pub why: StatusKeyword,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: Arc<str>,
    pub state: DisplayState,
    #[serde(skip)]
    pub machine: MachineId,
}

/// The status of one address of a node under one check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetStatus {
    /// The cluster; present only in `/nodes`.
    #[serde(skip_serializing_if = "is_empty")]
    pub cluster: Arc<str>,
    /// The cluster's region; present only in `/nodes`, where it is `null` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<Option<Arc<str>>>,
    pub node: Arc<str>,
    /// The address, or the name by which viewers reach it.
    pub address: String,
    pub check: Arc<str>,
    /// Where probes are sent: an address or a host name, and a port.
    pub probe: String,
    #[serde(rename = "fleet")]
    pub health: HealthSummary<DisplayState>,
    /// The results of this nameserver's own probes.
    #[serde(flatten)]
    pub local: HealthSummary<DisplayState>,
    /// The verdict that answers are based on.
    pub counts_as: DisplayState,
    #[serde(rename = "override")]
    pub active_override: Option<NodeOverrideStatus>,
    /// The days until the certificate presented by the address expires.
    pub certificate_days_left: Option<u64>,
    /// Whether the certificate expires within the check's `expires_within`.
    pub certificate_ends_soon: Option<bool>,
    /// The seconds until it expires; 0 if it has. Present only if it expires soon.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_in_s: Option<u64>,
    /// Whether no nameserver can probe the address, so that it has the status of the node's address in the other
    /// family. Present only if `true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_other_family: bool,
    /// Whether only a hold-down keeps the address down, so that the failure in `cause` is over. Present only if `true`.
    #[serde(rename = "only_held_down", skip_serializing_if = "std::ops::Not::not")]
    pub is_only_held_down: bool,
    pub decided_by: VerdictSource,
    /// The utilization that the check has read, or the pushed one if that is the node's highest.
    pub load: Option<f64>,
    /// How many clients are connected to the node, if the check reads that.
    pub clients: Option<u32>,
    /// Whether the node itself has requested no new clients.
    pub drain: bool,
    /// Whether the address gets no new clients because its node is [full](crate::observability::full_nodes). Present
    /// only if `true`.
    #[serde(rename = "full", skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// A warning reported by the node, or one about its HLS segments, its load, or probes that give no result.
    pub warning: Option<String>,
    /// Whether the node comes from an inventory and is still booting. Present only if `true`.
    #[serde(rename = "starting", skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
    /// Whether some clients get the address because they have no better one. Present only in `/nodes`, if `true`.
    #[serde(rename = "last_resort", skip_serializing_if = "std::ops::Not::not")]
    pub is_last_resort: bool,
}

impl TargetStatus {
    /// Returns a phrase if DNS responses contain the address although it is shown as down or drained.
    pub fn rotation_notice(&self) -> Option<&'static str> {
        let is_down = self.health.verdict == DisplayState::Down;
        let is_withdrawn = self.drain
            || self.active_override.as_ref().is_some_and(|active| {
                OverrideKind::parse(&active.verdict).is_none_or(OverrideKind::is_withdrawal)
            });
        if self.is_last_resort && (is_down || is_withdrawn) {
            return Some("still in rotation as a last resort");
        }
        let is_forced_up = self.active_override.is_some() && !is_withdrawn;
        let counts_as_up = is_forced_up || matches!(self.counts_as, DisplayState::Up | DisplayState::Suspect);
        (is_down && counts_as_up && !is_withdrawn).then_some("still in rotation")
    }

    /// Returns a phrase such as "expires in 3 days" if the certificate expires soon.
    pub fn certificate_notice(&self) -> Option<String> {
        Some(describe_expiry(std::time::Duration::from_secs(self.certificate_expires_in_s?)))
    }

    /// Returns the verdict in [`TargetStatus::health`], or `starting` while a discovered node is booting.
    pub fn display_state(&self) -> DisplayState {
        if self.is_starting { DisplayState::Starting } else { self.health.verdict }
    }
}

fn is_empty(text: &Arc<str>) -> bool {
    text.is_empty()
}

/// The active override of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeOverrideStatus {
    /// `drain`, `down` or `up`.
    pub verdict: StatusKeyword,
    pub why: Arc<str>,
}

/// How many nodes are in rotation, and how many are in each unusual state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStateCounts {
    /// The nodes that get clients other than as a last resort, in at least one service and address family.
    pub in_rotation: usize,
    pub total: usize,
    /// All nodes except those that are up and in rotation, such as `1 down, 2 forced up`.
    pub other_states: String,
}

impl ClusterStatus {
    /// Returns whether `name` is the key of the cluster or of its site.
    pub fn has_name(&self, name: &str) -> bool {
        *self.cluster == *name || *self.site == *name
    }

    /// Returns a phrase such as "sheds 40% of its clients" if load balancing sends some of them elsewhere.
    pub fn shedding_notice(&self) -> Option<String> {
        let load = self.load.as_ref().filter(|load| load.shed_share > 0.0)?;
        let percent = (100.0 * load.shed_share).max(1.0);
        if load.returning {
            return Some(format!("shed clients are returning ({percent:.0}% still away)"));
        }

        let mut notice = format!("sheds {percent:.0}% of its clients");
        let expected = load.assigned / load.capacity;
        if self.reported_load.is_some_and(|reported| expected > reported + NOTABLE_LOAD_DIFFERENCE) {
            notice += &format!(" at an expected load of {:.0}%", 100.0 * expected);
        }
        Some(notice)
    }

    pub fn shed_destinations(&self) -> &[FailoverDestination] {
        self.load.as_ref().map_or_default(|load| load.shed_to.as_slice())
    }

    /// Returns a phrase that names the [full](TargetStatus::is_full) nodes, if there are any.
    pub fn full_nodes_notice(&self) -> Option<String> {
        describe_full_nodes(&self.targets, |target| target.node.to_string())
    }

    /// Returns a phrase for each reason why clients are elsewhere, except for those that the states of the nodes or
    /// [`ClusterStatus::shedding_notice`] already show. Trouble on a path comes first, and is named even if
    /// it moves nobody.
    pub fn routing_notices(&self) -> Vec<String> {
        let mut notices = Vec::from_iter(self.path_trouble.clone());
        let Some(bypass) = &self.bypass else { return notices };

        if let Some(share) = bypass.accepted_share {
            let cause = if self.client_limit.is_some() { "client limit" } else { "slow start" };
            notices.push(format!("accepts {:.0}% of its clients ({cause})", 100.0 * share));
        }

        let counts = self.count_nodes();
        let are_all_healthy = counts.in_rotation == counts.total && self.count_partly_down_nodes() == 0;
        for reason in &bypass.reasons {
            let cause = match reason {
                DisplacementReason::Short if self.load.as_ref().is_some_and(|load| load.known) => {
                    "below min_nodes, as far as they fit elsewhere"
                }
                DisplacementReason::Short => "below min_nodes",
                DisplacementReason::Failing => "most probes fail",
                DisplacementReason::HeldBack => "awaiting manual failback",
                DisplacementReason::Waiting => "waiting for other clusters to recover",
                DisplacementReason::Quality => "degraded network path",
                // The states of the nodes are the vote of the whole fleet.
                DisplacementReason::Down if counts.in_rotation > 0 && are_all_healthy => {
                    "unreachable from their probe region"
                }
                DisplacementReason::Down if counts.in_rotation > 0 => {
                    "down for a service, address family or probe region"
                }
                DisplacementReason::Override if counts.in_rotation > 0 => {
                    "overrides leave no node for a service or address family"
                }
                DisplacementReason::Load
                | DisplacementReason::SlowStart
                | DisplacementReason::Down
                | DisplacementReason::Drill
                | DisplacementReason::Unprobed
                | DisplacementReason::Override => continue,
            };
            notices.push(format!("clients rerouted ({cause})"));
        }
        notices
    }

    pub fn lacks_load_reports(&self) -> bool {
        self.load.as_ref().is_some_and(|load| load.reports_missing)
    }

    /// Returns whether even the healthy nodes get no clients.
    fn is_bypassed(&self) -> bool {
        // A standby that had no clients when it failed has no failover.
        let is_idle = self.share.is_some_and(|share| share.fraction == 0.0);
        let is_held_back = self.held_back_s.is_some() && !self.partly_held_back;
        self.failover.is_some() || is_held_back && is_idle
    }

    /// See [`NodeStateCounts::in_rotation`].
    pub fn nodes_in_rotation(&self) -> impl Iterator<Item = &NodeStatus> {
        let is_bypassed = self.is_bypassed();
        self.nodes.iter().filter(move |node| !is_bypassed && SERVING_STATES.contains(&node.state))
    }

    pub fn count_nodes(&self) -> NodeStateCounts {
        let nodes = &self.nodes;
        let is_bypassed = self.is_bypassed();

        let mut others: Vec<(DisplayState, usize)> = Vec::new();
        for node in nodes.iter().filter(|node| is_bypassed || node.state != DisplayState::Up) {
            match others.iter_mut().find(|(state, _)| *state == node.state) {
                Some((_, count)) => *count += 1,
                None => others.push((node.state, 1)),
            }
        }
        let other_states: Vec<String> =
            others.iter().map(|(state, count)| format!("{count} {}", state.display_name())).collect();

        let in_rotation = self.nodes_in_rotation().count();
        NodeStateCounts { in_rotation, total: nodes.len(), other_states: other_states.join(", ") }
    }

    fn count_partly_down_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.state == DisplayState::PartlyDown).count()
    }

    /// Returns the fraction of the nodes that are [in rotation](NodeStateCounts::in_rotation), not counting those
    /// without a health status yet. A partially down node counts half. Returns `None` if the cluster is unused, or has
    /// not been probed yet.
    pub fn rotation_ratio(&self) -> Option<f64> {
        if !self.used || self.state == DisplayState::Unknown {
            return None;
        }

        let uncounted = [DisplayState::Starting, DisplayState::Unknown, DisplayState::Unused];
        let total = self.nodes.iter().filter(|node| !uncounted.contains(&node.state)).count();
        let in_rotation = self.count_nodes().in_rotation;
        let partly_down = self.count_partly_down_nodes().min(in_rotation);
        Some((in_rotation as f64 - 0.5 * partly_down as f64) / total.max(1) as f64)
    }
}

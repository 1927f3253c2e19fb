//! Defines services: owner names whose A and AAAA answers are steered.

use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::steering::node_assignment::AnswerSize;
use crate::steering::rules::PolicyId;
use crate::topology::cluster::{CheckId, ClusterId, FailbackMode, Inventory};

/// An index into the plan's services. Each configuration load assigns new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServiceId(pub u32);

/// An owner name whose A and AAAA answers are steered.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// The name; its first label is `*` for a wildcard service.
    pub owner: Name,
    /// A second name, which gives each client the [next cluster](super::choose::choose_backup) of its ranking.
    pub backup: Option<Name>,
    /// The policy that chooses the service's clusters.
    pub policy: PolicyId,
    /// The policy's key in the configuration. A plan stores identical policies once, under the key of the first.
    pub policy_key: Arc<str>,
    /// The health check that decides which nodes are up; `None` uses each cluster's own.
    pub check: Option<CheckId>,
    /// The check that reads the load of the nodes. It has no effect on their health.
    pub load: Option<CheckId>,
    /// The TTL of the answers in seconds; 1..=86400, default 20.
    pub ttl_secs: u32,
    /// The number of addresses in an answer; by default, up to 8.
    pub answers: AnswerSize,
    /// What the service answers when all nodes in the ranked list are down.
    pub all_down: AllDownAction,
    /// What IPv6 clients get if some clusters of the policy lack IPv6.
    /// `None` acts like `Far`, but expects all clusters to have IPv6, or none.
    pub ipv6: Option<Ipv6Mode>,
    /// Whether a resolver without ECS gets the same addresses each time; default false.
    pub sticky: bool,
    /// How clients return to a cluster that failed completely; defaults to the cluster's setting.
    pub failback: FailbackMode,
    /// The service's demand relative to other services, for load balancing; above 0, default 1.
    pub demand: f64,
    /// If not, its alerts are at most warnings, and gates and shares across services skip it. Answers are the same.
    pub is_critical: bool,
    /// The longest time from a node's failure to its removal that the operator accepts, even though it
    /// exceeds the TTL.
    pub detect_within: Option<Duration>,
    /// How many of the client's nearest clusters are in an answer, with one node each. The default, 1, means
    /// one cluster with several nodes.
    pub spread_answers: u8,
    /// Whether the owner is the name of a single cluster.
    pub is_exposed: bool,
}

impl Service {
    /// Iterates over the service's name and its backup name.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        std::iter::once(&self.owner).chain(&self.backup)
    }
}

/// Returns whether any of `clusters`, or the fallback in `all_down`, is an external target. Such a service
/// answers every client and every query type with a CNAME, so that the existence of records never depends on
/// the client.
pub fn has_external_target(clusters: &[ClusterId], all_down: AllDownAction, inventory: &Inventory) -> bool {
    clusters.iter().copied().chain(all_down.fallback_cluster()).any(|id| inventory.cluster(id).is_external())
}

/// The label below a zone's apex under which steerdns generates names.
pub const GENERATED_LABEL: &str = "steerdns";

/// Returns the name that the service's CNAME points to for one of its own clusters, such as
/// `fra.play.steerdns.<zone>` for service `play` and cluster `fra`. For a wildcard service, `any` replaces
/// the `*`. Returns `None` if the name would be too long.
pub fn generate_cluster_name(owner: &Name, origin: &Name, cluster: &str) -> Option<Name> {
    let relative_labels = owner.label_count() - origin.label_count();
    let mut labels: Vec<&[u8]> = owner.labels().take(relative_labels).collect();
    labels.iter_mut().filter(|label| **label == b"*").for_each(|label| *label = b"any");
    let parent = labels
        .into_iter()
        .rev()
        .try_fold(origin.prepend_label(GENERATED_LABEL.as_bytes())?, |parent, label| {
            parent.prepend_label(label)
        });
    parent?.prepend_label(cluster.as_bytes())
}

/// What a service answers when all nodes in the ranked list are down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AllDownAction {
    /// Fail open: answer as if all nodes were up, except those that overrides exclude (default).
    ServeAll,
    ServFail,
    /// The nodes of this cluster; if they are also down, behaves like `ServeAll`.
    Fallback(ClusterId),
}

impl AllDownAction {
    pub fn fallback_cluster(self) -> Option<ClusterId> {
        match self {
            AllDownAction::Fallback(cluster) => Some(cluster),
            AllDownAction::ServeAll | AllDownAction::ServFail => None,
        }
    }
}

/// What AAAA queries get if some clusters lack IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ipv6Mode {
    /// The nearest cluster that has IPv6. Also used if all clusters have IPv6, or none does.
    Far,
    /// NODATA.
    Off,
}

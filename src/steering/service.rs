//! Services: owner names whose A and AAAA answers are steered.

use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::places::cluster::{CheckId, ClusterId, FailbackMode, Inventory};
use crate::steering::rules::PolicyId;

/// An index into the Plan's services. Each load assigns new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServiceId(pub u32);

/// An owner name whose A and AAAA answers are steered.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// The name; its first label is `*` for a wildcard service.
    pub owner: Name,
    /// The policy that chooses the service's clusters.
    pub policy: PolicyId,
    /// The check that decides which nodes are up; `None`: each cluster's own.
    pub check: Option<CheckId>,
    /// The TTL of the answers in seconds; 1..=86400, default 20.
    pub ttl_s: u32,
    /// The most addresses in an answer; 1..=64, default 8.
    pub answers: u8,
    /// What the service answers when all nodes of the whole list are down.
    pub all_down: AllDown,
    /// What IPv6 clients get where some clusters of the policy lack IPv6.
    pub ipv6: Ipv6,
    /// Whether a resolver without ECS gets the same addresses each time; default false.
    pub sticky: bool,
    /// How clients return to a cluster that failed as a whole; default: as the cluster says.
    pub failback: FailbackMode,
    /// The service's demand relative to other services, for load balancing; above 0, default 1.
    pub demand: f64,
    /// The longest time from a node's death to its removal that the operator accepts, although it exceeds the TTL.
    pub detect_within: Option<Duration>,
    /// How many of the client's nearest clusters are in an answer, with one node each; 1, the default: one cluster with several nodes.
    pub spread_answers: u8,
    /// Whether the owner is the name of a single cluster.
    pub is_exposed: bool,
}

/// Whether a service that chooses among `clusters` may lead to a cluster that is reached by name. Then it answers every client and every
/// type with a CNAME, so that what exists never depends on the client.
pub fn may_lead_out(clusters: &[ClusterId], all_down: AllDown, inventory: &Inventory) -> bool {
    clusters.iter().copied().chain(all_down.fallback()).any(|id| inventory.cluster(id).target.is_some())
}

/// The label below a zone's apex under which steerdns makes names.
pub const MADE: &str = "steerdns";

/// The name that steerdns makes for one of a service's own clusters, and to which the service's CNAME leads:
/// `fra.play.steerdns.<zone>`. In the names for a wildcard service, `any` stands for the `*`. `None`: the name would be
/// too long.
pub fn made_name(owner: &Name, origin: &Name, cluster: &str) -> Option<Name> {
    let relative = owner.label_count() - origin.label_count();
    let mut labels: Vec<&[u8]> = owner.labels().take(relative).collect();
    labels.iter_mut().filter(|label| **label == b"*").for_each(|label| *label = b"any");
    let above = labels
        .into_iter()
        .rev()
        .try_fold(origin.prepend_label(MADE.as_bytes())?, |above, label| above.prepend_label(label));
    above?.prepend_label(cluster.as_bytes())
}

/// What a service answers when all nodes of the whole list are down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AllDown {
    /// The addresses as if all nodes were up, without those that overrides exclude (default).
    ServeAll,
    /// SERVFAIL.
    ServFail,
    /// The nodes of this cluster; if those are down too, as `ServeAll`.
    Fallback(ClusterId),
}

impl AllDown {
    /// The cluster of [`AllDown::Fallback`]; `None` for the other variants.
    pub fn fallback(self) -> Option<ClusterId> {
        match self {
            AllDown::Fallback(cluster) => Some(cluster),
            AllDown::ServeAll | AllDown::ServFail => None,
        }
    }
}

/// What AAAA queries get where some clusters lack IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ipv6 {
    /// The nearest cluster that has IPv6. Also the value where all clusters have it, or none.
    Far,
    /// NODATA.
    Off,
}

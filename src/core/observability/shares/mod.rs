//! Each cluster's share of traffic, and where the traffic of a cluster that is out of rotation or sheds load went.
//!
//! A share is a share of the queries that this nameserver steered, if there were enough. Otherwise it is a
//! share of geolocated address space, which can differ from the traffic by a factor of ten. Every share
//! therefore says which it is.

pub mod tracker;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::authority::impact::address_shares::ServiceShare;
use crate::authority::impact::text::format_percent;
use crate::authority::snapshot::ClusterPools;
use crate::steering::choose::PoolStatus;

/// The minimum number of queries for a share of queries. With 100, the standard error is at most 5
/// percentage points.
pub(crate) const MIN_SHARE_QUERIES: u64 = 100;
/// The maximum number of destination clusters that a sentence names.
const MAX_NAMED_DESTINATIONS: usize = 3;

/// What a share is a share of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterShareBasis {
    /// The queries that this nameserver steered to a cluster.
    Queries,
    /// The geolocated IP addresses. IPv4 and IPv6 count for half each, and services count by their `demand`.
    AddressSpace,
}

impl ClusterShareBasis {
    /// Returns the words that follow "of" after a percentage: `queries` or `address space`.
    pub fn label(self) -> &'static str {
        match self {
            ClusterShareBasis::Queries => "queries",
            ClusterShareBasis::AddressSpace => "address space",
        }
    }
}

/// A cluster's share of all traffic.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, derive_more::Display)]
#[display("{} of {}", format_percent(*fraction), of.label())]
pub struct ClusterShare {
    /// The share, from 0 to 1.
    pub fraction: f64,
    pub of: ClusterShareBasis,
}

impl ClusterShare {
    /// A share of address space is a mean of all services, which falls as names are added. The `largest` share in
    /// one service therefore replaces it.
    pub fn describe(self, largest: Option<&ServiceShare>) -> String {
        match (self.of, largest) {
            (ClusterShareBasis::AddressSpace, Some(largest)) => {
                format!("{} of address space for {}", format_percent(largest.fraction), largest.service)
            }
            (ClusterShareBasis::AddressSpace, None) => self.to_string(),
            (ClusterShareBasis::Queries, _) => {
                format!("{} of this nameserver's queries", format_percent(self.fraction))
            }
        }
    }
}

/// What became of the traffic of a cluster that is out of rotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterFailover {
    /// The cluster's share of all traffic before it left rotation.
    pub before: ClusterShare,
    /// The service that depended most on the cluster. `None` if it had no clients, and is no client's first choice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most_affected: Option<ServiceShare>,
    /// The clusters that took over the most, largest first. Empty if no other cluster took over.
    pub to: Vec<FailoverDestination>,
    /// What the fractions in `to` are fractions of.
    pub to_of: ClusterShareBasis,
}

/// A cluster that took over traffic from one that is out of rotation or sheds load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailoverDestination {
    pub cluster: Arc<str>,
    /// How much of the other cluster's traffic it took over, from 0 to 1.
    pub fraction: f64,
}

impl ClusterFailover {
    /// Returns a clause such as `its queries now go to fra (80%), ams (20%)`.
    pub fn describe_destinations(&self) -> String {
        match self.to_of {
            _ if self.to.is_empty() => "no other cluster has taken over".into(),
            ClusterShareBasis::Queries => format!("its queries now go to {}", self.list_destinations()),
            ClusterShareBasis::AddressSpace => {
                format!("its clients now go to {}, estimated from address space", self.list_destinations())
            }
        }
    }

    /// Lists the largest destinations: `fra (80%), ams (20%)`.
    pub(crate) fn list_destinations(&self) -> String {
        let shares = format_destination_shares(&self.to).into_iter().take(MAX_NAMED_DESTINATIONS);
        let named: Vec<String> = shares.map(|(cluster, share)| format!("{cluster} ({share})")).collect();
        named.join(", ") + if self.to.len() > MAX_NAMED_DESTINATIONS { " and others" } else { "" }
    }
}

/// Pairs each cluster with its share, such as `80%`. Whole percentages keep an alert's text from changing with every
/// query. They never add up to more than 100.
pub fn format_destination_shares(destinations: &[FailoverDestination]) -> Vec<(&str, String)> {
    let mut remaining = 100.0_f64;
    let mut shares = Vec::new();
    for FailoverDestination { cluster, fraction } in destinations {
        let percent = (fraction * 100.0).round().min(remaining);
        remaining -= percent;
        shares.push((&**cluster, if percent < 1.0 { "<1%".to_owned() } else { format!("{percent}%") }));
    }
    shares
}

/// The recent period over which shares of queries are measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryShareWindow {
    pub seconds: u64,
    /// The number of queries that were steered to a cluster in the period.
    pub queries: u64,
}

/// The shares of all clusters at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterShares {
    /// The period that the shares in `current` cover, or `None` if they are shares of address space.
    pub window: Option<QueryShareWindow>,
    /// The same period, even if it has too few queries.
    pub recent_queries: QueryShareWindow,
    /// The share of each cluster, by name.
    pub current: HashMap<Arc<str>, ClusterShare>,
    /// Each cluster's largest share of the clients that prefer it in one service.
    pub most_affected: BTreeMap<Arc<str>, ServiceShare>,
    /// The clusters that are out of rotation and would otherwise have traffic, by name.
    pub failovers: HashMap<Arc<str>, ClusterFailover>,
    /// Where load balancing sends the clients that each cluster sheds, as fractions of their address space.
    pub shed_to: HashMap<Arc<str>, Vec<FailoverDestination>>,
}

/// Returns whether the cluster gets its own clients for at least one service and address family.
fn is_in_rotation(pools: &ClusterPools) -> bool {
    pools.pools.iter().any(|live| {
        let is_avoided =
            live.failback_pending.is_some() || live.is_mostly_failing && live.pool.open_slots == 0;
        live.pool.is_up_or_needed() && !is_avoided
    })
}

/// Returns whether the cluster gets clients only as a last resort in every family: it is down, drained, below
/// `min_nodes`, mostly failing, or awaiting manual failback. A cluster that has not been probed yet does not
/// count.
pub(crate) fn is_out_of_rotation(pools: &ClusterPools) -> bool {
    let statuses = || pools.pools.iter().map(|live| live.pool.status);
    let is_unprobed = statuses().any(|status| status == PoolStatus::Unknown)
        && statuses().all(|status| matches!(status, PoolStatus::Unknown | PoolStatus::Withdrawn));
    !is_in_rotation(pools) && !is_unprobed
}

//! The output of the load balancer: the rank at which cluster selection starts for each slot, and a summary.

use std::sync::Arc;

use crate::steering::slots::SLOTS;

/// For each slot of a list, the rank at which cluster selection starts. Selection continues down the list and
/// wraps around to the top.
pub type StartRanks = [u8; SLOTS as usize];

/// The start ranks of all lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceTable {
    rows: Vec<Option<Arc<StartRanks>>>,
}

impl BalanceTable {
    /// All clients start at their first choice.
    pub(super) fn new(list_count: usize) -> BalanceTable {
        BalanceTable { rows: vec![None; list_count] }
    }

    /// Returns `None` if all slots start at the top.
    pub fn start_ranks(&self, list: usize) -> Option<&Arc<StartRanks>> {
        self.rows.get(list)?.as_ref()
    }

    /// Returns 0 unless the balancer has moved the slot.
    #[inline]
    pub fn start_rank(&self, list: usize, slot: u8) -> u8 {
        self.start_ranks(list).map_or(0, |ranks| ranks[usize::from(slot % SLOTS)])
    }

    /// Counts the lists in which some clients were moved away from the first cluster.
    pub fn count_modified_lists(&self) -> usize {
        self.rows.iter().flatten().count()
    }

    pub(super) fn set_start_ranks(&mut self, list: usize, ranks: &StartRanks) {
        self.rows[list] = share_if_modified(ranks);
    }
}

/// Returns `None` if all ranks are 0, so that nothing needs to be stored.
pub(crate) fn share_if_modified(ranks: &StartRanks) -> Option<Arc<StartRanks>> {
    let is_default = ranks.iter().all(|&rank| rank == 0);
    (!is_default).then(|| Arc::new(*ranks))
}

/// The result of one balancing step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BalanceSummary {
    pub clusters: Vec<ClusterBalance>,
    /// By cluster; `None` if it sheds no clients.
    pub shed_shares: Vec<Option<ShedShare>>,
    /// The number of slots that moved in this step, across all lists.
    pub moved_slots: usize,
    /// The demand that no cluster can carry. This is 0.0 unless capacity is insufficient overall, or in a
    /// region whose clients can go nowhere else.
    pub shortage: f64,
    /// By cluster, for how many slots it may be an additional address of `spread_answers`.
    pub spread_limits: Vec<u8>,
}

impl BalanceSummary {
    /// Call this if more capacity is about to open.
    pub(crate) fn discard_shortage(&mut self) {
        self.shortage = 0.0;
        for cluster in self.clusters.iter_mut().filter(|cluster| cluster.role == BalanceRole::Overloaded) {
            cluster.role = BalanceRole::Shedding;
        }
    }
}

/// The clients that a cluster sends elsewhere because of its load.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ShedShare {
    /// Their weight, relative to all clients for whom the cluster is the first open one.
    pub fraction: f64,
    pub is_returning: bool,
}

/// A cluster's load balancing state. Demand is in capacity units.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClusterBalance {
    /// The demand of the cluster's home clients, wherever they are now: clients that rank it first and for
    /// which it is open.
    pub home_demand: f64,
    /// The demand that reports have confirmed for the clients that rank the cluster first, also while it is closed.
    pub confirmed_demand: f64,
    /// The demand that the table assigns to the cluster.
    pub assigned: f64,
    /// The load according to the latest reports, or 0.0 without any. It includes clients that the table assigns
    /// elsewhere, but that are still connected.
    pub reported: f64,
    /// The demand that the cluster can carry.
    pub capacity: f64,
    /// The cost added to the cluster because it is full, in ms.
    pub price_ms: f64,
    /// The number of home slots that other clusters serve, across all lists.
    pub shed_slots: u32,
    /// The number of other clusters' slots that this cluster serves, across all lists.
    pub taken_slots: u32,
    /// Whether the cluster's load is known from reports.
    pub is_load_known: bool,
    /// Whether it shed clients within the last `hold`.
    pub has_shed_recently: bool,
    pub role: BalanceRole,
}

impl ClusterBalance {
    /// Returns the load that the cluster carries now or is about to, whichever is higher.
    pub fn peak_load(&self) -> f64 {
        self.assigned.max(self.reported)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BalanceRole {
    /// The cluster serves only its home clients.
    HomeOnly,
    /// The cluster also serves clients of other clusters.
    Receiving,
    /// The cluster sheds its home clients or those of a closed cluster, because it would otherwise be full.
    Shedding,
    /// The cluster is over capacity, because no other cluster can take these clients.
    Overloaded,
    /// The cluster takes no clients: it is down, or closed, for example while it waits for manual failback.
    Down,
}

impl BalanceRole {
    /// Returns the name that `/status` shows.
    pub fn name(self) -> &'static str {
        match self {
            BalanceRole::HomeOnly => "own",
            BalanceRole::Receiving => "takes",
            BalanceRole::Shedding => "sheds",
            BalanceRole::Overloaded => "short",
            BalanceRole::Down => "down",
        }
    }
}

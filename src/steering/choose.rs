//! The choice: a ranked list, a slot and the state of pools -> a cluster.

use super::service::AllDown;
use crate::places::cluster::ClusterId;

/// The state of one cluster's addresses in the answer's family, under the service's check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pool {
    /// Bit n is set while the pool accepts slot n. A slow start clears some bits. No bit is set during an outage, while
    /// clients wait for manual failback, or while the nodes fail most probes and other clusters have room.
    pub open: u64,
    /// How usable the pool is.
    pub standing: Standing,
}

impl Pool {
    /// Whether the pool is up and accepts `slot`.
    #[inline]
    pub fn takes(self, slot: u8) -> bool {
        self.standing == Standing::Up && self.open >> (slot & 63) & 1 == 1
    }
}

/// How usable a pool is, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// Enough nodes are up (`min_nodes`). Suspect ones count, those that report themselves as draining do not.
    Up,
    /// Some addresses are up, but on fewer nodes than the cluster needs (`min_nodes`).
    Short,
    /// No address is up, and at least one was never observed.
    Unknown,
    /// Only drained addresses are up: better than none.
    Drained,
    /// All addresses are down.
    Dead,
    /// The pool has no addresses, or overrides exclude all of them: not chosen even when all clusters are down.
    Withdrawn,
}

/// Which cluster was chosen, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The cluster to answer.
    pub cluster: ClusterId,
    /// Why that cluster was chosen.
    pub reason: Reason,
}

/// Why no cluster was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoCluster {
    /// The queried address family has no usable address, but the other family has one. The answer is NODATA: an error next to a
    /// good answer for the other family makes some clients fail altogether (RFC 4074 §4.3).
    FamilyDown,
    /// No family has a usable address, and `all_down` or overrides rule out the dead ones. The answer is SERVFAIL.
    AllDown,
}

impl NoCluster {
    /// The name of the answer in `explain`, drills and reports.
    pub fn word(self) -> &'static str {
        match self {
            NoCluster::FamilyDown => "nodata",
            NoCluster::AllDown => "servfail",
        }
    }
}

/// Why a cluster was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// The first of the client's ranked list.
    First,
    /// The cluster at the rank where load balancing lets the slot begin.
    Load,
    /// A later cluster of the list, since those before it are not up, or closed for the slot.
    Next,
    /// The first cluster that is up, although closed for the slot, since all others that are up are closed too.
    Closed,
    /// The first cluster that is short of nodes, since no cluster is up. Or the first in which only drained addresses
    /// are up, since no cluster is any better.
    Short,
    /// The first cluster that was never observed, since no cluster is up or short of nodes.
    Unknown,
    /// The first cluster that no override excludes, although all are down.
    ServeAll,
    /// The service's fallback, since all clusters of its policy are down.
    Fallback,
}

impl Reason {
    /// All reasons, as indices for counters.
    pub const ALL: [Reason; 8] = [
        Reason::First,
        Reason::Load,
        Reason::Next,
        Reason::Closed,
        Reason::Short,
        Reason::Unknown,
        Reason::ServeAll,
        Reason::Fallback,
    ];

    /// The reason's name in `explain`, metrics and logs.
    pub fn word(self) -> &'static str {
        match self {
            Reason::First => "first",
            Reason::Load => "load",
            Reason::Next => "next",
            Reason::Closed => "closed",
            Reason::Short => "short",
            Reason::Unknown => "unknown",
            Reason::ServeAll => "serve-all",
            Reason::Fallback => "fallback",
        }
    }
}

/// Chooses a cluster of `list`, which is sorted best first; begins at rank `first` and wraps around at the end. Takes
/// the first cluster that is up and open for `slot`; else the first that is up, one that is open for no slot at all
/// last; else the first that is short of nodes; else the first that was never observed; else the first that is drained.
/// `None` where all are down: see [`last_resort`].
#[inline]
pub fn choose(list: &[ClusterId], first: u8, slot: u8, pool: impl Fn(ClusterId) -> Pool) -> Option<Choice> {
    // Nearly every choice ends here.
    let at_first = list.get(usize::from(first));
    if let Some(&cluster) = at_first
        && pool(cluster).takes(slot)
    {
        return Some(Choice { cluster, reason: if first == 0 { Reason::First } else { Reason::Load } });
    }
    later(list, first, slot, pool)
}

/// Slow path of `choose`: the first cluster is closed for this slot.
fn later(list: &[ClusterId], first: u8, slot: u8, pool: impl Fn(ClusterId) -> Pool) -> Option<Choice> {
    let (mut closed, mut shut, mut short, mut unknown, mut drained) = (None, None, None, None, None);
    let (top, rest) = list.split_at_checked(usize::from(first)).unwrap_or((list, &[]));
    for &cluster in rest.iter().chain(top) {
        let pool = pool(cluster);
        match pool.standing {
            Standing::Up if pool.takes(slot) => return Some(Choice { cluster, reason: Reason::Next }),
            Standing::Up if pool.open == 0 => {
                shut = shut.or(Some(Choice { cluster, reason: Reason::Closed }));
            }
            Standing::Up => closed = closed.or(Some(Choice { cluster, reason: Reason::Closed })),
            Standing::Short => short = short.or(Some(Choice { cluster, reason: Reason::Short })),
            Standing::Unknown => unknown = unknown.or(Some(Choice { cluster, reason: Reason::Unknown })),
            Standing::Drained => drained = drained.or(Some(Choice { cluster, reason: Reason::Short })),
            Standing::Dead | Standing::Withdrawn => {}
        }
    }
    closed.or(shut).or(short).or(unknown).or(drained)
}

/// The answer where [`choose`] found all of `list` down. `None`: SERVFAIL.
///
/// `ServeAll` takes the first cluster, as if its nodes were up, but skips those that overrides exclude. `Fallback` does
/// so too where its cluster is down.
#[cold]
pub fn last_resort(
    list: &[ClusterId],
    all_down: AllDown,
    pool: impl Fn(ClusterId) -> Pool,
) -> Option<Choice> {
    let serve_all = || {
        // While recovered clusters wait for the others, this function is asked, too, though drained nodes are up: these
        // must stay out.
        let is_out = |cluster| matches!(pool(cluster).standing, Standing::Withdrawn | Standing::Drained);
        let cluster = list.iter().copied().find(|&cluster| !is_out(cluster))?;
        Some(Choice { cluster, reason: Reason::ServeAll })
    };
    match all_down {
        AllDown::ServFail => None,
        AllDown::ServeAll => serve_all(),
        AllDown::Fallback(cluster) => match pool(cluster).standing {
            Standing::Up | Standing::Short | Standing::Unknown | Standing::Drained => {
                Some(Choice { cluster, reason: Reason::Fallback })
            }
            Standing::Dead | Standing::Withdrawn => serve_all(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: [ClusterId; 3] = [ClusterId(4), ClusterId(0), ClusterId(2)];
    const DEAD: Pool = Pool { open: 0, standing: Standing::Dead };
    const GONE: Pool = Pool { open: 0, standing: Standing::Withdrawn };
    const UNKNOWN: Pool = Pool { open: u64::MAX, standing: Standing::Unknown };
    const UP: Pool = Pool { open: u64::MAX, standing: Standing::Up };
    const SHED: Pool = Pool { open: 0, standing: Standing::Up };

    /// The pools of clusters 4, 0, 2 in this order, and of cluster 9.
    fn pools(of: [Pool; 4]) -> impl Fn(ClusterId) -> Pool {
        move |id| of[[4, 0, 2, 9].iter().position(|&known| known == id.0).unwrap()]
    }

    fn chosen(of: [Pool; 3], slot: u8) -> Option<(u16, Reason)> {
        let choice = choose(&LIST, 0, slot, pools([of[0], of[1], of[2], DEAD]))?;
        Some((choice.cluster.0, choice.reason))
    }

    #[test]
    fn the_first_of_the_list_answers_while_it_is_up() {
        assert_eq!(chosen([UP, UP, UP], 0), Some((4, Reason::First)));
    }

    #[test]
    fn the_next_one_answers_for_a_dead_one() {
        assert_eq!(chosen([DEAD, UP, UP], 0), Some((0, Reason::Next)));
        assert_eq!(chosen([DEAD, GONE, UP], 63), Some((2, Reason::Next)));
    }

    #[test]
    fn a_closed_slot_goes_to_the_next_and_the_others_stay() {
        let half = Pool { open: 0xffff_ffff, standing: Standing::Up };
        assert_eq!(chosen([half, UP, UP], 31), Some((4, Reason::First)));
        assert_eq!(chosen([half, UP, UP], 32), Some((0, Reason::Next)));
    }

    #[test]
    fn where_every_up_cluster_is_closed_the_first_up_one_answers_and_never_an_unknown_one() {
        assert_eq!(chosen([UNKNOWN, SHED, SHED], 5), Some((0, Reason::Closed)));
    }

    #[test]
    fn a_cluster_that_is_shut_answers_after_one_that_is_only_closed_for_the_slot() {
        let half = Pool { open: 0xffff_ffff, standing: Standing::Up };
        assert_eq!(chosen([SHED, half, SHED], 40), Some((0, Reason::Closed)));
        assert_eq!(chosen([SHED, UNKNOWN, SHED], 40), Some((4, Reason::Closed)));
    }

    #[test]
    fn a_far_up_cluster_goes_before_a_near_unknown_one() {
        assert_eq!(chosen([UNKNOWN, DEAD, UP], 5), Some((2, Reason::Next)));
        assert_eq!(chosen([DEAD, UNKNOWN, UNKNOWN], 5), Some((0, Reason::Unknown)));
    }

    #[test]
    fn a_slot_that_begins_elsewhere_goes_on_from_there_and_comes_round() {
        let from = |of: [Pool; 3], first| {
            let choice = choose(&LIST, first, 5, pools([of[0], of[1], of[2], DEAD])).unwrap();
            (choice.cluster.0, choice.reason)
        };
        assert_eq!(from([UP, UP, UP], 1), (0, Reason::Load));
        assert_eq!(from([UP, UP, UP], 2), (2, Reason::Load));
        assert_eq!(from([UP, DEAD, UP], 1), (2, Reason::Next));
        assert_eq!(from([UP, DEAD, DEAD], 1), (4, Reason::Next));
        assert_eq!(from([UP, UP, UP], 200), (4, Reason::Next), "a rank that is not there: from the top");
    }

    #[test]
    fn a_cluster_short_of_nodes_goes_before_an_unknown_one_and_behind_every_whole_one() {
        const SHORT: Pool = Pool { open: 0, standing: Standing::Short };
        assert_eq!(chosen([SHORT, DEAD, UP], 5), Some((2, Reason::Next)));
        assert_eq!(chosen([SHORT, DEAD, SHED], 5), Some((2, Reason::Closed)));
        assert_eq!(chosen([UNKNOWN, SHORT, SHORT], 5), Some((0, Reason::Short)));
    }

    #[test]
    fn all_down_serves_the_first_cluster_that_no_operator_withdrew() {
        let resort = |of, word| last_resort(&LIST, word, pools(of)).map(|c| (c.cluster.0, c.reason));
        assert_eq!(chosen([DEAD, DEAD, GONE], 5), None);
        assert_eq!(resort([DEAD, DEAD, DEAD, DEAD], AllDown::ServeAll), Some((4, Reason::ServeAll)));
        assert_eq!(resort([GONE, DEAD, DEAD, DEAD], AllDown::ServeAll), Some((0, Reason::ServeAll)));
        assert_eq!(resort([GONE, GONE, GONE, DEAD], AllDown::ServeAll), None);
        const DRAINED: Pool = Pool { open: 0, standing: Standing::Drained };
        assert_eq!(resort([DRAINED, DEAD, UP, DEAD], AllDown::ServeAll), Some((0, Reason::ServeAll)));
        assert_eq!(resort([DEAD, DEAD, DEAD, UP], AllDown::ServFail), None);
    }

    #[test]
    fn a_fallback_answers_unless_it_is_down_too() {
        let resort = |of| last_resort(&LIST, AllDown::Fallback(ClusterId(9)), pools(of)).unwrap();
        let of = |last| [DEAD, DEAD, DEAD, last];
        assert_eq!(resort(of(UP)), Choice { cluster: ClusterId(9), reason: Reason::Fallback });
        assert_eq!(resort(of(UNKNOWN)), Choice { cluster: ClusterId(9), reason: Reason::Fallback });
        assert_eq!(resort(of(DEAD)), Choice { cluster: ClusterId(4), reason: Reason::ServeAll });
        assert_eq!(resort(of(GONE)), Choice { cluster: ClusterId(4), reason: Reason::ServeAll });
    }
}

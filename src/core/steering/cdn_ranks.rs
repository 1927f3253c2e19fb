//! Ranks a CDN that has neither a location nor a measured RTT.
//!
//! An *overflow CDN* is one that the policy's `clusters` or the client's own rule lists. It follows the clusters that add at
//! most `cdn_after` to the client's nearest, so it gets clients before another continent does, but never before the nearest
//! cluster. A rule's order is kept: the CDN advances only within its group, or among the clusters that the rule omits.

use std::time::Duration;

use super::balance::settings::HIGH_WATERMARK_PRICE_MS;

/// What the ranking needs to know about one cluster of a client's order.
#[derive(Clone, Copy)]
pub(super) enum OrderEntry {
    /// A cluster with its cost in ms. That of a CDN for other clients exceeds all real ones.
    Cluster(f64),
    /// An overflow CDN that already has its rank by its cost in ms.
    RankedCdn(f64),
    UnrankedCdn,
}

/// How the overflow CDNs change the order of a class of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CdnRanks {
    pub(super) has_overflow_cdn: bool,
    /// The old and new rank of each unranked CDN, ascending. They may be equal.
    moves: Vec<(usize, usize)>,
    /// How much more such a CDN costs than the first cluster.
    surcharge: Duration,
}

impl CdnRanks {
    /// `order` has the reachable clusters. `group_ends` has the rank after each group of the client's rule.
    pub(super) fn new(order: &[OrderEntry], group_ends: &[usize], cdn_after: Duration) -> CdnRanks {
        let mut moves: Vec<(usize, usize)> = Vec::new();
        let mut nearest_ms = f64::INFINITY;
        for (rank, entry) in order.iter().enumerate() {
            if let Some(cost_ms) = entry.cost_ms() {
                nearest_ms = nearest_ms.min(cost_ms);
                continue;
            }

            let limit_ms = nearest_ms + cdn_after.as_secs_f64() * 1000.0;
            let is_near = |entry: &OrderEntry| entry.cost_ms().is_some_and(|cost_ms| cost_ms <= limit_ms);
            let after_near = order[..rank].iter().rposition(is_near).map_or(0, |last| last + 1);
            let group_start = group_ends.iter().copied().rfind(|end| *end <= rank).unwrap_or(0);
            let after_other_cdn = moves.last().map_or(0, |(_, to)| to + 1);
            moves.push((rank, after_near.max(group_start).max(after_other_cdn)));
        }

        CdnRanks {
            has_overflow_cdn: order.iter().any(|entry| !matches!(entry, OrderEntry::Cluster(_))),
            moves,
            // A full cluster must be able to outbid the CDN.
            surcharge: cdn_after.min(Duration::from_secs_f64(HIGH_WATERMARK_PRICE_MS / 1000.0)),
        }
    }

    /// Returns whether an unranked CDN ends up at `rank`.
    pub(super) fn is_cdn_at(&self, rank: usize) -> bool {
        self.moves.iter().any(|(_, to)| *to == rank)
    }

    /// Moves the CDNs in `entries`, each of which has its cost in ms, and keeps the costs ascending.
    ///
    /// If a CDN cost only as much as the cluster before it, a path that is slower by a few ms would send it every client.
    pub(super) fn reorder<T>(&self, entries: &mut [(T, f64)]) {
        for &(from, to) in self.moves.iter().filter(|(_, to)| *to > 0) {
            entries[to..=from].rotate_right(1);
            entries[to].1 = entries[0].1 + self.surcharge.as_secs_f64() * 1000.0;
            for rank in to..entries.len() {
                entries[rank].1 = entries[rank].1.max(entries[rank - 1].1);
            }
        }
    }
}

impl OrderEntry {
    fn cost_ms(self) -> Option<f64> {
        match self {
            OrderEntry::Cluster(cost_ms) | OrderEntry::RankedCdn(cost_ms) => Some(cost_ms),
            OrderEntry::UnrankedCdn => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `order` has costs in ms, and `cdn` for a CDN. Returns it reordered, with the CDN's cost.
    fn reorder(order: &str, group_ends: &[usize]) -> String {
        let parse = |word: &str| word.parse().map_or(OrderEntry::UnrankedCdn, OrderEntry::Cluster);
        let parsed: Vec<OrderEntry> = order.split(' ').map(parse).collect();
        let mut entries: Vec<_> =
            order.split(' ').zip(parsed.iter().map(|entry| entry.cost_ms().unwrap_or(0.0))).collect();

        CdnRanks::new(&parsed, group_ends, Duration::from_millis(70)).reorder(&mut entries);
        let words = entries.iter().map(|(word, cost_ms)| match *word {
            "cdn" => format!("cdn={cost_ms}"),
            _ => word.to_string(),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn cdn_follows_the_near_clusters_however_far_the_nearest_is() {
        assert_eq!(reorder("10 80 81 200 cdn cdn", &[]), "10 80 cdn=80 cdn=80 81 200");
        assert_eq!(reorder("150 300 cdn", &[]), "150 cdn=220 300");
    }

    #[test]
    fn cdn_stays_behind_the_clusters_that_a_rule_prefers() {
        assert_eq!(reorder("10 200 300 cdn", &[1, 2]), "10 200 cdn=200 300");
        assert_eq!(reorder("10 200 cdn", &[3]), "10 cdn=80 200");
        assert_eq!(reorder("cdn 10 200", &[1]), "cdn=0 10 200");
    }
}

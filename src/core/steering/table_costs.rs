//! Decides whether a client's RTTs in the RTT table replace the estimates from distance.
//!
//! The nearest cluster stays first unless another is faster by more than the policy's margin. The same applies to the
//! next ranks, which decide a failover. Without coordinates, the order in the file takes the place of distance.

/// What is known about one client's paths. The slices are indexed by position among the candidates.
pub(super) struct ClientPaths<'c> {
    /// `None` for a cluster that has no row, or is unreachable.
    pub(super) table_ms: &'c [Option<f64>],
    /// Empty if the client's coordinates are unknown.
    pub(super) distance_km: &'c [f64],
    pub(super) unreachable: &'c [usize],
}

impl ClientPaths<'_> {
    /// If the table changes one of the first `rank_count` ranks, replaces the estimates in `cost_ms` and returns `true`.
    pub(super) fn apply_table(&self, rank_count: usize, margin_ms: f64, cost_ms: &mut [f64]) -> bool {
        let nearest = self.find_nearest(rank_count);
        let Some((first_changed, best_ms)) = self.find_first_change(&nearest, margin_ms) else {
            return false;
        };

        // A cluster without a row keeps its estimate, but cannot overtake the fastest one that has a row.
        let unchanged = &nearest[..first_changed];
        let worst_ms = self.table_ms.iter().flatten().copied().fold(0.0, f64::max);
        for (position, cost) in cost_ms.iter_mut().enumerate() {
            *cost = match self.table_ms[position] {
                Some(ms) => ms,
                None if self.distance_km.is_empty() => worst_ms,
                None if unchanged.contains(&position) => *cost,
                None => cost.max(best_ms),
            };
        }

        let mut next_ms = best_ms;
        for &position in unchanged.iter().rev() {
            cost_ms[position] = cost_ms[position].min(next_ms.next_down().max(0.0));
            next_ms = cost_ms[position];
        }
        true
    }

    /// Returns the positions of up to `count` reachable clusters, nearest first.
    fn find_nearest(&self, count: usize) -> Vec<usize> {
        let mut nearest: Vec<usize> = Vec::with_capacity(count + 1);
        let mut limit_km = f64::INFINITY;
        for position in 0..self.table_ms.len() {
            let km = self.km(position);
            if (nearest.len() == count && km >= limit_km) || self.unreachable.contains(&position) {
                continue;
            }

            nearest.insert(nearest.partition_point(|other| self.km(*other) <= km), position);
            nearest.truncate(count);
            limit_km = self.km(nearest[nearest.len() - 1]);
        }
        nearest
    }

    /// Returns the first rank of `nearest` whose cluster is slower than a farther one by more than the margin, and the
    /// lowest RTT of the farther ones.
    fn find_first_change(&self, nearest: &[usize], margin_ms: f64) -> Option<(usize, f64)> {
        let mut best_ms = f64::INFINITY;
        for (position, ms) in self.table_ms.iter().enumerate() {
            if let Some(ms) = *ms
                && ms < best_ms
                && !nearest.contains(&position)
            {
                best_ms = ms;
            }
        }

        let mut first_change = None;
        for (rank, &position) in nearest.iter().enumerate().rev() {
            let Some(ms) = self.table_ms[position] else { continue };
            if best_ms + margin_ms < ms {
                first_change = Some((rank, best_ms));
            }
            best_ms = best_ms.min(ms);
        }
        first_change
    }

    fn km(&self, position: usize) -> f64 {
        self.distance_km.get(position).copied().unwrap_or(0.0)
    }
}

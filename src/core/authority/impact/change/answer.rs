//! Compares the clusters in two answers, to find how their clients move.
//!
//! The order of records in an RRset is not significant (RFC 1034 §3.6), and resolvers shuffle them. With
//! `spread_answers`, clients therefore use all clusters of an answer in equal parts.

use crate::authority::impact::assignment::ClientAssignment;

/// What the clients of a list get. The cluster is an index that is the same in both compared plans.
pub(super) type KeyedAssignment = ClientAssignment<u16>;

/// The clusters in the answer for the clients of one ranked list.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListAnswer {
    /// The chosen cluster, whose addresses come first.
    pub(super) first: KeyedAssignment,
    /// The clusters that `spread_answers` adds.
    pub(super) others: Vec<KeyedAssignment>,
}

impl ListAnswer {
    /// Returns each old and new cluster with the largest fraction of the clients that makes that move.
    ///
    /// If the first cluster changes, all clients move with it, as they do if resolvers preserve the record
    /// order. Otherwise, clients move from the clusters whose part of the answer shrinks to those whose part
    /// grows.
    pub(super) fn moves_to(&self, new: &ListAnswer) -> Vec<((KeyedAssignment, KeyedAssignment), f64)> {
        if self.first != new.first {
            return vec![((self.first, new.first), 1.0)];
        }
        let losses = self.surplus_over(new);
        let gains = new.surplus_over(self);
        let total: f64 = gains.iter().map(|(_, gain)| gain).sum();
        let moves = losses
            .iter()
            .flat_map(|&(from, loss)| gains.iter().map(move |&(to, gain)| ((from, to), loss * gain / total)));
        moves.collect()
    }

    /// Starts with the chosen cluster.
    fn clusters(&self) -> impl Iterator<Item = KeyedAssignment> {
        std::iter::once(self.first).chain(self.others.iter().copied())
    }

    /// Assumes that resolvers shuffle the records, so that each cluster in the answer gets an equal part.
    fn fraction_of(&self, cluster: KeyedAssignment) -> f64 {
        if self.clusters().any(|listed| listed == cluster) {
            1.0 / (self.others.len() + 1) as f64
        } else {
            0.0
        }
    }

    /// Returns the clusters that get a larger fraction than in `other`, each with the difference.
    fn surplus_over(&self, other: &ListAnswer) -> Vec<(KeyedAssignment, f64)> {
        let differences =
            self.clusters().map(|cluster| (cluster, self.fraction_of(cluster) - other.fraction_of(cluster)));
        differences.filter(|(_, difference)| *difference > 0.0).collect()
    }
}

//! Computes the path cost from a client to each cluster, ignoring rule preferences. (In a ranked list, a
//! cluster that a rule puts first costs no more than the best one.)

use super::prefix_match::{PrefixMatch, PrefixMatchTable};
use super::ranker::{ClientCosts, ClusterRanker};
use super::rules::{Policy, RttSource};
use crate::topology::cluster::{ClusterId, Inventory, IpFamily};
use crate::topology::geo::location::GeoLocation;

/// Computes path costs under a policy.
#[derive(Debug)]
pub(crate) struct PathCosts<'a> {
    ranker: ClusterRanker<'a>,
    candidates: &'a [ClusterId],
    /// The prefix match of every address; `None` if the RTT table has no prefixes.
    prefix_matches: Option<PrefixMatchTable>,
    client_costs: ClientCosts,
}

impl<'a> PathCosts<'a> {
    pub(crate) fn new(
        policy: &'a Policy,
        candidates: &'a [ClusterId],
        inventory: &'a Inventory,
    ) -> PathCosts<'a> {
        let has_prefix_rows = policy.rtt_rows.iter().any(|row| matches!(row.source, RttSource::Prefix(_)));
        PathCosts {
            ranker: ClusterRanker::new(policy, candidates, inventory),
            candidates,
            prefix_matches: has_prefix_rows.then(|| PrefixMatchTable::new(policy)),
            client_costs: ClientCosts::default(),
        }
    }

    /// Returns an ID for the policy prefixes that contain `key`, the leading 64 bits of an address. Clients
    /// with the same location and ID have the same RTTs to all clusters.
    pub(crate) fn prefix_match_id(&self, family: IpFamily, key: u64) -> u32 {
        let Some(table) = &self.prefix_matches else { return 0 };
        let (runs, address) = match family {
            IpFamily::V4 => (&table.v4, u128::from(key >> 32)),
            IpFamily::V6 => (&table.v6, u128::from(key) << 64),
        };
        runs[runs.partition_point(|(start, _)| *start <= address) - 1].1
    }

    /// `match_id` is from `prefix_match_id`. Returns `None` if clusters are ranked in configuration order, or
    /// if the cluster has neither a location nor a measurement.
    pub(crate) fn rtt_ms(
        &mut self,
        location: &GeoLocation,
        match_id: u32,
        cluster: ClusterId,
    ) -> Option<f64> {
        let position = self.candidates.iter().position(|id| *id == cluster)?;
        self.all_rtts_ms(location, match_id).nth(position)?
    }

    /// Like [`PathCosts::rtt_ms`], for each candidate.
    pub(crate) fn all_rtts_ms(
        &mut self,
        location: &GeoLocation,
        match_id: u32,
    ) -> impl Iterator<Item = Option<f64>> {
        let no_match = PrefixMatch::default();
        let prefix_match =
            self.prefix_matches.as_ref().map_or(&no_match, |table| &table.matches[match_id as usize]);
        self.ranker.compute_costs(location, prefix_match, &mut self.client_costs);
        (0..self.candidates.len()).map(|position| self.ranker.path_ms(position, &self.client_costs))
    }
}

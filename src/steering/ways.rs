//! The cost of the path from a client to each cluster, whatever rules prefer. (In a ranked list, a cluster that a rule puts
//! first costs no more than the best one.)

use super::marks::{Mark, Marks};
use super::ranker::{Basis, Ranker, Weighed};
use super::rules::{Policy, RttFrom};
use crate::places::cluster::{ClusterId, Inventory, IpFamily};
use crate::places::geo::location::GeoLocation;

/// Computes path costs under a policy.
#[derive(Debug)]
pub struct Ways<'a> {
    ranker: Ranker<'a>,
    candidates: &'a [ClusterId],
    /// The marks of addresses; `None` where the RTT table has no prefixes.
    marks: Option<Marks>,
    weighed: Weighed,
}

impl<'a> Ways<'a> {
    /// For paths to these clusters.
    pub fn new(policy: &'a Policy, candidates: &'a [ClusterId], inventory: &'a Inventory) -> Ways<'a> {
        let by_address = policy.rtt.iter().any(|row| matches!(row.from, RttFrom::Prefix(_)));
        Ways {
            ranker: Ranker::new(policy, candidates, inventory),
            candidates,
            marks: by_address.then(|| Marks::new(policy)),
            weighed: Weighed::default(),
        }
    }

    /// The mark of an address, given as a key of the [`census`](super::census). Clients with the same place and mark
    /// have the same paths.
    pub fn mark(&self, family: IpFamily, key: u64) -> u32 {
        let Some(marks) = &self.marks else { return 0 };
        let (runs, address) = match family {
            IpFamily::V4 => (&marks.v4, u128::from(key >> 32)),
            IpFamily::V6 => (&marks.v6, u128::from(key) << 64),
        };
        runs[runs.partition_point(|(start, _)| *start <= address) - 1].1
    }

    /// The round-trip time in ms by which the cluster is ranked, measured or estimated; `None` where the order of the file decides
    /// instead, and for a cluster without a place.
    pub fn ms(&mut self, place: &GeoLocation, mark: u32, to: ClusterId) -> Option<f64> {
        let position = self.candidates.iter().position(|id| *id == to)?;
        let none = Mark::default();
        let mark = self.marks.as_ref().map_or(&none, |marks| &marks.known[mark as usize]);
        self.ranker.weigh(place, mark, &mut self.weighed);
        let is_known = self.weighed.basis != Basis::File && self.ranker.is_known(position, &self.weighed);
        is_known.then(|| self.weighed.cost_ms(position))
    }
}

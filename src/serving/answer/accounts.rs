//! Assigns counters of answers to names. A name keeps its counter while the program runs, across reloads.
//!
//! An answering thread counts into tables of fixed size, by small numbers that the Plan holds. A name keeps its number even
//! after it has left the files, so that no count ever goes back. Once all numbers are used up, new names are counted together
//! as `other`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::places::cluster::{AnswerCounterId, CLUSTERS_MAX, Cluster};
use crate::serving::plan::Plan;
use crate::serving::plan::served::ZoneCount;
use crate::steering::rules::Policy;
use crate::steering::service::Service;

/// Pairs of a service and a cluster with their own counter: enough for 80 services on 12 clusters, with some to spare.
const PAIRS_MAX: usize = 1024;
/// Counters of steered answers: one for each cluster, for all services without counters of their own; then one for each
/// pair.
pub(super) const COUNTS: usize = CLUSTERS_MAX + PAIRS_MAX;
/// Counters of zones, including `none` and `other`. Each makes ten to forty lines of metrics.
pub(super) const ZONES_MAX: usize = 128;

/// The label of names without their own counter.
const OTHER: &str = "other";
/// The label of answers that count for no zone: those outside our zones, in other classes or to ANY, and transfers.
const NONE: &str = "none";

/// Which names have which counters.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// The clusters of the first [`CLUSTERS_MAX`] counters.
    clusters: Vec<Place>,
    /// The service and the cluster (an index into `clusters`) of each counter from [`CLUSTERS_MAX`] on.
    pairs: Vec<(Arc<str>, u16)>,
    /// For each service, its counters in `pairs` by cluster.
    services: HashMap<Arc<str>, HashMap<u16, AnswerCounterId>>,
    /// The zones, by their counters.
    zones: Vec<Arc<str>>,
}

/// A cluster as labelled in metrics.
#[derive(Clone, Debug)]
struct Place {
    key: Arc<str>,
    /// The cluster's region, by the latest files that have the cluster.
    region: Option<Arc<str>>,
}

/// What a counter of steered answers stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account<'a> {
    /// The service's name, or `other`.
    pub service: &'a str,
    /// The cluster's key.
    pub cluster: &'a str,
    /// The cluster's region; empty where it has none.
    pub region: &'a str,
}

impl Default for Accounts {
    fn default() -> Accounts {
        // In the order of ZoneCount::NONE and ZoneCount::OTHER.
        let zones = vec![NONE.into(), OTHER.into()];
        Accounts { clusters: Vec::new(), pairs: Vec::new(), services: HashMap::new(), zones }
    }
}

impl Accounts {
    /// Assigns counters to the names of a Plan.
    pub fn open(&mut self, plan: &mut Plan) {
        let places: Vec<u16> = plan.inventory.clusters.iter().map(|cluster| self.place(cluster)).collect();
        // The first row serves all services without their own counters.
        let mut counted: Vec<AnswerCounterId> = places.iter().copied().map(AnswerCounterId).collect();
        let mut rows = vec![0; plan.services.len()];
        for (row, service) in rows.iter_mut().zip(&plan.services).filter(|(_, service)| !service.is_exposed) {
            let policy = &plan.policies[usize::from(service.policy.0)];
            if let Some(own) = self.service(service, policy, &places) {
                *row = counted.len() as u32;
                counted.extend(
                    places.iter().map(|place| own.get(place).copied().unwrap_or(AnswerCounterId(*place))),
                );
            }
        }
        for route in &mut plan.routes {
            route.counted_at = rows[route.service.0 as usize];
        }
        plan.counted = counted;
        plan.counted_zones = vec![ZoneCount::OTHER; plan.served.len()];
        // Where there are too many zones, those with steered names come first.
        for steers in [true, false] {
            let zones = plan.counted_zones.iter_mut().zip(&plan.served);
            for (count, zone) in zones.filter(|(_, zone)| zone.steered.is_empty() != steers) {
                *count = self.zone_count(&zone.origin.to_string());
            }
        }
    }

    /// What a counter of steered answers stands for.
    pub fn account(&self, id: AnswerCounterId) -> Option<Account<'_>> {
        let (service, cluster) = match usize::from(id.0).checked_sub(CLUSTERS_MAX) {
            None => (OTHER, id.0),
            Some(pair) => self.pairs.get(pair).map(|(service, cluster)| (&**service, *cluster))?,
        };
        let Place { key, region } = self.clusters.get(usize::from(cluster))?;
        Some(Account { service, cluster: key, region: region.as_deref().unwrap_or_default() })
    }

    /// The zones, by their counters.
    pub fn zones(&self) -> &[Arc<str>] {
        &self.zones
    }

    /// The index of a cluster. If there are more than [`CLUSTERS_MAX`] different ones in one run, the rest shares the last index.
    fn place(&mut self, cluster: &Cluster) -> u16 {
        let at = self.clusters.iter().position(|place| place.key == cluster.key).unwrap_or_else(|| {
            if self.clusters.len() < CLUSTERS_MAX {
                self.clusters.push(Place { key: Arc::clone(&cluster.key), region: None });
            }
            self.clusters.len() - 1
        });
        self.clusters[at].region.clone_from(&cluster.region);
        at as u16
    }

    /// The counters of a service, if there is room for all of them.
    fn service(
        &mut self,
        service: &Service,
        policy: &Policy,
        places: &[u16],
    ) -> Option<&HashMap<u16, AnswerCounterId>> {
        let clusters = policy.clusters.iter().copied().chain(service.all_down.fallback_cluster());
        let name: Arc<str> = service.owner.to_string().into();
        let known = self.services.get(&name);
        let mut new: Vec<u16> = clusters.map(|id| places[usize::from(id.0)]).collect();
        new.retain(|place| known.is_none_or(|known| !known.contains_key(place)));
        new.sort_unstable();
        new.dedup();
        if self.pairs.len() + new.len() > PAIRS_MAX {
            return None;
        }
        let own = self.services.entry(Arc::clone(&name)).or_default();
        for place in new {
            own.insert(place, AnswerCounterId((CLUSTERS_MAX + self.pairs.len()) as u16));
            self.pairs.push((Arc::clone(&name), place));
        }
        Some(own)
    }

    fn zone_count(&mut self, name: &str) -> ZoneCount {
        match self.zones.iter().position(|zone| **zone == *name) {
            Some(at) => ZoneCount(at as u8),
            None if self.zones.len() < ZONES_MAX => {
                self.zones.push(name.into());
                ZoneCount(self.zones.len() as u8 - 1)
            }
            None => ZoneCount::OTHER,
        }
    }
}

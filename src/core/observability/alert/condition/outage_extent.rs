//! Determines how far a `ClusterDown` alert extends: to some services of its cluster, to the cluster, or to all parts of
//! its [site](crate::topology::cluster::Cluster::part_of).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::node_health::{EvaluationKey, PoolEvaluation};
use crate::authority::plan::Plan;
use crate::base::text::join_truncated;
use crate::observability::alert::text::outage::{OutageFacts, OutageSite};
use crate::steering::choose::PoolStatus;
use crate::steering::service::ServiceId;
use crate::topology::cluster::ClusterId;

/// Leaves space for the cause in a summary.
const MAX_NAMED_SERVICES: usize = 2;

pub(super) struct OutageExtents<'p> {
    plan: &'p Plan,
    /// Omits the pools without addresses.
    pools_by_site: HashMap<&'p str, Vec<&'p PoolEvaluation<'p>>>,
    /// The pools that have a `ClusterDown` alert.
    down: BTreeSet<EvaluationKey>,
}

impl<'p> OutageExtents<'p> {
    /// `pools` are all that services use.
    pub(super) fn new(
        plan: &'p Plan,
        pools: &'p [PoolEvaluation<'p>],
        down: BTreeSet<EvaluationKey>,
    ) -> OutageExtents<'p> {
        let mut pools_by_site: HashMap<&str, Vec<&PoolEvaluation<'_>>> = HashMap::new();
        for pool in pools.iter().filter(|pool| pool.all_members().next().is_some()) {
            pools_by_site.entry(&**pool.cluster.site_key()).or_default().push(pool);
        }
        OutageExtents { plan, pools_by_site, down }
    }

    /// `facts` are those of `pool`, which is down.
    pub(super) fn add_to_facts(&self, pool: &PoolEvaluation<'_>, facts: &mut OutageFacts) {
        let related = self.find_related_pools(pool);
        let mut own = related.iter().filter(|other| other.id == pool.id);
        if own.any(|other| matches!(other.status, PoolStatus::Up | PoolStatus::BelowMinNodes)) {
            facts.services = self.name_failed_services(pool);
        }

        let parts: BTreeSet<ClusterId> = related.iter().map(|other| other.id).collect();
        if parts.len() < 2 {
            return;
        }

        let is_down = related.iter().all(|other| self.down.contains(&other.key()));
        if is_down {
            let in_family = related.iter().filter(|other| other.family == pool.family);
            let members = in_family.flat_map(|other| other.members());
            facts.node_count = members.map(|member| &member.node.key).collect::<BTreeSet<_>>().len();
        }
        facts.site = Some(OutageSite {
            subject: format!("cluster {}", pool.cluster.site_key()),
            part: Arc::clone(&pool.cluster.key),
            part_count: parts.len(),
            is_down,
        });
    }

    /// Returns a pool for each part and check of the same site. It has the family of `pool`, unless there is only the
    /// other one.
    fn find_related_pools(&self, pool: &PoolEvaluation<'_>) -> Vec<&'p PoolEvaluation<'p>> {
        let Some(site_pools) = self.pools_by_site.get(&**pool.cluster.site_key()) else { return Vec::new() };

        let mut related = Vec::new();
        for &other in site_pools {
            let preferred = (other.id, other.check, pool.family);
            if other.family == pool.family || site_pools.iter().all(|known| known.key() != preferred) {
                related.push(other);
            }
        }
        related
    }

    /// Covers all checks under which the cluster is down in the family of `pool`, so that their alerts share a sentence.
    fn name_failed_services(&self, pool: &PoolEvaluation<'_>) -> Option<String> {
        let plan = self.plan;
        let mut groups = BTreeSet::new();
        for route in plan.distinct_routes().filter(|route| route.is_serving() && route.family == pool.family)
        {
            let check = plan.pool_kind(route).effective_check(pool.cluster);
            let is_down = check.is_some_and(|check| self.down.contains(&(pool.id, check, pool.family)));
            let is_fallback = route.all_down.fallback_cluster() == Some(pool.id);
            if is_down && (is_fallback || plan.map(route.map).candidates.contains(&pool.id)) {
                groups.insert(usize::from(route.group));
            }
        }

        let groups = groups.into_iter().filter_map(|index| plan.groups.get(index));
        let services: BTreeSet<ServiceId> = groups.flat_map(|group| &group.services).copied().collect();
        let noun = match services.len() {
            0 => return None,
            1 => "service",
            _ => "services",
        };
        let names =
            services.iter().map(|id| plan.service(*id).owner.to_string().trim_end_matches('.').to_owned());
        Some(format!("{noun} {}", join_truncated(names, MAX_NAMED_SERVICES)))
    }
}

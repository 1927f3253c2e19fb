//! Finds the override changes that an answer sent now could outlive in a cache.

use std::time::{Duration, Instant};

use crate::authority::plan::Plan;
use crate::health::overrides::OverrideStore;
use crate::health::overrides::forecast::OverrideForecast;
use crate::topology::cluster::Cluster;

/// Added to the longest TTL, so that pools are rebuilt in time even if the publisher is busy.
const LOOKAHEAD_MARGIN: Duration = Duration::from_secs(10);

/// Returns the overrides in effect after each change that is due within the longest TTL of any service, and
/// the time at which the next change comes that close. Later changes thus add no work to queries.
pub(super) fn forecast_within_ttl(
    plan: &Plan,
    overrides: &OverrideStore,
    cluster: &Cluster,
    now: Instant,
) -> (Vec<OverrideForecast>, Option<Instant>) {
    let transitions = overrides.upcoming_transitions(cluster);
    if transitions.is_empty() {
        return (Vec::new(), None);
    }
    let longest_ttl_secs = plan.distinct_routes().map(|route| route.ttl_secs).max().unwrap_or(0);
    let lookahead = Duration::from_secs(longest_ttl_secs.into()) + LOOKAHEAD_MARGIN;
    let near_count = transitions.partition_point(|(instant, _)| *instant <= now + lookahead);
    let (near, far) = transitions.split_at(near_count);
    (overrides.forecast_overrides(cluster, near), far.first().map(|(instant, _)| *instant - lookahead))
}

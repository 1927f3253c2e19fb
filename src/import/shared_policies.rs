//! Merges policies that differ only in their services' addresses into one shared policy whose rules name
//! regions.

use std::collections::BTreeSet;

use super::lower::{OutputConfig, OutputPolicy, sanitize_key};

/// A policy with fewer rules is not shared, because that would not shorten the file.
const MIN_SHARED_RULES: usize = 2;

/// Services whose policies have the same rules share the first one. Each service then lists its own clusters,
/// and the rules refer to them by region, which is set to each cluster's name in the source.
pub(super) fn merge_equivalent_policies(config: &mut OutputConfig) {
    let regions: Vec<String> =
        config.clusters.iter().map(|cluster| sanitize_key(cluster.site_name(), "")).collect();
    let keys: BTreeSet<String> =
        config.clusters.iter().flat_map(|cluster| cluster.occupied_names(&cluster.key)).collect();
    // In a rule, a name that is a cluster key always means that cluster, never a region.
    let has_usable_regions = |policy: &OutputPolicy| {
        let names: BTreeSet<&str> = policy.clusters.iter().map(|index| regions[*index].as_str()).collect();
        let are_distinct = names.len() == policy.clusters.len();
        are_distinct && names.iter().all(|region| !region.is_empty() && !keys.contains(*region))
    };

    let is_equivalent = |a: &OutputPolicy, b: &OutputPolicy| {
        let same = |left: &[usize], right: &[usize]| {
            left.len() == right.len() && left.iter().zip(right).all(|(a, b)| regions[*a] == regions[*b])
        };
        a.ecs == b.ecs
            && a.rules.len() == b.rules.len()
            && same(&a.clusters, &b.clusters)
            && a.rules.iter().zip(&b.rules).all(|(a, b)| {
                let same_tier_count = a.clusters.len() == b.clusters.len();
                let same_tiers = a.clusters.iter().zip(&b.clusters).all(|(a, b)| same(a, b));
                a.clients == b.clients && a.is_exclusive == b.is_exclusive && same_tier_count && same_tiers
            })
    };

    let has_no_shares = |policy: &OutputPolicy| policy.rules.iter().all(|rule| rule.share.is_empty());
    // A shared policy lists no clusters, so it would exclude those with a `target`: a CDN is only used if the
    // policy names it.
    let has_nodes = |policy: &OutputPolicy| {
        policy.clusters.iter().all(|index| config.clusters[*index].target().is_none())
    };
    // A shared policy breaks ties in the order of the file, which changes when clusters are merged into a site.
    let has_no_roles =
        |policy: &OutputPolicy| policy.clusters.iter().all(|index| config.clusters[*index].roles.is_empty());
    let may_share = |policy: &OutputPolicy| {
        policy.rules.len() >= MIN_SHARED_RULES
            && has_no_shares(policy)
            && has_usable_regions(policy)
            && has_nodes(policy)
            && has_no_roles(policy)
    };
    let may_share: Vec<bool> = config.policies.iter().map(may_share).collect();

    let first = |index: usize| {
        let policy = &config.policies[index];
        let earlier = (0..index).find(|candidate| {
            may_share[index] && may_share[*candidate] && is_equivalent(&config.policies[*candidate], policy)
        });
        earlier.unwrap_or(index)
    };
    let canonical: Vec<usize> = (0..config.policies.len()).map(first).collect();
    let shared: BTreeSet<usize> = canonical
        .iter()
        .enumerate()
        .filter(|(index, first)| index != *first)
        .map(|(_, first)| *first)
        .collect();
    let retained: Vec<usize> = (0..canonical.len()).filter(|index| canonical[*index] == *index).collect();

    for service in config.zones.iter_mut().flat_map(|(_, services)| services) {
        let first = canonical[service.policy];
        if shared.contains(&first) {
            service.clusters = Some(config.policies[service.policy].clusters.clone());
        }
        service.policy = retained.partition_point(|index| *index < first);
    }
    for (index, policy) in
        config.policies.iter_mut().enumerate().filter(|(index, _)| shared.contains(&canonical[*index]))
    {
        policy.is_shared = shared.contains(&index);
        for cluster in &policy.clusters {
            config.clusters[*cluster].region = Some(regions[*cluster].clone());
        }
    }

    let mut index = 0;
    config.policies.retain(|_| {
        index += 1;
        canonical[index - 1] == index - 1
    });
}

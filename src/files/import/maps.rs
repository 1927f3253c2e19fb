//! Policies that differ only in the addresses of their services: they are written once, with rules that name regions.

use std::collections::BTreeSet;

use super::settle::{Policy, Settled, label};

/// A policy with fewer rules is not shared: that would not make the file shorter.
const RULES_MIN: usize = 2;

/// Replaces policies that differ only in the addresses of their services by the first of them. Its rules name regions,
/// which are the source's names of sites, and each service names its own clusters.
pub(super) fn share(settled: &mut Settled) {
    let regions: Vec<String> = settled.clusters.iter().map(|cluster| label(cluster.called(), "")).collect();
    let keys: BTreeSet<&str> = settled.clusters.iter().map(|cluster| cluster.key.as_str()).collect();
    // In a rule, a word that is a cluster's key means that cluster, never a region.
    let is_plain = |policy: &Policy| {
        let own: BTreeSet<&str> = policy.clusters.iter().map(|at| regions[*at].as_str()).collect();
        let is_each_one = own.len() == policy.clusters.len();
        is_each_one && own.iter().all(|region| !region.is_empty() && !keys.contains(region))
    };
    let is_alike = |one: &Policy, other: &Policy| {
        let same = |ones: &[usize], others: &[usize]| {
            ones.len() == others.len()
                && ones.iter().zip(others).all(|(one, other)| regions[*one] == regions[*other])
        };
        one.ecs == other.ecs
            && one.rules.len() == other.rules.len()
            && same(&one.clusters, &other.clusters)
            && one.rules.iter().zip(&other.rules).all(|(one, other)| {
                let groups = one.clusters.len() == other.clusters.len();
                let all = one.clusters.iter().zip(&other.clusters).all(|(one, other)| same(one, other));
                one.from == other.from && one.is_only == other.is_only && groups && all
            })
    };
    let is_undivided = |policy: &Policy| policy.rules.iter().all(|rule| rule.share.is_empty());
    // A shared policy names no clusters, and so lacks those with a `target`: nobody gets a CDN that the policy does not name.
    let has_nodes =
        |policy: &Policy| policy.clusters.iter().all(|at| settled.clusters[*at].target().is_none());
    let may_share = |policy: &Policy| {
        policy.rules.len() >= RULES_MIN && is_undivided(policy) && is_plain(policy) && has_nodes(policy)
    };
    let may_share: Vec<bool> = settled.policies.iter().map(may_share).collect();
    let first = |at: usize| {
        let own = &settled.policies[at];
        let before = (0..at)
            .find(|other| may_share[at] && may_share[*other] && is_alike(&settled.policies[*other], own));
        before.unwrap_or(at)
    };
    let firsts: Vec<usize> = (0..settled.policies.len()).map(first).collect();
    let shared: BTreeSet<usize> =
        firsts.iter().enumerate().filter(|(at, first)| at != *first).map(|(_, first)| *first).collect();
    let kept: Vec<usize> = (0..firsts.len()).filter(|at| firsts[*at] == *at).collect();
    for service in settled.zones.iter_mut().flat_map(|(_, services)| services) {
        let first = firsts[service.policy];
        if shared.contains(&first) {
            service.clusters = Some(settled.policies[service.policy].clusters.clone());
        }
        service.policy = kept.partition_point(|at| *at < first);
    }
    for (at, policy) in
        settled.policies.iter_mut().enumerate().filter(|(at, _)| shared.contains(&firsts[*at]))
    {
        policy.is_shared = shared.contains(&at);
        for cluster in &policy.clusters {
            settled.clusters[*cluster].region = Some(regions[*cluster].clone());
        }
    }
    let mut at = 0;
    settled.policies.retain(|_| {
        at += 1;
        firsts[at - 1] == at - 1
    });
}

//! Warns of settings without effect, as far as only the compiled Plan shows them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use crate::files::diagnostic::Diagnostic;
use crate::files::text::wording::format_count;
use crate::files::validate::DefinitionSpans;
use crate::places::cluster::{Cluster, ClusterId, IpFamily, Node, OverrideKind, WEIGHT_MAX};
use crate::places::geo::countries::subdivision_point;
use crate::serving::plan::{ClientMapping, Plan, PoolKind};
use crate::serving::snapshot::Snapshot;
use crate::steering::client_classes::RankedList;
use crate::steering::node_assignment::NodeAssignment;
use crate::steering::rules::{ClientMatch, Policy};
use crate::steering::slots::SLOTS;
use crate::steering::unused_rules::UnusedRuleReason;

/// For how many clusters to compute the least weight that would help. Warnings about others suggest only more `answers`.
const WEIGHED_MAX: usize = 20;

/// Warns of rules that match no client, nodes that are in no answer, and services that overrides in the files leave
/// without nodes.
pub(super) fn warn(plan: &Arc<Plan>, at: &DefinitionSpans, issues: &mut Vec<Diagnostic>) {
    idle_rules(plan, at, issues);
    idle_nodes(plan, at, issues);
    unanswered(plan, at, issues);
}

fn idle_rules(plan: &Plan, at: &DefinitionSpans, issues: &mut Vec<Diagnostic>) {
    let mut reported = HashSet::new();
    for route in &plan.routes {
        let policy = usize::from(plan.services[route.service.0 as usize].policy.0);
        let (Some(rules_at), true) = (at.rules.get(policy), reported.insert(policy)) else { continue };
        let idle = &plan.maps[usize::from(route.map)].policy_map.unused_rules;
        let policy = &plan.policies[policy];
        let written = |rule: u32| rules_at.get(rule as usize).cloned();
        for &(rule, because) in &idle.explained {
            let Some(rule_at) = written(rule) else { continue };
            let warning = |what: &str| Diagnostic::warning(rule_at.clone(), what);
            issues.push(match because {
                // Rules behind one that matches everyone were reported when the files were linked.
                UnusedRuleReason::Shadowed(earlier) if is_for_everyone(policy, earlier) => continue,
                UnusedRuleReason::Shadowed(earlier) => {
                    let issue = warning("this rule never matches: earlier rules match all of its clients")
                        .with_hint("the first match wins: move it above them");
                    match written(earlier) {
                        Some(at) => issue.with_related(at, "this one matches some of them"),
                        None => issue,
                    }
                }
                UnusedRuleReason::NoAsnData => warning("this rule matches no client: no source has AS numbers")
                    .with_hint(
                        "add a GeoIP database that has them to `[geoip] databases`, such as GeoLite2-ASN",
                    ),
                UnusedRuleReason::NoSubdivisionData => warning("this rule matches no client: no source has subdivisions")
                    .with_hint(
                        "set `[geoip] builtin = \"regions\"` (AU, BR, CA, CN, IN, RU, US), or add a City database to `databases`",
                    ),
                UnusedRuleReason::NoMatchingAddress if names_only_unknown_subdivisions(&policy.rules[rule as usize].clients) => {
                    warning("this rule matches no client: no source places any client there").with_hint(
                        "outside AU, BR, CA, CN, IN, RU and US, subdivisions need a geofeed, or a City database with ISO codes such as GeoLite2-City",
                    )
                }
                UnusedRuleReason::NoMatchingAddress => {
                    warning("this rule matches no client: no source places any client there")
                }
            });
        }
        let last =
            idle.explained.last().filter(|_| idle.unexplained_count > 0).and_then(|(rule, _)| written(*rule));
        issues.extend(last.map(|last| {
            let others = format_count(idle.unexplained_count as usize, "more rule");
            Diagnostic::warning(
                last,
                format!("{others} of policy `{}` after this one match no client", policy.key),
            )
        }));
    }
}

/// Whether a rule names subdivisions, and only such as the built-in region table lacks.
fn names_only_unknown_subdivisions(from: &ClientMatch) -> bool {
    !from.subdivisions.is_empty() && from.subdivisions.iter().all(|code| subdivision_point(*code).is_none())
}

fn is_for_everyone(policy: &Policy, rule: u32) -> bool {
    policy.rules[rule as usize].clients == ClientMatch::default()
}

/// Warns of nodes that are in no answer although no override excludes them, since their weight is too small for a slot.
fn idle_nodes(plan: &Plan, at: &DefinitionSpans, issues: &mut Vec<Diagnostic>) {
    let mut kinds: BTreeMap<ClusterId, BTreeSet<u16>> = BTreeMap::new();
    for group in &plan.groups {
        group.candidates.iter().for_each(|id| _ = kinds.entry(*id).or_default().insert(group.kind));
    }
    let mut reported = 0;
    for (id, kinds) in kinds {
        let cluster = plan.inventory.cluster(id);
        let weights = || cluster.nodes.iter().map(|node| node.weight);
        if cluster.nodes.len() <= usize::from(SLOTS) && weights().min() == weights().max() {
            continue; // Each node has at least one slot.
        }
        let idle = |kind: &u16| {
            let sets = &plan.serve_all[usize::from(id.0)][usize::from(*kind)];
            let kind = &plan.pool_kinds[usize::from(*kind)];
            let is_idle = |node: &Node| {
                let is_out = node.static_override.as_ref().or(cluster.static_override.as_ref());
                let mut own = node
                    .addresses
                    .iter()
                    .filter(|own| IpFamily::from_address(own.ip) == kind.family)
                    .peekable();
                own.peek().is_some()
                    && !is_out.is_some_and(|pinned| pinned.kind != OverrideKind::Up)
                    && own.all(|own| !sets.contains(own.ip))
            };
            let nodes = cluster.nodes.iter().enumerate().filter(|(_, node)| is_idle(node));
            let nodes: Vec<usize> = nodes.map(|(at, _)| at).collect();
            (!nodes.is_empty()).then_some((*kind, nodes))
        };
        let Some((kind, nodes)) = kinds.iter().find_map(idle) else { continue };
        let Some(node_at) = at.nodes.get(usize::from(id.0)).and_then(|nodes_at| nodes_at.get(nodes[0]))
        else {
            continue;
        };
        let node = &cluster.nodes[nodes[0]];
        let others = match nodes.len() {
            1 => String::new(),
            count => format!(", as {} of `{}`", format_count(count - 1, "other node"), cluster.key),
        };
        let what = format!(
            "no viewer gets `{}`{others}: its weight of {} is too small for any of {SLOTS} shares",
            node.key, node.weight
        );
        let enough = (reported < WEIGHED_MAX).then(|| least_weight(cluster, nodes[0], &kind)).flatten();
        reported += 1;
        let issue = Diagnostic::warning(node_at.clone(), what);
        issues.push(match enough {
            Some(weight) => issue.with_hint(format!("a weight of {weight} is the least that gets one")),
            None => issue.with_hint("a service with more `answers` names more nodes to each viewer"),
        });
    }
}

/// The least weight with which a node is in some answer; `None` where no weight is enough.
fn least_weight(cluster: &Cluster, node: usize, kind: &PoolKind) -> Option<u32> {
    let mut tried = cluster.clone();
    let mut is_answered = |weight: u32| {
        tried.nodes[node].weight = weight;
        let members = tried.members(kind.family).enumerate();
        let own = members.filter(|(_, (own, _))| own.key == tried.nodes[node].key);
        let own: u128 = own.map(|(member, _)| 1u128.checked_shl(member as u32).unwrap_or(0)).sum();
        let table = NodeAssignment::new(&tried, kind.family).build_slot_table(kind.answers, |_| u128::MAX);
        table.sets.iter().any(|set| set & own != 0)
    };
    let (mut least, mut most) = (cluster.nodes[node].weight, WEIGHT_MAX);
    if !is_answered(most) {
        return None;
    }
    while least + 1 < most {
        let middle = least.midpoint(most);
        *(if is_answered(middle) { &mut most } else { &mut least }) = middle;
    }
    Some(most)
}

/// Warns of services whose clients get no address whatever probes find, because overrides in the files keep all their clusters down.
fn unanswered(plan: &Arc<Plan>, at: &DefinitionSpans, issues: &mut Vec<Diagnostic>) {
    let is_held = |cluster: &Cluster| {
        let of_nodes = cluster.nodes.iter().filter_map(|node| node.static_override.as_ref());
        cluster.static_override.iter().chain(of_nodes).any(|pinned| pinned.kind == OverrideKind::Down)
    };
    if !plan.inventory.clusters.iter().any(is_held) {
        return;
    }
    let snapshot = Snapshot::all_up(Arc::clone(plan));
    let (mut reported, mut known) = (HashSet::new(), HashMap::new());
    for route in &plan.routes {
        let service = &plan.services[route.service.0 as usize];
        let lists = &plan.maps[usize::from(route.map)].policy_map.lists;
        let is_lost = |(list, number): &(&RankedList, u32)| {
            let placed = ClientMapping { list, list_index: *number, slot: 0, scope_len: 0, prefix_len: 0 };
            snapshot.choose_cluster(route, &placed).is_err()
        };
        let lost = || lists.iter().zip(0..).filter(is_lost).count();
        let lost = *known.entry(plan.choice_key(route)).or_insert_with(lost);
        let Some(service_at) = at.services.get(route.service.0 as usize) else { continue };
        if lost == 0 || !route.is_steering() || !reported.insert(route.service) {
            continue;
        }
        let whose = if lost == lists.len() { "the" } else { "some" };
        let what = format!(
            "{whose} clients of `{}` get no address for {}: overrides in the files keep all of their clusters down",
            service.owner,
            route.family.rtype()
        );
        let remedy = "take an `override` out of clusters.toml, or give them another cluster";
        issues.push(Diagnostic::warning(service_at.clone(), what).with_hint(remedy));
    }
}

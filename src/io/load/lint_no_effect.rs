//! Warns about ineffective settings that can only be detected in the compiled plan.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::validate::DefinitionSpans;
use steerdns_core::authority::plan::{ClientMapping, Plan, PoolKind};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::{format_count, join_truncated};
use steerdns_core::steering::client_classes::RankedList;
use steerdns_core::steering::node_assignment::NodeAssignment;
use steerdns_core::steering::rules::{ClientMatch, Policy, RttRow, RttSource};
use steerdns_core::steering::slots::NODE_SLOTS;
use steerdns_core::steering::unused_rules::UnusedRuleReason;
use steerdns_core::topology::cluster::{Cluster, ClusterId, IpFamily, Node, OverrideKind, WEIGHT_MAX};
use steerdns_core::topology::geo::countries::{is_invalid_subdivision, subdivision_point};
use steerdns_core::topology::geo::location::{Continent, Country};
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::member_set::MemberSet;

/// For how many clusters the minimum effective weight is computed. Warnings for further clusters only suggest
/// more `answers`.
const MAX_WEIGHT_SUGGESTIONS: usize = 20;
const MAX_LISTED_CODES: usize = 6;
const ASN_DATABASE_HINT: &str = "add an ASN database, such as GeoLite2-ASN, to `[geoip] databases`";

/// Warns about rules that match no client, node weights that are not followed, and overrides that leave
/// a service or a cluster too few nodes.
pub(super) fn lint_ineffective_settings(
    plan: &Arc<Plan>,
    spans: &DefinitionSpans,
    diagnostics: &mut Vec<Diagnostic>,
) {
    warn_unmatched_rules(plan, spans, diagnostics);
    lint_node_weights(plan, spans, diagnostics);
    warn_services_forced_down(plan, spans, diagnostics);
    warn_withdrawn_weight(plan, spans, diagnostics);
}

/// Notes the subdivisions of a rule that no GeoIP source has, and the countries that are outside its continents.
/// If that applies to the whole list, the rule has a warning instead.
pub(super) fn note_unmatched_codes(
    plan: &Plan,
    spans: &DefinitionSpans,
    table: &LocationTable,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let subdivisions: HashSet<_> =
        table.locations.iter().filter_map(|location| location.subdivision).collect();
    let countries: HashSet<_> =
        table.locations.iter().filter_map(|location| location.country.zip(location.continent)).collect();
    let is_in = |country: Country, continents: &[Continent]| {
        continents.iter().any(|continent| countries.contains(&(country, *continent)))
    };

    let rules =
        plan.policies.iter().zip(&spans.rules).flat_map(|(policy, spans)| policy.rules.iter().zip(spans));
    for (rule, span) in rules {
        let clients = &rule.clients;
        let mut note = |codes: Vec<String>, listed_count: usize, hint: &str| {
            if (1..listed_count).contains(&codes.len()) {
                let message =
                    format!("this rule matches no clients in {}", join_truncated(codes, MAX_LISTED_CODES));
                diagnostics.push(Diagnostic::note(span.clone(), message).with_hint(hint));
            }
        };

        // An invalid code has its own warning.
        let missing = clients
            .subdivisions
            .iter()
            .filter(|code| !subdivisions.contains(*code) && !is_invalid_subdivision(**code));
        note(
            missing.map(|code| format!("`{code}`")).collect(),
            clients.subdivisions.len(),
            "no GeoIP source has networks there; add a geofeed or a City database with ISO subdivision codes",
        );

        if !clients.continents.is_empty() {
            let outside = clients
                .countries
                .iter()
                .filter(|code| is_in(**code, &Continent::ALL) && !is_in(**code, &clients.continents));
            note(
                outside.map(|code| format!("`{code}`")).collect(),
                clients.countries.len(),
                "a client must match both `continent` and `country`; remove `continent`, or use two rules",
            );
        }
    }
}

/// Returns a note, at the first service that is affected, if an RTT table has rows for carriers but no client has an ASN.
pub(super) fn note_unmatched_carrier_rows(
    plan: &Plan,
    spans: &DefinitionSpans,
    table: &LocationTable,
) -> Option<Diagnostic> {
    if table.locations.iter().any(|location| location.asn.is_some()) {
        return None;
    }

    let is_carrier_row = |row: &RttRow| matches!(row.source, RttSource::Asn(_) | RttSource::Carrier(..));
    let has_carrier_rows: Vec<bool> =
        plan.policies.iter().map(|policy| policy.rtt_rows.iter().any(is_carrier_row)).collect();
    let mut services = plan.services.iter().zip(&spans.services);
    let (_, span) = services.find(|(service, _)| has_carrier_rows[usize::from(service.policy.0)])?;

    let message =
        "the carriers in this service's RTT table match no clients because no GeoIP source has AS numbers";
    Some(Diagnostic::note(span.clone(), message).with_hint(ASN_DATABASE_HINT))
}

fn warn_unmatched_rules(plan: &Plan, spans: &DefinitionSpans, diagnostics: &mut Vec<Diagnostic>) {
    let mut reported = HashSet::new();
    for route in &plan.routes {
        let policy = usize::from(plan.service(route.service).policy.0);
        let (Some(rule_spans), true) = (spans.rules.get(policy), reported.insert(policy)) else { continue };

        let unmatched = &plan.map(route.map).policy_map.unused_rules;
        let policy = &plan.policies[policy];
        let find_rule_span = |rule: u32| rule_spans.get(rule as usize).cloned();
        for &(rule, reason) in &unmatched.explained {
            let Some(rule_span) = find_rule_span(rule) else { continue };
            let warning = |message: &str| Diagnostic::warning(rule_span.clone(), message);
            diagnostics.push(match reason {
                // Rules after a catch-all rule were already reported during linking.
                UnusedRuleReason::Shadowed(earlier) if is_catch_all_rule(policy, earlier) => continue,
                UnusedRuleReason::Shadowed(earlier) => {
                    let diagnostic =
                        warning("this rule is unreachable because earlier rules match all of its clients")
                            .with_hint("move this rule above the earlier rules; the first match wins");
                    match find_rule_span(earlier) {
                        Some(span) => {
                            diagnostic.with_related(span, "this rule matches some of the same clients")
                        }
                        None => diagnostic,
                    }
                }
                // The empty `prefix_file` has its own warning.
                _ if policy.rules[rule as usize].clients.prefixes == Some(Vec::new()) => continue,
                UnusedRuleReason::NoAsnData => {
                    warning("this rule matches no clients because no GeoIP source has AS numbers")
                        .with_hint(ASN_DATABASE_HINT)
                }
                UnusedRuleReason::NoSubdivisionData => warning(
                    "this rule matches no clients because no GeoIP source has subdivision data",
                )
                .with_hint(
                    "add a City database to `[geoip] databases`, or set `[geoip] builtin = \"regions\"` to use \
                     the built-in subdivision data for AU, BR, CA, CN, IN, RU and US",
                ),
                UnusedRuleReason::NoMatchingAddress
                    if has_only_unknown_subdivisions(&policy.rules[rule as usize].clients) =>
                {
                    warning("this rule matches no clients because no GeoIP source has a matching network")
                        .with_hint(
                            "to match subdivisions outside AU, BR, CA, CN, IN, RU and US, add a geofeed or a \
                             City database (such as GeoLite2-City) that has ISO subdivision codes",
                        )
                }
                UnusedRuleReason::NoMatchingAddress => {
                    warning("this rule matches no clients because no GeoIP source has a matching network")
                }
            });
        }

        let last = unmatched
            .explained
            .last()
            .filter(|_| unmatched.unexplained_count > 0)
            .and_then(|(rule, _)| find_rule_span(*rule));
        diagnostics.extend(last.map(|last| {
            let others = format_count(unmatched.unexplained_count as usize, "more rule");
            Diagnostic::warning(last, format!("policy `{}` has {others} that no client matches", policy.key))
        }));
    }
}

/// Returns whether a rule lists subdivisions, and all of them are missing from the built-in region table.
fn has_only_unknown_subdivisions(client_match: &ClientMatch) -> bool {
    !client_match.subdivisions.is_empty()
        && client_match.subdivisions.iter().all(|code| subdivision_point(*code).is_none())
}

fn is_catch_all_rule(policy: &Policy, rule: u32) -> bool {
    policy.rules[rule as usize].clients == ClientMatch::default()
}

/// Warns about nodes that no override excludes but that appear in no answer, because their weight is too
/// small to get a node slot.
fn lint_node_weights(plan: &Plan, spans: &DefinitionSpans, diagnostics: &mut Vec<Diagnostic>) {
    let mut kinds: BTreeMap<ClusterId, BTreeSet<u16>> = BTreeMap::new();
    for group in plan.steering_groups() {
        group.candidates.iter().for_each(|id| _ = kinds.entry(*id).or_default().insert(group.kind));
    }

    let mut reported = 0;
    for (id, kinds) in kinds {
        let cluster = plan.inventory.cluster(id);
        if !cluster.has_unequal_weights() {
            continue;
        }
        let node_spans = spans.nodes.get(usize::from(id.0)).map_or(&[][..], Vec::as_slice);

        let find_unused_nodes = |kind: &u16| {
            let sets = &plan.serve_all[usize::from(id.0)][usize::from(*kind)];
            let kind = &plan.pool_kinds[usize::from(*kind)];
            let is_unused = |node: &Node| {
                let pinned = node.static_override.as_ref().or(cluster.static_override.as_ref());
                let mut addresses = node
                    .addresses
                    .iter()
                    .filter(|address| IpFamily::from_address(address.ip) == kind.family)
                    .peekable();
                addresses.peek().is_some()
                    && !pinned.is_some_and(|pinned| pinned.kind.is_withdrawal())
                    && addresses.all(|address| !sets.contains(address.ip))
            };
            let nodes = cluster.nodes.iter().enumerate().filter(|(_, node)| is_unused(node));
            let nodes: Vec<usize> = nodes.map(|(index, _)| index).collect();
            (!nodes.is_empty()).then_some((*kind, nodes))
        };
        let Some((kind, nodes)) = kinds.iter().find_map(find_unused_nodes) else { continue };
        let Some(node_span) = node_spans.get(nodes[0]) else { continue };

        let node = &cluster.nodes[nodes[0]];
        let others = match nodes.len() {
            1 => String::new(),
            count => format!(" (and {} in cluster `{}`)", format_count(count - 1, "other node"), cluster.key),
        };
        let message = format!(
            "node `{}`{others} is never returned to clients because its weight ({}) is too low to be assigned \
             any of the cluster's {NODE_SLOTS} node slots",
            node.key, node.weight
        );
        let min_weight = (reported < MAX_WEIGHT_SUGGESTIONS)
            .then(|| min_effective_weight(cluster, nodes[0], &kind))
            .flatten();
        reported += 1;
        let diagnostic = Diagnostic::warning(node_span.clone(), message);
        diagnostics.push(match min_weight {
            Some(weight) => diagnostic.with_hint(format!("increase the weight to at least {weight}")),
            None => diagnostic.with_hint("decrease the weights of the other nodes"),
        });
    }
}

/// Returns the lowest weight with which `node` would appear in some answer, or `None` if no weight is enough.
fn min_effective_weight(cluster: &Cluster, node: usize, kind: &PoolKind) -> Option<u32> {
    let mut trial = cluster.clone();
    let mut is_in_rotation = |weight: u32| {
        trial.nodes[node].weight = weight;
        let members = trial.members(kind.family).enumerate();
        let own = members.filter(|(_, (owner, _))| owner.key == trial.nodes[node].key);
        let own: MemberSet = own.map(|(member, _)| member).collect();
        let table =
            NodeAssignment::new(&trial, kind.family).build_slot_table(kind.answers, |_| MemberSet::ALL);
        table.sets.iter().any(|set| set.intersects(own))
    };
    let mut low = cluster.nodes[node].weight;
    let mut high = WEIGHT_MAX;
    if !is_in_rotation(high) {
        return None;
    }
    while low + 1 < high {
        let middle = low.midpoint(high);
        *(if is_in_rotation(middle) { &mut high } else { &mut low }) = middle;
    }
    Some(high)
}

/// Warns about services whose clients get no address regardless of probe results, because configured
/// overrides force all their clusters down.
fn warn_services_forced_down(plan: &Arc<Plan>, spans: &DefinitionSpans, diagnostics: &mut Vec<Diagnostic>) {
    let has_down_override = |cluster: &Cluster| {
        let node_overrides = cluster.nodes.iter().filter_map(|node| node.static_override.as_ref());
        cluster.static_override.iter().chain(node_overrides).any(|pinned| pinned.kind == OverrideKind::Down)
    };
    if !plan.inventory.clusters.iter().any(has_down_override) {
        return;
    }

    let snapshot = Snapshot::all_up(Arc::clone(plan));
    let mut reported = HashSet::new();
    let mut counts = HashMap::new();
    for route in &plan.routes {
        let service = plan.service(route.service);
        let lists = &plan.map(route.map).policy_map.lists;

        let is_unanswerable = |(list, number): &(&RankedList, u32)| {
            let placed = ClientMapping {
                list,
                list_index: *number,
                slot: 0,
                node_slot: 0,
                scope_len: 0,
                prefix_len: 0,
            };
            snapshot.choose_cluster(route, &placed).is_err()
        };
        let count_unanswerable = || lists.iter().zip(0..).filter(is_unanswerable).count();
        let unanswerable = *counts.entry(plan.choice_key(route)).or_insert_with(count_unanswerable);
        let Some(service_span) = spans.services.get(route.service.0 as usize) else { continue };
        if unanswerable == 0 || !route.is_steering() || !reported.insert(route.service) {
            continue;
        }

        let quantifier = if unanswerable == lists.len() { "its" } else { "some" };
        let message = format!(
            "service `{}` returns no {} records to {quantifier} clients because every cluster that they can \
             use is forced down in the configuration",
            service.owner,
            route.family.rtype()
        );
        let hint =
            "remove an `override` from clusters.toml, or make another cluster available to these clients";
        diagnostics.push(Diagnostic::warning(service_span.clone(), message).with_hint(hint));
    }
}

/// Warns about clusters that get no clients because configured overrides withdraw too much of their weight, as with spare nodes.
fn warn_withdrawn_weight(plan: &Plan, spans: &DefinitionSpans, diagnostics: &mut Vec<Diagnostic>) {
    let is_withdrawn =
        |node: &Node| node.static_override.as_ref().is_some_and(|pinned| pinned.kind.is_withdrawal());

    for (cluster, node_spans) in plan.inventory.clusters.iter().zip(&spans.nodes) {
        let Some(span) = cluster.nodes.iter().position(is_withdrawn).and_then(|index| node_spans.get(index))
        else {
            continue;
        };

        let total: u32 = cluster.nodes.iter().map(|node| node.weight).sum();
        let left: u32 = cluster.nodes.iter().filter(|node| !is_withdrawn(node)).map(|node| node.weight).sum();
        let needed = cluster.min_nodes.weight_percent;
        let is_short = left > 0 && 100.0 * f64::from(left) < needed * f64::from(total);
        if is_short && cluster.static_override.is_none() && cluster.discovery.is_none() {
            let message = format!(
                "cluster `{}` always fails over because its overrides leave less than {needed}% of its weight",
                cluster.key
            );
            let hint = "set `min_nodes` to a lower percentage, or drain the whole cluster";
            diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(hint));
        }
    }
}

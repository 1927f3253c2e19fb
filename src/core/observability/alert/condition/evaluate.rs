//! Derives the active alert conditions from the current state, never from past events.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::batch::{ConditionBatch, NodeConditionCache};
use super::failback::pending_failback_conditions;
use super::git_sync::short_commit_id;
use super::isolation::isolation_condition;
use super::limited::prolonged_limit_conditions;
use super::names::{format_name_and_others, incomplete_ipv6_conditions, names_down_conditions};
use super::node_health::{EvaluationKey, PoolEvaluation, PoolMember, apply_cluster_uses};
use super::outage_extent::OutageExtents;
use super::overloaded::{full_node_conditions, missing_load_conditions, overload_conditions};
use super::overridden::all_overridden_conditions;
use super::unprobeable::{blocked_canaries_condition, unprobeable_check_conditions};
use super::viewer_impact::{ViewerImpact, ViewerImpactAnalyzer};
use super::{
    AffectedCluster, AffectedRegion, AffectedSite, AlertCondition, AlertKey, AlertKind, AlertLabel,
    sanitize_line,
};
use crate::authority::plan::ServiceGroup;
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::base::text::{format_and_more, format_link_speed};
use crate::base::time::format_date;
use crate::health::probe_lag::LAG_ALERT_THRESHOLD;
use crate::health::target::ProbeSpec;
use crate::health::verdict::DRILL_LAYER;
use crate::observability::alert::text::outage::{
    DRILL_PREFIX, DownServices, MAX_TITLE_NAMES, OutageEffect, OutageFacts, OutageReload, OutageState,
    format_subject,
};
use crate::steering::balance::output::BalanceRole;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{CheckId, ClusterId, Inventory, IpFamily, MinNodes};
use crate::topology::machines::count_machines;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseBuildDate {
    pub name: Arc<str>,
    /// When the database was built, as Unix time.
    pub built_at: Duration,
}

/// A summary of configuration errors, from a rejected reload or from violated expectations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrorSummary {
    /// When the first error occurred, as Unix time.
    pub since: Duration,
    pub first_error: String,
    pub other_error_count: usize,
}

/// The conditions that are derived from node health in a snapshot.
#[derive(Clone, Debug, Default)]
pub struct HealthConditions {
    /// The conditions about clusters, services, checks and this server.
    pub broad: Vec<AlertCondition>,
    /// The conditions about single nodes, with one batch for each pool.
    pub nodes: Vec<ConditionBatch>,
}

impl HealthConditions {
    /// Returns all conditions, ordered by kind.
    pub(crate) fn in_reporting_order(&self) -> Vec<&AlertCondition> {
        let nodes = self.nodes.iter().flat_map(|batch| batch.iter());
        let mut conditions: Vec<_> = self.broad.iter().chain(nodes).collect();
        conditions.sort_by_key(|condition| condition.identity.kind);
        conditions
    }
}

/// Returns `None` while the first probes after startup are still running. `now` and `unix_time` must be the
/// same moment.
pub fn health_conditions(
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) -> Option<Vec<AlertCondition>> {
    let conditions = evaluate_health(snapshot, &mut NodeConditionCache::default(), now, unix_time)?;
    Some(conditions.in_reporting_order().into_iter().cloned().collect())
}

/// Like [`health_conditions`], but takes the conditions about the nodes of unchanged clusters from `cache`.
pub fn evaluate_health(
    snapshot: &Snapshot,
    cache: &mut NodeConditionCache,
    now: Instant,
    unix_time: Duration,
) -> Option<HealthConditions> {
    if snapshot.is_warming_up {
        return None;
    }

    let to_unix_time = |since: Instant| unix_time.saturating_sub(now.saturating_duration_since(since));
    let all_clusters = describe_clusters(&snapshot.plan.inventory);
    let pools: Vec<_> =
        PoolEvaluation::evaluate_all(snapshot).into_iter().filter(|pool| pool.is_used).collect();
    let analyzer = ViewerImpactAnalyzer::new(snapshot);

    let mut conditions = Vec::new();
    let outages = detect_cluster_outages(snapshot, &pools, &analyzer);
    conditions.extend(capacity_shortage_condition(snapshot, unix_time));
    conditions.extend(isolation_condition(snapshot, now, unix_time));

    let groups = snapshot.plan.groups.iter().zip(&snapshot.all_down).enumerate();
    for (index, (group, _)) in groups.filter(|(_, (_, down))| **down) {
        let keys: BTreeSet<_> = candidate_keys(snapshot, group).collect();
        let last = keys.iter().filter_map(|key| outages.get(key)?.since).max();
        let since = last.map_or(unix_time, to_unix_time);
        let mut candidates = pools.iter().filter(|pool| keys.contains(&pool.key()));
        let reload =
            last.and_then(|last| candidates.find_map(|pool| find_causing_reload(snapshot, pool, last)));
        conditions.push(all_down_condition(
            snapshot,
            group,
            &pools,
            analyzer.group_impact(index),
            reload,
            since,
        ));
    }

    let mut nodes = Vec::new();
    for pool in &pools {
        let affected = &all_clusters[usize::from(pool.id.0)];
        let outage = outages.get(&pool.key());
        if let Some(ClusterOutage { kind, facts, since }) = outage {
            let labels = vec![
                (AlertLabel::Cluster, Arc::clone(&affected.cluster)),
                (AlertLabel::Family, pool.family.label().into()),
                (AlertLabel::Check, Arc::clone(pool.check_key())),
            ];
            let identity = AlertKey { kind: *kind, labels };
            let since = since.map_or(unix_time, to_unix_time);
            conditions.push(AlertCondition {
                place: Some(affected.clone()),
                is_inhibited: is_inhibited_by_all_down(snapshot, pool),
                is_noncritical: !pool.is_critical || facts.effect == OutageEffect::NeverUp,
                ..AlertCondition::outage(identity, facts.clone(), since)
            });
        }
        let describe_node = |member: PoolMember<'_>| {
            let (kind, since) = match pool.down_since(&member) {
                Some(since) => (AlertKind::NodeDown, since),
                None => (AlertKind::NodePartlyFailing, pool.failing_since(&member)?),
            };
            Some(AlertCondition {
                since: to_unix_time(since),
                place: Some(affected.clone()),
                is_inhibited: outage.is_some(),
                is_noncritical: !pool.is_critical,
                ..node_condition(kind, pool, &member, &analyzer)
            })
        };
        let members = pool
            .members()
            .filter(|member| !member.is_withdrawn() && !member.node.origin.is_expected_to_stop());
        nodes.push(cache.get_or_derive(snapshot, pool, || members.filter_map(describe_node).collect()));
    }

    let failed_pools = pools.iter().filter(|pool| pool.status == PoolStatus::Down).map(PoolEvaluation::key);
    let failed_pools: BTreeSet<_> = failed_pools.filter(|key| outages.contains_key(key)).collect();
    let has_cluster_alert =
        |group: &ServiceGroup| candidate_keys(snapshot, group).any(|key| failed_pools.contains(&key));
    conditions.extend(names_down_conditions(snapshot, &analyzer, has_cluster_alert, unix_time));

    conditions.extend(incomplete_ipv6_conditions(snapshot, &analyzer, unix_time));
    conditions.extend(pending_failback_conditions(snapshot, &all_clusters, to_unix_time));
    conditions.extend(prolonged_limit_conditions(snapshot, &all_clusters, now, to_unix_time));
    conditions.extend(overload_conditions(snapshot, &all_clusters, unix_time));
    conditions.extend(full_node_conditions(snapshot, &all_clusters, unix_time));
    conditions.extend(missing_load_conditions(snapshot, &all_clusters, unix_time));
    conditions.extend(all_overridden_conditions(snapshot, to_unix_time));
    conditions.extend(unprobeable_check_conditions(snapshot, now, unix_time));
    conditions.extend(blocked_canaries_condition(snapshot, now, unix_time));

    apply_cluster_uses(&mut conditions, snapshot);
    Some(HealthConditions { broad: conditions, nodes })
}

pub fn stale_database_conditions(
    databases: &[DatabaseBuildDate],
    max_age: Duration,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let stale = databases.iter().filter(|database| unix_time.saturating_sub(database.built_at) > max_age);
    let condition = |database: &DatabaseBuildDate| {
        AlertCondition::new(
            AlertKey::with_label(AlertKind::DatabaseTooOld, AlertLabel::Database, Arc::clone(&database.name)),
            sanitize_line(&format!(
                "GeoIP database {} is out of date: built on {}, more than {} days ago",
                database.name,
                format_date(database.built_at),
                max_age.as_secs() / 86_400
            )),
            database.built_at.saturating_add(max_age),
        )
    };
    stale.map(condition).collect()
}

/// Returns `None` if `lag` is small enough that a failed node is still removed within one TTL.
pub fn probe_lag_condition(lag: Duration, unix_time: Duration) -> Option<AlertCondition> {
    let summary = format!(
        "health checks are running {:.1}s late; failed nodes may stay in rotation for longer than one TTL",
        lag.as_secs_f64()
    );
    let since = unix_time.saturating_sub(lag);
    (lag >= LAG_ALERT_THRESHOLD)
        .then(|| AlertCondition::server_wide(AlertKind::ProbesBehind, sanitize_line(&summary), since))
}

pub fn rejected_reload_condition(errors: &ConfigErrorSummary) -> AlertCondition {
    config_error_condition(
        AlertKind::ReloadRefused,
        "reload failed; still running the previous configuration",
        errors,
    )
}

pub fn failed_expectation_condition(errors: &ConfigErrorSummary) -> AlertCondition {
    config_error_condition(
        AlertKind::ExpectationBroken,
        "the active configuration fails an expectation",
        errors,
    )
}

pub fn ignored_settings_condition(message: &str, since: Duration) -> AlertCondition {
    AlertCondition::server_wide(AlertKind::SettingsIgnored, sanitize_line(message), since)
}

fn config_error_condition(
    kind: AlertKind,
    prefix: &str,
    ConfigErrorSummary { since, first_error, other_error_count }: &ConfigErrorSummary,
) -> AlertCondition {
    let more = format_and_more(*other_error_count);
    AlertCondition::server_wide(kind, sanitize_line(&format!("{prefix}: {first_error}{more}")), *since)
}

const MAX_NAMED_CLUSTERS: usize = 5;

/// Returns a condition if estimated demand exceeds the available capacity, and `None` if no cluster reports
/// its load.
fn capacity_shortage_condition(snapshot: &Snapshot, now: Duration) -> Option<AlertCondition> {
    let reranking = &snapshot.rank_adjustments;
    // Without any reported load, demand is only an estimate and does not justify an alert.
    if reranking.shortage <= 0.0 || !reranking.cluster_balances.iter().any(|share| share.is_load_known) {
        return None;
    }

    let inventory = &snapshot.plan.inventory;
    let clusters = inventory.ids().zip(&reranking.cluster_balances);
    let full_ids: BTreeSet<ClusterId> =
        clusters.filter(|(_, share)| share.role == BalanceRole::Overloaded).map(|(id, _)| id).collect();
    let is_noncritical =
        !full_ids.is_empty() && full_ids.is_subset(&snapshot.plan.find_noncritical_clusters());

    let full: Vec<&str> = full_ids.iter().map(|id| &*inventory.cluster(*id).key).collect();
    // If other clusters have spare capacity, these clients cannot use them, because of `only` or a different
    // address family.
    let up = reranking.cluster_balances.iter().filter(|share| share.role != BalanceRole::Down).count();
    let full = match full.len() {
        count if count == up => "all available clusters".into(),
        count if count > MAX_NAMED_CLUSTERS => {
            format!("the {count} clusters that the affected clients can use")
        }
        _ => format!("the clusters that the affected clients can use ({})", full.join(", ")),
    };

    let shortfall = reranking.shortage.max(1.0);
    let shortfall = if snapshot.plan.inventory.clusters.iter().any(|cluster| cluster.has_link_speed) {
        format_link_speed(shortfall.round())
    } else {
        format!("{shortfall:.0} capacity units")
    };
    let summary = format!(
        "insufficient capacity: reported load exceeds the total capacity of {full}; the shortfall is \
         at least {shortfall}"
    );
    Some(AlertCondition {
        is_noncritical,
        ..AlertCondition::server_wide(AlertKind::CapacityShort, summary, now)
    })
}

/// A cluster that has no usable addresses, or fewer nodes than it needs.
struct ClusterOutage {
    kind: AlertKind,
    facts: OutageFacts,
    /// When the outage started, if known.
    since: Option<Instant>,
}

fn detect_cluster_outages(
    snapshot: &Snapshot,
    pools: &[PoolEvaluation<'_>],
    analyzer: &ViewerImpactAnalyzer<'_>,
) -> BTreeMap<EvaluationKey, ClusterOutage> {
    let mut outages: BTreeMap<EvaluationKey, ClusterOutage> = pools
        .iter()
        .filter_map(|pool| Some((pool.key(), detect_cluster_outage(snapshot, pool, analyzer)?)))
        .collect();

    let down = outages.iter().filter(|(_, outage)| outage.kind == AlertKind::ClusterDown);
    let extents = OutageExtents::new(&snapshot.plan, pools, down.map(|(key, _)| *key).collect());
    for pool in pools {
        if let Some(outage) = outages.get_mut(&pool.key())
            && outage.kind == AlertKind::ClusterDown
        {
            extents.add_to_facts(pool, &mut outage.facts);
        }
    }
    outages
}

/// Returns whether a few nodes carry all clients of the pool, and neither `min_nodes` nor load reports say if they can.
fn is_carried_by_few_nodes(snapshot: &Snapshot, pool: &PoolEvaluation<'_>) -> bool {
    if pool.cluster.min_nodes != MinNodes::default()
        || pool.cluster.writer.is_some()
        || !pool.has_lost_most_weight()
    {
        return false;
    }

    let reranking = &snapshot.rank_adjustments;
    let is_load_known =
        reranking.cluster_balances.get(usize::from(pool.id.0)).is_some_and(|balance| balance.is_load_known);
    let is_candidate = snapshot.plan.groups.iter().any(|group| group.candidates.contains(&pool.id));
    is_candidate && (!is_load_known || reranking.missing_loads.contains_key(&pool.cluster.key))
}

/// Returns `None` unless the pool is down or short of nodes, and that needs an alert.
fn detect_cluster_outage(
    snapshot: &Snapshot,
    pool: &PoolEvaluation<'_>,
    analyzer: &ViewerImpactAnalyzer<'_>,
) -> Option<ClusterOutage> {
    let last_failure = || pool.unavailable_nodes().last().and_then(|(since, _)| *since);
    let (kind, state, since) = match pool.status {
        PoolStatus::Up if is_carried_by_few_nodes(snapshot, pool) => {
            (AlertKind::ClusterShort, count_missing_nodes(pool, 0), last_failure())
        }
        PoolStatus::Up | PoolStatus::Unknown | PoolStatus::Withdrawn => return None,
        // The cluster's inventory has scaled it to zero.
        _ if pool.members().all(|member| member.node.origin.is_expected_to_stop()) => return None,
        // An operator drained the whole cluster on purpose.
        PoolStatus::Drained if pool.members().all(|member| member.is_withdrawn()) => return None,
        PoolStatus::Drained => (AlertKind::ClusterDown, OutageState::OnlyDrainedNodes, last_failure()),
        PoolStatus::Down if pool.has_healthy_withdrawn_node() => {
            (AlertKind::ClusterDown, OutageState::OnlyForcedDownNodes, last_failure())
        }
        PoolStatus::Down => (AlertKind::ClusterDown, OutageState::NoHealthyNode, last_failure()),
        PoolStatus::BelowMinNodes if pool.is_scaling_up() => return None,
        PoolStatus::BelowMinNodes => {
            let nodes = pool.unavailable_nodes();
            let required = usize::from(pool.cluster.min_nodes.count);
            // Losing this node left too few, or too little weight.
            let decisive = nodes.get(pool.node_count().saturating_sub(required)).or(nodes.last());
            (
                AlertKind::ClusterShort,
                count_missing_nodes(pool, required),
                decisive.and_then(|(since, _)| *since),
            )
        }
    };

    let ((cause, has_other_causes), (effect, destinations)) =
        (most_common_cause([pool]), predict_failover(snapshot, pool, analyzer));
    let facts = OutageFacts {
        subject: format!("cluster {}", pool.cluster.key),
        is_plural: false,
        services: None,
        down_services: None,
        site: None,
        state,
        node_count: pool.node_count(),
        cause,
        has_other_causes,
        has_shared_cause: false,
        reload: since.and_then(|since| find_causing_reload(snapshot, pool, since)),
        effect,
        destinations,
        traffic: None,
        is_drill: has_drilled_address(pool.targets(), pool.family),
        end: None,
    };
    Some(ClusterOutage { kind, facts, since })
}

fn count_missing_nodes(pool: &PoolEvaluation<'_>, required: usize) -> OutageState {
    let unavailable: Vec<Arc<str>> =
        pool.unavailable_nodes().iter().map(|(_, node)| Arc::clone(&node.key)).collect();
    OutageState::TooFewNodes {
        available: pool.node_count().saturating_sub(unavailable.len()),
        required,
        unavailable,
    }
}

/// Returns the most common failure cause among the addresses that are down in `pools`, and whether there are others. A
/// drill is not a cause.
fn most_common_cause<'p, 's: 'p>(
    pools: impl IntoIterator<Item = &'p PoolEvaluation<'s>>,
) -> (Option<String>, bool) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for pool in pools {
        for member in pool.members() {
            if member.is_withdrawn() || pool.down_since(&member).is_none() {
                continue;
            }
            let cause = pool.failing_layers(&member).find_map(|state| state.health.cause());
            if let Some(cause) = cause.filter(|cause| cause.layer != DRILL_LAYER) {
                *counts.entry(cause.to_string()).or_default() += 1;
            }
        }
    }
    let has_others = counts.len() > 1;
    (counts.into_iter().max_by_key(|(_, count)| *count).map(|(cause, _)| sanitize_line(&cause)), has_others)
}

/// Looks for an address that is down only under checks that a reload changed just before `outage_start`.
fn find_causing_reload(
    snapshot: &Snapshot,
    pool: &PoolEvaluation<'_>,
    outage_start: Instant,
) -> Option<OutageReload> {
    let mut down =
        pool.members().filter(|member| !member.is_withdrawn() && pool.down_since(member).is_some());
    let change = down.find_map(|member| {
        let changes: Option<Vec<_>> = pool
            .failing_layers(&member)
            .map(|state| snapshot.changed_checks.find_cause(&state.target.spec.key, outage_start))
            .collect();
        changes?.pop()
    })?;
    Some(OutageReload {
        commit: change.commit.as_deref().map(|id| short_commit_id(id).to_owned()),
        can_roll_back: snapshot.plan.settings.has_repository,
    })
}

/// See [`OutageFacts::has_shared_cause`].
fn has_shared_cause<'p, 's: 'p>(pools: impl Iterator<Item = &'p PoolEvaluation<'s>>) -> bool {
    let mut layers = Vec::new();
    for pool in pools {
        for member in pool.members().filter(|member| !member.is_withdrawn()) {
            let responding =
                pool.failing_layers(&member).find(|state| state.health.is_responding == Some(true));
            layers.push(responding.and_then(|state| Some(state.health.cause()?.layer)));
        }
    }
    layers.sort_unstable();
    let mut groups = layers.chunk_by(|a, b| a == b).filter(|group| group[0].is_some());
    groups.any(|group| group.len() > 1 && 2 * group.len() >= layers.len())
}

/// Also returns the [destinations](OutageFacts::destinations).
fn predict_failover(
    snapshot: &Snapshot,
    pool: &PoolEvaluation<'_>,
    analyzer: &ViewerImpactAnalyzer<'_>,
) -> (OutageEffect, Vec<(Arc<str>, u32)>) {
    let groups = &snapshot.plan.groups;
    let uses_pool = |index: &usize| candidate_keys(snapshot, &groups[*index]).any(|key| key == pool.key());
    let group_indices: Vec<usize> = (0..groups.len())
        .filter(uses_pool)
        .map(|index| find_deciding_group(snapshot, index, pool.id))
        .collect();
    let are_clients_served =
        analyzer.cluster_down_impact(&pool.cluster.key, &[pool.family]) <= ViewerImpact::MaybeDownNodes;

    if are_clients_served && pool.lacks_only_new_nodes() {
        (OutageEffect::NeverUp, Vec::new())
    } else if group_indices.is_empty() || pool.status == PoolStatus::Up {
        // The cluster is only a fallback, which has no traffic of its own, or it keeps its clients.
        (OutageEffect::None, Vec::new())
    } else if pool.status != PoolStatus::Down {
        // The remaining nodes keep serving the clients that have no better cluster.
        (OutageEffect::FailsOverWherePossible, Vec::new())
    } else if are_clients_served {
        let targets = analyzer.failover_targets().percentages(pool.id, &group_indices).into_iter();
        let key = |id: ClusterId| Arc::clone(&snapshot.plan.inventory.cluster(id).key);
        (OutageEffect::FailedOver, targets.map(|(id, percent)| (key(id), percent)).collect())
    } else {
        (OutageEffect::SomeStranded, Vec::new())
    }
}

/// Returns the index of the group that decides where the clients of a failed cluster go. That is the CNAME's group if the
/// CNAME avoids the cluster too.
fn find_deciding_group(snapshot: &Snapshot, index: usize, failed: ClusterId) -> usize {
    match snapshot.plan.groups[index].cname_group.map(usize::from) {
        Some(cname) if snapshot.group_clients(index).all(|clients| clients.cname_cluster != Some(failed)) => {
            cname
        }
        _ => index,
    }
}

pub(super) fn candidate_keys<'s>(
    snapshot: &'s Snapshot,
    group: &'s ServiceGroup,
) -> impl Iterator<Item = (ClusterId, CheckId, IpFamily)> + 's {
    let kind = &snapshot.plan.pool_kinds[usize::from(group.kind)];
    let inventory = &snapshot.plan.inventory;
    group
        .candidates
        .iter()
        .filter_map(|id| Some((*id, kind.effective_check(inventory.cluster(*id))?, kind.family)))
}

/// Returns whether the pool is used by services that have no healthy node in any cluster, so that `AllDown`
/// covers it. A warning never covers a page.
fn is_inhibited_by_all_down(snapshot: &Snapshot, pool: &PoolEvaluation<'_>) -> bool {
    let mut down = snapshot.plan.groups.iter().zip(&snapshot.all_down).filter(|(_, down)| **down);
    down.any(|(group, _)| {
        (!pool.is_critical || snapshot.plan.is_critical_group(group))
            && candidate_keys(snapshot, group).any(|key| key == pool.key())
    })
}

fn all_down_condition(
    snapshot: &Snapshot,
    group: &ServiceGroup,
    pools: &[PoolEvaluation<'_>],
    impact: ViewerImpact,
    reload: Option<OutageReload>,
    since: Duration,
) -> AlertCondition {
    let family = snapshot.plan.pool_kinds[usize::from(group.kind)].family;
    let service = snapshot.plan.service(group.services[0]).owner.to_string();
    let owners = group.services.iter().take(MAX_TITLE_NAMES).map(|id| &snapshot.plan.service(*id).owner);
    let names: Vec<String> = owners.map(|owner| owner.to_string().trim_end_matches('.').to_owned()).collect();
    let count = group.services.len();

    let keys: BTreeSet<_> = candidate_keys(snapshot, group).collect();
    let (cause, has_other_causes) = most_common_cause(pools.iter().filter(|pool| keys.contains(&pool.key())));
    let is_drilled = |id: &ClusterId| has_drilled_address(&snapshot.pools[*id].targets, family);
    let facts = OutageFacts {
        subject: format_subject("service", &names, count),
        is_plural: count > 1,
        services: None,
        down_services: Some(DownServices { names, count, cluster_count: group.candidates.len() }),
        site: None,
        state: OutageState::NoHealthyCluster,
        node_count: 0,
        cause,
        has_other_causes,
        has_shared_cause: has_shared_cause(pools.iter().filter(|pool| keys.contains(&pool.key()))),
        reload,
        effect: match impact {
            ViewerImpact::Rerouted => OutageEffect::Fallback,
            ViewerImpact::DownNodes => OutageEffect::FailOpen,
            ViewerImpact::Unanswered => OutageEffect::NoAddresses,
            ViewerImpact::Ipv4Only => OutageEffect::Ipv4Only,
            ViewerImpact::Ipv6Only => OutageEffect::Ipv6Only,
            _ => OutageEffect::None,
        },
        destinations: Vec::new(),
        traffic: None,
        is_drill: group.candidates.iter().any(is_drilled),
        end: None,
    };

    let labels = vec![(AlertLabel::Service, service.into()), (AlertLabel::Family, family.label().into())];
    AlertCondition {
        is_noncritical: !snapshot.plan.is_critical_group(group),
        ..AlertCondition::outage(AlertKey { kind: AlertKind::AllDown, labels }, facts, since)
    }
}

/// Builds the condition for an address that is down or fails intermittently. The caller fills in the cluster
/// and the start time.
fn node_condition(
    kind: AlertKind,
    pool: &PoolEvaluation<'_>,
    member: &PoolMember<'_>,
    analyzer: &ViewerImpactAnalyzer<'_>,
) -> AlertCondition {
    let cluster = &pool.cluster.key;
    let check = pool.check_key();

    let format_layer = |state: &TargetState| {
        let cause = state.health.cause().map(|cause| match state.health.status.is_partially_failing() {
            true => format!(": {}", cause.message),
            false => format!(": {cause}"),
        });
        let cause = cause.unwrap_or_default();
        match pool.is_layered() {
            true => {
                format!("; {} ({}){cause}", state.target.spec.check.key, describe_probe(&state.target.spec))
            }
            false => cause,
        }
    };
    let causes: String = pool.failing_layers(member).map(format_layer).collect();
    let probe = if pool.is_layered() { None } else { pool.failing_layers(member).next() };
    let probe = probe.map(|state| format!(", {}", describe_probe(&state.target.spec))).unwrap_or_default();

    let status = match kind {
        AlertKind::NodePartlyFailing => "is failing intermittently",
        _ if pool.failing_layers(member).all(|state| state.health.status.is_partially_failing()) => {
            match member.is_forced_up() {
                true => "is failing intermittently",
                false => "is failing intermittently and was removed from rotation",
            }
        }
        _ => "is down",
    };
    let rotation_note = match kind {
        _ if member.is_forced_up() => ", but remains in rotation because it is forced up",
        AlertKind::NodePartlyFailing => ", but remains in rotation because too few other nodes are healthy",
        _ => "",
    };
    let is_drill = pool.failing_layers(member).all(|state| state.health.is_drilled());
    let drill = if is_drill { DRILL_PREFIX } else { "" };
    let names_note = match analyzer.names_losing_cluster(pool.id, member.node) {
        None => String::new(),
        Some(names) => {
            let (subject, _) = format_name_and_others(&names.first_name, names.count - 1);
            format!(", so {subject} can no longer use this cluster")
        }
    };

    let target = pool.cluster.target.as_ref().or_else(|| member.node.addresses.first()?.target.as_ref());
    let node = &member.node.key;
    let address = target.map_or_else(|| member.address.to_string(), ToString::to_string);
    let labels = vec![
        (AlertLabel::Cluster, Arc::clone(cluster)),
        (AlertLabel::Node, Arc::clone(node)),
        (AlertLabel::Address, address.as_str().into()),
        (AlertLabel::Check, Arc::clone(check)),
    ];
    let summary = sanitize_line(&format!(
        "{drill}node {node} ({address}) in cluster {cluster} {status}{rotation_note}{names_note} \
             (health check \"{check}\"{probe}){causes}"
    ));
    AlertCondition {
        is_drill: Some(is_drill),
        ..AlertCondition::new(AlertKey { kind, labels }, summary, Duration::ZERO)
    }
}

/// Describes a probe: its kind, plus its port, or its full address if that differs from the address in DNS
/// responses.
fn describe_probe(spec: &ProbeSpec) -> String {
    let kind = spec.check.kind.as_str();
    let probe = spec.probe_addr;
    match (probe.ip() == spec.key.address || spec.named_host.is_some(), probe.port()) {
        (true, 0) => kind.to_owned(),
        (true, port) => format!("{kind} port {port}"),
        (false, 0) => format!("{kind} {}", probe.ip()),
        (false, _) => format!("{kind} {probe}"),
    }
}

/// The result is indexed by cluster ID.
pub(super) fn describe_clusters(inventory: &Inventory) -> Vec<AffectedCluster> {
    let mut machines_by_site: HashMap<&str, usize> = HashMap::new();
    let mut regions: HashMap<&str, (usize, usize)> = HashMap::new();
    for parts in inventory.sites() {
        let count =
            count_machines(parts.iter().flat_map(|part| part.nodes.iter().map(move |node| (*part, node))));
        machines_by_site.insert(parts[0].site_key(), count);
        if let Some(region) = parts[0].region.as_deref() {
            let (sites, machines) = regions.entry(region).or_default();
            // A cluster that has not registered any dynamic address yet cannot fail.
            *sites += usize::from(count > 0);
            *machines += count;
        }
    }

    let mut described = Vec::new();
    for cluster in &inventory.clusters {
        let site = cluster.part_of.clone().map(|key| AffectedSite { nodes: machines_by_site[&*key], key });
        let region = cluster.region.clone().map(|key| {
            let (clusters, nodes) = regions[&*key];
            AffectedRegion { key, clusters, nodes }
        });
        described.push(AffectedCluster {
            cluster: Arc::clone(&cluster.key),
            nodes: cluster.nodes.len(),
            site,
            region,
        });
    }
    described
}

fn has_drilled_address(targets: &[TargetState], family: IpFamily) -> bool {
    targets.iter().any(|state| state.target.family() == family && state.health.is_drilled())
}

//! Builds the ranked list of an explanation: its clusters, their network paths and their nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use crate::authority::plan::ClientMapping;
use crate::authority::snapshot::view::{ClusterState, ServiceView};
use crate::authority::snapshot::{PoolSnapshot, TargetState};
use crate::health::check::leaf_checks;
use crate::health::overrides::EffectiveOverride;
use crate::health::quality::PathQuality;
use crate::health::quorum::{
    ClusterVotes, Quorum, VoteStatus, digest_requests, fingerprint_targets, hash_each_target,
};
use crate::health::verdict_source::VerdictSource;
use crate::observability::full_nodes::is_omitted_from;
use crate::observability::source_text::describe_source;
use crate::steering::choose::{ChoiceReason, ClusterChoice, PoolStatus};
use crate::steering::distance::DistanceModel;
use crate::steering::rank::{ClientRanking, RankedCluster};
use crate::steering::ranker::{CostBasis, RankReason};
use crate::steering::rerank::undamped_penalty_ms;
use crate::steering::rules::{PathTrouble, QualityWeight, RttRow, RuleKind};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, OverrideKind};
use crate::topology::member_set::MemberSet;

/// A cluster in the ranked list of an explanation.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ExplainedCluster {
    pub cluster: String,
    /// The mean cost for all clients of the ranked list, in ms, without the penalty.
    pub cost_ms: f32,
    /// The cost for this particular client, in ms; `None` if the geolocation sources were not read.
    pub client_ms: Option<f32>,
    /// The estimated or measured RTT from this client, or else the mean for the ranked list, in ms. Unlike the costs, it
    /// is not adjusted to the cluster's rank.
    pub rtt_ms: Option<f32>,
    /// The penalty for a path that is worse than usual, in ms.
    pub penalty_ms: f32,
    /// The current measurement of the path to the cluster; `None` if the policy ignores it, or there is too
    /// little data.
    #[serde(rename = "way")]
    pub path: Option<ExplainedPath>,
    /// What the RTT table reports for the client's own path to the cluster. `why` includes it.
    #[serde(skip)]
    pub path_trouble: Option<PathTrouble>,
    /// Describes that, or the rule or drain that avoids the cluster.
    #[serde(skip)]
    pub path_note: Option<String>,
    /// Why the cluster has this rank; empty if the geolocation sources were not read.
    pub why: String,
    /// The status of the cluster's pool: `up`, `short` (of nodes or weight), `unknown`, `drained`, `dead` or
    /// `withdrawn`; `absent` if the cluster has not registered the dynamic name.
    #[serde(rename = "standing")]
    pub pool_status: &'static str,
    /// Whether the cluster is `withdrawn` only because its nodes come from an inventory and are still
    /// booting.
    #[serde(rename = "starting", skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
    /// How many seconds ago the cluster failed, if it has recovered and is waiting for a manual failback
    /// (`failback`).
    pub held_back_s: Option<u64>,
    /// The share of its clients that the cluster accepts, 0 to 1, if it has a client limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_limit: Option<f64>,
    /// Why the client does not get the cluster, if it ranks above the chosen one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<&'static str>,
    pub nodes: Vec<ExplainedNode>,
    /// The number of nodes that the name has in this cluster and address family.
    #[serde(skip)]
    pub node_count: usize,
    #[serde(skip)]
    pub nodes_in_rotation: usize,
    /// Whether the cluster does not accept this client whatever its load, as in a slow start.
    #[serde(skip)]
    pub is_closed: bool,
    /// Whether the cluster is `up` only because of an override.
    #[serde(skip)]
    pub is_forced_up: bool,
}

impl ExplainedCluster {
    pub(super) fn format_rtt(&self, decimals: usize) -> String {
        self.rtt_ms.map_or_else(|| "-".into(), |ms| format!("{ms:.decimals$}ms"))
    }

    /// Returns the cluster's health status for text output, with `dead` shown as `down` and `short` as
    /// `below min_nodes`, or `starting` while its nodes boot. The JSON values are part of the released
    /// interface, so they are translated here.
    pub(super) fn display_status(&self) -> &'static str {
        match self.pool_status {
            _ if self.is_starting => "starting",
            "up" if self.is_forced_up => "forced up",
            "dead" => "down",
            "short" => "below min_nodes",
            status => status,
        }
    }
}

/// The current measurement of the path to a cluster, term by term. See [`crate::health::quality`].
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ExplainedPath {
    #[serde(flatten)]
    pub measure: PathQuality,
    /// How the policy weighs the measured values.
    #[serde(flatten)]
    pub quality: QualityWeight,
}

impl ExplainedPath {
    /// Returns the penalty that the latest measurement yields. The actual penalty follows this value with
    /// damping.
    pub(super) fn target_penalty_ms(&self) -> f32 {
        undamped_penalty_ms(self.measure.rise_ms, self.quality)
    }
}

impl fmt::Display for ExplainedPath {
    /// Shows the penalty as a formula with the measured values.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PathQuality {
            time_ms, usual_ms, loss, usual_loss, common_loss, loss_ms, common_ms, rise_ms, ..
        } = self.measure;
        let QualityWeight { weight, tolerate_ms } = self.quality;
        // Avoids `-0`.
        let rise_ms = rise_ms.round() + 0.0;
        let [loss, usual, common] = [loss, usual_loss, common_loss].map(|share| 100.0 * share);
        write!(f, "path latency {time_ms:.0} ms - baseline {usual_ms:.0}")?;
        write!(f, " + loss {loss_ms:.0} ({loss:.1}%, baseline {usual:.1}%, common {common:.1}%)")?;
        write!(f, " - common {common_ms:.0} = increase {rise_ms:.0};")?;
        write!(f, " {weight} * (increase - {tolerate_ms}) = {:.0} ms", self.target_penalty_ms())
    }
}

/// One address of a cluster in an explanation.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ExplainedNode {
    pub node: String,
    /// The address, or the name by which clients reach the cluster.
    pub address: String,
    /// The verdict that answers are based on: `up`, `suspect`, `down`, `unknown`.
    pub verdict: &'static str,
    /// The age of the verdict, in seconds.
    pub age_s: u64,
    /// The cause of the current failure; empty if there is none.
    pub cause: String,
    /// The check that produced the verdict, if several are combined; otherwise empty.
    pub check: String,
    /// The remaining hold-down after repeated failures, in seconds.
    pub held_down_s: Option<u64>,
    /// Whether the node has requested no new clients.
    pub drains: bool,
    /// Whether the service's answers omit the node because it is [full](crate::observability::full_nodes).
    #[serde(rename = "full", skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// The share of its clients that the node has regained, 0 to 1, if it is in slow start.
    #[serde(skip)]
    pub slow_start_share: Option<f64>,
    /// Whether the node comes from an inventory and is still booting.
    #[serde(rename = "starting", skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
    /// The node's override; empty if there is none.
    pub pinned: String,
    #[serde(skip)]
    pub override_kind: Option<OverrideKind>,
    pub decided_by: VerdictSource,
    #[serde(skip)]
    pub has_local_vote: bool,
    /// In a fleet, the vote of each nameserver that probes the address, by nameserver name.
    pub votes: BTreeMap<Arc<str>, &'static str>,
}

impl ExplainedNode {
    /// Returns this address's health status for text output, which is `starting` while its node boots.
    fn display_verdict(&self) -> &'static str {
        if self.is_starting { "starting" } else { self.verdict }
    }

    /// Returns whether the address counts as up although it has failed, as in a waived hold-down. `age_s` and `cause`
    /// then belong to that failure.
    fn is_up_after_failure(&self) -> bool {
        self.verdict == "up" && !self.cause.is_empty()
    }

    /// Returns a phrase such as `down for 12s`.
    pub fn format_status(&self) -> String {
        self.format_status_with(|seconds| format!("{seconds}s"))
    }

    pub fn format_status_with(&self, format_seconds: fn(u64) -> String) -> String {
        if self.is_up_after_failure() {
            return self.display_verdict().to_owned();
        }
        format!("{} for {}", self.display_verdict(), format_seconds(self.age_s))
    }

    /// Returns an empty string if `cause` is empty.
    pub fn format_cause(&self) -> String {
        if self.is_up_after_failure() { format!("last error: {}", self.cause) } else { self.cause.clone() }
    }

    /// Returns whether the nameservers disagree about this address's health.
    pub(super) fn has_split_vote(&self) -> bool {
        let mut votes = self.votes.values();
        let first = votes.next();
        votes.any(|vote| Some(vote) != first)
    }

    /// A vote that includes this nameserver's needs no mention.
    pub(super) fn source_notice(&self) -> Option<&'static str> {
        let is_own_vote = self.decided_by == VerdictSource::Votes && self.has_local_vote;
        if is_own_vote { None } else { describe_source(self.decided_by, &self.address) }
    }

    /// Formats each nameserver's vote on this address's health: `ns1 up, ns2 down`.
    pub(super) fn format_votes(&self) -> String {
        let votes = self.votes.iter().map(|(name, vote)| format!("{name} {vote}"));
        votes.collect::<Vec<_>>().join(", ")
    }
}

/// `ranking` is the client's own ranking, if its location is known.
pub(super) fn explain_ranked_list(
    service: ServiceView<'_>,
    placement: &ClientMapping<'_>,
    choice: Option<ClusterChoice>,
    ranking: Option<&ClientRanking>,
    path_for: impl Fn(ClusterId) -> Option<ExplainedPath>,
    now: Instant,
) -> Vec<ExplainedCluster> {
    let ServiceView { snapshot, route, .. } = service;
    let (clusters, start_rank) = snapshot.current_ranking(route, placement);
    let skipped_count =
        clusters.iter().take_while(|id| choice.is_none_or(|choice| choice.cluster != **id)).count();
    let chosen = choice.map(|choice| choice.reason);
    let vantage = snapshot.plan.map(route.map).policy_map.vantage_for_list(placement.list_index);
    let pools = snapshot.pools_for_client(route, placement);

    let cost = |id: &ClusterId| {
        let rank = placement.list.clusters.iter().position(|candidate| candidate == id);
        rank.map_or(0.0, |rank| placement.list.costs_ms[rank])
    };
    let policy = snapshot.plan.policy(snapshot.plan.service(route.service).policy);
    let unreachable = &placement.list.clusters[placement.list.reachable_len()..];
    let uses_table = ranking.is_some_and(|ranking| ranking.basis == CostBasis::Measured);

    let mut explained = Vec::with_capacity(clusters.len());
    for (rank, id) in clusters.iter().enumerate() {
        let cluster = snapshot.plan.inventory.cluster(*id);
        let ranked = ranking.and_then(|ranking| ranking.order.iter().find(|ranked| ranked.cluster == *id));
        let row = ranked.and_then(|ranked| policy.rtt_rows.get(ranked.rtt_row?));
        let path_trouble = if unreachable.contains(id) {
            Some(PathTrouble::Blocked)
        } else {
            row.and_then(|row| row.trouble)
        };

        let path_note = path_trouble.map(|trouble| match ranked.and_then(|ranked| ranked.avoiding_rule) {
            Some(index) => match &policy.rules[index].kind {
                RuleKind::Drain(clients) => format!("drained for {clients}"),
                RuleKind::Order | RuleKind::Avoid => format!("avoided by rule {}", index + 1),
            },
            None => describe_path_trouble(trouble),
        });

        let mut why = Vec::from_iter(ranked.map(|ranked| describe_rank(ranked, policy.distance)));
        why.extend(path_note.clone());
        if uses_table && row.is_none_or(RttRow::is_estimate) {
            why.push("estimated RTT".into());
        }
        if snapshot.rank_adjustments.open_reserves.contains_key(&cluster.key) {
            why.push("uses its reserve because the other clusters are full".into());
        }

        let pool = service.cluster_state(pools, *id);
        let nodes = explain_nodes(service, *id, now);
        // An address has one entry for each of its health checks.
        let is_booting =
            |checks: &[ExplainedNode]| checks.iter().any(|node| node.is_starting && node.pinned.is_empty());
        let is_starting = pool.pool.status == PoolStatus::Withdrawn
            && !nodes.is_empty()
            && nodes.chunk_by(|a, b| a.address == b.address).all(is_booting);
        let is_absent = service.nodes.is_some() && !service.has_nodes(*id)
            || cluster.discovery.is_some() && !cluster.has_family(route.family);
        let skipped = (rank < skipped_count).then(|| {
            if is_absent {
                "without nodes for this name"
            } else if is_starting {
                "starting"
            } else if pool.pool.status == PoolStatus::Drained
                && service.cluster_state(&snapshot.pools, *id).pool.status != PoolStatus::Drained
            {
                "unreachable from the client's region"
            } else if let Some(reason) = describe_unavailability(pool, placement.slot, chosen) {
                reason
            } else if rank < usize::from(start_rank) {
                "bypassed by load balancing"
            } else {
                "in the service's own answer, which a backup name avoids"
            }
        });

        let count_nodes = |members: MemberSet| {
            let flags = PoolSnapshot::slots_per_node(cluster, route.family, |member| {
                u8::from(members.contains(member))
            });
            flags.iter().filter(|flag| **flag > 0).count()
        };
        let members = service.member_set(*id);
        let is_in_rotation = pool.pool.open_slots != 0;
        let answering = match (service.nodes, &pools[*id].pool(route.kind).health) {
            _ if !is_in_rotation => MemberSet::EMPTY,
            (Some(_), Some(health)) => health.state_for_members(members).answering,
            _ => pools[*id].pool(route.kind).answering,
        };

        explained.push(ExplainedCluster {
            cluster: cluster.key.to_string(),
            cost_ms: cost(id),
            client_ms: ranked.map(|ranked| ranked.cost_ms as f32),
            rtt_ms: ranked.map_or(placement.list.rtt_ms(*id), |ranked| ranked.rtt_ms).map(|ms| ms as f32),
            penalty_ms: snapshot.rank_adjustments.penalty_for(vantage, route.group, *id),
            path: path_for(*id),
            path_trouble,
            path_note,
            why: why.join(", "),
            held_back_s: pool.failback_pending.map(|since| now.saturating_duration_since(since).as_secs()),
            client_limit: pool.pool.client_limit(),
            pool_status: match pool.pool.status {
                _ if is_absent => "absent",
                PoolStatus::Up => "up",
                PoolStatus::BelowMinNodes => "short",
                PoolStatus::Unknown => "unknown",
                PoolStatus::Drained => "drained",
                PoolStatus::Down => "dead",
                PoolStatus::Withdrawn => "withdrawn",
            },
            is_starting,
            skipped,
            nodes,
            node_count: count_nodes(members),
            nodes_in_rotation: count_nodes(answering),
            is_closed: !pool.pool.accepts_slot(placement.slot),
            is_forced_up: pool.is_forced_up,
        });
    }
    explained
}

fn describe_path_trouble(trouble: PathTrouble) -> String {
    match trouble {
        PathTrouble::Blocked => "unreachable for this client".into(),
        PathTrouble::Slow { added_ms } => format!("{added_ms} ms slower than usual for this client"),
    }
}

fn describe_rank(ranked: &RankedCluster, distance: DistanceModel) -> String {
    let is_backbone = distance == DistanceModel::Backbone;
    let basis = match ranked.reason {
        RankReason::Rule => "by rule",
        RankReason::Cost => "by cost",
        RankReason::Proximity if is_backbone && ranked.distance_km.is_some() => {
            "by distance from the nearest hub"
        }
        RankReason::Proximity => "by distance to the best cluster",
        RankReason::FileOrder => "by configuration order",
        RankReason::Overflow => "after the near clusters, by `cdn_after`",
        RankReason::Unreachable => "last resort",
    };

    match ranked.distance_km {
        Some(km) if !ranked.via.is_empty() => {
            format!("{basis}, {km:.0} km from the client via {}", ranked.via.join(", "))
        }
        Some(km) => format!("{basis}, {km:.0} km from the client"),
        None => basis.into(),
    }
}

/// Returns `None` if the cluster could serve `slot`. `chosen` is the reason for the cluster that does.
fn describe_unavailability(
    state: ClusterState,
    slot: u8,
    chosen: Option<ChoiceReason>,
) -> Option<&'static str> {
    Some(match state.pool.status {
        PoolStatus::Withdrawn => "excluded by an override, or without usable nodes",
        PoolStatus::Drained => "drained",
        _ if chosen == Some(ChoiceReason::ServeAll) && state.pool.is_limited => {
            "limited after repeated failures"
        }
        PoolStatus::Down if chosen == Some(ChoiceReason::ServeAll) => {
            "down, and less likely to work than the chosen cluster"
        }
        PoolStatus::Down => "down",
        PoolStatus::Unknown => "not probed yet",
        PoolStatus::BelowMinNodes if state.pool.accepts_slot(slot) => return None,
        PoolStatus::BelowMinNodes => "below min_nodes",
        PoolStatus::Up if chosen == Some(ChoiceReason::Fallback) => "waiting for other clusters to recover",
        PoolStatus::Up if state.pool.accepts_slot(slot) => return None,
        PoolStatus::Up if state.failback_pending.is_some() => "awaiting manual failback",
        PoolStatus::Up if state.pool.open_slots == 0 => "failing most of its probes",
        PoolStatus::Up if state.pool.is_limited => "at its client limit",
        PoolStatus::Up => "in slow start",
    })
}

/// With a composite check, each address gets one entry per component.
fn explain_nodes(service: ServiceView<'_>, id: ClusterId, now: Instant) -> Vec<ExplainedNode> {
    let ServiceView { snapshot, route, .. } = service;
    let members = service.member_set(id);
    let plan = &*snapshot.plan;
    let cluster = plan.inventory.cluster(id);
    let check = plan.pool_kind(route).effective_check(cluster);
    let checks = check.map(|check| leaf_checks(&plan.checks, check)).unwrap_or_default();
    let pools = &snapshot.pools[id];

    let is_relevant = |state: &&TargetState| {
        checks.contains(&state.target.check)
            && state.target.family() == route.family
            && members.contains(state.target.member.into())
    };
    // Groups the layers of an address.
    let mut targets: Vec<_> =
        pools.targets.iter().enumerate().filter(|(_, state)| is_relevant(state)).collect();
    targets.sort_by_key(|(_, state)| {
        (state.target.member, checks.iter().position(|id| *id == state.target.check))
    });

    let votes = explain_votes(&snapshot.quorum, &cluster.key, &pools.targets);
    let is_layered = checks.len() > 1;
    let targets = targets.into_iter();
    let nodes = targets.map(|(index, state)| {
        let node = &cluster.nodes[usize::from(state.target.node)];
        let cause = state.health.cause();
        let active_override = pools.overrides.get(usize::from(state.target.node)).and_then(Option::as_ref);
        let slots = pools.pool(route.kind).slots[usize::from(state.target.node)];
        ExplainedNode {
            node: node.key.to_string(),
            address: state.target.spec.format_address(),
            verdict: state.effective_verdict.as_str(),
            age_s: now.saturating_duration_since(state.health.status.since).as_secs(),
            cause: cause.map(|cause| cause.to_string()).unwrap_or_default(),
            check: if is_layered { state.target.spec.check.key.to_string() } else { String::new() },
            pinned: active_override.map_or_else(String::new, format_override),
            override_kind: active_override.map(|effective| effective.kind),
            drains: state.health.self_report.drain,
            is_full: is_omitted_from(pools.pool(route.kind), &state.target),
            slow_start_share: (1..SLOTS).contains(&slots).then(|| f64::from(slots) / f64::from(SLOTS)),
            is_starting: state.is_starting,
            decided_by: state.source,
            has_local_vote: state.vote.status != VoteStatus::Abstain,
            votes: votes.get(index).cloned().unwrap_or_default(),
            held_down_s: state
                .health
                .hold_down_until
                .and_then(|until| until.checked_duration_since(now))
                .map(|left| left.as_secs()),
        }
    });
    nodes.collect()
}

/// Returns [`ExplainedNode::votes`] for each of a cluster's targets, or nothing without peers.
fn explain_votes(
    quorum: &Quorum,
    cluster: &str,
    states: &[TargetState],
) -> Vec<BTreeMap<Arc<str>, &'static str>> {
    if quorum.peers.is_empty() {
        return Vec::new();
    }
    let targets = || states.iter().map(|state| &state.target);
    let local = ClusterVotes {
        targets_fingerprint: fingerprint_targets(targets()),
        votes: states.iter().map(|state| state.vote).collect(),
        target_hashes: hash_each_target(targets()),
    };
    quorum.votes_by_nameserver(cluster, &local, digest_requests(targets()))
}

fn format_override(effective: &EffectiveOverride) -> String {
    match &effective.runtime {
        Some(live) => format!("{} by {}: {}", effective.kind.keyword(), live.operator, effective.reason),
        None => format!("{}: {}", effective.kind.keyword(), effective.reason),
    }
}

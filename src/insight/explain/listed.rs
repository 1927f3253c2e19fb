//! The ranked list of an explanation: clusters, their paths and their nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use crate::health::check::leaf_checks;
use crate::health::overrides::EffectiveOverride;
use crate::health::quality::PathQuality;
use crate::places::cluster::ClusterId;
use crate::serving::plan::ClientMapping;
use crate::serving::snapshot::TargetState;
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::PoolStatus;
use crate::steering::rank::ClientRanking;
use crate::steering::ranker::RankReason;
use crate::steering::rerank::undamped_penalty_ms;
use crate::steering::rules::QualityWeight;

/// A cluster of the ranked list.
#[derive(Clone, Debug, Serialize)]
pub struct Listed {
    /// The cluster's key.
    pub cluster: String,
    /// The mean cost for all clients of the ranked list, in ms, without the penalty.
    pub cost_ms: f32,
    /// The cost for this client alone, in ms; `None` where the sources of places were not read.
    pub client_ms: Option<f32>,
    /// The penalty for a path that is worse than usual, in ms.
    pub penalty_ms: f32,
    /// The current measurement of the path to the cluster; `None` where the policy ignores it, or too little was
    /// measured.
    pub way: Option<ListedWay>,
    /// Why the cluster has this rank; empty where the sources of places were not read.
    pub why: String,
    /// The state of the cluster's pool: `up`, `short` (of nodes), `unknown`, `drained`, `dead` or `withdrawn`; `absent` where the
    /// cluster did not write the name of a dynamic zone.
    pub standing: &'static str,
    /// How many seconds ago the cluster failed, if it is up again and its clients wait for an operator (`failback`).
    pub held_back_s: Option<u64>,
    /// The addresses of the cluster's nodes.
    pub nodes: Vec<ListedNode>,
}

impl Listed {
    /// The cost to display: this client's, which matches the displayed distance; else the list's.
    pub(super) fn shown_ms(&self) -> f32 {
        self.client_ms.unwrap_or(self.cost_ms)
    }
}

/// The current measurement of the path to a cluster, term by term: docs/steering.md, "Quality".
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ListedWay {
    /// The measured values.
    #[serde(flatten)]
    pub measure: PathQuality,
    /// How the policy weighs the measured values.
    #[serde(flatten)]
    pub quality: QualityWeight,
}

impl ListedWay {
    /// The penalty by the current measurement, in ms. The actual penalty follows it with damping.
    pub(super) fn wanted_ms(&self) -> f32 {
        undamped_penalty_ms(self.measure.rise_ms, self.quality)
    }
}

impl fmt::Display for ListedWay {
    /// The formula with its values.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PathQuality {
            time_ms, usual_ms, loss, usual_loss, common_loss, loss_ms, common_ms, rise_ms, ..
        } = self.measure;
        let QualityWeight { weight, tolerate_ms } = self.quality;
        // Avoids `-0`.
        let rise_ms = rise_ms.round() + 0.0;
        let [loss, usual, common] = [loss, usual_loss, common_loss].map(|share| 100.0 * share);
        write!(f, "way {time_ms:.0} ms - usual {usual_ms:.0}")?;
        write!(f, " + loss {loss_ms:.0} ({loss:.1} %, usual {usual:.1}, common {common:.1})")?;
        write!(f, " - common {common_ms:.0} = rise {rise_ms:.0};")?;
        write!(f, " {weight} * (rise - {tolerate_ms}) = {:.0} ms", self.wanted_ms())
    }
}

/// An address of a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ListedNode {
    /// The node's key.
    pub node: String,
    /// The address, or the name by which clients reach the cluster.
    pub address: String,
    /// The verdict that answers are based on: `up`, `suspect`, `down`, `unknown`.
    pub verdict: &'static str,
    /// The age of this nameserver's own verdict, in seconds. In a fleet, answers may be based on another one.
    pub age_s: u64,
    /// The current failure; empty without one.
    pub cause: String,
    /// The check that gave the verdict, where several are combined; else empty.
    pub check: String,
    /// The remaining hold-down after repeated failures, in seconds.
    pub held_down_s: Option<u64>,
    /// Whether the node reports that it wants no new clients.
    pub drains: bool,
    /// The override of the node; empty without one.
    pub pinned: String,
    /// In a fleet, what each nameserver that probes the address finds, by name.
    pub votes: BTreeMap<Arc<str>, &'static str>,
}

impl ListedNode {
    /// Whether nameservers disagree about the address.
    pub(super) fn is_split(&self) -> bool {
        let mut votes = self.votes.values();
        let first = votes.next();
        votes.any(|vote| Some(vote) != first)
    }

    /// The votes as text: `ns1 up, ns2 down`.
    pub(super) fn voted(&self) -> String {
        let votes = self.votes.iter().map(|(name, vote)| format!("{name} {vote}"));
        votes.collect::<Vec<_>>().join(", ")
    }
}

pub(super) fn listed(
    service: ServiceView<'_>,
    placed: &ClientMapping<'_>,
    ranking: Option<&ClientRanking>,
    way: impl Fn(ClusterId) -> Option<ListedWay>,
    now: Instant,
) -> Vec<Listed> {
    let ServiceView { snapshot, route, .. } = service;
    let (clusters, _) = snapshot.current_ranking(route, placed);
    let vantage = snapshot.plan.maps[usize::from(route.map)].policy_map.vantage_for_list(placed.list_index);
    let pools = snapshot.pools_for_client(route, placed);
    let cost = |id: &ClusterId| {
        let rank = placed.list.clusters.iter().position(|listed| listed == id);
        rank.map_or(0.0, |rank| placed.list.costs_ms[rank])
    };
    let of = |id: &ClusterId| {
        let cluster = snapshot.plan.inventory.cluster(*id);
        let ranked = ranking.and_then(|ranking| ranking.order.iter().find(|ranked| ranked.cluster == *id));
        let why = ranked.map(|ranked| {
            let basis = match ranked.reason {
                RankReason::Rule => "the rule",
                RankReason::Cost => "cost",
                RankReason::Proximity => "nearness to the best",
                RankReason::FileOrder => "order of the file",
            };
            match ranked.distance_km {
                Some(km) => format!("{basis}, {km:.0} km"),
                None => basis.into(),
            }
        });
        let pool = service.cluster_state(pools, *id);
        Listed {
            cluster: cluster.key.to_string(),
            cost_ms: cost(id),
            client_ms: ranked.map(|ranked| ranked.cost_ms as f32),
            penalty_ms: snapshot.rank_adjustments.penalty_for(vantage, route.group, *id),
            way: way(*id),
            why: why.unwrap_or_default(),
            held_back_s: pool.failback_pending.map(|since| now.saturating_duration_since(since).as_secs()),
            standing: match pool.pool.status {
                _ if service.nodes.is_some() && !service.has_nodes(*id) => "absent",
                PoolStatus::Up => "up",
                PoolStatus::BelowMinNodes => "short",
                PoolStatus::Unknown => "unknown",
                PoolStatus::Drained => "drained",
                PoolStatus::Down => "dead",
                PoolStatus::Withdrawn => "withdrawn",
            },
            nodes: nodes(service, *id, now),
        }
    };
    clusters.iter().map(of).collect()
}

fn nodes(service: ServiceView<'_>, id: ClusterId, now: Instant) -> Vec<ListedNode> {
    let (ServiceView { snapshot, route, .. }, members) = (service, service.member_mask(id));
    let plan = &*snapshot.plan;
    let cluster = plan.inventory.cluster(id);
    let check = plan.pool_kind(route).effective_check(cluster);
    let checks = check.map(|check| leaf_checks(&plan.checks, check)).unwrap_or_default();
    let pools = &snapshot.pools[usize::from(id.0)];
    let asked = |held: &&TargetState| {
        checks.contains(&held.target.check)
            && held.target.family() == route.family
            && members >> held.target.member & 1 == 1
    };
    // Groups the layers of an address.
    let mut of: Vec<_> = pools.targets.iter().enumerate().filter(|(_, held)| asked(held)).collect();
    of.sort_by_key(|(_, held)| (held.target.member, checks.iter().position(|id| *id == held.target.check)));
    let is_layered = checks.len() > 1;
    let of = of.into_iter();
    let nodes = of.map(|(nth, of)| {
        let node = &cluster.nodes[usize::from(of.target.node)];
        let cause = of.local_verdict.current_cause();
        ListedNode {
            node: node.key.to_string(),
            address: of.target.spec.format_address(),
            verdict: of.effective_verdict.as_str(),
            age_s: now.saturating_duration_since(of.local_verdict.since).as_secs(),
            cause: cause.map(|cause| cause.to_string()).unwrap_or_default(),
            check: if is_layered { of.target.spec.check.key.to_string() } else { String::new() },
            pinned: pools
                .overrides
                .get(usize::from(of.target.node))
                .and_then(Option::as_ref)
                .map_or_else(String::new, override_text),
            drains: of.self_report.drain,
            votes: snapshot.quorum.votes_by_nameserver(&cluster.key, nth, pools.targets.len(), of.vote),
            held_down_s: of.hold_down_until.map(|until| until.saturating_duration_since(now).as_secs()),
        }
    });
    nodes.collect()
}

/// Describes an override.
fn override_text(own: &EffectiveOverride) -> String {
    match &own.runtime {
        Some(live) => format!("{} by {}: {}", own.kind.keyword(), live.operator, own.reason),
        None => format!("{}: {}", own.kind.keyword(), own.reason),
    }
}

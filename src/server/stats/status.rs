//! Fills the types of `/status`, `/nodes` and `/overrides`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Stats, all_down};
use crate::base::lock::lock_ignore_poison;
use crate::health::certificate::CertificateExpiry;
use crate::health::overrides::{NodeSelector, RuntimeOverride};
use crate::health::probe_lag::LAG_ALERT_THRESHOLD;
use crate::health::verdict::Verdict;
use crate::insight::alert::display_state::{ClusterNodeStates, DisplayState, collect_node_states};
use crate::insight::alert::file_faults::FileFault;
use crate::insight::alert::git_sync::GitSyncState;
use crate::insight::alert::manager::AlertStage;
use crate::insight::alert::message::format_rfc3339;
use crate::insight::alert::notification::Alert;
use crate::insight::alert::summary::ActiveProblem;
use crate::insight::alert::viewer_impact::ViewerImpactAnalyzer;
use crate::insight::status::{self, ServerStatus};
use crate::io::state::OVERRIDES_FILE;
use crate::places::cluster::{Cluster, IpFamily, Node};
use crate::serving::answer::metrics::QueryTotals;
use crate::serving::plan::Plan;
use crate::serving::plan::input::GitCommit;
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::service::ServiceId;

impl Stats {
    /// `/status`, but for the fleet.
    pub fn status(&self, snapshot: &Snapshot, now: Instant) -> ServerStatus {
        let plan = &snapshot.plan;
        let totals = QueryTotals::new(&lock_ignore_poison(&self.tallies));
        let accounts = lock_ignore_poison(&self.accounts).clone();
        let behind = self.behind(now);
        let served = ViewerImpactAnalyzer::new(snapshot);
        let alert = |(alert, stage): (Alert, AlertStage)| {
            ActiveProblem::from_alert(&alert, stage, served.condition_impact(&alert.identity))
        };
        let by_cluster = totals.steered_counts_by_cluster(&accounts).into_iter();
        let commit = |commit: &GitCommit| status::CommitStatus {
            id: Arc::clone(&commit.id),
            modified: commit.is_modified,
        };
        let account = self.alerts.summarize_problems(snapshot, now, self.unix(now));
        ServerStatus {
            summary: account.one_line_summary(),
            server: std::str::from_utf8(&plan.settings.nsid)
                .ok()
                .filter(|name| !name.is_empty())
                .map(Into::into),
            version: plan.settings.version.to_string(),
            uptime_s: now.saturating_duration_since(self.started).as_secs(),
            loaded_s_ago: now.saturating_duration_since(*lock_ignore_poison(&self.reloads.loaded)).as_secs(),
            commit: snapshot.commit.as_ref().map(commit),
            repository: self.followed().map(|followed| repository(&followed)),
            warming: snapshot.is_warming_up,
            doubting_s: snapshot.isolated_since.map(|since| now.saturating_duration_since(since).as_secs()),
            probes_behind_s: (behind >= LAG_ALERT_THRESHOLD).then_some(behind.as_secs_f64()),
            udp: self.udp.engine(),
            account,
            alerts: self.alerts.stages().into_iter().map(alert).collect(),
            answered: totals.answered_count(),
            answers_by_cluster: by_cluster
                .map(|((cluster, reason), answers)| status::ClusterAnswerCount {
                    cluster: cluster.into(),
                    reason: reason.into(),
                    answers,
                })
                .collect(),
            players: self.encrypted.get().map(|encrypted| encrypted.players(self.unix(now).as_secs())),
            zones: zones(snapshot),
            services: services(snapshot),
            clusters: self.clusters(snapshot, now),
            capacity_short: snapshot.rank_adjustments.shortage,
            overrides: self.overrides(snapshot, now),
            unwritten: files(&self.unwritten().faults()),
            unusable: files(&lock_ignore_poison(&self.sources)),
            fleet: serde_json::Value::Null,
        }
    }

    fn clusters(&self, snapshot: &Snapshot, now: Instant) -> Vec<status::ClusterStatus> {
        let today = lock_ignore_poison(&self.today).clone();
        let today = today.as_ref().filter(|today| Arc::ptr_eq(&today.plan, &snapshot.plan));
        let clusters =
            snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).zip(collect_node_states(snapshot));
        let cluster = |(at, ((cluster, pools), nodes)): (
            usize,
            ((&Cluster, &Arc<ClusterPools>), ClusterNodeStates),
        )| {
            let way = |(family, way): (IpFamily, _)| (family.rtype().into(), way);
            status::ClusterStatus {
                cluster: Arc::clone(&cluster.key),
                region: cluster.region.clone(),
                place: cluster.location.map(|place| [place.lat(), place.lon()]),
                target: cluster.target.as_ref().map(ToString::to_string),
                capacity: cluster.capacity,
                held_back_s: pools
                    .failback_pending_since()
                    .map(|since| now.saturating_duration_since(since).as_secs()),
                paths: today
                    .and_then(|today| today.ways.get(at))
                    .map(|ways| IpFamily::ALL.into_iter().zip(*ways).map(way).collect()),
                load: today.and_then(|today| today.bends.cluster_balances.get(at)).map(|share| {
                    status::ClusterLoadStatus {
                        demand: share.home_demand,
                        assigned: share.assigned,
                        capacity: share.capacity,
                        price_ms: share.price_ms,
                        shed_slots: share.shed_slots,
                        taken_slots: share.taken_slots,
                        known: share.is_load_known,
                        why: share.role.name().into(),
                    }
                }),
                state: DisplayState::from_node_states(&nodes.states),
                used: nodes.is_used,
                nodes: cluster
                    .nodes
                    .iter()
                    .zip(nodes.states)
                    .map(|(node, state)| status::NodeStatus { node: Arc::clone(&node.key), state })
                    .collect(),
                targets: pools.targets.iter().map(|held| target(held, snapshot, now)).collect(),
            }
        };
        clusters.enumerate().map(cluster).collect()
    }

    /// The overrides given at run time; those that begin later come last.
    pub fn overrides(&self, snapshot: &Snapshot, now: Instant) -> Vec<status::OverrideStatus> {
        let one = |live: &Arc<RuntimeOverride>| status::OverrideStatus {
            is_persisted: !self.unwritten().lacks(OVERRIDES_FILE, live.since),
            ..override_of(live, &snapshot.plan, now)
        };
        let scheduled = snapshot.scheduled.iter().map(|live| status::OverrideStatus {
            begins_in_s: Some(left_s(live.start_time(), now)),
            ..one(live)
        });
        snapshot.overrides.iter().map(one).chain(scheduled).collect()
    }
}

/// The targets of the selected nodes, each with its cluster and region; `None`: all nodes.
pub fn nodes(
    snapshot: &Snapshot,
    selector: Option<&NodeSelector>,
    now: Instant,
) -> Vec<status::TargetStatus> {
    let inventory = &snapshot.plan.inventory;
    let held = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let selected = held.filter_map(|held| {
        let cluster = inventory.cluster(held.target.cluster);
        let node = &cluster.nodes[usize::from(held.target.node)];
        selector.is_none_or(|selector| selector.matches_node(cluster, node)).then(|| status::TargetStatus {
            cluster: Arc::clone(&cluster.key),
            region: Some(cluster.region.clone()),
            ..target(held, snapshot, now)
        })
    });
    selected.collect()
}

fn zones(snapshot: &Snapshot) -> Vec<status::ZoneStatus> {
    let zones = snapshot.plan.served_zones.iter().zip(0..).map(|(zone, number)| {
        let export = if zone.secondaries.follows_health { "health" } else { "plan" };
        status::ZoneStatus {
            zone: zone.origin.to_string(),
            serial: snapshot.serial(number),
            export: snapshot.zone_version(number).map(|_| export.into()),
            signed: snapshot.signing.signer(number).is_some(),
        }
    });
    zones.collect()
}

fn services(snapshot: &Snapshot) -> Vec<status::ServiceStatus> {
    let (plan, down) = (&snapshot.plan, all_down(snapshot));
    let services = plan.services.iter().zip(0..).map(|(service, id)| status::ServiceStatus {
        service: service.owner.to_string(),
        policy: Arc::clone(&plan.policies[usize::from(service.policy.0)].key),
        ttl_s: service.ttl_secs,
        all_down: down.contains(&ServiceId(id)),
    });
    services.collect()
}

/// A target of a cluster.
fn target(held: &TargetState, snapshot: &Snapshot, now: Instant) -> status::TargetStatus {
    let id = held.target.cluster;
    let node = &snapshot.plan.inventory.cluster(id).nodes[usize::from(held.target.node)];
    let effective = snapshot.pools[usize::from(id.0)].overrides.get(usize::from(held.target.node));
    status::TargetStatus {
        cluster: Arc::default(),
        region: None,
        node: Arc::clone(&node.key),
        address: held.target.spec.format_address(),
        check: Arc::clone(&held.target.spec.key.check),
        probe: held.target.spec.format_probe_endpoint(),
        verdict: held.local_verdict.verdict.into(),
        counts_as: held.effective_verdict.into(),
        age_s: now.saturating_duration_since(held.local_verdict.since).as_secs(),
        decided_within_s: match held.local_verdict.verdict {
            Verdict::Suspect { until } => Some(until.saturating_duration_since(now).as_secs_f64()),
            _ => None,
        },
        cause: held.local_verdict.current_cause().map(ToString::to_string),
        relapses: held.flap_count,
        held_down_for_s: held.hold_down_until.map(|until| left_s(until, now)),
        active_override: effective.and_then(Option::as_ref).map(|own| status::NodeOverrideStatus {
            verdict: own.kind.keyword().into(),
            why: Arc::clone(&own.reason),
        }),
        certificate_days_left: held.certificate.map(|certificate| days_left(&certificate, now)),
        certificate_ends_soon: held.certificate.map(|certificate| certificate.is_expiring_soon()),
        load: held.self_report.load,
        drain: held.self_report.drain,
        warning: held.self_report.warning.as_deref().map(Into::into),
    }
}

/// The followed repository.
fn repository(followed: &GitSyncState) -> status::RepositoryStatus {
    let GitSyncState {
        branch,
        active_commit: in_force,
        newest_commit: newest,
        fetched_at: fetched,
        fetch_failure: unreached,
        rejected: refused,
        pin,
        good_commits: good,
    } = followed.clone();
    status::RepositoryStatus {
        branch,
        in_force,
        newest,
        fetched: fetched.map(format_rfc3339),
        unreached: unreached.map(|unreached| status::FetchFailureStatus {
            since: format_rfc3339(unreached.since),
            times: unreached.count.into(),
            what: unreached.message,
        }),
        refused: refused.map(|refused| status::RejectedCommitStatus {
            commit: refused.id,
            since: format_rfc3339(refused.since),
            what: refused.first_error,
            others: refused.other_error_count,
        }),
        pinned: pin.map(|pin| status::PinnedCommitStatus {
            commit: pin.id,
            since: format_rfc3339(pin.since),
            who: pin.operator,
            why: pin.reason,
        }),
        good,
    }
}

/// Files that cannot be written or used.
fn files(faults: &[FileFault]) -> Vec<status::FileFaultStatus> {
    let file = |fault: &FileFault| status::FileFaultStatus {
        file: Arc::clone(&fault.file),
        since: format_rfc3339(fault.since),
        what: Arc::clone(&fault.reason),
    };
    faults.iter().map(file).collect()
}

/// An override given at run time.
fn override_of(live: &RuntimeOverride, plan: &Plan, now: Instant) -> status::OverrideStatus {
    let nodes = |wanted: fn(&Node) -> bool| -> Vec<String> {
        let of = |cluster: &Cluster| -> Vec<String> {
            let matching =
                cluster.nodes.iter().filter(|node| live.target.matches_node(cluster, node) && wanted(node));
            matching.map(|node| format!("{}/{}", cluster.key, node.key)).collect()
        };
        plan.inventory.clusters.iter().flat_map(of).collect()
    };
    status::OverrideStatus {
        target: live.target.to_string(),
        verdict: live.kind.keyword().into(),
        why: Arc::clone(&live.reason),
        who: Arc::clone(&live.operator),
        age_s: now.saturating_duration_since(live.since).as_secs(),
        begins: live.scheduled_start.map(|begins| format_rfc3339(Duration::from_millis(begins.unix_ms))),
        begins_in_s: None,
        ends_in_s: live.until.map(|until| left_s(until, now)),
        fleet: live.stamp.is_some(),
        nodes: nodes(|_| true),
        // An override of the whole cluster does not count.
        in_files: nodes(|node| node.static_override.is_some()),
        is_persisted: true,
    }
}

fn left_s(until: Instant, now: Instant) -> u64 {
    until.saturating_duration_since(now).as_secs()
}

/// Whole days until a certificate expires.
fn days_left(certificate: &CertificateExpiry, now: Instant) -> u64 {
    certificate.expires_at().saturating_duration_since(now).as_secs() / 86_400
}

//! Builds the responses of `/status`, `/nodes` and `/overrides`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{ServerStats, all_down_services};
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::impact::last_resort::LastResortMembers;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::authority::plan::{Plan, RouteAnswer};
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::authority::snapshot::{Snapshot, TargetState};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::health::certificate::CertificateExpiry;
use steerdns_core::health::overrides::{EffectiveOverride, NodeSelector, RuntimeOverride};
use steerdns_core::health::probe_lag::LAG_ALERT_THRESHOLD;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_core::observability::alert::condition::git_sync::GitSyncState;
use steerdns_core::observability::alert::condition::segment_mismatch::SegmentMismatches;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpactAnalyzer;
use steerdns_core::observability::alert::display_state::{DisplayState, collect_node_states};
use steerdns_core::observability::alert::manager::AlertStage;
use steerdns_core::observability::alert::notification::Alert;
use steerdns_core::observability::alert::summary::ActiveProblem;
use steerdns_core::observability::full_nodes::is_target_full;
use steerdns_core::observability::path_text::describe_paths_to_cluster;
use steerdns_core::observability::shares::ClusterShares;
use steerdns_core::observability::status::{self, ServerStatus};
use steerdns_core::steering::balance::input::UTILIZATION_MAX;
use steerdns_core::steering::choose::PoolStatus;
use steerdns_core::steering::service::ServiceId;
use steerdns_core::topology::cluster::{Cluster, ClusterId, IpFamily, Node};
use steerdns_core::topology::machines::{MachineId, count_machines};
use steerdns_io::clock::unix_now;
use steerdns_io::state::OVERRIDES_FILE;

impl ServerStats {
    /// Builds the `/status` response, except for its fleet section and the progress of overrides.
    pub fn build_status(&self, snapshot: &Snapshot, now: Instant) -> ServerStatus {
        let plan = &snapshot.plan;
        let totals = QueryTotals::new(&lock_ignore_poison(&self.metrics.query_counters));
        let answer_labels = lock_ignore_poison(&self.metrics.answer_labels).clone();
        let probe_lag = self.state.probe_lag(now);
        let shares = self.cluster_shares();

        let served = ViewerImpactAnalyzer::new(snapshot);
        let alert = |(alert, stage): &(Alert, AlertStage)| {
            ActiveProblem::from_alert(alert, *stage, served.condition_impact(&alert.identity))
        };
        let by_cluster = totals.steered_counts_by_cluster(&answer_labels).into_iter();
        let commit = |commit: &GitCommit| status::CommitStatus {
            id: Arc::clone(&commit.id),
            modified: commit.is_modified,
        };
        let overview = self.state.alerts.summarize_problems(&served, now, self.to_unix_time(now));

        let mut clusters = self.cluster_statuses(snapshot, &shares, now);
        for (id, bypass) in served.bypassed_clusters() {
            clusters[usize::from(id.0)].bypass = Some(bypass.clone());
        }

        ServerStatus {
            summary: overview.one_line_summary(),
            server: std::str::from_utf8(&plan.settings.nsid)
                .ok()
                .filter(|name| !name.is_empty())
                .map(Into::into),
            version: plan.settings.version.to_string(),
            uptime_s: now.saturating_duration_since(self.started).as_secs(),
            receivers: self.state.alerts.receiver_names(),
            loaded_s_ago: now.saturating_duration_since(self.loaded_at()).as_secs(),
            commit: snapshot.commit.as_ref().map(commit),
            repository: self.state.repository_state().map(|repository| repository_status(&repository)),
            warming: snapshot.is_warming_up,
            withdrawn: self.state.readiness.withdrawal(),
            shutting_down: self.state.readiness.is_shutting_down(),
            doubting_s: snapshot.isolated_since.map(|since| now.saturating_duration_since(since).as_secs()),
            probes_behind_s: (probe_lag >= LAG_ALERT_THRESHOLD).then_some(probe_lag.as_secs_f64()),
            udp: self.metrics.udp.active_engine(),
            account: overview,
            alerts: self.state.alerts.stages().values().map(alert).collect(),
            answered: totals.answered_count(),
            answers_by_cluster: by_cluster
                .map(|((cluster, reason), answers)| status::ClusterAnswerCount {
                    cluster: cluster.into(),
                    reason: reason.into(),
                    answers,
                })
                .collect(),
            share_window: shares.window,
            recent_queries: shares.recent_queries,
            players: self
                .state
                .encrypted
                .get()
                .map(|encrypted| encrypted.player_status(self.to_unix_time(now).as_secs())),
            zones: zone_statuses(snapshot),
            services: service_statuses(snapshot),
            clusters,
            capacity_short: snapshot.rank_adjustments.shortage,
            load_thresholds: status::LoadThresholds::from_plan(plan),
            overrides: self.override_statuses(snapshot, now),
            restart_required: self.state.listeners.pending_restart(),
            unwritten: file_fault_statuses(&self.state.write_errors.faults()),
            inventories: self.state.inventories.statuses(plan, unix_now()),
            unusable: file_fault_statuses(&lock_ignore_poison(&self.state.unusable_files)),
            fleet: serde_json::Value::Null,
        }
    }

    /// Omits the load balancer's results if they were computed for a configuration other than the one in
    /// `snapshot`. Leaves `bypass` unset, because finding it is slow.
    pub(super) fn cluster_statuses(
        &self,
        snapshot: &Snapshot,
        shares: &ClusterShares,
        now: Instant,
    ) -> Vec<status::ClusterStatus> {
        let balance = lock_ignore_poison(&self.state.balance).clone();
        let balance = balance.as_ref().filter(|balance| Arc::ptr_eq(&balance.plan, &snapshot.plan));
        let mismatches = self.state.segment_mismatches(snapshot, now);
        let loads = self.state.load_reports();
        let reports = NodeReports::new(snapshot, &loads, now);
        let major_clusters = snapshot.plan.find_major_clusters();
        let traffic = status::ClusterTraffic::measure_all(snapshot, &loads, now);

        let clusters =
            snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).zip(collect_node_states(snapshot));
        let mut statuses = Vec::new();
        for (index, ((cluster, pools), nodes)) in clusters.enumerate() {
            let path = |(family, path): (IpFamily, _)| (family.rtype().into(), path);
            let reported_load = reports.cluster_load(cluster, pools);
            let has_balancing = snapshot.plan.is_balanced(ClusterId(index as u16));
            let is_balanced = nodes.is_used && !cluster.is_external() && pools.has_node_in_rotation();
            let shed_share =
                balance.and_then(|balance| balance.reranking.shed_shares.get(&cluster.key).copied());
            // The destinations are a few seconds older.
            let shed_to = if shed_share.is_some() { shares.shed_to.get(&cluster.key) } else { None };
            statuses.push(status::ClusterStatus {
                cluster: Arc::clone(&cluster.key),
                site: Arc::clone(cluster.site_key()),
                region: cluster.region.clone(),
                place: cluster.location.map(|location| [location.lat(), location.lon()]),
                target: cluster.target.as_ref().map(ToString::to_string),
                capacity: cluster.total_capacity(),
                held_back_s: pools
                    .failback_pending_since()
                    .map(|since| now.saturating_duration_since(since).as_secs()),
                partly_held_back: is_partly_held_back(snapshot, index),
                client_limit: pools.client_limit(),
                bypass: None,
                path_trouble: describe_paths_to_cluster(&snapshot.plan, ClusterId(index as u16)),
                paths: balance
                    .and_then(|balance| balance.paths.get(index))
                    .map(|paths| IpFamily::ALL.into_iter().zip(*paths).map(path).collect()),
                reported_load,
                traffic: traffic[index],
                balancing_off: reported_load.is_some()
                    && !has_balancing
                    && !snapshot.plan.is_balancing_turned_off,
                load: balance
                    .filter(|_| has_balancing)
                    .and_then(|balance| balance.reranking.cluster_balances.get(index))
                    .map(|share| status::ClusterLoadStatus {
                        demand: share.home_demand,
                        assigned: share.assigned,
                        capacity: share.capacity,
                        price_ms: share.price_ms,
                        shed_slots: share.shed_slots,
                        taken_slots: share.taken_slots,
                        shed_share: shed_share.unwrap_or_default().fraction,
                        shed_to: shed_to.cloned().unwrap_or_default(),
                        returning: shed_share.unwrap_or_default().is_returning,
                        known: share.is_load_known,
                        is_minor: !major_clusters.contains(&ClusterId(index as u16)),
                        reports_missing: is_balanced && reported_load.is_none(),
                        why: share.role.name().into(),
                    }),
                share: shares.current.get(&cluster.key).copied(),
                failover: shares.failovers.get(&cluster.key).cloned(),
                state: DisplayState::from_node_states(&nodes.states),
                used: nodes.is_used,
                nodes: cluster
                    .nodes
                    .iter()
                    .zip(nodes.states)
                    .map(|(node, state)| status::NodeStatus {
                        node: Arc::clone(&node.key),
                        state,
                        machine: MachineId::new(cluster, node),
                    })
                    .collect(),
                targets: pools
                    .targets
                    .iter()
                    .map(|state| target_status(state, snapshot, &mismatches, &reports, now))
                    .collect(),
            });
        }
        statuses
    }

    /// Builds the `/nodes` response.
    pub(crate) fn node_statuses(
        &self,
        snapshot: &Snapshot,
        selector: Option<&NodeSelector>,
        now: Instant,
    ) -> Vec<status::TargetStatus> {
        let mismatches = self.state.segment_mismatches(snapshot, now);
        let loads = self.state.load_reports();
        let reports = NodeReports::new(snapshot, &loads, now);
        let mut statuses = target_statuses(snapshot, &mismatches, &reports, selector, now);
        if let Some(selector) = selector {
            statuses.extend(unprobed_override_statuses(snapshot, selector));
        }
        statuses
    }

    /// Lists scheduled overrides last, and leaves the drain progress unset.
    pub(crate) fn override_statuses(&self, snapshot: &Snapshot, now: Instant) -> Vec<status::OverrideStatus> {
        let to_status = |live_override: &Arc<RuntimeOverride>| status::OverrideStatus {
            is_persisted: !self.state.write_errors.is_change_unsaved(OVERRIDES_FILE, live_override.since),
            ..override_status(live_override, &snapshot.plan, now)
        };
        let scheduled = snapshot.scheduled.iter().map(|live_override| status::OverrideStatus {
            begins_in_s: Some(seconds_until(live_override.start_time(), now)),
            ..to_status(live_override)
        });
        snapshot.overrides.iter().map(to_status).chain(scheduled).collect()
    }
}

/// Covers the nodes that `selector` matches, or all if it is `None`, and includes their cluster and region.
pub fn target_statuses(
    snapshot: &Snapshot,
    mismatches: &SegmentMismatches,
    reports: &NodeReports<'_>,
    selector: Option<&NodeSelector>,
    now: Instant,
) -> Vec<status::TargetStatus> {
    let inventory = &snapshot.plan.inventory;
    let last_resorts = LastResortMembers::from_snapshot(snapshot);
    let states = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let selected = states.filter_map(|state| {
        let cluster = inventory.cluster(state.target.cluster);
        let node = &cluster.nodes[usize::from(state.target.node)];
        selector.is_none_or(|selector| selector.matches_node(cluster, node)).then(|| status::TargetStatus {
            cluster: Arc::clone(&cluster.key),
            region: Some(cluster.region.clone()),
            is_last_resort: last_resorts.contains(&state.target),
            ..target_status(state, snapshot, mismatches, reports, now)
        })
    });
    selected.collect()
}

/// Returns a row for each selected node that has an override, but no targets because no service uses its cluster. The
/// manual's deploy loop looks for overrides in these rows.
fn unprobed_override_statuses(snapshot: &Snapshot, selector: &NodeSelector) -> Vec<status::TargetStatus> {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let mut statuses = Vec::new();
    for (cluster, pools) in clusters.filter(|(_, pools)| pools.targets.is_empty()) {
        for (node, effective) in cluster.nodes.iter().zip(&pools.overrides) {
            if let Some(effective) = effective
                && selector.matches_node(cluster, node)
            {
                statuses.push(status::TargetStatus {
                    cluster: Arc::clone(&cluster.key),
                    region: Some(cluster.region.clone()),
                    node: Arc::clone(&node.key),
                    address: node.addresses.first().map(|address| address.ip.to_string()).unwrap_or_default(),
                    active_override: Some(node_override_status(effective)),
                    ..status::TargetStatus::default()
                });
            }
        }
    }
    statuses
}

fn node_override_status(effective: &EffectiveOverride) -> status::NodeOverrideStatus {
    status::NodeOverrideStatus {
        verdict: effective.kind.keyword().into(),
        why: Arc::clone(&effective.reason),
    }
}

/// `cluster` is the cluster's index.
fn is_partly_held_back(snapshot: &Snapshot, cluster: usize) -> bool {
    let pools = &snapshot.pools[cluster];
    pools.failback_pending_since().is_some()
        && snapshot.plan.steering_groups().iter().any(|group| {
            let pool = pools.pool(group.kind);
            let is_serving = pool.failback_pending.is_none() && pool.pool.status == PoolStatus::Up;
            is_serving && group.candidates.iter().any(|id| usize::from(id.0) == cluster)
        })
}

fn zone_statuses(snapshot: &Snapshot) -> Vec<status::ZoneStatus> {
    let zones = snapshot.plan.served_zones.iter().zip(0..).map(|(zone, index)| {
        let export = if zone.secondaries.follows_health { "health" } else { "plan" };
        status::ZoneStatus {
            zone: zone.origin.to_string(),
            serial: snapshot.serial(index),
            export: snapshot.zone_version(index).map(|_| export.into()),
            signed: snapshot.signing.signer(index).is_some(),
        }
    });
    zones.collect()
}

fn service_statuses(snapshot: &Snapshot) -> Vec<status::ServiceStatus> {
    let plan = &snapshot.plan;
    let down = all_down_services(snapshot);
    let ipv6_routes =
        plan.routes.iter().filter(|route| route.family == IpFamily::V6 || route.answer == RouteAnswer::Alias);
    let dual_stack: HashSet<ServiceId> = ipv6_routes.map(|route| route.service).collect();

    let services = plan.services.iter().zip(0..).map(|(service, id)| status::ServiceStatus {
        service: service.owner.to_string(),
        policy: Arc::clone(&service.policy_key),
        ttl_s: service.ttl_secs,
        all_down: down.contains(&ServiceId(id)),
        is_ipv4_only: !dual_stack.contains(&ServiceId(id)),
    });
    services.collect()
}

/// Leaves the fields empty that only `/nodes` has.
fn target_status(
    state: &TargetState,
    snapshot: &Snapshot,
    mismatches: &SegmentMismatches,
    reports: &NodeReports<'_>,
    now: Instant,
) -> status::TargetStatus {
    let id = state.target.cluster;
    let node = &snapshot.plan.inventory.cluster(id).nodes[usize::from(state.target.node)];
    let effective = snapshot.pools[id].overrides.get(usize::from(state.target.node));

    let key = &state.target.spec.key;
    let load = reports.target_load(key);
    let full_node = (Arc::clone(&key.cluster), Arc::clone(&key.node));
    let stays_full = load.is_some()
        && snapshot.rank_adjustments.full_nodes.contains_key(&full_node)
        && !snapshot.rank_adjustments.overloads.contains_key(&key.cluster);
    let warning = state.health.self_report.warning.as_deref().or(mismatches.warning_for(key));
    let warning = warning
        .or((load > Some(UTILIZATION_MAX)).then_some("a load above 1,000% is ignored; check its unit"));
    let warning = warning.or(state.health.self_report.stale_lookup.as_ref().map(|error| &*error.message));
    let source = (Arc::clone(&key.cluster), Arc::clone(&key.node), Arc::clone(&key.check));
    let warning = warning.or(snapshot.rank_adjustments.implausible_loads.contains(&source).then_some(
        "the load is ignored, because the counter barely rises while the other nodes are busy; check the exporter and its interface",
    ));
    let warning =
        warning.or(stays_full.then_some("its load stays high while other nodes have spare capacity"));
    let local_error =
        state.local.blocking_error().map(|error| format!("cannot be probed: {}", error.message));

    status::TargetStatus {
        cluster: Arc::default(),
        region: None,
        node: Arc::clone(&node.key),
        address: state.target.spec.format_address(),
        check: Arc::clone(&state.target.spec.key.check),
        probe: state.target.spec.format_probe_endpoint(),
        health: state.health.summarize(now),
        local: state.local.summarize(now),
        counts_as: state.effective_verdict.into(),
        active_override: effective.and_then(Option::as_ref).map(node_override_status),
        certificate_days_left: state
            .health
            .certificate
            .map(|certificate| days_until_expiry(&certificate, now)),
        certificate_ends_soon: state.health.certificate.map(|certificate| certificate.is_expiring_soon()),
        certificate_expires_in_s: (state.health.certificate.filter(CertificateExpiry::is_expiring_soon))
            .map(|certificate| certificate.expires_at().saturating_duration_since(now).as_secs()),
        follows_other_family: state.follows_other_family(),
        is_only_held_down: state.is_only_held_down(),
        decided_by: state.source,
        load: load.map(|load| (100.0 * load).round() / 100.0),
        clients: state.health.self_report.clients,
        drain: state.health.self_report.drain,
        is_full: is_target_full(snapshot, &state.target),
        warning: local_error.or(warning.map(Into::into)),
        is_starting: state.is_starting,
        is_last_resort: false,
    }
}

fn repository_status(state: &GitSyncState) -> status::RepositoryStatus {
    let GitSyncState {
        branch,
        active_commit: in_force,
        newest_commit: newest,
        fetched_at: fetched,
        fetch_failure: unreached,
        rejected: refused,
        pin,
        good_commits: good,
        rolled_back: _,
    } = state.clone();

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

fn file_fault_statuses(faults: &[FileFault]) -> Vec<status::FileFaultStatus> {
    let file = |fault: &FileFault| status::FileFaultStatus {
        file: Arc::clone(&fault.file),
        since: format_rfc3339(fault.since),
        what: Arc::clone(&fault.reason),
    };
    faults.iter().map(file).collect()
}

fn override_status(live_override: &RuntimeOverride, plan: &Plan, now: Instant) -> status::OverrideStatus {
    let nodes = |predicate: fn(&Node) -> bool| -> Vec<String> {
        let cluster_nodes = |cluster: &Cluster| -> Vec<String> {
            let matching = cluster
                .nodes
                .iter()
                .filter(|node| live_override.matches_node(cluster, node) && predicate(node));
            matching.map(|node| format!("{}/{}", cluster.key, node.key)).collect()
        };
        plan.inventory.clusters.iter().flat_map(cluster_nodes).collect()
    };
    let all_nodes = nodes(|_| true);
    let machines = count_machines(
        plan.inventory.nodes().filter(|(cluster, node)| live_override.matches_node(cluster, node)),
    );

    status::OverrideStatus {
        target: live_override.target.to_string(),
        addresses: live_override.addresses.clone(),
        verdict: live_override.kind.keyword().into(),
        why: Arc::clone(&live_override.reason),
        who: Arc::clone(&live_override.operator),
        age_s: now.saturating_duration_since(live_override.since).as_secs(),
        begins: live_override
            .scheduled_start
            .map(|start| format_rfc3339(Duration::from_millis(start.unix_ms))),
        begins_in_s: None,
        ends_in_s: live_override.until.map(|until| seconds_until(until, now)),
        fleet: live_override.stamp.is_some(),
        current_targets: live_override.coverage.names.iter().flatten().map(ToString::to_string).collect(),
        machines: (machines < all_nodes.len()).then_some(machines),
        nodes: all_nodes,
        // A cluster-wide override does not count.
        in_files: nodes(|node| node.static_override.is_some()),
        market: market_status(&live_override.target, plan),
        is_persisted: true,
        progress: None,
    }
}

fn market_status(target: &NodeSelector, plan: &Plan) -> Option<status::MarketStatus> {
    let NodeSelector::Market { clients, .. } = target else { return None };
    let clusters =
        target.market_clusters(&plan.inventory).map(|id| plan.inventory.cluster(id).key.to_string());
    Some(status::MarketStatus { clients: clients.to_string(), clusters: clusters.collect() })
}

/// Returns the whole seconds from `now` to `until`, or 0 if `until` has passed.
fn seconds_until(until: Instant, now: Instant) -> u64 {
    until.saturating_duration_since(now).as_secs()
}

/// Returns the number of whole days until a certificate expires.
fn days_until_expiry(certificate: &CertificateExpiry, now: Instant) -> u64 {
    certificate.expires_at().saturating_duration_since(now).as_secs() / 86_400
}

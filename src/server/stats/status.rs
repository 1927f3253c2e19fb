//! Fills the types of `/status`, `/nodes` and `/overrides`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Stats, all_down};
use crate::base::lock::lock_ignore_poison;
use crate::health::certificate::CertificateExpiry;
use crate::health::overrides::{NodeSelector, RuntimeOverride};
use crate::health::probe_lag::LAG_ALERT_THRESHOLD;
use crate::health::verdict::Verdict;
use crate::insight::alert::account::Wrong;
use crate::insight::alert::desk::Stage;
use crate::insight::alert::file_faults::FileFault;
use crate::insight::alert::followed::Followed;
use crate::insight::alert::message::moment;
use crate::insight::alert::notification::Alert;
use crate::insight::alert::state::{Nodes, State, states};
use crate::insight::alert::viewers::Served;
use crate::insight::status::{self, Status};
use crate::io::state::OVERRIDES;
use crate::places::cluster::{Cluster, IpFamily, Node};
use crate::serving::answer::metrics::QueryTotals;
use crate::serving::plan::Plan;
use crate::serving::plan::input::GitCommit;
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::service::ServiceId;

impl Stats {
    /// `/status`, but for the fleet.
    pub fn status(&self, snapshot: &Snapshot, now: Instant) -> Status {
        let plan = &snapshot.plan;
        let totals = QueryTotals::new(&lock_ignore_poison(&self.tallies));
        let accounts = lock_ignore_poison(&self.accounts).clone();
        let behind = self.behind(now);
        let served = Served::new(snapshot);
        let alert = |(alert, stage): (Alert, Stage)| Wrong::of(&alert, stage, served.notice(&alert.identity));
        let by_cluster = totals.steered_counts_by_cluster(&accounts).into_iter();
        let commit =
            |commit: &GitCommit| status::Commit { id: Arc::clone(&commit.id), modified: commit.is_modified };
        let account = self.alerts.account(snapshot, now, self.unix(now));
        Status {
            summary: account.in_short(),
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
                .map(|((cluster, reason), answers)| status::Answers {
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

    fn clusters(&self, snapshot: &Snapshot, now: Instant) -> Vec<status::Cluster> {
        let today = lock_ignore_poison(&self.today).clone();
        let today = today.as_ref().filter(|today| Arc::ptr_eq(&today.plan, &snapshot.plan));
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).zip(states(snapshot));
        let cluster = |(at, ((cluster, pools), nodes)): (usize, ((&Cluster, &Arc<ClusterPools>), Nodes))| {
            let way = |(family, way): (IpFamily, _)| (family.rtype().into(), way);
            status::Cluster {
                cluster: Arc::clone(&cluster.key),
                region: cluster.region.clone(),
                place: cluster.location.map(|place| [place.lat(), place.lon()]),
                target: cluster.target.as_ref().map(ToString::to_string),
                capacity: cluster.capacity,
                held_back_s: pools
                    .failback_pending_since()
                    .map(|since| now.saturating_duration_since(since).as_secs()),
                ways: today
                    .and_then(|today| today.ways.get(at))
                    .map(|ways| IpFamily::ALL.into_iter().zip(*ways).map(way).collect()),
                load: today.and_then(|today| today.bends.cluster_balances.get(at)).map(|share| {
                    status::Load {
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
                state: State::of_cluster(&nodes.states),
                used: nodes.is_used,
                nodes: cluster
                    .nodes
                    .iter()
                    .zip(nodes.states)
                    .map(|(node, state)| status::Node { node: Arc::clone(&node.key), state })
                    .collect(),
                targets: pools.targets.iter().map(|held| target(held, snapshot, now)).collect(),
            }
        };
        clusters.enumerate().map(cluster).collect()
    }

    /// The overrides given at run time; those that begin later come last.
    pub fn overrides(&self, snapshot: &Snapshot, now: Instant) -> Vec<status::Override> {
        let one = |live: &Arc<RuntimeOverride>| status::Override {
            kept: !self.unwritten().lacks(OVERRIDES, live.since),
            ..override_of(live, &snapshot.plan, now)
        };
        let scheduled = snapshot
            .scheduled
            .iter()
            .map(|live| status::Override { begins_in_s: Some(left_s(live.start_time(), now)), ..one(live) });
        snapshot.overrides.iter().map(one).chain(scheduled).collect()
    }
}

/// The targets of the selected nodes, each with its cluster and region; `None`: all nodes.
pub fn nodes(snapshot: &Snapshot, selector: Option<&NodeSelector>, now: Instant) -> Vec<status::Target> {
    let inventory = &snapshot.plan.inventory;
    let held = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let selected = held.filter_map(|held| {
        let cluster = inventory.cluster(held.target.cluster);
        let node = &cluster.nodes[usize::from(held.target.node)];
        selector.is_none_or(|selector| selector.matches_node(cluster, node)).then(|| status::Target {
            cluster: Arc::clone(&cluster.key),
            region: Some(cluster.region.clone()),
            ..target(held, snapshot, now)
        })
    });
    selected.collect()
}

fn zones(snapshot: &Snapshot) -> Vec<status::Zone> {
    let zones = snapshot.plan.served_zones.iter().zip(0..).map(|(zone, number)| {
        let export = if zone.secondaries.follows_health { "health" } else { "plan" };
        status::Zone {
            zone: zone.origin.to_string(),
            serial: snapshot.serial(number),
            export: snapshot.zone_version(number).map(|_| export.into()),
            signed: snapshot.signing.signer(number).is_some(),
        }
    });
    zones.collect()
}

fn services(snapshot: &Snapshot) -> Vec<status::Service> {
    let (plan, down) = (&snapshot.plan, all_down(snapshot));
    let services = plan.services.iter().zip(0..).map(|(service, id)| status::Service {
        service: service.owner.to_string(),
        policy: Arc::clone(&plan.policies[usize::from(service.policy.0)].key),
        ttl_s: service.ttl_secs,
        all_down: down.contains(&ServiceId(id)),
    });
    services.collect()
}

/// A target of a cluster.
fn target(held: &TargetState, snapshot: &Snapshot, now: Instant) -> status::Target {
    let id = held.target.cluster;
    let node = &snapshot.plan.inventory.cluster(id).nodes[usize::from(held.target.node)];
    let effective = snapshot.pools[usize::from(id.0)].overrides.get(usize::from(held.target.node));
    status::Target {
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
        pinned: effective.and_then(Option::as_ref).map(|own| status::PinnedNode {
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
fn repository(followed: &Followed) -> status::Repository {
    let Followed { branch, in_force, newest, fetched, unreached, refused, pin, good } = followed.clone();
    status::Repository {
        branch,
        in_force,
        newest,
        fetched: fetched.map(moment),
        unreached: unreached.map(|unreached| status::Unreached {
            since: moment(unreached.since),
            times: unreached.times.into(),
            what: unreached.what,
        }),
        refused: refused.map(|refused| status::RefusedCommit {
            commit: refused.id,
            since: moment(refused.since),
            what: refused.what,
            others: refused.others,
        }),
        pinned: pin.map(|pin| status::Pinned {
            commit: pin.id,
            since: moment(pin.since),
            who: pin.who,
            why: pin.why,
        }),
        good,
    }
}

/// Files that cannot be written or used.
fn files(faults: &[FileFault]) -> Vec<status::FileFault> {
    let file = |fault: &FileFault| status::FileFault {
        file: Arc::clone(&fault.file),
        since: moment(fault.since),
        what: Arc::clone(&fault.what),
    };
    faults.iter().map(file).collect()
}

/// An override given at run time.
fn override_of(live: &RuntimeOverride, plan: &Plan, now: Instant) -> status::Override {
    let nodes = |wanted: fn(&Node) -> bool| -> Vec<String> {
        let of = |cluster: &Cluster| -> Vec<String> {
            let matching =
                cluster.nodes.iter().filter(|node| live.target.matches_node(cluster, node) && wanted(node));
            matching.map(|node| format!("{}/{}", cluster.key, node.key)).collect()
        };
        plan.inventory.clusters.iter().flat_map(of).collect()
    };
    status::Override {
        target: live.target.to_string(),
        verdict: live.kind.keyword().into(),
        why: Arc::clone(&live.reason),
        who: Arc::clone(&live.operator),
        age_s: now.saturating_duration_since(live.since).as_secs(),
        begins: live.scheduled_start.map(|begins| moment(Duration::from_millis(begins.unix_ms))),
        begins_in_s: None,
        ends_in_s: live.until.map(|until| left_s(until, now)),
        fleet: live.stamp.is_some(),
        nodes: nodes(|_| true),
        // An override of the whole cluster does not count.
        in_files: nodes(|node| node.static_override.is_some()),
        kept: true,
    }
}

fn left_s(until: Instant, now: Instant) -> u64 {
    until.saturating_duration_since(now).as_secs()
}

/// Whole days until a certificate expires.
fn days_left(certificate: &CertificateExpiry, now: Instant) -> u64 {
    certificate.expires_at().saturating_duration_since(now).as_secs() / 86_400
}

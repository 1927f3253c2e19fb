//! Finds what is wrong now, from the state in force and never from past events.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::blind::blind;
use super::condition::{Condition, Identity, Kind, Label, Place, Region, one_line};
use super::doubted::doubted;
use super::held_back::held_back;
use super::judged::{Judged, Member, retain_used};
use super::message::date;
use super::names::{ipv6_incomplete, names_down, subject};
use super::overloaded::overloaded;
use super::overridden::all_overridden;
use super::viewers::Served;
use crate::health::probe_lag::LAG_ALERT_THRESHOLD;
use crate::health::target::ProbeSpec;
use crate::health::verdict::DRILL_LAYER;
use crate::places::cluster::{CheckId, Cluster, ClusterId, Inventory, IpFamily};
use crate::serving::plan::{Plan, ServiceGroup};
use crate::serving::snapshot::{Snapshot, TargetState};
use crate::steering::balance::output::BalanceRole;
use crate::steering::choose::PoolStatus;
use crate::steering::rules::RttTableDate;

/// A GeoIP database in use, and its age.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dated {
    /// The name of the database in the files.
    pub name: Arc<str>,
    /// When the database was built, since 1970.
    pub built: Duration,
}

/// Errors in files: of a refused reload, or broken expectations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// When the first of the errors arose, since 1970.
    pub since: Duration,
    /// The first error.
    pub what: String,
    /// The number of further errors.
    pub others: usize,
}

/// The conditions in the health of a Snapshot; `None` while the server is still warming up. `now` and `unix` are the same moment.
pub fn of_snapshot(snapshot: &Snapshot, now: Instant, unix: Duration) -> Option<Vec<Condition>> {
    if snapshot.is_warming_up {
        return None;
    }
    let ago = |since: Instant| unix.saturating_sub(now.saturating_duration_since(since));
    let places = places(&snapshot.plan.inventory);
    let all: Vec<_> = Judged::all(snapshot).into_iter().filter(|judged| judged.is_used).collect();
    let lost: BTreeMap<_, _> = all.iter().filter_map(|judged| Some((judged.key(), lost(judged)?))).collect();
    let (served, mut found) = (Served::new(snapshot), Vec::new());
    found.extend(capacity_short(snapshot, unix));
    found.extend(doubted(snapshot, now, unix));
    let groups = snapshot.plan.groups.iter().zip(&snapshot.all_down);
    for (group, _) in groups.filter(|(_, down)| **down) {
        let last = candidates(snapshot, group).filter_map(|key| lost.get(&key)?.since).max();
        found.push(all_down(snapshot, group, last.map_or(unix, ago)));
    }
    for judged in &all {
        let place = &places[usize::from(judged.id.0)];
        let lost = lost.get(&judged.key());
        if let Some(Lost { kind, summary, since }) = lost {
            let labels = vec![
                (Label::Cluster, Arc::clone(&place.cluster)),
                (Label::Family, family_word(judged.family).into()),
                (Label::Check, Arc::clone(judged.check_key())),
            ];
            found.push(Condition {
                identity: Identity { kind: *kind, labels },
                summary: one_line(summary),
                since: since.map_or(unix, ago),
                place: Some(place.clone()),
                is_inhibited: is_inhibited(snapshot, judged),
            });
        }
        for member in judged.members().filter(|member| !member.is_withdrawn()) {
            let (kind, since) = match (judged.down(&member), judged.partly_failing(&member)) {
                (Some(since), _) => (Kind::NodeDown, since),
                (None, Some(since)) => (Kind::NodePartlyFailing, since),
                (None, None) => continue,
            };
            found.push(Condition {
                since: ago(since),
                place: Some(place.clone()),
                is_inhibited: lost.is_some(),
                ..of_node(kind, judged, &member, &served)
            });
        }
    }
    found.extend(names_down(snapshot, &served, unix));
    found.extend(ipv6_incomplete(snapshot, &served, unix));
    found.extend(held_back(snapshot, &places, ago));
    found.extend(overloaded(snapshot, &places, unix));
    found.extend(all_overridden(snapshot, ago));
    found.extend(blind(snapshot, now, unix));
    retain_used(&mut found, snapshot);
    found.sort_by_key(|condition| condition.identity.kind);
    Some(found)
}

/// Databases that are older than `age_max`.
pub fn of_databases(databases: &[Dated], age_max: Duration, unix: Duration) -> Vec<Condition> {
    let old = databases.iter().filter(|database| unix.saturating_sub(database.built) > age_max);
    let condition = |database: &Dated| Condition {
        identity: Identity {
            kind: Kind::DatabaseTooOld,
            labels: vec![(Label::Database, Arc::clone(&database.name))],
        },
        summary: one_line(&format!(
            "{} was built on {}, more than {} days ago",
            database.name,
            date(database.built),
            age_max.as_secs() / 86_400
        )),
        since: database.built.saturating_add(age_max),
        place: None,
        is_inhibited: false,
    };
    old.map(condition).collect()
}

/// Tables of round-trip times whose newest measurement is older than `age_max`, each once. A table without a date has no age.
pub fn of_measurements(plan: &Plan, age_max: Duration, unix: Duration) -> Vec<Condition> {
    let tables = plan.policies.iter().filter_map(|policy| policy.rtt_date.as_deref());
    let old = tables.filter(|table| unix.saturating_sub(table.measured_until) > age_max);
    let old: BTreeMap<&Arc<str>, &RttTableDate> = old.map(|table| (&table.file, table)).collect();
    let condition = |(file, table): (&Arc<str>, &RttTableDate)| Condition {
        identity: Identity { kind: Kind::MeasurementsTooOld, labels: vec![(Label::File, Arc::clone(file))] },
        summary: one_line(&format!("the newest measurement in {file} is {} old", table.format_age(unix))),
        since: table.measured_until.saturating_add(age_max),
        place: None,
        is_inhibited: false,
    };
    old.into_iter().map(condition).collect()
}

/// Late probes and verdicts; `None` while the delay is within the margin of the one-TTL promise.
pub fn of_probes(behind: Duration, unix: Duration) -> Option<Condition> {
    let what = format!(
        "probes and verdicts are {:.1} s late: dead nodes may stay in the answers for longer than one TTL",
        behind.as_secs_f64()
    );
    let since = unix.saturating_sub(behind);
    (behind >= LAG_ALERT_THRESHOLD).then(|| Condition::of_server(Kind::ProbesBehind, one_line(&what), since))
}

/// A refused reload.
pub fn of_reload(refused: &Refused) -> Condition {
    of_files(Kind::ReloadRefused, "the reload is refused, the last good files serve", refused)
}

/// Expectations that the configuration in force breaks.
pub fn of_expectations(broken: &Refused) -> Condition {
    of_files(Kind::ExpectationBroken, "what serves breaks an expectation", broken)
}

fn of_files(kind: Kind, words: &str, Refused { since, what, others }: &Refused) -> Condition {
    let more = if *others > 0 { format!(" (and {others} more)") } else { String::new() };
    Condition::of_server(kind, one_line(&format!("{words}: {what}{more}")), *since)
}

/// The most clusters that a summary names.
const NAMED_MAX: usize = 5;

/// Demand that exceeds the capacity.
fn capacity_short(snapshot: &Snapshot, now: Duration) -> Option<Condition> {
    let bends = &snapshot.rank_adjustments;
    // Without any reported load, demand is only an assumption and no reason for an alert.
    if bends.shortage <= 0.0 || !bends.cluster_balances.iter().any(|share| share.is_load_known) {
        return None;
    }
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&bends.cluster_balances);
    let full =
        clusters.filter(|(_, share)| share.role == BalanceRole::Overloaded).map(|(cluster, _)| &*cluster.key);
    let full: Vec<&str> = full.collect();
    // If other clusters have room, these clients cannot use them: because of `only`, or another address family.
    let up = bends.cluster_balances.iter().filter(|share| share.role != BalanceRole::Down).count();
    let full = match full.len() {
        all if all == up => "all clusters that are up".into(),
        many if many > NAMED_MAX => format!("the {many} clusters that these clients may use"),
        _ => format!("{}, the only ones that these clients may use,", full.join(", ")),
    };
    let short = bends.shortage;
    let summary = format!("demand exceeds the capacity of {full} by {short:.0}, according to reported load");
    Some(Condition::of_server(Kind::CapacityShort, summary, now))
}

/// A cluster without usable addresses, or with fewer nodes than it needs.
struct Lost {
    kind: Kind,
    summary: String,
    /// When the cluster was lost; `None` if that is unknown.
    since: Option<Instant>,
}

fn lost(judged: &Judged<'_>) -> Option<Lost> {
    let (cluster, check) = (&judged.cluster.key, judged.check_key());
    let family = judged.family.name();
    match judged.standing {
        PoolStatus::Up | PoolStatus::Unknown | PoolStatus::Withdrawn => None,
        // An operator drained the whole cluster on purpose.
        PoolStatus::Drained if judged.members().all(|member| member.is_withdrawn()) => None,
        PoolStatus::Down | PoolStatus::Drained => Some(Lost {
            kind: Kind::ClusterDown,
            summary: format!(
                "{cluster} has no {family} address up{} (check {check}){}",
                if judged.standing == PoolStatus::Drained { " but drained ones" } else { "" },
                drilled(judged.targets(), judged.family)
            ),
            since: judged.gone().last().and_then(|(since, _)| *since),
        }),
        PoolStatus::BelowMinNodes => {
            let (gone, all, needed) = (judged.gone(), judged.nodes(), usize::from(judged.cluster.min_nodes));
            let names: Vec<&str> = gone.iter().map(|(_, node)| &*node.key).collect();
            let up = all.saturating_sub(gone.len());
            Some(Lost {
                kind: Kind::ClusterShort,
                summary: format!(
                    "{cluster} is short of nodes: {up} of {needed} needed have an {family} address up (check \
                     {check}); missing: {}{}",
                    names.join(", "),
                    drilled(judged.targets(), judged.family)
                ),
                // The loss of this node left too few.
                since: gone.get(all.saturating_sub(needed)).and_then(|(since, _)| *since),
            })
        }
    }
}

/// The clusters that can answer for a group, with the check that judges them.
fn candidates<'s>(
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

/// Whether `AllDown` covers this cluster, since all services of a group are down.
fn is_inhibited(snapshot: &Snapshot, judged: &Judged<'_>) -> bool {
    let mut down = snapshot.plan.groups.iter().zip(&snapshot.all_down).filter(|(_, down)| **down);
    down.any(|(group, _)| candidates(snapshot, group).any(|key| key == judged.key()))
}

fn all_down(snapshot: &Snapshot, group: &ServiceGroup, since: Duration) -> Condition {
    let family = snapshot.plan.pool_kinds[usize::from(group.kind)].family;
    let service = snapshot.plan.services[group.services[0].0 as usize].owner.to_string();
    let others = match group.services.len() - 1 {
        0 => String::new(),
        1 => ", nor has 1 more service".into(),
        others => format!(", nor have {others} more services"),
    };
    Condition {
        summary: one_line(&format!(
            "{service} has no {} node up in any cluster{others}{}",
            family.name(),
            group
                .candidates
                .iter()
                .map(|id| drilled(&snapshot.pools[usize::from(id.0)].targets, family))
                .max()
                .unwrap_or_default()
        )),
        identity: Identity {
            kind: Kind::AllDown,
            labels: vec![(Label::Service, service.into()), (Label::Family, family_word(family).into())],
        },
        since,
        place: None,
        is_inhibited: false,
    }
}

/// An address that is down, or fails partly, under the check that services use. The caller adds place and time.
fn of_node(kind: Kind, judged: &Judged<'_>, member: &Member<'_>, served: &Served<'_>) -> Condition {
    let (cluster, check) = (&judged.cluster.key, judged.check_key());
    let layer = |held: &TargetState| {
        let cause =
            held.local_verdict.current_cause().map(|cause| match held.local_verdict.is_partially_failing() {
                true => format!(": {}", cause.message),
                false => format!(": {cause}"),
            });
        let cause = cause.unwrap_or_default();
        match judged.is_layered() {
            true => format!("; {} ({}){cause}", held.target.spec.check.key, tried(&held.target.spec)),
            false => cause,
        }
    };
    let causes: String = judged.failing(member).map(layer).collect();
    let how = judged.failing(member).next().filter(|_| !judged.is_layered());
    let how = how.map(|held| format!(", {}", tried(&held.target.spec))).unwrap_or_default();
    let state = match kind {
        Kind::NodePartlyFailing => "fails partly",
        _ if judged.failing(member).all(|held| held.local_verdict.is_partially_failing()) => {
            "fails partly, and is out of the answers"
        }
        _ => "is down",
    };
    let answered = match kind {
        _ if member.is_forced() => ", but still answered (override up)",
        Kind::NodePartlyFailing => ", but is still answered, since too few others are up",
        _ => "",
    };
    let lost = match &served.names_without_cluster(judged.id, member.node)[..] {
        [] => String::new(),
        groups => {
            let (names, have) = subject(groups);
            format!(", so {names} {have} lost this cluster")
        }
    };
    let target = judged.cluster.target.as_ref().or_else(|| member.node.addresses.first()?.target.as_ref());
    let (node, address) =
        (&member.node.key, target.map_or_else(|| member.address.to_string(), ToString::to_string));
    let labels = vec![
        (Label::Cluster, Arc::clone(cluster)),
        (Label::Node, Arc::clone(node)),
        (Label::Address, address.as_str().into()),
        (Label::Check, Arc::clone(check)),
    ];
    Condition {
        identity: Identity { kind, labels },
        summary: one_line(&format!(
            "{node} ({address}) in {cluster} {state}{answered}{lost} (check {check}{how}){causes}"
        )),
        since: Duration::ZERO,
        place: None,
        is_inhibited: false,
    }
}

/// What a probe tries, in words: its kind, and the port or the whole address if that is not the one in the answers.
fn tried(aim: &ProbeSpec) -> String {
    let (kind, probe) = (aim.check.kind.as_str(), aim.probe_addr);
    match (probe.ip() == aim.key.address || aim.named_host.is_some(), probe.port()) {
        (true, 0) => kind.to_owned(),
        (true, port) => format!("{kind} port {port}"),
        (false, 0) => format!("{kind} {}", probe.ip()),
        (false, _) => format!("{kind} {probe}"),
    }
}

/// The places of all clusters, in order.
pub(super) fn places(inventory: &Inventory) -> Vec<Place> {
    let mut regions: HashMap<&str, (usize, usize)> = HashMap::new();
    for cluster in &inventory.clusters {
        if let Some(region) = &cluster.region {
            let (clusters, nodes) = regions.entry(region).or_default();
            // A cluster that has written no address yet cannot fail.
            *clusters += usize::from(!cluster.nodes.is_empty());
            *nodes += cluster.nodes.len();
        }
    }
    let region = |cluster: &Cluster| {
        let key = cluster.region.clone()?;
        let (clusters, nodes) = regions[&*key];
        Some(Region { key, clusters, nodes })
    };
    let place = |cluster: &Cluster| Place {
        cluster: Arc::clone(&cluster.key),
        nodes: cluster.nodes.len(),
        region: region(cluster),
    };
    inventory.clusters.iter().map(place).collect()
}

/// A note for summaries if addresses of a family are down because of a drill; else empty.
fn drilled(held: &[TargetState], family: IpFamily) -> &'static str {
    let in_drill = |held: &TargetState| {
        held.target.family() == family
            && held.local_verdict.current_cause().is_some_and(|cause| cause.layer == DRILL_LAYER)
    };
    if held.iter().any(in_drill) { ": this is a drill" } else { "" }
}

/// The label value of a family.
fn family_word(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "ipv4",
        IpFamily::V6 => "ipv6",
    }
}

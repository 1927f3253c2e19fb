//! Runtime overrides: validates requests, describes their effect on clients, and persists them.

mod clear;
pub(crate) mod failback;
pub(crate) mod lost;
pub(crate) mod market_compiler;
pub(crate) mod preview;
mod start_time;
mod unfit_nodes;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::error::ReplySender;
use crate::state_writer::{StateWriter, WriteHandle};
use crate::stats::ServerStats;
use steerdns_config::clusters::selectors::{SelectorError, parse_unambiguous_selector, resolve_selector};
use steerdns_config::text::duration;
use steerdns_core::authority::impact::clients::{describe_names_losing_answers, find_routes_losing_answers};
use steerdns_core::authority::impact::estimate::{ClusterEstimate, FailoverEstimate, estimate_failover};
use steerdns_core::authority::impact::last_resort::find_last_resort_clusters;
use steerdns_core::authority::plan::ServiceGroup;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::{format_count, format_time_span, join_truncated, to_single_line};
use steerdns_core::base::time::{duration_to_millis, parse_rfc3339};
use steerdns_core::health::overrides::{
    ClearScope, MAX_OVERRIDES, MAX_TEXT_CHARS, NodeSelector, OverrideChange, OverrideStore, RuntimeOverride,
    ScheduledStart,
};
use steerdns_core::observability::path_text::describe_troubled_path;
use steerdns_core::steering::market::Market;
use steerdns_core::steering::rules::PathTrouble;
use steerdns_core::topology::cluster::{ClusterId, Inventory, MinNodes, OverrideKind};
use steerdns_core::topology::machines::count_machines;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::OverrideRequest;
use steerdns_io::state::{self, OVERRIDES_FILE};

/// Maximum duration of an override. A longer one must be open-ended or set in the configuration.
const MAX_OVERRIDE_DURATION: Duration = Duration::from_secs(366 * 86_400);

/// Maximum number of targets listed in a message.
const MAX_LISTED_TARGETS: usize = 5;

/// The effect of an override on clients. The publishing task only builds the snapshots without and with the
/// override. Comparing them is slow with thousands of services, so the request handler does that on a
/// separate thread.
#[derive(Debug)]
pub(crate) struct OverrideEffect {
    /// Describes the target, its node count, the override and when it ends.
    summary: String,
    /// A line about the earlier override on the same target, or empty.
    predecessor: String,
    /// The snapshots without and with the override. `None` if it takes no node out of rotation.
    snapshots: Option<Box<[Snapshot; 2]>>,
    /// One line for each service that loses its last node, and for each cluster left with too few nodes. For
    /// `up`, the lines that name unfit nodes.
    warnings: String,
    /// Whether a service loses its last node.
    pub(crate) removes_last_node: bool,
    /// Set once the change has been applied.
    pub(crate) write: Option<WriteHandle>,
    /// The change, with its target resolved against the inventory.
    pub(crate) change: OverrideChange,
}

impl OverrideEffect {
    /// Has no analysis of the effect on clients, because the operator has already seen that on the other
    /// nameserver.
    pub(crate) fn from_fleet_change(change: OverrideChange) -> OverrideEffect {
        OverrideEffect {
            summary: "applied".into(),
            predecessor: String::new(),
            snapshots: None,
            warnings: String::new(),
            removes_last_node: false,
            write: None,
            change,
        }
    }

    pub(crate) fn format_confirmation_error(&self) -> String {
        format!("{} (not applied){}\npass `--yes` to confirm", self.summary, self.warnings)
    }

    /// Returns the reply: what changed, where clients move, and any warnings. This compares the snapshots,
    /// and can be slow.
    pub(crate) fn into_message(self, stats: &ServerStats) -> String {
        let OverrideEffect {
            summary, predecessor, snapshots, mut warnings, removes_last_node, change, ..
        } = self;
        let snapshots =
            snapshots.map(|snapshots| snapshots.map(|snapshot| stats.state.predict_balancing(snapshot)));

        let mut movers = "clients";
        if !removes_last_node && let Some([before, after]) = &snapshots {
            let unserved = describe_unserved_clients(before, after);
            if unserved.is_some() {
                movers = "clients that may use another cluster";
            }
            for warning in unserved.into_iter().chain(describe_new_last_resorts(before, after)) {
                let _ = write!(warnings, "\n{warning}");
            }
        }
        let traffic_shift = snapshots
            .map(|snapshots| describe_traffic_shift(movers, &snapshots[0], &snapshots[1]))
            .unwrap_or_default();

        let has_effect = !traffic_shift.is_empty() || !warnings.is_empty();
        let caveat = if is_scheduled(&change) && has_effect {
            "\nexpected effect, based on current node health:"
        } else {
            ""
        };
        format!("{summary}{predecessor}{caveat}{traffic_shift}{warnings}")
    }
}

pub(crate) fn is_scheduled(change: &OverrideChange) -> bool {
    matches!(change, OverrideChange::Set(entry) if entry.scheduled_start.is_some())
}

/// Returns the scheduled start as Unix time, or else `requested_at`.
pub(crate) fn requested_start_time(request: &OverrideRequest, requested_at: Duration) -> Duration {
    start_time::parse_start_time(&request.at, requested_at).map_or(requested_at, Duration::from_millis)
}

/// `unix_time` is the wall-clock time at `now`. An error describes the invalid field.
pub(crate) fn validate_request(
    request: &OverrideRequest,
    inventory: &Inventory,
    now: Instant,
    unix_time: Duration,
) -> Result<OverrideChange, String> {
    let verdict = &*request.verdict;
    if verdict == "clear" {
        let scope = match (request.here, request.keep_scheduled) {
            (true, true) => return Err("`keep_scheduled` cannot be combined with `here`".into()),
            (false, false) if request.at == "now" => ClearScope::Starting(None),
            (false, false) if !request.at.is_empty() => {
                let invalid =
                    || format!("invalid time `{}`: expected an override's `begins`, or `now`", request.at);
                ClearScope::Starting(Some(duration_to_millis(
                    parse_rfc3339(&request.at).ok_or_else(invalid)?,
                )))
            }
            (true, false) => ClearScope::Local(u64::MAX),
            (false, true) => ClearScope::StartedBy(duration_to_millis(unix_time)),
            (false, false) => ClearScope::All,
        };
        return Ok(OverrideChange::Clear(normalize_market(NodeSelector::parse(&request.target)?)?, scope));
    }

    let target = normalize_market(parse_unambiguous_selector(&request.target, inventory)?)?;
    let invalid_verdict =
        || format!("invalid override `{verdict}`: expected `drain`, `down`, `up` or `clear`");
    let kind = OverrideKind::parse(verdict).ok_or_else(invalid_verdict)?;
    if target.is_market() && kind != OverrideKind::Drain {
        return Err(format!("only `drain` can apply to some clients, not `{verdict}`"));
    }

    let reason = sanitize_line(&request.why);
    if reason.is_empty() {
        return Err("a reason is required (for example, `--reason \"disk replaced\"`)".into());
    }

    let start = match &*request.at {
        "" => None,
        text => Some(ScheduledStart::new(start_time::parse_start_time(text, unix_time)?, unix_time, now)),
    };
    let until = match &*request.length {
        "" => None,
        text => {
            let length = duration::parse_duration(text)
                .filter(|length| !length.is_zero() && *length <= MAX_OVERRIDE_DURATION);
            let invalid_duration = || {
                format!(
                    "invalid duration `{text}`: expected a value such as `30m`, `2h` or `7d` (the maximum \
                     is one year)"
                )
            };
            Some(start.map_or(now, |start| start.instant) + length.ok_or_else(invalid_duration)?)
        }
    };

    let operator = sanitize_line(&request.who);
    let operator = if operator.is_empty() { "unknown" } else { &*operator };
    Ok(OverrideChange::Set(RuntimeOverride {
        target,
        addresses: Vec::new(),
        coverage: Default::default(),
        kind,
        reason: (&*reason).into(),
        operator: operator.into(),
        since: now,
        scheduled_start: start,
        until,
        stamp: None,
    }))
}

/// The spelling identifies an override, so a market gets its usual one.
fn normalize_market(target: NodeSelector) -> Result<NodeSelector, String> {
    let NodeSelector::Market { clusters, clients } = target else { return Ok(target) };
    let clusters = NodeSelector::parse(&clusters.to_string().to_ascii_lowercase())?.into();
    Ok(NodeSelector::Market { clusters, clients: clients.parse::<Market>()?.to_string().into() })
}

/// Like [`resolve_selector`], but also accepts a market, which must name whole clusters.
fn resolve_override_target(target: &NodeSelector, inventory: &Inventory) -> Result<NodeSelector, AdminError> {
    let not_found = |error: SelectorError| AdminError::not_found(error.to_string());
    let NodeSelector::Market { clusters, .. } = target else {
        return resolve_selector(target, inventory).map_err(not_found);
    };
    if target.market_clusters(inventory).next().is_some() {
        return Ok(target.clone());
    }

    let node = resolve_selector(clusters, inventory).map_err(not_found)?;
    Err(AdminError::invalid(format!(
        "`{node}` selects nodes, but a drain for some clients applies to a whole site, role, region or CDN"
    )))
}

/// Truncates operator input, replaces control characters with spaces, and trims the result.
pub(crate) fn sanitize_line(text: &str) -> String {
    to_single_line(text, MAX_TEXT_CHARS).trim().to_owned()
}

/// Resolves the target (`sin-1` to `sin/sin-1`), and computes the effect on clients, without applying the
/// change. Fails if the target matches nothing, or if there are too many overrides.
pub(crate) fn prepare_change(
    publisher: &Publisher,
    change: OverrideChange,
) -> Result<(OverrideChange, OverrideEffect), AdminError> {
    let inventory = &publisher.plan().inventory;
    match change {
        OverrideChange::Set(entry) => {
            let target = resolve_override_target(&entry.target, inventory)?;
            let count = count_selected_machines(&target, inventory);
            let overrides = publisher.overrides();
            // The spelling identifies an override in a fleet.
            let existing = overrides.active_overrides().chain(overrides.scheduled_overrides());
            let target = target.find_among(existing.map(|other| &other.target)).cloned().unwrap_or(target);
            let entry = overrides.bind_new_override(RuntimeOverride { target, ..entry }, inventory);
            if let Some(renamed) = overrides.find_displaced(&entry, inventory) {
                return Err(AdminError::conflict(format!(
                    "the existing override on `{}` now applies to `{renamed}`, and this one would end it; clear it first, \
                     or select the new node by its address",
                    entry.target
                )));
            }

            let existing = overrides.active_overrides().chain(overrides.scheduled_overrides());
            let replaces = |other: &RuntimeOverride| other.identity() == entry.identity();
            let (others, total) = existing
                .fold((0, 0), |(others, total), other| (others + usize::from(!replaces(other)), total + 1));
            if others >= MAX_OVERRIDES {
                return Err(AdminError::conflict(format!(
                    "too many runtime overrides ({total}); move some of them to the configuration"
                )));
            }
            let end = match entry.until {
                Some(until) => {
                    format!(
                        "for {}",
                        duration::format_duration(until.saturating_duration_since(entry.start_time()))
                    )
                }
                None => "until cleared".into(),
            };
            let count = if entry.target.is_market() {
                "these clients only".into()
            } else {
                format_count(count, "node")
            };
            let start = entry.scheduled_start.map_or_else(String::new, |start| {
                let delay = start.instant.saturating_duration_since(entry.since);
                format!(
                    "at {} (in {}) ",
                    start_time::format_start_time(start.unix_ms),
                    format_time_span(delay)
                )
            });
            let summary = format!("{} ({count}): {} {start}{end}", entry.target, entry.kind.keyword());
            let predecessor = describe_predecessor(overrides, &entry);
            let effect = OverrideEffect { summary, predecessor, ..predict_effect(publisher, entry) };
            Ok((effect.change.clone(), effect))
        }
        OverrideChange::Clear(raw_target, scope) => {
            let (change, summary) = clear::prepare_clear(publisher, raw_target, scope)?;
            Ok((change.clone(), OverrideEffect { summary, ..OverrideEffect::from_fleet_change(change) }))
        }
    }
}

fn count_selected_machines(target: &NodeSelector, inventory: &Inventory) -> usize {
    count_machines(inventory.nodes().filter(|(cluster, node)| target.matches_node(cluster, node)))
}

/// Returns the snapshots and warnings for `entry`. The caller fills in the summary and the predecessor.
fn predict_effect(publisher: &Publisher, entry: RuntimeOverride) -> OverrideEffect {
    if entry.target.is_market() {
        return OverrideEffect::from_fleet_change(OverrideChange::Set(entry));
    }

    let before = publisher.simulate_no_change(entry.since);
    if !entry.kind.is_withdrawal() {
        let warnings = unfit_nodes::describe_unfit_nodes(&before, &entry);
        return OverrideEffect { warnings, ..OverrideEffect::from_fleet_change(OverrideChange::Set(entry)) };
    }

    let after = publisher.simulate_override(&entry, entry.since);
    let (warnings, removes_last_node) = if entry.kind == OverrideKind::Drain {
        // Drained nodes remain a last resort, which must not hide that a service has no others.
        let down = RuntimeOverride { kind: OverrideKind::Down, ..entry.clone() };
        describe_shortfalls(publisher, &entry, [&before, &publisher.simulate_override(&down, entry.since)])
    } else {
        describe_shortfalls(publisher, &entry, [&before, &after])
    };

    OverrideEffect {
        snapshots: Some(Box::new([before, after])),
        warnings,
        removes_last_node,
        ..OverrideEffect::from_fleet_change(OverrideChange::Set(entry))
    }
}

pub(crate) fn resolve_target(target: &str, inventory: &Inventory) -> Result<NodeSelector, AdminError> {
    let target = parse_unambiguous_selector(target, inventory).map_err(AdminError::invalid)?;
    resolve_selector(&target, inventory).map_err(|error| AdminError::not_found(error.to_string()))
}

/// Like [`resolve_selector`], but also finds nodes that are gone, as long as one of `overrides` names them.
pub(crate) fn resolve_overridden_target<'o>(
    selector: &NodeSelector,
    inventory: &Inventory,
    overrides: impl Iterator<Item = &'o Arc<RuntimeOverride>>,
) -> Result<NodeSelector, SelectorError> {
    let resolved = resolve_selector(selector, inventory);
    if !matches!(resolved, Err(SelectorError::NoMatch { .. })) {
        return resolved;
    }

    let mut named = overrides
        .filter(|runtime| runtime.is_named_by(selector) && runtime.count_matching_nodes(inventory) == 0);
    let Some(first) = named.next() else { return resolved };
    let is_ambiguous = named.any(|other| other.target != first.target);
    if is_ambiguous { resolved } else { Ok(first.target.clone()) }
}

/// Returns a line about the override on the same target that `new` replaces or takes precedence over, if any.
fn describe_predecessor(overrides: &OverrideStore, new: &RuntimeOverride) -> String {
    let mut existing = overrides.active_overrides().chain(overrides.scheduled_overrides());
    let replaced = existing.find(|old| old.identity() == new.identity());
    let active = overrides.active_overrides().rfind(|old| old.target == new.target);

    let (verb, old) = match (replaced, active) {
        (Some(old), _) => ("replaces", old),
        (None, Some(old)) if new.scheduled_start.is_none() => ("supersedes", old),
        (None, _) => return String::new(),
    };
    format!("\nthis {verb} the `{}` override set by {}: {}", old.kind.keyword(), old.operator, old.reason)
}

/// Maximum number of clusters listed in a message.
const MAX_LISTED_CLUSTERS: usize = 3;

/// Returns a line that names the clusters that clients move to between two snapshots, and their resulting
/// utilization. Empty if no client moves. `movers` is the subject of the sentence.
fn describe_traffic_shift(movers: &str, before: &Snapshot, after: &Snapshot) -> String {
    let inventory = &before.plan.inventory;
    let FailoverEstimate { takeovers: other_clusters, degraded: same_clusters, .. } =
        estimate_failover(before, after);

    let format_cluster = |destination: &ClusterEstimate, share: Option<String>| {
        let utilization = destination.utilization.map(|utilization| {
            let caveat = if utilization > 1.0 { " before load shedding" } else { "" };
            format!("projected utilization {:.0}%{caveat}", utilization * 100.0)
        });
        let details: Vec<String> = share.into_iter().chain(utilization).collect();
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
        format!("{}{details}", inventory.cluster(destination.cluster).key)
    };

    let format_destinations = |destinations: &[ClusterEstimate], has_share: bool| {
        let share = |destination: &ClusterEstimate| {
            has_share.then(|| format!("{:.0}% by address space", destination.share * 100.0))
        };
        let mut entries: Vec<String> = destinations
            .iter()
            .take(MAX_LISTED_CLUSTERS)
            .map(|destination| format_cluster(destination, share(destination)))
            .collect();
        if destinations.len() > MAX_LISTED_CLUSTERS {
            entries.push(format_count(destinations.len() - MAX_LISTED_CLUSTERS, "other cluster"));
        }
        entries.join(", ")
    };

    let mut destinations = Vec::new();
    if !other_clusters.is_empty() {
        destinations.push(format_destinations(&other_clusters, other_clusters.len() > 1));
    }
    if !same_clusters.is_empty() {
        destinations.push(format!("the remaining nodes of {}", format_destinations(&same_clusters, false)));
    }

    if destinations.is_empty() {
        return String::new();
    }
    format!("\n{movers} move to {}", destinations.join(", and to "))
}

/// Returns a warning if some clients of a service that stays up lose the last cluster that their rule allows.
fn describe_unserved_clients(before: &Snapshot, after: &Snapshot) -> Option<String> {
    let services: BTreeSet<_> =
        find_routes_losing_answers(before, after).iter().map(|route| route.service.0).collect();
    let first = &before.plan.services[*services.first()? as usize].owner;
    let others = format_other_services(services.len());
    Some(format!("some clients of {first}{others} get no usable answer: their rule allows no other cluster"))
}

/// Returns what follows the name of the first of `count` services, such as " and 2 other services".
fn format_other_services(count: usize) -> String {
    match count {
        1 => String::new(),
        count => format!(" and {}", format_count(count - 1, "other service")),
    }
}

/// Warns about the first few drained clusters that serve clients as a last resort in `after`, but not in
/// `before`.
fn describe_new_last_resorts(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let [old, new] = [before, after].map(find_last_resort_clusters);
    let plan = &after.plan;
    let blocked = plan.troubled_paths.iter().filter(|path| path.trouble == PathTrouble::Blocked);
    let blocked = join_truncated(
        blocked.map(|path| describe_troubled_path(path, &plan.inventory)),
        MAX_LISTED_CLUSTERS,
    );
    let paths = if blocked.is_empty() { blocked } else { format!(" that they can reach ({blocked})") };

    let describe = |id: &ClusterId| {
        let key = &plan.inventory.cluster(*id).key;
        format!(
            "{key} will serve clients although it is drained, because they have no other healthy cluster{paths}"
        )
    };
    new.difference(&old).take(MAX_LISTED_CLUSTERS).map(describe).collect()
}

/// Returns a line for each service that `entry` leaves without a healthy node, and for each cluster that it
/// takes below `min_nodes`. Also returns whether any service is left without a node.
fn describe_shortfalls(
    publisher: &Publisher,
    entry: &RuntimeOverride,
    [before, after]: [&Snapshot; 2],
) -> (String, bool) {
    let plan = publisher.plan();
    let (groups, below_minimum) = publisher.find_new_outages(after);
    let mut warnings = String::new();
    for id in below_minimum {
        let cluster = plan.inventory.cluster(id);
        let key = &cluster.key;
        let min_nodes = match cluster.min_nodes {
            MinNodes { count: 1, weight_percent } => format!("{weight_percent}% of its weight"),
            MinNodes { count, weight_percent } => {
                format!("{count} nodes and {weight_percent}% of its weight")
            }
        };
        let balance = before.rank_adjustments.cluster_balances.get(usize::from(id.0));
        let limit =
            if balance.is_some_and(|balance| balance.is_load_known) { " as far as they fit" } else { "" };
        let _ = write!(
            warnings,
            "\n{key} falls below `min_nodes` ({min_nodes}), so its clients move to other clusters{limit}"
        );
    }
    let format_group = |group: &ServiceGroup| {
        let family = plan.pool_kinds[usize::from(group.kind)].family;
        let services = &group.services;
        let first = &plan.service(services[0]).owner;
        let others = format_other_services(services.len());
        format!("{first} {}{others}", family.rtype())
    };
    let unserved: Vec<String> =
        groups.into_iter().map(format_group).chain(describe_names_losing_answers(before, after)).collect();
    let consequence = match entry.kind {
        OverrideKind::Drain => "the drained nodes stay in rotation",
        _ => {
            "clients will fall back to the other address family if possible, or else receive the response \
             configured in `all_down`"
        }
    };
    for name in &unserved {
        let _ = write!(warnings, "\nno healthy node is left to answer queries for {name}: {consequence}");
    }
    let removes_last_node = !unserved.is_empty();
    (warnings, removes_last_node)
}

/// Queues a write of all overrides. Sends `pending_reply`, if set, with a handle to that write.
pub(crate) fn persist_overrides(
    state_writer: &StateWriter,
    publisher: &Publisher,
    pending_reply: Option<(ReplySender<OverrideEffect>, OverrideEffect)>,
) {
    let wall_time = SystemTime::now();
    let instant = Instant::now();
    let overrides = publisher.overrides().to_stored(instant);
    let write = move |state_dir: &Path| state::write_overrides(state_dir, &overrides, wall_time, instant);
    let Some((reply, effect)) = pending_reply else { return state_writer.enqueue(OVERRIDES_FILE, write) };
    let write = Some(state_writer.enqueue_with_handle(OVERRIDES_FILE, write));
    // The operator may have disconnected.
    let _ = reply.send(Ok(OverrideEffect { write, ..effect }));
}

//! Formats parts of `/status` as text: the server summary, current problems, unhealthy nodes and overrides.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::cli::support::table::format_age;
use steerdns_core::base::text::{format_count, format_time_span};
use steerdns_core::base::time::humanize_rfc3339;
use steerdns_core::health::verdict_source::VerdictSource;
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::alert::summary::ActiveProblem;
use steerdns_core::observability::full_nodes::FULL_NODE_NOTICE;
use steerdns_core::observability::source_text::describe_source;
use steerdns_core::observability::status::{
    ClusterStatus, InventoryStatus, OverrideStatus, PlayerReportStatus, ServerStatus, TargetStatus,
    format_client_count,
};
use steerdns_io::admin::dashboard::{format_throughput, strip_digits};

/// The maximum number of rows in a list. When [`truncate_rows`] truncates one, a final row counts the rest.
const MAX_ROWS: usize = 20;

pub(crate) fn json_str<'v>(json: &'v Value, key: &str) -> &'v str {
    json[key].as_str().unwrap_or_default()
}

/// Counts answers by cluster name, whatever the reason the cluster was chosen.
pub(crate) fn answer_counts(status: &ServerStatus) -> BTreeMap<&str, u64> {
    let mut counts = BTreeMap::new();
    for row in &status.answers_by_cluster {
        *counts.entry(&*row.cluster).or_default() += row.answers;
    }
    counts
}

/// Keeps only the rows with the most reports, in descending order.
pub(crate) fn player_rows(status: &ServerStatus) -> Vec<Vec<String>> {
    let mut players: Vec<&PlayerReportStatus> = status.players.iter().flatten().collect();
    players.sort_by_key(|row| Reverse(row.reports));
    let row = |row: &&PlayerReportStatus| {
        let country = row.country.as_deref().unwrap_or("unknown").to_owned();
        let reports = format_count(row.reports as usize, "report");
        vec![row.cluster.to_string(), country, reports, format_throughput(row.bits_per_s)]
    };
    players.iter().take(MAX_ROWS).map(row).collect()
}

pub(crate) fn inventory_rows(status: &ServerStatus) -> Vec<Vec<String>> {
    let row = |inventory: &InventoryStatus| {
        let mut counts = format!("{} listed", inventory.listed);
        for (count, state) in [(inventory.retained, "retained"), (inventory.draining, "draining")] {
            if count > 0 {
                counts += &format!(", {count} {state}");
            }
        }
        let age = match inventory.fetched_s_ago {
            Some(age_secs) => format!("fetched {} ago", format_age(age_secs)),
            None => "not fetched since startup".to_owned(),
        };
        vec![inventory.cluster.to_string(), inventory.source.clone(), counts, age]
    };
    truncate_rows(status.inventories.iter().map(row).collect(), "steerdns status --format json")
}

/// Returns a row for each cluster that is out of rotation. The one that had the most traffic comes first.
pub(crate) fn failover_rows(status: &ServerStatus) -> Vec<Vec<String>> {
    let clusters = status.clusters.iter();
    let mut failovers: Vec<_> =
        clusters.filter_map(|cluster| Some((&cluster.cluster, cluster.failover.as_ref()?))).collect();
    failovers.sort_by(|(_, a), (_, b)| b.before.fraction.total_cmp(&a.before.fraction));
    let rows = failovers.into_iter().map(|(cluster, failover)| {
        let share = failover.before.describe(failover.most_affected.as_ref());
        vec![cluster.to_string(), format!("had {share}; {}", failover.describe_destinations())]
    });
    truncate_rows(rows.collect(), "steerdns status --format json")
}

pub(crate) fn format_server_line(status: &ServerStatus) -> String {
    let ServerStatus { version, uptime_s: uptime_secs, loaded_s_ago, .. } = status;
    let mut line = format!(
        "{version}, up {}, configuration loaded {} ago",
        format_age(*uptime_secs),
        format_age(*loaded_s_ago)
    );
    if let Some(commit) = &status.commit {
        let modified = if commit.modified { ", modified" } else { "" };
        line += &format!(" (commit {}{modified})", short_commit_id(&commit.id));
    }
    line
}

/// Returns an empty string if nothing is wrong.
fn describe_problems(target: &TargetStatus) -> String {
    let hold_down =
        |remaining_secs: u64| format!("flapping, in hold-down for another {}", format_age(remaining_secs));
    let parts = [
        target.rotation_notice().map(String::from),
        target.health.cause.clone(),
        target.health.held_down_for_s.map(hold_down),
        target.active_override.as_ref().map(|pinned| format!("override {}: {}", pinned.verdict, pinned.why)),
        target.drain.then(|| "draining at the node's request".into()),
        target.warning.clone(),
        target.certificate_notice().map(|notice| format!("certificate {notice}")),
        if target.follows_other_family { source_notice(target).map(String::from) } else { None },
    ];
    let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("; ")
}

/// A vote that agrees with this nameserver's own result needs no mention.
fn source_notice(target: &TargetStatus) -> Option<&'static str> {
    let is_own_result =
        target.decided_by == VerdictSource::Votes && target.local.verdict == target.health.verdict;
    if is_own_result { None } else { describe_source(target.decided_by, &target.address) }
}

pub(crate) fn has_problem(target: &TargetStatus) -> bool {
    target.health.verdict != DisplayState::Up || !describe_problems(target).is_empty()
}

pub(crate) fn problem_node_rows(status: &ServerStatus) -> Vec<Vec<String>> {
    let clusters = status.clusters.iter();
    let targets =
        clusters.flat_map(|cluster| cluster.targets.iter().map(|target| (&cluster.cluster, target)));
    let mut targets: Vec<_> = targets.filter(|(_, target)| has_problem(target)).collect();
    // Many booting nodes must not push a failed one off the list.
    targets.sort_by_key(|(_, target)| target.is_starting);
    truncate_rows(rows_by_node(targets.into_iter()), "steerdns nodes")
}

/// Targets of one node that have the same problem share a row.
pub(crate) fn rows_by_node<'v>(
    targets: impl Iterator<Item = (&'v Arc<str>, &'v TargetStatus)>,
) -> Vec<Vec<String>> {
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut row_indexes = HashMap::new();
    for (cluster, target) in targets {
        let row = target_row(cluster, target);
        // Durations differ from address to address.
        let cause = strip_digits(target.health.cause.as_deref().unwrap_or_default());
        let is_held_down = target.health.held_down_for_s.is_some();
        // A check that counts clients gets its own row, which shows the count.
        let counting_check = target.clients.map(|_| &target.check);
        let problem =
            (target.display_state().display_name(), cause, &target.warning, is_held_down, counting_check);
        let notices = (target.rotation_notice(), target.certificate_notice(), source_notice(target));
        let index = *row_indexes.entry((cluster, &target.node, problem, notices)).or_insert(rows.len());
        match rows.get_mut(index) {
            None => rows.push(row),
            Some(first) => {
                for column in [1, 2] {
                    if !first[column].split(", ").any(|part| part == row[column]) {
                        first[column] += &format!(", {}", row[column]);
                    }
                }
            }
        }
    }
    rows
}

pub(crate) fn target_row(cluster: &str, target: &TargetStatus) -> Vec<String> {
    let TargetStatus { node, address, check, .. } = target;
    let node = format!("{cluster}/{node}");
    let problems = Some(describe_problems(target)).filter(|problems| !problems.is_empty());
    let is_dissenting =
        target.local.verdict == DisplayState::Down && target.health.verdict == DisplayState::Up;
    let dissent = if is_dissenting { target.local.cause.as_ref() } else { None };
    let source = match (dissent, target.decided_by) {
        (Some(cause), VerdictSource::Votes) => {
            Some(format!("down from this nameserver, but up by the fleet's vote ({cause})"))
        }
        // `problems` has the notice.
        (cause, VerdictSource::OtherFamily) => cause.cloned(),
        _ => source_notice(target).map(String::from),
    };
    let full = target.is_full.then(|| FULL_NODE_NOTICE.to_owned());
    let load = target.load.map(format_load);
    let clients = target.clients.map(format_client_count);
    let details: Vec<String> = [problems, source, full, load, clients].into_iter().flatten().collect();
    vec![
        node,
        address.clone(),
        check.to_string(),
        target.display_state().display_name().into(),
        format_age(target.health.age_s),
        details.join("; "),
    ]
}

pub(crate) fn format_load(utilization: f64) -> String {
    format!("load {:.0}%", 100.0 * utilization)
}

/// Returns the phrases that follow a cluster's load, starting with those about load balancing.
pub(crate) fn cluster_notes(cluster: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    if cluster.lacks_load_reports() {
        notes.push("no load reports".to_owned());
    }
    if cluster.balancing_off {
        notes.push("load balancing is off for lack of a capacity".to_owned());
    }
    notes.extend(cluster.shedding_notice());
    notes.extend(cluster.full_nodes_notice());
    notes.extend(cluster.routing_notices());

    let other_states = cluster.count_nodes().other_states;
    if !other_states.is_empty() {
        notes.push(other_states);
    }
    notes
}

pub(crate) fn problem_rows(status: &ServerStatus) -> Vec<Vec<String>> {
    let row = |problem: &ActiveProblem| {
        let more = match problem.more.len() {
            0 => String::new(),
            more => format!(" (+{more} similar)"),
        };
        let description = match status.describe_impact(problem) {
            _ if problem.is_outage() => problem.summary.clone(),
            Some(impact) => format!("{}{more}; clients {impact}", problem.summary),
            None => format!("{}{more}", problem.summary),
        };
        vec![problem.severity.name().to_owned(), description]
    };
    truncate_rows(status.account.problems.iter().map(row).collect(), "steerdns status --format json")
}

/// Truncates to `MAX_ROWS`, and adds a row that counts the rest and names the `command` that lists them all.
fn truncate_rows(mut rows: Vec<Vec<String>>, command: &str) -> Vec<Vec<String>> {
    if rows.len() > MAX_ROWS {
        let more = format!("and {} more (run `{command}` for the full list)", rows.len() - MAX_ROWS);
        rows.truncate(MAX_ROWS);
        rows.push(vec![more]);
    }
    rows
}

pub(crate) fn format_override(entry: &OverrideStatus) -> String {
    let end = match (scheduled_start(entry), entry.ends_in_s) {
        (Some((starts_in_secs, _)), Some(seconds)) => {
            format!("for {}", format_age(seconds.saturating_sub(starts_in_secs)))
        }
        (None, Some(seconds)) => format!("expires in {}", format_age(seconds)),
        (_, None) => "until cleared".into(),
    };
    let start = scheduled_start(entry).map_or_else(String::new, |(starts_in_secs, start_time)| {
        format!("starts at {start_time} (in {}), ", format_time_span(Duration::from_secs(starts_in_secs)))
    });
    let nodes = match &entry.market {
        Some(market) if market.clusters.is_empty() => "matches no cluster".into(),
        Some(_) => "these clients only".into(),
        None => format_count(entry.machines.unwrap_or(entry.nodes.len()), "node"),
    };
    let renamed = match entry.current_targets.is_empty() {
        true => String::new(),
        false => format!(" (now {})", entry.current_targets.join(", ")),
    };
    let OverrideStatus { target, verdict, who, why, .. } = entry;
    let unsaved_note =
        if entry.is_persisted { "" } else { " (not yet saved to disk; a restart would discard it)" };
    let scope = if entry.fleet { ", fleet-wide" } else { "" };
    let progress = entry
        .progress
        .as_ref()
        .map_or_else(String::new, |progress| format!(" ({})", progress.describe(format_age)));
    format!(
        "{target}  {verdict}  {start}{end}, {nodes}{renamed}{scope}, set by {who}: {why}{progress}{unsaved_note}\n"
    )
}

/// Returns the seconds until the override starts and its formatted start time, or `None` if it is not
/// scheduled for later.
pub(crate) fn scheduled_start(entry: &OverrideStatus) -> Option<(u64, String)> {
    Some((entry.begins_in_s?, humanize_rfc3339(entry.begins.as_deref()?)))
}

//! Parts of `/status` as text: the server, what is wrong, its nodes and why.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::Value;

use super::table::age;
use crate::files::text::wording::format_count;
use crate::insight::alert::display_state::DisplayState;
use crate::insight::alert::git_sync::short_commit_id;
use crate::insight::alert::summary::ActiveProblem;
use crate::insight::status::{PlayerReportStatus, ServerStatus, TargetStatus};
use crate::io::admin::dashboard::{format_throughput, strip_digits};

/// The most rows of a list. Where [`shortened`] cuts one, a last row counts the others.
const LISTED_MAX: usize = 20;

/// The text at a key; empty: there is none.
pub(super) fn text<'v>(of: &'v Value, key: &str) -> &'v str {
    of[key].as_str().unwrap_or_default()
}

/// The values of a list.
pub(super) fn list<'v>(of: &'v Value, key: &str) -> &'v [Value] {
    of[key].as_array().map_or(&[], Vec::as_slice)
}

/// How often the server answered with each cluster, for whatever reason.
pub(super) fn answers(status: &ServerStatus) -> BTreeMap<&str, u64> {
    let mut counts = BTreeMap::new();
    for row in &status.answers_by_cluster {
        *counts.entry(&*row.cluster).or_default() += row.answers;
    }
    counts
}

/// What players reported lately, the most reports first: cluster, country, reports, throughput.
pub(super) fn players(status: &ServerStatus) -> Vec<Vec<String>> {
    let mut players: Vec<&PlayerReportStatus> = status.players.iter().flatten().collect();
    players.sort_by_key(|row| Reverse(row.reports));
    let row = |row: &&PlayerReportStatus| {
        let country = row.country.as_deref().unwrap_or("unknown").to_owned();
        let reports = format_count(row.reports as usize, "report");
        vec![row.cluster.to_string(), country, reports, format_throughput(row.bits_per_s)]
    };
    players.iter().take(LISTED_MAX).map(row).collect()
}

/// The server's version, uptime, and the age of its files.
pub(super) fn serving(status: &ServerStatus) -> String {
    let ServerStatus { version, uptime_s, loaded_s_ago, .. } = status;
    let mut line = format!("{version}, up {}, files loaded {} ago", age(*uptime_s), age(*loaded_s_ago));
    if let Some(commit) = &status.commit {
        let modified = if commit.modified { ", modified" } else { "" };
        line += &format!(" (commit {}{modified})", short_commit_id(&commit.id));
    }
    line
}

/// The problems of a node's address; empty: none.
fn why(target: &TargetStatus) -> String {
    let held = |left: u64| format!("held down for {} more, since it keeps failing", age(left));
    let expires = |days: u64| format!("its certificate expires in {days} days");
    let ends = target.certificate_days_left.filter(|_| target.certificate_ends_soon == Some(true));
    let parts = [
        target.cause.clone(),
        target.held_down_for_s.map(held),
        target.active_override.as_ref().map(|pinned| format!("override {}: {}", pinned.verdict, pinned.why)),
        target.drain.then(|| "reports that it is draining".into()),
        target.warning.clone(),
        ends.map(expires),
    ];
    let parts = parts.into_iter().flatten().filter(|words| !words.is_empty());
    parts.collect::<Vec<_>>().join("; ")
}

/// Whether a node's address has a problem.
pub(super) fn is_trouble(target: &TargetStatus) -> bool {
    target.verdict != DisplayState::Up || !why(target).is_empty()
}

/// Rows for the nodes with a problem.
pub(super) fn troubles(status: &ServerStatus) -> Vec<Vec<String>> {
    let clusters = status.clusters.iter();
    let targets =
        clusters.flat_map(|cluster| cluster.targets.iter().map(|target| (&cluster.cluster, target)));
    shortened(rows_by_node(targets.filter(|(_, target)| is_trouble(target))), "steerdns nodes")
}

/// Rows for addresses of nodes, each with the key of its cluster. Addresses of one node with the same problem share a row.
pub(super) fn rows_by_node<'v>(
    targets: impl Iterator<Item = (&'v Arc<str>, &'v TargetStatus)>,
) -> Vec<Vec<String>> {
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut known = HashMap::new();
    for (cluster, target) in targets {
        let row = row(cluster, target);
        // Durations differ from address to address.
        let cause = strip_digits(target.cause.as_deref().unwrap_or_default());
        let problem =
            (target.verdict.display_name(), cause, &target.warning, target.held_down_for_s.is_some());
        let at = *known.entry((cluster, &target.node, problem)).or_insert(rows.len());
        match rows.get_mut(at) {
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

/// The row of a node's address: node, address, check, verdict, its age, problems.
pub(super) fn row(cluster: &str, target: &TargetStatus) -> Vec<String> {
    let TargetStatus { node, address, check, verdict, age_s, .. } = target;
    let node = format!("{cluster}/{node}");
    vec![node, address.clone(), check.to_string(), verdict.display_name().into(), age(*age_s), why(target)]
}

/// A row for each thing that is wrong: how urgent it is, the sentence, and what viewers notice.
pub(super) fn wrong(status: &ServerStatus) -> Vec<Vec<String>> {
    let row = |wrong: &ActiveProblem| {
        let more = match wrong.more.len() {
            0 => String::new(),
            more => format!("; and {more} more of the same"),
        };
        let sentence = format!("{}{more}; viewers {}", wrong.summary, wrong.viewers.description());
        vec![wrong.severity.name().to_owned(), sentence]
    };
    shortened(status.problems().iter().map(row).collect(), "steerdns status --format json")
}

fn shortened(mut rows: Vec<Vec<String>>, where_all_are: &str) -> Vec<Vec<String>> {
    if rows.len() > LISTED_MAX {
        let more = format!("and {} more: `{where_all_are}`", rows.len() - LISTED_MAX);
        rows.truncate(LISTED_MAX);
        rows.push(vec![more]);
    }
    rows
}

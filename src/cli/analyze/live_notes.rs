//! Describes which state of the running server a prediction starts from, and what the prediction ignores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::cli::support::output::ImpactFormat;
use crate::cli::{print_stderr_line, write_stdout};
use steerdns_core::authority::publisher::live_state::OmittedState;
use steerdns_core::authority::snapshot::{ClusterPools, Snapshot};
use steerdns_core::observability::alert::display_state::{DisplayState, collect_node_states};
use steerdns_core::steering::slots::SLOTS;
use steerdns_core::topology::cluster::OverrideKind;

/// The maximum number of clusters that text output lists. JSON output has the state of all of them.
const MAX_LISTED_CLUSTERS: usize = 20;

/// The notes on a prediction that starts from a running server's state. This is the `live` key in JSON
/// output.
#[derive(Debug, Serialize)]
pub(crate) struct LiveNotes {
    /// One line for each cluster that is not fully in rotation.
    conditions: Vec<String>,
    /// The reasons why the server may behave differently from the prediction.
    warnings: Vec<String>,
}

impl LiveNotes {
    /// `omitted` says what `current`, the copy of the server's state, lacks. `unmatched` names the clusters
    /// with nodes that the server does not health-check.
    pub(super) fn new(
        current: &Snapshot,
        omitted: OmittedState,
        unmatched: &BTreeSet<Arc<str>>,
    ) -> LiveNotes {
        let node_states = collect_node_states(current);
        let clusters = current.plan.inventory.clusters.iter().zip(&current.pools).zip(&node_states);
        let conditions =
            clusters.filter(|(_, nodes)| nodes.is_used).filter_map(|((cluster, pools), nodes)| {
                Some(format!("cluster {}: {}", cluster.key, describe_cluster(pools, &nodes.states)?))
            });
        let mut notes = LiveNotes { conditions: conditions.collect(), warnings: Vec::new() };

        let warnings = [
            (
                omitted.load_reports || omitted.reranking,
                "this prediction ignores current load and network path quality, so the server may choose \
                 other clusters",
            ),
            (omitted.scheduled_overrides, "this prediction ignores overrides that have not started yet"),
            (omitted.warming_up, "the server is still waiting for its first health check results"),
            (
                omitted.recovering,
                "a service is recovering from a total outage; this prediction applies once recovery is complete",
            ),
            (
                omitted.frozen_health,
                "the server may be isolated from the network, and does not react to failures until that ends",
            ),
        ];
        for (_, warning) in warnings.into_iter().filter(|(applies, _)| *applies) {
            notes.add_warning(warning);
        }
        let mut overrides = current.pools.iter().flat_map(|pools| pools.overrides.iter().flatten());
        if overrides.any(|effective| effective.kind == OverrideKind::Up) {
            notes.add_warning("nodes that are forced up stay in rotation even if they fail");
        }

        if !unmatched.is_empty() {
            let keys: Vec<&str> = unmatched.iter().take(MAX_LISTED_CLUSTERS).map(|key| &**key).collect();
            let more = if unmatched.len() > keys.len() { " and other clusters" } else { "" };
            notes.add_warning(format!(
                "this prediction assumes that nodes that the server does not probe are up (in {}{more})",
                keys.join(", ")
            ));
        }
        notes
    }

    pub(crate) fn add_warning(&mut self, warning: impl Into<String>) {
        let warning = warning.into();
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    pub(super) fn merge_warnings(&mut self, other: LiveNotes) {
        other.warnings.into_iter().for_each(|warning| self.add_warning(warning));
    }

    pub(crate) fn to_lines(&self) -> Vec<String> {
        let mut lines: Vec<String> =
            self.warnings.iter().map(|warning| format!("WARNING: {warning}")).collect();
        let listed = self.conditions.iter().take(MAX_LISTED_CLUSTERS);
        lines.extend(listed.map(|condition| format!("current state of {condition}")));
        match self.conditions.len() {
            0 => lines.push("current state: all nodes are in rotation".into()),
            1..=MAX_LISTED_CLUSTERS => {}
            count => {
                lines.push(format!("current state: {count} clusters in total are not fully in rotation"))
            }
        }
        lines
    }

    /// JSON output has the notes as a key, so in that case they go to standard error.
    pub(crate) fn print_header(&self, format: ImpactFormat) {
        let marker = match format {
            ImpactFormat::Json => return self.print_to_stderr(),
            ImpactFormat::Text => "",
            ImpactFormat::Markdown => "> - ",
        };
        let lines: Vec<String> = self.to_lines().iter().map(|line| format!("{marker}{line}\n")).collect();
        write_stdout(lines.concat() + "\n");
    }

    pub(super) fn print_to_stderr(&self) {
        self.to_lines().iter().for_each(|line| print_stderr_line(format_args!("steerdns: {line}")));
    }
}

/// Returns text such as `1/3 nodes down, awaiting manual failback`, or `None` if the cluster is fully in
/// rotation.
fn describe_cluster(pools: &ClusterPools, nodes: &[DisplayState]) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for state in nodes.iter().filter(|state| !matches!(state, DisplayState::Up | DisplayState::Unused)) {
        *counts.entry(state.display_name()).or_default() += 1;
    }
    let mut parts: Vec<String> =
        counts.iter().map(|(state, count)| format!("{count}/{} nodes {state}", nodes.len())).collect();
    if nodes.is_empty() {
        parts.push("no nodes".into());
    }
    if pools.failback_pending_since().is_some() {
        parts.push("awaiting manual failback".into());
    }
    if is_in_slow_start(pools) {
        parts.push("in slow start".into());
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

pub(super) fn is_in_slow_start(pools: &ClusterPools) -> bool {
    pools.client_limit().is_some()
        || pools.pools.iter().any(|pool| pool.slots.iter().any(|slots| (1..SLOTS).contains(slots)))
}

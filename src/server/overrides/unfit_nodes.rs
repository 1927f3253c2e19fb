//! Names the nodes that an `up` override returns to rotation although they may not work.

use std::fmt::Write as _;

use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::join_truncated;
use steerdns_core::health::overrides::RuntimeOverride;
use steerdns_core::observability::alert::display_state::{DisplayState, collect_node_states};

const MAX_LISTED_NODES: usize = 20;

/// Returns a line for each reason, each after a line break. `before` is the state without `entry`.
pub(super) fn describe_unfit_nodes(before: &Snapshot, entry: &RuntimeOverride) -> String {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for (cluster, nodes) in before.plan.inventory.clusters.iter().zip(collect_node_states(before)) {
        for (node, state) in cluster.nodes.iter().zip(nodes.states) {
            let Some(reason) = find_unfit_reason(state) else { continue };
            if !entry.matches_node(cluster, node) {
                continue;
            }

            let name = format!("{}/{}", cluster.key, node.key);
            match groups.iter_mut().find(|(other, _)| *other == reason) {
                Some((_, names)) => names.push(name),
                None => groups.push((reason, vec![name])),
            }
        }
    }

    let mut lines = String::new();
    for (reason, names) in groups {
        let _ =
            write!(lines, "\nclients get nodes that {reason}: {}", join_truncated(names, MAX_LISTED_NODES));
    }
    lines
}

fn find_unfit_reason(state: DisplayState) -> Option<&'static str> {
    match state {
        DisplayState::Down | DisplayState::PartlyDown | DisplayState::HeldUp => {
            Some("are marked down by a health check")
        }
        DisplayState::Drained => Some("were drained"),
        DisplayState::TakenOut => Some("were forced down"),
        DisplayState::Draining => Some("report that they are draining"),
        DisplayState::Starting => Some("are still starting"),
        DisplayState::Up
        | DisplayState::Suspect
        | DisplayState::PartlyOut
        | DisplayState::Unused
        | DisplayState::Unknown => None,
    }
}

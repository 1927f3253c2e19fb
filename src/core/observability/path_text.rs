//! Describes troubled network paths, for the summary of `steerdns learn`, `status`, events and metrics.

use crate::authority::plan::Plan;
use crate::base::text::join_truncated;
use crate::health::overrides::NodeSelector;
use crate::steering::path_trouble::{PathClients, TroubledPath};
use crate::steering::rules::PathTrouble;
use crate::topology::cluster::{ClusterId, Inventory};

const PATHS_PER_NOTE_MAX: usize = 2;

/// Names the first drained markets and troubled paths of `cluster`, if it has any, and counts the others.
pub fn describe_paths_to_cluster(plan: &Plan, cluster: ClusterId) -> Option<String> {
    let mut notes = Vec::new();
    for drain in &plan.market_drains {
        if let NodeSelector::Market { clients, .. } = drain
            && drain.market_clusters(&plan.inventory).any(|id| id == cluster)
        {
            notes.push(format!("drained for {clients}"));
        }
    }

    let paths = plan.troubled_paths.iter().filter(|path| path.cluster == cluster);
    notes.extend(paths.map(|path| describe_troubled_path(path, &plan.inventory)));
    let note = join_truncated(notes, PATHS_PER_NOTE_MAX);
    (!note.is_empty()).then_some(note)
}

/// Returns a clause such as `AS64500 in MY cannot reach sin`.
pub fn describe_troubled_path(path: &TroubledPath, inventory: &Inventory) -> String {
    let clients = format_clients(path.clients);
    let cluster = &inventory.cluster(path.cluster).key;
    match path.trouble {
        PathTrouble::Blocked => format!("{clients} cannot reach {cluster}"),
        PathTrouble::Slow { added_ms } => {
            format!("{clients} needs {added_ms} ms more than usual to reach {cluster}")
        }
    }
}

pub(crate) fn format_clients(clients: PathClients) -> String {
    match clients {
        PathClients::Country(country) => country.to_string(),
        PathClients::PartOfCountry(country) => format!("part of {country}"),
        PathClients::Carrier(asn, country) => format!("AS{asn} in {country}"),
    }
}

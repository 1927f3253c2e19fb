//! Describes troubled network paths, for the summary of `steerdns learn`, `status`, events and metrics.

use serde::{Deserialize, Serialize};

use crate::authority::plan::Plan;
use crate::base::text::join_truncated;
use crate::steering::path_trouble::{PathClients, TroubledPath};
use crate::steering::rules::PathTrouble;
use crate::topology::cluster::{ClusterId, Inventory};

/// The number of paths that a cluster's note names.
const NAMED_PATHS_MAX: usize = 2;

/// The more severe kind sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TroubleKind {
    Blocked,
    Slow,
}

impl TroubleKind {
    pub const ALL: [TroubleKind; 2] = [TroubleKind::Blocked, TroubleKind::Slow];

    pub fn from_trouble(trouble: PathTrouble) -> TroubleKind {
        match trouble {
            PathTrouble::Unreachable => TroubleKind::Blocked,
            PathTrouble::Slow { .. } => TroubleKind::Slow,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            TroubleKind::Blocked => "blocked",
            TroubleKind::Slow => "slow",
        }
    }
}

/// Identifies a troubled path from one table to the next, whatever its delay and the part of the country that it affects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PathKey {
    pub country: String,
    /// `None` stands for all carriers.
    pub asn: Option<u32>,
    pub cluster: String,
    pub trouble: TroubleKind,
}

impl PathKey {
    pub(crate) fn new(path: &TroubledPath, inventory: &Inventory) -> PathKey {
        let (asn, country) = match path.clients {
            PathClients::Country(country) | PathClients::PartOfCountry(country) => (None, country),
            PathClients::Carrier(asn, country) => (Some(asn), country),
        };
        let cluster = inventory.cluster(path.cluster).key.to_string();
        PathKey {
            country: country.to_string(),
            asn,
            cluster,
            trouble: TroubleKind::from_trouble(path.trouble),
        }
    }
}

/// Names the first troubled paths to `cluster`, if it has any, and counts the others.
pub fn describe_paths_to_cluster(plan: &Plan, cluster: ClusterId) -> Option<String> {
    let paths = plan.troubled_paths.iter().filter(|path| path.cluster == cluster);
    let note =
        join_truncated(paths.map(|path| describe_troubled_path(path, &plan.inventory)), NAMED_PATHS_MAX);
    (!note.is_empty()).then_some(note)
}

/// Returns a clause such as `AS64500 in MY cannot reach sin`.
pub fn describe_troubled_path(path: &TroubledPath, inventory: &Inventory) -> String {
    let clients = format_clients(path.clients);
    let cluster = &inventory.cluster(path.cluster).key;
    match path.trouble {
        PathTrouble::Unreachable => format!("{clients} cannot reach {cluster}"),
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

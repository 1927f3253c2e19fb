//! Describes troubled network paths, for the summary of `steerdns learn` and for `status`.

use crate::steering::path_trouble::{PathClients, TroubledPath};
use crate::steering::rules::PathTrouble;
use crate::topology::cluster::Inventory;

/// Returns a clause such as `AS64500 in MY cannot reach sin`.
pub fn describe_troubled_path(path: &TroubledPath, inventory: &Inventory) -> String {
    let clients = match path.clients {
        PathClients::Country(country) => country.to_string(),
        PathClients::PartOfCountry(country) => format!("part of {country}"),
        PathClients::Carrier(asn, country) => format!("AS{asn} in {country}"),
    };

    let cluster = &inventory.cluster(path.cluster).key;
    match path.trouble {
        PathTrouble::Unreachable => format!("{clients} cannot reach {cluster}"),
        PathTrouble::Slow { added_ms } => {
            format!("{clients} needs {added_ms} ms more than usual to reach {cluster}")
        }
    }
}

//! Summarizes the rows of an RTT table that have [`PathTrouble`], which are one for each location, by network path.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use super::rules::{PathTrouble, RttRow, RttSource};
use crate::topology::cluster::{ClusterId, Inventory};
use crate::topology::geo::location::Country;

/// The extra delay at which a path counts as changed. Queues in home networks add less.
pub(super) const PATH_CHANGE_MS: f32 = 20.0;

/// The clients at one end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathClients {
    Country(Country),
    PartOfCountry(Country),
    /// An autonomous system within a country.
    Carrier(u32, Country),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TroubledPath {
    pub clients: PathClients,
    pub cluster: ClusterId,
    /// The worst trouble of the path's rows.
    pub trouble: PathTrouble,
    /// The number of networks whose samples show the trouble, as a measure of its size.
    pub networks: u32,
}

impl TroubledPath {
    /// Sorts blocked paths before slow ones, and then the largest first.
    pub(crate) fn sort_key(&self) -> impl Ord + use<> {
        Reverse((self.trouble == PathTrouble::Blocked, self.networks, self.trouble))
    }
}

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
            PathTrouble::Blocked => TroubleKind::Blocked,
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

/// Returns `rows` to their usual RTTs.
pub fn remove_trouble(rows: &mut Vec<RttRow>) {
    rows.retain(|row| !row.is_temporary);
    rows.iter_mut().for_each(|row| row.trouble = None);
}

/// Gives `rows` the trouble of a `newer` table, but not its usual RTTs. A slow path that `rows` lacks counts only if it is
/// usually its clients' best. It then comes with their other paths, because a cluster without a row never overtakes one with a row.
pub fn replace_trouble(rows: &mut Vec<RttRow>, newer: &[RttRow]) {
    remove_trouble(rows);

    let clients = |row: &RttRow| (row.source.to_string(), row.country_filter);
    let known: HashMap<_, usize> =
        rows.iter().enumerate().map(|(index, row)| ((clients(row), row.cluster), index)).collect();

    let mut best: HashMap<_, &RttRow> = HashMap::new();
    for row in newer.iter().filter(|row| row.trouble != Some(PathTrouble::Blocked)) {
        let best = best.entry(clients(row)).or_insert(row);
        if row.ms < best.ms {
            *best = row;
        }
    }
    best.retain(|_, row| row.trouble.is_some() && !known.contains_key(&(clients(row), row.cluster)));

    for row in newer {
        match known.get(&(clients(row), row.cluster)) {
            Some(index) => rows[*index].trouble = row.trouble,
            None if row.trouble == Some(PathTrouble::Blocked) || best.contains_key(&clients(row)) => {
                rows.push(RttRow { is_temporary: true, ..*row });
            }
            None => {}
        }
    }
}

/// Returns each troubled path once, by [`TroubledPath::sort_key`]. A carrier is listed only if its trouble is worse than its
/// country's. Considers only rows for a point in a country, which are those that `steerdns learn` writes.
pub fn find_troubled_paths(rows: &[RttRow]) -> Vec<TroubledPath> {
    let mut paths: BTreeMap<(PathClients, ClusterId), TroubledPath> = BTreeMap::new();
    for row in rows {
        let Some((trouble, clients)) = row.trouble.and_then(|trouble| Some((trouble, clients_of(row)?)))
        else {
            continue;
        };
        let first = TroubledPath { clients, cluster: row.cluster, trouble, networks: 0 };
        let path = paths.entry((clients, row.cluster)).or_insert(first);
        path.trouble = path.trouble.max(trouble);
        path.networks = path.networks.max(row.networks.unwrap_or(0));
    }
    if paths.is_empty() {
        return Vec::new();
    }

    for row in rows.iter().filter(|row| row.trouble.is_none()) {
        if let Some(clients @ PathClients::Country(country)) = clients_of(row)
            && let Some(path) = paths.get_mut(&(clients, row.cluster))
        {
            path.clients = PathClients::PartOfCountry(country);
        }
    }

    let mut listed: Vec<TroubledPath> =
        paths.values().filter(|path| !is_explained_by_country(path, &paths)).copied().collect();
    listed.sort_by_key(TroubledPath::sort_key);
    listed
}

fn clients_of(row: &RttRow) -> Option<PathClients> {
    match row.source {
        RttSource::Point(_) => row.country_filter.map(PathClients::Country),
        RttSource::Carrier(asn, _) => row.country_filter.map(|country| PathClients::Carrier(asn, country)),
        RttSource::Prefix(_) | RttSource::Asn(_) | RttSource::Subdivision(_) | RttSource::Country(_) => None,
    }
}

fn is_explained_by_country(
    path: &TroubledPath,
    paths: &BTreeMap<(PathClients, ClusterId), TroubledPath>,
) -> bool {
    let PathClients::Carrier(_, country) = path.clients else { return false };
    match paths.get(&(PathClients::Country(country), path.cluster)).map(|shared| shared.trouble) {
        None => false,
        Some(PathTrouble::Blocked) => true,
        Some(PathTrouble::Slow { added_ms }) => {
            path.trouble < PathTrouble::Slow { added_ms: added_ms.saturating_add(PATH_CHANGE_MS as u32) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_back_table_supplies_usual_rtts_only_if_the_best_path_is_slow() {
        let source = RttSource::Asn(64_500);
        for (slow, expected) in [(0, 3), (2, 0)] {
            let mut newer = [0, 1, 2].map(|id| RttRow::new(source, ClusterId(id), 30.0 + f64::from(id)));
            newer[slow].trouble = Some(PathTrouble::Slow { added_ms: 200 });

            let mut rows = Vec::new();
            replace_trouble(&mut rows, &newer);
            assert_eq!(rows.len(), expected, "{slow}");
        }
    }
}

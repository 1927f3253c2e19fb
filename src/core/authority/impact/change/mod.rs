//! Measures how a configuration change affects clients. Compares two plans, either with all nodes up or
//! with the health of a running server.
//!
//! ```text
//! moves     which clients move between which clusters, by country and autonomous system
//! answer    how clients move when the clusters in their answer change
//! objects   which records change, and which names are no longer answered
//! settings  which services, clusters, checks, policies and zone settings change
//! text      formats the report as text and Markdown
//! ```

mod answer;
mod moves;
mod objects;
mod settings;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::map_overlay::MapOverlays;
use super::report::{ShareBreakdown, WeightedPercentiles};
use crate::authority::plan::effective_settings::{EffectiveSettings, SettingsSection};
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::topology::geo::location_table::LocationTable;

/// The old or the new configuration in a comparison.
#[derive(Clone, Copy)]
pub struct DiffSide<'s> {
    /// The plan, as a snapshot in which no node is in slow start.
    pub snapshot: &'s Snapshot,
    pub locations: &'s LocationTable,
    /// The zones with all of their records.
    pub zones: &'s [(Name, Vec<Record>)],
    /// Formats a record's type and RDATA.
    pub format_record: &'s dyn Fn(&Record) -> (String, String),
}

/// The effect of a configuration change. All shares are 0..=1.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ChangeReport {
    /// The share of clients that move to another cluster. Measured only over the services of
    /// [`ChangeReport::most_moved_group`], so that unaffected services do not dilute it.
    pub moved: f64,
    /// The share of clients that lose their answer, in the worst affected service.
    pub unanswered: f64,
    /// The share of queries for the services of [`ChangeReport::most_moved_group`] that move to another
    /// cluster, based on a running server's counters. `null` without counters.
    pub queries: Option<f64>,
    /// The share of clients that move, with each cluster's clients weighted by its size in the old version, for the
    /// services of [`ChangeReport::most_moved_group_by_size`].
    pub by_size: f64,
    /// The zones, services and service record types that are no longer answered.
    pub gone: Vec<String>,
    /// Client moves, by group of services.
    pub moves: Vec<ServiceMoves>,
    /// Changed records, grouped by name and type.
    pub records: Vec<ObjectChange>,
    pub services: Vec<ObjectChange>,
    /// Changed clusters and nodes.
    pub clusters: Vec<ObjectChange>,
    pub checks: Vec<ObjectChange>,
    /// Changed policies, probe regions and load balancing settings.
    pub routing: Vec<ObjectChange>,
    /// Zones whose other settings changed, such as who may transfer them.
    pub zones: Vec<ObjectChange>,
    /// Changed server settings. See [`ChangeReport::compare_settings`].
    pub settings: Vec<ObjectChange>,
    /// Zones whose DNSSEC signing is enabled, disabled or changed.
    pub signing: Vec<ObjectChange>,
    /// Guarantees that the change violates: names that had answers, serials that must increase, N-1, the
    /// one-TTL detection bound, and expectations.
    pub broken: Vec<String>,
}

/// The client moves of a group of services that have the same answers.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServiceMoves {
    pub services: Vec<String>,
    /// `A`, `AAAA` or both.
    pub types: Vec<&'static str>,
    /// The services' policy after the change.
    pub policy: String,
    /// The cause of the moves, if it is a change of the RTT table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub because: Option<String>,
    /// The services' `spread_answers`, if it is above 1 before or after the change. The shares of moved
    /// clients are then upper bounds, because they depend on whether resolvers shuffle records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread_answers: Option<SpreadChange>,
    /// Whether the names are backup names, whose changes move no traffic while the first choice works.
    #[serde(rename = "backup", skip_serializing_if = "std::ops::Not::not")]
    pub is_backup: bool,
    /// Whether the services have `critical = false` both before and after the change.
    #[serde(skip)]
    pub is_noncritical: bool,
    /// Clients that move to another cluster.
    pub moved: ShareBreakdown,
    /// Clients that lose their answer.
    pub unanswered: ShareBreakdown,
    /// The moves between clusters, largest first.
    pub moves: Vec<ConfigMove>,
    /// The share of clients at each cluster before the change.
    #[serde(skip)]
    shares_before: BTreeMap<String, f64>,
}

/// The value of `spread_answers` in both configurations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct SpreadChange {
    /// The number of clusters in an answer before the change.
    #[serde(rename = "was")]
    pub before: u8,
    /// The number of clusters in an answer after the change.
    #[serde(rename = "is")]
    pub after: u8,
}

/// Clients that a configuration change moves from one cluster to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ConfigMove {
    /// The old cluster, or `null` if the clients had no answer.
    pub from: Option<String>,
    /// The new cluster, or `null` if the clients get no answer.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or
    /// `servfail`.
    pub gets: &'static str,
    /// The share of clients that make this move.
    #[serde(flatten)]
    pub part: ShareBreakdown,
    /// The added cost under the policy, in ms. `null` if no list has both clusters or no costs are known.
    pub added_ms: Option<WeightedPercentiles>,
    /// The top countries of these clients.
    pub countries: Vec<OriginShare>,
    /// The top autonomous systems of these clients, if a database has AS numbers.
    pub asns: Vec<OriginShare>,
    /// The share of clients that make this move, by the cluster that came first in their old answer. A
    /// running server counts their queries under that cluster.
    #[serde(skip)]
    shares_by_first_cluster: BTreeMap<String, f64>,
}

/// A country or autonomous system, with its share of a move.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OriginShare {
    /// The country code or AS number, such as `ID` or `AS7713`.
    pub name: String,
    /// The share of the moving clients that come from there.
    pub part: f64,
}

/// A configuration object that was added, removed or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectChange {
    /// The object: a name and record type, a service name, or a cluster key.
    #[serde(rename = "what")]
    pub object: String,
    #[serde(rename = "how")]
    pub kind: ObjectChangeKind,
    /// Details that were removed.
    #[serde(rename = "was")]
    pub removed: Vec<String>,
    /// Details that were added.
    #[serde(rename = "is")]
    pub added: Vec<String>,
}

/// How a configuration object changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectChangeKind {
    #[serde(rename = "new")]
    Added,
    #[serde(rename = "gone")]
    Removed,
    #[serde(rename = "other")]
    Modified,
}

impl ServiceMoves {
    /// Returns whether the moves count toward the report's shares, and so toward its gates.
    fn is_counted(&self) -> bool {
        !self.is_backup && !self.is_noncritical
    }

    /// Formats the service names briefly: `play.live.example.com. and 2 other services`.
    pub fn format_names(&self) -> String {
        text::abbreviate_names(&self.services, "service")
    }
}

impl ChangeReport {
    /// `answer_counts`, a running server's answers per cluster, adds the share of queries that move.
    pub fn new(
        before: &DiffSide<'_>,
        after: &DiffSide<'_>,
        answer_counts: Option<&BTreeMap<Arc<str>, u64>>,
        overlays: &mut MapOverlays<'_>,
    ) -> ChangeReport {
        let mut moves = moves::compute_moves(before, after, overlays);
        if let Some(answer_counts) = answer_counts {
            add_query_shares(&mut moves, before, answer_counts);
        }
        let gone = objects::find_unanswered(before, after);
        let (records, stale_serials) = objects::diff_records(before, after);
        let mut broken: Vec<String> = gone.iter().map(|name| format!("{name} is no longer served")).collect();
        broken.extend(
            moves
                .iter()
                .filter(|group| group.unanswered.share > 0.0 && group.is_counted())
                .map(text::format_unanswered),
        );
        broken.extend(stale_serials);
        let mut change = ChangeReport {
            unanswered: moves
                .iter()
                .filter(|group| !group.is_noncritical)
                .map(|group| group.unanswered.share)
                .fold(0.0, f64::max),
            gone,
            moves,
            records,
            broken,
            ..ChangeReport::default()
        };
        if let Some(ShareBreakdown { share, queries, .. }) =
            change.most_moved_group().map(|group| group.moved)
        {
            change.moved = share;
            change.queries = queries;
        }
        change.by_size =
            change.most_moved_group_by_size().and_then(|group| group.moved.by_size).unwrap_or(0.0);
        change
    }

    /// Adds the differences between the old and the new TOML files of the zones.
    pub fn compare_effective_settings(&mut self, before: &EffectiveSettings, after: &EffectiveSettings) {
        let diff = |section| settings::diff_section(section, before, after);
        self.services = diff(SettingsSection::Services);
        self.clusters = diff(SettingsSection::Clusters);
        self.checks = diff(SettingsSection::Checks);
        self.routing = diff(SettingsSection::Routing);
        self.zones = diff(SettingsSection::Zones);
        self.signing = diff(SettingsSection::Signing);
    }

    /// Adds the differences between the old and the new values of server settings, which a plan does not
    /// contain. Each map goes from a key to its value.
    pub fn compare_settings(&mut self, before: &BTreeMap<&str, String>, after: &BTreeMap<&str, String>) {
        let [old, new] = [before, after].map(|settings| {
            settings.iter().map(|(key, value)| (key.to_string(), vec![value.clone()])).collect()
        });
        self.settings = objects::diff_details(&old, &new, String::clone);
    }

    /// Returns the group with the largest share of moved clients, weighted by queries if those are known, or
    /// `None` if no client moves.
    pub fn most_moved_group(&self) -> Option<&ServiceMoves> {
        self.find_most_moved(|moved| moved.queries.unwrap_or(moved.share))
    }

    pub fn most_moved_group_by_size(&self) -> Option<&ServiceMoves> {
        self.find_most_moved(|moved| moved.by_size.unwrap_or(0.0))
    }

    fn find_most_moved(&self, weight: fn(&ShareBreakdown) -> f64) -> Option<&ServiceMoves> {
        let moved = self.moves.iter().filter(|group| group.moved.share > 0.0 && group.is_counted());
        moved.max_by(|a, b| weight(&a.moved).total_cmp(&weight(&b.moved)))
    }

    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.broken.is_empty() && self.change_sections().next().is_none()
    }
}

/// Fills in each move's share of queries from `answer_counts`, which are per cluster under `before`. Assumes
/// that a cluster's queries are spread evenly over its clients.
fn add_query_shares(
    moves: &mut [ServiceMoves],
    before: &DiffSide<'_>,
    answer_counts: &BTreeMap<Arc<str>, u64>,
) {
    let cluster_shares = moves::total_cluster_shares(before);
    let query_count = |cluster: &str, share: f64| match cluster_shares.get(cluster) {
        Some(total) if *total > 0.0 => {
            answer_counts.get(cluster).copied().unwrap_or(0) as f64 * share / total
        }
        _ => 0.0,
    };
    for group in moves.iter_mut().filter(|group| !group.is_backup) {
        let total: f64 =
            group.shares_before.iter().map(|(cluster, share)| query_count(cluster, *share)).sum();
        let [mut moved, mut lost] = [0.0; 2];
        for movement in &mut group.moves {
            let shares = movement.shares_by_first_cluster.iter();
            let queries = shares.fold(0.0, |sum, (cluster, share)| sum + query_count(cluster, *share));
            let queries = if total > 0.0 { (queries / total).min(1.0) } else { 0.0 };
            movement.part.queries = Some(queries);
            *(if movement.gets == "answered" { &mut moved } else { &mut lost }) += queries;
        }
        group.moved.queries = Some(moved);
        group.unanswered.queries = Some(lost);
    }
}

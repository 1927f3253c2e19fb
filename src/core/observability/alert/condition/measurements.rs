//! Detects RTT tables whose measurements have stopped, overall or for one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::base::text::format_coarse_time_span;
use crate::steering::rules::LearnedTableMetadata;

/// Counts a cluster's silence only while it is in rotation, because it has no clients to measure otherwise.
#[derive(Debug, Default)]
pub struct MeasurementMonitor {
    /// By the file of the table and the key of the cluster.
    absences: BTreeMap<(Arc<str>, Arc<str>), Absence>,
    /// The keys of the clusters that were in rotation at the last update.
    in_rotation: BTreeSet<Arc<str>>,
}

/// A time in which a cluster was out of rotation. Times are Unix times.
#[derive(Clone, Copy, Debug)]
struct Absence {
    last_out_at: Duration,
    /// The time in rotation since the cluster's newest measurement.
    time_in_rotation: Duration,
    updated_at: Duration,
}

impl MeasurementMonitor {
    /// Call this every few seconds. Returns a condition for each table that is older than `max_age`, overall or for a
    /// cluster in rotation.
    pub fn update(
        &mut self,
        snapshot: &Snapshot,
        max_age: Duration,
        unix_time: Duration,
    ) -> Vec<AlertCondition> {
        if snapshot.is_warming_up || snapshot.inventories.is_loading {
            return stale_table_conditions(&snapshot.plan, max_age, unix_time);
        }

        let mut previous = std::mem::take(&mut self.absences);
        let was_in_rotation = std::mem::take(&mut self.in_rotation);
        let mut conditions = Vec::new();
        for table in learned_tables(&snapshot.plan) {
            let mut stopped = Vec::new();
            for id in snapshot.plan.inventory.ids() {
                let cluster = &snapshot.plan.inventory.cluster(id).key;
                let site = |id| snapshot.plan.inventory.cluster(id).site_key();
                let stale = table.stale_clusters.iter().find(|(stale, _)| site(*stale) == site(id));
                let measured_until = stale.map_or(table.measured_until, |(_, until)| *until);

                let key = (Arc::clone(&table.file), Arc::clone(cluster));
                let earlier = previous.remove(&key).filter(|absence| absence.last_out_at >= measured_until);
                let is_in_rotation = snapshot.pools[id].has_node_in_rotation();
                self.in_rotation.extend(is_in_rotation.then(|| Arc::clone(cluster)));

                let age = unix_time.saturating_sub(measured_until);
                let was_silent = stale.is_some() && was_in_rotation.contains(cluster);
                let earlier_silence = if was_silent { age } else { Duration::ZERO };
                let absence = Absence::update(earlier, is_in_rotation, earlier_silence, unix_time);
                self.absences.extend(absence.map(|absence| (key, absence)));

                let silence = absence.map_or(age, |absence| absence.time_in_rotation);
                if stale.is_some() && is_in_rotation && silence > max_age {
                    stopped.push((measured_until, site(id)));
                }
            }

            let for_cluster = stopped.into_iter().min().map(|(measured_until, site)| {
                build_condition(table, &format!(" of cluster {site}"), measured_until, max_age, unix_time)
            });
            conditions.extend(stale_table_condition(table, max_age, unix_time).or(for_cluster));
        }
        conditions
    }
}

impl Absence {
    /// Returns `None` if the cluster has been in rotation since its newest measurement, as far as this server has seen.
    /// A first absence starts with the `silence` that preceded it.
    fn update(
        earlier: Option<Absence>,
        is_in_rotation: bool,
        silence: Duration,
        now: Duration,
    ) -> Option<Absence> {
        if !is_in_rotation {
            let time_in_rotation = earlier.map_or(silence, |earlier| earlier.time_in_rotation);
            return Some(Absence { last_out_at: now, time_in_rotation, updated_at: now });
        }

        let earlier = earlier?;
        let time_in_rotation = earlier.time_in_rotation + now.saturating_sub(earlier.updated_at);
        Some(Absence { time_in_rotation, updated_at: now, ..earlier })
    }
}

/// Returns a condition for each RTT table whose newest measurement of any cluster is older than `max_age`.
pub fn stale_table_conditions(plan: &Plan, max_age: Duration, unix_time: Duration) -> Vec<AlertCondition> {
    learned_tables(plan).filter_map(|table| stale_table_condition(table, max_age, unix_time)).collect()
}

fn learned_tables(plan: &Plan) -> impl Iterator<Item = &LearnedTableMetadata> {
    let tables = plan.policies.iter().filter_map(|policy| policy.learned_table.as_deref());
    tables.map(|table| (&table.file, table)).collect::<BTreeMap<_, _>>().into_values()
}

fn stale_table_condition(
    table: &LearnedTableMetadata,
    max_age: Duration,
    unix_time: Duration,
) -> Option<AlertCondition> {
    let is_stale = unix_time.saturating_sub(table.measured_until) > max_age;
    is_stale.then(|| build_condition(table, "", table.measured_until, max_age, unix_time))
}

/// `scope` follows "the newest measurement" in the summary.
fn build_condition(
    table: &LearnedTableMetadata,
    scope: &str,
    measured_until: Duration,
    max_age: Duration,
    unix_time: Duration,
) -> AlertCondition {
    let summary = format!(
        "RTT table {} is out of date: the newest measurement{scope} is {} old",
        table.file,
        format_coarse_time_span(unix_time.saturating_sub(measured_until))
    );
    let identity =
        AlertKey::with_label(AlertKind::MeasurementsTooOld, AlertLabel::File, Arc::clone(&table.file));
    AlertCondition::new(identity, sanitize_line(&summary), measured_until.saturating_add(max_age))
}

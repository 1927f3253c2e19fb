//! Tracks when the network paths in RTT tables become blocked or slow, and when that ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use crate::authority::plan::Plan;
use crate::base::text::format_count;
use crate::observability::event::EventPayload;
use crate::observability::history::entry::PathIncident;
use crate::observability::path_text::{describe_troubled_path, format_clients};
use crate::steering::path_trouble::{PathKey, TroubleKind};

/// The maximum number of incidents that one table starts, and of its events. A cable cut can affect hundreds of carriers.
const NAMED_PATHS_MAX: usize = 20;
/// The maximum number of ongoing incidents of each kind, all of which a checkpoint repeats.
const ONGOING_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct PathIncidentTracker {
    /// The last plan and all of its troubled paths, including those beyond the limits.
    last: Option<(Weak<Plan>, BTreeSet<PathKey>)>,
    ongoing: BTreeMap<PathKey, PathIncident>,
}

#[derive(Debug, Default)]
pub struct PathChanges {
    /// The incidents that started or ended, for the history.
    pub incidents: Vec<PathIncident>,
    pub events: Vec<EventPayload>,
}

/// The start or end of an incident, for an event.
struct PathChange {
    key: PathKey,
    has_ended: bool,
    description: String,
}

impl PathIncidentTracker {
    /// The trouble in the first plan started at an unknown time, and causes no events.
    pub fn observe_plan(&mut self, plan: &Arc<Plan>, unix_ms: u64) -> PathChanges {
        if self.last.as_ref().is_some_and(|(last, _)| last.as_ptr() == Arc::as_ptr(plan)) {
            return PathChanges::default();
        }

        let keys: Vec<PathKey> =
            plan.troubled_paths.iter().map(|path| PathKey::new(path, &plan.inventory)).collect();
        let current: BTreeSet<PathKey> = keys.iter().cloned().collect();
        let mut incidents = self.end_incidents(&current, unix_ms);
        let mut changes = Vec::new();
        for PathIncident { key, clients, .. } in &incidents {
            // A slow path that becomes blocked has not recovered.
            if !current.contains(&PathKey { trouble: TroubleKind::Blocked, ..key.clone() }) {
                let description =
                    format!("the path from {clients} to {} is no longer {}", key.cluster, key.trouble.name());
                changes.push(PathChange { key: key.clone(), has_ended: true, description });
            }
        }

        let previous = self.last.replace((Arc::downgrade(plan), current)).map(|(_, keys)| keys);
        let mut started_count = 0;
        let mut unnamed_count = 0;
        for (key, path) in keys.into_iter().zip(&plan.troubled_paths) {
            if self.ongoing.contains_key(&key) || previous.as_ref().is_some_and(|keys| keys.contains(&key)) {
                continue;
            }
            if started_count == NAMED_PATHS_MAX || self.count_ongoing(key.trouble) == ONGOING_MAX {
                unnamed_count += 1;
                continue;
            }

            started_count += 1;
            let incident = PathIncident {
                key: key.clone(),
                clients: format_clients(path.clients),
                since_ms: unix_ms,
                is_start_known: previous.is_some(),
                until_ms: None,
            };
            incidents.push(incident.clone());
            self.ongoing.insert(key.clone(), incident);
            changes.push(PathChange {
                key,
                has_ended: false,
                description: describe_troubled_path(path, &plan.inventory),
            });
        }

        let events = if previous.is_some() { build_events(changes, unnamed_count) } else { Vec::new() };
        PathChanges { incidents, events }
    }

    pub fn ongoing_incidents(&self) -> impl Iterator<Item = &PathIncident> {
        self.ongoing.values()
    }

    fn count_ongoing(&self, trouble: TroubleKind) -> usize {
        self.ongoing.keys().filter(|key| key.trouble == trouble).count()
    }

    /// A table does not list a carrier while its whole country has the same trouble, so that does not end its incident.
    fn end_incidents(&mut self, current: &BTreeSet<PathKey>, unix_ms: u64) -> Vec<PathIncident> {
        let mut ended = Vec::new();
        self.ongoing.retain(|key, incident| {
            let is_ongoing = current.contains(key) || current.contains(&PathKey { asn: None, ..key.clone() });
            if !is_ongoing {
                ended.push(PathIncident { until_ms: Some(unix_ms), ..incident.clone() });
            }
            is_ongoing
        });
        ended
    }
}

/// Keeps the most severe `changes`. The last event counts the others, and the `unnamed_count` paths that have no incident.
fn build_events(mut changes: Vec<PathChange>, unnamed_count: usize) -> Vec<EventPayload> {
    changes.sort_by_key(|change| (change.key.trouble, change.has_ended));
    let omitted_count = unnamed_count + changes.len().saturating_sub(NAMED_PATHS_MAX);
    changes.truncate(NAMED_PATHS_MAX);

    if omitted_count > 0
        && let Some(last) = changes.last_mut()
    {
        last.description += &format!("; {} also changed", format_count(omitted_count, "other path"));
    }
    let to_event = |PathChange { key, has_ended, description }| EventPayload::Path {
        key,
        ended: has_ended,
        description,
    };
    changes.into_iter().map(to_event).collect()
}

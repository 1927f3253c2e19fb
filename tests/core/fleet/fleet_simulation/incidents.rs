//! Tracks which members have had the chance to learn the key of each open incident. An incident may stay open only
//! if all of them have lost their state since.

use std::collections::{BTreeMap, BTreeSet};

use super::process::Disk;
use super::receivers::{RECEIVER_NAMES, incident_key};
use super::simulation::Simulation;

/// How long two members must be connected to count as having met.
const MEETING_SECS: u64 = 12;

/// For each receiver and incident key, the hosts that must know the key, and since when.
#[derive(Default)]
pub(super) struct IncidentKnowledge(BTreeMap<(&'static str, String), BTreeMap<usize, u64>>);

impl IncidentKnowledge {
    pub(super) fn note_delivery(&mut self, receiver: &'static str, key: &str, index: usize, second: u64) {
        self.0.entry((receiver, key.into())).or_default().entry(index).or_insert(second);
    }

    pub(super) fn note_resolution(&mut self, receiver: &'static str, key: &str) {
        self.0.remove(&(receiver, key.into()));
    }

    /// A host that should have stored a key, but never did, is not excused.
    pub(super) fn note_state_change(&mut self, index: usize, name: &str, before: &Disk, after: &Disk) {
        for receiver in RECEIVER_NAMES {
            for key in stored_keys(name, receiver, before).difference(&stored_keys(name, receiver, after)) {
                self.0.entry((receiver, key.clone())).and_modify(|hosts| _ = hosts.remove(&index));
            }
        }
    }

    pub(super) fn is_lost(&self, receiver: &'static str, key: &str) -> bool {
        self.0[&(receiver, key.into())].is_empty()
    }
}

impl Simulation {
    /// Only the fleet's incidents are passed on. No member can judge a problem that is local to another.
    pub(super) fn observe_meetings(&mut self) {
        for (_, hosts) in
            self.observed.incidents.0.iter_mut().filter(|((_, key), _)| key.starts_with("fleet/"))
        {
            for peer in 0..self.hosts.len() {
                let has_met = |(index, since): (&usize, &u64)| {
                    self.second >= self.site_observed.disconnected_at(*index, peer).max(*since) + MEETING_SECS
                };
                if hosts.iter().any(has_met) {
                    hosts.entry(peer).or_insert(self.second);
                }
            }
        }
    }
}

/// Returns the keys that the server `name` would resolve at `receiver` with this state.
fn stored_keys(name: &str, receiver: &str, disk: &Disk) -> BTreeSet<String> {
    let alerts = &disk.alerts;
    let own = alerts.reported.iter().map(|alert| format!("{name}/{}", alert.group.name));
    let open = alerts.incidents.get(receiver).into_iter().flat_map(BTreeMap::values);
    let shared = alerts.shared.iter().filter(|(_, incident)| incident.notifiers.contains(receiver));
    let queued = alerts
        .waiting
        .get(receiver)
        .into_iter()
        .flatten()
        .map(|notification| incident_key(name, notification));
    open.chain(shared.map(|(key, _)| key)).map(ToString::to_string).chain(own).chain(queued).collect()
}

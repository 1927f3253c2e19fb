//! Predicts which overrides will apply to a cluster's nodes as scheduled ones start and others expire.

use std::time::Instant;

use super::OverrideStore;
use crate::topology::cluster::{Cluster, OverrideKind};

/// The maximum number of transitions per cluster whose effect is computed. It bounds the work of rebuilding
/// pools and of answering for a dynamic name. The transition after these is assumed to remove every node.
const FORECASTS_MAX: usize = 16;

/// The start or expiry of an override of this kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OverrideTransition {
    /// A scheduled override starts.
    Start(OverrideKind),
    /// An override expires.
    Expiry(OverrideKind),
}

impl OverrideTransition {
    /// Sorts first what is most likely to remove a node from rotation: the start of `drain` or `down`, then
    /// the expiry of `up`.
    fn sort_key(self) -> u8 {
        match self {
            OverrideTransition::Start(OverrideKind::Drain | OverrideKind::Down) => 0,
            OverrideTransition::Expiry(OverrideKind::Up) => 1,
            _ => 2,
        }
    }
}

/// The overrides of a cluster's nodes from a future instant on.
#[derive(Clone, Debug)]
pub(crate) struct OverrideForecast {
    pub instant: Instant,
    /// Why the overrides change.
    pub transition: OverrideTransition,
    /// For each node, the kind of override that applies then.
    pub kinds: Vec<Option<OverrideKind>>,
}

impl OverrideStore {
    /// Returns the instants at which an override of any node of `cluster` starts or expires, earliest first.
    /// Of simultaneous transitions, lists the one most likely to remove a node from rotation.
    pub(crate) fn upcoming_transitions(&self, cluster: &Cluster) -> Vec<(Instant, OverrideTransition)> {
        let mut transitions = Vec::new();
        for entry in self.current.iter().filter(|entry| entry.runtime.matches_cluster(cluster)) {
            let runtime = &entry.runtime;
            if !entry.has_started() {
                transitions.push((runtime.start_time(), OverrideTransition::Start(runtime.kind)));
            }
            transitions.extend(runtime.until.map(|until| (until, OverrideTransition::Expiry(runtime.kind))));
        }
        transitions.sort_by_key(|(instant, transition)| (*instant, transition.sort_key()));
        transitions.dedup_by_key(|(instant, _)| *instant);
        transitions
    }

    /// `transitions` must be a prefix of [`OverrideStore::upcoming_transitions`]. After [`FORECASTS_MAX`] of
    /// them, one final forecast assumes that all nodes are down.
    pub(crate) fn forecast_overrides(
        &self,
        cluster: &Cluster,
        transitions: &[(Instant, OverrideTransition)],
    ) -> Vec<OverrideForecast> {
        let mut future = OverrideStore { current: self.current.clone(), ..OverrideStore::default() };
        let mut forecasts = Vec::new();
        for &(instant, transition) in transitions.iter().take(FORECASTS_MAX) {
            future.advance_time(instant, &mut Vec::new());
            let effective = cluster.nodes.iter().map(|node| future.effective_override(cluster, node));
            let kinds = effective.map(|effective| effective.map(|effective| effective.kind)).collect();
            forecasts.push(OverrideForecast { instant, transition, kinds });
        }
        if let Some(&(instant, transition)) = transitions.get(FORECASTS_MAX) {
            let kinds = vec![Some(OverrideKind::Down); cluster.nodes.len()];
            forecasts.push(OverrideForecast { instant, transition, kinds });
        }
        forecasts
    }
}

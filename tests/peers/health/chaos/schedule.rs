//! Generates the chaos schedule: random incidents in single clusters, several at a time.

use std::time::Duration;

use super::backends::{CLUSTERS, NODES, NodeState};
use crate::support::seeded_rng::SeededRng;

/// An event that the test injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChaosEvent {
    /// Sets the state of a node, given by cluster index and node index.
    SetState(usize, usize, NodeState),
    /// An operator accidentally drains an entire cluster.
    Drain(usize),
    /// The operator clears that override.
    Clear(usize),
    /// A reload that renames all nodes and clusters except [`FLAPPING_CLUSTER`].
    Rename,
    /// A script empties a zone's TOML file and reloads.
    EmptyFile,
    /// The file's content is restored.
    RestoreFile,
}

/// The cluster that goes down for 5 s every 14 s.
pub(crate) const FLAPPING_CLUSTER: usize = CLUSTERS - 1;

/// The maximum number of clusters with concurrent incidents, excluding [`FLAPPING_CLUSTER`]. The other
/// clusters can take over their viewers.
const MAX_CONCURRENT_INCIDENTS: usize = 4;
/// The pause between incidents.
const PAUSE_SECS: u64 = 4;
/// The time between renames.
const RENAME_INTERVAL: Duration = Duration::from_secs(29);
/// When the file is emptied and restored. Both fall between two renames, which would be rejected while it is
/// empty.
const EMPTY_FILE_PERIOD: [Duration; 2] = [Duration::from_secs(32), Duration::from_secs(54)];

fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

/// Generates the events of a run of the given `length`, sorted by time. All nodes are healthy at the end.
pub(crate) fn generate_schedule(length: Duration, rng: &mut SeededRng) -> Vec<(Duration, ChaosEvent)> {
    let mut events = Vec::new();
    let mut clusters: Vec<usize> = (0..CLUSTERS).filter(|cluster| *cluster != FLAPPING_CLUSTER).collect();
    rng.shuffle(&mut clusters);
    // All kinds are equally frequent.
    let mut kinds = Vec::new();
    for lane in 0..MAX_CONCURRENT_INCIDENTS {
        let mut time = secs(rng.next_u64_below(3000) as f64 / 1000.0);
        for cluster in clusters.iter().skip(lane).step_by(MAX_CONCURRENT_INCIDENTS).cycle() {
            if kinds.is_empty() {
                kinds = (0..9).collect();
                rng.shuffle(&mut kinds);
            }
            let (incident, duration) = generate_incident(kinds.pop().expect("just filled"), *cluster, rng);
            if time + duration > length {
                break;
            }
            events.extend(incident.into_iter().map(|(offset, event)| (time + offset, event)));
            time += duration + secs(PAUSE_SECS as f64);
        }
    }
    let renames = (1..).map(|round| RENAME_INTERVAL * round).take_while(|time| *time < length);
    events.extend(renames.map(|time| (time, ChaosEvent::Rename)));
    events.extend(EMPTY_FILE_PERIOD.into_iter().zip([ChaosEvent::EmptyFile, ChaosEvent::RestoreFile]));
    let failures = (0..)
        .map(|round| secs(10.0 + 14.0 * f64::from(round)))
        .take_while(|time| *time + secs(20.0) < length);
    events.extend(failures.flat_map(|time| {
        let set_state = |state| move |node| ChaosEvent::SetState(FLAPPING_CLUSTER, node, state);
        let go_down = (0..NODES).map(set_state(NodeState::Down)).map(move |event| (time, event));
        go_down
            .chain((0..NODES).map(set_state(NodeState::Healthy)).map(move |event| (time + secs(5.0), event)))
    }));
    events.sort_by_key(|(time, _)| *time);
    events
}

/// Returns the events of one incident of type `kind` (0 to 8) in `cluster`, and the incident's duration.
fn generate_incident(
    kind: u64,
    cluster: usize,
    rng: &mut SeededRng,
) -> (Vec<(Duration, ChaosEvent)>, Duration) {
    let node = rng.next_below(NODES);
    let fail_node = |node, state, from: f64, duration_secs: f64| {
        [
            (secs(from), ChaosEvent::SetState(cluster, node, state)),
            (secs(from + duration_secs), ChaosEvent::SetState(cluster, node, NodeState::Healthy)),
        ]
    };
    match kind {
        // A release restarts the nodes one by one and is rolled back immediately.
        0 | 1 => {
            let restarts = (0..2 * NODES)
                .flat_map(|round| fail_node(round % NODES, NodeState::Down, 10.0 * round as f64, 3.0));
            (restarts.collect(), secs(10.0 * 2.0 * NODES as f64))
        }
        2 => (fail_node(node, NodeState::Down, 0.0, 16.0).into(), secs(24.0)),
        3 => (fail_node(node, NodeState::Hung, 0.0, 16.0).into(), secs(24.0)),
        4 => (fail_node(node, NodeState::Failing, 0.0, 16.0).into(), secs(24.0)),
        // One of a node's two workers is broken.
        5 => (fail_node(node, NodeState::PartlyFailing, 0.0, 30.0).into(), secs(38.0)),
        6 => (fail_node(node, NodeState::StalePlaylist, 0.0, 26.0).into(), secs(34.0)),
        // A node flaps.
        7 => {
            let failures =
                (0..4).flat_map(|round| fail_node(node, NodeState::Down, 9.0 * f64::from(round), 2.0));
            (failures.collect(), secs(40.0))
        }
        _ => match rng.next_u64_below(2) {
            // The cluster's link fails twice.
            0 => {
                let cut = |from| (0..NODES).flat_map(move |node| fail_node(node, NodeState::Hung, from, 6.0));
                (cut(0.0).chain(cut(15.0)).collect(), secs(30.0))
            }
            _ => (
                vec![(secs(0.0), ChaosEvent::Drain(cluster)), (secs(8.0), ChaosEvent::Clear(cluster))],
                secs(12.0),
            ),
        },
    }
}

//! Derives the actual problems of a run from its events. `status`, the dashboard and the alerts are compared
//! with them.

use std::time::Duration;

use super::backends::{CLUSTERS, NODES, NodeState};
use super::oracle::ActualProblem;
use super::schedule::{ChaosEvent, FLAPPING_CLUSTER};

/// The defaults of `hold_down` and `hold_down_max`.
const HOLD_DOWN: Duration = Duration::from_secs(30);
const HOLD_DOWN_MAX: Duration = Duration::from_secs(600);
/// The time after which a node with one of two workers broken has failed five regular probes.
const FIVE_FAILURES_AFTER: Duration = Duration::from_secs(6);
/// A playlist may pause for one segment plus 13 seconds, until it has had regular segments for five minutes.
const STALL_LIMIT: Duration = Duration::from_secs(14);
/// A cluster is flapping after this many failures within half an hour.
const FLAP_THRESHOLD: usize = 3;
const FLAP_WINDOW: Duration = Duration::from_secs(1800);

/// A start time and an end time.
pub(crate) type TimeInterval = (Duration, Duration);

/// Returns all problems that `events` caused in a run that ended at `end`.
pub(crate) fn derive_problems(events: &[(Duration, ChaosEvent)], end: Duration) -> Vec<ActualProblem> {
    let mut problems = Vec::new();
    for cluster in 0..CLUSTERS {
        let nodes: Vec<Vec<TimeInterval>> =
            (0..NODES).map(|node| node_down_intervals(events, cluster, node, end)).collect();
        for (node, failures) in nodes.iter().enumerate() {
            let stall = ChaosEvent::SetState(cluster, node, NodeState::StalePlaylist);
            for (earlier_failures, &(from, until)) in failures.iter().enumerate() {
                let problem = node_down_problem(cluster, node, (from, until), earlier_failures);
                if events.contains(&(from, stall)) {
                    problems.push(ActualProblem { is_required: false, ..problem.clone() });
                    problems.push(ActualProblem { from: from + STALL_LIMIT, ..problem });
                } else {
                    problems.push(problem);
                }
            }
        }
        for node in 0..NODES {
            let partial_failures = collect_intervals(events, end, |event| match event {
                ChaosEvent::SetState(other, own, state) if (*other, *own) == (cluster, node) => {
                    Some(*state == NodeState::PartlyFailing)
                }
                _ => None,
            });
            problems.extend(
                partial_failures
                    .into_iter()
                    .flat_map(|interval| partial_failure_problems(cluster, node, interval)),
            );
        }
        // A cluster is down while all of its nodes are down.
        let cluster_down =
            nodes.into_iter().reduce(|one, other| intersect_intervals(&one, &other)).unwrap_or_default();
        problems.extend(cluster_down.iter().map(|failure| cluster_down_problem(cluster, *failure)));
        if let (Some((third, _)), Some((_, last))) =
            (cluster_down.get(FLAP_THRESHOLD - 1), cluster_down.last())
        {
            let flapping = ActualProblem::new("flapping cluster, from its third failure", *third, *last, &[]);
            // Renaming a cluster resets its flap history.
            problems.push(ActualProblem {
                linger: FLAP_WINDOW,
                keywords: vec![cluster_phrases("cluster", cluster, "is flapping")],
                is_required: cluster == FLAPPING_CLUSTER,
                ..flapping
            });
        }
    }
    problems.extend(
        collect_intervals(events, end, |event| match event {
            ChaosEvent::EmptyFile => Some(true),
            ChaosEvent::RestoreFile => Some(false),
            _ => None,
        })
        .into_iter()
        .map(|(from, until)| {
            ActualProblem::new("empty configuration file", from, until, &["more.example.com"])
        }),
    );
    problems
}

/// Describes one failure of a node. `earlier_failures` determines how long the hold-down keeps it reported.
fn node_down_problem(
    cluster: usize,
    node: usize,
    (from, until): TimeInterval,
    earlier_failures: usize,
) -> ActualProblem {
    let linger = match earlier_failures {
        0 => Duration::ZERO,
        1 => HOLD_DOWN,
        // From its third failure, the node is also reported as flapping.
        _ => HOLD_DOWN_MAX,
    };
    ActualProblem {
        linger,
        keywords: node_keywords(cluster, node),
        parent_keywords: vec![
            cluster_phrases("cluster", cluster, "is down for"),
            cluster_phrases("Cluster", cluster, "is down: 0/"),
        ],
        ..ActualProblem::new("node down", from, until, &[])
    }
}

/// Returns the keywords of a report that names the node, and of a headline that only counts nodes.
fn node_keywords(cluster: usize, node: usize) -> Vec<Vec<String>> {
    vec![vec![format!("c{cluster}-"), format!("n{node}-")], vec!["nodes are down".into()]]
}

/// Returns the phrases of a report that `cluster` is in `state`. The name alone is not enough, because
/// summaries also name the clusters that traffic failed over to. `noun` is capitalized in headlines.
fn cluster_phrases(noun: &str, cluster: usize, state: &str) -> Vec<String> {
    vec![format!("{noun} c{cluster}-"), state.into()]
}

/// Describes a node with one of two workers broken. It may be reported immediately, and must be reported
/// after a few probes.
fn partial_failure_problems(cluster: usize, node: usize, (from, until): TimeInterval) -> [ActualProblem; 2] {
    let starting_at = |from, is_required| ActualProblem {
        // Lasts until 60 consecutive probes succeed; each further failure delays that.
        linger: HOLD_DOWN_MAX,
        is_required,
        keywords: node_keywords(cluster, node),
        ..ActualProblem::new("partially failing node", from, until, &[])
    };
    [starting_at(from, false), starting_at((from + FIVE_FAILURES_AFTER).min(until), true)]
}

fn cluster_down_problem(cluster: usize, (from, until): TimeInterval) -> ActualProblem {
    let keywords = vec![
        cluster_phrases("cluster", cluster, "is down"),
        cluster_phrases("Cluster", cluster, "is down"),
        vec!["clusters are down".into()],
    ];
    ActualProblem { keywords, ..ActualProblem::new("cluster down", from, until, &[]) }
}

/// Returns the intervals in which a node was completely unusable.
fn node_down_intervals(
    events: &[(Duration, ChaosEvent)],
    cluster: usize,
    node: usize,
    end: Duration,
) -> Vec<TimeInterval> {
    collect_intervals(events, end, |event| match event {
        ChaosEvent::SetState(other, own, state) if (*other, *own) == (cluster, node) => {
            Some(!matches!(state, NodeState::Healthy | NodeState::PartlyFailing))
        }
        _ => None,
    })
}

/// Returns the intervals in which a condition held. `condition_after` returns `Some(true)` for an event that
/// starts the condition, `Some(false)` for one that ends it, and `None` otherwise. An open interval is closed
/// at `end`.
pub(crate) fn collect_intervals(
    events: &[(Duration, ChaosEvent)],
    end: Duration,
    condition_after: impl Fn(&ChaosEvent) -> Option<bool>,
) -> Vec<TimeInterval> {
    let (mut intervals, mut since) = (Vec::new(), None);
    for (time, event) in events {
        match (condition_after(event), since) {
            (Some(true), None) => since = Some(*time),
            (Some(false), Some(from)) => {
                intervals.push((from, *time));
                since = None;
            }
            _ => {}
        }
    }
    intervals.extend(since.map(|from| (from, end)));
    intervals
}

/// Returns the intersection of two lists of intervals.
fn intersect_intervals(one: &[TimeInterval], other: &[TimeInterval]) -> Vec<TimeInterval> {
    let both = one.iter().flat_map(|a| other.iter().map(move |b| (a.0.max(b.0), a.1.min(b.1))));
    both.filter(|(from, until)| from < until).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_down_while_all_nodes_are_down_and_flaps_from_its_third_failure() {
        let secs = Duration::from_secs;
        let failure = |from: u64| {
            (0..NODES).flat_map(move |node| {
                let set_state = |state| ChaosEvent::SetState(FLAPPING_CLUSTER, node, state);
                [
                    (secs(from + node as u64), set_state(NodeState::Down)),
                    (secs(from + 5), set_state(NodeState::Healthy)),
                ]
            })
        };
        let mut events: Vec<_> = [10, 24, 38, 52].into_iter().flat_map(failure).collect();
        events.sort_by_key(|(time, _)| *time);
        let problems = derive_problems(&events, secs(60));
        let intervals_for = |kind: &str| {
            let own = problems.iter().filter(|problem| problem.kind.starts_with(kind));
            own.map(|problem| (problem.from.as_secs(), problem.until.as_secs())).collect::<Vec<_>>()
        };
        assert_eq!(intervals_for("cluster down"), [(12, 15), (26, 29), (40, 43), (54, 57)]);
        assert_eq!(intervals_for("flapping cluster"), [(40, 57)]);
        assert_eq!(intervals_for("node down").len(), 4 * NODES);
    }
}

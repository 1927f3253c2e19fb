//! What was wrong during the night, from what happened: the truth that `status`, page and alerts are compared with.

use std::time::Duration;

use super::farm::{CLUSTERS, NODES, State};
use super::judge::{Trouble, lists};
use super::story::{Deed, FLAPPER};

/// `hold_down` and `hold_down_max`, as they are by default.
const HOLD_DOWN: Duration = Duration::from_secs(30);
const HOLD_DOWN_MAX: Duration = Duration::from_secs(600);
/// With one broken worker of two, a node has failed five regular probes after so long.
const FAILED_FIVE: Duration = Duration::from_secs(6);
/// So many falls within half an hour make a flapping cluster.
const FALLS: usize = 3;
const FLAPS_FOR: Duration = Duration::from_secs(1800);

/// A time from a beginning to an end.
pub(crate) type Span = (Duration, Duration);

/// All troubles of a night that ended at `end`.
pub(crate) fn troubles(deeds: &[(Duration, Deed)], end: Duration) -> Vec<Trouble> {
    let mut all = Vec::new();
    for cluster in 0..CLUSTERS {
        let nodes: Vec<Vec<Span>> = (0..NODES).map(|node| falls_of(deeds, cluster, node, end)).collect();
        for (node, falls) in nodes.iter().enumerate() {
            all.extend(
                falls.iter().enumerate().map(|(before, fall)| dead_node(cluster, node, *fall, before)),
            );
        }
        for node in 0..NODES {
            let halved = spans(deeds, end, |deed| match deed {
                Deed::Turn(other, own, state) if (*other, *own) == (cluster, node) => {
                    Some(*state == State::Halved)
                }
                _ => None,
            });
            all.extend(halved.into_iter().flat_map(|span| half_broken(cluster, node, span)));
        }
        // The whole cluster is down while each of its nodes is.
        let whole = nodes.into_iter().reduce(|one, other| overlaps(&one, &other)).unwrap_or_default();
        all.extend(whole.iter().map(|fall| dead_cluster(cluster, *fall)));
        if let (Some((third, _)), Some((_, last))) = (whole.get(FALLS - 1), whole.last()) {
            let words = format!("c{cluster}- keeps failing");
            let flapping = Trouble::new("a flapping cluster, from its third fall", *third, *last, &[&words]);
            // A cluster that gets another name begins anew.
            all.push(Trouble { lingers: FLAPS_FOR, is_certain: cluster == FLAPPER, ..flapping });
        }
    }
    all.extend(
        spans(deeds, end, |deed| match deed {
            Deed::Empty => Some(true),
            Deed::Refill => Some(false),
            _ => None,
        })
        .into_iter()
        .map(|(from, until)| Trouble::new("an emptied file", from, until, &["more.example.com"])),
    );
    all
}

fn dead_node(cluster: usize, node: usize, (from, until): Span, falls_before: usize) -> Trouble {
    let words = format!("c{cluster}- n{node}-");
    let whole = [format!("c{cluster}- has no"), format!("c{cluster}- is down: 0 of")];
    let lingers = match falls_before {
        0 => Duration::ZERO,
        1 => HOLD_DOWN,
        // From its third fall, it is also said that it keeps falling.
        _ => HOLD_DOWN_MAX,
    };
    Trouble {
        lingers,
        within: lists(&[&whole[0], &whole[1]]),
        ..Trouble::new("a dead node", from, until, &[&words, "nodes are down", "nodes down"])
    }
}

/// A node with one broken worker of two: it may be said at once, and must be after some probes.
fn half_broken(cluster: usize, node: usize, (from, until): Span) -> [Trouble; 2] {
    let words = format!("c{cluster}- n{node}-");
    let from_on = |from, is_certain| Trouble {
        // Until 60 probes in a row have succeeded, which each further fall puts off.
        lingers: HOLD_DOWN_MAX,
        is_certain,
        ..Trouble::new("a half-broken node", from, until, &[&words, "nodes are down", "nodes down"])
    };
    [from_on(from, false), from_on((from + FAILED_FIVE).min(until), true)]
}

fn dead_cluster(cluster: usize, (from, until): Span) -> Trouble {
    let words = [format!("c{cluster}- has no"), format!("c{cluster}- is down")];
    Trouble::new("a dead cluster", from, until, &[&words[0], &words[1], "clusters are down"])
}

fn falls_of(deeds: &[(Duration, Deed)], cluster: usize, node: usize, end: Duration) -> Vec<Span> {
    spans(deeds, end, |deed| match deed {
        Deed::Turn(other, own, state) if (*other, *own) == (cluster, node) => {
            Some(!matches!(state, State::Well | State::Halved))
        }
        _ => None,
    })
}

/// The times in which something was so, by the deeds that began and ended it.
pub(crate) fn spans(
    deeds: &[(Duration, Deed)],
    end: Duration,
    is_so: impl Fn(&Deed) -> Option<bool>,
) -> Vec<Span> {
    let (mut spans, mut since) = (Vec::new(), None);
    for (at, deed) in deeds {
        match (is_so(deed), since) {
            (Some(true), None) => since = Some(*at),
            (Some(false), Some(from)) => {
                spans.push((from, *at));
                since = None;
            }
            _ => {}
        }
    }
    spans.extend(since.map(|from| (from, end)));
    spans
}

/// The times that are in both.
fn overlaps(one: &[Span], other: &[Span]) -> Vec<Span> {
    let both = one.iter().flat_map(|a| other.iter().map(move |b| (a.0.max(b.0), a.1.min(b.1))));
    both.filter(|(from, until)| from < until).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_down_while_all_of_its_nodes_are_and_flaps_from_its_third_fall() {
        let s = Duration::from_secs;
        let fall = |from: u64| {
            (0..NODES).flat_map(move |node| {
                let turn = |state| Deed::Turn(FLAPPER, node, state);
                [(s(from + node as u64), turn(State::Dead)), (s(from + 5), turn(State::Well))]
            })
        };
        let mut deeds: Vec<_> = [10, 24, 38, 52].into_iter().flat_map(fall).collect();
        deeds.sort_by_key(|(at, _)| *at);
        let troubles = troubles(&deeds, s(60));
        let of = |kind: &str| {
            let own = troubles.iter().filter(|trouble| trouble.kind.starts_with(kind));
            own.map(|trouble| (trouble.from.as_secs(), trouble.until.as_secs())).collect::<Vec<_>>()
        };
        assert_eq!(of("a dead cluster"), [(12, 15), (26, 29), (40, 43), (54, 57)]);
        assert_eq!(of("a flapping cluster"), [(40, 57)]);
        assert_eq!(of("a dead node").len(), 4 * NODES);
    }
}

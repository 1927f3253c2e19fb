//! Compares `steerdns report` with the test's own log of the night: its deeds, what its viewers got, and what its receiver heard.

use std::time::Duration;

use serde_json::Value;
use steerdns::insight::alert::message::parse_rfc3339;

use super::farm::{CLUSTERS, NODES, State, Want};
use super::story::Deed;
use super::truth::{Span, spans};
use super::viewers::Got;

/// How far the server's time of something and the test's may differ on a calm machine.
const SLACK: Duration = Duration::from_millis(500);
/// An illness of this length must be in the report, whatever its kind.
const SURELY_FOUND: Duration = Duration::from_secs(12);
/// A closed port is found sooner.
const SURELY_DEAD: Duration = Duration::from_millis(4500);
/// A node that fails partly may be found out this long after its last failed probe.
const FOUND_AFTER: Duration = Duration::from_secs(3);

/// The test's own log. All times are since the night began.
pub(crate) struct Night<'n> {
    /// When the night began, since 1970.
    pub(crate) begun: Duration,
    pub(crate) end: Duration,
    pub(crate) deeds: &'n [(Duration, Deed)],
    pub(crate) got: &'n [Got],
    /// The summaries that the receiver heard.
    pub(crate) heard: Vec<String>,
    /// For how long the machine stood still between two times.
    pub(crate) stalled: &'n dyn Fn(Duration, Duration) -> Duration,
}

/// The number in a key like `c3-old` or `n1-2`.
fn number(key: &Value) -> usize {
    key.as_str().unwrap()[1..].split('-').next().unwrap().parse().unwrap()
}

fn list<'r>(report: &'r Value, key: &str) -> &'r [Value] {
    report[key].as_array().unwrap()
}

impl Night<'_> {
    /// Where the report and the log disagree.
    pub(crate) fn disagreements(&self, report: &Value) -> Vec<String> {
        let mut wrong = [self.of_failures(report), self.of_moves(report), self.of_operators(report)].concat();
        wrong.extend(
            list(report, "gaps")
                .iter()
                .filter(|gap| gap["why"] != "the server was stopped")
                .map(|gap| format!("a gap: {gap}")),
        );
        let told = list(report, "notifications").iter().filter(|of| of["alert"] != "ProbesBehind");
        let told: Vec<String> = told.map(|of| of["summary"].as_str().unwrap().to_owned()).collect();
        // The server may have been stopped while it waited for the reply to the last one.
        if told.is_empty() || !self.heard.starts_with(&told) || self.heard.len() > told.len() + 1 {
            wrong.push(format!("notifications: {told:#?}, but the receiver heard {:#?}", self.heard));
        }
        wrong
    }

    fn time(&self, at: &Value) -> Duration {
        parse_rfc3339(at.as_str().unwrap()).unwrap().saturating_sub(self.begun)
    }

    fn span(&self, of: &Value) -> Span {
        (self.time(&of["since"]), self.time(&of["until"]))
    }

    /// [`SLACK`], and the stalls of the seconds before a time.
    fn slack(&self, at: Duration) -> Duration {
        SLACK + (self.stalled)(at.saturating_sub(Duration::from_secs(5)), at + SLACK)
    }

    fn is_near(&self, at: Duration, (from, until): Span) -> bool {
        let apart = from.saturating_sub(at).max(at.saturating_sub(until));
        apart <= SLACK || apart <= self.slack(at)
    }

    fn is_well_within(&self, at: Duration, (from, until): Span) -> bool {
        let inside = at.saturating_sub(from).min(until.saturating_sub(at));
        inside > SLACK && inside > self.slack(at)
    }

    fn illnesses(&self, cluster: usize, node: usize, is_ill: fn(State) -> bool) -> Vec<Span> {
        spans(self.deeds, self.end, |deed| match deed {
            Deed::Turn(other, own, state) if (*other, *own) == (cluster, node) => Some(is_ill(*state)),
            _ => None,
        })
    }

    /// Each long illness is a failure, each failure began in an illness, and no viewer got a node after it had left the answers.
    fn of_failures(&self, report: &Value) -> Vec<String> {
        let mut wrong = Vec::new();
        for (cluster, node) in (0..CLUSTERS).flat_map(|cluster| (0..NODES).map(move |node| (cluster, node))) {
            let is_its = |of: &&Value| (number(&of["cluster"]), number(&of["node"])) == (cluster, node);
            let failures: Vec<&Value> = list(report, "failures").iter().filter(is_its).collect();
            let ill = self.illnesses(cluster, node, |state| state != State::Well);
            let dead = self.illnesses(cluster, node, |state| state == State::Dead);
            let sure = ill
                .iter()
                .map(|span| (span, SURELY_FOUND))
                .chain(dead.iter().map(|span| (span, SURELY_DEAD)));
            for (&(from, until), least) in sure {
                let is_told =
                    failures.iter().map(|of| self.span(of)).any(|told| told.0 < until && told.1 > from);
                if !is_told && until - from > least + (self.stalled)(from, until) {
                    wrong.push(format!(
                        "c{cluster} n{node} was ill from {from:?} to {until:?}, which is not told"
                    ));
                }
            }
            for failure in failures {
                let (since, until) = self.span(failure);
                let is_hold_down = failure["notes"].to_string().contains("no longer needed");
                let is_caused = |&(from, until): &Span| match is_hold_down {
                    true => from < since,
                    false => self.is_near(since, (from, until + FOUND_AFTER)),
                };
                if !ill.iter().any(is_caused) && self.slack(since) < 2 * SLACK {
                    wrong.push(format!("c{cluster} n{node} was well at {since:?}: {failure}"));
                }
                let want = if failure["check"] == "stream" { Want::Stream } else { Want::Play };
                let out = if failure["out"].is_null() { until } else { self.time(&failure["out"]) };
                let has_it =
                    |got: &&Got| (got.want, got.cluster) == (want, cluster) && got.nodes.contains(&node);
                let got =
                    self.got.iter().filter(has_it).find(|got| self.is_well_within(got.at, (out, until)));
                wrong.extend(got.map(|got| format!("{got:?}, though it had left the answers: {failure}")));
                wrong.extend(
                    (failure["stayed"] == true).then(|| format!("it is said to have stayed: {failure}")),
                );
            }
        }
        wrong
    }

    /// Each viewer was where the report says: away during a move, and at home outside of all.
    fn of_moves(&self, report: &Value) -> Vec<String> {
        let moves = list(report, "moves").iter().map(|of| {
            let want = if of["services"][0].as_str().unwrap().starts_with("stream.") {
                Want::Stream
            } else {
                Want::Play
            };
            (want, number(&of["from"]), number(&of["to"]), self.span(of))
        });
        let moves: Vec<_> = moves.collect();
        let is_wrong = |got: &&Got| {
            let mut own = moves.iter().filter(|(want, from, ..)| (*want, *from) == (got.want, got.home));
            match got.cluster == got.home {
                true => own.any(|(.., span)| self.is_well_within(got.at, *span)),
                false => {
                    let apart =
                        |(from, until): &Span| from.saturating_sub(got.at).max(got.at.saturating_sub(*until));
                    let there = own.filter(|(.., to, _)| *to == got.cluster).map(|(.., span)| *span);
                    !there.min_by_key(apart).is_some_and(|nearest| self.is_near(got.at, nearest))
                }
            }
        };
        let mut wrong: Vec<_> = self
            .got
            .iter()
            .filter(is_wrong)
            .take(10)
            .map(|got| format!("not as the moves say: {got:?}"))
            .collect();
        wrong.extend(
            self.got.iter().all(|got| got.cluster == got.home).then(|| "no viewer was ever away".into()),
        );
        wrong
    }

    /// Each command is told, and viewers were far away without need during each drain, and only then.
    fn of_operators(&self, report: &Value) -> Vec<String> {
        let mut wrong = Vec::new();
        let done = self.deeds.iter().filter_map(|(_, deed)| match deed {
            Deed::Turn(..) => None,
            Deed::Drain(_) | Deed::Clear(_) => Some("override"),
            Deed::Rename | Deed::Empty | Deed::Refill => Some("reload"),
        });
        let told =
            list(report, "changes").iter().filter(|of| of["from"].as_str().unwrap().starts_with("uid"));
        if !done.eq(told.map(|of| of["what"].as_str().unwrap())) {
            wrong.push(format!("other commands were given than {:#}", report["changes"]));
        }
        for cluster in 0..CLUSTERS {
            let drains = spans(self.deeds, self.end, |deed| match deed {
                Deed::Drain(own) | Deed::Clear(own) if *own == cluster => {
                    Some(matches!(deed, Deed::Drain(_)))
                }
                _ => None,
            });
            let needless = list(report, "moves")
                .iter()
                .filter(|of| !of["idle"].is_null() && number(&of["idle"]["cluster"]) == cluster);
            let needless: Vec<Span> = needless.map(|of| self.span(of)).collect();
            let meets = |all: &[Span], one: &Span| {
                all.iter().any(|other| one.0 < other.1 + FOUND_AFTER && other.0 < one.1)
            };
            if !drains.iter().all(|drain| meets(&needless, drain))
                || !needless.iter().all(|told| meets(&drains, told))
            {
                wrong.push(format!(
                    "c{cluster} was drained in {drains:?}, but is said to have been idle in {needless:?}"
                ));
            }
        }
        wrong
    }
}

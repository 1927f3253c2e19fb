//! Compares the problems that a server reported each second with the actual problems at that time. Performs
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The time within which `status` and the dashboard must report a problem, and stop reporting it once it
/// ends.
pub(crate) const REPORT_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum number of findings to print.
const MAX_PRINTED_FINDINGS: usize = 30;

/// An interface on which a server reports problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReportSource {
    /// The first line and the problem list of `steerdns status`.
    Status,
    /// The dashboard's headline.
    Page,
    /// The firing alerts.
    Alerts,
}

impl ReportSource {
    pub(crate) const ALL: [ReportSource; 3] =
        [ReportSource::Status, ReportSource::Page, ReportSource::Alerts];
}

/// What one source reported at one time.
#[derive(Clone, Debug)]
pub(crate) struct StatusObservation {
    /// When the request was sent.
    pub(crate) requested_at: Duration,
    /// When the response arrived. It may include problems that started after the request.
    pub(crate) received_at: Duration,
    pub(crate) source: ReportSource,
    /// One sentence per problem; empty if the server reports none.
    pub(crate) problems: Vec<String>,
    /// Whether the source indicates more problems than it names.
    pub(crate) has_more: bool,
    /// Whether the server reported late probes, as on a busy machine. It then cannot know about the latest
    /// events.
    pub(crate) is_late: bool,
}

/// An actual problem, and the keywords that identify reports of it.
#[derive(Clone, Debug)]
pub(crate) struct ActualProblem {
    /// The row label in the statistics.
    pub(crate) kind: &'static str,
    pub(crate) from: Duration,
    pub(crate) until: Duration,
    /// How long the documented settings keep the problem reported after it ends.
    pub(crate) linger: Duration,
    /// A sentence describes this problem if it contains all keywords of one of these lists.
    pub(crate) keywords: Vec<Vec<String>>,
    /// Like `keywords`, but for a larger failure that includes this problem.
    pub(crate) parent_keywords: Vec<Vec<String>>,
    /// Whether the server must report the problem. Otherwise reporting is optional.
    pub(crate) is_required: bool,
}

impl ActualProblem {
    /// Creates a problem that must be reported and does not linger. Each item of `keywords` is a
    /// space-separated keyword list.
    pub(crate) fn new(
        kind: &'static str,
        from: Duration,
        until: Duration,
        keywords: &[&str],
    ) -> ActualProblem {
        let keywords = split_keywords(keywords);
        ActualProblem {
            kind,
            from,
            until,
            linger: Duration::ZERO,
            keywords,
            parent_keywords: Vec::new(),
            is_required: true,
        }
    }

    fn is_reported_in(&self, observation: &StatusObservation) -> bool {
        observation.has_more
            || observation.problems.iter().any(|sentence| {
                matches_keywords(sentence, &self.keywords)
                    || matches_keywords(sentence, &self.parent_keywords)
            })
    }
}

/// Splits each text into a list of keywords.
pub(crate) fn split_keywords(texts: &[&str]) -> Vec<Vec<String>> {
    texts.iter().map(|text| text.split(' ').map(str::to_owned).collect()).collect()
}

/// Returns whether `sentence` contains all keywords of at least one of `lists`.
fn matches_keywords(sentence: &str, lists: &[Vec<String>]) -> bool {
    lists.iter().any(|keywords| keywords.iter().all(|keyword| sentence.contains(&**keyword)))
}

/// A problem that was not reported, or a report of a problem that did not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReportingError {
    pub(crate) time: Duration,
    pub(crate) source: ReportSource,
    pub(crate) message: String,
}

/// The result of comparing all observations of a run with the actual problems.
#[derive(Debug, Default)]
pub(crate) struct ReportEvaluation {
    pub(crate) findings: Vec<ReportingError>,
    /// The delay until each problem was first reported, by kind and source.
    pub(crate) first_report_delays: BTreeMap<(&'static str, ReportSource), Vec<Duration>>,
}

/// Compares `observations` with the actual `problems`. `alert_deadline` is the time within which an alert
/// must fire. `stalled` returns how long the test machine stalled between two times; deadlines are extended
/// by that much.
pub(crate) fn evaluate_reports(
    problems: &[ActualProblem],
    observations: &[StatusObservation],
    alert_deadline: Duration,
    stalled: impl Fn(Duration, Duration) -> Duration,
) -> ReportEvaluation {
    let mut evaluation = ReportEvaluation::default();
    for source in ReportSource::ALL {
        let own_observations: Vec<&StatusObservation> =
            observations.iter().filter(|own_observations| own_observations.source == source).collect();
        let deadline = if source == ReportSource::Alerts { alert_deadline } else { REPORT_DEADLINE };
        for problem in problems.iter().filter(|problem| problem.is_required) {
            let mut silent_since = problem.from;
            let mut first = None;
            let during = own_observations
                .iter()
                .filter(|observation| (problem.from..problem.until).contains(&observation.requested_at));
            for observation in during {
                if problem.is_reported_in(observation) {
                    first = first.or(Some(observation.requested_at - problem.from));
                    silent_since = observation.requested_at;
                } else if observation.is_late {
                    silent_since = observation.requested_at;
                } else if observation.requested_at - silent_since
                    > deadline + stalled(silent_since, observation.requested_at)
                {
                    let [start, silent] =
                        [problem.from, observation.requested_at - silent_since].map(|time| time.as_secs());
                    let message = format!(
                        "{} ({}) since {start}s was not reported for {silent}s; first reported problem: {:?}",
                        problem.kind,
                        problem.keywords[0].join(" "),
                        observation.problems.first()
                    );
                    evaluation.findings.push(ReportingError {
                        time: observation.requested_at,
                        source,
                        message,
                    });
                    break;
                }
            }
            if let Some(first) = first {
                evaluation.first_report_delays.entry((problem.kind, source)).or_default().push(first);
            }
        }
        let mut seen: Vec<&str> = Vec::new();
        for observation in own_observations.into_iter().filter(|observation| !observation.is_late) {
            for sentence in &observation.problems {
                let explains = |problem: &ActualProblem| {
                    let end = problem.until + problem.linger;
                    matches_keywords(sentence, &problem.keywords)
                        && problem.from <= observation.received_at
                        && observation.requested_at
                            <= end + REPORT_DEADLINE + stalled(end, observation.requested_at.max(end))
                };
                if !problems.iter().any(explains) && !seen.contains(&&**sentence) {
                    seen.push(sentence);
                    evaluation.findings.push(ReportingError {
                        time: observation.requested_at,
                        source,
                        message: format!("false report: {sentence}"),
                    });
                }
            }
        }
    }
    evaluation.findings.sort();
    evaluation
}

impl ReportEvaluation {
    /// Adds the evaluation of another server, and prefixes its findings with `server`.
    pub(crate) fn merge(&mut self, server: &str, other: ReportEvaluation) {
        let add_prefix = |finding: ReportingError| ReportingError {
            message: format!("{server}: {}", finding.message),
            ..finding
        };
        self.findings.extend(other.findings.into_iter().map(add_prefix));
        for (key, times) in other.first_report_delays {
            self.first_report_delays.entry(key).or_default().extend(times);
        }
    }
}

impl fmt::Display for ReportEvaluation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "time to first report (median, maximum):")?;
        let kinds: BTreeSet<_> = self.first_report_delays.keys().map(|(kind, _)| *kind).collect();
        for kind in kinds {
            write!(f, "  {kind}:")?;
            for source in ReportSource::ALL {
                let mut times = self.first_report_delays.get(&(kind, source)).cloned().unwrap_or_default();
                times.sort_unstable();
                match times.last() {
                    Some(max) => {
                        let [median, max] = [times[times.len() / 2], *max].map(|time| time.as_secs_f64());
                        write!(f, "  {source:?} {median:.1}s, {max:.1}s (n={})", times.len())?;
                    }
                    None => write!(f, "  {source:?} never")?,
                }
            }
            writeln!(f)?;
        }
        writeln!(f, "{} findings", self.findings.len())?;
        let mut lines = self.findings.iter().take(MAX_PRINTED_FINDINGS);
        lines.try_for_each(|ReportingError { time, source, message }| {
            writeln!(f, "  {}s, {source:?}: {message}", time.as_secs())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    const ALERT_DEADLINE: Duration = Duration::from_secs(15);

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Evaluates one minute in which sin-1 is down from 10 s to 40 s. `report_at` returns what a source
    /// reports at a given second.
    fn evaluate_minute(
        report_at: impl Fn(ReportSource, u64) -> Option<&'static str>,
        stalled: Duration,
    ) -> Vec<ReportingError> {
        let down = ActualProblem {
            linger: secs(3),
            ..ActualProblem::new("node down", secs(10), secs(40), &["sin-1 down"])
        };
        let observations_at = |second| {
            ReportSource::ALL.map(|source| {
                let problems = report_at(source, second).map(str::to_owned).into_iter().collect();
                StatusObservation {
                    requested_at: secs(second),
                    received_at: secs(second),
                    source,
                    problems,
                    has_more: false,
                    is_late: false,
                }
            })
        };
        evaluate_reports(
            &[down],
            &(0..60).flat_map(observations_at).collect::<Vec<_>>(),
            ALERT_DEADLINE,
            |_, _| stalled,
        )
        .findings
    }

    fn times_and_sources(findings: &[ReportingError]) -> Vec<(u64, ReportSource)> {
        findings.iter().map(|finding| (finding.time.as_secs(), finding.source)).collect()
    }

    #[test]
    fn timely_and_accurate_reports_produce_no_findings() {
        let late = |source| if source == ReportSource::Alerts { 25 } else { 20 };
        let report_at = |source, second| (late(source)..53).contains(&second).then_some("sin-1 is down");
        assert_eq!(evaluate_minute(report_at, secs(0)), []);
    }

    #[test]
    fn reporting_no_problem_while_a_node_is_down_is_a_finding() {
        let found = evaluate_minute(|_, _| None, secs(0));
        assert_eq!(
            times_and_sources(&found),
            [(21, ReportSource::Status), (21, ReportSource::Page), (26, ReportSource::Alerts)]
        );
        assert!(evaluate_minute(|_, _| None, secs(30)).is_empty(), "a stall extends the deadline");
    }

    #[test]
    fn a_response_may_include_a_problem_that_starts_during_the_request() {
        let down = ActualProblem::new("node down", secs(10), secs(11), &["sin-1 down"]);
        let at_nine = |received_at| StatusObservation {
            requested_at: secs(9),
            received_at: secs(received_at),
            source: ReportSource::Page,
            problems: vec!["sin-1 is down".to_owned()],
            has_more: false,
            is_late: false,
        };
        let found = |received_at| {
            evaluate_reports(slice::from_ref(&down), &[at_nine(received_at)], ALERT_DEADLINE, |_, _| secs(0))
                .findings
                .len()
        };
        assert_eq!([found(9), found(10)], [1, 0]);
    }

    #[test]
    fn a_problem_must_be_reported_until_it_ends() {
        let found = evaluate_minute(
            |source, second| (source != ReportSource::Page || second == 12).then_some("sin-1 is down"),
            secs(0),
        );
        let page = found
            .iter()
            .find(|finding| finding.source == ReportSource::Page && finding.time > secs(12))
            .unwrap();
        assert_eq!(page.time, secs(23), "{found:?}");
    }

    #[test]
    fn reporting_a_nonexistent_or_ended_problem_is_a_finding() {
        let down = |second| (12..40).contains(&second);
        let other = |_, second| if down(second) { Some("sin-1 is down") } else { Some("fra is down") };
        assert_eq!(
            times_and_sources(&evaluate_minute(other, secs(0))),
            [(0, ReportSource::Status), (0, ReportSource::Page), (0, ReportSource::Alerts)]
        );
        let forever = |_, second| (second >= 12).then_some("sin-1 is down");
        let found = evaluate_minute(forever, secs(0));
        assert_eq!(
            times_and_sources(&found),
            [(54, ReportSource::Status), (54, ReportSource::Page), (54, ReportSource::Alerts)]
        );
    }
}

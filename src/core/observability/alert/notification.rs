//! Notifications, each of which is one message about a group of related alerts, and their summary lines.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, AlertSeverity, MAX_SUMMARY_CHARS, sanitize_line,
};
use super::legacy;
use super::text::outage::{AlertText, DRILL_PREFIX, OutageFacts, deserialize_known_facts, merge_alerts};
use super::text::title::TitleSubject;
use crate::base::text::format_and_more;

/// The maximum number of alerts that a notification lists. Nobody reads more, and some receivers accept no
/// more.
pub const MAX_LISTED_ALERTS: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertEvent {
    Fired,
    /// A reminder that the alerts are still firing.
    Repeated,
    Resolved,
}

/// One message about a group of related alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    pub event: AlertEvent,
    pub kind: AlertKind,
    /// The group in which the alerts were first reported.
    pub group: AlertGroup,
    /// A one-line description for operators.
    pub summary: String,
    /// Earlier releases omit it.
    pub facts: Option<SummaryFacts>,
    /// The first [`MAX_LISTED_ALERTS`] alerts.
    pub alerts: Vec<Alert>,
    /// The total number of alerts, including unlisted ones.
    pub count: usize,
    /// How many alerts of the group are still firing.
    pub firing: usize,
    /// When the earliest alert started, as Unix time.
    pub since: Duration,
    /// The incident key shared by all notifications about the incident, whichever fleet member sends them. If
    /// `None`, the key is built from this server's name and the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<Arc<str>>,
}

impl Notification {
    pub fn severity(&self) -> AlertSeverity {
        match self.facts {
            Some(SummaryFacts { is_noncritical: true, .. }) => self.kind.noncritical_severity(),
            _ => self.kind.severity(),
        }
    }

    pub fn is_server_local(&self) -> bool {
        self.alerts.iter().any(|alert| alert.identity.is_server_local())
    }

    pub(super) fn is_drill(&self) -> bool {
        self.facts.map_or_else(|| legacy::is_drill_summary(&self.summary), |facts| facts.is_drill)
    }
}

/// What the summary of a notification says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryFacts {
    /// Whether a drill is the only cause of all alerts.
    pub is_drill: bool,
    /// Whether it quotes an alert, instead of counting the alerts.
    pub is_quote: bool,
    /// Whether alerts of this kind are still firing in the cluster or region.
    pub is_scope_affected: bool,
    /// Whether all alerts are [noncritical](AlertCondition::is_noncritical).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_noncritical: bool,
}

impl SummaryFacts {
    pub const SINGLE_ALERT: SummaryFacts =
        SummaryFacts { is_drill: false, is_quote: true, is_scope_affected: false, is_noncritical: false };
}

/// Alerts that were first reported together. Receivers treat them as one incident until the last of them
/// resolves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertGroup {
    /// The unique name of the group, built from kind, scope and time.
    pub name: Arc<str>,
    /// The cluster or region that the alerts share, if any.
    pub scope: Option<AlertScope>,
}

/// The cluster or region that the alerts of a group share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertScope {
    /// A site, or one of its parts if the others are not affected.
    Cluster(Arc<str>),
    /// A region in which most clusters are affected.
    Region(Arc<str>),
}

impl AlertScope {
    pub(crate) fn key(&self) -> &Arc<str> {
        match self {
            AlertScope::Cluster(key) | AlertScope::Region(key) => key,
        }
    }
}

/// An alert, as it appears in notifications and in the list of firing alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub identity: AlertKey,
    /// A one-line description for operators.
    pub summary: String,
    /// What the summary of an outage is built from. Earlier releases omit it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "deserialize_known_facts")]
    pub facts: Option<Arc<OutageFacts>>,
    /// When the condition started, as Unix time.
    pub since: Duration,
    /// The region of the affected cluster, if any.
    pub region: Option<Arc<str>>,
    /// Whether all nameservers of a fleet report this alert, in which case Alertmanager must deduplicate
    /// their reports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// Whether a drill is the only cause. Earlier releases omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drill: bool,
    /// See [`AlertCondition::is_noncritical`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_noncritical: bool,
}

impl Alert {
    pub fn severity(&self) -> AlertSeverity {
        let kind = self.identity.kind;
        if self.is_noncritical { kind.noncritical_severity() } else { kind.severity() }
    }

    pub(super) fn text(&self) -> AlertText<'_> {
        (&self.identity, &self.summary, self.facts.as_deref())
    }

    pub(crate) fn from_condition(condition: &AlertCondition) -> Alert {
        Alert {
            facts: condition.facts.clone(),
            identity: condition.identity.clone(),
            summary: condition.summary.clone(),
            since: condition.since,
            region: condition.region().map(|region| Arc::clone(&region.key)),
            is_shared: false,
            is_drill: condition.is_drill(),
            is_noncritical: condition.is_noncritical,
        }
    }
}

/// The "N of M" figures in a summary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AffectedCount {
    /// How many nodes or clusters are down now, regardless of when they were reported.
    pub(super) affected: usize,
    pub(super) total: usize,
    /// Whether any of the clusters is down for only some services or roles.
    pub(super) is_partial: bool,
}

impl AffectedCount {
    /// Returns a text such as "2 of 8 nodes down".
    fn describe(self, kind: AlertKind) -> String {
        let [plural_noun, ..] = kind.count_phrases();
        format!("{} of {} {plural_noun} {}", self.affected, self.total, self.describe_state(kind))
    }

    /// Returns a text such as "down", to follow the figures.
    fn describe_state(self, kind: AlertKind) -> &'static str {
        let [_, firing_state, _] = kind.count_phrases();
        if self.is_partial { "down or partially down" } else { firing_state }
    }
}

/// `conditions` are not empty, and all of one kind. `scope` is the name of their cluster or region.
/// `is_recovery` is false if an alert resolves although the failure persists.
pub(super) fn format_summary(
    event: AlertEvent,
    scope: Option<&str>,
    conditions: &[&AlertCondition],
    counts: Option<AffectedCount>,
    is_recovery: bool,
) -> (String, SummaryFacts) {
    let kind = conditions[0].identity.kind;
    let sentences = merge_alerts(conditions.iter().map(|condition| condition.text()));
    let first = sentences.iter().min_by_key(|(index, _)| conditions[*index].is_drill());
    let first = first.map_or(kind.name(), |(_, sentence)| sentence);
    let prefix = if event == AlertEvent::Resolved { "resolved: " } else { "" };
    let mut facts = SummaryFacts {
        is_drill: conditions.iter().all(|condition| condition.is_drill()),
        // A truncated sentence would lose the facts of an outage.
        is_quote: conditions[0].facts.is_none() || prefix.len() + first.chars().count() <= MAX_SUMMARY_CHARS,
        is_scope_affected: counts.is_some_and(|counts| counts.affected > 0),
        is_noncritical: conditions.iter().all(|condition| condition.is_noncritical),
    };

    let drill = if facts.is_drill { DRILL_PREFIX } else { "" };
    let sentence = match (conditions, scope, counts) {
        ([_], _, None | Some(AffectedCount { affected: 0, .. })) => first.to_owned(),
        ([_], _, Some(AffectedCount { affected: 1, .. })) if event != AlertEvent::Resolved => {
            first.to_owned()
        }
        ([_], Some(scope), Some(counts)) if event != AlertEvent::Resolved => {
            format!("{first}; {scope}: {}", counts.describe(kind))
        }
        (_, Some(scope), Some(counts)) => {
            facts.is_quote = false;
            format!("{drill}{scope}: {}", format_count_summary(event, conditions, counts, is_recovery))
        }
        _ => match name_several_outages(event, conditions, is_recovery) {
            Some(title) if sentences.len() > 1 => {
                facts.is_quote = false;
                format!("{drill}{title}")
            }
            _ => format!("{first}{}", format_and_more(sentences.len().saturating_sub(1))),
        },
    };
    (sanitize_line(&format!("{prefix}{sentence}")), facts)
}

/// Returns `None` unless the alerts are about outages of different services or clusters.
fn name_several_outages(
    event: AlertEvent,
    conditions: &[&AlertCondition],
    is_recovery: bool,
) -> Option<String> {
    let all_facts = conditions.iter().filter_map(|condition| condition.facts.as_ref());
    let subjects: BTreeSet<&String> = all_facts.map(|facts| &facts.subject).collect();
    if subjects.len() < 2 {
        return None;
    }

    let subject = TitleSubject::from_conditions(conditions)?;
    let [_, firing_state, _] = conditions[0].identity.kind.count_phrases();
    Some(match event {
        AlertEvent::Resolved if is_recovery => subject.describe_state("back up"),
        AlertEvent::Resolved => subject.describe_state("no longer alerting"),
        AlertEvent::Fired | AlertEvent::Repeated => subject.describe_problem(firing_state, conditions),
    })
}

/// Formats a summary such as "2 of 8 nodes down" or "clusters a, b are down" or, for resolved alerts, how many recovered.
fn format_count_summary(
    event: AlertEvent,
    conditions: &[&AlertCondition],
    counts: AffectedCount,
    is_recovery: bool,
) -> String {
    let kind = conditions[0].identity.kind;
    let subjects: BTreeSet<_> = conditions.iter().filter_map(|condition| site_and_node(condition)).collect();
    let [plural_noun, firing_state, resolved_state] = kind.count_phrases();
    let AffectedCount { affected, total, .. } = counts;
    if event == AlertEvent::Resolved {
        let resolved_state = if is_recovery { resolved_state } else { "no longer alerting" };
        let count = subjects.len();
        let noun = if subjects.len() == 1 { &plural_noun[..plural_noun.len() - 1] } else { plural_noun };
        return match affected {
            0 => format!("{count} {noun} {resolved_state}"),
            _ => format!(
                "{count} {noun} {resolved_state}, {affected} of {total} still {}",
                counts.describe_state(kind)
            ),
        };
    }

    match TitleSubject::from_conditions(conditions) {
        Some(clusters) if affected > subjects.len() => {
            format!(
                "{}; in total, {}",
                clusters.describe_problem(firing_state, conditions),
                counts.describe(kind)
            )
        }
        Some(clusters) => clusters.describe_problem(firing_state, conditions),
        // A node may be down at several addresses, under several checks and in several roles.
        None if conditions.len() > subjects.len() => {
            format!("{} ({} alerts)", counts.describe(kind), conditions.len())
        }
        None => counts.describe(kind),
    }
}

pub(super) fn site_and_node(condition: &AlertCondition) -> Option<(&Arc<str>, Option<&Arc<str>>)> {
    Some((condition.place.as_ref()?.site_key(), condition.identity.label(AlertLabel::Node)))
}

//! Summarizes the current problems as an ordered list with their viewer impact, plus a headline. The
//! dashboard, `status`, `top`, `/status` and the systemd status line all show this summary.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::condition::names::format_names_subject;
use super::condition::viewer_impact::{ViewerImpact, ViewerImpactAnalyzer};
use super::condition::{AlertCondition, AlertKey, AlertKind, AlertLabel, AlertSeverity};
use super::display_state::{ClusterNodeStates, DisplayState, collect_node_states};
use super::manager::{AlertStage, AlertStages};
use super::notification::Alert;
use super::text::outage::{AlertText, OUTAGE_KINDS, OutageReload, merge_alerts};
use crate::authority::snapshot::name_groups::NameGroup;
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::base::time::format_rfc3339;
use crate::health::verdict::Verdict;
use crate::topology::cluster::{IpFamily, OverrideKind};
use crate::topology::machines::count_machines;

/// One current problem. Conditions that differ only in address, family or check are merged into one problem.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActiveProblem {
    /// The alert name; see [`AlertKind::name`].
    pub alert: Cow<'static, str>,
    pub severity: AlertSeverity,
    /// The alert's labels by name, which identify what is affected.
    pub labels: BTreeMap<Cow<'static, str>, Arc<str>>,
    pub region: Option<Arc<str>>,
    /// The summary of the first condition, or of all for an [outage](ActiveProblem::is_outage).
    pub summary: String,
    pub viewers: ViewerImpact,
    /// When the earliest condition started (RFC 3339).
    pub since: String,
    /// The stage of the alert. With several conditions, it is [`AlertStage::Firing`] if any of them was
    /// reported.
    pub stage: AlertStage,
    /// The summaries of the other conditions.
    pub more: Vec<String>,
}

impl ActiveProblem {
    pub fn from_alert(alert: &Alert, stage: AlertStage, viewers: ViewerImpact) -> ActiveProblem {
        let Alert { identity: AlertKey { kind, labels }, summary, since, region, .. } = alert;
        ActiveProblem {
            alert: kind.name().into(),
            severity: kind.severity(),
            labels: labels.iter().map(|(label, value)| (label.name().into(), Arc::clone(value))).collect(),
            region: region.clone(),
            summary: summary.clone(),
            viewers,
            since: format_rfc3339(*since),
            stage,
            more: Vec::new(),
        }
    }

    /// Returns an empty string if the label is absent.
    pub fn label(&self, label: AlertLabel) -> &str {
        self.labels.get(label.name()).map_or("", |value| value)
    }

    /// Returns whether a cluster or a service is down. The summary then also says what becomes of the clients.
    pub fn is_outage(&self) -> bool {
        OUTAGE_KINDS.iter().any(|kind| kind.name() == self.alert)
    }

    /// Keeps the worse impact, the earlier start time and both summaries, and is firing if either is.
    fn merge(&mut self, other: ActiveProblem) {
        self.viewers = self.viewers.max(other.viewers);
        if other.since < self.since {
            self.since = other.since;
        }
        if other.stage == AlertStage::Firing {
            self.stage = AlertStage::Firing;
        }
        self.more.push(other.summary);
    }
}

/// Removes the family, address and check labels, so that alerts that differ only in those are one problem.
fn problem_key(key: &AlertKey) -> AlertKey {
    let is_common = |label| !matches!(label, AlertLabel::Family | AlertLabel::Address | AlertLabel::Check);
    let labels = key.labels.iter().filter(|(label, _)| is_common(*label)).cloned();
    AlertKey { kind: key.kind, labels: labels.collect() }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemSummary {
    /// A sentence, without the final period, that says whether answers point to healthy nodes.
    pub viewers: String,
    /// A sentence, without the final period, that names the most severe problem and counts the others.
    pub headline: String,
    /// All problems, most severe first.
    #[serde(rename = "wrong")]
    pub problems: Vec<ActiveProblem>,
}

/// The message shown until the first probes have finished.
const WARM_UP_MESSAGE: &str = "Starting up; waiting for the first health check results";

impl ProblemSummary {
    /// `conditions` must be all active ones. `stages` holds the stage and start time of those that the alert
    /// manager tracks.
    pub fn new<'c>(
        snapshot: &Snapshot,
        conditions: impl IntoIterator<Item = &'c AlertCondition>,
        stages: &AlertStages,
    ) -> ProblemSummary {
        let (mut problems, mut index_by_key): (Vec<ActiveProblem>, HashMap<AlertKey, usize>) =
            Default::default();
        let analyzer = ViewerImpactAnalyzer::new(snapshot);
        let mut outages: HashMap<AlertKey, Vec<AlertText<'_>>> = HashMap::new();
        let mut all_down_reloads = BTreeSet::new();

        for condition in conditions.into_iter().filter(|condition| !condition.is_inhibited) {
            if OUTAGE_KINDS.contains(&condition.identity.kind) {
                outages.entry(problem_key(&condition.identity)).or_default().push(condition.text());
            }
            if condition.identity.kind == AlertKind::AllDown {
                all_down_reloads.insert(condition.facts.as_ref().and_then(|facts| facts.reload.as_ref()));
            }

            let tracked = stages.get(&condition.identity).map(|(alert, stage)| (*stage, alert.since));
            let (stage, since) = tracked.unwrap_or((AlertStage::Pending, condition.since));
            // After a restart, a restored alert is `Ending` until the alert manager receives its condition,
            // even though the condition is active.
            let stage = if stage == AlertStage::Ending { AlertStage::Firing } else { stage };
            let alert = Alert { since, ..Alert::from_condition(condition) };
            let problem =
                ActiveProblem::from_alert(&alert, stage, analyzer.condition_impact(&condition.identity));
            match index_by_key.entry(problem_key(&condition.identity)) {
                Entry::Occupied(entry) => problems[*entry.get()].merge(problem),
                Entry::Vacant(entry) => {
                    entry.insert(problems.len());
                    problems.push(problem);
                }
            }
        }

        for (key, alerts) in outages {
            let sentences = merge_alerts(alerts.into_iter()).into_iter().map(|(_, sentence)| sentence);
            problems[index_by_key[&key]].summary = sentences.collect::<Vec<_>>().join("; also, ");
        }
        problems.sort_by_key(|problem| std::cmp::Reverse((problem.severity, problem.viewers)));

        let context = SummaryContext {
            snapshot,
            analyzer: &analyzer,
            node_states: collect_node_states(snapshot),
            problems: &problems,
            all_down_reload: if all_down_reloads.len() == 1 {
                all_down_reloads.pop_first().flatten()
            } else {
                None
            },
        };
        let viewers = context.format_viewer_status();
        let headline = context.format_headline();
        ProblemSummary { viewers, headline, problems }
    }

    pub fn one_line_summary(&self) -> String {
        let sentences = [&*self.viewers, &*self.headline];
        sentences.into_iter().filter(|sentence| !sentence.is_empty()).collect::<Vec<_>>().join(". ")
    }

    pub fn are_viewers_served(&self) -> bool {
        self.problems.iter().all(|problem| problem.viewers.are_viewers_served())
    }

    /// Returns the number of problems, excluding informational ones.
    pub fn problem_count(&self) -> usize {
        warnings_and_above(&self.problems).count()
    }
}

/// Returns whether `problem` is a `down` override that covers all nodes of a service.
fn is_all_forced_down(problem: &ActiveProblem) -> bool {
    problem.alert == AlertKind::AllOverridden.name()
        && problem.label(AlertLabel::Verdict) == OverrideKind::Down.keyword()
}

fn capitalize(sentence: &str) -> String {
    let mut letters = sentence.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

fn warnings_and_above(problems: &[ActiveProblem]) -> impl Iterator<Item = &ActiveProblem> {
    problems.iter().filter(|problem| problem.severity != AlertSeverity::Info)
}

/// The inputs from which the sentences of a summary are built.
struct SummaryContext<'s> {
    snapshot: &'s Snapshot,
    analyzer: &'s ViewerImpactAnalyzer<'s>,
    node_states: Vec<ClusterNodeStates>,
    problems: &'s [ActiveProblem],
    /// The reload with which all service outages began.
    all_down_reload: Option<&'s OutageReload>,
}

impl SummaryContext<'_> {
    fn format_viewer_status(&self) -> String {
        if self.snapshot.is_warming_up {
            return WARM_UP_MESSAGE.into();
        }

        let unserved = || self.problems.iter().filter(|problem| !problem.viewers.are_viewers_served());
        let Some(worst) = unserved().map(|problem| problem.viewers).max() else {
            // The server cannot know whether queries reach it, so it claims nothing about clients.
            let status = if self.node_states.iter().all(|nodes| !nodes.is_used || nodes.states.is_empty()) {
                "The zones are loaded"
            } else if self.snapshot.all_down.contains(&true) {
                "All services have healthy nodes or a fallback"
            } else {
                "All services have healthy nodes"
            };
            return status.into();
        };

        let mut names: BTreeSet<AffectedName> = BTreeSet::new();
        for problem in unserved().filter(|problem| problem.viewers == worst) {
            if problem.alert == AlertKind::AllDown.name() {
                names.extend(self.down_services(|group| self.analyzer.group_impact(group) == worst));
            } else if problem.alert == AlertKind::NamesDown.name() {
                let down = self.analyzer.names_down().filter(|(group, viewers)| {
                    let origin = &self.snapshot.plan.served_zones[group.route.zone as usize].origin;
                    *viewers == worst && origin.to_string() == problem.label(AlertLabel::Zone)
                });
                let groups: Vec<&NameGroup> = down.map(|(group, _)| group).collect();
                // Names that are down in both families must count once.
                let family = groups
                    .iter()
                    .map(|group| group.route.family)
                    .min()
                    .filter(|_| !worst.is_caused_by_rule());
                let format_names = |family| {
                    format_names_subject(groups.iter().copied().filter(|group| group.route.family == family))
                        .0
                };
                names.extend(family.map(format_names).map(AffectedName::new));
            } else {
                names.extend(
                    problem
                        .labels
                        .get(AlertLabel::Zone.name())
                        .map(|zone| AffectedName::new(strip_trailing_dot(zone).to_owned())),
                );
            }
        }

        let qualifier = match names.len() {
            0 => String::new(),
            // The sentence names the family that works.
            1 if matches!(worst, ViewerImpact::Ipv4Only | ViewerImpact::Ipv6Only) => {
                format!(" of {}", names.first().map_or("", |affected| &affected.name))
            }
            1 => format!(" of {}", names.first().map_or_default(ToString::to_string)),
            count if worst == ViewerImpact::DnssecBogus => format!(" of {count} zones"),
            count => format!(" of {count} services"),
        };
        format!("Clients{qualifier} {}", worst.description())
    }

    /// Returns the services with no healthy node, in the service groups whose index `include_group` accepts.
    fn down_services(&self, include_group: impl Fn(usize) -> bool) -> BTreeSet<AffectedName> {
        let plan = &self.snapshot.plan;
        let mut families: BTreeMap<u32, [Option<bool>; 2]> = BTreeMap::new();
        for (index, group) in plan.groups.iter().enumerate() {
            let family = plan.pool_kinds[usize::from(group.kind)].family;
            let is_down = self.snapshot.all_down[index] && include_group(index);
            for id in &group.services {
                families.entry(id.0).or_default()[family as usize] = Some(is_down);
            }
        }
        let affected_name = |(id, families): (u32, [Option<bool>; 2])| {
            let owner = plan.services[id as usize].owner.to_string();
            let only_family = match families {
                [Some(true), Some(false)] => Some(IpFamily::V4),
                [Some(false), Some(true)] => Some(IpFamily::V6),
                _ if families.contains(&Some(true)) => None,
                _ => return None,
            };
            Some(AffectedName { name: strip_trailing_dot(&owner).to_owned(), only_family })
        };
        families.into_iter().filter_map(affected_name).collect()
    }

    fn format_headline(&self) -> String {
        let Some(first) = warnings_and_above(self.problems).next() else {
            return match self.problems {
                [] if self.snapshot.is_warming_up => String::new(),
                [] => self.format_all_healthy(),
                [note, ..] if !note.viewers.are_viewers_served() => capitalize(&note.summary),
                [note, ..] => format!("No problems (note: {})", note.summary),
            };
        };

        let total = warnings_and_above(self.problems).count();
        let first_is = |kind: AlertKind| first.alert == kind.name();
        let explains_all_down = |problem: &ActiveProblem| {
            is_all_forced_down(problem) || problem.alert == AlertKind::VantageInDoubt.name()
        };
        let is_similar = |problem: &ActiveProblem| {
            problem.alert == first.alert || first_is(AlertKind::AllDown) && explains_all_down(problem)
        };
        let similar = warnings_and_above(self.problems).filter(|problem| is_similar(problem)).count();

        let headline = match similar {
            _ if first_is(AlertKind::AllDown) => Some(self.format_all_down()),
            1 if first_is(AlertKind::ClusterDown) => self.format_cluster_down(first),
            1 if first_is(AlertKind::NodeDown) => Some(self.format_node_down(first)),
            count if first_is(AlertKind::ClusterDown) => {
                Some(format!("{count} clusters are down or partially down"))
            }
            count if first_is(AlertKind::NodeDown) => {
                Some(format!("{count} nodes are down or partially down"))
            }
            _ => None,
        };
        match (headline, total - similar) {
            (Some(headline), 0) => headline,
            (Some(headline), 1) => format!("{headline} (+1 other problem)"),
            (Some(headline), others) => format!("{headline} (+{others} other problems)"),
            (None, _) if total == 1 => format!("1 problem: {}", first.summary),
            (None, _) => format!("{total} problems; most severe: {}", first.summary),
        }
    }

    /// Names the cause if an override or a changed check removed all nodes, or if this server may be isolated.
    fn format_all_down(&self) -> String {
        let down = self.down_services(|_| true);
        let services = match down.first() {
            Some(name) if down.len() == 1 => name.to_string(),
            _ => format!("{} services", down.len()),
        };

        if let Some(forced) = self.problems.iter().find(|problem| is_all_forced_down(problem)) {
            let target = forced.label(AlertLabel::Target);
            return format!("The `down` override for {target} removes all nodes of {services} from rotation");
        }
        if let Some(reload) = self.all_down_reload
            && self.snapshot.isolated_since.is_none()
        {
            return format!("No healthy nodes for {services}; {}", reload.describe());
        }
        match self.problems.iter().find(|problem| problem.alert == AlertKind::VantageInDoubt.name()) {
            Some(isolation) => capitalize(&isolation.summary),
            None => format!("No healthy nodes for {services}"),
        }
    }

    fn format_all_healthy(&self) -> String {
        let out =
            self.count_used_machines(|state| matches!(state, DisplayState::Drained | DisplayState::TakenOut));
        let out = if out > 0 { format!(", {out} drained or forced down") } else { String::new() };
        let starting = self.count_used_machines(|state| state == DisplayState::Starting);
        let out = if starting > 0 { format!("{out}, {starting} starting") } else { out };
        let partial = self.count_used_machines(|state| state == DisplayState::PartlyDown);
        let out = if partial > 0 { format!("{out}, {partial} partially down") } else { out };

        match self.count_used_machines(|_| true) {
            // The operator may intend to serve only zone files, or may have removed the nodes by mistake.
            // `0 nodes` would not show which.
            0 => "No problems, but no service uses any nodes; only zone file records are served".into(),
            1 => format!("No problems: 1 node, 0 down{out}"),
            count => format!("No problems: {count} nodes, 0 down{out}"),
        }
    }

    /// Counts the machines that have an accepted state in any cluster that a service uses.
    fn count_used_machines(&self, is_accepted: fn(DisplayState) -> bool) -> usize {
        let mut accepted = Vec::new();
        for (cluster, nodes) in self.snapshot.plan.inventory.clusters.iter().zip(&self.node_states) {
            for (node, state) in cluster.nodes.iter().zip(&nodes.states) {
                if nodes.is_used && is_accepted(*state) {
                    accepted.push((cluster, node));
                }
            }
        }
        count_machines(accepted.into_iter())
    }

    /// Returns `None` if the cluster is down only for one address family or some services.
    fn format_cluster_down(&self, problem: &ActiveProblem) -> Option<String> {
        let key = problem.label(AlertLabel::Cluster);
        let mut clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.node_states);
        let index = clusters.position(|(cluster, _)| *cluster.key == *key);
        let nodes = index.map_or(&[][..], |index| &self.node_states[index].states);
        if DisplayState::from_node_states(nodes) != DisplayState::Down {
            return None;
        }

        let targets = index.into_iter().flat_map(|index| &self.snapshot.pools[index].targets);
        let targets = targets.filter(|state| !state.is_starting);
        let count_healthy = |wanted: DisplayState| {
            let is_healthy = |node: &usize| {
                targets
                    .clone()
                    .filter(|state| usize::from(state.target.node) == *node)
                    .all(TargetState::is_up)
            };
            (0..nodes.len()).filter(|node| nodes[*node] == wanted).filter(is_healthy).count()
        };
        let (healthy, exclusion) = match [DisplayState::Drained, DisplayState::TakenOut].map(count_healthy) {
            [0, 0] => (0, ""),
            [drained, 0] => (drained, " but drained"),
            [0, forced_down] => (forced_down, " but forced down"),
            [drained, forced_down] => (drained + forced_down, " but drained or forced down"),
        };

        let causes: BTreeSet<String> =
            targets.filter_map(|state| Some(state.health.cause()?.to_string())).collect();
        let others = if causes.len() > 1 { ", among other errors" } else { "" };
        let cause = causes.first().map_or_else(String::new, |first| format!(" ({first}{others})"));
        let started = nodes.iter().filter(|state| **state != DisplayState::Starting).count();
        Some(format!("Cluster {key} is down: {healthy}/{started} nodes healthy{exclusion}{cause}"))
    }

    fn format_node_down(&self, problem: &ActiveProblem) -> String {
        let [cluster, node] = [AlertLabel::Cluster, AlertLabel::Node].map(|label| problem.label(label));
        let targets = self.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        let mut down = targets.filter(|target_state| {
            let key = &target_state.target.spec.key;
            (&*key.cluster, &*key.node) == (cluster, node) && target_state.effective_verdict == Verdict::Down
        });
        if down.clone().next().is_some()
            && down.all(|target_state| target_state.health.status.is_partially_failing())
        {
            return format!("Node {cluster}/{node} is failing intermittently and was removed from rotation");
        }
        let mut clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.node_states);
        let state =
            clusters.find(|(candidate, _)| *candidate.key == *cluster).and_then(|(candidate, nodes)| {
                Some(nodes.states[candidate.nodes.iter().position(|candidate| *candidate.key == *node)?])
            });
        format!("Node {cluster}/{node} is {}", state.unwrap_or(DisplayState::Down).display_name())
    }
}

fn strip_trailing_dot(name: &str) -> &str {
    name.trim_suffix('.')
}

/// A service or zone that a summary names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct AffectedName {
    name: String,
    /// The family that is down, if the other one works.
    only_family: Option<IpFamily>,
}

impl AffectedName {
    fn new(name: String) -> AffectedName {
        AffectedName { name, only_family: None }
    }
}

impl fmt::Display for AffectedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.only_family.map_or(Ok(()), |family| write!(f, " over {}", family.name()))
    }
}

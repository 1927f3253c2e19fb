//! Summarizes the current problems as an ordered list with their viewer impact, plus a headline. The
//! dashboard, `status`, `top`, `/status` and the systemd status line all show this summary.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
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
use crate::topology::cluster::{ClusterId, IpFamily, OverrideKind};
use crate::topology::machines::{count_machines, count_sites};

/// One current problem. Conditions that differ only in address, family or check are merged into one problem, and so
/// are the roles of a machine or of a site that is down. The `cluster` label then names the site.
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
    /// See [`AlertCondition::is_noncritical`].
    #[serde(rename = "noncritical", skip_serializing_if = "std::ops::Not::not")]
    pub is_noncritical: bool,
}

impl ActiveProblem {
    pub fn from_alert(alert: &Alert, stage: AlertStage, viewers: ViewerImpact) -> ActiveProblem {
        let Alert { identity: AlertKey { kind, labels }, summary, since, region, .. } = alert;
        ActiveProblem {
            alert: kind.name().into(),
            severity: alert.severity(),
            labels: labels.iter().map(|(label, value)| (label.name().into(), Arc::clone(value))).collect(),
            region: region.clone(),
            summary: summary.clone(),
            viewers,
            since: format_rfc3339(*since),
            stage,
            more: Vec::new(),
            is_noncritical: alert.is_noncritical,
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

    /// Keeps the worse impact and severity, the earlier start time and both summaries, and is firing if either is. `key` is the
    /// [`problem_key`] of both.
    fn merge(&mut self, other: ActiveProblem, key: &AlertKey) {
        if self.label(AlertLabel::Cluster) != other.label(AlertLabel::Cluster)
            && let Some(site) = key.label(AlertLabel::Cluster)
        {
            self.labels.insert(AlertLabel::Cluster.name().into(), Arc::clone(site));
        }
        self.viewers = self.viewers.max(other.viewers);
        self.severity = self.severity.max(other.severity);
        self.is_noncritical &= other.is_noncritical;
        if other.since < self.since {
            self.since = other.since;
        }
        if other.stage == AlertStage::Firing {
            self.stage = AlertStage::Firing;
        }
        self.more.push(other.summary);
    }
}

/// Returns the same key for the conditions that form one [`ActiveProblem`].
fn problem_key(condition: &AlertCondition) -> AlertKey {
    let key = &condition.identity;
    let spans_roles = key.label(AlertLabel::Node).is_some()
        || condition.facts.as_ref().is_some_and(|facts| facts.is_site_down());

    let mut labels = Vec::new();
    for (label, value) in &key.labels {
        match (label, &condition.place) {
            (AlertLabel::Family | AlertLabel::Address | AlertLabel::Check, _) => {}
            (AlertLabel::Cluster, Some(affected)) if spans_roles => {
                labels.push((*label, Arc::clone(affected.site_key())));
            }
            _ => labels.push((*label, Arc::clone(value))),
        }
    }
    AlertKey { kind: key.kind, labels }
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
        ProblemSummary::from_analyzer(&ViewerImpactAnalyzer::new(snapshot), conditions, stages)
    }

    pub(super) fn from_analyzer<'c>(
        analyzer: &ViewerImpactAnalyzer<'_>,
        conditions: impl IntoIterator<Item = &'c AlertCondition>,
        stages: &AlertStages,
    ) -> ProblemSummary {
        let snapshot = analyzer.snapshot;
        let mut problems: Vec<ActiveProblem> = Vec::new();
        let mut index_by_key: HashMap<AlertKey, usize> = HashMap::new();
        let mut outages: HashMap<AlertKey, Vec<AlertText<'_>>> = HashMap::new();
        let mut all_down_reloads = BTreeSet::new();

        for condition in conditions.into_iter().filter(|condition| !condition.is_inhibited) {
            if OUTAGE_KINDS.contains(&condition.identity.kind) {
                outages.entry(problem_key(condition)).or_default().push(condition.text());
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
            match index_by_key.entry(problem_key(condition)) {
                Entry::Occupied(entry) => problems[*entry.get()].merge(problem, entry.key()),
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
            analyzer,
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

    /// Returns whether an alert is critical, or clients of a critical service may get no healthy node.
    pub fn is_critical(&self) -> bool {
        self.problems.iter().any(|problem| {
            problem.severity == AlertSeverity::Critical
                || !problem.is_noncritical && !problem.viewers.are_viewers_served()
        })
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
            _ if first_is(AlertKind::ClusterDown) => {
                let count = self.count_down_sites();
                (count > 1).then(|| format!("{count} clusters are down or partially down"))
            }
            _ if first_is(AlertKind::NodeDown) => Some(match self.count_down_machines() {
                0 | 1 => self.format_node_down(first),
                count => format!("{count} nodes are down or partially down"),
            }),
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

    /// Returns the `cluster` and `node` labels of the problems of one kind.
    fn find_subjects(&self, kind: AlertKind) -> HashSet<(&str, &str)> {
        let problems = self.problems.iter().filter(|problem| problem.alert == kind.name());
        problems
            .map(|problem| (problem.label(AlertLabel::Cluster), problem.label(AlertLabel::Node)))
            .collect()
    }

    fn count_down_sites(&self) -> usize {
        let down = self.find_subjects(AlertKind::ClusterDown);
        count_sites(self.snapshot.plan.inventory.clusters.iter().filter(|cluster| {
            down.contains(&(&*cluster.key, "")) || down.contains(&(&**cluster.site_key(), ""))
        }))
    }

    fn count_down_machines(&self) -> usize {
        let down = self.find_subjects(AlertKind::NodeDown);
        count_machines(self.snapshot.plan.inventory.nodes().filter(|(cluster, node)| {
            down.contains(&(&*cluster.key, &*node.key)) || down.contains(&(&**cluster.site_key(), &*node.key))
        }))
    }

    /// Returns the cluster `name`, or the parts of the site `name`, as far as services use them.
    fn find_used_clusters(&self, name: &str) -> Vec<ClusterId> {
        let inventory = &self.snapshot.plan.inventory;
        let named = inventory.ids().filter(|id| inventory.cluster(*id).has_name(name));
        named.filter(|id| self.node_states[usize::from(id.0)].is_used).collect()
    }

    /// Returns `None` if the cluster is down only for one address family or some services.
    fn format_cluster_down(&self, problem: &ActiveProblem) -> Option<String> {
        let key = problem.label(AlertLabel::Cluster);
        let mut states = Vec::new();
        let mut causes = BTreeSet::new();
        let mut started = HashSet::new();
        let mut healthy_but_drained = HashSet::new();
        let mut healthy_but_forced_down = HashSet::new();
        for id in self.find_used_clusters(key) {
            let targets = self.snapshot.pools[id].targets.iter().filter(|target| !target.is_starting);
            causes.extend(targets.clone().filter_map(|target| Some(target.health.cause()?.to_string())));

            for (index, node) in self.snapshot.plan.inventory.cluster(id).nodes.iter().enumerate() {
                let state = self.node_states[usize::from(id.0)].states[index];
                states.push(state);
                if state != DisplayState::Starting {
                    started.insert(&node.key);
                }

                let mut own_targets =
                    targets.clone().filter(|target| usize::from(target.target.node) == index);
                let is_healthy = own_targets.all(TargetState::is_up);
                if is_healthy && state == DisplayState::Drained {
                    healthy_but_drained.insert(&node.key);
                } else if is_healthy && state == DisplayState::TakenOut {
                    healthy_but_forced_down.insert(&node.key);
                }
            }
        }
        if DisplayState::from_node_states(&states) != DisplayState::Down {
            return None;
        }

        let healthy = healthy_but_drained.union(&healthy_but_forced_down).count();
        let exclusion = match (healthy_but_drained.len(), healthy_but_forced_down.len()) {
            (0, 0) => "",
            (_, 0) => " but drained",
            (0, _) => " but forced down",
            _ => " but drained or forced down",
        };
        let others = if causes.len() > 1 { ", among other errors" } else { "" };
        let cause = causes.first().map_or_else(String::new, |first| format!(" ({first}{others})"));
        Some(format!("Cluster {key} is down: {healthy}/{} nodes healthy{exclusion}{cause}", started.len()))
    }

    fn format_node_down(&self, problem: &ActiveProblem) -> String {
        let cluster = problem.label(AlertLabel::Cluster);
        let node = problem.label(AlertLabel::Node);
        let ids = self.find_used_clusters(cluster);

        let targets = ids.iter().flat_map(|id| &self.snapshot.pools[*id].targets);
        let mut down = targets.filter(|target_state| {
            *target_state.target.spec.key.node == *node && target_state.effective_verdict == Verdict::Down
        });
        if down.clone().next().is_some()
            && down.all(|target_state| target_state.health.status.is_partially_failing())
        {
            return format!("Node {cluster}/{node} is failing intermittently and was removed from rotation");
        }

        let mut states = Vec::new();
        for id in &ids {
            let nodes = &self.snapshot.plan.inventory.cluster(*id).nodes;
            if let Some(index) = nodes.iter().position(|candidate| *candidate.key == *node) {
                states.push(self.node_states[usize::from(id.0)].states[index]);
            }
        }
        format!("Node {cluster}/{node} is {}", DisplayState::from_node_states(&states).display_name())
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

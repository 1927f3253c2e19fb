//! Builds the sentences about outages from facts. An outage has an alert for each health check and address family, but
//! is stated once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::base::text::{format_count, format_time_span};
use crate::observability::alert::condition::{AlertKey, AlertKind, AlertLabel};
use crate::topology::cluster::IpFamily;

/// The kinds of alerts that have [`OutageFacts`].
pub(crate) const OUTAGE_KINDS: [AlertKind; 3] =
    [AlertKind::AllDown, AlertKind::ClusterDown, AlertKind::ClusterShort];
/// Starts the summary of an alert that a drill has caused.
pub(crate) const DRILL_PREFIX: &str = "this is a drill: ";
const SHARED_CAUSE_HINT: &str = "the nodes respond but fail alike, so check the last configuration change, or a shared monitor stream, certificate or backend";
const MAX_NAMED_DESTINATIONS: usize = 5;
/// How many services or clusters a title names. A phone call or a text message has only the title.
pub(crate) const MAX_TITLE_NAMES: usize = 3;

/// What an alert about a failed cluster or service says. Its labels have the address family and the health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageFacts {
    /// Such as "cluster sin".
    pub subject: String,
    pub is_plural: bool,
    /// Such as "service ingest.example.com". Set if the cluster still works for other services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<String>,
    /// Set if the subject is services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_services: Option<DownServices>,
    /// Set if the cluster is down, and services use several parts of its site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<OutageSite>,
    pub state: OutageState,
    /// The number of nodes in the cluster, or in the site if that is down, that have an address of the family.
    pub node_count: usize,
    /// The most common error, as one line.
    pub cause: Option<String>,
    pub has_other_causes: bool,
    /// Whether at least half of the nodes respond, and fail at the same step of their probes.
    #[serde(default)]
    pub has_shared_cause: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reload: Option<OutageReload>,
    pub effect: OutageEffect,
    /// The clusters that take over according to the rankings, each with its percentage of the clients.
    pub destinations: Vec<(Arc<str>, u32)>,
    pub traffic: Option<OutageTraffic>,
    /// Whether a drill is failing any of the addresses.
    pub is_drill: bool,
    /// Set once the alert has resolved.
    pub end: Option<OutageEnd>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutageState {
    NoHealthyCluster,
    NoHealthyNode,
    OnlyDrainedNodes,
    OnlyForcedDownNodes,
    /// `required` is 0 if the cluster stays in rotation.
    TooFewNodes {
        available: usize,
        required: usize,
        unavailable: Vec<Arc<str>>,
    },
}

/// Services that have the same clusters, all of which are down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownServices {
    /// The first [`MAX_TITLE_NAMES`].
    pub names: Vec<String>,
    pub count: usize,
    pub cluster_count: usize,
}

/// The [site](crate::topology::cluster::Cluster::part_of) of a part that is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageSite {
    /// Such as "cluster sin", for the part `sin-edge`.
    pub subject: String,
    pub part: Arc<str>,
    /// The number of parts that services use.
    pub part_count: usize,
    /// Whether all of those parts are down.
    pub is_down: bool,
}

/// The reload with which an outage began, because it changed a health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutageReload {
    /// The abbreviated commit ID.
    pub commit: Option<String>,
    pub can_roll_back: bool,
}

impl OutageReload {
    pub(crate) fn describe(&self) -> String {
        let subject = self.commit.as_ref().map_or_else(|| "a reload".into(), |id| format!("commit {id}"));
        let hint = if self.can_roll_back { " (see `steerdns rollback`)" } else { "" };
        format!("the outage began when {subject} changed the health check{hint}")
    }
}

/// What becomes of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutageEffect {
    None,
    FailedOver,
    FailsOverWherePossible,
    SomeStranded,
    Fallback,
    FailOpen,
    NoAddresses,
    Ipv4Only,
    Ipv6Only,
    /// Other clusters serve the clients, and none of the unavailable nodes has ever had any.
    NeverUp,
}

/// The share of traffic that a cluster had before it failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutageTraffic {
    /// Such as "46.0% of queries".
    pub share: String,
    /// A clause that says where its queries now go. It replaces the prediction from the rankings.
    pub measured: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageEnd {
    pub duration: Duration,
    /// An alert also resolves if the failed cluster is drained, forced up or removed.
    pub is_back: bool,
}

/// Drops facts that a later release has written and this one cannot read. The alert's summary then stands.
pub(crate) fn deserialize_known_facts<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Arc<OutageFacts>>, D::Error> {
    Ok(OutageFacts::deserialize(&serde_json::Value::deserialize(input)?).ok().map(Arc::new))
}

/// An alert's key, summary and facts.
pub(crate) type AlertText<'a> = (&'a AlertKey, &'a str, Option<&'a OutageFacts>);

/// The parts whose alerts resolve together, by the subject of their site and by whether they are back.
type EndedParts<'a> = BTreeMap<(&'a str, bool), BTreeSet<&'a str>>;

/// The alerts that one sentence states.
struct Outage<'a> {
    /// The key of any of the alerts.
    key: &'a AlertKey,
    subject: &'a str,
    families: BTreeSet<IpFamily>,
    /// By health check. The name is empty for a service.
    facts: BTreeMap<&'a str, Vec<&'a OutageFacts>>,
}

impl OutageFacts {
    pub fn summary(&self, key: &AlertKey) -> String {
        let families = family_of(key).into_iter().collect();
        let subject = self.choose_subject(&EndedParts::new());
        Outage { key, subject, families, facts: BTreeMap::from([(check_of(key), vec![self])]) }.describe()
    }

    pub(crate) fn is_only_drill(&self) -> bool {
        self.is_drill && self.cause.is_none()
    }

    pub(crate) fn is_site_down(&self) -> bool {
        self.site.as_ref().is_some_and(|site| site.is_down)
    }

    /// Returns whether the cluster or its site is down for only some services or roles.
    pub(crate) fn is_partial(&self) -> bool {
        self.services.is_some() || self.site.as_ref().is_some_and(|site| !site.is_down)
    }

    /// Names the site if the statement is true of all its parts.
    fn choose_subject(&self, ended_parts: &EndedParts<'_>) -> &str {
        let Some(site) = &self.site else { return &self.subject };
        let is_about_site = match self.end {
            Some(end) => {
                ended_parts.get(&(&*site.subject, end.is_back)).map_or(0, BTreeSet::len) >= site.part_count
            }
            None => site.is_down,
        };
        if is_about_site { &site.subject } else { &self.subject }
    }

    /// Alerts share a sentence only if these facts are equal. It lists the others.
    fn common_part<'a>(&'a self, subject: &'a str) -> impl Ord + Copy {
        // A resolution names health checks instead of services, and a site's sentence lists the traffic of each part.
        let services = if self.end.is_none() { self.services.as_deref() } else { None };
        let traffic = if *subject == *self.subject { self.traffic.as_ref() } else { None };
        (
            subject,
            services,
            &self.state,
            self.effect,
            traffic,
            &self.reload,
            self.is_drill,
            self.is_only_drill(),
            self.end.map(|end| end.is_back),
        )
    }
}

/// Returns a subject such as "service a", "services a, b" or "services a, b, c and 5 more". `count` includes those that
/// `names` omits, and `noun` is singular.
pub(crate) fn format_subject(noun: &str, names: &[String], count: usize) -> String {
    let named = &names[..names.len().min(MAX_TITLE_NAMES)];
    let plural = if count > 1 { "s" } else { "" };
    match count.saturating_sub(named.len()) {
        0 => format!("{noun}{plural} {}", named.join(", ")),
        more => format!("{noun}{plural} {} and {more} more", named.join(", ")),
    }
}

/// Returns the cause, the reload and the effect of several outages, each only if it is the same for all. The text
/// continues a sentence.
pub(crate) fn describe_shared_facts(alerts: &[AlertText<'_>]) -> String {
    let all: Option<Vec<&OutageFacts>> = alerts.iter().map(|(_, _, facts)| *facts).collect();
    let all = all.unwrap_or_default();
    let Some(first) = all.first().copied() else { return String::new() };

    let mut text = String::new();
    if let Some(cause) = &first.cause
        && all.iter().all(|facts| facts.cause == first.cause && !facts.has_other_causes)
    {
        text += &format!(" ({cause})");
    }
    if let Some(reload) = &first.reload
        && all.iter().all(|facts| facts.reload == first.reload)
    {
        text += &format!("; {}", reload.describe());
    }
    if all.iter().all(|facts| facts.effect == first.effect)
        && let Some(effect) = describe_effect(first.effect, all.iter().copied())
    {
        text += &format!("; {effect}");
    }
    text
}

fn format_checks(checks: &[&str]) -> Option<String> {
    let plural = if checks.len() > 1 { "s" } else { "" };
    (!checks.is_empty()).then(|| format!("health check{plural} \"{}\"", checks.join("\", \"")))
}

pub(crate) fn family_of(key: &AlertKey) -> Option<IpFamily> {
    IpFamily::from_label(key.label(AlertLabel::Family)?)
}

fn check_of(key: &AlertKey) -> &str {
    key.label(AlertLabel::Check).map_or("", |check| check)
}

/// Returns one sentence for each outage, with the index of its first alert. Checks that fail in different families
/// remain separate, and an alert without facts keeps its summary.
pub(crate) fn merge_alerts<'a>(alerts: impl Iterator<Item = AlertText<'a>>) -> Vec<(usize, String)> {
    let alerts: Vec<AlertText<'a>> = alerts.collect();
    let ended_parts = find_ended_parts(&alerts);

    let mut sentences = Vec::new();
    let mut by_check = BTreeMap::new();
    let mut outages = BTreeMap::new();
    for (index, (key, summary, facts)) in alerts.iter().copied().enumerate() {
        let Some(facts) = facts else {
            sentences.push((index, summary.to_owned()));
            continue;
        };
        let subject = facts.choose_subject(&ended_parts);
        let entry = by_check.entry((facts.common_part(subject), check_of(key)));
        let (_, _, _, families, all) = entry.or_insert((index, key, subject, BTreeSet::new(), Vec::new()));
        families.extend(family_of(key));
        all.push(facts);
    }
    for ((common, check), (index, key, subject, families, facts)) in by_check {
        let new = (index, Outage { key, subject, families: families.clone(), facts: BTreeMap::new() });
        let (first, outage) = outages.entry((common, families)).or_insert(new);
        *first = index.min(*first);
        outage.facts.insert(check, facts);
    }
    sentences.extend(outages.into_values().map(|(index, outage)| (index, outage.describe())));
    sentences.sort_unstable();
    sentences
}

fn find_ended_parts<'a>(alerts: &[AlertText<'a>]) -> EndedParts<'a> {
    let mut ended_parts = EndedParts::new();
    for facts in alerts.iter().filter_map(|(_, _, facts)| *facts) {
        if let (Some(site), Some(end)) = (&facts.site, facts.end) {
            ended_parts.entry((&*site.subject, end.is_back)).or_default().insert(&*site.part);
        }
    }
    ended_parts
}

impl Outage<'_> {
    fn all_facts(&self) -> impl Iterator<Item = &OutageFacts> {
        self.facts.values().flatten().copied()
    }

    fn describe(&self) -> String {
        let Some(common) = self.all_facts().next() else { return String::new() };
        let families = self.families.iter().map(|family| family.name()).collect::<Vec<_>>().join(" and ");
        let drill = if common.is_only_drill() { DRILL_PREFIX } else { "" };
        let subject = self.subject;
        let subject_is = format!("{drill}{subject} {}", if common.is_plural { "are" } else { "is" });

        if let Some(end) = self.all_facts().filter_map(|facts| facts.end).max_by_key(|end| end.duration) {
            let checks: Vec<&str> = self.facts.keys().copied().filter(|check| !check.is_empty()).collect();
            let checks = format_checks(&checks).map(|checks| format!(" ({checks})")).unwrap_or_default();
            let duration = format_time_span(end.duration) + &checks;
            return match end.is_back {
                true => format!("{subject_is} back up for {families} after {duration}"),
                false => format!(
                    "{subject_is} no longer alerting for {families} after {duration}, without a return to normal service"
                ),
            };
        }

        let causes = self.describe_causes();
        let services =
            common.services.as_ref().map(|services| format!("{services} over ")).unwrap_or_default();
        let down = |state: &str| format!("{subject_is} down for {services}{families}: {state}{causes}");
        let problem = match &common.state {
            OutageState::NoHealthyCluster => down("no healthy nodes in any cluster"),
            OutageState::NoHealthyNode => down(&format!(
                "0/{} nodes healthy",
                self.all_facts().map(|facts| facts.node_count).max().unwrap_or(0)
            )),
            OutageState::OnlyDrainedNodes => down("only drained nodes are healthy"),
            OutageState::OnlyForcedDownNodes => down("only nodes that are forced down are healthy"),
            OutageState::TooFewNodes { available, required: 0, unavailable } => format!(
                "{drill}{subject} has too few healthy nodes for {families}: all of its clients go to {available} of {}\
                 {causes}; unavailable nodes: {}",
                format_count(available + unavailable.len(), "node"),
                unavailable.join(", ")
            ),
            OutageState::TooFewNodes { available, required, unavailable } => format!(
                "{drill}{subject} has too few healthy nodes for {families}: {available} available, {}{causes}; \
                 unavailable nodes: {}",
                if available < required {
                    format!("{required} required")
                } else {
                    "with too little weight".into()
                },
                if unavailable.is_empty() { "none".into() } else { unavailable.join(", ") }
            ),
        };

        let also_drill =
            (common.is_drill && !common.is_only_drill()).then(|| "a drill is also running".to_owned());
        let reload = common.reload.as_ref().map(OutageReload::describe);
        let needs_hint = reload.is_none() && self.all_facts().all(|facts| facts.has_shared_cause);
        let hint = needs_hint.then(|| SHARED_CAUSE_HINT.to_owned());

        [
            Some(problem),
            reload,
            self.describe_unmeasured_effect(common),
            self.describe_traffic(),
            hint,
            also_drill,
        ]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join("; ")
    }

    /// Returns a text such as ` (health check "a", connect: refused; health checks "b", "c", status: 503)`.
    fn describe_causes(&self) -> String {
        let mut checks_by_causes: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (check, all) in &self.facts {
            let causes: BTreeSet<&str> = all.iter().filter_map(|facts| facts.cause.as_deref()).collect();
            let others =
                if all.iter().any(|facts| facts.has_other_causes) { ", among other errors" } else { "" };
            let causes = causes.into_iter().collect::<Vec<_>>().join(" and ") + others;
            checks_by_causes
                .entry(causes)
                .or_default()
                .extend(Some(*check).filter(|check| !check.is_empty()));
        }
        let describe = |(causes, checks): (String, Vec<&str>)| {
            let checks = format_checks(&checks);
            checks
                .into_iter()
                .chain(Some(causes).filter(|causes| !causes.is_empty()))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let text = checks_by_causes.into_iter().map(describe).collect::<Vec<_>>().join("; ");
        if text.is_empty() { text } else { format!(" ({text})") }
    }

    /// Returns a clause for each cluster whose share is known.
    fn describe_traffic(&self) -> Option<String> {
        let cluster: &str = self.key.label(AlertLabel::Cluster).map_or(self.subject, |cluster| &**cluster);
        let mut clauses: BTreeMap<&str, String> = BTreeMap::new();
        for facts in self.all_facts() {
            let Some(OutageTraffic { share, measured }) = &facts.traffic else { continue };
            let name = facts.site.as_ref().map_or(cluster, |site| &*site.part);
            let measured = measured.as_ref().map(|clause| format!(", {clause}")).unwrap_or_default();
            clauses.insert(name, format!("{name} had {share}{measured}"));
        }
        clauses.into_values().reduce(|text, clause| format!("{text}; {clause}"))
    }

    fn describe_unmeasured_effect(&self, common: &OutageFacts) -> Option<String> {
        let is_measured = self
            .all_facts()
            .all(|facts| facts.traffic.as_ref().is_some_and(|traffic| traffic.measured.is_some()));
        match common.effect {
            OutageEffect::FailedOver | OutageEffect::FailsOverWherePossible if is_measured => None,
            effect => describe_effect(effect, self.all_facts()),
        }
    }
}

fn describe_effect<'f>(effect: OutageEffect, all: impl Iterator<Item = &'f OutageFacts>) -> Option<String> {
    let text = match effect {
        OutageEffect::None => return None,
        OutageEffect::FailedOver => return Some(describe_destinations(all)),
        OutageEffect::FailsOverWherePossible => "traffic fails over where possible",
        OutageEffect::SomeStranded => "some clients have no healthy cluster to fail over to",
        OutageEffect::Fallback => "traffic has failed over to the fallback cluster",
        OutageEffect::FailOpen => "serving unhealthy nodes (fail open)",
        OutageEffect::NoAddresses => "no addresses are served",
        OutageEffect::Ipv4Only => "clients must fall back to IPv4",
        OutageEffect::Ipv6Only => "clients must fall back to IPv6",
        OutageEffect::NeverUp => "these nodes have not been up since they were added",
    };
    Some(text.into())
}

/// The largest comes first.
fn describe_destinations<'f>(all: impl Iterator<Item = &'f OutageFacts>) -> String {
    let mut totals: BTreeMap<&str, u32> = BTreeMap::new();
    for (cluster, percent) in all.flat_map(|facts| &facts.destinations) {
        let total = totals.entry(cluster).or_default();
        *total = total.saturating_add(*percent);
    }

    let mut clusters: Vec<&str> = totals.keys().copied().collect();
    clusters.sort_by_key(|cluster| std::cmp::Reverse(totals[cluster]));
    match clusters.len() {
        0 => "other clusters are serving all traffic".into(),
        1..=MAX_NAMED_DESTINATIONS => format!("traffic has failed over to {}", clusters.join(", ")),
        _ => format!(
            "traffic has failed over to several clusters, including {}",
            clusters[..MAX_NAMED_DESTINATIONS].join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHECKS: [&str; 3] = ["check-a", "check-b", "check-c"];
    const CAUSES: [&str; 3] = ["cause-a", "cause-b", "cause-c"];
    const NODES: [&str; 2] = ["node-a", "node-b"];
    const DESTINATIONS: [&str; 3] = ["dest-a", "dest-b", "dest-c"];

    fn any_facts() -> impl Strategy<Value = OutageFacts> {
        let parts = (
            prop::sample::select(&CAUSES[..]),
            prop::option::of(prop::sample::select(&NODES[..])),
            prop::sample::subsequence(&DESTINATIONS[..], 0..=2),
        );
        parts.prop_map(|(cause, node, destinations)| OutageFacts {
            subject: "cluster sin".into(),
            is_plural: false,
            services: None,
            down_services: None,
            site: None,
            state: node.map_or(OutageState::NoHealthyNode, |node| OutageState::TooFewNodes {
                available: 1,
                required: 2,
                unavailable: vec![node.into()],
            }),
            node_count: 2,
            cause: Some(cause.into()),
            has_other_causes: false,
            has_shared_cause: false,
            reload: None,
            effect: OutageEffect::FailedOver,
            destinations: destinations.into_iter().map(|cluster| (cluster.into(), 50)).collect(),
            traffic: None,
            is_drill: false,
            end: None,
        })
    }

    proptest! {
        #[test]
        fn sentence_states_exactly_the_facts_of_its_own_alerts(all in prop::collection::vec(prop::option::of(any_facts()), 6)) {
            let keys = CHECKS.iter().flat_map(|check| IpFamily::ALL.map(|family| AlertKey {
                kind: AlertKind::ClusterDown,
                labels: vec![(AlertLabel::Family, family.label().into()), (AlertLabel::Check, (*check).into())],
            }));
            let alerts: Vec<(AlertKey, OutageFacts)> = keys.zip(all).filter_map(|(key, facts)| Some((key, facts?))).collect();
            let sentences = merge_alerts(alerts.iter().map(|(key, facts)| (key, "", Some(facts))));
            let mut stated = 0;
            for (_, sentence) in &sentences {
                let is_own = |(key, _): &&(AlertKey, OutageFacts)| {
                    sentence.contains(check_of(key)) && sentence.contains(family_of(key).unwrap().name())
                };
                let own: Vec<String> = alerts.iter().filter(is_own).map(|(key, facts)| facts.summary(key)).collect();
                stated += own.len();
                for word in CAUSES.iter().chain(&NODES).chain(&DESTINATIONS) {
                    prop_assert_eq!(sentence.contains(word), own.iter().any(|summary| summary.contains(word)), "{}", sentence);
                }
                // Each cause follows only checks that have it.
                for clause in sentence.split(['(', ';', ')']) {
                    for (check, cause) in CHECKS.iter().flat_map(|check| CAUSES.map(|cause| (check, cause))) {
                        let has_both = |text: &str| text.contains(check) && text.contains(cause);
                        prop_assert!(!has_both(clause) || own.iter().any(|summary| has_both(summary)), "{}", sentence);
                    }
                }
            }
            prop_assert_eq!(stated, alerts.len());
        }
    }

    #[test]
    fn alert_with_unknown_facts_keeps_its_summary() {
        let json = r#"{"identity": {"kind": "AllDown", "labels": []}, "summary": "text", "since": {"secs": 0, "nanos": 0},
                       "region": null, "facts": {"state": "New"}}"#;
        let alert: crate::observability::alert::notification::Alert = serde_json::from_str(json).unwrap();
        assert_eq!(merge_alerts([alert.text()].into_iter()), [(0, "text".to_owned())]);
    }
}

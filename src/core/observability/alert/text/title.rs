//! Names the services or clusters of a notification that is about several outages.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::outage::{AlertText, DownServices, describe_shared_facts, family_of, format_subject};
use crate::observability::alert::condition::{AlertCondition, AlertKind, AlertLabel};
use crate::topology::cluster::IpFamily;

/// The services or clusters of some alerts.
pub(crate) struct TitleSubject {
    noun: &'static str,
    /// The most important first, each with the address families of its alerts.
    names: Vec<(String, BTreeSet<IpFamily>)>,
    /// Includes the services that the alerts only count.
    count: usize,
}

impl TitleSubject {
    /// Returns `None` if an alert is about something else, such as a node. `conditions` are all of one kind.
    pub(crate) fn from_conditions(conditions: &[&AlertCondition]) -> Option<TitleSubject> {
        match conditions.first()?.identity.kind {
            AlertKind::AllDown => TitleSubject::from_services(conditions),
            _ => TitleSubject::from_clusters(conditions),
        }
    }

    /// The services with the most clusters come first.
    fn from_services(conditions: &[&AlertCondition]) -> Option<TitleSubject> {
        let mut groups: Vec<(&DownServices, Option<IpFamily>)> = Vec::new();
        for condition in conditions {
            groups.push((condition.facts.as_ref()?.down_services.as_ref()?, family_of(&condition.identity)));
        }
        groups.sort_by_key(|(services, _)| Reverse(services.cluster_count));

        let mut subject = TitleSubject { noun: "service", names: Vec::new(), count: 0 };
        let mut counts: BTreeMap<Option<IpFamily>, usize> = BTreeMap::new();
        for (services, family) in groups {
            *counts.entry(family).or_default() += services.count;
            for name in &services.names {
                subject.add_name(name.clone(), family);
            }
        }
        subject.count = counts.into_values().fold(subject.count, usize::max);
        Some(subject)
    }

    fn from_clusters(conditions: &[&AlertCondition]) -> Option<TitleSubject> {
        let mut subject = TitleSubject { noun: "cluster", names: Vec::new(), count: 0 };
        for condition in conditions {
            subject.add_name(name_cluster(condition)?, family_of(&condition.identity));
        }
        subject.names.sort();
        Some(subject)
    }

    fn add_name(&mut self, name: String, family: Option<IpFamily>) {
        match self.names.iter().position(|(known, _)| *known == name) {
            Some(index) => self.names[index].1.extend(family),
            None => self.names.push((name, family.into_iter().collect())),
        }
        self.count = self.names.len();
    }

    /// Returns a text such as "clusters a, b are down for IPv4", given the `state` "down".
    pub(crate) fn describe_state(&self, state: &str) -> String {
        let all_families: BTreeSet<IpFamily> =
            self.names.iter().flat_map(|(_, families)| families.iter().copied()).collect();
        let only_family = if all_families.len() == 1 { all_families.first() } else { None };

        let mut names = Vec::new();
        for (name, families) in &self.names {
            let is_exception = all_families.len() > 1 && !families.contains(&IpFamily::V4);
            names.push(if is_exception { format!("{name} (IPv6)") } else { name.clone() });
        }

        let verb = if self.count > 1 { "are" } else { "is" };
        let family = only_family.map(|family| format!(" for {}", family.name())).unwrap_or_default();
        format!("{} {verb} {state}{family}", format_subject(self.noun, &names, self.count))
    }

    /// Like [`TitleSubject::describe_state`], followed by what the firing `conditions` have in common.
    pub(crate) fn describe_problem(&self, state: &str, conditions: &[&AlertCondition]) -> String {
        let alerts: Vec<AlertText<'_>> = conditions.iter().map(|condition| condition.text()).collect();
        format!("{}{}", self.describe_state(state), describe_shared_facts(&alerts))
    }
}

/// Returns a text such as "sin", "sin-ingest" or "sin (service ingest.example.com)".
fn name_cluster(condition: &AlertCondition) -> Option<String> {
    let affected = condition.place.as_ref()?;
    if condition.identity.label(AlertLabel::Node).is_some() {
        return None;
    }

    let Some(facts) = &condition.facts else { return Some(affected.cluster.to_string()) };
    Some(match &facts.services {
        Some(services) => format!("{} ({services})", affected.cluster),
        None if facts.is_site_down() => affected.site_key().to_string(),
        None => affected.cluster.to_string(),
    })
}

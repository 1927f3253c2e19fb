//! Combines the choices of names, records and datacentres of which one refers to another.

use super::draft::{Rule, Site};
use crate::places::geo::location::Prefix;
use crate::steering::rules::ClientMatch;

/// The most rules of a combined choice: those of its parts multiply.
pub(super) const RULES_MAX: usize = 1000;

/// Sites, and which clients get which. The first rule that matches a client decides; a client that matches none gets no answer.
#[derive(Clone, Debug, Default)]
pub(super) struct Choice {
    pub(super) sites: Vec<Site>,
    pub(super) rules: Vec<Rule>,
}

impl Choice {
    /// Every client gets the first of these sites that is up.
    pub(super) fn ordered(sites: Vec<Site>) -> Choice {
        let rules = if sites.is_empty() {
            Vec::new()
        } else {
            vec![Rule::ordered(ClientMatch::default(), 0..sites.len())]
        };
        Choice { sites, rules }
    }

    /// Every client gets the nearest of these choices, each of which is the same for all clients. The sites on which a choice itself falls
    /// back come after the first ones of all.
    pub(super) fn nearest(choices: Vec<Choice>) -> Choice {
        let (mut all, mut groups) = (Choice::default(), Vec::<Vec<usize>>::new());
        for choice in choices {
            for (at, group) in all.taken(choice).into_iter().take(1).flat_map(|rule| rule.sites).enumerate() {
                groups.resize(groups.len().max(at + 1), Vec::new());
                groups[at].extend(group);
            }
        }
        all.rules.extend((!all.sites.is_empty()).then(|| Rule { sites: groups, ..Rule::default() }));
        all
    }

    /// Whether one rule holds for all clients.
    pub(super) fn is_for_all(&self) -> bool {
        self.rules.len() == 1 && self.rules[0].from == ClientMatch::default()
    }

    /// Appends the sites of `next` to those of each rule: they answer when all before them are down.
    pub(super) fn then(&mut self, next: Choice) {
        let next = self.taken(next);
        if self.rules.is_empty() {
            self.rules = next;
            return;
        }
        let mut rules: Vec<Rule> = both(&self.rules, &next).take(RULES_MAX).collect();
        // A client that matches no rule of `next` keeps the sites that it had.
        if next.iter().all(|rule| rule.from != ClientMatch::default()) {
            rules.append(&mut self.rules);
        }
        self.rules = rules;
    }

    /// Appends the rules of `next`, for clients that match none of the rules here.
    pub(super) fn otherwise(&mut self, next: Choice) {
        let next = self.taken(next);
        self.rules.extend(next);
        self.rules.truncate(RULES_MAX);
    }

    /// Joins the choice for the other address family: clients that match rules of both get the sites of both, of which each family has its
    /// own. `None`: together they have too many rules.
    pub(super) fn beside(mut self, other: Choice) -> Option<Choice> {
        if self.rules.len() * other.rules.len() + self.rules.len() + other.rules.len() > RULES_MAX {
            return None;
        }
        let others = self.taken(other);
        // For clients that match rules of one family only.
        let alone = self.rules.iter().chain(&others).cloned();
        let rules = both(&self.rules, &others).chain(alone).collect();
        Some(Choice { rules, ..self })
    }

    /// Restricts all rules to the clients that `from` matches.
    pub(super) fn within(mut self, from: &ClientMatch) -> Choice {
        self.rules.retain_mut(|rule| {
            let common = common(&rule.from, from);
            common.is_some_and(|common| {
                rule.from = common;
                true
            })
        });
        self
    }

    /// Appends the sites of `next`, and returns its rules with the new indexes of these sites.
    fn taken(&mut self, next: Choice) -> Vec<Rule> {
        let first = self.sites.len();
        self.sites.extend(next.sites);
        let mut rules = next.rules;
        rules.iter_mut().flat_map(|rule| &mut rule.sites).flatten().for_each(|site| *site += first);
        rules
    }
}

/// For each pair of rules, the clients that both match: they get the sites of the first, then those of the second.
fn both(ones: &[Rule], others: &[Rule]) -> impl Iterator<Item = Rule> {
    let pairs = ones.iter().flat_map(move |one| others.iter().map(move |other| (one, other)));
    pairs.filter_map(|(one, other)| {
        let from = common(&one.from, &other.from)?;
        Some(Rule { from, sites: [&one.sites[..], &other.sites].concat(), ..Rule::default() })
    })
}

/// The networks that are in one of `ones` and one of `others`; empty lists stand for all addresses. `None`: there are none.
fn overlaps(ones: &[Prefix], others: &[Prefix]) -> Option<Vec<Prefix>> {
    if ones.is_empty() || others.is_empty() {
        return Some([ones, others].concat());
    }
    let mut common: Vec<Prefix> = Vec::new();
    for (one, other) in ones.iter().flat_map(|one| others.iter().map(move |other| (one, other))) {
        let (wide, narrow) = if one.prefix_len() <= other.prefix_len() { (one, other) } else { (other, one) };
        if wide.contains(narrow.address()) && !common.contains(narrow) {
            common.push(*narrow);
        }
    }
    (!common.is_empty()).then_some(common)
}

/// The clients that match both `one` and `other`; `None`: there are none.
pub(super) fn common(one: &ClientMatch, other: &ClientMatch) -> Option<ClientMatch> {
    fn common<T: Clone + PartialEq>(one: &[T], other: &[T]) -> Option<Vec<T>> {
        if one.is_empty() || other.is_empty() {
            return Some([one, other].concat());
        }
        let common: Vec<T> = one.iter().filter(|value| other.contains(value)).cloned().collect();
        (!common.is_empty()).then_some(common)
    }
    Some(ClientMatch {
        continents: common(&one.continents, &other.continents)?,
        countries: common(&one.countries, &other.countries)?,
        subdivisions: common(&one.subdivisions, &other.subdivisions)?,
        asns: common(&one.asns, &other.asns)?,
        prefixes: overlaps(&one.prefixes, &other.prefixes)?,
    })
}

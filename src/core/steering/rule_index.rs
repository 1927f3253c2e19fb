//! Finds the first rule that matches a client, without a scan: a policy may have tens of thousands of rules.

use std::collections::HashMap;
use std::hash::Hash;

use super::prefix_match::PrefixMatch;
use super::rules::{PolicyRule, RuleKind};
use crate::topology::geo::location::{Continent, Country, GeoLocation, Subdivision};

/// An index of the rules without prefixes, each under its most selective condition. Rules with prefixes are
/// found through the client's [`PrefixMatch`].
#[derive(Debug)]
pub(super) struct RuleIndex<'p> {
    rules: &'p [PolicyRule],
    asns: RulesByValue<u32>,
    subdivisions: RulesByValue<Subdivision>,
    countries: RulesByValue<Country>,
    continents: RulesByValue<Continent>,
    /// The first rule that applies to all clients.
    catch_all: Option<u32>,
}

/// For each value, the ascending indices of the rules that list it.
type RulesByValue<T> = HashMap<T, Vec<u32>>;

impl<'p> RuleIndex<'p> {
    pub(super) fn new(rules: &'p [PolicyRule]) -> RuleIndex<'p> {
        let mut index = RuleIndex {
            rules,
            asns: HashMap::new(),
            subdivisions: HashMap::new(),
            countries: HashMap::new(),
            continents: HashMap::new(),
            catch_all: None,
        };
        for (rule_index, rule) in (0..)
            .zip(rules)
            .filter(|(_, rule)| rule.kind == RuleKind::Order && rule.clients.prefixes.is_none())
        {
            let clients = &rule.clients;
            match () {
                () if !clients.asns.is_empty() => index_rule(&mut index.asns, &clients.asns, rule_index),
                () if !clients.subdivisions.is_empty() => {
                    index_rule(&mut index.subdivisions, &clients.subdivisions, rule_index)
                }
                () if !clients.countries.is_empty() => {
                    index_rule(&mut index.countries, &clients.countries, rule_index)
                }
                () if !clients.continents.is_empty() => {
                    index_rule(&mut index.continents, &clients.continents, rule_index)
                }
                () => _ = index.catch_all.get_or_insert(rule_index),
            }
        }
        index
    }

    pub(super) fn first_match(&self, location: &GeoLocation, prefix_match: &PrefixMatch) -> Option<usize> {
        let conditions = |rule_index: &u32| &self.rules[*rule_index as usize].clients;
        let mut first = self.catch_all.unwrap_or(u32::MAX);
        let prefix_rules = prefix_match.rules.iter().take_while(|rule_index| **rule_index < first);
        first = prefix_rules
            .copied()
            .filter(|rule_index| self.rules[*rule_index as usize].kind == RuleKind::Order)
            .find(|rule_index| conditions(rule_index).matches_location(location))
            .unwrap_or(first);
        // Each index has already matched its own condition, so only the remaining ones need checking.
        let by_asn = find_rule_for_value(&self.asns, location.asn, first, |rule| {
            let clients = conditions(rule);
            clients.matches_country(location) && clients.matches_subdivision(location)
        });
        first = by_asn.unwrap_or(first);
        let by_subdivision = find_rule_for_value(&self.subdivisions, location.subdivision, first, |rule| {
            conditions(rule).matches_country(location)
        });
        first = by_subdivision.unwrap_or(first);
        let by_country = find_rule_for_value(&self.countries, location.country, first, |rule| {
            conditions(rule).matches_continent(location)
        });
        first = by_country.unwrap_or(first);
        first = find_rule_for_value(&self.continents, location.continent, first, |_| true).unwrap_or(first);
        (first != u32::MAX).then_some(first as usize)
    }
}

fn index_rule<T: Copy + Eq + Hash>(rules: &mut RulesByValue<T>, values: &[T], rule_index: u32) {
    for value in values {
        let indices = rules.entry(*value).or_default();
        if indices.last() != Some(&rule_index) {
            indices.push(rule_index);
        }
    }
}

/// Returns the first rule before index `end` that lists `value`. `others_match` checks a rule's remaining
/// conditions.
fn find_rule_for_value<T: Eq + Hash>(
    rules: &RulesByValue<T>,
    value: Option<T>,
    end: u32,
    others_match: impl Fn(&u32) -> bool,
) -> Option<u32> {
    let indices = rules.get(&value?)?;
    indices.iter().take_while(|rule_index| **rule_index < end).copied().find(others_match)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::steering::prefix_match::tests::test_policy;
    use crate::steering::rules::{ClientMatch, RuleOrder};
    use crate::topology::geo::location::Prefix;

    const COUNTRIES: [(&str, Continent); 3] =
        [("MY", Continent::Asia), ("ID", Continent::Asia), ("FR", Continent::Europe)];

    fn arb_subset<T: Clone + std::fmt::Debug + 'static>(values: Vec<T>) -> impl Strategy<Value = Vec<T>> {
        let max_len = values.len();
        prop_oneof![2 => Just(Vec::new()), 1 => prop::sample::subsequence(values, 1..=max_len)]
    }

    fn arb_rule() -> impl Strategy<Value = PolicyRule> {
        let country = |index: usize| Country::parse(COUNTRIES[index].0).unwrap();
        let subdivision = |index: usize| Subdivision::new(country(index), "1").unwrap();
        let prefixes = ["10.0.0.0/8", "10.1.0.0/16", "192.0.2.0/24"].map(|text| Prefix::parse(text).unwrap());
        let conditions = (
            arb_subset(vec![Continent::Asia, Continent::Europe]),
            arb_subset((0..3).map(country).collect()),
            arb_subset((0..3).map(subdivision).collect()),
            arb_subset(vec![1u32, 2, 3]),
            proptest::option::of(arb_subset(prefixes.to_vec())),
        );
        conditions.prop_map(|(continents, countries, subdivisions, asns, prefixes)| PolicyRule {
            clients: ClientMatch { continents, countries, subdivisions, asns, prefixes },
            order: RuleOrder::Prefer(Vec::new()),
            distance_groups: Vec::new(),
            share: None,
            ..PolicyRule::default()
        })
    }

    fn arb_location() -> impl Strategy<Value = GeoLocation> {
        (0..4usize, any::<bool>(), prop::option::of(1..4u32)).prop_map(|(index, has_subdivision, asn)| {
            let entry = COUNTRIES.get(index);
            let country = entry.and_then(|entry| Country::parse(entry.0));
            let subdivision =
                country.filter(|_| has_subdivision).and_then(|country| Subdivision::new(country, "1"));
            GeoLocation {
                continent: entry.map(|entry| entry.1),
                country,
                subdivision,
                asn,
                ..GeoLocation::default()
            }
        })
    }

    proptest! {
        // The index finds the same rule as a scan.
        #[test]
        fn index_finds_same_rule_as_linear_scan(
            rules in prop::collection::vec(arb_rule(), 0..12), location in arb_location(), address in 0..4usize,
        ) {
            let mut policy = test_policy(1);
            policy.rules = rules;
            let address = [[10, 0, 0, 1], [10, 1, 0, 1], [192, 0, 2, 1], [198, 51, 100, 1]][address].into();
            let prefix_match = PrefixMatch::for_address(&policy, address);
            let scanned = policy.rules.iter().position(|rule| {
                let clients = &rule.clients;
                let matches_prefix = clients.prefixes.is_none() || clients.listed_prefixes().iter().any(|prefix| prefix.contains(address));
                matches_prefix && clients.matches_location(&location)
            });
            prop_assert_eq!(RuleIndex::new(&policy.rules).first_match(&location, &prefix_match), scanned);
        }
    }
}

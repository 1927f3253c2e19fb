//! Finds the first rule that matches a client, without a scan: a policy may have tens of thousands of rules.

use std::collections::HashMap;
use std::hash::Hash;

use super::marks::Mark;
use super::rules::Rule;
use crate::places::geo::location::{Continent, Country, GeoLocation, Subdivision};

/// The rules that name no prefix, each indexed by its most selective key. Rules with prefixes are found through the client's
/// [`Mark`].
#[derive(Debug)]
pub(super) struct RuleIndex<'p> {
    rules: &'p [Rule],
    asns: ByKey<u32>,
    subdivisions: ByKey<Subdivision>,
    countries: ByKey<Country>,
    continents: ByKey<Continent>,
    /// The first rule that applies to all clients.
    everyone: Option<u32>,
}

/// The rules that name each value, ascending.
type ByKey<T> = HashMap<T, Vec<u32>>;

impl<'p> RuleIndex<'p> {
    /// Indexes the rules of a policy.
    pub(super) fn new(rules: &'p [Rule]) -> RuleIndex<'p> {
        let mut index = RuleIndex {
            rules,
            asns: HashMap::new(),
            subdivisions: HashMap::new(),
            countries: HashMap::new(),
            continents: HashMap::new(),
            everyone: None,
        };
        for (number, rule) in (0..).zip(rules).filter(|(_, rule)| rule.from.prefixes.is_empty()) {
            let from = &rule.from;
            match () {
                () if !from.asns.is_empty() => add(&mut index.asns, &from.asns, number),
                () if !from.subdivisions.is_empty() => {
                    add(&mut index.subdivisions, &from.subdivisions, number)
                }
                () if !from.countries.is_empty() => add(&mut index.countries, &from.countries, number),
                () if !from.continents.is_empty() => add(&mut index.continents, &from.continents, number),
                () => _ = index.everyone.get_or_insert(number),
            }
        }
        index
    }

    /// The first rule that matches a client.
    pub(super) fn first(&self, place: &GeoLocation, mark: &Mark) -> Option<usize> {
        let from = |number: &u32| &self.rules[*number as usize].from;
        let mut first = self.everyone.unwrap_or(u32::MAX);
        let marked = mark.rules.iter().take_while(|number| **number < first);
        first = marked.copied().find(|number| from(number).matches_place(place)).unwrap_or(first);
        // The key of each index matches already; only the remaining keys need checks.
        let of_asn = named(&self.asns, place.asn, first, |rule| {
            let from = from(rule);
            from.matches_country(place) && from.matches_subdivision(place)
        });
        first = of_asn.unwrap_or(first);
        let of_part =
            named(&self.subdivisions, place.subdivision, first, |rule| from(rule).matches_country(place));
        first = of_part.unwrap_or(first);
        let of_country =
            named(&self.countries, place.country, first, |rule| from(rule).matches_continent(place));
        first = of_country.unwrap_or(first);
        first = named(&self.continents, place.continent, first, |_| true).unwrap_or(first);
        (first != u32::MAX).then_some(first as usize)
    }
}

fn add<T: Copy + Eq + Hash>(rules: &mut ByKey<T>, values: &[T], number: u32) {
    for value in values {
        let of_value = rules.entry(*value).or_default();
        if of_value.last() != Some(&number) {
            of_value.push(number);
        }
    }
}

/// The first rule before `end` that names the client's value and whose other keys match.
fn named<T: Eq + Hash>(
    rules: &ByKey<T>,
    value: Option<T>,
    end: u32,
    others: impl Fn(&u32) -> bool,
) -> Option<u32> {
    let of_value = rules.get(&value?)?;
    of_value.iter().take_while(|number| **number < end).copied().find(others)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::places::geo::location::Prefix;
    use crate::steering::marks::tests::policy;
    use crate::steering::rules::{From, Order};

    const COUNTRIES: [(&str, Continent); 3] =
        [("MY", Continent::Asia), ("ID", Continent::Asia), ("FR", Continent::Europe)];

    fn some<T: Clone + std::fmt::Debug + 'static>(of: Vec<T>) -> impl Strategy<Value = Vec<T>> {
        let most = of.len();
        prop_oneof![2 => Just(Vec::new()), 1 => prop::sample::subsequence(of, 1..=most)]
    }

    fn rule() -> impl Strategy<Value = Rule> {
        let country = |at: usize| Country::parse(COUNTRIES[at].0).unwrap();
        let part = |at: usize| Subdivision::new(country(at), "1").unwrap();
        let prefixes = ["10.0.0.0/8", "10.1.0.0/16", "192.0.2.0/24"].map(|text| Prefix::parse(text).unwrap());
        let from = (
            some(vec![Continent::Asia, Continent::Europe]),
            some((0..3).map(country).collect()),
            some((0..3).map(part).collect()),
            some(vec![1u32, 2, 3]),
            some(prefixes.to_vec()),
        );
        from.prop_map(|(continents, countries, subdivisions, asns, prefixes)| Rule {
            from: From { continents, countries, subdivisions, asns, prefixes },
            order: Order::Prefer(Vec::new()),
            nearest: Vec::new(),
            share: None,
        })
    }

    fn place() -> impl Strategy<Value = GeoLocation> {
        (0..4usize, any::<bool>(), prop::option::of(1..4u32)).prop_map(|(at, has_part, asn)| {
            let of = COUNTRIES.get(at);
            let country = of.and_then(|of| Country::parse(of.0));
            let subdivision = country.filter(|_| has_part).and_then(|country| Subdivision::new(country, "1"));
            GeoLocation { continent: of.map(|of| of.1), country, subdivision, asn, point: None }
        })
    }

    proptest! {
        // The index finds the same rule as a scan.
        #[test]
        fn the_first_rule_is_that_of_a_scan(
            rules in prop::collection::vec(rule(), 0..12), place in place(), address in 0..4usize,
        ) {
            let mut policy = policy(1);
            policy.rules = rules;
            let address = [[10, 0, 0, 1], [10, 1, 0, 1], [192, 0, 2, 1], [198, 51, 100, 1]][address].into();
            let mark = Mark::at(&policy, address);
            let scanned = policy.rules.iter().position(|rule| {
                let from = &rule.from;
                let is_in = from.prefixes.is_empty() || from.prefixes.iter().any(|prefix| prefix.contains(address));
                is_in && from.matches_place(&place)
            });
            prop_assert_eq!(RuleIndex::new(&policy.rules).first(&place, &mark), scanned);
        }
    }
}

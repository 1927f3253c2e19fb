//! Finds rules that apply to no client, and explains why, since their operator expects otherwise.

use super::kinds::Kinds;
use super::marks::Marks;
use super::ranker::Ranker;
use crate::places::geo::codec::{BinaryReader, BinaryWriter};

/// How many rules that apply to no client get a reason. After mending these, an operator sees the next ones.
const EXPLAINED_MAX: usize = 100;

/// The rules of a policy that apply to no client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdleRules {
    /// The first of these rules with their reasons, as indices into [`Policy::rules`](super::rules::Policy::rules),
    /// ascending.
    pub explained: Vec<(u32, Because)>,
    /// How many more rules apply to no client.
    pub others: u32,
}

/// Why a rule applies to no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Because {
    /// Earlier rules apply to all clients that the rule matches. This is the index of one of them.
    Behind(u32),
    /// The rule names autonomous systems, but no source has AS numbers.
    NoSystems,
    /// The rule names subdivisions, but no source has subdivisions.
    NoSubdivisions,
    /// No address matches all of the rule's keys, according to the sources of places.
    NoClients,
}

impl IdleRules {
    /// Collects the rules that are not `applied` to any kind of client.
    pub(super) fn new(ranker: &Ranker<'_>, kinds: &Kinds<'_>, marks: &Marks, applied: &[bool]) -> IdleRules {
        let mut idle = (0..).zip(applied).filter(|(_, applied)| !**applied).map(|(rule, _)| rule);
        let first: Vec<u32> = idle.by_ref().take(EXPLAINED_MAX).collect();
        if first.is_empty() {
            return IdleRules::default();
        }
        let others = idle.count() as u32;
        let knows_systems = kinds.all().any(|(place, _)| place.asn.is_some());
        let knows_subdivisions = kinds.all().any(|(place, _)| place.subdivision.is_some());
        let because = |rule: u32| {
            let from = ranker.whom(rule as usize);
            let mut taken = kinds.all().filter_map(|(place, mark)| {
                let mark = &marks.known[mark as usize];
                let is_marked = from.prefixes.is_empty() || mark.rules.binary_search(&rule).is_ok();
                (is_marked && from.matches_place(place)).then(|| ranker.rule(place, mark))?
            });
            match taken.next() {
                Some(earlier) => Because::Behind(earlier as u32),
                None if !from.asns.is_empty() && !knows_systems => Because::NoSystems,
                None if !from.subdivisions.is_empty() && !knows_subdivisions => Because::NoSubdivisions,
                None => Because::NoClients,
            }
        };
        IdleRules { explained: first.into_iter().map(|rule| (rule, because(rule))).collect(), others }
    }

    pub(super) fn pack(&self, into: &mut BinaryWriter) {
        into.write_u32(self.explained.len() as u32);
        for &(rule, because) in &self.explained {
            into.write_u32(rule);
            let (why, earlier) = match because {
                Because::Behind(earlier) => (0, earlier),
                Because::NoSystems => (1, 0),
                Because::NoSubdivisions => (2, 0),
                Because::NoClients => (3, 0),
            };
            into.write_u8(why);
            into.write_u32(earlier);
        }
        into.write_u32(self.others);
    }

    pub(super) fn unpack(from: &mut BinaryReader<'_>) -> Option<IdleRules> {
        let count = from.read_u32()?;
        let mut explained = || {
            let (rule, why, earlier) = (from.read_u32()?, from.read_u8()?, from.read_u32()?);
            let because = match why {
                0 => Because::Behind(earlier),
                1 => Because::NoSystems,
                2 => Because::NoSubdivisions,
                _ => Because::NoClients,
            };
            Some((rule, because))
        };
        let explained = (0..count).map(|_| explained()).collect::<Option<_>>()?;
        Some(IdleRules { explained, others: from.read_u32()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::location::{Continent, Country, GeoLocation, Prefix, Subdivision};
    use crate::places::geo::location_table::{LocationRange, LocationTable};
    use crate::steering::compile::compile;
    use crate::steering::marks::tests::policy;
    use crate::steering::rank::tests::{at, world};
    use crate::steering::rules::{From, Order, Rule};

    /// 10.0.0.0/8 is in Kuala Lumpur, and all higher addresses are in Lyon.
    fn places() -> LocationTable {
        let lyon = at("FR", Continent::Europe, 45.76, 4.84);
        let known = vec![GeoLocation::default(), at("MY", Continent::Asia, 3.139, 101.687), lyon];
        let v4 = [(0, 0), (10 << 24, 1), (11 << 24, 2)]
            .map(|(start, place)| LocationRange { start, location_id: place });
        LocationTable { locations: known, v4: v4.to_vec().into(), ..LocationTable::new_empty() }
    }

    fn idle(from: Vec<From>) -> IdleRules {
        let mut policy = policy(6);
        policy.rules = from
            .into_iter()
            .map(|from| Rule { from, order: Order::Prefer(Vec::new()), nearest: Vec::new(), share: None })
            .collect();
        compile(&policy, &policy.clusters, &world(), &places()).idle
    }

    #[test]
    fn a_rule_that_holds_for_nobody_is_told_with_its_reason() {
        let from = From::default;
        let country = |code| From { countries: vec![Country::parse(code).unwrap()], ..from() };
        let prefix = |text| From { prefixes: vec![Prefix::parse(text).unwrap()], ..from() };
        let rules = vec![
            From { continents: vec![Continent::Asia], ..from() },
            country("MY"),
            country("FR"),
            From { asns: vec![64500], ..from() },
            From { subdivisions: vec![Subdivision::parse("US-CA").unwrap()], ..from() },
            country("BR"),
            prefix("10.0.0.0/8"),
            prefix("192.0.2.0/24"),
            prefix("0.0.0.0/7"),
        ];
        let because = [
            (1, Because::Behind(0)),
            (3, Because::NoSystems),
            (4, Because::NoSubdivisions),
            (5, Because::NoClients),
            (6, Because::Behind(0)),
            (7, Because::Behind(2)),
        ];
        assert_eq!(idle(rules).explained, because);
    }

    #[test]
    fn of_very_many_only_the_first_have_a_reason() {
        let rules = (0..EXPLAINED_MAX + 7).map(|_| From { asns: vec![64500], ..From::default() });
        let idle = idle(rules.collect());
        assert_eq!((idle.explained.len(), idle.others), (EXPLAINED_MAX, 7));
    }
}

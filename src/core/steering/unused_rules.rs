//! Finds rules that apply to no client and explains why, since such a rule is probably a configuration error.

use super::client_classes::ClientProfiles;
use super::prefix_match::PrefixMatchTable;
use super::ranker::ClusterRanker;
use crate::topology::geo::codec::{BinaryReader, BinaryWriter};

/// The maximum number of unused rules that get a reason. After fixing these, the operator sees the next ones.
const EXPLAINED_MAX: usize = 100;

/// The rules of a policy that apply to no client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnusedRules {
    /// The first unused rules with their reasons, as ascending indices into
    /// [`Policy::rules`](super::rules::Policy::rules).
    pub explained: Vec<(u32, UnusedRuleReason)>,
    /// The number of further unused rules.
    pub unexplained_count: u32,
}

/// Why a rule applies to no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusedRuleReason {
    /// Earlier rules cover all clients that this rule matches. The value is the index of one of them.
    Shadowed(u32),
    /// The rule lists ASNs, but no location source has ASNs.
    NoAsnData,
    /// The rule lists subdivisions, but no location source has subdivisions.
    NoSubdivisionData,
    /// According to the location sources, no address matches all of the rule's conditions.
    NoMatchingAddress,
}

impl UnusedRules {
    /// Collects the rules that are false in `is_rule_used`, and determines why by testing each against all
    /// client `profiles`.
    pub(super) fn new(
        ranker: &ClusterRanker<'_>,
        profiles: &ClientProfiles<'_>,
        prefix_matches: &PrefixMatchTable,
        is_rule_used: &[bool],
    ) -> UnusedRules {
        let mut unused = (0..).zip(is_rule_used).filter(|(_, is_used)| !**is_used).map(|(rule, _)| rule);
        let first: Vec<u32> = unused.by_ref().take(EXPLAINED_MAX).collect();
        if first.is_empty() {
            return UnusedRules::default();
        }

        let unexplained_count = unused.count() as u32;
        let has_asns = profiles.iter().any(|(location, _)| location.asn.is_some());
        let has_subdivisions = profiles.iter().any(|(location, _)| location.subdivision.is_some());

        let find_reason = |rule: u32| {
            let clients = ranker.rule_clients(rule as usize);
            let mut shadowing = profiles.iter().filter_map(|(location, match_id)| {
                let prefix_match = &prefix_matches.matches[match_id as usize];
                let matches_prefix =
                    clients.prefixes.is_none() || prefix_match.rules.binary_search(&rule).is_ok();
                (matches_prefix && clients.matches_location(location))
                    .then(|| ranker.find_rule(location, prefix_match))?
            });
            match shadowing.next() {
                Some(earlier) => UnusedRuleReason::Shadowed(earlier as u32),
                None if !clients.asns.is_empty() && !has_asns => UnusedRuleReason::NoAsnData,
                None if !clients.subdivisions.is_empty() && !has_subdivisions => {
                    UnusedRuleReason::NoSubdivisionData
                }
                None => UnusedRuleReason::NoMatchingAddress,
            }
        };

        UnusedRules {
            explained: first.into_iter().map(|rule| (rule, find_reason(rule))).collect(),
            unexplained_count,
        }
    }

    pub(super) fn encode(&self, out: &mut BinaryWriter) {
        out.write_u32(self.explained.len() as u32);
        for &(rule, reason) in &self.explained {
            out.write_u32(rule);
            let (tag, earlier) = match reason {
                UnusedRuleReason::Shadowed(earlier) => (0, earlier),
                UnusedRuleReason::NoAsnData => (1, 0),
                UnusedRuleReason::NoSubdivisionData => (2, 0),
                UnusedRuleReason::NoMatchingAddress => (3, 0),
            };
            out.write_u8(tag);
            out.write_u32(earlier);
        }
        out.write_u32(self.unexplained_count);
    }

    pub(super) fn decode(reader: &mut BinaryReader<'_>) -> Option<UnusedRules> {
        let count = reader.read_u32()?;
        let mut decode_entry = || {
            let rule = reader.read_u32()?;
            let tag = reader.read_u8()?;
            let earlier = reader.read_u32()?;
            let reason = match tag {
                0 => UnusedRuleReason::Shadowed(earlier),
                1 => UnusedRuleReason::NoAsnData,
                2 => UnusedRuleReason::NoSubdivisionData,
                _ => UnusedRuleReason::NoMatchingAddress,
            };
            Some((rule, reason))
        };
        let explained = (0..count).map(|_| decode_entry()).collect::<Option<_>>()?;
        Some(UnusedRules { explained, unexplained_count: reader.read_u32()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steering::compile::compile_policy;
    use crate::steering::prefix_match::tests::test_policy;
    use crate::steering::rank::tests::{location_at, test_inventory};
    use crate::steering::rules::{ClientMatch, PolicyRule, RuleOrder};
    use crate::topology::geo::location::{Continent, Country, GeoLocation, Prefix, Subdivision};
    use crate::topology::geo::location_table::{LocationRange, LocationTable};

    /// 10.0.0.0/8 is in Kuala Lumpur, and all higher addresses are in Lyon.
    fn test_locations() -> LocationTable {
        let lyon = location_at("FR", Continent::Europe, 45.76, 4.84);
        let distinct = vec![GeoLocation::default(), location_at("MY", Continent::Asia, 3.139, 101.687), lyon];
        let v4 = [(0, 0), (10 << 24, 1), (11 << 24, 2)]
            .map(|(start, location)| LocationRange { start, location_id: location });
        LocationTable { locations: distinct, v4: v4.to_vec().into(), ..LocationTable::new_empty() }
    }

    fn unused_rules_for(matches: Vec<ClientMatch>) -> UnusedRules {
        let mut policy = test_policy(6);
        policy.rules = matches
            .into_iter()
            .map(|clients| PolicyRule {
                clients,
                order: RuleOrder::Prefer(Vec::new()),
                distance_groups: Vec::new(),
                share: None,
                ..PolicyRule::default()
            })
            .collect();
        compile_policy(&policy, &policy.clusters, &test_inventory(), &test_locations(), &Default::default())
            .map
            .unused_rules
    }

    #[test]
    fn unused_rule_is_reported_with_its_reason() {
        let any_client = ClientMatch::default;
        let country = |code| ClientMatch { countries: vec![Country::parse(code).unwrap()], ..any_client() };
        let prefix = |text| ClientMatch::from_prefixes(vec![Prefix::parse(text).unwrap()]);
        let rules = vec![
            ClientMatch { continents: vec![Continent::Asia], ..any_client() },
            country("MY"),
            country("FR"),
            ClientMatch { asns: vec![64500], ..any_client() },
            ClientMatch { subdivisions: vec![Subdivision::parse("US-CA").unwrap()], ..any_client() },
            country("BR"),
            prefix("10.0.0.0/8"),
            prefix("192.0.2.0/24"),
            prefix("0.0.0.0/7"),
        ];
        let expected = [
            (1, UnusedRuleReason::Shadowed(0)),
            (3, UnusedRuleReason::NoAsnData),
            (4, UnusedRuleReason::NoSubdivisionData),
            (5, UnusedRuleReason::NoMatchingAddress),
            (6, UnusedRuleReason::Shadowed(0)),
            (7, UnusedRuleReason::Shadowed(2)),
        ];
        assert_eq!(unused_rules_for(rules).explained, expected);
    }

    #[test]
    fn number_of_explained_rules_is_limited() {
        let rules =
            (0..EXPLAINED_MAX + 7).map(|_| ClientMatch { asns: vec![64500], ..ClientMatch::default() });
        let unused = unused_rules_for(rules.collect());
        assert_eq!((unused.explained.len(), unused.unexplained_count), (EXPLAINED_MAX, 7));
    }
}

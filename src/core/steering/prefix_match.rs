//! Finds the policy prefixes that contain a client's address.

use std::collections::HashMap;
use std::net::IpAddr;

use super::rules::{Policy, RttSource};
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::geo::location::Prefix;

/// The policy prefixes that contain a client's address, from both rules and the RTT table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PrefixMatch {
    /// The rules with a prefix that contains the client, as indices into [`Policy::rules`], ascending.
    pub rules: Vec<u32>,
    /// For each cluster with RTT rows whose prefix contains the client, the row with the longest prefix, as
    /// an index into [`Policy::rtt_rows`].
    pub rtt_rows: Vec<(ClusterId, u32)>,
}

/// The prefix match of every address.
#[derive(Debug)]
pub(crate) struct PrefixMatchTable {
    /// The distinct matches; the first one is empty.
    pub matches: Vec<PrefixMatch>,
    /// Sorted `(start, index into matches)` pairs for IPv4; the first start is 0.
    pub v4: Vec<(u128, u32)>,
    /// Sorted `(start, index into matches)` pairs for IPv6; the first start is 0.
    pub v6: Vec<(u128, u32)>,
}

/// The part of a policy that lists a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PrefixOwner {
    /// A rule, by its index in [`Policy::rules`].
    Rule(u32),
    /// An RTT row, by its index in [`Policy::rtt_rows`].
    RttRow(u32),
}

pub(crate) fn policy_prefixes(policy: &Policy) -> impl Iterator<Item = (Prefix, PrefixOwner)> {
    let rules = (0..).zip(&policy.rules).flat_map(|(index, rule)| {
        rule.clients.listed_prefixes().iter().map(move |&prefix| (prefix, PrefixOwner::Rule(index)))
    });
    let rows = (0..).zip(&policy.rtt_rows).filter_map(|(index, row)| match row.source {
        RttSource::Prefix(prefix) => Some((prefix, PrefixOwner::RttRow(index))),
        _ => None,
    });
    rules.chain(rows)
}

/// Returns the first and last address of a prefix, as numbers.
pub(crate) fn prefix_bounds(prefix: Prefix) -> (u128, u128) {
    let (first, width) = match prefix.address() {
        IpAddr::V4(v4) => (u128::from(u32::from(v4)), 32),
        IpAddr::V6(v6) => (u128::from(v6), 128),
    };
    let host_bits = u32::from(width - prefix.prefix_len());
    (first, first | u128::MAX.checked_shl(host_bits).map_or(u128::MAX, |mask| !mask))
}

impl PrefixMatch {
    /// Scans all prefixes of the policy.
    pub(crate) fn for_address(policy: &Policy, address: IpAddr) -> PrefixMatch {
        let mut entries: Vec<(Prefix, PrefixOwner)> =
            policy_prefixes(policy).filter(|(prefix, _)| prefix.contains(address)).collect();
        entries.sort_by_key(|(prefix, owner)| (prefix.prefix_len(), *owner));
        let mut prefix_match = PrefixMatch::default();
        for level in entries.chunk_by(|a, b| a.0 == b.0) {
            prefix_match = prefix_match.with_nested_prefix(level.iter().map(|entry| entry.1), policy);
        }
        prefix_match
    }

    /// Returns the match inside a nested prefix that `owners` list. Its rows replace the outer prefix's rows
    /// for the same cluster. If two of its rows are for the same cluster, the first one wins.
    fn with_nested_prefix(
        &self,
        owners: impl DoubleEndedIterator<Item = PrefixOwner>,
        policy: &Policy,
    ) -> PrefixMatch {
        let mut prefix_match = self.clone();
        for owner in owners.rev() {
            match owner {
                PrefixOwner::Rule(rule) => {
                    if let Err(index) = prefix_match.rules.binary_search(&rule) {
                        prefix_match.rules.insert(index, rule);
                    }
                }
                PrefixOwner::RttRow(row) => {
                    let cluster = policy.rtt_rows[row as usize].cluster;
                    match prefix_match.rtt_rows.binary_search_by_key(&cluster, |entry| entry.0) {
                        Ok(index) => prefix_match.rtt_rows[index].1 = row,
                        Err(index) => prefix_match.rtt_rows.insert(index, (cluster, row)),
                    }
                }
            }
        }
        prefix_match
    }
}

impl PrefixMatchTable {
    pub(crate) fn new(policy: &Policy) -> PrefixMatchTable {
        let mut interner = MatchInterner {
            matches: vec![PrefixMatch::default()],
            ids: HashMap::from([(PrefixMatch::default(), 0)]),
        };
        let [v4, v6] = IpFamily::ALL.map(|family| {
            let family_prefixes = policy_prefixes(policy)
                .filter(|(prefix, _)| IpFamily::from_address(prefix.address()) == family);
            let mut entries: Vec<(u128, u128, PrefixOwner)> = family_prefixes
                .map(|(prefix, owner)| {
                    let (first, last) = prefix_bounds(prefix);
                    (first, last, owner)
                })
                .collect();
            // Sort outer prefixes before the prefixes nested in them.
            entries.sort_unstable_by_key(|&(first, last, owner)| (first, std::cmp::Reverse(last), owner));
            interner.flatten_prefixes(&entries, policy)
        });
        PrefixMatchTable { matches: interner.matches, v4, v6 }
    }
}

/// Assigns an index to each distinct prefix match.
struct MatchInterner {
    matches: Vec<PrefixMatch>,
    ids: HashMap<PrefixMatch, u32>,
}

impl MatchInterner {
    fn intern(&mut self, prefix_match: PrefixMatch) -> u32 {
        *self.ids.entry(prefix_match).or_insert_with_key(|prefix_match| {
            self.matches.push(prefix_match.clone());
            u32::try_from(self.matches.len() - 1).expect("the number of distinct prefix matches fits in u32")
        })
    }

    /// Flattens sorted (first address, last address, owner) prefixes, which may nest but never overlap
    /// partially, into disjoint ranges. Returns each range's start and match ID.
    fn flatten_prefixes(
        &mut self,
        entries: &[(u128, u128, PrefixOwner)],
        policy: &Policy,
    ) -> Vec<(u128, u32)> {
        let mut runs = vec![(0, 0)];
        // The prefixes that contain the current address, outermost first: last address and match index.
        let mut open: Vec<(u128, u32)> = Vec::new();
        let close = |open: &mut Vec<(u128, u32)>, runs: &mut Vec<(u128, u32)>, before: Option<u128>| {
            while let Some((last, _)) = open.pop_if(|(last, _)| before.is_none_or(|before| *last < before)) {
                let outer = open.last().map_or(0, |outer| outer.1);
                if let Some(next) = last.checked_add(1) {
                    push_run(runs, next, outer);
                }
            }
        };
        for level in entries.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let (first, last, _) = level[0];
            close(&mut open, &mut runs, Some(first));
            let outer = open.last().map_or(0, |outer| outer.1);
            let inner =
                self.matches[outer as usize].with_nested_prefix(level.iter().map(|entry| entry.2), policy);
            let inner = self.intern(inner);
            push_run(&mut runs, first, inner);
            open.push((last, inner));
        }
        close(&mut open, &mut runs, None);
        runs
    }
}

/// Replaces the last entry if it has the same start, and adds nothing if the preceding addresses already have
/// `match_id`.
fn push_run(runs: &mut Vec<(u128, u32)>, start: u128, match_id: u32) {
    runs.pop_if(|run| run.0 == start);
    if runs.last().is_none_or(|run| run.1 != match_id) {
        runs.push((start, match_id));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::steering::distance::DistanceModel;
    use crate::steering::rules::{ClientMatch, PolicyRule, RttRow, RuleOrder, SpreadPrefixLen};

    /// Builds a policy over the first `cluster_count` clusters, with no rules or measured RTTs, and an RTT
    /// margin of 20 ms.
    pub(in crate::steering) fn test_policy(cluster_count: u16) -> Policy {
        Policy {
            key: "test".into(),
            clusters: (0..cluster_count).map(ClusterId).collect(),
            rules: Vec::new(),
            shares: Vec::new(),
            default_share: None,
            spread: SpreadPrefixLen::default(),
            ecs: true,
            distance: DistanceModel::GreatCircle,
            rtt_rows: Vec::new(),
            learned_table: None,
            rtt_margin: Duration::from_millis(20),
            overflow_cdns: Vec::new(),
            cdn_after: Duration::from_millis(70),
            quality: None,
            vantages: [].into(),
        }
    }

    /// Without prefixes, the rule matches every client.
    pub(in crate::steering) fn prefix_rule(prefixes: Vec<Prefix>, order: RuleOrder) -> PolicyRule {
        PolicyRule {
            clients: ClientMatch {
                prefixes: (!prefixes.is_empty()).then_some(prefixes),
                ..ClientMatch::default()
            },
            order,
            distance_groups: Vec::new(),
            share: None,
            ..PolicyRule::default()
        }
    }

    /// Generates prefixes that are close together, so that they nest.
    fn arb_prefix() -> impl Strategy<Value = Prefix> {
        let v4 = (any::<u8>(), 20..=32u8)
            .prop_map(|(low, bits)| Prefix::new_masked([10, 0, low & 3, low].into(), bits));
        let v6 = (any::<u16>(), 50..=128u8).prop_map(|(low, bits)| {
            Prefix::new_masked([0x2001, 0xdb8, 0, low & 0xf, low >> 12, 0, 0, low].into(), bits)
        });
        prop_oneof![v4, v6, Just(Prefix::parse("0.0.0.0/0").unwrap()), Just(Prefix::parse("::/0").unwrap())]
    }

    proptest! {
        // The sweep agrees with a scan over all prefixes, at both ends of every prefix.
        #[test]
        fn match_table_agrees_with_per_address_scan(
            rules in prop::collection::vec(prop::collection::vec(arb_prefix(), 0..6), 0..4),
            rows in prop::collection::vec((arb_prefix(), 0..3u16), 0..8),
        ) {
            let mut policy = test_policy(3);
            policy.rules =
                rules.into_iter().map(|prefixes| prefix_rule(prefixes, RuleOrder::Prefer(vec![]))).collect();
            policy.rtt_rows = rows.into_iter()
                .map(|(prefix, to)| RttRow::new(RttSource::Prefix(prefix), ClusterId(to), 1.0))
                .collect();
            let table = PrefixMatchTable::new(&policy);
            for (prefix, _) in policy_prefixes(&policy) {
                let (first, last) = prefix_bounds(prefix);
                let (runs, max) = match prefix.address() {
                    IpAddr::V4(_) => (&table.v4, u128::from(u32::MAX)),
                    IpAddr::V6(_) => (&table.v6, u128::MAX),
                };
                prop_assert!(runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 != b.1));
                for value in [first, last, first.saturating_sub(1), last.saturating_add(1).min(max)] {
                    let address = match prefix.address() {
                        IpAddr::V4(_) => IpAddr::V4((value as u32).into()),
                        IpAddr::V6(_) => IpAddr::V6(value.into()),
                    };
                    let run = runs.iter().rev().find(|run| run.0 <= value).unwrap();
                    prop_assert_eq!(&table.matches[run.1 as usize], &PrefixMatch::for_address(&policy, address));
                }
            }
        }
    }

    #[test]
    fn longest_rtt_prefix_wins_for_each_cluster() {
        let mut policy = test_policy(2);
        let row = |prefix, to| RttRow::new(RttSource::Prefix(Prefix::parse(prefix).unwrap()), to, 1.0);
        let zero = ClusterId(0);
        let one = ClusterId(1);
        policy.rtt_rows = vec![row("10.0.0.0/8", zero), row("10.0.0.0/8", one), row("10.1.0.0/16", one)];
        assert_eq!(PrefixMatch::for_address(&policy, [10, 1, 2, 3].into()).rtt_rows, [(zero, 0), (one, 2)]);
        assert_eq!(PrefixMatch::for_address(&policy, [10, 2, 2, 3].into()).rtt_rows, [(zero, 0), (one, 1)]);
        assert_eq!(PrefixMatch::for_address(&policy, [11, 0, 0, 0].into()), PrefixMatch::default());
    }
}

//! Ranks the clusters for one client, with reasons.
//!
//! ```text
//! distance -> estimated RTT in ms                (file order if the client has no coordinates)
//!   the RTT table instead, if a cluster beats a nearer one by more than the margin
//!     the first matching rule: prefer, only
//!       head: by cost     tail: by distance from the nearest hub, or from the best cluster that no rule lists
//!         a CDN without a location: after the near clusters
//!         last: the clusters that the client cannot reach, or that a rule or a drain avoids
//! ```

use std::net::IpAddr;

use super::prefix_match::PrefixMatch;
use super::ranker::{ClassGranularity, ClientClass, ClientCosts, ClusterRanker, CostBasis, RankReason};
use super::rules::Policy;
use crate::topology::cluster::{ClusterId, Inventory};
use crate::topology::geo::location::GeoLocation;

/// The order of clusters for one client, with reasons.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientRanking {
    /// The rule that applies, as an index into [`Policy::rules`].
    pub rule: Option<usize>,
    /// What the costs are based on.
    pub basis: CostBasis,
    /// All clusters that the rule allows, best first.
    pub order: Vec<RankedCluster>,
}

/// One cluster in a client's ranking.
#[derive(Clone, Debug, PartialEq)]
pub struct RankedCluster {
    pub cluster: ClusterId,
    /// The client's distance to the cluster; `None` if either has no coordinates.
    pub distance_km: Option<f64>,
    /// The RTT estimated from the distance, in ms.
    pub estimate_ms: Option<f64>,
    /// The measured or estimated RTT, in ms; `None` if neither is known, or the cluster is unreachable.
    pub rtt_ms: Option<f64>,
    /// The hubs on the assumed path; empty if it is direct.
    pub via: Vec<&'static str>,
    /// The RTT row for this client and cluster, even if it was not used, as an index into
    /// [`Policy::rtt_rows`].
    pub rtt_row: Option<usize>,
    /// The cluster's cost for the client, in ms; never less than that of the cluster before it.
    pub cost_ms: f64,
    pub reason: RankReason,
    /// A rule whose `avoid` applies to this client and cluster, as an index into [`Policy::rules`].
    pub avoiding_rule: Option<usize>,
}

/// `candidates` are the policy's clusters that have addresses in the answer's family, in configuration order.
/// An IPv4 address embedded in IPv6 must be passed as IPv4.
pub fn rank_clusters(
    policy: &Policy,
    candidates: &[ClusterId],
    inventory: &Inventory,
    location: &GeoLocation,
    address: IpAddr,
) -> ClientRanking {
    let ranker = ClusterRanker::new(policy, candidates, inventory);
    let mut client_costs = ClientCosts::default();
    let prefix_match = PrefixMatch::for_address(policy, address);
    ranker.compute_costs(location, &prefix_match, &mut client_costs);

    let rule = ranker.find_rule(location, &prefix_match);
    let mut class = ClientClass::default();
    ranker.classify(rule, &mut client_costs, ClassGranularity::FINEST, &mut class);

    let mut costs = Vec::new();
    let order = ranker.candidate_order(&class);
    ranker.fill_ordered_costs(&class, &order, &client_costs, &mut costs);

    let ranked = order.iter().zip(&costs).enumerate().map(|(rank, (&position, &cost_ms))| {
        let has_location = inventory.cluster(candidates[position]).location.is_some();
        let distance_km = if has_location { client_costs.distance_km.get(position).copied() } else { None };
        RankedCluster {
            cluster: candidates[position],
            distance_km,
            estimate_ms: distance_km.map(|km| policy.distance.estimate_rtt_ms(km)),
            rtt_ms: ranker.path_ms(position, &client_costs),
            via: ranker.hub_names(position, &client_costs),
            rtt_row: client_costs.rtt_rows[position].map(|row| row as usize),
            cost_ms,
            reason: class.rank_reason(rank, position),
            avoiding_rule: ranker
                .find_avoiding_rules(location, &prefix_match)
                .find(|(_, avoided)| avoided.contains(&position))
                .map(|(rule, _)| *rule),
        }
    });

    let mut entries: Vec<(RankedCluster, f64)> = ranked.zip(costs.iter().copied()).collect();
    class.cdns.reorder(&mut entries);

    let mut order = Vec::new();
    for (rank, (mut ranked, cost_ms)) in entries.into_iter().enumerate() {
        ranked.cost_ms = cost_ms;
        if class.cdns.is_cdn_at(rank) && matches!(ranked.reason, RankReason::Cost | RankReason::Proximity) {
            ranked.reason = RankReason::Overflow;
        }
        order.push(ranked);
    }
    ClientRanking { rule, basis: client_costs.basis, order }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::steering::distance::DistanceModel;
    use crate::steering::prefix_match::tests::{prefix_rule, test_policy};
    use crate::steering::rules::{ClientMatch, PathTrouble, PolicyRule, RttRow, RttSource, RuleOrder};
    use crate::topology::cluster::Cluster;
    use crate::topology::geo::location::{Continent, Country, GeoPoint, Prefix};

    /// The test clusters, in file order.
    const TEST_CLUSTERS: [(&str, f64, f64); 6] = [
        ("sin", 1.35, 103.82),
        ("jkt", -6.21, 106.85),
        ("bkk", 13.76, 100.50),
        ("fra", 50.11, 8.68),
        ("par", 48.86, 2.35),
        ("gru", -23.55, -46.63),
    ];

    /// Builds an inventory of `TEST_CLUSTERS`, with locations but no nodes.
    pub(in crate::steering) fn test_inventory() -> Inventory {
        let clusters = TEST_CLUSTERS
            .map(|(key, lat, lon)| Cluster::new(key, GeoPoint::new(lat, lon).unwrap(), Vec::new()));
        Inventory { clusters: clusters.into() }
    }

    pub(in crate::steering) fn cluster_id(key: &str) -> ClusterId {
        test_inventory().find_id(key).unwrap()
    }

    pub(in crate::steering) fn location_at(
        country: &str,
        continent: Continent,
        lat: f64,
        lon: f64,
    ) -> GeoLocation {
        GeoLocation {
            continent: Some(continent),
            country: Country::parse(country),
            point: GeoPoint::new(lat, lon),
            ..GeoLocation::default()
        }
    }

    fn kuala_lumpur() -> GeoLocation {
        location_at("MY", Continent::Asia, 3.139, 101.687)
    }

    fn rio() -> GeoLocation {
        location_at("BR", Continent::SouthAmerica, -22.91, -43.17)
    }

    /// Ranks the policy's test clusters for the client 192.0.2.1 at `location`.
    fn ranking_for(policy: &Policy, location: &GeoLocation) -> ClientRanking {
        rank_clusters(policy, &policy.clusters, &test_inventory(), location, [192, 0, 2, 1].into())
    }

    /// Returns the cluster names in ranked order, separated by spaces.
    fn cluster_keys(ranking: &ClientRanking) -> String {
        let inventory = test_inventory();
        let keys: Vec<&str> =
            ranking.order.iter().map(|ranked| &*inventory.cluster(ranked.cluster).key).collect();
        keys.join(" ")
    }

    fn country_rule(country: &str, order: RuleOrder) -> PolicyRule {
        let countries = vec![Country::parse(country).unwrap()];
        PolicyRule {
            clients: ClientMatch { countries, ..ClientMatch::default() },
            order,
            distance_groups: Vec::new(),
            share: None,
            ..PolicyRule::default()
        }
    }

    #[test]
    fn kuala_lumpur_goes_to_singapore_and_rio_to_sao_paulo() {
        let ranking = ranking_for(&test_policy(6), &kuala_lumpur());
        // Frankfurt is slightly nearer to Singapore than Paris is.
        assert_eq!(cluster_keys(&ranking), "sin jkt bkk fra par gru");
        assert_eq!(cluster_keys(&ranking_for(&test_policy(6), &rio())), "gru par fra jkt sin bkk");
        let singapore = &ranking.order[0];
        assert_eq!(singapore.distance_km.map(f64::round), Some(309.0));
        assert_eq!(singapore.estimate_ms.map(f64::round), Some(6.0));
        assert_eq!((ranking.basis, singapore.reason), (CostBasis::Estimate, RankReason::Cost));
        assert_eq!(ranking.order[3].reason, RankReason::Proximity);
    }

    #[test]
    fn tail_is_ordered_by_distance_to_first_cluster() {
        // São Paulo is nearer to Sydney than Frankfurt is, but not to Jakarta, which is first in Sydney's
        // list.
        let sydney = location_at("AU", Continent::Oceania, -33.87, 151.21);
        let ranking = ranking_for(&test_policy(6), &sydney);
        assert_eq!(cluster_keys(&ranking), "jkt sin bkk fra par gru");
        assert!(ranking.order[3].distance_km > ranking.order[5].distance_km);
        assert!(ranking.order.is_sorted_by(|a, b| a.cost_ms <= b.cost_ms), "costs must not decrease");
    }

    #[test]
    fn backbone_orders_the_whole_list_by_the_distance_from_the_client() {
        let mut policy = Policy { distance: DistanceModel::Backbone, ..test_policy(6) };
        let mumbai = location_at("IN", Continent::Asia, 19.08, 72.88);
        let los_angeles = location_at("US", Continent::NorthAmerica, 34.05, -118.24);
        for client in [mumbai, los_angeles, kuala_lumpur(), rio()] {
            let order = ranking_for(&policy, &client).order;
            assert!(order.is_sorted_by(|a, b| a.distance_km <= b.distance_km), "{order:?}");
        }
        let all = RuleOrder::Only(policy.clusters.clone());
        let expected = cluster_keys(&ranking_for(&policy, &los_angeles));
        policy.rules = vec![PolicyRule { distance_groups: vec![0..6], ..country_rule("US", all) }];
        assert_eq!(cluster_keys(&ranking_for(&policy, &los_angeles)), expected);
    }

    #[test]
    fn rules_and_measured_rtts_override_the_backbone() {
        let rtts = policy_with_rtts(&[("sin", 90.0), ("bkk", 30.0)]);
        let mut policy = Policy { distance: DistanceModel::Backbone, ..rtts };
        assert_eq!(&cluster_keys(&ranking_for(&policy, &kuala_lumpur()))[..3], "bkk");
        policy.rules = vec![country_rule("MY", RuleOrder::Prefer(vec![cluster_id("gru")]))];
        assert_eq!(&cluster_keys(&ranking_for(&policy, &kuala_lumpur()))[..7], "gru bkk");
    }

    #[test]
    fn unknown_location_gets_file_order() {
        let mut policy = test_policy(6);
        policy.clusters.reverse();
        let ranking = ranking_for(&policy, &GeoLocation::default());
        assert_eq!(cluster_keys(&ranking), "gru par fra bkk jkt sin");
        assert_eq!((ranking.basis, ranking.order[0].reason), (CostBasis::FileOrder, RankReason::FileOrder));
        policy.rules = vec![prefix_rule(vec![], RuleOrder::Prefer(vec![cluster_id("bkk")]))];
        assert_eq!(cluster_keys(&ranking_for(&policy, &GeoLocation::default())), "bkk gru par fra jkt sin");
    }

    #[test]
    fn cluster_without_location_ranks_last_and_inherits_adjacent_cost() {
        let mut inventory = test_inventory();
        inventory.clusters[usize::from(cluster_id("sin").0)].location = None;
        let ranking = |policy: &Policy| {
            rank_clusters(policy, &policy.clusters, &inventory, &kuala_lumpur(), [192, 0, 2, 1].into())
        };
        let mut policy = test_policy(6);
        let last = ranking(&policy).order.pop().unwrap();
        assert_eq!((last.cluster, last.distance_km), (cluster_id("sin"), None));
        assert_eq!(last.cost_ms, ranking(&policy).order[4].cost_ms);
        policy.rules = vec![prefix_rule(vec![], RuleOrder::Prefer(vec![cluster_id("sin")]))];
        let order = ranking(&policy).order;
        assert_eq!((order[0].cluster, order[0].cost_ms == order[1].cost_ms), (cluster_id("sin"), true));
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let mut policy = test_policy(6);
        policy.rules = vec![
            country_rule("ID", RuleOrder::Only(vec![cluster_id("jkt")])),
            country_rule("MY", RuleOrder::Prefer(vec![cluster_id("jkt")])),
            country_rule("MY", RuleOrder::Only(vec![cluster_id("gru")])),
        ];
        let ranking = ranking_for(&policy, &kuala_lumpur());
        assert_eq!((ranking.rule, ranking.order[0].reason), (Some(1), RankReason::Rule));
        assert_eq!(ranking_for(&policy, &rio()).rule, None);
    }

    #[test]
    fn prefer_puts_listed_clusters_first_and_the_rest_by_distance_to_client() {
        let mut policy = test_policy(6);
        policy.rules =
            vec![country_rule("BR", RuleOrder::Prefer(["fra", "par", "sin"].map(cluster_id).into()))];
        let ranking = ranking_for(&policy, &rio());
        // Not by distance to Frankfurt: a Brazilian whose preferred clusters are all down goes to São Paulo.
        assert_eq!(cluster_keys(&ranking), "fra par sin gru jkt bkk");
        assert_eq!(
            ranking.order[0].cost_ms, ranking.order[3].cost_ms,
            "preferred clusters get the cost of the best cluster"
        );
    }

    #[test]
    fn only_rule_excludes_unlisted_clusters() {
        let mut policy = test_policy(6);
        policy.rules = vec![country_rule("BR", RuleOrder::Only(["par", "gru"].map(cluster_id).into()))];
        assert_eq!(cluster_keys(&ranking_for(&policy, &rio())), "par gru");
        // Paris has no address of the requested family.
        let candidates: Vec<ClusterId> =
            policy.clusters.iter().copied().filter(|&cluster| cluster != cluster_id("par")).collect();
        let ranking = rank_clusters(&policy, &candidates, &test_inventory(), &rio(), [192, 0, 2, 1].into());
        assert_eq!(cluster_keys(&ranking), "gru");
    }

    #[test]
    fn nested_group_is_ordered_nearest_first() {
        let mut policy = test_policy(6);
        let order = ["fra", "sin", "jkt", "par"].map(cluster_id);
        let rules_with =
            |order: RuleOrder| vec![PolicyRule { distance_groups: vec![0..3], ..country_rule("MY", order) }];
        policy.rules = rules_with(RuleOrder::Only(order.into()));
        assert_eq!(cluster_keys(&ranking_for(&policy, &kuala_lumpur())), "sin jkt fra par");
        let no_coordinates = GeoLocation { point: None, ..kuala_lumpur() };
        assert_eq!(cluster_keys(&ranking_for(&policy, &no_coordinates)), "fra sin jkt par", "file order");
        policy.rules = rules_with(RuleOrder::Prefer(order.into()));
        assert_eq!(cluster_keys(&ranking_for(&policy, &kuala_lumpur())), "sin jkt fra par bkk gru");
    }

    #[test]
    fn all_rule_conditions_must_match_including_prefixes() {
        let mut policy = test_policy(6);
        let mut rule = country_rule("BR", RuleOrder::Only(vec![cluster_id("fra")]));
        rule.clients.prefixes = Some(vec![Prefix::parse("192.0.2.0/24").unwrap()]);
        policy.rules = vec![rule];
        let first_cluster = |location: &GeoLocation, address: [u8; 4]| {
            cluster_keys(&rank_clusters(
                &policy,
                &policy.clusters,
                &test_inventory(),
                location,
                address.into(),
            ))[..3]
                .to_owned()
        };
        assert_eq!(first_cluster(&rio(), [192, 0, 2, 9]), "fra");
        assert_eq!(first_cluster(&rio(), [192, 0, 3, 9]), "gru", "another network");
        assert_eq!(first_cluster(&kuala_lumpur(), [192, 0, 2, 9]), "sin", "another country");
    }

    /// Builds a test policy with RTTs from Malaysia, given as (cluster name, milliseconds).
    fn policy_with_rtts(rows: &[(&str, f64)]) -> Policy {
        let mut policy = test_policy(6);
        let from = RttSource::Country(Country::parse("MY").unwrap());
        policy.rtt_rows = rows.iter().map(|&(to, ms)| RttRow::new(from, cluster_id(to), ms)).collect();
        policy
    }

    #[test]
    fn rtt_table_applies_only_if_another_cluster_beats_nearest_by_margin() {
        let within = ranking_for(&policy_with_rtts(&[("sin", 50.0), ("bkk", 30.0)]), &kuala_lumpur());
        assert_eq!((within.basis, &cluster_keys(&within)[..7]), (CostBasis::Estimate, "sin jkt"));
        assert_eq!(within.order[0].rtt_row, Some(0), "the row is reported even though it is not used");
        let beyond = ranking_for(&policy_with_rtts(&[("sin", 50.1), ("bkk", 30.0)]), &kuala_lumpur());
        // Jakarta keeps its estimate of 25 ms, but no estimate may beat the best measured time.
        assert_eq!((beyond.basis, &cluster_keys(&beyond)[..11]), (CostBasis::Measured, "bkk jkt sin"));
        assert_eq!([0, 1, 2].map(|rank| beyond.order[rank].cost_ms), [30.0, 30.0, 50.1]);
        let unmeasured = ranking_for(&policy_with_rtts(&[("bkk", 1.0)]), &kuala_lumpur());
        assert_eq!(unmeasured.basis, CostBasis::Estimate, "the nearest cluster has no measured RTT");
    }

    #[test]
    fn rtt_table_orders_a_failover_only_beyond_the_margin() {
        let within =
            ranking_for(&policy_with_rtts(&[("sin", 8.0), ("jkt", 60.0), ("bkk", 45.0)]), &kuala_lumpur());
        assert_eq!(&cluster_keys(&within)[..11], "sin jkt bkk");

        // Singapore is slower than Bangkok, but within the margin. No estimate overtakes Bangkok.
        let beyond = ranking_for(
            &policy_with_rtts(&[("sin", 415.0), ("jkt", 900.0), ("bkk", 400.0)]),
            &kuala_lumpur(),
        );
        assert_eq!(&cluster_keys(&beyond)[..7], "sin bkk");
        assert_eq!(beyond.order[0].rtt_ms, Some(415.0), "the RTT is not adjusted to the rank");
        assert!(beyond.order.is_sorted_by(|a, b| a.cost_ms <= b.cost_ms));
    }

    #[test]
    fn any_set_of_unreachable_clusters_ranks_last_and_none_is_lost() {
        let all: Vec<ClusterId> = (0..6).map(ClusterId).collect();
        let orders =
            [None, Some(RuleOrder::Prefer(all[1..4].into())), Some(RuleOrder::Only(all[1..4].into()))];
        let locations = [kuala_lumpur(), GeoLocation { point: None, ..kuala_lumpur() }];
        for (order, location) in
            orders.iter().flat_map(|order| locations.iter().map(move |location| (order, location)))
        {
            for mask in 0..64 {
                let is_unreachable = |id: &ClusterId| mask >> id.0 & 1 == 1;
                let mut policy = test_policy(6);
                policy.rules.extend(order.clone().map(|order| prefix_rule(vec![], order)));
                policy.rules.iter_mut().for_each(|rule| rule.distance_groups = vec![0..2]);
                let usual = ranking_for(&policy, location);

                let from = RttSource::Country(Country::parse("MY").unwrap());
                for id in all.iter().copied().filter(is_unreachable) {
                    policy
                        .rtt_rows
                        .push(RttRow { trouble: Some(PathTrouble::Blocked), ..RttRow::new(from, id, 1.0) });
                }
                let ranked = ranking_for(&policy, location).order;

                let keys =
                    |order: &[RankedCluster]| order.iter().map(|ranked| ranked.cluster).collect::<Vec<_>>();
                assert!(mask != 63 || keys(&ranked) == keys(&usual.order), "{order:?}: all are unreachable");

                let first_reachable = usual.order.iter().find(|ranked| !is_unreachable(&ranked.cluster));
                assert_eq!(ranked.len(), usual.order.len(), "{order:?} {mask:b}");
                assert!(
                    ranked.is_sorted_by_key(|ranked| is_unreachable(&ranked.cluster)),
                    "{order:?} {mask:b}"
                );
                assert!(ranked.is_sorted_by(|a, b| a.cost_ms <= b.cost_ms), "{order:?} {mask:b}");
                assert!(
                    first_reachable.is_none_or(|first| first.cluster == ranked[0].cluster),
                    "{order:?} {mask:b}"
                );
            }
        }
    }

    #[test]
    fn first_cluster_in_file_counts_as_nearest_without_coordinates() {
        let location = GeoLocation { point: None, ..kuala_lumpur() };
        let ranking =
            ranking_for(&policy_with_rtts(&[("sin", 90.0), ("jkt", 60.0), ("gru", 300.0)]), &location);
        assert_eq!((ranking.basis, &cluster_keys(&ranking)[..7]), (CostBasis::Measured, "jkt sin"));
        let ranking = ranking_for(&policy_with_rtts(&[("sin", 61.0), ("jkt", 60.0)]), &location);
        assert_eq!((ranking.basis, &cluster_keys(&ranking)[..7]), (CostBasis::FileOrder, "sin jkt"));
    }

    #[test]
    fn rules_override_rtt_table_and_distance() {
        let mut policy = policy_with_rtts(&[("sin", 90.0), ("bkk", 30.0)]);
        policy.rtt_margin = Duration::ZERO;
        policy.rules = vec![prefix_rule(vec![], RuleOrder::Prefer(vec![cluster_id("sin")]))];
        assert_eq!(&cluster_keys(&ranking_for(&policy, &kuala_lumpur()))[..7], "sin bkk");
    }
}

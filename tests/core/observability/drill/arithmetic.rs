//! Compares predicted loads on generated platforms with plain arithmetic.

use std::sync::Arc;

use super::{assert_near, geofeed_locations, predict_impact, small_plan, snapshots_before_and_after};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;

const PEAK: f64 = 0.6;
/// Each site has a market of its own, and is the only backup of the other.
const SITES: [(&str, &str); 2] = [("sin", "[1.35, 103.82]"), ("fra", "[50.11, 8.68]")];

#[derive(Clone, Debug)]
struct Platform {
    /// The weight of each node, by site.
    weights: [Vec<usize>; 2],
    node_capacities: [usize; 2],
    /// `capacity` or `capacity_per_node`.
    is_per_node: bool,
    has_ipv6: bool,
    /// The keys of the policy.
    policy: &'static str,
    /// Each service's name and additional keys.
    services: Vec<(&'static str, &'static str)>,
}

impl Platform {
    fn generate(rng: &mut SeededRng) -> Platform {
        let mut services = vec![("play", "")];
        if rng.next_bool(50) {
            services.push(("ingest", rng.choose(&["", "demand = 0.25", "ipv6 = 'off'"])));
        }

        Platform {
            weights: [generate_weights(rng), generate_weights(rng)],
            node_capacities: [10 + rng.next_below(90), 10 + rng.next_below(90)],
            is_per_node: rng.next_bool(50),
            has_ipv6: rng.next_bool(50),
            policy: "",
            services,
        }
    }

    fn capacity(&self, site: usize) -> f64 {
        (self.node_capacities[site] * self.weights[site].len()) as f64
    }

    fn compile(&self) -> Arc<Plan> {
        let mut clusters =
            format!("[check.edge]\nkind = 'tcp'\nport = 1\n[policy.everywhere]\n{}\n", self.policy);
        for (site, (key, place)) in SITES.into_iter().enumerate() {
            let capacity = match self.is_per_node {
                true => format!("capacity_per_node = {}", self.node_capacities[site]),
                false => format!("capacity = {}", self.capacity(site)),
            };
            clusters += &format!("[cluster.{key}]\nplace = {place}\n{capacity}\n");

            for (node, weight) in self.weights[site].iter().enumerate() {
                let host = 10 * (site + 1) + node;
                let ipv6 = if self.has_ipv6 { format!(", '2001:db8::{host}'") } else { String::new() };
                clusters += &format!(
                    "node.n{node} = {{ addresses = ['192.0.2.{host}'{ipv6}], weight = {weight} }}\n"
                );
            }
        }

        let mut services = String::new();
        for (name, keys) in &self.services {
            services += &format!("[service.{name}]\npolicy = 'everywhere'\ncheck = 'edge'\n{keys}\n");
        }
        small_plan(&clusters, &services)
    }
}

fn generate_weights(rng: &mut SeededRng) -> Vec<usize> {
    let count = 1 + rng.next_below(4);
    (0..count).map(|_| 1 + rng.next_below(3)).collect()
}

/// Returns the load of each site in `new`, as a review of the change from `old` predicts it.
fn predict_loads(old: &Platform, new: &Platform) -> Vec<f64> {
    let locations = geofeed_locations();
    let before = Snapshot::all_up(old.compile());
    let after = Snapshot::all_up(new.compile());
    let baseline = ImpactBaseline::new(&before, &locations, &DemandModel::ClusterSize, PEAK);
    let comparable = baseline.build_comparable(&after, &mut MapOverlays::new(&locations));
    comparable.cluster_loads(&after)
}

#[test]
fn commit_changes_the_loads_only_by_moving_clients() {
    let edits: [fn(&mut Platform); 7] = [
        |platform| platform.has_ipv6 = !platform.has_ipv6,
        |platform| platform.services.push(("api", "")),
        |platform| platform.services.push(("api", "demand = 50\nipv6 = 'off'")),
        |platform| platform.services[0].0 = "watch",
        |platform| platform.services[0].1 = "backup = 'play-backup'",
        |platform| platform.services[0].1 = "demand = 0.01",
        |platform| platform.weights[0].push(1),
    ];
    for seed in 0..quick_or_full(4, 40) {
        let old = Platform::generate(&mut SeededRng::new(seed));
        let expected = [PEAK * old.capacity(0), PEAK * old.capacity(1)];
        for edit in edits {
            let mut new = old.clone();
            edit(&mut new);
            let loads = predict_loads(&old, &new);
            assert!(
                (0..2).all(|site| (loads[site] - expected[site]).abs() < 1e-6),
                "{old:?} -> {new:?}: {loads:?}"
            );
        }

        // A lower `demand` does not hide that Frankfurt gets everyone.
        let mut new = old.clone();
        new.policy = "rule = [{ from.country = ['SG'], prefer = ['fra'] }]";
        new.services[0].1 = "demand = 0.01";
        let loads = predict_loads(&old, &new);
        assert_near(loads[0], 0.0);
        assert_near(loads[1], expected[0] + expected[1]);
    }
}

#[test]
fn utilization_is_the_load_over_the_capacity_in_rotation() {
    for seed in 0..quick_or_full(30, 300) {
        let mut rng = SeededRng::new(seed);
        let platform = Platform::generate(&mut rng);
        let plan = platform.compile();

        // One of Frankfurt's nodes survives, so every client has an answer.
        let mut failed = Vec::new();
        let mut capacities = [0.0_f64; 2];
        for (site, (key, _)) in SITES.into_iter().enumerate() {
            let total_weight: usize = platform.weights[site].iter().sum();
            for (node, weight) in platform.weights[site].iter().enumerate() {
                if (key, node) != ("fra", 0) && rng.next_bool(50) {
                    failed.push(format!("{key}/n{node}"));
                } else {
                    capacities[site] += platform.capacity(site) * *weight as f64 / total_weight as f64;
                }
            }
        }
        let expected = if capacities[0] > 0.0 {
            [0, 1].map(|site| PEAK * platform.capacity(site) / capacities[site])
        } else {
            [0.0, PEAK * (platform.capacity(0) + platform.capacity(1)) / capacities[1]]
        };

        // It makes no difference which of the nodes were already down.
        let failed: Vec<&str> = failed.iter().map(String::as_str).collect();
        let (kill, down) = failed.split_at(rng.next_below(failed.len() + 1));
        let impact = predict_impact(&plan, kill, down);
        let already_down = predict_impact(&plan, &[], &failed);
        for (site, expected) in expected.into_iter().enumerate() {
            assert_near(impact.clusters[site].full_at_once.unwrap(), expected);
            assert_near(impact.clusters[site].full_after.unwrap(), expected);
            assert_near(already_down.clusters[site].full_before.unwrap(), expected);
        }
        assert_near(impact.clusters.iter().map(|cluster| cluster.share_after).sum(), 1.0);

        // The score, which finds the worst failure, agrees.
        let (before, after) = snapshots_before_and_after(&plan, &failed);
        let baseline = ImpactBaseline::new(&before, &geofeed_locations(), &DemandModel::ClusterSize, PEAK);
        let overload = expected.into_iter().filter(|load| *load > 1.0 + 1e-9).fold(0.0, f64::max);
        assert_near(baseline.compute_score(&after).overload, overload);
    }
}

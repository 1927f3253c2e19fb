//! Chooses the `min_nodes` with which a cluster fails over when its site in the source does.

use super::model::{ImportedNode, ImportedService, ImportedSite};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_core::topology::cluster::{IpFamily, MinNodes};

/// Round percentages below the default. The last is below the share of any node.
const LOW_PERCENTAGES: [f64; 5] = [1.0, 0.1, 0.01, 0.001, 0.0001];

/// The result has either a count or a percentage other than the default.
pub(super) fn choose_min_nodes(site: &ImportedSite) -> MinNodes {
    let default = MinNodes::default();
    if site.min_nodes > 1 {
        return MinNodes { count: u16::try_from(site.min_nodes).unwrap_or(u16::MAX), ..default };
    }
    if site.min_weight_percent > lightest_percent(site, 1, |_| true) {
        return MinNodes { weight_percent: site.min_weight_percent, ..default };
    }

    // The source uses the site until its last node fails.
    let lightest = lightest_percent(site, 1, ImportedNode::is_in_rotation);
    if lightest >= default.weight_percent {
        return default;
    }
    let weight_percent = LOW_PERCENTAGES.into_iter().find(|percent| *percent < lightest);
    MinNodes { weight_percent: weight_percent.unwrap_or(default.weight_percent), ..default }
}

/// A number of nodes cannot be combined with a lower percentage.
pub(super) fn warn_about_earlier_failover(service: &ImportedService) -> Option<Diagnostic> {
    let percent = MinNodes::default().weight_percent;
    let site = service.sites.iter().find(|site| {
        site.min_nodes > 1 && lightest_percent(site, site.min_nodes, ImportedNode::is_in_rotation) < percent
    })?;

    let message = format!(
        "`{}` uses site `{}` while {} of its nodes are up, but steerdns also requires {percent}% of its weight",
        service.owner, site.name, site.min_nodes
    );
    let hint =
        "to fail over later, set the cluster's `min_nodes` to a lower percentage in zones/clusters.toml";
    Some(Diagnostic::warning(service.span.clone(), message).with_hint(hint))
}

/// Returns the share of the site's weight that the `count` lightest candidates have, in the family where it is lower.
/// Returns 100 if there are too few candidates.
fn lightest_percent(site: &ImportedSite, count: usize, is_candidate: fn(&ImportedNode) -> bool) -> f64 {
    let mut lowest: f64 = 100.0;
    for family in IpFamily::ALL {
        let nodes = site.nodes.iter().filter(|node| node.address_count(family) > 0);
        let total: u32 = nodes.clone().map(|node| node.weight).sum();
        let mut weights: Vec<u32> = nodes.filter(|node| is_candidate(node)).map(|node| node.weight).collect();
        weights.sort_unstable();

        if let Some(lightest) = weights.get(..count) {
            let weight: u32 = lightest.iter().sum();
            lowest = lowest.min(100.0 * f64::from(weight) / f64::from(total));
        }
    }
    lowest
}

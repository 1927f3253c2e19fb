//! The arguments that `drill` and `diff` share.

use std::collections::BTreeSet;

use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::Inventory;

/// The tolerance for rounding errors in sums of many shares.
pub(crate) const ROUNDING_TOLERANCE: f64 = 1e-9;

/// Kinds of single failures.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum FailureDomain {
    Node,
    Cluster,
    Region,
}

impl FailureDomain {
    pub(crate) const ALL: [FailureDomain; 3] =
        [FailureDomain::Node, FailureDomain::Cluster, FailureDomain::Region];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            FailureDomain::Node => "node",
            FailureDomain::Cluster => "cluster",
            FailureDomain::Region => "region",
        }
    }

    /// A site or machine fails with all of its roles.
    pub(crate) fn selectors(self, inventory: &Inventory) -> Vec<NodeSelector> {
        let sites = inventory.merge_parts();
        let clusters = &sites.clusters;
        let keys: Vec<String> = match self {
            FailureDomain::Cluster => clusters.iter().map(|cluster| cluster.key.to_string()).collect(),
            FailureDomain::Region => {
                let regions: BTreeSet<_> =
                    clusters.iter().filter_map(|cluster| cluster.region.as_ref()).collect();
                regions.into_iter().map(|region| format!("region:{region}")).collect()
            }
            FailureDomain::Node => {
                sites.nodes().map(|(site, node)| format!("{}/{}", site.key, node.key)).collect()
            }
        };
        keys.iter().filter_map(|key| NodeSelector::parse(key).ok()).collect()
    }
}

/// `moved` and `limit` are fractions. `subject` names what moves in the message.
pub(crate) fn check_moved_limit(limit: Option<f64>, moved: f64, subject: &str) -> Option<String> {
    let limit = limit.filter(|limit| moved > *limit + ROUNDING_TOLERANCE)?;
    Some(format!(
        "{:.1}% of {subject} move to another cluster, exceeding the limit of {:.1}%",
        moved * 100.0,
        limit * 100.0
    ))
}

/// Parses `5%`, `5 %` or `5` as the fraction 0.05.
pub(crate) fn parse_percent(text: &str) -> Result<f64, String> {
    let number = text.trim_end_matches('%').trim().parse::<f64>().ok();
    let number = number.filter(|number| number.is_finite() && (0.0..=1000.0).contains(number));
    number
        .map(|number| number / 100.0)
        .ok_or_else(|| "expected a percentage from 0 to 1000, such as `5%`".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::topology::cluster::{Cluster, Node};
    use steerdns_core::topology::geo::location::GeoPoint;

    fn part_of_fra(key: &str, nodes: &[&str]) -> Cluster {
        let nodes = nodes.iter().map(|node| Node::new(node, Vec::new())).collect();
        Cluster { part_of: Some("fra".into()), ..Cluster::new(key, GeoPoint::new(50.1, 8.7).unwrap(), nodes) }
    }

    #[test]
    fn sites_and_machines_fail_with_all_roles() {
        let clusters = vec![part_of_fra("fra-edge", &["a", "b"]), part_of_fra("fra-ingest", &["b", "c"])];
        let inventory = Inventory { clusters };
        for (kind, expected) in [(FailureDomain::Cluster, "fra"), (FailureDomain::Node, "fra/a fra/b fra/c")]
        {
            let selectors: Vec<String> = kind.selectors(&inventory).iter().map(ToString::to_string).collect();
            assert_eq!(selectors.join(" "), expected);
        }
    }
}

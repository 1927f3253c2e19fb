//! Resolves the targets that commands, the API and files name (`sin`, `sin/sin-1`, `region:asia`) to nodes.

use std::fmt;

use crate::files::text::words::{listed, nearest};
use crate::health::overrides::NodeSelector;
use crate::places::cluster::Inventory;

/// The most nodes of the same key that a sentence names.
const NAMED_MAX: usize = 5;

/// A target that matches nodes: `target` itself, or, where that is the bare key of a node (`sin-1`) that one cluster alone has, the node
/// with its cluster (`sin/sin-1`).
///
/// # Errors
/// No node matches, or nodes of several clusters have this key.
pub fn resolve(target: &NodeSelector, inventory: &Inventory) -> Result<NodeSelector, Unclear> {
    if target.count_matching_nodes(inventory) > 0 || target.matches_future_nodes(inventory) {
        return Ok(target.clone());
    }
    let nodes = nodes_called(target, inventory);
    match &nodes[..] {
        [(cluster, node)] => Ok(NodeSelector::Nodes { cluster: (*cluster).into(), node: (*node).into() }),
        [] => {
            let target = target.to_string();
            Err(Unclear::Nothing { near: near(&target, inventory), target })
        }
        nodes => {
            let nodes = nodes.iter().map(|(cluster, node)| format!("{cluster}/{node}")).collect();
            Err(Unclear::Several { target: target.to_string(), nodes })
        }
    }
}

/// Why a target could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unclear {
    /// No node matches the target.
    Nothing {
        /// The target as it was written.
        target: String,
        /// The known target that is most like the written one.
        near: Option<String>,
    },
    /// The target is the key of nodes of several clusters.
    Several {
        /// The target as it was written.
        target: String,
        /// The nodes with this key, each with its cluster: `sin/edge`.
        nodes: Vec<String>,
    },
}

impl Unclear {
    /// What is wrong with the target.
    pub fn what(&self) -> String {
        match self {
            Unclear::Nothing { target, .. } => format!("no node matches `{target}`"),
            Unclear::Several { target, nodes } => match nodes.get(NAMED_MAX..) {
                Some([_, ..]) => {
                    let some = listed(&nodes[..NAMED_MAX], "and");
                    format!("{} nodes are called `{target}`, among them {some}", nodes.len())
                }
                _ => format!("{} nodes are called `{target}`: {}", nodes.len(), listed(nodes, "and")),
            },
        }
    }

    /// What to write instead, in the form of the remedy of an issue.
    pub fn remedy(&self) -> Option<String> {
        match self {
            Unclear::Nothing { near, .. } => near.as_ref().map(|near| format!("there is `{near}`")),
            Unclear::Several { target, .. } => {
                Some(format!("write the cluster, too, or `*/{target}` for all of them"))
            }
        }
    }
}

impl fmt::Display for Unclear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.what();
        match (self, self.remedy()) {
            (Unclear::Nothing { near: Some(near), .. }, _) => write!(f, "{what}. Did you mean `{near}`?"),
            (Unclear::Several { .. }, Some(remedy)) => write!(f, "{what}; {remedy}"),
            _ => f.write_str(&what),
        }
    }
}

/// All nodes whose key is the whole of a target, with the keys of their clusters.
fn nodes_called<'i>(target: &NodeSelector, inventory: &'i Inventory) -> Vec<(&'i str, &'i str)> {
    let NodeSelector::Nodes { cluster: key, node: all } = target else { return Vec::new() };
    if &**all != "*" {
        return Vec::new();
    }
    let of = |cluster: &'i crate::places::cluster::Cluster| {
        let nodes = cluster.nodes.iter().filter(|node| node.key.eq_ignore_ascii_case(key));
        nodes.map(|node| (&*cluster.key, &*node.key))
    };
    inventory.clusters.iter().flat_map(of).collect()
}

/// The target of an inventory that is most like what was written: a cluster, a node or a region. `asia` finds `region:asia`, and `edge-*`
/// finds `*/edge-*`, before any target that is only spelled alike.
fn near(written: &str, inventory: &Inventory) -> Option<String> {
    let matches = |target: &String| {
        NodeSelector::parse(target).is_ok_and(|target| target.count_matching_nodes(inventory) > 0)
    };
    if !written.contains(['/', ':'])
        && let Some(known) =
            ["region:", "*/"].map(|before| format!("{before}{written}")).into_iter().find(matches)
    {
        return Some(known);
    }
    let clusters = inventory.clusters.iter();
    let regions = clusters.clone().filter_map(|cluster| Some(format!("region:{}", cluster.region.as_ref()?)));
    let nodes = clusters
        .clone()
        .flat_map(|cluster| cluster.nodes.iter().map(move |node| format!("{}/{}", cluster.key, node.key)));
    let all: Vec<String> =
        clusters.clone().map(|cluster| cluster.key.to_string()).chain(nodes).chain(regions).collect();
    // What was written may be a node without its cluster: it is compared with the bare keys of nodes, too.
    let bare = all.iter().filter_map(|known| Some((known, known.split_once('/')?.1)));
    let known = nearest(written, all.iter().map(String::as_str)).map(str::to_owned);
    known.or_else(|| {
        let like = nearest(written, bare.clone().map(|(_, node)| node))?;
        bare.clone().find(|(_, node)| *node == like).map(|(known, _)| known.clone())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::cluster::{Cluster, Node};
    use crate::places::geo::location::GeoPoint;

    fn inventory() -> Inventory {
        let place = GeoPoint::new(1.35, 103.82).unwrap();
        let node =
            |key: &&str| Node { key: (*key).into(), addresses: Vec::new(), weight: 1, static_override: None };
        let cluster = |key: &str, nodes: &[&str]| Cluster {
            region: (key != "fra").then(|| "asia".into()),
            ..Cluster::new(key, place, nodes.iter().map(node).collect())
        };
        let clusters = vec![
            cluster("sin", &["sin-1", "sin-2", "edge"]),
            cluster("fra", &["fra-1", "edge", "sin"]),
            cluster("bkk", &["edge-1", "edge-2"]),
        ];
        Inventory { clusters }
    }

    fn resolved(target: &str) -> String {
        let resolved = resolve(&NodeSelector::parse(target).unwrap(), &inventory());
        resolved.map_or_else(|unclear| unclear.to_string(), |target| target.to_string())
    }

    #[test]
    fn a_node_without_its_cluster_is_meant_where_one_cluster_has_it() {
        for (target, meant) in [
            ("sin-1", "sin/sin-1"),
            ("SIN-2", "sin/sin-2"),
            ("edge-2", "bkk/edge-2"),
            ("sin", "sin"), // The cluster, though a node is called so, too.
            ("sin/edge", "sin/edge"),
            ("region:asia", "region:asia"),
            ("*/edge*", "*/edge*"),
        ] {
            assert_eq!(resolved(target), meant, "{target}");
        }
        assert_eq!(
            resolved("edge"),
            "2 nodes are called `edge`: `sin/edge` and `fra/edge`; write the cluster, too, or `*/edge` for all of them"
        );
    }

    #[test]
    fn a_word_that_matches_nothing_brings_up_what_is_most_like_it() {
        for (target, near) in [
            ("snn", "sin"),
            ("sin/sin-9", "sin/sin-1"),
            ("fra-2", "fra/fra-1"),
            ("asia", "region:asia"),
            ("edge-*", "*/edge-*"),
        ] {
            assert_eq!(resolved(target), format!("no node matches `{target}`. Did you mean `{near}`?"));
        }
        assert_eq!(resolved("elsewhere"), "no node matches `elsewhere`");
    }

    #[test]
    fn of_many_nodes_of_one_key_a_few_are_named() {
        let nodes = (0..40).map(|at| format!("c{at}/edge")).collect();
        let said = Unclear::Several { target: "edge".into(), nodes }.to_string();
        assert!(
            said.starts_with("40 nodes are called `edge`, among them `c0/edge`, ") && said.len() < 200,
            "{said}"
        );
        assert!(said.ends_with("or `*/edge` for all of them"), "{said}");
    }
}

//! Selectors: which nodes an override, a drill or an expectation concerns.

use std::fmt;

use super::WORDS_MAX;
use crate::health::target::Target;
use crate::places::cluster::{Cluster, HOST_SEPARATOR, Inventory, Node};

/// Selects nodes: `sin/sin-1`, `sin` (a whole cluster), `region:southeast-asia`. `*` matches any characters (`*/edge-*`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// Nodes by cluster and name.
    Nodes {
        /// A cluster's key, or a pattern.
        cluster: Box<str>,
        /// A node's key, or a pattern.
        node: Box<str>,
    },
    /// All clusters of the matching regions, by key or pattern.
    Region(Box<str>),
}

impl Selector {
    /// Parses a selector.
    ///
    /// # Errors
    /// A sentence with the valid forms.
    pub fn parse(text: &str) -> Result<Selector, String> {
        let pattern = |part: &str| {
            let plain = |octet: u8| octet.is_ascii_alphanumeric() || b"-_*".contains(&octet);
            match (1..=63).contains(&part.len()) && part.bytes().all(plain) {
                true => Ok(Box::from(part)),
                false => Err(format!(
                    "`{}` is not a node selector: write `cluster`, `cluster/node` or `region:name`, with `*` for any characters",
                    text.chars().filter(|c| !c.is_control()).take(WORDS_MAX).collect::<String>()
                )),
            }
        };
        match (text.strip_prefix("region:"), text.split_once('/')) {
            (Some(region), _) => Ok(Selector::Region(pattern(region)?)),
            (None, Some((cluster, node))) => {
                Ok(Selector::Nodes { cluster: pattern(cluster)?, node: pattern(node)? })
            }
            (None, None) => Ok(Selector::Nodes { cluster: pattern(text)?, node: "*".into() }),
        }
    }

    /// Whether the selector matches any node of this cluster.
    pub fn reaches(&self, cluster: &Cluster) -> bool {
        match self {
            Selector::Nodes { cluster: pattern, node } => {
                is_called(pattern, cluster) && cluster.nodes.iter().any(|own| is_node_called(node, own))
            }
            Selector::Region(pattern) => {
                cluster.region.as_ref().is_some_and(|region| matches(pattern, region))
            }
        }
    }

    /// Whether the selector matches this node.
    pub fn matches(&self, cluster: &Cluster, node: &Node) -> bool {
        match self {
            Selector::Nodes { cluster: pattern, node: own } => {
                is_called(pattern, cluster) && is_node_called(own, node)
            }
            Selector::Region(_) => self.reaches(cluster),
        }
    }

    /// Whether the selector matches the node of a target.
    pub fn matches_target(&self, inventory: &Inventory, target: &Target) -> bool {
        let cluster = inventory.cluster(target.cluster);
        cluster.nodes.get(usize::from(target.node)).is_some_and(|node| self.matches(cluster, node))
    }

    /// Whether the selector always matches whole clusters.
    pub fn is_whole(&self) -> bool {
        match self {
            Selector::Nodes { node, .. } => &**node == "*",
            Selector::Region(_) => true,
        }
    }

    /// Whether the selector matches the nodes that a cluster has yet to write into a dynamic zone.
    pub fn awaits_nodes(&self, inventory: &Inventory) -> bool {
        let names = |cluster: &Cluster| match self {
            Selector::Nodes { cluster: pattern, .. } => self.is_whole() && is_called(pattern, cluster),
            Selector::Region(_) => self.reaches(cluster),
        };
        inventory.clusters.iter().any(|cluster| cluster.writer.is_some() && names(cluster))
    }

    /// The number of nodes that the selector matches.
    pub fn count(&self, inventory: &Inventory) -> usize {
        let of = |cluster: &Cluster| cluster.nodes.iter().filter(|node| self.matches(cluster, node)).count();
        inventory.clusters.iter().map(of).sum()
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Nodes { cluster, node } if &**node == "*" => f.write_str(cluster),
            Selector::Nodes { cluster, node } => write!(f, "{cluster}/{node}"),
            Selector::Region(region) => write!(f, "region:{region}"),
        }
    }
}

/// Whether a pattern matches a cluster's key, or that of the cluster that wrote its nodes' addresses.
fn is_called(pattern: &str, cluster: &Cluster) -> bool {
    matches(pattern, &cluster.key) || cluster.writer.as_ref().is_some_and(|writer| matches(pattern, writer))
}

/// Whether a pattern matches a node's key, or the machine of a node that is probed for one dynamic name.
fn is_node_called(pattern: &str, node: &Node) -> bool {
    matches(pattern, &node.key)
        || node.key.split_once(HOST_SEPARATOR).is_some_and(|(machine, _)| matches(pattern, machine))
}

/// Whether a pattern matches a text, whatever the case of letters; `*` matches any characters. Each `*` takes as few as
/// possible and is extended only while it is the last one, so the time is at most the product of both lengths.
fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut at, mut read) = (0, 0);
    // The last `*`, and up to where it has matched.
    let mut star: Option<(usize, usize)> = None;
    while read < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                star = Some((at, read));
                at += 1;
            }
            Some(octet) if octet.eq_ignore_ascii_case(&text[read]) => (at, read) = (at + 1, read + 1),
            _ => match star {
                Some((from, taken)) => {
                    star = Some((from, taken + 1));
                    (at, read) = (from + 1, taken + 1);
                }
                None => return false,
            },
        }
    }
    pattern[at..].iter().all(|octet| *octet == b'*')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::places::geo::location::GeoPoint;

    fn node(key: &str) -> Node {
        Node { key: key.into(), addresses: Vec::new(), weight: 1, static_override: None }
    }

    fn sin() -> Cluster {
        let nodes = vec![node("sin-1"), node("sin-2"), node("edge-1")];
        let place = GeoPoint::new(1.35, 103.82).unwrap();
        Cluster { region: Some("southeast-asia".into()), ..Cluster::new("sin", place, nodes) }
    }

    #[test]
    fn a_target_is_a_cluster_a_node_a_region_or_a_pattern() {
        let meant = |text: &str| {
            let (sin, selector) = (sin(), Selector::parse(text).unwrap());
            assert_eq!(selector.to_string(), text);
            sin.nodes.iter().filter(|node| selector.matches(&sin, node)).count()
        };
        let counts =
            ["sin", "sin/sin-1", "region:southeast-asia", "region:s*", "*/edge-*", "s*n/*-1", "fra", "sin/x"]
                .map(meant);
        assert_eq!(counts, [3, 1, 3, 3, 1, 2, 0, 0]);
        for wrong in ["", "/", "sin/", "a b", "region:", "sin/a/b", "\x1b[2J", &"x".repeat(64)] {
            let error = Selector::parse(wrong).unwrap_err();
            assert!(error.contains("is not a node selector") && !error.contains('\x1b'), "{error}");
        }
    }

    proptest! {
        // The fast matcher agrees with the naive definition.
        #[test]
        fn patterns_match_as_defined(pattern in "[ab*]{0,8}", text in "[ab]{0,10}") {
            fn naive(pattern: &[u8], text: &[u8]) -> bool {
                match pattern {
                    [] => text.is_empty(),
                    [b'*', rest @ ..] => (0..=text.len()).any(|take| naive(rest, &text[take..])),
                    [octet, rest @ ..] => text.first() == Some(octet) && naive(rest, &text[1..]),
                }
            }
            prop_assert_eq!(matches(&pattern, &text), naive(pattern.as_bytes(), text.as_bytes()));
        }

        #[test]
        fn any_text_is_a_selector_or_an_error(text in "\\PC{0,40}") {
            if let Ok(selector) = Selector::parse(&text) {
                prop_assert!(Selector::parse(&selector.to_string()).unwrap() == selector);
            }
        }
    }
}

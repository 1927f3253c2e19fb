//! Parses capacities, and converts those of single nodes into weights and the cluster's total.

use super::RawCluster;
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::ConfigValue;
use crate::text::wording::format_value;
use steerdns_core::topology::cluster::WEIGHT_MAX;

/// The prefixes of link speeds, in Mbit/s.
const SPEED_PREFIXES: [(char, f64); 3] = [('m', 1.0), ('g', 1e3), ('t', 1e6)];
/// What may follow the prefix. `B`, `B/s` and `Bps` would mean bytes.
const SPEED_SUFFIXES: &[&str] = &[
    "bit/s", "bits/s", "Bit/s", "bit/sec", "bits/sec", "bps", "b/s", "b", "bit", "bits", "bE", "be", "BE",
    "E", "",
];
const SPEED_MAX_MBITS: f64 = 1e12;

#[derive(Clone, Debug)]
pub struct RawCapacity {
    /// In Mbit/s if this is a link speed.
    pub amount: u64,
    pub is_link_speed: bool,
    pub span: SourceSpan,
}

pub(super) fn parse_capacity(value: &ConfigValue<'_>) -> Option<RawCapacity> {
    let span = value.span.clone();
    let Some(text) = value.as_str() else {
        return Some(RawCapacity { amount: value.parse_integer()?, is_link_speed: false, span });
    };

    let amount = parse_link_speed(text);
    if amount.is_none() {
        let diagnostic =
            value.invalid_value_error("a whole number, or a link speed in Mbit/s, Gbit/s or Tbit/s");
        value.report(diagnostic.with_hint("for example, `5000` or `\"2.5 Gbit/s\"`"));
    }
    Some(RawCapacity { amount: amount?, is_link_speed: true, span })
}

/// Returns Mbit/s.
pub fn parse_link_speed(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let number: f64 = number.trim().parse().ok()?;

    let (prefix, factor) = SPEED_PREFIXES
        .into_iter()
        .find(|(prefix, _)| unit.starts_with([*prefix, prefix.to_ascii_uppercase()]))?;
    let mbits = (number * factor).round();
    let is_valid = SPEED_SUFFIXES.contains(&unit[prefix.len_utf8()..].trim_end())
        && (1.0..=SPEED_MAX_MBITS).contains(&mbits);
    is_valid.then_some(mbits as u64)
}

/// Reports the first capacity that is a link speed if an earlier one is not, or the reverse.
pub(super) fn reject_mixed_units<'c>(
    clusters: impl Iterator<Item = &'c RawCluster>,
    diagnostics: &DiagnosticSink,
) {
    let mut capacities = clusters.flat_map(|cluster| {
        let of_nodes = cluster.nodes.iter().filter_map(|node| node.capacity.as_ref());
        cluster.capacity.iter().chain(&cluster.capacity_per_node).chain(of_nodes)
    });

    let Some(first) = capacities.next() else { return };
    if let Some(other) = capacities.find(|other| other.is_link_speed != first.is_link_speed) {
        let diagnostic =
            Diagnostic::error(other.span.clone(), "capacities cannot mix link speeds and plain numbers")
                .with_related(first.span.clone(), "the first capacity is set here");
        diagnostics.push(diagnostic.with_hint("use the same form for all clusters and nodes"));
    }
}

/// Does nothing unless a node of `cluster` has a `capacity`.
pub(super) fn convert_node_capacities(cluster: &mut RawCluster, diagnostics: &DiagnosticSink) {
    let Some(first) = cluster.nodes.iter().find_map(|node| node.capacity.clone()) else { return };
    let amounts = match list_node_capacities(cluster) {
        Ok(amounts) => amounts,
        Err((conflict, hint)) => {
            let message = format!(
                "a node of cluster `{}` has a `capacity`, but {conflict}",
                format_value(cluster.site_key())
            );
            diagnostics.push(Diagnostic::error(first.span, message).with_hint(hint));
            return;
        }
    };

    for (node, weight) in cluster.nodes.iter_mut().zip(to_weights(&amounts)) {
        node.node.weight = weight;
    }
    cluster.capacity = Some(RawCapacity { amount: amounts.iter().sum(), ..first });
    cluster.capacity_per_node = None;
}

/// The error is what conflicts with the capacity of a node, and a hint.
fn list_node_capacities(cluster: &RawCluster) -> Result<Vec<u64>, (String, &'static str)> {
    if cluster.capacity.is_some() {
        return Err((
            "so does the cluster".into(),
            "use `capacity_per_node` for the other nodes; the total is their sum",
        ));
    }
    if cluster.discovery.is_some() {
        return Err((
            "the cluster has an `inventory`".into(),
            "use `capacity_per_node`, and a separate cluster for each size of machine",
        ));
    }

    let mut amounts = Vec::new();
    for node in &cluster.nodes {
        let key = format_value(&node.node.key);
        if node.has_weight {
            return Err((
                format!("node `{key}` has a `weight`"),
                "remove `weight`; capacities determine the weights",
            ));
        }
        let Some(capacity) = node.capacity.as_ref().or(cluster.capacity_per_node.as_ref()) else {
            return Err((format!("node `{key}` has none"), "set the cluster's `capacity_per_node`"));
        };
        amounts.push(capacity.amount);
    }
    Ok(amounts)
}

/// Returns the smallest weights in proportion to `amounts`, rounded if those would exceed the maximum.
fn to_weights(amounts: &[u64]) -> Vec<u32> {
    let divisor = amounts.iter().copied().reduce(greatest_common_divisor).unwrap_or(1) as f64;
    let largest = amounts.iter().copied().max().unwrap_or(1) as f64;
    let unit = divisor.max(largest / f64::from(WEIGHT_MAX));
    amounts.iter().map(|amount| ((*amount as f64 / unit).round() as u32).max(1)).collect()
}

fn greatest_common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_speeds_are_read_as_people_write_them() {
        for text in [
            "10 Gbit/s",
            "10Gbit/s",
            "10 Gbps",
            "10gbps",
            "10 Gb/s",
            "10GbE",
            "10G",
            " 10000 Mbit/s ",
            "0.01 Tbps",
        ] {
            assert_eq!(parse_link_speed(text), Some(10_000), "{text}");
        }
        for text in [
            "10",
            "10 GB/s",
            "10 GBps",
            "10 kbit/s",
            "0 Gbps",
            "-1 Gbps",
            "Gbps",
            "2,5 Gbps",
            "1 Ω",
            "inf Gbps",
        ] {
            assert_eq!(parse_link_speed(text), None, "{text}");
        }
    }

    #[test]
    fn weights_keep_the_proportions_of_capacities() {
        assert_eq!(to_weights(&[25_000, 10_000, 10_000]), [5, 2, 2]);
        assert_eq!(to_weights(&[7, 7]), [1, 1]);
        assert_eq!(to_weights(&[100_003, 50_000, 1]), [1000, 500, 1]);
    }
}

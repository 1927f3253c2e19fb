//! Pools of addresses or names, as the load balancers of clouds have them, and their checks.

use std::net::IpAddr;
use std::time::Duration;

use super::zones::whole;
use crate::files::import::checks;
use crate::files::import::draft::{Node, Probe, Site, Target, add};
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, HttpCheck};
use crate::places::cluster::WEIGHT_MAX;

/// The node with an address or a name. `None`, with a remark: the text is neither.
pub(super) fn node(name: &str, written: &str, of: &Value, remarks: &mut Vec<Issue>) -> Option<Node> {
    let node = written.parse::<IpAddr>().ok().map(|address| Node::new(name, address));
    let node = node.or_else(|| Some(Node::of_name(name, whole(written)?, of.at.clone())));
    if node.is_none() {
        remarks.push(of.remark(format!("`{}` is neither an address nor a name", shown(written)), "left out"));
    }
    node
}

/// The site that answers with all of these addresses.
pub(super) fn site(name: &str, written: &[&str], of: &Value, remarks: &mut Vec<Issue>) -> Site {
    let mut site = Site { name: name.into(), ..Site::default() };
    for (at, written) in (1..).zip(written) {
        node(&u32::to_string(&at), written, of, remarks)
            .into_iter()
            .for_each(|node| add(&mut site.nodes, node));
    }
    site
}

/// One site with the nodes of several, each of which gets clients by its weight. An answer has one address.
pub(super) fn weighted(sites: Vec<(f64, Site)>, of: &Value, remarks: &mut Vec<Issue>) -> Site {
    let (mut shares, mut probes) = (Vec::new(), Vec::new());
    let are_idle = sites.iter().all(|(weight, _)| *weight <= 0.0);
    for (weight, site) in sites {
        let weight = if are_idle { 1.0 } else { weight };
        // Nodes that are held down leave their part of the weight to the others.
        let serving = site.nodes.iter().filter(|node| !matches!(node.held, Some(("down", _))));
        let sum: f64 = serving.map(|node| f64::from(node.weight)).sum();
        if site.nodes.iter().any(|node| node.target.is_none()) {
            probes.push(site.probes.clone());
        }
        if site.answers == 0 && site.nodes.len() > 1 || site.min_nodes > 1 {
            let what = format!(
                "the addresses of `{}` have one weight, and are answered or fail together",
                shown(&site.name)
            );
            remarks.push(of.remark(what, "here a client gets one of them, and each fails alone"));
        }
        let is_alone = site.nodes.len() == 1;
        for mut node in site.nodes {
            // A name becomes a cluster of its own, with the check of its pool.
            node.target = node
                .target
                .map(|own| Target { probes: own.probes.clone().or(Some(site.probes.clone())), ..own });
            node.name = if is_alone { site.name.clone() } else { format!("{}-{}", site.name, node.name) };
            shares.push((weight * f64::from(node.weight) / sum.max(1.0), node));
        }
    }
    let is_same =
        |pair: &[Vec<Probe>]| pair[0].iter().map(|own| &own.check).eq(pair[1].iter().map(|own| &own.check));
    if !probes.windows(2).all(is_same) {
        let what = "addresses that share clients by weight have different health checks";
        remarks.push(of.remark(what, "here one check judges all nodes of a cluster: the first"));
    }
    let mut all =
        Site { answers: 1, probes: probes.into_iter().next().unwrap_or_default(), ..Site::default() };
    let weights = whole_weights(&shares.iter().map(|(share, _)| *share).collect::<Vec<_>>());
    shares
        .into_iter()
        .zip(weights)
        .for_each(|((_, node), weight)| add(&mut all.nodes, Node { weight, ..node }));
    all
}

/// Weights as whole numbers in the same ratio: the numbers themselves if they are whole. Only 0 becomes 0.
pub(super) fn whole_weights(weights: &[f64]) -> Vec<u32> {
    let most = weights.iter().copied().fold(0.0, f64::max);
    let fits =
        |scale: &f64| weights.iter().all(|weight| (weight * scale - (weight * scale).round()).abs() < 1e-6);
    let scale = [1.0, 10.0, 100.0].into_iter().find(fits).unwrap_or(f64::from(WEIGHT_MAX) / most);
    weights.iter().map(|weight| ((weight * scale).round() as u32).max(u32::from(*weight > 0.0))).collect()
}

/// A check of the source that fails after `fall` probes, `interval_secs` apart.
pub(super) fn probe(
    kind: CheckKind,
    port: u16,
    (interval_s, timeout_s, fall): (u32, u32, u32),
    of: &Value,
) -> Probe {
    let [interval, timeout] = [interval_s, timeout_s].map(|seconds| Duration::from_secs(seconds.into()));
    let name = if port == 0 { kind.as_str().to_owned() } else { format!("{}-{port}", kind.as_str()) };
    let check = checks::check(&name, kind, port, (interval, timeout, fall));
    Probe { check, at: of.at.clone(), unseen: interval * fall.min(1000) + timeout }
}

/// The request of a check, if it has one.
pub(super) fn request(kind: &mut CheckKind) -> Option<&mut HttpCheck> {
    match kind {
        CheckKind::Http(http) | CheckKind::Https(http, _) => Some(http),
        _ => None,
    }
}

/// Sets a header of a request, in place of one with the same name.
pub(super) fn set_header(http: &mut HttpCheck, name: &str, value: &str) {
    if name.eq_ignore_ascii_case("host") {
        http.host = Some(value.into());
        return;
    }
    http.headers.retain(|(own, _)| !own.eq_ignore_ascii_case(name));
    http.headers.push((name.into(), value.into()));
}

/// Sets the statuses that a request expects, written as `200`, `2xx` or `200-299`. A remark names any other text.
pub(super) fn expect(http: &mut HttpCheck, written: &[&str], of: &Value, remarks: &mut Vec<Issue>) {
    let range = |written: &str| {
        let written = written.trim().to_ascii_lowercase();
        let (from, to) = written.split_once('-').unwrap_or((&written, &written));
        let range: (u16, u16) = (from.replace('x', "0").parse().ok()?, to.replace('x', "9").parse().ok()?);
        (100 <= range.0 && range.0 <= range.1 && range.1 <= 599).then_some(range)
    };
    match written.iter().map(|own| range(own)).collect::<Option<Vec<_>>>() {
        Some(ranges) if ranges.is_empty() => {}
        Some(ranges) => http.status = ranges,
        None => {
            remarks.push(of.remark(
                format!("`{}` is no status of HTTP", shown(&written.join(","))),
                "here 200 is expected",
            ))
        }
    }
}

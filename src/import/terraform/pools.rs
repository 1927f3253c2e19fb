//! Helpers that convert the pools and health checks of cloud load balancers.

use std::net::IpAddr;
use std::time::Duration;

use crate::checks;
use crate::model::{HostnameTarget, ImportedNode, ImportedProbe, ImportedSite, add_node};
use crate::route53::parse_fqdn;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::health::check::{CheckKind, HttpCheck};
use steerdns_core::topology::cluster::WEIGHT_MAX;

/// Returns `None`, with a warning at `context`, if `raw` is neither an IP address nor a host name.
pub(super) fn parse_node(
    name: &str,
    raw: &str,
    context: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedNode> {
    let node = raw.parse::<IpAddr>().ok().map(|address| ImportedNode::new(name, address));
    let node =
        node.or_else(|| Some(ImportedNode::from_hostname(name, parse_fqdn(raw)?, context.span.clone())));
    if node.is_none() {
        diagnostics.push(
            context
                .warning(format!("invalid address or hostname `{}`", format_value(raw)), "not imported")
                .omitting(1),
        );
    }
    node
}

/// Builds a site whose answers contain all of `addresses`.
pub(super) fn build_site(
    name: &str,
    addresses: &[&str],
    context: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let mut site = ImportedSite { name: name.into(), ..ImportedSite::default() };
    for (number, raw) in (1..).zip(addresses) {
        parse_node(&u32::to_string(&number), raw, context, diagnostics)
            .into_iter()
            .for_each(|node| add_node(&mut site.nodes, node));
    }
    site
}

/// Leaves nodes that have another override or weight 0 unchanged.
pub(super) fn force_nodes_up(nodes: &mut [ImportedNode], reason: &str) {
    for node in nodes.iter_mut().filter(|node| node.weight > 0 && node.override_state.is_none()) {
        node.override_state = Some(("up", reason.into()));
    }
}

/// Copies the first check among `sites` to those that have none, so that they are not probed on an unrelated
/// default port.
pub(super) fn share_health_check(sites: &mut [ImportedSite]) {
    let Some(probes) = sites.iter().map(|site| &site.probes).find(|probes| !probes.is_empty()).cloned()
    else {
        return;
    };
    sites.iter_mut().filter(|site| site.probes.is_empty()).for_each(|site| site.probes.clone_from(&probes));
}

/// The result answers with a single address, chosen by weight. Each site's weight is split among its nodes.
pub(super) fn merge_weighted_sites(
    sites: Vec<(f64, ImportedSite)>,
    context: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let mut shares = Vec::new();
    let mut probes = Vec::new();
    let all_zero = sites.iter().all(|(weight, _)| *weight <= 0.0);
    for (weight, site) in sites {
        let weight = if all_zero { 1.0 } else { weight };
        // Nodes with a `down` override leave their part of the weight to the others.
        let serving = site.nodes.iter().filter(|node| !matches!(node.override_state, Some(("down", _))));
        let sum: f64 = serving.map(|node| f64::from(node.weight)).sum();
        if site.nodes.iter().any(|node| node.target.is_none()) {
            probes.push(site.probes.clone());
        }
        if site.max_answers == 0 && site.nodes.len() > 1 || site.min_nodes > 1 {
            let message = format!(
                "the source configuration treats the addresses of `{}` as one group for weighting and \
             failover, but steerdns does not support such groups",
                format_value(&site.name)
            );
            diagnostics.push(context.warning(
                message,
                "steerdns returns one address per answer and handles failover separately for each \
             address",
            ));
        }

        let is_only_node = site.nodes.len() == 1;
        for mut node in site.nodes {
            // A node with weight 0 is drained later, which an `up` override would prevent.
            node.override_state.take_if(|(state, _)| weight <= 0.0 && *state == "up");
            // A host name becomes its own cluster, with its pool's check.
            node.target = node.target.map(|target| HostnameTarget {
                probes: target.probes.clone().or(Some(site.probes.clone())),
                ..target
            });
            node.name = if is_only_node { site.name.clone() } else { format!("{}-{}", site.name, node.name) };
            shares.push((weight * f64::from(node.weight) / sum.max(1.0), node));
        }
    }

    let is_same = |pair: &[Vec<ImportedProbe>]| {
        pair[0].iter().map(|probe| &probe.check).eq(pair[1].iter().map(|probe| &probe.check))
    };
    if !probes.windows(2).all(is_same) {
        let message = "addresses in the same weighted set have different health checks";
        diagnostics.push(
            context.warning(
                message,
                "all nodes of a cluster share one health check, so the first check is used",
            ),
        );
    }

    let mut merged = ImportedSite {
        max_answers: 1,
        probes: probes.into_iter().next().unwrap_or_default(),
        ..ImportedSite::default()
    };
    let weights = to_integer_weights(&shares.iter().map(|(share, _)| *share).collect::<Vec<_>>());
    shares
        .into_iter()
        .zip(weights)
        .for_each(|((_, node), weight)| add_node(&mut merged.nodes, ImportedNode { weight, ..node }));
    merged
}

/// Keeps the ratio. Weights are unchanged if all are whole, and only 0 becomes 0.
pub(super) fn to_integer_weights(weights: &[f64]) -> Vec<u32> {
    let max_weight = weights.iter().copied().fold(0.0, f64::max);
    let fits =
        |scale: &f64| weights.iter().all(|weight| (weight * scale - (weight * scale).round()).abs() < 1e-6);
    let scale = [1.0, 10.0, 100.0].into_iter().find(fits).unwrap_or(f64::from(WEIGHT_MAX) / max_weight);
    weights.iter().map(|weight| ((weight * scale).round() as u32).max(u32::from(*weight > 0.0))).collect()
}

pub(super) fn build_probe(
    kind: CheckKind,
    port: u16,
    (interval_secs, timeout_secs, fall): (u32, u32, u32),
    context: &SourceValue,
) -> ImportedProbe {
    let [interval, timeout] =
        [interval_secs, timeout_secs].map(|seconds| Duration::from_secs(seconds.into()));
    let name = if port == 0 { kind.as_str().to_owned() } else { format!("{}-{port}", kind.as_str()) };
    let check = checks::build_check(&name, kind, port, (interval, timeout, fall));
    ImportedProbe { check, span: context.span.clone(), detection_time: interval * fall.min(1000) + timeout }
}

pub(super) fn http_settings_mut(kind: &mut CheckKind) -> Option<&mut HttpCheck> {
    match kind {
        CheckKind::Http(http) | CheckKind::Https(http, _) => Some(http),
        _ => None,
    }
}

/// Sets a request header, replacing any with the same name.
pub(super) fn set_header(http: &mut HttpCheck, name: &str, value: &str) {
    if name.eq_ignore_ascii_case("host") {
        http.host = Some(value.into());
        return;
    }
    http.headers.retain(|(existing, _)| !existing.eq_ignore_ascii_case(name));
    http.headers.push((name.into(), value.into()));
}

/// Takes `patterns` such as `200`, `2xx` or `200-299`. If any is invalid, warns and leaves the check
/// unchanged.
pub(super) fn set_expected_statuses(
    http: &mut HttpCheck,
    patterns: &[&str],
    context: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let range = |pattern: &str| {
        let pattern = pattern.trim().to_ascii_lowercase();
        let (low, high) = pattern.split_once('-').unwrap_or((&pattern, &pattern));
        let range: (u16, u16) = (low.replace('x', "0").parse().ok()?, high.replace('x', "9").parse().ok()?);
        (100 <= range.0 && range.0 <= range.1 && range.1 <= 599).then_some(range)
    };
    match patterns.iter().map(|pattern| range(pattern)).collect::<Option<Vec<_>>>() {
        Some(ranges) if ranges.is_empty() => {}
        Some(ranges) => http.status = ranges,
        None => diagnostics.push(context.warning(
            format!("invalid HTTP status `{}`", format_value(&patterns.join(","))),
            "the imported check expects status 200",
        )),
    }
}

//! Converts Cloudflare load balancer pools and their monitors.

use crate::http_checks;
use crate::model::{ImportedNode, ImportedProbe, ImportedSite, add_node};
use crate::terraform::pools;
use crate::terraform::state::{TerraformState, consume_attrs, nested_blocks, string_attr};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::health::check::{CheckKind, HttpMethod, IcmpCheck};
use steerdns_core::topology::geo::location::GeoPoint;

/// Disabled origins, and all origins of a disabled pool, get a `down` override.
pub(super) fn convert_pool(
    pool: &SourceValue,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    for shedding in nested_blocks(pool, "load_shedding") {
        let percentages = ["default_percent", "session_percent"].map(|key| shedding.get_number::<f64>(key));
        if percentages.into_iter().flatten().any(|percent| percent > 0.0) {
            let hint = "the pool receives all of its traffic; to move some to another cluster, add a rule that \
                 sets `share`";
            diagnostics.push(pool.warning("the pool's `load_shedding` is not imported", hint).omitting(1));
        }
    }
    let steering =
        nested_blocks(pool, "origin_steering").first().and_then(|block| string_attr(block, "policy"));
    if let Some(policy) = steering.filter(|policy| policy.starts_with("least")) {
        diagnostics.push(pool.warning(
            format!("unsupported `origin_steering` policy `{}`", format_value(policy)),
            "clients are distributed by weight only",
        ));
    }

    let point =
        pool.get_number("latitude").zip(pool.get_number("longitude")).filter(|point| *point != (0.0, 0.0));
    let mut site = ImportedSite {
        name: string_attr(pool, "name").unwrap_or_default().into(),
        location: point.and_then(|(lat, lon)| GeoPoint::new(lat, lon)),
        min_nodes: pool.get_number("minimum_origins").unwrap_or(1),
        ..ImportedSite::default()
    };

    let origins = nested_blocks(pool, "origins");
    let weights = pools::to_integer_weights(
        &origins.iter().map(|origin| origin.get_number("weight").unwrap_or(1.0)).collect::<Vec<_>>(),
    );
    // Cloudflare returns all addresses of a pool if their weights are equal, and otherwise one.
    site.max_answers = usize::from(weights.iter().any(|weight| *weight != weights[0]));
    for (origin, weight) in origins.iter().zip(weights) {
        let name = string_attr(origin, "name").unwrap_or_default();
        let Some(address) = string_attr(origin, "address") else {
            let message = format!("origin `{}` has no address in the input files", format_value(name));
            diagnostics.push(origin.reject(message, "the origin is not imported"));
            continue;
        };
        let is_disabled = [pool, origin].map(|scope| string_attr(scope, "enabled")).contains(&Some("false"));
        let Some(node) = pools::parse_node(name, address, origin, diagnostics) else { continue };
        let override_state = is_disabled.then(|| ("down", "disabled in Cloudflare".into()));
        add_node(
            &mut site.nodes,
            ImportedNode { weight: if site.max_answers == 1 { weight } else { 1 }, override_state, ..node },
        );
    }

    let monitor = string_attr(pool, "monitor")
        .and_then(|id| state.resolve_reference(id, pool, "the monitor is not imported", diagnostics));
    let mut hosts: Vec<Option<&str>> =
        origins.iter().map(|origin| parse_headers(origin).first().map(|(_, host)| *host)).collect();
    hosts.dedup();
    if hosts.len() > 1 && monitor.is_some() {
        diagnostics.push(pool.warning(
            "the pool's origins have different `header` values",
            "all nodes of a cluster share one health check, so the first origin's header is used",
        ));
    }
    site.probes.extend(
        monitor.and_then(|monitor| {
            convert_monitor(&monitor.value, hosts.first().copied().flatten(), diagnostics)
        }),
    );
    site
}

/// Returns the name and first value of each header, from blocks with `header` and `values` or, since provider
/// version 5, a map of lists.
fn parse_headers(parent: &SourceValue) -> Vec<(&str, &str)> {
    let mut headers = Vec::new();
    for block in nested_blocks(parent, "header") {
        match string_attr(block, "header") {
            Some(name) => {
                let first = nested_blocks(block, "values").first();
                headers.extend(first.and_then(SourceValue::as_str).map(|value| (name, value)))
            }
            None => headers.extend(
                block
                    .entries()
                    .iter()
                    .filter_map(|entry| Some((&*entry.key, entry.value.elements().first()?.as_str()?))),
            ),
        }
    }
    headers
}

/// `host` overrides the Host header. Returns `None`, with a warning, if the monitor's type is unsupported.
fn convert_monitor(
    monitor: &SourceValue,
    host: Option<&str>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedProbe> {
    let port = monitor.get_number::<u16>("port").filter(|port| *port > 0);
    let path = string_attr(monitor, "path").unwrap_or("/");
    let body = string_attr(monitor, "expected_body");
    let (mut kind, port) = match (string_attr(monitor, "type").unwrap_or("http"), port) {
        ("http", _) => {
            (http_checks::build_http_check(false, None, path, (200, 200), body), port.unwrap_or(80))
        }
        ("https", _) => {
            (http_checks::build_http_check(true, None, path, (200, 200), body), port.unwrap_or(443))
        }
        ("tcp", Some(port)) => (CheckKind::Tcp, port),
        ("icmp_ping", _) => (CheckKind::Icmp(IcmpCheck { loss: None }), 0),
        (kind, _) => {
            diagnostics.push(monitor.reject(
                format!("unsupported monitor type `{}`", format_value(kind)),
                "the monitor is not imported; add a health check to zones/clusters.toml",
            ));
            return None;
        }
    };

    let allows_insecure = monitor.is_enabled("allow_insecure");
    if matches!(kind, CheckKind::Https(..)) && !allows_insecure {
        let hint = "the health check is imported with `verify = false`, because Cloudflare origin \
             certificates are not publicly trusted; remove `verify = false` if your nodes have \
             publicly trusted certificates";
        diagnostics.push(
            monitor.warning(
                "the monitor verifies TLS certificates, but the imported health check does not",
                hint,
            ),
        );
    }

    if let Some(http) = pools::http_settings_mut(&mut kind) {
        let codes: Vec<&str> =
            string_attr(monitor, "expected_codes").into_iter().flat_map(|codes| codes.split(',')).collect();
        pools::set_expected_statuses(http, &codes, monitor, diagnostics);
        let headers = parse_headers(monitor).into_iter().chain(host.map(|host| ("Host", host)));
        headers.for_each(|(name, value)| pools::set_header(http, name, value));
        match string_attr(monitor, "method").unwrap_or("GET") {
            "GET" => {}
            "HEAD" if body.is_none() => http.method = HttpMethod::Head,
            other => diagnostics.push(monitor.warning(
                format!("cannot import monitor method `{}`", format_value(other)),
                "the health check uses GET instead",
            )),
        }
    } else {
        // Cloudflare uses these attributes only for HTTP and HTTPS.
        consume_attrs(monitor, "method expected_codes header follow_redirects probe_zone");
    }

    let number =
        |key: &str, default: u32| monitor.get_number(key).filter(|value| *value > 0).unwrap_or(default);
    // Cloudflare retries immediately after a timeout. Here, retries count as failures.
    let rounds = number("consecutive_down", 1);
    let tries = monitor.get_number::<u32>("retries").unwrap_or(2).saturating_add(1);
    let mut probe =
        pools::build_probe(kind, port, (number("interval", 60), number("timeout", 5), rounds), monitor);
    probe.check.fall = rounds.max(tries);
    probe.check.rise = number("consecutive_up", 1);
    Some(probe)
}

//! Validates the cluster and service filters of eviction hooks.

use super::ParsedConfig;
use crate::diagnostic::Diagnostic;
use crate::document::ParseStatus;
use crate::text::wording::{closest_match, format_value};
use steerdns_core::dns::wire::name::Name;

/// Unknown clusters and services are only warnings, so that removing one does not require updating
/// steerdns.toml on every server first.
pub(super) fn check_hook_filters(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    let is_incomplete = config.clusters.parse_status != ParseStatus::Complete
        || (0..config.zones.len()).any(|zone| config.has_syntax_errors(zone));
    if is_incomplete {
        return;
    }

    let clusters =
        || config.clusters.clusters.iter().flat_map(|cluster| [cluster.site_key(), &*cluster.key.value]);
    for cluster in config.server.evict.iter().flat_map(|hook| &hook.clusters) {
        if !clusters().any(|known| *known == *cluster.value) {
            let message = format!("unknown cluster `{}` in an eviction hook", format_value(&cluster.value));
            let hint =
                closest_match(&cluster.value, clusters()).map(|known| format!("did you mean `{known}`?"));
            diagnostics.push(Diagnostic { hint, ..Diagnostic::warning(cluster.span.clone(), message) });
        }
    }

    let services = || {
        let all = config.zones.iter().flat_map(|zone| &zone.steering.services);
        all.filter(|service| !service.is_exposed).flat_map(|service| service.names()).map(|name| &name.value)
    };
    let format_name = |name: &Name| name.to_string().trim_end_matches('.').to_owned();
    for service in config.server.evict.iter().flat_map(|hook| &hook.services) {
        if !services().any(|known| *known == service.value) {
            let name = format_name(&service.value);
            let known: Vec<String> = services().map(format_name).collect();
            let hint = match closest_match(&name, known.iter().map(String::as_str)) {
                Some(known) => format!("did you mean `{known}`?"),
                None => "use the service's full name, including its zone".to_owned(),
            };
            let message = format!("unknown service `{}` in an eviction hook", format_value(&name));
            diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
        }
    }
}

//! Validates the region filters of alert receivers.

use super::ParsedConfig;
use crate::diagnostic::Diagnostic;
use crate::document::ParseStatus;
use crate::text::wording::{closest_match, format_value};

/// Regions without a cluster are only warnings, so that removing a region's last cluster does not require
/// updating steerdns.toml on every server first.
pub(super) fn check_receiver_regions(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    if config.clusters.parse_status != ParseStatus::Complete {
        return;
    }
    let known = || config.clusters.clusters.iter().filter_map(|cluster| cluster.region.as_deref());
    for region in config.server.alert.regions().filter(|region| !known().any(|other| *other == *region.value))
    {
        let message =
            format!("region `{}` has no clusters, so no alerts will match it", format_value(&region.value));
        let hint =
            closest_match(&region.value, known()).map(|suggestion| format!("did you mean `{suggestion}`?"));
        diagnostics.push(Diagnostic { hint, ..Diagnostic::warning(region.span.clone(), message) });
    }
}

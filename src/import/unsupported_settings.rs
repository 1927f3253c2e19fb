//! Collects zone settings that are not imported, such as transfers. One warning per setting lists all zones
//! that have it.

use std::collections::BTreeMap;

use super::format_truncated_list;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// The hint for a zone that the old server transferred from a primary.
pub(super) const SECONDARY_HINT: &str = "steerdns runs only as a primary, so the zone is served from the imported file and is not \
     transferred from another server";
/// The hint for secondaries and their keys.
pub(super) const TRANSFERS_HINT: &str = "configure the secondaries in steerdns.toml; see docs/zones.md";
/// The hint for a zone that only some clients were allowed to query.
pub(super) const QUERY_ACL_HINT: &str =
    "steerdns answers queries from any client; if a zone must not be public, delete its generated files";

/// The unsupported settings found so far, by key: the first occurrence, the hint, and the affected zones.
#[derive(Default)]
pub(super) struct UnsupportedSettings(BTreeMap<String, (SourceSpan, &'static str, Vec<Name>)>);

impl UnsupportedSettings {
    pub(super) fn record_setting(&mut self, key: &str, hint: &'static str, origin: &Name, span: &SourceSpan) {
        let (.., zones) = self.0.entry(key.to_owned()).or_insert_with(|| (span.clone(), hint, Vec::new()));
        if zones.last() != Some(origin) {
            zones.push(origin.clone());
        }
    }

    pub(super) fn report(self, diagnostics: &mut Vec<Diagnostic>) {
        for (key, (span, hint, zones)) in self.0 {
            let count = zones.len();
            let message =
                format!("`{}` is not imported for {}", format_value(&key), format_truncated_list(zones));
            diagnostics.push(Diagnostic::warning(span, message).with_hint(hint).omitting(count));
        }
    }
}

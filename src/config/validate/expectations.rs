//! Verifies that the clusters and nodes in expectations exist. An expectation about a removed cluster would
//! always pass or always fail.

use super::parsed_config::ParsedConfig;
use crate::clusters::selectors::resolve_selector;
use crate::diagnostic::Diagnostic;
use crate::document::{ParseStatus, SpannedValue};
use crate::expect::{RawExpectation, node_in_gets_error};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::Inventory;

/// Reports names that match no node, and node names in `gets`, which accepts only clusters.
pub(super) fn check_expectations(
    config: &ParsedConfig,
    inventory: &Inventory,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if config.clusters.parse_status == ParseStatus::Partial {
        return;
    }
    let mut resolve_or_report =
        |raw: &SpannedValue<NodeSelector>| match resolve_selector(&raw.value, inventory) {
            Ok(target) => Some(target),
            Err(error) => {
                let diagnostic = Diagnostic::error(raw.span.clone(), error.message());
                diagnostics.push(Diagnostic { hint: error.hint(), ..diagnostic });
                None
            }
        };
    let mut node_errors = Vec::new();
    for raw in config.zones.iter().flat_map(|zone| &zone.expectations) {
        raw.down.iter().for_each(|down| _ = resolve_or_report(down));
        // The parser has already reported `sin/sin-1`. Only the inventory reveals that a bare `sin-1` is a
        // node.
        for gets in raw.gets.iter().filter(|gets| gets.value.selects_entire_clusters()) {
            let node = resolve_or_report(gets).filter(|target| !target.selects_entire_clusters());
            node_errors.extend(node.map(|node| node_in_gets_error(&node, gets.span.clone())));
        }
    }
    diagnostics.append(&mut node_errors);
}

/// Expands the node names in `down`, so that `sin-1` becomes `sin/sin-1`.
pub(super) fn qualify_down_targets(mut raw: RawExpectation, inventory: &Inventory) -> RawExpectation {
    for down in &mut raw.expectation.down {
        // A name that matches nothing has already been reported.
        *down = resolve_selector(down, inventory).unwrap_or_else(|_| down.clone());
    }
    raw
}

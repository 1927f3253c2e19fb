//! Handles Route 53 records that have no health check. Route 53 treats them as always healthy, whereas
//! steerdns probes every node.
//!
//! If other records of the same name do have a health check, the unchecked ones are the fallback, and a
//! guessed probe that fails would prevent failover. Their nodes are therefore forced up.

use crate::model::{ImportedNode, ImportedProbe, ImportedSite};
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_core::dns::wire::name::Name;

/// The reason in the override of a node whose record has no health check.
const UNCHECKED_REASON: &str = "record had no health check in Route 53";

/// Forces the nodes up until a health check is applied to the site.
pub(super) fn mark_unchecked(site: &mut ImportedSite) {
    site.nodes.iter_mut().for_each(|node| node.override_state = Some(("up", UNCHECKED_REASON.into())));
}

/// Undoes [`mark_unchecked`], and keeps other overrides.
pub(super) fn clear_unchecked_marks(site: &mut ImportedSite) {
    site.nodes.iter_mut().filter(|node| is_marked(node)).for_each(|node| node.override_state = None);
}

/// Decides which nodes stay forced up, and returns a warning if any do. They are probed like the name's other
/// nodes. If no record has a health check, no node is forced up, and all get the default check.
pub(super) fn resolve_unchecked_nodes(
    owner: &Name,
    sites: &mut [ImportedSite],
    span: &SourceSpan,
) -> Option<Diagnostic> {
    if sites.iter().flat_map(|site| &site.nodes).all(is_marked) {
        sites.iter_mut().for_each(clear_unchecked_marks);
        return None;
    }
    let probes: Vec<ImportedProbe> =
        sites.iter().map(|site| &site.probes).find(|probes| !probes.is_empty()).cloned().unwrap_or_default();
    let mut has_forced_nodes = false;
    for site in sites {
        let is_weighted = site.nodes.iter().any(|node| node.weight > 0);
        if site.probes.is_empty() && site.nodes.iter().all(is_marked) {
            site.probes.clone_from(&probes);
        }
        for node in site.nodes.iter_mut().filter(|node| is_marked(node)) {
            // A node with weight 0 is drained instead.
            if node.weight == 0 && is_weighted {
                node.override_state = None;
            } else {
                has_forced_nodes = true;
            }
        }
    }
    let message =
        format!("some records for `{owner}` have no health check, so Route 53 treats them as always healthy");
    let hint = "their nodes are imported with an override that forces them up, unless they point to records \
         with health checks; if the nodes pass the imported health check, remove `override` in zones/clusters.toml";
    has_forced_nodes.then(|| Diagnostic::warning(span.clone(), message).with_hint(hint).advisory())
}

fn is_marked(node: &ImportedNode) -> bool {
    node.override_state.as_ref().is_some_and(|(_, reason)| reason == UNCHECKED_REASON)
}

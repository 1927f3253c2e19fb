//! Completes Terraform plans that cover only some resources.
//!
//! `planned_values` omits the resources that `-target`, `-exclude` or `-refresh-only` leave alone, deferred
//! resources, and those that Terraform stops managing. They all keep existing at the provider. Only Terraform
//! 1.8 and later mark such a plan with `"complete": false`, so the plan is compared with its prior state.

use std::collections::HashSet;

use serde_json::Value as Json;

use super::accounting::{is_dns_type, is_supported_type};
use super::state::{RawResourceInstance, json_elements};
use crate::{format_truncated_list, global_warning};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::wording::format_value;

const PARTIAL_PLAN_HINT: &str = "to import everything, create the plan without `-target` or `-exclude`, or \
     import the state after `terraform apply`";

/// Adds the `prior` resources that the plan omits but does not delete to `planned`, and warns about what the
/// plan leaves out.
pub(super) fn add_unplanned_resources(
    planned: &mut Vec<RawResourceInstance>,
    prior: Vec<RawResourceInstance>,
    root: &Json,
    path: &str,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let changes = json_elements(&root["resource_changes"]);
    let changes = || changes.iter().filter(|change| change.get("deposed").is_none());
    let deleted: HashSet<&str> = changes()
        .filter(|change| json_elements(&change["change"]["actions"]).iter().any(|action| action == "delete"))
        .filter_map(|change| change["address"].as_str())
        .collect();
    let mut covered: HashSet<String> = planned.iter().map(|instance| instance.address.clone()).collect();
    covered.extend(changes().filter_map(|change| change["previous_address"].as_str().map(String::from)));
    let mut restored = Vec::new();
    let mut removed = Vec::new();
    for instance in prior.into_iter().filter(|instance| !covered.contains(&instance.address)) {
        // Data sources that were read during planning are always in the prior state only.
        let listed = (!instance.is_data && is_dns_type(&instance.resource_type)).then_some(&instance.address);
        if deleted.contains(instance.address.as_str()) {
            removed.extend(listed.cloned());
        } else {
            restored.extend(listed.cloned());
            planned.push(instance);
        }
    }
    let deferred = json_elements(&root["deferred_changes"]).iter().map(|change| &change["resource_change"]);
    let deferred: Vec<&str> = deferred
        .filter(|change| change["type"].as_str().is_none_or(is_dns_type))
        .filter_map(|change| change["address"].as_str())
        .collect();
    let mut missing = Vec::new();
    collect_configured_resources(&root["configuration"]["root_module"], "", &mut missing);
    let present: HashSet<&str> = planned.iter().map(|instance| instance.address.as_str()).collect();
    missing.retain(|address| {
        let address = address.as_str();
        !present.contains(address) && !deleted.contains(address) && !deferred.contains(&address)
    });

    let warning = |problem: String, hint: &str| {
        global_warning(format!("plan `{}` {problem}", format_value(path))).with_hint(hint)
    };
    if !restored.is_empty() {
        let problem = format!(
            "does not cover {}, so the values from the prior state are imported",
            format_truncated_list(&restored)
        );
        diagnostics.push(warning(problem, PARTIAL_PLAN_HINT).advisory());
    }
    if !deferred.is_empty() {
        let problem = format!("defers the changes to {}", format_truncated_list(&deferred));
        let hint = "deferred changes are not imported; run `terraform apply` until no changes remain, then \
             import the state";
        diagnostics.push(warning(problem, hint).omitting(deferred.len()));
    }
    if !missing.is_empty() {
        let problem = format!("has no values for {}", format_truncated_list(&missing));
        diagnostics.push(warning(problem, PARTIAL_PLAN_HINT).omitting(missing.len()));
    } else if root["complete"] == false && deferred.is_empty() {
        let problem = "is partial, so new records and pending changes may be missing".to_owned();
        diagnostics.push(warning(problem, PARTIAL_PLAN_HINT).advisory());
    }
    if !removed.is_empty() {
        let problem = format!("deletes {}", format_truncated_list(&removed));
        let hint = "deleted resources are not imported; to keep them, import the state instead";
        diagnostics.push(warning(problem, hint).omitting(removed.len()));
    }
}

/// Collects the addresses of the importable resources that `module` and its children always create. Those
/// with `count` or `for_each` may have no instances. `prefix` is the module's address with a trailing dot.
fn collect_configured_resources(module: &Json, prefix: &str, found: &mut Vec<String>) {
    let is_single =
        |block: &Json| block.get("count_expression").or(block.get("for_each_expression")).is_none();
    for resource in json_elements(&module["resources"]) {
        let is_importable =
            resource["mode"] == "managed" && resource["type"].as_str().is_some_and(is_supported_type);
        let address = if is_importable && is_single(resource) { resource["address"].as_str() } else { None };
        found.extend(address.map(|address| format!("{prefix}{address}")));
    }
    for (name, call) in module["module_calls"].as_object().into_iter().flatten() {
        if is_single(call) {
            collect_configured_resources(&call["module"], &format!("{prefix}module.{name}."), found);
        }
    }
}

//! Accounts for every resource, attribute and format key of a Terraform state or plan that is not imported.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::state::{TerraformResource, TerraformState, json_elements};
use super::{RECORD_TYPES, aws, azure, cloudflare, google, zone_identity};
use crate::ledger::{ImportLedger, LedgerRules};
use crate::{format_truncated_list, global_warning};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;

/// The resource types that records refer to.
const RELATED_TYPES: [&[&str]; 3] =
    [&zone_identity::ZONE_TYPES, &azure::PROFILE_TYPES, &azure::ENDPOINT_TYPES];
/// The resource types that have an effect only if a record uses them.
const HELPER_TYPES: [&[&str]; 2] = [&aws::HELPER_TYPES, &cloudflare::HELPER_TYPES];
/// DNS resource types that never affect answers.
const INERT_TYPES: &str = "aws_route53_cidr_collection aws_route53_delegation_set aws_route53_query_log \
    aws_route53_zone_association aws_route53_vpc_association_authorization google_dns_managed_zone_iam_binding \
    google_dns_managed_zone_iam_member google_dns_managed_zone_iam_policy";
/// Substrings of resource types that may affect answers. Matching types that are not imported get a warning.
const DNS_TYPE_FRAGMENTS: &str = "dns route53 traffic_manager _record _rrset cloudflare_load_balancer akamai_gtm \
    ns1_ aws_service_discovery cloudflare_spectrum_application cloudflare_workers_custom_domain \
    cloudflare_worker_domain cloudflare_r2_custom_domain cloudflare_email_routing_settings";

/// The values that Terraform writes for an attribute that is not set.
pub(super) const UNSET_VALUES: &[&str] = &["", "false", "0", "0.0", "none", "NONE"];

/// What may stay unread in a DNS resource. A path starts with the resource type.
const DNS_RESOURCE_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "*/id */arn */name */fqdn */hostname */self_link */project */account */account_id */zone_name \
             */resource_group_name */reference_name */managed_zone_id */tags */tags_all */labels \
             */effective_labels */terraform_labels */description */comment */created_on */modified_on \
             */comment_modified_on */tags_modified_on */disabled_at */creation_time */creation_timestamp \
             /cloudflare_*/meta /cloudflare_*/metadata /cloudflare_*/proxiable",
            "IDs, labels and timestamps",
        ),
        ("*/timeouts */allow_overwrite */force_destroy */deletion_policy */triggers", "Terraform settings"),
        (
            "*_zone/name_servers *_zone/primary_name_server *_zone/delegation_set_id *_zone/vanity_name_servers \
             *_zone/enable_accelerated_recovery *_zone/cloud_logging_config *_zone/*number_of_* \
             */soa_record/email */soa_record/host_name */soa_record/serial_number */soa_record/*_time \
             */soa_record/ttl */dnssec_config/kind */dnssec_config/non_existence \
             */dnssec_config/default_key_specs /cloudflare_zone/activated_on /cloudflare_zone/cname_suffix \
             /cloudflare_zone/development_mode /cloudflare_zone/jump_start /cloudflare_zone/original_* \
             /cloudflare_zone/owner /cloudflare_zone/paused /cloudflare_zone/permissions /cloudflare_zone/plan \
             /cloudflare_zone/status /cloudflare_zone/tenant* /cloudflare_zone/verification_key",
            "the provider's nameservers and account settings",
        ),
        ("*_zone/vpc *_zone/private_visibility_config", "the networks of private zones"),
        (
            "*_health_check/measure_latency *_health_check/regions *_health_check/source_regions \
             *_health_check/log_config *_health_check/port_specification */check_regions */notification_email \
             */notification_filter */traffic_view_enabled */endpoint_monitor_status",
            "the provider's probe locations, logs and notifications",
        ),
        (
            "/cloudflare_*/networks */adaptive_routing */session_affinity_attributes */session_affinity_ttl \
             */load_shedding/default_policy */load_shedding/session_policy */origins/flatten_cname",
            "Cloudflare proxy settings",
        ),
    ],
    unset_values: UNSET_VALUES,
};
/// The rules for all other resources, of which nothing needs to be read.
const OTHER_RESOURCE_RULES: LedgerRules = LedgerRules {
    irrelevant: &[("*", "data sources and resources that define no records")],
    unset_values: UNSET_VALUES,
};

/// The keys of the JSON formats, by the key of the object or list that contains them. The contents of other
/// keys, such as `outputs`, cannot define resources.
const FORMAT_KEYS: [(&str, &str); 5] = [
    (
        "prior_state",
        "format_version terraform_version values checks variables planned_values proposed_unknown prior_state \
         resource_changes resource_drift deferred_changes output_changes configuration relevant_attributes \
         timestamp applyable complete errored action_invocations deferred_action_invocations version serial \
         lineage outputs resources check_results",
    ),
    ("values planned_values", "outputs root_module"),
    ("root_module child_modules", "address resources child_modules"),
    (
        "resources",
        "address mode type name index provider_name schema_version values sensitive_values depends_on tainted \
         deposed_key identity identity_schema_version module each provider instances",
    ),
    (
        "instances",
        "index_key status deposed schema_version attributes sensitive_attributes private dependencies \
         depends_on create_before_destroy identity identity_schema_version provider skip_destroy",
    ),
];

fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

pub(super) fn is_supported_type(resource_type: &str) -> bool {
    RECORD_TYPES.iter().chain(&RELATED_TYPES).chain(&HELPER_TYPES).any(|types| types.contains(&resource_type))
}

/// Returns whether the type may affect DNS answers, whether or not the importer converts it.
pub(super) fn is_dns_type(resource_type: &str) -> bool {
    let name = resource_type.replace("_recorder", "");
    let has_fragment = DNS_TYPE_FRAGMENTS.split_whitespace().any(|fragment| name.contains(fragment));
    is_supported_type(resource_type) || has_fragment && !is_listed(INERT_TYPES, resource_type)
}

/// Warns about the values of a Terraform plan's DNS resources that are not known yet.
pub(super) fn warn_unknown_values(state: &TerraformState, diagnostics: &mut Vec<Diagnostic>) {
    for resource in state.resources.iter().filter(|resource| !resource.pending.is_empty()) {
        let resource_type = resource.resource_type.as_str();
        if resource.is_data || !is_supported_type(resource_type) && resource_type != google::HEALTH_CHECK_TYPE
        {
            continue;
        }
        let message = format!(
            "the plan has values that are unknown until `terraform apply` runs: {}",
            format_truncated_list(&resource.pending)
        );
        let hint =
            "settings that depend on these values are not imported; import the state after `terraform apply`";
        diagnostics.push(resource.value.warning(message, hint).omitting(1));
    }
}

/// Call this after converting the resources. Warns once for each type of unsupported or unused DNS resource,
/// and registers the others with `ledger`.
pub(super) fn account_for_resources(
    state: &TerraformState,
    ledger: &ImportLedger,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut skipped: BTreeMap<&str, Vec<&TerraformResource>> = BTreeMap::new();
    for resource in &state.resources {
        let resource_type = resource.resource_type.as_str();
        let value = &resource.value;
        let is_helper = HELPER_TYPES.iter().any(|types| types.contains(&resource_type));
        let is_used_helper = (is_helper || resource_type == google::HEALTH_CHECK_TYPE)
            && value.any_scalar(&SourceValue::is_read);
        let rules = if is_used_helper {
            &DNS_RESOURCE_RULES
        } else if resource.is_data || !is_dns_type(resource_type) {
            &OTHER_RESOURCE_RULES
        } else if is_supported_type(resource_type) && !is_helper {
            &DNS_RESOURCE_RULES
        } else {
            skipped.entry(resource_type).or_default().push(resource);
            continue;
        };

        // With the type as the key, warnings name it and all resources of the type share them.
        let entry =
            SourceEntry { key: resource_type.into(), key_span: value.span.clone(), value: value.clone() };
        ledger.track(&SourceValue::new(value.span.clone(), SourceContent::Table(vec![entry])), rules);
    }

    for (resource_type, resources) in skipped {
        let addresses = format_truncated_list(resources.iter().map(|resource| &resource.address));
        let (message, hint) = if is_supported_type(resource_type) {
            (
                format!("no imported record uses {addresses}"),
                "unused resources are not imported; if their records are in another state file, also pass \
                 that file",
            )
        } else {
            (
                format!("unsupported resource type `{}` (used by {addresses})", format_value(resource_type)),
                "resources of this type are not imported; add the records or services manually",
            )
        };
        diagnostics.push(resources[0].value.warning(message, hint).omitting(resources.len()));
    }
}

/// Warns about keys that no known format version has, because they may change what the resources mean.
pub(super) fn warn_unknown_format_keys(root: &Json, path: &str, diagnostics: &mut Vec<Diagnostic>) {
    let mut unknown = BTreeSet::new();
    // A file has the same keys as the state inside a plan.
    collect_unknown_keys(root, "prior_state", &mut unknown);
    if !unknown.is_empty() {
        let message =
            format!("ignoring unrecognized {} in `{}`", format_truncated_list(&unknown), format_value(path));
        let hint = "the file may come from a newer version of Terraform; compare the imported zones with the \
             provider's record lists";
        diagnostics.push(global_warning(message).with_hint(hint).omitting(unknown.len()));
    }
}

/// `json` is the value of the key `section`. Recurses into modules and resources. All keys of a resource
/// without a type are unknown.
fn collect_unknown_keys<'j>(json: &'j Json, section: &str, unknown: &mut BTreeSet<&'j str>) {
    let Some((_, known)) = FORMAT_KEYS.iter().find(|(sections, _)| is_listed(sections, section)) else {
        return;
    };
    json_elements(json).iter().for_each(|element| collect_unknown_keys(element, section, unknown));
    let is_resource = section == "resources";
    for (key, value) in json.as_object().into_iter().flatten() {
        if !is_listed(known, key) || is_resource && !json["type"].is_string() {
            unknown.insert(key.as_str());
        } else if !is_resource || key == "instances" {
            collect_unknown_keys(value, key, unknown);
        }
    }
}

//! Imports the AWS, Google Cloud, Azure and Cloudflare DNS resources of a Terraform or OpenTofu state or
//! plan.
//!
//! ```text
//! state      JSON -> resources of all modules; `plan` fills in values that are known only after `apply`
//! zones      the zone of each record
//! aws, google, azure, cloudflare       resources -> records and services; `pools` combines their addresses
//! ```

mod aws;
mod azure;
mod cloudflare;
mod google;
mod plan;
mod pools;
mod regions;
mod state;
mod zones;

use std::collections::BTreeMap;
use std::path::PathBuf;

use self::state::{TerraformResource, TerraformState};
use self::zones::{RecordInZone, TerraformZones};
use super::loader::ImportFileLoader;
use super::model::ImportModel;
use super::{ImportOptions, format_truncated_list};
use crate::diagnostic::{Diagnostic, has_errors};
use crate::text::wording::format_value;

/// The resource types that are zone records, and those that records refer to.
const RECORD_TYPES: [&[&str]; 5] = [
    &aws::RECORD_TYPES,
    &google::RECORD_TYPES,
    &azure::RECORD_TYPES,
    &cloudflare::RECORD_TYPES,
    &cloudflare::BALANCER_TYPES,
];
const RELATED_TYPES: [&[&str]; 5] = [
    &zones::ZONE_TYPES,
    &aws::RELATED_TYPES,
    &azure::PROFILE_TYPES,
    &azure::ENDPOINT_TYPES,
    &cloudflare::RELATED_TYPES,
];
/// Substrings of resource types that may affect answers. Matching types that are not imported get a warning.
const DNS_TYPE_FRAGMENTS: [&str; 8] = [
    "dns",
    "route53",
    "traffic_manager",
    "_record",
    "_rrset",
    "cloudflare_load_balancer",
    "akamai_gtm",
    "ns1_",
];

/// Adds one resource to its zone.
type ResourceImporter =
    fn(RecordInZone<'_>, &TerraformState, &mut azure::TrafficManagers<'_>, &mut Vec<Diagnostic>);
/// The record types that are imported one by one, with their importers. Route 53 records are imported
/// together, because several form one answer.
const IMPORTERS: [(&[&str], ResourceImporter); 4] = [
    (&google::RECORD_TYPES, google::import_record_set),
    (&cloudflare::RECORD_TYPES, cloudflare::import_resource),
    (&cloudflare::BALANCER_TYPES, cloudflare::import_resource),
    (&azure::RECORD_TYPES, azure::import_record_set),
];

/// Imports the DNS zones in Terraform state and plan `files`. Resources in one file can refer to those in
/// another.
pub(super) fn import_files(
    files: &[PathBuf],
    options: &ImportOptions,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let state = TerraformState::load(files, loader, diagnostics);
    if has_errors(diagnostics) {
        return ImportModel::default();
    }
    warn_unsupported_resources(&state, diagnostics);
    let records: Vec<&TerraformResource> =
        RECORD_TYPES.iter().flat_map(|types| state.managed_resources(types)).collect();
    let mut zones = TerraformZones::new(&state, &records, options, diagnostics);
    let mut traffic_managers = azure::TrafficManagers::new(&state);
    aws::import_records(&state, &mut zones, &mut traffic_managers, diagnostics);
    for (types, import) in IMPORTERS {
        for resource in state.managed_resources(types) {
            if let Some((owner, zone)) = zones.resolve_record(resource, diagnostics) {
                import(RecordInZone { resource, owner, zone }, &state, &mut traffic_managers, diagnostics);
            }
        }
    }
    traffic_managers.add_unreferenced_profiles(&mut zones, options.zones.first(), diagnostics);
    ImportModel { zones: zones.build_all(diagnostics), databases: Vec::new() }
}

/// Warns about DNS resources that are not imported, and about values of imported resources that are not yet
/// known.
fn warn_unsupported_resources(state: &TerraformState, diagnostics: &mut Vec<Diagnostic>) {
    let mut unsupported: BTreeMap<&str, Vec<&TerraformResource>> = BTreeMap::new();
    for resource in state.resources.iter().filter(|resource| !resource.is_data) {
        let is_supported =
            RECORD_TYPES.iter().chain(&RELATED_TYPES).any(|types| types.contains(&&*resource.resource_type));
        if is_supported && !resource.pending.is_empty() {
            let message = format!(
                "the plan has values that are unknown until `terraform apply` runs: {}",
                format_truncated_list(&resource.pending)
            );
            diagnostics.push(resource.value.warning(
                message,
                "settings that depend on these values are not imported; import the state after `terraform \
                 apply`",
            ));
        } else if !is_supported && DNS_TYPE_FRAGMENTS.iter().any(|part| resource.resource_type.contains(part))
        {
            unsupported.entry(&resource.resource_type).or_default().push(resource);
        }
    }
    for (kind, resources) in unsupported {
        let addresses = format_truncated_list(resources.iter().map(|resource| &resource.address));
        let message = format!("unsupported resource type `{}` (used by {addresses})", format_value(kind));
        diagnostics.push(resources[0].value.warning(
            message,
            "resources of this type are not imported; add the records or services manually",
        ));
    }
}

//! Imports the AWS, Google Cloud, Azure and Cloudflare DNS resources of a Terraform or OpenTofu state or
//! plan.
//!
//! ```text
//! state      JSON -> resources of all modules; `plan` fills in values that are known only after `apply`,
//!            and `partial_plan` adds the resources that a plan omits
//! zones      the zone of each record; `zone_identity` tells public and private zones of one name apart
//! aws, google, azure, cloudflare       resources -> records and services; `pools` combines their addresses
//! accounting reports the resources and attributes that were not imported
//! ```

mod accounting;
mod aws;
mod azure;
mod cloudflare;
mod google;
mod partial_plan;
mod plan;
mod pools;
mod regions;
mod state;
mod zone_identity;
mod zones;

use std::path::PathBuf;

use self::state::{TerraformResource, TerraformState};
use self::zones::{RecordInZone, TerraformZones};
use super::ImportOptions;
use super::loader::ImportFileLoader;
use super::model::ImportModel;
use super::summary::attribute_to_name;
use steerdns_config::diagnostic::{Diagnostic, has_errors};

/// The resource types that are zone records.
const RECORD_TYPES: [&[&str]; 5] = [
    &aws::RECORD_TYPES,
    &google::RECORD_TYPES,
    &azure::RECORD_TYPES,
    &cloudflare::RECORD_TYPES,
    &cloudflare::BALANCER_TYPES,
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

/// Resources in one file can refer to those in another.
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
    accounting::warn_unknown_values(&state, diagnostics);
    let records: Vec<&TerraformResource> =
        RECORD_TYPES.iter().flat_map(|types| state.managed_resources(types)).collect();
    let mut zones = TerraformZones::new(&state, &records, options, diagnostics);
    let mut traffic_managers = azure::TrafficManagers::new(&state);
    aws::import_records(&state, &mut zones, &mut traffic_managers, &loader.ledger, diagnostics);
    for (types, import) in IMPORTERS {
        for resource in state.managed_resources(types) {
            let Some((owner, zone)) = zones.resolve_record(resource, diagnostics) else { continue };
            let record = RecordInZone { resource, owner: owner.clone(), zone };
            attribute_to_name(&owner, diagnostics, |diagnostics| {
                import(record, &state, &mut traffic_managers, diagnostics)
            });
        }
    }
    traffic_managers.add_unreferenced_profiles(&mut zones, options.zones.first(), diagnostics);
    accounting::account_for_resources(&state, &loader.ledger, diagnostics);
    ImportModel { zones: zones.build_all(diagnostics), databases: Vec::new() }
}

//! Imports the Azure DNS records and Traffic Manager profiles of the `azurerm` provider.

mod geo_routing;
mod traffic_manager;

pub(super) use self::traffic_manager::TrafficManagers;
use super::state::{TerraformState, nested_blocks, string_attr, string_list_attr};
use super::zones::RecordInZone;
use crate::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::zonefile::normalize::quote_character_string;

pub(super) const RECORD_TYPES: [&str; 16] = [
    "azurerm_dns_a_record",
    "azurerm_dns_aaaa_record",
    "azurerm_dns_caa_record",
    "azurerm_dns_cname_record",
    "azurerm_dns_mx_record",
    "azurerm_dns_ns_record",
    "azurerm_dns_ptr_record",
    "azurerm_dns_srv_record",
    "azurerm_dns_txt_record",
    "azurerm_private_dns_a_record",
    "azurerm_private_dns_aaaa_record",
    "azurerm_private_dns_cname_record",
    "azurerm_private_dns_mx_record",
    "azurerm_private_dns_ptr_record",
    "azurerm_private_dns_srv_record",
    "azurerm_private_dns_txt_record",
];
pub(super) const PROFILE_TYPES: [&str; 1] = ["azurerm_traffic_manager_profile"];
/// The endpoint resource types. Before version 3 of the provider, the last one covered all endpoints.
pub(super) const ENDPOINT_TYPES: [&str; 4] = [
    "azurerm_traffic_manager_external_endpoint",
    "azurerm_traffic_manager_azure_endpoint",
    "azurerm_traffic_manager_nested_endpoint",
    "azurerm_traffic_manager_endpoint",
];

/// An alias gets the data of its target resource, or becomes a service if the target is one of the
/// `traffic_managers`.
pub(super) fn import_record_set(
    record: RecordInZone<'_>,
    state: &TerraformState,
    traffic_managers: &mut TrafficManagers<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let RecordInZone { resource, owner, zone } = record;
    let value = &resource.value;
    let ttl_secs = value.get_number("ttl").unwrap_or(3600);
    let record_type = resource
        .resource_type
        .trim_start_matches("azurerm_dns_")
        .trim_start_matches("azurerm_private_dns_")
        .trim_end_matches("_record")
        .to_ascii_uppercase();

    let mut rdatas = format_rdatas(&record_type, value);
    // An alias takes its data from another resource: a profile, a public IP address or a record set.
    if let Some(id) = string_attr(value, "target_resource_id") {
        if traffic_managers.try_add_service(zone, &owner, id, value, diagnostics) {
            return;
        }
        let Some(target) = state.resolve_reference(id, value, "the alias is not imported", diagnostics)
        else {
            return;
        };
        rdatas = format_rdatas(&record_type, &target.value);
        rdatas.extend(
            string_attr(&target.value, if record_type == "CNAME" { "host_name" } else { "ip_address" })
                .map(String::from),
        );
    }

    if rdatas.is_empty() && resource.pending.is_empty() {
        diagnostics.push(value.reject(
            format!("the {record_type} record for `{owner}` has no data in the input files"),
            "not imported",
        ));
    }
    for data in rdatas {
        if record_type != "CNAME"
            || !traffic_managers.try_add_service(zone, &owner, &data, value, diagnostics)
        {
            zone.add_record(&owner, ttl_secs, &record_type, &data, &value.span);
        }
    }
}

/// Returns the RDATA of each record in master file syntax.
fn format_rdatas(record_type: &str, value: &SourceValue) -> Vec<String> {
    let format_record = |record: &SourceValue| {
        let field = |key: &str| record.get_str(key).unwrap_or_default();
        match record_type {
            "MX" => format!("{} {}", field("preference"), field("exchange")),
            "SRV" => ["priority", "weight", "port", "target"].map(field).join(" "),
            "CAA" => format!(
                "{} {} {}",
                field("flags"),
                field("tag"),
                quote_character_string(field("value").as_bytes())
            ),
            "TXT" => zonefile::format_txt_strings(field("value")),
            _ => record.as_str().unwrap_or_default().into(),
        }
    };
    let rdatas = string_list_attr(value, "records")
        .into_iter()
        .map(String::from)
        .chain(nested_blocks(value, "record").iter().map(format_record));
    rdatas.filter(|data| !data.is_empty()).collect()
}

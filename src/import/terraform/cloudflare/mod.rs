//! Imports the records, load balancers, pools and monitors of the `cloudflare` provider, both before and
//! since version 5.

mod balancer;
mod pool;

use super::azure::TrafficManagers;
use super::state::{TerraformState, consume_attrs, nested_blocks, string_attr};
use super::zones::RecordInZone;
use crate::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::zonefile::normalize::quote_character_string;

pub(super) const RECORD_TYPES: [&str; 2] = ["cloudflare_record", "cloudflare_dns_record"];
pub(super) const BALANCER_TYPES: [&str; 1] = ["cloudflare_load_balancer"];
pub(super) const HELPER_TYPES: [&str; 2] =
    ["cloudflare_load_balancer_pool", "cloudflare_load_balancer_monitor"];

/// The TTL that Cloudflare uses for TTL 1 ("automatic").
const AUTOMATIC_TTL_SECS: u32 = 300;

/// Adds a record or load balancer. Warns if Cloudflare proxies the name, which steerdns does not do.
pub(super) fn import_resource(
    record: RecordInZone<'_>,
    state: &TerraformState,
    traffic_managers: &mut TrafficManagers<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let RecordInZone { resource, owner, zone } = record;
    let value = &resource.value;
    if value.is_enabled("proxied") {
        let message = format!("`{owner}` is proxied by Cloudflare, but steerdns does not proxy traffic");
        diagnostics.push(value.warning(
            message,
            "clients will connect directly to the origin servers, so the origin addresses become \
             public and the servers receive all traffic",
        ));
    }

    if resource.resource_type == BALANCER_TYPES[0] {
        if let Some(service) = balancer::build_service(owner, value, state, diagnostics) {
            zone.add_service(service, diagnostics);
        }
        return;
    }

    let record_type = string_attr(value, "type").unwrap_or_default();
    let ttl_secs = value.get_number("ttl").filter(|ttl_secs| *ttl_secs > 1).unwrap_or(AUTOMATIC_TTL_SECS);
    for fields in nested_blocks(value, "data") {
        // Before version 5 of the provider, these fields repeat the name of an SRV record.
        if fields.peek_str("service").is_some_and(|service| owner.to_string().starts_with(service)) {
            consume_attrs(fields, "service proto");
        }
    }

    match format_rdata(record_type, value) {
        Some(data) if record_type == "CNAME" && data == "@" => {
            zone.add_record(&owner, ttl_secs, record_type, &zone.origin.to_string(), &value.span)
        }
        Some(data)
            if record_type == "CNAME"
                && traffic_managers.try_add_service(zone, &owner, &data, value, diagnostics) => {}
        Some(data) => zone.add_record(&owner, ttl_secs, record_type, &data, &value.span),
        None if !resource.pending.is_empty() => value.consume(),
        None => diagnostics.push(value.reject(
            format!("cannot convert the `data` of the {record_type} record for `{owner}`"),
            "the record is not imported; add it to the zone file manually",
        )),
    }
}

/// Builds RDATA in master file syntax from the `data` block or the `content` attribute.
fn format_rdata(record_type: &str, value: &SourceValue) -> Option<String> {
    let keys = match record_type {
        "SRV" => "priority weight port target",
        "CAA" => "flags tag value",
        "HTTPS" | "SVCB" => "priority target value",
        "TLSA" | "SMIMEA" => "usage selector matching_type certificate",
        "SSHFP" => "algorithm type fingerprint",
        "DS" => "key_tag algorithm digest_type digest",
        _ => "",
    };
    // The provider computes these attributes from each other, and from `data`.
    consume_attrs(value, "content value priority");
    if let Some(fields) = nested_blocks(value, "data").first()
        && !keys.is_empty()
    {
        let field = |key: &str| match (record_type, key, fields.get_str(key)) {
            ("CAA", "value", text) => quote_character_string(text.unwrap_or_default().as_bytes()),
            (_, "value", text) => text.unwrap_or_default().into(),
            (_, _, text) => text.or_else(|| value.get_str(key)).unwrap_or("0").into(),
        };
        return Some(keys.split(' ').map(field).collect::<Vec<String>>().join(" "));
    }
    let content = string_attr(value, "content value")?;
    consume_attrs(value, "data");
    Some(match record_type {
        "MX" | "SRV" | "URI" => format!("{} {content}", string_attr(value, "priority").unwrap_or("0")),
        "TXT" | "SPF" if !content.starts_with('"') => zonefile::format_txt_strings(content),
        _ => content.into(),
    })
}

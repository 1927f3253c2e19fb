//! Imports the Cloud DNS record sets of the `google` provider, with their routing policies.

use super::azure::TrafficManagers;
use super::state::{
    TerraformState, is_set, nested_blocks, string_attr, string_list_attr, warn_unsupported_attributes,
};
use super::zones::RecordInZone;
use super::{pools, regions};
use crate::diagnostic::Diagnostic;
use crate::import::http_checks;
use crate::import::model::{ImportedProbe, ImportedRule, ImportedService, ImportedSite};
use crate::import::value::SourceValue;
use steerdns_core::health::check::CheckKind;
use steerdns_core::steering::rules::ClientMatch;

pub(super) const RECORD_TYPES: [&str; 1] = ["google_dns_record_set"];

/// Adds a Google Cloud DNS record set from Terraform to the zone being imported. One that has a routing
/// policy, or is a CNAME to one of the Azure `traffic_managers`, becomes a service (steered name) instead of
/// static records.
pub(super) fn import_record_set(
    record: RecordInZone<'_>,
    state: &TerraformState,
    traffic_managers: &mut TrafficManagers<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let RecordInZone { resource, owner, zone } = record;
    let value = &resource.value;
    warn_unsupported_attributes(value, "managed_zone type ttl rrdatas routing_policy", diagnostics);
    let (record_type, ttl_secs) =
        (string_attr(value, "type").unwrap_or_default(), value.get_number("ttl").unwrap_or(0));
    let Some(policy) = nested_blocks(value, "routing_policy").first() else {
        let rrdatas = string_list_attr(value, "rrdatas");
        if rrdatas.is_empty() && resource.pending.is_empty() {
            diagnostics.push(value.warning(format!("`{owner}` has no `rrdatas`"), "not imported"));
        }
        for data in rrdatas {
            // In Cloud DNS, `;` does not start a comment.
            let data = if record_type == "TXT" && !data.contains('"') {
                data.replace(';', "\\;")
            } else {
                data.into()
            };
            if record_type != "CNAME"
                || !traffic_managers.try_add_service(zone, &owner, &data, value, diagnostics)
            {
                zone.add_record(&owner, ttl_secs, record_type, &data, &value.span);
            }
        }
        return;
    };
    if !["A", "AAAA", "CNAME"].contains(&record_type) {
        let message = format!(
            "the {record_type} record for `{owner}` has a `routing_policy`, which is not supported for \
             this record type"
        );
        diagnostics
            .push(value.warning(message, "the record is not imported; add a static record to the zone file"));
        return;
    }
    let service =
        apply_routing_policy(ImportedService::new(owner, ttl_secs, &value.span), policy, state, diagnostics);
    zone.add_service(service, diagnostics);
}

/// Converts a Google Cloud DNS routing `policy` (weighted, geo or failover) into sites (address groups) and
/// steering rules, and returns `service` with them added.
fn apply_routing_policy(
    mut service: ImportedService,
    policy: &SourceValue,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    warn_unsupported_attributes(
        policy,
        "wrr geo primary_backup health_check enable_geo_fencing",
        diagnostics,
    );
    let check = string_attr(policy, "health_check")
        .and_then(|id| state.resolve_reference(id, policy, "the health check is not imported", diagnostics));
    let probe = check.and_then(|check| convert_health_check(&check.value, diagnostics));
    let failover = nested_blocks(policy, "primary_backup").first();
    let mut groups = Vec::new();
    if let Some(failover) = failover {
        warn_unsupported_attributes(
            failover,
            "primary backup_geo enable_geo_fencing_for_backups",
            diagnostics,
        );
        service.sites.push(build_site(
            "primary",
            &[],
            nested_blocks(failover, "primary"),
            probe.as_ref(),
            failover,
            diagnostics,
        ));
        groups.push(vec![0]);
    }
    let item = |name: &str, item: &SourceValue, diagnostics: &mut Vec<Diagnostic>| {
        build_site(
            name,
            &string_list_attr(item, "rrdatas"),
            nested_blocks(item, "health_checked_targets"),
            probe.as_ref(),
            item,
            diagnostics,
        )
    };
    let first = service.sites.len();
    for block in
        failover.map_or(nested_blocks(policy, "geo"), |failover| nested_blocks(failover, "backup_geo"))
    {
        let region = string_attr(block, "location").unwrap_or_default();
        service.sites.push(ImportedSite {
            location: regions::region_location(region),
            ..item(region, block, diagnostics)
        });
    }
    let weighted = (1..).zip(nested_blocks(policy, "wrr"));
    let weighted = weighted.map(|(number, block)| {
        (block.get_number("weight").unwrap_or(0.0), item(&format!("item-{number}"), block, diagnostics))
    });
    let weighted: Vec<(f64, ImportedSite)> = weighted.collect();
    if !weighted.is_empty() {
        service.sites.push(pools::merge_weighted_sites(weighted, policy, diagnostics));
    }
    groups.extend((first < service.sites.len()).then(|| (first..service.sites.len()).collect()));
    service.rules.push(ImportedRule {
        clients: ClientMatch::default(),
        tiers: groups,
        ..ImportedRule::default()
    });
    if policy.is_enabled("enable_geo_fencing")
        || failover.is_some_and(|block| block.is_enabled("enable_geo_fencing_for_backups"))
    {
        let message = format!("`enable_geo_fencing` is not imported for `{}`", service.owner);
        diagnostics.push(policy.warning(
            message,
            "clients fail over to the next region when their own region is down; to prevent \
             failover between regions, add rules that set `only`",
        ));
    }
    service
}

/// Builds a site (address group) from `static_addresses` and the addresses of Google Cloud DNS's
/// health-checked `targets`, with `probe` as its health check. Warnings point to `context`.
fn build_site(
    name: &str,
    static_addresses: &[&str],
    targets: &[SourceValue],
    probe: Option<&ImportedProbe>,
    context: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let balancers: Vec<&SourceValue> =
        targets.iter().flat_map(|block| nested_blocks(block, "internal_load_balancers")).collect();
    let mut addresses = static_addresses.to_vec();
    addresses.extend(targets.iter().flat_map(|block| string_list_attr(block, "external_endpoints")));
    addresses.extend(balancers.iter().filter_map(|block| string_attr(block, "ip_address")));
    let mut site = pools::build_site(name, &addresses, context, diagnostics);
    site.probes.extend(probe.cloned());
    // Cloud DNS gets the health of the backends from the load balancer.
    if let Some(balancer) = balancers.first().filter(|_| probe.is_none()) {
        let port = balancer
            .get_number("port")
            .filter(|port| *port > 0 && string_attr(balancer, "ip_protocol") != Some("udp"));
        site.probes.extend(port.map(|port| pools::build_probe(CheckKind::Tcp, port, (5, 5, 2), balancer)));
        let message = "Cloud DNS uses the backend health status of `internal_load_balancers`, but steerdns \
                       cannot read that status";
        diagnostics.push(balancer.warning(
            message,
            "steerdns probes the load balancer addresses instead; to monitor the backends, add a \
             health check in zones/clusters.toml",
        ));
    }
    site
}

/// Converts a Terraform `google_compute_health_check` resource into an imported health check. Returns `None`,
/// with a warning, if it is not HTTP, HTTPS or TCP.
fn convert_health_check(check: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<ImportedProbe> {
    let kinds = [("http_health_check", 80), ("https_health_check", 443), ("tcp_health_check", 443)];
    let Some((key, port, block)) =
        kinds.into_iter().find_map(|(key, port)| Some((key, port, nested_blocks(check, key).first()?)))
    else {
        diagnostics.push(check.warning(
            "unsupported health check type: expected HTTP, HTTPS or TCP",
            "the health check is not imported; add one to zones/clusters.toml manually",
        ));
        return None;
    };
    let kind = match key {
        "tcp_health_check" => {
            if ["request", "response"].iter().any(|key| block.get(key).is_some_and(is_set)) {
                diagnostics.push(block.warning(
                    "the TCP health check's `request` and `response` are not imported",
                    "the imported check only opens a connection",
                ));
            }
            CheckKind::Tcp
        }
        _ => {
            let path = string_attr(block, "request_path").unwrap_or("/");
            http_checks::build_http_check(
                port == 443,
                string_attr(block, "host"),
                path,
                (200, 200),
                string_attr(block, "response"),
            )
        }
    };
    let number = |key: &str, default: u32| check.get_number(key).unwrap_or(default);
    let timing =
        (number("check_interval_sec", 5), number("timeout_sec", 5), number("unhealthy_threshold", 2));
    let mut probe = pools::build_probe(
        kind,
        block.get_number("port").filter(|configured| *configured > 0).unwrap_or(port),
        timing,
        check,
    );
    probe.check.rise = number("healthy_threshold", 2);
    Some(probe)
}

//! Imports the Cloud DNS record sets of the `google` provider, with their routing policies.

use super::azure::TrafficManagers;
use super::state::{TerraformState, consume_attrs, is_set, nested_blocks, string_attr, string_list_attr};
use super::zones::RecordInZone;
use super::{pools, regions};
use crate::http_checks;
use crate::model::{ImportedProbe, ImportedRule, ImportedService, ImportedSite};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_core::health::check::CheckKind;
use steerdns_core::steering::rules::ClientMatch;

pub(super) const RECORD_TYPES: [&str; 1] = ["google_dns_record_set"];
/// The type of health checks. Those that no record uses belong to load balancers.
pub(super) const HEALTH_CHECK_TYPE: &str = "google_compute_health_check";

/// A record set with a routing policy, or a CNAME to one of the `traffic_managers`, becomes a service.
pub(super) fn import_record_set(
    record: RecordInZone<'_>,
    state: &TerraformState,
    traffic_managers: &mut TrafficManagers<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let RecordInZone { resource, owner, zone } = record;
    let value = &resource.value;
    let record_type = string_attr(value, "type").unwrap_or_default();
    let ttl_secs = value.get_number("ttl").unwrap_or(0);

    let Some(policy) = nested_blocks(value, "routing_policy").first() else {
        let rrdatas = string_list_attr(value, "rrdatas");
        if rrdatas.is_empty() && resource.pending.is_empty() {
            diagnostics.push(value.reject(format!("`{owner}` has no `rrdatas`"), "not imported"));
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
            .push(value.reject(message, "the record is not imported; add a static record to the zone file"));
        return;
    }
    let service =
        apply_routing_policy(ImportedService::new(owner, ttl_secs, &value.span), policy, state, diagnostics);
    zone.add_service(service, diagnostics);
}

fn apply_routing_policy(
    mut service: ImportedService,
    policy: &SourceValue,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    let check = string_attr(policy, "health_check")
        .and_then(|id| state.resolve_reference(id, policy, "the health check is not imported", diagnostics));
    let probe = check.and_then(|check| convert_health_check(&check.value, diagnostics));
    let failover = nested_blocks(policy, "primary_backup").first();
    let geo = failover.map_or(nested_blocks(policy, "geo"), |failover| nested_blocks(failover, "backup_geo"));
    let wrr = nested_blocks(policy, "wrr");
    let has_checked_targets = failover.is_some()
        || geo.iter().chain(wrr).any(|item| !nested_blocks(item, "health_checked_targets").is_empty());

    let mut groups = Vec::new();
    if let Some(failover) = failover {
        let targets = nested_blocks(failover, "primary");
        service.sites.push(build_site("primary", &[], targets, probe.as_ref(), failover, diagnostics));
        groups.push(vec![0]);
    }

    let item = |name: &str, item: &SourceValue, diagnostics: &mut Vec<Diagnostic>| {
        let unchecked = string_list_attr(item, "rrdatas");
        let targets = nested_blocks(item, "health_checked_targets");
        let mut site = build_site(name, &unchecked, targets, probe.as_ref(), item, diagnostics);
        if has_checked_targets || probe.is_some() {
            let count = unchecked.len().min(site.nodes.len());
            pools::force_nodes_up(&mut site.nodes[..count], "not health-checked in Cloud DNS");
        }
        site
    };

    let first = service.sites.len();
    for block in geo {
        let region = string_attr(block, "location").unwrap_or_default();
        service.sites.push(ImportedSite {
            location: regions::region_location(region),
            ..item(region, block, diagnostics)
        });
    }

    if !wrr.is_empty() {
        let sites = (1..).zip(wrr).map(|(number, block)| item(&format!("item-{number}"), block, diagnostics));
        let mut sites: Vec<ImportedSite> = sites.collect();
        pools::share_health_check(&mut sites);
        let weights = wrr.iter().map(|block| block.get_number::<f64>("weight").unwrap_or(0.0));
        service.sites.push(pools::merge_weighted_sites(weights.zip(sites).collect(), policy, diagnostics));
    }
    pools::share_health_check(&mut service.sites);
    if first < service.sites.len() {
        groups.push((first..service.sites.len()).collect());
    }

    let trickle_ratio =
        failover.and_then(|failover| failover.get_number::<f64>("trickle_ratio")).unwrap_or(0.0);
    if trickle_ratio >= 1.0 {
        // Sending all traffic to the backups is how operators fail over manually.
        groups.reverse();
    } else if trickle_ratio > 0.0 {
        let message = format!("`trickle_ratio` is not imported for `{}`", service.owner);
        let hint = "the backups get no traffic while the primary is up; to send them some, set `share` in the \
             generated rule";
        diagnostics.push(policy.warning(message, hint).omitting(1));
    }
    service.rules.push(ImportedRule {
        clients: ClientMatch::default(),
        tiers: groups,
        ..ImportedRule::default()
    });

    if policy.is_enabled("enable_geo_fencing")
        || failover.is_some_and(|block| block.is_enabled("enable_geo_fencing_for_backups"))
    {
        let message = format!("`enable_geo_fencing` is not imported for `{}`", service.owner);
        diagnostics.push(
            policy
                .warning(
                    message,
                    "clients fail over to the next region when their own region is down; to prevent \
             failover between regions, add rules that set `only`",
                )
                .omitting(1),
        );
    }
    service
}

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
    for balancer in &balancers {
        consume_attrs(balancer, "load_balancer_type ip_protocol port network_url region");
    }
    // Cloud DNS gets the health of the backends from the load balancer.
    if let Some(balancer) = balancers.first()
        && probe.is_none()
    {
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

/// Returns `None`, with a warning, if the check is not HTTP, HTTPS or TCP.
fn convert_health_check(check: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<ImportedProbe> {
    let kinds = [("http_health_check", 80), ("https_health_check", 443), ("tcp_health_check", 443)];
    let Some((key, port, block)) =
        kinds.into_iter().find_map(|(key, port)| Some((key, port, nested_blocks(check, key).first()?)))
    else {
        diagnostics.push(check.reject(
            "unsupported health check type: expected HTTP, HTTPS or TCP",
            "the health check is not imported; add one to zones/clusters.toml manually",
        ));
        return None;
    };

    // The provider derives `type` from the block that is set.
    consume_attrs(check, "type");
    let kind = match key {
        "tcp_health_check" => {
            if ["request", "response"].iter().any(|key| block.get(key).is_some_and(is_set)) {
                consume_attrs(block, "request response");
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

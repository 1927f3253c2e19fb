//! Validates services that may answer with a CNAME to an external target, such as a CDN. No other record can
//! coexist with that CNAME.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::{ResolvedService, format_service_name};
use crate::diagnostic::{Diagnostic, SourceSpan, has_errors};
use crate::zonefile::rdata::type_mnemonic;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::dns::zone::tree::non_alias_target;
use steerdns_core::health::check::{HealthCheck, leaf_checks};
use steerdns_core::steering::rules::Policy;
use steerdns_core::steering::service::{
    AllDownAction, GENERATED_LABEL, generate_cluster_name, has_external_target,
};
use steerdns_core::steering::svcb_srv::BindingRecords;
use steerdns_core::topology::cluster::{ClusterId, Inventory, IpFamily};

pub(super) fn check_external_targets(
    config: &ParsedConfig,
    inventory: &Inventory,
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut aliases: HashMap<&Name, &SourceSpan> = HashMap::new();
    let mut generated: HashSet<Name> = HashSet::new();

    for service in services {
        let Some(policy) = service.policy_index.map(|index| &policies.all[index].policy) else { continue };
        let all_down = service.all_down.unwrap_or(AllDownAction::ServeAll);
        if !has_external_target(&policy.clusters, all_down, inventory) {
            continue;
        }

        let owner = &service.raw.owner;
        let candidates = policy.clusters.iter().copied().chain(service.fallback());
        let external = candidates.into_iter().find(|id| inventory.cluster(*id).is_external());
        let external_key = external.map_or("", |id| &inventory.cluster(id).key);
        let origin = &config.zones[service.zone_index].origin;

        if owner.value == *origin {
            let message = format!(
                "service {} cannot use external target `{external_key}` because a CNAME is not allowed at \
                 the zone apex (RFC 1034 §3.6.2)",
                format_service_name(service.raw)
            );
            let hint = format!(
                "move the service to a subdomain, such as `play.{origin}`, or remove `{external_key}` from the \
                 service's `clusters`"
            );
            diagnostics.push(Diagnostic::error(owner.span.clone(), message).with_hint(hint));
            continue;
        }
        if let Some(backup) = service.raw.backup.as_ref().filter(|backup| backup.value == *origin) {
            let message = format!(
                "the backup name cannot be the zone apex, because external target `{external_key}` makes it a CNAME \
                 (RFC 1034 §3.6.2)"
            );
            diagnostics.push(
                Diagnostic::error(backup.span.clone(), message).with_hint("choose another backup name"),
            );
            continue;
        }

        aliases.extend(service.raw.names().map(|name| (&name.value, &name.span)));
        check_bindings(service, external_key, diagnostics);
        require_ipv4_clusters(service, policy, inventory, external_key, diagnostics);

        for id in policy.clusters.iter().filter(|id| !inventory.cluster(**id).is_external()) {
            let key = &inventory.cluster(*id).key;
            let Some(name) = generate_cluster_name(&owner.value, origin, key) else {
                let message = format!(
                    "the hostname generated for service {} and cluster `{key}` would be too long",
                    format_service_name(service.raw)
                );
                diagnostics.push(
                    Diagnostic::error(owner.span.clone(), message)
                        .with_hint("shorten the service name or the cluster name"),
                );
                break;
            };
            if !generated.insert(name) {
                let message = format!(
                    "the per-cluster hostnames generated for service {} conflict with those generated for \
             another service",
                    format_service_name(service.raw)
                );
                diagnostics.push(Diagnostic::error(owner.span.clone(), message).with_hint(
                    "rename the service whose name contains the label `any`, because generated hostnames use \
                     `any` in place of a wildcard's `*`",
                ));
                break;
            }
        }
    }

    for name in
        services.iter().flat_map(|service| &service.raw.backup).filter(|name| generated.contains(&name.value))
    {
        let message = format!("`{}` is reserved for an automatically generated cluster hostname", name.value);
        diagnostics.push(Diagnostic::error(name.span.clone(), message).with_hint("choose another name"));
    }
    if !aliases.is_empty() {
        check_conflicting_records(config, &aliases, diagnostics);
    }
}

/// Notes each external target whose probes request only the name of its first service, although others rely on them.
pub(super) fn note_unprobed_names(
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    // A cluster may be external only by mistake.
    if has_errors(diagnostics) {
        return;
    }

    for id in inventory.ids().filter(|id| inventory.cluster(*id).is_external()) {
        let cluster = inventory.cluster(id);
        let mut users = services.iter().filter(|service| {
            let policy = service.policy_index.map(|index| &policies.all[index].policy);
            policy.is_some_and(|policy| policy.clusters.contains(&id)) || service.fallback() == Some(id)
        });
        let Some(first) = users.next() else { continue };

        let uses_default_host = |service: &&ResolvedService<'_>| {
            let leaves = service.check.or(cluster.check).map(|check| leaf_checks(checks, check));
            leaves.into_iter().flatten().any(|leaf| checks[usize::from(leaf.0)].kind.uses_default_host())
        };
        let Some(unprobed) = users.find(uses_default_host) else { continue };

        let message = format!(
            "probes of external target `{}` request only the name of service {}, so an expired certificate or \
             another fault of service {} is not detected",
            cluster.key,
            format_service_name(first.raw),
            format_service_name(unprobed.raw)
        );
        let hint = "define one cluster for each service, with the same `target`";
        diagnostics.push(Diagnostic::note(unprobed.raw.owner.span.clone(), message).with_hint(hint));
    }
}

/// Reports SRV, HTTPS and SVCB records that only the operator of the external target can generate. HTTPS and
/// SVCB records at the service's own name are allowed, because its CNAME leads to the target's records.
fn check_bindings(service: &ResolvedService<'_>, external_key: &str, diagnostics: &mut Vec<Diagnostic>) {
    for binding in &service.raw.bindings {
        let is_at_service_name = binding.owner.value == service.raw.owner.value;
        if is_at_service_name && matches!(binding.form, BindingRecords::Svcb { .. }) {
            continue;
        }
        let message = format!(
            "service {} cannot serve {} records because it may select external target `{external_key}`; \
             only the target's operator can provide these records",
            format_service_name(service.raw),
            binding.rtype_name()
        );
        let hint = "remove these records, or move them to a service that does not use the external target";
        diagnostics.push(Diagnostic::error(binding.owner.span.clone(), message).with_hint(hint));
    }
}

/// Reports the first cluster without IPv4. The service answers all query types with one CNAME, chosen by IPv4
/// addresses, so it would never select that cluster.
fn require_ipv4_clusters(
    service: &ResolvedService<'_>,
    policy: &Policy,
    inventory: &Inventory,
    external_key: &str,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let lacks_ipv4 = |id: &&ClusterId| !inventory.cluster(**id).has_family(IpFamily::V4);
    if let Some(id) = policy.clusters.iter().find(lacks_ipv4) {
        let key = &inventory.cluster(*id).key;
        let message = format!(
            "cluster `{key}` has no IPv4 address, so service {} would never select it; because the service \
             uses external target `{external_key}`, all of its clusters need IPv4 addresses",
            format_service_name(service.raw)
        );
        let hint = "add an IPv4 address to the cluster, or remove the cluster from the service";
        diagnostics.push(Diagnostic::error(service.raw.owner.span.clone(), message).with_hint(hint));
    }
}

/// Reports zone file records that conflict with services that answer with a CNAME, whose names and spans are
/// in `aliases`. These are records at the same name (RFC 2181 §10.1), records that must not point to a CNAME
/// (RFC 2181 §10.3, RFC 2782), and records at or below `steerdns.<zone>`, where steerdns generates cluster
/// names.
fn check_conflicting_records(
    config: &ParsedConfig,
    aliases: &HashMap<&Name, &SourceSpan>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    for zone in &config.zones {
        let generated_root = zone.origin.prepend_label(GENERATED_LABEL.as_bytes());
        let generates_names = aliases.keys().any(|owner| owner.is_within(&zone.origin));
        for (record, span) in zone.records.iter().zip(&zone.record_spans) {
            let type_name = type_mnemonic(record.rtype);
            if let Some(service) = aliases.get(&record.owner) {
                // Conflicting address and CNAME records are reported elsewhere, for every service.
                if ![rtype::A, rtype::AAAA, rtype::CNAME].contains(&record.rtype) {
                    let message = format!(
                        "service `{}` answers with a CNAME, which cannot coexist with {type_name} records \
                         (RFC 2181 §10.1)",
                        record.owner
                    );
                    let diagnostic = Diagnostic::error(span.clone(), message)
                        .with_related((*service).clone(), "service defined here");
                    diagnostics.push(diagnostic.with_hint("move the record to another name"));
                }
            } else if generates_names
                && generated_root
                    .as_ref()
                    .is_some_and(|generated_root| record.owner.is_within(generated_root))
            {
                let message =
                    format!("`{}` is reserved for automatically generated cluster hostnames", record.owner);
                diagnostics.push(
                    Diagnostic::error(span.clone(), message).with_hint("move the record to another name"),
                );
            }
            if let Some((target, service)) =
                non_alias_target(record).and_then(|target| aliases.get_key_value(&target))
            {
                let message = format!(
                    "{type_name} record must not point to `{target}`, which is served as a CNAME (RFC \
                     2181 §10.3)"
                );
                let diagnostic = Diagnostic::error(span.clone(), message)
                    .with_related((*service).clone(), "service defined here");
                diagnostics
                    .push(diagnostic.with_hint("point the record to a hostname that has A or AAAA records"));
            }
        }
    }
}

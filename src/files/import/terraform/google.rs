//! The provider `google`: record sets of Cloud DNS, with their routing policies.

use super::azure::Managers;
use super::state::{Stack, blocks, is_set, tell_rest, text, texts};
use super::zones::Placed;
use super::{pools, regions};
use crate::files::import::draft::{Probe, Rule, Service, Site};
use crate::files::import::tree::Value;
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::health::check::CheckKind;
use crate::steering::rules::ClientMatch;

pub(super) const RECORDS: [&str; 1] = ["google_dns_record_set"];

/// Adds a record set of Cloud DNS to its zone.
pub(super) fn read(record: Placed<'_>, stack: &Stack, managers: &mut Managers<'_>, remarks: &mut Vec<Issue>) {
    let Placed { resource, owner, zone } = record;
    let value = &resource.value;
    tell_rest(value, "managed_zone type ttl rrdatas routing_policy", remarks);
    let (kind, ttl_s) = (text(value, "type").unwrap_or_default(), value.number_of("ttl").unwrap_or(0));
    let Some(policy) = blocks(value, "routing_policy").first() else {
        let all = texts(value, "rrdatas");
        if all.is_empty() && resource.pending.is_empty() {
            remarks.push(value.remark(format!("`{owner}` has no `rrdatas`"), "left out"));
        }
        for data in all {
            // A `;` begins no comment there.
            let data =
                if kind == "TXT" && !data.contains('"') { data.replace(';', "\\;") } else { data.into() };
            if kind != "CNAME" || !managers.steer(zone, &owner, &data, value, remarks) {
                zone.record(&owner, ttl_s, kind, &data, &value.at);
            }
        }
        return;
    };
    if !["A", "AAAA", "CNAME"].contains(&kind) {
        let what = format!("the {kind} of `{owner}` has a `routing_policy`");
        remarks.push(value.remark(what, "left out: write the record into the zone, the same for all"));
        return;
    }
    let service = service(Service::new(owner, ttl_s, &value.at), policy, stack, remarks);
    zone.steer(service, remarks);
}

/// Gives a service the sites and rules of a routing policy.
fn service(mut service: Service, policy: &Value, stack: &Stack, remarks: &mut Vec<Issue>) -> Service {
    tell_rest(policy, "wrr geo primary_backup health_check enable_geo_fencing", remarks);
    let check = text(policy, "health_check")
        .and_then(|id| stack.linked(id, policy, "its check is left out", remarks));
    let probe = check.and_then(|check| probe(&check.value, remarks));
    let failover = blocks(policy, "primary_backup").first();
    let mut groups = Vec::new();
    if let Some(failover) = failover {
        tell_rest(failover, "primary backup_geo enable_geo_fencing_for_backups", remarks);
        service.sites.push(site(
            "primary",
            &[],
            blocks(failover, "primary"),
            probe.as_ref(),
            failover,
            remarks,
        ));
        groups.push(vec![0]);
    }
    let item = |name: &str, item: &Value, remarks: &mut Vec<Issue>| {
        site(
            name,
            &texts(item, "rrdatas"),
            blocks(item, "health_checked_targets"),
            probe.as_ref(),
            item,
            remarks,
        )
    };
    let first = service.sites.len();
    for own in failover.map_or(blocks(policy, "geo"), |failover| blocks(failover, "backup_geo")) {
        let region = text(own, "location").unwrap_or_default();
        service.sites.push(Site { place: regions::place(region), ..item(region, own, remarks) });
    }
    let weighted = (1..).zip(blocks(policy, "wrr"));
    let weighted = weighted
        .map(|(at, own)| (own.number_of("weight").unwrap_or(0.0), item(&format!("item-{at}"), own, remarks)));
    let weighted: Vec<(f64, Site)> = weighted.collect();
    if !weighted.is_empty() {
        service.sites.push(pools::weighted(weighted, policy, remarks));
    }
    groups.extend((first < service.sites.len()).then(|| (first..service.sites.len()).collect()));
    service.rules.push(Rule { from: ClientMatch::default(), sites: groups, ..Rule::default() });
    if policy.flag_of("enable_geo_fencing")
        || failover.is_some_and(|own| own.flag_of("enable_geo_fencing_for_backups"))
    {
        let what =
            format!("`enable_geo_fencing` keeps the clients of `{}` in a region that is down", service.owner);
        remarks.push(
            policy.remark(what, "here they get the next region: write rules with `only` if they must not"),
        );
    }
    service
}

/// The site with fixed addresses, and with those of `targets`, which are probed.
fn site(
    name: &str,
    fixed: &[&str],
    targets: &[Value],
    probe: Option<&Probe>,
    of: &Value,
    remarks: &mut Vec<Issue>,
) -> Site {
    let balancers: Vec<&Value> =
        targets.iter().flat_map(|own| blocks(own, "internal_load_balancers")).collect();
    let mut addresses = fixed.to_vec();
    addresses.extend(targets.iter().flat_map(|own| texts(own, "external_endpoints")));
    addresses.extend(balancers.iter().filter_map(|own| text(own, "ip_address")));
    let mut site = pools::site(name, &addresses, of, remarks);
    site.probes.extend(probe.cloned());
    // Cloud DNS asks a load balancer about the health of its backends.
    if let Some(balancer) = balancers.first().filter(|_| probe.is_none()) {
        let port = balancer
            .number_of("port")
            .filter(|port| *port > 0 && text(balancer, "ip_protocol") != Some("udp"));
        site.probes.extend(port.map(|port| pools::probe(CheckKind::Tcp, port, (5, 5, 2), balancer)));
        let what = "Cloud DNS knows the health of the backends of `internal_load_balancers`";
        remarks.push(balancer.remark(
            what,
            "here their addresses are probed: write the backends' check in zones/clusters.toml",
        ));
    }
    site
}

/// A `google_compute_health_check`.
fn probe(check: &Value, remarks: &mut Vec<Issue>) -> Option<Probe> {
    let kinds = [("http_health_check", 80), ("https_health_check", 443), ("tcp_health_check", 443)];
    let Some((key, port, own)) =
        kinds.into_iter().find_map(|(key, port)| Some((key, port, blocks(check, key).first()?)))
    else {
        remarks.push(check.remark(
            "a health check that is not of HTTP, HTTPS or TCP",
            "left out: write a check in zones/clusters.toml",
        ));
        return None;
    };
    let kind = match key {
        "tcp_health_check" => {
            if ["request", "response"].iter().any(|key| own.get(key).is_some_and(is_set)) {
                remarks.push(own.remark(
                    "`request` and `response` of a TCP check are not carried over",
                    "here it only connects",
                ));
            }
            CheckKind::Tcp
        }
        _ => {
            let path = text(own, "request_path").unwrap_or("/");
            web::kind(port == 443, text(own, "host"), path, (200, 200), text(own, "response"))
        }
    };
    let number = |key: &str, usual: u32| check.number_of(key).unwrap_or(usual);
    let pace = (number("check_interval_sec", 5), number("timeout_sec", 5), number("unhealthy_threshold", 2));
    let mut probe =
        pools::probe(kind, own.number_of("port").filter(|own| *own > 0).unwrap_or(port), pace, check);
    probe.check.rise = number("healthy_threshold", 2);
    Some(probe)
}

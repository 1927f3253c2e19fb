//! Converts the Route 53 records of one name into a service.

use std::net::IpAddr;

use super::geolocation::{area_rank, encloses, parse_geolocation, parse_geoproximity};
use super::unchecked::{mark_unchecked, resolve_unchecked_nodes};
use super::{
    MAX_ALIAS_DEPTH, MAX_ALIASES_FOLLOWED, Route53Converter, alias_target, evaluates_target_health,
    has_routing_policy, routing_policy_key,
};
use crate::dual_stack::add_service;
use crate::merge::SiteRouting;
use crate::model::{HostnameTarget, ImportedNode, ImportedService, ImportedSite, add_node, merge_nodes};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::cities;
use steerdns_core::topology::geo::location::Prefix;

const MAX_MULTIVALUE_ANSWERS: usize = 8;
/// The TTL if no record has one. Aliases have no TTL of their own.
pub(super) const ALIAS_TTL_SECS: u32 = 60;
/// The record types that can be steered. A CNAME is steered only if it has a routing policy.
const STEERABLE_TYPES: [&str; 3] = ["A", "AAAA", "CNAME"];

impl Route53Converter<'_> {
    /// Returns `None` if no addresses can be imported; the diagnostics explain why.
    pub(super) fn build_service(
        &self,
        owner: &Name,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ImportedService> {
        let mut services = Vec::new();
        for record_type in STEERABLE_TYPES {
            let records = self.find_records(owner, record_type);
            let Some(first) = records.first() else { continue };
            self.min_ttl_secs.set(None);
            let SiteRouting { mut sites, rules } = self.convert_record_set(owner, &records, 0, diagnostics);
            diagnostics.extend(resolve_unchecked_nodes(owner, &mut sites, &first.span));
            if sites.iter().all(|site| site.nodes.is_empty()) {
                continue;
            }
            let ttl_secs = self.min_ttl_secs.get().unwrap_or(ALIAS_TTL_SECS);
            let service = ImportedService {
                part_spans: records.iter().map(|record| record.span.clone()).collect(),
                sites,
                rules,
                ..ImportedService::new(owner.clone(), ttl_secs, &first.span)
            };
            add_service(&mut services, service, diagnostics);
        }
        services.pop()
    }

    /// `records` share one name, type and routing policy. `depth` counts the aliases followed.
    fn convert_record_set(
        &self,
        owner: &Name,
        records: &[&SourceValue],
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let policy = records.first().and_then(|record| routing_policy_key(record));
        let mut routing = SiteRouting::default();
        match policy {
            Some("Region" | "GeoProximityLocation") => {
                return self.convert_nearest_records(owner, records, depth, diagnostics);
            }
            Some("Weight" | "MultiValueAnswer") => {
                return self.convert_weighted_records(owner, records, depth, diagnostics);
            }
            Some("Failover") => {
                let mut records = records.to_vec();
                records.sort_by_key(|record| record.get_str("Failover") != Some("PRIMARY"));
                for record in records {
                    let mut next = self.convert_record(owner, record, depth, diagnostics);
                    let role = record.get_str("Failover").unwrap_or_default().to_ascii_lowercase();
                    let id = record.get_str("SetIdentifier").unwrap_or_default();
                    for site in next.sites.iter_mut().filter(|site| site.name.is_empty()) {
                        site.name = if site.target().is_some() { id.into() } else { role.clone() };
                    }
                    routing.append_fallback(next);
                }
            }
            Some(_) => {
                let mut areas = Vec::new();
                for record in records {
                    let clients = match record.get("CidrRoutingConfig") {
                        Some(network) => self.resolve_cidr_location(network, diagnostics),
                        None => record
                            .get("GeoLocation")
                            .and_then(|location| parse_geolocation(location, diagnostics)),
                    };
                    let Some(clients) = clients else {
                        // The warning about the location covers the whole record.
                        if record.get("CidrRoutingConfig").or_else(|| record.get("GeoLocation")).is_some() {
                            record.consume();
                        }
                        continue;
                    };
                    let mut record_routing = self.convert_record(owner, record, depth, diagnostics);
                    let id = record.get_str("SetIdentifier").unwrap_or_default();
                    record_routing
                        .sites
                        .iter_mut()
                        .filter(|site| site.name.is_empty())
                        .for_each(|site| site.name = id.into());
                    areas.push((clients, record_routing));
                }
                return SiteRouting::from_areas(areas, area_rank, encloses);
            }
            None => {
                for record in records {
                    routing.append_fallback(self.convert_record(owner, record, depth, diagnostics));
                }
            }
        }
        routing
    }

    /// For an alias, converts its target. `depth` counts the aliases followed.
    fn convert_record(
        &self,
        owner: &Name,
        record: &SourceValue,
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let Some(alias) = record.get("AliasTarget") else {
            let ttl_secs = record.get_number("TTL").unwrap_or(ALIAS_TTL_SECS);
            self.min_ttl_secs.set(Some(self.min_ttl_secs.get().unwrap_or(ttl_secs).min(ttl_secs)));
            let mut site = ImportedSite {
                nodes: self.parse_record_nodes(record, diagnostics),
                ..ImportedSite::default()
            };
            mark_unchecked(&mut site);
            self.apply_health_check(record, &mut site, diagnostics);
            return SiteRouting::from_failover_order(vec![site]);
        };

        let evaluates_health = evaluates_target_health(record);
        self.aliases_followed.set(self.aliases_followed.get() + 1);
        let is_followed = depth < MAX_ALIAS_DEPTH && self.aliases_followed.get() <= MAX_ALIASES_FOLLOWED;
        let target = alias_target(record).filter(|_| is_followed);
        let record_type = record.get_str("Type").unwrap_or_default();
        let target_records =
            target.as_ref().map(|target| self.find_records(target, record_type)).unwrap_or_default();

        if target_records.is_empty() {
            // The alias points outside the zone, for example to a load balancer, a distribution or a bucket.
            if let Some(target) = target.filter(|target| !self.address_records.contains_key(target)) {
                let nodes = vec![ImportedNode::from_hostname("1", target, alias.span.clone())];
                let mut site = ImportedSite { nodes, ..ImportedSite::default() };
                // AWS reports the health of its own resources, so steerdns must probe such a target.
                if evaluates_health == Some(false) {
                    mark_unchecked(&mut site);
                }
                self.apply_health_check(record, &mut site, diagnostics);
                return SiteRouting::from_failover_order(vec![site]);
            }
            let name = alias.get_str("DNSName").unwrap_or_default();
            let message = format!(
                "`{owner}` is an alias for `{}`, which has no {record_type} record in this zone",
                format_value(name)
            );
            diagnostics
                .push(alias.reject(message, "the alias is not imported; replace it with IP addresses"));
            record.consume();
            return SiteRouting::default();
        }

        let mut routing = self.convert_record_set(owner, &target_records, depth + 1, diagnostics);
        let is_checked = routing.sites.iter().any(|site| !site.probes.is_empty());
        if evaluates_health == Some(false) && is_checked && has_routing_policy(record) {
            let message = format!(
                "an alias record for `{owner}` has `EvaluateTargetHealth` turned off, so Route 53 uses it even \
                 if all of its targets are down"
            );
            diagnostics.push(
                alias.warning(message, "steerdns fails over to the other records for this name instead"),
            );
        }
        if record.get("HealthCheckId").is_some() {
            routing.sites.iter_mut().for_each(|site| self.apply_health_check(record, site, diagnostics));
        }
        if !matches!(routing_policy_key(record), None | Some("Weight" | "MultiValueAnswer"))
            && let [site] = &mut routing.sites[..]
            && let Some(standby) = split_off_standby(site)
        {
            routing.sites.push(standby);
            routing.rules.iter_mut().for_each(|rule| rule.add_fallback(1));
        }
        routing
    }

    /// Converts latency and geoproximity records. A region's sites share its location and are listed in failover
    /// order, so that clients leave the region only when all of them are down.
    fn convert_nearest_records(
        &self,
        owner: &Name,
        records: &[&SourceValue],
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let mut routings = Vec::new();
        for record in records {
            let mut record_routing = self.convert_record(owner, record, depth, diagnostics);
            if !record_routing.is_client_independent() {
                self.warn_nested_routing(owner, record, !record_routing.sites.is_empty(), diagnostics);
                continue;
            }
            let location = record.get("GeoProximityLocation");
            let region = record.get_str("Region").or_else(|| location?.get_str("AWSRegion"));
            let point = match location {
                Some(location) => parse_geoproximity(location, diagnostics),
                None => region.and_then(cities::find_hub_in_name).map(cities::DataCenterCity::point),
            };
            let name = region.or_else(|| record.get_str("SetIdentifier")).unwrap_or_default();
            for (index, site) in record_routing.sites.iter_mut().enumerate() {
                site.name = if index == 0 { name.into() } else { format!("{name}-{}", index + 1) };
                site.location = point;
            }

            for rule in &mut record_routing.rules {
                if rule.tiers.iter().any(|tier| tier.len() > 1) {
                    let message = format!("`{owner}` has nested latency or geoproximity records");
                    let hint = "the nested records are imported in failover order, at the location of their \
                         parent; review each `place` in zones/clusters.toml";
                    diagnostics.push(record.warning(message, hint));
                }
                rule.tiers = vec![rule.tiers.concat()];
            }
            routings.push(record_routing);
        }
        SiteRouting::from_nearest(routings)
    }

    /// Converts weighted and multivalue records into the nodes of a single site.
    fn convert_weighted_records(
        &self,
        owner: &Name,
        records: &[&SourceValue],
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let mut merged = ImportedSite::default();
        let mut nested_standbys = Vec::new();
        for record in records {
            let mut record_routing = self.convert_record(owner, record, depth, diagnostics);
            let [site] = &mut record_routing.sites[..] else {
                self.warn_nested_routing(owner, record, !record_routing.sites.is_empty(), diagnostics);
                continue;
            };
            let id = record.get_str("SetIdentifier").unwrap_or_default();
            let Some(weight) = record.get("Weight").map(|weight| weight.parse_number().unwrap_or(1)) else {
                merged.max_answers = MAX_MULTIVALUE_ANSWERS;
                record.get("MultiValueAnswer").into_iter().for_each(SourceValue::consume);
                site.nodes.iter().for_each(|node| {
                    add_node(&mut merged.nodes, ImportedNode { name: id.into(), ..node.clone() })
                });
                self.merge_health_checks(owner, record, &mut merged, site, diagnostics);
                continue;
            };

            merged.max_answers = 1;
            let mut weights = site.nodes.iter().map(|node| node.weight).filter(|weight| *weight > 0);
            let first = weights.next();
            if weights.any(|weight| Some(weight) != first) {
                let message = format!("`{owner}` has nested weights, which are not supported");
                diagnostics.push(record.warning(
                    message,
                    "the weight of the parent record is split evenly among the nested addresses; \
         review each `weight` in zones/clusters.toml",
                ));
            }

            if let Some(standby) = split_off_standby(site) {
                nested_standbys.extend(standby.nodes);
                let message = format!("`{owner}` has a record with weight 0 below another weighted record");
                let hint = "Route 53 uses that record when its own group is down, but steerdns uses it only \
                     when all weighted records are down";
                diagnostics.push(record.warning(message, hint));
            }

            // The weight applies to the record, regardless of how many addresses it has.
            let node = match &site.nodes[..] {
                [node @ ImportedNode { target: Some(target), .. }] => {
                    // A host name becomes its own cluster, with this record's check.
                    let target = Some(HostnameTarget { probes: Some(site.probes.clone()), ..target.clone() });
                    ImportedNode { name: id.into(), weight, target, ..node.clone() }
                }
                _ if site.target().is_some() => {
                    self.warn_nested_routing(owner, record, true, diagnostics);
                    continue;
                }
                nodes => {
                    self.merge_health_checks(owner, record, &mut merged, site, diagnostics);
                    let override_state = nodes.first().and_then(|node| node.override_state.clone());
                    ImportedNode { override_state, ..merge_nodes(id, nodes.to_vec(), weight) }
                }
            };
            if !node.addresses.is_empty() || node.target.is_some() {
                add_node(&mut merged.nodes, node);
            }
        }

        // Otherwise the weights of the other address family could drain all of these nodes.
        if merged.nodes.iter().all(|node| node.weight == 0) {
            merged.nodes.iter_mut().for_each(|node| node.weight = 1);
        }
        for standby in nested_standbys {
            add_node(&mut merged.nodes, ImportedNode { weight: 0, ..standby });
        }
        SiteRouting::from_failover_order(if merged.nodes.is_empty() { Vec::new() } else { vec![merged] })
    }

    /// Copies the checks of `site` to `merged` if that has none yet. Otherwise warns if they differ, because
    /// all nodes of a site share the same checks.
    fn merge_health_checks(
        &self,
        owner: &Name,
        record: &SourceValue,
        merged: &mut ImportedSite,
        site: &ImportedSite,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        if merged.probes.is_empty() {
            merged.probes.clone_from(&site.probes);
        } else if !site.probes.is_empty()
            && merged.probes.iter().map(|probe| &probe.check).ne(site.probes.iter().map(|probe| &probe.check))
        {
            let message = format!("the records for `{owner}` have different health checks");
            diagnostics.push(record.warning(
                message,
                "all nodes of a cluster share one health check, so the first record's check is used",
            ));
        }
    }

    /// If `is_nested`, warns that the alias is skipped because its target has a routing policy that cannot be
    /// converted.
    fn warn_nested_routing(
        &self,
        owner: &Name,
        record: &SourceValue,
        is_nested: bool,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        if is_nested {
            let message = format!("`{owner}` has nested routing policies that cannot be converted");
            diagnostics.push(record.reject(
                message,
                "this record is not imported, so only the other records for the same name are used; \
             add the missing routing rules manually",
            ));
        }
    }

    /// Returns `None`, with a warning, if the location's CIDR blocks are not in the imported files.
    fn resolve_cidr_location(
        &self,
        config: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ClientMatch> {
        let location = config.get_str("LocationName").unwrap_or("*");
        let collection = config.get_str("CollectionId");
        let mut prefixes = Vec::new();
        for block in self.cidr_blocks.iter().filter(|block| block.peek_str("LocationName") == Some(location))
        {
            let is_in_collection = block.peek_str("CollectionId").zip(collection).is_none_or(|(a, b)| a == b);
            // An invalid block stays unread, so that it is reported.
            if let Some(prefix) = block.peek_str("CidrBlock").and_then(Prefix::parse)
                && is_in_collection
            {
                prefixes.push(prefix);
                let keys = ["CidrBlock", "LocationName", "CollectionId"];
                keys.into_iter().filter_map(|key| block.get(key)).for_each(SourceValue::consume);
            }
        }
        if prefixes.is_empty() && location != "*" {
            let message =
                format!("CIDR blocks for location `{}` not found in the input files", format_value(location));
            diagnostics
                .push(config.reject(message, "also pass the output of `aws route53 list-cidr-blocks`"));
            return None;
        }
        Some(ClientMatch { prefixes: (!prefixes.is_empty()).then_some(prefixes), ..ClientMatch::default() })
    }

    /// Skips invalid values with a warning.
    fn parse_record_nodes(
        &self,
        record: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<ImportedNode> {
        let mut nodes = Vec::new();
        for (number, value) in (1..).zip(record.get("ResourceRecords").map_or_default(SourceValue::elements))
        {
            let text = value.get_str("Value").unwrap_or_default().trim();
            let name = u32::to_string(&number);
            if let Ok(ip) = text.parse::<IpAddr>() {
                add_node(&mut nodes, ImportedNode::new(name, ip));
            } else if let Some(target) = super::parse_fqdn(text) {
                add_node(&mut nodes, ImportedNode::from_hostname(name, target, value.span.clone()));
            } else {
                diagnostics
                    .push(value.reject(format!("invalid address `{}`", format_value(text)), "not imported"));
            }
        }
        nodes
    }

    /// CNAME records count only if they have a routing policy.
    fn find_records(&self, owner: &Name, record_type: &str) -> Vec<&SourceValue> {
        let records = self.address_records.get(owner).map_or_default(Vec::as_slice);
        let is_match = |record: &&&SourceValue| {
            record.get_str("Type") == Some(record_type)
                && (record_type != "CNAME" || has_routing_policy(record))
        };
        records.iter().filter(is_match).copied().collect()
    }
}

/// Moves the nodes with weight 0 to a site of their own, if `site` also has others. Route 53 uses them before it
/// leaves the weighted records, whereas a drained node would come after all other clusters.
fn split_off_standby(site: &mut ImportedSite) -> Option<ImportedSite> {
    let standby_count = site.nodes.iter().filter(|node| node.weight == 0).count();
    if standby_count == 0 || standby_count == site.nodes.len() || site.target().is_some() {
        return None;
    }

    let (mut standbys, active): (Vec<ImportedNode>, Vec<ImportedNode>) =
        std::mem::take(&mut site.nodes).into_iter().partition(|node| node.weight == 0);
    site.nodes = active;
    standbys.iter_mut().for_each(|node| node.weight = 1);
    Some(ImportedSite { nodes: standbys, ..site.clone() })
}

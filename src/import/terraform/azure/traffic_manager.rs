//! Converts Traffic Manager profiles. Each has a name under `trafficmanager.net`, and the record that points
//! to it becomes its service.

use std::collections::{BTreeSet, HashMap};

use super::geo_routing::{convert_geographic_routing, convert_performance_routing, convert_subnet_routing};
use super::{ENDPOINT_TYPES, PROFILE_TYPES};
use crate::http_checks;
use crate::merge::SiteRouting;
use crate::model::{ImportedProbe, ImportedService, ImportedSite, add_node};
use crate::record_list::ImportedZoneBuilder;
use crate::route53::parse_fqdn;
use crate::terraform::pools;
use crate::terraform::state::{
    TerraformResource, TerraformState, consume_attrs, nested_blocks, string_attr, string_list_attr,
};
use crate::terraform::zones::TerraformZones;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::CheckKind;

const TRAFFIC_MANAGER_DOMAIN: &str = "trafficmanager.net";
/// The maximum number of profiles followed for one name, and Azure's nesting limit. A file can still contain
/// a cycle.
const MAX_PROFILES_FOLLOWED: usize = 1000;
const MAX_PROFILE_DEPTH: usize = 10;

/// Endpoint attributes that Traffic Manager itself ignores unless the routing method or endpoint type uses
/// them, and those that repeat another attribute.
const CONDITIONAL_ENDPOINT_ATTRIBUTES: &str = "weight priority endpoint_location minimum_child_endpoints \
    min_child_endpoints type profile_name target target_resource_id";

/// The Traffic Manager profiles from all files.
pub(in crate::terraform) struct TrafficManagers<'s> {
    state: &'s TerraformState,
    /// The profiles by DNS name, in lowercase and without the trailing dot.
    by_name: HashMap<String, &'s TerraformResource>,
    /// The endpoints of each profile, by the profile's resource index. `None` is for missing profiles.
    endpoints: HashMap<Option<usize>, Vec<&'s TerraformResource>>,
    /// The resource indexes of the profiles that a service uses.
    used: BTreeSet<usize>,
    profiles_followed: usize,
    /// The locations of the profiles and endpoints read for the current service.
    part_spans: Vec<SourceSpan>,
}

/// Returns the name in lowercase and without the trailing dot.
fn profile_fqdn(profile: &TerraformResource) -> Option<String> {
    let relative = string_attr(nested_blocks(&profile.value, "dns_config").first()?, "relative_name")?;
    Some(format!("{}.{TRAFFIC_MANAGER_DOMAIN}", relative.to_ascii_lowercase()))
}

impl<'s> TrafficManagers<'s> {
    pub(in crate::terraform) fn new(state: &'s TerraformState) -> TrafficManagers<'s> {
        let by_name = state
            .managed_resources(&PROFILE_TYPES)
            .filter_map(|profile| Some((profile_fqdn(profile)?, profile)))
            .collect();
        let mut endpoints: HashMap<Option<usize>, Vec<&TerraformResource>> = HashMap::new();
        for endpoint in state.managed_resources(&ENDPOINT_TYPES) {
            let is_named = |profile: &&TerraformResource| {
                string_attr(&profile.value, "name") == string_attr(&endpoint.value, "profile_name")
                    && string_attr(&profile.value, "resource_group_name")
                        == string_attr(&endpoint.value, "resource_group_name")
            };
            let profile = string_attr(&endpoint.value, "profile_id").and_then(|id| state.find_by_id(id));
            let profile = profile.or_else(|| state.managed_resources(&PROFILE_TYPES).find(is_named));
            endpoints.entry(profile.map(|profile| profile.index)).or_default().push(endpoint);
        }
        TrafficManagers {
            state,
            by_name,
            endpoints,
            used: BTreeSet::new(),
            profiles_followed: 0,
            part_spans: Vec::new(),
        }
    }

    /// `target` is a DNS name or a resource ID.
    fn find_profile(&self, target: &str) -> Option<&'s TerraformResource> {
        let named = self.by_name.get(&target.trim_end_matches('.').to_ascii_lowercase()).copied();
        named.or_else(|| {
            self.state
                .find_by_id(target)
                .filter(|resource| !resource.is_data && resource.resource_type == PROFILE_TYPES[0])
        })
    }

    /// Adds a service for `owner` if `target` is the name or ID of a known profile. Returns whether it is.
    pub(in crate::terraform) fn try_add_service(
        &mut self,
        zone: &mut ImportedZoneBuilder,
        owner: &Name,
        target: &str,
        record: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> bool {
        let Some(profile) = self.find_profile(target) else { return false };
        self.profiles_followed = 0;
        let SiteRouting { sites, rules } = self.convert_profile(profile, 0, diagnostics);
        let ttl_secs = nested_blocks(&profile.value, "dns_config")
            .first()
            .and_then(|dns_config| dns_config.get_number("ttl"));
        zone.add_service(
            ImportedService {
                part_spans: std::mem::take(&mut self.part_spans),
                sites,
                rules,
                ..ImportedService::new(owner.clone(), ttl_secs.unwrap_or(60), &record.span)
            },
            diagnostics,
        );
        true
    }

    /// Adds a service for each profile that no record points to, in `default_zone` or else in
    /// `trafficmanager.net`.
    pub(in crate::terraform) fn add_unreferenced_profiles(
        mut self,
        zones: &mut TerraformZones,
        default_zone: Option<&Name>,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        for endpoint in self.endpoints.get(&None).into_iter().flatten() {
            diagnostics.push(endpoint.value.reject(
                "the endpoint's profile was not found in the input files",
                "the endpoint is not imported; also pass the state file that contains the profile",
            ));
        }

        let state = self.state;
        let nested = state
            .managed_resources(&ENDPOINT_TYPES)
            .filter_map(|endpoint| self.nested_profile(&endpoint.value));
        let nested: BTreeSet<usize> = nested.map(|child| child.index).collect();
        // Parents come first, so that their children are marked as used.
        let (children, parents): (Vec<_>, Vec<_>) =
            state.managed_resources(&PROFILE_TYPES).partition(|profile| nested.contains(&profile.index));
        for profile in parents.into_iter().chain(children) {
            if self.used.contains(&profile.index) {
                continue;
            }

            let value = &profile.value;
            let name = profile_fqdn(profile).unwrap_or_default();
            let origin = default_zone.cloned().or_else(|| parse_fqdn(TRAFFIC_MANAGER_DOMAIN));
            let owner = Name::parse(
                name.trim_end_matches(TRAFFIC_MANAGER_DOMAIN).trim_end_matches('.'),
                origin.as_ref(),
            )
            .ok();
            let Some((origin, owner)) = origin.zip(owner).filter(|_| !name.is_empty()) else {
                diagnostics.push(
                    value.reject("the profile has a missing or invalid `relative_name`", "not imported"),
                );
                continue;
            };

            let message = format!(
                "no record in the input files points to `{}`, so the profile is imported as service \
                 `{owner}`",
                format_value(&name)
            );
            diagnostics.push(value.warning(
                message,
                "rename the service to the name that clients query; to add the service to one of your \
             zones, import again with `--zone`",
            ));
            self.try_add_service(
                zones.get_or_create(&origin, &value.span),
                &owner,
                &name,
                value,
                diagnostics,
            );
        }
    }

    /// Returns the profile that `endpoint` points to by ID or DNS name.
    fn nested_profile(&self, endpoint: &SourceValue) -> Option<&'s TerraformResource> {
        ["target_resource_id", "target"]
            .into_iter()
            .find_map(|key| self.find_profile(string_attr(endpoint, key)?))
    }

    /// `depth` counts the enclosing profiles.
    fn convert_profile(
        &mut self,
        profile: &'s TerraformResource,
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let value = &profile.value;
        self.used.insert(profile.index);
        self.profiles_followed += 1;
        let mut endpoints = self.endpoints.get(&Some(profile.index)).cloned().unwrap_or_default();
        self.part_spans.push(value.span.clone());
        self.part_spans.extend(endpoints.iter().map(|endpoint| endpoint.value.span.clone()));

        // Only the outermost profile's TTL applies, and only the MultiValue method uses `max_return`.
        nested_blocks(value, "dns_config").iter().for_each(|dns_config| consume_attrs(dns_config, "ttl"));
        consume_attrs(value, "max_return");

        if depth > MAX_PROFILE_DEPTH || self.profiles_followed > MAX_PROFILES_FOLLOWED {
            diagnostics.push(value.reject(
                "profile references are circular or nested too deeply",
                "the innermost profile is not imported",
            ));
            return SiteRouting::default();
        }
        if string_attr(value, "profile_status").is_some_and(|status| status.eq_ignore_ascii_case("disabled"))
        {
            endpoints.iter().for_each(|endpoint| endpoint.value.consume());
            diagnostics.push(value.reject(
                "the profile is disabled",
                "the profile is not imported; Traffic Manager does not serve it either",
            ));
            return SiteRouting::default();
        }

        let method = string_attr(value, "traffic_routing_method").unwrap_or_default();
        endpoints.sort_by_key(|endpoint| {
            endpoint.value.get_number::<u32>("priority").filter(|priority| *priority > 0).unwrap_or(u32::MAX)
        });
        let mut routings: Vec<(&SourceValue, SiteRouting)> = Vec::new();
        for endpoint in endpoints {
            let routing = self.convert_endpoint(endpoint, value, depth, diagnostics);
            if !routing.sites.is_empty() {
                routings.push((&endpoint.value, routing));
            }
        }

        // Nested profiles have their own health checks, so a profile without other endpoints probes nothing.
        let monitor = value.get("monitor_config");
        monitor
            .into_iter()
            .filter(|monitor| !monitor.any_scalar(&SourceValue::is_read))
            .for_each(SourceValue::consume);

        let mut combined = SiteRouting::default();
        match method {
            "Priority" => {
                if routings
                    .iter()
                    .filter(|(endpoint, _)| endpoint.get_number::<u32>("priority").unwrap_or(0) == 0)
                    .count()
                    > 1
                {
                    let message =
                        "several endpoints have no `priority`, so Azure orders them by creation time";
                    diagnostics.push(value.warning(
                        message,
                        "these endpoints are imported with the lowest priority, in file order; review the \
                         generated policy",
                    ));
                }
                routings.into_iter().for_each(|(_, routing)| combined.append_fallback(routing));
            }
            "Performance" => combined = convert_performance_routing(routings, self.state, diagnostics),
            "Weighted" | "MultiValue" => {
                let sites = routings.into_iter().map(|(endpoint, mut routing)| {
                    if routing.sites.len() > 1 {
                        let message =
                            "the weighted endpoint has a nested profile that routes between several sites";
                        diagnostics.push(endpoint.warning(
                            message,
                            "only the first site is imported; to send traffic to the other sites, add rules that \
             set `share`",
                        ));
                    }
                    let weight =
                        endpoint.get_number("weight").filter(|weight| *weight > 0.0 && method == "Weighted");
                    (weight.unwrap_or(1.0), routing.sites.swap_remove(0))
                });
                let mut site = pools::merge_weighted_sites(sites.collect(), value, diagnostics);
                if method == "MultiValue" {
                    site.max_answers = value.get_number("max_return").unwrap_or(0);
                }
                combined = SiteRouting::from_failover_order(vec![site]);
            }
            "Geographic" => combined = convert_geographic_routing(routings, diagnostics),
            "Subnet" => combined = convert_subnet_routing(routings, diagnostics),
            _ => diagnostics.push(
                value.reject(format!("unknown routing method `{}`", format_value(method)), "not imported"),
            ),
        }
        combined
    }

    /// Returns one site, or the routing of a nested profile. The result has no sites if the endpoint is
    /// skipped with a warning.
    fn convert_endpoint(
        &mut self,
        endpoint: &TerraformResource,
        profile: &SourceValue,
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> SiteRouting {
        let value = &endpoint.value;
        let name = string_attr(&endpoint.value, "name").unwrap_or_default();
        consume_attrs(value, CONDITIONAL_ENDPOINT_ATTRIBUTES);
        if matches!(string_attr(value, "enabled endpoint_status"), Some("false" | "Disabled")) {
            diagnostics.push(value.reject(
                format!("endpoint `{}` is disabled", format_value(name)),
                "the endpoint is not imported; Traffic Manager does not serve it either",
            ));
            return SiteRouting::default();
        }

        if let Some(child) = self.nested_profile(value) {
            let mut routing = self.convert_profile(child, depth + 1, diagnostics);
            let min_children = string_attr(value, "minimum_child_endpoints min_child_endpoints")
                .and_then(|count| count.parse().ok());
            match &mut routing.sites[..] {
                [site] => (site.name, site.min_nodes) = (name.into(), min_children.unwrap_or(1)),
                [_, _, ..] if min_children > Some(1) => {
                    diagnostics.push(value.warning(
                        "`minimum_child_endpoints` is not imported",
                        "steerdns uses the nested profile as long as at least one of its endpoints is up",
                    ));
                }
                _ => {}
            }
            return routing;
        }

        let target = string_attr(value, "target").or_else(|| {
            let target = self.state.resolve_reference(
                string_attr(value, "target_resource_id")?,
                value,
                "the endpoint is not imported",
                diagnostics,
            )?;
            string_attr(&target.value, "ip_address default_hostname default_site_hostname fqdn")
        });
        let Some(target) = target else {
            let message =
                format!("endpoint `{}` has no address or hostname in the input files", format_value(name));
            diagnostics.push(value.reject(
                message,
                "the endpoint is not imported; import the state after `terraform apply`, or add the \
                 cluster manually",
            ));
            return SiteRouting::default();
        };

        let mut site = ImportedSite { name: name.into(), ..ImportedSite::default() };
        pools::parse_node(name, target, value, diagnostics)
            .into_iter()
            .for_each(|node| add_node(&mut site.nodes, node));
        site.probes.extend(
            nested_blocks(profile, "monitor_config")
                .first()
                .map(|monitor| convert_monitor(monitor, value, diagnostics)),
        );
        if value.is_enabled("always_serve_enabled") {
            pools::force_nodes_up(&mut site.nodes, "`always_serve_enabled` was set in Traffic Manager");
        }
        SiteRouting::from_failover_order(vec![site])
    }
}

/// Adds the custom HTTP headers of `endpoint` to the check.
fn convert_monitor(
    monitor: &SourceValue,
    endpoint: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedProbe {
    let protocol = string_attr(monitor, "protocol").unwrap_or_default().to_ascii_uppercase();
    let mut kind = match &*protocol {
        "TCP" => {
            consume_attrs(monitor, "path expected_status_code_ranges custom_header");
            consume_attrs(endpoint, "custom_header");
            CheckKind::Tcp
        }
        _ => http_checks::build_http_check(
            protocol == "HTTPS",
            None,
            string_attr(monitor, "path").unwrap_or("/"),
            (200, 200),
            None,
        ),
    };

    if let Some(http) = pools::http_settings_mut(&mut kind) {
        pools::set_expected_statuses(
            http,
            &string_list_attr(monitor, "expected_status_code_ranges"),
            monitor,
            diagnostics,
        );
        for header in [monitor, endpoint].into_iter().flat_map(|scope| nested_blocks(scope, "custom_header"))
        {
            pools::set_header(
                http,
                string_attr(header, "name").unwrap_or_default(),
                string_attr(header, "value").unwrap_or_default(),
            );
        }
    }

    let number = |key: &str, default: u32| monitor.get_number(key).unwrap_or(default);
    let fall = number("tolerated_number_of_failures", 3).saturating_add(1);
    let timing = (number("interval_in_seconds", 30), number("timeout_in_seconds", 10), fall);
    pools::build_probe(
        kind,
        monitor.get_number("port").filter(|port| *port > 0).unwrap_or(80),
        timing,
        monitor,
    )
}

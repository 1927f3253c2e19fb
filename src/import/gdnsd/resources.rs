//! Resolves gdnsd plugin resources, such as `geoip!prod`, into sites and rules.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::admin_state::GdnsdAdminState;
use super::sites::{GdnsdSiteParser, MAX_REFERENCE_DEPTH};
use super::{LEDGER_RULES, geoip_map};
use crate::loader::ImportFileLoader;
use crate::merge::SiteRouting;
use crate::model::{ImportedRule, ImportedSite};
use crate::vscf;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::read::parent_directory;
use steerdns_config::text::wording::format_value;

/// The maximum number of datacenters visited for one name.
const MAX_DATACENTER_VISITS: usize = 10_000;

/// The sites and rules behind a DYNA or DYNC record.
pub(super) struct ResolvedResource {
    pub(super) name: String,
    pub(super) sites: Vec<ImportedSite>,
    pub(super) rules: Vec<ImportedRule>,
    pub(super) ecs: bool,
    /// The shortest time in which a node's state can change, in seconds. `None` if nothing is monitored.
    pub(super) state_change_secs: Option<u32>,
}

/// Resolves resource references against the plugin configuration.
pub(super) struct GdnsdResolver<'a> {
    plugins: Option<&'a SourceValue>,
    service_types: Option<&'a SourceValue>,
    admin_state: GdnsdAdminState,
    geoip_dir: PathBuf,
    loader: &'a ImportFileLoader<'a>,
    databases: BTreeMap<PathBuf, bool>,
    /// The number of datacenters visited for the name being resolved.
    datacenter_visits: usize,
    /// Whether gdnsd uses EDNS Client Subnet, unless a map turns it off.
    uses_ecs: bool,
}

impl<'a> GdnsdResolver<'a> {
    /// Also loads the `admin_state` file.
    pub(super) fn new(
        root: &'a SourceValue,
        config: &Path,
        loader: &'a ImportFileLoader<'a>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> GdnsdResolver<'a> {
        GdnsdResolver {
            plugins: root.get("plugins"),
            service_types: root.get("service_types"),
            admin_state: GdnsdAdminState::load(root, config, loader, diagnostics),
            geoip_dir: parent_directory(config).join("geoip"),
            loader,
            databases: BTreeMap::new(),
            datacenter_visits: 0,
            uses_ecs: root.get("options").is_none_or(|options| {
                options.get("edns_client_subnet").is_none() || options.is_enabled("edns_client_subnet")
            }),
        }
    }

    /// Returns the GeoIP databases in use, and whether each exists on this machine.
    pub(super) fn into_databases(self) -> Vec<(PathBuf, bool)> {
        self.databases.into_iter().collect()
    }

    /// `reference` is `plugin!resource` or `plugin!resource/datacenter`. Returns `None`, with a warning, if
    /// it yields no addresses.
    pub(super) fn resolve_reference(
        &mut self,
        reference: &str,
        span: &SourceSpan,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ResolvedResource> {
        let (plugin, resource) = reference.split_once('!').unwrap_or((reference, ""));
        let (resource, only_datacenter) = split_datacenter(resource);
        let mut ecs = self.uses_ecs;
        self.datacenter_visits = 0;
        let routing = self.resolve_resource(plugin, resource, only_datacenter, &mut ecs, 0, diagnostics);

        let Some(SiteRouting { sites, rules }) = routing else {
            let message = format!(
                "resource `{}` is not defined, or its plugin generates addresses dynamically",
                format_value(reference)
            );
            let hint = "the record is not imported; add static A or AAAA records to the zone file";
            diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(hint).omitting(1));
            return None;
        };
        if sites.iter().all(|site| site.nodes.is_empty()) {
            let message = format!("resource `{}` has no usable addresses", format_value(reference));
            diagnostics.push(
                Diagnostic::warning(span.clone(), message)
                    .with_hint("the record is not imported; define the service and its clusters manually")
                    .omitting(1),
            );
            return None;
        }

        let probes = sites.iter().flat_map(|site| &site.probes);
        let state_change = probes.map(|probe| probe.detection_time.saturating_sub(probe.check.timeout)).min();
        Some(ResolvedResource {
            name: only_datacenter.or_else(|| self.map_name(plugin, resource)).unwrap_or(resource).to_owned(),
            sites,
            rules,
            ecs,
            state_change_secs: state_change.and_then(|state_change| state_change.as_secs().try_into().ok()),
        })
    }

    /// Clears `ecs` if a geoip map ignores client subnets. `depth` counts the references followed.
    fn resolve_resource(
        &mut self,
        plugin: &str,
        resource: &str,
        only_datacenter: Option<&str>,
        ecs: &mut bool,
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<SiteRouting> {
        let plugin_config = self.plugins?.get(plugin)?;
        if !matches!(plugin, "geoip" | "metafo") {
            let sites = self.site_parser(diagnostics).parse_sites(
                plugin,
                plugin_config.get(resource)?,
                &[plugin_config],
                resource,
                0,
            );
            return Some(SiteRouting::from_failover_order(sites));
        }

        let value = plugin_config.get("resources")?.get(resource)?;
        // A resource inherits the settings of its plugin.
        let scope_of = |key: &str| if value.get(key).is_some() { value } else { plugin_config };
        let map = if plugin == "geoip" { scope_of("map").get_str("map") } else { None };
        let map = map.and_then(|name| Some((name, plugin_config.get("maps")?.get(name)?)));
        let datacenters = map
            .map_or(scope_of("datacenters"), |(_, map)| map)
            .get("datacenters")
            .map(SourceValue::string_elements)
            .unwrap_or_default();

        let mut routing = SiteRouting::default();
        let mut sites_by_datacenter: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        let skips_first = scope_of("skip_first").is_enabled("skip_first");
        let is_skipped = |index: usize| {
            map.is_none() && only_datacenter.is_none() && skips_first && index == 0 && datacenters.len() > 1
        };
        for (index, datacenter) in datacenters.iter().enumerate() {
            if only_datacenter.is_some_and(|only_datacenter| only_datacenter != *datacenter) {
                continue;
            }
            let Some(dcmap_entry) = scope_of("dcmap").get("dcmap").and_then(|dcmap| dcmap.get(datacenter))
            else {
                continue;
            };
            if is_skipped(index) {
                dcmap_entry.consume();
                continue;
            }

            let first = routing.sites.len();
            let mut inner = match self.resolve_nested(dcmap_entry, ecs, depth, diagnostics) {
                Some(inner) if map.is_none() || inner.is_client_independent() => inner,
                _ => SiteRouting::from_failover_order(self.site_parser(diagnostics).parse_sites(
                    "",
                    dcmap_entry,
                    &[value, plugin_config],
                    datacenter,
                    0,
                )),
            };

            let mut keys = vec![format!("{plugin}/{resource}/{datacenter}")];
            keys.extend(map.map(|(name, _)| format!("{plugin}/{name}/{datacenter}")));
            self.admin_state.apply_datacenter_state(&keys, dcmap_entry, &mut inner.sites, diagnostics);

            let location = map.and_then(|(_, map)| geoip_map::datacenter_location(map, datacenter));
            inner.sites.iter_mut().for_each(|site| site.location = location.or(site.location));
            routing.append_fallback(inner);
            sites_by_datacenter.insert(datacenter, (first..routing.sites.len()).collect());
        }

        let (Some((_, map)), None) = (map, only_datacenter) else { return Some(routing) };
        let nets = self.load_nets(map, diagnostics);
        let sites = |datacenter: &str| sites_by_datacenter.get(datacenter).cloned().unwrap_or_default();
        let datacenters = geoip_map::DatacenterSites { sites: &sites, skips_first };
        let rules = geoip_map::build_rules(map, nets.as_ref(), &datacenters, diagnostics);

        if let Some(database) = map.get_str("geoip2_db") {
            let path = self.geoip_dir.join(database);
            let exists = self.loader.exists(&path);
            self.databases.insert(path, exists);
        }
        *ecs &= !map.is_enabled("ignore_ecs");
        Some(SiteRouting { sites: routing.sites, rules })
    }

    /// Returns `None` unless `value` refers to another `geoip` or `metafo` resource, or if `depth` is too
    /// high. Clears `ecs` if a geoip map ignores client subnets.
    fn resolve_nested(
        &mut self,
        value: &SourceValue,
        ecs: &mut bool,
        depth: usize,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<SiteRouting> {
        let (plugin, resource) = value.as_str()?.trim_start_matches('%').split_once('!')?;
        let (resource, only_datacenter) = split_datacenter(resource);
        self.datacenter_visits += 1;
        // Resources can refer to each other in a cycle, several times each, which would multiply the
        // datacenters.
        let can_follow = matches!(plugin, "geoip" | "metafo")
            && depth < MAX_REFERENCE_DEPTH
            && self.datacenter_visits < MAX_DATACENTER_VISITS;
        if can_follow {
            self.resolve_resource(plugin, resource, only_datacenter, ecs, depth + 1, diagnostics)
        } else {
            None
        }
    }

    /// Several resources can share a map.
    fn map_name(&self, plugin: &str, resource: &str) -> Option<&'a str> {
        self.plugins?.get(plugin)?.get("resources")?.get(resource)?.peek_str("map")
    }

    fn site_parser<'r>(&'r self, diagnostics: &'r mut Vec<Diagnostic>) -> GdnsdSiteParser<'r, 'r> {
        GdnsdSiteParser {
            plugins: self.plugins,
            service_types: self.service_types,
            admin_state: &self.admin_state,
            diagnostics,
        }
    }

    /// Loads the table from a separate file if the map names one.
    fn load_nets(&self, map: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<SourceValue> {
        let nets = map.get("nets")?;
        let Some(file) = nets.as_str() else { return Some(nets.clone()) };
        let source = self.loader.read_text(&self.geoip_dir.join(file));
        let loaded = source.map_err(|reason| Diagnostic::error(nets.span.clone(), reason));
        loaded
            .and_then(|source| vscf::parse_vscf(&source, self.loader))
            .inspect(|nets| self.loader.ledger.track(nets, &LEDGER_RULES))
            .map_err(|diagnostic| diagnostics.push(diagnostic))
            .ok()
    }
}

/// Splits `www` or `www/fra` into the resource and the only datacenter to use.
fn split_datacenter(name: &str) -> (&str, Option<&str>) {
    name.split_once('/').map_or((name, None), |(resource, datacenter)| (resource, Some(datacenter)))
}

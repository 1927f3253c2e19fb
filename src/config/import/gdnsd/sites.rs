//! Converts the gdnsd plugins `multifo`, `weighted` and `simplefo` into sites and nodes.

use std::net::IpAddr;

use super::admin_state::GdnsdAdminState;
use super::monitors;
use crate::diagnostic::Diagnostic;
use crate::import::model::{ImportedNode, ImportedProbe, ImportedSite, add_node};
use crate::import::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;

/// Keys that are parameters rather than address labels. Nested values inherit them.
const PARAMETER_KEYS: [&str; 6] =
    ["plugin", "service_types", "up_thresh", "ignore_health", "multi", "skip_first"];
/// The built-in service type for addresses that are always down.
const DOWN_SERVICE_TYPE: &str = "down";
/// The longest chain of resource references that is followed. gdnsd does not detect loops.
pub(super) const MAX_REFERENCE_DEPTH: usize = 8;

/// Parses plugin values into sites.
pub(super) struct GdnsdSiteParser<'a, 'r> {
    pub(super) plugins: Option<&'a SourceValue>,
    pub(super) service_types: Option<&'a SourceValue>,
    pub(super) admin_state: &'a GdnsdAdminState,
    pub(super) diagnostics: &'r mut Vec<Diagnostic>,
}

impl GdnsdSiteParser<'_, '_> {
    /// Parses a gdnsd plugin's `value` into sites (address groups) named after `name`, in failover order.
    /// `outer` holds the enclosing values, from which parameters are inherited, including `plugin` if it is
    /// empty. `depth` counts the references followed.
    pub(super) fn parse_sites(
        &mut self,
        plugin: &str,
        value: &SourceValue,
        outer: &[&SourceValue],
        name: &str,
        depth: usize,
    ) -> Vec<ImportedSite> {
        let scopes: Vec<&SourceValue> = std::iter::once(value).chain(outer.iter().copied()).collect();
        let inherited = scopes.iter().find_map(|scope| scope.get_str("plugin")).unwrap_or("multifo");
        let plugin = if plugin.is_empty() { inherited } else { plugin };
        if let Some(text) = value.as_str().filter(|text| text.contains('!')) {
            return self.resolve_reference(text.trim_start_matches('%'), plugin, value, name, depth);
        }
        let mut site = ImportedSite { name: name.into(), ..ImportedSite::default() };
        let mut secondary = ImportedSite { name: format!("{name}-secondary"), ..ImportedSite::default() };
        let families = ["addrs_v4", "addrs_v6"].map(|family| value.get(family));
        let has_families = families.iter().any(Option::is_some);
        let parts = if has_families { families.into_iter().flatten().collect() } else { vec![value] };
        for part in &parts {
            let SourceContent::Table(entries) = &part.content else {
                for (number, element) in (1..).zip(part.elements()) {
                    self.parse_and_add_node(&mut site.nodes, &u32::to_string(&number), element);
                }
                continue;
            };
            for entry in entries.iter().filter(|entry| !PARAMETER_KEYS.contains(&&*entry.key)) {
                let is_secondary = plugin == "simplefo" && entry.key == "secondary";
                let current = if is_secondary { &mut secondary } else { &mut site };
                match &entry.value.content {
                    SourceContent::Table(group) => {
                        self.add_weighted_group(&mut current.nodes, &entry.key, group)
                    }
                    _ => self.parse_and_add_node(&mut current.nodes, &entry.key, &entry.value),
                }
            }
        }
        if plugin == "weighted" {
            let multi = scopes.iter().find(|scope| scope.get("multi").is_some());
            // gdnsd answers one name at a time, whatever `multi` says.
            site.max_answers =
                if site.target().is_none() && multi.is_some_and(|scope| scope.is_enabled("multi")) {
                    self.average_multi_answers(&site, value)
                } else {
                    1
                };
        }
        let types = parts.iter().chain(&scopes).find_map(|scope| scope.get("service_types"));
        for current in [&mut site, &mut secondary] {
            self.apply_service_types(current, types.map(SourceValue::elements).unwrap_or_default());
        }
        if !site.probes.is_empty() && plugin != "simplefo" {
            let threshold =
                parts.iter().chain(&scopes).find_map(|scope| scope.get_number::<f64>("up_thresh"));
            site.min_nodes = min_healthy_nodes(&site, threshold.unwrap_or(0.5));
        }
        if secondary.nodes.is_empty() { vec![site] } else { vec![site, secondary] }
    }

    /// Returns the sites (address groups) of the gdnsd resource that `reference` names: `%plugin!resource`,
    /// or `!resource`, which uses the inherited `plugin`. Returns none, with a warning, if it cannot be
    /// followed.
    fn resolve_reference(
        &mut self,
        reference: &str,
        plugin: &str,
        value: &SourceValue,
        name: &str,
        depth: usize,
    ) -> Vec<ImportedSite> {
        let (explicit_plugin, resource) = reference.split_once('!').unwrap_or((reference, ""));
        let plugin = if explicit_plugin.is_empty() { plugin } else { explicit_plugin };
        let plugin_config = self.plugins.and_then(|plugins| plugins.get(plugin));
        let found =
            plugin_config.and_then(|plugin_config| Some((plugin_config, plugin_config.get(resource)?)));
        match found {
            Some((plugin_config, resource_value))
                if depth < MAX_REFERENCE_DEPTH && !matches!(plugin, "geoip" | "metafo") =>
            {
                self.parse_sites(plugin, resource_value, &[plugin_config], name, depth + 1)
            }
            _ => {
                let message = format!(
                    "cannot import datacenter `{name}`: the referenced resource {} is undefined, is nested \
                     too deeply, or uses the `geoip` or `metafo` plugin",
                    value.describe()
                );
                self.diagnostics.push(value.warning(
                    message,
                    "the datacenter is not imported; define a cluster for it manually, and add the \
             cluster to the policy",
                ));
                Vec::new()
            }
        }
    }

    /// Converts the gdnsd service `types` (its monitors) into health checks of `site`. Also forces nodes up
    /// or down as gdnsd's admin state or its `down` service type does.
    fn apply_service_types(&mut self, site: &mut ImportedSite, types: &[SourceValue]) {
        for name in types {
            let type_name = name.as_str().unwrap_or_default();
            let probe = monitors::convert_service_type(self.service_types, name, self.diagnostics);
            let is_new = |probe: &ImportedProbe| site.probes.iter().all(|other| other.check != probe.check);
            let probe = probe.filter(is_new);
            site.probes.extend(probe);
            let is_always_down = type_name == DOWN_SERVICE_TYPE
                && self.service_types.is_none_or(|types| types.get(DOWN_SERVICE_TYPE).is_none());
            for node in &mut site.nodes {
                let admin_override = node
                    .addresses
                    .iter()
                    .find_map(|ip| self.admin_state.find_override(&format!("{ip}/{type_name}")));
                node.override_state = match admin_override {
                    Some(verdict) => Some((verdict, "gdnsd's admin_state".into())),
                    None if is_always_down => Some(("down", "`service_types => down` in gdnsd".into())),
                    None => node.override_state.take(),
                };
            }
        }
    }

    /// Returns the average number of addresses in an answer from gdnsd's `weighted` plugin in `multi` mode,
    /// which includes each address of `site` with probability weight / maximum weight. Warns at `value` if
    /// the weights differ.
    fn average_multi_answers(&mut self, site: &ImportedSite, value: &SourceValue) -> usize {
        let max_weight = site.nodes.iter().map(|node| node.weight).max().unwrap_or(1).max(1);
        let sum: f64 = site.nodes.iter().map(|node| f64::from(node.weight) / f64::from(max_weight)).sum();
        let answers = (sum.round() as usize).max(1);
        if site.nodes.iter().any(|node| node.weight != max_weight) {
            let message = format!(
                "`{}` sets `multi`, so the number of addresses that gdnsd returns varies with the \
             address weights",
                site.name
            );
            let hint = format!(
                "steerdns returns a fixed number of addresses ({answers}) and selects them \
                                by weight"
            );
            self.diagnostics.push(value.warning(message, hint));
        }
        answers
    }

    /// Adds an address group of gdnsd's `weighted` plugin to `nodes` as one node named `label`, because its
    /// addresses are selected together. Its weight is the sum of theirs.
    fn add_weighted_group(&mut self, nodes: &mut Vec<ImportedNode>, label: &str, group: &[SourceEntry]) {
        let mut members = Vec::new();
        group.iter().for_each(|entry| self.parse_and_add_node(&mut members, &entry.key, &entry.value));
        let weight = members.iter().map(|node| node.weight).sum();
        let addresses = members.into_iter().flat_map(|node| node.addresses).collect();
        nodes.push(ImportedNode {
            name: label.into(),
            addresses,
            weight,
            override_state: None,
            target: None,
        });
    }

    /// Parses a gdnsd `value` that is an address, a host name or `[address, weight]`, and adds it to `nodes`
    /// under the name `label`, less any suffix such as `_v6`. Warns if it is invalid.
    fn parse_and_add_node(&mut self, nodes: &mut Vec<ImportedNode>, label: &str, value: &SourceValue) {
        let [address, weight @ ..] = value.elements() else { return };
        let weight = weight.first().and_then(|weight| weight.as_str()?.parse().ok()).unwrap_or(1);
        // `lb01` and `lb01_v6` are the two address families of one machine.
        let name =
            ["_v4", "_v6", ".v4", ".v6", "-v4", "-v6"].iter().find_map(|suffix| label.strip_suffix(suffix));
        let name = name.unwrap_or(label);
        let text = address.as_str().unwrap_or_default();
        if let Ok(ip) = text.parse::<IpAddr>() {
            add_node(nodes, ImportedNode { weight, ..ImportedNode::new(name, ip) });
        } else if let Ok(target) = Name::parse(text, Some(&Name::root())) {
            add_node(
                nodes,
                ImportedNode { weight, ..ImportedNode::from_hostname(name, target, address.span.clone()) },
            );
        } else {
            let message = format!("expected an IP address or a hostname, found {}", address.describe());
            self.diagnostics.push(address.warning(message, "the value is not imported"));
        }
    }
}

/// Returns how many nodes must be up for `site` (an address group) to count as up: the fraction `threshold`
/// (gdnsd's `up_thresh`) of its IPv4 or IPv6 nodes, whichever are fewer.
fn min_healthy_nodes(site: &ImportedSite, threshold: f64) -> usize {
    let node_count = |family| site.nodes.iter().filter(|node| node.address_count(family) > 0).count();
    let counts = IpFamily::ALL.map(node_count).into_iter().filter(|count| *count > 0);
    let min_nodes =
        counts.map(|count| (threshold.clamp(0.0, 1.0) * count as f64 - 1e-9).ceil() as usize).min();
    min_nodes.unwrap_or(1).max(1)
}

//! Converts the gdnsd plugins `multifo`, `weighted` and `simplefo` into sites and nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::admin_state::GdnsdAdminState;
use super::monitors;
use crate::model::{ImportedNode, ImportedProbe, ImportedSite, add_node};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;

/// Keys that are parameters rather than address labels. Nested values inherit them.
const PARAMETER_KEYS: [&str; 6] =
    ["plugin", "service_types", "up_thresh", "ignore_health", "multi", "skip_first"];
/// The plugins whose resources consist of addresses or hostnames.
const ADDRESS_PLUGINS: [&str; 4] = ["multifo", "weighted", "simplefo", "static"];
/// The highest weight that gdnsd accepts.
const MAX_WEIGHT: u32 = (1 << 20) - 1;
/// The default of `up_thresh`: the fraction of a resource that must be up.
const DEFAULT_UP_THRESHOLD: f64 = 0.5;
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
    /// Returns the sites in failover order. Parameters, including an empty `plugin`, are inherited from the
    /// enclosing values in `outer`. `depth` counts the references followed.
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
        let reference = value.as_str().filter(|text| text.contains('!'));
        let plugin = match (plugin, reference, &value.content) {
            ("", Some(_), _) | ("", _, SourceContent::Table(_)) => inherited,
            // A datacenter that is only an address or a list does not inherit the plugin.
            ("", ..) => "multifo",
            _ => plugin,
        };
        if let Some(text) = reference {
            return self.resolve_reference(text.trim_start_matches('%'), plugin, value, name, depth);
        }
        if !ADDRESS_PLUGINS.contains(&plugin) {
            let message =
                format!("`{}` uses the unsupported plugin `{}`", format_value(name), format_value(plugin));
            self.diagnostics
                .push(value.warning(message, "its addresses are imported as if it used `multifo`"));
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

        // One value applies to both families: that of IPv4, if the site has it.
        let scope_of = |key: &str| find_parameter_scope(key, parts[0], &scopes);
        if let [Some(v4), Some(v6)] = families {
            self.warn_ipv6_parameters(v4, v6, &scopes);
        }
        if plugin == "weighted" {
            let is_multi = scope_of("multi").is_some_and(|scope| scope.is_enabled("multi"));
            site.keeps_weights = true;
            // gdnsd answers one name at a time, whatever `multi` says.
            site.max_answers = if is_multi && site.target().is_none() {
                self.average_multi_answers(&site, value)
            } else {
                1
            };
        }
        let types = scope_of("service_types").and_then(|scope| scope.get("service_types"));
        for current in [&mut site, &mut secondary] {
            self.apply_service_types(current, types.map_or_default(SourceValue::elements));
        }
        if scope_of("ignore_health").is_some_and(|scope| scope.is_enabled("ignore_health")) {
            let message = format!(
                "`{}` sets `ignore_health`, so gdnsd also returns addresses that are down",
                format_value(name)
            );
            self.diagnostics.push(value.warning(message, "steerdns removes unhealthy nodes from rotation"));
        }
        let threshold = scope_of("up_thresh").and_then(|scope| scope.get_number::<f64>("up_thresh"));
        if !site.probes.is_empty() && plugin != "simplefo" && site.target().is_none() {
            let threshold = threshold.unwrap_or(DEFAULT_UP_THRESHOLD).clamp(0.0, 1.0);
            // `100.0 * 0.07` would be written as 7.000000000000001.
            site.min_weight_percent = (threshold * 1e10).round() / 1e8;
        }
        if secondary.nodes.is_empty() { vec![site] } else { vec![site, secondary] }
    }

    /// Warns about each parameter whose own or inherited value for IPv6 differs from that for IPv4.
    fn warn_ipv6_parameters(&mut self, v4: &SourceValue, v6: &SourceValue, scopes: &[&SourceValue]) {
        for key in ["service_types", "up_thresh", "ignore_health", "multi"] {
            let for_v4 = find_parameter_scope(key, v4, scopes).and_then(|scope| scope.get(key));
            let for_v6 = find_parameter_scope(key, v6, scopes).and_then(|scope| scope.get(key));
            let peek_texts = |value: &SourceValue| value.unread_copy().string_elements().join(",");
            if for_v4.map(peek_texts) != for_v6.map(peek_texts) {
                let message = format!("`{key}` in `addrs_v6` differs from the setting for IPv4");
                self.diagnostics.push(v6.warning(message, "the setting for IPv4 applies to both families"));
            }
            v6.get(key).into_iter().for_each(SourceValue::consume);
        }
    }

    /// `reference` is `%plugin!resource`, or `!resource` for the inherited `plugin`. Returns no sites, with a
    /// warning, if it cannot be followed.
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
                     too deeply, or returns addresses that depend on the client",
                    value.describe()
                );
                self.diagnostics.push(value.reject(
                    message,
                    "the datacenter is not imported; define a cluster for it manually, and add the \
             cluster to the policy",
                ));
                Vec::new()
            }
        }
    }

    /// Adds health checks to `site`, and the overrides from the admin state or from a service type that is
    /// always down.
    fn apply_service_types(&mut self, site: &mut ImportedSite, types: &[SourceValue]) {
        for name in types {
            let probe = monitors::convert_service_type(self.service_types, name, self.diagnostics);
            let is_new = |probe: &ImportedProbe| site.probes.iter().all(|other| other.check != probe.check);
            let probe = probe.filter(is_new);
            site.probes.extend(probe);
        }
        for node in &mut site.nodes {
            node.override_state = self.choose_override(node, types);
        }
    }

    /// gdnsd forces the state of one address in one service type, whereas an override applies to a whole node.
    /// Warns if that makes a difference.
    fn choose_override(
        &mut self,
        node: &ImportedNode,
        types: &[SourceValue],
    ) -> Option<(&'static str, String)> {
        let mut down_addresses = BTreeSet::new();
        let mut up_count = 0;
        let mut always_down = None;
        for type_name in types.iter().filter_map(SourceValue::as_str) {
            let earlier_up_count = up_count;
            for address in &node.addresses {
                match self.admin_state.find_override(&format!("{address}/{type_name}")) {
                    Some("up") => up_count += 1,
                    Some(_) => _ = down_addresses.insert(address),
                    None => {}
                }
            }
            if monitors::is_always_down(self.service_types, type_name) && up_count == earlier_up_count {
                always_down = Some(("drain", format!("`service_types => {type_name}` in gdnsd")));
            }
        }
        if always_down.is_some() || down_addresses.is_empty() && up_count == 0 {
            return always_down;
        }

        let (verdict, is_whole_node) = match down_addresses.len() {
            0 => ("up", up_count == types.len() * node.addresses.len()),
            count => ("drain", count == node.addresses.len()),
        };
        if !is_whole_node {
            let message = format!(
                "admin_state forces only some addresses or service types of the node at `{}`",
                node.addresses[0]
            );
            let hint =
                format!("the whole node gets the override `{verdict}`; review it in zones/clusters.toml");
            self.diagnostics.push(types[0].warning(message, hint));
        }
        Some((verdict, "gdnsd's admin_state".into()))
    }

    /// In `multi` mode, `weighted` includes each address with probability weight / maximum weight. Returns
    /// the average number in an answer, and warns if the weights differ.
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
            let hint = format!("steerdns selects addresses by weight, at most {answers} for each answer");
            self.diagnostics.push(value.warning(message, hint));
        }
        if site
            .nodes
            .iter()
            .any(|node| IpFamily::ALL.into_iter().any(|family| node.address_count(family) > 1))
        {
            let message =
                format!("`{}` sets `multi`, so gdnsd returns one address from each group", site.name);
            self.diagnostics
                .push(value.warning(message, "steerdns can return several addresses of one group"));
        }
        answers
    }

    /// Adds the group as one node, because its addresses are selected together. Its weight is the sum of
    /// theirs.
    fn add_weighted_group(&mut self, nodes: &mut Vec<ImportedNode>, label: &str, group: &[SourceEntry]) {
        let mut members = Vec::new();
        group.iter().for_each(|entry| self.parse_and_add_node(&mut members, &entry.key, &entry.value));
        for target in members.extract_if(.., |node| node.target.is_some()).filter_map(|node| node.target) {
            let message = format!("expected an IP address in a weighted group, found `{}`", target.name);
            let warning = Diagnostic::warning(target.span, message).with_hint("the value is not imported");
            self.diagnostics.push(warning.omitting(1));
        }
        let weight = members.iter().map(|node| node.weight).fold(0, u32::saturating_add);
        let addresses = members.into_iter().flat_map(|node| node.addresses).collect();
        nodes.push(ImportedNode {
            name: label.into(),
            addresses,
            weight,
            override_state: None,
            target: None,
        });
    }

    /// `value` is an address, a host name or `[address, weight]`. The node is named `label`, less any suffix
    /// such as `_v6`.
    fn parse_and_add_node(&mut self, nodes: &mut Vec<ImportedNode>, label: &str, value: &SourceValue) {
        let [address, weight @ ..] = value.elements() else { return };
        let weight = weight.first().map_or(1, |weight| self.parse_weight(weight));
        // `lb01` and `lb01_v6` are the two address families of one machine.
        let name =
            ["_v4", "_v6", ".v4", ".v6", "-v4", "-v6"].iter().find_map(|suffix| label.strip_suffix(suffix));
        let name = name.unwrap_or(label);
        let text = address.as_str().unwrap_or_default();
        if let Ok(ip) = text.parse::<IpAddr>() {
            add_node(nodes, ImportedNode { weight, ..ImportedNode::new(name, ip) });
        } else if let Some(target) = parse_hostname(text) {
            add_node(
                nodes,
                ImportedNode { weight, ..ImportedNode::from_hostname(name, target, address.span.clone()) },
            );
        } else {
            let message = format!("expected an IP address or a hostname, found {}", address.describe());
            self.diagnostics.push(address.reject(message, "the value is not imported"));
            value.consume();
        }
    }

    /// Warns if the weight is invalid, and returns the maximum for a number that is too large, or else 1.
    fn parse_weight(&mut self, value: &SourceValue) -> u32 {
        let text = value.as_str().unwrap_or_default();
        if let Some(weight) = text.parse::<u32>().ok().filter(|weight| *weight <= MAX_WEIGHT) {
            return weight;
        }
        let is_too_large = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let weight = if is_too_large { MAX_WEIGHT } else { 1 };
        let message =
            format!("invalid weight: expected an integer up to {MAX_WEIGHT}, found {}", value.describe());
        self.diagnostics.push(value.warning(message, format!("a weight of {weight} is used instead")));
        weight
    }
}

/// Returns `None` for a single word or a mistyped IP address, even though those are valid domain names.
fn parse_hostname(text: &str) -> Option<Name> {
    let (_, last_label) =
        text.trim_end_matches('.').rsplit_once('.').or_else(|| Some(("", text.strip_suffix('.')?)))?;
    let is_hostname = !text.contains([':', '/']) && !last_label.bytes().all(|byte| byte.is_ascii_digit());
    if is_hostname { Name::parse(text, Some(&Name::root())).ok() } else { None }
}

/// Returns the first of `addresses` and its enclosing `scopes` that sets `key`.
fn find_parameter_scope<'v>(
    key: &str,
    addresses: &'v SourceValue,
    scopes: &[&'v SourceValue],
) -> Option<&'v SourceValue> {
    std::iter::once(addresses).chain(scopes.iter().copied()).find(|scope| scope.get(key).is_some())
}

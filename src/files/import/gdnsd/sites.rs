//! gdnsd's plugins `multifo`, `weighted` and `simplefo`, as sites with their nodes.

use std::net::IpAddr;

use super::monitors;
use super::state::Held;
use crate::dns::wire::name::Name;
use crate::files::import::draft::{Node, Probe, Site, add};
use crate::files::import::tree::{Entry, Form, Value};
use crate::files::issue::Issue;
use crate::places::cluster::IpFamily;

/// Keys of parameters, not of addresses. They hold for all values within, too.
const PARAMETERS: [&str; 6] =
    ["plugin", "service_types", "up_thresh", "ignore_health", "multi", "skip_first"];
/// The built-in service type of addresses that are always down.
const DOWN: &str = "down";
/// The longest chain of resources that refer to one another: gdnsd does not notice loops.
pub(super) const DEPTH_MAX: usize = 8;

/// Reads the values of plugins.
pub(super) struct Reader<'a, 'r> {
    pub(super) plugins: Option<&'a Value>,
    pub(super) service_types: Option<&'a Value>,
    pub(super) held: &'a Held,
    pub(super) remarks: &'r mut Vec<Issue>,
}

impl Reader<'_, '_> {
    /// The sites of a plugin's value; the first that is up answers. `outer`: the values around it, which may hold its parameters.
    pub(super) fn sites(
        &mut self,
        plugin: &str,
        value: &Value,
        outer: &[&Value],
        name: &str,
        depth: usize,
    ) -> Vec<Site> {
        let scopes: Vec<&Value> = std::iter::once(value).chain(outer.iter().copied()).collect();
        let inherited = scopes.iter().find_map(|scope| scope.text_of("plugin")).unwrap_or("multifo");
        let plugin = if plugin.is_empty() { inherited } else { plugin };
        if let Some(text) = value.text().filter(|text| text.contains('!')) {
            return self.referred(text.trim_start_matches('%'), plugin, value, name, depth);
        }
        let mut site = Site { name: name.into(), ..Site::default() };
        let mut second = Site { name: format!("{name}-secondary"), ..Site::default() };
        let families = ["addrs_v4", "addrs_v6"].map(|family| value.get(family));
        let has_families = families.iter().any(Option::is_some);
        let parts = if has_families { families.into_iter().flatten().collect() } else { vec![value] };
        for part in &parts {
            let Form::Table(entries) = &part.form else {
                for (at, own) in (1..).zip(part.elements()) {
                    self.node(&mut site.nodes, &u32::to_string(&at), own);
                }
                continue;
            };
            for entry in entries.iter().filter(|entry| !PARAMETERS.contains(&&*entry.key)) {
                let is_second = plugin == "simplefo" && entry.key == "secondary";
                let of = if is_second { &mut second } else { &mut site };
                match &entry.value.form {
                    Form::Table(group) => self.group(&mut of.nodes, &entry.key, group),
                    _ => self.node(&mut of.nodes, &entry.key, &entry.value),
                }
            }
        }
        if plugin == "weighted" {
            let multi = scopes.iter().find(|scope| scope.get("multi").is_some());
            // gdnsd answers one name at a time, whatever `multi` says.
            site.answers = if site.target().is_none() && multi.is_some_and(|scope| scope.flag_of("multi")) {
                self.several(&site, value)
            } else {
                1
            };
        }
        let types = parts.iter().chain(&scopes).find_map(|scope| scope.get("service_types"));
        for of in [&mut site, &mut second] {
            self.monitor(of, types.map(Value::elements).unwrap_or_default());
        }
        if !site.probes.is_empty() && plugin != "simplefo" {
            let thresh = parts.iter().chain(&scopes).find_map(|scope| scope.number_of::<f64>("up_thresh"));
            site.min_nodes = least(&site, thresh.unwrap_or(0.5));
        }
        if second.nodes.is_empty() { vec![site] } else { vec![site, second] }
    }

    /// The sites of `%plugin!resource`, or of `!resource`, which leaves out the inherited `plugin`.
    fn referred(&mut self, text: &str, plugin: &str, value: &Value, name: &str, depth: usize) -> Vec<Site> {
        let (written, resource) = text.split_once('!').unwrap_or((text, ""));
        let plugin = if written.is_empty() { plugin } else { written };
        let top = self.plugins.and_then(|plugins| plugins.get(plugin));
        let found = top.and_then(|top| Some((top, top.get(resource)?)));
        match found {
            Some((top, own)) if depth < DEPTH_MAX && !matches!(plugin, "geoip" | "metafo") => {
                self.sites(plugin, own, &[top], name, depth + 1)
            }
            _ => {
                let what =
                    format!("the datacentre `{name}` leads to {}, which chooses again", value.called());
                self.remarks.push(value.remark(what, "left out: write its clusters into the policy"));
                Vec::new()
            }
        }
    }

    /// Adds the checks of a site, and the overrides of its nodes.
    fn monitor(&mut self, site: &mut Site, types: &[Value]) {
        for name in types {
            let word = name.text().unwrap_or_default();
            let probe = monitors::probe(self.service_types, name, self.remarks);
            let is_new = |probe: &Probe| site.probes.iter().all(|other| other.check != probe.check);
            let probe = probe.filter(is_new);
            site.probes.extend(probe);
            let is_out = word == DOWN && self.service_types.is_none_or(|types| types.get(DOWN).is_none());
            for node in &mut site.nodes {
                let held = node.addresses.iter().find_map(|ip| self.held.verdict(&format!("{ip}/{word}")));
                node.held = match held {
                    Some(verdict) => Some((verdict, "gdnsd's admin_state".into())),
                    None if is_out => Some(("down", "`service_types => down` in gdnsd".into())),
                    None => node.held.take(),
                };
            }
        }
    }

    /// How many addresses `multi` answers on average: it adds each one with the probability of its weight divided by the heaviest weight.
    fn several(&mut self, site: &Site, value: &Value) -> usize {
        let heaviest = site.nodes.iter().map(|node| node.weight).max().unwrap_or(1).max(1);
        let sum: f64 = site.nodes.iter().map(|node| f64::from(node.weight) / f64::from(heaviest)).sum();
        let answers = (sum.round() as usize).max(1);
        if site.nodes.iter().any(|node| node.weight != heaviest) {
            let what = format!(
                "`multi` answers each address of `{}` as often as its weight says, one or several at once",
                site.name
            );
            let remedy = format!("here each answer has {answers} of them, by weight");
            self.remarks.push(value.remark(what, remedy));
        }
        answers
    }

    /// A group of `weighted`: its addresses are drawn together.
    fn group(&mut self, nodes: &mut Vec<Node>, label: &str, group: &[Entry]) {
        let mut own = Vec::new();
        group.iter().for_each(|entry| self.node(&mut own, &entry.key, &entry.value));
        let weight = own.iter().map(|node| node.weight).sum();
        let addresses = own.into_iter().flat_map(|node| node.addresses).collect();
        nodes.push(Node { name: label.into(), addresses, weight, held: None, target: None });
    }

    /// An address or a name, or `[address, weight]`.
    fn node(&mut self, nodes: &mut Vec<Node>, label: &str, value: &Value) {
        let [address, weight @ ..] = value.elements() else { return };
        let weight = weight.first().and_then(|weight| weight.text()?.parse().ok()).unwrap_or(1);
        // `lb01` and `lb01_v6` are the two families of one machine.
        let name = ["_v4", "_v6", ".v4", ".v6", "-v4", "-v6"].iter().find_map(|end| label.strip_suffix(end));
        let name = name.unwrap_or(label);
        let text = address.text().unwrap_or_default();
        if let Ok(ip) = text.parse::<IpAddr>() {
            add(nodes, Node { weight, ..Node::new(name, ip) });
        } else if let Ok(target) = Name::parse(text, Some(&Name::root())) {
            add(nodes, Node { weight, ..Node::of_name(name, target, address.at.clone()) });
        } else {
            let what = format!("{} is neither an address nor a name", address.called());
            self.remarks.push(address.remark(what, "left out"));
        }
    }
}

/// How many nodes of a site must be up: the share `up_thresh` of the nodes with IPv4 or of those with IPv6, whichever are fewer.
fn least(site: &Site, thresh: f64) -> usize {
    let of = |family| site.nodes.iter().filter(|node| node.count(family) > 0).count();
    let counts = IpFamily::ALL.map(of).into_iter().filter(|count| *count > 0);
    let least = counts.map(|count| (thresh.clamp(0.0, 1.0) * count as f64 - 1e-9).ceil() as usize).min();
    least.unwrap_or(1).max(1)
}

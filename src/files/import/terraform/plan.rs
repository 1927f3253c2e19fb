//! Values that a plan knows only after `apply`.
//!
//! A new resource has no id yet, so a record does not say which zone, health check or pool is its own. The plan's `configuration` lists
//! the references of each expression, and these say it. A new resource gets its address as its id.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value as Json;

use super::state::{Instance, is_harmless, list};
use super::zones::owner;
use crate::dns::wire::name::Name;
use crate::files::import::remark;
use crate::files::issue::Issue;
use crate::files::text::words::shown;

/// The attributes that hold an id, and those that hold several.
const IDS: [&str; 11] = [
    "zone_id",
    "health_check_id",
    "health_check",
    "monitor",
    "profile_id",
    "target_resource_id",
    "fallback_pool_id",
    "fallback_pool",
    "collection_id",
    "cidr_collection_id",
    "managed_zone",
];
const LISTS_OF_IDS: [&str; 3] = ["default_pool_ids", "default_pools", "pool_ids"];
/// The attributes that may hold the `fqdn` of another resource, and those that may hold several.
const NAMES: [&str; 5] = ["name", "record", "target", "content", "value"];
const LISTS_OF_NAMES: [&str; 2] = ["records", "rrdatas"];
/// The attributes that no provider computes. Those of `dynamic` blocks have no expression that would show that they are set.
const WRITTEN: [&str; 8] =
    ["name", "records", "rrdatas", "address", "target", "pool_ids", "ip_address", "external_endpoints"];
/// The most references that are followed for one value: modules hand them on, and each may name several.
const FOLLOWED_MAX: usize = 1000;

/// Fills in the ids and names of other resources, and notes which other values are not known.
pub(super) fn complete(instances: &mut [Instance], root: &Json, path: &str, remarks: &mut Vec<Issue>) {
    let changes = list(&root["resource_changes"]).iter().filter(|change| change.get("deposed").is_none());
    let unknown: HashMap<&str, &Json> = changes
        .filter_map(|change| Some((change["address"].as_str()?, &change["change"]["after_unknown"])))
        .collect();
    let mut by_resource: HashMap<String, Vec<usize>> = HashMap::new();
    for (at, one) in instances.iter_mut().enumerate() {
        if !one.values["id"].is_string() {
            one.values["id"] = format!("{path}/{}", one.address).into();
        }
        by_resource.entry(unindexed(&one.address)).or_default().push(at);
    }
    let ids = instances
        .iter()
        .enumerate()
        .filter_map(|(at, one)| Some((one.values["id"].as_str()?.to_owned(), at)));
    let ids: HashMap<String, usize> = ids.collect();
    let mut is_filled = false;
    // Names come in a second round: that of a record depends on its zone.
    for fills_names in [false, true] {
        for at in 0..instances.len() {
            let Some(unknown) = unknown.get(&*instances[at].address) else { continue };
            let root = &root["configuration"]["root_module"];
            let plan = Plan { root, instances, by_resource: &by_resource, ids: &ids };
            let mut filler = Filler { plan: &plan, of: &instances[at], fills_names, pending: Vec::new() };
            let mut values = instances[at].values.clone();
            filler.block(&mut values, unknown, plan.expressions(&instances[at]), "");
            let pending = filler.pending;
            is_filled |= values != instances[at].values;
            (instances[at].values, instances[at].pending) = (values, pending);
        }
    }
    if is_filled {
        let what = format!(
            "`{}` creates resources: which of them belong together is read from their references",
            shown(path)
        );
        remarks.push(remark(what).remedy("a plan does not show conditions and functions: compare the answers, or import the state after `apply`"));
    }
}

/// The parts of an address or a reference, each with its index: `a.b["c.d"]` is `a` and `b` with `["c.d"]`.
fn parts(address: &str) -> Vec<(&str, &str)> {
    let (mut parts, mut start, mut is_quoted, mut is_escaped) = (Vec::new(), 0, false, false);
    for (at, character) in address.char_indices().chain([(address.len(), '.')]) {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        if character == '.' && !is_quoted && at > start {
            let part = &address[start..at];
            parts.push(part.split_at(part.find('[').unwrap_or(part.len())));
            start = at + 1;
        }
    }
    parts
}

fn joined(parts: &[(&str, &str)]) -> String {
    parts.iter().map(|(name, index)| format!("{name}{index}.")).collect()
}

/// The address of an instance without its own index.
fn unindexed(address: &str) -> String {
    address[..address.len() - parts(address).last().map_or(0, |(_, index)| index.len())].into()
}

struct Plan<'p> {
    /// The configuration of the root module.
    root: &'p Json,
    instances: &'p [Instance],
    /// Indexes of instances, by their address without the last index, and by their id.
    by_resource: &'p HashMap<String, Vec<usize>>,
    ids: &'p HashMap<String, usize>,
}

impl<'p> Plan<'p> {
    /// The configuration of a module, given by the parts of its address.
    fn module(&self, address: &[(&str, &str)]) -> &'p Json {
        address
            .iter()
            .skip(1)
            .step_by(2)
            .fold(self.root, |module, (name, _)| &module["module_calls"][name]["module"])
    }

    fn expressions(&self, of: &Instance) -> &'p Json {
        let own = unindexed(&of.address);
        let resources = list(&self.module(&parts(&of.module))["resources"]);
        let resource =
            resources.iter().find(|resource| resource["address"].as_str() == own.strip_prefix(&of.module));
        resource.map_or(&Json::Null, |resource| &resource["expressions"])
    }

    /// Adds the instances that an expression of a module refers to, in its order. `index` is what `each.key` and `count.index` are there.
    fn referred(
        &self,
        expression: &Json,
        module: &str,
        index: &str,
        followed: &mut usize,
        found: &mut Vec<&'p Instance>,
    ) {
        let references: Vec<&str> = list(&expression["references"]).iter().filter_map(Json::as_str).collect();
        let is_indexed = references.iter().any(|own| ["each.key", "count.index"].contains(own));
        let (within, mut before) = (parts(module), "");
        for reference in references {
            // Behind `a.b[0].id` stand `a.b[0]` and `a.b`.
            let rest = std::mem::replace(&mut before, reference).strip_prefix(reference);
            *followed += 1;
            if rest.is_some_and(|rest| rest.starts_with(['.', '['])) || *followed > FOLLOWED_MAX {
                continue;
            }
            match (&parts(reference)[..], &within[..]) {
                ([("var", _), (name, _), ..], [parent @ .., _, (call, index)]) => {
                    let given = &self.module(parent)["module_calls"][call]["expressions"][name];
                    self.referred(given, &joined(parent), index, followed, found);
                }
                ([("module", _), (call, own), (output, _), ..], _) => {
                    let output = &self.module(&within)["module_calls"][call]["module"]["outputs"][output]["expression"];
                    self.referred(output, &format!("{module}module.{call}{own}."), "", followed, found);
                }
                (parts, _) => {
                    let len = if parts.first().is_some_and(|(first, _)| *first == "data") { 3 } else { 2 };
                    let Some((&(name, own), kind)) = parts.get(..len).and_then(<[_]>::split_last) else {
                        continue;
                    };
                    let resource = format!("{module}{}{name}", joined(kind));
                    let wanted = if own.is_empty() && is_indexed { index } else { own };
                    let all =
                        self.by_resource.get(&resource).into_iter().flatten().map(|at| &self.instances[*at]);
                    found.extend(all.filter(|one| one.address == resource || one.address.ends_with(wanted)));
                }
            }
        }
    }

    /// The whole name of a record of Route 53 or of a profile of Traffic Manager.
    fn fqdn(&self, of: &Instance) -> Option<String> {
        let values = &of.values;
        match &*of.kind {
            "azurerm_traffic_manager_profile" => {
                Some(format!("{}.trafficmanager.net.", values["dns_config"][0]["relative_name"].as_str()?))
            }
            "aws_route53_record" => {
                let zone = &self.instances[*self.ids.get(values["zone_id"].as_str()?)?];
                let origin = Name::parse(zone.values["name"].as_str()?, Some(&Name::root())).ok()?;
                Some(owner(values["name"].as_str()?, &origin)?.to_string())
            }
            _ => None,
        }
    }
}

/// Fills in the unknown values of one instance.
struct Filler<'f> {
    plan: &'f Plan<'f>,
    of: &'f Instance,
    fills_names: bool,
    /// The attributes that stay unknown.
    pending: Vec<String>,
}

impl Filler<'_> {
    /// Completes a resource or a block. `unknown` has its shape, with `true` for each unknown value; `path` leads to it.
    fn block(&mut self, values: &mut Json, unknown: &Json, expressions: &Json, path: &str) {
        let Some(values) = values.as_object_mut() else { return };
        for (key, unknown) in unknown.as_object().into_iter().flatten().filter(|(_, own)| has_unknown(own)) {
            let (expression, path) = (&expressions[key], format!("{path}{key}"));
            let value = values.entry(key).or_insert(Json::Null);
            let is_blocks =
                list(unknown).iter().any(Json::is_object) && expression.get("references").is_none();
            if let Some(blocks) = value.as_array_mut().filter(|_| is_blocks) {
                // The blocks of a set have another order than in the configuration: their constants tell them apart.
                let mut written: BTreeMap<usize, &Json> = list(expression).iter().enumerate().collect();
                for (block, unknown) in blocks.iter_mut().zip(list(unknown)) {
                    let own = written.iter().find(|(_, own)| is_written_as(block, own)).map(|(at, _)| *at);
                    let own = own.and_then(|at| written.remove(&at)).unwrap_or(&Json::Null);
                    self.block(block, unknown, own, &format!("{path}."));
                }
                continue;
            }
            let is_written = !expression.is_null() || WRITTEN.contains(&&**key);
            let is_told = is_written && (key == "name" || !is_harmless(key)) && !self.pending.contains(&path);
            if !self.fill(key, value, expression) && is_told {
                self.pending.push(path);
            }
        }
    }

    /// Fills in one attribute, and returns whether it is whole now.
    fn fill(&self, key: &str, value: &mut Json, expression: &Json) -> bool {
        let is_id = IDS.contains(&key) || LISTS_OF_IDS.contains(&key);
        let is_list = LISTS_OF_IDS.contains(&key) || LISTS_OF_NAMES.contains(&key);
        if !is_id && !(self.fills_names && (is_list || NAMES.contains(&key))) {
            return false;
        }
        let is_whole = |value: &Json| !value.is_null() && !list(value).contains(&Json::Null);
        if is_whole(value) {
            return true;
        }
        let (mut referred, address) = (Vec::new(), &self.of.address);
        self.plan.referred(
            expression,
            &self.of.module,
            &address[unindexed(address).len()..],
            &mut 0,
            &mut referred,
        );
        let stand_in = |one: &&Instance| {
            if is_id { Some(one.values["id"].clone()) } else { self.plan.fqdn(one).map(Json::from) }
        };
        let Some(mut found) = referred.iter().map(stand_in).collect::<Option<Vec<Json>>>() else {
            return false;
        };
        found.dedup();
        found.retain(|one| !list(value).contains(one));
        match value {
            Json::Array(elements) => {
                let holes: Vec<&mut Json> = elements.iter_mut().filter(|element| element.is_null()).collect();
                if holes.len() == found.len() {
                    holes.into_iter().zip(found).for_each(|(hole, one)| *hole = one);
                }
            }
            _ if is_list && !found.is_empty() => *value = found.into(),
            _ if found.len() == 1 => *value = found.swap_remove(0),
            _ => {}
        }
        is_whole(value)
    }
}

fn has_unknown(unknown: &Json) -> bool {
    match unknown {
        Json::Array(elements) => elements.iter().any(has_unknown),
        Json::Object(entries) => entries.values().any(has_unknown),
        other => *other == true,
    }
}

/// Whether a block has the constant texts of a block of the configuration.
fn is_written_as(block: &Json, expressions: &Json) -> bool {
    expressions.as_object().into_iter().flatten().all(|(key, expression)| {
        expression["constant_value"]
            .as_str()
            .zip(block[key].as_str())
            .is_none_or(|(written, is)| written == is)
    })
}

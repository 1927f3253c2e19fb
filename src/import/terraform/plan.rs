//! Fills in values that a Terraform plan knows only after `apply`.
//!
//! A new resource has no ID yet, so a record does not identify its zone, health check or pool. The references
//! of each expression in the plan's `configuration` provide that. A new resource gets its address as its ID.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value as Json;

use super::state::{RawResourceInstance, json_elements};
use super::zones::parse_owner;
use crate::global_warning;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// Attributes that hold one ID, and those that hold several.
const ID_ATTRIBUTES: [&str; 11] = [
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
const ID_LIST_ATTRIBUTES: [&str; 3] = ["default_pool_ids", "default_pools", "pool_ids"];
/// Attributes that may hold the `fqdn` of another resource, and those that may hold several.
const NAME_ATTRIBUTES: [&str; 5] = ["name", "record", "target", "content", "value"];
const NAME_LIST_ATTRIBUTES: [&str; 2] = ["records", "rrdatas"];
/// Attributes that no provider computes. Inside `dynamic` blocks, they have no expression that shows they are
/// set.
const NEVER_COMPUTED_ATTRIBUTES: &str = "name dns_name records record rrdatas address target pool_ids ip_address \
    external_endpoints vpc visibility alias origins subnet geo_mappings custom_header";
/// Attributes whose values the import does not need.
const UNNEEDED_ATTRIBUTES: &str = "id arn tags tags_all labels timeouts description comment project account_id \
    resource_group_name created_on modified_on deletion_policy self_link creation_timestamp";
/// The maximum number of references followed for one value. Modules pass them on, and each can name several
/// more.
const MAX_REFERENCES_FOLLOWED: usize = 1000;

/// Fills in the IDs and names of referenced resources, and records which other values remain unknown.
pub(super) fn fill_unknown_values(
    instances: &mut [RawResourceInstance],
    root: &Json,
    path: &str,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let changes =
        json_elements(&root["resource_changes"]).iter().filter(|change| change.get("deposed").is_none());
    let unknown: HashMap<&str, &Json> = changes
        .filter_map(|change| Some((change["address"].as_str()?, &change["change"]["after_unknown"])))
        .collect();
    let mut by_resource: HashMap<String, Vec<usize>> = HashMap::new();
    for (index, instance) in instances.iter_mut().enumerate() {
        if !instance.values["id"].is_string() {
            instance.values["id"] = format!("{path}/{}", instance.address).into();
        }
        by_resource.entry(strip_index(&instance.address)).or_default().push(index);
    }

    // Other resources, such as a zone's DNSSEC settings, reuse the zone's ID.
    let ids = instances
        .iter()
        .enumerate()
        .filter(|(_, instance)| instance.resource_type == "aws_route53_zone")
        .filter_map(|(index, instance)| Some((instance.values["id"].as_str()?.to_owned(), index)));
    let ids: HashMap<String, usize> = ids.collect();

    let mut is_filled = false;
    // Names are filled in a second pass, because a record's name depends on its zone.
    for fills_names in [false, true] {
        for index in 0..instances.len() {
            let Some(unknown) = unknown.get(&*instances[index].address) else { continue };
            let root = &root["configuration"]["root_module"];
            let resolver = ReferenceResolver { root, instances, by_resource: &by_resource, ids: &ids };
            let mut filler = UnknownValueFiller {
                resolver: &resolver,
                instance: &instances[index],
                fills_names,
                pending: Vec::new(),
            };
            let mut values = instances[index].values.clone();
            filler.fill_block(&mut values, unknown, resolver.resource_expressions(&instances[index]), "");
            let pending = filler.pending;
            is_filled |= values != instances[index].values;
            instances[index].values = values;
            instances[index].pending = pending;
        }
    }

    if is_filled {
        let message = format!(
            "plan `{}` creates resources that have no IDs yet, so links between resources are \
             inferred from the references in the Terraform configuration",
            format_value(path)
        );
        diagnostics.push(
            global_warning(message)
                .with_hint(
                    "the inferred links may be wrong, because plans omit conditionals and \
         function calls; review the generated files, or import the state after \
         `terraform apply`",
                )
                .advisory(),
        );
    }
}

/// Splits into (name, index) parts: `a.b["c.d"]` becomes `a` with no index, and `b` with `["c.d"]`.
fn split_address(address: &str) -> Vec<(&str, &str)> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (offset, character) in address.char_indices().chain([(address.len(), '.')]) {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        if character == '.' && !is_quoted && offset > start {
            let part = &address[start..offset];
            parts.push(part.split_at(part.find('[').unwrap_or(part.len())));
            start = offset + 1;
        }
    }
    parts
}

/// Joins (name, index) parts with a trailing dot, as in `module.dns[0].`.
fn join_address_parts(parts: &[(&str, &str)]) -> String {
    parts.iter().map(|(name, index)| format!("{name}{index}.")).collect()
}

/// `aws_route53_record.www[0]` becomes `aws_route53_record.www`.
fn strip_index(address: &str) -> String {
    address[..address.len() - split_address(address).last().map_or(0, |(_, index)| index.len())].into()
}

/// Resolves the references in a plan's configuration to resource instances.
struct ReferenceResolver<'p> {
    /// The configuration of the root module.
    root: &'p Json,
    instances: &'p [RawResourceInstance],
    /// Instance indexes by address without the final index.
    by_resource: &'p HashMap<String, Vec<usize>>,
    /// The instance indexes of Route 53 zones, by ID.
    ids: &'p HashMap<String, usize>,
}

impl<'p> ReferenceResolver<'p> {
    /// `address` is a path such as `module.a.module.b`, in (name, index) parts.
    fn module_config(&self, address: &[(&str, &str)]) -> &'p Json {
        address
            .iter()
            .skip(1)
            .step_by(2)
            .fold(self.root, |module, (name, _)| &module["module_calls"][name]["module"])
    }

    /// Returns `null` if the instance has no expressions.
    fn resource_expressions(&self, instance: &RawResourceInstance) -> &'p Json {
        let address = strip_index(&instance.address);
        let resources = json_elements(&self.module_config(&split_address(&instance.module))["resources"]);
        let resource = resources
            .iter()
            .find(|resource| resource["address"].as_str() == address.strip_prefix(&instance.module));
        resource.map_or(&Json::Null, |resource| &resource["expressions"])
    }

    /// Appends to `found`, in order, the Terraform resource instances that an expression in `module` refers
    /// to, following variables and module outputs.
    ///
    /// `index` is the value of `each.key` or `count.index` there. `followed` counts the references visited.
    fn collect_references(
        &self,
        expression: &Json,
        module: &str,
        index: &str,
        followed: &mut usize,
        found: &mut Vec<&'p RawResourceInstance>,
    ) {
        let references: Vec<&str> =
            json_elements(&expression["references"]).iter().filter_map(Json::as_str).collect();
        let is_indexed = references.iter().any(|reference| ["each.key", "count.index"].contains(reference));
        let module_parts = split_address(module);

        let mut previous = "";
        for reference in references {
            // Terraform lists `a.b[0]` and `a.b` after `a.b[0].id`.
            let rest = std::mem::replace(&mut previous, reference).strip_prefix(reference);
            *followed += 1;
            if rest.is_some_and(|rest| rest.starts_with(['.', '['])) || *followed > MAX_REFERENCES_FOLLOWED {
                continue;
            }

            match (&split_address(reference)[..], &module_parts[..]) {
                ([("var", _), (name, _), ..], [parent @ .., _, (call, index)]) => {
                    let argument = &self.module_config(parent)["module_calls"][call]["expressions"][name];
                    self.collect_references(argument, &join_address_parts(parent), index, followed, found);
                }
                ([("module", _), (call, explicit_index), (output, _), ..], _) => {
                    let output = &self.module_config(&module_parts)["module_calls"][call]["module"]["outputs"]
                        [output]["expression"];
                    self.collect_references(
                        output,
                        &format!("{module}module.{call}{explicit_index}."),
                        "",
                        followed,
                        found,
                    );
                }
                (parts, _) => {
                    let len = if parts.first().is_some_and(|(first, _)| *first == "data") { 3 } else { 2 };
                    let Some((&(name, explicit_index), kind)) = parts.get(..len).and_then(<[_]>::split_last)
                    else {
                        continue;
                    };
                    let resource = format!("{module}{}{name}", join_address_parts(kind));
                    let wanted = if explicit_index.is_empty() && is_indexed { index } else { explicit_index };
                    let candidates = self
                        .by_resource
                        .get(&resource)
                        .into_iter()
                        .flatten()
                        .map(|position| &self.instances[*position]);
                    found.extend(candidates.filter(|instance| {
                        instance.address == resource || instance.address.ends_with(wanted)
                    }));
                }
            }
        }
    }

    /// Returns `None` unless the resource is a Route 53 record or a Traffic Manager profile whose name is
    /// known.
    fn resource_fqdn(&self, instance: &RawResourceInstance) -> Option<String> {
        let values = &instance.values;
        match &*instance.resource_type {
            "azurerm_traffic_manager_profile" => {
                Some(format!("{}.trafficmanager.net.", values["dns_config"][0]["relative_name"].as_str()?))
            }
            "aws_route53_record" => {
                let zone = &self.instances[*self.ids.get(values["zone_id"].as_str()?)?];
                let origin = Name::parse(zone.values["name"].as_str()?, Some(&Name::root())).ok()?;
                Some(parse_owner(values["name"].as_str()?, &origin)?.to_string())
            }
            _ => None,
        }
    }
}

/// Fills in the unknown values of one instance.
struct UnknownValueFiller<'f> {
    resolver: &'f ReferenceResolver<'f>,
    instance: &'f RawResourceInstance,
    fills_names: bool,
    /// The attributes that remain unknown.
    pending: Vec<String>,
}

impl UnknownValueFiller<'_> {
    /// `unknown` mirrors the structure of `values`, with `true` for each unknown value. `path` is the block's
    /// attribute path prefix.
    fn fill_block(&mut self, values: &mut Json, unknown: &Json, expressions: &Json, path: &str) {
        let Some(values) = values.as_object_mut() else { return };
        for (key, unknown) in unknown
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, marker)| has_value_known_after_apply(marker))
        {
            let expression = &expressions[key];
            let path = format!("{path}{key}");
            let value = values.entry(key).or_insert(Json::Null);
            let is_blocks =
                json_elements(unknown).iter().any(Json::is_object) && expression.get("references").is_none();
            if let Some(blocks) = value.as_array_mut()
                && is_blocks
            {
                // The blocks of a set are ordered differently than in the configuration, so match them by
                // their constants.
                let mut configured: BTreeMap<usize, &Json> =
                    json_elements(expression).iter().enumerate().collect();
                for (block, unknown) in blocks.iter_mut().zip(json_elements(unknown)) {
                    let matching = configured
                        .iter()
                        .find(|(_, matching)| matches_constants(block, matching))
                        .map(|(index, _)| *index);
                    let matching =
                        matching.and_then(|index| configured.remove(&index)).unwrap_or(&Json::Null);
                    self.fill_block(block, unknown, matching, &format!("{path}."));
                }
                continue;
            }

            let is_listed = |list: &str| list.split_whitespace().any(|listed| listed == key);
            let is_configured = !expression.is_null()
                || is_listed(NEVER_COMPUTED_ATTRIBUTES)
                || path.contains("routing_policy");
            let should_report =
                is_configured && !is_listed(UNNEEDED_ATTRIBUTES) && !self.pending.contains(&path);
            if !self.fill_attribute(key, value, expression) && should_report {
                self.pending.push(path);
            }
        }
    }

    /// Returns whether the attribute is now fully known.
    fn fill_attribute(&self, key: &str, value: &mut Json, expression: &Json) -> bool {
        let is_id = ID_ATTRIBUTES.contains(&key) || ID_LIST_ATTRIBUTES.contains(&key);
        let is_list = ID_LIST_ATTRIBUTES.contains(&key) || NAME_LIST_ATTRIBUTES.contains(&key);
        if !is_id && !(self.fills_names && (is_list || NAME_ATTRIBUTES.contains(&key))) {
            return false;
        }
        let is_complete = |value: &Json| !value.is_null() && !json_elements(value).contains(&Json::Null);
        if is_complete(value) {
            return true;
        }

        let mut referenced = Vec::new();
        let address = &self.instance.address;
        self.resolver.collect_references(
            expression,
            &self.instance.module,
            &address[strip_index(address).len()..],
            &mut 0,
            &mut referenced,
        );

        let placeholder = |instance: &&RawResourceInstance| {
            if is_id {
                Some(instance.values["id"].clone())
            } else {
                self.resolver.resource_fqdn(instance).map(Json::from)
            }
        };
        let Some(mut found) = referenced.iter().map(placeholder).collect::<Option<Vec<Json>>>() else {
            return false;
        };
        found.dedup();
        found.retain(|resolved| !json_elements(value).contains(resolved));

        match value {
            Json::Array(elements) => {
                let holes: Vec<&mut Json> = elements.iter_mut().filter(|element| element.is_null()).collect();
                if holes.len() == found.len() {
                    holes.into_iter().zip(found).for_each(|(hole, resolved)| *hole = resolved);
                }
            }
            _ if is_list && !found.is_empty() => *value = found.into(),
            _ if found.len() == 1 => *value = found.swap_remove(0),
            _ => {}
        }
        is_complete(value)
    }
}

/// Returns whether this part of a plan's `after_unknown` marks any value, at any depth, as known only after
/// `apply`.
fn has_value_known_after_apply(unknown: &Json) -> bool {
    match unknown {
        Json::Array(elements) => elements.iter().any(has_value_known_after_apply),
        Json::Object(entries) => entries.values().any(has_value_known_after_apply),
        other => *other == true,
    }
}

/// Returns whether `block` agrees with every constant string in `expressions`. This pairs up blocks that the
/// plan lists in a different order.
fn matches_constants(block: &Json, expressions: &Json) -> bool {
    expressions.as_object().into_iter().flatten().all(|(key, expression)| {
        expression["constant_value"]
            .as_str()
            .zip(block[key].as_str())
            .is_none_or(|(expected, actual)| expected == actual)
    })
}

//! The resources of a state or a plan, in all modules.
//!
//! Such a file is one line of JSON, and holds the secrets of other resources. So a remark shows a resource's address, never that line.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value as Json;

use super::plan;
use crate::files::import::some;
use crate::files::import::sources::Sources;
use crate::files::import::tree::{Form, Value};
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::shown;
use crate::files::zone::octets;

/// How to get a file that can be read.
const REMEDY: &str =
    "`terraform show -json >state.json` writes the state, and `terraform show -json PLAN >plan.json` a plan";
/// Attributes of any resource that change no answer.
const HARMLESS: &str = "id arn name tags tags_all timeouts description comment project account_id resource_group_name created_on \
                        modified_on deletion_policy self_link creation_timestamp fqdn";

/// One instance of a resource, as its file has it.
pub(super) struct Instance {
    /// `module.edge["eu"].aws_route53_record.play[0]`
    pub(super) address: String,
    /// The address of its module, with a dot behind it; empty in the root module.
    pub(super) module: String,
    pub(super) kind: String,
    pub(super) is_data: bool,
    pub(super) values: Json,
    /// The attributes whose values a plan does not know yet.
    pub(super) pending: Vec<String>,
}

/// One instance of a resource.
pub(super) struct Resource {
    pub(super) address: String,
    /// The type, such as `aws_route53_record`.
    pub(super) kind: String,
    /// Whether it is a data source, which Terraform reads and does not manage.
    pub(super) is_data: bool,
    pub(super) value: Value,
    /// The attributes whose values a plan does not know yet.
    pub(super) pending: Vec<String>,
}

/// The resources of all files.
#[derive(Default)]
pub(super) struct Stack {
    pub(super) resources: Vec<Resource>,
    /// Indexes of resources by `id` and `self_link`, in lower case.
    ids: HashMap<String, usize>,
}

impl Stack {
    /// Reads states and plans.
    pub(super) fn read(files: &[PathBuf], sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Stack {
        let mut stack = Stack::default();
        for file in files {
            let instances = instances(file, sources, remarks);
            for one in instances.map_err(|issue| remarks.push(issue)).unwrap_or_default() {
                let path = format!("{} ({})", file.display(), one.address.replace(char::is_control, "?"));
                let source = Arc::new(Source { path: path.into(), text: one.address.clone() });
                let value = Value::of_json(&one.values, &At { span: 0..source.text.len(), source });
                for id in ["id", "self_link"].into_iter().filter_map(|key| value.text_of(key)) {
                    stack.ids.entry(id.to_ascii_lowercase()).or_insert(stack.resources.len());
                }
                let Instance { address, kind, is_data, pending, .. } = one;
                stack.resources.push(Resource { address, kind, is_data, value, pending });
            }
        }
        stack
    }

    /// The managed resources of these types.
    pub(super) fn all<'s>(&'s self, kinds: &'s [&str]) -> impl Iterator<Item = &'s Resource> {
        self.resources.iter().filter(|resource| !resource.is_data && kinds.contains(&&*resource.kind))
    }

    /// The resource with an id.
    pub(super) fn find(&self, id: &str) -> Option<&Resource> {
        self.ids.get(&id.to_ascii_lowercase()).map(|at| &self.resources[*at])
    }

    /// The resource whose id an attribute of `from` has. `None`, with a remark that ends with `fate`: it is in no file.
    pub(super) fn linked(
        &self,
        id: &str,
        from: &Value,
        fate: &str,
        remarks: &mut Vec<Issue>,
    ) -> Option<&Resource> {
        let found = self.find(id);
        if found.is_none() {
            let what =
                format!("it refers to `{}`, which is in no file", shown(id.rsplit('/').next().unwrap_or(id)));
            remarks.push(from.remark(what, format!("{fate}: give the state that has that resource, too")));
        }
        found
    }
}

/// Whether an attribute says something: Terraform writes zero values for those that are not set.
pub(super) fn is_set(value: &Value) -> bool {
    match &value.form {
        Form::Nothing => false,
        Form::Text(text) => !["", "false", "0", "0.0", "none"].contains(&text.as_str()),
        Form::List(elements) => elements.iter().any(is_set),
        Form::Table(entries) => entries.iter().any(|entry| is_set(&entry.value)),
    }
}

/// The text of the first of these attributes that has one. Versions of a provider differ in their names.
pub(super) fn text<'v>(value: &'v Value, keys: &str) -> Option<&'v str> {
    keys.split(' ').find_map(|key| value.text_of(key).filter(|text| !text.is_empty()))
}

/// The blocks of one name. Some versions of a provider have a list of one block where others have an object.
pub(super) fn blocks<'v>(value: &'v Value, key: &str) -> &'v [Value] {
    value.get(key).map(Value::elements).unwrap_or_default()
}

/// The texts of a list.
pub(super) fn texts<'v>(value: &'v Value, key: &str) -> Vec<&'v str> {
    value.get(key).map(Value::texts).unwrap_or_default()
}

/// Whether an attribute is known to change no answer.
pub(super) fn is_harmless(key: &str) -> bool {
    HARMLESS.split(' ').any(|own| own == key)
}

/// Names the attributes of a resource or a block that are set, and are not among the `known` ones, which blanks separate.
pub(super) fn tell_rest(value: &Value, known: &str, remarks: &mut Vec<Issue>) {
    let is_known = |key: &str| is_harmless(key) || known.split_whitespace().any(|own| own == key);
    let rest = value.entries().iter().filter(|entry| !is_known(&entry.key) && is_set(&entry.value));
    let rest: Vec<&str> = rest.map(|entry| &*entry.key).collect();
    if !rest.is_empty() {
        let what = format!("{} cannot be carried over", some(rest));
        remarks.push(value.remark(what, "the resource is imported without that: see docs/migration.md"));
    }
}

/// The instances in one file.
fn instances(file: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Result<Vec<Instance>, Issue> {
    let (octets, _) = sources.octets(file).map_err(Issue::of_all)?;
    let path = file.to_string_lossy();
    let refused = |why: &str| Issue::of_all(format!("`{}` {why}", shown(&path))).remedy(REMEDY);
    // A zip archive.
    if octets.starts_with(b"PK") {
        return Err(refused("is a plan in Terraform's own format"));
    }
    let (source, _) = octets::master(&path, octets).map_err(refused)?;
    let text = source.text.trim_start_matches('\u{feff}');
    let root: Json = serde_json::from_str(text).map_err(|error| match text {
        _ if text.starts_with("{\"@level\"") => {
            refused("is the log of `terraform plan -json`, which has no attributes")
        }
        _ if !text.trim_start().starts_with('{') => {
            refused("is not JSON: only Terraform can evaluate its configuration")
        }
        _ => refused(&format!("is not JSON: {error}")),
    })?;
    let mut found = Vec::new();
    if let Some(planned) = root.get("planned_values") {
        of_module(&planned["root_module"], &mut found);
        // Data sources that were read for the plan are in the state before it.
        let mut before = Vec::new();
        of_module(&root["prior_state"]["values"]["root_module"], &mut before);
        let planned: HashSet<String> = found.iter().map(|one| one.address.clone()).collect();
        found.extend(before.into_iter().filter(|one| one.is_data && !planned.contains(&one.address)));
        plan::complete(&mut found, &root, &source.path, remarks);
    } else if root.get("format_version").is_some() {
        of_module(&root["values"]["root_module"], &mut found);
    } else if root["version"] == 4 && root.get("resources").is_some() {
        list(&root["resources"]).iter().for_each(|resource| of_stored(resource, &mut found));
    } else {
        return Err(refused("is neither a state nor a plan of Terraform 0.12 or later"));
    }
    Ok(found)
}

/// The elements of a list; other values have none.
pub(super) fn list(json: &Json) -> &[Json] {
    json.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Adds the instances of a module and of those within it, as `terraform show -json` has them.
fn of_module(module: &Json, found: &mut Vec<Instance>) {
    let within = module["address"].as_str().map(|address| format!("{address}.")).unwrap_or_default();
    for resource in list(&module["resources"]).iter().filter(|resource| resource.get("deposed_key").is_none())
    {
        found.push(instance(&within, resource, &resource["index"], &resource["values"]));
    }
    list(&module["child_modules"]).iter().for_each(|child| of_module(child, found));
}

/// Adds the instances of a resource, as terraform.tfstate has them.
fn of_stored(resource: &Json, found: &mut Vec<Instance>) {
    let within = resource["module"].as_str().map(|address| format!("{address}.")).unwrap_or_default();
    for one in list(&resource["instances"]).iter().filter(|one| one.get("deposed").is_none()) {
        found.push(instance(&within, resource, &one["index_key"], &one["attributes"]));
    }
}

fn instance(module: &str, resource: &Json, index: &Json, values: &Json) -> Instance {
    let [kind, name] = ["type", "name"].map(|key| resource[key].as_str().unwrap_or_default());
    let is_data = resource["mode"] == "data";
    let index = if index.is_null() { String::new() } else { format!("[{index}]") };
    let address = format!("{module}{}{kind}.{name}{index}", if is_data { "data." } else { "" });
    let values = Json::Object(values.as_object().cloned().unwrap_or_default());
    Instance { address, module: module.into(), kind: kind.into(), is_data, values, pending: Vec::new() }
}

//! Loads the resources of all modules from a Terraform state or plan.
//!
//! Such a file is a single line of JSON and contains the secrets of other resources. Diagnostics therefore
//! show a resource's address, never that line.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value as Json;

use super::{accounting, partial_plan, plan};
use crate::loader::ImportFileLoader;
use crate::loader::without_bom;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::encoding;

const EXPORT_HINT: &str = "export the state with `terraform show -json >state.json`, or a plan with `terraform show -json PLAN \
     >plan.json`";

/// One resource instance, with its values as JSON.
pub(super) struct RawResourceInstance {
    /// `module.edge["eu"].aws_route53_record.play[0]`
    pub(super) address: String,
    /// The module's address with a trailing dot. Empty for the root module.
    pub(super) module: String,
    pub(super) resource_type: String,
    pub(super) is_data: bool,
    pub(super) values: Json,
    /// The attributes whose values a plan does not know yet.
    pub(super) pending: Vec<String>,
}

/// One resource instance.
pub(super) struct TerraformResource {
    /// The position among the resources of all files. Unlike the address, it is unique across files.
    pub(super) index: usize,
    pub(super) address: String,
    /// The type, such as `aws_route53_record`.
    pub(super) resource_type: String,
    /// Whether this is a data source, which Terraform reads but does not manage.
    pub(super) is_data: bool,
    pub(super) value: SourceValue,
    /// The attributes whose values a plan does not know yet.
    pub(super) pending: Vec<String>,
}

/// The resources from all files.
#[derive(Default)]
pub(super) struct TerraformState {
    pub(super) resources: Vec<TerraformResource>,
    /// Resource indexes by lowercase `id` and `self_link`.
    ids: HashMap<String, usize>,
}

impl TerraformState {
    /// An invalid file is reported and skipped.
    pub(super) fn load(
        files: &[PathBuf],
        loader: &ImportFileLoader<'_>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> TerraformState {
        let mut state = TerraformState::default();
        for file in files {
            let instances = load_instances(file, loader, diagnostics);
            for instance in instances.map_err(|diagnostic| diagnostics.push(diagnostic)).unwrap_or_default() {
                let path =
                    format!("{} ({})", file.display(), instance.address.replace(char::is_control, "?"));
                let source = Arc::new(SourceFile { path: path.into(), text: instance.address.clone() });
                let value = SourceValue::from_json(
                    &instance.values,
                    &SourceSpan { range: 0..source.text.len(), source },
                );
                let RawResourceInstance { address, resource_type, is_data, pending, .. } = instance;
                let index = state.resources.len();
                for id in ["id", "self_link"].into_iter().filter_map(|key| value.peek_str(key)) {
                    let found = state.ids.entry(id.to_ascii_lowercase()).or_insert(index);
                    // A managed resource has more attributes than a data source with the same ID.
                    if !is_data && state.resources.get(*found).is_some_and(|earlier| earlier.is_data) {
                        *found = index;
                    }
                }
                let resource = TerraformResource { index, address, resource_type, is_data, value, pending };
                state.resources.push(resource);
            }
        }
        state
    }

    /// Excludes data sources.
    pub(super) fn managed_resources<'s>(
        &'s self,
        types: &'s [&str],
    ) -> impl Iterator<Item = &'s TerraformResource> {
        self.resources
            .iter()
            .filter(|resource| !resource.is_data && types.contains(&&*resource.resource_type))
    }

    /// Returns the resource with this `id` or `self_link`, ignoring case.
    pub(super) fn find_by_id(&self, id: &str) -> Option<&TerraformResource> {
        self.ids.get(&id.to_ascii_lowercase()).map(|index| &self.resources[*index])
    }

    /// If there is no such resource, adds a warning whose hint starts with `consequence`, such as `the alias
    /// is not imported`.
    pub(super) fn resolve_reference(
        &self,
        id: &str,
        referrer: &SourceValue,
        consequence: &str,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<&TerraformResource> {
        let found = self.find_by_id(id);
        if found.is_none() {
            let message = format!(
                "referenced resource `{}` not found in the input files",
                format_value(id.rsplit('/').next().unwrap_or(id))
            );
            let hint =
                format!("{consequence}; also pass the state file that contains the referenced resource");
            diagnostics.push(referrer.warning(message, hint).omitting(1));
        }
        found
    }
}

/// Terraform writes null, empty, `false`, zero or `none` for an unset attribute.
pub(super) fn is_set(value: &SourceValue) -> bool {
    match &value.content {
        SourceContent::Null => false,
        SourceContent::Scalar(text) => !accounting::UNSET_VALUES.contains(&text.as_str()),
        SourceContent::List(elements) => elements.iter().any(is_set),
        SourceContent::Table(entries) => entries.iter().any(|entry| is_set(&entry.value)),
    }
}

/// Returns the first non-empty string among the space-separated `keys`. Attribute names differ between
/// provider versions.
pub(super) fn string_attr<'v>(value: &'v SourceValue, keys: &str) -> Option<&'v str> {
    keys.split(' ').find_map(|key| value.get_str(key).filter(|text| !text.is_empty()))
}

/// Accepts both a list and a single object, because provider versions differ in which they use.
pub(super) fn nested_blocks<'v>(value: &'v SourceValue, key: &str) -> &'v [SourceValue] {
    value.get(key).map_or_default(SourceValue::elements)
}

pub(super) fn string_list_attr<'v>(value: &'v SourceValue, key: &str) -> Vec<&'v str> {
    value.get(key).map_or_default(SourceValue::string_elements)
}

/// Consumes the space-separated `keys`. Use this if the provider ignores them in this context, or if a
/// warning already covers them.
pub(super) fn consume_attrs(value: &SourceValue, keys: &str) {
    keys.split_whitespace().filter_map(|key| value.get(key)).for_each(SourceValue::consume);
}

fn load_instances(
    file: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Vec<RawResourceInstance>, Diagnostic> {
    let (bytes, _) = loader.read_bytes(file).map_err(Diagnostic::global_error)?;
    let path = file.to_string_lossy();
    let reject = |reason: &str| {
        Diagnostic::global_error(format!("`{}` {reason}", format_value(&path))).with_hint(EXPORT_HINT)
    };
    // A zip archive.
    if bytes.starts_with(b"PK") {
        return Err(reject("is a binary Terraform plan, not JSON"));
    }

    let (source, _) =
        encoding::decode_zone_file(&path, without_bom(&bytes)).map_err(|reason| reject(&reason))?;
    let text = &*source.text;
    let root: Json = serde_json::from_str(text).map_err(|error| match text {
        _ if text.starts_with("{\"@level\"") => {
            reject("is the log output of `terraform plan -json`, which has no resource attributes")
        }
        _ if !text.trim_start().starts_with('{') => {
            reject("is not JSON; Terraform configuration files cannot be imported directly")
        }
        _ => reject(&format!("is not valid JSON: {error}")),
    })?;

    let mut found = Vec::new();
    if root["errored"] == true {
        let message = format!("plan `{}` is incomplete, because planning failed", format_value(&path));
        return Err(Diagnostic::global_error(message)
            .with_hint("fix the errors that `terraform plan` reports, or import the state instead"));
    } else if let Some(planned) = root.get("planned_values") {
        collect_module_instances(&planned["root_module"], &mut found);
        let mut prior = Vec::new();
        collect_module_instances(&root["prior_state"]["values"]["root_module"], &mut prior);
        partial_plan::add_unplanned_resources(&mut found, prior, &root, &source.path, diagnostics);
        plan::fill_unknown_values(&mut found, &root, &source.path, diagnostics);
    } else if root.get("format_version").is_some() {
        collect_module_instances(&root["values"]["root_module"], &mut found);
    } else if root["version"] == 4 && root.get("resources").is_some() {
        json_elements(&root["resources"])
            .iter()
            .for_each(|resource| collect_tfstate_instances(resource, &mut found));
    } else if root.get("encrypted_data").is_some() {
        return Err(reject("is an encrypted OpenTofu state"));
    } else {
        return Err(reject("is not a state or plan from Terraform 0.12 or later"));
    }

    accounting::warn_unknown_format_keys(&root, &source.path, diagnostics);
    Ok(found)
}

pub(super) fn json_elements(json: &Json) -> &[Json] {
    json.as_array().map_or_default(Vec::as_slice)
}

/// Reads `terraform show -json` format, including child modules.
fn collect_module_instances(module: &Json, found: &mut Vec<RawResourceInstance>) {
    let module_prefix = module["address"].as_str().map(|address| format!("{address}.")).unwrap_or_default();
    for resource in
        json_elements(&module["resources"]).iter().filter(|resource| resource.get("deposed_key").is_none())
    {
        found.push(build_instance(&module_prefix, resource, &resource["index"], &resource["values"]));
    }
    json_elements(&module["child_modules"]).iter().for_each(|child| collect_module_instances(child, found));
}

/// Reads a terraform.tfstate resource, which has one instance per `count` or `for_each` key.
fn collect_tfstate_instances(resource: &Json, found: &mut Vec<RawResourceInstance>) {
    let module_prefix = resource["module"].as_str().map(|address| format!("{address}.")).unwrap_or_default();
    for instance in
        json_elements(&resource["instances"]).iter().filter(|instance| instance.get("deposed").is_none())
    {
        found.push(build_instance(&module_prefix, resource, &instance["index_key"], &instance["attributes"]));
    }
}

/// `module` is the module's address with a trailing dot. `index` is the `count` or `for_each` key, or null.
fn build_instance(module: &str, resource: &Json, index: &Json, values: &Json) -> RawResourceInstance {
    let [resource_type, name] = ["type", "name"].map(|key| resource[key].as_str().unwrap_or_default());
    let is_data = resource["mode"] == "data";
    let index = if index.is_null() { String::new() } else { format!("[{index}]") };
    let address = format!("{module}{}{resource_type}.{name}{index}", if is_data { "data." } else { "" });
    let values = Json::Object(values.as_object().cloned().unwrap_or_default());
    RawResourceInstance {
        address,
        module: module.into(),
        resource_type: resource_type.into(),
        is_data,
        values,
        pending: Vec::new(),
    }
}

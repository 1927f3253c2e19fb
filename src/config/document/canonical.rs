//! Walks a valid TOML document together with its schema, and lists its settings in a canonical form.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;

use toml::de::{DeTable, DeValue};

use super::paths::resolve_relative_path;
use crate::diagnostic::SourceFile;
use crate::schema::{FileSchema, FleetComparison, KeyPresence, KeySchema, TableSchema, ValueType};
use crate::text::duration::{format_duration, parse_duration};
use crate::text::wording::redact_url_secrets;
use steerdns_core::authority::plan::effective_settings::{FleetValue, Setting};
use steerdns_core::dns::wire::digest::stable_digest;

/// The default of a table whose absence means the same as an empty table.
const EMPTY_TABLE: &str = "{}";

/// The keys that lead to a value. An element of a list of tables has a key such as `rule[1]`.
pub(crate) type KeyPath = Vec<String>;

/// Returns the values that differ from their defaults. A table that matters even if it is empty has an
/// entry of its own. A path that is a key of `file_summaries` is replaced by the summary.
pub(crate) fn list_settings(
    source: &SourceFile,
    schema: &FileSchema,
    file_summaries: &HashMap<PathBuf, String>,
) -> Vec<(KeyPath, Setting)> {
    walk(source, schema, file_summaries).settings
}

/// Returns each path in the document, with its dotted key.
pub(crate) fn list_paths(source: &SourceFile, schema: &FileSchema) -> Vec<(String, PathBuf)> {
    walk(source, schema, &HashMap::new()).paths
}

fn walk<'w>(
    source: &'w SourceFile,
    schema: &FileSchema,
    file_summaries: &'w HashMap<PathBuf, String>,
) -> Walker<'w> {
    let (root, _) = DeTable::parse_recoverable(&source.text);
    let mut walker =
        Walker { source, file_summaries, path: Vec::new(), settings: Vec::new(), paths: Vec::new() };
    walker.visit_table(schema.root, &|name| entry(root.get_ref(), name));
    walker
}

struct Walker<'w> {
    source: &'w SourceFile,
    file_summaries: &'w HashMap<PathBuf, String>,
    path: KeyPath,
    settings: Vec<(KeyPath, Setting)>,
    paths: Vec<(String, PathBuf)>,
}

impl Walker<'_> {
    fn visit_table<'d>(
        &mut self,
        schema: &'static TableSchema,
        get: &dyn Fn(&str) -> Option<&'d DeValue<'d>>,
    ) {
        let kind = get("kind").and_then(DeValue::as_str);
        for key in schema.keys_for_kind(kind) {
            if let Some(value) = get(key.name) {
                self.within(key.name.into(), |walker| walker.visit_value(key, &key.value_type, value));
            }
        }
    }

    /// `value_type` is the type of `key`, or of its elements.
    fn visit_value<'d>(
        &mut self,
        key: &'static KeySchema,
        value_type: &'static ValueType,
        value: &'d DeValue<'d>,
    ) {
        for alternative in value_type.alternatives() {
            match (alternative, value) {
                (ValueType::Table(schema), DeValue::Table(table)) => {
                    self.add_table_marker(key, value_type, schema);
                    return self.visit_table(schema, &|name| entry(table, name));
                }
                (ValueType::Table(schema), _) if has_shorthand(value_type, schema) => {
                    return self.visit_table(schema, &|name| (name == schema.keys[0].name).then_some(value));
                }
                (ValueType::Map(_, element), DeValue::Table(table)) => {
                    for (name, value) in table {
                        let name = name.get_ref().to_string();
                        self.within(name, |walker| walker.visit_value(key, element, value.get_ref()));
                    }
                    return;
                }
                (ValueType::List(element) | ValueType::NonEmptyList(element), DeValue::Array(elements))
                    if element.alternatives().iter().any(|form| matches!(form, ValueType::Table(_))) =>
                {
                    let name = self.path.pop().unwrap_or_default();
                    for (value, number) in elements.iter().zip(1..) {
                        let name = format!("{name}[{number}]");
                        self.within(name, |walker| walker.visit_value(key, element, value.get_ref()));
                    }
                    return self.path.push(name);
                }
                _ => {}
            }
        }

        if let (true, Some(path)) = (value_type.is_path(), value.as_str()) {
            self.paths.push((self.path.join("."), resolve_relative_path(&self.source.path, path)));
        }
        let setting = self.to_setting(key, value_type, value);
        self.add(key, setting);
    }

    fn add_table_marker(
        &mut self,
        key: &'static KeySchema,
        value_type: &'static ValueType,
        schema: &TableSchema,
    ) {
        let is_required =
            |key: &KeySchema| matches!(key.presence, KeyPresence::Required | KeyPresence::RequiredUnless(_));
        if key.default_text() == Some(EMPTY_TABLE) || schema.all_keys().any(is_required) {
            return;
        }
        let is_flag = value_type.alternatives().iter().any(|form| matches!(form, ValueType::Boolean));
        self.add(key, Setting::new(if is_flag { "true" } else { "set" }.into()));
    }

    fn to_setting(&self, key: &KeySchema, value_type: &'static ValueType, value: &DeValue<'_>) -> Setting {
        let elements: Vec<&DeValue<'_>> = match value {
            DeValue::Array(elements) => elements.iter().map(|element| element.get_ref()).collect(),
            single => vec![single],
        };
        let first_text = elements.first().and_then(|first| first.as_str()).unwrap_or_default();
        if value_type.is_path()
            && let Some(summary) =
                self.file_summaries.get(&resolve_relative_path(&self.source.path, first_text))
        {
            return Setting::new(summary.clone());
        }

        let format_all =
            |redact| elements.iter().map(|element| format_value(value_type, element, redact)).collect();
        let exact: Vec<String> = format_all(|text| text.to_owned());
        // Reviewers need to see where a URL points. Its credentials and query are still hidden.
        let is_secret_url = matches!(value_type, ValueType::Secret("URL", _));
        let items: Vec<String> = match value_type.may_contain_secret() && !is_secret_url {
            true => vec!["(secret)".into()],
            false => format_all(|text| redact_url_secrets(text).into_owned()),
        };
        let secret_digest = (items != exact).then(|| stable_digest([exact.join("\t").as_bytes()]));

        let fleet_value = match key.fleet_comparison {
            FleetComparison::Never => FleetValue::Local,
            FleetComparison::ByType if value_type.is_path() => FleetValue::Local,
            FleetComparison::ByType if is_secret_url => FleetValue::Name(String::new()),
            FleetComparison::ByType => FleetValue::Items,
            FleetComparison::LeadingName => FleetValue::Name(leading_name(first_text).to_owned()),
        };
        Setting { items, secret_digest, default: None, fleet_value }
    }

    fn add(&mut self, key: &'static KeySchema, setting: Setting) {
        let default = key.default_text().filter(|default| !matches!(*default, EMPTY_TABLE | "[]"));
        let default = default.map(|default| format_default(&key.value_type, default));
        if setting.items != default.as_slice() {
            self.settings.push((self.path.clone(), Setting { default, ..setting }));
        }
    }

    fn within(&mut self, key: String, visit: impl FnOnce(&mut Self)) {
        self.path.push(key);
        visit(self);
        self.path.pop();
    }
}

fn entry<'d>(table: &'d DeTable<'d>, name: &str) -> Option<&'d DeValue<'d>> {
    table.get(name).map(|value| value.get_ref())
}

/// Returns whether the other forms of `value_type` abbreviate a table that has only its first key.
fn has_shorthand(value_type: &'static ValueType, schema: &TableSchema) -> bool {
    let describe_element = |form: &ValueType| match form {
        ValueType::List(element) | ValueType::NonEmptyList(element) => element.describe(),
        single => single.describe(),
    };
    describe_element(&value_type.alternatives()[0]) == describe_element(&schema.keys[0].value_type)
}

fn format_default(value_type: &'static ValueType, default: &str) -> String {
    match value_type.alternatives()[0] {
        ValueType::Boolean | ValueType::Integer(..) | ValueType::Number(..) => default.to_owned(),
        _ => format_text(value_type, default),
    }
}

fn format_value(value_type: &'static ValueType, value: &DeValue<'_>, redact: fn(&str) -> String) -> String {
    match value {
        DeValue::String(text) => format_text(value_type, &redact(text)),
        DeValue::Integer(integer) => {
            i64::from_str_radix(integer.as_str(), integer.radix()).unwrap_or(0).to_string()
        }
        DeValue::Float(float) => float.as_str().parse::<f64>().unwrap_or(0.0).to_string(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Array(elements) => {
            let elements = elements.iter().map(|element| format_value(value_type, element.get_ref(), redact));
            format!("[{}]", elements.collect::<Vec<_>>().join(", "))
        }
        // No key of a valid document has such a value.
        DeValue::Datetime(_) | DeValue::Table(_) => String::new(),
    }
}

fn format_text(value_type: &'static ValueType, text: &str) -> String {
    let forms = value_type.alternatives();
    if let (ValueType::Duration(..), Some(duration)) = (forms[0], parse_duration(text)) {
        return format_duration(duration);
    }
    // Where the string "true" differs from the boolean.
    if matches!(forms, [ValueType::Text(..), .., ValueType::Boolean]) {
        return format!("{text:?}");
    }
    text.parse::<IpAddr>().map_or_else(|_| quote_if_needed(text), |address| address.to_string())
}

/// Keeps user text on one line, and distinct from the punctuation around it.
pub(crate) fn quote_if_needed(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:*@?…".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}

/// Returns the start of `text` up to its first parameter, if that is a name or path in lowercase letters. Anything else
/// may be a stream key. The directory of an absolute path is left out, because it may differ between machines.
fn leading_name(text: &str) -> &str {
    let name = text.split(['?', '&', ',', ';', ':', '=', '#', '$', ' ']).next().unwrap_or_default();
    let name = if name.starts_with('/') { name.rsplit('/').next().unwrap_or_default() } else { name };
    let is_plain = name.chars().all(|c| c.is_ascii_lowercase() || "/._-".contains(c));
    if is_plain { name } else { "" }
}

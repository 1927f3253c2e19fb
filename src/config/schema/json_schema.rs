//! Generates JSON Schemas, which editors use to complete, document and validate the TOML files.
//!
//! The schemas use only the subset of draft 7 that is also in draft 4, because some editors support nothing
//! newer. Only `steerdns check` validates across keys and files.

use serde_json::{Map, Value, json};

use super::file::{FILES, FileSchema};
use super::key::{KeyPresence, KeySchema, TableSchema, ValueType};

const DURATION_PATTERN: &str = "^([0-9]+([.][0-9]+)?(d|h|ms|m|s))+$";

pub fn file_json_schema(file: &FileSchema) -> Value {
    let mut schema = table_json_schema(file.root);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["title"] = json!(file.name);
    schema["description"] = json!(replace_links_with_paths(file.description));
    schema
}

pub fn all_json_schemas() -> Value {
    FILES.iter().map(|file| (file.name.to_owned(), file_json_schema(file))).collect::<Map<_, _>>().into()
}

/// Includes required keys and keys that depend on `kind`, and rejects unknown keys.
fn table_json_schema(table: &TableSchema) -> Value {
    let mut properties = Map::new();
    let mut dependencies = Map::new();
    let mut required = Vec::new();
    let mut rules = Vec::new();

    for key in table.all_keys() {
        // A key's type may depend on `kind`.
        let entries: Vec<&KeySchema> = table.all_keys().filter(|other| other.name == key.name).collect();
        let kinds: Vec<&str> = entries.iter().flat_map(|key| key.kinds).copied().collect();
        properties.insert(key.name.into(), property_json_schema(&entries));
        if !kinds.is_empty() {
            dependencies.insert(key.name.into(), json!({ "properties": { "kind": { "enum": kinds } } }));
        }
        match key.presence {
            KeyPresence::Required if key.kinds.is_empty() => required.push(key.name),
            KeyPresence::Required => {
                let kind_matches =
                    json!({ "required": ["kind"], "properties": { "kind": { "enum": key.kinds } } });
                rules.push(json!({ "anyOf": [{ "not": kind_matches }, { "required": [key.name] }] }));
            }
            // One rule covers a whole group of alternative keys.
            KeyPresence::RequiredUnless(others) if others.iter().all(|other| key.name < *other) => {
                let all = std::iter::once(&key.name).chain(others);
                let any: Vec<_> = all.map(|name| json!({ "required": [name] })).collect();
                rules.push(json!({ "anyOf": any }));
            }
            _ => {}
        }
    }

    let mut schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
    // Draft 4 forbids an empty `required` or `allOf`.
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    if !dependencies.is_empty() {
        schema["dependencies"] = json!(dependencies);
    }
    if !rules.is_empty() {
        schema["allOf"] = json!(rules);
    }
    schema
}

/// `entries` holds all definitions of the key, of which there are several if it depends on `kind`.
fn property_json_schema(entries: &[&KeySchema]) -> Value {
    let mut schema = union_json_schema(entries.iter().map(|key| key_json_schema(key, entries)));

    let descriptions = entries.iter().map(|key| {
        let kinds = if entries.len() > 1 { format!("{}: ", key.kinds.join(", ")) } else { String::new() };
        format!("{kinds}{} ({})", replace_links_with_paths(key.description), key.value_type.describe())
    });
    schema["description"] = json!(descriptions.collect::<Vec<_>>().join("\n\n"));
    schema
}

/// Includes the default, unless another of the key's `entries` has the same type.
fn key_json_schema(key: &KeySchema, entries: &[&KeySchema]) -> Value {
    let mut schema = value_json_schema(&key.value_type);
    let is_unique = entries.len() == 1
        || entries.iter().filter(|other| value_json_schema(&other.value_type) == schema).count() == 1;

    // Every default is valid both as TOML and as JSON.
    if is_unique
        && let Some(default) = key.default_text()
        && let Ok(default) = serde_json::from_str::<Value>(&key.value_type.format_toml_value(default))
    {
        schema["default"] = default;
    }
    schema
}

/// Returns a JSON Schema that accepts any of `schemas`, without duplicate alternatives.
fn union_json_schema(schemas: impl Iterator<Item = Value>) -> Value {
    let mut all: Vec<Value> = Vec::new();
    for schema in schemas {
        if !all.contains(&schema) {
            all.push(schema);
        }
    }
    if all.len() == 1 { all.remove(0) } else { json!({ "anyOf": all }) }
}

/// Builds the JSON Schema of a value type, in a form that is valid in both draft 4 and draft 7.
fn value_json_schema(value_type: &ValueType) -> Value {
    match value_type {
        ValueType::Boolean => json!({ "type": "boolean" }),
        ValueType::Text(..) | ValueType::Secret(..) => json!({ "type": "string" }),
        ValueType::Integer(min, max) => json!({ "type": "integer", "minimum": min, "maximum": max }),
        ValueType::Number(min, max, excluded) => {
            let mut schema = json!({ "type": "number" });
            let bounds = [("minimum", *min, f64::MIN), ("maximum", *max, f64::MAX)];
            for (keyword, bound, _) in bounds.into_iter().filter(|(_, bound, unbounded)| bound != unbounded) {
                schema[keyword] = json!(bound);
            }
            // `exclusiveMinimum` is a boolean in draft 4 but a number in draft 7.
            if !excluded.is_empty() {
                schema["not"] = json!({ "enum": excluded });
            }
            schema
        }
        ValueType::Duration(..) => json!({ "type": "string", "pattern": DURATION_PATTERN }),
        ValueType::Enum(keywords) => json!({ "type": "string", "enum": keywords }),
        ValueType::Coordinates => {
            json!({ "type": "array", "items": { "type": "number" }, "minItems": 2, "maxItems": 2 })
        }
        ValueType::List(element) => json!({ "type": "array", "items": value_json_schema(element) }),
        ValueType::NonEmptyList(element) => {
            json!({ "type": "array", "items": value_json_schema(element), "minItems": 1 })
        }
        ValueType::AnyOf(value_types) => union_json_schema(value_types.iter().map(value_json_schema)),
        ValueType::Table(nested) => table_json_schema(nested),
        ValueType::Map(_, element) => {
            json!({ "type": "object", "additionalProperties": value_json_schema(element) })
        }
    }
}

/// Replaces Markdown links with the paths of their targets, because editors cannot follow them.
fn replace_links_with_paths(description: &str) -> String {
    let mut parts = description.split('[');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once("](").and_then(|(_, rest)| rest.split_once(')')) {
            Some((target, rest)) => {
                out.push_str("docs/");
                out.push_str(target);
                out.push_str(rest);
            }
            None => {
                out.push('[');
                out.push_str(part);
            }
        }
    }
    out
}

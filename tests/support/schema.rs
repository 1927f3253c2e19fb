//! Validates JSON against the subset of JSON Schema that our OpenAPI description uses.

use serde_json::Value;

/// Returns a message for each violation of `schema` in `value`. References are resolved in `document`.
pub fn schema_violations(document: &Value, schema: &Value, value: &Value) -> Vec<String> {
    let mut violations = Vec::new();
    collect_violations(document, schema, value, "", &mut violations);
    violations
}

/// Validates `value`, which is at the JSON pointer `path`, and appends any violations.
fn collect_violations(
    document: &Value,
    schema: &Value,
    value: &Value,
    path: &str,
    violations: &mut Vec<String>,
) {
    if let Some(reference) = schema["$ref"].as_str() {
        let schema = document.pointer(reference.strip_prefix('#').unwrap());
        return collect_violations(
            document,
            schema.unwrap_or_else(|| panic!("{reference}")),
            value,
            path,
            violations,
        );
    }
    if let Some(alternatives) = schema["anyOf"].as_array() {
        let results: Vec<_> =
            alternatives.iter().map(|alternative| schema_violations(document, alternative, value)).collect();
        if !results.iter().any(Vec::is_empty) {
            violations.push(format!("{path}: {value} matches no alternative: {results:?}"));
        }
        return;
    }
    if let Some(allowed) = schema["enum"].as_array()
        && !allowed.contains(value)
    {
        violations.push(format!("{path}: expected one of {allowed:?}, found {value}"));
    }
    let types = match &schema["type"] {
        Value::Array(types) => types.clone(),
        Value::Null => Vec::new(),
        single => vec![single.clone()],
    };
    let has_type = |type_name: &Value| match type_name.as_str().unwrap() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("{other}"),
    };
    if !types.is_empty() && !types.iter().any(has_type) {
        violations.push(format!("{path}: expected type {types:?}, found {value}"));
    }
    for (index, element) in value.as_array().into_iter().flatten().enumerate() {
        collect_violations(document, &schema["items"], element, &format!("{path}/{index}"), violations);
    }
    let Some(object) = value.as_object() else { return };
    for required in schema["required"].as_array().into_iter().flatten() {
        if !object.contains_key(required.as_str().unwrap()) {
            violations.push(format!("{path}: {required} is missing"));
        }
    }
    for (key, value) in object {
        match schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]) {
            Value::Bool(false) => violations.push(format!("{path}: undocumented key `{key}`: {value}")),
            Value::Bool(true) | Value::Null => {}
            schema => collect_violations(document, schema, value, &format!("{path}/{key}"), violations),
        }
    }
}

#[test]
fn schema_violations_are_reported() {
    let document = serde_json::json!({ "a": {
        "type": "object", "properties": { "n": { "type": ["integer", "null"] }, "w": { "enum": ["x"] } },
        "required": ["n"], "additionalProperties": false,
    } });
    let schema = serde_json::json!({ "type": "array", "items": { "$ref": "#/a" } });
    let count = |value| schema_violations(&document, &schema, &value).len();
    assert_eq!(count(serde_json::json!([{ "n": null, "w": "x" }, { "n": 1 }])), 0);
    assert_eq!(count(serde_json::json!([{ "n": 1.5, "w": "y", "z": 0 }, {}, 7])), 5);
    assert_eq!(count(serde_json::json!("text")), 1);
}

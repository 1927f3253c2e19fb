//! Checks a DELETE request against `openapi.json`. Its body and its unknown parameters are ignored, unless that could
//! remove more than its sender intended.

use axum::http::StatusCode;
use serde_json::{Map, Value};

use super::OPENAPI_SPEC;
use crate::admin::problem::ApiError;
use crate::admin::requests::parse_flag;
use steerdns_config::text::wording::format_value;

/// The known parameters that never narrow a request. All others are filters.
const NON_FILTERS: [&str; 3] = ["who", "why", "below"];

/// Returns the parameters in `query` that the route has.
pub(super) fn check_delete(
    path: &str,
    query: &Map<String, Value>,
    body: &str,
) -> Result<Map<String, Value>, ApiError> {
    let spec: Value = serde_json::from_str(OPENAPI_SPEC).unwrap_or_default();
    let parameters = spec["paths"][path]["delete"]["parameters"].as_array().map_or(&[][..], Vec::as_slice);

    let mut known = Map::new();
    let mut names = Vec::new();
    let mut flags = Vec::new();
    // If so, anything that is ignored may have been meant as that filter.
    let mut lacks_text_filter = false;
    for parameter in parameters {
        let name = parameter["name"].as_str().unwrap_or_default();
        names.push(name);
        if let Some(value) = query.get(name) {
            known.insert(name.to_owned(), value.clone());
        }

        if NON_FILTERS.contains(&name) {
            continue;
        }
        if parameter["schema"]["type"] == "boolean" {
            flags.push(name);
        } else {
            lacks_text_filter |= query.get(name).is_none_or(|value| value.as_str() == Some(""));
        }
    }

    for (name, value) in query {
        let text = to_text(value);
        if flags.contains(&name.as_str()) && parse_flag(&text).is_none() {
            let found = format_value(&text);
            return Err(bad_request(format!(
                "invalid `{name}`: expected `true` or `false`, found `{found}`"
            )));
        }
        if !known.contains_key(name) && (lacks_text_filter || may_mean_true(value)) {
            return Err(bad_request(format!(
                "unknown parameter `{}`, which may be meant to limit what is removed; valid parameters: {}",
                format_value(name),
                names.join(", ")
            )));
        }
    }

    let misplaced = "a body cannot limit a DELETE request: put its parameters in the query string";
    for (name, value) in parse_body(body).ok_or_else(|| bad_request(misplaced.into()))? {
        let text = to_text(&value);
        let is_repeated = query.get(&name).and_then(Value::as_str) == Some(text.as_str());
        if is_repeated || NON_FILTERS.contains(&name.as_str()) {
            continue;
        }

        let may_be_filter = if flags.contains(&name.as_str()) {
            parse_flag(&text) != Some(false)
        } else {
            lacks_text_filter || may_mean_true(&value)
        };
        if may_be_filter {
            return Err(bad_request(misplaced.into()));
        }
    }
    Ok(known)
}

pub(super) fn parse_query_params(query: &str) -> Map<String, Value> {
    let pairs = form_urlencoded::parse(query.as_bytes());
    pairs.map(|(key, value)| (key.into_owned(), value.into_owned().into())).collect()
}

/// Returns `None` unless the body is empty, a JSON object or a form.
fn parse_body(body: &str) -> Option<Map<String, Value>> {
    let body = body.trim();
    if let Ok(fields) = serde_json::from_str::<Option<Map<String, Value>>>(body) {
        return Some(fields.unwrap_or_default());
    }

    let is_form = !body.contains(['{', '\n']) && body.split('&').all(|field| field.contains('='));
    (body.is_empty() || is_form).then(|| parse_query_params(body))
}

fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn may_mean_true(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(may_mean_true),
        Value::Object(fields) => fields.values().any(may_mean_true),
        scalar => matches!(
            to_text(scalar).trim().to_ascii_lowercase().as_str(),
            "true" | "t" | "1" | "yes" | "y" | "on"
        ),
    }
}

fn bad_request(message: String) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_rejected_only_if_an_ignored_part_may_limit_it() {
        for (path, query, body, is_accepted) in [
            ("/overrides", "target=sin&ticket=T-1&reason=done", "", true),
            ("/overrides", "target=sin&here=no&keep_scheduled=", "", true),
            ("/overrides", "target=sin&here=OFF&hear=false", "null", true),
            ("/overrides", "target=sin", r#"{"why": "done", "here": false, "ticket": 7}"#, true),
            ("/overrides", "target=sin&here=true", r#"{"target": "sin", "here": true}"#, true),
            ("/overrides", "target=sin", "why=done&ticket=T-1", true),
            ("/overrides", "target=sin&hear=true", "", false),
            ("/overrides", "target=sin&here=yes", "", false),
            ("/overrides", "target=sin&here=ns1", "", false),
            ("/overrides", "target=sin", r#"{"here": true}"#, false),
            ("/overrides", "target=sin", r#"{"options": {"here": 1}}"#, false),
            ("/overrides", "target=sin", "{here: true}", false),
            ("/overrides", "target=sin", "keep_scheduled=on", false),
            ("/records", "name=a.test&below=", r#"{"why": "done"}"#, true),
            ("/records", "name=a.test&below=yes", "", true),
            ("/records", "name=a.test&type=A&value=192.0.2.1", "", false),
            ("/records", "name=a.test", r#"{"type": "A"}"#, false),
            ("/challenges", "name=a.test&text=a&ticket=T-1", "", true),
            ("/challenges", "name=a.test&text=&txt=a", "", false),
            ("/drill", "id=1&ticket=T-1", "", true),
            ("/drill", "id=1&dry=true", "", false),
            ("/withdrawal", "ticket=T-1", "{}", true),
        ] {
            let result = check_delete(path, &parse_query_params(query), body);
            assert_eq!(result.is_ok(), is_accepted, "{path}?{query} {body}");
        }
    }
}

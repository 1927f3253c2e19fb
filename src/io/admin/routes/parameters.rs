//! Checks the parameters of a request against `openapi.json`. A DELETE that ignored a filter or misread a flag would
//! remove more than its sender intended.

use axum::http::StatusCode;
use serde_json::Value;

use super::OPENAPI_SPEC;
use crate::admin::problem::ApiError;
use crate::admin::requests::parse_flag;
use steerdns_config::text::wording::format_value;

pub(super) fn check_delete(path: &str, query: &str, body: &str) -> Result<(), ApiError> {
    if !matches!(body.trim(), "" | "{}" | "null") {
        let message = "a DELETE request cannot have a body: put its parameters in the query string";
        return Err(ApiError::new(StatusCode::BAD_REQUEST, message));
    }

    let spec: Value = serde_json::from_str(OPENAPI_SPEC).unwrap_or_default();
    let known = spec["paths"][path]["delete"]["parameters"].as_array().map_or(&[][..], Vec::as_slice);
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let Some(parameter) = known.iter().find(|parameter| parameter["name"] == *name) else {
            let names: Vec<&str> = known.iter().filter_map(|parameter| parameter["name"].as_str()).collect();
            let message = format!(
                "unknown parameter `{}`; valid parameters: {}",
                format_value(&name),
                names.join(", ")
            );
            return Err(ApiError::new(StatusCode::BAD_REQUEST, message));
        };
        // `steerdns clear` of f74f2dc and earlier sends `here=` for false.
        let is_legacy_false = name == "here" && value.is_empty();
        if parameter["schema"]["type"] == "boolean" && !is_legacy_false {
            check_flag(&name, &value)?;
        }
    }
    Ok(())
}

pub(super) fn check_flag(name: &str, value: &str) -> Result<(), ApiError> {
    if parse_flag(value).is_none() {
        let message = format!(
            "invalid `{name}`: expected `true`, `false`, `1` or `0`, found `{}`",
            format_value(value)
        );
        return Err(ApiError::new(StatusCode::BAD_REQUEST, message));
    }
    Ok(())
}

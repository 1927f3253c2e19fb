//! Parses `expect` and `load` of HTTP(S) checks: the required response, and where it reports the node's load.

use super::request::parse_header;
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::{ConfigValue, TableReader};
use crate::text::wording::format_value;
use steerdns_core::health::check::{ExpectedJsonValue, HttpMethod};
use steerdns_core::health::load_source::{LoadMetric, LoadSource};

/// The response that a probe requires.
pub(super) struct ExpectedResponse {
    pub(super) status: Vec<(u16, u16)>,
    pub(super) body: Option<String>,
    pub(super) headers: Vec<(String, String)>,
    pub(super) json: Vec<(String, ExpectedJsonValue)>,
}

pub(super) fn parse_expected_response(mut table: TableReader<'_>, method: HttpMethod) -> ExpectedResponse {
    let diagnostics = table.diagnostics();
    let status = table.take("status").map(|value| parse_status_ranges(&value));
    let body_value = table.take("body");
    let body = body_value.as_ref().and_then(|value| value.parse_non_empty_string()).map(String::from);
    let headers = table.take("header").map(|value| value.parse_entries()).unwrap_or_default();
    let headers = headers.iter().filter_map(parse_header).collect();
    let json_value = table.take("json");
    let json = json_value.as_ref().map_or_default(parse_json_expectations);
    let status = status
        .unwrap_or_else(|| table.default_value("status", |default| Some(vec![parse_status_range(default)?])));
    table.finish();
    for value in [body_value, json_value].into_iter().flatten() {
        reject_body_key_for_head(&value.key_span, value.key, method, diagnostics);
    }
    ExpectedResponse { status, body, headers, json }
}

/// Responses to HEAD have no body for `key` to inspect.
fn reject_body_key_for_head(span: &SourceSpan, key: &str, method: HttpMethod, diagnostics: &DiagnosticSink) {
    if method == HttpMethod::Head {
        let message = format!("`{key}` requires a response body, but `HEAD` responses have none");
        let diagnostic = Diagnostic::error(span.clone(), message);
        diagnostics.push(diagnostic.with_hint(format!("set `method = \"GET\"`, or remove `{key}`")));
    }
}

/// Returns each JSON pointer with the string, number or boolean expected there. Reports and skips invalid
/// entries.
pub(crate) fn parse_json_expectations(value: &ConfigValue<'_>) -> Vec<(String, ExpectedJsonValue)> {
    let entries = value.parse_entries();
    let entry = |entry: &ConfigValue<'_>| {
        validate_json_pointer(entry.key, &entry.key_span, value.diagnostics())?;
        let expected = if entry.is_bool() {
            ExpectedJsonValue::Boolean(entry.parse_bool()?)
        } else if entry.is_number() {
            ExpectedJsonValue::Number(entry.parse_number()?)
        } else if let Some(text) = entry.as_str() {
            ExpectedJsonValue::String(text.into())
        } else {
            value.report(entry.invalid_value_error("a string, a number or a boolean"));
            return None;
        };
        Some((entry.key.into(), expected))
    };
    entries.iter().filter_map(entry).collect()
}

/// Validates a JSON pointer (RFC 6901 §3): empty, or `/` before each token, with `~` escaped as `~0` and `/`
/// as `~1`. Returns `None` if it is invalid.
fn validate_json_pointer(text: &str, span: &SourceSpan, diagnostics: &DiagnosticSink) -> Option<()> {
    if !text.is_empty() && !text.starts_with('/') {
        let diagnostic =
            Diagnostic::error(span.clone(), format!("invalid JSON pointer `{}`", format_value(text)));
        diagnostics
            .push(diagnostic.with_hint(format!("use `\"/{}\"`", format_value(&text.replace('.', "/")))));
        return None;
    }
    if text.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
        let diagnostic =
            Diagnostic::error(span.clone(), format!("invalid JSON pointer `{}`", format_value(text)));
        diagnostics.push(diagnostic.with_hint("within a key, escape `~` as `~0` and `/` as `~1`"));
        return None;
    }
    Some(())
}

/// Parses the `load` table: a JSON pointer or a Prometheus metric, and its maximum.
pub(super) fn parse_load_source(value: &ConfigValue<'_>, method: HttpMethod) -> Option<LoadSource> {
    let diagnostics = value.diagnostics();
    let mut table = value.parse_table("`load`")?;
    reject_body_key_for_head(&value.key_span, value.key, method, diagnostics);

    let json = table.take("json");
    let prometheus = table.take("prometheus");
    let max = table.take("max").map(|value| value.parse_number());
    let rate = table.take_bool("rate");
    let client_baseline = take_client_baseline(&mut table);

    if rate && client_baseline.is_some() {
        let message = "`load` cannot have both `clients = true` and `rate = true`";
        let hint =
            "remove `rate` if the node reports its current number of clients; otherwise, remove `clients`";
        diagnostics.push(Diagnostic::error(value.key_span.clone(), message).with_hint(hint));
    }

    let metric = match (json, prometheus) {
        (Some(json), None) => json.parse_string().and_then(|text| {
            validate_json_pointer(text, &json.span, diagnostics)?;
            Some(LoadMetric::Json(text.into()))
        }),
        (None, Some(prometheus)) => prometheus.parse_string().and_then(|text| {
            let series = LoadMetric::parse_prometheus(text);
            if series.is_none() {
                let diagnostic = prometheus.invalid_value_error("a metric name with optional labels");
                diagnostics.push(
                    diagnostic
                        .with_hint("for example, `'node_network_transmit_bytes_total{device=\"eth0\"}'`; one label can list literal alternatives, as in `device=~\"eth0|bond0\"`"),
                );
            }
            series
        }),
        (None, None) => {
            table.report_missing("json");
            None
        }
        (Some(_), Some(prometheus)) => {
            let diagnostic =
                Diagnostic::error(prometheus.key_span, "`load` cannot have both `json` and `prometheus`");
            diagnostics.push(diagnostic.with_hint("remove either `json` or `prometheus`"));
            None
        }
    };
    table.finish();
    let max = match max {
        Some(max) => Some(max?),
        None => None,
    };
    Some(LoadSource { metric: metric?, max, is_rate: rate, client_baseline })
}

/// With `clients = true`, returns `baseline`, the client count that an idle node reports.
fn take_client_baseline(table: &mut TableReader<'_>) -> Option<u32> {
    let counts_clients = table.take_bool("clients");
    if !counts_clients {
        let hint = "add `clients = true`, or remove `baseline`";
        table.reject_key("baseline", "`baseline` has no effect without `clients = true`", hint);
    }
    let baseline: u32 = table.take_integer("baseline");
    counts_clients.then_some(baseline)
}

/// Parses `200`, `"200-299"` or a list of these into inclusive ranges of status codes.
pub(crate) fn parse_status_ranges(value: &ConfigValue<'_>) -> Vec<(u16, u16)> {
    let elements = if value.is_list() { value.parse_list() } else { vec![value.clone()] };
    elements.iter().filter_map(parse_status_element).collect()
}

/// Parses `200` or `"200-299"` into inclusive bounds.
fn parse_status_element(value: &ConfigValue<'_>) -> Option<(u16, u16)> {
    let range = match (value.as_integer(), value.as_str()) {
        (Some(code), _) => parse_status_range(&code.to_string()),
        (None, text) => text.and_then(parse_status_range),
    };
    if range.is_none() {
        let diagnostic = value.invalid_value_error("a status code or range from 100 to 599");
        value.report(diagnostic.with_hint("for example, `\"200-299\"` or `[200, \"301-302\"]`"));
    }
    range
}

/// Parses `200`, `200-299` or `any` into inclusive bounds.
pub(crate) fn parse_status_range(text: &str) -> Option<(u16, u16)> {
    if text == "any" {
        // Some servers use codes above 599.
        return Some((100, 999));
    }
    let code = |text: &str| text.trim().parse::<u16>().ok().filter(|code| (100..=599).contains(code));
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    code(from).zip(code(to)).filter(|(from, to)| from <= to)
}

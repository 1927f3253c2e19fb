//! `expect` and `load` of http and https checks: the response that a probe requires, and where it reports the node's load.

use super::request::header;
use crate::files::document::{Table, Value};
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::health::check::{ExpectedJsonValue, HttpMethod};
use crate::health::load_source::{LoadMetric, LoadSource, PrometheusSeries};

/// The response that a probe requires.
pub(super) struct Expect {
    pub(super) status: Vec<(u16, u16)>,
    pub(super) body: Option<String>,
    pub(super) headers: Vec<(String, String)>,
    pub(super) json: Vec<(String, ExpectedJsonValue)>,
}

pub(super) fn expect(mut table: Table<'_>, method: HttpMethod, issues: &mut Vec<Issue>) -> Expect {
    let status = table.take("status").map(|value| statuses(&value, issues));
    let body_value = table.take("body");
    let body = body_value.as_ref().and_then(|value| value.filled(issues)).map(String::from);
    let headers = table.take("header").map(|value| value.entries(issues)).unwrap_or_default();
    let headers = headers.iter().filter_map(|entry| header(entry, issues)).collect();
    let json_value = table.take("json");
    let json = json_value.as_ref().map(|value| json(value, issues)).unwrap_or_default();
    let status = status.unwrap_or_else(|| table.usual("status", |usual| Some(vec![range(usual)?])));
    table.finish(issues);
    for value in [body_value, json_value].into_iter().flatten() {
        no_body(&value.key_at, value.key, method, issues);
    }
    Expect { status, body, headers, json }
}

/// Reports a key that reads the response's body if `method` is HEAD, since responses to HEAD have none.
fn no_body(at: &At, key: &str, method: HttpMethod, issues: &mut Vec<Issue>) {
    if method == HttpMethod::Head {
        let issue = Issue::error(at.clone(), "nothing answers `HEAD` with a body");
        issues.push(issue.remedy(format!("write `method = \"GET\"`, or leave `{key}` out")));
    }
}

/// JSON pointers, and their expected values.
pub(in crate::files) fn json(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<(String, ExpectedJsonValue)> {
    let entries = value.entries(issues);
    let entry = |entry: &Value<'_>| {
        pointer(entry.key, &entry.key_at, issues)?;
        let wanted = if entry.is_flag() {
            ExpectedJsonValue::Boolean(entry.flag(issues)?)
        } else if entry.is_number() {
            ExpectedJsonValue::Number(entry.number(issues)?)
        } else if let Some(text) = entry.as_text() {
            ExpectedJsonValue::String(text.into())
        } else {
            issues.push(entry.unfit("a string, a number, true or false"));
            return None;
        };
        Some((entry.key.into(), wanted))
    };
    entries.iter().filter_map(entry).collect()
}

/// A JSON pointer (RFC 6901 §3): empty, or `/` before each step, in which `~` is `~0` and `/` is `~1`.
fn pointer(text: &str, at: &At, issues: &mut Vec<Issue>) -> Option<()> {
    if !text.is_empty() && !text.starts_with('/') {
        let issue = Issue::error(at.clone(), format!("`{}` is no JSON pointer", shown(text)));
        issues.push(issue.remedy(format!("write `\"/{}\"`", shown(&text.replace('.', "/")))));
        return None;
    }
    if text.split('~').skip(1).any(|behind| !behind.starts_with(['0', '1'])) {
        let issue = Issue::error(at.clone(), format!("`{}` is no JSON pointer", shown(text)));
        issues.push(issue.remedy("write `~` as `~0`, and `/` within a name as `~1`"));
        return None;
    }
    Some(())
}

/// `load`: where the body has the load of the node.
pub(super) fn load(value: &Value<'_>, method: HttpMethod, issues: &mut Vec<Issue>) -> Option<LoadSource> {
    let mut table = value.table("`load`", issues)?;
    no_body(&value.key_at, value.key, method, issues);
    let json = table.take("json");
    let prometheus = table.take("prometheus");
    let max = table.need("max", issues).and_then(|value| value.number(issues));
    let rate = table.flag("rate", issues);
    let figure = match (json, prometheus) {
        (Some(json), None) => json.text(issues).and_then(|text| {
            pointer(text, &json.at, issues)?;
            Some(LoadMetric::Json(text.into()))
        }),
        (None, Some(prometheus)) => prometheus.text(issues).and_then(|text| {
            let series = PrometheusSeries::parse(text).map(LoadMetric::Prometheus);
            if series.is_none() {
                let issue = prometheus.unfit("a metric, with labels or without");
                issues.push(issue.remedy("e.g. `'node_network_transmit_bytes_total{device=\"eth0\"}'`"));
            }
            series
        }),
        (None, None) => {
            table.missing("json", issues);
            None
        }
        (Some(_), Some(prometheus)) => {
            let issue =
                Issue::error(prometheus.key_at, "`load` is read in `json` or in `prometheus`, not in both");
            issues.push(issue.remedy("leave one of them out"));
            None
        }
    };
    table.finish(issues);
    Some(LoadSource { metric: figure?, max: max?, is_rate: rate })
}

/// Status codes: `200`, `"200-299"`, or a list of these.
pub(in crate::files) fn statuses(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<(u16, u16)> {
    let elements = if value.is_list() { value.list(issues) } else { vec![value.clone()] };
    elements.iter().filter_map(|element| statuses_of(element, issues)).collect()
}

fn statuses_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<(u16, u16)> {
    let range = match (value.as_whole(), value.as_text()) {
        (Some(whole), _) => range(&whole.to_string()),
        (None, text) => text.and_then(range),
    };
    if range.is_none() {
        let issue = value.unfit("a status from 100 to 599, or a range of them");
        issues.push(issue.remedy("e.g. `\"200-299\"` or `[200, \"301-302\"]`"));
    }
    range
}

/// Reads `200`, `200-299` or `any` as the first and the last status code.
pub(in crate::files) fn range(text: &str) -> Option<(u16, u16)> {
    if text == "any" {
        // Some servers use codes above 599.
        return Some((100, 999));
    }
    let code = |text: &str| text.trim().parse::<u16>().ok().filter(|code| (100..=599).contains(code));
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    code(from).zip(code(to)).filter(|(from, to)| from <= to)
}

//! HTTP probes: one exchange, and the judgement of its response.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::time::{Duration, Instant, UNIX_EPOCH};

use hyper::body::Incoming;
use hyper::header::{self, HeaderMap};
use hyper::{Method, Response};
use serde_json::Value;

use super::body::{BODY_MAX, EXPOSITION_MAX, Reading, position};
use super::conversation::{Origin, Question};
use super::fault::Fault;
use super::{Memory, Probe, load};
use crate::base::lock::lock_ignore_poison;
use crate::health::check::{CheckSecrets, ExpectedJsonValue, HttpCheck, HttpMethod, KEY_PLACEHOLDER};
use crate::health::load_source::LoadMetric;
use crate::health::probe_details::ProbeDetail;
use crate::io::clock::since_1970;

/// A server's clock is reported again if its distance from ours has changed by so many seconds.
const SAME_S: u64 = 60;
/// A server's clock is reported again after this time, even if its distance from ours is unchanged.
const AGAIN: Duration = Duration::from_secs(600);

/// Sends the request and judges the response.
pub(super) async fn exchange(
    probe: &Probe<'_>,
    http: &HttpCheck,
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let origin = Origin::of(probe, http.host.as_deref(), http.version)?;
    let mut conversation = origin.open(&probe.deadline, notes).await?;
    let method = match http.method {
        HttpMethod::Get => Method::GET,
        HttpMethod::Head => Method::HEAD,
    };
    let (path, headers) = with_key(http, &probe.aim.check.secrets);
    let question = Question { method, headers: &headers, ..Question::get(&path) };
    let response = conversation.ask(question, &probe.deadline).await?;
    notes.extend(load::from_headers(response.headers()));
    notes.extend(clock(response.headers(), probe.memory));
    judge_head(&response, http)?;
    let mut body = Reading::new(response.into_body(), octets_max(http));
    if let Some(wanted) = &http.body {
        probe.deadline.step("body", body.find(wanted)).await?;
    }
    if !http.json.is_empty() {
        judge_json(probe.deadline.step("body", body.whole()).await?, &http.json)?;
    }
    if let Some(source) = &http.load {
        load::read(probe, source, &mut body, notes).await;
    }
    Ok(())
}

/// The path and the headers with the key in them. In the path it is percent-encoded, so that `&`, `+` and `#` stay a part of it.
fn with_key(http: &HttpCheck, secrets: &CheckSecrets) -> (String, Vec<(String, String)>) {
    let encoded = |key: &str| form_urlencoded::byte_serialize(key.as_bytes()).collect::<String>();
    let path = secrets
        .key
        .as_ref()
        .map_or_else(|| http.path.clone(), |key| http.path.replace(KEY_PLACEHOLDER, &encoded(key)));
    (path, http.headers.iter().map(|(name, value)| (name.clone(), secrets.substitute_key(value))).collect())
}

/// How far the server's clock is ahead of ours, if that has changed or was not reported for a while.
fn clock(headers: &HeaderMap, memory: &Memory) -> Option<ProbeDetail> {
    if headers.contains_key(header::AGE) {
        return None; // From a cache: `Date` is that of the original response.
    }
    let date = headers.get(header::DATE)?.to_str().ok()?;
    let there = httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?;
    let ahead_s = there.as_secs() as i64 - since_1970().as_secs() as i64;
    let (mut last, now) = (lock_ignore_poison(&memory.clock), Instant::now());
    let is_told = |(told_s, at): &(i64, Instant)| {
        told_s.abs_diff(ahead_s) < SAME_S && now.saturating_duration_since(*at) < AGAIN
    };
    if last.as_ref().is_some_and(is_told) {
        return None;
    }
    *last = Some((ahead_s, now));
    Some(ProbeDetail::Clock { ahead_secs: ahead_s })
}

/// How much of the body is read. Prometheus expositions are often longer than other responses.
fn octets_max(http: &HttpCheck) -> usize {
    match http.load.as_ref().map(|source| &source.metric) {
        Some(LoadMetric::Prometheus(_)) => EXPOSITION_MAX,
        _ => BODY_MAX,
    }
}

fn judge_head(response: &Response<Incoming>, http: &HttpCheck) -> Result<(), Fault> {
    let status = response.status().as_u16();
    if !http.status.iter().any(|(first, last)| (*first..=*last).contains(&status)) {
        let (path, wanted) = (&http.path, ranges(&http.status));
        return Err(Fault::at("status", format!("{status} for `{path}`, not {wanted}")));
    }
    for (name, wanted) in &http.expect_headers {
        let mut values = response.headers().get_all(name).iter().peekable();
        if values.peek().is_none() {
            return Err(Fault::at("header", format!("no `{name}`")));
        }
        if !values.any(|value| position(value.as_bytes(), wanted.as_bytes()).is_some()) {
            return Err(Fault::at("header", format!("`{name}` does not contain `{wanted}`")));
        }
    }
    Ok(())
}

/// The accepted status codes in words: `200-299`.
fn ranges(status: &[(u16, u16)]) -> String {
    let range = |(first, last): &(u16, u16)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    status.iter().map(range).collect::<Vec<_>>().join(", ")
}

fn judge_json(body: &[u8], wanted: &[(String, ExpectedJsonValue)]) -> Result<(), Fault> {
    let document: Value =
        serde_json::from_slice(body).map_err(|error| Fault::at("body", format!("not JSON: {error}")))?;
    for (pointer, wanted) in wanted {
        let Some(is) = document.pointer(pointer) else {
            return Err(Fault::at("body", format!("no `{pointer}` in the JSON")));
        };
        if !wanted.matches(is) {
            return Err(Fault::at("body", format!("`{pointer}` is {is}, not {wanted}")));
        }
    }
    Ok(())
}

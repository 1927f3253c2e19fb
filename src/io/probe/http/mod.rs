//! HTTP probes: sends one request and validates the response.

pub(super) mod body;
pub(super) mod client;
mod head_only;
pub(super) mod keep_alive;
pub(super) mod load;
mod load_selector;

use std::time::{Duration, Instant, UNIX_EPOCH};

use hyper::body::Body;
use hyper::header::{self, HeaderMap};
use hyper::{Method, StatusCode, Version};
use serde_json::Value;

use self::body::{BodyReader, MAX_BODY_BYTES, MAX_PROMETHEUS_BODY_BYTES, find_bytes, wait_for_body};
use self::client::{HttpOrigin, ProbeRequest};
use super::error::ProbeError;
use super::secret_key::{headers_with_key, path_with_key};
use super::{ProbeContext, TargetProbeState};
use crate::clock::unix_now;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::{ExpectedJsonValue, HttpCheck, HttpMethod};
use steerdns_core::health::load_source::LoadMetric;
use steerdns_core::health::probe_details::ProbeDetail;

/// A server's clock skew is reported again when it changes by at least this much.
const SKEW_CHANGE_THRESHOLD_SECS: u64 = 60;
/// A server's clock skew is reported again after this time, even if it is unchanged.
const SKEW_REPORT_INTERVAL: Duration = Duration::from_mins(10);

/// Adds any load that the node reports in a header, and the skew of its clock, to `details`.
pub(super) async fn probe_http(
    probe: &ProbeContext<'_>,
    check: &HttpCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let Some(request) = head_only::encode_request(probe, check) else {
        // Boxed, so that other probes do not reserve space for it.
        return Box::pin(probe_with_hyper(probe, check, details)).await;
    };
    let ((status, headers), rest) = head_only::exchange(probe, check, request).await?;
    evaluate_head(probe, check, status, &headers, details)?;
    match rest {
        Some(rest) => Box::pin(wait_for_body(probe, rest.content_length(), rest.skip())).await,
        None => Ok(()),
    }
}

async fn probe_with_hyper(
    probe: &ProbeContext<'_>,
    check: &HttpCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.host.as_deref(), check.version)?;
    let mut connection = origin.connect(&probe.deadline, details).await?;
    let method = match check.method {
        HttpMethod::Get => Method::GET,
        HttpMethod::Head => Method::HEAD,
    };
    let path = path_with_key(&check.path, probe.secrets());
    let headers = headers_with_key(&check.headers, probe.secrets());
    let request = ProbeRequest { method, headers: &headers, ..ProbeRequest::get(&path) };
    let response = connection.send_request(request, &probe.deadline).await?;
    evaluate_head(probe, check, response.status(), response.headers(), details)?;
    let header_load = load::load_from_headers(response.headers());

    let content_length = response.body().size_hint().exact();
    // Any other body ends with its connection, which TLS may report as an error.
    let has_declared_end = content_length.is_some()
        || response.version() == Version::HTTP_2
        || response.headers().contains_key(header::TRANSFER_ENCODING);

    let mut body = BodyReader::from_response(response, max_body_bytes(check));
    if let Some(expected) = &check.body {
        probe.deadline.run_step("body", body.read_until_found(expected)).await?;
    }
    if !check.json.is_empty() {
        validate_json(probe.deadline.run_step("body", body.read_to_end()).await?, &check.json)?;
    }
    if let Some(source) = &check.load {
        // The header's load is reported together with the body's, which would otherwise replace it.
        details.retain(|detail| !matches!(detail, ProbeDetail::Load { .. }));
        let pending = load::PendingLoad::new(
            source,
            probe.spec.full_load,
            header_load,
            body,
            connection,
            &probe.deadline,
        );
        *lock_ignore_poison(&probe.pending_load) = Some(Box::new(pending));
    } else if has_declared_end && check.method == HttpMethod::Get && check.json.is_empty() {
        wait_for_body(probe, content_length, body.skip_rest()).await?;
    }
    Ok(())
}

fn evaluate_head(
    probe: &ProbeContext<'_>,
    check: &HttpCheck,
    status: StatusCode,
    headers: &HeaderMap,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    details.extend(load::load_from_headers(headers).map(|used| ProbeDetail::Load { used }));
    details.extend(measure_clock_skew(headers, probe.target_state));
    validate_status_and_headers(status, headers, check)
}

/// Returns how far the probed server's clock, from its `Date` header, is ahead of ours. Returns `None` for a
/// cached response, or if about the same skew was reported recently.
fn measure_clock_skew(headers: &HeaderMap, target_state: &TargetProbeState) -> Option<ProbeDetail> {
    if headers.contains_key(header::AGE) {
        return None; // A cached response has the `Date` of the original response.
    }
    let date = headers.get(header::DATE)?.to_str().ok()?;
    let server_time = httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?;
    let ahead_secs = server_time.as_secs() as i64 - unix_now().as_secs() as i64;
    let mut last = lock_ignore_poison(&target_state.last_clock_skew);
    let now = Instant::now();
    let is_reported = |(reported_secs, reported_at): &(i64, Instant)| {
        reported_secs.abs_diff(ahead_secs) < SKEW_CHANGE_THRESHOLD_SECS
            && now.saturating_duration_since(*reported_at) < SKEW_REPORT_INTERVAL
    };
    if last.as_ref().is_some_and(is_reported) {
        return None;
    }
    *last = Some((ahead_secs, now));
    Some(ProbeDetail::Clock { ahead_secs })
}

/// The limit is higher if the check reads the load from Prometheus metrics, which are often larger than other
/// responses.
fn max_body_bytes(check: &HttpCheck) -> usize {
    match check.load.as_ref().map(|source| &source.metric) {
        Some(LoadMetric::Prometheus(_)) => MAX_PROMETHEUS_BODY_BYTES,
        _ => MAX_BODY_BYTES,
    }
}

/// Checks that the status is in an accepted range, and that each expected header has a value that contains
/// the expected text.
fn validate_status_and_headers(
    status: StatusCode,
    headers: &HeaderMap,
    check: &HttpCheck,
) -> Result<(), ProbeError> {
    if !check.status.iter().any(|(first, last)| (*first..=*last).contains(&status.as_u16())) {
        let path = &check.path;
        let expected = format_status_ranges(&check.status);
        return Err(ProbeError::http_status(status, format!("for `{path}` (expected {expected})")));
    }
    for (name, expected) in &check.expect_headers {
        let mut values = headers.get_all(name).iter().peekable();
        if values.peek().is_none() {
            return Err(ProbeError::at_layer("header", format!("missing `{name}`")));
        }
        if !values.any(|value| find_bytes(value.as_bytes(), expected.as_bytes()).is_some()) {
            return Err(ProbeError::at_layer("header", format!("`{name}` does not contain `{expected}`")));
        }
    }
    Ok(())
}

/// Formats the accepted status codes, such as `200-299`.
fn format_status_ranges(status: &[(u16, u16)]) -> String {
    let format_range = |(first, last): &(u16, u16)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    status.iter().map(format_range).collect::<Vec<_>>().join(", ")
}

/// Checks that `body` is JSON and has the expected value at each JSON pointer.
fn validate_json(body: &[u8], expected: &[(String, ExpectedJsonValue)]) -> Result<(), ProbeError> {
    let document: Value = serde_json::from_slice(body)
        .map_err(|error| ProbeError::at_layer("body", format!("invalid JSON: {error}")))?;
    for (pointer, expected) in expected {
        let Some(actual) = document.pointer(pointer) else {
            return Err(ProbeError::at_layer("body", format!("`{pointer}` not found in the JSON response")));
        };
        if !expected.matches(actual) {
            return Err(ProbeError::at_layer(
                "body",
                format!("`{pointer}` is {actual} (expected {expected})"),
            ));
        }
    }
    Ok(())
}

//! The control request of FLV and HLS probes. [`held_response`](steerdns_core::health::stream::held_response) has the rules.

use std::pin::pin;

use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::{ProbeError, redact_query_strings, sanitize_line};
use super::http::client::{HttpOrigin, ProbeRequest};
use steerdns_core::health::stream::held_response::{CONTROL_PATH, classify_timeout, control_request_delay};

/// Awaits `request`, which is for the stream at the configured `path` and ends by `deadline`. The control request only
/// changes the cause of a timeout.
pub(super) async fn request_stream<T>(
    probe: &ProbeContext<'_>,
    origin: &HttpOrigin,
    path: &str,
    deadline: &ProbeDeadline,
    request: impl Future<Output = Result<T, ProbeError>>,
) -> Result<T, ProbeError> {
    let mut request = pin!(request);
    let control_status = tokio::select! {
        biased;
        result = &mut request => return result,
        status = send_control_request(probe, origin, deadline) => status,
    };

    match request.await {
        Err(ProbeError::Target(cause)) if deadline.remaining().is_zero() => {
            let path = sanitize_line(&redact_query_strings(path));
            Err(ProbeError::Target(classify_timeout(cause, &path, control_status)))
        }
        other => other,
    }
}

/// Returns the status of the response, if there is one.
async fn send_control_request(
    probe: &ProbeContext<'_>,
    origin: &HttpOrigin,
    deadline: &ProbeDeadline,
) -> Option<u16> {
    deadline.sleep(control_request_delay(deadline.remaining_once_connected())).await;
    if !probe.deadline.is_connected() {
        return None;
    }

    // Boxed, so that other probes do not reserve space for it.
    Box::pin(fetch_control_status(origin, deadline)).await.ok()
}

async fn fetch_control_status(origin: &HttpOrigin, deadline: &ProbeDeadline) -> Result<u16, ProbeError> {
    let mut connection = origin.connect(deadline, &mut Vec::new()).await?;
    let response = connection.send_request(ProbeRequest::get(CONTROL_PATH), deadline).await?;
    Ok(response.status().as_u16())
}

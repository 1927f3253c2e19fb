//! Tells a server that waits for a missing stream from one that hangs.
//!
//! SRS and ZLMediaKit hold back their HTTP response until the stream exists. While a probe waits, it therefore sends a
//! *control request* that no server holds back. Failing open depends on the difference.

use std::time::Duration;

use crate::health::verdict::FailureCause;

pub const CONTROL_PATH: &str = "/";

/// Returns how long a probe with `remaining` time waits before its control request. Healthy nodes have responded by then,
/// and the rest suffices for a new connection to a distant one.
pub fn control_request_delay(remaining: Duration) -> Duration {
    remaining / 3
}

/// Returns the cause for a request for the stream at `path` that has timed out. `control_status` is `None` if the control
/// request got no response either.
pub fn classify_timeout(timeout: FailureCause, path: &str, control_status: Option<u16>) -> FailureCause {
    let is_responding =
        control_status.is_some_and(|code| !FailureCause::http_status(code, "").is_server_error);
    if timeout.layer != "request" || !is_responding {
        return timeout;
    }

    let message =
        format!("{} for `{path}`, although the server responds; the stream may be missing", timeout.message);
    FailureCause::new("media", message)
}

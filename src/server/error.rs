//! The errors and reply channel that all layers share.

use tokio::sync::oneshot;

use steerdns_io::admin::error::AdminError;

/// A message that explains why the server failed to start.
#[derive(Debug, derive_more::Display)]
pub struct StartError(pub String);

/// The message for a request that got no reply because of shutdown.
pub(crate) const SHUTTING_DOWN: &str = "the server is shutting down";

pub(crate) fn shutting_down() -> AdminError {
    AdminError::unavailable(SHUTTING_DOWN)
}

/// Returns the `reply` to a command that was applied, as an error. `state` is `in effect` or `scheduled`.
pub(crate) fn unsaved_change(reply: &str, state: &str, write_error: &str) -> AdminError {
    AdminError::storage(format!(
        "{reply}\nthe change is {state} but could not be saved: {write_error}; the change will be lost if the \
         server restarts before a retry succeeds"
    ))
}

/// The reply channel of a request. It carries the result, or the reason for the rejection.
pub(crate) type ReplySender<T = String, E = AdminError> = oneshot::Sender<Result<T, E>>;

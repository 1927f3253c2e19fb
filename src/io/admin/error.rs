//! The error type of admin requests.

use std::fmt;

/// Why an admin request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminError {
    /// The cause, from which the route derives the HTTP status.
    pub kind: AdminErrorKind,
    /// The message for the operator and the audit log.
    pub message: String,
}

/// The cause of an [`AdminError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminErrorKind {
    /// A parameter is missing or invalid.
    Invalid,
    /// The node, service, record, drill, commit or server that the request names does not exist.
    NotFound,
    /// The server's current state or configuration does not allow the request.
    Conflict,
    /// The request would succeed if the operator confirmed it.
    Unconfirmed,
    /// The server is starting or shutting down, or a peer did not respond. A retry may succeed.
    Unavailable,
    /// The server cannot read or write its own disk. A change may be active without being persisted.
    Storage,
    /// Any other failure of the server, such as a thread that cannot be started.
    Internal,
}

impl AdminError {
    /// Creates an admin API error for a missing or invalid request parameter.
    pub fn invalid(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Invalid, message: message.into() }
    }

    /// Creates an admin API error for a request that names something that does not exist, such as a node,
    /// service or commit.
    pub fn not_found(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::NotFound, message: message.into() }
    }

    /// Creates an admin API error for a request that the server's current state or configuration does not
    /// allow.
    pub fn conflict(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Conflict, message: message.into() }
    }

    /// Creates an admin API error for a request that the operator must confirm.
    pub fn unconfirmed(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Unconfirmed, message: message.into() }
    }

    /// Creates an admin API error for a temporary condition: the server is starting or shutting down, or a
    /// peer did not respond. A retry may succeed.
    pub fn unavailable(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Unavailable, message: message.into() }
    }

    /// Creates an admin API error for a failure to read or write the server's disk. The requested change may
    /// be active without being persisted.
    pub fn storage(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Storage, message: message.into() }
    }

    /// Creates an admin API error for a server failure that has no more specific kind, such as a thread that
    /// cannot be started.
    pub fn internal(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Internal, message: message.into() }
    }
}

impl fmt::Display for AdminError {
    /// Writes the error's message, without its kind.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for AdminError {}

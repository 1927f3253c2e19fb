//! The error type of admin requests.

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{message}")]
pub struct AdminError {
    /// The cause, from which the route derives the HTTP status.
    pub kind: AdminErrorKind,
    /// The message for the operator and the audit log.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminErrorKind {
    /// A known key has a value of the wrong type.
    Malformed,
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
    pub(crate) fn malformed(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Malformed, message: message.into() }
    }

    /// A missing or unknown key is only [invalid](AdminErrorKind::Invalid).
    pub(crate) fn from_parameter_error(prefix: &str, error: &serde_json::Error) -> AdminError {
        let cause = error.to_string();
        let is_about_key = cause.starts_with("missing field") || cause.starts_with("unknown field");
        let kind = if is_about_key { AdminErrorKind::Invalid } else { AdminErrorKind::Malformed };
        AdminError { kind, message: format!("{prefix}{cause}") }
    }

    pub fn invalid(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Invalid, message: message.into() }
    }

    pub fn not_found(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::NotFound, message: message.into() }
    }

    pub fn conflict(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Conflict, message: message.into() }
    }

    /// Creates an admin API error for a request that the operator must confirm.
    pub fn unconfirmed(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Unconfirmed, message: message.into() }
    }

    pub fn unavailable(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Unavailable, message: message.into() }
    }

    pub fn storage(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Storage, message: message.into() }
    }

    pub fn internal(message: impl Into<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Internal, message: message.into() }
    }
}

impl std::error::Error for AdminError {}

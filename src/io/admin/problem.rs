//! HTTP error responses as JSON problem details (RFC 9457).

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;

use super::error::{AdminError, AdminErrorKind};

pub(super) const PROBLEM_MEDIA_TYPE: &str = "application/problem+json";

/// An error response of the admin API, sent as RFC 9457 problem details.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) detail: String,
    needs_confirmation: bool,
    /// An additional response header.
    header: Option<(header::HeaderName, &'static str)>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> ApiError {
        ApiError { status, detail: detail.into(), needs_confirmation: false, header: None }
    }

    /// Replaces any header set earlier.
    pub(crate) fn with_header(self, name: header::HeaderName, value: &'static str) -> ApiError {
        ApiError { header: Some((name, value)), ..self }
    }
}

/// The default status of each error. Clients rely on 422 for every failure except a wrong type, and that of the server's disk.
/// `/readyz`, `GET /drill` and the load routes have their own statuses.
impl From<AdminError> for ApiError {
    fn from(AdminError { kind, message }: AdminError) -> ApiError {
        let status = match kind {
            AdminErrorKind::Malformed => StatusCode::BAD_REQUEST,
            AdminErrorKind::Storage => StatusCode::INTERNAL_SERVER_ERROR,
            AdminErrorKind::Invalid
            | AdminErrorKind::NotFound
            | AdminErrorKind::Conflict
            | AdminErrorKind::Unconfirmed
            | AdminErrorKind::Unavailable
            | AdminErrorKind::Internal => StatusCode::UNPROCESSABLE_ENTITY,
        };
        ApiError { needs_confirmation: kind == AdminErrorKind::Unconfirmed, ..ApiError::new(status, message) }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let ApiError { status, detail, needs_confirmation, header } = self;
        let title = status.canonical_reason().unwrap_or("Error");
        let mut body =
            json!({ "type": "about:blank", "title": title, "status": status.as_u16(), "detail": detail });
        if needs_confirmation {
            body["needs_confirmation"] = true.into();
        }
        let mut response =
            (status, [(header::CONTENT_TYPE, PROBLEM_MEDIA_TYPE)], body.to_string() + "\n").into_response();
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, header::HeaderValue::from_static(value));
        }
        response
    }
}

/// What a client reads from the body of an [`ApiError`].
#[derive(Deserialize)]
pub(super) struct ReceivedProblem {
    pub(super) detail: String,
    #[serde(default)]
    pub(super) needs_confirmation: bool,
}

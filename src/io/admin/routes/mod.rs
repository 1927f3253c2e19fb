//! The routes of the control socket and the admin listener. `openapi.json` documents each one.
//!
//! ```text
//! read       /status /nodes /overrides /explain …    requires ReadAccess
//! write      POST /reload /overrides /rollback …     requires OperatorAccess
//! dashboard  / /map                                  requires ReadAccess
//! actions    /action                                 requires ReadAccess, and to POST an `operate` token in the form
//! events     /events                                 requires ReadAccess
//! series     /series                                 requires ReadAccess
//! load       PUT /load/CLUSTER/NODE                  requires a node's token
//! ```

mod actions;
mod dashboard;
mod events;
mod load;
mod parameters;
mod read;
mod series;
mod write;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use super::backend::SharedBackend;
use super::error::AdminError;
use super::problem::ApiError;

pub(super) const MAX_BODY_BYTES: usize = 64 * 1024;
/// How many requests may read the disk concurrently. A database may be large.
const MAX_CONCURRENT_DISK_READS: usize = 2;
/// The OpenAPI 3.1 description of all routes.
pub(crate) const OPENAPI_SPEC: &str = include_str!("openapi.json");

pub(super) fn build_router(backend: SharedBackend) -> Router {
    let disk_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_DISK_READS));
    Router::new()
        .merge(read::routes(&disk_permits))
        .merge(actions::routes(&disk_permits))
        .merge(dashboard::routes(&disk_permits))
        .merge(events::routes())
        .merge(series::routes())
        .merge(write::routes())
        .merge(load::routes())
        .route("/openapi.json", get(async || read::json_response(OPENAPI_SPEC.to_owned())))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .fallback(handle_not_found)
        .method_not_allowed_fallback(handle_method_not_allowed)
        .layer(map_response(add_nosniff_header))
        .with_state(backend)
}

async fn add_nosniff_header(mut response: Response) -> Response {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Responds with 404 and a list of the valid paths.
async fn handle_not_found(uri: Uri) -> Response {
    let spec: Value = serde_json::from_str(OPENAPI_SPEC).unwrap_or_default();
    let paths: Vec<&str> = spec["paths"].as_object().into_iter().flatten().map(|(path, _)| &**path).collect();
    let message = format!("path `{}` not found; valid paths: {}", uri.path(), paths.join(", "));
    ApiError::new(StatusCode::NOT_FOUND, message).into_response()
}

async fn handle_method_not_allowed(method: Method, uri: Uri) -> ApiError {
    let message = format!("method `{method}` is not allowed for `{}`; see /openapi.json", uri.path());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, message)
}

struct TextBody(String);

impl<S: Send + Sync> FromRequest<S> for TextBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<TextBody, ApiError> {
        let text = String::from_request(request, state).await;
        text.map(TextBody).map_err(|rejection| ApiError::new(rejection.status(), rejection.body_text()))
    }
}

/// Deserializes a URL query string. The first value of a repeated key wins, as in [`query_param`].
fn deserialize_query<T: DeserializeOwned>(query: Option<&str>) -> Result<T, AdminError> {
    let mut params = Map::new();
    for (key, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
        params.entry(key).or_insert_with(|| value.into());
    }
    serde_json::from_value(params.into()).map_err(|error| AdminError::from_parameter_error("", &error))
}

fn query_param(query: Option<&str>, key: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    pairs.find(|(name, _)| name == key).map(|(_, value)| value.into_owned())
}

/// Returns `None` if the key is missing.
fn query_param_u64(query: Option<&str>, key: &str) -> Result<Option<u64>, ApiError> {
    let invalid = |value| {
        ApiError::new(
            StatusCode::BAD_REQUEST,
            format!("invalid `{key}`: expected a non-negative integer, found `{value}`"),
        )
    };
    query_param(query, key).map(|value| value.parse().map_err(|_| invalid(value))).transpose()
}

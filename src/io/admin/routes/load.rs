//! Routes that accept load reports pushed by nodes.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Json;
use axum::routing::{post, put};
use serde_json::{Value, json};

use super::{TextBody, query_param};
use crate::authority::plan::access::AdminRole;
use crate::io::admin::authorization::{AdminPeer, bearer_token};
use crate::io::admin::backend::{AdminBackend, LoadReportError, LoadReporter, PushedLoad};
use crate::io::admin::problem::ApiError;

/// Returns the routes for load reports.
pub(super) fn routes() -> Router<AdminBackend> {
    Router::new().route("/load/{cluster}/{node}", put(put_load)).route("/load/srs", post(post_srs_heartbeat))
}

/// Handles `PUT /load/CLUSTER/NODE`, whose body is JSON such as `{"load": 0.42}`.
async fn put_load(
    State(backend): State<AdminBackend>,
    peer: AdminPeer,
    node: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    TextBody(body): TextBody,
) -> Result<Json<Value>, ApiError> {
    let Path((cluster, node)) =
        node.map_err(|rejection| ApiError::new(rejection.status(), rejection.body_text()))?;
    authorize_push(&backend, &peer, bearer_token(&headers))?;
    let utilization = serde_json::from_str::<Value>(&body).ok().and_then(|body| body["load"].as_f64());
    let hint = "say `{\"load\": 0.42}`: the used share of what the node can carry";
    submit_load(&backend, LoadReporter::Node { cluster, node }, utilization.ok_or(hint))
}

/// Handles an SRS heartbeat (`heartbeat { url http://…/load/srs?token=…; device_id …; summaries on; }`). The
/// node's load is the machine's CPU utilization.
async fn post_srs_heartbeat(
    State(backend): State<AdminBackend>,
    peer: AdminPeer,
    RawQuery(query): RawQuery,
    TextBody(body): TextBody,
) -> Result<Json<Value>, ApiError> {
    authorize_push(&backend, &peer, query_param(query.as_deref(), "token").as_deref())?;
    let body = serde_json::from_str::<Value>(&body).unwrap_or_default();
    let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
    // SRS reports 1.0 when all CPUs are busy.
    let utilization = body["summaries"]["data"]["system"]["cpu_percent"].as_f64();
    let hint = "no `summaries.data.system.cpu_percent`: is `summaries on`?";
    submit_load(&backend, LoadReporter::SrsDevice(text("device_id"), text("ip")), utilization.ok_or(hint))
}

/// Checks that the peer may report load. Host is not checked, because nodes do not know our names.
fn authorize_push(backend: &AdminBackend, peer: &AdminPeer, token: Option<&str>) -> Result<(), ApiError> {
    match peer {
        AdminPeer::ControlSocket(_) => Ok(()),
        AdminPeer::Http(address, _) => {
            backend.authenticator.authorize(AdminRole::Push, token, address.ip()).map(drop)
        }
    }
}

/// Passes a load report to the backend. SRS expects a numeric `code` in the response, where 0 means success.
fn submit_load(
    backend: &AdminBackend,
    reporter: LoadReporter,
    utilization: Result<f64, &str>,
) -> Result<Json<Value>, ApiError> {
    let result = utilization.map_err(|message| LoadReportError::InvalidValue(message.into()));
    let result = result.and_then(|utilization| (backend.report_load)(PushedLoad { reporter, utilization }));
    result.map(|()| Json(json!({ "code": 0 }))).map_err(|error| match error {
        LoadReportError::UnknownNode(message) => ApiError::new(StatusCode::NOT_FOUND, message),
        LoadReportError::BalancingDisabled(message) => ApiError::new(StatusCode::CONFLICT, message),
        LoadReportError::InvalidValue(message) => ApiError::unprocessable_entity(message),
    })
}

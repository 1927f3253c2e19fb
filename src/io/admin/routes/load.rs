//! Routes that accept load reports pushed by nodes.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Json;
use axum::routing::{post, put};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{TextBody, query_param};
use crate::admin::authorization::{AdminPeer, bearer_token};
use crate::admin::backend::SharedBackend;
use crate::admin::error::{AdminError, AdminErrorKind};
use crate::admin::problem::ApiError;
use crate::admin::requests::{LoadReporter, PushedLoad};
use steerdns_core::authority::plan::access::AdminRole;

/// The body of `PUT /load/CLUSTER/NODE`.
#[derive(Deserialize)]
struct LoadBody {
    load: Option<f64>,
}

/// The fields of an SRS heartbeat that are used here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SrsHeartbeat {
    device_id: String,
    ip: String,
    /// A large document in a format that SRS defines.
    summaries: Value,
}

/// The response to a load report. SRS expects a numeric `code`, where 0 means success.
#[derive(Serialize)]
struct LoadAccepted {
    code: u8,
}

pub(super) fn routes() -> Router<SharedBackend> {
    Router::new()
        .route("/load/{cluster}/{node}", put(put_load))
        .route("/load/srs", post(post_srs_heartbeat))
        // `/load/srs/{token}` would hide the nodes of a cluster named `srs`. A token may contain slashes.
        .route("/load/srs/token/{*token}", post(post_srs_heartbeat))
}

/// The body is JSON such as `{"load": 0.42}`, the fraction of the node's capacity that is in use.
async fn put_load(
    State(backend): State<SharedBackend>,
    peer: AdminPeer,
    node: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    TextBody(body): TextBody,
) -> Result<Json<LoadAccepted>, ApiError> {
    let Path((cluster, node)) =
        node.map_err(|rejection| ApiError::new(rejection.status(), rejection.body_text()))?;
    authorize_push(&backend, &peer, bearer_token(&headers))?;
    let hint = "invalid load report: expected a body such as `{\"load\": 0.42}`, where `load` is the \
                fraction of the node's capacity in use";
    let LoadBody { load } = parse_body(&body).map_err(|_| AdminError::malformed(hint))?;
    submit_load(&backend, LoadReporter::Node { cluster, node }, load.ok_or(hint))
}

/// Handles a heartbeat from a node that runs the SRS media server. SRS sends only the path of its heartbeat
/// URL, so a token in the query can come only from a proxy or a script.
async fn post_srs_heartbeat(
    State(backend): State<SharedBackend>,
    peer: AdminPeer,
    path: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
    TextBody(body): TextBody,
) -> Result<Json<LoadAccepted>, ApiError> {
    let token = path.ok().map(|Path(token)| token).or_else(|| query_param(query.as_deref(), "token"));
    let result = submit_srs_heartbeat(&backend, &peer, token.as_deref(), &body);
    // SRS ignores the response, so only the log can show an operator the error.
    if let (Err(error), AdminPeer::Http(client, _)) = (&result, &peer)
        && error.status != StatusCode::TOO_MANY_REQUESTS
    {
        backend.log_rejected_heartbeat(client.ip, &error.detail);
    }
    result
}

fn submit_srs_heartbeat(
    backend: &SharedBackend,
    peer: &AdminPeer,
    token: Option<&str>,
    body: &str,
) -> Result<Json<LoadAccepted>, ApiError> {
    authorize_push(backend, peer, token).map_err(|mut error| {
        if token.is_none() {
            error.detail = "a token with role `push` is required: use the path `/load/srs/token/TOKEN`, \
                            because SRS does not send the query of its heartbeat URL"
                .into();
        }
        error
    })?;
    let SrsHeartbeat { device_id, ip, summaries } =
        parse_body(body).map_err(|error| AdminError::malformed(format!("invalid SRS heartbeat: {error}")))?;
    let utilization = srs_utilization(&summaries);
    let hint =
        "missing `summaries.data.system.cpu_percent`: set `summaries on` in the SRS heartbeat settings";
    submit_load(backend, LoadReporter::SrsDevice(device_id, ip), utilization.ok_or(hint))
}

/// SRS runs on one core, so it is full when either that core (`self`) or the whole machine (`system`) is
/// busy. Despite their names, both values are fractions.
fn srs_utilization(summaries: &Value) -> Option<f64> {
    let cpu_usage = |scope: &str| summaries["data"][scope]["cpu_percent"].as_f64();
    cpu_usage("self").into_iter().chain(cpu_usage("system")).reduce(f64::max)
}

/// A body that is not a JSON object counts as an empty one, which contains no load value.
fn parse_body<T: DeserializeOwned>(body: &str) -> serde_json::Result<T> {
    let object = serde_json::from_str::<Map<String, Value>>(body).unwrap_or_default();
    serde_json::from_value(object.into())
}

/// Requires the control socket, or a `token` with the push role. The Host header is not checked, because
/// nodes do not know this server's host names.
fn authorize_push(backend: &SharedBackend, peer: &AdminPeer, token: Option<&str>) -> Result<(), ApiError> {
    match peer {
        AdminPeer::ControlSocket(_) => Ok(()),
        AdminPeer::Http(client, _) => {
            backend.authenticator().authorize(AdminRole::Push, token, *client).map(drop)
        }
    }
}

/// `utilization` is the fraction of the node's capacity in use, or a message with which to reject the request
/// as invalid.
fn submit_load(
    backend: &SharedBackend,
    reporter: LoadReporter,
    utilization: Result<f64, &str>,
) -> Result<Json<LoadAccepted>, ApiError> {
    let report = PushedLoad { reporter, utilization: utilization.map_err(AdminError::invalid)? };
    backend.report_load(&report).map_err(|error| match error.kind {
        AdminErrorKind::NotFound => ApiError::new(StatusCode::NOT_FOUND, error.message),
        AdminErrorKind::Conflict => ApiError::new(StatusCode::CONFLICT, error.message),
        _ => error.into(),
    })?;
    Ok(Json(LoadAccepted { code: 0 }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn srs_is_as_loaded_as_its_core_or_its_machine() {
        let utilization = |process: f64, machine: f64| {
            let data = json!({ "self": { "cpu_percent": process }, "system": { "cpu_percent": machine } });
            srs_utilization(&json!({ "data": data }))
        };
        assert_eq!(utilization(0.98, 0.07), Some(0.98));
        assert_eq!(utilization(0.05, 0.9), Some(0.9));
        assert_eq!(srs_utilization(&Value::Null), None);
    }
}

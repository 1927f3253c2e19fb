//! Routes that read the server's state.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{deserialize_query, query_param, query_param_u64};
use crate::admin::authorization::ReadAccess;
use crate::admin::backend::SharedBackend;
use crate::admin::background::{ResponseCoalescer, run_in_background};
use crate::admin::error::AdminError;
use crate::admin::explain_request::ExplainRequest;
use crate::admin::problem::ApiError;
use crate::admin::requests::{HistoryRequest, RecordQuery};
use crate::admin::responses::DrillStatus;
use steerdns_core::base::metrics::Exposition;
use steerdns_core::base::time::{duration_to_millis, parse_rfc3339};
use steerdns_core::observability::history::entry::HistoryPage;
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::status::node_survey::PendingNode;

/// How many audit log entries are returned by default.
const DEFAULT_AUDIT_ENTRIES: u64 = 100;
/// How many requests that query peers are served concurrently. They have separate permits because another server may take
/// seconds to respond.
const MAX_CONCURRENT_PEER_READS: usize = 8;
/// How many requests for `/live-state` are served concurrently. Each briefly occupies the task that applies
/// health check results, so they must not queue up there.
const MAX_CONCURRENT_LIVE_STATE_READS: usize = 1;

/// What the requests of one listener share.
struct ReadState {
    coalescer: Arc<ResponseCoalescer>,
    /// Limits how many requests read the disk concurrently.
    disk_permits: Arc<Semaphore>,
    peer_permits: Semaphore,
    live_state_permits: Semaphore,
}

pub(super) fn routes(disk_permits: &Arc<Semaphore>) -> Router<SharedBackend> {
    let state = ReadState {
        coalescer: Arc::default(),
        disk_permits: Arc::clone(disk_permits),
        peer_permits: Semaphore::new(MAX_CONCURRENT_PEER_READS),
        live_state_permits: Semaphore::new(MAX_CONCURRENT_LIVE_STATE_READS),
    };
    Router::new()
        .route("/metrics", get(get_metrics))
        .route("/status", get(get_status))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(get_readiness))
        .route("/nodes", get(get_nodes))
        .route("/nodes/pending", get(get_pending_nodes))
        .route("/overrides", get(get_overrides))
        .route("/drill", get(get_drill))
        .route("/live-state", get(get_live_state))
        .route("/plan", get(get_plan))
        .route("/explain", get(get_explanation))
        .route("/audit", get(get_audit_log))
        .route("/records", get(get_dynamic_records))
        .route("/history", get(get_history))
        .layer(Extension(Arc::new(state)))
}

pub(super) fn json_response(text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text.into()).into_response()
}

/// Returns an empty body if serialization fails.
fn serialize_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

async fn get_metrics(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    let text = state.coalescer.get_or_build("metrics", move || backend.metrics().into_text().into()).await?;
    Ok(([(header::CONTENT_TYPE, Exposition::MEDIA_TYPE)], Body::from(text)).into_response())
}

async fn get_status(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    state.coalescer.get_or_build("status", move || serialize_json(&backend.status())).await.map(json_response)
}

async fn get_plan(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    state.coalescer.get_or_build("plan", move || serialize_json(&backend.plan())).await.map(json_response)
}

/// Handles `GET /readyz`, the readiness probe. It only reveals whether the server is starting, withdrawn or
/// stopping, so it needs no authorization: a kubelet sends neither an allowed Host name nor a token.
async fn get_readiness(State(backend): State<SharedBackend>) -> Result<&'static str, ApiError> {
    backend
        .check_ready()
        .map(|()| "ok\n")
        .map_err(|error| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.message))
}

async fn get_nodes(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    let target = query_param(query.as_deref(), "target");
    let body = state
        .coalescer
        .build_unshared(move || backend.nodes(target.as_deref()).map(|nodes| serialize_json(&nodes)))
        .await?;
    body.map(json_response).map_err(ApiError::from)
}

async fn get_pending_nodes(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Json<Vec<PendingNode>>, ApiError> {
    let query = query.as_deref();
    let (Some(target), Some(within_ms)) =
        (query_param(query, "target"), query_param_u64(query, "within_ms")?)
    else {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "`target` and `within_ms` are required"));
    };

    let _permit = state.peer_permits.acquire().await;
    backend.pending_nodes(&target, Duration::from_millis(within_ms)).await.map(Json).map_err(ApiError::from)
}

async fn get_overrides(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    state.coalescer.build_unshared(move || serialize_json(&backend.overrides())).await.map(json_response)
}

async fn get_drill(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
) -> Result<Json<DrillStatus>, ApiError> {
    let id = query_param_u64(query.as_deref(), "id")?;
    backend
        .poll_drill(id)
        .await
        .map(Json)
        .map_err(|error| ApiError::new(StatusCode::NOT_FOUND, error.message))
}

async fn get_live_state(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    let _permit = state.live_state_permits.acquire().await;
    let live_state = backend.live_state().await?;
    run_in_background(move || serialize_json(&live_state)).await.map(json_response)
}

async fn get_explanation(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    let request =
        ExplainRequest::from_query_string(&query.unwrap_or_default()).map_err(AdminError::invalid)?;
    let is_json = request.json;
    let body = run_with_permit(&state.disk_permits, move || {
        Ok(request.format_explanation(&backend.explain(&request)?))
    })
    .await?;
    Ok(if is_json { json_response(body) } else { body.into_response() })
}

/// Returns the newest audit log entries as JSON. The `last` query parameter says how many.
async fn get_audit_log(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Json<Vec<Value>>, ApiError> {
    let count = query_param_u64(query.as_deref(), "last")?.unwrap_or(DEFAULT_AUDIT_ENTRIES);
    run_with_permit(&state.disk_permits, move || {
        backend.audit_entries(usize::try_from(count).unwrap_or(usize::MAX))
    })
    .await
    .map(Json)
}

async fn get_dynamic_records(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Response, ApiError> {
    let query: RecordQuery = deserialize_query(query.as_deref())?;
    run_with_permit(&state.disk_permits, move || Ok(serialize_json(&backend.dynamic_records(&query)?)))
        .await
        .map(json_response)
}

/// `since` and `until` are RFC 3339 times, `from` is the page cursor, and `server` selects a fleet member.
async fn get_history(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ReadState>>,
) -> Result<Json<HistoryPage>, ApiError> {
    let query = query.as_deref();
    let time_param = |key: &str| {
        let invalid = |text| {
            ApiError::new(
                StatusCode::BAD_REQUEST,
                format!("invalid `{key}`: expected an RFC 3339 timestamp, found `{text}`"),
            )
        };
        query_param(query, key)
            .map(|text| parse_rfc3339(&text).map(duration_to_millis).ok_or_else(|| invalid(text)))
            .transpose()
    };
    let period = ReportPeriod {
        since_ms: time_param("since")?.unwrap_or(0),
        until_ms: time_param("until")?.unwrap_or(u64::MAX),
    };
    let request = HistoryRequest {
        server: query_param(query, "server"),
        period,
        cursor: query_param_u64(query, "from")?.unwrap_or(0),
    };
    let _permit = state.peer_permits.acquire().await;
    backend.history(request).await.map(Json).map_err(ApiError::from)
}

/// Waits for one of `disk_permits`, then runs slow `work` on a background thread.
pub(super) async fn run_with_permit<T: Send + 'static>(
    disk_permits: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, AdminError> + Send + 'static,
) -> Result<T, ApiError> {
    let permit = Arc::clone(disk_permits).acquire_owned().await;
    let result = run_in_background(move || {
        let result = work();
        drop(permit);
        result
    });
    result.await?.map_err(ApiError::from)
}

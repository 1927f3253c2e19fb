//! Routes for the dashboard (`/`) and for the map of which cluster serves which locations (`/map`).

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::header;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Extension, Router};
use tokio::sync::Semaphore;

use super::query_param;
use super::read::run_with_permit;
use crate::admin::authorization::{ReadAccess, add_login_prompt};
use crate::admin::backend::SharedBackend;
use crate::admin::dashboard::{
    CSP, DashboardData, DashboardParams, MAX_DASHBOARD_EVENTS, RecordedData, SCRIPT, STYLESHEET,
    render_dashboard,
};
use crate::admin::explain_request::ExplainRequest;
use crate::admin::problem::ApiError;
use crate::admin::requests::MapRequest;
use crate::clock::unix_now;
use steerdns_core::authority::impact::coverage_map::CoverageMap;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::explain::AnswerExplanation;

/// `disk_permits` limits how many requests read the disk concurrently.
pub(super) fn routes(disk_permits: &Arc<Semaphore>) -> Router<SharedBackend> {
    let style = async || ([(header::CONTENT_TYPE, "text/css; charset=utf-8")], STYLESHEET);
    let script = async || ([(header::CONTENT_TYPE, "text/javascript; charset=utf-8")], SCRIPT);
    Router::new()
        .route("/", get(get_dashboard))
        .route("/page.css", get(style))
        .route("/page.js", get(script))
        .route("/map", get(get_map))
        .layer(Extension(Arc::clone(disk_permits)))
}

async fn get_map(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(disk_permits): Extension<Arc<Semaphore>>,
) -> Result<Json<CoverageMap>, ApiError> {
    let value = |key: &str| query_param(query.as_deref(), key).filter(|value| !value.is_empty());
    let request = MapRequest { service: value("name"), rtype: value("type") };
    run_with_permit(&disk_permits, move || backend.routing_map(&request)).await.map(Json)
}

async fn get_dashboard(
    access: Result<ReadAccess, ApiError>,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(disk_permits): Extension<Arc<Semaphore>>,
) -> Result<Response, ApiError> {
    access.map_err(add_login_prompt)?;
    let params = DashboardParams::parse(&query.unwrap_or_default());
    let drill = backend.poll_drill(None).await.ok();
    let data = run_with_permit(&disk_permits, move || {
        let has_lookup = !params.get("name").is_empty();
        let explanation = has_lookup.then(|| explain_lookup(&backend, &params));
        let events = backend.events().recent_events(MAX_DASHBOARD_EVENTS);
        Ok(DashboardData {
            map: backend.routing_map(&params.map_request()).map_err(|error| error.message),
            explanation,
            status: backend.status(),
            events: events.iter().filter_map(|event| serde_json::from_str(&event.json).ok()).collect(),
            recorded: RecordedData::collect(&*backend, &params)?,
            drill,
            timestamp: format_rfc3339(unix_now()),
            params,
            has_operate_token: backend.authenticator().has_operate_token(),
        })
    });
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    // Rendering the graphs takes too long for the thread that also handles operators' commands.
    let data = data.await?;
    let page = run_with_permit(&disk_permits, move || Ok(render_dashboard(&data).into_string())).await?;
    Ok((headers, page).into_response())
}

/// Returns what `/explain` responds for the name entered on the dashboard, or the error message to show.
fn explain_lookup(backend: &SharedBackend, params: &DashboardParams) -> Result<AnswerExplanation, String> {
    let request = ExplainRequest::from_query_string(&params.explain_query())?;
    backend.explain(&request).map_err(|error| error.message)
}

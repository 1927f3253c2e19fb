//! The route that returns the time series behind the dashboard's graphs.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use tokio::sync::Semaphore;

use super::query_param;
use super::read::{json_response, run_with_permit};
use crate::admin::authorization::ReadAccess;
use crate::admin::backend::SharedBackend;
use crate::admin::error::AdminError;
use crate::admin::problem::ApiError;
use steerdns_core::observability::series::store::SeriesRange;
use steerdns_core::observability::series::view::{SeriesRequest, SeriesView};

/// How many responses are built concurrently. Each takes several megabytes if there are hundreds of clusters.
const MAX_CONCURRENT_RESPONSES: usize = 2;

pub(super) fn routes() -> Router<SharedBackend> {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_RESPONSES));
    Router::new().route("/series", get(get_series)).layer(Extension(permits))
}

async fn get_series(
    _: ReadAccess,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(permits): Extension<Arc<Semaphore>>,
) -> Result<Response, ApiError> {
    let range = match query_param(query.as_deref(), "range") {
        None => SeriesRange::default(),
        Some(name) => SeriesRange::parse(&name).ok_or_else(|| {
            AdminError::invalid(format!("invalid `range`: expected `hour`, `day` or `week`, found `{name}`"))
        })?,
    };
    let request = SeriesRequest { range, cluster: query_param(query.as_deref(), "cluster") };
    run_with_permit(&permits, move || Ok(find_series(&backend, &request)?.to_json())).await.map(json_response)
}

/// The name of a site selects all of its parts.
fn find_series(backend: &SharedBackend, request: &SeriesRequest) -> Result<SeriesView, AdminError> {
    let Some(name) = request.cluster.as_deref() else { return backend.series(request) };
    let mut parts = backend.status().clusters;
    parts.retain(|cluster| *cluster.site == *name && *cluster.cluster != *name);
    if parts.is_empty() {
        return backend.series(request);
    }

    let mut view = backend.series(&SeriesRequest { range: request.range, cluster: None })?;
    // The site has data under its own name from before it was split.
    view.clusters
        .retain(|series| *series.cluster == *name || parts.iter().any(|part| part.cluster == series.cluster));
    Ok(view)
}

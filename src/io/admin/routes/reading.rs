//! Routes that read the state of the server.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{asked, number};
use crate::base::metrics::Exposition;
use crate::insight::alert::message::parse_rfc3339;
use crate::insight::history::period::{ReportPeriod, saturating_millis};
use crate::io::admin::aside::{Shelf, aside};
use crate::io::admin::caller::Reader;
use crate::io::admin::desk::{Desk, HistoryOf};
use crate::io::admin::problem::Problem;

/// How many entries of the audit log are sent by default.
const CHANGES: u64 = 100;
/// How many pages of histories are read at a time. They have permits of their own, since another server may take seconds to reply.
const PAGES_MAX: usize = 8;

/// `disk` limits how many requests read the disk at a time.
pub(super) fn routes(disk: &Arc<Semaphore>) -> Router<Desk> {
    let (disk, again, third) = (Arc::clone(disk), Arc::clone(disk), Arc::clone(disk));
    let (shelf, pages) = (Arc::<Shelf>::default(), Arc::new(Semaphore::new(PAGES_MAX)));
    let of = || Arc::clone(&shelf);
    let (metered, stated, planned, listed, said) = (of(), of(), of(), of(), of());
    Router::new()
        .route("/metrics", get(move |by: Reader, desk| metrics(by, desk, metered)))
        .route("/status", get(move |by: Reader, desk| status(by, desk, stated)))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/nodes", get(move |by: Reader, desk, query| nodes(by, desk, query, listed)))
        .route("/overrides", get(move |by: Reader, desk| overrides(by, desk, said)))
        .route("/drill", get(drill))
        .route("/plan", get(move |by: Reader, desk| plan(by, desk, planned)))
        .route("/explain", get(move |by: Reader, desk, query| explain(by, desk, query, disk)))
        .route("/audit", get(move |by: Reader, desk, query| audit(by, desk, query, again)))
        .route("/records", get(move |by: Reader, desk, query| records(by, desk, query, third)))
        .route("/history", get(move |by: Reader, desk, query| history(by, desk, query, pages)))
}

/// A response with this JSON text.
pub(super) fn json(text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text.into()).into_response()
}

fn octets(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

async fn metrics(_: Reader, State(desk): State<Desk>, shelf: Arc<Shelf>) -> Result<Response, Problem> {
    let text = shelf.get("metrics", move || (desk.metrics)().into_text().into()).await?;
    Ok(([(header::CONTENT_TYPE, Exposition::MEDIA_TYPE)], Body::from(text)).into_response())
}

async fn status(_: Reader, State(desk): State<Desk>, shelf: Arc<Shelf>) -> Result<Response, Problem> {
    shelf.get("status", move || octets(&(desk.status)())).await.map(json)
}

async fn plan(_: Reader, State(desk): State<Desk>, shelf: Arc<Shelf>) -> Result<Response, Problem> {
    shelf.get("plan", move || octets(&(desk.plan)())).await.map(json)
}

/// `/readyz` reveals only whether the first probes have ended, so everybody may ask: a kubelet has neither one of our
/// names nor a token.
async fn ready(State(desk): State<Desk>) -> Result<&'static str, Problem> {
    (desk.ready)().map(|()| "ok\n").map_err(|why| Problem::new(StatusCode::SERVICE_UNAVAILABLE, why))
}

async fn nodes(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    shelf: Arc<Shelf>,
) -> Result<Response, Problem> {
    let target = asked(query.as_deref(), "target");
    let told = shelf.alone(move || (desk.nodes)(target).map(|nodes| octets(&nodes))).await?;
    told.map(json).map_err(Problem::refused)
}

async fn overrides(_: Reader, State(desk): State<Desk>, shelf: Arc<Shelf>) -> Result<Response, Problem> {
    shelf.alone(move || octets(&(desk.overrides)())).await.map(json)
}

async fn drill(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Problem> {
    let id = number(query.as_deref(), "id")?;
    (desk.drill)(id).await.map(Json).map_err(|why| Problem::new(StatusCode::NOT_FOUND, why))
}

async fn explain(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    disk: Arc<Semaphore>,
) -> Result<Response, Problem> {
    let query = query.unwrap_or_default();
    let is_text = asked(Some(&query), "format").as_deref() == Some("text");
    let told = beside(&disk, move || (desk.explain)(query)).await?;
    Ok(if is_text { told.into_response() } else { json(told) })
}

async fn audit(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    disk: Arc<Semaphore>,
) -> Result<Json<Value>, Problem> {
    let last = number(query.as_deref(), "last")?.unwrap_or(CHANGES);
    beside(&disk, move || (desk.audit)(usize::try_from(last).unwrap_or(usize::MAX))).await.map(Json)
}

async fn records(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    disk: Arc<Semaphore>,
) -> Result<Response, Problem> {
    beside(&disk, move || (desk.records)(query.unwrap_or_default())).await.map(json)
}

async fn history(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    pages: Arc<Semaphore>,
) -> Result<Json<Value>, Problem> {
    let query = query.as_deref();
    let time = |key: &str| {
        let wrong = |text| {
            Problem::new(
                StatusCode::BAD_REQUEST,
                format!("`{key}` must be a time as in RFC 3339, is `{text}`"),
            )
        };
        asked(query, key)
            .map(|text| parse_rfc3339(&text).map(saturating_millis).ok_or_else(|| wrong(text)))
            .transpose()
    };
    let period =
        ReportPeriod { since_ms: time("since")?.unwrap_or(0), until_ms: time("until")?.unwrap_or(u64::MAX) };
    let wanted =
        HistoryOf { server: asked(query, "server"), period, from: number(query, "from")?.unwrap_or(0) };
    let _permit = pages.acquire().await;
    (desk.history)(wanted).await.map(Json).map_err(Problem::refused)
}

/// Waits for a permit of `disk`, and runs work that may take long on a thread of its own.
pub(super) async fn beside<T: Send + 'static>(
    disk: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Problem> {
    let seat = Arc::clone(disk).acquire_owned().await;
    let done = aside(move || {
        let done = work();
        drop(seat);
        done
    });
    done.await?.map_err(Problem::refused)
}

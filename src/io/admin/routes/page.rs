//! `/`: the operator's page; `/map`: which cluster serves which places of the world.

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use tokio::sync::Semaphore;

use super::asked;
use super::reading::beside;
use crate::insight::alert::message::format_rfc3339;
use crate::io::admin::caller::Reader;
use crate::io::admin::desk::{Desk, MapOf};
use crate::io::admin::page::{Asked, EVENTS, POLICY, SCRIPT, STYLE, View, page};
use crate::io::admin::problem::Problem;
use crate::io::clock::since_1970;
use crate::serving::impact::coverage_map::CoverageMap;

/// `disk` limits how many requests read the disk at a time.
pub(super) fn routes(disk: &Arc<Semaphore>) -> Router<Desk> {
    let (disk, again) = (Arc::clone(disk), Arc::clone(disk));
    let style = async || ([(header::CONTENT_TYPE, "text/css; charset=utf-8")], STYLE);
    let script = async || ([(header::CONTENT_TYPE, "text/javascript; charset=utf-8")], SCRIPT);
    Router::new()
        .route("/", get(move |by, desk, query| whole(by, desk, query, disk)))
        .route("/page.css", get(style))
        .route("/page.js", get(script))
        .route("/map", get(move |by, desk, query| map(by, desk, query, again)))
}

async fn map(
    _: Reader,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    disk: Arc<Semaphore>,
) -> Result<Json<CoverageMap>, Problem> {
    let value = |key: &str| asked(query.as_deref(), key).filter(|value| !value.is_empty());
    let of = MapOf { service: value("name"), rtype: value("type") };
    beside(&disk, move || (desk.map)(of)).await.map(Json)
}

async fn whole(
    reader: Result<Reader, Problem>,
    State(desk): State<Desk>,
    RawQuery(query): RawQuery,
    disk: Arc<Semaphore>,
) -> Result<Response, Problem> {
    // At this challenge, a browser asks its user for the token, and sends it with all requests of the page.
    reader.map_err(|problem| match problem.status {
        StatusCode::UNAUTHORIZED => {
            problem.with(header::WWW_AUTHENTICATE, "Basic realm=\"steerdns: the token is the password\"")
        }
        _ => problem,
    })?;
    let query = query.unwrap_or_default();
    let value = |key: &str| asked(Some(&query), key).unwrap_or_default().trim().to_owned();
    let asked =
        Asked { name: value("name"), client: value("client"), rtype: value("type"), map: value("map") };
    let drill = (desk.drill)(None).await.ok();
    let view = beside(&disk, move || {
        let explained = (!asked.name.is_empty()).then(|| (desk.explain)(asked.question()));
        let events = desk.events.last(EVENTS);
        Ok(View {
            map: (desk.map)(asked.map_of()),
            explained: explained.map(|told| told.map(|text| serde_json::from_str(&text).unwrap_or_default())),
            status: (desk.status)(),
            events: events.iter().filter_map(|event| serde_json::from_str(&event.json).ok()).collect(),
            drill,
            at: format_rfc3339(since_1970()),
            asked,
        })
    });
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, page(&view.await?).into_string()).into_response())
}

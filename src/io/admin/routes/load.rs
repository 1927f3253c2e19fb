//! The load that nodes report by themselves.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Json;
use axum::routing::{post, put};
use serde_json::{Value, json};

use super::{Body, asked};
use crate::io::admin::caller::{Peer, bearer};
use crate::io::admin::desk::{Desk, Push, Refused, Whose};
use crate::io::admin::problem::Problem;
use crate::serving::plan::access::AdminRole;

pub(super) fn routes() -> Router<Desk> {
    Router::new().route("/load/{cluster}/{node}", put(push)).route("/load/srs", post(heartbeat))
}

async fn push(
    State(desk): State<Desk>,
    peer: Peer,
    node: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    Body(body): Body,
) -> Result<Json<Value>, Problem> {
    let Path((cluster, node)) = node.map_err(|wrong| Problem::new(wrong.status(), wrong.body_text()))?;
    admit(&desk, &peer, bearer(&headers))?;
    let used = serde_json::from_str::<Value>(&body).ok().and_then(|body| body["load"].as_f64());
    let nonsense = "say `{\"load\": 0.42}`: the used share of what the node can carry";
    taken(&desk, Whose::Node { cluster, node }, used.ok_or(nonsense))
}

/// The heartbeat of an SRS (`heartbeat { url http://…/load/srs?token=…; device_id …; summaries on; }`). Its load is that of the machine's
/// processors.
async fn heartbeat(
    State(desk): State<Desk>,
    peer: Peer,
    RawQuery(query): RawQuery,
    Body(body): Body,
) -> Result<Json<Value>, Problem> {
    admit(&desk, &peer, asked(query.as_deref(), "token").as_deref())?;
    let body = serde_json::from_str::<Value>(&body).unwrap_or_default();
    let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
    // SRS counts 1.0 as all processors.
    let used = body["summaries"]["data"]["system"]["cpu_percent"].as_f64();
    let nonsense = "no `summaries.data.system.cpu_percent`: is `summaries on`?";
    taken(&desk, Whose::Device(text("device_id"), text("ip")), used.ok_or(nonsense))
}

/// Admits whoever has the token, whatever the Host of the request: a node knows none of our names.
fn admit(desk: &Desk, peer: &Peer, token: Option<&str>) -> Result<(), Problem> {
    match peer {
        Peer::Process(_) => Ok(()),
        Peer::Client(address, _) => desk.guard.admit(AdminRole::Push, token, address.ip()).map(drop),
    }
}

/// Hands the load over. SRS wants a number in the reply: 0 is success.
fn taken(desk: &Desk, whose: Whose, used: Result<f64, &str>) -> Result<Json<Value>, Problem> {
    let pushed = used.map_err(|what| Refused::Nonsense(what.into()));
    let pushed = pushed.and_then(|used| (desk.push)(Push { whose, used }));
    pushed.map(|()| Json(json!({ "code": 0 }))).map_err(|refused| match refused {
        Refused::Unknown(what) => Problem::new(StatusCode::NOT_FOUND, what),
        Refused::Unused(what) => Problem::new(StatusCode::CONFLICT, what),
        Refused::Nonsense(what) => Problem::refused(what),
    })
}

//! Routes that change the server's state, which require operator access.

use axum::Router;
use axum::extract::{FromRequest, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::response::Json;
use axum::routing::{MethodRouter, delete, post};
use serde_json::{Map, Value};

use super::TextBody;
use crate::io::admin::authorization::OperatorAccess;
use crate::io::admin::backend::{AdminAction, AdminBackend, ChangeRequest};
use crate::io::admin::problem::ApiError;

/// Returns the routes that change the server's state.
pub(super) fn routes() -> Router<AdminBackend> {
    Router::new()
        .route("/reload", post_action(AdminAction::Reload))
        .route(
            "/overrides",
            post_action(AdminAction::SetOverride).merge(delete_action(AdminAction::ClearOverride)),
        )
        .route(
            "/challenges",
            post_action(AdminAction::AddChallenge).merge(delete_action(AdminAction::RemoveChallenge)),
        )
        .route("/rollback", post_action(AdminAction::Rollback))
        .route("/records", delete_action(AdminAction::DeleteRecords))
        .route("/fleet/remove", post_action(AdminAction::RemoveServer))
        .route("/drill", post_action(AdminAction::StartDrill).merge(delete_action(AdminAction::EndDrill)))
}

/// Returns a POST route that performs `action` with parameters from the JSON body.
fn post_action(action: AdminAction) -> MethodRouter<AdminBackend> {
    post(move |operator: OperatorAccess, backend, JsonParams(params)| {
        handle_change(action, operator, backend, params)
    })
}

/// Returns a DELETE route that performs `action` with parameters from the query string.
fn delete_action(action: AdminAction) -> MethodRouter<AdminBackend> {
    delete(move |operator: OperatorAccess, backend, query| {
        handle_change(action, operator, backend, parse_query_params(query))
    })
}

/// Performs `action` on behalf of an operator. Overwrites the `who` parameter with the operator's full
/// identity.
async fn handle_change(
    action: AdminAction,
    operator: OperatorAccess,
    State(backend): State<AdminBackend>,
    mut params: Map<String, Value>,
) -> Result<Json<Value>, ApiError> {
    let actor = operator.actor(params.get("who").and_then(Value::as_str));
    params.insert("who".into(), actor.name.clone().into());
    (backend.apply_change)(ChangeRequest { action, params: params.into() }, actor)
        .await
        .map(Json)
        .map_err(ApiError::unprocessable_entity)
}

/// Parses a URL query string into a JSON object.
fn parse_query_params(RawQuery(query): RawQuery) -> Map<String, Value> {
    let pairs = form_urlencoded::parse(query.as_deref().unwrap_or_default().as_bytes());
    pairs.map(|(key, value)| (key.into_owned(), value.into_owned().into())).collect()
}

/// An extractor for a request body that is a JSON object or empty.
struct JsonParams(Map<String, Value>);

impl<S: Send + Sync> FromRequest<S> for JsonParams {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<JsonParams, ApiError> {
        let TextBody(text) = TextBody::from_request(request, state).await?;
        if text.trim().is_empty() {
            return Ok(JsonParams(Map::new()));
        }
        let invalid_json =
            |error| ApiError::new(StatusCode::BAD_REQUEST, format!("the body is no JSON object: {error}"));
        serde_json::from_str(&text).map(JsonParams).map_err(invalid_json)
    }
}

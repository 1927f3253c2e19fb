//! Routes that change the server's state, which require operator access.

use axum::Router;
use axum::extract::{FromRequest, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::response::Json;
use axum::routing::{MethodRouter, delete, post};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::TextBody;
use crate::admin::authorization::{OperatorAccess, ReadAccess};
use crate::admin::backend::{AuditContext, SharedBackend};
use crate::admin::error::AdminError;
use crate::admin::problem::ApiError;
use crate::admin::requests::{ChangeRequest, ClearOverrideRequest};
use crate::admin::responses::{ChangeResponse, ReplaceStatus};

/// Deserializes the parameters of one route. It may rewrite them into the form that the audit log records.
type RequestParser = fn(&mut Value) -> Result<ChangeRequest, MalformedRequest>;

/// A request whose parameters do not fit its route.
#[derive(Debug)]
struct MalformedRequest {
    error: AdminError,
    /// The action to record in the audit log, or `None` if the request is not audited.
    audit_action: Option<&'static str>,
}

/// Returns the admin API's HTTP routes that change the server's state, such as `/reload`, `/overrides` and
/// `/rollback`.
pub(super) fn routes() -> Router<SharedBackend> {
    Router::new()
        .route("/reload", post_change(parse_reload))
        .route("/replace", post(post_replace).get(get_replace))
        .route("/overrides", post_change(parse_override).merge(delete_change(parse_clear_override)))
        .route("/challenges", post_change(parse_challenge).merge(delete_change(parse_remove_challenge)))
        .route("/rollback", post_change(parse_rollback))
        .route("/withdrawal", post_change(parse_withdraw).merge(delete_change(parse_announce)))
        .route("/records", delete_change(parse_delete_records))
        .route("/fleet/remove", post_change(parse_remove_server))
        .route("/drill", post_change(parse_start_drill).merge(delete_change(parse_stop_drill)))
}

/// Returns a POST route that applies an operator's change. `parse` converts the JSON body to the change
/// request.
fn post_change(parse: RequestParser) -> MethodRouter<SharedBackend> {
    post(move |operator: OperatorAccess, backend, JsonParams(params)| {
        handle_change(parse, operator, backend, params)
    })
}

/// Returns a DELETE route that applies an operator's change. `parse` converts the query parameters to the
/// change request.
fn delete_change(parse: RequestParser) -> MethodRouter<SharedBackend> {
    delete(move |operator: OperatorAccess, backend, query| {
        handle_change(parse, operator, backend, parse_query_params(query))
    })
}

/// Handles an admin API request that changes the server's state, such as a reload or an override, and responds
/// with JSON. `parse` converts `params` to the change request.
async fn handle_change(
    parse: RequestParser,
    operator: OperatorAccess,
    State(backend): State<SharedBackend>,
    params: Map<String, Value>,
) -> Result<Json<ChangeResponse>, ApiError> {
    Ok(Json(execute_change(parse, operator, backend, params).await?))
}

/// Sets or clears an override exactly as `POST /overrides` does with the body `params`, except that clearing
/// also requires a reason. This is how the dashboard makes changes.
pub(super) async fn execute_override_with_reason(
    operator: OperatorAccess,
    backend: SharedBackend,
    params: Map<String, Value>,
) -> Result<ChangeResponse, AdminError> {
    execute_change(parse_override_with_reason, operator, backend, params).await
}

/// Converts `params` to an operator's change request with `parse`, applies it, and records it in the audit log.
/// Overwrites the `who` parameter with the operator's full identity.
async fn execute_change(
    parse: RequestParser,
    operator: OperatorAccess,
    backend: SharedBackend,
    mut params: Map<String, Value>,
) -> Result<ChangeResponse, AdminError> {
    let actor = operator.actor(params.get("who").and_then(Value::as_str));
    params.insert("who".into(), actor.name.clone().into());
    let mut audit = AuditContext { actor, params: params.into() };
    match parse(&mut audit.params) {
        Ok(request) => backend.apply_change(request, audit).await,
        Err(MalformedRequest { error, audit_action }) => {
            if let Some(action) = audit_action {
                backend.audit_malformed_change(action, audit, &error).await;
            }
            Err(error)
        }
    }
}

/// Handles `POST /replace`: starts a handover to a new server process. Only local users may do that, because
/// it runs a program.
async fn post_replace(
    operator: OperatorAccess,
    backend: State<SharedBackend>,
    JsonParams(params): JsonParams,
) -> Result<Json<ChangeResponse>, ApiError> {
    operator.require_control_socket()?;
    handle_change(parse_replace, operator, backend, params).await
}

/// Handles `GET /replace`: returns the state of the current or latest handover to a new server process.
async fn get_replace(_: ReadAccess, State(backend): State<SharedBackend>) -> Json<ReplaceStatus> {
    Json(backend.replace_status())
}

/// Parses the body of `POST /replace` into a request to hand over to a new server process.
fn parse_replace(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "replace", Some("replace")).map(ChangeRequest::Replace)
}

/// Parses the body of `POST /reload` into a request to reload the configuration.
fn parse_reload(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "reload", Some("reload")).map(ChangeRequest::Reload)
}

/// Parses the body of `POST /overrides` into a request to drain nodes, force them up or down, or clear such
/// an override.
fn parse_override(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "override", Some("override")).map(ChangeRequest::Override)
}

/// Parses a request to set or clear an override, and rejects it if its reason (`why`) is blank.
fn parse_override_with_reason(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    let reason = params["why"].as_str().unwrap_or_default();
    if reason.chars().all(|c| c.is_whitespace() || c.is_control()) {
        let error = AdminError::invalid("a reason is required");
        return Err(MalformedRequest { error, audit_action: Some("override") });
    }
    parse_override(params)
}

/// Parses the query of a DELETE request that clears an operator's override (drain, down or up) of nodes.
/// Rewrites `params` to the equivalent POST body, so that the logged request can be replayed if the saved
/// overrides are lost.
fn parse_clear_override(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    let ClearOverrideRequest { target, here, who, why } = deserialize(params, "override", Some("override"))?;
    *params = json!({ "target": target, "verdict": "clear", "why": why, "who": who, "here": here });
    parse_override(params)
}

/// Parses the parameters of `/challenges` into a request to publish or remove an ACME challenge.
fn parse_challenge(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "ACME challenge", Some("challenge")).map(ChangeRequest::Challenge)
}

/// Parses the query of `DELETE /challenges` into a request to remove an ACME challenge. Sets `stands`
/// (whether to publish it) to false in `params`.
fn parse_remove_challenge(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    params["stands"] = false.into();
    parse_challenge(params)
}

/// Parses the body of `POST /rollback` into a request to serve an earlier Git commit, or to resume following
/// the branch.
fn parse_rollback(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "rollback", Some("rollback")).map(ChangeRequest::Rollback)
}

/// Parses the body of `POST /withdrawal` into a request to make `/readyz` fail.
fn parse_withdraw(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "withdrawal", Some("withdraw")).map(ChangeRequest::Withdraw)
}

/// Parses the query of `DELETE /withdrawal` into a request to let `/readyz` succeed again.
fn parse_announce(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "withdrawal", Some("announce")).map(ChangeRequest::Announce)
}

/// Parses the query of `DELETE /records` into a request to delete the matching dynamic records.
fn parse_delete_records(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "record deletion", Some("records")).map(ChangeRequest::DeleteRecords)
}

/// Parses the body of `POST /fleet/remove` into a request to remove a nameserver from the fleet.
fn parse_remove_server(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "nameserver removal", Some("fleet")).map(ChangeRequest::RemoveServer)
}

/// Parses the body of `POST /drill` into a request to start a drill (a failover test that makes chosen nodes
/// fail).
fn parse_start_drill(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    // A dry run is never audited.
    let audit_action = (params["dry"] != true).then_some("drill");
    deserialize(params, "drill", audit_action).map(ChangeRequest::StartDrill)
}

/// Parses the query of `DELETE /drill` into a request to stop a drill (failover test).
fn parse_stop_drill(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "drill", Some("drill")).map(ChangeRequest::StopDrill)
}

/// Deserializes the parameters of an operator's change request. On failure, `request_name` appears in the
/// error message, and `audit_action`, if given, is the action under which the audit log records it.
fn deserialize<T: DeserializeOwned>(
    params: &Value,
    request_name: &str,
    audit_action: Option<&'static str>,
) -> Result<T, MalformedRequest> {
    T::deserialize(params).map_err(|error| MalformedRequest {
        error: AdminError::invalid(format!("invalid {request_name} request: {error}")),
        audit_action,
    })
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

    /// Parses the request body as a JSON object. An empty body counts as an empty object.
    async fn from_request(request: Request, state: &S) -> Result<JsonParams, ApiError> {
        let TextBody(text) = TextBody::from_request(request, state).await?;
        if text.trim().is_empty() {
            return Ok(JsonParams(Map::new()));
        }
        let invalid_json = |error| {
            ApiError::new(
                StatusCode::BAD_REQUEST,
                format!("request body is not a valid JSON object: {error}"),
            )
        };
        serde_json::from_str(&text).map(JsonParams).map_err(invalid_json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reload_ignores_unknown_keys_and_values_of_the_wrong_type() {
        let mut params = json!({ "accept_losses": "yes", "last_good": true, "why": 7, "ticket": "T-1" });
        let Ok(ChangeRequest::Reload(request)) = parse_reload(&mut params) else { panic!("{params}") };
        assert!(!request.accept_losses && request.last_good);
    }

    #[test]
    fn cleared_override_is_audited_as_the_equivalent_post_body() {
        let mut params = json!({ "target": "sin", "here": "true", "who": "ana", "ticket": "T-1" });
        assert!(
            matches!(parse_clear_override(&mut params), Ok(ChangeRequest::Override(request)) if request.here)
        );
        assert_eq!(
            params,
            json!({ "target": "sin", "verdict": "clear", "why": "", "who": "ana", "here": true })
        );
    }

    #[test]
    fn malformed_drill_is_audited_unless_it_is_a_dry_run() {
        let audit_action = |mut params| parse_start_drill(&mut params).unwrap_err().audit_action;
        assert_eq!(audit_action(json!({})), Some("drill"));
        assert_eq!(audit_action(json!({ "dry": true })), None);
    }
}

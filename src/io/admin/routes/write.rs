//! Routes that change the server's state, which require operator access.

use axum::Router;
use axum::extract::{FromRequest, Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Json;
use axum::routing::{MethodRouter, delete, post};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::TextBody;
use super::parameters::{check_delete, parse_query_params};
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

pub(super) fn routes() -> Router<SharedBackend> {
    Router::new()
        .route("/reload", post_change(parse_reload))
        .route("/replace", post(post_replace).get(get_replace))
        .route(
            "/overrides",
            post_change(parse_override).merge(delete_change("override", parse_clear_override)),
        )
        .route(
            "/challenges",
            post_change(parse_challenge).merge(delete_change("challenge", parse_remove_challenge)),
        )
        .route("/rollback", post_change(parse_rollback))
        .route("/withdrawal", post_change(parse_withdraw).merge(delete_change("announce", parse_announce)))
        .route("/records", delete_change("records", parse_delete_records))
        .route("/fleet/remove", post_change(parse_remove_server))
        .route("/drill", post_change(parse_start_drill).merge(delete_change("drill", parse_stop_drill)))
}

fn post_change(parse: RequestParser) -> MethodRouter<SharedBackend> {
    post(move |operator: OperatorAccess, backend, JsonParams(params)| {
        handle_change(parse, operator, backend, params)
    })
}

fn delete_change(audit_action: &'static str, parse: RequestParser) -> MethodRouter<SharedBackend> {
    delete(move |operator, backend, uri, body| {
        handle_delete(audit_action, parse, operator, backend, uri, body)
    })
}

async fn handle_delete(
    audit_action: &'static str,
    parse: RequestParser,
    operator: OperatorAccess,
    backend: State<SharedBackend>,
    uri: Uri,
    TextBody(body): TextBody,
) -> Result<Json<ChangeResponse>, ApiError> {
    let query = parse_query_params(uri.query().unwrap_or_default());
    match check_delete(uri.path(), &query, &body) {
        Ok(params) => handle_change(parse, operator, backend, params).await,
        Err(error) => {
            let audit = build_audit_context(&operator, query);
            backend.audit_malformed_change(audit_action, audit, &AdminError::invalid(&error.detail)).await;
            Err(error)
        }
    }
}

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

/// Overwrites the `who` parameter with the operator's full identity, unless it has the wrong type, which the route then rejects.
fn build_audit_context(operator: &OperatorAccess, mut params: Map<String, Value>) -> AuditContext {
    // Many JSON encoders write `null` for an unset field.
    params.retain(|key, value| key != "why" || !value.is_null());

    let actor = operator.actor(params.get("who").and_then(Value::as_str));
    if params.get("who").is_none_or(|who| who.is_string() || who.is_null()) {
        params.insert("who".into(), actor.name.clone().into());
    }
    AuditContext { actor, params: params.into() }
}

/// Applies and audits a change.
async fn execute_change(
    parse: RequestParser,
    operator: OperatorAccess,
    backend: SharedBackend,
    params: Map<String, Value>,
) -> Result<ChangeResponse, AdminError> {
    let mut audit = build_audit_context(&operator, params);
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

async fn get_replace(_: ReadAccess, State(backend): State<SharedBackend>) -> Json<ReplaceStatus> {
    Json(backend.replace_status())
}

fn parse_replace(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "replace", Some("replace")).map(ChangeRequest::Replace)
}

fn parse_reload(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "reload", Some("reload")).map(ChangeRequest::Reload)
}

fn parse_override(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "override", Some("override")).map(ChangeRequest::Override)
}

/// Rejects a request whose reason (`why`) is blank.
fn parse_override_with_reason(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    let reason = params["why"].as_str().unwrap_or_default();
    if reason.chars().all(|c| c.is_whitespace() || c.is_control()) {
        let error = AdminError::invalid("a reason is required");
        return Err(MalformedRequest { error, audit_action: Some("override") });
    }
    parse_override(params)
}

/// Rewrites `params` to the equivalent POST body, so that the logged request can be replayed if the saved
/// overrides are lost.
fn parse_clear_override(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    let ClearOverrideRequest { target, here, keep_scheduled, who, why } =
        deserialize(params, "override", Some("override"))?;
    *params = json!({ "target": target, "verdict": "clear", "why": why, "who": who, "here": here });
    if keep_scheduled {
        params["keep_scheduled"] = true.into();
    }
    parse_override(params)
}

fn parse_challenge(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "ACME challenge", Some("challenge")).map(ChangeRequest::Challenge)
}

/// Sets `stands` (whether to publish the challenge) to false in `params`.
fn parse_remove_challenge(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    params["stands"] = false.into();
    parse_challenge(params)
}

fn parse_rollback(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "rollback", Some("rollback")).map(ChangeRequest::Rollback)
}

fn parse_withdraw(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "withdrawal", Some("withdraw")).map(ChangeRequest::Withdraw)
}

fn parse_announce(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "withdrawal", Some("announce")).map(ChangeRequest::Announce)
}

fn parse_delete_records(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "record deletion", Some("records")).map(ChangeRequest::DeleteRecords)
}

fn parse_remove_server(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "nameserver removal", Some("fleet")).map(ChangeRequest::RemoveServer)
}

fn parse_start_drill(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    // A dry run is never audited.
    let audit_action = (params["dry"] != true).then_some("drill");
    deserialize(params, "drill", audit_action).map(ChangeRequest::StartDrill)
}

fn parse_stop_drill(params: &mut Value) -> Result<ChangeRequest, MalformedRequest> {
    deserialize(params, "drill", Some("drill")).map(ChangeRequest::StopDrill)
}

/// On failure, `request_name` appears in the error message, and the audit log records `audit_action`, if
/// given.
fn deserialize<T: DeserializeOwned>(
    params: &Value,
    request_name: &str,
    audit_action: Option<&'static str>,
) -> Result<T, MalformedRequest> {
    T::deserialize(params).map_err(|error| MalformedRequest {
        error: AdminError::from_parameter_error(&format!("invalid {request_name} request: "), &error),
        audit_action,
    })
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
    fn reload_ignores_unknown_keys() {
        let mut params = json!({ "last_good": true, "ticket": "T-1" });
        let Ok(ChangeRequest::Reload(request)) = parse_reload(&mut params) else { panic!("{params}") };
        assert!(!request.accept_losses && request.last_good);
    }

    #[test]
    fn cleared_override_is_audited_as_the_equivalent_post_body() {
        let mut params = json!({ "target": "sin", "here": "true", "who": "ana" });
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

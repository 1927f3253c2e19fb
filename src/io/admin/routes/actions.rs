//! The dashboard's form for draining nodes and clearing overrides (`/action`).
//!
//! GET shows the predicted effect and the form, and changes nothing. POST applies the change as
//! `POST /overrides` does. Its only credential is the token that the user enters in the form: there is no
//! cookie or session that a browser could add to a request from another site.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use maud::Html;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use super::read::run_with_permit;
use super::write::execute_override_with_reason;
use super::{TextBody, query_param, query_param_u64};
use crate::admin::authorization::{ReadAccess, SameOriginForm, add_login_prompt};
use crate::admin::backend::SharedBackend;
use crate::admin::dashboard::CSP;
use crate::admin::dashboard::actions::ACTION_PATH;
use crate::admin::dashboard::actions::effect::describe_overloaded_destinations;
use crate::admin::dashboard::actions::form::{
    ActionForm, ActionResult, NO_OVERRIDE, render_form_page, render_notice_page, render_result_page,
};
use crate::admin::error::AdminErrorKind;
use crate::admin::override_preview::{OverrideAction, OverridePreview};
use crate::admin::problem::ApiError;
use crate::admin::responses::ChangeResponse;
use crate::clock::unix_now;
use steerdns_core::base::lock::lock_ignore_poison;

/// How many results of recent actions are stored. A browser fetches each one immediately.
const MAX_STORED_RESULTS: usize = 32;
/// The length of the shortest token that the configuration accepts.
const MIN_TOKEN_LEN: usize = 16;

struct ActionState {
    /// Limits how many slow requests, such as predictions, run concurrently.
    permits: Arc<Semaphore>,
    /// The results of recent actions with their IDs, oldest first.
    results: Mutex<VecDeque<(u64, ActionResult)>>,
}

/// Why a submitted form changed nothing.
struct FormRejection {
    error: ApiError,
    /// Whether the form contained a valid `operate` token, which also permits reading.
    is_authorized: bool,
    needs_confirmation: bool,
}

pub(super) fn routes(permits: &Arc<Semaphore>) -> Router<SharedBackend> {
    let state = Arc::new(ActionState { permits: Arc::clone(permits), results: Mutex::default() });
    Router::new().route(ACTION_PATH, get(get_action).post(post_action)).layer(Extension(state))
}

/// Handles `GET /action`: shows the predicted effect and the form for the `action` and `target` in the query, or
/// the outcome of the earlier submission whose ID is in `result`.
async fn get_action(
    access: Result<ReadAccess, ApiError>,
    State(backend): State<SharedBackend>,
    RawQuery(query): RawQuery,
    Extension(state): Extension<Arc<ActionState>>,
) -> Result<Response, ApiError> {
    access.map_err(add_login_prompt)?;
    if let Some(id) = query_param_u64(query.as_deref(), "result")? {
        return Ok(match state.find_result(id) {
            Some(result) => html_response(StatusCode::OK, render_result_page(&result)),
            None => {
                let page =
                    render_notice_page("Result no longer available", "Run `steerdns audit` to see it.");
                html_response(StatusCode::NOT_FOUND, page)
            }
        });
    }
    // A link selects only the action and the target. It cannot fill in the reason or the confirmation.
    let mut form = parse_subject(query.as_deref())?;
    if !backend.authenticator().has_operate_token() {
        let hint = "To make changes here, add a token with `role = \"operate\"` under `[admin.token]`.";
        return Ok(html_response(StatusCode::FORBIDDEN, render_notice_page("Read-only dashboard", hint)));
    }
    Ok(match state.predict_effect(backend, &mut form).await {
        Ok(preview) => html_response(StatusCode::OK, render_form_page(&form, &preview, None)),
        Err(error) => error_response(&form, &error),
    })
}

/// Handles `POST /action`: checks the token in the form, and drains the target or clears its override. On
/// success, redirects to the result, so that reloading the page neither repeats the change nor resends the
/// token. Otherwise, shows the form again, without the token.
async fn post_action(
    origin: SameOriginForm,
    access: Result<ReadAccess, ApiError>,
    State(backend): State<SharedBackend>,
    Extension(state): Extension<Arc<ActionState>>,
    TextBody(body): TextBody,
) -> Result<Response, ApiError> {
    let field = |key: &str| query_param(Some(&body), key).unwrap_or_default().trim().to_owned();
    let mut form = ActionForm {
        reason: field("why"),
        duration: field("for"),
        is_confirmed: field("yes") == "true",
        shown_override: field("shown"),
        ..parse_subject(Some(&body))?
    };
    let rejection = match submit_form(origin, &backend, &state, &mut form, &field("token")).await {
        Ok(result) => {
            let location = format!("{ACTION_PATH}?result={}", state.store_result(result));
            return Ok(Redirect::to(&location).into_response());
        }
        Err(rejection) => rejection,
    };

    let FormRejection { mut error, is_authorized, needs_confirmation } = rejection;
    // Comparing the reason with the real tokens would let a client test guesses without the rate limit.
    if !is_authorized && may_contain_token(&form.reason) {
        form.reason.clear();
    }
    if error.status == StatusCode::UNAUTHORIZED {
        // Status 401 would make the browser discard the password with which it reads the dashboard.
        error.status = StatusCode::FORBIDDEN;
    }

    let preview = match is_authorized || access.is_ok() {
        true => state.predict_effect(backend, &mut form).await.ok(),
        false => None,
    };
    let Some(preview) = preview else { return Ok(error_response(&form, &error)) };
    let message = match needs_confirmation && preview.removes_last_node {
        true => "a service would lose its last healthy node; review the effect and confirm again",
        false => error.detail.as_str(),
    };
    Ok(html_response(error.status, render_form_page(&form, &preview, Some(message))))
}

/// Applies the drain or clear in `form` if `token` has the `operate` role. If the token was also entered as the
/// reason, removes the reason from `form` and changes nothing, because reasons are logged and displayed.
async fn submit_form(
    origin: SameOriginForm,
    backend: &SharedBackend,
    state: &ActionState,
    form: &mut ActionForm,
    token: &str,
) -> Result<ActionResult, FormRejection> {
    let is_token_in_reason = !token.is_empty() && form.reason.contains(token);
    if is_token_in_reason {
        form.reason.clear();
    }
    let operator = origin.authorize(backend, token).map_err(|error| FormRejection {
        error,
        is_authorized: false,
        needs_confirmation: false,
    })?;
    if is_token_in_reason {
        let error = ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "the reason must not contain the token");
        return Err(FormRejection { error, is_authorized: true, needs_confirmation: false });
    }
    if let Err(error) = state.require_shown_override(Arc::clone(backend), form).await {
        return Err(FormRejection { error, is_authorized: true, needs_confirmation: false });
    }

    let (outcome, is_saved) =
        match execute_override_with_reason(operator, Arc::clone(backend), to_api_params(form)).await {
            Ok(ChangeResponse::Outcome(response)) => (response.outcome, true),
            Ok(_) => (String::new(), true),
            // The change is in effect, although it could not be written to disk.
            Err(error) if error.kind == AdminErrorKind::Storage => (error.message, false),
            Err(error) => {
                let needs_confirmation = error.kind == AdminErrorKind::Unconfirmed;
                return Err(FormRejection { error: error.into(), is_authorized: true, needs_confirmation });
            }
        };
    Ok(ActionResult { action: form.action, target: form.target.clone(), outcome, is_saved })
}

fn may_contain_token(text: &str) -> bool {
    text.split(|c: char| !c.is_ascii_graphic())
        .any(|word| word.len() >= MIN_TOKEN_LEN && !word.contains("://"))
}

/// Converts `form` to the body of the equivalent `POST /overrides` request, which the audit log records.
fn to_api_params(form: &ActionForm) -> Map<String, Value> {
    let mut params = Map::new();
    params.insert("target".into(), form.target.as_str().into());
    params.insert("verdict".into(), form.action.keyword().into());
    params.insert("why".into(), form.reason.as_str().into());
    if form.action == OverrideAction::Drain {
        params.insert("for".into(), form.duration.as_str().into());
        params.insert("yes".into(), form.is_confirmed.into());
    } else if form.start.is_empty() {
        params.insert("keep_scheduled".into(), true.into());
    } else {
        params.insert("at".into(), form.start.as_str().into());
    }
    params
}

/// Reads what a link selects from a URL query or a form body.
fn parse_subject(encoded: Option<&str>) -> Result<ActionForm, ApiError> {
    let action = query_param(encoded, "action").and_then(|keyword| OverrideAction::parse(&keyword));
    let Some((action, target)) = action.zip(query_param(encoded, "target")) else {
        let message = "invalid request: expected `action=drain` or `action=clear`, and a `target`";
        return Err(ApiError::new(StatusCode::BAD_REQUEST, message));
    };

    let start = if action == OverrideAction::Clear { query_param(encoded, "at") } else { None };
    Ok(ActionForm {
        action,
        target,
        start: start.unwrap_or_default(),
        reason: String::new(),
        duration: String::new(),
        is_confirmed: false,
        shown_override: String::new(),
    })
}

fn error_response(form: &ActionForm, error: &ApiError) -> Response {
    let title = match form.action {
        OverrideAction::Drain => "Cannot drain the nodes",
        OverrideAction::Clear => "Cannot clear the override",
    };
    html_response(error.status, render_notice_page(title, &error.detail))
}

/// Builds the response for an HTML `page` that must not be framed or cached.
fn html_response(status: StatusCode, page: Html) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer`, browsers would submit the form with `Origin: null`, which is rejected.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (status, headers, page.into_string()).into_response()
}

impl ActionState {
    /// Also notes in `form` which override the prediction is about, unless it already has one.
    async fn predict_effect(
        &self,
        backend: SharedBackend,
        form: &mut ActionForm,
    ) -> Result<OverridePreview, ApiError> {
        let subject = form.clone();
        let prediction = run_with_permit(&self.permits, move || {
            let status = backend.status();
            let mut preview = backend.preview_override(subject.action, &subject.target, &subject.start)?;
            preview.warnings.extend(describe_overloaded_destinations(&preview.moves, &status.clusters));
            Ok((preview, subject.identify_override(&status.overrides)))
        });

        let (preview, current) = prediction.await?;
        if form.shown_override.is_empty() {
            form.shown_override = current;
        }
        Ok(preview)
    }

    /// Fails if someone has set another override since the form of a clear was opened.
    async fn require_shown_override(
        &self,
        backend: SharedBackend,
        form: &mut ActionForm,
    ) -> Result<(), ApiError> {
        if form.action != OverrideAction::Clear || form.shown_override.is_empty() {
            return Ok(());
        }

        let overrides = run_with_permit(&self.permits, move || Ok(backend.status().overrides)).await?;
        let current = form.identify_override(&overrides);
        if current == NO_OVERRIDE || current == form.shown_override {
            return Ok(());
        }

        form.shown_override = current;
        Err(ApiError::new(
            StatusCode::CONFLICT,
            "someone has set another override in the meantime; nothing was cleared",
        ))
    }

    /// Discards the oldest result if necessary. The returned ID is based on the time, so that a link from
    /// before a restart does not show another result.
    fn store_result(&self, result: ActionResult) -> u64 {
        let mut results = lock_ignore_poison(&self.results);
        let now_micros = u64::try_from(unix_now().as_micros()).unwrap_or_default();
        let id = results.back().map_or(now_micros, |(last, _)| now_micros.max(last + 1));
        if results.len() == MAX_STORED_RESULTS {
            results.pop_front();
        }
        results.push_back((id, result));
        id
    }

    fn find_result(&self, id: u64) -> Option<ActionResult> {
        let results = lock_ignore_poison(&self.results);
        results.iter().find(|(stored, _)| *stored == id).map(|(_, result)| result.clone())
    }
}

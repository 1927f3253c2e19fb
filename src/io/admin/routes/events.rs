//! The `/events` route: streams recent and new events as server-sent events, or returns recent events as a
//! JSON array.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use http_body_util::channel::{Channel, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::{query_param, query_param_u64, read};
use crate::admin::authorization::{AdminPeer, ReadAccess, StreamingGuard, presented_token};
use crate::admin::backend::SharedBackend;
use crate::admin::problem::ApiError;
use steerdns_core::authority::plan::access::AdminRole;

/// How many clients may stream events concurrently, per listener.
const MAX_SUBSCRIBERS: usize = 24;
/// How many past events are sent first by default.
const DEFAULT_BACKLOG: u64 = 100;
/// How many events are sent in one write.
const BATCH_SIZE: usize = 64;
/// The longest time without a write, so that proxies keep the connection open.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// How long a client may take to read one batch before the connection is closed. A browser then reconnects
/// and resumes where it left off.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon an idle stream ends after its token is revoked.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Without this header, nginx holds events back until its buffer is full.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub(super) fn routes() -> Router<SharedBackend> {
    let subscriber_permits = Arc::new(Semaphore::new(MAX_SUBSCRIBERS));
    Router::new().route("/events", get(get_events)).layer(Extension(subscriber_permits))
}

/// Returns a JSON array if the client requests JSON, and server-sent events otherwise. `subscriber_permits`
/// limits the open streams.
async fn get_events(
    ReadAccess(peer): ReadAccess,
    State(backend): State<SharedBackend>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
    Extension(subscriber_permits): Extension<Arc<Semaphore>>,
) -> Result<Response, ApiError> {
    // A reconnecting browser sends the ID of its last event, which is newer than the one in its URL.
    let last_event_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let after = last_event_id.or(query_param_u64(query.as_deref(), "after")?);
    let backlog = query_param_u64(query.as_deref(), "last")?.unwrap_or(DEFAULT_BACKLOG);
    let recent_events = || backend.events().recent_events(usize::try_from(backlog).unwrap_or(usize::MAX));

    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_json = query_param(query.as_deref(), "format").as_deref() == Some("json");
    if is_json || accept.is_some_and(|accept| accept.contains("application/json")) {
        let events = after.map_or_else(recent_events, |id| backend.events().events_after(id, usize::MAX));
        let events: Vec<&str> = events.iter().map(|event| &*event.json).collect();
        return Ok(read::json_response(format!("[{}]\n", events.join(",\n"))));
    }

    let permit = subscriber_permits.try_acquire_owned().map_err(|_| {
        let message = format!(
            "too many open event streams (limit: {MAX_SUBSCRIBERS}); retry later, or poll with \
             `Accept: application/json`"
        );
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })?;
    let streaming_guard = match &peer {
        AdminPeer::Http(_, streaming) => Some(streaming.set()),
        AdminPeer::ControlSocket(_) => None,
    };

    let id_before_backlog =
        || recent_events().first().map_or_else(|| backend.events().newest_id(), |oldest| oldest.id - 1);
    let subscriber = EventSubscriber {
        last_id: after.unwrap_or_else(id_before_backlog),
        peer,
        token: presented_token(&headers, AdminRole::Read),
        _permit: permit,
        _streaming_guard: streaming_guard,
    };
    let (sender, body) = Channel::<Bytes, Infallible>::new(1);
    tokio::spawn(subscriber.stream_events(backend, sender));
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        (ACCEL_BUFFERING, "no"),
    ];
    Ok((headers, Body::new(body)).into_response())
}

struct EventSubscriber {
    /// The ID of the last event sent to the client.
    last_id: u64,
    peer: AdminPeer,
    token: Option<String>,
    _permit: OwnedSemaphorePermit,
    _streaming_guard: Option<StreamingGuard>,
}

impl EventSubscriber {
    /// Runs until the client disconnects, is too slow or loses its access, or the server stops.
    async fn stream_events(mut self, backend: SharedBackend, mut sender: Sender<Bytes>) {
        let events = backend.events();
        let mut last_write = Instant::now();
        // Sent immediately, so that a browser knows that it is connected.
        let mut text = String::from("retry: 2000\n\n");
        loop {
            for event in events.events_after(self.last_id, BATCH_SIZE) {
                self.last_id = event.id;
                text += &format!("id: {}\ndata: {}\n\n", event.id, event.json);
            }
            if let AdminPeer::Http(client, _) = &self.peer
                && !backend.authenticator().may_read(self.token.as_deref(), *client)
            {
                return;
            }

            if !text.is_empty() {
                let sent = timeout(SEND_TIMEOUT, sender.send_data(std::mem::take(&mut text).into())).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
                last_write = Instant::now();
            }

            match timeout(ACCESS_CHECK_INTERVAL, events.wait_for_newer(self.last_id)).await {
                Ok(false) => return,
                Err(_) if last_write.elapsed() >= HEARTBEAT_INTERVAL => text += ":\n\n",
                Ok(true) | Err(_) => {}
            }
        }
    }
}

//! Builds large HTTP responses on threads with lower priority than the DNS and probe threads.
//! [`ResponseCoalescer::get_or_build`] builds each response once for all requests that are waiting for it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use axum::http::StatusCode;
use bytes::Bytes;
use tokio::sync::{Mutex as AsyncMutex, oneshot};

use super::problem::ApiError;
use steerdns_core::base::lock::lock_ignore_poison;

/// The nice value of threads that build responses: on a busy CPU, each gets half the time of a normal thread.
/// It is not higher because an operator who is investigating the load needs the response.
const NICE_VALUE: i32 = 3;

/// Runs `work` on a new low-priority thread and waits for its result.
pub(super) async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let (sender, receiver) = oneshot::channel();
    let body = move || {
        // If the call fails, the thread keeps its priority.
        let _ = rustix::process::nice(NICE_VALUE);
        // The client may have disconnected.
        let _ = sender.send(work());
    };
    let internal_error = |message: String| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message);
    let spawned = thread::Builder::new().name("reader".into()).spawn(body);
    spawned
        .map_err(|error| internal_error(format!("cannot start a thread to handle the request: {error}")))?;
    receiver
        .await
        .map_err(|_| internal_error("internal error: the request handler panicked (this is a bug)".into()))
}

/// Coalesces concurrent requests for large responses. Responses are built one at a time, and each is shared
/// by all requests that were waiting when its build started. So no response is older than its request, and a
/// hundred polling clients cost one thread.
#[derive(Debug, Default)]
pub(super) struct ResponseCoalescer {
    build_lock: Arc<AsyncMutex<()>>,
    /// The number of builds started so far.
    builds_started: AtomicU64,
    /// The latest response for each name, with the sequence number of its build.
    responses: Mutex<HashMap<&'static str, (u64, Bytes)>>,
    /// The number of waiting requests.
    waiting: AtomicU64,
}

impl ResponseCoalescer {
    /// Reuses another request's result for `name` only if its build started after this call, so the body is
    /// never stale. Otherwise runs `build` on a background thread.
    pub(super) async fn get_or_build(
        self: &Arc<ResponseCoalescer>,
        name: &'static str,
        build: impl FnOnce() -> Bytes + Send + 'static,
    ) -> Result<Bytes, ApiError> {
        let _waiting = WaiterGuard::new(self);
        let builds_at_request = self.builds_started.load(Ordering::SeqCst);
        let build_guard = Arc::clone(&self.build_lock).lock_owned().await;
        let cached = self
            .lock_responses()
            .get(name)
            .filter(|(sequence, _)| *sequence > builds_at_request)
            .map(|(_, cached)| cached.clone());
        if let Some(response) = cached {
            return Ok(response);
        }
        let sequence = self.builds_started.fetch_add(1, Ordering::SeqCst) + 1;
        let this = Arc::clone(self);
        run_in_background(move || {
            let response = build();
            this.lock_responses().insert(name, (sequence, response.clone()));
            // The next build starts only now, even if the client has disconnected in the meantime.
            drop(build_guard);
            response
        })
        .await
    }

    /// Runs `build` on a background thread, once no other response is being built.
    pub(super) async fn build_unshared<T: Send + 'static>(
        &self,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let build_guard = Arc::clone(&self.build_lock).lock_owned().await;
        run_in_background(move || {
            let response = build();
            drop(build_guard);
            response
        })
        .await
    }

    /// Ignores poisoning.
    fn lock_responses(&self) -> MutexGuard<'_, HashMap<&'static str, (u64, Bytes)>> {
        lock_ignore_poison(&self.responses)
    }
}

/// Counts a waiting request. The last guard to be dropped clears the stored responses, because they may be
/// large.
struct WaiterGuard<'s>(&'s ResponseCoalescer);

impl WaiterGuard<'_> {
    fn new(coalescer: &ResponseCoalescer) -> WaiterGuard<'_> {
        coalescer.waiting.fetch_add(1, Ordering::SeqCst);
        WaiterGuard(coalescer)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        if self.0.waiting.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.lock_responses().clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn requests_that_arrive_during_a_build_share_the_next_build() {
        let coalescer = Arc::<ResponseCoalescer>::default();
        let (release, gate) = mpsc::channel::<()>();
        let count = Arc::<AtomicU64>::default();
        let build = |gate: Option<mpsc::Receiver<()>>| {
            let count = Arc::clone(&count);
            move || {
                if let Some(gate) = gate {
                    gate.recv().unwrap();
                }
                Bytes::from((count.fetch_add(1, Ordering::SeqCst) + 1).to_string())
            }
        };
        let get = |gate| {
            let coalescer = Arc::clone(&coalescer);
            let build = build(gate);
            tokio::spawn(async move {
                coalescer.get_or_build("status", build).await.map(|response| response.to_vec()).ok()
            })
        };
        let first = get(Some(gate));
        while coalescer.builds_started.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let others: Vec<_> = (0..20).map(|_| get(None)).collect();
        while coalescer.waiting.load(Ordering::SeqCst) < 21 {
            tokio::task::yield_now().await;
        }
        release.send(()).unwrap();
        assert_eq!(first.await.unwrap().unwrap(), b"1");
        for other in others {
            assert_eq!(other.await.unwrap().unwrap(), b"2");
        }
        assert!(coalescer.lock_responses().is_empty(), "responses are cleared once no request is waiting");
    }
}

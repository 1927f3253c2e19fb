//! Builds large replies on threads of lower priority than those that answer plain DNS and probe nodes. Each reply of
//! [`Shelf::get`] is built once for all requests that wait for it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use axum::http::StatusCode;
use bytes::Bytes;
use tokio::sync::{Mutex as Turns, oneshot};

use super::problem::Problem;
use crate::base::lock::lock_ignore_poison;

/// The niceness of threads that build replies: on a busy processor, each gets half the time of a usual thread. It is
/// not greater, since an operator who looks why the machine is busy needs the reply.
#[cfg(unix)]
const NICE: i32 = 3;

/// Runs work on a thread of its own, and waits for it.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let (done, awaited) = oneshot::channel();
    let body = move || {
        // Where the system refuses, the thread keeps its priority.
        #[cfg(unix)]
        let _ = rustix::process::nice(NICE);
        // The client may have hung up.
        let _ = done.send(work());
    };
    let failed = |what: String| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, what);
    let started = thread::Builder::new().name("reader".into()).spawn(body);
    started.map_err(|error| failed(format!("no thread for it: {error}")))?;
    awaited.await.map_err(|_| failed("that failed: this is a bug".into()))
}

/// Large replies that many clients read. One is built at a time, for all requests that wait when it is begun: so no reply is older than its
/// request, and a hundred clients that poll cost one thread.
#[derive(Debug, Default)]
pub(super) struct Shelf {
    turns: Arc<Turns<()>>,
    /// How many replies were begun.
    begun: AtomicU64,
    /// The last reply of each name, with its number among those that were begun.
    made: Mutex<HashMap<&'static str, (u64, Bytes)>>,
    /// How many requests wait.
    waiting: AtomicU64,
}

impl Shelf {
    /// The reply of this name, begun after this call.
    pub(super) async fn get(
        self: &Arc<Shelf>,
        name: &'static str,
        make: impl FnOnce() -> Bytes + Send + 'static,
    ) -> Result<Bytes, Problem> {
        let _waiting = Waiting::at(self);
        let asked = self.begun.load(Ordering::SeqCst);
        let turn = Arc::clone(&self.turns).lock_owned().await;
        let made = self.made().get(name).filter(|(number, _)| *number > asked).map(|(_, made)| made.clone());
        if let Some(made) = made {
            return Ok(made);
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let own = Arc::clone(self);
        aside(move || {
            let made = make();
            own.made().insert(name, (number, made.clone()));
            // The next turn begins only now, even if the client has hung up meanwhile.
            drop(turn);
            made
        })
        .await
    }

    /// Builds a reply for this request alone, in its turn.
    pub(super) async fn alone<T: Send + 'static>(
        &self,
        make: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let turn = Arc::clone(&self.turns).lock_owned().await;
        aside(move || {
            let made = make();
            drop(turn);
            made
        })
        .await
    }

    fn made(&self) -> MutexGuard<'_, HashMap<&'static str, (u64, Bytes)>> {
        lock_ignore_poison(&self.made)
    }
}

/// A request that waits. The last one to end clears the shelf, since replies may be large.
struct Waiting<'s>(&'s Shelf);

impl Waiting<'_> {
    fn at(shelf: &Shelf) -> Waiting<'_> {
        shelf.waiting.fetch_add(1, Ordering::SeqCst);
        Waiting(shelf)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.0.waiting.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.made().clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn who_asks_while_it_is_made_gets_the_next_one_together_with_all_others() {
        let shelf = Arc::<Shelf>::default();
        let (go, gone) = mpsc::channel::<()>();
        let count = Arc::<AtomicU64>::default();
        let make = |gone: Option<mpsc::Receiver<()>>| {
            let count = Arc::clone(&count);
            move || {
                if let Some(gone) = gone {
                    gone.recv().unwrap();
                }
                Bytes::from((count.fetch_add(1, Ordering::SeqCst) + 1).to_string())
            }
        };
        let get = |gone| {
            let (shelf, make) = (Arc::clone(&shelf), make(gone));
            tokio::spawn(async move { shelf.get("status", make).await.map(|made| made.to_vec()).ok() })
        };
        let first = get(Some(gone));
        while shelf.begun.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let others: Vec<_> = (0..20).map(|_| get(None)).collect();
        while shelf.waiting.load(Ordering::SeqCst) < 21 {
            tokio::task::yield_now().await;
        }
        go.send(()).unwrap();
        assert_eq!(first.await.unwrap().unwrap(), b"1");
        for other in others {
            assert_eq!(other.await.unwrap().unwrap(), b"2");
        }
        assert!(shelf.made().is_empty(), "nobody waits any more");
    }
}

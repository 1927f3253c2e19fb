//! Runs blocking reads that can hang, such as hostname lookups, on threads that no shutdown waits for.
//!
//! A handover (`steerdns replace`) waits for all blocking tasks of the server's runtime, because they may be
//! writing the state directory. No health checks run in the meantime, and `/readyz` does not respond.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// A runtime that only provides its pool of blocking threads, and is never shut down.
static POOL: LazyLock<Option<Runtime>> =
    LazyLock::new(|| Builder::new_current_thread().thread_name("detached").build().ok());

/// Awaits `future`, and runs the blocking tasks that it starts on threads that the caller's runtime does not
/// wait for when it shuts down. The future must not write files, create timers or open Tokio sockets.
pub(crate) async fn detach_blocking<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _entered = POOL.as_ref().map(Runtime::enter);
        future.as_mut().poll(context)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::task::spawn_blocking;

    use super::*;

    #[test]
    fn runtime_shuts_down_while_a_detached_task_is_blocked() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (started_tx, started_rx) = oneshot::channel();
        let (unblock_tx, unblock_rx) = mpsc::channel();
        let blocked = move || {
            started_tx.send(()).unwrap();
            let _ = unblock_rx.recv_timeout(Duration::from_secs(60));
        };
        runtime.spawn(detach_blocking(async move { spawn_blocking(blocked).await }));
        runtime.block_on(started_rx).unwrap();
        drop(runtime);
        assert!(unblock_tx.send(()).is_ok(), "the shutdown waited for the task");
    }
}

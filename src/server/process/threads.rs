//! Helpers that spawn the server's threads and runtimes.

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};

use crate::error::StartError;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::udp::UdpEngine;

/// The nice value for work that should yield but must still finish. A normal-priority thread gets three times
/// as much CPU time. Competing with two busy processes, such work takes 7 times as long as on an idle
/// machine; at nice 10 it would take 20 times as long, and at 19 over 100 times. No thread may have a lower
/// priority, because a handover waits even for cache writes.
const NICE_BACKGROUND: i32 = 5;

/// Delay before a task restarts after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Spawns a thread with the given name. Panics if the OS cannot create it.
pub(crate) fn spawn_named<T: Send + 'static>(
    name: &str,
    body: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let builder = thread::Builder::new().name(name.into());
    builder.spawn(body).expect("failed to spawn a thread")
}

/// Spawns a reduced-priority thread for work that can take seconds, such as a reload or signing.
///
/// Answering queries takes precedence, but the work still finishes on a busy machine. Child threads inherit
/// the priority, which only root could raise again.
pub(crate) fn spawn_background(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let body = move || {
        lower_thread_priority();
        body();
    };
    thread::Builder::new().name(name.into()).spawn(body).map(drop)
}

/// Slightly lowers the current thread's priority, for background work and for work that untrusted clients can
/// trigger at will. UDP responses take precedence. A failure is only logged.
pub(crate) fn lower_thread_priority() {
    if let Err(error) = rustix::process::nice(NICE_BACKGROUND) {
        tracing::debug!("failed to lower a thread's priority: {error}");
    }
}

/// Builds a two-thread runtime for tasks that wait on sockets and timers.
pub(crate) fn build_runtime(name: &str) -> Result<Runtime, StartError> {
    let built = Builder::new_multi_thread().worker_threads(2).thread_name(name).enable_all().build();
    built.map_err(|error| StartError(format!("cannot start the `{name}` runtime: {error}")))
}

/// Runs one async task on its own thread and runtime.
pub(crate) fn spawn_dedicated_task(
    name: &str,
    task: impl Future<Output = ()> + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| StartError(format!("cannot start the `{name}` runtime: {error}")))?;
    Ok(spawn_named(name, move || runtime.block_on(task)))
}

/// Creates an interval that does not catch up on missed ticks.
pub(crate) fn delaying_interval(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Runs the task called `name` until shutdown. If it panics, starts a new one, which restores its state from
/// disk.
pub(crate) async fn restart_on_panic<Task>(
    name: &str,
    mut make_task: impl FnMut() -> Task,
    mut shutdown: watch::Receiver<bool>,
) where
    Task: Future<Output = ()> + Send + 'static,
{
    while tokio::spawn(make_task()).await.is_err() {
        tracing::error!("the {name} task crashed and will be restarted; this is a bug");
        tokio::select! {
            () = tokio::time::sleep(RESTART_DELAY) => {}
            _ = shutdown.wait_for(|shutdown| *shutdown) => return,
        }
    }
}

/// Returns how many threads serve UDP on each listen address: the configured number, or one per core if that
/// is 0. The Hickory engine always uses one.
pub(crate) fn udp_thread_count(config: &ServerConfig) -> usize {
    match (config.udp.engine, config.udp.threads) {
        (UdpEngine::Hickory, _) => 1,
        (_, 0) => thread::available_parallelism().map_or(1, usize::from),
        (_, threads) => threads.into(),
    }
}

/// Returns the number of TLS and HTTP threads: one per core, because handshakes take most of their time.
pub(crate) fn tls_thread_count() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

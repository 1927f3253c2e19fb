//! Completes a handover (`steerdns replace`) in the old server process, and keeps systemd informed of it.
#![allow(clippy::disallowed_methods)] // I/O layer: uses timers.

use std::path::Path;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;

use super::shutdown::wait_for_signal;
use super::systemd::{self, WatchdogKeepalive};
use steerdns_server::config::initial_config::load_initial_config;
use steerdns_server::handover::old_process::SuccessorProcess;
use steerdns_server::{ConfigLoadFn, Server};

/// The delay between attempts to load a configuration with which to resume after a failed handover.
const RESUME_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Hands `server` over to `successor`, a new process that has loaded the configuration. If that process fails,
/// returns the server with which this process continues, whose configuration `loader` loads from
/// `config_path`. Returns `None` if this process must exit, because the handover succeeded or because it
/// received SIGTERM (`term`) or SIGINT (`interrupt`).
pub(super) fn complete_handover(
    server: Server,
    mut successor: SuccessorProcess,
    config_path: &Path,
    loader: &ConfigLoadFn,
    runtime: &Runtime,
    term: &mut Signal,
    interrupt: &mut Signal,
) -> Result<Option<Server>, String> {
    let keepalive = WatchdogKeepalive::start();
    let suspended = server.suspend();
    let started = run_unless_stopped(
        runtime,
        suspended.start_successor(&mut successor),
        wait_for_signal(term, interrupt),
    );
    match started {
        Some(Ok(())) => {
            drop(keepalive);
            systemd::notify_main_pid(successor.pid());
            suspended.retire(successor);
            return Ok(None);
        }
        Some(Err(reason)) => {
            let job = successor.kill();
            // Answers without health checks are better than none, so a failed load is not fatal.
            loop {
                match load_initial_config(config_path, loader) {
                    Ok(initial) => {
                        let resumed = suspended.resume(initial, loader, job, &reason);
                        return resumed.map(Some).map_err(|error| {
                            format!("cannot resume after a failed handover ({reason}): {error}")
                        });
                    }
                    Err(error) => tracing::error!(
                        target: "steerdns::cli::serve",
                        "cannot resume after a failed handover; answering without health checks until the \
                         configuration is fixed:\n{error}"
                    ),
                }
                if run_unless_stopped(
                    runtime,
                    tokio::time::sleep(RESUME_RETRY_INTERVAL),
                    wait_for_signal(term, interrupt),
                )
                .is_none()
                {
                    break;
                }
            }
        }
        None => drop(successor),
    }
    systemd::notify_stopping();
    suspended.stop();
    Ok(None)
}

/// Runs `task` on `runtime` and returns its result, or `None` if `stop` completes first.
fn run_unless_stopped<T>(
    runtime: &Runtime,
    task: impl Future<Output = T>,
    stop: impl Future<Output = ()>,
) -> Option<T> {
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = stop => None,
            result = task => Some(result),
        }
    })
}

//! Completes a handover (`steerdns replace`) in the old server process, and keeps systemd informed of it.
#![allow(clippy::disallowed_methods)] // I/O layer: uses timers.

use std::path::Path;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;

use super::shutdown::wait_for_signal;
use super::systemd::{self, WatchdogKeepalive};
use steerdns_server::config::initial_config::load_initial_config;
use steerdns_server::handover::launcher::send_signal;
use steerdns_server::handover::old_process::SuccessorProcess;
use steerdns_server::{ConfigLoadFn, Server};

/// The delay between attempts to load a configuration with which to resume after a failed handover.
const RESUME_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long the runtime gets to deliver a signal that this process has already received.
const SIGNAL_DELIVERY_TIME: Duration = Duration::from_millis(10);

/// The signals that the old process handles during a handover.
pub(super) struct HandoverSignals<'s> {
    pub(super) term: &'s mut Signal,
    pub(super) interrupt: &'s mut Signal,
    pub(super) hangup: &'s mut Signal,
}

/// Returns the server with which this process continues if `successor` fails. Returns `None` if this process
/// must exit: the handover succeeded, or it received SIGTERM or SIGINT. A SIGHUP reloads whichever process
/// continues.
pub(super) fn complete_handover(
    server: Server,
    mut successor: SuccessorProcess,
    config_path: &Path,
    loader: &ConfigLoadFn,
    runtime: &Runtime,
    signals: HandoverSignals<'_>,
) -> Result<Option<Server>, String> {
    let HandoverSignals { term, interrupt, hangup } = signals;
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
            let pid = successor.pid();
            suspended.retire(successor, systemd::notify_main_pid);
            let pending_hangup = async { tokio::time::timeout(SIGNAL_DELIVERY_TIME, hangup.recv()).await };
            if runtime.block_on(pending_hangup).is_ok() {
                send_signal(pid, rustix::process::Signal::HUP);
            }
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

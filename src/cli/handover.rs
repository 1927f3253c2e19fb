//! Completes a handover (`steerdns replace`) in the old server process, and keeps systemd informed of it.

use std::path::Path;
use std::time::Duration;

use rustix::process;
use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;

use super::shutdown::StopSignals;
use super::systemd::{self, WatchdogKeepalive};
use steerdns_server::config::initial_config::load_initial_config;
use steerdns_server::handover::launcher::send_signal;
use steerdns_server::handover::old_process::SuccessorProcess;
use steerdns_server::{ConfigLoadFn, Server};

/// The delay between attempts to load a configuration with which to resume after a failed handover.
const RESUME_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long the runtime gets to deliver a signal that this process has already received.
const SIGNAL_DELIVERY_TIME: Duration = Duration::from_millis(10);

/// Returns the server with which this process continues if `successor` fails. Returns `None` if this process
/// must exit: the handover succeeded, or it received SIGTERM or SIGINT and has no `shutdown_delay`. Any other
/// signal is passed on to whichever process continues.
pub(super) fn complete_handover(
    server: Server,
    mut successor: SuccessorProcess,
    config_path: &Path,
    loader: &ConfigLoadFn,
    runtime: &Runtime,
    stop: &mut StopSignals,
    hangup: &mut Signal,
) -> Result<Option<Server>, String> {
    let keepalive = WatchdogKeepalive::start();
    let delay = server.config_receiver().borrow().shutdown_delay;
    let suspended = server.suspend();

    let started = run_unless_stopped(runtime, suspended.start_successor(&mut successor), stop.recv());
    let mut is_stopping = started.is_none();
    let Err(reason) = started.unwrap_or_else(|| Err("the server is shutting down".into())) else {
        drop(keepalive);
        let pid = successor.pid();
        suspended.retire(successor, systemd::notify_main_pid);
        for (received, signal) in [
            (hangup, process::Signal::HUP),
            (&mut stop.term, process::Signal::TERM),
            (&mut stop.interrupt, process::Signal::INT),
        ] {
            if runtime
                .block_on(async { tokio::time::timeout(SIGNAL_DELIVERY_TIME, received.recv()).await })
                .is_ok()
            {
                send_signal(pid, signal);
            }
        }
        return Ok(None);
    };

    let job = successor.kill();
    // A suspended server cannot respond to `/readyz`, so it resumes even for `shutdown_delay`. Answers without
    // health checks are better than none, so a failed load is not fatal.
    while !(is_stopping && delay.is_zero()) {
        match load_initial_config(config_path, loader) {
            Ok(initial) => {
                let resumed = suspended
                    .resume(initial, loader, job, &reason)
                    .map_err(|error| format!("cannot resume after a failed handover ({reason}): {error}"))?;
                if is_stopping {
                    send_signal(std::process::id(), process::Signal::TERM);
                }
                return Ok(Some(resumed));
            }
            Err(error) => tracing::error!(
                "cannot resume after a failed handover; answering without health checks until the \
                 configuration is fixed:\n{error}"
            ),
        }
        let pause =
            async { tokio::time::sleep(if is_stopping { delay } else { RESUME_RETRY_INTERVAL }).await };
        let is_signaled = run_unless_stopped(runtime, pause, stop.recv()).is_none();
        if std::mem::replace(&mut is_stopping, is_signaled) {
            break;
        }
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

//! Sends notifications to systemd (sd_notify(3)). They are no-ops without systemd.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use sd_notify::{NotifyState, notify, watchdog_enabled};

use steerdns_server::Server;

/// How often the status line is refreshed, unless the watchdog requires a shorter interval.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a handover may keep the watchdog from restarting a server that runs no health checks.
const MAX_KEEPALIVE: Duration = Duration::from_mins(5);
/// How long the server may take to stop after `shutdown_delay` has passed.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// Sends `states` to systemd with `sd_notify`. A failure is only logged: the server keeps running, and
/// systemd's timeouts apply.
pub(super) fn send_notification(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!("failed to notify systemd: {error}");
    }
}

pub(super) fn notify_starting() {
    send_notification(&[NotifyState::Status("loading the configuration")]);
}

/// Notifies systemd that the server is serving, or that a reload has finished.
pub(super) fn notify_ready(status: &str) {
    send_notification(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Notifies systemd that a reload is starting. The next [`notify_ready`] ends it. The timestamp in the
/// message lets systemd check that the reload started after its request.
pub(super) fn notify_reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => send_notification(&[
            NotifyState::Reloading,
            now,
            NotifyState::Status("reloading the configuration"),
        ]),
        Err(error) => {
            tracing::warn!("failed to notify systemd of a reload: {error}")
        }
    }
}

pub(super) fn notify_stopping() {
    send_notification(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Notifies systemd that the server will stop after `delay`, and extends systemd's stop timeout accordingly.
pub(super) fn notify_stopping_after(delay: Duration) {
    let timeout_micros = u32::try_from((delay + STOP_TIMEOUT).as_micros()).unwrap_or(u32::MAX);
    send_notification(&[
        NotifyState::Stopping,
        NotifyState::ExtendTimeoutUsec(timeout_micros),
        NotifyState::Status("waiting for `shutdown_delay` before stopping"),
    ]);
}

/// Notifies systemd that the process `pid` replaces this one as the service's main process. systemd then
/// accepts notifications only from that process.
pub(super) fn notify_main_pid(pid: u32) {
    send_notification(&[NotifyState::MainPid(pid)]);
}

/// Pings systemd's watchdog from a thread until it is dropped, but for at most [`MAX_KEEPALIVE`]. This bridges
/// the part of a handover in which no health checks run.
#[derive(Debug)]
pub(super) struct WatchdogKeepalive {
    _stop_tx: mpsc::Sender<()>,
}

impl WatchdogKeepalive {
    pub(super) fn start() -> WatchdogKeepalive {
        let (stop_tx, stop_rx) = mpsc::channel();
        if let Some(timeout) = watchdog_enabled() {
            let started_at = Instant::now();
            std::thread::spawn(move || {
                while started_at.elapsed() < MAX_KEEPALIVE {
                    send_notification(&[NotifyState::Watchdog]);
                    if stop_rx.recv_timeout(timeout / 4) != Err(mpsc::RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
        }
        WatchdogKeepalive { _stop_tx: stop_tx }
    }
}

/// Refreshes the systemd status line and pings its watchdog for as long as health check results are being
/// applied to DNS answers. If that stops, systemd restarts the server, which would otherwise answer from
/// stale health data forever.
pub(super) async fn run_watchdog(server: &Server) {
    let interval = watchdog_enabled().map_or(STATUS_INTERVAL, |timeout| (timeout / 4).min(STATUS_INTERVAL));
    let mut last = String::new();
    loop {
        tokio::time::sleep(interval).await;
        server.wait_for_heartbeat().await;
        let status = server.status_line();
        match status == last {
            true => send_notification(&[NotifyState::Watchdog]),
            false => send_notification(&[NotifyState::Watchdog, NotifyState::Status(&status)]),
        }
        last = status;
    }
}

//! Sends notifications to systemd (sd_notify(3)). They are no-ops without systemd.
#![allow(clippy::disallowed_methods)] // I/O layer: uses timers.

use std::time::Duration;

use sd_notify::{NotifyState, notify, watchdog_enabled};

use steerdns_server::Server;

/// How often the status line is refreshed, unless the watchdog requires a shorter interval.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// How long the server may take to stop after `shutdown_delay` has passed.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// Sends `states` to systemd with `sd_notify`. A failure is only logged: the server keeps running, and
/// systemd's timeouts apply.
pub(super) fn send_notification(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!(target: "steerdns::cli::systemd", "failed to notify systemd: {error}");
    }
}

/// Notifies systemd that the server is loading its configuration.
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
            tracing::warn!(target: "steerdns::cli::systemd", "failed to notify systemd of a reload: {error}")
        }
    }
}

/// Notifies systemd that the server is stopping.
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

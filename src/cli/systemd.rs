//! Notifications to systemd (sd_notify(3)); without systemd they go nowhere.
#![allow(clippy::disallowed_methods)] // A shell: it has a clock.

use std::time::Duration;

use sd_notify::{NotifyState, notify, watchdog_enabled};

use crate::server::Server;

/// How often the status line is refreshed; more often where the watchdog wants it.
const REFRESH: Duration = Duration::from_secs(10);

/// Sends a notification. If that fails the service goes on, and systemd's timeouts decide.
fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!("systemd cannot be notified: {error}");
    }
}

/// Tells systemd that the server reads its files.
pub(super) fn starting() {
    send(&[NotifyState::Status("reading the files")]);
}

/// Tells systemd that the server answers, or that a reload is over.
pub(super) fn ready(words: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(words)]);
}

/// Tells systemd that a reload begins; the next [`ready`] ends it. The time in the message shows systemd whether the
/// reload began after it asked for one.
pub(super) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => send(&[NotifyState::Reloading, now, NotifyState::Status("reloading the files")]),
        Err(error) => tracing::warn!("systemd cannot be notified of a reload: {error}"),
    }
}

/// Tells systemd that the server stops.
pub(super) fn stopping() {
    send(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Refreshes the status line and notifies the watchdog as long as verdicts reach the answers. Once they do not, systemd restarts the
/// server, which would otherwise answer with old verdicts for ever.
pub(super) async fn watch(server: &Server) {
    let every = watchdog_enabled().map_or(REFRESH, |patience| (patience / 4).min(REFRESH));
    let mut last = String::new();
    loop {
        tokio::time::sleep(every).await;
        server.wait_for_heartbeat().await;
        let words = server.status_line();
        match words == last {
            true => send(&[NotifyState::Watchdog]),
            false => send(&[NotifyState::Watchdog, NotifyState::Status(&words)]),
        }
        last = words;
    }
}

//! Listens for the signals that stop a command. Delays the shutdown of `steerdns serve`, so that routers and
//! load balancers can withdraw the server first.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::systemd;
use steerdns_server::Server;

/// Listens for SIGTERM and SIGINT (Ctrl-C).
pub(super) struct StopSignals {
    pub(super) term: Signal,
    pub(super) interrupt: Signal,
}

impl StopSignals {
    /// Installs handlers for both signals, which then no longer end the process.
    pub(super) fn new() -> Result<StopSignals, String> {
        let term = signal(SignalKind::terminate()).map_err(signal_error)?;
        let interrupt = signal(SignalKind::interrupt()).map_err(signal_error)?;
        Ok(StopSignals { term, interrupt })
    }

    pub(super) async fn recv(&mut self) {
        tokio::select! {
            _ = self.term.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Returns when the server should stop: `shutdown_delay` after the first of `signals`, or at the second.
/// During the delay, `/readyz` fails and queries are still answered.
pub(super) async fn wait_for_shutdown(server: &Server, signals: &mut StopSignals) {
    signals.recv().await;
    let delay = server.config_receiver().borrow().shutdown_delay;
    if delay.is_zero() {
        return;
    }
    server.mark_shutting_down();
    systemd::notify_stopping_after(delay);
    tracing::info!(
        "shutting down in {delay:?}; `/readyz` fails until then (send the signal again to stop immediately)"
    );
    let _ = tokio::time::timeout(delay, signals.recv()).await;
}

pub(super) fn signal_error(error: io::Error) -> String {
    format!("cannot install signal handlers: {error}")
}

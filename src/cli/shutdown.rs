//! Delays the shutdown of `steerdns serve`, so that routers and load balancers can withdraw the server first.

use tokio::signal::unix::Signal;

use super::systemd;
use steerdns_server::Server;

/// Returns when the server should stop: `shutdown_delay` after the first SIGTERM (`term`) or SIGINT
/// (`interrupt`), or at the second signal. During the delay, `/readyz` fails and queries are still answered.
pub(super) async fn wait_for_shutdown(server: &Server, term: &mut Signal, interrupt: &mut Signal) {
    wait_for_signal(term, interrupt).await;
    let delay = server.config_receiver().borrow().shutdown_delay;
    if delay.is_zero() {
        return;
    }
    server.mark_shutting_down();
    systemd::notify_stopping_after(delay);
    tracing::info!(
        "shutting down in {delay:?}; `/readyz` fails until then (send the signal again to stop immediately)"
    );
    let _ = tokio::time::timeout(delay, wait_for_signal(term, interrupt)).await;
}

pub(super) async fn wait_for_signal(term: &mut Signal, interrupt: &mut Signal) {
    tokio::select! {
        _ = term.recv() => {}
        _ = interrupt.recv() => {}
    }
}

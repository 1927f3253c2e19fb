//! Loads and renews the TLS certificate of a listener.

use std::sync::Arc;

use crate::process::threads::delaying_interval;
use steerdns_config::server::https::TlsIdentityFiles;
use steerdns_core::base::text::format_count;
use steerdns_net::handler::STOP_POLL_INTERVAL;
use steerdns_net::tls_cert::CertResolver;

/// How often the certificate files are reread, in multiples of [`STOP_POLL_INTERVAL`] (once a second).
const CERT_REFRESH_ROUNDS: usize = 4;

/// Call this before privileges are dropped. An error is only logged, because port 53 must not depend on the certificate.
pub(crate) fn load_certificate(table: &str, files: &TlsIdentityFiles) -> Arc<CertResolver> {
    let identity = CertResolver::new(files.certificate.clone(), files.key.clone());
    if let Err(message) = identity.reload_if_changed() {
        tracing::error!(
            "failed to load the {table} certificate; TLS handshakes will fail until it is fixed: {message}"
        );
    }
    Arc::new(identity)
}

/// Periodically reloads the certificate files until the server stops. A repeated error is logged only once.
pub(crate) async fn watch_certificate(identity: Arc<CertResolver>, is_stopping: impl Fn() -> bool) {
    let mut tick = delaying_interval(STOP_POLL_INTERVAL);
    let mut last_error = String::new();

    loop {
        // Queries queue up while the server stops, so this thread must not delay that.
        for _ in 0..CERT_REFRESH_ROUNDS {
            tick.tick().await;
            if is_stopping() {
                return;
            }
        }

        match identity.reload_if_changed() {
            Ok(false) => last_error.clear(),
            Ok(true) => {
                last_error.clear();
                let days = identity.remaining_validity().as_secs() / 86_400;
                let validity = format_count(days as usize, "day");
                tracing::info!("loaded a new TLS certificate, valid for {validity}");
            }
            Err(message) if message == last_error => {}
            Err(message) => {
                tracing::error!(
                    "failed to reload the TLS certificate (keeping the current certificate): {message}"
                );
                last_error = message;
            }
        }
    }
}

//! Logs sampled TSIG failures. They are kept out of the audit log, where unauthenticated clients could
//! displace real changes.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::auth_failures::AuthFailureTracker;

/// Maximum delay before a sampled failure is logged.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of polls in one sampling period (one minute).
const POLLS_PER_PERIOD: u32 = 120;

/// Logs a sample of TSIG authentication failures as they occur, and once per minute the number of failures
/// that were not logged. Runs until the runtime shuts down.
pub(crate) async fn log_auth_failures(failures: Arc<AuthFailureTracker>) {
    let mut reported = 0;
    loop {
        for _ in 0..POLLS_PER_PERIOD {
            tokio::time::sleep(POLL_INTERVAL).await;
            for failure in failures.take_samples() {
                tracing::warn!(from = %failure.client, "{failure}");
                reported += 1;
            }
        }
        failures.start_period();
        let omitted = failures.total().saturating_sub(reported);
        if omitted > 0 {
            tracing::warn!(
                "TSIG failures omitted from the log in the last minute: {omitted} (see \
                 `steerdns_tsig_failures_total`)"
            );
            reported += omitted;
        }
    }
}

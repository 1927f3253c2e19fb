//! Logs the samples of TSIG failures. They stay out of the audit log, where unauthenticated clients could displace real changes.

use std::sync::Arc;
use std::time::Duration;

use crate::serving::answer::auth_failures::AuthFailureTracker;

/// How long a failure waits for its log line at most.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The polls in one period of samples, which is a minute.
const POLLS_PER_PERIOD: u32 = 120;

/// Logs each new sample, and once a minute the number of failures that got no line. Ends with the runtime.
pub(super) async fn log_auth_failures(failures: Arc<AuthFailureTracker>) {
    let mut reported = 0;
    loop {
        for _ in 0..POLLS_PER_PERIOD {
            tokio::time::sleep(POLL_INTERVAL).await;
            for failure in failures.take_samples() {
                tracing::warn!(target: "steerdns::server::writing", from = %failure.client, "{failure}");
                reported += 1;
            }
        }
        failures.start_period();
        let omitted = failures.total().saturating_sub(reported);
        if omitted > 0 {
            tracing::warn!(
                target: "steerdns::server::writing",
                "TSIG failures that were not logged in the last minute: {omitted}; see `steerdns_tsig_failures_total`"
            );
            reported += omitted;
        }
    }
}

//! The record of a `steerdns withdraw`, and the alert for one that may have been forgotten.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AlertCondition, AlertKind, sanitize_line};
use crate::base::time::parse_rfc3339;

/// How long a nameserver can be withdrawn without an alert. Most maintenance ends sooner.
const MAINTENANCE_WINDOW: Duration = Duration::from_hours(4);

/// An operator's request that routers and load balancers stop sending queries to this nameserver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// When the nameserver was withdrawn (RFC 3339).
    pub since: String,
    pub who: String,
    pub why: String,
}

/// Returns a condition if `withdrawal` has lasted longer than [`MAINTENANCE_WINDOW`]. `now` is Unix time.
pub fn long_withdrawal_condition(withdrawal: &Withdrawal, now: Duration) -> Option<AlertCondition> {
    let Withdrawal { since, who, why } = withdrawal;
    let since = parse_rfc3339(since).filter(|since| now.saturating_sub(*since) >= MAINTENANCE_WINDOW)?;
    let summary = sanitize_line(&format!("this nameserver is still withdrawn by {who} ({why})"));
    Some(AlertCondition::server_wide(AlertKind::NameserverWithdrawn, summary, since))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::format_rfc3339;

    #[test]
    fn withdrawal_is_reported_only_after_the_maintenance_window() {
        let since = Duration::from_secs(1_800_000_000);
        let withdrawal = Withdrawal { since: format_rfc3339(since), who: "ana".into(), why: "disk".into() };
        let reported_since = |now| long_withdrawal_condition(&withdrawal, now).map(|found| found.since);
        assert_eq!(reported_since(Duration::ZERO), None);
        assert_eq!(reported_since(since + MAINTENANCE_WINDOW - Duration::from_secs(1)), None);
        assert_eq!(reported_since(since + MAINTENANCE_WINDOW), Some(since));
    }
}

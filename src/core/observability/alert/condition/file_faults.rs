//! Alerts about files: unwritable or lost state files, unusable third-party files, and the certificate of the
//! encrypted listeners.

use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};

/// A file that cannot be written or used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFault {
    /// The name of the file, as operators know it.
    pub file: Arc<str>,
    /// When the fault started, as Unix time.
    pub since: Duration,
    pub reason: Arc<str>,
}

/// Returns a single condition for all files, because they share a cause.
pub fn unwritable_state_condition(faults: &[FileFault]) -> Option<AlertCondition> {
    let first = faults.iter().min_by_key(|fault| fault.since)?;
    let names: Vec<&str> = faults.iter().map(|fault| &*fault.file).collect();
    let summary = sanitize_line(&format!(
        "cannot write {} to the state directory, so recent changes would be lost on restart: {}",
        names.join(", "),
        first.reason
    ));
    Some(AlertCondition::server_wide(AlertKind::StateUnwritten, summary, first.since))
}

pub fn lost_state_conditions(faults: &[FileFault]) -> impl Iterator<Item = AlertCondition> {
    faults.iter().map(|fault| {
        AlertCondition::new(
            AlertKey::with_label(AlertKind::StateLost, AlertLabel::File, Arc::clone(&fault.file)),
            sanitize_line(&fault.reason),
            fault.since,
        )
    })
}

/// A listener certificate is reported when it has less time left than this. ACME clients renew weeks earlier.
const CERTIFICATE_WARNING_PERIOD: Duration = Duration::from_secs(7 * 86_400);
/// A certificate with a lifetime under four weeks is reported in its last quarter. Some are valid for six
/// days and are renewed halfway through.
const CERTIFICATE_LIFETIME_DIVISOR: u32 = 4;
const CERTIFICATE_RENEWAL_TIME: Duration = Duration::from_secs(10);

/// Returns `None` at first, because a renewal replaces the certificate and its key one after the other.
pub fn unusable_certificate_files_condition(
    table: &str,
    age: Duration,
    error: &str,
    now: Duration,
) -> Option<AlertCondition> {
    let summary = format!(
        "the {table} files cannot be loaded, so TLS keeps the old certificate and may fail after a restart: {error}"
    );
    (age >= CERTIFICATE_RENEWAL_TIME).then(|| {
        AlertCondition::server_wide(
            AlertKind::ListenerCertificate,
            sanitize_line(&summary),
            now.saturating_sub(age),
        )
    })
}

/// `remaining` is the time until the certificate of `table`, such as `[https]`, expires, and `lifetime` is its total
/// validity period.
pub fn listener_certificate_condition(
    table: &str,
    remaining: Duration,
    lifetime: Duration,
    now: Duration,
) -> Option<AlertCondition> {
    let threshold = if lifetime.is_zero() {
        CERTIFICATE_WARNING_PERIOD
    } else {
        CERTIFICATE_WARNING_PERIOD.min(lifetime / CERTIFICATE_LIFETIME_DIVISOR)
    };
    let overdue = threshold.checked_sub(remaining).filter(|overdue| !overdue.is_zero())?;
    let summary = match remaining.as_secs() / 86_400 {
        _ if remaining.is_zero() => {
            format!("the {table} certificate has expired or is unusable; its clients cannot connect")
        }
        0 => format!("the {table} certificate expires within 24 hours"),
        1 => format!("the {table} certificate expires in 1 day"),
        days => format!("the {table} certificate expires in {days} days"),
    };
    Some(AlertCondition::server_wide(AlertKind::ListenerCertificate, summary, now.saturating_sub(overdue)))
}

pub fn unusable_source_conditions(faults: &[FileFault]) -> impl Iterator<Item = AlertCondition> {
    faults.iter().map(|fault| {
        AlertCondition::new(
            AlertKey::with_label(AlertKind::SourceUnusable, AlertLabel::File, Arc::clone(&fault.file)),
            sanitize_line(&format!(
                "using the last known good version of {} because the current file is unusable: {}",
                fault.file, fault.reason
            )),
            fault.since,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_alerts_a_week_before_expiry_or_in_last_quarter_if_short_lived() {
        let day = Duration::from_secs(86_400);
        let evaluate = |remaining: Duration| {
            listener_certificate_condition("`[https]`", remaining, day * 90, day * 100)
                .map(|condition| (condition.summary, condition.since))
        };
        let short_lived_alerts =
            |remaining| listener_certificate_condition("`[https]`", remaining, day * 6, day * 100).is_some();
        assert_eq!([day * 6, day * 2, day].map(short_lived_alerts), [false, false, true]);
        assert_eq!(evaluate(day * 7), None);
        assert_eq!(evaluate(day * 5), Some(("the `[https]` certificate expires in 5 days".into(), day * 98)));
        assert!(evaluate(Duration::ZERO).unwrap().0.contains("has expired"));
    }
}

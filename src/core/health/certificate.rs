//! Tracks when a target's certificate expires, and detects changes that need a warning.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::base::text::format_coarse_time_span;

/// Expiry times closer than this are considered equal: each probe recomputes the expiry from a wall clock
/// that may be adjusted.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(60);

const DEFAULT_WARNING_PERIOD: Duration = Duration::from_secs(14 * 86_400);
const CRITICAL_PERIOD: Duration = Duration::from_hours(48);

/// What a probe found out about one certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CertificateValidity {
    /// Zero if the certificate has expired.
    pub remaining: Duration,
    pub profile: CertificateProfile,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateProfile {
    /// The length of the validity period, if it is known.
    pub lifetime_secs: Option<u64>,
    pub is_intermediate: bool,
}

impl CertificateProfile {
    /// Returns how long before the expiry the warning and the critical alert start. By default, that is well after a
    /// short-lived certificate is due for renewal, which is when a third or half of its lifetime remains.
    pub fn alert_periods(self, expires_within: Option<Duration>) -> (Duration, Duration) {
        let lifetime = self.lifetime_secs.map_or(Duration::MAX, Duration::from_secs);
        match expires_within {
            Some(period) => (period, CRITICAL_PERIOD),
            None => (DEFAULT_WARNING_PERIOD.min(lifetime / 6), CRITICAL_PERIOD.min(lifetime / 12)),
        }
    }
}

impl CertificateValidity {
    /// The lifetime is unknown.
    pub fn expiring_in(remaining: Duration) -> CertificateValidity {
        CertificateValidity { remaining, ..CertificateValidity::default() }
    }

    /// Of the certificates in a chain, the one with the highest value is reported.
    pub fn urgency(&self, expires_within: Option<Duration>) -> (bool, bool, Reverse<Duration>) {
        let (warning, critical) = self.profile.alert_periods(expires_within);
        (self.remaining < warning, self.remaining < critical, Reverse(self.remaining))
    }
}

/// Returns "has expired", or a phrase such as "expires in 3 days".
pub(crate) fn describe_expiry(remaining: Duration) -> String {
    match remaining.is_zero() {
        true => "has expired".into(),
        false => format!("expires in {}", format_coarse_time_span(remaining)),
    }
}

/// The expiry of the certificate that a target last presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    expires_at: Instant,
    is_expiring_soon: bool,
    pub profile: CertificateProfile,
}

/// A change to a target's certificate that operators are notified of, once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CertificateChange {
    /// The certificate now expires within the check's `expires_within`.
    ExpiringSoon,
    /// The previous certificate was expiring soon, and the new one is not.
    Renewed,
}

impl CertificateChange {
    pub(super) fn between(
        old: Option<CertificateExpiry>,
        new: Option<CertificateExpiry>,
    ) -> Option<CertificateChange> {
        match (old.is_some_and(|old| old.is_expiring_soon), new?.is_expiring_soon) {
            (false, true) => Some(CertificateChange::ExpiringSoon),
            (true, false) => Some(CertificateChange::Renewed),
            _ => None,
        }
    }
}

impl CertificateExpiry {
    pub(super) fn new(
        expires_at: Instant,
        is_expiring_soon: bool,
        profile: CertificateProfile,
    ) -> CertificateExpiry {
        CertificateExpiry { expires_at, is_expiring_soon, profile }
    }

    /// Returns when the certificate expires, which is in the past if it already has.
    pub fn expires_at(&self) -> Instant {
        self.expires_at
    }

    pub fn is_expiring_soon(&self) -> bool {
        self.is_expiring_soon
    }

    /// Compares a certificate with the `previous` one, and returns its expiry, or `None` if nothing changed.
    pub(crate) fn detect_change(
        previous: Option<CertificateExpiry>,
        CertificateValidity { remaining, profile }: CertificateValidity,
        expires_within: Option<Duration>,
        now: Instant,
    ) -> Option<CertificateExpiry> {
        let expires_at = now.checked_add(remaining)?;
        let is_same = |previous: &CertificateExpiry| {
            let both_expired = remaining.is_zero() && previous.expires_at <= now;
            both_expired
                || expires_at.saturating_duration_since(previous.expires_at)
                    + previous.expires_at.saturating_duration_since(expires_at)
                    < EXPIRY_TOLERANCE
        };
        // Keep a known expiry time as first computed, so that a clock adjustment does not look like a new
        // certificate.
        let (expires_at, profile) = previous
            .filter(is_same)
            .map_or((expires_at, profile), |previous| (previous.expires_at, previous.profile));
        let is_expiring_soon =
            expires_at.saturating_duration_since(now) < profile.alert_periods(expires_within).0;
        Some(CertificateExpiry { expires_at, is_expiring_soon, profile })
            .filter(|current| previous != Some(*current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const WARN_WITHIN: Duration = Duration::from_secs(14 * 86_400);

    /// Returns the change detected on each day, given the days of validity that remain on that day.
    fn daily_changes(days: &[u32]) -> Vec<Option<CertificateChange>> {
        let start = Instant::now();
        let mut previous = None;
        let observe_day = |(day, remaining): (u32, &u32)| {
            let observed = CertificateExpiry::detect_change(
                previous,
                CertificateValidity::expiring_in(DAY * *remaining),
                None,
                start + DAY * day,
            );
            let change = CertificateChange::between(previous, observed);
            previous = observed.or(previous);
            change
        };
        (0..).zip(days).map(observe_day).collect()
    }

    #[test]
    fn approaching_expiry_and_renewal_are_each_reported_once() {
        let changes = daily_changes(&[16, 15, 14, 13, 12, 90, 89]);
        let expiring = Some(CertificateChange::ExpiringSoon);
        let renewed = Some(CertificateChange::Renewed);
        assert_eq!(changes, [None, None, None, expiring, None, renewed, None]);
    }

    #[test]
    fn expiring_certificate_is_reported_when_first_seen() {
        assert_eq!(daily_changes(&[3, 2]), [Some(CertificateChange::ExpiringSoon), None]);
        assert_eq!(
            daily_changes(&[0, 0, 0]),
            [Some(CertificateChange::ExpiringSoon), None, None],
            "an expired certificate is reported only once"
        );
    }

    #[test]
    fn a_renewal_that_expires_soon_again_is_not_reported() {
        assert_eq!(daily_changes(&[3, 10]), [Some(CertificateChange::ExpiringSoon), None]);
    }

    #[test]
    fn one_second_clock_adjustment_is_not_a_change() {
        let start = Instant::now();
        let first = CertificateExpiry::detect_change(
            None,
            CertificateValidity::expiring_in(WARN_WITHIN + DAY),
            None,
            start,
        )
        .unwrap();
        let second = Duration::from_secs(1);
        assert_eq!(
            CertificateExpiry::detect_change(
                Some(first),
                CertificateValidity::expiring_in(WARN_WITHIN + DAY + second),
                None,
                start
            ),
            None
        );
        assert_eq!(
            CertificateExpiry::detect_change(
                Some(first),
                CertificateValidity::expiring_in(WARN_WITHIN + DAY - second),
                None,
                start
            ),
            None
        );
    }
}

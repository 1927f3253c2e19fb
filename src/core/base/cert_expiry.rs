//! Reads the validity period of an X.509 certificate.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use der::asn1::{GeneralizedTime, UtcTime};
use der::{Decode, SliceReader, Tag};

use super::x509::CertificateFields;

/// Returns how long a DER certificate remains valid: zero if it has expired, `None` if it cannot be parsed.
pub fn remaining_validity(der: &[u8], now: SystemTime) -> Option<Duration> {
    let expires_at = expiry_time(der)?;
    Some(expires_at.saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

/// Returns the Unix time at which a DER certificate expires, or `None` if it cannot be parsed.
pub fn expiry_time(der: &[u8]) -> Option<Duration> {
    parse_time(CertificateFields::parse(der)?.validity_dates()?[1]).ok()
}

/// Returns the length of a DER certificate's validity period, or `None` if it cannot be parsed.
pub fn total_lifetime(der: &[u8]) -> Option<Duration> {
    validity_period(der).map(|period| period.end().saturating_sub(*period.start()))
}

/// Returns the validity period of a DER certificate as Unix times, or `None` if it cannot be parsed.
pub fn validity_period(der: &[u8]) -> Option<RangeInclusive<Duration>> {
    let [not_before, not_after] = CertificateFields::parse(der)?.validity_dates()?.map(parse_time);
    Some(not_before.ok()?..=not_after.ok()?)
}

/// Parses a DER UTCTime or GeneralizedTime into a Unix time.
fn parse_time(encoded: &[u8]) -> der::Result<Duration> {
    let mut reader = SliceReader::new(encoded)?;
    match Tag::peek(&reader)? {
        Tag::UtcTime => Ok(UtcTime::decode(&mut reader)?.to_unix_duration()),
        _ => Ok(GeneralizedTime::decode(&mut reader)?.to_unix_duration()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn parses_expiry_before_and_after_2050() {
        // RFC 5280 §4.1.2.5: UTCTime until 2049, GeneralizedTime from 2050 on.
        for (year, unix) in [(2031, 1_924_992_000), (2051, 2_556_144_000)] {
            let mut params = CertificateParams::new(["a.example".into()]).unwrap();
            params.not_before = date_time_ymd(year - 1, 12, 30);
            params.not_after = date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let time_at = |secs: u64| UNIX_EPOCH + Duration::from_secs(secs);
            assert_eq!(
                remaining_validity(certificate.der(), time_at(unix - 60)),
                Some(Duration::from_secs(60))
            );
            assert_eq!(remaining_validity(certificate.der(), time_at(unix + 60)), Some(Duration::ZERO));
            assert_eq!(total_lifetime(certificate.der()), Some(Duration::from_secs(2 * 86_400)));
        }
    }

    proptest! {
        // Parsing never panics.
        #[test]
        fn arbitrary_bytes_do_not_panic(der in prop::collection::vec(any::<u8>(), 0..500)) {
            let _ = remaining_validity(&der, UNIX_EPOCH);
        }
    }
}

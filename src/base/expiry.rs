//! Reads when a certificate expires.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use der::asn1::{GeneralizedTime, UtcTime};
use der::{Decode, SliceReader, Tag};

use super::x509::CertificateFields;

/// How long a DER certificate is still valid; zero once it has expired, `None` if it is unreadable.
pub fn left(der: &[u8], now: SystemTime) -> Option<Duration> {
    let ends = ends(der)?;
    Some(ends.saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

/// When a DER certificate expires, since 1970; `None` if it is unreadable.
pub fn ends(der: &[u8]) -> Option<Duration> {
    date(CertificateFields::parse(der)?.dates()?[1]).ok()
}

/// For how long a DER certificate is valid from its first day on; `None` if it is unreadable.
pub fn lasts(der: &[u8]) -> Option<Duration> {
    validity(der).map(|period| period.end().saturating_sub(*period.start()))
}

/// The validity period of a DER certificate, since 1970; `None` if it is unreadable.
pub(super) fn validity(der: &[u8]) -> Option<RangeInclusive<Duration>> {
    let [not_before, not_after] = CertificateFields::parse(der)?.dates()?.map(date);
    Some(not_before.ok()?..=not_after.ok()?)
}

fn date(encoded: &[u8]) -> der::Result<Duration> {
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
    fn the_end_is_read_before_and_after_2050() {
        // RFC 5280 §4.1.2.5: UTCTime until 2049, GeneralizedTime from 2050 on.
        for (year, unix) in [(2031, 1_924_992_000), (2051, 2_556_144_000)] {
            let mut params = CertificateParams::new(["a.example".into()]).unwrap();
            params.not_before = date_time_ymd(year - 1, 12, 30);
            params.not_after = date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let at = |second: u64| UNIX_EPOCH + Duration::from_secs(second);
            assert_eq!(left(certificate.der(), at(unix - 60)), Some(Duration::from_secs(60)));
            assert_eq!(left(certificate.der(), at(unix + 60)), Some(Duration::ZERO));
            assert_eq!(lasts(certificate.der()), Some(Duration::from_secs(2 * 86_400)));
        }
    }

    proptest! {
        // Reading never panics.
        #[test]
        fn garbage_has_no_end(der in prop::collection::vec(any::<u8>(), 0..500)) {
            let _ = left(&der, UNIX_EPOCH);
        }
    }
}

//! Finds the certificate whose expiry a probe reports.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::{CertificateDer, UnixTime};

use steerdns_core::base::cert_expiry;
use steerdns_core::base::tls_client::ChainVerifier;
use steerdns_core::health::certificate::{CertificateProfile, CertificateValidity};

/// Bounds the work for a server that sends many certificates.
const MAX_INTERMEDIATES: usize = 8;

/// Returns the most urgent of the server's certificate and the intermediates that its verification needs. Others, such
/// as a cross-signature for old clients, may expire. A chain is verified again only if an intermediate is more urgent.
pub(super) fn most_urgent_certificate(
    chain: &[CertificateDer<'_>],
    verifier: &ChainVerifier,
    expires_within: Option<Duration>,
    now: SystemTime,
) -> Option<CertificateValidity> {
    let (leaf, intermediates) = chain.split_first()?;
    let intermediates = &intermediates[..intermediates.len().min(MAX_INTERMEDIATES)];
    let read = |der: &CertificateDer<'_>, is_intermediate: bool| {
        let lifetime_secs = cert_expiry::total_lifetime(der).map(|lifetime| lifetime.as_secs());
        let profile = CertificateProfile { lifetime_secs, is_intermediate };
        Some(CertificateValidity { remaining: cert_expiry::remaining_validity(der, now)?, profile })
    };
    let unix_time = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).ok()?);
    let verifies_with = |keep: &dyn Fn(&CertificateValidity) -> bool| {
        let kept = intermediates.iter().filter(|der| read(der, true).is_some_and(|other| keep(&other)));
        verifier.accepts(leaf, &kept.cloned().collect::<Vec<_>>(), unix_time)
    };
    // An intermediate is needed if the chain verifies until it expires, but not afterward.
    let is_needed = |validity: &CertificateValidity| {
        !verifies_with(&|other| other.remaining > validity.remaining)
            && verifies_with(&|other| other.remaining >= validity.remaining)
    };
    let mut most_urgent = read(leaf, false)?;
    for validity in intermediates.iter().filter_map(|der| read(der, true)) {
        if validity.urgency(expires_within) > most_urgent.urgency(expires_within) && is_needed(&validity) {
            most_urgent = validity;
        }
    }
    Some(most_urgent)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn only_the_intermediates_that_verification_needs_count() {
        let now = SystemTime::now();
        let params = |name: &str, hours_left: u32| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca =
                if name == "leaf" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
            (params.not_before, params.not_after) =
                ((now - HOUR * 9000).into(), (now + HOUR * hours_left + HOUR / 2).into());
            params
        };
        let [root_key, key, other_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let root = params("root", 9000).self_signed(&root_key).unwrap();
        let verifier = ChainVerifier::new(Some(root.pem().as_bytes())).unwrap();
        let root_issuer = Issuer::new(params("root", 9000), &root_key);
        let intermediate = |hours| params("ca", hours).signed_by(&key, &root_issuer).unwrap().der().clone();
        let unrelated = params("other", 5).self_signed(&other_key).unwrap().der().clone();
        let leaf = params("leaf", 2000).signed_by(&other_key, &Issuer::new(params("ca", 0), &key)).unwrap();
        let cases = [
            (vec![intermediate(5000)], (2000, false)),
            (vec![intermediate(20)], (20, true)),
            (vec![intermediate(5000), unrelated.clone()], (2000, false)),
            (vec![intermediate(20), unrelated.clone()], (20, true)),
            (vec![intermediate(20), intermediate(5000)], (2000, false)),
            (vec![intermediate(20), intermediate(100)], (100, true)),
            (vec![unrelated], (2000, false)),
        ];
        for (intermediates, expected) in cases {
            let chain = [vec![leaf.der().clone()], intermediates].concat();
            let found = most_urgent_certificate(&chain, &verifier, None, now).unwrap();
            assert_eq!((found.remaining.as_secs() / 3600, found.profile.is_intermediate), expected);
        }
    }
}

//! TLS client configuration for health checks and alert receivers: server verification and client
//! certificates.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore,
    SignatureScheme,
};
use webpki::RawPublicKeyEntity;

use super::cert_expiry;
use super::x509::{CertificateFields, SubjectName};

/// Which server certificates a client accepts. The server must always sign the handshake with the
/// certificate's key.
#[derive(Clone, Copy, Debug)]
pub enum ServerTrust<'r> {
    /// Any certificate.
    Any,
    /// Certificates that chain to a built-in root.
    BuiltInRoots,
    /// Certificates that are in this PEM file, or chain to one in it.
    Roots(&'r [u8]),
}

impl<'r> ServerTrust<'r> {
    /// Uses the built-in roots if `pem` is `None`.
    pub fn from_roots(pem: Option<&'r [u8]>) -> ServerTrust<'r> {
        pem.map_or(ServerTrust::BuiltInRoots, ServerTrust::Roots)
    }
}

pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Builds a configuration for TLS 1.2 and 1.3. Fails if the roots are invalid.
pub fn client_config(
    trust: ServerTrust<'_>,
    identity: Option<&ClientIdentity>,
) -> Result<ClientConfig, String> {
    let provider = crypto_provider();
    let roots = match trust {
        ServerTrust::Any => None,
        ServerTrust::BuiltInRoots => Some(TrustedRoots::load_built_in()),
        ServerTrust::Roots(pem) => {
            Some(TrustedRoots::parse(pem).map_err(|reason| format!("roots: {reason}"))?)
        }
    };
    let verifier = Arc::new(ServerVerifier { roots, algorithms: provider.signature_verification_algorithms });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(match identity {
        Some(ClientIdentity(key)) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())))
        }
        None => builder.with_no_client_auth(),
    })
}

/// Tests whether a chain of certificates leads to a trusted root, whatever the server's name.
#[derive(Debug)]
pub struct ChainVerifier(TrustedRoots);

impl ChainVerifier {
    /// Uses the built-in roots if `pem` is `None`.
    pub fn new(pem: Option<&[u8]>) -> Result<ChainVerifier, String> {
        pem.map_or_else(|| Ok(TrustedRoots::load_built_in()), TrustedRoots::parse).map(ChainVerifier)
    }

    pub fn accepts(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let (TrustedRoots { anchors, listed }, provider) = (&self.0, crypto_provider());
        let algorithms = provider.signature_verification_algorithms.all;
        listed.iter().any(|listed| **listed == **leaf)
            || ParsedCertificate::try_from(leaf).is_ok_and(|leaf| {
                verify_server_cert_signed_by_trust_anchor(&leaf, anchors, intermediates, now, algorithms)
                    .is_ok()
            })
    }
}

/// A client certificate with its chain and its private key.
#[derive(Clone, derive_more::Debug)]
#[debug("ClientIdentity {{ .. }}")]
pub struct ClientIdentity(Arc<CertifiedKey>);

/// Why a client certificate and key were rejected. No variant contains file contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientIdentityError {
    /// The certificate file has no well-formed PEM certificate.
    InvalidCertificate,
    /// The key file has no unencrypted PEM private key.
    MissingKey,
    /// The key is malformed, or its algorithm or size is not supported.
    UnsupportedKey,
    /// The key does not belong to the first certificate.
    KeyMismatch,
}

impl ClientIdentity {
    /// Parses a PEM certificate chain, leaf first, and a matching PEM private key. The certificate may have
    /// any X.509 version.
    pub fn parse(chain: &[u8], key: &[u8]) -> Result<ClientIdentity, ClientIdentityError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
        let chain = chain.map_err(|_| ClientIdentityError::InvalidCertificate)?;
        let leaf = chain.first().and_then(|leaf| CertificateFields::parse(leaf));
        let leaf = leaf.ok_or(ClientIdentityError::InvalidCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| ClientIdentityError::MissingKey)?;
        let key =
            aws_lc_rs::sign::any_supported_type(&key).map_err(|_| ClientIdentityError::UnsupportedKey)?;
        if key.public_key().is_some_and(|public_key| public_key.as_ref() != leaf.public_key) {
            return Err(ClientIdentityError::KeyMismatch);
        }
        Ok(ClientIdentity(Arc::new(CertifiedKey::new(chain, key))))
    }
}

/// The certificate determines the key, so only the chains are compared.
impl PartialEq for ClientIdentity {
    fn eq(&self, other: &ClientIdentity) -> bool {
        self.0.cert == other.0.cert
    }
}

impl Eq for ClientIdentity {}

/// The root certificates that a server's certificate is verified against.
#[derive(Debug)]
struct TrustedRoots {
    anchors: RootCertStore,
    /// The certificates that the operator listed, which a server may also present as its own.
    listed: Vec<CertificateDer<'static>>,
}

impl TrustedRoots {
    fn load_built_in() -> TrustedRoots {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
        TrustedRoots { anchors, listed: Vec::new() }
    }

    /// Parses a PEM file of trusted certificates. Fails if it has none, or if one is malformed.
    fn parse(pem: &[u8]) -> Result<TrustedRoots, String> {
        let listed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let listed = listed.map_err(|error| error.to_string())?;
        if listed.is_empty() {
            return Err("the file contains no certificate".into());
        }
        if let Some(index) = listed.iter().position(|der| CertificateFields::parse(der).is_none()) {
            return Err(format!("certificate {} in the file is malformed", index + 1));
        }
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(listed.iter().cloned());
        Ok(TrustedRoots { anchors, listed })
    }
}

/// Verifies server certificates. Unlike the rustls verifier, it parses a certificate with webpki only to
/// build a chain.
#[derive(Debug)]
struct ServerVerifier {
    /// If `None`, any certificate is accepted.
    roots: Option<TrustedRoots>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    /// Accepts a certificate that is valid at `now` and for `name`, and is a trusted root or chains to one.
    /// Without roots, accepts any.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.roots {
            None => {}
            Some(roots) if roots.listed.iter().any(|listed| **listed == **leaf) => {
                verify_listed_certificate(leaf, name, now)?;
            }
            Some(TrustedRoots { anchors, .. }) => {
                let leaf = ParsedCertificate::try_from(leaf)?;
                verify_server_cert_signed_by_trust_anchor(
                    &leaf,
                    anchors,
                    intermediates,
                    now,
                    self.algorithms.all,
                )?;
                verify_server_name(&leaf, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    /// Uses only the public key from `certificate`.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let public_key = extract_public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&public_key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2 a scheme does not name the curve, so it has several candidates.
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, candidates) = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let mut results =
            candidates.iter().map(|algorithm| key.verify_signature(*algorithm, message, signed.signature()));
        match results.any(|result| result.is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// Uses only the public key from `certificate`.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &extract_public_key(certificate)?,
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Describes a certificate that is outside its validity period. The messages of rustls contain the current time, so
/// each attempt would count as a different error.
pub(super) fn describe_validity_error(error: &io::Error) -> Option<&'static str> {
    let Error::InvalidCertificate(cause) = error.get_ref()?.downcast_ref::<Error>()? else {
        return None;
    };
    match cause {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            Some("the certificate has expired")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            Some("the certificate is not valid yet")
        }
        _ => None,
    }
}

/// Extracts the SubjectPublicKeyInfo from a DER certificate.
fn extract_public_key<'c>(certificate: &'c [u8]) -> Result<SubjectPublicKeyInfoDer<'c>, CertificateError> {
    let fields = CertificateFields::parse(certificate).ok_or(CertificateError::BadEncoding)?;
    Ok(fields.public_key.into())
}

/// Verifies a certificate that the operator listed in `roots`: it needs no issuer, but must be valid now and
/// for `name`.
fn verify_listed_certificate(
    der: &[u8],
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let validity = cert_expiry::validity_period(der).ok_or(CertificateError::BadEncoding)?;
    let now = Duration::from_secs(now.as_secs());
    if now < *validity.start() {
        return Err(CertificateError::NotValidYet);
    }
    if now > *validity.end() {
        return Err(CertificateError::Expired);
    }
    let names = CertificateFields::parse(der).and_then(|fields| fields.subject_names());
    let names = names.ok_or(CertificateError::BadEncoding)?;
    if names.iter().any(|presented| matches_server_name(presented, name)) {
        return Ok(());
    }
    let presented = names.iter().filter_map(format_subject_name).collect();
    Err(CertificateError::NotValidForNameContext { expected: name.to_owned(), presented })
}

/// Returns whether a name in a certificate matches the expected host name or IP address.
fn matches_server_name(presented: &SubjectName<'_>, expected: &ServerName<'_>) -> bool {
    let Some(text) = format_subject_name(presented) else { return false };
    match (presented, expected) {
        (SubjectName::Ip(_) | SubjectName::Common(_), ServerName::IpAddress(address)) => {
            text.parse() == Ok(IpAddr::from(*address))
        }
        (SubjectName::Dns(_) | SubjectName::Common(_), ServerName::DnsName(host)) => {
            let host = host.as_ref().trim_end_matches('.');
            // A wildcard matches exactly one label (RFC 6125 §6.4.3).
            match text.strip_prefix("*.") {
                Some(domain) => {
                    host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
                }
                None => host.eq_ignore_ascii_case(&text),
            }
        }
        _ => false,
    }
}

/// Formats a name or IP address from a certificate. Returns `None` for invalid UTF-8 or address lengths.
fn format_subject_name(name: &SubjectName<'_>) -> Option<String> {
    match *name {
        SubjectName::Dns(text) | SubjectName::Common(text) => str::from_utf8(text).ok().map(String::from),
        SubjectName::Ip(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd, generate_simple_self_signed};

    use super::*;

    /// 2030-06-01.
    const NOW: u64 = 1_906_502_400;

    /// Verifies a listed certificate that is valid during 2030.
    fn verify(common: &str, alternative: &[&str], name: &str, now: u64) -> Result<(), CertificateError> {
        let alternative: Vec<String> = alternative.iter().map(|name| (*name).into()).collect();
        let mut params = CertificateParams::new(alternative).unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        (params.not_before, params.not_after) = (date_time_ymd(2030, 1, 1), date_time_ymd(2031, 1, 1));
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
        verify_listed_certificate(certificate.der(), &name.try_into().unwrap(), now)
    }

    /// Collecting it would delay the first probe; see .cargo/config.toml.
    #[test]
    fn random_numbers_need_no_cpu_jitter() {
        assert!(::aws_lc_rs::try_fips_cpu_jitter_entropy().is_err());
    }

    #[test]
    fn clients_prefer_post_quantum_key_exchange_and_offer_classical_groups() {
        use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};

        let config = client_config(ServerTrust::Any, None).unwrap();
        let groups: Vec<_> = config.crypto_provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups[0], X25519MLKEM768);
        assert!([X25519, secp256r1, secp384r1].iter().all(|group| groups.contains(group)), "{groups:?}");
    }

    #[test]
    fn a_listed_certificate_must_be_for_the_server_name() {
        let cases: [(&str, &[&str], &str, bool); 10] = [
            ("a.example", &[], "A.Example.", true),
            ("a.example", &[], "b.example", false),
            ("a.example", &["b.example"], "a.example", false),
            ("a.example", &["b.example"], "b.example", true),
            ("x", &["*.a.example"], "b.a.example", true),
            ("x", &["*.a.example"], "c.b.a.example", false),
            ("x", &["*.a.example"], "a.example", false),
            ("192.0.2.1", &[], "192.0.2.1", true),
            ("x", &["192.0.2.1", "2001:db8::1"], "2001:db8::1", true),
            ("x", &["192.0.2.1"], "192.0.2.2", false),
        ];
        for (common, alternative, name, is_valid) in cases {
            assert_eq!(verify(common, alternative, name, NOW).is_ok(), is_valid, "{alternative:?} {name}");
        }
    }

    #[test]
    fn a_listed_certificate_must_be_valid_now() {
        let verify_at = |now| verify("a.example", &[], "a.example", now);
        assert_eq!(verify_at(NOW - 365 * 86_400), Err(CertificateError::NotValidYet));
        assert_eq!(verify_at(NOW + 365 * 86_400), Err(CertificateError::Expired));
    }

    #[test]
    fn roots_without_a_valid_certificate_are_an_error() {
        let error = |pem: &str| client_config(ServerTrust::Roots(pem.as_bytes()), None).unwrap_err();
        let pem = |body: &str| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        assert_eq!(error(""), "roots: the file contains no certificate");
        assert_eq!(error(&pem("AAAA")), "roots: certificate 1 in the file is malformed");
        assert!(error(&pem("????")).starts_with("roots: "));
    }

    #[test]
    fn the_built_in_roots_are_loaded() {
        assert!(TrustedRoots::load_built_in().anchors.len() > 100);
    }

    #[test]
    fn a_client_identity_needs_a_certificate_and_its_key() {
        let [first, second] = [(); 2].map(|()| generate_simple_self_signed(["probe".into()]).unwrap());
        let certificate = first.cert.pem();
        let key = first.signing_key.serialize_pem();
        let error = |chain: &str, key: &str| ClientIdentity::parse(chain.as_bytes(), key.as_bytes()).err();
        assert_eq!(error(&certificate, &key), None);
        assert_eq!(error(&key, &key), Some(ClientIdentityError::InvalidCertificate));
        assert_eq!(error(&certificate, &certificate), Some(ClientIdentityError::MissingKey));
        assert_eq!(error(&second.cert.pem(), &key), Some(ClientIdentityError::KeyMismatch));
        let garbage = certificate.replace("CERTIFICATE", "PRIVATE KEY");
        assert_eq!(error(&certificate, &garbage), Some(ClientIdentityError::UnsupportedKey));
    }
}

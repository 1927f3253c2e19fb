//! A server's fleet credentials: the fleet's private CA, the server's certificate and key, and signing with
//! that key.
//!
//! The first server creates the CA and holds its key. It issues the certificates of all other servers and
//! renews them long before they expire; they receive the new ones through gossip. A renewed certificate has
//! the same key, so existing signatures stay valid. Alternatively, all servers share the CA key, and each
//! issues its own certificate.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, date_time_ymd,
};
use rustls::crypto::aws_lc_rs as provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SigningKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};
use serde::{Deserialize, Serialize};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::clock::unix_now;
use steerdns_core::base::cert_expiry;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::fleet::signing::{Base64Bytes, MachineIdentity, MemberSigner, MemberVerifier};

pub(crate) const CERT_VALIDITY: Duration = Duration::from_secs(365 * SECS_PER_DAY);
/// A certificate is renewed once it has at most this much time left. This gives the CA's server half a year
/// to come back from an outage.
pub const RENEWAL_WINDOW: Duration = Duration::from_secs(180 * SECS_PER_DAY);
const SECS_PER_DAY: u64 = 86_400;
/// The CA's common name, by which certificates identify their issuer.
const CA_COMMON_NAME: &str = "steerdns fleet";
/// The DNS name shared by all certificates of a fleet, so that a server can connect to an address without
/// knowing which server is there.
const SHARED_DNS_NAME: &str = "member.steerdns-fleet";
/// The suffix of the DNS name that identifies an individual server.
const SERVER_NAME_SUFFIX: &str = ".name.steerdns-fleet";
/// The suffix of the DNS name that holds [`MachineIdentity::admitted_ms`].
const ADMISSION_SUFFIX: &str = ".admitted.steerdns-fleet";
/// The number of bytes before the point in the SubjectPublicKeyInfo of a P-256 key (RFC 5480 §2).
const SPKI_PREFIX_LEN: usize = 26;

/// The credentials of one fleet server, as stored in the state directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("FleetCredentials({name}, <redacted>)")]
pub struct FleetCredentials {
    pub name: Arc<str>,
    /// The CA certificate.
    pub authority: Base64Bytes,
    /// The CA's private key. Present only on the server that created the fleet, unless all servers share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_key: Option<Base64Bytes>,
    pub certificate: Base64Bytes,
    pub key: Base64Bytes,
    /// An address of the server that added this one, for steerdns.toml.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
}

type CredentialsError = String;

impl FleetCredentials {
    /// Creates a new fleet CA and the credentials of its first server, `name`.
    pub fn create_fleet(name: &str) -> Result<FleetCredentials, CredentialsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        FleetCredentials::from_ca_key(name, &key)
    }

    /// For a fleet whose members all have the CA key `pem`, an ECDSA P-256 key in PKCS #8 PEM format. Returns
    /// `stored`, the credentials of the previous run, if they are for the same name and CA key, and otherwise
    /// issues new ones.
    pub fn from_shared_ca_key(
        name: &str,
        pem: &str,
        stored: Option<&FleetCredentials>,
    ) -> Result<FleetCredentials, CredentialsError> {
        let key = KeyPair::from_pkcs8_pem_and_sign_algo(pem, &PKCS_ECDSA_P256_SHA256).map_err(|_| {
            "expected an ECDSA P-256 private key in PKCS #8 PEM format; create one with `openssl genpkey \
             -algorithm EC -pkeyopt ec_paramgen_curve:P-256`"
        })?;
        let issued = FleetCredentials::from_ca_key(name, &key)?;
        let is_reusable = |stored: &&FleetCredentials| {
            stored.name == issued.name && stored.authority_key == issued.authority_key
        };
        Ok(stored.filter(is_reusable).cloned().unwrap_or(issued))
    }

    /// The credentials include the CA's private `key`. CA certificates for the same key are interchangeable.
    fn from_ca_key(name: &str, key: &KeyPair) -> Result<FleetCredentials, CredentialsError> {
        let authority = ca_params()?.self_signed(key).map_err(|error| error.to_string())?;
        let founder = FleetCredentials {
            name: "".into(),
            authority: Base64Bytes(authority.der().to_vec()),
            authority_key: Some(Base64Bytes(key.serialize_der())),
            certificate: Base64Bytes::default(),
            key: Base64Bytes::default(),
            peer: None,
        };
        let authority_key = founder.authority_key.clone();
        Ok(FleetCredentials { authority_key, ..founder.issue_credentials(name)? })
    }

    /// Generates a key and certificate for a new server. Fails if this server does not have the CA key, or
    /// `name` is invalid.
    pub fn issue_credentials(&self, name: &str) -> Result<FleetCredentials, CredentialsError> {
        self.issue_successor(name, 0)
    }

    /// Like [`FleetCredentials::issue_credentials`], but the admission time is at least `earliest_ms`, whatever
    /// the clock says.
    pub fn issue_successor(
        &self,
        name: &str,
        earliest_ms: u64,
    ) -> Result<FleetCredentials, CredentialsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        let admitted_ms = duration_to_millis(unix_now()).max(earliest_ms);
        let certificate = self.issue_certificate(name, admitted_ms, &key)?;
        let authority = self.authority.clone();
        let key = Base64Bytes(key.serialize_der());
        Ok(FleetCredentials {
            name: name.into(),
            authority,
            authority_key: None,
            certificate,
            key,
            peer: None,
        })
    }

    /// Returns this server's credentials with the same key and another admission time. Fails without the CA key.
    pub fn with_admission_time(&self, admitted_ms: u64) -> Result<FleetCredentials, CredentialsError> {
        let key = MemberPublicKey(self.own_identity().key);
        Ok(FleetCredentials {
            certificate: self.issue_certificate(&self.name, admitted_ms, &key)?,
            ..self.clone()
        })
    }

    /// Fails if this server does not have the CA key.
    fn issue_certificate(
        &self,
        name: &str,
        admitted_ms: u64,
        key: &impl PublicKeyData,
    ) -> Result<Base64Bytes, CredentialsError> {
        let no_ca_key = "this nameserver does not have the fleet's CA key; run this command on the nameserver \
                         where you ran `steerdns fleet init`";
        let authority_key = self.authority_key.as_ref().ok_or(no_ca_key)?;
        let authority_key = KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(&*authority_key.0),
            &PKCS_ECDSA_P256_SHA256,
        );
        let issuer = Issuer::new(ca_params()?, authority_key.map_err(|error| error.to_string())?);
        let names = [
            SHARED_DNS_NAME.to_owned(),
            format!("{name}{SERVER_NAME_SUFFIX}"),
            format!("{admitted_ms}{ADMISSION_SUFFIX}"),
        ];
        let mut params =
            CertificateParams::new(names).map_err(|_| format!("invalid nameserver name `{name}`"))?;
        params.distinguished_name.push(DnType::CommonName, name);
        // A start date from a wrong clock would make every peer reject the certificate.
        params.not_before = date_time_ymd(2020, 1, 1);
        let (year, month, day) = expiry_date();
        params.not_after = date_time_ymd(year, month, day);
        let certificate = params.signed_by(key, &issuer).map_err(|error| error.to_string())?;
        Ok(Base64Bytes(certificate.der().to_vec()))
    }

    /// Returns a renewed version of a member's `certificate`, if renewal is due and this server has the CA
    /// key.
    pub fn renew_certificate(&self, certificate: &Base64Bytes) -> Option<Base64Bytes> {
        self.authority_key.as_ref()?;
        let remaining = cert_expiry::remaining_validity(&certificate.0, std::time::SystemTime::now())?;
        if remaining > RENEWAL_WINDOW && is_within_validity(certificate) {
            return None;
        }
        // Expired certificates are renewed too, since using one requires possession of its key.
        let MachineIdentity { name, admitted_ms, key } = self.verify_member_at(certificate, None)?;
        self.issue_certificate(&name, admitted_ms, &MemberPublicKey(key)).ok()
    }

    /// Replaces this server's certificate with `renewed` if that is valid, is for the same identity, and
    /// is an improvement. Returns whether it was replaced.
    pub fn adopt_renewed_certificate(&mut self, renewed: &Base64Bytes) -> bool {
        let remaining = |certificate: &Base64Bytes| {
            cert_expiry::remaining_validity(&certificate.0, std::time::SystemTime::now())
        };
        let own_identity = self.verify_member_at(&self.certificate, None);
        let is_own = own_identity.is_some() && self.verify_member_at(renewed, None) == own_identity;
        // If the clock is wrong now, only a server with the CA key can recover from an earlier expiry.
        let is_better = remaining(renewed) > remaining(&self.certificate)
            || self.authority_key.is_some() && !is_within_validity(&self.certificate);
        let is_adopted = is_own && is_better && is_within_validity(renewed);
        if is_adopted {
            self.certificate = renewed.clone();
        }
        is_adopted
    }

    /// Returns whether the certificate is invalid and cannot be renewed, because renewals need a connection.
    pub fn is_locked_out(&self) -> bool {
        self.authority_key.is_none() && !is_within_validity(&self.certificate)
    }

    pub fn remaining_validity(&self) -> Duration {
        cert_expiry::remaining_validity(&self.certificate.0, std::time::SystemTime::now()).unwrap_or_default()
    }

    /// Verifies `certificate` against the fleet CA and returns its owner. Returns `None` if it is from
    /// another CA or has expired.
    pub fn verify_member(&self, certificate: &Base64Bytes) -> Option<MachineIdentity> {
        self.verify_member_at(certificate, Some(UnixTime::now()))
    }

    /// If `time` is `None`, expiry is ignored.
    fn verify_member_at(&self, certificate: &Base64Bytes, time: Option<UnixTime>) -> Option<MachineIdentity> {
        let authority = CertificateDer::from(&*self.authority.0);
        let der = CertificateDer::from(&*certificate.0);
        let time = match time {
            Some(time) => time,
            // One minute before it expires.
            None => UnixTime::since_unix_epoch(
                cert_expiry::expiry_time(&certificate.0)?.saturating_sub(Duration::from_secs(60)),
            ),
        };
        let anchor = anchor_from_trusted_cert(&authority).ok()?;
        let certificate = EndEntityCert::try_from(&der).ok()?;
        let algorithms = [webpki::aws_lc_rs::ECDSA_P256_SHA256];
        let usage = KeyUsage::client_auth();
        certificate.verify_for_usage(&algorithms, &[anchor], &[], time, usage, None, None).ok()?;
        let name =
            certificate.valid_dns_names().find_map(|name| name.strip_suffix(SERVER_NAME_SUFFIX))?.into();
        let key = certificate.subject_public_key_info().as_ref().get(SPKI_PREFIX_LEN..)?.to_vec();
        let admitted_ms =
            certificate.valid_dns_names().find_map(|name| name.strip_suffix(ADMISSION_SUFFIX)?.parse().ok());
        Some(MachineIdentity { name, admitted_ms: admitted_ms.unwrap_or(0), key: Base64Bytes(key) })
    }

    /// Returns the signer for this server's gossip values and commands.
    pub fn signer(&self) -> Result<FleetSigner, CredentialsError> {
        let key = provider::sign::any_ecdsa_type(&to_private_key_der(&self.key))
            .map_err(|error| error.to_string())?;
        Ok(FleetSigner { name: Arc::clone(&self.name), key })
    }

    pub(crate) fn build_tls_config(&self) -> Result<FleetTlsConfig, CredentialsError> {
        let stringify = |error: rustls::Error| error.to_string();
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(self.authority.0.clone())).map_err(stringify)?;
        let roots = Arc::new(roots);
        let crypto = steerdns_core::base::tls_client::crypto_provider();
        let chain = || vec![CertificateDer::from(self.certificate.0.clone())];
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&crypto));
        let verifier = verifier.build().map_err(|error| error.to_string())?;
        let server =
            ServerConfig::builder_with_provider(Arc::clone(&crypto)).with_protocol_versions(&[&TLS13]);
        let server = server.map_err(stringify)?.with_client_cert_verifier(verifier);
        let server = server.with_single_cert(chain(), to_private_key_der(&self.key)).map_err(stringify)?;
        let client = ClientConfig::builder_with_provider(crypto).with_protocol_versions(&[&TLS13]);
        let client = client.map_err(stringify)?.with_root_certificates(roots);
        let client =
            client.with_client_auth_cert(chain(), to_private_key_der(&self.key)).map_err(stringify)?;
        let name = ServerName::try_from(SHARED_DNS_NAME).map_err(|error| error.to_string())?;
        Ok(FleetTlsConfig { server: Arc::new(server), client: Arc::new(client), server_name: name })
    }

    /// Encodes the credentials as a single line without spaces, for `steerdns fleet join`.
    pub fn to_join_token(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// The inverse of [`FleetCredentials::to_join_token`]. Ignores any whitespace in `token`.
    pub fn parse_join_token(token: &str) -> Result<FleetCredentials, CredentialsError> {
        let invalid =
            || "invalid or incomplete join token; copy the whole line from `steerdns fleet add`".to_owned();
        let token: String = token.chars().filter(|c| !c.is_whitespace()).collect();
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
        let credentials: FleetCredentials = serde_json::from_slice(&bytes).map_err(|_| invalid())?;
        credentials.signer()?;
        let certified_name = credentials.verify_member(&credentials.certificate).map(|member| member.name);
        if certified_name.as_ref() == Some(&credentials.name) { Ok(credentials) } else { Err(invalid()) }
    }
}

impl MemberVerifier for FleetCredentials {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn certificate(&self) -> &Base64Bytes {
        &self.certificate
    }

    fn current_owner(&self, certificate: &Base64Bytes) -> Option<Arc<str>> {
        self.verify_member(certificate).map(|member| member.name)
    }

    fn identify(&self, certificate: &Base64Bytes) -> Option<MachineIdentity> {
        self.verify_member_at(certificate, None)
    }

    fn is_valid_signature(&self, certificate: &Base64Bytes, text: &str, signature: &Base64Bytes) -> bool {
        let der = CertificateDer::from(&*certificate.0);
        let algorithm = webpki::aws_lc_rs::ECDSA_P256_SHA256;
        EndEntityCert::try_from(&der)
            .is_ok_and(|parsed| parsed.verify_signature(algorithm, text.as_bytes(), &signature.0).is_ok())
    }
}

struct MemberPublicKey(Base64Bytes);

impl PublicKeyData for MemberPublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[derive(Clone)]
pub(crate) struct FleetTlsConfig {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    /// The name that the peer's certificate must contain.
    pub server_name: ServerName<'static>,
}

/// Signs messages with a server's private key.
#[derive(Clone, Debug)]
pub struct FleetSigner {
    pub name: Arc<str>,
    key: Arc<dyn SigningKey>,
}

impl MemberSigner for FleetSigner {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn sign(&self, text: &str) -> Base64Bytes {
        let signer = self.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
        let signature = signer.and_then(|signer| signer.sign(text.as_bytes()).ok());
        // A P-256 key supports this scheme, and signing fails only without a random source. Other servers
        // then reject the empty signature.
        Base64Bytes(signature.unwrap_or_default())
    }
}

/// Wraps a PKCS #8 key for rustls, without validating it.
fn to_private_key_der(key: &Base64Bytes) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.0.clone()))
}

/// Returns the parameters of the CA certificate. They never change, so issued certificates always name their
/// issuer correctly.
fn ca_params() -> Result<CertificateParams, CredentialsError> {
    let mut params = CertificateParams::new([]).map_err(|error| error.to_string())?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, CA_COMMON_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn is_within_validity(certificate: &Base64Bytes) -> bool {
    cert_expiry::validity_period(&certificate.0).is_some_and(|period| period.contains(&unix_now()))
}

/// Returns the UTC year, month and day on which a new certificate expires.
fn expiry_date() -> (i32, u8, u8) {
    let now = Timestamp::now();
    let time = now.saturating_add(CERT_VALIDITY - Duration::from_secs(SECS_PER_DAY)).unwrap_or(now);
    let date = jiff::tz::Offset::UTC.to_datetime(time).date();
    (i32::from(date.year()), date.month().unsigned_abs(), date.day().unsigned_abs())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    #[test]
    fn certified_member_is_identified_by_certificate_and_signature() {
        let first = FleetCredentials::create_fleet("ns1").unwrap();
        let second = first.issue_credentials("ns2").unwrap();
        assert_eq!(first.verify_member(&second.certificate).unwrap().name, "ns2".into());
        assert_eq!(second.verify_member(&first.certificate).unwrap().name, "ns1".into());
        let signature = second.signer().unwrap().sign("drain sin");
        let author = |text| {
            first
                .current_owner(&second.certificate)
                .filter(|_| first.is_valid_signature(&second.certificate, text, &signature))
        };
        assert_eq!((author("drain sin"), author("drain fra")), (Some("ns2".into()), None));
        assert!(!first.is_valid_signature(&first.certificate, "drain sin", &signature));
        assert!(second.issue_credentials("ns3").unwrap_err().contains("does not have the fleet's CA key"));

        let outsider = FleetCredentials::create_fleet("ns2").unwrap();
        assert!(first.verify_member(&outsider.certificate).is_none());
        assert!(first.verify_member(&Base64Bytes(vec![0x30, 0x82, 0xff])).is_none());
    }

    #[test]
    fn servers_with_a_shared_ca_key_accept_each_other() {
        let new_key = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        let key = new_key();
        let issue = FleetCredentials::from_shared_ca_key;
        let [first, second] = ["ns1", "ns2"].map(|name| issue(name, &key, None).unwrap());
        assert_eq!(first.verify_member(&second.certificate).unwrap().name, "ns2".into());
        assert_eq!(issue("ns1", &key, Some(&first)).unwrap(), first);
        assert_eq!(issue("ns3", &key, Some(&first)).unwrap().name, "ns3".into());
        let rotated = issue("ns1", &new_key(), Some(&first)).unwrap();
        assert!(second.verify_member(&rotated.certificate).is_none());
        let other_curve = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap().serialize_pem();
        for invalid in ["", "secret", &key[..key.len() / 2], &other_curve] {
            assert!(issue("ns1", invalid, None).unwrap_err().contains("openssl genpkey"), "{invalid}");
        }
    }

    #[test]
    fn successor_is_admitted_later_whatever_the_clock_says() {
        let ca = FleetCredentials::create_fleet("ns1").unwrap();
        let next_year = ca.own_identity().admitted_ms + duration_to_millis(CERT_VALIDITY);
        assert_eq!(ca.issue_successor("ns2", next_year).unwrap().own_identity().admitted_ms, next_year);

        let expected = MachineIdentity { admitted_ms: next_year, ..ca.own_identity() };
        assert_eq!(ca.with_admission_time(next_year).unwrap().own_identity(), expected);
    }

    #[test]
    fn join_token_round_trips_and_a_truncated_one_is_rejected() {
        let added = FleetCredentials::create_fleet("ns1").unwrap().issue_credentials("ns2").unwrap();
        let token = added.to_join_token();
        assert_eq!(
            FleetCredentials::parse_join_token(&format!(" {}\r\n{}\n", &token[..70], &token[70..])),
            Ok(added)
        );
        for invalid in ["", "ns2", &token[..token.len() / 2], &token[1..]] {
            assert!(
                FleetCredentials::parse_join_token(invalid).unwrap_err().contains("steerdns fleet add"),
                "{invalid}"
            );
        }
    }

    #[test]
    fn renewed_certificate_must_have_the_same_key() {
        let first = FleetCredentials::create_fleet("ns1").unwrap();
        let mut second = first.issue_credentials("ns2").unwrap();
        assert_eq!(
            first.renew_certificate(&second.certificate),
            None,
            "the certificate is valid for another year"
        );
        assert!(second.remaining_validity() > CERT_VALIDITY - Duration::from_secs(3 * SECS_PER_DAY));
        let member = first.verify_member(&second.certificate).unwrap();
        let renewed =
            first.issue_certificate("ns2", member.admitted_ms, &MemberPublicKey(member.key.clone())).unwrap();
        assert_eq!(first.verify_member(&renewed), Some(member));
        assert!(
            !second.adopt_renewed_certificate(&first.certificate)
                && !second.adopt_renewed_certificate(&first.issue_credentials("ns2").unwrap().certificate)
        );
        assert!(second.build_tls_config().is_ok());
    }

    pub(crate) fn with_validity(
        ca: &FleetCredentials,
        member: &FleetCredentials,
        year: i32,
    ) -> FleetCredentials {
        let key = KeyPair::try_from(&*ca.authority_key.as_ref().unwrap().0).unwrap();
        let identity = ca.verify_member(&member.certificate).unwrap();
        let names = [
            format!("{}{SERVER_NAME_SUFFIX}", member.name),
            format!("{}{ADMISSION_SUFFIX}", identity.admitted_ms),
        ];
        let mut params = CertificateParams::new(names).unwrap();
        params.not_before = date_time_ymd(year, 1, 1);
        params.not_after = date_time_ymd(year + 1, 1, 1);
        let certificate = params
            .signed_by(&MemberPublicKey(identity.key), &Issuer::new(ca_params().unwrap(), key))
            .unwrap();
        FleetCredentials { certificate: Base64Bytes(certificate.der().to_vec()), ..member.clone() }
    }

    #[test]
    fn certificate_from_another_year_locks_out_only_a_member_without_the_ca_key() {
        let ca = FleetCredentials::create_fleet("ns1").unwrap();
        let mut member = ca.issue_credentials("ns2").unwrap();
        let in_2021 = UnixTime::since_unix_epoch(Duration::from_secs(1_620_000_000));
        assert!(member.verify_member_at(&ca.certificate, Some(in_2021)).is_some());
        for year in [2021, 2400] {
            let mut issuer = with_validity(&ca, &ca, year);
            assert!(member.verify_member(&issuer.certificate).is_none() && !issuer.is_locked_out());
            let renewed = issuer.renew_certificate(&issuer.certificate).unwrap();
            assert!(issuer.adopt_renewed_certificate(&renewed));
            assert_eq!(member.verify_member(&issuer.certificate), Some(ca.own_identity()));

            let invalid = with_validity(&ca, &member, year);
            assert!(invalid.is_locked_out() && !member.is_locked_out());
            assert!(!member.adopt_renewed_certificate(&invalid.certificate));
        }
    }
}

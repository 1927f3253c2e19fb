//! The credentials of a server: the fleet's private authority, this server's certificate and key, and what is signed with it.
//!
//! The first server makes the authority, and keeps its key. It makes the certificates of all others, and renews them long before their end;
//! they find the new ones in its gossip. A renewed certificate has the same key, so signatures stay valid.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, date_time_ymd,
};
use rustls::crypto::ring as provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SigningKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};
use serde::{Deserialize, Serialize};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::base::cert_expiry;

/// How long a certificate lasts.
pub const LASTS: Duration = Duration::from_secs(365 * DAY_S);
/// A certificate is renewed once it lasts no longer than this: half a year for the authority's server to come back.
pub const RENEWED_BEFORE: Duration = Duration::from_secs(180 * DAY_S);
const DAY_S: u64 = 86_400;
/// The subject of the authority, by which certificates name their issuer.
const AUTHORITY: &str = "steerdns fleet";
/// The name that all certificates of a fleet have, so that a server can connect to an address without knowing whose it is.
const MEMBER: &str = "member.steerdns-fleet";
/// The end of the name that only one server's certificate has.
const NAME: &str = ".name.steerdns-fleet";
/// The octets before the point in the SubjectPublicKeyInfo of a P-256 key (RFC 5480 §2).
const SPKI_HEAD: usize = 26;

/// Octets that JSON holds as base64.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Octets(pub Vec<u8>);

impl Octets {
    /// The octets in base64.
    pub fn text(&self) -> String {
        STANDARD.encode(&self.0)
    }

    /// Reads [`Octets::text`].
    pub fn parse(text: &str) -> Option<Octets> {
        STANDARD.decode(text).ok().map(Octets)
    }
}

impl Serialize for Octets {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text())
    }
}

impl<'de> Deserialize<'de> for Octets {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Octets, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Octets).map_err(serde::de::Error::custom)
    }
}

/// The credentials of one server, as the state directory has them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The server's name.
    pub name: Arc<str>,
    /// The authority's certificate.
    pub authority: Octets,
    /// The authority's private key, on the server that made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_key: Option<Octets>,
    /// The server's certificate.
    pub certificate: Octets,
    /// The server's private key.
    pub key: Octets,
    /// An address of the server that added this one, for steerdns.toml.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The public keys of servers that were removed from the fleet.
    #[serde(skip)]
    pub removed: BTreeSet<Octets>,
}

impl std::fmt::Debug for Credentials {
    /// Shows no key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Why credentials cannot be made or used: a sentence.
type Fault = String;

impl Credentials {
    /// Makes a new fleet with a first server.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn found(name: &str) -> Result<Credentials, Fault> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        let authority = authority()?.self_signed(&key).map_err(|error| error.to_string())?;
        let founder = Credentials {
            name: "".into(),
            authority: Octets(authority.der().to_vec()),
            authority_key: Some(Octets(key.serialize_der())),
            certificate: Octets::default(),
            key: Octets::default(),
            peer: None,
            removed: BTreeSet::new(),
        };
        let authority_key = founder.authority_key.clone();
        Ok(Credentials { authority_key, ..founder.admit(name)? })
    }

    /// Makes the credentials of another server.
    ///
    /// # Errors
    /// This server does not have the authority's key, or `name` cannot be a server's.
    pub fn admit(&self, name: &str) -> Result<Credentials, Fault> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        let certificate = self.certify(name, &key)?;
        let (authority, key) = (self.authority.clone(), Octets(key.serialize_der()));
        Ok(Credentials {
            name: name.into(),
            authority,
            authority_key: None,
            certificate,
            key,
            peer: None,
            removed: BTreeSet::new(),
        })
    }

    fn certify(&self, name: &str, key: &impl PublicKeyData) -> Result<Octets, Fault> {
        let none = "the key of the fleet's authority is on another server, where `steerdns fleet init` ran: use that one";
        let authority_key = self.authority_key.as_ref().ok_or(none)?;
        let authority_key = KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(&*authority_key.0),
            &PKCS_ECDSA_P256_SHA256,
        );
        let issuer = Issuer::new(authority()?, authority_key.map_err(|error| error.to_string())?);
        let names = [MEMBER.to_owned(), format!("{name}{NAME}")];
        let mut params =
            CertificateParams::new(names).map_err(|_| format!("`{name}` is no name of a server"))?;
        params.distinguished_name.push(DnType::CommonName, name);
        let [(year, month, day), (last_year, last_month, last_day)] = [0, LASTS.as_secs() / DAY_S].map(date);
        params.not_before = date_time_ymd(year, month, day);
        params.not_after = date_time_ymd(last_year, last_month, last_day);
        let certificate = params.signed_by(key, &issuer).map_err(|error| error.to_string())?;
        Ok(Octets(certificate.der().to_vec()))
    }

    /// Renews the certificate of a server, if that is due and this server has the authority's key.
    pub fn renew(&self, certificate: &Octets) -> Option<Octets> {
        self.authority_key.as_ref()?;
        let left = cert_expiry::remaining_validity(&certificate.0, std::time::SystemTime::now())?;
        if left > RENEWED_BEFORE {
            return None;
        }
        // An expired certificate is renewed, too: whoever shows it proves to have its key.
        let member =
            self.member_at(certificate, None).filter(|member| !self.removed.contains(&member.key.0))?;
        self.certify(&member.name, &member.key).ok()
    }

    /// Takes a renewed certificate, if it is for this server's key and lasts longer than the present one.
    pub fn take(&mut self, renewed: &Octets) -> bool {
        let left = |certificate: &Octets| {
            cert_expiry::remaining_validity(&certificate.0, std::time::SystemTime::now())
        };
        let own = self.member_at(&self.certificate, None);
        let is_own = own.is_some() && self.member_at(renewed, None) == own;
        let is_better = is_own && left(renewed) > left(&self.certificate);
        if is_better {
            self.certificate = renewed.clone();
        }
        is_better
    }

    /// How long the certificate still lasts.
    pub fn left(&self) -> Duration {
        cert_expiry::remaining_validity(&self.certificate.0, std::time::SystemTime::now()).unwrap_or_default()
    }

    /// The server to which the authority gave a certificate; `None`: it is a stranger's, expired, or of a removed server.
    pub fn member(&self, certificate: &Octets) -> Option<Member> {
        self.member_at(certificate, Some(UnixTime::now()))
            .filter(|member| !self.removed.contains(&member.key.0))
    }

    /// The public key of a certificate of this fleet, whether or not that is still valid.
    pub fn key_of(&self, certificate: &Octets) -> Option<Octets> {
        self.member_at(certificate, None).map(|member| member.key.0)
    }

    /// [`Credentials::member`] at another time, removed servers included; `None`: whenever the certificate was valid.
    fn member_at(&self, certificate: &Octets, at: Option<UnixTime>) -> Option<Member> {
        let (authority, der) =
            (CertificateDer::from(&*self.authority.0), CertificateDer::from(&*certificate.0));
        let at = match at {
            Some(at) => at,
            // A minute before its end.
            None => UnixTime::since_unix_epoch(
                cert_expiry::expiry_time(&certificate.0)?.saturating_sub(Duration::from_secs(60)),
            ),
        };
        let (anchor, certificate) =
            (anchor_from_trusted_cert(&authority).ok()?, EndEntityCert::try_from(&der).ok()?);
        let (algorithms, usage) = ([webpki::ring::ECDSA_P256_SHA256], KeyUsage::client_auth());
        certificate.verify_for_usage(&algorithms, &[anchor], &[], at, usage, None, None).ok()?;
        let name = certificate.valid_dns_names().find_map(|name| name.strip_suffix(NAME))?.into();
        let key = certificate.subject_public_key_info().as_ref().get(SPKI_HEAD..)?.to_vec();
        Some(Member { name, key: PublicKey(Octets(key)) })
    }

    /// The signer of this server's values and changes.
    ///
    /// # Errors
    /// The key is damaged.
    pub fn signer(&self) -> Result<FleetSigner, Fault> {
        let key = provider::sign::any_ecdsa_type(&private(&self.key)).map_err(|error| error.to_string())?;
        Ok(FleetSigner { name: Arc::clone(&self.name), key })
    }

    /// Checks a signature by the key of a certificate, which need not be valid any more.
    pub fn verify(&self, certificate: &Octets, text: &str, signature: &Octets) -> Option<Member> {
        let member = self.member_at(certificate, None)?;
        is_signed(certificate, text, signature).then_some(member)
    }

    /// The settings of TLS, for both ends of a connection.
    ///
    /// # Errors
    /// A certificate or key is damaged.
    pub fn tls(&self) -> Result<Tls, Fault> {
        let fault = |error: rustls::Error| error.to_string();
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(self.authority.0.clone())).map_err(fault)?;
        let (roots, crypto) = (Arc::new(roots), Arc::new(provider::default_provider()));
        let chain = || vec![CertificateDer::from(self.certificate.0.clone())];
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&crypto));
        let verifier = verifier.build().map_err(|error| error.to_string())?;
        let server =
            ServerConfig::builder_with_provider(Arc::clone(&crypto)).with_protocol_versions(&[&TLS13]);
        let server = server.map_err(fault)?.with_client_cert_verifier(verifier);
        let server = server.with_single_cert(chain(), private(&self.key)).map_err(fault)?;
        let client = ClientConfig::builder_with_provider(crypto).with_protocol_versions(&[&TLS13]);
        let client = client.map_err(fault)?.with_root_certificates(roots);
        let client = client.with_client_auth_cert(chain(), private(&self.key)).map_err(fault)?;
        let name = ServerName::try_from(MEMBER).map_err(|error| error.to_string())?;
        Ok(Tls { server: Arc::new(server), client: Arc::new(client), name })
    }

    /// The credentials as one line without spaces, for `steerdns fleet join`.
    pub fn line(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Reads [`Credentials::line`]; spaces and line ends within it do no harm.
    ///
    /// # Errors
    /// It is another line, or incomplete.
    pub fn parse(line: &str) -> Result<Credentials, Fault> {
        let wrong = || "this is no whole line of `steerdns fleet add`".to_owned();
        let line: String = line.chars().filter(|c| !c.is_whitespace()).collect();
        let octets = URL_SAFE_NO_PAD.decode(line).map_err(|_| wrong())?;
        let credentials: Credentials = serde_json::from_slice(&octets).map_err(|_| wrong())?;
        credentials.signer()?;
        let named = credentials.member(&credentials.certificate).map(|member| member.name);
        if named.as_ref() == Some(&credentials.name) { Ok(credentials) } else { Err(wrong()) }
    }
}

/// Whether the key of a certificate, which was checked before, signed a text.
pub fn is_signed(certificate: &Octets, text: &str, signature: &Octets) -> bool {
    let der = CertificateDer::from(&*certificate.0);
    let algorithm = webpki::ring::ECDSA_P256_SHA256;
    let certificate = EndEntityCert::try_from(&der);
    certificate.is_ok_and(|known| known.verify_signature(algorithm, text.as_bytes(), &signature.0).is_ok())
}

/// The server of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server's name.
    pub name: Arc<str>,
    key: PublicKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PublicKey(Octets);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// The settings of TLS.
#[derive(Clone)]
pub struct Tls {
    /// The settings for connections from other servers.
    pub server: Arc<ServerConfig>,
    /// The settings for connections to other servers.
    pub client: Arc<ClientConfig>,
    /// The name that the other end's certificate must have.
    pub name: ServerName<'static>,
}

/// Signs for a server.
#[derive(Clone, Debug)]
pub struct FleetSigner {
    /// The server's name.
    pub name: Arc<str>,
    key: Arc<dyn SigningKey>,
}

impl FleetSigner {
    /// The signature of a text.
    pub fn sign(&self, text: &str) -> Octets {
        let signer = self.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
        let signature = signer.and_then(|signer| signer.sign(text.as_bytes()).ok());
        // A P-256 key has this scheme, and signing fails only without random numbers: then nobody believes the text.
        Octets(signature.unwrap_or_default())
    }
}

fn private(key: &Octets) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.0.clone()))
}

/// The parameters of the authority's certificate: the same each time, so that certificates name their issuer correctly.
fn authority() -> Result<CertificateParams, Fault> {
    let mut params = CertificateParams::new([]).map_err(|error| error.to_string())?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, AUTHORITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

/// Year, month and day in so many days, less one: the clocks of others may be behind.
fn date(days: u64) -> (i32, u8, u8) {
    let hours = i64::try_from(days).unwrap_or(i64::MAX).saturating_sub(1).saturating_mul(24);
    let now = Timestamp::now();
    let at = now.saturating_add(jiff::SignedDuration::from_hours(hours)).unwrap_or(now);
    let date = at.to_zoned(jiff::tz::TimeZone::UTC).date();
    (i32::from(date.year()), date.month().unsigned_abs(), date.day().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whom_the_authority_certified_is_known_by_name_and_signature() {
        let first = Credentials::found("ns1").unwrap();
        let second = first.admit("ns2").unwrap();
        assert_eq!(first.member(&second.certificate).unwrap().name, "ns2".into());
        assert_eq!(second.member(&first.certificate).unwrap().name, "ns1".into());
        let signature = second.signer().unwrap().sign("drain sin");
        let author = |text| first.verify(&second.certificate, text, &signature).map(|member| member.name);
        assert_eq!((author("drain sin"), author("drain fra")), (Some("ns2".into()), None));
        assert!(first.verify(&first.certificate, "drain sin", &signature).is_none());
        assert!(second.admit("ns3").unwrap_err().contains("another server"));

        let stranger = Credentials::found("ns2").unwrap();
        assert!(first.member(&stranger.certificate).is_none());
        assert!(first.member(&Octets(vec![0x30, 0x82, 0xff])).is_none());
    }

    #[test]
    fn a_line_brings_a_server_its_credentials_and_half_a_line_none() {
        let added = Credentials::found("ns1").unwrap().admit("ns2").unwrap();
        let line = added.line();
        assert_eq!(Credentials::parse(&format!(" {}\r\n{}\n", &line[..70], &line[70..])), Ok(added));
        for wrong in ["", "ns2", &line[..line.len() / 2], &line[1..]] {
            assert!(Credentials::parse(wrong).unwrap_err().contains("steerdns fleet add"), "{wrong}");
        }
    }

    #[test]
    fn a_certificate_is_renewed_for_the_same_key_alone() {
        let first = Credentials::found("ns1").unwrap();
        let mut second = first.admit("ns2").unwrap();
        assert_eq!(first.renew(&second.certificate), None, "it has a year");
        assert!(second.left() > LASTS - Duration::from_secs(3 * DAY_S));
        let member = first.member(&second.certificate).unwrap();
        let renewed = first.certify("ns2", &member.key).unwrap();
        assert_eq!(first.member(&renewed), Some(member));
        assert!(!second.take(&first.certificate) && !second.take(&first.admit("ns2").unwrap().certificate));
        assert!(second.tls().is_ok());
    }
}

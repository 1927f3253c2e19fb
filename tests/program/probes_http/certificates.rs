//! Unusual server certificates, with `verify = false` and listed in `roots`.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, KeyPair};
use steerdns::health::check::{CheckKind, CheckTlsConfig};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ALL_VERSIONS, ServerConfig, SupportedProtocolVersion};

use crate::support::served::steerdns;
use crate::support::site::{SERVER, World};
use crate::support::web::{http, ok, probe, tls, web};

/// Self-signed certificates for 127.0.0.1 that webpki rejects: version 1, CA:TRUE, and one with an unknown critical extension.
fn unusual_certificates(key: &KeyPair) -> [Vec<u8>; 3] {
    let issue = |change: &dyn Fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "127.0.0.1");
        change(&mut params);
        params.self_signed(key).unwrap().der().to_vec()
    };
    let mut unknown = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 1], vec![5, 0]);
    unknown.set_criticality(true);
    [
        without_version(issue(&|_| {})),
        issue(&|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
        issue(&|params| params.custom_extensions.push(unknown.clone())),
    ]
}

/// Removes the version field, which makes a certificate version 1. Nothing verifies its own signature.
fn without_version(der: Vec<u8>) -> Vec<u8> {
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
    let sequence = |content: &[u8]| match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low] => [&[0x30, 0x81, low], content].concat(),
        [high, low] => [&[0x30, 0x82, high, low], content].concat(),
    };
    let [0x30, 0x82, _, _, 0x30, 0x81, length, ref rest @ ..] = der[..] else { panic!("{der:x?}") };
    let (fields, signature) = rest.split_at(length.into());
    sequence(&[&sequence(fields.strip_prefix(&VERSION_3).unwrap()), signature].concat())
}

fn pem(der: &[u8]) -> String {
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
}

fn trusting(der: &[u8]) -> CheckTlsConfig {
    tls(Some(&pem(der).into_bytes().into()))
}

/// An HTTPS server that presents `certificate` and signs with `key`, whether or not they match.
async fn server(certificate: &[u8], key: &KeyPair, version: &'static SupportedProtocolVersion) -> SocketAddr {
    let key = ring::sign::any_supported_type(&PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap();
    let certified = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.to_vec().into()], key));
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certified));
    web(Some(TlsAcceptor::from(Arc::new(config))), |_| async { ok("") }).await
}

#[tokio::test]
async fn unusual_certificates_pass_if_unverified_or_listed_in_roots() {
    let key = KeyPair::generate().unwrap();
    let others = unusual_certificates(&KeyPair::generate().unwrap());
    for (certificate, other) in unusual_certificates(&key).iter().zip(&others) {
        for version in ALL_VERSIONS {
            let to = server(certificate, &key, version).await;
            for accepting in [tls(None), trusting(certificate)] {
                assert_eq!(probe(CheckKind::Https(http(), accepting.clone()), to).await, "succeeded");
                assert_eq!(probe(CheckKind::Tls(accepting, vec![]), to).await, "succeeded");
            }
            let other_name = CheckTlsConfig { sni: Some("other.example".into()), ..trusting(certificate) };
            for rejecting in [other_name, trusting(other), CheckTlsConfig { verify: true, ..tls(None) }] {
                let outcome = probe(CheckKind::Tls(rejecting, vec![]), to).await;
                assert!(outcome.starts_with("tls: invalid peer certificate"), "{outcome}");
            }
        }
    }
}

#[tokio::test]
async fn a_server_without_the_certificates_key_always_fails() {
    for certificate in unusual_certificates(&KeyPair::generate().unwrap()) {
        for version in ALL_VERSIONS {
            let to = server(&certificate, &KeyPair::generate().unwrap(), version).await;
            for how in [tls(None), trusting(&certificate)] {
                let outcome = probe(CheckKind::Tls(how, vec![]), to).await;
                assert_eq!(outcome, "tls: invalid peer certificate: BadSignature");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_may_have_an_unusual_certificate_that_is_listed_in_roots() {
    let (world, key) = (World::new(), KeyPair::generate().unwrap());
    let mut config = SERVER.to_owned();
    for (n, certificate) in unusual_certificates(&key).iter().enumerate() {
        let to = server(certificate, &key, ALL_VERSIONS[0]).await;
        world.write(&format!("{n}.pem"), &pem(certificate));
        config +=
            &format!("[alert.to.r{n}]\nkind = \"webhook\"\nurl = \"https://{to}/\"\nroots = \"{n}.pem\"\n");
    }
    world.write("steerdns.toml", &config);
    let output = steerdns(&["alert", "test"], &world.config());
    assert!(output.status.success(), "{output:?}");
}

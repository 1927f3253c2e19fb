//! Tests probes of servers with unusual certificates, with `verify = false` or with the certificate listed in
//! `roots`.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, KeyPair};
use steerdns_core::base::tls_client::crypto_provider;
use steerdns_core::health::check::{CheckKind, CheckTlsConfig};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ALL_VERSIONS, ServerConfig, SupportedProtocolVersion};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::run_steerdns;
use crate::support::web::{default_http_check, ok_response, probe_once, start_web_server, tls_settings};

/// Returns self-signed certificates for 127.0.0.1 that webpki rejects: version 1, CA:TRUE, and one with an
/// unknown critical extension.
fn unusual_certificates(key: &KeyPair) -> [Vec<u8>; 3] {
    let self_sign = |customize: &dyn Fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "127.0.0.1");
        customize(&mut params);
        params.self_signed(key).unwrap().der().to_vec()
    };
    let mut unknown = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 1], vec![5, 0]);
    unknown.set_criticality(true);
    [
        strip_version_field(self_sign(&|_| {})),
        self_sign(&|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
        self_sign(&|params| params.custom_extensions.push(unknown.clone())),
    ]
}

/// Removes the version field, which makes the certificate version 1. This breaks its self-signature, which
/// nothing verifies.
fn strip_version_field(der: Vec<u8>) -> Vec<u8> {
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
    let sequence = |content: &[u8]| match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low] => [&[0x30, 0x81, low], content].concat(),
        [high, low] => [&[0x30, 0x82, high, low], content].concat(),
    };
    let [0x30, 0x82, _, _, 0x30, 0x81, length, ref rest @ ..] = der[..] else { panic!("{der:x?}") };
    let (fields, signature) = rest.split_at(length.into());
    sequence(&[&sequence(fields.strip_prefix(&VERSION_3).unwrap()), signature].concat())
}

fn encode_pem(der: &[u8]) -> String {
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
}

/// Returns TLS settings with this certificate as the only trust root.
fn tls_trusting(der: &[u8]) -> CheckTlsConfig {
    tls_settings(Some(&encode_pem(der).into_bytes().into()))
}

/// Starts an HTTPS server that presents `certificate` and signs with `key`, whether or not they match.
async fn spawn_https_server(
    certificate: &[u8],
    key: &KeyPair,
    version: &'static SupportedProtocolVersion,
) -> SocketAddr {
    let key =
        aws_lc_rs::sign::any_supported_type(&PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap();
    let certified = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.to_vec().into()], key));
    let config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certified));
    start_web_server(Some(TlsAcceptor::from(Arc::new(config))), |_| async { ok_response("") }).await
}

#[tokio::test]
async fn unusual_certificates_pass_if_unverified_or_listed_in_roots() {
    let key = KeyPair::generate().unwrap();
    let others = unusual_certificates(&KeyPair::generate().unwrap());
    for (certificate, other) in unusual_certificates(&key).iter().zip(&others) {
        for version in ALL_VERSIONS {
            let addr = spawn_https_server(certificate, &key, version).await;
            for accepting in [tls_settings(None), tls_trusting(certificate)] {
                assert_eq!(
                    probe_once(CheckKind::Https(default_http_check(), accepting.clone()), addr).await,
                    "succeeded"
                );
                assert_eq!(probe_once(CheckKind::Tls(accepting, vec![]), addr).await, "succeeded");
            }
            let other_name =
                CheckTlsConfig { sni: Some("other.example".into()), ..tls_trusting(certificate) };
            for rejecting in
                [other_name, tls_trusting(other), CheckTlsConfig { verify: true, ..tls_settings(None) }]
            {
                let result = probe_once(CheckKind::Tls(rejecting, vec![]), addr).await;
                assert!(result.starts_with("tls: invalid peer certificate"), "{result}");
            }
        }
    }
}

#[tokio::test]
async fn a_server_without_the_certificates_key_always_fails() {
    for certificate in unusual_certificates(&KeyPair::generate().unwrap()) {
        for version in ALL_VERSIONS {
            let addr = spawn_https_server(&certificate, &KeyPair::generate().unwrap(), version).await;
            for tls_config in [tls_settings(None), tls_trusting(&certificate)] {
                let result = probe_once(CheckKind::Tls(tls_config, vec![]), addr).await;
                assert_eq!(result, "tls: invalid peer certificate: BadSignature");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_may_have_an_unusual_certificate_that_is_listed_in_roots() {
    let (fixture, key) = (ServerFixture::new(), KeyPair::generate().unwrap());
    let mut config = SERVER_TOML.to_owned();
    for (n, certificate) in unusual_certificates(&key).iter().enumerate() {
        let addr = spawn_https_server(certificate, &key, ALL_VERSIONS[0]).await;
        fixture.write_file(&format!("{n}.pem"), &encode_pem(certificate));
        config +=
            &format!("[alert.to.r{n}]\nkind = \"webhook\"\nurl = \"https://{addr}/\"\nroots = \"{n}.pem\"\n");
    }
    fixture.write_file("steerdns.toml", &config);
    let output = run_steerdns(&["alert", "test"], &fixture.config_path());
    assert!(output.status.success(), "{output:?}");
}

//! Tests PROXY protocol headers and client certificates, for every kind of check that can send them.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use steerdns_core::base::tls_client::crypto_provider;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::support::checks::{CheckCase, wait_for_cases, write_cases};
use crate::support::fixture::ServerFixture;
use crate::support::server_process::{run_steerdns, wait_until};
use crate::support::web::generate_certificate;

const CLIENT_CERT_KEYS: &str =
    "verify = false; client_certificate = \"probe.pem\"; client_key = \"probe.key\"";
/// The check kinds that use TLS, each with the configuration keys that it needs.
const TLS_KINDS: [(&str, &str); 7] = [
    ("tls", ""),
    ("https", ""),
    ("rtmps", ""),
    ("hls", "tls = true; path = \"/\""),
    ("flv", "tls = true; path = \"/\""),
    ("whip", "tls = true; path = \"/\""),
    ("grpc", "tls = true"),
];
const PLAIN_KINDS: [(&str, &str); 5] =
    [("tcp", ""), ("http", ""), ("rtmp", ""), ("agent", ""), ("dns", "tcp = true; name = \"a.example\"")];

/// Addresses of the listeners that have accepted a probe.
type AcceptedListeners = Arc<Mutex<HashSet<SocketAddr>>>;

fn generate_client_cert() -> CertifiedKey<KeyPair> {
    generate_simple_self_signed(["probe.example".into()]).unwrap()
}

fn write_client_cert(fixture: &ServerFixture, client: &CertifiedKey<KeyPair>) {
    fixture.write_file("zones/probe.pem", &client.cert.pem());
    fixture.write_file("zones/probe.key", &client.signing_key.serialize_pem());
}

/// Returns a TLS acceptor that requires the certificate `client`.
fn mtls_acceptor(client: &CertifiedKey<KeyPair>) -> TlsAcceptor {
    let (provider, server_cert) = (crypto_provider(), generate_certificate(30));
    let mut roots = RootCertStore::empty();
    roots.add(client.cert.der().clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let key = PrivateKeyDer::try_from(server_cert.signing_key.serialize_der()).unwrap();
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = builder
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![server_cert.cert.der().clone()], key);
    Arc::new(config.unwrap()).into()
}

/// Returns the PROXY protocol header that the specification requires for `stream`.
fn expected_proxy_header(version: &str, stream: &TcpStream) -> Vec<u8> {
    let (from, to) = (stream.peer_addr().unwrap(), stream.local_addr().unwrap());
    if version == "v1" {
        return format!("PROXY TCP4 127.0.0.1 127.0.0.1 {} {}\r\n", from.port(), to.port()).into_bytes();
    }
    let fixed = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01\x7f\0\0\x01";
    [&fixed[..], &from.port().to_be_bytes(), &to.port().to_be_bytes()].concat()
}

/// Starts a listener that requires a PROXY protocol header, then a TLS handshake if `tls` is set, and then
/// closes. On success it adds its address to `accepted`.
async fn spawn_proxy_listener(
    version: &'static str,
    tls: Option<TlsAcceptor>,
    accepted: AcceptedListeners,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let expected = expected_proxy_header(version, &stream);
            let mut header = vec![0; expected.len()];
            if stream.read_exact(&mut header).await.is_err() || header != expected {
                continue;
            }
            if tls.is_none() || tls.as_ref().unwrap().accept(stream).await.is_ok() {
                accepted.lock().unwrap().insert(addr);
            }
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_sends_the_proxy_header_first_and_then_its_client_certificate() {
    let (fixture, client, accepted) =
        (ServerFixture::new(), generate_client_cert(), AcceptedListeners::default());
    let mut cases = Vec::new();
    for version in ["v1", "v2"] {
        let plain = PLAIN_KINDS.map(|(kind, keys)| (kind, keys.to_owned(), None));
        let tls = TLS_KINDS
            .map(|(kind, keys)| (kind, format!("{keys}; {CLIENT_CERT_KEYS}"), Some(mtls_acceptor(&client))));
        for (kind, keys, tls) in plain.into_iter().chain(tls) {
            let addr = spawn_proxy_listener(version, tls, accepted.clone()).await;
            cases.push(CheckCase::expect_up(kind, &format!("{keys}; proxy_protocol = \"{version}\""), addr));
        }
    }
    write_client_cert(&fixture, &client);
    write_cases(&fixture, &cases);
    let _server = fixture.start_server();
    wait_until("every listener has accepted a probe", || accepted.lock().unwrap().len() == cases.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_client_certificate_fails_until_a_reload_replaces_it() {
    let (fixture, trusted) = (ServerFixture::new(), generate_client_cert());
    let addr = spawn_proxy_listener("v2", Some(mtls_acceptor(&trusted)), AcceptedListeners::default()).await;
    let keys = format!("{CLIENT_CERT_KEYS}; proxy_protocol = \"v2\"");
    let rejected = [CheckCase::expect_down("tls", &keys, addr, "received fatal alert")];
    write_client_cert(&fixture, &generate_client_cert());
    write_cases(&fixture, &rejected);
    let server = fixture.start_server();
    wait_for_cases(&server, &rejected);
    write_client_cert(&fixture, &trusted);
    server.cli_stdout(&["reload"]);
    wait_for_cases(&server, &[CheckCase::expect_up("tls", &keys, addr)]);

    let backup = fixture.path("backup.tar");
    server.cli_stdout(&["backup", backup.to_str().unwrap()]);
    let key = trusted.signing_key.serialize_pem();
    let backup = String::from_utf8_lossy(&std::fs::read(backup).unwrap()).into_owned();
    assert!(backup.contains(&key) && backup.contains(&trusted.cert.pem()));
    let visible_text = format!("{}{:?}", server.admin_get("/status"), server.log_entries());
    assert!(!visible_text.contains(key.lines().nth(1).unwrap()));
}

#[test]
fn check_reports_an_unusable_client_key_without_showing_it() {
    let (fixture, client) = (ServerFixture::new(), generate_client_cert());
    let (matching_key, other_key) =
        (client.signing_key.serialize_pem(), KeyPair::generate().unwrap().serialize_pem());
    let check = |keys: &str| {
        write_cases(&fixture, &[CheckCase::expect_up("https", keys, fixture.backends[0].address)]);
        let output = run_steerdns(&["check"], &fixture.config_path());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            [&matching_key, &other_key].iter().all(|key| !text.contains(&key.lines().nth(1).unwrap()[48..])),
            "{text}"
        );
        (output.status.success(), text)
    };
    write_client_cert(&fixture, &client);
    fixture.write_file("zones/probe.key", &other_key);
    let pasted = format!("client_certificate = \"probe.pem\"; client_key = {matching_key:?}");
    let errors = [
        (CLIENT_CERT_KEYS, "does not contain the private key of `client_certificate`"),
        ("client_certificate = \"probe.pem\"", "contains no unencrypted PEM private key"),
        ("client_certificate = \"probe.key\"", "contains no certificate"),
        ("client_certificate = \"probe.pem\"; client_key = \"gone.key\"", "gone.key"),
        (&pasted, "`client_key` must be a file path"),
    ];
    for (keys, error) in errors {
        let (is_valid, text) = check(keys);
        assert!(!is_valid && text.contains(error), "{text}");
    }
    fixture.write_file("zones/both.pem", &(client.cert.pem() + &matching_key));
    let (is_valid, text) = check("client_certificate = \"both.pem\"");
    assert!(is_valid, "{text}");
}

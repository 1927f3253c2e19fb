//! PROXY protocol headers and client certificates, for every kind of check that can send them.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig, crypto::ring};

use crate::support::checks::{CheckCase, until_cases_hold, write_cases};
use crate::support::served::{steerdns, until};
use crate::support::site::World;
use crate::support::web::certificate;

const IDENTITY: &str = "verify = false; client_certificate = \"probe.pem\"; client_key = \"probe.key\"";
/// The kinds with TLS, and the keys that they need.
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

/// The listeners that have accepted a probe.
type Accepted = Arc<Mutex<HashSet<SocketAddr>>>;

fn client() -> CertifiedKey<KeyPair> {
    generate_simple_self_signed(["probe.example".into()]).unwrap()
}

fn write_identity(world: &World, client: &CertifiedKey<KeyPair>) {
    world.write("zones/probe.pem", &client.cert.pem());
    world.write("zones/probe.key", &client.signing_key.serialize_pem());
}

/// TLS that requires this client certificate.
fn requiring(client: &CertifiedKey<KeyPair>) -> TlsAcceptor {
    let (provider, own) = (Arc::new(ring::default_provider()), certificate(30));
    let mut roots = RootCertStore::empty();
    roots.add(client.cert.der().clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config =
        builder.with_client_cert_verifier(verifier).with_single_cert(vec![own.cert.der().clone()], key);
    Arc::new(config.unwrap()).into()
}

/// The header that the specification requires for this connection.
fn expected_header(version: &str, stream: &TcpStream) -> Vec<u8> {
    let (from, to) = (stream.peer_addr().unwrap(), stream.local_addr().unwrap());
    if version == "v1" {
        return format!("PROXY TCP4 127.0.0.1 127.0.0.1 {} {}\r\n", from.port(), to.port()).into_bytes();
    }
    let fixed = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01\x7f\0\0\x01";
    [&fixed[..], &from.port().to_be_bytes(), &to.port().to_be_bytes()].concat()
}

/// A listener that requires a PROXY protocol header, then TLS if given, and then closes.
async fn listener(version: &'static str, tls: Option<TlsAcceptor>, accepted: Accepted) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let expected = expected_header(version, &stream);
            let mut header = vec![0; expected.len()];
            if stream.read_exact(&mut header).await.is_err() || header != expected {
                continue;
            }
            if tls.is_none() || tls.as_ref().unwrap().accept(stream).await.is_ok() {
                accepted.lock().unwrap().insert(at);
            }
        }
    });
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_sends_the_proxy_header_first_and_then_its_client_certificate() {
    let (world, client, accepted) = (World::new(), client(), Accepted::default());
    let mut cases = Vec::new();
    for version in ["v1", "v2"] {
        let plain = PLAIN_KINDS.map(|(kind, keys)| (kind, keys.to_owned(), None));
        let tls =
            TLS_KINDS.map(|(kind, keys)| (kind, format!("{keys}; {IDENTITY}"), Some(requiring(&client))));
        for (kind, keys, tls) in plain.into_iter().chain(tls) {
            let to = listener(version, tls, accepted.clone()).await;
            cases.push(CheckCase::passes(kind, &format!("{keys}; proxy_protocol = \"{version}\""), to));
        }
    }
    write_identity(&world, &client);
    write_cases(&world, &cases);
    let _served = world.serve();
    until("every listener has accepted a probe", || accepted.lock().unwrap().len() == cases.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_client_certificate_fails_until_a_reload_replaces_it() {
    let (world, trusted) = (World::new(), client());
    let to = listener("v2", Some(requiring(&trusted)), Accepted::default()).await;
    let keys = format!("{IDENTITY}; proxy_protocol = \"v2\"");
    let rejected = [CheckCase::fails("tls", &keys, to, "received fatal alert")];
    write_identity(&world, &client());
    write_cases(&world, &rejected);
    let served = world.serve();
    until_cases_hold(&served, &rejected);
    write_identity(&world, &trusted);
    served.told(&["reload"]);
    until_cases_hold(&served, &[CheckCase::passes("tls", &keys, to)]);

    let backup = world.path("backup.tar");
    served.told(&["backup", backup.to_str().unwrap()]);
    let key = trusted.signing_key.serialize_pem();
    let backup = String::from_utf8_lossy(&std::fs::read(backup).unwrap()).into_owned();
    assert!(backup.contains(&key) && backup.contains(&trusted.cert.pem()));
    let shown = format!("{}{:?}", served.get("/status"), served.log());
    assert!(!shown.contains(key.lines().nth(1).unwrap()));
}

#[test]
fn check_reports_an_unusable_client_key_without_showing_it() {
    let (world, client) = (World::new(), client());
    let (own, other) = (client.signing_key.serialize_pem(), KeyPair::generate().unwrap().serialize_pem());
    let check = |keys: &str| {
        write_cases(&world, &[CheckCase::passes("https", keys, world.backends[0].at)]);
        let output = steerdns(&["check"], &world.config());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            [&own, &other].iter().all(|key| !text.contains(&key.lines().nth(1).unwrap()[48..])),
            "{text}"
        );
        (output.status.success(), text)
    };
    write_identity(&world, &client);
    world.write("zones/probe.key", &other);
    let pasted = format!("client_certificate = \"probe.pem\"; client_key = {own:?}");
    let errors = [
        (IDENTITY, "does not contain the private key of `client_certificate`"),
        ("client_certificate = \"probe.pem\"", "contains no unencrypted PEM private key"),
        ("client_certificate = \"probe.key\"", "holds no certificate"),
        ("client_certificate = \"probe.pem\"; client_key = \"gone.key\"", "gone.key"),
        (&pasted, "`client_key` must be a path"),
    ];
    for (keys, error) in errors {
        let (is_valid, text) = check(keys);
        assert!(!is_valid && text.contains(error), "{text}");
    }
    world.write("zones/both.pem", &(client.cert.pem() + &own));
    let (is_valid, text) = check("client_certificate = \"both.pem\"");
    assert!(is_valid, "{text}");
}

//! Test clients for the encrypted listeners: DNS over TLS, HTTPS and QUIC.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{
    ClientConfig, ClientConnection, DEFAULT_VERSIONS, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use steerdns_core::base::tls_client::crypto_provider;

use super::fixture::ServerFixture;
use super::message::with_length_prefix;
use super::retry_interrupted;
use super::server_process::{ServerProcess, TEST_TIMEOUT};

/// An `[https]` section with all listeners on free ports.
pub const HTTPS_TOML: &str = "[https]\nlisten = [\"127.0.0.1:0\"]\ndot_listen = [\"127.0.0.1:0\"]\ndoq_listen = [\"127.0.0.1:0\"]\n\
                         certificate = \"certificate.pem\"\nkey = \"key.pem\"\n";

/// A client's TLS connection.
pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A client for the encrypted listeners of one server.
pub struct EncryptedClient {
    /// The address of the HTTPS listener.
    pub https: SocketAddr,
    /// The address of the DNS over TLS listener.
    pub dot: SocketAddr,
    /// The address of the DNS over QUIC listener.
    pub doq: SocketAddr,
    roots: RootCertStore,
}

/// Writes a new self-signed certificate and its key into the fixture, for `localhost` and the names in
/// the manual.
pub fn write_certificate(fixture: &ServerFixture) {
    let names = ["localhost", "ns1.example.com", "dns.live.example.com"].map(String::from);
    let certified = rcgen::generate_simple_self_signed(names).unwrap();
    fixture.write_file("key.pem", &certified.signing_key.serialize_pem());
    fixture.write_file("certificate.pem", &certified.cert.pem());
}

impl EncryptedClient {
    /// Creates a client that trusts the server's certificate, reading the listener addresses from its log.
    pub fn new(server: &ServerProcess) -> EncryptedClient {
        let logged_address = |prefix: &str| server.wait_for_log(0, prefix).parse().unwrap();
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(server.config.with_file_name("certificate.pem")).unwrap())
            .unwrap();
        EncryptedClient {
            https: logged_address("HTTPS on "),
            dot: logged_address("DNS over TLS on "),
            doq: logged_address("DNS over QUIC on "),
            roots,
        }
    }

    /// Returns a TLS client configuration that offers this ALPN protocol.
    pub fn tls_config(&self, protocol: &str) -> ClientConfig {
        self.custom_tls_config(DEFAULT_VERSIONS, &[protocol])
    }

    /// Returns a TLS client configuration with these TLS versions and ALPN protocols.
    pub fn custom_tls_config(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        protocols: &[&str],
    ) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(crypto_provider());
        let builder = builder.with_protocol_versions(versions).unwrap();
        let mut config = builder.with_root_certificates(self.roots.clone()).with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        config
    }

    /// Connects to a listener with TLS. The handshake happens on the first read or write.
    pub fn connect(&self, address: SocketAddr, protocol: &str) -> TlsStream {
        self.start_tls(TcpStream::connect(address).unwrap(), protocol)
    }

    /// Wraps a TCP connection in TLS, offering this ALPN protocol.
    pub fn start_tls(&self, stream: TcpStream, protocol: &str) -> TlsStream {
        wrap_in_tls(stream, self.tls_config(protocol))
    }

    /// Sends a query over a new DNS over TLS connection, and returns the response.
    pub fn query_over_tls(&self, query: &[u8]) -> Vec<u8> {
        query_over_stream(&mut self.connect(self.dot, "dot"), query)
    }

    /// Creates a QUIC client endpoint for DNS over QUIC.
    fn quic_endpoint(&self) -> quinn::Endpoint {
        let mut endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let config = quinn::crypto::rustls::QuicClientConfig::try_from(self.tls_config("doq")).unwrap();
        endpoint.set_default_client_config(quinn::ClientConfig::new(Arc::new(config)));
        endpoint
    }

    /// Opens a QUIC connection that stays open until the returned values are dropped. Returns `None` if the
    /// server rejects it.
    pub fn connect_quic(&self) -> Option<(tokio::runtime::Runtime, quinn::Endpoint, quinn::Connection)> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (endpoint, connection) = runtime.block_on(async {
            let endpoint = self.quic_endpoint();
            let connection = endpoint.connect(self.doq, "localhost").unwrap().await;
            (endpoint, connection)
        });
        Some((runtime, endpoint, connection.ok()?))
    }

    /// Sends a query over a new QUIC connection. Returns `None` if the stream or the connection closes
    /// without a response.
    pub fn query_over_quic(&self, query: &[u8]) -> Option<Vec<u8>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let endpoint = self.quic_endpoint();
            let connection = endpoint.connect(self.doq, "localhost").unwrap().await.unwrap();
            let (mut send, mut receive) = connection.open_bi().await.unwrap();
            send.write_all(&with_length_prefix(query)).await.unwrap();
            send.finish().unwrap();
            let response = receive.read_to_end(70_000).await.ok()?;
            let (len, response) = response.split_first_chunk()?;
            assert_eq!(usize::from(u16::from_be_bytes(*len)), response.len());
            Some(response.to_vec())
        })
    }

    /// Sends `GET path` over HTTPS. Returns the lowercased response head and the body.
    pub fn get(&self, path: &str) -> (String, Vec<u8>) {
        self.send_https_request(
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes(),
        )
    }

    /// Sends a raw HTTP/1.1 request that closes its connection. Returns the lowercased response head and the
    /// body.
    pub fn send_https_request(&self, request: &[u8]) -> (String, Vec<u8>) {
        http_exchange(&mut self.connect(self.https, "http/1.1"), request)
    }
}

/// Wraps a TCP connection to `localhost` in TLS, with this client configuration.
pub fn wrap_in_tls(stream: TcpStream, config: ClientConfig) -> TlsStream {
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let name = "localhost".try_into().unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), name).unwrap(), stream)
}

/// Sends a raw HTTP request and reads until the connection closes. Returns the lowercased response head and
/// the body, both empty if there was no response.
pub fn http_exchange(stream: &mut (impl Read + Write), request: &[u8]) -> (String, Vec<u8>) {
    // A server that rejects a request may close the connection before reading all of it.
    let _ = stream.write_all(request);
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    while let Ok(len @ 1..) = retry_interrupted(|| stream.read(&mut chunk)) {
        bytes.extend(&chunk[..len]);
    }
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
        return Default::default();
    };
    (String::from_utf8(bytes[..end].to_vec()).unwrap().to_lowercase(), bytes[end + 4..].to_vec())
}

/// Sends a length-prefixed query over a stream, and returns the response without its prefix.
pub fn query_over_stream(stream: &mut (impl Read + Write), query: &[u8]) -> Vec<u8> {
    stream.write_all(&with_length_prefix(query)).unwrap();
    let mut len = [0; 2];
    stream.read_exact(&mut len).unwrap();
    let mut response = vec![0; usize::from(u16::from_be_bytes(len))];
    stream.read_exact(&mut response).unwrap();
    response
}

//! Mock web servers on loopback (HTTP/1.1 and HTTP/2, with or without TLS), and helpers to probe them.

use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{CertificateParams, CertifiedKey, KeyPair};
use steerdns_core::base::tls_client::crypto_provider;
use steerdns_core::health::check::{
    CheckKind, CheckSecrets, CheckTlsConfig, HealthCheck, HttpCheck, HttpMethod, HttpVersion,
};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_io::probe::check_state::SharedCheckState;
use steerdns_io::probe::{TargetProbeState, run_probe};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::probing::{LONG_TIMEOUT, TIMEOUT_SLACK};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// Builds the spec for a check of `kind` at `address`. It has the defaults of clusters.toml, except that the
/// deadline is not extended after connecting.
pub(crate) fn probe_spec(kind: CheckKind, address: SocketAddr) -> ProbeSpec {
    let key = TargetKey { cluster: "sin".into(), node: "n".into(), address: address.ip(), check: "c".into() };
    let check = HealthCheck { timeout: Duration::ZERO, ..HealthCheck::new("c", kind, address.port()) };
    ProbeSpec {
        key,
        probe_addr: address,
        check: Arc::new(check),
        named_host: None,
        site: None,
        full_load: None,
    }
}

/// Probes one target and keeps state between probes, as the scheduler does.
pub(crate) struct TestProber {
    spec: ProbeSpec,
    prepared: SharedCheckState,
    state: TargetProbeState,
    timeout: Duration,
}

impl TestProber {
    pub(crate) fn new(kind: CheckKind, address: SocketAddr) -> TestProber {
        let spec = probe_spec(kind, address);
        TestProber {
            prepared: SharedCheckState::new(&spec.check),
            state: super::probing::initial_state(&spec.check.kind),
            spec,
            timeout: LONG_TIMEOUT,
        }
    }

    /// Sets the probe timeout.
    pub(crate) fn with_timeout(self, timeout: Duration) -> TestProber {
        TestProber { timeout, ..self }
    }

    /// Sets the contents of `key_file` and `passphrase_file`.
    pub(crate) fn with_secrets(mut self, key: Option<&str>, passphrase: Option<&str>) -> TestProber {
        let secrets = CheckSecrets {
            key: key.map(Into::into),
            passphrase: passphrase.map(Into::into),
            client_identity: None,
        };
        Arc::make_mut(&mut self.spec.check).secrets = secrets;
        self
    }

    /// Sets the node's address in DNS responses, if it differs from the probed address.
    pub(crate) fn with_node_address(mut self, address: IpAddr) -> TestProber {
        self.spec.key.address = address;
        self
    }

    /// Runs one probe, which must fail.
    pub(crate) async fn failure(&self) -> FailureCause {
        match run_probe(&self.spec, &self.prepared, &self.state, self.timeout).await {
            (ProbeResult::Failed(cause), _) => cause,
            other => panic!("{other:?}"),
        }
    }

    /// Runs one probe, and returns its result as text together with its details. Panics if the probe overruns
    /// its timeout.
    pub(crate) async fn probe(&self) -> (String, Vec<ProbeDetail>) {
        let started = Instant::now();
        let (result, mut details) = run_probe(&self.spec, &self.prepared, &self.state, self.timeout).await;
        // Ignore the clock detail, because a local server's clock is always correct.
        details.retain(|detail| !matches!(detail, ProbeDetail::Clock { ahead_secs: -5..=5 }));
        assert!(started.elapsed() < self.timeout + TIMEOUT_SLACK, "the probe overran its timeout");
        let text = match result {
            ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => "succeeded".into(),
            ProbeResult::Failed(cause) => cause.to_string(),
            other => format!("{other:?}"),
        };
        (text, details)
    }

    /// Runs one probe, and returns `succeeded` or a description of the failure.
    pub(crate) async fn probe_result(&self) -> String {
        self.probe().await.0
    }
}

/// Runs one probe without earlier state, and returns `succeeded` or a description of the failure.
pub(crate) async fn probe_once(kind: CheckKind, address: SocketAddr) -> String {
    TestProber::new(kind, address).probe_result().await
}

/// Returns an HTTP check that sends `GET /` and expects a status from 200 to 299.
pub(crate) fn default_http_check() -> HttpCheck {
    HttpCheck {
        version: HttpVersion::Http1,
        method: HttpMethod::Get,
        path: "/".into(),
        host: None,
        headers: Vec::new(),
        status: vec![(200, 299)],
        body: None,
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    }
}

/// Returns TLS check settings that trust only these PEM roots. `None` accepts any certificate.
pub(crate) fn tls_settings(roots: Option<&Arc<[u8]>>) -> CheckTlsConfig {
    CheckTlsConfig {
        sni: None,
        verify: roots.is_some(),
        roots: roots.cloned(),
        expires_within: Some(Duration::ZERO),
    }
}

/// Generates a self-signed certificate for 127.0.0.1 that is valid for `days` days, starting 25 hours ago.
pub(crate) fn generate_certificate(days: i64) -> CertifiedKey<KeyPair> {
    let signing_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    let yesterday = std::time::SystemTime::now() - Duration::from_secs(86_400 + 3600);
    params.not_before = yesterday.into();
    params.not_after = params.not_before + Duration::from_secs(86_400) * u32::try_from(days).unwrap();
    CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key }
}

/// Returns a self-signed certificate as PEM, for use as a trust root.
pub(crate) fn root_pem(certificate: &CertifiedKey<KeyPair>) -> Arc<[u8]> {
    certificate.cert.pem().into_bytes().into()
}

/// Builds a TLS acceptor with this certificate and these ALPN protocols (RFC 7301).
pub(crate) fn tls_acceptor(certificate: &CertifiedKey<KeyPair>, protocols: &[&str]) -> TlsAcceptor {
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

/// An HTTP request with its complete body.
pub(crate) type BufferedRequest = Request<Bytes>;

/// Starts an HTTP server on loopback, over TLS if `tls` is given, and returns its address. It speaks HTTP/1.1
/// or HTTP/2, whichever the client chooses.
pub(crate) async fn start_web_server<F, B>(
    tls: Option<TlsAcceptor>,
    handler: impl Fn(BufferedRequest) -> F + Clone + Send + Sync + 'static,
) -> SocketAddr
where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (tls, handler) = (tls.clone(), handler.clone());
            tokio::spawn(async move {
                let Some(tls) = tls else {
                    // The HTTP/2 connection preface starts with "PRI * HTTP/2.0" (RFC 9113 §3.4).
                    let mut first = [0; 3];
                    let _ = stream.peek(&mut first).await;
                    return serve_connection(stream, &first == b"PRI", handler).await;
                };
                let Ok(stream) = tls.accept(stream).await else { return };
                let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                serve_connection(stream, is_http2, handler).await;
            });
        }
    });
    address
}

/// Serves one HTTP connection, passing each request with its complete body to `handler`.
async fn serve_connection<F, B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    is_http2: bool,
    handler: impl Fn(BufferedRequest) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let service = service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            Ok::<_, Infallible>(handler(Request::from_parts(head, body)).await)
        }
    });
    let io = TokioIo::new(stream);
    let _ = match is_http2 {
        true => http2::Builder::new(TokioExecutor::new()).serve_connection(io, service).await,
        false => http1::Builder::new().serve_connection(io, service).await,
    };
}

/// Builds a response with status 200.
pub(crate) fn ok_response(body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    Response::new(Full::new(body.into()))
}

/// Builds a response with this status code.
pub(crate) fn status_response(code: u16, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    Response::builder().status(code).body(Full::new(body.into())).unwrap()
}

/// Starts a TCP server that passes each connection to `serve`, and returns its address.
pub(crate) async fn spawn_tcp_server<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    addr
}

pub(crate) fn alive_http_check(path: &str) -> HttpCheck {
    HttpCheck { path: path.into(), body: Some("alive".into()), ..default_http_check() }
}

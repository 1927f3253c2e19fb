//! Web servers on loopback, HTTP/1.1 and HTTP/2, plain and over TLS; and probes of them.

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
use steerdns::health::check::{
    CheckKind, CheckSecrets, CheckTlsConfig, HealthCheck, HttpCheck, HttpMethod, HttpVersion,
};
use steerdns::health::probe_details::ProbeDetail;
use steerdns::health::target::{ProbeSpec, TargetKey};
use steerdns::health::verdict::ProbeResult;
use steerdns::io::probe::check_state::SharedCheckState;
use steerdns::io::probe::{TargetProbeState, run_probe};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::probing::BUSY;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto::ring};

/// The usual deadline of probes: machines stall.
pub(crate) const DEADLINE: Duration = Duration::from_secs(2);

/// A target at this address, under a check with the defaults of clusters.toml, but for the timeout: no deadline is extended after connecting.
pub(crate) fn aim(kind: CheckKind, to: SocketAddr) -> ProbeSpec {
    let key = TargetKey { cluster: "sin".into(), node: "n".into(), address: to.ip(), check: "c".into() };
    let check = HealthCheck { timeout: Duration::ZERO, ..HealthCheck::new("c", kind, to.port()) };
    ProbeSpec { key, probe_addr: to, check: Arc::new(check), named_host: None }
}

/// A prober that keeps its memory between probes, as the schedule does.
pub(crate) struct Prober {
    aim: ProbeSpec,
    prepared: SharedCheckState,
    memory: TargetProbeState,
    allowed: Duration,
}

impl Prober {
    pub(crate) fn new(kind: CheckKind, to: SocketAddr) -> Prober {
        let aim = aim(kind, to);
        Prober {
            prepared: SharedCheckState::new(&aim.check),
            aim,
            memory: TargetProbeState::default(),
            allowed: DEADLINE,
        }
    }

    /// Sets another deadline.
    pub(crate) fn within(self, allowed: Duration) -> Prober {
        Prober { allowed, ..self }
    }

    /// Sets the contents of `key_file` and `passphrase_file`.
    pub(crate) fn knowing(mut self, key: Option<&str>, passphrase: Option<&str>) -> Prober {
        let secrets = CheckSecrets {
            key: key.map(Into::into),
            passphrase: passphrase.map(Into::into),
            client_identity: None,
        };
        Arc::make_mut(&mut self.aim.check).secrets = secrets;
        self
    }

    /// Sets the address in the answers, if it differs from the probed one.
    pub(crate) fn of(mut self, address: IpAddr) -> Prober {
        self.aim.key.address = address;
        self
    }

    /// Probes once, and returns the outcome in words, with the notes. Panics if the probe exceeds its deadline.
    pub(crate) async fn probe(&self) -> (String, Vec<ProbeDetail>) {
        let started = Instant::now();
        let (outcome, mut notes) = run_probe(&self.aim, &self.prepared, &self.memory, self.allowed).await;
        // That is always right here.
        notes.retain(|note| !matches!(note, ProbeDetail::Clock { ahead_secs: -5..=5 }));
        assert!(started.elapsed() < self.allowed + BUSY, "outlived its deadline");
        let words = match outcome {
            ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => "succeeded".into(),
            ProbeResult::Failed(cause) => cause.to_string(),
            other => format!("{other:?}"),
        };
        (words, notes)
    }

    /// The outcome alone.
    pub(crate) async fn outcome(&self) -> String {
        self.probe().await.0
    }
}

/// Makes a first probe, and returns the outcome in words.
pub(crate) async fn probe(kind: CheckKind, to: SocketAddr) -> String {
    Prober::new(kind, to).outcome().await
}

/// `GET /`, 200-299.
pub(crate) fn http() -> HttpCheck {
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

/// TLS settings that trust only these roots (PEM); `None`: any certificate.
pub(crate) fn tls(roots: Option<&Arc<[u8]>>) -> CheckTlsConfig {
    CheckTlsConfig {
        sni: None,
        verify: roots.is_some(),
        roots: roots.cloned(),
        expires_within: Duration::ZERO,
    }
}

/// A certificate for 127.0.0.1 that is valid for so many days, of which a day and an hour have passed.
pub(crate) fn certificate(days: i64) -> CertifiedKey<KeyPair> {
    let signing_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    let yesterday = std::time::SystemTime::now() - Duration::from_secs(86_400 + 3600);
    params.not_before = yesterday.into();
    params.not_after = params.not_before + Duration::from_secs(86_400) * u32::try_from(days).unwrap();
    CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key }
}

/// The root of a certificate, as PEM.
pub(crate) fn roots(certificate: &CertifiedKey<KeyPair>) -> Arc<[u8]> {
    certificate.cert.pem().into_bytes().into()
}

/// A server's TLS, which offers these protocols (ALPN, RFC 7301).
pub(crate) fn acceptor(certificate: &CertifiedKey<KeyPair>, protocols: &[&str]) -> TlsAcceptor {
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|word| word.as_bytes().to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

/// A request with its body.
pub(crate) type Asked = Request<Bytes>;

/// An HTTP server for the version that the client begins with, over TLS if given.
pub(crate) async fn web<F, B>(
    tls: Option<TlsAcceptor>,
    answer: impl Fn(Asked) -> F + Clone + Send + Sync + 'static,
) -> SocketAddr
where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (tls, answer) = (tls.clone(), answer.clone());
            tokio::spawn(async move {
                let Some(tls) = tls else {
                    // "PRI * HTTP/2.0": the preface (RFC 9113 §3.4).
                    let mut first = [0; 3];
                    let _ = stream.peek(&mut first).await;
                    return serve(stream, &first == b"PRI", answer).await;
                };
                let Ok(stream) = tls.accept(stream).await else { return };
                let two = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                serve(stream, two, answer).await;
            });
        }
    });
    at
}

async fn serve<F, B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    two: bool,
    answer: impl Fn(Asked) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = answer.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            Ok::<_, Infallible>(answer(Request::from_parts(head, body)).await)
        }
    });
    let io = TokioIo::new(stream);
    let _ = match two {
        true => http2::Builder::new(TokioExecutor::new()).serve_connection(io, service).await,
        false => http1::Builder::new().serve_connection(io, service).await,
    };
}

/// A response with status 200.
pub(crate) fn ok(body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    Response::new(Full::new(body.into()))
}

/// A response with this status.
pub(crate) fn status(code: u16, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    Response::builder().status(code).body(Full::new(body.into())).unwrap()
}

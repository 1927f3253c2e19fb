//! Tests gRPC probes against the responses of a health service.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::header::HeaderMap;
use hyper::{Response, Version};
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::{GrpcCheck, HttpResource};

use crate::support::web::{
    BufferedRequest, generate_certificate, probe_once, root_pem, start_web_server, tls_acceptor, tls_settings,
};

type GrpcHandler = fn(&BufferedRequest) -> GrpcResponse;
type GrpcResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

fn grpc_check(service: &str, tls: Option<steerdns_core::health::check::CheckTlsConfig>) -> CheckKind {
    let path = "/grpc.health.v1.Health/Check".into();
    let resource = HttpResource { path, host: None, headers: Vec::new(), tls };
    CheckKind::Grpc(GrpcCheck { resource, service: service.into() })
}

/// Handles a health check request: the service `up` is serving, `down` is not, and unlisted services get
/// NOT_FOUND.
fn handle_health_check(request: &BufferedRequest) -> GrpcResponse {
    assert_eq!((request.version(), request.uri().path()), (Version::HTTP_2, "/grpc.health.v1.Health/Check"));
    assert_eq!(request.headers()["content-type"], "application/grpc");
    assert_eq!(request.headers()["te"], "trailers");
    let message = &request.body()[5..];
    assert_eq!(usize::from(request.body()[4]), message.len());
    let service = message.get(2..).unwrap_or_default();
    let serving: &[u8] = match service {
        b"" | b"up" => &[0, 0, 0, 0, 2, 8, 1],
        b"down" => &[0, 0, 0, 0, 2, 8, 2],
        b"starting" => &[0, 0, 0, 0, 0],
        b"odd" => &[9, 9],
        _ => return error_response(5, None),
    };
    response_with_trailers(200, serving, grpc_status_headers(0, None))
}

fn grpc_status_headers(code: u8, message: Option<&str>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", code.to_string().parse().unwrap());
    if let Some(message) = message {
        headers.insert("grpc-message", message.parse().unwrap());
    }
    headers
}

fn response_with_trailers(code: u16, body: &[u8], trailers: HeaderMap) -> GrpcResponse {
    let body = Full::new(Bytes::copy_from_slice(body)).with_trailers(async { Some(Ok(trailers)) });
    Response::builder().status(code).body(body.boxed_unsync()).unwrap()
}

/// Returns a trailers-only response: the gRPC status is in the headers, and there is no body.
fn error_response(code: u8, message: Option<&str>) -> GrpcResponse {
    let mut response = Response::new(Full::default().boxed_unsync());
    response.headers_mut().extend(grpc_status_headers(code, message));
    response
}

#[tokio::test]
async fn only_a_serving_service_succeeds() {
    let addr = start_web_server(None, move |request| async move { handle_health_check(&request) }).await;
    let cases = [
        ("", "succeeded"),
        ("up", "succeeded"),
        ("down", "application: service `down` reported NOT_SERVING"),
        ("starting", "application: service `starting` reported UNKNOWN"),
        ("other", "application: service `other` is not registered with the health service (NOT_FOUND)"),
        ("odd", "application: response is not a valid HealthCheckResponse"),
    ];
    for (service, expected) in cases {
        assert_eq!(probe_once(grpc_check(service, None), addr).await, expected);
    }
}

#[tokio::test]
async fn grpc_probe_succeeds_over_tls() {
    let cert = generate_certificate(30);
    let addr = start_web_server(Some(tls_acceptor(&cert, &["h2"])), |request| async move {
        handle_health_check(&request)
    })
    .await;
    assert_eq!(
        probe_once(grpc_check("up", Some(tls_settings(Some(&root_pem(&cert))))), addr).await,
        "succeeded"
    );
}

#[tokio::test]
async fn grpc_status_codes_are_reported_by_name() {
    let cases: [(GrpcHandler, &str); 5] = [
        (
            |_| error_response(12, Some("nope")),
            "application: the server does not implement grpc.health.v1 (UNIMPLEMENTED)",
        ),
        (|_| error_response(14, Some("going away")), "application: UNAVAILABLE: going away"),
        (|_| error_response(99, None), "application: status 99"),
        (
            |_| response_with_trailers(502, &[], HeaderMap::new()),
            "status: 502 for `/grpc.health.v1.Health/Check`",
        ),
        (
            |_| response_with_trailers(200, &[], HeaderMap::new()),
            "application: response has no `grpc-status`; check that this is a gRPC server",
        ),
    ];
    for (handler, expected) in cases {
        assert_eq!(
            probe_once(
                grpc_check("", None),
                start_web_server(None, move |request| async move { handler(&request) }).await
            )
            .await,
            expected
        );
    }
}

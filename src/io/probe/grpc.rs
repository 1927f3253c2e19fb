//! gRPC health probes: one grpc.health.v1 `Check` call over HTTP/2. The request and the response each have a
//! single field.

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::Method;
use hyper::header::HeaderMap;
use prost::Message;

use super::ProbeContext;
use super::error::ProbeError;
use super::http::client::{HttpOrigin, ProbeRequest};
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::GrpcCheck;
use steerdns_core::health::probe_details::ProbeDetail;

const LAYER: &str = "application";
/// Maximum response size. A normal response is about ten bytes.
const MAX_RESPONSE_BYTES: usize = 4096;
/// gRPC status names, indexed by code.
const STATUS_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
const OK: usize = 0;
const NOT_FOUND: usize = 5;
const UNIMPLEMENTED: usize = 12;

#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthCheckResponse {
    #[prost(uint64, tag = "1")]
    status: u64,
}

/// Succeeds if the node reports SERVING. With TLS, adds the certificate's expiry to `details`.
pub(super) async fn probe_grpc(
    probe: &ProbeContext<'_>,
    check: &GrpcCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http2)?;
    let mut connection = origin.connect(&probe.deadline, details).await?;

    let grpc_headers = [("content-type", "application/grpc"), ("te", "trailers")];
    let grpc_headers = grpc_headers.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers: Vec<_> = grpc_headers.chain(check.resource.headers.iter().cloned()).collect();
    let body = Bytes::from(frame_message(
        &HealthCheckRequest { service: check.service.to_string() }.encode_to_vec(),
    ));
    let request = ProbeRequest { method: Method::POST, path: &check.resource.path, headers: &headers, body };
    let response = connection.send_request(request, &probe.deadline).await?;
    if response.status() != 200 {
        return Err(ProbeError::http_status(response.status(), format!("for `{}`", check.resource.path)));
    }

    // A response without a message carries its status in the headers instead of the trailers.
    if let Some(status) = parse_grpc_status(response.headers()) {
        validate_grpc_status(status, response.headers(), check)?;
    }

    let read_body = async {
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        body.map_err(|error| ProbeError::at_layer("body", error.to_string()))
    };
    let collected = probe.deadline.run_step("body", read_body).await?;
    let trailers = collected.trailers().cloned().unwrap_or_default();
    let status = parse_grpc_status(&trailers).ok_or_else(|| {
        ProbeError::at_layer(LAYER, "response has no `grpc-status`; check that this is a gRPC server")
    })?;
    validate_grpc_status(status, &trailers, check)?;

    let reported = match parse_serving_status(&collected.to_bytes()) {
        Some(1) => return Ok(()),
        Some(0) => "UNKNOWN".to_owned(),
        Some(2) => "NOT_SERVING".to_owned(),
        Some(3) => "SERVICE_UNKNOWN".to_owned(),
        Some(other) => format!("unrecognized status {other}"),
        None => return Err(ProbeError::at_layer(LAYER, "response is not a valid HealthCheckResponse")),
    };
    Err(ProbeError::at_layer(LAYER, format!("{} reported {reported}", describe_service(check))))
}

/// Returns a phrase for error messages: "the server" if the check names no service.
fn describe_service(check: &GrpcCheck) -> String {
    match &*check.service {
        "" => "the server".into(),
        service => format!("service `{service}`"),
    }
}

/// Returns the code in `grpc-status`, or `None` if the field is missing or not a number.
fn parse_grpc_status(headers: &HeaderMap) -> Option<usize> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

/// Fails with a descriptive message unless the gRPC status code is OK. `headers` may hold a `grpc-message`.
fn validate_grpc_status(status: usize, headers: &HeaderMap, check: &GrpcCheck) -> Result<(), ProbeError> {
    let name = STATUS_NAMES.get(status).map_or_else(|| format!("status {status}"), |name| (*name).to_owned());
    let reason = match status {
        OK => return Ok(()),
        NOT_FOUND => {
            format!("{} is not registered with the health service ({name})", describe_service(check))
        }
        UNIMPLEMENTED => format!("the server does not implement grpc.health.v1 ({name})"),
        _ => match headers.get("grpc-message").and_then(|message| message.to_str().ok()) {
            Some(message) => format!("{name}: {message}"),
            None => name,
        },
    };
    Err(ProbeError::at_layer(LAYER, reason))
}

/// Wraps a message in an uncompressed, length-prefixed gRPC frame.
fn frame_message(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[0], &length[..], message].concat()
}

/// Parses a framed [`HealthCheckResponse`]. Returns `None` if it is malformed.
fn parse_serving_status(body: &[u8]) -> Option<u64> {
    let ([0, length @ ..], message) = body.split_first_chunk::<5>()? else { return None };
    let message = message.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    Some(HealthCheckResponse::decode(message).ok()?.status)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    #[test]
    fn requests_are_encoded_as_protobuf() {
        let encode_request = |service: &str| HealthCheckRequest { service: service.into() }.encode_to_vec();
        assert_eq!(frame_message(&encode_request("")), [0, 0, 0, 0, 0]);
        assert_eq!(frame_message(&encode_request("a.B")), [0, 0, 0, 0, 5, 0x0A, 3, b'a', b'.', b'B']);
        assert_eq!(encode_request(&"s".repeat(300))[..3], [0x0A, 0xAC, 0x02]);
    }

    #[test]
    fn serving_status_is_parsed() {
        assert_eq!(parse_serving_status(&frame_message(&[0x08, 1])), Some(1));
        assert_eq!(parse_serving_status(&frame_message(&[])), Some(0), "a zero field is omitted");
        assert_eq!(
            parse_serving_status(&frame_message(&[0x12, 2, 9, 9, 0x19, 0, 0, 0, 0, 0, 0, 0, 0, 0x08, 2])),
            Some(2)
        );
        for malformed in [
            &[][..],
            &[0, 0, 0, 0, 9, 8, 1],
            &[1, 0, 0, 0, 2, 8, 1],
            &frame_message(&[0x08]),
            &frame_message(&[0x0F]),
        ] {
            assert_eq!(parse_serving_status(malformed), None, "{malformed:?}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(body in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = parse_serving_status(&frame_message(&body));
            let _ = parse_serving_status(&body);
        }
    }
}

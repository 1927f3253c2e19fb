//! DNS over HTTPS (RFC 8484): one DNS message in, one out.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};

use super::client::RequestClient;
use super::resolve::min_ttl_secs;
use super::{
    HttpConnectionContext, HttpRequestInfo, HttpResponse, privately_cacheable_response, text_response,
};

const DNS_MESSAGE_TYPE: &str = "application/dns-message";
/// The maximum query length in bytes. Real queries have a few hundred.
const MAX_QUERY_LEN: usize = 4096;

/// Answers the base64url-encoded DNS query in the `dns` parameter.
pub(super) async fn handle_get(context: &HttpConnectionContext, request: &HttpRequestInfo) -> HttpResponse {
    let Some(text) = request.param("dns") else {
        return text_response(
            StatusCode::BAD_REQUEST,
            "missing query parameter: set `dns` for a binary response or `name` for a JSON response",
        );
    };
    match URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')) {
        Ok(query) => build_doh_response(context, request.client, &query).await,
        Err(_) => text_response(
            StatusCode::BAD_REQUEST,
            "invalid `dns` parameter: expected base64url (RFC 4648 §5)",
        ),
    }
}

/// Drops the rest of the request before it reads the body, which may be slow to arrive.
pub(super) async fn handle_post(
    context: &HttpConnectionContext,
    client: RequestClient,
    request: Request<Incoming>,
) -> HttpResponse {
    let content_type = request
        .headers()
        .get(CONTENT_TYPE)
        .and_then(|content_type| content_type.to_str().ok())
        .unwrap_or_default();
    if !content_type.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(DNS_MESSAGE_TYPE) {
        return text_response(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Content-Type must be application/dns-message",
        );
    }

    let too_large =
        || text_response(StatusCode::PAYLOAD_TOO_LARGE, "query too large (the maximum is 4,096 bytes)");
    let mut body = request.into_body();
    if body.size_hint().lower() > MAX_QUERY_LEN as u64 {
        return too_large();
    }

    let mut query = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return text_response(StatusCode::BAD_REQUEST, "incomplete request body");
        };
        // Copy the data, since holding the chunk would retain the whole buffer that it arrived in.
        let chunk = frame.into_data().unwrap_or_default();
        if query.len() + chunk.len() > MAX_QUERY_LEN {
            return too_large();
        }
        query.extend_from_slice(&chunk);
    }

    build_doh_response(context, client, &query).await
}

/// Answers the wire-format `query` and wraps the result in an HTTP response, which is 400 if there is no DNS
/// response.
async fn build_doh_response(
    context: &HttpConnectionContext,
    client: RequestClient,
    query: &[u8],
) -> HttpResponse {
    match context.answer_dns_query(query, client).await {
        Some(answer) => privately_cacheable_response(DNS_MESSAGE_TYPE, min_ttl_secs(&answer), answer),
        None => text_response(StatusCode::BAD_REQUEST, "invalid DNS query"),
    }
}

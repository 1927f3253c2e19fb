//! The most common probe, a plain HTTP/1.1 request whose body only has to be complete, without hyper's task, channel and buffers.

use std::io;

use hyper::StatusCode;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::body::MAX_BODY_BYTES;
use super::client::{CLOSED_EARLY, MAX_HEAD_BYTES, PROBE_USER_AGENT, format_plain_authority};
use super::load::ORCA_HEADER;
use crate::probe::error::ProbeError;
use crate::probe::{ProbeContext, tcp};
use steerdns_core::health::check::{CheckKind, HttpCheck, HttpMethod, HttpVersion};

const LAYER: &str = "request";
/// These two are hyper's.
const MAX_HEADERS: usize = 100;
const READ_BYTES: usize = 8192;

/// The status of a response, and the headers that probes use.
pub(super) type ResponseHead = (StatusCode, HeaderMap);

/// How the end of a body is recognized (RFC 9112 §6.3).
#[derive(Clone, Copy)]
enum BodyFraming {
    Length(u64),
    Chunked,
    /// The body ends with its connection, so it cannot be cut off.
    Close,
}

/// A body that did not arrive completely with its head.
pub(super) struct PartialBody {
    stream: TcpStream,
    received: Vec<u8>,
    framing: BodyFraming,
}

impl BodyFraming {
    fn is_complete(self, mut body: &[u8]) -> bool {
        match self {
            BodyFraming::Length(len) => body.len() as u64 >= len,
            BodyFraming::Close => true,
            BodyFraming::Chunked => {
                while let Ok(httparse::Status::Complete((start, len))) = httparse::parse_chunk_size(body) {
                    if len == 0 {
                        return true;
                    }
                    // A chunk ends in CRLF.
                    let end = len.saturating_add(start as u64 + 2).min(body.len() as u64);
                    body = &body[end as usize..];
                }
                false
            }
        }
    }
}

impl PartialBody {
    pub(super) fn content_length(&self) -> Option<u64> {
        if let BodyFraming::Length(len) = self.framing { Some(len) } else { None }
    }

    /// Reads the rest of the body, up to the size limit.
    pub(super) async fn skip(mut self) -> Result<(), ProbeError> {
        while self.received.len() < MAX_BODY_BYTES && !self.framing.is_complete(&self.received) {
            receive_more(&self.stream, &mut self.received, "body").await?;
        }
        Ok(())
    }
}

/// Returns `None` if the check needs hyper, if only to report an invalid request.
pub(super) fn encode_request(probe: &ProbeContext<'_>, check: &HttpCheck) -> Option<Vec<u8>> {
    let needs_body = check.body.is_some() || !check.json.is_empty() || check.load.is_some();
    let is_plain = matches!(probe.spec.check.kind, CheckKind::Http(_)) && check.version == HttpVersion::Http1;
    if needs_body || !is_plain || probe.spec.check.secrets.key.is_some() || !check.path.starts_with('/') {
        return None;
    }

    let method = match check.method {
        HttpMethod::Get => "GET ",
        HttpMethod::Head => "HEAD ",
    };
    let mut request = Vec::with_capacity(256);
    let path = PathAndQuery::try_from(&*check.path).ok()?;
    for part in [method, path.as_str(), " HTTP/1.1\r\n"] {
        request.extend_from_slice(part.as_bytes());
    }

    let host = format_plain_authority(check.host.as_deref(), probe.spec.probe_addr);
    append_header(&mut request, &header::HOST, &host)?;
    for (name, value) in &check.headers {
        append_header(&mut request, &name.parse().ok()?, value)?;
    }
    for (name, value) in [(header::USER_AGENT, PROBE_USER_AGENT), (header::CONNECTION, "close")] {
        if !check.headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name.as_str())) {
            append_header(&mut request, &name, value)?;
        }
    }
    request.extend_from_slice(b"\r\n");
    Some(request)
}

fn append_header(request: &mut Vec<u8>, name: &HeaderName, value: &str) -> Option<()> {
    if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        return None;
    }
    for part in [name.as_str(), ": ", value, "\r\n"] {
        request.extend_from_slice(part.as_bytes());
    }
    Some(())
}

pub(super) async fn exchange(
    probe: &ProbeContext<'_>,
    check: &HttpCheck,
    request: Vec<u8>,
) -> Result<(ResponseHead, Option<PartialBody>), ProbeError> {
    let mut stream =
        tcp::connect(probe.spec.probe_addr, probe.spec.check.proxy_protocol, &probe.deadline).await?;
    let send_and_receive = async {
        stream.write_all(&request).await.map_err(|error| ProbeError::from_target_io(LAYER, &error))?;

        let mut received = request;
        received.clear();
        loop {
            receive_more(&stream, &mut received, LAYER).await?;
            if let Some((head, framing)) = take_final_head(&mut received, check)? {
                let is_partial = !framing.is_complete(&received);
                return Ok((head, is_partial.then_some(PartialBody { stream, received, framing })));
            }
            // A flood of interim responses must not keep the deadline from being checked.
            tokio::task::yield_now().await;
        }
    };
    probe.deadline.run_step(LAYER, send_and_receive).await
}

async fn receive_more(
    stream: &TcpStream,
    received: &mut Vec<u8>,
    layer: &'static str,
) -> Result<(), ProbeError> {
    loop {
        match stream.readable().await.and_then(|()| read_available(stream, received)) {
            Ok(0) => return Err(ProbeError::at_layer(layer, CLOSED_EARLY)),
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(ProbeError::from_target_io(layer, &error)),
        }
    }
}

/// The buffer is on the stack, so that a waiting probe has none.
fn read_available(stream: &TcpStream, received: &mut Vec<u8>) -> io::Result<usize> {
    let mut buffer = [0; READ_BYTES];
    let len = stream.try_read(&mut buffer)?;
    received.extend_from_slice(&buffer[..len]);
    Ok(len)
}

/// Removes interim responses and the final head from `received`. Returns `None` if the final one is incomplete.
fn take_final_head(
    received: &mut Vec<u8>,
    check: &HttpCheck,
) -> Result<Option<(ResponseHead, BodyFraming)>, ProbeError> {
    let invalid = |reason: &str| ProbeError::at_layer(LAYER, format!("invalid HTTP/1.1 response: {reason}"));
    let mut parser = httparse::ParserConfig::default();
    parser.allow_obsolete_multiline_headers_in_responses(true);
    loop {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        let parsed = parser.parse_response(&mut response, received);
        let len = match parsed.map_err(|error| invalid(&error.to_string()))? {
            httparse::Status::Complete(len) => len,
            httparse::Status::Partial if received.len() < MAX_HEAD_BYTES => return Ok(None),
            httparse::Status::Partial => return Err(invalid("message head is too large")),
        };

        let status =
            StatusCode::from_u16(response.code.unwrap_or(0)).map_err(|_| invalid("invalid status code"))?;
        if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
            received.drain(..len);
            continue;
        }

        let has_body = check.method == HttpMethod::Get && ![101, 204, 304].contains(&status.as_u16());
        let framing = if has_body { parse_framing(&response) } else { Some(BodyFraming::Length(0)) };
        let framing = framing.ok_or_else(|| invalid("invalid Content-Length or Transfer-Encoding"))?;
        let headers = select_headers(response.headers, check);
        received.drain(..len);
        return Ok(Some(((status, headers), framing)));
    }
}

/// Returns `None` if the headers violate RFC 9112 §6.1 or §6.3.
fn parse_framing(response: &httparse::Response<'_, '_>) -> Option<BodyFraming> {
    let values = |name: &'static str| {
        response
            .headers
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    };
    if let Some(codings) = values("transfer-encoding").next_back() {
        let is_chunked = codings.trim_ascii().to_ascii_lowercase().ends_with(b"chunked");
        let framing = if is_chunked { BodyFraming::Chunked } else { BodyFraming::Close };
        return (response.version != Some(0)).then_some(framing);
    }

    let parse = |text: &[u8]| {
        let digits = std::str::from_utf8(text.trim_ascii()).ok()?;
        if digits.starts_with('+') { None } else { digits.parse::<u64>().ok() }
    };
    let mut lengths = values("content-length").flat_map(|value| value.split(|byte| *byte == b',')).map(parse);
    let Some(first) = lengths.next() else { return Some(BodyFraming::Close) };
    if lengths.all(|other| other == first) { first.map(BodyFraming::Length) } else { None }
}

/// Joins the lines of a folded header value with spaces (RFC 9112 §5.2).
fn unfold(value: &[u8]) -> Vec<u8> {
    let lines: Vec<&[u8]> = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    lines.join(&b' ')
}

fn select_headers(headers: &[httparse::Header<'_>], check: &HttpCheck) -> HeaderMap {
    let expected = check.expect_headers.iter().map(|(name, _)| name.as_str());
    let used = ["date", "age", ORCA_HEADER].into_iter().chain(expected);

    let mut selected = HeaderMap::new();
    for header in headers {
        if used.clone().any(|name| header.name.eq_ignore_ascii_case(name))
            && let (Ok(name), Ok(value)) =
                (header.name.parse::<HeaderName>(), HeaderValue::from_bytes(&unfold(header.value)))
        {
            selected.append(name, value);
        }
    }
    selected
}

//! WHIP probes (RFC 9725): either sends `OPTIONS` to the endpoint, or starts a session, checks its ICE
//! candidate and ends the session.
//!
//! ```text
//! OPTIONS endpoint -> 2xx
//! POST endpoint (offer) -> 201, Location, answer -> STUN check of the answer's candidate -> DELETE Location, even if the check fails
//! ```

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::LOCATION;
use hyper::{Method, StatusCode};

use super::ice::{self, IceNonces};
use super::sdp::{self, IceCredentials};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::http::body::{BodyReader, MAX_BODY_BYTES};
use crate::probe::http::client::{HttpOrigin, ProbeRequest};
use crate::probe::secret_key::{display_uri, headers_with_key, path_with_key};
use crate::probe::{ProbeContext, random_bytes};
use steerdns_core::base::text::encode_hex;
use steerdns_core::health::check::{HttpVersion, STREAM_PLACEHOLDER};
use steerdns_core::health::http_resource::WhipCheck;
use steerdns_core::health::probe_details::ProbeDetail;

/// The start of the stream name that replaces [`STREAM_PLACEHOLDER`] in the check's path.
const STREAM_PREFIX: &str = "probe";
/// Timeout for ending a session after the probe.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of candidates listed in the error when none matches the target.
const MAX_LISTED_CANDIDATES: usize = 3;

/// Sends `OPTIONS`, or starts a session without media if the check sets `post`.
pub(crate) async fn probe_whip(
    probe: &ProbeContext<'_>,
    check: &WhipCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http1)?;
    let bearer = check.token.iter().map(|token| ("Authorization".to_owned(), format!("Bearer {token}")));
    let mut headers = headers_with_key(&check.resource.headers, probe.secrets());
    headers.extend(bearer);
    // Errors quote the configured path, so that the cause of a failure is the same for every probe.
    let stream = probe.target_state.next_stream_suffix()?.stream_name(STREAM_PREFIX);
    let endpoint = path_with_key(&check.resource.path.replace(STREAM_PLACEHOLDER, &stream), probe.secrets());
    if check.post {
        return probe_session(probe, check, &origin, &endpoint, headers, details).await;
    }
    let mut connection = origin.connect(&probe.deadline, details).await?;
    let request = ProbeRequest { method: Method::OPTIONS, headers: &headers, ..ProbeRequest::get(&endpoint) };
    let status = connection.send_request(request, &probe.deadline).await?.status();
    match status.is_success() {
        true => Ok(()),
        false => Err(ProbeError::http_status(status, format!("for `{}`", check.resource.path))),
    }
}

/// Posts an SDP offer, runs an ICE connectivity check against the candidate in the answer, and ends the
/// session.
async fn probe_session(
    probe: &ProbeContext<'_>,
    check: &WhipCheck,
    origin: &HttpOrigin,
    endpoint: &str,
    headers: Vec<(String, String)>,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let deadline = &probe.deadline;
    let local_credentials = IceCredentials {
        // ICE allows hexadecimal digits in credentials (RFC 8839 §5.4).
        ufrag: random_bytes::<4>().map(encode_hex)?,
        password: random_bytes::<16>().map(encode_hex)?,
    };
    let offer = sdp::build_offer(&local_credentials, &random_bytes()?);

    let mut connection = origin.connect(deadline, details).await?;
    let content_type = ("Content-Type".to_owned(), "application/sdp".to_owned());
    let post_headers: Vec<_> = headers.iter().cloned().chain([content_type]).collect();
    let request =
        ProbeRequest { method: Method::POST, headers: &post_headers, body: offer.into(), path: endpoint };
    let response = connection.send_request(request, deadline).await?;
    if response.status() != StatusCode::CREATED {
        return Err(ProbeError::http_status(
            response.status(),
            format!("for `{}` (expected 201)", check.resource.path),
        ));
    }

    let location = response.headers().get(LOCATION);
    let location = location.ok_or_else(|| {
        ProbeError::at_layer("header", "missing `Location`, which is required to end the session")
    })?;
    let path = origin.resolve_uri(location.as_bytes(), endpoint).map_err(|reason| {
        ProbeError::at_layer(
            "header",
            format!("cannot use `Location` value `{}`: {reason}", display_uri(location, probe.secrets())),
        )
    })?;

    // From here on, the session is always ended.
    let _session = WhipSessionGuard { origin: origin.clone(), path, headers };
    let mut body = BodyReader::new(response.into_body(), MAX_BODY_BYTES);
    let answer = sdp::parse_answer(deadline.run_step("body", body.read_to_end()).await?);
    let answer = answer.map_err(|reason| ProbeError::at_layer("body", reason))?;

    let address = select_candidate(&answer.candidates, [probe.spec.probe_addr.ip(), probe.spec.key.address])?;
    let nonces = IceNonces { transaction_id: random_bytes()?, tie_breaker: random_bytes()? };
    ice::check_connectivity(address, &local_credentials, &answer.credentials, &nonces, deadline).await
}

/// Selects the ICE candidate of a WebRTC server that is at one of `target_ips`: the probed address, or the
/// node's address in DNS responses. Other candidates are never contacted, because a malicious SDP answer must
/// not direct probes at a third party, and viewers would not be sent there either.
fn select_candidate(candidates: &[SocketAddr], target_ips: [IpAddr; 2]) -> Result<SocketAddr, ProbeError> {
    let find_by_ip = |ip: IpAddr| candidates.iter().find(|candidate| candidate.ip() == ip);
    target_ips.into_iter().find_map(find_by_ip).copied().ok_or_else(|| {
        let others: Vec<_> = candidates.iter().take(MAX_LISTED_CANDIDATES).map(ToString::to_string).collect();
        let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        ProbeError::at_layer(
            "ice",
            format!("SDP answer has no UDP candidate for {} (candidates: {others})", target_ips[0]),
        )
    })
}

/// Ends a WHIP session by sending DELETE on drop, whether the probe finished or was canceled.
struct WhipSessionGuard {
    origin: HttpOrigin,
    path: String,
    headers: Vec<(String, String)>,
}

impl Drop for WhipSessionGuard {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let origin = self.origin.clone();
        let path = std::mem::take(&mut self.path);
        let headers = std::mem::take(&mut self.headers);
        // The result is already known. A server that misses the DELETE ends the session on its own
        // (RFC 7675).
        runtime.spawn(async move {
            let deadline = ProbeDeadline::from_now(DELETE_TIMEOUT);
            let Ok(mut connection) = origin.connect(&deadline, &mut Vec::new()).await else { return };
            let request =
                ProbeRequest { method: Method::DELETE, path: &path, headers: &headers, body: Bytes::new() };
            let _ = connection.send_request(request, &deadline).await;
        });
    }
}

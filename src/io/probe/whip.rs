//! WHIP probes (RFC 9725): the endpoint answers `OPTIONS`; or a session is begun, its ICE candidate tried, and the session ended.
//!
//! ```text
//! OPTIONS endpoint -> 2xx
//! POST endpoint (offer) -> 201, Location, answer -> a STUN check to the answer's candidate -> DELETE Location, even if that fails
//! ```

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::LOCATION;
use hyper::{Method, StatusCode};

use super::body::{BODY_MAX, Reading};
use super::conversation::{Origin, Question};
use super::deadline::Deadline;
use super::fault::Fault;
use super::ice::{self, Nonces};
use super::sdp::{self, Credentials};
use super::{Probe, random};
use crate::base::uri;
use crate::health::check::HttpVersion;
use crate::health::http_resource::WhipCheck;
use crate::health::probe_details::ProbeDetail;

/// The deadline for ending a session, after the probe.
const DELETE_WITHIN: Duration = Duration::from_secs(5);
/// The most candidates that are listed if none is the right one.
const CANDIDATES_TOLD: usize = 3;

/// Sends `OPTIONS`, or begins a session without media.
pub(super) async fn ask(
    probe: &Probe<'_>,
    whip: &WhipCheck,
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let origin = Origin::of(probe, whip.resource.host.as_deref(), HttpVersion::Http1)?;
    let bearer = whip.token.iter().map(|token| ("Authorization".to_owned(), format!("Bearer {token}")));
    let headers: Vec<_> = whip.resource.headers.iter().cloned().chain(bearer).collect();
    if whip.post {
        return publish(probe, whip, &origin, headers, notes).await;
    }
    let mut conversation = origin.open(&probe.deadline, notes).await?;
    let question =
        Question { method: Method::OPTIONS, headers: &headers, ..Question::get(&whip.resource.path) };
    let status = conversation.ask(question, &probe.deadline).await?.status();
    match status.is_success() {
        true => Ok(()),
        false => Err(Fault::at("status", format!("{} for `{}`", status.as_u16(), whip.resource.path))),
    }
}

async fn publish(
    probe: &Probe<'_>,
    whip: &WhipCheck,
    origin: &Origin,
    headers: Vec<(String, String)>,
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let deadline = &probe.deadline;
    let own = Credentials { ufrag: random::<4>().map(hex)?, password: random::<16>().map(hex)? };
    let offer = sdp::offer(&own, &random()?);
    let mut conversation = origin.open(deadline, notes).await?;
    let kind = ("Content-Type".to_owned(), "application/sdp".to_owned());
    let with_kind: Vec<_> = headers.iter().cloned().chain([kind]).collect();
    let question =
        Question { method: Method::POST, headers: &with_kind, body: offer.into(), path: &whip.resource.path };
    let response = conversation.ask(question, deadline).await?;
    if response.status() != StatusCode::CREATED {
        return Err(Fault::at(
            "status",
            format!("{} for `{}`, not 201", response.status().as_u16(), whip.resource.path),
        ));
    }
    let location = response.headers().get(LOCATION);
    let location =
        location.ok_or_else(|| Fault::at("header", "no `location`: the session cannot be ended"))?;
    let path = origin.resolve(location.as_bytes(), &whip.resource.path).map_err(|why| {
        Fault::at("header", format!("`location` is `{}`: {why}", uri::encode_target(location)))
    })?;
    // From here on, the session is ended whatever happens.
    let _session = Session { origin: origin.clone(), path, headers };
    let mut body = Reading::new(response.into_body(), BODY_MAX);
    let answer = sdp::answer(deadline.step("body", body.whole()).await?);
    let answer = answer.map_err(|what| Fault::at("body", what))?;
    let to = candidate(&answer.candidates, [probe.aim.probe_addr.ip(), probe.aim.key.address])?;
    let nonces = Nonces { transaction: random()?, tie_breaker: random()? };
    ice::bind(to, &own, &answer.credentials, &nonces, deadline).await
}

/// The candidate at the probed address, or at the address in the answers. Nothing is sent to others: a malicious answer must not direct
/// probes at a third party, and viewers would not be sent there either.
fn candidate(candidates: &[SocketAddr], own: [IpAddr; 2]) -> Result<SocketAddr, Fault> {
    let of = |own: IpAddr| candidates.iter().find(|candidate| candidate.ip() == own);
    own.into_iter().find_map(of).copied().ok_or_else(|| {
        let others: Vec<_> = candidates.iter().take(CANDIDATES_TOLD).map(ToString::to_string).collect();
        let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        Fault::at("ice", format!("no UDP candidate at {}; the answer has: {others}", own[0]))
    })
}

/// Hexadecimal digits, which ICE allows in credentials (RFC 8839 §5.4: letters, digits, `+` and `/`).
fn hex<const N: usize>(octets: [u8; N]) -> String {
    octets.iter().map(|octet| format!("{octet:02x}")).collect()
}

/// A session. Dropping it sends the DELETE, whether the probe has ended or was withdrawn.
struct Session {
    origin: Origin,
    path: String,
    headers: Vec<(String, String)>,
}

impl Drop for Session {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (origin, path, headers) =
            (self.origin.clone(), std::mem::take(&mut self.path), std::mem::take(&mut self.headers));
        // The outcome is already known. A server that misses the DELETE ends the session by itself (RFC 7675).
        runtime.spawn(async move {
            let deadline = Deadline::from_now(DELETE_WITHIN);
            let Ok(mut conversation) = origin.open(&deadline, &mut Vec::new()).await else { return };
            let question =
                Question { method: Method::DELETE, path: &path, headers: &headers, body: Bytes::new() };
            let _ = conversation.ask(question, &deadline).await;
        });
    }
}

//! Checks that a node delivers the segments in its HLS playlist.

use super::ProbeContext;
use super::error::ProbeError;
use super::hls_playlist::{MediaPlaylist, initialization_uri, playable_segments};
use super::hls_session::{FetchOutcome, HlsResponse, HlsSession};
use super::http_body::BodyReader;
use super::http_client::HttpOrigin;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::http_resource::HlsCheck;
use steerdns_core::health::probe_details::ProbeDetail;

const FIRST_BYTES: usize = 1024;
const OTHER_HOST_WARNING: &str = "the HLS segments are on another host, so they are not checked";

/// Requests the newest segment, its initialization section, and up to two earlier segments that the node has yet to
/// deliver. The newest is requested even if it is not new, and the requests run concurrently, so that all probes take
/// about the same time.
///
/// `text` was fetched from `path` and parsed as `media`.
pub(super) async fn check_segments(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    origin: &HttpOrigin,
    session: &HlsSession,
    (text, path, media): (&[u8], &str, &MediaPlaylist),
) -> Result<ProbeDetail, ProbeError> {
    let next_unchecked = *lock_ignore_poison(&probe.target_state.next_unchecked_segment);
    let newest = media.next_sequence().saturating_sub(1);
    let first = next_unchecked.unwrap_or(newest).clamp(newest.saturating_sub(2), newest);
    let due = playable_segments(text).filter(|(index, _)| media.sequence.saturating_add(*index) >= first);
    let uris = due.map(|(_, uri)| uri).chain(initialization_uri(text));
    let paths: Vec<Option<String>> = uris.map(|uri| origin.resolve_uri(uri, path).ok()).collect();
    // There are at most four paths: three segments and the initialization section.
    let request = |index: usize| {
        let path = paths.get(index).cloned();
        async move {
            match path {
                Some(Some(path)) => request_segment(probe, check, origin, session.clone(), path).await,
                Some(None) => Ok(false),
                None => Ok(true),
            }
        }
    };
    let are_on_node: [bool; 4] = tokio::try_join!(request(0), request(1), request(2), request(3))?.into();
    *lock_ignore_poison(&probe.target_state.next_unchecked_segment) = Some(media.next_sequence());
    Ok(ProbeDetail::Warning(are_on_node.contains(&false).then(|| OTHER_HOST_WARNING.into())))
}

/// Returns `false` if the node redirects to another host.
async fn request_segment(
    probe: &ProbeContext<'_>,
    check: &HlsCheck,
    origin: &HttpOrigin,
    mut session: HlsSession,
    path: String,
) -> Result<bool, ProbeError> {
    let mut headers = check.resource.headers.clone();
    headers.push(("Range".into(), format!("bytes=0-{}", FIRST_BYTES - 1)));
    let FetchOutcome::Received(received) =
        session.fetch(probe, origin, path, &headers, &mut Vec::new()).await?
    else {
        return Ok(false);
    };
    received.require_success()?;
    let HlsResponse { response, path, connection: _connection } = received;
    let mut body = BodyReader::new(response.into_body(), FIRST_BYTES);
    let start = probe.deadline.run_step("media", body.read_start()).await?.to_ascii_lowercase();
    let is_html = [&b"<html"[..], b"<!doctype"].iter().any(|tag| start.trim_ascii_start().starts_with(tag));
    match (start.is_empty(), is_html) {
        (true, _) => Err(ProbeError::at_layer("media", format!("segment `{path}` is empty"))),
        (_, true) => Err(ProbeError::at_layer("media", format!("segment `{path}` is an HTML page"))),
        _ => Ok(true),
    }
}

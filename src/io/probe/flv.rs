//! HTTP-FLV probes. They require media to arrive, because servers respond with 200 even for streams without a
//! publisher.

use http_body_util::BodyExt;

use super::ProbeContext;
use super::error::ProbeError;
use super::flv_tags::FlvTagCounter;
use super::http::client::{HttpOrigin, ProbeRequest, convert_hyper_error};
use super::secret_key::{headers_with_key, path_with_key};
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::FlvCheck;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

const LAYER: &str = "media";

/// Probes an HTTP-FLV stream by playing it until the configured number of audio or video tags has arrived.
/// The timeout starts again at the request, so that connecting does not shorten the wait for a keyframe.
pub(super) async fn probe_flv(
    probe: &ProbeContext<'_>,
    check: &FlvCheck,
    details: &mut Vec<ProbeDetail>,
) -> Result<(), ProbeError> {
    let origin = HttpOrigin::from_probe(probe, check.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut connection = origin.connect(&probe.deadline, details).await?;

    let deadline = probe.deadline.restart();
    let path = path_with_key(&check.resource.path, probe.secrets());
    let headers = headers_with_key(&check.resource.headers, probe.secrets());
    let request = ProbeRequest { headers: &headers, ..ProbeRequest::get(&path) };
    let response = connection.send_request(request, &deadline).await?;
    let status = response.status();
    if !status.is_success() {
        return Err(ProbeError::http_status(status, format!("for `{}`", check.resource.path)));
    }

    let mut body = response.into_body();
    let mut counter = FlvTagCounter::new();
    while counter.media_count() < check.min_tags {
        let missing_media_error = |when: &str| {
            let received = match (counter.header_progress(), counter.media_count()) {
                ((false, _), _) => format!("status {} but no body", status.as_u16()),
                ((_, false), _) => "only part of the FLV header".to_owned(),
                (_, 0) => "an FLV header but no audio or video".to_owned(),
                (_, count) => format!("only {count} of {} audio or video tags", check.min_tags),
            };
            ProbeError::at_layer(LAYER, format!("received {received} {when}"))
        };
        let frame = match deadline.wait(body.frame()).await {
            None => return Err(missing_media_error(&format!("{deadline}; {MEDIA_TIMEOUT_HINT}"))),
            Some(None) => return Err(missing_media_error("before the stream ended")),
            Some(Some(frame)) => frame.map_err(|error| convert_hyper_error(LAYER, &error))?,
        };
        if let Some(bytes) = frame.data_ref() {
            counter.push(bytes).map_err(|reason| ProbeError::at_layer(LAYER, reason))?;
        }
    }
    Ok(())
}

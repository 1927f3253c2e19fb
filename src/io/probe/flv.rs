//! HTTP-FLV probes. They require media to arrive, because servers respond with 200 even for streams without a
//! publisher.

use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Incoming;

use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::flv_tags::FlvTagCounter;
use super::http::client::{HttpConnection, HttpOrigin, ProbeRequest, convert_hyper_error};
use super::playback::{LAYER, MediaSource, wait_for_media};
use super::secret_key::{headers_with_key, path_with_key};
use steerdns_core::health::check::HttpVersion;
use steerdns_core::health::http_resource::FlvCheck;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::stream::media_wait::FirstMedia;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

struct FlvPlayback {
    status: StatusCode,
    body: Incoming,
    /// The body arrives only while this exists.
    _connection: HttpConnection,
    counter: FlvTagCounter,
    min_tags: u32,
}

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

    let mut playback = FlvPlayback {
        status,
        body: response.into_body(),
        _connection: connection,
        counter: FlvTagCounter::default(),
        min_tags: check.min_tags,
    };

    // `tags` is for servers that cache a group of pictures, and those send media without waiting for a keyframe.
    if check.min_tags > 1 {
        let result = deadline.wait(playback.receive_media()).await;
        return result.ok_or_else(|| playback.timeout_error(&deadline))?.map(drop);
    }
    wait_for_media(probe, playback, &deadline).await
}

impl FlvPlayback {
    fn missing_media_error(&self, when: &str) -> ProbeError {
        let received = match (self.counter.header_progress(), self.counter.media_count()) {
            ((false, _), _) => format!("status {} but no body", self.status.as_u16()),
            ((_, false), _) => "only part of the FLV header".to_owned(),
            (_, 0) => "an FLV header but no audio or video".to_owned(),
            (_, count) => format!("only {count} of {} audio or video tags", self.min_tags),
        };
        self.counter.frames.missing_media_error(format!("received {received} {when}"))
    }
}

impl MediaSource for FlvPlayback {
    async fn receive_media(&mut self) -> Result<FirstMedia, ProbeError> {
        while self.counter.media_count() < self.min_tags {
            let Some(frame) = self.body.frame().await else {
                return Err(self.missing_media_error("before the stream ended"));
            };
            if let Some(bytes) = frame.map_err(|error| convert_hyper_error(LAYER, &error))?.data_ref() {
                self.counter.push(bytes).map_err(|reason| ProbeError::at_layer(LAYER, reason))?;
            }
        }
        Ok(self.counter.frames.first_media())
    }

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError {
        self.missing_media_error(&format!("{deadline}; {MEDIA_TIMEOUT_HINT}"))
    }
}

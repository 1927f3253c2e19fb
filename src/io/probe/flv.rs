//! HTTP-FLV probes: media must arrive. Servers answer 200 even for streams that nobody publishes.

use http_body_util::BodyExt;

use super::Probe;
use super::conversation::{Origin, Question, words};
use super::fault::Fault;
use super::tags::Tags;
use crate::health::check::HttpVersion;
use crate::health::http_resource::FlvCheck;
use crate::health::probe_details::ProbeDetail;

const LAYER: &str = "media";

/// Plays until enough media tags have arrived.
pub(super) async fn play(
    probe: &Probe<'_>,
    flv: &FlvCheck,
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let origin = Origin::of(probe, flv.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut conversation = origin.open(&probe.deadline, notes).await?;
    let question = Question { headers: &flv.resource.headers, ..Question::get(&flv.resource.path) };
    let response = conversation.ask(question, &probe.deadline).await?;
    let status = response.status();
    if !status.is_success() {
        return Err(Fault::at("status", format!("{} for `{}`", status.as_u16(), flv.resource.path)));
    }
    let (mut body, mut tags) = (response.into_body(), Tags::new());
    while tags.media() < flv.min_tags {
        let missing = |when: &str| {
            let came = match (tags.began(), tags.media()) {
                ((false, _), _) => format!("status {}, but no body", status.as_u16()),
                ((_, false), _) => "an incomplete FLV header".to_owned(),
                (_, 0) => "an FLV header, but neither audio nor video".to_owned(),
                (_, some) => format!("{some} of {} tags of audio or video", flv.min_tags),
            };
            Fault::at(LAYER, format!("{came} {when}"))
        };
        let frame = match probe.deadline.wait(body.frame()).await {
            None => return Err(missing(&probe.deadline.to_string())),
            Some(None) => return Err(missing("before the stream ended")),
            Some(Some(frame)) => frame.map_err(|error| words(LAYER, &error))?,
        };
        if let Some(octets) = frame.data_ref() {
            tags.push(octets).map_err(|what| Fault::at(LAYER, what))?;
        }
    }
    Ok(())
}

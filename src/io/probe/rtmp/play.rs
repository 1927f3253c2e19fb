//! Plays an RTMP stream like a viewer: sends `createStream` and `play`, then waits for media.
//!
//! `NetStream.Play.Start` is not enough: nginx-rtmp and node-media-server send it for streams without a
//! publisher. Neither are metadata and decoder configurations, which a server may cache after the publisher
//! has left.

use tokio::io::{AsyncRead, AsyncWrite};

use super::amf::{NULL, begin_command, write_number, write_string};
use super::chunk::{AGGREGATE, AUDIO, VIDEO, encode_message};
use super::{COMMAND_AMF0, MAX_RESPONSE_BYTES, RtmpSession};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use steerdns_core::health::verdict::MEDIA_TIMEOUT_HINT;

const LAYER: &str = "media";
/// Length of a sub-message header in an aggregate message, in bytes (§7.1.6).
const AGGREGATE_HEADER_LEN: usize = 11;

/// Plays the RTMP stream `stream_name` for a health probe, and succeeds as soon as audio or video arrives.
/// The timeout starts again at `play`, so that the earlier round trips do not shorten the wait for a keyframe.
pub(crate) async fn play_stream<S: AsyncRead + AsyncWrite + Unpin>(
    mut session: RtmpSession<S>,
    stream_name: &str,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let stream_id = session.create_stream(&[], 2.0, deadline).await?;

    let deadline = deadline.restart();
    match deadline.wait(request_and_await_media(&mut session, stream_name, stream_id)).await {
        Some(result) => result,
        None => Err(ProbeError::at_layer(LAYER, format!("no response {deadline}; {MEDIA_TIMEOUT_HINT}"))),
    }
}

/// Sends `play` on the message stream `stream_id`, and waits for the first audio or video message.
async fn request_and_await_media<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut RtmpSession<S>,
    stream_name: &str,
    stream_id: u32,
) -> Result<(), ProbeError> {
    let mut body = begin_command("play", 0.0);
    body.push(NULL);
    write_string(&mut body, stream_name);
    // -1000 requests only the live stream, not a recording of that name (§7.2.2.1). It is in milliseconds, as
    // ffmpeg and librtmp send it.
    write_number(&mut body, -1000.0);
    session.send(LAYER, &encode_message(8, COMMAND_AMF0, stream_id, &body)).await?;
    let start_bytes = session.bytes_received;
    while session.bytes_received - start_bytes <= MAX_RESPONSE_BYTES {
        loop {
            if session.decoder.peek_partial_message().is_some_and(|(kind, body)| is_media(kind, body)) {
                return Ok(());
            }
            let Some(message) = session.next_message(LAYER)? else { break };
            if is_media(message.kind, &message.body) {
                return Ok(());
            }
            if let Some(error) = session.detect_rejection(LAYER, "play", 0.0, &message) {
                return Err(error);
            }
        }
        if !session.receive_more(LAYER).await? {
            return Err(ProbeError::at_layer(LAYER, "connection closed after `play`"));
        }
    }
    Err(ProbeError::at_layer(LAYER, "no audio or video after reading 64 KiB"))
}

/// Returns whether an RTMP message holds audio or video frames, based on its type and first bytes. Decoder
/// configurations do not count.
pub(crate) fn is_media(kind: u8, body: &[u8]) -> bool {
    let Some((first, rest)) = body.split_first() else { return false };
    let packet_type = rest.first();
    match kind {
        AUDIO => match first >> 4 {
            // AAC: packet type 0 is the configuration (Adobe's FLV 10.1, §E.4.2.1).
            10 => packet_type == Some(&1),
            // Enhanced RTMP: coded frames, of one track or several.
            9 => matches!(first & 0x0F, 1 | 5),
            _ => packet_type.is_some(),
        },
        // Enhanced RTMP: coded frames, with or without composition time, of several tracks, or with
        // modifiers.
        VIDEO if first & 0x80 != 0 => matches!(first & 0x0F, 1 | 3 | 6 | 7),
        VIDEO => match (first >> 4, first & 0x0F) {
            // Frame type 5 is a command (§E.4.3.1).
            (5, _) => false,
            // AVC, and HEVC before Enhanced RTMP: packet type 0 is the configuration, 2 the end.
            (_, 7 | 12) => packet_type == Some(&1),
            _ => packet_type.is_some(),
        },
        AGGREGATE => body
            .get(AGGREGATE_HEADER_LEN..)
            .is_some_and(|inner| *first != AGGREGATE && is_media(*first, inner)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    #[test]
    fn audio_and_video_are_media_and_configurations_are_not() {
        let media: [(u8, &[u8]); 9] = [
            (AUDIO, &[0xAF, 1, 0x21]),
            (AUDIO, &[0x2F, 0xFF]),
            (AUDIO, &[0x91, b'O', b'p', b'u', b's']),
            (VIDEO, &[0x17, 1, 0, 0, 0]),
            (VIDEO, &[0x27, 1]),
            (VIDEO, &[0x22, 0]),
            (VIDEO, &[0x91, b'h', b'v', b'c', b'1']),
            (VIDEO, &[0xA3, b'a', b'v', b'0', b'1']),
            (AGGREGATE, &[AUDIO, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0xAF, 1, 0x21]),
        ];
        let not_media: [(u8, &[u8]); 9] = [
            (AUDIO, &[]),
            (AUDIO, &[0xAF, 0, 0x12, 0x10]),
            (AUDIO, &[0xAF]),
            (VIDEO, &[0x17, 0, 0, 0, 0]),
            (VIDEO, &[0x90, b'h', b'v', b'c', b'1']),
            (VIDEO, &[0x57, 1]),
            (18, b"\x02\x00\x0AonMetaData"),
            (AGGREGATE, &[AGGREGATE; 40]),
            (AGGREGATE, &[AUDIO, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]),
        ];
        assert!(media.iter().all(|(kind, body)| is_media(*kind, body)));
        for (kind, body) in not_media {
            assert!(!is_media(kind, body), "{kind} {body:?}");
        }
    }

    proptest! {
        #[test]
        fn is_media_never_panics(kind in any::<u8>(), body in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = is_media(kind, &body);
        }
    }
}

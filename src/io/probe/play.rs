//! RTMP as a viewer: `createStream`, `play`, and media.
//!
//! `NetStream.Play.Start` proves nothing: nginx-rtmp and node-media-server send it for streams that nobody publishes. Nor do metadata and
//! decoder configurations, which a server may keep after the publisher has gone.

use tokio::io::{AsyncRead, AsyncWrite};

use super::amf::{NULL, called, number, string};
use super::chunks::{AGGREGATE, AUDIO, VIDEO, chunked};
use super::deadline::Deadline;
use super::fault::Fault;
use super::rtmp::{ANSWER_MAX, COMMAND, Session};

const LAYER: &str = "media";
/// The length of a message header within an aggregate (§7.1.6).
const WITHIN: usize = 11;

/// Plays a stream until audio or video arrives.
pub(super) async fn play<S: AsyncRead + AsyncWrite + Unpin>(
    mut session: Session<S>,
    stream: &str,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let on = session.create_stream(&[], 2.0, deadline).await?;
    deadline.step(LAYER, media(&mut session, stream, on)).await
}

async fn media<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session<S>,
    stream: &str,
    on: u32,
) -> Result<(), Fault> {
    let mut body = called("play", 0.0);
    body.push(NULL);
    string(&mut body, stream);
    // -1000: only the live stream, no recording of that name (§7.2.2.1); in milliseconds, as ffmpeg and librtmp send it.
    number(&mut body, -1000.0);
    session.send(LAYER, &chunked(8, COMMAND, on, &body)).await?;
    let from = session.read;
    while session.read - from <= ANSWER_MAX {
        loop {
            if session.chunks.begun().is_some_and(|(kind, body)| is_media(kind, body)) {
                return Ok(());
            }
            let Some(message) = session.next(LAYER)? else { break };
            if is_media(message.kind, &message.body) {
                return Ok(());
            }
            if let Some(ended) = session.refusal(LAYER, "play", 0.0, &message) {
                return Err(ended);
            }
        }
        if !session.more(LAYER).await? {
            return Err(Fault::at(LAYER, "closed after `play`"));
        }
    }
    Err(Fault::at(LAYER, "64 KiB received, and neither audio nor video"))
}

/// Whether a message is audio or video, by its first octets. Decoder configurations are not.
pub(super) fn is_media(kind: u8, body: &[u8]) -> bool {
    let Some((first, rest)) = body.split_first() else { return false };
    let packet = rest.first();
    match kind {
        AUDIO => match first >> 4 {
            // AAC: packet type 0 is the configuration (Adobe's FLV 10.1, §E.4.2.1).
            10 => packet == Some(&1),
            // Enhanced RTMP: coded frames, of one track or several.
            9 => matches!(first & 0x0F, 1 | 5),
            _ => packet.is_some(),
        },
        // Enhanced RTMP: coded frames, with or without composition time, of several tracks, or with modifiers.
        VIDEO if first & 0x80 != 0 => matches!(first & 0x0F, 1 | 3 | 6 | 7),
        VIDEO => match (first >> 4, first & 0x0F) {
            // Frame type 5 is a command (§E.4.3.1).
            (5, _) => false,
            // AVC, and HEVC before Enhanced RTMP: packet type 0 is the configuration, 2 the end.
            (_, 7 | 12) => packet == Some(&1),
            _ => packet.is_some(),
        },
        AGGREGATE => body.get(WITHIN..).is_some_and(|within| *first != AGGREGATE && is_media(*first, within)),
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
        let none: [(u8, &[u8]); 9] = [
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
        for (kind, body) in none {
            assert!(!is_media(kind, body), "{kind} {body:?}");
        }
    }

    proptest! {
        #[test]
        fn reading_never_panics(kind in any::<u8>(), body in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = is_media(kind, &body);
        }
    }
}

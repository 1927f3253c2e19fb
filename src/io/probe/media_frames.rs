//! Recognizes the audio and video frames that a new viewer can decode, in FLV tags and RTMP messages.

use super::error::ProbeError;
use super::playback::LAYER;
use super::rtmp::chunk::{AGGREGATE, AUDIO, MessageStart, VIDEO};
use steerdns_core::health::stream::media_wait::{FirstFrame, FirstMedia};

/// How many bytes of a message are examined. They arrive in the first chunk at RTMP's default chunk size.
pub(super) const PREFIX_LEN: usize = 128;
/// The packet type of Enhanced RTMP that puts a modifier in front of another one.
const MOD_EX: u8 = 7;
/// Length of a sub-message header in an aggregate message, in bytes (RTMP specification §7.1.6).
const AGGREGATE_HEADER_LEN: usize = 11;
const AGGREGATE_TRAILER_LEN: usize = 4;

/// Follows the messages of one connection.
#[derive(Debug, Default)]
pub(super) struct FrameDetector {
    /// For audio and video.
    has_configuration: [bool; 2],
    has_undecodable_frame: bool,
    has_video: bool,
    /// Of the first playable frame.
    fingerprint: Option<u32>,
}

enum MessageContent {
    Configuration,
    /// A frame of H.264, H.265 or AAC, which needs the decoder configuration of its track.
    DependentFrame,
    Frame,
    Other,
}

impl FrameDetector {
    /// Returns whether `message` is a playable frame. It may be passed more than once, and is ignored until it has
    /// [`PREFIX_LEN`] bytes or is complete.
    pub(super) fn record_message(&mut self, message: MessageStart<'_>) -> bool {
        let Some(prefix) = message.body.get(..message.length.min(PREFIX_LEN)) else { return false };
        if !self.is_playable(message.kind, message.body) {
            return false;
        }

        // Servers without a cache usually keep the source's timestamps, which tell still pictures and silence apart.
        if self.fingerprint.is_none() {
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(&message.timestamp_ms.to_be_bytes());
            hasher.update(&message.length.to_be_bytes());
            hasher.update(prefix);
            self.fingerprint = Some(hasher.finalize());
        }
        true
    }

    fn is_playable(&mut self, kind: u8, body: &[u8]) -> bool {
        if kind == AGGREGATE {
            return split_aggregate(body)
                .any(|(kind, body)| kind != AGGREGATE && self.is_playable(kind, body));
        }

        self.has_video |= kind == VIDEO;
        let has_configuration = &mut self.has_configuration[usize::from(kind == VIDEO)];
        match classify_message(kind, body) {
            MessageContent::Configuration => {
                *has_configuration = true;
                false
            }
            MessageContent::DependentFrame => {
                self.has_undecodable_frame |= !*has_configuration;
                *has_configuration
            }
            MessageContent::Frame => true,
            MessageContent::Other => false,
        }
    }

    pub(super) fn first_frame(&self) -> Option<FirstFrame> {
        let media = if self.has_video { FirstMedia::Video } else { FirstMedia::Audio };
        Some(FirstFrame { media, fingerprint: self.fingerprint? })
    }

    /// Returns a failure with `message`, unless only the decoder configuration was missing.
    pub(super) fn missing_media_error(&self, message: impl AsRef<str>) -> ProbeError {
        if self.has_undecodable_frame && self.has_configuration != [true; 2] {
            return ProbeError::at_layer(
                LAYER,
                "received frames without their decoder configuration (sequence header)",
            );
        }
        ProbeError::at_layer(LAYER, message)
    }
}

/// See Adobe's FLV specification 10.1, §E.4.2.1 and §E.4.3.1.
fn classify_message(kind: u8, body: &[u8]) -> MessageContent {
    let Some((first, rest)) = body.split_first() else { return MessageContent::Other };
    let (high, low) = (first >> 4, first & 0x0F);
    let by_packet_type = match rest.first() {
        Some(0) => MessageContent::Configuration,
        Some(1) => MessageContent::DependentFrame,
        _ => MessageContent::Other,
    };

    match (kind, high, low) {
        // Video frame type 5 is a command. Enhanced RTMP adds 8 to the type.
        (VIDEO, 5 | 13, _) => MessageContent::Other,
        (AUDIO, 9, _) | (VIDEO, 8.., _) => {
            classify_enhanced(kind, low, rest).unwrap_or(MessageContent::Other)
        }
        // AAC, AVC, and HEVC before Enhanced RTMP.
        (AUDIO, 10, _) | (VIDEO, _, 7 | 12) => by_packet_type,
        (AUDIO | VIDEO, ..) if !rest.is_empty() => MessageContent::Frame,
        _ => MessageContent::Other,
    }
}

/// Classifies a message of Enhanced RTMP v2 by its innermost packet type. Returns `None` if `rest` is too short.
fn classify_enhanced(kind: u8, mut packet_type: u8, mut rest: &[u8]) -> Option<MessageContent> {
    while packet_type == MOD_EX {
        let (modifier_len, modifier) = match rest {
            [0xFF, high, low, modifier @ ..] => {
                (usize::from(u16::from_be_bytes([*high, *low])) + 1, modifier)
            }
            [len, modifier @ ..] => (usize::from(*len) + 1, modifier),
            [] => return None,
        };
        let (types, wrapped) = modifier.get(modifier_len..)?.split_first()?;
        packet_type = types & 0x0F;
        rest = wrapped;
    }

    let is_multitrack = matches!((kind, packet_type), (AUDIO, 5) | (VIDEO, 6));
    if is_multitrack {
        let (types, tracks) = rest.split_first()?;
        packet_type = types & 0x0F;
        rest = tracks;
    }

    Some(match (kind, packet_type) {
        (_, 0) => MessageContent::Configuration,
        (_, 1) | (VIDEO, 3) => match rest.first_chunk::<4>()? {
            b"avc1" | b"hvc1" | b"mp4a" => MessageContent::DependentFrame,
            _ => MessageContent::Frame,
        },
        _ => MessageContent::Other,
    })
}

/// Yields the type and body of each sub-message. The last body may be incomplete.
fn split_aggregate(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (header, rest) = bytes.split_first_chunk::<AGGREGATE_HEADER_LEN>()?;
        let len = u32::from_be_bytes([0, header[1], header[2], header[3]]) as usize;
        bytes = rest.get(len + AGGREGATE_TRAILER_LEN..).unwrap_or_default();
        Some((header[0], &rest[..len.min(rest.len())]))
    })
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
        let mut detector = FrameDetector { has_configuration: [true; 2], ..FrameDetector::default() };
        assert!(media.iter().all(|(kind, body)| detector.is_playable(*kind, body)));
        for (kind, body) in not_media {
            assert!(!detector.is_playable(kind, body), "{kind} {body:?}");
        }
    }

    #[test]
    fn frame_counts_only_after_the_configuration_of_its_own_track() {
        let aac: [&[u8]; 2] = [&[0xAF, 0], &[0xAF, 1, 0x21]];
        let avc: [&[u8]; 2] = [&[0x17, 0], &[0x17, 1, 0]];
        let hevc: [&[u8]; 2] = [b"\x90hvc1", b"\x91hvc1"];
        for (kind, [configuration, frame], other_track) in
            [(AUDIO, aac, (VIDEO, avc[0])), (VIDEO, avc, (AUDIO, aac[0])), (VIDEO, hevc, (AUDIO, aac[0]))]
        {
            let mut detector = FrameDetector::default();
            let messages = [other_track, (kind, frame), (kind, configuration), (kind, frame)];
            assert_eq!(
                messages.map(|(kind, body)| detector.is_playable(kind, body)),
                [false, false, false, true]
            );
        }

        let wrap =
            |body: &[u8]| [&[AUDIO, 0, 0, body.len() as u8, 0, 0, 0, 0, 0, 0, 0], body, &[0; 4]].concat();
        assert!(!FrameDetector::default().is_playable(AGGREGATE, &wrap(aac[1])));
        assert!(FrameDetector::default().is_playable(AGGREGATE, &aac.map(wrap).concat()));
    }

    #[test]
    fn wrapped_message_counts_as_what_it_wraps() {
        for (kind, multitrack, codec) in [(AUDIO, 5, b"mp4a"), (VIDEO, 6, b"hvc1")] {
            // The last byte of each lacks the packet type.
            let wrappers: [&[u8]; 5] = [
                &[0x90],
                &[0x90 | multitrack, 0x10],
                &[0x97, 2, 1, 1, 1, 0],
                &[0x97, 0xFF, 0, 0, 1, 0],
                &[0x97, 0, 1, MOD_EX, 0, 1, multitrack, 0x20],
            ];
            for wrapper in wrappers {
                let mut detector = FrameDetector::default();
                // A frame, the configuration, the end of a sequence, metadata, and a frame.
                let results = [1, 0, 2, 4, 1].map(|packet_type: u8| {
                    let mut body = [wrapper, &codec[..]].concat();
                    body[wrapper.len() - 1] |= packet_type;
                    detector.is_playable(kind, &body)
                });
                assert_eq!(results, [false, false, false, false, true], "{kind} {wrapper:?}");
            }
        }
    }

    #[test]
    fn fingerprint_depends_on_the_frame_but_not_on_how_much_has_arrived() {
        fn fingerprint(message: MessageStart<'_>) -> Option<u32> {
            let mut detector = FrameDetector::default();
            detector.record_message(message);
            detector.first_frame().map(|frame| frame.fingerprint)
        }

        let body = [0x22; 1000];
        let frame = MessageStart { kind: VIDEO, timestamp_ms: 0, length: body.len(), body: &body };
        assert_eq!(fingerprint(MessageStart { body: &body[..PREFIX_LEN - 1], ..frame }), None);
        assert_eq!(fingerprint(MessageStart { body: &body[..PREFIX_LEN], ..frame }), fingerprint(frame));
        for other in [
            MessageStart { timestamp_ms: 40, ..frame },
            MessageStart { length: 1001, ..frame },
            MessageStart { body: &[0x12; 1000], ..frame },
        ] {
            assert_ne!(fingerprint(other), fingerprint(frame));
        }
    }

    proptest! {
        #[test]
        fn detection_never_panics(kind in any::<u8>(), body in prop::collection::vec(any::<u8>(), 0..60)) {
            FrameDetector::default().is_playable(kind, &body);
        }
    }
}

//! Counts the media tags in an FLV stream (Adobe FLV specification 10.1, annex E) without buffering them.

use super::media_frames::{FrameDetector, PREFIX_LEN};
use super::rtmp::chunk::MessageStart;

/// Maximum size of the file header, which is normally 9 bytes.
const MAX_HEADER_BYTES: u32 = 64 * 1024;

/// An incremental FLV parser that counts media tags.
#[derive(Debug, Default)]
pub(super) struct FlvTagCounter {
    state: FlvParseState,
    /// The received part of an incomplete header.
    partial_header: Vec<u8>,
    pub(super) frames: FrameDetector,
    media_count: u32,
    bytes_received: u64,
}

#[derive(Debug, Default)]
enum FlvParseState {
    /// The file header: `FLV`, version, flags, header length.
    #[default]
    FileHeader,
    /// The number of bytes left to skip.
    Skip(u32),
    /// A tag header: type, length, timestamp, stream ID.
    TagHeader,
    /// A tag's payload, with `remaining` bytes still to come. `prefix` collects its first bytes.
    Payload { kind: u8, timestamp_ms: u32, length: u32, remaining: u32, prefix: Vec<u8> },
}

impl FlvTagCounter {
    /// Returns the number of complete audio and video tags. Decoder configurations do not count, because
    /// servers cache them and send them for streams without a publisher.
    pub(super) fn media_count(&self) -> u32 {
        self.media_count
    }

    /// Returns whether any bytes of the FLV stream have arrived, and whether its file header is complete.
    pub(super) fn header_progress(&self) -> (bool, bool) {
        (self.bytes_received > 0, !matches!(self.state, FlvParseState::FileHeader))
    }

    /// Parses the next received bytes. Fails if the stream is not FLV.
    pub(super) fn push(&mut self, mut bytes: &[u8]) -> Result<(), &'static str> {
        self.bytes_received += bytes.len() as u64;
        while !bytes.is_empty() {
            match &mut self.state {
                FlvParseState::FileHeader => {
                    let Some(header) = self.take_header::<9>(&mut bytes) else {
                        return self.validate_signature(&self.partial_header);
                    };
                    self.validate_signature(&header)?;
                    let length = u32::from_be_bytes([header[5], header[6], header[7], header[8]]);
                    if !(9..=MAX_HEADER_BYTES).contains(&length) {
                        return Err("invalid FLV header length");
                    }
                    // Skip the rest of the header and the four bytes of PreviousTagSize0 (§E.3).
                    self.state = FlvParseState::Skip(length - 9 + 4);
                }
                FlvParseState::Skip(remaining) => {
                    let skipped = (*remaining).min(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
                    bytes = &bytes[skipped as usize..];
                    *remaining -= skipped;
                    if *remaining == 0 {
                        self.state = FlvParseState::TagHeader;
                    }
                }
                FlvParseState::TagHeader => {
                    let Some(header) = self.take_header::<11>(&mut bytes) else { return Ok(()) };
                    let length = u32::from_be_bytes([0, header[1], header[2], header[3]]);
                    self.state = match length {
                        0 => FlvParseState::Skip(4),
                        // The upper bits are the encryption flag and reserved bits.
                        _ => FlvParseState::Payload {
                            kind: header[0] & 0x1F,
                            timestamp_ms: u32::from_be_bytes([header[7], header[4], header[5], header[6]]),
                            length,
                            remaining: length,
                            prefix: Vec::with_capacity(PREFIX_LEN),
                        },
                    };
                }
                FlvParseState::Payload { kind, timestamp_ms, length, remaining, prefix } => {
                    let available = (*remaining).min(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
                    let (payload, rest) = bytes.split_at(available as usize);
                    prefix.extend(payload.iter().take(PREFIX_LEN - prefix.len()));
                    *remaining -= available;
                    bytes = rest;
                    if *remaining == 0 {
                        let tag = MessageStart {
                            kind: *kind,
                            timestamp_ms: *timestamp_ms,
                            length: *length as usize,
                            body: prefix.as_slice(),
                        };
                        self.media_count += u32::from(self.frames.record_message(tag));
                        self.state = FlvParseState::Skip(4);
                    }
                }
            }
        }
        Ok(())
    }

    /// Consumes input toward an `N`-byte header, and returns the header once it is complete.
    fn take_header<const N: usize>(&mut self, bytes: &mut &[u8]) -> Option<[u8; N]> {
        let missing = N - self.partial_header.len();
        let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
        self.partial_header.extend_from_slice(taken);
        *bytes = rest;
        let header = <[u8; N]>::try_from(&self.partial_header[..]).ok()?;
        self.partial_header.clear();
        Some(header)
    }

    /// Checks that `prefix` matches the `FLV` signature, as far as it goes.
    fn validate_signature(&self, prefix: &[u8]) -> Result<(), &'static str> {
        let matches_signature = prefix.iter().zip(b"FLV").all(|(actual, expected)| actual == expected);
        if matches_signature { Ok(()) } else { Err("not an FLV stream (missing `FLV` signature)") }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

    use super::*;

    const HEADER: [u8; 13] = *b"FLV\x01\x05\0\0\0\x09\0\0\0\0";

    fn build_tag(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u32).to_be_bytes();
        let head = [kind, length[1], length[2], length[3], 0, 0, 0, 0, 0, 0, 0];
        [&head, payload, &(payload.len() as u32 + 11).to_be_bytes()].concat()
    }

    fn count_media_tags(bytes: &[u8], piece_len: usize) -> Result<u32, &'static str> {
        let mut counter = FlvTagCounter::default();
        for piece in bytes.chunks(piece_len) {
            counter.push(piece)?;
        }
        Ok(counter.media_count())
    }

    #[test]
    fn audio_and_video_tags_count_once_complete() {
        let stream = [
            &HEADER[..],
            &build_tag(18, b"onMetaData"),
            &build_tag(8, &[0xAF, 0]),
            &build_tag(9, &[0x17, 0]),
            &build_tag(8, &[0xAF, 1, 2]),
            &build_tag(9, &[0x17, 1, 0, 0]),
        ]
        .concat();
        for piece in [1, 2, 7, 1000] {
            assert_eq!(count_media_tags(&stream, piece), Ok(2));
            // The last payload is missing one byte.
            assert_eq!(count_media_tags(&stream[..stream.len() - 5], piece), Ok(1));
        }
    }

    #[test]
    fn decoder_configurations_and_empty_tags_do_not_count() {
        let tags = [
            build_tag(8, &[0xAF, 0, 0x12, 0x10]),
            build_tag(9, &[0x17, 0, 0, 0, 0, 1]),
            build_tag(9, &[0x90, b'h', b'v', b'c', b'1']),
            build_tag(8, &[0x90, b'O', b'p', b'u', b's']),
            build_tag(9, &[]),
        ];
        assert_eq!(count_media_tags(&[&HEADER[..], &tags.concat()].concat(), 5), Ok(0));
        // MP3, Sorenson and VP9 need no configuration.
        let old = [build_tag(8, &[0x2F, 0, 0]), build_tag(9, &[0x22, 0, 0]), build_tag(9, b"\x91vp09")];
        assert_eq!(count_media_tags(&[&HEADER[..], &old.concat()].concat(), 5), Ok(3));
    }

    #[test]
    fn other_formats_are_rejected() {
        assert_eq!(count_media_tags(b"<html>", 1000), Err("not an FLV stream (missing `FLV` signature)"));
        assert_eq!(count_media_tags(b"FLX", 1000), Err("not an FLV stream (missing `FLV` signature)"));
        assert_eq!(count_media_tags(b"FLV\x01\x05\xFF\xFF\xFF\xFF", 1000), Err("invalid FLV header length"));
    }

    proptest! {
        // Parsing never panics, buffers at most one header, and yields the same count however the stream is
        // split.
        #[test]
        fn arbitrary_streams_parse_consistently(bytes in prop::collection::vec(any::<u8>(), 0..600), piece in 1usize..50) {
            let stream = [&HEADER[..], &bytes].concat();
            prop_assert_eq!(count_media_tags(&stream, piece), count_media_tags(&stream, stream.len()));
            let mut tags = FlvTagCounter::default();
            let _ = tags.push(&bytes);
            prop_assert!(tags.partial_header.len() <= 11);
        }
    }
}

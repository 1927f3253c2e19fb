//! Encodes and decodes the RTMP chunk stream (Adobe RTMP 1.0 specification, §5.3).

/// Maximum message size, except for audio and video. The response to `connect` is a few hundred bytes.
const MAX_MESSAGE_BYTES: usize = 64 * 1024;
/// Maximum number of chunk streams per connection.
const MAX_CHUNK_STREAMS: usize = 8;
/// The chunk size in both directions until Set Chunk Size changes it (§5.4.1).
const DEFAULT_CHUNK_SIZE: usize = 128;
/// The timestamp value that signals a four-byte extended timestamp.
const EXTENDED_TIMESTAMP: u32 = 0xFF_FFFF;

const SET_CHUNK_SIZE: u8 = 1;
const ABORT: u8 = 2;
/// An audio message (§7.1.4).
pub(in crate::probe) const AUDIO: u8 = 8;
/// A video message (§7.1.5).
pub(in crate::probe) const VIDEO: u8 = 9;
/// An aggregate of audio and video messages (§7.1.6).
pub(in crate::probe) const AGGREGATE: u8 = 22;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RtmpMessage {
    /// The message type ID, such as 5 for Window Acknowledgement Size, or 17 and 20 for commands.
    pub kind: u8,
    pub body: Vec<u8>,
}

/// A message or FLV tag, of which only the first bytes may be present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::probe) struct MessageStart<'b> {
    pub kind: u8,
    pub timestamp_ms: u32,
    /// The length of the complete body.
    pub length: usize,
    pub body: &'b [u8],
}

/// Reassembles RTMP messages from received chunks.
#[derive(Debug)]
pub(crate) struct ChunkDecoder {
    /// Received bytes that do not yet form a complete chunk.
    buffer: Vec<u8>,
    chunk_size: usize,
    streams: Vec<ChunkStreamState>,
    /// The timestamp of the message that was last returned.
    pub(super) timestamp_ms: u32,
}

#[derive(Debug)]
struct ChunkStreamState {
    id: u32,
    kind: u8,
    length: usize,
    timestamp_ms: u32,
    has_extended_timestamp: bool,
    /// The part of the current message received so far.
    body: Vec<u8>,
}

struct ChunkHeader {
    stream_id: u32,
    /// The message length and type, if this header format includes them.
    message: Option<(usize, u8)>,
    /// The absolute time. A message that starts without a timestamp field gets that of the previous one.
    timestamp_ms: u32,
    has_extended_timestamp: bool,
    /// Size of the header itself.
    size_bytes: usize,
}

impl ChunkDecoder {
    pub(super) fn new() -> ChunkDecoder {
        ChunkDecoder {
            buffer: Vec::new(),
            chunk_size: DEFAULT_CHUNK_SIZE,
            streams: Vec::new(),
            timestamp_ms: 0,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete message, or `None` if more bytes are needed. Handles Set Chunk Size and
    /// Abort messages internally.
    pub(super) fn next_message(&mut self) -> Result<Option<RtmpMessage>, &'static str> {
        loop {
            let Some(header) = self.parse_header()? else { return Ok(None) };
            let index = self.update_stream(&header)?;
            let stream = &mut self.streams[index];
            let payload_len = (stream.length - stream.body.len()).min(self.chunk_size);
            let Some(bytes) = self.buffer.get(header.size_bytes..header.size_bytes + payload_len) else {
                return Ok(None);
            };
            stream.body.extend_from_slice(bytes);
            stream.timestamp_ms = header.timestamp_ms;
            self.buffer.drain(..header.size_bytes + payload_len);
            if stream.body.len() < stream.length {
                continue;
            }

            self.timestamp_ms = header.timestamp_ms;
            let message = RtmpMessage { kind: stream.kind, body: std::mem::take(&mut stream.body) };
            match message.kind {
                SET_CHUNK_SIZE => self.chunk_size = parse_chunk_size(&message.body)?,
                ABORT => self.abort_message(&message.body),
                _ => return Ok(Some(message)),
            }
        }
    }

    /// Returns the message that has started to arrive, with the received part of its first chunk.
    /// A video frame may be too large to buffer, but its first bytes are enough to identify it.
    pub(super) fn peek_partial_message(&self) -> Option<MessageStart<'_>> {
        let header = self.parse_header().ok()??;
        let (length, kind) = header.message?;
        let end = (header.size_bytes + length.min(self.chunk_size)).min(self.buffer.len());
        let body = &self.buffer[header.size_bytes..end];
        Some(MessageStart { kind, timestamp_ms: header.timestamp_ms, length, body })
    }

    /// Parses the header at the start of the buffer without consuming it (RTMP specification §5.3.1). Returns
    /// `None` if it is incomplete.
    fn parse_header(&self) -> Result<Option<ChunkHeader>, &'static str> {
        let bytes = &self.buffer[..];
        let Some(first) = bytes.first() else { return Ok(None) };
        let (stream_id, basic_len) = match (first & 0x3F, bytes) {
            (0, [_, low, ..]) => (64 + u32::from(*low), 2),
            (1, [_, low, high, ..]) => (64 + u32::from(*low) + 256 * u32::from(*high), 3),
            (0 | 1, _) => return Ok(None),
            (id, _) => (u32::from(id), 1),
        };

        let header_format = first >> 6;
        let fields_len = [11, 7, 3, 0][usize::from(header_format)];
        let Some(rest) = bytes.get(basic_len..basic_len + fields_len) else { return Ok(None) };
        let has_extended_timestamp = match rest {
            [a, b, c, ..] => u32::from_be_bytes([0, *a, *b, *c]) == EXTENDED_TIMESTAMP,
            _ => self.streams.iter().any(|known| known.id == stream_id && known.has_extended_timestamp),
        };
        let message = match rest {
            [_, _, _, a, b, c, kind, ..] => Some((u32::from_be_bytes([0, *a, *b, *c]) as usize, *kind)),
            _ => None,
        };

        let too_long =
            |(length, kind)| length > MAX_MESSAGE_BYTES && !matches!(kind, AUDIO | VIDEO | AGGREGATE);
        if message.is_some_and(too_long) {
            return Err("RTMP message exceeds 64 KiB");
        }

        let size_bytes = basic_len + fields_len + if has_extended_timestamp { 4 } else { 0 };
        let Some(header) = bytes.get(..size_bytes) else { return Ok(None) };
        let timestamp_field = match (rest, header) {
            ([], _) => 0,
            (_, [.., a, b, c, d]) if has_extended_timestamp => u32::from_be_bytes([*a, *b, *c, *d]),
            _ => u32::from_be_bytes([0, rest[0], rest[1], rest[2]]),
        };
        let timestamp_ms = match self.streams.iter().find(|known| known.id == stream_id) {
            Some(stream) if header_format != 0 => stream.timestamp_ms.wrapping_add(timestamp_field),
            _ => timestamp_field,
        };
        Ok(Some(ChunkHeader { stream_id, message, timestamp_ms, has_extended_timestamp, size_bytes }))
    }

    /// Finds or creates the chunk stream of `header`, updates its message type and length, and returns its
    /// index in `self.streams`.
    fn update_stream(&mut self, header: &ChunkHeader) -> Result<usize, &'static str> {
        let existing = self.streams.iter().position(|stream| stream.id == header.stream_id);
        let index = match (existing, header.message) {
            (Some(index), _) => index,
            (None, None) => return Err("continuation chunk for an unknown chunk stream"),
            (None, Some(_)) if self.streams.len() == MAX_CHUNK_STREAMS => {
                return Err("too many chunk streams");
            }
            (None, Some(_)) => {
                let new_stream = ChunkStreamState {
                    id: header.stream_id,
                    kind: 0,
                    length: 0,
                    timestamp_ms: 0,
                    has_extended_timestamp: false,
                    body: Vec::new(),
                };
                self.streams.push(new_stream);
                self.streams.len() - 1
            }
        };
        let stream = &mut self.streams[index];
        stream.has_extended_timestamp = header.has_extended_timestamp;
        if let Some(message) = header.message
            && message != (stream.length, stream.kind)
        {
            (stream.length, stream.kind) = message;
            stream.body.clear();
        }
        Ok(index)
    }

    /// Discards the partial message on the chunk stream that `body` names (RTMP specification §5.4.2).
    fn abort_message(&mut self, body: &[u8]) {
        let Ok(id) = body.try_into().map(u32::from_be_bytes) else { return };
        for stream in self.streams.iter_mut().filter(|stream| stream.id == id) {
            stream.body.clear();
        }
    }
}

fn parse_chunk_size(body: &[u8]) -> Result<usize, &'static str> {
    let size = body
        .try_into()
        .map(u32::from_be_bytes)
        .map_err(|_| "invalid Set Chunk Size message (expected 4 bytes)")?;
    // At least 1; the top bit must be zero (§5.4.1).
    match size {
        1..=0x7FFF_FFFF => Ok(size as usize),
        _ => Err("invalid chunk size (expected 1 to 2147483647)"),
    }
}

/// Encodes an RTMP message of type `kind` as chunks of the default size. `chunk_stream_id` must be in 2..=63.
pub(super) fn encode_message(chunk_stream_id: u8, kind: u8, message_stream_id: u32, body: &[u8]) -> Vec<u8> {
    encode_timestamped_message(0, chunk_stream_id, kind, message_stream_id, body)
}

/// Like [`encode_message`], but with a timestamp, which must be below [`EXTENDED_TIMESTAMP`].
pub(super) fn encode_timestamped_message(
    timestamp_ms: u32,
    chunk_stream_id: u8,
    kind: u8,
    message_stream_id: u32,
    body: &[u8],
) -> Vec<u8> {
    let timestamp = timestamp_ms.to_be_bytes();
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
    let mut out = vec![
        chunk_stream_id,
        timestamp[1],
        timestamp[2],
        timestamp[3],
        length[1],
        length[2],
        length[3],
        kind,
    ];
    out.extend(message_stream_id.to_le_bytes());
    for (chunk, is_first) in
        body.chunks(DEFAULT_CHUNK_SIZE).zip(std::iter::once(true).chain(std::iter::repeat(false)))
    {
        if !is_first {
            out.push(0xC0 | chunk_stream_id);
        }
        out.extend_from_slice(chunk);
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

    use super::*;

    fn decode_all(decoder: &mut ChunkDecoder) -> Result<Vec<RtmpMessage>, &'static str> {
        std::iter::from_fn(|| decoder.next_message().transpose()).collect()
    }

    proptest! {
        // An encoded message decodes correctly, however its bytes are split.
        #[test]
        fn messages_round_trip(
            body in prop::collection::vec(any::<u8>(), 0..2000),
            stream in 2u8..64,
            piece_len in 1usize..300,
        ) {
            let mut decoder = ChunkDecoder::new();
            let mut decoded = Vec::new();
            for bytes in encode_message(stream, 20, 0, &body).chunks(piece_len) {
                decoder.push(bytes);
                decoded.extend(decode_all(&mut decoder).unwrap());
            }
            prop_assert_eq!(decoded, vec![RtmpMessage { kind: 20, body }]);
        }

        // Decoding never panics, and never buffers more bytes than it received.
        #[test]
        fn arbitrary_input_never_panics_or_overbuffers(bytes in prop::collection::vec(any::<u8>(), 0..3000)) {
            let mut decoder = ChunkDecoder::new();
            decoder.push(&bytes);
            let _ = decode_all(&mut decoder);
            let buffered: usize = decoder.streams.iter().map(|stream| stream.body.len()).sum();
            prop_assert!(buffered + decoder.buffer.len() <= bytes.len());
        }
    }

    #[test]
    fn a_chunk_size_applies_from_the_next_chunk_on() {
        let mut decoder = ChunkDecoder::new();
        decoder.push(&encode_message(2, SET_CHUNK_SIZE, 0, &4096u32.to_be_bytes()));
        let mut chunk = vec![3, 0, 0, 0, 0, 4, 0, 20, 0, 0, 0, 0];
        chunk.extend([7; 1024]);
        decoder.push(&chunk);
        assert_eq!(decode_all(&mut decoder).unwrap(), [RtmpMessage { kind: 20, body: vec![7; 1024] }]);
    }

    #[test]
    fn messages_of_two_streams_may_be_interleaved() {
        let a = encode_message(3, 20, 0, &[1; 200]);
        let b = encode_message(4, 17, 0, &[2; 200]);
        let mut decoder = ChunkDecoder::new();
        for bytes in [&a[..12 + 128], &b[..12 + 128], &a[12 + 128..], &b[12 + 128..]] {
            decoder.push(bytes);
        }
        let kinds: Vec<_> = decode_all(&mut decoder).unwrap().iter().map(|message| message.kind).collect();
        assert_eq!(kinds, [20, 17]);
    }

    #[test]
    fn an_extended_timestamp_is_skipped_in_every_chunk() {
        let mut bytes = vec![3, 0xFF, 0xFF, 0xFF, 0, 0, 130, 20, 0, 0, 0, 0, 1, 2, 3, 4];
        bytes.extend([9; 128]);
        bytes.extend([0xC3, 1, 2, 3, 4, 9, 9]);
        let mut decoder = ChunkDecoder::new();
        decoder.push(&bytes);
        assert_eq!(decode_all(&mut decoder).unwrap(), [RtmpMessage { kind: 20, body: vec![9; 130] }]);
    }

    #[test]
    fn long_stream_ids_and_short_headers_are_decoded() {
        let mut decoder = ChunkDecoder::new();
        decoder.push(&[0, 5, 0, 0, 0, 0, 0, 1, 20, 0, 0, 0, 0, b'a']);
        decoder.push(&[0x40, 5, 0, 0, 0, 0, 0, 2, 17, b'b', b'b']);
        decoder.push(&[0x80, 5, 0, 0, 0, b'c', b'c', 0xC0, 5, b'd', b'd']);
        let bodies: Vec<_> =
            decode_all(&mut decoder).unwrap().into_iter().map(|message| message.body).collect();
        assert_eq!(bodies, [b"a".to_vec(), b"bb".to_vec(), b"cc".to_vec(), b"dd".to_vec()]);
    }

    #[test]
    fn timestamp_is_absolute_or_a_delta() {
        let chunks: [(&[u8], u32); 4] = [
            (&[6, 0, 1, 0, 0, 0, 1, AUDIO, 1, 0, 0, 0, 7], 256),
            (&[0x46, 0, 0, 20, 0, 0, 1, AUDIO, 7], 276),
            (&[0x86, 0, 0, 20, 7], 296),
            (&[6, 0xFF, 0xFF, 0xFF, 0, 0, 1, AUDIO, 1, 0, 0, 0, 2, 0, 0, 0, 7], 0x0200_0000),
        ];
        let mut decoder = ChunkDecoder::new();
        for (chunk, expected) in chunks {
            for byte in chunk {
                decoder.push(&[*byte]);
                decode_all(&mut decoder).unwrap();
            }
            assert_eq!(decoder.timestamp_ms, expected);
        }
    }

    #[test]
    fn start_of_a_long_frame_is_visible_before_it_completes() {
        let mut decoder = ChunkDecoder::new();
        decoder.push(&[6, 0, 0, 0, 0xFF, 0, 0, VIDEO, 1, 0, 0, 0]);
        let start = MessageStart { kind: VIDEO, timestamp_ms: 0, length: 0xFF_0000, body: &[] };
        assert_eq!(decoder.peek_partial_message(), Some(start));
        decoder.push(&[0x17, 1, 0]);
        assert_eq!(decode_all(&mut decoder).unwrap(), []);
        assert_eq!(decoder.peek_partial_message(), Some(MessageStart { body: &[0x17, 1, 0], ..start }));
        decoder.push(&[0; 125]);
        assert_eq!(decode_all(&mut decoder).unwrap(), []);
        assert_eq!(decoder.peek_partial_message(), None);
    }

    #[test]
    fn oversized_and_invalid_input_is_rejected() {
        let decode_error = |bytes: &[u8]| {
            let mut decoder = ChunkDecoder::new();
            decoder.push(bytes);
            decode_all(&mut decoder).unwrap_err()
        };
        assert_eq!(
            decode_error(&[3, 0, 0, 0, 0xFF, 0xFF, 0xFF, 20, 0, 0, 0, 0]),
            "RTMP message exceeds 64 KiB"
        );
        assert_eq!(decode_error(&[0xC3]), "continuation chunk for an unknown chunk stream");
        assert_eq!(
            decode_error(&encode_message(2, 1, 0, &[0; 4])),
            "invalid chunk size (expected 1 to 2147483647)"
        );
        assert_eq!(
            decode_error(&encode_message(2, 1, 0, &[0xFF; 4])),
            "invalid chunk size (expected 1 to 2147483647)"
        );
        let streams: Vec<u8> =
            (3..20).flat_map(|id| encode_message(id, 20, 0, &[0; 200])[..12 + 128].to_vec()).collect();
        assert_eq!(decode_error(&streams), "too many chunk streams");
    }
}

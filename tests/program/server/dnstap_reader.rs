//! A dnstap reader for tests: Frame Streams over a Unix socket, and a minimal protobuf parser.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};

use crate::support::server_process::TEST_TIMEOUT;

/// The Frame Streams content type of dnstap.
const CONTENT_TYPE: &[u8] = b"protobuf:dnstap.Dnstap";

/// A dnstap connection that has completed the handshake.
#[derive(Debug)]
pub(crate) struct DnstapReader {
    stream: UnixStream,
}

/// The fields of a protobuf message, by field number.
pub(crate) type ProtoFields = BTreeMap<u64, ProtoValue>;

/// The value of a protobuf field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ProtoValue {
    /// An integer of any width.
    Number(u64),
    /// A string, bytes or an embedded message.
    Bytes(Vec<u8>),
}

impl DnstapReader {
    /// Waits for a server to connect, and accepts its content type.
    pub(crate) fn accept(listener: &UnixListener) -> DnstapReader {
        let (stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let mut reader = DnstapReader { stream };
        assert_eq!(reader.read_control_frame(), (4, content_type_field()), "READY");
        let accept = [
            &[0; 4],
            &(4 + content_type_field().len() as u32).to_be_bytes(),
            &[0, 0, 0, 1][..],
            &content_type_field(),
        ]
        .concat();
        reader.stream.write_all(&accept).unwrap();
        assert_eq!(reader.read_control_frame(), (2, content_type_field()), "START");
        reader
    }

    /// Reads the next dnstap frame and returns its envelope and inner message, or `None` if the server has
    /// ended the stream.
    pub(crate) fn read_message(&mut self) -> Option<(ProtoFields, ProtoFields)> {
        let len = self.read_u32().unwrap();
        if len == 0 {
            let len = self.read_u32().unwrap();
            assert_eq!((len, self.read_u32().unwrap()), (4, 3), "STOP");
            // Send FINISH. The server may already have closed the socket.
            let _ = self.stream.write_all(&[0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 5]);
            return None;
        }
        let mut frame = vec![0; len as usize];
        self.stream.read_exact(&mut frame).unwrap();
        let envelope = parse_protobuf(&frame);
        let Some(ProtoValue::Bytes(message)) = envelope.get(&14) else { panic!("{envelope:?}") };
        let message = parse_protobuf(message);
        Some((envelope, message))
    }

    /// Reads a control frame and returns its type and remaining bytes.
    fn read_control_frame(&mut self) -> (u32, Vec<u8>) {
        assert_eq!(self.read_u32().unwrap(), 0, "a control frame starts with an escape sequence");
        let len = self.read_u32().unwrap();
        let frame_type = self.read_u32().unwrap();
        let mut rest = vec![0; len as usize - 4];
        self.stream.read_exact(&mut rest).unwrap();
        (frame_type, rest)
    }

    fn read_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.stream.read_exact(&mut bytes)?;
        Ok(u32::from_be_bytes(bytes))
    }
}

/// Encodes the content type field of a control frame.
fn content_type_field() -> Vec<u8> {
    [&[0, 0, 0, 1], &(CONTENT_TYPE.len() as u32).to_be_bytes(), CONTENT_TYPE].concat()
}

/// Parses a protobuf message.
fn parse_protobuf(mut bytes: &[u8]) -> ProtoFields {
    let mut fields = ProtoFields::new();
    while !bytes.is_empty() {
        let key = read_varint(&mut bytes);
        let value = match key & 7 {
            0 => ProtoValue::Number(read_varint(&mut bytes)),
            2 => {
                let len = read_varint(&mut bytes) as usize;
                let (value, rest) = bytes.split_at(len);
                bytes = rest;
                ProtoValue::Bytes(value.to_vec())
            }
            5 => {
                let (value, rest) = bytes.split_first_chunk().unwrap();
                bytes = rest;
                ProtoValue::Number(u32::from_le_bytes(*value).into())
            }
            other => panic!("wire type {other}"),
        };
        assert!(fields.insert(key >> 3, value).is_none(), "duplicate field {}", key >> 3);
    }
    fields
}

/// Reads a protobuf varint and advances `bytes` past it.
fn read_varint(bytes: &mut &[u8]) -> u64 {
    let (mut value, mut shift) = (0, 0);
    loop {
        let (first, rest) = bytes.split_first().unwrap();
        *bytes = rest;
        value |= u64::from(first & 0x7f) << shift;
        shift += 7;
        if first & 0x80 == 0 {
            return value;
        }
    }
}

//! Little-endian binary encoding for compiled data that is cached on disk.

/// Encoded bytes are passed on in chunks of about this size.
const CHUNK_BYTES: usize = 64 << 10;

/// Receives encoded bytes in chunks, so that a large table is never in memory twice.
pub type ByteSink<'s> = &'s mut dyn FnMut(&[u8]);

/// A buffer in front of a [`ByteSink`].
pub(crate) struct BinaryWriter<'s> {
    buffer: Vec<u8>,
    sink: ByteSink<'s>,
}

/// Returns all bytes that `encode` passes to its sink.
#[cfg(test)]
pub(crate) fn collect_bytes(encode: impl FnOnce(ByteSink<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut |chunk| bytes.extend_from_slice(chunk));
    bytes
}

impl BinaryWriter<'_> {
    /// Passes everything that `write` writes to `sink`.
    pub(crate) fn stream(sink: ByteSink<'_>, write: impl FnOnce(&mut BinaryWriter<'_>)) {
        let mut writer = BinaryWriter { buffer: Vec::new(), sink };
        write(&mut writer);
        writer.flush();
    }

    #[cold]
    fn flush(&mut self) {
        (self.sink)(&self.buffer);
        self.buffer.clear();
    }

    /// Appends the number of bytes that `write` writes, as a `u64`, and then those bytes. Calls `write` twice.
    pub(crate) fn write_with_len(&mut self, write: impl Fn(&mut BinaryWriter<'_>)) {
        let mut len = 0;
        BinaryWriter::stream(&mut |chunk| len += chunk.len() as u64, &write);
        self.write_u64(len);
        write(self);
    }

    /// Appends what `write` writes, and fills it up with zeros to `len` bytes.
    pub(crate) fn write_padded(&mut self, len: usize, write: impl FnOnce(&mut BinaryWriter<'_>)) {
        if self.buffer.len() + len >= CHUNK_BYTES {
            self.flush();
        }
        let end = self.buffer.len() + len;
        write(self);
        debug_assert!(self.buffer.len() <= end, "the value is longer than {len} bytes");
        self.buffer.resize(end, 0);
    }

    #[inline]
    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    pub(crate) fn write_u8(&mut self, value: u8) {
        self.write_bytes(&[value]);
    }

    pub(crate) fn write_u16(&mut self, value: u16) {
        self.write_bytes(&value.to_le_bytes());
    }

    pub(crate) fn write_u32(&mut self, value: u32) {
        self.write_bytes(&value.to_le_bytes());
    }

    pub(crate) fn write_u64(&mut self, value: u64) {
        self.write_bytes(&value.to_le_bytes());
    }

    pub(crate) fn write_u128(&mut self, value: u128) {
        self.write_bytes(&value.to_le_bytes());
    }
}

/// A cursor over encoded bytes. Every read returns `None` if too few bytes remain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BinaryReader<'o>(pub &'o [u8]);

impl<'o> BinaryReader<'o> {
    pub(crate) fn read_bytes(&mut self, count: usize) -> Option<&'o [u8]> {
        let (bytes, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(crate) fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    pub(crate) fn read_u8(&mut self) -> Option<u8> {
        self.read_array().map(u8::from_le_bytes)
    }

    pub(crate) fn read_u16(&mut self) -> Option<u16> {
        self.read_array().map(u16::from_le_bytes)
    }

    pub(crate) fn read_u32(&mut self) -> Option<u32> {
        self.read_array().map(u32::from_le_bytes)
    }

    pub(crate) fn read_u64(&mut self) -> Option<u64> {
        self.read_array().map(u64::from_le_bytes)
    }

    pub(crate) fn read_u128(&mut self) -> Option<u128> {
        self.read_array().map(u128::from_le_bytes)
    }
}

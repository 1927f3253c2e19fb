//! Little-endian binary encoding for compiled data that is cached on disk.

/// An output buffer for binary encoding.
#[derive(Debug, Default)]
pub(crate) struct BinaryWriter(pub Vec<u8>);

impl BinaryWriter {
    /// Appends raw bytes.
    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Appends one byte.
    pub(crate) fn write_u8(&mut self, value: u8) {
        self.0.push(value);
    }

    /// Appends a little-endian `u16`.
    pub(crate) fn write_u16(&mut self, value: u16) {
        self.write_bytes(&value.to_le_bytes());
    }

    /// Appends a little-endian `u32`.
    pub(crate) fn write_u32(&mut self, value: u32) {
        self.write_bytes(&value.to_le_bytes());
    }

    /// Appends a little-endian `u64`.
    pub(crate) fn write_u64(&mut self, value: u64) {
        self.write_bytes(&value.to_le_bytes());
    }

    /// Appends a little-endian `u128`.
    pub(crate) fn write_u128(&mut self, value: u128) {
        self.write_bytes(&value.to_le_bytes());
    }
}

/// A cursor over encoded bytes. Every read returns `None` if too few bytes remain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BinaryReader<'o>(pub &'o [u8]);

impl<'o> BinaryReader<'o> {
    /// Reads `count` bytes.
    pub(crate) fn read_bytes(&mut self, count: usize) -> Option<&'o [u8]> {
        let (bytes, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(bytes)
    }

    /// Reads `N` bytes.
    pub(crate) fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    /// Reads one byte.
    pub(crate) fn read_u8(&mut self) -> Option<u8> {
        self.read_array().map(u8::from_le_bytes)
    }

    /// Reads a little-endian `u16`.
    pub(crate) fn read_u16(&mut self) -> Option<u16> {
        self.read_array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    pub(crate) fn read_u32(&mut self) -> Option<u32> {
        self.read_array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    pub(crate) fn read_u64(&mut self) -> Option<u64> {
        self.read_array().map(u64::from_le_bytes)
    }

    /// Reads a little-endian `u128`.
    pub(crate) fn read_u128(&mut self) -> Option<u128> {
        self.read_array().map(u128::from_le_bytes)
    }
}

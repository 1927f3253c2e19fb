//! Reads parts of an .mmdb file on demand, so that neither a lookup nor a load holds the whole file in memory.

use std::io;

const PAGE_BYTES: usize = 4096;
/// The longest read, which is one node of the search tree. Each cached page includes this much of the next one, so no read spans two pages.
const READ_BYTES_MAX: usize = 8;
/// Number of cached pages. Writers store nodes roughly in address order, so this is plenty.
const CACHED_PAGES: usize = 1024;
/// After this many repeated reads of pages, the file evidently has another order, and all pages are cached.
const REREADS_MAX: usize = 1 << 18;

/// The contents of a file.
pub trait RandomAccessFile {
    /// Returns the file size.
    fn size_bytes(&self) -> u64;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is too short.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl RandomAccessFile for Vec<u8> {
    fn size_bytes(&self) -> u64 {
        self.len() as u64
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = usize::try_from(offset).ok().and_then(|offset| self.get(offset..)?.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Creates the error for a file that violates the format.
#[cold]
pub(super) fn format_error(cause: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

/// The start of a file, with a direct-mapped cache of its pages.
pub(super) struct FileSection<'f> {
    file: &'f dyn RandomAccessFile,
    size_bytes: u64,
    /// Page numbers and contents. The length is a power of two.
    pages: Vec<(Option<u64>, Vec<u8>)>,
    read_count: usize,
}

impl<'f> FileSection<'f> {
    pub(super) fn new(file: &'f dyn RandomAccessFile, size_bytes: u64) -> FileSection<'f> {
        FileSection { file, size_bytes, pages: vec![(None, Vec::new()); CACHED_PAGES], read_count: 0 }
    }

    /// Returns the bytes from `offset` on: at least [`READ_BYTES_MAX`], unless the section ends earlier.
    #[inline(always)]
    pub(super) fn read_at(&mut self, offset: u64) -> io::Result<&[u8]> {
        let number = offset / PAGE_BYTES as u64;
        let mut slot = number as usize & (self.pages.len() - 1);
        if self.pages[slot].0 != Some(number) {
            slot = self.load_page(number)?;
        }
        Ok(self.pages[slot].1.get(offset as usize % PAGE_BYTES..).unwrap_or_default())
    }

    /// Reads a page into the cache, and returns its slot.
    #[cold]
    fn load_page(&mut self, number: u64) -> io::Result<usize> {
        let page_count = self.size_bytes.div_ceil(PAGE_BYTES as u64) as usize;
        self.read_count += 1;
        if self.read_count == page_count + REREADS_MAX {
            self.pages = vec![(None, Vec::new()); page_count.next_power_of_two()];
        }
        let start = number * PAGE_BYTES as u64;
        let slot = number as usize & (self.pages.len() - 1);
        let len = self.size_bytes.saturating_sub(start).min((PAGE_BYTES + READ_BYTES_MAX) as u64);
        let (cached_number, bytes) = &mut self.pages[slot];
        *cached_number = None;
        bytes.resize(len as usize, 0);
        if len > 0 {
            self.file.read_exact_at(bytes, start)?;
        }
        *cached_number = Some(number);
        Ok(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scattered_reads_return_the_file_contents_and_stop_rereading_pages() {
        let file: Vec<u8> = (0..3 * CACHED_PAGES * PAGE_BYTES).map(|index| (index % 251) as u8).collect();
        let mut section = FileSection::new(&file, file.size_bytes());
        for step in 0..2 * REREADS_MAX {
            let offset = step * 1_000_003 % file.len();
            let expected = &file[offset..file.len().min(offset + READ_BYTES_MAX)];
            assert!(section.read_at(offset as u64).unwrap().starts_with(expected), "offset {offset}");
        }
        assert!(section.read_count <= REREADS_MAX + 6 * CACHED_PAGES, "{} reads", section.read_count);
        assert!(section.read_at(file.size_bytes()).unwrap().is_empty());
    }
}

//! Memory mappings shared with the kernel, and the AF_XDP rings in them.

use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{c_int, off_t, xdp_ring_offset};

use super::check_syscall;

/// The number of entries in each ring. A socket has at most as many frames, so no ring can overflow. Must
/// be a power of two.
pub(crate) const RING_SIZE: u32 = 4096;

/// An owned mmap(2) region.
#[derive(Debug)]
pub(super) struct MmapRegion {
    pub(super) start: *mut u8,
    len: usize,
}

// SAFETY: the region owns its pages, like a Box.
unsafe impl Send for MmapRegion {}

impl MmapRegion {
    /// Maps `len` bytes of zeroed private memory.
    pub(super) fn new_anonymous(len: usize) -> io::Result<MmapRegion> {
        MmapRegion::new(len, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0)
    }

    /// Maps `len` readable and writable bytes with mmap(2), and excludes them from child processes.
    fn new(len: usize, flags: c_int, fd: c_int, offset: off_t) -> io::Result<MmapRegion> {
        // SAFETY: the kernel chooses the address, so no memory in use changes.
        let start = unsafe {
            libc::mmap(ptr::null_mut(), len, libc::PROT_READ | libc::PROT_WRITE, flags, fd, offset)
        };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let mapping = MmapRegion { start: start.cast(), len };
        // A child process (git, `exec` checks) would copy pinned pages, and keep the socket open through its
        // rings. SAFETY: the range is this mapping, and the advice changes nothing in this process.
        check_syscall(unsafe { libc::madvise(start, len, libc::MADV_DONTFORK) })?;
        Ok(mapping)
    }
}

impl Drop for MmapRegion {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, and no borrow of it outlives `self`.
        unsafe { libc::munmap(self.start.cast(), self.len) };
    }
}

/// A single-producer, single-consumer ring shared with the kernel. Our side either pushes and publishes, or
/// consumes.
#[derive(Debug)]
pub(super) struct XskRing<T> {
    mapping: MmapRegion,
    offsets: xdp_ring_offset,
    /// The number of entries that we have pushed or consumed; wraps.
    local_index: u32,
    entries: PhantomData<T>,
}

impl<T: Copy> XskRing<T> {
    /// Maps the ring of `socket` at the mmap offset `page_offset`.
    ///
    /// # Safety
    /// The socket must have a ring of [`RING_SIZE`] entries of `T` there, and `offsets` must be the kernel's
    /// offsets for it.
    pub(super) unsafe fn map_from_socket(
        socket: BorrowedFd<'_>,
        page_offset: u64,
        offsets: xdp_ring_offset,
    ) -> io::Result<XskRing<T>> {
        let len = offsets.desc as usize + RING_SIZE as usize * size_of::<T>();
        let page_offset = off_t::try_from(page_offset).map_err(|_| io::ErrorKind::Unsupported)?;
        let mapping =
            MmapRegion::new(len, libc::MAP_SHARED | libc::MAP_POPULATE, socket.as_raw_fd(), page_offset)?;
        Ok(XskRing { mapping, offsets, local_index: 0, entries: PhantomData })
    }

    /// Appends an entry, which becomes visible to the kernel after `publish`.
    #[inline]
    pub(super) fn push(&mut self, entry: T) {
        // SAFETY: the entry is within the mapping. The kernel has read its previous content, since there are
        // no more frames than entries.
        unsafe { self.next_entry_ptr().write(entry) };
        self.local_index = self.local_index.wrapping_add(1);
    }

    /// Makes all pushed entries visible to the kernel.
    #[inline]
    pub(super) fn publish(&mut self) {
        self.atomic_at(self.offsets.producer).store(self.local_index, Ordering::Release);
    }

    /// Returns the number of pushed entries that the kernel has not consumed yet.
    #[inline]
    pub(super) fn pending_count(&self) -> u32 {
        self.local_index.wrapping_sub(self.atomic_at(self.offsets.consumer).load(Ordering::Acquire))
    }

    /// Returns the number of entries that this process has pushed or consumed so far; wraps.
    pub(super) fn processed_count(&self) -> u32 {
        self.local_index
    }

    /// Returns whether the kernel needs a system call before it processes this ring.
    #[inline]
    pub(super) fn needs_wakeup(&self) -> bool {
        self.atomic_at(self.offsets.flags).load(Ordering::Relaxed) & libc::XDP_RING_NEED_WAKEUP != 0
    }

    /// Passes up to `max_count` entries produced by the kernel to `consume_entry`, and returns how many there
    /// were.
    #[inline]
    pub(super) fn consume(&mut self, max_count: u32, mut consume_entry: impl FnMut(T)) -> u32 {
        let count = self
            .atomic_at(self.offsets.producer)
            .load(Ordering::Acquire)
            .wrapping_sub(self.local_index)
            .min(max_count);
        for _ in 0..count {
            // SAFETY: the entry is within the mapping, and the kernel does not touch it until the consumer
            // index has passed it.
            consume_entry(unsafe { self.next_entry_ptr().read() });
            self.local_index = self.local_index.wrapping_add(1);
        }
        if count > 0 {
            self.atomic_at(self.offsets.consumer).store(self.local_index, Ordering::Release);
        }
        count
    }

    /// Points to the entry that this process writes next (in a ring that it produces) or reads next (in one
    /// that the kernel produces).
    #[inline]
    fn next_entry_ptr(&self) -> *mut T {
        let entries = self.mapping.start.wrapping_add(self.offsets.desc as usize).cast::<T>();
        entries.wrapping_add((self.local_index % RING_SIZE) as usize)
    }

    /// Returns the ring's shared producer index, consumer index or flags, given its byte `offset` in the
    /// mapping.
    #[inline]
    fn atomic_at(&self, offset: u64) -> &AtomicU32 {
        // SAFETY: each of `offsets` points to an aligned word within the mapping, which the kernel accesses
        // atomically.
        unsafe { AtomicU32::from_ptr(self.mapping.start.add(offset as usize).cast()) }
    }
}

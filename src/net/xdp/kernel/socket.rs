//! An AF_XDP socket for one queue of an interface, with its own frame memory (UMEM).
//!
//! ```text
//! fill ring -> kernel writes a query -> rx ring -> our XdpFrame -> queue_send: tx ring -> kernel sends -> completion ring -> fill ring
//!                                                              \-> discard: fill ring
//! ```

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;
use std::{mem, ptr, slice};

use libc::{c_int, socklen_t, xdp_desc};
use socket2::{Domain, Socket, Type};

use super::check_syscall;
use super::ring::{MmapRegion, RING_SIZE, XskRing};
use crate::xdp::watchdog::TransmitProgress;

/// The memory per frame in bytes: the minimum that the kernel allows.
const CHUNK_SIZE: usize = 2048;
/// The memory per frame in zero-copy mode, in which the NIC receives all traffic into these frames, not only
/// queries. Intel's 82599 rounds the space after the kernel's headroom down to whole KiB, and would drop frames
/// over 1,024 bytes with [`CHUNK_SIZE`].
const ZERO_COPY_CHUNK_SIZE: usize = 2 * CHUNK_SIZE;
/// The largest MTU for zero-copy mode: 3 KiB, less the Ethernet header, two VLAN tags and the check sequence.
pub(crate) const ZERO_COPY_MAX_MTU: usize = 3 * 1024 - 26;
/// The bytes of a chunk that are available for a received frame and its response. The kernel reserves
/// `XDP_PACKET_HEADROOM` before them.
pub(crate) const FRAME_CAPACITY: usize = CHUNK_SIZE - 256;
/// The size of a socket's frame memory, which is locked, in bytes.
pub(crate) const UMEM_SIZE: usize = RING_SIZE as usize * CHUNK_SIZE;

/// How frames get from the NIC into a socket's memory and back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameTransfer {
    /// The kernel copies them. Works with any driver.
    Copy,
    /// The NIC accesses the memory directly.
    ZeroCopy,
}

/// A received frame. Its holder has exclusive access to its chunk until it returns the frame to the socket.
#[derive(Debug)]
#[must_use = "a frame must be sent or discarded, or its buffer leaks"]
pub(crate) struct XdpFrame {
    offset: usize,
    /// The number of bytes received.
    pub(crate) len: usize,
}

/// A bound AF_XDP socket. Only its own frames may be passed to its methods.
#[derive(Debug)]
pub(crate) struct XdpSocket {
    fill: XskRing<u64>,
    rx: XskRing<xdp_desc>,
    tx: XskRing<xdp_desc>,
    completion: XskRing<u64>,
    socket: Socket,
    umem: MmapRegion,
    frame_count: u32,
    /// The number of frames that the driver dropped instead of sending them; wraps.
    send_drop_count: u32,
}

impl XdpSocket {
    /// Binds a socket to receive queue `queue` of the interface with index `ifindex`. Fails if the driver does
    /// not support `transfer`.
    pub(crate) fn bind(ifindex: u32, queue: u32, transfer: FrameTransfer) -> io::Result<XdpSocket> {
        let (chunk_size, transfer_flag) = match transfer {
            FrameTransfer::Copy => (CHUNK_SIZE, libc::XDP_COPY),
            FrameTransfer::ZeroCopy => (ZERO_COPY_CHUNK_SIZE, libc::XDP_ZEROCOPY),
        };
        let socket = Socket::new(Domain::from(libc::AF_XDP), Type::RAW, None)?;
        // In copy mode, this limits the responses that the NIC has not sent yet.
        let _ = socket.set_send_buffer_size(UMEM_SIZE);

        let umem = MmapRegion::new_anonymous(UMEM_SIZE)?;
        // SAFETY: the struct contains only integers. The kernel pins the pages, so they outlive its use of
        // them whatever we unmap. The whole struct is zeroed, since older kernels have padding where newer
        // ones have a field.
        unsafe {
            let mut area: libc::xdp_umem_reg = mem::zeroed();
            area.addr = umem.start as u64;
            area.len = UMEM_SIZE as u64;
            area.chunk_size = chunk_size as u32;
            set_xdp_option(&socket, libc::XDP_UMEM_REG, &area)?;
        }

        for ring in
            [libc::XDP_UMEM_FILL_RING, libc::XDP_RX_RING, libc::XDP_TX_RING, libc::XDP_UMEM_COMPLETION_RING]
        {
            // SAFETY: the option is an integer.
            unsafe { set_xdp_option(&socket, ring, &RING_SIZE) }?;
        }
        // SAFETY: the offsets are plain integers. Each ring was just created with RING_SIZE entries of the
        // type that linux/if_xdp.h specifies.
        let mut bound = unsafe {
            let offsets = get_xdp_option::<libc::xdp_mmap_offsets>(&socket, libc::XDP_MMAP_OFFSETS)?;
            let fd = socket.as_fd();
            XdpSocket {
                fill: XskRing::map_from_socket(fd, libc::XDP_UMEM_PGOFF_FILL_RING, offsets.fr)?,
                rx: XskRing::map_from_socket(fd, libc::XDP_PGOFF_RX_RING as u64, offsets.rx)?,
                tx: XskRing::map_from_socket(fd, libc::XDP_PGOFF_TX_RING as u64, offsets.tx)?,
                completion: XskRing::map_from_socket(fd, libc::XDP_UMEM_PGOFF_COMPLETION_RING, offsets.cr)?,
                socket,
                umem,
                frame_count: (UMEM_SIZE / chunk_size) as u32,
                send_drop_count: 0,
            }
        };
        (0..UMEM_SIZE as u64).step_by(chunk_size).for_each(|chunk| bound.fill.push(chunk));
        bound.fill.publish();

        let address = libc::sockaddr_xdp {
            sxdp_family: libc::AF_XDP as u16,
            sxdp_flags: libc::XDP_USE_NEED_WAKEUP | transfer_flag,
            sxdp_ifindex: ifindex,
            sxdp_queue_id: queue,
            sxdp_shared_umem_fd: 0,
        };
        let len = size_of_val(&address) as socklen_t;
        // SAFETY: `address` is `len` bytes long, and lives until the call returns.
        check_syscall(unsafe { libc::bind(bound.socket.as_raw_fd(), (&raw const address).cast(), len) })?;
        Ok(bound)
    }

    /// Returns how many frames the driver has sent and dropped, and whether others are overdue.
    pub(crate) fn transmit_progress(&self) -> TransmitProgress {
        let completed = self.completion.processed_count();
        let dropped = self.send_drop_count;
        // Some drivers report frames as sent only when many more follow, so only a shortage of frames counts.
        let is_short_of_frames = self.tx.processed_count().wrapping_sub(completed) > self.frame_count / 8 * 7;
        let is_backlogged = self.has_pending_tx() || is_short_of_frames;
        TransmitProgress { delivered: completed.wrapping_sub(dropped), dropped, is_backlogged }
    }

    /// Returns how many frames the kernel has dropped for lack of buffer space since the socket was created.
    pub(crate) fn dropped_frame_count(&self) -> io::Result<u64> {
        // SAFETY: the struct contains only integers.
        let stats = unsafe { get_xdp_option::<libc::xdp_statistics>(&self.socket, libc::XDP_STATISTICS) }?;
        Ok(stats.rx_dropped + stats.rx_ring_full)
    }

    /// Returns the socket's pending error, if any. One occurs when the interface is deleted or moved to
    /// another namespace, which permanently unbinds the socket.
    pub(crate) fn check_bound(&self) -> io::Result<()> {
        self.socket.take_error()?.map_or(Ok(()), Err)
    }

    /// Appends up to `max_count` received frames to `frames`. Never blocks.
    #[inline]
    pub(crate) fn receive_frames(&mut self, max_count: usize, frames: &mut Vec<XdpFrame>) {
        self.rx.consume(max_count as u32, |entry| {
            frames.push(XdpFrame { offset: entry.addr as usize, len: entry.len as usize })
        });
    }

    /// Returns the bytes of `frame`, followed by the rest of its fixed-size UMEM buffer, so that a longer
    /// response can be written in place.
    #[inline]
    pub(crate) fn frame_buffer_mut(&mut self, frame: &XdpFrame) -> &mut [u8] {
        assert!(frame.offset < UMEM_SIZE, "the kernel returned a frame outside the UMEM");
        // SAFETY: the range is within one chunk of the mapping. That chunk is in no ring while `frame`
        // exists, so the kernel does not touch it, and the borrow of `self` rules out a second slice.
        unsafe {
            slice::from_raw_parts_mut(
                self.umem.start.add(frame.offset),
                CHUNK_SIZE - frame.offset % CHUNK_SIZE,
            )
        }
    }

    /// Queues the first `len` bytes of `frame` for transmission at the next `flush`.
    #[inline]
    pub(crate) fn queue_send(&mut self, frame: XdpFrame, len: usize) {
        self.tx.push(xdp_desc { addr: frame.offset as u64, len: len as u32, options: 0 });
    }

    /// Returns a frame to the fill ring without sending it.
    #[inline]
    pub(crate) fn discard(&mut self, frame: XdpFrame) {
        self.fill.push(frame.offset as u64);
    }

    /// Has the kernel send the queued frames, and moves completed frames to the fill ring. Returns how many
    /// frames the interface dropped.
    pub(crate) fn flush(&mut self) -> u64 {
        self.tx.publish();
        let mut pending = self.tx.pending_count();
        let mut dropped = 0;
        while pending > 0 && self.tx.needs_wakeup() {
            // SAFETY: the call has no buffer and no address.
            let sent = unsafe {
                libc::sendto(self.socket.as_raw_fd(), ptr::null(), 0, libc::MSG_DONTWAIT, ptr::null(), 0)
            };
            let Err(error) = check_syscall(sent) else { break };
            // In copy mode, a call returns after 32 frames (EAGAIN), and at each dropped frame (EBUSY).
            dropped += u64::from(error.raw_os_error() == Some(libc::EBUSY));
            let before = mem::replace(&mut pending, self.tx.pending_count());
            if pending == before {
                break;
            }
        }
        self.send_drop_count = self.send_drop_count.wrapping_add(dropped as u32);
        let fill = &mut self.fill;
        self.completion.consume(RING_SIZE, |offset| fill.push(offset));
        self.fill.publish();
        if self.fill.needs_wakeup() {
            self.wait_readable(Duration::ZERO);
        }
        dropped
    }

    /// Returns whether queued frames are still waiting for space in the interface's transmit queue.
    pub(crate) fn has_pending_tx(&self) -> bool {
        self.tx.pending_count() > 0
    }

    /// Waits until a frame or a signal arrives, or `timeout` expires.
    pub(crate) fn wait_readable(&self, timeout: Duration) {
        let mut poll_fd = libc::pollfd { fd: self.socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: `poll_fd` is a single pollfd, and lives until the call returns.
        unsafe { libc::poll(&raw mut poll_fd, 1, timeout.as_millis() as c_int) };
    }
}

impl AsFd for XdpSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Sets the `SOL_XDP` socket option `name`.
///
/// # Safety
/// Any memory that `value` hands to the kernel must belong exclusively to the socket.
unsafe fn set_xdp_option<T>(socket: &Socket, name: c_int, value: &T) -> io::Result<()> {
    let value = (&raw const *value).cast();
    let len = size_of::<T>() as socklen_t;
    // SAFETY: `value` is `len` bytes long, and lives until the call returns.
    check_syscall(unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_XDP, name, value, len) }).map(drop)
}

/// Reads the `SOL_XDP` socket option `name`. Fails with `Unsupported` if an old kernel returns a shorter
/// value.
///
/// # Safety
/// Every bit pattern must be a valid `T`.
unsafe fn get_xdp_option<T>(socket: &Socket, name: c_int) -> io::Result<T> {
    // SAFETY: guaranteed by the caller; `value` is `len` bytes long, and both live until the call returns.
    unsafe {
        let mut value = mem::zeroed::<T>();
        let mut len = size_of::<T>() as socklen_t;
        check_syscall(libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_XDP,
            name,
            (&raw mut value).cast(),
            &raw mut len,
        ))?;
        if len as usize == size_of::<T>() { Ok(value) } else { Err(io::ErrorKind::Unsupported.into()) }
    }
}

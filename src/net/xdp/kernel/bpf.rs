//! Wrappers for bpf(2): maps, programs and links. Each lives as long as its file descriptor, which child
//! processes do not inherit.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use libc::{c_int, c_long};

use super::check_syscall;

// From linux/bpf.h.
const MAP_CREATE: c_int = 0;
const MAP_UPDATE_ELEM: c_int = 2;
const MAP_DELETE_ELEM: c_int = 3;
const PROG_LOAD: c_int = 5;
const LINK_CREATE: c_int = 28;
const MAP_TYPE_HASH: u32 = 1;
const MAP_TYPE_XSKMAP: u32 = 17;
const PROG_TYPE_XDP: u32 = 6;
const ATTACH_TYPE_XDP: u32 = 37;

/// An eBPF instruction: `struct bpf_insn`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct BpfInstruction {
    pub(crate) opcode: u8,
    pub(crate) registers: u8,
    pub(crate) offset: i16,
    pub(crate) immediate: i32,
}

/// Where a program runs; the values are those of `XDP_FLAGS_*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum XdpMode {
    /// In the kernel, after it has built a socket buffer for the frame. Works with any driver.
    Generic = 2,
    /// In the driver.
    Native = 4,
}

/// A BPF map with keys of `KEY` bytes and 32-bit values.
#[derive(Debug)]
pub(crate) struct BpfMap<const KEY: usize>(OwnedFd);

impl BpfMap<4> {
    /// Creates an XSKMAP from receive queue numbers to AF_XDP socket descriptors. The kernel removes a socket
    /// from it when the socket is closed.
    pub(crate) fn new_socket_map(queue_count: u32) -> io::Result<BpfMap<4>> {
        BpfMap::new(MAP_TYPE_XSKMAP, queue_count)
    }
}

impl<const KEY: usize> BpfMap<KEY> {
    pub(crate) fn new_hash_map(max_entries: u32) -> io::Result<BpfMap<KEY>> {
        BpfMap::new(MAP_TYPE_HASH, max_entries)
    }

    fn new(map_type: u32, max_entries: u32) -> io::Result<BpfMap<KEY>> {
        // SAFETY: the command returns a new descriptor, and its attributes (type, key size, value size,
        // entries) contain no pointers.
        unsafe {
            create_bpf_object(MAP_CREATE, &[map_type, KEY as u32, size_of::<u32>() as u32, max_entries])
        }
        .map(BpfMap)
    }

    /// Adds an entry, or replaces the value of an existing one.
    pub(crate) fn insert(&self, key: &[u8; KEY], value: u32) -> io::Result<()> {
        self.run_element_command(MAP_UPDATE_ELEM, key, Some(&value))
    }

    /// Deletes an entry. Fails if `key` is not in the map.
    pub(crate) fn remove(&self, key: &[u8; KEY]) -> io::Result<()> {
        self.run_element_command(MAP_DELETE_ELEM, key, None)
    }

    /// Runs the bpf(2) `command` that updates or deletes the element at `key`.
    fn run_element_command(&self, command: c_int, key: &[u8; KEY], value: Option<&u32>) -> io::Result<()> {
        #[repr(C)]
        struct MapElementAttr {
            map: c_int,
            padding: u32,
            key: u64,
            value: u64,
        }
        let value = value.map_or(0, |value| &raw const *value as u64);
        let element = MapElementAttr { map: self.0.as_raw_fd(), padding: 0, key: key.as_ptr() as u64, value };
        // SAFETY: key and value have the sizes that the map was created with, and the kernel only reads them.
        unsafe { sys_bpf(command, &element) }.map(drop)
    }
}

impl<const KEY: usize> AsFd for BpfMap<KEY> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Loads an XDP program into the kernel, which verifies it, and returns its descriptor.
pub(crate) fn load_program(program: &[BpfInstruction]) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct ProgLoadAttr {
        kind: u32,
        count: u32,
        instructions: u64,
        license: u64,
        /// The verifier log, kernel version and flags.
        unused: [u32; 6],
        name: [u8; 16],
    }
    let load = ProgLoadAttr {
        kind: PROG_TYPE_XDP,
        count: program.len() as u32,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0 OR MIT".as_ptr() as u64,
        unused: [0; 6],
        name: *b"steerdns\0\0\0\0\0\0\0\0",
    };
    // SAFETY: the command returns a new descriptor. It reads `count` instructions and a C string, which
    // outlive the call.
    unsafe { create_bpf_object(PROG_LOAD, &load) }
}

/// Attaches `program` to the interface with index `ifindex` until the returned descriptor is closed. Never
/// replaces another program.
pub(crate) fn attach_program(program: BorrowedFd<'_>, ifindex: u32, mode: XdpMode) -> io::Result<OwnedFd> {
    // SAFETY: the command returns a new descriptor, and its attributes contain no pointers.
    unsafe {
        create_bpf_object(LINK_CREATE, &[program.as_raw_fd() as u32, ifindex, ATTACH_TYPE_XDP, mode as u32])
    }
}

/// Runs a bpf(2) command that creates an object, and returns its descriptor.
///
/// # Safety
/// As for [`sys_bpf`], and the command must return a new descriptor.
unsafe fn create_bpf_object<T>(command: c_int, attributes: &T) -> io::Result<OwnedFd> {
    // SAFETY: guaranteed by the caller; nothing else owns the descriptor.
    unsafe { sys_bpf(command, attributes).map(|fd| OwnedFd::from_raw_fd(fd as c_int)) }
}

/// Invokes the bpf(2) system call.
///
/// # Safety
/// `attributes` must be a prefix of the command's part of `union bpf_attr`, with valid pointers, and the
/// command must not write to it or through them.
unsafe fn sys_bpf<T>(command: c_int, attributes: &T) -> io::Result<c_long> {
    // SAFETY: guaranteed by the caller; the kernel treats the rest of the union as zero.
    check_syscall(unsafe { libc::syscall(libc::SYS_bpf, command, &raw const *attributes, size_of::<T>()) })
}

//! Safe wrappers around the XDP system calls. This is the only `unsafe` code in this engine.
//!
//! No existing crate fits: `xdp` hides the rings' wakeup flag, `aya` programs need a nightly compiler, and
//! `xsk-rs` needs clang. `libc` has the AF_XDP structs; those of bpf(2) are declared here.
//!
//! - `bpf`: maps, the program, and its link to an interface.
//! - `socket`, `ring`: an AF_XDP socket, with the frames and rings that it shares with the kernel.
//! - `device`: properties of an interface, and the machine's addresses.
//! - [`capabilities`]: drops capabilities in all threads.
#![allow(unsafe_code)]

pub(super) mod bpf;
pub mod capabilities;
pub(super) mod device;
mod ring;
pub(super) mod socket;

use std::io;

/// Converts the return value of a system call to a `Result`. A negative value becomes the error in `errno`.
fn check_syscall<T: Default + PartialOrd>(result: T) -> io::Result<T> {
    if result < T::default() { Err(io::Error::last_os_error()) } else { Ok(result) }
}

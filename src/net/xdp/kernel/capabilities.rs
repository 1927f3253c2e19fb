//! Checks the capabilities that XDP needs at startup, and drops them afterward.
//!
//! Capabilities are per thread, and a thread can drop only its own. A signal therefore makes each thread drop
//! them, as the C library does for setuid(2).

use std::time::{Duration, Instant};
use std::{fs, io, mem, ptr, thread};

use libc::{c_int, pid_t};
use steerdns_core::base::text::format_count;

use super::check_syscall;

/// The bit of `CAP_NET_RAW` in a capability set.
pub const NET_RAW: u64 = 1 << 13;
const NET_ADMIN: u64 = 1 << 12;
const IPC_LOCK: u64 = 1 << 14;
const SYS_ADMIN: u64 = 1 << 21;
const BPF: u64 = 1 << 39;
/// The capabilities that only XDP needs. `CAP_IPC_LOCK` lifts the locked memory limit.
pub const XDP_ONLY: u64 = NET_ADMIN | IPC_LOCK | BPF;

/// How long threads may take to handle the signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(10);
/// `_LINUX_CAPABILITY_VERSION_3`, and the calling thread.
const CAP_HEADER: [u32; 2] = [0x2008_0522, 0];

/// A thread's capability sets: effective, permitted, inheritable.
type CapabilitySets = [u64; 3];

/// Returns the names of the capabilities that XDP needs and this thread lacks.
pub fn missing_for_xdp() -> Vec<&'static str> {
    let [effective, ..] = get_thread_capabilities().unwrap_or_default();
    let needed = [("CAP_NET_RAW", NET_RAW), ("CAP_NET_ADMIN", NET_ADMIN), ("CAP_BPF", BPF | SYS_ADMIN)];
    needed.into_iter().filter(|(_, mask)| effective & mask == 0).map(|(name, _)| name).collect()
}

/// Removes the capabilities that only XDP needs ([`XDP_ONLY`]) from the inheritable set, and thus from the
/// ambient set. Programs started by this thread, or by threads that it spawns later, do not inherit them.
pub fn prevent_inheritance() -> io::Result<()> {
    let [effective, permitted, inheritable] = get_thread_capabilities()?;
    set_thread_capabilities([effective, permitted, inheritable & !XDP_ONLY])
}

/// Permanently drops the capabilities in the mask `DROPPED` from all sets of all threads.
pub fn drop_in_all_threads<const DROPPED: u64>() -> io::Result<()> {
    drop_in_current_thread(DROPPED)?;
    // SAFETY: a sigaction may be all zeros, and the handler is async-signal-safe. Nothing else in the program
    // uses real-time signals.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handle_drop_signal::<DROPPED> as extern "C" fn(c_int) as usize;
        action.sa_flags = libc::SA_RESTART;
        check_syscall(libc::sigaction(libc::SIGRTMIN(), &raw const action, ptr::null_mut()))?;
    }
    let start = Instant::now();
    // A thread may spawn another before it handles the signal, so reread the list until it is empty.
    loop {
        let holders = threads_with_capabilities(DROPPED)?;
        if holders.is_empty() {
            return Ok(());
        }
        if start.elapsed() > SIGNAL_TIMEOUT {
            let threads = format_count(holders.len(), "thread");
            return Err(io::Error::other(format!("timed out waiting for {threads} to drop capabilities")));
        }
        for thread in holders {
            // SAFETY: the signal has a handler and reaches only this process. The call fails for a thread
            // that has exited.
            unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, libc::SIGRTMIN()) };
        }
        thread::sleep(Duration::from_millis(2));
    }
}

extern "C" fn handle_drop_signal<const DROPPED: u64>(_: c_int) {
    // SAFETY: the location is this thread's errno, which the interrupted code may be about to read.
    unsafe {
        let errno = *libc::__errno_location();
        let _ = drop_in_current_thread(DROPPED);
        *libc::__errno_location() = errno;
    }
}

/// Returns the IDs of this process's threads that have any of `capabilities` in their permitted or
/// inheritable set.
fn threads_with_capabilities(capabilities: u64) -> io::Result<Vec<pid_t>> {
    let has_capability = |line: &str| {
        let set = line.strip_prefix("CapPrm:").or_else(|| line.strip_prefix("CapInh:"));
        set.and_then(|set| u64::from_str_radix(set.trim(), 16).ok())
            .is_some_and(|set| set & capabilities != 0)
    };
    let holder = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        if status.lines().any(has_capability) { thread.file_name().to_str()?.parse().ok() } else { None }
    };
    Ok(fs::read_dir("/proc/self/task")?.flatten().filter_map(holder).collect())
}

/// Drops `capabilities` from all sets of the current thread. Makes only system calls, so it is safe in a
/// signal handler.
fn drop_in_current_thread(capabilities: u64) -> io::Result<()> {
    set_thread_capabilities(get_thread_capabilities()?.map(|set| set & !capabilities))
}

/// Reads the calling thread's capabilities with capget(2).
fn get_thread_capabilities() -> io::Result<CapabilitySets> {
    let mut header = CAP_HEADER;
    let mut halves = [[0_u32; 3]; 2];
    // SAFETY: both have the layout that this version of capget(2) expects, and live until the call returns.
    check_syscall(unsafe { libc::syscall(libc::SYS_capget, &raw mut header, &raw mut halves) })?;
    Ok(std::array::from_fn(|set| u64::from(halves[1][set]) << 32 | u64::from(halves[0][set])))
}

/// Replaces the calling thread's capabilities with capset(2). Other threads are not affected.
fn set_thread_capabilities(sets: CapabilitySets) -> io::Result<()> {
    let mut header = CAP_HEADER;
    let halves = [0, 32].map(|shift| sets.map(|set| (set >> shift) as u32));
    // SAFETY: as in `get_thread_capabilities`.
    check_syscall(unsafe { libc::syscall(libc::SYS_capset, &raw mut header, &raw const halves) }).map(drop)
}

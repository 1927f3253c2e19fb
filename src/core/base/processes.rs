//! Support for running operator-defined commands: their environment, and process groups that kill a command
//! with all its children.

use std::path::PathBuf;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, Uid, User};

/// The `PATH` that commands run with, regardless of the server's own.
pub const COMMAND_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the home directory of the effective user. `HOME` still points to root's after the server switches
/// users.
pub fn effective_home_dir() -> Option<PathBuf> {
    Some(User::from_uid(Uid::effective()).ok()??.dir)
}

/// Kills a command's process group when dropped. The kernel does not reuse the group ID while any of its
/// processes is running or has not been reaped.
#[derive(Debug)]
pub struct ProcessGroupGuard(Option<Pid>);

impl ProcessGroupGuard {
    /// `pid` must lead its process group. With `None`, the guard does nothing.
    pub fn from_leader(pid: Option<u32>) -> ProcessGroupGuard {
        ProcessGroupGuard(pid.and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw))
    }
}

impl Drop for ProcessGroupGuard {
    /// Kills the remaining processes with SIGKILL.
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // An error means that no processes remain.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

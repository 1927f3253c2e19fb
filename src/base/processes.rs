//! Commands of operators: their environment, and their process groups, in which all processes that they start are killed together.

use std::path::PathBuf;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, Uid, User};

/// The `PATH` of commands, whatever that of the server is.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The home of the user that this process is now. `HOME` still names that of root after a change of the user.
pub fn home() -> Option<PathBuf> {
    Some(User::from_uid(Uid::effective()).ok()??.dir)
}

/// Kills the process group of a command when dropped. The kernel does not reuse the group's number while one of its processes
/// lives or has not been waited for.
#[derive(Debug)]
pub struct Group(Option<Pid>);

impl Group {
    /// The group of a command that was started as its leader, by the command's process id.
    pub fn led_by(process: Option<u32>) -> Group {
        Group(process.and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // An error means that no process is left.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

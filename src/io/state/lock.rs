//! Keeps servers and `steerdns restore` from using a state directory at the same time.
//!
//! The lock is a flock(2) on the directory itself, so there is no file that could be deleted or left behind,
//! and the kernel releases the lock if the process dies.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, open};
use rustix::io::Errno;

use crate::private_dir::create_private_dir;

/// A lock on a state directory, which is released on drop.
///
/// It locks nothing if the directory cannot be opened or its file system does not support locks, because a
/// server must answer queries even if its disk fails.
#[derive(Debug)]
pub struct StateDirLock(Option<OwnedFd>);

/// The error that another process has a conflicting lock on the state directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDirInUse;

impl StateDirLock {
    /// Locks the directory for a running server, and creates it if it is missing. Servers share the lock, so
    /// that a new process can start while the one that it replaces still answers queries. Fails if a backup
    /// is being restored into the directory.
    pub fn acquire_shared(directory: &Path) -> Result<StateDirLock, StateDirInUse> {
        // Creating the control socket reports a directory that cannot be created.
        let _ = create_private_dir(directory);
        StateDirLock::acquire(directory, FlockOperation::NonBlockingLockShared)
    }

    /// Locks the directory, if it exists, so that its files can be replaced. Fails if a server or another
    /// such process is using it.
    pub fn acquire_exclusive(directory: &Path) -> Result<StateDirLock, StateDirInUse> {
        StateDirLock::acquire(directory, FlockOperation::NonBlockingLockExclusive)
    }

    /// Opens `directory` and locks it with `operation`. Fails only if another lock conflicts.
    fn acquire(directory: &Path, operation: FlockOperation) -> Result<StateDirLock, StateDirInUse> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match open(directory, flags, Mode::empty()).and_then(|fd| flock(&fd, operation).map(|()| fd)) {
            Err(Errno::WOULDBLOCK) => Err(StateDirInUse),
            result => Ok(StateDirLock(result.ok())),
        }
    }
}

impl Drop for StateDirLock {
    /// Releases the lock explicitly, because a child process that has not called `exec` yet shares the
    /// descriptor and would keep the directory locked.
    fn drop(&mut self) {
        if let Some(fd) = &self.0 {
            let _ = flock(fd, FlockOperation::Unlock);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_share_the_lock_and_a_restore_excludes_them() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("state");
        let old_server = StateDirLock::acquire_shared(&directory).unwrap();
        let new_server = StateDirLock::acquire_shared(&directory).unwrap();
        drop(old_server);
        assert_eq!(StateDirLock::acquire_exclusive(&directory).err(), Some(StateDirInUse));
        drop(new_server);
        let _restore = StateDirLock::acquire_exclusive(&directory).unwrap();
        assert_eq!(StateDirLock::acquire_shared(&directory).err(), Some(StateDirInUse));
    }
}

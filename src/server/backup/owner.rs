//! Saves and restores file ownership by user and group name, because numeric IDs differ between machines.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use nix::unistd::{Gid, Group, Uid, User};
use serde::{Deserialize, Serialize};

/// The mode bits that are saved: read and write. steerdns never executes any of its files.
const MODE_MASK: u32 = 0o666;

/// A file's user, group and permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileOwnership {
    /// The permission bits, as for `chmod`.
    pub(super) mode: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    group: Option<String>,
}

impl FileOwnership {
    /// Takes a file's mode, and looks up the names of its user and group. A name is `None` if the lookup
    /// fails.
    pub(super) fn from_metadata(metadata: &Metadata) -> FileOwnership {
        let user = User::from_uid(Uid::from_raw(metadata.uid())).ok().flatten();
        let group = Group::from_gid(Gid::from_raw(metadata.gid())).ok().flatten();
        FileOwnership {
            mode: metadata.mode() & MODE_MASK,
            user: user.map(|user| user.name),
            group: group.map(|group| group.name),
        }
    }

    /// Sets the user and group of a file or directory, if they exist on this machine. Does nothing unless
    /// running as root.
    pub(super) fn apply_owner(&self, file: &File) -> io::Result<()> {
        if !Uid::effective().is_root() {
            return Ok(());
        }
        let user = self.user.as_deref().and_then(|name| User::from_name(name).ok().flatten());
        let group = self.group.as_deref().and_then(|name| Group::from_name(name).ok().flatten());
        fchown(file, user.map(|user| user.uid.as_raw()), group.map(|group| group.gid.as_raw()))
    }

    pub(super) fn apply_permissions(&self, file: &File) -> io::Result<()> {
        file.set_permissions(PermissionsExt::from_mode(self.mode & MODE_MASK))
    }

    /// Returns the user name if no such user exists on this machine.
    pub(super) fn unknown_user(&self) -> Option<&str> {
        let name = self.user.as_deref()?;
        User::from_name(name).ok().flatten().is_none().then_some(name)
    }
}

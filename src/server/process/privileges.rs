//! Drops root privileges after the ports are bound.

use std::fs::File;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use nix::unistd::{Gid, Group, Uid, User, initgroups, setgid, setgroups, setuid};
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities};

use crate::error::StartError;
use steerdns_config::diagnostic::{Diagnostic, render};
use steerdns_config::document::SpannedValue;
use steerdns_config::server;
use steerdns_io::git::command;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::lint_permissions::lint_secret_permissions;
use steerdns_io::private_dir;

/// Switches to the configured user, if any, and warns about configuration files that this user cannot read.
/// Call this after binding the ports.
pub(crate) fn drop_privileges(
    config: &server::ServerConfig,
    file_versions: &FileStamps,
) -> Result<(), StartError> {
    let Some(user) = &config.user else { return Ok(()) };
    switch_user(user, &config.state)?;
    let unreadable = find_unreadable_files(file_versions.readable_files());
    if let Some(first) = unreadable.first() {
        let user = &user.value.user;
        let first = first.display();
        let count = unreadable.len();
        tracing::warn!(
            "user `{user}` cannot read {count} of the configuration files, including `{first}`, so reloads \
             will fail"
        );
    }
    Ok(())
}

/// Warns if the process keeps running as root, or if secret files are world-readable.
pub(crate) fn log_security_warnings(config: &server::ServerConfig) {
    if is_root() && has_broad_capabilities() {
        tracing::warn!(
            "running as root, so git and `exec` health checks also run as root; set `user` to an \
             unprivileged account"
        );
    }
    for Diagnostic { message, hint, .. } in lint_secret_permissions(config) {
        tracing::warn!("{message} ({})", hint.unwrap_or_default());
    }
}

/// Returns whether the process has capabilities beyond binding ports and opening raw sockets, which are all
/// that a hardened container grants.
fn has_broad_capabilities() -> bool {
    let harmless = CapabilitySet::NET_BIND_SERVICE | CapabilitySet::NET_RAW;
    !capabilities(None).is_ok_and(|sets| harmless.contains(sets.effective))
}

/// Permanently switches all threads to the given user, and gives that user ownership of the state directory
/// and its files.
fn switch_user(configured: &SpannedValue<server::RunAsUser>, state_dir: &Path) -> Result<(), StartError> {
    let server::RunAsUser { user, group } = &configured.value;
    let to_error = |message: String| {
        let diagnostic =
            Diagnostic::error(configured.span.clone(), format!("cannot switch to user `{user}`: {message}"));
        StartError(render::render_diagnostics(&[diagnostic], render::DiagnosticFormat::Full))
    };

    let found = User::from_name(user).map_err(|error| to_error(error.to_string()))?;
    let found = found.ok_or_else(|| to_error("no such user".into()))?;
    let gid = match group {
        Some(group) => {
            let found = Group::from_name(group).map_err(|error| to_error(error.to_string()))?;
            found.ok_or_else(|| to_error(format!("group `{group}` does not exist")))?.gid
        }
        None => found.gid,
    };

    if (Uid::effective(), Gid::effective()) == (found.uid, gid) {
        return Ok(());
    }
    if !Uid::effective().is_root() {
        return Err(to_error("only root can switch users; run as root, or remove `user`".into()));
    }

    if let Err(error) = create_and_chown(state_dir, found.uid, gid) {
        // A failing disk may be read-only, and the server must still answer queries.
        tracing::error!("failed to change the owner of `{}` to `{user}`: {error}", state_dir.display());
    }

    let name = std::ffi::CString::new(user.as_str()).map_err(|error| to_error(error.to_string()))?;
    let result = initgroups(&name, gid).and_then(|()| setgid(gid)).and_then(|()| setuid(found.uid));
    result.map_err(|error| to_error(error.to_string()))?;

    // Verify that root privileges cannot be regained.
    if setuid(Uid::from_raw(0)).is_ok() && !found.uid.is_root() {
        return Err(to_error("the process can still regain root privileges".into()));
    }
    Ok(())
}

pub(crate) fn is_root() -> bool {
    Uid::effective().is_root()
}

/// Returns the user to run git as, or `None` if the user is unknown or this process may not run programs as
/// that user.
pub(crate) fn resolve_git_user(configured: &server::RunAsUser) -> Option<command::GitUser> {
    let found = User::from_name(&configured.user).ok()??;
    let gid = match &configured.group {
        Some(group) => Group::from_name(group).ok()??.gid,
        None => found.gid,
    };
    let is_allowed = Uid::effective().is_root() || Uid::effective() == found.uid;
    is_allowed.then(|| command::GitUser { uid: found.uid.as_raw(), gid: gid.as_raw(), home: found.dir })
}

/// Returns the files that the process can no longer read. They would cause a reload to fail.
fn find_unreadable_files<'f>(files: impl Iterator<Item = &'f Path>) -> Vec<&'f Path> {
    files.filter(|path| File::open(path).is_err()).collect()
}

/// If running as root, switches to the user in steerdns.toml, or else to the owner of the state directory.
/// Returns a path to the state directory that works for that user.
///
/// Commands call this before they write there. It lets the server read what they wrote, and prevents links
/// planted by the server's user from redirecting writes to other users' files.
pub fn switch_to_state_owner(config: &server::ServerConfig) -> Result<PathBuf, String> {
    let state_dir = &config.state;
    if !is_root() {
        return Ok(state_dir.clone());
    }
    if let Some(user) = &config.user {
        switch_user(user, state_dir).map_err(|StartError(message)| message)?;
        return Ok(state_dir.clone());
    }
    // If the state directory does not exist yet, root creates it.
    let Ok(metadata) = std::fs::metadata(state_dir) else { return Ok(state_dir.clone()) };
    let uid = Uid::from_raw(metadata.uid());
    let gid = Gid::from_raw(metadata.gid());
    if uid.is_root() {
        return Ok(state_dir.clone());
    }
    let format_error = |error: &dyn fmt::Display| {
        format!("cannot switch to the user that owns `{}`: {error}", state_dir.display())
    };
    // Only root can traverse /var/lib/private, where systemd stores the state of a `DynamicUser`.
    std::env::set_current_dir(state_dir).map_err(|error| format_error(&error))?;
    let result = setgroups(&[gid]).and_then(|()| setgid(gid)).and_then(|()| setuid(uid));
    result.map_err(|error| format_error(&error))?;
    Ok(".".into())
}

/// Creates `directory` if needed, and recursively changes its owner.
pub(crate) fn create_and_chown(directory: &Path, uid: Uid, gid: Gid) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    // This follows a symlink on purpose, because the operator configured the path.
    chown_recursive(File::open(directory)?, uid, gid)
}

/// Recursively changes the owner of an open directory. Skips symlinks and hard links, which the user may have
/// planted to point at someone else's file.
fn chown_recursive(directory: File, uid: Uid, gid: Gid) -> io::Result<()> {
    fchown(&directory, Some(uid.as_raw()), Some(gid.as_raw()))?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        if matches!(entry.file_name().to_bytes(), b"." | b"..") {
            continue;
        }
        let file = match openat(&directory, entry.file_name(), flags, Mode::empty()) {
            Ok(file) => File::from(file),
            // A symlink, a socket, or an entry that was just deleted.
            Err(Errno::LOOP | Errno::NXIO | Errno::NOENT) => continue,
            Err(error) => return Err(error.into()),
        };
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            chown_recursive(file, uid, gid)?;
        } else if metadata.is_file() && metadata.nlink() == 1 {
            fchown(&file, Some(uid.as_raw()), Some(gid.as_raw()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn chown_changes_all_files_except_link_targets() {
        if !is_root() {
            eprintln!("skipped: changing file ownership requires root");
            return;
        }
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        fs::create_dir_all(path("state/keys")).unwrap();
        for name in ["state/cookie.secret", "state/keys/K.private", "foreign", "linked"] {
            fs::write(path(name), "").unwrap();
        }
        fs::create_dir(path("directory")).unwrap();
        symlink(path("foreign"), path("state/keys/link")).unwrap();
        symlink(path("directory"), path("state/links")).unwrap();
        fs::hard_link(path("linked"), path("state/keys/hard")).unwrap();
        create_and_chown(&path("state"), Uid::from_raw(65_534), Gid::from_raw(65_534)).unwrap();
        for name in ["state", "state/cookie.secret", "state/keys", "state/keys/K.private"] {
            assert_eq!(fs::metadata(path(name)).unwrap().uid(), 65_534, "{name}");
        }
        for name in ["foreign", "linked", "directory"] {
            assert_eq!(fs::metadata(path(name)).unwrap().uid(), 0, "{name}");
        }
    }
}

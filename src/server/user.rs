//! The user that the program becomes once its ports are open.

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Group, Uid, User, initgroups, setgid, setgroups, setuid};
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;

use super::start::NotStarted;
use crate::base::private_dir;
use crate::files::diagnostic::Diagnostic;
use crate::files::diagnostic::render;
use crate::files::document::SpannedValue;
use crate::files::server;
use crate::io::git::command;
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::lint_permissions::lint_secret_permissions;

/// Becomes the user that the files name, now that the ports are open.
pub(super) fn drop_root(server: &server::ServerConfig, seen: &FileStamps) -> Result<(), NotStarted> {
    let Some(user) = &server.user else { return Ok(()) };
    become_user(user, &server.state)?;
    let lost = unreadable(seen.readable_files());
    if let Some(first) = lost.first() {
        let (user, first, count) = (&user.value.user, first.display(), lost.len());
        tracing::warn!(
            "as user `{user}` it cannot read {count} of its files, `{first}` first: a reload will be refused"
        );
    }
    Ok(())
}

/// Logs what the operator may have overlooked: files of secrets that all users can read, and that the program stays root.
pub(super) fn tell_of_open_doors(server: &server::ServerConfig) {
    if is_root() && may_do_much() {
        tracing::warn!(
            "it stays root, and so do git and the commands of `exec` checks: name a user without rights in `user`"
        );
    }
    for Diagnostic { message: what, hint: remedy, .. } in lint_secret_permissions(server) {
        tracing::warn!("{what} ({})", remedy.unwrap_or_default());
    }
}

/// Whether root may do more here than to open ports and raw sockets, which is all that the containers of careful operators grant.
#[allow(clippy::disallowed_methods, reason = "the kernel tells it in a file")]
fn may_do_much() -> bool {
    const BIND_SERVICE_AND_RAW: u64 = 1 << 10 | 1 << 13;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    effective.is_none_or(|mask| mask & !BIND_SERVICE_AND_RAW != 0)
}

/// Becomes a user for good, in all threads, and gives the state directory and its files to that user.
fn become_user(wanted: &SpannedValue<server::RunAsUser>, state: &Path) -> Result<(), NotStarted> {
    let server::RunAsUser { user, group } = &wanted.value;
    let failed = |what: String| {
        let issue = Diagnostic::error(wanted.span.clone(), format!("cannot become user `{user}`: {what}"));
        NotStarted(render::render_diagnostics(&[issue], render::DiagnosticFormat::Full))
    };
    let found = User::from_name(user).map_err(|error| failed(error.to_string()))?;
    let found = found.ok_or_else(|| failed("this machine has no such user".into()))?;
    let gid = match group {
        Some(group) => {
            let found = Group::from_name(group).map_err(|error| failed(error.to_string()))?;
            found.ok_or_else(|| failed(format!("this machine has no group `{group}`")))?.gid
        }
        None => found.gid,
    };
    if (Uid::effective(), Gid::effective()) == (found.uid, gid) {
        return Ok(());
    }
    if !Uid::effective().is_root() {
        return Err(failed("only root can change the user; start it as root, or remove `user`".into()));
    }
    if let Err(error) = own(state, found.uid, gid) {
        // A failing disk is read-only, and the server must answer all the same.
        tracing::error!("`{}` cannot be given to user `{user}`: {error}", state.display());
    }
    let name = std::ffi::CString::new(user.as_str()).map_err(|error| failed(error.to_string()))?;
    let done = initgroups(&name, gid).and_then(|()| setgid(gid)).and_then(|()| setuid(found.uid));
    done.map_err(|error| failed(error.to_string()))?;
    // Check that it cannot become root again.
    if setuid(Uid::from_raw(0)).is_ok() && !found.uid.is_root() {
        return Err(failed("the system lets it become root again".into()));
    }
    Ok(())
}

/// Whether the program still runs as root.
pub(super) fn is_root() -> bool {
    Uid::effective().is_root()
}

/// The user that git runs as; `None`: unknown, or we may not run programs as that user.
pub(super) fn of_git(wanted: &server::RunAsUser) -> Option<command::GitUser> {
    let found = User::from_name(&wanted.user).ok()??;
    let gid = match &wanted.group {
        Some(group) => Group::from_name(group).ok()??.gid,
        None => found.gid,
    };
    let may = Uid::effective().is_root() || Uid::effective() == found.uid;
    may.then(|| command::GitUser { uid: found.uid.as_raw(), gid: gid.as_raw(), home: found.dir })
}

/// The files that the program can no longer read, because of which a reload would be rejected.
#[allow(clippy::disallowed_methods, reason = "it looks whether load could")]
fn unreadable<'f>(files: impl Iterator<Item = &'f Path>) -> Vec<&'f Path> {
    files.filter(|path| File::open(path).is_err()).collect()
}

/// Becomes the user that steerdns.toml names, else the owner of the state directory, before a command that root runs
/// writes there. So the server can read what the command wrote, and links that the server's user may have put there
/// lead the command to no file of others. Returns a path of the directory for this user.
///
/// # Errors
/// A sentence.
#[allow(clippy::disallowed_methods, reason = "it looks whose the state directory is")]
pub fn become_keeper(server: &server::ServerConfig) -> Result<PathBuf, String> {
    let state = &server.state;
    if !is_root() {
        return Ok(state.clone());
    }
    if let Some(user) = &server.user {
        become_user(user, state).map_err(|NotStarted(what)| what)?;
        return Ok(state.clone());
    }
    // If there is no state directory yet, root makes it.
    let Ok(about) = std::fs::metadata(state) else { return Ok(state.clone()) };
    let (uid, gid) = (Uid::from_raw(about.uid()), Gid::from_raw(about.gid()));
    if uid.is_root() {
        return Ok(state.clone());
    }
    let told = |error: &dyn fmt::Display| format!("`{}` belongs to another user: {error}", state.display());
    // Only root may pass /var/lib/private, where systemd keeps the state of its `DynamicUser`.
    std::env::set_current_dir(state).map_err(|error| told(&error))?;
    let done = setgroups(&[gid]).and_then(|()| setgid(gid)).and_then(|()| setuid(uid));
    done.map_err(|error| told(&error))?;
    Ok(".".into())
}

/// Gives a directory and all that is in it to a user.
#[allow(clippy::disallowed_methods, reason = "the state directory is ours to make")]
pub(super) fn own(directory: &Path, uid: Uid, gid: Gid) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    // This follows a link, since the operator named it.
    give(File::open(directory)?, uid, gid)
}

/// Gives away an open directory. The user may have put a symbolic or hard link to a foreign file into it: those stay as they are.
fn give(directory: File, uid: Uid, gid: Gid) -> io::Result<()> {
    fchown(&directory, Some(uid.as_raw()), Some(gid.as_raw()))?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        if matches!(entry.file_name().to_bytes(), b"." | b"..") {
            continue;
        }
        let file = match openat(&directory, entry.file_name(), flags, Mode::empty()) {
            Ok(file) => File::from(file),
            // A link, a socket, or gone meanwhile.
            Err(Errno::LOOP | Errno::NXIO | Errno::NOENT) => continue,
            Err(error) => return Err(error.into()),
        };
        let about = file.metadata()?;
        if about.is_dir() {
            give(file, uid, gid)?;
        } else if about.is_file() && about.nlink() == 1 {
            fchown(&file, Some(uid.as_raw()), Some(gid.as_raw()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "it makes files to give away")]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn all_files_are_given_away_but_those_that_links_lead_to() {
        if !is_root() {
            eprintln!("skipped: only root gives files away");
            return;
        }
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        fs::create_dir_all(at("state/keys")).unwrap();
        for name in ["state/cookie.secret", "state/keys/K.private", "foreign", "linked"] {
            fs::write(at(name), "").unwrap();
        }
        fs::create_dir(at("directory")).unwrap();
        symlink(at("foreign"), at("state/keys/link")).unwrap();
        symlink(at("directory"), at("state/links")).unwrap();
        fs::hard_link(at("linked"), at("state/keys/hard")).unwrap();
        own(&at("state"), Uid::from_raw(65_534), Gid::from_raw(65_534)).unwrap();
        for name in ["state", "state/cookie.secret", "state/keys", "state/keys/K.private"] {
            assert_eq!(fs::metadata(at(name)).unwrap().uid(), 65_534, "{name}");
        }
        for name in ["foreign", "linked", "directory"] {
            assert_eq!(fs::metadata(at(name)).unwrap().uid(), 0, "{name}");
        }
    }
}

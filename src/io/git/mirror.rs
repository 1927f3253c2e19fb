//! The repository that zones come from: a bare mirror, and a working copy for each commit that may serve.
//!
//! ```text
//! git/mirror.git      bare: the branch as of the last fetch
//! git/trees/<commit>  a complete working copy: written as `<commit>.new`, synced, then renamed
//! git/current         a link to the working copy in force, replaced by a rename: a crash leaves the old one or the new one
//! ```
//!
//! No lock guards these files. A server writes them while it runs, and when it starts, before it binds its control
//! socket; `steerdns restore` writes them, too.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::run::{Failed, Git, Limit, User};
use crate::base::private_dir;
use crate::files::server::git::{CURRENT_LINK, GitConfig as Settings};

/// The ref of the branch in the mirror.
const REF: &str = "refs/steerdns/branch";
/// An older lock belongs to a git that was killed, since no run of ours takes so long.
const LOCK_AGE_MAX: Duration = Duration::from_secs(900);
/// Parts of git's errors for a damaged repository.
const DAMAGED: [&str; 6] =
    ["not a git repository", "corrupt", "bad object", "missing blob", "unable to read tree", "is empty"];

/// A mirror of a repository.
#[derive(Clone, Debug)]
pub struct Mirror {
    settings: Settings,
    /// The user that git runs as; `None`: ours.
    user: Option<User>,
}

impl Mirror {
    /// The mirror of these settings. Git runs as `user` if there is one, who then owns the directories.
    pub fn new(settings: Settings, user: Option<User>) -> Mirror {
        // Git runs in the mirror's directory, where relative paths would lead elsewhere.
        let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let repository = match settings.repository.split('/').next().is_some_and(|first| first.contains(':'))
        {
            true => settings.repository.clone(),
            false => whole(Path::new(&*settings.repository)).to_string_lossy().into(),
        };
        let allowed_signers = settings.allowed_signers.as_deref().map(whole);
        let directory = whole(&settings.directory);
        Mirror { settings: Settings { repository, allowed_signers, directory, ..settings }, user }
    }

    /// The settings of the mirror, with absolute paths.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn bare(&self) -> PathBuf {
        self.settings.directory.join("mirror.git")
    }

    fn trees(&self) -> PathBuf {
        self.settings.directory.join("trees")
    }

    /// The path of a commit's working copy, whether it exists or not.
    pub fn tree_of(&self, id: &str) -> PathBuf {
        self.trees().join(id)
    }

    fn git(&self) -> Git {
        let bare = self.bare();
        Git::within(&bare, &bare).by(self.user.as_ref()).args(["--git-dir", "."])
    }

    /// Makes the directories, for their owner alone.
    fn make(&self) -> io::Result<()> {
        for directory in [self.settings.directory.clone(), self.bare(), self.trees()] {
            private_dir::create_private_dir(&directory)?;
            self.give(&directory)?;
        }
        if let Some(user) = &self.user
            && fs::metadata(&self.settings.directory)?.uid() != user.uid
        {
            let directory = self.settings.directory.display();
            return Err(io::Error::other(format!(
                "`{directory}` leads to what uid {} does not own",
                user.uid
            )));
        }
        // Root follows links, and their targets need not be ours.
        match [self.bare(), self.trees()].iter().find(|directory| directory.is_symlink()) {
            Some(link) => Err(io::Error::other(format!("`{}` is a link, not a directory", link.display()))),
            None => Ok(()),
        }
    }

    /// Gives a directory to the user that git runs as; a link itself, not its target.
    fn give(&self, directory: &Path) -> io::Result<()> {
        self.user.as_ref().map_or(Ok(()), |user| lchown(directory, Some(user.uid), Some(user.gid)))
    }

    /// Fetches the branch, and gives its newest commit.
    ///
    /// # Errors
    /// The fetch failed. A damaged mirror is deleted, and the next fetch makes a new one.
    pub fn fetch(&self, limit: Limit<'_>) -> Result<String, Failed> {
        self.make().map_err(Failed::System)?;
        let Settings { repository, branch, .. } = &self.settings;
        let bare = self.bare();
        if !bare.join("HEAD").exists() {
            Git::within(&bare, &bare)
                .by(self.user.as_ref())
                .args(["init", "--quiet", "--bare", "--template="])
                .run(limit)?;
        }
        unlock(&bare, SystemTime::now());
        let refspec = format!("+refs/heads/{branch}:{REF}");
        let words =
            ["fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules", "--"];
        let fetched = self.git().args(words).args([&**repository, &refspec]).run(limit);
        let tip = fetched.and_then(|_| self.newest(limit));
        if let Err(Failed::Said(words, _)) = &tip
            && DAMAGED.iter().any(|damaged| words.contains(damaged))
            && !self.is_sound(limit)
        {
            let _ = fs::remove_dir_all(&bare);
        }
        tip
    }

    /// The newest commit of the branch as of the last fetch.
    ///
    /// # Errors
    /// The mirror has no such commit, or git failed.
    pub fn newest(&self, limit: Limit<'_>) -> Result<String, Failed> {
        self.git().args(["rev-parse", "--verify", &format!("{REF}^{{commit}}")]).line(limit)
    }

    /// Whether the mirror is undamaged.
    fn is_sound(&self, limit: Limit<'_>) -> bool {
        !matches!(self.git().args(["fsck", "--connectivity-only"]).run(limit), Err(Failed::Said(..)))
    }

    /// The commit with this ID, or with these first digits.
    ///
    /// # Errors
    /// There is none, or several.
    pub fn find(&self, words: &str, limit: Limit<'_>) -> Result<String, Failed> {
        let is_id = words.len() >= 4 && words.bytes().all(|octet| octet.is_ascii_hexdigit());
        if !is_id {
            let what = format!("`{words}` is no commit ID: write at least 4 hexadecimal digits");
            return Err(Failed::Said(what, None));
        }
        let found =
            self.git().args(["rev-parse", "--verify", "--quiet", &format!("{words}^{{commit}}")]).line(limit);
        found.map_err(|failed| match failed {
            Failed::Said(..) => {
                let branch = &self.settings.branch;
                Failed::Said(format!("`{words}` matches no commit of branch `{branch}`, or several"), None)
            }
            failed => failed,
        })
    }

    /// Checks the signature of a commit, if the settings demand one.
    ///
    /// # Errors
    /// Nobody who is trusted signed it, or it cannot be checked.
    pub fn verify(&self, id: &str, limit: Limit<'_>) -> Result<(), Failed> {
        if !self.settings.require_signature {
            return Ok(());
        }
        let mut git = self.git();
        if let Some(file) = &self.settings.allowed_signers {
            if let Err(error) = File::open(file) {
                return Err(Failed::Said(format!("`{}` cannot be read: {error}", file.display()), None));
            }
            let mut signers = OsString::from("gpg.ssh.allowedSignersFile=");
            signers.push(file);
            // Only signers in this file count, and no OpenPGP keyring.
            git = git.args([OsString::from("-c"), signers]);
            git = git.args([
                "-c",
                "gpg.program=/bin/false",
                "-c",
                "gpg.openpgp.program=/bin/false",
                "-c",
                "gpg.x509.program=/bin/false",
            ]);
        }
        git.args(["verify-commit", id]).run(limit).map(drop).map_err(|failed| match failed {
            Failed::Said(words, status) => {
                // Git prints nothing for a commit without any signature.
                let words =
                    if words.starts_with("git ends with") { String::new() } else { format!(": {words}") };
                Failed::Said(format!("it has no signature of a trusted signer{words}"), status)
            }
            failed => failed,
        })
    }

    /// Whether a commit equals `earlier`, or descends from it.
    ///
    /// # Errors
    /// Git cannot tell.
    pub fn is_after(&self, id: &str, earlier: &str, limit: Limit<'_>) -> Result<bool, Failed> {
        match self.git().args(["merge-base", "--is-ancestor", earlier, id]).run(limit) {
            Ok(_) => Ok(true),
            Err(Failed::Said(_, Some(1))) => Ok(false),
            Err(failed) => Err(failed),
        }
    }

    /// The complete working copy of a commit, made by git if it is missing.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn tree(&self, id: &str, limit: Limit<'_>) -> Result<PathBuf, Failed> {
        let tree = self.tree_of(id);
        if tree.is_dir() {
            return Ok(tree);
        }
        self.make().map_err(Failed::System)?;
        let (fresh, index) =
            (self.trees().join(format!("{id}.new")), self.trees().join(format!("{id}.index")));
        let _ = fs::remove_dir_all(&fresh);
        let _ = fs::remove_file(&index);
        fs::create_dir(&fresh).map_err(Failed::System)?;
        self.give(&fresh).map_err(Failed::System)?;
        let git = Git::within(&fresh, &self.bare()).by(self.user.as_ref()).index(&index);
        let git =
            git.args(["-c", "core.bare=false", "--git-dir"]).args([self.bare()]).args(["--work-tree", "."]);
        let checked_out = git.args(["read-tree", "--reset", "-u", id]).run(limit);
        let _ = fs::remove_file(&index);
        checked_out?;
        let kept =
            sync_all(&fresh).and_then(|()| fs::rename(&fresh, &tree)).and_then(|()| sync(&self.trees()));
        kept.map_err(Failed::System)?;
        Ok(tree)
    }

    /// The commit in force, if its working copy exists.
    pub fn in_force(&self) -> Option<String> {
        let tree = fs::canonicalize(self.settings.directory.join(CURRENT_LINK)).ok()?;
        Some(tree.file_name()?.to_str()?.to_owned())
    }

    /// The commit that was last in force; its working copy may be missing.
    pub fn linked(&self) -> Option<String> {
        let tree = fs::read_link(self.settings.directory.join(CURRENT_LINK)).ok()?;
        Some(tree.file_name()?.to_str()?.to_owned())
    }

    /// Puts a commit in force for the next start. Its working copy must exist.
    ///
    /// # Errors
    /// The disk's.
    pub fn put_in_force(&self, id: &str) -> io::Result<()> {
        let (link, fresh) =
            (self.settings.directory.join(CURRENT_LINK), self.settings.directory.join("current.new"));
        let _ = fs::remove_file(&fresh);
        symlink(Path::new("trees").join(id), &fresh)?;
        fs::rename(&fresh, &link)?;
        sync(&self.settings.directory)
    }

    /// Deletes all working copies but those of the commits `keep`, and packs the mirror if git finds that due.
    pub fn tidy(&self, keep: &BTreeSet<String>, limit: Limit<'_>) {
        for entry in fs::read_dir(self.trees()).into_iter().flatten().flatten() {
            if !keep.iter().any(|id| *id.as_str() == *entry.file_name()) {
                let path = entry.path();
                let _ = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            }
        }
        // If it fails, the next commit tries again.
        let _ = self
            .git()
            .args(["-c", "gc.auto=6700", "-c", "gc.autoDetach=false", "gc", "--auto", "--quiet"])
            .run(limit);
    }
}

/// Deletes stale locks.
fn unlock(directory: &Path, now: SystemTime) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (path, Ok(about)) = (entry.path(), entry.metadata()) else { continue };
        let age = about.modified().ok().and_then(|since| now.duration_since(since).ok());
        if about.is_dir() && path.file_name().is_some_and(|name| name != "objects") {
            unlock(&path, now);
        } else if path.extension().is_some_and(|end| end == "lock")
            && age.is_some_and(|age| age > LOCK_AGE_MAX)
        {
            let _ = fs::remove_file(&path);
        }
    }
}

/// Syncs a directory and all files below it.
fn sync_all(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_all(&entry.path())?,
            kind if kind.is_file() => File::open(entry.path())?.sync_all()?,
            _ => {}
        }
    }
    sync(directory)
}

/// Syncs the names in a directory.
fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

//! Mirrors the repository that zones come from: a bare mirror, plus a working copy for each commit that may
//! be served.
//!
//! ```text
//! git/mirror.git      bare mirror: the branch as of the last fetch
//! git/trees/<commit>  complete working copy: written as `<commit>.new`, synced, then renamed
//! git/current         symlink to the active working copy, replaced by a rename: a crash leaves the old or the new link
//! ```
//!
//! No lock protects these files. A server writes them while it runs, and at startup before it binds its
//! control socket. `steerdns restore` also writes them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use walkdir::WalkDir;

use super::command::{GitCommand, GitError, GitLimits, GitUser};
use crate::private_dir;
use steerdns_config::server::git::{CURRENT_LINK, GitConfig};

/// The mirror's ref for the followed branch.
const BRANCH_REF: &str = "refs/steerdns/branch";
const SHA256_HEX_LEN: usize = 64;
/// An older lock file was left by a killed git process, because none of our commands runs this long.
const MAX_LOCK_AGE: Duration = Duration::from_mins(15);
/// Substrings of git's error messages that indicate a corrupt repository.
const CORRUPTION_MARKERS: [&str; 6] =
    ["not a git repository", "corrupt", "bad object", "missing blob", "unable to read tree", "is empty"];

/// A local mirror of the configuration repository.
#[derive(Clone, Debug)]
pub struct GitMirror {
    settings: GitConfig,
    /// The user that git runs as, or `None` for the current user.
    user: Option<GitUser>,
}

impl GitMirror {
    /// If `user` is given, git runs as that user, who then owns the directories.
    pub fn new(settings: GitConfig, user: Option<GitUser>) -> GitMirror {
        // Git runs in the mirror's directory, where relative paths would resolve differently.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let repository = match settings.repository.split('/').next().is_some_and(|first| first.contains(':'))
        {
            true => settings.repository.clone(),
            false => absolute(Path::new(&*settings.repository)).to_string_lossy().into(),
        };
        let allowed_signers = settings.allowed_signers.as_deref().map(absolute);
        let directory = absolute(&settings.directory);
        GitMirror { settings: GitConfig { repository, allowed_signers, directory, ..settings }, user }
    }

    pub fn settings(&self) -> &GitConfig {
        &self.settings
    }

    fn bare_repo_dir(&self) -> PathBuf {
        self.settings.directory.join("mirror.git")
    }

    fn working_copies_dir(&self) -> PathBuf {
        self.settings.directory.join("trees")
    }

    pub fn working_copy_path(&self, commit_id: &str) -> PathBuf {
        self.working_copies_dir().join(commit_id)
    }

    fn git_command(&self) -> GitCommand {
        let bare = self.bare_repo_dir();
        GitCommand::new_trusted(&bare, &bare).with_user(self.user.as_ref()).args(["--git-dir", "."])
    }

    /// Creates the mirror's directories with owner-only permissions.
    fn create_directories(&self) -> io::Result<()> {
        for directory in [self.settings.directory.clone(), self.bare_repo_dir(), self.working_copies_dir()] {
            private_dir::create_private_dir(&directory)?;
            self.chown_to_git_user(&directory)?;
        }
        if let Some(user) = &self.user
            && fs::metadata(&self.settings.directory)?.uid() != user.uid
        {
            let directory = self.settings.directory.display();
            return Err(io::Error::other(format!(
                "directory `{directory}` (or its symlink target) is not owned by uid {}",
                user.uid
            )));
        }
        // Root follows symlinks, and their targets may belong to someone else.
        match [self.bare_repo_dir(), self.working_copies_dir()]
            .iter()
            .find(|directory| directory.is_symlink())
        {
            Some(link) => {
                Err(io::Error::other(format!("`{}` must be a directory, but is a symlink", link.display())))
            }
            None => Ok(()),
        }
    }

    /// Makes the user that git runs as the owner of a directory. Does not follow symlinks.
    fn chown_to_git_user(&self, directory: &Path) -> io::Result<()> {
        self.user.as_ref().map_or(Ok(()), |user| lchown(directory, Some(user.uid), Some(user.gid)))
    }

    /// Returns the ID of the branch's newest commit. A corrupt mirror is deleted, so that the next fetch
    /// recreates it.
    pub fn fetch(&self, limits: GitLimits<'_>) -> Result<String, GitError> {
        self.create_directories().map_err(GitError::Io)?;
        let GitConfig { repository, branch, .. } = &self.settings;
        let bare = self.bare_repo_dir();
        // An empty mirror may have the wrong hash format, or the locks of a killed `git init`.
        if !bare.join("HEAD").exists() || matches!(self.branch_tip(limits), Err(GitError::Exited { .. })) {
            self.create_empty_mirror(limits)?;
        }

        remove_stale_locks(&bare, SystemTime::now());
        let refspec = format!("+refs/heads/{branch}:{BRANCH_REF}");
        // Without `--update-shallow`, git succeeds but keeps the old tip if a shallow source lacks commits in between.
        let args = [
            "fetch",
            "--quiet",
            "--no-tags",
            "--no-write-fetch-head",
            "--no-recurse-submodules",
            "--update-shallow",
        ];
        let mut git = self.git_command().args(args);
        // Signed commits need their ancestry, and no ordinary fetch fills the gap once the source has it again.
        if self.settings.require_signature && self.is_shallow() {
            git = git.args(["--unshallow"]);
        }
        let fetched = git.args(["--", &**repository, &refspec]).run(limits);
        let mut tip = fetched.and_then(|_| self.branch_tip(limits));

        if let Err(GitError::Exited { stderr: Some(stderr), .. }) = &tip
            && CORRUPTION_MARKERS.iter().any(|marker| stderr.contains(marker))
            && !self.is_intact(limits)
        {
            let _ = fs::remove_dir_all(&bare);
        }
        // Git has no exit status for a missing branch.
        if let Err(GitError::Exited { stderr: Some(stderr), .. }) = &mut tip
            && stderr.contains("find remote ref")
        {
            stderr.push_str(" (push this branch, or set `branch` in `[git]`)");
        }
        tip
    }

    /// Returns whether the mirror lacks part of the history, because the repository was a shallow clone.
    pub fn is_shallow(&self) -> bool {
        self.bare_repo_dir().join("shallow").exists()
    }

    /// Replaces the mirror with one that has the repository's hash format.
    fn create_empty_mirror(&self, limits: GitLimits<'_>) -> Result<(), GitError> {
        let list_heads = self.git_command().args([
            "ls-remote",
            "--heads",
            "--",
            &self.settings.repository,
            &self.settings.branch,
        ]);
        let is_sha256 = list_heads.run_for_line(limits)?.find('\t') == Some(SHA256_HEX_LEN);
        let format = if is_sha256 { "--object-format=sha256" } else { "--object-format=sha1" };

        let bare = self.bare_repo_dir();
        let _ = fs::remove_dir_all(&bare);
        self.create_directories().map_err(GitError::Io)?;
        let git = GitCommand::new_trusted(&bare, &bare).with_user(self.user.as_ref());
        git.args(["init", "--quiet", "--bare", "--template=", format]).run(limits).map(drop)
    }

    /// Returns the ID of the branch's newest commit as of the last fetch.
    pub fn branch_tip(&self, limits: GitLimits<'_>) -> Result<String, GitError> {
        self.git_command()
            .args(["rev-parse", "--verify", &format!("{BRANCH_REF}^{{commit}}")])
            .run_for_line(limits)
    }

    /// Returns `false` if `git fsck` reports that the mirror is corrupt.
    fn is_intact(&self, limits: GitLimits<'_>) -> bool {
        !matches!(
            self.git_command().args(["fsck", "--connectivity-only"]).run(limits),
            Err(GitError::Exited { .. })
        )
    }

    /// Resolves a full or abbreviated commit ID to the full ID. Fails unless exactly one commit matches.
    pub fn resolve_commit(&self, id_prefix: &str, limits: GitLimits<'_>) -> Result<String, GitError> {
        let is_id = id_prefix.len() >= 4 && id_prefix.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_id {
            let message = format!("invalid commit ID `{id_prefix}`: expected at least 4 hexadecimal digits");
            return Err(GitError::InvalidCommitId(message));
        }
        let found = self
            .git_command()
            .args(["rev-parse", "--verify", "--quiet", &format!("{id_prefix}^{{commit}}")])
            .run_for_line(limits);
        found.map_err(|error| match error {
            GitError::Exited { .. } => {
                let branch = &self.settings.branch;
                GitError::InvalidCommitId(format!(
                    "commit ID `{id_prefix}` is ambiguous or was not found on branch `{branch}`"
                ))
            }
            error => error,
        })
    }

    /// If the settings require a signature, fails unless the commit has a trusted one.
    pub fn verify_signature(&self, commit_id: &str, limits: GitLimits<'_>) -> Result<(), GitError> {
        if !self.settings.require_signature {
            return Ok(());
        }

        let mut git = self.git_command();
        if let Some(file) = &self.settings.allowed_signers {
            if let Err(error) = File::open(file) {
                return Err(GitError::UnverifiedSignature(format!(
                    "cannot read allowed signers file `{}`: {error}",
                    file.display()
                )));
            }
            let mut signers = OsString::from("gpg.ssh.allowedSignersFile=");
            signers.push(file);
            // Trust only the signers in this file, not any OpenPGP keyring.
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

        git.args(["verify-commit", commit_id]).run(limits).map(drop).map_err(|error| match error {
            GitError::Exited { stderr, .. } => {
                // Git prints nothing for an unsigned commit.
                let detail = stderr.map(|stderr| format!(": {stderr}")).unwrap_or_default();
                GitError::UnverifiedSignature(format!("no valid signature from a trusted signer{detail}"))
            }
            error => error,
        })
    }

    /// Returns whether `commit_id` is `ancestor` or one of its descendants.
    pub fn is_descendant(
        &self,
        commit_id: &str,
        ancestor: &str,
        limits: GitLimits<'_>,
    ) -> Result<bool, GitError> {
        match self.git_command().args(["merge-base", "--is-ancestor", ancestor, commit_id]).run(limits) {
            Ok(_) => Ok(true),
            Err(GitError::Exited { status, .. }) if status.code() == Some(1) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the path of a commit's complete working copy, checking it out first if it is missing.
    pub fn check_out(&self, commit_id: &str, limits: GitLimits<'_>) -> Result<PathBuf, GitError> {
        let tree = self.working_copy_path(commit_id);
        if tree.is_dir() {
            return Ok(tree);
        }
        self.create_directories().map_err(GitError::Io)?;
        let temp_path = self.working_copies_dir().join(format!("{commit_id}.new"));
        let index = self.working_copies_dir().join(format!("{commit_id}.index"));
        let _ = fs::remove_dir_all(&temp_path);
        let _ = fs::remove_file(&index);
        let _ = fs::remove_file(index.with_extension("index.lock"));
        fs::create_dir(&temp_path).map_err(GitError::Io)?;
        self.chown_to_git_user(&temp_path).map_err(GitError::Io)?;
        let git = GitCommand::new_trusted(&temp_path, &self.bare_repo_dir())
            .with_user(self.user.as_ref())
            .with_index_file(&index);
        let git = git
            .args(["-c", "core.bare=false", "--git-dir"])
            .args([self.bare_repo_dir()])
            .args(["--work-tree", "."]);
        let checked_out = git.args(["read-tree", "--reset", "-u", commit_id]).run(limits);
        let _ = fs::remove_file(&index);
        checked_out?;
        let persisted = sync_recursively(&temp_path)
            .and_then(|()| fs::rename(&temp_path, &tree))
            .and_then(|()| sync_directory(&self.working_copies_dir()));
        persisted.map_err(GitError::Io)?;
        Ok(tree)
    }

    /// Returns the ID of the active commit (the one whose files are served), if its working copy exists.
    pub fn active_commit(&self) -> Option<String> {
        let tree = fs::canonicalize(self.settings.directory.join(CURRENT_LINK)).ok()?;
        Some(tree.file_name()?.to_str()?.to_owned())
    }

    /// Returns the ID of the commit that was last marked as the one to serve, even if its working copy is
    /// missing.
    pub fn last_active_commit(&self) -> Option<String> {
        let tree = fs::read_link(self.settings.directory.join(CURRENT_LINK)).ok()?;
        Some(tree.file_name()?.to_str()?.to_owned())
    }

    /// Marks a commit as the one to serve at the next start, by atomically replacing the `current` symlink.
    /// Its working copy must exist.
    pub fn set_active_commit(&self, commit_id: &str) -> io::Result<()> {
        let link = self.settings.directory.join(CURRENT_LINK);
        let temp_path = self.settings.directory.join("current.new");
        let _ = fs::remove_file(&temp_path);
        symlink(Path::new("trees").join(commit_id), &temp_path)?;
        fs::rename(&temp_path, &link)?;
        sync_directory(&self.settings.directory)
    }

    /// Deletes all working copies except those of the commits in `retained`, and runs `git gc --auto` on the
    /// mirror.
    pub fn collect_garbage(&self, retained: &BTreeSet<String>, limits: GitLimits<'_>) {
        for entry in fs::read_dir(self.working_copies_dir()).into_iter().flatten().flatten() {
            if !retained.iter().any(|commit_id| *commit_id.as_str() == *entry.file_name()) {
                // Under its commit's name, a half-deleted working copy would pass for a complete one.
                let renamed = entry.path().with_extension("old");
                let path = if fs::rename(entry.path(), &renamed).is_ok() { renamed } else { entry.path() };
                let _ = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            }
        }
        // If this fails, it is retried at the next commit.
        let _ = self
            .git_command()
            .args(["-c", "gc.auto=6700", "-c", "gc.autoDetach=false", "gc", "--auto", "--quiet"])
            .run(limits);
    }
}

/// Recursively deletes git's stale lock files under `directory`.
fn remove_stale_locks(directory: &Path, now: SystemTime) {
    for entry in
        WalkDir::new(directory).into_iter().filter_entry(|entry| entry.file_name() != "objects").flatten()
    {
        let (path, Ok(metadata)) = (entry.path(), entry.metadata()) else { continue };
        // A lock from the future was left before the clock was set back.
        let age =
            metadata.modified().map(|time| now.duration_since(time).unwrap_or_else(|ahead| ahead.duration()));
        if path.extension().is_some_and(|extension| extension == "lock")
            && age.is_ok_and(|age| age > MAX_LOCK_AGE)
        {
            let _ = fs::remove_file(path);
        }
    }
}

/// Flushes a directory and everything under it to disk.
fn sync_recursively(directory: &Path) -> io::Result<()> {
    for entry in WalkDir::new(directory).contents_first(true) {
        let entry = entry?;
        if entry.file_type().is_dir() || entry.file_type().is_file() {
            File::open(entry.path())?.sync_all()?;
        }
    }
    Ok(())
}

/// Flushes a directory's entries to disk.
fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_that_a_running_git_may_hold_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let lock = directory.path().join("branch.lock");
        let now = SystemTime::now();
        let kept = [now - 2 * MAX_LOCK_AGE, now, now + 2 * MAX_LOCK_AGE].map(|modified| {
            File::create(&lock).unwrap().set_modified(modified).unwrap();
            remove_stale_locks(directory.path(), now);
            lock.exists()
        });
        assert_eq!(kept, [false, true, false]);
    }
}

//! Finds the commit of the working tree that contains the configuration.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::command::{GitCommand, GitError, GitLimits, GitUser};
use steerdns_core::authority::plan::input::GitCommit;

/// Returns `None` if `directory` is in no working tree, or that has no commit. The commit counts as modified
/// if a tracked file has changed or if one of `loaded_files` is untracked.
pub fn head_commit<'r>(
    directory: &Path,
    loaded_files: impl Iterator<Item = &'r Path>,
    user: Option<&GitUser>,
    limits: GitLimits<'_>,
) -> Result<Option<GitCommit>, String> {
    let Some(root) = find_root(directory) else { return Ok(None) };
    let describe_error =
        |error: GitError| format!("cannot determine the current commit of `{}`: {error}", root.display());
    let git = || GitCommand::new_trusted(&root, &root).with_user(user);
    let id = match git().args(["rev-parse", "--verify", "--quiet", "HEAD^{commit}"]).run_for_line(limits) {
        // There is no commit yet.
        Err(GitError::Exited { status, .. }) if status.code() == Some(1) => return Ok(None),
        id => id.map_err(describe_error)?,
    };
    let status = ["status", "--porcelain=v1", "-z", "--no-renames", "--untracked-files=all"];
    let status = git().args(status).run(limits).map_err(describe_error)?;
    let (untracked, changed): (Vec<&[u8]>, Vec<&[u8]>) = status
        .split(|byte| *byte == 0)
        .filter(|entry| !entry.is_empty())
        .partition(|entry| entry.starts_with(b"?? "));
    let is_modified = !changed.is_empty()
        || !untracked.is_empty() && {
            let loaded_files: HashSet<PathBuf> =
                loaded_files.filter_map(|path| fs::canonicalize(path).ok()).collect();
            untracked.iter().any(|entry| loaded_files.contains(&root.join(OsStr::from_bytes(&entry[3..]))))
        };
    Ok(Some(GitCommit { id: id.into(), is_modified }))
}

pub fn find_root(directory: &Path) -> Option<PathBuf> {
    let canonical = fs::canonicalize(directory).ok()?;
    canonical.ancestors().find(|ancestor| ancestor.join(".git").exists()).map(Path::to_owned)
}

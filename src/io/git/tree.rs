//! The commit of the working tree that the files are in.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::run::{Failed, Git, Limit, User};
use crate::serving::plan::input::GitCommit;

/// The commit of the working tree around a directory, if there is one; git runs as `user`. The commit counts as modified if one of its
/// files differs, or if a file that was `read` does not belong to it.
///
/// # Errors
/// A sentence: git cannot read the working tree.
pub fn commit<'r>(
    directory: &Path,
    read: impl Iterator<Item = &'r Path>,
    user: Option<&User>,
    limit: Limit<'_>,
) -> Result<Option<GitCommit>, String> {
    let Some(top) = top(directory) else { return Ok(None) };
    let of_top = |failed: Failed| format!("the commit of `{}` is not known: {failed}", top.display());
    let git = || Git::within(&top, &top).by(user);
    let id = match git().args(["rev-parse", "--verify", "--quiet", "HEAD^{commit}"]).line(limit) {
        // There is no commit yet.
        Err(Failed::Said(_, Some(1))) => return Ok(None),
        id => id.map_err(of_top)?,
    };
    let status = ["status", "--porcelain=v1", "-z", "--no-renames", "--untracked-files=all"];
    let status = git().args(status).run(limit).map_err(of_top)?;
    let (strange, changed): (Vec<&[u8]>, Vec<&[u8]>) = status
        .split(|octet| *octet == 0)
        .filter(|entry| !entry.is_empty())
        .partition(|entry| entry.starts_with(b"?? "));
    let is_modified = !changed.is_empty()
        || !strange.is_empty() && {
            let read: HashSet<PathBuf> = read.filter_map(|path| fs::canonicalize(path).ok()).collect();
            strange.iter().any(|entry| read.contains(&top.join(OsStr::from_bytes(&entry[3..]))))
        };
    Ok(Some(GitCommit { id: id.into(), is_modified }))
}

/// The top of the working tree around a directory.
pub fn top(directory: &Path) -> Option<PathBuf> {
    let real = fs::canonicalize(directory).ok()?;
    real.ancestors().find(|above| above.join(".git").exists()).map(Path::to_owned)
}

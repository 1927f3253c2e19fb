//! Reads the files of a git revision as if they were on disk, by running `git`.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use steerdns_io::git::command::{GitCommand, GitError, GitLimits, GitProcess};
use steerdns_io::git::worktree;
use steerdns_io::load::disk::{list_files, read_file};

/// The start of git's error message for a repository whose owner it does not trust.
const DUBIOUS_OWNERSHIP: &str = "detected dubious ownership";
const GIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A read-only view of one commit in a git repository.
pub(crate) struct GitRevision {
    root: PathBuf,
    commit: String,
    /// A running `git cat-file` process, which prints objects on request.
    cat_file: RefCell<GitProcess>,
}

impl GitRevision {
    /// Opens the revision `name` in the repository that contains `directory`.
    pub(crate) fn open(directory: &Path, name: &str) -> Result<GitRevision, String> {
        let root = worktree::find_root(directory).ok_or_else(|| {
            format!(
                "`{name}` is not a directory, and no Git repository was found; pass two directories to \
                 compare"
            )
        })?;
        let revision = format!("{name}^{{commit}}");
        let args = ["rev-parse", "--verify", "--quiet", "--end-of-options", &revision];
        let commit = run_git(&root, &args).map_err(|error| match error {
            GitError::Exited { stderr: Some(stderr), .. } if stderr.starts_with(DUBIOUS_OWNERSHIP) => {
                let root = root.display();
                format!(
                    "the repository `{root}` is owned by another user, and its Git configuration could run \
                     arbitrary commands; if you trust that user, run \
                     `git config --global --add safe.directory {root}`"
                )
            }
            GitError::Exited { .. } => unknown_revision_error(&root, name),
            error => error.to_string(),
        })?;
        let cat_file =
            GitCommand::new(&root).args(["cat-file", "--batch", "--follow-symlinks"]).spawn_piped();
        let cat_file = RefCell::new(cat_file.map_err(|error| error.to_string())?);
        let commit = String::from_utf8_lossy(&commit).trim().to_owned();
        Ok(GitRevision { root, commit, cat_file })
    }

    pub(crate) fn short_id(&self) -> &str {
        self.commit.get(..12).unwrap_or(&self.commit)
    }

    /// Reads a file from the commit. Files that are outside the repository or ignored by it are read from
    /// disk.
    pub(crate) fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let Some(repo_path) = self.relative_path(path) else { return read_file(path) };
        match self.lookup_path(&repo_path)? {
            Some(object) if object.kind == EXTERNAL_SYMLINK => read_file(&object.symlink_target(&self.root)),
            Some(GitObject { kind, content, .. }) if kind == "blob" => Ok(content),
            _ if self.is_ignored(&repo_path) => read_file(path),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Returns the object at `repo_path` in the commit, following symlinks.
    fn lookup_path(&self, repo_path: &str) -> io::Result<Option<GitObject>> {
        read_object(&mut self.cat_file.borrow_mut(), &format!("{}:{repo_path}", self.commit))
    }

    pub(crate) fn list_dir(&self, directory: &Path) -> io::Result<Vec<String>> {
        let Some(repo_path) = self.relative_path(directory) else { return list_files(directory) };
        let tree = self.lookup_path(&repo_path)?.ok_or(io::ErrorKind::NotFound)?;
        if tree.kind == EXTERNAL_SYMLINK {
            return list_files(&tree.symlink_target(&self.root));
        }
        let listing = run_git(&self.root, &["ls-tree", "-z", &tree.id]);
        let listing = listing.map_err(|_| io::Error::from(io::ErrorKind::NotFound))?;
        // `mode type object<TAB>name`. steerdns reads no file whose name is not UTF-8.
        let rows =
            listing.split(|byte| *byte == 0).filter_map(|row| str::from_utf8(row).ok()?.split_once('\t'));
        Ok(rows
            .filter(|(metadata, _)| metadata.contains(" blob "))
            .map(|(_, name)| name.to_owned())
            .collect())
    }

    /// Returns `path` relative to the repository root, or `None` if it is outside. Symlinks are resolved on
    /// disk up to the repository, and as the commit has them inside it.
    fn relative_path(&self, path: &Path) -> Option<String> {
        let mut normalized = PathBuf::new();
        for part in path.components() {
            match part {
                Component::ParentDir => _ = normalized.pop(),
                Component::CurDir => {}
                part => normalized.push(part),
            }
        }
        let mut ancestors: Vec<&Path> = normalized.ancestors().collect();
        ancestors.reverse();
        ancestors.into_iter().find_map(|ancestor| {
            let resolved = fs::canonicalize(ancestor).ok()?.strip_prefix(&self.root).ok()?.to_owned();
            // Avoid a trailing slash, which git would treat as a different name.
            let repo_path: PathBuf =
                resolved.components().chain(normalized.strip_prefix(ancestor).ok()?.components()).collect();
            repo_path.to_str().map(str::to_owned)
        })
    }

    /// Returns `false` if Git fails.
    fn is_ignored(&self, repo_path: &str) -> bool {
        run_git(&self.root, &["check-ignore", "--quiet", "--", repo_path]).is_ok()
    }
}

/// Formats the error for a name that is not a commit, with a hint if a CI checkout omitted the commit.
fn unknown_revision_error(root: &Path, name: &str) -> String {
    let message = format!("`{name}` is neither a directory nor a commit in {}", root.display());
    let remote = format!("refs/remotes/origin/{name}");
    if run_git(root, &["show-ref", "--verify", "--quiet", &remote]).is_ok() {
        return format!("{message}; did you mean `origin/{name}`?");
    }
    match run_git(root, &["rev-parse", "--is-shallow-repository"]) {
        Ok(output) if output.starts_with(b"true") => format!(
            "{message}, which is a shallow clone; fetch the full history with `git fetch --unshallow \
             origin '+refs/heads/*:refs/remotes/origin/*'`, or set `fetch-depth: 0` in GitHub Actions or \
             `GIT_DEPTH: 0` in GitLab CI"
        ),
        _ => message,
    }
}

/// The object type that git prints for a symlink that points outside the commit.
const EXTERNAL_SYMLINK: &str = "symlink";

struct GitObject {
    id: String,
    /// `blob`, `tree`, or [`EXTERNAL_SYMLINK`].
    kind: String,
    content: Vec<u8>,
}

impl GitObject {
    /// Returns the target of a symlink that points outside the commit. git prints it relative to the working
    /// tree's `root`.
    fn symlink_target(&self, root: &Path) -> PathBuf {
        root.join(OsStr::from_bytes(&self.content))
    }
}

/// Reads the object called `name` from `git cat-file`. Returns `None` if there is none.
fn read_object(cat_file: &mut GitProcess, name: &str) -> io::Result<Option<GitObject>> {
    if name.contains('\n') {
        return Ok(None);
    }
    writeln!(cat_file.stdin, "{name}")?;
    cat_file.stdin.flush()?;
    let mut header = String::new();
    cat_file.stdout.read_line(&mut header)?;
    // `<object> blob <size>` and the content; or `<name> missing`; or `symlink <size>` and the link's target.
    let fields: Vec<&str> = header.split_whitespace().collect();
    let (id, kind, size) = match *fields.as_slice() {
        [id, kind, size] => (id, kind, size.parse::<u64>().ok()),
        [status, size] => ("", status, size.parse().ok()),
        _ => ("", "", None),
    };
    let Some(size) = size else { return Ok(None) };
    if header.trim_end().ends_with(" missing") {
        return Ok(None);
    }
    let mut content = Vec::new();
    let read = (&mut cat_file.stdout).take(size + 1).read_to_end(&mut content)?;
    if read as u64 != size + 1 {
        return Err(io::Error::other("unexpected end of output from `git cat-file`"));
    }
    content.pop();
    Ok((!id.is_empty() || kind == EXTERNAL_SYMLINK).then(|| GitObject {
        id: id.into(),
        kind: kind.into(),
        content,
    }))
}

fn run_git(root: &Path, arguments: &[&str]) -> Result<Vec<u8>, GitError> {
    let stop = AtomicBool::new(false);
    GitCommand::new(root).args(arguments).run(GitLimits { timeout: GIT_TIMEOUT, cancel: &stop })
}

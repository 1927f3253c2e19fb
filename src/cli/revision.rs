//! The files of a git revision, read by the program `git` as if they were on the disk.
#![allow(clippy::disallowed_methods)] // A shell: files outside the repository are read from the disk.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::io::git::command::{GitCommand, GitError, GitLimits, GitProcess};
use crate::io::git::worktree;
use crate::io::load::disk::{list_files, read_file};

/// How git's error begins for a repository whose owner it does not trust.
const DUBIOUS: &str = "detected dubious ownership";
/// How long one run of git may take.
const WITHIN: Duration = Duration::from_secs(60);

/// A commit of the repository around a directory.
pub(super) struct Revision {
    root: PathBuf,
    commit: String,
    /// A running `git cat-file`, which prints object by object.
    objects: RefCell<GitProcess>,
}

impl Revision {
    /// The commit that `name` names in the repository around `directory`.
    ///
    /// # Errors
    /// There is no repository, no such commit, or no `git`.
    pub(super) fn open(directory: &Path, name: &str) -> Result<Revision, String> {
        let root = worktree::find_root(directory)
            .ok_or_else(|| format!("`{name}` is no directory, and here is no git repository"))?;
        let revision = format!("{name}^{{commit}}");
        let words = ["rev-parse", "--verify", "--quiet", "--end-of-options", &revision];
        let commit = git(&root, &words).map_err(|failed| match failed {
            GitError::Exited(words, _) if words.starts_with(DUBIOUS) => {
                let root = root.display();
                format!(
                    "`{root}` belongs to another user, and git runs commands that its settings name: if you trust that user, \
                     `git config --global --add safe.directory {root}`"
                )
            }
            GitError::Exited(..) => unknown(&root, name),
            failed => failed.to_string(),
        })?;
        let objects = GitCommand::new(&root).args(["cat-file", "--batch", "--follow-symlinks"]).spawn_piped();
        let objects = RefCell::new(objects.map_err(|failed| failed.to_string())?);
        let commit = String::from_utf8_lossy(&commit).trim().to_owned();
        Ok(Revision { root, commit, objects })
    }

    /// The abbreviated commit ID.
    pub(super) fn shown(&self) -> &str {
        self.commit.get(..12).unwrap_or(&self.commit)
    }

    /// Reads a file of the commit. Files outside the repository, and those that it ignores, are read from the disk.
    pub(super) fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let Some(within) = self.within(path) else { return read_file(path) };
        match self.object(&within)? {
            Some(object) if object.kind == OUTSIDE => read_file(&object.target(&self.root)),
            Some(Object { kind, content, .. }) if kind == "blob" => Ok(content),
            _ if self.is_ignored(&within) => read_file(path),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The object at a path of the commit, after its symbolic links.
    fn object(&self, within: &str) -> io::Result<Option<Object>> {
        object(&mut self.objects.borrow_mut(), &format!("{}:{within}", self.commit))
    }

    /// The names of the files of a directory of the commit.
    pub(super) fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        let Some(within) = self.within(directory) else { return list_files(directory) };
        let tree = self.object(&within)?.ok_or(io::ErrorKind::NotFound)?;
        if tree.kind == OUTSIDE {
            return list_files(&tree.target(&self.root));
        }
        let listed = git(&self.root, &["ls-tree", "-z", &tree.id]);
        let listed = listed.map_err(|_| io::Error::from(io::ErrorKind::NotFound))?;
        // `mode type object<TAB>name`. steerdns reads no file whose name is not UTF-8.
        let rows =
            listed.split(|octet| *octet == 0).filter_map(|row| str::from_utf8(row).ok()?.split_once('\t'));
        Ok(rows.filter(|(about, _)| about.contains(" blob ")).map(|(_, name)| name.to_owned()).collect())
    }

    /// A path relative to the top of the repository; `None`: outside. Symbolic links on the disk are followed up to the repository, and
    /// those within it as the commit has them.
    fn within(&self, path: &Path) -> Option<String> {
        let mut plain = PathBuf::new();
        for part in path.components() {
            match part {
                Component::ParentDir => _ = plain.pop(),
                Component::CurDir => {}
                part => plain.push(part),
            }
        }
        let mut above: Vec<&Path> = plain.ancestors().collect();
        above.reverse();
        above.into_iter().find_map(|above| {
            let top = fs::canonicalize(above).ok()?.strip_prefix(&self.root).ok()?.to_owned();
            // Without a slash at its end, which would be another name to git.
            let within: PathBuf =
                top.components().chain(plain.strip_prefix(above).ok()?.components()).collect();
            within.to_str().map(str::to_owned)
        })
    }

    fn is_ignored(&self, within: &str) -> bool {
        git(&self.root, &["check-ignore", "--quiet", "--", within]).is_ok()
    }
}

/// The error for a name that is no commit of the repository, with the remedy if the checkout of a CI job left the commit out.
fn unknown(root: &Path, name: &str) -> String {
    let what = format!("`{name}` is neither a directory nor a commit of {}", root.display());
    let remote = format!("refs/remotes/origin/{name}");
    if git(root, &["show-ref", "--verify", "--quiet", &remote]).is_ok() {
        return format!("{what} (there is an `origin/{name}`)");
    }
    match git(root, &["rev-parse", "--is-shallow-repository"]) {
        Ok(said) if said.starts_with(b"true") => format!(
            "{what}, which is a shallow clone: fetch the history with \
             `git fetch --unshallow origin '+refs/heads/*:refs/remotes/origin/*'`, or check out with `fetch-depth: 0` (GitHub) or \
             `GIT_DEPTH: 0` (GitLab)"
        ),
        _ => what,
    }
}

/// The kind that git prints for a symbolic link out of the commit.
const OUTSIDE: &str = "symlink";

/// An object of the repository.
struct Object {
    id: String,
    /// `blob`, `tree`, or [`OUTSIDE`].
    kind: String,
    content: Vec<u8>,
}

impl Object {
    /// The target of a link out of the commit, which git prints relative to the top of the working tree.
    fn target(&self, root: &Path) -> PathBuf {
        root.join(OsStr::from_bytes(&self.content))
    }
}

/// Reads the object of a name; `None`: there is none.
fn object(talk: &mut GitProcess, name: &str) -> io::Result<Option<Object>> {
    if name.contains('\n') {
        return Ok(None);
    }
    writeln!(talk.stdin, "{name}")?;
    talk.stdin.flush()?;
    let mut head = String::new();
    talk.stdout.read_line(&mut head)?;
    // `<object> blob <octets>`, then the octets; or `<name> missing`, or `symlink <octets>` and the octets of its target.
    let words: Vec<&str> = head.split_whitespace().collect();
    let (id, kind, octets) = match *words.as_slice() {
        [id, kind, octets] => (id, kind, octets.parse::<u64>().ok()),
        [why, octets] => ("", why, octets.parse().ok()),
        _ => ("", "", None),
    };
    let Some(octets) = octets.filter(|_| !head.trim_end().ends_with(" missing")) else { return Ok(None) };
    let mut content = Vec::new();
    let read = (&mut talk.stdout).take(octets + 1).read_to_end(&mut content)?;
    if read as u64 != octets + 1 {
        return Err(io::Error::other("git ended early"));
    }
    content.pop();
    Ok((!id.is_empty() || kind == OUTSIDE).then(|| Object { id: id.into(), kind: kind.into(), content }))
}

/// Runs git in a repository, and gives its output.
fn git(root: &Path, arguments: &[&str]) -> Result<Vec<u8>, GitError> {
    let stop = AtomicBool::new(false);
    GitCommand::new(root).args(arguments).run(GitLimits { timeout: WITHIN, cancel: &stop })
}

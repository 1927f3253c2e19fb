//! One run of git, with a time limit.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::base::lock::lock_ignore_poison;
use crate::base::processes::ProcessGroupGuard;

/// The most octets that are read of each output; more ends the run.
const OUTPUT_MAX: usize = 16 << 20;
/// How long to wait for the rest of the output after git has ended.
const REST_WITHIN: Duration = Duration::from_secs(5);
/// How often a run looks at [`Limit::stop`].
const LOOK: Duration = Duration::from_millis(100);
/// Settings that override those of a repository: no hooks, no daemons, no housekeeping in the background.
const SETTINGS: [&str; 6] = [
    "core.hooksPath=/dev/null",
    "core.fsmonitor=false",
    "gc.auto=0",
    "maintenance.auto=false",
    "advice.detachedHead=false",
    "credential.interactive=false",
];
/// Prefixes of environment variables that git may see. Other `GIT_` variables would concern another repository.
const PASSED: [&str; 6] = ["GIT_SSH", "GIT_SSL", "GIT_CONFIG", "GIT_PROXY", "GIT_HTTP", "GIT_ASKPASS"];

/// What ends a run early.
#[derive(Clone, Copy, Debug)]
pub struct Limit<'a> {
    /// The most time that the run may take.
    pub within: Duration,
    /// Set by another thread to end the run early, e.g. for a rollback.
    pub stop: &'a AtomicBool,
}

/// Why a run of git failed.
#[derive(Debug)]
pub enum Failed {
    /// `git` is not installed.
    Missing,
    /// Git took too long, and was killed.
    Late(Duration),
    /// [`Limit::stop`] ended git.
    Stopped,
    /// Git's own error, and its exit status.
    Said(String, Option<i32>),
    /// The system could not run git.
    System(io::Error),
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failed::Missing => f.write_str("there is no `git` on this machine"),
            Failed::Late(within) => write!(f, "git did not end within {} s", within.as_secs()),
            Failed::Stopped => f.write_str("git was interrupted"),
            Failed::Said(words, _) => f.write_str(words),
            Failed::System(error) => write!(f, "git cannot be run: {error}"),
        }
    }
}

/// The user that git runs as: the one that the server becomes when it gives up root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user ID.
    pub uid: u32,
    /// The group ID.
    pub gid: u32,
    /// The home directory, with settings and keys.
    pub home: PathBuf,
}

/// A git command that is not started yet.
#[derive(Debug)]
pub struct Git(Command);

impl Git {
    /// Runs git in a directory of any owner; `safe` is the top of its working tree, or its bare repository. Git runs commands that the
    /// repository's settings name: so whoever owns the repository can run any command as the user that git runs as.
    pub fn within(directory: &Path, safe: &Path) -> Git {
        let mut trusted = OsString::from("safe.directory=");
        trusted.push(safe);
        Git::at(directory).args([OsString::from("-c"), trusted])
    }

    /// Runs git in a directory, if git itself trusts its owner.
    pub fn at(directory: &Path) -> Git {
        let mut command = Command::new("git");
        command.arg("-C").arg(directory);
        SETTINGS.iter().for_each(|setting| _ = command.args(["-c", setting]));
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("GIT_") && !PASSED.iter().any(|passed| text.starts_with(passed)) {
                command.env_remove(&name);
            }
        }
        command.env("LC_ALL", "C").env("GIT_TERMINAL_PROMPT", "0").env("GIT_OPTIONAL_LOCKS", "0");
        // An ssh that asks a question fails instead of waiting.
        command.env("SSH_ASKPASS", "/bin/false").env("SSH_ASKPASS_REQUIRE", "force");
        Git(command)
    }

    /// Runs git as another user, if one is given.
    pub fn by(mut self, user: Option<&User>) -> Git {
        if let Some(User { uid, gid, home }) = user {
            self.0.uid(*uid).gid(*gid).env("HOME", home).env_remove("XDG_CONFIG_HOME");
        }
        self
    }

    /// Gives git an index file of its own.
    pub fn index(mut self, path: &Path) -> Git {
        self.0.env("GIT_INDEX_FILE", path);
        self
    }

    /// Adds arguments.
    pub fn args(mut self, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Git {
        self.0.args(words);
        self
    }

    /// Runs git to its end, and gives its output.
    ///
    /// # Errors
    /// Git failed, or was ended early.
    pub fn run(mut self, limit: Limit<'_>) -> Result<Vec<u8>, Failed> {
        // A process group of its own, so that its children (ssh, helpers) end with it.
        self.0.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = self.0.spawn().map_err(not_run)?;
        let group = ProcessGroupGuard::from_leader(Some(child.id()));
        let (done, ended) = mpsc::channel();
        thread::spawn(move || done.send(finish(child)));
        let until = Instant::now() + limit.within;
        let (status, output, words) = loop {
            match ended.recv_timeout(LOOK) {
                Ok(finished) => break finished.map_err(Failed::System)?,
                Err(_) if limit.stop.load(Ordering::Relaxed) => return Err(Failed::Stopped),
                Err(RecvTimeoutError::Timeout) if Instant::now() < until => {}
                Err(_) => return Err(Failed::Late(limit.within)),
            }
        };
        drop(group);
        match status.success() {
            true => Ok(output),
            false => Err(Failed::Said(error_line(&words, status), status.code())),
        }
    }

    /// Starts git with pipes in both directions; dropping the [`Talk`] ends it.
    ///
    /// # Errors
    /// Git cannot be started.
    pub fn talk(mut self) -> Result<Talk, Failed> {
        self.0.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = self.0.spawn().map_err(not_run)?;
        let group = ProcessGroupGuard::from_leader(Some(child.id()));
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (questions, answers) = pipes.ok_or_else(|| Failed::System(io::ErrorKind::BrokenPipe.into()))?;
        Ok(Talk { questions, answers: BufReader::new(answers), child, group: Some(group) })
    }

    /// Runs git, and gives its output as a line of text.
    ///
    /// # Errors
    /// Those of [`run`](Git::run).
    pub fn line(self, limit: Limit<'_>) -> Result<String, Failed> {
        self.run(limit).map(|output| String::from_utf8_lossy(&output).trim_end().to_owned())
    }
}

fn not_run(error: io::Error) -> Failed {
    match error.kind() {
        io::ErrorKind::NotFound => Failed::Missing,
        _ => Failed::System(error),
    }
}

/// A running git with pipes in both directions.
#[derive(Debug)]
pub struct Talk {
    /// Git's standard input.
    pub questions: ChildStdin,
    /// Git's standard output.
    pub answers: BufReader<ChildStdout>,
    child: Child,
    group: Option<ProcessGroupGuard>,
}

impl Drop for Talk {
    fn drop(&mut self) {
        // The group is killed before `wait`: until then, no other process can get its ID.
        drop(self.group.take());
        let _ = self.child.wait();
    }
}

/// Waits for the end of git, and gives its exit status and both outputs.
fn finish(mut child: Child) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let (output, words) = (child.stdout.take().map(Gathered::of), child.stderr.take().map(Gathered::of));
    let status = child.wait()?;
    let taken = |gathered: Option<Gathered>| gathered.map(Gathered::taken).unwrap_or_default();
    Ok((status, taken(output), taken(words)))
}

/// An output that a thread reads as it comes.
struct Gathered {
    octets: Arc<Mutex<Vec<u8>>>,
    /// Closed at the end of the output.
    all: mpsc::Receiver<()>,
}

impl Gathered {
    fn of(mut from: impl Read + Send + 'static) -> Gathered {
        let (reading, all) = mpsc::channel::<()>();
        let octets = Arc::<Mutex<Vec<u8>>>::default();
        let gathered = Gathered { octets: Arc::clone(&octets), all };
        thread::spawn(move || {
            let mut part = [0; 1 << 14];
            while let Ok(count @ 1..) = from.read(&mut part) {
                let mut octets = lock_ignore_poison(&octets);
                octets.extend_from_slice(&part[..count]);
                if octets.len() > OUTPUT_MAX {
                    break;
                }
            }
            drop(reading);
        });
        gathered
    }

    /// The whole output; or what is there after a while, if a process that outlives the run (a shared ssh) holds the pipe open.
    fn taken(self) -> Vec<u8> {
        let _ = self.all.recv_timeout(REST_WITHIN);
        std::mem::take(&mut lock_ignore_poison(&self.octets))
    }
}

/// Git's error as one line: the first `fatal:` or `error:`, else the last line.
fn error_line(words: &[u8], status: ExitStatus) -> String {
    let words = String::from_utf8_lossy(words);
    let lines = || words.lines().map(str::trim).filter(|line| !line.is_empty());
    let errors = lines().filter_map(|line| line.strip_prefix("fatal: ").or(line.strip_prefix("error: ")));
    let line = errors.chain(lines().rev()).next().map(str::to_owned);
    let line = line.unwrap_or_else(|| format!("git ends with {status}"));
    line.chars().map(|character| if character.is_control() { ' ' } else { character }).take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_too_long_is_ended_with_all_that_it_started() {
        let directory = tempfile::tempdir().unwrap();
        let (stop, mark) = (AtomicBool::new(false), directory.path().join("pid"));
        let alias = format!("alias.long=!sleep 600 & echo $! >{}; sleep 600", mark.display());
        let git = |within| {
            let git = Git::within(directory.path(), directory.path()).args(["-c", &alias, "long"]);
            git.run(Limit { within, stop: &stop })
        };
        let failed = git(Duration::from_secs(4)).unwrap_err();
        assert_eq!(failed.to_string(), "git did not end within 4 s");
        let pid = std::fs::read_to_string(&mark).unwrap();
        let state = || std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
        // The killed process stays a zombie until its new parent, e.g. init, has reaped it.
        let is_gone =
            || state().rsplit(')').next().is_none_or(|rest| rest.is_empty() || rest.starts_with(" Z"));
        while !is_gone() {
            thread::yield_now();
        }
        stop.store(true, Ordering::Relaxed);
        assert_eq!(git(Duration::from_secs(600)).unwrap_err().to_string(), "git was interrupted");
    }

    #[test]
    fn a_failure_is_one_line_of_its_words() {
        let directory = tempfile::tempdir().unwrap();
        let stop = AtomicBool::new(false);
        let git = Git::within(directory.path(), directory.path()).args(["rev-parse", "HEAD"]);
        let failed = git.run(Limit { within: Duration::from_secs(10), stop: &stop }).unwrap_err();
        let words = failed.to_string();
        assert!(words.starts_with("not a git repository") && !words.contains('\n'), "{words}");
    }
}

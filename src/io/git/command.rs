//! Runs a git command with a timeout.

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

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::processes::ProcessGroupGuard;
use steerdns_core::base::text::to_single_line;

/// The most that is read from stdout and from stderr. More output aborts the command.
const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// The length of an error message that still fits into an alert.
const MAX_ERROR_CHARS: usize = 300;
/// How long to wait for remaining output after git has exited.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a running command checks [`GitLimits::cancel`].
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Settings that override the repository's own: no hooks, no daemons, no background maintenance.
const CONFIG_OVERRIDES: [&str; 6] = [
    "core.hooksPath=/dev/null",
    "core.fsmonitor=false",
    "gc.auto=0",
    "maintenance.auto=false",
    "advice.detachedHead=false",
    "credential.interactive=false",
];
/// Prefixes of the `GIT_` environment variables that are passed to git. The others would refer to a different
/// repository.
const ALLOWED_ENV_PREFIXES: [&str; 6] =
    ["GIT_SSH", "GIT_SSL", "GIT_CONFIG", "GIT_PROXY", "GIT_HTTP", "GIT_ASKPASS"];

/// The timeout and cancellation flag of a git command.
#[derive(Clone, Copy, Debug)]
pub struct GitLimits<'a> {
    pub timeout: Duration,
    /// Set by another thread to cancel the command, for example for a rollback.
    pub cancel: &'a AtomicBool,
}

#[derive(Debug, derive_more::Display)]
pub enum GitError {
    #[display("`git` is not installed or not in PATH")]
    NotInstalled,
    /// Git exceeded this timeout and was killed.
    #[display("git timed out after {}s", _0.as_secs())]
    TimedOut(Duration),
    /// Git was canceled through [`GitLimits::cancel`].
    #[display("the git command was canceled")]
    Canceled,
    #[display("{}", stderr.clone().unwrap_or_else(|| format!("git failed ({status})")))]
    Exited {
        /// The most relevant line of git's standard error, or `None` if git printed nothing.
        stderr: Option<String>,
        status: ExitStatus,
    },
    /// A commit ID is malformed, unknown or ambiguous. Holds the message.
    InvalidCommitId(String),
    /// A commit's signature is missing, untrusted or cannot be verified. Holds the message.
    UnverifiedSignature(String),
    #[display("git operation failed: {_0}")]
    Io(io::Error),
}

impl std::error::Error for GitError {}

/// The user that git runs as: the one that the server switches to when it drops root privileges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GitUser {
    pub uid: u32,
    pub gid: u32,
    /// The home directory, which holds the user's git settings and keys.
    pub home: PathBuf,
}

#[derive(Debug)]
pub struct GitCommand(Command);

impl GitCommand {
    /// Creates a command that runs in `directory` regardless of its owner. `safe_dir` is the root of its
    /// working tree, or its bare repository. Git runs commands named in the repository's settings, so the
    /// repository's owner can run any command as the user that git runs as.
    pub(crate) fn new_trusted(directory: &Path, safe_dir: &Path) -> GitCommand {
        let mut trusted = OsString::from("safe.directory=");
        trusted.push(safe_dir);
        GitCommand::new(directory).args([OsString::from("-c"), trusted])
    }

    /// Creates a command that runs in `directory`, subject to git's own ownership check.
    pub fn new(directory: &Path) -> GitCommand {
        let mut command = Command::new("git");
        command.arg("-C").arg(directory);
        CONFIG_OVERRIDES.iter().for_each(|setting| _ = command.args(["-c", setting]));
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("GIT_") && !ALLOWED_ENV_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
            {
                command.env_remove(&name);
            }
        }
        command.env("LC_ALL", "C").env("GIT_TERMINAL_PROMPT", "0").env("GIT_OPTIONAL_LOCKS", "0");
        // Make ssh fail instead of waiting at a prompt.
        command.env("SSH_ASKPASS", "/bin/false").env("SSH_ASKPASS_REQUIRE", "force");
        GitCommand(command)
    }

    pub(crate) fn with_user(mut self, user: Option<&GitUser>) -> GitCommand {
        if let Some(GitUser { uid, gid, home }) = user {
            self.0.uid(*uid).gid(*gid).env("HOME", home).env_remove("XDG_CONFIG_HOME");
        }
        self
    }

    pub(crate) fn with_index_file(mut self, path: &Path) -> GitCommand {
        self.0.env("GIT_INDEX_FILE", path);
        self
    }

    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> GitCommand {
        self.0.args(args);
        self
    }

    /// Runs git to completion and returns its standard output.
    pub fn run(mut self, limits: GitLimits<'_>) -> Result<Vec<u8>, GitError> {
        // Use a separate process group, so that git's children (ssh, helpers) are killed with it.
        self.0.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = self.0.spawn().map_err(classify_spawn_error)?;
        let group = ProcessGroupGuard::from_leader(Some(child.id()));
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(wait_with_output(child)));
        let deadline = Instant::now() + limits.timeout;
        let (status, output, stderr) = loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(finished) => break finished.map_err(GitError::Io)?,
                Err(_) if limits.cancel.load(Ordering::Relaxed) => return Err(GitError::Canceled),
                Err(RecvTimeoutError::Timeout) if Instant::now() < deadline => {}
                Err(_) => return Err(GitError::TimedOut(limits.timeout)),
            }
        };
        drop(group);
        match status.success() {
            true => Ok(output),
            false => Err(GitError::Exited { stderr: extract_error_line(&stderr), status }),
        }
    }

    /// Dropping the [`GitProcess`] kills git.
    pub fn spawn_piped(mut self) -> Result<GitProcess, GitError> {
        self.0.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = self.0.spawn().map_err(classify_spawn_error)?;
        let group = ProcessGroupGuard::from_leader(Some(child.id()));
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (stdin, stdout) = pipes.ok_or_else(|| GitError::Io(io::ErrorKind::BrokenPipe.into()))?;
        Ok(GitProcess { stdin, stdout: BufReader::new(stdout), child, group: Some(group) })
    }

    /// Returns git's standard output as text, without trailing whitespace.
    pub(crate) fn run_for_line(self, limits: GitLimits<'_>) -> Result<String, GitError> {
        self.run(limits).map(|output| String::from_utf8_lossy(&output).trim_end().to_owned())
    }
}

/// Distinguishes a missing `git` program from other failures to start it.
fn classify_spawn_error(error: io::Error) -> GitError {
    match error.kind() {
        io::ErrorKind::NotFound => GitError::NotInstalled,
        _ => GitError::Io(error),
    }
}

/// A running git process with stdin and stdout piped.
#[derive(Debug)]
pub struct GitProcess {
    pub stdin: ChildStdin,
    pub stdout: BufReader<ChildStdout>,
    child: Child,
    group: Option<ProcessGroupGuard>,
}

impl Drop for GitProcess {
    /// Kills git's process group and waits for git to exit.
    fn drop(&mut self) {
        // Kill the group before `wait`: until then, no other process can reuse its ID.
        drop(self.group.take());
        let _ = self.child.wait();
    }
}

/// Waits for git to exit and returns its exit status, stdout and stderr.
fn wait_with_output(mut child: Child) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let stdout = child.stdout.take().map(OutputCollector::spawn);
    let stderr = child.stderr.take().map(OutputCollector::spawn);
    let status = child.wait()?;
    let collect = |collector: Option<OutputCollector>| collector.map_or_default(OutputCollector::into_output);
    Ok((status, collect(stdout), collect(stderr)))
}

/// Collects the output of a pipe on a background thread.
struct OutputCollector {
    buffer: Arc<Mutex<Vec<u8>>>,
    /// Closed at the end of the output.
    finished: mpsc::Receiver<()>,
}

impl OutputCollector {
    /// Spawns a thread that reads `pipe` until it closes, fails, or exceeds `MAX_OUTPUT_BYTES`.
    fn spawn(mut pipe: impl Read + Send + 'static) -> OutputCollector {
        let (finished_sender, finished) = mpsc::channel::<()>();
        let buffer = Arc::<Mutex<Vec<u8>>>::default();
        let collector = OutputCollector { buffer: Arc::clone(&buffer), finished };
        thread::spawn(move || {
            let mut chunk = [0; 1 << 14];
            while let Ok(count @ 1..) = pipe.read(&mut chunk) {
                let mut buffer = lock_ignore_poison(&buffer);
                buffer.extend_from_slice(&chunk[..count]);
                if buffer.len() > MAX_OUTPUT_BYTES {
                    break;
                }
            }
            drop(finished_sender);
        });
        collector
    }

    /// Returns the complete output. If a process that outlives git (a shared ssh connection) holds the pipe
    /// open, returns what has arrived after a timeout.
    fn into_output(self) -> Vec<u8> {
        let _ = self.finished.recv_timeout(OUTPUT_DRAIN_TIMEOUT);
        std::mem::take(&mut lock_ignore_poison(&self.buffer))
    }
}

/// Reduces git's stderr to one line: the first `fatal:` or `error:` line, or else the last line. Adds the line
/// before the error, in which ssh or the Git host states the cause.
fn extract_error_line(stderr: &[u8]) -> Option<String> {
    let stderr = String::from_utf8_lossy(stderr);
    let has_text = |line: &&str| line.trim_start_matches("remote:").contains(char::is_alphanumeric);
    let mut previous: Option<&str> = None;
    for line in stderr.lines().map(str::trim).filter(has_text) {
        if let Some(error) = line.strip_prefix("fatal: ").or(line.strip_prefix("error: ")) {
            let message = match previous.filter(|cause| !cause.starts_with("warning: ")) {
                Some(cause) => format!("{} ({})", error.trim_end_matches('.'), cause.trim_end_matches('.')),
                None => error.to_owned(),
            };
            return Some(to_single_line(&message, MAX_ERROR_CHARS));
        }
        previous = Some(line);
    }
    previous.map(|line| to_single_line(line, MAX_ERROR_CHARS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_kills_git_and_its_children() {
        let directory = tempfile::tempdir().unwrap();
        let cancel = AtomicBool::new(false);
        let pid_file = directory.path().join("pid");
        let alias = format!("alias.long=!sleep 600 & echo $! >{}; sleep 600", pid_file.display());
        let git = |timeout| {
            let git =
                GitCommand::new_trusted(directory.path(), directory.path()).args(["-c", &alias, "long"]);
            git.run(GitLimits { timeout, cancel: &cancel })
        };
        let error = git(Duration::from_secs(4)).unwrap_err();
        assert_eq!(error.to_string(), "git timed out after 4s");
        let pid = std::fs::read_to_string(&pid_file).unwrap();
        let state = || std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
        // The killed process remains a zombie until its new parent, such as init, reaps it.
        let is_gone =
            || state().rsplit(')').next().is_none_or(|rest| rest.is_empty() || rest.starts_with(" Z"));
        while !is_gone() {
            thread::yield_now();
        }
        cancel.store(true, Ordering::Relaxed);
        assert!(matches!(git(Duration::from_secs(600)), Err(GitError::Canceled)));
    }

    #[test]
    fn error_includes_the_cause_but_no_unrelated_output() {
        for (before, expected) in [
            ("Welcome\nHost key verification failed.\r\n", "Could not read (Host key verification failed)"),
            ("remote: no access\nremote: ====\nremote:\n", "Could not read (remote: no access)"),
            ("warning: redirecting\n", "Could not read."),
            ("", "Could not read."),
        ] {
            let stderr = format!("{before}fatal: Could not read.\n\nPlease make sure\n");
            assert_eq!(extract_error_line(stderr.as_bytes()).unwrap(), expected);
        }
    }

    #[test]
    fn error_is_one_line_of_stderr() {
        let directory = tempfile::tempdir().unwrap();
        let cancel = AtomicBool::new(false);
        let git = GitCommand::new_trusted(directory.path(), directory.path()).args(["rev-parse", "HEAD"]);
        let error = git.run(GitLimits { timeout: Duration::from_secs(10), cancel: &cancel }).unwrap_err();
        let message = error.to_string();
        assert!(message.starts_with("not a git repository") && !message.contains('\n'), "{message}");
    }
}

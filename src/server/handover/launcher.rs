//! Starts the new process of a handover: as a child, or under systemd through a launcher process.
//!
//! systemd waits for a main process to stop only if that process was its own child when `MAINPID=` named it.
//! The launcher is the new process's parent until the handover succeeds, and then exits, so that systemd adopts
//! the new process before the old one names it. The launcher runs the old process's executable, so its
//! messages never pass between releases.

use std::env;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::channel::{HandoverChannel, PREDECESSOR_VARIABLE};

/// The environment variable that marks a launcher. It holds the path of the executable to start.
const LAUNCHER_VARIABLE: &str = "STEERDNS_LAUNCHES";
/// The executable of the running process, even if an upgrade has replaced its file.
const OWN_EXECUTABLE: &str = "/proc/self/exe";
/// The environment variables that must not reach another process. systemd sets all but the last.
const PER_PROCESS_VARIABLES: [&str; 6] =
    ["LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "LISTEN_PIDFDID", "WATCHDOG_PID", LAUNCHER_VARIABLE];

/// A process that was started to replace this one.
#[derive(Debug)]
pub(super) enum SpawnedProcess {
    Child(Child),
    Launched { pid: u32, launcher: Launcher },
}

/// A launcher, as the old process sees it. It reports one line when it has started the new process (the PID or
/// an error), and another when it has killed it on request (the exit status).
#[derive(Debug)]
pub(super) struct Launcher {
    child: Child,
    stream: BufReader<UnixStream>,
}

impl SpawnedProcess {
    /// Starts the executable at `program` with this process's arguments. Returns the process and the
    /// connection to it.
    pub(super) fn spawn(program: &Path) -> io::Result<(SpawnedProcess, HandoverChannel)> {
        let (ours, theirs) = UnixStream::pair()?;
        let process = if env::var_os("NOTIFY_SOCKET").is_some() && Path::new(OWN_EXECUTABLE).exists() {
            let mut launcher = Launcher::spawn(program)?;
            HandoverChannel::new(launcher.stream.get_ref().try_clone()?).send_descriptor(theirs.as_fd())?;
            let report = launcher.read_report()?;
            SpawnedProcess::Launched { pid: report.parse().map_err(|_| io::Error::other(report))?, launcher }
        } else {
            SpawnedProcess::Child(spawn_child(program.as_os_str(), theirs.into())?)
        };
        Ok((process, HandoverChannel::new(ours)))
    }

    pub(super) fn pid(&self) -> u32 {
        match self {
            SpawnedProcess::Child(child) => child.id(),
            SpawnedProcess::Launched { pid, .. } => *pid,
        }
    }

    /// Kills the process, waits until it is gone, and describes its exit status.
    pub(super) fn kill(self) -> String {
        match self {
            SpawnedProcess::Child(mut child) => kill_child(&mut child),
            SpawnedProcess::Launched { pid, mut launcher } => {
                let requested = launcher.stream.get_ref().write_all(b"\n");
                requested.and_then(|()| launcher.read_report()).unwrap_or_else(|error| {
                    send_signal(pid, Signal::KILL);
                    error.to_string()
                })
            }
        }
    }
}

impl Launcher {
    fn spawn(program: &Path) -> io::Result<Launcher> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = build_command(OWN_EXECUTABLE.as_ref(), theirs.into());
        let child = command.arg0("steerdns-launcher").env(LAUNCHER_VARIABLE, program).spawn()?;
        Ok(Launcher { child, stream: BufReader::new(ours) })
    }

    fn read_report(&mut self) -> io::Result<String> {
        let line = self.stream.by_ref().lines().next();
        line.unwrap_or_else(|| Err(io::Error::other("the launcher process exited unexpectedly")))
    }
}

impl Drop for Launcher {
    /// Ends the launcher. If the new process is running, it belongs to systemd once this returns.
    fn drop(&mut self) {
        kill_child(&mut self.child);
    }
}

/// Runs this process as a launcher and returns its exit status, or `None` if it was not started as one.
pub fn run_launcher() -> Option<ExitCode> {
    let program = env::var_os(LAUNCHER_VARIABLE)?;
    Some(supervise(&program).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

/// Sends `signal` to the process `pid`, unless it has exited.
pub fn send_signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

/// Starts the executable at `program`, and kills it if the old process requests that on standard input.
fn supervise(program: &OsStr) -> io::Result<()> {
    let mut stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let channel = HandoverChannel::new(stream.try_clone()?).receive_descriptor()?;
    let mut child = match spawn_child(program, channel) {
        Ok(child) => child,
        Err(error) => return writeln!(stream, "{error}"),
    };
    writeln!(stream, "{}", child.id())?;
    stream.read_exact(&mut [0])?;
    writeln!(stream, "{}", kill_child(&mut child))
}

/// Starts the new process as a child of this one, with `channel` as its connection to the old process.
fn spawn_child(program: &OsStr, channel: OwnedFd) -> io::Result<Child> {
    build_command(program, channel).env(PREDECESSOR_VARIABLE, std::process::id().to_string()).spawn()
}

/// Returns a command that runs `program` with this process's arguments.
fn build_command(program: &OsStr, stdin: OwnedFd) -> Command {
    let mut command = Command::new(program);
    command.args(env::args_os().skip(1)).stdin(Stdio::from(stdin));
    for name in PER_PROCESS_VARIABLES {
        command.env_remove(name);
    }
    command
}

/// Kills `child` and describes its exit status. The signal does not change the status of a process that is
/// already exiting.
fn kill_child(child: &mut Child) -> String {
    let _ = child.kill();
    child.wait().map_or_else(|error| error.to_string(), |status| status.to_string())
}

//! Finds and runs external programs for tests, and kills them when the test ends.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use super::{report_missing, report_skipped};

/// Where `./check peers --install` puts npm packages.
const NPM_PREFIX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers");
/// The directory with the programs from conda-forge.
pub(crate) const CONDA_BIN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/conda/bin");

/// Returns whether all these paths exist. If not, reports the first absent one with [`report_missing`].
pub(crate) fn are_installed(paths: &[&str]) -> bool {
    let absent = paths.iter().find(|path| !Path::new(path).exists());
    if let Some(absent) = absent {
        report_missing(absent);
    }
    absent.is_none()
}

/// Returns the paths of programs from conda-forge, or `None` if one is missing. That is always a skip and
/// never a failure, because a machine may lack micromamba.
pub(crate) fn find_conda_programs<const N: usize>(names: [&str; N]) -> Option<[String; N]> {
    let paths = names.map(|name| format!("{CONDA_BIN_DIR}/{name}"));
    let absent = paths.iter().find(|path| !Path::new(path).exists());
    if let Some(absent) = absent {
        report_skipped(&format!("{absent} (from conda-forge) is not installed"));
    }
    absent.is_none().then_some(paths)
}

/// Runs a command to completion and returns its standard output. Panics with all its output if it fails.
pub(crate) fn assert_succeeds(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}:\n{stdout}{stderr}");
    stdout.into_owned()
}

/// Returns the directory from which Node.js can load this module, or reports a skip.
pub(crate) fn find_node_module(name: &str) -> Option<PathBuf> {
    let exists = Path::new(NPM_PREFIX).join("node_modules").join(name).exists();
    if !exists {
        report_missing(&format!("npm package {name} (npm install --prefix target/peers {name})"));
    }
    exists.then(|| NPM_PREFIX.into())
}

/// Returns a Python interpreter that can import this module, or reports a skip.
pub(crate) fn find_python_with_module(name: &str) -> Option<&'static str> {
    let has_module = |python: &&str| {
        let result =
            Command::new(python).args(["-c", &format!("import {name}")]).stderr(Stdio::null()).status();
        result.is_ok_and(|status| status.success())
    };
    let python = ["python3", "/usr/bin/python3"].into_iter().find(has_module);
    if python.is_none() {
        report_missing(&format!("python3-{name}"));
    }
    python
}

/// A running program, killed with its process group on drop.
#[derive(Debug)]
pub(crate) struct ChildProcess(Child);

impl ChildProcess {
    /// Starts a program in the root directory.
    pub(crate) fn start(program: &str, args: &[impl AsRef<OsStr>]) -> ChildProcess {
        ChildProcess::start_in(program, args, Path::new("/"))
    }

    /// Starts a command line whose first element is the program.
    pub(crate) fn from_argv(argv: Vec<String>) -> ChildProcess {
        ChildProcess::start(&argv[0], &argv[1..])
    }

    /// Starts a program in this working directory.
    pub(crate) fn start_in(program: &str, args: &[impl AsRef<OsStr>], directory: &Path) -> ChildProcess {
        let mut command = Command::new(program);
        command.args(args).current_dir(directory);
        ChildProcess::spawn(command)
    }

    /// Starts a command, discarding its standard output but not its standard error.
    pub(crate) fn spawn(mut command: Command) -> ChildProcess {
        command.stdin(Stdio::null()).stdout(Stdio::null());
        // Use a separate process group, so that its children are killed with it.
        ChildProcess(command.process_group(0).spawn().unwrap())
    }

    /// Returns whether the program has exited.
    pub(crate) fn has_exited(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Sends the named signal to the process group. With `STOP`, waits until all threads of the program have stopped:
    /// they keep serving until the one that the kernel chose for the signal gets a CPU.
    pub(crate) fn send_signal(&self, name: &str) {
        let group = format!("-{}", self.0.id());
        let status = Command::new("kill").args([&format!("-{name}"), "--", &group]).status();
        assert!(status.unwrap().success());

        if name == "STOP" {
            let pid = Pid::from_raw(self.0.id().try_into().unwrap());
            waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)
                .unwrap();
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let group = format!("-{}", self.0.id());
        let _ = Command::new("kill").args(["-KILL", "--", &group]).stderr(Stdio::null()).status();
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

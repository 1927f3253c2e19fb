//! Creates Git repositories for tests, using the `git` program.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A Git repository with a working tree on the branch `main`.
#[derive(Debug)]
pub struct TestRepository {
    /// The root of the working tree.
    pub root: PathBuf,
}

impl TestRepository {
    /// Initializes a repository in `root`, without any commits.
    pub fn new(root: &Path) -> TestRepository {
        let repository = TestRepository { root: root.to_owned() };
        repository.run_git(&["init", "--quiet", "--initial-branch=main"]);
        for (key, value) in
            [("user.name", "Ana"), ("user.email", "ana@example.com"), ("commit.gpgsign", "false")]
        {
            repository.run_git(&["config", key, value]);
        }
        repository
    }

    /// Runs git in the repository, and returns its output without trailing whitespace. Panics if it fails.
    pub fn run_git(&self, args: &[&str]) -> String {
        let mut command = Command::new("git");
        command.arg("-C").arg(&self.root).args(["-c", "safe.directory=*"]).args(args).stdin(Stdio::null());
        // Ignore this machine's Git configuration, and the environment of a git process that runs the tests.
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_SYSTEM", "/dev/null");
        let output = command.output().unwrap();
        assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Commits all changes, and returns the commit ID.
    pub fn commit_all(&self, message: &str) -> String {
        self.run_git(&["add", "--all"]);
        self.run_git(&["commit", "--quiet", "--message", message]);
        self.run_git(&["rev-parse", "HEAD"])
    }
}

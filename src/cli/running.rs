//! The running server that a command asks, by its control socket.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{PACKAGED, demos, usual_config};
use crate::files::diagnostic::render;
use crate::files::diagnostic::{Diagnostic, has_errors};
use crate::io::admin::control;
use crate::io::load;

/// Which server to ask.
#[derive(Debug, Default, clap::Args)]
pub(super) struct Running {
    /// The path of steerdns.toml.
    #[arg(
        long = "config",
        value_name = "FILE",
        help = "The steerdns.toml of the server.\n\
                By default the one in this directory, else the one in /etc/steerdns or that of the running demo"
    )]
    named: Option<PathBuf>,
    /// The path that was given or found.
    #[arg(skip)]
    config: OnceCell<PathBuf>,
}

impl Running {
    /// The server of this steerdns.toml; `None`: the default.
    pub(super) fn of(named: Option<PathBuf>) -> Running {
        Running { named, config: OnceCell::new() }
    }

    /// The path of the server's steerdns.toml.
    ///
    /// # Errors
    /// Several demos run, and --config names none.
    pub(super) fn config(&self) -> Result<&Path, String> {
        if let Some(known) = self.config.get() {
            return Ok(known);
        }
        let config = match &self.named {
            Some(named) => named.clone(),
            None => default_config()?,
        };
        Ok(self.config.get_or_init(|| config))
    }

    /// The path of the control socket. If steerdns.toml has errors by now, they are printed, and the server, which runs on with the last
    /// good files, is asked all the same.
    pub(super) fn socket(&self) -> Result<PathBuf, String> {
        let config = self.config()?;
        if self.named.is_none() && !config.exists() {
            return Err(format!(
                "no server runs here: neither this directory nor {PACKAGED} has a steerdns.toml, and no demo runs. \
                 Start one with `steerdns demo`, or name the file of yours with --config"
            ));
        }
        let shown =
            |issues: &[Diagnostic]| render::render_diagnostics(issues, render::DiagnosticFormat::Full);
        let (server, issues) = load::read_server_config_lenient(config).map_err(|issues| shown(&issues))?;
        if has_errors(&issues) {
            eprintln!(
                "{}steerdns: the running server still has the last good file, and is asked",
                shown(&issues)
            );
        }
        Ok(control::socket_path(&server.state))
    }

    /// Sends GET. The outer error: no server was reached; the inner one: the server rejected the request.
    pub(super) fn ask(&self, path: &str) -> Result<Result<String, String>, Unreached> {
        self.send("GET", path, String::new())
    }

    /// Sends a request with a body: see [`Running::ask`].
    pub(super) fn send(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<Result<String, String>, Unreached> {
        let socket = self.socket()?;
        super::wait(control::call_server(&socket, method, path, body))?
            .map_err(|error| unanswered(&socket, &error))
    }

    /// Sends GET, and parses the reply.
    pub(super) fn json(&self, path: &str) -> Result<Value, String> {
        self.read(path)
    }

    /// Sends GET, and parses the reply as one of the types of [`status`](crate::insight::status).
    pub(super) fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        parsed(&self.ask(path)??)
    }
}

/// The steerdns.toml to use where --config names none.
///
/// ```text
/// ./steerdns.toml, of the operator's own  -> that one, whether a server runs with it or not
/// ./steerdns.toml as in a checkout, or /etc/steerdns -> that one, where its server answers this user; else the demo's
/// neither                                 -> the demo's
/// ```
fn default_config() -> Result<PathBuf, String> {
    let usual = usual_config();
    let (exists, is_example) = (usual.exists(), demos::is_example(&usual));
    let is_own = exists && !usual.starts_with(PACKAGED) && !is_example;
    if is_own || exists && answers(&usual) {
        return Ok(usual);
    }
    let demos = demos::running();
    match &demos[..] {
        [] => Ok(usual),
        [demo] => {
            if exists && !is_example {
                eprintln!(
                    "steerdns: no server of `{}` answers this user, so this is the running demo",
                    usual.display()
                );
            }
            Ok(demo.clone())
        }
        several => {
            let flags: Vec<String> =
                several.iter().map(|demo| format!("\n  --config {}", demo.display())).collect();
            Err(format!("{} demos run: choose one with{}", several.len(), flags.join("")))
        }
    }
}

/// Whether a server runs with this steerdns.toml, and this user may send it commands.
fn answers(config: &Path) -> bool {
    let server = load::read_server_config_lenient(config).ok();
    server.is_some_and(|(server, _)| control::is_server_reachable(&server.state))
}

/// The `outcome` in the reply to a change.
pub(super) fn outcome(reply: &str) -> String {
    let reply: Value = serde_json::from_str(reply).unwrap_or_default();
    reply["outcome"].as_str().unwrap_or_default().to_owned()
}

/// Why a server could not be asked.
pub(super) struct Unreached {
    pub(super) what: String,
    /// This user may not open the socket, so a server may run.
    pub(super) is_barred: bool,
}

impl From<String> for Unreached {
    fn from(what: String) -> Unreached {
        Unreached { what, is_barred: false }
    }
}

impl From<Unreached> for String {
    fn from(unreached: Unreached) -> String {
        unreached.what
    }
}

/// Sends a request to the server behind a socket, and parses the reply.
pub(super) async fn json_from<T: DeserializeOwned>(
    socket: &Path,
    method: &str,
    path: &str,
    body: String,
) -> Result<T, String> {
    let reply =
        control::call_server(socket, method, path, body).await.map_err(|error| unanswered(socket, &error))?;
    parsed(&reply?)
}

/// Parses a reply.
pub(super) fn parsed<T: DeserializeOwned>(reply: &str) -> Result<T, String> {
    serde_json::from_str(reply).map_err(|_| "the server's answer is no JSON".into())
}

/// The error for a socket that no server answers on. If a demo runs, it says how to reach that.
pub(super) fn unanswered(socket: &Path, error: &io::Error) -> Unreached {
    let (shown, is_barred) = (socket.display(), error.kind() == io::ErrorKind::PermissionDenied);
    let what = match (is_barred, demos::running().first()) {
        (true, _) => {
            format!("this user may not open `{shown}`: use sudo, or be the user that the server runs as")
        }
        (false, None) => {
            format!("no server answers on `{shown}` ({error}): does one run with this --config?")
        }
        (false, Some(demo)) => {
            format!(
                "no server answers on `{shown}` ({error}). For the running demo use --config {}",
                demo.display()
            )
        }
    };
    Unreached { what, is_barred }
}

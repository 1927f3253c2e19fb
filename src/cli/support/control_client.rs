//! Finds the running server, and sends requests to its control socket.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::output::format_full_diagnostics;
use super::running_demos::{is_example_config, running_demo_configs};
use crate::cli::print_stderr_line;
use crate::cli::{PACKAGED_CONFIG_DIR, default_config_path};
use steerdns_config::diagnostic::has_errors;
use steerdns_io::admin::control::{self, CallError};
use steerdns_io::admin::responses::ChangeOutcome;
use steerdns_io::load;

/// Selects the running server that a command connects to.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ControlClient {
    /// The path of steerdns.toml.
    #[arg(
        long = "config",
        value_name = "FILE",
        help = "Path to the server's steerdns.toml [default: ./steerdns.toml, then \
                /etc/steerdns/steerdns.toml, then the running demo's configuration]"
    )]
    explicit_path: Option<PathBuf>,
    /// The path that was given or found.
    #[arg(skip)]
    config: OnceCell<PathBuf>,
}

impl ControlClient {
    /// `config` is the path of steerdns.toml, or `None` for the default. Does not connect yet.
    pub(crate) fn new(config: Option<PathBuf>) -> ControlClient {
        ControlClient { explicit_path: config, config: OnceCell::new() }
    }

    /// Fails if several demos are running, and --config does not select one.
    pub(crate) fn config_path(&self) -> Result<&Path, String> {
        if let Some(cached) = self.config.get() {
            return Ok(cached);
        }
        let config = match &self.explicit_path {
            Some(explicit_path) => explicit_path.clone(),
            None => discover_config()?,
        };
        Ok(self.config.get_or_init(|| config))
    }

    /// Returns the path of the control socket. If steerdns.toml now has errors, prints them and continues,
    /// because the server is still running its last good configuration.
    pub(crate) fn socket_path(&self) -> Result<PathBuf, String> {
        let config = self.config_path()?;
        if self.explicit_path.is_none() && !config.exists() {
            return Err(format!(
                "no server found: there is no steerdns.toml in the current directory or in \
                 {PACKAGED_CONFIG_DIR}, and no demo is running. Use --config to specify your server's \
                 configuration, or run `steerdns demo`"
            ));
        }
        let (server, diagnostics) =
            load::read_server_config_lenient(config).map_err(format_full_diagnostics)?;
        if has_errors(&diagnostics) {
            print_stderr_line(format_args!(
                "{}steerdns: continuing despite these errors, because the server may still be running the \
                 last known good configuration",
                format_full_diagnostics(&diagnostics)
            ));
        }
        Ok(control::socket_path(&server.state))
    }

    pub(crate) fn get(&self, path: &str) -> Result<String, ControlError> {
        self.send_request("GET", path, String::new())
    }

    /// Blocks until the server replies, and returns the reply body.
    pub(crate) fn send_request(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<String, ControlError> {
        let socket = self.socket_path().map_err(ControlError::Unreachable)?;
        crate::cli::block_on(request_text(&socket, method, path, body)).map_err(ControlError::Unreachable)?
    }

    pub(crate) fn get_typed<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        parse_reply(&self.get(path)?)
    }
}

/// Returns the steerdns.toml to use when --config is not given. A customized `./steerdns.toml` always wins,
/// whether or not its server is running.
///
/// The unmodified example from a checkout, or the file in `/etc/steerdns`, is used if this user can reach its
/// server. Otherwise, this returns the file of the running `steerdns demo`, or the default path if there is
/// no demo. Fails if several demos are running.
fn discover_config() -> Result<PathBuf, String> {
    let default_path = default_config_path();
    let exists = default_path.exists();
    let is_example = is_example_config(&default_path);
    let is_custom = exists && !default_path.starts_with(PACKAGED_CONFIG_DIR) && !is_example;
    if is_custom || exists && is_server_reachable(&default_path) {
        return Ok(default_path);
    }
    let demos = running_demo_configs();
    match &demos[..] {
        [] => Ok(default_path),
        [demo] => {
            if exists && !is_example {
                print_stderr_line(format_args!(
                    "steerdns: the current user cannot connect to the server configured in `{}`; using the \
                     running demo instead",
                    default_path.display()
                ));
            }
            Ok(demo.clone())
        }
        several => {
            let flags: Vec<String> =
                several.iter().map(|demo| format!("\n  --config {}", demo.display())).collect();
            Err(format!("{} demos are running; select one with:{}", several.len(), flags.join("")))
        }
    }
}

/// Returns whether a server is running with this steerdns.toml, and this user may send it commands.
fn is_server_reachable(config: &Path) -> bool {
    let server = load::read_server_config_lenient(config).ok();
    server.is_some_and(|(server, _)| control::is_server_reachable(&server.state))
}

/// Returns the `outcome` of a JSON reply, or an empty string if there is none.
pub(crate) fn extract_outcome(reply: &str) -> String {
    serde_json::from_str::<ChangeOutcome>(reply).unwrap_or_default().outcome
}

/// Why a request to the running server failed. Each variant holds the message for the operator.
#[derive(derive_more::Display)]
pub(crate) enum ControlError {
    /// No server was found, or the connection broke.
    Unreachable(String),
    /// This user may not open the socket, so a server may be running.
    PermissionDenied(String),
    /// The server rejected the request.
    Rejected(String),
    /// The server would accept the request if it were confirmed.
    Unconfirmed(String),
}

impl From<ControlError> for String {
    fn from(error: ControlError) -> String {
        error.to_string()
    }
}

pub(crate) async fn request_json<T: DeserializeOwned>(
    socket: &Path,
    method: &str,
    path: &str,
    body: String,
) -> Result<T, String> {
    parse_reply(&request_text(socket, method, path, body).await?)
}

pub(crate) async fn request_text(
    socket: &Path,
    method: &str,
    path: &str,
    body: String,
) -> Result<String, ControlError> {
    control::call_server(socket, method, path, body).await.map_err(|error| match error {
        CallError::Io(error) => connect_error(socket, &error),
        CallError::Rejected(message) => ControlError::Rejected(message),
        CallError::Unconfirmed(message) => ControlError::Unconfirmed(message),
    })
}

pub(crate) fn parse_reply<T: DeserializeOwned>(reply: &str) -> Result<T, String> {
    serde_json::from_str(reply).map_err(|_| "the server's response is not in the expected JSON format".into())
}

/// If a demo is running, the message says how to reach it.
pub(crate) fn connect_error(socket: &Path, error: &io::Error) -> ControlError {
    let display_path = socket.display();
    if error.kind() == io::ErrorKind::PermissionDenied {
        return ControlError::PermissionDenied(format!(
            "permission denied for the control socket `{display_path}`: use sudo, or run this command as the \
             server's user"
        ));
    }

    let hint = match running_demo_configs().first() {
        Some(demo) => format!("to connect to the running demo, use --config {}", demo.display()),
        None => "check that the server is running with this configuration".into(),
    };
    ControlError::Unreachable(format!("cannot connect to `{display_path}`: {error}; {hint}"))
}

//! Finds the running server from the command line and the environment.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use super::output::format_full_diagnostics;
use super::running_demos::{is_example_config, running_demo_configs};
use crate::cli::print_stderr_line;
use crate::cli::{PACKAGED_CONFIG_DIR, default_config_path};
use steerdns_config::diagnostic::has_errors;
use steerdns_config::tables::csv::decode_text;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::control;
use steerdns_io::admin::remote::RemoteServer;
use steerdns_io::load;

pub(crate) const SERVER_ENV_VAR: &str = "STEERDNS_SERVER";
const TOKEN_ENV_VAR: &str = "STEERDNS_TOKEN";
const CA_FILE_ENV_VAR: &str = "STEERDNS_CA_FILE";

/// Selects the running server that a command connects to.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ServerArgs {
    #[arg(
        long = "config",
        value_name = "FILE",
        help = "Path to the server's steerdns.toml [default: ./steerdns.toml, then \
                /etc/steerdns/steerdns.toml, then the running demo's configuration]"
    )]
    pub(crate) explicit_path: Option<PathBuf>,
    /// URLs of the nameservers' admin listeners, separated by commas; the first that responds is used [default:
    /// `STEERDNS_SERVER`, or else the local server]
    #[arg(long = "server", value_name = "URLS")]
    urls: Option<String>,
    /// File that contains the API token for --server [default: the token in `STEERDNS_TOKEN`]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the certificates to trust for --server [default: `STEERDNS_CA_FILE`, or else the built-in roots]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Set by the commands that simulate with a copy of the configuration. For the others, --config names the server,
    /// and so takes precedence over the environment.
    #[arg(skip)]
    pub(crate) is_config_a_checkout: bool,
    /// The path that was given or found.
    #[arg(skip)]
    config: OnceCell<PathBuf>,
}

impl ServerArgs {
    /// Fails if several demos are running, and --config does not select one.
    pub(crate) fn config_path(&self) -> Result<&Path, String> {
        if let Some(cached) = self.config.get() {
            return Ok(cached);
        }

        let config = match &self.explicit_path {
            Some(explicit_path) => explicit_path.clone(),
            None if self.remote_urls().is_some() => Some(default_config_path()).filter(|path| path.exists()).ok_or(
                "this command needs a copy of the configuration; run it in a checkout of the zones, or pass --config",
            )?,
            None => discover_config()?,
        };
        Ok(self.config.get_or_init(|| config))
    }

    /// Returns `None` if the command is for the local server.
    pub(super) fn remote_urls(&self) -> Option<String> {
        if self.urls.is_some() || self.explicit_path.is_some() && !self.is_config_a_checkout {
            return self.urls.clone();
        }
        read_env_var(SERVER_ENV_VAR)
    }

    /// Returns at least one endpoint, in order of preference.
    pub(super) fn find_endpoints(&self) -> Result<Vec<AdminEndpoint>, String> {
        let Some(urls) = self.remote_urls() else {
            if self.token_file.is_some() || self.ca_file.is_some() {
                return Err("--token-file and --ca-file apply only to a remote server; add --server".into());
            }
            return Ok(vec![AdminEndpoint::Socket(self.socket_path()?)]);
        };

        let token = match &self.token_file {
            Some(path) => Some(read_text_file(path, "--token-file")?),
            None => read_env_var(TOKEN_ENV_VAR),
        };
        let ca_file = self.ca_file.clone().or_else(|| read_env_var(CA_FILE_ENV_VAR).map(PathBuf::from));
        let roots = ca_file.map(|path| read_text_file(&path, "the CA file")).transpose()?;

        let servers = RemoteServer::parse_list(&urls, token.as_deref(), roots.as_deref().map(str::as_bytes))?;
        Ok(servers.into_iter().map(AdminEndpoint::Remote).collect())
    }

    /// If steerdns.toml now has errors, prints them and continues, because the server is still running its last good
    /// configuration.
    fn socket_path(&self) -> Result<PathBuf, String> {
        let config = self.config_path()?;
        if self.explicit_path.is_none() && !config.exists() {
            return Err(format!(
                "no server found: there is no steerdns.toml in the current directory or in \
                 {PACKAGED_CONFIG_DIR}, and no demo is running. Use --server or --config to specify your \
                 server, or run `steerdns demo`"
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
}

/// An empty variable counts as unset.
pub(crate) fn read_env_var(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// The error does not quote `path`, which may be a token by mistake.
fn read_text_file(path: &Path, name: &str) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    let text = decode_text(&bytes).trim().to_owned();
    if text.is_empty() { Err(format!("{name} is empty")) } else { Ok(text) }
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

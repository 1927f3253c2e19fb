//! Sends a command's requests to the running server, and fails over between several nameservers.

use std::cell::{Cell, OnceCell};
use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use super::running_demos::running_demo_configs;
use super::server_args::ServerArgs;
use crate::cli::{block_on, print_stderr_line};
use steerdns_core::observability::status::{FleetStatus, ServerStatus};
use steerdns_io::admin::client::{AdminEndpoint, CallError};
use steerdns_io::admin::responses::ChangeOutcome;

/// The connection to the control socket, or to the first of several admin listeners that responds.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ControlClient {
    #[command(flatten)]
    pub(crate) args: ServerArgs,
    #[arg(skip)]
    endpoints: OnceCell<Vec<AdminEndpoint>>,
    /// How often an endpoint has failed. They take turns, so this also selects the current one.
    #[arg(skip)]
    failures: Cell<usize>,
    /// Whether the current endpoint has responded.
    #[arg(skip)]
    is_alive: Cell<bool>,
    #[arg(skip)]
    has_checked_fleet: Cell<bool>,
}

/// Why a request to the running server failed. Each variant holds the message for the operator.
#[derive(derive_more::Display)]
pub(crate) enum ControlError {
    /// No local server was found, or its connection broke. A command may use the local files instead.
    NotRunning(String),
    /// No remote server responded, or the outcome of a change is unknown.
    NoResponse(String),
    /// This user, token or URL has no access.
    Denied(String),
    /// The server rejected the request.
    Rejected(String),
    /// The server would accept the request if it were confirmed.
    Unconfirmed(String),
}

impl ControlClient {
    pub(crate) fn for_endpoint(endpoint: AdminEndpoint) -> ControlClient {
        ControlClient { endpoints: vec![endpoint].into(), ..ControlClient::default() }
    }

    pub(crate) fn config_path(&self) -> Result<&Path, String> {
        self.args.config_path()
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.args.remote_urls().is_some()
    }

    pub(crate) fn endpoints(&self) -> Result<&[AdminEndpoint], ControlError> {
        if let Some(endpoints) = self.endpoints.get() {
            return Ok(endpoints);
        }

        let to_error = if self.is_remote() { ControlError::Denied } else { ControlError::NotRunning };
        let endpoints = self.args.find_endpoints().map_err(to_error)?;
        Ok(self.endpoints.get_or_init(|| endpoints))
    }

    /// Fails if there are several URLs. `subject` is the command or flag that applies to one nameserver.
    pub(crate) fn require_one_server(&self, subject: &str) -> Result<&AdminEndpoint, ControlError> {
        match self.endpoints()? {
            [endpoint] => Ok(endpoint),
            several => Err(ControlError::Denied(format!(
                "{subject} applies to one nameserver, but {} URLs are set; select one, as in `--server {}`",
                several.len(),
                several[0]
            ))),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<String, ControlError> {
        self.send_request("GET", path, String::new())
    }

    pub(crate) fn get_typed<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        parse_reply(&self.get(path)?)
    }

    /// Blocks until the server replies, and returns the reply body.
    pub(crate) fn send_request(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<String, ControlError> {
        block_on(self.request_text(method, path, body)).map_err(ControlError::NoResponse)?
    }

    pub(crate) async fn request_json<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<T, String> {
        parse_reply(&self.request_text(method, path, body).await?)
    }

    /// Repeats a request on the next nameserver, unless it is a change that the last one may have received.
    pub(crate) async fn request_text(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<String, ControlError> {
        let is_change = method != "GET";
        if is_change {
            self.require_one_fleet().await?;
        }

        let mut attempts_left = self.endpoints()?.len();
        loop {
            let endpoint = self.select_endpoint().await?;
            let error = match endpoint.call(method, path, body.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(CallError::NoResponse(error)) if is_change => {
                    self.skip_endpoint();
                    return Err(ControlError::NoResponse(format!(
                        "the outcome is unknown, because `{endpoint}` did not reply to the change ({error}); see \
                         `steerdns status` and `steerdns audit` before you repeat the command"
                    )));
                }
                Err(error) => error,
            };

            attempts_left -= 1;
            let error = self.record_error(endpoint, error);
            if attempts_left == 0 || !matches!(error, ControlError::NoResponse(_)) {
                return Err(error);
            }
        }
    }

    /// Returns the current endpoint, or else the next one that responds.
    pub(crate) async fn select_endpoint(&self) -> Result<&AdminEndpoint, ControlError> {
        let endpoints = self.endpoints()?;
        let mut errors = Vec::new();

        while errors.len() < endpoints.len() {
            let endpoint = &endpoints[self.failures.get() % endpoints.len()];
            if !self.is_alive.get()
                && let Err(error) = endpoint.check_liveness().await
            {
                errors.push(self.record_error(endpoint, error).to_string());
                continue;
            }

            for error in errors {
                print_stderr_line(format_args!("steerdns: {error}; using `{endpoint}` instead"));
            }
            self.is_alive.set(true);
            return Ok(endpoint);
        }
        Err(ControlError::NoResponse(errors.join("\n")))
    }

    /// Converts the `error` of the current `endpoint`, and moves on to the next one if it did not respond.
    pub(crate) fn record_error(&self, endpoint: &AdminEndpoint, error: CallError) -> ControlError {
        match error {
            CallError::Unreachable(error) | CallError::NoResponse(error) => {
                self.skip_endpoint();
                describe_connection_error(endpoint, &error)
            }
            CallError::Unauthenticated(message) => ControlError::Denied(format!(
                "`{endpoint}` denied access: {message}; commands read the token from STEERDNS_TOKEN or --token-file"
            )),
            CallError::Denied(message) => {
                ControlError::Denied(format!("`{endpoint}` refused the request: {message}"))
            }
            CallError::Rejected(message) => ControlError::Rejected(message),
            CallError::Unconfirmed(message) => ControlError::Unconfirmed(message),
        }
    }

    fn skip_endpoint(&self) {
        self.failures.update(|count| count + 1);
        self.is_alive.set(false);
    }

    /// A change goes to one nameserver, which must therefore replicate it to those of the other URLs. One that does not
    /// respond cannot be checked, and must not block the change.
    async fn require_one_fleet(&self) -> Result<(), ControlError> {
        let endpoints = self.endpoints()?;
        if endpoints.len() == 1 || self.has_checked_fleet.get() {
            return Ok(());
        }

        let status = Box::pin(self.request_text("GET", "/status", String::new())).await?;
        let fleet = parse_fleet(&status);
        let current = self.select_endpoint().await?;

        let mut requests = JoinSet::new();
        for other in endpoints.iter().skip(self.failures.get() + 1).cloned() {
            requests.spawn(async move { (other.call("GET", "/status", String::new()).await, other) });
        }
        for (reply, other) in requests.join_all().await {
            let Ok(reply) = reply else { continue };
            let is_member = fleet.as_ref().zip(parse_fleet(&reply)).is_some_and(|(fleet, other)| {
                fleet.servers.iter().any(|member| member.server == other.server)
            });
            if !is_member {
                return Err(ControlError::Denied(format!(
                    "`{current}` and `{other}` are not members of one fleet, so only one of them would get the \
                     change; nothing was changed. Run the command for each with --server, or see `steerdns fleet`"
                )));
            }
        }

        if fleet.is_none() {
            print_stderr_line(format_args!(
                "steerdns: `{current}` is not in a fleet, so the other nameservers will not get this change"
            ));
        }
        self.has_checked_fleet.set(true);
        Ok(())
    }
}

impl From<ControlError> for String {
    fn from(error: ControlError) -> String {
        error.to_string()
    }
}

/// Returns the `outcome` of a JSON reply, or an empty string if there is none.
pub(crate) fn extract_outcome(reply: &str) -> String {
    serde_json::from_str::<ChangeOutcome>(reply).unwrap_or_default().outcome
}

pub(crate) fn parse_reply<T: DeserializeOwned>(reply: &str) -> Result<T, String> {
    serde_json::from_str(reply).map_err(|_| "the server's response is not in the expected JSON format".into())
}

/// Returns `None` unless the server of `status` is a member of a fleet.
fn parse_fleet(status: &str) -> Option<FleetStatus> {
    parse_reply::<ServerStatus>(status).ok()?.parse_fleet().filter(|fleet| fleet.outside.is_none())
}

fn describe_connection_error(endpoint: &AdminEndpoint, error: &io::Error) -> ControlError {
    if let AdminEndpoint::Remote(_) = endpoint {
        return ControlError::NoResponse(format!("cannot connect to `{endpoint}`: {error}"));
    }
    if error.kind() == io::ErrorKind::PermissionDenied {
        return ControlError::Denied(format!(
            "permission denied for the control socket `{endpoint}`: use sudo, or run this command as the \
             server's user"
        ));
    }

    let hint = match running_demo_configs().first() {
        Some(demo) => format!("to connect to the running demo, use --config {}", demo.display()),
        None => "check that the server is running with this configuration".into(),
    };
    ControlError::NotRunning(format!("cannot connect to `{endpoint}`: {error}; {hint}"))
}

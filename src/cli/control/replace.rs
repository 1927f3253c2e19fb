//! `steerdns replace`: makes the running server hand over to a new process.

use std::process::ExitCode;
use std::time::Duration;

use super::change_args::ChangeArgs;
use super::polling::parse_timeout;
use crate::cli::report_failure;
use crate::cli::support::control_client::{ControlError, parse_reply};
use steerdns_core::base::time::duration_to_millis;
use steerdns_io::admin::requests::ReplaceRequest;
use steerdns_io::admin::responses::{ReplaceState, ReplaceStatus};

/// The exit status if the server cannot hand over, so that only a restart can replace it.
const EXIT_UNSUPPORTED: u8 = 3;
/// How often the server is asked for the outcome.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many polls in a row may fail. One does if its process stops at that moment.
const MAX_FAILED_POLLS: usize = 20;

/// Upgrade or restart the server without losing queries.
///
/// The running server starts the executable at its original path with the same arguments, and keeps answering
/// until the new process is ready. If the new process fails, the old one keeps serving, and this command
/// prints the reason and exits with status 1. The exit status is 3 if the server cannot hand over and must be
/// restarted instead, for example in a container or with XDP.
#[derive(Debug, clap::Args)]
pub(crate) struct ReplaceArgs {
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: Option<String>,
    /// Fail if the new process has not loaded the configuration after this time, such as 90s or 10m [default:
    /// 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    timeout: Option<Duration>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ReplaceArgs {
    pub(crate) fn run(self) -> ExitCode {
        let status = match self.request_handover() {
            Ok(status) => status,
            Err(message) => return report_failure(message),
        };
        match status.state {
            ReplaceState::Succeeded => {
                self.change.print_outcome(&serde_json::to_string(&status).unwrap_or_default())
            }
            ReplaceState::Unsupported => {
                _ = report_failure(status.outcome);
                ExitCode::from(EXIT_UNSUPPORTED)
            }
            ReplaceState::Failed => report_failure(status.outcome),
            ReplaceState::Idle | ReplaceState::Running => {
                report_failure("the server was restarted during the handover; see the server log")
            }
        }
    }

    /// Starts a handover to a new server process, and polls whichever process is serving until the handover
    /// has ended.
    fn request_handover(&self) -> Result<ReplaceStatus, String> {
        let server = self.change.server();
        if server.is_remote() {
            return Err(
                "`replace` starts a program on the nameserver, so it does not work remotely; run it there"
                    .into(),
            );
        }

        match server.get("/replace") {
            Ok(_) => {}
            // Only a server that lacks the route rejects this request.
            Err(ControlError::Rejected(_)) => {
                let outcome =
                    "the running version of steerdns does not support `replace`; restart the server instead";
                return Ok(ReplaceStatus {
                    state: ReplaceState::Unsupported,
                    outcome: outcome.into(),
                    pid: 0,
                });
            }
            Err(error) => return Err(error.into()),
        }

        let request = ReplaceRequest {
            timeout_ms: self.timeout.map(duration_to_millis),
            who: self.change.operator_name(),
            why: self.why.clone().unwrap_or_default(),
        };
        let mut status: ReplaceStatus = parse_reply(&self.change.post("/replace", &request)?)?;

        let mut failed_polls = 0;
        while status.state == ReplaceState::Running {
            std::thread::sleep(POLL_INTERVAL);
            match server.get_typed("/replace") {
                Ok(latest) => (status, failed_polls) = (latest, 0),
                Err(_) if failed_polls < MAX_FAILED_POLLS => failed_polls += 1,
                Err(message) => return Err(format!("the server stopped during the handover: {message}")),
            }
        }
        Ok(status)
    }
}

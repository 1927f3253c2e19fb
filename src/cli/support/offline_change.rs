//! Audits the commands that write to the state directory themselves, and so work without a running server.

use std::path::PathBuf;

use serde_json::Value;

use crate::cli::print_stderr_line;
use steerdns_config::server::ServerConfig;
use steerdns_core::base::text::to_single_line;
use steerdns_core::health::overrides::MAX_TEXT_CHARS;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{AUDIT_FILE, append_audit_entry};

/// The user and the reason for a change that does not go through the running server.
#[derive(Debug, clap::Args)]
pub(crate) struct AttributionArgs {
    /// User to record in the audit log [default: the logged-in user]
    #[arg(long = "user", visible_alias = "who", value_name = "USER")]
    who: Option<String>,
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
    why: Option<String>,
}

/// The result of a successful change.
pub(crate) struct OfflineOutcome {
    /// What the audit log records. It must not contain secrets.
    pub(crate) summary: String,
    /// What the command prints.
    pub(crate) output: String,
}

/// Write access to the state directory. Commands get it only from [`AttributionArgs::run_audited`].
pub(crate) struct StateDirAccess<'s> {
    server: &'s ServerConfig,
    entered: Option<PathBuf>,
}

impl AttributionArgs {
    /// Returns `--user` or else the login name, and the current user ID.
    pub(crate) fn actor(&self) -> AuditActor {
        let origin = format!("uid {}", rustix::process::getuid().as_raw());
        let name = sanitize_text(&self.who.clone().unwrap_or_else(login_name));
        AuditActor::new(if name.is_empty() { origin.clone() } else { name }, origin)
    }

    pub(crate) fn reason(&self) -> String {
        sanitize_text(self.why.as_deref().unwrap_or_default())
    }

    /// Runs `change`, and appends its result to the audit log as `action` with `params`, a JSON object.
    pub(crate) fn run_audited(
        &self,
        server: &ServerConfig,
        action: &str,
        mut params: Value,
        change: impl FnOnce(&mut StateDirAccess<'_>) -> Result<OfflineOutcome, String>,
    ) -> Result<String, String> {
        // Read the user ID before the change switches to the directory's owner.
        let actor = self.actor();
        params["who"] = actor.name.clone().into();
        params["why"] = self.reason().into();
        let mut access = StateDirAccess { server, entered: None };
        let result = change(&mut access);
        let outcome = result.as_ref().map(|outcome| outcome.summary.clone()).map_err(String::clone);
        // A rejected change does not create the state directory.
        if result.is_ok() || access.entered.is_some() || server.state.exists() {
            let entry = actor.audit_entry(unix_now(), action, &params, &outcome);
            let written = access.enter().and_then(|directory| {
                append_audit_entry(&directory, &entry).map_err(|error| error.to_string())
            });
            if let (Ok(_), Err(error)) = (&result, written) {
                let path = server.state.join(AUDIT_FILE);
                print_stderr_line(format_args!(
                    "steerdns: the change was applied, but cannot be recorded in `{}`: {error}",
                    path.display()
                ));
            }
        }
        result.map(|outcome| outcome.output)
    }
}

impl StateDirAccess<'_> {
    /// Returns the path at which to write to the state directory. If running as root, first switches to the
    /// directory's owner, so that the server can read the new files.
    pub(crate) fn enter(&mut self) -> Result<PathBuf, String> {
        if let Some(directory) = &self.entered {
            return Ok(directory.clone());
        }
        let directory = steerdns_server::process::privileges::switch_to_state_owner(self.server)?;
        self.entered = Some(directory.clone());
        Ok(directory)
    }
}

/// Shortens a user name or reason to one line of at most [`MAX_TEXT_CHARS`] characters.
fn sanitize_text(text: &str) -> String {
    to_single_line(text.trim(), MAX_TEXT_CHARS)
}

/// Returns the name of the logged-in user, even under `sudo`, or an empty string if it is unknown.
pub(crate) fn login_name() -> String {
    let mut names = ["SUDO_USER", "USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    names.find(|name| !name.is_empty()).unwrap_or_default()
}

//! `steerdns restore`: restores the configuration and state from a backup.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::cli::control::change_args::login_name;
use crate::cli::monitor::status::OutputFormat;
use crate::cli::{ConfigArgs, print_stdout, report_failure};
use steerdns_config::text::wording::{format_count, format_value};
use steerdns_core::observability::alert::message::format_rfc3339;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::clock::unix_now;
use steerdns_server::backup;

/// Restores a backup of `steerdns backup`: steerdns.toml to the path of --config, and the other files to where that names them. Before it
/// writes anything, it checks every octet, and whether a server could start with the files.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// The backup
    #[arg(value_name = "FILE")]
    from: PathBuf,
    /// Check the backup, and write nothing
    #[arg(long)]
    check: bool,
    /// Rename existing files to `*.before-restore`; by default they make the restore fail
    #[arg(long, conflicts_with = "check")]
    replace: bool,
    /// Allow files in this directory, too, beside that of steerdns.toml and /var/lib/steerdns; may be repeated
    #[arg(long, value_name = "DIR")]
    into: Vec<PathBuf>,
    /// Your name, for the audit log; by default the logged-in user
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Your reason, for the audit log
    #[arg(long, value_name = "TEXT", default_value = "")]
    why: String,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    config: ConfigArgs,
}

impl RestoreArgs {
    /// Restores the configuration and state from a backup archive, and prints the outcome.
    pub(crate) fn run(self) -> ExitCode {
        match self.restore_backup() {
            Ok(output) => print_stdout(output),
            Err(message) => report_failure(message),
        }
    }

    /// Verifies the backup, restores it unless --check is given, and returns the text to print.
    fn restore_backup(self) -> Result<String, String> {
        let config = self.config.path();
        let plan = backup::plan_restore(&self.from, &config, &self.into)?;
        let files = plan.file_count(self.replace || self.check);
        let skipped: Vec<PathBuf> =
            plan.skipped_tls_files(self.replace || self.check).into_iter().map(Into::into).collect();
        if !self.check {
            let actor = AuditActor {
                name: self.who.unwrap_or_else(login_name),
                origin: format!("uid {}", rustix::process::getuid().as_raw()),
                token_name: None,
            };
            let outcome = format!(
                "{} are restored, saved at {}",
                format_count(files, "file"),
                format_rfc3339(plan.created_at())
            );
            let request = json!({ "backup": self.from, "why": self.why, "replace": self.replace });
            plan.execute(self.replace, &actor.audit_entry(unix_now(), "restore", &request, &Ok(outcome)))?;
        }
        if self.format == OutputFormat::Json {
            return Ok(format!(
                "{}\n",
                json!({
                    "restored": !self.check, "files": files, "made_by": plan.created_by(),
                    "made": format_rfc3339(plan.created_at()), "missing": plan.missing_databases(), "stranger": plan.unknown_user(),
                    "left": skipped,
                })
            ));
        }
        let (files, created_by, created_at) =
            (format_count(files, "file"), format_value(plan.created_by()), format_rfc3339(plan.created_at()));
        let mut output = match self.check {
            true => {
                format!("{} is sound: {files}, saved by {created_by} at {created_at}\n", self.from.display())
            }
            false => {
                format!(
                    "{files} are restored, saved by {created_by} at {created_at}; `{}` names them\n",
                    config.display()
                )
            }
        };
        for path in &skipped {
            let (path, directory) = (path.display(), path.parent().unwrap_or(Path::new("/")).display());
            output += &format!(
                "`{path}` is not restored: certificates that exist stay unless you add `--replace`, and those of other directories need `--into {directory}`\n"
            );
        }
        for path in plan.missing_databases() {
            output += &format!(
                "the database `{}` is neither here nor in the backup: copy it here before the start\n",
                path.display()
            );
        }
        if let Some(user) = plan.unknown_user() {
            output += &format!(
                "this machine has no user `{}`: that user's files now belong to you\n",
                format_value(user)
            );
        }
        Ok(output)
    }
}

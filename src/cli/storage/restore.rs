//! `steerdns restore`: restores the configuration and state from a backup.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::cli::support::offline_change::AttributionArgs;
use crate::cli::support::output::OutputFormat;
use crate::cli::{ConfigArgs, print_stdout, report_failure};
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_count;
use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;
use steerdns_server::backup;

/// Restore from a backup.
///
/// Writes steerdns.toml to the --config path, and the other files to the paths set in steerdns.toml. Before
/// writing anything, verifies that the backup is intact and that a server could start with the restored
/// configuration.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Archive created by `steerdns backup`
    #[arg(value_name = "FILE")]
    from: PathBuf,
    /// Verify the backup without writing any files
    #[arg(long)]
    check: bool,
    /// Replace existing files, and rename the old ones to `*.before-restore`; without this option, the
    /// restore fails if a file already exists
    #[arg(long, conflicts_with = "check")]
    replace: bool,
    /// Allow restoring files to this directory, in addition to /var/lib/steerdns, /var/lib/steerdns-rtt and
    /// the directory that contains steerdns.toml; may be repeated
    #[arg(long, visible_alias = "state-dir", value_name = "DIR")]
    into: Vec<PathBuf>,
    #[command(flatten)]
    attribution: AttributionArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    config: ConfigArgs,
}

impl RestoreArgs {
    pub(crate) fn run(self) -> ExitCode {
        self.restore_backup().map_or_else(report_failure, print_stdout)
    }

    /// Verifies the backup, restores it unless --check is given, and returns the text to print.
    fn restore_backup(self) -> Result<String, String> {
        if self.from.as_os_str() == "-" && !self.from.exists() {
            return Err("cannot restore from standard input; save the backup to a file first".into());
        }

        let config = self.config.path();
        let plan = backup::plan_restore(&self.from, &config, &self.into)?;
        let files = plan.file_count(self.replace || self.check);
        let skipped: Vec<PathBuf> =
            plan.skipped_tls_files(self.replace || self.check).into_iter().map(Into::into).collect();

        if !self.check {
            let actor = self.attribution.actor();
            let outcome = format!(
                "restored {} from a backup created at {}",
                format_count(files, "file"),
                format_rfc3339(plan.created_at())
            );
            let request =
                json!({ "backup": self.from, "why": self.attribution.reason(), "replace": self.replace });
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

        let files = format_count(files, "file");
        let created_by = format_value(plan.created_by());
        let created_at = format_rfc3339(plan.created_at());
        let mut output = match self.check {
            true => {
                format!(
                    "backup {} is valid: {files}, created by {created_by} at {created_at}\n",
                    self.from.display()
                )
            }
            false => {
                format!(
                    "restored {files} from a backup created by {created_by} at {created_at}; the \
                     configuration is in `{}`\n",
                    config.display()
                )
            }
        };

        for path in &skipped {
            let directory = path.parent().unwrap_or(Path::new("/")).display();
            let path = path.display();
            output += &format!(
                "skipped `{path}`: either the certificate or key already exists (use `--replace`), or the \
                 directory is not an allowed destination (use `--into {directory}`)\n"
            );
        }
        for path in plan.missing_databases() {
            output += &format!(
                "database `{}` does not exist and is not in the backup; copy the database to that path \
                 before starting the server\n",
                path.display()
            );
        }
        if let Some(user) = plan.unknown_user() {
            output += &format!(
                "user `{}` does not exist on this machine; the files that belonged to that user are now \
                 owned by you\n",
                format_value(user)
            );
        }
        Ok(output)
    }
}

//! `steerdns restore`

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use super::change::logged_in;
use super::status::Form;
use super::{Config, failed, print};
use crate::files::text::wording::{format_count, format_value};
use crate::insight::alert::message::format_rfc3339;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::unix_now;
use crate::server::backup;

/// Restores a backup of `steerdns backup`: steerdns.toml to the path of --config, and the other files to where that names them. Before it
/// writes anything, it checks every octet, and whether a server could start with the files.
#[derive(Debug, clap::Args)]
pub(super) struct Restore {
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
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    config: Config,
}

impl Restore {
    pub(super) fn run(self) -> ExitCode {
        match self.restore() {
            Ok(words) => print(words),
            Err(what) => failed(what),
        }
    }

    fn restore(self) -> Result<String, String> {
        let config = self.config.file();
        let plan = backup::plan_restore(&self.from, &config, &self.into)?;
        let files = plan.file_count(self.replace || self.check);
        let left: Vec<PathBuf> =
            plan.skipped_tls_files(self.replace || self.check).into_iter().map(Into::into).collect();
        if !self.check {
            let by = AuditActor {
                name: self.who.unwrap_or_else(logged_in),
                origin: format!("uid {}", rustix::process::getuid().as_raw()),
                token_name: None,
            };
            let done = format!(
                "{} are restored, saved at {}",
                format_count(files, "file"),
                format_rfc3339(plan.created_at())
            );
            let asked = json!({ "backup": self.from, "why": self.why, "replace": self.replace });
            plan.execute(self.replace, &by.audit_entry(unix_now(), "restore", &asked, &Ok(done)))?;
        }
        if self.format == Form::Json {
            return Ok(format!(
                "{}\n",
                json!({
                    "restored": !self.check, "files": files, "made_by": plan.created_by(),
                    "made": format_rfc3339(plan.created_at()), "missing": plan.missing_databases(), "stranger": plan.unknown_user(),
                    "left": left,
                })
            ));
        }
        let (files, by, made) =
            (format_count(files, "file"), format_value(plan.created_by()), format_rfc3339(plan.created_at()));
        let mut words = match self.check {
            true => format!("{} is sound: {files}, saved by {by} at {made}\n", self.from.display()),
            false => {
                format!("{files} are restored, saved by {by} at {made}; `{}` names them\n", config.display())
            }
        };
        for path in &left {
            let (path, directory) = (path.display(), path.parent().unwrap_or(Path::new("/")).display());
            words += &format!(
                "`{path}` is not restored: certificates that exist stay unless you add `--replace`, and those of other directories need `--into {directory}`\n"
            );
        }
        for path in plan.missing_databases() {
            words += &format!(
                "the database `{}` is neither here nor in the backup: copy it here before the start\n",
                path.display()
            );
        }
        if let Some(user) = plan.unknown_user() {
            words += &format!(
                "this machine has no user `{}`: that user's files now belong to you\n",
                format_value(user)
            );
        }
        Ok(words)
    }
}

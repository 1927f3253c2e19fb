//! `steerdns backup`: saves the configuration and state to an archive.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::cli::support::output::OutputFormat;
use crate::cli::{ConfigArgs, print_stderr_line, print_stdout, report_failure};
use steerdns_core::base::text::format_count;
use steerdns_server::backup::create_backup;

/// Back up the configuration and server state.
///
/// Writes one archive that contains steerdns.toml, the files it references, and the state directory. The
/// server can keep running during the backup. The archive is readable only by its owner, because it may
/// contain keys and tokens.
#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Archive to create, or `-` for standard output (for example, to pipe it into an encryption tool)
    #[arg(value_name = "FILE")]
    to: PathBuf,
    /// Include the GeoIP databases, which are omitted by default because they are large and can be downloaded
    /// again
    #[arg(long)]
    databases: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    config: ConfigArgs,
}

impl BackupArgs {
    /// If the destination is `-`, writes only the archive to standard output.
    pub(crate) fn run(self) -> ExitCode {
        let output = if self.to == Path::new("-") { None } else { Some(&*self.to) };
        if output.is_none()
            && let Err(error) = restrict_redirected_file()
        {
            print_stderr_line(format_args!(
                "steerdns: cannot make the output file private: {error}; run `chmod 600` on it"
            ));
        }

        let summary = match create_backup(&self.config.path(), output, self.databases) {
            Ok(summary) => summary,
            Err(message) => return report_failure(message),
        };
        for path in &summary.unreadable {
            print_stderr_line(format_args!(
                "steerdns: the backup omits `{}`, which cannot be read",
                path.display()
            ));
        }

        let Some(output) = output else { return ExitCode::SUCCESS };
        if self.format == OutputFormat::Json {
            return print_stdout(format_args!(
                "{}\n",
                json!({
                    "file": output, "files": summary.config_files, "state": summary.state_files, "databases_left": summary.omitted_databases,
                    "key_left": summary.omitted_tls_key,
                })
            ));
        }

        let mut report = format!(
            "backed up {} and {} to {}; keep the backup private, because it may contain keys and tokens\n",
            format_count(summary.config_files, "configuration file"),
            format_count(summary.state_files, "state file"),
            output.display(),
        );
        if summary.omitted_databases > 0 {
            let omitted = format_count(summary.omitted_databases, "GeoIP database");
            report += &format!("skipped {omitted}; use `--databases` to include GeoIP databases\n");
        }
        if let Some(key) = &summary.omitted_tls_key {
            let key = key.display();
            report += &format!(
                "skipped the TLS certificate and key because one or both files cannot be read \
                 (key file: `{key}`)\n"
            );
        }
        print_stdout(report)
    }
}

/// The shell creates a file with the user's umask, but the archive contains private keys.
fn restrict_redirected_file() -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = stdout.metadata()?;
    if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        stdout.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(())
}

//! `steerdns backup`: saves the configuration and state to an archive.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::cli::monitor::status::OutputFormat;
use crate::cli::{ConfigArgs, print_stdout, report_failure};
use steerdns_config::text::wording::format_count;
use steerdns_server::backup::create_backup;

/// Saves a server into one file: steerdns.toml, the files that it names, and the state directory. The server may run meanwhile. Only you
/// can read the file, since it may hold keys and tokens.
#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Path of the new file; `-`: standard output, e.g. for a program that encrypts it
    #[arg(value_name = "FILE")]
    to: PathBuf,
    /// Include the GeoIP databases. They are large, and their maker offers newer ones
    #[arg(long)]
    databases: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    config: ConfigArgs,
}

impl BackupArgs {
    /// Writes a backup archive and prints a summary. If the destination is `-`, writes only the archive to
    /// standard output.
    pub(crate) fn run(self) -> ExitCode {
        let output = Some(&*self.to).filter(|output| *output != Path::new("-"));
        let summary = match create_backup(&self.config.path(), output, self.databases) {
            Ok(summary) => summary,
            Err(message) => return report_failure(message),
        };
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
            "{}: {}, and {} of the server's state; keep it as secret as the keys in it\n",
            output.display(),
            format_count(summary.config_files, "file"),
            format_count(summary.state_files, "file"),
        );
        if summary.omitted_databases > 0 {
            let omitted = format_count(summary.omitted_databases, "database");
            report += &format!("{omitted} that steerdns.toml names are not in it (`--databases`)\n");
        }
        if let Some(key) = &summary.omitted_tls_key {
            let key = key.display();
            report += &format!(
                "the certificate of `[https]` and its key are not in it: `{key}` or the certificate cannot be read\n"
            );
        }
        print_stdout(report)
    }
}

//! `steerdns backup`

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use super::status::Form;
use super::{Config, failed, print};
use crate::files::text::wording::format_count;
use crate::server::backup::create_backup;

/// Saves a server into one file: steerdns.toml, the files that it names, and the state directory. The server may run meanwhile. Only you
/// can read the file, since it may hold keys and tokens.
#[derive(Debug, clap::Args)]
pub(super) struct Backup {
    /// Path of the new file; `-`: standard output, e.g. for a program that encrypts it
    #[arg(value_name = "FILE")]
    to: PathBuf,
    /// Include the GeoIP databases. They are large, and their maker offers newer ones
    #[arg(long)]
    databases: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    config: Config,
}

impl Backup {
    pub(super) fn run(self) -> ExitCode {
        let to = Some(&*self.to).filter(|to| *to != Path::new("-"));
        let saved = match create_backup(&self.config.file(), to, self.databases) {
            Ok(saved) => saved,
            Err(what) => return failed(what),
        };
        let Some(to) = to else { return ExitCode::SUCCESS };
        if self.format == Form::Json {
            return print(format_args!(
                "{}\n",
                json!({
                    "file": to, "files": saved.config_files, "state": saved.state_files, "databases_left": saved.omitted_databases,
                    "key_left": saved.omitted_tls_key,
                })
            ));
        }
        let mut words = format!(
            "{}: {}, and {} of the server's state; keep it as secret as the keys in it\n",
            to.display(),
            format_count(saved.config_files, "file"),
            format_count(saved.state_files, "file"),
        );
        if saved.omitted_databases > 0 {
            let left = format_count(saved.omitted_databases, "database");
            words += &format!("{left} that steerdns.toml names are not in it (`--databases`)\n");
        }
        if let Some(key) = &saved.omitted_tls_key {
            let key = key.display();
            words += &format!(
                "the certificate of `[https]` and its key are not in it: `{key}` or the certificate cannot be read\n"
            );
        }
        print(words)
    }
}

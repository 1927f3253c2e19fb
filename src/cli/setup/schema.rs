//! `steerdns schema`: describes all configuration keys.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::cli::print_stdout;
use crate::cli::support::output::OutputFormat;
use steerdns_config::schema;

/// Print the configuration schema or key reference.
///
/// Describes every key of a configuration file, either as a JSON Schema for completion and validation in
/// editors, or as human-readable text.
#[derive(Debug, clap::Args)]
pub(crate) struct SchemaArgs {
    /// File to describe: steerdns.toml, clusters.toml or a zone's TOML file. Any other filename is treated as
    /// a zone's TOML file, and the file does not have to exist
    #[arg(value_name = "FILE", required_unless_present = "words")]
    file: Option<PathBuf>,
    /// Print a human-readable reference of all keys in all files, as in docs/configuration.md
    #[arg(long, visible_alias = "markdown", conflicts_with = "file")]
    words: bool,
    /// Output format: `json` prints a JSON Schema (the default with FILE), and `text` prints a reference
    /// table
    #[arg(long, value_enum)]
    format: Option<OutputFormat>,
}

impl SchemaArgs {
    pub(crate) fn run(self) -> ExitCode {
        let file = self.file.map(|file| {
            schema::schema_for_file_name(&file.file_name().unwrap_or_default().to_string_lossy())
        });
        match (file, self.format) {
            (Some(file), Some(OutputFormat::Text)) => print_stdout(schema::render_file_reference(file)),
            (Some(file), _) => print_stdout(format_args!("{:#}\n", schema::file_json_schema(file))),
            (None, Some(OutputFormat::Json)) => {
                print_stdout(format_args!("{:#}\n", schema::all_json_schemas()))
            }
            (None, _) => print_stdout(schema::render_reference()),
        }
    }
}

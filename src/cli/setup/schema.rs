//! `steerdns schema`: describes all configuration keys.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::cli::monitor::status::OutputFormat;
use crate::cli::print_stdout;
use steerdns_config::schema;

/// Prints every key that a file may have: as a JSON Schema, with which editors complete and check the file, or in words.
#[derive(Debug, clap::Args)]
pub(crate) struct SchemaArgs {
    /// steerdns.toml, clusters.toml, or the file of a zone under any name; it need not exist
    #[arg(value_name = "FILE", required_unless_present = "words")]
    file: Option<PathBuf>,
    /// Print all keys of all files in words, as in docs/keys.md
    #[arg(long, conflicts_with = "file")]
    words: bool,
    /// Output format: `json`, the default for a FILE, is a JSON Schema; `text` is a table in words
    #[arg(long, value_enum)]
    format: Option<OutputFormat>,
}

impl SchemaArgs {
    /// Prints the JSON Schema or the text reference, for one kind of configuration file or for all.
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

//! `steerdns import`: converts the configuration of another nameserver or DNS tool.

use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::cli::support::output::DiagnosticFormatArg;
use crate::cli::{print_stderr, print_stdout, report_failure, write_stdout};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::diagnostic::render;
use steerdns_config::read::FileSystem;
use steerdns_core::base::text::{format_count, format_list};
use steerdns_core::dns::wire::name::Name;
use steerdns_import::{ImportFormat, ImportOptions, ImportOutput, import_config};
use steerdns_io::load::ConfigLoader;
use steerdns_io::load::disk::{list_entries, read_file};

/// The maximum number of existing files listed in the error message.
const MAX_LISTED_FILES: usize = 5;

/// Convert the configuration of another nameserver or DNS tool.
///
/// Writes an equivalent steerdns configuration, and reports where steerdns behaves differently. Supports
/// BIND, gdnsd, Knot, NSD, PowerDNS, Route 53, Terraform, octoDNS and DNSControl.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    /// Nameserver or tool to import from
    #[arg(value_enum, id = "peer", value_name = "SOURCE")]
    source: ImportFormat,
    /// Files to import, depending on SOURCE.
    ///
    /// gdnsd: the `config` file.
    ///
    /// knot: knot.conf.
    ///
    /// nsd: nsd.conf.
    ///
    /// bind: named.conf or a zone file.
    ///
    /// pdns: pdns.conf, named.conf, the GeoIP backend's YAML file, or a zone file.
    ///
    /// route53: the output of `aws route53 list-resource-record-sets` and `list-health-checks`, or of `cli53
    /// export`.
    ///
    /// terraform: the output of `terraform show -json` for a state or a plan.
    ///
    /// octodns: zone files or the configuration file.
    ///
    /// dnscontrol: the output of `print-ir` or `get-zones --format=zone`.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Directory to write steerdns.toml and zones/ to
    #[arg(long = "output-dir", visible_alias = "into", value_name = "DIR", default_value = "imported")]
    into: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    /// TCP port to check on nodes that have no health check in the source
    #[arg(long, value_name = "PORT", default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Directory to treat as `/` when resolving paths in a configuration copied from another machine
    /// [default: look for files next to the configuration]
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// BIND view or DNSControl tag to import, or `private` for Terraform private zones [default: the public
    /// view]
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// Zone name to use for Terraform records whose zone is not defined in the input; may be repeated
    #[arg(long = "zone", value_name = "ZONE", value_parser = parse_zone_name)]
    zones: Vec<Name>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiagnosticFormatArg::Full)]
    format: DiagnosticFormatArg,
}

/// Parses an absolute domain name. The trailing dot is optional.
fn parse_zone_name(text: &str) -> Result<Name, String> {
    Name::parse(text, Some(&Name::root())).map_err(|error| error.to_string())
}

impl ImportArgs {
    /// Writes nothing if the source files have errors.
    pub(crate) fn run(self) -> ExitCode {
        let current_dir = std::env::current_dir().unwrap_or_default();
        let disk = FileSystem { read_file: &read_file, list_dir: &list_entries };
        let root = self.root.clone();
        let view = self.view.clone();
        let zones = self.zones.clone();
        let options = ImportOptions { current_dir, default_check_port: self.port, root, view, zones };

        let ImportOutput { files, diagnostics: remarks, summary } =
            match import_config(self.source, &self.files, disk, &options) {
                Ok(imported) => imported,
                Err(diagnostics) => {
                    write_stdout(self.format_diagnostics(&diagnostics));
                    return report_failure(
                        "import failed because the source files have errors; no files were written",
                    );
                }
            };
        if let Err(message) = self.write_files(&files) {
            return report_failure(message);
        }

        let config = self.into.join("steerdns.toml");
        let loaded = ConfigLoader::new(&config).load();

        let mut text = self.format_diagnostics(&remarks);
        if self.format == DiagnosticFormatArg::Full {
            let remarks = if remarks.is_empty() {
                "everything was converted".into()
            } else {
                render::format_counts(&remarks)
            };
            text += &format!(
                "wrote {} to {} ({remarks})\n",
                format_count(files.len(), "file"),
                self.into.display()
            );
            text += &summary.to_string();
        }
        match &loaded {
            Ok(_) if self.format == DiagnosticFormatArg::Full => {
                let config = config.display();
                print_stdout(format_args!(
                    "{text}the new configuration passes `steerdns check --config {config}`; run \
                     `steerdns serve --config {config}` to serve it on port 5300\n"
                ))
            }
            Ok(_) => {
                write_stdout(text);
                // Programs read these formats, and expect only diagnostics on standard output.
                print_stderr(summary);
                ExitCode::SUCCESS
            }
            Err(diagnostics) => {
                write_stdout(text + &self.format_diagnostics(diagnostics));
                report_failure("the generated configuration has errors; fix them and run `steerdns check`")
            }
        }
    }

    fn format_diagnostics(&self, diagnostics: &[Diagnostic]) -> String {
        render::render_diagnostics(diagnostics, self.format.to_render_format(std::io::stdout().is_terminal()))
    }

    /// Without --force, writes no file if any of them already exists.
    fn write_files(&self, files: &[(PathBuf, String)]) -> Result<(), String> {
        let existing = files.iter().map(|(path, _)| self.into.join(path)).filter(|path| path.exists());
        let existing: Vec<String> = existing.map(|path| path.display().to_string()).collect();
        if !existing.is_empty() && !self.force {
            let names = format_list(&existing[..existing.len().min(MAX_LISTED_FILES)], "and");
            return Err(format!(
                "{names} would be overwritten: choose another directory with `--output-dir`, or use `--force`"
            ));
        }
        for (path, text) in files {
            let path = self.into.join(path);
            let directory = path.parent().unwrap_or(Path::new("."));
            let result = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
            result.map_err(|error| format!("cannot write `{}`: {error}", path.display()))?;
        }
        Ok(())
    }
}

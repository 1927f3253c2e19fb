//! `steerdns import`
#![allow(clippy::disallowed_methods)] // A shell: it writes files.

use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::check::Format;
use super::{failed, print};
use crate::dns::wire::name::Name;
use crate::files::diagnostic::Diagnostic;
use crate::files::diagnostic::render;
use crate::files::import::{ImportFormat, ImportOptions, ImportOutput, import_config};
use crate::files::read::FileSystem;
use crate::files::text::wording::{format_count, format_list};
use crate::io::load::ConfigLoader;
use crate::io::load::disk::{list_entries, read_file};

/// The most existing files that the error message names.
const NAMED_MAX: usize = 5;

/// Converts the configuration of another nameserver, of Route 53, Terraform, octoDNS or DNSControl, and lists what steerdns does differently.
#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The nameserver or tool that it is from
    #[arg(value_enum)]
    peer: Source,
    /// gdnsd: its config; knot: knot.conf; pdns: pdns.conf, named.conf, the geoip backend's YAML or a zone; bind: named.conf or
    /// a zone; nsd: nsd.conf; route53: what `aws route53 list-resource-record-sets` and `list-health-checks`, or `cli53 export` write;
    /// terraform: what `terraform show -json` writes of a state or a plan; octodns: zones, or the configuration; dnscontrol: what
    /// `print-ir` or `get-zones --format=zone` write
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write steerdns.toml and zones/ into this directory
    #[arg(long, value_name = "DIR", default_value = "imported")]
    into: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    /// The TCP port of the check for nodes that the source does not probe
    #[arg(long, value_name = "PORT", default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// The directory that stands for `/` in the paths of a copied configuration [default: files are looked for beside it]
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// The view of BIND, the tag of DNSControl, or `private` for the private zones of Terraform [default: what the public gets]
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// A zone for records of Terraform whose zone is not in its files; may be repeated
    #[arg(long = "zone", value_name = "NAME", value_parser = zone)]
    zones: Vec<Name>,
    /// How remarks are printed
    #[arg(long, value_enum, default_value_t = Format::Full)]
    format: Format,
}

/// A nameserver or tool whose configuration can be converted.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Source {
    Gdnsd,
    Knot,
    Pdns,
    Route53,
    Octodns,
    Bind,
    Nsd,
    #[value(alias = "opentofu", alias = "tofu")]
    Terraform,
    Dnscontrol,
}

fn zone(text: &str) -> Result<Name, String> {
    Name::parse(text, Some(&Name::root())).map_err(|why| why.to_string())
}

impl From<Source> for ImportFormat {
    fn from(source: Source) -> ImportFormat {
        match source {
            Source::Gdnsd => ImportFormat::Gdnsd,
            Source::Knot => ImportFormat::Knot,
            Source::Pdns => ImportFormat::Pdns,
            Source::Route53 => ImportFormat::Route53,
            Source::Octodns => ImportFormat::Octodns,
            Source::Bind => ImportFormat::Bind,
            Source::Nsd => ImportFormat::Nsd,
            Source::Terraform => ImportFormat::Terraform,
            Source::Dnscontrol => ImportFormat::Dnscontrol,
        }
    }
}

impl Import {
    pub(super) fn run(self) -> ExitCode {
        let here = std::env::current_dir().unwrap_or_default();
        let disk = FileSystem { read_file: &read_file, list_dir: &list_entries };
        let (root, view, zones) = (self.root.clone(), self.view.clone(), self.zones.clone());
        let options = ImportOptions { current_dir: here, default_check_port: self.port, root, view, zones };
        let ImportOutput { files, diagnostics: remarks } =
            match import_config(self.peer.into(), &self.files, disk, &options) {
                Ok(imported) => imported,
                Err(issues) => {
                    print(self.shown(&issues));
                    return failed("nothing was written, since the files have errors");
                }
            };
        if let Err(what) = self.write(&files) {
            return failed(what);
        }
        let config = self.into.join("steerdns.toml");
        let loaded = ConfigLoader::new(&config).load();
        let mut text = self.shown(&remarks);
        if self.format == Format::Full {
            let remarks = if remarks.is_empty() {
                "everything was converted".into()
            } else {
                format_count(remarks.len(), "remark")
            };
            text += &format!("{remarks}; {} in {}\n", format_count(files.len(), "file"), self.into.display());
        }
        match &loaded {
            Ok(_) if self.format == Format::Full => {
                let config = config.display();
                print(format_args!(
                    "{text}`steerdns check --config {config}` accepts them; `steerdns serve --config {config}` answers on port 5300\n"
                ))
            }
            Ok(_) => print(text),
            Err(issues) => {
                print(text + &self.shown(issues));
                failed("the new files have errors: correct them, and run `steerdns check`")
            }
        }
    }

    fn shown(&self, issues: &[Diagnostic]) -> String {
        render::render_diagnostics(issues, self.format.shown(std::io::stdout().is_terminal()))
    }

    /// Writes all files; without --force, none if one exists already.
    fn write(&self, files: &[(PathBuf, String)]) -> Result<(), String> {
        let there = files.iter().map(|(path, _)| self.into.join(path)).filter(|path| path.exists());
        let there: Vec<String> = there.map(|path| path.display().to_string()).collect();
        if !there.is_empty() && !self.force {
            let named = format_list(&there[..there.len().min(NAMED_MAX)], "and");
            return Err(format!("{named} would be overwritten: choose another `--into`, or use `--force`"));
        }
        for (path, text) in files {
            let path = self.into.join(path);
            let directory = path.parent().unwrap_or(Path::new("."));
            let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
            written.map_err(|error| format!("`{}` cannot be written: {error}", path.display()))?;
        }
        Ok(())
    }
}

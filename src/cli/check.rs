//! `steerdns check`

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use super::{Config, print};
use crate::files::diagnostic::render;
use crate::files::diagnostic::{Diagnostic, Severity};
use crate::files::server::ServerConfig;
use crate::files::text::wording::format_count;
use crate::insight::alert::evaluate::stale_measurement_conditions;
use crate::insight::alert::message::format_rfc3339;
use crate::io::clock::unix_now;
use crate::io::load::lint_builtin_geoip::lint_builtin_table;
use crate::io::load::lint_permissions::lint_secret_permissions;
use crate::io::load::{ConfigLoader, LoadedConfig};
use crate::io::net::tls_cert::CertResolver;
use crate::server::listeners::xdp::check_xdp_support;

/// Reads and compiles all files as `serve` does, and prints their errors, warnings and notes. The exit status is 1 if there is an error.
#[derive(Debug, clap::Args)]
pub(super) struct Check {
    #[command(flatten)]
    config: Config,
    /// A working copy of the repository that `[git]` names, to check in place of the commit in force
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// Fail on warnings, too; `--strict=new` also fails on notes: what earlier releases let pass
    #[arg(long, value_name = "WHAT", num_args = 0..=1, require_equals = true, default_missing_value = "warnings")]
    strict: Option<Strict>,
    /// How errors and warnings are printed
    #[arg(long, value_enum, default_value_t = Format::Full)]
    format: Format,
}

/// What makes a check fail beside errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Strict {
    /// Warnings; `--strict` alone is the same
    Warnings,
    /// Warnings and notes
    New,
}

impl Strict {
    /// The least severity that makes a check fail.
    fn least(of: Option<Strict>) -> Severity {
        match of {
            None => Severity::Error,
            Some(Strict::Warnings) => Severity::Warning,
            Some(Strict::New) => Severity::Note,
        }
    }
}

/// How errors and warnings are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// With the lines of the files; `text` is the same.
    #[value(alias = "text")]
    Full,
    /// One a line, for editors.
    Short,
    /// One JSON object a line, for programs.
    Json,
}

impl Format {
    /// The format of [`render::render_diagnostics`], in colour for a terminal.
    pub(super) fn shown(self, is_terminal: bool) -> render::DiagnosticFormat {
        match self {
            Format::Full if is_terminal => render::DiagnosticFormat::Colored,
            Format::Full => render::DiagnosticFormat::Full,
            Format::Short => render::DiagnosticFormat::Short,
            Format::Json => render::DiagnosticFormat::Json,
        }
    }
}

impl Check {
    pub(super) fn run(self) -> ExitCode {
        let loaded =
            ConfigLoader { working_copy: self.tree.as_deref(), ..ConfigLoader::new(&self.config.file()) }
                .load();
        let issues = match &loaded {
            Ok(loaded) => {
                let identity = uncertified(&loaded.server).into_iter().collect::<Vec<_>>();
                let secrets = lint_secret_permissions(&loaded.server);
                let xdp = without_xdp(&loaded.server).into_iter().collect::<Vec<_>>();
                let geoip = lint_builtin_table(&loaded.server.geoip, &loaded.geo_data.databases, unix_now());
                &[
                    &loaded.diagnostics[..],
                    &loaded.expectations.failures,
                    &identity,
                    &secrets,
                    &outdated(loaded),
                    &xdp,
                    &geoip,
                ]
                .concat()
            }
            Err(issues) => issues,
        };
        let mut text = render::render_diagnostics(issues, self.format.shown(std::io::stdout().is_terminal()));
        if self.format == Format::Full {
            if let Ok(loaded) = &loaded {
                text += &format!("{}\n", summary(loaded));
            }
            if !issues.is_empty() {
                text += &format!("{}\n", render::format_counts(issues));
            }
        }
        print(text);
        let grave = |issue: &Diagnostic| issue.severity >= Strict::least(self.strict);
        if loaded.is_err() || issues.iter().any(grave) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

/// Why the certificate of `[https]` cannot be used.
fn uncertified(server: &ServerConfig) -> Option<Diagnostic> {
    let https = server.https.as_ref()?;
    let files = https.value.identity.clone()?;
    let what = CertResolver::new(files.certificate, files.key).reload_if_changed().err()?;
    Some(Diagnostic::error(https.span.clone(), what))
}

/// Why sockets would answer in place of XDP. Only a note, since the files may be meant for another machine.
fn without_xdp(server: &ServerConfig) -> Option<Diagnostic> {
    let wish = server.udp.xdp.as_ref()?;
    let why = check_xdp_support(wish, &server.listen).err()?;
    Some(Diagnostic::note(wish.interface.span.clone(), format!("sockets answer UDP here, not XDP: {why}")))
}

/// Warnings of learnt tables that are older than `measurements_age`.
fn outdated(loaded: &LoadedConfig) -> Vec<Diagnostic> {
    let old = stale_measurement_conditions(&loaded.plan, loaded.alerts.max_measurement_age, unix_now());
    let warning = |what: String| Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(what) };
    let remedy = "run `steerdns learn` with newer logs, or raise `[alert] measurements_age`";
    old.into_iter().map(|old| warning(old.summary.to_string()).with_hint(remedy)).collect()
}

/// Counts of what was read, the sizes of compiled maps, and the time that it took.
fn summary(loaded: &LoadedConfig) -> String {
    let plan = &loaded.plan;
    // Clusters that write into dynamic zones have only stand-ins here.
    let of_files = plan.inventory.clusters.iter().filter(|cluster| cluster.writer.is_none());
    let nodes: usize = of_files.map(|cluster| cluster.nodes.len()).sum();
    let targets =
        plan.targets.iter().filter(|target| plan.inventory.cluster(target.cluster).writer.is_none());
    let counts = [
        format_count(plan.served_zones.len(), "zone"),
        format_count(plan.zones.name_count(), "name"),
        format_count(plan.services.len(), "service"),
        format_count(plan.inventory.clusters.len(), "cluster"),
        format_count(nodes, "node"),
        format_count(targets.count(), "probe target"),
    ];
    let mut lines = vec![counts.join(", ")];
    for database in &loaded.geo_data.databases {
        let about = database.info();
        let built = format_rfc3339(Duration::from_secs(about.build_epoch));
        let date = built.split('T').next().unwrap_or_default();
        lines.push(format!(
            "{}: {} of {date}, {} networks",
            database.name(),
            about.kind,
            about.network_count
        ));
    }
    if let Some(table) = loaded.geo_data.builtin {
        lines.push(format!("{}: {}", table.name(), table.info()));
    }
    for feed in loaded.geo_data.geofeeds.iter().map(|feed| &feed.packed) {
        let left_out = match feed.skipped_lines {
            0 => String::new(),
            1 => ", 1 line is left out".into(),
            count => format!(", {count} lines are left out"),
        };
        let entries = match feed.entry_count() {
            1 => "1 entry".into(),
            count => format!("{count} entries"),
        };
        lines.push(format!("{}: geofeed, {entries}{left_out}", feed.name));
    }
    lines.push(format!(
        "{}, {}",
        match plan.policies.len() {
            1 => "1 policy".to_owned(),
            count => format!("{count} policies"),
        },
        format_count(plan.maps.len(), "map")
    ));
    for map in &plan.maps {
        let mapped = &map.policy_map;
        lines.push(format!(
            "`{}`: {} ranked lists, {} IPv4 tiles, {} IPv6 tiles, {:.1} MB",
            map.policy,
            mapped.lists.len(),
            mapped.v4.prefix_count(),
            mapped.v6.prefix_count(),
            mapped.memory_bytes() as f64 / 1e6,
        ));
    }
    if loaded.expectations.passed > 0 {
        let verb = if loaded.expectations.passed == 1 { "holds" } else { "hold" };
        lines.push(format!("{} {verb}", format_count(loaded.expectations.passed, "expectation")));
    }
    lines.extend(
        loaded.server.udp.xdp.as_ref().and_then(|wish| check_xdp_support(wish, &loaded.server.listen).ok()),
    );
    let took = loaded.timings;
    lines.push(format!(
        "read in {:.2} s, located in {:.2} s, compiled in {:.2} s",
        took.reading.as_secs_f64(),
        took.geo_data.as_secs_f64(),
        took.compiling.as_secs_f64(),
    ));
    lines.join("\n")
}

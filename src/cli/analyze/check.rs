//! `steerdns check`: validates the configuration and prints its diagnostics.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use crate::cli::{ConfigArgs, print_stdout};
use steerdns_config::diagnostic::render;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::server::ServerConfig;
use steerdns_config::text::wording::format_count;
use steerdns_core::observability::alert::evaluate::stale_measurement_conditions;
use steerdns_core::observability::alert::message::format_rfc3339;
use steerdns_io::clock::unix_now;
use steerdns_io::load::lint_builtin_geoip::lint_builtin_table;
use steerdns_io::load::lint_permissions::lint_secret_permissions;
use steerdns_io::load::{ConfigLoader, LoadedConfig};
use steerdns_net::tls_cert::CertResolver;
use steerdns_server::listeners::xdp::check_xdp_support;

/// Reads and compiles all files as `serve` does, and prints their errors, warnings and notes. The exit status is 1 if there is an error.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// A working copy of the repository that `[git]` names, to check in place of the commit in force
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// Fail on warnings, too; `--strict=new` also fails on notes: what earlier releases let pass
    #[arg(long, value_name = "WHAT", num_args = 0..=1, require_equals = true, default_missing_value = "warnings")]
    strict: Option<StrictLevel>,
    /// How errors and warnings are printed
    #[arg(long, value_enum, default_value_t = DiagnosticFormatArg::Full)]
    format: DiagnosticFormatArg,
}

/// What makes a check fail beside errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StrictLevel {
    /// Warnings; `--strict` alone is the same
    Warnings,
    /// Warnings and notes
    New,
}

impl StrictLevel {
    /// Returns the lowest severity that fails the check at this strictness level.
    fn failing_severity(level: Option<StrictLevel>) -> Severity {
        match level {
            None => Severity::Error,
            Some(StrictLevel::Warnings) => Severity::Warning,
            Some(StrictLevel::New) => Severity::Note,
        }
    }
}

/// How errors and warnings are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DiagnosticFormatArg {
    /// With the lines of the files; `text` is the same.
    #[value(alias = "text")]
    Full,
    /// One a line, for editors.
    Short,
    /// One JSON object a line, for programs.
    Json,
}

impl DiagnosticFormatArg {
    /// Returns the corresponding format for [`render::render_diagnostics`], with color on a terminal.
    pub(crate) fn to_render_format(self, is_terminal: bool) -> render::DiagnosticFormat {
        match self {
            DiagnosticFormatArg::Full if is_terminal => render::DiagnosticFormat::Colored,
            DiagnosticFormatArg::Full => render::DiagnosticFormat::Full,
            DiagnosticFormatArg::Short => render::DiagnosticFormat::Short,
            DiagnosticFormatArg::Json => render::DiagnosticFormat::Json,
        }
    }
}

impl CheckArgs {
    /// Loads the configuration and prints its diagnostics. Fails on errors, and with `--strict` on less
    /// severe diagnostics too.
    pub(crate) fn run(self) -> ExitCode {
        let loaded =
            ConfigLoader { working_copy: self.tree.as_deref(), ..ConfigLoader::new(&self.config.path()) }
                .load();
        let diagnostics = match &loaded {
            Ok(loaded) => {
                let tls = check_certificate(&loaded.server).into_iter().collect::<Vec<_>>();
                let secrets = lint_secret_permissions(&loaded.server);
                let xdp = check_xdp(&loaded.server).into_iter().collect::<Vec<_>>();
                let geoip = lint_builtin_table(&loaded.server.geoip, &loaded.geo_data.databases, unix_now());
                &[
                    &loaded.diagnostics[..],
                    &loaded.expectations.failures,
                    &tls,
                    &secrets,
                    &check_rtt_table_age(loaded),
                    &xdp,
                    &geoip,
                ]
                .concat()
            }
            Err(diagnostics) => diagnostics,
        };
        let mut text = render::render_diagnostics(
            diagnostics,
            self.format.to_render_format(std::io::stdout().is_terminal()),
        );
        if self.format == DiagnosticFormatArg::Full {
            if let Ok(loaded) = &loaded {
                text += &format!("{}\n", format_summary(loaded));
            }
            if !diagnostics.is_empty() {
                text += &format!("{}\n", render::format_counts(diagnostics));
            }
        }
        print_stdout(text);
        let is_fatal =
            |diagnostic: &Diagnostic| diagnostic.severity >= StrictLevel::failing_severity(self.strict);
        if loaded.is_err() || diagnostics.iter().any(is_fatal) {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        }
    }
}

/// Returns an error if the `[https]` certificate is unusable.
fn check_certificate(server: &ServerConfig) -> Option<Diagnostic> {
    let https = server.https.as_ref()?;
    let files = https.value.identity.clone()?;
    let message = CertResolver::new(files.certificate, files.key).reload_if_changed().err()?;
    Some(Diagnostic::error(https.span.clone(), message))
}

/// Returns a note if UDP would fall back from XDP to sockets. It is only a note, because the configuration
/// may be for another machine.
fn check_xdp(server: &ServerConfig) -> Option<Diagnostic> {
    let xdp_config = server.udp.xdp.as_ref()?;
    let reason = check_xdp_support(xdp_config, &server.listen).err()?;
    Some(Diagnostic::note(
        xdp_config.interface.span.clone(),
        format!("sockets answer UDP here, not XDP: {reason}"),
    ))
}

/// Returns a warning for each learned RTT table that is older than `measurements_age`.
fn check_rtt_table_age(loaded: &LoadedConfig) -> Vec<Diagnostic> {
    let old = stale_measurement_conditions(&loaded.plan, loaded.alerts.max_measurement_age, unix_now());
    let warning =
        |message: String| Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(message) };
    let hint = "run `steerdns learn` with newer logs, or raise `[alert] measurements_age`";
    old.into_iter().map(|old| warning(old.summary.to_string()).with_hint(hint)).collect()
}

/// Formats the summary that `steerdns check` prints: counts of the zones, services, clusters and so on that
/// were loaded, the sizes of the compiled client-to-cluster maps, and the load time.
fn format_summary(loaded: &LoadedConfig) -> String {
    let plan = &loaded.plan;
    // Clusters that write to dynamic zones have only placeholder nodes here.
    let static_clusters = plan.inventory.clusters.iter().filter(|cluster| cluster.writer.is_none());
    let nodes: usize = static_clusters.map(|cluster| cluster.nodes.len()).sum();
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
        let metadata = database.info();
        let built = format_rfc3339(Duration::from_secs(metadata.build_epoch));
        let date = built.split('T').next().unwrap_or_default();
        lines.push(format!(
            "{}: {} of {date}, {} networks",
            database.name(),
            metadata.kind,
            metadata.network_count
        ));
    }
    if let Some(table) = loaded.geo_data.builtin {
        lines.push(format!("{}: {}", table.name(), table.info()));
    }
    for feed in loaded.geo_data.geofeeds.iter().map(|feed| &feed.packed) {
        let skipped = match feed.skipped_lines {
            0 => String::new(),
            1 => ", 1 line is left out".into(),
            count => format!(", {count} lines are left out"),
        };
        let entries = match feed.entry_count() {
            1 => "1 entry".into(),
            count => format!("{count} entries"),
        };
        lines.push(format!("{}: geofeed, {entries}{skipped}", feed.name));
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
        loaded
            .server
            .udp
            .xdp
            .as_ref()
            .and_then(|xdp_config| check_xdp_support(xdp_config, &loaded.server.listen).ok()),
    );
    let timings = loaded.timings;
    lines.push(format!(
        "read in {:.2} s, located in {:.2} s, compiled in {:.2} s",
        timings.reading.as_secs_f64(),
        timings.geo_data.as_secs_f64(),
        timings.compiling.as_secs_f64(),
    ));
    lines.join("\n")
}

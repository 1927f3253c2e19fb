//! `steerdns check`: validates the configuration and prints its diagnostics.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use super::delegation::check_delegations;
use super::stored_nodes::StoredNodes;
use crate::cli::support::output::DiagnosticFormatArg;
use crate::cli::{ConfigArgs, write_stdout};
use steerdns_config::diagnostic::render;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::server::ServerConfig;
use steerdns_core::base::text::format_count;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::alert::condition::measurements::stale_table_conditions;
use steerdns_core::topology::cluster::NodeOrigin;
use steerdns_core::topology::machines::{count_machines, count_sites};
use steerdns_io::clock::unix_now;
use steerdns_io::load::lint_builtin_geoip::lint_builtin_table;
use steerdns_io::load::lint_conntrack::lint_conntrack_limit;
use steerdns_io::load::lint_permissions::lint_secret_permissions;
use steerdns_io::load::{ConfigLoader, LoadedConfig, check_before_first_fetch, find_clone};
use steerdns_net::tls_cert::CertResolver;
use steerdns_server::identity::find_name_mismatch;
use steerdns_server::listeners::xdp::check_xdp_support;

/// Validate the configuration.
///
/// Loads and compiles the configuration as `serve` does, and prints all errors, warnings and notes. Exits
/// with status 1 if there are errors.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Check this working copy of the `[git]` repository instead of the active commit
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// Also query each zone's parent and nameservers to verify its NS, glue and DS records and its services
    #[arg(long)]
    delegation: bool,
    /// Treat warnings as failures; with `--strict=new`, also treat notes (the lowest severity) as failures
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, require_equals = true, default_missing_value = "warnings")]
    strict: Option<StrictLevel>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiagnosticFormatArg::Full)]
    format: DiagnosticFormatArg,
}

/// The diagnostics, other than errors, that fail the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StrictLevel {
    /// Fail on warnings (same as `--strict`)
    Warnings,
    /// Fail on warnings and notes
    New,
}

impl StrictLevel {
    /// Returns the lowest diagnostic severity that makes `steerdns check` fail at this `--strict` level.
    /// Without `--strict` (`None`), only errors do.
    fn failing_severity(level: Option<StrictLevel>) -> Severity {
        match level {
            None => Severity::Error,
            Some(StrictLevel::Warnings) => Severity::Warning,
            Some(StrictLevel::New) => Severity::Note,
        }
    }
}

#[derive(Default)]
struct CheckFindings {
    diagnostics: Vec<Diagnostic>,
    /// `None` if the configuration failed to load.
    summary: Option<String>,
    delegation: Vec<Diagnostic>,
    /// The abbreviated commit ID, if the zones were read from the server's own checkout.
    active_commit: Option<String>,
}

impl CheckArgs {
    pub(crate) fn run(self) -> ExitCode {
        let CheckFindings { mut diagnostics, summary, delegation, active_commit } = self.validate();
        diagnostics.extend_from_slice(&delegation);
        let mut text = render::render_diagnostics(
            &diagnostics,
            self.format.to_render_format(std::io::stdout().is_terminal()),
        );

        let has_severity =
            |lowest: Severity| diagnostics.iter().any(|diagnostic| diagnostic.severity >= lowest);
        let (result, exit_code) = if summary.is_none() || has_severity(Severity::Error) {
            match delegation.iter().any(|finding| finding.severity == Severity::Error) {
                true => ("Delegation check failed", ExitCode::FAILURE),
                false => ("Configuration is invalid", ExitCode::FAILURE),
            }
        } else if has_severity(StrictLevel::failing_severity(self.strict)) {
            ("Configuration failed strict validation", ExitCode::FAILURE)
        } else if !delegation.is_empty() {
            ("Configuration is valid, but the delegation needs review", ExitCode::SUCCESS)
        } else if self.delegation {
            ("Configuration and delegation are valid", ExitCode::SUCCESS)
        } else {
            ("Configuration is valid", ExitCode::SUCCESS)
        };

        if self.format == DiagnosticFormatArg::Full {
            text += summary.as_deref().unwrap_or_default();
            text += &format!("configuration file: {}\n", self.config.path().display());
            text += result;
            if !diagnostics.is_empty() {
                text += &format!(" ({})", render::format_counts(&diagnostics));
            }
            if let Some(commit) = active_commit {
                text += &format!("; checked the active commit {commit}, which may not be the newest");
            }
            text.push('\n');
        }

        write_stdout(text);
        exit_code
    }

    fn validate(&self) -> CheckFindings {
        let path = self.config.path();
        let tree = self.tree.clone().or_else(|| find_clone(&path));
        if tree.is_none()
            && let Some((server, mut diagnostics)) = check_before_first_fetch(&path)
        {
            diagnostics.extend(check_machine(&server));
            let message = "cannot check the delegation without the zones from the Git repository";
            let error = Diagnostic::global_error(message).with_hint("pass a clone with `--tree`");
            let delegation = Vec::from_iter(self.delegation.then_some(error));
            return CheckFindings {
                diagnostics,
                summary: Some(String::new()),
                delegation,
                active_commit: None,
            };
        }
        let loader = ConfigLoader { working_copy: tree.as_deref(), ..ConfigLoader::new(&path) };
        let loaded = match loader.load() {
            Ok(loaded) => loaded,
            Err(diagnostics) => return CheckFindings { diagnostics, ..CheckFindings::default() },
        };
        let mut diagnostics = [&loaded.diagnostics[..], &loaded.expectations.failures].concat();
        diagnostics.extend(check_machine(&loaded.server));
        diagnostics.extend(check_rtt_table_age(&loaded));
        diagnostics.extend(lint_builtin_table(&loaded.server.geoip, &loaded.geo_data.databases, unix_now()));
        let (findings, lines) =
            if self.delegation { check_delegations(&loaded.plan) } else { Default::default() };
        let stored_nodes = StoredNodes::read(&loaded.server.state);
        let summary = format!("{}\n{lines}", format_summary(&loaded, &stored_nodes));
        diagnostics.extend(lint_conntrack_limit(&stored_nodes.apply_to(&Arc::new(loaded.plan)).targets));
        let working_copy = if tree.is_none() { loaded.server.working_copy.as_deref() } else { None };
        let commit_id = working_copy.and_then(|path| path.file_name()?.to_str());
        let active_commit = commit_id.map(|id| short_commit_id(id).to_owned());
        CheckFindings { diagnostics, summary: Some(summary), delegation: findings, active_commit }
    }
}

/// Checks what steerdns.toml requires of this machine: certificates, private secret files and XDP support.
fn check_machine(server: &ServerConfig) -> Vec<Diagnostic> {
    let mut diagnostics = lint_secret_permissions(server);
    diagnostics.extend(check_certificate(server));
    diagnostics.extend(check_fleet_name(server));
    diagnostics.extend(check_xdp(server));
    diagnostics
}

fn check_certificate(server: &ServerConfig) -> Option<Diagnostic> {
    server.tls_identities().find_map(|(_, span, files)| {
        let message =
            CertResolver::new(files.certificate.clone(), files.key.clone()).reload_if_changed().err()?;
        Some(Diagnostic::error(span.clone(), message))
    })
}

fn check_fleet_name(server: &ServerConfig) -> Option<Diagnostic> {
    let fleet = server.fleet.as_ref()?;
    Some(Diagnostic::note(fleet.span.clone(), find_name_mismatch(&server.state, &fleet.value)?))
}

/// Returns a note if UDP would fall back from XDP to sockets. It is only a note, because the configuration
/// may be for another machine.
fn check_xdp(server: &ServerConfig) -> Option<Diagnostic> {
    let xdp_config = server.udp.xdp.as_ref()?;
    let reason = check_xdp_support(xdp_config, &server.listen).err()?;
    Some(Diagnostic::note(
        xdp_config.interface.span.clone(),
        format!("XDP is unavailable on this machine, so UDP would use regular sockets: {reason}"),
    ))
}

/// Warns about each RTT table that is older than `[alert] measurements_age`. One cluster's old log does not count,
/// because the cluster may be down, and the change that retires it must pass.
fn check_rtt_table_age(loaded: &LoadedConfig) -> Vec<Diagnostic> {
    let old = stale_table_conditions(&loaded.plan, loaded.alerts.max_measurement_age, unix_now());
    let warning =
        |message: String| Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(message) };
    let hint = "run `steerdns learn` with newer logs, or increase `[alert] measurements_age`";
    old.into_iter().map(|old| warning(old.summary.to_string()).with_hint(hint)).collect()
}

fn format_summary(loaded: &LoadedConfig, stored_nodes: &StoredNodes) -> String {
    let plan = &loaded.plan;
    // Clusters that write to dynamic zones have only placeholder nodes here, and so do inventories.
    let nodes = plan.inventory.nodes();
    let nodes =
        nodes.filter(|(cluster, node)| cluster.writer.is_none() && node.origin == NodeOrigin::Configured);
    let targets = plan.targets.iter().filter(|target| {
        let cluster = plan.inventory.cluster(target.cluster);
        cluster.writer.is_none() && usize::from(target.node) < cluster.configured_nodes().count()
    });
    let counts = [
        format_count(plan.served_zones.len(), "zone"),
        format_count(plan.name_count(), "name"),
        format_count(plan.services.len(), "service"),
        format_count(count_sites(plan.inventory.clusters.iter()), "cluster"),
        format_count(count_machines(nodes), "node"),
        format_count(targets.count(), "probe target"),
    ];

    let mut lines = vec![counts.join(", ")];
    lines.extend(stored_nodes.describe(plan));

    for database in &loaded.geo_data.databases {
        let metadata = database.info();
        let built = format_rfc3339(Duration::from_secs(metadata.build_epoch));
        let date = built.split('T').next().unwrap_or_default();
        lines.push(format!(
            "{}: {}, built on {date}, {} networks",
            database.name(),
            metadata.kind,
            metadata.network_count
        ));
    }
    if let Some(table) = loaded.geo_data.builtin() {
        lines.push(format!("{}: {}", table.name(), table.info()));
    }
    for feed in loaded.geo_data.geofeeds.iter().map(|feed| &feed.packed) {
        let skipped = match feed.skipped_lines {
            0 => String::new(),
            1 => ", 1 line skipped".into(),
            count => format!(", {count} lines skipped"),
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
    let format_prefixes = |count: usize, family: &str| match count {
        1 => format!("1 {family} prefix"),
        _ => format!("{count} {family} prefixes"),
    };
    for map in &plan.maps {
        let mapped = &map.policy_map;
        lines.push(format!(
            "map for policy `{}`: {}, {}, {}, {:.1} MB",
            map.policy,
            format_count(mapped.lists.len(), "cluster ranking"),
            format_prefixes(mapped.v4.count_prefixes(), "IPv4"),
            format_prefixes(mapped.v6.count_prefixes(), "IPv6"),
            mapped.memory_bytes() as f64 / 1e6,
        ));
    }

    if loaded.expectations.passed > 0 {
        // Users' copies of packaging/ci/steerdns-review match this line.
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
        "load time: {:.2}s reading files, {:.2}s processing GeoIP data, {:.2}s compiling",
        timings.reading.as_secs_f64(),
        timings.geo_data.as_secs_f64(),
        timings.compiling.as_secs_f64(),
    ));
    lines.join("\n")
}

//! `steerdns learn`: builds an RTT table from access logs.
#![allow(clippy::disallowed_methods)] // I/O layer: writes the table.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use super::learn_logs::AccessLogReader;
use crate::cli::{ConfigArgs, print_stdout, report_failure};
use steerdns_config::diagnostic::render;
use steerdns_config::tables::rtt::{self, ROWS_MAX};
use steerdns_config::text::duration;
use steerdns_config::text::wording::{format_count, format_list, format_value};
use steerdns_core::steering::learn::{LearnStats, LearnedRttTable, learn_rtt_table};
use steerdns_core::topology::cluster::Inventory;
use steerdns_io::load::{ConfigLoader, LoadedTopology};

/// Build a table of round-trip times from access logs.
///
/// To use the table, set a policy's `rtt` key to its path. Each cluster's log provides the round-trip time
/// (RTT) of its client connections. RTTs for networks without samples are estimated from nearby networks.
#[derive(Debug, clap::Args)]
pub(crate) struct LearnArgs {
    /// Access logs (plain or gzipped) with lines of the form `[unix time,]address,cluster,microseconds`, or
    /// `-` for standard input.
    ///
    /// Use `CLUSTER=FILE`, such as `sin=access.log`, for a log whose lines omit the cluster, or for a list of
    /// SRT connections from MediaMTX.
    #[arg(required = true, value_name = "LOG")]
    logs: Vec<PathBuf>,
    /// Adjust the table for routes that were slower than usual during this period, such as 1h; the period
    /// ends at the newest log line
    #[arg(long, value_name = "DURATION", value_parser = parse_recent_window)]
    recent: Option<Duration>,
    /// Write the table to this file, replacing it atomically [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigArgs,
    /// Use the clusters in this working copy of the `[git]` repository instead of the active commit
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
}

/// An RTT table that has not been written yet, and the messages for the operator.
struct BuiltTable {
    table: String,
    /// Which log lines and networks were used or skipped.
    summary: String,
    /// Printed only after the table has been written.
    success_message: String,
}

/// The recommended `rtt_margin` for a learned table.
const RECOMMENDED_RTT_MARGIN: Duration = Duration::from_millis(5);

/// Parses `steerdns learn --recent`, the period at the end of the access logs in which to look for unusually
/// slow routes. It must be between one minute and 24 hours.
fn parse_recent_window(text: &str) -> Result<Duration, String> {
    let parsed = duration::parse_duration(text).filter(|length| (60..=86_400).contains(&length.as_secs()));
    parsed.ok_or_else(|| "expected a duration from `1m` to `24h`, such as `1h`".into())
}

impl LearnArgs {
    /// Builds a table of round-trip times from clients to clusters out of access logs, and writes it to the
    /// output file or standard output. Prints a summary to standard error.
    pub(crate) fn run(self) -> ExitCode {
        match self.build_table() {
            Ok(BuiltTable { table, summary, success_message }) => {
                eprint!("{summary}");
                let exit_code = match &self.output {
                    None => print_stdout(table),
                    Some(path) => match write_atomically(path, &table) {
                        Ok(()) => ExitCode::SUCCESS,
                        Err(error) => {
                            report_failure(format_args!("cannot write `{}`: {error}", path.display()))
                        }
                    },
                };
                if exit_code == ExitCode::SUCCESS {
                    eprint!("{success_message}");
                }
                exit_code
            }
            Err(message) => report_failure(message),
        }
    }

    /// Builds the table of round-trip times from client networks to clusters out of the access logs.
    fn build_table(&self) -> Result<BuiltTable, String> {
        let located =
            ConfigLoader { working_copy: self.tree.as_deref(), ..ConfigLoader::new(&self.config.path()) }
                .load_topology();
        let LoadedTopology { inventory, locations, policies } = located.map_err(|diagnostics| {
            render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full)
        })?;
        let mut reader = AccessLogReader::new(&inventory, self.recent.unwrap_or_default());
        for log in &self.logs {
            reader.read_log(log).map_err(|message| {
                format!("cannot read `{}`: {message}", format_value(&log.to_string_lossy()))
            })?;
        }
        let (samples, until, mut summary) = reader.finish();
        if self.recent.is_some() && samples.newest_timestamp().is_none() {
            summary += "`--recent` has no effect because no log line starts with a Unix timestamp\n";
        }
        let LearnedRttTable { rows, stats } = learn_rtt_table(samples, &locations, &inventory, ROWS_MAX);
        summary += &format_learn_summary(&stats, &inventory);
        if rows.is_empty() {
            return Err(format!("cannot generate a table: no usable RTT samples\n{}", summary.trim_end()));
        }
        let mut success_message =
            format!("generated an RTT table with {}\n", format_count(rows.len(), "row"));
        if !policies
            .iter()
            .any(|policy| policy.clusters.len() > 1 && policy.rtt_margin == RECOMMENDED_RTT_MARGIN)
        {
            success_message += "hint: set `rtt_margin = \"5ms\"` in policies that use this table; the \
                                default of 20ms is intended for sparse tables\n";
        }
        let keys: Vec<&str> = inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        Ok(BuiltTable { table: rtt::format_rtt_table(&rows, &keys, Some(until)), summary, success_message })
    }
}

/// Formats how many client networks were used to build the RTT table and how many were skipped, with one line
/// for each reason.
fn format_learn_summary(stats: &LearnStats, inventory: &Inventory) -> String {
    let LearnStats {
        networks,
        sampling_interval: sampling_ratio,
        unlocated,
        implausible: mislocated,
        proxied,
        countries,
        slowed_routes: slower_routes,
        dropped_rows,
    } = stats;
    let countries = if *countries == 1 { "1 country".into() } else { format!("{countries} countries") };
    let mut summary = format!("used {} in {countries}\n", format_count(*networks, "network"));
    if *sampling_ratio > 1 {
        summary += &format!("sampled 1 in {sampling_ratio} networks to limit memory use\n");
    }
    let mut add_line = |count: usize, message: &str| {
        if count > 0 {
            summary += &format!("skipped {} {message}\n", format_count(count, "network"));
        }
    };
    add_line(*unlocated, "with an unknown location; a city-level GeoIP database may improve coverage");
    add_line(*mislocated, "whose RTT is impossibly low for the location reported by GeoIP");
    if !proxied.is_empty() {
        let keys: Vec<&str> = proxied.iter().map(|id| &*inventory.cluster(*id).key).collect();
        summary += &format!(
            "skipped the samples from {}: most RTTs are impossibly low, which suggests that clients \
             connect through a proxy\n",
            format_list(&keys, "and")
        );
    }
    if *slower_routes > 0 {
        summary += &format!("found {} with an unusually high RTT\n", format_count(*slower_routes, "route"));
    }
    if *dropped_rows > 0 {
        summary += &format!(
            "dropped {} to stay within the limit of {ROWS_MAX} rows; carriers with the fewest networks were \
             dropped first\n",
            format_count(*dropped_rows, "row")
        );
    }
    summary
}

/// Replaces the file at `path` atomically.
fn write_atomically(path: &Path, text: &str) -> io::Result<()> {
    let mut temp_path = path.to_owned().into_os_string();
    temp_path.push(".new");
    fs::write(&temp_path, text)
        .and_then(|()| File::open(&temp_path)?.sync_all())
        .and_then(|()| fs::rename(&temp_path, path))
}

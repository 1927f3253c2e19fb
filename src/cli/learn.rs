//! `steerdns learn`
#![allow(clippy::disallowed_methods)] // A shell: it writes the table.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use super::learn_logs::Reader;
use super::{Config, failed, print};
use crate::files::diagnostic::render;
use crate::files::tables::rtt::{self, ROWS_MAX};
use crate::files::text::duration;
use crate::files::text::wording::{format_count, format_list, format_value};
use crate::io::load::{ConfigLoader, LoadedTopology};
use crate::places::cluster::Inventory;
use crate::steering::learn::{LearnStats, LearnedRttTable, learn_rtt_table};

/// Turns access logs into a table of round-trip times, for the `rtt` of a policy. Each cluster's log has the time of each viewer's connection;
/// viewers who never sent one get the times of their neighbours.
#[derive(Debug, clap::Args)]
pub(super) struct Learn {
    /// Logs of `[unix time,]address,cluster,microseconds`, also .gz; `-` is standard input. `sin=FILE` is a log of the cluster sin, whose
    /// lines need not name it, or MediaMTX's list of SRT connections
    #[arg(required = true, value_name = "LOG")]
    logs: Vec<PathBuf>,
    /// Follow routes that have changed within this time before the newest line, e.g. 1h
    #[arg(long, value_name = "TIME", value_parser = recent)]
    recent: Option<Duration>,
    /// Write the table here, in place of the last one, instead of to standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    config: Config,
    /// A working copy of the repository that `[git]` names, whose clusters count in place of those in force
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
}

/// The `rtt_margin` that a learnt table wants.
const MARGIN: Duration = Duration::from_millis(5);

fn recent(text: &str) -> Result<Duration, String> {
    let known = duration::parse_duration(text).filter(|length| (60..=86_400).contains(&length.as_secs()));
    known.ok_or_else(|| "write a time from `1m` to `24h`, e.g. `1h`".into())
}

impl Learn {
    pub(super) fn run(self) -> ExitCode {
        match self.learnt() {
            Ok((table, account)) => {
                eprint!("{account}");
                match &self.output {
                    None => print(table),
                    Some(path) => match replace(path, &table) {
                        Ok(()) => ExitCode::SUCCESS,
                        Err(error) => failed(format_args!("`{}` cannot be written: {error}", path.display())),
                    },
                }
            }
            Err(what) => failed(what),
        }
    }

    /// The table as text, and what to say of it.
    fn learnt(&self) -> Result<(String, String), String> {
        let located =
            ConfigLoader { working_copy: self.tree.as_deref(), ..ConfigLoader::new(&self.config.file()) }
                .load_topology();
        let LoadedTopology { inventory, locations: places, policies } =
            located.map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full))?;
        let mut reader = Reader::new(&inventory, self.recent.unwrap_or_default());
        for log in &self.logs {
            reader.log(log).map_err(|what| format!("`{}`: {what}", format_value(&log.to_string_lossy())))?;
        }
        let (samples, until, mut told) = reader.end();
        if self.recent.is_some() && samples.newest_timestamp().is_none() {
            told += "no line begins with a unix time, so `--recent` has no effect\n";
        }
        let LearnedRttTable { rows, stats: account } =
            learn_rtt_table(samples, &places, &inventory, ROWS_MAX);
        told += &told_of(&account, &inventory);
        if rows.is_empty() {
            return Err(format!("the logs teach nothing, so no table is written:\n{}", told.trim_end()));
        }
        told += &format!("the table has {}\n", format_count(rows.len(), "row"));
        if !policies.iter().any(|policy| policy.clusters.len() > 1 && policy.rtt_margin == MARGIN) {
            told += "a policy with this table wants `rtt_margin = \"5ms\"`: the default, 20 ms, is for tables that are thin\n";
        }
        let keys: Vec<&str> = inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        Ok((rtt::format_rtt_table(&rows, &keys, Some(until)), told))
    }
}

/// What became of the networks, a line each.
fn told_of(account: &LearnStats, inventory: &Inventory) -> String {
    let LearnStats {
        networks,
        sampling_interval: one_of,
        unlocated: unplaced,
        implausible: elsewhere,
        proxied,
        countries,
        slowed_routes: risen,
        dropped_rows: left_out,
    } = account;
    let countries = if *countries == 1 { "1 country".into() } else { format!("{countries} countries") };
    let mut told = format!("{} in {countries}\n", format_count(*networks, "network"));
    if *one_of > 1 {
        told += &format!("there are more networks than fit into memory: 1 of {one_of} counts\n");
    }
    let mut also = |count: usize, what: &str| {
        if count > 0 {
            told += &format!("{} {what}\n", format_count(count, "network"));
        }
    };
    also(*unplaced, "left out, since no GeoIP source places them: a city database knows more");
    also(
        *elsewhere,
        "left out, since their times are shorter than light takes from where GeoIP sources say they are",
    );
    if !proxied.is_empty() {
        let keys: Vec<&str> = proxied.iter().map(|id| &*inventory.cluster(*id).key).collect();
        told += &format!(
            "left out the times of {}: most are shorter than light takes, so they are those of a proxy\n",
            format_list(&keys, "and")
        );
    }
    if *risen > 0 {
        told += &format!("{} longer now than usual\n", format_count(*risen, "route"));
    }
    if *left_out > 0 {
        told += &format!(
            "{} left out, of the carriers with the fewest networks: a table has at most {ROWS_MAX}\n",
            format_count(*left_out, "row")
        );
    }
    told
}

/// Writes a file whole or not at all.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut fresh = path.to_owned().into_os_string();
    fresh.push(".new");
    fs::write(&fresh, text)
        .and_then(|()| File::open(&fresh)?.sync_all())
        .and_then(|()| fs::rename(&fresh, path))
}

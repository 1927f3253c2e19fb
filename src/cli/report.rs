//! `steerdns report`
#![allow(clippy::disallowed_methods)] // A shell: it reads files.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use super::drill::USAGE;
use super::report_period::{Written, period};
use super::running::{Running, json_from};
use super::{failed, print, query};
use crate::files::diagnostic::render;
use crate::files::server::ServerConfig;
use crate::files::tables::csv;
use crate::insight::alert::message::{format_rfc3339, parse_rfc3339};
use crate::insight::history::entry::{AuditSummary, HistoryEntry, HistoryEvent};
use crate::insight::history::period::ReportPeriod;
use crate::insight::history::report::IncidentReport;
use crate::insight::history::report_text::build_report_document;
use crate::insight::history::server_log::ServerLog;
use crate::insight::status::ServerStatus;
use crate::io::admin::control;
use crate::io::admin::dashboard::render_report_html;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::load;
use crate::io::state::{self, HISTORY_DIR, HistoryPage, MAX_HISTORY_BYTES};
use crate::server::history::history_server_name;

/// The most octets of a file of --with: the full histories of sixteen servers.
const FILE_MAX: u64 = 16 * MAX_HISTORY_BYTES;

/// Reports on a period of the last 7 days: what failed when, how fast it left the answers, which viewers were moved where and for how
/// long, what was far away without need, who did what, and which alerts went to whom. No server needs to run; one that runs in a fleet
/// adds what the others know.
#[derive(Debug, clap::Args)]
pub(super) struct Report {
    /// When the period begins: `03:00` (UTC), `03:00+07:00`, `2027-01-10 03:00`, or `2h` for two hours ago
    #[arg(long, value_name = "TIME", default_value = "1d")]
    since: String,
    /// When the period ends; by default now
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// In which format the report is printed
    #[arg(long, value_enum, default_value_t = Format::Markdown)]
    format: Format,
    /// Add the history of another server: a file of `--format log` (`-`: standard input), or a copy of its state directory
    #[arg(long, value_name = "PATH")]
    with: Vec<PathBuf>,
    /// Do not ask the other servers of the fleet
    #[arg(long)]
    here: bool,
    /// Read nothing but the histories of --with
    #[arg(long, requires = "with", conflicts_with = "here")]
    only: bool,
    #[command(flatten)]
    server: Running,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Format {
    /// For a ticket or a wiki.
    Markdown,
    /// A page with a timeline, in one file.
    Html,
    /// For programs.
    Json,
    /// The entries that the report is made of, for --with.
    Log,
}

impl Report {
    pub(super) fn run(self) -> ExitCode {
        let Written { period, offset_s } = match period(&self.since, self.until.as_deref(), unix_now()) {
            Ok(written) => written,
            Err(what) => {
                failed(what);
                return ExitCode::from(USAGE);
            }
        };
        let histories = match self.histories(period) {
            Ok(histories) => histories,
            Err(what) => return failed(what),
        };
        for (server, why) in &histories.missing {
            eprintln!("steerdns: {server}: {why}");
        }
        print(match self.format {
            Format::Markdown => build_report_document(&histories.story(), offset_s).to_markdown(),
            Format::Html => render_report_html(&build_report_document(&histories.story(), offset_s)),
            Format::Json => serde_json::to_string_pretty(&histories.story()).unwrap_or_default() + "\n",
            Format::Log => histories
                .logs
                .iter()
                .map(|log| String::from_utf8_lossy(&log.to_json_lines()).into_owned())
                .collect(),
        })
    }

    fn histories(&self, period: ReportPeriod) -> Result<Histories, String> {
        let mut histories = Histories::new(period);
        if self.only {
            return self.with.iter().try_for_each(|path| histories.add_path(path)).map(|()| histories);
        }
        let server = server_file(&self.server)?;
        histories.add_own(&server)?;
        self.with.iter().try_for_each(|path| histories.add_path(path))?;
        if !self.here {
            histories.add_fleet(&server)?;
        }
        Ok(histories)
    }
}

/// steerdns.toml, as far as it can be read: a mistake in it may be what the report is about.
pub(super) fn server_file(server: &Running) -> Result<ServerConfig, String> {
    let read = load::read_server_config_lenient(server.config()?);
    read.map(|(server, _)| server)
        .map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full))
}

/// The histories that a report of a period is made of.
pub(super) struct Histories {
    period: ReportPeriod,
    logs: Vec<ServerLog>,
    /// The servers of the fleet whose histories could not be had, each with why.
    missing: Vec<(String, String)>,
}

impl Histories {
    pub(super) fn new(period: ReportPeriod) -> Histories {
        Histories { period, logs: Vec::new(), missing: Vec::new() }
    }

    pub(super) fn story(&self) -> IncidentReport {
        IncidentReport::from_logs(&self.logs, &self.missing, self.period)
    }

    /// Adds the history in the state directory of this server.
    pub(super) fn add_own(&mut self, server: &ServerConfig) -> Result<(), String> {
        let page = state::read_history_page(&server.state.join(HISTORY_DIR), self.period, 0, usize::MAX)?;
        let mut log = ServerLog::parse(&history_server_name(server), page.lines.as_bytes());
        if control::is_server_reachable(&server.state) {
            runs(&mut log);
        }
        // The audit log is on the disk before a command returns, so it may have changes that the history has lost.
        let audit = state::read_audit_entries(&server.state, usize::MAX);
        let audit = audit.map_err(|error| format!("the audit log cannot be read: {error}"))?;
        let known = log.entries.iter().filter(|entry| matches!(entry.what, HistoryEvent::Change(_)));
        let known: HashSet<Vec<u8>> = known.map(HistoryEntry::to_json_line).collect();
        let changes = audit.iter().filter_map(|change| {
            let at = duration_to_millis(parse_rfc3339(change["at"].as_str()?)?);
            Some(HistoryEntry {
                ms: at,
                what: HistoryEvent::Change(AuditSummary::from_audit_entry(change)?.into()),
            })
        });
        log.entries.extend(
            changes.filter(|entry| self.period.contains(entry.ms) && !known.contains(&entry.to_json_line())),
        );
        self.logs.push(log);
        Ok(())
    }

    /// Adds the histories in a file, or that in a directory.
    fn add_path(&mut self, path: &Path) -> Result<(), String> {
        let shown = path.display();
        let lines = match path.is_dir() {
            true => {
                let directory = Some(path.join(HISTORY_DIR)).filter(|within| within.is_dir());
                state::read_history_page(directory.as_deref().unwrap_or(path), self.period, 0, usize::MAX)?
                    .lines
                    .into_bytes()
            }
            false => file(path).map_err(|error| format!("`{shown}` cannot be read: {error}"))?,
        };
        let logs = ServerLog::parse_all(&lines);
        if logs.is_empty() {
            return Err(format!("`{shown}` has no history: write one with `steerdns report --format log`"));
        }
        for log in logs {
            // Servers without a `nsid` have the same name.
            let name = if self.has(&log.name) { format!("{} ({shown})", log.name) } else { log.name };
            self.logs.push(ServerLog { name, ..log });
        }
        Ok(())
    }

    /// Adds the histories of the fleet's other servers, as far as they are lacking. This server asks all of them at once.
    pub(super) fn add_fleet(&mut self, server: &ServerConfig) -> Result<(), String> {
        if server.fleet.is_none() {
            return Ok(());
        }
        let (socket, period) = (control::socket_path(&server.state), self.period);
        let status = super::wait(json_from::<ServerStatus>(&socket, "GET", "/status", String::new()))?;
        let names: Vec<String> = match status.as_ref().ok().and_then(ServerStatus::parse_fleet) {
            Some(fleet) if fleet.outside.is_none() => {
                fleet.servers.into_iter().map(|other| other.server).collect()
            }
            _ => state::read_fleet_state(&server.state)
                .unwrap_or_default()
                .members
                .keys()
                .map(ToString::to_string)
                .collect(),
        };
        let asked = names.into_iter().filter(|name| !self.has(name)).map(|name| {
            let (socket, is_served) = (socket.clone(), status.is_ok());
            async move {
                let log = if is_served {
                    fetched(&socket, &name, period).await
                } else {
                    Err("this server does not run".into())
                };
                (name, log)
            }
        });
        let asked: Vec<_> = asked.collect();
        let mut replies = super::wait(async { tokio::task::JoinSet::from_iter(asked).join_all().await })?;
        replies.sort_by(|a, b| a.0.cmp(&b.0));
        for (name, log) in replies {
            match log {
                Ok(log) => self.logs.push(log),
                Err(why) => self
                    .missing
                    .push((name, format!("its history could not be fetched ({why}): add it with --with"))),
            }
        }
        Ok(())
    }

    fn has(&self, server: &str) -> bool {
        self.logs.iter().any(|log| log.name == server)
    }
}

/// Notes in the log of a server that it runs now, so that the seconds since its last entry are no gap.
fn runs(log: &mut ServerLog) {
    let last = log.entries.last().map_or(0, |last| last.ms);
    log.entries
        .push(HistoryEntry { ms: duration_to_millis(unix_now()).max(last), what: HistoryEvent::Alive });
}

/// The history of another server of the fleet, by way of the server behind this socket.
async fn fetched(socket: &Path, server: &str, period: ReportPeriod) -> Result<ServerLog, String> {
    let [since, until] =
        [period.since_ms, period.until_ms].map(|ms| format_rfc3339(Duration::from_millis(ms)));
    let (mut lines, mut next) = (String::new(), Some(0));
    while let Some(from) = next.filter(|_| lines.len() as u64 <= 2 * MAX_HISTORY_BYTES) {
        let asked =
            query([("server", server), ("since", &since), ("until", &until), ("from", &from.to_string())]);
        let page: HistoryPage = json_from(socket, "GET", &format!("/history?{asked}"), String::new()).await?;
        lines += &page.lines;
        next = page.next;
    }
    let mut log = ServerLog::parse(server, lines.as_bytes());
    runs(&mut log);
    Ok(log)
}

/// The content of a file, or for `-` that of standard input.
fn file(path: &Path) -> io::Result<Vec<u8>> {
    let from: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut octets = Vec::new();
    from.take(FILE_MAX + 1).read_to_end(&mut octets)?;
    match octets.len() as u64 > FILE_MAX {
        true => Err(io::Error::other(format!("larger than {} MiB", FILE_MAX >> 20))),
        // Editors and shells of Windows put a byte order mark in front, or write UTF-16.
        false => Ok(csv::decode_text(octets).trim_start_matches('\u{feff}').into()),
    }
}

//! `steerdns report`: generates an incident report from the history.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use super::report_period::{ParsedPeriod, parse_period};
use crate::cli::support::control_client::{ControlClient, parse_reply};
use crate::cli::support::output::format_full_diagnostics;
use crate::cli::{
    block_on, encode_query, print_stderr_line, print_stdout, report_failure, report_usage_error,
};
use steerdns_config::server::ServerConfig;
use steerdns_config::tables::csv;
use steerdns_config::text::file_kind::FileKind;
use steerdns_core::base::time::{duration_to_millis, format_rfc3339, parse_rfc3339};
use steerdns_core::observability::history::entry::HistoryPage;
use steerdns_core::observability::history::entry::{AuditSummary, HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::server_log::ServerLog;
use steerdns_core::observability::status::ServerStatus;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::control;
use steerdns_io::admin::dashboard::render_report_html;
use steerdns_io::clock::unix_now;
use steerdns_io::load;
use steerdns_io::state::{self, HISTORY_DIR, MAX_HISTORY_BYTES};
use steerdns_server::history::history_server_name;

/// The maximum size of a --with file: the full histories of sixteen servers.
const MAX_INPUT_BYTES: u64 = 16 * MAX_HISTORY_BYTES;

/// Generate an incident report for a period within the last 7 days.
///
/// The report starts with a five-line summary, followed by node failures, rerouted traffic, alerts with
/// their notifications, and changes. A running server is not required. If the server is running and is a
/// member of a fleet, the report also includes the other members' histories.
#[derive(Debug, clap::Args)]
pub(crate) struct ReportArgs {
    /// Start of the period: `03:00` (UTC), `03:00+07:00`, `2027-01-10 03:00`, or `2h` for two hours ago
    #[arg(long, value_name = "TIME", default_value = "1d")]
    since: String,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = ReportFormat::Markdown)]
    format: ReportFormat,
    /// Include another server's history, from a file exported with `--format log` or from a copy of that
    /// server's state directory; use `-` for standard input
    #[arg(long, visible_alias = "include", value_name = "PATH")]
    with: Vec<PathBuf>,
    /// Do not fetch history from the other nameservers in the fleet
    #[arg(long = "local", visible_alias = "here")]
    here: bool,
    /// Use only the histories passed with --with
    #[arg(long, requires = "with", conflicts_with = "here")]
    only: bool,
    #[command(flatten)]
    server: ControlClient,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum ReportFormat {
    /// Markdown, for tickets and wikis
    Markdown,
    /// Self-contained HTML page with a timeline chart
    Html,
    /// Machine-readable JSON
    Json,
    /// Raw history entries, for use with --with
    Log,
}

impl ReportArgs {
    pub(crate) fn run(self) -> ExitCode {
        let ParsedPeriod { period, offset_secs } =
            match parse_period(&self.since, self.until.as_deref(), unix_now()) {
                Ok(parsed) => parsed,
                Err(message) => return report_usage_error(message),
            };
        let histories = match self.collect_histories(period) {
            Ok(histories) => histories,
            Err(message) => return report_failure(message),
        };
        for (server, reason) in &histories.missing {
            print_stderr_line(format_args!("steerdns: {server}: {reason}"));
        }
        print_stdout(match self.format {
            ReportFormat::Markdown => build_report_document(&histories.merge(), offset_secs).to_markdown(),
            ReportFormat::Html => render_report_html(&build_report_document(&histories.merge(), offset_secs)),
            ReportFormat::Json => serde_json::to_string_pretty(&histories.merge()).unwrap_or_default() + "\n",
            ReportFormat::Log => histories
                .logs
                .iter()
                .map(|log| String::from_utf8_lossy(&log.to_json_lines()).into_owned())
                .collect(),
        })
    }

    /// Depending on the options, reads this server's history and the `--with` paths, and fetches the
    /// histories of the fleet.
    fn collect_histories(&self, period: ReportPeriod) -> Result<HistoryCollection, String> {
        let mut histories = HistoryCollection::new(period);
        if self.only {
            return self.with.iter().try_for_each(|path| histories.add_path(path)).map(|()| histories);
        }

        if self.here && self.server.is_remote() {
            self.server.require_one_server("--local")?;
        }
        let source = HistorySource::find(&self.server)?;
        match &source {
            HistorySource::Local(server) if !has_history(server) => {
                if self.with.is_empty() {
                    return Err(format!(
                        "no history found in `{}`, because no nameserver has run here; name one with --server or \
                         STEERDNS_SERVER, or pass its history to --with",
                        server.state.display()
                    ));
                }
            }
            _ => histories.add_own(&source)?,
        }

        self.with.iter().try_for_each(|path| histories.add_path(path))?;
        if !self.here {
            histories.add_fleet(&source)?;
        }
        Ok(histories)
    }
}

/// The nameserver whose history is read directly, and that fetches those of its fleet.
pub(crate) enum HistorySource {
    /// This machine, where the server need not be running.
    Local(Box<ServerConfig>),
    Remote(AdminEndpoint),
}

impl HistorySource {
    pub(crate) fn find(server: &ControlClient) -> Result<HistorySource, String> {
        if server.is_remote() {
            return Ok(HistorySource::Remote(block_on(server.select_endpoint())??.clone()));
        }

        // Best effort, because an error in steerdns.toml may be the incident being reported.
        let (config, _) = load::read_server_config_lenient(server.config_path()?).map_err(|diagnostics| {
            format!(
                "{}no history found; name a nameserver with --server or --config",
                format_full_diagnostics(diagnostics)
            )
        })?;
        Ok(HistorySource::Local(Box::new(config)))
    }
}

/// `Err` counts as `true`, so that reading the history reports the error.
fn has_history(server: &ServerConfig) -> bool {
    let exists = |name: &str| server.state.join(name).try_exists().unwrap_or(true);
    exists(HISTORY_DIR) || exists(state::AUDIT_FILE) || control::is_server_reachable(&server.state)
}

/// The server histories for one report period.
pub(crate) struct HistoryCollection {
    period: ReportPeriod,
    logs: Vec<ServerLog>,
    /// The fleet members whose histories could not be fetched, each with the reason.
    missing: Vec<(String, String)>,
}

impl HistoryCollection {
    pub(crate) fn new(period: ReportPeriod) -> HistoryCollection {
        HistoryCollection { period, logs: Vec::new(), missing: Vec::new() }
    }

    pub(crate) fn merge(&self) -> IncidentReport {
        IncidentReport::from_logs(&self.logs, &self.missing, self.period)
    }

    /// Also adds audit log entries that the history lacks.
    pub(crate) fn add_own(&mut self, source: &HistorySource) -> Result<(), String> {
        let (mut log, audit) = match source {
            HistorySource::Local(server) => read_local_logs(server, self.period)?,
            HistorySource::Remote(endpoint) => fetch_remote_logs(endpoint, self.period)?,
        };

        // The audit log is on disk before a command returns, so it may have changes that the history lost.
        let recorded = log.entries.iter().filter_map(|entry| match &entry.event {
            HistoryEvent::Change(change) => Some((entry.ms, change.without_details())),
            _ => None,
        });
        let recorded: BTreeSet<(u64, AuditSummary)> = recorded.collect();
        log.entries.extend(audit.iter().filter_map(|entry| {
            let ms = duration_to_millis(parse_rfc3339(entry["at"].as_str()?)?);
            let change = AuditSummary::from_audit_entry(entry)?;
            let is_missing = self.period.contains(ms) && !recorded.contains(&(ms, change.without_details()));
            is_missing.then(|| HistoryEntry { ms, event: HistoryEvent::Change(change.into()) })
        }));
        self.logs.push(log);
        Ok(())
    }

    /// `path` is a file from `steerdns report --format log`, which may cover several servers, or one server's
    /// state or history directory.
    fn add_path(&mut self, path: &Path) -> Result<(), String> {
        let display_path = path.display();
        let lines = match path.is_dir() {
            true => {
                let directory = Some(path.join(HISTORY_DIR)).filter(|subdir| subdir.is_dir());
                state::read_history_page(directory.as_deref().unwrap_or(path), self.period, 0, usize::MAX)?
                    .lines
                    .into_bytes()
            }
            false => read_input(path).map_err(|error| format!("cannot read `{display_path}`: {error}"))?,
        };
        let logs = ServerLog::parse_all(&lines);
        if logs.is_empty() {
            if let Some(kind) = FileKind::detect(&lines) {
                return Err(format!("`{display_path}` {}", kind.error_message()));
            }
            return Err(format!(
                "no history found in `{display_path}`; export the history with `steerdns report --format \
                 log`"
            ));
        }
        for log in logs {
            // Servers without an `nsid` all have the same name.
            let name =
                if self.has_server(&log.name) { format!("{} ({display_path})", log.name) } else { log.name };
            self.logs.push(ServerLog { name, ..log });
        }
        Ok(())
    }

    /// Adds the peers' histories that are not collected yet. The server of `source` fetches them concurrently.
    pub(crate) fn add_fleet(&mut self, source: &HistorySource) -> Result<(), String> {
        let endpoint = match source {
            HistorySource::Local(server) if server.fleet.is_none() => return Ok(()),
            HistorySource::Local(server) => AdminEndpoint::Socket(control::socket_path(&server.state)),
            HistorySource::Remote(endpoint) => endpoint.clone(),
        };

        let status = ControlClient::for_endpoint(endpoint.clone()).get_typed::<ServerStatus>("/status");
        let fleet = status.as_ref().ok().and_then(ServerStatus::parse_fleet);
        let names: Vec<String> = match (fleet, source) {
            (Some(fleet), _) if fleet.outside.is_none() => {
                fleet.servers.into_iter().map(|other| other.server).collect()
            }
            (_, HistorySource::Local(server)) => {
                let members = state::read_fleet_state(&server.state).unwrap_or_default().members;
                members.keys().map(ToString::to_string).collect()
            }
            (_, HistorySource::Remote(_)) => return status.map(drop),
        };

        let period = self.period;
        let fetches = names.into_iter().filter(|name| !self.has_server(name)).map(|name| {
            let endpoint = endpoint.clone();
            let is_running = status.is_ok();
            async move {
                let log = if is_running {
                    fetch_history(&endpoint, Some(&name), period)
                        .await
                        .map(|lines| parse_running(&name, &lines))
                } else {
                    Err("the local server is not running".into())
                };
                (name, log)
            }
        });
        let fetches: Vec<_> = fetches.collect();
        let mut replies = block_on(async { tokio::task::JoinSet::from_iter(fetches).join_all().await })?;
        replies.sort_by(|a, b| a.0.cmp(&b.0));

        for (name, log) in replies {
            match log {
                Ok(log) => self.logs.push(log),
                Err(reason) => self.missing.push((
                    name,
                    format!(
                        "failed to fetch the history ({reason}); export the history on \
                                          that nameserver and pass the file to --with"
                    ),
                )),
            }
        }
        Ok(())
    }

    fn has_server(&self, server: &str) -> bool {
        self.logs.iter().any(|log| log.name == server)
    }
}

/// Returns the history and the audit log.
fn read_local_logs(server: &ServerConfig, period: ReportPeriod) -> Result<(ServerLog, Vec<Value>), String> {
    let name = history_server_name(server);
    let page = state::read_history_page(&server.state.join(HISTORY_DIR), period, 0, usize::MAX)?;
    let log = if control::is_server_reachable(&server.state) {
        parse_running(&name, &page.lines)
    } else {
        ServerLog::parse(&name, page.lines.as_bytes())
    };

    let audit = state::read_audit_entries(&server.state, usize::MAX);
    Ok((log, audit.map_err(|error| format!("cannot read the audit log: {error}"))?))
}

/// Returns the history and the audit log.
fn fetch_remote_logs(
    endpoint: &AdminEndpoint,
    period: ReportPeriod,
) -> Result<(ServerLog, Vec<Value>), String> {
    let client = ControlClient::for_endpoint(endpoint.clone());
    let status: ServerStatus = client.get_typed("/status")?;
    let name = status.parse_fleet().map(|fleet| fleet.server).or(status.server);

    let lines = block_on(fetch_history(endpoint, None, period))?;
    let lines = lines.map_err(|error| format!("cannot fetch the history from `{endpoint}`: {error}"))?;
    let audit = client.get_typed(&format!("/audit?last={}", u32::MAX))?;
    Ok((parse_running(name.as_deref().unwrap_or("steerdns"), &lines), audit))
}

/// Appends a heartbeat at the current time, so that the time since the last entry does not count as a gap.
fn parse_running(server: &str, lines: &str) -> ServerLog {
    let mut log = ServerLog::parse(server, lines.as_bytes());
    let last = log.entries.last().map_or(0, |last| last.ms);
    log.entries
        .push(HistoryEntry { ms: duration_to_millis(unix_now()).max(last), event: HistoryEvent::Alive });
    log
}

/// Returns the lines of the fleet's `member`, or else of the server at `endpoint`.
async fn fetch_history(
    endpoint: &AdminEndpoint,
    member: Option<&str>,
    period: ReportPeriod,
) -> Result<String, String> {
    let [since, until] =
        [period.since_ms, period.until_ms].map(|ms| format_rfc3339(Duration::from_millis(ms)));

    let mut lines = String::new();
    let mut next = Some(0);
    while let Some(offset) = next
        && lines.len() as u64 <= 2 * MAX_HISTORY_BYTES
    {
        let from = offset.to_string();
        let params = [("since", &*since), ("until", &until), ("from", &from)];
        let query = encode_query(params.into_iter().chain(member.map(|name| ("server", name))));
        let reply = endpoint.call("GET", &format!("/history?{query}"), String::new()).await;

        let page: HistoryPage = parse_reply(&reply.map_err(|error| error.to_string())?)?;
        lines += &page.lines;
        next = page.next;
    }
    Ok(lines)
}

/// Reads a file, or standard input for `-`, and converts it to UTF-8 without a byte order mark.
fn read_input(path: &Path) -> io::Result<Vec<u8>> {
    let reader: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    reader.take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes)?;
    if let Some(kind) = csv::detect_undecodable(&bytes) {
        return Err(io::Error::other(format!("the file {}", kind.error_message())));
    }
    match bytes.len() as u64 > MAX_INPUT_BYTES {
        true => Err(io::Error::other(format!("input is larger than {} MiB", MAX_INPUT_BYTES >> 20))),
        false => Ok(csv::decode_text(&bytes).into()),
    }
}

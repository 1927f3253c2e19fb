//! Extra steps for scheduled drills: testing the alert receivers and writing a report.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::monitor::alert::{send_test_alert, warn_if_not_loaded};
use crate::cli::monitor::report::{HistoryCollection, HistorySource};
use crate::cli::monitor::report_period::{ParsedPeriod, parse_period};
use crate::cli::support::control_client::ControlClient;
use crate::cli::{print_stderr_line, report_failure};
use steerdns_config::diagnostic::render;
use steerdns_core::authority::impact::displaced::DisplacementReason;
use steerdns_core::base::time::{duration_to_millis, format_rfc3339};
use steerdns_core::health::verdict::DRILL_LAYER;
use steerdns_core::observability::history::document::{ReportDocument, ReportRow, ReportSection};
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_io::admin::dashboard::render_report_html;
use steerdns_io::clock::unix_now;
use steerdns_io::load;
use steerdns_io::notifier::NotifyDestination;
use steerdns_server::identity::alert_server_name;

/// The default report period for a simulated drill, which covers the entire history.
const DEFAULT_LOOKBACK: &str = "7d";
/// How long to wait for the end of the drill to appear in the history, which a busy server writes with a
/// delay.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the history is read while waiting.
const HISTORY_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options for scheduled drills.
#[derive(Debug, clap::Args)]
pub(crate) struct ScheduledDrillArgs {
    /// After the drill, send a test alert to each receiver (as `steerdns alert test` does), and fail if a
    /// delivery fails
    #[arg(long)]
    test_alerts: bool,
    /// Write an incident report, including the drill results, to this file or directory.
    ///
    /// The file extension selects the format: HTML for `.html`, JSON for `.json`, and Markdown for any other.
    /// If PATH is a directory, both a Markdown and an HTML report are written.
    #[arg(long, value_name = "PATH")]
    report: Option<PathBuf>,
    /// Start of the period that --report covers [default: 7 days ago, or the start of the drill if --real is
    /// set]
    #[arg(long, value_name = "TIME", requires = "report")]
    since: Option<String>,
}

/// The outcome of a drill.
#[derive(Debug, Default)]
pub(crate) struct DrillRunOutcome {
    /// The reasons why the drill failed.
    pub(crate) faults: Vec<String>,
    /// Whether the operator canceled the drill. No test alerts are sent in that case.
    pub(crate) is_canceled: bool,
    /// The human-readable results, or `None` if the drill did not run.
    pub(crate) section: Option<ReportSection>,
    /// The results as `--format json` prints them.
    pub(crate) json: Value,
}

/// The result of a test alert, as `steerdns alert test --format json` prints it.
#[derive(Debug, Serialize)]
struct AlertTestResult {
    receiver: String,
    taken: bool,
    why: Option<String>,
}

impl ScheduledDrillArgs {
    /// Validates the options before the drill starts, and returns the period that the report covers so far.
    /// Without --since, it starts now for a live drill (`is_real`), and earlier for a simulated one.
    pub(crate) fn prepare(&self, is_real: bool) -> Result<ParsedPeriod, String> {
        let directory =
            self.report.as_deref().map(|path| match path.as_os_str().as_encoded_bytes().ends_with(b"/") {
                true => path,
                false => path.parent().unwrap_or(path),
            });
        if let Some(missing) = directory.filter(|dir| *dir != Path::new("") && !dir.is_dir()) {
            return Err(format!("--report: directory `{}` does not exist", missing.display()));
        }
        // A period must not be empty.
        let default_since = if is_real { "1ms" } else { DEFAULT_LOOKBACK };
        parse_period(self.since.as_deref().unwrap_or(default_since), None, unix_now())
    }

    /// Sends test alerts and writes the report, even if the drill failed or could not start, because
    /// scheduled drills are unattended.
    pub(crate) fn finish(
        &self,
        server: &ControlClient,
        report_period: ParsedPeriod,
        mut outcome: DrillRunOutcome,
    ) -> ExitCode {
        let mut test_results = Vec::new();
        if self.test_alerts && !outcome.is_canceled {
            let before = outcome.faults.len();
            test_results = send_test_alerts(server).unwrap_or_else(|message| {
                outcome.faults.push(format!("cannot send test alerts: {}", message.trim_end()));
                Vec::new()
            });
            for AlertTestResult { receiver, why: reason, .. } in &test_results {
                match reason {
                    Some(reason) => outcome.faults.push(format!("{receiver}: {reason}")),
                    None => print_stderr_line(format_args!("steerdns: {receiver}: delivered the test alert")),
                }
            }
            outcome.faults[before..]
                .iter()
                .for_each(|fault| print_stderr_line(format_args!("steerdns: {fault}")));
        }
        let report_result = self
            .report
            .as_deref()
            .map(|path| write_report(path, server, report_period, &outcome, &test_results));
        match report_result {
            Some(Err(message)) => report_failure(message),
            _ if outcome.faults.is_empty() => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }
}

/// Fails if there are no receivers.
fn send_test_alerts(server: &ControlClient) -> Result<Vec<AlertTestResult>, String> {
    if server.is_remote() {
        return Err(
            "--test-alerts needs the receivers' secrets on the nameserver's disk; run the drill there".into(),
        );
    }

    let config = server.config_path()?;
    let (alerting, server) = load::read_alert_config(config)
        .map_err(|diagnostics| render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Short))?;
    if alerting.receivers.is_empty() {
        return Err(format!(
            "no alert receivers are configured: add an `[alert.to.NAME]` table to `{}`",
            config.display()
        ));
    }
    let names: Vec<&str> = alerting.receivers.values().map(|receiver| &*receiver.name).collect();
    warn_if_not_loaded(config, &server.state, &names);
    let notifiers = alerting
        .receivers
        .values()
        .flat_map(|receiver| NotifyDestination::for_receiver(receiver, &alert_server_name(&server)));
    let test_results = notifiers.map(|notifier| {
        let reason = crate::cli::block_on(send_test_alert(&notifier))?
            .map(|(label, reason)| format!("failed to deliver {label}: {reason}"));
        Ok(AlertTestResult { receiver: notifier.name().to_string(), taken: reason.is_none(), why: reason })
    });
    test_results.collect()
}

/// The extension of `path` selects HTML, JSON or Markdown. A directory gets both Markdown and HTML.
fn write_report(
    path: &Path,
    server: &ControlClient,
    report_period: ParsedPeriod,
    outcome: &DrillRunOutcome,
    test_results: &[AlertTestResult],
) -> Result<(), String> {
    let report_data = collect_report_data(server, report_period.period.since_ms, outcome)?;
    let document = prepend_drill_results(
        build_report_document(&report_data, report_period.offset_secs),
        outcome,
        test_results,
    );

    let paths = match path.is_dir() {
        true => {
            let timestamp = format_rfc3339(Duration::from_millis(report_data.until.0)).replace(':', "");
            let name = format!("drill-{}Z", timestamp.split('.').next().unwrap_or_default());
            ["md", "html"].map(|extension| path.join(format!("{name}.{extension}"))).into()
        }
        false => vec![path.to_owned()],
    };

    for path in paths {
        let text = match path
            .extension()
            .map(|extension| extension.to_ascii_lowercase())
            .as_ref()
            .and_then(|extension| extension.to_str())
        {
            Some("html" | "htm") => render_report_html(&document),
            Some("json") => {
                let mut json = json!(report_data);
                json["passed"] = outcome.faults.is_empty().into();
                json["faults"] = json!(outcome.faults);
                json["drill"] = outcome.json.clone();
                json["alert_tests"] = json!(test_results);
                format!("{json:#}\n")
            }
            _ => document.to_markdown(),
        };
        std::fs::write(&path, text).map_err(|error| format!("cannot write `{}`: {error}", path.display()))?;
        print_stderr_line(format_args!("steerdns: wrote the report to `{}`", path.display()));
    }
    Ok(())
}

/// Covers `since_ms` (Unix time) until now. First waits for this server's history to record the end of the
/// drill.
fn collect_report_data(
    server: &ControlClient,
    since_ms: u64,
    outcome: &DrillRunOutcome,
) -> Result<IncidentReport, String> {
    let source = HistorySource::find(server)?;
    let started_at = Instant::now();
    loop {
        let mut histories = HistoryCollection::new(ReportPeriod {
            since_ms,
            until_ms: duration_to_millis(unix_now()).max(since_ms),
        });
        histories.add_own(&source)?;
        let report_data = histories.merge();
        let is_ongoing = report_data
            .failures
            .iter()
            .any(|failure| !failure.ended && failure.cause.starts_with(DRILL_LAYER))
            || report_data
                .moves
                .iter()
                .any(|moved| !moved.ended && moved.key.why == DisplacementReason::Drill);
        if !is_ongoing || outcome.is_canceled || started_at.elapsed() > HISTORY_TIMEOUT {
            return histories.add_fleet(&source).map(|()| histories.merge());
        }
        std::thread::sleep(HISTORY_POLL_INTERVAL);
    }
}

fn prepend_drill_results(
    report: ReportDocument,
    outcome: &DrillRunOutcome,
    test_results: &[AlertTestResult],
) -> ReportDocument {
    let failed = outcome.faults.iter().map(|fault| format!("DRILL FAILED: {fault}"));
    let passed = outcome.faults.is_empty().then(|| "The drill passed.".to_owned());
    let rows = test_results.iter().map(|AlertTestResult { receiver, taken, why: reason }| {
        let cells = vec![receiver.clone(), reason.clone().unwrap_or_else(|| "delivered".into())];
        ReportRow { cells, is_severe: !taken }
    });
    let title = "Test alerts".into();
    let columns = vec!["Receiver", "Result"];
    let tests = ReportSection { title, columns, rows: rows.collect(), remarks: Vec::new() };
    let tests = if tests.rows.is_empty() { None } else { Some(tests) };
    ReportDocument {
        title: format!("{} with drill results", report.title),
        findings: failed.chain(passed).chain(report.findings).collect(),
        sections: outcome.section.clone().into_iter().chain(tests).chain(report.sections).collect(),
        ..report
    }
}

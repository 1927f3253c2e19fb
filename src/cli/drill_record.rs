//! What a drill from a timer does beside the drill: it tests the receivers of alerts, and writes a report.
#![allow(clippy::disallowed_methods)] // A shell: it writes files, and waits.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};

use super::alert::try_out;
use super::failed;
use super::report::{Histories, server_file};
use super::report_period::{Written, period};
use super::running::Running;
use crate::files::diagnostic::render;
use crate::health::verdict::DRILL_LAYER;
use crate::insight::alert::message::format_rfc3339;
use crate::insight::history::document::{ReportDocument, ReportRow, ReportSection};
use crate::insight::history::period::ReportPeriod;
use crate::insight::history::report::IncidentReport;
use crate::insight::history::report_text::build_report_document;
use crate::io::admin::dashboard::render_report_html;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::load;
use crate::io::notifier::NotifyDestination;
use crate::serving::impact::displaced::DisplacementReason;

/// The period that the report of a drill on paper looks back on: all of the history.
const LOOKS_BACK: &str = "7d";
/// How long a report waits for the end of the drill to be in the history, which a busy server writes a little later.
const RECORDED_WITHIN: Duration = Duration::from_secs(5);
/// How often the history is read meanwhile.
const READ_EVERY: Duration = Duration::from_millis(250);

/// The options for a drill from a timer.
#[derive(Debug, clap::Args)]
pub(super) struct Recorded {
    /// Afterwards send a test alert to each receiver, as `steerdns alert test` does, and fail if one does not take it
    #[arg(long)]
    test_alerts: bool,
    /// Write the report of `steerdns report`, with the drill's results: to a file (*.html, *.json, else Markdown), or into a directory
    #[arg(long, value_name = "PATH")]
    report: Option<PathBuf>,
    /// When the period of --report begins; by default with a drill of --real, else 7 days ago
    #[arg(long, value_name = "TIME", requires = "report")]
    since: Option<String>,
}

/// How a drill went.
#[derive(Debug, Default)]
pub(super) struct Drilled {
    /// Why the drill did not pass, as sentences.
    pub(super) faults: Vec<String>,
    /// Whether the operator called the drill off: then nobody gets a test alert.
    pub(super) is_called_off: bool,
    /// The drill's results for people; `None` if it did not take place.
    pub(super) section: Option<ReportSection>,
    /// The drill's results as `--format json` prints them.
    pub(super) json: Value,
}

/// The outcome of a test alert, as `steerdns alert test --format json` has it.
#[derive(Debug, Serialize)]
struct Tested {
    receiver: String,
    taken: bool,
    why: Option<String>,
}

impl Recorded {
    /// Checks the options before a drill begins, and gives the begin of the report's period.
    ///
    /// # Errors
    /// A sentence.
    pub(super) fn begin(&self, is_real: bool) -> Result<Written, String> {
        let directory =
            self.report.as_deref().map(|path| match path.as_os_str().as_encoded_bytes().ends_with(b"/") {
                true => path,
                false => path.parent().unwrap_or(path),
            });
        if let Some(missing) = directory.filter(|of| *of != Path::new("") && !of.is_dir()) {
            return Err(format!("--report: there is no directory `{}`", missing.display()));
        }
        // A period must not be empty.
        let usual = if is_real { "1ms" } else { LOOKS_BACK };
        period(self.since.as_deref().unwrap_or(usual), None, unix_now())
    }

    /// Tests the receivers and writes the report, as far as the options ask for it. Both also follow a drill that failed or could not
    /// begin, since nobody watches a timer. Gives the exit status.
    pub(super) fn end(&self, server: &Running, begun: Written, mut drilled: Drilled) -> ExitCode {
        let mut tested = Vec::new();
        if self.test_alerts && !drilled.is_called_off {
            let before = drilled.faults.len();
            tested = test_alerts(server).unwrap_or_else(|what| {
                drilled.faults.push(format!("no test alert was sent: {}", what.trim_end()));
                Vec::new()
            });
            for Tested { receiver, why, .. } in &tested {
                match why {
                    Some(why) => drilled.faults.push(format!("{receiver}: {why}")),
                    None => eprintln!("steerdns: {receiver}: took the test alert"),
                }
            }
            drilled.faults[before..].iter().for_each(|fault| eprintln!("steerdns: {fault}"));
        }
        let written = self.report.as_deref().map(|path| write(path, server, begun, &drilled, &tested));
        match written {
            Some(Err(what)) => failed(what),
            _ if drilled.faults.is_empty() => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }
}

fn test_alerts(server: &Running) -> Result<Vec<Tested>, String> {
    let config = server.config()?;
    let (alerting, server) = load::read_alert_config(config)
        .map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Short))?;
    if alerting.receivers.is_empty() {
        return Err(format!("`{}` names no receiver: there is no `[alert.to.…]`", config.display()));
    }
    let couriers = alerting
        .receivers
        .values()
        .flat_map(|receiver| NotifyDestination::for_receiver(receiver, &server.name()));
    let tested = couriers.map(|courier| {
        let why = super::wait(try_out(&courier))?.map(|(what, why)| format!("{what} was not taken: {why}"));
        Ok(Tested { receiver: courier.name().to_string(), taken: why.is_none(), why })
    });
    tested.collect()
}

/// Writes the report to a file, or in Markdown and as a page into a directory.
fn write(
    path: &Path,
    server: &Running,
    begun: Written,
    drilled: &Drilled,
    tested: &[Tested],
) -> Result<(), String> {
    let story = story(server, begun.period.since_ms, drilled)?;
    let document = with_drill(build_report_document(&story, begun.offset_s), drilled, tested);
    let paths = match path.is_dir() {
        true => {
            let at = format_rfc3339(Duration::from_millis(story.until.0)).replace(':', "");
            let name = format!("drill-{}Z", at.split('.').next().unwrap_or_default());
            ["md", "html"].map(|ending| path.join(format!("{name}.{ending}"))).into()
        }
        false => vec![path.to_owned()],
    };
    for path in paths {
        let text = match path
            .extension()
            .map(|ending| ending.to_ascii_lowercase())
            .as_ref()
            .and_then(|ending| ending.to_str())
        {
            Some("html" | "htm") => render_report_html(&document),
            Some("json") => {
                let mut all = json!(story);
                (all["passed"], all["faults"]) = (drilled.faults.is_empty().into(), json!(drilled.faults));
                (all["drill"], all["alert_tests"]) = (drilled.json.clone(), json!(tested));
                format!("{all:#}\n")
            }
            _ => document.to_markdown(),
        };
        std::fs::write(&path, text)
            .map_err(|error| format!("`{}` cannot be written: {error}", path.display()))?;
        eprintln!("steerdns: the report is `{}`", path.display());
    }
    Ok(())
}

/// The story up to now, once this server's history has the end of the drill.
fn story(server: &Running, since_ms: u64, drilled: &Drilled) -> Result<IncidentReport, String> {
    let (server, begun) = (server_file(server)?, Instant::now());
    loop {
        let mut histories =
            Histories::new(ReportPeriod { since_ms, until_ms: duration_to_millis(unix_now()).max(since_ms) });
        histories.add_own(&server)?;
        let story = histories.story();
        let goes_on = story.failures.iter().any(|of| !of.ended && of.cause.starts_with(DRILL_LAYER))
            || story.moves.iter().any(|of| !of.ended && of.key.why == DisplacementReason::Drill);
        if !goes_on || drilled.is_called_off || begun.elapsed() > RECORDED_WITHIN {
            return histories.add_fleet(&server).map(|()| histories.story());
        }
        std::thread::sleep(READ_EVERY);
    }
}

/// A report with the drill's results before all else.
fn with_drill(report: ReportDocument, drilled: &Drilled, tested: &[Tested]) -> ReportDocument {
    let failed = drilled.faults.iter().map(|fault| format!("THE DRILL FAILED: {fault}"));
    let passed = drilled.faults.is_empty().then(|| "The drill passed.".to_owned());
    let rows = tested.iter().map(|Tested { receiver, taken, why }| {
        let cells = vec![receiver.clone(), why.clone().unwrap_or_else(|| "took the test alert".into())];
        ReportRow { cells, span: None, is_severe: !taken }
    });
    let (title, columns) = ("Test alerts".into(), vec!["receiver", "outcome"]);
    let tests = ReportSection { title, columns, rows: rows.collect(), remarks: Vec::new() };
    let tests = Some(tests).filter(|tests| !tests.rows.is_empty());
    ReportDocument {
        title: format!("Drill. {}", report.title),
        findings: failed.chain(passed).chain(report.findings).collect(),
        sections: drilled.section.clone().into_iter().chain(tests).chain(report.sections).collect(),
    }
}
